"""Tests trims, the retention policy, and cursors with holds, across restarts and leader changes."""

import json
import signal
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, Cluster, Load, PacedWriter, main, until
from tests.harness.helpers import numbers
from tests.harness.tiers import fast_tier


class Retention(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3)
        self.cluster.__enter__()
        self.addCleanup(self.cluster.__exit__, None, None, None)
        self.run_ = self.cluster.run

    def document(self, *arguments, **options):
        return json.loads(self.run_(*arguments, "-o", "json", **options).stdout)

    def dump(self, name):
        lines = self.run_("debug", "dump", name).stdout.splitlines()
        return dict(line.split("=", 1) for line in lines if "=" in line)

    def first_everywhere(self, first):
        until(lambda: all(self.dump(name)["state_first_lsn"] == str(first) for name in self.cluster.names),
              f"first LSN {first} on each member")

    def test_readers_start_at_first_record_after_trim(self):
        self.run_("append", stdin=numbers(1, 20))
        self.assertEqual(self.run_("trim", "--yes", "--before", 11).stdout, "the first record is LSN 11\n")
        self.assertEqual(self.document("trim", "--yes", "--before", 5)["first_lsn"], 11)  # never decreases
        self.first_everywhere(11)
        self.assertEqual(self.run_("tail", "-n", "all").stdout, numbers(11, 20))
        self.assertEqual(self.run_("tail", "-n", 15).stdout, numbers(11, 20))
        for command in (["tail", "--from", 3], ["get", 10]):
            self.assertIn("available LSN is 11", self.run_(*command, check=6).stderr)
        self.assertEqual(self.run_("get", 11).stdout, "11")
        self.assertEqual(self.run_("tail", "--from", "@2000-01-01T00:00:00Z").stdout, numbers(11, 20))
        self.assertRegex(self.run_("trim", "--yes", "--before", 22, check=6).stderr,
                         "next LSN is 21\nhint: .*status shows the last LSN")
        for name in self.cluster.names:
            self.run_("restart", name)
        self.run_("wait", "healthy")
        self.first_everywhere(11)
        self.assertEqual(self.run_("trim", "--yes", "--before", 21).stdout, "the first record is LSN 21\n")
        self.assertEqual(self.run_("tail", "-n", "all").stdout, "")
        self.assertEqual(self.run_("append", "x").stdout, "21\n")
        self.assertEqual(self.run_("tail", "-n", "all").stdout, "x\n")

    def test_years_and_decimal_sizes_are_accepted(self):
        policy = json.loads(self.cluster.run("retention", "set", "--age", "1y", "--bytes", "10GB", "-o", "json").stdout)
        self.assertEqual((policy["age_ms"], policy["bytes"]), (365 * 86_400_000, 10**10))

    @fast_tier
    def test_cursor_hold_limits_trim(self):
        self.run_("append", stdin=numbers(1, 20))
        self.assertEqual(self.document("cursor", "list")["cursors"], [])
        self.run_("cursor", "get", "audit", check=6)
        self.run_("cursor", "set", "audit", 5, "--hold")
        self.run_("cursor", "set", "audit", 22, "--hold", check=6)
        done = self.run_("trim", "--yes", "--before", 11, check=7)
        self.assertIn("cursor audit", done.stderr)
        self.assertEqual(self.run_("tail", "-n", "all").stdout, numbers(5, 20))
        self.assertEqual(self.run_("cursor", "get", "audit").stdout, "5\n")
        self.cluster.kill(self.cluster.wait_leader())
        listed = self.document("cursor", "list")["cursors"]
        self.assertEqual([(c["name"], c["lsn"], c["hold"]) for c in listed], [("audit", 5, True)])
        self.run_("cursor", "set", "audit", 8, "--no-hold", "--yes")
        self.run_("trim", "--yes", "--before", 11)
        self.assertIn("available LSN is 11", self.run_("cursor", "set", "audit", 10, check=6).stderr)
        self.run_("cursor", "delete", "audit")
        self.run_("cursor", "delete", "audit", check=6)

    def test_cursor_compare_and_set_and_lag(self):
        self.run_("append", stdin=numbers(1, 20))
        self.run_("cursor", "set", "job", 5, "--expect-lsn", "x", check=2)
        self.run_("cursor", "set", "job", 5, "--expect-lsn", 0)
        self.assertIn("is at LSN 5", self.run_("cursor", "set", "job", 9, "--expect-lsn", 0, check=7).stderr)
        self.run_("cursor", "set", "job", 6, "--expect-lsn", 5)
        cursor = self.document("cursor", "get", "job")
        self.assertEqual((cursor["lsn"], cursor["lag_records"], cursor["trimmed"]), (6, 15, False))
        self.assertIsNotNone(cursor["lag_seconds"])
        self.assertRegex(self.run_("debug", "metrics").stdout, r'raftd_cursor_lag_records\{.*cursor="job"\} 15\n')
        self.run_("trim", "--yes", "--before", 11)
        self.assertRegex(self.run_("cursor", "list").stdout, r"job +6 +15 +trimmed")

    @fast_tier
    def test_a_tail_moves_its_cursor(self):
        self.run_("append", stdin=numbers(1, 20))
        self.run_("tail", "--cursor", "job", check=6)
        tail = ["tail", "--cursor", "job", "--exec", "cat; echo"]
        self.assertEqual(self.run_(*tail, "--count", 5).stdout, numbers(1, 5))
        self.assertEqual(self.run_("cursor", "get", "job").stdout, "6\n")
        self.assertEqual(self.run_("tail", "--cursor", "job", "--count", 2).stdout, numbers(6, 7))
        self.assertEqual(self.run_(*tail).stdout, numbers(6, 20))
        self.assertEqual(self.run_(*tail).stdout, "")
        follower = subprocess.Popen(["raftctl", *tail, "-f"], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                                    stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.run_("append", stdin=numbers(21, 25))
        self.assertEqual([follower.stdout.readline() for _ in range(5)], numbers(21, 25).splitlines(True))
        follower.send_signal(signal.SIGINT)
        self.assertEqual(follower.wait(60), -signal.SIGINT)
        follower.stdout.close()
        follower.stderr.close()
        self.assertEqual(self.run_("cursor", "get", "job").stdout, "26\n")
        self.run_("cursor", "set", "job", 3)
        self.run_("trim", "--yes", "--before", 10)
        self.assertIn("available LSN is 10", self.run_(*tail, "--strict", check=6).stderr)
        done = self.run_(*tail, "--skip-trimmed")
        self.assertEqual(done.stdout, numbers(10, 25))
        self.assertIn("warning", done.stderr)

    @fast_tier
    def test_trim_frees_disk_space_immediately(self):
        # As on a full disk, no appends follow the trim, so no later snapshot would release the files.
        for part in range(3):
            self.run_("append", stdin=numbers(part * 1000 + 1, part * 1000 + 1000))
            self.run_("snapshot", "take")

        def archives():
            return [len(list((self.cluster.dir / name / "data" / "snapshot").glob("*.zst")))
                    for name in self.cluster.names]
        self.assertEqual(archives(), [3, 3, 3])
        self.run_("trim", "--yes", "--before", 1500)
        until(lambda: archives() == [2, 2, 2], "the removal of the first archive")
        self.assertEqual(self.run_("tail", "-n", "all").stdout, numbers(1500, 3000))
        self.run_("trim", "--yes", "--before", 3001)
        until(lambda: archives() == [1, 1, 1], "the removal of all archives but the snapshot's last")
        for name in self.cluster.names:
            self.run_("restart", name)
        self.run_("wait", "healthy")
        self.run_("append", stdin=numbers(3001, 3010))
        self.assertEqual(self.run_("tail", "-n", "all").stdout, numbers(3001, 3010))
        self.assertEqual(json.loads(self.run_("snapshot", "take", "-o", "json").stdout)["identical"], True)
        self.run_("verify", "--deep")

    def test_topic_commands_count_toward_the_size_limit(self):
        self.run_("append", "old")
        for part in range(2):
            self.run_("topic", "create", *(f"{part}-{n}-{'x' * 200}" for n in range(500)))
            self.run_("snapshot", "take")
        self.run_("append", "new")
        self.assertIn("LSN 1", self.run_("retention", "set", "--bytes", "64KiB", "--dry-run").stdout)
        self.run_("retention", "set", "--bytes", "64KiB", "--yes")
        self.first_everywhere(2)
        self.assertEqual(self.run_("tail", "-n", "all").stdout, "new\n")
        until(lambda: len(list(self.cluster.dir.glob("*/data/snapshot/*.zst"))) == 3, "one archive on each member")

    def test_policy_trims_automatically(self):
        shown = self.document("retention", "show")
        self.assertEqual([shown[name] for name in ("bytes", "age_ms", "records")], [None, None, None])
        self.run_("retention", "set", check=2)
        self.run_("retention", "set", "--yes", "--bytes", "many", check=2)
        self.run_("append", stdin=numbers(1, 50))
        self.run_("cursor", "set", "slow", 31, "--hold")
        self.assertEqual(self.document("retention", "set", "--yes", "--records", 10)["records"], 10)
        self.first_everywhere(31)
        alarm = "retention_held cursor=slow"
        until(lambda: alarm in json.dumps(self.cluster.status()), "the alarm that names the cursor")
        requested = self.run_("cursor", "delete", "slow", check=2)  # deleting the hold would trim records immediately
        self.assertIn("LSN 31 to 40", requested.stderr)
        self.run_("cursor", "delete", "slow", "--yes")
        self.first_everywhere(41)
        until(lambda: alarm not in json.dumps(self.cluster.status()), "the alarm to clear")
        self.run_("append", stdin=numbers(51, 55))
        self.first_everywhere(46)
        self.run_("retention", "set", "--yes", "--records", "off", "--age", "500ms")
        self.first_everywhere(56)
        self.run_("retention", "set", "--yes", "--age", "off")
        self.assertEqual(self.run_("append", "y").stdout, "56\n")

    def test_members_agree_after_trims_under_load_and_kills(self):
        with Load(self.cluster, writer_type=PacedWriter) as load:
            load.progress(100)
            self.run_("retention", "set", "--yes", "--records", 50)
            load.progress(100)
            self.cluster.kill(self.cluster.wait_leader())
            load.progress(100)
            self.run_("start")
            load.progress(100)
            load.finish()
        self.run_("wait", "healthy")
        self.first_everywhere(self.cluster.status()["last_lsn"] - 49)

        def digests():
            dumps = [self.dump(name) for name in self.cluster.names]
            return len({(dump["state_applied"], dump["state_digest"]) for dump in dumps}) == 1
        until(digests, "one state digest on all members")


if __name__ == "__main__":
    main()
