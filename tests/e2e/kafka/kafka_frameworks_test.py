"""Sends the request sequences of distributed Kafka Connect, MirrorMaker 2 and a Kafka Streams aggregation to a cluster
that keeps only ten records, through trims, leader kills and restarts. The programs themselves do not run.

librdkafka writes the records. They are read with librdkafka, and with Fetch requests whose batches python3-kafka
decodes. Every read is compared with a model, which is the list of the records that were sent to each partition."""

import base64
import collections
import concurrent.futures
import importlib.util
import os
import random
import signal
import struct
import threading
import unittest.mock

from tests.harness.cluster import TIMEOUT, main, running, until
from tests.harness.kafka import KafkaCluster, import_confluent_kafka
from tests.harness.kafka_wire import Client
from tests.harness.tiers import long_tier

confluent = import_confluent_kafka()
batches = importlib.util.find_spec("kafka") and importlib.import_module("kafka.record")

OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC, ILLEGAL_GENERATION, UNKNOWN_MEMBER, REBALANCING = 1, 3, 22, 25, 27
TOPIC_EXISTS, INVALID_PARTITIONS, SECURITY_DISABLED, MEMBER_ID_REQUIRED = 36, 37, 54, 79
TOPIC, SOURCE_TOPIC, SET, DELETE, LATEST, EARLIEST = 2, 1, 0, 1, -1, -2
WAIT_MS, SESSION_MS, DAY_MS = TIMEOUT * 1000, 600_000, 86_400_000
COMPACT = {"cleanup.policy": "compact"}
Record = collections.namedtuple("Record", "key value time_ms headers", defaults=(1_700_000_000_000, []))


def table_of(records):
    return {key: value for key, value in {record.key: record.value for record in records}.items() if value is not None}


class Member:
    """A member of a group. Like the workers' own assignors, it sends bytes that are not in the consumers' format."""

    def __init__(self, client, group, protocol_type, protocols):
        self.client, self.group, self.protocol_type, self.protocols = client, group, protocol_type, protocols
        self.id, self.generation = "", -1
        self.protocol = self.subscription = self.assignment = None

    def call(self, api, *fields, **options):
        return self.client.call(api, self.group, *fields, group=self.group, **options)

    def metadata(self, protocol):
        return b"\xff\0" + protocol.encode() + self.subscription

    @staticmethod
    def assign(own, everyone):
        return b"\x80" + own + b"\0".join(sorted(everyone))

    def needs_to_join(self):
        return not self.assignment or self.call("Heartbeat", self.generation, self.id, None, allowed=[REBALANCING])[0]

    def join(self):
        self.assignment = None
        error, self.generation, self.protocol, _, self.id, members = self.call(
            "JoinGroup", SESSION_MS, SESSION_MS, self.id, None, self.protocol_type,
            [(name, self.metadata(name)) for name in self.protocols], allowed=[MEMBER_ID_REQUIRED, REBALANCING])
        if error == 0:
            everyone = [metadata for *_, metadata in members]
            assignments = [(member_id, self.assign(metadata, everyone)) for member_id, _, metadata in members]
            self.assignment = self.call("SyncGroup", self.generation, self.id, None, assignments,
                                        allowed=[REBALANCING, ILLEGAL_GENERATION])[1]


