"""Tests that members and gateways keep working when strangers flood their ports with TLS handshakes, and that no loop
spins when their socket calls fail."""

import contextlib
import errno
import itertools
import mmap
import os
import re
import resource
import selectors
import socket
import ssl
import struct
import threading
import time
import unittest
import unittest.mock
import urllib.request

from tests.harness import wire
from tests.harness.cluster import BUILD, ENVIRONMENT, IMPATIENT, TIMEOUT, main, until
from tests.harness.helpers import unverified_context
from tests.harness.kafka import KafkaCluster
from tests.harness.tiers import long_tier

CONNECTIONS = 256  # per port
FLOOD_SECONDS_MAX = 180


def ports_of(cluster):
    """Returns the peer, client, HTTP and Kafka ports."""
    text = (cluster.dir / "cluster.toml").read_text()
    return [int(port) for port in re.findall(r'^(?:peer|client|http|kafka) = ".*:(\d+)"', text, re.M)]


def vector(data):
    return struct.pack(">H", len(data)) + data


def client_hello(shares):
    """Returns a ClientHello with `shares`, which maps groups to keys (RFC 8446, section 4.1.2)."""
    extensions = {43: b"\x02\x03\x04", 10: vector(b"".join(shares)), 13: vector(b"\x04\x03\x08\x07\x08\x04"),
                  51: vector(b"".join(group + vector(key) for group, key in shares.items()))}
    body = b"\x03\x03" + os.urandom(32) + b"\x00" + vector(b"\x13\x01") + b"\x01\x00"
    body += vector(b"".join(struct.pack(">H", kind) + vector(data) for kind, data in extensions.items()))
    return b"\x16\x03\x01" + vector(b"\x01\x00" + vector(body))


def costly_hellos():
    """Returns hellos for ffdhe8192, for P-384, and for P-384 next to shares that OpenSSL will not choose."""
    context, output = unverified_context(), ssl.MemoryBIO()
    context.set_ecdh_curve("secp384r1")
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), output).do_handshake()
    p384 = {b"\x00\x18": re.search(rb"\x00\x18\x00\x61(\x04.{96})", output.read(), re.S)[1]}
    decoys = {b"\x11\xec": b"x", **p384, b"\x00\x1d": os.urandom(32)}
    return [client_hello(shares) for shares in ({b"\x01\x04": bytes(1023) + b"\x04"}, p384, decoys)]


class Flood(threading.Thread):
    """Keeps CONNECTIONS handshakes in progress on each port, and replaces each one as soon as it gets a response."""

    def __init__(self, ports, hellos):
        super().__init__(daemon=True)
        self.ports, self.hellos = ports, itertools.cycle(hellos)
        self.selector = selectors.DefaultSelector()
        self.responses = dict.fromkeys(ports, 0)
        self.stopped = threading.Event()

    def connect(self, port):
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # spares the local ports
        connection.setblocking(False)
        connection.connect_ex(("127.0.0.1", port))
        self.selector.register(connection, selectors.EVENT_WRITE, port)

    def run(self):
        for port in self.ports * CONNECTIONS:
            self.connect(port)
        deadline = time.monotonic() + FLOOD_SECONDS_MAX
        while not self.stopped.wait(0.02) and time.monotonic() < deadline:
            for key, _ in self.selector.select(0):
                self.advance(key)
        for key in list(self.selector.get_map().values()):
            key.fileobj.close()

    def advance(self, key):
        try:
            if key.events == selectors.EVENT_WRITE:
                key.fileobj.send(next(self.hellos))
                self.selector.modify(key.fileobj, selectors.EVENT_READ, key.data)
                return
            self.responses[key.data] += len(key.fileobj.recv(1))
        except OSError:
            pass  # The member of this port is restarting.
        self.selector.unregister(key.fileobj)
        key.fileobj.close()
        self.connect(key.data)


