"""Tests how the Python client orders concurrent calls, and how their timeouts count the time in its queues. Without
these tests, a canceled append could be committed after a later one, or an outage could take one timeout for each call.

The cluster is a fake in this process. Its clock replaces that of the client's deadlines, and moves only on request."""

import asyncio
import base64
import concurrent.futures
import json
import math
import os
import threading
import unittest
import unittest.mock
import urllib.parse

from client.python import raftd
from tests.harness.cluster import TIMEOUT, main, until

URL, CALL_S = "http://127.0.0.1:1", 1000  # the client's timeout on the fake clock
LANES = 32
UNAVAILABLE = {"error": {"code": "unavailable", "message": "injected"}}


class FakeCluster:
    """Takes the place of Gateways.call(). The records are texts."""

    def __init__(self):
        self.now, self.lock = 0.0, threading.Lock()
        self.producers = {}  # by ID
        self.requests = []  # the texts of appends, and the method and path of other requests, in order of arrival
        self.lists = []  # the number of items in each shared request
        self.records = []
        self.gates = {}  # A request that has an Event here waits for it.
        self.lost = set()  # the appends that get no response and are not committed
        self.on_request = lambda name, deadline: None  # returns a response to replace the normal one

    def monotonic(self):
        return self.now

    def hold(self, *names):
        self.gates |= {name: threading.Event() for name in names}

    def release(self, *names):
        for name in names or list(self.gates):
            self.gates[name].set()

    def time_out(self, deadline, share=1.0):
        """Uses up that share of the time which `deadline` has left, and returns the response of an outage."""
        with self.lock:
            self.now += max(deadline.get_left(), 0) * share + 1
        return 503, UNAVAILABLE, 0

    def call(self, method, path, query, deadline, body=None, **_):
        if path == "/v1/appends":
            return 200, {"results": self.call_items(body, deadline)}, 0

        texts = []
        if query and query.get("format") == "jsonl":
            lines = [json.loads(line) for line in body.splitlines() if b"data_base64" in line]
            texts, body = [base64.b64decode(line["data_base64"]).decode() for line in lines], b""
        while body:
            end = 4 + int.from_bytes(body[:4], "big")
            texts, body = [*texts, body[4:end].decode().strip()], body[end:]
        name = "+".join(texts) or f"{method} {path}" + (f"/{query['id']}" if "id" in (query or {}) else "")

        self.requests.append(name)
        if name in self.gates:
            assert self.gates[name].wait(TIMEOUT), f"{name} was not released"
        if name in self.lost:
            return 503, UNAVAILABLE, 1
        if response := self.on_request(name, deadline):
            return response
        with self.lock:
            return 200, self.execute(method, path, query, texts), 0

    def call_items(self, body, deadline):
        results = []
        while body:
            line, body = body.split(b"\n", 1)
            length, text = line.decode().split()
            query = {name: int(value) if value.isdecimal() else value for name, value in urllib.parse.parse_qsl(text)}
            status, document, lost = self.call("POST", "/v1/records", query, deadline, body[:int(length)])
            results.append({"schema": 1, "item": len(results) + 1, "status": 504 if lost else status, **document})
            body = body[int(length):]
        self.lists.append(len(results))
        return results

    def execute(self, method, path, query, texts):
        if texts:
            producer = self.producers[query["producer"]]
            assert (query["epoch"], query["sequence"]) == (producer["epoch"], producer["last_sequence"] + 1)
            producer["last_sequence"] += 1
            self.records += texts
            return {"first_lsn": len(self.records) - len(texts) + 1, "count": len(texts), "topic_id": 1}

        if (method, path) == ("POST", "/v1/producers"):
            number = query.get("id", len(self.producers) + 1)
            producer = self.producers.setdefault(number, {"id": number, "key": "k", "epoch": 0, "last_sequence": 0})
            producer["epoch"] += 1
            return dict(producer)
        return {}


