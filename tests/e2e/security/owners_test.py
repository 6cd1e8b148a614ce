"""Tests that one application or credential cannot take what belongs to another: records, cursors and checkpoints. Also
tests that a removed member's gateway loses its access."""

import contextlib
import json
import re
import shutil
import ssl
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.e2e.membership.upgrade_test import OLD, using
from tests.harness import kafka_wire, release
from tests.harness.cluster import TIMEOUT, Cluster, main, raftctl, until
from tests.harness.kafka import KafkaCluster, import_confluent_kafka
from tests.harness.tiers import long_tier

confluent = import_confluent_kafka()
USAGE, NOT_FOUND, CONFLICT, DENIED = 2, 6, 7, 9


class Owners(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1, flags=["--tls"]))
        cls.url = cls.cluster.url().replace("http:", "https:")
        cls.ca = cls.cluster.dir / "tls/clients-ca.pem"
        cls.cluster.run("append", "--topic", "t", *"abcdef")

    def certificate(self, name, *flags):
        """Returns a function that runs a command line of raftctl with a new certificate."""
        self.cluster.run("tls", "client", name, *flags)
        return lambda line, check=True: self.cluster.run("--credentials", f"{name}-tls", *line.split(), check=check)

    def token(self, name, permissions):
        return self.cluster.run("token", "create", name, "--permissions", permissions).stdout.strip()

    def log(self, name, permissions):
        return self.enterContext(raftd.Log(self.url, token=self.token(name, permissions), ca=self.ca, timeout=TIMEOUT))

    def status_of(self, token, method, path):
        request = urllib.request.Request(self.url + path, method=method, headers={"Authorization": f"Bearer {token}"})
        try:
            with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=self.ca),
                                        timeout=TIMEOUT) as response:
                return response.status
        except urllib.error.HTTPError as refusal:
            with refusal:
                return refusal.code

    def position(self, name, *flags):
        return int(self.cluster.run("cursor", "get", name, *flags).stdout)

    def test_monitor_sees_metrics_but_neither_records_nor_cursors(self):
        self.cluster.run("cursor", "set", "watched", 1)
        token = self.token("scraper", "monitor")
        for path in ("/metrics", "/v1/status", "/v1/events", "/v1/history"):
            self.assertEqual(self.status_of(token, "GET", path), 200, path)
        for request in ("GET /v1/records", "GET /v1/records/1", "GET /v1/topics", "GET /v1/checkpoints",
                        "PUT /v1/cursors/watched?lsn=end", "POST /v1/records"):
            self.assertEqual(self.status_of(token, *request.split()), 403, request)

        run = self.certificate("cron", "--permissions", "monitor")
        self.assertIn('cursor="watched"', run("debug metrics").stdout)
        for line in ("status", "events", "member list"):
            run(line)
        for line in ("tail", "get 1", "cursor set watched end", "append x", "snapshot save stolen.tar"):
            run(line, check=DENIED)
        self.assertEqual(self.position("watched"), 1)

    def test_a_reader_changes_only_its_own_or_a_free_cursor(self):
        ann, bob = (self.certificate(name, "--permissions", "read") for name in ("ann", "bob"))
        ann_by_http, bob_by_http = (self.log(name, "read") for name in ("ann", "bob"))
        bob("cursor set job 1")
        ann_by_http.set_cursor("job", 2, advance=True)
        ann("cursor set job 3")

        for line in ("cursor set job end", "cursor delete job", "tail --cursor job --exec cat"):
            self.assertRegex(bob(line, check=DENIED).stderr, "(?s)belongs to another client.*raftctl cursor set")
        for change in (lambda: bob_by_http.set_cursor("job", 5, advance=True), lambda: bob_by_http.set_cursor("job", 5),
                       lambda: bob_by_http.delete_cursor("job")):
            self.assertRaisesRegex(raftd.Refused, "belongs to another client", change)
        self.assertEqual(self.position("job"), 3)

        # A grant names the cursors that it allows, and takes nothing from their owners.
        ann_by_http.set_cursor("job", 2, advance=True, topic="t")
        self.certificate("team", "--allow", "read:t", "--allow", "cursor:job")("cursor set job 4 --topic t")
        bob("cursor set job end --topic t", check=DENIED)

        self.cluster.run("cursor", "set", "job", 3)
        self.assertEqual(bob("tail --cursor job --exec cat").stdout, "cdef")
        ann("cursor set job 1", check=DENIED)
        self.log("boss", "admin").set_cursor("job", 1)
        ann("cursor delete job")

    @long_tier
    def test_owners_survive_a_restart(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.run("append", "a")
            cluster.run("tls", "client", "other", "--permissions", "read")
            cluster.run("tail", "--cursor", "job", "--exec", "cat")
            cluster.run("checkpoint", "put", "-", "--name", "shop", "--upto", 1, stdin="state")
            cluster.run("snapshot", "save", cluster.work / "backup.tar")  # writes the state to disk
            cluster.run("restart")
            cluster.run("--credentials", "other-tls", "cursor", "set", "job", 1, check=DENIED)
            cluster.run("checkpoint", "get", "--name", "audit", check=CONFLICT)

    def test_a_reader_cannot_move_or_delete_the_offsets_of_another(self):
        def settings(name, permissions):
            return {"bootstrap.servers": self.cluster.bootstrap(), "log_level": 2, "security.protocol": "sasl_ssl",
                    "ssl.ca.location": str(self.ca), "sasl.mechanism": "PLAIN", "sasl.username": name,
                    "sasl.password": self.token(name, permissions)}

        def commit(client, offset):
            consumer = confluent.Consumer({**client, "group.id": "g", "enable.auto.commit": False})
            try:
                consumer.commit(offsets=[confluent.TopicPartition("t", 0, offset)], asynchronous=False)
            finally:
                consumer.close()

        def assert_denied(action, *arguments):
            self.assertRaisesRegex(confluent.KafkaException, "GROUP_AUTHORIZATION_FAILED", action, *arguments)

        first, second, admin = settings("first", "read"), settings("second", "read"), settings("root", "admin")
        commit(first, 1)
        assert_denied(commit, second, 6)
        self.certificate("third", "--permissions", "read")("group delete g --yes", check=DENIED)
        self.assertEqual(self.position("kafka/g", "--topic", "t"), 2)

        commit(admin, 1)  # frees the offset, although it stays the same
        commit(second, 3)
        assert_denied(commit, first, 6)

        # A member of the group claims the offset even if it is an admin.
        commit(admin, 0)
        member = confluent.Consumer({**admin, "group.id": "g", "enable.auto.commit": False})
        member.subscribe(["t"])
        member.commit(member.poll(TIMEOUT), asynchronous=False)
        member.close()
        assert_denied(commit, second, 6)

    def test_a_reader_cannot_join_or_disturb_the_group_of_another(self):
        unknown_member, denied = 25, 30
        host, port = self.cluster.bootstrap().split(":")
        tokens = {name: self.token(name, "read") for name in ("owner", "intruder")}

        def call(name, api, *fields):
            """Returns the error codes and the fields of the response."""
            def attempt():
                errors = set()
                context = ssl._create_unverified_context()
                with contextlib.closing(kafka_wire.Connection((host, int(port)), context)) as connection:
                    connection.authenticate(tokens[name], errors)
                    response = connection.call(api, ["shop", *fields], errors)
                return not errors & kafka_wire.RETRIABLE and (errors, response)

            return until(attempt, f"a response to {api}")

        def join(name):
            return call(name, "JoinGroup", 3_600_000, 1000, "", "instance", "consumer", [["range", b""]])

        def assert_protected(member):
            self.assertEqual(join("intruder")[0], {denied})
            for api, *fields in (("Heartbeat", *member), ("SyncGroup", *member, []), ("LeaveGroup", [member[1:]]),
                                 ("OffsetCommit", *member, [["t", [[0, 5, -1, ""]]]])):
                self.assertEqual(call("intruder", api, *fields)[0], {unknown_member}, api)
            self.assertEqual(call("owner", "Heartbeat", *member)[0], set())

        # The members own the group until the first commit.
        _, generation, _, _, member_id, _ = join("owner")[1]
        member = generation, member_id, "instance"
        self.assertEqual(call("owner", "SyncGroup", *member, [[member_id, b""]])[0], set())
        assert_protected(member)
        self.assertEqual(call("owner", "OffsetCommit", *member, [["t", [[0, 1, -1, ""]]]])[0], set())
        assert_protected(member)

        # The offsets keep it afterward, and a cursor in another topic is no way in.
        self.assertEqual(call("owner", "LeaveGroup", [member[1:]])[0], set())
        self.cluster.run("topic", "create", "u")
        self.assertEqual(call("intruder", "OffsetCommit", -1, "", "", [["u", [[0, 1, -1, ""]]]])[0], {denied})
        self.assertEqual(self.status_of(tokens["intruder"], "PUT", "/v1/cursors/kafka%2Fshop?topic=u&position=1"), 403)
        self.assertEqual(join("intruder")[0], {denied})

        self.cluster.run("cursor", "set", "kafka/shop", 1, "--topic", "t")
        self.assertEqual(join("intruder")[0], set())


class Checkpoints(unittest.TestCase):
    def test_a_second_application_neither_loads_nor_replaces_the_series(self):
        with Cluster(1) as cluster, raftd.Log(cluster.url(), timeout=TIMEOUT) as log:
            def run(line, check=True):
                return cluster.run("checkpoint", *line.split(), stdin="state", check=check)

            cluster.run("append", "a", "b", "c")
            for line in ("put - --upto 1", "get", "put - --upto 1 --name a/b"):
                self.assertIn("name", run(line, check=USAGE).stderr)
            run("put - --upto 1 --name shop")

            for line in ("get", "put - --upto 1", "put - --upto 2 --trim --yes", "delete 1 --yes"):
                self.assertIn("have the name shop, not audit", run(f"{line} --name audit", check=CONFLICT).stderr)
            for call in (lambda: log.load_checkpoint(name="audit"), lambda: log.get_checkpoint(1, name="audit"),
                         lambda: log.put_checkpoint(2, "x", name="audit"),
                         lambda: log.delete_checkpoint(1, name="audit")):
                self.assertRaisesRegex(raftd.Refused, "have the name shop", call)
            for method, path in (("GET", "latest"), ("DELETE", "1"), ("GET", "1?name=*"), ("DELETE", "1?name=*")):
                request = urllib.request.Request(f"{cluster.url()}/v1/checkpoints/{path}", method=method)
                with self.assertRaises(urllib.error.HTTPError) as raised:
                    urllib.request.urlopen(request, timeout=TIMEOUT).close()
                with raised.exception as refusal:
                    self.assertRegex(refusal.read(), b"missing parameter `name`|requires a name")

            self.assertEqual([(found.name, found.upto) for found in log.checkpoints()], [("shop", 1)])
            self.assertEqual(log.load_checkpoint(name="shop").data, b"state")
            run("delete 1 --yes --name shop")
            run("get --name audit", check=NOT_FOUND)
            self.assertEqual(log.put_checkpoint(2, "x", name="audit").name, "audit")


class RemovedGateways(unittest.TestCase):
    def copy_credentials(self, cluster, name):
        """Returns a function that reads the log with the current certificate of the gateway of member `name`."""
        copy = cluster.work / f"copy-{len(list(cluster.work.glob('copy-*')))}"
        shutil.copytree(cluster.dir / name / "tls", copy, ignore=shutil.ignore_patterns("member.*"))
        for suffix in ("pem", "key"):
            (copy / f"gate.{suffix}").rename(copy / f"client.{suffix}").chmod(0o600)
        return lambda check=True: cluster.run("--credentials", copy, "tail", check=check)

    def revoked_names(self, cluster):
        return [key["name"] for key in json.loads(cluster.run("tls", "revoked", "-o", "json").stdout)["revoked"]]

    def test_the_members_revoke_the_key_of_a_removed_gateway(self):
        with Cluster(3, flags=["--tls"], gateways=3) as cluster:
            kept, removed = (self.copy_credentials(cluster, name) for name in ("n1", "n3"))
            removed()
            # Without cluster.toml, raftctl knows no gateway's certificate.
            endpoint = re.search(r'client = "(.*?)"', (cluster.dir / "cluster.toml").read_text())[1]
            raftctl("--credentials", cluster.dir / "tls", "--endpoint", endpoint, "member", "remove", "n3", "--yes",
                    cwd=cluster.work)
            self.assertEqual(self.revoked_names(cluster), ["n3"])
            until(lambda: removed(check=False).returncode == DENIED, "the key is refused")
            kept()

    @long_tier
    def test_raftctl_revokes_a_key_that_has_never_registered(self):
        with Cluster(3, flags=["--tls"]) as cluster:
            removed = self.copy_credentials(cluster, "n3")
            removed()
            cluster.run("member", "remove", "n3", "--yes")
            self.assertEqual(self.revoked_names(cluster), ["n3"])
            until(lambda: removed(check=False).returncode == DENIED, "the key is refused")

    @long_tier
    def test_a_replacement_in_the_same_directory_gets_a_new_key(self):
        with Cluster(3, flags=["--tls"], gateways=3) as cluster:
            old = self.copy_credentials(cluster, "n3")
            cluster.kill("n3")
            shutil.rmtree(cluster.dir / "n3/data")
            cluster.run("member", "replace", "n3", "--yes")
            self.assertEqual(self.revoked_names(cluster), ["n3"])
            until(lambda: old(check=False).returncode == DENIED, "the old key is refused")
            self.copy_credentials(cluster, "n3")()
            cluster.run("wait", "healthy")


@long_tier
class Upgrade(unittest.TestCase):
    def test_owners_and_names_begin_with_the_raise(self):
        def put(upto, *flags, check=True):
            cluster.run("checkpoint", "put", "-", "--upto", upto, *flags, stdin=f"state {upto}", check=check)

        def get(name, check=True):
            return cluster.run("checkpoint", "get", "--name", name, check=check).stdout

        def as_reader(name, line, check=True):
            cluster.run("--credentials", f"{name}-tls", *line.split(), check=check)

        release.LEVEL_5.build()
        release.PREVIOUS.build()
        with using(release.LEVEL_5.programs):
            cluster = self.enterContext(Cluster(3, flags=["--tls"]))
            cluster.run("append", *"abcd")
            put(1)
            cluster.run("stop")
        with using(OLD):
            cluster.run("start")
        for name in ("ann", "bob"):
            cluster.run("tls", "client", name, "--permissions", "read")

        # Below level 6, neither version records an owner or a name.
        cluster.run("restart", "n1")
        cluster.run("transfer-leader", "n1")
        put(2, "--name", "shop")
        self.assertEqual(get("audit"), "state 2")
        as_reader("ann", "tail --cursor job --exec cat")
        as_reader("bob", "cursor set job 1")
        cluster.run("snapshot", "save", cluster.work / "backup.tar")
        cluster.run("verify")

        cluster.run("restart", "n2", "n3")
        cluster.run("feature", "raise")
        as_reader("bob", "tail --cursor job --exec cat")
        as_reader("ann", "cursor set job 1", check=DENIED)
        self.assertEqual(get("audit"), "state 2")
        put(3, "--name", "shop")
        get("audit", check=CONFLICT)
        cluster.run("verify")


if __name__ == "__main__":
    main()
