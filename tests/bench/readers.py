"""Measures the time from the acknowledgment of an append to its delivery to each HTTP reader that follows the log.

Starts three members and connects all readers to the gateway of one member. Appends of 256 bytes go through another
gateway, so that deliveries cannot delay the acknowledgments. They start at random times, one at a time. A record that
arrives before its acknowledgment counts as 0 ms, so a second row measures from the start of the append. The target for
1,000 readers at 10 appends/s is a p99 of at most 30 ms.

Exits with code 1 if a reader is rejected or does not receive every record.
"""

import argparse
import math
import random
import re
import resource
import select
import socket
import statistics
import time

from tests.bench.appends import Cluster, build_type
from tests.bench.common import fail

PROGRAMS = ["raftd", "raftctl", "raftgate"]
MARKER = b"!"  # occurs once in each record and nowhere else in a response, so readers need no parser
RECORD = b"x" * 255 + MARKER
APPEND = b"POST /v1/records HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(RECORD), RECORD)
TIMEOUT_S = 30


def positive(kind):
    def number(text):
        if not 0 < kind(text) < math.inf:
            raise argparse.ArgumentTypeError(f"expected a positive number, but got {text}")
        return kind(text)
    return number


def add_arguments(add):
    add("--readers", type=positive(int), default=1000, help="number of readers (default: %(default)s)")
    add("--appends", type=positive(float), default=10, help="average appends per second (default: %(default)s)")
    add("--seconds", type=positive(float), default=10, help="duration of each round (default: %(default)s)")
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


def measure_round(load, options, seed):
    generator = random.Random(seed)
    count = math.ceil(options.appends * options.seconds)
    started, acknowledged, delivered = load.run(sorted(generator.uniform(0, options.seconds) for _ in range(count)))
    return {"acknowledgment": percentiles(acknowledged, delivered), "start of append": percentiles(started, delivered),
            "per_second": count / max(acknowledged[-1] - started[0], options.seconds)}


def measure(options, programs, work):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    cluster = Cluster(programs, work)
    try:
        addresses = re.findall(r'^http\s*=\s*"(.*?)"', (cluster.directory / "cluster.toml").read_text(), re.MULTILINE)
        load = Load(addresses[0], addresses[1], options.readers)
        load.run([0, 0.5])  # Warm up: the first append opens the gateway's producer.
        rounds = [measure_round(load, options, seed) for seed in range(options.rounds)]
    except OSError as error:
        fail(f"a connection to a gateway failed: {error}")
    finally:
        cluster.stop()
    return {"build": build_type(programs), "readers": options.readers, "seconds": options.seconds, "rounds": rounds}


def report(found):
    rounds = found["rounds"]
    print(f"- build: {found['build']}")
    print(f"- {found['readers']:,} readers, {statistics.median(each['per_second'] for each in rounds):,.1f} appends/s, "
          f"median of {len(rounds)} rounds of {found['seconds']:g} s\n")
    print("| time to delivery from | p50 ms | p99 ms | (range of p99) |\n|---|---|---|---|")
    for origin in ("acknowledgment", "start of append"):
        p50, p99 = ([each[origin][name] for each in rounds] for name in ("p50_ms", "p99_ms"))
        print(f"| {origin} | {statistics.median(p50):.1f} | {statistics.median(p99):.1f} "
              f"| {min(p99):.1f}..{max(p99):.1f} |")
