"""Cuts the power under a real member whose data is on a loop-mounted ext4 image.

The image has only what the kernel has written to the device, so a copy of the image is the disk after a power loss.
The preloaded shim (tests/disk_conformance/shim.cpp) kills the member at a chosen call, and its trace shows what the
member did. See docs/internals/testing.md for what this test does not cover."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time
import unittest

from tests.harness.cluster import BUILD, ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.small_disk import enter_own_mounts, mount, mount_image, mount_skip_reason, unmount_without_writeback
from tests.harness.tiers import long_tier

IMAGE_MIB = 192  # a member with less than 132 MiB free does not recycle segments
INODES, INODES_PER_BLOCK = 256, 16
# Each kill point has a pattern for a line of the shim's trace, and the number of later syncs to choose from.
KILL_POINTS = {
    "an archive is written": ("write|*/archive.tmp|*", 4),
    "a snapshot is committed": ("rename|*/snapshot/CURRENT*", 4),
    "recycling begins": ("rename|*.wal|*", 4),
    "recycling ends": ("rename|*.wal.unfinished|*", 4),
    "a trim deletes an archive": ("remove|*.zst|*", 4),
    "a record is written": ("direct|*.wal|*", 100),
}


class DataLoss(AssertionError):
    """The member does not start after a power loss, or has lost something that it acknowledged."""


class Machine(Cluster):
    """A cluster of one member, so that no other member can repair a loss."""

    def __init__(self, has_journal):
        super().__init__(1, start=False)
        self.has_journal = has_journal
        self.disk, self.memory = self.work / "disk", self.work / "memory"
        self.image, self.trace = self.memory / "disk.image", self.memory / "trace"
        self.process = None
        self.numbers = itertools.count()
        self.acknowledged = {}  # LSN -> record
        self.trim_requested = self.trim_acknowledged = 1  # the first LSN to keep
        self.recycled = set()  # old and new paths of recycled segments
        self.counts = collections.Counter()

    def __exit__(self, kind, error, trace):
        if self.process:
            self.kill_member()
        for path in (self.disk, self.memory):
            subprocess.run(["umount", "-l", path], capture_output=True, check=False)
        super().__exit__(kind, error, trace)

    def install_disk(self):
        """Moves the member's data to a new image. Returns False if this machine has no loop mounts."""
        mount("tmpfs", self.memory, 2 * IMAGE_MIB, self.work)  # so that syncs do not wait for the machine's disk
        features = "has_journal" if self.has_journal else "^has_journal"
        options = ["-b", "4096", "-I", str(4096 // INODES_PER_BLOCK), "-N", str(INODES), "-O", features]
        if not mount("ext4", self.disk, IMAGE_MIB, self.memory, options):
            return False
        # Leave one unrelated file in each block of the inode table.
        for number in range(os.statvfs(self.disk).f_ffree):
            (self.disk / f"unrelated-{number}").touch()
        for file in list(self.disk.glob("unrelated-*")):
            if file.stat().st_ino % INODES_PER_BLOCK != 0:
                file.unlink()
        shutil.move(self.dir / "n1/data", self.disk / "data")
        (self.dir / "n1/data").symlink_to(self.disk / "data")
        subprocess.run(["sync", "--file-system", self.disk], check=True)
        self.configure("n1", "log", segment_bytes="1MiB", disk_free_min="4MiB", disk_free_reserve="2MiB")
        self.configure("n1", "snapshot", wal_keep_bytes="2MiB")
        return True

    def start_member(self, fault=None, pattern="*"):
        """Starts the member. The shim injects `fault`, counting calls from the first that matches `pattern`."""
        member = self.dir / "n1"
        shim = {"LD_PRELOAD": str(BUILD / "libraftd_disk_shim.so"), "RAFTD_SHIM_DIR": str(member / "data"),
                "RAFTD_SHIM_TRACE": str(self.trace), "RAFTD_SHIM_DIRECT": "1", "RAFTD_SHIM_FROM": pattern}
        if fault:
            shim["RAFTD_SHIM_FAULT"] = fault
        with open(member / "raftd.log", "a") as log:
            self.process = subprocess.Popen(["raftd", "--config", member / "raftd.toml"], cwd=member,
                                            env=ENVIRONMENT | shim, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_running(self):
        return self.process.poll() is None

    def wait_until_started(self):
        until(lambda: not self.is_running() or self.leader(), "the member leads or exits")

    def kill_member(self):
        self.process.kill()
        return self.process.wait(TIMEOUT)

    def request(self, *words, stdin=""):
        """Runs raftctl until it exits or the member dies. Returns its exit code and its complete lines of output."""
        with subprocess.Popen(["raftctl", *map(str, words), "--timeout", f"{TIMEOUT}s"], cwd=self.dir, text=True,
                              env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              stderr=subprocess.DEVNULL) as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
            output = pool.submit(client.communicate, stdin)
            while not concurrent.futures.wait([output], timeout=0.05).done:
                if not self.is_running():
                    client.kill()
            return client.returncode, output.result()[0].split("\n")[:-1]

    def append(self, count):
        """Appends records one by one, and returns how many were acknowledged.

        The member writes the small records with O_DIRECT and the large ones through the page cache."""
        sizes = random.choices((10, 2_000, 40_000), (20, 10, 1), k=count)
        records = [f"{next(self.numbers)}-{random.randbytes(size).hex()}" for size in sizes]
        _, lsns = self.request("append", "-q", "--batch", 1, "--in-flight", 2, stdin="\n".join(records) + "\n")
        for lsn, record in zip(map(int, lsns), records):
            if self.acknowledged.setdefault(lsn, record) != record:
                raise DataLoss(f"LSN {lsn} was acknowledged for two records")
        return len(lsns)

    def snapshot_and_trim(self):
        """Takes a snapshot and trims the log. The records that remain are partly in archives and partly in the WAL."""
        self.request("snapshot", "take")
        before = self.trim_requested = max(self.trim_requested, max(self.acknowledged.copy(), default=0) - 400)
        if self.request("trim", "--before", before, "--yes")[0] == 0:
            self.trim_acknowledged = before

    def work_until_killed(self):
        """Appends, takes snapshots and trims concurrently until the shim kills the member."""
        deadline = time.monotonic() + TIMEOUT

        def repeat(action):
            while self.is_running() and time.monotonic() < deadline:
                action()

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            maintenance = pool.submit(repeat, self.snapshot_and_trim)
            repeat(lambda: self.append(100))
            maintenance.result()
        if self.is_running():
            raise AssertionError(f"the member did not reach its kill point within {TIMEOUT} s")
        self.expect_killed()

    def expect_killed(self):
        if (code := self.kill_member()) != -signal.SIGKILL:
            raise DataLoss(f"the member exited with code {code}")

    def sync_unrelated_files(self):
        """Without a journal, this writes all of the member's inodes to the device, but none of its directories."""
        for file in self.disk.glob("unrelated-*"):
            with open(file, "wb") as opened:
                os.fsync(opened.fileno())

    def cut_power(self):
        """Kills the member, discards everything that has not reached the device, and mounts the disk again."""
        self.expect_killed()
        unmount_without_writeback(self.image, self.disk)
        if not self.has_journal:
            # Repair the file system, as a boot would. Exit code 1 means that errors were corrected.
            fsck = subprocess.run(["e2fsck", "-f", "-y", self.image], capture_output=True, text=True, check=False)
            if fsck.returncode not in (0, 1):
                raise AssertionError(f"e2fsck exited with code {fsck.returncode}\n{fsck.stdout}{fsck.stderr}")
        mount_image(self.image, self.disk)
        self.counts["power losses"] += 1

    def verify(self):
        """Starts the member and checks that it has every acknowledged record and trim. Then kills the member."""
        self.start_member()
        self.wait_until_started()
        code, lines = self.request("tail", "-n", "all", "-o", "jsonl")
        self.expect_killed()
        if code != 0:
            raise DataLoss(f"cannot read the log: raftctl tail exited with code {code}")
        records = {record["lsn"]: record["data"] for record in map(json.loads, lines)}
        lost = [lsn for lsn, record in self.acknowledged.items()
                if (lsn >= self.trim_requested or lsn in records) and records.get(lsn) != record]
        if lost:
            raise DataLoss(f"{len(lost)} acknowledged records are missing or changed, starting at LSN {min(lost)}")
        if records and min(records) < self.trim_acknowledged:
            raise DataLoss(f"LSN {min(records)} is back after a trim before LSN {self.trim_acknowledged}")

    def count_calls(self):
        """Adds the calls in the trace to `counts`, and empties the trace."""
        for line in self.trace.read_text().splitlines():
            kind, path, *_ = line.split("|")
            if kind == "rename" and path.endswith((".wal", ".wal.unfinished")):
                self.recycled.add(path.removesuffix(".unfinished"))
                self.counts["recycled segments"] += path.endswith(".unfinished")
            elif kind == "direct":
                self.counts["direct writes to recycled segments"] += path in self.recycled
            elif kind == "remove":
                self.counts["deleted archives"] += path.endswith(".zst")
        self.trace.unlink()


class PowerLoss(unittest.TestCase):
    @contextlib.contextmanager
    def machine(self, has_journal):
        if reason := mount_skip_reason():
            self.skipTest(f"NOT TESTED: power loss on a real file system ({reason})")
        with Machine(has_journal) as machine:
            if not machine.install_disk():
                self.skipTest("NOT TESTED: power loss on a real file system (cannot mount an ext4 image)")
            yield machine

    def survive_each_kill_point(self, has_journal):
        with self.machine(has_journal) as machine:
            rounds = [(name, random.randint(1, syncs), False) for name, (_, syncs) in KILL_POINTS.items()]
            rounds.append(("a snapshot is committed", 1, False))  # CURRENT is replaced, but not yet durably
            rounds += [(name, 1, True) for name in KILL_POINTS]
            for name, number, restarts in rounds:
                print(f"{name}, kill before sync {number}{', restart' * restarts}, power loss", file=sys.stderr)
                machine.start_member(f"sync:{number}:KILL:once", KILL_POINTS[name][0])
                machine.work_until_killed()
                if restarts:
                    # The new process sees what the old one left in the page cache, and must not rely on it unsynced.
                    machine.start_member()
                    machine.wait_until_started()
                    self.assertEqual(machine.append(20), 20)
                elif not has_journal:
                    machine.sync_unrelated_files()
                machine.cut_power()
                machine.verify()
                machine.count_calls()
            print(f"{len(machine.acknowledged)} acknowledged records, {dict(machine.counts)}", file=sys.stderr)
            for description in ("recycled segments", "direct writes to recycled segments", "deleted archives"):
                self.assertGreater(machine.counts[description], 0, description)

    @long_tier
    def test_survives_power_loss_with_a_journal(self):
        self.survive_each_kill_point(has_journal=True)

    def test_survives_power_loss_without_a_journal(self):
        self.survive_each_kill_point(has_journal=False)

    def test_skipped_syncs_are_detected(self):
        for has_journal in (True, False):
            with self.machine(has_journal) as machine, self.assertRaises(DataLoss):
                for _ in range(5):  # the kernel may happen to write everything back in time
                    machine.start_member("sync:1:SKIP:lasting")
                    machine.wait_until_started()
                    self.assertEqual(machine.append(100), 100)
                    machine.cut_power()
                    machine.verify()


if __name__ == "__main__":
    enter_own_mounts()
    main()
