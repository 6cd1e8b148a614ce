"""Makes the leader's disk fill up, become read-only, abort, disappear or come back empty. Each test then does what
`raftctl why` prints, and must end with a healthy cluster that has every acknowledged record. Otherwise a hint
could name the wrong cause, fail when followed, or delete records in vain. The disks are ext4 images on loop devices."""

import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import unittest

from tests.harness.cluster import Cluster, Load, PacedWriter, main, raftctl, until, verify
from tests.harness.small_disk import MIB, enter_own_mounts, mount, mount_image, mount_skip_reason
from tests.harness.tiers import long_tier

COMMAND = re.compile(r"raftctl ((?:start|stop|restart|member replace) n\d(?: --local)?|snapshot restore \S+ NEW_DIR)")


def system(*words):
    subprocess.run([*map(str, words)], check=True, capture_output=True)


class FailedDisk(unittest.TestCase):
    @contextlib.contextmanager
    def cluster(self, mount_point, nodes=3):
        """Yields a cluster with some records, whose leader n1 has a disk of its own at `mount_point`."""
        if reason := mount_skip_reason():
            self.skipTest(f"NOT TESTED: failed disks ({reason})")
        with Cluster(nodes, start=False) as cluster:
            self.disk = cluster.dir / mount_point
            self.image = cluster.work / f"{self.disk.name}.image"
            for name in cluster.names:
                cluster.configure(name, "log", disk_free_min="12MiB", disk_free_reserve="6MiB")
                cluster.configure(name, "raft", election_timeout="1s")
            files = self.disk.rename(cluster.work / "files")
            if not mount("ext4", self.disk, 48, cluster.work):
                self.skipTest("NOT TESTED: failed disks (cannot mount an ext4 image)")
            try:
                shutil.copytree(files, self.disk, dirs_exist_ok=True)
                system("sync", "-f", self.disk)
                cluster.run("start")
                if nodes > 1:
                    cluster.run("transfer-leader", "n1", "--timeout", "30s")
                self.writers = []
                self.append(cluster)
                yield cluster
            finally:
                subprocess.run(["umount", "-l", self.disk], capture_output=True, check=False)

    def append(self, cluster, fault=lambda: None):
        """Causes `fault` under load, and waits until appends are acknowledged again."""
        load = Load(cluster, writers=1, writer_type=PacedWriter)
        load.writers[0].name_ = f"w{len(self.writers)}"
        with load:
            load.progress()
            fault()
            load.progress(50)
            load.finish()
        self.writers += load.writers

    def why(self, cluster, cause):
        """Waits until `why` reports `cause`, a regular expression, and returns the hint of that finding."""
        def reported():
            done = cluster.run("why", "-o", "json", check=False)
            findings = json.loads(done.stdout)["findings"]
            hints = [found["hint"] for found in findings if re.search(cause, f"{found['cause']}: {found['message']}")]
            return (done, hints[0]) if hints else None
        done, hint = until(reported, f"why reports {cause}")
        self.assertNotEqual(done.returncode, 0)
        self.assertNotEqual(json.loads(done.stdout)["state"], "healthy")
        if "disk_full" not in cause:
            self.assertNotRegex(done.stdout, "trim|disk space|disk_full")
        return hint

    def follow(self, cluster, hint, steps):
        """Runs the commands in `hint`, and the action in `steps` for each phrase, in the order of the text."""
        def run(command):
            confirmation = ["--yes"] if command.startswith("snapshot restore") else []
            cluster.run(*shlex.split(command), *confirmation, "--timeout", "30s")

        actions = [(found.start(), lambda found=found: run(found[1])) for found in COMMAND.finditer(hint)]
        actions += [(hint.index(phrase), action) for phrase, action in steps.items()]
        for _, action in sorted(actions, key=lambda entry: entry[0]):
            action()

    def expect_recovered(self, cluster):
        """Checks that the cluster is healthy and complete, and that n1 is on its own disk."""
        cluster.run("wait", "healthy", "--timeout", "60s")
        self.append(cluster)
        verify(cluster, self.writers)
        self.assertEqual(sorted(path.name for path in cluster.dir.glob("n*")), cluster.names)
        self.assertEqual((cluster.dir / "n1/data/identity.toml").stat().st_dev, self.disk.stat().st_dev)
        self.assertTrue(os.path.ismount(self.disk))

    def abort(self):
        system("mount", "-o", "remount,abort", self.disk)

    def repair(self):
        system("umount", self.disk)
        checked = subprocess.run(["e2fsck", "-fy", self.image], capture_output=True, check=False)
        self.assertIn(checked.returncode, (0, 1))
        mount_image(self.image, self.disk)

    def mount_empty_disk(self):
        if os.path.ismount(self.disk):
            system("umount", self.disk)
        self.image.unlink()
        self.assertTrue(mount("ext4", self.disk, 48, self.image.parent))

    def test_full_disk(self):
        with self.cluster("n1/data") as cluster:
            filler = self.disk / "filler"
            self.append(cluster, lambda: system("fallocate", "-l", shutil.disk_usage(self.disk).free - MIB, filler))
            hint = self.why(cluster, "disk_full: n1 is low on disk space")
            self.follow(cluster, hint.split(", or ")[0], {"free up disk space": filler.unlink})
            self.expect_recovered(cluster)

    def test_read_only_disk_with_the_log_file(self):
        with self.cluster("n1") as cluster:
            cluster.run("stop", "n1", "--kill")  # a disk with open files cannot be made read-only
            system("mount", "-o", "remount,ro", self.disk)
            self.assertRegex(cluster.run("start", "n1", check=1).stderr, "Read-only file system\nhint: .*mount it")
            self.append(cluster)
            hint = self.why(cluster, "disk_failed: n1 .*Read-only file system")
            self.follow(cluster, hint.split("; if")[0],
                        {"mount it": lambda: system("mount", "-o", "remount,rw", self.disk)})
            self.expect_recovered(cluster)

    def test_aborted_disk_of_an_idle_leader_is_repaired(self):
        with self.cluster("n1") as cluster:
            cluster.run("snapshot", "take")  # leaves nothing to write later
            self.abort()
            hint = self.why(cluster, "disk_failed: n1 .*(Read-only file system|Input/output error)")
            self.append(cluster)
            self.follow(cluster, hint.split("; if")[0], {"mount it": self.repair})
            self.expect_recovered(cluster)

    def test_aborted_disk_of_a_busy_leader_is_replaced(self):
        with self.cluster("n1/data") as cluster:
            self.append(cluster, self.abort)
            hint = self.why(cluster, "disk_failed: n1 .*(Read-only file system|Input/output error)")
            self.assertRegex(cluster.run("logs", "n1").stdout, "Read-only file system|Input/output error")
            self.follow(cluster, hint.split(",")[0] + hint.split("cannot be repaired")[1],
                        {"mount an empty disk": self.mount_empty_disk})
            self.expect_recovered(cluster)

    @long_tier
    def test_member_is_replaced_while_its_aborted_disk_is_still_mounted(self):
        with self.cluster("n1/data") as cluster:
            refused = cluster.run("member", "replace", "n1", "--yes", check=7)
            self.assertIn("its disk has no other place", refused.stderr)
            self.append(cluster, self.abort)
            done = cluster.run("member", "replace", "n1", "--yes", "--timeout", "30s")
            self.assertRegex(done.stderr, "warning: cannot write to .*n1/data: .*on another disk")
            cluster.run("wait", "healthy")
            verify(cluster, self.writers)

    def test_unmounted_disk(self):
        with self.cluster("n1") as cluster:
            pid = cluster.pid("n1")
            self.append(cluster, lambda: system("umount", "-l", self.disk))
            until(lambda: not os.path.exists(f"/proc/{pid}/fd/0"), "n1 notices that its directory is gone")
            hint = self.why(cluster, "n1 cannot find its data")
            self.follow(cluster, hint.split("; otherwise")[0], {"mount it": lambda: mount_image(self.image, self.disk)})
            self.expect_recovered(cluster)

    def test_empty_disk(self):
        with self.cluster("n1/data") as cluster:
            settings = (cluster.dir / "n1/raftd.toml").read_text()
            self.append(cluster, lambda: cluster.run("stop", "n1", "--kill"))
            self.mount_empty_disk()
            cluster.run("start", "n1", check=1)  # as after a reboot
            self.follow(cluster, self.why(cluster, "n1 cannot find its data").split("; otherwise")[1], {})
            self.expect_recovered(cluster)
            self.assertEqual((cluster.dir / "n1/raftd.toml").read_text(), settings)

    def test_member_that_cannot_start_does_not_give_up_the_only_copy(self):
        with self.cluster("n1/data", nodes=1) as cluster:
            cluster.run("stop")
            system("mount", "-o", "remount,ro", self.disk)
            hint = cluster.run("start", check=1).stderr.splitlines()[-1]
            self.assertIn("cannot be repaired, keep it; if the other members have a leader, mount", hint)

    def test_only_member_is_restored_from_its_aborted_disk(self):
        with self.cluster("n1/data", nodes=1) as cluster:
            self.abort()
            hint = self.why(cluster, "disk_failed: n1 ")
            self.assertNotIn("member replace", hint)
            # If the disk aborts between a write and its sync, the member exits instead of refusing appends.
            log = (cluster.dir / "n1/raftd.log").read_text()
            reason = log if "sync failed" in log else cluster.append_refused("refused").stderr
            self.assertRegex(reason, "Read-only file system|Input/output error")
            self.follow(cluster, hint.split(",")[0] + hint.split("cannot be repaired")[1], {})
            cluster.dir /= "NEW_DIR"
            raftctl("start", cwd=cluster.dir)
            cluster.run("wait", "healthy")
            verify(cluster, self.writers)


if __name__ == "__main__":
    enter_own_mounts()
    main()
