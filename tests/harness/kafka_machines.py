"""Runs a cluster with Kafka listeners in which each member has its own directory and network namespace, and runs real
Kafka clients against it. As a program, this file is the librdkafka counterpart of kafka_worker.cjs."""

import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time

from tests.harness import namespaces
from tests.harness.cluster import ENVIRONMENT, IMPATIENT, ROOT, TIMEOUT, Cluster, raftctl, stop_processes_in, until
from tests.harness.kafka import DEBIAN_PYTHON

PARTITIONS = 6
CLIENT_PORT, HTTP_PORT, KAFKA_PORT = 7201, 7301, 7351


class KafkaMachines(Cluster):
    """Three members on the hosts n1, n2 and n3. The host `spare` is empty, and clients run on the host `app`.

    `gateway_settings` maps the name of a member to settings for its gateway.toml."""

    def __init__(self, gateway_settings=None):
        super().__init__(3, election_timeout=IMPATIENT)
        self.hosts = namespaces.Hosts([*self.names, "spare", "app"])
        self.host_of = {name: name for name in self.names}
        self.gateway_settings = gateway_settings or {}

    def __enter__(self):
        self.hosts.__enter__()
        try:
            members = [word for name in self.names for word in ("--member", f"{name}={self.hosts.address[name]}:7101")]
            raftctl("init", "demo", "--kafka", *members, cwd=self.work)
            text = (self.dir / "cluster.toml").read_text()
            for name in self.names:
                text = text.replace('"127.0.0.1:', f'"{self.hosts.address[name]}:', 2)
                self.configure(name, "listen", exposure="unencrypted")  # the network is private to this process
                self.configure(name, "log", segment_bytes="4MiB")
                (self.dir / name / "gateway.toml").write_text("format = 1\n" + self.gateway_settings.get(name, ""))
            (self.dir / "cluster.toml").write_text(text)
            for name in self.names:
                (self.work / name).mkdir()
                shutil.move(self.dir / name, self.work / name)
                shutil.copy(self.dir / "cluster.toml", self.work / name)
                self.on(name, "start", "--wait", "ready")
            until(lambda: self.live_gateways() == self.names, "all gateways register")
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, error, trace):
        try:
            super().__exit__(kind, error, trace)
        finally:
            self.hosts.__exit__(kind, error, trace)

    def logs_to_print(self):
        return self.work.glob("*/*/raft*.log")

    def on(self, host, *arguments):
        """Runs raftctl on `host`, in that host's directory, and expects it to succeed."""
        done = subprocess.run([*self.hosts.inside(host), "raftctl", *map(str, arguments)], cwd=self.work / host,
                              env=ENVIRONMENT, timeout=TIMEOUT, text=True, capture_output=True, check=False)
        if done.returncode != 0:
            raise AssertionError(f"{host}: raftctl {arguments}: exit {done.returncode}\n{done.stdout}{done.stderr}")

    def bootstrap(self):
        return ",".join(f"{self.hosts.address[host]}:{KAFKA_PORT}" for host in self.host_of.values())

    def gateways(self):
        return self.status().get("gateways", [])

    def live_gateways(self):
        return sorted(gateway["member"] for gateway in self.gateways() if gateway["state"] == "up")

    def coordinator(self):
        """Waits until a gateway is the coordinator, and returns the name of its member."""
        return until(lambda: [item["member"] for item in self.gateways() if item.get("kafka", {}).get("coordinator")],
                     "a coordinator")[0]

    def signal_gateway(self, name, number):
        os.kill(int((self.work / self.host_of[name] / name / "raftgate.pid").read_text().split()[0]), number)

    def cut_off_gateway(self, name, is_cut_off=True):
        """Drops the packets from the gateway of `name` to all members, or stops dropping them."""
        namespace = self.hosts.namespace(self.host_of[name])
        rule = f"pref 0 iif lo ipproto tcp dport {CLIENT_PORT} blackhole".split()
        if is_cut_off and "1:" not in namespaces.ip("rule", namespace=namespace).split():
            # The rule must precede the lookup of local addresses in order to cover the gateway's own member.
            namespaces.ip(*"rule add pref 1 lookup local".split(), namespace=namespace)
            namespaces.ip(*"rule del pref 0".split(), namespace=namespace)
        namespaces.ip("rule", "add" if is_cut_off else "del", *rule, namespace=namespace)

    def replace(self, name):
        """Kills the processes of `name`, and replaces the member with one on the host `spare`."""
        other = next(host for member, host in self.host_of.items() if member != name)
        stop_processes_in(self.work / self.host_of[name])
        address = self.hosts.address["spare"]
        command = ["member", "replace", name, "--peer", f"{address}:7101", "--http", f"{address}:{HTTP_PORT}",
                   "--kafka", f"{address}:{KAFKA_PORT}", "--yes"]
        self.on(other, *command, "--prepare-dir", self.work / "spare")
        settings = self.work / "spare" / name / "raftd.toml"
        text = re.sub(r"^#? ?exposure = .*$", 'exposure = "unencrypted"', settings.read_text(), flags=re.M)
        settings.write_text(text)
        self.on("spare", "start", "--wait", "ready")
        self.on(other, *command)
        self.host_of[name] = "spare"


