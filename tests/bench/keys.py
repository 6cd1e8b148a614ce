"""Measures reads by key, key conditions and IDs in a long log, and prints a Markdown table with the goals.

Each ratio is the median of the ratios of interleaved runs. The reads use the Python client and one member, and the
writers use the C++ client and three members. `--scale 0.1` measures a tenth of the log in a few minutes. A run
needs disk space for the log plus 20 GiB. The part `kafka` needs a C compiler and librdkafka-dev. The comparison with
PostgreSQL is a row of `scripts/bench --peers`.

Exits with code 1 if a read returns a wrong record, or if an append is refused.
"""

import base64
import itertools
import random
import re
import shutil
import statistics
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from client.python import raftd
from tests.bench import topics
from tests.bench.appends import SMALL, Bench, check_previous, describe
from tests.bench.common import fail, positive, show_progress
from tests.bench.kafka_clients import KafkaCluster, compile_kafka_load
from tests.bench.topics import GIB, RARE_RECORDS, interleave, make_row, ratio_row, start_empty

PROGRAMS = ["raftd", "raftctl", "raftgate", "bench_load"]
STAND_INS = []
WRITERS = 64
SAMPLES = 1000  # the records whose keys and LSNs the lookups use
TIMEOUT_S = 600

report = topics.report


def add_arguments(add):
    add("--log-gib", type=positive(float), default=8, help="size of the long log in GiB (default: %(default)s)")
    add("--keys", type=positive(int), default=10_000_000, help="its keys, each with one record (default: %(default)s)")
    add("--scale", type=positive(float), default=1, help="multiply both sizes by this factor (default: %(default)s)")
    add("--previous", type=Path, metavar="DIR",
        help="compare appends without keys with the raftd, raftctl and bench_load of an older commit in this directory")
    add("--release", type=Path, metavar="DIR",
        help="compare Kafka's keyed records with the raftd, raftctl and raftgate of a release in this directory")
    add("--seconds", type=positive(float), default=1, help="duration of each run (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")
    add("--part", action="append", choices=list(PARTS), help="run only this part; may be repeated")


class LongLog:
    """One member with `share` of the long log in the topic `table`. The key `rare` and the topic `rare` have the same
    scattered records. If `is_indexed` is false, the member keeps no index of keys."""

    def __init__(self, bench, name, share, is_indexed=True):
        options = bench.options
        self.bench, self.keys = bench, max(int(options.keys * options.scale * share), RARE_RECORDS)
        self.cluster = cluster = start_empty(bench, name, 1, ())
        if not is_indexed:
            cluster.reconfigure("log", "index_keys = false")
            cluster.ctl("stop")
            cluster.restart(cluster.names[0])
        self.log = bench.enter_context(raftd.Log(f"http://{cluster.http_addresses()[0]}", timeout=TIMEOUT_S))

        record_bytes = max(int(options.log_gib * GIB / options.keys), 1)
        cuts = [self.keys * part // RARE_RECORDS for part in range(RARE_RECORDS + 1)]
        for first, end in itertools.pairwise(cuts):
            self.append_keys(range(first, end), record_bytes)
            for topic in "table", "rare":
                self.log.append(f"rare {first}", topic=topic, key="rare")
        cluster.wait_for_background_writes()

    def append_keys(self, numbers, record_bytes):
        text = base64.b64encode(random.randbytes((16 << 20) + record_bytes))
        command = [self.cluster.programs / "raftctl", "append", "-q", "--topic", "table", "--key-separator", "="]
        with subprocess.Popen(command, cwd=self.cluster.directory, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                              bufsize=1 << 20) as process:
            for number in numbers:
                at = number * record_bytes % (16 << 20)
                process.stdin.write(b"key%d=%s\n" % (number, text[at:at + record_bytes]))
        if process.returncode != 0:
            fail(f"raftctl append exited with code {process.returncode}{self.cluster.leader_events()}")

    def time_calls(self, call):
        """Calls `call` repeatedly for the duration of a run. Returns the median time and the rate."""
        self.bench.activate(self.cluster)
        times = [time.perf_counter()]
        while times[-1] < times[0] + self.bench.options.seconds:
            if not call():
                fail("a read returned the wrong result")
            times.append(time.perf_counter())
        durations = [end - start for start, end in itertools.pairwise(times)]
        return {"ms": statistics.median(durations) * 1000, "per_second": 1 / statistics.fmean(durations)}

    def is_absent(self):
        try:
            self.log.get("end", topic="table", key=f"absent{random.getrandbits(64)}")
        except raftd.Refused as refusal:
            return refusal.code == "not_found"
        return False

    def read_peak_mib(self):
        status = Path(f"/proc/{self.cluster.processes[self.cluster.names[0]]}/status").read_text()
        return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) / 1024


