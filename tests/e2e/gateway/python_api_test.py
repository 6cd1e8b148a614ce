"""Tests the Python client's reads, consumers, checkpoints, argument checks and asyncio interface."""

import asyncio
import concurrent.futures
import hashlib
import pickle
import socket
import threading
import unittest.mock

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.lossy_proxy import LossyProxy
from tests.harness.tiers import long_tier


class Api(OneMember):
    def assert_refused(self, code, call, *arguments, **options):
        with self.assertRaises(raftd.Refused) as caught:
            call(*arguments, **options)
        self.assertEqual(caught.exception.code, code)
        return caught.exception

    def prepare(self, cursor, *counts):
        """Makes appends of `counts` records, and points `cursor` at the first record. Returns a Log and that LSN."""
        log = self.log()
        first = min(log.append(["job"] * count).first_lsn for count in counts)
        log.set_cursor(cursor, first, hold=cursor == "held")
        return log, first

    def test_get_and_status(self):
        log = self.log()
        lsn = log.append(b"\xff\n", b"").first_lsn
        self.assertEqual([log.get(lsn), log.get(lsn + 1)], list(log.tail(lsn)))
        self.assert_refused("beyond_end", log.get, lsn + 2)
        self.assertEqual(log.status()["leader"], "n1")

    def test_tail_defaults_end_and_timeout(self):
        log = self.log()
        last = log.append("a", "b", "c").last_lsn
        self.assertEqual(list(log.tail()), list(log.tail("first", follow=True, to=last)))
        self.assertEqual(list(log.tail())[-1].lsn, last)
        for follow in (False, True):
            self.assertEqual([record.data for record in log.tail(last - 2, follow, to=last - 1)], [b"a", b"b"])
        self.assertEqual(len(list(log.tail(last, to=last + 9))), 1)
        for url in (self.url, "http://127.0.0.1:1"):
            self.assertRaises(TimeoutError, next, self.log(url).tail(last + 1, follow=True, timeout=0.1))

    def test_an_outage_during_a_read_is_an_error_of_the_cluster(self):
        """A program that catches raftd.Error must survive an outage that begins after the read has found its end."""
        log = self.log()
        first = log.append("a").first_lsn
        with unittest.mock.patch.object(raftd._reader, "stream", lambda *_: (item for item in ())):
            error = self.assert_refused("unavailable", list, log.tail(first, timeout=0.01))
            self.assertIsInstance(error, TimeoutError)
            self.assertEqual(str(pickle.loads(pickle.dumps(error))), str(error))
            with self.assertRaises(TimeoutError) as caught:
                next(log.tail(first, follow=True, timeout=0.01))
            self.assertNotIsInstance(caught.exception, raftd.Error)

    def test_a_read_is_one_request_on_an_idle_connection(self):
        async def read_async():
            async with raftd.AsyncLog(self.url) as other:
                await other.status()
                connect.reset_mock()
                for _ in range(2):
                    self.assertEqual([record async for record in other.tail(topic="one/a")], records)

        log = self.log()
        lsn = log.append("a", raftd.NewRecord("b", "key"), topic="one/a").first_lsn
        records = list(log.tail(topic="one/a"))
        connect = self.enterContext(unittest.mock.patch.object(raftd._http, "connect", wraps=raftd._http.connect))
        gateways = log._get_producer().gateways

        for read in (lambda: log.tail(topic="one/a"), lambda: log.tail("first", topic="one/*"), lambda: log.tail(lsn),
                     lambda: log.tail(last=2), lambda: log.tail("-1h", to=2, topic="one/a"),
                     lambda: [records[0], log.get(lsn + 1)]):
            with unittest.mock.patch.object(gateways, "request", wraps=gateways.request) as request:
                self.assertEqual(list(read()), records)
            self.assertEqual((request.call_count, connect.call_count), (1, 0))
        asyncio.run(read_async())
        self.assertEqual(connect.call_count, 0)

    @long_tier
    def test_the_timeout_of_a_tail_applies_to_its_lookups(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            log = self.log(f"http://127.0.0.1:{silent.getsockname()[1]}", timeout=1000)
            self.enterContext(unittest.mock.patch.object(raftd._http, "_ATTEMPT_S", 1000))
            for options in ({}, {"last": 1, "to": 5}, {"start": "end", "follow": True}, {"topic": "t", "follow": True}):
                with self.assertRaises(TimeoutError) as caught:
                    next(log.tail(timeout=0.1, **options))
                self.assertEqual(isinstance(caught.exception, raftd.Refused), "follow" not in options)

    def test_tail_starts_at_the_last_records(self):
        log = self.log()
        end = log.append("a", "b", "c").last_lsn
        self.assertEqual([record.data for record in log.tail(last=2)], [b"b", b"c"])
        self.assertEqual(list(log.tail(last=end + 9)), list(log.tail()))
        self.assertEqual(list(log.tail(last=0)), [])
        records = log.tail(follow=True, last=1, to=end + 1)
        self.assertEqual(next(records).data, b"c")
        log.append("d")
        self.assertEqual([record.data for record in records], [b"d"])

    def test_a_hanging_gateway_leaves_time_for_the_next(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            self.log(f"http://127.0.0.1:{silent.getsockname()[1]}", self.url, timeout=6).append("x")

    def test_invalid_arguments_change_nothing(self):
        log = self.log()
        before = list(log.tail()), log.cursors()
        for kind, calls in (
                (TypeError, (lambda: log.append("a", None), lambda: log.append({"a": 1}), lambda: log.get(True),
                             lambda: log.append("a", expect_lsn="1"), lambda: log.tail(None), lambda: log.cursor(1),
                             lambda: log.consume("c", None), lambda: log.put_checkpoint(1, 5, name="app"),
                             lambda: log.resolve(1),
                             lambda: raftd.Log([self.url]), lambda: raftd.Log(self.url, timeout=None))),
                (ValueError, (log.append, log.take_over, lambda: log.resume([]), lambda: log.append("a", expect_lsn=0),
                              lambda: log.get(0), lambda: log.tail(-1), lambda: log.tail(to=0),
                              lambda: log.tail(last=-1), lambda: log.tail(1, last=1),
                              lambda: log.set_cursor("c", 1, advance=True, hold=True),
                              lambda: log.tail(timeout=0), lambda: log.set_cursor("", 1),
                              lambda: log.set_cursor("c", 1, expect_lsn=-1), lambda: log.consume("", print),
                              lambda: log.get_checkpoint(0, name="app"), lambda: raftd.Log(self.url, producer="")))):
            for call in calls:
                self.assertRaises(kind, call)
        self.assertEqual((list(log.tail()), log.cursors()), before)

    def test_compare_and_set(self):
        log = self.log()
        lsn = log.append("a", "b").first_lsn
        log.set_cursor("swap", lsn, expect_lsn=0)
        for wrong in (0, lsn + 1):
            self.assert_refused("condition_failed", log.set_cursor, "swap", lsn + 2, expect_lsn=wrong)
        log.set_cursor("swap", lsn + 1, expect_lsn=lsn)
        self.assertEqual(log.cursor("swap"), lsn + 1)

    def test_cursor_lag(self):
        log, first = self.prepare("lagging", 3)
        self.assertEqual(log.cursor_info("lagging").lag_records, 3)
        log.set_cursor("lagging", first + 3)
        self.assertEqual(log.cursor_info("lagging"), raftd.Cursor("lagging", first + 3, False, 0, 0, False))
        self.assertIsNone(log.cursor_info("missing"))

    def test_consumer_resumes_at_the_failed_record(self):
        (log, first), seen = self.prepare("held", 250), []

        def handle(record):
            if record.lsn == first + 204:
                raise KeyError

        self.assertRaises(KeyError, log.consume, "held", handle)
        self.assertRaisesRegex(TypeError, "AsyncLog", log.consume, "held", lambda _: asyncio.sleep(0))
        self.assertRaisesRegex(TypeError, "generator", log.consume, "held", lambda record: (yield record))
        self.assertRaisesRegex(TypeError, "False", log.consume, "held", lambda _: False, follow=False)
        self.assertRaisesRegex(TypeError, "Future", log.consume, "held", lambda _: concurrent.futures.Future(),
                               follow=False)
        log.consume("held", seen.append, follow=False)
        self.assertEqual([record.lsn for record in seen], list(range(first + 204, first + 250)))
        self.assertEqual((log.cursor("held"), log.cursor_info("held").has_hold), (first + 250, True))
        log.delete_cursor("held")

    def test_moving_a_cursor_keeps_its_hold(self):
        log, first = self.prepare("kept", 2)
        self.addCleanup(log.delete_cursor, "kept")
        log.set_cursor("kept", first, hold=True)
        log.set_cursor("kept", first + 1)
        self.assertEqual((log.cursor("kept"), log.cursor_info("kept").has_hold), (first + 1, True))
        self.assertRaises(ValueError, log.set_cursor, "kept", first, advance=True, hold=False)
        log.set_cursor("kept", first, hold=False)
        self.assertFalse(log.cursor_info("kept").has_hold)

    def test_a_slow_consumer_commits_inside_an_append_unless_appends_are_whole(self):
        self.enterContext(unittest.mock.patch.object(raftd._consumer, "_COMMIT_S_MAX", 0))
        log, cursors = self.log(), []
        for whole_appends, expected in (False, [0, 1, 2, 3]), (True, [0, 1, 1, 3]):
            first = self.prepare("slow", 1, 2, 1)[1]
            log.consume("slow", lambda _: cursors.append(log.cursor("slow")), follow=False, whole_appends=whole_appends)
            self.assertEqual([cursor - first for cursor in cursors[-4:]], expected)

        # The rest of an append may belong to a topic that the consumer does not read.
        log.append(raftd.NewRecord("debit", topic="slow/a"), raftd.NewRecord("credit", topic="fast"))
        for topic in "slow/a", "slow/*":
            log.consume("part", lambda _: None, topic=topic, follow=False, whole_appends=True)
            self.assertEqual(log.cursor_info("part", topic=topic).lag_records, 0)

    @long_tier
    def test_a_consumer_repeats_a_whole_append_on_request(self):
        log, first = self.prepare("whole", 1, 3)
        for whole_appends, expected in (True, first + 1), (False, first + 3):
            self.assertRaises(ZeroDivisionError, log.consume, "whole", lambda record: 1 / (first + 3 - record.lsn),
                              whole_appends=whole_appends)
            self.assertEqual(log.cursor("whole"), expected)

    @long_tier
    def test_a_consumer_commits_by_time_and_not_by_count(self):
        def handle(record):
            cursors.add(log.cursor("timed"))
            clock.monotonic.return_value += 2 * (record.lsn == first + 149)

        (log, first), cursors = self.prepare("timed", 100, 50, 150), set()
        clock = self.enterContext(unittest.mock.patch.object(raftd._consumer, "time"))
        clock.monotonic.return_value = 0
        log.consume("timed", handle, follow=False)
        self.assertEqual((cursors, log.cursor("timed")), ({first, first + 150}, first + 300))

    def test_consumer_commits_when_caught_up_and_when_closed(self):
        (log, first), worker = self.prepare("live", 2), self.log()
        thread = threading.Thread(target=worker.consume, daemon=True,
                                  args=("live", lambda record: worker.close() if record.data == b"stop" else None))
        thread.start()
        until(lambda: log.cursor("live") == first + 2, "the consumer catches up")
        log.append("stop", "unprocessed")
        thread.join(TIMEOUT / 2)
        self.assertEqual((thread.is_alive(), log.cursor("live")), (False, first + 3))

    def test_consumer_stops_if_its_cursor_is_moved(self):
        log, first = self.prepare("moved", 3)
        log.set_cursor("moved", first + 1)
        self.assert_refused("condition_failed", log.consume, "moved", lambda _: log.set_cursor("moved", first))
        self.assertEqual(log.cursor("moved"), first)

    def test_consumer_recognizes_its_own_lost_update(self):
        log, first = self.prepare("lost", 1)
        with LossyProxy(self.url) as lossy:
            self.log(lossy.url).consume("lost", lambda _: setattr(lossy, "loses", "one answer"), follow=False)
        self.assertEqual(log.cursor("lost"), first + 1)

    def test_trimmed_records_stop_a_consumer(self):
        (log, first), seen = self.prepare("overtaken", 3), []
        self.cluster.run("trim", "--before", first + 2, "--yes")
        refusal = self.assert_refused("trimmed", log.consume, "overtaken", seen.append)
        self.assertEqual((refusal.details["first_lsn"], log.cursor("overtaken")), (first + 2, first))
        log.consume("overtaken", seen.append, follow=False, skip_trimmed=True)
        log.consume("new", seen.append, follow=False)
        self.assertEqual([record.lsn for record in seen], [first + 2] * 2)

    def test_a_consumer_skips_trimmed_records_when_it_is_closed(self):
        log, first = self.prepare("closing", 3)

        def handle(_):
            self.cluster.run("trim", "--before", first + 2, "--yes")
            log.close()

        log.consume("closing", handle, skip_trimmed=True)
        self.assertEqual(self.log().cursor("closing"), first + 2)

    def test_received_records_survive_a_trim(self):
        (log, first), seen = self.prepare("racing", 150), []

        def handle(record):
            if not seen:
                self.cluster.run("trim", "--before", first + 120, "--yes")
            seen.append(record.lsn)

        log.consume("racing", handle, follow=False)
        self.assertEqual((seen, log.cursor("racing")), (list(range(first, first + 150)), first + 150))
        self.assert_refused("beyond_end", list, log.tail(first + 151))
        self.assertEqual(log.get(log.append(log.get(first + 149)).first_lsn).data, log.get(first + 149).data)

    def test_checkpoints(self):
        log, data = self.log(), bytes(range(256)) * 100
        lsn = log.append("a", "b").last_lsn
        self.assertIsNone(log.get_checkpoint(name="app"))
        stored = log.put_checkpoint(lsn, data, name="app")
        self.assertEqual((stored.upto, stored.size, stored.is_complete), (lsn, len(data), True))
        self.assertEqual([found.sha256 for found in log.checkpoints()], [hashlib.sha256(data).hexdigest()])
        self.assertEqual([log.get_checkpoint(name="app"), log.get_checkpoint(lsn, name="app")],
                         [raftd.CheckpointData(lsn, data)] * 2)
        self.assert_refused("conflict", lambda: log.put_checkpoint(lsn - 1, "older", name="app"))
        with unittest.mock.patch.object(raftd._checkpoints, "read_bytes",
                                        lambda got: {**raftd._responses.read_bytes(got), "data": b"x"}):
            self.assertRaisesRegex(raftd.Error, "corrupt", log.get_checkpoint, name="app")
        log.delete_checkpoint(lsn, name="app")
        self.assertEqual(log.checkpoints(), [])
        self.assert_refused("not_found", lambda: log.delete_checkpoint(lsn, name="app"))

    def test_async_appends_are_ordered_and_tails_can_be_canceled(self):
        async def run():
            async with raftd.AsyncLog(self.url) as log:
                first = (await asyncio.gather(*(log.append(str(i)) for i in range(10))))[0].first_lsn
                self.assertEqual([int(record.data) async for record in log.tail(first)], list(range(10)))
                threads = set(threading.enumerate())
                with self.assertRaises(TimeoutError):
                    await asyncio.wait_for(anext(log.tail("end", follow=True)), 0.1)
                until(lambda: set(threading.enumerate()) <= threads, "the tail's thread exits")
                waiting = asyncio.ensure_future(anext(log.tail("end", follow=True), None))
                await log.status()
            self.assertIsNone(await waiting)
            with self.assertRaises(ValueError):
                await log.append("closed")

        asyncio.run(run())

    def test_canceled_async_consumer_commits_only_processed_records(self):
        async def run(first, processed):
            reached = asyncio.Event()

            async def handle(record):
                if record.lsn == first + 2:
                    reached.set()
                if record.lsn == first + processed:
                    await asyncio.Future()

            async with raftd.AsyncLog(self.url) as log:
                task = asyncio.create_task(log.consume("async", handle))
                await reached.wait()
                task.cancel()
                with self.assertRaises(asyncio.CancelledError):
                    await task
                self.assertEqual(await log.cursor("async"), first + processed)

        for processed in (2, 3):  # The task is canceled inside the handler, or between records.
            asyncio.run(run(self.prepare("async", 3)[1], processed))


class Replicas(OneMember):
    def test_load_checkpoint_refuses_a_trimmed_log_without_a_checkpoint(self):
        # With None, a replica would build its state from a part of the log, or reload forever.
        async def load():
            async with raftd.AsyncLog(self.url) as log:
                return await log.load_checkpoint(name="app")

        log = self.log()
        log.append("a", "b", "c", "d")
        self.assertIsNone(log.load_checkpoint(name="app"))
        log.put_checkpoint(2, "ab", name="app")
        log.trim(3)
        self.assertEqual([log.load_checkpoint(name="app"), asyncio.run(load())], [raftd.CheckpointData(2, b"ab")] * 2)

        log.trim(4)  # drops the checkpoint
        self.assertIsNone(log.get_checkpoint(name="app"))
        with self.assertRaisesRegex(raftd.Refused, "before LSN 4 were trimmed") as caught:
            log.load_checkpoint(name="app")
        self.assertEqual(caught.exception.code, "not_found")


if __name__ == "__main__":
    main()
