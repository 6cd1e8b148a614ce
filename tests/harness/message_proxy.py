"""A loopback proxy that drops and delays single requests and responses, of the native protocol or of HTTP."""

import contextlib
import re
import socket
import struct
import threading
import time

from tests.harness import wire
from tests.harness.cluster import TIMEOUT

FAULTS = ("lost request", "late request", "lost response", "late response")


def read_frame(file):
    head = file.read(16)
    return head and head + file.read(struct.unpack_from("<I", head)[0] - 16)


def read_http_request(file):
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (line := file.readline()):
            return b""
        head += line
    length = re.search(rb"^content-length: (\d+)", head, re.I | re.M)
    return head + file.read(int(length[1]) if length else 0)


def shut_down(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


class MessageProxy:
    """A context manager that forwards connections to `port` on loopback, and gives each request a random fault with the
    probability `chance`. A late request arrives after its client has lost the connection, so retries overtake it. The
    exit waits until all late requests have been answered."""

    def __init__(self, port, is_http, random, delay_max_s):
        self.chance = 0
        self.intercepted = threading.Event()  # set once an outage has affected a request
        self._port, self._is_http, self._random, self._delay_max_s = port, is_http, random, delay_max_s
        self._outage, self._healed = None, threading.Event()
        self._healed.set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._acceptor, self._threads = threading.Thread(target=self._accept, daemon=True), []

    def __enter__(self):
        self._acceptor.start()
        return self

    def __exit__(self, *_):
        self.heal()
        shut_down(self._listener)
        self._acceptor.join(TIMEOUT)
        self._listener.close()
        for thread in self._threads:
            thread.join(TIMEOUT)

    def begin_outage(self, fault):
        """Gives every request `fault`, and holds the late messages, until heal()."""
        self._healed.clear()
        self._outage = fault

    def heal(self):
        self._outage = None
        self._healed.set()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                thread = threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True)
                self._threads.append(thread)
                thread.start()

    def _serve(self, client):
        with (contextlib.suppress(OSError), client, client.makefile("rb") as requests,
              socket.create_connection(("127.0.0.1", self._port)) as server):
            for connection in (client, server):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if not self._is_http and not self._shake_hands(client, requests, server):
                return

            faults = []  # those that the next response gets
            responses = threading.Thread(target=self._forward_responses, args=(server, client, faults), daemon=True)
            responses.start()
            try:
                if self._forward_requests(client, requests, server, faults):
                    responses.join(1)  # A server may abandon a request whose connection closes.
            finally:
                shut_down(server)
                responses.join(TIMEOUT)

    def _shake_hands(self, client, requests, server):
        """Makes the member announce this proxy's address, because the client would otherwise connect directly."""
        if not (hello := read_frame(requests)):
            return False
        server.sendall(hello)
        kind, accept = wire.receive(server)
        own, announced = self.address.encode(), b"127.0.0.1:%d" % self._port
        assert len(own) == len(announced) and announced in accept, accept
        client.sendall(wire.frame(kind, 0, accept.replace(announced, own)))
        return True

    def _forward_requests(self, client, requests, server, faults):
        """Returns True if the last request was forwarded, but must not get a response."""
        while request := (read_http_request if self._is_http else read_frame)(requests):
            fault = self._outage
            if fault:
                self.intercepted.set()
            elif self._random.random() < self.chance:
                fault = self._random.choice(FAULTS)

            if fault == "lost request":
                return False
            if fault:
                faults.append(fault)
            if fault == "late request":
                shut_down(client)
                self._delay()

            server.sendall(request)
            if fault in ("late request", "lost response"):
                return True
        return False

    def _forward_responses(self, server, client, faults):
        with contextlib.suppress(OSError):
            while data := server.recv(1 << 16):
                fault = faults.pop(0) if faults else None
                if fault == "late response":
                    self._delay()
                elif fault:
                    break
                client.sendall(data)
        shut_down(client)

    def _delay(self):
        self._healed.wait(TIMEOUT)
        time.sleep(self._random.uniform(0, self._delay_max_s))
