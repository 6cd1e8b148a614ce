"""Tests `raftctl group` and GET /v1/groups against the groups of kcat. Without these tests, a reset could miss a
partition or race with a running consumer."""

import base64
import json
import os
import select
import signal
import socket
import struct
import subprocess
import threading
import time
import unittest
import urllib.request

from tests.harness.cluster import BASE_PORT, TIMEOUT, main, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.kafka_wire import Client
from tests.harness.terminal import run_on_tty
from tests.harness.tiers import fast_tier

CONSUME = ["-q", "-X", "auto.offset.reset=earliest", "-X", "fetch.wait.max.ms=10"]


class GroupTest(unittest.TestCase):
    def group(self, *arguments):
        return json.loads(self.cluster.run("-o", "json", "group", *arguments).stdout)

    def offsets(self, name):
        return [(row["topic"], row["partition"], row["offset"]) for row in self.group("describe", name)["offsets"]]

    def over_http(self):
        with urllib.request.urlopen(self.cluster.url() + "/v1/groups", timeout=TIMEOUT) as response:
            return json.load(response)

    def join(self, name, topic):
        """Starts a consumer, and waits until it is a member."""
        consumer = self.enterContext(subprocess.Popen(["kcat", "-b", self.cluster.bootstrap(), "-G", name, *CONSUME,
                                                       topic], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(consumer.kill)
        until(lambda: any(group["name"] == name and group["members"] for group in self.group("list")["groups"]),
              "the consumer to join")


@requires_kcat
class Groups(GroupTest):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1))

    def consume(self, name, *topics):
        return sorted(self.cluster.kcat("-G", name, *CONSUME, "-e", *topics).stdout.split())

    @fast_tier
    def test_a_consumer_continues_where_a_reset_has_moved_its_group(self):
        run = self.cluster.run
        run("topic", "create", "orders", "--partitions", 3)
        run("append", "--topic", "orders", "a", "b")
        run("append", "--topic", "orders:1", "c")
        run("append", "--topic", "refunds", "r")
        self.assertEqual(self.consume("billing", "orders", "refunds"), list("abcr"))
        middle_ms = int(time.time() * 1000) + 1
        until(lambda: time.time() * 1000 > middle_ms, "the next millisecond")
        run("append", "--topic", "orders", "d")
        run("append", "--topic", "orders:2", "e")
        summary = {"name": "billing", "state": "empty", "members": 0, "partitions": 3, "lag_records": 1}
        self.assertIn(summary, self.group("list")["groups"])
        self.assertIn(summary, self.over_http()["groups"])
        self.assertEqual(run("group", "describe", "billing").stdout,
                         "GROUP    STATE  MEMBERS  PARTITIONS  LAG\n"
                         "billing  empty        0           3    1\n\n"
                         "TOPIC    PARTITION  OFFSET  END  LAG\n"
                         "orders           0       2    3    1\n"
                         "orders           1       1    1    0\n"
                         "refunds          0       1    1    0\n")

        before = self.offsets("billing")
        self.assertIn("set 4 offsets of group billing, which skips 0 records and repeats 4",
                      run("group", "reset", "billing", "first", "--dry-run").stdout)
        self.assertIn("--yes", run("group", "reset", "billing", "first", check=2).stderr)
        for location in (1, 0, "earliest"):
            self.assertIn("only to first, end", run("group", "reset", "billing", location, "--yes", check=2).stderr)
        run("group", "reset", "billing", "end", "--topic", "missing", "--yes", check=6)
        self.assertEqual(self.offsets("billing"), before)

        # The group has no offset in partition 2, so its consumer would start at the earliest record.
        run("group", "reset", "billing", "end", "--yes")
        self.assertEqual(self.consume("billing", "orders", "refunds"), [])
        run("group", "reset", "billing", f"@{middle_ms / 1000:.3f}", "--yes")
        self.assertEqual(self.consume("billing", "orders", "refunds"), list("de"))
        run("trim", "--topic", "orders@0", "--before", 2, "--yes")
        run("group", "reset", "billing", "first", "--topic", "orders", "--yes")
        self.assertEqual(self.consume("billing", "orders", "refunds"), list("bcde"))
        self.assertEqual(self.group("reset", "billing", "first", "--topic", "orders:1", "--yes")["offsets"],
                         [{"topic": "orders", "partition": 1, "offset": 0, "old_offset": 1}])

        run("group", "delete", "billing", check=2)
        self.assertEqual(run("group", "delete", "billing", "--yes").stdout, "deleted 4 offsets of group billing\n")
        for command in (["describe", "billing"], ["delete", "billing", "--yes"], ["reset", "billing", "end", "--yes"]):
            run("group", *command, check=6)
        self.assertEqual(self.consume("billing", "refunds"), ["r"])

    def test_a_member_that_joins_during_the_confirmation_prevents_the_change(self):
        self.cluster.run("topic", "create", "jobs")
        self.cluster.run("group", "reset", "late", "end", "--topic", "jobs", "--yes")
        code, seen = run_on_tty(self.cluster.dir, lambda: self.join("late", "jobs") or "y", "group", "delete", "late")
        self.assertEqual((code, self.offsets("late")), (7, [("jobs", 0, 0)]), seen)

    def test_an_offset_that_appears_during_the_confirmation_fails_the_deletion(self):
        def commit(topic):
            self.cluster.run("group", "reset", "grown", "end", "--topic", topic, "--yes")

        self.cluster.run("topic", "create", "old", "new")
        commit("old")
        code, seen = run_on_tty(self.cluster.dir, lambda: commit("new") or "y", "group", "delete", "grown")
        self.assertEqual((code, self.offsets("grown")), (7, [("new", 0, 0)]), seen)

    def test_hostile_names_are_escaped(self):
        self.cluster.run("append", "--topic", "odd", "x")
        raw = b"-a/\x1b[2J\n\xff*"
        name, shown = os.fsdecode(raw), r"-a/\x1b[2J\x0a\xff*"
        self.assertEqual(self.consume(name, "odd"), ["x"])
        self.assertIn(shown, self.cluster.run("group", "list").stdout)
        self.assertEqual(base64.b64decode(self.group("describe", "--", name)["name_base64"]), raw)
        self.assertIn(shown, self.cluster.run("group", "reset", "--dry-run", "--", name, "first").stdout)
        self.assertIn(shown, self.cluster.run("group", "delete", "--yes", "--", name).stdout)
        self.assertIn(shown, self.cluster.run("group", "describe", "--", name, check=6).stderr)
        for invalid in ("", "a/../b", "x" * 123):
            self.cluster.run("group", "reset", invalid, "end", "--topic", "odd", "--yes", check=2)

    def test_the_entire_log_is_a_partition_and_its_hold_is_kept(self):
        self.cluster.run("append", "x")
        self.cluster.run("cursor", "set", "kafka/mirror", "end")
        self.cluster.run("group", "reset", "mirror", "first", "--yes")
        self.assertEqual(self.offsets("mirror"), [("__all", 0, 0)])
        self.cluster.run("cursor", "set", "kafka/mirror", 1, "--hold")
        self.assertIn("has a hold", self.cluster.run("group", "delete", "mirror", "--yes", check=7).stderr)
        self.cluster.run("cursor", "delete", "kafka/mirror")


