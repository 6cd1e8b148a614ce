"""Tests the HTML timelines of `raftsim --html` and `raftctl events --html` in a headless browser."""

import pathlib
import re
import subprocess
import tempfile
import unittest

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import BUILD, ENVIRONMENT, ROOT, Cluster, main

DRAWN = "new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))"
LIST = "[...document.querySelectorAll('#events li')].map((one) => one.textContent)"
OLDER = "<!doctype html> of last week"
EVENT = "document.getElementById('event').textContent"


@unittest.skipUnless(PROGRAM, "NOT TESTED: raftsim's timeline in a browser (chromium-headless-shell is not installed)")
class SimulatorTimeline(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        directory = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.page = pathlib.Path(directory, "run.html")
        run = [pathlib.Path(BUILD, "raftsim"), "--seed", "3", "--nodes", "3", "--time", "20", "--profile", "crash"]
        subprocess.run([*run, "--html", cls.page], check=True, stdout=subprocess.DEVNULL)

    def setUp(self):
        self.browser = self.enterContext(Browser())
        self.browser.set_viewport(1280, 800, "light")
        self.browser.open(self.page.as_uri())

    def tearDown(self):
        self.assertEqual(self.browser.events_of("Runtime.exceptionThrown"), [])
        requested = {item["request"]["url"] for item in self.browser.events_of("Network.requestWillBeSent")}
        self.assertEqual([url for url in requested if not url.startswith(("data:", self.page.as_uri()))], [])

    def test_lists_leader_changes_with_causes(self):
        events = self.browser.run(LIST)
        killed = next(i for i, text in enumerate(events)
                      if "is killed" in text and "it was the leader of term 1" in text)
        self.assertIn("is down", " ".join(events[killed:killed + 3]))
        self.assertTrue(any(" becomes the leader of term 2" in text for text in events[killed:]), events)
        self.assertIn("election", self.browser.run("document.getElementById('plot').getAttribute('aria-label')"))
        self.assertTrue(self.browser.run("document.documentElement.scrollHeight <= innerHeight"))

    def test_zoom_reveals_messages_and_click_shows_details(self):
        browser = self.browser
        browser.run("document.getElementById('plot').focus()")
        self.assertIn("zoom in", browser.run("document.getElementById('range').textContent"))
        for _ in range(12):
            browser.press("+", text="+")
        browser.wait("!document.getElementById('range').textContent.includes('zoom in')", "the timeline shows messages")
        browser.run(DRAWN)
        x, y = browser.run("""(() => {
            const middle = ([x0, y0, x1, y1]) => [(x0 + x1) / 2, (y0 + y1) / 2];
            const one = spots.find((one) => one.line && one.item.took > 0 && spot(...middle(one.line)) === one.item);
            const box = document.getElementById('plot').getBoundingClientRect(), [x, y] = middle(one.line);
            return [box.x + x, box.y + y];
        })()""")
        for kind in ("mousePressed", "mouseReleased"):
            browser.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)
        self.assertRegex(browser.run(EVENT), r"In flight for .* t\d+ .*deliver n\d n\d")

        browser.press("0", text="0")
        browser.wait("document.getElementById('range').textContent.startsWith('0.0 s')", "the zoom is reset")
        before = browser.run(EVENT)
        browser.press("ArrowDown")
        self.assertNotEqual(browser.run(EVENT), before)

    def test_shows_logs_at_selected_time(self):
        browser = self.browser
        browser.run("""[...document.querySelectorAll('#events button')]
            .find((one) => one.textContent.includes(' becomes the leader of term 2')).click()""")
        browser.run(DRAWN)
        terms = browser.wait("[...document.querySelectorAll('#logs i')].map((one) => one.textContent).join('')", "logs")
        self.assertRegex(terms, "^[·1]+12[·1]*$")  # only the new leader has an entry of term 2


