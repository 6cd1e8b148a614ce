"""Tests `raftctl tls revoke` with real members and gateways: each protocol, a full disk, crashes and restores."""

import http.client
import json
import re
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import unittest

from tests.e2e.security import external_ca_test
from tests.harness.authority import install, requires_openssl
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver
from tests.harness.tiers import long_tier


def first_address(cluster, key):
    return re.search(rf'(?m)^{key} = "(.*?)"', (cluster.dir / "cluster.toml").read_text())[1]


def tls_context(ca, certificate, key):
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(certificate, key)
    return context


def get_as(cluster, holder, path):
    """Returns the response of the first gateway, once its headers have arrived."""
    context = tls_context(*(cluster.dir / holder / name for name in ("clients-ca.pem", "client.pem", "client.key")))
    connection = http.client.HTTPSConnection(first_address(cluster, "http"), context=context, timeout=TIMEOUT)
    connection.request("GET", path, headers={"Connection": "close"})
    return connection.getresponse()


def issue(cluster, directory):
    cluster.run("tls", "client", "app", "--permissions", "append+read", "--into", directory)


def revoke(cluster, target):
    return json.loads(cluster.run("tls", "revoke", target, "-o", "json").stdout)


class OwnCa(unittest.TestCase):
    def test_a_gateway_that_starts_without_a_leader_serves_only_metrics(self):
        with Cluster(3, flags=["--tls"]) as cluster:
            def status(holder, path):
                with get_as(cluster, holder, path) as response:
                    return response.status

            issue(cluster, "revoked")
            self.assertEqual(revoke(cluster, "app")["unconfirmed"], [])
            issue(cluster, "valid")
            cluster.run("stop")
            cluster.run("start", "n1", "--wait", "ready")
            until(lambda: status("revoked", "/metrics") == 401, "n1 has replayed the revocation")
            with get_as(cluster, "valid", "/metrics") as response:
                self.assertIn(b'\nraftd_accepts_appends{cluster="demo"} 0\n', response.read())
            for holder in ("revoked", "valid"):
                self.assertEqual(status(holder, "/v1/records?stale"), 503)

    def test_a_name_revokes_its_existing_certificates_everywhere(self):
        with Cluster(3, flags=["--tls"]) as cluster:
            cluster.run("append", "one")
            for directory in ("first", "second"):
                issue(cluster, directory)
            follow = ["raftctl", "--credentials", "first", "tail", "--from", "first", "-f"]
            with (get_as(cluster, "second", "/v1/records?follow") as stream,
                  subprocess.Popen(follow, cwd=cluster.dir, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE,
                                   stderr=subprocess.PIPE) as tail):
                try:
                    self.assertIn("one", tail.stdout.readline())
                    result = revoke(cluster, "app")
                    self.assertEqual((len(result["keys"]), result["unconfirmed"]), (2, []))
                    self.assertEqual(tail.wait(TIMEOUT), 9)
                    self.assertIn("revoked", tail.stderr.read())
                    self.assertRaises((http.client.IncompleteRead, OSError), stream.read)
                finally:
                    tail.kill()
            issue(cluster, "third")
            for holder, code, status in (("first", 9, 401), ("second", 9, 401), ("third", 0, 200)):
                cluster.run("--credentials", holder, "append", "x", check=code)
                with get_as(cluster, holder, "/v1/cursors") as response:
                    self.assertEqual(response.status, status)
            for key in result["keys"]:
                cluster.run("tls", "unrevoke", key)
            cluster.run("--credentials", "first", "append", "x")
            cluster.run("stop", "n3")
            self.assertIn("n3", revoke(cluster, "first/client.pem")["unconfirmed"])
            self.assertIn("not confirmed by n3", cluster.run("tls", "revoke", "first", "-q").stderr)
            cluster.run("--credentials", "second", "append", "x")

    @long_tier
    def test_a_copy_of_the_ca_does_not_claim_to_know_all_keys(self):
        with Cluster(1, flags=["--tls"], gateways=0) as cluster:
            tls, original = cluster.dir / "tls", cluster.work / "original"
            issue(cluster, "older")
            shutil.copytree(tls, cluster.work / "backup")
            issue(cluster, "newer")
            tls.rename(original)
            shutil.copytree(cluster.work / "backup", tls)

            refused = cluster.run("tls", "revoke", "app", "-o", "json", check=7)
            self.assertFalse(json.loads(refused.stdout)["complete"])
            self.assertIn("is a copy", refused.stderr)
            self.assertIn("is a copy", cluster.run("tls", "revoke", "unknown", check=7).stderr)
            cluster.run("--credentials", "older", "append", "x", check=9)
            cluster.run("--credentials", "newer", "append", "x")

            shutil.copy(original / "authority/issued-keys", tls / "authority")
            subprocess.run(refused.stderr.split("run: ")[-1], shell=True, check=True, cwd=cluster.dir)
            self.assertTrue(revoke(cluster, "app")["complete"])
            cluster.run("--credentials", "newer", "append", "x", check=9)

    def test_a_removed_member_that_still_runs_is_unconfirmed(self):
        with Cluster(3, flags=["--tls"], gateways=0) as cluster:
            issue(cluster, "stolen")
            # Outside the cluster's directory, the command neither stops n3 nor removes it from cluster.toml.
            raftctl("--endpoint", cluster.status()["members"][0]["client"], "--credentials", cluster.dir / "tls",
                    "member", "remove", "n3", "--yes", cwd=cluster.work)
            until(lambda: "n3 (not a member)" in revoke(cluster, "app")["unconfirmed"], "n3 is unconfirmed")

    @long_tier
    def test_a_file_may_have_a_chain_but_not_several_clients(self):
        with Cluster(1, flags=["--tls"], gateways=0) as cluster:
            def concatenate(*names):
                (cluster.dir / "all.pem").write_text("".join((cluster.dir / name).read_text() for name in names))
                return "all.pem"

            for directory in ("first", "second"):
                issue(cluster, directory)
            refused = cluster.run("tls", "revoke", concatenate("first/client.pem", "second/client.pem"), check=2)
            self.assertIn("has 2 certificates", refused.stderr)
            self.assertEqual(len(revoke(cluster, concatenate("first/client.pem", "tls/clients-ca.pem"))["keys"]), 1)

    def test_only_clients_are_revoked_and_the_operator_is_not_locked_out(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            for target in ("n1", "n1/tls/member.pem", "n1/tls/gate.pem", "tls/clients-ca.pem"):
                self.assertIn("cannot be revoked", cluster.run("tls", "revoke", target, check=2).stderr)
            cluster.run("tls", "revoke", "nobody", check=6)
            hint = re.search(r"hint: (.*)", cluster.run("tls", "revoke", "admin").stderr)[1]
            cluster.run("append", "x", check=9)
            listed = cluster.run("--endpoint", f"unix:{cluster.dir}/n1/data/admin.sock", "tls", "revoked").stdout
            self.assertIn("admin", listed)
            subprocess.run(["bash", "-c", hint], cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, check=True)
            cluster.run("append", "x")

    @long_tier
    def test_revoked_certificates_are_marked_and_their_hints_work(self):
        def errors():
            shown = json.loads(cluster.run("tls", "show", "-o", "json").stdout)["certificates"]
            return {item["file"]: item["error"] for item in shown if "error" in item}

        with Cluster(1, flags=["--tls"]) as cluster:
            issue(cluster, "app-tls")
            for name, directory in (("app", "app-tls"), ("admin", "tls")):
                revoke(cluster, name)
                file = f"{directory}/client.pem"
                self.assertEqual(errors(), {file: "its key is revoked"})
                self.assertRegex(cluster.run("doctor", check=1).stdout, rf"(?m)^bad +tls: .*/{file}: .* is revoked")
                hint = re.search(r"hint: (.*)", cluster.run("tls", "show").stderr)[1]
                subprocess.run(["bash", "-c", hint], cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, check=True)
                self.assertEqual(errors(), {})
                cluster.run("--credentials", directory, "append", "x")

    def test_a_revocation_on_a_full_disk_survives_a_crash(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            issue(cluster, "stolen")
            cluster.configure("n1", "log", disk_free_min="1TiB")
            cluster.signal("n1", signal.SIGHUP)
            until(lambda: "disk_full" in cluster.run("why", "-o", "json", check=False).stdout, "the disk is full")
            revoke(cluster, "stolen")
            cluster.kill("n1")
            cluster.run("start", "--wait", "ready")
            cluster.run("tls", "revoked")
            cluster.run("--credentials", "stolen", "tail", "--stale", check=9)


@requires_openssl
class AnotherCa(unittest.TestCase):
    def test_kafka_connections_end_and_new_ones_get_an_alert(self):
        def api_versions(connection):
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
            return connection.recv(4096)

        def connect(holder):
            context = tls_context(*(holder / name for name in ("ca.crt", "tls.crt", "tls.key")))
            plain = socket.create_connection(("127.0.0.1", BASE_PORT + 250), TIMEOUT)
            return context.wrap_socket(plain, server_hostname="127.0.0.1")

        with external_ca_test.ExternalCluster(1) as cluster:
            stolen = cluster.holder("shop.apps.corp.test")
            self.assertIn("cannot be revoked", cluster.run("tls", "revoke", "n1/tls", check=2).stderr)
            with connect(stolen) as connection:
                self.assertTrue(api_versions(connection))
                revoke(cluster, stolen)
                self.assertEqual(connection.recv(4096), b"")
            with self.assertRaisesRegex(ssl.SSLError, "revoked"), connect(stolen) as connection:
                connection.recv(4096)
            with connect(cluster.holder("shop.apps.corp.test")) as connection:
                self.assertTrue(api_versions(connection))

    def test_a_key_stays_revoked_as_a_compressed_point(self):
        def openssl(*words):
            return subprocess.run(["openssl", *map(str, words)], cwd=cluster.ca.dir, env=ENVIRONMENT, text=True,
                                  capture_output=True, timeout=TIMEOUT, check=True).stdout

        with external_ca_test.ExternalCluster(1) as cluster:
            stolen = cluster.holder("shop.apps.corp.test")
            openssl("ec", "-in", stolen / "tls.key", "-conv_form", "compressed", "-out", "same.key")
            certificate = openssl("req", "-x509", "-config", "/dev/null", "-key", "same.key", "-subj", "/",
                                  "-CA", "issuer.crt", "-CAkey", "issuer.key",
                                  "-addext", "subjectAltName=critical,DNS:shop.apps.corp.test")
            again = install(cluster.work / "again", {"tls.crt": certificate + cluster.ca.intermediate,
                                                     "tls.key": (cluster.ca.dir / "same.key").read_text(),
                                                     "ca.crt": cluster.ca.root})
            cluster.run("--credentials", again, "append", "x")
            revoke(cluster, stolen)
            self.assertIn("revoked", cluster.run("--credentials", again, "append", "x", check=False).stderr)

    def test_restores_keep_later_revocations(self):
        with external_ca_test.ExternalCluster(1) as cluster:
            saved, logged = cluster.holder("saved.apps.corp.test"), cluster.holder("logged.apps.corp.test")
            cluster.run("append", "one")
            revoke(cluster, saved)
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("append", "two")
            cluster.run("append", "three")
            revoke(cluster, logged)
            cluster.run("stop")
            restore = ["snapshot", "restore", "backup.tar", "new", "--yes"]
            recover = ["recover", "--force-new-cluster", "demo/n1/data", "--into", "new", "--yes"]
            for words, count in ((restore, 1), ([*restore, "--to", "1"], 1), (recover, 2), ([*recover, "--to", "1"], 2),
                                 ([*recover, "--to", "2"], 2)):
                listed = self.revoked_after(cluster, words)
                self.assertEqual(len(listed), count, words)
                self.assertIn("saved.apps.corp.test", listed)

    def test_restores_from_a_bucket_keep_later_revocations(self):
        with StubServer() as server, server.configured(), external_ca_test.ExternalCluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "save", "--into", LOCATION)
            revoke(cluster, cluster.holder("saved.apps.corp.test"))
            cluster.run("append", "two")
            cluster.run("snapshot", "save", "--into", LOCATION)
            with Saver(cluster) as saver:
                saver.wait_for(2)
                revoke(cluster, cluster.holder("logged.apps.corp.test"))
                cluster.run("append", "three")
                saver.wait_for(3)
            cluster.run("stop")
            for flags in ([], ["--to", "1"], ["--to", "2"]):
                listed = self.revoked_after(cluster, ["snapshot", "restore", LOCATION, "new", "--yes", *flags])
                self.assertCountEqual(listed, ["saved.apps.corp.test", "logged.apps.corp.test"], flags)

    def revoked_after(self, cluster, words):
        """Returns the names of the revoked keys in the cluster that the command `words` creates in `new`."""
        raftctl(*words, cwd=cluster.work)
        directory = cluster.work / "new"
        config = next(directory.glob("*/raftd.toml"))
        with cluster.spawn("raftd", "--config", self.use_certificate(cluster, config)):
            endpoint = ["--endpoint", f"unix:{config.parent}/data/admin.sock"]
            until(lambda: raftctl(*endpoint, "tls", "revoked", check=False).returncode == 0, "a leader")
            listed = json.loads(raftctl(*endpoint, "tls", "revoked", "-o", "json").stdout)["revoked"]
        shutil.rmtree(directory)
        return [key["name"] for key in listed]

    @staticmethod
    def use_certificate(cluster, config):
        """Makes the restored member with the settings `config` use the certificate of the original n1."""
        text = re.sub(r"(?m)^(dir|members|gateways|clients) = .*\n", "", config.read_text())
        settings = f'[tls]\ndir = "{cluster.dir}/n1/tls"\nmembers = "*.raftd.test, 127.0.0.1"\n'
        config.write_text(text.replace("[tls]\n", settings) if "[tls]\n" in text else text + settings)
        return config


if __name__ == "__main__":
    main()
