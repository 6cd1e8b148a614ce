"""Tests a raftd.Log that is interrupted or shared by threads, processes or signal handlers."""

import concurrent.futures
import itertools
import linecache
import os
import signal
import sys
import threading

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import TIMEOUT, main, until


def is_at_lock(frame):
    text = linecache.getline(frame.f_code.co_filename, frame.f_lineno).strip()
    return text.startswith("with ") and text.endswith("lock:")


class Sharing(OneMember):
    def fork(self, action):
        """Runs `action` in a child process and returns a function that asserts that it succeeded."""
        pid = os.fork()
        if pid == 0:
            try:
                signal.alarm(TIMEOUT)
                action()
                os._exit(0)
            finally:
                os._exit(1)
        return lambda: self.assertEqual(os.waitpid(pid, 0)[1], 0)

    def test_threads_can_append_concurrently(self):
        log = self.log()
        log.append("first")
        texts = [f"thread {i}" for i in range(100)] + ["thread same"] * 20
        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            results = list(threads.map(lambda text: (log.append(text).first_lsn, log.cursors())[0], texts))
        stored = {item.lsn: item.data.decode() for item in log.tail("first", follow=False)}
        self.assertEqual([stored[lsn] for lsn in results], texts)
        self.assertEqual(len(set(results)), len(texts))

    def test_forked_child_does_not_share_producer(self):
        log, named = self.log(), self.log(producer="parent")
        first = log.append("fork before").first_lsn
        named.append("x")
        tail = log.tail(first, follow=True)
        next(tail)

        def child():
            lsn = log.append("fork same").first_lsn
            self.assertRaises(RuntimeError, named.append, "x")
            self.assertEqual([next(tail).lsn, next(tail).lsn], [first + 1, lsn])
            log.close()

        self.fork(child)()
        log.append("fork same")
        named.append("x")
        self.assertEqual([next(tail).data for _ in range(3)], [b"x", b"fork same", b"fork same"])

    def run_with_callback(self, action, line, callback):
        """Runs `action`, and calls `callback` before the given executed line of the client, as a signal would.
        Returns False if fewer lines were executed."""
        lines = itertools.count()

        def trace(frame, event, _):
            # The interpreter delivers no signal between the end of a `with` block and the release of its lock.
            if event == "line" and not is_at_lock(frame) and next(lines) == line:
                callback()
            return trace if frame.f_code.co_filename.startswith(raftd.__path__[0]) else None

        sys.settrace(trace)
        try:
            action()
        finally:
            sys.settrace(None)
        return next(lines) > line

    def test_append_recovers_from_interrupt_at_any_line(self):
        def interrupt():
            raise KeyboardInterrupt

        log = self.log(producer="interrupted")
        log.append("x")
        for line in itertools.count():
            try:
                self.run_with_callback(lambda: log.append(f"interrupt {line}"), line, interrupt)
                break
            except KeyboardInterrupt:
                log.append(f"interrupt {line}")  # The same bytes must not be mistaken for a retry.
                log.append(f"interrupt {line} end")
        texts = self.texts("interrupt")
        self.assertEqual({texts.count(f"interrupt {i}") for i in range(line)}, {1, 2})
        self.assertEqual([text for text in texts if text.endswith("end")], [f"interrupt {i} end" for i in range(line)])

    def test_an_interrupt_at_any_line_of_a_waiting_append_does_not_affect_others(self):
        def interrupt():
            if queue._is_scheduled:  # Another thread relies on the worker that this thread has announced.
                others.append(threads.submit(log.append, "bystander"))
                until(lambda: others[-1].done() or any(b"bystander" in each.body for each in queue._arrived.copy()),
                      "the other append is queued")
            raise KeyboardInterrupt

        log, others = self.log(), []
        log.append("x")
        queue = log._queues[os.getpid()]
        queue._callers.add(None)  # makes every append wait for a worker
        with concurrent.futures.ThreadPoolExecutor(1) as threads:
            for line in itertools.count():
                try:
                    self.run_with_callback(lambda: log.append(f"waiting {line} a"), line, interrupt)
                    break
                except KeyboardInterrupt:
                    stalled = concurrent.futures.wait(others, TIMEOUT / 2).not_done
                    log.append(f"waiting {line} b")
                    self.assertFalse(stalled)
        texts = self.texts("waiting")
        self.assertEqual(texts, sorted(set(texts), key=lambda text: (int(text.split()[1]), text)))
        self.assertEqual(sum(text.endswith("b") for text in texts), line)
        self.assertEqual(len(self.texts("bystander")), len(others))
        self.assertTrue(others)

    def test_a_signal_handler_cannot_append_during_an_append(self):
        log, outcomes = self.log(), set()

        def handler():
            try:
                outcomes.add(type(log.append("handler")))
            except RuntimeError:
                outcomes.add(RuntimeError)

        for line in range(0, 150, 15):
            self.run_with_callback(lambda: log.append("handled"), line, handler)
        self.assertEqual(outcomes, {raftd.Committed, RuntimeError})
        self.assertEqual(len(self.texts("handled")), 10)

        log, outcomes = self.log(producer="handled"), set()
        log.append("first")
        for line in range(0, 150, 15):
            self.run_with_callback(log.take_over, line, handler)
        self.assertEqual(outcomes, {raftd.Committed, RuntimeError})

    def test_close_ends_a_tail(self):
        lsn = self.log().append("x").last_lsn
        for url in (self.url, "http://127.0.0.1:1"):
            log, seen = self.log(url), []
            records = itertools.chain(log.tail(lsn, follow=True), ["end"])
            reader = threading.Thread(target=lambda: seen.extend(records), daemon=True)
            reader.start()
            until(lambda: seen or url != self.url, "the first record")
            log.close()
            reader.join(TIMEOUT / 2)
            self.assertEqual(seen[-1:], ["end"])
        log = self.log()
        log.append("y")
        export = log.tail(lsn, follow=False)
        next(export)
        log.close()
        self.assertRaises(ValueError, next, export)


if __name__ == "__main__":
    main()
