"""Tests RAFTD_RESTORE, with which `raftctl run` creates a cluster from a backup, and a repeated RAFTD_RECOVER."""

import shutil

from tests.e2e.cli.run_test import OTHER_ID, RunTest, member_address
from tests.harness.cluster import ENVIRONMENT, Cluster, main, until
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION
from tests.harness.tiers import long_tier


class Restore(RunTest):
    def setUp(self):
        super().setUp()
        self.backup = self.work / "backup"
        with Cluster(1, gateways=0) as cluster:
            for record in ("one", "two", "three"):
                cluster.run("append", record)
            cluster.run("snapshot", "save", "--into", self.backup)

    def test_only_a_new_installation_restores_the_backup(self):
        n1, n2, n3 = (self.member(name, RESTORE="../backup", RESTORE_TO=2, HTTP="off") for name in ("n1", "n2", "n3"))
        n1.start(), n2.start()
        n1.wait_for("ready", f"waiting for {member_address('n3')}")  # n3 may have the data of a cluster.
        self.assert_healthy(n1, n2, n3.start())
        self.assertEqual(["cluster_restored" in member.log() for member in (n1, n2, n3)], [True, False, False])
        cluster_id = n1.status()["cluster_id"]
        n2.run("append", "new")
        n1.wipe()
        self.assert_healthy(n1.start(), n2, n3)
        self.assertEqual((n1.status()["cluster_id"], n1.records("n1")),
                         (cluster_id, [(1, "one"), (2, "two"), (3, "new")]))

        n1.wipe(), n2.wipe()  # One volume is enough to prevent a second restore.
        n1.start(), n2.start()
        n1.wait_for("ready", "lost its quorum")
        n1.wipe(), n2.wipe(), n3.wipe()
        for member in (n1, n2, n3):
            member.start(CLUSTER_ID=cluster_id)
        n1.wait_for("ready", "no initial member has data")

    @long_tier
    def test_a_later_member_prevents_a_second_restore(self):
        n1, n2, n3 = (self.container(name, INITIAL_MEMBERS=f"n1={member_address('n1')},n2={member_address('n2')}",
                                     RESTORE=self.backup, HTTP="off") for name in ("n1", "n2", "n3"))
        self.assert_healthy(n1.start(), n2.start(), n3.start())
        n3.run("append", "new")
        n3.ready()
        setting = f"n3:{n3.status()['cluster_id']}"
        n1.wipe(), n2.wipe()
        n1.start().wait_for("ready", "asking for admission|has no leader")  # n1 cannot restore without n2.
        n2.start()
        n1.wait_for("ready", f"^ready|lost its quorum.*RAFTD_RECOVER={setting}")
        self.assertNotIn("cluster_restored", n1.log())

        # Nothing prevents the restore while n3 is down, but a recovery must then not leave two clusters.
        n3.stop(), n1.wipe(), n2.wipe()
        n2.start().wait_for("live", "^live: n2 has not joined")
        self.assert_healthy(n1.start(), n2)
        self.assertIn("listening for members of an existing cluster", n1.log())
        n2.stop()
        self.assertIn("neither the cluster that RAFTD_RECOVER names", n2.refusal(7, RECOVER=setting))
        # The old cluster dials n2, but does not keep it from joining the cluster of the other initial member.
        shutil.rmtree(n2.dir)
        n3.start().wait_for("live", "^live: n3 is responding")
        n2.start()
        until(lambda: "blank=n2" in str(n1.status()["members"]), "n2 asks n1 for admission")
        self.assertNotIn("different clusters", n2.log())
        n3.stop()
        self.assertEqual(n3.start(RECOVER=setting).ready().records("n3")[-1], (4, "new"))

    @long_tier
    def test_a_member_with_a_backup_founds_no_empty_cluster(self):
        n1, n2, n3 = (self.member(name, RESTORE=self.backup, HTTP="off") for name in ("n1", "n2", "n3"))
        n1.start(RESTORE=""), n2.start(), n3.start()
        n2.wait_for("ready", "^ready|creating an empty cluster")
        self.assertIn("n1 is creating an empty cluster, but this member has RAFTD_RESTORE", n2.log())
        n1.wipe(), n2.wipe(), n3.wipe()
        self.assert_healthy(n1.start(), n2.start(), n3.start())
        self.assertEqual(len(n2.records("n2")), 3)

    @long_tier
    def test_a_failed_restore_creates_no_cluster(self):
        one = self.container("n1", RESTORE=self.backup, HTTP="off")
        self.assertIn("RAFTD_RESTORE is not set", one.refusal(2, RESTORE="", RESTORE_TO=1))
        for settings, reason in (({"RESTORE": "missing"}, "missing"), ({"RESTORE_TO": 9}, "beyond the end"),
                                 ({"RESTORE_TO": "-1h"}, "relative time")):
            self.assertRegex(one.refusal(1, **settings), f"(?s){reason}.*RAFTD_RESTORE: cannot restore")
        (one.dir / "n1/recovery.unfinished/n1").mkdir(parents=True)  # from a kill during the copy
        (one.dir / "n1/data").mkdir()
        self.assertEqual(one.start().ready().run("append", "four").stdout, "4\n")
        self.assertEqual([path.name for path in (one.dir / "n1").glob("re*")], [])
        one.stop()
        shutil.rmtree(self.backup)
        self.assertEqual(len(one.start().ready().records("n1")), 4)

    @long_tier
    def test_the_backup_of_a_later_cluster_prevents_a_second_restore(self):
        self.enterContext(self.enterContext(StubServer()).configured())
        access = ("env", *(f"{name}={value}" for name, value in ENVIRONMENT.items() if name.startswith("AWS_")))
        one = self.container("n1", RESTORE=self.backup, RESTORE_UNLESS_SAVED=LOCATION, HTTP="off")
        self.assertIn("RAFTD_RESTORE is not set", one.refusal(2, RESTORE=""))
        self.assertIn("expected s3://", one.refusal(1, RESTORE_UNLESS_SAVED="directory"))
        one.start(*access).ready().run("append", "four")
        one.run("snapshot", "save", "--into", LOCATION)
        one.stop()
        one.start(*access).ready().wipe()  # A volume with data needs no restore.

        self.assertIn(f"{LOCATION} already contains a backup", one.refusal(7, *access))
        one.start(*access, RESTORE=LOCATION, RESTORE_UNLESS_SAVED=LOCATION + "-2")
        self.assertEqual(one.ready().records("n1")[-1], (4, "four"))


