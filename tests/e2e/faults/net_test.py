"""Tests network faults with each member in its own network namespace: one-way partitions between each ordered pair;
chain, ring and bridge topologies; flapping links; and an unplugged leader. Appends must continue while a majority is
connected, no acknowledged record may be lost, and the term may grow only slightly."""

import itertools
import json
import os
import subprocess
import sys
import unittest

from tests.harness import namespaces
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, PacedWriter, main, raftctl, until, verify
from tests.harness.tiers import long_tier

TERMS_MAX = 3  # maximum growth of the term during one partition and its healing
PARTITION_MS = 3000  # duration of a partition: three election timeouts
LONG_PARTITION_MS = 6000  # long enough for connections to time out and be reopened
SKIP_REASON = namespaces.skip_reason()
REQUIRED = "--require-net" in sys.argv or os.environ.get("RAFTD_REQUIRE_NET") == "1"
if "--require-net" in sys.argv:
    sys.argv.remove("--require-net")


class NetCluster(Cluster):
    """A cluster with each member on its own host. The test and raftctl run in the switch's namespace."""

    def __init__(self, nodes):
        super().__init__(nodes)
        self.hosts = namespaces.Hosts(self.names)

    def __enter__(self):
        self.hosts.__enter__()
        try:
            members = [part for name in self.names
                       for part in ("--member", f"{name}={self.hosts.address[name]}:7101")]
            raftctl("init", "demo", "--no-http", *members, cwd=self.work)
            for name in self.names:
                # The network is private to this test, so unencrypted traffic is safe.
                self.configure(name, "listen", exposure="unencrypted")
                # Where a majority is barely connected, any member that pauses for this timeout causes an election.
                self.configure(name, "raft", election_timeout="1s", heartbeat_interval="50ms")
                self.start(name)
            self.run("wait", "healthy", "--timeout", "30s")
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def start(self, name):
        subprocess.run([*self.hosts.inside(name), "raftctl", "start", name, "--wait", "none"], cwd=self.dir,
                       env=ENVIRONMENT, check=True, timeout=TIMEOUT, capture_output=True)

    def __exit__(self, kind, error, trace):
        try:
            super().__exit__(kind, error, trace)
        finally:
            self.hosts.__exit__(kind, error, trace)

    def term(self):
        return max((m["term"] for m in self.status()["members"] if m["reachable"]), default=0)


