"""Lets one limited credential do enough work to fill a table at its real size. Another team must not notice."""

import contextlib
import itertools
import json
import signal
import socket
import ssl
import struct
import unittest

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, TIMEOUT, main, until
from tests.harness.kafka import KafkaCluster
from tests.harness.tiers import long_tier
from tests.harness.wire import control_request, field, kafka_string

OPEN_PRODUCER, CLOSE_PRODUCER = 20, 21  # field numbers in the messages Request and Response
OFFSET_COMMIT, JOIN_GROUP = 8, 11  # Kafka's requests
OFFSET_METADATA_TOO_LARGE, INVALID_COMMIT_OFFSET_SIZE = 12, 28


def producer_id(payload):
    """Returns the ID in the response to OpenProducer, which must be shorter than 128 bytes."""
    assert payload[4:6] == wire.varint(OPEN_PRODUCER << 3 | 2) and payload[7] == 1 << 3, payload
    length = len(list(itertools.takewhile(lambda byte: byte >= 128, payload[8:]))) + 1
    return sum((byte & 127) << 7 * at for at, byte in enumerate(payload[8:8 + length]))


@long_tier
class TableShares(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(1, flags=["--tls"]))
        for team in ("shop", "bank"):
            grants = [f"--allow={action}:{team}*" for action in ("append", "read", "cursor")]
            self.cluster.run("tls", "client", team, *grants)
            self.run_as(team, "topic", "create", team)
        until(lambda: self.commit("bank", "bank-first") == 0, "a coordinator")

    def run_as(self, team, *arguments):
        return self.cluster.run("--credentials", f"{team}-tls", *arguments).stdout

    def connect(self, team, port):
        directory = self.cluster.dir / f"{team}-tls"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(directory / "client.pem", directory / "client.key")
        connection = context.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def commit(self, team, group, partitions=1, metadata="", offset=0):
        """Commits in the first `partitions` of the team's topic, and returns the error code of the last one."""
        body = struct.pack(">hhih", OFFSET_COMMIT, 2, 1, 0) + kafka_string(group) + struct.pack(">ihqi", -1, 0, 0, 1)
        body += kafka_string(team) + struct.pack(">i", partitions)
        body += b"".join(struct.pack(">iq", index, offset) + kafka_string(metadata) for index in range(partitions))
        with self.connect(team, BASE_PORT + 250) as connection:
            connection.sendall(struct.pack(">i", len(body)) + body)
            size, = struct.unpack(">i", wire.read_exactly(connection, 4))
            return struct.unpack(">h", wire.read_exactly(connection, size)[-2:])[0]

    def why(self):
        return self.cluster.run("why", check=False).stdout

    def test_commits_with_metadata_leave_room_for_another_team(self):
        codes = [self.commit("shop", f"shop-{number}", metadata="m" * 4096) for number in range(1024)]
        self.assertEqual(self.commit("bank", "bank-streams", metadata="m" * 12), 0)
        self.assertEqual(codes, [0] * 256 + [OFFSET_METADATA_TOO_LARGE] * 768)
        self.assertIn("client shop has used up its share of the bytes of metadata", self.why())
        self.assertEqual(self.commit("shop", "shop-0", metadata="n" * 4096, offset=1), 0)
        self.run_as("shop", "group", "delete", "shop-0", "--yes")
        self.assertEqual(self.commit("shop", "shop-new", metadata="m" * 4096), 0)

    def test_a_reader_that_fills_the_log_is_named_instead_of_another_teams_topic(self):
        self.run_as("bank", "append", "--topic", "bank", "x" * 13_000)
        for offset in range(50):
            self.assertEqual(self.commit("shop", "shop", metadata="m" * 4096, offset=offset), 0)
        self.cluster.configure("n1", "log", disk_free_min="1TiB")
        self.cluster.signal("n1", signal.SIGHUP)
        until(lambda: "disk_full" in self.why(), "the disk is full")

        report = self.cluster.run("why", check=4).stderr
        self.assertNotRegex(report, "trim|delete")
        self.assertRegex(report, r"most bytes written in the last hour: shop \(2\d\d[.\d]* KiB\), bank \(1\d")
        writers = json.loads(self.cluster.run("why", "-o", "json", check=4).stdout)["writers"]
        self.assertEqual(writers[0]["client"], "shop")
        self.assertIn(f'raftd_client_written_bytes{{cluster="demo",client="shop"}} {writers[0]["bytes"]}\n',
                      self.cluster.run("debug", "metrics").stdout)

    def test_lagging_cursors_do_not_hide_another_teams_loss(self):
        self.run_as("bank", "append", "--topic", "bank", "a", "b")
        self.run_as("bank", "cursor", "set", "bank-mailer", "1", "--topic", "bank")
        self.run_as("shop", "append", "--topic", "shop", *"abcdef")
        self.assertEqual([self.commit("shop", f"shop-{number}") for number in range(100)], [0] * 100)
        self.cluster.run("trim", "--before", "2", "--yes")

        series = 'raftd_cursor_trimmed{cluster="demo",member="n1",cursor="bank-mailer",topic="bank"} 1'
        until(lambda: series in self.cluster.run("debug", "metrics").stdout, "the series of the page")
        for command in (["why"], ["status", "--check"]):
            self.assertIn("lost unread records: bank-mailer (bank)", self.cluster.run(*command).stderr)

    def test_offsets_leave_room_for_a_new_group_of_another_team(self):
        self.cluster.run("topic", "create", "shop", "--partitions", 1000, "--yes")
        codes = [self.commit("shop", f"shop-{number}", partitions=1000) for number in range(100)]
        codes += [self.commit("shop", f"shop-small-{number}", partitions=1) for number in range(128)]
        self.assertEqual(self.commit("bank", "bank-new"), 0)
        self.assertEqual(codes, [0] * 25 + [INVALID_COMMIT_OFFSET_SIZE] * 203)
        self.assertIn("client shop has used up its share of the committed offsets", self.why())
        self.assertEqual(self.commit("shop", "shop-0", partitions=1000, offset=1), 0)

    def test_the_health_check_does_not_name_a_team_at_its_share_of_the_groups(self):
        numbers = itertools.count()

        def is_named_after_more_groups():
            self.join_groups("shop", [f"shop-{next(numbers)}" for _ in range(90)])
            return "client shop has used up its share of the Kafka groups" in self.why()

        until(is_named_after_more_groups, "the alarm")
        with self.connect("bank", BASE_PORT + 200) as gateway:
            gateway.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
            head = b"".join(itertools.takewhile(bytes.strip, gateway.makefile("rb")))
        self.assertIn(b"Raftd-Registration", head)
        self.assertNotIn(b"shop", head)

    def join_groups(self, team, groups):
        """Asks to join each group for an hour, and waits for the responses."""
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(self.connect(team, BASE_PORT + 250)) for _ in groups]
            for connection, group in zip(connections, groups):
                body = struct.pack(">hhih", JOIN_GROUP, 0, 1, 0) + kafka_string(group)
                body += struct.pack(">ih", 3_600_000, 0) + kafka_string("consumer")
                body += struct.pack(">i", 1) + kafka_string("range") + struct.pack(">i", 0)
                connection.sendall(struct.pack(">i", len(body)) + body)
            for connection in connections:
                connection.recv(1)

    def test_producer_names_do_not_keep_another_team_from_resuming(self):
        (self.cluster.dir / "input").write_text("a\nb\n")
        resume = ["append", "--topic", "bank", "--resume", "--file", "input", "--producer"]
        self.run_as("bank", *resume, "old")
        topic = json.loads(self.run_as("shop", "topic", "list", "-o", "json"))["topics"][0]["id"]
        with self.connect("shop", BASE_PORT + 100) as member:
            member.sendall(wire.hello())
            self.assertEqual(wire.receive(member)[0], wire.HELLO_ACCEPT)
            for first in range(0, 51_000, 100):
                self.run_jobs(member, topic, range(first + 1, first + 101))
        self.assertEqual(len(self.run_as("bank", *resume, "new").split()), 2)
        self.assertEqual(self.run_as("bank", *resume, "old"), "")
        self.assertIn("client shop has used up its share of the remembered producer names", self.why())

    def run_jobs(self, member, topic, numbers):
        """Opens a named producer for each number, appends one record with it, and closes it."""
        member.sendall(b"".join(control_request(number, field(OPEN_PRODUCER, field(1, b"%d" % number)))
                                for number in numbers))
        ids = [producer_id(wire.receive(member)[1]) for _ in numbers]
        record = struct.pack("<I", 1) + b"a"
        member.sendall(b"".join(wire.append(id_, 1, record, topic=topic, producer=(id_, 1, 1)) for id_ in ids))
        codes = []
        while len(codes) < len(ids):
            kind, payload = wire.receive(member)
            self.assertEqual(kind, 33)
            count, = struct.unpack_from("<I", payload, 4)
            codes += [struct.unpack_from("<I", payload, 28 + 32 * at)[0] for at in range(count)]
        self.assertEqual(set(codes), {0})
        member.sendall(b"".join(control_request(id_, field(CLOSE_PRODUCER, field(1, id_) + field(2, 1)))
                                for id_ in ids))
        for _ in ids:
            self.assertEqual(wire.receive(member)[1][4:], field(OPEN_PRODUCER, b""))


if __name__ == "__main__":
    main()
