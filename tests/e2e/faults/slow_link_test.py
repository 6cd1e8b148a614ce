"""Tests members whose uplinks are limited with `tc tbf`: an import, small appends next to it, a backup and the snapshot
of a member that has fallen behind all finish with the default sizes and timeouts, and the leader stays. A voter
that lags behind a slow link is reported, and a transfer to it does not block appends."""

import base64
import json
import os
import re
import subprocess
import unittest

from tests.e2e.faults.net_test import REQUIRED, SKIP_REASON, NetCluster
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, main, until
from tests.harness.tiers import long_tier

RECORDS = 3000  # of 1,000 incompressible bytes


@long_tier
@unittest.skipIf(SKIP_REASON and not REQUIRED, f"NOT TESTED: slow links ({SKIP_REASON})")
class SlowLink(unittest.TestCase):
    def test_everything_finishes_without_an_election(self):
        with NetCluster(3) as cluster:
            for name in cluster.names:
                # Without a log to catch up from, a member needs a snapshot.
                cluster.configure(name, "snapshot", wal_keep_bytes="0B")
                cluster.configure(name, "log", segment_bytes="1MiB")
                cluster.run("stop", name)
            for name in ("n1", "n2"):
                cluster.start(name)
            leader, term = cluster.wait_leader(), cluster.term()
            for name in cluster.names:
                cluster.hosts.limit_uplink(name, 2_000_000)

            file = cluster.work / "records"
            file.write_bytes(b"".join(base64.b64encode(os.urandom(750)) + b"\n" for _ in range(RECORDS)))
            # With --linger, the records form one batch, which takes longer to replicate than any timeout.
            with subprocess.Popen(["raftctl", "append", "-q", "--file", file, "--linger", "5s"], cwd=cluster.dir,
                                  env=ENVIRONMENT) as bulk:
                while bulk.poll() is None:
                    cluster.run("append", "small")
            self.assertEqual(bulk.returncode, 0)

            cluster.run("snapshot", "save", cluster.work / "backup.tar", "--member", leader, timeout=2 * TIMEOUT)
            until(lambda: not list((cluster.dir / leader).glob("data/wal/*1.wal")), "the log is shortened")
            cluster.start("n3")
            cluster.run("wait", "caught-up", "n3", timeout=2 * TIMEOUT)
            self.assertRegex((cluster.dir / "n3/raftd.log").read_text(), "snapshot_installed")
            self.assertGreater(len(cluster.records("n3")), RECORDS)
            self.assertEqual(cluster.term(), term)

    def check_waits_for_n3(self, *command):
        """Runs the command while n3 needs 12 s to catch up."""
        with NetCluster(3) as cluster:
            cluster.run("stop", "n3")
            leader = cluster.wait_leader()
            cluster.run("append", "-q", stdin=("x" * 1000 + "\n") * RECORDS)
            cluster.hosts.limit_uplink(leader, 2_000_000)
            cluster.start("n3")
            until(lambda: all(member["reachable"] for member in cluster.status()["members"]), "n3 responds")
            cluster.run(*command, "--timeout", "5s")
            self.assertEqual([member["lag_records"] for member in cluster.status()["members"]], [0, 0, 0])

    def test_wait_healthy_waits_for_a_member_that_is_catching_up(self):
        self.check_waits_for_n3("wait", "healthy")

    def test_snapshot_take_waits_for_a_member_that_is_catching_up(self):
        self.check_waits_for_n3("snapshot", "take")

    def test_transfer_leader_waits_for_a_member_that_is_catching_up(self):
        self.check_waits_for_n3("transfer-leader", "n3")

    def import_past_n3(self):
        """Returns a cluster in which n3 needs about a minute to receive an import that n1 and n2 have committed."""
        cluster = self.enterContext(NetCluster(3))
        cluster.run("transfer-leader", "n1")
        cluster.hosts.limit_downlink("n3", 1_000_000)
        cluster.run("append", "-q", stdin=("x" * 1000 + "\n") * 7000)
        return cluster

    def test_a_lagging_voter_is_reported(self):
        def lag_findings():
            findings = json.loads(cluster.run("why", "-o", "json", check=False).stdout)["findings"]
            return [(found["member"], found["blocks"]) for found in findings if found["cause"] == "follower_behind"]

        cluster = self.import_past_n3()
        until(lambda: re.search(r"degraded: .*n3 is .* behind", cluster.run("status", "--check", check=False).stdout),
              "the lag degrades the cluster")
        until(lambda: lag_findings() == [("n3", False)], "a finding that does not block appends")
        self.assertRegex(cluster.run("debug", "metrics").stdout, r'raftd_lag_seconds\{.*member="n3".*\} \d\d')

        self.assertRegex(cluster.run("status").stdout, r"n3 .* \d+ \([\d.]+ s\)")

        # A new leader must not start the lag at 0.
        cluster.run("transfer-leader", "n2")
        until(lambda: cluster.status()["members"][2]["match_index"], "the new leader hears from n3")
        self.assertGreaterEqual(until(lambda: cluster.status()["members"][2]["lag_ms"], "the lag of n3"), 9000)

        self.assertRegex(cluster.run("stop", "n1").stderr, "warning: too few .*n3 is .* behind")
        until(lambda: lag_findings() == [("n3", True)], "a finding that blocks appends")
        cluster.hosts.limit_downlink("n3", 1_000_000_000)
        cluster.start("n1")
        cluster.run("wait", "healthy")
        until(lambda: cluster.status()["state"] == "healthy", "the lag is over")

    def test_stop_reports_a_backlog_however_young_it_is(self):
        self.assertRegex(self.import_past_n3().run("stop", "n1").stderr,
                         r"warning: too few .*n3 is \d+ records \(about [\d.]+ MiB\) .* appends wait")

    def test_appends_continue_while_a_transfer_waits_for_a_lagging_voter(self):
        cluster = self.import_past_n3()
        with subprocess.Popen(["raftctl", "transfer-leader", "n3"], cwd=cluster.dir, env=ENVIRONMENT) as transfer:
            # n3 would lead by the time that these appends succeed, if the transfer blocked them.
            for _ in range(20):
                cluster.run("append", "small")
            self.assertIsNone(transfer.poll())
            cluster.hosts.limit_downlink("n3", 1_000_000_000)
        self.assertEqual(transfer.returncode, 0)


if __name__ == "__main__":
    main()
