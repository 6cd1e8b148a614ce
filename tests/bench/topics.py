"""Compares appends and reads with and without topics, and prints a Markdown table with the goals.

Each ratio is the median of the ratios of interleaved runs. docs/reference/performance.md reports the results. A
run takes about four minutes and needs disk space for the long log plus 20 GiB, and enough memory to cache the long log.

Exits with code 1 if an append gets an unexpected position or a read does not return exactly the acknowledged records.
"""

import contextlib
import re
import shutil
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.appends import SMALL, Bench, Cluster, check_previous, describe
from tests.bench.common import fail, positive, run_json, show_progress
from tests.bench.publish import table

PROGRAMS = ["raftd", "raftctl", "bench_load"]
STAND_INS = ["the part `limit` measures the event loop with handwritten status requests"]
GIB = 1 << 30
TOPICS_MAX = 100_000
RARE_RECORDS = 20
FILLER_BYTES = 4096  # the size of the other records in the long log
SCANS_MAX = 3  # rounds of reading the long log
PING_PAUSE_S = 0.0005


def add_arguments(add):
    add("--previous", type=Path, metavar="DIR",
        help="also measure the raftd, raftctl and bench_load of an older commit in this directory")
    add("--log-gib", type=positive(float), default=10, help="size of the long log in GiB (default: %(default)s)")
    add("--seconds", type=positive(float), default=1, help="duration of each append run (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")
    add("--part", action="append", choices=list(PARTS), help="run only this part; may be repeated")


def interleave(runs, rounds, before_round=lambda: None):
    """Calls each function in `runs` once per round, reversing the order each time. Returns the results by name."""
    found = {name: [] for name in runs}
    for number in range(rounds):
        before_round()
        for name in reversed(runs) if number % 2 else runs:
            found[name].append(runs[name]())
    return found


def make_row(title, value, details, unit, at_least=None, at_most=None):
    is_missed = (at_least is not None and value < at_least) or (at_most is not None and value > at_most)
    goal = f"at least {at_least} {unit}" if at_least else f"at most {at_most} {unit}" if at_most else ""
    return [title, f"{value:,.2f} {unit}", details, goal + (" (missed)" if is_missed else "")]


def ratio_row(title, results, others, key, unit, **goal):
    ratios = [result[key] / other[key] for result, other in zip(results, others)]
    medians = (statistics.median(result[key] for result in each) for each in (results, others))
    details = " against ".join(f"{value:,.{0 if value >= 100 else 3}f}" for value in medians)
    details += f" {unit}; rounds {min(ratios):.2f} to {max(ratios):.2f}"
    return make_row(title, statistics.median(ratios), details, "x", **goal)


def measure_appends(bench):
    def load(cluster, in_flight, *flags):
        return partial(bench.run_raftd, cluster, "unbatched", in_flight, 1, 0, SMALL, *flags)

    previous = bench.options.previous and bench.start("previous", programs=bench.options.previous.resolve())
    plain, few, many = (bench.start(name) for name in ("plain", "few", "many"))
    runs = {"previous": load(previous, 1000)} if previous else {}
    runs |= {"plain": load(plain, 1000), "many": load(many, 1000, "--topics", TOPICS_MAX),
             "few": load(few, 1000, "--topics", 1000), "unconditional": load(few, 64, "--topics", 64),
             "conditional": load(few, 64, "--topics", 64, "--conditional", 1)}
    found = interleave(runs, bench.options.rounds, bench.wait_for_idle)
    for cluster in few, many:
        bench.read_back(cluster)
    for title, name, other, goal in [("No topics, against the previous commit", "plain", "previous", 0.98),
                                     ("1,000 topics, against none", "few", "plain", 0.9),
                                     ("100,000 topics, against none", "many", "plain", 0.8),
                                     ("64 conditional writers, against unconditional", "conditional", "unconditional",
                                      0.9)]:
        if other not in found:
            yield [f"{title}: rate", "not measured", "requires --previous", f"at least {goal} x"]
            continue
        yield ratio_row(f"{title}: rate", found[name], found[other], "per_second", "appends/s", at_least=goal)
        if name == "few":
            yield ratio_row(f"{title}: p99", found[name], found[other], "p99_us", "us", at_most=1.2)


