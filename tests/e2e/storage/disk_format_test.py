"""Tests that the current version reads the on-disk format of every release since 0.1.0. Each golden file is a cluster
directory with archives, log segments, a cursor, a checkpoint and a producer. From version 0.2.0 on, it also has a topic
with Kafka records and a consumer group.

If RAFTD_FREEZE=VERSION is set in the environment, the script creates the golden file for that version instead."""

import json
import os
import re
import shutil
import socket
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ROOT, main
from tests.harness.kafka import KafkaCluster, requires_kcat

FROZEN = ROOT / "tests/support/golden"
EARLY = [f"early {number}" for number in range(1, 41)]
LATE = [f"late {number}" for number in range(1, 11)]
JOB = [f"job {number}" for number in range(1, 21)]
STATE = "what 30 records came to"
ARCHIVED_ORDERS, RECENT_ORDERS = ["order 1", "order 2"], ["order 3"]


def produce_orders(cluster, values):
    cluster.kcat("-P", "-t", "orders", "-k", "key", "-H", "name=value", "-X", "enable.idempotence=true",
                 stdin="\n".join(values))


def freeze(version):
    """Creates the golden file for `version`, with some records in archives and later ones in log segments."""
    with KafkaCluster(1, start=False) as cluster:
        cluster.configure("n1", "log", segment_bytes="1MiB")
        cluster.run("start")
        cluster.run("append", stdin="\n".join(EARLY))
        cluster.run("cursor", "set", "audit", 5, "--hold-max", "1GiB")
        cluster.run("checkpoint", "put", "-", "--upto", 30, stdin=STATE)
        cluster.run("retention", "set", "--records", 1000)
        produce_orders(cluster, ARCHIVED_ORDERS)
        cluster.kcat("-G", "billing", "-X", "auto.offset.reset=earliest", "-e", "orders")
        cluster.run("snapshot", "take")
        cluster.run("append", "--producer", "job", "--batch", 7, stdin="\n".join(JOB))
        produce_orders(cluster, RECENT_ORDERS)
        cluster.run("append", stdin="\n".join(LATE))
        cluster.run("stop")
        for log in cluster.dir.glob("n1/*.log*"):
            log.unlink()
        subprocess.run(["tar", "-C", cluster.dir, "--zstd", "--sort=name", "--owner=0", "--group=0", "-cf",
                        FROZEN / f"cluster-{version}.tar.zst", "."], check=True)


class DiskFormat(unittest.TestCase):
    @requires_kcat
    def test_reads_the_data_of_every_released_version(self):
        directories = sorted(FROZEN.glob("cluster-*.tar.zst"))
        self.assertTrue(directories)
        for directory in directories:
            with self.subTest(directory.name), KafkaCluster(1, start=False) as cluster:
                self.check_fixture(directory, cluster)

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

    def check_fixture(self, directory, cluster):
        shutil.rmtree(cluster.dir)
        cluster.dir.mkdir()
        subprocess.run(["tar", "-C", cluster.dir, "--zstd", "-xf", directory], check=True)
        self.assertEqual(cluster.run("fsck", "n1", "-o", "json", check=False).returncode, 0)
        toml = cluster.dir / "cluster.toml"
        ports = iter(range(BASE_PORT, BASE_PORT + 9))  # move the member to free ports (see running.md)
        toml.write_text(re.sub(r"(?<=127.0.0.1:)\d+", lambda _: str(next(ports)), toml.read_text()))
        cluster.run("start")
        cluster.run("member", "apply")
        has_topics = "0.1.0" not in directory.name
        records = EARLY + ARCHIVED_ORDERS + JOB + RECENT_ORDERS + LATE if has_topics else EARLY + JOB + LATE
        self.assertEqual(cluster.records("n1"), list(enumerate(records, 1)))
        self.assertEqual(cluster.run("cursor", "get", "audit").stdout, "5\n")
        self.assertEqual(cluster.run("checkpoint", "get", "-").stdout, STATE)
        kept = json.loads(cluster.run("retention", "show", "-o", "json").stdout)
        self.assertEqual(kept["records"], 1000, kept)
        cluster.run("append", "--producer", "job", "--resume", stdin="\n".join([*JOB, "job 21"]))
        self.assertEqual(cluster.records("n1"), list(enumerate([*records, "job 21"], 1)))
        if has_topics:
            self.check_kafka_opens_at_level_3(cluster)
            self.assertEqual(cluster.kcat("-C", "-t", "orders", "-c", 3, "-f", "%o %k %h %s\n").stdout.splitlines(),
                             [f"{offset} key name=value order {offset + 1}" for offset in range(3)])
            self.assertEqual(cluster.run("cursor", "get", "kafka/billing", "--topic", "orders").stdout, "3\n")


if __name__ == "__main__":
    if version := os.environ.get("RAFTD_FREEZE"):
        freeze(version)
    else:
        main()
