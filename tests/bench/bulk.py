"""Measures bulk transfers of uneven text with raftctl, and what they cost a reader of a few records.

  transfers  Imports lines into three members and exports them again. With --previous, the two builds take turns.
  keys       Imports a file of JSON lines with --key-field, and the same keys and lines with --key-separator.
  neighbors  Counts the bytes that a member reads from its files for the 6 records of a topic or a pattern, with an
             import between any two records. Compares that with ten times the import, in segments and in archives.

Needs only raftd and raftctl, so --build and --previous also accept a release. Exits with code 1 if a read does not
return exactly the appended records.
"""

import argparse
import contextlib
import json
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from tests.bench.appends import Cluster, check_previous, describe_machine
from tests.bench.cleaning import read_memory_mib
from tests.bench.common import fail, positive, show_progress
from tests.bench.topics import interleave, make_row, ratio_row, report  # noqa: F401 (scripts/bench calls report())
from tests.bench.uneven_text import make_lines

PROGRAMS = ["raftd", "raftctl"]
STAND_INS = []
RARE_RECORDS = 6
NEIGHBOR_LINES = 8000  # over 1 MB, because a member reads in units of up to 256 KiB
BUFFER_BYTES = 2 << 20
# A small buffer makes a member read its files, and without the scrubber, it reads them only for the client.
FILE_SETTINGS = [("log", "scrub_rate = '0'"), ("log", f"buffer_bytes = '{BUFFER_BYTES >> 20}MiB'")]
ARCHIVE_SETTINGS = [("log", "segment_bytes = '4MiB'"), ("snapshot", "wal_keep_bytes = '0'")]


def add_arguments(add: Callable) -> None:
    add("--part", action="append", choices=list(PARTS), help="run only this part")
    add("--previous", type=Path, metavar="DIR", help="transfers: compare with the raftd and raftctl in this directory")
    add("--lines", type=positive(int), default=500_000, help="lines of each import (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")


def time_raftctl(cluster: Cluster, *arguments: object, stdin: bytes = b"") -> tuple[float, bytes]:
    """Returns the seconds and the output of a command."""
    start = time.monotonic()
    done = subprocess.run([cluster.programs / "raftctl", "--cluster", cluster.directory, *map(str, arguments)],
                          input=stdin, capture_output=True, check=False)
    if done.returncode != 0:
        fail(f"raftctl {arguments[0]} failed: {done.stderr.decode()}")
    return time.monotonic() - start, done.stdout


def transfer(cluster: Cluster, text: bytes) -> dict[str, float]:
    """Imports and exports `text`. Returns the rates, and the highest peak memory of a member so far."""
    count, cpu_s = text.count(b"\n"), cluster.usage()["cpu_s"]
    import_s, _ = time_raftctl(cluster, "append", "-q", stdin=text)
    cluster.wait_for_background_writes()
    cpu_s = cluster.usage()["cpu_s"] - cpu_s

    lines_s, lines = time_raftctl(cluster, "tail", "-n", count)
    json_s, documents = time_raftctl(cluster, "tail", "-n", count, "-o", "jsonl")
    if lines != text or documents.count(b"\n") != count:
        fail("an export differs from the import")
    return {"import": count / import_s, "cpu": cpu_s * 1e6 / count, "lines": count / lines_s, "json": count / json_s,
            "memory": max(read_memory_mib(process, "VmHWM") for process in cluster.processes.values())}


def measure_transfers(options: argparse.Namespace, programs: Path, work: Path) -> Iterator[list[str]]:
    text, runs = b"\n".join([*make_lines(options.lines), b""]), {}
    builds = {"current": programs} | ({"previous": options.previous.resolve()} if options.previous else {})
    with contextlib.ExitStack() as stack:
        for name, directory in builds.items():
            cluster = Cluster(directory, work, name, ("--nodes", 3, "--no-http"))
            stack.callback(cluster.stop)
            runs[name] = partial(transfer, cluster, text)
        found = interleave(runs, options.rounds)

    for title, key, unit in [("Import", "import", "records/s"), ("Members' CPU time per imported record", "cpu", "us"),
                             ("Export as lines", "lines", "records/s"), ("Export as JSON", "json", "records/s"),
                             ("Peak memory of a member", "memory", "MiB")]:
        if options.previous:
            yield ratio_row(f"{title}, against the previous build", found["current"], found["previous"], key, unit)
        else:
            yield make_row(title, statistics.median(each[key] for each in found["current"]), "", unit)


