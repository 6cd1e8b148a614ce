"""Compares raftd with PostgreSQL, Valkey, etcd and NATS JetStream, each with three members and synced writes.

The part `python` times an application's operations through each system's usual Python client (peer_workloads.py). It
omits NATS, whose client Debian does not package. The part `native` sends single records to raftd, etcd and NATS from
C++, and kills their leaders. The systems take turns, and each result is the median of the rounds.

The first run downloads the other systems from Debian unstable and conda-forge, and needs micromamba. With the default
settings, a run then takes about four minutes. Exits with code 1 if a read returns a wrong record, a system lacks an
acknowledged record, or a false condition is accepted.
"""

import contextlib
import json
import os
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench import appends, peer_tables
from tests.bench.appends import MANY, SINGLE
from tests.bench.common import ROOT, fail, positive, run_json
from tests.bench.disk import wait_for_idle
from tests.bench.peer_packages import download_missing
from tests.bench.peer_servers import NAMES, Etcd, Nats, PostgreSql, Valkey
from tests.bench.peer_tables import OPERATIONS
from tests.bench.publish import publish
from tests.bench.topics import interleave

PROGRAMS = ["raftd", "raftctl", "raftgate", "bench_load"]
STAND_INS = ["in the part `native`, etcd and NATS get their load from bench_load's implementations of their protocols"]
PYTHON_PEERS, NATIVE_PEERS = [PostgreSql, Valkey, Etcd], [Etcd, Nats]


def add_arguments(add):
    add("--part", action="append", choices=list(PARTS), help="run only this part")
    add("--seconds", type=positive(float), default=0.5, help="duration of each run (default: %(default)s)")
    add("--rounds", type=positive(int), default=3, help="number of runs of each system (default: %(default)s)")
    add("--source", type=Path, default=ROOT, metavar="DIR", help="measure the Python client of this source tree")
    add("--previous", type=Path, metavar="DIR",
        help="native: also measure the raftd, raftctl and bench_load of an older commit in this directory")
    add("--packages", type=Path, default=ROOT / "build-peers", metavar="DIR",
        help="where the other systems are kept (default: build-peers)")
    add("--load", type=Path, metavar="FILE", help="measure nothing, and use the results that --json has written")
    add("--publish", action="store_true", help="write the results to docs/ and README.md")


def list_programs(options):
    if options.load:
        return []
    return [name for name in PROGRAMS if name != "bench_load" or "native" in (options.part or PARTS)]


