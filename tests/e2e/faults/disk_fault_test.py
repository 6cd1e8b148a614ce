"""Makes a real member's Nth disk call of some kind fail, hang or kill the process (with
tests/disk_conformance/shim.cpp). The member must exit with a documented code or keep working, and must have every
acknowledged record after a restart."""

import collections
import contextlib
import signal
import subprocess
import unittest

from tests.harness.cluster import BUILD, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until

SHIM = BUILD / "libraftd_disk_shim.so"
CALL_ALIASES = {"fill": "write", "sync_dir": "sync", "resize": "write", "make_dir": "create"}
KINDS = ["create", "write", "sync", "rename", "remove", "read"]
# Each row has the call, the fault, its duration and the allowed exit codes. Exit code 20 means that a sync or any call
# during startup failed, 21 that a file was unreadable at startup, and 23 that the data directory is unusable.
FAULTS = [
    ("write", "EIO", "once", {0, 20}), ("write", "ENOSPC", "once", {0, 20}), ("write", "SHORT", "lasting", {0}),
    ("write", "KILL", "once", {-9}), ("sync", "EIO", "once", {0, 20}),
    ("sync", "HANG", "once", {0}), ("sync", "KILL", "once", {-9}), ("create", "ENOSPC", "lasting", {0, 20, 21, 23}),
    ("rename", "EIO", "once", {0, 20}), ("rename", "KILL", "once", {-9}), ("remove", "EIO", "lasting", {0}),
    ("read", "EIO", "once", {0, 20, 21}),
]


class DiskFaults(unittest.TestCase):
    def setUp(self):
        self.acknowledged = {}  # record -> lsn
        self.sent = 0
        self.outcomes = collections.Counter()

    def start(self, cluster, fault=""):
        directory = cluster.dir / "n1"
        trace = cluster.work / "calls"
        trace.unlink(missing_ok=True)
        shim = {"LD_PRELOAD": str(SHIM), "RAFTD_SHIM_DIR": str(directory / "data"), "RAFTD_SHIM_TRACE": str(trace)}
        if fault:
            shim["RAFTD_SHIM_FAULT"] = fault
        return subprocess.Popen(["raftd", "--config", str(directory / "raftd.toml")], cwd=directory,
                                env={**ENVIRONMENT, **shim}, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                stderr=subprocess.DEVNULL)

    def calls(self, cluster):
        """Returns the number of traced calls of each kind. The key "fault" counts the injected faults."""
        counted = collections.Counter()
        with contextlib.suppress(FileNotFoundError):
            for line in (cluster.work / "calls").read_text().splitlines():
                kind = line.split("|")[0]
                counted[CALL_ALIASES.get(kind, kind)] += 1
        return counted

    def append(self, cluster, process, count):
        """Appends `count` records and remembers those that are acknowledged. Gives up if the member exits or stalls."""
        records = [f"r{self.sent + i}" for i in range(1, count + 1)]
        self.sent += count
        writer = subprocess.Popen(["raftctl", "append", "-q", "--timeout", "2s"], cwd=cluster.dir, env=ENVIRONMENT,
                                  text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        with contextlib.suppress(subprocess.TimeoutExpired, BrokenPipeError):
            out, _ = writer.communicate("".join(record + "\n" for record in records), timeout=6)
            for record, line in zip(records, out.splitlines()):
                self.acknowledged[record] = int(line)
        if writer.poll() is None:
            writer.kill()
            writer.communicate()

    def use(self, cluster, process):
        """Appends and takes a snapshot, twice, and then stops the member. Returns its exit code, or "hangs"."""
        for _ in range(2):
            if process.poll() is None:
                self.append(cluster, process, 4)
            with contextlib.suppress(subprocess.TimeoutExpired):
                if process.poll() is None:
                    raftctl("snapshot", "take", cwd=cluster.dir, check=False, timeout=4)
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
        try:
            return process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(TIMEOUT)
            return "hangs"

    def check(self, cluster):
        """Starts the member without faults, and checks that each acknowledged record appears once, at its LSN."""
        process = self.start(cluster)
        until(lambda: cluster.leader() or process.poll() is not None, "a leader")
        self.assertIsNone(process.poll(), "the member exited during startup")
        at = collections.defaultdict(list)
        for lsn, record in cluster.records("n1"):
            at[record].append(lsn)
        for record, lsn in self.acknowledged.items():
            self.assertEqual(at[record], [lsn], record)
        return process

    def test_failing_disk_calls_lose_no_acknowledged_record(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "raft", election_timeout="200ms", heartbeat_interval="20ms")
            process = self.start(cluster)
            until(cluster.leader, "a leader")
            self.assertEqual(self.use(cluster, process), 0)
            clean = self.calls(cluster)
            for kind in KINDS:
                self.assertGreater(clean[kind], 1, f"the shim traced too few {kind} calls")
            for number, (kind, description, mode, ends) in enumerate(FAULTS):
                nth = 1 + (number * 7 + 3) % max(1, clean[kind] * 6 // 10)
                fault = f"{kind}:{nth}:{description}:{mode}"
                process = self.start(cluster, fault)
                ended = self.use(cluster, process)
                met = self.calls(cluster)["fault"] > 0
                if met:
                    self.assertIn(ended, ends, fault)
                    self.outcomes[f"{kind} {description} {mode}: {ended}"] += 1
                process = self.check(cluster)
                process.send_signal(signal.SIGTERM)
                self.assertEqual(process.wait(TIMEOUT), 0)
            print(f"{len(self.acknowledged)} of {self.sent} records acknowledged, none lost after each restart; "
                  + ", ".join(f"{outcome} x{count}" for outcome, count in sorted(self.outcomes.items())))
            self.assertGreater(len(self.outcomes), len(FAULTS) * 2 // 3)


if __name__ == "__main__":
    main()
