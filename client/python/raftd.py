"""A client for a raftd cluster's HTTP API (docs/http.md). It needs Python 3.11 or newer and has no dependencies: copy
this file, or add its directory to PYTHONPATH.

    import raftd

    with raftd.Log("http://127.0.0.1:7301") as log:
        print(log.append("hello").last_lsn)
        for record in log.tail("first"):
            print(record.lsn, record.data)

A gateway with TLS requires a token or a client certificate, and `ca` selects the gateways to trust:

    log = raftd.Log("https://log.example.org:7301", token="raftd_...", ca="clients-ca.pem")

A program that appends an input exactly once, even if it is killed and started again, names its producer:

    with raftd.Log("http://127.0.0.1:7301", producer="import") as log, open("input.txt") as lines:
        for line in log.resume(lines):
            log.append(line)

A consumer keeps its position in a cursor, and handles each record at least once:

    for record in log.tail(log.cursor("mailer") or "first"):
        handle(record)
        log.set_cursor("mailer", record.lsn + 1, advance=True)

An append returns Committed, or raises Refused (nothing happened) or Unknown (the records may have been committed).
"""

import base64
import contextlib
import copyreg
import dataclasses
import http.client
import itertools
import json
import os
import re
import selectors
import socket
import ssl
import threading
import time
import urllib.parse
from collections.abc import Iterable, Iterator

__all__ = ["Committed", "Error", "Log", "Record", "Refused", "Unknown"]

_ATTEMPT_S = 12  # After this time without a response, the next gateway is tried. A gateway gives up after 10 s.
_STREAM_IDLE_S = 40  # A stream has a heartbeat every 15 s.
_CLOSE_S = 1  # the time that close() waits for the cluster
_PAUSE_MIN_S, _PAUSE_MAX_S = 0.05, 1.0
_LOOKUP_S, _FRESH_LOOKUP_S = 2.0, 0.1  # wait for a name without, and with, a last known address
_COMPARED_BATCHES = 1024  # The cluster remembers at most this many batches of a producer.


@dataclasses.dataclass(frozen=True)
class Record:
    """A record read from the log: its log sequence number (LSN), append time and payload."""

    lsn: int
    timestamp_ms: int  # since the Unix epoch, by the cluster's clock
    data: bytes


@dataclasses.dataclass(frozen=True)
class Committed:
    """The records are on the disks of a majority. The LSNs are None if the cluster no longer remembers them."""
    first_lsn: int | None
    last_lsn: int | None
    count: int


class Error(Exception):
    """Base class for the errors that this module reports.

    Attributes:
        code: A stable name for the error (docs/http.md).
        details: The other fields of the error response, such as `next_lsn`.
    """

    def __init__(self, code: str, message: str, hint: str | None = None, details: dict | None = None):
        super().__init__(message + (f" ({hint})" if hint else ""))
        self.code = code
        self.details = details or {}

    def __reduce__(self):
        return copyreg.__newobj__, (type(self), *self.args), self.__dict__


class Refused(Error):
    """The request had no effect and never will."""


class Unknown(Error):
    """The append may have been committed, or may be committed later. Log.resolve() finds out."""

    def __init__(self, why: str, producer: int, sequence: int, hint: str = "call Log.resolve()"):
        super().__init__("unknown_outcome", f"the outcome of the append is unknown: {why}", hint,
                         {"producer": producer, "sequence": sequence})
        self.landed: bool | None = None  # whether the append was committed, once that is known


class _NoResponse(Exception):
    def __init__(self, why: Exception, was_sent: bool):
        super().__init__(str(why) or type(why).__name__)
        self.was_sent = was_sent  # The request may have reached a gateway.
        self.why = why

    def raise_if_permanent(self):
        """Raises Refused if retrying cannot help."""
        if isinstance(self.why, ssl.SSLCertVerificationError):
            raise Refused("untrusted", f"the gateway is not trusted: {self}", "pass the cluster's clients-ca.pem as ca")
        if getattr(self.why, "reason", None) == "WRONG_VERSION_NUMBER":
            raise Refused("bad_input", "the gateway does not use TLS", "use http:// instead of https://")


_lookups = {}  # (process ID, host) -> the thread of the latest lookup; a forked child inherits no threads
_addresses = {}  # host -> the IP addresses from the last successful lookup


