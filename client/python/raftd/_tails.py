"""The iterators that tail() returns, which hand out the records of the batches that a Log has read.

Only close() or its bound ends a tail normally. A plain generator does not fit, because it reports its end after any
exception has passed through it, which makes an interrupted read look complete."""

import asyncio
import collections
import contextlib
import inspect
import os
import time
import weakref
from collections.abc import AsyncGenerator, Callable, Container, Generator
from typing import Any, NoReturn

from ._threads import Completion, Threads
from ._types import Record

TURN_S = 0.002  # A reader whose records have already arrived lets other tasks run after this time.

Batches = Generator[list[Record], None, None]


class _Records:
    """The records that have arrived, and how the tail has ended. `log_state` has "closed" once the Log is closed."""

    def __init__(self, log_state: Container[str], follow: bool) -> None:
        self._log_state, self._follow = log_state, follow
        self._pending: collections.deque[Record] = collections.deque()
        self._is_ended = False
        self._failure = ""  # the exception that has ended the tail

    def _release(self) -> None:
        raise NotImplementedError

    def _needs_batch(self) -> bool:
        """Returns False if the tail has ended normally. Is called if no pending record may be returned."""
        if self._failure:
            raise RuntimeError(f"the tail was ended by {self._failure}; call tail() again to continue")
        if self._pending and not self._follow:
            raise ValueError("the Log is closed")
        self._pending.clear()
        return not self._is_ended

    def _end(self, error: BaseException | None = None) -> None:
        if error is not None and not self._is_ended and not isinstance(error, GeneratorExit):
            self._failure = repr(error)
        self._is_ended = True
        self._pending.clear()
        self._release()

    def _throw(self, kind: Any, value: Any, traceback: Any) -> NoReturn:
        error = value if isinstance(value, BaseException) else kind
        if not isinstance(error, BaseException):
            error = kind() if value is None else kind(value)
        self._end(error)
        raise error.with_traceback(traceback or error.__traceback__)


class Tail(_Records, Generator[Record, None, None]):
    """The iterator of Log.tail()."""

    def __init__(self, batches: Batches, log_state: Container[str], follow: bool) -> None:
        super().__init__(log_state, follow)
        self._batches = batches

    def _check_idle(self) -> None:
        """Only Log.close() can interrupt a wait, so a request to end the tail meanwhile must not appear to succeed."""
        if inspect.getgeneratorstate(self._batches) == inspect.GEN_RUNNING:
            raise ValueError("the tail is waiting for a record; to interrupt it, close the Log")

    def __next__(self) -> Record:
        try:
            while not self._pending or "closed" in self._log_state:
                if not self._needs_batch():
                    break
                if (batch := next(self._batches, None)) is None:
                    self._end()
                else:
                    self._pending.extend(batch)
            else:
                return self._pending.popleft()
        except BaseException as error:
            self._end(error)
            raise
        raise StopIteration

    def send(self, _: None) -> Record:
        return next(self)

    def throw(self, kind: Any, value: Any = None, traceback: Any = None) -> NoReturn:
        self._check_idle()
        self._throw(kind, value, traceback)

    def _release(self) -> None:
        with contextlib.suppress(ValueError):  # Another thread may be waiting for a batch.
            self._batches.close()


class AsyncTail(_Records, AsyncGenerator[Record, None]):
    """The iterator of AsyncLog.tail(). It calls start() and reads the batches in `thread`, and calls release() when it
    has ended or is no longer referenced. A wait that is canceled leaves its batch to the next one."""

    def __init__(self, start: Callable[[], Batches], thread: Threads, release: Callable[[], None],
                 log_state: Container[str], follow: bool) -> None:
        super().__init__(log_state, follow)
        self.started = started = thread.submit(start)
        self._fetch = lambda: Completion(thread.submit(lambda: next(started.result(), None)))
        self._batch: Completion[list[Record] | None] | None = None
        self._pid, self._is_waiting, self._turn_end = os.getpid(), False, 0.0

        def finalize() -> None:
            with contextlib.suppress(RuntimeError):  # The interpreter may be exiting.
                thread.submit(lambda: started.result().close())
            release()

        self._finalize = weakref.finalize(self, finalize)

    async def __anext__(self) -> Record:
        if self._is_waiting:
            raise RuntimeError("another task is already waiting for the next record of this tail")
        try:
            self._is_waiting = True
            if self._pending and time.monotonic() >= self._turn_end:
                await asyncio.sleep(0)
                self._turn_end = time.monotonic() + TURN_S

            while not self._pending or "closed" in self._log_state:
                if not self._needs_batch():
                    break
                self._accept(await self._request_batch().wait())
            else:
                return self._pending.popleft()

        except (asyncio.CancelledError, GeneratorExit):
            raise
        except BaseException as error:
            self._end(error)
            raise
        finally:
            self._is_waiting = False
            del self  # The traceback of a canceled task must not keep the connection open.
        raise StopAsyncIteration

    def _request_batch(self) -> Completion[list[Record] | None]:
        if self._pid != os.getpid():
            raise RuntimeError("the tail belongs to the parent process; call tail() again in the child")
        self._batch = self._batch or self._fetch()
        return self._batch

    def _accept(self, batch: list[Record] | None) -> None:
        self._batch, self._turn_end = None, time.monotonic() + TURN_S
        if batch is None:
            self._end()
        elif not self._is_ended:
            self._pending.extend(batch)

    async def asend(self, _: None) -> Record:
        return await anext(self)

    async def athrow(self, kind: Any, value: Any = None, traceback: Any = None) -> NoReturn:
        self._throw(kind, value, traceback)

    def _release(self) -> None:
        self._finalize()
