"""Runs members on small, separate file systems that a test can fill and empty.

The test program runs in its own mount namespace, so no mounts are left behind. If the system does not allow that, the
tests are skipped with a message."""

import contextlib
import os
import shutil
import subprocess
import sys

from tests.harness.cluster import Cluster

MIB = 1 << 20
MARK = "RAFTD_E2E_OWN_MOUNTS"


def enter_own_mounts():
    """Re-executes this program in a new mount namespace (and a user namespace, if needed), if the system allows it.
    Call this function before anything else."""
    if MARK in os.environ:
        return
    for flags in (["-m"], ["-Urm"]):
        probe = ["unshare", *flags, "sh", "-c", "mount -t tmpfs none /mnt"]
        with contextlib.suppress(OSError):
            if subprocess.run(probe, capture_output=True, check=False).returncode == 0:
                os.environ[MARK] = flags[0]
                os.execvp("unshare", ["unshare", *flags, sys.executable, *sys.orig_argv[1:]])
    os.environ[MARK] = ""


def mount_skip_reason():
    """Returns the reason why file systems cannot be mounted, or an empty string if they can."""
    return "" if os.environ.get(MARK) else "mounting requires root or a user namespace"


def mount_image(image, at, kind="ext4"):
    """Mounts an image through a loop device. Raises CalledProcessError if that fails.

    noauto_da_alloc keeps ext4 from flushing a file that a program renames without syncing it."""
    options = "loop,noauto_da_alloc" if kind == "ext4" else "loop"
    subprocess.run(["mount", "-o", options, image, at], check=True, capture_output=True)


def unmount_without_writeback(image, at):
    """Unmounts `image` as a power loss would, so that it keeps only what has reached the device."""
    # The kernel may write back at any time, and a copy that overlaps a write could mix two states. If two
    # consecutive copies are equal, the device had exactly that content at the moment between them.
    copy = image.read_bytes()
    while copy != (next_copy := image.read_bytes()):
        copy = next_copy
    subprocess.run(["umount", at], check=True)
    image.unlink()  # the old loop device may still have the file open
    image.write_bytes(copy)


def mount(kind, at, size_mib, work, mkfs_options=()):
    """Mounts a new file system of the type `kind` at `at`. Returns False if this machine cannot mount that kind.

    Any kind but tmpfs is stored in `work`, in an image that is named after `at` and ends with `.image`."""
    at.mkdir(parents=True, exist_ok=True)
    if kind == "tmpfs":
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", at], check=True)
        return True
    image = work / (at.name + ".image")
    with open(image, "wb") as file:
        file.truncate(size_mib * MIB)
    try:
        reserve = ("-m", "0") if kind == "ext4" else ()
        subprocess.run([f"mkfs.{kind}", "-q", *reserve, *mkfs_options, image], check=True, capture_output=True)
        mount_image(image, at, kind)
    except (OSError, subprocess.CalledProcessError):
        return False
    return True


class SmallDisks(Cluster):
    """A cluster in which each member has its own small file system."""

    def __init__(self, nodes, size_mib=40, kind="tmpfs", reserve="6MiB", flags=()):
        # Tests wait for several election timeouts, but a spurious election would look like an effect of the full disk.
        super().__init__(nodes, start=False, flags=flags, election_timeout="3s")
        self.size_mib, self.kind, self.reserve = size_mib, kind, reserve
        self.possible = True
        self.disks = {name: self.work / f"disk-{name}" for name in self.names}

    def __enter__(self):
        super().__enter__()
        for name, disk in self.disks.items():
            if not mount(self.kind, disk, self.size_mib, self.work):
                self.possible = False
                return self
            data = self.dir / name / "data"
            shutil.copytree(data, disk / "data")
            os.chmod(disk / "data", 0o700)
            shutil.rmtree(data)
            data.symlink_to(disk / "data")
            self.configure(name, "log", disk_free_min="12MiB", disk_free_reserve=self.reserve)
            self.configure(name, "snapshot", wal_keep_bytes="4MiB")
        self.run("start")
        self.run("wait", "healthy")
        return self

    def __exit__(self, kind, error, trace):
        try:
            super().__exit__(kind, error, trace)
        finally:
            for disk in self.disks.values():
                subprocess.run(["umount", "-l", disk], capture_output=True, check=False)
            shutil.rmtree(self.work, ignore_errors=True)

    def free(self, name):
        fs_stats = os.statvfs(self.disks[name])
        return fs_stats.f_bavail * fs_stats.f_frsize

    def fill(self, name, leave=0):
        """Fills the member's disk until only `leave` bytes are free, as another program on that disk might."""
        with open(self.disks[name] / "filler", "ab") as file:
            block = bytes(1 << 16)
            while self.free(name) > leave:
                part = block[:max(1, min(len(block), self.free(name) - leave))]
                try:
                    os.write(file.fileno(), part)
                except OSError:
                    if len(block) == 1:
                        break
                    block = block[:len(block) // 16]
            with contextlib.suppress(OSError):
                os.fsync(file.fileno())

    def free_space(self, name):
        with contextlib.suppress(FileNotFoundError):
            (self.disks[name] / "filler").unlink()

    def alarms(self, name):
        members = self.status().get("members", [])
        return next((member["alarms"] for member in members if member["name"] == name), [])
