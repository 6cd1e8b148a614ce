"""Measures a cluster with a retention limit under sustained writes: each member's disk, memory and file descriptor
usage, and the recovery work after kill -9. Used by e2e.bounded and `scripts/soak cluster bounded`."""

import dataclasses
import json
import os
import pathlib
import re
import signal
import struct
import subprocess
import threading
import time

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, until

MIB = 1 << 20
ARCHIVE_BYTES = 64 * MIB  # encoded size limit of an archive; ARCHIVE_ENTRIES also applies
ARCHIVE_ENTRIES = 65_536
RSS_MAX = 256 * MIB  # with the default settings
DESCRIPTORS_MAX = 128  # with few clients; independent of the number of archives and segments


@dataclasses.dataclass
class Settings:
    retention: int = 1024 * MIB
    segment: int = 64 * MIB
    wal_keep: int = 256 * MIB
    transfer_keep: int = 1024 * MIB

    def kept_max(self):
        """Returns the most bytes that retention may keep. The archive that straddles the limit is kept in full."""
        return self.retention + ARCHIVE_BYTES + MIB

    def disk_max(self):
        """Returns a member's disk bound, which is two segments below the formula in docs/reference/operations.md."""
        wal = max(2 * self.wal_keep, self.wal_keep + self.transfer_keep)
        return self.retention + wal + 6 * ARCHIVE_BYTES + 3 * self.segment + 64 * MIB


def disk_usage(directory):
    """Returns the allocated bytes under `directory`. Tolerates files that are deleted during the scan."""
    total = 0
    for at, _, files in os.walk(directory):
        for file in files:
            try:
                total += os.lstat(os.path.join(at, file)).st_blocks * 512
            except FileNotFoundError:
                pass
    return total


class ResourceMonitor(threading.Thread):
    """Samples the members' resource usage periodically and records each member's peaks."""

    def __init__(self, cluster, every_s=0.1):
        super().__init__(daemon=True)
        self.cluster, self.every_s = cluster, every_s
        self.peaks = {name: {"disk": 0, "wal": 0, "rss": 0, "descriptors": 0} for name in cluster.names}
        self.sample_count = 0
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.wait(self.every_s):
            self.sample_count += 1
            for name in self.cluster.names:
                self.sample(name)

    def sample(self, name):
        directory, peak = self.cluster.dir / name, self.peaks[name]
        now = {"disk": disk_usage(directory), "wal": disk_usage(directory / "data" / "wal")}
        try:
            process = pathlib.Path(f"/proc/{self.cluster.pid(name)}")
            now["rss"] = int(re.search(r"VmRSS:\s+(\d+)", (process / "status").read_text())[1]) * 1024
            now["descriptors"] = len(os.listdir(process / "fd"))
        except (OSError, ValueError, TypeError, IndexError):
            pass  # the member is not running
        for metric, value in now.items():
            peak[metric] = max(peak[metric], value)

    def stop(self):
        if not self.is_alive():
            raise AssertionError("the resource monitor exited early")
        self.stopping.set()
        self.join(TIMEOUT)

    def largest(self, metric):
        return max(peak[metric] for peak in self.peaks.values())


class BulkWriter:
    """Appends incompressible records through a `raftctl append` process, which fails over if a member dies."""

    def __init__(self, cluster, record_bytes):
        self.record_bytes, self.bytes_sent = record_bytes, 0
        self.process = subprocess.Popen(
            ["raftctl", "append", "-q", "--format", "length", "--timeout", "60s"], cwd=cluster.dir, env=ENVIRONMENT,
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)

    def write(self, count_bytes, until_s=float("inf")):
        head, end = struct.pack(">I", self.record_bytes), self.bytes_sent + count_bytes
        while self.bytes_sent < end and time.monotonic() < until_s:
            block = os.urandom(MIB)
            at = range(0, MIB, self.record_bytes)
            self.process.stdin.write(b"".join(head + block[i:i + self.record_bytes].ljust(self.record_bytes)
                                              for i in at))
            self.bytes_sent += len(at) * self.record_bytes

    def end(self):
        reported = self.process.communicate(timeout=TIMEOUT * 5)[1].decode()
        if self.process.returncode != 0:
            raise AssertionError(f"append exited with code {self.process.returncode}: {reported[-500:]}")


class SleepingReader:
    """A suspended `raftctl tail`. It must not make the members buffer more than its flow-control window."""

    def __init__(self, cluster):
        self.process = subprocess.Popen(["raftctl", "tail", "-n", "all", "-f"], cwd=cluster.dir, env=ENVIRONMENT,
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until(lambda: (pathlib.Path(f"/proc/{self.process.pid}/fd")).exists(), "the reader starts")
        self.process.send_signal(signal.SIGSTOP)

    def end(self):
        self.process.kill()
        self.process.wait()


@dataclasses.dataclass
class Restart:
    member: str
    bytes_read: int  # from the WAL
    replayed: int  # entries after the stored state or the snapshot
    lag: int  # entries appended while the member was down
    seconds: float  # from process start until the state has caught up with the log


def events(cluster, name, since, event):
    text = (cluster.dir / name / "raftd.log").read_text(errors="replace")[since:]
    found = re.search(rf" {event} (.*)", text)
    return dict(re.findall(r"(\w+)=(\S+)", found[1])) if found else None


def restart(cluster, name):
    """Kills the member with SIGKILL, restarts it, and returns measurements of its recovery."""
    cluster.kill(name)
    log = cluster.dir / name / "raftd.log"
    since = len(log.read_text(errors="replace"))
    started = time.monotonic()
    cluster.run("start", name, "--wait", "none")
    until(lambda: events(cluster, name, since, "state_current"), f"the state of {name}")
    seconds = time.monotonic() - started
    recovered = events(cluster, name, since, "wal_recovered")
    state = events(cluster, name, since, "state_loaded")
    if state is None:  # rebuilt from the snapshot, so that the missing snapshot is taken
        state = events(cluster, name, since, 'state_rebuilt message="a completed archive has no snapshot"')
    if state is None:
        raise AssertionError(f"{name} lost its stored state when it was killed")
    current = events(cluster, name, since, "state_current")
    end, applied = int(state["log_end"]), int(state.get("applied") or state["from"])
    return Restart(name, int(recovered["bytes_read"]), max(end - applied, 0),
                   max(int(current["applied"]) - end, 0), seconds)


def retained(cluster):
    return json.loads(cluster.run("retention", "show", "-o", "json").stdout)


def set_up(cluster, settings):
    for name in cluster.names:
        cluster.configure(name, "log", segment_bytes=str(settings.segment))
        cluster.configure(name, "snapshot", wal_keep_bytes=str(settings.wal_keep),
                          transfer_keep_bytes=str(settings.transfer_keep))
    cluster.run("start")
    cluster.run("retention", "set", "--yes", "--bytes", settings.retention)
