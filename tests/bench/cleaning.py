"""Measures what it costs to remove a topic's dead records from the disks, and prints a Markdown table with the goals.

  appends     Two clusters append to two topics in interleaved runs, and in one cluster a topic expires after a second.
              That cluster has a `snapshot.clean_delay` of half a second, so it cleans while it appends.
  erasure     Erases a topic that has a record in the middle one of many full archives.
  compaction  Compacts a topic that has two records for each of many keys.
  ages        Compares the leader's CPU time for 2,000 appends/s to 61,000 topics whose 1,000 rules have different ages,
              from 2 s on, with that for rules of a single age.

A member's additional memory is its peak while it cleans, minus what it used after a restart just before. A run takes
about six minutes and needs 15 GiB of disk space.

Exits with code 1 if a live record is missing, or if cleaning does not finish.
"""

import json
import os
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.appends import SMALL, Bench, describe
from tests.bench.common import fail, positive, show_progress
from tests.bench.topics import append, interleave, make_row, ratio_row, read, report, start_empty  # main uses report()

PROGRAMS = ["raftd", "raftctl", "bench_load"]
STAND_INS = []
MIB = 1 << 20
ARCHIVE_BYTES = 64 * MIB
FILLER_BYTES = 64 << 10  # the size of the live records in the part `erasure`
KEYS_PER_APPEND = 500_000
EXPIRING, LASTING = "t0", "t1"
SETTLE_S = 300
MEMORY_GOAL_MIB = 128
AGED_TOPICS, RULES, AGED_RATE = 61_000, 1000, 2000
AGE_MIN_MS = 2000


def add_arguments(add):
    add("--seconds", type=positive(float), default=8, help="duration of each append run (default: %(default)s)")
    add("--rounds", type=positive(int), default=3, help="number of rounds (default: %(default)s)")
    add("--archives", type=positive(int), default=100, help="archives of 64 MiB for the erasure (default: %(default)s)")
    add("--keys", type=positive(int), default=2_000_000, help="keys of the compacted topic (default: 2 million)")
    add("--age-step-ms", type=positive(int), default=10, help="difference between the ages (default: %(default)s)")
    add("--part", action="append", choices=list(PARTS), help="run only this part; may be repeated")


def query(cluster, *arguments):
    return json.loads(cluster.ctl(*arguments, "-o", "json"))


def read_counter(cluster, name):
    """Returns the highest value that a member reports for the metric `name`."""
    lines = cluster.ctl("debug", "metrics").splitlines()
    return max(float(line.split()[-1]) for line in lines if line.startswith(name))


def read_rounds(cluster, name):
    """Returns the numbers that a member has logged for each finished round."""
    lines = (cluster.directory / name / "raftd.log").read_text().splitlines()
    return [{key: int(value) for key, value in re.findall(r"(\w+)=(\d+)", line)}
            for line in lines if " cleaned " in line]


def read_memory_mib(process, key):
    return int(re.search(rf"{key}:\s+(\d+)", Path(f"/proc/{process}/status").read_text())[1]) / 1024


def expect_records(cluster, topic, count):
    if (found := read(cluster, None, "--topic", topic)["records"]) != count:
        fail(f"the topic {topic} has {found} records instead of {count}")


def measure_memory(cluster, title, *command):
    """Runs a raftctl command that waits for a round, and returns the row for the member whose memory grew most."""
    for name in cluster.names:  # Memory that the appends have left to the allocator would hide the growth.
        cluster.ctl("stop", name)
        cluster.restart(name)
    before = {}
    for process in cluster.processes.values():
        Path(f"/proc/{process}/clear_refs").write_text("5")  # resets VmHWM
        before[process] = read_memory_mib(process, "VmRSS")
    start = time.monotonic()
    cluster.ctl(*command, "--yes", "--timeout", f"{SETTLE_S}s")
    seconds = time.monotonic() - start
    growth, base = max((read_memory_mib(process, "VmHWM") - base, base) for process, base in before.items())
    return make_row(f"Additional memory to {title}", growth, f"above {base:.0f} MiB; took {seconds:.1f} s", "MiB",
                    at_most=MEMORY_GOAL_MIB)


def wait_until_cleaned(cluster):
    """Waits until the last record has expired, and the members have replaced all archives that have records."""
    def is_cleaned():
        topic = query(cluster, "topic", "describe", EXPIRING)
        if topic["first_position"] < topic["next_position"]:
            return False
        return all(member["archive_bytes"] < 1 << 16 for member in query(cluster, "status")["members"])

    deadline = time.monotonic() + SETTLE_S
    while not is_cleaned():
        if time.monotonic() > deadline:
            fail(f"the members still have expired records after {SETTLE_S} s")
        time.sleep(0.2)


def measure_appends(bench):
    def load(cluster):
        return bench.run_raftd(cluster, "unbatched", 1000, 1, 0, SMALL, "--topics", 2, "--topic-prefix", "t")

    def load_and_clean():
        result = load(expiring)
        wait_until_cleaned(expiring)  # Each run starts without a backlog.
        return result

    plain, expiring = start_empty(bench, "plain", 3), start_empty(bench, "expiring", 3)
    for name, process in expiring.processes.items():
        settings = expiring.directory / name / "raftd.toml"
        settings.write_text(settings.read_text().replace("[snapshot]\n", '[snapshot]\nclean_delay = "500ms"\n'))
        os.kill(process, signal.SIGHUP)
    expiring.ctl("retention", "set", "--topic", EXPIRING, "--age", "1s", "--yes")
    found = interleave({"plain": partial(load, plain), "expiring": load_and_clean}, bench.options.rounds,
                       bench.wait_for_idle)
    yield ratio_row("Appends while a topic with half of the bytes expires, against no rules", found["expiring"],
                    found["plain"], "per_second", "appends/s", at_least=0.8)

    bench.activate(expiring)
    expect_records(expiring, EXPIRING, 0)
    expect_records(expiring, LASTING, query(expiring, "topic", "describe", LASTING)["next_position"] - 1)
    written = read_counter(expiring, "raftd_kept_bytes_written_total")
    appended = read_counter(expiring, "raftd_archived_bytes_total")
    rounds = max(len(read_rounds(expiring, name)) for name in expiring.names)
    yield make_row("Bytes rewritten per byte appended", written / appended,
                   f"{written / 1e6:,.0f} against {appended / 1e6:,.0f} MB per member, in {rounds} rounds", "x",
                   at_most=1.5)