@unittest.skipUnless(confluent and batches, "NOT TESTED: Kafka's frameworks (a Python client for Kafka is missing)")
class Frameworks(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(3, start=False))
        self.cluster.start_with_quick_cleaning()
        self.cluster.run("retention", "set", "--records", 10)
        self.client = Client(self.cluster.brokers().values())
        self.call = self.client.call
        self.settings = {"bootstrap.servers": self.cluster.bootstrap(), "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.producer = confluent.Producer({**self.settings, "enable.idempotence": True})
        self.addCleanup(delattr, self, "producer")
        self.random = random.Random(8)
        self.model, self.misplaced = collections.defaultdict(list), []

    # Topics

    def create(self, topic, partitions, settings, replication=3):
        """Creates the topic unless it exists, and verifies it, as each program does whenever it starts."""
        self.call("CreateTopics", [(topic, partitions, replication, [], settings.items())], WAIT_MS, False,
                  allowed=[TOPIC_EXISTS])
        self.assertEqual(self.partition_count(topic), partitions)
        self.assertLessEqual(settings.items(), self.own_settings(topic).items())
        self.producer.list_topics(topic, TIMEOUT)  # otherwise the first batch may wait for a periodic metadata refresh

    def partition_count(self, topic):
        return len(self.call("Metadata", [[topic]], False, False, False, allowed=[UNKNOWN_TOPIC])[3][0][3])

    def describe(self, topic):
        """Returns the name and the value of each setting that is not read-only, and whether the topic has set it."""
        entries = self.call("DescribeConfigs", [(TOPIC, topic, None)], False, False)[0][0][4]
        return [(name, value, source == SOURCE_TOPIC) for name, value, is_read_only, source, *_ in entries
                if not is_read_only]

    def own_settings(self, topic):
        return {name: value for name, value, is_own in self.describe(topic) if is_own}

    def alter(self, topic, *edits):
        self.call("IncrementalAlterConfigs", [(TOPIC, topic, edits)], False)

    # Records

    def send(self, topic, partition, record):
        """Queues the record and returns the offset at which it must be stored."""
        def on_delivery(error, message):
            if error or message.offset() != offset:
                self.misplaced.append((topic, partition, offset, error, message.offset()))

        offset = len(self.model[topic, partition])
        self.model[topic, partition].append(record)
        self.producer.produce(topic, record.value, record.key, partition, on_delivery, timestamp=record.time_ms,
                              headers=record.headers)
        return offset

    def flush(self):
        self.assertEqual((self.producer.flush(TIMEOUT), self.misplaced), (0, []))

    def offset(self, topic, partition, which):
        return self.call("ListOffsets", -1, 0, [(topic, [(partition, -1, which)])])[0][0][1][0][3]

    def fetch(self, topic, partition, offset, **options):
        topics = [(topic, [(partition, -1, offset, -1, -1, 1 << 20)])]
        return self.call("Fetch", -1, 100, 1, 50 << 20, 0, 0, 0, topics, [], "", **options)[2][0][1][0]

    def read(self, topic, partition, start=None, end=None):
        """Returns the records by offset. Like the Java client, advances its position only to the end of a batch, and
        stops once that position has reached the end offset."""
        written, found = self.model[topic, partition], {}
        self.assertEqual(self.offset(topic, partition, LATEST), len(written))
        position = self.offset(topic, partition, EARLIEST) if start is None else start

        def poll():
            nonlocal position
            received = batches.MemoryRecords(self.fetch(topic, partition, position)[-1])
            while (batch := received.next_batch()) is not None:
                self.assertTrue(batch.validate_crc())
                found.update({r.offset: Record(r.key, r.value, r.timestamp, r.headers)
                              for r in batch if r.offset >= position})
                position = batch.base_offset + batch.last_offset_delta + 1
            return position >= (end or len(written))

        if position < len(written):
            until(poll, f"the end of partition {partition} of {topic}")
        self.assertEqual(found, {offset: written[offset] for offset in found})
        return found

    def restore(self, topic, partitions):
        """Reads a compacted topic to its end with both clients, and returns its table."""
        consumer = confluent.Consumer({**self.settings, "group.id": "unused", "enable.auto.commit": False,
                                       "enable.partition.eof": True, "auto.offset.reset": "error", "check.crcs": True,
                                       "fetch.wait.max.ms": 50})
        consumer.assign([confluent.TopicPartition(topic, k, confluent.OFFSET_BEGINNING) for k in range(partitions)])
        records, ends = [], {}

        def poll():
            for message in consumer.consume(10_000, 0.05):
                if not message.error():
                    records.append(Record(message.key(), message.value()))
                elif message.error().name() == "_PARTITION_EOF":
                    ends[message.partition()] = message.offset()
            return ends == {k: len(self.model[topic, k]) for k in range(partitions)}

        try:
            until(poll, f"librdkafka reaches the end of {topic}")
        finally:
            consumer.close()
        table = table_of(record for k in range(partitions) for record in self.model[topic, k])
        self.assertEqual(table_of(records), table)
        self.assertEqual(table_of(r for k in range(partitions) for r in self.read(topic, k).values()), table)
        return table

    def wait_for_compaction(self, topic, partition, keeps_tombstones=True):
        """Waits until every broker serves only the newest record of each key."""
        written = self.model[topic, partition]
        newest = {record.key: offset for offset, record in enumerate(written)}.values()
        expected = {n for n in newest if keeps_tombstones or written[n].value is not None}
        self.assertLess(len(expected), len(written))

        def is_compacted(address):
            addresses, self.client.addresses = self.client.addresses, [address]
            try:
                return self.read(topic, partition).keys() == expected
            finally:
                self.client.addresses = addresses

        until(lambda: all(map(is_compacted, self.client.addresses)), f"the compaction of {topic}")

    # Groups

    def rebalance(self, members, protocol, state):
        """Lets the members rejoin with `state` in their subscriptions, and checks the bytes that each one receives."""
        for number, member in enumerate(members):
            member.subscription, member.assignment = bytes([number]) + state, None
        everyone = [member.metadata(protocol) for member in members]
        expected, is_stable = [Member.assign(own, everyone) for own in everyone], threading.Event()

        def poll(member):
            if member.needs_to_join() and not is_stable.is_set():
                member.join()
            if [each.assignment for each in members] == expected:
                is_stable.set()
            return is_stable.is_set()

        with concurrent.futures.ThreadPoolExecutor(len(members)) as threads:
            list(threads.map(lambda member: until(lambda: poll(member), "the assignments"), members))
        group = self.describe_group(members[0].group)
        self.assertEqual(group[2:5], ["Stable", members[0].protocol_type, protocol])
        self.assertCountEqual([(described[0], *described[4:]) for described in group[5]],
                              zip([member.id for member in members], everyone, expected))

    def describe_group(self, group):
        return self.call("DescribeGroups", [group], False, group=group)[0][0]

    def commit(self, group, topic, partition, offset, metadata, member=None, **options):
        sender = (member.generation, member.id) if member else (-1, "")
        return self.call("OffsetCommit", group, *sender, None, [(topic, [(partition, offset, -1, metadata)])],
                         group=group, **options)[0][0][1][0][1]

    def committed(self, group):
        return {(topic, partition): (offset, metadata)
                for topic, partitions in self.call("OffsetFetch", group, None, group=group)[0]
                for partition, offset, _, metadata, _ in partitions}

    # Faults

    def trim(self):
        """Waits until the log's policy has trimmed every record that was sent so far."""
        self.flush()
        end = self.offset("__all", 0, LATEST)
        self.cluster.run("snapshot", "take")
        self.cluster.run("append", "-q", stdin="filler\n" * 20)
        until(lambda: self.cluster.run("snapshot", "take") and self.offset("__all", 0, EARLIEST) >= end, "the trim")

    def kill_leader(self):
        """Kills the leader and its gateway, without waiting for the queued records."""
        leader = self.cluster.wait_leader()
        gateway = self.cluster.gateway_pid(leader)
        self.cluster.kill(leader)
        os.kill(gateway, signal.SIGKILL)
        until(lambda: not running(gateway), "the gateway exits")
        self.cluster.wait_leader(other_than=leader)
        self.cluster.run("start", leader, "--timeout", "60s")

    def restart(self):
        self.cluster.run("restart", "--timeout", "60s")

    def rounds(self):
        """Yields the number of each round. Then injects a fault and trims the log, except after the last round."""
        for number, fault in enumerate((self.kill_leader, self.restart)):
            yield number
            fault()
            self.cluster.run("wait", "healthy", "--timeout", "60s")
            self.trim()
        yield 2

    @long_tier
    def test_connect(self):
        topics = {"connect-offsets": 25, "connect-status": 5, "connect-configs": 1}
        protocols = ["sessioned", "compatible", "default"]
        workers = [Member(self.client, "connect-cluster", "connect", protocols[first:]) for first in (0, 0, 1)]
        for number in self.rounds():
            self.assertTrue(self.call("DescribeCluster", False)[2], "a worker needs the cluster ID")
            for topic, partitions in topics.items():
                self.create(topic, partitions, COMPACT)
                self.restore(topic, partitions)
            # The third worker is older, so the group changes its protocol when that worker joins.
            config_end = self.offset("connect-configs", 0, LATEST)
            self.rebalance(workers[:number + 1], "compatible" if number == 2 else "sessioned", b"%d" % config_end)
            for name in b"kept", b"gone%d" % number:
                for key in b"connector-%s", b"task-%s-0", b"commit-%s", b"target-state-%s":
                    self.send("connect-configs", 0, Record(key % name, b'{"round":%d}' % number))
                for state in b"UNASSIGNED", b"RUNNING", b"RUNNING" if name == b"kept" else None:
                    self.send("connect-status", len(name) % 5, Record(b"status-connector-" + name, state))
            self.flush()
            self.assertEqual(len(self.read("connect-configs", 0, config_end)), 8)
            for key in b"connector-gone%d", b"target-state-gone%d":
                self.send("connect-configs", 0, Record(key % number, None))
            for position in range(200):
                file = self.random.randrange(30)
                self.send("connect-offsets", file % 25, Record(b'["kept",%d]' % file, b"%d" % position))
        self.assertIn(["connect-cluster", "connect", "Stable"], self.call("ListGroups", [], group="connect-cluster")[1])
        workers[2].call("LeaveGroup", [(workers[2].id, None)])
        self.rebalance(workers[:2], "sessioned", b"")

        # The topic ends with tombstones, which an operator wants to have removed early.
        self.trim()
        self.wait_for_compaction("connect-configs", 0)
        self.alter("connect-configs", ("delete.retention.ms", SET, "1"))
        self.wait_for_compaction("connect-configs", 0, keeps_tombstones=False)
        for topic, partitions in topics.items():
            self.restore(topic, partitions)
        # A worker may have obtained its end offset before the records up to that offset were removed.
        end = len(self.model["connect-configs", 0])
        self.assertEqual(self.read("connect-configs", 0, start=end - 2, end=end - 1), {})

    def mirror_topic(self, source, target):
        """Creates or extends the target topic, and copies the settings. Defaults are reset instead of being copied."""
        partitions = self.partition_count(source)
        if self.partition_count(target) == 0:
            self.create(target, partitions, self.own_settings(source), replication=2)
        self.call("CreatePartitions", [(target, partitions, None)], WAIT_MS, False, allowed=[INVALID_PARTITIONS])
        self.alter(target, *((name, SET if is_own else DELETE, value) for name, value, is_own in self.describe(source)))
        self.assertEqual(self.partition_count(target), partitions)
        self.assertEqual(self.own_settings(target), self.own_settings(source))
        self.producer.list_topics(target, TIMEOUT)

    @long_tier
    def test_mirror_maker(self):
        """One cluster is both the source `a` and the target `b`."""
        progress, syncs, checkpoints = "mm2-offsets.a.internal", "mm2-offset-syncs.b.internal", "a.checkpoints.internal"
        self.create("plain", 1, {})
        self.create("users", 1, {**COMPACT, "min.compaction.lag.ms": "1"})
        for number in self.rounds():
            for topic, partitions in (progress, 25), (syncs, 1), (checkpoints, 1), ("heartbeats", 1):
                self.create(topic, partitions, COMPACT, replication=2)
            self.assertEqual(self.call("DescribeAcls", TOPIC, None, 1, None, None, 1, 1, allowed=[SECURITY_DISABLED]),
                             [SECURITY_DISABLED, unittest.mock.ANY, []])
            if number == 1:
                self.alter("users", ("min.compaction.lag.ms", DELETE, None), ("delete.retention.ms", SET, "3600000"))
                self.call("CreatePartitions", [("users", 2, None)], WAIT_MS, False, allowed=[INVALID_PARTITIONS])
                self.producer.list_topics("users", TIMEOUT)
            for topic in "plain", "users":
                self.mirror_topic(topic, "a." + topic)
            if number > 0:  # the source has gaps, so the offsets of the copies differ
                self.wait_for_compaction("users", 0)
            copied = self.restore(progress, 25)
            for k in range(self.partition_count("users")):
                for offset, record in self.read("users", k, int(copied.get(b"%d" % k, -1)) + 1).items():
                    self.send(syncs, 0, Record(b"%d" % k, struct.pack(">qq", offset, self.send("a.users", k, record))))
                    self.send(progress, k, Record(b"%d" % k, b"%d" % offset))
                for n in range(100 if number < 2 else 0):
                    self.send("users", k, Record(b"%d/%d" % (k, self.random.randrange(20)),
                                                 b"%d" % n if n % 7 else None, 1000 + n, [("round", b"%d" % number)]))
            self.send("heartbeats", 0, Record(b"a->b", b"%d" % number))
        self.flush()
        self.assertEqual(self.restore("a.users", 2), self.restore("users", 2))

        # A group has read all of the source. Its offsets are translated and committed for an idle group of the target.
        for k in range(2):
            self.commit("billing", "users", k, len(self.model["users", k]), f"note {k}")
        self.assertIn("billing", [name for name, *_ in self.call("ListGroups", [], group="billing")[1]])
        self.assertEqual(self.describe_group("b.billing")[2], "Dead")
        pairs = self.restore(syncs, 1)
        for (_, k), (offset, metadata) in self.committed("billing").items():
            upstream, downstream = struct.unpack(">qq", pairs[b"%d" % k])
            self.assertEqual(offset, upstream + 1)
            self.send(checkpoints, 0, Record(b"billing %d" % k, b"%d" % (downstream + 1)))
            self.commit("b.billing", "a.users", k, downstream + 1, metadata)
        self.kill_leader()
        self.trim()
        self.assertEqual(self.describe_group("b.billing")[2], "Empty")
        self.assertEqual(self.committed("b.billing"),
                         {("a.users", k): (len(self.model["a.users", k]), f"note {k}") for k in range(2)})
        self.assertEqual(len(self.restore(checkpoints, 1)), 2)
        self.assertLess(len(self.model["a.users", 0]), len(self.model["users", 0]))
        # The commits must not overwrite those of a group that has become active.
        self.rebalance([Member(self.client, "b.billing", "consumer", ["range"])], "range", b"")
        self.assertEqual(self.commit("b.billing", "a.users", 0, 0, "", allowed=[UNKNOWN_MEMBER]), UNKNOWN_MEMBER)

    def test_streams(self):
        """Counts the records of each key. The value `reset` deletes a count."""
        repartition, changelog, windows = "app-counts-repartition", "app-counts-changelog", "app-windows-changelog"
        topics = {repartition: {"cleanup.policy": "delete", "segment.bytes": "52428800", "retention.ms": "-1"},
                  changelog: COMPACT, windows: {"cleanup.policy": "compact,delete", "retention.ms": str(2 * DAY_MS)}}
        threads = [Member(self.client, "app", "consumer", ["stream"]) for _ in range(2)]
        commits, counts = {}, collections.Counter()

        def count(store, record):
            store[record.key] = 0 if record.value == b"reset" else store[record.key] + 1
            return Record(record.key, b"%d" % store[record.key] if store[record.key] else None, record.time_ms)

        self.assertEqual([self.partition_count(topic) for topic in topics], [0] * 3)
        for number in self.rounds():
            for topic, settings in topics.items():
                self.create(topic, 2, {**settings, "message.timestamp.type": "CreateTime"}, replication=-1)
            self.assertEqual(self.committed("app"), commits)
            for (_, k), (offset, metadata) in commits.items():  # a thread commits before it rejoins
                commits[repartition, k] = offset, metadata + "AA=="
                self.commit("app", repartition, k, *commits[repartition, k], threads[k])
            self.assertEqual(self.committed("app"), commits)
            self.rebalance(threads, "stream", bytes([number]) * 20_000)
            if number == 2:
                self.wait_for_compaction(changelog, 0)
            store = collections.Counter({key: int(value) for key, value in self.restore(changelog, 2).items()})
            self.restore(windows, 2)
            for k, thread in enumerate(threads):
                start = commits.get((repartition, k), [0])[0]
                self.assertEqual(self.offset(repartition, k, EARLIEST), start)
                if start > 0:
                    self.assertEqual(self.fetch(repartition, k, start - 1, allowed=[OFFSET_OUT_OF_RANGE])[1],
                                     OFFSET_OUT_OF_RANGE)
                # Some records stay unprocessed, so that a purge ends within a batch.
                pending = list(self.read(repartition, k, start).values())[:70 if number < 2 else None]
                for record in pending:
                    update = count(store, record)
                    self.send(changelog, k, update)
                    self.send(windows, k, update._replace(key=b"%s@%d" % (update.key, update.time_ms // 50)))
                self.flush()
                if pending:
                    stream_time = base64.b64encode(struct.pack(">bq", 1, pending[-1].time_ms)).decode()
                    commits[repartition, k] = (end := start + len(pending)), stream_time
                    self.commit("app", repartition, k, end, stream_time, thread)
                    self.assertEqual(self.call("DeleteRecords", [(repartition, [(k, end)])], WAIT_MS),
                                     [[[repartition, [[k, end, 0]]]]])
            for n in range(300 if number < 2 else 0):
                key = self.random.randrange(20)
                record = Record(b"%d" % key, b"reset" if n % 11 == 0 else b"one", 1 + number * 1000 + n)
                self.send(repartition, key % 2, record)
                count(counts, record)
        self.trim()
        self.assertEqual(self.restore(changelog, 2), {key: b"%d" % total for key, total in (+counts).items()})
        self.assertEqual([self.read(repartition, k) for k in range(2)], [{}, {}])
        # Once all windows have expired, a restore has nothing to read.
        self.alter(windows, ("retention.ms", SET, "1"))
        until(lambda: self.offset(windows, 0, EARLIEST) == len(self.model[windows, 0]), "the windows expire")


if __name__ == "__main__":
    main()
