"""The producers and readers that chaos.py runs, and the oracle that checks their results. Any raftctl process may exit
at any time, and is then replaced by a new one."""

import collections
import contextlib
import json
import random
import shutil
import signal
import subprocess
import threading
import time

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, raftctl


class Oracle:
    """Checks that the records seen by readers and the acknowledgments seen by producers describe one consistent log.
    Only the newest WINDOW records are kept, because a run may take hours."""

    WINDOW = 200_000

    def __init__(self):
        self.lock = threading.Lock()
        self.records = {}  # LSN -> text
        self.newest = 0  # the highest LSN that has been read
        self.unread_acks = {}  # LSN -> text, for records that are acknowledged but not read yet
        self.floors = {}  # text -> the highest LSN acknowledged before it was sent; its own LSN must be higher
        self.last = collections.Counter()  # producer -> number of its newest record in the log
        self.acknowledged = self.highest_acked = 0
        self.last_ack_at, self.longest_gap = time.monotonic(), 0.0  # the longest time between acknowledgments
        self.failure = None

    def fail(self, description):
        self.failure = self.failure or description

    def sends(self, text):
        with self.lock:
            self.floors[text] = self.highest_acked

    def acknowledge(self, text, lsn):
        with self.lock:
            now = time.monotonic()
            self.longest_gap, self.last_ack_at = max(self.longest_gap, now - self.last_ack_at), now
            self.acknowledged += 1
            self.highest_acked = max(self.highest_acked, lsn)
            if lsn > self.newest:
                if self.unread_acks.setdefault(lsn, text) != text:
                    self.fail(f"LSN {lsn} was assigned to both {text} and {self.unread_acks[lsn]}")
            elif self.records.get(lsn) != text:
                self.fail(f"{text} was acknowledged at LSN {lsn}, but the log has {self.records.get(lsn)}")

    def read(self, lsn, text):
        with self.lock:
            if lsn <= self.newest:
                if self.records.get(lsn, text) != text:
                    self.fail(f"two readers differ at {lsn}: {text} and {self.records[lsn]}")
                return
            if lsn != self.newest + 1:
                self.fail(f"{lsn} comes after {self.newest}")
            self.newest = lsn
            self.records[lsn] = text
            self.records.pop(lsn - self.WINDOW, None)
            if self.unread_acks.pop(lsn, text) != text:
                self.fail(f"LSN {lsn} has {text}, but was acknowledged for another record")
            producer, _, number = text.rpartition("-")
            if not producer or text.startswith("{"):
                return  # a key-value command; these are checked for linearizability instead
            if lsn <= self.floors.pop(text, 0):
                self.fail(f"{text} at LSN {lsn} precedes a record that was acknowledged before {text} was sent")
            if int(number) <= self.last[producer] or (producer[0] == "j" and int(number) != self.last[producer] + 1):
                self.fail(f"{producer}: {number} comes after {self.last[producer]}")
            self.last[producer] = int(number)


