"""Tests that the Python client combines the appends of threads and tasks, and that each keeps its own outcome."""

import asyncio
import concurrent.futures
import contextlib
import itertools
import os
import signal
import threading
import time
import unittest
import unittest.mock
from functools import partial

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember, start_with_gateways
from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.lossy_proxy import LossyProxy


def get_queue_lock(log):
    """Returns the lock that keeps the AsyncLog `log` from starting its appends."""
    return log._log._get_queue(log._log._get_producer(), log._create_queue)._lock


class Combining(OneMember):
    @contextlib.contextmanager
    def queued(self, log, *calls):
        """Starts the calls in order and yields their futures. The appends are sent when the `with` block ends."""
        log.append("opens the producer")
        queue, futures = log._queues[os.getpid()], []
        with concurrent.futures.ThreadPoolExecutor(len(calls)) as threads, queue._lock:
            queue._callers.add(None)  # makes the first append wait in the queue too
            for call in calls:
                futures.append(threads.submit(call))
                until(lambda: len(queue._arrived) == len(futures), "the append is queued")
            queue._callers.remove(None)
            self.send = self.spy(log)
            yield futures

    def spy(self, log):
        producer = log._get_producer()
        return self.enterContext(unittest.mock.patch.object(producer, "send", wraps=producer.send))

    def read(self, committed):
        return [item.data.decode() for item in self.log().tail(committed.first_lsn, to=committed.last_lsn)]

    def test_consecutive_appends_share_a_request(self):
        log, large = self.log(producer="consecutive"), "x" * 40_000
        calls = [(["a", "b"], {}), (["c"], {}), (["d", "e"], {"topic": "t"}), (["f", "g"], {"topic": "t"}),
                 (["h"], {"topic": "t", "key": "1"}), (["i"], {"topic": "t", "key": "2"}), ([large], {}), ([large], {})]
        with self.queued(log, *(partial(log.append, records, **options) for records, options in calls)) as futures:
            pass
        results = [future.result() for future in futures]
        self.assertEqual(self.send.call_count, 5)
        self.assertEqual([self.read(result) for result in results], [records for records, _ in calls])
        self.assertEqual(results, sorted(results, key=lambda result: result.first_lsn))
        self.assertEqual([(result.count, result.first_position, result.last_position) for result in results[1:6]],
                         [(1, None, None), (2, 1, 2), (2, 3, 4), (1, 5, 5), (1, 6, 6)])
        self.assertEqual([item.key for item in log.tail(5, topic="t")], [b"1", b"2"])

    def test_conditions_are_checked_separately(self):
        log = self.log()
        with self.queued(log, *[partial(log.append, "x", topic="condition", expect_position=1)] * 2) as futures:
            pass
        self.assertEqual(futures[0].result().last_position, 1)
        self.assertEqual(futures[1].exception().code, "condition_failed")

    def test_each_caller_resolves_its_own_records(self):
        with LossyProxy(self.url) as lossy:
            log = self.log(lossy.url, timeout=TIMEOUT)
            with self.queued(log, partial(log.append, "u1", "u2"), partial(log.append, "u3")) as futures:
                lossy.loses = "answer"
                self.enterContext(unittest.mock.patch.object(raftd._http, "PAUSE_MIN_S", TIMEOUT))  # prevents retries
            lossy.loses = ""
            first, second = (future.exception() for future in futures)
            self.assertEqual(self.read(log.resolve(second)), ["u3"])
            self.assertTrue(first.is_committed)
            self.assertEqual(self.read(log.resolve(first)), ["u1", "u2"])

    def test_an_append_outlasts_the_timeout_of_an_earlier_one(self):
        for loses, error, texts in (("answer", raftd.Unknown, ["early", "late"]), ("request", raftd.Unknown, ["late"]),
                                    ("patience", raftd.Refused, ["late"])):
            with self.subTest(loses), LossyProxy(self.url) as lossy:
                def send_until_timeout(*arguments):
                    self.send.side_effect, lossy.loses = None, loses
                    with unittest.mock.patch.object(raftd._http, "PAUSE_MIN_S", TIMEOUT):  # leaves no time for a retry
                        response = raftd._producer.Producer.send(log._get_producer(), *arguments)
                    lossy.loses = ""
                    return response

                log = self.log(lossy.url, timeout=TIMEOUT)
                with self.queued(log, *(partial(log.append, f"{loses} {each}") for each in ("early", "late"))) as calls:
                    self.send.side_effect = send_until_timeout
                    deadline, later = (append.deadline for append in log._queues[os.getpid()]._arrived)
                    later.end += 1
                self.assertEqual(self.send.call_args_list[0].args[-1], deadline)
                self.assertIsInstance(calls[0].exception(), error)
                self.assertEqual(self.read(calls[1].result()), [f"{loses} late"])
                self.assertEqual(self.texts(loses), [f"{loses} {text}" for text in texts])

    def test_an_append_that_times_out_while_it_waits_is_not_sent(self):
        log = self.log()
        with self.queued(log, partial(log.append, "expired"), partial(log.append, "in time")) as futures:
            queue = log._queues[os.getpid()]
            queue._arrived[0].deadline.end = queue._progress.end = time.monotonic() - 1
        self.assertEqual(futures[0].exception().code, "unavailable")
        self.assertEqual((self.texts("expired"), self.read(futures[1].result())), ([], ["in time"]))

    def test_interrupting_the_append_in_flight_does_not_affect_the_waiting_ones(self):
        def interrupt(*arguments):
            send.side_effect = None
            raftd._producer.Producer.send(log._get_producer(), *arguments)
            futures.extend(threads.submit(log.append, f"behind {i}") for i in range(2))
            until(lambda: len(log._queues[os.getpid()]._arrived) == 2, "the appends are queued")
            raise KeyboardInterrupt

        log, futures = self.log(), []
        send = self.spy(log)
        send.side_effect = interrupt
        with concurrent.futures.ThreadPoolExecutor(2) as threads:
            self.assertRaises(KeyboardInterrupt, log.append, "ahead")
        self.assertEqual([self.read(future.result()) for future in futures], [["behind 0"], ["behind 1"]])
        self.assertEqual(self.texts("ahead"), ["ahead"])

    def test_close_fails_the_waiting_appends(self):
        log = self.log()
        with self.queued(log, *[partial(log.append, "closed")] * 2) as futures:
            log.close()
        self.assertEqual(([type(each.exception()) for each in futures], self.texts("closed")), ([ValueError] * 2, []))

    def test_appends_work_if_no_thread_can_be_started(self):
        log = self.log()
        log.append("x")
        log._queues[os.getpid()]._callers.add(None)
        with unittest.mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
            committed = log.append("no thread")
        self.assertEqual(self.read(committed), ["no thread"])

    def test_tasks_do_not_time_out_while_a_refused_batch_is_halved(self):
        def take_half_the_timeout(*_):
            clock.monotonic.return_value += TIMEOUT / 2
            return unittest.mock.DEFAULT  # sends the request

        async def run():
            async with raftd.AsyncLog(self.url, timeout=TIMEOUT) as log:
                self.spy(log._log).side_effect = take_half_the_timeout
                with get_queue_lock(log):
                    tasks = [asyncio.create_task(log.append("x", topic="invalid name")) for _ in range(8)]
                    await asyncio.sleep(0)
                return await asyncio.gather(*tasks, return_exceptions=True)

        clock = self.enterContext(unittest.mock.patch.object(raftd._deadline, "time"))
        clock.monotonic.return_value = time.monotonic()
        self.assertEqual([error.code for error in asyncio.run(run())], ["bad_input"] * 8)

    def test_tasks_keep_their_order_and_can_be_canceled(self):
        def wait_for_cancellation(*_):
            is_sent.set()
            is_canceled.wait(TIMEOUT)
            return unittest.mock.DEFAULT  # sends the request

        async def run():
            async with raftd.AsyncLog(self.url) as log:
                send = self.spy(log._log)
                send.side_effect = wait_for_cancellation
                calls = [*(log.append(f"task {i}", topic="tasks") for i in range(4)), log.delete_topic("tasks"),
                         log.append("task 4", topic="tasks")]
                with get_queue_lock(log):
                    tasks = [asyncio.create_task(call) for call in calls]
                    await asyncio.sleep(0)
                    tasks[1].cancel()  # before it is sent
                await asyncio.to_thread(is_sent.wait, TIMEOUT)
                tasks[0].cancel()  # while it is in flight
                is_canceled.set()
                results = await asyncio.gather(*tasks[2:])
                self.assertEqual([result and result.first_position for result in results], [2, 3, None, 1])
                self.assertEqual(send.call_args_list[0].args[2][1].count(b"task"), 3)

        is_sent, is_canceled = threading.Event(), threading.Event()
        asyncio.run(run())
        self.assertEqual(self.texts("task "), ["task 0", "task 2", "task 3", "task 4"])


