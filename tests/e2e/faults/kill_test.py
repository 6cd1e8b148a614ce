"""Tests that no acknowledged record is lost when the leader, or every member at once, is killed under load."""

import unittest

from tests.harness.cluster import IMPATIENT, Cluster, Load, main, verify
from tests.harness.tiers import fast_tier, long_tier


class Kill(unittest.TestCase):
    def kill_leaders(self, nodes, times):
        with Cluster(nodes, election_timeout=IMPATIENT) as cluster, Load(cluster) as load:
            for _ in range(times):
                load.progress()
                dead = cluster.wait_leader()
                cluster.kill(dead)
                load.progress()  # appends must continue before the member restarts
                cluster.run("start", dead)
            cluster.run("wait", "healthy")
            load.finish()
            count = verify(cluster, load.writers)
            print(f"{nodes} nodes, {times} leaders killed: {count} records, "
                  f"{load.unknown()} of unknown outcome")

    @fast_tier
    def test_leader_of_three_dies_5_times(self):
        self.kill_leaders(3, 5)

    @long_tier
    def test_leader_of_three_dies_20_times(self):
        self.kill_leaders(3, 20)

    def test_leader_of_five_dies_10_times(self):
        self.kill_leaders(5, 10)

    def kill_all(self, nodes, times):
        with Cluster(nodes, election_timeout=IMPATIENT) as cluster, Load(cluster) as load:
            for _ in range(times):
                load.progress()
                cluster.kill(*cluster.names)
                cluster.run("start")
            load.progress()
            load.finish()
            count = verify(cluster, load.writers)
            print(f"{nodes} nodes, all killed {times} times: {count} records, "
                  f"{load.unknown()} of unknown outcome")

    @fast_tier
    def test_single_member_dies(self):
        self.kill_all(1, 5)

    @fast_tier
    def test_all_of_three_die_at_once(self):
        self.kill_all(3, 5)

    @long_tier
    def test_all_of_five_die_at_once(self):
        self.kill_all(5, 3)


if __name__ == "__main__":
    main()
