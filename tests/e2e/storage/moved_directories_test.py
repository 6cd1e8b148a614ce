"""Tests members whose directories are moved, deleted or replaced while they run, whose PID files and sockets are
deleted or wrong, and whose disks are read-only. A path must never stand for a directory's identity."""

import fcntl
import os
import random
import shutil
import signal
import subprocess
import time
import unittest

from tests.harness.cluster import (BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, Load, Writer, main, raftctl, running,
                                   suspend, until, verify)
from tests.harness.directories import copy_directory, has_opened, remove_directory_in_use
from tests.harness.tiers import long_tier

PROGRAMS = ("raftd", "raftgate")


def state_of(directory):
    """Returns the inode, modification time and content of `directory` and of everything below it."""
    return {str(path): (path.stat().st_ino, path.stat().st_mtime_ns, path.is_file() and path.read_bytes())
            for path in (directory, *directory.rglob("*"))}


def pids_of(cluster):
    return [int(file.read_text()) for file in cluster.dir.glob("*/*.pid")]


def wait_for_exit(pids):
    until(lambda: not any(map(running, pids)), "the members and gateways stop")


def swap_directory(directory, replacement, moved):
    directory.rename(moved)
    replacement.rename(directory)


class BulkWriter(Writer):
    """Keeps its connection to the original cluster, and stops when that cluster does."""

    ALLOWED_EXITS = {0, 3, 4, 5, 7}

    def run(self):
        self._session()