def measure_atomic(bench):
    """Compares appends of two records to two topics with appends of one record to one topic, without batching."""
    def load(in_flight, is_atomic):
        flags = "--topics", 64, "--atomic", int(is_atomic)
        result = bench.run_raftd(cluster, "unbatched", in_flight, 1, 0, SMALL, *flags)
        cluster.appended += result["acknowledged"] if is_atomic else 0  # the second record of each append
        return result

    cluster = bench.start("atomic")
    for in_flight in 1, 1000:
        runs = {"atomic": partial(load, in_flight, True), "single": partial(load, in_flight, False)}
        found = interleave(runs, bench.options.rounds, bench.wait_for_idle)
        yield ratio_row(f"Atomic appends to two topics, against single appends, {in_flight:,} in flight: rate",
                        found["atomic"], found["single"], "per_second", "appends/s", at_least=0.4)
    bench.read_back(cluster)


def start_empty(bench, name, nodes, flags=("--no-http",)):
    """Starts a cluster without the initial load of Bench.start()."""
    bench.activate(None)
    bench.active = Cluster(bench.programs, bench.work, name, ("--nodes", nodes, *flags))
    bench.callback(bench.active.stop)
    return bench.active


def append(bench, cluster, count, *flags, record_bytes=SMALL):
    """Appends exactly `count` records, each as its own batch, and returns the sum of their checksums."""
    done = run_json(bench.programs / "bench_load", "append", "--address", cluster.addresses[cluster.leader()],
                    "--protocol", "unbatched", *bench.load(1000, 1, 0, record_bytes, *flags), "--count", max(count, 1),
                    "--seconds", 3600, explain=cluster.leader_events)
    cluster.appended += done["acknowledged"]
    cluster.content = (cluster.content + int(done["content"], 16)) % 2**64
    return int(done["content"], 16)


def ping(address, process, stopping):
    """Sends status requests until `stopping` is set. Returns the longest response time, and the most CPU time that the
    member's event loop thread used from one request to the next, both in milliseconds."""
    from tests.harness import wire

    def read_cpu_ms():
        return int(Path(f"/proc/{process}/task/{process}/schedstat").read_text().split()[0]) / 1e6

    host, port = address.rsplit(":", 1)
    with wire.handshake((host, int(port))) as connection:
        request, delay_ms, busy_ms, cpu_ms = wire.status(1), 0, 0, read_cpu_ms()
        while not stopping.is_set():
            start = time.monotonic()
            connection.sendall(request)
            while wire.receive(connection)[0] == wire.HELLO_ACCEPT:  # The member announces a new leader this way.
                pass
            delay_ms = max(delay_ms, (time.monotonic() - start) * 1000)
            time.sleep(PING_PAUSE_S)  # The kernel updates the CPU time when the thread blocks, or at the next tick.
            before, cpu_ms = cpu_ms, read_cpu_ms()
            busy_ms = max(busy_ms, cpu_ms - before)
    return delay_ms, busy_ms


@contextlib.contextmanager
def pinging(cluster):
    """Pings all members during a `with` block. Yields a dictionary that has the maximums after the block."""
    found, stopping = {}, threading.Event()
    with ThreadPoolExecutor(len(cluster.names)) as pool:
        pings = [pool.submit(ping, cluster.addresses[name], process, stopping)
                 for name, process in cluster.processes.items()]
        try:
            yield found
        finally:
            stopping.set()
    found["delay"], found["busy"] = map(max, zip(*(each.result() for each in pings)))


