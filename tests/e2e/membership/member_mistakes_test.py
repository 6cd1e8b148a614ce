#!/usr/bin/env python3
"""Tests that operator mistakes, such as a typo in cluster.toml or a copied, moved or lost directory, harm no healthy
member, and that the error names the mistake and its remedy."""

import pathlib
import re
import shutil
import signal
import subprocess
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import BASE_PORT, Cluster, ENVIRONMENT, TIMEOUT, main, raftctl, until
from terminal import run_on_tty


def last_hint(done):
    return done.stderr.split("hint: ")[-1].strip()


class Mistakes(unittest.TestCase):
    def cluster(self, nodes=3, **options):
        cluster = Cluster(nodes, **options).__enter__()
        self.addCleanup(cluster.__exit__, None, None, None)
        self.file = cluster.dir / "cluster.toml"
        self.good = self.file.read_text()
        return cluster

    def slip(self, pattern, by):
        """The file as it is meant, but for this."""
        text, count = re.subn(pattern, by, self.good, flags=re.MULTILINE)
        self.assertEqual(count, 1, pattern)
        self.file.write_text(text)

    def assert_all_run(self, cluster):
        self.assertEqual([name for name in cluster.names if not cluster.alive(name)], [])

    def test_a_typing_mistake_in_a_block(self):
        cluster = self.cluster()
        for pattern, by, said in ((r'^data = "n3"', 'data = "nn3"', "the folder of n3 is n3"),
                                  (r'^data = "n3"', 'data = "n3/data"', "the folder of n3 is n3"),
                                  (r"^id = 3", "id = 7", "n3 has the id 3, not 7")):
            self.slip(pattern, by)
            for words in (("config", "check"), ("restart", "n3"), ("member", "apply", "--yes"),
                          ("member", "replace", "n3", "--yes")):
                done = cluster.run(*words, check=2)
                self.assertIn(said, done.stderr, words)
                self.assert_all_run(cluster)
        self.slip(r'^data = "n3"', 'data = "n3/data"')
        cluster.run("stop", "n3")
        self.assertFalse(cluster.alive("n3"))

    def test_another_members_address(self):
        cluster = self.cluster()
        self.slip(rf'^peer = "127.0.0.1:{BASE_PORT + 1}"', f'peer = "127.0.0.1:{BASE_PORT + 2}"')
        cluster.run("member", "apply", "--yes", check=2)
        self.slip(r"\Z", f'\n[[member]]\nname = "n4"\npeer = "127.0.0.1:{BASE_PORT + 1}"\nclient = "127.0.0.1:22222"\n'
                  'data = "n4"\n')
        cluster.run("member", "apply", "--yes", check=2)
        self.slip(rf'^peer = "127.0.0.1:{BASE_PORT + 1}"', f'peer = "localhost:{BASE_PORT + 1}"')
        cluster.run("member", "apply", "--yes")
        cluster.run("wait", "healthy")

    def test_a_copied_folder_is_no_second_cluster(self):
        cluster = self.cluster(nodes=1)
        cluster.run("append", "one")
        copy = cluster.work / "copy"
        shutil.copytree(cluster.dir, copy, symlinks=True, ignore=lambda _, names: {"admin.sock"} & set(names))
        for ports in (str(self.good), re.sub(r"127.0.0.1:(\d+)", lambda m: f"127.0.0.1:{int(m[1]) + 20}", self.good)):
            (copy / "cluster.toml").write_text(ports)
            done = raftctl("start", cwd=copy, check=7)
            self.assertIn("is a copy: n1 of demo runs already", done.stderr)
            self.assertIn("raftctl snapshot save", done.stderr)

    def test_a_folder_that_was_moved(self):
        cluster = self.cluster()
        cluster.dir = cluster.dir.rename(cluster.work / "elsewhere")
        until(lambda: "folder was moved" in cluster.run("why", check=False).stdout, "somebody misses it")
        why = cluster.run("why", check=False)
        self.assertNotIn("replace", why.stderr)
        leader = cluster.leader()
        follower = next(name for name in cluster.names if name != leader)
        cluster.run("stop", follower)
        # The leader can't write down whom it meets, so that it lets nobody in. Nobody waits that long for it.
        self.assertIn("the data directory is gone on", cluster.run("start", follower, "--timeout", f"{TIMEOUT}s",
                                                                   check=4).stderr)
        cluster.run("restart")
        cluster.run("wait", "healthy")

    def test_data_that_is_gone(self):
        cluster = self.cluster()
        cluster.run("stop")
        for name in ("n2", "n3"):
            shutil.rmtree(cluster.dir / name / "data")
        started = cluster.run("start", check=1).stderr
        self.assertIn("n1 started", started)
        self.assertIn("also over HTTP: ", started)
        for name in ("n2", "n3"):
            self.assertNotIn(f"{name} started", started)
            self.assertIn(f"{name} ended at once", started)
        self.assertIn("hint: raftctl why", cluster.run("status", check=False).stderr)  # they can't start again
        why = cluster.run("why", check=4).stderr
        self.assertIn(f"raftctl recover --force-new-cluster {cluster.dir}/n1/data", why)
        self.assertNotIn("raftctl start", why)

    def test_a_whole_folder_that_is_gone(self):
        """Its disk isn't mounted, for example."""
        cluster = self.cluster()
        cluster.kill("n3")
        away = (cluster.dir / "n3").rename(cluster.work / "away")
        for words, code in ((("start",), 0), (("start", "n3"), 6), (("why",), 10)):
            self.assertIn("raftctl member replace n3", cluster.run(*words, check=code).stderr, words)
        away.rename(cluster.dir / "n3")
        cluster.run("start", "n3")
        cluster.run("wait", "healthy")

    def test_files_that_were_removed_under_a_member_are_no_good_copy(self):
        cluster = self.cluster()
        cluster.run("append", "one")
        shutil.rmtree(cluster.dir / "n3" / "data")
        until(lambda: "log_removed" in cluster.run("why", check=False).stdout, "n3 misses it")
        self.assertIn("damage in n3", cluster.run("verify", "--deep", check=8).stderr)

    def test_an_older_copy_of_a_member(self):
        cluster = self.cluster()
        cluster.run("stop", "n3")
        shutil.copytree(cluster.dir / "n3", cluster.work / "old", symlinks=True)
        cluster.run("start", "n3")
        cluster.run("stop", "n3")
        shutil.rmtree(cluster.dir / "n3")
        (cluster.work / "old").rename(cluster.dir / "n3")
        cluster.run("start", "n3", check=False)
        until(lambda: not cluster.alive("n3"), "it is refused")
        self.assertIn("raftctl member replace n3 --local", cluster.run("why", check=10).stderr)

    def test_a_replacement_that_was_interrupted(self):
        cluster = self.cluster()
        cluster.kill("n3")
        shutil.rmtree(cluster.dir / "n3/data")
        call = subprocess.Popen(["raftctl", "member", "replace", "n3"], cwd=cluster.dir, env=ENVIRONMENT,
                                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until((cluster.dir / "n3/data/identity.toml").exists, "the new folder")
        call.kill()
        self.assertEqual(call.wait(TIMEOUT), -signal.SIGKILL)
        self.assertIn("id = 3", self.file.read_text())
        cluster.run("stop", "n1")
        cluster.run("start", "n1", "n2")
        cluster.run("member", "replace", "n3")
        cluster.run("wait", "healthy")

    def test_a_replacement_by_a_folder_to_be_moved(self):
        """Also when the old one still runs, and once the new one does."""
        cluster = self.cluster()
        words = ("member", "replace", "n3", "--peer", f"127.0.0.1:{BASE_PORT + 2}", "--yes")
        done = cluster.run(*words, "--make-folder", "f", check=7)
        self.assertIn("n3 runs at", done.stderr)
        self.assertFalse((cluster.dir / "f").exists())
        cluster.kill("n3")
        shutil.rmtree(cluster.dir / "n3")
        cluster.run(*words, "--make-folder", "f")
        shutil.move(cluster.dir / "f", cluster.dir.parent / "moved")
        raftctl("start", "--wait", "ready", cwd=cluster.dir.parent / "moved")
        try:
            cluster.run(*words)
            cluster.run("wait", "healthy")
        finally:
            raftctl("stop", cwd=cluster.dir.parent / "moved")

    def test_a_folder_to_be_moved_takes_the_place_of_none(self):
        cluster = self.cluster(nodes=1)
        words = ("member", "add", "n4", "--peer", "127.0.0.1:9", "--make-folder")
        self.assertIn("has a cluster.toml already", cluster.run(*words, ".", check=7).stderr)
        self.assertEqual(self.file.read_text(), self.good)
        self.assertFalse((cluster.dir / "n4").exists())
        for _ in range(2):
            cluster.run(*words, "for-n4")
        shutil.rmtree(cluster.dir / "for-n4/n4")
        raftctl("init", "other", "--nodes", 1, cwd=cluster.work)
        shutil.move(cluster.work / "other/n1", cluster.dir / "for-n4/n4")
        self.assertIn("made for another cluster", cluster.run(*words, "for-n4", check=7).stderr)

    def test_a_member_that_starts_while_destroy_asks(self):
        cluster = self.cluster(nodes=1)
        cluster.run("append", "one")
        cluster.run("stop")

        def start_and_agree():
            process = subprocess.Popen(["raftd", "--config", "n1/raftd.toml"], cwd=cluster.dir, env=ENVIRONMENT,
                                       stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.addCleanup(process.wait, TIMEOUT)
            self.addCleanup(process.terminate)
            until(lambda: cluster.status()["leader"], "it leads")
            return "demo"

        code, seen = run_on_tty(cluster.dir, start_and_agree, "destroy")
        self.assertEqual(code, 7, seen)
        self.assertEqual(cluster.records("n1"), [(1, "one")])

    def test_a_file_that_is_behind(self):
        cluster = self.cluster()
        cluster.run("member", "add", "n4", "--local")
        cluster.names.append("n4")
        self.file.write_text(self.good)
        cluster.run("stop", "n4")
        self.assertIn("raftctl member apply --rebase && raftctl start n4", cluster.run("start", "n4", check=6).stderr)
        cluster.run("member", "apply", "--rebase")
        cluster.run("start", "n4")

    def test_leadership_for_a_member_that_hangs(self):
        cluster = self.cluster()
        hangs = next(name for name in cluster.names if name != cluster.leader())
        cluster.signal(hangs, signal.SIGSTOP)
        self.assertIn(f"{hangs}  is paused by a signal".replace("  ", ": "), cluster.run("doctor", check=False).stdout)
        cluster.run("transfer-leader", hangs, "--timeout", f"{TIMEOUT}s", check=4)  # nobody waits that long

    def test_a_wrong_name_or_cluster(self):
        cluster = self.cluster()
        self.slip(r'^name = "n3"', 'name = "x3"')
        cluster.run("restart", "x3", check=2)
        self.assertTrue(cluster.alive("n3"))
        cluster.run("stop", "x3")
        done = cluster.run("start", check=2)
        self.assertIn('data = "n3" of x3 is the folder of n3', done.stderr)
        self.assertIn("a member keeps its name", done.stderr)
        self.file.write_text(self.good)
        cluster.run("start", "--wait", "ready")

        digit = re.search(r'(?m)^id = "(.)', self.good)[1]
        self.slip(r'^id = ".', f'id = "{int(digit, 16) ^ 1:x}')
        for exit_code, *words in ((2, "config", "check"), (2, "restart"), (7, "start")):
            self.assertIn("correct the id in cluster.toml", cluster.run(*words, check=exit_code).stderr)
        self.assert_all_run(cluster)
        self.assertIn("another cluster answers at its addresses", cluster.run("status", check=7).stdout)


class Add(unittest.TestCase):
    def test_a_new_member_needs_a_place(self):
        with Cluster(1) as cluster:
            
            self.assertIn("--local for this machine", last_hint(cluster.run("member", "add", "n2", check=2)))


if __name__ == "__main__":
    main()
