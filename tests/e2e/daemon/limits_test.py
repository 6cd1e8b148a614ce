#!/usr/bin/env python3
"""A client that takes a member's memory and connections doesn't harm the others."""

import pathlib
import re
import select
import struct
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
import wire
from cluster import Cluster, main, until

MIB = 1 << 20


def client_address(cluster):
    lines = (cluster.dir / "cluster.toml").read_text().splitlines()
    host, port = next(line for line in lines if line.startswith("client")).split('"')[1].split(":")
    return host, int(port)


def pour(connections, data, most):
    """Sends `data` over and over on each, at most so many bytes, until no connection takes any more."""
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
                sent[connection] += connection.send(data[begin:begin + most - sent[connection]])
            except BlockingIOError:
                continue
            except ConnectionError:
                sent[connection] = most
            if sent[connection] == most:
                del sent[connection]


class Memory(unittest.TestCase):
    def greeted(self, where, count):
        connections = [wire.greet(where) for _ in range(count)]
        for connection in connections:
            self.addCleanup(connection.close)
        return connections

    def test_no_client_takes_a_members_memory(self):
        with Cluster(1) as cluster:
            process = pathlib.Path("/proc") / str(cluster.pid("n1"))
            sanitized = b"__asan_init" in (process / "exe").read_bytes()

            def resident():
                lines = (process / "status").read_text().splitlines()
                return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmRSS"))

            at_first = resident()
            where = client_address(cluster)
            # Questions whose answers nobody reads; each block ends with a whole one.
            requesters = self.greeted(where, 4)
            pour(requesters, wire.status(1) * 3000, 3000 * 22 * 200)
            self.assertLess(resident(), at_first + 160 * MIB)
            self.assertEqual(cluster.run("append", "answered").stdout, "1\n")
            # Most of a large frame, and never the rest.
            halves = self.greeted(where, 24)
            for half in halves:
                half.sendall(struct.pack("<IHHII", 17 * MIB, 32, 0, 1, 0))
            pour(halves, b"x" * MIB, 17 * MIB - 1024)
            self.assertLess(resident(), at_first + 200 * MIB)
            self.assertEqual(cluster.run("append", "and").stdout, "2\n")
            until(lambda: cluster.run("append", stdin="y" * MIB, check=False).returncode == 0, "room for a large one")
            for connection in requesters + halves:
                connection.close()
            if sanitized:
                self.skipTest("NOT TESTED: memory given back to the system (a sanitizer keeps what is freed)")
            until(lambda: resident() < at_first + 64 * MIB, "memory given back to the system")


class Places(unittest.TestCase):
    def test_silent_clients_make_way_and_an_operator_always_gets_in(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "limits", connections_max=8)
            file = cluster.dir / "cluster.toml"
            file.write_text(re.sub(r"http = .*\n", "", file.read_text()))  # a gate is a client, too
            cluster.run("start", "--wait", "none")
            until(lambda: cluster.run("status", "--endpoint", "unix:n1/data/admin.sock", check=False).returncode == 0,
                  "a leader")
            silent = [wire.greet(client_address(cluster)) for _ in range(8)]
            cluster.run("status", "--endpoint", "unix:n1/data/admin.sock")
            until(lambda: cluster.run("append", "x", check=False).returncode == 0, "a place for somebody who appends")
            for connection in silent:
                connection.close()

    def test_one_client_does_not_take_all_tails(self):
        with Cluster(1) as cluster:
            cluster.run("append", "x")
            greedy = wire.greet(client_address(cluster))
            greedy.sendall(b"".join(wire.follow(stream) for stream in range(1, 1101)))
            refused = 0
            while refused < 1100 - 512:
                refused += wire.receive(greedy)[0] == 37
            self.assertEqual(cluster.run("tail", "-n", "1").stdout, "x\n")
            greedy.close()


if __name__ == "__main__":
    main()
