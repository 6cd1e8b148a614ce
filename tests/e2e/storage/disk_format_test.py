"""Tests that the current version reads the data of every release since 0.4.0, and refuses that of 0.3.0.
freeze.py creates the fixtures and lists their contents."""

import contextlib
import dataclasses
import json
import pathlib
import re
import shutil
import socket
import struct
import subprocess
import tarfile
import tempfile
import unittest
from collections.abc import Callable

from client.python import raftd
from tests.e2e.storage import freeze
from tests.e2e.storage.definitions import find_changed_definitions, state_keys
from tests.e2e.storage.freeze import (ARCHIVED_ORDERS, DAY_S, EARLY, FROZEN, JOB, KEYED_COUNT, LATE, LEDGER,
                                      RECENT_ORDERS, STATE, TRIMMED_COUNT, address_of, connect_kafka, own_clock,
                                      request_with_token)
from tests.harness import wire
from tests.harness.cluster import BASE_PORT, TIMEOUT, Cluster, main, run_foreground, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver, document
from tests.harness.tiers import fast_tier

UNSUPPORTED = FROZEN / "cluster-0.3.0.tar.zst"
DECADES_S = 30 * 365 * DAY_S
TOPIC_RESOURCE, SET_ON_TOPIC = 2, 1  # in DescribeConfigs
HELLO_REJECT, CLUSTER_REPLACED = 3, 9
FOREVER_MS = 2**53 - 1
RECORDS = EARLY + ARCHIVED_ORDERS + JOB + RECENT_ORDERS + LATE


def lsn_of(record: str) -> int:
    return TRIMMED_COUNT + 1 + RECORDS.index(record)


def unpack(file, directory):
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    subprocess.run(["tar", "-C", directory, "--zstd", "-xf", file], check=True)


def read_tree(directory):
    """Returns the contents of the files by name, except for LOCK, which names the last process that held it."""
    files = [path for path in directory.rglob("*") if path.is_file() and path.name != "LOCK"]
    return {str(path.relative_to(directory)): path.read_bytes() for path in files}


def keys_of(state_file):
    """Returns the kinds of keys in a state file, such as `p/` and `f`."""
    data, offset, kinds = state_file.read_bytes(), 56, set()
    while offset < len(data):
        key_bytes, value_bytes = struct.unpack_from("<II", data, offset)
        key = data[offset + 8:][:key_bytes]
        kinds.add((key[:2] if key[1:2] == b"/" else key).decode())
        offset += 8 + key_bytes + value_bytes
    return kinds


def own_settings(cluster: KafkaCluster, topic: str) -> dict[str, str]:
    """Returns the Kafka settings that are set on `topic` itself."""
    response = connect_kafka(cluster).call("DescribeConfigs", [(TOPIC_RESOURCE, topic, None)], False, False)
    return {name: value for name, value, _, source, *_ in response[0][0][4] if source == SET_ON_TOPIC}


def exchange(address, frame):
    """Sends the first frame of a connection, and returns the type and the payload of the response."""
    with socket.create_connection(address, TIMEOUT) as connection:
        connection.sendall(frame)
        return wire.receive(connection)


@contextlib.contextmanager
def unpacked(file):
    """Yields the fixture's stopped cluster and its issued.json."""
    with KafkaCluster(1, start=False) as cluster:
        unpack(file, cluster.dir)
        yield cluster, json.loads((cluster.dir / "issued.json").read_text())


def start_fixture(cluster):
    """Moves the unpacked member to free ports (see operations.md), and starts it."""
    toml = cluster.dir / "cluster.toml"
    ports = iter(range(BASE_PORT, BASE_PORT + 9))
    toml.write_text(re.sub(r"(?<=127.0.0.1:)\d+", lambda _: str(next(ports)), toml.read_text()))
    cluster.run("start")
    cluster.run("member", "apply")


def replace_with_restored(cluster, backup):
    """Replaces the unpacked cluster with one that is restored from its `backup`, and starts it."""
    with StubServer() as server, server.configured():
        server.objects = read_tree(cluster.dir / "bucket")
        cluster.run("snapshot", "verify", backup)
        cluster.run("snapshot", "restore", backup, "../restored", "--nodes", 1)
    cluster.dir = cluster.work / "restored"
    cluster.configure("n1", "log", segment_bytes="1MiB")
    cluster.run("start")
    cluster.run("member", "set", "n1", "--kafka", f"127.0.0.1:{BASE_PORT + 250}")


