"""Tests `raftctl fault`. It is refused unless debug.faults is set. Each fault has its documented effect, appears in
`status` and `events`, and expires automatically."""

import json
import unittest

from tests.harness.cluster import Cluster, Load, main, until, verify
from tests.harness.tiers import fast_tier


class FaultsDisabled(unittest.TestCase):
    def test_all_faults_are_denied_by_default(self):
        with Cluster(3) as cluster:
            leader = cluster.wait_leader()
            for words in (("disconnect", leader), ("drop", leader, 100), ("delay", leader, "1s"),
                          ("duplicate", leader, 100), ("timeout", leader), ("reconnect", leader), ("clear", leader),
                          ("show", leader)):
                done = cluster.run("fault", *words, check=9)
                self.assertIn("fault injection is disabled", done.stderr)
                self.assertIn("faults = true under [debug]", done.stderr)
            error = json.loads(cluster.run("fault", "clear", leader, "-o", "json", check=9).stdout)["error"]
            self.assertEqual((error["code"], error["exit"]), ("denied", 9))
            self.assertEqual(cluster.leader(), leader)
            # Follow the hint.
            cluster.configure(leader, "debug", faults=True)
            cluster.run("restart", leader)
            self.assertEqual(cluster.run("fault", "show", leader).stdout, f"{leader}: no faults\n")

    def test_setting_must_be_a_boolean(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "debug", faults="yes")
            done = cluster.run("config", "check", check=2)
            self.assertIn("debug.faults: expected true or false, without quotes, not a string",
                          done.stdout + done.stderr)


class Faults(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3, start=False).__enter__()
        self.addCleanup(lambda: self.cluster.__exit__(None, None, None))
        for name in self.cluster.names:
            self.cluster.configure(name, "debug", faults=True)
        self.cluster.run("start")
        self.leader = self.cluster.wait_leader()
        self.others = [name for name in self.cluster.names if name != self.leader]

    def fault(self, *words, **options):
        return self.cluster.run("fault", *words, **options)

    def member(self, name):
        return next(member for member in self.cluster.status()["members"] if member["name"] == name)

    def alarms(self, name):
        return self.member(name)["alarms"]

    def test_a_disconnected_leader_is_replaced_and_comes_back(self):
        output = self.fault("disconnect", self.leader, "--for", "1h").stdout
        self.assertEqual([line.rsplit(",", 1)[0] for line in output.splitlines()],
                         [f"{self.leader}: disconnect to all", f"{self.leader}: disconnect from all"])
        new = self.cluster.wait_leader(other_than=self.leader)
        self.assertEqual(self.alarms(self.leader), ["fault disconnect to all", "fault disconnect from all"])
        until(lambda: self.member(self.leader)["role"] == "candidate", "the old leader asks for votes")
        self.cluster.run("append", "without it")
        term = self.cluster.status()["term"]
        self.fault("reconnect", self.leader)
        self.cluster.run("wait", "healthy")
        self.assertEqual((self.cluster.leader(), self.cluster.status()["term"]), (new, term))
        self.assertEqual(self.alarms(self.leader), [])
        until(lambda: self.cluster.records(self.leader) == [(1, "without it")], "the record on the old leader")
        events = self.cluster.run("events", self.leader, "-n", 100).stdout
        for kind in ("fault ", "fault_cleared "):
            self.assertIn(kind, events)

    def test_disconnect_can_select_direction_and_peer(self):
        one, other = self.others
        self.fault("disconnect", one, "--to", other, "--from", f"{self.leader},{other}")
        show = json.loads(self.fault("show", one, "-o", "json").stdout)
        self.assertCountEqual([(f["kind"], f["direction"], f["peer"]) for f in show["faults"]],
                              [("disconnect", "to", other), ("disconnect", "from", self.leader),
                               ("disconnect", "from", other)])
        self.cluster.run("append", "goes on")
        until(lambda: json.loads(self.fault("show", one, "-o", "json").stdout)["dropped"] > 0, "a lost message")
        self.fault("clear", one)
        self.assertEqual(self.fault("show", one).stdout, f"{one}: no faults\n")
        self.cluster.run("wait", "healthy")

    def test_fault_expires_automatically(self):
        self.fault("drop", self.leader, 100, "--for", "200ms")
        until(lambda: not json.loads(self.fault("show", self.leader, "-o", "json").stdout)["faults"], "fault expiry")
        self.cluster.run("append", "still works")

    def test_unreliable_links_neither_lose_nor_duplicate_records(self):
        with Load(self.cluster) as load:
            load.progress()
            for name in self.cluster.names:
                self.fault("drop", name, 2)
                self.fault("delay", name, "3ms")
                self.fault("duplicate", name, 30)
            load.progress()
            for name in self.cluster.names:
                def has_counted_both(name=name):
                    counts = json.loads(self.fault("show", name, "-o", "json").stdout)
                    return counts["delayed"] > 0 and counts["duplicated"] > 0
                until(has_counted_both, f"delayed and duplicated messages on {name}")
                self.fault("clear", name)
            load.progress()
            load.finish()
        self.cluster.run("wait", "healthy")
        verify(self.cluster, load.writers)

    @fast_tier
    def test_timeout_starts_an_election(self):
        one = self.others[0]
        self.cluster.run("wait", "caught-up", one)  # otherwise it would get no votes
        before = self.cluster.status()["term"]
        output = self.fault("timeout", one).stdout
        self.assertEqual(output, f"{one} started an election in term {before + 1}\n")
        self.assertEqual(self.cluster.wait_leader(other_than=self.leader), one)
        self.assertEqual(self.cluster.status()["term"], before + 1)
        done = self.fault("timeout", one, check=7)
        self.assertIn("is already the leader", done.stderr)

    def test_bench_identifies_the_member_with_a_slow_link(self):
        late = self.others[0]
        self.fault("delay", late, "200ms", "--to", self.leader, "--for", "10m")
        output = self.cluster.run("bench", "append", "--rate", 100, "--duration", "2s", "--warm-up", "0s", "-o", "json",
                                  "--yes")
        members = {member["name"]: member for member in json.loads(output.stdout)["members"]}
        for step in ("follower", "network"):
            self.assertGreaterEqual(members[late][f"{step}_p50_ms"], 199, members)
            self.assertIsNotNone(members[self.others[1]][f"{step}_p50_ms"], members)

    def test_invalid_arguments_are_rejected(self):
        for words, code, message in ((("drop", self.leader), 2, "PERCENT"),
                                     (("drop", self.leader, 0), 2, "between 0.0001 and 100"),
                                     (("drop", self.leader, 101), 2, "between 0.0001 and 100"),
                                     (("delay", self.leader, "soon"), 2, "not a valid duration"),
                                     (("delay", self.leader, "2m"), 2, "delay must be between 1us and 1m"),
                                     (("disconnect", self.leader, "--for", "2h"), 2, "between 10ms and 1h"),
                                     (("disconnect", self.leader, "--to", "n9"), 6, "no member is named `n9`"),
                                     (("disconnect", self.leader, "--to", self.leader), 2, "no link to itself"),
                                     (("disconnect", "n9"), 6, "no member is named `n9`"),
                                     (("disconect", self.leader), 2, "did you mean disconnect?")):
            done = self.fault(*words, check=code)
            self.assertIn(message, done.stderr, words)
        self.assertEqual(self.fault("show", self.leader).stdout, f"{self.leader}: no faults\n")
        self.cluster.kill(self.leader)
        self.fault("show", self.leader, check=3)


if __name__ == "__main__":
    main()
