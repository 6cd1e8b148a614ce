"""Runs the programs of docs/recipes/ through a leader kill, a SIGKILL and a second instance, and checks their
invariants. The cases share one cluster, and apply the retention rules that the pages give.

A proxy holds back one append of the program, so each fault happens at the worst moment instead of at a random one."""

import contextlib
import http.client
import json
import queue
import re
import shlex
import signal
import subprocess
import sys
import unittest

from client.python import raftd
from tests.e2e.storage.erasure_test import search, secret
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, until
from tests.harness.lossy_proxy import Forwarder, LossyProxy
from tests.harness.tiers import long_tier

# Runs a Python program with a client that waits as long as the test does, because the test holds its requests back.
# If the first argument is not 0, the program is killed just before the SQL statement with that number.
LAUNCHER = f"""
import functools, itertools, os, raftd, runpy, signal, sqlite3, sys
fatal, numbers, real_connect = int(sys.argv[1]), itertools.count(1), sqlite3.connect

def trace(_):
    if next(numbers) == fatal:
        os.kill(os.getpid(), signal.SIGKILL)

def connect(*arguments, **options):
    database = real_connect(*arguments, **options)
    database.set_trace_callback(trace)
    return database

raftd.Log, sqlite3.connect = functools.partial(raftd.Log, timeout={TIMEOUT}), connect
sys.argv = sys.argv[2:]
runpy.run_path(sys.argv[0])
"""


class AppendHolder(Forwarder):
    """Until `resume` is set, hands each append to the test instead of forwarding it, and never responds to it."""

    def do_POST(self):
        if not self.path.startswith("/v1/records") or self.server.resume.is_set():
            self.forward()
            return
        self.body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.held.put(self)
        self.server.resume.wait(TIMEOUT)

    def deliver(self):
        """Sends the held append until the response is definite, and returns its status."""
        def attempt():
            with contextlib.closing(http.client.HTTPConnection(self.server.gateway, timeout=TIMEOUT)) as connection:
                connection.request("POST", self.path, self.body)
                status = connection.getresponse().status
            return status if status < 500 else None

        return until(attempt, "a definite response to the held append")


