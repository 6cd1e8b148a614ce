"""Tests feature levels with two versions. build/newer has the programs built from the same sources for the next
level. A mixed cluster runs at the older level, which can be raised after all members are upgraded. The older raftd then
exits with code 24 and a hint. If its own files lack the raise, the other members refuse it."""

import json
import os
import shutil
import signal
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, EXPIRING, TIMEOUT, Cluster, main, until
from tests.harness.tiers import fast_tier

NEWER = BUILD / "newer"
TOO_NEW = 24
NEXT = 8  # must match tests/CMakeLists.txt


class Mixed(Cluster):
    """A cluster whose members can be started with either version."""

    def __init__(self, made_by_old):
        super().__init__(3, start=False)
        self._made_by_old = made_by_old

    def __enter__(self):
        self.dir.parent.mkdir(exist_ok=True)
        program = self.old if self._made_by_old else self.new
        program("init", "demo", "--nodes", 3, "--no-http", "--base-port", BASE_PORT, cwd=self.work)
        return self

    def call(self, directory, arguments, check=0, cwd=None):
        environment = {**ENVIRONMENT, "PATH": f"{directory}:{os.environ['PATH']}"}
        done = subprocess.run([directory / "raftctl", *map(str, arguments)], cwd=cwd or self.dir, env=environment,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        if check is not None and done.returncode != check:
            raise AssertionError(f"{directory}/raftctl {arguments}: exit {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def old(self, *arguments, **options):
        return self.call(BUILD, arguments, **options)

    def new(self, *arguments, **options):
        return self.call(NEWER, arguments, **options)

    def all_linked(self):
        return until(lambda: all(member["level_max"] for member in self.features()["members"]), "all members connected")

    def features(self):
        return json.loads(self.new("feature", "show", "-o", "json").stdout)

    def upgrade(self, name):
        self.old("stop", name)
        self.new("start", name)
        self.new("wait", "healthy", "--timeout", "30s")


class Upgrade(unittest.TestCase):
    def test_level_can_be_raised_only_after_all_members_are_upgraded(self):
        with Mixed(made_by_old=True) as cluster:
            cluster.old("start")
            self.assertEqual(cluster.old("append", "by all old").stdout, "1\n")
            self.assertIn("the feature level is unchanged", cluster.old("feature", "raise").stderr)
            self.assertIn("upgrade and restart them first", cluster.new("feature", "raise").stderr)
            cluster.upgrade("n1")
            cluster.upgrade("n2")
            cluster.all_linked()
            self.assertEqual(cluster.new("append", "by both").stdout, "2\n")
            self.assertEqual(cluster.old("append", "by both, old client").stdout, "3\n")
            features = cluster.features()
            self.assertEqual({member["name"]: member["level_max"] for member in features["members"]},
                             {"n1": NEXT, "n2": NEXT, "n3": NEXT - 1})
            self.assertEqual((features["level"], features["raisable_to"]), (NEXT - 1, NEXT - 1))

            refused = cluster.new("feature", "raise", check=7)
            self.assertIn(f"n3 (older version, level {NEXT - 1})", refused.stderr)
            self.assertNotIn("n1", refused.stderr)
            self.assertIn("hint:", refused.stderr)
            cluster.new("feature", "raise", "--to", NEXT, check=7)
            cluster.old("stop", "n3")
            until(lambda: cluster.new("feature", "raise", check=7).stderr.find("n3 (not connected)") >= 0,
                  "an error that names the disconnected member")
            self.assertEqual(cluster.features()["level"], NEXT - 1)

            shutil.copytree(cluster.dir / "n3/data/snapshot", cluster.work / "snapshot before the raise")
            cluster.new("start", "n3")
            cluster.new("wait", "healthy", "--timeout", "30s")
            cluster.all_linked()
            self.assertIn(f"feature level {NEXT}", cluster.new("feature", "raise").stdout)
            again = cluster.new("feature", "raise")
            self.assertIn("the feature level is unchanged", again.stderr)
            self.assertEqual(cluster.features()["level"], NEXT)
            beyond = cluster.new("feature", "raise", "--to", NEXT + 1, check=7)
            self.assertIn(f"older version, level {NEXT}", beyond.stderr)
            self.assertEqual(cluster.new("append", "at the next level").stdout, "4\n")
            self.check_old_member_cannot_be_added(cluster)
            self.check_over_restarts(cluster)

    def check_old_member_cannot_be_added(self, cluster):
        """The directory of a new member has only the genesis, whose level does not stop the old raftd."""
        add = ("member", "add", "n4", "--peer", f"127.0.0.1:{BASE_PORT + 20}")
        cluster.new(*add, "--prepare-dir", cluster.work / "elsewhere")
        cluster.old("start", "--wait", "none", cwd=cluster.work / "elsewhere")
        refusal = f"n4 supports only the feature levels up to {NEXT - 1}"
        until(lambda: refusal in cluster.new(*add, check=None).stderr, "the refusal of n4")
        self.assertEqual(len(cluster.features()["members"]), 3)

    def check_over_restarts(self, cluster):
        """Checks that the level survives a restart of all members, and that the old version refuses to start."""
        cluster.new("stop")
        cluster.new("start")
        self.assertEqual(cluster.features()["level"], NEXT)
        cluster.new("stop", "n3")
        self.stops_as_too_old(cluster, "n3")

        # After a crash before the next manifest, only the log has the raise. n3 exits if the log also shows that the
        # raise is committed. Otherwise, the other members refuse n3.
        shutil.rmtree(cluster.dir / "n3/data/state", ignore_errors=True)
        shutil.rmtree(cluster.dir / "n3/data/snapshot")
        (cluster.work / "snapshot before the raise").rename(cluster.dir / "n3/data/snapshot")
        self.assertIn(f"raises the feature level to {NEXT}", cluster.old("fsck", "n3", check=1).stderr)
        started = cluster.old("start", "n3", check=None)
        self.assertIn(started.returncode, (1, 7))
        self.assertIn("the version that the other members run", started.stderr)
        cluster.old("stop", "n3")
        cluster.new("start", "n3")
        cluster.new("wait", "healthy", "--timeout", "30s")
        until(lambda: cluster.new("tail", "--stale", "--member", "n3", "-n", "1").stdout == "at the next level\n",
              "the last committed record on n3")

    def stops_as_too_old(self, cluster, name):
        done = subprocess.run([BUILD / "raftd", "--config", cluster.dir / name / "raftd.toml"], capture_output=True,
                              text=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, TOO_NEW, done.stderr)
        self.assertRegex(done.stderr, "feature level")
        self.assertRegex(done.stderr, "install the version that the other members run")

    def test_member_that_is_downgraded_before_it_gets_the_raise_is_refused(self):
        with Mixed(made_by_old=True) as cluster:
            cluster.new("start")
            cluster.new("transfer-leader", "n1")
            cluster.all_linked()
            cluster.signal("n3", signal.SIGSTOP)  # keeps the connections open
            cluster.new("feature", "raise")
            cluster.kill("n3")

            hint = "upgrade n3 to the version that the other members run"
            self.assertIn(hint, cluster.old("start", "n3", check=7).stderr)
            until(lambda: hint in cluster.new("why", check=None).stderr, "why names the outdated member")
            self.assertIn(f"only the feature levels up to {NEXT - 1}", cluster.new("status", check=None).stdout)
            self.assertEqual(cluster.new("append", "without n3").stdout, "1\n")
            cluster.upgrade("n3")

    @fast_tier
    def test_new_cluster_starts_at_the_highest_level(self):
        with Mixed(made_by_old=False) as cluster:
            self.stops_as_too_old(cluster, "n1")
            cluster.new("start")
            self.assertEqual(cluster.features()["level"], NEXT)
            self.assertIn("the feature level is unchanged", cluster.new("feature", "raise").stderr)

    def test_feature_commands_fail_without_a_leader(self):
        with Mixed(made_by_old=True) as cluster:
            cluster.new("start", "n1", "--wait", "none")
            cluster.new("feature", "show", *EXPIRING, check=4)
            # If the timeout expires while an attempt is in flight, the outcome is rightly unknown.
            until(lambda: cluster.new("feature", "raise", *EXPIRING, check=None).returncode == 4, "the refusal")


if __name__ == "__main__":
    main()
