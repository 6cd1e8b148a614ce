"""Sends the appends of different topics concurrently, and those of one topic in order (docs/internals/design.md#lanes).

A lane is a producer with at most one batch in flight. Callers only add their calls to a deque. Worker threads do all
the scheduling, because no KeyboardInterrupt can leave their changes incomplete. A worker starts all batches that have
an open lane, and _append_list.py makes their first attempt in one request. _appends.py sends any other batch."""

import collections
import contextlib
import heapq
import itertools
import math
import queue
import threading
import time

from ._append_list import send_list
from ._appends import COMBINED_BYTES_MAX, Append, BatchSender
from ._calls import ALONE, attempt, is_progress
from ._deadline import Clock, Deadline
from ._http import PAUSE_MAX_S

LANES_MAX = 32
# No batch starts while this much is in flight, so that a slow link is not divided into transfers that count as stopped.
_IN_FLIGHT_BYTES_MAX = COMBINED_BYTES_MAX
# Appends accumulate while this many requests are in flight. Otherwise each request would carry only one. A request
# counts only at first, so that neither a distant gateway nor a stalled topic delays other appends for longer.
_REQUESTS_MAX, _REQUEST_COUNTS_S = 2, 0.01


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
    """The work of one lane, or one Action. Other jobs may start next to it unless blocks_others() is True."""

    backlogs, calls, producers, size = (), (), (), 0
    has_progress, is_done = False, True

    def run(self, wake):
        """Gives each of the `calls` that is not canceled its outcome, and passes it to wake() in a list."""
        raise NotImplementedError

    def blocks_others(self):
        return False


class _ActionJob(_Job):
    def __init__(self, backlogs, calls):
        self.backlogs, self.calls = backlogs, calls

    def run(self, wake):
        action, = self.calls
        if not action.waiter.cancelled():
            action.outcome = attempt(action.run)
            self.has_progress = is_progress(action.outcome)
            wake(self.calls)

    def blocks_others(self):
        return True


class _AppendJob(BatchSender, _Job):
    """The appends of one batch. They are sent by the first of the `producers`, after the unresolved batches of all of
    them have been resolved."""

    run = BatchSender.send_all

    def __init__(self, backlogs, calls, producers, is_resolving=False):
        super().__init__(producers, calls)
        self.backlogs, self.calls, self.producers = backlogs, calls, producers
        self._is_resolving = is_resolving
        for call in calls:
            self.size += len(call.body)

    def blocks_others(self):
        """Returns True if an append that no caller waits for could be committed after a new job."""
        return self._is_resolving or any(map(Append.is_abandoned, self.calls))


