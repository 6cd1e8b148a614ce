"""Runs pairs of raftctl and Python processes that share a producer name, behind proxies that drop and delay requests
and responses (P3). Half of the pairs have equal input, in which a client could mistake its rival's record for its own.

RAFTD_TRIALS="FIRST COUNT" selects the trials. A trial's number determines its steps, but not their timing."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import subprocess
import sys
import time
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, until
from tests.harness.message_proxy import FAULTS, MessageProxy
from tests.harness.tiers import long_tier

CONCURRENT_TRIALS = 6
SHORT_TIMEOUT_S = 0.4
CLIENT_PORT, HTTP_PORT = BASE_PORT + 100, BASE_PORT + 200
PYTHON_WRITER = pathlib.Path(__file__).with_name("shared_name_writer.py")


class Writer:
    """One process with its own proxy. After finish(), `lsns` has every record that it was told is committed."""

    def __init__(self, trial, stack, timeout_s):
        self.trial, self.is_python = trial, trial.random.random() < 0.5
        self.proxy = stack.enter_context(MessageProxy(HTTP_PORT if self.is_python else CLIENT_PORT, self.is_python,
                                                      random.Random(trial.random.random()), SHORT_TIMEOUT_S))
        self.input, self.output, self.lsns = [], [], []
        self.unresolved = 0  # the records that a raftctl has left to the next --resume
        self._stack, self._timeout_s, self._process = stack, timeout_s, None

    def start(self, lines):
        """Starts the process, and waits until it has printed its first outcome or has exited."""
        name, address = self.trial.name, self.proxy.address
        if self.is_python:
            command = [sys.executable, "-S", PYTHON_WRITER, "http://" + address, name, str(self._timeout_s)]
        else:
            command = ["raftctl", "append", "--endpoint", address, "--producer", name, "--batch", "1",
                       "--timeout", f"{round(self._timeout_s * 1000)}ms"]

        # Compiling the client would take most of a process's time, so its bytecode is cached outside the tree.
        work = self.trial.cluster.work
        environment = {**ENVIRONMENT, "PYTHONPATH": str(ROOT / "client/python"), "PYTHONDONTWRITEBYTECODE": "",
                       "PYTHONPYCACHEPREFIX": str(work / "bytecode")}
        self._process = self._stack.enter_context(subprocess.Popen(
            command + ["--resume"] * self.trial.resumes, cwd=work, env=environment, bufsize=0,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self._stack.callback(self._process.kill)
        self.send(lines)
        self.output += self._process.stdout.readline().decode().split()

    def send(self, lines):
        self.input += lines
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write("".join(line + "\n" for line in lines).encode())

    def is_running(self):
        return self._process.poll() is None

    def finish(self):
        output, errors = (text.decode() for text in self._process.communicate(timeout=TIMEOUT))
        code = self._process.returncode
        assert code in ((0,) if self.is_python else (0, 3, 4, 5, 7)), f"{self.trial.name}: exit code {code}: {errors}"
        self.output += output.split() + {5: ["unknown_outcome"], 7: ["fenced"]}.get(code, [])
        self.lsns = [int(word) for word in self.output if word.isdigit()]

        if code == 5 and self.trial.resumes:
            self.unresolved = int(re.search(r"the outcome of (\d+) record", errors)[1])
        elif code == 5:
            hint = re.search(r"--resolve (\S+)", errors)
            assert hint, errors
            found = json.loads(self.trial.cluster.run("append", "--resolve", hint[1], "-o", "json", check=False).stdout)
            for batch in found.get("batches", [found]):
                self.output.append(batch["outcome"])
                self.lsns += [batch["lsn"]] * (batch["outcome"] == "committed")


class Trial:
    """An older writer has an outage, during which a newer one takes the name."""

    def __init__(self, cluster, number):
        self.cluster, self.name, self.random = cluster, f"job{number}", random.Random(number)
        self.has_equal_input, self.resumes = number % 2 == 0, number % 6 == 0
        self.writers = []

    def lines(self, author, first, end):
        return [f"{self.name} {'any' if self.has_equal_input else author} {line}" for line in range(first, end)]

    def add_writer(self, stack, timeout_s):
        self.writers.append(Writer(self, stack, timeout_s))
        return self.writers[-1]

    def run(self):
        # For a name without records, raftctl's hint is --resume instead of --resolve.
        if not self.resumes:
            self.cluster.run("append", "--producer", self.name, "earlier")

        with contextlib.ExitStack() as stack:
            older, newer = (self.add_writer(stack, self.random.choice((SHORT_TIMEOUT_S, 10))) for _ in range(2))
            lost, chance = self.random.randint(1, 3), self.random.choice((0, 0.15, 0.3))
            older.start(self.lines("older", 0, 1))

            # A long outage makes a writer with a short timeout give up on its batch, and lose reopens too.
            older.proxy.begin_outage(self.random.choice(FAULTS))
            older.send(self.lines("older", 1, 1 + lost))
            until(lambda: older.proxy.intercepted.wait(0.2) or not older.is_running(), "a request meets the outage")
            time.sleep(self.random.choice((0, 0, 2 * SHORT_TIMEOUT_S)))

            # The older writer's retries either race with the takeover, or follow it.
            older.proxy.chance = newer.proxy.chance = chance
            if self.random.random() < 0.3:
                older.proxy.heal()
            newer.start(self.lines("newer", 0 if self.resumes else 1, 2 + lost))
            older.proxy.heal()

            # Neither the older writer's next appends nor its questions may disturb the newer one.
            older.send(self.lines("older", 1 + lost, 3 + lost))
            older.finish()
            newer.send(self.lines("newer", 2 + lost, 4 + lost))
            newer.finish()

            if self.resumes:
                last = self.add_writer(stack, TIMEOUT)
                last.start(self.lines("last", 0, 5 + lost))
                last.finish()
        return self

    def find_violation(self, records):
        """`records` has this trial's texts by LSN."""
        owners = {}
        for writer in self.writers:
            for lsn in writer.lsns:
                if owners.setdefault(lsn, writer) is not writer or writer.lsns.count(lsn) > 1:
                    return f"LSN {lsn} was acknowledged twice"
            sent = iter(writer.input)
            if not all(records.get(lsn) in sent for lsn in sorted(writer.lsns)):
                return "a writer was acknowledged for a record that it has not sent, or not in this order"

        turns = [writer for writer, _ in itertools.groupby(owners[lsn] for lsn in sorted(owners))]
        older, newer, *_ = self.writers
        if len(turns) != len(set(turns)):
            return "a writer has appended again after its successor"
        if "fenced" in newer.output and older.output[0].isdigit():
            return "the newer writer was fenced"
        if self.resumes and list(records.values()) != self.writers[-1].input:
            return "the log does not have the input exactly once"
        if any(word in ("forgotten", "pending") for writer in self.writers for word in writer.output):
            return "an outcome stays unknown"
        if len(records) - len(owners) > sum(writer.unresolved for writer in self.writers):
            return "a record was refused or aborted, but is in the log"
        return None


@long_tier
class SharedName(unittest.TestCase):
    def test_each_record_is_acknowledged_only_to_its_sender(self):
        first, count = map(int, os.environ.get("RAFTD_TRIALS", "0 24").split())
        with Cluster(1) as cluster, concurrent.futures.ThreadPoolExecutor(CONCURRENT_TRIALS) as threads:
            trials = list(threads.map(lambda number: Trial(cluster, number).run(), range(first, first + count)))
            records = collections.defaultdict(dict)
            for lsn, text in cluster.records("n1"):
                records[text.split()[0]][lsn] = text

        outcomes = collections.Counter(word for trial in trials for writer in trial.writers for word in writer.output
                                       if not word.isdigit())
        print(f"{count} trials, {sum(map(len, records.values()))} records, {dict(outcomes)}", file=sys.stderr)

        violations = []
        for trial in trials:
            if violation := trial.find_violation(records[trial.name]):
                outputs = [("python" if each.is_python else "raftctl", each.output) for each in trial.writers]
                violations.append(f"{trial.name}: {violation}: {outputs}; the log has {records[trial.name]}")
        if violations:
            self.fail("\n".join(violations))


if __name__ == "__main__":
    main()
