"""Converts locations such as `end` or `-2h` to numbers, and finds the extent of a topic, a pattern or the log.

Each function makes one or more requests, and the first of them is linearizable. A bounded tail needs none of this,
because its response states its range (_reader.py)."""

import json
import warnings
from collections.abc import Callable
from typing import Any

from ._responses import read_bytes
from ._topics import (AnyTopic, Pattern, TopicIds, as_pattern, check_bare_name, is_pattern, key_of, name_of,
                      record_key_of, topic_path, topic_query, unit_of)
from ._types import Refused, Topic


def warn_of_trim(topic: AnyTopic, first: int) -> None:
    """Reports that a start reaches back to records before the number `first`, which were trimmed."""
    if is_pattern(topic):
        message = f"some records of the topics that match {topic_query(topic)['topic']} were trimmed"
    else:
        message = f"the records of {_describe(topic)} before {unit_of(topic)} {first} were trimmed"
    warnings.warn(message, RuntimeWarning, stacklevel=1)


def _describe(topic: AnyTopic) -> str:
    return f"topic {topic.name}" if isinstance(topic, Topic) else "the log"


class Locator:
    """get(path, query, read=) returns the document of a request, or raises its refusal."""

    def __init__(self, get: Callable[..., Any], topic_ids: TopicIds) -> None:
        self._get, self._topic_ids = get, topic_ids

    def locate(self, start: int | str, topic: AnyTopic, query: dict[str, Any] | None = None,
               warns: bool = True) -> tuple[AnyTopic, int | None, int]:
        """Returns the Topic or Pattern, the number of the location `start`, and the last number. The number of an
        absolute time that no record has reached yet is None. `query` is from gap_query()."""
        if is_pattern(topic) and isinstance(start, str):
            return self._locate_in_pattern({"from": start}, topic)

        topic, newest = self.find_last(topic)
        if isinstance(start, int):
            if start > newest + 1:
                unit = unit_of(topic)
                raise Refused("beyond_end", f"{unit} {start} is beyond the end of {_describe(topic)}; the last {unit} "
                              f"is {newest}", details={f"last_{key_of(topic)}": newest})
            return topic, start, newest

        number = self._find_start(start, topic, newest, query)
        first = 1 if start in ("first", "end") else self.find_first(topic)
        is_clipped = first >= (number or newest + 1)

        if warns and is_clipped and isinstance(topic, Topic) and topic.has_gaps:  # The topic may start with a gap.
            query = {"from": "first", "count": 1, "bytes": 1, **topic_query(topic)}
            first = int(self._get("/v1/records", query, read=read_bytes)["headers"].get("Raftd-Trimmed-Before", 1))
        if warns and is_clipped and first > 1:
            warn_of_trim(topic, first)
        return topic, number, newest

    def locate_last(self, count: int, to: int | str | None, topic: AnyTopic) -> tuple[AnyTopic, int, int]:
        """Like locate(), but for the last `count` records up to `to`. The last number is that of this range."""
        topic, end = self.find_last(topic)
        if isinstance(to, int):
            end = min(end, to)
        elif to is not None and to != "end":
            end = self.find_end_of_time(to, topic, end)

        if record_key_of(topic) is not None:  # Only a member can count the records of a key.
            start: dict[str, Any] = {"last": count, "to": end} if end else {"from": "end"}
            topic, number, _ = self._locate_in_pattern(start, topic)
            return topic, min(number or end + 1, end + 1), end
        return topic, max(self.find_first(topic), end + 1 - count), end

    def find_last(self, topic: AnyTopic) -> tuple[Any, int]:
        """Returns the current Topic and its last position, or `topic` and the last LSN for the log or a pattern."""
        if key_of(topic) == "lsn":
            return topic, self._get("/v1/retention")["last_lsn"]

        query = topic_query(topic)
        found = self._get(topic_path(query["topic"]))
        if query.get("topic_id", found["id"]) != found["id"]:
            raise Refused("no_topic", f"{_describe(topic)} was deleted and its name was reused, or the Topic belongs "
                          "to another cluster")
        check_bare_name(query["topic"], found.get("has_partitions", False))
        return self._topic_ids.parse(found, query["topic"]), found["next_position"] - 1

    def find_first(self, topic: AnyTopic) -> int:
        """Returns the first LSN, or the first position of `topic`, that has not been trimmed."""
        if topic is None:
            return int(self._get("/v1/retention")["first_lsn"])
        topic, newest = self.find_last(topic)
        return self._find_start("first", topic, newest) or newest + 1

    def find_compacted_end(self, topic: AnyTopic, stop: int) -> int | None:
        """Returns the last number of a topic or a pattern if compaction may have replaced a record up to the number
        `stop` with a later one. A read that ended at `stop` would then lack the key. Otherwise returns None."""
        log = self._get("/v1/retention")
        gapless = log["gapless_lsn"]

        if is_pattern(topic):
            prefix = str(name_of(topic_query(topic)["topic"])).removesuffix("*").removesuffix("@")
            is_overtaken = gapless > stop + 1 and any(each.has_gaps for each in self.list_topics(prefix))
            return log["last_lsn"] if is_overtaken else None

        found = self._get("/v1/records", {"from": stop + 1, "count": 1, "bytes": 1, **topic_query(topic)})
        return self.find_last(topic)[1] if found.get("lsn", gapless) < gapless else None

    def find_topic(self, name: str) -> Topic | None:
        try:
            found: Topic = self._topic_ids.parse(self._get(topic_path(name)), name)
        except Refused as refusal:
            if refusal.code == "no_topic":
                return None
            raise
        return found

    def list_topics(self, prefix: str) -> list[Topic]:
        found: list[Topic] = []
        query = {"prefix": prefix} if prefix else {}
        while True:
            page = self._get("/v1/topics", query)
            found += map(self._topic_ids.parse, page["topics"])
            if not page["more"]:
                return found
            query["after"] = found[-1].name

    def _locate_in_pattern(self, start: dict[str, Any], topic: AnyTopic) -> tuple[Pattern, int | None, int]:
        """Like locate(), but for the parameters in `start`, and returns a Pattern that accepts the losses so far."""
        query = {**topic_query(topic), "accepted_loss": 0, "as_of": 0, **start, "count": 1, "bytes": 1}
        found, location = self._get("/v1/records", query, read=read_bytes), start.get("from", "first")
        headers, newest = found["headers"], int(found["headers"]["Raftd-Last-Lsn"])
        if "Raftd-Trimmed-Before" in headers and location not in ("first", "end"):
            warn_of_trim(topic, int(headers["Raftd-Trimmed-Before"]))

        unreached = None if location.startswith("@") else newest + 1
        number = json.loads(found["data"])["lsn"] if found["data"] else unreached
        numbers = [int(headers.get(name, 0)) for name in ("Raftd-Accepted-Loss", "Raftd-As-Of", "Raftd-Topic-Id")]
        return as_pattern(topic, *numbers), number, newest

    def _find_start(self, start: str, topic: AnyTopic, newest: int, query: dict[str, Any] | None = None) -> int | None:
        """Converts `start` to an LSN or position, so that reconnecting before the first record does not move the start.
        `newest` is from an earlier find_last(). Returns None for an absolute time that no record has reached yet."""
        if start == "end":
            return newest + 1
        if start == "first" and topic is None:  # The log may start with a gap.
            return self.find_first(topic)

        found = self._get("/v1/records", {"from": start, "count": 1, "bytes": 1, **topic_query(topic), **(query or {})})
        number: int | None = found.get(key_of(topic), None if start.startswith("@") else newest + 1)
        return number

    def find_end_of_time(self, to: str, topic: AnyTopic, newest: int) -> int:
        """Returns the number, at most `newest`, that precedes the first record which is newer than the time `to`."""
        number = self._find_start(to, topic, newest)
        if number is None or number > newest:
            return newest

        # A start includes the records that have exactly this time, and so does an end.
        query = {"from": number, "to": to, "bytes": 1, **topic_query(topic)}
        lines = self._get("/v1/records", query, read=read_bytes)["data"].splitlines()
        numbers: list[int] = [json.loads(line).get(key_of(topic), 0) for line in lines]
        return min(newest, max([number - 1, *numbers]))
