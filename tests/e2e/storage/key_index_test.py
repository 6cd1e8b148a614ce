"""Tests the files of the key index on real members: an upgraded cluster builds them only after the raise of its feature
level, `raftctl verify --deep` finds a damaged run, the member replaces that run, and the setting removes all runs.
Neither runs from before a rollback nor an unreadable archive may let a false condition pass or store an ID twice."""

import json
import shutil
import unittest
from pathlib import Path

from tests.e2e.storage.disk_format_test import start_fixture, unpacked
from tests.e2e.storage.freeze import FROZEN
from tests.harness.cluster import Cluster, main, until
from tests.harness.corruption import archives, data_files, fill, flip, small_log
from tests.harness.tiers import long_tier


def runs(cluster: Cluster) -> list[Path]:
    return list(data_files(cluster, "n1", "keys/*.run"))


def restart(cluster: Cluster) -> None:
    cluster.run("stop")
    cluster.run("start")


def find_corrupt_files(cluster: Cluster, code: int) -> list[str]:
    report = json.loads(cluster.run("verify", "--deep", "-o", "json", check=code).stdout)
    return [difference["file"] for difference in report["differences"]]


def append_first(cluster: Cluster, topic: str, key: str) -> str:
    """Appends the first record of `key`, with the key as the ID. Returns the record's LSN."""
    return cluster.run("append", "--topic", topic, "--key", key, "--expect-key-lsn", 0, "--id", key, "x").stdout.strip()


def expect_absent(cluster: Cluster, topic: str, key: str) -> str:
    """Returns the error of an append whose condition says that `key` has no record."""
    return cluster.run("append", "--topic", topic, "--key", key, "--expect-key-lsn", 0, "y", check=False).stderr


def replace_directory(source: Path, target: Path) -> None:
    shutil.rmtree(target)
    shutil.copytree(source, target)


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

    @long_tier
    def test_runs_from_before_a_rollback_are_discarded(self) -> None:
        # With the same count, the foreign run ends exactly at the state. Otherwise the member has to read an entry.
        for keys in "ab", "abcd":
            with self.subTest(keys=keys), Cluster(1, gateways=0) as cluster:
                data = cluster.dir / "n1" / "data"
                append_first(cluster, "t", "shared")
                cluster.run("stop")
                image = shutil.copytree(data, cluster.work / "image")

                cluster.run("start")
                for key in "xy":
                    append_first(cluster, "t", key)
                cluster.run("stop")
                abandoned = shutil.copytree(data / "keys", cluster.work / "abandoned")
                replace_directory(image, data)

                cluster.run("start")
                lsns = {key: append_first(cluster, "t", key) for key in keys}
                cluster.run("stop")
                replace_directory(abandoned, data / "keys")

                cluster.run("start")
                for key, lsn in lsns.items():
                    self.assertIn(f"is LSN {lsn}, not 0", expect_absent(cluster, "t", key))
                    self.assertEqual(append_first(cluster, "t", key), lsn)
                self.assertEqual(find_corrupt_files(cluster, 0), [])

    @long_tier
    def test_runs_survive_a_kill(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            first = append_first(cluster, "t", "first")
            restart(cluster)
            [run] = runs(cluster)
            # The member starts from this snapshot, so it has to compare the end of the run with the log.
            append_first(cluster, "t", "second")
            cluster.run("snapshot", "take")
            cluster.kill("n1")

            cluster.run("start")
            self.assertEqual(append_first(cluster, "t", "first"), first)
            self.assertNotIn("key_index_corrupt", (cluster.dir / "n1" / "raftd.log").read_text())
            self.assertIn(run, runs(cluster))

    @long_tier
    def test_unreadable_archive_blocks_only_the_keys_that_it_may_have(self) -> None:
        with Cluster(1, start=False, gateways=0) as cluster:
            small_log(cluster, keep="1MiB")
            cluster.run("start")
            old = append_first(cluster, "old", "k")
            fill(cluster, records=700)
            new = append_first(cluster, "new", "k")
            cluster.run("stop")
            shutil.rmtree(cluster.dir / "n1" / "data" / "keys")
            flip(archives(cluster, "n1")[0], 200)

            cluster.run("start")
            until(lambda: f"is LSN {new}, not 0" in expect_absent(cluster, "new", "k"), "the rows of the later files")
            self.assertIn("not complete", expect_absent(cluster, "old", "k"))
            self.assertIn("waiting: cannot read entry 1:", cluster.run("why", check=False).stdout)

            flip(archives(cluster, "n1")[0], 200)
            until(lambda: f"is LSN {old}, not 0" in expect_absent(cluster, "old", "k"), "the rows of the archive")
            self.assertEqual(append_first(cluster, "old", "k"), old)

    @long_tier
    def test_member_that_missed_a_deletion_leads_after_the_tombstone_is_gone(self) -> None:
        with Cluster(3, start=False, gateways=0) as cluster:
            small_log(cluster, keep="1MiB")
            for name in cluster.names:
                cluster.configure(name, "snapshot", clean_delay="100ms")
            cluster.run("start")
            cluster.run("retention", "set", "--topic", "table", "--compact", "--tombstone-age", "1ms", "--yes")
            cluster.run("append", "--topic", "table", "--key-separator", "=", "deleted=1", "changed=1")
            cluster.run("snapshot", "take")
            cluster.run("stop", "n3")

            cluster.run("append", "--topic", "table", "--key", "deleted", "--tombstone")
            changed = cluster.run("append", "--topic", "table", "--key", "changed", "--expect-key-lsn", 2, "2").stdout
            missed = append_first(cluster, "t", "missed")
            for _ in range(3):
                cluster.run("append", stdin=f"{'z' * 3000}\n" * 700)
                cluster.run("snapshot", "take", check=False)  # fails for the stopped member
            cluster.run("start", "n3")
            until(lambda: cluster.run("snapshot", "take", check=False).returncode == 0
                  and cluster.run("tail", "--topic", "table").stdout == "2\n", "the tombstone's removal")
            self.assertIn("snapshot_installed", (cluster.dir / "n3" / "raftd.log").read_text())

            until(lambda: cluster.run("transfer-leader", "n3", check=False).returncode == 0, "n3 leads")
            until(lambda: f"is LSN {changed.strip()}, not 0" in expect_absent(cluster, "table", "changed"), "the rows")
            self.assertEqual(append_first(cluster, "t", "missed"), missed)
            stale = cluster.run("append", "--topic", "table", "--key", "deleted", "--expect-key-lsn", 1, "y", check=7)
            self.assertIn("is 0 (no value)", stale.stderr)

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