class _OpeningJob(_Job):
    """Opens a further lane. No append depends on that, because the cluster's table of producers may be full."""

    def __init__(self, producer, timeout):
        self.producers, self._timeout = (producer,), timeout

    def run(self, wake):
        producer, = self.producers
        with producer.lock:
            if not producer.gateways.is_closed:
                attempt(producer.open, Deadline(self._timeout))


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
        self._jobs = set()
        self._handed = collections.deque()  # the `_jobs` that a shared request has left unfinished, and no worker runs
        self._progress = Deadline(timeout, self._clock)  # restarted by each job that makes progress
        self._requests = {}  # when each first request in flight began, by its first job, oldest first
        self._opening_at = -math.inf  # No further lane is opened before this time.
        self._is_waiting = False  # The scheduled worker waits until a job may start, or for an item in `_signals`.
        self._signals = queue.SimpleQueue()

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
        jobs = []
        while True:
            self._await_callers()
            with self._lock:
                if jobs:
                    self._end_jobs(jobs)
                else:
                    self._is_scheduled = self._is_waiting = False
                self._collect()
                jobs, delay_s = self._start_jobs()
                must_schedule = self._schedule_worker(jobs, delay_s)

            if jobs:
                if must_schedule:
                    self._start_helper()
                self._run(jobs)
            elif must_schedule:
                with contextlib.suppress(queue.Empty):
                    self._signals.get(timeout=min(delay_s, _REQUEST_COUNTS_S))
            else:
                return

    def _schedule_worker(self, jobs, delay_s):
        """Returns True if work remains that no worker is scheduled for. A worker with `jobs` must then start another
        one, and any other worker must wait for `delay_s`."""
        if self._is_waiting and (self._handed or self._get_request_delay() <= 0):
            self._is_waiting = False
            self._signals.put(None)

        has_work = (self._handed or self._can_start_job()) if jobs else delay_s
        if not has_work or self._is_scheduled:
            return False
        self._is_scheduled, self._is_waiting = True, not jobs
        return True

    def _start_helper(self):
        try:
            self._start_worker(is_required=False)
        except RuntimeError:  # Without another thread, this one runs the other jobs afterward.
            self._is_scheduled = False

    def _run(self, jobs):
        if len(jobs) > 1:
            send_list(jobs, self._wake)
        else:
            jobs[0].run(self._wake)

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
        return self._get_room() > 0 and not any(job.blocks_others() for job in self._jobs)

    def _get_room(self):
        return _IN_FLIGHT_BYTES_MAX - sum([job.size for job in self._jobs])

    def _get_request_delay(self):
        """Returns the seconds until a further request may start, unless one ends earlier."""
        if len(self._requests) < _REQUESTS_MAX:
            return 0
        return list(self._requests.values())[-_REQUESTS_MAX] + _REQUEST_COUNTS_S - time.monotonic()

    def _start_jobs(self):
        """Returns the jobs for one request. If there are none, also returns the seconds after which there may be some,
        or None if only a new call or the end of a job can change that."""
        if self._handed:
            return [self._handed.popleft()], None
        if not self._can_start_job():
            return [], None
        if not isinstance(self._ready[0][-1].calls[0], Append):
            return [self._add_job(_ActionJob(*self._pop_calls()))], None

        unresolved, opened, idle = self._list_idle_producers()
        if opened and not unresolved:
            return self._start_appends(opened)
        if unresolved or not any(job.calls for job in self._jobs):
            return [self._add_job(_AppendJob(*self._pop_calls(), unresolved or idle[:1], bool(unresolved)))], None
        return self._start_opening(idle)

    def _start_appends(self, open_producers):
        if (delay_s := self._get_request_delay()) > 0:
            return [], delay_s

        jobs, room = [], self._get_room()
        for producer in open_producers:
            jobs.append(self._add_job(_AppendJob(*self._pop_calls(), [producer])))
            room -= jobs[-1].size
            if room <= 0 or not self._ready:
                break
        self._requests[jobs[0]] = time.monotonic()
        return jobs, None

    def _start_opening(self, idle_producers):
        """Opens a lane for a call that finds all open ones busy. The call gets the first lane that becomes idle."""
        # The cluster's table of producers is limited, so no more lanes are opened than calls wait for.
        if sum(isinstance(job, _OpeningJob) for job in self._jobs) >= len(self._ready):
            return [], None
        if (delay_s := self._opening_at - time.monotonic()) > 0:
            return [], delay_s

        if not idle_producers:
            if len(self.producers) >= self._lanes_max:  # One job holds several producers.
                return [], None
            idle_producers = [self.producers[0].create_sibling()]
            self.producers += idle_producers
        return [self._add_job(_OpeningJob(idle_producers[0], self._timeout))], None

    def _add_job(self, job):
        self._jobs.add(job)
        return job

    def _pop_calls(self):
        """Returns the backlogs and the calls of a job for the call that has waited longest."""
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
            if call.deadline.end < backlog.end_min:
                call.deadline.end = backlog.end_min
        return backlogs, calls

    def _list_idle_producers(self):
        """Returns the idle producers that have an unresolved batch, those that are open, and all of them. There is at
        least one unless an append is in progress, because a lane is opened only while an append uses another."""
        idle = self.producers
        if self._jobs:
            busy = {producer for job in self._jobs for producer in job.producers}
            idle = [producer for producer in idle if producer not in busy]

        opened = [producer for producer in idle if producer.is_open]
        unresolved = [producer for producer in idle if producer.is_unresolved] if opened != idle else []
        return unresolved, opened, idle

    def _end_jobs(self, jobs):
        """Ends the `jobs` of one request, and leaves each unfinished one to the next worker."""
        self._requests.pop(jobs[0], None)
        if any(job.has_progress for job in jobs):
            self._progress.restart()
        if isinstance(jobs[0], _OpeningJob) and not jobs[0].producers[0].is_open:
            self._opening_at = time.monotonic() + PAUSE_MAX_S

        for job in jobs:
            if job.is_done:
                self._end_job(job)
            else:
                self._handed.append(job)

    def _end_job(self, job):
        self._jobs.remove(job)

        # add() relies on a later _collect() if it has found the backlog.
        for backlog in job.backlogs:
            backlog.ignored_end = None if job.has_progress else self._progress.end
            if backlog.calls:
                self._push_ready(backlog)
            else:
                del self._backlogs[backlog.key]
