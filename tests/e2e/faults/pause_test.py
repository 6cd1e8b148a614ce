"""Pauses members with SIGSTOP. The others must continue, and a resumed member must catch up without causing harm."""

import signal
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, IMPATIENT, Cluster, Load, main, until, verify
from tests.harness.tiers import fast_tier


class Pause(unittest.TestCase):
    def paused(self, cluster, load, name):
        cluster.signal(name, signal.SIGSTOP)
        try:
            load.progress(50)
        finally:
            cluster.signal(name, signal.SIGCONT)

    @fast_tier
    def test_appends_continue_while_one_of_three_is_paused(self):
        with Cluster(3, election_timeout=IMPATIENT) as cluster, Load(cluster) as load:
            for _ in range(3):
                load.progress()
                self.paused(cluster, load, cluster.wait_leader())
                leader = cluster.wait_leader()
                self.paused(cluster, load, next(name for name in cluster.names if name != leader))
            cluster.run("wait", "healthy")
            load.finish()
            verify(cluster, load.writers)

    def test_following_readers_spread_and_leave_a_paused_member(self):
        """With the long timeout, a reader that waited for it would fail the test."""
        with Cluster(3, election_timeout=IMPATIENT) as cluster:
            cluster.run("append", "start")
            outputs = [cluster.work / f"reader{i}" for i in range(20)]
            readers = []
            for output in outputs:
                with output.open("w") as file:
                    readers.append(subprocess.Popen(["raftctl", "tail", "-f", "--timeout", "10m"], cwd=cluster.dir,
                                                    env=ENVIRONMENT, stdout=file))
                self.addCleanup(readers[-1].wait)
                self.addCleanup(readers[-1].kill)
            until(lambda: all(output.read_text() == "start\n" for output in outputs), "all readers have started")
            serving = [name for name in cluster.names
                       if "tail_frames=0" not in cluster.run("debug", "dump", name).stdout.split()]
            self.assertGreater(len(serving), 1)
            expected = "start\n"
            for name in cluster.names:
                cluster.signal(name, signal.SIGSTOP)
                cluster.run("append", name)
                expected += name + "\n"
                until(lambda: all(output.read_text() == expected for output in outputs), f"the readers leave {name}")
                cluster.signal(name, signal.SIGCONT)
                cluster.run("wait", "healthy")

    def test_appends_continue_while_two_of_five_are_paused(self):
        with Cluster(5, election_timeout=IMPATIENT) as cluster, Load(cluster) as load:
            load.progress()
            leader = cluster.wait_leader()
            two = [name for name in cluster.names if name != leader][:2]
            for name in two:
                cluster.signal(name, signal.SIGSTOP)
            load.progress(50)
            for name in two:
                cluster.signal(name, signal.SIGCONT)
            cluster.run("wait", "healthy")
            load.finish()
            verify(cluster, load.writers)


if __name__ == "__main__":
    main()
