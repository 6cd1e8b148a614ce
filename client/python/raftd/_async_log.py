"""The client for asyncio."""

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import os
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from types import EllipsisType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, cast

from ._appends import Append
from ._arguments import TopicArgument, select_key
from ._calls import Action, attempt, is_progress
from ._deadline import Deadline
from ._lanes import LANES_MAX, CallQueue
from ._log import Log
from ._producer import keep_unknown
from ._tails import TURN_S, AsyncTail
from ._threads import Completion, Threads, wake_tasks
from ._types import Erased, Record

_P = ParamSpec("_P")
_T = TypeVar("_T")


class _TaskQueue(CallQueue):
    """The queue of an AsyncLog, whose callers are tasks."""

    def __init__(self, workers, producer, timeout):
        super().__init__(producer, timeout)
        self._workers = workers

    async def run(self, call):
        """Returns the result of `call` or raises its error."""
        call.waiter = asyncio.get_running_loop().create_future()
        try:
            self.add(call)
            await call.waiter  # Task.cancel() cancels the waiter at once, before this task runs again.
        except BaseException:
            with contextlib.suppress(RuntimeError):  # The event loop may be closed.
                call.waiter.cancel()
            raise

        return call.get_result()

    def _start_worker(self, is_required):
        self._workers.submit(self._work)

    def _wake(self, calls):
        wake_tasks([call.waiter for call in calls])


def _in_thread(method: Callable[Concatenate[Log, _P], _T],
               is_ordered: bool = False) -> Callable[Concatenate["AsyncLog", _P], Coroutine[Any, Any, _T]]:
    """Converts a method of Log to a coroutine method. An ordered method runs after all earlier appends and ordered
    methods, and before all later ones."""
    @functools.wraps(method)
    async def run(self, *arguments, **options):
        producer = self._log._get_producer()  # raises ValueError if the log is closed
        call = Action(lambda left: method(self._log._copy_with_timeout(left), *arguments, **options))
        return await (self._run_ordered(producer, call) if is_ordered else self._run_unordered(call))

    return run


def _never_refused_in_queue(resolve: Callable[Concatenate[Log, _P], _T]
                            ) -> Callable[Concatenate["AsyncLog", _P], Coroutine[Any, Any, _T]]:
    """Converts Log.resolve() to an ordered coroutine method, which raises the Unknown if it has to wait too long."""
    run_ordered = _in_thread(Log.resolve, is_ordered=True)

    @functools.wraps(resolve)
    async def run(self, unknown):
        with keep_unknown(unknown):
            return await run_ordered(self, unknown)

    return cast(Any, run)


def _ordered_at_start(erase: Callable[Concatenate[Log, _P], Erased]
                      ) -> Callable[Concatenate["AsyncLog", _P], Coroutine[Any, Any, Erased]]:
    """Converts Log.erase() to a coroutine method that is ordered, but whose wait does not delay later calls."""
    start, await_end = _in_thread(Log._start_erasure, is_ordered=True), _in_thread(Log._await_erasure)

    @functools.wraps(erase)
    async def run(self, *, wait=False, superseded=True, timeout=None):
        if erasure := await start(self, wait, superseded, timeout):
            return await await_end(self, erasure, timeout or self._log._timeout)
        return Erased()

    return cast(Any, run)


def _combined(method: Callable[Concatenate[Log, _P], _T]
              ) -> Callable[Concatenate["AsyncLog", _P], Coroutine[Any, Any, _T]]:
    """Converts Log.append() to a coroutine method whose calls are ordered within a topic, and can share a request."""
    @functools.wraps(method)
    async def run(self, *arguments, **options):
        return await self._run_ordered(self._log._get_own_producer(), Append(*arguments, **options))

    return run


async def _await_finish(finish):
    """Waits for the future of Consumer.finish(), even if the task is canceled once meanwhile."""
    completion = Completion(finish)
    try:
        await completion.wait()
    except asyncio.CancelledError:
        with contextlib.suppress(Exception):
            await completion.wait()
        raise


