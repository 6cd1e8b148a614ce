"""The at-least-once consumer loop that Log and AsyncLog share. "Consumer" in docs/guides/concepts.md specifies its
behavior, which client/consumer.cpp shares."""

import concurrent.futures
import contextlib
import dataclasses
import math
import time
import types

from ._arguments import gap_query
from ._deadline import Deadline
from ._topics import Pattern, is_name, is_pattern, key_of, position_of, topic_query, unit_of
from ._types import Error, Refused

# A busy consumer processes records for _WORK_PER_COMMIT times as long as its last commit took, within these limits.
# Commits therefore take a small part of its time even on a slow link.
_COMMIT_S_MIN, _COMMIT_S_MAX, _WORK_PER_COMMIT = 0.1, 1.0, 10
_LAST_READ_S_MIN = 1.0  # for reading the cursor after its last update has used up the timeout


def _check_result(result):
    """Raises TypeError if the result of a handler suggests that the record has not been processed."""
    if result is False:
        raise TypeError("the handler returned False; raise an exception to report a failure, or else return None")
    if isinstance(result, (types.GeneratorType, types.AsyncGeneratorType)):
        raise TypeError("the handler returned a generator, whose body has not run")
    if isinstance(result, concurrent.futures.Future):
        raise TypeError("the handler returned a Future; wait for its result in the handler")


