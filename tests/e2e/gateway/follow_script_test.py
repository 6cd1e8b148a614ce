"""Checks that the programs of docs/recipes/follow.md do not wait forever for a frozen gateway."""

import contextlib
import functools
import http.server
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import unittest

from client.python import raftd
from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT, Cluster, main, suspend, until
from tests.harness.tiers import long_tier

SITE = f"http://127.0.0.1:{BASE_PORT + 299}"
requires_chromium = unittest.skipUnless(PROGRAM, "NOT TESTED: examples/follow.mjs (requires chromium-headless-shell)")


@long_tier
class Followers(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(2, start=False, gateways=2))
        for name in cls.cluster.names:
            (cls.cluster.dir / name / "gateway.toml").write_text(f'format = 1\norigins = ["{SITE}"]\n')
        cls.urls = json.loads(cls.cluster.run("start", "-o", "json").stdout)["http"]
        cls.log = cls.enterClassContext(raftd.Log(cls.urls[1], timeout=TIMEOUT))

    def get_gateway_pid(self):
        return int((self.cluster.dir / "n1/raftgate.pid").read_text())

    @contextlib.contextmanager
    def first_gateway_frozen(self):
        suspend(self.get_gateway_pid())
        try:
            yield
        finally:
            os.kill(self.get_gateway_pid(), signal.SIGCONT)

    def open_site(self):
        """Returns a browser whose page can import the examples."""
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=ROOT / "examples")
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", BASE_PORT + 299), handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)

        browser = self.enterContext(Browser())
        browser.open(SITE + "/")
        return browser

    @requires_chromium
    def test_event_source_leaves_a_frozen_or_dead_gateway(self):
        def follow(name, position, silence_ms, handler="seen.push(record.data)"):
            """Starts a follower, whose records and final error go to the array `name`."""
            browser.run(f"""import("./follow.mjs").then(({{ follow }}) => {{
                const seen = (window.{name} = []);
                follow({self.urls}, "feed", {position}, (record) => {{ {handler} }}, {silence_ms})
                    .catch((error) => seen.push(error.message));
            }})""")

        def expect(name, records):
            browser.wait(f"{name}.length >= {len(records)}", f"the records {records}")
            self.assertEqual(browser.run(name), list(records))

        # The first follower has an open stream when the gateway freezes, and the second one gets no response at all.
        browser = self.open_site()
        self.log.append("a", topic="feed")
        follow("impatient", 1, 2000)
        expect("impatient", "a")
        with self.first_gateway_frozen():
            self.log.append("b", topic="feed")
            expect("impatient", "ab")
            follow("late", 2, 2000)
            expect("late", "b")

        # A closed connection needs no timeout.
        follow("patient", 1, 10 * TIMEOUT * 1000)
        expect("patient", "ab")
        os.kill(self.get_gateway_pid(), signal.SIGKILL)
        self.addCleanup(self.cluster.run, "start")
        self.log.append("c", topic="feed")
        expect("patient", "abc")
        expect("impatient", "abc")

        follow("failing", 1, 2000, "throw new Error(record.data)")
        expect("failing", "a")
        self.log.trim(2, topic="feed")
        follow("trimmed", 1, 2000)
        expect("trimmed", [f"cannot read {self.urls[1]}/v1/records?topic=feed&from=1"])

    @requires_chromium
    def test_the_call_in_the_recipe(self):
        [call] = re.findall(r"^```js\n(import .*?)^```", (ROOT / "docs/recipes/follow.md").read_text(), re.M | re.S)
        call = re.sub(r"http://127.0.0.1:730(\d)", lambda found: self.urls[int(found[1]) - 1], call)
        browser = self.open_site()
        browser.run(f"""const seen = [];
            console.log = (text) => seen.push(text);
            const script = document.createElement("script");
            Object.assign(script, {{type: "module", text: {json.dumps(call)}}});
            void document.body.append(script);""")
        self.log.append("hello", topic="news")
        self.assertEqual(browser.wait("seen.length > 0 && seen", "the record"), ["hello"])

    @unittest.skipUnless(shutil.which("node"), "NOT TESTED: examples/change_feed.mjs (requires nodejs)")
    def test_change_feed_exits_when_the_heartbeats_stop(self):
        lsn = self.log.append("one").last_lsn
        self.log.set_cursor("feed", lsn)
        command = ["node", ROOT / "examples/change_feed.mjs", self.urls[0], "feed", "5"]
        feed = self.enterContext(subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self.addCleanup(feed.kill)
        until(lambda: self.log.cursor("feed") == lsn + 1, "the record is processed")

        with self.first_gateway_frozen():
            output, errors = feed.communicate(timeout=TIMEOUT)
        self.assertEqual((feed.returncode, output), (1, f"{lsn} one\n"))
        self.assertIn("the gateway was silent for 5 s", errors)


if __name__ == "__main__":
    main()
