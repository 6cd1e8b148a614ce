"""Compares librdkafka with the native client, and prints a Markdown table with the goals.

Each ratio is the median of the ratios of interleaved runs with records of 256 bytes. docs/reference/performance.md
reports the results. A run takes up to five minutes, and needs a C compiler, librdkafka-dev and 20 GiB of disk
space. The part `faults` also needs network namespaces and python3-confluent-kafka.

Exits with code 1 if a topic does not have exactly the acknowledged records, or if a consumer misses a record.
"""

import contextlib
import importlib
import itertools
import json
import re
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import sys
import time
import unittest
import urllib.request
from functools import partial
from pathlib import Path

from tests.bench.appends import SMALL, Cluster, describe
from tests.bench.common import ROOT, fail, positive, run, run_json, show_progress
from tests.bench.disk import wait_for_idle
from tests.bench.topics import GIB, interleave, make_row, ratio_row, report  # scripts/bench calls report()

PROGRAMS = ["raftd", "raftctl", "raftgate"]
STAND_INS = ["the rows `one request to` and the part `attacks` send handwritten Kafka requests"]
NATIVE_BATCHES_IN_FLIGHT = 8
IDLE_CONSUMERS = 100
INTERLEAVED_PARTITIONS = 100
GROUP_CONSUMERS = 24


def add_arguments(add):
    add("--seconds", type=positive(float), default=1,
        help="duration of each run, and millions of records to consume (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")
    add("--part", action="append", choices=list(PARTS), help="run only this part; may be repeated")


def cpu_seconds(processes):
    return sum(time.clock_gettime(~process << 3 | 2) for process in processes)  # as clock_getcpuclockid(3) does


def compile_kafka_load(work):
    """Compiles kafka_load into the directory `work`, and returns its path."""
    generator = work / "kafka_load"
    run("cc", "-O2", "-o", generator, ROOT / "tests/bench/kafka_load.c", "-lrdkafka",
        explain=lambda: "\nbench: this benchmark needs the package librdkafka-dev")
    return generator


class KafkaCluster(Cluster):
    """Three members whose gateways accept Kafka clients. `generator` is the path of kafka_load."""

    def __init__(self, programs, work, generator):
        super().__init__(programs, work, "kafka", ("--nodes", 3, "--kafka"))
        text = (self.directory / "cluster.toml").read_text()
        brokers, gateways = (re.findall(rf'^{key}\s*=\s*"(.*?)"', text, re.MULTILINE) for key in ("kafka", "http"))
        self.generator, self.brokers, self.gateways = generator, ",".join(brokers), dict(zip(self.names, gateways))
        self.topic_names = (f"bench{number}" for number in itertools.count())

    def gateway_process(self, name):
        return int((self.directory / name / "raftgate.pid").read_text())

    def count_requests(self, name, request):
        """Returns how many Kafka requests of one type the gateway of a member has received."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.gateways[name]}/metrics", timeout=30) as response:
            found = re.search(rf'^raftgate_kafka_requests_total{{.*request="{request}".*}} (\S+)',
                              response.read().decode(), re.MULTILINE)
        return float(found[1]) if found else 0

    def count_records(self, topic):
        rows = map(json.loads, self.ctl("topic", "list", topic, "-o", "jsonl").splitlines())
        return next(row["next_position"] for row in rows if row["name"] == topic) - 1

    def produce(self, mode, topic, *arguments):
        """Runs a producing mode of kafka_load, and checks that the topic grew by the acknowledged records."""
        before = self.count_records(topic)
        result = run_json(self.generator, mode, self.brokers, topic, *arguments, explain=self.leader_events)
        if (stored := self.count_records(topic) - before) != result["acknowledged"]:
            fail(f"{result['acknowledged']} records were acknowledged, but {topic} grew by {stored}")
        return result

    def create_topic(self, name):
        """Returns a new topic with one record. Clients send the topic's requests to the gateway of member `name`."""
        for topic in itertools.islice(self.topic_names, 100):
            self.ctl("topic", "create", topic)
            before = self.count_requests(name, "Produce")
            self.produce("bulk", topic, 1, 1)
            if self.count_requests(name, "Produce") > before:
                return topic
        return fail(f"the gateway of {name} leads none of 100 topics; see its raftgate.log")


