"""Measures how long a client goes without a response when the leader is killed, is paused or transfers leadership.
Fails if an append is refused, is lost or has an unknown outcome."""

import itertools
import random
import signal
import statistics
import tempfile
import time

from tests.harness.cluster import IMPATIENT, Cluster, Load, SteadyWriter, verify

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


def measure_longest_gap(cluster, load, cause_event):
    cluster.run("wait", "healthy")
    leader = cluster.wait_leader()
    time.sleep(random.uniform(1, 2))  # A new leader settles, and the event falls anywhere between two heartbeats.
    times = load.writers[0].times
    first = len(times) - 1
    repair = cause_event(cluster, leader)
    try:
        load.progress()
        return max(later - earlier for earlier, later in itertools.pairwise(times[first:]))
    finally:
        repair()


def measure(options, programs, work):
    tempfile.tempdir = str(work)  # where the cluster is created
    with (Cluster(3, gateways=0, election_timeout=IMPATIENT) as cluster,
          Load(cluster, writers=1, writer_type=TimedWriter) as load):
        load.progress()
        gaps = {event: [measure_longest_gap(cluster, load, cause_event) for _ in range(options.trials)]
                for event, cause_event in EVENTS.items()}
        load.finish()
        verify(cluster, load.writers)
    return gaps


def report(gaps):
    print("| Event | p50 | p90 | Maximum |\n|---|---|---|---|")
    for event, seconds in gaps.items():
        deciles = statistics.quantiles(seconds, n=10, method="inclusive")
        print(f"| {event} | {deciles[4]:.2f} s | {deciles[8]:.2f} s | {max(seconds):.2f} s |")
