"""HTTP requests to the gateways, with connection reuse, retries and failover."""

import base64
import binascii
import contextlib
import http.client
import io
import itertools
import json
import math
import os
import re
import selectors
import signal
import socket
import ssl
import threading
import time
import traceback
import types
import urllib.parse

from ._deadline import Attempt, Deadline
from ._identity import CLUSTER_HEADER, Answer, Identity, OtherCluster
from ._types import Error, Record, Refused

_ATTEMPT_S = 12  # The next gateway is tried after this time. A gateway gives up after 10 s without progress.
_SLOW_FAILURES_MAX = 3  # Repeating a transfer is not progress, so only this many failed ones prolong a call.
_STREAM_IDLE_S = 40  # A stream has a heartbeat every 15 s.
_SILENCE_S = 1.0  # After this time without a byte, a gateway has as long again to respond to a health check.
_MONITORED_BYTES_MAX = 64 << 10  # On a slow link, a larger body looks like silence and also delays the health check.
_UNSENT_BYTES_MAX = 16 << 10  # The kernel would accept megabytes, whose transfer would then look like silence.
_BLOCK_BYTES = 64 << 10  # A body is sent, and a stream is read and parsed, in blocks of at most this size.
_RECORD_EVENT = re.compile(rb"id: (?!any-).*\ndata: ")  # the start of a record's event, as a gateway writes it
PAUSE_MIN_S, PAUSE_MAX_S = 0.05, 1.0
TEMPORARY_CODES = ("unavailable", "busy", "disk_full", "disk_failed", "unknown_outcome")
_LOOKUP_S, _FRESH_LOOKUP_S = 2.0, 0.1  # wait for a name without, and with, a last known address
_NEXT_ADDRESS_S = 0.25  # the Connection Attempt Delay of RFC 8305
_TLS_EVENTS = {ssl.SSLWantReadError: selectors.EVENT_READ, ssl.SSLWantWriteError: selectors.EVENT_WRITE}
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)  # needs fewer system calls than the default


class _NoResponse(Exception):
    def __init__(self, why: Exception, address: str, was_sent: bool):
        super().__init__(f"{address}: {str(why) or type(why).__name__}")
        self.was_sent = was_sent  # The request may have reached a gateway.
        self.why = why

    def raise_if_permanent(self):
        """Raises Refused if retrying cannot help."""
        if isinstance(self.why, ssl.SSLCertVerificationError):
            raise Refused("untrusted", f"the gateway is not trusted: {self}",
                          "pass the cluster's clients-ca.pem or ca.crt as ca")
        if getattr(self.why, "reason", None) == "WRONG_VERSION_NUMBER":
            raise Refused("bad_input", "the gateway does not use TLS", "use http:// instead of https://")


def _is_from_signal_handler(error):
    """Returns True if a signal handler raised `error`, whose type may be that of a network failure, like TimeoutError.

    A handler is recognized by its code or, if it is wrapped or was replaced, by the interrupted frame that it received.
    """
    handlers = {getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()}
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for interrupted, frame in zip(frames, frames[1:]):
        values = [item for value in frame.f_locals.values() for item in (value if type(value) is tuple else [value])]
        if frame.f_code in handlers or any(value is interrupted for value in values):
            return True
    return False


_lookups = {}  # (process ID, host) -> the thread of the latest lookup; a forked child inherits no threads
_addresses = {}  # host -> pairs of family and socket address from the last successful lookup
_active_at = {}  # a gateway's host and port -> when a transfer of any Log last advanced after it had to wait


