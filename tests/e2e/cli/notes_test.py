"""Tests the notes of `status`, `why` and `doctor`, and the metrics that describe the service, with real processes."""

import base64
import json
import os
import time
import unittest

from tests.e2e.cli.debug_test import scrape
from tests.harness.cluster import Cluster, main, until
from tests.harness.small_disk import MIB, SmallDisks, enter_own_mounts, mount_skip_reason
from tests.harness.tiers import long_tier


def causes(cluster):
    return [note["cause"] for note in cluster.status().get("notes", [])]


def service(cluster):
    """Returns whether appends are accepted, the number of voters, and the failures that are tolerated."""
    samples = scrape(cluster)[1]
    names = ("raftd_accepts_appends", "raftd_voters", "raftd_failures_tolerated")
    return tuple(samples.get((name, None, None)) for name in names)


def write_slowly(cluster, *flags):
    """Appends at most 250 KiB per second, which fills 100 MiB in about six minutes."""
    cluster.run("append", "-q", *flags, stdin=base64.b64encode(os.urandom(96 << 10)).decode() + "\n")
    time.sleep(0.5)


@long_tier
class Notes(unittest.TestCase):
    def assert_reported(self, cluster, text, before_each=lambda: None):
        def run(*words):
            before_each()
            return cluster.run(*words, check=False)

        for command in ("status", "why"):
            until(lambda command=command: f"note: {text}" in run(command).stderr, f"{command} has the note")
        until(lambda: any(finding["verdict"] == "note" and text in finding["message"]
                          for finding in json.loads(run("doctor", "-o", "json").stdout)["findings"]),
              "doctor has the note")

    def test_failures_until_the_quorum_is_lost(self):
        with Cluster(3) as cluster:
            until(lambda: service(cluster) == (1, 3, 1), "one failure is tolerated")
            self.assertIn(("raftd_cluster_info", None, cluster.status()["cluster_id"]), scrape(cluster)[1])
            until(lambda: not causes(cluster), "a fresh cluster has no notes")
            cluster.kill("n3")
            until(lambda: service(cluster) == (1, 3, 0), "no failure is tolerated")
            self.assert_reported(cluster, "the cluster can tolerate no further failure without n3")
            cluster.kill("n2")
            until(lambda: service(cluster) == (0, 3, None), "there is no leader")
            self.assertEqual(causes(cluster), [])
            cluster.kill("n1")
            self.assertNotIn("raftd_cluster_info", [name for name, _, _ in scrape(cluster)[1]])

    def test_two_voters_are_healthy_with_a_note(self):
        with Cluster(2) as cluster:
            self.assert_reported(cluster, "a cluster of two voters can tolerate no failure")
            until(lambda: cluster.run("status", "--check", "-q", check=False).stderr == "", "the check is silent")

    def test_a_steady_writer_is_warned_before_the_disk_is_full(self):
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: the forecast of a full disk ({mount_skip_reason()})")
        with SmallDisks(1, size_mib=100) as cluster:
            self.assertEqual((causes(cluster), service(cluster)), ([], (1, 1, 0)))
            for _ in range(400):
                write_slowly(cluster)
                if causes(cluster):
                    break
            self.assertEqual(causes(cluster), ["disk_filling"])
            samples = scrape(cluster)[1]
            self.assertEqual(samples["raftd_disk_size_bytes", "n1", None], 100 * MIB)
            self.assertLess(0, samples["raftd_disk_available_bytes", "n1", None])
            self.assertLessEqual(samples["raftd_disk_full_seconds", "n1", None], 15 * 60)
            self.assert_reported(cluster, "n1's disk will be full in ", lambda: write_slowly(cluster))
            cluster.run("why")

            cluster.run("retention", "set", "--bytes", "8MiB", "--yes")
            until(lambda: write_slowly(cluster) or not causes(cluster), "following the hint ends the note")
            cluster.fill("n1")
            until(lambda: service(cluster) == (0, 1, 0), "appends are refused")
            self.assertEqual(scrape(cluster)[1]["raftd_disk_available_bytes", "n1", None], 0)

    def test_a_writer_that_the_age_limit_will_stop_is_not_warned(self):
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: the forecast under an age limit ({mount_skip_reason()})")
        with SmallDisks(1, size_mib=100) as cluster:
            cluster.run("retention", "set", "--age", "80s", "--yes")  # An archive ends every ten seconds.
            end = time.monotonic() + 70
            while time.monotonic() < end:
                write_slowly(cluster)
                self.assertEqual(causes(cluster), [])

    def test_a_writer_that_a_rule_will_stop_is_not_warned(self):
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: the forecast under the size limit of a rule ({mount_skip_reason()})")
        with SmallDisks(1, size_mib=100) as cluster:
            cluster.run("retention", "set", "--topic", "t", "--bytes", "20MiB", "--yes")
            end = time.monotonic() + 60
            while time.monotonic() < end:
                write_slowly(cluster, "--topic", "t")
                self.assertEqual(causes(cluster), [])


if __name__ == "__main__":
    enter_own_mounts()
    main()
