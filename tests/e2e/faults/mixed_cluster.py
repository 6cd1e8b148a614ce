"""The cluster of mixed_test.py: injects its faults, and sends its requests through raftctl, HTTP and Kafka.

A failure that a fault can cause raises Unavailable or Unknown, and any other failure raises AssertionError."""

import collections
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import random
import re
import select
import shutil
import signal
import ssl
import urllib.parse

from tests.e2e.faults.mixed_model import Row, name_of, partition_of
from tests.e2e.storage.erasure_test import read_contents
from tests.harness import clocks, kafka_wire
from tests.harness.cluster import BASE_PORT, TIMEOUT, running, suspend, until
from tests.harness.kafka import KafkaCluster
from tests.harness.saver import Saver

CLIENT_PORT, HTTP_PORT, KAFKA_PORT = BASE_PORT + 100, BASE_PORT + 200, BASE_PORT + 250  # of the first member
OUT_OF_RANGE, UNKNOWN_TOPIC, TIMED_OUT, TOPIC_DENIED, GROUP_DENIED, WRONG_TOKEN = 1, 3, 7, 29, 30, 58
JUMP_S = 12 * 3600  # Certificates are valid from a day before their creation, so clocks can go back this far.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


class Unavailable(Exception):
    """A request has failed without an effect, and may succeed later."""


class Unknown(Unavailable):
    """A request may take effect at any later time."""


class Aborted(Unknown):
    """A response has ended early. The argument has its complete lines."""


def retry(action, *arguments, **options):
    """Returns the result of the first call that does not raise Unavailable."""
    def attempt():
        try:
            return [action(*arguments, **options)]
        except Unavailable as error:
            last_error[:] = [error]
            return None

    last_error = []
    return until(attempt, last_error)[0]


def call(connection, api, *fields, allowed=(), retriable=()):
    """Sends a Kafka request, and returns the response if all of its error codes are `allowed`."""
    errors = set()
    try:
        response = connection.call(api, fields, errors)
    except OSError as error:
        raise Unknown(f"{api}: {error!r}") from None
    assert errors <= {*kafka_wire.RETRIABLE, *allowed, *retriable}, f"{api} has failed with {errors}"
    if errors - set(allowed):
        raise (Unknown if TIMED_OUT in errors else Unavailable)(f"{api}: {errors}")
    return response


def parse_rows(text):
    return [Row(line.get("topic"), line.get("position"), line.get("key"),
                None if line.get("tombstone") else line["data"], line["lsn"], line["timestamp_ms"])
            for line in map(json.loads, text.strip().splitlines()) if not line.keys() & {"gap", "error"}]


def produce_request(name, pairs):
    topic, index = partition_of(name)
    return "Produce", None, -1, 30_000, [(topic, [(index, kafka_wire.encode_batch(pairs))])]


def fetch_once(connection, offsets, wait_ms=0, bytes_max=1 << 20, allowed=(OUT_OF_RANGE, UNKNOWN_TOPIC)):
    """Yields the name, error code, rows and next offset of each partition in the response to one Fetch request."""
    topics = collections.defaultdict(list)
    for name, offset in offsets.items():
        topics[partition_of(name)[0]].append((partition_of(name)[1], -1, offset, -1, -1, bytes_max))
    request = "Fetch", -1, wait_ms, 1, 2 * bytes_max, 0, 0, -1, topics.items(), [], ""
    for topic, partitions in call(connection, *request, allowed=allowed)[2]:
        for index, error, high_watermark, *_, data in partitions:
            name, (records, end) = name_of(topic, index), kafka_wire.decode_batches(data)
            assert end is None or end <= high_watermark, f"{name} has a batch beyond offset {high_watermark}"
            rows = [Row(name, offset + 1, *pair) for offset, *pair in records if offset >= offsets[name]]
            yield name, error, rows, end or offsets[name]