def _open_socket(address, timeout, *_):
    """Like socket.create_connection(), but limits the wait for the name lookup and keeps the last known addresses."""
    host, port = address

    def look_up():
        with contextlib.suppress(OSError, UnicodeError):
            _addresses[host] = [found[4][0] for found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]

    lookup = _lookups.get((os.getpid(), host))
    if lookup is None or not lookup.is_alive():
        lookup = threading.Thread(target=look_up, daemon=True)
        lookup.start()
        _lookups[os.getpid(), host] = lookup
    lookup.join(min(timeout, _FRESH_LOOKUP_S if host in _addresses else _LOOKUP_S))
    failure = OSError(f"cannot resolve {host}" + (": no response from the name server" if lookup.is_alive() else ""))
    for ip in _addresses.get(host, []):
        try:
            return socket.create_connection((ip, port), timeout)
        except OSError as reason:
            failure = reason
    raise failure


def _parse_url(text, headers):
    """Returns the parsed URL and the headers for its requests, which include any `user:password@` as Basic auth."""
    url = urllib.parse.urlsplit(text)
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ValueError(f"invalid URL {re.sub('[^/]*@', '', text)!r}: expected a URL like http://127.0.0.1:7301")
    if url.username is None:
        return url, headers
    if any(name.lower() == "authorization" for name in headers):
        raise ValueError("a URL with user:password@ cannot be combined with a token or an Authorization header")
    if url.scheme == "http" and not re.fullmatch(r"localhost|::1|127\.[\d.]+", url.hostname):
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


def _is_temporary(status):
    return status >= 500 or status == 429


def _refused(document) -> Refused:
    about = dict(document["error"])
    return Refused(about.pop("code"), about.pop("message"), about.pop("hint", None), about)


def _is_readable(sock):
    with selectors.DefaultSelector() as selector:
        selector.register(sock, selectors.EVENT_READ)
        return bool(selector.select(0))