class KafkaWorker:
    """A producer or a group member on the host `app`. `command` starts kafka_worker.cjs or this file."""

    def __init__(self, cluster, command, role, settings):
        self.events, self.role = [], role
        self.process = subprocess.Popen([*cluster.hosts.inside("app"), *map(str, command), role, json.dumps(settings)],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stdout:
            self.events.append((time.monotonic(), *map(int, line.split())))

    def records(self):
        """Returns the partition, offset and value of each record that was acknowledged or processed."""
        if self.process.poll():
            raise AssertionError(f"the {self.role} exited with code {self.process.returncode}")
        return [event[1:] for event in self.events]

    def stop(self):
        """Lets a producer finish its records, or lets a consumer leave its group."""
        self.process.stdin.close()
        self.process.wait(TIMEOUT)
        self.reader.join()
        self.records()


class KafkaLoad:
    """An idempotent producer and a group of two consumers. The value of each record is the offset that it must get.

    `request_timeout_ms` and `session_timeout_ms` determine how soon the clients leave a silent gateway."""

    LIBRDKAFKA = ("env", f"PYTHONPATH={ROOT}", DEBIAN_PYTHON, "-B", "-m", __spec__.name)

    def __init__(self, cluster, topic, command=LIBRDKAFKA, bootstrap=None, **timeouts):
        self.cluster, self.topic = cluster, topic
        self.topics = [topic, *(f"{topic}:{index}" for index in range(1, PARTITIONS))]
        cluster.run("topic", "create", topic, "--partitions", PARTITIONS)
        settings = {"brokers": bootstrap or cluster.bootstrap(), "topic": topic, "partitions": PARTITIONS,
                    "request_timeout_ms": 4000, "session_timeout_ms": 10_000, **timeouts}
        self.producer, *self.consumers = (KafkaWorker(cluster, command, role, settings)
                                          for role in ("producer", "consumer", "consumer"))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for worker in self.producer, *self.consumers:
            worker.process.kill()
            worker.process.wait()

    def acknowledged(self):
        """Returns the number of acknowledged records of each partition."""
        partitions = [record[0] for record in self.producer.records()]
        return [partitions.count(partition) for partition in range(PARTITIONS)]

    def processed(self):
        return [record for consumer in self.consumers for record in consumer.records()]

    def committed(self):
        rows = map(json.loads, self.cluster.run("cursor", "list", "-o", "jsonl").stdout.splitlines())
        positions = {row["topic"]: row["position"] for row in rows if row["name"] == f"kafka/{self.topic}"}
        return [positions.get(topic, 1) - 1 for topic in self.topics]

    def progress(self):
        """Waits until both consumers are working, and each partition has committed a record that is not sent yet."""
        marks = [count + 20 for count in self.acknowledged()]
        counts = [len(consumer.records()) for consumer in self.consumers]
        until(lambda: all(map(int.__gt__, self.acknowledged(), marks)), f"{self.topic} acknowledges {marks}")
        until(lambda: self.processed() and all(map(int.__gt__, self.committed(), marks)),
              f"{self.topic} commits {marks}")
        until(lambda: all(len(consumer.records()) > count for consumer, count in zip(self.consumers, counts)),
              f"both consumers of {self.topic} have partitions")

    def count_repeated(self):
        processed = self.processed()
        return len(processed) - len(set(processed))

    def longest_stall(self, since):
        """Returns the longest time in seconds between acknowledgments of one partition, among those after `since`."""
        last, longest = dict.fromkeys(range(PARTITIONS), since), 0
        for when, partition, *_ in self.producer.events:
            longest, last[partition] = max(longest, when - last[partition]), max(when, since)
        return longest

    def finish(self):
        """Stops the clients. Checks that each record was stored once and in order, and that none was skipped."""
        self.producer.stop()
        counts = self.acknowledged()
        expected = {(partition, offset, offset) for partition, end in enumerate(counts) for offset in range(end)}
        if set(self.producer.records()) != expected:
            raise AssertionError(f"{self.topic}: wrong offsets: {sorted(set(self.producer.records()) - expected)[:5]}")
        for topic, count in zip(self.topics, counts):
            stored = self.cluster.run("tail", "-n", "all", "--topic", topic + "@0").stdout.split()
            if stored != list(map(str, range(count))):
                raise AssertionError(f"{topic} does not have exactly the {count} acknowledged records")
        until(lambda: set(self.processed()) == expected, f"every record of {self.topic} is processed")
        return sum(counts)


def run_librdkafka(role, settings):
    """Runs until standard input closes, and prints the partition, offset and value of each record."""
    import confluent_kafka

    def report(error, record):
        if error:
            sys.exit(f"{role}: {error}")
        print(record.partition(), record.offset(), int(record.value()), flush=True)

    stdin = threading.Thread(target=sys.stdin.read, daemon=True)
    stdin.start()
    topic, timeout = settings["topic"], settings["request_timeout_ms"]
    common = {"bootstrap.servers": settings["brokers"], "socket.timeout.ms": timeout, "log_level": 2}
    if role == "producer":
        producer = confluent_kafka.Producer({**common, "enable.idempotence": True, "request.timeout.ms": timeout})
        for value in itertools.takewhile(lambda _: stdin.is_alive(), itertools.count()):
            for partition in range(settings["partitions"]):
                producer.produce(topic, str(value), partition=partition, on_delivery=report)
            producer.poll(0)
            stdin.join(0.02)
        sys.exit(producer.flush(TIMEOUT) != 0)
    # The client commits the stored offsets before it joins again.
    consumer = confluent_kafka.Consumer({
        **common, "group.id": topic, "auto.offset.reset": "earliest", "enable.auto.offset.store": False,
        "auto.commit.interval.ms": 500, "session.timeout.ms": settings["session_timeout_ms"],
        "heartbeat.interval.ms": 500})
    consumer.subscribe([topic])
    while stdin.is_alive():
        if (record := consumer.poll(0.2)) is not None:
            report(record.error(), record)
            consumer.store_offsets(record)
    consumer.close()


if __name__ == "__main__":
    run_librdkafka(sys.argv[1], json.loads(sys.argv[2]))