@requires_kcat
class WithoutGateway(GroupTest):
    def test_only_a_group_without_members_can_be_changed(self):
        self.cluster = cluster = self.enterContext(KafkaCluster(1))
        cluster.run("append", "--topic", "jobs", "x")
        cluster.run("group", "reset", "idle", "first", "--topic", "jobs", "--yes")
        self.join("busy", "jobs")
        for state, hint in (("active", "session expires"), ("no_coordinator", "start a Kafka gateway")):
            if state != "active":
                os.kill(cluster.gateway_pid("n1"), signal.SIGKILL)
            until(lambda: self.group("describe", "busy")["state"] == state, f"the state {state}")
            self.assertEqual(self.group("describe", "busy")["members"], 1)
            for command in (["reset", "busy", "end", "--topic", "jobs"], ["delete", "busy"]):
                self.assertIn(hint, cluster.run("group", *command, "--yes", check=7).stderr)
        cluster.run("group", "reset", "idle", "end", "--yes")
        self.assertEqual(self.offsets("idle"), [("jobs", 0, 1)])
        cluster.run("group", "delete", "idle", "--yes")
        self.assertEqual([group["name"] for group in self.group("list")["groups"]], ["busy"])


class LimitedCredentials(GroupTest):
    def test_a_limited_client_sees_and_changes_only_its_own_offsets(self):
        self.cluster = cluster = self.enterContext(KafkaCluster(1, flags=["--tls"]))
        cluster.run("topic", "create", "shop-a", "--partitions", 2)
        cluster.run("topic", "create", "bank-a")
        for name, topic in (("shop-g", "shop-a"), ("shop-g", "bank-a"), ("bank-g", "shop-a")):
            cluster.run("group", "reset", name, "end", "--topic", topic, "--yes")
        cluster.run("append", "--topic", "shop-a:1", "x")
        cluster.run("tls", "client", "shop", "--allow", "read:shop-*", "--allow", "cursor:shop-*")
        shop = ["--credentials", "shop-tls"]
        self.assertEqual([(group["name"], group["partitions"]) for group in self.group("list", *shop)["groups"]],
                         [("shop-g", 2)])
        for command in (["describe", "bank-g"], ["delete", "bank-g", "--yes"], ["reset", "bank-g", "end", "--yes"],
                        ["reset", "shop-g", "end", "--topic", "bank-a", "--yes"]):
            cluster.run("group", *command, *shop, check=9)
        cluster.run("group", "reset", "shop-g", "end", "--yes", *shop)
        self.assertEqual(self.offsets("shop-g"), [("bank-a", 0, 0), ("shop-a", 0, 0), ("shop-a", 1, 1)])
        cluster.run("group", "delete", "shop-g", "--yes", *shop)
        self.assertEqual(self.offsets("shop-g"), [("bank-a", 0, 0)])


