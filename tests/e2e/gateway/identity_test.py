"""Tests that no other cluster, such as a restored copy, gets the addresses or the requests of a cluster's clients."""

import asyncio
import concurrent.futures
import contextlib
import http.client
import http.server
import json
import re
import socket
import subprocess
import sys
import threading
import unittest

from client.python import raftd
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.tiers import long_tier


def ask_gateway(url, method, target, headers=None, body=None):
    """Returns the status, the Raftd-Cluster header and the body of the response."""
    with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=TIMEOUT)) as connection:
        connection.request(method, target, body, headers or {})
        response = connection.getresponse()
        return response.status, response.headers["Raftd-Cluster"], response.read()


class DefaultPorts(unittest.TestCase):
    def test_a_new_cluster_gets_no_port_of_another(self):
        def create(*words):
            """Returns the peer ports and the messages. The leading flag keeps the harness from adding --base-port."""
            done = raftctl("-o", "json", *words, cwd=work)
            members = json.loads(done.stdout)["members"]
            return [int(member["peer"].rpartition(":")[2]) for member in members], done.stderr

        work = self.enterContext(Cluster(1, start=False)).work
        for parent in "bcd":
            (work / parent).mkdir()
        original, _ = create("init", "srv/prod", "--nodes", 2)
        production = ("--cluster", work / "srv/prod")
        raftctl(*production, "start")
        raftctl(*production, "append", "one")
        raftctl(*production, "snapshot", "save", work / "b.tar")
        raftctl(*production, "stop", "n1", "--kill")
        self.assertGreater(create("init", "a/other", "--nodes", 1)[0][0], original[-1])

        # Only the backup knows the ports of a cluster that is stopped and in another directory.
        raftctl(*production, "stop")
        ports, messages = create("snapshot", "restore", "b.tar", "b/copy", "--nodes", 1)
        self.assertGreater(ports[0], original[-1])
        self.assertRegex(messages, "the ports have changed.*--base-port")
        ports, messages = create("snapshot", "restore", "b.tar", "c/copy", "--base-port", original[0])
        self.assertEqual(ports, original)
        self.assertNotIn("ports have changed", messages)

        # A recovery keeps the ports, even if they are not the first free ones.
        later, _ = create("init", "srv/later", "--nodes", 1)
        raftctl("--cluster", work / "srv/later", "start")
        raftctl("--cluster", work / "srv/later", "append", "one")
        raftctl("--cluster", work / "srv/later", "stop")
        recover = ("recover", "--force-new-cluster", "srv/later/n1/data", "--into", "d/new", "--nodes", 1, "--yes")
        self.assertEqual(create(*recover)[0], later)


class Relay(http.server.BaseHTTPRequestHandler):
    """Forwards requests to `server.target`. Omits Raftd-Cluster in both directions if `server.hides_cluster` is set,
    and does not respond to a health check before `server.is_released` is set."""

    def forward(self):
        server = self.server
        server.paths.append(self.path)
        if self.path == "/healthz":
            server.is_released.wait()
        stated = {} if server.hides_cluster else {k: v for k, v in self.headers.items() if k == "Raftd-Cluster"}
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))) or None
        status, cluster, content = ask_gateway(server.target, self.command, self.path, stated, body)
        with contextlib.suppress(ConnectionError):
            self.send_response(status)
            if not server.hides_cluster:
                self.send_header("Raftd-Cluster", cluster)
            self.end_headers()
            self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = forward

    def log_message(self, *_):
        pass


