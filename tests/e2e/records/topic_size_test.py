"""Tests that all interfaces report the same size for a topic, and that it omits large records that were trimmed."""

import json
import unittest

from client.python import raftd
from tests.harness.cluster import TIMEOUT, Cluster, main


class TopicSize(unittest.TestCase):
    def test_every_interface_reports_the_size_of_the_remaining_records(self):
        def document(*arguments):
            return json.loads(cluster.run(*arguments, "-o", "json").stdout)

        with Cluster(1) as cluster, raftd.Log(cluster.url(), timeout=TIMEOUT) as log:
            cluster.run("retention", "set", "--topic", "kept", "--forever")
            for topic in "kept", "default":
                cluster.run("append", "--topic", topic, stdin=("x" * 200_000 + "\n") * 10)
                cluster.run("append", "--topic", topic, stdin=("y" * 1000 + "\n") * 20)
            cluster.run("trim", "--topic", "kept", "--before", 11, "--yes")
            cluster.run("trim", "--before", 41, "--yes")

            listed = {topic.name: topic.bytes for topic in log.topics()}
            for topic in "kept", "default":
                self.assertIn(listed[topic], range(20_000, 24_000), topic)
                self.assertEqual(document("topic", "describe", topic)["bytes"], listed[topic])
            self.assertEqual(document("retention", "show")["rules"][0]["data_bytes"], listed["kept"])
            self.assertRegex(cluster.run("trim", "--topic", "kept", "--before", "end", "--dry-run").stdout,
                             r"about (19|2\d)(\.\d)? KiB")


if __name__ == "__main__":
    main()
