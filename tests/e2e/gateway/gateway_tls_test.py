"""Tests authentication and authorization over HTTPS with certificates and tokens, while certificates are renewed,
tokens are revoked, and leaders and gateways are killed."""

import json
import os
import shutil
import signal
import ssl
import subprocess
import unittest

from client.python import raftd
from tests.harness.authority import Clock
from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import fast_tier, long_tier

RECORDS = 90


class Site:
    """Accesses the gateway of n1 with curl."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.ca = str(cluster.dir / "n1/tls/clients-ca.pem")
        self.address = (cluster.dir / "cluster.toml").read_text().split('http = "')[1].split('"')[0]
        self.url = f"https://{self.address}"

    def curl(self, path, *flags):
        """Returns (status, body), or (0, curl's error message) if there is no response."""
        done = subprocess.run(["curl", "-sS", "--max-time", str(TIMEOUT), "--cacert", self.ca, "-w", "\n%{http_code}",
                               *flags, path if "://" in path else self.url + path],
                              capture_output=True, text=True, check=False)
        body, _, status = done.stdout.rpartition("\n")
        return int(status), body or done.stderr

    def token(self, name, permissions):
        return self.cluster.run("token", "create", name, "--permissions", permissions).stdout.strip()

    def certificate(self, name, permissions):
        self.cluster.run("tls", "client", name, "--permissions", permissions)
        directory = self.cluster.dir / f"{name}-tls"
        return ["--cert", str(directory / "client.pem"), "--key", str(directory / "client.key")]

    def pid(self):
        return int((self.cluster.dir / "n1/raftgate.pid").read_text())

    def shown(self):
        """Returns the certificate that the gateway presents to new connections."""
        host, port = self.address.split(":")
        return ssl.get_server_certificate((host, int(port)), timeout=TIMEOUT)


def bearer(token):
    return ["-H", f"Authorization: Bearer {token}"]


@unittest.skipUnless(shutil.which("curl"), "NOT TESTED: HTTPS with curl (it is not installed)")
class Authentication(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1, start=False, flags=["--tls"]))
        cls.started = cls.cluster.run("start").stderr
        cls.site = Site(cls.cluster)

    def status(self, path, *flags):
        return self.site.curl(path, *flags)[0]

    @fast_tier
    def test_certificate_determines_permissions(self):
        self.assertIn(f"also over HTTP: {self.site.url}\n", self.started)
        reader, writer = self.site.certificate("reader", "read"), self.site.certificate("writer", "append")
        self.assertEqual(self.status("/v1/records", "--data-binary", "hello", *writer), 200)
        self.assertEqual(self.site.curl("/v1/records/1", *reader), (200, "hello"))
        status, body = self.site.curl("/v1/records", "--data-binary", "no", *reader)
        self.assertEqual(status, 403)
        self.assertIn("client reader lacks the append permission (granted: read)", body)
        self.assertEqual(self.status("/v1/records/1", *writer), 403)
        self.assertEqual(self.status("/v1/status", *writer), 200)
        self.assertEqual(self.status("/v1/records/1", *reader, "-H", "Origin: https://example.org"), 403)
        self.assertEqual(self.status("/v1/cursors/reader?lsn=1&hold", "-X", "PUT", *reader), 403)

    @long_tier
    def test_a_consumer_advances_its_own_held_cursor(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            site = Site(cluster)
            cluster.run("append", "one", "two")
            cluster.run("cursor", "set", "audit", 1, "--hold")
            owner, other = bearer(site.token("audit", "read")), bearer(site.token("other", "read"))
            status, body = site.curl("/v1/cursors/audit?lsn=3&advance", "-X", "PUT", *other)
            self.assertEqual(status, 403)
            self.assertIn("client other lacks the admin permission (granted: read)", body)
            self.assertEqual(site.curl("/v1/cursors/audit?lsn=2&advance", "-X", "PUT", *owner)[0], 204)
            self.assertEqual(site.curl("/v1/cursors/audit?lsn=1", "-X", "PUT", *owner)[0], 403)
            self.assertEqual(site.curl("/v1/cursors/audit", "-X", "DELETE", *owner)[0], 403)
            cursor = json.loads(site.curl("/v1/cursors/audit", *owner)[1])
            self.assertEqual((cursor["lsn"], cursor["hold"]), (2, True))

    @fast_tier
    def test_a_token_works_until_it_is_revoked(self):
        token = self.cluster.run("token", "create", "alice", "--permissions", "read").stdout.strip()
        self.assertEqual(self.status("/metrics", *bearer(token)), 200)
        self.assertEqual(self.status("/v1/records", "--data-binary", "no", *bearer(token)), 403)
        for file in self.cluster.dir.rglob("*"):
            self.assertFalse(file.is_file() and token.encode() in file.read_bytes(), file)
        shown = json.loads(self.cluster.run("tls", "show", "-o", "json").stdout)
        self.assertIn({"name": "alice", "permissions": "read", "previous": False}, shown["tokens"])
        self.cluster.run("token", "create", "alice", "--permissions", "admin", check=7)
        stream = subprocess.Popen(["curl", "-sSN", "--cacert", self.site.ca, *bearer(token),
                                   self.site.url + "/v1/watch"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.assertTrue(stream.stdout.readline())
        self.cluster.run("token", "revoke", "alice")
        self.assertEqual(self.status("/metrics", *bearer(token)), 401)
        stream.stdout.read()
        stream.stdout.close()
        self.assertNotEqual(stream.wait(TIMEOUT), 0)
        self.cluster.run("token", "revoke", "alice", check=6)

    @long_tier
    def test_replacing_ca_invalidates_stolen_certificate(self):
        """Also closes the connections that already use the certificate: an HTTP stream and a raftctl tail."""
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            cluster.run("start")
            site = Site(cluster)
            shown = site.certificate("thief", "read")
            readers = [subprocess.Popen(words, cwd=cluster.dir, env=ENVIRONMENT, stdout=subprocess.PIPE,
                                        stderr=subprocess.DEVNULL) for words in (
                ["curl", "-sSN", "--cacert", site.ca, *shown, site.url + "/v1/records?from=first&follow"],
                ["raftctl", "--credentials", "thief-tls", "tail", "-f", "--from", "first"])]
            cluster.run("append", "one")
            self.assertTrue(all(reader.stdout.readline() for reader in readers))
            for file in cluster.dir.glob("tls/authority/clients-ca.*"):
                file.unlink()
            cluster.run("tls", "init")
            cluster.signal("n1", signal.SIGHUP)
            log = cluster.dir / "n1/raftd.log"
            until(lambda: "tls_refused" in log.read_text(), "raftctl is refused when it reconnects")
            cluster.run("append", "two")
            self.assertNotEqual(readers[0].wait(TIMEOUT), 0)
            readers[1].terminate()
            for reader in readers:
                self.assertEqual(reader.stdout.read(), b"")
                reader.stdout.close()
                reader.wait(TIMEOUT)

    @long_tier
    def test_unauthenticated_callers_get_helpful_errors(self):
        self.assertEqual([self.status(path) for path in ("/", "/healthz", "/readyz")], [200, 200, 200])
        status, body = self.site.curl("/v1/records")
        self.assertEqual(status, 401)
        self.assertIn("Authorization: Bearer TOKEN", json.loads(body)["error"]["hint"])
        self.assertEqual(self.status("/v1/records", *bearer("raftd_wrong")), 401)
        status, body = self.site.curl(f"http://{self.site.address}/v1/records")
        self.assertEqual((status, body.count("\n")), (400, 1))
        self.assertIn("this port requires TLS", body)
        for url, expected in ((self.site.url.replace("https:", "http:"), "requires TLS"),
                              (self.site.url, "is not trusted")):
            with self.assertRaisesRegex(raftd.Refused, expected):
                raftd.Log(url).append("x")
        with Cluster(1, flags=["--tls"]) as other:
            status, reason = self.site.curl("/v1/records", *Site(other).certificate("reader", "read"))
        self.assertEqual(status, 0)
        self.assertRegex(reason, "alert (unknown ca|decrypt error)")

    def test_a_renewed_certificate_needs_no_restart(self):
        before, pid = self.site.shown(), self.site.pid()
        self.cluster.run("tls", "renew")
        until(lambda: self.site.shown() != before, "the new certificate")
        self.assertEqual(self.status("/healthz"), 200)
        self.assertEqual(self.site.pid(), pid)

    @long_tier
    def test_expiring_gateway_certificate_raises_member_alarm(self):
        def alarms():
            self.cluster.signal("n1", signal.SIGHUP)
            return [alarm for member in self.cluster.status()["members"] for alarm in member["alarms"]]

        with Clock(self.cluster.work, hours=-20):
            self.cluster.run("tls", "gateway", "n1", "--host", "localhost", "--host", "127.0.0.1", "--days", 1)
        until(lambda: "certificate_expiring" in alarms(), "the alarm")
        self.assertIn("n1/tls/gate.pem expires", self.cluster.run("tls", "show").stderr)
        self.assertIn("n1/tls/gate.pem expires", self.cluster.run("doctor", check=False).stdout)
        self.cluster.run("tls", "renew")
        until(lambda: not alarms(), "the alarm to clear")
        self.assertEqual(self.status("/healthz"), 200)


class RemoteAccess(unittest.TestCase):
    def test_non_loopback_address_requires_certificate(self):
        def listen_publicly(cluster, exit_code=0):
            file, address = cluster.dir / "cluster.toml", cluster.url().removeprefix("http://")
            file.write_text(file.read_text().replace(address, address.replace("127.0.0.1", "0.0.0.0")))
            return cluster.run("start", check=exit_code).stderr

        with Cluster(1) as cluster:
            with self.assertRaisesRegex(raftd.Refused, "the gateway does not use TLS"):
                raftd.Log(cluster.url().replace("http:", "https:")).append("x")
            cluster.run("stop")
            self.assertIn("raftctl tls gateway n1 --host HOST", listen_publicly(cluster, 10))
            self.assertFalse((cluster.dir / "n1/raftgate.pid").exists())
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            cluster.run("tls", "gateway", "n1", "--host", "127.0.0.1", "--host", "log.example.org")
            started = listen_publicly(cluster)
            port = cluster.url().rsplit(":", 1)[1]
            self.assertIn(f"https://127.0.0.1:{port}\n", started)
            cluster.run("tls", "gateway", "n1", "--host", "a:7301", check=2)


@long_tier
class ExactlyOnce(unittest.TestCase):
    def test_python_client_commits_once_despite_kills(self):
        with Cluster(3, flags=["--tls"]) as cluster:
            site = Site(cluster)
            token = site.token("job", "append+read")
            with self.assertRaises(raftd.Refused) as refused:
                raftd.Log(site.url, token=token).append("x")  # without `ca`, the gateway is not trusted
            self.assertEqual(refused.exception.code, "untrusted")
            with raftd.Log(site.url, producer="job", token=token, ca=site.ca, timeout=TIMEOUT) as log:
                for i in range(1, RECORDS + 1):
                    if i == RECORDS // 3:
                        os.kill(site.pid(), signal.SIGKILL)
                        cluster.run("start")
                    if i == RECORDS // 3 * 2:
                        cluster.kill(cluster.wait_leader())
                    self.assertEqual(log.append(str(i)).last_lsn, i)
                read = [(item.lsn, item.data) for item in log.tail("first", follow=False)]
            self.assertEqual(read, [(i, b"%d" % i) for i in range(1, RECORDS + 1)])


@unittest.skipUnless(PROGRAM, "NOT TESTED: the dashboard over HTTPS (chromium-headless-shell is not installed)")
class Dashboard(unittest.TestCase):
    def test_token_is_remembered_across_reloads(self):
        with Cluster(1, flags=["--tls"]) as cluster, Browser() as browser:
            site = Site(cluster)
            browser.call("Security.setIgnoreCertificateErrors", ignore=True)
            browser.set_viewport(1280, 800, "light")
            browser.open(site.url + "/")
            state = "document.getElementById('state')?.textContent"

            def enter(token):
                browser.wait("!document.getElementById('login').hidden", "the token prompt")
                browser.run("document.getElementById('token').focus()")
                browser.call("Input.insertText", text=token)
                browser.press("Enter", 13, "\r")

            enter("raftd_wrong")
            browser.wait("document.getElementById('login-error').textContent.includes('revoked')", "the rejection")
            enter(cluster.run("token", "create", "shop", "--allow", "read:*").stdout.strip())
            browser.wait("document.getElementById('login-error').textContent.includes('limited to')", "the denial")
            enter(site.token("alice", "read"))
            browser.wait(f"{state} === 'demo is healthy'", "the cluster state")
            browser.wait("document.getElementById('summary').textContent.includes('the first expires on')",
                         "the expiry date")
            browser.run("window.old = true")
            browser.call("Page.reload")
            browser.wait(f"!window.old && {state} === 'demo is healthy'", "the cluster state after the reload")


@long_tier
class FullCursorTable(unittest.TestCase):
    def test_a_stale_topic_id_does_not_make_an_existing_cursor_count_as_new(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            site = Site(cluster)
            put = ["-X", "PUT", *site.certificate("reader", "read")]
            cluster.run("append", "--topic", "t", "old")
            self.assertEqual(site.curl("/v1/cursors/c?topic=t&position=1", *put)[0], 204)
            cluster.run("topic", "delete", "t", "--yes")
            cluster.run("append", "--topic", "t", "new")
            cluster.run("cursor", "set", "c", 1, "--topic", "t")
            site.curl("/v1/cursors/k[1-9899]?lsn=1", *put, "--parallel", "--parallel-max", "8")
            self.assertEqual(len(cluster.run("cursor", "list", "-o", "jsonl").stdout.splitlines()), 9900)
            self.assertEqual(site.curl("/v1/cursors/c?topic=t&position=2", *put)[0], 204)
            status, body = site.curl("/v1/cursors/new?lsn=1", *put)
            self.assertEqual(status, 409)
            self.assertIn('"cursor_limit"', body)
            self.assertIn("all cursor slots are in use: the cluster has 9900 cursors", body)


if __name__ == "__main__":
    main()
