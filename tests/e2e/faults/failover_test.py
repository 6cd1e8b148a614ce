"""Tests that `raftctl bench failover` reports consistent results, loses no records, and leaves the cluster healthy. The
measured times are printed but never compared with a limit."""

import json
import sys
import unittest

from tests.harness.cluster import Cluster, main

TIMES = 3


class Failover(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3, start=False).__enter__()
        self.addCleanup(self.cluster.__exit__, None, None, None)
        for name in self.cluster.names:
            self.cluster.configure(name, "raft", election_timeout="300ms", heartbeat_interval="30ms")
        self.cluster.run("start")
        self.cluster.run("wait", "healthy")

    def test_measures_silent_failure_kill_and_transfer(self):
        times = ("--silent", TIMES, "--kills", TIMES, "--transfers", TIMES)
        found = json.loads(self.cluster.run("bench", "failover", "--yes", *times, "--rate", 200, "-o", "json",
                                            timeout=180).stdout)
        self.assertEqual((found["election_timeout_ms"], found["refused"], found["unknown"]), (300, 0, 0))
        for method in ("silent", "killed", "transfer"):
            numbers = found[method]
            self.assertEqual((numbers["count"], len(numbers["each_ms"])), (TIMES, TIMES))
            self.assertLessEqual(numbers["p50_t"], numbers["p90_t"])
            self.assertLessEqual(numbers["p90_t"], numbers["max_t"])
            self.assertAlmostEqual(max(item["ms"] for item in numbers["each_ms"]) / 300, numbers["max_t"], places=3)
        print({mode: found[mode]["p50_t"] for mode in ("silent", "killed", "transfer")}, file=sys.stderr)
        # Every acknowledged append is in the log, and all members are running again.
        self.cluster.run("wait", "healthy")
        self.assertGreaterEqual(self.cluster.status()["commit_lsn"], found["committed"])
        for name in self.cluster.names:
            self.assertTrue(self.cluster.alive(name), name)

    def test_requires_all_members_valid_flags_and_confirmation(self):
        removed = next(name for name in self.cluster.names if name != self.cluster.wait_leader())
        self.cluster.run("stop", removed)
        done = self.cluster.run("bench", "failover", "--yes", "--timeout", "1s", check=10)
        self.assertIn("all members must be up and connected", done.stderr)
        self.cluster.run("start", removed)
        self.cluster.run("bench", "failover", "--rate", "0", check=2)
        before = self.cluster.run("tail").stdout
        self.assertIn("--yes", self.cluster.run("bench", "failover", check=2).stderr)
        self.assertEqual(self.cluster.run("tail").stdout, before)


if __name__ == "__main__":
    main()
