"""Tests that Kafka clients lose, duplicate and skip no records when members, gateways and consumers are killed, and
that neither a replaced coordinator nor a lagging member changes the position of a consumer."""

import contextlib
import os
import signal
import socket
import struct
import subprocess
import sys
import time
import unittest
import urllib.request

from tests.harness.cluster import IMPATIENT, ROOT, TIMEOUT, main, running, suspend, until
from tests.harness.kafka import KafkaCluster, import_confluent_kafka
from tests.harness.tiers import long_tier

confluent_kafka = import_confluent_kafka()

TOPIC, GROUP = "orders", "workers"
NOT_COORDINATOR = 16
# The default delays of librdkafka would take up most of the test's time.
CLIENT_SETTINGS = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 2}


def create_consumer(bootstrap, **settings):
    """Returns a consumer that reports an error in every case in which another consumer would reset its position."""
    return confluent_kafka.Consumer({
        **CLIENT_SETTINGS, "bootstrap.servers": bootstrap, "group.id": GROUP, "auto.offset.reset": "error",
        "enable.auto.commit": False, "session.timeout.ms": TIMEOUT * 1000, "heartbeat.interval.ms": 200,
        **{name.replace("_", "."): value for name, value in settings.items()}})


def to_positions(offsets):
    """Converts a list with one offset for each partition to the client's type."""
    return [confluent_kafka.TopicPartition(TOPIC, partition, offset) for partition, offset in enumerate(offsets)]


