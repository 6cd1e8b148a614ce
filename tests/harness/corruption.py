"""Helpers that corrupt members' files and create clusters with many small files."""

import contextlib
import mmap
import os
import struct
import threading

from tests.harness.cluster import BUILD


def data_files(cluster, name, pattern):
    return sorted((cluster.dir / name / "data").glob(pattern))


def archives(cluster, name):
    """Returns the member's archive files in log order."""
    return sorted(data_files(cluster, name, "snapshot/*.zst"), key=lambda path: int(path.name.split("-")[0]))


def flip(path, at, bits=0x10):
    with open(path, "r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ bits]))


def flip_in_record(segment, start):
    """Flips a bit in the first record that begins with `start`. Corruption in a group's padding would go undetected."""
    flip(segment, segment.read_bytes().index(start) + 100)


class BadPage:
    """Makes one page of a file unreadable for the programs that run with `prefix` (see the disk shim's BadPage)."""

    def __init__(self, directory):
        control = directory / "bad-page"
        control.write_bytes(bytes(32))
        with open(control, "r+b") as file:
            self._shared = mmap.mmap(file.fileno(), 0)
        self._file = None
        self.prefix = ("env", f"LD_PRELOAD={BUILD / 'libraftd_disk_shim.so'}", f"RAFTD_SHIM_BAD_PAGE={control}")

    def put(self, path, offset):
        """Moves the bad page to `offset` of `path`. The file stays open, so that no other file gets its inode."""
        self.heal()
        self._file = os.open(path, os.O_RDONLY)
        info = os.fstat(self._file)
        struct.pack_into("=qq", self._shared, 16, offset - offset % 4096, 0)
        struct.pack_into("=QQ", self._shared, 0, info.st_dev, info.st_ino)

    def heal(self):
        struct.pack_into("=Q", self._shared, 8, 0)
        if self._file is not None:
            os.close(self._file)
        self._file = None

    def is_gone(self):
        """Returns true if the page was overwritten, or its file was removed or replaced."""
        return struct.unpack_from("=Q", self._shared, 8)[0] == 0 or os.fstat(self._file).st_nlink == 0

    def was_met(self):
        return struct.unpack_from("=q", self._shared, 24)[0] > 0


# Maximum WAL files of a small log whose older entries are archived: 5 in use, the next segment, and 4 for recycling.
SMALL_LOG_FILES = 10


def small_log(cluster, keep="4MiB"):
    """Configures small segments. Disables the scrubber, so that only the test's own actions detect corruption."""
    for name in cluster.names:
        cluster.configure(name, "log", segment_bytes="1MiB", buffer_bytes="2MiB", scrub_rate="0")
        cluster.configure(name, "snapshot", wal_keep_bytes=keep)


FILLER = "x" * 20_000


@contextlib.contextmanager
def active_log(cluster):
    """Keeps the members of a small_log() from releasing their archived and recycled segments, as they do after 20 s in
    which they have written less than 16 KiB. Appends FILLER every few seconds while the cluster accepts appends."""
    ended = threading.Event()

    def append_occasionally():
        while not ended.wait(3):
            cluster.run("append", FILLER, check=False)

    appender = threading.Thread(target=append_occasionally)
    appender.start()
    try:
        yield
    finally:
        ended.set()
        appender.join()


def fill(cluster, parts=3, records=1500, record_bytes=3000):
    """Appends `parts` runs of records and takes a snapshot after each run."""
    for part in range(parts):
        cluster.run("append", stdin="".join(f"{part}-{n}-{'z' * record_bytes}\n" for n in range(records)))
        cluster.run("snapshot", "take", "-q")
