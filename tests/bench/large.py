"""Fills three members with a large log, and compares their operations at a tenth of the size and at the full size.

The members have the default settings. The log has 32 topics with random records of 256 bytes to 256 KiB. Each operation
starts when archiving has finished, and with none of the files in the page cache. A run of 8 GiB takes about ten
minutes. It uses at most half of the free disk space, because the backup uses the space of the replaced member.

Reads use the Python client. Prints a Markdown table, and exits with code 1 if a read returns a wrong record, a backup
or the new member is incomplete, the erased record is still in a file, or the run has used too much disk space.
"""

import base64
import contextlib
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.appends import Cluster, describe_machine
from tests.bench.cleaning import query, read_memory_mib
from tests.bench.common import ROOT, fail, positive
from tests.bench.disk import wait_for_idle
from tests.bench.publish import number, table
from tests.bench.python_client import import_client
from tests.harness.bounded import disk_usage
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, running, stop_processes_in, until

PROGRAMS = ["raftd", "raftctl", "raftgate"]
STAND_INS = []
MIB, GIB = 1 << 20, 1 << 30
MEMBERS = 3
DEFAULT_BYTES = 8 * GIB
OVERHEAD_BYTES = 3 * GIB // 2  # what a member needs beyond its records, according to docs/reference/operations.md
RECORD_BYTES = {f"topic/{topic}": (256, 4 << 10, 32 << 10, 256 << 10)[topic % 4] for topic in range(32)}
BLOCK_BYTES = 256 << 10  # what each topic gets in one round of appends
ROUND_BYTES = len(RECORD_BYTES) * BLOCK_BYTES
READS = 200
RESTARTS = 3
PATIENT = ("--timeout", "30m")


def add_arguments(add):
    add("--log-gib", type=positive(float),
        help="size of each member's log in GiB (default: 8, or as much as half of the free disk space allows)")
    add("--source", type=Path, default=ROOT, metavar="DIR",
        help="use the Python client of this source tree, which an older --build needs")


def make_block(topic, round_number):
    """Returns the random bytes of a topic's records in one round. They are reproducible, so reads can be checked."""
    return random.Random(f"{topic} {round_number}").randbytes(BLOCK_BYTES)


def check_record(topic, position, data):
    round_number, at = divmod((position - 1) * RECORD_BYTES[topic], BLOCK_BYTES)
    if data != make_block(topic, round_number)[at:at + RECORD_BYTES[topic]]:
        fail(f"the record at position {position} of {topic} differs from the one that was appended")


def time_call(function, *arguments):
    """Returns the seconds that the call took, and its result."""
    begin = time.monotonic()
    result = function(*arguments)
    return time.monotonic() - begin, result


def list_files(directory):
    return [path for path in directory.rglob("*") if path.is_file()]


