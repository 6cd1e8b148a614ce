"""Implements `scripts/bench` without a subcommand: compares a three-member cluster with a baseline without Raft."""

import contextlib
import importlib
import json
import os
import platform
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from tests.bench.common import ROOT, fail, run, run_json
from tests.bench.disk import sync_us, wait_for_idle
from tests.bench.publish import publish
from tests.harness.system_calls import CannotTrace, count_system_calls

PROGRAMS = ["raftd", "raftctl", "bench_baseline", "bench_load", "bench_archive"]
STAND_INS = ["tails and reads of the log use bench_load's own implementation of the native protocol",
             "the baseline gets its load from bench_load's own implementation of its protocol"]
CLOSED = [(1, 1), (64, 4), (1000, 4), (64, 4, 0, 64 << 10)]  # requests in flight, connections, rate, record size
SINGLE, MANY = CLOSED[0], CLOSED[2]
LABELS = {"floor": "baseline", "keeps": "baseline retaining data", "ours": "raftd", "unbatched": "raftd, batching off",
          "previous": "previous raftd"}
OPEN_PARTS = [0.50, 0.80, 0.95]  # open-loop rates, as fractions of raftd's peak rate
SMALL = 256


def add_arguments(add):
    add("--what", choices=["appends", "snapshots"], default="appends", help="the suite to run (default: %(default)s)")
    add("--scaling", dest="what", action="store_const", const="scaling",
        help="measure larger clusters, learners and network delays")
    add("--publish", action="store_true", help="scaling: write the results to docs/")
    add("--previous", type=Path, metavar="DIR",
        help="appends: also measure the raftd, raftctl and bench_load of an older commit in this directory")
    add("--seconds", type=float, help="duration of each measurement after a warm-up (default: 5; scaling: 1)")
    add("--rounds", type=int, help="number of alternating runs of each system (default: 5; scaling: 3)")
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


class Servers:
    """A group of server processes. Subclasses set `directory` and `processes`, which maps names to process IDs."""

    def usage(self):
        """Returns the members' total CPU seconds, bytes written, context switches and read and write calls (which
        exclude send and receive calls), and the highest peak memory of any member."""
        total = {"cpu_s": 0.0, "written": self.written(), "switches": 0, "file_calls": 0, "peak_mib": 0.0}
        for name, process in self.processes.items():
            directory = Path(f"/proc/{process}")
            total["cpu_s " + name] = time.clock_gettime(~process << 3 | 2)  # as clock_getcpuclockid(3) does
            total["cpu_s"] += total["cpu_s " + name]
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

    def wait_for_background_writes(self):
        """Waits for work such as archiving to finish, so that its cost is attributed to the run that caused it."""
        before, end, quiet = self.written(), time.monotonic() + 30, 0
        while quiet < 2:
            if time.monotonic() > end:
                fail("the disk is still busy after 30s; another process may be writing to it")
            time.sleep(0.2)
            now = self.written()
            quiet = quiet + 1 if now - before < 1 << 20 else 0
            before = now


