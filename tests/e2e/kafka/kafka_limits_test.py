"""Sends handwritten requests to the Kafka port of a real gateway: decompression bombs, other protocols, more bytes or
connections than the gateway allows, and requests whose client has gone."""

import contextlib
import http.client
import os
import pathlib
import re
import signal
import socket
import ssl
import struct
import unittest
import urllib.request
import zlib

from tests.harness.cluster import TIMEOUT, is_sanitized, main, suspend, until
from tests.harness.kafka import KafkaCluster
from tests.harness.kafka_wire import Client, crc32c, encode_batch

MIB = 1 << 20
PRODUCE, FETCH, OFFSET_COMMIT, OFFSET_FETCH, JOIN_GROUP, HEARTBEAT, SYNC_GROUP = 0, 1, 8, 9, 11, 12, 14
DESCRIBE_GROUPS, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 15, 17, 18, 36
MESSAGE_TOO_LARGE, COORDINATOR_NOT_AVAILABLE = 10, 15
NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)
RECORD = b"\x10\0\0\0\x01\x04ok\0"  # the value "ok" without a key or headers


def with_length(prefix, data):
    return struct.pack(prefix, len(data)) + data


def kafka_request(key, version, body=b""):
    return with_length(">i", struct.pack(">hhi", key, version, 1) + with_length(">h", b"test") + body)


def produce_request(codec, records, acks=-1, invalid_partitions=0):
    """Returns a Produce request for the topic t, with a batch that claims to have one record."""
    covered = struct.pack(">hiqqqhii", codec, 0, 0, 0, -1, -1, -1, 1) + records
    batch = bytes(8) + with_length(">i", struct.pack(">ibI", -1, 2, crc32c(covered)) + covered)
    return kafka_request(PRODUCE, 7, struct.pack(">hhiih1sii", -1, acks, 30000, 1, 1, b"t", 1 + invalid_partitions, 0)
                   + with_length(">i", batch) + struct.pack(">ii", -1, 0) * invalid_partitions)


def join_request(group, metadata_bytes):
    """Returns a JoinGroup request with a session of one hour."""
    return kafka_request(JOIN_GROUP, 0, with_length(">h", group) + struct.pack(">ih", 3_600_000, 0)
                   + with_length(">h", b"consumer") + struct.pack(">ih1s", 1, 1, b"p")
                   + with_length(">i", bytes(metadata_bytes)))


def commit_request(offset):
    return kafka_request(OFFSET_COMMIT, 2,
                         struct.pack(">h1sihqih1siiqh", 1, b"g", -1, 0, -1, 1, 1, b"t", 1, 0, offset, 0))


