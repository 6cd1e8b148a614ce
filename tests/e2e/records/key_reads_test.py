"""Tests reads by key through raftctl, HTTP and Python. interfaces.txt has the ranges and errors that all clients share.

Without these tests, a deleted key could have a value, or a reader that reconnects could miss or repeat a record."""

import asyncio
import itertools
import json
import unittest
import urllib.error
import urllib.request
from collections.abc import Iterable
from typing import Any

from client.python import raftd
from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.helpers import follow, last_hint
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.tiers import long_tier


def values(records: Iterable[raftd.Record]) -> list[str]:
    return [record.data.decode() for record in records]


class KeyReads(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(1))
        self.log = self.enterContext(raftd.Log(self.cluster.url(), timeout=TIMEOUT))

    def ctl(self, line: str, **options: Any) -> Any:
        return self.cluster.run(*line.split(), **options)

    def open(self, path: str, headers: dict[str, str] | None = None) -> Any:
        request = urllib.request.Request(f"{self.cluster.url()}/v1/{path}", headers=headers or {})
        try:
            return self.enterContext(urllib.request.urlopen(request, timeout=TIMEOUT))
        except urllib.error.HTTPError as refusal:
            return self.enterContext(refusal)

    def put(self, topic: str, *pairs: str) -> None:
        """Appends one batch, with a record for each `KEY=VALUE`."""
        self.ctl(f"append --topic {topic} --key-separator =", stdin="\n".join(pairs))

    def test_the_newest_record_is_the_value_and_its_lsn_the_version(self) -> None:
        self.put("users", "ann=1", "bob=2", "ann=3", "anne=4")
        self.put("other", "ann=5")

        self.assertEqual(self.ctl("get end --topic users --key ann").stdout, "3")
        self.assertEqual(json.loads(self.ctl("get end --topic users --key ann -o json").stdout)["lsn"], 3)
        response = self.open("records/end?topic=users&record_key=ann")
        self.assertEqual((response.read(), response.headers["Raftd-Lsn"]), (b"3", "3"))
        record = self.log.get("end", topic="users", key="ann")
        self.assertEqual((record.data, record.lsn, record.topic, record.key), (b"3", 3, "users", b"ann"))
        self.assertEqual(self.log.get("end", topic="*", key=b"ann").topic, "other")

        # A key that the caller's input lacks must not select the records of other keys.
        self.assertRaisesRegex(TypeError, "key must be", self.log.get, "end", topic="users", key=None)
        self.assertRaisesRegex(TypeError, "key must be", self.log.tail, topic="users", key=None)

        # With a wrong URL, `not_found` would pass for a key without a value, and for a missing cursor.
        with raftd.Log(self.cluster.url() + "/v1") as misplaced:
            for call in lambda: misplaced.get("end", topic="users", key="ann"), lambda: misplaced.cursor("c"):
                with self.assertRaises(raftd.Refused) as caught:
                    call()
                self.assertEqual(caught.exception.code, "bad_input")

        self.ctl("append --topic users --key ann --tombstone")
        for key, message in (("ann", "deleted from users at LSN 6"), ("carl", "no record in users")):
            self.assertIn(message, self.ctl(f"get end --topic users --key {key}", check=6).stderr)
            self.assertEqual(self.open(f"records/end?topic=users&record_key={key}").status, 404)
            with self.assertRaisesRegex(raftd.Refused, message) as caught:
                self.log.get("end", topic="users", key=key)
            self.assertEqual(caught.exception.code, "not_found")
        self.assertEqual([(each.lsn, each.is_tombstone) for each in self.log.tail(topic="users", key="ann")],
                         [(1, False), (3, False), (6, True)])

    @long_tier
    def test_a_number_selects_a_record_only_if_it_has_the_key(self) -> None:
        self.put("t", "a=1", "b=2", "a=3")
        self.assertEqual(self.ctl("get 3 --topic t --key a").stdout, "3")
        self.assertEqual(self.log.get(lsn=3, topic="t", key="a").data, b"3")
        self.assertEqual(self.open("records/first?topic=t&record_key=b").read(), b"2")
        self.ctl("get 2 --topic t --key a", check=6)
        self.assertEqual(self.open("records/2?topic=t&record_key=a").status, 404)

    @long_tier
    def test_keys_are_any_bytes_and_values_any_size(self) -> None:
        keys = b"", b"\xff\0 +&%", b"-k", b"k" * 2000
        self.log.append("no key", topic="t")
        for key in keys:
            self.log.append(key * 100, topic="t", key=key)
        for key in keys:
            self.assertEqual([record.data for record in self.log.tail(topic="t", key=key)], [key * 100])
            self.assertEqual(self.log.get("end", topic="t", key=key).data, key * 100)
        self.assertEqual(self.open("records/end?topic=t&record_key=" + "k" * 2000).read(), b"k" * 200_000)

    @long_tier
    def test_bad_input_names_its_part(self) -> None:
        self.put("t", "k=1")
        for line, part in (("tail --key k", "--topic"), ("get end --key k", "--topic"),
                           ("tail --topic t --key k --cursor c", "--cursor"),
                           ("get end --topic t --key " + "k" * 70_000, "the key has 70000 bytes")):
            self.assertIn(part, self.ctl(line, check=2).stderr)
        self.assertIn("topic missing does not exist", self.ctl("get end --topic missing --key k", check=6).stderr)
        for path in "records?record_key=k", "records/end?record_key=k", "records/end?topic=t*":
            response = self.open(path)
            self.assertEqual(response.status, 400)
            self.assertIn("`record_key`", json.load(response)["error"]["message"])
        self.assertRaisesRegex(ValueError, "key requires a topic", self.log.get, "end", key="k")
        self.assertRaisesRegex(TypeError, "key must be", self.log.tail, topic="t", key=17)
        for key in "k" * 6145, b"\xff" * 2049:
            self.assertRaisesRegex(ValueError, "the key takes .* raftctl", self.log.get, "end", topic="t", key=key)
        for key in "k" * 6144, b"\xff" * 2048:
            self.assertEqual(list(self.log.tail(topic="t", key=key)), [])

    def test_a_history_with_a_loss_fails_with_a_way_out(self) -> None:
        self.put("t", "k=1", "other=2", "k=3")
        self.ctl("trim --topic t --before 2 --yes")
        done = self.ctl("tail --topic t --key k", check=6)
        self.assertEqual(last_hint(done), "raftctl tail --topic t --key k --from first")
        self.assertEqual(follow(last_hint(done), self.cluster.dir).stdout, "3\n")

        refusal = self.open("records?topic=t&record_key=k")
        self.assertEqual(refusal.status, 410)
        loss = json.load(refusal)["error"]["accepted_loss"]
        self.assertEqual(self.open(f"records?topic=t&record_key=k&format=lines&accepted_loss={loss}").read(), b"3\n")

    def test_an_event_stream_resumes_only_in_its_topic(self) -> None:
        def open_stream(**headers: str) -> Any:
            return self.open("records?topic=t&record_key=k", {"Accept": "text/event-stream", **headers})

        def next_event(stream: Any) -> tuple[str, str]:
            for first, second in itertools.pairwise(line.decode().strip() for line in stream):
                if first.startswith("id: ") and second.startswith("data: "):
                    return first[4:], json.loads(second[6:])["data"]
            raise AssertionError("the stream has ended")

        self.put("t", "k=1", "other=2", "k=3")
        event_id, data = next_event(open_stream())
        self.assertEqual(data, "1")
        resumed = open_stream(**{"Last-Event-ID": event_id})
        self.assertEqual(next_event(resumed)[1], "3")
        self.put("t", "other=4", "k=5")
        self.assertEqual(next_event(resumed)[1], "5")

        self.ctl("topic delete t --yes")
        self.assertEqual(open_stream(**{"Last-Event-ID": event_id}).status, 404)
        self.put("t", "k=6")
        self.assertEqual(open_stream(**{"Last-Event-ID": event_id}).status, 404)
        self.assertEqual(self.log.get("end", topic="t", key="k").data, b"6")

    def test_python_follows_a_key_into_a_new_topic_and_through_a_restart(self) -> None:
        early = self.enterContext(raftd.Log(self.cluster.url())).tail("end", True, topic="t", key="k", timeout=TIMEOUT)
        self.put("t", "k=1", "k=2", "other=3")
        late = self.log.tail(follow=True, last=1, topic="t", key="k", timeout=TIMEOUT)
        self.assertEqual((values(itertools.islice(early, 2)), next(late).data), (["1", "2"], b"2"))

        self.ctl("stop")
        self.ctl("start")
        self.put("t", "other=4", "k=5")
        self.assertEqual(values([next(early), next(late)]), ["5", "5"])
        self.ctl("topic delete t --yes")
        self.put("t", "k=6")
        self.assertRaisesRegex(raftd.Refused, "deleted", next, late)

    def test_async_python_reads_by_key(self) -> None:
        async def read() -> list[raftd.Record]:
            async with raftd.AsyncLog(self.cluster.url(), timeout=TIMEOUT) as log:
                history = [record async for record in log.tail(topic="t", key="k")]
                return [*history, await log.get("end", topic="t", key="k")]

        self.put("t", "k=1", "other=2", "k=3")
        self.assertEqual(values(asyncio.run(read())), ["1", "3", "3"])

    @long_tier
    def test_a_compacted_key_keeps_its_version(self) -> None:
        self.ctl("retention set --topic t --compact --yes")
        self.put("t", "k=1", "other=2", "k=3", "other=4")
        self.ctl(f"trim --erase --timeout {TIMEOUT}s")
        self.assertEqual(self.ctl("tail --topic t --key k -n 5 --with-lsn").stdout, "3\t3\n")
        self.assertEqual([record.lsn for record in self.log.tail(topic="t", key="k")], [3])
        self.assertEqual(self.log.get("end", topic="t", key="k").lsn, 3)


