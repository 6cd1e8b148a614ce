"""Tests `raftctl start`: its preflight checks, its error messages and running in the foreground."""

import os
import signal
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, Cluster, ENVIRONMENT, EXPIRING, main, raftctl, until
from tests.harness.helpers import edit, follow, hints_of
from tests.harness.tiers import fast_tier, long_tier

LONG = "600s"  # longer than TIMEOUT, so a command that waits in vain fails the test


class Preflight(unittest.TestCase):
    @fast_tier
    def test_daemon_that_exits_is_not_reported_as_started(self):
        with Cluster(2, start=False) as cluster:
            (cluster.dir / "n1" / "data" / "identity.toml").unlink()
            done = cluster.run("start", "--wait", "none", check=1)
            for text in ("n1 exited during startup with exit code 23", "is incomplete or was emptied", "hint: "):
                self.assertIn(text, done.stderr)
            self.assertNotIn("n1 started", done.stderr)
            self.assertIn("n2 started", done.stderr)

    @long_tier
    def test_start_and_why_read_a_json_log(self):
        with Cluster(1, start=False) as cluster:
            (cluster.dir / "n1" / "data" / "snapshot" / "CURRENT").write_text("corrupt")
            results = []
            for old_line, log_format in (('# format = "text"', "text"), ('format = "text"', "json")):
                edit(cluster.dir / "n1" / "raftd.toml", old_line, f'format = "{log_format}"')
                (cluster.dir / "n1" / "raftd.log").unlink(missing_ok=True)
                results.append((hints_of(cluster.run("start", check=1)), cluster.run("why", check=False).stdout))
            self.assertIn("CURRENT", results[0][1])
            self.assertEqual(results[1], results[0])

    @fast_tier
    def test_port_conflict_names_other_cluster(self):
        with Cluster(1) as cluster:
            raftctl("init", "second", "--nodes", 1, "--base-port", BASE_PORT + 50, cwd=cluster.work)
            second = cluster.work / "second"
            port = (cluster.dir / "cluster.toml").read_text().split('peer = "')[1].split('"')[0]
            own = (second / "cluster.toml").read_text().split('peer = "')[1].split('"')[0]
            edit(second / "cluster.toml", own, port)
            done = raftctl("start", cwd=second, check=7)
            self.assertIn(f"n1 cannot start: {port} is in use by n1 of demo ({cluster.dir})", done.stderr)
            self.assertIn(f"set a different peer address for n1 in {second}/cluster.toml", hints_of(done)[0])

    def test_missing_client_certificate_fails_fast(self):
        with Cluster(1, flags=("--tls",)) as cluster:
            (cluster.dir / "tls").rename(cluster.work / "tls")
            for command in ("start", "restart"):
                done = cluster.run(command, "--timeout", LONG, check=9)
                self.assertIn("requires TLS with a client certificate", done.stderr)
                self.assertNotIn("waiting for a leader", done.stderr)
                self.assertIn("raftctl tls client", hints_of(done)[0])

    def test_removed_member_is_reported(self):
        with Cluster(3) as cluster:
            cluster.run("stop", "n3")
            old = (cluster.dir / "cluster.toml").read_text()
            cluster.run("member", "remove", "n3", "--yes")
            (cluster.dir / "cluster.toml").write_text(old)  # as on a machine where the file was not updated
            done = cluster.run("start", "n3", "--timeout", LONG, check=7)
            self.assertIn("n3 is running, but was removed from demo", done.stderr)
            follow(hints_of(done)[0], cluster.dir)
            self.assertFalse(cluster.alive("n3"))

    def test_member_without_certificate_is_reported(self):
        with Cluster(3, flags=("--tls",)) as cluster:
            edit(cluster.dir / "n3" / "raftd.toml", 'dir = "tls"', 'dir = ""')
            done = cluster.run("restart", "n3", "--timeout", LONG, check=9)
            self.assertIn("n3 is running without a certificate", done.stderr)
            follow(hints_of(done)[0], cluster.dir)
            cluster.run("status", "--check")

    def test_changed_configuration_suggests_restart(self):
        with Cluster(2) as cluster:
            cluster.run("tls", "init")
            done = cluster.run("start", "--timeout", LONG, check=7)
            self.assertIn("n1 is running, but does not match its current configuration files", done.stderr)
            self.assertEqual(hints_of(cluster.run("restart", "--rolling", check=10)), hints_of(done))
            follow(hints_of(done)[0], cluster.dir)
            cluster.run("status", "--check")

    def test_unresponsive_remote_voters_are_listed(self):
        with Cluster(3, start=False) as cluster:
            for name in ("n2", "n3"):
                (cluster.dir / name).rename(cluster.work / name)
            done = cluster.run("start", *EXPIRING, check=4)
            self.assertIn("requires votes from members that are not responding: n2, n3 (connection refused)",
                          done.stderr)


