"""Tests that commands wait for a member that needs more than 500 ms to respond, as on a busy machine or behind a slow
link. They would otherwise report a working member as down. Also tests that commands name a member that responds to
only some of their requests."""

import contextlib
import json
import select
import socket
import socketserver
import struct
import threading
import time
import unittest

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, Cluster, main
from tests.harness.tiers import long_tier

ADVERTISED, ACTUAL = ("127.0.0.1", BASE_PORT + 100), ("127.0.0.1", BASE_PORT + 150)
DELAY = 0.6  # seconds
REQUEST_FRAME = 40
PATIENT = ("--timeout", "30s")


class DelayedConnection(socketserver.BaseRequestHandler):
    def handle(self):
        time.sleep(DELAY)
        with contextlib.suppress(OSError), socket.create_connection(ACTUAL) as member:
            other_end = {self.request: member, member: self.request}
            while True:
                for end in select.select(list(other_end), [], [])[0]:
                    data = end.recv(65536)
                    if not data:
                        return
                    other_end[end].sendall(data)


class FilteredConnection(socketserver.BaseRequestHandler):
    """Forwards frames, but closes the connection at a request with the server's `lost_field`."""

    def handle(self):
        tag = wire.varint(self.server.lost_field << 3 | 2)
        with contextlib.suppress(OSError), socket.create_connection(ACTUAL) as member:
            other_end = {self.request: member, member: self.request}
            while True:
                for end in select.select(list(other_end), [], [])[0]:
                    header = end.recv(16, socket.MSG_WAITALL)
                    if len(header) < 16:
                        return
                    length, kind = struct.unpack_from("<IH", header)
                    body = end.recv(length - 16, socket.MSG_WAITALL) if length > 16 else b""
                    if kind == REQUEST_FRAME and body[4:].startswith(tag):
                        return
                    other_end[end].sendall(header + body)


class SlowProxy(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64


@long_tier
class SlowMember(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, start=False, flags=["--tls"]))
        self.cluster.configure("n1", "listen", client=f"{ACTUAL[0]}:{ACTUAL[1]}")
        proxy = self.enterContext(SlowProxy(ADVERTISED, DelayedConnection))
        threading.Thread(target=proxy.serve_forever).start()
        self.addCleanup(proxy.shutdown)
        self.started = self.cluster.run("start", *PATIENT).stderr

    def test_start_and_rolling_restart_report_the_leader(self):
        self.assertIn("leader n1", self.started)
        self.assertIn("leader n1", self.cluster.run("restart", "--rolling", *PATIENT).stderr)

    def test_a_revocation_is_confirmed(self):
        self.cluster.run("tls", "client", "app", "--permissions", "read")
        result = json.loads(self.cluster.run("tls", "revoke", "app", "-o", "json", *PATIENT).stdout)
        self.assertNotIn("n1", result["unconfirmed"])

    def test_transfer_leader_finds_the_leader(self):
        self.assertIn("no other voter can take over", self.cluster.run("transfer-leader", *PATIENT, check=4).stderr)


@long_tier
class LostRequests(unittest.TestCase):
    def start(self, lost_field):
        """Returns a healthy cluster in which n1 never receives the requests with `lost_field`."""
        cluster = self.enterContext(Cluster(3, start=False))
        cluster.configure("n1", "listen", client=f"{ACTUAL[0]}:{ACTUAL[1]}")
        proxy = self.enterContext(SlowProxy(ADVERTISED, FilteredConnection))
        proxy.lost_field = lost_field
        threading.Thread(target=proxy.serve_forever).start()
        self.addCleanup(proxy.shutdown)
        cluster.run("start", *PATIENT)
        cluster.run("wait", "healthy", *PATIENT)
        return cluster

    def test_verify_is_incomplete_without_the_log_of_a_member(self):
        result = json.loads(self.start(wire.CHAIN).run("verify", "-o", "json", check=10).stdout)
        self.assertFalse(result["identical"])
        self.assertIn(("n1", "log"), [(item["member"], item["subject"]) for item in result["not_compared"]])

    def test_events_names_the_member_whose_events_are_missing(self):
        cluster = self.start(wire.EVENTS)
        self.assertIn("n1 is not responding, so its events are missing", cluster.run("events").stderr)
        self.assertIn("n1 did not respond", cluster.run("events", "n1", check=3).stderr)


if __name__ == "__main__":
    main()
