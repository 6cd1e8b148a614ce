"""Tests retention and pattern reads in the Python client."""

import asyncio
import concurrent.futures
import datetime
import re
import urllib.request
import warnings

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember
from tests.e2e.storage.erasure_test import search
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.tiers import long_tier


class Retention(OneMember):
    def assert_refused(self, code, call, *arguments, **options):
        with self.assertRaises(raftd.Refused) as caught:
            call(*arguments, **options)
        self.assertEqual(caught.exception.code, code)
        return caught.exception

    def test_rules_and_trims(self):
        log = self.log()
        log.set_retention(records=10**6, age="1d")
        log.set_retention_rule("audit/*", datetime.timedelta(days=2))
        log.append("a", "b", topic="audit/a")
        last = log.append("x", topic="debug").last_lsn
        trimmed, found = log.trim("end"), log.retention()
        self.assertEqual((trimmed.first_lsn, trimmed.rules), (last + 1, found.rules))
        self.assertEqual((found.bytes, found.age_ms, found.records), (None, 86_400_000, 10**6))
        self.assertEqual([(rule.pattern, rule.topics) for rule in found.rules], [("audit/*", 1)])
        self.assert_refused("trimmed", list, log.tail(topic="debug"))
        self.assert_refused("beyond_end", log.trim, 4, topic="audit/a")
        self.assert_refused("bad_input", log.set_retention_rule, "a*b", "forever")
        self.assertIn("'audit/*'", str(self.assert_refused("bad_input", log.set_retention_rule, "audit/", "forever")))
        self.assertRaises(ValueError, log.trim, 1, topic="audit/*")
        self.assertRaises(TypeError, log.set_retention_rule, "audit/*", None)

        async def trim_and_describe():
            async with raftd.AsyncLog(self.url) as other:
                await other.trim(2, topic="audit/a")
                await other.erase(wait=True, timeout=TIMEOUT)
                return await other.describe_topic("audit/a")

        topic = asyncio.run(trim_and_describe())
        self.assertEqual((topic.first_position, topic.rule), (2, raftd.RetentionRule("audit/*", 172_800_000)))
        self.assertEqual(topic.last_write_ms, log.get(2, topic=topic).timestamp_ms)
        log.resume_retention_rules()
        log.delete_retention_rule("audit/*")
        self.assertEqual(log.describe_topic("audit/a").first_position, 3)

    def test_erasure_fails_with_its_obstacle(self):
        log = self.log()
        last = log.append("SECRET", topic="customer").last_lsn
        log.put_checkpoint(last, b"state", name="app")
        log.delete_topic("customer")
        with self.assertRaises(raftd.Error) as caught:
            log.erase(wait=True, superseded=False)
        self.assertEqual((caught.exception.code, caught.exception.details["obstacles"][0]["kind"]),
                         ("conflict", "checkpoint"))
        self.assertRaises(ValueError, log.erase, superseded=False)
        log.delete_checkpoint(last, name="app")
        log.erase(wait=True, timeout=TIMEOUT)
        self.assertEqual(search(self.cluster, "n1", "SECRET"), [])

    def test_a_pattern_is_read_in_log_order(self):
        def read(*arguments, **options):
            return [record.data.decode() for record in log.tail(*arguments, topic="order/*", **options)]

        log = self.log()
        self.assertEqual(read(), [])
        lsns = [log.append(data, topic=topic).last_lsn for data, topic in (
            ("a", "order/1"), ("x", "orders"), ("b", "order/2"), ("x", ...), ("c", "order/1"), ("x", "mail"))]
        self.assertEqual([read(), read("first"), read("-1h")], [["a", "b", "c"]] * 3)
        self.assertEqual([read(lsns[1]), read(lsns[5]), read("end"), read("@2096-01-01")], [["b", "c"], [], [], []])
        self.assertEqual([read(to=lsns[3]), read(to=lsns[3], follow=True)], [["a", "b"]] * 2)
        self.assert_refused("bad_input", log.append, "d", topic="order/*")
        self.assertRaises(ValueError, log.delete_topic, "order/*")
        log.trim(2, topic="order/1")
        self.assert_refused("trimmed", read)
        self.assertRaisesRegex(raftd.Refused, 'at "first"', read)
        self.assertEqual(read("first"), ["b", "c"])

    def test_the_consumer_of_a_pattern_skips_only_trimmed_records(self):
        def consume(name, **options):
            records = []
            log.consume(name, records.append, follow=False, topic="job/*", **options)
            return [record.data.decode() for record in records]

        log = self.log()
        log.append("a", topic="job/1")
        log.append("lost", "b", topic="job/2")
        end = log.append("x").last_lsn + 1
        log.trim(2, topic="job/2")
        self.assert_refused("trimmed", consume, "jobs")
        with self.assertRaises(raftd.Refused) as caught:
            consume("jobs")
        self.assertIn("skip_trimmed=True", str(caught.exception))
        self.assertEqual((consume("jobs", skip_trimmed=True), log.cursor("jobs", topic="job/*")), (["a", "b"], end))
        log.set_cursor("rest", "first", topic="job/*")
        self.assertEqual(consume("rest"), ["a", "b"])
        self.assertEqual((log.cursors(topic="job/*"), log.cursors()), ({"jobs": end, "rest": end}, {}))
        for topic in (..., "j*"):
            self.assert_refused("conflict", log.consume, "jobs", print, follow=False, topic=topic)
        with concurrent.futures.ThreadPoolExecutor(1) as thread, self.log() as follower:
            records = []
            done = thread.submit(follower.consume, "jobs", records.append, topic="job/*")
            log.append("c", topic="job/3")
            end = log.append("x").last_lsn + 1
            until(lambda: done.done() or log.cursor("jobs", topic="job/*") == end, "the cursor after the last record")
        self.assertEqual((done.result(), [record.topic for record in records]), (None, ["job/3"]))


