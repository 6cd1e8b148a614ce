"""Combines the appends that are waiting into one batch, and gives each of them its own outcome (decision 0029).

A caller never sends the records of another caller, so interrupting or canceling a call cannot affect other calls. A
thread that is the only caller sends its append itself. Otherwise a worker thread sends all appends in their order."""

import collections
import contextlib
import copy
import threading
import time

from ._arguments import condition_query
from ._deadline import Deadline
from ._http import TEMPORARY_CODES
from ._producer import encode_records, select_records, to_bytes
from ._types import Committed, NewRecord, Record, Refused, Unknown

_COMBINED_BYTES_MAX = 64 << 10  # as in the C++ client
# These refusals are not caused by any of the records, and would go unreported if a second attempt succeeded.
_PRODUCER_CODES = ("expired", "not_found", "out_of_order", "sequence_reused")


class Append:
    """One call of Log.append(), whose arguments the constructor checks."""

    deadline = None  # If None, the timeout starts when the append is first sent
    waiter = None  # what the caller waits for: a lock or a future
    is_canceled = False
    offset = 0  # the number of records that precede this append in its batch
    outcome = None  # Committed or an exception

    def __init__(self, *records, expect_lsn=None, topic=None, expect_position=None, key=None, headers=(),
                 is_tombstone=False):
        if len(records) == 1 and isinstance(records[0], list | tuple):
            records = records[0]
        if key is not None or headers or is_tombstone:
            if len(records) != (0 if is_tombstone else 1) or any(isinstance(item, Record) for item in records):
                raise ValueError("key and headers apply to the data of one record, or to a tombstone without data; "
                                 "pass a NewRecord for each of several records")
            records = (NewRecord(to_bytes(records[0]) if records else b"", key, headers, is_tombstone),)

        if not records:
            raise ValueError("cannot append an empty batch: pass at least one record")
        if topic is None and any(isinstance(item, Record) and item.topic for item in records):
            raise ValueError("a Record belongs to a topic, but the append has none; pass topic=, or pass a NewRecord")

        self.options = condition_query(topic, expect_lsn, expect_position)
        if expect_lsn == 0:
            raise ValueError("expect_lsn is 0, but LSNs start at 1: pass 1 to append only to an empty log, "
                             "or None to append without a condition")
        if expect_position == 0:
            raise ValueError("expect_position is 0, but positions start at 1: pass 1 to append only to an empty topic, "
                             "or None to append without a condition")

        self.is_conditional = bool(expect_lsn or expect_position)
        self.format, self.body = encode_records(records)
        self.count = len(records)

    def can_share_batch(self, other):
        return not self.is_conditional and self.options == other.options and self.format == other.format

    def get_result(self):
        if isinstance(self.outcome, Committed):
            return self.outcome
        raise self.outcome