@unittest.skipIf(SKIP_REASON and not REQUIRED, f"NOT TESTED: members in network namespaces ({SKIP_REASON})")
class Net(unittest.TestCase):
    def setUp(self):
        self.assertIsNone(SKIP_REASON, "network namespaces are required but not available on this machine")

    def newest_ms(self, cluster):
        leader = cluster.leader()
        if leader is None:
            return 0
        shown = cluster.run("tail", "-n", 1, "--stale", "--member", leader, "-o", "jsonl", check=False)
        return json.loads(shown.stdout)["timestamp_ms"] if shown.returncode == 0 and shown.stdout else 0

    def heal(self, cluster, load):
        cluster.hosts.repair_all()
        cluster.run("wait", "healthy", "--timeout", "30s")
        load.progress()

    def check_partition(self, cluster, load, description, links, duration_ms=PARTITION_MS):
        """Cuts the (sender, receiver) pairs in `links` for `duration_ms`, and then heals them. Checks that appends
        continue, and returns the growth of the term."""
        before = cluster.term()
        for sender, receiver in links:
            cluster.hosts.cut(sender, receiver)
        # Wait long enough for an isolated member to campaign several times, measured by record timestamps.
        begin = until(lambda: self.newest_ms(cluster), f"a leader with {description}")
        until(lambda: self.newest_ms(cluster) > begin + duration_ms, f"appends continue with {description}")
        self.heal(cluster, load)
        grown = cluster.term() - before
        self.assertLessEqual(grown, TERMS_MAX, f"{description}: the term grew by {grown}")
        return grown

    def check_partitions(self, nodes):
        with NetCluster(nodes) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            load.progress()
            grown = [self.check_partition(cluster, load, f"no link from {one} to {other}", [(one, other)])
                     for one, other in itertools.permutations(cluster.names, 2)]
            load.finish()
            count = verify(cluster, load.writers)
            print(f"{nodes} members, each of {len(grown)} links cut once: terms grew by at most {max(grown)}, "
                  f"{sum(grown)} in total; {count} records, {load.unknown()} unknown", file=sys.stderr)

    def test_tolerates_each_one_way_partition_of_three(self):
        self.check_partitions(3)

    @long_tier
    def test_tolerates_each_one_way_partition_of_five(self):
        self.check_partitions(5)

    def shape(self, nodes, links, description):
        """Tests a topology in which only the pairs in `links` can communicate."""
        with NetCluster(nodes) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            load.progress()
            apart = [pair for pair in itertools.permutations(cluster.names, 2)
                     if pair not in links and pair[::-1] not in links]
            grown = []
            for leader in cluster.names:  # try the leader at every position
                cluster.run("transfer-leader", leader)
                duration_ms = PARTITION_MS if grown else LONG_PARTITION_MS
                grown.append(self.check_partition(cluster, load, f"{description}, led by {leader}", apart, duration_ms))
            load.finish()
            count = verify(cluster, load.writers)
            print(f"{description}: terms grew by {grown}; {count} records, {load.unknown()} unknown", file=sys.stderr)

    @long_tier
    def test_tolerates_chain_of_three(self):
        self.shape(3, {("n1", "n2"), ("n2", "n3")}, "a chain of 3")

    @long_tier
    def test_tolerates_chain_of_five(self):
        self.shape(5, {("n1", "n2"), ("n2", "n3"), ("n3", "n4"), ("n4", "n5")}, "a chain of 5")

    @long_tier
    def test_tolerates_ring_of_five(self):
        self.shape(5, {("n1", "n2"), ("n2", "n3"), ("n3", "n4"), ("n4", "n5"), ("n5", "n1")}, "a ring of 5")

    def test_tolerates_flapping_links(self):
        """Each follower's link to the leader goes down and up faster than the election timeout."""
        with NetCluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            load.progress()
            before = cluster.term()
            for _ in range(8):
                leader = cluster.wait_leader()
                for name in cluster.names:
                    if name == leader:
                        continue
                    cluster.hosts.partition(leader, name)
                    load.progress(1)  # commits with the other follower
                    cluster.hosts.repair_all()
            self.heal(cluster, load)
            grown = cluster.term() - before
            self.assertLessEqual(grown, TERMS_MAX)
            load.finish()
            count = verify(cluster, load.writers)
            print(f"16 flaps: the term grew by {grown}; {count} records, {load.unknown()} unknown", file=sys.stderr)

    @long_tier
    def test_tolerates_two_pairs_with_a_bridge(self):
        self.shape(5, {("n1", "n2"), ("n4", "n5"), *((name, "n3") for name in ("n1", "n2", "n4", "n5"))},
                   "two pairs with a bridge")

    def test_fails_over_if_the_leader_is_unplugged(self):
        with NetCluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            for _ in range(3):
                load.progress()
                leader = cluster.wait_leader()
                before = cluster.term()
                cluster.hosts.unplug(leader)
                cluster.wait_leader(other_than=leader)
                load.progress()
                self.heal(cluster, load)
                self.assertLessEqual(cluster.term() - before, TERMS_MAX)
            load.finish()
            verify(cluster, load.writers)

    def test_remote_address_without_tls_requires_unencrypted_exposure(self):
        with NetCluster(1) as cluster:
            cluster.kill("n1")
            cluster.configure("n1", "listen", exposure="loopback")
            done = subprocess.run([*cluster.hosts.inside("n1"), "raftd", "--config", cluster.dir / "n1/raftd.toml"],
                                  env=ENVIRONMENT, text=True, capture_output=True, timeout=TIMEOUT, check=False)
            self.assertEqual(done.returncode, 2, done.stderr)
            self.assertIn('exposure = \\"unencrypted\\"', done.stderr)


if __name__ == "__main__":
    main()
