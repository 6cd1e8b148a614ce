"""Tests `raftctl token` with real gateways: several machines, a full disk, a paused gateway and restores."""

import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import unittest
import unittest.mock

from client.python import raftd
from tests.harness.cluster import (BASE_PORT, ENVIRONMENT, IMPATIENT, TIMEOUT, Cluster, main, raftctl,
                                   stop_processes_in, suspend, until)
from tests.harness.tiers import long_tier


def send(directory, token, path="/v1/cursors", name="n1", method="GET"):
    """Returns the response of the gateway of `name`, once its headers have arrived."""
    address = re.search(rf'name = "{name}".*?http = "(.*?)"', (directory / "cluster.toml").read_text(), re.S)[1]
    context = ssl.create_default_context(cafile=directory / "tls/clients-ca.pem")
    connection = http.client.HTTPSConnection(address, context=context, timeout=TIMEOUT)
    connection.request(method, path, headers={"Authorization": f"Bearer {token}", "Connection": "close"})
    return connection.getresponse()


def status(*arguments, **options):
    with send(*arguments, **options) as response:
        return response.status


def create(directory, name, *flags, permissions="read"):
    return raftctl("token", "create", name, "--permissions", permissions, *flags, cwd=directory).stdout.strip()


def names(directory):
    return [item["name"] for item in json.loads(raftctl("token", "list", "-o", "json", cwd=directory).stdout)["tokens"]]