class SecondRecovery(RunTest):
    """A recovery cannot see an earlier one whose members are down. Both would then issue the same LSNs."""

    def setUp(self):
        super().setUp()
        self.members = self.three(HTTP="off")
        self.members[0].run("append", "one")
        self.assert_healthy(*self.members)
        self.old_id = self.members[0].status()["cluster_id"]
        for member in self.members:
            member.stop()

    def recover(self, member, **settings):
        return member.start(RECOVER=f"{member.name}:{self.old_id}", **settings).ready()

    def assert_rejected(self, member):
        member.wait_for("ready", "the cluster was recovered twice")
        self.assertEqual(member.children(), [])

    def assert_stays_rejected(self, member):
        member.stop()
        member.start().wait_for("ready", "^ready|recovered twice|a recovery has replaced its cluster")
        self.assertNotIn("wal_recovered", member.log())

    @long_tier
    def test_two_survivors(self):
        n1, n2, n3 = self.members
        self.recover(n2).run("append", "two")
        n2.stop()
        self.recover(n1).run("append", "other")
        self.assert_rejected(n2.start())
        self.assertNotIn("wal_recovered", n2.log())
        n1.wipe(), shutil.rmtree(n3.dir)
        self.assert_stays_rejected(n2)
        n2.stop()
        (n2.dir / "n2" / "data" / "replaced").unlink()  # The operator keeps the rejected history.
        self.assert_healthy(n2.start(), n1.start(), n3.start())
        self.assertEqual(n1.records("n1"), [(1, "one"), (2, "two")])

    @long_tier
    def test_a_further_recovery_does_not_hide_the_conflict(self):
        n1, n2, _ = self.members
        recovered_id = self.recover(n1).status()["cluster_id"]
        n1.stop()
        n1.start(RECOVER=f"n1:{recovered_id}").ready().stop()
        self.recover(n2)
        n1.start().wait_for("ready", "^ready|recovered twice")
        self.assertIn("recovered twice", n1.log())

    @long_tier
    def test_an_address_that_leads_to_a_copy_has_no_effect(self):
        n1, n2, _ = self.members
        self.recover(n1).stop()
        self.recover(n2)
        alias = member_address("n2").replace("127.0.0.1", "localhost")
        n1.start(INITIAL_MEMBERS=f"n1={member_address('n1')},n2={alias}").wait_for("ready", "^ready|recovered twice")
        self.assertNotIn("recovered twice", n1.log())

    @long_tier
    def test_only_a_working_recovery_stops_a_survivor_that_is_alone(self):
        n1, n2, n3 = self.members
        self.recover(n1).stop()
        shutil.rmtree(n3.dir)
        self.assert_healthy(self.recover(n2), n3.start())
        n2.kill(), n3.kill()
        n3.start().wait_for("ready", "has no leader")
        n1.start().wait_for("ready", "^ready|recovered twice")
        self.assertNotIn("recovered twice", n1.log())
        (n2.dir / "cluster.toml").unlink()  # The next one lists only the founder at first.
        self.assert_healthy(n2.start(), n3)
        self.assert_rejected(n1)

    def test_an_old_copy_of_the_survivor(self):
        n1, n2, n3 = self.members
        shutil.copytree(n1.dir, self.work / "old")
        shutil.rmtree(n2.dir), shutil.rmtree(n3.dir)
        self.assert_healthy(self.recover(n1, CLUSTER_ID=OTHER_ID), n2.start(), n3.start())
        n1.run("append", "two")
        n1.wipe(), n2.stop(), n3.stop()
        (self.work / "old").rename(n1.dir)
        self.recover(n1, CLUSTER_ID=OTHER_ID)  # This recovery even has the same genesis as the first.
        n2.start(), n3.start()
        self.assert_rejected(n1)
        self.assert_stays_rejected(n1)
        n1.wipe()
        self.assert_healthy(n1.start(), n2, n3)
        self.assertEqual(n1.records("n1"), [(1, "one"), (2, "two")])


if __name__ == "__main__":
    main()
