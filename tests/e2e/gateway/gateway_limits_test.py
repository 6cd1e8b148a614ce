"""Tests gateway.toml, and that a real gateway stays available and within its memory limit under hostile clients."""

import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import re
import resource
import selectors
import shutil
import signal
import socket
import ssl
import subprocess
import unittest

from tests.harness.authority import requires_openssl, unfinished_handshake
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, is_sanitized, main, suspend, until
from tests.harness.tiers import long_tier

MIB = 1 << 20
ADDRESS = ("127.0.0.1", BASE_PORT + 200)


class GatewayCase(unittest.TestCase):
    def start(self, settings=None, tls=False, is_admin=False):
        self.cluster = self.enterContext(Cluster(1, start=False, flags=["--tls"] if tls else []))
        self.node = self.cluster.dir / "n1"
        if settings:
            (self.node / "gateway.toml").write_text("format = 1\n" + settings)
        if is_admin:
            self.cluster.run("tls", "gateway", "n1", "--permissions", "admin")
        # The gateway must keep its lease, and therefore accept tokens, while a test pauses the member.
        self.cluster.configure("n1", "raft", election_timeout="60s")
        self.cluster.run("start")
        self.tls = ssl.create_default_context(cafile=self.node / "tls/clients-ca.pem") if tls else None

    def token(self, name, permissions="append+read"):
        token = self.cluster.run("token", "create", name, "--permissions", permissions).stdout.strip()
        return {"Authorization": f"Bearer {token}"}

    def connect(self):
        connection = (http.client.HTTPSConnection(*ADDRESS, timeout=TIMEOUT, context=self.tls) if self.tls
                      else http.client.HTTPConnection(*ADDRESS, timeout=TIMEOUT))
        self.addCleanup(connection.close)
        return connection

    def request(self, method, path, body=None, headers=None, connection=None):
        connection = connection or self.connect()
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read()

    def send(self, data):
        """Sends `data` on a new connection that has a small receive buffer."""
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.settimeout(TIMEOUT)
        connection.connect(ADDRESS)
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_hostname=ADDRESS[0])
        self.enterContext(connection).sendall(data)
        return connection

    def assert_peak_memory_below(self, limit):
        process = pathlib.Path("/proc", (self.node / "raftgate.pid").read_text().strip())
        if is_sanitized(process):
            self.skipTest("NOT TESTED: the gateway's memory limit (a sanitizer multiplies memory use)")
        peak = int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) << 10
        print(f"peak memory: {peak // MIB} MiB")
        self.assertLess(peak, limit)


