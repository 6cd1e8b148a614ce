"""A loopback proxy that counts the round trips of a native client, without measuring any time.

A request is one round trip deeper than the deepest response that its client has received so far. Requests that are sent
together therefore count once, and a loop that waits for each response counts every request. Responses wait until the
client has stopped sending, because on a busy machine each could otherwise overtake the client's next request."""

import contextlib
import random
import socket
import struct
import time
from typing import BinaryIO

from tests.harness.message_proxy import MessageProxy, read_frame, shut_down

PING_STREAM = 0xFFFFFFFF
QUIET_S = 0.02  # A longer pause of the client adds one round trip.


def stream_of(frame: bytes) -> int:
    return struct.unpack_from("<I", frame, 8)[0]


class RoundTripCounter(MessageProxy):
    """A context manager that forwards connections to the member at `port`. Use one for each client process."""

    def __init__(self, port: int) -> None:
        super().__init__(port, False, random.Random(0), 0)
        self.round_trips = 0
        self.requests: list[bytes] = []
        self._depths: dict[tuple[int, int], int] = {}  # by the connection to the member and the stream
        self._quiet_at = 0.0

    def _forward_requests(self, client: socket.socket, requests: BinaryIO, server: socket.socket, faults: list) -> bool:
        while frame := read_frame(requests):
            key = id(server), stream_of(frame)
            if key not in self._depths and stream_of(frame) != PING_STREAM:
                self._depths[key] = self.round_trips + 1
                self.requests.append(frame)
                self._quiet_at = time.monotonic() + QUIET_S
            server.sendall(frame)
        return False

    def _forward_responses(self, server: socket.socket, client: socket.socket, faults: list) -> None:
        with contextlib.suppress(OSError, struct.error), server.makefile("rb") as responses:
            while frame := read_frame(responses):
                while (wait := self._quiet_at - time.monotonic()) > 0:
                    time.sleep(wait)
                self.round_trips = max(self.round_trips, self._depths.get((id(server), stream_of(frame)), 0))
                client.sendall(frame)
        shut_down(client)
