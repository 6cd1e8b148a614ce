"""Measures the cost of retention per topic, and prints a Markdown table with the goals.

Two clusters have the same size limit and append to the same ten topics, and a rule keeps one topic in one of them. Two
single members have the same log, and one of them has trimmed it, so that it reads the topic from kept files. Each ratio
of rates is the median of interleaved runs. A run takes about two minutes and needs 10 GiB of disk space.

Exits with code 1 if a read of the kept topic does not return all of its records.
"""

import json
import sys
import time
from functools import partial

from tests.bench.appends import SMALL, Bench, describe
from tests.bench.common import fail
from tests.bench.readers import positive
from tests.bench.topics import append, interleave, make_row, ratio_row, read, report, start_empty  # main calls report()

PROGRAMS = ["raftd", "raftctl", "bench_load"]
TOPICS = ("--topics", 10, "--topic-prefix", "t")
KEPT = "t0"
SETTLE_S = 120


def add_arguments(add):
    add("--seconds", type=positive(float), default=3, help="duration of each append run (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")
    add("--records", type=positive(int), default=2_000_000, help="records in the log that is read (default: 2 million)")
    add("--part", action="append", choices=list(PARTS), help="run only this part; may be repeated")


def query(cluster, *arguments):
    return json.loads(cluster.ctl(*arguments, "-o", "json"))


def move_to_kept_files(cluster):
    """Trims the entire log, and waits until the members have replaced the archives with kept files."""
    cluster.ctl("snapshot", "take")
    cluster.ctl("trim", "--before", "end", "--yes")
    cluster.ctl("append", "ends the next archive")
    cluster.ctl("snapshot", "take")
    deadline = time.monotonic() + SETTLE_S
    while any(member["archive_bytes"] > 1 << 16 for member in query(cluster, "status")["members"]):
        if time.monotonic() > deadline:
            fail(f"the members still have trimmed archives after {SETTLE_S} s")
        time.sleep(0.2)
    cluster.wait_for_background_writes()


def measure_appends(bench):
    def start(name, *rule):
        cluster = start_empty(bench, name, 3)
        if rule:
            cluster.ctl("retention", "set", "--topic", *rule)
        cluster.ctl("retention", "set", "--bytes", "64MiB")
        load = partial(bench.run_raftd, cluster, "unbatched", 1000, 1, 0, SMALL, *TOPICS)
        load()  # Segments are recycled and the log is trimmed from now on, as in a long-running cluster.
        return cluster, load

    (_, load_plain), (kept, load_kept) = start("plain"), start("kept", KEPT, "--forever")
    found = interleave({"plain": load_plain, "kept": load_kept}, bench.options.rounds, bench.wait_for_idle)
    yield ratio_row("Appends while 10% of the bytes are kept, against no rules", found["kept"], found["plain"],
                    "per_second", "appends/s", at_least=0.85)
    bench.activate(kept)
    move_to_kept_files(kept)
    topic = query(kept, "topic", "describe", KEPT)
    if (records := read(kept, None, "--topic", KEPT)["records"]) != topic["next_position"] - 1:
        fail(f"the kept topic has {records} of its {topic['next_position'] - 1} records")
    written = sum(float(line.split()[-1]) for line in kept.ctl("debug", "metrics").splitlines()
                  if line.startswith("raftd_kept_bytes_written_total"))
    yield make_row("Bytes written to kept files, against the bytes kept", written / topic["bytes"],
                   f"{written / 1e6:,.1f} against {topic['bytes'] / 1e6:,.1f} MB", "x", at_most=4)


def measure_reads(bench):
    def read_kept_topic(cluster, expected):
        bench.activate(cluster)
        return read(cluster, expected, "--topic", KEPT)

    runs = {}
    for name in "archived", "copied":
        cluster = start_empty(bench, name, 1)
        # The member would otherwise read the newest 256 MiB from its write-ahead log instead of archives.
        settings = cluster.directory / "n1/raftd.toml"
        settings.write_text(settings.read_text().replace("[snapshot]\n", '[snapshot]\nwal_keep_bytes = "0"\n'))
        cluster.ctl("stop")
        cluster.restart("n1")
        append(bench, cluster, bench.options.records, *TOPICS)
        before = read_kept_topic(cluster, None)
        if name == "copied":
            cluster.ctl("retention", "set", "--topic", KEPT, "--forever")
            move_to_kept_files(cluster)
        else:
            cluster.ctl("snapshot", "take")
            cluster.wait_for_background_writes()
        runs[name] = partial(read_kept_topic, cluster, (before["records"], int(before["content"], 16)))
        runs[name]()  # warms the cache
    found = interleave(runs, bench.options.rounds)
    yield ratio_row("Reading a topic from kept files, against reading it from archives", found["copied"],
                    found["archived"], "megabytes_per_second", "MB/s", at_least=1)


PARTS = {"appends": measure_appends, "reads": measure_reads}


def measure(options, programs, work):
    options.what = "retention"  # selects the short runs of Bench
    facts, rows = describe(options, programs, work), []
    for part in dict.fromkeys(options.part or PARTS):
        with Bench(options, programs, work) as bench:
            for row in PARTS[part](bench):
                rows.append(row)
                print("bench:", *row, sep="  ", file=sys.stderr)
    return {"facts": facts, "rows": rows}
