"""Implements `scripts/bench` without a subcommand: compares a three-member cluster with a baseline without Raft."""

import json
import os
import platform
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from common import ROOT, fail, run, run_json
from disk import sync_us, wait_for_idle

PROGRAMS = ["raftd", "raftctl", "bench_baseline", "bench_load", "bench_archive"]
CLOSED = [(1, 1), (64, 4), (1000, 4), (64, 4, 0, 64 << 10)]  # requests in flight, connections, rate, record size
LABELS = {"floor": "baseline", "keeps": "baseline retaining data", "ours": "raftd"}
OPEN_PARTS = [0.50, 0.80, 0.95]  # open-loop rates, as fractions of raftd's peak rate
SMALL = 256
TICKS = os.sysconf("SC_CLK_TCK")


def add_arguments(add):
    add("--what", choices=["appends", "snapshots"], default="appends", help="the suite to run (default: %(default)s)")
    add("--seconds", type=float, default=5, help="duration of each measurement after a 1 s warm-up (default: 5)")
    add("--rounds", type=int, default=5, help="number of alternating runs of the baseline and raftd (default: 5)")
    add("--strict", action="store_true", help="exit with code 1 if a target is missed")
    add("--part", action="append", choices=["archiving", "beside", "away", "take", "backup"],
        help="snapshots: run only this part; may be repeated")
    add("--away", type=int, default=512 << 20, help="snapshots: bytes appended while a member is down (512 MiB)")
    add("--retained", type=int, default=2 << 30, help="snapshots: bytes retained during `snapshot take` (2 GiB)")
    add("--backed-up", type=int, default=1 << 30, help="snapshots: size of the log that is backed up (1 GiB)")


def build_type(directory):
    expected = {"CMAKE_BUILD_TYPE": "?", "CMAKE_CXX_FLAGS_RELWITHDEBINFO": "", "RAFTD_SANITIZE": "", "RAFTD_DCHECK": ""}
    cache = directory / "CMakeCache.txt"
    for line in cache.read_text().splitlines() if cache.exists() else []:
        name, _, value = line.partition("=")
        if name.split(":")[0] in expected:
            expected[name.split(":")[0]] = value
    return " ".join(f"{name}={value}" for name, value in expected.items() if value)


def file_system(path):
    """Describes the file system of `path`, including whether it has a journal, which makes metadata syncs slow."""
    best = ("", "?", "?")
    for line in Path("/proc/mounts").read_text().splitlines():
        device, mount, kind = line.split()[:3]
        if str(path).startswith(mount.rstrip("/") + "/") and len(mount) > len(best[0]):
            best = (mount, kind, device)
    _, kind, device = best
    journal = "no ext4 journal"
    if kind in ("ext4", "ext3"):
        name = Path(device).resolve().name
        found = any(each.name.startswith(f"{name}-") for each in Path("/proc/fs/jbd2").glob("*"))
        journal = "journal" if found else "without a journal"
    return f"{kind} on {device}, {journal}"