class Lanes(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.enterContext(unittest.mock.patch.object(raftd._http.Gateways, "call", self.cluster.call))
        self.enterContext(unittest.mock.patch.object(raftd._deadline, "time", self.cluster))

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.log = await self.enterAsyncContext(raftd.AsyncLog(URL, timeout=CALL_S))
        self.addCleanup(self.cluster.release)

    def start(self, text, **options):
        """Starts an append to the topic that the first word of `text` names."""
        return asyncio.ensure_future(self.log.append(text, topic=text.split()[0], **options))

    async def start_held(self, *texts):
        """Starts appends, and returns their tasks when each is in flight in a request of its own."""
        self.cluster.hold(*map(str.strip, texts))
        tasks = []
        for text in texts:
            tasks.append(self.start(text))
            await asyncio.sleep(0)
            until(lambda: text.strip() in self.cluster.requests, "the append is in flight")
        return tasks

    async def assert_waiting(self, *tasks):
        """Asserts that the calls of `tasks` are queued, and that the workers have decided not to start them."""
        await asyncio.sleep(0)
        queue, = self.log._log._queues.values()
        until(lambda: not queue._is_scheduled, "a worker has seen the calls")
        with queue._lock:
            waiting = set(queue._arrived).union(*(backlog.calls for backlog in queue._backlogs.values()))
        self.assertEqual(len(waiting), len(tasks))

    def wait_for_jobs(self, count):
        """Waits until only `count` lanes are busy. A lane becomes idle shortly after it has woken its callers."""
        queue, = self.log._log._queues.values()
        until(lambda: len(queue._jobs) == count, "the other lanes are idle")

    async def gather(self, tasks):
        """Releases all requests, and returns the code of each task's error, or None if it has succeeded."""
        await asyncio.sleep(0)
        self.cluster.release()
        results = await asyncio.wait_for(asyncio.gather(*tasks, return_exceptions=True), TIMEOUT)
        return [result.code if isinstance(result, Exception) else None for result in results]


class Order(Lanes):
    async def test_topics_are_concurrent_and_each_keeps_its_order(self):
        tasks = await self.start_held(*(f"t{topic} 0" for topic in range(LANES)))
        later = [self.start(f"t{topic} {number}") for number in (1, 2, 3) for topic in range(LANES + 4)]
        await self.assert_waiting(*later)

        self.assertEqual(set(await self.gather(tasks + later)), {None})
        self.assertEqual(sorted(self.cluster.records, key=lambda text: text.split()[0]), sorted(self.cluster.records))
        self.assertIn("t0 1+t0 2+t0 3", self.cluster.requests)  # although the calls were not consecutive

        await self.log.close()
        closed = [name for name in self.cluster.requests if name.startswith("DELETE")]
        self.assertEqual((len(self.cluster.producers), len(set(closed))), (LANES, LANES))

    async def test_an_atomic_append_keeps_its_order_in_each_of_its_topics_only(self):
        def start_atomic(*texts, **options):
            records = [raftd.NewRecord(text, topic=text.split()[0]) for text in texts]
            return asyncio.ensure_future(self.log.append(records, **options))

        tasks = await self.start_held("a 1", "b 1", "c 1")
        self.cluster.hold("a 2+b 2")
        later = [start_atomic("a 2", "b 2", expect={"c": 2}), start_atomic("a 3", "b 3"), start_atomic("a 4", "b 4"),
                 self.start("b 5", key="k"), start_atomic("b 6", "d 1"), self.start("c 2"), self.start("d 2")]
        await self.assert_waiting(*later)
        await start_atomic("x 1", "y 1")

        self.cluster.release("a 1", "b 1")
        self.wait_for_jobs(1)
        await self.assert_waiting(*later)
        self.cluster.release("c 1")
        until(lambda: "a 2+b 2" in self.cluster.requests, "the atomic append is in flight")
        await self.assert_waiting(*later[1:])

        self.assertEqual(set(await self.gather(tasks + later)), {None})
        self.assertEqual(sorted(self.cluster.records, key=lambda text: text.split()[0]), sorted(self.cluster.records))
        self.assertLessEqual({"a 3+b 3", "a 4+b 4", "b 6+d 1"}, set(self.cluster.requests))  # none was combined

    def test_threads_use_lanes_but_one_thread_needs_one_producer(self):
        with raftd.Log(URL) as log, concurrent.futures.ThreadPoolExecutor(4) as threads:
            for topic in "abc":
                log.append("alone", topic=topic)
            self.assertEqual(len(self.cluster.producers), 1)

            # The first thread sends its append itself, and the others wait for it.
            self.cluster.hold(*"abcd")
            futures = [threads.submit(log.append, "a", topic="a")]
            until(lambda: "a" in self.cluster.requests, "the first append is in flight")
            futures += [threads.submit(log.append, topic, topic=topic) for topic in "bcd"]
            until(lambda: sum(len(queue._arrived) for queue in log._queues.values()) == 3, "the others are queued")
            self.cluster.release("a")
            until(lambda: set("bcd") <= set(self.cluster.requests), "three appends are in flight")
            self.cluster.release()
            self.assertEqual([future.result().count for future in futures], [1] * 4)
        until(lambda: all(each.name != "raftd-append" for each in threading.enumerate()), "the idle workers have ended")

    async def test_a_named_producer_keeps_the_order_of_all_topics(self):
        self.log = await self.enterAsyncContext(raftd.AsyncLog(URL, producer="job"))
        texts = [f"t{number % 3} {number}" for number in range(30)]
        await self.gather([self.start(text) for text in texts])
        self.assertEqual((self.cluster.records, len(self.cluster.producers)), (texts, 1))

    async def test_an_ordered_call_runs_between_the_earlier_and_the_later_appends(self):
        for name, call in (("PUT /v1/cursors/c", lambda: self.log.set_cursor("c", 1)),
                           ("c", lambda: self.log.append("c", expect_lsn=1))):
            self.cluster.requests.clear()
            self.cluster.hold(name)
            tasks = await self.start_held("a", "b")
            tasks += [asyncio.ensure_future(call()), self.start("d")]
            self.cluster.release("a")
            await tasks[0]
            self.wait_for_jobs(1)
            await self.assert_waiting(*tasks[2:])

            self.cluster.release("b")
            until(lambda: name in self.cluster.requests, "the ordered call is in flight")
            tasks.append(self.start("e"))
            await self.assert_waiting(*tasks[3:])
            self.assertEqual(await self.gather(tasks), [None] * 5)

    async def test_a_canceled_append_is_not_overtaken(self):
        async def cancel_and_append():
            canceled.cancel()  # The canceled task does not run before the next append is queued.
            await self.log.append("b", topic="b")

        canceled, = await self.start_held("a")
        later = asyncio.ensure_future(cancel_and_append())
        await self.assert_waiting(later)
        await self.gather([later])
        self.assertEqual(self.cluster.records, ["a", "b"])

    async def test_unknown_appends_of_all_lanes_are_fenced_before_the_next_append(self):
        self.cluster.lost = {"a", "b", "c"}
        unknown = await self.start_held("a", "b", "c")
        self.assertEqual(await self.gather(unknown), ["unknown_outcome"] * 3)
        self.wait_for_jobs(0)

        # An append is refused while it could be overtaken.
        self.cluster.on_request = lambda name, _: name == "POST /v1/producers/3" and (503, UNAVAILABLE, 0)
        self.assertEqual(await self.gather([self.start("d")]), ["unavailable"])

        self.cluster.on_request = lambda *_: None
        self.cluster.requests.clear()
        self.cluster.hold("POST /v1/producers/3")
        tasks = [self.start("e")]
        await asyncio.sleep(0)
        until(lambda: "POST /v1/producers/3" in self.cluster.requests, "the last producer is being reopened")
        tasks.append(self.start("f"))
        await self.assert_waiting(tasks[1])
        await self.gather(tasks)
        self.assertEqual([task.exception().is_committed for task in unknown], [False] * 3)
        self.assertEqual(sorted(self.cluster.records), ["e", "f"])

    async def test_an_unknown_append_is_not_overtaken_while_its_lane_resolves_it(self):
        self.cluster.lost = {"a 1+a 2"}
        tasks = [*await self.start_held("a 0"), self.start("a 1")]
        await asyncio.sleep(0)
        self.cluster.hold("POST /v1/producers/1")
        self.cluster.now += 1
        tasks.append(self.start("a 2"))  # has time left when the batch fails
        await asyncio.sleep(0)

        # A refusal that is not progress leaves the two deadlines apart.
        self.cluster.on_request = lambda name, _: name == "a 0" and (503, UNAVAILABLE, 0)
        self.cluster.release("a 0")
        await asyncio.wait(tasks[:2], timeout=TIMEOUT)
        tasks.append(self.start("b"))
        await self.assert_waiting(tasks[3])
        self.assertEqual(await self.gather(tasks), ["unavailable", "unknown_outcome", None, None])

    async def test_resolve_finds_the_lane_of_the_append(self):
        self.cluster.lost = {"a", "b"}
        tasks = await self.start_held("a", "b")
        await self.gather(tasks)
        self.assertEqual(await self.gather([self.log.resolve(task.exception()) for task in tasks]), ["aborted"] * 2)

    async def test_a_large_upload_does_not_share_the_link(self):
        tasks = [*await self.start_held("a".ljust(100_000)), self.start("b")]
        await self.assert_waiting(tasks[1])
        self.cluster.now += 5 * CALL_S  # The link is slow.
        self.assertEqual(await self.gather(tasks), [None] * 2)

    async def test_close_has_one_deadline_for_all_lanes(self):
        await self.gather(await self.start_held("a", "b", "c"))
        self.cluster.requests.clear()
        self.cluster.on_request = lambda _, deadline: self.cluster.time_out(deadline)
        await self.log.close()
        self.assertEqual(self.cluster.requests, ["DELETE /v1/producers/" + self.cluster.requests[0][-1]])


class SharedRequests(Lanes):
    async def open_lanes(self, count):
        await self.gather(await self.start_held(*(f"open{lane}" for lane in range(count))))
        self.wait_for_jobs(0)
        self.cluster.records.clear()

    async def test_appends_accumulate_while_two_requests_are_in_flight(self):
        await self.open_lanes(6)
        self.enterContext(unittest.mock.patch.object(raftd._lanes, "_REQUEST_COUNTS_S", TIMEOUT))
        tasks = await self.start_held("a", "b")
        queue, = self.log._log._queues.values()
        for topic in "cdef":
            tasks.append(self.start(topic, expect_position=1))
            await asyncio.sleep(0)
            until(lambda: queue._is_waiting, "a worker waits for the end of a request")

        self.cluster.release("a")
        await asyncio.wait_for(asyncio.gather(*tasks[2:]), TIMEOUT / 2)
        self.assertEqual((await self.gather(tasks), self.cluster.lists), ([None] * 6, [4]))

        # The worker that still waits must not delay an append that could start at once.
        await asyncio.wait_for(self.start("g"), TIMEOUT / 2)

    async def test_a_lane_that_cannot_open_leaves_its_append_to_another(self):
        tasks = await self.start_held("a")
        self.cluster.on_request = lambda name, _: name == "POST /v1/producers" and (503, UNAVAILABLE, 0)
        tasks.append(self.start("b"))
        await asyncio.sleep(0)
        until(lambda: self.cluster.requests.count("POST /v1/producers") > 1, "the second lane has tried to open")
        self.assertEqual((await self.gather(tasks), len(self.cluster.producers)), ([None] * 2, 1))

    async def test_a_canceled_append_is_not_overtaken_between_its_attempts(self):
        def run_later(job, wake):
            handed.append(job)
            assert may_continue.wait(TIMEOUT)
            run(job, wake)

        await self.open_lanes(2)
        handed, may_continue, run = [], threading.Event(), raftd._lanes._AppendJob.run
        self.addCleanup(may_continue.set)
        self.enterContext(unittest.mock.patch.object(raftd._lanes._AppendJob, "run", run_later))
        self.cluster.lost = {"a"}
        with self.log._log._queues[os.getpid()]._lock:
            canceled, other = self.start("a"), self.start("b")
            await asyncio.sleep(0)
        await other  # does not wait for the retry of the first append
        until(lambda: handed, "the first append has left the shared request")

        canceled.cancel()
        later = self.start("c")
        await self.assert_waiting(later)
        self.cluster.lost = set()
        may_continue.set()
        self.assertEqual((await self.gather([later]), self.cluster.records), ([None], ["b", "a", "c"]))


class Timeouts(Lanes):
    def start_all(self, call, count=100):
        """Starts call(number) `count` times. No request proceeds before gather()."""
        self.cluster.hold("POST /v1/producers", "PUT /v1/cursors/c", "GET /v1/status")
        return [asyncio.ensure_future(call(number)) for number in range(count)]

    def list_calls(self):
        """Returns each kind of call that can wait, and how many of them may be in flight."""
        return {"many topics": (lambda number: self.log.append("x", topic=f"t{number}"), LANES),
                "one topic": (lambda number: self.log.append("x", topic="t", expect_position=number + 1), 1),
                "atomic": (lambda number: self.log.append("x", topic=f"t{number}", expect={"t": 1}), 1),
                "ordered": (lambda _: self.log.set_cursor("c", 1), 1),
                "unordered": (lambda _: self.log.status(), 32)}

    async def test_an_outage_ends_all_waiting_calls_after_one_timeout(self):
        self.cluster.on_request = lambda _, deadline: self.cluster.time_out(deadline)
        self.enterContext(unittest.mock.patch.object(raftd._lanes, "PAUSE_MAX_S", math.inf))  # is on the real clock
        for kind, (call, in_flight_max) in self.list_calls().items():
            with self.subTest(kind):
                self.cluster.requests.clear()
                self.assertEqual(set(await self.gather(self.start_all(call))), {"unavailable"})
                self.wait_for_jobs(0)
                self.assertLessEqual(len(self.cluster.requests), in_flight_max)

    async def test_a_call_gets_only_the_time_that_is_left(self):
        self.cluster.on_request = lambda _, deadline: self.cluster.time_out(deadline, share=0.75)
        await self.gather(self.start_all(self.list_calls()["ordered"][0]))
        self.assertLess(self.cluster.now, 1.1 * CALL_S)

    async def test_calls_wait_for_as_long_as_the_calls_ahead_make_progress(self):
        def take_time(name, _):
            self.cluster.now += CALL_S / 10
            return name == "x" and (409, {"error": {"code": "condition_failed", "message": "injected"}}, 0)

        # Only one call runs at a time. Otherwise a thread could be preempted while others use up its timeout.
        self.log._threads = raftd._threads.Threads(1)
        for kind, (call, _) in self.list_calls().items():
            self.cluster.requests.clear()
            held = await self.start_held(*(f"h{lane}" for lane in range(LANES - 1))) if kind == "many topics" else []
            self.cluster.on_request = take_time
            tasks = self.start_all(call, 30)
            await asyncio.sleep(0)
            self.cluster.release("POST /v1/producers", "PUT /v1/cursors/c", "GET /v1/status")
            await asyncio.wait(tasks, timeout=TIMEOUT)
            self.assertLessEqual(set(await self.gather(held + tasks)), {None, "condition_failed"}, kind)

    async def test_the_progress_of_other_topics_does_not_prolong_a_stalled_topic(self):
        self.cluster.on_request = lambda name, _: name.startswith("a ") and (503, UNAVAILABLE, 0)
        tasks = [*await self.start_held("a 1"), self.start("a 2")]
        await self.assert_waiting(tasks[1])

        self.cluster.now += 2 * CALL_S
        await self.start("b")
        self.wait_for_jobs(1)
        self.assertEqual(await self.gather(tasks), ["unavailable"] * 2)
        self.assertNotIn("a 2", self.cluster.requests)

    async def test_resolve_is_not_refused_because_it_has_waited(self):
        self.cluster.lost = {"a"}
        lost = self.start("a")
        await self.gather([lost])

        self.cluster.on_request = lambda _, deadline: self.cluster.time_out(deadline)
        self.cluster.hold("POST /v1/producers/1")
        codes = await self.gather([asyncio.ensure_future(self.log.resolve(lost.exception())) for _ in range(3)])
        self.assertEqual(codes, ["unknown_outcome"] * 3)

        # A thread waits for the lock of the producer instead.
        with raftd.Log(URL) as log, unittest.mock.patch.object(raftd._deadline.Deadline, "get_left", lambda _: -1):
            self.assertRaises(raftd.Unknown, log.resolve, lost.exception())


if __name__ == "__main__":
    main()
