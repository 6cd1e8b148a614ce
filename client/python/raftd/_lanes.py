"""Sends the appends of different topics concurrently, and those of one topic in order (docs/internals/design.md#lanes).

A lane is a producer with at most one batch in flight. Callers only add their calls to a deque. Worker threads do all
the scheduling, because no KeyboardInterrupt can leave their changes incomplete. _appends.py sends each batch."""

import collections
import contextlib
import heapq
import itertools
import math
import threading
import time

from ._appends import COMBINED_BYTES_MAX, Append, BatchSender
from ._calls import ALONE, Action, attempt, is_progress
from ._deadline import Clock, Deadline
from ._threads import is_held

LANES_MAX = 16
# No batch starts while this much is in flight, so that a slow link is not divided into transfers that count as stopped.
_IN_FLIGHT_BYTES_MAX = COMBINED_BYTES_MAX


class _Backlog:
    """The waiting calls that have the same key."""

    def __init__(self, key):
        self.key, self.calls = key, collections.deque()
        self.end_min = -math.inf  # No deadline of these calls ends earlier.
        self.ignored_end = None  # the queue's progress when the last job ended, if that job made none itself

    def pop_calls(self):
        """Removes and returns the first call, and the following ones that can share its batch."""
        calls = [self.calls.popleft()]
        if isinstance(calls[0], Append):
            size = len(calls[0].body)
            while self.calls and calls[0].can_absorb(self.calls[0], size):
                calls.append(self.calls.popleft())
                size += len(calls[-1].body)
        return calls


class _Job:
    """One Action, or the appends of one batch. They are sent by the first of the `producers`, after the unresolved
    batches of all of them have been resolved."""

    def __init__(self, backlogs, calls, producers):
        self.backlogs, self.calls, self.producers = backlogs, calls, producers
        self._is_resolving = any(producer.is_unresolved for producer in producers)
        self.size = sum(len(call.body) for call in calls) if producers else 0

    def blocks_others(self):
        """Returns True for an Action, and if an append that no caller waits for could be committed after a new job."""
        return not self.producers or self._is_resolving or any(call.is_abandoned() for call in self.calls)


class CallQueue:
    """The appends and other ordered calls of one process. A subclass provides the threads and wakes the callers."""

    def __init__(self, producer, timeout):
        self.producers = [producer]  # one for each lane that has been needed; only grows
        self._lanes_max = 1 if producer.is_named else LANES_MAX  # resume() counts the records of one producer.
        self._timeout = timeout
        self._clock = Clock()  # for the deadlines of waiting calls

        # Callers use these two without the lock. Each operation is atomic, and a redundant worker does no harm.
        self._arrived = collections.deque()
        self._is_scheduled = False  # A worker has yet to collect `_arrived`.

        self._lock = threading.Lock()
        # Invariant: each backlog is in `_ready`, has one of the `_jobs`, or starts with a call of several keys that
        # waits in another backlog. All backlogs are in order of arrival, so they cannot wait for each other in a cycle.
        self._backlogs = {}  # by key
        self._ready = []  # a heap of the backlogs that wait for a lane, by the deadline of their first call
        self._numbers = itertools.count()  # breaks ties in `_ready`
        self._jobs = []
        self._progress = Deadline(timeout, self._clock)  # restarted by each job that makes progress

    def _start_worker(self, is_required):
        """Runs _work() in another thread. Raises RuntimeError if that is impossible, unless the worker `is_required`
        and the calling thread can do its work."""
        raise NotImplementedError

    def _wake(self, calls):
        """Tells the callers that their outcomes are set."""
        raise NotImplementedError

    def _await_callers(self):
        """Gives the callers that were just woken a chance to add their next calls."""

    def has_current_thread(self):
        """Returns True if this thread is in the middle of a call, which a signal handler has then interrupted."""
        return False

    def add(self, call):
        """Queues `call`, which must have a waiter, and returns immediately."""
        call.deadline = Deadline(self._timeout, self._clock)
        if self._lanes_max == 1 and call.key is not ALONE:
            call.key, call.other_keys = None, ()  # The records of a named producer keep their order across topics.

        try:
            self._arrived.append(call)

            # A worker collects the new calls after each job, so a call that has to wait for a job needs no new worker.
            can_start = call.key not in self._backlogs and len(self._jobs) < self._lanes_max
            if can_start and not self._is_scheduled:
                self._is_scheduled = True
                self._start_worker(is_required=True)
        except BaseException:  # This thread was interrupted, but others may have seen the flag.
            self._is_scheduled = False
            self._start_worker(is_required=True)
            raise

    def _work(self):
        """Runs jobs until none can start."""
        job, has_progress = None, False
        while True:
            self._await_callers()
            with self._lock:
                if job:
                    self._end_job(job, has_progress)
                else:
                    self._is_scheduled = False
                self._collect()
                job = self._start_job() if self._can_start_job() else None
                needs_help = job and not self._is_scheduled and self._can_start_job()
            if not job:
                return

            # Without another thread, this one runs the other jobs afterward.
            if needs_help:
                self._is_scheduled = True
                try:
                    self._start_worker(is_required=False)
                except RuntimeError:
                    self._is_scheduled = False

            has_progress = self._run(job.calls, job.producers)

    def _collect(self):
        """Moves the new calls to their backlogs, except for those behind a call that runs alone."""
        while self._arrived and ALONE not in self._backlogs:
            if self._arrived[0].key is ALONE and self._backlogs:
                return

            call = self._arrived.popleft()
            for key in (call.key, *call.other_keys):
                if backlog := self._backlogs.get(key):
                    backlog.calls.append(call)
                else:
                    backlog = self._backlogs[key] = _Backlog(key)
                    backlog.calls.append(call)
                    self._push_ready(backlog)

    def _push_ready(self, backlog):
        """Lets the first call of `backlog` wait for a lane, unless it still waits for a call in another backlog."""
        call = backlog.calls[0]
        call.backlogs_reached += 1
        if call.backlogs_reached > len(call.other_keys):
            heapq.heappush(self._ready, (call.deadline.end, next(self._numbers), backlog))

    def _can_start_job(self):
        if not self._ready or len(self._jobs) >= self._lanes_max:
            return False
        has_room = sum(job.size for job in self._jobs) < _IN_FLIGHT_BYTES_MAX
        return has_room and not any(job.blocks_others() for job in self._jobs)

    def _start_job(self):
        """Returns a job for the call that has waited longest."""
        backlog = heapq.heappop(self._ready)[-1]
        calls, backlogs = backlog.pop_calls(), [backlog]

        # An atomic append is the first call of all its backlogs, and keeps them waiting until it has ended.
        if calls[0].other_keys:
            backlogs = [self._backlogs[key] for key in (calls[0].key, *calls[0].other_keys)]
            for other in backlogs:
                if other is not backlog:
                    other.calls.popleft()

        # Progress of any lane counts for calls that have waited for a lane. It must not count for calls that have only
        # waited for a failed job of their own topic, or each of them would take another timeout.
        if self._progress.end != backlog.ignored_end:
            backlog.end_min = self._progress.end
        for call in calls:
            call.deadline.end = max(call.deadline.end, backlog.end_min)

        self._jobs.append(_Job(backlogs, calls, self._choose_producers() if isinstance(calls[0], Append) else []))
        return self._jobs[-1]

    def _choose_producers(self):
        """Returns the idle producers that have an unresolved batch, or else one idle producer."""
        busy = {producer for job in self._jobs for producer in job.producers}
        idle = [producer for producer in self.producers if producer not in busy]

        # The cluster's table of producers is limited, so a lane is opened only if all others are busy.
        if not idle:
            self.producers.append(self.producers[0].create_sibling())
            return self.producers[-1:]
        return [producer for producer in idle if producer.is_unresolved] or idle[:1]

    def _run(self, calls, producers):
        """Gives each of the `calls` that is not canceled its outcome. Returns True if they have made progress."""
        if not isinstance(calls[0], Action):
            return BatchSender(producers, self._wake).send_all(calls)
        if calls[0].waiter.cancelled():
            return False

        calls[0].outcome = attempt(calls[0].run)
        self._wake(calls)
        return is_progress(calls[0].outcome)

    def _end_job(self, job, has_progress):
        self._jobs.remove(job)
        if has_progress:
            self._progress.restart()

        # add() relies on a later _collect() if it has found the backlog.
        for backlog in job.backlogs:
            backlog.ignored_end = None if has_progress else self._progress.end
            if backlog.calls:
                self._push_ready(backlog)
            else:
                del self._backlogs[backlog.key]