class Cluster:
    def __init__(self, programs, work):
        self.programs, self.directory = programs, work / "bench"
        self.ctl("init", self.directory, "--nodes", 3, cwd=work)
        self.ctl("start", "--wait", "leader")
        self.ctl("wait", "healthy")
        status = json.loads(self.ctl("status", "-o", "json"))
        self.names = [member["name"] for member in status["members"]]
        self.addresses, name = {}, None
        for line in (self.directory / "cluster.toml").read_text().splitlines():
            key, _, value = (part.strip() for part in line.partition("="))
            if key == "name":
                name = value.strip('"')
            if key == "client":
                self.addresses[name] = value.split('"')[1]
        self.processes = {name: int((self.directory / name / "raftd.pid").read_text()) for name in self.names}

    def ctl(self, *arguments, cwd=None):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTCTL_")}
        return run(self.programs / "raftctl", *arguments, cwd=cwd or self.directory, env=environment)

    def leader(self):
        return json.loads(self.ctl("status", "-o", "json"))["leader"]

    def usage(self):
        """Returns the members' total CPU seconds, bytes written, context switches and read and write calls (which
        exclude send and receive calls), and the highest peak memory of any member."""
        total = {"cpu_s": 0.0, "written": self.written(), "switches": 0, "file_calls": 0, "peak_mib": 0.0}
        for process in self.processes.values():
            directory = Path(f"/proc/{process}")
            fields = (directory / "stat").read_text().rsplit(")", 1)[1].split()
            total["cpu_s"] += (int(fields[11]) + int(fields[12])) / TICKS
            for task in (directory / "task").iterdir():
                total["switches"] += sum(int(line.split()[1]) for line in (task / "status").read_text().splitlines()
                                         if "ctxt_switches" in line)
            counts = dict(line.split(": ") for line in (directory / "io").read_text().splitlines())
            total["file_calls"] += int(counts["syscr"]) + int(counts["syscw"])
            total["peak_mib"] = max(total["peak_mib"], next(int(line.split()[1]) / 1024 for line in (
                directory / "status").read_text().splitlines() if line.startswith("VmHWM")))
        return total

    def written(self):
        """Returns the bytes written to the block device so far, or 0 if unknown. The per-process counters in /proc are
        unsuitable because they count whole folios."""
        device = os.stat(self.directory).st_dev
        counts = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        return 512 * int(counts.read_text().split()[6]) if counts.exists() else 0

    def pause(self):
        """Suspends the members, so that their background work does not slow down the baseline."""
        for process in self.processes.values():
            os.kill(process, signal.SIGSTOP)

    def resume(self):
        for process in self.processes.values():
            os.kill(process, signal.SIGCONT)
        self.ctl("wait", "healthy")

    def stop(self):
        self.ctl("stop")

    def leader_events(self):
        """Returns log lines that may explain a failed run, such as a leader stepping down after a disk stall."""
        found = [f"  {name}: {line}" for name in self.names
                 for line in (self.directory / name / "raftd.log").read_text().splitlines()
                 if " disk_stalled " in line or " became_leader " in line]
        return "\n".join(["", "bench: related events in the members' logs:", *found])

    def counters(self):
        """Returns the counters that each member logged when it stopped."""
        found = {}
        for name in self.names:
            line = next((each for each in reversed((self.directory / name / "raftd.log").read_text().splitlines())
                         if " stopped " in each), "")
            found[name] = dict(pair.split("=", 1) for pair in line.split() if "=" in pair)
        return found


