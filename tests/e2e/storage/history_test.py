"""Tests the number by which a save recognizes its cluster after a trim has removed everything that it could compare.
Without it, restarting the members would stop --keep, and a cluster that was created again could join an old backup."""

import shutil
import unittest

from tests.e2e.storage.s3_test import MARKER, create_again, created_by_previous_release
from tests.harness.cluster import Cluster, main
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, append, erase_all
from tests.harness.tiers import long_tier

DESTINATIONS = (("--into", "../backup", "--keep", 0), ("--into", LOCATION, "--keep", "1s"))


def save_both(cluster, check=0):
    return [cluster.run("snapshot", "save", *flags, check=check).stderr for flags in DESTINATIONS]


def restart_with_gap(cluster):
    """Leaves the cluster with no saved record, and with no member that was running at the last save."""
    cluster.run("restart", "n1")
    for records in "abcd", "e":
        append(cluster, *records)
        erase_all(cluster)
    append(cluster, "f")


class History(unittest.TestCase):
    def setUp(self):
        self.server = self.enterContext(StubServer())
        self.enterContext(self.server.configured())

    def assert_continues_after_a_gap(self, cluster):
        restart_with_gap(cluster)
        save_both(cluster)
        self.assertEqual(list(cluster.work.glob("backup/before-*")), [])
        self.assertNotIn(MARKER, self.server.objects)

    def assert_twin_is_refused(self, cluster):
        """Goes back to the data directory in `empty`, and takes its log further than the backups."""
        def stored():
            return dict(self.server.objects), (cluster.work / "backup/CURRENT").read_text()

        before = stored()
        create_again(cluster)
        append(cluster, *"0123456789" * 3)
        restart_with_gap(cluster)
        for message in save_both(cluster, check=7):
            self.assertIn("different history", message)
        self.assertEqual(stored(), before)

    def check_new_cluster(self, cluster):
        shutil.copytree(cluster.dir / "n1/data", cluster.work / "empty")
        cluster.run("start")
        append(cluster, "old")
        save_both(cluster)
        self.assert_continues_after_a_gap(cluster)
        self.assert_twin_is_refused(cluster)

    def test_a_save_tells_a_restarted_cluster_from_one_that_was_created_again(self):
        with Cluster(1, start=False, gateways=0) as cluster:
            self.check_new_cluster(cluster)

    @long_tier
    def test_each_start_of_a_restored_or_recovered_cluster_has_its_own_history(self):
        for command in (("snapshot", "restore", "../original.tar", "../new"),
                        ("recover", "n1", "--force-new-cluster", "--into", "../new")):
            self.server.objects.clear()
            with self.subTest(command[0]), Cluster(1, gateways=0) as cluster:
                append(cluster, "saved")
                cluster.run("snapshot", "save", "../original.tar")
                append(cluster, "logged")
                cluster.run("stop")
                cluster.run(*command, "--nodes", 1, "--yes")
                cluster.dir = cluster.work / "new"
                self.check_new_cluster(cluster)

    @long_tier
    def test_a_backup_from_before_the_raise_continues_and_gains_the_number(self):
        with created_by_previous_release(1) as cluster:
            cluster.run("start")
            append(cluster, "old")
            save_both(cluster)
            cluster.run("feature", "raise")
            save_both(cluster)
            self.assert_continues_after_a_gap(cluster)


if __name__ == "__main__":
    main()
