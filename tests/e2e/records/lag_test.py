"""Tests `wait caught-up` and `--max-lag` with a lagging member."""

import signal
import unittest

from tests.harness.cluster import EXPIRING, IMPATIENT, Cluster, main, until


class CaughtUp(unittest.TestCase):
    def test_member_one_record_behind_is_not_caught_up(self):
        with Cluster(3) as cluster:
            follower = next(name for name in cluster.names if name != cluster.wait_leader())
            cluster.signal(follower, signal.SIGSTOP)
            try:
                cluster.run("append", "one")
                cluster.run("wait", "caught-up", follower, *EXPIRING, check=4)
            finally:
                cluster.signal(follower, signal.SIGCONT)
            cluster.run("wait", "caught-up", follower)


class MaxLag(unittest.TestCase):
    def test_member_without_quorum_rejects_read(self):
        with Cluster(3, election_timeout=IMPATIENT) as cluster:
            cluster.run("append", "one")
            follower = next(name for name in cluster.names if name != cluster.wait_leader())
            local = ("--member", follower, "--stale")
            cluster.run("wait", "caught-up", follower)
            self.assertEqual(cluster.run("tail", *local, "--max-lag", "5s").stdout, "one\n")
            self.assertEqual(cluster.run("get", "1", *local, "--max-lag", "5s").stdout, "one")
            for name in cluster.names:
                if name != follower:
                    cluster.signal(name, signal.SIGSTOP)
            try:
                flags = (*local, "--max-lag", "200ms", "--timeout", "3s")
                # The reads above confirmed that the member is current, which remains valid for 200 ms.
                done = until(lambda: (done := cluster.run("tail", *flags, check=False)).returncode == 4 and done,
                             "a rejected read")
                self.assertIn("cannot confirm that it is at most 200 ms behind", done.stderr)
                self.assertEqual(done.stdout, "")
                cluster.run("get", "1", *flags, check=4)
                self.assertEqual(cluster.run("tail", *local).stdout, "one\n")  # without --max-lag, stale reads succeed
            finally:
                for name in cluster.names:
                    cluster.signal(name, signal.SIGCONT)
            cluster.wait_leader()
            self.assertEqual(cluster.run("tail", *local, "--max-lag", "5s").stdout, "one\n")

    def test_invalid_flags_are_rejected(self):
        with Cluster(1) as cluster:
            self.assertIn("--stale", cluster.run("tail", "--max-lag", "1s", check=2).stderr)
            cluster.run("tail", "-f", "--stale", "--max-lag", "1s", check=2)
            cluster.run("get", "1", "--max-lag", "1s", check=2)
            cluster.run("tail", "--stale", "--max-lag", "5", check=2)  # no unit


if __name__ == "__main__":
    main()