def _open_socket(address, timeout, *_):
    """Like socket.create_connection(), but limits the wait for the name lookup and keeps the last known addresses."""
    host, port = address

    def look_up():
        with contextlib.suppress(OSError, UnicodeError):
            families = {}
            for family, *_, found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
                families.setdefault(family, []).append((family, found))
            _addresses[host] = [pair for pairs in itertools.zip_longest(*families.values()) for pair in pairs if pair]

    # getaddrinfo() has no timeout, so it runs in a thread. A lookup that hangs is not started a second time.
    lookup = _lookups.get((os.getpid(), host))
    if lookup is None or not lookup.is_alive():
        lookup = threading.Thread(target=look_up, daemon=True)
        lookup.start()
        _lookups[os.getpid(), host] = lookup
    lookup.join(min(timeout, _FRESH_LOOKUP_S if host in _addresses else _LOOKUP_S))
    if host not in _addresses:
        raise OSError(f"cannot resolve {host}" + (": no response from the name server" if lookup.is_alive() else ""))

    sock = _connect_to_any([(family, (ip, port, *rest)) for family, (ip, _, *rest) in _addresses[host]], timeout)
    sock.settimeout(timeout)
    with contextlib.suppress(AttributeError, OSError):  # Not every system has this option.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES_MAX)
    return sock


def _connect_to_any(addresses, timeout):
    """Returns the first socket that connects. Earlier attempts stay open while the next address is tried (RFC 8305)."""
    failure = None
    with _Selector() as selector, contextlib.ExitStack() as sockets:
        while addresses or selector.get_map():
            try:
                if addresses:
                    family, address = addresses.pop(0)
                    sock = sockets.enter_context(socket.socket(family))
                    sock.setblocking(False)
                    with contextlib.suppress(BlockingIOError, InterruptedError):
                        sock.connect(address)
                    selector.register(sock, selectors.EVENT_WRITE)
                    end = time.monotonic() + timeout

                ready = selector.select(min(timeout, _NEXT_ADDRESS_S) if addresses else end - time.monotonic())
                if ready:
                    sock = selector.unregister(ready[0][0].fileobj).fileobj
                    if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                        raise OSError(code, os.strerror(code))
                    return socket.socket(fileno=sock.detach())  # `sockets` closes the others.

            except OSError as reason:
                if _is_from_signal_handler(reason):
                    raise
                failure = reason
            else:
                if not addresses:
                    raise TimeoutError("timed out")
    raise failure


def parse_url(text, headers):
    """Returns the parsed URL and the headers for its requests, which include any `user:password@` as Basic auth."""
    url = urllib.parse.urlsplit(text)
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ValueError(f"invalid URL {re.sub('[^/]*@', '', text)!r}: expected a URL like http://127.0.0.1:7301")
    if url.username is None:
        return url, headers

    if any(name.lower() == "authorization" for name in headers):
        raise ValueError("a URL with user:password@ cannot be combined with a token or an Authorization header")
    if url.scheme == "http" and not re.fullmatch(r"localhost\.?|::1|127\.[\d.]+", url.hostname):
        raise ValueError(f"refusing to send a password to {url.hostname} unencrypted; use https://")

    credentials = urllib.parse.unquote_to_bytes(f"{url.username}:{url.password or ''}")
    return url, {**headers, "Authorization": "Basic " + base64.b64encode(credentials).decode()}


def _error_document(code, message):
    return {"error": {"code": code, "message": message}}


def _read_document(response):
    """Returns the JSON document of a response. An error that a proxy generated becomes a document without `schema`."""
    body = response.read()
    with contextlib.suppress(ValueError):
        document = json.loads(body.partition(b"\n")[0])
        if isinstance(document, dict) and "schema" in document and (response.status < 300) != ("error" in document):
            return document

    if response.status == 204 or (not body and response.headers.get_content_type() == "application/x-ndjson"):
        return {}

    message = f"HTTP status {response.status} {response.reason} from a server that is not a raftd gateway"
    if response.status < 300:
        raise http.client.HTTPException(message)
    codes = {401: "denied", 403: "denied", 407: "denied", 413: "too_large", 429: "busy"}
    return _error_document(codes.get(response.status, "unavailable" if response.status >= 500 else "proxy"), message)


def read_bytes(response):
    """Returns the `data` and `headers` of a successful binary response, or the document of an error response."""
    if response.status != 200:
        return _read_document(response)
    if not any(name.lower().startswith("raftd-") for name in response.headers):
        raise http.client.HTTPException("the response is from a server that is not a raftd gateway")
    return {"data": response.read(), "headers": response.headers}


def is_temporary(status):
    return status >= 500 or status == 429


