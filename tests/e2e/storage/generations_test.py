"""Tests the earlier backups in a backup directory. Without them, the save after a mistaken trim would destroy the only
copy of the records."""

import fcntl
import os
import subprocess
import unittest

from tests.e2e.storage.backup_test import Restored, restore, save_into, verified_lsn
from tests.harness import small_disk
from tests.harness.cluster import Cluster, main
from tests.harness.tiers import long_tier


class Generations(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, gateways=0))
        self.directory = self.cluster.work / "backup"

    def save(self, *flags, record=None):
        if record:
            self.cluster.run("append", record)
        return save_into(self.cluster, self.directory, *flags)

    def generations(self):
        return sorted(self.directory.glob("before-*"))

    def assert_restores(self, backup, records):
        self.cluster.run("stop")
        restore(self.cluster, backup, self.cluster.work / "new", "--nodes", 1)
        with Restored(self.cluster.work, self.cluster.work / "new", ["n1"]) as new:
            self.assertEqual(new.records("n1"), records)

    def test_records_survive_a_mistaken_trim_and_later_saves(self):
        self.save(record="precious")
        self.cluster.run("trim", "--before", "end", "--yes")
        previous = self.save().get("previous")
        self.save(record="later")
        self.assertEqual([verified_lsn(self.cluster, path) for path in self.generations()], [1, 1])
        self.assertEqual(previous, str(self.generations()[0]))
        self.assertIsNone(self.save()["previous"])  # nothing has changed
        self.assert_restores(previous, [(1, "precious")])

    @long_tier
    def test_restore_names_the_newest_generation(self):
        self.cluster.run("append", "--batch", 1, "a", "b")
        self.save()
        self.cluster.run("trim", "--before", "end", "--yes")
        previous = self.save()["previous"]
        for flags, code in ([], 0), (["--to", 1], 6):
            done = restore(self.cluster, self.directory, "../new", "--dry-run", *flags, check=code)
            self.assertIn(previous, done.stderr)

    def test_only_keep_deletes_generations(self):
        for record in "abcd":
            self.save(record=record)
        oldest, annotated, recent = self.generations()
        oldest = oldest.rename(self.directory / "before-20200101T000000Z")
        annotated = annotated.rename(self.directory / "before-20200102T000000Z")
        (annotated / "notes.txt").write_text("mine")
        (self.directory / "before-the-migration").mkdir()

        self.assertEqual(self.save()["deleted_backups"], 0)
        self.assertEqual(self.save("--keep", "7d")["deleted_backups"], 2)
        self.assertEqual([oldest.exists(), [path.name for path in annotated.iterdir()]], [False, ["notes.txt"]])
        self.assertEqual(verified_lsn(self.cluster, recent), 3)

        mirrored = self.save("--keep", "0", record="e")
        self.assertEqual((mirrored["previous"], mirrored["deleted_backups"]), (None, 1))
        self.assertEqual(self.generations(), [annotated, self.directory / "before-the-migration"])
        self.assertEqual(verified_lsn(self.cluster, self.directory), 5)
        for arguments in ["--into", "s3://bucket/prefix", "--keep", "0"], ["../file.tar", "--keep", "7d"]:
            self.assertIn("--keep", self.cluster.run("snapshot", "save", *arguments, check=2).stderr)

    @long_tier
    def test_keep_frees_a_disk_that_generations_have_filled(self):
        if reason := small_disk.mount_skip_reason():
            self.skipTest(f"NOT TESTED: a full backup disk ({reason})")
        small_disk.mount("tmpfs", self.directory, 1, self.cluster.work)
        self.addCleanup(subprocess.run, ["umount", "-l", self.directory], check=True)
        for code in 0, 0, 1:  # The disk has room for two of these records.
            self.cluster.run("trim", "--before", "end", "--yes")
            self.cluster.run("append", stdin=os.urandom(400_000).hex())
            self.cluster.run("snapshot", "save", "--into", self.directory, check=code)
        generation, = self.generations()

        # While the current backup is damaged, the generation is the only one that can be restored.
        state, = self.directory.glob("state-*")
        content = state.read_bytes()
        state.write_bytes(content[:-1])
        self.cluster.run("snapshot", "save", "--into", self.directory, "--keep", 0, check=1)
        self.assertEqual(verified_lsn(self.cluster, generation), 1)

        state.write_bytes(content)
        self.assertEqual(self.save("--keep", 0)["deleted_backups"], 1)
        self.assertEqual(verified_lsn(self.cluster, self.directory), 3)

    @long_tier
    def test_generation_shares_only_files_that_never_change(self):
        self.save(record="a")
        self.save(record="b")
        generation, = self.generations()
        archive, = generation.glob("*.zst")
        self.assertEqual([path for path in generation.iterdir() if path.stat().st_nlink > 1], [archive])

        # The corruption of a shared file is repaired in every backup.
        archive.write_bytes(archive.read_bytes()[:-1])
        self.assertEqual(self.save()["corrupt_archives"], 1)
        self.assertEqual(verified_lsn(self.cluster, generation), 1)

    @long_tier
    def test_generation_is_locked_with_its_directory_and_never_saved_into(self):
        self.save(record="a")
        generation = self.save(record="b")["previous"]
        self.assertIn("earlier backup", self.cluster.run("snapshot", "save", "--into", generation, check=7).stderr)
        with open(self.directory / "LOCK", encoding="utf-8") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.assertIn("in use", self.cluster.run("snapshot", "verify", generation + "/", check=7).stderr)

    @long_tier
    def test_backup_without_current_is_kept(self):
        self.save(record="precious")
        (self.directory / "CURRENT").unlink()
        self.cluster.run("trim", "--before", "end", "--yes")
        self.save()
        generation, = self.generations()
        self.assert_restores(generation, [(1, "precious")])


if __name__ == "__main__":
    small_disk.enter_own_mounts()
    main()
