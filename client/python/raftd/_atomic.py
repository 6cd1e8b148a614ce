"""Appends whose records choose their own topics, or that have conditions on other topics (design.md#atomic-appends).

Such an append is one request in the format `jsonl`. Its conditions and topic IDs are lines without data. They follow
the records, so that the line number in an error is the record's number."""

import binascii
import dataclasses
import json
from collections.abc import Mapping

from ._arguments import check_number, check_topic_name, to_bytes
from ._topics import name_of, topic_query
from ._types import NewRecord, Record


@dataclasses.dataclass
class TopicUse:
    """What an append requires of one topic, and whether it writes to the topic."""

    id: int | None = None
    position: int | None = None
    is_written: bool = False
    versions: dict[bytes, int] = dataclasses.field(default_factory=dict)  # the expected LSN of each key


def has_own_topic(record):
    return isinstance(record, NewRecord) and record.topic is not ...


def _add_use(uses, topic):
    """Returns the entry of `uses` for a name, a Topic or None, and adds the entry if necessary."""
    if type(topic) is str and topic in uses:  # The name has been checked.
        return uses[topic]

    query = topic_query(topic)
    if topic is not None:
        check_topic_name(query["topic"])

    use = uses.setdefault(query.get("topic"), TopicUse())
    use.id = use.id or query.get("topic_id")
    if query.get("topic_id", use.id) != use.id:
        raise ValueError(f"topic {query['topic']} is given with the different IDs {use.id} and {query['topic_id']}")
    return use


def _add_key_condition(uses, subject, lsn):
    """Adds the condition that the key in the pair `subject` has the version `lsn` in its topic."""
    if len(subject) != 2 or subject[0] is None or not isinstance(subject[1], str | bytes | bytearray | memoryview):
        raise TypeError(f"a key condition needs a topic and a key, got {subject!r}")

    name, key = topic_query(subject[0])["topic"], to_bytes(subject[1])
    argument = f"the expected LSN of key {key[:64]!r} in topic {name}"
    if lsn is None:
        raise TypeError(f"{argument} must be an integer, got None; pass 0 for a key that has no value")
    check_number(argument, lsn, minimum=0)
    if _add_use(uses, subject[0]).versions.setdefault(key, lsn) != lsn:
        raise ValueError(f"key {key[:64]!r} in topic {name} has two conditions")


def add_own_key_condition(uses, records, lsn):
    """Adds the condition of the argument expect_key_lsn, which concerns the one key of all `records`."""
    keys = {to_bytes(record.key) if isinstance(record, Record | NewRecord) and record.key is not None else None
            for record in records}
    written = [name for name, use in uses.items() if use.is_written]
    if None in keys or None in written:
        raise ValueError("expect_key_lsn requires a topic and a key")
    if len(keys) > 1 or len(written) > 1:
        raise ValueError("the records have several keys or topics; pass expect={(topic, key): lsn} instead of "
                         "expect_key_lsn")
    _add_key_condition(uses, (written[0], keys.pop()), lsn)


def collect_uses(records, topic, expect_position, expect):
    """Returns a TopicUse for each name in the arguments of Log.append(). None stands for records without a topic."""
    uses = {}
    if topic is not None:
        _add_use(uses, topic).position = expect_position

    for number, record in enumerate(records, 1):
        _add_use(uses, record.topic if has_own_topic(record) else topic).is_written = True
        if topic is not None and len(uses) > 1:
            first, second = uses
            raise ValueError(f"record {number} belongs to topic {second}, not to {first}; omit topic=")

    if expect is not None and not isinstance(expect, Mapping):
        raise TypeError(f"expect must map topics to their next positions, got {type(expect).__name__}")
    for subject, position in (expect or {}).items():
        if subject is None:
            raise TypeError("the keys of expect must be topics; use expect_lsn for the entire log")
        if isinstance(subject, tuple):
            _add_key_condition(uses, subject, position)
            continue

        name, use = topic_query(subject)["topic"], _add_use(uses, subject)
        check_number(f"the expected position of topic {name}", position)
        if use.position is not None:
            raise ValueError(f"topic {name} has two conditions")
        use.position = position
    return uses


def single_topic_query(uses):
    """Returns the query parameters of an ordinary append to the only topic in `uses`."""
    (name, use), = uses.items()
    query = {"topic": name, "topic_id": use.id, "expect_position": use.position}
    return {parameter: value for parameter, value in query.items() if value is not None}


def list_subjects(uses):
    """Returns what orders an append with key conditions among others: the topic and key of each key condition, and the
    topic of each expected position."""
    subjects = [(name_of(name), key) for name, use in uses.items() for key in use.versions]
    return subjects + [name_of(name) for name, use in uses.items() if use.position]


def encode_key_conditions(uses):
    """Returns the lines for the key conditions in `uses`."""
    return b"".join([b'{"topic":%b,"key_base64":"%b","expect_key_lsn":%d}\n'
                     % (json.dumps(name).encode(), binascii.b2a_base64(key, newline=False), lsn)
                     for name, use in uses.items() for key, lsn in use.versions.items()])


def encode_conditions(uses, pins):
    """Returns the lines for the expected positions and topic IDs in `uses`. `pins` has further IDs by name."""
    lines = []
    for name, use in uses.items():
        topic_id = use.id or pins.get(name)
        fields = f',"topic_id":{topic_id:d}' if topic_id else ""
        if use.position:
            fields += f',"expect_position":{use.position:d}'
        if fields:
            lines.append(f'{{"topic":{json.dumps(name)}{fields}}}\n')
    return "".join(lines).encode()
