"""Measures how long a client goes without a response when the leader is killed, is paused or transfers leadership.
Fails if an append is refused, is lost or has an unknown outcome."""

import contextlib
import itertools
import random
import signal
import statistics
import tempfile
import time

from tests.harness.cluster import BASE_PORT, IMPATIENT, Cluster, Load, SteadyWriter, until, verify
from tests.harness.distance import ALL_PORTS, Distance

PROGRAMS = ["raftd", "raftctl"]
STAND_INS = []
APPEND_INTERVAL_S = 0.002


class TimedWriter(SteadyWriter):
    """Sends one append at a time, and records when each is acknowledged."""

    def __init__(self, cluster, name, newest):
        super().__init__(cluster, name, newest, in_flight=1)
        self.times = []

    def _acknowledge(self, record, lsn):
        self.times.append(time.monotonic())
        super()._acknowledge(record, lsn)
        self.stopping.wait(APPEND_INTERVAL_S)


def kill(cluster, leader):
    cluster.kill(leader)
    return lambda: cluster.run("start", leader)


def pause(cluster, leader):
    cluster.signal(leader, signal.SIGSTOP)
    return lambda: cluster.signal(leader, signal.SIGCONT)


def transfer(cluster, leader):
    cluster.run("transfer-leader", next(name for name in cluster.names if name != leader))
    return lambda: None


# Each function causes the event, and returns a function that makes the cluster complete again.
EVENTS = {"The leader's process is killed": kill, "The leader stops responding (`SIGSTOP`)": pause,
          "Leadership is transferred": transfer}


def add_arguments(add):
    add("--trials", type=int, default=20, choices=range(2, 1001), metavar="N",
        help="trials of each event (default: %(default)s)")
    add("--members", type=int, default=3, choices=(3, 5), help="size of the cluster (default: %(default)s)")
    add("--round-trip", type=float, default=0, metavar="MS",
        help="delay the packets between members, which requires root (default: none)")
    add("--distant-client", action="store_true", help="also delay the packets between the client and every member")
    add("--only-kill", action="store_true", help="omit the other events")


def read_term(cluster):
    return until(lambda: cluster.status().get("term"), "the current term")


def measure_event(cluster, load, cause_event):
    """Returns the longest time between two acknowledgments, and the number of terms that the election took."""
    cluster.run("wait", "healthy")
    leader = cluster.wait_leader()
    time.sleep(random.uniform(1, 2))  # A new leader settles, and the event falls anywhere between two heartbeats.
    term = read_term(cluster)
    times = load.writers[0].times
    first = len(times) - 1
    repair = cause_event(cluster, leader)
    try:
        load.progress(5)
        gap = max(later - earlier for earlier, later in itertools.pairwise(times[first:]))
        return gap, read_term(cluster) - term
    finally:
        repair()


def measure(options, programs, work):
    tempfile.tempdir = str(work)  # where the cluster is created
    ports = ALL_PORTS if options.distant_client else range(BASE_PORT, BASE_PORT + 100)
    events = {event: cause for event, cause in EVENTS.items() if cause is kill or not options.only_kill}
    with (Distance(options.round_trip, ports) if options.round_trip else contextlib.nullcontext(),
          Cluster(options.members, gateways=0, election_timeout=IMPATIENT) as cluster,
          Load(cluster, writers=1, writer_type=TimedWriter) as load):
        load.progress()
        trials = {event: [measure_event(cluster, load, cause_event) for _ in range(options.trials)]
                  for event, cause_event in events.items()}
        load.finish()
        verify(cluster, load.writers)
    return trials


def report(trials):
    print("| Event | p50 | p90 | Maximum | Elections with several terms |\n|---|---|---|---|---|")
    for event, results in trials.items():
        seconds = [gap for gap, _ in results]
        deciles = statistics.quantiles(seconds, n=10, method="inclusive")
        splits = sum(terms > 1 for _, terms in results)
        print(f"| {event} | {deciles[4]:.2f} s | {deciles[8]:.2f} s | {max(seconds):.2f} s | "
              f"{splits} of {len(results)} |")