class AppendQueue:
    """The appends that wait for a Producer. Thread-safe without a lock of its own, because each operation on a
    container is atomic, and a redundant worker does no harm.

    start(action) runs `action` in a worker thread. wake(appends) tells callers that their outcomes are set."""

    def __init__(self, producer, timeout, start, wake):
        self._producer, self._timeout, self._start, self._wake = producer, timeout, start, wake
        self._waiting = collections.deque()
        self._is_scheduled = False  # A worker has yet to collect `_waiting`.
        self._deadline_min = self._create_deadline()  # restarted by each commit, which is progress for all appends

    def _create_deadline(self):
        return Deadline(self._timeout, self._producer.clock)

    def add(self, append):
        """Queues `append` and returns immediately."""
        try:
            self._waiting.append(append)
            if not self._is_scheduled:
                self._is_scheduled = True
                self._start(self._work)
        except BaseException:  # This thread was interrupted, but others may have seen the flag.
            self._is_scheduled = False
            self._start(self._work)
            raise

    def _work(self):
        with self._producer.lock:
            self._is_scheduled = False
            self._send_all(collections.deque(self._waiting.popleft() for _ in range(len(self._waiting))))

    def _send_all(self, pending):
        """Sets the outcome of each append. Halving a refused batch finds the append that has caused the refusal."""
        count_max = len(pending)
        while pending:
            if batch := self._pop_batch(pending, count_max):
                rest = self._send(batch)
                pending.extendleft(reversed(rest))
                count_max = len(batch) // 2 if len(rest) == len(batch) else min(count_max * 2, len(pending))

    def _pop_batch(self, pending, count_max):
        """Removes and returns the first appends that can share a batch, and fails those that must not be sent."""
        batch, size, offset, fresh = [], 0, 0, self._create_deadline()
        while pending and len(batch) < count_max:
            append = pending[0]
            if batch and (size + len(append.body) > _COMBINED_BYTES_MAX or not append.can_share_batch(batch[0])):
                break
            pending.popleft()

            # A commit is progress for every append that waits behind it.
            append.deadline, append.offset = append.deadline or fresh, offset
            append.deadline.end = max(append.deadline.end, self._deadline_min.end)
            if self._producer.gateways.is_closed:
                self._finish([append], ValueError("the Log is closed"))
            elif append.deadline.get_left() < 0:
                self._finish([append], Refused("busy", "timed out waiting for other appends"))
            elif not append.is_canceled:
                batch.append(append)
                size, offset = size + len(append.body), offset + append.count
        return batch

    def _send(self, batch):
        """Sends a batch. Returns the appends without an outcome, which were not committed and never will be.

        Each step ends at the first deadline. If the step fails, the appends that have more time continue."""
        body = batch[0].format, b"".join([append.body for append in batch])
        outcome = _attempt(self._producer.append, body, batch[0].options, batch[0].deadline)

        # A refusal that one record may have caused must not fail the other appends, so they are sent again in parts.
        if isinstance(outcome, Refused) and len(batch) > 1 and outcome.code not in TEMPORARY_CODES + _PRODUCER_CODES:
            self._restart_timeouts(batch)
            return batch

        # After a timeout, only the appends whose own time is up get the error. The others are sent again, but not
        # before the batch is known to have failed.
        while isinstance(outcome, Refused | Unknown) and not self._producer.gateways.is_closed:
            end = max(batch[0].deadline.end, self._producer.clock.get_time())
            self._finish([append for append in batch if append.deadline.end <= end], outcome)
            batch = [append for append in batch if append.deadline.end > end]
            if not batch or isinstance(outcome, Refused):
                return batch
            outcome = _attempt(self._producer.resolve, outcome, batch[0].deadline)
            if isinstance(outcome, Refused):
                return batch

        if isinstance(outcome, Committed):
            self._deadline_min.restart()
        self._finish(batch, outcome)
        return []

    def _restart_timeouts(self, appends):
        """Keeps the requests for other parts of a refused batch from using up the timeouts of `appends`."""
        for append in appends:
            append.deadline = None

    def _finish(self, appends, outcome):
        for append in appends:
            if isinstance(outcome, Committed):
                append.outcome = select_records(outcome, append.offset, append.count)
            elif isinstance(outcome, Refused | Unknown):  # Raising an exception changes it, so each caller gets a copy.
                append.outcome = copy.copy(outcome)
                append.outcome.__cause__ = outcome.__cause__
                if isinstance(outcome, Unknown):
                    append.outcome._records = append.offset, append.count
            else:
                append.outcome = outcome
        self._wake(appends)


class BlockingAppendQueue(AppendQueue):
    """The queue of a Log, whose callers are threads."""

    def __init__(self, producer, timeout):
        super().__init__(producer, timeout, _start_thread, _release_waiters)
        self._callers = set()  # the IDs of the threads that are in run()

    def has_current_thread(self):
        return threading.get_ident() in self._callers

    def run(self, append):
        """Returns the result of `append` or raises its error."""
        append.deadline, append.waiter = self._create_deadline(), threading.Lock()
        append.waiter.acquire()

        try:
            self._callers.add(threading.get_ident())
            if len(self._callers) == 1 and not self._waiting:  # An interrupted append must not be overtaken.
                self._send_directly(append)
            else:
                self.add(append)
            append.waiter.acquire()
            self._callers.discard(threading.get_ident())
        except BaseException:
            self._callers.discard(threading.get_ident())
            append.is_canceled = True
            raise

        return append.get_result()

    def _work(self):
        with self._producer.lock:
            # Callers that have just been woken need the interpreter lock to append again. Yielding it for as long as
            # they do so avoids a round trip with only the first of them.
            count = 0
            while count < (count := len(self._waiting)) < len(self._callers):
                time.sleep(0)
            super()._work()

    def _restart_timeouts(self, appends):
        """Does nothing, because the timeout of a thread includes the time that it waits for other appends."""

    def _send_directly(self, append):
        with self._producer.lock:
            self._send_all(collections.deque([append]))


def _attempt(action, *arguments):
    """Returns the result of `action` or its exception."""
    try:
        return action(*arguments)
    except Exception as error:
        return error


def _start_thread(action):
    with contextlib.suppress(RuntimeError):  # The process has too many threads, or is exiting.
        return threading.Thread(target=action, name="raftd-append", daemon=True).start()
    return action()


def _release_waiters(appends):
    for append in appends:
        append.waiter.release()