class Bench:
    def __init__(self, options, programs, work):
        self.options, self.programs, self.work = options, programs, work
        self.cluster = Cluster(programs, work)
        self.appended, self.content, self.seed = 0, 0, 0
        self.singles = 0  # appends that each required a separate sync
        self.noisy_runs = 0  # runs that started while the disk was still stalling

    def load(self, in_flight, connections, rate=0.0, record_bytes=SMALL):
        return ["--in-flight", in_flight, "--connections", connections, "--rate", rate, "--bytes", record_bytes,
                "--seconds", self.options.seconds, "--seed", self.seed]

    def run_baseline(self, *load, keep=0):
        self.noisy_runs += not wait_for_idle(self.work)
        self.cluster.pause()
        try:
            result = run_json(self.programs / "bench_baseline", "--dir", self.work, "--keep", keep, *self.load(*load))
        finally:
            self.cluster.resume()
        return self.each(result, result)

    @staticmethod
    def each(result, used):
        """Adds the CPU time per append and the write amplification to `result`, and returns it."""
        appends = max(result["acknowledged"], 1)
        result["cpu_s_each"] = used["cpu_s"] / appends
        result["written_ratio"] = used["written"] / appends / result["record_bytes"]
        return result

    def wait_for_archiving(self):
        """Waits until the members finish archiving, so that the cost is attributed to the run that caused it."""
        before, end, quiet = self.cluster.written(), time.monotonic() + 30, 0
        while quiet < 2:
            if time.monotonic() > end:
                fail("the disk is still busy after 30s; another process may be writing to it")
            time.sleep(0.5)
            now = self.cluster.written()
            quiet = quiet + 1 if now - before < 2 << 20 else 0
            before = now

    def run_raftd(self, *load):
        self.seed += 1
        self.noisy_runs += not wait_for_idle(self.work)
        before = self.cluster.usage()
        result = run_json(self.programs / "bench_load", "append", "--address",
                          self.cluster.addresses[self.cluster.leader()], *self.load(*load),
                          explain=self.cluster.leader_events)
        self.wait_for_archiving()
        after = self.cluster.usage()
        self.appended += result["acknowledged"]
        self.content = (self.content + int(result["content"], 16)) % 2**64
        if load[0] == 1:
            self.singles += result["acknowledged"]
        used = {name: after[name] - before[name] for name in before}
        for name in ("switches", "file_calls"):
            result[name + "_each"] = used[name] / max(result["acknowledged"], 1)
        result["peak_mib"] = after["peak_mib"]
        return self.each(result, used)

    def compare(self, *load):
        found = {"in_flight": load[0], "rate": load[2] if len(load) > 2 else 0,
                 "record_bytes": load[3] if len(load) > 3 else SMALL, "floor": [], "keeps": [], "ours": []}
        for _ in range(self.options.rounds):
            found["floor"].append(self.run_baseline(*load))
            if found["record_bytes"] != SMALL:  # With large records, block allocation limits the throughput.
                found["keeps"].append(self.run_baseline(*load, keep=1))
            found["ours"].append(self.run_raftd(*load))
        return found

    def read_back(self):
        """Checks that each member has exactly the acknowledged records. Returns each member's fastest of 3 reads."""
        tails = {}
        for name, address in self.cluster.addresses.items():
            reads = [run_json(self.programs / "bench_load", "tail", "--address", address) for _ in range(3)]
            for read in reads:
                if (read["records"], int(read["content"], 16)) != (self.appended, self.content):
                    fail(f"the records on {name} differ from the acknowledged records: found {read['records']}, "
                         f"expected {self.appended}")
            tails[name] = max(reads, key=lambda read: read["megabytes_per_second"])
        return tails

    def check_syncs(self):
        """Checks that a majority of the members synced at least once per unbatched append. Returns the counters."""
        counters = self.cluster.counters()
        enough = [name for name, values in counters.items() if int(values.get("syncs", 0)) >= self.singles]
        if len(enough) < 2:
            fail(f"{self.singles} unbatched appends were acknowledged with too few syncs: {counters}")
        return counters


def median(results, name):
    return statistics.median(result[name] for result in results)


def spread(results, name):
    values = [result[name] for result in results]
    return f"{min(values):,.0f}..{max(values):,.0f}"


def rows(measured):
    yield ("| load | | appends/s | (range) | p50 us | p99 us | p99.9 us | CPU us/append | write amplification "
           "| switches |")
    yield "|---|---|---|---|---|---|---|---|---|---|"
    for each in measured:
        load = f"{each['rate']:,.0f}/s open" if each["rate"] else f"{each['in_flight']:,} in flight"
        if each["record_bytes"] != SMALL:
            load += f", {each['record_bytes'] >> 10} KiB"
        for system, name in LABELS.items():
            results = each[system]
            if not results:
                continue
            switches = f"{median(results, 'switches_each'):.2f}" if system == "ours" else ""
            yield (f"| {load} | {name} | {median(results, 'per_second'):,.0f} "
                   f"| {spread(results, 'per_second')} | {median(results, 'p50_us'):,.0f} "
                   f"| {median(results, 'p99_us'):,.0f} | {median(results, 'p999_us'):,.0f} "
                   f"| {median(results, 'cpu_s_each') * 1e6:.1f} | {median(results, 'written_ratio'):.1f} "
                   f"| {switches} |")
        for system in ("floor", "keeps"):
            if not each[system]:
                continue
            ratios = [median(each["ours"], name) / median(each[system], name)
                      for name in ("per_second", "p50_us", "p99_us", "p999_us", "cpu_s_each", "written_ratio")]
            rate, *others = (f"{ratio:.2f} x" for ratio in ratios)
            yield f"| | ratio to {LABELS[system]} | {rate} | | {' | '.join(others)} | |"


