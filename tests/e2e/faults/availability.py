"""Checks availability (P8) during a chaos run: no producer may wait for more than five election timeouts while a
healthy majority is connected. No other test asserts a wall-clock time.

A member is healthy unless the test has killed, paused or unplugged it, or has filled or blocked its disk. Two members
are connected unless the test has blocked either direction, even if their link loses up to 20% of the messages. During a
membership change, both the old and the new voters need a majority. The delays that the host causes are measured and
deducted, so the check is strictest on an idle machine."""

import collections
import contextlib
import itertools
import os
import threading
import time

ELECTION_TIMEOUT = 0.5  # seconds
STALL_LIMIT = 5 * ELECTION_TIMEOUT
PROBE_PAUSE = 0.1
# P8 assumes that a sync takes at most a tenth of the election timeout. A slower probe means that the machine stalled.
PROBE_LIMIT = PROBE_PAUSE + ELECTION_TIMEOUT / 10


class Availability:
    """Tracks the injected faults and the time that each producer has waited. All methods are thread-safe.

    Report a fault before injecting it, and report its end after repairing it."""

    def __init__(self):
        self.lock = threading.RLock()
        self.voter_sets = []  # each needs a majority; there are several during a membership change
        self.faults = set()  # (kind, member) or ("cut", sender, receiver)
        self.clock = 0.0  # seconds, excluding the time in which the machine stalled
        self.cpu_wait = 0.0  # seconds that are still to be deducted
        self.healthy_since = None  # by self.clock; None without a healthy majority
        self.waiting_since = {}  # producer -> self.clock when it began to wait for an acknowledgment
        self.seconds = collections.Counter()  # wall time, divided into checked, no_majority and machine_stalled
        self.longest_stall = 0.0
        self.timeline = []
        self.failure = None

    def note(self, text):
        """Adds a line to the timeline, with a timestamp in the format of the members' logs."""
        now = time.time()
        self.timeline.append(f"{time.strftime('%FT%T', time.gmtime(now))}.{int(now % 1 * 1000):03}Z {text}")

    def set_voters(self, *voter_sets):
        with self.lock:
            self.voter_sets = [set(voters) for voters in voter_sets]
            self._update("voters " + " and ".join(",".join(sorted(voters)) for voters in voter_sets))

    def add_fault(self, kind, *members):
        with self.lock:
            self.faults.add((kind, *members))
            self._update(" ".join((kind, *members)))

    def has_fault(self, kind, *members):
        with self.lock:
            return (kind, *members) in self.faults

    def end_faults(self, *kinds, member=None):
        """Ends all faults of these kinds, or only those of `member`."""
        with self.lock:
            for fault in sorted(self.faults):
                if fault[0] in kinds and member in (None, fault[1]):
                    self.faults.remove(fault)
                    self._update("end of " + " ".join(fault))

    def has_healthy_majority(self):
        """Returns True if members without faults, and without cuts among them, are a majority of each voter set."""
        with self.lock:
            healthy = set().union(*self.voter_sets) - {fault[1] for fault in self.faults if fault[0] != "cut"}
            links = [set(fault[1:]) for fault in self.faults if fault[0] == "cut"]
            groups = (set(group) for size in range(len(healthy), 0, -1)
                      for group in itertools.combinations(healthy, size))
            return any(all(2 * len(group & voters) > len(voters) for voters in self.voter_sets)
                       and not any(cut <= group for cut in links) for group in groups)

    def _update(self, event):
        if not self.has_healthy_majority():
            self.healthy_since = None
        elif self.healthy_since is None:
            self.healthy_since = self.clock
        self.note(event + (" (no healthy majority)" if self.healthy_since is None else ""))

    def begin_wait(self, producer):
        """Starts the producer's wait, unless an earlier append of this producer is still unacknowledged."""
        with self.lock:
            self.waiting_since.setdefault(producer, self.clock)

    def end_wait(self, producer):
        with self.lock:
            if (stall := self._stall(producer)) > 2 * ELECTION_TIMEOUT:
                self.note(f"{producer} resumed after a stall of {stall:.2f} s")
            self.waiting_since.pop(producer, None)

    def _stall(self, producer):
        if self.healthy_since is None:
            return 0.0
        return self.clock - max(self.waiting_since.get(producer, self.clock), self.healthy_since)

    def advance(self, probe_seconds, cpu_wait=0.0):
        """Advances the clock by the duration of one probe, and sets `failure` if a producer has waited too long.

        `cpu_wait` is the longest time that any one thread has waited for a CPU since the previous call."""
        with self.lock:
            # The kernel reports a wait when it ends, so a long wait is deducted from the following probes as well.
            self.cpu_wait = max(self.cpu_wait, cpu_wait)
            counted = min(max(probe_seconds - self.cpu_wait, 0), PROBE_LIMIT)
            self.cpu_wait = max(self.cpu_wait - probe_seconds, 0)
            self.clock += counted
            if self.healthy_since is None:
                self.seconds["no_majority"] += probe_seconds
            else:
                self.seconds.update(checked=counted, machine_stalled=probe_seconds - counted)
            if probe_seconds > ELECTION_TIMEOUT:
                self.note(f"the machine stalled for {probe_seconds - counted:.2f} s")
            stalls = {producer: self._stall(producer) for producer in self.waiting_since}
            self.longest_stall = max([self.longest_stall, *stalls.values()])
            if self.longest_stall > STALL_LIMIT and not self.failure:
                stalled = ", ".join(sorted(name for name, stall in stalls.items() if stall > STALL_LIMIT))
                self.note(f"stall limit exceeded by {stalled}")
                self.failure = (f"appends of {stalled} stalled for more than {STALL_LIMIT} s while a healthy majority "
                                "was connected; the latest events:\n" + "\n".join(self.timeline[-20:]))

    def summary(self):
        """Returns the results as name=number pairs."""
        with self.lock:
            percent = 100 * self.seconds["checked"] / (sum(self.seconds.values()) or 1)
            times = " ".join(f"{name}_s={self.seconds[name]:.1f}"
                             for name in ("checked", "no_majority", "machine_stalled"))
            return f"checked_percent={percent:.1f} {times} stall_s={self.longest_stall:.2f}"


