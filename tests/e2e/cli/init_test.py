"""Tests `raftctl init`, and the checks on the destination of commands that create a cluster or a file."""

import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import tempfile
import unittest

from tests.harness import small_disk
from tests.harness.bounded import disk_usage
from tests.harness.cluster import BASE_PORT, Cluster, ENVIRONMENT, main, raftctl, until
from tests.harness.helpers import hints_of, last_hint, run_hint
from tests.harness.tiers import fast_tier


class InTemporaryDirectory(unittest.TestCase):
    """Gives each test its own temporary directory."""

    def setUp(self):
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        self.addCleanup(shutil.rmtree, self.work, ignore_errors=True)


class Defaults(InTemporaryDirectory):
    def init(self, *arguments, **options):
        ports = () if "--member" in arguments else ("--base-port", BASE_PORT)
        return raftctl("init", "x", *ports, *arguments, cwd=self.work, **options)

    @fast_tier
    def test_an_empty_cluster_uses_at_most_20_mb(self):
        self.init("--nodes", 3)
        cluster = self.work / "x"
        self.addCleanup(raftctl, "stop", cwd=cluster)
        raftctl("start", cwd=cluster)
        until(lambda: len(list(cluster.glob("*/data/wal/*.wal"))) >= 6, "each member preallocates its next segment")
        raftctl("wait", "healthy", cwd=cluster)
        self.assertLessEqual(disk_usage(cluster), 20_000_000)

    def test_the_hint_to_create_a_cluster_omits_the_missing_one(self):
        done = raftctl("--cluster", "missing", "status", cwd=self.work, check=6)
        self.assertEqual(last_hint(done), "to create a cluster, run raftctl init DIR")

    def test_logs_fails_before_the_first_start(self):
        self.init("--nodes", 1)
        message = raftctl("logs", cwd=self.work / "x", check=6).stderr
        self.assertIn("never been started", message)
        self.assertEqual(message.count("cannot read"), 1)

    def test_invalid_host_is_rejected(self):
        for host in ("my host", "http://localhost", "", "localhost:80", "a,b"):
            self.assertIn(f"`{host}` is not a valid host name" if host else "is empty",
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
            refused = cluster.run("snapshot", "restore", "../backup.tar", "../restored", "--base-port", 33501, check=2)
            self.assertIn("32000", refused.stderr)
            cluster.run("snapshot", "restore", "../backup.tar", "../restored", "--base-port", BASE_PORT)
            cluster.names.append("n2")
            cluster.run("member", "add", "n2", "--local", "--learner")
            addresses = [address for file in cluster.work.glob("*/cluster.toml")
                         for address in re.findall(r'^(?:peer|client|http) = "(.*?)"', file.read_text(), re.M)]
            self.assertEqual(len(addresses), 18)
            self.assertCountEqual(addresses, set(addresses))

    def test_warns_that_two_voters_tolerate_no_failure(self):
        self.assertIn("2 voters cannot tolerate a failure", self.init("--nodes", 2).stderr)
        shutil.rmtree(self.work / "x")
        self.assertNotIn("tolerate", self.init("--nodes", 3).stderr)


class Init(unittest.TestCase):
    @fast_tier
    def test_skips_busy_ports(self):
        with tempfile.TemporaryDirectory(prefix="raftd-e2e-") as work:
            with socket.create_server(("127.0.0.1", BASE_PORT)):
                done = raftctl("init", "x", "--nodes", 1, "--base-port", BASE_PORT, "-o", "json", cwd=work)
            member = json.loads(done.stdout)["members"][0]
            self.assertNotEqual(member["peer"], f"127.0.0.1:{BASE_PORT}")

    @fast_tier
    def test_invalid_arguments_create_no_files(self):
        with tempfile.TemporaryDirectory(prefix="raftd-e2e-") as work:
            for arguments in (["--nodes", 0], ["--nodes", 10], ["--nodes", 9, "--learners", 8],
                              ["--nodes", 3, "--learners", 2**32 - 2], ["--member", "tls=127.0.0.1:22000"],
                              ["--member", "n1=127.0.0.1"], ["--member", "a b=127.0.0.1:7000"], ["--host", "0.0.0.0"],
                              ["--member", "n1=127.0.0.1:22000", "--member", "n2=240.0.0.1:22001"],
                              ["--member", "n1=127.0.0.1:22000", "--member", "n1=127.0.0.1:22001"],
                              ["--member", "n1=127.0.0.1:22000", "--member", "n2=127.0.0.1:22000"]):
                done = raftctl("init", "x", *arguments, cwd=work, check=2)
                self.assertTrue(done.stderr.startswith("raftctl: "), done.stderr)
                self.assertEqual(os.listdir(work), [], arguments)

    def test_remote_members_get_identical_manifests(self):
        with tempfile.TemporaryDirectory(prefix="raftd-e2e-") as work:
            done = raftctl("init", "x", "--member", "a=240.0.0.1:23101", "--member", "b=240.0.0.2:23102", cwd=work)
            self.assertIn("move x/b", done.stderr)  # 240.0.0.2 is not a local address
            self.assertNotIn("move y/a", raftctl("init", "y", "--member", f"a=127.0.0.1:{BASE_PORT}", cwd=work).stderr)
            manifests = {name: pathlib.Path(work, "x", name, "data", "snapshot", "manifest-0.json").read_bytes()
                         for name in "ab"}
            self.assertEqual(manifests["a"], manifests["b"])


class Directories(unittest.TestCase):
    def setUp(self):
        work = tempfile.TemporaryDirectory(prefix="raftd-e2e-")
        self.addCleanup(work.cleanup)
        self.work = pathlib.Path(work.name)

    def test_accepts_any_name_and_creates_parent_directories(self):
        done = raftctl("init", "new directory/it's", "--nodes", 1, cwd=self.work)
        self.assertEqual(run_hint(last_hint(done).split(" && ")[0] + " && ls", self.work).stdout, "cluster.toml\nn1\n")
        raftctl("init", "", cwd=self.work, check=2)

    def test_exactly_one_concurrent_init_succeeds(self):
        for turn in range(12):
            directory = self.work / f"new{turn}"
            calls = [subprocess.Popen(["raftctl", "init", directory, "--base-port", str(BASE_PORT)], env=ENVIRONMENT,
                                      stderr=subprocess.PIPE, text=True) for _ in range(4)]
            output = [call.communicate()[1] for call in calls]
            self.assertEqual(sorted(call.returncode for call in calls), [0, 7, 7, 7], output)
            self.assertEqual(sorted(os.listdir(directory)), ["cluster.toml", "n1", "n2", "n3"])
            raftctl("fsck", cwd=directory)

    def test_deleted_working_directory_is_an_error(self):
        done = run_hint("mkdir gone && cd gone && rmdir ../gone && raftctl init x -o json", self.work)
        self.assertEqual(json.loads(done.stdout)["error"]["exit"], done.returncode)
        done = run_hint("mkdir gone && cd gone && rmdir ../gone && raftctl init x", self.work)
        self.assertEqual((done.returncode, done.stderr[:9]), (1, "raftctl: "), done.stderr)

    @fast_tier
    def test_init_rejects_member_directory(self):
        raftctl("init", "demo", "--nodes", 1, cwd=self.work)
        self.assertIn("is a member's directory", raftctl("init", "demo/n1", cwd=self.work, check=7).stderr)
        self.assertEqual(sorted(os.listdir(self.work / "demo" / "n1")), ["data", "raftd.toml"])

    def test_member_directory_as_cluster_flag_suggests_parent(self):
        raftctl("init", "demo", "--nodes", 1, cwd=self.work)
        hint = last_hint(raftctl("status", "--cluster", "demo/n1", cwd=self.work, check=6))
        self.assertIn("n1", run_hint(f"raftctl status {hint}", "/").stdout)

    def test_non_loopback_address_mentions_exposure_setting(self):
        done = raftctl("init", "demo", "--member", "n1=10.0.0.1:7101", cwd=self.work)
        self.assertIn('exposure = "unencrypted"', done.stderr)


class Destinations(unittest.TestCase):
    """Commands must reject an unusable destination before they start the slow part of their work."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()
        cls.cluster.run("append", stdin="".join(f"{os.urandom(1000).hex()}\n" for _ in range(3000)))  # 3 MB compressed
        cls.cluster.run("snapshot", "save", "../backup.tar")

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def test_empty_name_or_missing_directory_is_rejected(self):
        for command in (["snapshot", "save"], ["checkpoint", "get", "--name", "app"]):
            self.assertIn("is empty", self.cluster.run(*command, "", check=2).stderr)
            self.assertEqual(hints_of(self.cluster.run(*command, "gone/x", check=6)),
                             [f"mkdir -p {self.cluster.dir}/gone"])
        for names in (["../backup.tar", ""], ["", "new"]):
            self.assertIn("is empty", self.cluster.run("snapshot", "restore", *names, check=2).stderr)
        done = self.cluster.run("snapshot", "restore", "../backup.tar", "gone/x", check=6)
        self.assertEqual(hints_of(done), [f"mkdir -p {self.cluster.dir}/gone"])

    def test_restore_onto_mount_point_is_rejected(self):
        if reason := small_disk.mount_skip_reason():
            self.skipTest(f"NOT TESTED: a restore into a mount point ({reason})")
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

    def test_insufficient_disk_space_is_rejected(self):
        if reason := small_disk.mount_skip_reason():
            self.skipTest(f"NOT TESTED: a backup that does not fit ({reason})")
        at = self.cluster.work / "small"
        small_disk.mount("tmpfs", at, 2, self.cluster.work)
        try:
            for command in (["save", at / "x"], ["restore", "../backup.tar", at / "x"]):
                output = self.cluster.run("snapshot", *command, check=1).stderr
                self.assertRegex(output, r"not enough disk space in .*: 2 MiB available, .* required")
                self.assertEqual(os.listdir(at), [])
        finally:
            subprocess.run(["umount", "-l", at], check=False)

    def test_directory_is_accepted_in_place_of_file(self):
        for command in (["config", "check", "n1"], ["config", "check", "."], ["snapshot", "inspect", "n1"]):
            self.cluster.run(*command)


class Destroy(unittest.TestCase):
    def test_fails_and_can_be_repeated_if_a_file_cannot_be_removed(self):
        if reason := small_disk.mount_skip_reason():
            self.skipTest(f"NOT TESTED: a file that destroy cannot remove ({reason})")
        for pattern in ("n2/data/wal/*.wal", "n2/data/state/CURRENT", "n2/raftd.log"):
            with self.subTest(pattern), Cluster(2, gateways=0) as cluster:
                cluster.run("stop")
                file = min(cluster.dir.glob(pattern))
                subprocess.run(["mount", "--bind", file, file], check=True)
                try:
                    done = cluster.run("destroy", "--yes", check=False)
                finally:
                    subprocess.run(["umount", file], check=True)
                self.assertNotEqual(done.returncode, 0, done.stderr)
                self.assertRegex(done.stderr, f"only partly destroyed: .*{file.name}")
                cluster.run("destroy", "--yes")
                self.assertFalse(cluster.dir.exists())


if __name__ == "__main__":
    small_disk.enter_own_mounts()
    main()