class _Gateways:
    """The connections of one process. Thread-safe without a lock: a request owns its connection, and the shared
    containers are changed only by atomic operations."""

    def __init__(self, targets, tls, shared):
        self._targets = targets  # pairs of URL and headers
        self._tls = tls
        self._shared = shared  # Log._shared
        self._current = 0  # the index of the preferred target
        self._idle = []  # pairs of index and connection
        self._reading = set()  # the sockets of GET requests in progress

    @property
    def is_closed(self):
        return "closed" in self._shared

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
            time.sleep(min(left, _PAUSE_MIN_S))

    def check_cluster(self, value):
        """Raises Refused unless `value`, which starts with a cluster ID, is from the Log's cluster."""
        found = value[:8]
        if (expected := self._shared.setdefault("cluster", found)) != found:
            raise Refused("wrong_cluster", f"the gateway serves cluster {found} instead of {expected}",
                          "if the cluster was restored from a backup, check which records it has and create a new Log")

    def _connect(self, index, timeout):
        """Returns an idle connection that the gateway has not closed, or a new one."""
        with contextlib.suppress(IndexError):
            while True:
                idle_index, connection = self._idle.pop()
                if idle_index == index and not _is_readable(connection.sock):
                    return connection
                connection.close()
        url = self._targets[index][0]
        if url.scheme == "https":
            connection = http.client.HTTPSConnection(url.hostname, url.port, timeout=timeout, context=self._tls)
        else:
            connection = http.client.HTTPConnection(url.hostname, url.port, timeout=timeout)
        connection._create_connection = _open_socket
        connection.connect()
        return connection

    @contextlib.contextmanager
    def request(self, method, path, body, timeout, headers=None):
        """Makes one attempt and yields its response. Raises _NoResponse if the connection fails."""
        index = self._current
        url, common_headers = self._targets[index]
        connection = sock = response = None
        is_reusable = False
        try:
            connection = self._connect(index, min(timeout, _ATTEMPT_S))
            sock = connection.sock
            sock.settimeout(timeout)
            if method == "GET":
                self._reading.add(sock)
                if self.is_closed:
                    raise OSError("the Log is closed")
            connection.request(method, url.path.rstrip("/") + path, body, {**common_headers, **(headers or {})})
            response = connection.getresponse()
            if cluster := response.headers.get("Raftd-Cluster"):  # Only responses to reads have this header.
                self.check_cluster(cluster)
            yield response
            if response.status >= 500:
                self._current = (index + 1) % len(self._targets)
            is_reusable = response.isclosed() and not response.will_close and not headers
        except (OSError, http.client.HTTPException) as reason:
            self._current = (index + 1) % len(self._targets)
            raise _NoResponse(reason, was_sent=connection is not None) from reason
        finally:
            self._reading.discard(sock)
            if is_reusable and not self.is_closed:
                self._idle.append((index, connection))
            else:
                for resource in filter(None, (response, connection)):
                    resource.close()

    def call(self, method, path, query, end, body=None):
        """Repeats a request until it gets a final response, or until the time `end`. Returns the last status, the last
        document, and the number of attempts that may have had an effect without reporting it."""
        path += "?" + urllib.parse.urlencode(query, quote_via=urllib.parse.quote) if query else ""
        lost, pause = 0, _PAUSE_MIN_S
        while True:
            wait = pause
            try:
                with self.request(method, path, body, min(max(end - time.monotonic(), 0.1), _ATTEMPT_S)) as response:
                    status, document = response.status, _read_document(response)
                if not _is_temporary(status):
                    return status, document, lost
                # A proxy may respond with 503 after it has forwarded the request.
                lost += status >= 500 and not (status in (503, 507) and "schema" in document)
                if (retry_after := response.headers.get("Retry-After", "")).isdecimal():
                    wait = max(wait, int(retry_after))
            except _NoResponse as reason:
                lost += reason.was_sent
                if not lost:
                    reason.raise_if_permanent()
                status, document = 503, _error_document(
                    "unavailable",
                    f"no response from a gateway (it may be down, or the cluster may have no quorum): {reason}")
            if time.monotonic() + wait >= end:
                return status, document, lost
            self.sleep(wait)
            if self.is_closed:
                return status, document, lost
            pause = min(pause * 2, _PAUSE_MAX_S)

    def get(self, path, query, end):
        status, document, _ = self.call("GET", path, query, end)
        if status >= 300:
            raise _refused(document)
        return document

    def change(self, method, path, query, end, is_overwrite):
        """Like call(), but with a precondition, so that a delayed attempt cannot overwrite a newer change. With
        `is_overwrite`, gives up if another client has made a change after a lost attempt."""
        precondition, lost = "new", 0
        while True:
            status, document, lost_now = self.call(method, path, {**query, "precondition": precondition}, end)
            lost += lost_now if precondition != "new" else 0
            if status != 412 or "precondition" not in document["error"]:
                return status, document, lost
            if lost and is_overwrite and document["error"]["code"] == "superseded":
                return status, _error_document("superseded", "another client has made a newer change"), lost
            if time.monotonic() >= end:
                return 503, _error_document("unavailable", "the cluster did not accept the change in time"), lost
            precondition = document["error"]["precondition"]
            self.check_cluster(precondition)


def _encode(records):
    # memoryview() rejects an integer, which bytes() would turn into zeros.
    encoded = [record.encode() if isinstance(record, str) else bytes(memoryview(record)) for record in records]
    return b"".join(len(record).to_bytes(4, "big") + record for record in encoded)


