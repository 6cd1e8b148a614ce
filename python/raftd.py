"""The log of a raftd cluster, over HTTP (docs/http.md). One file, for Python 3.11 and newer, that needs nothing else:
copy it, or put its folder into PYTHONPATH.

    import raftd

    log = raftd.Log("http://127.0.0.1:7301")
    print(log.append("hello").last_lsn)
    for record in log.tail("first"):
        print(record.lsn, record.data)

A gate with TLS wants a token, or a client's certificate, and `ca` says which gates to trust:

    log = raftd.Log("https://log.example.org:7301", token="raftd_...", ca="clients-ca.pem")

An append has one of three outcomes: it returns Committed, or raises Refused (nothing happened) or Unknown (it may have
landed). A Log is for one thread at a time.
"""

import base64
import contextlib
import dataclasses
import http.client
import json
import os
import secrets
import socket
import ssl
import threading
import time
import urllib.parse
from collections.abc import Iterator

__all__ = ["Committed", "Error", "Log", "Record", "Refused", "Unknown"]

_ATTEMPT_S = 10  # then another gate is tried
_SILENCE_S = 40  # of a stream, which has a comment every 15 s
_PAUSE_MAX_S = 1.0
_LOOKUP_S, _FRESH_LOOKUP_S = 2.0, 0.1  # wait for a name without, and with, a last known address
_LATE_S = 60  # a request without an answer may be carried out for so long, by a gate that was paused


@dataclasses.dataclass(frozen=True)
class Record:
    lsn: int
    timestamp_ms: int  # since 1970, by the cluster's time
    data: bytes


@dataclasses.dataclass(frozen=True)
class Committed:
    """A majority has it on disk. LSNs are None only if an old batch was asked about, and no more is remembered."""
    first_lsn: int | None
    last_lsn: int | None
    count: int


class Error(Exception):
    """`code` is a stable word (docs/http.md), `details` has the other fields of the answer, such as `next_lsn`."""

    def __init__(self, code: str, message: str, hint: str | None = None, details: dict | None = None):
        super().__init__(message + (f" ({hint})" if hint else ""))
        self.code = code
        self.details = details or {}


class Refused(Error):
    """Nothing happened, and nothing of it will."""


class Unknown(Error):
    """The append may have landed, or may yet land. Log.resolve() settles it."""

    def __init__(self, why: str, producer: int, sequence: int):
        super().__init__("unknown_outcome", f"the append may have landed or not: {why}", "Log.resolve() settles it",
                         {"producer": producer, "sequence": sequence})
        self.landed: bool | None = None  # once that is settled


class _NoAnswer(Exception):
    def __init__(self, why: Exception, sent: bool):
        super().__init__(str(why) or type(why).__name__)
        self.sent = sent  # all or a part of the request
        self.why = why

    def check(self):
        """Raises Refused if it is no use to try again. Requires: nothing was sent."""
        if isinstance(self.why, ssl.SSLCertVerificationError):
            raise Refused("untrusted", f"the gate isn't trusted: {self}", "ca=FILE is the cluster's clients-ca.pem")
        if getattr(self.why, "reason", None) == "WRONG_VERSION_NUMBER":
            raise Refused("bad_input", "the gate speaks plain HTTP", "ask for http:// and not https://")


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
        except OSError as why:
            failure = why
    raise failure


class _Gates:
    """One connection, to any gate that answers."""

    def __init__(self, urls, headers, tls):
        self._urls = [urllib.parse.urlsplit(url) for url in urls]
        for url in self._urls:
            if url.scheme not in ("http", "https") or not url.hostname:
                raise ValueError(f"{url.geturl()!r} is no address like http://127.0.0.1:7301")
        self._headers = headers
        self._tls = tls
        self._connection = None

    def connect(self, timeout):
        url = self._urls[0]
        if url.scheme == "https":
            connection = http.client.HTTPSConnection(url.hostname, url.port, timeout=timeout, context=self._tls)
        else:
            connection = http.client.HTTPConnection(url.hostname, url.port, timeout=timeout)
        connection._create_connection = _open_socket
        try:
            connection.connect()
        except OSError as why:
            self.leave()
            raise _NoAnswer(why, sent=False) from why
        return connection

    def request(self, connection, method, path, body=None, headers=None):
        connection.request(method, self._urls[0].path.rstrip("/") + path, body, {**self._headers, **(headers or {})})
        return connection.getresponse()

    def close(self):
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def leave(self):
        """The next connection is to the next gate."""
        self.close()
        self._urls.append(self._urls.pop(0))

    def ask(self, method, path, body, timeout):
        """(status, what the JSON says, seconds to wait before the next try) of one attempt."""
        if self._connection is None:
            self._connection = self.connect(timeout)
        self._connection.sock.settimeout(timeout)
        try:
            answer = self.request(self._connection, method, path, body)
            text = answer.read()
            found = answer.status, json.loads(text) if text else {}, int(answer.headers.get("Retry-After") or 0)
        except (OSError, http.client.HTTPException, ValueError) as why:
            self.leave()
            raise _NoAnswer(why, sent=True) from why
        except BaseException:  # interrupted: the answer may still come, and belongs to nobody
            self.leave()
            raise
        if answer.status >= 500:  # another may do better
            self.leave()
        elif answer.will_close:
            self.close()
        return found


