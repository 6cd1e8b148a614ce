"""Tests that appends continue, and that none is lost or left with an unknown outcome, when the leader is paused, is
killed or transfers leadership."""

import signal
import unittest

from tests.harness.cluster import Cluster, Load, SteadyWriter, main, verify

TIMES = 3


class Failover(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(3, start=False))
        for name in self.cluster.names:
            self.cluster.configure(name, "raft", election_timeout="300ms", heartbeat_interval="30ms")
        self.cluster.run("start")
        self.cluster.run("wait", "healthy")

    def pause(self, leader, load):
        self.cluster.signal(leader, signal.SIGSTOP)
        try:
            self.cluster.wait_leader(other_than=leader)
            load.progress()
        finally:
            self.cluster.signal(leader, signal.SIGCONT)

    def kill(self, leader, load):
        self.cluster.kill(leader)
        self.cluster.wait_leader(other_than=leader)
        load.progress()
        self.cluster.run("start", leader)

    def transfer(self, leader, load):
        self.cluster.run("transfer-leader", next(name for name in self.cluster.names if name != leader))
        load.progress()

    def test_appends_survive_silent_failure_kill_and_transfer(self):
        with Load(self.cluster, writer_type=SteadyWriter) as load:
            load.progress()
            for replace_leader in (self.pause, self.kill, self.transfer) * TIMES:
                replace_leader(self.cluster.wait_leader(), load)
                self.cluster.run("wait", "healthy")
            load.finish()
        self.assertEqual(load.unknown(), 0)
        verify(self.cluster, load.writers)


if __name__ == "__main__":
    main()