def refusal_from(document) -> Refused:
    about = dict(document["error"])
    if "gap_lsn" in about:  # The gateway's hint cannot name the argument.
        about["hint"] = "pass allow_gaps=True to tail() or consume() to skip deleted records"
    return Refused(about.pop("code"), about.pop("message"), about.pop("hint", None), about)


def settle(method, status, document, lost):
    """Returns the document of a change that has succeeded, or raises its error. `lost` attempts may have taken effect
    without a response. The rule is that of the C++ client (docs/internals/design.md#lost-attempts)."""
    if status < 300:
        return document
    refusal = refusal_from(document)
    if refusal.code == "unknown_outcome":
        raise Error(refusal.code, str(refusal))
    if not lost:
        raise refusal
    if method == "DELETE" and refusal.code in ("not_found", "no_topic"):
        return {}
    raise Error("unknown_outcome", f"the change may have taken effect: {refusal}")


def _is_ready(sock, event=selectors.EVENT_READ, wait=0):
    with _Selector() as selector:
        selector.register(sock, event)
        return bool(selector.select(wait))


class _Transfer:
    """Sends a request to the gateway at `address` and receives its response. The bytes extend `attempt`, and
    TimeoutError is raised when it expires. While no bytes arrive, check(seconds of silence) is called every _SILENCE_S,
    and raises OSError to give up."""

    def __init__(self, sock, address, attempt, check=None):
        self._sock, self._address, self._attempt, self._check = sock, address, attempt, check

    def attach(self, connection):
        """Makes `connection` use this object for its next request."""
        self._sock.settimeout(0)
        connection.send, connection.response_class = self._send, self._make_response

    def _send(self, data):
        rest = memoryview(data)
        while rest:
            rest = rest[self._run(self._sock.send, rest[:_BLOCK_BYTES], selectors.EVENT_WRITE, None):]

    def _make_response(self, sock, **options):
        raw = _Reader(sock, lambda buffer: self._run(sock.recv_into, buffer, selectors.EVENT_READ, self._check))
        reader = io.BufferedReader(raw)
        return http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda _: reader), **options)

    def _run(self, operation, buffer, event, check):
        """Returns operation(buffer), which is a number of bytes, as soon as the operation does not block."""
        start, has_waited = time.monotonic(), False
        while True:
            try:
                count = operation(buffer)
                break
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError) as reason:
                awaited = _TLS_EVENTS.get(type(reason), event)

            now, left = time.monotonic(), self._attempt.get_left()
            if left <= 0:
                raise TimeoutError("timed out")
            if check and left > _SILENCE_S:
                check(now - start)
            _is_ready(self._sock, awaited, now + min(left, _SILENCE_S) - time.monotonic())
            has_waited = True

        self._attempt.extend(count)
        if has_waited and count:  # Otherwise the bytes may only have entered or left a buffer.
            _active_at[self._address] = time.monotonic()
        return count


class _Reader(io.RawIOBase):
    def __init__(self, sock, readinto):
        self.readinto = readinto
        self._file = sock.makefile("rb", buffering=0)  # keeps the socket open if http.client closes the connection

    def readable(self):
        return True

    def close(self):
        self._file.close()
        super().close()


class TlsContext:
    """Provides an SSLContext with the current contents of the certificate files, which may be renewed at any time."""

    def __init__(self, ca, certificate):
        self._ca = ca
        self._certificate = tuple(certificate or ())
        self._loaded = None, None  # the versions of the files, and the context
        self._load()

    def _load(self):
        files = [os.stat(path) for path in (self._ca, *self._certificate[:2]) if path]
        versions = [(file.st_ino, file.st_size, file.st_ctime_ns) for file in files]
        if versions != self._loaded[0]:
            context = ssl.create_default_context(cafile=self._ca)
            if self._certificate:
                context.load_cert_chain(*self._certificate)
            self._loaded = versions, context

    def get(self):
        with contextlib.suppress(OSError):  # Files that are being replaced leave the previous context in use.
            self._load()
        return self._loaded[1]


