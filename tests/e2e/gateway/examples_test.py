"""Runs examples/change_feed.mjs and the programs in docs/guides/python.md and docs/guides/scaling.md."""

import http.server
import json
import re
import shutil
import signal
import subprocess
import sys
import threading
import unittest

from client.python import raftd
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, until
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

    def test_change_feed(self):
        if not shutil.which("node"):
            print("NOT TESTED: examples/change_feed.mjs (requires nodejs)")
            return
        for stored, live, expected in (("a", "b", "1 a\n2 b\n"), ("c", "d" * 200000, f"3 c\n4 {'d' * 200000}\n")):
            output = self.cluster.work / "feed"
            lsn = self.log.append(stored).last_lsn
            with output.open("w") as file, subprocess.Popen(
                    ["node", ROOT / "examples/change_feed.mjs", self.url, "my feed"], stdout=file) as feed:
                try:
                    until(lambda: self.log.cursor("my feed") == lsn + 1, "the stored record")
                    self.log.append(live)
                    until(lambda: self.log.cursor("my feed") == lsn + 2, "the live record")
                finally:
                    feed.send_signal(signal.SIGKILL)
            self.assertEqual(output.read_text(), expected)

    @unittest.skipUnless(shutil.which("node"), "NOT TESTED: examples/change_feed.mjs (requires nodejs)")
    def test_change_feed_finds_a_namesake_on_a_later_page(self):
        class Pages(http.server.BaseHTTPRequestHandler):
            """Replaces a cluster with more than 10,000 cursors."""

            def do_GET(self):
                pages = {"/v1/cursors": {"cursors": [], "next_page": "a+="},
                         "/v1/cursors?page=a%2B%3D": {"cursors": [{"name": "feed", "topic": "orders"}]}}
                self.send_response_only(200 if self.path in pages else 404)
                self.end_headers()
                self.wfile.write(json.dumps(pages.get(self.path, {})).encode())

        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", BASE_PORT + 299), Pages))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        command = ["node", ROOT / "examples/change_feed.mjs", f"http://127.0.0.1:{server.server_port}", "feed"]
        done = subprocess.run(command, text=True, capture_output=True, timeout=TIMEOUT, check=False)
        self.assertIn("Error: cursor feed belongs to topic orders", done.stderr)

    def test_documented_programs(self):
        guide = (ROOT / "docs/guides/python.md").read_text()
        blocks = re.findall(r"^```python\n(import (?!pytest).*?)^```", guide, re.M | re.S)  # see python_fixture_test.py
        outputs = [self.python("-c", block.replace("http://127.0.0.1:7301", self.url)) for block in blocks]
        self.assertEqual(outputs, ["1\n1 hello\n", "processing 1 hello\n", "1 hello\n2 from asyncio\n",
                                   "1 placed\n2 paid\n3 shipped\n", "{b'17': b'Ada L.'}\n"])

    def test_sharding_program(self):
        [program] = re.findall(r"^```python\n(.*?)^```", (ROOT / "docs/guides/scaling.md").read_text(), re.M | re.S)
        with Cluster(1) as other:
            program = program.replace("http://127.0.0.1:7301", self.url).replace("http://127.0.0.1:8301", other.url())
            self.python("-c", program + "for key in (b'a', b'd', b'a'): append(key, key)")
            self.assertEqual([cluster.records("n1") for cluster in (self.cluster, other)],
                             [[(1, "d")], [(1, "a"), (2, "a")]])


if __name__ == "__main__":
    main()
