"""Runs the programs in docs/guides/python.md and docs/guides/scaling.md."""

import contextlib
import pathlib
import re
import subprocess
import sys
import tempfile
import unittest

from client.python import raftd
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main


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

    def run_snippet(self, heading, **names):
        """Runs the first block of a section of the Python guide with `log` and `names`, and returns its variables."""
        section = (ROOT / "docs/guides/python.md").read_text().split(f"\n## {heading}\n")[1]
        variables = {"raftd": raftd, "log": self.log, **names}
        exec(re.search(r"^```python\n(.*?)^```", section, re.M | re.S)[1], variables)
        return variables

    def test_documented_snippets(self):
        version = self.run_snippet("Keys and IDs")["version"]
        self.assertEqual([version("ann"), version("new")], [0, 0])
        self.assertEqual([(each.data, each.is_tombstone) for each in self.log.tail(topic="users", key="ann")],
                         [(b"free", False), (b"paid", False), (b"", True)])
        self.assertEqual(self.log.append("paid", topic="users", key="ann", id="upgrade-1").last_lsn, 2)

        self.log.append(["+1"] * 6, topic="account/ann")
        self.run_snippet("Atomic appends")
        self.assertEqual([(each.topic, each.data) for each in self.log.tail(last=2)],
                         [("account/ann", b"-5"), ("account/bob", b"+5")])

        loaded = self.run_snippet("Checkpoints", applied_lsn=9, state="saved", serialize=str.encode,
                                  deserialize=bytes.decode)
        self.assertEqual((loaded["state"], [each.lsn for each in loaded["later_records"]]), ("saved", [10, 11]))

        self.log.append(["more"] * 100)
        self.run_snippet("Reading")

        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            for lines in ("a\n", "a\nb\n"):
                pathlib.Path("input.txt").write_text(lines)
                self.run_snippet("Appending", url=self.url)
        self.assertEqual([each.data for each in self.log.tail(last=3)], [b"more", b"a\n", b"b\n"])

    def test_sharding_program(self):
        [program] = re.findall(r"^```python\n(.*?)^```", (ROOT / "docs/guides/scaling.md").read_text(), re.M | re.S)
        with Cluster(1) as other:
            program = program.replace("http://127.0.0.1:7301", self.url).replace("http://127.0.0.1:8301", other.url())
            self.python("-c", program + "for key in (b'a', b'd', b'a'): append(key, key)")
            self.assertEqual([cluster.records("n1") for cluster in (self.cluster, other)],
                             [[(1, "d")], [(1, "a"), (2, "a")]])


if __name__ == "__main__":
    main()
