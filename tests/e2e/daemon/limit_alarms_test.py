"""Fills the limits of members and gateways. Each limit must raise an alarm before requests fail, and a cluster in which
requests fail must not look healthy."""

import json
import re
import socket
import struct
import unittest
import urllib.request

from client.python import raftd
from tests.harness import wire
from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT, Cluster, main, until
from tests.harness.kafka import KafkaCluster
from tests.harness.tiers import long_tier
from tests.harness.wire import kafka_string as string

OFFSET_COMMIT, JOIN_GROUP, CREATE_TOPICS = 8, 11, 19


class LimitCase(unittest.TestCase):
    def metrics(self):
        with urllib.request.urlopen(self.cluster.url() + "/metrics", timeout=TIMEOUT) as response:
            return response.read().decode()

    def alarms(self):
        status = self.cluster.status()
        return {alarm for process in status["members"] + status["gateways"] for alarm in process.get("alarms", [])}

    def expect(self, alarm, message, client=None):
        """Waits for `alarm`, and checks that every command reports it with `message`, and the metrics with `client`."""
        until(lambda: self.alarms() == {alarm}, alarm)
        name, limit = alarm.split()
        code = 10 if name == "limit_reached" else 0
        labels = f'name="{name}",limit="{limit}"' + (f',client="{client}"' if client else "")
        until(lambda: labels + "} 1" in self.metrics(), "the gateway exports the alarm")
        until(lambda: message in self.cluster.run("why", check=code).stdout, "the leader has the gateway's report")
        self.assertIn(message, self.cluster.run("status", "--check", "-q", check=code).stderr)
        findings = json.loads(self.cluster.run("why", "-o", "json", check=code).stdout)["findings"]
        self.assertEqual([(item["cause"], item["message"]) for item in findings if item["cause"].startswith("limit")],
                         [(name, message)])
        self.cluster.run("wait", "healthy")

    def expect_no_alarm(self):
        until(lambda: self.alarms() == set(), "the alarms clear")
        self.assertEqual(self.cluster.run("status", "--check", "-q").stderr, "")


class Slots(LimitCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, start=False))
        self.cluster.configure("n1", "limits", tails_max=10)
        (self.cluster.dir / "n1" / "gateway.toml").write_text("format = 1\ncaller_streams_max = 5\n")
        self.cluster.run("start")
        self.connections = []

    def add(self, connection, request):
        self.connections.append(self.enterContext(connection))
        connection.sendall(request)

    def test_readers_of_a_member(self):
        def follow(count):
            for _ in range(count):
                self.add(wire.handshake(("127.0.0.1", BASE_PORT + 100)), wire.follow(1))

        follow(7)
        until(lambda: 'raftd_limit_used{cluster="demo",member="n1",limit="tails"} 7'
              in self.cluster.run("debug", "metrics").stdout, "seven readers")
        self.expect_no_alarm()
        follow(1)
        self.expect("limit_near tails", "n1 is near its limit on readers (8 of 10)")
        follow(2)
        self.expect("limit_reached tails", "n1 has reached its limit on readers (10 of 10)")
        self.assertRegex(self.cluster.run("doctor", check=1).stdout, r"bad +limits: n1 has reached .*tails_max")
        for connection in self.connections:
            connection.close()
        self.expect_no_alarm()

    @long_tier
    def test_readers_of_one_client(self):
        self.add(wire.handshake(("127.0.0.1", BASE_PORT + 100)), b"".join(map(wire.follow, range(1, 7))))
        client = "{}:{}".format(*self.connections[0].getsockname())
        self.expect("limit_reached client_tails",
                    f"n1 has reached its limit on readers of one client (5 of 5, client {client})", client)

    @long_tier
    def test_streams_of_a_gateway(self):
        def watch(count):
            for _ in range(count):
                self.add(socket.create_connection(("127.0.0.1", BASE_PORT + 200)),
                         b"GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n")

        watch(4)
        self.expect("limit_near caller_streams",
                    "n1's gateway is near its limit on streams of one caller (4 of 5, client 127.0.0.1)", "127.0.0.1")
        self.assertIn('raftgate_limit_used{limit="caller_streams"} 4', self.metrics())
        watch(1)
        self.expect("limit_reached caller_streams",
                    "n1's gateway has reached its limit on streams of one caller (5 of 5, client 127.0.0.1)",
                    "127.0.0.1")
        for connection in self.connections:
            connection.close()
        self.expect_no_alarm()