class Cluster(Servers):
    def __init__(self, programs, work, name="bench", flags=("--nodes", 3), has_faults=False):
        self.programs, self.directory = programs, work / name
        self.appended, self.content = 0, 0
        self.singles = 0  # appends that each required a separate sync
        self.ctl("init", self.directory, *flags, cwd=work)
        for path in self.directory.glob("*/raftd.toml") if has_faults else ():
            path.write_text(path.read_text().replace("[debug]\n", "[debug]\nfaults = true\n"))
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

    def ctl(self, *arguments, cwd=None, stdin=None):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTCTL_")}
        return run(self.programs / "raftctl", *arguments, cwd=cwd or self.directory, env=environment, input=stdin)

    def append(self, seconds, *flags):
        """Runs `raftctl bench append` after a warm-up of a quarter of `seconds`, and returns its result."""
        return json.loads(self.ctl("bench", "append", "--yes", "-o", "json", "--duration", f"{seconds * 1000:.0f}ms",
                                   "--warm-up", f"{seconds * 250:.0f}ms", *flags))

    def reconfigure(self, section, setting):
        """Adds a line to a section of each member's settings, and makes the members reload them."""
        for name, process in self.processes.items():
            path = self.directory / name / "raftd.toml"
            path.write_text(path.read_text().replace(f"[{section}]\n", f"[{section}]\n{setting}\n"))
            os.kill(process, signal.SIGHUP)

    def leader(self):
        return json.loads(self.ctl("status", "-o", "json"))["leader"]

    def http_addresses(self):
        """Returns the address of each member's gateway, in the order of `names`."""
        return re.findall(r'^http\s*=\s*"(.*?)"', (self.directory / "cluster.toml").read_text(), re.MULTILINE)

    def pause(self):
        """Suspends the members, so that their background work does not slow down the baseline."""
        for process in self.processes.values():
            os.kill(process, signal.SIGSTOP)

    def resume(self):
        for process in self.processes.values():
            os.kill(process, signal.SIGCONT)
        self.ctl("wait", "healthy")

    def stop(self):
        for process in self.processes.values():
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGCONT)
        self.ctl("stop")

    def restart(self, name):
        self.ctl("start", name)
        self.processes[name] = int((self.directory / name / "raftd.pid").read_text())
        self.ctl("wait", "healthy")

    def read(self, name):
        """Reads the log of a member, checks that it has exactly the acknowledged records, and returns the result."""
        read = run_json(self.programs / "bench_load", "tail", "--address", self.addresses[name])
        if (read["records"], int(read["content"], 16)) != (self.appended, self.content):
            fail(f"the records on {name} differ from the acknowledged records: found {read['records']}, "
                 f"expected {self.appended}")
        return read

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


