"""Measures the time from the acknowledgment of an append to its delivery to each HTTP reader that follows the log.

Starts three members and connects all readers to the gateway of one member. Appends of 256 bytes go through another
gateway, so that deliveries cannot delay the acknowledgments. They start at random times, one at a time. A record that
arrives before its acknowledgment counts as 0 ms, so a second row measures from the start of the append. The target for
1,000 readers at 10 appends/s is a p99 of at most 30 ms.

The part `native` instead measures a writer with one append in flight next to native tails on the leader, each with its
own connection. The tails wait for another topic, for a pattern that does not match or for a future LSN, or they receive
every record. They read their sockets only after each run. The target for waiting tails is at most 1.3 x the p50 without
tails.

Exits with code 1 if a reader is rejected or does not receive every record.
"""

import argparse
import contextlib
import json
import math
import random
import resource
import select
import socket
import statistics
import struct
import time

from tests.bench.appends import Cluster, build_type
from tests.bench.common import fail, run_json
from tests.harness import wire

PROGRAMS = ["raftd", "raftctl", "raftgate", "bench_load"]
MARKER = b"!"  # occurs once in each record and nowhere else in a response, so readers need no parser
RECORD = b"x" * 255 + MARKER
APPEND = b"POST /v1/records HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(RECORD), RECORD)
TIMEOUT_S = 30
TAIL_OPEN, TAIL_DATA = 34, 35  # frame types
NATIVE_ROWS = ["none", "another topic", "a pattern that does not match", "a future LSN", "every record"]


def positive(kind):
    def number(text):
        if not 0 < kind(text) < math.inf:
            raise argparse.ArgumentTypeError(f"expected a positive number, but got {text}")
        return kind(text)
    return number


def add_arguments(add):
    add("--part", action="append", choices=["http", "native"], help="run only this part; may be repeated")
    add("--readers", type=positive(int), default=1000, help="number of readers (default: %(default)s)")
    add("--appends", type=positive(float), default=10, help="http: average appends per second (default: %(default)s)")
    add("--seconds", type=positive(float), help="duration of each measurement (default: 10; native: 1)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")


def connect(address):
    host, port = address.rsplit(":", 1)
    return socket.create_connection((host, int(port)), TIMEOUT_S)


def receive(connection):
    return connection.recv(64 << 10) or fail("the gateway closed a connection")


def receive_response(connection, end):
    """Receives a response up to the text `end`, and exits unless the status is successful."""
    response = b""
    while end not in response:
        response += receive(connection)
    if not response.startswith(b"HTTP/1.1 2"):
        fail(f"the gateway rejected a request: {response.decode(errors='replace')}")


class Load:
    """The readers and the appender. One thread serves all connections and makes one system call per delivery."""

    def __init__(self, read_address, append_address, readers):
        self.poller, self.readers = select.epoll(), {}
        for _ in range(readers):
            reader = connect(read_address)
            reader.sendall(b"GET /v1/records?from=end&follow HTTP/1.1\r\nHost: localhost\r\n\r\n")
            receive_response(reader, b"\r\n\r\n")
            reader.setblocking(False)  # With a timeout, Python would poll before each recv().
            self.readers[reader.fileno()] = reader
            self.poller.register(reader, select.EPOLLIN)
        self.appender = connect(append_address)
        self.poller.register(self.appender, select.EPOLLIN)

    def run(self, offsets):
        """Starts an append at each offset in seconds, or after the previous acknowledgment if that is later. Returns
        the start times, the acknowledgment times and each reader's delivery times."""
        started, acknowledged, delivered = [], [], {descriptor: [] for descriptor in self.readers}
        missing, start = len(offsets) * len(self.readers), time.monotonic()
        while missing > 0 or len(acknowledged) < len(offsets):
            can_append = len(started) == len(acknowledged) < len(offsets)
            due = start + offsets[len(started)] if can_append else started[-1] + TIMEOUT_S
            if time.monotonic() >= due:
                if not can_append:
                    fail(f"timed out after {len(acknowledged)} acknowledgments with {missing} deliveries missing")
                started.append(time.monotonic())
                self.appender.sendall(APPEND)
                continue
            # Small batches keep the acknowledgment's timestamp accurate while deliveries are arriving.
            for descriptor, _ in self.poller.poll(max(due - time.monotonic(), 0), 64):
                if descriptor in self.readers:
                    count = receive(self.readers[descriptor]).count(MARKER)
                    delivered[descriptor] += [time.monotonic()] * count
                    missing -= count
                else:
                    receive_response(self.appender, b"}\n")
                    acknowledged.append(time.monotonic())
        if any(len(times) != len(offsets) for times in delivered.values()):
            fail(f"a reader did not receive exactly {len(offsets)} records")
        return started, acknowledged, list(delivered.values())