class Start(unittest.TestCase):
    def test_start_and_stop_report_member_state(self):
        with Cluster(3) as cluster:
            again = cluster.run("start")
            self.assertEqual(again.stderr.count("is already running"), 3)
            leader = cluster.leader()
            cluster.signal(leader, signal.SIGTERM)  # a leader keeps running until it has transferred its leadership
            self.assertIn(f"{leader} started", cluster.run("start").stderr)
            self.assertEqual(cluster.run("stop").stdout, "")
            self.assertIn("found no running members", cluster.run("stop").stderr)
            for name in cluster.names:
                self.assertFalse((cluster.dir / name / "raftd.pid").exists())
            self.assertEqual(cluster.run("status", check=3).stdout.count("down"), 3)
            alone = cluster.run("start", "n1")  # succeeds, although n1 alone cannot elect a leader
            self.assertIn("1 of 3 members up", alone.stderr)
            self.assertIn("no leader", cluster.run("status", check=4).stdout)
            self.assertEqual(cluster.run("append", "x", *EXPIRING, check=False).returncode, 4)
            self.assertEqual(cluster.run("wait", "leader", *EXPIRING, check=False).returncode, 4)
            cluster.run("start")
            self.assertEqual(cluster.run("append", "x").stdout, "1\n")

    @long_tier
    def test_start_fails_if_a_member_is_still_stopping(self):
        with Cluster(2, gateways=0, election_timeout="10s") as cluster:
            leader = cluster.leader()
            [follower] = set(cluster.names) - {leader}
            cluster.signal(follower, signal.SIGSTOP)  # the leader then waits for the transfer to time out
            cluster.signal(leader, signal.SIGTERM)
            done = cluster.run("start", leader, "--wait", "none", "--timeout", "200ms", check=4)
            self.assertIn(f"{leader} is still stopping", done.stderr)
            cluster.kill(leader, follower)


class InheritedSignals(unittest.TestCase):
    """The parent process blocks all signals and ignores SIGCHLD, both of which survive an exec."""
    PARENT = ("env", "--block-signal", "--ignore-signal=CHLD")

    def test_a_started_member_can_be_stopped(self):
        with Cluster(1, start=False) as cluster:
            cluster.run("start", prefix=self.PARENT)
            cluster.run("stop")

    def test_a_member_that_was_started_by_hand_can_be_stopped(self):
        with Cluster(1, start=False, gateways=0) as cluster:
            with subprocess.Popen([*self.PARENT, "raftd", "--config", cluster.dir / "n1/raftd.toml"], env=ENVIRONMENT,
                                  stderr=subprocess.DEVNULL) as daemon:
                try:
                    cluster.wait_leader()
                    cluster.run("stop")
                finally:
                    daemon.kill()

    def test_an_early_exit_is_noticed(self):
        with Cluster(1, start=False) as cluster:
            (cluster.dir / "n1" / "data" / "identity.toml").unlink()
            self.assertIn("exit code 23", cluster.run("start", prefix=self.PARENT, check=1).stderr)


class StartupFailure(unittest.TestCase):
    @long_tier
    def test_daemon_that_dies_at_start_shows_its_log(self):
        with Cluster(1, start=False) as cluster:
            for file in (cluster.dir / "n1" / "data" / "wal").iterdir():
                data = bytearray(file.read_bytes())
                data[0:64] = os.urandom(64)
                file.write_bytes(data)
            done = cluster.run("start", check=False)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn("n1", done.stderr)
            until(lambda: not cluster.alive("n1"), "n1 exits")


if __name__ == "__main__":
    main()
