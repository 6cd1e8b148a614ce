"""Tests that a request acts on what its user has named, and that its result cannot be mistaken for a larger one."""

import json
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.harness.cluster import TIMEOUT, Cluster, main
from tests.harness.tiers import long_tier

USAGE, NOT_FOUND, CONFLICT = 2, 6, 7


class Intent(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.log = self.enterContext(raftd.Log(self.cluster.url(), timeout=TIMEOUT))

    def run_line(self, line, **options):
        return self.cluster.run(*line.split(), **options)

    def http(self, method, path, body=None):
        try:
            response = urllib.request.urlopen(urllib.request.Request(self.cluster.url() + path, body, method=method),
                                              timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

    def topic_names(self):
        return [topic["name"] for topic in json.loads(self.run_line("topic list -o json").stdout)["topics"]]

    def test_a_topic_behind_a_missing_partition_is_separate(self):
        self.run_line("topic create t u --partitions 2")
        self.run_line("topic create user")
        for base, index in ("t", 3), ("u", 3), ("user", 42):
            self.cluster.create_behind_gap(base, index)

        self.run_line("append a --key k --topic user")
        self.assertEqual(self.run_line("tail --topic user").stdout, "a\n")
        self.assertEqual(self.http("GET", "/v1/records?topic=user&format=lines"), (200, "a\n"))

        self.run_line("topic delete t user --all-partitions --yes")
        self.assertEqual(self.http("DELETE", "/v1/topics/u@*")[0], 204)
        self.assertEqual(self.topic_names(), ["t:3", "u:3", "user:42"])

        # A repetition finds no partition 0, and must not take the separate topics for the remaining partitions.
        self.assertIn("user:42", self.run_line("topic delete user --all-partitions --yes", check=NOT_FOUND).stderr)
        self.assertEqual(self.http("DELETE", "/v1/topics/u@*")[0], 404)
        self.assertRaisesRegex(raftd.Refused, "does not exist", self.log.delete_topic, "t@*")
        self.assertEqual(self.topic_names(), ["t:3", "u:3", "user:42"])

    @long_tier
    def test_deleting_partition_0_is_not_reported_as_deleting_the_topic(self):
        self.run_line("topic create t --partitions 2")
        self.assertIn("delete partition 0 of topic t with", self.run_line("topic delete t@0 --dry-run").stdout)
        self.assertIn("deleted partition 0 of topic t;", self.run_line("topic delete t@0 --yes").stdout)

    def test_a_read_without_a_start_returns_all_that_the_log_has(self):
        self.run_line("append", stdin="".join(f"{number}\n" for number in range(1, 26)))
        self.run_line("trim --before 3 --yes")
        for query, first in ("", 3), ("&last=10", 16):
            self.assertEqual(self.http("GET", "/v1/records?format=lines" + query)[1].split(),
                             [str(number) for number in range(first, 26)])

    def test_an_erasure_names_the_values_and_backups_that_remain(self):
        self.log.append("secret", topic="t", key="ann")
        self.log.append(topic="t", key="ann", is_tombstone=True)
        remnants = self.log.erase(wait=True).remnants
        self.assertEqual([(each.kind, each.topic) for each in remnants], [("not_compacted", "t"), ("backups", "")])
        self.assertNotIn("compact", remnants[0].hint, "compaction would delete the histories of all other keys")
        self.assertRegex(self.run_line(f"trim --erase --timeout {TIMEOUT}s").stderr,
                         "topic t is not compacted, so it keeps the values.*\nexisting backups keep .* not restore")

        deletion = self.run_line(f"topic delete t --erase --yes --timeout {TIMEOUT}s").stderr
        self.assertIn("existing backups keep", deletion)
        self.assertNotIn("not compacted", deletion)

    def test_a_cursor_without_its_topic_is_not_created_for_the_log(self):
        self.log.append("a", topic="t")
        self.run_line("cursor set c 1 --topic t")
        self.assertIn("add --topic\nhint: raftctl cursor list", self.run_line("tail --cursor c", check=6).stderr)

        message = "topic t has a cursor with that name"
        self.assertRegex(self.run_line("cursor set c 2", check=CONFLICT).stderr, message + "\nhint: .*--expect-lsn 0")
        for query in "lsn=2", "lsn=2&advance":
            status, body = self.http("PUT", "/v1/cursors/c?" + query)
            self.assertEqual((status, message in body), (409, True), body)
        self.assertRaisesRegex(raftd.Refused, message, self.log.set_cursor, "c", 2)

        self.log.set_cursor("c", 1, expect_lsn=0)
        self.run_line("cursor set c 2")
        self.assertEqual(self.run_line("cursor get c --topic t").stdout, "1\n")

    @long_tier
    def test_a_named_checkpoint_is_deleted_only_under_its_name(self):
        self.log.put_checkpoint(self.log.append("a").last_lsn, "state", name="shop")
        self.assertRegex(self.run_line("checkpoint delete 1 --yes", check=USAGE).stderr, "shop\nhint: .*--name")
        self.run_line("checkpoint delete 1 --yes --name shop")

    def test_a_restore_asks_before_it_ends_ahead_of_its_lsn(self):
        self.run_line("append a")
        self.run_line("append b c --atomic")
        self.run_line("snapshot save ../backup.tar")
        restore = "snapshot restore ../backup.tar ../new --to 2 -q"
        self.assertIn("end before the LSN in --to", self.run_line(restore, check=USAGE).stderr)
        self.assertFalse((self.cluster.work / "new").exists())
        self.run_line(restore + " --yes")


if __name__ == "__main__":
    main()