def _refused(document) -> Refused:
    about = dict(document.get("error") or {"code": "unavailable", "message": "the gate gave no reason"})
    return Refused(about.pop("code"), about.pop("message"), about.pop("hint", None), about)


class Log:
    """`urls`: one or more gates of the same cluster; any of them will do.

    `producer`: a name under which appends go on after a crash of this program. The Log that opened it last has it; an
    older one is refused from then on, with the code `fenced`. Only within a minute of an opening that got no answer,
    the older one may take that for its own, and has the name again. Without a name, one is made up.
    `timeout`: seconds for one call, over all attempts. `headers`: sent with each request, for a proxy that wants some.
    `token`: from `raftctl tls token`. `certificate`: instead of a token, the files client.pem, client.key.
    `ca`: a file with the authority that signed the gates' certificates, clients-ca.pem.
    """

    def __init__(self, *urls: str, producer: str | None = None, timeout: float = 30, headers: dict | None = None,
                 token: str | None = None, ca: str | None = None, certificate: tuple[str, str] | None = None):
        if not urls:
            raise ValueError("the address of a gate is missing, like http://127.0.0.1:7301")
        headers = dict(headers or {})
        if token:
            if any(not url.startswith("https:") for url in urls):
                raise ValueError("a token belongs to https:// only: others could read it on its way")
            headers["Authorization"] = f"Bearer {token.strip()}"  # read from a file, it ends with a newline
        tls = ssl.create_default_context(cafile=ca)
        if certificate:
            tls.load_cert_chain(*certificate)
        self._gates = _Gates(urls, headers, tls)
        self._name = producer or "python-" + secrets.token_hex(8)
        self._timeout = timeout
        self._made_up = producer is None  # then nobody else opens it
        self._producer = None  # as the cluster knows it
        self._is_open = False  # else it is to be opened, or opened again, before the next batch
        self._fenced = None  # why it stays closed: another Log has this name now
        self._lost = 0  # openings without an answer: each may raise the epoch, even after another one has succeeded,
        self._late_until = 0.0  # until this time
        self._unsettled = None  # the last Unknown: of this producer
        self._body = b""  # its batch

    def close(self):
        self._gates.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    # Appending

    def append(self, *records: bytes | str, expect_lsn: int | None = None) -> Committed:
        """All of them or none, one after the other, exactly once. Text is encoded as UTF-8.

        `expect_lsn`: only if the first record gets this LSN; else Refused with the code `condition_failed`.
        Raises Refused or Unknown. Without an answer, the same batch is sent again, through any gate; it has a number,
        by which the cluster knows it.
        """
        if not records:
            raise ValueError("there is no record to append")
        # bytes(17) would be 17 zeros.
        batch = [record.encode() if isinstance(record, str) else bytes(memoryview(record)) for record in records]
        body = b"".join(len(record).to_bytes(4, "big") + record for record in batch)
        return self._land(body, expect_lsn, time.monotonic() + self._timeout)

    def _land(self, body, expect_lsn, end):
        if not self._is_open:
            self._open(end)
        elif time.monotonic() >= self._late_until:
            self._lost = 0
        producer = self._producer
        sequence = producer["last_sequence"] + 1
        # Whatever ends this call, even Ctrl-C: without a clear outcome the next batch can't know its number.
        self._is_open, self._body = False, body
        self._unsettled = Unknown("this call was interrupted", producer["id"], sequence)
        status, answer, doubt = self._send(producer, sequence, end, expect_lsn)
        if status == 200:
            self._producer, self._is_open, self._unsettled = {**producer, "last_sequence": sequence}, True, None
            return Committed(answer["first_lsn"], answer["last_lsn"], answer["count"])
        refusal = _refused(answer)
        unknown = self._unsettled = Unknown(str(refusal), producer["id"], sequence) if doubt else None
        if refusal.code == "fenced":  # perhaps by a late opening of this very Log: to open it again tells
            with contextlib.suppress(Refused):  # it didn't land, and won't
                if unknown:
                    return self._resolve(unknown, end)
            return self._land(body, expect_lsn, end)
        if refusal.code == "expired":
            self._producer = self._unsettled = None
        if unknown:
            raise unknown
        self._is_open = self._producer is not None  # its number is still free
        raise refusal

    def _send(self, producer, sequence, end, expect_lsn=None):
        query = {"format": "length", "producer": producer["id"], "epoch": producer["epoch"], "sequence": sequence}
        if expect_lsn is not None:
            query["expect_lsn"] = expect_lsn
        return self._insist("POST", "/v1/records", query, self._body, end)

    def resolve(self, unknown: Unknown) -> Committed:
        """What became of an append: Committed, or Refused is raised, and it will never land. Raises `unknown` itself
        while no gate can say, if the cluster has forgotten that producer, and if another Log has appended under its
        name since. Call it before or after further appends.
        """
        return self._resolve(unknown, time.monotonic() + self._timeout)

    def _resolve(self, unknown, end):
        why = None
        try:
            if unknown.landed is None and unknown is self._unsettled:
                self._open(end)
            found = unknown.landed and self._get(f"/v1/producers/{unknown.details['producer']}",
                                                 sequence=unknown.details["sequence"])
        except Refused as refusal:  # the question was refused, not the append
            why = refusal
        if unknown.landed is False:
            raise Refused("never", "the append didn't land, and won't")
        if unknown.landed is None or why:
            raise unknown from why
        first, count = found.get("first_lsn"), found.get("count") or 0
        return Committed(first, first + count - 1 if first else None, count)

    def landed(self) -> int:
        """How many records have landed under this producer's name, so that a program that was killed knows where to go
        on. Fences others of that name."""
        end = time.monotonic() + self._timeout
        try:
            return self._open(end)["records"]
        except Refused as why:
            if why.code not in ("fenced", "not_found"):
                raise
        self._producer = self._fenced = None  # opened by its name alone, it is taken from another
        return self._open(end)["records"]

    def _open(self, end):
        """Opened again, a producer has no batch under way any more: all that will ever land has landed. If another Log
        has opened it since, that one keeps it, and `fenced` is raised."""
        if self._fenced:
            raise self._fenced
        query = {"name": self._name}
        if self._producer:
            query |= {"id": self._producer["id"], "epoch": self._producer["epoch"]}
        self._lost += 1  # until it is answered, whatever ends this call
        status, answer, lost = self._insist("POST", "/v1/producers", query, None, end)
        self._lost += lost - 1
        if status == 200:
            if self._producer:
                self._lost = 0  # they wanted an epoch that is over
            if self._unsettled:
                self._unsettled.landed = answer["last_sequence"] >= self._unsettled.details["sequence"]
            self._producer, self._is_open, self._unsettled = answer, True, None
            self._late_until = time.monotonic() + _LATE_S
            return answer
        refusal = _refused(answer)
        if refusal.code == "fenced":
            now = refusal.details
            if self._was_own(now, end):
                self._producer = {**self._producer, "epoch": now["epoch"]}
                return self._open(end)
            if self._unsettled and now["last_sequence"] < self._unsettled.details["sequence"]:
                self._unsettled.landed = False  # else its number may be that of another's batch
            self._fenced, self._unsettled = refusal, None
        elif refusal.code == "not_found":  # forgotten by the cluster
            self._producer = self._unsettled = None
        raise refusal

    def _was_own(self, now, end):
        """Whether it was this Log that raised the epoch, by openings whose answers were lost."""
        if self._made_up:
            return True
        risen = now["epoch"] - self._producer["epoch"]
        landed = now["last_sequence"] - self._producer["last_sequence"]
        if risen > self._lost or landed > (self._unsettled is not None):
            return False
        if landed:  # the batch in doubt, or another's: sent again, it can't land twice, and the answer tells
            status, answer, _ = self._send({**self._producer, "epoch": now["epoch"]}, now["last_sequence"], end)
            if status >= 500 or status == 429:
                raise _refused(answer)
            if status != 200:
                return False
        self._lost -= risen
        return True

    # Reading

    def tail(self, start: int | str = "end", follow: bool = True) -> Iterator[Record]:
        """Records in order, without gap or repetition, from `start` on: an LSN, `first`, `end`, `@TIME` or `-2h`.

        Outages of any length only pause it. `follow=False` ends after the last record there was when it began.
        Raises Refused if records that come next were trimmed, or if the cluster was restored from a backup.
        """
        last = None if follow else self._last()
        lsn = self._place(start)
        event_id = None
        pause = 0.05
        while last is None or lsn <= last:
            try:
                for event_id, record in self._stream(lsn, event_id):
                    lsn = record.lsn + 1
                    pause = 0.05
                    yield record
                    if last is not None and lsn > last:
                        return
            except _NoAnswer as why:
                why.check()
            time.sleep(pause)
            pause = min(pause * 2, _PAUSE_MAX_S)

    def _stream(self, lsn, event_id):
        headers = {"Accept": "text/event-stream"}
        if event_id:
            headers["Last-Event-ID"] = event_id  # tells a restored cluster from the one that it was
        with contextlib.closing(self._gates.connect(_SILENCE_S)) as connection:
            try:
                answer = self._gates.request(connection, "GET", f"/v1/records?from={lsn}", headers=headers)
                if answer.status != 200:
                    document = json.loads(answer.read())
                    if answer.status >= 500:
                        self._gates.leave()
                    if answer.status >= 500 or answer.status == 429:
                        return
                    raise _refused(document)
                for line in answer:
                    if line.startswith(b"id: "):
                        event_id = line[4:].strip().decode()
                    elif line.startswith(b"data: ") and line.endswith(b"\n"):
                        yield event_id, _record(json.loads(line[6:]))
                self._gates.leave()  # a gateway that cannot serve the stream sends an empty stream
            except (OSError, http.client.HTTPException, ValueError) as why:
                self._gates.leave()
                raise _NoAnswer(why, sent=True) from why

    def _last(self):
        return self._get("/v1/retention")["last_lsn"]

    def _place(self, start):
        """As an LSN, so that a stream that breaks before its first record begins at the same place again."""
        if isinstance(start, int):
            return start
        end = self._last() + 1
        if start == "end":
            return end
        # Not all that there is: the first line is enough.
        found = self._get("/v1/records", **{"from": start, "count": 1, "bytes": 1})
        return found["lsn"] if found else end

    # Cursors: positions that the cluster keeps for readers

    def cursors(self) -> dict[str, int]:
        return {one["name"]: one["lsn"] for one in self._get("/v1/cursors")["cursors"]}

    def cursor(self, name: str) -> int | None:
        """The next record that its reader wants; None: there is no such cursor."""
        return self.cursors().get(name)

    def set_cursor(self, name: str, lsn: int, advance: bool = False, hold: bool = False):
        """`advance`: never back. `hold`: the cluster keeps all records from there on."""
        flags = {flag: "true" for flag, on in (("advance", advance), ("hold", hold)) if on}
        self._call("PUT", "/v1/cursors/" + urllib.parse.quote(name, safe=""), {"lsn": lsn, **flags})

    def delete_cursor(self, name: str):
        self._call("DELETE", "/v1/cursors/" + urllib.parse.quote(name, safe=""), {})

    # Asking

    def _get(self, path, **query):
        return self._call("GET", path, query)

    def _call(self, method, path, query):
        status, answer, doubt = self._insist(method, path, query, None, time.monotonic() + self._timeout)
        if status < 300:
            return answer
        refusal = _refused(answer)
        if not doubt or method == "GET":
            raise refusal
        if method == "DELETE" and status == 404:  # an attempt before this one has done it
            return answer
        raise Error("unknown_outcome", f"the change may have been made or not: {refusal}")

    def _insist(self, method, path, query, body, end):
        """(status, answer, doubt) of the last attempt: the first that gets a clear answer, or the one before `end`.
        `doubt`: how many of them may have had an effect, or may yet have one, that no answer tells."""
        path += "?" + urllib.parse.urlencode(query, quote_via=urllib.parse.quote) if query else ""
        doubt, pause = 0, 0.05
        while True:
            left = max(end - time.monotonic(), 0.1)
            wait = 0
            try:
                status, answer, wait = self._gates.ask(method, path, body, min(left, _ATTEMPT_S))
                if status < 500 and status != 429:
                    return status, answer, doubt
                doubt += status not in (429, 503, 507)
            except _NoAnswer as why:
                doubt += why.sent
                if not doubt:
                    why.check()
                status, answer = 503, {"error": {"code": "unavailable", "message": f"no gate answers: {why}"}}
            wait = max(wait, pause)
            if time.monotonic() + wait >= end:
                return status, answer, doubt
            time.sleep(wait)
            pause = min(pause * 2, _PAUSE_MAX_S)


def _record(document) -> Record:
    text = document.get("data")
    data = base64.b64decode(document["data_base64"]) if text is None else text.encode()
    return Record(document["lsn"], document["timestamp_ms"], data)
