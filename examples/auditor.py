"""Proves that the records of a topic were not changed, removed or reordered (docs/recipes/auditor.md).

`extend` adds the line `FIRST LAST TIME SHA256` for the new records to FILE, and `check` verifies all lines.
The exit code is 8 for changed or missing records, 3 for an unreachable cluster, 2 for an unusable argument, file or
topic, and 1 for any other error.
"""

import argparse
import datetime
import fcntl
import hashlib
import os
import pathlib
import re
import sys

import raftd

FAILED, REFUSED, UNREACHABLE, MISMATCH = 1, 2, 3, 8  # as in raftctl
LINE = re.compile(rb"(\d+) (\d+) (\S+) ([0-9a-f]{64})\n")


def fail(code, message):
    print(message, file=sys.stderr)
    sys.exit(code)


def read_lines(file):
    """Returns the complete lines of `file` as matches of LINE."""
    file.seek(0)
    lines = file.readlines()

    # A crash can leave the last line cut off or partly zeroed. `extend` has then never reported that line.
    if lines and (not lines[-1].endswith(b"\n") or b"\0" in lines[-1]):
        print(f"ignoring the incomplete line {len(lines)} of {file.name}", file=sys.stderr)
        lines.pop()

    matches = [LINE.fullmatch(line) for line in lines]
    if None in matches:
        fail(REFUSED, f"line {matches.index(None) + 1} of {file.name} is invalid")
    return matches


def encode(value):
    """Returns `value` with the length of each part, so that no byte can move to another field unnoticed."""
    if value is None:
        return b"-"
    if isinstance(value, tuple):
        return b"%d(" % len(value) + b"".join(map(encode, value))
    data = value if isinstance(value, bytes) else str(value).encode(errors="surrogateescape")
    return b"%d:%b" % (len(data), data)


def hash_range(log, topic, previous_line, first, last):
    """Returns the hash of the records from position `first` through `last`. Exits if any is missing."""
    digest, expected = hashlib.sha256(encode(previous_line)), first
    try:
        for record in log.tail(first, to=last, topic=topic):
            if record.position != expected:
                fail(MISMATCH, f"positions {first} to {last} differ: {record.position} is in the place of {expected}")
            if record.headers is None:
                print(f"the headers at position {expected} exceed 64 KiB and are not covered", file=sys.stderr)
            digest.update(encode((record.topic, record.position, record.lsn, record.timestamp_ms, record.key,
                                  record.headers, record.is_tombstone, record.data)))
            expected += 1
    except raftd.Refused as refusal:
        if refusal.code not in ("trimmed", "beyond_end", "no_topic"):
            raise
        fail(MISMATCH, f"positions {first} to {last} are missing: {refusal}")

    if expected <= last:
        fail(MISMATCH, f"positions {first} to {last} are missing: the topic ends at {expected - 1}")
    return digest.hexdigest()


def extend(log, topic, file, lines):
    # The file says where to continue, because the cluster could move a cursor.
    first = int(lines[-1][2]) + 1 if lines else topic.first_position
    last = topic.next_position - 1
    if last < first - 1:
        fail(MISMATCH, f"positions {last + 1} to {first - 1} are missing: the topic ends at {last}")
    if last < first:
        return "no new records"

    digest = hash_range(log, topic, lines[-1][0] if lines else b"", first, last)
    now = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    file.truncate(sum(len(line[0]) for line in lines))
    file.write(f"{first} {last} {now} {digest}\n".encode())

    # A new file survives a power loss only if its directory is synced too.
    file.flush()
    os.fsync(file.fileno())
    os.fsync(os.open(pathlib.Path(file.name).resolve().parent, os.O_RDONLY))
    return f"added positions {first} to {last}"


def check(log, topic, lines, kept_since):
    verified = 0
    for previous_line, line in zip([b"", *(line[0] for line in lines)], lines):
        first, last = int(line[1]), int(line[2])

        # The line's time is from the auditor's clock, because the cluster could backdate its timestamps.
        may_be_trimmed = kept_since and datetime.datetime.fromisoformat(line[3].decode()) < kept_since.astimezone()
        if may_be_trimmed and first < topic.first_position:
            print(f"skipped positions {first} to {last}")
        elif hash_range(log, topic, previous_line, first, last) == line[4].decode():
            verified += last - first + 1
        else:
            fail(MISMATCH, f"positions {first} to {last} differ")
    return f"{verified} records up to position {last} are unchanged"


def audit(log, file, options):
    fcntl.flock(file, fcntl.LOCK_EX)  # Two runs of `extend` would add the same range.
    lines = read_lines(file)
    if options.command == "check" and not lines:
        fail(REFUSED, f"{file.name} has no lines to check")

    try:
        topic = log.describe_topic(options.topic)
    except raftd.Refused as refusal:
        if refusal.code != "no_topic":
            raise
        if not lines:
            fail(REFUSED, refusal)
        fail(MISMATCH, f"positions {int(lines[0][1])} to {int(lines[-1][2])} are missing: {refusal}")
    if topic.has_gaps or (topic.policy and topic.policy.compact):
        fail(REFUSED, f"cannot audit {topic.name}: compaction removes records")

    if options.command == "extend":
        return extend(log, topic, file, lines)
    return check(log, topic, lines, options.kept_since)


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("url")
parser.add_argument("command", choices=("extend", "check"))
parser.add_argument("topic")
parser.add_argument("file")
parser.add_argument("--kept-since", type=datetime.datetime.fromisoformat, metavar="TIME",
                    help="accept that the records of lines from before this time were trimmed")
parser.add_argument("--timeout", type=float, default=10, metavar="SECONDS")
parser.add_argument("--ca", help="the certificate authority of a gateway with TLS; the token is in $AUDITOR_TOKEN")
options = parser.parse_args()

try:
    with raftd.Log(options.url, timeout=options.timeout, ca=options.ca, token=os.environ.get("AUDITOR_TOKEN")) as log:
        with open(options.file, "a+b" if options.command == "extend" else "rb") as file:
            print(audit(log, file, options))
except raftd.Error as error:
    fail(UNREACHABLE if error.code in ("unavailable", "busy") else FAILED, error)
except (OSError, ValueError) as error:
    fail(REFUSED, error)
