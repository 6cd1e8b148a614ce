"""Test helpers for examples/kv: kvd servers, and clients that record a history for the linearizability checker."""

import contextlib
import json
import os
import pathlib
import random
import signal
import socket
import subprocess
import threading
import time

from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, TIMEOUT, running, until
from tests.harness.linearizable import NEVER, Op

EXAMPLES = pathlib.Path(os.environ.get("RAFTD_EXAMPLES", BUILD / "examples"))


def kv(server, *arguments, stdin="", check=0):
    done = subprocess.run([EXAMPLES / "kv", "--server", server, *map(str, arguments)], input=stdin, text=True,
                          capture_output=True, timeout=TIMEOUT, check=False)
    if check is not None and done.returncode != check:
        raise AssertionError(f"kv {arguments}: exit {done.returncode}, expected {check}\n{done.stdout}{done.stderr}")
    return done


class Kvd:
    """A kvd process with its own address. Its standard error goes to a file in the cluster's directory."""

    def __init__(self, cluster, number, *flags):
        self.address = f"127.0.0.1:{BASE_PORT + 90 + number}"
        self.command = [EXAMPLES / "kvd", "--cluster", cluster.dir, "--listen", self.address, *map(str, flags)]
        self.log = cluster.dir / f"kvd{number}.log"
        self.process = None
        self.start_lsn = None  # LSN

    def start(self):
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.command, stdout=subprocess.PIPE, stderr=log, env=ENVIRONMENT,
                                            text=True, process_group=0)  # keeps Ctrl-C from reaching kvd
        line = self.process.stdout.readline()
        if "listening on" not in line:
            raise AssertionError(f"kvd did not start: {line}{self.log.read_text()[-1000:]}")
        self.start_lsn = int(line.split("from LSN ")[1].split()[0])
        return self

    def kill(self, number=signal.SIGKILL):
        """Sends the signal, waits until kvd has exited, and returns its exit code."""
        self.process.send_signal(number)
        code = self.process.wait(TIMEOUT)
        self.process.stdout.close()
        until(lambda: not running(self.process.pid), "kvd exits")
        return code


class Link:
    """A connection to a kvd, which exchanges one JSON document per line."""

    def __init__(self, address, timeout=20):
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.lines = self.socket.makefile("rb")

    def send(self, command):
        self.socket.sendall(json.dumps(command).encode() + b"\n")

    def read_response(self):
        line = self.lines.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("kvd closed the connection")
        return json.loads(line)

    def request(self, **command):
        self.send(command)
        return self.read_response()

    def close(self):
        self.lines.close()
        self.socket.close()


class Client(threading.Thread):
    """Sends random commands, one at a time, to any available kvd, and records the start and end time of each command.

    The small set of keys changes whenever generation() does, which keeps each key's history short enough to check."""

    def __init__(self, number, servers, generation, keys=3):
        super().__init__(daemon=True)
        self.number, self.servers, self.generation, self.keys = number, servers, generation, keys
        self.random = random.Random(number)
        self.history = {}  # key -> [Op]
        self.seen = {}  # key -> last value seen, so that a cas has a chance to match
        self.counts = {"done": 0, "unavailable": 0, "unknown": 0, "lost": 0}
        self.values = 0
        self.failure = None
        self.stopping = threading.Event()

    def run(self):
        turn = self.number
        while not self.stopping.is_set() and self.failure is None:
            turn += 1
            with contextlib.suppress(ConnectionError, TimeoutError):
                link = Link(self.servers[turn % len(self.servers)].address)
                try:
                    while not self.stopping.is_set() and self.failure is None:
                        self.command(link)
                finally:
                    link.close()
            self.stopping.wait(0.01)

    def choose(self):
        key = f"{self.random.randrange(self.keys)}.{self.generation()}"
        self.values += 1
        value = f"{self.number}-{self.values}"
        drawn = self.random.random()
        if drawn < 0.45:
            return {"op": "get", "key": key}, None
        if drawn < 0.75:
            return {"op": "set", "key": key, "value": value}, value
        if drawn < 0.95:
            return {"op": "cas", "key": key, "old": self.seen.get(key), "new": value}, value
        return {"op": "delete", "key": key}, None

    def command(self, link):
        command, value = self.choose()
        op = Op(command["op"], time.monotonic(), value=value, old=command.get("old"), client=self.number)
        lost = None
        try:
            response = link.request(**command)
        except (ConnectionError, TimeoutError) as error:
            response, lost = {"error": "unknown"}, error
            self.counts["lost"] += 1
        self.note(command["key"], op, response)
        if lost is not None:
            raise lost

    def note(self, key, op, response):
        reason = response.get("error")
        if reason == "unavailable" or (reason == "unknown" and op.kind == "get"):
            self.counts[reason] += 1
            return
        if reason not in (None, "unknown"):
            self.failure = f"{op}: {response}"
            return
        if reason is None:
            op.ended = time.monotonic()
            op.result = response["value"] if op.kind == "get" else response["ok"]
            if "value" in response:
                self.seen[key] = response["value"]
        else:
            op.ended, op.result = NEVER, None
        self.counts["unknown" if reason else "done"] += 1
        self.history.setdefault(key, []).append(op)


def merged(clients):
    """Merges the histories of all clients into {key: [Op]}."""
    histories = {}
    for client in clients:
        if client.failure:
            raise AssertionError(client.failure)
        for key, ops in client.history.items():
            histories.setdefault(key, []).extend(ops)
    return histories