def measure_limit(bench):
    """Measures the event loop and the memory of new clusters with the most topics and with none."""
    found, seconds = {}, bench.options.seconds
    bench.wait_for_idle()
    for topics in 0, TOPICS_MAX:
        cluster = start_empty(bench, f"limit{topics}", 3)
        if topics:
            with pinging(cluster) as managing:
                run_json(bench.programs / "bench_load", "cycle", "--address", cluster.addresses[cluster.leader()],
                         "--topics", topics)
        with pinging(cluster) as found[topics]:
            for _ in range(3):
                append(bench, cluster, int(5000 * seconds), "--topics", topics, "--rate", 10_000)
                cluster.ctl("snapshot", "take")
        append(bench, cluster, int(500_000 * seconds), "--topics", topics)
        cluster.wait_for_background_writes()
        statuses = "".join(Path(f"/proc/{process}/status").read_text() for process in cluster.processes.values())
        for key in "VmRSS", "VmHWM":
            found[topics][key] = max(map(int, re.findall(rf"{key}:\s+(\d+)", statuses))) / 1024
    many, plain = found[TOPICS_MAX], found[0]
    for title, key, goal in ("longest event loop CPU time", "busy", 5), ("longest status response", "delay", None):
        details = (f"create, list, delete {managing[key]:.1f}; append, save {many[key]:.1f}; "
                   f"without topics {plain[key]:.1f}")
        yield make_row(f"100,000 topics: {title}", max(managing[key], many[key]), details, "ms", at_most=goal)
    for title, key, goal in ("additional memory", "VmRSS", 32), ("additional peak memory", "VmHWM", None):
        yield make_row(f"100,000 topics: {title}", many[key] - plain[key],
                       f"{many[key]:.0f} against {plain[key]:.0f} MiB", "MiB", at_most=goal)


def read(cluster, expected, *flags):
    """Reads through the C++ client. Exits unless the number of records and their checksum equal `expected`."""
    done = run_json(cluster.programs / "bench_load", "read", "--address", cluster.addresses[cluster.names[0]], *flags)
    if expected and (done["records"], int(done["content"], 16)) != expected:
        fail(f"a read with the options {flags} returned the wrong records: {done}, expected {expected[0]} records")
    return {**done, "ms": done["seconds"] * 1000}


def measure_half(bench):
    cluster = start_empty(bench, "half", 1)
    count = max(int(bench.options.log_gib * 50_000), 1)  # per topic
    append(bench, cluster, 2 * count, "--topics", 2, "--topic-prefix", "half")
    cluster.wait_for_background_writes()
    expected = count, int(read(cluster, None, "--topic", "half0", "--scan", 1)["content"], 16)
    found = interleave({"topic": partial(read, cluster, expected, "--topic", "half0"),
                        "log": partial(read, cluster, (2 * count, cluster.content))}, bench.options.rounds)
    yield ratio_row("Reading a topic that is half of the log, against a full read", found["topic"], found["log"],
                    "megabytes_per_second", "MB/s", at_least=0.4)


def measure_scattered(bench):
    cluster, content = start_empty(bench, "scattered", 1), 0
    for number in range(RARE_RECORDS):
        if number:
            append(bench, cluster, int(bench.options.log_gib * GIB / FILLER_BYTES / (RARE_RECORDS - 1)),
                   "--topics", 1000, record_bytes=FILLER_BYTES)
        content += append(bench, cluster, 1, "--topics", 1, "--topic-prefix", "rare")
    cluster.wait_for_background_writes()
    read_rare = partial(read, cluster, (RARE_RECORDS, content % 2**64), "--topic", "rare0")
    read(cluster, (cluster.appended, cluster.content))  # These two reads warm the cache.
    read_rare()
    found = interleave({"scan": partial(read_rare, "--scan", 1), "topic": read_rare},
                       min(bench.options.rounds, SCANS_MAX))
    yield ratio_row(f"Reading {RARE_RECORDS} records in {bench.options.log_gib:g} GiB: speedup over a filtered scan",
                    found["scan"], found["topic"], "ms", "ms", at_least=100)


PARTS = {"appends": measure_appends, "atomic": measure_atomic, "limit": measure_limit, "half": measure_half,
         "scattered": measure_scattered}


def measure(options, programs, work):
    check_previous(options.previous, PROGRAMS)
    if (free := shutil.disk_usage(work).free / GIB) < (needed := options.log_gib + 20):
        fail(f"not enough space in {work}: {free:.1f} GiB free, up to {needed:.1f} GiB needed")
    options.what = "topics"  # selects the short runs of Bench
    facts, rows = describe(options, programs, work), []
    for part in dict.fromkeys(options.part or PARTS):
        start = time.monotonic()
        with Bench(options, programs, work) as bench:
            rows += show_progress(PARTS[part](bench))
        facts[f"duration of the part `{part}`"] = f"{time.monotonic() - start:.0f} s"
    return {"facts": facts, "rows": rows}


def report(found):
    for name, value in found["facts"].items():
        if name != "sync_p10_us":
            print(f"- {name}: {value}")
    print("", *table(["Measurement", "Result", "Details", "Goal"], found["rows"]), sep="\n")
