"""Grows a cluster from one member to seven and back without a failed append. See also chaos_test.py."""

import json
import sys
import unittest

from tests.harness.cluster import TIMEOUT, Cluster, Load, SteadyWriter, main, verify
from tests.harness.tiers import long_tier


@long_tier
class Members(unittest.TestCase):
    def voters(self, cluster):
        listed = json.loads(cluster.run("member", "list", "-o", "json").stdout)["members"]
        return sorted(member["name"] for member in listed if member["role"] == "voter")

    def grow(self, cluster, to):
        while len(cluster.names) < to:
            name = f"n{len(cluster.names) + 1}"
            cluster.names.append(name)
            cluster.run("member", "add", name, "--local", timeout=2 * TIMEOUT)
        self.assertEqual(self.voters(cluster), sorted(cluster.names))

    def shrink(self, cluster, to):
        """Removes the leader and enough other members to leave `to`, in one joint consensus change."""
        leader = cluster.wait_leader()
        others = [name for name in cluster.names if name != leader]
        removed = [leader, *others][:len(cluster.names) - to]
        cluster.run("member", "remove", *removed, "--yes", timeout=2 * TIMEOUT)
        cluster.names = [name for name in cluster.names if name not in removed]
        self.assertEqual(self.voters(cluster), sorted(cluster.names))

    def test_grows_to_seven_and_shrinks_without_a_failed_append(self):
        with Cluster(1) as cluster, Load(cluster, writer_type=SteadyWriter) as load:
            for count in (3, 5, 7):
                self.grow(cluster, count)
                load.progress()
            for count in (5, 3, 1):
                self.shrink(cluster, count)
                load.progress()
            load.finish()
            self.assertEqual([writer.sessions for writer in load.writers], [1, 1])
            print(f"1, 3, 5, 7, 5, 3, 1 members: {verify(cluster, load.writers)} records, none failed", file=sys.stderr)


if __name__ == "__main__":
    main()
