"""Tests `raftctl fsck`: it refuses a running member, accepts intact files, reports corruption by file and offset, and
repairs only what can be rebuilt from local data."""

import json
import os
import struct
import unittest

from tests.harness.cluster import Cluster, main, raftctl, until
from tests.harness.corruption import flip
from tests.harness.tiers import fast_tier


class Fsck(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3).__enter__()
        self.addCleanup(lambda: self.cluster.__exit__(None, None, None))
        self.data = self.cluster.dir / "n1" / "data"
        # Exceed the first segment's 2 MiB, so that the segment is sealed and has a footer.
        self.records = 3000
        lines = "".join(f"{i:08}" + "x" * 1000 + "\n" for i in range(self.records))
        self.cluster.run("append", "-q", stdin=lines)

    def stop(self):
        self.cluster.run("wait", "caught-up", "n1")
        self.cluster.run("stop")

    def fsck(self, *words, check=0):
        report = json.loads(self.cluster.run("fsck", *words, "-o", "json", check=check).stdout)
        self.assertEqual(len(report["directories"]), 1)
        return report["directories"][0]

    def test_a_running_member_is_refused(self):
        done = self.cluster.run("fsck", "n1", check=7)
        self.assertIn(f"in use by process {self.cluster.pid('n1')}", done.stderr)
        self.assertIn("raftctl verify --deep", done.stderr)
        self.assertEqual(done.stdout, "")
        error = json.loads(self.cluster.run("fsck", "n1/data", "-o", "json", check=7).stdout)["error"]
        self.assertEqual((error["code"], error["exit"]), ("conflict", 7))
        done = self.cluster.run("fsck", self.cluster.work, check=6)
        self.assertIn("not a data directory", done.stderr)

    def test_repairs_footer_state_and_leftover_files(self):
        self.cluster.run("snapshot", "take")
        self.stop()
        self.assertIn("result    good", self.cluster.run("fsck").stdout)
        segment = self.data / "wal" / f"{1:016}.wal"
        with open(segment, "rb") as file:
            file.seek(4096)
            seal = struct.unpack("<8Q", file.read(64))
        self.assertGreater(seal[5], 0, "the segment has a footer")
        flip(segment, seal[5] + 90)
        for name in os.listdir(self.data / "state"):
            if name.endswith((".log", ".ldb")) and (self.data / "state" / name).stat().st_size > 80:
                flip(self.data / "state" / name, 70)
        (self.data / "boots.tmp").write_text("torn")
        (self.data / "snapshot" / "archive.tmp").write_text("torn")
        (self.data / "notes.txt").write_text("mine")

        found = self.fsck("n1", check=8)
        by_file = {find["file"]: find for find in found["findings"]}
        self.assertEqual(by_file[f"wal/{segment.name}"]["severity"], "repairable")
        self.assertEqual(by_file[f"wal/{segment.name}"]["offset"], seal[5])
        self.assertEqual(by_file["state"]["severity"], "repairable")
        for name in ("boots.tmp", "snapshot/archive.tmp", "notes.txt"):
            self.assertEqual(by_file[name]["severity"], "leftover")
        self.assertEqual((found["ok"], found["corruptions"], found["repaired"]), (False, 2, 0))

        lines = self.cluster.run("fsck", "n1", "--repair", "-o", "jsonl").stdout.splitlines()
        self.assertEqual([json.loads(line)["kind"] for line in lines], ["finding"] * 5 + ["directory"])
        summary = json.loads(lines[-1])["directory"]
        self.assertEqual((summary["ok"], summary["corruptions"], summary["repaired"]), (True, 0, 4))
        self.assertEqual([find["file"] for find in self.fsck("n1")["findings"]], ["notes.txt"])
        self.assertTrue((self.data / "notes.txt").exists())
        self.cluster.run("start")
        self.cluster.run("wait", "healthy")
        until(lambda: len(self.cluster.records("n1")) == self.records, "all records of n1")
        self.assertIn("state_rebuilt", (self.cluster.dir / "n1" / "raftd.log").read_text())
        self.cluster.run("append", "goes on")

    @fast_tier
    def test_reports_corruption_that_cannot_be_repaired_locally(self):
        self.cluster.run("snapshot", "take")
        self.stop()
        segment = self.data / "wal" / f"{1:016}.wal"
        archive = min((self.data / "snapshot").glob("*.zst"))
        self.assertEqual(self.cluster.run("debug", "wal", "n1/data").stdout.count("segment at=0 "), 2)
        lines = self.cluster.run("debug", "wal", segment, "-o", "jsonl").stdout.splitlines()
        groups = [json.loads(line) for line in lines]
        entry = next(group["at"] for group in groups if group.get("entries")) + 128
        flip(segment, entry + 40)
        flip(archive, 100)
        for flags in ((), ("--repair",)):
            done = self.cluster.run("fsck", "n1/data", *flags, check=8)
            self.assertIn(f"wal/{segment.name} at byte {entry}: corrupt entry: ", done.stdout)
            self.assertIn(f"snapshot/{archive.name} at byte 0: ", done.stdout)
            self.assertIn("result    2 problems", done.stdout)
            self.assertIn("raftctl member replace n1", done.stderr)
        # If identity.toml is corrupt beyond repair, fsck must not modify anything.
        (self.data / "boots.tmp").write_text("torn")
        flip(self.data / "identity.toml", 150)
        found = self.fsck("n1", "--repair", check=8)
        self.assertEqual(found["repaired"], 0)
        self.assertIn("identity.toml", [find["file"] for find in found["findings"]])
        self.assertTrue((self.data / "boots.tmp").exists())
        others = self.cluster.run("fsck", "n2", "n3").stdout
        self.assertEqual(others.count("result    good"), 2)


class MemberNames(unittest.TestCase):
    def test_commands_that_read_a_data_directory_accept_a_member_name(self):
        with Cluster(1) as cluster, Cluster(1, start=False) as other:
            cluster.run("append", "one")
            cluster.run("snapshot", "take")
            cluster.run("stop")
            self.assertIn("raftctl fsck n1", cluster.run("snapshot", "verify", "n1", check=2).stderr)
            for line in ("fsck n1", "fsck n1/data", "snapshot inspect n1",
                         "debug wal n1", "recover --force-new-cluster n1 --dry-run",
                         "snapshot restore n1 new --dry-run"):
                with self.subTest(line):
                    raftctl("--cluster", cluster.dir, *line.split(), cwd=cluster.work)
            # The name refers to the cluster on the command line, not to the one in the working directory.
            data = cluster.dir / "n1" / "data"
            self.assertIn(str(data), other.run("--cluster", cluster.dir, "fsck", "n1").stdout)
            moved = data.rename(cluster.work / "disk")
            settings = data.parent / "raftd.toml"
            settings.write_text(settings.read_text().replace('data_dir = "data"', f'data_dir = "{moved}"'))
            self.assertIn(str(moved), cluster.run("fsck", "n1").stdout)


if __name__ == "__main__":
    main()
