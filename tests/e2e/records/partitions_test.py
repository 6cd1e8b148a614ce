"""Tests that raftctl treats the partitions of a topic as one topic, and never includes a topic with a similar name."""

import concurrent.futures
import contextlib
import http.client
import json
import time
import unittest

from tests.harness.cluster import TIMEOUT, Cluster, main
from tests.harness.kafka import KafkaCluster
from tests.harness.kafka_wire import Client
from tests.harness.terminal import run_on_tty

SIMILAR = ("t-old", "t2", "t:0", "t:01", "t:7:x", "t:x")


class Partitions(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, gateways=0))

    def run_line(self, line, **options):
        return self.cluster.run(*line.split(), **options)

    def document(self, line):
        return json.loads(self.run_line(line + " -o json").stdout)

    def names(self):
        return [topic["name"] for topic in self.document("topic list")["topics"]]

    def test_create_is_repeatable_and_never_changes_the_number_of_partitions_unasked(self):
        self.assertEqual(self.run_line("topic create t --partitions 3").stdout, "created topic t with 3 partitions\n")
        self.assertIn("t already exists with 3", self.run_line("topic create t --partitions 3").stdout)
        self.assertEqual([(topic["name"], topic["created"])
                          for topic in self.document("topic create t u --partitions 3")["topics"]],
                         [("t", False), ("t:1", False), ("t:2", False), ("u", True), ("u:1", True), ("u:2", True)])
        self.assertIn("with 3 partitions", self.run_line("topic create t --partitions 1", check=7).stderr)
        self.assertIn("t from 3 to 4", self.run_line("topic create t --partitions 4", check=2).stderr)
        self.run_line("topic delete u@0 --yes")
        self.assertIn("the existing u:1", self.run_line("topic create u --partitions 3", check=2).stderr)
        for count in (2, 1):
            self.assertIn(f"u:{count} already exists",
                          self.run_line(f"topic create u --partitions {count} --yes", check=7).stderr)
        for arguments in ("v --partitions 0", "v --partitions 1025", "v a/b --partitions 2", "t:1 --partitions 2",
                          "v" * 250 + " --partitions 2"):
            self.run_line("topic create " + arguments, check=2)
        self.assertEqual(self.names(), ["t", "t:1", "t:2", "u:1", "u:2"])
        self.assertIn("created a, b, but topic t already exists",
                      self.run_line("topic create a b t c --partitions 2", check=7).stderr)

    def test_list_and_describe_show_one_topic(self):
        self.run_line("topic create a/b c/d:x t-old")
        self.assertNotIn("partitions", self.run_line("topic list").stdout.lower() + str(self.document("topic list")))
        self.run_line("topic create t --partitions 12")
        self.cluster.create_behind_gap("t", 13)
        self.run_line("append --topic t:10 a b")
        self.assertEqual([line.split() for line in self.run_line("topic list").stdout.splitlines()[1:]],
                         [["a/b", "1", "1"], ["c/d:x", "1", "1"], ["t", "12", "1", "to", "3"], ["t-old", "1", "1"],
                          ["t:13", "1", "1"]])
        partitions = ["t"] + [f"t:{index}" for index in range(1, 12)]
        listed = {topic["name"]: topic for topic in self.document("topic list")["topics"]}
        self.assertLessEqual(set(partitions), set(listed))
        for topic in (listed["t"], self.document("topic describe t")):
            self.assertEqual([partition["name"] for partition in topic["partitions"]], partitions)
            self.assertEqual((topic["next_position"], topic["partitions"][10]["next_position"]), (1, 3))
        self.assertRegex(self.run_line("topic describe t").stdout,
                         r"(?s)^name +t\npartitions +12\n.*size +about [1-9].*last write +2.*\n +10 +t:10 +\d+ +1 +3 ")
        for name in ("t:1", "a/b"):
            self.assertNotIn("partition", self.run_line("topic describe " + name).stdout)
        self.assertIn("t-old", self.run_line("topic describe t-odl", check=6).stderr)
        self.run_line("retention set --topic t:3 --forever")
        for line in ("topic list", "topic describe t"):
            self.assertIn("differs by partition", self.run_line(line).stdout)

    def test_tail_reads_all_partitions_and_nothing_else(self):
        self.run_line("topic create t --partitions 3")
        done = self.run_line("tail --topic t --all-partitions")
        self.assertEqual((done.stdout, done.stderr), ("", ""))
        for name in ("t:2", *SIMILAR, "t", "t:1"):
            self.run_line(f"append --topic {name} {name}")
        done = self.run_line("tail --topic t@0")
        self.assertEqual((done.stdout, done.stderr), ("t\n", ""))
        # The loss of another topic's records must not fail the read, even before the start of the log.
        self.run_line("retention set --topic t --forever")
        self.run_line("trim --before end --yes")
        done = self.run_line("tail --topic t --all-partitions")
        self.assertEqual((done.stdout, done.stderr), ("t:2\nt\nt:1\n", ""))
        consume = "tail --topic t --all-partitions --cursor c --exec cat"
        self.assertEqual(self.run_line(consume).stdout, "t:2tt:1")
        self.run_line("topic create t --partitions 4 --yes")
        self.run_line("append --topic t:3 later")
        self.assertEqual(self.run_line(consume).stdout, "later")
        self.run_line("cursor delete c --topic t@*")
        self.assertIn("no topic matches", self.run_line("tail --topic t- --all-partitions").stderr)
        for arguments in ("", "--topic t*", "--topic t:1"):
            self.run_line("tail --all-partitions " + arguments, check=2)
        for pattern in ("@*", "t*@*", "t@*@*", "t:1@*"):
            self.run_line("tail --topic " + pattern, check=2)

    def test_shortening_a_rule_needs_confirmation_under_both_spellings(self):
        self.run_line("topic create t --partitions 2")
        self.run_line("retention set --topic t --age 7y --yes")
        self.run_line("retention set --age 1d")
        for change in ("--age 1s", "--compact", "--remove"):
            self.assertIn("2 topics sooner", self.run_line("retention set --topic t@* " + change, check=2).stderr)

    def test_trimming_a_similar_topic_does_not_overtake_a_cursor(self):
        self.run_line("retention set --topic t --forever")
        for name in ("t", "t2"):
            self.run_line(f"append --topic {name} x")
        self.run_line("cursor set c 1 --topic t@*")
        self.assertNotIn("overtake", self.run_line("trim --before end --dry-run").stdout)
        self.run_line("append --topic u x")
        self.run_line("cursor set d 1 --topic u@*")
        self.assertIn("overtake 1 cursor: d", self.run_line("trim --before end --dry-run").stdout)

    def test_delete_removes_all_partitions_only_with_the_flag(self):
        self.run_line("topic create t u --partitions 3")
        self.cluster.run("topic", "create", *SIMILAR)
        self.assertIn("t@*", self.run_line("topic delete t t:1 --dry-run", check=2).stderr)
        self.assertIn("3 topics", self.run_line("topic delete t@* t@0 t:1 --dry-run").stdout)
        self.run_line("topic delete u@0 --yes")
        self.assertIn("3 topics", self.run_line("topic delete t --all-partitions", check=2).stderr)
        self.run_line("topic delete t:1 --all-partitions --yes", check=2)
        self.run_line("topic delete t missing --all-partitions --yes", check=6)
        self.assertEqual(self.run_line("topic delete t --all-partitions --yes").stderr, "")
        self.assertEqual(self.names(), [*SIMILAR, "u:1", "u:2"])
        self.assertIn("u:1 and 1 more", self.run_line("topic delete u --all-partitions --yes", check=6).stderr)
        self.run_line("topic delete u:1 u:2 --yes")
        self.run_line("topic delete t --all-partitions --yes", check=6)
        self.assertEqual(self.names(), list(SIMILAR))

    def test_delete_is_refused_if_a_partition_is_added_during_the_prompt(self):
        """The new partition would remain, and its records would return with the name."""
        self.run_line("topic create t --partitions 2")
        self.run_line("topic create u")
        for argument, growth, exit_code in ("t@*", "t --partitions 3", 7), ("u", "u --partitions 2", 2):
            def add_and_confirm(growth=growth):
                self.run_line(f"topic create {growth} --yes")
                return "y"

            code, output = run_on_tty(self.cluster.dir, add_and_confirm, "topic", "delete", argument)
            self.assertEqual(code, exit_code, output)
        self.assertEqual(self.names(), ["t", "t:1", "t:2", "u", "u:1"])


