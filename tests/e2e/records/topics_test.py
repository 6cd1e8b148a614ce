"""Tests topics through raftctl: P11, the commands and their errors, permissions, and topics in retention, snapshots,
repair, backups and recovery."""

import contextlib
import json
import re
import signal
import struct
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.corruption import archives, flip, small_log
from tests.harness.helpers import document
from tests.harness.terminal import run_on_tty
from tests.harness.tiers import fast_tier, long_tier


def objects(cluster, *arguments):
    return [json.loads(line) for line in cluster.run(*arguments, "-o", "jsonl").stdout.splitlines()]


def append(cluster, topic, *arguments, **options):
    """Appends to `topic`, or to no topic if it is None, and returns the printed numbers."""
    done = cluster.run("append", *(["--topic", topic] if topic else []), *arguments, **options)
    return [int(number) for number in done.stdout.split()]


def tail(cluster, topic, *flags):
    return cluster.run("tail", "--topic", topic, *flags).stdout.split()


def next_positions(cluster):
    return {topic["name"]: topic["next_position"] for topic in objects(cluster, "topic", "list")}


def interleave(cluster, rounds, record_bytes=1):
    """Appends three records per round to each of the topics a and b, and to no topic."""
    for number in range(rounds):
        for topic in ("a", None, "b"):
            append(cluster, topic, "--batch", 2,
                   stdin="".join(f"{topic}-{number}-{n}-{'z' * record_bytes}\n" for n in range(3)))


def output_of_hint(cluster, done):
    """Runs the hint that a failed command has printed, and returns its output."""
    return subprocess.run(["bash", "-c", done.stderr.split("hint: ")[1]], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=True).stdout