@long_tier
class Recipes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(3))
        cls.log = cls.enterClassContext(raftd.Log(cls.cluster.url(), timeout=TIMEOUT))
        for page in ROOT.glob("docs/recipes/*.md"):
            for command in re.findall(r"^\$ raftctl (retention set .*)", page.read_text(encoding="utf-8"), re.M):
                cls.cluster.run(*shlex.split(command))

    def start(self, command, url=None, stdin=None, fatal_statement=0):
        """Starts `command`, which is the name of an example followed by its arguments after the URL."""
        program, *arguments = command.split()
        python = [sys.executable, "-B", "-c", LAUNCHER, str(fatal_statement)]
        interpreter = ["sh"] if program.endswith(".sh") else python
        variables = {**ENVIRONMENT, "PYTHONPATH": str(ROOT / "client/python"), "no_proxy": "127.0.0.1"}
        process = self.enterContext(subprocess.Popen(
            [*interpreter, ROOT / "examples" / program, url or self.cluster.url(), *arguments], cwd=self.cluster.work,
            env=variables, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            stdin=self.enterContext(stdin.open()) if stdin else subprocess.PIPE))
        self.addCleanup(process.kill)
        return process

    def finish(self, process, error=None):
        """Returns the output of `process`, which must succeed, or else fail with the message `error` if that is set."""
        output, errors = process.communicate(timeout=TIMEOUT)
        self.assertEqual(process.returncode, 1 if error else 0, errors)
        self.assertIn(error or "", errors)
        return output

    def run_example(self, command, **options):
        return self.finish(self.start(command, **options))

    @contextlib.contextmanager
    def held_append(self, command, **options):
        """Yields a process and its first append. Afterward the process loses that request's connection."""
        proxy = self.enterContext(LossyProxy(self.cluster.url()))
        proxy.RequestHandlerClass, proxy.held = AppendHolder, queue.Queue()
        process = self.start(command, proxy.url, **options)
        yield process, proxy.held.get(timeout=TIMEOUT)
        proxy.resume.set()

    @contextlib.contextmanager
    def leader_killed(self):
        leader = self.cluster.wait_leader()
        self.cluster.kill(leader)
        yield
        self.cluster.run("start", leader)

    def run_through_leader_kill(self, command, **options):
        """Kills the leader after the first append is committed, and loses the response."""
        with self.held_append(command, **options) as (process, append):
            self.assertEqual(append.deliver(), 200)
            with self.leader_killed():
                append.server.resume.set()
                self.finish(process)

    def crash(self, command, **options):
        """Kills the program after its first append is committed."""
        with self.held_append(command, **options) as (process, append):
            self.assertEqual(append.deliver(), 200)
            process.kill()
            process.wait()

    def race(self, command, rival, error=None, **options):
        """Runs `rival` between the decision of `command` and its first append."""
        with self.held_append(command, **options) as (process, _):
            self.run_example(rival, **options)
        self.finish(process, error)

    def read(self, topic):
        return [record.data.decode() for record in self.log.tail(topic=topic)]

    def trim_log(self):
        """Deletes all records that no rule keeps, as a default retention policy would."""
        self.log.trim("end")

    def test_orders(self):
        change, report = "event_sourcing.py change", "event_sourcing.py report report.db"
        self.crash(f"{change} 1 placed")
        self.run_example(f"{change} 1 placed")
        self.run_through_leader_kill(f"{change} 1 paid")
        self.race(f"{change} 1 shipped", f"{change} 1 canceled", "is canceled, so it cannot be shipped")
        self.assertEqual(self.read("order/1"), ["placed", "paid", "canceled"])

        for order in range(2, 12):
            self.log.append("placed", "paid", "shipped", topic=f"order/{order}")
        self.trim_log()
        for statement in range(8, 12):  # Each run dies at another of a transaction's four statements.
            process = self.start(report, fatal_statement=statement)
            self.assertEqual(process.wait(TIMEOUT), -signal.SIGKILL)
        processes = [self.start(report) for _ in range(2)]
        with self.leader_killed():
            self.assertEqual(list(map(self.finish, processes)), ["canceled 1\npaid 11\nplaced 11\nshipped 10\n"] * 2)

    def test_ledger(self):
        transfer = "ledger.py transfer"
        self.run_through_leader_kill(f"{transfer} t1 bank ann 100")
        self.crash(f"{transfer} t2 ann bob 30")
        self.assertEqual(json.loads(self.run_example("ledger.py balances")), {"ann": 70, "bank": -100, "bob": 30})
        self.trim_log()
        self.run_example(f"{transfer} t2 ann bob 30")
        self.race(f"{transfer} t3 ann bob 40", f"{transfer} t4 ann eve 40", "insufficient funds")
        self.assertEqual(json.loads(self.run_example("ledger.py balances")),
                         {"ann": 30, "bank": -100, "bob": 30, "eve": 40})

    def test_outbox(self):
        transfer, relay = "outbox.py transfer", "outbox.py relay"
        self.crash(f"{transfer} t1 bank ann 100")
        self.run_example(f"{transfer} t1 bank ann 100")
        self.crash(relay)
        self.run_example(f"{transfer} t2 ann bob 30")
        self.trim_log()
        self.run_through_leader_kill(relay)
        self.race(f"{transfer} t3 ann bob 40", f"{transfer} t4 ann eve 40", "insufficient funds")
        self.finish(self.start(f"{transfer} t5 ann no//topic 1"), "cannot create topic")
        with self.held_append(relay) as (process, _):
            self.run_example(relay)
        process.wait(TIMEOUT)  # The slower relay may fail, because the other one has moved the cursor.
        self.assertEqual(json.loads(self.run_example("outbox.py balances")),
                         {"ann": 30, "bank": -100, "bob": 30, "eve": 40})

    def test_newest_values(self):
        def look_up(*keys):
            print(*keys, sep="\n", file=reader.stdin, flush=True)
            return [reader.stdout.readline().strip() for _ in keys]

        def is_tombstone_gone():
            self.cluster.run("trim", "--erase", "--timeout", f"{TIMEOUT}s")
            return not any(record.is_tombstone for record in self.log.tail(topic="prices"))

        reader = self.start("newest_values.py look-up")
        self.run_example("newest_values.py set tea 1")
        self.assertEqual(look_up("tea", "cake"), ["1", "(none)"])
        self.run_through_leader_kill("newest_values.py set cake 5")
        with self.held_append("newest_values.py set tea 2") as (process, delayed):
            process.kill()
            process.wait()
            self.run_example("newest_values.py set tea 3")
            delayed.deliver()
        self.trim_log()
        self.assertEqual(look_up("tea", "cake"), ["3", "5"])

        self.log.set_retention_rule("prices", compact=True, tombstone_age="1s")
        self.run_example("newest_values.py delete cake")
        self.run_example("newest_values.py set tea 3")  # A topic keeps its last record, even if that is a tombstone.
        until(is_tombstone_gone, "compaction removes the tombstone")
        self.assertEqual(look_up("tea", "cake"), ["3", "(none)"])

        self.cluster.run("trim", "--yes", "--topic", "prices", "--before", 2)
        reader = self.start("newest_values.py look-up")
        self.assertEqual(look_up("tea"), ["3"])

    def test_retention(self):
        def files_with(text):
            return [search(self.cluster, name, text) for name in self.cluster.names]

        erased, kept = secret("erased"), secret("kept")
        for customer in (17, 18):
            self.run_example(f"audit_log.py register {customer}")
        self.run_through_leader_kill(f"audit_log.py store 17 {erased}")
        self.run_example(f"audit_log.py store 18 {kept}")
        until(lambda: all(files_with(erased)), "every member has the data")
        self.crash("audit_log.py erase 17")
        self.race(f"audit_log.py store 17 {erased}", "audit_log.py erase 17", "was deleted")
        self.run_example("audit_log.py erase 17")
        self.assertEqual(files_with(erased), [[], [], []])

        self.assertEqual(self.log.topic("debug").policy.age_ms, 3600 * 1000)
        self.trim_log()
        self.assertEqual(self.read("customer/18"), [kept])
        self.assertEqual(sorted(self.read("audit")),
                         ["erase 17"] * 3 + ["register 17", "register 18", "store 17", "store 17", "store 18"])

    def test_retry(self):
        lines = ["one", "@two  \\n %s", "", "-four", "five", "six", "no newline"]
        command, file = "append_lines.sh import", self.cluster.work / "input.txt"
        first_lsn = self.log.retention().last_lsn + 1
        file.write_text("\n".join(lines[:2]) + "\n")
        self.run_through_leader_kill(command, stdin=file)
        file.write_text("\n".join(lines[:4]) + "\n")
        self.crash(command, stdin=file)
        file.write_text("\n".join(lines))
        self.race(command, command, '"fenced"', stdin=file)
        self.assertEqual(self.run_example(command, stdin=file), "appended 0 of 7 lines\n")
        self.assertEqual([record.data.decode() for record in self.log.tail(first_lsn)], lines)
        file.write_text("one\n")
        self.finish(self.start(command, stdin=file), "the input has 1 lines")


if __name__ == "__main__":
    main()