class OldVersion(unittest.TestCase):
    def assert_refused(self, cluster, *arguments, **options):
        done = cluster.run(*arguments, check=False, **options)
        self.assertNotEqual(done.returncode, 0, arguments)
        self.assertIn("version 0.3.0 or earlier", done.stderr, arguments)

    @fast_tier
    def test_a_data_directory_is_refused_and_not_modified(self):
        with Cluster(1, start=False) as cluster:
            unpack(UNSUPPORTED, cluster.dir)
            before = read_tree(cluster.dir / "n1/data")
            code, output = run_foreground(cluster, "n1")
            self.assertEqual(code, 24, output)
            self.assertIn("version 0.3.0 or earlier", output)
            for line in ("start", "run", "fsck", "fsck --repair", "snapshot inspect n1/data",
                         "recover --force-new-cluster n1/data --into ../new --yes"):
                self.assert_refused(cluster, *line.split())
            self.assertEqual(read_tree(cluster.dir / "n1/data"), before)
            self.assertFalse((cluster.work / "new").exists())

    def test_backups_are_refused_and_not_modified(self):
        with Cluster(1, gateways=0) as cluster, StubServer() as server, server.configured():
            cluster.run("append", "new")
            old, directory, file = cluster.work / "old", cluster.work / "backup", cluster.work / "backup.tar"
            unpack(UNSUPPORTED, old)
            shutil.copytree(old / "n1/data/snapshot", directory)
            with tarfile.open(file, "w", format=tarfile.USTAR_FORMAT) as archive:
                for path in directory.iterdir():
                    archive.add(path, path.name)
            cluster_id = re.search(r'cluster_id = "(.*)"', (old / "n1/data/identity.toml").read_text())[1]
            (directory / "BACKUP").write_text(f"raftd backup directory 1\ncluster {cluster_id}\ntls off\n")
            server.objects = read_tree(old / "bucket")
            before = read_tree(directory), dict(server.objects)
            for backup in file, directory, LOCATION:
                self.assert_refused(cluster, "snapshot", "verify", backup)
                self.assert_refused(cluster, "snapshot", "inspect", backup)
                self.assert_refused(cluster, "snapshot", "restore", backup, "../new")
            for target in directory, LOCATION:
                self.assert_refused(cluster, "snapshot", "save", "--into", target)
            with Saver(cluster) as saver:
                until(lambda: "version 0.3.0 or earlier" in saver.errors(), "the saver reports the old backup")
            self.assertEqual((read_tree(directory), server.objects), before)
            self.assertFalse((cluster.work / "new").exists())

    def test_a_client_is_refused(self):
        with Cluster(1, gateways=0) as cluster:
            _, rejection = exchange(address_of(cluster, "client"), wire.hello(version=2))
            self.assertIn(b"supports protocol versions 2 to 2", rejection)


class Releases(unittest.TestCase):
    @fast_tier
    def test_every_supported_release_has_fixtures(self):
        for version in set(freeze.released_versions()) - {"0.1.0", "0.2.0", "0.3.0"}:
            for file in freeze.fixtures_of(version):
                self.assertTrue(file.exists(), f"{file} is missing; see the release checklist in howto.md")

    def test_the_fixtures_of_a_release_cannot_be_replaced(self):
        self.assertRaisesRegex(SystemExit, "never change", freeze.freeze, "0.1.0")

    @fast_tier
    def test_no_frozen_definition_has_changed(self):
        files = list(FROZEN.glob("definitions-*.txt"))
        self.assertTrue(files)
        for file in files:
            self.assertEqual(find_changed_definitions(file.read_text().splitlines()), [], file.name)