def evict_from_cache(directory):
    """Removes the files from the page cache, which would hold all of the small log but only a part of the large one."""
    for path in list_files(directory):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class LargeLog(Cluster):
    """A cluster whose topics get the same number of bytes in each round of appends."""

    def __init__(self, programs, work, source):
        super().__init__(programs, work, "large", ("--nodes", MEMBERS, "--base-port", BASE_PORT))
        self.client = import_client(source)
        self.rounds = 0
        self.secret_lsns = []

    def append_rounds(self, count):
        """Appends with one `raftctl append` per topic, and waits for all acknowledgments."""
        command = ["raftctl", "append", "-q", "--format", "length", *PATIENT, "--topic"]
        writers = {topic: subprocess.Popen([*command, topic], cwd=self.directory, env=ENVIRONMENT,
                                           stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) for topic in RECORD_BYTES}
        for round_number in range(self.rounds, self.rounds + count):
            for topic, size in RECORD_BYTES.items():
                block, length = make_block(topic, round_number), size.to_bytes(4, "big")
                records = [block[at:at + size] for at in range(0, BLOCK_BYTES, size)]
                writers[topic].stdin.write(length + length.join(records))
        self.rounds += count

        for writer in writers.values():
            writer.stdin.close()
        if any(writer.wait() for writer in writers.values()):
            fail(f"an append failed{self.leader_events()}")

    def append_secret(self):
        """Appends the record that is erased next. Its size ensures that compression stores it unchanged."""
        with self.connect() as log:
            self.secret_lsns.append(log.append(make_block("secret", 0), topic="secret").last_lsn)

    def last_lsn(self):
        return self.rounds * sum(BLOCK_BYTES // size for size in RECORD_BYTES.values()) + len(self.secret_lsns)

    def archive(self):
        self.ctl("snapshot", "take", *PATIENT)

    def connect(self):
        return self.client.Log("http://" + self.http_addresses()[self.names.index(self.leader())])

    def choose_lsns(self, count):
        lsns = random.Random(self.rounds).sample(range(1, self.last_lsn() + 1), count)
        return [lsn for lsn in lsns if lsn not in self.secret_lsns]

    def choose_follower(self):
        leader = self.leader()
        return [name for name in self.names if name != leader][-1]

    def check_member(self, name):
        """Checks the last record and some random records in the member's own copy of the log."""
        for lsn in [self.last_lsn(), *self.choose_lsns(10)]:
            record = query(self, "get", lsn, "--member", name, "--stale", "--data", "base64")
            check_record(record["topic"], record["position"], base64.b64decode(record["data_base64"]))

    def kill(self, name):
        os.kill(self.processes[name], signal.SIGKILL)
        until(lambda: not running(self.processes[name]), f"{name} exits")

    def bring_up(self, name, *command):
        """Runs a raftctl command that starts the member, and returns the seconds until the member has caught up."""
        evict_from_cache(self.directory)
        begin = time.monotonic()
        self.ctl(*command, *PATIENT)
        self.ctl("wait", "caught-up", name, *PATIENT)
        seconds = time.monotonic() - begin
        self.processes[name] = int((self.directory / name / "raftd.pid").read_text())
        self.check_member(name)
        return seconds

    def pop_peak_memory_mib(self):
        """Returns the highest memory usage of any member since the previous call."""
        peak = max(read_memory_mib(process, "VmHWM") for process in self.processes.values())
        for process in self.processes.values():
            Path(f"/proc/{process}/clear_refs").write_text("5")  # resets VmHWM
        return peak


# Each of the following functions yields rows, which consist of a title, a value and a unit.

def measure_appends(cluster, rounds):
    """Measures a tenth of the log. Its first part is a burst, so only the rate with archiving can be sustained."""
    wait_for_idle(cluster.directory)
    begin = time.monotonic()
    cluster.append_rounds(rounds)
    acknowledged = time.monotonic()
    cluster.archive()
    megabytes = rounds * ROUND_BYTES / 1e6
    yield "Appending a tenth of the log", megabytes / (acknowledged - begin), "MB/s"
    yield "The same, including archiving", megabytes / (time.monotonic() - begin), "MB/s"
    yield "Peak memory while appending", cluster.pop_peak_memory_mib(), "MiB"


def measure_reads(cluster):
    def read_p50_ms(locations):
        evict_from_cache(cluster.directory)
        times = []
        for topic, at in locations:
            seconds, record = time_call(partial(log.get, at, topic=topic or ...))
            if (record.position if topic else record.lsn) != at:
                fail(f"the read of {at} in {topic or 'the log'} returned LSN {record.lsn}")
            check_record(topic or record.topic, record.position, record.data)
            times.append(seconds)
        return 1000 * statistics.median(times)

    chooser = random.Random(cluster.rounds)
    positions = [(topic, chooser.randint(1, cluster.rounds * BLOCK_BYTES // RECORD_BYTES[topic]))
                 for topic in chooser.choices(list(RECORD_BYTES), k=READS)]
    with cluster.connect() as log:
        yield "Reading a random LSN (p50)", read_p50_ms((None, lsn) for lsn in cluster.choose_lsns(READS)), "ms"
        yield "Reading a random position of a topic (p50)", read_p50_ms(positions), "ms"


def measure_restart(cluster):
    name, times = cluster.choose_follower(), []
    for _ in range(RESTARTS):
        cluster.kill(name)
        times.append(cluster.bring_up(name, "start", name))
    yield "Restarting a killed follower", statistics.median(times), "s"
    yield "Memory after the restart", read_memory_mib(cluster.processes[name], "VmRSS"), "MiB"


def measure_backups(cluster, directory):
    def save(rounds):
        """Saves a backup that must add `rounds` rounds to the directory, and returns the seconds."""
        evict_from_cache(directory.parent)
        seconds, saved = time_call(query, cluster, "snapshot", "save", "--into", directory, *PATIENT)
        if saved["lsn"] != cluster.last_lsn() or not 0.99 < saved["written_bytes"] / (rounds * ROUND_BYTES) < 1.2:
            fail(f"expected a backup up to LSN {cluster.last_lsn()} with {rounds * ROUND_BYTES} new bytes: {saved}")
        return seconds

    yield "First backup", save(cluster.rounds), "s"
    cluster.append_rounds(1)
    yield f"Incremental backup of {ROUND_BYTES // MIB} MiB", save(1), "s"
    shutil.rmtree(directory)


def measure_replacement(cluster, name):
    seconds = cluster.bring_up(name, "member", "replace", name, "--local", "--yes")
    cluster.ctl("wait", "members-stable", *PATIENT)
    if name not in query(cluster, "status")["config"]["voters"]:
        fail(f"the new {name} has not become a voter")
    if disk_usage(cluster.directory / name) < cluster.rounds * ROUND_BYTES:
        fail(f"the files of the new {name} are smaller than the log")
    yield "Replacing a member", seconds, "s"


def has_secret(path):
    part, previous = make_block("secret", 0)[BLOCK_BYTES // 2:][:16], b""
    with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
        while chunk := file.read(BLOCK_BYTES):
            if part in chunk or part in previous[-len(part):] + chunk[:len(part)]:
                return True
            previous = chunk
    return False


def measure_erasure(cluster):
    def find_secret(directory):
        return [path for path in list_files(directory) if path.name not in unrelated and has_secret(path)]

    # An archive's name has the hash of its content, so the search can skip those that never had the secret's LSN.
    unrelated = {f"{file['first']}-{file['last']}-{file['hash'][:32]}.zst"
                 for file in query(cluster, "snapshot", "list")["archives"]
                 if not 0 <= cluster.secret_lsns[-1] - file["lsn_first"] < file["records"]}
    if not all(find_secret(cluster.directory / name / "data/snapshot") for name in cluster.names):
        fail("cannot check the erasure: the search does not find the record on every member beforehand")

    evict_from_cache(cluster.directory)
    seconds, _ = time_call(cluster.ctl, "topic", "delete", "secret", "--erase", "--yes", *PATIENT)
    if found := find_secret(cluster.directory):
        fail(f"the erased record is still in {found[0]}")
    for name in cluster.names:
        cluster.check_member(name)
    cluster.ctl("verify", *PATIENT)
    yield "Erasing a topic of one record", seconds, "s"


def measure_all(cluster, rounds, backup):
    yield from measure_appends(cluster, rounds)
    yield from measure_reads(cluster)
    yield from measure_restart(cluster)

    # The backup uses the space of the lost member, so the disk never has more than three copies of the log.
    lost = cluster.choose_follower()
    cluster.kill(lost)
    shutil.rmtree(cluster.directory / lost / "data")
    yield from measure_backups(cluster, backup)
    yield from measure_replacement(cluster, lost)
    yield from measure_erasure(cluster)
    yield "Peak memory of the other operations", cluster.pop_peak_memory_mib(), "MiB"


def measure_both_sizes(cluster, tenth, backup):
    """Returns the rows for each size. `tenth` is the number of rounds in a tenth of the log."""
    columns = []
    for rounds in tenth, 10 * tenth:
        # The secret is in the middle of the large log, and at the start of the small one, whose appends are all timed.
        if columns:
            cluster.append_rounds(rounds // 2 - cluster.rounds)
        cluster.append_secret()
        if columns:
            cluster.append_rounds(rounds - tenth - cluster.rounds)
            cluster.archive()

        columns.append([])
        for title, value, unit in measure_all(cluster, tenth, backup):
            print(f"bench: {format_size(rounds)}  {title}  {number(value)} {unit}", file=sys.stderr)
            columns[-1].append((title, value, unit))
    return columns


def format_size(rounds):
    return f"{rounds * ROUND_BYTES / GIB:.2g} GiB"


def choose_tenth(options, budget):
    """Returns the number of rounds in a tenth of the log, for a run that may use `budget` bytes of disk space."""
    largest = budget // MEMBERS - OVERHEAD_BYTES
    size = options.log_gib * GIB if options.log_gib else min(DEFAULT_BYTES, largest)
    if size > largest or largest < 10 * ROUND_BYTES:
        fail(f"half of the free disk space is {budget / GIB:.1f} GiB, which allows a log of at most "
             f"{max(largest, 0) / GIB:.1f} GiB; free some space, or choose another disk with --dir")
    if size < 10 * ROUND_BYTES:
        fail(f"--log-gib must be at least {10 * ROUND_BYTES / GIB:.2f}")
    return int(size // (10 * ROUND_BYTES))


def watch_disk(directory, stopping):
    """Returns the highest disk usage of `directory` until `stopping` is set."""
    peak = 0
    while not stopping.wait(0.25):
        peak = max(peak, disk_usage(directory))
    return peak


def measure(options, programs, work):
    budget = shutil.disk_usage(work).free // 2
    tenth = choose_tenth(options, budget)
    facts, begin, stopping = describe_machine(programs, work), time.monotonic(), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        try:
            peak = pool.submit(watch_disk, work, stopping)
            cluster = LargeLog(programs, work, options.source)
            columns = measure_both_sizes(cluster, tenth, work / "backup")
        finally:
            stopping.set()
            stop_processes_in(work)

    facts["log"] = f"{cluster.last_lsn():,} records in {len(RECORD_BYTES)} topics"
    facts["peak disk usage"] = f"{peak.result() / GIB:.1f} GiB; half of the free space was {budget / GIB:.1f} GiB"
    facts["duration"] = f"{time.monotonic() - begin:.0f} s"
    return {"facts": facts, "sizes": [format_size(tenth), format_size(10 * tenth)], "columns": columns,
            "is_invalid": peak.result() > budget}


def report(found):
    for name, value in found["facts"].items():
        if name != "sync_p10_us":
            print(f"- {name}: {value}")
    rows = [[title, f"{number(small)} {unit}", f"{number(large)} {unit}", f"{large / small:.2f}"]
            for (title, small, unit), (_, large, _) in zip(*found["columns"])]
    print("", *table(["Measurement", *found["sizes"], "Ratio"], rows), sep="\n")
