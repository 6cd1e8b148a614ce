"""Tests conditional appends to topics across leader failures (P11). Writers increment counters by reading a topic's
last value and appending the next one. A lost update, a duplicate or a wrongly resolved outcome changes a sum."""

import collections
import concurrent.futures
import json
import random
import signal
import sys
import threading
import time
import unittest.mock

from client.python import raftd
from tests.e2e.gateway.python_test import start_with_gateways
from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.tiers import long_tier

WRITERS, KILLS, INCREMENTS_PER_KILL = 16, 20, 50
COUNTERS = [f"counter/{number:02}" for number in range(100)]
SHORT_TIMEOUT = 0.1  # shorter than a failover, so that some outcomes are unknown


class CounterWriter:
    """Increments random counters. Each record contains the counter's new value and a unique label."""

    def __init__(self, number, urls):
        self.number, self.urls = number, urls
        self.committed = {}  # label -> (counter, value, LSN)
        self.counts = collections.Counter()

    def run(self, finished):
        counters = random.Random(self.number)
        with raftd.Log(*self.urls, timeout=TIMEOUT) as log:
            while not finished.is_set():
                self.counts["attempts"] += 1
                self.increment(log, counters.choice(COUNTERS), f"{self.number}-{self.counts['attempts']}")

    def increment(self, log, counter, label):
        topic = log.topic(counter)
        position = topic.next_position if topic else 1
        value = json.loads(log.get(position - 1, topic=counter).data)[0] + 1 if position > 1 else 1
        try:
            committed = self.append(log, json.dumps([value, label]), counter, position)
        except raftd.Refused as refusal:
            if refusal.code not in ("condition_failed", "aborted", "unavailable", "busy"):
                raise
            self.counts[refusal.code] += 1
            return
        if committed.first_position != position:
            raise AssertionError(f"{label} expected position {position} of {counter}, but the result is {committed}")
        self.committed[label] = (counter, value, committed.first_lsn)

    def append(self, log, record, counter, position):
        try:
            with unittest.mock.patch.object(log, "_timeout", SHORT_TIMEOUT if self.number % 2 else TIMEOUT):
                return log.append(record, topic=counter, expect_position=position)
        except raftd.Unknown as unknown:
            self.counts["unknown"] += 1
            return log.resolve(unknown)


class TopicCounters(unittest.TestCase):
    @long_tier
    def test_sums_are_exact_despite_leader_kills(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "raft", election_timeout="500ms", heartbeat_interval="50ms")
            urls = start_with_gateways(cluster)
            writers = [CounterWriter(number, urls[number % 3:] + urls[:number % 3]) for number in range(WRITERS)]
            finished = threading.Event()
            with concurrent.futures.ThreadPoolExecutor(WRITERS) as threads:
                runs = [threads.submit(writer.run, finished) for writer in writers]
                try:
                    self.kill_leaders(cluster, writers, runs)
                finally:
                    finished.set()
                for run in runs:
                    run.result()
            committed = {label: result for writer in writers for label, result in writer.committed.items()}
            with raftd.Log(*urls, timeout=TIMEOUT) as log:
                self.check_sums(log, committed)
            cluster.run("verify", "--deep")
            counts = sum((writer.counts for writer in writers), collections.Counter())
            print(f"{len(committed)} increments, {KILLS} leader kills, {dict(counts)}", file=sys.stderr)
            self.assertTrue(counts["condition_failed"] and counts["unknown"], "no conflict or no unknown outcome")

    def kill_leaders(self, cluster, writers, runs):
        def count_increments():
            for run in filter(concurrent.futures.Future.done, runs):
                run.result()  # raises the writer's exception
            return sum(len(writer.committed) for writer in writers)

        def wait_for_increments():
            target = count_increments() + INCREMENTS_PER_KILL
            until(lambda: count_increments() >= target, f"{target} increments")

        wait_for_increments()
        for kill in range(KILLS):
            leader = cluster.wait_leader()
            if kill % 2:  # A paused leader keeps its connections open, so appends stay undecided for longer.
                cluster.signal(leader, signal.SIGSTOP)
                time.sleep(2 * SHORT_TIMEOUT)
            cluster.kill(leader)
            cluster.run("start", leader)
            wait_for_increments()

    def check_sums(self, log, committed):
        records = list(log.tail())
        stored = [(record, *json.loads(record.data)) for record in records]
        self.assertEqual({label: (record.topic, value, record.lsn) for record, value, label in stored}, committed)
        self.assertEqual(len(records), len(committed))
        increments = collections.Counter(counter for counter, _, _ in committed.values())
        for counter in sorted(increments):
            own = list(log.tail(1, topic=counter))
            self.assertEqual(own, [record for record in records if record.topic == counter])
            self.assertEqual([(record.position, json.loads(record.data)[0]) for record in own],
                             [(value, value) for value in range(1, increments[counter] + 1)], counter)


if __name__ == "__main__":
    main()
