"""Tests settings for access that must neither lock out a correct use nor let in more than they say."""

import contextlib
import json
import ssl
import subprocess
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.e2e.cli import run_test
from tests.e2e.security.local_users_test import CLIENT, FRIEND, READ, STRANGER, request, requires_root, run_as
from tests.harness import kafka_wire
from tests.harness.cluster import TIMEOUT, Cluster, main, raftctl
from tests.harness.kafka import KafkaCluster
from tests.harness.tiers import long_tier

BROKERS, CONTROLLERS = 1, 2
MISMATCHED_ENDPOINT_TYPE, UNSUPPORTED_ENDPOINT_TYPE = 114, 115
UNKNOWN_NAME = "no user `deleted-account`"


def call_gateway(url, method, headers, context=None):
    """Returns the status and the headers of the response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    try:
        response = opener.open(urllib.request.Request(url, b"x" if method == "POST" else None, headers, method=method),
                               timeout=TIMEOUT)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers


class AdminGateway(unittest.TestCase):
    def test_a_consumer_uses_its_cursor_but_cannot_change_a_hold(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            cluster.run("tls", "gateway", "n1", "--permissions", "admin")
            cluster.run("start")
            cluster.run("append", "a", "b", "c")
            url, ca = cluster.url().replace("http:", "https:"), cluster.dir / "tls/clients-ca.pem"
            token = cluster.run("token", "create", "shop", "--permissions", "append+read").stdout.strip()

            seen = []
            with raftd.Log(url, token=token, ca=ca, timeout=TIMEOUT) as log:
                log.consume("mailer", lambda record: seen.append(record.data), follow=False)
                self.assertEqual((seen, log.cursor("mailer")), ([b"a", b"b", b"c"], 4))
                log.set_cursor("mailer", 1)
                log.delete_cursor("mailer")

            def status(method, target):
                return call_gateway(f"{url}/v1/cursors/{target}", method, {"Authorization": f"Bearer {token}"},
                                    ssl.create_default_context(cafile=ca))[0]

            # The cursor n1 has the gateway's name, and shop has the caller's.
            for name in "backup", "n1", "shop":
                cluster.run("cursor", "set", name, 2, "--hold")
                for query in "lsn=1", "lsn=3", "lsn=3&hold=false", "lsn=3&hold", "lsn=3&hold_max=1GiB":
                    self.assertEqual(status("PUT", f"{name}?{query}"), 403, (name, query))
                self.assertEqual(status("DELETE", name), 403, name)
                self.assertEqual(status("PUT", f"{name}?lsn=3&advance"), 204 if name == "shop" else 403, name)
            self.assertEqual(status("PUT", "new?lsn=1&hold"), 403)

            cursors = json.loads(cluster.run("cursor", "list", "-o", "json").stdout)["cursors"]
            self.assertEqual({cursor["name"]: (cursor["lsn"], cursor["hold"]) for cursor in cursors},
                             {"backup": (2, True), "n1": (2, True), "shop": (3, True)})


class PlainGateway(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1, start=False))
        (cls.cluster.dir / "n1/gateway.toml").write_text(
            'format = 1\nhosts = ["log.example.org"]\norigins = ["https://App.example.org:443", "http://[0::1]:80"]\n')
        cls.cluster.run("start")

    def test_a_default_port_does_not_change_an_origin(self):
        url = self.cluster.url() + "/v1/records"
        for origin in "https://app.example.org", "http://[::1]":
            status, headers = call_gateway(url, "POST", {"Origin": origin})
            self.assertEqual((status, headers["Access-Control-Allow-Origin"]), (200, origin))
        for origin in "http://app.example.org", "http://app.example.org:443", "https://app.example.org:8443":
            self.assertEqual(call_gateway(url, "POST", {"Origin": origin})[0], 403, origin)

        # A proxy can add the port to the Host header.
        for host, status in ("log.example.org:80", 200), ("log.example.org:443", 403):
            headers = {"Origin": "http://log.example.org", "Host": host}
            self.assertEqual(call_gateway(url, "POST", headers)[0], status, host)

    def test_describe_cluster_has_the_endpoint_type(self):
        host, port = self.cluster.bootstrap().split(":")
        client = kafka_wire.Client([self.cluster.bootstrap()])
        error, message, *description = client.call("DescribeCluster", True)
        self.assertEqual(description[2], [[1, host, int(port), None]])

        with contextlib.closing(kafka_wire.Connection((host, int(port)))) as connection:
            self.assertEqual(connection.call("DescribeCluster v1", [True, BROKERS], set()),
                             [error, message, BROKERS, *description])
            for kind, code in (CONTROLLERS, MISMATCHED_ENDPOINT_TYPE), (0, UNSUPPORTED_ENDPOINT_TYPE):
                self.assertEqual(connection.call("DescribeCluster v1", [False, kind], set())[0], code)


class Users(unittest.TestCase):
    def test_a_deleted_account_stops_nothing(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", users=["deleted-account", FRIEND])
            for command in "start", "restart":
                self.assertIn(UNKNOWN_NAME, cluster.run(command).stderr)
            for log in "raftd.log", "raftgate.log":
                self.assertIn(UNKNOWN_NAME, (cluster.dir / "n1" / log).read_text())

            findings = json.loads(cluster.run("doctor", "-o", "json", check=False).stdout)["findings"]
            self.assertEqual([each["verdict"] for each in findings if UNKNOWN_NAME in each["message"]], ["warning"])
            done = cluster.run("config", "check", check=2)
            self.assertIn(UNKNOWN_NAME, done.stdout + done.stderr)
            cluster.run("append", "served")

    @requires_root
    def test_the_hint_depends_on_the_reason(self):
        # To a process in a user namespace, the other users are as unknown as a caller from outside a virtual machine.
        in_namespace = ["unshare", "--map-root-user"]
        if subprocess.run([*in_namespace, "true"], check=False).returncode != 0:
            self.skipTest("NOT TESTED: callers that cannot be identified (requires user namespaces)")

        with Cluster(1, start=False) as cluster:
            for prefix, expected in ([], "add (the|your) user"), (in_namespace, "^connect from the same system"):
                cluster.run("start", prefix=prefix)
                with self.subTest("HTTP", prefix=prefix):
                    self.assertRegex(json.loads(request(STRANGER, READ)[1])["error"]["hint"], expected)
                for words in ["append", "x"], ["status"], ["why"], ["member", "list"]:
                    done = raftctl(*words, "--endpoint", f"127.0.0.1:{CLIENT}", cwd="/", prefix=run_as(STRANGER),
                                   check=False)
                    with self.subTest(words[0], prefix=prefix):
                        self.assertRegex((done.stdout + done.stderr).partition("hint: ")[2], expected)
                cluster.run("stop")


@long_tier
class Run(run_test.RunTest):
    def test_a_blank_volume_skips_a_deleted_account(self):
        member = self.container("n1", INITIAL_MEMBERS="n1=" + run_test.member_address("n1"),
                                LISTEN_USERS="deleted-account").start().ready()
        self.assertIn(UNKNOWN_NAME, member.log())


if __name__ == "__main__":
    main()
