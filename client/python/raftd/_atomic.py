"""Appends whose records choose their own topics, or that have conditions on other topics (design.md#atomic-appends).

Such an append is one request in the format `jsonl`. Its conditions and topic IDs are lines without data. They follow
the records, so that the line number in an error is the record's number."""

import dataclasses
import json
from collections.abc import Mapping

from ._arguments import check_number, check_topic_name
from ._topics import topic_query
from ._types import NewRecord


@dataclasses.dataclass
class TopicUse:
    """What an append requires of one topic, and whether it writes to the topic."""

    id: int | None = None
    position: int | None = None
    is_written: bool = False


def has_own_topic(record):
    return isinstance(record, NewRecord) and record.topic is not None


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


def encode_conditions(uses, pins):
    """Returns the lines for the conditions and IDs in `uses`. `pins` has further IDs by name."""
    lines = []
    for name, use in uses.items():
        topic_id = use.id or pins.get(name)
        fields = f',"topic_id":{topic_id:d}' if topic_id else ""
        if use.position:
            fields += f',"expect_position":{use.position:d}'
        if fields:
            lines.append(f'{{"topic":{json.dumps(name)}{fields}}}\n')
    return "".join(lines).encode()
