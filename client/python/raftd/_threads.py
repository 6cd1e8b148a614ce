"""The threads in which an AsyncLog makes its requests, and how they wake its tasks.

An executor of the standard library does not fit. The interpreter joins its threads at exit, so a request that waits
forever would outlast Ctrl-C, and in a forked child it hands its work to threads that no longer exist."""

import asyncio
import collections
import concurrent.futures
import contextlib
import functools
import itertools
import os
import queue
import threading
import weakref
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar

_T = TypeVar("_T")
_Job = tuple[concurrent.futures.Future[Any], Callable[..., Any], tuple[Any, ...]]
_get_condition = functools.lru_cache(256)(threading.Condition)  # Creating one for each append would be slow.


def is_held(lock: "threading.RLock") -> bool:
    """Returns True if this thread holds `lock`. An interrupt could leave a separate record of the owner wrong."""
    try:
        _get_condition(lock).notify(0)
    except RuntimeError:
        return False
    return True


def wake_tasks(waiters: Iterable[asyncio.Future[None]]) -> None:
    """Completes the futures for which tasks wait. Can be called from any thread."""
    def wake(group: list[asyncio.Future[None]]) -> None:
        for waiter in group:
            if not waiter.done():
                waiter.set_result(None)

    for loop, group in itertools.groupby(waiters, asyncio.Future.get_loop):
        with contextlib.suppress(RuntimeError):  # The event loop may be closed.
            loop.call_soon_threadsafe(wake, list(group))


class _Pool:
    """The threads of one process. KeyboardInterrupt between any two statements of add() leaves it usable."""

    def __init__(self) -> None:
        self.jobs: queue.SimpleQueue[_Job | None] = queue.SimpleQueue()  # None ends all threads.
        self._threads: list[threading.Thread] = []
        self._idle: collections.deque[None] = collections.deque()  # one item for each thread that no job has claimed

    def add(self, job: _Job, threads_max: int) -> None:
        try:
            self._idle.pop()
        except IndexError:
            if len(self._threads) < threads_max:
                thread = threading.Thread(target=self._work, name="raftd", daemon=True)
                thread.start()
                self._threads.append(thread)
        self.jobs.put(job)

    def _work(self) -> None:
        while job := self.jobs.get():
            self._run(*job)
            del job  # Its arguments may refer to the owner of the pool.
        self.jobs.put(None)

    def _run(self, future: concurrent.futures.Future[_T], function: Callable[..., _T],
             arguments: tuple[Any, ...]) -> None:
        if not future.set_running_or_notify_cancel():
            self._mark_idle()
            return

        # The thread is idle before the caller learns the outcome, so that the caller's next job needs no new thread.
        try:
            result = function(*arguments)
        except BaseException as error:
            self._mark_idle()
            future.set_exception(error)
        else:
            self._mark_idle()
            future.set_result(result)

    def _mark_idle(self) -> None:
        if len(self._idle) <= len(self._threads):  # Only a full pool, whose jobs had to wait, could exceed this.
            self._idle.append(None)


def _end_pools(pools: dict[int, _Pool]) -> None:
    if pool := pools.get(os.getpid()):
        pool.jobs.put(None)


class Threads:
    """Runs functions in up to `count_max` daemon threads, in the order of submission."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._pools: dict[int, _Pool] = {}  # by process ID
        self._is_closed = False
        weakref.finalize(self, _end_pools, self._pools).atexit = False

    def submit(self, function: Callable[..., _T], *arguments: Any) -> concurrent.futures.Future[_T]:
        """Returns the future of function(*arguments). Raises RuntimeError after close(), or if no thread can start."""
        if self._is_closed:
            raise RuntimeError("the Log is closed")

        future: concurrent.futures.Future[_T] = concurrent.futures.Future()
        pool = self._pools.get(pid := os.getpid()) or self._pools.setdefault(pid, _Pool())
        pool.add((future, function, arguments), self._count_max)
        return future

    def close(self) -> None:
        """Lets the threads end after the jobs that were submitted so far, and returns immediately."""
        self._is_closed = True
        _end_pools(self._pools)


class Completion(Generic[_T]):
    """Lets a task wait for a thread's `future`. Canceling the task leaves the future alone, for another wait."""

    def __init__(self, future: concurrent.futures.Future[_T]) -> None:
        waiters: list[asyncio.Future[None]] = []  # only the latest one
        self._future, self._waiters = future, waiters
        future.add_done_callback(lambda _: wake_tasks(waiters.copy()))

    async def wait(self) -> _T:
        """Returns the future's result or raises its exception."""
        self._waiters[:] = [asyncio.get_running_loop().create_future()]
        if not self._future.done():
            await self._waiters[0]
        return self._future.result()
