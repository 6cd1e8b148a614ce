"""Attacks one limited client from another, with crafted names and with requests that race with unapplied entries."""

import json
import socket
import ssl
import struct
import unittest

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, EXPIRING, TIMEOUT, main, until
from tests.harness.kafka import KafkaCluster
from tests.harness.wire import field, kafka_string

# Field numbers in the messages Request and Response.
STATUS, ERROR, OPEN_PRODUCER, CLOSE_PRODUCER, CHANGE_CURSOR, CREATE_TOPICS, DELETE_TOPICS = 1, 1, 20, 21, 84, 90, 91
GRANTS = {
    "shop": ["--allow=append:shop*", "--allow=read:shop*", "--allow=admin:shop*", "--allow=cursor:*", "--topics-max=4"],
    "bank": ["--allow=append:bank*", "--allow=read:bank*", "--allow=cursor:bank*"],
    "exact": ["--allow=read:part"],
}
ATTEMPTS = 20  # of a race


def colliding_name(prefix, target):
    """Returns a name for which `prefix + name` has 64 bytes and the checksum of `target`."""
    def before_avalanche(data):
        value = wire.checksum(data)
        value = (value ^ value >> 32) * pow(0x165667919E3779F9, -1, 2**64) % 2**64
        return value ^ value >> 37

    def name(addend):  # XXH3 adds the product of the last two words, each combined with a constant
        return b"a" * (48 - len(prefix)) + struct.pack("<QQ", addend ^ 0xDB979083E96DD4DE, 1 ^ 0x1F67B3B7A4A44072)

    found = name((before_avalanche(target) - before_avalanche(prefix + name(0))) % 2**64)
    assert wire.checksum(prefix + found) == wire.checksum(target)
    return found