class Outage(GroupTest):
    def relay_until_partitions(self, listener, count):
        """Forwards one connection to the member. Kills the member instead of sending it a request once only `count`
        partitions have an offset."""
        with listener.accept()[0] as client, socket.create_connection(("127.0.0.1", BASE_PORT + 100)) as member:
            while True:
                source = select.select([member, client], [], [])[0][0]
                data = member.recv(1 << 16) if source is member else client.recv(16, socket.MSG_WAITALL)
                if not data:
                    return
                is_request = False
                if source is client:
                    length, stream = struct.unpack("<I4xI4x", data)
                    data += client.recv(length - 16, socket.MSG_WAITALL)
                    is_request = stream != 0xFFFFFFFF  # A ping can precede the response to a change.
                if is_request and sum(group["partitions"] for group in self.over_http()["groups"]) == count:
                    listener.close()
                    self.cluster.kill("n1")
                    return
                (member if source is client else client).sendall(data)

    def test_a_command_that_has_changed_offsets_does_not_report_that_nothing_was_changed(self):
        self.cluster = cluster = self.enterContext(KafkaCluster(1))
        cluster.run("topic", "create", "t", "--partitions", 2)
        for remaining, message in ((1, "changed at least 1 of 2 offsets"), (0, "changed all offsets")):
            cluster.run("start")
            cluster.run("group", "reset", "g", "first", "--topic", "t", "--yes")
            self.over_http()  # The gateway must have reconnected before the relay depends on it.
            with socket.create_server(("127.0.0.1", BASE_PORT + 150)) as listener:
                relay = threading.Thread(target=self.relay_until_partitions, args=(listener, remaining), daemon=True)
                relay.start()
                done = cluster.run("group", "delete", "g", "--yes", "--endpoint", f"127.0.0.1:{BASE_PORT + 150}",
                                   "--timeout", "8s", check=5)
                relay.join()
            self.assertIn(message, done.stderr)


class ManyOffsets(GroupTest):
    def commit(self, stream, name, partitions):
        """Commits offset 0 in the first partitions of the topic `t` with OffsetCommit version 2."""
        request = struct.pack(f">hhihh{len(name)}sihqih1si", 8, 2, 0, 0, len(name), name.encode(), -1, 0, -1, 1, 1,
                              b"t", partitions) + b"".join(struct.pack(">iqh", i, 0, 0) for i in range(partitions))
        stream.write(struct.pack(">i", len(request)) + request)
        stream.flush()
        self.assertEqual(stream.read(struct.unpack(">i", stream.read(4))[0])[-2:], bytes(2))

    def test_totals_cover_all_pages(self):
        self.cluster = cluster = self.enterContext(KafkaCluster(1))
        cluster.run("topic", "create", "t", "--partitions", 1000)
        for topic in ("t", "t:999"):
            cluster.run("append", "--topic", topic, "x")
        expected = [(f"g{i:02}", 1000, 2) for i in range(11)]  # a page has 10,000 offsets
        with socket.create_connection(cluster.bootstrap().split(":"), TIMEOUT) as peer, peer.makefile("rwb") as stream:
            for name, partitions, _ in expected:
                self.commit(stream, name, partitions)
        for groups in (self.group("list")["groups"], self.over_http()["groups"]):
            self.assertEqual([(group["name"], group["partitions"], group["lag_records"]) for group in groups], expected)


class OffsetBeyondTheEnd(unittest.TestCase):
    def test_describe_warns(self):
        with KafkaCluster(1) as cluster:
            cluster.run("append", "--topic", "t", "a")
            kafka = Client(list(cluster.brokers().values()))
            for offset in 1, 2:
                kafka.call("OffsetCommit", "g", -1, "", None, [("t", [(0, offset, -1, "")])], group="g")
                warnings = cluster.run("group", "describe", "g").stderr
                self.assertEqual("the offset is beyond the end of t," in warnings, offset == 2, warnings)


if __name__ == "__main__":
    main()
