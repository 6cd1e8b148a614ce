"""What the disk does by itself, for `scripts/bench` to compare with."""

import contextlib
import mmap
import os
import sys
import tempfile
import time

MIB = 1 << 20
CALM_SECONDS = 2.5


def sync_us(folder, count=300):
    """One process, one file written before, 4 KiB and a sync at a time: (quickest tenth, median)."""
    path = folder / "sync"
    with open(path, "wb", buffering=0) as file:
        file.write(bytes(4 << 20))
        os.fsync(file.fileno())
        taken = []
        for number in range(count):
            os.pwrite(file.fileno(), os.urandom(4096), number * 4096)
            begin = time.perf_counter_ns()
            os.fdatasync(file.fileno())
            taken.append((time.perf_counter_ns() - begin) / 1000)
    path.unlink()
    taken.sort()
    return taken[len(taken) // 10], taken[len(taken) // 2]


def wait_for_calm(folder):
    """Until no sync has been held up for a while. A virtual machine gives the memory that a run has freed back to its
    host, some every two seconds, and its disk stands still meanwhile: the next run would pay for the one before. False:
    it doesn't get calm."""
    held_up = max(10 * sync_us(folder, 20)[1] / 1e6, 0.010)
    begin = calm_since = time.monotonic()
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        while (now := time.monotonic()) < calm_since + CALM_SECONDS:
            if now > begin + 8 * CALM_SECONDS:
                print("bench: the disk doesn't get calm, so the next figure may be too bad", file=sys.stderr)
                return False
            os.pwrite(file.fileno(), os.urandom(4096), 0)
            os.fdatasync(file.fileno())
            if time.monotonic() - now > held_up:
                calm_since = time.monotonic()
            time.sleep(0.002)
    return True


def sequential_mb_per_s(folder, size):
    """What the disk writes in a row into a new file, with a sync at the end. Past the page cache: to fill that can take
    longer than the disk does, and would flatter whatever is compared. So would small pages of memory."""
    wait_for_calm(folder)
    path, memory = folder / "sequential", mmap.mmap(-1, 8 * MIB, flags=mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):  # a kernel without huge pages
        memory.madvise(mmap.MADV_HUGEPAGE)
    memory.write(os.urandom(len(memory)))
    block = memoryview(memory)[2 * MIB:6 * MIB]  # the ends may lie in small pages
    blocks = max(size // len(block), 1)
    begin = time.monotonic()
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT), "wb", buffering=0) as file:
        for _ in range(blocks):
            file.write(block)
        os.fsync(file.fileno())
    taken = time.monotonic() - begin
    path.unlink()
    wait_for_calm(folder)
    return blocks * len(block) / 1e6 / taken