def percentiles(origins, delivered):
    delays = sorted(max(end - origin, 0) * 1000 for times in delivered for origin, end in zip(origins, times))
    return {"p50_ms": delays[len(delays) // 2], "p99_ms": delays[len(delays) * 99 // 100]}


def measure_round(load, options, seconds, seed):
    generator = random.Random(seed)
    count = math.ceil(options.appends * seconds)
    started, acknowledged, delivered = load.run(sorted(generator.uniform(0, seconds) for _ in range(count)))
    return {"acknowledgment": percentiles(acknowledged, delivered), "start of append": percentiles(started, delivered),
            "per_second": count / max(acknowledged[-1] - started[0], seconds)}


def measure_http(options, programs, work):
    cluster, seconds = Cluster(programs, work), options.seconds or 10
    try:
        addresses = cluster.http_addresses()
        load = Load(addresses[0], addresses[1], options.readers)
        load.run([0, 0.5])  # Warm up: the first append opens the gateway's producer.
        rounds = [measure_round(load, options, seconds, seed) for seed in range(options.rounds)]
    except OSError as error:
        fail(f"a connection to a gateway failed: {error}")
    finally:
        cluster.stop()
    return {"seconds": seconds, "rounds": rounds}


def tail_request(row, number, topic_id):
    """Returns the TailOpen frame of a following tail. See docs/reference/protocol.md."""
    flags, start, value, selection = {
        "another topic": (4, 2, 0, struct.pack("<Q", topic_id)),
        "a pattern that does not match": (8, 2, 0, struct.pack("<Q", 0) + b"idle/%d/*" % number),
        "a future LSN": (0, 0, (1 << 40) + number, b""),
        "every record": (0, 2, 0, b"")}[row]
    fixed = struct.pack("<IIIIQQQQ", 48 + len(selection), 1 | flags, start, 0, value, 0, 1 << 40, 1)
    return wire.frame(TAIL_OPEN, 1, fixed + selection)


def measure_writer(cluster, options, row, topic_id):
    """Opens the tails of `row`, and returns the writer's latencies and the leader's CPU time per append."""
    leader = cluster.leader()
    host, port = cluster.addresses[leader].rsplit(":", 1)
    count = 0 if row == "none" else options.readers
    with contextlib.ExitStack() as stack:
        tails = [stack.enter_context(wire.handshake((host, int(port)))) for _ in range(count)]
        for number, tail in enumerate(tails):
            tail.sendall(tail_request(row, number, topic_id))
        if any(wire.receive(tail)[0] != TAIL_DATA for tail in tails):
            fail("the leader rejected a tail")
        cpu_s = cluster.usage()["cpu_s " + leader]
        result = run_json(cluster.programs / "bench_load", "append", "--address", cluster.addresses[leader],
                          "--in-flight", 1, "--connections", 1, "--topics", 1, "--warm-up", 0.2,
                          "--seconds", options.seconds or 1)
        cpu_s = cluster.usage()["cpu_s " + leader] - cpu_s
        if row in ("a pattern that does not match", "every record"):
            if any(wire.receive(tail)[0] != TAIL_DATA for tail in tails):
                fail("a tail has ended")
    return {"p50_us": result["p50_us"], "p99_us": result["p99_us"], "cpu_us": cpu_s * 1e6 / result["acknowledged"]}


def measure_native(options, programs, work):
    cluster = Cluster(programs, work, "native", ("--nodes", 3, "--no-http"))
    try:
        cluster.ctl("topic", "create", "quiet")
        topic_id = int(json.loads(cluster.ctl("topic", "describe", "quiet", "-o", "json"))["id"])
        return [{row: measure_writer(cluster, options, row, topic_id) for row in NATIVE_ROWS}
                for _ in range(options.rounds)]
    except (OSError, AssertionError) as error:
        return fail(f"a connection to the leader failed: {error}")
    finally:
        cluster.stop()


def measure(options, programs, work):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    found, parts = {"build": build_type(programs), "readers": options.readers}, options.part or ["http", "native"]
    if "http" in parts:
        found.update(measure_http(options, programs, work))
    if "native" in parts:
        found["native"] = measure_native(options, programs, work)
    return found


def report(found):
    print(f"- build: {found['build']}")
    if "rounds" in found:
        report_http(found)
    if "native" in found:
        report_native(found)


def report_native(found):
    rounds = found["native"]
    print(f"\nOne writer next to {found['readers']:,} native tails, median of {len(rounds)} rounds:\n")
    print("| the tails wait for | p50 ms | against none | p99 ms | leader CPU per append, ms |\n|---|---|---|---|---|")
    for row in NATIVE_ROWS:
        p50, p99, cpu = (statistics.median(each[row][name] for each in rounds) / 1000
                         for name in ("p50_us", "p99_us", "cpu_us"))
        ratio = statistics.median(each[row]["p50_us"] / each["none"]["p50_us"] for each in rounds)
        print(f"| {row} | {p50:.2f} | {ratio:.2f} x | {p99:.2f} | {cpu:.2f} |")


def report_http(found):
    rounds = found["rounds"]
    print(f"- {found['readers']:,} readers, {statistics.median(each['per_second'] for each in rounds):,.1f} appends/s, "
          f"median of {len(rounds)} rounds of {found['seconds']:g} s\n")
    print("| time to delivery from | p50 ms | p99 ms | (range of p99) |\n|---|---|---|---|")
    for origin in ("acknowledgment", "start of append"):
        p50, p99 = ([each[origin][name] for each in rounds] for name in ("p50_ms", "p99_ms"))
        print(f"| {origin} | {statistics.median(p50):.1f} | {statistics.median(p99):.1f} "
              f"| {min(p99):.1f}..{max(p99):.1f} |")