class ConcurrentDeletion(unittest.TestCase):
    def test_adding_partitions_during_a_deletion_leaves_all_or_none(self):
        """A deletion looks the partitions up first, and must not leave those that are added after the lookup."""
        with KafkaCluster(1) as cluster, concurrent.futures.ThreadPoolExecutor(1) as pool:
            kafka, names = Client(cluster.brokers().values()), [f"t{number}" for number in range(120)]
            cluster.run("topic", "create", *names[:40], "--partitions", 2)
            cluster.run("topic", "create", *names[40:])
            with contextlib.closing(http.client.HTTPConnection(cluster.url()[7:], timeout=TIMEOUT)) as connection:
                for number, name in enumerate(names):
                    adding = pool.submit(kafka.call, "CreatePartitions", [[name, 4, []]], 0, False, allowed=[3])
                    time.sleep(number % 40 / 20_000)
                    is_bare = number >= 40
                    connection.request("DELETE", f"/v1/topics/{name}{'' if is_bare else '@*'}")
                    with connection.getresponse() as response:
                        body = response.read()
                        if not (is_bare and response.status == 400 and b"has several partitions" in body):
                            self.assertEqual((response.status, body), (204, b""))
                    adding.result()

            left = [topic["name"] for topic in json.loads(cluster.run("topic", "list", "-o", "json").stdout)["topics"]]
            self.assertEqual([name for name in left if name.partition(":")[0] not in left], [])


if __name__ == "__main__":
    main()