class Gateways:
    """The connections of one process. Thread-safe without a lock: a request owns its connection, and the shared
    containers are changed only by atomic operations."""

    def __init__(self, targets, tls, shared, state):
        self._targets = targets  # pairs of URL and headers
        self._tls = tls
        self._shared = shared  # Log._shared
        self._state = state  # Log._state
        self._addresses = [url.netloc.rpartition("@")[2] for url, _ in targets]  # without passwords
        self.identity = Identity(self._addresses, shared)
        self._current = shared.get("target", 0)  # the index of the preferred target
        self._hung = set()  # the indexes of targets that have failed a health check since their last request began
        self._response_s = 0.0  # the duration of the latest response, or a lower bound after a timeout
        self._idle = []  # pairs of index and connection
        self._reading = set()  # the sockets of GET requests in progress

    @property
    def is_closed(self):
        return "closed" in self._state

    def interrupt_reads(self):
        for sock in self._reading.copy():
            with contextlib.suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)  # SSLSocket.shutdown() is not thread-safe.

    def close_idle(self):
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop()[1].close()

    def sleep(self, seconds):
        """Sleeps, but returns early once the Log is closed."""
        end = time.monotonic() + seconds
        while not self.is_closed and (left := end - time.monotonic()) > 0:
            time.sleep(min(left, PAUSE_MIN_S))

    def _connect(self, index, timeout):
        """Returns an idle connection that the gateway has not closed, or a new one."""
        with contextlib.suppress(IndexError):
            while True:
                idle_index, connection = self._idle.pop()
                if idle_index == index and not _is_ready(connection.sock):
                    return connection
                connection.close()

        url, timeout = self._targets[index][0], max(timeout, 0.001)
        if url.scheme == "https":
            # A certificate has no trailing dot, but the lookup below needs it.
            connection = http.client.HTTPSConnection(url.hostname.removesuffix("."), url.port or 443,
                                                     timeout=timeout, context=self._tls.get())
        else:
            connection = http.client.HTTPConnection(url.hostname, url.port or 80, timeout=timeout)

        connection._create_connection = lambda address, *rest: _open_socket((url.hostname, address[1]), *rest)
        connection.connect()
        return connection

    def _get_patience(self):
        """Returns how long a gateway may take to accept a connection or to respond to a health check. The time follows
        the latest response and doubles with each timeout, so that a slow link does not make all gateways unusable."""
        if len(self._targets) == 1:
            return _ATTEMPT_S
        return min(max(_SILENCE_S, 2 * self._response_s), _ATTEMPT_S)

    def get_share(self, timeout):
        """Returns the part of `timeout` that one attempt may use. A gateway that hangs must leave time for others."""
        return timeout / min(len(self._targets), 3)

    def _check_health(self, index, get_timeout, keeps_connection=True):
        """Makes a health check, and returns its response."""
        url, headers = self._targets[index]
        start = time.monotonic()
        connection = self._connect(index, get_timeout())
        try:
            _Transfer(connection.sock, url.netloc, Attempt(get_timeout())).attach(connection)

            connection.request("GET", url.path.rstrip("/") + "/healthz", headers=headers)
            with connection.getresponse() as response:  # Any status will do, because a proxy may deny the path.
                response.read()

            self._response_s = time.monotonic() - start
            if keeps_connection and not response.will_close and not self.is_closed:
                self._idle.append((index, connection))
                connection = None
        finally:
            if connection:
                connection.close()
        return response

    def _compare_gateways(self, attempt):
        """Compares the gateways' clusters, unless another thread has done that meanwhile."""
        def ask(index):
            response = self._check_health(index, lambda: timeout, keeps_connection=index == self._current)
            return Answer(response.status, response.headers.get(CLUSTER_HEADER))

        with self.identity.get_lock():
            attempt.restart()
            timeout = min(attempt.get_left(), self._get_patience())
            if self.identity.needs_comparison():
                self._current = self.identity.compare(ask, self._current, timeout)
        attempt.restart()

    def _is_isolated(self, index, get_timeout, change):
        """Makes a health check, and returns True if the gateway is cut off from the cluster. Extends `change`, which is
        an Attempt or None, if the gateway reports that a slow commit advances."""
        response = self._check_health(index, get_timeout)
        if change and "Raftd-Advancing" in response.headers:
            change.extend_for_commit()
        return "Raftd-Isolated" in response.headers

    def _check_alive(self, index, sock, silence_s, is_stream, change):
        """Raises OSError if the gateway hangs while `sock` is silent. Only a second connection can tell that from a
        slow request or an idle stream, because the kernel keeps the connections of a paused process open.

        A stream also leaves a gateway that is cut off from the cluster. Any other request waits for the gateway's
        error, which tells whether the request had an effect."""
        if index in self._hung:
            raise ConnectionError("the gateway stopped responding")
        if silence_s < _SILENCE_S:
            return

        start = time.monotonic()
        try:
            is_isolated = self._is_isolated(index, self._get_patience, change)
        except (OSError, http.client.HTTPException) as reason:
            if _is_from_signal_handler(reason):
                raise
            # The response may have arrived during the check, or another transfer may be saturating the link.
            if _is_ready(sock) or _active_at.get(self._targets[index][0].netloc, start) > start:
                return
            self._hung.add(index)
            raise

        if is_stream and is_isolated:
            raise ConnectionError("the gateway is cut off from the cluster")

    def _restart_if_alive(self, index, attempt, silence_s):
        """Keeps waiting for a working gateway, which is silent while the cluster replicates a large body. A failed
        check only lets `attempt` expire, because the end of the body may still be ahead of the check on the link."""
        try:
            if silence_s >= _SILENCE_S and not self._is_isolated(index, attempt.get_left, attempt):
                attempt.restart()
        except (OSError, http.client.HTTPException) as reason:
            if _is_from_signal_handler(reason):
                raise

    def _extend_if_advancing(self, index, change, silence_s):
        """Keeps waiting for a change that is behind a slow commit. A failed check only lets `change` expire."""
        try:
            if silence_s >= _SILENCE_S:
                self._is_isolated(index, change.get_left, change)
        except (OSError, http.client.HTTPException) as reason:
            if _is_from_signal_handler(reason):
                raise

    def _choose_check(self, index, sock, attempt, method, body, is_stream):
        """Returns the `check` for a _Transfer."""
        if len(body or b"") > _MONITORED_BYTES_MAX:
            return lambda silence_s: self._restart_if_alive(index, attempt, silence_s)
        change = attempt if method != "GET" else None
        if len(self._targets) == 1:
            return change and (lambda silence_s: self._extend_if_advancing(index, change, silence_s))
        self._hung.discard(index)
        return lambda silence_s: self._check_alive(index, sock, silence_s, is_stream, change)

    @contextlib.contextmanager
    def request(self, method, path, body, attempt, headers=None):
        """Makes one attempt and yields its response. Raises _NoResponse if the connection fails."""
        index = self._current
        connection = sock = response = None
        is_reusable, start = False, time.monotonic()

        try:
            if self.identity.needs_comparison():
                self._compare_gateways(attempt)
                index, start = self._current, time.monotonic()

            url, common_headers = self._targets[index]
            connection = self._connect(index, min(attempt.get_left(), self._get_patience()))
            sock = connection.sock
            attempt.restart()
            check = self._choose_check(index, sock, attempt, method, body, is_stream=bool(headers))
            _Transfer(sock, url.netloc, attempt, check).attach(connection)

            # close() ends a read by shutting its socket down. The check comes second, so that no close() is missed.
            if method == "GET":
                self._reading.add(sock)
                if self.is_closed:
                    raise OSError("the Log is closed")

            connection.request(method, url.path.rstrip("/") + path, body,
                               {**common_headers, **self.identity.get_headers(), **(headers or {})})
            response = connection.getresponse()
            self._response_s = time.monotonic() - start

            self.identity.check_response(index, response.status, response.headers.get(CLUSTER_HEADER))
            if response.status < 500:
                self._shared["target"] = index  # A new reader must not wait for a gateway that is known to hang.

            yield response
            if response.status >= 500:
                self._current = (index + 1) % len(self._targets)
            is_reusable = response.isclosed() and not response.will_close and not headers

        except (OSError, http.client.HTTPException) as reason:
            if _is_from_signal_handler(reason):
                raise
            self._current = (index + 1) % len(self._targets)
            if isinstance(reason, TimeoutError):
                self._response_s = self._get_patience()
            was_sent = connection is not None and not isinstance(reason, OtherCluster)
            raise _NoResponse(reason, self._addresses[index], was_sent) from reason

        finally:
            self._reading.discard(sock)
            if is_reusable and not self.is_closed:
                self._idle.append((index, connection))
            else:
                for resource in filter(None, (response, connection)):
                    resource.close()

    def call(self, method, path, query, deadline, body=None, read=_read_document, is_repeatable=True):
        """Repeats a request until it gets a final response, or until `deadline`. Returns the last status, the last
        document, and the number of attempts that may have had an effect without reporting it. A request that is
        not repeatable gets no attempt after such a one."""
        path += "?" + urllib.parse.urlencode(query, quote_via=urllib.parse.quote) if query else ""
        lost, slow_failures, pause = 0, 0, PAUSE_MIN_S
        share_s, attempt_s = self.get_share(deadline.get_left()), _ATTEMPT_S
        unextended = Deadline(deadline.get_left())

        while True:
            wait, transfer_s = pause, deadline.clock.transfer_s
            attempt = Attempt(min(share_s, attempt_s), deadline, duration_min=0.1)
            try:
                with self.request(method, path, body, attempt) as response:
                    status, document = response.status, read(response)
                if not is_temporary(status):
                    return status, document, lost

                # A proxy may respond with 503 after it has forwarded the request.
                lost += status >= 500 and not (status in (503, 507) and "schema" in document)
                if (retry_after := response.headers.get("Retry-After", "")).isdecimal():
                    wait = max(wait, int(retry_after))

            except _NoResponse as reason:
                lost += reason.was_sent
                if not lost:
                    reason.raise_if_permanent()
                if reason.was_sent and attempt.get_left() <= 0:  # The request may be waiting behind large batches.
                    attempt_s *= 2
                cause = " (the gateway may be down, or the cluster may have no quorum)" if reason.was_sent else ""
                status, document = 503, _error_document("unavailable", f"no response from {reason}{cause}")

            if lost and not is_repeatable:
                return status, document, lost
            slow_failures += deadline.clock.transfer_s - transfer_s > PAUSE_MAX_S
            if (deadline if slow_failures < _SLOW_FAILURES_MAX else unextended).get_left() <= wait:
                return status, document, lost

            self.sleep(wait)
            if self.is_closed:
                return status, document, lost
            pause = min(pause * 2, PAUSE_MAX_S)

    def get(self, path, query, deadline, read=_read_document):
        status, document, _ = self.call("GET", path, query, deadline, read=read)
        if status >= 300:
            raise refusal_from(document)
        return document

    def change(self, method, path, query, deadline, body=None):
        """Returns settle() of a change that needs no precondition."""
        return settle(method, *self.call(method, path, query, deadline, body))

    def call_with_precondition(self, method, path, query, deadline, is_overwrite):
        """Like call(), but with a precondition, so that a delayed attempt cannot overwrite a newer change. With
        `is_overwrite`, gives up if another client has made a change after a lost attempt."""
        precondition, lost = "new", 0
        # The gateway responds to `new` with a precondition and changes nothing, so such an attempt is never lost.
        while True:
            status, document, lost_now = self.call(method, path, {**query, "precondition": precondition}, deadline)
            lost += lost_now if precondition != "new" else 0
            if status != 412 or not document["error"].get("precondition"):
                return status, document, lost

            if lost and is_overwrite and document["error"]["code"] == "superseded":
                return status, _error_document("superseded", "another client has made a newer change"), lost
            if deadline.get_left() <= 0:
                return 503, _error_document("unavailable", "the cluster did not accept the change in time"), lost

            precondition = document["error"]["precondition"]
            self.identity.check_value(precondition)


