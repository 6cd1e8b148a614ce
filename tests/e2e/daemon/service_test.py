"""Tests that raftctl cooperates with systemd. Otherwise systemd would restart a member that an operator stopped, or a
member would run outside its unit and not be restarted after a crash."""

import os
import pathlib
import pwd
import signal
import socket
import subprocess
import tarfile
import unittest

from tests.harness import stopped_thread
from tests.harness.cluster import BUILD, ENVIRONMENT, TIMEOUT, Cluster, Load, SteadyWriter, main, until, verify
from tests.harness.service_manager import ServiceManager
from tests.harness.tiers import long_tier

OWN_UNIT = """[Service]
ExecStart=/usr/bin/raftd --config /var/lib/raftd/demo/n1/raftd.toml
Restart=always
"""


class Service(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, start=False))
        self.systemd = self.enterContext(ServiceManager(self.cluster.work))
        self.member, self.gateway = "raftd@demo-n1.service", "raftgate@demo-n1.service"

    def enable(self):
        self.systemd.unit(self.member).enabled = True

    def runs(self, name):
        """Returns true if n1 is the process of the unit `name`."""
        process = self.systemd.unit(name).process
        return process is not None and process.pid == self.cluster.pid("n1")

    def test_start_stop_and_restart_use_systemctl(self):
        self.enable()
        started = self.cluster.run("start").stderr
        self.assertIn(f"systemctl start {self.member}\n", started)
        self.assertIn(f"n1 started (pid {self.cluster.pid('n1')})", started)
        self.assertTrue(self.runs(self.member))
        self.assertNotIn(("start", self.gateway), self.systemd.calls)  # the member's unit starts it as a dependency
        until(lambda: self.systemd.unit(self.gateway).process, "the gateway's process")
        self.cluster.run("append", "hello")
        before = self.systemd.unit(self.member).process
        self.cluster.run("restart", "--rolling")
        self.assertTrue(self.runs(self.member))
        self.assertIsNot(self.systemd.unit(self.member).process, before)
        self.assertIn(f"systemctl stop {self.member}\n", self.cluster.run("stop").stderr)
        self.assertEqual(self.systemd.unit(self.member).state, "inactive")
        self.assertIsNone(self.systemd.unit(self.gateway).process)
        self.assertIn("raftctl start", self.cluster.run("status", check=False).stderr)

    @long_tier
    def test_stop_with_kill_prevents_restart(self):
        self.enable()
        self.cluster.run("start")
        self.cluster.run("stop", "--kill")
        until(lambda: not self.systemd.unit(self.member).thread.is_alive(), "the unit to stop without a restart")
        self.assertIsNone(self.systemd.unit(self.member).process)

    @long_tier
    def test_stop_after_crash_cancels_pending_restart(self):
        self.systemd.add("orders.service", f"{OWN_UNIT}RestartSec=20\n")
        unit = self.systemd.unit("orders.service")
        self.cluster.run("start")
        unit.signal(signal.SIGKILL)
        until(lambda: unit.state == "auto-restart", "a pending restart")
        self.assertIn("systemctl stop orders.service\n", self.cluster.run("stop").stderr)
        until(lambda: not unit.thread.is_alive(), "the pending restart to be canceled")
        self.assertIsNone(unit.process)

    @long_tier
    def test_finds_unit_when_path_contains_space(self):
        spaced = self.cluster.dir.with_name("my logs")
        self.cluster.dir.rename(spaced)
        self.cluster.dir = spaced
        self.systemd.add("orders.service", OWN_UNIT.replace(
            "/var/lib/raftd/demo/n1/raftd.toml", f'"{spaced}/n1/raftd.toml"'))
        self.cluster.run("start")
        self.assertTrue(self.runs("orders.service"))
        self.cluster.run("stop")

    @long_tier
    def test_start_resets_start_limit(self):
        self.enable()
        self.cluster.run("start")
        self.systemd.crash_to_start_limit(self.member)
        self.cluster.run("start")
        self.assertTrue(self.runs(self.member))

    def test_failed_start_reports_cause(self):
        self.enable()
        (self.cluster.dir / "n1" / "data" / "identity.toml").write_text("nonsense")
        output = self.cluster.run("start", check=1).stderr
        self.assertIn("n1 exited during startup with exit code 2", output)
        self.assertIn("identity.toml", output)

    @long_tier
    def test_disabled_unit_is_not_used(self):
        self.cluster.run("start")
        self.cluster.run("stop")
        self.cluster.run("start")
        self.assertEqual(self.systemd.calls, [])
        self.enable()
        self.cluster.run("restart")  # moves the member into its unit
        self.assertNotIn(("stop", self.member), self.systemd.calls)
        self.assertTrue(self.runs(self.member))

    @long_tier
    def test_restart_keeps_using_active_disabled_unit(self):
        self.systemd.systemctl(["start", self.member])
        self.cluster.run("wait", "healthy")
        self.cluster.run("restart")
        self.assertTrue(self.runs(self.member))

    @long_tier
    def test_daemon_does_not_inherit_systemd_environment(self):
        service = dict(ENVIRONMENT, NOTIFY_SOCKET="/run/somebody", INVOCATION_ID="0" * 32)
        subprocess.run(["raftctl", "start"], cwd=self.cluster.dir, env=service, timeout=TIMEOUT, check=True,
                       capture_output=True)
        variables = pathlib.Path(f"/proc/{self.cluster.pid('n1')}/environ").read_bytes()
        self.assertNotIn(b"NOTIFY_SOCKET", variables)
        self.assertNotIn(b"INVOCATION_ID", variables)

    @long_tier
    def test_gateway_without_a_member_notifies_the_watchdog(self):
        manager = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        manager.bind(str(self.cluster.work / "notify"))
        manager.settimeout(TIMEOUT)
        gateway = subprocess.Popen(["raftgate", "--config", self.cluster.dir / "n1" / "raftd.toml"],
                                   env=dict(ENVIRONMENT, NOTIFY_SOCKET=manager.getsockname()))
        self.addCleanup(gateway.wait)
        self.addCleanup(gateway.kill)
        self.assertEqual([manager.recv(100) for _ in range(3)], [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1"])

    @long_tier
    def test_run_notifies_the_watchdog_without_the_admin_socket(self):
        manager = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        manager.bind(str(self.cluster.work / "notify"))
        manager.settimeout(TIMEOUT)
        run = subprocess.Popen(["raftctl", "run", "n1"], cwd=self.cluster.dir, stdout=subprocess.DEVNULL,
                               env=dict(ENVIRONMENT, NOTIFY_SOCKET=manager.getsockname()))
        self.addCleanup(run.wait)
        self.addCleanup(run.terminate)
        self.assertEqual(manager.recv(100), b"READY=1")
        (self.cluster.dir / "n1/data/admin.sock").unlink()
        self.assertEqual([manager.recv(100) for _ in range(3)], [b"WATCHDOG=1"] * 3)

    @long_tier
    def test_start_replaces_a_gateway_whose_event_loop_is_stuck(self):
        if reason := stopped_thread.skip_reason():
            self.skipTest(f"NOT TESTED: a stuck gateway ({reason})")
        self.cluster.run("start")
        pid = int((self.cluster.dir / "n1" / "raftgate.pid").read_text())
        with stopped_thread.held(pid, "raftgate"):
            self.assertIn("started the gateway for n1", self.cluster.run("start", "--timeout", "5s").stderr)

    def test_daemon_of_unrelated_service_is_stopped_by_signal(self):
        self.enable()
        config = self.cluster.dir / "n1" / "raftd.toml"
        daemon = subprocess.Popen(["raftd", "--config", config], env=dict(ENVIRONMENT, INVOCATION_ID="0" * 32),
                                  stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(daemon.wait)
        self.addCleanup(daemon.kill)
        self.cluster.run("wait", "leader")
        self.cluster.run("stop")
        self.assertEqual(daemon.wait(TIMEOUT), 0)
        self.assertEqual(self.systemd.calls, [])

    @long_tier
    def test_finds_custom_unit_and_reads_its_journal(self):
        self.systemd.add("log-of-orders.service", OWN_UNIT)
        self.cluster.run("start")
        self.assertTrue(self.runs("log-of-orders.service"))
        journal = self.systemd.unit("log-of-orders.service").journal
        until(lambda: journal and self.cluster.run("logs", "n1", "-n", 1).stdout == f"n1  {journal[-1]}\n",
              "the last line of the journal")
        self.cluster.run("debug", "bundle", self.cluster.work / "report.tar")
        with tarfile.open(self.cluster.work / "report.tar") as report:
            self.assertIn(journal[0], report.extractfile("report/n1.raftd.log").read().decode())
        self.cluster.run("stop")
        self.assertEqual(self.systemd.unit("log-of-orders.service").state, "inactive")

    @long_tier
    def test_access_denied_suggests_sudo(self):
        if os.geteuid() != 0:
            self.skipTest("NOT TESTED: a user whom systemd denies access (requires root)")
        user = pwd.getpwnam("nobody")
        for path in (self.cluster.work, *self.cluster.work.rglob("*")):
            os.chown(path, user.pw_uid, user.pw_gid)
        self.systemd.add("orders.service", f"{OWN_UNIT}User=nobody\n")
        self.cluster.run("start")
        self.systemd.refusal = "Access denied"
        self.assertIn("Access denied", self.cluster.run("stop", check=1).stderr)
        done = subprocess.run(["raftctl", "stop", "n1"], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                              user=user.pw_uid, group=user.pw_gid, extra_groups=[], timeout=TIMEOUT, check=False,
                              capture_output=True)
        self.assertEqual(done.stderr.splitlines(), [
            "systemctl stop orders.service", "raftctl: systemctl: Failed to stop orders.service: Access denied",
            "hint: sudo raftctl stop n1"])
        self.assertTrue(self.runs("orders.service"))

    @long_tier
    def test_systemctl_timeout_is_reported(self):
        self.enable()
        self.cluster.run("start")
        self.systemd.responsive.clear()
        self.assertIn("systemctl timed out after", self.cluster.run("stop", check=4).stderr)

    @long_tier
    def test_membership_changes_suggest_enable_and_disable(self):
        self.enable()
        self.cluster.names.append("n2")
        self.cluster.run("start")
        self.assertIn("hint: systemctl enable raftd@demo-n2 && raftctl restart n2",
                      self.cluster.run("member", "add", "n2", "--local").stderr)
        self.systemd.unit("raftd@demo-n2.service").enabled = True
        self.cluster.run("restart", "n2")
        self.cluster.run("wait", "healthy")
        self.assertIn("hint: systemctl disable raftd@demo-n2.service",
                      self.cluster.run("member", "remove", "n2", "--yes").stderr)


@long_tier
class Upgrade(unittest.TestCase):
    """Replaces the programs while the members run, as a package upgrade does, and then restarts the members."""

    def install(self, programs):
        for name in ("raftd", "raftctl", "raftgate"):
            (self.installed / "new").symlink_to(programs / name)
            (self.installed / "new").rename(self.installed / name)

    def raftctl(self, *words):
        return subprocess.run([self.installed / "raftctl", *words], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                              timeout=TIMEOUT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)

    def test_upgrade_fails_no_append_and_raise_prevents_downgrade(self):
        self.cluster = self.enterContext(Cluster(3, start=False))
        self.installed = self.cluster.work / "bin"
        self.installed.mkdir()
        self.install(BUILD)
        systemd = self.enterContext(ServiceManager(self.cluster.work, self.installed))
        units = [systemd.unit(f"raftd@demo-{name}.service") for name in self.cluster.names]
        for unit in units:
            unit.enabled = True
        self.cluster.run("start")
        with Load(self.cluster, writer_type=SteadyWriter) as load:
            load.progress()
            self.install(BUILD / "newer")
            for name in self.cluster.names:
                done = self.raftctl("restart", "--rolling", name)
                self.assertEqual(done.returncode, 0, done.stdout)
                load.progress()
            load.finish()
        self.assertEqual(load.unknown(), 0)
        verify(self.cluster, load.writers)
        self.assertIn("feature level 8", self.raftctl("feature", "raise").stdout)

        self.install(BUILD)  # downgrade
        units[2].starts = []
        self.cluster.run("restart", "n3", check=False)  # n3 may respond before it applies the new feature level
        until(lambda: not units[2].thread.is_alive(), "n3 to fail")
        self.assertEqual((units[2].state, units[2].status, len(units[2].starts)), ("failed", 24, 1))
        self.cluster.run("append", "without it")


if __name__ == "__main__":
    main()
