"""Tests a cluster with TLS: normal operation, the permissions in client certificates, and the rejection of
unauthenticated clients."""

import json
import re
import signal
import socket
import subprocess
import unittest
import unittest.mock
import urllib.request

from tests.harness.authority import Clock
from tests.harness.cluster import (BUILD, ENVIRONMENT, TIMEOUT, Cluster, Load, PacedWriter, main, raftctl,
                                   run_foreground, until, verify)
from tests.harness.tiers import fast_tier


class TlsCluster(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3, flags=["--tls"]).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def endpoints(self):
        toml = (self.cluster.dir / "cluster.toml").read_text()
        return ",".join(line.split('"')[1] for line in toml.splitlines() if line.startswith("client"))

    def client(self, name, permissions):
        directory = self.cluster.work / name
        if not directory.exists():
            self.cluster.run("tls", "client", name, "--permissions", permissions, "--into", directory)
        return lambda *words, **options: raftctl("--credentials", directory, "--endpoint", self.endpoints(), *words,
                                                 cwd=self.cluster.work, **options)

    def test_1_leader_failure_loses_no_records(self):
        with Load(self.cluster, writer_type=PacedWriter) as load:
            load.progress()
            dead = self.cluster.wait_leader()
            self.cluster.kill(dead)
            load.progress()
            self.cluster.run("start", dead)
            load.finish()
        until(lambda: self.cluster.status().get("state") == "healthy", "all members up")
        self.assertGreater(verify(self.cluster, load.writers), 40)

    def test_2_a_member_joins_and_catches_up(self):
        self.cluster.run("member", "add", "n4", "--local")
        self.cluster.run("wait", "caught-up", "n4")
        self.assertEqual(self.cluster.records("n4"), self.cluster.records("n1"))
        self.cluster.run("member", "remove", "n4")

    def test_3_member_joins_after_clock_is_corrected(self):
        with Clock(self.cluster.work, hours=3 * 24) as clock:
            output = self.cluster.run("member", "add", "n5", "--local", check=3).stderr
        self.assertIn("certificate is not yet valid; the membership was not changed", output)
        self.assertIn("check the clocks", output)
        clock.set(0)
        self.cluster.run("tls", "renew", "n5")
        self.assertTrue(self.cluster.alive("n5"))
        self.cluster.signal("n5", signal.SIGHUP)
        self.cluster.run("member", "add", "n5", "--local")
        self.cluster.run("member", "remove", "n5")

    @fast_tier
    def test_certificate_determines_permissions(self):
        reader, writer = self.client("reader", "read"), self.client("writer", "append")
        self.assertTrue(int(writer("append", "by writer").stdout) > 0)
        self.assertIn("by writer", reader("tail").stdout)
        self.assertIn("the append permission", reader("append", "x", check=9).stderr)
        self.assertIn("the read permission", writer("tail", check=9).stderr)
        self.assertIn("the admin permission", reader("transfer-leader", check=9).stderr)
        reader("status")
        self.assertNotIn("\nx\n", reader("tail", "-n", "all").stdout)

    @fast_tier
    def test_unauthenticated_clients_are_denied(self):
        for words in (["append", "x"], ["tail"], ["status"]):
            done = raftctl("--endpoint", self.endpoints(), *words, cwd="/", check=9)
            self.assertIn("certificate", done.stderr, words)
            self.assertIn("--credentials", done.stderr, words)

    def test_each_command_reports_access_denied(self):
        reader, writer = self.client("reader", "read"), self.client("writer", "append")
        for client, words in ((writer, ["member", "list"]), (writer, ["events"]), (writer, ["verify"]),
                              (writer, ["snapshot", "list"]), (reader, ["debug", "dump", "n1"]),
                              (reader, ["member", "remove", "n1", "--yes"]), (reader, ["verify", "--deep"]),
                              (reader, ["bench", "append", "--yes", "--duration", "1s"])):
            done = client(*words, "--timeout", "1h", check=9)
            self.assertRegex(done.stderr, r"lacks the \w+ permission", words)
        add = ("--credentials", self.cluster.work / "reader", "member", "add", "n9", "--local")
        self.assertIn("lacks the admin permission", self.cluster.run(*add, check=9).stderr)
        self.assertFalse((self.cluster.dir / "n9").exists())  # the permission check comes first
        for words in (["events"], ["member", "list"]):
            done = raftctl("--endpoint", self.endpoints(), *words, cwd="/", check=9)
            self.assertIn("--credentials", done.stderr, words)

    def test_an_interrupted_renewal_is_repaired_by_tls_init(self):
        key = self.cluster.dir / "tls/client.key"
        before = key.read_bytes()
        try:
            key.write_bytes((self.cluster.dir / "n1/tls/member.key").read_bytes())
            self.assertIn("raftctl tls init", self.cluster.run("status", check=2).stderr)
            self.assertIn("the key does not match the certificate", self.cluster.run("tls", "show").stdout)
            self.assertIn("warning", self.cluster.run("stop", "n3").stderr)
            self.cluster.run("tls", "init")
            self.cluster.run("start", "n3")
        finally:
            if self.cluster.run("status", check=False).returncode == 2:
                key.write_bytes(before)

    def test_a_debug_bundle_contains_no_private_key(self):
        self.cluster.run("debug", "bundle", "report.tar")
        report = (self.cluster.dir / "report.tar").read_bytes()
        self.assertRegex(report, rb"leader n\d \(term ")
        self.assertNotIn(b"PRIVATE KEY", report)

    def test_plaintext_connection_reveals_no_cluster_name(self):
        host, port = self.endpoints().split(",")[0].split(":")
        with socket.create_connection((host, int(port))) as raw_client:
            raw_client.sendall(b"GET / HTTP/1.1\r\n\r\n")
            output = b""
            while part := raw_client.recv(4096):
                output += part
        self.assertNotIn(b"demo", output)
        self.assertLess(len(output), 300)

    def test_new_certificates_are_loaded_without_restart(self):
        def serial():
            return json.loads(self.cluster.run("tls", "show", "-o", "json").stdout)
        def reloaded():
            return re.findall(r" reloaded applied=(\S+) ", (self.cluster.dir / "n2" / "raftd.log").read_text())
        before, boots, seen = serial(), self.cluster.pid("n2"), len(reloaded())
        self.cluster.run("tls", "renew")
        self.assertNotEqual(serial(), before)
        until(lambda: len(reloaded()) > seen, "a reload without a signal")
        self.cluster.signal("n2", signal.SIGHUP)
        until(lambda: len(reloaded()) > seen + 1, "a second reload")
        self.assertEqual(reloaded()[seen:], ["certificate", "none"])
        self.cluster.run("append", "renewed")
        self.assertEqual(self.cluster.pid("n2"), boots)

    @fast_tier
    def test_another_members_certificate_is_rejected(self):
        own, other = (self.cluster.dir / name / "tls" for name in ("n1", "n2"))
        log = self.cluster.dir / "n1" / "raftd.log"
        whose = "the certificate belongs to the member with id 2, but this member is n1 with id 1"
        kept = {name: (own / name).read_bytes() for name in ("member.pem", "member.key")}
        try:
            for name in kept:
                (own / name).write_bytes((other / name).read_bytes())
            self.cluster.signal("n1", signal.SIGHUP)
            until(lambda: "reload_failed" in log.read_text(), "the failed reload")
            self.assertIn(whose, log.read_text())
            # n1 still presents its old certificate, so new connections succeed.
            until(lambda: self.cluster.status().get("state") == "healthy", "all members up")
            self.cluster.run("stop", "n1")
            self.assertIn(whose, run_foreground(self.cluster, "n1")[1])
        finally:
            for name, content in kept.items():
                (own / name).write_bytes(content)
            self.cluster.run("start", "n1")

    def test_failed_reload_raises_alarm_until_fixed(self):
        """Otherwise the old certificate would expire with only a log line as a warning. Includes the gateway's."""
        def alarms():
            self.cluster.signal("n1", signal.SIGHUP)
            members = self.cluster.status().get("members", [])
            return [alarm for item in members for alarm in item["alarms"] if item["name"] == "n1"]
        directory = self.cluster.dir / "n1/tls"
        for name in ("member.key", "gate.pem"):
            kept = (directory / name).read_bytes()
            try:
                (directory / name).write_bytes((self.cluster.dir / "n2/tls/member.key").read_bytes())
                until(lambda: any(item.startswith("reload_failed ") for item in alarms()), f"the alarm about {name}")
                output = self.cluster.run("why")
                self.assertRegex(output.stdout, rf"reload_failed: n1 .*{name}")
                self.assertIn("kill -HUP $(cat n1/raftd.pid)", output.stderr)
            finally:
                (directory / name).write_bytes(kept)
            until(lambda: not alarms(), "the alarm to clear")

    def test_an_expiring_member_certificate_raises_alarm(self):
        def alarms():
            members = self.cluster.status().get("members", [])
            return next(item["alarms"] for item in members if item["name"] == "n2")
        for hours, raised in ((-20, True), (0, False)):
            with Clock(self.cluster.work, hours):
                self.cluster.run("tls", "renew", "n2", "--days", 1 if raised else 365)
            self.cluster.signal("n2", signal.SIGHUP)
            until(lambda: ("certificate_expiring" in alarms()) == raised, f"the alarm: {raised}")

    def test_an_expiring_client_certificate_raises_alarm(self):
        """The client's operator may never see a warning, and the client fails abruptly at expiry."""
        def alarms():
            return {alarm for item in self.cluster.status().get("members", []) for alarm in item["alarms"]}
        named = "client_certificate_expiring client=ingest"
        for days, raised in ((1, True), (20, False)):
            directory = self.cluster.work / f"ingest-{days}"
            with Clock(self.cluster.work, hours=-20):
                self.cluster.run("tls", "client", "ingest", "--permissions", "append", "--days", days, "--into",
                                 directory)
            raftctl("--credentials", directory, "--endpoint", self.endpoints(), "status", cwd=self.cluster.work)
            until(lambda: (named in alarms()) == raised, f"the alarm: {raised}")
            if raised:
                self.assertIn("(client=ingest)", self.cluster.run("why").stdout)