class Gaps(OneMember):
    def test_a_gap_is_never_silent(self):
        def consume(name, **options):
            records = []
            log.consume(name, records.append, follow=False, **options)
            return [record.lsn for record in records]

        def assert_gap(lsn, call, *arguments, **options):
            with self.assertRaises(raftd.Refused) as caught:
                call(*arguments, **options)
            self.assertEqual((caught.exception.code, caught.exception.details["gap_lsn"]), ("trimmed", lsn))
            self.assertIn("allow_gaps=True", str(caught.exception))

        async def read():
            async with raftd.AsyncLog(self.url) as other:
                return [record.lsn async for record in other.tail(allow_gaps=True)]

        log = self.log()
        log.set_retention_rule("kept", bytes=1 << 30)
        for topic in ("gone", ..., "gone", "kept", "gone"):
            log.append("x", topic=topic)
        self.assertEqual((log.topic("kept").policy.bytes, log.retention().rules[0].bytes), (1 << 30, 1 << 30))
        self.cluster.run("topic", "delete", "gone", "--erase", "--yes", "--timeout", "30s")
        self.assertEqual((log.retention().first_lsn, log.retention().gapless_lsn), (1, 6))
        self.assertEqual([[record.lsn for record in log.tail(allow_gaps=True)], asyncio.run(read())], [[2, 4]] * 2)
        self.assertEqual(list(log.tail("-2h", to="-1h", allow_gaps=True)), [])
        with urllib.request.urlopen(self.url + "/v1/records?from=2&to=-1h", timeout=TIMEOUT) as empty:
            self.assertEqual((empty.headers["Raftd-Count"], empty.read()), ("0", b""))
        assert_gap(1, list, log.tail())
        assert_gap(3, list, log.tail(2))
        assert_gap(3, list, log.tail(2, follow=True))
        assert_gap(1, lambda: list(log.tail(last=9)))
        assert_gap(3, log.get, 3)
        assert_gap(1, consume, "reader", skip_trimmed=True)
        self.assertEqual((consume("reader", allow_gaps=True), log.cursor("reader")), ([2, 4], 6))
        self.assertRaises(ValueError, log.tail, topic="kept", allow_gaps=True)
        for location in "-1h", "first", 1:  # LSNs 2 and 4 would be skipped.
            with self.assertRaisesRegex(raftd.Refused, "a hold needs the complete log") as caught:
                log.set_cursor("holder", location, hold=True)
            self.assertIn("set the hold at LSN 6", str(caught.exception))
        log.set_cursor("holder", 6, hold=True)
        self.assertEqual(log.cursor("holder"), 6)

        # The output of a read is valid input, although it reports the gaps.
        with urllib.request.urlopen(self.url + "/v1/records", timeout=TIMEOUT) as response:
            lines = response.read()
        self.assertIn(b'"gap"', lines)
        copy_url = self.url + "/v1/records?format=jsonl&topic=copy&ignore_topics"
        urllib.request.urlopen(copy_url, lines, TIMEOUT).close()
        self.cluster.run("append", "--format", "jsonl", "--topic", "copy", "--ignore-topics", stdin=lines.decode())
        self.assertEqual([record.data for record in log.tail(topic="copy")], [b"x"] * 4)


