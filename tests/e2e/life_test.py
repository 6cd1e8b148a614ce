#!/usr/bin/env python3
"""A member's life on one machine, for people who slip: what can be known before the first step is found there, a
refusal names the true cause at once, and what a command costs is said. Hints are followed as they stand."""

import contextlib
import functools
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import tempfile
import unittest

import small_disk
from cluster import BASE_PORT, ENVIRONMENT, PATIENCE, Cluster, long_tier, main, raftctl

SOURCES = pathlib.Path(__file__).resolve().parents[2]
LONG = "600s"  # a command that waits for what will never come is caught by PATIENCE


def hints_of(done):
    return [line[len("hint: "):] for line in done.stderr.splitlines() if line.startswith("hint: ")]


def follow(hint, cwd):
    done = subprocess.run(["bash", "-c", hint], cwd=cwd, env=ENVIRONMENT, text=True, capture_output=True,
                          stdin=subprocess.DEVNULL, timeout=PATIENCE, check=False)
    if done.returncode != 0:
        raise AssertionError(f"{hint}: exit {done.returncode}\n{done.stderr}")
    return done


def edit(file, old, new):
    text = file.read_text()
    if old not in text:
        raise AssertionError(f"{file} has no {old}")
    file.write_text(text.replace(old, new, 1))


class Work(unittest.TestCase):
    """A folder of its own."""

    def setUp(self):
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        self.addCleanup(shutil.rmtree, self.work, ignore_errors=True)


class Init(Work):
    def init(self, *arguments, **options):
        return raftctl("init", "x", "--base-port", BASE_PORT, *arguments, cwd=self.work, **options)

    def test_what_is_no_host(self):
        for host in ("my host", "http://localhost", "", "localhost:80", "a,b"):
            self.assertIn(f"`{host}` is no host name" if host else "is empty",
                              self.init("--host", host, check=2).stderr)
            self.assertEqual(os.listdir(self.work), [])
        done = self.init("--host", "[::1]", "-o", "json")
        self.assertEqual(json.loads(done.stdout)["members"][0]["peer"].rsplit(":", 1)[0], "[::1]")

    def test_the_ports_of_a_stopped_neighbor_are_not_reused(self):
        with Cluster(1) as cluster:
            raftctl("init", "b", "--nodes", 2, "--base-port", BASE_PORT, cwd=cluster.work)
            raftctl("init", "c/", "--nodes", 1, "--base-port", BASE_PORT, cwd=cluster.work)
            cluster.run("append", "one")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("snapshot", "restore", "../backup.tar", "../restored", "--base-port", BASE_PORT)
            cluster.names.append("n2")
            cluster.run("member", "add", "n2", "--local", "--learner")
            addresses = [address for file in cluster.work.glob("*/cluster.toml")
                         for address in re.findall(r'^(?:peer|client|http) = "(.*?)"', file.read_text(), re.M)]
            self.assertEqual(len(addresses), 18)
            self.assertCountEqual(addresses, set(addresses))

    def test_two_voters_bear_no_failure(self):
        self.assertIn("2 voters survive no failure", self.init("--nodes", 2).stderr)
        shutil.rmtree(self.work / "x")
        self.assertNotIn("survive", self.init("--nodes", 3).stderr)