class AsyncLog:
    """A client for asyncio. It takes the arguments of Log, and runs a Log in worker threads.

    Canceling consume() closes its connection. A tail whose wait was canceled continues with the same record, and keeps
    its connection until it is closed or no longer referenced. Canceling any other call returns immediately, but a
    request that has started continues until it ends or times out. A canceled append is therefore committed before the
    next append or not at all. Use an AsyncLog in one event loop at a time. A forked child can use it like a Log, but
    cannot continue its parent's tails.

    Concurrent appends to one topic are committed in the order of the calls, as are all appends of a named producer.
    An append with `expect_lsn`, and a change of a topic, a cursor or the retention, waits for all earlier appends.

    Each active tail or consumer uses one thread, and receives its records in batches. Within a batch, other tasks run
    and a cancellation is noticed about every 2 ms, and whenever the caller awaits something.
    """

    def __init__(self, *urls: str, **options: Any) -> None:
        self._log = Log(*urls, **options)
        self._workers = Threads(LANES_MAX)  # for the ordered calls
        self._create_queue = functools.partial(_TaskQueue, self._workers)

        # The loop's default executor could be occupied by work whose progress this object cannot see.
        self._threads = Threads(min(32, (os.cpu_count() or 1) + 4))  # for the other calls
        self._progress = Deadline(self._log._timeout)  # restarted by each of them that makes progress

        self._readers: set[Log] = set()
        # The tails that are determining their start, and the IDs of their processes.
        self._starts: dict[concurrent.futures.Future[Any], int] = {}

    append = _combined(Log.append)
    resolve = _never_refused_in_queue(Log.resolve)
    take_over = _in_thread(Log.take_over, is_ordered=True)
    get = _in_thread(Log.get)
    status = _in_thread(Log.status)
    topics = _in_thread(Log.topics)
    topic = _in_thread(Log.topic)
    describe_topic = _in_thread(Log.describe_topic)
    create_topic = _in_thread(Log.create_topic, is_ordered=True)
    delete_topic = _in_thread(Log.delete_topic, is_ordered=True)
    cursors = _in_thread(Log.cursors)
    cursor = _in_thread(Log.cursor)
    cursor_info = _in_thread(Log.cursor_info)
    set_cursor = _in_thread(Log.set_cursor, is_ordered=True)
    delete_cursor = _in_thread(Log.delete_cursor, is_ordered=True)
    retention = _in_thread(Log.retention)
    set_retention = _in_thread(Log.set_retention, is_ordered=True)
    set_retention_rule = _in_thread(Log.set_retention_rule, is_ordered=True)
    delete_retention_rule = _in_thread(Log.delete_retention_rule, is_ordered=True)
    resume_retention_rules = _in_thread(Log.resume_retention_rules, is_ordered=True)
    trim = _in_thread(Log.trim, is_ordered=True)
    erase = _ordered_at_start(Log.erase)
    checkpoints = _in_thread(Log.checkpoints)
    put_checkpoint = _in_thread(Log.put_checkpoint)
    load_checkpoint = _in_thread(Log.load_checkpoint)
    get_checkpoint = _in_thread(Log.get_checkpoint)
    delete_checkpoint = _in_thread(Log.delete_checkpoint)

    def _run_ordered(self, producer, call):
        if self._starts:
            call.starts = frozenset(start for start, pid in self._starts.copy().items() if pid == os.getpid())
        return self._log._get_queue(producer, self._create_queue).run(call)

    async def _run_unordered(self, call):
        def run():
            call.deadline.end = max(call.deadline.end, self._progress.end)
            call.outcome = attempt(call.run)
            if is_progress(call.outcome):
                self._progress.restart()

        call.deadline = Deadline(self._log._timeout)
        future = self._threads.submit(run)
        try:
            await Completion(future).wait()
        finally:
            future.cancel()  # A call that still waits for a thread is never sent.
        return call.get_result()

    def tail(self, start: int | str | EllipsisType = ..., follow: bool = False, *, last: int | None = None,
             to: int | str | None = None, timeout: float | None = None,
             topic: TopicArgument = ..., allow_gaps: bool = False,
             key: bytes | str | EllipsisType = ...) -> AsyncGenerator[Record, None]:
        """Yields the records in order, for use with `async for`. Log.tail() describes the arguments and errors.

        This call does not block. A start such as `end` is determined in the background, at once, and before any later
        append of this AsyncLog. An append by another client at the same moment may precede the start.
        """
        resources = contextlib.ExitStack()
        reader, thread = resources.enter_context(self._open_reader())
        tail = AsyncTail(
            lambda: reader._tail_batches(start, follow, last, to, timeout, select_key(topic, key), allow_gaps),
            thread, resources.close, reader._state, follow)
        self._starts[tail.started] = os.getpid()
        tail.started.add_done_callback(self._starts.pop)
        return tail

    async def consume(self, cursor: str, handler: Callable[[Record], object], *, follow: bool = True,
                      skip_trimmed: bool = False, topic: TopicArgument = ..., allow_gaps: bool = False,
                      whole_appends: bool = False) -> None:
        """Calls `handler` for each record at least once. Log.consume() describes the arguments and errors.

        The handler runs in the calling task, and its result is awaited if it is awaitable. If the task is canceled,
        the cursor is advanced past the processed records before CancelledError is raised. During an outage, that
        takes up to the Log's timeout.
        """
        with self._open_reader() as (reader, thread):
            consumer = reader._create_consumer(cursor, handler, follow, skip_trimmed, topic, allow_gaps, whole_appends)
            try:
                # Only getting the next batch may block.
                while batch := await Completion(thread.submit(next, consumer.batches, None)).wait():
                    turn_end = time.monotonic() + TURN_S
                    for record in batch:
                        result = handler(record)
                        while inspect.isawaitable(result):
                            result = await result
                        consumer.mark_processed(record, result)

                        if time.monotonic() >= turn_end:
                            await asyncio.sleep(0)
                            turn_end = time.monotonic() + TURN_S

            except GeneratorExit:  # The event loop was abandoned, so nothing can wait any longer.
                raise
            except BaseException as error:
                reader.close()  # interrupts the thread if it is waiting for the cluster
                await Completion(thread.submit(consumer.finish, error)).wait()
                raise
            await _await_finish(thread.submit(consumer.finish, None))

    @contextlib.contextmanager
    def _open_reader(self):
        """Yields a Log and a thread for one long-running read, which could otherwise occupy all other threads."""
        reader, thread = self._log._create_reader(), Threads(1)
        self._readers.add(reader)
        try:
            yield reader, thread
        finally:
            self._readers.discard(reader)
            reader.close()
            thread.close()

    async def close(self) -> None:
        """Stops all tails and consumers, waits for the appends in progress, and closes the connections.

        A consumer stores its final position in its own task, so await that task before the program exits.
        """
        self._log._state.add("closed")
        for reader in self._readers.copy():
            reader.close()

        self._workers.close()
        self._threads.close()
        await Completion(Threads(1).submit(self._log.close)).wait()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
