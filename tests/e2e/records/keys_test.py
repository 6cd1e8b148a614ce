"""Tests keys, headers, tombstones and compaction by key through raftctl."""

import itertools
import json
import unittest

from tests.e2e.faults import key_updates
from tests.harness import wire
from tests.harness.cluster import Cluster, main, until
from tests.harness.tiers import fast_tier, long_tier

DAY_MS = 86_400_000


class Keys(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, start=False, gateways=0))
        self.cluster.configure("n1", "snapshot", clean_delay="100ms")
        self.run_("start")

    def run_(self, *arguments, **options):
        return self.cluster.run(*arguments, **options)

    def document(self, *arguments):
        return json.loads(self.run_(*arguments, "-o", "json").stdout)

    def append(self, *arguments, topic="t", **options):
        return self.run_("append", "--topic", topic, *arguments, **options)

    def tail(self, *flags, topic="t"):
        return self.run_("tail", "--topic", topic, *flags).stdout

    def rule(self, pattern, *flags, **options):
        return self.run_("retention", "set", "--topic", pattern, *flags, **options)

    def compact(self):
        self.run_("trim", "--erase", "--timeout", "60s")

    def connect(self):
        host, port = self.document("member", "list")["members"][0]["client"].split(":")
        return wire.handshake((host, int(port)))

    def create_topic(self, name, **settings):
        """Creates a topic with its own settings, as the Kafka gateway does."""
        with self.connect() as connection:
            connection.sendall(wire.create_topic(1, name, **settings))
            wire.receive(connection)

    @fast_tier
    def test_metadata_is_written_shown_and_copied(self):
        self.append("--key", "a\tb", "--header", "h=1=2", "--header", "none", "one")
        self.append("--key-separator", "::", stdin="c::x::y\n::\n")
        self.append("--key", "c", "--tombstone")
        self.append("--format", "jsonl", stdin='{"data":"plain"}\n{"key_base64":"AP8=","data":"binary"}\n')
        self.assertEqual(self.tail(), "one\nx::y\n\n\nplain\nbinary\n")
        self.assertEqual(self.tail("--with-key"), "a\\x09b\tone\nc\tx::y\n\t\nc\n\tplain\n\\x00\\xff\tbinary\n")
        headers = '[{"name":"h","value":"1=2"},{"name":"none","value":null}]'
        self.assertEqual(self.run_("get", 1, "--with-headers").stdout, headers + "\tone")
        self.assertIn("tombstone", self.run_("get", 4).stderr)
        self.append("--format", "jsonl", "--ignore-topics", topic="copy", stdin=self.tail("-o", "jsonl"))
        command = 'echo "${RAFTD_KEY-unset},$RAFTD_KEY_BASE64,$RAFTD_TOMBSTONE,$RAFTD_HEADERS,$(cat)"'
        self.assertEqual(self.tail("--cursor", "c", "--exec", command, topic="copy").splitlines(),
                         [f"a\tb,YQli,,{headers},one", "c,Yw==,,,x::y", ",,,,", "c,Yw==,1,,", "unset,,,,plain",
                          "unset,AP8=,,,binary"])

    def test_bad_input_is_refused(self):
        for flags in (["--tombstone"], ["--key", "k", "--tombstone", "x"], ["--key", "k", "--key-separator", "="],
                      ["--key", "k", "--format", "jsonl"], ["--key", ""]):
            self.append(*flags, check=2)
        for flags in ["--tombstone-age", "1h"], ["--compact", "--remove"], ["--compact", "--tombstone-age", "0s"]:
            self.rule("t", *flags, check=2)
        self.run_("retention", "set", "--compact", check=2)
        self.assertRegex(self.append("--key-separator", "=", stdin="a=1\nb\nc=3\n", check=2).stderr,
                         "line 2: the key separator is missing.* 1 record was appended")
        self.assertIn('line 1: field "value"', self.append("--format", "jsonl", stdin='{"value":""}', check=2).stderr)
        self.assertIn("too large", self.append("--key-separator", "=", stdin="k=" + "x" * (2 << 20), check=2).stderr)
        self.assertEqual(self.tail(), "1\n")

    def test_batches_leave_room_for_keys_and_resume_compares_them(self):
        self.append("--key", "k" * 10_000, topic="large", stdin="x\n" * 1000)
        resume = "--producer", "job", "--resume", "--key-separator", "="
        self.append(*resume, stdin="a=1\nb=2\n")
        self.assertIn("differ", self.append(*resume, stdin="a=1\nc=2\nd=3\n", check=2).stderr)
        self.assertEqual(self.append(*resume, stdin="a=1\nb=2\nd=3\n").stdout, "3\n")

    @fast_tier
    def test_readers_skip_what_compaction_has_removed(self):
        self.rule("t", "--compact")
        self.append("--key-separator", "=", "a=1", "gone=2", "b=3", *(f"a={n}" for n in range(4, 21)))
        self.append("--key", "gone", "--tombstone")
        self.append("--key", "c", "22")
        self.compact()
        self.assertEqual(self.tail("--with-position", "--with-key"), "3\tb\t3\n20\ta\t20\n21\tgone\n22\tc\t22\n")
        self.assertEqual(self.tail("-n", 4), "3\n20\n\n22\n")
        self.assertEqual(self.tail("-n", 1, "--to", 10), "3\n")
        self.assertEqual(self.tail("--from", 1, "--strict", "--to", 10, "-f"), "3\n")
        self.assertEqual(self.tail("--from", 4, "--to", 19), "")
        self.assertEqual(self.tail("--from", 1, topic="t*"), "3\n20\n\n22\n")
        self.assertIn("compaction has removed", self.run_("get", "--topic", "t", 5, check=6).stderr)
        self.assertEqual(self.run_("get", "--topic", "t", "first").stdout, "3")
        self.assertEqual(self.document("topic", "describe", "t")["first_position"], 1)
        consume = "--cursor", "c", "--exec", "echo $RAFTD_POSITION"
        self.assertEqual((self.tail(*consume, "--to", 10), self.tail(*consume)), ("3\n", "20\n21\n22\n"))
        self.run_("cursor", "set", "c", 5, "--topic", "t")
        self.run_("append", "other")
        self.assertEqual(self.document("trim", "--before", "end", "--dry-run")["overtaken_cursors"], [])
        self.rule("t", "--compact", "--tombstone-age", "1ms", "--yes")
        until(lambda: self.run_("snapshot", "take") and self.tail() == "3\n20\n22\n", "the tombstone's removal")
        self.run_("verify", "--deep")
        self.run_("snapshot", "save", "../backup.tar")
        self.run_("snapshot", "verify", "../backup.tar")
        self.run_("stop")
        self.assertRegex(self.run_("fsck", "n1").stdout, r"[1-9]\d* kept file")

    def test_description_has_the_settings_that_are_stored_as_text(self):
        texts = {'a"b': '\\"}', "compression.type": "gzip", "segment.ms": "5"}
        self.create_topic("t", texts=texts.items())
        self.run_("topic", "create", "t", "--partitions", 2, "--yes")
        self.run_("topic", "create", "plain")
        self.assertIn('other settings  a"b=\\"} compression.type=gzip segment.ms=5\n',
                      self.run_("topic", "describe", "t").stdout)
        self.assertEqual(self.document("topic", "describe", "t")["other_settings"], texts)
        self.assertNotIn("settings", self.run_("topic", "describe", "plain").stdout)
        self.assertEqual(self.document("topic", "describe", "plain")["other_settings"], {})

    def test_confirmations_account_for_the_settings_of_topics(self):
        def loss(pattern, *flags):
            return self.document("retention", "set", "--topic", pattern, *flags, "--dry-run")["loss"] or ""

        self.run_("topic", "create", "plain")
        self.assertIn("plain (keeps only the newest record of each key)", loss("plain", "--compact"))
        self.create_topic("aged", retention_ms=30 * DAY_MS)
        self.create_topic("table", cleanup=wire.COMPACT)
        self.create_topic("whole", cleanup=wire.DELETE, retention_ms=DAY_MS)
        self.assertRegex(loss("*", "--compact"),
                         r"2 topics .*: aged \(keeps only the newest [^)]*\), plain \(keeps only")
        self.assertIn("table (tombstones from 1 d to 1 h)", loss("table", "--compact", "--tombstone-age", "1h"))
        self.assertIn("settings of 3 topics override the rule: aged, table, whole",
                      self.rule("*", "--age", "7d", "--yes").stderr)
        self.assertRegex(self.run_("topic", "list").stdout,
                         r"table +1  forever, compacted \(tombstones 1 d\) +settings over rule \*")
        self.assertIn("cleanup.policy=delete retention.ms=86400000", self.run_("topic", "describe", "whole").stdout)
        self.assertEqual(self.document("topic", "describe", "aged")["policy"]["age_ms"], 30 * DAY_MS)
        self.assertEqual(self.document("retention", "show")["settings_topics"], 3)
        self.assertEqual(loss("*", "--remove"), "")  # the default keeps everything
        self.run_("retention", "set", "--age", "1d")  # no topic follows the default
        self.assertRegex(loss("*", "--remove"), r"1 topic .*: plain \(from 7 d to the default\)$")
        self.assertIn("aged (from 30 d to 7 d)", loss("aged", "--age", "7d"))
        self.assertIn("plain (keeps only", self.rule("plain", "--compact", check=2).stderr)
        self.create_topic("longest", retention_ms=2**63 - 1)  # Kafka tools use this value as well as -1
        self.assertRegex(self.run_("topic", "describe", "longest").stdout, r"  forever \(settings over rule")

    @long_tier
    def test_changes_of_another_topic_do_not_keep_tombstones(self):
        self.rule("t", "--compact", "--tombstone-age", "1ms")
        self.run_("topic", "create", "other")
        other = self.document("topic", "describe", "other")["id"]
        self.append("--key", "gone", "--tombstone")
        self.append("--key", "k", "stays")
        self.run_("snapshot", "take")
        connection, numbers = self.enterContext(self.connect()), itertools.count(1)

        def is_removed_after_change():
            number = next(numbers)
            connection.sendall(wire.change_retention(number, other, DAY_MS + number))
            wire.receive(connection)
            return self.tail() == "stays\n"

        until(is_removed_after_change, "the tombstone's removal")
        self.assertGreater(self.document("topic", "describe", "other")["settings"]["retention_ms"], DAY_MS)

    @long_tier
    def test_erasure_fails_if_a_compaction_lag_keeps_values(self):
        self.create_topic("t", cleanup=wire.COMPACT, compaction_lag_ms=3_600_000)
        self.create_topic("u", cleanup=wire.COMPACT)
        for topic in "t", "u":
            self.append("--key", "k", "old", "new", topic=topic)
        for flags in [], ["--topic", "t", "--before", 1], ["--before", 1]:
            done = self.run_("trim", *flags, "--erase", "--timeout", "60s", "-o", "json", check=False)
            is_covered = flags != ["--before", 1]
            self.assertEqual(done.returncode, 7 * is_covered, done.stderr)
            self.assertEqual('"erased":false,"obstacles":[{"kind":"compaction_lag","subject":"t"' in done.stdout,
                             is_covered)
        self.run_("trim", "--topic", "u", "--before", 1, "--erase", "--timeout", "60s")
        self.assertEqual((self.tail(), self.tail(topic="u")), ("old\nnew\n", "new\n"))

    @long_tier
    def test_erasure_reports_a_topic_that_is_no_longer_compacted(self):
        erase_topic = "trim", "--topic", "t", "--before", 1, "--erase", "--timeout", "60s", "-o", "json"
        self.rule("t", "--compact")
        self.append("--key", "k", "SECRET")
        self.append("--key", "k", "--tombstone")
        self.rule("t", "--age", "30d", "--yes")
        blocked = self.run_(*erase_topic, check=7).stdout
        self.assertIn('"erased":false,"obstacles":[{"kind":"compaction_off","subject":"t"', blocked)
        finished = self.run_("trim", "--erase", "--timeout", "60s", "-q", "-o", "json")
        self.assertRegex(finished.stderr, "topic t is no longer compacted, so it keeps its superseded values")
        # Compaction would delete the histories that all keys have gained since it was turned off.
        self.assertNotRegex(blocked + finished.stdout + finished.stderr, "compact the|--compact")
        self.assertEqual(self.tail(), "SECRET\n\n")

        self.rule("t", "--compact", "--yes")
        self.assertNotIn("no longer", self.run_(*erase_topic).stderr)
        self.assertEqual(self.tail(), "\n")

        # A topic without records keeps nothing.
        self.rule("t", "--age", "30d", "--yes")
        self.run_("trim", "--topic", "t", "--before", "end", "--erase", "--yes", "--timeout", "60s")

    @long_tier
    def test_tombstone_outside_a_compacted_topic_causes_a_warning(self):
        tombstone = "--key", "k", "--tombstone", "-q"
        self.rule("users/*", "--compact")
        self.assertIn("topic users is not compacted", self.append(*tombstone, topic="users").stderr)
        self.assertIn("the tombstone removes nothing", self.run_("append", *tombstone).stderr)
        self.assertEqual(self.append(*tombstone, topic="users/eu").stderr, "")

    @long_tier
    def test_trim_and_restore_account_for_the_settings_of_topics(self):
        self.create_topic("t", cleanup=wire.COMPACT)
        self.append("--key", "k", *["x" * 1000] * 100)
        self.run_("cursor", "set", "c", 1, "--topic", "t")
        preview = self.document("trim", "--before", "end", "--dry-run")
        self.assertEqual(preview["overtaken_cursors"], [])
        self.assertRegex(preview["loss"], r"the settings of 1 topic keep [\d.]+ K?i?B$")
        self.run_("stop")
        recovered = self.document("recover", "--force-new-cluster", "n1/data", "--into", "../recovered", "--yes")
        self.assertEqual(recovered["resume_rules"], "raftctl retention set --resume")
        self.run_("start")
        self.compact()
        until(lambda: self.document("retention", "show")["settings_bytes"] < 5000, "the size after compaction")
        self.run_("snapshot", "save", "../backup.tar")
        self.run_("stop")
        self.assertEqual(self.document("snapshot", "restore", "../backup.tar", "../new")["resume_rules"],
                         recovered["resume_rules"])
        self.cluster.dir = self.cluster.work / "new"
        self.run_("start")
        self.assertEqual(self.tail("--with-position"), "100\t" + "x" * 1000 + "\n")
        self.assertIn("t (forever, compacted", self.run_("retention", "set", "--resume", check=2).stderr)


@long_tier
class Updates(unittest.TestCase):
    def test_disk_use_stays_flat_and_the_table_survives_kills(self):
        key_updates.run(updates=100_000, keys=1000, value_bytes=512)


if __name__ == "__main__":
    main()