class Settings(GatewayCase):
    def test_invalid_settings_are_reported_with_their_position(self):
        with Cluster(1, start=False) as cluster:
            file = cluster.work / "gateway.toml"
            for text, message in (('host = ["a"]', "2:1: host: unknown setting; did you mean hosts?"),
                                  ('origins = ["*"]', "2:11: origins: expected a list"),
                                  ('memory_bytes_max = "1MiB"', 'from "128MiB"'),
                                  ("connections_max = 4096", "memory_bytes_max to be at least 512MiB"),
                                  ("body_timeout = 5", "expected a duration"),
                                  ('key = "a"', "certificate: missing"),
                                  ('key = "a"\ncertificate = "b"', "requires a cluster with TLS")):
                file.write_text(f"format = 1\n{text}\n")
                done = subprocess.run(["raftgate", "--cluster", cluster.dir, "--listen", "127.0.0.1:0", "--settings",
                                       file], env=ENVIRONMENT, text=True, capture_output=True, timeout=TIMEOUT)
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertIn(message, done.stderr)

    def test_quotas_apply_to_each_token(self):
        self.start("caller_streams_max = 1\nconnections_max = 16\n", tls=True)
        alice, bob = self.token("alice"), self.token("bob")

        def stream_status(caller):
            connection = self.connect()
            connection.request("GET", "/v1/records?follow", headers=caller)
            return connection.getresponse().status

        self.assertEqual([stream_status(caller) for caller in (alice, alice, bob)], [200, 429, 200])
        for _ in range(20):
            self.assertEqual(self.request("GET", "/healthz")[0], 200)
        self.assertRegex(self.request("GET", "/metrics", headers=bob)[1], rb'rejections_total\{reason="evicted"\} \d')
        until(lambda: "rejected reason=429 peer=127.0.0.1 caller=alice" in (self.node / "raftgate.log").read_text(),
              "the rejection in the log")

    @long_tier
    @unittest.skipUnless(shutil.which("openssl"), "NOT TESTED: a certificate from another CA (openssl is missing)")
    def test_serves_and_reloads_certificate_from_another_ca(self):
        self.start(tls=True)
        token = self.token("alice")

        def issue(name, issuer=None, key=("ec", "-pkeyopt", "ec_paramgen_curve:P-256")):
            signer = ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"] if issuer else []
            subprocess.run(["openssl", "req", "-x509", "-nodes", "-newkey", *key, "-keyout", f"{name}.key", "-out",
                            f"{name}.pem", "-subj", f"/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1",
                            "-addext", "keyUsage=keyCertSign,digitalSignature", *signer],
                           cwd=self.node, check=True, capture_output=True)
            return (self.node / f"{name}.pem").read_text()

        issue("root")
        intermediate = issue("intermediate", "root")
        (self.node / "chain.pem").write_text(issue("server", "intermediate", ["rsa:2048"]) + intermediate)
        (self.node / "gateway.toml").write_text('format = 1\ncertificate = "chain.pem"\nkey = "server.key"\n')
        self.cluster.run("restart")
        self.tls = ssl.create_default_context(cafile=self.node / "root.pem")
        self.assertEqual(self.request("POST", "/v1/records", "x", token)[0], 200)
        self.assertEqual(self.request("POST", "/v1/records", "x")[0], 401)

        renewed = issue("server", "intermediate")  # the new key does not match chain.pem yet
        until(lambda: "reload_failed" in (self.node / "raftgate.log").read_text(), "the mismatch in the log")
        self.assertEqual(self.request("GET", "/healthz")[0], 200)
        (self.node / "chain.pem").write_text(renewed + intermediate)
        until(lambda: ssl.get_server_certificate(ADDRESS) == renewed, "the renewed certificate")
        self.cluster.run("tls", "client", "bob", "--permissions", "read")
        self.tls.load_cert_chain(*(self.cluster.dir / "bob-tls" / name for name in ("client.pem", "client.key")))
        self.assertEqual(self.request("GET", "/v1/records/1"), (200, b"x"))