def measure_rate(cluster, options):
    name = cluster.names[0]
    topic, gateway, batches = cluster.create_topic(name), [cluster.gateway_process(name)], []

    def read_counters():
        return cpu_seconds(gateway), cpu_seconds(cluster.processes.values()), cluster.count_requests(name, "Produce")

    def run_kafka():
        before = read_counters()
        result = cluster.produce("bulk", topic, options.seconds, sys.maxsize)
        gateway_s, members_s, requests = (new - old for new, old in zip(read_counters(), before))
        batches.append(round(result["acknowledged"] / requests))
        cluster.wait_for_background_writes()
        return result, *({"us": cpu / result["acknowledged"] * 1e6} for cpu in (gateway_s, members_s, result["cpu_s"]))

    def run_native():
        result = cluster.append(options.seconds, "--no-batching", "--batch", batches[-1],
                                "--in-flight", NATIVE_BATCHES_IN_FLIGHT)
        cluster.wait_for_background_writes()
        # raftctl counts only the appends that start and finish within the period, so it misses one round trip.
        return {"records_per_s": result["appends"] * batches[-1] / (result["seconds"] - result["p50_ms"] / 1000)}

    run_kafka()  # Segments are recycled after this warm-up, as in a long-running cluster.
    found = interleave({"kafka": run_kafka, "native": run_native}, options.rounds,
                       partial(wait_for_idle, cluster.directory))
    results, gateways, members, clients = zip(*found["kafka"])
    yield ratio_row(f"Producing batches of about {statistics.median(batches):,.0f} records, against native: rate",
                    results, found["native"], "records_per_s", "records/s", at_least=0.5)
    yield ratio_row("CPU time of the gateway, against all members", gateways, members, "us", "us/record", at_most=1)
    yield ratio_row("CPU time of librdkafka, against all members", clients, members, "us", "us/record")


def measure_latency(cluster, options):
    topic = cluster.create_topic(cluster.names[0])
    found = interleave({"kafka": partial(cluster.produce, "single", topic, options.seconds),
                        "native": partial(cluster.append, options.seconds)}, options.rounds)
    yield ratio_row("One record at a time, against native: p50", found["kafka"], found["native"], "p50_ms", "ms",
                    at_most=1.35)


def measure_consuming(cluster, options):
    topic = cluster.create_topic(cluster.names[0])
    count = 1 + cluster.produce("bulk", topic, 600, max(int(options.seconds * 1e6), 1))["acknowledged"]
    cluster.wait_for_background_writes()

    def read(*command):
        start = time.monotonic()
        if subprocess.run(list(map(str, command)), stdout=subprocess.DEVNULL, check=False).returncode != 0:
            fail(f"{command[0].name} failed to read {topic}")
        return {"rate": count / (time.monotonic() - start)}

    runs = {"kafka": partial(read, cluster.generator, "consume", cluster.brokers, topic, count),
            "native": partial(read, cluster.programs / "raftctl", "--cluster", cluster.directory, "tail",
                              "--topic", topic, "-n", "all", "--format", "length")}
    runs["native"]()  # warms the cache
    found = interleave(runs, options.rounds)
    yield ratio_row("Consuming, against `raftctl tail`: rate", found["kafka"], found["native"], "rate", "records/s",
                    at_least=0.7)


