"""Tests the HTTP API without the client library: while the leader and the gateway are killed, with each invalid request
that docs/reference/http.md lists, and with raw sockets for requests that an HTTP library refuses to send."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import threading
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, running, until
from tests.harness.tiers import fast_tier

BATCHES = 150


class Gateway:
    """A minimal HTTP client for the gateway of n1."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.address = next(line.split('"')[1] for line in (cluster.dir / "cluster.toml").read_text().splitlines()
                            if line.startswith("http = "))

    def request(self, method, path, body=None, headers=None):
        """Sends one request on a new connection and returns (status, headers, body)."""
        host, port = self.address.split(":")
        connection = http.client.HTTPConnection(host, int(port), timeout=TIMEOUT)
        try:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.headers, response.read()
        finally:
            connection.close()

    def json(self, method, path, body=None, headers=None):
        status, _, text = self.request(method, path, body, headers)
        return status, json.loads(text)

    def raw(self, data):
        """Sends `data` verbatim and returns all bytes received until the gateway closes the connection."""
        host, port = self.address.split(":")
        with socket.create_connection((host, int(port)), timeout=TIMEOUT) as connection:
            connection.sendall(data)
            text = b""
            while chunk := connection.recv(65536):
                text += chunk
        return text

    def pid(self):
        return int((self.cluster.dir / "n1" / "raftgate.pid").read_text())

    def kill(self):
        pid = self.pid()
        os.kill(pid, signal.SIGKILL)
        until(lambda: not running(pid), "the gateway to exit")


class Follower(threading.Thread):
    """Reads the event stream of all records. Reconnects with the ID of the last event, as a browser does."""

    def __init__(self, gateway, wanted):
        super().__init__(daemon=True)
        self.gateway, self.expected = gateway, wanted
        self.records, self.last_id, self.connections = [], None, 0
        self.stopping = threading.Event()

    def run(self):
        while len(self.records) < self.expected and not self.stopping.is_set():
            with contextlib.suppress(OSError, http.client.HTTPException):
                self._read()

    def _read(self):
        host, port = self.gateway.address.split(":")
        headers = {"Accept": "text/event-stream"}
        if self.last_id:
            headers["Last-Event-ID"] = self.last_id
        with contextlib.closing(http.client.HTTPConnection(host, int(port), timeout=TIMEOUT)) as connection:
            connection.request("GET", "/v1/records?from=first", headers=headers)
            with connection.getresponse() as response:
                self._read_events(response)

    def _read_events(self, response):
        self.connections += response.status == 200
        last_id = None
        for line in response:
            if line.startswith(b"id: "):
                last_id = line[4:].strip().decode()
            elif line.startswith(b"data: "):
                record = json.loads(line[6:])
                self.records.append((record["lsn"], record["data"]))
                self.last_id = last_id
                if len(self.records) >= self.expected:
                    return


class ExactlyOnce(unittest.TestCase):
    @fast_tier
    def test_batches_commit_once_despite_kills(self):
        """Retries each numbered batch until it is acknowledged, and alternately kills the gateway and the leader."""
        with Cluster(3) as cluster:
            gateway = Gateway(cluster)
            follower = Follower(gateway, BATCHES)
            follower.start()
            _, producer = gateway.json("POST", "/v1/producers?name=job")
            attempts = repeated = 0
            for sequence in range(1, BATCHES + 1):
                if sequence % 50 == 25:
                    self.kill_soon(gateway.kill)
                if sequence % 50 == 0:
                    leader = cluster.wait_leader()
                    self.kill_soon(lambda name=leader: cluster.kill(name))
                path = (f"/v1/records?producer={producer['id']}&key={producer['key']}&epoch={producer['epoch']}"
                        f"&sequence={sequence}")

                def sent():
                    nonlocal attempts
                    attempts += 1
                    with contextlib.suppress(OSError, http.client.HTTPException):
                        status, response = gateway.json("POST", path, f"record {sequence}")
                        if status == 200:
                            return response
                        self.assertIn(status, (429, 503, 504), response)
                        return None
                    cluster.run("start", check=False)  # restarts the killed processes
                    return None

                repeated += until(sent, f"a response to batch {sequence}").get("repeated", False)
            cluster.run("start")
            cluster.run("wait", "healthy")
            expected = [(lsn, f"record {lsn}") for lsn in range(1, BATCHES + 1)]
            for name in cluster.names:
                self.assertEqual(cluster.records(name), expected)
            until(lambda: len(follower.records) >= BATCHES, "all records in the stream")
            self.assertEqual(follower.records, expected)
            self.assertGreater(follower.connections, 1)
            print(f"{attempts} requests for {BATCHES} batches, {repeated} repeated, {follower.connections} connections")

    @staticmethod
    def kill_soon(kill):
        threading.Thread(target=kill, daemon=True).start()


