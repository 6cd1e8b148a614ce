"""Tests that a stopping leader transfers leadership first, so that no append fails."""

import unittest

from tests.harness.cluster import Cluster, Load, main, verify
from tests.harness.tiers import fast_tier


def current_log(cluster, name):
    """Returns the lines of a member's log file since its last start."""
    lines = (cluster.dir / name / "raftd.log").read_text().splitlines()
    starts = [n for n, line in enumerate(lines) if " recovered " in line]
    return lines[starts[-1]:]


def log_lines_of(cluster, name, event):
    return [line for line in current_log(cluster, name) if f" {event} " in line]


class GracefulStop(unittest.TestCase):
    def appends_never_fail(self, cluster, load):
        load.finish()
        self.assertEqual(load.unknown(), 0)
        self.assertEqual([writer.sessions for writer in load.writers], [1] * len(load.writers),
                         "a raftctl append exited early")
        self.assertGreater(verify(cluster, load.writers), 0)

    def test_leader_transfers_leadership_under_load(self):
        with Cluster(3) as cluster, Load(cluster) as load:
            load.progress()
            for _ in range(5):
                old = cluster.wait_leader()
                cluster.run("stop", old)
                self.assertEqual(len(log_lines_of(cluster, old, "leadership_transferred")), 1,
                                 current_log(cluster, old)[-5:])
                load.progress()
                cluster.run("start", old)
            self.appends_never_fail(cluster, load)

    @fast_tier
    def test_rolling_restart_waits_until_the_member_follows_the_leader(self):
        """The leader's last contact with the old process is recent, but says nothing about the new process."""
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "debug", faults=True)
                cluster.configure(name, "raft", election_timeout="6s")
            cluster.run("start", "--timeout", "30s")
            cluster.run("wait", "healthy")
            leader = cluster.wait_leader()
            follower = next(name for name in cluster.names if name != leader)
            cluster.run("fault", "drop", leader, "100", "--to", follower)
            done = cluster.run("restart", "--rolling", follower, "--timeout", "2s", check=False)
            self.assertIn(done.returncode, (4, 10), done.stderr)

    def test_rolling_restart_under_load_fails_no_append(self):
        with Cluster(3) as cluster, Load(cluster) as load:
            load.progress()
            cluster.run("restart", "--rolling", timeout=120)
            load.progress()
            cluster.run("restart", "--rolling", timeout=120)
            load.progress()
            self.appends_never_fail(cluster, load)

    def test_stopping_all_members_skips_transfer(self):
        with Cluster(3) as cluster:
            for _ in range(5):
                cluster.wait_leader()
                cluster.run("stop")
                for name in cluster.names:
                    self.assertEqual(log_lines_of(cluster, name, "leadership_transferred"), [])
                    lines = current_log(cluster, name)
                    stopping = next(n for n, line in enumerate(lines) if " stopping " in line)
                    self.assertFalse([line for line in lines[stopping:] if " became_leader " in line], name)
                cluster.run("start")

    def test_single_member_stops_without_transfer(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("stop")
            self.assertEqual(log_lines_of(cluster, "n1", "leadership_transferred"), [])


if __name__ == "__main__":
    main()