def measure_catching_up(cluster, options):
    cluster.ctl("stop")
    # Afterward, members have the records only in archives, and read nothing else.
    for path in cluster.directory.glob("*/raftd.toml"):
        path.write_text(path.read_text().replace("[snapshot]\n", '[snapshot]\nwal_keep_bytes = "0"\n').replace(
            "[log]\n", '[log]\nsegment_bytes = "4MiB"\nbuffer_bytes = "4MiB"\nscrub_rate = "0"\n'))
    cluster.ctl("start", "--wait", "leader")
    for name in cluster.names:
        cluster.restart(name)  # only updates the process ID
    count, topics = max(int(options.seconds * 4e5), 1), {"one": 1, "many": INTERLEAVED_PARTITIONS}
    for topic, partitions in topics.items():
        cluster.ctl("topic", "create", topic, "--partitions", partitions)
        run(cluster.generator, "spread", cluster.brokers, topic, count, partitions)
    cluster.ctl("snapshot", "take")
    members = list(cluster.processes.values())
    processes = members + [cluster.gateway_process(name) for name in cluster.names]

    def read_counters():
        texts = (Path(f"/proc/{member}/io").read_text() for member in members)
        return [cpu_seconds(processes), *(int(re.search(r"rchar: (\d+)", text)[1]) for text in texts)]

    def consume(mode, topic, number):
        before = read_counters()
        command = [cluster.generator, mode, cluster.brokers, topic, str(count), str(number)]
        if subprocess.run(command, stdout=subprocess.DEVNULL, check=False).returncode != 0:
            fail(f"kafka_load failed to read {topic}")
        cpu_s, *read = (new - old for new, old in zip(read_counters(), before))
        return {"us": cpu_s / count * 1e6, "MiB": max(read) / 2**20, "total": sum(read) / 2**20}

    runs = {topic: partial(consume, "consume", topic, partitions) for topic, partitions in topics.items()}
    found = interleave(runs | {"group": partial(consume, "group", "many", GROUP_CONSUMERS)}, options.rounds)
    title = f"Catching up on {INTERLEAVED_PARTITIONS} interleaved partitions from archives"
    yield ratio_row(f"{title}: bytes read by the busiest member, against the records", found["many"],
                    [{"MiB": count * SMALL / 2**20}] * options.rounds, "MiB", "MiB", at_most=2)
    yield ratio_row(f"{title}: CPU time of members and gateways, against one partition", found["many"], found["one"],
                    "us", "us/record", at_most=2)
    title = f"The same with a group of {GROUP_CONSUMERS} consumers, against one consumer"
    yield ratio_row(f"{title}: bytes read by all members", found["group"], found["many"], "total", "MiB", at_most=3)
    yield ratio_row(f"{title}: CPU time of members and gateways", found["group"], found["many"], "us", "us/record")


def measure_stalls(cluster, options):
    name = cluster.names[0]
    topic = cluster.create_topic(name)

    def kill(member, process):
        stall = cluster.produce("stall", topic, 2 * options.seconds, process)["max_s"]
        cluster.restart(member)
        # The followers reconnect to each other with a backoff of up to 1.5 s. Until then, the next kill would be a
        # second failure.
        time.sleep(2)
        return stall

    found = interleave({"leader": lambda: kill(leader := cluster.leader(), cluster.processes[leader]),
                        "gateway": lambda: kill(name, cluster.gateway_process(name))}, options.rounds)
    for victim, goal in ("leader", 0.5), ("gateway", 1):
        stalls = found[victim]
        yield make_row(f"Longest producer stall after a {victim} kill", max(stalls),
                       f"median {statistics.median(stalls):.2f} s in {len(stalls)} kills", "s", at_most=goal)