def zstd_zeros(size):
    """Returns a frame of run-length blocks of 128 KiB (RFC 8878) that does not declare its size."""
    def block(is_last):
        return (128 << 10 << 3 | 1 << 1 | is_last).to_bytes(3, "little") + b"\0"

    return b"\x28\xb5\x2f\xfd\x00\x38" + block(False) * (size // (128 << 10) - 1) + block(True)


def gzip_zeros(size):
    return zlib.compress(bytes(16 * MIB), wbits=31) * (size // (16 * MIB))  # a gzip file may have several members


def snappy_zeros(size):
    """Returns blocks of 64 KiB in the framing of snappy-java, each of which is within the size limit."""
    block = b"\x80\x80\x04" + b"\xf0\x3f" + bytes(64) + b"\xfe\x01\x00" * 1023  # the size, a literal, and copies
    return b"\x82SNAPPY\0" + struct.pack(">ii", 1, 1) + with_length(">i", block) * (size // (64 << 10))


def lz4_zeros(size):
    """Returns a frame with blocks of almost 4 MiB, each of which has a literal, one long match and five literals."""
    block = b"\x1f\0\x01\x00" + b"\xff" * 16447 + b"\0" + b"\x50" + bytes(5)
    return b"\x04\x22\x4d\x18\x60\x70\x73" + with_length("<i", block) * (size // (4 * MIB)) + bytes(4)


class GatewayCase(unittest.TestCase):
    tls = None

    def connect(self, source="127.0.0.1"):
        host, port = self.cluster.brokers()["n1"].split(":")
        connection = socket.create_connection((host, int(port)), TIMEOUT, (source, 0))
        return self.enterContext(self.tls.wrap_socket(connection, server_hostname=host) if self.tls else connection)

    def receive(self, connection):
        """Returns the body of the next response, or None if the gateway has closed the connection."""
        def read(size):
            data = b""
            while len(data) < size and (part := connection.recv(size - len(data))):
                data += part
            return data

        try:
            prefix = read(4)
        except (ConnectionResetError, ssl.SSLEOFError):
            return None
        return read(int.from_bytes(prefix, "big"))[4:] if prefix else None

    def call(self, connection, data):
        connection.sendall(data)
        return self.receive(connection)

    def assert_peak_memory_below(self, limit):
        process = pathlib.Path(f"/proc/{self.cluster.gateway_pid('n1')}")
        if is_sanitized(process):
            self.skipTest("NOT TESTED: the gateway's memory limit (a sanitizer multiplies memory use)")
        peak = int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) << 10
        print(f"peak memory: {peak // MIB} MiB")
        self.assertLess(peak, limit)

    def assert_disconnects(self, connection, data, logged):
        self.assertIsNone(self.call(connection, data))
        until(lambda: logged in self.cluster.gateway_log("n1"), f"`{logged}` in the gateway's log")


class WithoutTls(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1))
        cls.cluster.run("topic", "create", "t")

    def receive_produce_error(self, connection):
        return struct.unpack_from(">h", self.receive(connection), 15)[0]

    def test_decompression_stops_at_the_size_limit(self):
        bombs = {ZSTD: zstd_zeros(10 << 30), GZIP: gzip_zeros(512 * MIB), SNAPPY: snappy_zeros(8 * MIB),
                 LZ4: lz4_zeros(128 * MIB)}
        connections = [self.connect() for _ in range(32)]
        for codec, bomb in bombs.items():
            data = produce_request(codec, bomb)
            for connection in connections:
                connection.sendall(data)
            self.assertEqual(set(map(self.receive_produce_error, connections)), {MESSAGE_TOO_LARGE}, f"codec {codec}")
        connections[0].sendall(produce_request(NONE, RECORD))
        self.assertEqual(self.receive_produce_error(connections[0]), 0)
        self.assertEqual(self.cluster.records("n1"), [(1, "ok")])
        self.assert_peak_memory_below(96 * MIB)

    def test_other_protocols_are_explained_in_the_log(self):
        address = self.cluster.url().removeprefix("http://")
        self.assert_disconnects(self.connect(), b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n",
                                f"send HTTP requests to {address}")
        with self.assertRaises(OSError):
            ssl.create_default_context().wrap_socket(self.connect(), server_hostname="localhost")
        until(lambda: "the client uses TLS" in self.cluster.gateway_log("n1"), "the reason in the gateway's log")

    def test_an_oversized_request_is_rejected_before_it_is_sent(self):
        self.assert_disconnects(self.connect(), struct.pack(">i", 16 * MIB + 1) + kafka_request(PRODUCE, 7)[4:],
                                "but the limit is 16777216")


@contextlib.contextmanager
def paused(pid):
    suspend(pid)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


class TwoCallers(GatewayCase):
    """The attacker connects from another address, which makes it another caller."""

    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(1, election_timeout="60s"))  # the lease must outlast each pause
        self.cluster.run("append", "--topic", "t", stdin="x" * 500_000 + "\n")
        self.victim = self.connect()
        self.member = self.join(self.victim, b"victim", 10)

    def attacker(self):
        return self.connect("127.0.0.2")

    def join(self, connection, group, metadata_bytes):
        """Makes the connection the only member of a stable group, and returns the body of its heartbeats."""
        joined = self.call(connection, join_request(group, metadata_bytes))
        error, generation, size = struct.unpack_from(">hi3xh", joined)  # the leader is the member itself
        self.assertEqual(error, 0)
        member = with_length(">h", group) + struct.pack(">i", generation) + joined[9:11 + size]
        self.assertEqual(self.call(connection, kafka_request(SYNC_GROUP, 0, member + bytes(4)))[:2], bytes(2))
        return member

    def assert_victim_is_served(self):
        self.assertEqual(self.call(self.victim, kafka_request(HEARTBEAT, 0, self.member)), bytes(2))
        fetch = struct.pack(">iiiibih1siiqi", -1, 0, 1, MIB, 0, 1, 1, b"t", 1, 0, 0, MIB)
        self.assertGreater(len(self.call(self.victim, kafka_request(FETCH, 4, fetch))), 500_000)
        self.assertEqual(self.call(self.victim, produce_request(NONE, RECORD))[15:17], bytes(2))

    def buffered_bytes(self):
        with urllib.request.urlopen(self.cluster.url() + "/metrics", timeout=TIMEOUT) as response:
            return sum(map(float, re.findall(r"^raftgate_buffered_bytes\S+ (.*)", response.read().decode(), re.M)))

    def assert_memory_is_released(self, connections):
        for connection in connections:
            connection.close()
        until(lambda: self.buffered_bytes() == 0, "the gateway releases the attacker's memory")
        self.assert_peak_memory_below(128 * MIB)

    def test_a_large_join_is_refused(self):
        for size in range(12 * MIB, 10 * MIB, -MIB // 2):
            self.assertEqual(self.call(self.attacker(), join_request(b"large", size))[1], COORDINATOR_NOT_AVAILABLE)
        self.join(self.victim, b"another", 10)
        self.assert_victim_is_served()

    def test_unread_responses_delay_only_their_caller(self):
        self.join(self.attacker(), b"large", 8 * MIB)
        connections = [self.attacker() for _ in range(60)]
        for connection in connections:
            connection.sendall(kafka_request(DESCRIBE_GROUPS, 0, struct.pack(">ih5s", 1, 5, b"large")) * 10)
        until(lambda: self.buffered_bytes() > 16 * MIB, "unread responses")
        self.assert_victim_is_served()
        self.assertNotIn("not_reading", self.cluster.gateway_log("n1"))  # the victim did not wait for a timeout
        self.assert_memory_is_released(connections)

    def test_pipelined_requests_stay_within_the_memory_limit(self):
        self.assert_victim_is_served()
        connections = [self.attacker() for _ in range(6)]
        data = produce_request(NONE, RECORD, invalid_partitions=32_000) * 64
        with paused(self.cluster.pid("n1")):
            for connection in connections:
                connection.settimeout(0.15)
                with contextlib.suppress(TimeoutError):  # the gateway has stopped reading
                    connection.sendall(data)
            self.assertEqual(self.call(self.victim, kafka_request(HEARTBEAT, 0, self.member)), bytes(2))
        self.assert_victim_is_served()
        self.assert_memory_is_released(connections)

    def test_a_paused_gateway_drops_the_requests_of_a_client_that_has_gone(self):
        client = self.attacker()
        self.assertEqual(self.call(client, commit_request(100))[-2:], bytes(2))
        with paused(self.cluster.gateway_pid("n1")):
            client.sendall(commit_request(3) * 400 + produce_request(NONE, RECORD.replace(b"ok", b"no"))
                           + produce_request(NONE, RECORD, acks=0))
            client.close()
        until(lambda: len(self.cluster.records("n1")) > 1, "the record with acks=0")
        self.assertEqual(self.cluster.records("n1")[1:], [(2, "ok")])
        query = kafka_request(OFFSET_FETCH, 1, struct.pack(">h1sih1sii", 1, b"g", 1, 1, b"t", 1, 0))
        committed = self.call(self.victim, query)
        self.assertEqual(struct.unpack_from(">q", committed, 15)[0], 100)


class WithTls(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1, start=False, flags=["--tls"]))
        (cls.cluster.dir / "n1/gateway.toml").write_text("format = 1\ncaller_connections_max = 3\n")
        cls.cluster.run("start")
        cls.cluster.run("topic", "create", "t")
        cls.tls = ssl.create_default_context(cafile=cls.cluster.dir / "n1/tls/clients-ca.pem")

    def token(self, name):
        return self.cluster.run("token", "create", name, "--permissions", "read").stdout.strip()

    def can_authenticate(self, connection, token):
        try:
            self.call(connection, kafka_request(SASL_HANDSHAKE, 1, with_length(">h", b"PLAIN")))
            self.call(connection, kafka_request(SASL_AUTHENTICATE, 1, with_length(">i", b"\0user\0" + token.encode())))
            return self.call(connection, kafka_request(API_VERSIONS, 0)) is not None
        except OSError:
            return False

    def http_status(self, token):
        connection = http.client.HTTPSConnection(self.cluster.url().removeprefix("http://"), timeout=TIMEOUT,
                                                 context=self.tls)
        self.addCleanup(connection.close)
        connection.request("GET", "/v1/cursors", headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().status

    def test_unauthenticated_clients_cannot_produce_or_send_large_requests(self):
        self.assert_disconnects(self.connect(), produce_request(NONE, RECORD), "authentication required")
        self.assert_disconnects(self.connect(), struct.pack(">i", 65537) + kafka_request(API_VERSIONS, 0)[4:],
                                "but the limit is 65536")
        self.assertEqual(self.cluster.records("n1"), [])

    def test_kafka_and_http_share_the_connection_quota_of_a_caller(self):
        greedy, other = self.token("greedy"), self.token("other")
        connections = [self.connect() for _ in range(4)]
        self.assertEqual([self.can_authenticate(connection, greedy) for connection in connections],
                         [True, True, True, False])
        self.assertEqual((self.http_status(greedy), self.http_status(other)), (429, 200))
        self.assertTrue(self.can_authenticate(self.connect(), other))
        connections[0].close()
        until(lambda: self.http_status(greedy) == 200, "the gateway releases the closed connection's quota")


class DifferentLimits(unittest.TestCase):
    def test_a_gateway_applies_the_batch_limit_of_the_leader(self):
        with KafkaCluster(2, start=False) as cluster:
            cluster.configure("n1", "raft", batch_bytes_max="4KiB")
            cluster.run("start")
            cluster.run("transfer-leader", "n2")
            cluster.run("topic", "create", "t")
            records = [(None, "x" * 3000)] * 2
            Client([cluster.brokers()["n1"]]).call("Produce", None, -1, 5000, [["t", [[0, encode_batch(records)]]]])
            body = "\n".join(value for _, value in records).encode()
            urllib.request.urlopen(cluster.url() + "/v1/records?topic=t&format=lines&atomic", body, TIMEOUT).close()

            # The gateway of n2 sends its next append to the previous leader, which must not apply its own limit.
            for leader, batch in ("n1", records[:1]), ("n2", records):
                cluster.run("transfer-leader", leader)
                Client([cluster.brokers()["n2"]]).call("Produce", None, -1, 5000, [["t", [[0, encode_batch(batch)]]]])


if __name__ == "__main__":
    main()
