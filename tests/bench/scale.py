"""Compares a member that has a very long log with a member that has an empty log.

Prints a Markdown table. The only check is that each read returns the requested record. Requires enough free disk space
for the log plus 4 GiB. The performance goals apply to 100,000,000 records (20 GB, about five minutes).

With --archives, measures the operations that take time per archive instead, on a log of archives with one record each.
The table shows how long each operation takes, the most CPU time that an event loop uses between two status requests,
which is an upper bound on its longest turn, and the memory of a member.
"""

import contextlib
import re
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from tests.bench.common import fail, run, run_json
from tests.bench.publish import table
from tests.bench.topics import ping

ENTRY_BYTES = 100  # overhead of an entry: its header and the record's length
PROGRAMS = ["raftd", "raftctl", "bench_long_log", "bench_reads", "bench_load"]
STAND_INS = ["the longest turn is measured with handwritten status requests"]
ARCHIVE_DISK_BYTES = 3 * 4096  # one block each on two members and in the backup
SETTLE_S = 0.5  # for the work that follows an operation, such as freeing memory


def add_arguments(add):
    add("--records", type=int, default=1_000_000, help="records in the long log, one per entry (default: %(default)s)")
    add("--record-bytes", type=int, default=100, help="record size (default: %(default)s)")
    add("--archived-fraction", type=float, default=0,
        help="fraction of the records that start out only in archives, rounded up to whole archives (default: 0)")
    add("--archives", type=int, help="measure a log with this many small archives, such as 100000")
    add("--rounds", type=int, default=5, help="number of alternating append runs on the two members (default: 5)")
    add("--seconds", type=float, default=3, help="duration of each append run after a 0.5 s warm-up (default: 3)")
    add("--port", type=int, default=18750, help="base port (default: %(default)s)")


def read_log(path):
    """Returns a map from each event name to the (Unix time, fields) of its last occurrence in the log file."""
    events = {}
    for line in path.read_text(errors="replace").splitlines() if path.exists() else []:
        stamp, _, event, *rest = line.split(" ", 3)
        fields = dict(re.findall(r"(\w+)=(\S+)", rest[0] if rest else ""))
        at = datetime.fromisoformat(stamp.replace("Z", "+00:00")).timestamp()
        if event != "stopped" or "turns" in fields:
            events[event] = (at, fields)
    return events


def read_memory_mib(pid):
    text = Path(f"/proc/{pid}/status").read_text()
    return {name: int(re.search(rf"{name}:\s+(\d+)", text)[1]) / 1024 for name in ("VmRSS", "VmHWM")}


class Member:
    """A single-member cluster whose raftd runs as a child process."""

    def __init__(self, programs, directory, port):
        self.programs, self.directory, self.port = programs, directory / "n1", port
        self.process, self.log = None, self.directory / "bench.log"
        run(programs / "raftctl", "init", directory, "--nodes", 1, "--base-port", port, "--no-http")

    def fill(self, records, options, *flags):
        return run_json(self.programs / "bench_long_log", self.directory / "data", "--records", records,
                        "--record-bytes", options.record_bytes, *flags)

    def start(self, until="became_leader"):
        """Starts raftd and waits for the event `until`. Returns the seconds to each startup event, and the number of
        bytes that recovery read."""
        self.log.unlink(missing_ok=True)
        begin = time.time()
        self.process = subprocess.Popen([self.programs / "raftd", "--config", "raftd.toml", "--log-file", self.log],
                                        cwd=self.directory)
        while until not in read_log(self.log):
            if self.process.poll() is not None:
                fail(f"raftd exited: {self.log.read_text()}")
            time.sleep(0.002)
        events = read_log(self.log)
        parts = {event: events[event][0] - begin for event in ("wal_recovered", "recovered", until)}
        return parts, int(events["wal_recovered"][1]["bytes_read"])

    def stop(self):
        if self.process is None:
            return {}
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()
        self.process = None
        return {name: int(value) for name, value in read_log(self.log)["stopped"][1].items()}

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def memory_mib(self):
        return read_memory_mib(self.process.pid)

    def ctl(self, *arguments):
        return run(self.programs / "raftctl", "--timeout", "10m", *arguments, cwd=self.directory.parent)

    def cpu_us(self):
        """Returns the CPU time of all live threads. No thread exits during a measurement."""
        tasks = Path(f"/proc/{self.process.pid}/task").iterdir()
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1000

    @property
    def address(self):
        return f"127.0.0.1:{self.port + 100}"

    def reads(self, kind, first, last, options):
        return run_json(self.programs / "bench_reads", self.address, "--kind", kind, "--first", first, "--last", last,
                        "--count", 2000, "--warm-up", 500, "--record-bytes", options.record_bytes)

    def append(self, in_flight, options):
        cpu, begin = self.cpu_us(), time.monotonic()
        done = run_json(self.programs / "bench_load", "append", "--address", self.address,
                        "--protocol", "unbatched", "--in-flight", in_flight,
                        "--bytes", options.record_bytes, "--seconds", options.seconds, "--warm-up", 0.5)
        count = done["acknowledged"]
        return {"count": count, "cpu_us": (self.cpu_us() - cpu) / count,
                "wall_us": (time.monotonic() - begin) * 1e6 / count, "p50_us": done["p50_us"], "p99_us": done["p99_us"]}