def poll_until(poll, condition, description):
    """Calls poll(), which must wait briefly for events, until condition() is true. Unlike until(), never sleeps."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {TIMEOUT} s waiting for: {description}")
        poll()


class Producer:
    """An idempotent producer. The value of each record is the offset that the record must get in its partition."""

    WINDOW = 100  # unacknowledged records per partition; enough to keep five batches in flight

    def __init__(self, bootstrap, partitions):
        self.sent, self.acknowledged = [0] * partitions, [0] * partitions
        self.errors = []
        self.client = confluent_kafka.Producer({
            **CLIENT_SETTINGS, "bootstrap.servers": bootstrap, "enable.idempotence": True, "batch.num.messages": 5,
            "linger.ms": 0, "retry.backoff.ms": 20})

    def send(self, count):
        """Sends `count` records to each partition without waiting."""
        for partition in range(len(self.sent)):
            self._send_until(partition, self.sent[partition] + count)
        self._poll(0)

    def stream(self, count):
        """Keeps the windows full until each partition has `count` more acknowledgments. Leaves records in flight."""
        marks = [acknowledged + count for acknowledged in self.acknowledged]

        def refill():
            self._poll(0.1)
            for partition, mark in enumerate(marks):
                self._send_until(partition, min(self.acknowledged[partition], mark) + self.WINDOW)

        poll_until(refill, lambda: all(map(int.__ge__, self.acknowledged, marks)), f"acknowledgments up to {marks}")

    def flush(self):
        poll_until(lambda: self._poll(0.1), lambda: self.acknowledged == self.sent, "all acknowledgments")

    def _send_until(self, partition, end):
        while self.sent[partition] < end:
            self.client.produce(TOPIC, str(self.sent[partition]), partition=partition, on_delivery=self._on_result)
            self.sent[partition] += 1

    def _poll(self, seconds):
        self.client.poll(seconds)
        if self.errors:
            raise AssertionError(self.errors[0])

    def _on_result(self, error, record):
        self.acknowledged[record.partition()] += 1
        if error or record.offset() != int(record.value()):
            self.errors.append(f"record {int(record.value())} of partition {record.partition()}: "
                               f"{error or f'acknowledged at offset {record.offset()}'}")


def run_worker(bootstrap):
    """Consumes TOPIC as a member of GROUP until the process is killed or orphaned. Prints each assignment and record,
    and commits only the records that it has printed."""
    def report_assignment(partitions):
        print("assigned", *(item.partition for item in partitions), flush=True)

    parent = os.getppid()
    consumer = create_consumer(bootstrap, enable_auto_commit=True, enable_auto_offset_store=False,
                               auto_commit_interval_ms=100, session_timeout_ms=3000)
    consumer.subscribe([TOPIC], on_assign=lambda _, partitions: report_assignment(partitions),
                       on_revoke=lambda *_: report_assignment([]))
    while os.getppid() == parent:
        if (record := consumer.poll(0.2)) is None:
            continue
        if record.error():
            sys.exit(f"worker: {record.error()}")
        print("record", record.partition(), record.offset(), int(record.value()), flush=True)
        consumer.store_offsets(record)


class Worker:
    """A process that runs run_worker() and writes its output to the file `output`."""

    def __init__(self, bootstrap, output):
        self.output = output
        command = [sys.executable, "-B", "-m", __spec__.name, "--worker", bootstrap]
        with output.open("w") as file:
            self.process = subprocess.Popen(command, cwd=ROOT, stdout=file)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def _events(self, kind):
        if self.process.poll() not in (None, -signal.SIGKILL):
            raise AssertionError(f"{self.output.name} exited with code {self.process.returncode}")
        lines = (line.split() for line in self.output.read_text().split("\n")[:-1])
        return [tuple(map(int, words[1:])) for words in lines if words[0] == kind]

    def records(self):
        """Returns the partition, offset and value of each record that the worker has processed."""
        return self._events("record")

    def assignment(self):
        return [(), *self._events("assigned")][-1]


@unittest.skipUnless(confluent_kafka, "NOT TESTED: Kafka clients under faults (python3-confluent-kafka is missing)")
class KafkaTest(unittest.TestCase):
    """Provides three members with gateways."""

    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(3, start=False, election_timeout=IMPATIENT))
        for name in self.cluster.names:
            self.cluster.configure(name, "debug", faults=True)
        self.cluster.run("start")
        self.brokers, self.bootstrap = self.cluster.brokers(), self.cluster.bootstrap()

    def create_topic(self, partitions):
        """Creates TOPIC and returns a producer for it."""
        self.cluster.run("topic", "create", TOPIC, "--partitions", partitions)
        return Producer(self.bootstrap, partitions)

    def kill_gateway(self, name):
        pid = self.cluster.gateway_pid(name)
        os.kill(pid, signal.SIGKILL)
        until(lambda: not running(pid), f"the gateway of {name} exits")

    def coordinator(self, other_than=None):
        """Waits until a gateway is the coordinator, and returns the name of its member."""
        return until(lambda: [item["member"] for item in self.cluster.status()["gateways"]
                              if item["member"] != other_than and item.get("kafka", {}).get("coordinator")],
                     "a coordinator")[0]

    def partition_leaders(self, producer):
        """Refreshes the producer's metadata and returns the name of the broker that leads each partition."""
        partitions = producer.client.list_topics(TOPIC, TIMEOUT).topics[TOPIC].partitions
        return [f"n{partitions[index].leader}" for index in sorted(partitions)]

    def commit(self, offsets, bootstrap=None):
        """Sets the group's offsets from outside the group, as an admin tool does."""
        with contextlib.closing(create_consumer(bootstrap or self.bootstrap)) as consumer:
            results = consumer.commit(offsets=to_positions(offsets), asynchronous=False)
        self.assertEqual([result.error for result in results], [None] * len(offsets))

    def committed(self, partitions):
        with contextlib.closing(create_consumer(self.bootstrap)) as consumer:
            return [item.offset for item in consumer.committed(to_positions([0] * partitions), TIMEOUT)]

    def assert_reads(self, consumer, starts, ends):
        """Checks that the consumer's next records are those from `starts` up to but excluding `ends`, by partition."""
        positions = list(starts)

        def read():
            if (record := consumer.poll(0.1)) is None:
                return
            self.assertIsNone(record.error())
            expected = positions[record.partition()]
            self.assertEqual((record.offset(), int(record.value())), (expected, expected))
            positions[record.partition()] += 1

        poll_until(read, lambda: positions == ends, f"the records up to {ends}")


class Idempotence(KafkaTest):
    def test_records_are_stored_once_and_in_order_through_20_leader_kills_and_20_gateway_kills(self):
        producer = self.create_topic(3)
        unacknowledged = 0

        def kill_under_load(kill, name):
            nonlocal unacknowledged
            producer.stream(50)
            kill(name)
            producer.send(0)  # collects the acknowledgments that arrived before the kill
            unacknowledged += sum(producer.sent) - sum(producer.acknowledged)
            producer.stream(Producer.WINDOW + 1)  # includes a record that was sent after the kill
            producer.flush()
            self.cluster.run("start", name)

        for number in range(20):
            kill_under_load(self.cluster.kill, self.cluster.wait_leader())
            kill_under_load(self.kill_gateway, self.partition_leaders(producer)[number % 3])
        self.assertGreater(unacknowledged, 0)
        for topic, count in zip((TOPIC, f"{TOPIC}:1", f"{TOPIC}:2"), producer.sent):
            stored = self.cluster.run("tail", "-n", "all", "--topic", topic + "@0").stdout.split()
            self.assertEqual(len(stored), count)
            self.assertTrue(stored == [str(offset) for offset in range(count)], f"{topic} is out of order")
        with contextlib.closing(create_consumer(self.bootstrap)) as consumer:
            consumer.assign(to_positions([0] * 3))
            self.assert_reads(consumer, [0] * 3, producer.sent)
        print(f"20 leaders and 20 gateways killed: {sum(producer.sent)} records stored once and in order, "
              f"{unacknowledged} of them unacknowledged at a kill")


