"""Tests that the gateway agrees with HTTP's specification, on which caches and client libraries rely, and that it stays
reachable within its limit on open files."""

import contextlib
import http.client
import resource
import socket
import subprocess
import unittest
import urllib.parse

from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.helpers import is_listening
from tests.harness.tiers import long_tier


class Semantics(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.cluster.run("append", "a")

    def send(self, method, target, headers=(), body=b"", port=None):
        """Returns the response, whose body is not read yet."""
        port = port or urllib.parse.urlsplit(self.cluster.url()).port
        connection = self.enterContext(contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, TIMEOUT)))
        connection.putrequest(method, target)
        for name, value in headers:
            connection.putheader(name, value)
        connection.endheaders(body)
        return self.enterContext(connection.getresponse())

    def test_no_response_may_be_cached(self):
        for target in ("/v1/records/1", "/v1/records/9", "/v1/records", "/v1/topics", "/v1/cursors/none", "/v1/status",
                       "/v1/watch", "/metrics", "/healthz", "/readyz", "/", "/openapi.json", "/none"):
            for method in "GET", "HEAD", "PATCH":
                self.assertEqual(self.send(method, target).headers.get_all("Cache-Control"), ["no-store"], target)

    @long_tier
    def test_accept_is_a_list_with_weights(self):
        for values, is_stream in ((["Text/Event-Stream"], True), (["text/html", "text/event-stream"], True),
                                  (["*/*;q=0.1 , text/event-stream ; Q=0.5"], True), (["text/event-stream, */*"], True),
                                  (["text/event-stream;q=0"], False), (["text/event-stream;q=0.5, */*"], False),
                                  (['text/html;x="a,text/event-stream,b"'], False), (["text/event-streams"], False)):
            response = self.send("GET", "/v1/records?from=1", [("Accept", value) for value in values])
            self.assertEqual(response.headers["Content-Type"] == "text/event-stream", is_stream, values)

    @long_tier
    def test_allow_includes_head(self):
        self.assertEqual(self.send("PATCH", "/v1/status").headers["Allow"], "GET, HEAD")

    @long_tier
    def test_an_empty_chunked_body_is_no_body(self):
        chunked = [("Transfer-Encoding", "chunked")]
        for body in b"1\r\nx\r\n0\r\n\r\n", b"x\r\n\r\n\r\n":
            self.assertEqual(self.send("PUT", "/v1/topics/chunked", chunked, body).status, 400)
        self.assertEqual(self.send("GET", "/v1/topics/chunked").status, 404)
        for method in "PUT", "GET", "DELETE":
            self.assertLess(self.send(method, "/v1/topics/chunked", chunked, b"0\r\n\r\n").status, 300, method)

    @long_tier
    def test_streams_leave_descriptors_for_other_requests(self):
        files, port, log = 256, BASE_PORT + 290, self.cluster.work / "standalone.log"
        with open(log, "w") as output:
            gateway = self.enterContext(subprocess.Popen(
                [BUILD / "raftgate", "--cluster", self.cluster.dir, "--listen", f"127.0.0.1:{port}"], env=ENVIRONMENT,
                stderr=output, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))))
        self.addCleanup(gateway.kill)
        until(lambda: is_listening(f"127.0.0.1:{port}"), "the gateway listens")

        statuses = set()
        for _ in range(files):
            stream = self.enterContext(socket.create_connection(("127.0.0.1", port), TIMEOUT))
            stream.sendall(b"GET /v1/records?follow HTTP/1.1\r\nHost: localhost\r\n\r\n")
            statuses.add(stream.recv(12)[-3:])
        self.assertEqual(statuses, {b"200", b"429"})
        self.assertEqual(self.send("GET", "/v1/records/1", port=port).read(), b"a")
        self.assertIn("connections_limited", log.read_text())


if __name__ == "__main__":
    main()
