"""Tests that only a request for partitions creates a name that ends in `:NUMBER`, and that older topics with such names
keep working. interfaces.txt compares the outcomes of all interfaces."""

import concurrent.futures
import json
import time
import unittest

from client.python import raftd
from tests.e2e.storage.disk_format_test import start_fixture, unpacked
from tests.e2e.storage.freeze import FROZEN
from tests.harness.cluster import TIMEOUT, Cluster, main
from tests.harness.kafka import KafkaCluster
from tests.harness.kafka_wire import Client

BAD_INPUT, CONFLICT = 2, 7
UNKNOWN_TOPIC, TOPIC_ALREADY_EXISTS = 3, 36


class PartitionNames(unittest.TestCase):
    def run_line(self, line, **options):
        return self.cluster.run(*line.split(), **options)

    def names(self, prefix=""):
        return [topic["name"] for topic in json.loads(self.run_line(f"topic list {prefix} -o json").stdout)["topics"]]

    def test_appends_create_no_partitions_and_the_hints_lead_to_them(self):
        self.cluster = self.enterContext(Cluster(1))
        log = self.enterContext(raftd.Log(self.cluster.url(), timeout=TIMEOUT))
        self.run_line("append --topic cart --key k first")
        self.assertRegex(self.run_line("append --topic cart:1 x", check=BAD_INPUT).stderr,
                         "reserved for partitions\nhint: .*cart/1.*raftctl topic create cart --partitions N")
        self.assertRaisesRegex(raftd.Refused, "reserved for partitions", log.append, "x", topic="user:42")
        self.assertEqual(self.run_line("tail --topic cart").stdout, "first\n")

        # Neither a dry run nor a refused question creates one of the other topics.
        growth = "topic create other cart --partitions 3"
        self.assertRegex(self.run_line(growth + " --dry-run").stdout, "cart from 1 to 3.* NAME@0")
        self.assertIn("--yes", self.run_line(growth, check=BAD_INPUT).stderr)
        self.assertEqual(self.names(), ["cart"])
        self.assertEqual(self.run_line(growth + " --yes").stdout,
                         "created topic other with 3 partitions\nadded 2 partitions to topic cart, which now has 3\n")

        # An export can be imported once the partitions exist, in whichever order its records name them.
        self.run_line("append --topic cart:2 --key j second")
        export = "".join(reversed(self.run_line("tail --topic cart@* -o jsonl").stdout.splitlines(keepends=True)))
        self.run_line("topic delete cart@* --yes")
        self.assertIn("topic create cart --partitions N",
                      self.run_line("append --format jsonl", stdin=export, check=BAD_INPUT).stderr)
        partition = log.create_topic("cart", partitions=3)
        self.run_line("append --format jsonl", stdin=export)
        self.assertEqual([record.data for record in log.tail(topic=partition)], [b"first"])

        # Partitions that were deleted by mistake can return, and the remaining ones keep their records.
        self.run_line("topic delete cart@0 cart:1 --yes")
        self.assertIn("the existing cart:2", self.run_line("topic create cart --partitions 3", check=BAD_INPUT).stderr)
        self.run_line("topic create cart --partitions 3 --yes")
        self.assertEqual(self.run_line("tail --topic cart@* --from first").stdout, "second\n")

    def test_older_topics_are_named_before_the_raise_and_keep_working(self):
        self.cluster, _ = self.enterContext(unpacked(FROZEN / "cluster-0.6.0.tar.zst"))
        start_fixture(self.cluster)
        self.assertEqual(self.run_line("feature raise --dry-run").stdout, "nothing would be lost\n")
        self.run_line("topic create clicks --partitions 2")
        self.run_line("append --topic visitor:42 before")
        self.run_line("topic create item:1")
        self.assertIn("topics like item:1, visitor:42,", self.run_line("feature raise", check=BAD_INPUT).stderr)
        self.assertIn("feature level 6", self.run_line("feature show").stdout)
        self.run_line("feature raise --yes")

        self.run_line("append --topic visitor:42 after")
        self.assertEqual(self.run_line("tail --topic visitor:42").stdout, "before\nafter\n")
        for name in "visitor:43", "visitor", "item":
            self.run_line(f"append --topic {name} x", check=BAD_INPUT)

        rule = "retention set --topic visitor --age 1s --yes"
        self.assertIn("it would include visitor:42", self.run_line(rule, check=CONFLICT).stderr)
        self.run_line("retention set --topic visitor:42 --forever --yes")
        self.run_line(rule)
        self.run_line("topic delete visitor:42 --yes")
        self.run_line("append --topic visitor x")

    def test_an_automatic_creation_adds_no_partitions_to_a_topic_that_is_created_meanwhile(self):
        self.cluster = self.enterContext(KafkaCluster(1, start=False))
        (self.cluster.dir / "n1/gateway.toml").write_text("format = 1\nkafka_partitions = 3\n")
        self.cluster.run("start")
        kafka, created = Client(self.cluster.brokers().values()), []
        kafka.call("Metadata", [["automatic"]], True, False, False)
        self.assertEqual(self.names(), ["automatic", "automatic:1", "automatic:2"])

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            for number in range(20):
                name = f"t{number}"
                creation = pool.submit(kafka.call, "CreateTopics", [(name, 1, 1, [], [])], 30_000, False,
                                       allowed=[TOPIC_ALREADY_EXISTS])
                time.sleep(number / 20_000)  # varies the order of the two requests
                kafka.call("Metadata", [[name]], True, False, False, allowed=[UNKNOWN_TOPIC])
                if creation.result()[0][0][1] == 0:
                    created.append(name)
        self.assertEqual([name for name in self.names("t") if name.endswith(":1") and name[:-2] in created], [])


if __name__ == "__main__":
    main()