class Worker(threading.Thread):
    """Runs raftctl processes one after another until it is stopped. A fault may terminate a process at any time."""

    REST = 0.05  # seconds between sessions

    def __init__(self, world, name):
        super().__init__(daemon=True)
        self.world, self.oracle, self.name_ = world, world.oracle, name
        self.process, self.done = None, 0
        self.stopping = threading.Event()

    def run(self):
        try:
            while not self.stopping.is_set() and not self.oracle.failure:
                self.session()
                self.stopping.wait(self.REST)
        except Exception as error:  # reported by the test's main thread
            self.oracle.fail(f"{self.name_}: {error!r}")

    def open(self, *words):
        self.process = subprocess.Popen(["raftctl", *words], cwd=self.world.dir, env=ENVIRONMENT, text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        return self.process

    def close(self, allowed, output=""):
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.close()
        output += self.process.stderr.read()
        self.process.stdout.close()
        self.process.stderr.close()
        code = self.process.wait(TIMEOUT)
        if code not in allowed | {-signal.SIGKILL, -signal.SIGINT}:
            self.oracle.fail(f"{self.name_} exited with code {code}: {output[-500:]}")
        return code

    def kill_process(self):
        with contextlib.suppress(ProcessLookupError, AttributeError):
            self.process.kill()

    def finish(self):
        self.stopping.set()
        self.join(2 * TIMEOUT)
        if self.is_alive():
            raise AssertionError(f"{self.name_} did not stop")


class Producer(Worker):
    """Appends `NAME-1`, `NAME-2` and so on. A record with an unknown outcome is never resent."""

    IN_FLIGHT_MAX = 4
    PAUSE = 0.1  # seconds per record, so that several worlds fit on one machine
    sent = newest_acknowledged = 0  # record numbers

    def run(self):
        super().run()
        self.world.availability.end_wait(self.name_)

    def session(self):
        process, unanswered = self.open("append", "-q"), collections.deque()
        with contextlib.suppress(BrokenPipeError):
            while not self.stopping.is_set():
                count = random.randint(1, self.IN_FLIGHT_MAX)
                self.world.availability.begin_wait(self.name_)
                for _ in range(count):
                    self.sent += 1
                    unanswered.append(f"{self.name_}-{self.sent}")
                    self.oracle.sends(unanswered[-1])
                    process.stdin.write(unanswered[-1] + "\n")
                process.stdin.flush()
                while unanswered and (line := process.stdout.readline()):
                    self.handle_line(unanswered.popleft(), line)
                if unanswered:
                    break
                self.world.availability.end_wait(self.name_)
                self.stopping.wait(count * self.PAUSE)
        with contextlib.suppress(BrokenPipeError):
            process.stdin.close()
        for line in process.stdout:
            self.handle_line(unanswered.popleft(), line)
        self.close({0, 3, 4, 5})

    def handle_line(self, text, line):
        if line.endswith("\n"):  # an incomplete line means that the process was killed
            self.oracle.acknowledge(text, int(line))
            self.newest_acknowledged = int(text.rpartition("-")[2])
            self.done += 1


class Job(Worker):
    """Reruns `append --producer NAME --resume` with the same input until it succeeds. Each record must appear once."""

    RECORDS = 200
    REST = 1

    def session(self):
        self.number = getattr(self, "number", 0) + 1
        name = f"j{self.name_}.{self.number}"
        lines = "".join(f"{name}-{number}\n" for number in range(1, self.RECORDS + 1))
        code = None
        while code != 0 and not self.oracle.failure:
            self.open("append", "-q", "--producer", name, "--resume", "--batch", "7")
            with contextlib.suppress(BrokenPipeError):
                self.process.stdin.write(lines)
                self.process.stdin.close()
            self.process.stdout.read()
            code = self.close({0, 3, 4, 5})
        self.done += 1
        self.world.jobs[name] = self.RECORDS


class Reader(Worker):
    """Follows the log and stores its progress in a cursor, from which it resumes whenever raftctl exits."""

    SAVE_INTERVAL = 1.0  # seconds

    def __init__(self, world, name):
        super().__init__(world, name)
        self.next = 1
        world.run("cursor", "set", name, 1, "--hold")

    def session(self):
        process, first, output = self.open("tail", "-f", "--cursor", self.name_, "-o", "jsonl"), True, ""
        save_at = time.monotonic() + self.SAVE_INTERVAL
        for line in process.stdout:
            if not line.endswith("\n"):
                break
            record = json.loads(line)
            if "error" in record:
                output = line  # raftctl exits after printing an error
                continue
            if "lsn" not in record:
                self.oracle.fail(f"{self.name_} read an unexpected line: {line}")
                break
            lsn = record["lsn"]
            if lsn > self.next or (lsn < self.next and not first and lsn != before + 1):
                self.oracle.fail(f"{self.name_} read LSN {lsn}, expected {self.next}")
            first, before = False, lsn
            self.next = max(self.next, lsn + 1)
            self.oracle.read(lsn, record["data"])
            self.done += 1
            if time.monotonic() >= save_at:  # A save may fail during a fault. A later one makes up for it.
                raftctl("cursor", "set", self.name_, lsn + 1, "--hold", "--yes", "--timeout", "1s", cwd=self.world.dir,
                        check=False)
                save_at = time.monotonic() + self.SAVE_INTERVAL
        self.close({0, 3, 4}, output)


def check_backup(world):
    """Saves a backup, restores it as a new cluster, and checks that it has every record acknowledged so far."""
    acked_lsn = world.oracle.highest_acked
    backup, copy = world.work / "backup.tar", world.work / "copy"
    world.run("snapshot", "save", backup, "--force", timeout=2 * TIMEOUT)
    world.run("snapshot", "verify", backup)
    raftctl("snapshot", "restore", backup, copy, "--nodes", 1, "--base-port", 7301, "--yes", timeout=2 * TIMEOUT)
    try:
        raftctl("tls", "init", cwd=copy)
        raftctl("start", "--wait", "leader", cwd=copy, timeout=2 * TIMEOUT)
        shown = raftctl("tail", "-n", 1000, "-o", "jsonl", cwd=copy).stdout.splitlines()
        for record in map(json.loads, shown):
            if world.oracle.records.get(record["lsn"], record["data"]) != record["data"]:
                raise AssertionError(f"the backup differs at LSN {record['lsn']}")
        if not shown or json.loads(shown[-1])["lsn"] < acked_lsn:
            raise AssertionError(f"the backup ends with {shown[-1:]}, but LSN {acked_lsn} was acknowledged earlier")
    finally:
        raftctl("stop", cwd=copy, check=False)
        shutil.rmtree(copy, ignore_errors=True)
