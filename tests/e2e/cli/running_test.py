"""Runs each code block of docs/guides/running.md that is marked `run=` on a fresh cluster. Every line must succeed."""

import re
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, raftctl

PAGE = ROOT / "docs/guides/running.md"
BLOCKS = dict(re.findall(r"^```sh run=(\w+)\n(.*?)^```", PAGE.read_text(), re.M | re.S))


class Running(unittest.TestCase):
    def run_block(self, name, ends_in="demo"):
        with Cluster(3) as cluster:
            environment = dict(ENVIRONMENT, PORT=str(BASE_PORT + 20))
            done = subprocess.run(["bash", "-euxc", BLOCKS[name]], cwd=cluster.dir, env=environment, text=True,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL,
                                  timeout=2 * TIMEOUT, check=False)
            self.assertEqual(done.returncode, 0, done.stdout)
            raftctl("append", "still works", cwd=cluster.work / ends_in)

    def test_every_block_has_a_test(self):
        tests = {name[len("test_block_"):] for name in dir(self) if name.startswith("test_block_")}
        self.assertEqual(tests, set(BLOCKS))

    def test_block_grow(self):
        self.run_block("grow")

    def test_block_gateway(self):
        self.run_block("gateway")

    def test_block_apply(self):
        self.run_block("apply")

    def test_block_replace(self):
        self.run_block("replace")

    def test_block_rebase(self):
        self.run_block("rebase")

    def test_block_lost_quorum(self):
        self.run_block("lost_quorum", ends_in="demo-recovered")

    def test_block_port(self):
        self.run_block("port")

    def test_block_upgrade(self):
        self.run_block("upgrade")

    def test_block_certificates(self):
        self.run_block("certificates")

    def test_block_backup(self):
        self.run_block("backup", ends_in="demo-restored")

    def test_block_incremental(self):
        self.run_block("incremental")

    def test_block_fsck(self):
        self.run_block("fsck")

    def test_block_transfer(self):
        self.run_block("transfer")

    def test_block_look(self):
        self.run_block("look")

    def test_block_report(self):
        self.run_block("report")


if __name__ == "__main__":
    main()
