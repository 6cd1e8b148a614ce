"""Runs the programs in docs/guides/python.md and docs/guides/scaling.md."""

import re
import subprocess
import sys
import unittest

from client.python import raftd
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main
from tests.harness.tiers import long_tier


@long_tier
class Examples(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.url = self.cluster.url()
        self.log = self.enterContext(raftd.Log(self.url))

    def python(self, *arguments):
        done = subprocess.run([sys.executable, "-B", *map(str, arguments)], cwd=ROOT / "examples", text=True,
                              env={**ENVIRONMENT, "PYTHONPATH": str(ROOT / "client/python")}, capture_output=True,
                              timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_documented_programs(self):
        guide = (ROOT / "docs/guides/python.md").read_text()
        blocks = re.findall(r"^```python\n(import (?!pytest).*?)^```", guide, re.M | re.S)  # see python_fixture_test.py
        outputs = [self.python("-c", block.replace("http://127.0.0.1:7301", self.url)) for block in blocks]
        self.assertEqual(outputs, ["1\n1 hello\n", "processing 1 hello\n", "1 hello\n2 from asyncio\n",
                                   "1 placed\n2 paid\n3 shipped\n"])

    def test_sharding_program(self):
        [program] = re.findall(r"^```python\n(.*?)^```", (ROOT / "docs/guides/scaling.md").read_text(), re.M | re.S)
        with Cluster(1) as other:
            program = program.replace("http://127.0.0.1:7301", self.url).replace("http://127.0.0.1:8301", other.url())
            self.python("-c", program + "for key in (b'a', b'd', b'a'): append(key, key)")
            self.assertEqual([cluster.records("n1") for cluster in (self.cluster, other)],
                             [[(1, "d")], [(1, "a"), (2, "a")]])


if __name__ == "__main__":
    main()
