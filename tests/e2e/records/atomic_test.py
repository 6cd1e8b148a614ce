"""Tests `raftctl append --atomic`. Without these tests, the command could commit a part of its input, ignore a
condition, or repeat an append with --resume."""

import json
import signal
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, EXPIRING, TIMEOUT, Cluster, main
from tests.harness.helpers import follow, last_hint
from tests.harness.tiers import fast_tier, long_tier


def record(topic, data="x", **fields):
    return {"topic": topic, "data": data, **fields}


def append_lines(cluster, lines, flags="", check=0):
    text = "".join(json.dumps(line) + "\n" for line in lines)
    return cluster.run("append", "--format", "jsonl", *flags.split(), stdin=text, check=check)


def append_after(action, cluster, *flags):
    """Appends a record under a used producer. Calls `action` once the command has started and waits for its input."""
    cluster.run("append", "--producer", "used", "earlier")
    with subprocess.Popen(["raftctl", "append", "--atomic", "--producer", "used", *flags], cwd=cluster.dir, text=True,
                          env=ENVIRONMENT, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stderr.readline()  # the note about the earlier record
        action()
        _, errors = process.communicate("late\n", timeout=TIMEOUT)
    return subprocess.CompletedProcess(process.args, process.returncode, stderr=errors)


def read(cluster):
    """Returns the topic and the data of each record in the log."""
    records = map(json.loads, cluster.run("tail", "-n", "all", "-o", "jsonl").stdout.splitlines())
    return [(found.get("topic"), found["data"]) for found in records]


class AtomicAppend(unittest.TestCase):
    @fast_tier
    def test_all_records_are_committed_or_none(self):
        with Cluster(1, gateways=0) as cluster:
            transfer = [record("ann", "-5"), record("bob", "+5"), record("ann", "fee")]
            self.assertEqual(append_lines(cluster, transfer, "--atomic --expect ann=1").stdout, "1\n2\n3\n")

            done = append_lines(cluster, transfer, "--atomic --expect ann=3 --expect bob=1", check=7)
            self.assertIn("nothing was appended: the next position of topic bob is 2, not 1", done.stderr)
            self.assertRegex(last_hint(done), "tail --topic bob --from 1$")
            self.assertEqual(read(cluster), [("ann", "-5"), ("bob", "+5"), ("ann", "fee")])

    def test_conditions_and_output(self):
        with Cluster(1, gateways=0) as cluster:
            lines = [record("a"), record("b"), record(None)]
            summary = json.loads(append_lines(cluster, lines, "--atomic -o json").stdout)
            self.assertEqual([summary[key] for key in ("records", "first_lsn", "last_lsn")], [3, 1, 3])
            ids = {topic["name"]: topic["id"] for topic in summary["topics"]}

            # A condition may be anywhere in the input, and may concern a topic that is not written.
            lines = [record("a"), {"topic": "b", "topic_id": ids["b"], "expect_position": 2}, record("a")]
            result = json.loads(append_lines(cluster, lines, "--atomic --topic a --expect-position 2 -o jsonl").stdout)
            self.assertEqual((result["lsn"], result["count"], result["position"]), (4, 2, 2))
            self.assertEqual(result["topics"], summary["topics"])
            self.assertEqual(cluster.run("append", "--atomic", "--topic", "b", "--expect", "a=4", "y").stdout, "2\n")

            done = append_lines(cluster, lines, "--atomic --topic a --expect-position 4", check=7)
            self.assertIn("topic b is 3, not 2", done.stderr)
            self.assertRegex(last_hint(done), "tail --topic b --from 2$")
            done = append_lines(cluster, [record("a")], "--atomic --expect a=9", check=7)
            self.assertIn("topic a is 4, not 9", done.stderr)
            append_lines(cluster, [record("a"), record("b")], "--atomic --expect-lsn 1", check=7)
            wrong_id = {"topic": "a", "topic_id": ids["b"]}
            append_lines(cluster, [record("a"), record("new"), wrong_id], "--atomic", check=6)
            append_lines(cluster, [record("new")], "--atomic --expect missing=1", check=6)
            self.assertEqual(len(read(cluster)), 6)

            done = cluster.run("append", "--atomic", "--expect", "a=4", json.dumps(record("a")), check=2)
            self.assertIn("add --format jsonl", done.stderr)
            self.assertNotIn("new", cluster.run("topic", "list").stdout)

    def test_bad_input_appends_and_creates_nothing(self):
        two = [record("a"), record("b")]
        condition = {"topic": "a", "expect_position": 1}
        with Cluster(1, gateways=0) as cluster:
            for lines, flags, words in (
                    ([condition, *two], "", "line 1: a condition requires --atomic"),
                    ([*two, {"topic": "c"}], "--atomic", "line 3: "),
                    ([*two, condition], "--atomic --expect a=2", "line 3: topic a has two expected positions"),
                    ([*two, condition], "--atomic --expect-lsn 1", "topic a cannot be combined"),
                    ([*two, condition], "--atomic --ignore-topics", "line 3: a condition names a topic"),
                    ([*two, {"topic": "c", "topic_id": 5}], "--atomic", "topic c has neither"),
                    ([condition], "--atomic", "at least one record"),
                    (two * 33, "--atomic", "batch 65 starts with a record for topic a"),
                    ([record("a"), record("b", "x" * 1_000_000)], "--atomic", "batch 2 (topic b)"),
                    ([record("a", "x" * 1_000_000)] * 5, "--atomic", "line 5: the atomic append is too large"),
                    (two, "--atomic --topic a", "line 2: "),
                    (two, "--expect a=1", "--atomic"),
                    (two, "--atomic --expect a=0", "TOPIC=POSITION"),
                    (two, "--atomic --expect a*=1", "invalid topic name"),
                    (two, "--atomic --batch 1", "cannot be used together")):
                with self.subTest(words):
                    self.assertIn(words, append_lines(cluster, lines, flags, check=2).stderr)
            self.assertEqual(append_lines(cluster, [], "--atomic").stdout, "")
            self.assertEqual((read(cluster), cluster.run("topic", "list", "-o", "jsonl").stdout), ([], ""))

    def test_resume_compares_the_whole_append(self):
        lines = [record("a", "1", key="k"), record("b", "2"), record("a", "3")]
        resume = "--atomic --producer job --resume --expect a=1"
        with Cluster(1, gateways=0) as cluster:
            ids = {topic["name"]: topic["id"]
                   for topic in json.loads(append_lines(cluster, lines, resume + " -o json").stdout)["topics"]}
            self.assertEqual(append_lines(cluster, lines, resume).stdout, "")
            for changed in (lines[:2], [*lines, record("b")], [*lines[:2], record("a", "4")],
                            [*lines[:2], record("b", "3")]):
                self.assertIn("has already appended 3 records", append_lines(cluster, changed, resume, check=2).stderr)

            # Without --atomic, the append is a prefix of the input like any other batch.
            append_lines(cluster, [lines[0], record("b", "other"), lines[2]], "--producer job --resume", check=2)
            append_lines(cluster, lines, "--producer job --resume")

            # Only its ID identifies a topic that was recreated since.
            cluster.run("topic", "delete", "b", "--yes")
            cluster.run("topic", "create", "b")
            hint = last_hint(append_lines(cluster, lines, resume, check=2))
            self.assertRegex(hint, "^raftctl tail")  # A new producer would repeat the committed append.
            self.assertEqual(len(follow(hint, cluster.dir).stdout.splitlines()), 2)  # b's record is deleted
            append_lines(cluster, [*lines, {"topic": "b", "topic_id": ids["b"]}], resume)
            self.assertEqual(cluster.run("tail", "--strict").stdout.split(), ["1", "2", "3"])

    @long_tier
    def test_a_condition_does_not_pass_to_a_recreated_topic(self):
        def recreate():
            cluster.run("topic", "delete", "a", "--yes")
            cluster.run("topic", "create", "a")

        with Cluster(1, gateways=0) as cluster:
            cluster.run("topic", "create", "a")
            done = append_after(recreate, cluster, "--topic", "a", "--expect-position", "1")
            self.assertEqual((done.returncode, read(cluster)), (6, [(None, "earlier")]))

    @long_tier
    def test_the_hint_after_an_interrupt_keeps_the_topic_id(self):
        with Cluster(1, gateways=0) as cluster:
            topic_id = json.loads(cluster.run("append", "--topic", "a", "-o", "json", "x").stdout)["topic_id"]
            flags = f"--topic a --topic-id {topic_id}"
            with subprocess.Popen(["raftctl", "append", "--file", "/dev/stdin", *flags.split()], cwd=cluster.dir,
                                  text=True, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                  stderr=subprocess.PIPE) as process:
                print("first", file=process.stdin, flush=True)
                process.stdout.readline()
                process.send_signal(signal.SIGINT)
                self.assertIn(f"| raftctl append {flags}", process.stderr.read())

    @long_tier
    def test_a_producer_with_an_earlier_input_is_not_told_to_resume(self):
        with Cluster(1, gateways=0) as cluster:
            done = append_after(lambda: cluster.signal("n1", signal.SIGSTOP), cluster, *EXPIRING)
            cluster.kill("n1")
            cluster.run("start")
            self.assertEqual(done.returncode, 5, done.stderr)
            self.assertRegex(last_hint(done), r"append --resolve \d+:2@\w{8}/2$")

            # The hint must settle the outcome without appending anything.
            resolve = last_hint(done).split()[1:]
            self.assertIn("aborted", cluster.run(*resolve, check=6).stdout)
            self.assertEqual(read(cluster), [(None, "earlier")])

            # The next run reuses the sequence number, which must not make the lost batch look committed.
            cluster.run("append", "--producer", "used", "next")
            self.assertIn("aborted", cluster.run(*resolve, check=6).stdout)
            next_run = resolve[-1].replace("/2", "/4")
            self.assertEqual(cluster.run("append", "--resolve", next_run).stdout, "committed at LSN 2\n")
            cluster.run("append", "--resolve", next_run.replace("/4", "/5"), check=2)
            old_form = next_run.replace("/", ".")
            self.assertIn("remove a suffix", cluster.run("append", "--resolve", old_form, check=2).stderr)

    @long_tier
    def test_a_restored_cluster_does_not_resolve_a_batch_of_the_original(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "old")
            cluster.run("snapshot", "save", "../old.tar")
            done = append_after(lambda: cluster.signal("n1", signal.SIGSTOP), cluster, *EXPIRING)
            cluster.kill("n1")
            cluster.run("snapshot", "restore", "../old.tar", "../restored", "--nodes", 1, "--base-port", BASE_PORT + 9)
            cluster.dir = cluster.work / "restored"
            cluster.run("start")

            # These runs take the epoch and the sequence number of the lost batch.
            cluster.run("append", "--producer", "used", "first")
            cluster.run("append", "--producer", "used", "second")
            suffix = last_hint(done).rpartition(":")[2]
            self.assertIn("another cluster", cluster.run("append", "--resolve", f"2:{suffix}", check=5).stderr)


if __name__ == "__main__":
    main()
