"""Tests that the current version reads the on-disk format of every release since 0.1.0. Each golden file is a cluster
directory with archives, log segments, a cursor, a checkpoint and a producer. From version 0.2.0 on, it also has a topic
with Kafka records and a consumer group. From version 0.3.0 on, the log starts with the trimmed records of kept and
compacted topics, the state has everything that feature level 3 adds, and the directory `bucket` is a continuous backup.

If RAFTD_FREEZE=VERSION is set in the environment, the script creates the golden file for that version instead."""

import json
import os
import re
import shutil
import socket
import subprocess
import unittest

from client.python import raftd
from tests.harness import kafka_wire
from tests.harness.cluster import BASE_PORT, ROOT, long_tier, main, stop_processes_in
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver, append, document

FROZEN = ROOT / "tests/support/golden"
EARLY = [f"early {number}" for number in range(1, 41)]
LATE = [f"late {number}" for number in range(1, 11)]
JOB = [f"job {number}" for number in range(1, 21)]
STATE = "what 30 records came to"
ARCHIVED_ORDERS, RECENT_ORDERS = ["order 1", "order 2"], ["order 3"]
TRIMMED_COUNT = 10  # the records that add_kept_topics() appends
# Nothing may expire while later versions use the golden file.
CENTURY, CENTURY_MS = "100y", 100 * 365 * 86_400_000
PROFILE_SETTINGS = {"cleanup.policy": "compact,delete", "retention.ms": str(CENTURY_MS),
                    "delete.retention.ms": str(CENTURY_MS + 1), "min.compaction.lag.ms": "1"}
HOUR_MS = 3_600_000
MEMBER_ID_REQUIRED = 79
TOPIC_RESOURCE, SET_ON_TOPIC = 2, 1  # in DescribeConfigs


def produce_orders(cluster, values):
    cluster.kcat("-P", "-t", "orders", "-k", "key", "-H", "name=value", "-X", "enable.idempotence=true",
                 stdin="\n".join(values))


def connect_kafka(cluster):
    return kafka_wire.Client(cluster.brokers().values())


def connect_shop(cluster, **options):
    """Returns a Log with the token of the limited client `shop`. The cluster must run with TLS."""
    return raftd.Log(cluster.url().replace("http:", "https:"), token=(cluster.dir / "shop.token").read_text(),
                     ca=cluster.dir / "tls/clients-ca.pem", **options)


def add_limited_client(cluster):
    """Stores a token with grants and a producer that has an owner. Removes the certificates, which would expire."""
    settings = {file: file.read_text() for file in (cluster.dir / "cluster.toml", cluster.dir / "n1/raftd.toml")}
    cluster.run("tls", "init")
    cluster.run("start")
    token = cluster.run("token", "create", "shop", "--allow", "append:audit/*", "--allow", "read:audit/*").stdout
    (cluster.dir / "shop.token").write_text(token)
    with connect_shop(cluster, producer="till") as log:
        log.append("trimmed", "sale", topic="audit/shop")
    cluster.run("stop")
    for directory in cluster.dir / "tls", cluster.dir / "n1/tls":
        shutil.rmtree(directory)
    for file, text in settings.items():
        file.write_text(text)


def add_kept_topics(cluster):
    """Moves records to a kept file, and stores rules, topic settings, a pattern cursor and an offset with metadata."""
    cluster.run("retention", "set", "--topic", "audit/*", "--age", CENTURY)
    cluster.run("retention", "set", "--topic", "plans", "--compact", "--tombstone-age", CENTURY)
    kafka = connect_kafka(cluster)
    kafka.call("CreateTopics", [("profiles", 2, 1, [], PROFILE_SETTINGS.items())], HOUR_MS, False)
    cluster.run("append", "--topic", "profiles:1", "--key", "alice", "admin")
    cluster.run("append", "--topic", "plans", "--key", "alice", "trial")
    cluster.run("append", "--topic", "plans", "--key-separator", "=", "bob=free", "carol=free", "alice=free")
    cluster.run("append", "--topic", "audit/login", "alice")
    cluster.run("append", "--topic", "plans", "--key", "bob", "--tombstone")
    cluster.run("append", "--topic", "plans", "--key", "alice", "paid")
    cluster.run("cursor", "set", "auditor", 2, "--topic", "audit/*")
    kafka.call("OffsetCommit", "mailer", -1, "", None, [("plans", [(0, 2, -1, "a note")])], group="mailer")
    cluster.run("trim", "--topic", "audit/shop", "--before", 2, "--yes")
    cluster.run("trim", "--before", "end", "--erase", "--yes")


