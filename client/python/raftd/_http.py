"""Chooses the gateway for each request, reuses its connections, and retries and fails over.

_dial.py opens the connections, _transfer.py moves the bytes, and _responses.py and _stream.py interpret them."""

import contextlib
import re
import socket
import ssl
import time
import urllib.parse
from collections.abc import Mapping

from ._deadline import Attempt, Deadline
from ._dial import connect
from ._identity import CLUSTER_HEADER, Answer, Identity, OtherCluster
from ._responses import error_document, is_lost, is_temporary, read_document, refusal_from, settle
from ._transfer import LINK_ERRORS, LinkError, LinkTimeout, active_at, is_ready
from ._types import Refused

_ATTEMPT_S = 12  # The next gateway is tried after this time. A gateway gives up after 10 s without progress.
_SLOW_FAILURES_MAX = 3  # Repeating a transfer is not progress, so only this many failed ones prolong a call.
_SILENCE_S = 1.0  # After this time without a byte, a gateway has as long again to respond to a health check.
_MONITORED_BYTES_MAX = 64 << 10  # On a slow link, a larger body looks like silence and also delays the health check.
PAUSE_MIN_S, PAUSE_MAX_S = 0.05, 1.0
_is_unreserved = re.compile(r"[\w.~-]*", re.ASCII).fullmatch


def _quote(value: object) -> str:
    return urllib.parse.quote(value if isinstance(value, bytes) else str(value), safe="")


def encode_query(query: Mapping[str, object]) -> str:
    """Returns the same text as urlencode() with quote(), in a fraction of the time. The names must need no quoting."""
    return "&".join([f"{name}={value}" if type(value) is int or (type(value) is str and _is_unreserved(value))
                     else f"{name}={_quote(value)}" for name, value in query.items()])


class _NoResponse(Exception):
    def __init__(self, why: Exception, address: str, was_sent: bool):
        super().__init__(f"{address}: {str(why) or type(why).__name__}")
        self.was_sent = was_sent  # The request may have reached a gateway.
        self.cause = why.__cause__

    def raise_if_permanent(self):
        """Raises Refused if retrying cannot help."""
        if isinstance(self.cause, ssl.SSLCertVerificationError):
            raise Refused("untrusted", f"the gateway is not trusted: {self}",
                          "pass the cluster's clients-ca.pem or ca.crt as ca")
        if getattr(self.cause, "reason", None) == "WRONG_VERSION_NUMBER":
            raise Refused("bad_input", "the gateway does not use TLS", "use http:// instead of https://")