def missed_targets(closed, tails):
    single, many = closed[0], closed[2]
    ratio = median(single["ours"], "p50_us") / median(single["floor"], "p50_us")
    if ratio > 1.5:
        yield f"p50 with one append in flight is {ratio:.2f} x the baseline (target: at most 1.5)"
    if median(many["ours"], "per_second") < 60000:
        yield f"{median(many['ours'], 'per_second'):,.0f} appends/s with {many['in_flight']} in flight (target: 60,000)"
    if max(tail["megabytes_per_second"] for tail in tails.values()) < 500:
        yield "no tail reaches 500 MB/s"


def describe(options, programs, work):
    commit = subprocess.run(["git", "-C", ROOT, "describe", "--always", "--dirty"], stdout=subprocess.PIPE, text=True,
                            check=False).stdout.strip()
    model = next((line.split(":")[1].strip() for line in Path("/proc/cpuinfo").read_text().splitlines()
                  if line.startswith("model name")), platform.machine())
    fastest, middle = sync_us(work)
    return {"commit": commit or "?", "build": build_type(programs), "kernel": platform.release(),
            "cores": f"{os.cpu_count()} x {model}", "host": socket.gethostname(), "disk": file_system(work),
            "sync alone": f"p10 {fastest:.0f} us, p50 {middle:.0f} us", "sync_p10_us": fastest,
            "each": f"{options.seconds:g} s after 1 s of warm-up, {options.rounds} rounds, random records of 256 bytes",
            "load before": "%.1f %.1f %.1f" % os.getloadavg()}


def measure_appends(options, programs, work):
    facts = describe(options, programs, work)
    bench = Bench(options, programs, work)
    try:
        bench.run_raftd(*CLOSED[-1])  # Warm up until segments are recycled, as in a long-running cluster.
        closed = [bench.compare(*load) for load in CLOSED]
        peak = median(closed[2]["ours"], "per_second")
        opened = [bench.compare(20000, 4, round(peak * part)) for part in OPEN_PARTS]
        tails = bench.read_back()
    finally:
        bench.cluster.stop()
    counters = bench.check_syncs()
    facts["runs that began on a restless machine"] = bench.noisy_runs
    facts["load after"] = "%.1f %.1f %.1f" % os.getloadavg()
    quick = min(result["p50_us"] for result in closed[0]["ours"])
    if quick < facts["sync_p10_us"]:
        fail(f"invalid result: an append ({quick:.0f} us) was faster than a sync ({facts['sync_p10_us']:.0f} us)")
    return {"facts": facts, "closed": closed, "open": opened, "tails": tails, "counters": counters,
            "appended": bench.appended, "missed": list(missed_targets(closed, tails))}


def report_appends(found):
    for name, value in found["facts"].items():
        if name != "sync_p10_us":
            print(f"- {name}: {value}")
    print()
    print("\n".join(rows(found["closed"] + found["open"])))
    print(f"\n{found['appended']:,} records acknowledged; checksums confirm that every member has them.")
    for name, tail in found["tails"].items():
        print(f"- tail of {name}: {tail['megabytes_per_second']:,.0f} MB/s, "
              f"{tail['records'] / tail['seconds']:,.0f} records/s")
    for missed in found["missed"]:
        print(f"- missed: {missed}")


def measure_snapshots(options, programs, work):
    os.environ["RAFTD_BUILD"] = str(programs)
    import snapshots
    facts = describe(options, programs, work)
    tempfile.tempdir = str(work)  # The test library creates its clusters there.
    rows = snapshots.measure(options, programs, work)
    facts["load after"] = "%.1f %.1f %.1f" % os.getloadavg()
    return {"facts": facts, "rows": rows, "missed": [row["what"] for row in rows if not row["met"]],
            "text": "\n".join(snapshots.rows_as_markdown(rows))}


def report_snapshots(found):
    for name, value in found["facts"].items():
        if name not in ("sync_p10_us", "each"):
            print(f"- {name}: {value}")
    print("\n" + found["text"])


def measure(options, programs, work):
    return (measure_snapshots if options.what == "snapshots" else measure_appends)(options, programs, work)


def report(found):
    (report_snapshots if "rows" in found else report_appends)(found)
