"""Tests reads and cursors of patterns through raftctl, including the hints of their errors."""

import json
import unittest

from tests.e2e.records.topics_test import append, background, objects, output_of_hint, tail
from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.tiers import long_tier

ORDERS = ("--topic", "order/*")
ECHO = ("--exec", "cat; echo")


def add_orders(cluster):
    """Appends records that are named after their LSNs. The LSNs 1, 2, 4 and 6 belong to orders."""
    for topic, *records in (("order/1", 1, 2), (None, 3), ("order/2", 4), ("other", 5), ("order/1", 6)):
        append(cluster, topic, *records)


def cursor(cluster, name):
    return json.loads(cluster.run("cursor", "get", name, *ORDERS, "-o", "json").stdout)


class Patterns(unittest.TestCase):
    def fails(self, cluster, code, *arguments):
        done = cluster.run(*arguments, check=False)
        self.assertEqual(done.returncode, code, f"{arguments}: {done.stderr}")
        return done

    @long_tier
    def test_other_topics_add_no_lag(self):
        with Cluster(1, gateways=0) as cluster:
            add_orders(cluster)
            cluster.run("tail", *ORDERS, "--cursor", "c", *ECHO)
            append(cluster, "other", 7, 8)
            self.assertEqual([cursor(cluster, "c")[key] for key in ("lag_records", "lag_seconds")], [0, 0])
            self.assertRegex(cluster.run("debug", "metrics").stdout, r'raftd_cursor_lag_records\{.*cursor="c".*\} 0\n')
            cluster.run("tail", *ORDERS, "--cursor", "c", *ECHO)
            append(cluster, "order/3", 9)
            append(cluster, "other", 10)
            self.assertIn(cursor(cluster, "c")["lag_records"], (1, 2, 3))
            self.assertRegex(cluster.run("cursor", "list").stdout, r" <=[123] ")
            cluster.run("topic", "delete", "order/3", "--yes")
            self.assertTrue(cursor(cluster, "c")["trimmed"])

    def test_reads(self):
        with Cluster(1, gateways=0) as cluster:
            add_orders(cluster)
            self.assertEqual([(r["lsn"], r["topic"], r["position"]) for r in objects(cluster, "tail", *ORDERS)],
                             [(1, "order/1", 1), (2, "order/1", 2), (4, "order/2", 1), (6, "order/1", 3)])
            for flags, expected in (("--from 2 --to 5", "24"), ("--from -1h --count 3", "124"), ("-n all", "1246"),
                                    ("--from end", ""), ("-f --to 5", "124")):
                self.assertEqual(tail(cluster, "order/*", *flags.split()), list(expected), flags)
            self.assertEqual(cluster.run("get", *ORDERS, 4).stdout, "4")
            self.fails(cluster, 6, "get", *ORDERS, 5)
            self.assertIn("no topic matches", cluster.run("tail", "--topic", "odrer/*").stderr)
            self.assertEqual(output_of_hint(cluster, self.fails(cluster, 2, "tail", *ORDERS, "-n", 2)).split(),
                             list("1246"))
            for line in ("append x", "get end", "cursor set c 1 --hold", "cursor set c 1 --expect-position 1",
                         "cursor set c 1 --topic-id 1"):
                self.fails(cluster, 2, *line.split(), *ORDERS)
            self.fails(cluster, 2, "tail", "--topic", "a*b")

            cluster.run("trim", "--before", 2, "--yes")
            self.assertEqual(output_of_hint(cluster, self.fails(cluster, 6, "tail", *ORDERS)).split(), list("246"))
            strict = self.fails(cluster, 6, "tail", *ORDERS, "--from", "-1h", "--strict")
            self.assertEqual(output_of_hint(cluster, strict).split(), list("246"))
            cluster.run("topic", "delete", "order/1", "--yes")
            self.assertEqual(tail(cluster, "order/*"), ["4"])

    def test_consumers_skip_only_lost_records(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("retention", "set", "--topic", "order/2", "--forever", "--yes")
            append(cluster, "order/2", 1, 2)
            append(cluster, "order/1", 3, 4)
            cluster.run("trim", "--before", 4, "--yes")
            strict = self.fails(cluster, 6, "tail", *ORDERS, "--from", "-1h", "--strict")
            self.assertEqual(output_of_hint(cluster, strict).split(), list("124"))
            consume = ("tail", *ORDERS, "--cursor", "c")
            self.assertIn("--skip-trimmed", self.fails(cluster, 6, *consume, *ECHO).stderr)
            self.assertTrue(cursor(cluster, "c")["trimmed"])
            self.fails(cluster, 6, *consume)
            self.assertEqual(cluster.run(*consume, "--skip-trimmed").stdout.split(), list("124"))
            self.assertEqual(cluster.run(*consume, *ECHO, "--skip-trimmed", "--count", 1).stdout.split(), ["1"])
            self.assertFalse(cursor(cluster, "c")["trimmed"], "the cursor precedes the log, but has accepted the loss")
            self.assertEqual(cluster.run(*consume, *ECHO).stdout.split(), list("24"))

            output_of_hint(cluster, self.fails(cluster, 6, "tail", *ORDERS, "--cursor", "d"))
            failed = self.fails(cluster, 1, "tail", *ORDERS, "--cursor", "d", "--exec", "false")
            failed.stderr = "hint: " + failed.stderr.split("to skip it, run ")[1]
            output_of_hint(cluster, failed)
            self.assertEqual(tail(cluster, "order/*", "--cursor", "d"), list("24"))

            for other in ((), ("--topic", "order*")):
                for line in ("tail --cursor c", "tail --cursor c --exec true", "cursor set c end", "cursor get c"):
                    refused = self.fails(cluster, 7, *line.split(), *other)
                    self.assertIn("belongs to the pattern order/*", refused.stderr)
            self.fails(cluster, 7, "cursor", "set", "c", "end", *ORDERS, "--expect-lsn", 1)
            cluster.run("cursor", "delete", "c", *ORDERS)
            self.assertEqual([(c["name"], c["topic"], c["lsn"]) for c in objects(cluster, "cursor", "list", *ORDERS)],
                             [("d", "order/*", 2)])

    def test_deletion_fails_only_the_cursors_that_it_overtakes(self):
        with Cluster(1, gateways=0) as cluster:
            add_orders(cluster)
            for name, lsn in (("behind", 3), ("reset", 3), ("ahead", 5)):
                cluster.run("cursor", "set", name, lsn, *ORDERS)
            cluster.run("cursor", "set", "unrelated", 1, "--topic", "other*")
            cluster.run("cursor", "set", "own", 1, "--topic", "order/2")
            preview = json.loads(cluster.run("topic", "delete", "order/2", "--dry-run", "-o", "json").stdout)
            self.assertIn("behind (LSN 3 of order/*)", self.fails(cluster, 2, "topic", "delete", "order/2").stderr)
            self.assertEqual([c["name"] for c in preview["overtaken_cursors"]], ["behind", "reset", "own"])
            cluster.run("topic", "delete", "order/2", "--yes")
            append(cluster, "order/2", 7)
            cluster.run("cursor", "set", "later", 1, *ORDERS)
            cluster.run("snapshot", "save", cluster.work / "backup.tar")
            cluster.run("snapshot", "verify", cluster.work / "backup.tar")
            cluster.run("restart")
            self.assertEqual([c["name"] for c in objects(cluster, "cursor", "list") if c["trimmed"]],
                             ["behind", "reset"])
            cluster.run("cursor", "set", "behind", 4, *ORDERS)  # Skipping one record accepts no other loss.
            for flags in ((), ("-f",), ECHO, ("-f", *ECHO)):
                failed = self.fails(cluster, 6, "tail", *ORDERS, "--cursor", "behind", *flags)
                self.assertIn("--skip-trimmed", failed.stderr)
            cluster.run("cursor", "set", "reset", "first", *ORDERS)
            for name, flags, expected in (("behind", ["--skip-trimmed"], "67"), ("behind", [], ""), ("ahead", [], "67"),
                                          ("reset", [], "1267"), ("later", [], "1267"), ("new", [], "1267")):
                self.assertEqual(tail(cluster, "order/*", "--cursor", name, *ECHO, *flags), list(expected), name)
            self.assertEqual([c for c in objects(cluster, "cursor", "list") if c["trimmed"]], [])

    def test_cursor_remembers_more_deletions_than_the_cluster(self):
        with Cluster(1, gateways=0) as cluster:
            add_orders(cluster)
            for name, lsn in (("behind", 3), ("ahead", 5)):
                cluster.run("cursor", "set", name, lsn, *ORDERS)
            cluster.run("topic", "delete", "order/2", "--yes")
            for group in "abc":
                names = [f"{group}/{number}" for number in range(700)]
                cluster.run("topic", "create", *names)
                cluster.run("append", "--format", "jsonl",
                            stdin="".join(json.dumps({"topic": name, "data": ""}) + "\n" for name in names))
                cluster.run("topic", "delete", *names, "--yes")
            self.fails(cluster, 6, "tail", *ORDERS, "--cursor", "behind")
            self.assertEqual(tail(cluster, "order/*", "--cursor", "ahead"), ["6"])

    def test_deletion_fails_a_follower_that_is_behind(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "order/1", "first")
            with background(cluster, "tail", "-f", *ORDERS) as follower:
                self.assertEqual(follower.stdout.readline(), "first\n")
                # The follower blocks on its output, and these records exceed its window.
                cluster.run("append", "--topic", "order/1", stdin=("x" * 1_000_000 + "\n") * 24)
                append(cluster, "order/2", "lost")
                append(cluster, "order/1", "last")
                cluster.run("topic", "delete", "order/2", "--yes")
                last = next((line for line in follower.stdout if len(line) < 10), None)
                self.assertIsNone(last)
                self.assertEqual(follower.wait(TIMEOUT), 6)

    def test_follower_saves_progress_and_survives_its_member(self):
        with Cluster(3, gateways=0) as cluster:
            with background(cluster, "tail", "-f", *ORDERS, "--cursor", "c", *ECHO, "--count", "5") as consumer:
                add_orders(cluster)
                self.assertEqual([consumer.stdout.readline().strip() for _ in range(4)], list("1246"))
                append(cluster, "other", 7, 8)
                until(lambda: cursor(cluster, "c")["lsn"] == 9, "the cursor passes the other records")
                cluster.run("trim", "--before", 9, "--yes")
                cluster.kill(*cluster.names)
                cluster.run("start")
                append(cluster, "order/3", 9)
                self.assertEqual((consumer.communicate(timeout=TIMEOUT)[0], consumer.returncode), ("9\n", 0))


if __name__ == "__main__":
    main()