class Bench(contextlib.ExitStack):
    """Runs measurements. Only one raftd cluster runs at a time, and the others are suspended. Leaving the `with` block
    stops all clusters."""

    def __init__(self, options, programs, work):
        super().__init__()
        self.options, self.programs, self.work = options, programs, work
        self.is_quick = options.what != "appends"  # Use short runs, and wait for an idle disk only between rounds.
        self.active, self.seed = None, 0
        self.noisy_runs = 0  # runs that started while the disk was still stalling

    def start(self, name, *flags, programs=None, has_faults=False):
        """Starts a cluster and loads it until segments are recycled, as in a long-running cluster."""
        self.activate(None)
        self.active = Cluster(programs or self.programs, self.work, name, ("--no-http", *flags), has_faults)
        self.callback(self.active.stop)
        self.run_raftd(self.active, "wire", *CLOSED[-1])
        return self.active

    def start_systems(self):
        """Starts raftd and the previous version, if any. Returns a function that measures a load for each row."""
        self.cluster = self.start("bench")
        systems = {"ours": partial(self.run_raftd, self.cluster, "client"),
                   "unbatched": partial(self.run_raftd, self.cluster, "unbatched")}
        if self.options.previous:
            previous = self.start("previous", programs=self.options.previous.resolve())
            systems["previous"] = partial(self.run_raftd, previous, "client")
        return systems

    def activate(self, cluster):
        if self.active and self.active is not cluster:
            self.active.pause()
        if cluster and self.active is not cluster:
            cluster.resume()
        self.active = cluster

    def wait_for_idle(self):
        self.noisy_runs += not wait_for_idle(self.work)

    def load(self, in_flight, connections, rate=0.0, record_bytes=SMALL, *flags):
        self.seed += 1
        seconds = self.options.seconds / (2 if self.is_quick and in_flight == 1 else 1)
        return ["--in-flight", in_flight, "--connections", connections, "--rate", rate, "--bytes", record_bytes,
                "--seconds", seconds, "--warm-up", seconds / 4 if self.is_quick else 1, "--seed", self.seed,
                *flags]

    def run_baseline(self, *load, keep=0):
        self.activate(None)
        result = run_json(self.programs / "bench_baseline", "--dir", self.work, "--keep", keep, *self.load(*load))
        return self.each(result, result)

    @staticmethod
    def each(result, used):
        """Adds the CPU time per append and the write amplification to `result`, and returns it."""
        appends = max(result["acknowledged"], 1)
        result["cpu_s_each"] = used["cpu_s"] / appends
        result["generator_cpu_s_each"] = result["generator_cpu_s"] / appends
        result["written_ratio"] = used["written"] / appends / result["record_bytes"]
        return result

    def run_servers(self, servers, protocol, load, **options):
        """Runs one load against the leader of `servers`. Returns the result with the servers' resource usage."""
        leader = servers.leader()
        before = servers.usage()
        result = run_json(servers.programs / "bench_load", "append", "--address", servers.addresses[leader],
                          "--protocol", protocol, *self.load(*load), **options)
        if load[0] > 1 or not self.is_quick:
            servers.wait_for_background_writes()
        after = servers.usage()
        servers.appended += result["acknowledged"]
        used = {name: after[name] - before[name] for name in before}
        used["leader_cpu_s"] = used["cpu_s " + leader]
        for name in ("switches", "file_calls", "leader_cpu_s"):
            result[name + "_each"] = used[name] / max(result["acknowledged"], 1)
        result["peak_mib"] = after["peak_mib"]
        return self.each(result, used)

    def run_raftd(self, cluster, protocol, *load):
        self.activate(cluster)
        result = self.run_servers(cluster, protocol, load, explain=cluster.leader_events)
        cluster.content = (cluster.content + int(result["content"], 16)) % 2**64
        if load[0] == 1:
            cluster.singles += result["acknowledged"]
        return result

    def compare(self, systems, *load):
        """Measures each of `systems` once per round. Returns the load and a list of results for each system."""
        found = {"in_flight": load[0], "rate": load[2] if len(load) > 2 else 0,
                 "record_bytes": load[3] if len(load) > 3 else SMALL, **{name: [] for name in systems}}
        for _ in range(self.options.rounds):
            for number, (name, measure_system) in enumerate(systems.items()):
                if not self.is_quick or (number == 0 and load != SINGLE):  # A stall does not affect the p50.
                    self.wait_for_idle()
                result = measure_system(*load)
                found[name].append(result)
                print(f"bench:  {describe_load(found)}  {LABELS.get(name, name)}  {result['per_second']:,.0f} appends/s"
                      f"  p50 {result['p50_us']:,.0f} us  p99 {result['p99_us']:,.0f} us", file=sys.stderr)
        return found

    def count_calls(self):
        """Returns the system calls per lone append on the leader and on the busier follower, or None if strace cannot
        count them. Tracing slows the members, so this is a separate run."""
        self.activate(self.cluster)
        self.cluster.wait_for_background_writes()
        leader = self.cluster.leader()
        try:
            with count_system_calls(self.cluster.processes) as counts:
                appends = self.run_raftd(self.cluster, "client", *SINGLE, 0, SMALL, "--count", 2000, "--seconds", 20,
                                         "--warm-up", 0)["acknowledged"]
        except CannotTrace as error:
            print(f"bench: cannot count system calls: {error}", file=sys.stderr)
            return None
        each = {name: calls.total() / appends for name, calls in counts.items()}
        return {"leader": each.pop(leader), "follower": max(each.values())}

    def read_back(self, cluster, times=1):
        """Checks that each member has exactly the acknowledged records. Returns each member's fastest read."""
        self.activate(cluster)
        return {name: max((cluster.read(name) for _ in range(times)), key=lambda read: read["megabytes_per_second"])
                for name in cluster.addresses}

    def check_syncs(self):
        """Checks that a majority of the members synced at least once per unbatched append. Returns the counters."""
        counters, singles = self.cluster.counters(), self.cluster.singles
        enough = [name for name, values in counters.items() if int(values.get("syncs", 0)) >= singles]
        if len(enough) < 2:
            fail(f"{singles} unbatched appends were acknowledged with too few syncs: {counters}")
        return counters


def median(results, name):
    return statistics.median(result[name] for result in results)


def spread(results, name):
    values = [result[name] for result in results]
    return f"{min(values):,.0f}..{max(values):,.0f}"


