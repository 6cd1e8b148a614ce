"""Tests membership changes made by editing cluster.toml and running `raftctl member apply`, including changes under
load and while the leader is killed."""

import os
import re
import shutil
import signal
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, Load, main, raftctl, verify
from tests.harness.helpers import members
from tests.harness.tiers import fast_tier, long_tier


class File:
    """Edits cluster.toml as text, as an operator would."""

    def __init__(self, cluster):
        self.cluster, self.path = cluster, cluster.dir / "cluster.toml"

    def __str__(self):
        return self.path.read_text()

    def write(self, text):
        """Replaces the file atomically, because a concurrent `raftctl append` may read it."""
        real = self.path.resolve()
        new = real.with_suffix(".new")
        new.write_text(text)
        shutil.copymode(real, new)
        new.replace(real)

    def add(self, name, number, *lines):
        """Appends a [[member]] block with only the required settings."""
        self.write(f'{self}\n[[member]]  # {name} joins\nname = "{name}"\npeer = "127.0.0.1:{BASE_PORT + number}"\n'
                   + "".join(f"{line}\n" for line in lines or (f'data = "{name}"',)))

    def remove(self, *names):
        head, *blocks = str(self).split("[[member]]")
        removed = [f'name = "{name}"' for name in names]
        self.write("[[member]]".join([head] + [block for block in blocks
                                               if not any(item in block for item in removed)]))