class _ThreadWaiter:
    """The counterpart of a task's future."""

    def __init__(self):
        self.lock, self.is_canceled = threading.Lock(), False
        self.lock.acquire()

    def cancelled(self):
        return self.is_canceled


class BlockingCallQueue(CallQueue):
    """The queue of a Log, whose callers are threads."""

    def __init__(self, producer, timeout):
        super().__init__(producer, timeout)
        self._callers = set()  # the IDs of the threads that are in run()

    def has_current_thread(self):
        if (thread := threading.get_ident()) in self._callers:
            return True
        # Signal handlers run only in the main thread.
        return thread == threading.main_thread().ident and any(is_held(each.lock) for each in self.producers)

    def run(self, append):
        """Returns the result of `append` or raises its error."""
        append.waiter = _ThreadWaiter()

        try:
            self._callers.add(threading.get_ident())
            if len(self._callers) > 1 or not self._send_directly(append):
                self.add(append)
            append.waiter.lock.acquire()
            self._callers.discard(threading.get_ident())
        except BaseException:
            append.waiter.is_canceled = True
            self._callers.discard(threading.get_ident())
            raise

        return append.get_result()

    def _send_directly(self, append):
        """Sends `append` in this thread and returns True, unless an earlier append is unfinished. The lock keeps the
        workers from starting jobs, so the queue has no state that an interrupt could leave behind."""
        append.deadline = Deadline(self._timeout, self._clock)
        with self._lock:
            is_idle = not self._arrived and not self._backlogs  # An interrupted append must not be overtaken.
            if is_idle and self._run([append], self._choose_producers()):
                self._progress.restart()
        return is_idle

    def _start_worker(self, is_required):
        # The process may have too many threads, or may be exiting.
        with contextlib.suppress(RuntimeError) if is_required else contextlib.nullcontext():
            return threading.Thread(target=self._work, name="raftd-append", daemon=True).start()
        return self._work()

    def _wake(self, calls):
        for call in calls:
            call.waiter.lock.release()

    def _await_callers(self):
        # The callers need the interpreter lock to append again. Yielding it for as long as they do so avoids a round
        # trip with only the first of them.
        count = 0
        while count < (count := len(self._arrived)) < len(self._callers):
            time.sleep(0)