def measure_keyed_imports(options: argparse.Namespace, programs: Path, work: Path) -> Iterator[list[str]]:
    lines = make_lines(options.lines)
    (work / "field").write_bytes(b"".join(line + b"\n" for line in lines))
    (work / "separator").write_bytes(b"".join(b"%s\t%s\n" % (json.loads(line)["request"].encode(), line)
                                              for line in lines))
    cluster = Cluster(programs, work, "keys", ("--nodes", 3, "--no-http"))

    def import_file(kind: str, value: str) -> dict[str, float]:
        seconds, _ = time_raftctl(cluster, "append", "-q", "--topic", kind, f"--key-{kind}", value,
                                  "--file", work / kind)
        cluster.wait_for_background_writes()
        return {"import": len(lines) / seconds}

    try:
        found = interleave({kind: partial(import_file, kind, value)
                            for kind, value in (("field", "request"), ("separator", "\t"))}, options.rounds)
        last = [cluster.ctl("tail", "--topic", kind, "-n", 1, "--with-key") for kind in found]
        if last[0] != last[1]:
            fail("the two imports have stored different records")
    finally:
        cluster.stop()
    yield ratio_row("Import with --key-field, against --key-separator", found["field"], found["separator"], "import",
                    "records/s", at_least=0.5)


def count_read_bytes(cluster: Cluster, scope: str) -> int:
    """Returns the bytes that the only member reads from files, cached or not, for the rare records of `scope`."""
    def read_counter() -> int:
        return int(re.search(r"rchar: (\d+)", Path(f"/proc/{cluster.processes['n1']}/io").read_text())[1])

    # Wait until the archiving has ended. An idle member reads a few bytes to check its disk.
    previous, before = -1 << 20, read_counter()
    while before - previous > 5000:
        time.sleep(0.5)
        previous, before = before, read_counter()

    if cluster.ctl("tail", "--topic", scope, "--from", "first") != "rare\n" * RARE_RECORDS:
        fail(f"a read of {scope} returned other records")
    return read_counter() - before


def measure_rare_reads(programs: Path, work: Path, text: bytes, is_archived: bool) -> dict[str, int]:
    """Returns count_read_bytes() for a topic and a pattern, in a new cluster that has `text` between their records."""
    cluster = Cluster(programs, work, f"neighbors-{len(text)}-{is_archived:d}", ("--nodes", 1, "--no-http"))
    try:
        cluster.ctl("stop")
        path = cluster.directory / "n1/raftd.toml"
        for section, setting in FILE_SETTINGS + (ARCHIVE_SETTINGS if is_archived else []):
            path.write_text(path.read_text().replace(f"[{section}]\n", f"[{section}]\n{setting}\n"))
        cluster.restart("n1")

        for number in range(RARE_RECORDS):
            for topic in "rare", f"account/{number % 3}":
                cluster.ctl("append", "--topic", topic, "rare")
            time_raftctl(cluster, "append", "-q", "--topic", "import", stdin=text)

        # Without this, the member would still have the last rare records in memory, but only after a small import.
        time_raftctl(cluster, "append", "-q", "--topic", "import", stdin=text[:BUFFER_BYTES] * 2)

        found = {}
        for kind, scope in ("topic", "rare"), ("pattern", "account/*"):
            if is_archived:  # A new snapshot also empties the cache of decompressed frames.
                cluster.ctl("append", "filler")
                cluster.ctl("snapshot", "take")
            found[kind] = count_read_bytes(cluster, scope)
        return found
    finally:
        cluster.stop()


def measure_neighbors(_: argparse.Namespace, programs: Path, work: Path) -> Iterator[list[str]]:
    text = b"\n".join([*make_lines(NEIGHBOR_LINES), b""])
    for place in "segments", "archives":
        few, many = (measure_rare_reads(programs, work, text * factor, place == "archives") for factor in (1, 10))
        for kind in few:
            yield make_row(f"Bytes read for a {kind} in {place}, next to ten times the data", many[kind] / few[kind],
                           f"{many[kind]:,} against {few[kind]:,} bytes", "x", at_most=1.5)


PARTS = {"transfers": measure_transfers, "keys": measure_keyed_imports, "neighbors": measure_neighbors}


def measure(options: argparse.Namespace, programs: Path, work: Path) -> dict:
    check_previous(options.previous, PROGRAMS)
    facts = describe_machine(programs, work)
    parts = (PARTS[part](options, programs, work) for part in dict.fromkeys(options.part or PARTS))
    return {"facts": facts, "rows": show_progress(row for rows in parts for row in rows)}