class Apply(unittest.TestCase):
    def apply(self, cluster, *flags, kill=False):
        """Runs `member apply` to completion. If `kill` is set, kills and restarts the leader in the meantime."""
        call = subprocess.Popen(["raftctl", "member", "apply", "--yes", *flags], cwd=cluster.dir, env=ENVIRONMENT,
                                text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        killed = cluster.leader() if kill else None
        if killed:
            cluster.kill(killed)
            cluster.run("start", killed, "--wait", "none", check=False)  # it may already have been removed
        output, _ = call.communicate(timeout=2 * TIMEOUT)
        if call.returncode != 0 and killed:  # rerunning the command completes the change
            output += self.apply(cluster, *flags)
            return output
        self.assertEqual(call.returncode, 0, output)
        return output

    @long_tier
    def test_a_new_block_with_an_id_is_not_a_lost_disk(self):
        with Cluster(1) as cluster:
            File(cluster).add("n2", 20, 'data = "n2"', "id = 5")
            self.assertNotIn("warning", self.apply(cluster, "--dry-run"))
            cluster.run("stop", "n1")
            self.assertNotIn("is missing", cluster.run("start").stderr)

    @long_tier
    def test_grows_and_shrinks_by_editing_the_file(self):
        with Cluster(1) as cluster, Load(cluster) as load:
            file = File(cluster)
            load.progress()
            file.add("n2", 20)
            file.add("n3", 21)
            cluster.names += ["n2", "n3"]
            self.apply(cluster)
            load.progress()
            file.add("n4", 22)
            file.add("n5", 23)
            cluster.names += ["n4", "n5"]
            self.apply(cluster, kill=True)
            self.assertEqual(sorted(members(cluster)), ["n1", "n2", "n3", "n4", "n5"])
            load.progress()
            file.remove("n1", "n4")
            self.apply(cluster, kill=True)
            self.assertEqual(sorted(members(cluster)), ["n2", "n3", "n5"])
            load.progress()
            file.remove("n2", "n3", "n5")
            for number in (1, 2, 3):
                file.add(f"m{number}", 30 + number)
            cluster.names += ["m1", "m2", "m3"]
            self.apply(cluster, kill=True)
            self.assertEqual(sorted(members(cluster)), ["m1", "m2", "m3"])
            load.progress()
            file.remove("m1", "m3")
            self.apply(cluster)
            load.progress()
            load.finish()
            self.assertEqual(list(members(cluster)), ["m2"])
            self.assertEqual([name for name in cluster.names if cluster.alive(name)], ["m2"])
            names, cluster.names = cluster.names, ["m2"]
            print(f"1, 3, 5, 3, three others, 1: {verify(cluster, load.writers)} records")
            cluster.names = names

    def test_preserves_comments_symlink_and_mode_of_the_file(self):
        with Cluster(1) as cluster:
            file = File(cluster)
            file.write("# ours\n" + str(file))
            file.add("n2", 20)
            real = cluster.work / "real.toml"
            file.path.rename(real)
            os.chmod(real, 0o640)
            file.path.symlink_to(real)
            before = str(file)
            cluster.names.append("n2")
            plan = cluster.run("member", "apply", "--dry-run").stdout
            self.assertIn("+ n2 (voter", plan)
            self.assertIn("survives the loss of any", plan)
            self.assertEqual(str(file), before)
            self.assertFalse((cluster.dir / "n2").exists(), "a dry run must not create the directory")
            self.apply(cluster)
            self.assertTrue(file.path.is_symlink())
            self.assertEqual(real.stat().st_mode & 0o777, 0o640)
            kept = re.sub(r"config_index = \d+", "config_index = 1", str(file))
            lines = iter(kept.splitlines())
            self.assertTrue(all(line in lines for line in before.splitlines()), kept)  # in this order
            for filled in ("id = 2", f'client = "127.0.0.1:{BASE_PORT + 120}"', 'role = "voter"', "priority = 0"):
                self.assertIn(filled, str(file).split("# n2 joins")[1])
            after = str(file)
            self.apply(cluster)
            self.assertEqual(str(file), after)

    def test_applies_address_and_priority_changes(self):
        with Cluster(3) as cluster, Load(cluster) as load:
            file = File(cluster)
            ports = {name: int(member["peer"].rsplit(":", 1)[1]) for name, member in members(cluster).items()}
            text = str(file)
            for name in cluster.names:  # move every member, including the leader
                text = text.replace(f":{ports[name]}\"", f":{ports[name] + 40}\"")
            file.write(text.replace("priority = 0", "priority = 3", 1))
            self.apply(cluster)
            load.progress()
            load.finish()
            after = members(cluster)
            self.assertEqual({name: int(member["peer"].rsplit(":", 1)[1]) for name, member in after.items()},
                             {name: port + 40 for name, port in ports.items()})
            self.assertEqual(after["n1"]["priority"], 3)
            cluster.run("wait", "healthy")
            cluster.run("restart")
            cluster.run("wait", "healthy")
            verify(cluster, load.writers)

    @long_tier
    def test_moves_the_only_member(self):
        with Cluster(1) as cluster, Load(cluster) as load:
            load.progress()
            file, port = File(cluster), int(members(cluster)["n1"]["peer"].rsplit(":", 1)[1])
            file.write(str(file).replace(f':{port}"', f':{port + 40}"').replace(f':{port + 100}"', f':{port + 140}"'))
            self.apply(cluster)
            self.assertEqual(members(cluster)["n1"]["client"], f"127.0.0.1:{port + 140}")
            cluster.run("append", "there")

    @long_tier
    def test_uneditable_file_prevents_the_change(self):
        with Cluster(1) as cluster:
            file, before = File(cluster), members(cluster)
            block = str(file).split("[[member]]\n")[1].strip().splitlines()
            inline = f"member = [{{ {', '.join(block)} }}]\n[cluster]"
            file.write(str(file).split("[[member]]")[0].replace("[cluster]", inline))
            self.assertEqual(cluster.run("member", "diff").stdout, "")
            done = cluster.run("member", "add", "n2", "--local", check=2)
            self.assertIn("cannot be edited automatically", done.stderr)
            self.assertEqual(members(cluster), before)
            self.assertFalse((cluster.dir / "n2").exists())

    @long_tier
    def test_rejects_shared_or_invalid_data_directory(self):
        with Cluster(3) as cluster:
            file, old = File(cluster), str(File(cluster))
            for data in (".", "..", "n2/", "n2/data", "n2"):
                file.add("n4", 20, f'data = "{data}"')
                cluster.run("member", "apply", check=2)
                self.assertEqual(len(list(cluster.dir.iterdir())), 4)
                file.write(old)
            file.write(old.replace('data = "n1"', 'data = "x"').replace('data = "n3"', 'data = "n1"'))
            self.assertIn("the data directory for n1", cluster.run("member", "apply", check=2).stderr)

    @long_tier
    def test_does_not_restart_a_member_needed_for_quorum(self):
        with Cluster(3) as cluster:
            file, before = File(cluster), members(cluster)
            leader = cluster.wait_leader()
            down, moved = (name for name in cluster.names if name != leader)
            cluster.kill(down)
            port = int(before[moved]["peer"].rsplit(":", 1)[1])
            pid = cluster.pid(moved)
            file.write(str(file).replace(f':{port}"', f':{port + 40}"'))
            output = cluster.run("member", "apply", check=4).stderr
            self.assertIn("the change requires a restart, and too few of the other voters are connected", output)
            self.assertEqual(cluster.pid(moved), pid)
            self.assertEqual(members(cluster), before)
            cluster.run("append", "by two")
            cluster.run("start", down)
            self.apply(cluster)  # rerunning the command completes the change
            self.assertNotEqual(cluster.pid(moved), pid)
            cluster.run("wait", "healthy")

    @fast_tier
    def test_status_reports_unapplied_or_outdated_file(self):
        with Cluster(3) as cluster:
            file, old = File(cluster), str(File(cluster))
            self.assertNotIn("cluster.toml", cluster.run("status").stderr)
            file.write(old.replace("priority = 0", "priority = 5", 1))
            self.assertIn("has unapplied changes; to see them, run raftctl member apply", cluster.run("status").stderr)
            self.apply(cluster)
            self.assertNotIn("cluster.toml", cluster.run("status").stderr)
            file.write(old)
            self.assertIn("is out of date; to update it, run raftctl member apply --rebase",
                          cluster.run("status").stderr)

    @long_tier
    def test_rerun_completes_an_interrupted_apply(self):
        with Cluster(1) as cluster:
            file = File(cluster)
            file.add("n2", 20)
            file.add("n3", 21)
            cluster.names += ["n2", "n3"]
            for step in range(40):
                call = subprocess.Popen(["raftctl", "member", "apply", "--yes"], cwd=cluster.dir, env=ENVIRONMENT,
                                        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
                try:
                    call.wait(0.03 * (step + 1))
                except subprocess.TimeoutExpired:
                    call.send_signal(signal.SIGKILL)
                if call.wait(TIMEOUT) == 0:
                    break
            self.apply(cluster)
            self.assertEqual(sorted(members(cluster)), ["n1", "n2", "n3"])
            self.assertEqual({member["role"] for member in members(cluster).values()}, {"voter"})
            self.assertEqual(sorted(path.name for path in cluster.dir.iterdir() if path.is_dir()), cluster.names)
            cluster.run("wait", "healthy")

    @long_tier
    def test_creates_directory_for_a_remote_member(self):
        with Cluster(1) as cluster:
            file = File(cluster)
            file.add("n2", 20, "")  # a member without `data` is on another machine
            output = cluster.run("member", "apply", check=3).stderr
            self.assertIn("raftctl start", output)
            self.assertEqual(list(members(cluster)), ["n1"])
            other_dir = cluster.work / "there"
            (cluster.dir / "for-n2").rename(other_dir)
            raftctl("start", "--wait", "ready", cwd=other_dir)
            try:
                self.apply(cluster)
                self.assertEqual(members(cluster)["n2"]["role"], "voter")
                raftctl("append", "from there", cwd=other_dir)
                self.assertEqual(raftctl("member", "diff", cwd=other_dir).stdout, "")
            finally:
                raftctl("stop", "--kill", cwd=other_dir)

    def test_a_block_without_an_id_is_recognized(self):
        with Cluster(2, gateways=0) as cluster:
            file = File(cluster)
            file.add("n3", 20)
            written = str(file)
            cluster.names.append("n3")
            self.apply(cluster)
            file.write(written)
            cluster.run("stop", "n3")
            cluster.run("start")
            cluster.run("member", "remove", "n3", "--yes")
            self.assertNotIn("n3", str(file))

    def test_a_named_file_is_outdated_only_by_the_changes_of_others(self):
        with Cluster(1, gateways=0) as cluster:
            wanted = File(cluster)
            wanted.path = shutil.copy(wanted.path, cluster.dir / "wanted.toml")
            wanted.add("n2", 20)
            self.apply(cluster, "wanted.toml")
            wanted.remove("n2")
            self.apply(cluster, "wanted.toml")
            self.assertEqual(list(members(cluster)), ["n1"])
            cluster.run("member", "set", "n1", "--priority", "4")
            self.assertIn("priority changed to 4", cluster.run("member", "apply", "wanted.toml", check=7).stderr)

    def test_outdated_file_is_rejected_until_rebased(self):
        with Cluster(3) as cluster:
            file = File(cluster)
            old = str(file)
            cluster.run("member", "remove", "n3", "--yes")
            cluster.run("member", "set", "n2", "--priority", "4")
            now = members(cluster)
            file.write(old)
            output = cluster.run("member", "apply", "--yes", check=7).stderr
            self.assertIn("+ n3", output)
            self.assertIn("priority 4 -> 0", output)
            self.assertEqual(members(cluster), now)
            cluster.run("member", "apply", "--rebase")
            self.assertEqual(cluster.run("member", "diff").stdout, "")
            self.assertEqual(str(file).count("[[member]]"), 2)
            self.assertIn('data = "n2"', str(file))
            rendered = cluster.run("member", "list", "--toml").stdout
            (cluster.work / "cluster.toml").write_text(rendered)
            self.assertEqual(raftctl("member", "diff", cwd=cluster.work).stdout, "")

    @long_tier
    def test_the_hint_for_an_outdated_file_updates_that_file(self):
        with Cluster(1) as cluster:
            wanted = shutil.copy(cluster.dir / "cluster.toml", cluster.dir / "wanted.toml")
            cluster.run("member", "set", "n1", "--priority", "4")
            output = cluster.run("member", "apply", wanted, "--yes", check=7).stderr
            cluster.run(*re.search("hint: run raftctl (.*) to update", output)[1].split())
            cluster.run("member", "apply", wanted, "--yes")

    @long_tier
    def test_a_file_of_another_cluster_is_rejected(self):
        with Cluster(1) as cluster:
            before = members(cluster)
            foreign = cluster.work / "foreign.toml"
            text = re.sub(r'id = "\w{32}"', f'id = "{"ab" * 16}"', str(File(cluster)))
            text = text.replace("priority = 0", "priority = 7")
            foreign.write_text(text)
            for words in (["apply", "--yes"], ["apply", "--rebase"], ["diff"]):
                self.assertIn("ab" * 16, cluster.run("member", *words, foreign, check=7).stderr)
                # Without a cluster.toml to compare with, the members reject the ID in the handshake.
                raftctl("--endpoint", before["n1"]["client"], "member", *words, foreign, cwd=cluster.work, check=7)
            self.assertEqual((members(cluster), foreign.read_text()), (before, text))

    @long_tier
    def test_rebase_picks_up_a_replaced_member(self):
        """The new member has a different ID, so the old file cannot be mistaken for an intentional edit."""
        with Cluster(3) as cluster:
            other_dir = cluster.work / "there"
            other_dir.mkdir()
            (other_dir / "cluster.toml").write_text(cluster.run("member", "list", "--toml").stdout)
            cluster.run("stop", "n3", "--kill")
            shutil.rmtree(cluster.dir / "n3" / "data")
            cluster.run("member", "replace", "n3")
            output = raftctl("member", "apply", cwd=other_dir, check=2).stderr
            self.assertIn("is out of date", output)
            self.assertIn("member apply --rebase", output)
            raftctl("member", "apply", "--rebase", cwd=other_dir)
            self.assertEqual(raftctl("member", "diff", cwd=other_dir).stdout, "")

    @long_tier
    def test_unapplied_edits_survive_another_change(self):
        with Cluster(3) as cluster:
            file = File(cluster)
            file.add("n4", 20)
            file.write(str(file).replace("priority = 0", "priority = 2", 1))  # n1's priority
            cluster.run("member", "set", "n2", "--priority", "7")
            self.assertIn("# n4 joins", str(file))
            self.assertIn("priority = 2", str(file))
            self.assertIn("priority = 7", str(file))
            self.assertEqual(members(cluster)["n1"]["priority"], 0)
            cluster.names.append("n4")
            self.apply(cluster)
            self.assertEqual(members(cluster)["n1"]["priority"], 2)
            self.assertIn("n4", members(cluster))

    @long_tier
    def test_rejects_reused_id_and_rename_without_side_effects(self):
        with Cluster(3) as cluster:
            file, old = File(cluster), str(File(cluster))
            cluster.run("member", "remove", "n3", "--yes")
            file.write(f'{file}\n[[member]]\nid = 3\nname = "n9"\npeer = "127.0.0.1:{BASE_PORT + 9}"\ndata = "n9"\n')
            self.assertIn("former member", cluster.run("member", "apply", check=7).stderr)
            self.assertFalse((cluster.dir / "n9").exists())
            file.write(str(file).replace('name = "n2"', 'name = "x2"'))
            self.assertIn("members cannot be renamed", cluster.run("member", "apply", check=2).stderr)
            self.assertEqual(len(members(cluster)), 2)
            self.assertIn("n3", old)


if __name__ == "__main__":
    main()