class Tenants(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = KafkaCluster(1, flags=["--tls"]).__enter__()
        cls.addClassCleanup(cls.cluster.__exit__, None, None, None)
        for name, flags in GRANTS.items():
            cls.cluster.run("tls", "client", name, *flags)

    def connect(self, name, port):
        directory = self.cluster.dir / f"{name}-tls"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(directory / "client.pem", directory / "client.key")
        connection = context.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.addCleanup(connection.close)
        return connection

    def connect_to_member(self, name):
        connection = self.connect(name, BASE_PORT + 100)
        connection.sendall(wire.hello())
        self.assertEqual(wire.receive(connection)[0], wire.HELLO_ACCEPT)
        return connection

    @staticmethod
    def send(connection, *messages):
        connection.sendall(b"".join(wire.frame(40, 1, struct.pack("<I", 4 + len(one)) + one) for one in messages))

    @staticmethod
    def receive(connection):
        return wire.receive(connection)[1][4:]

    def topics(self, name):
        listed = self.cluster.run("--credentials", f"{name}-tls", "topic", "list", "-o", "json").stdout
        return {topic["name"]: topic["id"] for topic in json.loads(listed)["topics"]}

    def test_a_colliding_name_does_not_take_over_the_history_of_a_closed_producer(self):
        (self.cluster.dir / "input").write_text("a\nb\n")
        append = ["append", "--producer", "job", "--resume", "--file", "input"]
        self.assertEqual(len(self.cluster.run(*append).stdout.split()), 2)
        self.cluster.run("tls", "client", "root", "--permissions", "admin")
        root, shop = self.connect_to_member("root"), self.connect_to_member("shop")
        self.send(root, field(OPEN_PRODUCER, field(1, b"job")))
        id_and_epoch = self.receive(root)[3:].split(b"\x10\x02\x18")[0] + field(2, 2)
        self.send(root, field(CLOSE_PRODUCER, id_and_epoch))
        self.assertEqual(self.receive(root), field(OPEN_PRODUCER, b""))

        name = colliding_name(b"__owner/%016x/" % wire.checksum(b"shop"), b"job")
        self.send(shop, field(OPEN_PRODUCER, field(1, name)))
        self.assertIn(name, self.receive(shop))
        self.assertEqual(self.cluster.run(*append).stdout, "")

    def test_topics_that_are_created_again_after_a_deletion_count_toward_the_limit(self):
        def create(*names):
            return field(CREATE_TOPICS, b"".join(field(1, b"shop-" + name) for name in names))

        def delete_all():
            return field(DELETE_TOPICS, b"".join(field(1, field(1, id_)) for id_ in self.topics("shop").values()))

        shop = self.connect_to_member("shop")
        for _ in range(ATTEMPTS):
            for request in (delete_all(), create(b"a", b"b", b"c")):
                self.send(shop, request)
                self.receive(shop)
            # The response to the status request shows that the deletion is in the log.
            for requests in ([delete_all(), field(STATUS, b"")], [create(b"a", b"b", b"c", b"d")],
                             [create(b"x", b"y", b"z")]):
                self.send(shop, *requests)
                self.receive(shop)
            self.receive(shop)
            self.assertLessEqual(len(self.topics("shop")), 4)

    def test_an_unapplied_cursor_of_another_pattern_is_neither_changed_nor_revealed(self):
        bank, shop = self.connect_to_member("bank"), self.connect_to_member("shop")
        for attempt in range(ATTEMPTS):
            cursor = field(2, b"bank-%d" % attempt) + field(3, 1)
            self.send(bank, field(CHANGE_CURSOR, cursor + field(8, b"bank-secret*")), field(STATUS, b""))
            self.receive(bank)
            self.send(shop, field(CHANGE_CURSOR, field(1, attempt % 3) + cursor + field(8, b"shop*")))
            response = self.receive(shop)
            self.assertEqual(response[0] >> 3, ERROR)
            self.assertNotIn(b"bank-secret", response)
            self.receive(bank)

    def test_a_group_with_offsets_in_another_topic_cannot_be_deleted(self):
        def call(name, key, version, body):
            """Returns the last error code of the response."""
            connection = self.connect(name, BASE_PORT + 250)
            request = struct.pack(">hhih", key, version, 1, 0) + body
            connection.sendall(struct.pack(">i", len(request)) + request)
            size, = struct.unpack(">i", wire.read_exactly(connection, 4))
            return struct.unpack(">h", wire.read_exactly(connection, size)[-2:])[0]

        self.cluster.run("append", "--topic", "bank-a", "x")
        one, group = struct.pack(">i", 1), kafka_string(b"bank-group")
        partitions = one + kafka_string(b"bank-a") + one + struct.pack(">iqh", 0, 1, 0)
        until(lambda: call("bank", 8, 2, group + struct.pack(">ihq", -1, 0, 0) + partitions) == 0, "an OffsetCommit")
        self.assertEqual(call("shop", 42, 0, one + group), 30)  # DeleteGroups, GROUP_AUTHORIZATION_FAILED
        self.assertEqual(call("bank", 42, 0, one + group), 0)

    def test_an_exact_grant_lists_its_partitions_and_no_name_between_them(self):
        covered = ["part", "part:1", "part:10", "part:2", "part:3"]
        self.cluster.run("topic", "create", "part", "--partitions", 4)
        self.cluster.run("topic", "create", "part.x", "part:0", "part:1a", "part:x")
        self.cluster.create_behind_gap("part", 10)
        self.assertEqual(list(self.topics("exact")), covered)

    def test_credentials_are_not_bypassed_after_an_unapplied_edit_of_the_addresses(self):
        self.cluster.run("append", "--topic", "bank-moved", "secret")
        file = self.cluster.dir / "cluster.toml"
        text = file.read_text()
        self.addCleanup(file.write_text, text)
        file.write_text(text.replace(f':{BASE_PORT + 100}"', f':{BASE_PORT + 199}"'))
        self.assertEqual(self.cluster.run("tail", "--topic", "bank-moved").stdout, "secret\n")  # through admin.sock
        self.cluster.run("--credentials", "shop-tls", "tail", "--topic", "bank-moved", *EXPIRING, check=3)


if __name__ == "__main__":
    main()