class Consumer:
    """The caller iterates over each of the `batches`, calls mark_processed() after each record, and finally calls
    finish(). Getting the next batch may block, but iterating over a batch does not.

    A consumer of a topic counts in positions, and any other consumer in LSNs."""

    def __init__(self, log, name, follow, skip_trimmed, topic, allow_gaps, whole_appends):
        self._log, self._name, self._follow, self._skip_trimmed = log, name, follow, skip_trimmed
        self._topic = topic  # A name is replaced with a Topic or a Pattern before the first read.
        self._unit, self._key, self._gap_query = unit_of(topic), key_of(topic), gap_query(topic, allow_gaps)
        self._next = 0  # the first unprocessed record
        self._whole_appends = whole_appends
        self._append_start = 0  # with `whole_appends`, the value of `_next` before an unfinished append
        self._stored = 0  # the last position that was read or written; 0 if the cursor does not exist
        self._unconfirmed = set()  # positions that may have been written since then
        self._commit_at = 0.0  # when the next commit is due
        self.batches = log._until_closed(self._read(), follow)

    def mark_processed(self, record, result):
        """Advances past `record`, for which the handler returned `result`."""
        if result is not None:
            _check_result(result)
        self._append_start = (self._append_start or self._next) if self._whole_appends and record.is_continued else 0
        self._next = getattr(record, self._key) + 1

    def finish(self, error):
        """Stores the final position. If the loop ended with `error`, a failure is only added to it as a note."""
        self.batches.close()
        try:
            self._commit_last(error is None and self._skip_trimmed)
        except Error as failure:
            if error is None:
                raise
            if str(failure) != str(error):
                error.add_note(f"cursor {self._name} was not advanced to {self._unit} {self._get_target()}: {failure}")

    def _commit_last(self, may_skip):
        """Stores the final position. If that was trimmed, `may_skip` allows the oldest available one instead."""
        while True:
            try:
                return self._commit(is_last=True)
            except Refused as refusal:
                first = refusal.details.get("first_lsn", 0)  # The cursor of a topic accepts a trimmed position.
                if refusal.code != "trimmed" or not may_skip or first <= self._get_target():
                    raise
                self._next, self._append_start = max(first, self._next), 0

    def _read(self):
        if self._follow and is_name(self._topic):
            self._topic = self._log._wait_for_topic(self._topic)

        last = self._find_last()

        # Continue at the cursor. The cursor of a pattern also stores which losses its consumer has accepted.
        info = self._retry(lambda: self._log.cursor_info(self._name, topic=self._topic or ...))
        if is_pattern(self._topic):
            self._topic = Pattern(self._topic, info.accepted_loss, info.as_of) if info else Pattern(self._topic)
        elif info and is_pattern(info.topic):
            raise Refused("conflict", f"cursor {self._name} belongs to the pattern {info.topic}", "pass it as topic=")
        self._stored = position_of(info, self._topic) if info else 0
        self._next = self._stored or (self._find_first() if self._topic is None else 1)

        # The first commit creates a missing cursor. Each further pass follows a trim that the consumer may skip.
        while True:
            try:
                self._retry(self._commit)
                if is_pattern(self._topic) and not self._topic.as_of:
                    self._load_as_of()
                return (yield from self._read_from_next(last))
            except Refused as refusal:
                may_skip = self._skip_trimmed or not self._stored
                if refusal.code != "trimmed" or "gap_lsn" in refusal.details or not may_skip:
                    raise

                if is_pattern(self._topic):  # Jumping ahead would skip the records of other topics.
                    self._topic = dataclasses.replace(self._topic, accepted_loss=refusal.details["accepted_loss"])
                else:
                    self._next, self._append_start = self._find_first(), 0

    def _load_as_of(self):
        """Reads the cursor that was just created, because a deletion may already have overtaken it."""
        if info := self._retry(lambda: self._log.cursor_info(self._name, topic=self._topic.name)):
            self._topic = dataclasses.replace(self._topic, as_of=info.as_of)

    def _find_first(self):
        return self._retry(lambda: self._log._create_locator().find_first(self._topic))

    def _find_last(self):
        self._topic, last = self._retry(lambda: self._log._create_locator().find_last(self._topic))
        return last

    def _read_from_next(self, last):
        stop, timeout = (math.inf, math.inf) if self._follow else (last, self._log._timeout)
        reader = self._log._create_range_reader(self._topic, self._follow, timeout)
        self._schedule_commit(0)

        with contextlib.closing(reader.read({"from": self._next, **self._gap_query}, stop)) as items:
            for item in items:
                if isinstance(item, int):  # skips a gap, or records that do not match
                    self._next = item
                    last = self._commit_if_due(last)
                elif isinstance(item, list):
                    pending, end = iter(item), getattr(item[-1], self._key)
                    while self._next <= end:
                        self._log._get_producer()  # raises ValueError once the Log is closed
                        yield self._take_until_due(pending)
                        last = self._commit_if_due(last)

    def _take_until_due(self, pending):
        state, get_time, commit_at = self._log._state, time.monotonic, self._commit_at
        if "closed" not in state:
            for record in pending:
                yield record
                if get_time() >= commit_at or "closed" in state:
                    return

    def _schedule_commit(self, duration):
        """`duration` is how long the last commit took."""
        self._commit_at = time.monotonic() + min(max(_WORK_PER_COMMIT * duration, _COMMIT_S_MIN), _COMMIT_S_MAX)

    def _commit_if_due(self, last):
        """Returns `last`, or the current end once a consumer that follows has passed `last`."""
        start = time.monotonic()
        if self._next <= last and start < self._commit_at:
            return last

        try:
            self._retry(self._commit)
        except Refused as refusal:
            # The tail may already have received the trimmed records. Otherwise the tail reports the gap.
            if refusal.code != "trimmed" or (self._next > last and not self._follow):
                raise

        self._schedule_commit(time.monotonic() - start)
        return self._find_last() if self._next > last and self._follow else last

    def _retry(self, action):
        """Returns action(). A consumer that follows the log repeats the action until an outage is over."""
        return self._log._retry(action) if self._follow else action()

    def _get_target(self):
        """Returns the position at which the next run is to start."""
        return self._append_start or self._next

    def _commit(self, is_last=False):
        """Advances the cursor with compare-and-set. close() interrupts every commit but the last, which also
        works afterward, and whose requests share one timeout. Stopping a consumer therefore takes at most that long."""
        gateways = self._log._get_producer(allow_closed=True).gateways
        while self._get_target() > self._stored:
            if gateways.is_closed and not is_last:
                raise ValueError("the Log is closed")
            deadline = Deadline(self._log._timeout, ends_on_close=not is_last)
            target, earlier = self._get_target(), set(self._unconfirmed)
            self._unconfirmed.add(target)

            try:
                self._log._change_cursor(gateways, "PUT", self._name, {
                    self._key: target, "advance": "true", f"expect_{self._key}": self._stored,
                    **topic_query(self._topic)}, deadline)
            except Error as error:
                if isinstance(error, Refused):
                    self._unconfirmed = earlier
                if error.code not in ("condition_failed", "unknown_outcome"):
                    raise

                # An attempt that was interrupted or got no response may have moved the cursor.
                target = self._read_cursor(deadline if is_last else None) if self._unconfirmed else None
                if target not in self._unconfirmed:
                    if error.code == "unknown_outcome":
                        raise
                    raise Refused(error.code,
                                  f"another process moved cursor {self._name} from {self._unit} {self._stored}",
                                  "run only one consumer per cursor", error.details) from None

            self._stored = target
            self._unconfirmed.clear()

    def _read_cursor(self, last_deadline):
        topic = self._topic.name if is_pattern(self._topic) else self._topic or ...
        if not last_deadline:
            return self._log.cursor(self._name, topic=topic)

        with self._log._create_reader() as reader:
            reader._state.clear()  # The last commit may follow close().
            reader._timeout = max(last_deadline.get_left(), _LAST_READ_S_MIN)
            return reader.cursor(self._name, topic=topic)
