"""Topic arguments, and the topic IDs that a Log has seen."""

import collections
import dataclasses
import urllib.parse

from ._types import Refused, RetentionRule, Topic, TopicPolicy

_REMEMBERED_MAX = 100_000  # A cluster has at most this many topics at a time.


@dataclasses.dataclass(frozen=True)
class Pattern:
    """A pattern whose reader accepts the losses that were reported with `accepted_loss`, and disregards the topics
    that were deleted up to the entry `as_of`.

    A read of one `key` counts in LSNs and reports losses in the same way, so it is a Pattern even if `name` is that of
    one topic. `topic_id` is then the ID of that topic, once it is known."""

    name: str
    accepted_loss: int = 0
    as_of: int = 0
    key: bytes | None = None
    topic_id: int = 0


AnyTopic = str | Topic | Pattern | None


def topic_query(topic):
    """Returns the query parameters that select `topic`, which is a name, a pattern, a Topic, a Pattern or None."""
    if topic is None:
        return {}
    if isinstance(topic, Pattern):
        numbers = {"accepted_loss": topic.accepted_loss, "as_of": topic.as_of}
        if topic.key is None:
            return {"topic": topic.name, **numbers}
        # The request for one record has no parameters for losses, so a number is passed only once it is known.
        known = {name: number for name, number in (numbers | {"topic_id": topic.topic_id}).items() if number}
        return {"topic": topic.name, "record_key": topic.key, **known}
    if isinstance(topic, Topic):
        return {"topic": topic.name + ("@0" if topic.is_partition else ""), "topic_id": topic.id}
    if not isinstance(topic, str):
        raise TypeError(f"topic must be a string or a Topic, got {type(topic).__name__}")
    if not topic:
        raise ValueError("topic must not be empty")
    return {"topic": topic}


def with_key(topic: AnyTopic, key: bytes | None) -> AnyTopic:
    """Returns what selects the records with `key` in `topic`, or `topic` itself if `key` is None."""
    if key is None:
        return topic
    if topic is None:
        raise ValueError("key requires a topic; pass topic='*' to read the key in all topics")
    query = topic_query(topic)
    return Pattern(query["topic"], key=key, topic_id=query.get("topic_id", 0))


def record_key_of(topic: AnyTopic) -> bytes | None:
    return topic.key if isinstance(topic, Pattern) else None


def unresolved_name(topic: AnyTopic) -> str | None:
    """Returns the name if `topic` selects one topic, or a key in one topic, which has yet to be looked up."""
    name = topic.name if isinstance(topic, Pattern) and not topic.topic_id else topic
    return name if isinstance(name, str) and is_name(name) else None


def as_pattern(topic: AnyTopic, accepted_loss: int, as_of: int, topic_id: int = 0) -> Pattern:
    """Returns the pattern or the key `topic` with the numbers that a gateway has reported for its read."""
    return Pattern(topic_query(topic)["topic"], accepted_loss, as_of, record_key_of(topic), topic_id)


def name_of(text: str | None) -> str | None:
    """Returns the name that the cluster reports for the parameter `topic`, which may be `NAME@0`."""
    return text and text.removesuffix("@0")


def check_bare_name(text: str, has_partitions: bool) -> None:
    """Refuses the bare name of a partitioned topic as a gateway does, for a call that may need no further request."""
    if has_partitions and name_of(text) == text:
        raise Refused("bad_input", f"topic {text} has several partitions, so its name alone is ambiguous",
                      f"use {text}@0 for partition 0, {text}:1 for partition 1, or '{text}@*' for all partitions, "
                      "except in trims and appends")


def is_pattern(topic):
    return isinstance(topic, Pattern) or (isinstance(topic, str) and topic.endswith("*"))


def is_name(topic):
    """Returns True if `topic` names one topic, which has yet to be looked up."""
    return isinstance(topic, str) and not is_pattern(topic)


def unit_of(topic):
    """Returns the word for a record's number in `topic`, or in the entire log if `topic` is None."""
    return "LSN" if topic is None or is_pattern(topic) else "position"


def key_of(topic):
    """Returns unit_of(topic) as it is spelled in parameters and JSON keys."""
    return unit_of(topic).lower()


def position_of(item, topic):
    """Returns the number of a Record or Cursor in `topic`, or in the entire log if `topic` is None."""
    return getattr(item, key_of(topic))


def topic_path(name):
    return "/v1/topics/" + urllib.parse.quote(name, safe="")


def parse_rule(document):
    return RetentionRule(*map(document.get, ("pattern", "age_ms", "topics", "data_bytes")),
                         document.get("compact", False), document.get("tombstone_age_ms"), document.get("bytes"))


def _parse_policy(document):
    return TopicPolicy(*map(document.get, ("age_ms", "compact", "tombstone_age_ms", "compaction_lag_ms", "bytes",
                                           "follows_default", "source")))


class TopicIds:
    """The ID that was last seen for each name. Thread-safe without a lock, because each dictionary operation is atomic.

    The ID of a deleted topic is kept, so that a conditional append cannot reach a new topic with the same name."""

    def __init__(self):
        self._ids = collections.OrderedDict()

    def remember(self, name, topic_id):
        self._ids[name_of(name)] = topic_id
        if len(self._ids) > _REMEMBERED_MAX:
            self._ids.popitem(last=False)

    def parse(self, document, text=None):
        """Returns the Topic that a response describes, and remembers its ID. `text` is what the request has named, or
        None for a list."""
        self.remember(document["name"], document["id"])
        rule = parse_rule(document["rule"]) if document.get("rule") else None
        policy = _parse_policy(document["policy"]) if document.get("policy") else None
        return Topic(document["name"], document["id"], document["next_position"], rule, document["bytes"],
                     *map(document.get, ("last_write_ms", "first_position")), policy,
                     document.get("has_gaps", False),
                     name_of(text) != text if text else document.get("has_partitions", False))

    def find(self, names):
        """Returns the remembered IDs of those `names` that have one."""
        return {name: topic_id for name in names if (topic_id := self._ids.get(name_of(name)))}

    def pin(self, query):
        """Returns `query` with the remembered ID of its topic, unless the query has an ID or none is known."""
        topic_id = self._ids.get(name_of(query.get("topic")))
        return {"topic_id": topic_id, **query} if topic_id else query
