#!/usr/bin/env python3
"""A cluster with TLS: everything works as without it, each client may do what its certificate says, and no one else
gets in or learns anything."""

import json
import pathlib
import re
import signal
import socket
import struct
import sys
import unittest
import unittest.mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import BUILD, ENVIRONMENT, Cluster, Load, PacedWriter, main, raftctl, run_foreground, until, verify


class Secured(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3, flags=["--tls"]).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def endpoints(self):
        toml = (self.cluster.dir / "cluster.toml").read_text()
        return ",".join(line.split('"')[1] for line in toml.splitlines() if line.startswith("client"))

    def client(self, name, rights):
        folder = self.cluster.work / name
        if not folder.exists():
            self.cluster.run("tls", "client", name, "--rights", rights, "--into", folder)
        return lambda *words, **options: raftctl("--credentials", folder, "--endpoint", self.endpoints(), *words,
                                                 cwd=self.cluster.work, **options)

    def test_1_leaders_die_and_nothing_is_lost(self):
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

    def test_3_a_machine_with_a_wrong_clock_joins_once_that_is_right(self):
        shim, clock = BUILD / "libraftd_disk_shim.so", self.cluster.work / "clock"
        clock.write_bytes(struct.pack("<q", 3 * 86400 * 10**9))
        with unittest.mock.patch.dict(ENVIRONMENT, {"LD_PRELOAD": str(shim), "RAFTD_SHIM_CLOCK": str(clock)}):
            said = self.cluster.run("member", "add", "n5", "--local", check=3).stderr
        self.assertIn("certificate is not yet valid; the members were not changed", said)
        self.assertIn("raftctl tls renew", said)
        clock.write_bytes(bytes(8))
        self.cluster.run("tls", "renew", "n5")
        self.cluster.signal("n5", signal.SIGHUP)
        self.cluster.run("member", "add", "n5", "--local")
        self.cluster.run("member", "remove", "n5")

    def test_each_client_may_do_what_its_certificate_says(self):
        reader, writer = self.client("reader", "read"), self.client("writer", "append")
        self.assertTrue(int(writer("append", "by writer").stdout) > 0)
        self.assertIn("by writer", reader("tail").stdout)
        self.assertIn("append", reader("append", "x", check=9).stderr)
        self.assertIn("read", writer("tail", check=9).stderr)
        self.assertIn("admin", reader("transfer-leader", check=9).stderr)
        reader("status")
        self.assertNotIn("\nx\n", reader("tail", "-n", "all").stdout)

    def test_without_a_certificate_nobody_gets_in(self):
        for words in (["append", "x"], ["tail"], ["status"]):
            done = raftctl("--endpoint", self.endpoints(), *words, cwd="/", check=9)
            self.assertIn("certificate", done.stderr, words)
            self.assertIn("--credentials", done.stderr, words)

    def test_each_command_says_that_it_was_denied(self):
        reader, writer = self.client("reader", "read"), self.client("writer", "append")
        for client, words in ((writer, ["member", "list"]), (writer, ["events"]), (writer, ["verify"]),
                              (writer, ["snapshot", "list"]), (reader, ["debug", "dump", "n1"]),
                              (reader, ["member", "remove", "n1", "--yes"]), (reader, ["verify", "--deep"]),
                              (reader, ["bench", "append", "--duration", "1s"])):
            done = client(*words, "--timeout", "1h", check=9)
            self.assertIn("needs the right", done.stderr, words)
        add = ("--credentials", self.cluster.work / "reader", "member", "add", "n9", "--local")
        self.assertIn("needs the right", self.cluster.run(*add, check=9).stderr)
        self.assertFalse((self.cluster.dir / "n9").exists())  # nothing is made before
        for words in (["events"], ["member", "list"]):
            done = raftctl("--endpoint", self.endpoints(), *words, cwd="/", check=9)
            self.assertIn("--credentials", done.stderr, words)

    def test_a_renewal_that_was_cut_off_is_finished(self):
        key = self.cluster.dir / "tls/client.key"
        before = key.read_bytes()
        try:
            key.write_bytes((self.cluster.dir / "n1/tls/member.key").read_bytes())
            self.assertIn("raftctl tls init", self.cluster.run("status", check=2).stderr)
            self.assertIn("another certificate", self.cluster.run("tls", "show").stdout)
            self.assertIn("warning", self.cluster.run("stop", "n3").stderr)
            self.cluster.run("tls", "init")
            self.cluster.run("start", "n3")
        finally:
            if self.cluster.run("status", check=False).returncode == 2:
                key.write_bytes(before)

    def test_a_bug_report_has_no_key(self):
        self.cluster.run("debug", "bundle", "report.tar")
        report = (self.cluster.dir / "report.tar").read_bytes()
        self.assertIn(b"leads term", report)
        self.assertNotIn(b"PRIVATE KEY", report)

    def test_nothing_is_said_in_the_clear(self):
        host, port = self.endpoints().split(",")[0].split(":")
        with socket.create_connection((host, int(port))) as stranger:
            stranger.sendall(b"GET / HTTP/1.1\r\n\r\n")
            said = b""
            while part := stranger.recv(4096):
                said += part
        self.assertNotIn(b"demo", said)
        self.assertLess(len(said), 300)

    def test_new_certificates_are_taken_over_by_members_that_run(self):
        def serial():
            return json.loads(self.cluster.run("tls", "show", "-o", "json").stdout)
        before, boots = serial(), self.cluster.pid("n2")
        self.cluster.run("tls", "renew")
        self.assertNotEqual(serial(), before)
        def taken():
            return re.findall(r" reloaded taken=(\S+) ", (self.cluster.dir / "n2" / "raftd.log").read_text())
        seen = len(taken())
        for name in self.cluster.names:
            self.cluster.signal(name, signal.SIGHUP)
        until(lambda: len(taken()) > seen, "a line about the reload")
        self.cluster.signal("n2", signal.SIGHUP)
        until(lambda: len(taken()) > seen + 1, "another one")
        self.assertEqual(taken()[seen:], ["certificate", "none"])
        self.cluster.run("append", "renewed")
        self.assertEqual(self.cluster.pid("n2"), boots)

    def test_another_members_certificate_is_not_taken(self):
        mine, other = (self.cluster.dir / name / "tls" for name in ("n1", "n2"))
        log = self.cluster.dir / "n1" / "raftd.log"
        whose = "the certificate is that of the member with id 2, and this is n1 with id 1"
        kept = {name: (mine / name).read_bytes() for name in ("member.pem", "member.key")}
        try:
            for name in kept:
                (mine / name).write_bytes((other / name).read_bytes())
            self.cluster.signal("n1", signal.SIGHUP)
            until(lambda: "reload_failed" in log.read_text(), "a refusal")
            self.assertIn(whose, log.read_text())
            # The old one is still shown: n1 is there for who comes now.
            until(lambda: self.cluster.status().get("state") == "healthy", "all members up")
            self.cluster.run("stop", "n1")
            self.assertIn(whose, run_foreground(self.cluster, "n1")[1])
        finally:
            for name, content in kept.items():
                (mine / name).write_bytes(content)
            self.cluster.run("start", "n1")

    def test_files_that_cant_be_loaded_are_an_alarm_until_they_can(self):
        """Else the old certificate goes on until it ends, and only the log knew. The gate's is here, too."""
        def alarms():
            self.cluster.signal("n1", signal.SIGHUP)
            members = self.cluster.status().get("members", [])
            return [alarm for one in members for alarm in one["alarms"] if one["name"] == "n1"]
        folder = self.cluster.dir / "n1/tls"
        for name in ("member.key", "gate.pem"):
            kept = (folder / name).read_bytes()
            try:
                (folder / name).write_bytes((self.cluster.dir / "n2/tls/member.key").read_bytes())
                until(lambda: any(one.startswith("reload_failed ") for one in alarms()), f"the alarm about {name}")
                said = self.cluster.run("why")
                self.assertRegex(said.stdout, rf"reload_failed: n1 .*{name}")
                self.assertIn("kill -HUP $(cat n1/raftd.pid)", said.stderr)
            finally:
                (folder / name).write_bytes(kept)
            until(lambda: not alarms(), "its end")

    def test_a_member_says_when_its_certificate_ends_soon(self):
        def alarms():
            members = self.cluster.status().get("members", [])
            return next(one["alarms"] for one in members if one["name"] == "n2")
        for words, raised in ((["--days", "20"], True), ([], False)):
            self.cluster.run("tls", "renew", "n2", *words)
            self.cluster.signal("n2", signal.SIGHUP)
            until(lambda: ("certificate_ends_soon" in alarms()) == raised, f"the alarm: {raised}")

    def test_a_client_whose_certificate_ends_soon_is_named(self):
        """Who runs it may be elsewhere, and it fails from one second to the next."""
        def alarms():
            return {alarm for one in self.cluster.status().get("members", []) for alarm in one["alarms"]}
        named = "client_certificate_ends client=ingest"
        for days, raised in ((20, True), (60, False)):
            folder = self.cluster.work / f"ingest-{days}"
            self.cluster.run("tls", "client", "ingest", "--rights", "append", "--days", days, "--into", folder)
            raftctl("--credentials", folder, "--endpoint", self.endpoints(), "status", cwd=self.cluster.work)
            until(lambda: (named in alarms()) == raised, f"the alarm: {raised}")
            if raised:
                self.assertIn("(client=ingest)", self.cluster.run("why").stdout)


if __name__ == "__main__":
    main()