class Compaction(OneMember):
    def wait_for_released_buffers(self):
        def get_buffered_bytes():
            with urllib.request.urlopen(self.url + "/metrics", timeout=TIMEOUT) as response:
                return float(re.search(rb'raftgate_buffered_bytes{.*"download".*} (.*)', response.read())[1])

        # A stalled reader keeps only the chunk that it is sending, which is a small part of a record.
        until(lambda: get_buffered_bytes() < 900_000, "the gateway releases the buffers of the stalled readers")

    def test_keys_headers_and_tombstones_are_read_back(self):
        log = self.log(producer="keys")
        records = [raftd.NewRecord(b"\xff", b"\xfe", (("h\udcff", b"\x00"), ("a", None), ("a", b""))),
                   raftd.NewRecord(b"", b""), raftd.NewRecord(b"plain"), raftd.NewRecord(b"", b"k", (), True)]
        lsn = log.append(records, topic="keys").first_lsn
        found = list(log.tail(topic="keys"))
        self.assertEqual([raftd.NewRecord(r.data, r.key, r.headers, r.is_tombstone) for r in found], records)
        self.assertEqual([log.get(position, topic="keys") for position in (1, 2, 3, 4)], found)
        self.assertEqual(log.get(lsn), found[0])
        self.assertEqual(list(self.log(producer="keys").resume([*found, "next"], topic="keys")), ["next"])
        with self.assertRaisesRegex(raftd.Refused, "differs"):
            self.log(producer="keys").resume([*records[:3], raftd.NewRecord(b"", b"k")], topic="keys")
        for arguments, options in ((("a", "b"), {"key": "k"}), (("a",), {"key": "k", "is_tombstone": True}),
                                   ((), {"is_tombstone": True}), ((), {"key": "k"})):
            self.assertRaises(ValueError, log.append, *arguments, **options)

    def test_a_null_value_without_a_key_can_be_copied(self):
        """Kafka producers write such records."""
        self.cluster.run("append", "--topic", "null", "--format", "jsonl", stdin='{"tombstone":true}\n')
        log = self.log()
        log.append(log.get(1, topic="null"), topic="null")
        self.assertEqual([(record.key, record.is_tombstone) for record in log.tail(topic="null")], [(None, True)] * 2)

    def test_a_table_that_is_compacted_during_its_read_keeps_all_keys(self):
        log, keys = self.log(), [str(n) for n in range(40)]
        for key in keys:  # more than the buffers between the members and the reader hold
            log.append(bytes(900_000), topic="busy", key=key)
        readers = {"before the rule": log.tail(topic="busy")}
        found = {"before the rule": {next(readers["before the rule"]).key}}
        log.set_retention_rule("busy", compact=True)
        for name, topic in (("topic", "busy"), ("pattern", "bus*")):
            readers[name] = log.tail(topic=topic)
            found[name] = {next(readers[name]).key}
        log.append([raftd.NewRecord("new", key) for key in keys], topic="busy")
        log.erase()
        until(lambda: next(log.tail(topic="busy")).data == b"new", "the compaction")
        self.wait_for_released_buffers()
        counts = {name: len(found[name] | {record.key for record in records}) for name, records in readers.items()}
        self.assertEqual(counts, dict.fromkeys(readers, len(keys)))

    @long_tier
    def test_the_last_records_of_a_key_end_with_its_value_despite_compaction(self):
        log = self.log()
        for _ in range(40):  # more than the buffers between the members and the reader hold
            log.append(bytes(900_000), topic="states", key="k")
        records = log.tail(topic="states", key="k", last=40)
        next(records)

        log.set_retention_rule("states", compact=True)
        newest = log.append("new", topic="states", key="k").last_lsn
        log.erase()
        until(lambda: next(log.tail(topic="states")).lsn == newest, "the compaction")
        self.wait_for_released_buffers()
        self.assertEqual([record.lsn for record in records][-1:], [newest])

    def test_readers_reach_the_end_after_tombstones(self):
        def read():
            log.erase()
            return [record.position for record in log.tail(topic="swept")]

        log = self.log()
        log.set_retention_rule("swept", compact=True, tombstone_age="1ms")
        log.append(raftd.NewRecord("x", "a"), *(raftd.NewRecord(key=key, is_tombstone=True) for key in "bc"),
                   topic="swept")
        until(lambda: read() == [1], "the removal of the tombstones")
        log.consume("reader", lambda record: None, follow=False, topic="swept")
        self.assertEqual(log.cursor("reader", topic="swept"), 4)

    def test_readers_skip_the_gaps(self):
        def read(*arguments, **options):
            return [record.position for record in log.tail(*arguments, topic="table", **options)]

        async def delete_and_read():
            async with raftd.AsyncLog(self.url) as other:
                await other.append(topic="table", key="a", is_tombstone=True)
                return [record.is_tombstone async for record in other.tail(5, topic="table")]

        log = self.log()
        log.set_retention_rule("table", compact=True, tombstone_age="1h")
        log.append([raftd.NewRecord(str(n), key) for n, key in enumerate("aabc")], topic="table")
        log.append("x", topic="table", key="d")
        log.append("y", topic="table", key="d", headers={"h": "v"})
        self.cluster.run("snapshot", "take")
        log.erase()
        until(lambda: read() == [2, 3, 4, 6], "the compaction")
        with warnings.catch_warnings(action="error"):  # The first gap is not a trim.
            self.assertEqual([read("first"), read("-1h"), read(last=99)], [[2, 3, 4, 6]] * 3)
        self.assertEqual([read(5), read(to=5), read(5, to=5), read(3, to=5, follow=True)], [[6], [2, 3, 4], [], [3, 4]])
        with self.assertRaisesRegex(raftd.Refused, "compaction"):
            log.get(5, topic="table")
        topic = log.describe_topic("table")
        self.assertEqual((topic.policy, topic.has_gaps), (raftd.TopicPolicy(None, True, 3_600_000, None, None, False,
                                                                            "exact_rule"), True))
        self.assertEqual((topic.first_position, topic.rule.compact), (1, True))
        records = []
        log.consume("reader", records.append, follow=False, topic="table")
        self.assertEqual((records[-1].headers, log.cursor("reader", topic="table")), ((("h", b"v"),), 7))
        self.assertEqual(asyncio.run(delete_and_read()), [False, True])


if __name__ == "__main__":
    main()
