"""Tests that a member closes a connection that sends malformed data, and continues to serve."""

import os
import pathlib
import socket
import struct
import unittest

from tests.harness import wire
from tests.harness.cluster import Cluster, TIMEOUT, main
from tests.harness.helpers import address
from tests.harness.message_proxy import MessageProxy, read_frame
from tests.harness.tiers import fast_tier, long_tier


@fast_tier
class MalformedInput(unittest.TestCase):

    def send(self, where, data):
        with socket.create_connection(where, timeout=TIMEOUT) as connection:
            try:
                connection.sendall(data)
                connection.shutdown(socket.SHUT_WR)
                while connection.recv(65536):
                    pass
            except ConnectionError:
                pass

    def resident(self, process):
        """Returns the resident memory of the process in KiB."""
        status = pathlib.Path(f"/proc/{process}/status").read_text()
        return next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS"))

    def test_garbage_closes_connection_and_member_survives(self):
        with Cluster(1) as cluster:
            before = cluster.pid("n1")
            at_first = self.resident(before)
            for key in ("client", "peer"):
                where = address(cluster, key)
                for data in (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", os.urandom(4096), b"\0" * 4096, b"\xff" * 64,
                             struct.pack("<IHHII", 0xFFFFFFFF, 32, 0, 1, 0) + b"x" * 1024,
                             struct.pack("<IHHII", 16, 1, 0, 0, 0), b""):
                    self.send(where, data)
            self.assertEqual(cluster.run("append", "still here").stdout, "1\n")
            self.assertEqual(cluster.pid("n1"), before)
            self.assertLess(self.resident(before) - at_first, 256 * 1024, "KiB; a 4 GiB frame was allocated")

    def test_batch_with_wrong_record_count_is_rejected(self):
        """The frames and checksums are valid. The member rejects each batch but keeps the connection open."""
        body = struct.pack("<II", 2, 3) + b"abcde"  # two records
        bad_counts = {"one record": (1, body), "three": (3, body), "none": (0, b""), "4 billion": (0xFFFFFFFF, body),
                      "no room for the lengths": (2, b"abc"), "too long": (1, struct.pack("<I", 6) + b"abcde"),
                      "too short": (1, struct.pack("<I", 4) + b"abcde"),
                      "sums that wrap": (2, struct.pack("<II", 0xFFFFFFFF, 6) + b"abcde")}
        with Cluster(1) as cluster, socket.create_connection(address(cluster, "client"), timeout=TIMEOUT) as member:
            member.sendall(wire.hello())
            self.assertEqual(wire.receive(member)[0], wire.HELLO_ACCEPT)
            for stream, (name, (count, body_of)) in enumerate(bad_counts.items(), 1):
                with self.subTest(name):
                    member.sendall(wire.append(stream, count, body_of))
                    self.assertEqual(wire.append_done(member), [(stream, wire.BAD_BATCH, 0)])
            member.sendall(wire.append(90, 2, body, body_checksum=1))
            self.assertEqual(wire.append_done(member), [(90, wire.BAD_BATCH, 0)])
            member.sendall(wire.append(91, 2, body))
            self.assertEqual(wire.append_done(member), [(91, wire.COMMITTED, 1)])
            # If the body size is wrong, the start of the next frame is unknown, so the member closes the connection.
            member.sendall(wire.append(92, 2, body, body_bytes=12))
            self.assertEqual(member.recv(1), b"")
            self.assertEqual(cluster.records("n1"), [(1, "ab"), (2, "cde")])

    @long_tier
    def test_a_corrupt_append_with_an_id_is_not_blamed_on_the_feature_level(self):
        class CorruptingProxy(MessageProxy):
            def _forward_requests(self, client, requests, server, faults):
                while request := read_frame(requests):
                    server.sendall(request.replace(b"payload", b"pAyload"))

        with Cluster(1) as cluster, CorruptingProxy(address(cluster, "client")[1], False, None, 0) as proxy:
            errors = cluster.run("--endpoint", proxy.address, "append", "--topic", "t", "--id", "a", "payload",
                                 check=2).stderr
            self.assertIn("malformed", errors)


if __name__ == "__main__":
    main()
