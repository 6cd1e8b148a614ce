"""Runs three members of each system that `scripts/bench --peers` compares with raftd, on loopback.

Each system acknowledges a write only after two members have synced it. Valkey does so only for a client that sends
WAIT, as the one in peer_clients.py does. The other settings are the defaults, unless a comment gives the reason."""

import base64
import http.client
import itertools
import json
import os
import re
import secrets
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from tests.bench.appends import SMALL, Servers
from tests.bench.common import fail, run

NAMES = ["n1", "n2", "n3"]
PORTS = itertools.count(5000)  # below the ephemeral range, so that outgoing connections cannot occupy them
NOBODY = 65534


def free_address() -> str:
    while True:
        with suppress(OSError), socket.create_server(("127.0.0.1", next(PORTS))) as listener:
            return f"127.0.0.1:{listener.getsockname()[1]}"


def request(address: str, path: str, body: dict | None = None) -> dict:
    with closing(http.client.HTTPConnection(address, timeout=10)) as connection:
        connection.request("GET" if body is None else "POST", path, body and json.dumps(body))
        return json.load(connection.getresponse())


class Peer(Servers):
    """Three members of another system, which stop when `stack` closes. `packages` is filled by peer_packages.py."""

    label: str
    protocol: str  # the name of the system in bench_load and in the results
    program: str  # relative to `packages`
    stop_signal = signal.SIGKILL
    account: dict[str, Any] = {}  # the arguments of Popen that select another user

    def __init__(self, stack: ExitStack, packages: Path, work: Path) -> None:
        self.path = packages / self.program
        self.directory = Path(tempfile.mkdtemp(prefix=self.protocol + ".", dir=work))
        self.addresses, self.peer_addresses, self.http_addresses = (
            {name: free_address() for name in NAMES} for _ in range(3))
        self.children: dict[str, subprocess.Popen] = {}
        self.appended = 0
        stack.callback(self.stop)

        self.create_files()
        for name in NAMES:
            with open(self.directory / f"{name}.log", "w") as log:
                self.children[name] = subprocess.Popen([self.path, *self.command(name)], cwd=self.directory,
                                                       stdout=log, stderr=log, **self.account)
        self.processes = {name: child.pid for name, child in self.children.items()}
        self.wait_until("the cluster is ready", self.prepare)

    @classmethod
    def describe(cls, packages: Path) -> str:
        """Returns the name and the version of the system."""
        version = re.search(r"\d+(\.\d+)+", run(packages / cls.program, "--version"))
        return f"{cls.label} {version[0]}"

    def create_files(self) -> None:
        """Creates what the members need before they start."""

    def command(self, name: str) -> list[str]:
        """Returns the arguments of a member."""
        raise NotImplementedError

    def find_leader(self) -> str | None:
        """Returns the name of the leader if both other members follow it."""
        raise NotImplementedError

    def prepare(self) -> bool:
        return bool(self.find_leader())

    def stop(self) -> None:
        for child in self.children.values():
            child.send_signal(self.stop_signal)
        for child in self.children.values():
            child.wait()

    def wait_until(self, condition: str, function: Callable[[], Any]) -> Any:
        """Calls `function` until it returns a true value, and returns that value. Fails after 30 s."""
        end = time.monotonic() + 30
        while time.monotonic() < end and all(child.poll() is None for child in self.children.values()):
            with suppress(OSError, LookupError, ValueError, http.client.HTTPException):
                if found := function():
                    return found
            time.sleep(0.1)
        logs = "".join(f"\n{name}: {line}" for name in NAMES
                       for line in (self.directory / f"{name}.log").read_text().splitlines()[-3:])
        return fail(f"{self.directory.name} failed while waiting until {condition}{logs}")

    def leader(self) -> str:
        return self.wait_until("all members follow one leader", self.find_leader)

    def client_address(self) -> str:
        """Returns the leader's address in the form that the system's class in peer_clients.py accepts."""
        return self.addresses[self.leader()]

    def port(self, name: str) -> str:
        return self.addresses[name].split(":")[1]


