"""Tests tails that read from disk during appends or start in the future, and the commit LSN of an idle cluster."""

import re
import select
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, main, until
from tests.harness.tiers import fast_tier


class Tail(unittest.TestCase):
    def test_last_n_from_disk_returns_exactly_n_during_appends(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "log", buffer_bytes="1MiB", record_bytes_max="64KiB")
            cluster.run("start")
            cluster.run("append", stdin="".join(f"{n}:{'x' * 1000}\n" for n in range(6000)))
            with Load(cluster) as load:
                load.progress()
                for name in cluster.names * 10:
                    lines = cluster.run("tail", "-n", 3000, "--with-lsn", "--member", name).stdout.splitlines()
                    self.assertEqual(len(lines), 3000)
                    lsns = [int(line.split()[0]) for line in lines]
                    self.assertEqual(lsns, list(range(lsns[0], lsns[0] + 3000)))
                load.finish()

    def test_a_tail_from_the_future_is_not_sent_earlier_records(self):
        with Cluster(1) as cluster:
            def read_metric(name):
                found = re.search(rf"^raftd_{name}{{.*}} (\d+)$", cluster.run("debug", "metrics").stdout, re.M)
                return int(found[1])

            def follow(start):
                tail = self.enterContext(subprocess.Popen(
                    ["raftctl", "tail", "-f", "--from", start, "--count", "1", "--with-lsn"], cwd=cluster.dir,
                    env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
                self.addCleanup(tail.kill)
                return tail

            by_lsn, _ = follow("103"), follow("@2200-01-01T00:00Z")
            self.assertIn("waiting for LSN 103", by_lsn.stderr.readline())
            until(lambda: read_metric("tails") == 2, "both tails")
            cluster.run("append", "--batch", 1, stdin="early\n" * 100)
            self.assertEqual(read_metric("tail_bytes_total"), 0)
            # Neither a trim nor a reconnect before the requested record affects the tail.
            cluster.run("trim", "--before", 101, "--yes")
            cluster.run("restart")
            until(lambda: read_metric("tails") == 2, "both tails again")
            cluster.run("append", "a", "b", "wanted", "d")
            self.assertEqual(by_lsn.communicate(timeout=TIMEOUT)[0], "103\twanted\n")

    def test_a_tail_from_the_end_waits_until_a_member_knows_the_end(self):
        with Cluster(3, gateways=0) as cluster:
            for record in "abc":
                cluster.run("append", record)
            # After a crash, a member cannot report the end until there is a leader.
            cluster.kill(*cluster.names)
            cluster.run("start", "n1", "--timeout", "1s", check=False)
            until(lambda: cluster.run("tail", "--stale", check=False).returncode == 0, "n1 responds")
            reader = subprocess.Popen(["raftctl", "tail", "-f", "-n", "0", "--timeout", "2s"], cwd=cluster.dir,
                                      env=ENVIRONMENT, text=True, stdout=subprocess.PIPE)
            self.enterContext(reader)
            self.addCleanup(reader.kill)
            with self.assertRaises(subprocess.TimeoutExpired):
                reader.wait(5)
            cluster.run("start")
            until(lambda: cluster.run("append", "new") and select.select([reader.stdout], [], [], 0)[0], "a record")
            self.assertIn("new\n", reader.stdout)

    def test_idle_members_report_same_commit_lsn(self):
        with Cluster(3) as cluster:
            cluster.run("append", "one", "two")

            def equal():
                return {member["commit_lsn"] for member in cluster.status()["members"]} == {2}
            until(equal, "the same commit LSN on all members")
            for _ in range(20):
                self.assertTrue(equal())


class Gaps(unittest.TestCase):
    """Reads a log in which the deletion of a topic has left gaps at the LSNs 2, 3 and 5."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1, gateways=0))
        cls.cluster.run("append", "a")
        cls.cluster.run("append", "--topic", "gone", "x", "y")
        cls.cluster.run("append", "--topic", "stays", "b")
        cls.cluster.run("append", "--topic", "gone", "z")
        cls.cluster.run("append", "c")
        cls.cluster.run("topic", "delete", "gone", "--erase", "--yes", "--timeout", "50s")

    def read_cursor(self, name):
        return int(self.cluster.run("cursor", "get", name).stdout)

    @fast_tier
    def test_tail_skips_gaps_and_warns_once(self):
        for flags, records, gaps in [("--from first", "a b c", ["2"]), ("--from 3", "b c", ["3"]),
                                     ("--from 4 --to 5", "b", ["5"]), ("--from 2 --to 3", "", ["2"]),
                                     ("-n 2", "b c", ["5"]), ("-n 2 --to 5", "a b", ["2"]), ("-n 9", "a b c", ["2"]),
                                     ("-n 0", "", []), ("--from 1 --to 1", "a", []), ("--from 6", "c", []),
                                     ("--from first --count 1", "a", [])]:
            done = self.cluster.run("tail", *flags.split())
            self.assertEqual(done.stdout.split(), records.split(), flags)
            self.assertEqual(re.findall(r"warning: skipping LSN (\d+)", done.stderr), gaps, flags)

    def test_cursor_stops_at_a_gap_unless_gaps_are_allowed(self):
        # Only --exec advances a cursor.
        for name, flags, at_gap, rest, at_end in [("printing", [], 1, "a\nb\nc\n", 1),
                                                  ("executing", ["--exec", "cat; echo"], 2, "b\nc\n", 7)]:
            self.cluster.run("cursor", "set", name, 1)
            stopped = self.cluster.run("tail", "--cursor", name, *flags, check=6)
            self.assertEqual((stopped.stdout, self.read_cursor(name)), ("a\n", at_gap), name)
            self.assertIn("hint: add --allow-gaps", stopped.stderr, name)
            continued = self.cluster.run("tail", "--cursor", name, "--allow-gaps", *flags)
            self.assertEqual((continued.stdout, self.read_cursor(name)), (rest, at_end), name)
            self.assertIn("warning: skipping LSN 2 ", continued.stderr, name)

    def test_allow_gaps_is_refused_where_it_has_no_effect(self):
        self.cluster.run("tail", "--allow-gaps", check=2)
        self.cluster.run("tail", "--cursor", "c", "--topic", "stays", "--allow-gaps", check=2)

    def test_get_in_a_gap_fails_and_its_hint_finds_the_next_record(self):
        for lsn, following in (2, ["4", "b"]), (3, ["4", "b"]), (5, ["6", "c"]):
            missing = self.cluster.run("get", lsn, check=6)
            self.assertEqual(missing.stdout, "")
            hint = re.search("hint: raftctl (.*)", missing.stderr)[1]
            self.assertEqual(self.cluster.run(*hint.split()).stdout.split(), following)
        self.assertEqual(self.cluster.run("get", 4).stdout, "b")


if __name__ == "__main__":
    main()
