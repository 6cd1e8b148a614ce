"""Tests reloading on SIGHUP, service manager notifications, log output and the admin socket."""

import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import fast_tier


class Reload(unittest.TestCase):
    def log(self, cluster):
        return (cluster.dir / "n1" / "raftd.log").read_text().splitlines()

    def reload(self, cluster, event):
        """Sends SIGHUP and returns the first new log line that contains `event`."""
        seen = len(self.log(cluster))
        cluster.signal("n1", signal.SIGHUP)
        return until(lambda: [line for line in self.log(cluster)[seen:] if event in line], event)[0]

    @fast_tier
    def test_sighup_applies_reloadable_settings(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            self.assertIn("applied=none at_next_start=none", self.reload(cluster, "reloaded"))
            cluster.configure("n1", "logging", level="error")
            cluster.configure("n1", "log", disk_free_min="1TiB", buffer_bytes="2MiB")
            # This level suppresses the `reloaded` line, so observe the effect of the new settings instead.
            cluster.signal("n1", signal.SIGHUP)
            done = until(lambda: cluster.run("append", "two", "--timeout", "300ms", check=False).returncode == 4,
                         "an append is refused: less than 1 TiB is free")
            self.assertTrue(done)
            cluster.configure("n1", "limits", tails_max=0)
            self.assertIn("tails_max", self.reload(cluster, "reload_failed"))
            cluster.configure("n1", "limits", tails_max=7)
            cluster.configure("n1", "logging", level="info")
            cluster.configure("n1", "log", disk_free_min="256MiB")
            line = self.reload(cluster, "reloaded")
            for name in ("log.disk_free_min", "logging.level", "limits.tails_max"):
                self.assertIn(name, line.split("applied=")[1].split()[0])
            self.assertEqual(line.split("at_next_start=")[1].split()[0], "log.buffer_bytes")
            self.assertEqual(cluster.records("n1")[0], (1, "one"))
            cluster.run("append", "three")

    def test_service_manager_is_notified_of_leader(self):
        """Without these notifications, the watchdog would kill the member."""
        with Cluster(3, start=False) as cluster, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind(str(cluster.work / "notify"))
            manager.settimeout(TIMEOUT)
            def wait_status(status):
                until(lambda: manager.recv(4096).startswith(b"WATCHDOG=1\nSTATUS=" + status), status)
            with subprocess.Popen(["raftd", "--config", "n1/raftd.toml"], cwd=cluster.dir, stderr=subprocess.DEVNULL,
                                  env=dict(ENVIRONMENT, NOTIFY_SOCKET=manager.getsockname())) as member:
                try:
                    wait_status(b"no known leader (term ")
                    cluster.run("start", "n2", "n3")
                    for name, status in (("n2", b"following n2 (term "), ("n1", b"leader (term ")):
                        until(lambda name=name: cluster.run("transfer-leader", name, check=False).returncode == 0, name)
                        wait_status(status)
                finally:
                    member.kill()

    def test_sighup_reopens_log_file(self):
        with Cluster(1) as cluster:
            log = cluster.dir / "n1" / "raftd.log"
            moved = log.rename(log.with_suffix(".moved"))
            cluster.signal("n1", signal.SIGHUP)
            until(lambda: log.exists() and " reloaded " in log.read_text(), "a new log file")
            self.assertNotIn(" reloaded ", moved.read_text())
            descriptors = pathlib.Path(f"/proc/{cluster.pid('n1')}/fd")
            held = [item.name for item in descriptors.iterdir()
                    if item.is_symlink() and os.readlink(item) == str(moved)]
            self.assertEqual(held, [], "a deleted file would use disk space until the member exits")

    def test_blocked_log_pipe_does_not_block_member(self):
        """The stderr pipe is full from the beginning, but the member still starts, serves and stops."""
        with Cluster(1, start=False) as cluster:
            reader, writer = os.pipe()
            os.set_blocking(reader, False)
            os.set_blocking(writer, False)
            for size in (4096, 1):
                with contextlib.suppress(BlockingIOError):
                    while True:
                        os.write(writer, b"x" * size)
            os.set_blocking(writer, True)
            with subprocess.Popen(["raftd", "--config", "raftd.toml"], cwd=cluster.dir / "n1", env=ENVIRONMENT,
                                  stderr=writer) as member:
                os.close(writer)
                try:
                    cluster.wait_leader()
                    self.assertEqual(cluster.run("append", "one").stdout, "1\n")
                    seen = []
                    def lost():
                        with contextlib.suppress(BlockingIOError):
                            seen.append(os.read(reader, 1 << 20))
                        return b"log_lines_lost count=" in b"".join(seen)
                    until(lost, "the count of lost lines")
                    self.assertEqual(cluster.run("append", "two").stdout, "2\n")
                    member.terminate()
                    self.assertEqual(member.wait(TIMEOUT), 0)
                finally:
                    member.kill()
                    os.close(reader)

    def test_unix_socket_works_as_endpoint(self):
        with Cluster(3) as cluster:
            where = f"unix:{cluster.dir}/n2/data/admin.sock"
            self.assertEqual(cluster.run("append", "x", "--endpoint", where).stdout, "1\n")
            self.assertEqual(cluster.run("tail", "--endpoint", where).stdout, "x\n")
            status = cluster.run("status", "--endpoint", where)
            self.assertIn("3 of 3 members up", status.stderr + status.stdout)
            for wrong in ("unix:", "unix:/nowhere/admin.sock", "unix:" + "x" * 200):
                self.assertNotEqual(cluster.run("status", "--endpoint", wrong, check=False).returncode, 0)
                self.assertNotEqual(cluster.run("append", "x", "--endpoint", wrong, check=False).returncode, 0)
            self.assertEqual(len(cluster.records("n1")), 1)


if __name__ == "__main__":
    main()