@long_tier
class Tables(LimitCase):
    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(1))

    def send(self, key, version, body):
        """Sends a Kafka request on a new connection, and returns the connection."""
        host, port = self.cluster.brokers()["n1"].split(":")
        connection = socket.create_connection((host, int(port)), TIMEOUT)
        request = struct.pack(">hhi", key, version, 1) + string("test") + body
        connection.sendall(struct.pack(">i", len(request)) + request)
        return connection

    def call(self, key, version, body):
        with self.send(key, version, body) as connection:
            return wire.read_exactly(connection, int.from_bytes(wire.read_exactly(connection, 4), "big"))

    def create_topic(self, name, partitions):
        self.call(CREATE_TOPICS, 2, struct.pack(">i", 1) + string(name) + struct.pack(">ihiii?", partitions, -1, 0, 0,
                                                                                    30000, False))

    def commit(self, group):
        """Commits offset 0 for 1,000 partitions of the topic t, and returns the error code of the last one."""
        partitions = b"".join(struct.pack(">iq", index, 0) + string("") for index in range(1000))
        body = string(group) + struct.pack(">i", -1) + string("") + struct.pack(">qi", -1, 1) + string("t")
        return int.from_bytes(self.call(OFFSET_COMMIT, 2, body + struct.pack(">i", 1000) + partitions)[-2:], "big")

    def test_every_limit_is_documented_and_explained(self):
        reported = set(re.findall(r'^raft\w+_limit_max\{.*limit="(\w+)"', self.metrics(), re.M))
        section = (ROOT / "docs/reference/operations.md").read_text().split("## Limits\n")[1].split("\n## ")[0]
        self.assertEqual(reported, set(re.findall(r"^\| `(\w+)`", section, re.M)))
        table = (ROOT / "view/limits.cpp").read_text()
        self.assertEqual(reported, set(re.findall(r'^    \{"(\w+)",', table, re.M)))

    def test_cursors_of_kafka_groups(self):
        self.create_topic("t", 1000)
        self.assertEqual([self.commit(f"g{number}") for number in range(100)], [0] * 100)
        self.assertEqual(len(self.cluster.run("cursor", "list", "-o", "jsonl").stdout.splitlines()), 100_000)
        with raftd.Log(self.cluster.url()) as log:
            self.assertEqual(len(log._list_cursors({})), 100_000)  # the public functions filter the pages
        self.cluster.run("cursor", "delete", "kafka/g0", "--topic", "t@0", "--yes")
        near = "the cluster is near its limit on committed offsets of Kafka groups"
        self.expect("limit_near kafka_offsets", f"{near} (99999 of 100000)")
        # The gateway sends a large commit in parts, and the first part that does not fit is refused.
        self.assertNotEqual(self.commit("g100"), 0)
        self.expect("limit_reached kafka_offsets",
                    "the cluster has reached its limit on committed offsets of Kafka groups (99999 of 100000)")
        self.cluster.run("cursor", "delete", "kafka/g1", "--topic", "t@0", "--yes")
        self.expect("limit_near kafka_offsets", f"{near} (99998 of 100000)")

    def test_topics(self):
        for number in range(100):
            self.create_topic(f"t{number}", 1000)
            if number == 79:
                self.expect("limit_near topics", "the cluster is near its limit on topics (80000 of 100000)")
        self.expect("limit_reached topics", "the cluster has reached its limit on topics (100000 of 100000)")
        self.cluster.run("restart", "--rolling")

    def test_topic_names(self):
        for number in range(28):
            self.create_topic(f"{number:0240}", 1000)
        until(lambda: self.alarms() == {"limit_near topic_name_bytes"}, "the alarm")

    def test_kafka_groups(self):
        protocols = struct.pack(">i", 1) + string("range") + struct.pack(">i", 0)
        for number in range(800):
            self.enterContext(self.send(JOIN_GROUP, 0, string(f"g{number}") + struct.pack(">i", 600_000) + string("")
                                        + string("consumer") + protocols))
        self.expect("limit_near kafka_groups", "n1's gateway is near its limit on Kafka groups")


if __name__ == "__main__":
    main()