def stream(gateways, start, last_event_id, deadline=None, query=None):
    """Yields pairs of event ID and batch from one connection. A batch is a nonempty list of records that arrived
    together, and has the ID of its last record. An event that only has an ID yields None as its batch, and a gap or a
    report of progress yields the next number. Both are None if the stream has reached a bound in `query`. Returns when
    the caller should reconnect, or at `deadline`, which only the bytes of an incomplete event extend."""
    deadline = deadline or Deadline(math.inf)
    attempt = Attempt(min(gateways.get_share(deadline.timeout), _STREAM_IDLE_S), deadline)
    transfer_s = deadline.clock.transfer_s
    headers = {"Accept": "text/event-stream", **({"Last-Event-ID": last_event_id} if last_event_id else {})}
    path = "/v1/records?" + urllib.parse.urlencode({"from": start, **(query or {})}, quote_via=urllib.parse.quote)

    try:
        with gateways.request("GET", path, None, attempt, headers) as response:
            if response.status != 200:
                document = _read_document(response)
                if not is_temporary(response.status):
                    raise refusal_from(document)
                return
            if response.headers.get_content_type() != "text/event-stream":
                raise Refused("proxy", "the response is from a server that is not a raftd gateway")

            for events in _split_events(response):
                deadline.clock.transfer_s = transfer_s  # A heartbeat must not extend the wait for a record.
                for event_id, item in _parse_events(events):
                    if event_id:
                        gateways.identity.check_value(event_id)
                    yield event_id, item
                attempt.restart()
            raise http.client.HTTPException("the gateway ended the stream")
    except _NoResponse as reason:
        reason.raise_if_permanent()