def add_group_member(cluster):
    kafka, member = connect_kafka(cluster), ""
    for _ in range(2):
        _, generation, _, _, member, _ = kafka.call("JoinGroup", "mailer", HOUR_MS, HOUR_MS, member, None, "consumer",
                                                    [("range", b"")], group="mailer", allowed=[MEMBER_ID_REQUIRED])
    kafka.call("SyncGroup", "mailer", generation, member, None, [(member, b"")], group="mailer")


def add_log(cluster):
    """Appends the records that remain in the log, some in archives and later ones in log segments."""
    cluster.run("append", stdin="\n".join(EARLY))
    cluster.run("cursor", "set", "audit", TRIMMED_COUNT + 5, "--hold-max", "1GiB")
    cluster.run("checkpoint", "put", "-", "--upto", TRIMMED_COUNT + 30, stdin=STATE)
    cluster.run("retention", "set", "--records", 1000)
    produce_orders(cluster, ARCHIVED_ORDERS)
    cluster.kcat("-G", "billing", "-X", "auto.offset.reset=earliest", "-e", "orders")
    cluster.run("snapshot", "take")
    with Saver(cluster) as saver:
        saver.wait_for(TRIMMED_COUNT + len(EARLY))
        cluster.run("append", "--producer", "job", "--batch", 7, stdin="\n".join(JOB))
        produce_orders(cluster, RECENT_ORDERS)
        add_group_member(cluster)
        lsn = append(cluster, *LATE)
        assert saver.stop() == lsn


def freeze(version):
    """Creates the golden file for `version`."""
    with KafkaCluster(1, start=False) as cluster, StubServer() as server, server.configured():
        cluster.configure("n1", "log", segment_bytes="1MiB")
        add_limited_client(cluster)
        cluster.run("start")
        add_kept_topics(cluster)
        add_log(cluster)
        cluster.run("stop")
        for key, content in server.objects.items():
            (cluster.dir / "bucket" / key).parent.mkdir(parents=True, exist_ok=True)
            (cluster.dir / "bucket" / key).write_bytes(content)
        for log in cluster.dir.glob("n1/*.log*"):
            log.unlink()
        subprocess.run(["tar", "-C", cluster.dir, "--zstd", "--sort=name", "--owner=0", "--group=0", "-cf",
                        FROZEN / f"cluster-{version}.tar.zst", "."], check=True)


def list_fixtures(since):
    """Returns the version as a tuple and the path of each golden file from the version `since` on."""
    files = {tuple(map(int, re.findall(r"\d+", file.name))): file for file in FROZEN.glob("cluster-*.tar.zst")}
    assert since in files, f"the golden file of version {since} is missing"
    return [(version, file) for version, file in sorted(files.items()) if version >= since]


def start_fixture(cluster, file):
    """Replaces the directory of the stopped `cluster` with the golden `file`, checks it, and starts it."""
    shutil.rmtree(cluster.dir)
    cluster.dir.mkdir()
    subprocess.run(["tar", "-C", cluster.dir, "--zstd", "-xf", file], check=True)
    cluster.run("fsck", "n1")
    toml = cluster.dir / "cluster.toml"
    ports = iter(range(BASE_PORT, BASE_PORT + 9))  # move the member to free ports (see running.md)
    toml.write_text(re.sub(r"(?<=127.0.0.1:)\d+", lambda _: str(next(ports)), toml.read_text()))
    cluster.run("start")
    cluster.run("member", "apply")


