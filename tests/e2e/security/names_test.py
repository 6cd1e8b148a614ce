"""Follows hostile names into responses, alarms, logs and URLs. A receiver discards a message with a string that is not
UTF-8, and an HTTP client removes the path segment `..`."""

import json
import os
import unittest
import urllib.error
import urllib.request

from tests.harness.cluster import TIMEOUT, Cluster, main, until

LATIN_1 = os.fsdecode(b"caf\xe9")


class Names(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.cluster.run("append", "a", "b", "c")

    def request(self, method, target):
        """Returns the status and the body, which must be UTF-8."""
        request = urllib.request.Request(self.cluster.url() + target, b"x" if method == "POST" else None, method=method)
        try:
            response = urllib.request.urlopen(request, timeout=TIMEOUT)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            return response.status, response.read().decode()

    def test_errors_can_name_a_cursor_that_is_not_utf8(self):
        self.assertEqual(self.request("PUT", "/v1/cursors/caf%E8?lsn=1")[0], 204)
        status, body = self.request("PUT", "/v1/cursors/caf%E8?lsn=2&expect_lsn=7")
        self.assertEqual(status, 412)
        self.assertIn(r"cursor caf\xe8 is at LSN 1", json.loads(body)["error"]["message"])
        self.assertEqual(self.request("DELETE", "/v1/cursors/%C3")[0], 404)
        self.assertIn(r"caf\xe9 does not exist", self.cluster.run("cursor", "delete", LATIN_1, check=6).stderr)

    def test_a_listed_cursor_has_its_exact_name(self):
        self.assertIn(r"cursor \\xfe\\xff does not exist", self.request("GET", "/v1/cursors/%FE%FF")[1])
        self.assertEqual(self.request("PUT", "/v1/cursors/%FE%FF?lsn=1")[0], 204)
        for text in (self.request("GET", "/v1/cursors")[1], self.cluster.run("cursor", "list", "-o", "json").stdout):
            self.assertIn("/v8=", [cursor.get("name_base64") for cursor in json.loads(text)["cursors"]])

    def test_requests_can_name_a_member_that_is_not_utf8(self):
        done = self.cluster.run("fault", "disconnect", "n1", "--to", LATIN_1, check=False)
        self.assertIn("fault injection is disabled", done.stderr)  # the member has parsed the request
        self.assertIn("HOST:PORT", self.cluster.run("member", "add", "n2", "--peer", LATIN_1 + ":1", check=2).stderr)

    def test_an_alarm_can_name_a_cursor_that_is_not_utf8(self):
        with Cluster(1) as cluster:
            cluster.run("append", "a", "b", "c")
            cluster.run("cursor", "set", LATIN_1 + "\x9b", 2, "--hold")
            cluster.run("retention", "set", "--records", 1, "--yes")
            log = cluster.dir / "n1" / "raftd.log"
            until(lambda: b"retention_held" in log.read_bytes(), "the alarm in the log")
            for command in ("status", "why", "debug dump n1"):
                done = cluster.run(*command.split())
                self.assertIn(r'cursor="caf\xe9\xc2\x9b"', done.stdout + done.stderr, command)
            cluster.run("events")
            self.assertNotIn("\x9b", log.read_bytes().decode())

    def test_a_new_name_must_survive_in_a_url(self):
        for name in ("a/../keep", "../keep", "a/.", "a//b", "/a", "a/"):
            self.assertIn("path segments", self.cluster.run("topic", "create", "good", name, check=2).stderr)
        self.cluster.run("append", "--topic", "a/..", "x", check=2)
        self.cluster.run("append", "--producer", "./input.txt", "x")  # no URL changes a producer by its name
        self.cluster.run("cursor", "set", "../topics/keep", 1, check=2)
        for method, target in (("PUT", "/v1/topics/a%2F..%2Fkeep"), ("POST", "/v1/records?topic=a/./b"),
                               ("PUT", "/v1/cursors/%2E%2E?lsn=1")):
            self.assertEqual(self.request(method, target)[0], 400, target)
        self.assertEqual(self.cluster.run("topic", "list").stdout, "")
        self.cluster.run("topic", "create", "a/..b/c../...")


if __name__ == "__main__":
    main()
