"""Combines appends into one batch, and gives each of them its own outcome (docs/internals/design.md#batching).

A caller never sends the records of another caller, so interrupting or canceling a call cannot affect other calls. A
thread that is the only caller sends its append itself. Otherwise _lanes.py chooses the batch and a worker thread."""

import collections
import copy
from typing import Any

from ._arguments import check_text, choose_topic, condition_query, to_bytes
from ._atomic import (
    add_own_key_condition,
    collect_uses,
    encode_conditions,
    encode_key_conditions,
    has_own_topic,
    list_subjects,
    single_topic_query,
)
from ._batch import AtomicBatch, Batch
from ._calls import ALONE, Call, attempt, is_progress, make_timeout_error
from ._http import PAUSE_MIN_S
from ._producer import PLAIN_TYPES, encode_records, select_records
from ._responses import TEMPORARY_CODES, is_temporary
from ._topics import name_of
from ._types import Committed, NewRecord, Record, Refused, Unknown

COMBINED_BYTES_MAX = 64 << 10  # as in the C++ client
NO_KEY_CONDITION: Any = object()  # None cannot mean this, because a caller may pass None for a key without a value.
# These refusals are not caused by any of the records, and would go unreported if a second attempt succeeded.
_PRODUCER_CODES = ("expired", "not_found", "out_of_order", "sequence_reused")
_ERROR_TYPES = Refused, Unknown


class Append(Call):
    """One call of Log.append(), whose arguments the constructor checks."""

    offset = 0  # the number of records that precede this append in its batch
    uses = None  # the result of collect_uses(), if the append involves several topics
    has_key_conditions = False

    def __init__(self, *records, expect_lsn=None, topic=..., expect_position=None, expect=None, key=None, headers=(),
                 is_tombstone=False, expect_key_lsn=NO_KEY_CONDITION, id=None):
        topic = choose_topic(topic)
        if len(records) == 1 and isinstance(records[0], (list, tuple)):
            records = records[0]
        if key is not None or headers or is_tombstone:
            if len(records) != (0 if is_tombstone else 1) or any(isinstance(item, Record) for item in records):
                raise ValueError("key and headers apply to the data of one record, or to a tombstone without data; "
                                 "pass a NewRecord for each of several records")
            records = (NewRecord(to_bytes(records[0]) if records else b"", key, headers, is_tombstone),)

        if not records:
            raise ValueError("cannot append an empty batch: pass at least one record")
        may_name_topics = not PLAIN_TYPES.issuperset(map(type, records))
        if may_name_topics and topic is None and any(isinstance(item, Record) and item.topic for item in records):
            raise ValueError("a Record belongs to a topic, but the append has none; pass topic=, or pass a NewRecord")

        self.options = condition_query(topic, expect_lsn, expect_position)
        if expect_lsn == 0:
            raise ValueError("expect_lsn is 0, but LSNs start at 1: pass 1 to append only to an empty log, "
                             "or None to append without a condition")
        if expect_position == 0:
            raise ValueError("expect_position is 0, but positions start at 1: pass 1 to append only to an empty topic, "
                             "or None to append without a condition")
        if expect and expect_lsn:
            raise ValueError("expect_lsn and expect cannot be combined; pass only one of them")

        if id is not None:
            check_text("id", id)
            self.options["id"] = id

        uses, has_own_condition = None, expect_key_lsn is not NO_KEY_CONDITION
        if expect is not None or has_own_condition or (may_name_topics and any(map(has_own_topic, records))):
            uses = collect_uses(records, topic, expect_position, expect)
            if has_own_condition:
                add_own_key_condition(uses, records, expect_key_lsn)
            self._use_topics(uses)

        # Every append changes the next LSN, so a condition on it needs a place in the order of all topics.
        self.key = ALONE if expect_lsn else name_of(self.options.get("topic"))
        if (self.uses or self.has_key_conditions) and not expect_lsn:
            subjects = list_subjects(uses) if self.has_key_conditions else map(name_of, uses)
            self.key, *self.other_keys = dict.fromkeys(subjects)

        self.is_separate = bool(expect_lsn or id or self.has_key_conditions or "expect_position" in self.options)
        self.format, self.body = encode_records(records, has_topics=self.uses is not None or self.has_key_conditions)
        if self.has_key_conditions:
            self.body += encode_key_conditions(uses)
        self.count = len(records)

    def _use_topics(self, uses):
        # One topic without a condition on another is an ordinary append, which needs no particular feature level.
        self.has_key_conditions = any(use.versions for use in uses.values())
        if len(uses) == 1:
            self.options |= single_topic_query(uses)
        else:
            self.uses = uses
            self.options.pop("topic_id", None)  # The body states the IDs and positions.
            self.options.pop("expect_position", None)

    def can_absorb(self, other, size):
        """Returns True if `other` can join the batch that starts with this append and has `size` bytes so far."""
        is_alike = self.options == other.options and self.format == other.format and self.starts == other.starts
        is_separate = self.is_separate or other.is_separate or self.uses or other.uses
        return is_alike and not is_separate and size + len(other.body) <= COMBINED_BYTES_MAX

    def is_abandoned(self):
        """Returns True if the caller has moved on although the append may still be committed."""
        if self.outcome is None:
            return self.waiter.cancelled()
        return not isinstance(self.outcome, Committed | Refused)


