#!/usr/bin/env python3
"""raftctl and a service manager know of each other. Without this an operator ends a member and it comes back a second
later, or starts one beside its unit, so that nothing starts it again after a crash."""

import os
import pathlib
import pwd
import re
import signal
import subprocess
import sys
import tarfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import BUILD, ENVIRONMENT, TIMEOUT, Cluster, Load, SteadyWriter, long_tier, main, until, verify
from service_manager import ServiceManager

OLDER = pathlib.Path(os.environ.get("RAFTD_OLDER", BUILD))
OWN_UNIT = """[Service]
ExecStart=/usr/bin/raftd --config /var/lib/raftd/demo/n1/raftd.toml
Restart=always
"""


class Service(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, start=False))
        self.systemd = self.enterContext(ServiceManager(self.cluster.work))
        self.member, self.gate = "raftd@demo-n1.service", "raftgate@demo-n1.service"

    def enable(self):
        self.systemd.unit(self.member).enabled = True

    def runs(self, name):
        """Whether it is the unit's process that holds the member's lock."""
        process = self.systemd.unit(name).process
        return process is not None and process.pid == self.cluster.pid("n1")

    def test_start_stop_and_restart_are_the_units(self):
        self.enable()
        started = self.cluster.run("start").stderr
        self.assertIn(f"systemctl start {self.member}\n", started)
        self.assertIn(f"n1 started (pid {self.cluster.pid('n1')})", started)
        self.assertTrue(self.runs(self.member))
        self.assertNotIn(("start", self.gate), self.systemd.calls)  # it comes with its member
        self.assertIsNotNone(self.systemd.unit(self.gate).process)
        self.cluster.run("append", "hello")
        before = self.systemd.unit(self.member).process
        self.cluster.run("restart", "--rolling")
        self.assertTrue(self.runs(self.member))
        self.assertIsNot(self.systemd.unit(self.member).process, before)
        self.assertIn(f"systemctl stop {self.member}\n", self.cluster.run("stop").stderr)
        until(lambda: self.systemd.unit(self.member).state == "inactive", "the manager to see its end")
        self.assertIsNone(self.systemd.unit(self.gate).process)
        self.assertIn("raftctl start", self.cluster.run("status", check=False).stderr)

    def test_stopped_at_once_it_stays_down(self):
        self.enable()
        self.cluster.run("start")
        self.cluster.run("stop", "--kill")
        until(lambda: not self.systemd.unit(self.member).thread.is_alive(), "nothing starts it again")
        self.assertIsNone(self.systemd.unit(self.member).process)

    def test_stopped_just_after_a_crash_it_stays_down(self):
        self.systemd.add("orders.service", f"{OWN_UNIT}RestartSec=20\n")
        unit = self.systemd.unit("orders.service")
        self.cluster.run("start")
        unit.signal(signal.SIGKILL)
        until(lambda: unit.state == "auto-restart", "it waits to be started again")
        self.assertIn("systemctl stop orders.service\n", self.cluster.run("stop").stderr)
        until(lambda: not unit.thread.is_alive(), "the end of that wait")
        self.assertIsNone(unit.process)

    def test_a_folder_with_a_space(self):
        spaced = self.cluster.dir.with_name("my logs")
        self.cluster.dir.rename(spaced)
        self.cluster.dir = spaced
        self.systemd.add("orders.service", OWN_UNIT.replace(
            "/var/lib/raftd/demo/n1/raftd.toml", f'"{spaced}/n1/raftd.toml"'))
        self.cluster.run("start")
        self.assertTrue(self.runs("orders.service"))
        self.cluster.run("stop")

    def test_a_unit_that_gave_up_may_try_again(self):
        self.enable()
        self.cluster.run("start")
        self.systemd.crash_to_start_limit(self.member)
        self.cluster.run("start")
        self.assertTrue(self.runs(self.member))

    def test_one_that_cant_start_says_why(self):
        self.enable()
        (self.cluster.dir / "n1" / "data" / "identity.toml").write_text("nonsense")
        said = self.cluster.run("start", check=1).stderr
        self.assertIn("n1 ended at once with exit code 2", said)
        self.assertIn("identity.toml", said)

    def test_started_by_hand_it_is_no_service(self):
        self.cluster.run("start")
        self.cluster.run("stop")
        self.cluster.run("start")
        self.assertEqual(self.systemd.calls, [])
        self.enable()
        self.cluster.run("restart")  # from now on it is
        self.assertNotIn(("stop", self.member), self.systemd.calls)
        self.assertTrue(self.runs(self.member))

    def test_a_restart_keeps_a_unit_that_isnt_enabled(self):
        self.systemd.systemctl(["start", self.member])
        self.cluster.run("wait", "healthy")
        self.cluster.run("restart")
        self.assertTrue(self.runs(self.member))

    def test_a_daemon_isnt_the_service_that_raftctl_runs_in(self):
        service = dict(ENVIRONMENT, NOTIFY_SOCKET="/run/somebody", INVOCATION_ID="0" * 32)
        subprocess.run(["raftctl", "start"], cwd=self.cluster.dir, env=service, timeout=TIMEOUT, check=True,
                       capture_output=True)
        variables = pathlib.Path(f"/proc/{self.cluster.pid('n1')}/environ").read_bytes()
        self.assertNotIn(b"NOTIFY_SOCKET", variables)
        self.assertNotIn(b"INVOCATION_ID", variables)

    def test_what_a_script_of_another_service_runs_is_ended_by_a_signal(self):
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

    def test_a_unit_of_another_name_and_its_journal(self):
        self.systemd.add("log-of-orders.service", OWN_UNIT)
        self.cluster.run("start")
        self.assertTrue(self.runs("log-of-orders.service"))
        journal = self.systemd.units["log-of-orders.service"].journal
        self.assertEqual(self.cluster.run("logs", "n1", "-n", 1).stdout, f"n1  {journal[-1]}\n")
        self.cluster.run("debug", "bundle", self.cluster.work / "report.tar")
        with tarfile.open(self.cluster.work / "report.tar") as report:
            self.assertIn(journal[0], report.extractfile("report/n1.raftd.log").read().decode())
        self.cluster.run("stop")
        self.assertEqual(self.systemd.units["log-of-orders.service"].state, "inactive")

    def test_a_refusal_names_the_way(self):
        if os.geteuid() != 0:
            self.skipTest("NOT TESTED: a user without rights at systemd (this isn't root)")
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

    def test_a_manager_that_hangs_is_named(self):
        self.enable()
        self.cluster.run("start")
        self.systemd.answering.clear()
        self.assertIn("systemctl didn't end within", self.cluster.run("stop", check=4).stderr)

    def test_who_goes_is_named_to_the_manager(self):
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
    """As a package does it: the programs are replaced under members that run, and the operator restarts them.
    RAFTD_OLDER=FOLDER begins with the programs of an older build."""

    def install(self, programs):
        for name in ("raftd", "raftctl", "raftgate"):
            there = programs / name if (programs / name).exists() else BUILD / name  # the gate is the same in both
            (self.installed / "new").symlink_to(there)
            (self.installed / "new").rename(self.installed / name)

    def raftctl(self, *words):
        return subprocess.run([self.installed / "raftctl", *words], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                              timeout=TIMEOUT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)

    def test_no_append_fails_and_there_is_no_way_back(self):
        self.cluster = self.enterContext(Cluster(3, start=False))
        file = self.cluster.dir / "cluster.toml"
        file.write_text(re.sub(r"^http = .*\n", "", file.read_text(), flags=re.M))  # an older version has no gate
        self.installed = self.cluster.work / "bin"
        self.installed.mkdir()
        self.install(OLDER)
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
        self.assertIn("feature level 3", self.raftctl("feature", "raise").stdout)

        self.install(OLDER)  # the package of before
        units[2].starts = []
        self.cluster.run("restart", "n3", check=False)  # it may answer before it meets the entry
        until(lambda: not units[2].thread.is_alive(), "n3 gives up")
        self.assertEqual((units[2].state, units[2].status, len(units[2].starts)), ("failed", 24, 1))
        self.cluster.run("append", "without it")


if __name__ == "__main__":
    main()
