"""Measures raw disk performance, which `scripts/bench` uses as a baseline."""

import contextlib
import mmap
import os
import sys
import tempfile
import time

MIB = 1 << 20
IDLE_SECONDS = 2.5


def sync_us(directory, count=300):
    """Returns the p10 and p50 latency in microseconds of an fdatasync after overwriting 4 KiB of an existing file."""
    path = directory / "sync"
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


def wait_for_idle(directory):
    """Waits until no sync has stalled for IDLE_SECONDS. Returns False on timeout.

    A virtual machine returns freed memory to its host in batches, every two seconds, and its disk stalls meanwhile.
    Without this wait, one run would slow down the next."""
    held_up = max(10 * sync_us(directory, 20)[1] / 1e6, 0.010)
    begin = idle_since = time.monotonic()
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while (now := time.monotonic()) < idle_since + IDLE_SECONDS:
            if now > begin + 8 * IDLE_SECONDS:
                print("bench: the disk keeps stalling, so the next result may be pessimistic", file=sys.stderr)
                return False
            os.pwrite(file.fileno(), os.urandom(4096), 0)
            os.fdatasync(file.fileno())
            if time.monotonic() - now > held_up:
                idle_since = time.monotonic()
            time.sleep(0.002)
    return True


def sequential_mb_per_s(directory, size):
    """Returns the throughput in MB/s of writing `size` bytes sequentially to a new file, including a final sync.

    Uses direct I/O and huge pages. The page cache or small pages could be slower than the disk, which would understate
    the baseline."""
    wait_for_idle(directory)
    path, memory = directory / "sequential", mmap.mmap(-1, 8 * MIB, flags=mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):  # The kernel may not support huge pages.
        memory.madvise(mmap.MADV_HUGEPAGE)
    memory.write(os.urandom(len(memory)))
    block = memoryview(memory)[2 * MIB:6 * MIB]  # The ends of the mapping may use small pages.
    blocks = max(size // len(block), 1)
    begin = time.monotonic()
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT), "wb", buffering=0) as file:
        for _ in range(blocks):
            file.write(block)
        os.fsync(file.fileno())
    taken = time.monotonic() - begin
    path.unlink()
    wait_for_idle(directory)
    return blocks * len(block) / 1e6 / taken
