"""Tests that the timeouts of the Python client measure the time without progress. Without these tests, a large transfer
could fail on a slow link, or a trickle could keep a call waiting forever. The gateway is a fake in this process."""

import concurrent.futures
import contextlib
import http.server
import json
import socket
import threading
import time
import unittest
import unittest.mock

from client.python import raftd
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.packed import MEDIA_TYPE, encode_notice, encode_record
from tests.harness.tiers import long_tier

SHORT_S = 2  # a timeout that outlasts the pauses of a busy machine
STEP_BYTES, STEP_S = 16 << 10, 0.05  # the speed of the link
LARGE = "x" * (1 << 20)  # takes more than 3 s


def encode_text(data):
    return encode_record(raftd.Record(1, 7, data.encode()))


class Handler(http.server.BaseHTTPRequestHandler):
    def dispatch(self):
        with contextlib.suppress(ConnectionError):
            if self.path == "/healthz":
                self.server.on_check(self)
            elif self.path.startswith("/v1/producers"):
                self.respond(id=1, key="0123abcd", epoch=1, last_sequence=0)
            else:
                self.server.requests.append(self.path)
                self.server.on_request(self)

    do_GET = do_POST = do_DELETE = dispatch

    def receive(self, step_s=STEP_S):
        left = int(self.headers["Content-Length"])
        while left and (part := self.rfile.read(min(left, STEP_BYTES))):
            left -= len(part)
            time.sleep(step_s)

    def start(self, status=200, headers=()):
        self.send_response(status)
        for header in headers:
            self.send_header(*header)
        self.end_headers()

    def send_slowly(self, data, step_bytes=STEP_BYTES):
        for at in range(0, len(data), step_bytes):
            self.wfile.write(data[at:at + step_bytes])
            time.sleep(STEP_S)

    def respond(self, step_bytes=STEP_BYTES, **fields):
        body = json.dumps({"schema": 1, **fields}).encode()
        self.start(503 if "error" in fields else 200, [("Content-Length", len(body))])
        self.send_slowly(body, step_bytes)

    def commit(self, step_s=STEP_S):
        self.receive(step_s)
        self.respond(first_lsn=1, count=1)

    def log_message(self, *_):
        pass


class FakeGateway(unittest.TestCase):
    def setUp(self):
        self.threads = self.enterContext(concurrent.futures.ThreadPoolExecutor())
        self.gateway = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        self.gateway.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * STEP_BYTES)
        self.gateway.requests, self.gateway.on_request, self.gateway.on_check = [], Handler.commit, Handler.respond
        self.url, self.is_over = f"http://127.0.0.1:{self.gateway.server_port}", threading.Event()
        self.threads.submit(self.gateway.serve_forever, STEP_S)
        self.addCleanup(self.gateway.shutdown)
        self.addCleanup(self.is_over.set)

    def log(self, timeout=SHORT_S, url_count=1):
        return self.enterContext(raftd.Log(*[self.url] * url_count, timeout=timeout, cluster="0123abcd"))


class Uploads(FakeGateway):
    def count_attempts(self, record, first_s, url_count=1):
        """Appends `record` to a gateway that responds to the first attempt only after `first_s`."""
        def replicate(request):
            is_first = len(self.gateway.requests) == 1
            request.receive(0)
            self.is_over.wait(first_s if is_first else 0)
            request.respond(first_lsn=1, count=1)

        self.gateway.requests, self.gateway.on_request = [], replicate
        with unittest.mock.patch.multiple(raftd._http, _ATTEMPT_S=SHORT_S, _SILENCE_S=0.1):
            self.log(10 * TIMEOUT, url_count).append(record)
        return len(self.gateway.requests)

    def test_an_upload_outlasts_the_timeout(self):
        self.assertEqual(self.log().append(LARGE).count, 1)
        self.assertEqual(len(self.gateway.requests), 1)

    def test_an_upload_is_not_repeated_while_the_cluster_replicates_it(self):
        self.assertEqual([self.count_attempts(LARGE, SHORT_S + 1, url_count) for url_count in (1, 2)], [1, 1])

    def test_an_append_outlasts_the_timeout_only_while_the_commit_advances(self):
        def replicate(request):
            request.receive(0)
            self.is_over.wait(SHORT_S + 1)
            request.respond(first_lsn=1, count=1)

        self.gateway.on_request = replicate
        self.enterContext(unittest.mock.patch.object(raftd._http, "_SILENCE_S", 0.1))
        self.assertRaises(raftd.Unknown, self.log().append, "x")
        self.gateway.on_check = lambda request: request.start(200, [("Raftd-Advancing", "true")])
        cases = [(self.log(SHORT_S, url_count), record) for url_count in (1, 2) for record in ("x", LARGE)]
        self.assertEqual(list(self.threads.map(lambda case: case[0].append(case[1]).count, cases)), [1] * 4)

    @long_tier
    def test_a_health_check_ends_with_the_timeout_of_its_append(self):
        ended_checks = []
        self.gateway.on_request = lambda _: self.is_over.wait(TIMEOUT)
        self.gateway.on_check = lambda _: ended_checks.append(self.is_over.wait(TIMEOUT))
        with unittest.mock.patch.multiple(raftd._http, _ATTEMPT_S=2 * TIMEOUT, _SILENCE_S=0.1):
            self.assertRaises(raftd.Unknown, self.log().append, "x")
        self.assertEqual(ended_checks, [])

    @long_tier
    def test_an_upload_leaves_a_gateway_that_is_paused_or_cut_off(self):
        for self.gateway.on_check in (lambda _: self.is_over.wait(TIMEOUT),
                                      lambda request: request.start(200, [("Raftd-Isolated", "true")])):
            self.assertGreater(self.count_attempts(LARGE, TIMEOUT), 1)

    @long_tier
    def test_a_small_append_gets_more_time_with_each_attempt(self):
        self.gateway.on_request = lambda request: request.commit(step_s=1)
        with unittest.mock.patch.object(raftd._http, "_ATTEMPT_S", 0.5):
            self.assertEqual(self.log(TIMEOUT / 2).append("x").count, 1)

    @long_tier
    def test_repeating_an_upload_is_not_progress(self):
        def refuse(request):
            request.receive(STEP_S / 2)
            request.respond(error={"code": "busy", "message": "injected"})

        self.gateway.on_request = refuse
        self.assertRaises(raftd.Error, self.log(2 * SHORT_S).append, LARGE)
        self.assertLessEqual(len(self.gateway.requests), 3)

    @long_tier
    def test_calls_wait_for_the_upload_of_another_thread(self):
        log = self.log()
        upload = self.threads.submit(log.append, LARGE)
        until(lambda: self.gateway.requests, "the upload has started")
        other = self.threads.submit(log._with_producer, lambda *_: "done")
        self.assertEqual((log.append("x").count, upload.result().count, other.result()), (1, 1, "done"))

    @long_tier
    def test_appends_wait_while_earlier_ones_are_committed(self):
        def replicate(request):
            request.receive(0)
            time.sleep(SHORT_S / 4)
            request.respond(first_lsn=1, count=1)

        log, self.gateway.on_request = self.log(), replicate
        with concurrent.futures.ThreadPoolExecutor(6) as threads:
            self.assertEqual([each.count for each in threads.map(log.append, [LARGE[:40_000]] * 6)], [1] * 6)