@requires_kcat
class DiskFormat(unittest.TestCase):
    """Reads the fixtures of all supported releases, and one that the current programs have just created. The
    members' clocks are set relative to the time of the freeze, so today's date does not matter."""

    @classmethod
    def setUpClass(cls):
        cls.current = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory())) / "current.tar.zst"
        freeze.freeze_cluster(cls.current)
        cls.files = [cls.current, *sorted(set(FROZEN.glob("cluster-*.tar.zst")) - {UNSUPPORTED})]

    def test_the_fixture_has_every_kind_of_file_and_key(self):
        with unpacked(self.current) as (cluster, _):
            data = cluster.dir / "n1/data"
            # Only 12,500 removed producers create the keys i/ and G/. dropped_names_test.cpp pins the filter.
            self.assertEqual(keys_of(*(cluster.dir / "backup").glob("state-*")),
                             {"n/", *state_keys().values()} - {"i/", "G/"})
            self.assertEqual({path.name for path in data.iterdir()},
                             {"boots", "erased", "identity.toml", "keys", "origin", "snapshot", "state", "wal"})
            self.assertTrue(list(data.glob("keys/*.run")))
            segments = [path.read_bytes() for path in data.glob("wal/*.wal")]
            for magic in b"rwalseg", b"rwalgrp", b"rwalend", b"rwalidx":
                self.assertTrue(any(magic in segment for segment in segments), magic)
            manifest = json.loads((data / "snapshot" / (data / "snapshot/CURRENT").read_text().split()[0]).read_text())
            self.assertTrue(manifest["archives"] and manifest["archives_kept"] and manifest["cleaning"]["finished"])
            self.assertIn("replaces", json.loads((data / "snapshot" / manifest["genesis"]).read_text()))
            self.assertEqual({path.name for path in cluster.dir.glob("bucket/*/*")}, {"files", "log", "snapshots"})

    def test_member(self):
        for file in self.files:
            with self.subTest(file.name), unpacked(file) as (cluster, issued):
                cluster.run("fsck", "n1")
                cluster.run("config", "check", "cluster.toml", "n1/complete.toml", "n1/gateway.toml")
                erased = (cluster.dir / "n1/data/erased").read_text()
                with own_clock(cluster, issued["frozen_s"] + DECADES_S):
                    start_fixture(cluster)
                cluster.run("verify", "--deep")
                self.assertNotRegex((cluster.dir / "n1/raftd.log").read_text(), "state_rebuilt|key_index_corrupt")
                self.check_contents(cluster, issued)
                self.check_connections(cluster, issued)
                if issued.get("has_atomic_appends"):
                    self.check_atomic_appends(cluster)
                if issued.get("has_level_6"):
                    self.check_generation(cluster)
                    event = freeze.first_event(cluster, freeze.KEY_STREAM, "-H",
                                               f"Last-Event-ID: {issued['key_event_id']}")
                    self.assertEqual(event[1]["data"], LATE[KEYED_COUNT - 1])
                self.assertEqual(document(cluster, "retention", "show")["records"], 1000)
                groups = {group["name"]: group["members"] for group in document(cluster, "group", "list")["groups"]}
                self.assertEqual(groups, {"billing": 0, "mailer": 1})
                self.assertEqual((cluster.dir / "n1/data/erased").read_text(), erased)

    def test_backups(self):
        for file in self.files:
            for backup in "backup.tar", "backup", LOCATION:
                with self.subTest(file.name, backup=backup), unpacked(file) as (cluster, issued):
                    with own_clock(cluster, issued["frozen_s"] + DECADES_S):
                        replace_with_restored(cluster, backup)
                    self.check_contents(cluster, issued)

    def test_credentials_and_clock_history(self):
        """Certificates expire, and a jump matters only while it is recent, so this test runs a day after the freeze."""
        for file in self.files:
            with (self.subTest(file.name), unpacked(file) as (cluster, issued),
                  own_clock(cluster, issued["frozen_s"] + DAY_S)):
                shutil.copytree(cluster.dir / "with-tls", cluster.dir, dirs_exist_ok=True)
                start_fixture(cluster)
                cluster.run("--credentials", "reader-tls", "topic", "describe", "audit/login")
                cluster.run("--credentials", "reader-tls", "topic", "describe", "plans", check=9)
                self.assertIn("revoked", cluster.run("--credentials", "thief-tls", "topic", "list", check=9).stderr)
                # The list of issued keys has the key, but is a copy that may lack others.
                self.assertIn("revoked 1 key of reader", cluster.run("tls", "revoke", "reader", check=7).stderr)
                cluster.run("tls", "renew")
                self.check_limited_client(cluster, issued)
                if issued.get("has_level_6"):
                    self.check_level_6_credentials(cluster, issued)
                freeze.await_known_jump(cluster, issued["inside_jump_s"])

    def test_replaced_member_and_new_volume(self):
        for file in self.files:
            with self.subTest(file.name), unpacked(file) as (cluster, _):
                member = cluster.dir / "volume/cluster/v1"
                incarnation = (member / "joining").read_text().split()[0]
                with freeze.run_volume(cluster.dir / "volume", "v1") as process:
                    try:
                        until((member / "data/identity.toml").exists, "the volume has a data directory")
                    finally:
                        process.terminate()
                self.assertIn(incarnation, (member / "data/identity.toml").read_text())
                cluster.dir /= "replaced"
                cluster.run("fsck", "n2")
                self.assertEqual(run_foreground(cluster, "n2")[0], 23)

    def check_atomic_appends(self, cluster):
        """Checks the archived append with its producer's result, and the later one in the log and in the bucket."""
        freeze.append_to_ledger(cluster, EARLY, "--producer", "ledger", "--resume")  # This must append nothing.
        with raftd.Log(cluster.url()) as log:
            records = list(log.tail(topic="ledger/*"))
        self.assertEqual([(record.topic, record.data.decode()) for record in records],
                         list(zip(LEDGER * 2, EARLY[-len(LEDGER):] + LATE[-len(LEDGER):])))

        recent = records[len(LEDGER):]
        with StubServer() as server, server.configured():
            server.objects = read_tree(cluster.dir / "bucket")
            restored = document(cluster, "snapshot", "restore", LOCATION, "../cut", "--to", recent[1].lsn, "--dry-run")
        self.assertEqual(restored["lsn"], recent[0].lsn - 1, "a restore does not split the append")

    def check_generation(self, cluster: KafkaCluster) -> None:
        generations = list(cluster.dir.glob("backup/before-*"))
        self.assertEqual(len(generations), 1)
        cluster.run("snapshot", "verify", generations[0])
        self.assertEqual(document(cluster, "snapshot", "restore", generations[0], "../old", "--dry-run")["lsn"],
                         lsn_of(ARCHIVED_ORDERS[-1]))

    def check_connections(self, cluster, issued):
        """Checks what the frozen version's clients and members send."""
        self.assertEqual(exchange(address_of(cluster, "client"), bytes.fromhex(issued["hello"]))[0], wire.HELLO_ACCEPT)
        kind, rejection = exchange(address_of(cluster, "peer"), (cluster.dir / "replaced/hello").read_bytes())
        self.assertEqual((kind, rejection[4:6]), (HELLO_REJECT, bytes([8, CLUSTER_REPLACED])))
        self.assertEqual(freeze.produce_profile(cluster), 0, "a retry is not stored again")
        resumed = [freeze.first_event(cluster, query, "-H", f"Last-Event-ID: {event_id}")[1]["data"]
                   for query, event_id in zip(freeze.STREAMS, issued["event_ids"], strict=True)]
        self.assertEqual(resumed, ["early 2", "", "alice"])

    def check_limited_client(self, cluster, issued):
        def request(*arguments):
            return request_with_token(cluster, issued["token"], *arguments)

        repeated = request("POST", freeze.sale_path(issued["producer"]), "sale")
        self.assertEqual((repeated["repeated"], repeated["first_lsn"], repeated["first_position"]), (True, 2, 2))
        self.assertEqual(request("POST", "/v1/producers?name=closed")["last_sequence"], 1)
        self.assertEqual([topic["name"] for topic in request("GET", "/v1/topics")["topics"]],
                         ["audit/login", "audit/shop", "auditors"])
        self.assertIn("denied", str(request("POST", "/v1/records?topic=plans", "no")))
        self.assertIn("topic_limit", str(request("POST", "/v1/records?topic=audit/fourth", "no")))

    def check_level_6_credentials(self, cluster: KafkaCluster, issued: dict) -> None:
        self.assertIn("revoked", cluster.run("--credentials", "gateway-tls", "topic", "list", check=9).stderr)
        # The freeze has sent this request already. Only the stored holder tells its repetition from a stale client.
        reopened = request_with_token(cluster, issued["token"], "POST", issued["reopening"])
        self.assertEqual(reopened.get("epoch_end"), 1, reopened)
        self.assertNotIn("error", reopened)

        def request(name: str, method: str, path: str) -> str:
            return str(request_with_token(cluster, issued["plain_tokens"][name], method, path))

        self.assertIn("'events'", request("scraper", "GET", "/v1/events"))
        self.assertIn("denied", request("scraper", "GET", "/v1/topics"))
        self.assertIn("belongs to another client", request("rival", "PUT", freeze.CLAIM_PATH))
        self.assertNotIn("error", request("owner", "PUT", freeze.CLAIM_PATH))

    def assert_refused(self, code: str, call: Callable, *arguments: object, **options: object) -> raftd.Refused:
        with self.assertRaises(raftd.Refused) as caught:
            call(*arguments, **options)
        self.assertEqual(caught.exception.code, code)
        return caught.exception

    def check_keys_and_ids(self, log: raftd.Log) -> None:
        """Checks the IDs and keys in a kept file, in an archive, and in the log or the bucket. Appends nothing."""
        self.assertEqual(log.append("alice", topic="audit/login", id="login").first_lsn, 8)
        for append_id, append in (freeze.appends_with_ids(EARLY) | freeze.appends_with_ids(LATE)).items():
            repeated = log.append(append, id=append_id)
            self.assertEqual((repeated.is_repeated, repeated.first_lsn, repeated.last_lsn),
                             (True, lsn_of(append[0].data), lsn_of(append[-1].data)))
            changed = [*append[:-1], dataclasses.replace(append[-1], data="changed")]
            self.assert_refused("id_reused", log.append, changed, id=append_id)

        for topic, key, lsn in (("plans", "carol", 6), ("users", EARLY[3], lsn_of(EARLY[3])),
                                ("users", "ann", lsn_of(LATE[KEYED_COUNT - 1]))):
            refusal = self.assert_refused("key_changed", log.append, "no", topic=topic, key=key, expect_key_lsn=0)
            self.assertEqual(refusal.details["key_lsn"], lsn)

    def check_level_6(self, cluster: KafkaCluster) -> None:
        with raftd.Log(cluster.url(), timeout=TIMEOUT) as log:
            self.check_keys_and_ids(log)
            self.assert_refused("conflict", log.get_checkpoint, name="other")
            self.assertEqual(log.describe_topic("seats").policy.tombstone_age_ms, FOREVER_MS)
            self.assertEqual([record.is_tombstone for record in log.tail(topic="seats")], [True])
            self.assertEqual((list(log.tail(topic="visits")), log.describe_topic("visits").next_position), ([], 2))
        self.assertEqual(own_settings(cluster, "history"), freeze.NO_CLEANUP_SETTINGS)

    def check_contents(self, cluster, issued):
        if issued.get("has_level_6"):
            self.check_level_6(cluster)
        self.check_kept_topics(cluster)
        self.check_policies(cluster)
        self.check_log(cluster)
        self.assertIn(f"lost records before LSN {TRIMMED_COUNT + 1}",
                      cluster.run("tail", "--topic", "drafts/*", "--cursor", "overtaken", check=6).stderr)

    def check_log(self, cluster):
        self.assertEqual(cluster.records("n1"), list(enumerate(RECORDS, TRIMMED_COUNT + 1)))
        self.assertEqual(cluster.run("cursor", "get", "audit").stdout, f"{TRIMMED_COUNT + 5}\n")
        self.assertEqual(cluster.run("checkpoint", "get", "--name", "app", "-").stdout, STATE)
        cluster.run("append", "--producer", "job", "--resume", stdin="\n".join([*JOB, "job 21\n"]))
        self.assertEqual(cluster.records("n1"), list(enumerate([*RECORDS, "job 21"], TRIMMED_COUNT + 1)))
        self.assertEqual(cluster.kcat("-C", "-t", "orders", "-c", 3, "-f", "%o %k %h %s\n").stdout.splitlines(),
                         [f"{offset} key name=value order {offset + 1}" for offset in range(3)])
        self.assertEqual(cluster.run("cursor", "get", "kafka/billing", "--topic", "orders").stdout, "3\n")

    def check_kept_topics(self, cluster):
        with raftd.Log(cluster.url()) as log:
            self.assertEqual([(record.position, record.key, record.data, record.is_tombstone)
                              for record in log.tail(topic="plans")],
                             [(3, b"carol", b"free", False), (5, b"bob", b"", True), (6, b"alice", b"paid", False)])
            self.assertEqual([record.data for record in log.tail(topic="profiles:1")], [b"admin"])
            self.assertEqual([(record.lsn, record.position, record.data) for record in log.tail(2, topic="audit/*")],
                             [(2, 2, b"sale"), (8, 1, b"alice")])
            self.assertEqual(log.describe_topic("audit/shop").first_position, 2)
            self.assertEqual(log.cursor("auditor", topic="audit/*"), 2)
            self.assertEqual(log.cursor("audit/own", topic="audit/shop"), 2)
        kafka = connect_kafka(cluster)
        self.assertEqual(kafka.call("OffsetFetch", "mailer", None, group="mailer")[0],
                         [["plans", [[0, 2, -1, "a note", 0]]]])
        # Only the times in the archive's index lead this search to the first order instead of a later one.
        first_ms = int(cluster.kcat("-C", "-t", "orders", "-c", 1, "-f", "%T").stdout)
        self.assertEqual(kafka.call("ListOffsets", -1, 0, [("orders", [(0, -1, first_ms)])])[0][0][1][0][2:4],
                         [first_ms, 0])

    def check_policies(self, cluster):
        self.assertRegex(cluster.run("retention", "show").stdout,
                         r"\naudit/\* +100 y.* 3(.0)? GiB.*\nplans .*tombstones 100 y")
        for topic, settings in ("profiles", freeze.PROFILE_SETTINGS), ("auditors", freeze.SHOP_SETTINGS):
            self.assertEqual(own_settings(cluster, topic), settings)


if __name__ == "__main__":
    main()
