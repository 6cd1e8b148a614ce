"""Tests adding, removing, replacing and moving members and transferring leadership, without failed or lost appends."""

import json
import shutil
import subprocess
import unittest

from tests.harness.cluster import (ENVIRONMENT, EXPIRING, IMPATIENT, Cluster, Load, SteadyWriter, main, raftctl,
                                   run_foreground, until, verify)
from tests.harness.directories import remove_directory_in_use
from tests.harness.helpers import is_listening, members, voters
from tests.harness.tiers import fast_tier, long_tier


def steady_load(cluster):
    return Load(cluster, writer_type=SteadyWriter)


class Members(unittest.TestCase):
    def add(self, cluster, name, *flags):
        if name not in cluster.names:
            cluster.names.append(name)
        return cluster.run("member", "add", name, "--local", *flags)

    def remove(self, cluster, name):
        cluster.run("member", "remove", name, "--yes")
        cluster.names.remove(name)
        self.assertFalse(cluster.alive(name))

    @long_tier
    def test_grows_from_one_to_five_and_shrinks_back_under_load(self):
        with Cluster(1) as cluster, steady_load(cluster) as load:
            for name in ("n2", "n3", "n4", "n5"):
                self.add(cluster, name)
                self.assertEqual(voters(cluster), sorted(cluster.names))
                load.progress()
            for _ in range(4):
                leader = cluster.wait_leader()
                removed = leader if leader != "n1" else cluster.names[-1]
                self.remove(cluster, removed)
                load.progress()
            self.assertEqual(voters(cluster), ["n1"])
            load.finish()
            print(f"1 to 5 members and back: {verify(cluster, load.writers)} records")

    @long_tier
    def test_leader_can_be_removed_repeatedly(self):
        with Cluster(3) as cluster, steady_load(cluster) as load:
            for number in range(4, 10):
                leader = cluster.wait_leader()
                self.remove(cluster, leader)
                load.progress()
                self.add(cluster, f"n{number}")
                load.progress()
            load.finish()
            verify(cluster, load.writers)

    def test_leadership_transfers_under_load(self):
        with Cluster(3) as cluster, steady_load(cluster) as load:
            for _ in range(10):
                before = cluster.wait_leader()
                cluster.run("transfer-leader")
                self.assertNotEqual(cluster.wait_leader(), before)
                load.progress(5)
            for name in cluster.names:
                cluster.run("transfer-leader", name)
                self.assertEqual(cluster.leader(), name)
            load.finish()
            verify(cluster, load.writers)

    @fast_tier
    def test_a_lost_disk_is_replaced_by_a_new_member_of_the_same_name(self):
        with Cluster(3) as cluster, Load(cluster) as load:
            load.progress()
            lost = next(name for name in cluster.names if name != cluster.wait_leader())
            before = members(cluster)[lost]["id"]
            cluster.kill(lost)
            shutil.rmtree(cluster.dir / lost / "data")
            cluster.run("member", "replace", lost, "--local")
            after = members(cluster)
            self.assertEqual(sorted(after), sorted(cluster.names))
            self.assertGreater(after[lost]["id"], before)
            self.assertEqual(after[lost]["role"], "voter")
            load.progress()
            load.finish()
            cluster.run("wait", "caught-up", lost)
            verify(cluster, load.writers)

    @long_tier
    def test_replaced_learner_remains_a_learner(self):
        with Cluster(1) as cluster:
            cluster.names.append("n2")
            cluster.run("append", "one")
            cluster.run("member", "add", "n2", "--local", "--learner")
            before = members(cluster)["n2"]["id"]
            remove_directory_in_use(cluster.dir / "n2" / "data")
            cluster.run("member", "replace", "n2", "--local")
            after = members(cluster)
            self.assertGreater(after["n2"]["id"], before)
            self.assertEqual(after["n2"]["role"], "learner")
            cluster.run("wait", "healthy")
            verify(cluster, [])

    def test_member_id_is_never_reused(self):
        with Cluster(3) as cluster:
            self.add(cluster, "n4", "--learner")
            first = members(cluster)["n4"]["id"]
            self.remove(cluster, "n4")
            cluster.run("stop")
            cluster.run("start")
            self.add(cluster, "n5", "--learner")
            self.assertGreater(members(cluster)["n5"]["id"], first)

    @fast_tier
    def test_removed_or_replaced_member_refuses_to_start(self):
        with Cluster(3) as cluster:
            self.add(cluster, "n4")
            self.remove(cluster, "n4")
            code, output = run_foreground(cluster, "n4")
            self.assertEqual(code, 23, output)
            self.assertIn("n4 (id 4) is not in the cluster configuration stored in its log, "
                          "and cluster.toml does not list the member", output)
            self.assertIn("raftctl member list", output)

            replaced = next(name for name in cluster.names if name != cluster.wait_leader())
            old = json.loads(cluster.run("member", "list", "-o", "json").stdout)
            old = next(member["id"] for member in old["members"] if member["name"] == replaced)
            cluster.names.append(f"{replaced}-2")  # the new member's directory
            requested = cluster.run("member", "replace", replaced, "--local", check=2)
            self.assertIn(f"permanently remove {replaced}", requested.stderr)
            # The old member is still running, so it learns of its removal.
            cluster.run("member", "replace", replaced, "--local", "--yes")
            self.assertFalse(cluster.alive(replaced))  # cluster.toml no longer refers to this process
            code, output = run_foreground(cluster, replaced)
            self.assertEqual(code, 23, output)
            self.assertIn(f"{replaced} (id {old}) is not in the cluster configuration stored in its log", output)
            self.assertIn(f"cluster.toml lists {replaced} with id ", output)

    def test_failed_replacement_keeps_the_old_member_and_can_be_retried(self):
        with Cluster(3) as cluster:
            leader = cluster.wait_leader()
            lost, other = (name for name in cluster.names if name != leader)
            text = (cluster.dir / "cluster.toml").read_text()
            cluster.names.append(f"{lost}-2")
            cluster.kill(lost, other)
            cluster.run("member", "replace", lost, "--local", "--yes", "--timeout", "3s", check=4)
            self.assertEqual((cluster.dir / "cluster.toml").read_text(), text)
            self.assertFalse(cluster.alive(f"{lost}-2"))  # `stop` could not find it
            cluster.run("start", lost)
            cluster.run("append", "by two")
            cluster.run("member", "replace", lost, "--local", "--yes")
            self.assertIn(f'data = "{lost}-2"', (cluster.dir / "cluster.toml").read_text())
            self.assertFalse((cluster.dir / f"{lost}-3").exists())
            cluster.run("start")
            cluster.run("wait", "healthy")

    def test_removal_that_ends_fault_tolerance_requires_confirmation(self):
        with Cluster(3) as cluster:
            self.assertIn("can no longer tolerate a voter failure",
                          cluster.run("member", "remove", "n3", check=2).stderr)
            self.assertEqual(voters(cluster), cluster.names)
            cluster.run("member", "remove", "n3", "--yes")
            cluster.run("member", "remove", "n2")  # no prompt: two voters already tolerate no failure

    @fast_tier
    def test_adding_an_unreachable_member_changes_nothing(self):
        with Cluster(3) as cluster:
            before = members(cluster)
            text = (cluster.dir / "cluster.toml").read_text()
            done = cluster.run("member", "add", "n4", "--peer", "127.0.0.1:1", check=3)
            self.assertIn("the membership was not changed", done.stderr)
            self.assertEqual(members(cluster), before)
            self.assertEqual((cluster.dir / "cluster.toml").read_text(), text)
            cluster.run("append", "still works")

    def test_adds_a_member_on_another_machine(self):
        with Cluster(3) as cluster:
            other_dir = cluster.work / "elsewhere"
            peer = "127.0.0.1:" + str(int(members(cluster)["n3"]["peer"].rsplit(":", 1)[1]) + 7)
            cluster.run("member", "add", "n4", "--peer", peer, "--prepare-dir", other_dir)
            (other_dir / "n4").rename(cluster.dir / "n4")  # where the harness looks for pids
            shutil.copy(other_dir / "cluster.toml", cluster.work / "cluster.toml")
            settings = cluster.dir / "n4/raftd.toml"
            settings.write_text(settings.read_text().replace("../cluster.toml", f"{cluster.work}/cluster.toml"))
            (cluster.work / "n4").symlink_to(cluster.dir / "n4")
            raftctl("--cluster", cluster.work, "start", "--wait", "none")
            cluster.names.append("n4")
            until(lambda: is_listening(peer), "n4 to listen")
            cluster.run("member", "add", "n4", "--peer", peer)
            self.assertEqual(voters(cluster), ["n1", "n2", "n3", "n4"])
            cluster.run("append", "from here")
            until(lambda: cluster.records("n4") == [(1, "from here")], "the record on n4")

    @long_tier
    def test_rejects_a_member_with_a_duplicate_id(self):
        with Cluster(1) as cluster:
            cluster.run("append", "x")
            cluster.run("snapshot", "save", "../save.tar")
            first, directories = int(members(cluster)["n1"]["peer"].rsplit(":", 1)[1]) + 10, []
            for name in ("n1", "n2"):  # two single-member clusters with the same cluster ID and member ID
                config, directory = cluster.work / f"{name}.toml", cluster.work / f"of-{name}"
                config.write_text(f"""format = 1
[cluster]
name = "twin"
id = "0123456789abcdef0123456789abcdef"
[[member]]
id = 1
name = "{name}"
peer = "127.0.0.1:{first}"
client = "127.0.0.1:{first + 100}"
data = "{name}"
""")
                cluster.run("snapshot", "restore", "../save.tar", directory, "--config", config)
                raftctl("start", cwd=directory)
                directories.append(directory)
                first += 1
            try:
                done = raftctl("member", "add", "n2", "--peer", f"127.0.0.1:{first - 1}", cwd=directories[0], check=7)
                self.assertIn("which now belongs to n1", done.stderr)
            finally:
                for directory in directories:
                    raftctl("stop", "--kill", cwd=directory)

    def test_concurrent_adds_all_succeed(self):
        with Cluster(1) as cluster:
            cluster.names += ["n2", "n3", "n4"]
            calls = [subprocess.Popen(["raftctl", "member", "add", name, "--local"], cwd=cluster.dir,
                                      env=ENVIRONMENT, stderr=subprocess.PIPE, text=True)
                     for name in cluster.names[1:]]
            output = [call.communicate()[1] for call in calls]
            self.assertEqual([call.returncode for call in calls], [0, 0, 0], output)
            self.assertEqual(voters(cluster), cluster.names)
            self.assertEqual(sorted(path.name for path in cluster.dir.iterdir()), ["cluster.toml", *cluster.names])

    @fast_tier
    def test_demote_and_promote_change_the_role(self):
        with Cluster(3) as cluster:
            leader = cluster.wait_leader()
            cluster.run("member", "demote", leader)
            self.assertEqual(members(cluster)[leader]["role"], "learner")
            self.assertNotEqual(cluster.wait_leader(), leader)
            cluster.run("member", "promote", leader)
            self.assertEqual(voters(cluster), cluster.names)
            cluster.run("member", "remove", "n9", check=6)
            cluster.run("member", "add", "n1", "--local", check=7)
            self.assertFalse((cluster.dir / "n1-2").exists())
            config = (cluster.dir / "cluster.toml").read_text()
            self.assertEqual(config.count("[[member]]"), 3)

    def test_a_member_moves_to_another_address(self):
        with Cluster(3) as cluster:
            moved = next(name for name in cluster.names if name != cluster.wait_leader())
            peer = "127.0.0.1:" + str(int(members(cluster)[moved]["peer"].rsplit(":", 1)[1]) + 20)
            cluster.run("member", "set", moved, "--peer", peer)
            cluster.run("restart", moved)
            cluster.run("wait", "healthy")
            self.assertEqual(members(cluster)[moved]["peer"], peer)
            self.assertIn(peer, (cluster.dir / "cluster.toml").read_text())
            cluster.run("append", "after the move")
            cluster.run("stop")
            cluster.run("start")
            self.assertEqual(members(cluster)[moved]["peer"], peer)

    def test_a_change_without_a_quorum_is_refused_before_it_begins(self):
        with Cluster(3) as cluster:
            leader = cluster.wait_leader()
            others = [name for name in cluster.names if name != leader]
            cluster.kill(others[0])
            until(lambda: cluster.status().get("state") == "degraded", "the cluster is degraded")
            # With two voters, one of which is down, there would be no quorum.
            done = cluster.run("member", "remove", others[1], "--yes", check=7)
            self.assertIn("the cluster would stop", done.stderr)
            self.assertEqual(voters(cluster), cluster.names)
            cluster.run("append", "still works")

    def remove_data(self, cluster, name):
        """Removes the log files of a running member and waits until the status reports it."""
        for segment in (cluster.dir / name / "data/wal").iterdir():
            segment.unlink()
        cluster.run("append", "reveals the removal", check=False)
        until(lambda: any("log_removed" in member["alarms"] for member in cluster.status().get("members", [])),
              f"the alarm of {name}")

    def write_file_without(self, cluster, name):
        blocks = (cluster.dir / "cluster.toml").read_text().split("\n[[member]]\n")
        kept = [block for block in blocks if f'name = "{name}"' not in block]
        (cluster.dir / "wanted.toml").write_text("\n[[member]]\n".join(kept))

    def test_a_change_that_depends_on_a_member_without_data_is_refused(self):
        with Cluster(3, election_timeout=IMPATIENT) as cluster:
            leader = cluster.wait_leader()
            broken, healthy = (name for name in cluster.names if name != leader)
            self.remove_data(cluster, broken)
            self.write_file_without(cluster, healthy)
            for words in (("remove", healthy, "--yes"), ("demote", healthy), ("apply", "wanted.toml", "--dry-run")):
                message = cluster.run("member", *words, check=7).stderr
                self.assertIn(f"{broken} cannot write because its log was removed", message)
                self.assertIn(f"raftctl member replace {broken}", message)
            self.assertEqual(voters(cluster), cluster.names)
            cluster.run("append", "still works")
            self.assertIn(f"the log is missing on {broken}", cluster.run("stop", healthy).stderr)
            cluster.run("start", healthy)
            cluster.run("member", "remove", broken, "--yes")
            cluster.run("append", "works without it")

    @long_tier
    def test_prompts_and_plans_count_only_voters_that_can_write(self):
        with Cluster(5) as cluster:
            leader = cluster.wait_leader()
            broken, healthy, *_ = (name for name in cluster.names if name != leader)
            self.remove_data(cluster, broken)
            self.write_file_without(cluster, healthy)

            def tolerated_failures():
                plan = json.loads(cluster.run("member", "apply", "wanted.toml", "--dry-run", "-o", "json").stdout)
                return [step["failures"] for step in plan["steps"]]
            # The leader learns of the removal from the next heartbeat response.
            until(lambda: tolerated_failures() == [0, 0], "a plan that tolerates no failure")
            warning = f"4 voters, of which 3 can accept appends ({broken} "
            self.assertIn(warning, cluster.run("member", "remove", healthy, check=2).stderr)
            self.assertIn(warning, cluster.run("member", "demote", healthy).stderr)

    def test_a_learner_without_data_is_not_promoted(self):
        with Cluster(1) as cluster:
            self.add(cluster, "n2", "--learner")
            cluster.run("wait", "caught-up", "n2")
            self.remove_data(cluster, "n2")
            refusal = cluster.run("member", "promote", "n2", *EXPIRING, check=4).stderr
            self.assertIn("n2 is not catching up", refusal)
            self.assertEqual(voters(cluster), ["n1"])
            cluster.run("append", "still works")

    @fast_tier
    def test_diff_dry_run_and_apply_agree(self):
        with Cluster(3) as cluster:
            self.assertEqual(cluster.run("member", "diff", "cluster.toml").stdout, "")
            leader = cluster.wait_leader()
            expected = cluster.dir / "wanted.toml"
            blocks = (cluster.dir / "cluster.toml").read_text().split("\n[[member]]\n")
            kept = [block for block in blocks if f'name = "{leader}"' not in block]
            expected.write_text("\n[[member]]\n".join(kept).replace("priority = 0", "priority = 0  # for now"))
            diff = cluster.run("member", "diff", "wanted.toml", check=8).stdout
            self.assertIn(f"- {leader} ", diff)
            listed = json.loads(cluster.run("member", "list", "-o", "json").stdout)
            same = json.loads(cluster.run("member", "diff", "cluster.toml", "-o", "json").stdout)
            self.assertEqual((same["config_index"], same["steps"]), (listed["config_index"], []))
            diff = json.loads(cluster.run("member", "diff", "wanted.toml", "-o", "json", check=8).stdout)
            self.assertEqual(diff["config_index"], listed["config_index"])
            self.assertEqual([step["kind"] for step in diff["steps"]], ["joint", "leave_joint"])
            plan = json.loads(cluster.run("member", "apply", "wanted.toml", "--dry-run", "-o", "json").stdout)
            self.assertEqual([step["kind"] for step in plan["steps"]], ["joint", "leave_joint"])
            self.assertEqual(plan["steps"][0]["needs"], ["2 of 3", "2 of 2"])
            self.assertEqual(voters(cluster), cluster.names)
            cluster.run("member", "apply", "wanted.toml", check=2)  # not confirmed
            cluster.run("member", "apply", "wanted.toml", "--yes")
            self.assertEqual(voters(cluster), [name for name in cluster.names if name != leader])
            self.assertEqual((cluster.dir / "cluster.toml").read_text().count("[[member]]"), 2)
            self.assertFalse(cluster.alive(leader))
            cluster.run("member", "add", "n4", "--local")
            cluster.names.append("n4")
            cluster.run("member", "apply", "wanted.toml", "--yes", check=7)  # the file is now out of date

    @long_tier
    def test_plan_without_a_quorum_reports_the_failing_step(self):
        with Cluster(3) as cluster:
            leader = cluster.wait_leader()
            others = [name for name in cluster.names if name != leader]
            cluster.kill(others[0])
            text = (cluster.dir / "cluster.toml").read_text()
            self.write_file_without(cluster, others[1])
            done = cluster.run("member", "apply", "wanted.toml", "--yes", check=7)
            self.assertIn("cannot perform step 1", done.stderr)
            self.assertIn(others[0], done.stderr)
            self.assertEqual((cluster.dir / "cluster.toml").read_text(), text)
            cluster.run("append", "still works")


if __name__ == "__main__":
    main()
