"""Tests that a client that announces large frames and never sends them cannot block the large appends of others."""

import socket
import struct
import unittest
import urllib.request

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, TIMEOUT, Cluster, main
from tests.harness.helpers import unverified_context

MIB = 1 << 20


class AnnouncedFrames(unittest.TestCase):
    def connect(self, credentials):
        context = unverified_context()
        context.load_cert_chain(credentials / "client.pem", credentials / "client.key")
        connection = context.wrap_socket(socket.create_connection(("127.0.0.1", BASE_PORT + 100), timeout=TIMEOUT))
        self.addCleanup(connection.close)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(wire.hello())
        self.assertEqual(wire.receive(connection)[0], wire.HELLO_ACCEPT)
        return connection

    def test_the_weakest_certificate_does_not_block_large_appends(self):
        cluster = self.enterContext(Cluster(1, flags=["--tls"]))
        cluster.run("tls", "client", "weak", "--allow=read:shop.t")
        token = cluster.run("token", "create", "writer", "--permissions", "append").stdout.strip()
        attackers = [self.connect(cluster.dir / "weak-tls") for _ in range(60)]
        for connection in attackers:
            # The response shows that the member has read the header, so that the next byte asks for the memory.
            connection.sendall(wire.status(1) + struct.pack("<IHHII", 16 * MIB, 32, 0, 1, 0))
            wire.receive(connection)
            connection.sendall(b"x")

        record = "y" * (MIB - 1024)
        self.assertEqual(len(cluster.run("append", stdin=f"{record}\n" * 3).stdout.split()), 3)
        request = urllib.request.Request(cluster.url().replace("http:", "https:") + "/v1/records", record.encode(),
                                         {"Authorization": f"Bearer {token}"})
        with urllib.request.urlopen(request, timeout=TIMEOUT, context=unverified_context()) as response:
            self.assertEqual(response.status, 200)

        # The appends must not have waited for the member to drop the attacker's connections.
        dropped = cluster.run("logs", "n1", "-n", "1000").stdout.count("connection_dropped")
        self.assertLess(dropped, len(attackers) // 2)


if __name__ == "__main__":
    main()
