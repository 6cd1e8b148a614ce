"""Moves the bytes of one request and its response over a socket that does not block.

Every failure of the network becomes a LinkError here or in _dial.py. The rest of the package never catches OSError,
which a signal handler may have raised to end the call. The thread that makes the request runs this code."""

import http.client
import io
import selectors
import socket
import ssl
import time
import types
from collections.abc import Callable
from typing import Any, cast

from ._deadline import Attempt

BLOCK_BYTES = 64 << 10  # A body is sent, and a stream is read and parsed, in blocks of at most this size.
_TLS_EVENTS: dict[type, int] = {ssl.SSLWantReadError: selectors.EVENT_READ,
                                ssl.SSLWantWriteError: selectors.EVENT_WRITE}
# poll() needs fewer system calls than the default selector.
Selector: type[selectors.BaseSelector] = getattr(selectors, "PollSelector", selectors.SelectSelector)
Check = Callable[[float], None]

active_at: dict[str, float] = {}  # a gateway's host and port -> when a transfer of any Log last advanced after a wait


class LinkError(Exception):
    """A gateway cannot be used. If the system has reported the failure, its OSError is the cause."""


class LinkTimeout(LinkError):
    def __init__(self) -> None:
        super().__init__("timed out")


LINK_ERRORS = LinkError, http.client.HTTPException


def is_from_system(error: OSError) -> bool:
    """Returns False if a signal handler has raised `error` during a call that does not block."""
    return error.errno is not None or isinstance(error, ssl.SSLError)


def is_ready(sock: socket.socket, event: int = selectors.EVENT_READ, wait: float = 0) -> bool:
    with Selector() as selector:
        selector.register(sock, event)
        return bool(selector.select(wait))


class Transfer:
    """Sends a request to the gateway at `address` and receives its response. The bytes extend `attempt`, and
    LinkTimeout is raised when it expires. While no bytes arrive, check(seconds of silence) is called every `period`,
    and raises LinkError to give up."""

    def __init__(self, sock: socket.socket, address: str, attempt: Attempt, check: Check | None = None,
                 period: float = 1.0) -> None:
        self._sock, self._address, self._attempt, self._check, self._period = sock, address, attempt, check, period

    def attach(self, connection: Any) -> None:
        """Makes the HTTPConnection `connection` use this object for its next request."""
        connection.send, connection.response_class = self._send, self._make_response

    def shake_hands(self) -> None:
        """Completes the handshake of a TLS socket."""
        def step(_: memoryview) -> int:
            cast(ssl.SSLSocket, self._sock).do_handshake()
            return 0

        self._run(step, memoryview(b""), selectors.EVENT_READ, None)

    def _send(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[self._run(self._sock.send, rest[:BLOCK_BYTES], selectors.EVENT_WRITE, None):]

    def _make_response(self, sock: socket.socket, **options: Any) -> http.client.HTTPResponse:
        raw = _Reader(sock, lambda buffer: self._run(sock.recv_into, buffer, selectors.EVENT_READ, self._check))
        reader = io.BufferedReader(raw)
        source: Any = types.SimpleNamespace(makefile=lambda _: reader)
        return http.client.HTTPResponse(source, **options)

    def _run(self, operation: Callable[[memoryview], int], buffer: memoryview, event: int, check: Check | None) -> int:
        """Returns operation(buffer), which is a number of bytes, as soon as the operation does not block."""
        start, has_waited = time.monotonic(), False
        while True:
            try:
                count = operation(buffer)
                break
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError) as reason:
                awaited = _TLS_EVENTS.get(type(reason), event)
            except OSError as reason:
                if not is_from_system(reason):
                    raise
                raise LinkError(reason) from reason

            now, left = time.monotonic(), self._attempt.get_left()
            if left <= 0 or self._attempt.is_stopped():
                raise LinkTimeout
            if check and left > self._period:
                check(now - start)
            is_ready(self._sock, awaited, now + min(left, self._period) - time.monotonic())
            has_waited = True

        self._attempt.extend(count)
        if has_waited and count:  # Otherwise the bytes may only have entered or left a buffer.
            active_at[self._address] = time.monotonic()
        return count


class _Reader(io.RawIOBase):
    def __init__(self, sock: socket.socket, readinto: Callable[[Any], int]) -> None:
        self.readinto = readinto  # type: ignore[assignment]  # A method would cost another call for each block.
        self._file = sock.makefile("rb", buffering=0)  # keeps the socket open if http.client closes the connection

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        self._file.close()
        super().close()