@requires_kcat
class KafkaRecords(unittest.TestCase):
    def test_a_key_is_found_in_the_partition_that_its_producer_chose(self) -> None:
        with KafkaCluster(1) as cluster, raftd.Log(cluster.url(), timeout=TIMEOUT) as log:
            cluster.run("topic", "create", "t", "--partitions", 3)
            lines = "".join(f"k{number % 7}={number}\n" for number in range(21))
            cluster.kcat("-P", "-t", "t", "-K", "=", "-Z", "-z", "lz4", stdin=lines + "k6=\n")
            until(lambda: len(list(log.tail(topic="t@*"))) == 22, "the records have arrived")

            for key in range(6):
                self.assertEqual(values(log.tail(topic="t@*", key=f"k{key}")), [str(key + 7 * i) for i in range(3)])
                counts = [len(list(log.tail(topic=name, key=f"k{key}"))) for name in ("t@0", "t:1", "t:2")]
                self.assertEqual(sorted(counts), [0, 0, 3])
            self.assertEqual(cluster.run("get", "end", "--topic", "t@*", "--key", "k5").stdout, "19")
            self.assertIn("deleted", cluster.run("get", "end", "--topic", "t@*", "--key", "k6", check=6).stderr)
            self.assertIn("t@0", cluster.run("get", "end", "--topic", "t", "--key", "k5", check=2).stderr)
            self.assertRaisesRegex(raftd.Refused, "t@0", log.get, "end", topic="t", key="k5")


if __name__ == "__main__":
    main()
