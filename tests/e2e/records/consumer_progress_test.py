"""Tests that `raftctl tail --exec` saves its cursor inside an append. An import is one append, so a crash would
otherwise repeat all of it."""

import unittest

from tests.harness.cluster import Cluster, main


class ConsumerProgress(unittest.TestCase):
    def test_the_cursor_moves_inside_an_append(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "--atomic", "--topic", "jobs", stdin="job\n" * 1000)
            # The command fails as soon as it sees that the cursor has moved, and names the record that it has got.
            command = 'test "$(raftctl cursor get c)" = 1 || { echo "$RAFTD_LSN"; exit 1; }'
            done = cluster.run("tail", "--cursor", "c", "--exec", command, check=False)
            self.assertRegex(done.stdout, r"^\d+\n$", done.stderr)
            self.assertEqual(cluster.run("cursor", "get", "c").stdout, done.stdout)


if __name__ == "__main__":
    main()
