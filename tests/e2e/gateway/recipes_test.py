"""Runs the programs of docs/recipes/ through a leader kill, a SIGKILL and a second instance, and checks their
invariants. The cases share one cluster, and apply the retention rules that the pages give.

A proxy holds back one append of the program, so each fault happens at the worst moment instead of at a random one."""

import ast
import contextlib
import http.client
import itertools
import json
import queue
import re
import shlex
import signal
import socket
import subprocess
import sys
import threading
import unittest

from client.python import raftd
from tests.e2e.storage.erasure_test import search, secret
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, until
from tests.harness.helpers import append_with_large_header
from tests.harness.lossy_proxy import Forwarder, LossyProxy
from tests.harness.tiers import long_tier

# Runs a Python program with a client that waits as long as the test does, because the test holds its requests back.
# If the first argument is not 0, the program is killed just before the SQL statement with that number. The second
# argument is the client's timeout.
LAUNCHER = """
import functools, itertools, os, raftd, runpy, signal, sqlite3, sys
fatal, numbers, real_connect = int(sys.argv[1]), itertools.count(1), sqlite3.connect

def trace(_):
    if next(numbers) == fatal:
        os.kill(os.getpid(), signal.SIGKILL)

def connect(*arguments, **options):
    database = real_connect(*arguments, **options)
    database.set_trace_callback(trace)
    return database

raftd.Log, sqlite3.connect = functools.partial(raftd.Log, timeout=int(sys.argv[2])), connect
sys.argv = sys.argv[3:]
runpy.run_path(sys.argv[0])
"""


class AppendHolder(Forwarder):
    """Until `resume` is set, hands each append to the test instead of forwarding it, and never responds to it."""

    forwarded_headers = (*Forwarder.forwarded_headers, "Raftd-")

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


class ReadProxy(LossyProxy):
    """Records the paths of reads, and can disconnect its clients."""

    class Handler(Forwarder):
        forwarded_headers = (*Forwarder.forwarded_headers, "Raftd-")

        def do_GET(self):
            self.server.reads.append((self.path, self.connection))
            self.forward()

    def __init__(self, gateway):
        super().__init__(gateway)
        self.RequestHandlerClass = self.Handler
        self.reads = []

    def handle_error(self, *_):
        """Ignores the failures that disconnect() causes."""

    def count_rereads(self):
        return sum("from=first" in path for path, _ in self.reads)

    def disconnect(self):
        self.loses = "request"
        for _, connection in self.reads:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


def collect_lines(stream):
    """Returns a list to which a thread appends the lines of `stream`."""
    def collect():
        with contextlib.suppress(ValueError):  # The test has closed the stream.
            for line in stream:
                lines.append(line)

    lines = []
    threading.Thread(target=collect, daemon=True).start()
    return lines