class SmallLimits(unittest.TestCase):
    def test_only_the_oversized_appends_are_refused(self):
        async def append_all():
            async with raftd.AsyncLog(cluster.url(), producer="limits", timeout=TIMEOUT) as log:
                with get_queue_lock(log):
                    tasks = [asyncio.create_task(log.append(records)) for records in calls]
                    await asyncio.sleep(0)
                return await asyncio.gather(*tasks, return_exceptions=True)

        calls = [[f"{i} {part}".ljust(200) for part in "ab"] for i in range(30)]
        calls[7], calls[20] = ["small", "x" * 2000], ["x" * 1000] * 5  # exceed the record and the batch limit
        accepted = [record for records in calls if len(records[0]) == 200 for record in records]
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "log", record_bytes_max="1KiB")
            cluster.configure("n1", "raft", batch_bytes_max="4KiB")
            cluster.run("start")
            results = asyncio.run(append_all())
            self.assertEqual([results.pop(i).code for i in (20, 7)], ["too_large"] * 2)
            self.assertEqual([result.first_lsn for result in results], list(range(1, len(accepted), 2)))
            self.assertEqual([text for _, text in cluster.records("n1")], accepted)
            with raftd.Log(cluster.url(), producer="limits") as log:
                self.assertEqual(list(log.resume([*accepted, "next"])), ["next"])