def measure_idle(cluster, options):
    # The coordinator's gateway leads the topic, so it receives all fetches and heartbeats.
    name = next(item["member"] for item in json.loads(cluster.ctl("status", "-o", "json"))["gateways"]
                if item["kafka"]["coordinator"])
    topic, gateway = cluster.create_topic(name), cluster.gateway_process(name)
    with subprocess.Popen([cluster.generator, "idle", cluster.brokers, topic, str(IDLE_CONSUMERS)],
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as consumers:
        if not consumers.stdout.readline():
            fail("the idle consumers did not start")
        # Each consumer looks up its offset and then fetches. Two fetches each show that the long polls have begun.
        deadline = time.monotonic() + 30
        while (cluster.count_requests(name, "ListOffsets") < IDLE_CONSUMERS
               or cluster.count_requests(name, "Fetch") < 2 * IDLE_CONSUMERS):
            if time.monotonic() > deadline:
                fail("the idle consumers did not start fetching")
        fetches, start, used = cluster.count_requests(name, "Fetch"), time.monotonic(), cpu_seconds([gateway])
        time.sleep(3 * options.seconds * options.rounds)  # the interval over which CPU time is measured
        used, seconds = cpu_seconds([gateway]) - used, time.monotonic() - start
        fetches = cluster.count_requests(name, "Fetch") - fetches
        status = Path(f"/proc/{gateway}/status").read_text()
    if fetches < IDLE_CONSUMERS * (seconds - 0.5):  # Each consumer fetches twice per second.
        fail(f"the idle consumers sent only {fetches:.0f} fetches in {seconds:.1f} s")
    memory, peak = (int(re.search(rf"{key}:\s+(\d+)", status)[1]) / 1024 for key in ("VmRSS", "VmHWM"))
    title = f"Gateway with {IDLE_CONSUMERS} idle consumers"
    yield make_row(f"{title}: memory", memory, f"peak {peak:.1f} MiB", "MiB", at_most=32)
    yield make_row(f"{title}: share of a core", 100 * used / seconds, f"{fetches / seconds:.0f} fetches/s", "%",
                   at_most=2)


def measure_first_write(cluster, options):
    partitions, producers = 1024, itertools.count(1)
    wire = importlib.import_module("tests.e2e.kafka.kafka_limits_test")
    cluster.ctl("topic", "create", "t", "--partitions", partitions)
    cluster.ctl("topic", "create", "other", "--partitions", 32)

    def write(connections, producer, sequence):
        """Divides the partitions among the connections, and sends one request on each."""
        batch = wire.encode_batch([(None, "ok")], (producer, 0, sequence))
        shares = (range(first, partitions, len(connections)) for first in range(len(connections)))
        requests = [wire.kafka_request(wire.PRODUCE, 3, struct.pack(">hhiih1si", -1, -1, 30000, 1, 1, b"t", len(share))
                                       + b"".join(struct.pack(">ii", index, len(batch)) + batch for index in share))
                    for share in shares]
        start = time.monotonic()
        for connection, request in zip(connections, requests):
            connection.sendall(request)
        responses = [connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL), "big"), socket.MSG_WAITALL)
                     for connection in connections]
        elapsed = time.monotonic() - start
        errors = [error for response in responses for error, in struct.iter_unpack(">4xh16x", response[15:-4])]
        if errors != [0] * partitions:
            fail(f"a write to {partitions} partitions returned {len(errors)} results with the codes {set(errors)}")
        return {"ms": elapsed * 1000}

    def run_requests(brokers):
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(socket.create_connection(tuple(broker.rsplit(":", 1))))
                           for broker in brokers]
            producer = next(producers)
            return [write(connections, producer, sequence) for sequence in (0, 1)]

    runs = {"librdkafka": partial(run_json, cluster.generator, "first", cluster.brokers, "t", partitions, "other"),
            "one request to each gateway": partial(run_requests, cluster.brokers.split(",")),
            "one request to one gateway": partial(run_requests, cluster.brokers.split(",")[:1])}
    found, acknowledged = interleave(runs, options.rounds), 2 * len(runs) * options.rounds * partitions
    rows = map(json.loads, cluster.ctl("topic", "list", "t", "-o", "jsonl").splitlines())
    if (stored := sum(row["next_position"] - 1 for row in rows)) != acknowledged:
        fail(f"{acknowledged} records were acknowledged, but the topic has {stored}")
    for client, writes in found.items():
        yield ratio_row(f"An idempotent producer's first write to {partitions:,} partitions, against its second: "
                        + client, *zip(*writes), "ms", "ms", at_most=10)


