"""A pool of workers that share jobs through a Kafka consumer group.

Requires the package confluent-kafka (on Debian, python3-confluent-kafka) and a cluster from `raftctl init --kafka`.

Start up to six workers. The group divides the topic's partitions among them, and divides the partitions again when a
worker joins, exits or crashes. Each job runs at least once: the jobs that a crashed worker finished after its last
commit run again. `raftctl cursor list` shows how many jobs are waiting in each partition that has a commit.

usage: python3 worker_pool.py BROKERS submit JOB...     BROKERS is HOST:PORT[,HOST:PORT...]
       python3 worker_pool.py BROKERS work              runs jobs until Ctrl-C
"""

import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

TOPIC, PARTITIONS = "jobs", 6


def create_topic(brokers):
    admin = AdminClient({"bootstrap.servers": brokers})
    try:
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, -1)], request_timeout=10)[TOPIC].result()
    except KafkaException as failure:
        if failure.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            sys.exit(f"cannot create the topic {TOPIC}: {failure.args[0].str()}")


def submit(brokers, jobs):
    # With idempotence, a retry after a failover does not store a job twice.
    producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True})
    errors = []
    for job in jobs:
        # The key selects the partition, so jobs with the same key run in order.
        producer.produce(TOPIC, job, key=job, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if failed := [error for error in errors if error]:
        sys.exit(f"{len(failed)} of {len(jobs)} jobs were not acknowledged: {failed[0].str()}")


def work(brokers):
    def report(_, partitions):
        print("assigned partitions:", *sorted(item.partition for item in partitions), flush=True)

    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "workers", "auto.offset.reset": "earliest",
                         "enable.auto.offset.store": False, "auto.commit.interval.ms": 1000,
                         "heartbeat.interval.ms": 1000, "session.timeout.ms": 10000})
    consumer.subscribe([TOPIC], on_assign=report)
    while not stopping.is_set():
        message = consumer.poll(0.2)
        if message is None:
            continue
        if message.error():
            print(message.error().str(), file=sys.stderr)
            continue
        print("finished", (message.value() or b"").decode(errors="replace"), flush=True)  # A real job would run here.
        consumer.store_offsets(message)  # The next commit includes the job only now, so a crash cannot skip the job.
    consumer.close()  # Commits and leaves the group, so that the other workers need not wait for the session timeout.


match sys.argv[1:]:
    case [brokers, "submit", *jobs] if jobs:
        create_topic(brokers)
        submit(brokers, jobs)
    case [brokers, "work"]:
        create_topic(brokers)
        work(brokers)
    case _:
        sys.exit(__doc__)