def measure_erasure(bench):
    def list_files(name, kind):
        return {file["hash"] for file in query(cluster, "snapshot", "list", name)[kind]}

    cluster, archives = start_empty(bench, "erasure", 3), bench.options.archives
    records_per_archive = ARCHIVE_BYTES // FILLER_BYTES
    filler = ("x" * FILLER_BYTES + "\n") * records_per_archive
    for number in range(archives):
        if number == archives // 2:
            cluster.ctl("append", "--topic", "erased", "erase this")
        cluster.ctl("append", "-q", "--topic", "live", "--timeout", "60s", stdin=filler)
    cluster.ctl("snapshot", "take", "--timeout", f"{SETTLE_S}s")
    before = list_files(cluster.names[0], "archives")
    memory = measure_memory(cluster, "erase a topic", "topic", "delete", "erased", "--erase")
    expect_records(cluster, "live", archives * records_per_archive)
    # The log also counts the files that a round has replaced again, and the manifests do not depend on the log.
    logged = max(sum(each["files"] for each in read_rounds(cluster, name)) for name in cluster.names)
    new = max(len(list_files(name, "kept_files") - before) for name in cluster.names)
    if new == 0:
        fail("the erasure has not replaced the archive with the erased record")
    written = read_counter(cluster, "raftd_kept_bytes_written_total")
    yield make_row(f"Files written to erase a topic that is in one of {archives} archives", max(logged, new),
                   f"{written / MIB:,.0f} MiB per member", "per member", at_most=2)
    yield memory


def measure_compaction(bench):
    cluster, keys = start_empty(bench, "compaction", 1), bench.options.keys
    cluster.ctl("retention", "set", "--topic", "table", "--compact", "--yes")
    for version in "old", "new":
        for first in range(0, keys, KEYS_PER_APPEND):
            lines = "".join(f"key-{key:012} {version}\n" for key in range(first, min(first + KEYS_PER_APPEND, keys)))
            cluster.ctl("append", "-q", "--topic", "table", "--key-separator", " ", "--timeout", "60s", stdin=lines)
    cluster.ctl("snapshot", "take", "--timeout", f"{SETTLE_S}s")
    memory = measure_memory(cluster, f"compact {keys:,} keys", "trim", "--erase")
    values = cluster.ctl("tail", "--topic", "table", "--from", "first").split()
    if values != ["new"] * keys:
        fail(f"the table has {len(values)} records, but should have the {keys} new values")
    yield memory


def measure_ages(bench):
    def append_for(cluster, seconds):
        return append(bench, cluster, int(seconds * AGED_RATE), "--topics", AGED_TOPICS, "--topic-prefix", "t",
                      "--rate", AGED_RATE)

    def count_commands(cluster):
        status = query(cluster, "status")
        return status["commit_index"] - status["commit_lsn"]

    def load(cluster):
        """Measures a part of one long run, after the longest age has begun to expire."""
        bench.activate(cluster)
        key = "cpu_s " + cluster.leader()
        with ThreadPoolExecutor(1) as pool:
            appending = pool.submit(append_for, cluster, warm_up_s + bench.options.seconds + 1)
            time.sleep(warm_up_s)
            commands, start, before = count_commands(cluster), time.monotonic(), cluster.usage()[key]
            time.sleep(bench.options.seconds)
            cores = (cluster.usage()[key] - before) / (time.monotonic() - start)
            expiries = (count_commands(cluster) - commands) / (time.monotonic() - start)
            appending.result()
        if expiries == 0:
            fail("no record has expired")
        return {"cores": cores, "expiries": expiries}

    warm_up_s, runs = (AGE_MIN_MS + RULES * bench.options.age_step_ms) / 1000 + 2, {}
    for name, step_ms in ("one", 0), ("many", bench.options.age_step_ms):
        cluster = start_empty(bench, name, 3)
        for number in range(RULES):  # Of the topics t0 to t60999, each rule gets between 1 and 111.
            cluster.ctl("retention", "set", "--topic", f"t{number}*", "--age", f"{AGE_MIN_MS + number * step_ms}ms",
                        "--yes")
        runs[name] = partial(load, cluster)
    found = interleave(runs, bench.options.rounds)
    yield ratio_row(f"The leader's CPU time with {AGED_TOPICS:,} topics and {RULES:,} ages, against one age",
                    found["many"], found["one"], "cores", "cores", at_most=2)
    yield ratio_row("Expiry commands in those runs", found["many"], found["one"], "expiries", "per second")


PARTS = {"appends": measure_appends, "erasure": measure_erasure, "compaction": measure_compaction, "ages": measure_ages}


def measure(options, programs, work):
    options.what = "cleaning"  # selects the short runs of Bench
    facts, rows = describe(options, programs, work), []
    for part in dict.fromkeys(options.part or PARTS):
        start = time.monotonic()
        with Bench(options, programs, work) as bench:
            rows += show_progress(PARTS[part](bench))
        facts[f"duration of the part `{part}`"] = f"{time.monotonic() - start:.0f} s"
    return {"facts": facts, "rows": rows}
