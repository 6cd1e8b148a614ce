"""Tests tails that read from disk during appends or start in the future, and the commit LSN of an idle cluster."""

import re
import select
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, long_tier, main, until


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

    @long_tier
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


if __name__ == "__main__":
    main()
