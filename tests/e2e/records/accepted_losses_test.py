"""Tests that accepting the losses of a pattern covers no later loss, even one of older records. Without these tests, a
consumer could skip records and exit with code 0."""

import json
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.e2e.records.topics_test import append
from tests.harness.cluster import TIMEOUT, Cluster, main, until


class AcceptedLosses(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))

    def setUp(self):
        self.log = self.enterContext(raftd.Log(self.cluster.url()))

    def prepare(self, name):
        """Gives the pattern `name/*` lost records on both sides of the live ones of two other topics."""
        self.name, self.pattern = name, ("--topic", f"{name}/*")
        self.cluster.run("retention", "set", "--topic", f"{name}/kept", "--forever", "--yes")
        for topic, *records in ("new", "lost"), ("kept", "a", "b"), ("old", "c"), ("kept", "d"), ("new", "lost"):
            append(self.cluster, f"{name}/{topic}", *records)
        self.cluster.run("trim", "--topic", f"{name}/new", "--before", "end", "--yes")

    def consume(self, *flags, check=0):
        arguments = "tail", *self.pattern, "--cursor", self.name, "--exec", "cat", *flags
        return self.cluster.run(*arguments, check=check).stdout

    def is_trimmed(self):
        return json.loads(self.cluster.run("cursor", "get", self.name, *self.pattern, "-o", "json").stdout)["trimmed"]

    def assert_stops_until_accepted(self):
        """Requires that the cursor has accepted the first loss and is at "b", and that "c" has been lost since."""
        until(self.is_trimmed, "the loss in the description of the cursor")
        seen = self.consume(check=6)
        with self.assertRaises(raftd.Refused) as caught:
            self.log.consume(self.name, lambda _: None, topic=self.pattern[1], follow=False)
        self.assertEqual(caught.exception.code, "trimmed")
        self.assertEqual(seen + self.consume("--skip-trimmed"), "bd")
        self.assertFalse(self.is_trimmed())

    def test_a_trim_of_a_topic_after_the_cursor_was_set_to_first(self):
        self.prepare("set")
        self.cluster.run("cursor", "set", "set", "first", *self.pattern)
        self.assertEqual(self.consume("--count", 1), "a")
        self.assertFalse(self.is_trimmed())
        self.cluster.run("trim", "--topic", "set/old", "--before", "end", "--yes")
        self.assert_stops_until_accepted()

    def test_a_deletion_after_a_run_with_skip_trimmed(self):
        self.prepare("flag")
        self.assertEqual(self.consume("--skip-trimmed", "--count", 1), "a")
        self.cluster.run("topic", "delete", "flag/old", "--yes")
        self.assert_stops_until_accepted()

    def test_a_trim_of_the_log_after_a_library_has_skipped_a_loss(self):
        self.prepare("library")
        self.assertRaises(ZeroDivisionError, self.log.consume, "library", lambda record: 1 / (record.data != b"b"),
                          topic="library/*", skip_trimmed=True)
        self.cluster.run("trim", "--before", "end", "--yes")
        self.assert_stops_until_accepted()

    def test_a_loss_between_two_pages(self):
        def read(query):
            return urllib.request.urlopen(f"{self.cluster.url()}/v1/records?topic=page/*&{query}", timeout=TIMEOUT)

        self.prepare("page")
        with read("from=first&count=2") as page:
            start, accepted = json.loads(page.readlines()[-1])["lsn"] + 1, page.headers["Raftd-Accepted-Loss"]
        self.cluster.run("trim", "--topic", "page/old", "--before", "end", "--yes")
        with self.assertRaises(urllib.error.HTTPError) as caught:
            read(f"from={start}&accepted_loss={accepted}")
        with caught.exception as refusal:
            self.assertEqual(refusal.code, 410)
            accepted = json.load(refusal)["error"]["accepted_loss"]
        with read(f"from={start}&accepted_loss={accepted}&format=lines") as page:
            self.assertEqual(page.read(), b"d\n")


if __name__ == "__main__":
    main()