class Failover(unittest.TestCase):
    def test_appends_of_32_threads_commit_once_while_processes_are_killed(self):
        def write(number):
            while not finished.is_set():
                batch = [f"{number}: {len(written[number])} {part}" for part in range(1 + number % 3)]
                written[number].append((log.append(batch), batch))

        def kill_gateway():
            name = cluster.names[log._get_producer().gateways._current]
            os.kill(int((cluster.dir / name / "raftgate.pid").read_text()), signal.SIGKILL)

        def wait_for_appends():
            before = [len(each) for each in written]
            until(lambda: all(len(each) > old + 1 for each, old in zip(written, before)), "appends of each thread")

        written, finished = [[] for _ in range(32)], threading.Event()
        with Cluster(3, start=False) as cluster, concurrent.futures.ThreadPoolExecutor(32) as threads, \
             raftd.Log(*start_with_gateways(cluster), timeout=TIMEOUT) as log:
            writers = [threads.submit(write, number) for number in range(32)]
            try:
                for kill in [kill_gateway, lambda: cluster.kill(cluster.wait_leader())] * 2:
                    wait_for_appends()
                    kill()
                    wait_for_appends()
                    cluster.run("start")
            finally:
                finished.set()
            for writer in writers:
                writer.result(TIMEOUT)
            expected = [(committed.first_lsn + i, text) for each in written for committed, batch in each
                        for i, text in enumerate(batch)]
            for found, acknowledged in itertools.zip_longest(cluster.records(cluster.wait_leader()), sorted(expected)):
                self.assertEqual(found, acknowledged)
            self.assertLess(log._get_producer()._state["last_sequence"], sum(map(len, written)) / 2)

    def test_tasks_keep_the_order_of_40_topics_while_processes_are_killed(self):
        async def write(log, topic):
            while not finished.is_set():
                texts = [str(len(written[topic]) + i) for i in range(3)]
                await asyncio.gather(log.append(texts[0], topic=topic), log.append(texts[1], topic=topic),
                                     log.append(texts[2], topic=topic, expect_position=len(written[topic]) + 3))
                written[topic] += texts

        def wait_for_appends():
            before = {topic: len(texts) for topic, texts in written.items()}
            until(lambda: all(len(written[topic]) > old for topic, old in before.items()), "appends of each task")

        def kill(log):
            try:
                wait_for_appends()
                name = cluster.names[log._log._get_producer().gateways._current]
                os.kill(int((cluster.dir / name / "raftgate.pid").read_text()), signal.SIGKILL)
                wait_for_appends()
                cluster.kill(cluster.wait_leader())
                wait_for_appends()
            finally:
                finished.set()

        async def run():
            async with raftd.AsyncLog(*start_with_gateways(cluster), timeout=TIMEOUT) as log:
                await asyncio.gather(asyncio.to_thread(kill, log), *(write(log, topic) for topic in written))
                async for record in log.tail(topic="t*"):
                    found[record.topic].append(record.data.decode())

        written, found = ({f"t{number}": [] for number in range(40)} for _ in range(2))
        finished = threading.Event()
        with Cluster(3, start=False) as cluster:
            asyncio.run(run())
        self.assertEqual(found, written)


if __name__ == "__main__":
    main()