def describe_load(measured):
    load = f"{measured['rate']:,.0f}/s open" if measured["rate"] else f"{measured['in_flight']:,} in flight"
    if measured["record_bytes"] != SMALL:
        load += f", {measured['record_bytes'] >> 10} KiB"
    return load


def rows(measured):
    yield ("| load | | appends/s | (range) | p50 us | p99 us | p99.9 us | CPU us/append | write amplification "
           "| switches |")
    yield "|---|---|---|---|---|---|---|---|---|---|"
    for each in measured:
        load = describe_load(each)
        for system, name in LABELS.items():
            results = each.get(system)
            if not results:
                continue
            switches = f"{median(results, 'switches_each'):.2f}" if "switches_each" in results[0] else ""
            yield (f"| {load} | {name} | {median(results, 'per_second'):,.0f} "
                   f"| {spread(results, 'per_second')} | {median(results, 'p50_us'):,.0f} "
                   f"| {median(results, 'p99_us'):,.0f} | {median(results, 'p999_us'):,.0f} "
                   f"| {median(results, 'cpu_s_each') * 1e6:.1f} | {median(results, 'written_ratio'):.1f} "
                   f"| {switches} |")
        for system in ("floor", "keeps"):
            if system not in each:
                continue
            ratios = [median(each["ours"], name) / median(each[system], name)
                      for name in ("per_second", "p50_us", "p99_us", "p999_us", "cpu_s_each", "written_ratio")]
            rate, *others = (f"{ratio:.2f} x" for ratio in ratios)
            yield f"| | raftd / {LABELS[system]} | {rate} | | {' | '.join(others)} | |"


def ratio(measured, system, other, name):
    return median(measured[system], name) / median(measured[other], name)


def target_rows(single, many, calls):
    """Yields a Markdown table of the ratios for which raftd has targets."""
    yield "| Ratio to the baseline | Batching on | Batching off | Target |"
    yield "|---|---|---|---|"
    for title, measured, name, target in [
            ("Appends/s, 1,000 in flight", many, "per_second", "at least 0.8"),
            ("CPU per append, 1,000 in flight", many, "cpu_s_each", "at most 2"),
            ("p99, 1,000 in flight", many, "p99_us", "at most 2"),
            ("p50, 1 in flight", single, "p50_us", "at most 1.5")]:
        on, off = (ratio(measured, system, "floor", name) for system in ("ours", "unbatched"))
        yield f"| {title} | {on:.2f} | {off:.2f} | {target} |"
    if calls:
        yield (f"\nWith 1 in flight, an append takes {calls['leader']:.1f} system calls on the leader and "
               f"{calls['follower']:.1f} on a follower.")
    if "previous" in single:
        yield (f"\nAgainst the previous version, the p50 with 1 in flight is "
               f"{ratio(single, 'ours', 'previous', 'p50_us'):.2f} x, and the rate with 1,000 in flight is "
               f"{ratio(many, 'ours', 'previous', 'per_second'):.2f} x.")


def missed_targets(single, many, tails):
    if (found := ratio(single, "ours", "floor", "p50_us")) > 1.5:
        yield f"p50 with one append in flight is {found:.2f} x the baseline (target: at most 1.5)"
    if (found := ratio(many, "ours", "floor", "per_second")) < 0.8:
        yield f"the rate with 1,000 in flight is {found:.2f} x the baseline (target: at least 0.8)"
    if (found := ratio(many, "ours", "floor", "cpu_s_each")) > 2:
        yield f"the CPU time per append with 1,000 in flight is {found:.2f} x the baseline (target: at most 2)"
    if max(tail["megabytes_per_second"] for tail in tails.values()) < 500:
        yield "no tail reaches 500 MB/s"


def describe_machine(programs, work):
    commit = subprocess.run(["git", "-C", ROOT, "describe", "--always", "--dirty"], stdout=subprocess.PIPE, text=True,
                            check=False).stdout.strip()
    model = next((line.split(":")[1].strip() for line in Path("/proc/cpuinfo").read_text().splitlines()
                  if line.startswith("model name")), platform.machine())
    fastest, middle = sync_us(work)
    return {"commit": commit or "?", "build": build_type(programs), "kernel": platform.release(),
            "cores": f"{os.cpu_count()} x {model}", "host": socket.gethostname(), "disk": file_system(work),
            "sync alone": f"p10 {fastest:.0f} us, p50 {middle:.0f} us", "sync_p10_us": fastest,
            "date": time.strftime("%Y-%m-%d"), "load before": "%.1f %.1f %.1f" % os.getloadavg()}