class Recipes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(3))
        cls.log = cls.enterClassContext(raftd.Log(cls.cluster.url(), timeout=TIMEOUT))
        for page in ROOT.glob("docs/recipes/*.md"):
            for command in re.findall(r"^\$ raftctl (retention set .*)", page.read_text(encoding="utf-8"), re.M):
                cls.cluster.run(*shlex.split(command))
        cls.cluster.run("topic", "create", "accounts", "orders")

    def start(self, command, url=None, fatal_statement=0, timeout=TIMEOUT):
        """Starts `command`, which is the name of an example followed by its arguments after the URL."""
        program, *arguments = shlex.split(command)
        python = [sys.executable, "-B", "-c", LAUNCHER, str(fatal_statement), str(timeout)]
        variables = {**ENVIRONMENT, "PYTHONPATH": str(ROOT / "client/python"), "no_proxy": "127.0.0.1"}
        process = self.enterContext(subprocess.Popen(
            [*python, ROOT / "examples" / program, url or self.cluster.url(), *arguments], cwd=self.cluster.work,
            env=variables, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE, stdin=subprocess.PIPE))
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

    def reset_prices(self, tombstone_age=None):
        if self.log.topic("prices"):
            self.log.delete_topic("prices")
        self.log.set_retention_rule("prices", compact=True, tombstone_age=tombstone_age)

    def write_prices(self, **prices):
        """Appends one batch, in which None is a tombstone."""
        self.log.append([raftd.NewRecord(value or "", key, is_tombstone=not value) for key, value in prices.items()],
                        topic="prices")

    def start_watch(self, proxy):
        """Returns a function that waits for a table and checks it, and the lines of the program's standard error."""
        process = self.start("newest_values.py watch", proxy.url, timeout=2)
        tables, errors = collect_lines(process.stdout), collect_lines(process.stderr)

        def expect(**prices):
            """Each step of a test is one change, so the next table that is printed must already be right."""
            until(lambda: tables or process.poll() is not None, f"the table {prices}")
            self.assertTrue(tables, errors)
            table = ast.literal_eval(tables.pop(0))
            self.assertEqual({key.decode(): value.decode() for key, value in table.items()}, prices)

        return expect, errors

    def test_orders(self):
        change, report = "event_sourcing.py change", "event_sourcing.py report report.db"
        self.crash(f"{change} 1 placed")
        self.run_example(f"{change} 1 placed")
        self.run_through_leader_kill(f"{change} 1 paid")
        self.race(f"{change} 1 shipped", f"{change} 1 canceled", "the version of key")
        self.finish(self.start(f"{change} 1 shipped"), "Refused: the version of key")
        self.finish(self.start(f"{change} 2 shipped"), "is new, so it cannot be shipped")
        self.run_example(f"{change} 1 paid")
        self.assertEqual(self.read("orders"), ["placed", "paid", "canceled"])

        for order in range(2, 12):
            self.log.append([raftd.NewRecord(event, str(order)) for event in ("placed", "paid", "shipped")],
                            topic="orders")
        self.trim_log()
        for statement in range(11, 15):  # Each run dies at another of a transaction's four statements.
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
        for terms in ("ann bob 31", "ann eve 30", "bob ann 30", "bank eve 30"):
            self.finish(self.start(f"{transfer} t2 {terms}"), "already used for different records")
        self.race(f"{transfer} t3 ann bob 40", f"{transfer} t4 ann eve 40", "insufficient funds")
        self.run_example(f"{transfer} t4 ann eve 40")  # although the account no longer covers it
        self.assertEqual(json.loads(self.run_example("ledger.py balances")),
                         {"ann": 30, "bank": -100, "bob": 30, "eve": 40})

    def test_processor(self):
        def add_input():
            self.log.append([f"word{next(numbers)}" for _ in range(3)], topic="quiet")

        command, numbers = "processor.py quiet loud", itertools.count()
        self.log.set_retention_rule("quiet", "1d")
        self.log.set_retention_rule("loud", "1d")
        add_input()
        self.crash(command)
        self.run_through_leader_kill(command)

        # The append of a killed processor arrives after its successor has done the same work.
        add_input()
        with self.held_append(command) as (process, delayed):
            process.kill()
            process.wait()
            self.run_example(command)
            self.assertEqual(delayed.deliver(), 412)

        # Only the newest progress remains.
        add_input()
        self.trim_log()
        self.log.erase(wait=True)
        self.assertEqual(self.read("loud.progress"), ["7"])
        self.race(command, command, "another processor")
        self.run_example(command)
        self.assertEqual(self.read("loud"), [f"WORD{number}" for number in range(9)])

    def test_newest_values(self):
        def look_up(*keys):
            print(*keys, sep="\n", file=reader.stdin, flush=True)
            return [reader.stdout.readline().strip() for _ in keys]

        self.reset_prices()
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

        self.run_example("newest_values.py delete cake")
        self.log.erase(wait=True)
        self.assertEqual(look_up("tea", "cake"), ["3", "(none)"])

        self.cluster.run("trim", "--yes", "--topic", "prices", "--before", 2)
        reader = self.start("newest_values.py look-up")
        self.assertEqual(look_up("tea"), ["3"])

        self.reset_prices()
        self.write_prices(**dict.fromkeys("abcdefghijklm", "1"))
        self.assertEqual(look_up("tea", "a"), ["(none)", "1"])

    @long_tier
    def test_watch_continues_through_compaction_and_a_leader_change(self):
        self.reset_prices()
        proxy = self.enterContext(ReadProxy(self.cluster.url()))
        expect, _ = self.start_watch(proxy)
        expect()
        self.write_prices(tea="1", cake="5")
        expect(tea="1", cake="5")
        rereads = proxy.count_rereads()

        # The watcher's next position is compacted away while it is disconnected, but the tombstone stays.
        proxy.disconnect()
        self.write_prices(tea="2", cake=None)
        self.write_prices(tea="3")
        self.log.erase(wait=True)
        self.assertEqual([record.position for record in self.log.tail(topic="prices")], [4, 5])
        proxy.loses = ""
        expect(tea="3")

        with self.leader_killed():
            self.write_prices(jam="7")
            expect(tea="3", jam="7")
        self.assertEqual(proxy.count_rereads(), rereads)

        # The new topic is longer than the old one, so only its ID tells them apart.
        proxy.disconnect()
        self.reset_prices()
        self.write_prices(**dict.fromkeys("abcdefgh", "1"))
        proxy.loses = ""
        expect(**dict.fromkeys("abcdefgh", "1"))

        proxy.disconnect()
        self.write_prices(a="2", b="2")
        self.log.trim(10, topic="prices")
        proxy.loses = ""
        expect(b="2")

    @long_tier
    def test_newest_values_refuses_a_rule_that_removes_tombstones(self):
        self.reset_prices(tombstone_age="1d")
        self.write_prices(tea="1")
        self.finish(self.start("newest_values.py watch"), "must keep its tombstones")

    def test_dead_letters(self):
        # The handler notes each attempt. `flaky` succeeds at its third attempt, and `crash` kills the handler.
        handler = ("job=$(head -c 5); echo $job >>attempts; case $job in crash) kill -KILL $$;; bad*) exit 1;; "
                   "flaky) [ $(grep -c flaky attempts) -ge 3 ];; esac")
        command, attempts = f"dead_letters.py jobs sh -c '{handler}'", self.cluster.work / "attempts"

        def read_failed():
            return [(record.data, record.key, {name: value for name, value in record.headers if "reason" not in name})
                    for record in self.log.tail(topic="jobs.failed")]

        self.log.append("one", "flaky", raftd.NewRecord("crash", "k", {"h": "v"}), "four", topic="jobs")
        self.run_through_leader_kill(command)
        self.assertEqual(attempts.read_text().split(), ["one", *["flaky"] * 3, *["crash"] * 3, "four"])
        self.assertEqual(read_failed(), [(b"crash", b"k", {"h": b"v", "failed-position": b"3"})])
        self.assertIn(b"SIGKILL", dict(self.log.get(1, topic="jobs.failed").headers)["failed-reason"])

        # A handler that cannot start is not the record's fault, and a crash before the copy must not lose the record.
        self.log.append("bad", topic="jobs")
        self.finish(self.start("dead_letters.py jobs no-such-handler"), "FileNotFoundError")
        with self.held_append(command) as (process, _):
            process.kill()
            process.wait()
        self.assertEqual(self.log.cursor("worker", topic="jobs"), 5)

        # The extra headers do not fit into the first record, and the gateway omits the headers of the second.
        self.log.append("bad", headers={"large": "x" * 65500}, topic="jobs")
        append_with_large_header(self.cluster, "jobs", b"bad")
        self.run_example(command)
        self.assertEqual(read_failed()[1:], [(b"bad", None, {"failed-position": b"5"}),
                                             (b"", None, {"failed-position": b"6", "failed-copy": b"omitted"}),
                                             (b"", None, {"failed-position": b"7", "failed-copy": b"omitted"})])
        self.assertEqual(self.log.cursor("worker", topic="jobs"), 8)

        # A pattern would also match the dead letters, and set each of them aside again.
        self.finish(self.start("dead_letters.py 'jobs*' true"), "not a pattern")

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


if __name__ == "__main__":
    main()
