"""Tests the certificates that raftctl issues, renews and replaces, and the identities that they carry. The handshakes
use Python's ssl module as an independent check of raftd's TLS code."""

import contextlib
import fcntl
import json
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import tempfile
import unittest

from tests.harness.authority import Clock
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.directories import has_opened


def run_handshake(first, second):
    """Runs a TLS handshake in memory. Raises the error of the side that rejects its peer."""
    todo = [first, second]
    for _ in range(10):
        for end, other in ((first, second), (second, first)):
            with contextlib.suppress(ssl.SSLWantReadError):
                end.tls.do_handshake()
                todo = [item for item in todo if item is not end]
            other.received.write(end.sent.read())
        if not todo:
            return
    raise AssertionError("the handshake did not complete")


class Endpoint:
    def __init__(self, context, is_server):
        self.received, self.sent = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.received, self.sent, server_side=is_server)

    def other(self):
        """Returns the peer's identity from the only subject alternative name in its certificate."""
        (kind, uri), = self.tls.getpeercert()["subjectAltName"]
        assert kind == "URI", kind
        return uri.split("/", 3)[3]


def connect_with_tls(member, client_dir, kind, ca_file):
    """Connects `client_dir` to `member` (both directories) and returns the verified identities as (client, server)."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(member / "member.pem", member / "member.key")
    server.load_verify_locations(member / ca_file)
    server.verify_mode = ssl.CERT_REQUIRED
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.load_cert_chain(client_dir / f"{kind}.pem", client_dir / f"{kind}.key")
    client.load_verify_locations(client_dir / "members-ca.pem")
    at_client, at_server = Endpoint(client, False), Endpoint(server, True)
    run_handshake(at_client, at_server)
    return at_server.other(), at_client.other()


class Certificates(unittest.TestCase):
    def setUp(self):
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        self.addCleanup(shutil.rmtree, self.work, ignore_errors=True)
        self.dir = self.work / "demo"

    def init(self, *flags):
        return raftctl("init", "demo", "--nodes", 3, *flags, cwd=self.work)

    def run_(self, *arguments, **options):
        return raftctl(*arguments, cwd=self.dir, **options)

    def shown(self):
        listed = json.loads(self.run_("tls", "show", "-o", "json").stdout)["certificates"]
        return {item["file"]: item for item in listed}

    def files(self):
        files = [path for path in self.dir.rglob("*") if path.is_file()]
        return {str(path.relative_to(self.dir)): path.read_bytes() for path in files}

    def test_init_with_tls_issues_certificates(self):
        self.init("--tls")
        self.assertEqual(connect_with_tls(self.dir / "n1/tls", self.dir / "tls", "client", "clients-ca.pem"),
                         ("client/admin/admin", "member/1"))
        self.assertEqual(connect_with_tls(self.dir / "n1/tls", self.dir / "n3/tls", "member", "members-ca.pem"),
                         ("member/3", "member/1"))
        with self.assertRaises(ssl.SSLError):  # a client cannot impersonate a member
            connect_with_tls(self.dir / "n1/tls", self.dir / "tls", "client", "members-ca.pem")
        self.run_("config", "check")
        self.run_("fsck")
        self.assertIsNone(json.loads(self.run_("tls", "show", "-o", "json").stdout)["tokens"], "no member is running")
        open_files = [path for path in self.dir.rglob("*.key") if path.stat().st_mode & 0o077]
        self.assertEqual(open_files, [])
        self.run_("destroy", "--yes")
        self.assertFalse(self.dir.exists())

    def test_tls_init_enables_tls_and_is_idempotent(self):
        self.init()
        own = self.dir / "n2" / "raftd.toml"
        own.write_text(own.read_text() + "\n# mine\n")
        before = self.files()
        done = self.run_("tls", "init")
        self.assertIn("hint: raftctl stop && raftctl start", done.stderr)
        after = self.files()
        for name, text in before.items():
            expected = text.replace(b"\n[tls]\n", b'\n[tls]\ndir = "tls"\n') if name.endswith("raftd.toml") else text
            self.assertEqual(after[name], expected, name)
        self.assertIn("TLS is already set up", self.run_("tls", "init").stderr)
        self.assertEqual(self.files(), after)

    def test_renew_replaces_certificates_and_keeps_keys(self):
        self.init("--tls")
        before = self.files()
        with Clock(self.work, hours=-20):
            self.run_("tls", "renew", "n2", "--days", 1)
        changed = {name for name, text in self.files().items() if text != before[name]}
        renewed = {"n2/tls/member.pem", "n2/tls/gate.pem"}
        self.assertEqual(changed, renewed, "the key must not change, so that it always matches the certificate")
        self.assertEqual({name for name, item in self.shown().items() if item["expires_soon"]}, renewed)
        self.assertIn("hint: raftctl tls renew", self.run_("tls", "show").stderr)
        self.run_("tls", "renew")
        self.assertFalse(any(item["expires_soon"] for item in self.shown().values()))
        self.assertEqual(self.files()["tls/authority/members-ca.pem"], before["tls/authority/members-ca.pem"])

    def test_renew_into_serves_remote_member(self):
        self.init("--tls")
        shutil.move(self.dir / "n3", self.work / "n3")
        self.assertIn("--into DIR", self.run_("tls", "renew", "n3", check=6).stderr)
        self.run_("tls", "renew", "n3", "--into", "for-n3")
        self.assertEqual(connect_with_tls(self.dir / "n1/tls", self.dir / "for-n3", "member", "members-ca.pem"),
                         ("member/3", "member/1"))
        self.run_("destroy", "--yes")  # n3 still exists and needs the certificate authority
        self.assertTrue((self.dir / "tls/authority/members-ca.key").exists())

    def test_client_certificates_carry_name_and_permissions(self):
        self.init("--tls")
        self.run_("tls", "client", "ingest", "--permissions", "append")
        self.run_("tls", "client", "alice", "--permissions", "read+append", "--into", "../a")
        meets = [connect_with_tls(self.dir / "n2/tls", directory, "client", "clients-ca.pem")[0]
                 for directory in (self.dir / "ingest-tls", self.work / "a")]
        self.assertEqual(meets, ["client/append/ingest", "client/append+read/alice"])
        self.run_("tls", "client", "ingest", "--permissions", "admin", check=7)
        self.assertEqual(self.shown()["ingest-tls/client.pem"]["subject"], "demo client ingest")
        self.assertIn("is not one of", self.run_("tls", "client", "bob", "--permissions", "all", check=2).stderr)
        for name in ("a/b", "a,b"):
            self.run_("tls", "client", name, "--permissions", "read", check=2)
        self.run_("destroy", "--yes")
        self.assertFalse(self.dir.exists())

    def test_renewal_hints_keep_the_directory_and_the_permissions(self):
        self.init("--tls")
        self.run_("tls", "client", "ingest", "--permissions", "append", "--into", "app-tls")
        self.run_("tls", "gateway", "edge", "--host", "log.example.org", "--permissions", "read")
        before = self.shown()
        for file in self.dir.glob("tls/authority/clients-ca.*"):
            file.unlink()
        self.run_("tls", "init")
        authority = self.dir / "tls/authority"
        authority.rename(self.work / "authority")
        mismatched = self.dir / "app-tls/client.key"
        key = mismatched.read_bytes()
        shutil.copy(self.dir / "tls/client.key", mismatched)
        self.assertIn("hint: on a machine with the CA's keys, run raftctl tls client ingest",
                      self.run_("tls", "show").stderr)
        mismatched.write_bytes(key)
        (self.work / "authority").rename(authority)
        for line in self.run_("tls", "show").stderr.splitlines():
            if line.startswith("hint: "):
                subprocess.run(line.removeprefix("hint: "), shell=True, cwd=self.dir, env=ENVIRONMENT,
                               capture_output=True, timeout=TIMEOUT, check=True)
        after = self.shown()
        for file in ("app-tls/client.pem", "edge-tls/gate.pem"):
            with self.subTest(file):
                self.assertIn(file, after)
                self.assertEqual((after[file]["uri"], after[file].get("error")), (before[file]["uri"], None))

    def test_replacing_client_ca_invalidates_stolen_key(self):
        self.init("--tls")
        shutil.copytree(self.dir / "tls", self.work / "stolen")
        for file in self.dir.glob("tls/authority/clients-ca.*"):
            file.unlink()
        self.run_("tls", "init")
        self.assertNotEqual(self.files()["tls/client.key"], (self.work / "stolen/client.key").read_bytes())
        with self.assertRaises(ssl.SSLError):
            connect_with_tls(self.dir / "n1/tls", self.work / "stolen", "client", "clients-ca.pem")
        self.assertEqual(connect_with_tls(self.dir / "n1/tls", self.dir / "tls", "client", "clients-ca.pem")[0],
                         "client/admin/admin")

    def test_renew_uses_id_from_data_directory(self):
        """Until a replacement member has caught up, its ID differs from the one in cluster.toml."""
        self.init("--tls")
        file = self.dir / "cluster.toml"
        file.write_text(file.read_text().replace("id = 1\n", "id = 4\n"))
        self.run_("tls", "renew", "n1")
        identity, _ = connect_with_tls(self.dir / "n2/tls", self.dir / "n1/tls", "member", "members-ca.pem")
        self.assertEqual(identity, "member/1")

    def test_renew_reads_ca_after_acquiring_lock(self):
        self.init("--tls")
        shutil.copytree(self.dir, self.work / "copy")
        for file in (self.work / "copy/tls/authority").glob("clients-ca.*"):
            file.unlink()
        raftctl("tls", "init", cwd=self.work / "copy")
        directory = os.open(self.dir, os.O_RDONLY)
        fcntl.flock(directory, fcntl.LOCK_EX)
        with subprocess.Popen(["raftctl", "tls", "renew"], cwd=self.dir, env=ENVIRONMENT,
                              stderr=subprocess.DEVNULL) as renewal:
            until(lambda: has_opened(renewal.pid, self.dir), "the lock wait")
            for file in (self.work / "copy/tls/authority").iterdir():
                shutil.copy(file, self.dir / "tls/authority")
            os.close(directory)
            self.assertEqual(renewal.wait(TIMEOUT), 0)
        self.assertEqual((self.dir / "n1/tls/clients-ca.pem").read_bytes(),
                         (self.work / "copy/tls/authority/clients-ca.pem").read_bytes())

    def test_new_member_ca_requires_restart_even_after_interruption(self):
        self.init("--tls")
        old = (self.dir / "n2/tls/members-ca.pem").read_bytes()
        for file in (self.dir / "tls/authority").glob("members-ca.*"):
            file.unlink()
        restart = [json.loads(self.run_("tls", "init", "-o", "json").stdout)["restart_all"]]
        (self.dir / "n2/tls/members-ca.pem").write_bytes(old)  # simulates an interruption before n2 was updated
        restart += [json.loads(self.run_("tls", "init", "-o", "json").stdout)["restart_all"] for _ in range(2)]
        self.assertEqual(restart, [True, True, False])

    def test_refuses_to_sign_when_clock_is_behind(self):
        self.init("--tls")
        before = self.files()
        with Clock(self.work, hours=-400 * 24):
            for command in ("init", "renew"):
                self.assertIn("clock is behind", self.run_("tls", command, check=1).stderr)
        self.assertEqual(self.files(), before)

    def test_commands_fail_without_ca(self):
        self.init()
        for command in (["renew"], ["client", "x", "--permissions", "read"], ["show"]):
            self.assertIn("hint: raftctl tls init", self.run_("tls", *command, check=6).stderr)
        self.run_("tls", "init")
        shutil.rmtree(self.dir / "tls" / "authority")
        before = self.files()
        for command in (["tls", "init"], ["tls", "renew"], ["tls", "client", "x", "--permissions", "read"],
                        ["member", "replace", "n1", "--local"]):
            self.assertIn("signed on another machine", self.run_(*command, check=7).stderr, command)
        self.assertIn("member replace", self.run_("member", "replace", "n1", "--local", check=7).stderr)
        self.assertEqual(self.files(), before)

    def test_doctor_reports_expiry_and_readable_keys(self):
        raftctl("init", "demo", "--nodes", 1, "--tls", cwd=self.work)
        self.assertRegex(self.run_("doctor", check=False).stdout, "(?m)^good +tls: 5 certificates")
        with Clock(self.work, hours=-20):
            self.run_("tls", "renew", "n1", "--days", 1)
        (self.dir / "n1/tls/member.key").chmod(0o644)
        output = self.run_("doctor", check=False).stdout
        self.assertRegex(output, "(?m)^warning +tls: .*/n1/tls/member.pem expires on .*: raftctl tls renew")
        self.assertRegex(output,
                         "(?m)^warning +tls: the private key for .*/n1/tls/member.pem is readable by other users; "
                         "run chmod 600 ")


class Reloading(unittest.TestCase):
    def test_invalid_settings_do_not_block_certificate_reload(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            log = cluster.dir / "n1" / "raftd.log"
            seen = len(log.read_text())
            cluster.run("tls", "renew", "n1")
            cluster.configure("n1", "limits", tails_max=0)
            cluster.signal("n1", signal.SIGHUP)
            until(lambda: "applied=certificate" in log.read_text()[seen:], "the certificate reload")


class Joining(unittest.TestCase):
    def test_new_member_gets_certificate(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.names.append("n2")
            cluster.run("member", "add", "n2", "--local")
            cluster.run("member", "add", "n3", "--peer", "127.0.0.1:9", "--prepare-dir", "for-n3")
            ours = cluster.dir / "n1/tls"
            self.assertEqual(connect_with_tls(ours, cluster.dir / "n2/tls", "member", "members-ca.pem")[0], "member/2")
            self.assertEqual(connect_with_tls(ours, cluster.dir / "for-n3/n3/tls", "member", "members-ca.pem")[0],
                             "member/3")
            self.assertIn('dir = "tls"', (cluster.dir / "for-n3/n3/raftd.toml").read_text())


if __name__ == "__main__":
    main()