class Restart(unittest.TestCase):
    """Nothing is stopped that couldn't be started again."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3, flags=("--tls",)).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def refused(self, says, code):
        before = [self.cluster.pid(name) for name in self.cluster.names]
        for flags in ([], ["--rolling"]):
            done = self.cluster.run("restart", *flags, check=code)
            self.assertIn(says, done.stderr)
            self.assertEqual([self.cluster.pid(name) for name in self.cluster.names], before)
        self.cluster.run("wait", "healthy")

    @contextlib.contextmanager
    def changed(self, name):
        file = self.cluster.folder / name
        text = file.read_text()
        try:
            yield file
        finally:
            file.write_text(text)

    def test_a_mistyped_setting(self):
        with self.changed("n3/raftd.toml") as file:
            edit(file, "[raft]\n", '[raft]\nelection_timeot = "1s"\n')
            self.refused("election_timeot", 2)

    def test_a_mistyped_member(self):
        with self.changed("cluster.toml") as file:
            edit(file, 'role = "voter"', 'rolle = "voter"')
            self.assertIn("rolle", self.cluster.run("restart", check=2).stderr)
        self.cluster.run("wait", "healthy")

    def test_a_certificate_that_is_missing_or_of_another_member(self):
        with self.changed("n2/tls/member.pem") as file:
            file.unlink()
            self.refused("n2/tls/member.pem", 6)
        with self.changed("n2/tls/member.pem") as file, self.changed("n2/tls/member.key") as key:
            for one in (file, key):
                shutil.copy(self.cluster.folder / "n1" / "tls" / one.name, one)
            self.refused("the certificate is that of the member with id 1", 2)

    def test_an_address_that_is_taken_or_elsewhere(self):
        with self.changed("n2/raftd.toml") as file, socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            edit(file, "[listen]\n", f'[listen]\npeer = "127.0.0.1:{taken.getsockname()[1]}"\n')
            self.refused("n2 can't start: 127.0.0.1:", 7)
        with self.changed("n2/raftd.toml") as file:
            edit(file, "[listen]\n", '[listen]\npeer = "192.0.2.1:7101"\n')
            self.refused("192.0.2.1:7101 is no address of this machine", 7)

    def test_one_document(self):
        for flags in ([], ["--rolling"]):
            done = json.loads(self.cluster.run("restart", *flags, "-o", "json").stdout)
            self.assertEqual([member["name"] for member in done["members"]], self.cluster.names)


class Start(unittest.TestCase):
    def test_a_daemon_that_refuses_its_directory_was_not_started(self):
        with Cluster(2, start=False) as cluster:
            (cluster.folder / "n1" / "data" / "identity.toml").unlink()
            done = cluster.run("start", "--wait", "none", check=1)
            self.assertIn("n1 ended at once with exit code 23", done.stderr)
            self.assertNotIn("n1 started", done.stderr)
            self.assertIn("n2 started", done.stderr)

    def test_start_and_why_read_a_json_log(self):
        with Cluster(1, start=False) as cluster:
            (cluster.folder / "n1" / "data" / "snapshot" / "CURRENT").write_text("corrupt")
            results = []
            for old_line, log_format in (('# format = "text"', "text"), ('format = "text"', "json")):
                edit(cluster.folder / "n1" / "raftd.toml", old_line, f'format = "{log_format}"')
                (cluster.folder / "n1" / "raftd.log").unlink(missing_ok=True)
                results.append((hints_of(cluster.run("start", check=1)), cluster.run("why", check=False).stdout))
            self.assertIn("CURRENT", results[0][1])
            self.assertEqual(results[1], results[0])

    def test_a_port_of_another_cluster(self):
        with Cluster(1) as cluster:
            raftctl("init", "second", "--nodes", 1, "--base-port", BASE_PORT + 50, cwd=cluster.work)
            second = cluster.work / "second"
            port = (cluster.folder / "cluster.toml").read_text().split('peer = "')[1].split('"')[0]
            own = (second / "cluster.toml").read_text().split('peer = "')[1].split('"')[0]
            edit(second / "cluster.toml", own, port)
            done = raftctl("start", cwd=second, check=7)
            self.assertIn(f"n1 can't start: {port} is in use by n1 of demo ({cluster.folder})", done.stderr)
            self.assertIn(f"set another peer for n1 in {second}/cluster.toml", hints_of(done)[0])

    def test_who_is_elsewhere_or_nowhere(self):
        with Cluster(1) as cluster:
            done = cluster.run("start", "n6", check=6)
            self.assertIn("no member of demo is called `n6`; there is n1", done.stderr)
            follow(hints_of(done)[0], cluster.folder)  # makes it
            with_n6 = (cluster.folder / "cluster.toml").read_text()
            before = with_n6.split("\n[[member]]\nid = 2")[0] + "\n"
            (cluster.folder / "cluster.toml").write_text(before)
            self.assertIn("n6 is a member of demo, at 127.0.0.1:", cluster.run("start", "n6", check=6).stderr)
            (cluster.folder / "cluster.toml").write_text(with_n6)
            cluster.run("member", "remove", "n6", "--yes")
            done = cluster.run("start", "n6", check=6)
            self.assertIn("n6 was removed from demo, or never added", done.stderr)
            follow(hints_of(done)[0], cluster.folder)
            cluster.run("stop")

    def test_no_certificate_to_ask_with(self):
        with Cluster(1, flags=("--tls",)) as cluster:
            (cluster.folder / "tls").rename(cluster.work / "tls")
            for command in ("start", "restart"):
                done = cluster.run(command, "--timeout", LONG, check=9)
                self.assertIn("lets in only who shows a certificate", done.stderr)
                self.assertNotIn("waiting for a leader", done.stderr)
                self.assertIn("raftctl tls client", hints_of(done)[0])

    def test_a_member_that_was_removed(self):
        with Cluster(3) as cluster:
            cluster.run("stop", "n3")
            old = (cluster.folder / "cluster.toml").read_text()
            cluster.run("member", "remove", "n3", "--yes")
            (cluster.folder / "cluster.toml").write_text(old)  # as on a machine where nobody changed it
            done = cluster.run("start", "n3", "--timeout", LONG, check=7)
            self.assertIn("n3 runs, but was removed from demo", done.stderr)
            follow(hints_of(done)[0], cluster.folder)
            self.assertFalse(cluster.alive("n3"))

    def test_a_member_without_a_certificate(self):
        with Cluster(3, flags=("--tls",)) as cluster:
            edit(cluster.folder / "n3" / "raftd.toml", 'folder = "tls"', 'folder = ""')
            done = cluster.run("restart", "n3", "--timeout", LONG, check=9)
            self.assertIn("n3 runs without a certificate", done.stderr)
            follow(hints_of(done)[0], cluster.folder)
            cluster.run("status", "--check")

    def test_files_that_changed_while_it_runs(self):
        with Cluster(2) as cluster:
            cluster.run("tls", "init")
            done = cluster.run("start", "--timeout", LONG, check=7)
            self.assertIn("n1 runs, but not with what its files say now", done.stderr)
            self.assertEqual(hints_of(cluster.run("restart", "--rolling", check=10)), hints_of(done))
            follow(hints_of(done)[0], cluster.folder)
            cluster.run("status", "--check")

    def test_voters_elsewhere_that_do_not_answer(self):
        with Cluster(3, start=False) as cluster:
            for name in ("n2", "n3"):
                (cluster.folder / name).rename(cluster.work / name)
            done = cluster.run("start", "--timeout", "1s", check=4)
            self.assertIn("needs votes of members that don't answer: n2, n3 (connection refused)", done.stderr)


class Stop(unittest.TestCase):
    def test_it_says_when_the_quorum_goes(self):
        with Cluster(3) as cluster:
            self.assertEqual(cluster.run("stop", "n1").stderr, "")
            done = cluster.run("stop", "n2")
            self.assertIn("1 of 3 voters runs: appends wait until another one is started", done.stderr)
            follow(hints_of(done)[0], cluster.folder)
            cluster.run("wait", "healthy")
            self.assertEqual(cluster.run("stop").stderr, "")


class Destroy(unittest.TestCase):
    def test_it_says_what_stays(self):
        with Cluster(2) as cluster:
            cluster.run("member", "remove", "n2", "--yes")
            cluster.run("stop")
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                os.kill(cluster.pid("n2"), 9)
            done = cluster.run("destroy", check=2)
            self.assertIn("what stays: n2, the folder of a former member", done.stderr)
            done = cluster.run("destroy", "--yes")
            self.assertTrue((cluster.folder / "n2" / "data" / "wal").is_dir())
            follow(hints_of(done)[0], cluster.folder)
            self.assertEqual(os.listdir(cluster.folder), [])

    def test_nothing_goes_while_one_file_is_wrong(self):
        with Cluster(2, start=False) as cluster:
            edit(cluster.folder / "n2" / "raftd.toml", "[raft]\n", '[raft]\nelection_timeot = "1s"\n')
            self.assertIn("election_timeot", cluster.run("destroy", "--yes", check=2).stderr)
            self.assertTrue((cluster.folder / "n1" / "data" / "wal").is_dir())


class Files(unittest.TestCase):
    """What would be found impossible at the end of a long work is found before it."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()
        cls.cluster.run("append", stdin="".join(f"{os.urandom(1000).hex()}\n" for _ in range(3000)))  # packed: 3 MB
        cls.cluster.run("snapshot", "save", "../backup.tar")

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def test_a_name_that_leads_nowhere(self):
        for command in (["snapshot", "save"], ["checkpoint", "get"]):
            self.assertIn("is empty", self.cluster.run(*command, "", check=2).stderr)
            self.assertEqual(hints_of(self.cluster.run(*command, "gone/x", check=6)),
                             [f"mkdir -p {self.cluster.folder}/gone"])
        for names in (["../backup.tar", ""], ["", "new"]):
            self.assertIn("is empty", self.cluster.run("snapshot", "restore", *names, check=2).stderr)
        done = self.cluster.run("snapshot", "restore", "../backup.tar", "gone/x", check=6)
        self.assertEqual(hints_of(done), [f"mkdir -p {self.cluster.folder}/gone"])

    @long_tier
    def test_a_disk_of_its_own(self):
        if why := small_disk.why_no_mounts():
            self.skipTest(f"NOT TESTED: a restore into a mount point ({why})")
        at = self.cluster.work / "mount"
        small_disk.mount("tmpfs", at, 200, self.cluster.work)
        try:
            done = self.cluster.run("snapshot", "restore", "../backup.tar", at, check=7)
            self.assertIn("is a mount point", done.stderr)
            self.assertIn(f"{at}/new", hints_of(done)[0])
            self.assertEqual(os.listdir(self.cluster.work / "mount"), [])
            self.cluster.run("snapshot", "restore", "../backup.tar", at / "new")
        finally:
            subprocess.run(["umount", "-l", at], check=False)

    @long_tier
    def test_a_disk_that_is_too_small(self):
        if why := small_disk.why_no_mounts():
            self.skipTest(f"NOT TESTED: a backup that doesn't fit ({why})")
        at = self.cluster.work / "small"
        small_disk.mount("tmpfs", at, 2, self.cluster.work)
        try:
            for command in (["save", at / "x"], ["restore", "../backup.tar", at / "x"]):
                self.assertIn("2 MiB left, and this needs", self.cluster.run("snapshot", *command, check=1).stderr)
                self.assertEqual(os.listdir(at), [])
        finally:
            subprocess.run(["umount", "-l", at], check=False)

    def test_a_folder_stands_for_its_files(self):
        for command in (["config", "check", "n1"], ["config", "check", "."], ["snapshot", "inspect", "n1"]):
            self.cluster.run(*command)