class _Producer:
    """Numbers the batches of one process. Callers hold `lock`, except for send().

    An exception such as KeyboardInterrupt can arrive between any two statements. Therefore `_is_open` is cleared before
    a batch is sent and is set last, and an interrupted call makes the next one reopen the producer."""

    def __init__(self, gateways, name):
        self.lock = threading.RLock()
        self.gateways = gateways
        self._name = name
        self._state = None  # the response to the last opening, with `last_sequence` kept current
        self._is_open = False  # The next sequence number is known.
        self._fenced = None  # the refusal, once another Log has taken the name
        self._lost_openings = 0  # Each of them may have raised the epoch.
        self._unresolved = None  # the Unknown for the last batch
        self._body = b""  # the last batch

    def send(self, state, sequence, body, end, expect_lsn=None):
        query = {"format": "length", "producer": state["id"], "key": state["key"], "epoch": state["epoch"],
                 "sequence": sequence, **({} if expect_lsn is None else {"expect_lsn": expect_lsn})}
        return self.gateways.call("POST", "/v1/records", query, end, body)

    def append(self, body, expect_lsn, end):
        while True:
            if not self._is_open:
                self._open(end)
            state = self._state
            sequence = state["last_sequence"] + 1
            self._is_open, self._body = False, body
            self._unresolved = Unknown("the call was interrupted", state["id"], sequence)
            status, document, lost = self.send(state, sequence, body, end, expect_lsn)
            if status == 200 and document.get("repeated") and not lost:
                self._unresolved = None
                raise Unknown("a proxy repeated the request, or another process uses this producer", state["id"],
                              sequence, "read the log to find out")
            if status == 200:
                self._state, self._unresolved, self._is_open = {**state, "last_sequence": sequence}, None, True
                return Committed(document["first_lsn"], document["last_lsn"], document["count"])
            refusal = _refused(document)
            if lost and refusal.code != "sequence_reused":
                unknown = self._unresolved = Unknown(str(refusal), state["id"], sequence)
                if _is_temporary(status):
                    raise unknown
                with contextlib.suppress(Refused):  # The lost attempts failed too, so the refusal stands.
                    return self.resolve(unknown, end)
            else:
                self._unresolved = None
                self._is_open = status != 409  # A conflict means that `_state` is out of date.
            if refusal.code == "expired":
                self._state = None
            # Reopening shows whether this Log's own delayed opening was what fenced it.
            can_retry = refusal.code == "fenced" or (refusal.code == "expired" and not self._name)
            if not can_retry:
                raise refusal

    def resolve(self, unknown, end):
        reason = None
        try:
            if unknown.landed is None and unknown is self._unresolved:
                self._open(end)
            found = unknown.landed and self.gateways.get(f"/v1/producers/{unknown.details['producer']}",
                                                         {"sequence": unknown.details["sequence"]}, end)
        except Refused as refusal:  # This refusal says nothing about the append.
            reason = refusal
        if unknown.landed is False:
            raise Refused("never", "the append was not committed and never will be")
        if unknown.landed is None or reason:
            raise unknown from reason
        first, count = found.get("first_lsn"), found.get("count") or 0
        return Committed(first, first + count - 1 if first else None, count)

    def take_over(self, end):
        """Opens the producer, even if another Log has its name, and returns its state."""
        try:
            state = self._open(end)
        except Refused as reason:
            if reason.code not in ("fenced", "not_found"):
                raise
            self._state = self._unresolved = self._fenced = None
            state = self._open(end)
        if state["unsure"]:
            raise Refused("unsure", f"the cluster no longer knows how many records {self._name} has appended: it "
                          "dropped the producer, or was restored with --to", "read the log to find where to continue")
        return state

    def close(self):
        """Frees an anonymous producer's slot in the cluster, if a gateway responds at once."""
        state, self._is_open = self._state, False
        if state and not self._name and not self._unresolved:
            self._state = None
            with contextlib.suppress(Refused):
                self.gateways.call("DELETE", f"/v1/producers/{state['id']}",
                                   {"epoch": state["epoch"], "key": state["key"]}, time.monotonic() + _CLOSE_S)

    def _open(self, end):
        """Opens or reopens the producer, after which no earlier batch can be committed. Raises Refused with the code
        `fenced` if another Log has taken the name."""
        self._is_open = False
        if self._fenced:
            raise self._fenced
        lost = 0
        self._lost_openings += 1  # stays counted if the call is interrupted
        if self._state:
            query = {name: self._state[name] for name in ("id", "key", "epoch")}
            status, document, lost = self.gateways.call("POST", "/v1/producers", query, end)
        elif self._name:
            status, document, _ = self.gateways.change("POST", "/v1/producers", {"name": self._name}, end, False)
        else:
            status, document, _ = self.gateways.call("POST", "/v1/producers", {}, end)
        if status == 200:
            self.gateways.check_cluster(document["key"])
            if self._unresolved and self._state:
                self._unresolved.landed = document["last_sequence"] >= self._unresolved.details["sequence"]
            self._unresolved, self._state, self._lost_openings, self._is_open = None, document, 0, True
            return document
        self._lost_openings += lost - 1
        refusal = _refused(document)
        if refusal.code == "fenced":
            current = refusal.details
            if self._has_fenced_itself(current, end):
                self._state = {**self._state, "epoch": current["epoch"]}
                return self._open(end)
            # Otherwise the batch with that sequence number may be the other Log's.
            if self._unresolved and current["last_sequence"] < self._unresolved.details["sequence"]:
                self._unresolved.landed = False
            self._fenced, self._unresolved = refusal, None
        elif refusal.code == "not_found" and self._state:  # The cluster has dropped the producer.
            self._state = self._unresolved = None
            if not self._name:
                return self._open(end)
        raise refusal

    def _has_fenced_itself(self, current, end):
        """Returns True if this producer's own lost openings explain the `current` epoch and last sequence."""
        if not self._name:
            return True
        new_epochs = current["epoch"] - self._state["epoch"]
        new_batches = current["last_sequence"] - self._state["last_sequence"]
        if new_epochs > self._lost_openings or new_batches > (self._unresolved is not None):
            return False
        if new_batches:  # Sending a committed sequence number again only compares the bytes.
            state = {**self._state, "epoch": current["epoch"]}
            status, document, _ = self.send(state, current["last_sequence"], self._body, end)
            if _is_temporary(status):
                raise _refused(document)
            if status != 200:
                return False
        self._lost_openings -= new_epochs
        return True