class MovedDirectories(unittest.TestCase):
    def assert_unchanged(self, directory, before):
        after = state_of(directory)
        self.assertEqual([path for path in {*before, *after} if before.get(path) != after.get(path)], [])

    def test_replacement_of_the_cluster_directory_stays_unchanged(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            pids, old = pids_of(cluster), cluster.work / "old"
            for pid in pids:
                suspend(pid)
            cluster.dir.rename(old)
            raftctl("init", "demo", "--nodes", 1, cwd=cluster.work)
            before = state_of(cluster.dir)
            for pid in pids:  # the log file is reopened, and a shutdown writes `boots` and removes files
                for number in (signal.SIGHUP, signal.SIGTERM, signal.SIGCONT):
                    os.kill(pid, number)
            wait_for_exit(pids)
            self.assert_unchanged(cluster.dir, before)
            raftctl("start", cwd=old)
            self.assertEqual(raftctl("tail", cwd=old).stdout, "one\n")

    def test_idle_member_and_gateway_stop_and_why_explains_it(self):
        with Cluster(1) as cluster:
            pids, data, moved = pids_of(cluster), cluster.dir / "n1/data", cluster.work / "moved"
            data.rename(moved)
            wait_for_exit(pids)
            message = f"the directory {data} was moved to {moved} while it was in use"
            self.assertIn(message, (cluster.dir / "n1/raftgate.log").read_text())
            why = cluster.run("why", check=False)
            self.assertIn(message + " (exit code 23)", why.stdout)
            self.assertIn("move it back", why.stderr)
            moved.rename(data)
            cluster.run("start")

    def test_starting_over_without_stop_works_on_the_same_ports(self):
        with Cluster(1) as cluster:
            url = cluster.url()
            remove_directory_in_use(cluster.dir)
            raftctl("init", "demo", "--nodes", 1, "--base-port", BASE_PORT, cwd=cluster.work)
            self.assertNotIn("warning", cluster.run("start").stderr)
            self.assertEqual(cluster.url(), url)
            cluster.run("status", "--check")

    @long_tier
    def test_start_names_a_suspended_member_that_holds_the_ports(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("stop")
            shutil.copytree(cluster.dir, cluster.work / "copy")
            cluster.run("start")
            pid = cluster.pid("n1")
            suspend(pid)
            remove_directory_in_use(cluster.dir)
            (cluster.work / "copy").rename(cluster.dir)
            self.assertIn(f"hint: kill -9 {pid}\n", cluster.run("start", check=7).stderr)
            os.kill(pid, signal.SIGKILL)
            cluster.run("start")

    def test_processes_are_found_without_pid_files_and_sockets(self):
        with Cluster(1) as cluster:
            pids = pids_of(cluster)
            for pattern in ("*.pid", "LOCK", "admin.sock"):
                for file in cluster.dir.rglob(pattern):
                    file.unlink()
            self.assertIn("n1 is already running", cluster.run("start").stderr)
            self.assertIn("n1 is already running", cluster.run("run", check=7).stderr)
            self.assertIn("n1 is still running", cluster.run("destroy", "--yes", check=7).stderr)
            self.assertTrue(all(map(running, pids)))
            cluster.run("stop")
            wait_for_exit(pids)

    @long_tier
    def test_probes_report_a_deleted_admin_socket(self):
        with Cluster(1) as cluster:
            (cluster.dir / "n1/data/admin.sock").unlink()
            until(lambda: cluster.run("probe", "ready", check=False).returncode == 0, "n1 is ready")
            until(lambda: "but not on admin.sock" in cluster.run("probe", "live").stdout, "the missing socket is named")
            cluster.run("restart")
            self.assertEqual(cluster.run("probe", "live").stdout, "live: n1 is responding\n")

    @long_tier
    def test_stop_signals_neither_the_original_of_a_copy_nor_another_lock_holder(self):
        with Cluster(1) as cluster:
            pids, copy = pids_of(cluster), cluster.work / "copy"
            copy_directory(cluster.dir, copy, copy_function=os.link)  # hard links, including the PID files
            lock = os.open(copy / "n1/data", os.O_RDONLY)
            self.addCleanup(os.close, lock)
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.assertIn("found no running members", raftctl("stop", "--kill", cwd=copy).stderr)
            self.assertTrue(all(map(running, pids)))

    @long_tier
    def test_run_exits_and_leaves_the_replacement_unchanged(self):
        with Cluster(1, start=False) as cluster:
            raftctl("init", "other", "--nodes", 1, cwd=cluster.work)
            with subprocess.Popen(["raftctl", "run"], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                  stdout=subprocess.PIPE) as process:
                try:
                    # A gateway that is still starting would open the replacement.
                    until(lambda: cluster.run("status", "--check", check=False).returncode == 0, "a healthy cluster")
                    swap_directory(cluster.dir, cluster.work / "other", cluster.work / "old")
                    before = state_of(cluster.dir)
                    self.assertIn("while it was in use", process.communicate(timeout=TIMEOUT)[0])
                finally:
                    process.kill()
            self.assertEqual(process.returncode, 23)
            self.assert_unchanged(cluster.dir, before)

    @long_tier
    def test_a_command_does_not_change_the_replacement_of_its_directory(self):
        with Cluster(1, start=False) as cluster:
            raftctl("init", "other", "--nodes", 1, cwd=cluster.work)
            before = {path.name for path in (cluster.work / "other").rglob("*")}
            lock = os.open(cluster.dir, os.O_RDONLY)
            fcntl.flock(lock, fcntl.LOCK_EX)
            with subprocess.Popen(["raftctl", "destroy", "--yes", "--cluster", cluster.dir], env=ENVIRONMENT, text=True,
                                  cwd=cluster.work, stderr=subprocess.PIPE) as process:
                until(lambda: has_opened(process.pid, cluster.dir), "destroy waits for the lock")
                swap_directory(cluster.dir, cluster.work / "other", cluster.work / "old")
                os.close(lock)
                self.assertIn("another one has taken its place", process.communicate(timeout=TIMEOUT)[1])
            self.assertEqual({path.name for path in cluster.dir.rglob("*")}, before)

    @long_tier
    def test_linked_directories_work_and_their_targets_cannot_be_replaced(self):
        for name in ("n1", "n1/data", "n1/data/wal", "n1/data/snapshot", "n1/data/state"):
            with self.subTest(name), Cluster(1, gateways=0) as cluster:
                cluster.run("stop")
                link, target, replacement = cluster.dir / name, cluster.work / "disk", cluster.work / "new"
                link.rename(target)
                link.symlink_to(target)
                shutil.copytree(target, replacement)
                cluster.run("start")
                cluster.run("append", "one")
                cluster.run("snapshot", "take")
                before, pid = state_of(replacement), cluster.pid("n1")
                suspend(pid)
                link.unlink()
                link.symlink_to(replacement)
                os.kill(pid, signal.SIGCONT)
                wait_for_exit([pid])
                self.assert_unchanged(replacement, before)
                link.unlink()
                link.symlink_to(target)
                cluster.run("start")
                self.assertEqual(cluster.records("n1"), [(1, "one")])

    @long_tier
    def test_hints_and_destroy_know_of_a_log_on_another_disk(self):
        with Cluster(1, start=False, gateways=0) as cluster:
            link, target = cluster.dir / "n1/data/wal", cluster.work / "disk"
            link.rename(cluster.work / "unmounted")
            link.symlink_to(target)
            self.assertIn("mount that disk", cluster.run("start", check=1).stderr)
            (cluster.work / "unmounted").rename(target)
            self.assertIn(f"kept {target.resolve()} ", cluster.run("destroy", "--yes").stderr)
            self.assertTrue(list(target.iterdir()))

    @long_tier
    def test_following_events_ends_when_the_cluster_is_replaced(self):
        with Cluster(1, gateways=0) as cluster:
            with subprocess.Popen(["raftctl", "events", "-f", "--cluster", cluster.dir], env=ENVIRONMENT, text=True,
                                  cwd=cluster.work, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
                try:
                    self.assertTrue(process.stdout.readline())
                    cluster.run("stop")
                    shutil.rmtree(cluster.dir)
                    raftctl("init", cluster.dir, "--nodes", 1, "--base-port", BASE_PORT, cwd=cluster.work)
                    cluster.run("start")
                    self.assertIn("belong to another cluster", process.communicate(timeout=TIMEOUT)[1])
                    self.assertEqual(process.returncode, 7)
                finally:
                    process.kill()

    def replace_under_load(self, creates_replacement, is_deleted, delay):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:  # many segments, archives and removals
                cluster.configure(name, "log", segment_bytes="1MiB")
                cluster.configure(name, "snapshot", wal_keep_bytes="1MiB")
            cluster.run("start")
            cluster.run("append", "w0-1")
            cluster.run("snapshot", "save", cluster.work / "backup.tar")
            raftctl(*creates_replacement, cwd=cluster.work)
            pids, old, new = pids_of(cluster), cluster.work / "old", cluster.work / "new"
            before = {path.replace(str(new), str(cluster.dir)): state for path, state in state_of(new).items()}
            load = Load(cluster, writers=0)
            load.writers = [BulkWriter(cluster, f"w{number}" + "x" * 4000, [0]) for number in (1, 2)]
            with load, subprocess.Popen(["sh", "-c", "while raftctl snapshot take --timeout 1s; do :; done"],
                                        cwd=cluster.dir, env=ENVIRONMENT, stdout=subprocess.DEVNULL,
                                        stderr=subprocess.DEVNULL):
                load.progress()
                time.sleep(delay)
                swap_directory(cluster.dir, new, old)
                if is_deleted:
                    remove_directory_in_use(old)
                wait_for_exit(pids)
            load.finish()
            self.assert_unchanged(cluster.dir, before)
            cluster.run("start")
            cluster.run("stop")
            if not is_deleted:
                cluster.dir = old
                cluster.run("start")
                cluster.run("wait", "healthy")
                verify(cluster, load.writers)

    @long_tier
    def test_directory_is_replaced_at_a_random_moment_under_load(self):
        for command in (["init", "new"], ["snapshot", "restore", "backup.tar", "new"]):
            for is_deleted in (False, True):
                delay = random.uniform(0, 1)
                with self.subTest(command=command, is_deleted=is_deleted, delay=delay):
                    self.replace_under_load(command, is_deleted, delay)

    @long_tier
    def test_readers_need_no_write_access(self):
        namespace = ["unshare", "--mount"] + ([] if os.getuid() == 0 else ["--map-root-user"])
        if subprocess.run([*namespace, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: a read-only disk (cannot create a mount namespace)")
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "take")
            cluster.run("append", "two")
            cluster.kill("n1")
            ports = f"--base-port {BASE_PORT + 70}"
            for command in ("fsck demo/n1/data", "--cluster demo fsck",
                            f"snapshot restore demo/n1/data restored --yes {ports}",
                            "recover --force-new-cluster demo/n1/data --into recovered --yes"):
                done = subprocess.run([*namespace, "sh", "-c", f"mount --bind -o ro demo demo && raftctl {command}"],
                                      cwd=cluster.work, env=ENVIRONMENT, text=True, capture_output=True,
                                      timeout=TIMEOUT, check=False)
                self.assertEqual(done.returncode, 0, f"{command}: {done.stdout}{done.stderr}")
                self.assertNotIn("Read-only", done.stdout + done.stderr)
            for name in ("restored", "recovered"):
                raftctl("start", cwd=cluster.work / name)
                self.assertEqual(raftctl("tail", cwd=cluster.work / name).stdout, "one\ntwo\n")
                raftctl("stop", cwd=cluster.work / name)


if __name__ == "__main__":
    main()
