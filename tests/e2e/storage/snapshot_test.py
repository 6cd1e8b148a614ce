"""Tests archives and snapshots on real members. Archives are plain zstd files and identical on all members, even under
load and kill -9. Archived log segments are removed, and all records remain readable."""

import hashlib
import json
import subprocess
import threading
import unittest

from tests.harness.cluster import Cluster, Load, main, until
from tests.harness.corruption import SMALL_LOG_FILES, archives, small_log
from tests.harness.tiers import fast_tier


def segments(cluster, name):
    return sorted((cluster.dir / name / "data" / "wal").glob("*.wal"))


def member(cluster, name):
    return next(m for m in cluster.status()["members"] if m["name"] == name)


class Snapshot(unittest.TestCase):
    def expect_good(self, cluster):
        listed = json.loads(cluster.run("snapshot", "inspect", "-o", "json").stdout)["files"]
        self.assertGreaterEqual(len(listed), len(cluster.names))
        cluster.run("snapshot", "verify", *(item["file"] for item in listed))
        cluster.run("verify", "--deep")
        # The zstd tool can decompress each archive, and the content matches the hash in the file name.
        for file in archives(cluster, cluster.names[0]):
            content = subprocess.run(["zstd", "-dcq", file], capture_output=True, check=True).stdout
            self.assertTrue(file.stem.endswith(hashlib.sha256(content).hexdigest()[:32]), file)

    def take(self, cluster, *flags):
        taken = json.loads(cluster.run("snapshot", "take", "-o", "json", *flags).stdout)
        self.assertTrue(taken["identical"], taken)
        self.assertEqual(len({(m["index"], m["lsn"], m["hash"], m["bytes"]) for m in taken["members"]}), 1, taken)
        return taken["members"]

    def test_snapshots_are_identical_and_records_remain_readable(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster)
            cluster.run("start")
            self.assertEqual([], json.loads(cluster.run("snapshot", "list", "-o", "json").stdout)["archives"])
            expected = []
            for part in range(4):
                records = [f"{part}-{number}-" + "x" * 3000 for number in range(1500)]
                cluster.run("append", stdin="\n".join(records) + "\n")
                expected += records
                members = self.take(cluster)
                self.assertEqual(len(members), 3)
                self.assertEqual(members[0]["lsn"], len(expected))
            again = self.take(cluster)  # no new entries, so the snapshot is the same
            self.assertEqual([m["hash"] for m in again], [m["hash"] for m in members])
            text = cluster.run("snapshot", "take").stdout
            self.assertIn("identical on all members", text)
            self.expect_good(cluster)
            for name in cluster.names:
                self.assertEqual(len(archives(cluster, name)), 4)
                until(lambda name=name: len(segments(cluster, name)) <= SMALL_LOG_FILES, "removal of old segments")
                self.assertEqual(member(cluster, name)["snapshot_lsn"], len(expected))
                self.assertGreater(member(cluster, name)["archive_bytes"], 0)
                self.assertEqual(cluster.records(name), list(enumerate(expected, 1)))
            listed = json.loads(cluster.run("snapshot", "list", "n2", "-o", "json").stdout)
            self.assertEqual([a["records"] for a in listed["archives"]], [1500] * 4)
            # The state and the log survive a restart of all members.
            cluster.run("stop")
            cluster.run("start")
            self.assertEqual(cluster.run("append", "behind").stdout.strip(), str(len(expected) + 1))
            self.assertEqual(cluster.records("n3")[-1], (len(expected) + 1, "behind"))
            self.assertEqual(cluster.run("get", "1").stdout, expected[0])

    @fast_tier
    def test_snapshots_survive_kills_under_load(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster, keep="256MiB")
            cluster.run("start")
            ended = threading.Event()

            def take_repeatedly():
                while not ended.is_set():
                    cluster.run("snapshot", "take", "-q", "--timeout", "2s", check=False)

            snapshotter = threading.Thread(target=take_repeatedly)
            snapshotter.start()
            try:
                with Load(cluster) as load:
                    for turn in range(9):
                        load.progress(50)
                        name = cluster.names[turn % 3]
                        cluster.kill(name)
                        cluster.run("start", name)
                    load.finish()
            finally:
                ended.set()
                snapshotter.join()
            self.take(cluster)
            self.expect_good(cluster)
            self.assertEqual(cluster.records("n1"), cluster.records("n2"))
            self.assertEqual(cluster.records("n1"), cluster.records("n3"))
            for name in cluster.names:
                left = list((cluster.dir / name / "data" / "snapshot").glob("*.tmp"))
                self.assertEqual(left, [])

    def test_corrupt_archive_is_reported_and_repaired(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster)
            cluster.run("start")
            for part in range(3):
                cluster.run("append", stdin="".join(f"{part}-{n}-{'y' * 3000}\n" for n in range(1500)))
                self.take(cluster)
            until(lambda: len(segments(cluster, "n2")) <= SMALL_LOG_FILES, "the removal of archived segments")
            file = archives(cluster, "n2")[0]
            content = bytearray(file.read_bytes())
            content[100] ^= 0x10
            file.write_bytes(content)
            bad = cluster.run("snapshot", "verify", file, check=8)
            self.assertIn(f"{file.name} at byte 0", bad.stderr)
            records = cluster.records("n1")
            self.assertEqual(len(records), 4500)
            # A reader that reaches the corruption either fails or, after the repair, gets the correct records.
            read = cluster.run("tail", "-n", "all", "--member", "n2", check=False)
            if read.returncode == 0:
                self.assertEqual(cluster.records("n2"), records)
            until(lambda: cluster.run("snapshot", "verify", file, check=False).returncode == 0, "the repair")
            self.assertEqual(cluster.records("n2"), records)
            self.assertEqual(cluster.run("append", "on").stdout.strip(), "4501")


if __name__ == "__main__":
    main()