class MachineProbe(threading.Thread):
    """Drives the clock of `availability`. Each probe sleeps and then syncs one block of the file `path`, so it is
    delayed by the same disk as the members. The scheduler favors a thread that mostly sleeps, so the probe also reads
    how long the threads of the processes `get_pids()` have waited for a CPU."""

    def __init__(self, availability, path, get_pids):
        super().__init__(daemon=True)
        self.availability, self.path, self.get_pids = availability, path, get_pids
        self.waited = {}  # thread ID -> total seconds in the run queue
        self.stopping = threading.Event()

    def longest_cpu_wait(self):
        """Returns the longest time that one thread has spent in the run queue since the previous call."""
        before, self.waited = self.waited, {}
        for pid in self.get_pids():
            with contextlib.suppress(OSError):  # the process has exited
                for thread in os.listdir(f"/proc/{pid}/task"):
                    with open(f"/proc/{pid}/task/{thread}/schedstat", "rb", buffering=0) as file:
                        self.waited[thread] = int(file.read(100).split()[1]) / 1e9
        return max((total - before[thread] for thread, total in self.waited.items() if thread in before), default=0.0)

    def run(self):
        try:
            with open(self.path, "wb", buffering=0) as file:
                previous = time.monotonic()
                while not self.stopping.wait(PROBE_PAUSE):
                    os.pwrite(file.fileno(), bytes(4096), 0)
                    os.fsync(file.fileno())
                    cpu_wait, now = self.longest_cpu_wait(), time.monotonic()
                    self.availability.advance(now - previous, cpu_wait)
                    previous = now
        except OSError as error:
            self.availability.failure = f"cannot probe the machine: {error}"
