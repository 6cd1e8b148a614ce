"""Opens a connection to a gateway: parses its URL, looks up its name, connects, and verifies its certificate.

No step can hang, because each waits only as long as its Attempt allows. The thread that makes the request runs this
code, except for the lookup. _transfer.py uses the connection."""

import base64
import contextlib
import http.client
import itertools
import os
import re
import selectors
import socket
import ssl
import threading
import urllib.parse
from typing import Any, NamedTuple, cast

from ._deadline import Attempt
from ._transfer import Connection, LinkError, LinkTimeout, Selector, is_from_system

_UNSENT_BYTES_MAX = 16 << 10  # The kernel would accept megabytes, whose transfer would then look like silence.
_LOOKUP_S, _FRESH_LOOKUP_S = 2.0, 0.1  # wait for a name without, and with, a last known address
_NEXT_ADDRESS_S = 0.25  # the Connection Attempt Delay of RFC 8305

Path = str | os.PathLike[str]
_Address = tuple[int, tuple[Any, ...]]  # a family and a socket address

_lookups: dict[tuple[int, str], threading.Thread] = {}  # the latest one by process ID and host
_addresses: dict[str, list[_Address]] = {}  # by host, from the last successful lookup


class Target(NamedTuple):
    """A gateway, and the headers for its requests."""

    url: urllib.parse.SplitResult
    headers: dict[str, str]


def parse_url(text: str, headers: dict[str, str]) -> Target:
    """Returns the gateway at the URL `text`. Any `user:password@` is added to the headers as Basic auth."""
    url = urllib.parse.urlsplit(text)
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ValueError(f"invalid URL {re.sub('[^/]*@', '', text)!r}: expected a URL like http://127.0.0.1:7301")
    if url.username is None:
        return Target(url, headers)

    if any(name.lower() == "authorization" for name in headers):
        raise ValueError("a URL with user:password@ cannot be combined with a token or an Authorization header")
    if url.scheme == "http" and not re.fullmatch(r"localhost\.?|::1|127\.[\d.]+", url.hostname):
        raise ValueError(f"refusing to send a password to {url.hostname} unencrypted; use https://")

    credentials = urllib.parse.unquote_to_bytes(f"{url.username}:{url.password or ''}")
    return Target(url, {**headers, "Authorization": "Basic " + base64.b64encode(credentials).decode()})


class TlsContext:
    """Provides an SSLContext with the current contents of the certificate files, which may be renewed at any time."""

    _loaded: tuple[object, ssl.SSLContext]  # the versions of the files, and the context

    def __init__(self, ca: Path | None, certificate: tuple[Path, Path] | None) -> None:
        self._ca = ca
        self._certificate: tuple[Any, ...] = tuple(certificate or ())
        self._load(None)

    def _load(self, loaded_versions: object) -> None:
        files = [os.stat(path) for path in (self._ca, *self._certificate[:2]) if path]
        versions = [(file.st_ino, file.st_size, file.st_ctime_ns) for file in files]
        if versions == loaded_versions:
            return

        # The default flags differ between versions of Python. Like raftctl and curl, these accept an intermediate
        # authority without its root, and a certificate that lacks extensions which RFC 5280 requires.
        context = ssl.create_default_context(cafile=self._ca)
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
        if self._certificate:
            context.load_cert_chain(*self._certificate)
        self._loaded = versions, context

    def get(self) -> ssl.SSLContext:
        try:
            self._load(self._loaded[0])
        except OSError as reason:  # Files that are being replaced leave the previous context in use.
            if not is_from_system(reason):
                raise
        return self._loaded[1]


def connect(url: urllib.parse.SplitResult, tls: TlsContext, attempt: Attempt) -> Connection:
    """Returns a connection whose socket does not block, or raises LinkError. Each step restarts `attempt`."""
    host = url.hostname or ""
    if url.scheme == "http":
        client = http.client.HTTPConnection(host, url.port or 80)
        return Connection(client, _connect_to_any(_look_up(host, client.port, attempt), attempt), url.netloc)

    # A certificate has no trailing dot, but the lookup needs it.
    context = tls.get()
    client = http.client.HTTPSConnection(host.removesuffix("."), url.port or 443, context=context)
    connection = Connection(client, _connect_to_any(_look_up(host, client.port, attempt), attempt), url.netloc)
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(connection.close)
        try:
            connection.sock = context.wrap_socket(connection.sock, server_hostname=client.host,
                                                  do_handshake_on_connect=False)
        except OSError as reason:
            if not is_from_system(reason):
                raise
            raise LinkError(reason) from reason

        attempt.restart()
        connection.shake_hands(attempt)
        on_failure.pop_all()
    return connection


def _look_up(host: str, port: int, attempt: Attempt) -> list[_Address]:
    """Returns the addresses of `host` in alternating families, or the last known ones if the lookup is slow."""
    def run() -> None:
        with contextlib.suppress(OSError, UnicodeError):
            families: dict[int, list[_Address]] = {}
            for family, *_, found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
                families.setdefault(family, []).append((family, found))
            _addresses[host] = [pair for pairs in itertools.zip_longest(*families.values()) for pair in pairs if pair]

    # getaddrinfo() has no timeout, so it runs in a thread. A lookup that hangs is not started a second time.
    lookup = _lookups.get((os.getpid(), host))
    if lookup is None or not lookup.is_alive():
        lookup = threading.Thread(target=run, daemon=True)
        lookup.start()
        _lookups[os.getpid(), host] = lookup

    lookup.join(min(attempt.timeout, _FRESH_LOOKUP_S if host in _addresses else _LOOKUP_S))
    if host not in _addresses:
        raise LinkError(f"cannot resolve {host}" + (": no response from the name server" if lookup.is_alive() else ""))
    return [(family, (ip, port, *rest)) for family, (ip, _, *rest) in _addresses[host]]


def _connect_to_any(addresses: list[_Address], attempt: Attempt) -> socket.socket:
    """Returns the first socket that connects. Earlier attempts stay open while the next address is tried (RFC 8305)."""
    failure = None
    with Selector() as selector, contextlib.ExitStack() as sockets:
        while addresses or selector.get_map():
            if addresses:
                try:
                    selector.register(_start_connecting(addresses.pop(0), sockets), selectors.EVENT_WRITE)
                except OSError as reason:
                    if not is_from_system(reason):
                        raise
                    failure = reason
                    continue
                attempt.restart()

            if ready := selector.select(min(attempt.get_left(), _NEXT_ADDRESS_S)):
                sock = cast(socket.socket, selector.unregister(ready[0][0].fileobj).fileobj)
                if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    failure = OSError(code, os.strerror(code))
                    continue
                sock = socket.socket(fileno=sock.detach())  # `sockets` closes the others.
                sock.setblocking(False)
                return sock

            if attempt.is_stopped() or (not addresses and attempt.get_left() <= 0):
                raise LinkTimeout
    raise LinkError(failure) from failure


def _start_connecting(address: _Address, sockets: contextlib.ExitStack) -> socket.socket:
    sock = sockets.enter_context(socket.socket(address[0]))
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(AttributeError, OSError):  # Not every system has this option.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES_MAX)

    with contextlib.suppress(BlockingIOError, InterruptedError):
        sock.connect(address[1])
    return sock
