"""Tests the HTML timeline of `raftsim --html` in a headless browser."""

import pathlib
import subprocess
import tempfile
import unittest

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import BUILD, ROOT, main
from tests.harness.tiers import long_tier

DRAWN = "new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))"
LIST = "[...document.querySelectorAll('#events li')].map((one) => one.textContent)"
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

    @long_tier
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

    @long_tier
    def test_shows_logs_at_selected_time(self):
        browser = self.browser
        browser.run("""[...document.querySelectorAll('#events button')]
            .find((one) => one.textContent.includes(' becomes the leader of term 2')).click()""")
        browser.run(DRAWN)
        terms = browser.wait("[...document.querySelectorAll('#logs i')].map((one) => one.textContent).join('')", "logs")
        self.assertRegex(terms, "^[·1]+12[·1]*$")  # only the new leader has an entry of term 2


@long_tier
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