def compare_reads(long):
    log, rounds = long.log, long.bench.options.rounds
    samples = [log.get(random.randint(1, long.keys), topic="table") for _ in range(SAMPLES)]
    samples = [record for record in samples if record.key != b"rare"]

    def get(find):
        record = random.choice(samples)
        return find(record) == record

    by_key = partial(get, lambda record: log.get("end", topic="table", key=record.key))
    by_lsn = partial(get, lambda record: log.get(record.lsn))
    found = interleave({"key": partial(long.time_calls, by_key), "lsn": partial(long.time_calls, by_lsn)}, rounds)
    yield ratio_row("The newest record of a key, against a get by LSN: rate", found["key"], found["lsn"], "per_second",
                    "reads/s", at_least=0.8)

    def read_rare(**selection):
        return [record.data for record in log.tail(**selection)] == expected

    expected = [b"rare %d" % (long.keys * part // RARE_RECORDS) for part in range(RARE_RECORDS)]
    found = interleave({"key": partial(long.time_calls, partial(read_rare, topic="table", key="rare")),
                        "topic": partial(long.time_calls, partial(read_rare, topic="rare"))}, rounds)
    yield ratio_row(f"{RARE_RECORDS} scattered records of a key, against a topic: time", found["key"], found["topic"],
                    "ms", "ms", at_most=1)


def measure_reads(bench):
    # The peaks are compared before any read, and the log without an index is removed to save disk space.
    with Bench(bench.options, bench.programs, bench.work) as own:
        plain = LongLog(own, "plain", 1, is_indexed=False)
        plain_mib = plain.read_peak_mib()
    shutil.rmtree(plain.cluster.directory)

    short, long = LongLog(bench, "short", 0.1), LongLog(bench, "long", 1)
    yield make_row("Additional peak memory, against `index_keys = false`", long.read_peak_mib() - plain_mib,
                   f"{long.read_peak_mib():.0f} against {plain_mib:.0f} MiB", "MiB", at_most=32)
    yield from compare_reads(long)

    found = interleave({log: partial(log.time_calls, log.is_absent) for log in (long, short)}, bench.options.rounds)
    yield ratio_row("An absent key, against a tenth of the data: time", found[long], found[short], "ms", "ms",
                    at_most=2)


def measure_writers(bench):
    """Each key and each ID is new, so that its lookup searches every run of the index."""
    def load(cluster, in_flight, *flags):
        return partial(bench.run_raftd, cluster, "unbatched", in_flight, 1, 0, SMALL, *flags)

    options = bench.options
    if options.previous:
        runs = {"previous": load(bench.start("previous", programs=options.previous.resolve()), 1000),
                "plain": load(bench.start("plain"), 1000)}
        found = interleave(runs, options.rounds, bench.wait_for_idle)
        yield ratio_row("Appends without keys, against the previous commit: rate", found["plain"], found["previous"],
                        "per_second", "appends/s", at_least=0.98)
    else:
        yield ["Appends without keys, against the previous commit: rate", "not measured", "requires --previous", ""]

    # The index has as many rows as that of the long log, but the records are short.
    cluster, keys = bench.start("writers"), int(options.keys * options.scale)
    for first in range(0, keys, 1_000_000):
        lines = "".join(f"key{number}=x\n" for number in range(first, min(first + 1_000_000, keys)))
        cluster.ctl("append", "-q", "--topic", "table0", "--key-separator", "=", stdin=lines)
    cluster.wait_for_background_writes()

    table = "--topics", 1, "--topic-prefix", "table"
    runs = {"positions": load(cluster, WRITERS, "--topics", WRITERS, "--conditional", 1),
            "key conditions": load(cluster, WRITERS, *table, "--key-conditions", 1),
            "IDs": load(cluster, WRITERS, *table, "--ids", 1)}
    found = interleave(runs, options.rounds, bench.wait_for_idle)
    for name in "key conditions", "IDs":
        yield ratio_row(f"{WRITERS} writers with {name}, against conditions on positions: rate", found[name],
                        found["positions"], "per_second", "appends/s", at_least=0.7)


def measure_kafka(bench):
    def produce(cluster):
        bench.activate(cluster)
        result = cluster.produce("keyed", "keyed", options.seconds, sys.maxsize)
        cluster.wait_for_background_writes()
        return result

    title, options = "Kafka's keyed records, against the release: rate", bench.options
    if not options.release:
        yield [title, "not measured", "requires --release", ""]
        return

    generator, runs = compile_kafka_load(bench.work), {}
    for name, programs in ("ours", bench.programs), ("release", options.release.resolve()):
        (bench.work / name).mkdir()
        bench.activate(None)
        bench.active = KafkaCluster(programs, bench.work / name, generator)
        bench.callback(bench.active.stop)
        bench.active.ctl("topic", "create", "keyed")
        runs[name] = partial(produce, bench.active)
        runs[name]()  # Segments are recycled after this warm-up.

    found = interleave(runs, options.rounds, bench.wait_for_idle)
    yield ratio_row(title, found["ours"], found["release"], "records_per_s", "records/s", at_least=0.8)


PARTS = {"reads": measure_reads, "writers": measure_writers, "kafka": measure_kafka}


def measure(options, programs, work):
    check_previous(options.previous, ["raftd", "raftctl", "bench_load"])
    check_previous(options.release, ["raftd", "raftctl", "raftgate"])
    size_gib, keys = options.log_gib * options.scale, int(options.keys * options.scale)
    if (free := shutil.disk_usage(work).free / GIB) < (needed := size_gib + 20 * min(options.seconds, 1)):
        fail(f"not enough space in {work}: {free:.1f} GiB free, up to {needed:.1f} GiB needed")

    options.what = "keys"  # selects the short runs of Bench
    facts, rows = describe(options, programs, work) | {"long log": f"{size_gib:g} GiB, {keys:,} keys"}, []
    for part in dict.fromkeys(options.part or PARTS):
        start = time.monotonic()
        with Bench(options, programs, work) as bench:
            rows += show_progress(PARTS[part](bench))
        facts[f"duration of the part `{part}`"] = f"{time.monotonic() - start:.0f} s"
    return {"facts": facts, "rows": rows}
