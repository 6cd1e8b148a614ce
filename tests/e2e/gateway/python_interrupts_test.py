"""Interrupts every blocking call of Log and AsyncLog at each of its requests, in every way, and uses the client again.
Without this test, a call could outlast Ctrl-C, hang in a forked child, or leave a tail that looks complete.

A relay holds back one request. The clients' clock moves only when a test moves it, so no other timeout expires."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import itertools
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import traceback
import types
import unittest
import unittest.mock
import urllib.parse

from client.python import raftd
from tests.e2e.gateway.python_append_list_test import open_lanes
from tests.harness.cluster import ROOT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import long_tier

CALL_S = 10  # the clients' timeout
NUMBERS = itertools.count()


def make_unknown():
    unknown = raftd.Unknown("lost", producer=1, sequence=1)
    unknown.is_committed = True  # resolve() has to ask only for the LSN.
    return unknown


# The first word is the method. `it` has a `name`, which a topic with one record and its cursor have, and a new `lsn`.
CALLS = {
    "append": lambda log, it: log.append("x", topic=it.name),
    "append to two topics": lambda log, it: log.append(raftd.NewRecord("x", topic=it.name), raftd.NewRecord("y")),
    "checkpoints": lambda log, it: log.checkpoints(),
    "close": lambda log, it: log.close(),
    "consume": lambda log, it: log.consume("new", lambda _: None, follow=False, topic=it.name),
    "create_topic": lambda log, it: log.create_topic(it.name + "-new"),
    "cursor": lambda log, it: log.cursor("c", topic=it.name),
    "cursor_info": lambda log, it: log.cursor_info("c", topic=it.name),
    "cursors": lambda log, it: log.cursors(topic=it.name),
    "delete_checkpoint": lambda log, it: log.delete_checkpoint(it.store_checkpoint(), name="app"),
    "delete_cursor": lambda log, it: log.delete_cursor("c", topic=it.name),
    "delete_retention_rule": lambda log, it: log.delete_retention_rule(it.name),
    "delete_topic": lambda log, it: log.delete_topic(it.name),
    "describe_topic": lambda log, it: log.describe_topic(it.name),
    "erase": lambda log, it: log.erase(),
    "get": lambda log, it: log.get(it.lsn),
    "get_checkpoint": lambda log, it: log.get_checkpoint(name="app"),
    "load_checkpoint": lambda log, it: log.load_checkpoint(name="app"),
    "put_checkpoint": lambda log, it: log.put_checkpoint(it.lsn, "state", name="app"),
    "resolve": lambda log, it: log.resolve(make_unknown()),
    "resume": lambda log, it: log.resume(["warm"]),
    "resume_retention_rules": lambda log, it: log.resume_retention_rules(),
    "retention": lambda log, it: log.retention(),
    "set_cursor": lambda log, it: log.set_cursor("c", "end", topic=it.name),
    "set_retention": lambda log, it: log.set_retention(),
    "set_retention_rule": lambda log, it: log.set_retention_rule("rule", "forever"),
    "status": lambda log, it: log.status(),
    "tail": lambda log, it: it.read_first(log.tail(topic=it.name)),
    "tail of the last record": lambda log, it: it.read_first(log.tail(last=1, topic=it.name)),
    "tail that follows": lambda log, it: it.read_first(log.tail(it.lsn, follow=True, timeout=CALL_S)),
    "take_over": lambda log, it: log.take_over(),
    "topic": lambda log, it: log.topic(it.name),
    "topics": lambda log, it: log.topics(it.name),
    "trim": lambda log, it: log.trim(1, topic=it.name),
}
NEED_A_NAME = ("resume", "take_over")


def list_calls(kind):
    return [call for call in CALLS if hasattr(kind, call.split()[0])]


def attempt(action):
    """Returns the result of `action` or its exception."""
    try:
        return action()
    except (Exception, KeyboardInterrupt, asyncio.CancelledError) as error:
        return error


class Relay(contextlib.ExitStack):
    """Forwards connections to a gateway. A request for which holds(bytes) returns True waits in `held`."""

    def __init__(self, url):
        super().__init__()
        self.holds, self.held = lambda _: False, []
        self._gateway = urllib.parse.urlsplit(url)
        self._listener = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self.callback(self.release, False)
        self.callback(self._listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=self._accept, daemon=True).start()

    def release(self, is_forwarded):
        """Forwards the held requests, or else closes their connections."""
        while self.held:
            self.held.pop(0).decision.set_result(is_forwarded)

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                gateway = socket.create_connection((self._gateway.hostname, self._gateway.port))
                for ends in ((client, gateway), (gateway, client)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, target):
        with source, contextlib.suppress(OSError):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with contextlib.suppress(OSError):
                while (data := source.recv(1 << 16)) and self._admit(data):
                    target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)

    def _admit(self, data):
        if not (request := re.match(rb"([A-Z]+) /v1/", data)) or not self.holds(data):
            return True
        decision = concurrent.futures.Future()
        self.held.append(types.SimpleNamespace(method=request[1].decode(), decision=decision))
        return decision.result()


class Blocking:
    """Drives a Log in the main thread. Another thread interrupts it."""

    kind, cancellation = raftd.Log, TimeoutError  # A socket's timeout has the same type, and causes a retry.

    def __init__(self, url, name):
        self.log = self.kind(url, producer=name, timeout=CALL_S)
        self.state = getattr(self.log, "_log", self.log)._state

    def run(self, action):
        return action()

    def start(self, action):
        """Starts a call next to those of run(). Returns a function that waits for its outcome."""
        outcome = concurrent.futures.Future()
        threading.Thread(target=lambda: outcome.set_result(attempt(action)), daemon=True).start()
        return outcome.result

    def read(self, tail):
        return next(tail, None)

    def cancel(self):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    def press_ctrl_c(self):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    def start_closing(self):
        self.closer = threading.Thread(target=self.log.close, daemon=True)
        self.closer.start()

    def has_closed(self):
        return not self.closer.is_alive()

    def finish_closing(self):
        self.closer.join()

    def enter_child(self):
        pass

    def finish(self):
        self.log.close()


class Asynchronous(Blocking):
    """Drives an AsyncLog with run_until_complete(), which does not cancel its task at Ctrl-C."""

    kind, cancellation = raftd.AsyncLog, asyncio.CancelledError

    def __init__(self, url, name):
        super().__init__(url, name)
        self._loop = asyncio.new_event_loop()

    def run(self, action):
        async def call():
            return await action()

        self._task = self._loop.create_task(call())
        return self._loop.run_until_complete(self._task)

    def start(self, action):
        task = self._loop.create_task(action())
        return lambda: attempt(lambda: self._loop.run_until_complete(task))

    def read(self, tail):
        return anext(tail, None)

    def cancel(self):
        self._loop.call_soon_threadsafe(self._task.cancel)

    def press_ctrl_c(self):
        self._loop.call_soon_threadsafe(signal.raise_signal, signal.SIGINT)

    def start_closing(self):
        self.closer = asyncio.run_coroutine_threadsafe(self.log.close(), self._loop)

    def has_closed(self):
        return self.closer.done()

    def finish_closing(self):
        self.run(lambda: asyncio.wrap_future(self.closer))

    def enter_child(self):
        self._parent_loop, self._loop = self._loop, asyncio.new_event_loop()

    def finish(self):
        for task in asyncio.all_tasks(self._loop):
            task.cancel()
            attempt(lambda: self._loop.run_until_complete(task))
        self.run(self.log.close)
        self._loop.close()


class Interrupts(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.url = cls.enterClassContext(Cluster(1)).url()
        cls.admin = cls.enterClassContext(raftd.Log(cls.url, timeout=TIMEOUT))

    def setUp(self):
        def cancel(*_):
            raise TimeoutError("from the handler")

        def give_up(*_):
            signal.alarm(TIMEOUT)  # The cleanup may hang too.
            raise AssertionError(f"timed out after {TIMEOUT} s")

        for number, handler in ((signal.SIGUSR1, cancel), (signal.SIGALRM, give_up),
                                (signal.SIGINT, signal.default_int_handler)):
            self.addCleanup(signal.signal, number, signal.signal(number, handler))
        self.addCleanup(signal.alarm, 0)

        self.now = 0.0
        clock = types.SimpleNamespace(monotonic=lambda: self.now)
        self.enterContext(unittest.mock.patch.object(raftd._deadline, "time", clock))
        self.enterContext(unittest.mock.patch.object(raftd._http, "_SILENCE_S", 0.02))  # how often the clock is read

    @contextlib.contextmanager
    def prepare(self, driver_type, call):
        """Yields the `it` of CALLS, which also has a relay and a driver whose client has been used."""
        def read_first(tail):
            it.tail = tail
            return it.driver.read(tail)

        signal.alarm(TIMEOUT)
        name = f"t{next(NUMBERS)}"
        it = types.SimpleNamespace(call=call, name=name, tail=None, read_first=read_first)
        it.lsn = self.admin.append("first", topic=name).last_lsn
        it.store_checkpoint = lambda: self.admin.put_checkpoint(it.lsn, "state", name="app").upto
        if "cursor" in call:
            self.admin.set_cursor("c", 1, topic=name)

        with Relay(self.url) as it.relay:
            it.driver = driver_type(it.relay.url, name if call in NEED_A_NAME else None)
            try:
                it.driver.run(lambda: it.driver.log.append("warm"))
                it.driver.run(lambda: it.driver.log.get(it.lsn))
                yield it
            finally:
                it.relay.holds = lambda _: False
                it.relay.release(False)
                it.driver.finish()

    def run_call(self, it, interrupt, action=None):
        """Returns the outcome of the call. Once it has a held request, another thread calls interrupt(it)."""
        def watch():
            until(lambda: it.relay.held or it.is_done, "the call has made its request")
            if it.relay.held:
                interrupt(it)

        it.is_done = False
        with concurrent.futures.ThreadPoolExecutor(1, "watcher") as threads:
            watcher = threads.submit(watch)
            outcome = attempt(lambda: it.driver.run(action or (lambda: CALLS[it.call](it.driver.log, it))))
            it.is_done = True
            watcher.result()
        return outcome

    def use_again(self, it, is_child=False):
        log, run = it.driver.log, it.driver.run
        if "closed" in it.driver.state:
            self.assertRaisesRegex(ValueError, "closed", run, lambda: log.append("again"))
            return

        lsn = it.lsn
        if is_child and it.call in NEED_A_NAME:
            self.assertRaisesRegex(RuntimeError, "parent process", run, lambda: log.append("again"))
        else:
            lsn = run(lambda: log.append("again")).last_lsn
        self.assertEqual(run(lambda: it.driver.read(log.tail(lsn, allow_gaps=True))), run(lambda: log.get(lsn)))

    # The ways to interrupt a call

    def cancel(self, it):
        it.driver.cancel()
        if it.call == "consume":  # It waits for the last update of its cursor.
            self.release_change(it, lambda: True)

    def press_ctrl_c(self, it):
        it.driver.press_ctrl_c()

    def time_out(self, it):
        self.now += 2 * CALL_S

    def close(self, it):
        it.driver.start_closing()
        self.release_change(it, lambda: "closed" in it.driver.state)

    def release_change(self, it, condition):
        """A change continues until its request ends, but a read must end by itself."""
        until(condition, "the client has been interrupted")
        if it.relay.held[0].method != "GET":
            it.relay.release(False)

    def fork(self, it):
        if (pid := os.fork()) == 0:
            try:
                signal.signal(signal.SIGALRM, signal.SIG_DFL)
                signal.alarm(TIMEOUT // 2)
                it.driver.enter_child()
                self.use_again(it, is_child=True)
                it.driver.run(it.driver.log.close)
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)

        status = os.waitpid(pid, 0)[1]
        it.relay.release(True)
        self.assertEqual(status, 0, "the child could not use the client")

    def check(self, driver_type, call, interrupt, request, usual_type):
        """Interrupts `call` at its request with the number `request`. Uninterrupted, it returns a `usual_type`."""
        with self.prepare(driver_type, call) as it:
            numbers = itertools.count()
            it.relay.holds = lambda _: next(numbers) == request
            outcome = self.run_call(it, interrupt)

            ends_quietly = call == "close" or (call == "tail that follows" and interrupt == self.close)
            self.assertIsInstance(outcome, {
                self.cancel: driver_type.cancellation,
                self.press_ctrl_c: KeyboardInterrupt,
                self.time_out: types.NoneType if ends_quietly else raftd.Error | TimeoutError,
                self.close: types.NoneType if ends_quietly else raftd.Error | ValueError,
                self.fork: usual_type}[interrupt])
            # The interpreter would wait for any other thread before it exits.
            self.assertEqual([each for each in threading.enumerate() if not each.daemon], [threading.main_thread()])

            it.relay.release(False)
            if interrupt == self.close:
                it.driver.finish_closing()
            elif it.tail and isinstance(outcome, BaseException):
                self.check_tail(it, is_continued=isinstance(outcome, asyncio.CancelledError))
            self.use_again(it)

    def check_tail(self, it, is_continued):
        outcome = attempt(lambda: it.driver.run(lambda: it.driver.read(it.tail)))
        if is_continued:
            self.assertEqual(outcome, self.admin.get(it.lsn))
        else:
            self.assertIsInstance(outcome, RuntimeError | raftd.Record, "the tail looks complete")

    @long_tier
    def test_every_call_can_be_interrupted(self):
        for driver_type in (Blocking, Asynchronous):
            for call in list_calls(driver_type.kind):
                with self.prepare(driver_type, call) as it:
                    requests = []
                    it.relay.holds = requests.append
                    usual_type, count = type(self.run_call(it, None)), len(requests)
                self.assertGreater(count, 0, call)

                interrupts = self.cancel, self.time_out, self.press_ctrl_c, self.close, self.fork
                for interrupt, request in itertools.product(interrupts, range(count)):
                    with self.subTest(driver_type.kind.__name__, call=call, by=interrupt.__name__, request=request):
                        self.check(driver_type, call, interrupt, request, usual_type)

    @long_tier
    def test_the_wait_for_an_erasure_can_be_interrupted(self):
        """Interrupts the first poll. The checkpoints in the shared cluster would block an erasure."""
        def erase(log, it):
            self.admin.delete_topic(it.name)  # Otherwise the first response would end the wait.
            return log.erase(wait=True)

        self.url = self.enterContext(Cluster(1)).url()
        self.admin = self.enterContext(raftd.Log(self.url, timeout=TIMEOUT))
        self.enterContext(unittest.mock.patch.dict(CALLS, erase=erase))
        interrupts = self.cancel, self.time_out, self.press_ctrl_c, self.close, self.fork
        for driver_type, interrupt in itertools.product((Blocking, Asynchronous), interrupts):
            with self.subTest(driver_type.kind.__name__, by=interrupt.__name__):
                self.check(driver_type, "erase", interrupt, 1, raftd.Erased)

    @contextlib.contextmanager
    def hand_over(self, it):
        """Makes the next two appends share a request, whose response is lost. The append to the topic `it.name` is then
        held like a request, at the moment when it has left one worker and the next has yet to lock its producer."""
        def wait_for_both():
            until(lambda: has_shared or len(queue._arrived) == 2, "both appends are queued")

        def lose_response(gateways, items, deadline):
            has_shared.append(len(items))
            exchange(gateways, items, deadline)
            return [(504, raftd._responses.error_document("unavailable", "lost"), 1)] * len(items)

        def run_later(job, wake):
            if job.calls[0].key == it.name:
                decision = concurrent.futures.Future()
                it.relay.held.append(types.SimpleNamespace(method="POST", decision=decision))
                decision.result()
            run(job, wake)

        queue, = getattr(it.driver.log, "_log", it.driver.log)._queues.values()
        until(lambda: not queue._jobs and not queue._is_scheduled, "the workers are idle")
        open_lanes(queue, 2)
        has_shared, exchange, run = [], raftd._append_list._exchange, raftd._lanes._AppendJob.run
        with (unittest.mock.patch.object(queue, "_await_callers", wait_for_both),
              unittest.mock.patch.object(queue, "_send_directly", lambda _: False, create=True),
              unittest.mock.patch.object(raftd._append_list, "_exchange", lose_response),
              unittest.mock.patch.object(raftd._lanes._AppendJob, "run", run_later)):
            yield
        self.assertEqual(has_shared, [2])

    @long_tier
    def test_an_append_can_be_interrupted_while_it_changes_threads(self):
        def time_out(it):
            self.time_out(it)
            it.relay.release(True)

        def close(it):
            it.driver.start_closing()
            until(it.driver.has_closed, "close() has returned")
            it.relay.holds = it.late_requests.append
            it.relay.release(True)

        for driver_type in (Blocking, Asynchronous):
            for interrupt, expected in ((self.cancel, driver_type.cancellation), (self.press_ctrl_c, KeyboardInterrupt),
                                        (time_out, raftd.Unknown), (close, raftd.Unknown),
                                        (self.fork, raftd.Committed)):
                with (self.subTest(driver_type.kind.__name__, by=interrupt.__name__),
                      self.prepare(driver_type, "append") as it):
                    it.late_requests = []
                    with self.hand_over(it):
                        wait_for_other = it.driver.start(lambda: it.driver.log.append("y", topic=it.name + "-other"))
                        self.assertIsInstance(self.run_call(it, interrupt), expected)
                        it.relay.release(True)

                    # The Log's timeout and close() concern the other append too.
                    is_affected = interrupt in (time_out, close)
                    self.assertIsInstance(wait_for_other(), (raftd.Committed, expected) if is_affected else
                                          raftd.Committed)
                    self.use_again(it)
                    self.assertEqual(it.late_requests, [])
                    for topic, texts in ((it.name, [b"first", b"x"]), (it.name + "-other", [b"y"])):
                        self.assertEqual([record.data for record in self.admin.tail(topic=topic)], texts)

    def test_the_table_has_every_public_method(self):
        for kind in (raftd.Log, raftd.AsyncLog):
            public = {name for name, _ in inspect.getmembers(kind, callable) if not name.startswith("_")}
            self.assertEqual(public, {call.split()[0] for call in list_calls(kind)})

    def test_a_tail_continues_after_wait_for_has_timed_out(self):
        async def read(log):
            tail = log.tail("end", follow=True)
            for text in (b"one", b"two"):
                for _ in range(2):
                    with self.assertRaises(TimeoutError):
                        await asyncio.wait_for(anext(tail), 0.01)
                await log.append(text)
                self.assertEqual((await anext(tail)).data, text)

        with self.prepare(Asynchronous, "tail") as it:
            it.driver.run(lambda: read(it.driver.log))

    @long_tier
    def test_a_stopped_consumer_waits_for_one_timeout(self):
        """Once the handler has run, the cursor can be neither changed nor read, as if the quorum were lost."""
        def stop(it):
            way(it)
            for count, seconds in ((2, CALL_S + 0.5), (3, 1.5)):  # the last update, and a short read of the cursor
                until(lambda: len(it.relay.held) == count, "the consumer has made its next request")
                self.now += seconds

        def handle(_):
            it.relay.holds = lambda data: b"/v1/cursors/" in data and b"precondition=new" not in data

        ways = (lambda it: it.driver.cancel()), (lambda it: it.driver.start_closing())
        for driver_type, way in itertools.product((Blocking, Asynchronous), ways):
            with self.subTest(driver_type.kind.__name__, way=ways.index(way)), self.prepare(driver_type, "") as it:
                outcome = self.run_call(it, stop, lambda: it.driver.log.consume("c", handle, topic=it.name))
                self.assertIsInstance(outcome, driver_type.cancellation if way is ways[0] else raftd.Error)
                self.assertEqual([request.method for request in it.relay.held], ["PUT", "PUT", "GET"])

    @long_tier
    def test_close_ends_a_read_that_is_connecting(self):
        with socket.create_server(("127.0.0.1", 0)) as silent, concurrent.futures.ThreadPoolExecutor(1) as threads:
            silent.settimeout(TIMEOUT)
            with raftd.Log(f"https://127.0.0.1:{silent.getsockname()[1]}", timeout=TIMEOUT) as log:
                read = threads.submit(log.status)
                connection = self.enterContext(silent.accept()[0])
                connection.recv(1)  # The TLS handshake has begun.
            self.assertRegex(str(read.exception(TIMEOUT)), "no response")

    @long_tier
    def test_closing_a_waiting_tail_is_refused(self):
        with socket.create_server(("127.0.0.1", 0)) as silent, concurrent.futures.ThreadPoolExecutor(1) as threads:
            silent.settimeout(TIMEOUT)
            with raftd.Log(f"http://127.0.0.1:{silent.getsockname()[1]}", timeout=TIMEOUT) as log:
                tail = log.tail(1, follow=True)
                read = threads.submit(next, tail, None)
                self.enterContext(silent.accept()[0]).recv(1)
                self.assertRaisesRegex(ValueError, "close the Log", tail.close)
            self.assertIsNone(read.result(TIMEOUT))

    @long_tier
    def test_ctrl_c_ends_a_program_that_follows_the_log(self):
        program = """if True:
            import asyncio, signal, sys, raftd
            async def follow():
                async for record in raftd.AsyncLog(sys.argv[1]).tail(last=1, follow=True):
                    asyncio.get_running_loop().call_later(0.1, signal.raise_signal, signal.SIGINT)
            signal.signal(signal.SIGINT, signal.default_int_handler)
            asyncio.new_event_loop().run_until_complete(follow())"""
        self.admin.append("last")
        done = subprocess.run([sys.executable, "-B", "-c", program, self.url], cwd=ROOT / "client/python",
                              timeout=TIMEOUT, capture_output=True, text=True)
        self.assertEqual(done.returncode, -signal.SIGINT, done.stderr)


if __name__ == "__main__":
    main()