def encode_comparison(records, topic, options):
    """Returns the body and the query parameters with which Log.resume() compares `records` with a committed append.
    `options` are those for `topic`."""
    uses = collect_uses(records, topic, None, None) if any(map(has_own_topic, records)) else {}
    if topic is not None or not uses:
        return encode_records(records), options

    # The cluster ignores the conditions of a repeated append. They only keep the gateway from creating a topic.
    for name, use in uses.items():
        use.position = name and 2
    if len(uses) == 1:
        return encode_records(records), single_topic_query(uses)
    return ("jsonl", encode_records(records, has_topics=True)[1] + encode_conditions(uses, {})), {}


class BatchSender:
    """Sends `appends`, which can share a batch, with the first of the `producers`. The others have an unresolved batch,
    which must not be committed afterward. wake(appends) tells callers that their outcomes are set.

    The first attempt can be an item of a shared request (_append_list.py). Another thread may then call send_all()."""

    def __init__(self, producers, appends):
        self.producer, self._others = producers[0], producers[1:]
        self.has_progress = False  # The cluster has decided on some of the appends.
        self._pending, self._count_max = collections.deque(appends), len(appends)
        self._item = None  # the appends and the Batch of an item that has been sent and has no outcome
        self._wake = None
        for append in appends:  # The transfer of the batch extends all of its deadlines.
            append.deadline.move_to(self.producer.clock)

    @property
    def is_done(self):
        return not self._pending and not self._item

    def begin_item(self, room, wake):
        """Numbers the batch and returns it as an item of at most `room` bytes, or returns None if there is no such
        item. The caller holds the producer's lock until it has called end_item()."""
        self._wake = wake
        if not self.producer.is_open or self._pending[0].starts or not (appends := self._pop_batch()):
            return None

        batch = self._create_batch(appends)
        item = attempt(self.producer.encode_item, batch)
        if isinstance(item, Exception) or len(item) > room:
            self._pending.extend(appends)
            return None

        self.producer.begin(batch)
        self._item = appends, batch
        return item

    def get_time_left(self):
        """Returns the seconds until the first deadline of the item."""
        return self._item[0][0].deadline.get_left()

    def end_item(self, response, transfer_s):
        """Sets the outcomes if `response` decides them without a further request."""
        appends, batch = self._item
        self.producer.clock.transfer_s += transfer_s
        if response[0] == 200:
            self._item, self.has_progress = None, True
            self._finish(appends, attempt(self.producer.commit, batch, response[1]))
            return

        batch.response = response
        if response[0] == 412:  # Competing writers often get this status, and it is always final.
            self._send_next()

    def send_all(self, wake):
        """Sets the outcome of each append that is not canceled, and of each that has been sent."""
        self._wake = wake
        with self.producer.lock:
            # close() may have returned since end_item(), so no request may follow. After a temporary status, the
            # producer sends none, and reports whether an attempt was lost. After any other, nothing was appended.
            if self._item and self.producer.gateways.is_closed and not is_temporary(self._item[1].response[0]):
                self._finish(self._item[0], ValueError("the Log is closed"))
                self._item = None
            while self._item or self._pending:
                self._send_next()

    def _send_next(self):
        (appends, batch), self._item = self._item or (self._pop_batch(), None), None
        if not appends:
            return

        # Halving a refused batch finds the append that has caused the refusal.
        rest = self._send(appends, batch)
        self._pending.extendleft(reversed(rest))
        is_refused = len(rest) == len(appends)
        self._count_max = max(len(appends) // 2, 1) if is_refused else min(self._count_max * 2, len(self._pending))

    def _pop_batch(self):
        """Removes and returns the first appends, and fails those that must not be sent."""
        appends, offset = [], 0
        is_closed, now = self.producer.gateways.is_closed, self.producer.clock.get_time()
        while self._pending and len(appends) < self._count_max:
            append = self._pending.popleft()
            if is_closed:
                self._finish([append], ValueError("the Log is closed"))
            elif append.deadline.end < now:
                self._finish([append], make_timeout_error())
            elif not append.waiter.cancelled():
                appends.append(append)
                append.offset, offset = offset, offset + append.count
        return appends

    def _create_batch(self, appends):
        first = appends[0]
        if first.uses:
            return AtomicBatch(first.body, first.uses, first.options, self.producer.topic_ids)
        body = b"".join([append.body for append in appends]) if len(appends) > 1 else first.body
        return Batch((first.format, body), first.options, self.producer.topic_ids)

    def _send(self, appends, sent):
        """Sends a batch, or continues the Batch `sent`. Returns the appends without an outcome, which were not
        committed and never will be.

        Each step ends at the first deadline. If the step fails, the appends that have more time continue."""
        outcome = attempt(self._append, appends, sent)
        self._record_progress(outcome, appends)
        is_error = isinstance(outcome, _ERROR_TYPES)

        # A refusal that one record may have caused must not fail the other appends, so they are sent again in parts.
        if isinstance(outcome, Refused) and len(appends) > 1 and outcome.code not in TEMPORARY_CODES + _PRODUCER_CODES:
            return appends

        # After a timeout, only the appends that have no time for another retry get the error. The others are sent
        # again, but not before the batch is known to have failed.
        while is_error and not self.producer.gateways.is_closed:
            end = max(appends[0].deadline.end, self.producer.clock.get_time()) + PAUSE_MIN_S
            self._finish([append for append in appends if append.deadline.end <= end], outcome)
            appends = [append for append in appends if append.deadline.end > end]
            if not appends or isinstance(outcome, Refused):
                return appends

            outcome = attempt(self.producer.resolve, outcome, appends[0].deadline)
            if isinstance(outcome, Refused):  # This is not progress, because the appends themselves have not advanced.
                return appends
            self._record_progress(outcome, appends)
            is_error = isinstance(outcome, Unknown)

        self._finish(appends, outcome)
        return []

    def _append(self, appends, sent):
        first = appends[0]
        first.wait_for_starts()
        for other in self._others:
            with other.lock:
                other.fence_unresolved(first.deadline)
        return self.producer.append(sent or self._create_batch(appends), first.deadline)

    def _record_progress(self, outcome, appends):
        """Keeps the requests for some parts of a refused batch from using up the timeouts of the other parts."""
        if not is_progress(outcome):
            return

        self.has_progress = True
        for append in self._pending if isinstance(outcome, Committed) else (*appends, *self._pending):
            append.deadline.restart()

    def _finish(self, appends, outcome):
        for append in appends:
            if isinstance(outcome, Committed):
                append.outcome = select_records(outcome, append.offset, append.count)
            elif isinstance(outcome, _ERROR_TYPES):  # Raising an exception changes it, so each caller gets a copy.
                append.outcome = copy.copy(outcome)
                append.outcome.__cause__ = outcome.__cause__
                if isinstance(outcome, Unknown):
                    append.outcome._records = append.offset, append.count
            else:
                append.outcome = outcome
        self._wake(appends)
