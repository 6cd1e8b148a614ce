"""Tests topics in the Python client. Most cases check that a deleted topic is never confused with a newer topic of the
same name."""

import asyncio
import concurrent.futures
import contextlib
import datetime
import functools
import inspect
import queue
import signal
import sys
import threading
import unittest.mock
import urllib.request
import warnings

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import main, until
from tests.harness.lossy_proxy import LossyProxy


def positions(records):
    return [record.position for record in records]


class Topics(OneMember):
    def assert_refused(self, code, call, *arguments, **options):
        with self.assertRaises(raftd.Refused) as caught:
            call(*arguments, **options)
        self.assertEqual(caught.exception.code, code)
        return caught.exception

    def recreate(self, name, count):
        """Replaces a topic with a new one that has `count` records."""
        other = self.log()
        other.delete_topic(name)
        other.append(["new"] * count, topic=name)

    def test_reads_use_positions(self):
        log = self.log()
        lsn = log.append("plain").last_lsn
        self.assertEqual(log.append("a", "b", topic="read/1"), raftd.Committed(lsn + 1, lsn + 2, 2, 1, 2))
        log.append("other", topic="read/2")
        self.assertEqual(log.append(b"\xff", topic="read/1"), raftd.Committed(lsn + 4, lsn + 4, 1, 3, 3))
        everything, own = list(log.tail(lsn)), list(log.tail(topic="read/1"))
        self.assertEqual([(record.topic, record.position) for record in everything],
                         [(None, None), ("read/1", 1), ("read/1", 2), ("read/2", 1), ("read/1", 3)])
        self.assertEqual(own, [record for record in everything if record.topic == "read/1"])
        self.assertEqual([log.get(position, topic="read/1") for position in (1, 2, 3)], own)
        self.assertEqual([log.get(record.lsn) for record in everything], everything)
        for options, expected in (({"start": 2, "to": 2}, [2]), ({"last": 2}, [2, 3]), ({"last": 9}, [1, 2, 3]),
                                  ({"start": "end"}, []), ({"start": 4}, []), ({"start": "-1h"}, [1, 2, 3]),
                                  ({"start": 2, "follow": True, "to": 3}, [2, 3])):
            self.assertEqual(positions(log.tail(topic="read/1", **options)), expected, options)
        for call in (lambda: list(log.tail(5, topic="read/1")), lambda: log.get(4, topic="read/1")):
            self.assertEqual(self.assert_refused("beyond_end", call).details["last_position"], 3)

    def test_create_list_and_delete(self):
        log = self.log()
        names = [f"list/{number}" for number in range(5)]
        created = [log.create_topic(name) for name in names]
        self.assertEqual([log.create_topic("list/0"), log.topic("list/0")], [created[0]] * 2)
        self.assertEqual(list(log.tail(topic="list/0")), [])
        get = log._get
        with unittest.mock.patch.object(log, "_get", lambda path, query: get(path, {**query, "limit": 2})):
            self.assertEqual([log.topics("list/"), log.topics("list/*")], [created] * 2)
        lsn = log.append("kept", topic="list/0").first_lsn
        log.delete_topic("list/0")
        self.assertEqual([(record.topic, record.position) for record in log.tail(lsn)], [(None, 1)])
        for call in (lambda: log.delete_topic("list/0"), lambda: log.get(1, topic="list/0"),
                     lambda: next(log.tail(topic="list/0")),
                     lambda: log.consume("c", print, follow=False, topic="list/0"),
                     lambda: self.log().append("x", topic="list/0", expect_position=2)):
            self.assert_refused("no_topic", call)
        self.assertIsNone(log.topic("list/0"))
        self.assert_refused("bad_input", log.append, "x", topic="no spaces")

    def test_invalid_arguments_send_no_request(self):
        log = self.log("http://127.0.0.1:1", timeout=0.1)
        for kind, calls in (
                (TypeError, (lambda: log.append("a", topic=1), lambda: log.tail(topic=b"t"), lambda: log.topic(None),
                             lambda: log.append("a", topic="t", expect_position="1"), lambda: log.topics(None),
                             lambda: log.consume("c", print, topic=1), lambda: log.delete_topic(None),
                             lambda: raftd.Log("https://127.0.0.1:1", certificate="app-tls"))),
                (ValueError, (lambda: log.append("a", topic=""), lambda: log.append("a", expect_position=1),
                              lambda: log.append("a", topic="t", expect_position=0), lambda: log.create_topic(""),
                              lambda: log.append("a", topic="t", expect_position=1, expect_lsn=1),
                              lambda: log.set_cursor("c", 1, topic="t", hold=True),
                              lambda: log.set_cursor("c", 1, topic="t", expect_lsn=1)))):
            for call in calls:
                self.assertRaises(kind, call)

        # topic() returns None for a missing topic, which must not select the entire log.
        for name, method in inspect.getmembers(log, inspect.ismethod):
            parameters = inspect.signature(method).parameters
            if "topic" in parameters and parameters["topic"].kind is inspect.Parameter.KEYWORD_ONLY:
                required = ["end" for each in parameters.values() if each.default is each.empty]
                with self.subTest(name), self.assertRaisesRegex(TypeError, "omit `topic`"):
                    method(*required, topic=None)

    def test_conditional_append_ignores_other_topics(self):
        log = self.log()
        log.append("a", topic="condition", expect_position=1)
        log.append("b", topic="unrelated")
        for wrong in (1, 3):
            refusal = self.assert_refused("condition_failed", log.append, "x", topic="condition", expect_position=wrong)
            self.assertEqual(refusal.details["next_position"], 2)
        self.assertEqual(log.append("c", topic="condition", expect_position=2).first_position, 2)

    def test_conditional_append_does_not_reach_a_recreated_topic(self):
        self.log().append("old", topic="pinned")
        for see in (lambda log: list(log.tail(topic="pinned")), lambda log: log.get(1, topic="pinned"),
                    lambda log: log.topic("pinned"), lambda log: log.append("x", topic="pinned")):
            log = self.log()
            see(log)
            self.recreate("pinned", 1)
            for _ in range(2):
                self.assert_refused("no_topic", log.append, "stale", topic="pinned", expect_position=2)
            log.topic("pinned")
            log.append("current", topic="pinned", expect_position=2)

    def test_a_name_selects_the_newest_topic_but_an_object_does_not(self):
        log = self.log()
        for options in ({}, {"expect_position": 1}):
            old = log.create_topic("reused")
            log.delete_topic(old)
            self.assertEqual(log.append("x", topic="reused", **options).first_position, 1)
        for call in (lambda: log.append("x", topic=old), lambda: log.get(1, topic=old), lambda: log.delete_topic(old),
                     lambda: next(log.tail(topic=old)), lambda: next(log.tail(1, follow=True, topic=old)),
                     lambda: log.set_cursor("c", 1, topic=old), lambda: log.cursors(topic=old)):
            self.assert_refused("no_topic", call)
        self.assertEqual(log.topic("reused").next_position, 2)

    def test_append_rejects_a_topic_whose_id_belongs_to_another_name(self):
        """A Topic from another cluster can have the ID of an unrelated topic in this cluster."""
        log = self.log()
        payments = log.create_topic("payments")
        self.assert_refused("no_topic", log.append, "x", topic=raftd.Topic("foreign", payments.id, 1))
        self.assertEqual(log.topic("payments").next_position, 1)
        self.assertEqual(self.log().append("x", topic=payments).first_position, 1)

    def test_a_reconnecting_tail_stays_with_its_topic(self):
        """The first connection fails before it delivers a notice, so only `topic_id` identifies the topic."""
        log, real, attempts = self.log(), raftd._stream.stream, []
        log.append("old", topic="reconnect")

        def stream_after_one_failure(*arguments):
            attempts.append(arguments)
            if len(attempts) == 1:
                self.recreate("reconnect", 3)
            else:
                yield from real(*arguments)

        with unittest.mock.patch.object(raftd._reader, "stream", stream_after_one_failure):
            self.assert_refused("no_topic", next, log.tail(2, follow=True, topic="reconnect"))
        records = log.tail(3, follow=True, topic="reconnect")
        self.assertEqual(next(records).position, 3)
        self.recreate("reconnect", 5)
        self.assert_refused("no_topic", next, records)

    def test_a_retry_returns_the_original_positions(self):
        with LossyProxy(self.url) as lossy:
            log = self.log(lossy.url, timeout=2)
            log.append("first", topic="retried")
            lossy.loses = "one answer"
            committed = log.append("a", "b", topic="retried", expect_position=2)
            self.assertEqual((committed.first_position, committed.last_position), (2, 3))
            lossy.loses = "answer"
            with self.assertRaises(raftd.Unknown) as caught:
                log.append("c", "d", topic="retried")
            lossy.loses = ""
            committed = log.resolve(caught.exception)
            self.assertEqual((committed.first_position, committed.last_position), (4, 5))
            self.assertEqual(log.topic("retried").next_position, 6)

    def test_a_retry_succeeds_after_its_topic_was_recreated(self):
        direct = self.log()
        for name, has_seen_topic in (("seen", True), ("unseen", False)):
            direct.append("first", topic=name)
            with LossyProxy(self.url) as lossy, concurrent.futures.ThreadPoolExecutor(1) as threads:
                log = self.log(lossy.url)
                log.append("opens the producer")
                if has_seen_topic:
                    log.topic(name)
                lossy.loses = "delay"
                append = threads.submit(log.append, "once", topic=name)
                until(lambda: direct.topic(name).next_position == 3, "the first attempt")
                self.recreate(name, 3)
                lossy.resume.set()
                self.assertEqual(append.result().first_position, 2)
            self.assertEqual(direct.topic(name).next_position, 4)

    def test_resume_compares_the_topic(self):
        log = self.log(producer="import")
        log.append("a", "b", topic="imported")
        log.create_topic("different")
        self.assertEqual(list(log.resume("abc", topic="imported")), ["c"])
        for topic in (..., "different"):
            self.assertIn("the topic", str(self.assert_refused("different_input", log.resume, "abc", topic=topic)))
        self.assertRaisesRegex(ValueError, "take_over", log.resume, "abc", topic="import*")
        self.assert_refused("no_topic", log.resume, "abc", topic="misspelled")
        self.assertIsNone(log.topic("misspelled"))

    def test_cursors_belong_to_their_topic(self):
        log, seen = self.log(), []
        lsn = log.append("plain").last_lsn
        log.append("a", "b", "c", topic="jobs")
        log.set_cursor("worker", lsn)
        log.set_cursor("worker", 2, topic="jobs", expect_position=0)
        self.assert_refused("condition_failed", log.set_cursor, "worker", 3, topic="jobs", expect_position=1)
        self.assertEqual(log.cursor_info("worker", topic="jobs").lag_records, 2)
        log.append("other", topic="other-jobs")
        log.consume("worker", seen.append, follow=False, topic="jobs")
        self.assertEqual(positions(seen), [2, 3])
        self.assertEqual(log.cursor_info("worker", topic="jobs"),
                         raftd.Cursor("worker", None, False, 0, 0, False, "jobs", 4))
        self.assertEqual((log.cursors(), log.cursors(topic="jobs")), ({"worker": lsn}, {"worker": 4}))
        log.delete_cursor("worker", topic="jobs")
        self.assertEqual((log.cursor("worker"), log.cursor("worker", topic="jobs")), (lsn, None))

    def test_a_consumer_stops_if_its_topic_is_recreated(self):
        log = self.log()
        log.append("old", topic="consumed")
        self.assert_refused("no_topic", log.consume, "c", lambda _: self.recreate("consumed", 3), topic="consumed")
        self.assertEqual(log.cursors(topic="consumed"), {})

    def test_trimmed_positions(self):
        log, seen = self.log(), []
        log.append("gone", topic="emptied")
        lsn = log.append("a", "b", "c", topic="trimmed").last_lsn
        log.set_cursor("late", 1, topic="trimmed")
        self.cluster.run("trim", "--before", lsn, "--yes")

        async def read_async(name):
            async with raftd.AsyncLog(self.url) as async_log:
                return [record async for record in async_log.tail(topic=name)]

        for name, first, left in (("trimmed", 3, [3]), ("emptied", 2, [])):
            for call in (lambda: list(log.tail(1, topic=name)), lambda: list(log.tail(topic=name)),
                         lambda: next(log.tail(follow=True, topic=name)), lambda: asyncio.run(read_async(name)),
                         lambda: log.consume("late", print, topic=name),
                         lambda: log.consume("new", print, follow=False, topic=name)):
                self.assertEqual(self.assert_refused("trimmed", call).details["first_position"], first)
            for options in ({"start": "-1h"}, {"start": "@0"}):
                with self.assertWarnsRegex(RuntimeWarning, f"before position {first} were trimmed"):
                    self.assertEqual(positions(log.tail(topic=name, **options)), left)
            with warnings.catch_warnings(action="error", category=RuntimeWarning):
                self.assertEqual(positions(log.tail("first", topic=name)), left)
                self.assertEqual(positions(log.tail(last=9, topic=name)), left)
        log.consume("late", seen.append, follow=False, skip_trimmed=True, topic="trimmed")
        for name in ("trimmed", "emptied"):
            log.consume("new", seen.append, follow=False, skip_trimmed=True, topic=name)
        self.assertEqual((positions(seen), log.cursor("new", topic="emptied")), ([3, 3], 2))

    def test_last_counts_back_from_to(self):
        def read(last, to, **options):
            return positions(log.tail(last=last, to=to, topic="pages", **options))

        log = self.log()
        lsn = log.append(["x"] * 100, topic="pages").last_lsn
        time_ms = log.get(lsn).timestamp_ms
        time = datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC).isoformat(timespec="milliseconds")
        until(lambda: log.get(log.append("x").last_lsn).timestamp_ms > time_ms, "the log time advances")
        log.append(["x"] * 900, topic="pages")

        self.assertEqual([read(3, 100), read(3, 100, follow=True), read(3, f"@{time}")], [[98, 99, 100]] * 3)
        self.assertEqual([read(3, 2), read(0, 2), read(2, 5000), read(2, "-1h")],
                         [[1, 2], [], [999, 1000], []])
        self.assertEqual([record.lsn for record in log.tail(last=2, to=lsn)], [lsn - 1, lsn])

        log.trim(99, topic="pages")
        self.assertEqual([read(3, 100), read(3, 97)], [[99, 100], []])

    def test_http_responses_report_a_trimmed_start(self):
        def get(query, **headers):
            return self.enterContext(urllib.request.urlopen(
                urllib.request.Request(f"{self.url}/v1/records?{query}", headers=headers)))

        log = self.log()
        log.append("a", "b", topic="http/emptied")
        lsn = log.append("a", "b", "c", topic="http/trimmed").last_lsn
        self.assertIsNone(get("topic=http/trimmed").headers["Raftd-Trimmed-Before"])
        self.cluster.run("trim", "--before", lsn, "--yes")
        for query in ("last=10", "last=2&format=raw", "from=first&follow", "from=-1h", "from=@0&to=@2096-01-01T00:00Z"):
            for topic, first in (("&topic=http/trimmed", 3), ("&topic=http/emptied", 3), ("", lsn)):
                self.assertEqual(get(query + topic).headers["Raftd-Trimmed-Before"], str(first), query + topic)
        for query in ("last=1", "from=3", "from=end"):
            self.assertIsNone(get(query + "&topic=http/trimmed").headers["Raftd-Trimmed-Before"], query)
        events = get("topic=http/trimmed", accept="text/event-stream")
        self.assertEqual([events.readline() for _ in range(3)],
                         [b"event: trimmed\n", b'data: {"schema":1,"first_position":3}\n', b"\n"])

    def test_a_consumer_that_omits_its_topic_is_refused(self):
        log, seen = self.log(), []
        log.append("a", topic="omitted")
        log.set_cursor("namesake", 1, topic="omitted")
        refusal = self.assert_refused("conflict", log.consume, "namesake", print, follow=False)
        self.assertIn("topic omitted", str(refusal))
        self.assertIsNone(log.cursor("namesake"))
        log.set_cursor("namesake", log.append("plain").last_lsn, expect_lsn=0)
        log.consume("namesake", seen.append, follow=False)
        log.delete_cursor("namesake")
        self.assertEqual([record.data for record in seen], [b"plain"])

    @contextlib.contextmanager
    def observe_streams(self):
        """Yields a queue that receives an item whenever a reader opens a stream to wait for its topic."""
        opened, real = queue.SimpleQueue(), raftd._stream.stream
        with unittest.mock.patch.object(raftd._reads, "stream", lambda *arguments: opened.put(1) or real(*arguments)):
            yield opened

    def test_following_readers_wait_for_their_topic(self):
        log, seen = self.log(), []
        self.assertRaises(TimeoutError, next, log.tail(follow=True, timeout=0.1, topic="awaited"))
        tails = [log.tail(follow=True, to=3, topic="awaited", **options)
                 for options in ({}, {"start": "end"}, {"last": 1}, {"start": "-1h"})]
        with self.observe_streams() as opened, concurrent.futures.ThreadPoolExecutor(6) as threads, log:
            results = [threads.submit(positions, tail) for tail in tails]
            consumers = [threads.submit(log.consume, "c", seen.append, topic=name) for name in ("awaited", "never")]
            until(lambda: opened.qsize() >= 6, "all readers wait")
            self.assertIsNone(log.topic("awaited"))
            log.append("a", "b", "c", topic="awaited")
            self.assertEqual([result.result() for result in results], [[1, 2, 3]] * 4)
            until(lambda: positions(seen) == [1, 2, 3], "the consumer")
        self.assertEqual([consumer.result() for consumer in consumers], [None, None])

    def test_waiting_for_a_topic_can_be_canceled(self):
        async def run(opened):
            async with raftd.AsyncLog(self.url) as log:
                for wait in (lambda: log.consume("c", print, topic="never"),
                             lambda: anext(log.tail(follow=True, topic="never"))):
                    count, task = opened.qsize(), asyncio.ensure_future(wait())
                    await asyncio.to_thread(until, lambda: opened.qsize() > count or task.done(), "the reader waits")
                    task.cancel()
                    with self.assertRaises(asyncio.CancelledError):
                        await task

        threads = set(threading.enumerate())
        with self.observe_streams() as opened:
            asyncio.run(run(opened))
        until(lambda: set(threading.enumerate()) <= threads, "the readers' threads exit")

    def test_tail_chooses_its_start_when_it_is_called(self):
        async def read_async(options):
            async with raftd.AsyncLog(self.url) as async_log:
                records = async_log.tail(follow=True, timeout=10, **options)
                await async_log.append("x", "y", topic="start")
                return await anext(records)

        log = self.log()
        log.append("old", topic="start")
        for options in ({"start": "end"}, {"last": 0}, {"start": "end", "topic": "start"}):
            records = log.tail(follow=True, timeout=10, **options)
            log.append("x", "y", topic="start")
            self.assertEqual((next(records).data, asyncio.run(read_async(options)).data), (b"x", b"x"))

    def test_a_following_tail_waits_for_the_gateway(self):
        lsn = self.log().append("x").last_lsn
        for options in ({"last": 1}, {"start": "first"}):
            log = self.log()
            get, failures = log._get, [raftd.Refused("unavailable", "no response")]

            def get_after_one_failure(*arguments, **options):
                if failures:
                    raise failures.pop()
                return get(*arguments, **options)

            with unittest.mock.patch.object(log, "_get", get_after_one_failure), \
                 unittest.mock.patch.object(raftd._reads, "PAUSE_MAX_S", 0):
                self.assertEqual(list(log.tail(follow=True, to=lsn, **options))[-1].lsn, lsn)

    def test_an_exception_from_a_signal_handler_ends_a_tail(self):
        """TimeoutError is also the type of a socket's timeout, after which the tail reconnects."""
        def handler(*_):
            raise TimeoutError("from the handler")

        def interrupt_read(main=threading.get_ident()):
            until(lambda: sys._current_frames()[main].f_code.co_name == "is_ready", "the tail waits for its socket")
            signal.pthread_kill(main, signal.SIGUSR1)

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.SIG_IGN)  # a late signal must not kill the process
        for installed in (handler, functools.partial(handler)):
            signal.signal(signal.SIGUSR1, installed)
            records = self.log().tail("end", follow=True, timeout=10)
            threading.Thread(target=interrupt_read).start()
            self.assertRaisesRegex(TimeoutError, "from the handler", next, records)

    def test_resume_does_not_trust_a_cached_topic(self):
        """The deletion bypasses the gateway, which therefore still has the old ID."""
        records, topic = ["a", "b", "c"], self.log().create_topic("import")
        self.log(producer="importer").append(records, topic="import")
        self.assertEqual(list(self.log(producer="importer").resume(records, topic=topic)), [])
        self.cluster.run("topic", "delete", "import", "--yes")
        self.cluster.run("topic", "create", "import")
        for argument in ("import", topic):
            self.assert_refused("different_input", self.log(producer="importer").resume, records, topic=argument)

    def test_resume_does_not_trust_a_gateway_that_has_lost_an_attempt(self):
        """Such a gateway reports a repeated batch as a new one."""
        self.log(producer="doubter").append("a", topic="doubt")
        send, responses = raftd._producer.Producer.send, [(200, {}, False)]
        with unittest.mock.patch.object(raftd._producer.Producer, "send",
                                        lambda *arguments: responses.pop() if responses else send(*arguments)):
            self.assert_refused("different_input", self.log(producer="doubter").resume, ["b"], topic="doubt")

    def test_deletion_fails_a_consumer_of_a_pattern_that_has_not_read_the_topic(self):
        log, seen = self.log(), []
        consume = functools.partial(log.consume, "shipping", follow=False, topic="ship/*")
        log.append("read", topic="ship/1")
        consume(lambda record: log.delete_topic(record.topic))  # The cursor is behind, but the consumer is not.
        log.append("lost", topic="ship/2")
        end = log.append("kept", topic="ship/3").last_lsn + 1
        log.delete_topic("ship/2")
        self.assertTrue(log.cursor_info("shipping", topic="ship/*").is_trimmed)
        self.assert_refused("trimmed", consume, seen.append)
        for location in (end, "end"):
            self.assert_refused("trimmed", log.set_cursor, "shipping", location, advance=True, topic="ship/*")
        consume(seen.append, skip_trimmed=True)
        self.assertEqual([record.data for record in seen], [b"kept"])
        self.assertFalse(log.cursor_info("shipping", topic="ship/*").is_trimmed)

    def test_arguments_that_would_have_no_effect_are_refused(self):
        log = self.log()
        log.append("a", topic="origin")
        for call in (lambda: log.append(log.get(1, topic="origin")), lambda: log.tail("first", last=1),
                     lambda: raftd.Log(self.url, ca="ca.pem"), lambda: raftd.Log(self.url, token=""),
                     lambda: raftd.Log(self.url, cluster=""),
                     lambda: raftd.Log("https://127.0.0.1:1", token="t", headers={"authorization": "Basic x"})):
            self.assertRaises(ValueError, call)

    def test_async_log(self):
        async def run():
            async with raftd.AsyncLog(self.url) as log:
                topic, seen = await log.create_topic("async"), []
                await log.append("a", "b", topic="async", expect_position=1)
                await log.consume("c", seen.append, follow=False, topic=topic)
                self.assertEqual((positions(seen), await log.cursor("c", topic="async")), ([1, 2], 3))
                self.assertEqual(await log.topics("async"), [await log.topic("async")])
                self.recreate("async", 2)
                self.assertEqual([record.data async for record in log.tail(topic="async")], [b"new"] * 2)
                await log.append("c", topic="async", expect_position=3)  # The tail has seen the new topic.
                await log.delete_topic("async")

        asyncio.run(run())


if __name__ == "__main__":
    main()
