"""Tests `raftctl verify` on real members. It finds no differences under load or across leader changes, reports a member
that is down, and locates corruption in archives and in the write-ahead log."""

import json
import unittest

from tests.harness.cluster import Cluster, Load, main, until
from tests.harness.corruption import SMALL_LOG_FILES, active_log, archives, data_files, fill, flip, small_log
from tests.harness.tiers import fast_tier


def verify(cluster, *flags, code=True):
    return json.loads(cluster.run("verify", "-o", "json", *flags, check=code).stdout)


class Verify(unittest.TestCase):
    def test_no_false_alarm_under_load(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster)
            cluster.run("start")
            fill(cluster)
            with Load(cluster) as load:
                for flags in ([], ["--deep"], ["--from", "2000"], ["--deep", "--from", "4000"]):
                    load.progress(20)
                    found = verify(cluster, *flags)
                    self.assertTrue(found["identical"], found)
                    self.assertEqual(found["differences"], [])
                    self.assertGreater(found["lsn"], 4500)
                    self.assertEqual([m["archives"] for m in found["members"]], [3, 3, 3])
                # A member that is down is reported as not compared, and causes no differences.
                for _ in range(3):
                    victim = cluster.wait_leader()
                    cluster.kill(victim)
                    found = verify(cluster, "--deep", code=10)
                    self.assertFalse(found["identical"])
                    self.assertEqual(found["differences"], [])
                    self.assertEqual({n["member"] for n in found["not_compared"] if n["subject"] != "state"}, {victim})
                    cluster.run("start", victim, "--wait", "none")
                    while not cluster.status().get("state") == "healthy":
                        self.assertEqual(cluster.run("verify", "-o", "json", check=False).returncode % 10, 0)
                load.finish()
            text = cluster.run("verify", "--deep").stdout
            self.assertIn("identical on 3 of 3 members", text)
            self.assertEqual([alarm for m in cluster.status()["members"] for alarm in m["alarms"]], [])

    @fast_tier
    def test_deep_verify_locates_corruption(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster)
            cluster.run("start")
            fill(cluster)
            with active_log(cluster):
                until(lambda: len(data_files(cluster, "n2", "wal/*.wal")) <= SMALL_LOG_FILES, "segment removal")
                self.assertTrue(verify(cluster, "--deep")["identical"])
            cluster.run("stop")
            archive = archives(cluster, "n2")[0]
            flip(archive, 100)
            segment = data_files(cluster, "n3", "wal/*.wal")[-3]
            flip(segment, 500_000)
            cluster.run("start")
            with active_log(cluster):
                # Without --deep, the files are not read, so the corruption goes unnoticed.
                self.assertTrue(verify(cluster)["identical"])
                found = verify(cluster, "--deep", code=8)
            by_file = {d["file"]: d for d in found["differences"]}
            self.assertEqual(set(by_file), {f"snapshot/{archive.name}", f"wal/{segment.name}"}, found)
            in_archive, in_segment = by_file[f"snapshot/{archive.name}"], by_file[f"wal/{segment.name}"]
            self.assertEqual((in_archive["kind"], in_archive["member"]), ("corruption", "n2"))
            first, last = map(int, archive.name.split("-")[:2])
            self.assertTrue(first <= in_archive["index"] <= last, found)
            self.assertEqual(in_segment["member"], "n3")
            self.assertGreater(in_segment["index"], 0)
            self.assertGreater(in_segment["lsn"], 1500)
            self.assertEqual({m["name"]: m["alarms"] for m in cluster.status()["members"]}["n1"], [])
            self.assertIn("verify_corruption", cluster.run("events").stdout)
            # A member that finds corruption repairs it from the other members.
            for file in (f"wal/{segment.name}", f"snapshot/{archive.name}"):
                until(lambda file=file: f"repaired file={file}" in cluster.run("events").stdout, f"repair of {file}")
            self.assertTrue(verify(cluster, "--deep")["identical"])
            self.assertEqual([alarm for m in cluster.status()["members"] for alarm in m["alarms"]], [])

    def test_single_member_has_nothing_to_compare(self):
        with Cluster(1) as cluster:
            cluster.run("append", "alone")
            self.assertIn("nothing to compare", cluster.run("verify", "--deep").stdout)
            cluster.run("stop")
            cluster.run("verify", check=3)


if __name__ == "__main__":
    main()
