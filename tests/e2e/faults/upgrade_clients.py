"""The clients that run throughout `scripts/soak upgrade`. Each one is started once and must survive the entire upgrade.

The Kafka clients keep the default timeouts and backoff of librdkafka, so their pauses are those that users see."""

import collections
import threading
import time

from tests.harness.cluster import TIMEOUT, Writer, until
from tests.harness.kafka import import_confluent_kafka

confluent_kafka = import_confluent_kafka()

PARTITIONS = 3
PAUSE_S = 0.05  # between the requests of one client


def require(condition, problem):
    if not condition:
        raise AssertionError(problem)


class Pauses:
    """Measures the longest time between successes."""

    def __init__(self):
        self.last, self.longest = None, 0

    def note_success(self):
        now = time.monotonic()
        self.last, self.longest = now, max(self.longest, now - (self.last or now))


class CliWriter(Writer):
    """Appends with one process of `program`. Fails on any refused append or unknown outcome."""

    ALLOWED_EXITS = {0}

    def __init__(self, cluster, name, newest, program):
        super().__init__(cluster, name, newest, in_flight=4)
        self.program, self.pauses = program, Pauses()

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        self.pauses.note_success()
        self.stopping.wait(PAUSE_S / self.in_flight)


class HttpWriter(Writer):
    """Appends through `log`, a Log of either version of the Python client. Fails on any exception."""

    def __init__(self, name, newest, log):
        super().__init__(None, name, newest)
        self.log, self.pauses = log, Pauses()

    def _session(self):
        self.sent += 1
        record = f"{self.name_}-{self.sent}"
        self.floor[record] = self.newest[0]
        self._acknowledge(record, self.log.append(record).first_lsn)
        self.pauses.note_success()
        self.stopping.wait(PAUSE_S)


class KafkaGroupLoad:
    """An idempotent producer, and a group of two consumers that commit after each poll. The topic and the group are
    both called `name`, and the value of each record is the offset that it must get.

    A consumer may receive a record again only if its commit had not been acknowledged when the partition was assigned.
    """

    def __init__(self, name, settings):
        self.name, self.settings = name, {**settings, "log_level": 2}
        self.acknowledged, self.committed = [0] * PARTITIONS, [0] * PARTITIONS
        self.deliveries = collections.Counter()  # by partition and offset
        self.commit_count = 0
        self.produce_pauses, self.commit_pauses = Pauses(), Pauses()
        self.failures, self.lock = [], threading.Lock()
        self.stop_producing, self.stop_consuming = threading.Event(), threading.Event()
        self.threads = [threading.Thread(target=self._run, args=[role], daemon=True)
                        for role in (self._produce, self._consume, self._consume)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop_producing.set()
        self.stop_consuming.set()

    def _run(self, role):
        try:
            role()
        except Exception as error:  # _wait() reports the error in the main thread
            self.failures.append(repr(error))

    def _produce(self):
        def on_result(error, record):
            require(not error and record.offset() == int(record.value()) == self.acknowledged[record.partition()],
                    f"record {record.value()} of partition {record.partition()}: {error or record.offset()}")
            self.acknowledged[record.partition()] += 1
            self.produce_pauses.note_success()

        producer, value = confluent_kafka.Producer({**self.settings, "enable.idempotence": True}), 0
        while not self.stop_producing.wait(PAUSE_S):
            for partition in range(PARTITIONS):
                producer.produce(self.name, str(value), partition=partition, on_delivery=on_result)
            producer.poll(0)
            value += 1
        require(producer.flush(TIMEOUT) == 0, "some records have no outcome")

    def _consume(self):
        floors = []

        def on_assign(*_):
            floors[:] = self.committed

        consumer = confluent_kafka.Consumer({**self.settings, "group.id": self.name, "auto.offset.reset": "earliest",
                                             "enable.auto.commit": False})
        consumer.subscribe([self.name], on_assign=on_assign)
        ends = {}  # the offsets that are still to be committed, by partition
        while not self.stop_consuming.is_set():
            for record in consumer.consume(1000, 4 * PAUSE_S):
                require(not record.error(), f"the consumer failed: {record.error()}")
                partition, offset = record.partition(), record.offset()
                require(offset == int(record.value()), f"offset {offset} has the record {record.value()}")
                require(offset >= floors[partition],
                        f"partition {partition} restarted at {offset}, but {floors[partition]} had been committed")
                with self.lock:
                    self.deliveries[partition, offset] += 1
                ends[partition] = offset + 1
            if ends:
                self._commit(consumer, ends)
                ends.clear()
        consumer.close()

    def _commit(self, consumer, ends):
        try:
            results = consumer.commit(offsets=[confluent_kafka.TopicPartition(self.name, *end) for end in ends.items()],
                                      asynchronous=False)
        except confluent_kafka.KafkaException:
            return  # The group is rebalancing, or has no coordinator.
        with self.lock:
            for result in results:
                if not result.error:
                    self.committed[result.partition] = max(self.committed[result.partition], result.offset)
            self.commit_count += 1
            self.commit_pauses.note_success()

    def _wait(self, condition, description):
        until(lambda: self.failures or condition(), description)
        require(not self.failures, f"Kafka: {self.failures}")

    def progress(self):
        """Waits until each partition has committed a record that has not been acknowledged yet."""
        marks = [count + 5 for count in self.acknowledged]
        self._wait(lambda: all(map(int.__gt__, self.committed, marks)), f"the group commits the offsets {marks}")

    def finish(self):
        """Stops the clients after the group has committed all records, and checks that it has skipped none."""
        self.stop_producing.set()
        self.threads[0].join()
        self._wait(lambda: self.committed == self.acknowledged, f"the group commits the offsets {self.acknowledged}")
        self.stop_consuming.set()
        self._wait(lambda: not any(thread.is_alive() for thread in self.threads), "the consumers exit")
        expected = {(partition, offset) for partition, end in enumerate(self.acknowledged) for offset in range(end)}
        require(self.deliveries.keys() == expected, f"Kafka: wrong deliveries: {self.deliveries.keys() ^ expected}")