class Client:
    """A process that runs the workloads of peer_workloads.py on one system, until `stack` closes."""

    def __init__(self, stack, options, system, address):
        paths = [ROOT, options.source.resolve() / "client/python",
                 options.packages / "debian/usr/lib/python3/dist-packages"]
        self.system = system
        self.process = stack.enter_context(subprocess.Popen(
            [options.packages / "clients/bin/python", "-BPsm", "tests.bench.peer_workloads"], text=True, bufsize=1,
            env={"PYTHONPATH": os.pathsep.join(map(str, paths))}, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        stack.callback(self.process.kill)
        print(json.dumps([system, address, options.seconds]), file=self.process.stdin)

    def call(self, *words):
        print(json.dumps(words), file=self.process.stdin)
        return json.loads(self.process.stdout.readline() or fail(f"the client of {self.system} failed in {words}"))


def measure_operation(operation, clients, cluster, rounds):
    """Returns the results of each system's rounds. If the operation has variants, each system gets its best one."""
    def run(client, variant):
        result = client.call(*variant)
        if operation.is_bulk:  # The archiving of one system would slow down the next system.
            cluster.wait_for_background_writes()
        return result

    clients = [client for client in clients if client.system in operation.systems]
    pairs = [(client, variant) for client in clients for variant in operation.variants]
    if operation.is_bulk:
        wait_for_idle(cluster.directory)
    for client, variant in () if operation.is_bulk else pairs:
        client.call("warm_up", *variant)

    best = {}
    for (client, variant), results in interleave({pair: partial(run, *pair) for pair in pairs}, rounds).items():
        if None not in results:
            print("bench:", client.system, *variant, *(f"{each:,.3f}" for each in results), sep="  ", file=sys.stderr)
            best[client.system] = max(best.get(client.system, results), results, key=statistics.median)
    return best


def measure_python(options, programs, work):
    with contextlib.ExitStack() as stack:
        cluster = appends.Cluster(programs, work, "python")
        stack.callback(cluster.stop)
        gateway = cluster.http_addresses()[cluster.names.index(cluster.leader())]
        addresses = {"raftd": json.dumps([gateway, str(programs / "raftctl"), "--cluster", str(cluster.directory)])}
        addresses |= {kind.protocol: kind(stack, options.packages, work).client_address() for kind in PYTHON_PEERS}

        clients = [Client(stack, options, system, address) for system, address in addresses.items()]
        for client in clients:
            client.call("prepare")
        wait_for_idle(work)

        found = {name: measure_operation(operation, clients, cluster, options.rounds)
                 for name, operation in OPERATIONS.items()}
        with ThreadPoolExecutor(len(clients)) as pool:
            checked = dict(zip(addresses, pool.map(lambda client: client.call("check"), clients)))
    return {"python": found, "checked_records": checked}


def run_native_load(bench, peer, *load):
    bench.activate(None)
    peer.programs = bench.programs  # selects the bench_load
    result = bench.run_servers(peer, peer.protocol, load)
    # A short measurement period can miss most responses of a system that acknowledges in large, slow groups.
    result["per_second"] = max(result["per_second"], result["acknowledged"] / result["elapsed_s"])
    return result


def measure_failover(programs, servers, protocol, leader):
    """Kills the leader while a client that was given a follower's address sends an append every 5 ms. Returns the
    milliseconds from the kill to the first acknowledgment."""
    follower = next(address for name, address in servers.addresses.items() if name != leader)
    return run_json(programs / "bench_load", "append", "--address", follower, "--protocol", protocol, "--kill",
                    servers.processes[leader], "--rate", 200, "--in-flight", 10000, "--seconds", 30)["failover_ms"]


def measure_failovers(bench):
    found, measure_one = {"ours": []}, partial(measure_failover, bench.programs)
    for _ in range(bench.options.rounds):
        leader = bench.cluster.leader()
        found["ours"].append(measure_one(bench.cluster, "client", leader))
        bench.cluster.restart(leader)
    bench.activate(None)

    # Each trial of a peer has a new cluster, because NATS does not always look healthy after a restart. The
    # trials mostly wait for election timeouts, so they run concurrently.
    for kind in NATIVE_PEERS:
        with contextlib.ExitStack() as stack, ThreadPoolExecutor(5) as pool:
            start = partial(kind, stack, bench.options.packages)
            peers = list(pool.map(start, [bench.work] * bench.options.rounds))
            leaders = [peer.leader() for peer in peers]
            found[kind.protocol] = list(pool.map(measure_one, peers, [kind.protocol] * len(peers), leaders))
    return found


def measure_native(options, programs, work):
    options.what = "peers"  # selects the short runs of Bench
    with appends.Bench(options, programs, work) as bench:
        peers = [kind(bench, options.packages, work) for kind in NATIVE_PEERS]
        systems = {**bench.start_systems(), **{peer.protocol: partial(run_native_load, bench, peer) for peer in peers}}
        single, many = bench.compare(systems, *SINGLE), bench.compare(systems, *MANY)

        for peer in peers:
            for name in NAMES:
                peer.wait_until(f"{name} has exactly the {peer.appended} acknowledged records",
                                lambda peer=peer, name=name: peer.count(name) == peer.appended)
            peer.stop()
        bench.read_back(bench.cluster)
        return {"single": single, "many": many, "failover_ms": measure_failovers(bench)}


PARTS = {"python": measure_python, "native": measure_native}


def measure_parts(options, programs, work):
    appends.check_previous(options.previous, ["raftd", "raftctl", "bench_load"])
    if not (options.source / "client/python/raftd").is_dir():
        fail(f"cannot find client/python/raftd in {options.source}; pass the root of a source tree")
    options.packages = options.packages.resolve()
    download_missing(options.packages)

    facts, start = appends.describe_machine(programs, work), time.monotonic()
    del facts["host"]
    found = {"suite": "peers", "facts": facts | {"each": f"{options.rounds} rounds of {options.seconds:g} s"},
             "versions": {kind.protocol: kind.describe(options.packages) for kind in PYTHON_PEERS + NATIVE_PEERS}}
    for part in dict.fromkeys(options.part or PARTS):
        found |= PARTS[part](options, programs, work)
        print(f"bench: the part `{part}` has ended after {time.monotonic() - start:.0f} s", file=sys.stderr)
    return found


def measure(options, programs, work):
    if options.publish and options.part:
        fail("--publish cannot be used with --part")
    found = json.loads(options.load.read_text()) if options.load else measure_parts(options, programs, work)
    if options.publish and not {"python", "many"} <= set(found):
        fail(f"cannot publish {options.load}, because it lacks a part")
    if options.publish:
        publish(peer_tables, found)
    return found


def report(found):
    print(*peer_tables.format_report(found), sep="\n")