class Log:
    """A client for one cluster.

    Threads can share a Log, and their appends are sent one at a time. A forked child gets its own connections and its
    own anonymous producer. Appending raises RuntimeError in a child whose parent has used the named producer, and in a
    signal handler that interrupted an append. An append that is interrupted, for example by KeyboardInterrupt, is
    committed before the next append or not at all.

    Args:
        *urls: One or more gateways of the cluster. `user:password@` in a URL is sent as Basic auth, for a proxy.
        producer: A name under which a program can resume after a crash. The Log that opened the name last owns it,
            and an older Log gets Refused with the code `fenced`.
        timeout: The limit for each call in seconds, including retries.
        headers: Extra headers for every request.
        token: An access token from `raftctl tls token`.
        ca: The path of the certificate authority file that is used to verify the gateways.
        certificate: The paths of client.pem and client.key, as an alternative to a token.
        cluster: The expected cluster ID. By default, the Log stays with the first cluster that it reaches.
    """

    def __init__(self, *urls: str, producer: str | None = None, timeout: float = 30, headers: dict | None = None,
                 token: str | None = None, ca: str | None = None, certificate: tuple[str, str] | None = None,
                 cluster: str | None = None):
        if not urls:
            raise ValueError("expected the URL of a gateway, like http://127.0.0.1:7301")
        headers = dict(headers or {})
        if token:
            if any(not url.startswith("https:") for url in urls):
                raise ValueError("refusing to send a token unencrypted; use https://")
            headers["Authorization"] = f"Bearer {token.strip()}"  # A token from a file ends with a newline.
        self._targets = [_parse_url(url, headers) for url in urls]
        self._tls = ssl.create_default_context(cafile=ca)
        if certificate:
            self._tls.load_cert_chain(*certificate)
        self._name = producer
        self._timeout = timeout
        # Values that are set once and that a forked child inherits: "cluster", "producer_pid" and "closed".
        self._shared = {"cluster": cluster[:8]} if cluster else {}
        self._producers = {}  # by process ID

    def close(self):
        """Ends all tails and closes the connections, after waiting for an append that another thread has in progress.
        Later calls raise ValueError, except that a tail with `follow=True` yields no records."""
        self._shared["closed"] = True
        if producer := self._producers.get(os.getpid()):
            producer.gateways.interrupt_reads()
            if not producer.lock._is_owned():
                with producer.lock:
                    producer.close()
            producer.gateways.close_idle()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def _get_producer(self):
        """Returns this process's producer, which also holds its connections."""
        if "closed" in self._shared:
            raise ValueError("the Log is closed")
        pid = os.getpid()
        return self._producers.get(pid) or self._producers.setdefault(
            pid, _Producer(_Gateways(self._targets, self._tls, self._shared), self._name))

    def _with_producer(self, action):
        """Returns action(producer, deadline), which runs under the producer's lock."""
        end = time.monotonic() + self._timeout
        producer = self._get_producer()
        if self._name and self._shared.setdefault("producer_pid", os.getpid()) != os.getpid():
            raise RuntimeError(f"producer {self._name} belongs to the parent process; create a Log with another name")
        if producer.lock._is_owned():
            raise RuntimeError("the Log was called while this thread was appending, for example by a signal handler")
        with producer.lock:
            if producer.gateways.is_closed:
                raise ValueError("the Log is closed")
            if time.monotonic() > end:
                raise Refused("busy", "timed out waiting for the appends of other threads")
            return action(producer, end)

    # Appending

    def append(self, *records: bytes | str | list | tuple, expect_lsn: int | None = None) -> Committed:
        """Appends records atomically and exactly once, and returns their position in the log.

        Args:
            *records: The records, or a single list or tuple of records. Text is encoded as UTF-8.
            expect_lsn: If set, the append succeeds only if the first record gets this LSN.

        Raises:
            Refused: Nothing was appended. The code is `condition_failed` if `expect_lsn` did not match.
            Unknown: The records may have been committed. Call resolve() to find out.
        """
        if len(records) == 1 and isinstance(records[0], list | tuple):
            records = records[0]
        if not records:
            raise ValueError("no records to append")
        body = _encode(records)
        return self._with_producer(lambda producer, end: producer.append(body, expect_lsn, end))

    def resolve(self, unknown: Unknown) -> Committed:
        """Returns Committed if the append that raised `unknown` was committed.

        Can be called before or after further appends.

        Raises:
            Refused: The append was not committed and never will be.
            Unknown: No gateway responds, the cluster has dropped the producer, or another Log has since appended
                under the same name. An `unknown` that reports a repeated request is always raised again; read the
                log to find out whether that append was committed.
        """
        return self._with_producer(lambda producer, end: producer.resolve(unknown, end))

    def landed(self) -> int:
        """Returns the number of records committed under the producer's name, and fences other users of the name.

        To continue an input, use resume() instead.

        Raises:
            Refused: With the code `unsure` if the cluster no longer knows the number.
        """
        return self._with_producer(_Producer.take_over)["records"]

    def resume(self, records: Iterable[bytes | str]) -> Iterator[bytes | str]:
        """Skips the records that were committed under the producer's name, and returns an iterator over the rest.

        Raises:
            Refused: With the code `different_input` if `records` is too short or differs from the latest committed
                batches, or `unsure` if the cluster no longer knows how many records were committed.
        """
        def take_over(producer, end):
            state = producer.take_over(end)
            found = producer.gateways.get(f"/v1/producers/{state['id']}", {"batches": _COMPARED_BATCHES}, end)
            return producer, state, [batch for batch in found["batches"] if batch["sequence"] <= state["last_sequence"]]

        producer, state, batches = self._with_producer(take_over)
        rest = iter(records)
        count = sum(1 for _ in itertools.islice(rest, state["records"] - sum(batch["count"] for batch in batches)))
        for batch in batches:
            part = list(itertools.islice(rest, batch["count"]))
            count += len(part)
            if len(part) < batch["count"]:
                break
            # Sending a committed sequence number again only compares the bytes.
            status, document, _ = producer.send(state, batch["sequence"], _encode(part),
                                                time.monotonic() + self._timeout)
            if status == 200:
                continue
            if document["error"]["code"] not in ("sequence_reused", "too_large"):
                raise _refused(document)
            raise Refused("different_input", f"the input differs at record {count - len(part) + 1} from the batch that "
                          f"was committed at LSN {batch['first_lsn']}")
        if count < state["records"]:
            raise Refused("different_input", f"the input has {count} records, but {state['records']} were committed")
        return rest

    # Reading

    def tail(self, start: int | str = "end", follow: bool = True) -> Iterator[Record]:
        """Yields records in order, without gaps or duplicates.

        Once the start is known, an outage of any length only pauses the tail. close() ends it.

        Args:
            start: An LSN, `first`, `end`, `@TIME` or a relative time such as `-2h`.
            follow: Whether to wait for new records. If False, the tail ends with the record that was last when the
                tail started.

        Raises:
            Refused: The next record was trimmed, or the cluster was restored from a backup.
            ValueError: close() interrupted a tail with `follow=False`.
        """
        try:
            yield from self._tail(start, follow)
        except (Refused, ValueError):
            if not follow or "closed" not in self._shared:
                raise

    def _tail(self, start, follow):
        last = None if follow else self._find_last_lsn()
        lsn = self._find_lsn(start)
        event_id, pause = None, _PAUSE_MIN_S
        while follow or (lsn is not None and lsn <= last):
            gateways, pid = self._get_producer().gateways, os.getpid()
            with contextlib.closing(_stream(gateways, start if lsn is None else lsn, event_id)) as events:
                for event_id, record in events:
                    if record is None:
                        continue
                    lsn, pause = record.lsn + 1, _PAUSE_MIN_S
                    yield record
                    # A forked child must not read from its parent's connection.
                    if gateways.is_closed or pid != os.getpid() or (last is not None and lsn > last):
                        break
                else:
                    gateways.sleep(pause)
                    pause = min(pause * 2, _PAUSE_MAX_S)

    def _find_last_lsn(self):
        return self._get("/v1/retention")["last_lsn"]

    def _find_lsn(self, start):
        """Converts `start` to an LSN, so that reconnecting before the first record does not move the position.
        Returns None for an absolute time that no record has reached yet."""
        if isinstance(start, int):
            return start
        end = self._find_last_lsn() + 1
        if start == "end":
            return end
        found = self._get("/v1/records", {"from": start, "count": 1, "bytes": 1})
        return found.get("lsn", None if start.startswith("@") else end)

    def _get(self, path, query=None):
        return self._get_producer().gateways.get(path, query, time.monotonic() + self._timeout)

    # Cursors: positions that the cluster keeps for consumers

    def cursors(self) -> dict[str, int]:
        """Returns the LSN of each cursor, by name."""
        return {cursor["name"]: cursor["lsn"] for cursor in self._get("/v1/cursors")["cursors"]}

    def cursor(self, name: str) -> int | None:
        """Returns the LSN of the next record for the cursor's consumer, or None if there is no such cursor."""
        return self.cursors().get(name)

    def set_cursor(self, name: str, lsn: int, advance: bool = False, hold: bool = False):
        """Creates the cursor `name` or moves it to `lsn`, the next record to read.

        Args:
            advance: If True, the cursor never moves back and keeps its current hold.
            hold: If True, the cluster keeps all records from `lsn` on. Otherwise an existing hold is removed.

        Raises:
            Refused: The cursor was not changed.
            Error: With the code `unknown_outcome` if the change may have taken effect.
        """
        flags = {flag: "true" for flag, is_set in (("advance", advance), ("hold", hold)) if is_set}
        self._change_cursor("PUT", name, {"lsn": lsn, **flags})

    def delete_cursor(self, name: str):
        """Deletes a cursor. Raises Refused, or Error with the code `unknown_outcome`."""
        self._change_cursor("DELETE", name, {})

    def _change_cursor(self, method, name, query):
        status, document, lost = self._get_producer().gateways.change(
            method, "/v1/cursors/" + urllib.parse.quote(name, safe=""), query, time.monotonic() + self._timeout,
            is_overwrite="advance" not in query)
        if status < 300 or (lost and method == "DELETE" and document["error"]["code"] == "not_found"):
            return
        if lost:
            raise Error("unknown_outcome", f"the change may have taken effect: {_refused(document)}")
        raise _refused(document)


