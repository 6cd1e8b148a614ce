"""Moves the bytes of one request and its response over a socket that does not block.

Every failure of the network becomes a LinkError here or in _dial.py. The rest of the package never catches OSError,
which a signal handler may have raised to end the call. The thread that makes the request runs this code."""

import http.client
import io
import select
import selectors
import socket
import ssl
import time
import types
from collections.abc import Callable
from typing import cast

from ._deadline import Attempt

BLOCK_BYTES = 64 << 10  # A body is sent, and a stream is read and parsed, in blocks of at most this size.
_TLS_EVENTS: dict[type, int] = {ssl.SSLWantReadError: selectors.EVENT_READ,
                                ssl.SSLWantWriteError: selectors.EVENT_WRITE}
# poll() needs fewer system calls than the default selector.
Selector: type[selectors.BaseSelector] = getattr(selectors, "PollSelector", selectors.SelectSelector)
_HAS_POLL = hasattr(select, "poll")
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
    """Waits until `sock` is ready for `event`. A selector would take several times as long as the system call."""
    is_read = event == selectors.EVENT_READ
    if not _HAS_POLL:
        return any(select.select([sock] * is_read, [sock] * (not is_read), [], max(wait, 0)))

    poll = select.poll()
    poll.register(sock, select.POLLIN if is_read else select.POLLOUT)
    return bool(poll.poll(wait * 1000 if wait > 0 else 0))


class Connection:
    """Exchanges requests and responses with the gateway at `address`, one at a time. This object owns `sock`, and
    `client` only formats and parses the messages."""

    def __init__(self, client: http.client.HTTPConnection, sock: socket.socket, address: str) -> None:
        self.sock, self._client, self._address = sock, client, address
        self._attempt: Attempt
        self._check: Check | None = None
        self._period = 1.0

    def close(self) -> None:
        self.sock.close()

    def shake_hands(self, attempt: Attempt) -> None:
        """Completes the handshake of a TLS socket."""
        def step(_: memoryview) -> int:
            cast(ssl.SSLSocket, self.sock).do_handshake()
            return 0

        self._attempt = attempt
        self._run(step, memoryview(b""), selectors.EVENT_READ, None)

    def exchange(self, method: str, target: str, body: bytes | None, headers: dict[str, str], attempt: Attempt,
                 check: Check | None = None, period: float = 1.0) -> http.client.HTTPResponse:
        """Sends a request and returns its response, whose body has yet to be read. The bytes extend `attempt`, and
        LinkTimeout is raised when it expires. While no bytes arrive, check(seconds of silence) is called every
        `period`, and raises LinkError to give up."""
        self._attempt, self._check, self._period = attempt, check, period

        # http.client gets a stand-in for the socket, which it would close before the body of a last response is read.
        parts: list[bytes] = []
        self._client.sock = types.SimpleNamespace(sendall=parts.append, makefile=self._open_input, close=lambda: None)
        self._client.request(method, target, body, headers)

        # A small request is sent at once, so that the gateway does not wake up for its headers alone.
        for part in parts if len(body or b"") > BLOCK_BYTES else [b"".join(parts)]:
            rest = memoryview(part)
            while rest:
                rest = rest[self._run(self.sock.send, rest[:BLOCK_BYTES], selectors.EVENT_WRITE, None):]
        return self._client.getresponse()

    def _open_input(self, _: str) -> io.BufferedReader:
        raw = _Input()
        raw.readinto = self._receive  # type: ignore[assignment]  # A method would cost another call for each block.
        return io.BufferedReader(raw)

    def _receive(self, buffer: memoryview) -> int:
        return self._run(self.sock.recv_into, buffer, selectors.EVENT_READ, self._check)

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
            is_ready(self.sock, awaited, now + min(left, self._period) - time.monotonic())
            has_waited = True

        self._attempt.extend(count)
        if has_waited and count:  # Otherwise the bytes may only have entered or left a buffer.
            active_at[self._address] = time.monotonic()
        return count


class _Input(io.RawIOBase):
    def readable(self) -> bool:
        return True
