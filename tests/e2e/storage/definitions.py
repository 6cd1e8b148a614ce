"""Extracts from the sources the numbers and layouts that appear in frames and in the replicated state, as one line per
field, enumerator or flag. A later version may add lines, but changing one breaks the protocol or the stored data. It
may also drop a field of a message that is never stored, if it reserves the field's number."""

import re

from tests.harness.cluster import ROOT

# Every struct of these headers is sent as it is in memory.
FRAME_HEADERS = ("lib/proto/frame.h", "lib/proto/client.h", "lib/proto/peer.h")
STATE_HEADER = "state/state_format.h"
STORED_STRUCTS = {"lib/base/entry.h": ("EntryHeader",),
                  STATE_HEADER: ("StateHeader", "ProducerRecord", "ArchiveMarkRecord", "RetentionRecord",
                                 "CursorRecord", "CheckpointRecord"),
                  "state/evicted_producers.h": ("BatchResultRecord", "EvictedProducerRecord")}
ENUMS = {"lib/proto/frame.h": ("FrameType",), "lib/proto/client.h": ("AppendCode", "TailFrom", "TailCode"),
         "lib/proto/peer.h": ("FileCode",), "include/raftd/raft_message.h": ("RejectReason",),
         "include/raftd/types.h": ("EntryKind",), "include/raftd/result.h": ("Errc",),
         "include/raftd/reason.h": ("Reason",)}
# The shape of an append's ID, and the feature levels that decide what a stored entry means.
CONSTANT_HEADERS = ("lib/base/append_id.h", "lib/base/atomic_append.h", "state/owners.h", "state/partition_names.h",
                    "state/producer_registry.h", "state/topic_retention.h")


def read_code(path):
    return re.sub(r"//.*", "", (ROOT / path).read_text())


def describe_struct(code, name):
    """Yields the position, type and name of each data member."""
    body = re.search(rf"^struct {name} {{(.*?)^}};", code, re.M | re.S)[1]
    declarations = re.findall(r"^    ([\w:]+(?:<.*>)?) ([^();]+);", body, re.M)
    fields = [(kind, re.search(r"[\w\[\]]+", field)[0]) for kind, names in declarations for field in names.split(",")]
    for position, (kind, field) in enumerate(fields):
        yield f"{name}.{field} = {position}: {kind}"


def describe_enum(code, name):
    body = re.search(rf"enum class {name} .*?{{(.*?)}}", code, re.S)[1]
    value = -1
    for enumerator, number in re.findall(r"(\w+)(?: = (\d+))?", body):
        value = int(number) if number else value + 1
        yield f"{name}.{enumerator} = {value}"


def describe_protobuf(code):
    """Yields the number and type of each field, and the number of each enumerator."""
    scopes = []
    for statement, end in re.findall(r"([^;{}]*)([;{}])", code):
        if end == "{":
            scopes.append(statement.split()[1])
        elif end == "}":
            scopes.pop()
        elif statement.split()[:1] == ["reserved"]:
            yield from (f"pb.{'.'.join(scopes)} reserves {number}" for number in re.findall(r"\d+", statement))
        elif scopes and "=" in statement:
            *kind, name, _, number = statement.split()
            yield " ".join([f"pb.{'.'.join(scopes)}.{name} = {number}" + (":" if kind else ""), *kind])


def state_keys():
    """Returns {constant: prefix} for the kinds of keys in the replicated state, such as `p/` and `f`."""
    found = re.findall(r"""\b(k\w+(?:Keys?|Prefix)) = (?:'(.)'|"(.+?)")""", read_code(STATE_HEADER))
    return {name: text or letter + "/" for name, letter, text in found}


def describe_definitions():
    """Returns the lines for the current sources."""
    lines = list(describe_protobuf(read_code("lib/proto/control.proto")))
    lines += [f"{name} = {prefix}" for name, prefix in state_keys().items()]
    for code in map(read_code, CONSTANT_HEADERS):
        lines += re.findall(r'\bk\w+(?:Level|Digits|IdHeader) = (?:\d+|".*")', code)
    for code in map(read_code, FRAME_HEADERS):
        lines += re.findall(r"\bk(?:Tail|Trailer|Append)\w+ = \d+", code)
        for name in re.findall(r"^struct (\w+) {", code, re.M):
            lines += describe_struct(code, name)
    for describe, headers in (describe_struct, STORED_STRUCTS), (describe_enum, ENUMS):
        for path, names in headers.items():
            for name in names:
                lines += describe(read_code(path), name)
    return lines


def find_changed_definitions(frozen):
    """Returns the `frozen` lines that the current sources contradict."""
    current = set(describe_definitions())
    return [line for line in frozen
            if not {line, re.sub(r"^(pb\.[\w.]+)\.\w+ = (\d+):.*", r"\1 reserves \2", line)} & current]
