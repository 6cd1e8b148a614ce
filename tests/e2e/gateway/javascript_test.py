"""Tests the JavaScript client in Node.js and Chromium. Most checks are in javascript/, and only get a cluster here."""

import concurrent.futures
import functools
import http.client
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import threading
import unittest

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, IMPATIENT, ROOT, TIMEOUT, Cluster, main, suspend, until
from tests.harness.tiers import long_tier

SCRIPTS = pathlib.Path(__file__).with_name("javascript")


def start(cluster):
    """Starts the cluster, and returns the URLs of its gateways."""
    return json.loads(cluster.run("start", "-o", "json").stdout)["http"]


def post(port, path, key):
    """Returns the status of a request to the payment service, or None if that is not listening."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    try:
        connection.request("POST", path, headers={"Idempotency-Key": key})
        return connection.getresponse().status
    except ConnectionRefusedError:
        return None
    finally:
        connection.close()


@unittest.skipUnless(shutil.which("node"), "NOT TESTED: the JavaScript client (requires nodejs)")
class Node(unittest.TestCase):
    def run_script(self, name, urls=(), directory=None, **environment):
        """A script also fails if it does not exit by itself, or if Node.js warns of listeners or timers."""
        done = subprocess.run(["node", SCRIPTS / name, *urls], cwd=directory, env=ENVIRONMENT | environment, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=5 * TIMEOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertNotRegex(done.stdout, r"MaxListeners|Timeout\w+Warning")

    def start_node(self, *arguments):
        process = self.enterContext(subprocess.Popen(["node", *map(str, arguments)], cwd=ROOT, text=True,
                                                     stdout=subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def test_outcomes(self):
        self.run_script("outcomes.mjs")

    def test_api(self):
        with Cluster(1, start=False) as cluster:
            self.run_script("api.mjs", start(cluster), cluster.dir)

    @long_tier
    def test_slow_links(self):
        self.run_script("slow.mjs")

    def test_faulty_proxy(self):
        with Cluster(1, start=False) as cluster:
            self.run_script("proxy.mjs", start(cluster), cluster.dir)

    @long_tier
    def test_kills_and_pauses(self):
        with Cluster(3, start=False, gateways=3, election_timeout=IMPATIENT) as cluster:
            self.run_script("crashes.mjs", start(cluster), cluster.dir)

    def test_tls_and_tokens(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            urls = start(cluster)
            for authority in "", str(cluster.dir / "tls/clients-ca.pem"):
                self.run_script("tls.mjs", urls, cluster.dir, NODE_EXTRA_CA_CERTS=authority)

    def test_the_programs_of_the_guide(self):
        cluster = self.enterContext(Cluster(1))
        blocks = re.findall(r"^```js\n(.*?)^```", (ROOT / "docs/guides/javascript.md").read_text(), re.M | re.S)
        program = re.sub(r"http://127.0.0.1:730\d", cluster.url(), "".join(blocks))
        process = self.start_node("--input-type=module", "--eval", program)

        until(lambda: process.poll() is not None or re.search(r'"position": ?2', cluster.run(
            "cursor", "list", "--topic", "news", "-o", "json", check=False).stdout), "the consumer has saved")
        process.terminate()
        self.assertEqual((process.communicate(timeout=TIMEOUT)[0], process.returncode), ("1 hello\nsending hello\n", 0))
        self.assertEqual([data for _, data in cluster.records("n1")], ["hello", "paid", "-5", "+5"])

    def test_two_payment_services_neither_overdraw_nor_book_twice(self):
        self.assertLessEqual(len((ROOT / "examples/payments.mjs").read_text().splitlines()), 45)
        cluster, ports = self.enterContext(Cluster(1)), (BASE_PORT + 298, BASE_PORT + 299)
        cluster.run("topic", "create", "payments")
        for port in ports:
            self.start_node("examples/payments.mjs", port, cluster.url())
            self.assertEqual(until(lambda: post(port, "/ann?cents=50", "deposit"), "the service listens"), 200)
        self.assertEqual(post(ports[0], "/ann?cents=60", "deposit"), 422)

        # Both services get each of the payments at once.
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            statuses = list(pool.map(lambda n: post(ports[n % 2], "/ann?cents=-10", f"p{n // 2}"), range(16)))
        booked = [json.loads(data)["id"] for _, data in cluster.records("n1")]
        self.assertEqual((len(booked), len(set(booked))), (6, 6))
        self.assertEqual(statuses, [200 if f"p{n // 2}" in booked else 402 for n in range(16)])


class Files(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@unittest.skipUnless(PROGRAM, "NOT TESTED: the JavaScript client in a browser (requires chromium-headless-shell)")
class Chromium(unittest.TestCase):
    def test_a_page_of_another_origin_fails_over(self):
        site = f"http://127.0.0.1:{BASE_PORT + 299}"
        cluster = self.enterContext(Cluster(3, start=False, gateways=3))
        for name in cluster.names:
            (cluster.dir / name / "gateway.toml").write_text(f'format = 1\norigins = ["{site}"]\n')
        urls = start(cluster)

        handler = functools.partial(Files, directory=ROOT / "client/javascript")
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", BASE_PORT + 299), handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        browser = self.enterContext(Browser())
        browser.open(site + "/")
        browser.run(f"""import("./index.js").then(({{ Log }}) => {{
            window.log = new Log({urls}, {{ timeoutMs: {TIMEOUT * 1000} }});
            window.seen = [];
            window.running = log.consume("page", (record) => seen.push(record.data[0]), {{ topic: "feed" }});
        }})""")

        def append_and_receive(number):
            position = browser.run(f"""log.append(Uint8Array.of({255 - number}), {{ topic: "feed", key: "k" }})
                .then((committed) => committed.firstPosition)""")
            self.assertEqual(position, number)
            browser.wait(f"seen.length >= {number}", f"record {number}")

        first, second = (int((cluster.dir / name / "raftgate.pid").read_text()) for name in ("n1", "n2"))
        append_and_receive(1)
        suspend(first)
        self.addCleanup(os.kill, first, signal.SIGCONT)
        append_and_receive(2)
        os.kill(second, signal.SIGKILL)
        append_and_receive(3)

        self.assertEqual(browser.run("log.get('end', { topic: 'feed', key: 'k' }).then(({ lsn }) => lsn)"), 3)
        self.assertEqual(browser.run("log.append('x', { expectLsn: 1 }).catch(({ details }) => details.nextLsn)"), 4)
        self.assertEqual(browser.run("log.close().then(() => running).then(() => [seen, log.cluster])"),
                         [[254, 253, 252], cluster.status()["cluster_id"][:8]])


if __name__ == "__main__":
    main()
