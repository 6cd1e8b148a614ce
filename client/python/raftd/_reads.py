"""The methods of Log that read records.

They decide which range to read and when to determine it. _reader.py reads the range, _locator.py makes the lookups that
some starts need, and _tails.py hands out the records."""

import contextlib
import dataclasses
import functools
import math
import urllib.parse
from collections.abc import Callable, Generator
from types import EllipsisType
from typing import Any, TypeVar, cast

from ._arguments import (
    TopicArgument,
    check_location,
    check_number,
    check_seconds,
    choose_location,
    gap_query,
    select_key,
)
from ._deadline import Deadline
from ._http import PAUSE_MAX_S, Gateways, _NoResponse
from ._locator import Locator, warn_of_trim
from ._reader import Reader, make_read_timeout
from ._responses import TEMPORARY_CODES
from ._stream import read_items, stream
from ._tails import Batches, Tail
from ._topics import AnyTopic, TopicIds, is_pattern, record_key_of, topic_query, unresolved_name, with_key
from ._types import Error, Record, Refused, Topic

_T = TypeVar("_T")
_Start = Generator[list[Record] | None, None, None]  # yields None once a tail has started, and then its batches


@dataclasses.dataclass
class _TailOptions:
    """The checked arguments of tail(). `to` is None for the end, and `query` is from gap_query()."""

    start: int | str
    follow: bool
    last: int | None
    to: int | str | None
    timeout: float
    topic: AnyTopic
    query: dict[str, Any]

    def has_time_start(self) -> bool:
        return isinstance(self.start, str) and self.start not in ("first", "end")

    def starts_at_call(self) -> bool:
        """Returns True if the start depends on the time of the call, so that tail() has to determine it."""
        is_relative = isinstance(self.start, str) and self.start != "first" and not self.start.startswith("@")
        return is_relative or self.last is not None

    def needs_lookup(self) -> bool:
        """Returns True if the ends of the range are looked up first. A gateway starts a tail that follows without
        asking the leader."""
        if self.follow:
            return True
        return self.to is not None and (self.last is not None or (self.has_time_start() and isinstance(self.to, str)))


