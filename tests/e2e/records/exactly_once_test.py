"""Tests exactly-once appends end to end: automatic retries, leader failures under deep pipelines, resuming an input
after the appending process is killed, and resolving unknown outcomes."""

import json
import re
import signal
import subprocess
import threading
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.tiers import fast_tier, long_tier


def popen(cluster, *arguments, **options):
    return subprocess.Popen(["raftctl", *map(str, arguments)], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)


class Producer(threading.Thread):
    """Feeds `NAME-1`, `NAME-2`, ... to `raftctl append` until stopped: at full speed while `flood` is set, to fill the
    pipeline, and slowly otherwise, to keep the log small. If raftctl exits early, resolves the unknown outcomes and
    starts another raftctl after the last committed record."""

    def __init__(self, cluster, name, flood):
        super().__init__(daemon=True)
        self.cluster, self.name_, self.flood = cluster, name, flood
        self.acknowledged = 0  # a count suffices, because acknowledgments arrive in order
        self.restarts = self.unknown_count = 0
        self.failure = None
        self.stopping = threading.Event()

    def run(self):
        try:
            begin = 1
            while begin is not None:
                begin = self._session(begin)
        except Exception as error:  # reported by the test's main thread
            self.failure = repr(error)

    def _feed(self, stdin, begin):
        try:
            number = flood_start = begin
            while not self.stopping.is_set():
                stdin.write("".join(f"{self.name_}-{i}\n" for i in range(number, number + 60)))
                stdin.flush()
                number += 60
                if not self.flood.is_set():
                    self.flood.wait(0.1)
                    flood_start = number
                elif number - flood_start > 20_000:  # The log must stay small even if the test is slow to end a flood.
                    self.stopping.wait(0.1)
            stdin.close()
        except (BrokenPipeError, ValueError):
            pass

    def _session(self, begin):
        """Runs one raftctl. Returns the number of the next record to send, or None when finished."""
        process = popen(self.cluster, "append", "-q", "--batch", 3, "--in-flight", 256, "--timeout", "30s")
        feeder = threading.Thread(target=self._feed, args=(process.stdin, begin), daemon=True)
        feeder.start()
        for line in process.stdout:
            if not line.strip().isdigit():
                raise AssertionError(f"{self.name_}: printed {line!r}")
            self.acknowledged += 1
        errors = process.stderr.read()
        code = process.wait(TIMEOUT)
        process.stdout.close()
        process.stderr.close()
        feeder.join(TIMEOUT)
        if code == 0:
            return None
        if code not in (3, 4, 5):
            raise AssertionError(f"{self.name_}: append exited with code {code}: {errors}")
        self.restarts += 1
        if code == 5:
            self._resolve(errors)
        own = [r for _, r in self.cluster.records(self.cluster.wait_leader()) if r.startswith(self.name_ + "-")]
        self.acknowledged = len(own)
        return None if self.stopping.is_set() else len(own) + 1

    def _resolve(self, errors):
        """Resolves each unknown sequence number in `errors` as either committed or never committed."""
        found = re.search(r"producer (\d+), sequences? (\d+)(?: to (\d+))?", errors)
        if not found:
            raise AssertionError(f"{self.name_}: an unknown outcome without a sequence number: {errors}")
        producer, first, last = found[1], int(found[2]), int(found[3] or found[2])
        for sequence in range(first, last + 1):
            self.unknown_count += 1
            done = self.cluster.run("append", "--resolve", f"{producer}:{sequence}", "--timeout", "30s", check=False)
            if done.returncode not in (0, 6):
                raise AssertionError(f"{self.name_}: {producer}:{sequence} is unresolved: {done.stdout}{done.stderr}")


class Repeated:
    """Counts the deduplicated retries on all members, across restarts."""

    def __init__(self, cluster):
        self.cluster, self.count = cluster, 0
        self.seen = dict.fromkeys(cluster.names, 0)

    def poll(self):
        for name in self.cluster.names:
            now = counters(self.cluster, name)["appends_repeated"]
            self.count += now - self.seen[name]
            self.seen[name] = now

    def forget(self, name):
        """Records that the member was killed, which resets its counter."""
        self.seen[name] = 0