@long_tier
class PausedGateway(GatewayCase):
    def test_changes_of_clients_that_have_gone_are_not_executed(self):
        self.start()
        self.assertEqual(self.request("POST", "/v1/records?topic=t&format=lines", "a\nb\nc\n")[0], 200)
        self.assertLess(self.request("PUT", "/v1/cursors/c?lsn=3")[0], 300)
        pid = int((self.node / "raftgate.pid").read_text().split()[0])
        suspend(pid)
        try:
            clients = [self.send(f"{line} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
                       for line in ["PUT /v1/cursors/c?lsn=1", "DELETE /v1/cursors/c", "DELETE /v1/topics/t",
                                    "GET /v1/cursors/c"]]
            for client in clients:
                client.shutdown(socket.SHUT_WR)  # looks like a close, but lets the test see the outcome
        finally:
            os.kill(pid, signal.SIGCONT)
        self.assertEqual([client.recv(12)[9:] for client in clients], [b"424", b"424", b"424", b"200"])
        self.assertEqual(json.loads(self.request("GET", "/v1/cursors/c")[1])["lsn"], 3)
        self.assertEqual(self.request("GET", "/v1/topics/t")[0], 200)


class Flood(contextlib.ExitStack):
    """Sends HTTPS requests with nearly the largest allowed headers, taking turns among callers and addresses."""

    def __init__(self, tls, credentials):
        super().__init__()
        self.tls = tls
        self.callers = itertools.cycle(enumerate(credentials, start=2))
        self.unsent = self.enter_context(selectors.DefaultSelector())

    def connect(self):
        """Returns a connection of the next caller, and the headers that authenticate the caller."""
        host, headers = next(self.callers)
        connection = self.enter_context(socket.socket())
        # Small buffers and segments keep the kernel from absorbing the data that the gateway has to hold.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32768)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.settimeout(TIMEOUT)
        connection.bind((f"127.0.0.{host}", 0))
        connection.connect(ADDRESS)
        connection = self.enter_context(self.tls.wrap_socket(connection, server_hostname=ADDRESS[0]))
        return connection, "Host: localhost\r\n" + "".join(f"{name}: {value}\r\n" for name, value in headers.items())

    def send(self, request, body=b"", missing_bytes=0, headers="", end="\r\n"):
        """Starts a request whose body lacks `missing_bytes`, and returns its connection."""
        connection, caller = self.connect()
        padding = "".join(f"X-{i:03}: {'x' * 55}\r\n" for i in range(120))
        connection.sendall(f"{request} HTTP/1.1\r\n{caller}{headers}{padding}"
                           f"Content-Length: {len(body) + missing_bytes}\r\n{end}".encode())
        if body:
            connection.setblocking(False)
            self.unsent.register(connection, selectors.EVENT_WRITE, memoryview(body))
        return connection

    def push(self):
        """Sends the bodies until the gateway stops accepting data."""
        while ready := self.unsent.select(0.2):
            for key, _ in ready:
                try:
                    rest = key.data[key.fileobj.send(key.data[:65536]):]
                except (BlockingIOError, ssl.SSLWantWriteError):
                    continue
                except OSError:  # the gateway rejected the request or evicted the connection
                    rest = None
                self.unsent.unregister(key.fileobj)
                if rest:
                    self.unsent.register(key.fileobj, selectors.EVENT_WRITE, rest)


@long_tier
class HostileClients(GatewayCase):
    def setUp(self):
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard_limit, 8192), hard_limit))

    def use_padded_chain(self, copies, name_parts=0):
        """Makes new connections present `copies` of a client certificate, and optionally a certificate whose name has
        `name_parts` parts. OpenSSL parses and keeps all of them."""
        self.cluster.run("tls", "client", "bob", "--permissions", "read")
        chain, key = (self.cluster.dir / "bob-tls" / name for name in ("client.pem", "client.key"))
        padding = ""
        if name_parts:
            padding = subprocess.check_output(["openssl", "req", "-x509", "-key", key, "-subj", "/O=x" * name_parts],
                                              text=True, timeout=TIMEOUT)
        chain.write_text(chain.read_text() * copies + padding)
        self.tls = ssl.create_default_context(cafile=self.node / "tls/clients-ca.pem")
        self.tls.load_cert_chain(chain, key)

    def test_unauthenticated_connections_do_not_displace_callers(self):
        self.start(tls=True)
        token, idle = self.token("alice"), self.connect()
        self.assertEqual(self.request("POST", "/v1/records", "before", token, idle)[0], 200)
        for _ in range(1700):
            self.enterContext(socket.create_connection(ADDRESS))
        self.assertEqual(self.request("GET", "/readyz")[0], 200)
        self.assertEqual(self.request("POST", "/v1/records", "new connection", token)[0], 200)
        self.assertEqual(self.request("POST", "/v1/records", "old connection", token, idle)[0], 200)

    def test_unfinished_tls_handshakes_stay_within_memory_limit(self):
        self.start(tls=True)
        token, idle = self.token("alice"), self.connect()
        self.assertEqual(self.request("POST", "/v1/records", "x", token, idle)[0], 200)
        has_large_keys = ssl.OPENSSL_VERSION_INFO >= (3, 5)  # the default key exchange includes ML-KEM
        # The second variant announces a ClientHello of 128 KiB in a header that spans two records.
        for start in (unfinished_handshake(), b"\x16\3\1\0\2\1\2\x16\3\1\0\3\0\0\3",
                      unfinished_handshake(authorities=600),
                      *([unfinished_handshake(curve=None)] if has_large_keys else [])):
            with contextlib.ExitStack() as connections:
                for _ in range(1500):
                    connections.enter_context(socket.create_connection(ADDRESS, TIMEOUT)).sendall(start)
                self.assertEqual(self.request("POST", "/v1/records", "x", token)[0], 200)
                self.assertEqual(self.request("POST", "/v1/records", "x", token, idle)[0], 200)
        self.assert_peak_memory_below(112 * MIB)  # the share of the program and its connections

    def test_member_and_gateway_refuse_a_hello_that_needs_too_much_memory(self):
        self.start(tls=True)
        for port, log in ((BASE_PORT + 100, "raftd.log"), (ADDRESS[1], "raftgate.log")):
            with socket.create_connection((ADDRESS[0], port), TIMEOUT) as connection:
                connection.sendall(unfinished_handshake(authorities=1800))
                until(lambda: "need more than 192 KiB" in (self.node / log).read_text(), f"a refusal in {log}")

    def test_unfinished_headers_count_toward_the_memory_for_tls(self):
        self.start("connections_max = 100\n", tls=True)
        self.use_padded_chain(4)  # the TLS state alone stays within the share
        for _ in range(98):
            self.send(b"GET / HTTP/1.1\r\n" + (b"X: " + b"x" * 58 + b"\r\n") * 125)
        until(lambda: "tls_memory" in (self.node / "raftgate.log").read_text(), "an eviction")

    @requires_openssl
    def test_caller_with_large_tls_state_displaces_only_itself(self):
        self.start("connections_max = 100\n", tls=True)
        token, idle, plain = self.token("alice"), [], self.tls
        for _ in range(50):
            idle.append(self.connect())
            self.assertEqual(self.request("GET", "/v1/records", None, token, idle[-1])[0], 200)
        self.use_padded_chain(9, name_parts=150)  # about twice the share, but within the limit of one handshake
        for _ in range(45):
            self.assertEqual(self.request("GET", "/v1/records")[0], 200)
        self.tls = plain
        for connection in idle:
            self.assertEqual(self.request("GET", "/v1/records", None, token, connection)[0], 200)
        self.assertRegex(self.request("GET", "/metrics", None, token)[1], rb'\{reason="tls_memory"\} [1-9]')

    def test_one_caller_cannot_take_all_connections(self):
        self.start()
        for _ in range(1700):
            self.send(b"GET /v1/records?follow HTTP/1.1\r\nHost: localhost\r\n\r\n")
        self.assertEqual(self.request("GET", "/healthz")[0], 200)
        self.assertEqual(self.request("POST", "/v1/records", "x")[0], 200)

    def test_stalled_readers_stay_within_memory_limit(self):
        self.start()
        record = b"\x01" * MIB  # six times as large in JSON
        followers = [self.send(f"GET /v1/records?from=1&follow{form} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
                     for form in [""] * 40 + [f"&bytes={MIB + i}" for i in range(10)]]
        for follower in followers:
            follower.recv(1, socket.MSG_PEEK)
        self.assertEqual(self.request("POST", "/v1/records", record)[0], 200)
        for _ in range(30):
            self.send(b"GET /v1/records?from=1 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        until(lambda: self.request("GET", "/v1/records/1") == (200, record), "a read despite the stalled readers")
        followers[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, MIB)
        resumed = http.client.HTTPResponse(followers[0])
        resumed.begin()
        self.assertTrue(json.loads(resumed.readline())["data"].encode() == record)
        self.assert_peak_memory_below(256 * MIB)

    def test_stalled_uploads_stay_within_memory_limit(self):
        self.start('memory_bytes_max = "128MiB"\n')
        for _ in range(100):  # an empty line needs more memory than its one byte
            upload = self.send(b"POST /v1/records?format=lines HTTP/1.1\r\nHost: localhost\r\n"
                               b"Content-Length: 900000\r\n\r\n")
            upload.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                upload.send(b"\n" * 250_000)
        for _ in range(50):
            self.assertEqual(self.request("POST", "/v1/records", "small")[0], 200)
        self.assert_peak_memory_below(96 * MIB)  # the limit without the share of connections and the margin

    def test_saturating_all_pools_stays_within_memory_limit(self):
        self.start(tls=True, is_admin=True)  # checkpoint uploads need the admin permission
        credentials = [self.token(f"caller{i}", "admin") for i in range(16)]
        share = 1536 // 16  # a sixteenth of connections_max
        record = b"\x01" * MIB  # six times as large in JSON

        def call(method, path, body=None):
            with contextlib.closing(self.connect()) as connection:
                status, response = self.request(method, path, body, credentials[0], connection)
            self.assertEqual(status, 200, response)
            return response

        with Flood(self.tls, credentials) as flood:  # creates nearly as many cursors as the cluster allows
            writers = [flood.connect() for _ in range(25)]
            path = "/v1/cursors/" + "%01" * 124  # six times as large in JSON
            statuses = [(line for line in flood.enter_context(connection.makefile("rb")) if line.startswith(b"HTTP/"))
                        for connection, _ in writers]
            # The gateway stops reading requests while responses are unread, so each round must fit the socket buffers.
            for first in range(0, 350, 10):
                for writer, (connection, caller) in enumerate(writers):
                    connection.sendall("".join(f"PUT {path}{350 * writer + i:04}?lsn=1 HTTP/1.1\r\n{caller}\r\n"
                                               for i in range(first, first + 10)).encode())
                for lines in statuses:
                    self.assertEqual(list(itertools.islice(lines, 10)), [b"HTTP/1.1 204 No Content\r\n"] * 10)
        producers = [json.loads(call("POST", "/v1/producers", b"")) for _ in range(12)]

        with Flood(self.tls, credentials) as flood:
            forms = ["", "&data=base64", "&format=lines", "&format=length", *(f"&bytes={MIB + i}" for i in range(4))]
            followers = [flood.send(f"GET /v1/records?from=1&follow{form}") for form in forms]
            followers += [flood.send("GET /v1/records?from=1", headers="Accept: text/event-stream\r\n")]
            for follower in followers:
                self.assertEqual(follower.recv(12), b"HTTP/1.1 200")
            for body in [record[:100_000]] * 8:  # small enough for the broadcast to keep
                call("POST", "/v1/records", body)
            call("POST", "/v1/records?format=lines", (record + b"\n") * 3)

            def start_downloads():
                paths = ("records?from=9", "records?from=9&follow", "records?from=9&format=raw", "records/9",
                         "cursors")
                return [flood.send(f"GET /v1/{path}") for path in paths * len(credentials)]

            def wait_for_responses(connections):
                for connection in connections:
                    with contextlib.suppress(ConnectionError):  # the gateway may drop a client that does not read
                        connection.recv(1)

            wait_for_responses(start_downloads())
            self.cluster.signal("n1", signal.SIGSTOP)  # appends and queries now accumulate in the gateway
            try:
                for producer in producers:  # batches remain in the send windows after their callers disconnect
                    number = "producer={id}&key={key}&epoch={epoch}&sequence=1".format(**producer)
                    with Flood(self.tls, credentials) as abandoned:
                        for query in (number, "atomic", "expect_lsn=1"):
                            abandoned.send(f"POST /v1/records?{query}", record)
                        abandoned.push()
                for _ in range(2):
                    flood.send("PUT /v1/checkpoints/1?name=app", record * 15, missing_bytes=MIB)
                flood.push()
                for _ in range(share):
                    flood.send("POST /v1/records", record[1:], missing_bytes=1)
                    flood.send("POST /v1/records?format=lines", b"\n" * 250_000, missing_bytes=MIB)
                    flood.send("POST /v1/records", record[:60_000])
                    flood.send("POST /v1/producers")
                flood.push()
                self.assertTrue(flood.unsent.get_map(), "the uploads did not fill the gateway's buffers")
                downloads = start_downloads()
                for _ in range(share):
                    flood.send("GET /v1/records?from=end&follow")
                    flood.send("GET /v1/watch")
                    flood.send("GET /v1/status", end="")
                # Silent connections quickly take all other slots, and the costliest kind then replaces them.
                for start in [b""] * (16 * share) + [unfinished_handshake()] * (12 * share):
                    flood.enter_context(socket.create_connection(ADDRESS, TIMEOUT)).sendall(start)
                self.assertEqual(self.request("GET", "/healthz")[0], 200)
            finally:
                self.cluster.signal("n1", signal.SIGCONT)
            flood.push()
            wait_for_responses(downloads)
            until(lambda: self.request("GET", "/readyz")[0] == 200, "a successful readiness check")

        until(lambda: self.request("POST", "/v1/records", "x", credentials[0])[0] == 200, "an append after the flood")
        metrics = re.findall(r"^(raftgate_\S+)", call("GET", "/metrics").decode(), re.M)
        self.assertIn('raftgate_requests_total{method="PUT",path="/v1/checkpoints/UPTO"}', metrics)
        for reason in ("429", "evicted", "not_reading"):
            self.assertIn(f'raftgate_rejections_total{{reason="{reason}"}}', metrics)
        self.assert_peak_memory_below(256 * MIB)

    def test_concurrent_uploads_from_one_address_all_succeed(self):
        self.start()
        connections = [self.connect() for _ in range(130)]
        body = (b"x" * 9999 + b"\n") * 100
        for connection in connections:  # all uploads are in progress before the first one finishes
            connection.putrequest("POST", "/v1/records?format=lines")
            connection.putheader("Content-Length", len(body))
            connection.endheaders(body[:20_000])

        def finish(connection):
            connection.send(body[20_000:])
            return connection.getresponse().status

        with concurrent.futures.ThreadPoolExecutor(len(connections)) as pool:
            self.assertEqual(set(pool.map(finish, connections)), {200})
        self.assertIn(b'"lsn":13000,', self.request("GET", "/v1/records?last=1")[1])


if __name__ == "__main__":
    main()