class BadInput(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1)
        cls.cluster.__enter__()
        cls.gateway = Gateway(cls.cluster)
        cls.gateway.request("POST", "/v1/records", "one")

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def refused(self, expected, code, method, path, body=None, headers=None):
        status, response = self.gateway.json(method, path, body, headers)
        self.assertEqual((status, response["error"]["code"]), (expected, code), response)
        return response["error"]

    @fast_tier
    def test_invalid_requests_return_documented_status(self):
        self.assertIn("/v1/records", self.refused(404, "not_found", "GET", "/v1/recrods")["hint"])
        self.refused(400, "bad_input", "GET", "/v1/records?from=abc")
        self.refused(405, "bad_input", "DELETE", "/v1/records")
        self.assertEqual(self.refused(412, "condition_failed", "POST", "/v1/records?expect_lsn=9", "x")["next_lsn"], 2)
        self.assertEqual(self.refused(416, "beyond_end", "GET", "/v1/records/9")["last_lsn"], 1)
        _, producer = self.gateway.json("POST", "/v1/producers")
        key = f"epoch=1&key={producer['key']}"
        self.assertEqual(self.gateway.request("DELETE", f"/v1/producers/{producer['id']}?{key}")[0], 204)
        self.refused(409, "expired", "POST", f"/v1/records?producer={producer['id']}&{key}&sequence=1", "x")
        self.refused(415, "unsupported_header", "POST", "/v1/records", "x", {"Content-Encoding": "gzip"})
        self.refused(409, "wrong_cluster", "GET", "/v1/records",
                     headers={"Accept": "text/event-stream", "Last-Event-ID": "00000000-1"})
        self.refused(421, "denied", "GET", "/v1/records", headers={"Host": "example.org"})
        self.refused(403, "denied", "POST", "/v1/records", "x", {"Origin": "https://example.org"})
        large = "x" * (1 << 20) + "x"
        self.refused(413, "too_large", "POST", "/v1/records", large)
        lines = "\n".join(["a"] * 16 + [large])
        self.assertEqual(self.refused(413, "too_large", "POST", "/v1/records?format=lines", lines)["record"], 17)
        self.assertEqual(self.cluster.records("n1"), [(1, "one")])

    def test_malformed_http_closes_connection(self):
        headers = b"POST /v1/records HTTP/1.1\r\nHost: localhost\r\n"
        for status, data in ((431, headers + b"X: " + b"x" * 9000 + b"\r\n\r\n"),
                             (400, headers + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
                             (400, headers + b"Transfer-Encoding: chunked\r\n\r\nzz\r\n"),
                             (400, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n"),
                             (400, b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n")):
            response = self.gateway.raw(data)
            self.assertEqual(response.split()[1], str(status).encode(), response)

    def test_a_connection_with_an_unread_body_is_not_reused(self):
        smuggled = b"POST /v1/records HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx"
        headers = b"POST /v1/unknown HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % len(smuggled)
        response = self.gateway.raw(headers + smuggled)
        self.assertEqual(response.count(b"HTTP/1.1 "), 1, response)
        self.assertIn(b"Connection: close", response)

    @fast_tier
    def test_trimmed_record_returns_410(self):
        with Cluster(1) as cluster:
            gateway = Gateway(cluster)
            for _ in range(3):
                gateway.request("POST", "/v1/records", "x")
            cluster.run("trim", "--before", 3, "--yes")
            status, response = gateway.json("GET", "/v1/records/1")
            self.assertEqual((status, response["error"]["first_lsn"]), (410, 3))


class Lifecycle(unittest.TestCase):
    @fast_tier
    def test_starts_and_stops_with_cluster(self):
        with Cluster(1, start=False) as cluster:
            gateway = Gateway(cluster)
            self.assertIn(f"also over HTTP: http://{gateway.address}\n", cluster.run("start").stderr)
            self.assertIn(f"gateways up: http://{gateway.address}\n", cluster.run("status").stdout)
            first = gateway.pid()
            cluster.run("restart")
            self.assertNotEqual(gateway.pid(), first)
            self.assertEqual(gateway.request("GET", "/readyz")[0], 200)
            cluster.kill("n1")
            until(lambda: gateway.request("GET", "/readyz")[0] == 503, "a failed readiness check")
            self.assertEqual(gateway.request("GET", "/healthz")[0], 200)
            second = gateway.pid()
            cluster.run("stop")
            self.assertFalse(running(second))
            cluster.run("start")
            third = gateway.pid()
            cluster.kill("n1")
            cluster.run("destroy", "--yes")
            self.assertFalse(running(third))
            self.assertFalse(cluster.dir.exists())

    @unittest.skipUnless(shutil.which("curl"), "NOT TESTED: curl (it is not installed)")
    def test_sends_100_continue_to_curl(self):
        """Without a 100 Continue response, curl waits one second before it sends a large body."""
        with Cluster(1) as cluster:
            url = f"http://{Gateway(cluster).address}/v1/records?format=lines"
            done = subprocess.run(["curl", "-sv", "--data-binary", "@-", url],
                                  input="\n" * (2 << 20), text=True, capture_output=True, timeout=TIMEOUT, check=True)
        self.assertIn("100 Continue", done.stderr)
        self.assertEqual(json.loads(done.stdout)["count"], 2 << 20)

    def test_port_in_use_fails_the_start(self):
        with Cluster(1, start=False) as cluster:
            host, port = Gateway(cluster).address.split(":")
            with socket.create_server((host, int(port))):
                started = cluster.run("start", check=10).stderr
                again = cluster.run("start", "--wait", "none", "-o", "json", check=10).stdout
            self.assertEqual(json.loads(again)["http"], [])
            self.assertIn("Address already in use", started)
            self.assertIn("raftctl member set n1 --http HOST:PORT", started)
            self.assertRegex(started, "degraded: .*n1's gateway is down")

    def test_start_moves_gateway_to_new_address(self):
        with Cluster(1) as cluster:
            gateway = Gateway(cluster)
            host, port = gateway.address.split(":")
            file = cluster.dir / "cluster.toml"
            file.write_text(file.read_text().replace(gateway.address, f"{host}:{int(port) + 1}"))
            self.assertIn(": down, ", cluster.run("status").stdout)
            cluster.run("start")
            self.assertEqual(Gateway(cluster).request("GET", "/readyz")[0], 200)
            with self.assertRaises(ConnectionRefusedError):
                gateway.request("GET", "/readyz")

    def test_apply_moves_and_stops_gateways_to_match_file(self):
        with Cluster(3) as cluster:
            gateway = Gateway(cluster)
            host, port = gateway.address.split(":")
            file = cluster.dir / "cluster.toml"
            text = file.read_text()
            cluster.run("stop", "n2")
            file.write_text(text.replace(gateway.address, f"{host}:{int(port) + 1}"))
            self.assertIn("also over HTTP", cluster.run("member", "apply").stderr)
            self.assertEqual(Gateway(cluster).request("GET", "/healthz")[0], 200)
            self.assertFalse(cluster.alive("n2"))
            pid = Gateway(cluster).pid()
            file.write_text(text.replace(f'http = "{gateway.address}"\n', ""))
            cluster.run("member", "apply", "--yes")
            until(lambda: not running(pid), "the gateway that was removed from cluster.toml to exit")

    def test_exits_when_directory_is_removed(self):
        with Cluster(1) as cluster:
            pid = Gateway(cluster).pid()
            cluster.kill("n1")
            shutil.rmtree(cluster.dir)
            until(lambda: not running(pid), "the gateway to exit after its directory was removed")

    def test_membership_change_keeps_gateway_address(self):
        with Cluster(2) as cluster:
            gateway = Gateway(cluster)
            cluster.run("member", "add", "n3", "--local")
            self.assertEqual(Gateway(cluster).address, gateway.address)
            self.assertIn(f'http = "{gateway.address}"', cluster.run("member", "list", "--toml").stdout)
            cluster.names.append("n3")

    def test_validates_command_line(self):
        def gateway(*arguments):
            done = subprocess.run(["raftgate", *arguments], env=ENVIRONMENT, text=True, capture_output=True,
                                  timeout=TIMEOUT, check=False)
            return done.returncode, done.stdout + done.stderr
        self.assertEqual(gateway("--help")[0], 0)
        self.assertRegex(gateway("--version")[1], r"^raftgate \d+\.\d+\.\d+(-dev)?\n$")
        for code, text, arguments in ((2, "unknown argument --lisen", ["--lisen=1"]),
                                      (2, "--listen needs a value", ["--listen"]),
                                      (2, "one of --config, --cluster and --endpoint", ["--listen", "127.0.0.1:0"]),
                                      (2, "is not a valid HOST:PORT address",
                                       ["--endpoint", "a:1", "--listen", "7301"]),
                                      (9, "is reachable from other machines",
                                       ["--endpoint", "a:1", "--listen", "0.0.0.0:1"]),
                                      (6, "/nowhere", ["--cluster", "/nowhere", "--listen", "127.0.0.1:0"])):
            result = gateway(*arguments)
            self.assertEqual(result[0], code, result)
            self.assertIn(text, result[1])


if __name__ == "__main__":
    raftctl("version")
    main()