@contextlib.contextmanager
def background(cluster, *arguments):
    with subprocess.Popen(["raftctl", *arguments], cwd=cluster.dir, env=ENVIRONMENT, text=True, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


class Topics(unittest.TestCase):
    def check_topics(self, cluster, expected, *nodes):
        """Checks P11 on each of `nodes`, and that `expected` maps all topics to their next positions."""
        self.assertEqual(next_positions(cluster), expected)
        for node in nodes or cluster.names:
            log = objects(cluster, "tail", "-n", "all", "--member", node)
            for topic, end in expected.items():
                records = objects(cluster, "tail", "--topic", topic, "-n", "all", "--member", node)
                self.assertEqual(records, [record for record in log if record.get("topic") == topic])
                first = end - len(records) if log[0]["lsn"] > 1 else 1
                self.assertEqual([record["position"] for record in records], list(range(first, end)))

    def test_topic_id_keeps_a_condition_from_matching_a_recreated_topic(self):
        with Cluster(1) as cluster:
            old = document(cluster, "append", "--topic", "t", "a")["topic_id"]
            cluster.run("topic", "delete", "t", "--yes")
            cluster.run("append", "--topic", "t", "--topic-id", old, "x", check=6)
            self.assertEqual(next_positions(cluster), {})
            new = document(cluster, "append", "--topic", "t", "b")["topic_id"]
            for command in (["append", "c", "--expect-position", 2], ["cursor", "set", "c", 2, "--expect-position", 0]):
                cluster.run(*command, "--topic", "t", "--topic-id", old, check=6)
                cluster.run(*command, "--topic", "t", "--topic-id", new)
            cluster.run("append", "--topic-id", new, "x", check=2)
            self.assertEqual(tail(cluster, "t"), ["b", "c"])

    @fast_tier
    def test_topic_reads_equal_the_filtered_log(self):
        with Cluster(3, gateways=0) as cluster:
            interleave(cluster, 1)
            cluster.run("snapshot", "take")  # the reads below cover both an archive and the write-ahead log
            cluster.run("topic", "delete", "b", "--yes")
            leader = cluster.wait_leader()
            cluster.kill(leader)
            self.assertEqual(append(cluster, "b", "new"), [1])
            self.assertEqual(append(cluster, "a", "--expect-position", 4, "x", "y"), [4, 5])
            self.check_topics(cluster, {"a": 6, "b": 2}, *(name for name in cluster.names if name != leader))

    @fast_tier
    def test_incomplete_reads_are_reported(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "gone", "x")
            append(cluster, "t", "a", "b", "c")
            cluster.run("trim", "--before", 3, "--yes")
            for topic, left in (("t", "b\nc\n"), ("gone", "")):
                for line in ("", "-n all", "--from first --strict", "--from -1h"):
                    done = cluster.run("tail", "--topic", topic, *line.split())
                    self.assertEqual((done.stdout, done.stderr),
                                     (left, "warning: the records before position 2 were trimmed\n"), line)
            for line in ("--strict", "--from -1h --strict"):
                done = cluster.run("tail", "--topic", "t", *line.split(), check=6)
                self.assertEqual(done.stdout, "")
                self.assertRegex(done.stderr, "trimmed.*\nhint: ", line)
            done = cluster.run("tail", "--topic", "t", "--cursor", "c", "--exec", "true", check=6)
            self.assertIn("position is 2\nhint: raftctl cursor set c first --topic t", done.stderr)
            for line in ("-n 3", "--from -1h", "--to 3 -n 3"):
                self.assertIn("were trimmed", cluster.run("tail", *line.split()).stderr, line)
            for line in ("", "-n 2", "-n all", "--from first", "--topic t -n 2"):
                self.assertEqual(cluster.run("tail", *line.split()).stderr, "", line)

    def test_a_command_that_may_mean_other_records_says_so(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "t", "a")
            self.assertEqual(cluster.run("cursor", "set", "c", 1, "--topic", "t").stderr.count("warning"), 0)
            done = cluster.run("tail", "--cursor", "c", "--exec", "cat", check=7)
            self.assertIn("topic t has a cursor with that name\nhint: name the topic", done.stderr)
            self.assertEqual(len(objects(cluster, "cursor", "list")), 1)
            cluster.run("cursor", "set", "c", "first", "--expect-lsn", 0)
            self.assertEqual(cluster.run("tail", "--cursor", "c", "--exec", "cat").stdout, "a")
            cluster.run("topic", "create", "t", "--partitions", 2, "--yes")
            for line in ("tail", "get 1", "append b --key k", "cursor set c 1", "cursor get c", "cursor list",
                         "cursor delete c"):
                self.assertIn("use t@0", cluster.run(*line.split(), "--topic", "t", check=2).stderr, line)
                cluster.run(*line.split(), "--topic", "t@0")
            self.assertEqual(cluster.run("tail", "--topic", "t:1").stderr, "")

    @long_tier
    def test_following_readers_wait_for_a_leader(self):
        with Cluster(2, gateways=0) as cluster, contextlib.ExitStack() as stack:
            def follow(line):
                return stack.enter_context(background(cluster, "tail", "-f", "--count", "1", "--timeout", "5s",
                                                      *line.split()))

            append(cluster, "t", "a", "b")
            cluster.run("cursor", "set", "log", 2)
            cluster.run("cursor", "set", "pattern", 2, "--topic", "t*")
            cluster.kill("n2")
            readers = [follow(line) for line in ("--topic t -n 1", "--from 2 --to 9", "--cursor log",
                                                 "--topic t* --cursor pattern --exec cat")]
            interrupted = follow("--cursor new --exec cat")
            for reader in (*readers, interrupted):
                self.assertIn("waiting for a leader", reader.stderr.readline(), reader.args)
            interrupted.send_signal(signal.SIGINT)
            self.assertEqual(interrupted.wait(TIMEOUT), -signal.SIGINT)
            cluster.run("start")
            for reader in readers:
                output, errors = reader.communicate(timeout=TIMEOUT)
                self.assertEqual((output.strip(), reader.returncode), ("b", 0), errors)

    @fast_tier
    def test_following_readers_can_start_first(self):
        with Cluster(1, gateways=0, start=False) as cluster, contextlib.ExitStack() as stack:
            def follow(*flags):
                return stack.enter_context(background(cluster, "tail", "-f", "--timeout", f"{TIMEOUT}s", *flags))

            readers = [follow("--topic", "t", "--count", "12")]
            self.assertIn("no member is running; waiting", readers[0].stderr.readline())
            cluster.run("start")
            readers += [follow("--topic", "t", "--count", "12", *flags)
                        for flags in (["--from", "end"], ["--cursor", "c", "--exec", "cat; echo"])]
            interrupted, piped = follow("--topic", "never"), follow("--topic", "never")
            for reader in (*readers, interrupted, piped):
                self.assertIn("does not exist; waiting for it", reader.stderr.readline())
            interrupted.send_signal(signal.SIGINT)
            piped.stdout.close()
            self.assertEqual([reader.wait(TIMEOUT) for reader in (interrupted, piped)], [-signal.SIGINT, 0])
            append(cluster, "t", *range(12))
            for reader in readers:
                output, errors = reader.communicate(timeout=TIMEOUT)
                self.assertEqual((reader.returncode, output.split()), (0, list(map(str, range(12)))))
                self.assertNotIn("waiting", errors)

    @long_tier
    def test_append_prints_positions_and_checks_its_condition(self):
        with Cluster(1) as cluster:
            append(cluster, None, "plain")
            self.assertEqual(append(cluster, "orders", stdin=""), [])
            self.assertEqual(next_positions(cluster), {})
            done = cluster.run("append", "--topic", "orders", "--expect-position", 1, "a", "b")
            self.assertEqual((done.stdout, done.stderr), ("1\n2\n", "created topic orders\n"))
            self.assertEqual(cluster.run("append", "--topic", "orders", "c").stderr, "")
            [line] = objects(cluster, "append", "--topic", "orders", "--producer", "p", "d", "e")
            self.assertEqual((line["lsn"], line["topic"], line["position"]), (5, "orders", 4))
            self.assertEqual(cluster.run("append", "--resolve", "p:1").stdout,
                             "committed at LSNs 5 to 6, positions 4 to 5\n")
            self.assertEqual(document(cluster, "append", "--resolve", "p:1")["position"], 4)
            summary = document(cluster, "append", "--topic", "orders", "--batch", 1, "f", "g")
            self.assertEqual([summary[key] for key in ("first_lsn", "topic", "first_position", "last_position")],
                             [7, "orders", 6, 7])
            done = cluster.run("append", "--topic", "orders", "--expect-position", 3, "--batch", 1, "h", "i", check=7)
            self.assertIn("nothing was appended: the next position is 8, not 3", done.stderr)
            append(cluster, "other", "does not affect the condition")
            self.assertEqual(output_of_hint(cluster, done), "c\nd\ne\nf\ng\n")
            self.assertEqual(append(cluster, "orders", "--expect-position", 8, "h", "i"), [8, 9])
            self.assertEqual(append(cluster, "orders", "--expect-lsn", 12, "j"), [10])
            self.assertEqual(tail(cluster, "orders"), list("abcdefghij"))

    @long_tier
    def test_resume_requires_the_same_topic(self):
        with Cluster(1) as cluster:
            job = ("append", "--producer", "job", "--resume")
            cluster.run(*job, "--topic", "a", "1", "2")
            cluster.run("topic", "create", "b")
            for flags in ([], ["--topic", "b"]):
                self.assertIn("the topic is not the same", cluster.run(*job, *flags, "1", "2", "3", check=2).stderr)
            cluster.run(*job, "--topic", "missing", "1", "2", "3", check=6)
            self.assertEqual(cluster.run(*job, "--topic", "a", "1", "2", "3").stdout, "3\n")
            self.assertEqual(next_positions(cluster), {"a": 4, "b": 1})

    @long_tier
    def test_tail_and_get_use_positions(self):
        with Cluster(1) as cluster:
            for number in range(1, 13):
                append(cluster, None, "plain")
                append(cluster, "t", number)
            sixth, eighth = (document(cluster, "get", "--topic", "t", position) for position in (6, 8))
            self.assertEqual([sixth[key] for key in ("lsn", "topic", "position", "data")], [12, "t", 6, "6"])
            self.assertEqual(document(cluster, "get", 12), sixth)
            self.assertEqual(list(document(cluster, "get", 1)), ["schema", "lsn", "timestamp_ms", "data"])
            self.assertEqual(document(cluster, "tail", "--from", 12, "--to", 12)["records"],
                             [{key: value for key, value in sixth.items() if key != "schema"}])
            start, end = (f"@{record['timestamp_ms'] / 1000:.3f}" for record in (sixth, eighth))
            for flags, first, last in (("", 3, 12), ("-n 2", 11, 12), ("-n 0", 1, 0), ("--from 4 --to 5", 4, 5),
                                       ("--to 5 -n 2", 4, 5), ("--from 2 --count 2", 2, 3), ("--stale -n 1", 12, 12),
                                       ("-f --from 9 --to 10", 9, 10), ("-f --from 11 --to 12", 11, 12),
                                       (f"--from {start} --to {end}", 6, 8), (f"--to {end} -n 2", 7, 8)):
                self.assertEqual(tail(cluster, "t", *flags.split()), [str(n) for n in range(first, last + 1)], flags)
            self.assertEqual(tail(cluster, "t", "-n", 1, "--with-lsn", "--with-position"), ["24", "12", "12"])
            self.assertEqual(output_of_hint(cluster, cluster.run("get", "--topic", "t", 13, check=6)), "12")
            self.assertIn("hint: raftctl tail --topic t --from 14 -f",
                          cluster.run("tail", "--topic", "t", "--from", 14, check=6).stderr)
            with background(cluster, "tail", "--topic", "t", "--from", "14", "-f") as reader:
                self.assertEqual(reader.stderr.readline(), "waiting for position 14; the last record is position 12\n")
                append(cluster, "t", 13, 14)
                self.assertEqual(reader.stdout.readline(), "14\n")

    @long_tier
    def test_each_topic_has_its_own_cursors(self):
        with Cluster(1) as cluster:
            interleave(cluster, 2)
            cluster.run("cursor", "set", "c", 18)
            self.assertEqual(cluster.run("cursor", "list").stdout.split()[:3], ["NAME", "LSN", "LAG"])
            output_of_hint(cluster, cluster.run("tail", "--topic", "a", "--cursor", "c", check=6))
            self.assertEqual(len(tail(cluster, "a", "--cursor", "c", "--exec", "cat; echo", "--count", 2)), 2)
            consume = ("tail", "--topic", "b", "--cursor", "c", "--exec",
                       'test $RAFTD_POSITION != 4 && echo "$RAFTD_TOPIC:$RAFTD_POSITION:$RAFTD_LSN"')
            done = cluster.run(*consume, check=1)
            self.assertEqual(done.stdout.split(), ["b:1:7", "b:2:8", "b:3:9"])
            self.assertIn("the command for position 4 failed", done.stderr)
            self.assertIn("raftctl cursor set c 5 --topic b", done.stderr)
            cluster.run("cursor", "set", "c", 5, "--topic", "b", "--expect-position", 3, check=7)
            cluster.run("cursor", "set", "c", 5, "--topic", "b", "--expect-position", 4)
            self.assertEqual(cluster.run(*consume).stdout.split(), ["b:5:17", "b:6:18"])
            self.assertEqual(cluster.run(*consume).stdout, "")

            cursors = objects(cluster, "cursor", "list")
            self.assertEqual([(c.get("topic"), c["lsn"], c.get("position"), c["lag_records"]) for c in cursors],
                             [(None, 18, None, 1), ("a", None, 3, 4), ("b", None, 7, 0)])
            until(lambda: objects(cluster, "cursor", "list", "--topic", "a")[0]["lag_seconds"], "the lag in time")
            self.assertRegex(cluster.run("cursor", "list").stdout, r"NAME +TOPIC +NEXT.*\nc +- +18 +1 .*\nc +a +3 +4 ")
            self.assertEqual(cluster.run("cursor", "get", "c", "--topic", "a").stdout, "3\n")
            metrics = cluster.run("debug", "metrics").stdout
            self.assertEqual(re.findall(r'raftd_cursor_lag_records\{.*cursor="c"(.*)\} (\d+)', metrics),
                             [(',topic="a"', "4"), ("", "1"), (',topic="b"', "0")])
            self.assertRegex(metrics, r"raftd_topics\{.*\} 2\n")
            output_of_hint(cluster, cluster.run("cursor", "set", "c", 9, "--topic", "a", check=6))
            cluster.run("cursor", "delete", "c", "--topic", "b")
            self.assertEqual([c.get("position") for c in objects(cluster, "cursor", "list")], [None, 7])
            cluster.run("snapshot", "take")
            cluster.run("stop")
            cluster.run("fsck", "n1")
            cluster.run("start")
            self.assertEqual([topic["name"] for topic in objects(cluster, "topic", "list")], ["a", "b"])
            self.assertEqual([(c["name"], c.get("topic")) for c in objects(cluster, "cursor", "list")],
                             [("c", None), ("c", "a")])

    @long_tier
    def test_deletion_ends_readers_and_writers_but_keeps_records(self):
        with Cluster(1) as cluster:
            self.assertEqual(cluster.run("topic", "create", "t", "u/1", "t").stdout,
                             "created topic t\ncreated topic u/1\n")
            self.assertEqual([t["created"] for t in document(cluster, "topic", "create", "u/2", "t")["topics"]],
                             [True, False])
            self.assertEqual(cluster.run("topic", "list", "u/").stdout.split()[3:], ["u/1", "1", "u/2", "1"])
            with background(cluster, "append", "--topic", "t") as writer, \
                 background(cluster, "tail", "--topic", "t", "-f", "--from", "1") as reader, \
                 background(cluster, "tail", "--topic", "t", "-f", "--cursor", "c", "--exec", "cat; echo") as consumer:
                print("old", file=writer.stdin, flush=True)
                self.assertEqual([p.stdout.readline() for p in (writer, reader, consumer)], ["1\n", "old\n", "old\n"])
                self.assertIn("delete topic t with all records and 1 cursor",
                              cluster.run("topic", "delete", "t", check=2).stderr)
                cluster.run("topic", "delete", "t", "--dry-run")
                cluster.run("topic", "delete", "t", "missing", "--yes", check=6)
                self.assertEqual(run_on_tty(cluster.dir, "n", "topic", "delete", "t")[0], 1)
                self.assertIn("t", next_positions(cluster))
                self.assertIn("within a day", cluster.run("topic", "delete", "t", "--yes").stdout)
                self.assertEqual(append(cluster, "t", "new", "newer"), [1, 2])
                for process, text in ((writer, "late\n"), (reader, None), (consumer, None)):
                    output, errors = process.communicate(text, TIMEOUT)
                    self.assertEqual((process.returncode, output), (6, ""), errors)
                    self.assertIn("was deleted", errors)
            self.assertEqual([(r["topic"], r["position"], r["data"]) for r in objects(cluster, "tail", "--strict")],
                             [(None, 1, "old"), ("t", 1, "new"), ("t", 2, "newer")])
            self.assertEqual(cluster.run("tail").stdout, "new\nnewer\n")
            self.assertEqual(objects(cluster, "cursor", "list"), [])

    @long_tier
    def test_bad_input_changes_nothing(self):
        with Cluster(1) as cluster:
            append(cluster, "orders", "a")
            for name, message in (("", "empty"), ("x" * 256, "256 bytes"), ("a b", "` ` is not allowed"),
                                  ("é", "byte 0xc3"), ("..", "only dots"), ("__all", "reserved")):
                for words in (["append", "x", "--topic"], ["tail", "--topic"], ["get", 1, "--topic"],
                              ["cursor", "list", "--topic"], ["topic", "create", "valid"], ["topic", "delete"]):
                    self.assertIn(message, cluster.run(*words, name, check=2).stderr, words)
            for line in ("tail", "get 1", "cursor list", "cursor get c", "cursor set c 1", "cursor delete c",
                         "tail --cursor c --exec true", "append x --expect-position 2"):
                errors = cluster.run(*line.split(), "--topic", "order", check=6).stderr
                self.assertIn("topic order does not exist\nhint: did you mean orders?", errors, line)
            for line in ("append x --expect-position 2", "append x --topic orders --expect-position 0",
                         "append x --topic orders --expect-position 2 --expect-lsn 2", "tail --with-position",
                         "get 0 --topic orders", "cursor set c 1 --topic orders --hold", "topic create", "topic delete",
                         "cursor set c 1 --topic orders --expect-lsn 0", "cursor set c 1 --expect-position 0"):
                cluster.run(*line.split(), check=2)
            self.assertIn("the limit is 1024", cluster.run("topic", "create", *range(1025), check=2).stderr)
            self.assertEqual(next_positions(cluster), {"orders": 2})
            self.assertEqual(objects(cluster, "cursor", "list"), [])

    @long_tier
    def test_topic_limit_evicts_nothing(self):
        with Cluster(1) as cluster:
            names = [f"{number:05}" for number in range(100_000)]
            for start in range(0, len(names), 1000):
                cluster.run("topic", "create", "-q", *names[start:start + 1000])
            for words in (["topic", "create", "more"], ["append", "--topic", "more", "x"]):
                self.assertRegex(cluster.run(*words, check=7).stderr, "has 100000 topics.*\nhint: raftctl topic delete")
            self.assertEqual(list(next_positions(cluster)), names)
            cluster.run("topic", "delete", names[0], "--yes")
            self.assertEqual(append(cluster, "more", "x"), [1])

    @long_tier
    def test_permissions(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            for name in ("append", "read", "admin"):
                cluster.run("tls", "client", name, "--permissions", name, "--into", cluster.work / name)
            for line, allowed in (("append --topic t x", "append"), ("topic create u", "append"),
                                  ("topic list", "read"), ("tail --topic t", "read"), ("get --topic t 1", "read"),
                                  ("tail --topic t --cursor c --exec true", "read"), ("topic delete t --yes", "admin")):
                for name in sorted({"append", "read"} - {allowed}):
                    done = cluster.run("--credentials", cluster.work / name, *line.split(), check=9)
                    self.assertIn(f"the {allowed} permission", done.stderr, line)
                cluster.run("--credentials", cluster.work / allowed, *line.split())
            self.assertEqual(next_positions(cluster), {"u": 1})

    @long_tier
    def test_trim_advances_only_the_first_position(self):
        with Cluster(1) as cluster:
            append(cluster, "gone", "x", "y")
            interleave(cluster, 2)  # a has the LSNs 3 to 5 and 12 to 14, and b has 9 to 11 and 18 to 20
            for topic, position in (("a", 2), ("b", 4), ("gone", 3)):
                cluster.run("cursor", "set", "c", position, "--topic", topic)
            cluster.run("snapshot", "take")
            self.assertIn("overtake 1 cursor: c (position 2 of a)",
                          cluster.run("trim", "--before", 13, "--dry-run").stdout)
            self.assertEqual(document(cluster, "trim", "--before", 13, "--yes")["overtaken_cursors"],
                             [{"name": "c", "lsn": None, "topic": "a", "position": 2}])
            cluster.run("snapshot", "take")
            cluster.run("restart")
            self.check_topics(cluster, {"a": 7, "b": 7, "gone": 3})
            self.assertEqual(tail(cluster, "gone") + tail(cluster, "gone", "--from", "first"), [])
            remaining = ["a-1-1-z", "a-1-2-z"]
            self.assertEqual(tail(cluster, "a", "--from", "first"), remaining)
            for line in ("get 4", "tail --from 4", "tail --cursor c", "tail --cursor c --exec true",
                         "tail --cursor new --exec true", "cursor set c 4"):
                errors = cluster.run(*line.split(), "--topic", "a", check=6).stderr
                self.assertIn("oldest available position is 5", errors, line)
            self.assertIn("hint: raftctl retention show", cluster.run("get", 1, "--topic", "gone", check=6).stderr)
            until(lambda: objects(cluster, "cursor", "list", "--topic", "a")[0]["trimmed"], "the trimmed cursor")
            for topic in "a", "gone":
                cluster.run("cursor", "set", "new", "first", "--topic", topic)
            self.assertEqual(tail(cluster, "a", "--cursor", "new", "--exec", "cat; echo"), remaining)
            self.assertEqual(tail(cluster, "a", "--cursor", "c", "--exec", "cat; echo", "--skip-trimmed"), remaining)
            self.assertEqual(tail(cluster, "gone", "--cursor", "new", "--exec", "false"), [])
            self.assertEqual(append(cluster, "gone", "--expect-position", 3, "z"), [3])

            cluster.run("snapshot", "take")
            append(cluster, "b", "kept")
            cluster.run("retention", "set", "--records", 1, "--yes")
            until(lambda: tail(cluster, "b") == ["kept"], "the retention policy trims the archives")
            self.check_topics(cluster, {"a": 7, "b": 8, "gone": 4})

    @long_tier
    def test_member_catches_up_from_a_snapshot(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster, keep="0")
            cluster.run("start")
            append(cluster, "deleted", "x")
            away = next(name for name in cluster.names if name != cluster.wait_leader())
            cluster.run("stop", away)
            cluster.run("topic", "delete", "deleted", "--yes")
            for _ in range(3):
                interleave(cluster, 2, record_bytes=200_000)
                cluster.run("snapshot", "take", check=10)  # one member is missing
            cluster.run("cursor", "set", "c", 5, "--topic", "a")
            cluster.run("start", away)
            cluster.run("wait", "caught-up", away, "--timeout", "60s")
            self.assertIn(" snapshot_installed ", (cluster.dir / away / "raftd.log").read_text())
            cluster.run("transfer-leader", away)
            self.assertEqual(append(cluster, "a", "--expect-position", 19, "x"), [19])
            self.assertEqual(cluster.run("cursor", "get", "c", "--topic", "a").stdout, "5\n")
            self.check_topics(cluster, {"a": 20, "b": 19}, away)
            self.assertIn("identical on 3 of 3 members", cluster.run("verify", "--deep").stdout)

    @long_tier
    def test_corrupt_topic_index_is_found_and_repaired(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster, keep="0")
            cluster.run("start")
            for _ in range(2):
                interleave(cluster, 2, record_bytes=200_000)
                cluster.run("snapshot", "take")
            for repairs, finder in enumerate(("verify", "reader"), 1):
                cluster.run("stop", "n1")
                cluster.run("fsck", "n1")
                archive = archives(cluster, "n1")[0]
                intact = archive.read_bytes()
                # The topic rows end at the 8-byte header of the frame whose size is in the footer.
                flip(archive, len(intact) - struct.unpack("<Q", intact[-16:-8])[0] - 8 - 20)
                self.assertIn(archive.name, cluster.run("fsck", "n1", check=8).stdout)
                cluster.run("start", "n1")
                cluster.run("wait", "healthy")
                if finder == "verify":
                    cluster.run("verify", "--deep", check=8)
                else:
                    self.check_topics(cluster, {"a": 13, "b": 13}, "n1")
                until(lambda: (cluster.dir / "n1/raftd.log").read_text().count(f"repaired file=snapshot/{archive.name}")
                      >= repairs, f"the repair of the corruption that the {finder} found")
                self.assertIn("identical on 3 of 3 members", cluster.run("verify", "--deep").stdout)
            self.check_topics(cluster, {"a": 13, "b": 13}, "n1")

    def test_backup_restore_and_recover_keep_topics(self):
        with Cluster(1) as cluster:
            append(cluster, "trimmed", "1", "2")
            append(cluster, "reused", "1")
            cluster.run("snapshot", "take")
            cluster.run("trim", "--before", 4, "--yes")  # removes the commands that created these two topics
            append(cluster, "early", "1")
            cluster.run("topic", "delete", "early", "--yes")
            interleave(cluster, 1)
            append(cluster, "reused", "2")
            point = document(cluster, "append", "the restore point")["last_lsn"]
            cluster.run("snapshot", "save", cluster.work / "early.tar")
            cluster.run("snapshot", "save", "--into", cluster.work / "backup")
            interleave(cluster, 1)
            append(cluster, "reused", "3")
            cluster.run("topic", "delete", "b", "reused", "trimmed", "--yes")
            append(cluster, "reused", "again")
            append(cluster, "late", "1")
            cluster.run("cursor", "set", "c", 2, "--topic", "a")
            for target in ([cluster.work / "backup.tar"], ["--into", cluster.work / "backup"]):
                cluster.run("snapshot", "save", *target)
                cluster.run("snapshot", "verify", target[-1])
            refused = cluster.run("snapshot", "restore", "../backup.tar", "../refused", "--to", point, check=2)
            self.assertRegex(refused.stderr, "lacks 3 topics deleted after the restore point: b, reused.* trimmed. "
                                             "To get a deleted topic, restore an earlier backup")
            append(cluster, "a", "only in the write-ahead log")
            cluster.run("stop")

            at_point, at_end = {"a": 4}, {"a": 7, "late": 2, "reused": 2}
            cases = ((["snapshot", "restore", "backup.tar"], [], at_end),
                     (["snapshot", "restore", "backup"], [], at_end),
                     (["snapshot", "restore", "backup.tar"], ["--to", point, "--yes"], at_point),
                     (["snapshot", "restore", "backup"], ["--to", point, "--yes"], at_point),
                     (["snapshot", "restore", "early.tar"], ["--to", point],
                      {"a": 4, "b": 4, "reused": 3, "trimmed": 3}),
                     (["recover", "--force-new-cluster", "demo/n1/data", "--into"], ["--yes"], {**at_end, "a": 8}))
            for number, (command, flags, expected) in enumerate(cases):
                with self.subTest(command=command, flags=flags):
                    cluster.dir = cluster.work / f"new{number}"
                    ports = [] if "recover" in command else ["--base-port", BASE_PORT + 10 * (number + 1)]
                    raftctl(*command, cluster.dir, *flags, *ports, cwd=cluster.work)
                    cluster.run("start")
                    self.check_topics(cluster, expected)
                    self.assertEqual([c["position"] for c in objects(cluster, "cursor", "list")],
                                     [] if "--to" in flags else [2])
                    for topic, position in {**expected, "fresh": 1}.items():
                        self.assertEqual(append(cluster, topic, "--expect-position", position, "next"), [position])
                    cluster.run("snapshot", "take")
                    self.check_topics(cluster, {"fresh": 2, **{topic: end + 1 for topic, end in expected.items()}})
                    cluster.run("stop")
                    cluster.run("fsck", "n1")


if __name__ == "__main__":
    main()