def _split_events(response):
    """Yields the complete events of an event stream in lists, as soon as they have arrived."""
    pending = bytearray()
    while block := response.read1(_BLOCK_BYTES):
        pending += block
        if b"\n" not in block:  # A large record must not be searched again for each of its blocks.
            continue

        text = pending.replace(b"\r\n", b"\n") if b"\r" in pending else pending
        *events, rest = bytes(text).split(b"\n\n")
        pending = bytearray(rest)
        if events:
            yield events


def _parse_fields(event):
    return {name: value.strip() for name, _, value in (line.partition(b":") for line in event.split(b"\n"))}


def _parse_events(events):
    """Yields the pairs that stream() describes. Consecutive records are decoded as one JSON array, which is faster."""
    for is_record, group in itertools.groupby(events, lambda event: bool(_RECORD_EVENT.match(event))):
        run = list(group)
        if is_record:
            documents = json.loads(b"[%b]" % b",".join([event.partition(b"\ndata: ")[2] for event in run]))
            yield _parse_fields(run[-1])[b"id"].decode(), list(map(parse_record, documents))
            continue

        for event in map(_parse_fields, run):
            if event.get(b"") == b"end":
                yield None, None
            if event.get(b"event") == b"progress":
                progress = json.loads(event[b"data"])
                yield event[b"id"].decode(), progress.get("next_lsn") or progress["next_position"]
            if event.get(b"event") == b"gap":
                yield event[b"id"].decode(), json.loads(event[b"data"])["gap"]["last_lsn"] + 1
            # An ID that starts with "any-" belongs to no cluster and only repeats `start`.
            if b"id" in event and b"event" not in event and not event[b"id"].startswith(b"any-"):
                yield event[b"id"].decode(), [parse_record(json.loads(event[b"data"]))] if b"data" in event else None


def _get_bytes(document, name, base64_name):
    """Returns the field `name` or its Base64 variant as bytes, or None if it is null or absent."""
    if (text := document.get(name)) is not None:
        return text.encode()
    encoded = document.get(base64_name)
    return None if encoded is None else binascii.a2b_base64(encoded)


def _parse_header(header):
    name = _get_bytes(header, "name", "name_base64")
    return name.decode(errors="surrogateescape"), _get_bytes(header, "value", "value_base64")


def parse_record(document) -> Record:
    headers = tuple(map(_parse_header, document["headers"])) if "headers" in document else ()
    # The constructor of a frozen dataclass makes a call for each field, which would slow a tail down by a fifth.
    record = object.__new__(Record)
    object.__setattr__(record, "__dict__", {
        "lsn": document["lsn"], "timestamp_ms": document["timestamp_ms"],
        "data": _get_bytes(document, "data", "data_base64") or b"", "topic": document.get("topic"),
        "position": document.get("position"), "key": _get_bytes(document, "key", "key_base64"),
        "headers": None if document.get("headers_omitted") else headers,
        "is_tombstone": document.get("tombstone", False)})
    return record
