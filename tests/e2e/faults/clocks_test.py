"""Moves the wall clocks of real members with libfaketime. A jump must not expire records after a restart, and nothing
may delete or restore by a time without a word while the timestamps are unreliable."""

import json
import subprocess
import time
import unittest
import unittest.mock

from client.python import raftd
from tests.harness import clocks
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, Cluster, main, raftctl, until
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, erase_all, wait_for_uptime

DAY_S = 24 * 3600


class Clocks(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(3, start=False))
        self.set_clock("shared", 0)

    def set_clock(self, clock, offset_s):
        """Moves the clock with the name `clock`, also for the processes that already use it."""
        clocks.set_clock(self.cluster.work / clock, offset_s)

    def variables(self, clock):
        """Returns the environment variables with which a process uses the clock `clock`."""
        return clocks.clock_variables(self.cluster.work / clock)

    def run_with(self, clock, *arguments):
        """Runs raftctl, whose members then use the clock `clock`."""
        with unittest.mock.patch.dict(ENVIRONMENT, self.variables(clock)):
            return self.cluster.run(*arguments)

    def records(self, *arguments):
        return self.cluster.run("tail", "-n", "all", *arguments).stdout.split()

    def why(self):
        done = self.cluster.run("why", check=False)
        return " ".join((done.stdout + done.stderr).split())

    def await_policy_check(self):
        """Waits until the leader has enforced the policy, by having it trim the oldest record."""
        count = len(self.records())
        self.cluster.run("retention", "set", "--records", count - 1, "--yes")
        until(lambda: len(self.records()) < count, "a trim by the policy")
        self.cluster.run("retention", "set", "--records", 1000, "--yes")

    def test_restarts_after_a_jump_delete_nothing(self):
        cluster = self.cluster
        self.run_with("shared", "start")
        cluster.run("retention", "set", "--age", "7d", "--yes")
        cluster.run("retention", "set", "--topic", "audit", "--age", "90d", "--yes")
        cluster.run("append", "--topic", "audit", "kept")
        cluster.run("append", "spare1", "spare2", "old")
        cluster.run("snapshot", "take")
        self.set_clock("shared", 400 * DAY_S)
        cluster.run("append", "ahead")
        until(lambda: "delays retention by age" in self.why(), "the alarm about the jump")
        self.run_with("shared", "restart")
        until(lambda: "delays retention by age" in self.why(), "the alarm after the restart")
        self.await_policy_check()
        self.assertEqual(self.records(), ["spare1", "spare2", "old", "ahead"])

        self.set_clock("shared", 0)
        report = until(lambda: "ahead of its clock" in (text := self.why()) and text, "the alarm about log time")
        self.assertIn("raftctl trim --before LSN", report)
        self.run_with("shared", "restart", "--rolling")
        self.await_policy_check()
        self.assertEqual(self.records(), ["spare2", "old", "ahead"])
        self.assertEqual(self.records("--topic", "audit"), ["kept"])
        self.assertNotIn("starts at", cluster.run("retention", "show").stdout, "erasure does not wait for 400 days")

        cluster.run("retention", "set", "--age", "1s", "--yes")
        until(lambda: self.records() == ["ahead"], "the expiry of the records from before the jump")

    def test_fast_clock_of_the_client_trims_nothing_early(self):
        cluster = self.cluster
        cluster.run("start")
        cluster.run("append", "--topic", "orders", "young")
        self.set_clock("fast", 2 * 3600)
        for scope in ([], ["--topic", "orders"]):
            self.run_with("fast", "trim", "--before", "-1h", "--yes", *scope)
            self.assertEqual(self.records("--topic", "orders"), ["young"])

    def test_gateway_with_a_fast_clock_trims_nothing_early(self):
        cluster = self.cluster
        cluster.run("start")
        cluster.run("append", "young")
        self.set_clock("fast", 2 * 3600)
        address = f"127.0.0.1:{BASE_PORT + 299}"
        gateway = self.enterContext(subprocess.Popen(["raftgate", "--cluster", cluster.dir, "--listen", address],
                                                     env=ENVIRONMENT | self.variables("fast"),
                                                     stderr=subprocess.DEVNULL))
        self.addCleanup(gateway.kill)

        def post(query):
            return subprocess.run(["curl", "-s", "-X", "POST", f"http://{address}/v1/trim?{query}"],
                                  capture_output=True, text=True, check=True).stdout

        with raftd.Log(f"http://{address}") as log:
            self.assertEqual(log.trim("-1h").first_lsn, 1)
        self.assertEqual(json.loads(post("before=-1h"))["first_lsn"], 1)
        self.assertIn("clock is ahead", post("before=2&located_from=-1h"))
        self.assertEqual(self.records(), ["young"])

    def test_jump_expires_no_backup(self):
        def save(*flags):
            done = self.run_with("shared", "snapshot", "save", "--into", LOCATION, "-o", "json", *flags)
            return json.loads(done.stdout)["deleted_objects"]

        def save_into_dir(*flags):
            done = self.run_with("shared", "snapshot", "save", "--into", "../backup", "-o", "json", *flags)
            return json.loads(done.stdout)["deleted_backups"]

        cluster = self.cluster
        server = self.enterContext(StubServer())
        self.enterContext(server.configured())
        self.run_with("shared", "start")
        wait_for_uptime(cluster)
        cluster.run("append", "erased")
        save()
        save_into_dir()
        erase_all(cluster)
        cluster.run("append", "kept")
        save()
        save_into_dir()
        self.set_clock("shared", 400 * DAY_S)
        self.assertEqual((save("--keep", "7d"), save_into_dir("--keep", "7d")), (0, 0))
        cluster.run("trim", "--before", "-1h", "--dry-run", check=7)  # waits until the leader has logged the jump
        self.run_with("shared", "restart")
        cluster.run("trim", "--before", "-1h", "--dry-run", check=7)
        self.assertEqual((save("--keep", "7d"), save_into_dir("--keep", "7d")), (0, 0))
        until(lambda: save("--keep", "1s"), "the expiry of the first backup")
        until(lambda: save_into_dir("--keep", "1s"), "the expiry of the directory's first backup")

    def test_downtime_with_one_wrong_clock(self):
        cluster = self.cluster
        self.set_clock("shared", -2 * 3600)
        self.run_with("shared", "start")
        cluster.run("append", "--topic", "orders", "first")
        cluster.run("stop")
        self.set_clock("shared", 0)
        self.set_clock("fast", 30)
        self.run_with("fast", "start", "n3", "--wait", "none")
        self.run_with("shared", "start")
        until(lambda: "out of sync" in self.why(), "the alarm about the skew")
        noted_s = int(time.time()) + 1
        until(lambda: time.time() > noted_s + 1, "the noted time to pass")

        for scope in ([], ["--topic", "orders"], ["--dry-run"]):
            refused = cluster.run("trim", "--before", f"@{noted_s}", "--yes", *scope, check=7)
            self.assertIn("clocks disagree", refused.stderr)
        with raftd.Log(cluster.url()) as log, self.assertRaisesRegex(raftd.Refused, "clocks disagree"):
            log.trim("-1h")
        response = subprocess.run(["curl", "-s", "-X", "POST", f"{cluster.url()}/v1/trim?before=-1h"],
                                  capture_output=True, text=True, check=True)
        self.assertIn("clocks disagree", response.stdout)
        preview = cluster.run("retention", "set", "--age", "1h", "--dry-run")
        self.assertIn("warning: the members' clocks", preview.stderr)

        cluster.run("topic", "delete", "orders", "--yes")
        cluster.run("stop")
        restored = cluster.run("snapshot", "restore", cluster.dir / "n1", cluster.work / "fresh", "--to", f"@{noted_s}",
                               "--yes")
        self.assertIn("clocks jumped or disagreed", restored.stderr)
        raftctl("start", cwd=cluster.work / "fresh")
        self.assertEqual(raftctl("tail", "--topic", "orders", cwd=cluster.work / "fresh").stdout, "first\n")


if __name__ == "__main__":
    main()