class ExactlyOnce(unittest.TestCase):
    @fast_tier
    def test_two_pipelines_survive_three_leader_failures(self):
        self.kill_leaders(kills=3, pipelines=2)

    @long_tier
    def test_eight_pipelines_survive_twenty_leader_failures(self):
        repeated = self.kill_leaders(kills=20, pipelines=8)
        self.assertGreater(repeated, 0, "no retry was a duplicate, so deduplication was not tested")

    def kill_leaders(self, kills, pipelines):
        """Checks that each record is in the log once and in order. Returns the number of deduplicated retries."""
        with Cluster(3) as cluster:
            flood = threading.Event()
            producers = [Producer(cluster, f"p{i + 1}", flood) for i in range(pipelines)]
            for producer in producers:
                producer.start()
            repeated = Repeated(cluster)

            def progress(records):
                marks = [p.acknowledged + records for p in producers]
                until(lambda: any(p.failure for p in producers) or
                      all(p.acknowledged >= mark for p, mark in zip(producers, marks)), "progress of all producers")
                self.assertEqual([p.failure for p in producers if p.failure], [])

            for _ in range(kills):
                dead = cluster.wait_leader()
                repeated.poll()
                flood.set()
                progress(300)  # fills the pipelines
                cluster.kill(dead)
                flood.clear()
                repeated.forget(dead)
                progress(20)  # the cluster must make progress without the killed member
                cluster.run("start", dead)
            repeated.poll()
            cluster.run("wait", "healthy")
            for producer in producers:
                producer.stopping.set()
            for producer in producers:
                producer.join(TIMEOUT)
                self.assertFalse(producer.is_alive(), producer.name_)
            self.assertEqual([p.failure for p in producers if p.failure], [])
            streams = [cluster.records(name) for name in cluster.names]
            self.assertEqual(streams[0], streams[1])
            self.assertEqual(streams[0], streams[2])
            for producer in producers:
                own = [record for _, record in streams[0] if record.startswith(producer.name_ + "-")]
                self.assertEqual(own, [f"{producer.name_}-{i}" for i in range(1, len(own) + 1)])
                self.assertEqual(len(own), producer.acknowledged)
            print(f"{kills} leaders killed under {pipelines} producers: {len(streams[0])} records, each once; "
                  f"{sum(p.restarts for p in producers)} appenders exited early, "
                  f"{sum(p.unknown_count for p in producers)} unknown outcomes, all resolved; "
                  f"{repeated.count} retries deduplicated")
            return repeated.count

    @fast_tier
    def test_newer_producer_fences_older_with_same_name(self):
        with Cluster(3) as cluster:
            older = popen(cluster, "append", "--producer", "job")
            older.stdin.write("old-1\nold-2\n")
            older.stdin.flush()
            self.assertEqual(older.stdout.readline(), "1\n")
            self.assertEqual(older.stdout.readline(), "2\n")
            newer = cluster.run("append", "--producer", "job", stdin="new-1\n")
            self.assertEqual(newer.stdout, "3\n")
            self.assertIn("has already appended 2 records", newer.stderr)
            out, errors = older.communicate("old-3\n", TIMEOUT)
            self.assertEqual((older.returncode, out), (7, ""), errors)
            self.assertIn("fenced", errors)
            cluster.run("append", "--producer", "job", stdin="new-2\n")
            self.assertEqual([r for _, r in cluster.records("n1")], ["old-1", "old-2", "new-1", "new-2"])

    @fast_tier
    def test_an_input_is_resumed_after_kill_9_of_the_appender(self):
        with Cluster(3) as cluster:
            lines = [f"line {i}" for i in range(1, 60001)]
            (cluster.dir / "input").write_text("\n".join(lines) + "\n")
            command = ("append", "--producer", "load", "--resume", "--file", "input", "--batch", 7, "--in-flight", 64)
            kills = 0
            for length in (1, 300, 2000, 5000):
                process = popen(cluster, *command)
                output = process.stderr.readline()
                self.assertIn("resuming load at input line ", output)
                for _ in range(length):
                    process.stdout.readline()
                process.kill()
                kills += process.wait(TIMEOUT) == -signal.SIGKILL
                process.communicate()
            self.assertGreaterEqual(kills, 3)
            last = cluster.run(*command)
            begin = int(re.search(r"line (\d+)", last.stderr)[1])
            self.assertEqual(len(last.stdout.split()), len(lines) - begin + 1)
            self.assertEqual([r for _, r in cluster.records("n2")], lines)
            self.assertEqual(cluster.run(*command).stdout, "")  # the entire input is already appended
            print(f"{len(lines)} lines, the appender killed {kills} times, no duplicates; last resumed at line {begin}")

    def test_resume_rejects_different_input(self):
        def lines(day, count):
            return "".join(f"{day} {i}\n" for i in range(1, count + 1))

        with Cluster(1) as cluster:
            command = ("append", "--producer", "nightly", "--resume")
            cluster.run(*command, stdin=lines("monday", 1000))
            short = cluster.run(*command, stdin=lines("tuesday", 900), check=2)
            self.assertIn("ends after 900 records, but nightly has already appended 1000", short.stderr)
            other = cluster.run(*command, stdin=lines("tuesday", 1200), check=2)
            self.assertIn("nothing was appended", other.stderr)
            self.assertEqual(cluster.run(*command, stdin=lines("monday", 1000)).stdout, "")
            self.assertEqual(cluster.run(*command, stdin=lines("monday", 1001)).stdout, "1001\n")
            self.assertEqual(len(cluster.records("n1")), 1001)

    def test_resume_holds_back_an_unfinished_record(self):
        with Cluster(1) as cluster:
            file = cluster.dir / "growing"
            for form, end in (("lines", "\n"), ("nul", "\0")):
                command = ("append", "--topic", form, "--producer", form, "--format", form, "--file", file)
                file.write_text(f"one{end}two{end}thr")
                self.assertEqual(cluster.run(*command, "--resume", check=2).stdout, "1\n2\n")
                file.write_text(f"one{end}two{end}three")
                hint = cluster.run(*command, "--resume", check=2).stderr.rpartition(": ")[2]
                subprocess.run(hint, shell=True, check=True)
                self.assertEqual(cluster.run(*command, "--resume").stdout, "3\n")
                self.assertEqual(cluster.run("tail", "--topic", form).stdout, "one\ntwo\nthree\n")

            # The last record needs no delimiter if it is already committed, or if the format has none.
            cluster.run("append", "--producer", "whole", stdin="one\ntwo")
            self.assertEqual(cluster.run("append", "--producer", "whole", "--resume", stdin="one\ntwo").stdout, "")
            cluster.run("append", "--producer", "raw", "--resume", "--format", "raw", stdin="one\ntwo")

    def test_a_conditional_append_can_be_resumed(self):
        with Cluster(1) as cluster:
            for name, flags in (("log", ["--expect-lsn"]), ("topic", ["--topic", "t", "--expect-position"])):
                command = ("append", "--producer", name, "--resume", "--batch", 1, *flags)
                cluster.run(*command, 1, "a", "b")
                cluster.run("append", *flags[:-1], "from another writer")
                self.assertEqual(cluster.run(*command, 1, "a", "b", "c").stdout, "4\n")
                # The producer's records do not start at these numbers, so the condition applies to the next record.
                for wrong in (3, 9):
                    cluster.run(*command, wrong, "a", "b", "c", "d", check=7)
                self.assertEqual(cluster.run(*command, 5, "a", "b", "c", "d").stdout, "5\n")
            cluster.run("snapshot", "take")
            cluster.run("restart")
            self.assertEqual(cluster.run(*command, 1, "a", "b", "c", "d", "e").stdout, "6\n")

    def test_an_open_pipe_with_too_few_records_is_reported(self):
        with Cluster(1) as cluster:
            command = ("append", "--producer", "job", "--resume")
            cluster.run(*command, "a", "b", "c")
            with popen(cluster, *command, "--timeout", "1h") as slow:
                watchdog = threading.Timer(TIMEOUT, slow.kill)
                watchdog.start()
                self.addCleanup(watchdog.cancel)
                self.assertIn("resuming job", slow.stderr.readline())
                self.assertIn("the input has only 0 records, but job has already appended 3", slow.stderr.readline())
                self.assertEqual(slow.communicate("a\nb\nc\nd\n")[0], "4\n")
            with popen(cluster, *command, "-q", "--timeout", "3s") as rotated:
                print("first line of the new file", file=rotated.stdin, flush=True)
                self.assertEqual(rotated.wait(TIMEOUT), 2)
                self.assertIn("after 1 record, but job has already appended 4", rotated.stderr.read())
            self.assertEqual(len(cluster.records("n1")), 4)

    def test_resolve_treats_number_as_producer_id(self):
        with Cluster(1) as cluster:
            process = popen(cluster, "append", "-o", "jsonl")
            process.stdin.write("one\n")
            process.stdin.flush()
            number = json.loads(process.stdout.readline())["producer"]
            process.kill()
            process.communicate()
            cluster.run("append", "--producer", number, "--batch", 1, "a", "b", "c")
            self.assertIn("aborted", cluster.run("append", "--resolve", f"{number}:3", check=6).stdout)
            cluster.run("append", "--producer", 20261220, "a")
            named = cluster.run("append", "--resolve", "20261220:1", check=2)
            hint = re.search(r"hint: raftctl (append --resolve \S+)", named.stderr)[1].split()
            self.assertEqual(cluster.run(*hint).stdout, "committed at LSN 5\n")

    def test_unknown_outcome_can_be_resolved(self):
        with Cluster(3) as cluster:
            cluster.run("append", "before")
            leader = cluster.wait_leader()
            others = [name for name in cluster.names if name != leader]
            # The entry reaches only the leader, and the client times out before the leader steps down.
            for name in others:
                cluster.signal(name, signal.SIGSTOP)
            try:
                done = cluster.run("append", "--producer", "job", "--timeout", "700ms", "doubted", check=False)
                plain = cluster.run("append", "--timeout", "700ms", "x", check=False)
            finally:
                for name in others:
                    cluster.signal(name, signal.SIGCONT)
            # The producer could not be registered, so no record was sent.
            self.assertIn(done.returncode, (3, 4), done.stderr)
            self.assertIn(plain.returncode, (3, 4), plain.stderr)
            cluster.run("append", "between")  # waits for a leader
            process = popen(cluster, "append", "--timeout", "700ms")
            process.stdin.write("first\n")
            process.stdin.flush()
            process.stdout.readline()
            leader = cluster.wait_leader()
            others = [name for name in cluster.names if name != leader]
            for name in others:
                cluster.signal(name, signal.SIGSTOP)
            try:
                _, errors = process.communicate("second\n", TIMEOUT)
            finally:
                for name in others:
                    cluster.signal(name, signal.SIGCONT)
            self.assertEqual(process.returncode, 5, errors)
            requested = re.search(r"--resolve (\d+:\S+)", errors)[1]
            response = json.loads(cluster.run("append", "--resolve", requested, "-o", "json", check=False).stdout)
            self.assertIn(response["outcome"], ("committed", "aborted"))
            present = "second" in [r for _, r in cluster.records(cluster.wait_leader())]
            self.assertEqual(present, response["outcome"] == "committed")
            again = cluster.run("append", "--resolve", requested, check=0 if present else 6)
            self.assertTrue(again.stdout.startswith("committed at LSN" if present else "aborted"), again.stdout)
            self.assertEqual(present, "second" in [r for _, r in cluster.records("n1")])

    def test_resolve_reports_each_outcome(self):
        with Cluster(3) as cluster:
            cluster.run("append", "--producer", "job", "a", "b")
            self.assertEqual(cluster.run("append", "--resolve", "job:1").stdout, "committed at LSNs 1 to 2\n")
            self.assertEqual(cluster.run("append", "--resolve", "job:2", check=5).stdout.split(":")[0], "pending")
            cluster.run("append", "--resolve", "nobody:1", check=6)
            cluster.run("append", "--resolve", "nonsense", check=2)
            line = json.loads(cluster.run("append", "-o", "jsonl", "c").stdout)
            self.assertEqual((line["lsn"], line["sequence"], line["repeated"]), (3, 1, False))
            # A clean exit closes the anonymous producer, so the cluster forgets its batches.
            removed = cluster.run("append", "--resolve", f"{line['producer']}:1", check=5)
            self.assertIn("forgotten", removed.stdout)
            cluster.run("append", "--resume", check=2)
            self.assertNotIn("producer", json.loads(cluster.run("append", "--no-producer", "-o", "jsonl", "d").stdout))

    @fast_tier
    def test_expect_lsn_rejects_mismatch(self):
        with Cluster(3) as cluster:
            self.assertEqual(cluster.run("append", "--expect-lsn", 1, "a", "b").stdout, "1\n2\n")
            done = cluster.run("append", "--expect-lsn", 2, "c", check=7)
            self.assertIn("the next LSN is 3, not 2", done.stderr)
            hint = re.search(r"hint: raftctl (.*)", done.stderr)[1].split()
            self.assertEqual(cluster.run(*hint).stdout, "b\n")
            self.assertEqual(cluster.run("append", "--expect-lsn", 3, "c").stdout, "3\n")
            error = json.loads(cluster.run("append", "--expect-lsn", 9, "-o", "json", "d", check=7).stdout)
            self.assertEqual(error["error"]["exit"], 7)
            # The condition applies to the first batch. If it fails, no later batch is committed.
            many = "".join(f"{i}\n" for i in range(500))
            cluster.run("append", "--expect-lsn", 77, "--batch", 1, stdin=many, check=7)
            self.assertEqual(len(cluster.records("n1")), 3)
            cluster.run("append", "--expect-lsn", 4, "--batch", 1, "--no-producer", stdin=many)
            self.assertEqual(len(cluster.records("n1")), 503)

    def test_racing_conditional_appends_have_one_winner_per_lsn(self):
        with Cluster(3) as cluster:
            won = []

            def race(name):
                for lsn in range(1, 31):
                    if raftctl("append", "--expect-lsn", lsn, f"{name}-{lsn}", cwd=cluster.dir,
                               check=False).returncode == 0:
                        won.append(lsn)

            racers = [threading.Thread(target=race, args=(f"r{i}",)) for i in range(3)]
            for racer in racers:
                racer.start()
            for racer in racers:
                racer.join()
            self.assertEqual(sorted(won), list(range(1, len(won) + 1)))
            self.assertEqual(len(cluster.records("n1")), len(won))


def counters(cluster, name):
    dump = cluster.run("debug", "dump", name).stdout
    return {key: int(value) for key, value in re.findall(r"^(\w+)=(\d+)$", dump, re.M)}


if __name__ == "__main__":
    main()
