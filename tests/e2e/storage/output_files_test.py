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
            cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="state")

            def run_mounted(file, mode, command):
                script = f"mount -o bind,{mode} {file} {file} && raftctl {command}"
                return subprocess.run(["unshare", "-m", "sh", "-c", script], cwd=cluster.dir, env=ENVIRONMENT,
                                      capture_output=True, text=True, check=False).stderr

            file = cluster.dir / "cluster.toml"
            stderr = run_mounted(file, "rw", "member set n1 --priority 7")
            self.assertIn("priority = 7", file.read_text(), stderr)
            self.assertEqual(list(cluster.dir.glob("cluster.toml.tmp*")), [])
            self.assertIn("mounted read-only", run_mounted(file, "ro", "member set n1 --priority 8"))

            file = cluster.work / "mounted"
            file.write_text("")
            for command in ("checkpoint get --name app", "snapshot save"):
                self.assertIn("is a mount point", run_mounted(file, "rw", f"{command} {file} --force"))


if __name__ == "__main__":
    main()
