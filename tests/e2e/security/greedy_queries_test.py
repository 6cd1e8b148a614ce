"""Tests that a weak certificate cannot stop a cluster with queries. If all queries waited in one line, its lists of
cursors would delay the gateways' heartbeats until the leases expire, and the requests of other teams would time out.
Nor may tiny appends whose IDs refer to a large batch keep the leader from sending heartbeats."""

import json
import re
import socket
import ssl
import threading
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from tests.harness import wire
from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.kafka import KafkaCluster
from tests.harness.tiers import long_tier
from tests.harness.wire import control_request, field

ERROR, CURSORS, CHANGE_CURSOR = 1, 83, 84  # field numbers in the messages Request and Response
CURSOR_COUNT, CONNECTIONS, PIPELINED = 6000, 300, 64
REQUESTS = 20  # of the other team


@long_tier
class GreedyQueries(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(3, start=False, flags=["--tls"]))
        for name in self.cluster.names:
            # An election would end the flood. A lease lasts for four of these timeouts, so they cannot be much longer.
            self.cluster.configure(name, "raft", election_timeout="3s")
        self.cluster.run("start", "--timeout", "30s")
        for team in ("shop", "bank"):
            self.cluster.run("tls", "client", team, f"--allow=read:{team}.t", f"--allow=cursor:{team}-*")
            self.cluster.run("append", "--topic", f"{team}.t", "record")
        self.cluster.run("tls", "client", "root", "--permissions", "admin")
        addresses = re.findall(r'^client = "(.*):(\d+)"', (self.cluster.dir / "cluster.toml").read_text(), re.M)
        host, port = addresses[self.cluster.names.index(self.cluster.wait_leader())]
        self.address = host, int(port)

    def connect(self, name):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(*(self.cluster.dir / f"{name}-tls" / file for file in ("client.pem", "client.key")))
        connection = self.enterContext(context.wrap_socket(socket.create_connection(self.address, timeout=TIMEOUT)))
        connection.sendall(wire.hello())
        self.assertEqual(wire.receive(connection)[0], wire.HELLO_ACCEPT)
        return connection

    def create_cursors(self):
        """Creates the cursors as an administrator, so that the limits on a team's share of the table do not matter."""
        root = self.connect("root")
        topic = int(re.search(r'"id": ?(\d+)', self.cluster.run("topic", "describe", "shop.t", "-o", "json").stdout)[1])
        for first in range(0, CURSOR_COUNT, 50):
            for number in range(first, first + 50):
                cursor = field(2, b"shop-%0100d" % number) + field(3, 1) + field(7, topic)
                root.sendall(control_request(1, field(CHANGE_CURSOR, cursor)))
            for _ in range(50):
                response = wire.receive(root)[1][4:]
                self.assertNotEqual(response[0] >> 3, ERROR, response)

    def flood(self, connection, stop, lists):
        """Keeps PIPELINED lists in progress, and adds an item to `lists` for each one that succeeds."""
        query = control_request(1, field(CURSORS, field(4, b"")))
        try:
            connection.sendall(query * PIPELINED)
            while not stop.is_set():
                if len(wire.receive(connection)[1]) > CURSOR_COUNT:
                    lists.append(None)
                    connection.sendall(query)
        except (OSError, AssertionError):
            pass  # The member may close a connection, and the test closes all of them.

    def lease_states(self):
        """Returns each state that a leader has recorded for a gateway."""
        logs = "".join((self.cluster.dir / name / "raftd.log").read_text() for name in self.cluster.names)
        return re.findall(r"gateway_changed .*state=(\w+)", logs)

    def test_lists_of_cursors_neither_expire_leases_nor_stop_another_team(self):
        self.create_cursors()
        until(lambda: self.lease_states().count("live") >= 3, "all gateways have a lease")
        stop, lists = threading.Event(), []
        self.addCleanup(stop.set)
        for connection in [self.connect("shop") for _ in range(CONNECTIONS)]:
            threading.Thread(target=self.flood, args=(connection, stop, lists), daemon=True).start()
        until(lambda: len(lists) >= CONNECTIONS, "the member serves the lists")

        before = len(lists)
        for _ in range(REQUESTS):
            self.cluster.run("--credentials", "bank-tls", "cursor", "set", "bank-a", 1, "--topic", "bank.t")
            self.assertIn("bank-a", self.cluster.run("--credentials", "bank-tls", "cursor", "list").stdout)
            stop.wait(0.8)  # The flood must last longer than a lease.
            self.assertEqual(set(self.lease_states()), {"live"})
        self.assertGreater(len(lists), before, "the flood has stopped")


@long_tier
class GreedyLookups(unittest.TestCase):
    def test_reused_id_of_a_large_batch_keeps_the_leader(self):
        cluster = self.enterContext(Cluster(3, election_timeout="1s"))
        url = cluster.url()

        def post(path, body):
            with urllib.request.urlopen(url + path, body, timeout=TIMEOUT) as response:
                return json.load(response)

        term = post("/v1/records?topic=t&id=a&format=lines", b"\n" * 800_000)["term"]
        with ThreadPoolExecutor(6) as pool:
            lists = list(pool.map(post, ["/v1/appends"] * 6, [b"1 topic=t&id=a\nx" * 64] * 6))
        self.assertEqual(post("/v1/records", b"x")["term"], term)
        self.assertEqual({item["status"] for each in lists for item in each["results"]}, {422})


if __name__ == "__main__":
    main()
