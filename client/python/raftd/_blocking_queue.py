"""The queue of a Log, whose callers are threads that wait for their appends. _lanes.py schedules the appends.

A thread that is the only caller sends its append itself, so that a lone append needs no second thread."""

import collections
import contextlib
import threading
import time
from typing import Any

from ._appends import Append, BatchSender
from ._calls import ALONE
from ._deadline import Deadline
from ._lanes import CallQueue
from ._producer import Producer
from ._threads import is_held

_IDLE_S = 0.1  # A worker thread ends after this time without work.


class _ThreadWaiter:
    """The counterpart of a task's future."""

    def __init__(self) -> None:
        self.lock, self.is_canceled = threading.Lock(), False
        self.lock.acquire()

    def cancelled(self) -> bool:
        return self.is_canceled


class BlockingCallQueue(CallQueue):
    """The queue of a Log, whose callers are threads."""

    def __init__(self, producer: Producer, timeout: float) -> None:
        super().__init__(producer, timeout)
        self._callers: set[int] = set()  # the IDs of the threads that are in run()
        # For each thread without work, a lock whose release gives it some.
        self._idle: collections.deque[threading.Lock] = collections.deque()

    def has_current_thread(self) -> bool:
        if threading.get_ident() in self._callers:
            return True
        # Checking the locks of all lanes would slow down every append.
        return bool(self.producers[0].locking_calls) and any(is_held(each.lock) for each in self.producers)

    def run(self, append: Append) -> Any:
        """Returns the result of `append` or raises its error."""
        append.waiter = _ThreadWaiter()
        # Appends with an ID cannot share a batch, and would take a round trip each. Concurrent threads have no order.
        if "id" in append.options and append.key is not ALONE and not append.has_key_conditions:
            append.key, append.other_keys = ("id", append.options["id"]), ()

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

    def _send_directly(self, append: Append) -> bool:
        """Sends `append` in this thread and returns True, unless an earlier append is unfinished. The lock keeps the
        workers from starting jobs, so the queue has no state that an interrupt could leave behind."""
        append.deadline = Deadline(self._timeout, self._clock)
        with self._lock:
            is_idle = not self._arrived and not self._backlogs  # An interrupted append must not be overtaken.
            if is_idle:
                unresolved, opened, idle = self._list_idle_producers()
                sender = BatchSender(unresolved or opened[:1] or idle[:1], [append])
                sender.send_all(self._wake)
                if sender.has_progress:
                    self._progress.restart()
        return is_idle

    def _start_worker(self, is_required: bool) -> None:
        with contextlib.suppress(IndexError):
            self._idle.pop().release()
            return

        # The process may have too many threads, or may be exiting.
        with contextlib.suppress(RuntimeError) if is_required else contextlib.nullcontext():
            threading.Thread(target=self._serve, name="raftd-append", daemon=True).start()
            return
        self._work()

    def _serve(self) -> None:
        """Works until the thread has been idle for a while. Starting a thread for each request would be slow."""
        while True:
            self._work()

            signal = threading.Lock()
            signal.acquire()
            self._idle.append(signal)
            if not signal.acquire(timeout=_IDLE_S):
                with contextlib.suppress(ValueError):  # Another thread has just chosen this one.
                    self._idle.remove(signal)
                    return

    def _wake(self, calls: list[Append]) -> None:
        for call in calls:
            call.waiter.lock.release()

    def _await_callers(self) -> None:
        # The callers need the interpreter lock to append again. Yielding it for as long as they do so avoids a round
        # trip with only the first of them.
        count = 0
        while count < (count := len(self._arrived)) < len(self._callers):
            time.sleep(0)