def compare_appends(full, empty, in_flight, options):
    """Starts both members and appends to them alternately. Returns the medians and the system calls per append."""
    members = {"empty": empty, "full": full}
    rounds = []
    for member in members.values():
        member.start()
    for number in range(options.rounds):
        order = ["empty", "full"] if number % 2 == 0 else ["full", "empty"]
        rounds.append({name: members[name].append(in_flight, options) for name in order})
    result = {"in_flight": in_flight, "rounds": rounds}
    for metric in ("cpu_us", "wall_us", "p50_us", "p99_us"):
        ratios = [each["full"][metric] / each["empty"][metric] for each in rounds]
        result[metric] = {name: statistics.median(each[name][metric] for each in rounds) for name in members}
        result[metric]["ratio"] = statistics.median(ratios)
        result[metric]["spread"] = [min(ratios), max(ratios)]
    for name, member in members.items():
        counters = member.stop()
        appends = sum(each[name]["count"] for each in rounds)
        calls = {call: counters[call] / appends for call in ("recv_calls", "send_calls", "write_calls", "syncs")}
        result.setdefault("calls", {})[name] = {**calls, "all": sum(calls.values()), "appends": appends}
    return result


def raftctl_ms(full, arguments, times=20):
    elapsed = []
    for _ in range(times):
        begin = time.monotonic()
        run(full.programs / "raftctl", *arguments, cwd=full.directory.parent)
        elapsed.append((time.monotonic() - begin) * 1000)
    return statistics.median(elapsed)


@contextlib.contextmanager
def observe(rows, members):
    """Adds a row for each member's work during a `with` block. `members` maps a title to an address and a PID."""
    stopping = threading.Event()
    for _, pid in members.values():
        Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak memory
    with ThreadPoolExecutor(len(members)) as pool:
        pings = {title: pool.submit(ping, *member, stopping) for title, member in members.items()}
        begin = time.monotonic()
        try:
            yield
            seconds = time.monotonic() - begin
            time.sleep(SETTLE_S)
        finally:
            stopping.set()
    for title, (_, pid) in members.items():
        add_row(rows, title, seconds, pings[title].result()[1], pid)


def add_row(rows, title, seconds, turn_ms, pid):
    memory = read_memory_mib(pid)
    rows.append([title, f"{seconds:.2f} s", "" if turn_ms is None else f"{turn_ms:.1f} ms",
                 f"{memory['VmHWM']:.0f} MiB", f"{memory['VmRSS']:.0f} MiB"])
    print("bench:", *rows[-1], sep="  ", file=sys.stderr)


