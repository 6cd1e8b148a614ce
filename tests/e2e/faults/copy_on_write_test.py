"""Tests members on real file systems that copy on write. btrfs also has checksums, so a flipped bit on its device
reaches the member as a failed read."""

import pathlib
import subprocess
import unittest

from tests.harness.cluster import main
from tests.harness.corruption import data_files, flip
from tests.harness.small_disk import SmallDisks, enter_own_mounts, mount_image, mount_skip_reason
from tests.harness.tiers import long_tier

WARNING = "overwriting the log needs free space"
BLOCK = 4096


@long_tier
class CopyOnWrite(unittest.TestCase):
    def start(self, kind: str) -> SmallDisks:
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: {kind} ({mount_skip_reason()})")
        cluster = self.enterContext(SmallDisks(1, size_mib=320, kind=kind))
        if not cluster.possible:
            self.skipTest(f"NOT TESTED: {kind} (cannot mount this file system)")
        cluster.run("append", "one")
        return cluster

    def flip_on_device(self, cluster: SmallDisks, path: pathlib.Path, offset: int) -> None:
        """Flips a bit in the block at `offset` of the file, behind the back of the file system."""
        content = path.read_bytes()[offset:offset + 256]
        image = cluster.work / "disk-n1.image"
        subprocess.run(["umount", cluster.disks["n1"]], check=True)
        device = image.read_bytes()
        for at in range(0, len(device), BLOCK):  # also hits the old copies of the block
            if device.startswith(content, at):
                flip(image, at + 100)
        mount_image(image, cluster.disks["n1"], "btrfs")
        with open(path, "rb", buffering=0) as file, self.assertRaises(OSError):
            file.seek(offset)
            file.read(1)

    def test_a_member_on_btrfs_repairs_a_flipped_bit(self) -> None:
        cluster = self.start("btrfs")
        self.assertIn(WARNING, cluster.run("doctor", check=False).stdout)
        # btrfs keeps a file of less than 2 KiB in its metadata, of which it has two copies.
        cluster.run("topic", "create", *(f"topic-{number}" for number in range(50)))

        for pattern, offset in ("state/*.ldb", 0), ("wal/*1.wal", 1 << 20):
            cluster.run("stop")
            path = max(data_files(cluster, "n1", pattern), key=lambda file: file.stat().st_size)
            if offset:  # stands for the stale content of a recycled segment, and makes the block recognizable
                with open(path, "r+b") as file:
                    file.seek(offset)
                    file.write(b"stale" * 100)
            self.flip_on_device(cluster, path, offset)
            self.assertIn("repairable", cluster.run("fsck", check=8).stdout)
            cluster.run("start")
            self.assertEqual(cluster.records("n1"), [(1, "one")])
        cluster.run("stop")
        self.assertIn("result    good", cluster.run("fsck").stdout)

    def test_doctor_warns_of_a_reflink_copy_on_xfs(self) -> None:
        cluster = self.start("xfs")
        self.assertNotIn(WARNING, cluster.run("doctor", check=False).stdout)
        disk = cluster.disks["n1"]
        subprocess.run(["cp", "-r", "--reflink=always", disk / "data" / "wal", disk / "copy"], check=True)
        self.assertIn(WARNING, cluster.run("doctor", check=False).stdout)


if __name__ == "__main__":
    enter_own_mounts()
    main()
