"""Tests retention per topic through raftctl: rules, confirmations, trims of one topic and requests for erasure."""

import base64
import json
import random
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

from tests.e2e.storage.erasure_test import erase_briefly
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.helpers import numbers
from tests.harness.tiers import fast_tier, long_tier

YEAR_MS = 365 * 86_400_000
MIB = 1 << 20


class TopicRetention(unittest.TestCase):
    def start(self, nodes):
        self.cluster = self.enterContext(Cluster(nodes, gateways=0))
        self.run_ = self.cluster.run

    def document(self, *arguments):
        return json.loads(self.run_(*arguments, "-o", "json").stdout)

    def rule(self, pattern, *flags, **options):
        return self.run_("retention", "set", "--topic", pattern, *flags, **options)

    def test_bad_input_changes_nothing(self):
        self.start(1)
        self.run_("append", "--topic", "t", "a", "b")
        for flags in (["", "--forever"], ["a*b", "--forever"], ["**", "--remove"], ["t"], ["t", "--age", "off"],
                      ["t", "--age", "0"], ["t", "--age", "1d", "--forever"], ["t", "--forever", "--remove"],
                      ["t", "--bytes", "off"], ["t", "--bytes", "1GiB", "--remove"], ["t", "--records", 5],
                      ["t", "--resume"]):
            self.rule(*flags, check=2)
        for flags in [], ["--age", "off"], ["--age", "forever"], ["--age", "0s"]:
            self.assertIn("hint: use --forever", self.rule("t", *flags, check=2).stderr)
        self.assertIn("'audit/*'", self.rule("audit/", "--age", "7y", check=2).stderr)
        self.run_("retention", "set", "--forever", check=2)
        self.rule("t", "--remove", check=6)
        for flags in ([], ["--topic", "t"], ["--topic", "t", "--erase"], ["--topic", "t*", "--before", 1]):
            self.run_("trim", "--yes", *flags, check=2)
        self.run_("trim", "--yes", "--topic", "missing", "--before", 1, check=6)
        self.assertIn("topic t is 3", self.run_("trim", "--yes", "--topic", "t", "--before", 4, check=6).stderr)
        self.run_("topic", "describe", "missing", check=6)
        self.assertEqual(self.run_("tail", "--topic", "t").stdout, "a\nb\n")
        self.assertEqual(self.run_("retention", "show").stdout, "bytes    off\nage      off\nrecords  off\n")

    def test_summaries_count_the_records_that_outlive_the_default(self):
        self.start(1)
        self.rule("audit", "--forever")
        self.run_("append", "--topic", "audit", stdin=("x" * 99 + "\n") * 1000)
        self.run_("append", stdin=("y" * 99 + "\n") * 5000)
        self.run_("trim", "--before", "end", "--yes")
        for stage in ("in the log", "after cleaning"):
            status = self.document("status")
            self.assertIn("up to 1000 records", status["summary"], stage)
            self.assertIn(status["data_bytes"], range(90_000, 120_000), stage)
            self.assertIn('raftd_records{cluster="demo",member="n1"} 1000\n', self.run_("debug", "metrics").stdout)
            for flags in ([], ["-n", "all"]):
                self.assertIn("raftctl tail --topic '*' --from first", self.run_("tail", *flags).stderr)
            self.assertIn("topics with their own retention may have", self.run_("get", 1, check=6).stderr)
            self.assertIn("; retention rules keep", self.run_("retention", "show").stderr)
            self.run_("trim", "--erase", "--yes")
        self.assertEqual(len(self.run_("tail", "--topic", "*", "-n", "all").stdout.split()), 1000)
        for command in (("save", "../backup.tar"), ("restore", "../backup.tar", "../restored")):
            done = self.run_("snapshot", *command)
            self.assertIn("the records that topics have kept up to LSN 6000", done.stdout + done.stderr)
        self.run_("append", "new")
        self.assertEqual(self.run_("tail", "-n", 1).stderr, "")

    def test_only_changes_that_delete_sooner_need_confirmation(self):
        self.start(1)
        self.run_("topic", "create", "audit/a", "audit/test/b", "k2")
        self.run_("topic", "create", "k", "--partitions", 2)
        self.assertIn("audit/a (from the default to 7 y)", self.rule("audit/*", "--age", "7y", check=2).stderr)
        self.rule("audit/*", "--age", "7y", "--yes")
        self.assertIn("  7 y (rule audit/*)\n", self.run_("topic", "describe", "audit/a").stdout)
        self.assertRegex(self.run_("topic", "list").stdout,
                         r"(?s)audit/a .* 7 y +rule audit/\*\n.*k2 .*default +default")
        self.assertEqual(self.document("topic", "list", "audit/*"), self.document("topic", "list", "audit/"))
        self.assertRegex(self.run_("retention", "show").stdout, "^the default, .*\nbytes ")
        self.assertIn("no topic yet", self.rule("adit/*", "--forever").stderr)
        self.rule("adit/*", "--remove")
        self.assertIn("default applies to 3 topics: k, k2, k:1",
                      self.run_("retention", "set", "--age", "1w", check=2).stderr)
        self.run_("retention", "set", "--age", "1d", "--yes")
        self.assertIn("default applies to 3 topics", self.run_("retention", "set", "--age", "1w").stderr)
        self.assertIn("k2 (from the default to 1 d)", self.rule("k*", "--age", "1d", check=2).stderr)
        self.rule("k*", "--age", "2y")
        self.rule("*", "--age", "1y")  # more specific rules cover all topics

        def shortened(pattern, *flags):
            return self.document("retention", "set", "--topic", pattern, *flags, "--dry-run")["shortened_topics"]

        self.assertEqual(shortened("audit/*", "--age", "6y"), ["audit/a", "audit/test/b"])
        self.assertEqual(shortened("k", "--age", "1y"), ["k", "k:1"])
        self.assertEqual(shortened("k*", "--remove"), ["k", "k2", "k:1"])
        self.assertEqual(shortened("*", "--remove"), [])
        self.assertEqual(shortened("k2", "--bytes", "1GiB"), ["k2"])
        self.assertIn("audit/test/b (from 7 y to 30 d)", self.rule("audit/test/*", "--age", "30d", check=2).stderr)
        self.rule("audit/test/*", "--age", "30d", "--yes")
        self.rule("audit/test/*", "--remove")  # the topic returns to the longer rule
        self.run_("retention", "set", "--resume")
        self.assertEqual([(rule["pattern"], rule["age_ms"], rule["topics"])
                          for rule in self.document("retention", "show")["rules"]],
                         [("*", YEAR_MS, 0), ("audit/*", 7 * YEAR_MS, 2), ("k*", 2 * YEAR_MS, 3)])

    @long_tier
    def test_previews_of_a_trim_account_for_rules(self):
        self.start(1)
        for topic, age in ("forever", "--forever"), ("young", "--age=1y"), ("old", "--age=1ms"), ("plain", None):
            self.run_("append", "--topic", topic, stdin=numbers(1, 5))
            self.run_("cursor", "set", topic, 2, "--topic", topic)
            if age:
                self.rule(topic, age, "--yes")
        until(lambda: self.document("topic", "describe", "old")["first_position"] == 6, "the expiry without a trim")
        self.run_("cursor", "delete", "old", "--topic", "old")
        for command in ["trim", "--before", 21], ["retention", "set", "--records", 1]:
            preview = self.document(*command, "--dry-run")
            self.assertEqual({cursor["name"] for cursor in preview["overtaken_cursors"]}, {"plain"})
            self.assertIn("rules keep 3 topics", preview["loss"])
        self.assertRegex(self.document("trim", "--before", 21, "--dry-run")["loss"], "follows the default: plain$")
        self.assertIn("young (1 y, ", self.run_("trim", "--before", 21, "--yes").stderr)
        expected = {"forever": 1, "young": 1, "old": 6, "plain": 6}
        until(lambda: {name: self.document("topic", "describe", name)["first_position"] for name in expected}
              == expected, "the first positions that the preview implied")

    @fast_tier
    def test_a_topic_is_trimmed_and_described(self):
        self.start(1)
        self.run_("append", "--topic", "other", "x")
        self.run_("append", "--topic", "t", stdin=numbers(10, 19))
        self.run_("cursor", "set", "slow", 5, "--topic", "t")
        self.run_("cursor", "set", "fast", 6, "--topic", "t")
        self.rule("t", "--forever")
        full = self.document("topic", "describe", "t")
        self.assertEqual((full["first_position"], full["next_position"], full["rule"], full["last_write_ms"]),
                         (1, 11, {"pattern": "t", "age_ms": None, "bytes": None, "compact": False,
                                  "tombstone_age_ms": None},
                          json.loads(self.run_("tail", "-n", 1, "-o", "jsonl").stdout)["timestamp_ms"]))
        self.assertIn("position 1 to 5, and overtake 1 cursor: slow",
                      self.run_("trim", "--topic", "t", "--before", 6, check=2).stderr)
        self.assertIsNone(self.document("trim", "--topic", "t", "--before", 6, "--yes")["erasable_before_lsn"])
        self.assertIn("is now trimmed before", self.run_("trim", "--topic", "t", "--before", 3).stdout)  # loses nothing
        half = self.document("topic", "describe", "t")
        self.assertEqual((half["first_position"], half["bytes"]), (6, full["bytes"] // 2))
        self.assertEqual(self.run_("tail", "--topic", "t", "--from", "first").stdout, numbers(15, 19))
        self.assertIsNone(self.document("topic", "describe", "other")["rule"])
        self.assertEqual(self.run_("tail", "--topic", "other").stdout, "x\n")

    def test_a_size_limit_applies_to_each_partition(self):
        self.start(1)
        self.rule("t", "--bytes", "10KiB")
        self.assertIn("forever, at most 10 KiB per partition", self.run_("retention", "show").stdout)
        self.run_("topic", "create", "t", "--partitions", 2)
        self.run_("append", "--topic", "t:1", "small")
        self.run_("append", "--topic", "t", "--batch", 1, *["x" * 1000] * 100)
        until(lambda: 80 < self.document("topic", "describe", "t")["first_position"] < 95, "the trim to the limit")
        self.assertEqual(self.run_("tail", "--topic", "t:1").stdout, "small\n")

    def test_holds_and_checkpoints_need_the_complete_log(self):
        self.start(1)
        for topic in "stays", "goes", "stays":
            self.run_("append", "--topic", topic, "x")
        self.assertNotIn("gapless", self.run_("retention", "show").stdout)
        self.run_("topic", "delete", "goes", "--erase", "--yes", "--timeout", "60s")
        self.assertIn("gapless  from LSN 4", self.run_("retention", "show").stdout)
        refused = self.run_("cursor", "set", "c", 1, "--hold", check=6).stderr
        self.assertRegex(refused, "may be missing before LSN 4\nhint: raftctl cursor set c 4 --hold")
        self.assertIn("for LSN 3 or later", self.run_("checkpoint", "put", "--name", "app", "-", "--upto", 2, stdin="x",
                                                      check=6).stderr)
        self.assertEqual(self.document("cursor", "set", "c", "first")["lsn"], 1)
        self.assertIn("before LSN 4", self.run_("cursor", "set", "c", "first", "--hold", check=6).stderr)
        self.assertIn("up to 3 records", self.run_("status", check=False).stdout)

        # Once no record precedes the gaps, a hold skips nothing.
        self.run_("topic", "delete", "stays", "--yes")
        self.assertEqual(self.document("cursor", "set", "d", "first", "--hold")["lsn"], 4)

    @long_tier
    def test_erasure_names_the_cursors_that_would_meet_gaps(self):
        def overtaken(*command):
            return [cursor["name"] for cursor in self.document(*command, "--dry-run")["overtaken_cursors"]]

        self.start(1)
        for topic in "stays", "goes", "goes", "stays":
            self.run_("append", "--topic", topic, "x")
        for name, *flags in ("slow", 1), ("middle", 3), ("done", 4), ("held", 1, "--hold"):
            self.run_("cursor", "set", name, *flags)
        self.assertEqual(overtaken("trim", "--erase"), [])
        self.assertEqual(overtaken("topic", "delete", "goes"), [])
        self.assertEqual(overtaken("topic", "delete", "goes", "--erase"), ["middle", "slow"])
        self.assertEqual(overtaken("trim", "--topic", "goes", "--before", 2, "--erase"), ["slow"])
        self.run_("cursor", "delete", "held")
        self.run_("topic", "delete", "goes", "--yes")
        self.assertEqual(overtaken("trim", "--before", 2, "--erase"), ["slow", "middle"])
        self.assertIn("can stop 2 cursors: middle (LSN 3), slow (LSN 1)", self.run_("trim", "--erase", check=2).stderr)
        self.run_("trim", "--erase", "--yes", "--timeout", "60s")
        self.run_("tail", "--cursor", "middle", check=6)
        self.assertEqual(self.run_("tail", "--cursor", "done").stdout, "x\n")
        self.run_("trim", "--erase", "--timeout", "60s")  # makes no new gap

    @long_tier
    def test_strict_tail_fails_at_a_gap(self):
        self.start(1)
        for topic in "a", "goes", "b":
            self.run_("append", "--topic", topic, topic)
        self.run_("topic", "delete", "goes", "--erase", "--yes", "--timeout", "60s")
        self.assertEqual(self.run_("tail", "--from", 1).stdout, "a\nb\n")
        for start in ["--from", 1], ["--from", 2], ["--from", "first"], ["-n", 2]:
            self.assertRegex(self.run_("tail", *start, "--strict", check=6).stderr,
                             "gap at LSN 2.*\nhint: omit --strict")
        self.assertEqual(self.run_("tail", "--from", 3, "--strict").stdout, "b\n")
        self.run_("tail", "--cursor", "c", "--allow-gaps", "--strict", check=2)

    @long_tier
    def test_reports_name_what_delays_erasure(self):
        def delete(topic):
            self.run_("append", "--topic", topic, "x")
            done = self.run_("topic", "delete", topic, "--yes")
            return done.stdout + done.stderr

        self.start(1)
        self.assertIn("leave the disks within a day\n", delete("a"))
        self.run_("cursor", "set", "reader", 1, "--hold")
        self.assertRegex(delete("b"), "^deleted topic b; the hold of cursor reader keeps .*cursor delete reader")
        self.assertIn("cursor reader holds", self.run_("trim", "--before", "end", "--dry-run").stderr)
        self.assertEqual(self.document("trim", "--before", "end", "--dry-run")["held_by"], "reader")
        held = erase_briefly(self.cluster)
        self.assertEqual(held.returncode, 7, held.stderr)
        self.assertRegex(held.stderr, "hint: .*raftctl trim --erase --timeout 60s; .*raftctl cursor delete reader")
        until((self.cluster.dir / "n1/data/erased").exists, "the end of the purge that the hold has limited")
        self.assertEqual(self.document("retention", "show")["erasure"]["members"], [{"name": "n1", "erased": False}])
        self.assertIn("erasure_blocked: the hold of cursor reader", self.run_("why", check=False).stdout)
        self.run_("cursor", "delete", "reader")
        self.assertIn("erasure  incomplete: deleted or superseded records from LSN 1 on",
                      self.run_("retention", "show").stdout)
        self.run_("checkpoint", "put", "--name", "app", "-", "--upto", 2, stdin="x")
        self.assertRegex(delete("c"), "^deleted topic c; the checkpoint for LSN 2 keeps .*checkpoint delete 2")
        explained = self.run_("why", check=False)
        self.assertRegex(explained.stdout + explained.stderr, "(?s)checkpoint for LSN 2 keeps .*checkpoint delete 2")

    @long_tier
    def test_erasure_without_topics_names_a_checkpoint_at_the_end(self):
        self.start(1)
        self.run_("append", "x")
        self.run_("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="x")
        refused = self.run_("trim", "--before", "end", "--erase", "--yes", "-o", "json", check=7)
        self.assertIn("hint: raftctl checkpoint delete 1 --name app\n", refused.stderr)
        self.assertIn('"erasable_before_lsn":null,"erased":false', refused.stdout)
        self.run_("checkpoint", "delete", 1, "--name", "app", "--yes")
        self.run_("trim", "--erase", "--timeout", "60s")

    @long_tier
    def test_erasure_of_a_topic_leaves_no_partition_and_no_successor(self):
        self.start(1)
        self.run_("topic", "create", "p", "--partitions", 4)
        self.run_("append", "--topic", "p", "x")
        erase = "topic", "delete", "p", "--erase", "--yes", "--timeout", "60s"
        self.assertIn("p@*", self.run_(*erase, check=2).stderr)
        self.run_("topic", "delete", "p:2", "--yes")
        self.assertIn("partitions p:3;", self.run_(*erase, "--all-partitions", check=7).stderr)
        self.assertEqual(self.run_("tail", "--topic", "p@0").stdout, "x\n")

        # The hold keeps the command waiting while a writer creates the topic again.
        self.run_("cursor", "set", "reader", 1, "--hold")
        with ThreadPoolExecutor() as pool:
            erasure = pool.submit(self.run_, *erase[:2], "p@*", *erase[3:], "p:3", "-o", "json", check=7)
            until(lambda: not self.document("topic", "list")["topics"], "the deletion")
            self.run_("append", "--topic", "p", "y")
            self.run_("cursor", "delete", "reader")
        self.assertIn("a client has created p again", erasure.result().stderr)
        self.assertNotIn('"erased":true', erasure.result().stdout)

    @long_tier
    def test_cursor_of_a_compacted_topic_fails_after_an_expiry(self):
        self.start(1)
        self.rule("t", "--compact")
        self.run_("append", "--topic", "t", "--key-separator", "=", "a=1", "b=2")
        self.run_("cursor", "set", "old", 2, "--topic", "t")
        self.rule("t", "--compact", "--age", "1s", "--yes")
        until(lambda: self.run_("tail", "--topic", "t").stdout == "", "the expiry")
        consume = "tail", "--topic", "t", "--exec", "cat", "--cursor"
        self.assertIn("the oldest available position is 3", self.run_(*consume, "old", check=6).stderr)
        until(lambda: self.document("cursor", "list")["cursors"][0]["trimmed"], "the report of the loss")
        self.run_(*consume, "old", "--skip-trimmed")
        self.assertIn("cursor set new first", self.run_(*consume, "new", check=6).stderr)

    @long_tier
    def test_compacted_topic_is_readable_from_a_trim_within_a_gap(self):
        def has_only_values():
            self.run_("trim", "--erase", "--timeout", f"{TIMEOUT}s")
            return self.run_("tail", "--topic", "t").stdout == "old\nnew\n"

        self.start(1)
        append = "append", "--topic", "t", "--key"
        for key in "abc":
            self.run_(*append, key, "old")
        self.run_("trim", "--yes", "--before", 2)
        self.run_(*append, "c", "--tombstone")
        self.run_("append", stdin=numbers(1, 10))
        self.run_(*append, "d", "new")
        self.rule("t", "--compact", "--tombstone-age", "1s", "--yes")
        until(has_only_values, "the removal of positions 3 and 4")
        self.run_("trim", "--yes", "--topic", "t", "--before", 4)
        done = self.run_("tail", "--topic", "t", "--from", 4)
        self.assertEqual((done.stdout, done.stderr), ("new\n", ""))

    @long_tier
    def test_erasure_mentions_tombstones(self):
        self.start(1)
        self.rule("table", "--compact")
        self.run_("append", "--topic", "plain", "x")
        self.assertNotIn("tombstones", self.run_("trim", "--erase", "--timeout", "60s").stderr)
        self.run_("append", "--topic", "table", "--key", "k", "--tombstone")
        self.assertIn("deleted keys remain in topic table,",
                      self.run_("trim", "--erase", "--timeout", "60s").stderr)
        for topic in "plain", "table":
            done = self.run_("trim", "--topic", topic, "--before", 1, "--erase", "--timeout", "60s")
            self.assertEqual("tombstones" in done.stderr, topic == "table")

    @long_tier
    def test_status_and_retention_report_the_same_size_after_cleaning(self):
        self.start(1)
        for topic in "stays", "goes":
            self.run_("append", "--topic", topic, "x" * 10_000)
        self.run_("topic", "delete", "goes", "--erase", "--yes", "--timeout", "60s")
        size = self.run_("retention", "show").stderr.strip().rpartition(", ")[2]
        self.assertEqual(self.cluster.status()["data_bytes"], self.document("retention", "show")["data_bytes"])
        self.assertIn(f" {size} ", self.run_("status", check=False).stdout)

    def test_erasure_is_not_complete_while_an_archive_has_trimmed_records(self):
        self.start(1)
        self.run_("append", stdin=numbers(1, 10))
        self.run_("snapshot", "take")
        self.run_("trim", "--before", 5, "--erase", "--yes", "--timeout", "60s", check=7)
        self.assertIn("stay on disk until the log is trimmed before LSN 11", self.run_("retention", "show").stdout)
        self.assertFalse(self.document("retention", "show")["erasure"]["complete"])
        self.run_("trim", "--before", 11, "--erase", "--yes", "--timeout", "60s")
        self.assertTrue(self.document("retention", "show")["erasure"]["complete"])
        self.assertIn("up, 0 records", self.run_("status", check=False).stdout)

    @long_tier
    def test_erasure_names_the_members_that_it_waits_for(self):
        self.start(3)
        self.run_("append", stdin=numbers(1, 10))
        self.run_("snapshot", "take")
        self.assertIn("trimmed before LSN 11", self.run_("trim", "--before", 5, "--yes").stderr)
        self.assertNotIn("archive", self.run_("trim", "--before", 5).stderr)
        self.assertIsNone(self.document("trim", "--before", 11, "--yes")["erasable_before_lsn"])
        self.assertRegex(self.run_("retention", "show").stdout, "erasure  scheduled on n1, n2, n3; starts at 2")
        self.run_("stop", "n3")
        # On a busy machine, the request itself can time out.
        until(lambda: "n3 (down)" in (done := self.run_("trim", "--erase", "--timeout", "2s", check=False)).stderr
              and done.returncode == 4, "an error that names the stopped member")

        def erased():
            return [member["erased"] for member in self.document("retention", "show")["erasure"]["members"]]

        until(lambda: erased() == [True, True, None], "erasure on the running members")
        self.run_("start", "n3")
        self.assertTrue(self.document("trim", "--erase", "--timeout", "60s")["erased"])
        self.assertIn("erasure  complete", self.run_("retention", "show").stdout)

    def open_writer(self, topic):
        """Starts an exactly-once append of the lines that are written to its standard input."""
        writer = subprocess.Popen(["raftctl", "append", "-q", "--topic", topic, "--timeout", "60s"], text=True,
                                  cwd=self.cluster.dir, env=ENVIRONMENT, stdin=subprocess.PIPE,
                                  stdout=subprocess.DEVNULL)
        self.enterContext(writer)
        self.addCleanup(writer.kill)
        return writer

    @long_tier
    def test_a_kept_topic_survives_kills_while_disk_use_stays_flat(self):
        self.cluster = self.enterContext(Cluster(3, start=False, gateways=0))
        self.run_ = self.cluster.run
        for name in self.cluster.names:
            self.cluster.configure(name, "log", segment_bytes="2MiB")
            self.cluster.configure(name, "snapshot", wal_keep_bytes="2MiB", clean_delay="100ms")
        self.run_("start")
        self.rule("audit", "--forever")
        self.rule("debug", "--bytes", "1MiB")
        audit, debug = self.open_writer("audit"), self.open_writer("debug")
        rng = random.Random(63)
        for kill in range(20):
            # Archiving would free the space of records that compress well. All rounds together write 50 MiB.
            for step in range(10):
                first = (kill * 10 + step) * 5 + 1
                for writer, lines in ((debug, base64.b64encode(rng.randbytes(MIB // 4)).decode() + "\n"),
                                      (audit, numbers(first, first + 4))):
                    writer.stdin.write(lines)
                    writer.stdin.flush()
            # The end of the archive causes a round of cleaning, which the kill hits.
            self.run_("snapshot", "take", check=False)
            leader = self.cluster.wait_leader()
            victim = rng.choice([name for name in self.cluster.names if name != leader]) if kill % 2 else leader
            self.cluster.kill(victim)
            self.run_("start", victim, "--timeout", "60s")
            if kill % 5 == 4:
                until(lambda: self.cluster.disk_use() < 24 * MIB, f"the release of disk space after {kill + 1} kills")
        for writer in audit, debug:
            writer.stdin.close()
            self.assertEqual(writer.wait(TIMEOUT), 0)
        self.run_("wait", "healthy", "--timeout", "60s")
        self.assertGreater(self.document("topic", "describe", "debug")["first_position"], 150)
        until(lambda: all(member["kept_file_bytes"] for member in self.cluster.status()["members"]), "kept files")
        for name in self.cluster.names:
            self.assertEqual(self.run_("tail", "--topic", "audit", "--from", 1, "--strict", "--member", name).stdout,
                             numbers(1, 1000), name)
        self.run_("verify", "--deep")


if __name__ == "__main__":
    main()