class Gateways:
    """The connections of one process. Thread-safe without a lock: a request owns its connection, and the shared
    containers are changed only by atomic operations. The idle connections belong to `lender` if that is set."""

    def __init__(self, targets, tls, shared, state, lender=None):
        self._targets = targets
        self._tls = tls
        self._shared = shared  # Log._shared
        self._state = state  # Log._state
        self._addresses = [url.netloc.rpartition("@")[2] for url, _ in targets]  # without passwords
        self.identity = Identity(self._addresses, shared)
        self._current = shared.get("target", 0)  # the index of the preferred target
        self._hung = set()  # the indexes of targets that have failed a health check since their last request began
        self._response_s = 0.0  # the duration of the latest response, or a lower bound after a timeout
        self._lender = lender
        self._idle = lender._idle if lender else []  # pairs of index and connection
        self._reading = set()  # the sockets of the requests in progress that close() ends

    @property
    def is_closed(self):
        return "closed" in self._state

    def get_preferred(self) -> int:
        """Returns the index of the gateway that gets the next request."""
        return self._current

    def prefer_next(self, index: int) -> None:
        """Directs later requests away from the gateway `index`, which has failed."""
        self._current = (index + 1) % len(self._targets)

    def interrupt_reads(self):
        for sock in self._reading.copy():
            with contextlib.suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)  # SSLSocket.shutdown() is not thread-safe.

    def close_idle(self):
        with contextlib.suppress(IndexError):
            while not self._lender:
                self._idle.pop()[1].close()

    def _keep(self, index, connection):
        """Keeps `connection` for a later request. Returns False if there will be none."""
        if "closed" in self._state or (self._lender and self._lender.is_closed):
            return False
        self._idle.append((index, connection))
        return True

    def sleep(self, seconds):
        """Sleeps, but returns early once the Log is closed."""
        end = time.monotonic() + seconds
        while not self.is_closed and (left := end - time.monotonic()) > 0:
            time.sleep(min(left, PAUSE_MIN_S))

    def _take_idle(self, index):
        """Returns an idle connection that the gateway has not closed, or None."""
        while True:
            try:
                idle_index, connection = self._idle.pop()
            except IndexError:
                return None
            if idle_index == index and not is_ready(connection.sock):
                return connection
            connection.close()

    def _connect(self, index, timeout, is_stopped):
        return connect(self._targets[index].url, self._tls, Attempt(timeout, is_stopped=is_stopped))

    def _get_patience(self):
        """Returns how long a gateway may take to accept a connection or to respond to a health check. The time follows
        the latest response and doubles with each timeout, so that a slow link does not make all gateways unusable."""
        if len(self._targets) == 1:
            return _ATTEMPT_S
        return min(max(_SILENCE_S, 2 * self._response_s), _ATTEMPT_S)

    def get_share(self, timeout):
        """Returns the part of `timeout` that one attempt may use. A gateway that hangs must leave time for others."""
        return timeout / min(len(self._targets), 3)

    def _check_health(self, index, get_timeout, is_stopped, keeps_connection=True, on_connected=lambda: None):
        """Makes a health check, and returns its response."""
        url, headers = self._targets[index]
        start = time.monotonic()
        connection = self._take_idle(index) or self._connect(index, get_timeout(), is_stopped)
        try:
            on_connected()
            attempt = Attempt(get_timeout(), is_stopped=is_stopped)
            with connection.exchange("GET", url.path.rstrip("/") + "/healthz", None, headers, attempt) as response:
                response.read()  # Any status will do, because a proxy may deny the path.

            self._response_s = time.monotonic() - start
            if keeps_connection and not response.will_close and self._keep(index, connection):
                connection = None
        finally:
            if connection:
                connection.close()
        return response

    def _compare_gateways(self, attempt):
        """Compares the gateways' clusters, unless another thread has done that meanwhile."""
        def ask(index, on_connected):
            response = self._check_health(index, lambda: timeout, attempt.is_stopped, index == self._current,
                                          on_connected)
            return Answer(response.status, response.headers.get(CLUSTER_HEADER))

        with self.identity.get_lock():
            attempt.restart()
            timeout = min(attempt.get_left(), self._get_patience())
            if self.identity.needs_comparison():
                self._current = self.identity.compare(ask, self._current, timeout, attempt.get_left())
        attempt.restart()

    def _is_isolated(self, index, get_timeout, change):
        """Makes a health check, and returns True if the gateway is cut off from the cluster. Extends `change`, which is
        an Attempt or None, if the gateway reports that a slow commit advances."""
        response = self._check_health(index, get_timeout, change.is_stopped if change else lambda: self.is_closed)
        if change and "Raftd-Advancing" in response.headers:
            change.extend_for_commit()
        return "Raftd-Isolated" in response.headers

    def _check_alive(self, index, sock, silence_s, is_stream, change):
        """Raises LinkError if the gateway hangs while `sock` is silent. Only a second connection can tell that from a
        slow request or an idle stream, because the kernel keeps the connections of a paused process open.

        A stream also leaves a gateway that is cut off from the cluster. Any other request waits for the gateway's
        error, which tells whether the request had an effect."""
        if index in self._hung:
            raise LinkError("the gateway stopped responding")
        if silence_s < _SILENCE_S:
            return

        start = time.monotonic()
        try:
            is_isolated = self._is_isolated(index, self._get_patience, change)
        except LINK_ERRORS:
            # The response may have arrived during the check, or another transfer may be saturating the link.
            if is_ready(sock) or active_at.get(self._targets[index].url.netloc, start) > start:
                return
            self._hung.add(index)
            raise

        if is_stream and is_isolated:
            raise LinkError("the gateway is cut off from the cluster")

    def _restart_if_alive(self, index, attempt, silence_s):
        """Keeps waiting for a working gateway, which is silent while the cluster replicates a large body. A failed
        check only lets `attempt` expire, because the end of the body may still be ahead of the check on the link."""
        with contextlib.suppress(*LINK_ERRORS):
            if silence_s >= _SILENCE_S and not self._is_isolated(index, attempt.get_left, attempt):
                attempt.restart()

    def _extend_if_advancing(self, index, change, silence_s):
        """Keeps waiting for a change that is behind a slow commit. A failed check only lets `change` expire."""
        with contextlib.suppress(*LINK_ERRORS):
            if silence_s >= _SILENCE_S:
                self._is_isolated(index, change.get_left, change)

    def _choose_check(self, index, sock, attempt, method, body, is_stream):
        """Returns the `check` for Connection.exchange()."""
        if len(body or b"") > _MONITORED_BYTES_MAX:
            return lambda silence_s: self._restart_if_alive(index, attempt, silence_s)
        change = attempt if method != "GET" else None
        if len(self._targets) == 1:
            return change and (lambda silence_s: self._extend_if_advancing(index, change, silence_s))
        self._hung.discard(index)
        return lambda silence_s: self._check_alive(index, sock, silence_s, is_stream, change)

    @contextlib.contextmanager
    def request(self, method, path, body, attempt, is_stream=False):
        """Makes one attempt and yields its response. Raises _NoResponse if the connection fails."""
        index = self._current
        connection = sock = response = None
        is_reusable, start = False, time.monotonic()
        ends_on_close = method == "GET" or attempt.deadline.ends_on_close
        if ends_on_close:
            attempt.is_stopped = lambda: self.is_closed

        try:
            if self.identity.needs_comparison():
                self._compare_gateways(attempt)
                index, start = self._current, time.monotonic()

            url, common_headers = self._targets[index]
            if not (connection := self._take_idle(index)):
                connection = self._connect(index, min(attempt.get_left(), self._get_patience()), attempt.is_stopped)
                attempt.restart()
            sock = connection.sock
            check = self._choose_check(index, sock, attempt, method, body, is_stream)

            # close() ends a read by shutting its socket down. The check comes second, so that no close() is missed.
            if ends_on_close:
                self._reading.add(sock)
                if self.is_closed:
                    raise LinkError("the Log is closed")

            response = connection.exchange(method, url.path.rstrip("/") + path, body,
                                           common_headers | self.identity.get_headers(), attempt, check, _SILENCE_S)
            self._response_s = time.monotonic() - start

            self.identity.check_response(index, response.status, response.headers.get(CLUSTER_HEADER))
            if response.status < 500:
                self._shared["target"] = index  # A new reader must not wait for a gateway that is known to hang.

            yield response
            if response.status >= 500:
                self.prefer_next(index)
            is_reusable = response.isclosed() and not response.will_close

        except LINK_ERRORS as reason:
            self.prefer_next(index)
            if isinstance(reason, LinkTimeout):
                self._response_s = self._get_patience()
            was_sent = connection is not None and not isinstance(reason, OtherCluster)
            raise _NoResponse(reason, self._addresses[index], was_sent) from reason

        finally:
            self._reading.discard(sock)
            if not (is_reusable and self._keep(index, connection)):
                for resource in filter(None, (response, connection)):
                    resource.close()

    def call(self, method, path, query, deadline, body=None, read=read_document, is_repeatable=True):
        """Repeats a request until it gets a final response, or until `deadline`. Returns the last status, the last
        document, and the number of attempts that may have had an effect without reporting it. A request that is
        not repeatable gets no attempt after such a one."""
        path += "?" + encode_query(query) if query else ""
        lost, slow_failures, pause = 0, 0, PAUSE_MIN_S
        unextended = Deadline(deadline.get_left())
        share_s, attempt_s = self.get_share(unextended.timeout), _ATTEMPT_S

        while True:
            wait, transfer_s = pause, deadline.clock.transfer_s
            attempt = Attempt(min(share_s, attempt_s), deadline, duration_min=0.1)
            try:
                with self.request(method, path, body, attempt) as response:
                    status, document = response.status, read(response)
                if not is_temporary(status):
                    return status, document, lost

                lost += is_lost(status, document)
                if (retry_after := response.headers.get("Retry-After", "")).isdecimal():
                    wait = max(wait, int(retry_after))

            except _NoResponse as reason:
                lost += reason.was_sent
                if not lost:
                    reason.raise_if_permanent()
                if reason.was_sent and attempt.get_left() <= 0:  # The request may be waiting behind large batches.
                    attempt_s *= 2
                cause = " (the gateway may be down, or the cluster may have no quorum)" if reason.was_sent else ""
                status, document = 503, error_document("unavailable", f"no response from {reason}{cause}")

            if lost and not is_repeatable:
                return status, document, lost
            slow_failures += deadline.clock.transfer_s - transfer_s > PAUSE_MAX_S
            if (deadline if slow_failures < _SLOW_FAILURES_MAX else unextended).get_left() <= wait:
                return status, document, lost

            self.sleep(wait)
            if self.is_closed:
                return status, document, lost
            pause = min(pause * 2, PAUSE_MAX_S)

    def get(self, path, query, deadline, read=read_document):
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
                return status, error_document("superseded", "another client has made a newer change"), lost
            if deadline.get_left() <= 0:
                return 503, error_document("unavailable", "the cluster did not accept the change in time"), lost

            precondition = document["error"]["precondition"]
            self.identity.check_value(precondition)