def describe(options, programs, work):
    each = f"{options.seconds:g} s after a warm-up, {options.rounds} rounds, random records of 256 bytes"
    return describe_machine(programs, work) | {"each": each}


def measure_appends(options, programs, work):
    facts = describe(options, programs, work)
    with Bench(options, programs, work) as bench:
        systems = {"floor": bench.run_baseline, **bench.start_systems()}
        calls = bench.count_calls()
        closed = [bench.compare(systems, *load) for load in CLOSED[:-1]]
        # With large records, block allocation limits the throughput.
        closed.append(bench.compare({**systems, "keeps": partial(bench.run_baseline, keep=1)}, *CLOSED[-1]))
        peak = median(closed[2]["ours"], "per_second")
        pair = {name: systems[name] for name in ("floor", "ours")}
        opened = [bench.compare(pair, 20000, 4, round(peak * part)) for part in OPEN_PARTS]
        tails = bench.read_back(bench.cluster, times=3)
    counters = bench.check_syncs()
    facts["runs that began on a restless machine"] = bench.noisy_runs
    facts["load after"] = "%.1f %.1f %.1f" % os.getloadavg()
    quick = min(result["p50_us"] for result in closed[0]["ours"])
    if quick < facts["sync_p10_us"]:
        fail(f"invalid result: an append ({quick:.0f} us) was faster than a sync ({facts['sync_p10_us']:.0f} us)")
    return {"facts": facts, "closed": closed, "open": opened, "tails": tails, "counters": counters, "calls": calls,
            "appended": bench.cluster.appended, "missed": list(missed_targets(closed[0], closed[2], tails))}


def report_appends(found):
    for name, value in found["facts"].items():
        if name != "sync_p10_us":
            print(f"- {name}: {value}")
    print()
    print("\n".join(rows(found["closed"] + found["open"])))
    print("", *target_rows(found["closed"][0], found["closed"][2], found["calls"]), sep="\n")
    print(f"\n{found['appended']:,} records acknowledged; checksums confirm that every member has them.")
    for name, tail in found["tails"].items():
        print(f"- tail of {name}: {tail['megabytes_per_second']:,.0f} MB/s, "
              f"{tail['records'] / tail['seconds']:,.0f} records/s")
    for missed in found["missed"]:
        print(f"- missed: {missed}")


def measure_snapshots(options, programs, work):
    from tests.bench import snapshots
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


def check_previous(directory, names):
    for name in names if directory else ():
        if not (directory / name).exists():
            fail(f"cannot find {name} in {directory}; build it in a checkout of the older commit")


def measure(options, programs, work):
    is_publishable = options.what == "scaling"
    if options.publish and not is_publishable:
        fail("--publish requires --peers or --scaling")
    if options.seconds is None:
        options.seconds = 1 if is_publishable else 5
    if options.rounds is None:
        options.rounds = 3 if options.what == "scaling" else 5
    if options.seconds <= 0 or options.rounds <= 0:
        fail("--seconds and --rounds must be positive")
    check_previous(options.previous, ["raftd", "raftctl", "bench_load"])
    if not is_publishable:
        return (measure_snapshots if options.what == "snapshots" else measure_appends)(options, programs, work)
    suite = importlib.import_module(f"tests.bench.{options.what}")  # That module imports this one.
    found = {"suite": options.what, **suite.measure(options, programs, work)}
    del found["facts"]["host"]
    if options.publish:
        publish(suite, found)
    return found


def report(found):
    if "suite" not in found:
        return (report_snapshots if "rows" in found else report_appends)(found)
    for lines in importlib.import_module(f"tests.bench.{found['suite']}").sections(found).values():
        print(*lines, "", sep="\n")
    for missed in found["missed"]:
        print(f"- missed: {missed}")