class PostgreSql(Peer):
    label, protocol, program = "PostgreSQL", "postgresql", "servers/bin/postgres"
    stop_signal = signal.SIGQUIT  # also ends the child processes, and releases the shared memory
    account = {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.geteuid() == 0 else {}  # it refuses root

    def create_files(self) -> None:
        self.password = secrets.token_hex()
        (self.directory / "password").write_text(self.password)
        if self.account:
            self.directory.parent.chmod(0o711)
            for path in self.directory, self.directory / "password":
                os.chown(path, NOBODY, NOBODY)

        options = {"cwd": self.directory, **self.account}
        run(self.path.with_name("initdb"), "n1", "--username=bench", "--auth=scram-sha-256", "--pwfile=password",
            "--locale=C", "--encoding=UTF8", "--no-sync", **options)
        for name in NAMES[1:]:
            run("cp", "-a", "n1", name, **options)
            (self.directory / name / "standby.signal").touch()
            with open(self.directory / name / "postgresql.conf", "a") as settings:
                settings.write(f"primary_conninfo = '{self.connection_string()} application_name={name}'\n")

    def command(self, name: str) -> list[str]:
        # A standby that falls behind needs the older WAL.
        return ["-D", name, "-h", "127.0.0.1", "-p", self.port(name), "-k", "", "-c", "wal_keep_size=2GB",
                "-c", "synchronous_standby_names=ANY 1 (n2, n3)"]

    def connection_string(self) -> str:
        return f"host=127.0.0.1 port={self.port('n1')} user=bench password={self.password} dbname=postgres"

    def client_address(self) -> str:
        return self.connection_string()

    def find_leader(self) -> str | None:
        query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"
        done = subprocess.run([self.path.with_name("psql"), "-XAtc", query, "-h", "127.0.0.1", "-p", self.port("n1"),
                               "postgres", "bench"],
                              env={"PGPASSWORD": self.password}, capture_output=True, check=False)
        return "n1" if done.stdout.strip() == b"2" else None


class Valkey(Peer):
    label, protocol, program = "Valkey", "valkey", "servers/bin/valkey-server"

    def command(self, name: str) -> list[str]:
        # The append-only file makes snapshots unnecessary. By default, the first replication starts after 5 s.
        (self.directory / name).mkdir()
        primary = [] if name == "n1" else ["--replicaof", "127.0.0.1", self.port("n1")]
        return ["--dir", name, "--bind", "127.0.0.1", "--port", self.port(name), "--appendonly", "yes",
                "--appendfsync", "always", "--save", "", "--repl-diskless-sync-delay", "0", *primary]

    def find_leader(self) -> str | None:
        done = subprocess.run([self.path.with_name("valkey-cli"), "-p", self.port("n1"), "INFO", "replication"],
                              capture_output=True, check=False)
        return "n1" if done.stdout.count(b"state=online") == 2 else None


class Etcd(Peer):
    label, protocol, program = "etcd", "etcd", "debian/usr/bin/etcd"

    def command(self, name: str) -> list[str]:
        # The default limits are too low for the data of a run, and for a batch in one transaction.
        client, peer = f"http://{self.addresses[name]}", f"http://{self.peer_addresses[name]}"
        members = ",".join(f"{each}=http://{address}" for each, address in self.peer_addresses.items())
        return ["--name", name, "--listen-client-urls", client, "--advertise-client-urls", client,
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", members,
                "--quota-backend-bytes", str(8 << 30), "--max-txn-ops", "1000", "--log-level", "error"]

    def find_leader(self) -> str | None:
        found = {name: request(self.addresses[name], "/v3/maintenance/status", {"": 0}) for name in NAMES}
        [leader] = {status["leader"] for status in found.values()}
        return {status["header"]["member_id"]: name for name, status in found.items()}[leader]

    def count(self, name: str) -> int | None:
        """Returns the number of keys in the member's own store, or None if the first 100 values have a wrong size."""
        found = request(self.addresses[name], "/v3/kv/range",
                        {"key": "AA==", "range_end": "AA==", "serializable": True, "limit": 100})
        sizes = {len(base64.b64decode(pair["value"])) for pair in found["kvs"]}
        return int(found["count"]) if sizes == {SMALL} else None


class Nats(Peer):
    label, protocol, program = "NATS", "nats", "debian/usr/sbin/nats-server"

    def command(self, name: str) -> list[str]:
        routes = ", ".join(f'"nats://{address}"' for address in self.peer_addresses.values())
        (self.directory / f"{name}.conf").write_text(
            f'server_name: {name}\nlisten: "{self.addresses[name]}"\nhttp: "{self.http_addresses[name]}"\n'
            f'jetstream {{ store_dir: "{name}", sync_interval: always }}\n'
            f'cluster {{ name: bench, listen: "{self.peer_addresses[name]}", routes: [{routes}] }}\n')
        return ["-c", f"{name}.conf"]

    def prepare(self) -> bool:
        """Creates the stream. Returns False if the cluster is not ready for that."""
        stream = json.dumps({"name": "log", "subjects": ["log"], "storage": "file", "num_replicas": 3})
        with socket.create_connection(self.addresses["n1"].split(":"), timeout=1) as connection:
            connection.sendall('CONNECT {"verbose":false}\r\nSUB reply 1\r\n'
                               f"PUB $JS.API.STREAM.CREATE.log reply {len(stream)}\r\n{stream}\r\n".encode())
            return "error" not in json.loads(next((line for line in connection.makefile() if line[0] == "{"), ""))

    def stream(self, name: str) -> dict:
        return request(self.http_addresses[name], "/jsz?streams=true")["account_details"][0]["stream_detail"][0]

    def find_leader(self) -> str | None:
        [leader] = {self.stream(name)["cluster"]["leader"] for name in NAMES}
        return leader if all(replica["current"] for replica in self.stream(leader)["cluster"]["replicas"]) else None

    def count(self, name: str) -> int | None:
        """Returns the number of messages in the member's own store, or None if their total size is wrong."""
        state = self.stream(name)["state"]
        overhead = 30 + len("log")  # The file store adds a header, the subject and a checksum.
        return state["messages"] if state["bytes"] == state["messages"] * (SMALL + overhead) else None