class PreloadedLibraryUsesOpenSsl(unittest.TestCase):
    """Such a library prevents the limit on the memory for TLS, which must matter only to a cluster with TLS."""

    def setUp(self):
        self.enterContext(unittest.mock.patch.dict(ENVIRONMENT, LD_PRELOAD=str(BUILD / "libraftd_disk_shim.so"),
                                                   RAFTD_SHIM_OPENSSL="1"))

    def test_member_and_gateway_run_without_tls(self):
        with Cluster(1) as cluster:
            urllib.request.urlopen(cluster.url() + "/v1/records", b"x", timeout=TIMEOUT).close()
            self.assertEqual(cluster.run("tail").stdout, "x\n")

    def test_member_and_gateway_refuse_to_start_with_tls(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            for program in "raftd", "raftgate":
                with self.subTest(program):
                    done = subprocess.run([program, "--config", "raftd.toml"], cwd=cluster.dir / "n1", env=ENVIRONMENT,
                                          text=True, capture_output=True, timeout=TIMEOUT, check=False)
                    self.assertEqual(done.returncode, 2, done.stderr)  # systemd does not restart after this code
                    self.assertRegex(done.stderr, r"(?s)already uses OpenSSL.*hint.*LD_PRELOAD")


if __name__ == "__main__":
    main()