class ReadMethods:
    """A base class of Log."""

    _timeout: float
    _state: set[str]
    _topic_ids: TopicIds
    _get: Callable[..., Any]
    _get_producer: Callable[..., Any]

    def get(self, at: int | str | None = None, *, topic: TopicArgument = ..., lsn: int | None = None,
            key: bytes | str | EllipsisType = ...) -> Record:
        """Returns the record at the location `at`, or the last one for `end`. Without a topic, `lsn` can replace `at`.

        With `key`, only that key's records in `topic` count, and a number is an LSN. The record at `end` then is the
        key's value, and its `lsn` is the key's version.

        Raises:
            Refused: With the code `trimmed` if the record was trimmed or is in a gap of the log, `beyond_end` if it
                does not exist yet, or `not_found` if compaction has removed it from `topic`, or if `key` is absent or
                deleted.
        """
        source = select_key(topic, key)
        at, query = choose_location(at, lsn, source), topic_query(source)
        path = f"/v1/records/{at if isinstance(at, int) else urllib.parse.quote(str(at), safe='')}"
        read = functools.partial(read_items, self._get_gateways(), query)
        notice, records, _ = self._get(path, {"format": "packed", **query}, read=read)["items"]

        if "topic_id" in notice:
            self._topic_ids.remember(query["topic"], notice["topic_id"])
        record: Record = records[0]
        return record

    def tail(self, start: int | str | EllipsisType = ..., follow: bool = False, *, last: int | None = None,
             to: int | str | None = None, timeout: float | None = None,
             topic: TopicArgument = ..., allow_gaps: bool = False,
             key: bytes | str | EllipsisType = ...) -> Generator[Record, None, None]:
        """Returns an iterator over the records in order, without duplicates, and by default without gaps.

        If the start is `end`, a relative time or `last`, this call determines it, so the tail includes every later
        append. Otherwise no request is sent until the first record is requested. The iterator reconnects after a
        failure. A RuntimeWarning reports that a time reaches back to records that were trimmed.

        The tail of a pattern fails with `trimmed` if a matching topic may have lost records after the start, or is
        deleted before the tail has read it. `first`, `end` and a time accept the earlier losses. Topics that were
        deleted before the tail started are omitted without an error, so use consume() to resume such a read. If a
        topic has a tombstone age, a tail that falls behind by more than that can miss deletions without an error.

        Args:
            start: The location of the first record. The default is `first` without a topic. With a topic or a
                pattern, the default is 1, so the tail returns the complete history or fails.
            follow: Whether to wait for new records, and through outages, until close() is called. Such a tail also
                waits for a topic that does not exist yet, and `end` and `last` then start at its first record. If
                False, the tail ends with the record that was last when the tail started. Without `to`, the end of a
                topic or a pattern moves forward if compaction passes it, so that no key is missing.
            last: If set, the tail starts with the last `last` records up to `to`, or with the first available record
                if there are fewer. Cannot be combined with `start`, and a pattern accepts only 0. Numbers whose
                records were compacted or deleted count too.
            to: If set, the tail ends after the record with this number at the latest, or before the first record that
                is newer than this time. `end` is the default, and cannot be combined with `follow`.
            timeout: The longest wait for each record in seconds, not counting the time in which the record arrives at
                8 KiB/s or more. The default is the Log's timeout, or no limit if `follow` is True.
            topic: If set, the tail returns only this topic's records, and `start` and `to` are positions. The tail
                never continues in a newer topic with the same name, and skips what compaction has removed.
            allow_gaps: Without `topic`, whether to skip the LSNs whose records were deleted from their topics.
            key: If set, the tail returns only this key's records in `topic`, including tombstones. It works like the
                tail of a pattern, except that `last` counts those records.

        Raises:
            Refused: The next record was trimmed or is in a gap, `start` is after the log's next LSN and `follow` is
                False, the topic was deleted, or the cluster was restored from a backup.
            TimeoutError: No record arrived within `timeout`. If `follow` is False, the exception is also a Refused
                with the code `unavailable` for an outage, or `busy` for a quota.
            ValueError: close() interrupted a tail with `follow=False`.
            RuntimeError: An earlier exception, such as one of these or KeyboardInterrupt, has ended the tail.
        """
        source = select_key(topic, key)
        return Tail(self._tail_batches(start, follow, last, to, timeout, source, allow_gaps), self._state, follow)

    def _tail_batches(self, start: int | str | EllipsisType, follow: bool, last: int | None, to: int | str | None,
                      timeout: float | None, topic: AnyTopic, allow_gaps: bool) -> Batches:
        """Like tail(), but the iterator yields lists of the records that arrived together."""
        if start is not ... and last is not None:
            raise ValueError("start and last cannot be combined; pass only one of them")
        if start is ...:
            start = 1 if topic is not None and last is None else "first"

        check_location("start", start)
        if last is not None:
            check_number("last", last, minimum=0)
            if last == 0:
                start, last = "end", None
            elif is_pattern(topic) and record_key_of(topic) is None:
                raise ValueError("last cannot be used with a pattern; start at a time instead")
        if to is not None:
            check_location("to", to)
        if to == "first":
            raise ValueError("to must be a number, end or a time")
        if to == "end" and follow:
            raise ValueError("to='end' cannot be combined with follow=True")

        if timeout is None:
            timeout = math.inf if follow else self._timeout
        check_seconds("timeout", timeout)
        topic_query(topic)  # checks the argument before the first record is requested

        options = _TailOptions(start, follow, last, None if to == "end" else to, timeout, topic,
                               gap_query(topic, allow_gaps))
        batches = self._until_closed(self._tail(options), follow)
        next(batches, None)
        return cast(Batches, batches)

    def _until_closed(self, items: Generator[_T, None, None], follow: bool) -> Generator[_T, None, None]:
        """Yields from `items`. With `follow`, an error that close() caused ends the iteration normally."""
        try:
            yield from items
        except (Error, ValueError):
            if not follow or "closed" not in self._state:
                raise

    def _tail(self, options: _TailOptions) -> _Start:
        """Yields None, after it has determined a start that depends on the time of the call, and then the batches."""
        is_call_waiting = options.starts_at_call()
        if not is_call_waiting:
            yield None

        topic, query, stop, may_warn = options.topic, dict(options.query), math.inf, options.has_time_start()
        if options.to is not None:
            query["to"] = options.to
        if not options.needs_lookup():
            query |= {"from": options.start} if options.last is None else {"last": options.last}
        else:
            (topic, query["from"], stop), may_warn = (yield from self._find_range(options)), False
            is_call_waiting = False

        reader, count = self._create_range_reader(topic, options.follow, options.timeout), 0
        with contextlib.closing(reader.read(query, stop, omits_deleted=topic is None and not options.query)) as items:
            for item in items:
                if isinstance(item, list):
                    count += len(item)
                    yield item
                elif isinstance(item, dict):
                    if may_warn and "trimmed_before" in item:
                        warn_of_trim(reader.topic, item["trimmed_before"])
                    if is_call_waiting:
                        yield None

        # Compaction has removed none of the last records of a key if all of them have arrived.
        is_counted = count == options.last and record_key_of(topic) is not None
        if not options.follow and options.to is None and topic is not None and not is_counted:
            yield from self._complete_table(reader, options)

    def _find_range(self, options: _TailOptions) -> Generator[None, None, tuple[AnyTopic, int | str, float]]:
        """Returns the topic, the start and the last number of a tail. Yields once if the call of tail() is waiting."""
        located, start, topic = None, options.start, options.topic
        if options.starts_at_call():
            try:
                located = self._locate_start(options)
            except Refused as refusal:
                if refusal.code != "no_topic" or not options.follow or not unresolved_name(topic):
                    raise
                # All records of the topic will be newer than this call.
                options = dataclasses.replace(options, start=1, last=None)
            yield None

        if not located and options.follow and (name := unresolved_name(topic)):
            to_time = options.to if isinstance(options.to, str) else None
            if not (created := self._wait_for_topic(name, options.timeout, to_time)):
                return topic, 1, 0
            options = dataclasses.replace(options, topic=with_key(created, record_key_of(topic)))
        topic, number, newest = located or self._locate_start(options)

        stop = options.to if isinstance(options.to, int) else math.inf
        if options.follow:
            return topic, number or start, stop
        if number and options.last is None and isinstance(options.to, str):
            newest = self._look_up(lambda locator: locator.find_end_of_time(str(options.to), topic, newest), False,
                                   options.timeout)
        return topic, number or newest + 1, min(stop, newest)

    def _locate_start(self, options: _TailOptions) -> tuple[AnyTopic, int | None, int]:
        """Returns the result of Locator.locate() for a tail. The last number is 0 if it is not needed."""
        def locate(locator: Locator) -> tuple[AnyTopic, int | None, int]:
            if options.last is not None:
                return locator.locate_last(options.last, options.to, options.topic)
            return locator.locate(options.start, options.topic, options.query)

        if options.follow and isinstance(options.start, int):
            return options.topic, options.start, 0
        return self._look_up(locate, options.follow, options.timeout)

    def _complete_table(self, reader: Reader, options: _TailOptions) -> Batches:
        """Continues past the end of the range while compaction may have replaced an unread record with a later one."""
        while reader.has_gaps and not reader.is_complete:
            stop = int(reader.stop)
            find_end = functools.partial(Locator.find_compacted_end, topic=reader.topic, stop=stop)
            if not (later := self._look_up(find_end, False, options.timeout)):
                return
            with contextlib.closing(reader.read({"from": stop + 1}, later)) as items:
                yield from (item for item in items if isinstance(item, list))

    def _wait_for_topic(self, name: str, timeout: float = math.inf, to_time: str | None = None) -> Topic | None:
        """Returns the Topic `name` as soon as it exists, or None once the log has passed `to_time` without it. Raises
        TimeoutError after `timeout`."""
        def find(locator: Locator) -> Topic | None:
            return locator.find_topic(name)

        deadline = Deadline(timeout)
        while not (topic := self._look_up(find, True, timeout, deadline)):
            gateways, pause = self._get_gateways(), Deadline(min(PAUSE_MAX_S, deadline.get_left()))
            if deadline.get_left() <= 0:
                raise TimeoutError(f"topic {name} was not created in time")

            # A notice in the stream reports the creation. If the stream is refused, poll instead.
            query = {"topic": name, "from": "end", "follow": "true"} | ({"to": to_time} if to_time else {})
            items = stream(gateways, query, deadline)
            with contextlib.suppress(Refused, _NoResponse), contextlib.closing(items):
                if any("topic_id" in item for item in items):
                    continue
                if to_time:  # The gateway has ended the stream.
                    return None
            gateways.sleep(pause.get_left())
        return topic

    def _look_up(self, action: Callable[[Locator], _T], follow: bool, timeout: float,
                 deadline: Deadline | None = None) -> _T:
        """Returns action(locator) for a tail, whose `timeout` applies instead of the Log's."""
        end = deadline or Deadline(timeout)

        def get(path: str, query: dict[str, Any] | None = None, **options: Any) -> Any:
            return self._get(path, query, timeout=min(end.get_left(), self._timeout), **options)

        try:
            return self._retry(lambda: action(Locator(get, self._topic_ids)), end)
        except Error as error:
            if error.code not in TEMPORARY_CODES:
                raise
            raise make_read_timeout(follow, timeout, error) from error

    def _retry(self, action: Callable[[], _T], deadline: Deadline | None = None) -> _T:
        """Returns action(), which is repeated until an outage is over. Raises the last error at `deadline`."""
        while True:
            try:
                return action()
            except Error as error:
                left = deadline.get_left() if deadline else math.inf
                if error.code not in TEMPORARY_CODES or left <= 0:
                    raise
            self._get_gateways().sleep(min(left, PAUSE_MAX_S))  # raises ValueError once the Log is closed

    def _create_range_reader(self, topic: AnyTopic, follow: bool, timeout: float) -> Reader:
        return Reader(self._get_gateways, self._topic_ids, topic, follow, timeout)

    def _create_locator(self) -> Locator:
        return Locator(self._get, self._topic_ids)

    def _get_gateways(self) -> Gateways:
        gateways: Gateways = self._get_producer().gateways
        return gateways
