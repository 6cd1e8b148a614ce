"""Tests the files of the key index on real members: an upgraded cluster builds them only after the raise of its feature
level, `raftctl verify --deep` finds a damaged run, the member replaces that run, and the setting removes all runs."""

import json
import unittest
from pathlib import Path

from tests.e2e.storage.disk_format_test import start_fixture, unpacked
from tests.e2e.storage.freeze import FROZEN
from tests.harness.cluster import Cluster, main, until
from tests.harness.corruption import data_files, flip
from tests.harness.tiers import long_tier


def runs(cluster: Cluster) -> list[Path]:
    return list(data_files(cluster, "n1", "keys/*.run"))


def restart(cluster: Cluster) -> None:
    cluster.run("stop")
    cluster.run("start")


def find_corrupt_files(cluster: Cluster, code: int) -> list[str]:
    report = json.loads(cluster.run("verify", "--deep", "-o", "json", check=code).stdout)
    return [difference["file"] for difference in report["differences"]]


@long_tier
class KeyIndex(unittest.TestCase):
    def test_damaged_run_is_reported_and_replaced(self) -> None:
        with Cluster(1) as cluster:
            cluster.run("append", "--key-separator", "=", stdin="".join(f"k{i}=v\n" for i in range(1000)))
            # The shutdown writes the rows in memory as a run.
            restart(cluster)
            [damaged] = until(lambda: runs(cluster), "a run")
            self.assertEqual(find_corrupt_files(cluster, 0), [])

            flip(damaged, 5000)
            self.assertEqual(find_corrupt_files(cluster, 8), [f"keys/{damaged.name}"])
            until(lambda: runs(cluster) and not damaged.exists(), "the replacement of the run")
            self.assertEqual(find_corrupt_files(cluster, 0), [])
            self.assertEqual(cluster.status()["members"][0]["alarms"], [])

            cluster.configure("n1", "log", index_keys=False)
            restart(cluster)
            until(lambda: not runs(cluster), "the removal of the index")

    def test_upgraded_cluster_builds_its_index_after_the_raise(self) -> None:
        with unpacked(FROZEN / "cluster-0.5.0.tar.zst") as (cluster, _):
            start_fixture(cluster)
            cluster.run("append", "--topic", "t", "--key", "k", "before the raise")
            restart(cluster)
            self.assertEqual(find_corrupt_files(cluster, 0), [])
            self.assertEqual(runs(cluster), [])

            cluster.run("feature", "raise")
            until(lambda: runs(cluster), "a run")
            self.assertEqual(find_corrupt_files(cluster, 0), [])


if __name__ == "__main__":
    main()
