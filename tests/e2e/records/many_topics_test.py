"""Tests commands that handle many topics. A request for each topic would take minutes between regions, so the tests
count the requests."""

import json
import random
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, Cluster, main, raftctl
from tests.harness.helpers import document
from tests.harness.message_proxy import MessageProxy
from tests.harness.tiers import long_tier

# The connection, the producer and the previews take a few requests, and a busy machine adds pings.
FIXED_REQUESTS_MAX = 40


class RequestCounter(random.Random):
    """Counts the requests of a MessageProxy, which draws one number for each."""

    count = 0

    def random(self) -> float:
        self.count += 1
        return 1


def topic_lines(topics: list[str]) -> str:
    return "".join(json.dumps({"topic": topic, "data": str(number)}) + "\n" for number, topic in enumerate(topics))


class ManyTopics(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(1, gateways=0))

    def count_requests(self, *arguments: object, stdin: str = "") -> tuple[int, subprocess.CompletedProcess]:
        counter = RequestCounter()
        with MessageProxy(BASE_PORT + 100, False, counter, 0) as proxy:
            done = raftctl(*arguments, "--endpoint", proxy.address, stdin=stdin)
        return counter.count, done

    def stored(self) -> list[tuple[str, str]]:
        lines = self.cluster.run("tail", "--from", 1, "-o", "jsonl").stdout.splitlines()
        return [(record["topic"], record["data"]) for record in map(json.loads, lines)]

    def names(self) -> list[str]:
        return [topic["name"] for topic in document(self.cluster, "topic", "list")["topics"]]

    def test_an_import_and_its_resumption_resolve_their_names_together(self) -> None:
        topics = [f"t{number}" for number in range(200)] * 2 + [f"u{number}" for number in range(200)]
        command = ("append", "--format", "jsonl", "--producer", "job", "--resume")
        requests, done = self.count_requests(*command, stdin=topic_lines(topics[:400]))
        self.assertLess(requests - 400, FIXED_REQUESTS_MAX)
        self.assertEqual(done.stderr.count("created topic"), 200)

        # The second run compares the first 400 records, whose topics it must find without creating any.
        requests, done = self.count_requests(*command, stdin=topic_lines(topics))
        self.assertLess(requests - 200, FIXED_REQUESTS_MAX)
        self.assertEqual(self.stored(), [(topic, str(number)) for number, topic in enumerate(topics)])

    @long_tier
    def test_a_bad_line_ends_an_import_after_the_earlier_records(self) -> None:
        for prefix, bad_line in (("a", topic_lines(["b/../c"])), ("b", "{\n")):
            topics = [f"{prefix}{number}" for number in range(5)]
            lines = topic_lines(topics) + bad_line + topic_lines(["later"])
            done = self.cluster.run("append", "--format", "jsonl", stdin=lines, check=False)
            self.assertIn("5 records were appended", done.stderr)
            self.assertEqual([topic for topic, _ in self.stored()[-5:]], topics)
            self.assertNotIn("later", self.names())

    @long_tier
    def test_topics_are_created_and_deleted_together(self) -> None:
        names = [f"t{number}" for number in range(100)]
        self.cluster.run("append", "--topic", "u", "kept")
        for erase in ([], ["--erase"]):
            self.assertLess(self.count_requests("topic", "create", "--partitions", 2, *names)[0], FIXED_REQUESTS_MAX)
            self.cluster.run("append", "--topic", "t50:1", "unread")
            self.cluster.run("cursor", "set", "reader", 1, "--topic", "t50:1")
            refused = self.cluster.run("topic", "delete", "--all-partitions", *names, check=False)
            self.assertIn("200 topics with all records and 1 cursor, and take unread records", refused.stderr)

            requests, _ = self.count_requests("topic", "delete", "--yes", "--all-partitions", *erase, *names)
            # An erasure polls for its progress.
            self.assertLess(requests, len(names) if erase else FIXED_REQUESTS_MAX)
            self.assertEqual(self.names(), ["u"])

    @long_tier
    def test_lists_and_erasures_find_partitions_on_later_pages(self) -> None:
        # These names sort between `t` and `t:1`, and between the partitions of `a` and those of `t`.
        between = sorted(f"t.{number}" for number in range(1000))
        self.cluster.run("topic", "create", *between)
        self.cluster.run("topic", "create", "--partitions", 2, "t")
        self.assertEqual(self.cluster.run("topic", "create", "--partitions", 2, "a", "t", "z").stdout.splitlines(),
                         ["created topic a with 2 partitions", "topic t already exists with 2 partitions",
                          "created topic z with 2 partitions"])

        rows = [line.split()[:2] for line in self.cluster.run("topic", "list").stdout.splitlines()[1:]]
        self.assertEqual(rows, [["a", "2"], ["t", "2"], *([name, "1"] for name in between), ["z", "2"]])
        self.assertEqual(self.names(), ["a", "a:1", "t", *between, "t:1", "z", "z:1"])

        self.cluster.run("topic", "create", "b", "u")
        self.cluster.create_behind_gap("b", 7)
        self.cluster.create_behind_gap("u", 9)
        refused = self.cluster.run("topic", "delete", "--erase", "--yes", "b", "u", check=False)
        self.assertIn("without its partitions b:7, u:9;", refused.stderr)


if __name__ == "__main__":
    main()