class MixedCluster(KafkaCluster):
    """A cluster with TLS. A gateway is identified by the index of its member, and shares that member's clock and host.

    `hosts` is a namespaces.Hosts with a host for each member, or None if all members listen on loopback."""

    def __init__(self, nodes, hosts):
        super().__init__(nodes, start=False, flags=["--tls"])
        self.hosts = hosts
        self.offset_s = 0  # Log time is at most this far ahead of the real time, and so are the clocks between faults.
        self.pids, self.saver, self.idle = {}, None, collections.defaultdict(list)
        self.cleanup = contextlib.ExitStack()
        self.tokens = {}  # The keys are the tenants.
        self.auditor_token = None  # may read the entire log
        self.victim = None  # The current fault affects the member with this name.

    def __enter__(self):
        super().__enter__()
        self.set_clocks(self.names, 0)
        file = self.dir / "cluster.toml"
        for index, name in enumerate(self.names):
            for port in HTTP_PORT + index, KAFKA_PORT + index:  # `init` puts the gateways on loopback.
                file.write_text(file.read_text().replace(f"127.0.0.1:{port}", f"{self.address(name)}:{port}"))
            self.configure(name, "raft", election_timeout="500ms")  # A gateway's lease then lasts for 2 s.
            self.configure(name, "log", segment_bytes="1MiB")
            self.configure(name, "snapshot", wal_keep_bytes="0")  # Lagging members need snapshots.
        return self

    def __exit__(self, *failure):
        self.cleanup.__exit__(*failure)
        super().__exit__(*failure)

    def layout(self):
        return [word for index, name in enumerate(self.names)
                for word in ("--member", f"{name}={self.address(name)}:{BASE_PORT + index}")]

    def logs_to_print(self):
        return self.dir.glob("n*/raft*.log")

    def address(self, name):
        return self.hosts.address[name] if self.hosts else "127.0.0.1"

    def endpoints(self):
        """Returns the flags with which raftctl connects like a client on another machine."""
        return [f"--endpoint={self.address(name)}:{CLIENT_PORT + index}" for index, name in enumerate(self.names)]

    def prefix(self, name):
        """Returns the prefix with which raftctl starts the member `name` on its host and with its clock. raftctl itself
        keeps the real time, because it creates certificates."""
        variables = clocks.clock_variables(self.work / f"{name}.clock") | {"FAKETIME_SKIP_CMDS": "raftctl"}
        return [*(self.hosts.inside(name) if self.hosts else []), "env", *map("=".join, variables.items())]

    def gateway(self):
        """Returns any gateway but the victim's."""
        return random.choice([index for index, name in enumerate(self.names) if name != self.victim])

    def markers_on_disk(self):
        """Returns a file for each marker. Unlike Path.rglob(), os.walk() tolerates the removal of a directory."""
        files = [pathlib.Path(directory, name) for directory, _, names in os.walk(self.dir) for name in names]
        return {found.decode(): str(file) for file in files if file.is_file()
                for found in re.findall(rb"mark\d+\.[0-9a-f]{8}", read_contents(file))}

    # Requests

    def raftctl(self, *words, tenant=None, allowed=(), **options):
        done = self.run(*["--credentials", f"{tenant}-tls"] * bool(tenant), *words, check=False, **options)
        if done.returncode in (0, *allowed):
            return done
        kind = {3: Unavailable, 4: Unavailable, 5: Unknown, 10: Unavailable}.get(done.returncode, AssertionError)
        raise kind(f"raftctl {words}: exit code {done.returncode}: {done.stdout[-500:]}{done.stderr}")

    def connect(self, port, token, timeout=TIMEOUT):
        """Returns a new HTTP or Kafka connection, or None if Kafka refuses the token."""
        address = self.address(self.names[port - (HTTP_PORT if port < KAFKA_PORT else KAFKA_PORT)])
        try:
            if port < KAFKA_PORT:
                connection = http.client.HTTPSConnection(address, port, timeout=timeout, context=TLS)
                self.cleanup.callback(connection.close)
                connection.connect()
                return connection
            connection, errors = kafka_wire.Connection((address, port), TLS, timeout), set()
            self.cleanup.callback(connection.close)
            connection.authenticate(token, errors)
        except OSError as error:
            raise Unavailable(repr(error)) from None
        assert errors <= {WRONG_TOKEN}, f"the authentication has failed with {errors}"
        return None if errors else connection

    @contextlib.contextmanager
    def connection(self, port, token, timeout=TIMEOUT):
        """Reuses connections, so that they outlive topics, and so that a paused gateway receives requests."""
        try:
            connection = self.idle[port, token].pop()
            while not connection.sock or select.select([connection.sock], [], [], 0)[0]:  # The gateway has closed it.
                connection.close()
                connection = self.idle[port, token].pop()
        except IndexError:
            connection = self.connect(port, token, timeout)
        assert connection, "a gateway has refused a valid token"
        connection.sock.settimeout(timeout)
        yield connection  # After a failure, it stays open but unused, so its request can still be executed.
        self.idle[port, token].append(connection)

    def http(self, gateway, token, path, body=None, timeout=TIMEOUT, **query):
        """Returns the status and the body of the response."""
        with self.connection(HTTP_PORT + gateway, token, timeout) as connection:
            try:
                connection.request("POST" if body else "GET", f"{path}?{urllib.parse.urlencode(query)}", body,
                                   {"Authorization": f"Bearer {token}"})
                response = connection.getresponse()
                text = response.read().decode()
            except http.client.IncompleteRead as error:
                raise Aborted(error.partial.decode().rpartition("\n")[0]) from None
            except (OSError, http.client.HTTPException) as error:
                raise Unknown(f"{path} {query}: {error!r}") from None
        if kind := {424: Unknown, 504: Unknown, 429: Unavailable, 503: Unavailable}.get(response.status):
            raise kind(text)
        return response.status, text

    def kafka(self, gateway, token, api, *fields, timeout=TIMEOUT, **options):
        with self.connection(KAFKA_PORT + gateway, token, timeout) as connection:
            return call(connection, api, *fields, **options)

    def append(self, via, host, tenant, name, pairs, may_be_missing):
        """Sends one batch once and returns its first position. Does not wait long if `host` is the victim."""
        token, gateway, timeout = self.tokens[tenant], self.names.index(host), 0.5 if host == self.victim else TIMEOUT
        if via == "kafka":
            response = self.kafka(gateway, token, *produce_request(name, pairs), timeout=timeout,
                                  retriable=[UNKNOWN_TOPIC] if may_be_missing else [])
            return response[0][0][1][0][2] + 1
        lines = "".join(json.dumps(({"key": key} if key else {}) | ({"data": data} if data else {"tombstone": True}))
                        + "\n" for key, data in pairs)
        if via == "native":
            done = self.raftctl("append", "--topic", name + "@0", "--format", "jsonl", "--batch", len(pairs),
                                "--linger", "1m", tenant=tenant, stdin=lines)
            return int(done.stdout.split()[0])
        status, text = self.http(gateway, token, "/v1/records", lines, timeout, topic=name + "@0", format="jsonl",
                                 atomic=1)
        assert status == 200, text
        return json.loads(text)["first_position"]

    def read(self, via, tenant, scope, start, to):
        """Returns the rows of a topic or a pattern, or None if the start is trimmed or the topic is missing.

        `via` is `http`, `native` or the name of a member. If `to` is set, follows the scope up to that number."""
        scope += "" if scope.endswith("*") else "@0"
        if via != "http":
            done = self.raftctl("tail", "--topic", scope, "--from", start, *["--strict"] * (start != "first"),
                                *["-f", "--to", to] * bool(to), *["--member", via] * (via != "native"), "-o", "jsonl",
                                tenant=tenant, allowed=[6])
            return None if done.returncode else parse_rows(done.stdout)
        query = {"topic": scope, "from": start} | ({"to": to, "follow": "true"} if to else {})
        try:
            status, text = self.http(self.gateway(), self.tokens[tenant], "/v1/records", **query)
        except Aborted as error:  # If the read of a pattern has reached lost records, its continuation reports that.
            rows = scope.endswith("*") and start != "first" and parse_rows(str(error))
            if rows and self.read(via, tenant, scope, rows[-1].lsn + 1, to) is None:
                return None
            raise
        assert status in (200, 404, 410), text
        return parse_rows(text) if status == 200 else None

    def read_log(self, via, start, is_strict):
        """Reads the entire log. Returns the rows and the LSNs that were reported as gaps. Only an HTTP read that is not
        strict reports more than the first one."""
        if via != "http":
            done = self.raftctl("tail", "--from", start, *["--strict"] * is_strict,
                                *["--member", via] * (via != "native"), "-o", "jsonl", allowed=[6] * is_strict)
            gaps = re.findall(r"(?:has a gap at|skipping) LSN (\d+)", done.stdout + done.stderr)
            assert bool(done.returncode) == (is_strict and bool(gaps)), done.stdout[-500:] + done.stderr
            return parse_rows(done.stdout), list(map(int, gaps))
        query = {"from": start} | ({"allow_gaps": "false"} if is_strict else {})
        try:
            status, text = self.http(self.gateway(), self.auditor_token, "/v1/records", **query)
        except Aborted as error:  # If a strict read has reached a gap, its continuation reports that.
            rows = parse_rows(str(error))
            if not is_strict or not rows or rows[-1].lsn == self.retention()["last_lsn"]:
                raise
            rest, gaps = self.read_log(via, rows[-1].lsn + 1, is_strict)
            return rows + rest, gaps
        if is_strict and status == 410:
            return [], [json.loads(text)["error"]["gap_lsn"]]
        assert status == 200, text
        gaps = [line["gap"] for line in map(json.loads, text.splitlines()) if "gap" in line]
        assert not (is_strict and gaps), f"a strict read has skipped {gaps}"
        return parse_rows(text), [lsn for gap in gaps for lsn in range(gap["first_lsn"], gap["last_lsn"] + 1)]

    def retention(self):
        return json.loads(retry(self.raftctl, "retention", "show", "-o", "json").stdout)

    # Faults. Each affects the member `name` and calls wait() while it lasts. repair() ends it.

    def set_victim(self, name):
        """Also opens connections to the victim, because a paused gateway cannot complete a handshake."""
        self.victim = name
        for port, token in itertools.product([HTTP_PORT, KAFKA_PORT], self.tokens.values()):
            with contextlib.suppress(Unavailable), self.connection(port + self.names.index(name), token):
                pass

    def repair(self):
        """Starts the processes that are not running, and waits until the cluster is healthy."""
        exited = [process for process, pid in self.pids.items() if not running(pid)]
        assert not exited, f"{exited} exited without a fault"
        for name in self.names:
            if not {f"raftd {name}", f"raftgate {name}"} <= self.pids.keys():
                self.run("start", name, "--wait", "ready", "--timeout", "50s", prefix=self.prefix(name))
        self.run("wait", "healthy", "--timeout", "50s")
        if not self.saver or self.saver.process.returncode == -signal.SIGKILL:
            self.saver = self.cleanup.enter_context(Saver(self))
        self.victim, self.pids = None, {"saver": self.saver.process.pid}
        for name in self.names:
            self.pids |= {f"raftd {name}": self.pid(name), f"raftgate {name}": self.gateway_pid(name)}

    def kill_processes(self, processes, wait):
        pids = [self.pids.pop(process) for process in processes]
        assert all(map(running, pids)), f"one of {processes} exited without a fault"
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        until(lambda: not any(map(running, pids)), f"{processes} exit")
        wait()

    def pause(self, process, wait):
        suspend(self.pids[process])
        wait()
        os.kill(self.pids[process], signal.SIGCONT)

    def kill_member(self, name, wait):
        self.kill_processes([f"raftd {name}"], wait)

    def kill_gateway(self, name, wait):
        self.kill_processes([f"raftgate {name}"], wait)

    def kill_all(self, _name, _wait):
        self.kill_processes([process for process in self.pids if process != "saver"], lambda: None)

    def kill_saver(self, _name, wait):
        self.kill_processes(["saver"], wait)
        self.saver.wait()

    def pause_member(self, name, wait):
        self.pause(f"raftd {name}", wait)

    def pause_gateway(self, name, wait):
        self.pause(f"raftgate {name}", wait)

    def restart_member(self, name, _wait):
        self.run("stop", name, "--timeout", "50s")
        del self.pids[f"raftd {name}"], self.pids[f"raftgate {name}"]

    def replace_member(self, name, wait):
        self.kill_processes([f"raftd {name}", f"raftgate {name}"], wait)
        shutil.rmtree(self.dir / name / "data")
        words = "member", "replace", name, "--yes", "--timeout", "50s"
        # The leader refuses the change while another voter is too slow for the write check.
        until(lambda: retry(self.raftctl, *words, allowed=[7], prefix=self.prefix(name)).returncode == 0,
              f"the replacement of {name}")

    def cut(self, senders, receivers):
        for sender, receiver in itertools.product(senders, receivers):
            if sender != receiver:
                self.hosts.cut(sender, receiver)

    def cut_outgoing(self, name, wait):
        self.cut([name], self.names)
        wait()
        self.hosts.repair_all()

    def cut_incoming(self, name, wait):
        self.cut(self.names, [name])
        wait()
        self.hosts.repair_all()

    def cut_both_ways(self, name, wait):
        self.cut(self.names, [name])
        self.cut_outgoing(name, wait)

    def set_clocks(self, names, error_s):
        for name in names:
            clocks.set_clock(self.work / f"{name}.clock", self.offset_s + error_s)

    def move_clocks(self, names, error_s, wait):
        self.set_clocks(names, error_s)
        wait()
        self.set_clocks(names, 0)
        # A jump that is not in the log yet would look like downtime after kill_all, so commit an entry.
        retry(self.raftctl, "cursor", "set", "clock", "end")
        retry(self.raftctl, "cursor", "delete", "clock", "--yes", allowed=[6])

    def one_clock_ahead(self, name, wait):
        self.move_clocks([name], JUMP_S, wait)

    def one_clock_back(self, name, wait):
        self.move_clocks([name], -JUMP_S, wait)

    def all_clocks_ahead(self, _name, wait):
        """The clocks stay ahead. Otherwise, no later record could expire before the end of the run."""
        self.offset_s += JUMP_S
        self.move_clocks(self.names, 0, wait)

    def all_clocks_back(self, _name, wait):
        self.move_clocks(self.names, -JUMP_S, wait)
