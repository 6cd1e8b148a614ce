"""Tests P7 (bounded resources): with a retention policy, a member's disk usage, memory, file descriptors and restart
cost do not grow with the total amount written. This is a short version of `scripts/soak cluster bounded`."""

import unittest

from tests.harness import bounded
from tests.harness.bounded import MIB
from tests.harness.cluster import Cluster, main, until
from tests.harness.tiers import long_tier


@long_tier
class BoundedResources(unittest.TestCase):
    SETTINGS = bounded.Settings(retention=96 * MIB, segment=4 * MIB, wal_keep=8 * MIB, transfer_keep=32 * MIB)
    PARTS, PART = 9, 128 * MIB  # a complete part can be written before the policy is enforced

    def test_resource_use_is_independent_of_total_written(self):
        with Cluster(3, start=False) as cluster:
            bounded.set_up(cluster, self.SETTINGS)
            watch, writer = bounded.ResourceMonitor(cluster), bounded.BulkWriter(cluster, 16 << 10)
            reader = bounded.SleepingReader(cluster)
            watch.start()
            restarts = []
            for part in range(self.PARTS):
                writer.write(self.PART)
                if part % 2 == 0:
                    leader = cluster.wait_leader()
                    follower = next(name for name in cluster.names if name != leader)
                    restarts.append(bounded.restart(cluster, leader if part == 2 else follower))
                until(lambda: bounded.retained(cluster)["data_bytes"] <= self.SETTINGS.kept_max(), "a trim")
            writer.end()
            reader.end()
            until(lambda: cluster.status()["state"] == "healthy", "a healthy cluster")
            watch.stop()
            self.check_results(cluster, watch, restarts)

    def check_results(self, cluster, watch, restarts):
        bound = self.SETTINGS.disk_max() + self.PART
        self.assertGreater(self.PARTS * self.PART, 1.5 * bound)
        print(f"\n{watch.sample_count} samples; peak per member: disk {watch.largest('disk') / MIB:.0f} MiB of "
              f"{bound / MIB:.0f} MiB, write-ahead log {watch.largest('wal') / MIB:.0f} MiB, RSS "
              f"{watch.largest('rss') / MIB:.0f} MiB, {watch.largest('descriptors')} descriptors")
        for one in restarts:
            print(f"restart of {one.member}: {one.bytes_read / MIB:.1f} MiB read, {one.replayed} entries replayed, "
                  f"{one.lag} appended meanwhile, {one.seconds:.2f} s")
        self.assertGreater(watch.sample_count, 20)
        self.assertLessEqual(watch.largest("disk"), bound)
        self.assertLessEqual(watch.largest("rss"), bounded.RSS_MAX)
        self.assertLessEqual(watch.largest("descriptors"), bounded.DESCRIPTORS_MAX)
        for one in restarts:
            # A restart reads the footers and at most three segments: the open one, one whose roll was interrupted
            # before its footer was written, and the preallocated one.
            self.assertLessEqual(one.bytes_read, 3 * self.SETTINGS.segment + 4 * MIB)
            # It replays at most the open archive and two archives that are not in a snapshot yet.
            self.assertLessEqual(one.replayed, 3 * bounded.ARCHIVE_ENTRIES)
        kept = bounded.retained(cluster)
        self.assertGreater(kept["first_lsn"], 1)
        self.assertGreaterEqual(kept["data_bytes"], self.SETTINGS.retention)


if __name__ == "__main__":
    main()