class Copy(unittest.TestCase):
    """Runs a cluster and a restored copy of it. No test may change the copy."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cluster = cls.enterClassContext(Cluster(1))
        cluster.run("append", "--topic", "orders", "placed")
        cluster.run("snapshot", "save", "../backup.tar")
        cluster.run("snapshot", "restore", "../backup.tar", "../copy")
        cls.copy = ("--cluster", cluster.work / "copy")
        [cls.copy_url] = json.loads(raftctl(*cls.copy, "start", "-o", "json").stdout)["http"]
        cls.url, cls.own_id = cluster.url(), cluster.status()["cluster_id"]
        cls.copy_id = json.loads(raftctl(*cls.copy, "status", "-o", "json").stdout)["cluster_id"]
        cls.endpoint, cls.copy_endpoint = (f"127.0.0.1:{BASE_PORT + offset}" for offset in (100, 170))

    def tearDown(self):
        self.assertEqual(raftctl(*self.copy, "tail", "-n", "all").stdout, "placed\n")
        topics = json.loads(ask_gateway(self.copy_url, "GET", "/v1/topics")[2])["topics"]
        self.assertEqual([topic["name"] for topic in topics], ["orders"])

    def relay(self, target, hides_cluster=False, is_late=False):
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Relay))
        server.socket.listen(64)  # With the default backlog of 5, a burst of connections makes the relay look dead.
        server.target, server.hides_cluster, server.paths = target, hides_cluster, []
        server.url, server.is_released = f"http://127.0.0.1:{server.server_port}", threading.Event()
        if not is_late:
            server.is_released.set()
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.shutdown)
        self.addCleanup(server.is_released.set)
        return server

    def assert_wrong_cluster(self, action, message):
        with self.assertRaisesRegex(raftd.Refused, message) as caught:
            action()
        self.assertEqual(caught.exception.code, "wrong_cluster")

    def test_every_route_names_and_checks_the_cluster(self):
        paths = json.loads(ask_gateway(self.copy_url, "GET", "/openapi.json")[2])["paths"]
        routes = [(method.upper(), re.sub(r"\{\w+\}", "1", path)) for path in paths for method in paths[path]]
        self.assertGreater(len(routes), 30)
        for method, path in routes:
            status, cluster, body = ask_gateway(self.copy_url, method, path, {"Raftd-Cluster": self.own_id[:8]})
            self.assertEqual((status, cluster), (409, self.copy_id[:8]), (method, path))
            self.assertEqual(json.loads(body)["error"]["code"], "wrong_cluster")

        for stated, status in ((self.own_id, 200), (self.own_id[:8].upper(), 200), (self.own_id[:7], 409), ("", 409),
                               (self.own_id[:8] + self.copy_id[8:], 409)):
            self.assertEqual(ask_gateway(self.url, "POST", "/v1/records", {"Raftd-Cluster": stated}, b"x")[:2],
                             (status, self.own_id[:8]), stated)
        for path, status in (("/healthz", 200), ("/v1/status", 200), ("/v1/records", 200), ("/missing", 404)):
            self.assertEqual(ask_gateway(self.url, "GET", path)[:2], (status, self.own_id[:8]), path)

    def test_clients_fail_if_their_addresses_disagree_and_skip_others_if_they_have_an_id(self):
        async def append_async(*urls, **options):
            async with raftd.AsyncLog(*urls, **options) as log:
                return await log.append("async")

        urls = (self.copy_url, self.copy_url, self.url)  # The copy has the majority.
        both = f"{self.copy_id[:8]}.*{self.own_id[:8]}"
        with raftd.Log(*urls) as log:
            for action in (lambda: log.append("x"), lambda: log.create_topic("new"), lambda: next(log.tail(1))):
                self.assert_wrong_cluster(action, both)
        self.assert_wrong_cluster(lambda: asyncio.run(append_async(*urls)), both)

        with raftd.Log(self.copy_url, cluster=self.own_id) as log:
            self.assert_wrong_cluster(lambda: log.create_topic("new"), both)
        for action in (lambda log: log.create_topic("new"), lambda log: log.append("x"), lambda log: next(log.tail(1))):
            with raftd.Log(*urls, cluster=self.own_id.upper()) as log:
                action(log)
        asyncio.run(append_async(*urls, cluster=self.own_id))

        endpoints = ("--endpoint", self.copy_endpoint, "--endpoint", self.endpoint)
        for command in (("append", "x"), ("status",), ("snapshot", "save", "other.tar"), ("topic", "create", "new")):
            self.assertRegex(raftctl(*endpoints, *command, cwd=self.cluster.work, check=7).stderr, both)
        raftctl(*endpoints, "--cluster", self.cluster.dir, "append", "by raftctl")
        self.assertEqual(self.cluster.run("tail", "-n", 3).stdout, "x\nasync\nby raftctl\n")

        command = ["raftgate", "--endpoint", f"{self.copy_endpoint},{self.endpoint}", "--listen", "127.0.0.1:0"]
        done = subprocess.run(command, env=ENVIRONMENT, text=True, capture_output=True, timeout=TIMEOUT, check=False)
        self.assertNotEqual(done.returncode, 0)
        self.assertRegex(done.stderr, both)

    @long_tier
    def test_a_log_compares_once_and_only_several_urls(self):
        first, second = self.relay(self.url), self.relay(self.url)
        for urls, options in (([first.url], {}), ([first.url, second.url], {"cluster": self.own_id})):
            with raftd.Log(*urls, **options) as log:
                log.append("x")
        self.assertEqual((first.paths.count("/healthz"), second.paths), (0, []))

        with raftd.Log(first.url, second.url) as log, concurrent.futures.ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda _: log.status(), range(16)))
        self.assertEqual(second.paths, ["/healthz"])

    @long_tier
    def test_a_late_gateway_is_checked_before_it_is_used(self):
        late, own = self.relay(self.copy_url, is_late=True), self.relay(self.url)
        with raftd.Log(late.url, own.url, timeout=4) as log:
            log.append("x")
            late.is_released.set()
            own.shutdown(), own.server_close()
            with self.assertRaises(raftd.Refused):
                log.create_topic("late")
        self.assertIn("/v1/topics/late", late.paths)

    @long_tier
    def test_a_response_without_an_id_counts_as_silence(self):
        first, second = (self.relay(self.url, hides_cluster=True) for _ in range(2))
        for urls in ((first.url, second.url), (first.url, self.url)):
            with raftd.Log(*urls) as log:
                log.status(), log.status()
                self.assertEqual(log.append("x").count, 1)
        self.assertEqual(second.paths, ["/healthz"])

    @long_tier
    def test_a_standalone_gateway_without_a_cluster_executes_no_request_that_states_one(self):
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        for endpoints, expected in (("", (503, None)), (f",{self.endpoint}", (200, self.own_id[:8]))):
            url = f"http://127.0.0.1:{BASE_PORT + 290}"
            command = ["raftgate", "--endpoint", f"127.0.0.1:{silent.getsockname()[1]}{endpoints}", "--listen", url[7:]]

            def responds(url=url, expected=expected):
                with contextlib.suppress(ConnectionError):
                    response = ask_gateway(url, "PUT", "/v1/topics/orders", {"Raftd-Cluster": self.own_id})
                    return response[:2] == expected

            with subprocess.Popen(command, env=ENVIRONMENT, stderr=subprocess.DEVNULL) as gateway:
                try:
                    until(responds, f"the response {expected}")
                finally:
                    gateway.kill()

    @long_tier
    def test_the_report_of_the_orders_recipe_refuses_a_copy(self):
        def report(url):
            return subprocess.run([sys.executable, ROOT / "examples/event_sourcing.py", url, "report", "report.db"],
                                  cwd=self.cluster.work, env={**ENVIRONMENT, "PYTHONPATH": ROOT / "client/python"},
                                  text=True, capture_output=True, timeout=TIMEOUT, check=False)

        self.assertEqual(report(self.url).stdout, "placed 1\n")
        self.assertIn(f"serves cluster {self.copy_id[:8]}", report(self.copy_url).stderr)
        self.assertEqual(report(self.url).stdout, "placed 1\n")


if __name__ == "__main__":
    main()
