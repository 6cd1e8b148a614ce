"""The base class of the tests that use the dashboard in a real browser, and expressions that read the page."""

import json
import unittest
import urllib.request

from tests.harness.browser import PROGRAM, Browser

STATE = "document.getElementById('state').textContent"
RECORDS = "[...document.querySelectorAll('#records tbody tr')].map((row) => row.lastChild.textContent)"
EVENTS = "[...document.querySelectorAll('#events tr')].map((row) => row.lastChild.textContent)"
RECORD_TEXT = "document.querySelector('#record pre').textContent"
IS_OPEN = "document.getElementById('record').open"
MARKUP = "<img src=x onerror=\"document.title='owned'\">"


def node(selector):
    """Returns an expression for the first element that matches `selector`."""
    return f"document.querySelector({json.dumps(selector)})"


@unittest.skipUnless(PROGRAM, "NOT TESTED: the dashboard in a browser (chromium-headless-shell is not installed)")
class PageTest(unittest.TestCase):
    """Fails if a script of the page throws an exception."""

    def start_browser(self):
        self.browser = self.enterContext(Browser())
        self.addCleanup(lambda: self.assertEqual(self.browser.events_of("Runtime.exceptionThrown"), []))
        self.browser.set_viewport(1280, 800, "light")

    def open(self, cluster):
        self.cluster = self.enterContext(cluster)
        self.url = self.cluster.url()
        self.start_browser()
        self.browser.open(self.url + "/")
        self.browser.wait(f"{STATE} === 'demo is healthy'", "the state on the page")

    def open_link(self, fragment):
        """Loads the page anew, as a user does who has received a link."""
        self.browser.open("about:blank")
        self.browser.open(self.url + "/" + fragment)

    def reload(self):
        self.open_link(self.browser.run("location.hash"))

    def send(self, method, target, body=None):
        urllib.request.urlopen(urllib.request.Request(self.url + target, body, method=method)).close()

    def append(self, records):
        """Appends records that are given as the objects of the format `jsonl`."""
        self.send("POST", "/v1/records?format=jsonl", "".join(json.dumps(item) + "\n" for item in records).encode())

    def click(self, selector):
        self.browser.wait(f"{node(selector)}?.checkVisibility() && {node(selector)}.ariaDisabled !== 'true'", selector)
        self.browser.run(node(selector) + ".click()")

    def submit(self, **fields):
        """Fills the inputs with the given IDs, and submits their form."""
        for name, text in fields.items():
            self.browser.run(f"{node('#' + name)}.value = {json.dumps(text)}")
        self.browser.run(node("#" + name) + ".form.requestSubmit()")

    def text(self, selector):
        """Returns the visible text of an element."""
        return self.browser.run(f"{node(selector)}?.checkVisibility() ? {node(selector)}.innerText : ''")

    def wait_for_text(self, selector, text):
        self.browser.wait(f"{node(selector)}?.checkVisibility() && {node(selector)}.innerText"
                          f".includes({json.dumps(text)})", f"{text!r} in {selector}")

    def wait_for_records(self, expected):
        """Waits until the list has exactly these previews, newest first."""
        self.browser.wait(f"JSON.stringify({RECORDS}) === JSON.stringify({json.dumps(expected)})",
                          f"the records {expected}")

    def wait_for_rows(self, section, columns, expected):
        cells = f"[...document.querySelectorAll('#{section} tbody tr')].slice(0, 3).map((row) => " \
                f"{json.dumps(columns)}.map((i) => row.cells[i].textContent))"
        self.browser.wait(f"JSON.stringify({cells}) === JSON.stringify({json.dumps(expected)})", f"the rows {expected}")

    def requested_urls(self):
        return [item["request"]["url"] for item in self.browser.events_of("Network.requestWillBeSent")]