@long_tier
class HandshakeFlood(unittest.TestCase):
    def test_the_leader_stays_clients_work_and_a_member_rejoins(self):
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        # A site's policy could otherwise disable the expensive key exchanges.
        self.enterContext(unittest.mock.patch.dict(ENVIRONMENT, OPENSSL_CONF="/dev/null"))
        cluster = self.enterContext(KafkaCluster(3, flags=["--tls"], election_timeout=IMPATIENT))
        leader, term = cluster.wait_leader(), cluster.status()["term"]
        follower = next(name for name in ("n2", "n3") if name != leader)
        cluster.run("tls", "client", "app", "--permissions", "append")
        context = unverified_context()
        context.load_cert_chain(cluster.dir / "app-tls/client.pem", cluster.dir / "app-tls/client.key")

        flood = Flood(ports_of(cluster), costly_hellos())
        flood.start()
        self.addCleanup(flood.stopped.set)
        until(lambda: min(flood.responses.values()) > CONNECTIONS, "each port has served a round of handshakes")

        url = cluster.url().replace("http:", "https:") + "/v1/records"
        for _ in range(5):
            cluster.run("--credentials", "app-tls", "append", "native")
            urllib.request.urlopen(url, b"http", timeout=TIMEOUT, context=context).close()
        cluster.kill(follower)
        cluster.run("append", "while a member is down")
        cluster.run("start", follower, "--timeout", "50s")
        cluster.run("wait", "caught-up", follower, "--timeout", "50s")

        time.sleep(TIMEOUT / 2)  # The alarm takes a minute, which is also the limit of until().
        until(lambda: "resource=handshakes" in cluster.run("why", "-o", "json", check=False).stdout, "`why` reports it")
        self.assertIn("handshake_flood peer=127.0.0.1", (cluster.dir / leader / "raftd.log").read_text())
        self.assertIn("handshake_flood peer=127.0.0.1", cluster.gateway_log("n1"))
        self.assertEqual(cluster.status()["term"], term)


class FailingSockets(unittest.TestCase):
    CALLS = ("recv", "send", "accept", "socket", "connect", "getsockopt", "setsockopt", "shutdown")
    FAULT = struct.Struct("16sii")  # see SocketFault in the shim

    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(3, start=False))
        file = self.cluster.work / "fault"
        file.write_bytes(bytes(self.FAULT.size))
        with open(file, "r+b") as opened:
            self.fault = mmap.mmap(opened.fileno(), 0)
        self.addCleanup(self.set_fault, "", 0)
        asan = ENVIRONMENT.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
        with unittest.mock.patch.dict(ENVIRONMENT, LD_PRELOAD=str(BUILD / "libraftd_disk_shim.so"),
                                      RAFTD_SHIM_SOCKETS=str(file), ASAN_OPTIONS=asan):
            self.cluster.run("start")
        self.cluster.kill("n3")  # The others keep dialing it.

    def set_fault(self, call, error):
        self.FAULT.pack_into(self.fault, 0, call.encode(), error, 0)

    def failures(self):
        return self.FAULT.unpack_from(self.fault)[2]

    def visit_ports(self):
        """Sends a request that ends its connection to each port, and returns the connections."""
        connections = []
        for port in ports_of(self.cluster):
            connection = socket.socket()
            if connection.connect_ex(("127.0.0.1", port)) == 0:
                is_http = self.cluster.url().endswith(f":{port}")
                connection.sendall(b"GET /healthz HTTP/1.0\r\n\r\n" if is_http else wire.hello(version=99))
            connections.append(connection)
        return connections

    def test_no_loop_spins_and_the_cluster_recovers(self):
        for call in self.CALLS:
            for error in (errno.EAGAIN, errno.EINTR, errno.ENOBUFS, errno.ENOMEM):
                started_at = time.monotonic()
                self.set_fault(call, error)
                connections = self.visit_ports()
                until(self.failures, f"a call of {call} fails")
                time.sleep(0.2)
                # Each socket may fail 100 times per second, and a spinning one does so 100,000 times.
                # A slow machine only lowers the rate.
                rate = self.failures() / (time.monotonic() - started_at)
                self.set_fault("", 0)
                for connection in connections:
                    connection.close()
                self.assertLess(rate, 20_000, (call, errno.errorcode[error]))
            self.cluster.run("append", "--timeout", "50s", call)
            urllib.request.urlopen(self.cluster.url() + "/healthz", timeout=TIMEOUT).close()


if __name__ == "__main__":
    main()
