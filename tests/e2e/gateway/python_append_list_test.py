"""Tests that appends that share a POST /v1/appends keep their own true outcomes (P3). Without these tests, a lost
response could store an append twice, or a refused append could be committed by a request that arrives late."""

import asyncio
import contextlib
import http.client
import json
import unittest.mock
from collections.abc import Callable

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import TIMEOUT, main
from tests.harness.lossy_proxy import Forwarder, LossyProxy
from tests.harness.tiers import long_tier


def open_lanes(queue: raftd._lanes.CallQueue, count: int) -> None:
    """Opens `count` lanes, so that as many appends can share their first request."""
    queue.producers += [queue.producers[0].create_sibling() for _ in range(count - len(queue.producers))]
    for producer in queue.producers:
        producer.open(raftd._deadline.Deadline(TIMEOUT))


def post_list(url: str, body: bytes) -> list[dict]:
    with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=TIMEOUT)) as connection:
        connection.request("POST", "/v1/appends", body)
        return json.loads(connection.getresponse().read())["results"]


def fail_item(result: dict, status: int) -> dict:
    """Returns the gateway's own temporary error in place of `result`."""
    return {"item": result["item"], "status": status, "schema": 1, "error": {"code": "unavailable", "message": "test"}}


class ListForwarder(Forwarder):
    """Records each POST. For a shared request, the proxy's on_list(body) returns the results, or None to close the
    connection. Without on_list, `list_fault` applies to the shared request only."""

    def do_POST(self) -> None:  # noqa: N802
        proxy, is_list = self.server, self.path == "/v1/appends"
        proxy.paths.append(self.path.partition("?")[0])
        if not is_list or not proxy.on_list:
            proxy.loses = proxy.list_fault if is_list else ""
            self.forward()
        elif (results := proxy.on_list(self.rfile.read(int(self.headers["Content-Length"])))) is not None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"schema": 1, "results": results}).encode())


