"""The client for asyncio."""

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import threading
import time
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine
from types import EllipsisType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, cast

from ._appends import Append
from ._calls import Action, attempt, is_progress
from ._deadline import Deadline
from ._lanes import LANES_MAX, CallQueue
from ._log import Log
from ._producer import keep_unknown
from ._types import Erased, Record, Topic

_P = ParamSpec("_P")
_T = TypeVar("_T")
_TURN_S = 0.002  # A reader whose records have already arrived lets other tasks run after this time.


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
        def wake():
            for call in calls:
                if not call.waiter.done():
                    call.waiter.set_result(None)

        with contextlib.suppress(RuntimeError):  # The event loop may be closed.
            calls[-1].waiter.get_loop().call_soon_threadsafe(wake)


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


def _start_daemon(action: Callable[[], _T]) -> concurrent.futures.Future[_T]:
    """Runs `action` in a thread that, unlike the thread of an executor, does not keep the interpreter from exiting."""
    future: concurrent.futures.Future[_T] = concurrent.futures.Future()

    def run() -> None:
        try:
            future.set_result(action())
        except Exception as error:
            future.set_exception(error)

    future.set_running_or_notify_cancel()
    threading.Thread(target=run, daemon=True).start()
    return future


async def _unbatch(batches, thread):
    """Yields the records of `batches`. Only getting the next batch may block, so only that runs in `thread`."""
    while batch := await asyncio.wrap_future(thread.submit(next, batches, None)):
        turn_end = time.monotonic() + _TURN_S
        for record in batch:
            yield record
            if time.monotonic() >= turn_end:
                await asyncio.sleep(0)
                turn_end = time.monotonic() + _TURN_S


class AsyncLog:
    """A client for asyncio. It takes the arguments of Log, and runs a Log in worker threads.

    Canceling tail() or consume() closes its connection. Canceling any other call returns immediately, but a request
    that has started continues until it ends or times out. A canceled append is therefore committed before the next
    append or not at all. Use an AsyncLog in one event loop, and do not use it in a forked child.

    Concurrent appends to one topic are committed in the order of the calls, as are all appends of a named producer.
    An append with `expect_lsn`, and a change of a topic, a cursor or the retention, waits for all earlier appends.

    Each active tail or consumer uses one thread, and receives its records in batches. Within a batch, other tasks run
    and a cancellation is noticed about every 2 ms, and whenever the caller awaits something.
    """

    def __init__(self, *urls: str, **options: Any) -> None:
        self._log = Log(*urls, **options)
        self._workers = concurrent.futures.ThreadPoolExecutor(LANES_MAX)  # for the ordered calls
        self._create_queue = functools.partial(_TaskQueue, self._workers)

        # The loop's default executor could be occupied by work whose progress this object cannot see.
        self._threads = concurrent.futures.ThreadPoolExecutor()  # for the other calls
        self._progress = Deadline(self._log._timeout)  # restarted by each of them that makes progress

        self._readers: set[Log] = set()
        self._starts: set[concurrent.futures.Future[Any]] = set()  # the tails that are determining their start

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
            call.starts = frozenset(self._starts.copy())
        return self._log._get_queue(producer, self._create_queue).run(call)

    async def _run_unordered(self, call):
        def run():
            call.deadline.end = max(call.deadline.end, self._progress.end)
            call.outcome = attempt(call.run)
            if is_progress(call.outcome):
                self._progress.restart()

        call.deadline = Deadline(self._log._timeout)
        await asyncio.wrap_future(self._threads.submit(run))
        return call.get_result()

    def tail(self, start: int | str | EllipsisType = ..., follow: bool = False, *, last: int | None = None,
             to: int | str | None = None, timeout: float | None = None,
             topic: str | Topic | None = None, allow_gaps: bool = False) -> AsyncGenerator[Record, None]:
        """Yields the records in order, for use with `async for`. Log.tail() describes the arguments and errors.

        This call does not block. A start such as `end` is determined in the background, at once, and before any later
        append of this AsyncLog. An append by another client at the same moment may precede the start.
        """
        resources = contextlib.ExitStack()
        reader, thread = resources.enter_context(self._open_reader())
        # Nothing cancels this call if the program ends before the iteration begins.
        started = _start_daemon(lambda: reader._tail_batches(start, follow, last, to, timeout, topic, allow_gaps))
        self._starts.add(started)
        started.add_done_callback(self._starts.discard)

        async def iterate() -> AsyncGenerator[Record, None]:
            with resources:
                batches = await asyncio.wrap_future(started)
                records = _unbatch((reader._while_open(batch, follow) for batch in batches), thread)
                try:
                    async for record in records:
                        yield record
                finally:
                    await records.aclose()
                    with contextlib.suppress(RuntimeError):  # The interpreter may be exiting.
                        thread.submit(batches.close)

        iterator = iterate()
        weakref.finalize(iterator, resources.close)  # in case the iteration never begins
        return iterator

    async def consume(self, cursor: str, handler: Callable[[Record], object], *, follow: bool = True,
                      skip_trimmed: bool = False, topic: str | Topic | None = None, allow_gaps: bool = False) -> None:
        """Calls `handler` for each record at least once. Log.consume() describes the arguments and errors.

        The handler runs in the calling task, and its result is awaited if it is awaitable. If the task is canceled,
        the cursor is advanced past the processed records before CancelledError is raised. During an outage, that
        takes up to the Log's timeout.
        """
        with self._open_reader() as (reader, thread):
            consumer = reader._create_consumer(cursor, handler, follow, skip_trimmed, topic, allow_gaps)
            try:
                async for record in _unbatch(consumer.batches, thread):
                    result = handler(record)
                    while inspect.isawaitable(result):
                        result = await result
                    consumer.mark_processed(record, result)
            except BaseException as error:
                reader.close()  # interrupts the thread if it is waiting for a record
                await asyncio.shield(asyncio.wrap_future(thread.submit(consumer.finish, error)))
                raise
            await asyncio.wrap_future(thread.submit(consumer.finish, None))

    @contextlib.contextmanager
    def _open_reader(self):
        """Yields a Log and a thread for one long-running read, which could otherwise exhaust the default executor."""
        reader, thread = self._log._create_reader(), concurrent.futures.ThreadPoolExecutor(1)
        self._readers.add(reader)
        try:
            yield reader, thread
        finally:
            self._readers.discard(reader)
            reader.close()
            thread.shutdown(wait=False)

    async def close(self) -> None:
        """Stops all tails and consumers, waits for the appends in progress, and closes the connections.

        A consumer stores its final position in its own task, so await that task before the program exits.
        """
        self._log._state.add("closed")
        for reader in self._readers.copy():
            reader.close()

        self._workers.shutdown(wait=False)
        self._threads.shutdown(wait=False)
        await asyncio.to_thread(self._log.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