class Group(KafkaTest):
    def start_worker(self):
        worker = Worker(self.bootstrap, self.cluster.work / f"worker-{len(self.all_workers)}")
        self.addCleanup(worker.kill)
        self.all_workers.append(worker)
        return worker

    def group_size(self, name):
        """Returns the number of group members that the gateway of `name` coordinates."""
        host, port = self.brokers[name].split(":")
        with urllib.request.urlopen(f"http://{host}:{int(port) - 50}/metrics", timeout=TIMEOUT) as response:
            lines = response.read().decode().splitlines()
        return sum(int(line.split()[-1]) for line in lines if line.startswith("raftgate_kafka_group_members{"))

    def settle(self, producer, workers, coordinator):
        """Produces until `workers` share the partitions equally under `coordinator`. Then checks that all records
        were processed, and leaves new records in flight for the next fault."""
        def is_balanced():
            producer.send(5)
            shares = [worker.assignment() for worker in workers]
            return (sorted(sum(shares, ())) == list(range(6)) and len(set(map(len, shares))) == 1
                    and self.group_size(coordinator) == len(workers))

        def processed():
            return {record for worker in self.all_workers for record in worker.records()}

        until(is_balanced, f"{len(workers)} consumers share the partitions under {coordinator}")
        producer.send(5)
        producer.flush()
        last = {(partition, end - 1, end - 1) for partition, end in enumerate(producer.sent)}
        until(lambda: last <= processed(), "the last record of each partition")
        self.assertEqual(processed(), {(partition, offset, offset) for partition, end in enumerate(producer.sent)
                                       for offset in range(end)})
        producer.stream(10)

    def test_no_record_is_skipped_through_kills_of_each_consumer_and_of_the_coordinator(self):
        producer = self.create_topic(6)
        self.commit([0] * 6)
        self.all_workers = []
        workers, coordinator = [self.start_worker() for _ in range(3)], self.coordinator()
        self.settle(producer, workers, coordinator)
        for _ in range(3):
            workers.pop(0).kill()
            self.settle(producer, workers, coordinator)
            workers.append(self.start_worker())
            self.settle(producer, workers, coordinator)
        for _ in range(2):
            self.kill_gateway(coordinator)
            coordinator = self.coordinator(other_than=coordinator)
            self.settle(producer, workers, coordinator)
        self.cluster.run("start")
        self.settle(producer, workers, coordinator)
        producer.flush()
        until(lambda: self.committed(6) == producer.sent, "the group commits the end of each partition")
        records = [record for worker in self.all_workers for record in worker.records()]
        self.assertEqual(len(set(records)), sum(producer.sent))
        print(f"3 consumers and 2 coordinators killed: {sum(producer.sent)} records, none skipped, "
              f"{len(records) - sum(producer.sent)} repeated deliveries")


def send_commit(connection, offset):
    """Sends OffsetCommit version 2 for partition 0, from outside the group. A client library would retry an error."""
    def string(text):
        return struct.pack(">h", len(text)) + text.encode()

    request = (struct.pack(">hhi", 8, 2, 1) + string("test") + string(GROUP) + struct.pack(">i", -1) + string("")
               + struct.pack(">qi", -1, 1) + string(TOPIC) + struct.pack(">iiq", 1, 0, offset) + string(""))
    connection.sendall(struct.pack(">i", len(request)) + request)


def receive_commit_error(connection):
    """Returns the error code in the response to send_commit()."""
    with connection.makefile("rb") as stream:
        return int.from_bytes(stream.read(int.from_bytes(stream.read(4), "big"))[-2:], "big")