class SharedRequests(OneMember):
    def start_proxy(self, fault: str | int = "", on_list: Callable | None = None) -> LossyProxy:
        proxy = self.enterContext(LossyProxy(self.url))
        proxy.RequestHandlerClass, proxy.paths, proxy.list_fault, proxy.on_list = ListForwarder, [], fault, on_list
        return proxy

    def append_together(self, proxies: list[LossyProxy], *calls: Callable, prepare: Callable | None = None) -> list:
        """Returns the result or the error of each call(log). All calls wait in the queue before the first starts."""
        async def run() -> list:
            async with raftd.AsyncLog(*(proxy.url for proxy in proxies), timeout=TIMEOUT) as log:
                if prepare:
                    await prepare(log)
                queue = log._log._get_queue(log._log._get_producer(), log._create_queue)
                open_lanes(queue, len(calls))
                for proxy in proxies:
                    proxy.paths.clear()
                with queue._lock:
                    tasks = [asyncio.create_task(call(log)) for call in calls]
                    await asyncio.sleep(0)
                return await asyncio.gather(*tasks, return_exceptions=True)

        return asyncio.run(run())

    def read(self, topic: str) -> list[str]:
        return [record.data.decode() for record in self.log().tail(topic=topic)]

    def test_a_bad_append_fails_alone(self) -> None:
        async def recreate_topic(log: raftd.AsyncLog) -> None:
            await log.append("old", topic="own/pinned")
            self.log().delete_topic("own/pinned")

        proxy, pair = self.start_proxy(), [raftd.NewRecord("e", topic="own/e"), raftd.NewRecord("f", topic="own/f")]
        self.log().append("first", topic="own/taken")
        results = self.append_together(
            [proxy],
            lambda log: log.append("a", "b", topic="own/a", expect_position=1),
            lambda log: log.append("c", topic="own/taken", expect_position=1),
            lambda log: log.append("d", topic="own/bad name"),
            lambda log: log.append(pair),
            lambda log: log.append("g", topic="own/pinned"),
            lambda log: log.append("h", topic="own/\ud800"),
            lambda log: log.append("i" * 70_000, topic="own/large"), prepare=recreate_topic)

        self.assertEqual([getattr(each, "count", None) or getattr(each, "code", type(each)) for each in results],
                         [2, "condition_failed", "bad_input", 2, 1, UnicodeEncodeError, 1])
        self.assertEqual((results[1].details["topic"], results[1].details["next_position"]), ("own/taken", 2))
        self.assertIn("own/bad name", str(results[2]))
        self.assertEqual(sorted(text[0] for text in self.read("own/*")), list("abeffgi"))
        # Only the append to the deleted topic and the large one need a request of their own.
        self.assertEqual(proxy.paths, ["/v1/appends", "/v1/records", "/v1/records"])

    def test_each_append_is_stored_once_whatever_happens_to_the_shared_request(self) -> None:
        def change(edit: Callable) -> Callable:
            return lambda body: edit(post_list(self.url, body))

        faults = {name: (name, None) for name in ("request", "answer", "duplicate", "timeout", "patience", 413, 502)}
        faults["item"] = "", change(lambda results: [fail_item(results[0], 504), *results[1:]])
        faults["short"] = "", change(lambda results: results[1:])
        faults["reversed"] = "", change(lambda results: results[::-1])

        # The fault ends with the first pause, because a shared request that has had no effect is repeated.
        proxy = self.start_proxy()
        self.enterContext(unittest.mock.patch.object(raftd._http.Gateways, "sleep",
                                                     lambda *_: setattr(proxy, "list_fault", "")))
        for name, (proxy.list_fault, proxy.on_list) in faults.items():
            with self.subTest(name):
                results = self.append_together(
                    [proxy],
                    lambda log, name=name: log.append("a", topic=f"once/{name}/a"),
                    lambda log, name=name: log.append("b", "c", topic=f"once/{name}/b", expect_position=1),
                    lambda log, name=name: log.append("d", topic=f"once/{name}/a"))

                stored = {record.data.decode(): record.lsn for record in self.log().tail(topic=f"once/{name}/*")}
                self.assertEqual(sorted(self.read(f"once/{name}/*")), list("abcd"))
                self.assertEqual([result.first_lsn for result in results], [stored[text] for text in "abd"])
                self.assertEqual(proxy.paths.count("/v1/appends"), 2 if name == "patience" else 1)

    @long_tier
    def test_a_refusal_after_a_lost_attempt_stays_true(self) -> None:
        """The first attempt arrives after the retry was refused, at a time when its condition holds."""
        bodies = []
        for name, results in (("request", None), ("item", [fail_item({"item": item}, 504) for item in (1, 2)])):
            with self.subTest(name), unittest.mock.patch.object(raftd._producer.Producer, "close"):
                topics = [f"late/{name}/{letter}" for letter in "ab"]
                for topic in topics:
                    self.log().create_topic(topic)
                proxy = self.start_proxy(on_list=lambda body, results=results: bodies.append(body) or results)
                errors = self.append_together([proxy], *(
                    lambda log, topic=topic: log.append("late", topic=topic, expect_position=2) for topic in topics))
                self.assertEqual([error.code for error in errors], ["condition_failed"] * 2)

                for topic in topics:
                    self.log().append("other", topic=topic)
                post_list(self.url, bodies.pop())
                self.assertEqual(self.read(f"late/{name}/*"), ["other"] * 2)

    @long_tier
    def test_an_error_of_the_retry_itself_does_not_deny_a_lost_attempt(self) -> None:
        proxy, untrusted = self.start_proxy("answer"), raftd.Refused("untrusted", "the gateway is not trusted")
        with unittest.mock.patch.object(raftd._producer.Producer, "send", side_effect=untrusted):
            errors = self.append_together([proxy], *(lambda log, topic=topic: log.append("x", topic=f"denied/{topic}")
                                                     for topic in "ab"))
        self.assertEqual(([type(error) for error in errors], self.read("denied/*")), ([raftd.Unknown] * 2, ["x"] * 2))

    @long_tier
    def test_the_failure_of_an_item_selects_the_next_gateway(self) -> None:
        proxies = [self.start_proxy(on_list=lambda _: [fail_item({"item": item}, 503) for item in (1, 2)])
                   for _ in range(2)]
        self.append_together(proxies, *(lambda log, topic=topic: log.append("x", topic=f"next/{topic}")
                                        for topic in "ab"))
        self.assertCountEqual([proxy.paths for proxy in proxies], [["/v1/appends"], ["/v1/records"] * 2])
        self.assertEqual(self.read("next/*"), ["x"] * 2)


if __name__ == "__main__":
    main()
