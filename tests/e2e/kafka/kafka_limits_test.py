#!/usr/bin/env python3
"""Sends handwritten requests to the Kafka port of a real gateway: decompression bombs, other protocols, and more bytes
or connections than the gateway allows."""

import http.client
import pathlib
import re
import socket
import ssl
import struct
import sys
import unittest
import zlib

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import TIMEOUT, main, until
from kafka import KafkaCluster

MIB = 1 << 20
PRODUCE, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 0, 17, 18, 36
MESSAGE_TOO_LARGE = 10
NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)
RECORD = b"\x10\0\0\0\x01\x04ok\0"  # the value "ok" without a key or headers


def crc32c(data):
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (entry & 1) * 0x82F63B78 for entry in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def with_length(prefix, data):
    return struct.pack(prefix, len(data)) + data


def request(key, version, body=b""):
    return with_length(">i", struct.pack(">hhi", key, version, 1) + with_length(">h", b"test") + body)


def produce_request(codec, records):
    """Returns a Produce request for the topic t, with a batch that claims to have one record."""
    covered = struct.pack(">hiqqqhii", codec, 0, 0, 0, -1, -1, -1, 1) + records
    batch = bytes(8) + with_length(">i", struct.pack(">ibI", -1, 2, crc32c(covered)) + covered)
    return request(PRODUCE, 7, struct.pack(">hhiih1sii", -1, -1, 30000, 1, 1, b"t", 1, 0) + with_length(">i", batch))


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

    def connect(self):
        host, port = self.cluster.brokers()["n1"].split(":")
        connection = socket.create_connection((host, int(port)), TIMEOUT)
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

        process = pathlib.Path(f"/proc/{self.cluster.gateway_pid('n1')}")
        if re.search(r"lib[at]san", (process / "maps").read_text()):
            self.skipTest("NOT TESTED: the gateway's memory limit (a sanitizer multiplies memory use)")
        peak = int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) << 10
        print(f"peak memory: {peak // MIB} MiB")
        self.assertLess(peak, 96 * MIB)

    def test_other_protocols_are_explained_in_the_log(self):
        address = self.cluster.url().removeprefix("http://")
        self.assert_disconnects(self.connect(), b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n",
                                f"send HTTP requests to {address}")
        with self.assertRaises(OSError):
            ssl.create_default_context().wrap_socket(self.connect(), server_hostname="localhost")
        until(lambda: "the client uses TLS" in self.cluster.gateway_log("n1"), "the reason in the gateway's log")

    def test_an_oversized_request_is_rejected_before_it_is_sent(self):
        self.assert_disconnects(self.connect(), struct.pack(">i", 16 * MIB + 1) + request(PRODUCE, 7)[4:],
                                "but the limit is 16777216")


class WithTls(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1, start=False, flags=["--tls"]))
        (cls.cluster.dir / "n1/gateway.toml").write_text("format = 1\ncaller_connections_max = 3\n")
        cls.cluster.run("start")
        cls.cluster.run("topic", "create", "t")
        cls.tls = ssl.create_default_context(cafile=cls.cluster.dir / "n1/tls/clients-ca.pem")

    def token(self, name):
        return self.cluster.run("tls", "token", name, "--rights", "read").stdout.strip()

    def can_authenticate(self, connection, token):
        try:
            self.call(connection, request(SASL_HANDSHAKE, 1, with_length(">h", b"PLAIN")))
            self.call(connection, request(SASL_AUTHENTICATE, 1, with_length(">i", b"\0user\0" + token.encode())))
            return self.call(connection, request(API_VERSIONS, 0)) is not None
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
        self.assert_disconnects(self.connect(), struct.pack(">i", 65537) + request(API_VERSIONS, 0)[4:],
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


if __name__ == "__main__":
    main()