def _stream(gateways, start, last_event_id):
    """Yields pairs of event ID and record from one connection. The record is None for an event that only has an ID.
    Returns when the caller should reconnect."""
    headers = {"Accept": "text/event-stream", **({"Last-Event-ID": last_event_id} if last_event_id else {})}
    path = "/v1/records?from=" + urllib.parse.quote(str(start))
    try:
        with gateways.request("GET", path, None, _STREAM_IDLE_S, headers) as response:
            if response.status != 200:
                document = _read_document(response)
                if not _is_temporary(response.status):
                    raise _refused(document)
                return
            if response.headers.get_content_type() != "text/event-stream":
                raise Refused("proxy", "the response is from a server that is not a raftd gateway")
            event = {}
            for line in response:
                if line not in (b"\n", b"\r\n"):
                    name, _, value = line.partition(b":")
                    event[name] = value.strip()
                    continue
                # An ID that starts with "any-" belongs to no cluster and only repeats `start`.
                if b"id" in event and b"event" not in event and not event[b"id"].startswith(b"any-"):
                    gateways.check_cluster(event_id := event[b"id"].decode())
                    yield event_id, _record(json.loads(event[b"data"])) if b"data" in event else None
                event = {}
            raise http.client.HTTPException("the gateway ended the stream")
    except _NoResponse as reason:
        reason.raise_if_permanent()


def _record(document) -> Record:
    text = document.get("data")
    data = base64.b64decode(document["data_base64"]) if text is None else text.encode()
    return Record(document["lsn"], document["timestamp_ms"], data)
