"""Tests that a member reports what an entry does only once. Otherwise each crash would add trims and checkpoints that
did not happen to `raftctl events`, the dashboard and the log."""

import shutil
import unittest

from tests.harness.cluster import Cluster, main, until

KINDS = ("trimmed", "checkpoint", "checkpoint_dropped")


def applied_events(cluster):
    """Returns the kinds of n1's events that come from entries, once n1 has applied its entire log."""
    cluster.run("cursor", "list")
    return [line.split()[2] for line in cluster.run("events").stdout.splitlines() if line.split()[2] in KINDS]


class Replay(unittest.TestCase):
    def test_only_entries_that_are_new_to_the_member_are_events(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", *"abcd")
            cluster.run("checkpoint", "put", "-", "--name", "app", "--upto", 3, stdin="state")
            cluster.run("checkpoint", "delete", 3, "--name", "app", "--yes")
            cluster.run("trim", "--before", 2, "--yes")
            self.assertEqual(applied_events(cluster), ["checkpoint", "checkpoint_dropped", "trimmed"])

            # Without its store, the member replays the log as after a crash.
            cluster.run("stop")
            shutil.rmtree(cluster.dir / "n1/data/state")
            cluster.run("start")
            self.assertEqual(applied_events(cluster), [])
            self.assertEqual((cluster.dir / "n1/raftd.log").read_text().count(" info trimmed "), 1)

            cluster.run("trim", "--before", 3, "--yes")
            self.assertEqual(applied_events(cluster), ["trimmed"])

    def test_a_member_reports_a_trim_that_it_has_missed(self):
        with Cluster(3, gateways=0) as cluster:
            cluster.run("append", *"abcd")
            cluster.run("stop", "n3")
            cluster.run("trim", "--before", 2, "--yes")
            cluster.run("start", "n3")
            until(lambda: " n3  trimmed " in cluster.run("events").stdout, "n3 reports the trim")


if __name__ == "__main__":
    main()