class Tokens(unittest.TestCase):
    def test_creation_fails_if_nobody_receives_the_token(self):
        reader, writer = os.pipe()
        os.close(reader)
        with Cluster(1, flags=["--tls"]) as cluster, open(writer, "wb") as broken:
            for name in ("text", "json"):
                done = subprocess.run(["raftctl", "token", "create", name, "--permissions", "read", "-o", name],
                                      cwd=cluster.dir, env=ENVIRONMENT, stdout=broken, stderr=subprocess.PIPE,
                                      text=True, timeout=TIMEOUT, check=False)
                self.assertEqual(done.returncode, 1, done.stderr)
                self.assertIn(f"hint: raftctl token revoke {name};", done.stderr)

    def test_a_change_on_one_machine_takes_effect_on_the_others(self):
        with Cluster(1, flags=["--tls"], election_timeout=IMPATIENT) as cluster:
            early = create(cluster.dir, "early")
            self.assertEqual(status(cluster.dir, early), 200)
            machines = {"n1": cluster.dir}
            for number in (2, 3):
                name, directory = f"n{number}", cluster.work / f"machine{number}"
                add = ["member", "add", name, "--peer", f"127.0.0.1:{BASE_PORT + 3 + number}"]
                cluster.run(*add, "--prepare-dir", directory)
                self.addCleanup(stop_processes_in, directory)
                raftctl("start", "--wait", "ready", cwd=directory)
                cluster.run(*add)
                machines[name] = directory

            def statuses(token):
                return [status(directory, token, name=name) for name, directory in machines.items()]

            first_statuses = until(lambda: 503 not in (found := statuses(early)) and found, "the new gateways register")
            self.assertEqual(first_statuses, [200] * 3)
            alice = create(machines["n2"], "alice")
            self.assertEqual(statuses(alice) + statuses(early), [200] * 6)
            self.assertEqual(names(machines["n3"]), ["alice", "early"])
            with send(cluster.dir, early, "/v1/records?from=first&follow") as stream:
                raftctl("token", "revoke", "early", cwd=machines["n3"])
                self.assertEqual(statuses(early), [401] * 3)
                self.assertRaises((http.client.IncompleteRead, OSError), stream.read)

            # A machine without a cluster directory needs an endpoint and the permission admin.
            endpoint = re.search(r'client = "(.*?)"', (cluster.dir / "cluster.toml").read_text())[1]
            cluster.run("tls", "client", "app", "--permissions", "append+read")
            for words in (["create", "x", "--permissions", "read"], ["revoke", "alice"], ["list"]):
                raftctl("token", *words, "--endpoint", endpoint, "--credentials", cluster.dir / "app-tls",
                        cwd=cluster.work, check=9)
            remote = ["--endpoint", endpoint, "--credentials", cluster.dir / "tls"]
            self.assertEqual(statuses(create(cluster.work, "bob", *remote)), [200] * 3)
            revoked = raftctl("token", "revoke", "alice", *remote, "-o", "json", cwd=cluster.work).stdout
            self.assertTrue(json.loads(revoked)["revoked"])
            self.assertEqual(statuses(alice), [401] * 3)

            # Without a leader, raftctl changes no token, and a gateway that has just started accepts none.
            for directory in machines.values():
                raftctl("stop", cwd=directory)
            cluster.run("token", "create", "late", "--permissions", "read", check=3)
            cluster.run("token", "revoke", "early", check=3)
            cluster.run("start", "--wait", "ready")
            self.assertEqual(status(cluster.dir, early, "/v1/status"), 503)

    def test_a_token_can_be_revoked_on_a_full_disk(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            tokens = [create(cluster.dir, user) for user in ("alice", "bob")]
            cluster.configure("n1", "log", disk_free_min="1TiB")
            cluster.signal("n1", signal.SIGHUP)
            until(lambda: "disk_full" in cluster.run("why", "-o", "json", check=False).stdout, "the disk is full")
            cluster.run("token", "revoke", "alice")
            self.assertEqual([status(cluster.dir, token) for token in tokens], [401, 200])
            self.assertEqual(names(cluster.dir), ["bob"])
            cluster.run("stop")
            cluster.run("fsck")
            cluster.run("start", "--wait", "ready")
            self.assertEqual(names(cluster.dir), ["bob"])

    @long_tier
    def test_a_token_that_a_full_disk_refuses_is_not_reported_as_uncertain(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.configure("n1", "log", disk_free_min="1TiB", disk_free_reserve="1TiB")
            cluster.run("stop")
            cluster.run("start", "--wait", "ready")
            until(lambda: "disk_full" in cluster.run("why", "-o", "json", check=False).stdout, "the disk is full")
            words = ["token", "create", "alice", "--permissions", "read", "--timeout", "1s"]
            # If the timeout expires while an attempt is in flight, the outcome is indeed unknown.
            until(lambda: cluster.run(*words, check=False).returncode == 4, "a refusal")
            self.assertEqual(names(cluster.dir), [])

    @long_tier
    def test_a_paused_gateway_does_not_reject_a_new_token(self):
        """With this --timeout, raftctl also gives up on its first attempt and has to repeat the request."""
        with Cluster(1, flags=["--tls"]) as cluster:
            create(cluster.dir, "first")
            pid = int((cluster.dir / "n1/raftgate.pid").read_text())
            suspend(pid)
            try:
                token = create(cluster.dir, "alice", "--timeout", "4s")
            finally:
                os.kill(pid, signal.SIGCONT)
            self.assertEqual(status(cluster.dir, token), 200)

    def test_the_gateway_of_a_removed_member_accepts_no_token(self):
        """The gateway can still read from the other members, but it would never learn of a revocation."""
        with Cluster(1, flags=["--tls"]) as cluster:
            token, directory = create(cluster.dir, "alice"), cluster.work / "machine2"
            add = ["member", "add", "n2", "--learner", "--peer", f"127.0.0.1:{BASE_PORT + 5}"]
            cluster.run(*add, "--prepare-dir", directory)
            raftctl("start", "--wait", "ready", cwd=directory)
            cluster.run(*add)
            until(lambda: status(directory, token, name="n2") == 200, "the new gateway registers")
            with send(directory, token, "/v1/records?stale&follow", "n2") as stream:
                self.assertEqual(stream.status, 200)
                cluster.run("member", "remove", "n2", "--yes")
                cluster.run("token", "revoke", "alice")
                until(lambda: status(directory, token, "/v1/records?stale", "n2") == 503, "the token stops working")
                self.assertRaises((http.client.IncompleteRead, ConnectionError, ssl.SSLError), stream.read)

    def test_a_restored_cluster_has_no_tokens(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.run("append", "one")
            token = create(cluster.dir, "alice")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            for words in (["snapshot", "restore", "backup.tar", "new"],
                          ["recover", "--force-new-cluster", "demo/n1/data", "--into", "new", "--yes"]):
                printed = raftctl(*words, cwd=cluster.work).stderr
                self.assertIn("has no tokens", printed)
                self.assertNotIn("Kafka", printed)
                directory = cluster.work / "new"
                raftctl("tls", "init", cwd=directory)
                raftctl("start", cwd=directory)
                self.assertEqual(status(directory, token), 401)
                self.assertEqual(status(directory, create(directory, "bob")), 200)
                self.assertEqual(names(directory), ["bob"])
                raftctl("stop", cwd=directory)
                shutil.rmtree(directory)

    def test_the_signing_secret_can_come_from_a_file(self):
        with Cluster(2, start=False, gateways=2, flags=["--tls"]) as cluster:
            (cluster.dir / "n2/gateway.toml").write_text('format = 1\nsigning_secret_file = "secret"\n')
            secret = cluster.dir / "n2/secret"
            secret.write_text("short\n")
            self.assertIn("no signing secret of at least 32 bytes", cluster.run("start", check=10).stderr)
            secret.write_text("s" * 32 + "\n")
            cluster.run("start")
            token = create(cluster.dir, "alice", permissions="append")

            def open_key(name):
                with send(cluster.dir, token, "/v1/producers?name=job", name, "POST") as response:
                    return json.load(response)["key"]

            self.assertNotEqual(open_key("n1"), open_key("n2"))
            secret.write_text((cluster.dir / "n1/tls/gate.key").read_text().splitlines()[-1])
            until(lambda: open_key("n1") == open_key("n2"), "the gateway loads the new secret")

    @long_tier
    def test_python_continues_after_the_signing_secret_has_changed(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            (cluster.dir / "n1/gateway.toml").write_text('format = 1\nsigning_secret_file = "secret"\n')
            secret = cluster.dir / "n1/secret"
            secret.write_text("a" * 32 + "\n")
            url = json.loads(cluster.run("start", "-o", "json").stdout)["http"][0]
            token = create(cluster.dir, "alice", permissions="append+read")
            options = {"token": token, "ca": cluster.dir / "tls/clients-ca.pem", "timeout": TIMEOUT}
            log = self.enterContext(raftd.Log(url, **options))
            named = self.enterContext(raftd.Log(url, producer="job", **options))

            def open_key():
                with send(cluster.dir, token, "/v1/producers?name=probe", method="POST") as response:
                    return json.load(response)["key"]

            def change_secret(letter):
                old_key = open_key()
                secret.write_text(letter * 32 + "\n")
                until(lambda: open_key() != old_key, "the gateway loads the new secret")

            log.append("1")
            named.append("2")
            change_secret("b")
            log.append("3")
            # Opening the name again could fence a newer owner, so the program must ask for that.
            with self.assertRaisesRegex(raftd.Refused, "take_over"):
                named.append("never")
            named.take_over()
            named.append("4")

            send_batch = raftd._producer.Producer.send

            def lose_first_attempt(*arguments):
                send_batch(*arguments)
                change_secret("c")
                return *send_batch(*arguments)[:2], 1

            with (unittest.mock.patch.object(raftd._producer.Producer, "send", lose_first_attempt),
                  self.assertRaises(raftd.Unknown) as caught):
                log.append("5")
            log.append("6")
            self.assertRaises(raftd.Unknown, log.resolve, caught.exception)
            self.assertEqual(cluster.run("tail").stdout.split(), list("123456"))


if __name__ == "__main__":
    main()
