"""Runs chaos.py for a minute. Every acknowledged record must be on every member, exactly once and in order."""

import os
import signal
import sys
import unittest

from tests.e2e.faults import chaos, workload
from tests.e2e.faults.availability import PROBE_PAUSE, STALL_LIMIT, Availability
from tests.harness.cluster import main, until
from tests.harness.small_disk import enter_own_mounts, mount_skip_reason
from tests.harness.tiers import long_tier

SECONDS = float(os.environ.get("RAFTD_CHAOS_SECONDS", "60"))


@long_tier
class OracleChecks(unittest.TestCase):
    """Tests which histories the oracle accepts and rejects."""

    def replay(self, *steps):
        oracle = workload.Oracle()
        for step, *values in steps:
            getattr(oracle, step)(*values)
        return oracle.failure

    def test_accepts_valid_histories(self):
        self.assertIsNone(self.replay(("sends", "a-1"), ("sends", "a-2"), ("read", 1, "a-1"), ("acknowledge", "a-2", 2),
                                      ("acknowledge", "a-1", 1), ("read", 2, "a-2"), ("read", 1, "a-1"),
                                      ("sends", "a-5"), ("read", 3, "a-5"), ("read", 4, '{"op": "set-1"}')))

    def test_rejects_invalid_histories(self):
        for words, steps in (
                ("comes after 1", [("read", 1, "a-1"), ("read", 3, "a-2")]),
                ("comes after 1", [("read", 1, "a-1"), ("read", 2, "a-1")]),
                ("comes after 2", [("read", 1, "a-2"), ("read", 2, "a-1")]),
                ("comes after 1", [("read", 1, "j0.1-1"), ("read", 2, "j0.1-3")]),
                ("two readers differ", [("read", 1, "a-1"), ("read", 1, "b-1")]),
                ("was assigned to both", [("acknowledge", "a-1", 5), ("acknowledge", "b-1", 5)]),
                ("acknowledged for another record", [("acknowledge", "a-1", 1), ("read", 1, "b-1")]),
                ("was acknowledged at LSN 1", [("read", 1, "b-1"), ("acknowledge", "a-1", 1)]),
                ("precedes a record", [("acknowledge", "a-1", 2), ("sends", "b-1"), ("read", 1, "b-1")])):
            self.assertIn(words, self.replay(*steps) or "", steps)


@long_tier
class Stalls(unittest.TestCase):
    """Tests the availability check on a virtual clock."""

    def setUp(self):
        self.check = Availability()
        self.check.set_voters("abc")
        self.check.begin_wait("p")

    def fails_after(self, limits, probe_seconds=PROBE_PAUSE, cpu_wait=0.0):
        """Lets `limits` times the stall limit pass, and returns True if the check has failed."""
        for _ in range(round(limits * STALL_LIMIT / probe_seconds)):
            self.check.advance(probe_seconds, cpu_wait)
        return self.check.failure is not None

    def test_definition_of_a_healthy_majority(self):
        for expected, voter_sets, faults in (
                (True, ["abc"], [("killed", "a"), ("killed", "d"), ("cut", "a", "b")]),
                (True, ["abc"], [("cut", "a", "b"), ("cut", "c", "a")]),
                (False, ["abc"], [("paused", "a"), ("cut", "b", "c")]),
                (False, ["abcd"], [("paused", "a"), ("full_disk", "b")]),
                (True, ["abc", "bcd"], [("killed", "a"), ("joining", "d")]),
                (False, ["abc", "bcd"], [("killed", "b"), ("joining", "d")])):
            check = Availability()
            check.set_voters(*voter_sets)
            for fault in faults:
                check.add_fault(*fault)
            self.assertEqual(check.has_healthy_majority(), expected, (voter_sets, faults))

    def test_neither_a_minority_fault_nor_a_retry_nor_another_producer_hides_a_stall(self):
        self.assertFalse(self.fails_after(0.9))
        self.check.add_fault("killed", "a")
        self.check.begin_wait("p")
        self.check.begin_wait("q")
        self.check.end_wait("q")
        self.assertTrue(self.fails_after(0.2))

    def test_the_limit_starts_again_when_the_majority_returns(self):
        self.assertFalse(self.fails_after(0.9))
        for member in "ab":
            self.check.add_fault("paused", member)
        self.assertFalse(self.fails_after(10))
        self.check.end_faults("paused", member="a")
        self.assertFalse(self.fails_after(0.9))
        self.assertTrue(self.fails_after(0.2))

    def test_only_the_measured_delays_of_the_machine_are_deducted(self):
        self.assertFalse(self.fails_after(4, probe_seconds=2 * STALL_LIMIT))
        self.assertFalse(self.fails_after(1.6, cpu_wait=PROBE_PAUSE / 2))
        self.assertTrue(self.fails_after(0.4, cpu_wait=PROBE_PAUSE / 2))


@long_tier
class Chaos(unittest.TestCase):
    def setUp(self):
        if reason := chaos.skip_reason() or mount_skip_reason():
            self.skipTest(f"NOT TESTED: a cluster under random faults ({reason})")

    def test_an_outage_without_a_reported_fault_fails_the_run(self):
        with chaos.World(seed=0) as world:
            for name in world.names[:3]:
                world.signal(name, signal.SIGSTOP)
            until(world.failure, "the availability check fails")
            self.assertIn("while a healthy majority was connected", world.failure())

    def test_guarantees_hold_under_random_faults(self):
        seed = int(os.environ.get("RAFTD_CHAOS_SEED", int.from_bytes(os.urandom(4), "big")))
        print(f"seed {seed}", file=sys.stderr)
        print(chaos.run(SECONDS, seed, say=lambda line: print(line, file=sys.stderr)), file=sys.stderr)


if __name__ == "__main__":
    enter_own_mounts()
    main()