class Downloads(FakeGateway):
    def tail(self, *streams):
        """Returns a tail whose connections each receive the next of the `streams` and are then closed."""
        def send_items(request):
            request.start(200, [("Content-Type", MEDIA_TYPE)])
            request.send_slowly(next(remaining, b""))

        remaining, self.gateway.on_request = iter(streams), send_items
        return self.enterContext(contextlib.closing(self.log().tail(1, follow=True, timeout=SHORT_S)))

    def test_the_bytes_of_an_incomplete_record_are_progress(self):
        records = self.tail(encode_notice() + encode_text(LARGE)[:-1], encode_text("x"))
        self.assertEqual(next(records).data, b"x")

    @long_tier
    def test_heartbeats_are_not_progress(self):
        heartbeats = encode_notice(padding="x" * 1000) * 5000
        self.assertRaises(TimeoutError, next, self.tail(heartbeats + encode_text("late")))

    def test_a_trickle_times_out(self):
        self.gateway.on_request = lambda request: request.respond(step_bytes=1, padding="x" * 200)
        with self.assertRaises(raftd.Refused) as caught:
            self.log(timeout=0.5).status()
        self.assertEqual(caught.exception.code, "unavailable")

    @long_tier
    def test_a_download_outlasts_the_timeout(self):
        self.gateway.on_request = lambda request: request.respond(padding=LARGE)
        self.assertEqual(len(self.log().status()["padding"]), len(LARGE))

    @long_tier
    def test_a_health_check_may_time_out_while_another_transfer_advances(self):
        def respond(request):
            if request.path == "/v1/status":
                return request.respond(padding=LARGE * 2)
            download.exception()
            return request.respond(cursors=[])

        self.gateway.on_request, self.gateway.on_check = respond, lambda _: self.is_over.wait(TIMEOUT)
        download = self.threads.submit(self.log().status)
        self.assertEqual(self.log(TIMEOUT, url_count=2).cursors(), {})
        self.assertEqual(self.gateway.requests.count("/v1/cursors"), 1)


@long_tier
class Connecting(FakeGateway):
    def test_an_address_that_drops_packets_does_not_delay_the_next_one(self):
        silent, real = ("127.0.0.2", self.gateway.server_port), socket.getaddrinfo
        self.enterContext(socket.create_server(silent, backlog=0))
        self.enterContext(socket.create_connection(silent))  # Linux drops further SYNs while the backlog is full.

        def look_up(host, *rest, **options):
            hosts = ("127.0.0.2", "127.0.0.1") if host == "both.test" else (host,)
            return [found for each in hosts for found in real(each, *rest, **options)]

        self.gateway.on_request = Handler.respond
        self.enterContext(unittest.mock.patch("socket.getaddrinfo", look_up))
        self.enterContext(unittest.mock.patch.object(raftd._http, "_ATTEMPT_S", 1000))
        log = self.enterContext(raftd.Log(self.url.replace("127.0.0.1", "both.test"), timeout=1000))
        self.assertEqual(self.threads.submit(log.status).result(TIMEOUT), {"schema": 1})


if __name__ == "__main__":
    main()