@unittest.skipUnless(PROGRAM, "NOT TESTED: the event timeline in a browser (chromium-headless-shell is not installed)")
class Incident(unittest.TestCase):
    def open(self, page):
        """Opens `page`, checks that it makes no network requests, and returns the texts in its event list."""
        browser = self.enterContext(Browser())
        browser.set_viewport(1280, 800, "dark")
        browser.open(page.as_uri())
        self.browser = browser
        events = browser.run(LIST)
        self.assertEqual(browser.events_of("Runtime.exceptionThrown"), [])
        requested = {item["request"]["url"] for item in browser.events_of("Network.requestWillBeSent")}
        self.assertEqual([url for url in requested if not url.startswith(("data:", page.as_uri()))], [])
        return events

    def test_shows_killed_leader_and_unreachable_member(self):
        cluster = self.enterContext(Cluster(3))
        page = cluster.dir / "incident.html"
        page.write_text(OLDER)
        killed = cluster.leader()
        cluster.kill(killed)
        leader = cluster.wait_leader(other_than=killed)
        cluster.run("start", killed)
        cluster.run("wait", "healthy")
        term = next(item["term"] for item in cluster.status()["members"] if item["name"] == leader)
        missing = next(name for name in cluster.names if name not in (killed, leader))
        cluster.kill(missing)

        done = cluster.run("events", "--html", page)
        self.assertEqual(done.stdout, "")
        self.assertIn(f"warning: {missing}: no response (connection refused)", done.stderr)
        events = self.open(page)
        lines = [next(i for i, text in enumerate(events) if words in text) for words in (
            f"{killed} becomes leader", f"{killed} stops responding", f"{leader} becomes leader (term {term})",
            f"{killed} restarts", f"{missing} stops responding")]
        self.assertEqual(lines, sorted(lines), events)
        browser = self.browser
        self.assertIn("demo is degraded", browser.run("document.title"))
        self.assertIn(f"{missing}: no response", browser.run("document.getElementById('notes').textContent"))
        self.assertTrue(browser.run("document.getElementById('logs').hidden"))  # events do not record log contents
        browser.run(f"""[...document.querySelectorAll('#events button')]
            .find((one) => one.textContent.includes('{leader} becomes leader (term {term})')).click()""")
        self.assertIn(f"became_leader term={term} leader={leader}", browser.run(EVENT))

        cluster.kill(killed, leader)  # their log files can still be read locally
        self.assertIn("connection refused", cluster.run("events", "--html", page).stderr)
        self.assertIn(f"{leader} becomes leader (term {term})", " ".join(self.open(page)))
        self.assertEqual(cluster.run("events", "--html", "-").stdout[:15], "<!doctype html>")

    def test_only_measured_log_lengths_are_drawn(self):
        cluster = self.enterContext(Cluster(1))
        cluster.run("append", "--batch", 1, stdin="x\n" * 50)
        cluster.run("restart")
        page = cluster.dir / "page.html"
        cluster.run("events", "--html", page)
        self.open(page)
        calls = self.browser.run("""(() => {
            const calls = [], pen = new Proxy({}, {get: (_, name) => (...values) => calls.push([name, ...values])});
            draw_lane(pen, members[0], 0, 100, 0, 100);
            return calls;
        })()""")
        self.assertNotIn("fill", [call[0] for call in calls])  # a filled area would connect the points
        # There is one point for the current status, and at most one for each event that reports the length.
        log = (cluster.dir / "n1" / "raftd.log").read_text()
        events = re.findall(r" info (?:recovered|became_leader|following) ", log)
        self.assertIn(len([call for call in calls if call[3:] == [4, 4]]), range(3, len(events) + 2))

    def test_errors_leave_existing_files_unchanged(self):
        cluster = self.enterContext(Cluster(1))
        page = cluster.dir / "page.html"
        page.write_text(OLDER)
        for wrong in (["-f"], ["-o", "json"], ["-o", "jsonl"]):
            done = cluster.run("events", "--html", page, *wrong, check=2)
            self.assertIn("--html", done.stdout + done.stderr)
        toml = (cluster.dir / "cluster.toml").read_text()
        self.assertIn("already exists", cluster.run("events", "--html", "cluster.toml", check=7).stderr)
        self.assertEqual((cluster.dir / "cluster.toml").read_text(), toml)
        cluster.run("events", "--html", page, "n7", check=6)
        cluster.run("events", "--html", cluster.dir / "none" / "page.html", check=6)
        full = subprocess.run(["bash", "-c", "trap '' XFSZ; ulimit -f 8; exec raftctl events --html page.html"],
                              cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, text=True, check=False)
        self.assertEqual((full.returncode, full.stdout), (1, ""))
        self.assertIn("cannot write", full.stderr)
        self.assertEqual(page.read_text(), OLDER)
        cluster.run("events", "--html", page, "-n", 1, "n1")
        self.assertEqual(page.read_text()[:15], "<!doctype html>")
        self.assertEqual([file.name for file in cluster.dir.glob("page*")], ["page.html"])


@unittest.skipUnless(PROGRAM, "NOT TESTED: Raft by example in a browser (chromium-headless-shell is not installed)")
class Examples(unittest.TestCase):
    def test_every_documented_scenario_passes_and_renders(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        created = subprocess.run([ROOT / "scripts" / "pictures", "--programs", BUILD, directory], check=True, text=True,
                                 stdout=subprocess.PIPE).stdout
        browser = self.enterContext(Browser())
        browser.open(pathlib.Path(created.strip()).as_uri())
        pages = browser.run("[...document.links].map((one) => one.href)")
        self.assertEqual(len(pages), 11)
        for page in pages:
            browser.open(page)
            self.assertEqual(browser.run("events.filter((one) => one.kind === 'failed').map((one) => one.text)"), [])
            self.assertGreater(browser.run("events.filter((one) => one.kind === 'elected').length"), 0, page)
        self.assertEqual(browser.events_of("Runtime.exceptionThrown"), [])


if __name__ == "__main__":
    main()
