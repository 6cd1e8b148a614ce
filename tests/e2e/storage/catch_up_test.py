"""Tests that a member catches up from a snapshot when the others no longer have the log entries that it needs, even if
the receiver and the source are killed during the transfer."""

import base64
import os
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, Cluster, main, until

LINES = 3000
LINE_BYTES = 64 << 10


def fill(cluster):
    """Appends about 190 MiB of poorly compressible records, which is more than two archives."""
    writer = subprocess.Popen(["raftctl", "append", "-q", "--batch", "8"], cwd=cluster.dir, env=ENVIRONMENT,
                              stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True)
    for _ in range(LINES):
        writer.stdin.write(base64.b64encode(os.urandom(LINE_BYTES * 3 // 4)).decode() + "\n")
    writer.stdin.close()
    return writer.wait()


def archives(cluster, name):
    return len(list((cluster.dir / name / "data" / "snapshot").glob("*.zst")))


def fetched(cluster, name):
    """Returns the total size of the member's complete and partial archives, in bytes."""
    directory = cluster.dir / name / "data" / "snapshot"
    return sum(file.stat().st_size for file in directory.glob("*.part")) + sum(
        file.stat().st_size for file in directory.glob("*.zst"))



def hash_of(cluster, name):
    tail = subprocess.run(f"raftctl tail -n all --member {name} | sha256sum", shell=True, cwd=cluster.dir,
                          env=ENVIRONMENT, capture_output=True, text=True, check=True)
    return tail.stdout


class CatchUp(unittest.TestCase):
    def test_snapshot_transfer_survives_kills_of_receiver_and_source(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "log", buffer_bytes="4MiB")
                cluster.configure(name, "snapshot", wal_keep_bytes="0", transfer_rate="48MiB")
            cluster.run("start")
            leader = cluster.wait_leader()
            away, other = [name for name in cluster.names if name != leader]
            cluster.kill(away)
            self.assertEqual(fill(cluster), 0)
            until(lambda: archives(cluster, leader) >= 2, "two archives")

            cluster.run("start", away, "--wait", "none")
            kills = 0
            for victim in (away, leader, away):
                before = fetched(cluster, away)
                until(lambda before=before: fetched(cluster, away) > before + (8 << 20), "8 MiB of progress")
                cluster.kill(victim)
                kills += 1
                cluster.run("start", victim, "--wait", "none")
            cluster.run("wait", "caught-up", away, "--timeout", "60s")
            cluster.run("wait", "healthy", "--timeout", "60s")
            log = (cluster.dir / away / "raftd.log").read_text()
            self.assertIn(" snapshot_installed ", log)
            self.assertEqual(kills, 3)
            self.assertEqual(len({hash_of(cluster, name) for name in cluster.names}), 1)

            # The member restarts from the installed snapshot and counts toward the quorum.
            cluster.run("restart", away)
            cluster.kill(other)
            cluster.run("append", "after")
            self.assertEqual(cluster.run("tail", "-n", "1", "--member", away).stdout, "after\n")


if __name__ == "__main__":
    main()
