"""Reads a range of records in order and without duplicates, through as many streams as it takes.

A read that does not know its range yet asks for a linearizable one. The first notice of the response then fixes the
range and the topic, and later streams continue within them. _stream.py makes the requests."""

import contextlib
import datetime
import math
import os
from collections.abc import Callable, Generator
from typing import Any

from ._deadline import Deadline
from ._http import PAUSE_MAX_S, PAUSE_MIN_S, Gateways, _NoResponse
from ._responses import Document
from ._stream import stream
from ._topics import (AnyTopic, TopicIds, as_pattern, is_pattern, key_of, name_of, record_key_of, topic_query,
                      unresolved_name)
from ._types import Error, ReadTimeout, Record, Topic

_EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)

# Records that arrived together, the next number after those without a record to return, or the first notice.
Progress = list[Record] | int | Document


def make_read_timeout(follow: bool, timeout: float, cause: Exception | None = None) -> TimeoutError:
    """Returns the exception for a reader that has waited too long. Without `follow`, the cause is an outage or a
    quota."""
    message = f"no record arrived within {timeout} s" + (f": {cause}" if cause else "")
    if follow:
        return TimeoutError(message)
    if isinstance(cause, Error) and cause.code == "busy":
        return ReadTimeout("busy", message)
    return ReadTimeout("unavailable", message, "the gateways may be down, or the cluster may have no quorum")


class Reader:
    """One read of `topic`, whose numbers are positions or LSNs. get_gateways() raises ValueError if the Log is closed.

    Attributes:
        topic: What is read. A name is replaced with a Topic or a Pattern once a gateway has selected it.
        stop: The last number of the range, which is infinite if the range has no end or its end is not known yet.
        has_gaps: Whether the range may have numbers without a record.
        is_complete: Whether a gateway has confirmed that compaction replaced no record of the range with a later one.
    """

    def __init__(self, get_gateways: Callable[[], Gateways], topic_ids: TopicIds, topic: AnyTopic, follow: bool,
                 timeout: float) -> None:
        self._get_gateways, self._topic_ids, self._follow, self._timeout = get_gateways, topic_ids, follow, timeout
        self.topic, self.stop, self.is_complete = topic, math.inf, False
        self.has_gaps = is_pattern(topic) or (isinstance(topic, Topic) and topic.has_gaps)
        self._key = key_of(topic)
        self._next = 0  # the first number that has not been yielded or skipped; 0 until it is known
        self._query: dict[str, Any] = {}
        self._has_notice = self._has_ended = False

    def read(self, query: dict[str, Any], stop: float = math.inf,
             omits_deleted: bool = False) -> Generator[Progress, None, None]:
        """Reads the range that the parameters in `query` describe, up to the number `stop`. With `omits_deleted`, a
        read of the entire log returns no record that was deleted before the read. Can be called again once it ends."""
        self._query, self.stop, self._has_notice, self._has_ended = query, stop, False, False
        self._next = query["from"] if isinstance(query.get("from"), int) else 0
        pause, deadline = PAUSE_MIN_S, Deadline(self._timeout)
        cause: Exception | None = None

        while self._next <= self.stop and not self._has_ended:
            gateways, pid = self._get_gateways(), os.getpid()
            if deadline.get_left() <= 0:
                raise make_read_timeout(self._follow, self._timeout, cause)

            try:
                with contextlib.closing(stream(gateways, self._make_query(omits_deleted), deadline)) as items:
                    for item in items:
                        for progress in self._accept(item):
                            yield progress
                            # Only a read with an end gets closer to it without a record.
                            if isinstance(progress, list) or self.stop < math.inf:
                                pause, cause = PAUSE_MIN_S, None
                                deadline.restart()

                        # A forked child must not read from its parent's connection.
                        if gateways.is_closed or pid != os.getpid():
                            break
            except _NoResponse as reason:
                if self._next <= self.stop:
                    # An attempt that the deadline has cut short says less than the one before it.
                    if cause is None or deadline.get_left() > 0:
                        cause = reason.cause if isinstance(reason.cause, Error) else reason
                    gateways.sleep(min(pause, deadline.get_left()))
                    pause = min(pause * 2, PAUSE_MAX_S)

    def _make_query(self, omits_deleted: bool) -> dict[str, Any]:
        query = {**self._query, **topic_query(self.topic)}
        if self._next:
            query.pop("last", None)
            query["from"] = self._next
        if self.stop < math.inf:
            query["to"] = self.stop

        # The records of a known range exist, so any member can send them without asking the leader.
        if self._follow or (self.stop < math.inf and not omits_deleted):
            query["follow"] = "true"
        return query

    def _accept(self, item: list[Record] | Document) -> list[Progress]:
        """Advances past `item`, and returns what the caller gets for it."""
        if isinstance(item, list):
            after = getattr(item[-1], self._key) + 1
            self.has_gaps |= after - self._next != len(item)
            self._next = after
            return [item]

        progress: list[Progress] = []
        if not self._has_notice:
            self._fix_range(item)
            progress.append(item)

        after = item.get("next", 0)
        if "end" in item:
            self._has_ended, self.is_complete = True, item["complete"]
            after = self.stop + 1 if self.stop < math.inf else 0
        if (after := min(after, self.stop + 1)) > self._next:
            self._next, self.has_gaps = after, True
            progress.append(after)
        return progress

    def _fix_range(self, notice: Document) -> None:
        """Keeps later streams from selecting another topic, start or end than the stream that sent `notice`."""
        self._has_notice = True
        self.has_gaps |= notice.get("has_gaps", False)
        name = name_of(topic_query(self.topic).get("topic")) or ""
        if "topic_id" in notice and unresolved_name(self.topic):
            self._topic_ids.remember(name, notice["topic_id"])
        if "accepted_loss" in notice:
            self.topic = as_pattern(self.topic, notice["accepted_loss"], notice["as_of"], notice.get("topic_id", 0))
        elif isinstance(self.topic, str) and "topic_id" in notice:
            self.topic = Topic(name, notice["topic_id"], 0, is_partition=name != self.topic)

        self._next = self._next or notice.get("next", 0)
        if self._follow:
            if "to_ms" in notice and not self._query["to"].startswith("@"):
                to = _EPOCH + datetime.timedelta(milliseconds=notice["to_ms"])
                self._query = {**self._query, "to": "@" + to.isoformat(timespec="milliseconds")}
        elif self.stop == math.inf:
            self.stop = notice["last"]
            self._next = self._next or notice["last"] + 1  # No record has reached the start.
            if record_key_of(self.topic) is None:  # The records of a key are not consecutive.
                self.stop = min(self.stop, self._next - 1 + self._query.get("last", math.inf))
