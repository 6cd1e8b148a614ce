"""Tests the commands that could mistake the cursor of a pattern for one of the entire log, whose every LSN is a record
that its consumer reads."""

import json
import unittest

from tests.e2e.records.topics_test import append, background
from tests.harness.cluster import TIMEOUT, Cluster, main, until

ORDERS = ("--topic", "order/*")


class PatternBounds(unittest.TestCase):
    def test_other_topics_neither_delay_a_consumer_nor_overtake_its_cursor(self):
        with Cluster(1, gateways=0) as cluster:
            def position():
                return cluster.run("cursor", "get", "c", *ORDERS, check=False).stdout.strip()

            def find_overtaken(before):
                preview = json.loads(cluster.run("trim", "--before", before, "--dry-run", "-o", "json").stdout)
                return [cursor["name"] for cursor in preview["overtaken_cursors"]]

            append(cluster, "order/1", 1)
            with background(cluster, "tail", "-f", *ORDERS, "--cursor", "c", "--exec", "cat", "--to", "2") as consumer:
                until(lambda: position() == "2", "the first record")
                append(cluster, "other", 2, 3)
                self.assertEqual(consumer.wait(TIMEOUT), 0)
            self.assertEqual(position(), "3")

            self.assertEqual(find_overtaken(4), [])
            append(cluster, "order/1", 4, 5)
            self.assertEqual([find_overtaken(before) for before in (4, 5, 6)], [[], ["c"], ["c"]])
            cluster.run("retention", "set", "--topic", "order/1", "--forever", "--yes")
            append(cluster, "order/2", 6)
            self.assertEqual([find_overtaken(before) for before in (6, 7)], [[], ["c"]])

            # A consumer that ends at a time leaves the newer records for the next run.
            consume = ("tail", *ORDERS, "--cursor", "c", "--exec", "cat")
            self.assertEqual([cluster.run(*consume, *flags).stdout for flags in (("--to", "-1h"), ())], ["", "456"])


if __name__ == "__main__":
    main()