@long_tier
class Rewind(KafkaTest):
    def setUp(self):
        super().setUp()
        producer = self.create_topic(1)
        producer.send(100)
        producer.flush()

    def assert_group_resumes_at(self, offset):
        with contextlib.closing(create_consumer(self.bootstrap)) as consumer:
            consumer.subscribe([TOPIC])
            self.assert_reads(consumer, [offset], [100])

    def test_rewind_by_a_group_member_survives_kills(self):
        self.commit([0])
        with contextlib.closing(create_consumer(self.bootstrap)) as consumer:
            consumer.subscribe([TOPIC])
            self.assert_reads(consumer, [0], [100])
            for offset in (100, 20):
                consumer.commit(offsets=to_positions([offset]), asynchronous=False)
                self.assertEqual(self.committed(1), [offset])
        self.kill_gateway(self.coordinator())
        self.cluster.kill(self.cluster.wait_leader())
        self.assert_group_resumes_at(20)
        self.cluster.kill(*filter(self.cluster.alive, self.cluster.names))
        self.cluster.run("start")
        self.assert_group_resumes_at(20)
        print("a rewind from 100 to 20 held through kills of the coordinator, the leader and all members")

    def test_delayed_commit_of_a_replaced_coordinator_does_not_undo_a_rewind(self):
        name = self.coordinator()
        host, port = self.brokers[name].split(":")
        connection, abandoned = (self.enterContext(socket.create_connection((host, int(port)), TIMEOUT))
                                 for _ in range(2))
        for sender in connection, abandoned:
            send_commit(sender, 90)
            self.assertEqual(receive_commit_error(sender), 0)
        pid = self.cluster.gateway_pid(name)
        suspend(pid)
        for sender in connection, connection, abandoned, abandoned:
            send_commit(sender, 100)
        abandoned.close()
        successor = self.coordinator(other_than=name)
        self.commit([20], self.brokers[successor])
        for other in set(self.cluster.names) - {name}:
            self.kill_gateway(other)
        os.kill(pid, signal.SIGCONT)  # the gateway becomes the coordinator again
        with contextlib.suppress(ConnectionResetError):
            self.assertIn(connection.recv(65536)[-2:], (b"", NOT_COORDINATOR.to_bytes(2, "big")))
        until(lambda: self.coordinator() == name, "the role returns")
        self.assert_group_resumes_at(20)
        print("a rewind from 90 to 20 held against a commit of 100 by the previous coordinator")


@long_tier
class LaggingMember(KafkaTest):
    def check_no_reset(self, leader):
        """Disconnects n1 from its peers while `leader` leads. Consumers then resume at offsets that n1 lacks."""
        if self.cluster.wait_leader() != leader:
            self.cluster.run("transfer-leader", leader)
        partitions = 24
        producer = self.create_topic(partitions)
        # The gateway buffers the new records of the partitions that `active` reads. It has to request the records
        # of the other partitions from a member, so the broker n1 must lead a partition of each kind.
        leaders = self.partition_leaders(producer)
        followed = leaders.index("n1") + 1
        self.assertIn("n1", leaders[followed:])
        producer.send(10)
        producer.flush()
        self.commit([5] * partitions)
        active = self.enterContext(contextlib.closing(create_consumer(self.brokers["n1"])))
        active.assign(to_positions([confluent_kafka.OFFSET_STORED] * followed))
        self.assert_reads(active, [5] * followed, [10] * followed)

        self.cluster.run("fault", "disconnect", "n1", "--for", "1h")
        producer.send(20)
        producer.flush()
        self.commit([25] * partitions)
        with contextlib.closing(create_consumer(self.brokers["n1"])) as consumer:
            ends = [consumer.get_watermark_offsets(item, TIMEOUT)[1] for item in to_positions([0] * partitions)]
            self.assertEqual(ends, [30] * partitions)
            consumer.subscribe([TOPIC])
            self.assert_reads(consumer, [25] * partitions, [30] * partitions)
        self.assert_reads(active, [10] * followed, [30] * followed)
        stored = len(self.cluster.run("tail", "-n", "all", "--stale", "--member", "n1").stdout.split())
        self.assertLessEqual(stored, 10 * partitions)

        # An offset that is really out of range must produce the error whose absence was checked above.
        active.assign(to_positions([31]))
        self.assertEqual(active.poll(TIMEOUT).error().code(), confluent_kafka.KafkaError._AUTO_OFFSET_RESET)
        print(f"n1 had {stored} of {sum(producer.sent)} records: neither an active nor a new consumer was reset")

    def test_disconnected_follower_resets_no_consumer(self):
        self.check_no_reset("n2")

    def test_disconnected_leader_resets_no_consumer(self):
        self.check_no_reset("n1")


if __name__ == "__main__":
    run_worker(sys.argv[2]) if sys.argv[1:2] == ["--worker"] else main()
