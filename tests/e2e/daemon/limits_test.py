"""Tests that a client cannot starve other clients by exhausting a member's memory or connections."""

import pathlib
import re
import select
import struct
import unittest

from tests.harness import wire
from tests.harness.cluster import Cluster, is_sanitized, main, until
from tests.harness.tiers import fast_tier

MIB = 1 << 20


def client_address(cluster):
    lines = (cluster.dir / "cluster.toml").read_text().splitlines()
    host, port = next(line for line in lines if line.startswith("client")).split('"')[1].split(":")
    return host, int(port)


def flood(connections, data, limit):
    """Sends `data` repeatedly, up to `limit` bytes per connection, until no connection accepts more."""
    sent = dict.fromkeys(connections, 0)
    for connection in connections:
        connection.setblocking(False)
    while sent:
        writable = select.select([], list(sent), [], 1)[1]
        if not writable:
            break
        for connection in writable:
            begin = sent[connection] % len(data)
            try:
                sent[connection] += connection.send(data[begin:begin + limit - sent[connection]])
            except BlockingIOError:
                continue
            except ConnectionError:
                sent[connection] = limit
            if sent[connection] == limit:
                del sent[connection]


class Memory(unittest.TestCase):
    def connect(self, where, count):
        connections = [wire.handshake(where) for _ in range(count)]
        for connection in connections:
            self.addCleanup(connection.close)
        return connections

    @fast_tier
    def test_clients_cannot_exhaust_member_memory(self):
        with Cluster(1) as cluster:
            process = pathlib.Path("/proc") / str(cluster.pid("n1"))
            sanitized = is_sanitized(process)

            def resident():
                lines = (process / "status").read_text().splitlines()
                return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmRSS"))

            at_first = resident()
            where = client_address(cluster)
            # Send requests and never read the responses. Each block ends on a request boundary.
            requesters = self.connect(where, 4)
            flood(requesters, wire.status(1) * 3000, 3000 * 22 * 200)
            self.assertLess(resident(), at_first + 160 * MIB)
            self.assertEqual(cluster.run("append", "answered").stdout, "1\n")
            # Send most of a large frame, but never the rest.
            halves = self.connect(where, 24)
            for half in halves:
                half.sendall(struct.pack("<IHHII", 17 * MIB, 32, 0, 1, 0))
            flood(halves, b"x" * MIB, 17 * MIB - 1024)
            self.assertLess(resident(), at_first + 200 * MIB)
            self.assertEqual(cluster.run("append", "and").stdout, "2\n")
            until(lambda: cluster.run("append", stdin="y" * MIB, check=False).returncode == 0, "a large append")
            for connection in requesters + halves:
                connection.close()
            if sanitized:
                self.skipTest("NOT TESTED: releasing memory to the system (a sanitizer retains freed memory)")
            until(lambda: resident() < at_first + 64 * MIB, "memory to be released")


class Connections(unittest.TestCase):
    def test_idle_clients_are_evicted_and_admin_socket_stays_available(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "limits", connections_max=8)
            file = cluster.dir / "cluster.toml"
            file.write_text(re.sub(r"http = .*\n", "", file.read_text()))  # a gateway would use connections too
            cluster.run("start", "--wait", "none")
            until(lambda: cluster.run("status", "--endpoint", "unix:n1/data/admin.sock", check=False).returncode == 0,
                  "a leader")
            silent = [wire.handshake(client_address(cluster)) for _ in range(8)]
            cluster.run("status", "--endpoint", "unix:n1/data/admin.sock")
            until(lambda: cluster.run("append", "x", check=False).returncode == 0, "a connection slot for an append")
            for connection in silent:
                connection.close()

    def test_one_client_cannot_use_all_tail_slots(self):
        with Cluster(1) as cluster:
            cluster.run("append", "x")
            greedy = wire.handshake(client_address(cluster))
            greedy.sendall(b"".join(wire.follow(stream) for stream in range(1, 1101)))
            refused = 0
            while refused < 1100 - 512:
                refused += wire.receive(greedy)[0] == 37
            self.assertEqual(cluster.run("tail", "-n", "1").stdout, "x\n")
            greedy.close()


if __name__ == "__main__":
    main()