class DiskFormat(unittest.TestCase):
    @requires_kcat
    def test_reads_the_data_of_every_released_version(self):
        for version, file in list_fixtures(since=(0, 1, 0)):
            with self.subTest(file.name), KafkaCluster(1, start=False) as cluster:
                start_fixture(cluster, file)
                self.check_log(cluster, version)
                self.assertEqual(document(cluster, "retention", "show")["records"], 1000)

    @long_tier
    @requires_kcat
    def test_reads_the_formats_of_level_3(self):
        for version, file in list_fixtures(since=(0, 3, 0)):
            with self.subTest(file.name), KafkaCluster(1, start=False) as cluster:
                start_fixture(cluster, file)
                archives = (cluster.dir / "n1/data/snapshot").glob("*.zst")
                self.assertLessEqual({b"rarchiv\3", b"rarchiv\4"}, {path.read_bytes()[-24:-16] for path in archives})
                cluster.run("verify", "--deep")
                self.check_kept_topics(cluster)
                groups = {group["name"]: group["members"] for group in document(cluster, "group", "list")["groups"]}
                self.assertEqual(groups, {"billing": 0, "mailer": 1})
                self.check_limited_client(cluster)
                self.check_bucket(cluster, version)

    def check_kafka_opens_at_level_3(self, cluster):
        if json.loads(cluster.run("feature", "show", "-o", "json").stdout)["level"] >= 3:
            return
        pid = cluster.gateway_pid("n1")
        self.assertRegex(cluster.run("status", "--check").stdout, "Kafka ports stay closed.*raftctl feature raise")
        self.assertIn("raftctl feature raise", cluster.run("start").stderr)
        cluster.run("member", "diff")
        host, port = cluster.bootstrap().split(":")
        self.assertRaises(ConnectionRefusedError, socket.create_connection, (host, port))
        cluster.run("feature", "raise")
        socket.create_connection((host, port)).close()
        self.assertEqual(cluster.gateway_pid("n1"), pid)

    def check_log(self, cluster, version):
        has_topics, trimmed = version >= (0, 2, 0), TRIMMED_COUNT if version >= (0, 3, 0) else 0
        records = EARLY + ARCHIVED_ORDERS + JOB + RECENT_ORDERS + LATE if has_topics else EARLY + JOB + LATE
        self.assertEqual(cluster.records("n1"), list(enumerate(records, trimmed + 1)))
        self.assertEqual(cluster.run("cursor", "get", "audit").stdout, f"{trimmed + 5}\n")
        self.assertEqual(cluster.run("checkpoint", "get", "-").stdout, STATE)
        cluster.run("append", "--producer", "job", "--resume", stdin="\n".join([*JOB, "job 21"]))
        self.assertEqual(cluster.records("n1"), list(enumerate([*records, "job 21"], trimmed + 1)))
        if has_topics:
            self.check_kafka_opens_at_level_3(cluster)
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
        self.assertRegex(cluster.run("retention", "show").stdout, r"\naudit/\* +100 y .*\nplans .*tombstones 100 y")
        kafka = connect_kafka(cluster)
        entries = kafka.call("DescribeConfigs", [(TOPIC_RESOURCE, "profiles", None)], False, False)[0][0][4]
        self.assertEqual({name: value for name, value, _, source, *_ in entries if source == SET_ON_TOPIC},
                         PROFILE_SETTINGS)
        self.assertEqual(kafka.call("OffsetFetch", "mailer", None, group="mailer")[0],
                         [["plans", [[0, 2, -1, "a note", 0]]]])
        # Only the times in the archive's index lead this search to the first order instead of a later one.
        first_ms = int(cluster.kcat("-C", "-t", "orders", "-c", 1, "-f", "%T").stdout)
        self.assertEqual(kafka.call("ListOffsets", -1, 0, [("orders", [(0, -1, first_ms)])])[0][0][1][0][2:4],
                         [first_ms, 0])

    def check_limited_client(self, cluster):
        stop_processes_in(cluster.dir)  # A graceful stop would wait for the group's member.
        cluster.run("tls", "init")
        cluster.run("start")
        with connect_shop(cluster, producer="till") as log:
            self.assertEqual(log.take_over(), 2)
            self.assertEqual([topic.name for topic in log.topics()], ["audit/login", "audit/shop"])
            self.assertRaises(raftd.Refused, log.append, "denied", topic="plans")
        stop_processes_in(cluster.dir)

    def check_bucket(self, cluster, version):
        with StubServer() as server, server.configured():
            bucket = cluster.dir / "bucket"
            server.objects = {str(path.relative_to(bucket)): path.read_bytes()
                              for path in bucket.rglob("*") if path.is_file()}
            self.assertEqual({key.split("/")[1] for key in server.objects}, {"files", "log", "snapshots"})
            cluster.run("snapshot", "verify", LOCATION)
            cluster.run("snapshot", "restore", LOCATION, "../restored", "--nodes", 1)
        cluster.dir = cluster.work / "restored"
        cluster.configure("n1", "log", segment_bytes="1MiB")
        cluster.run("start")
        cluster.run("member", "set", "n1", "--kafka", f"127.0.0.1:{BASE_PORT + 250}")
        self.check_kept_topics(cluster)
        self.check_log(cluster, version)


if __name__ == "__main__":
    if version := os.environ.get("RAFTD_FREEZE"):
        freeze(version)
    else:
        main()
