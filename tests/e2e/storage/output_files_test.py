"""Tests writing files where the usual rename does not work: without hard links, and onto a mounted file."""

import subprocess
import unittest
import unittest.mock

from tests.harness.cluster import BUILD, ENVIRONMENT, Cluster, main


class OutputFiles(unittest.TestCase):
    def test_save_needs_no_hard_links(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            exfat = {"LD_PRELOAD": str(BUILD / "libraftd_disk_shim.so"), "RAFTD_SHIM_NO_LINKS": "1"}
            with unittest.mock.patch.dict(ENVIRONMENT, exfat):
                cluster.run("snapshot", "save", "../save.tar")
                cluster.run("snapshot", "save", "../save.tar", "--force")
            cluster.run("snapshot", "verify", "../save.tar")

    def test_mounted_file_is_overwritten_or_refused_before_the_work(self):
        if subprocess.run(["unshare", "-m", "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: a mounted file (cannot create a mount namespace)")
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("checkpoint", "put", "-", "--upto", 1, stdin="state")
            file = cluster.work / "mounted"

            def run_mounted(mode, command):
                script = f"mount -o bind,{mode} {file} {file} && raftctl {command} {file} --force"
                return subprocess.run(["unshare", "-m", "sh", "-c", script], cwd=cluster.dir, env=ENVIRONMENT,
                                      capture_output=True, text=True, check=False).stderr

            file.write_text("an older and longer state")
            stderr = run_mounted("rw", "checkpoint get")
            self.assertEqual(file.read_text(), "state", stderr)
            self.assertEqual(list(cluster.work.glob("mounted?*")), [])
            self.assertIn("mounted read-only", run_mounted("ro", "checkpoint get"))
            file.write_text("")
            self.assertIn("is a mount point", run_mounted("rw", "snapshot save"))


if __name__ == "__main__":
    main()
