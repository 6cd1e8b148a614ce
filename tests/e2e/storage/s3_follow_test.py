"""Tests continuous backups against Garage over TLS: restore points, trims, expiry, kept files and certificates."""

import re
import unittest

from tests.harness.cluster import BASE_PORT, Cluster, main, raftctl, until
from tests.harness.s3_server import Garage, requires
from tests.harness.saver import (LOCATION, Saver, append, cursors, document, erase_all, periods, start_restored,
                                 wait_for_uptime)
from tests.harness.tiers import long_tier


def lsn_ranges(cluster):
    return [(period["first_lsn"], period["last_lsn"]) for period in periods(cluster)]


@long_tier
@requires(Garage)
class Follow(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.server = cls.enterClassContext(Garage())
        cls.enterClassContext(cls.server.configured())

    def tearDown(self):
        for key in self.server.list():
            self.server.delete(key)

    def test_restores_any_point_without_forcing_snapshots(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a", "b")
            with Saver(cluster) as saver:
                saver.wait_for(2)
                first = document(cluster, "snapshot", "list", "n1")
                cluster.run("cursor", "set", "reader", 2)
                saver.wait_for(append(cluster, "c", "d"))
                time_ms = periods(cluster)[0]["last_time_ms"]
                cluster.run("cursor", "set", "reader", 4)
                append(cluster, "e")
                self.assertEqual(saver.stop(), 5)
            self.assertEqual(document(cluster, "snapshot", "list", "n1")["archives"], first["archives"])
            self.assertEqual((lsn_ranges(cluster), len(self.server.list("demo/snapshots/"))), ([(1, 5)], 1))
            for point in 6, "@2020-01-01T00:00Z", "-0s":
                refused = cluster.run("snapshot", "restore", LOCATION, "../new", "--to", point, check=6).stderr
                self.assertRegex(refused, "is in no restorable period.*the newest restorable point is LSN 5")
            inside = cluster.run("snapshot", "restore", LOCATION, "../new", "--to", 1, "--yes").stderr
            self.assertIn("has no cursors, and named producers may be unable to resume", inside)
            for point, records, expected in [(f"@{time_ms // 1000}.{time_ms % 1000:03}", "abcd", {"reader": 2}),
                                             (3, "abc", {"reader": 2}), (1, "a", {}), ("end", "abcde", {"reader": 4})]:
                self.assertEqual(start_restored(cluster, "--to", point), dict(enumerate(records, 1)))
                self.assertEqual(cursors(cluster), expected)

    def test_hold_protects_unsaved_records(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a", "b")
            with Saver(cluster, "--hold", "backup", "--hold-max", "1GiB") as saver:
                until(lambda: cursors(cluster) == {"backup": 2}, "the hold")
                saver.pause()
                append(cluster, "c", "d")
                cluster.run("snapshot", "take")
                self.assertIn("backup", erase_all(cluster, check=7).stderr)
                saver.resume()
                until(lambda: cursors(cluster) == {"backup": 4}, "the hold follows the backup")
                self.assertNotIn("retention has removed", saver.errors())
            self.assertEqual(start_restored(cluster), {2: "b", 3: "c", 4: "d"})

    def test_idle_cluster_can_erase_all_saved_records_without_an_alarm(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("retention", "set", "--topic", "kept", "--forever")  # makes the erasure take several snapshots
            append(cluster, "--topic", "kept", "a")
            with Saver(cluster, "--hold", "backup") as saver:
                until(lambda: cursors(cluster) == {"backup": 2}, "the hold releases the last record")
                saver.pause()
                erase_all(cluster)
                saver.resume()
                saver.wait_for(append(cluster, "b"))
                self.assertNotIn("retention has removed", saver.errors())
                self.assertEqual(cluster.status()["members"][0]["alarms"], [])

    def test_trim_that_overtakes_the_saver_raises_an_alarm_and_splits_the_period(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster) as saver:
                saver.wait_for(1)
                saver.pause()
                append(cluster, "lost", "lost")
                erase_all(cluster)
                append(cluster, "d")
                self.assertEqual(cluster.status()["members"][0]["alarms"], [])
                saver.resume()
                saver.wait_for(4)
                until(lambda: "backup_gap" in cluster.status()["members"][0]["alarms"], "the alarm")
                self.assertIn("retention has removed records before they were saved", saver.errors())
            # The point after LSN 3 can be restored, but that record is trimmed and must not be counted.
            self.assertEqual(lsn_ranges(cluster), [(1, 1), (3, 4)])
            self.assertIn("restorable  LSN 3 to 4, ", cluster.run("snapshot", "verify", LOCATION).stdout)
            refused = cluster.run("snapshot", "restore", LOCATION, "../new", "--to", 2, check=6).stderr
            self.assertIn("for the closest earlier point (LSN 1)", refused)
            self.assertEqual(start_restored(cluster), {4: "d"})
            self.assertEqual(start_restored(cluster, "--to", 1), {1: "a"})

    def test_keep_deletes_only_expired_objects(self):
        def save(*flags):
            return document(cluster, "snapshot", "save", "--into", LOCATION, *flags)["deleted_objects"]

        with Cluster(1, gateways=0) as cluster:
            wait_for_uptime(cluster)
            append(cluster, "erased")
            save()
            [erased] = [key for key in self.server.list() if ".zst/" in key]
            erase_all(cluster)
            append(cluster, "b")
            self.assertEqual((save(), save("--keep", "1d")), (0, 0))
            self.assertEqual(lsn_ranges(cluster)[0][0], 1)
            until(lambda: save("--keep", "1s") and erased not in self.server.list(), "the expiry")
            self.assertEqual(lsn_ranges(cluster), [(2, 2)])
            cluster.run("snapshot", "verify", LOCATION)
            self.assertEqual(start_restored(cluster), {2: "b"})

    def test_missing_object_names_the_newest_point(self):
        with Cluster(1, gateways=0) as cluster:
            for record in "ab":
                append(cluster, record)
                cluster.run("snapshot", "save", "--into", LOCATION)
            self.server.delete(missing := max(key for key in self.server.list() if ".zst/" in key))
            for command in ("verify", LOCATION), ("restore", LOCATION, "../new"):
                refused = cluster.run("snapshot", *command, check=8).stderr
                self.assertIn(f"{missing} is missing or corrupt; the newest restorable point is LSN 1", refused)
            self.assertEqual(start_restored(cluster, *re.search(r"(--to) (\S+),", refused).groups()), {1: "a"})

    def test_two_savers_copy_kept_files_and_a_compacted_topic(self):
        def read_topics():
            return [cluster.run("tail", "--topic", topic, "--from", "first", "--with-position").stdout
                    for topic in ("audit", "table")]

        with Cluster(1, gateways=0) as cluster:
            cluster.run("retention", "set", "--topic", "audit", "--forever")
            cluster.run("retention", "set", "--topic", "table", "--compact")
            append(cluster, "--topic", "audit", "one", "two")
            append(cluster, "--topic", "table", "--key-separator", "=", "b=1", *(f"a={n}" for n in range(2, 21)))
            erase_all(cluster)
            with Saver(cluster, "--keep", "1s") as first, Saver(cluster, "--keep", "1s") as second:
                for saver in first, second:
                    saver.wait_for(22)
                append(cluster, "--topic", "audit", "three")
                cluster.run("snapshot", "take")
                lsn = append(cluster, "--topic", "table", "--key", "a", "21")
                for saver in first, second:
                    saver.wait_for(lsn)
                    saver.stop()
            cluster.run("snapshot", "verify", LOCATION)
            start_restored(cluster)
            self.assertTrue(any(file.get("kept") for file in document(cluster, "snapshot", "inspect")["files"]))
            self.assertEqual(read_topics(), ["1\tone\n2\ttwo\n3\tthree\n", "1\t1\n20\t20\n21\t21\n"])

    def test_other_cluster_at_the_address_of_a_removed_member_is_ignored(self):
        with Cluster(2, gateways=0) as cluster:
            append(cluster, "a")
            removed = document(cluster, "member", "list")["members"][0]
            with Saver(cluster, "--endpoint", removed["client"], cwd=cluster.work) as saver:
                saver.wait_for(1)
                cluster.run("member", "remove", "n1", "--yes")
                raftctl("init", "other", "--no-http", "--member", f"o1={removed['peer']}", cwd=cluster.work)
                raftctl("start", cwd=cluster.work / "other")
                for record in "bc":  # The saver reports to the members after it has printed the LSN.
                    saver.wait_for(append(cluster, record))
                self.assertNotIn("backup:", raftctl("status", cwd=cluster.work / "other").stdout)
                cluster.run("stop")
                until(lambda: "retrying" in saver.errors() or saver.process.poll(), "the saver notices the outage")
                cluster.run("start")
                saver.wait_for(append(cluster, "d"))

    def test_saver_finds_the_new_addresses_in_the_cluster_file(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster, "--hold", "backup") as saver:
                saver.wait_for(1)
                cluster.run("member", "set", "n1", "--client", f"127.0.0.1:{BASE_PORT + 130}")
                saver.wait_for(append(cluster, "b"))
                until(lambda: "backup:" in cluster.run("status").stdout, "the saver reports to the member")

    def test_saver_fetches_snapshots_from_the_new_address_of_its_member(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster, "--member", "n1") as saver:
                saver.wait_for(1)
                saver.pause()
                cluster.run("member", "set", "n1", "--client", f"127.0.0.1:{BASE_PORT + 130}")
                append(cluster, "b", "c")
                erase_all(cluster)
                saver.resume()
                saver.wait_for(append(cluster, "d"))

    def test_read_only_certificate_suffices_except_for_a_hold_and_the_status(self):
        with Cluster(1, flags=["--tls"], gateways=0) as cluster:
            append(cluster, "a")
            cluster.run("tls", "client", "saver", "--permissions", "read", "--into", cluster.work / "saver")
            endpoint = document(cluster, "member", "list")["members"][0]["client"]
            remote = "--credentials", "saver", "--endpoint", endpoint
            with Saver(cluster, *remote, cwd=cluster.work) as saver:
                saver.wait_for(1)
                append(cluster, "b")
                self.assertEqual(saver.stop(), 2)
                self.assertNotIn("backup", cluster.status())
                self.assertEqual(saver.errors().count("will not show this saver"), 1)
            self.assertRegex(cluster.run("debug", "metrics").stdout, r"(?m)^raftd_backup_timestamp_seconds.* [1-9]\S*$")
            with Saver(cluster, "--endpoint", endpoint, cwd=cluster.work) as saver:
                self.assertEqual(saver.wait(), 9)
            with Saver(cluster, *remote, "--hold", "backup", cwd=cluster.work) as saver:
                until(lambda: "cannot move the hold" in saver.errors(), "the warning")
                saver.wait_for(2)
                self.assertEqual(saver.stop(), 2)
            cluster.run("stop")
            cluster.dir = cluster.work  # outside of the cluster, only the backup tells that it used TLS
            self.assertIn("original cluster used TLS", cluster.run("snapshot", "restore", LOCATION, "new").stderr)
            cluster.dir = cluster.work / "new"
            cluster.run("tls", "init")
            cluster.run("start")
            self.assertEqual(cursors(cluster), {})
            self.assertEqual(cluster.records("n1"), [(1, "a"), (2, "b")])


if __name__ == "__main__":
    main()