def measure_attacks(cluster, _):
    tests = importlib.import_module("tests.e2e.kafka.kafka_limits_test")
    waits, peaks = [], []

    class Timed(tests.TwoCallers):
        def call(self, connection, data):
            start = time.monotonic()
            response = super().call(connection, data)
            if connection is getattr(self, "victim", None) and hasattr(self, "member"):
                waits.append(time.monotonic() - start)
            return response

        def tearDown(self):
            status = Path(f"/proc/{self.cluster.gateway_pid('n1')}/status").read_text()
            peaks.append(int(re.search(r"VmHWM:\s+(\d+)", status)[1]) / 1024)

    result = unittest.defaultTestLoader.loadTestsFromTestCase(Timed).run(unittest.TestResult())
    if not result.wasSuccessful():
        fail((result.errors + result.failures)[0][1])
    yield make_row("Slowest response to a caller while another one attacks", max(waits),
                   f"{len(waits)} requests in {len(peaks)} attacks", "s", at_most=1)
    yield make_row("Peak memory of the gateway in those attacks", max(peaks), "", "MiB", at_most=256)


def measure_faults(cluster, _):
    machines = importlib.import_module("tests.harness.kafka_machines")
    if reason := machines.namespaces.skip_reason():
        fail(f"the part `faults` needs network namespaces: {reason}")
    with machines.KafkaMachines() as hosts, machines.KafkaLoad(hosts, "bench", request_timeout_ms=30_000,
                                                               session_timeout_ms=45_000) as load:
        def time_removal(make_fail):
            name, start = hosts.coordinator(), time.monotonic()
            make_fail(name)
            while hosts.coordinator() == name:
                time.sleep(0.02)
            return name, start, time.monotonic() - start

        load.progress()
        repeated = load.count_repeated()
        for name in sorted(hosts.names, key=hosts.coordinator().__ne__):
            hosts.on(name, "restart", name)
            load.progress()
        yield make_row("Records delivered twice in a rolling restart", load.count_repeated() - repeated,
                       f"of {len(load.processed()):,}", "records", at_most=0)
        name, start, seconds = time_removal(hosts.cut_off_gateway)
        load.progress()
        yield make_row("Time until a gateway that is cut off is no longer a broker", seconds, "", "s", at_most=5)
        yield make_row("Longest producer stall while a gateway is cut off", load.longest_stall(start), "", "s",
                       at_most=10)
        hosts.cut_off_gateway(name, False)
        name, _, seconds = time_removal(lambda name: hosts.signal_gateway(name, signal.SIGSTOP))
        yield make_row("Time until a paused gateway is no longer a broker", seconds, "", "s", at_most=5)
        hosts.signal_gateway(name, signal.SIGCONT)
        load.finish()


PARTS = {"latency": measure_latency, "stalls": measure_stalls, "idle": measure_idle, "consuming": measure_consuming,
         "catch-up": measure_catching_up, "first-write": measure_first_write, "rate": measure_rate,
         "attacks": measure_attacks, "faults": measure_faults}


def measure(options, programs, work):
    if (free := shutil.disk_usage(work).free / GIB) < (needed := 4 * options.seconds * options.rounds):
        fail(f"not enough space in {work}: {free:.1f} GiB free, up to {needed:.1f} GiB needed")
    generator = compile_kafka_load(work)
    facts, rows = describe(options, programs, work), []
    for part in dict.fromkeys(options.part or PARTS):
        start, cluster = time.monotonic(), KafkaCluster(programs, work, generator)
        try:
            rows += show_progress(PARTS[part](cluster, options))
        finally:
            cluster.stop()
        shutil.rmtree(cluster.directory)
        facts[f"duration of the part `{part}`"] = f"{time.monotonic() - start:.0f} s"
    return {"facts": facts, "rows": rows}
