"""Tests that operator mistakes, such as a typo in cluster.toml or a copied, moved or lost directory, harm no healthy
member, and that the error names the mistake and its remedy. The tables in tests/unit/cli/ have the variations."""

import json
import re
import shutil
import signal
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, IMPATIENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.directories import copy_directory
from tests.harness.helpers import last_hint, members
from tests.harness.terminal import run_on_tty
from tests.harness.tiers import long_tier


class Mistakes(unittest.TestCase):
    def cluster(self, nodes=3, **options):
        cluster = Cluster(nodes, **options).__enter__()
        self.addCleanup(cluster.__exit__, None, None, None)
        self.file = cluster.dir / "cluster.toml"
        self.good = self.file.read_text()
        return cluster

    def write_mistake(self, pattern, by):
        """Writes the correct cluster.toml with one mistake: `pattern` is replaced with `by`."""
        text, count = re.subn(pattern, by, self.good, flags=re.MULTILINE)
        self.assertEqual(count, 1, pattern)
        self.file.write_text(text)

    def assert_all_run(self, cluster):
        self.assertEqual([name for name in cluster.names if not cluster.alive(name)], [])

    @long_tier
    def test_restart_with_a_file_from_before_a_replacement_in_place(self):
        cluster = self.cluster()
        cluster.run("stop", "n3")
        shutil.rmtree(cluster.dir / "n3" / "data")
        self.assertNotIn("listens on", cluster.run("member", "replace", "n3", "--yes").stderr)
        self.file.write_text(self.good)
        cluster.run("restart", "n3")
        cluster.run("wait", "healthy")

    @long_tier
    def test_restart_with_a_file_from_before_a_replacement_in_another_directory(self):
        cluster = self.cluster()
        cluster.run("member", "replace", "n3", "--yes")
        self.file.write_text(self.good)
        refusal = cluster.run("restart", "n3", check=7)
        self.assertIn("cluster.toml is out of date: n3 was replaced", refusal.stderr)
        self.assertFalse(cluster.alive("n3"))
        cluster.run(*last_hint(refusal).split()[1:])
        cluster.run("restart", "n3")

    @long_tier
    def test_a_replacement_says_that_its_ports_have_moved(self):
        cluster = self.cluster()
        before = members(cluster)["n3"]["client"]
        output = cluster.run("member", "replace", "n3", "--yes").stderr
        self.assertRegex(output, rf"the new n3 listens on \S+ and {members(cluster)['n3']['client']}")
        cluster.run(*re.search("raftctl (member set .*)", output)[1].split())
        self.assertEqual(members(cluster)["n3"]["client"], before)

    def test_typo_in_member_block_is_rejected(self):
        cluster = self.cluster()
        self.write_mistake(r'^data = "n3"', 'data = "n3/data"')
        for words in ("config check", "restart n3", "member apply --yes", "member replace n3 --yes"):
            self.assertIn("the data directory for n3 is n3", cluster.run(*words.split(), check=2).stderr, words)
            self.assert_all_run(cluster)
        cluster.run("stop", "n3")
        self.assertFalse(cluster.alive("n3"))

    @long_tier
    def test_another_name_for_the_own_address_is_no_duplicate(self):
        cluster = self.cluster()
        self.write_mistake(rf'^peer = "127.0.0.1:{BASE_PORT + 1}"', f'peer = "localhost:{BASE_PORT + 1}"')
        cluster.run("member", "apply", "--yes")
        cluster.run("wait", "healthy")

    def test_copy_of_a_running_cluster_does_not_start(self):
        cluster = self.cluster(nodes=1)
        cluster.run("append", "one")
        copy = cluster.work / "copy"
        copy_directory(cluster.dir, copy, symlinks=True)
        for ports in (str(self.good), re.sub(r"127.0.0.1:(\d+)", lambda m: f"127.0.0.1:{int(m[1]) + 20}", self.good)):
            (copy / "cluster.toml").write_text(ports)
            done = raftctl("start", cwd=copy, check=7)
            self.assertIn("is a copy: member n1 of demo is already running", done.stderr)
            self.assertIn("raftctl snapshot save", done.stderr)

    @long_tier
    def test_moved_directory_is_reported_and_fixed_by_start(self):
        cluster = self.cluster()
        cluster.dir = cluster.dir.rename(cluster.work / "elsewhere")
        until(lambda: not any(map(cluster.alive, cluster.names)), "the members stop")
        reason = cluster.run("why", check=False)
        self.assertIn(f"was moved to {cluster.dir}", reason.stdout)
        cluster.run("start")
        cluster.run("wait", "healthy")

    def test_why_suggests_recover_if_a_majority_lost_its_data(self):
        cluster = self.cluster()
        cluster.run("stop")
        for name in ("n2", "n3"):
            shutil.rmtree(cluster.dir / name / "data")
        started = cluster.run("start", check=1).stderr
        self.assertIn("n1 started", started)
        self.assertIn("also over HTTP", started)
        for name in ("n2", "n3"):
            self.assertNotIn(f"{name} started", started)
            self.assertIn(f"{name} exited during startup", started)
        self.assertIn("hint: raftctl why", cluster.run("status", check=False).stderr)  # restarting them cannot help
        reason = cluster.run("why", check=4).stderr
        self.assertIn(f"raftctl recover --force-new-cluster {cluster.dir}/n1/data", reason)
        self.assertNotIn("raftctl start", reason)

    def test_missing_member_directory_suggests_replace(self):
        """This happens if the member's disk is not mounted, for example."""
        cluster = self.cluster()
        cluster.kill("n3")
        away = (cluster.dir / "n3").rename(cluster.work / "away")
        for words, code in ((("start",), 0), (("start", "n3"), 6), (("why",), 10)):
            self.assertIn("raftctl member replace n3", cluster.run(*words, check=code).stderr, words)
        away.rename(cluster.dir / "n3")
        cluster.run("start", "n3")
        cluster.run("wait", "healthy")

    def test_verify_reports_data_removed_from_a_running_member(self):
        cluster = self.cluster()
        cluster.run("append", "one")
        for segment in (cluster.dir / "n3/data/wal").iterdir():
            segment.unlink()
        cluster.run("append", "two", check=False)
        until(lambda: "log_removed" in cluster.run("why", check=False).stdout, "the log_removed alarm")
        self.assertIn("corruption in n3", cluster.run("verify", "--deep", check=8).stderr)

    def test_rolled_back_member_is_rejected(self):
        cluster = self.cluster()
        cluster.run("stop", "n3")
        shutil.copytree(cluster.dir / "n3", cluster.work / "old", symlinks=True)
        cluster.run("start", "n3")
        cluster.run("stop", "n3")
        shutil.rmtree(cluster.dir / "n3")
        (cluster.work / "old").rename(cluster.dir / "n3")
        cluster.run("start", "n3", check=False)
        until(lambda: not cluster.alive("n3"), "n3 is rejected and exits")
        self.assertIn("raftctl member replace n3 --local", cluster.run("why", check=10).stderr)

    @long_tier
    def test_interrupted_replacement_can_be_rerun(self):
        cluster = self.cluster()
        cluster.kill("n3")
        shutil.rmtree(cluster.dir / "n3/data")
        call = subprocess.Popen(["raftctl", "member", "replace", "n3"], cwd=cluster.dir, env=ENVIRONMENT,
                                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until((cluster.dir / "n3/data/identity.toml").exists, "the new data directory")
        call.kill()
        self.assertEqual(call.wait(TIMEOUT), -signal.SIGKILL)
        self.assertIn("id = 3", self.file.read_text())
        cluster.run("stop", "n1")
        cluster.run("start", "n1", "n2")
        cluster.run("member", "replace", "n3")
        cluster.run("wait", "healthy")

    @long_tier
    def test_replaces_a_member_with_prepare_dir(self):
        """The command is refused while the old member runs, and completes once the new member runs."""
        cluster = self.cluster()
        words = ("member", "replace", "n3", "--peer", f"127.0.0.1:{BASE_PORT + 2}", "--yes")
        done = cluster.run(*words, "--prepare-dir", "f", check=7)
        self.assertIn("n3 is already running at", done.stderr)
        self.assertFalse((cluster.dir / "f").exists())
        cluster.kill("n3")
        shutil.rmtree(cluster.dir / "n3")
        cluster.run(*words, "--prepare-dir", "f")
        shutil.move(cluster.dir / "f", cluster.dir.parent / "moved")
        raftctl("start", "--wait", "ready", cwd=cluster.dir.parent / "moved")
        try:
            cluster.run(*words)
            cluster.run("wait", "healthy")
        finally:
            raftctl("stop", cwd=cluster.dir.parent / "moved")

    @long_tier
    def test_an_address_that_other_machines_cannot_use_is_rejected(self):
        cluster = self.cluster(nodes=1)
        wildcard = f"0.0.0.0:{BASE_PORT + 9}"
        for words in (("add", "n2", "--peer", wildcard, "--prepare-dir", "new"), ("set", "n1", "--client", wildcard),
                      ("replace", "n1", "--peer", wildcard, "--prepare-dir", "new", "--yes")):
            self.assertIn("is a wildcard address", cluster.run("member", *words, check=2).stderr)
        done = cluster.run("member", "add", "n2", "--peer", "240.0.0.1:7101", "--prepare-dir", "new", check=2)
        self.assertIn("cannot connect to n1 at the loopback address", done.stderr)
        self.write_mistake(r"\Z", f'\n[[member]]\nname = "n2"\npeer = "{wildcard}"\n')
        self.assertIn("is a wildcard address", cluster.run("member", "apply", check=2).stderr)
        self.assertIn("is a wildcard address", cluster.run("member", "diff", check=8).stderr)  # the leader's check
        self.assertFalse((cluster.dir / "new").exists())

    @long_tier
    def test_prepare_dir_does_not_overwrite_existing_files(self):
        cluster = self.cluster(nodes=1)
        words = ("member", "add", "n4", "--peer", "127.0.0.1:9", "--prepare-dir")
        self.assertIn("already contains a cluster.toml", cluster.run(*words, ".", check=7).stderr)
        self.assertEqual(self.file.read_text(), self.good)
        self.assertFalse((cluster.dir / "n4").exists())
        for _ in range(2):
            cluster.run(*words, "for-n4")
        shutil.rmtree(cluster.dir / "for-n4/n4")
        raftctl("init", "other", "--nodes", 1, cwd=cluster.work)
        shutil.move(cluster.work / "other/n1", cluster.dir / "for-n4/n4")
        self.assertIn("created for another cluster", cluster.run(*words, "for-n4", check=7).stderr)

    @long_tier
    def test_destroy_fails_if_a_member_starts_during_the_prompt(self):
        cluster = self.cluster(nodes=1)
        cluster.run("append", "one")
        cluster.run("stop")

        def start_and_agree():
            process = subprocess.Popen(["raftd", "--config", "n1/raftd.toml"], cwd=cluster.dir, env=ENVIRONMENT,
                                       stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.addCleanup(process.wait, TIMEOUT)
            self.addCleanup(process.terminate)
            until(lambda: cluster.status()["leader"], "a leader")
            return "demo"

        code, seen = run_on_tty(cluster.dir, start_and_agree, "destroy")
        self.assertEqual(code, 7, seen)
        self.assertEqual(cluster.records("n1"), [(1, "one")])

    def test_start_suggests_rebase_for_an_outdated_file(self):
        cluster = self.cluster()
        cluster.run("member", "add", "n4", "--local")
        cluster.names.append("n4")
        self.file.write_text(self.good)
        cluster.run("stop", "n4")
        self.assertIn("raftctl member apply --rebase && raftctl start n4", cluster.run("start", "n4", check=6).stderr)
        cluster.run("member", "apply", "--rebase")
        cluster.run("start", "n4")

    def test_transfer_to_a_paused_member_fails(self):
        cluster = self.cluster(election_timeout=IMPATIENT)
        hangs = next(name for name in cluster.names if name != cluster.leader())
        cluster.signal(hangs, signal.SIGSTOP)
        self.assertIn(f"{hangs}: the process was paused by a signal", cluster.run("doctor", check=False).stdout)
        cluster.run("transfer-leader", hangs, "--timeout", f"{TIMEOUT}s", check=4)  # must fail before the timeout

    def test_wrong_member_name_or_cluster_id_is_rejected(self):
        cluster = self.cluster()
        self.write_mistake(r'^name = "n3"', 'name = "x3"')
        cluster.run("restart", "x3", check=2)
        self.assertTrue(cluster.alive("n3"))
        cluster.run("stop", "x3")
        self.file.write_text(self.good)
        cluster.run("start", "--wait", "ready")

        digit = re.search(r'(?m)^id = "(.)', self.good)[1]
        self.write_mistake(r'^id = ".', f'id = "{int(digit, 16) ^ 1:x}')
        for exit_code, *words in ((2, "config", "check"), (2, "restart"), (7, "start")):
            self.assertRegex(cluster.run(*words, check=exit_code).stderr,
                             "correct the id (or the addresses )?in cluster.toml")
        self.assert_all_run(cluster)
        self.assertIn("its addresses belong to another cluster", cluster.run("status", check=7).stdout)


@long_tier
class OtherCluster(unittest.TestCase):
    def test_another_cluster_at_the_address_of_a_member_is_not_taken_for_it(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "one")
            cluster.run("member", "add", "n2", "--local", "--learner")
            cluster.run("stop", "n2")
            peer = re.findall(r'peer = "(.*)"', (cluster.dir / "cluster.toml").read_text())[1]
            raftctl("init", "other", "--member", f"z={peer}", "--no-http", cwd=cluster.work)
            for line in ("start", "append two", "snapshot take"):
                raftctl(*line.split(), cwd=cluster.work / "other")
            for line in ("snapshot take", "snapshot list n2", "debug dump n2", "fault show n2"):
                with self.subTest(line):
                    done = cluster.run(*line.split(), "-o", "json", check=False)
                    self.assertNotEqual(done.returncode, 0, done.stdout)
                    self.assertIn("but this is cluster", done.stdout)

    def test_the_gateway_of_another_cluster_is_not_reported_as_up(self):
        with Cluster(1) as cluster:
            cluster.run("stop")
            raftctl("init", "other", "--nodes", 1, "--base-port", BASE_PORT, cwd=cluster.work)
            shared = cluster.dir / "cluster.toml"
            other = cluster.work / "other/cluster.toml"
            other.write_text(other.read_text().split("[[member]]")[0] + "[[member]]" +
                             shared.read_text().split("[[member]]")[-1])
            self.assertIn(cluster.url(), raftctl("start", cwd=other.parent).stderr)
            status = json.loads(cluster.run("status", "-o", "json", check=7).stdout)
            self.assertEqual([gateway["state"] for gateway in status["gateways"]], ["unknown"])


@long_tier
class Checks(unittest.TestCase):
    def test_a_missing_or_misplaced_directory_is_reported(self):
        with Cluster(2, start=False) as cluster:
            shutil.rmtree(cluster.dir / "n1" / "data")
            (cluster.dir / "n2" / "data").rename(cluster.dir / "n1" / "data")
            shutil.rmtree(cluster.dir / "n2")
            doctor = cluster.run("doctor", check=1)
            self.assertRegex(doctor.stdout, "bad +n1: .*belongs to member n2")
            for done in (doctor, cluster.run("fsck", check=False), cluster.run("config", "check", check=False)):
                self.assertIn("the data directory n2 for member n2 is missing", done.stderr)

    def test_fsck_assumes_no_other_members_if_the_snapshot_is_unreadable(self):
        with Cluster(1, start=False) as cluster:
            (cluster.dir / "n1/data/snapshot/CURRENT").unlink()
            self.assertIn("otherwise create a new cluster from a backup", cluster.run("fsck", check=8).stderr)

    def test_a_changed_cluster_name_is_refused(self):
        with Cluster(1, gateways=0) as cluster:
            file = cluster.dir / "cluster.toml"
            file.write_text(file.read_text().replace('name = "demo"', 'name = "other"'))
            for command in ("config check", "member diff", "member apply --yes"):
                self.assertIn("the cluster's name is demo, not other", cluster.run(*command.split(), check=2).stderr)

    def test_a_running_member_that_the_file_omits_is_reported(self):
        with Cluster(1, gateways=0) as cluster:
            old = (cluster.dir / "cluster.toml").read_text()
            cluster.run("member", "add", "n2", "--local", "--learner")
            (cluster.dir / "cluster.toml").write_text(old)
            warning = "skipping n2, which is running but not listed"
            for command in ("restart", "start", "logs", "doctor", "config check"):
                self.assertEqual(cluster.run(*command.split(), check=False).stderr.count(warning), 1, command)
            cluster.run("member", "apply", "--rebase")
            self.assertNotIn(warning, cluster.run("start").stderr)


class Add(unittest.TestCase):
    def test_add_requires_local_or_peer(self):
        with Cluster(1) as cluster:
            hint = last_hint(cluster.run("member", "add", "n2", check=2))
            self.assertIn("use --local to run the member on this machine", hint)

    @long_tier
    def test_no_member_gets_the_directory_of_certificates(self):
        with Cluster(1, gateways=0, flags=["--tls"]) as cluster:
            before = sorted((cluster.dir / "tls").rglob("*"))
            for flags in (["--local"], ["--peer", f"127.0.0.1:{BASE_PORT + 1}", "--prepare-dir", "for-tls"]):
                done = cluster.run("member", "add", "tls", "--learner", "--http", "off", *flags, check=2)
                self.assertIn("reserved for certificates", done.stderr)
            self.assertEqual(sorted((cluster.dir / "tls").rglob("*")), before)
            self.assertFalse((cluster.dir / "for-tls").exists())
            original = (cluster.dir / "cluster.toml").read_text()
            for data in ("tls/x", "./tls"):
                (cluster.dir / "cluster.toml").write_text(
                    f'{original}\n[[member]]\nname = "n2"\npeer = "127.0.0.1:{BASE_PORT + 1}"\nrole = "learner"\n'
                    f'http = "off"\ndata = "{data}"\n')
                self.assertIn("reserved for certificates", cluster.run("member", "apply", "--yes", check=2).stderr)

    @long_tier
    def test_a_gateway_is_not_turned_off_for_lack_of_a_port(self):
        with Cluster(1) as cluster:
            config = cluster.work / "high.toml"
            config.write_text(f'format = 1\n[cluster]\nname = "high"\nid = "{"1" * 32}"\n'
                              '[[member]]\nid = 1\nname = "n2"\npeer = "127.0.0.1:65435"\ndata = "n2"\n')
            cluster.run("snapshot", "save", "backup.tar")
            for line in (f"snapshot restore backup.tar ../high --config {config}",
                         "member add n2 --learner --peer 127.0.0.1:65435 --prepare-dir ../for-n2"):
                with self.subTest(line):
                    self.assertIn("HTTP port of n2 would be above", cluster.run(*line.split(), check=2).stderr)

    @long_tier
    def test_no_daemon_is_started_if_the_file_cannot_be_written(self):
        if not shutil.which("strace") or subprocess.run(["strace", "true"], capture_output=True).returncode != 0:
            self.skipTest("NOT TESTED: a failed write of cluster.toml (needs strace)")
        with Cluster(1) as cluster:
            file = cluster.dir / "cluster.toml"
            strace = ["strace", "-o", "/dev/null", "-P", file, "-e", "inject=/^rename:error=EIO"]
            words = ["member", "add", "n2", "--local", "--http", "off"]
            done = subprocess.run([*strace, "raftctl", *words], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                  capture_output=True, timeout=TIMEOUT, check=False)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn(f"cannot write {file}", done.stderr)
            self.assertNotIn("n2 started", done.stderr)
            cluster.run(*words)


@long_tier
class SeveralMachines(unittest.TestCase):
    """Each new member has its own directory and cluster.toml, as it would on another machine."""

    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))

    def members(self):
        listed = json.loads(self.cluster.run("member", "list", "-o", "json").stdout)["members"]
        return [(member["id"], member["name"]) for member in listed]

    def start_elsewhere(self, action, name, number, is_disk_full=False):
        """Prepares and starts a member at the address with this `number`. Returns the command that lets it join."""
        words = ["member", action, name, "--peer", f"127.0.0.1:{BASE_PORT + number}"]
        words += ["--yes"] if action == "replace" else []
        machine = self.cluster.work / f"machine{number}"
        self.cluster.run(*words, "--http", "off", "--prepare-dir", machine)
        if is_disk_full:
            settings = machine / name / "raftd.toml"
            settings.write_text(re.sub(r"(?m)^#? ?disk_free_min = .*$", 'disk_free_min = "1TiB"', settings.read_text()))
        raftctl("start", "--wait", "ready", cwd=machine)
        return words

    def test_replace_fails_if_the_old_member_runs_at_the_address(self):
        self.cluster.run(*self.start_elsewhere("add", "n2", 1), "--learner")
        self.assertIn("nothing was replaced", self.cluster.run("member", "replace", "n2", "--yes", check=7).stderr)
        self.cluster.run(*self.start_elsewhere("replace", "n2", 2))
        self.assertEqual(self.members(), [(1, "n1"), (3, "n2")])

    def test_prepare_dir_never_changes_the_membership(self):
        add = self.start_elsewhere("add", "n2", 1)
        self.assertIn("without --prepare-dir", last_hint(self.cluster.run(*add, "--prepare-dir", "again", check=7)))
        self.assertEqual(self.members(), [(1, "n1")])

    def test_apply_refuses_two_directories_with_the_same_id(self):
        with open(self.cluster.dir / "cluster.toml", "a", encoding="utf-8") as file:
            for number, name in enumerate(("n2", "n3"), 1):
                peer = self.start_elsewhere("add", name, number)[-1]
                file.write(f'\n[[member]]\nname = "{name}"\npeer = "{peer}"\n')
        done = self.cluster.run("member", "apply", "--yes", check=7)
        self.assertEqual(self.members(), [(1, "n1")])
        self.assertIn("n2 and n3 both have member ID 2", done.stderr)

    def test_a_failed_move_is_not_promised_to_complete(self):
        self.cluster.run(*self.start_elsewhere("add", "n2", 1), "--learner")
        peer = f"127.0.0.1:{BASE_PORT + 2}"
        done = self.cluster.run("member", "set", "n2", "--peer", peer, "--priority", 1, check=4)
        self.assertNotIn("in the background", done.stderr)
        self.assertIn(f"n2 is not listening at {peer}", done.stderr)

    def test_commands_consider_both_members_of_an_unfinished_replacement(self):
        self.cluster.run(*self.start_elsewhere("add", "n2", 1))
        self.cluster.run(*self.start_elsewhere("replace", "n2", 2, is_disk_full=True), check=7)
        self.assertEqual(self.members(), [(1, "n1"), (2, "n2"), (3, "n2")])
        for words in (("promote", "n2"), ("demote", "n2"), ("set", "n2", "--priority", 1)):
            self.assertIn("replacement of n2 is unfinished", self.cluster.run("member", *words, check=7).stderr)
        self.cluster.run("member", "remove", "n2", "--yes")
        self.assertEqual(self.members(), [(1, "n1")])

    def test_a_gateway_change_fails_if_the_file_cannot_be_written(self):
        words = ["raftctl", "member", "set", "n1", "--http", f"127.0.0.1:{BASE_PORT + 9}"]
        environment = ENVIRONMENT | {"TMPDIR": "/nonexistent"}  # ThreadSanitizer would write there before main()
        done = subprocess.run(["prlimit", "--fsize=0", *words], cwd=self.cluster.dir, env=environment, text=True,
                              capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn("the gateway of n1 was not changed", done.stderr)

    def test_a_gateway_on_another_machine_is_not_reported_as_changed(self):
        self.cluster.run(*self.start_elsewhere("add", "n2", 1), "--learner")
        self.assertIn("on its machine", self.cluster.run("member", "set", "n2", "--http", "off").stderr)
        self.assertNotIn("on its machine", self.cluster.run("member", "set", "n1", "--http", "off").stderr)

    def test_replace_does_not_reuse_the_directory_that_was_prepared_for_the_old_member(self):
        flags = ("n2", "--peer", f"127.0.0.1:{BASE_PORT + 1}", "--http", "off")
        machine = self.cluster.work / "machine"
        self.cluster.run("member", "add", *flags, "--prepare-dir", "for-n2")
        copy_directory(self.cluster.dir / "for-n2", machine)
        raftctl("start", "--wait", "ready", cwd=machine)
        self.cluster.run("member", "add", *flags, "--learner")
        raftctl("stop", cwd=machine)
        replace = ("member", "replace", *flags, "--yes", "--prepare-dir", "for-n2")
        self.assertIn("rm -r for-n2", last_hint(self.cluster.run(*replace, check=7)))
        shutil.rmtree(self.cluster.dir / "for-n2")
        self.cluster.run(*replace)


if __name__ == "__main__":
    main()