class Hints(unittest.TestCase):
    """What a message or an example tells people to type exists, and isn't refused for a flag that is missing."""

    # What follows `raftctl` in a sentence about it.
    PROSE = {"COMMAND", "acts", "creates", "fault disturb", "for", "is", "itself", "needs", "nor", "raftctl"}

    @functools.cache
    def help_of(self, *command):
        return raftctl(*command, "--help").stdout

    def phrases(self):
        for file in sorted(path for folder in ("cli", "conf", "daemon", "snapshot", "view")
                           for path in (SOURCES / folder).rglob("*.cpp")):
            text = re.sub(r"//[^\n]*", "", file.read_text())
            text = re.sub(r'"\s*\n\s*"', "", text)  # one literal on two lines
            text = re.sub(r'"\s*\+\s*[^";{}]+?\s*\+\s*"', "VALUE", text)
            for literal in re.findall(r'"((?:[^"\\\n]|\\.)*)"', text):
                for phrase in re.findall(r"(?<!_)raftctl ([^;:,&|`()\\]+)", literal):
                    yield file.name, phrase

    def test_each_command_exists_with_its_flags(self):
        everything = self.help_of("help") + raftctl("help", "all").stdout
        known = set(re.findall(r"(?m)^  ([a-z-]+) ", everything))
        seen = 0
        for file, phrase in self.phrases():
            words = re.sub(r"^(--\w+ \S+ )+", "", phrase).split()
            if not words or {words[0], " ".join(words[:2])} & self.PROSE or words[0].startswith("-"):
                continue
            with self.subTest(f"{file}: raftctl {phrase}"):
                self.assertIn(words[0].rstrip("."), known)
                text = self.help_of(words[0].rstrip("."))
                if "Subcommands:" in text and len(words) > 1 and words[1].islower():
                    self.assertRegex(text, rf"(?m)^  {re.escape(words[1].rstrip('.'))} ")
                    text = self.help_of(words[0], words[1].rstrip("."))
                for flag in re.findall(r" (--[a-z][a-z-]+)", phrase):
                    self.assertIn(flag, text + everything)
                if re.search(r" [A-Z]{4,}", phrase):  # with its arguments, so it is to be typed like that
                    for flag in re.findall(r"(--[a-z-]+) \S* ?\(required\)", text):
                        self.assertIn(flag, phrase)
            seen += 1
        self.assertGreater(seen, 200)


if __name__ == "__main__":
    small_disk.enter_own_mounts()
    main()