def wait_until(member, is_done):
    while not is_done():
        if member.process.poll() is not None:
            fail(f"raftd exited: {member.log.read_text()}")
        time.sleep(0.05)


def measure_new_member(rows, member):
    """Adds a learner, waits until it has installed the snapshot, and removes it."""
    joining, port = member.directory.with_name("joining") / "n2", member.port + 1
    log = joining / "bench.log"
    add = ["member", "add", "n2", "--learner", "--peer", f"127.0.0.1:{port}"]
    member.ctl(*add, "--prepare-dir", joining.parent)
    process = subprocess.Popen([member.programs / "raftd", "--config", "raftd.toml", "--log-file", log], cwd=joining)
    try:
        wait_until(member, lambda: "peer_connected" in read_log(log) or process.poll() is not None)
        with observe(rows, {"Sending the snapshot to a new member": (member.address, member.process.pid),
                            "Installing that snapshot": (f"127.0.0.1:{port + 100}", process.pid)}):
            member.ctl(*add)
            wait_until(member, lambda: process.poll() is not None or "snapshot_installed" in read_log(log)
                       and not (joining / "data/snapshot/incoming").exists())
    finally:
        process.kill()
        process.wait()
    member.ctl("member", "remove", "n2", "--yes")


def measure_archives(options, member, work):
    """Runs each operation once. The limit on small archives allows only one snapshot on request."""
    rows, count, snapshot_dir = [], options.archives, member.directory / "data/snapshot"
    member.fill(count, options, "--archived-fraction", 1, "--archive-records", 1, "--topic-interval", max(count - 1, 1))
    manifest_bytes = max(path.stat().st_size for path in snapshot_dir.glob("manifest-*"))
    add_row(rows, "Startup", member.start()[0]["became_leader"], None, member.process.pid)

    def timed(title):
        return observe(rows, {title: (member.address, member.process.pid)})

    def trim(title, before, event):
        previous = read_log(member.log).get(event)
        with timed(title):
            member.ctl("trim", "--before", before, "--yes")
            wait_until(member, lambda: read_log(member.log).get(event) != previous)

    with timed("`status` and metrics"):
        member.ctl("status")
        member.ctl("debug", "metrics", "n1")
    with timed("`snapshot list`"):
        member.ctl("snapshot", "list")
    with timed("Reading a topic with records in the first and the last archive"):
        found = member.ctl("tail", "--topic", "rare", "--from", "first").splitlines()
    if len(found) != 2:
        fail(f"the topic has 2 records, but the read returned {len(found)}")
    with timed("Scrub (`verify --deep`)"):
        member.ctl("verify", "--deep")
    with timed("First backup to a directory"):
        member.ctl("snapshot", "save", "--into", work / "backup")
    member.ctl("append", "one more record")
    with timed("`snapshot take`"):
        member.ctl("snapshot", "take")
    with timed("Incremental backup"):
        member.ctl("snapshot", "save", "--into", work / "backup")
    measure_new_member(rows, member)
    trim("Trimming a third of the archives", count // 3, "archives_released")
    member.ctl("retention", "set", "--topic", "rare", "--forever", "--yes")
    trim("Trimming another third, with a rule that keeps the topic", 2 * count // 3, "cleaned")
    return {"archives": count, "manifest_bytes": manifest_bytes, "rows": rows}


def measure(options, programs, work):
    needed = options.records * (ENTRY_BYTES + options.record_bytes) * 1.1 + 4 * 2**30
    if options.archives:
        needed = options.archives * ARCHIVE_DISK_BYTES + 4 * 2**30
    if (free := shutil.disk_usage(work).free) < needed:
        fail(f"not enough space in {work}: {free / 2**30:.1f} GiB free, up to {needed / 2**30:.1f} GiB needed")
    full, empty = Member(programs, work / "full", options.port), Member(programs, work / "empty", options.port + 10)
    try:
        if options.archives:
            return measure_archives(options, full, work)
        result = {"options": vars(options).copy()}
        begin = time.monotonic()
        result["made"] = created = full.fill(options.records, options, "--archived-fraction", options.archived_fraction)
        result["made_seconds"] = time.monotonic() - begin
        empty.fill(0, options)
        usage = run("du", "-sk", full.directory / "data").split()[0]
        result["disk_mib"] = int(usage) / 1024
        print(f"bench: {created['entries']} entries, {result['disk_mib']:.0f} MiB in {result['made_seconds']:.0f} s",
              file=sys.stderr)
        for name, member in (("full", full), ("empty", empty)):
            starts = []
            for number in range(3):
                parts, read = member.start()
                starts.append({**parts, "bytes_read": read})
                if number < 2 or name == "empty":
                    member.stop()
            result[f"start_{name}"] = starts
        result["memory_at_start"] = full.memory_mib()
        middle = created["records"] // 2
        result["get"] = full.reads("get", 1, created["records"], options)
        result["time"] = full.reads("time", created["first_ms"] + 1, created["last_ms"], options)
        result["raftctl_get_ms"] = raftctl_ms(full, ["get", middle])
        middle_s = (created["first_ms"] + middle) // 1000
        result["raftctl_tail_ms"] = raftctl_ms(full, ["tail", "--from", f"@{middle_s}", "--count", 1])
        result["memory_after_reads"] = full.memory_mib()
        full.stop()
        result["appends"] = [compare_appends(full, empty, in_flight, options) for in_flight in (1, 64)]
        return result
    finally:
        full.kill()
        empty.kill()


def report(result):
    if "rows" in result:
        print(f"{result['archives']:,} archives; the manifest has {result['manifest_bytes'] / 2**20:.1f} MiB\n")
        titles = ["Operation", "Time", "Longest turn", "Peak memory", "Memory afterward"]
        print(*table(titles, result["rows"]), sep="\n")
        return
    created = result["made"]
    print(f"{created['entries']:,} entries of {result['options']['record_bytes']}-byte records, "
          f"{created['archived_records']:,} of them in {created['archives']:,} archives; "
          f"{result['disk_mib']:,.0f} MiB, generated in {result['made_seconds']:.0f} s\n")
    print("| | long log | empty log |\n|---|---|---|")
    for label, event in (("start: log recovered", "wal_recovered"), ("start: state loaded, listening", "recovered"),
                         ("start: leader", "became_leader")):
        cells = [statistics.median(start[event] for start in result[f"start_{name}"]) for name in ("full", "empty")]
        print(f"| {label} | {cells[0]:.3f} s | {cells[1]:.3f} s |")
    cells = [result[f"start_{name}"][-1]["bytes_read"] / 2**20 for name in ("full", "empty")]
    print(f"| start: log bytes read | {cells[0]:.1f} MiB | {cells[1]:.1f} MiB |")
    print(f"| memory (RSS) at start, peak | {result['memory_at_start']['VmRSS']:.0f}, "
          f"{result['memory_after_reads']['VmHWM']:.0f} MiB | |")
    for kind, label, command in (("get", "`get` of a random LSN", "raftctl_get_ms"),
                                 ("time", "seek to a random time", "raftctl_tail_ms")):
        one = result[kind]
        print(f"| {label}: p50, p99, max | {one['p50_us'] / 1000:.2f}, {one['p99_us'] / 1000:.2f}, "
              f"{one['max_us'] / 1000:.2f} ms; through raftctl {result[command]:.1f} ms | |")
    for one in result["appends"]:
        for metric, label in (("cpu_us", "CPU per append"), ("wall_us", "wall time per append"), ("p50_us", "p50")):
            each = one[metric]
            print(f"| {one['in_flight']} in flight: {label} | {each['full']:.2f} us, {each['ratio']:.3f} x "
                  f"({each['spread'][0]:.2f} to {each['spread'][1]:.2f}) | {each['empty']:.2f} us |")
        calls = one["calls"]
        print(f"| {one['in_flight']} in flight: system calls per append (receive, send, write, sync) | "
              + " | ".join(f"{calls[name]['all']:.3f}" for name in ("full", "empty")) + " |")
