"""Tests how the Python client decodes packed records and hands out its batches. Without these tests, a record could be
lost, repeated or delayed if a read or a connection ends at an unusual byte. No process is started."""

import asyncio
import dataclasses
import functools
import http.client
import io
import json
import time
import types
import unittest
import unittest.mock
import urllib.parse

from client.python import raftd
from tests.harness.cluster import main
from tests.harness.packed import MEDIA_TYPE, encode_notice, encode_record

RECORDS = [raftd.Record(1, 7, b"plain"), raftd.Record(2, 7, b"\r\n0\r\n\r\n"),
           raftd.Record(3, 7, b"\xff", "t", 1, b"k", (("h", None), ("", b""), ("long", b"v" * 64))),
           raftd.Record(5, 7, b""), raftd.Record(6, 7, b"", "t", 2, b"", (), True)]
UNKNOWN_FLAG = 8

# The items with which each LSN ends. LSN 4 is a gap, which follows a heartbeat.
ITEMS = {record.lsn: encode_record(record, UNKNOWN_FLAG if record.lsn == 5 else 0) for record in RECORDS}
ITEMS[4] = encode_notice() + encode_notice(next=5)


def encode_response(query, **notice):
    """Returns the response with the items that `query` requests. Its chunks end in the middle of items."""
    first, last = int(query["from"]), int(query.get("to", 6))
    body = b"".join([encode_notice(next=first, last=last, **notice), *(ITEMS[lsn] for lsn in range(first, last + 1)),
                     encode_notice(end=True, complete=True)])
    chunks = [body[at:at + 200] for at in range(0, len(body), 200)]
    return (f"HTTP/1.1 200 OK\r\nContent-Type: {MEDIA_TYPE}\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
            + b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in [*chunks, b""]))


WHOLE = encode_response({"from": 1})


def respond(query):
    return [encode_response(query)]


def refuse(status, code, message):
    """Returns a function like respond() for an error response."""
    body = json.dumps({"schema": 1, "error": {"code": code, "message": message}}).encode()
    return lambda _: [b"HTTP/1.1 %d Error\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)]


class Connection(io.RawIOBase):
    """Stands in for a Connection and its socket. A read never goes past the end of one of the `parts`."""

    def __init__(self, get_parts):
        self.sock, self.parts, self._get_parts = self, [], get_parts

    def exchange(self, _, target, *__):
        self.parts = self._get_parts(dict(urllib.parse.parse_qsl(target.partition("?")[2])))
        response = http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda _: io.BufferedReader(self, 1 << 20)))
        response.begin()
        return response

    def readable(self):
        return True

    def readinto(self, buffer):
        part = self.parts.pop(0) if self.parts else b""
        size = min(len(part), len(buffer))
        buffer[:size] = part[:size]
        if size < len(part):
            self.parts.insert(0, part[size:])
        return size


class Streams(unittest.TestCase):
    def setUp(self):
        self.responses = []  # for each connection, a function from the query to the parts of the response
        self.enterContext(unittest.mock.patch.multiple(
            raftd._http.Gateways, _connect=lambda *_: Connection(self.responses.pop(0)), sleep=lambda *_: None,
            interrupt_reads=lambda _: None, _take_idle=lambda *_: None))
        self.log = self.enterContext(raftd.Log("http://127.0.0.1:1"))

    def tail(self, *responses, log=None, to=6):
        self.responses[:] = responses
        return (log or self.log).tail(1, follow=True, to=to, allow_gaps=True)

    def test_a_read_may_end_at_any_byte(self):
        for at in range(1, len(WHOLE)):
            self.assertEqual(list(self.tail(lambda _: [WHOLE[:at], WHOLE[at:]])), RECORDS, at)
        self.assertEqual(list(self.tail(lambda _: [bytes([byte]) for byte in WHOLE])), RECORDS)

    def test_a_connection_may_end_at_any_byte(self):
        for at in range(WHOLE.index(b"\r\n\r\n") + 4, len(WHOLE)):
            self.assertEqual(list(self.tail(lambda _: [WHOLE[:at]], respond)), RECORDS, at)
            self.responses[:] = lambda _: [WHOLE[:at]], respond
            self.assertEqual(list(self.log.tail(1, allow_gaps=True)), RECORDS, at)

    def test_a_later_stream_keeps_what_the_first_one_has_selected(self):
        """Otherwise a tail could continue in a newer topic, miss a deletion, or move its end."""
        def respond_partly(notice, query):
            queries.append(query)
            whole = encode_response({"from": 1, "to": 2}, **notice)
            return [whole[:whole.index(ITEMS[1])]]

        for options, notice, expected in (
                ({"topic": "t@0"}, {"topic_id": 9}, {"topic": "t@0", "topic_id": "9", "from": "1", "to": "2"}),
                ({"topic": "t*", "start": "first"}, {"accepted_loss": 1, "as_of": 8},
                 {"topic": "t*", "accepted_loss": "1", "as_of": "8", "from": "1", "to": "2"}),
                ({"last": 1}, {}, {"allow_gaps": "false", "from": "1", "to": "1"}),
                ({"start": 1, "to": "-1h", "follow": True}, {"to_ms": 1500},
                 {"allow_gaps": "false", "from": "1", "to": "@1970-01-01T00:00:01.500+00:00"})):
            queries = []
            self.responses[:] = [functools.partial(respond_partly, notice)] * 2
            with self.assertRaises(IndexError):  # There is no third response.
                list(self.log.tail(**options))
            self.assertEqual(queries[1], {"format": "packed", "follow": "true", **expected})

    def test_a_tail_that_stays_over_its_quota_fails_as_busy(self):
        busy = refuse(429, "busy", "too many requests")
        with unittest.mock.patch.multiple(raftd._http.Gateways, _connect=lambda *_: Connection(busy),
                                          sleep=lambda _, seconds: time.sleep(max(seconds, 0))):
            for options in {}, {"start": 2, "to": 1}:  # The second range needs a lookup.
                with self.assertRaises(raftd.Refused) as caught:
                    list(self.log.tail(timeout=1, **options))
                self.assertEqual(caught.exception.code, "busy", options)

    def test_a_gateway_without_packed_records_must_be_upgraded(self):
        for read, message in ((lambda: list(self.log.tail()), "invalid value `packed` for `format`: expected one of"),
                              (lambda: self.log.get(1), "GET /v1/records/{lsn} has no parameter `format`")):
            self.responses[:] = [refuse(400, "bad_input", message)]
            self.assertRaisesRegex(raftd.Refused, "upgrade the gateways", read)

    def test_a_record_is_delivered_without_a_further_read(self):
        end = WHOLE.index(ITEMS[1]) + len(ITEMS[1])
        parts = [WHOLE[:end], WHOLE[end:]]
        self.assertEqual(next(self.tail(lambda _: parts)), RECORDS[0])
        self.assertEqual(parts, [WHOLE[end:]])

    def test_a_tail_can_end_inside_a_batch(self):
        self.assertEqual(list(self.tail(respond, to=1)), RECORDS[:1])
        records = self.tail(respond)
        next(records)
        self.log.close()
        self.assertEqual(list(records), [])

    def test_other_tasks_run_inside_a_batch(self):
        async def read():
            async with raftd.AsyncLog("http://127.0.0.1:1") as log:
                async for record in self.tail(respond, log=log, to=2):
                    order.append(record.lsn)
                    asyncio.get_running_loop().call_soon(order.append, "other")

        order = []
        with unittest.mock.patch.object(raftd._tails, "TURN_S", 0):
            asyncio.run(read())
        self.assertEqual(order, [1, "other", 2, "other"])

    def test_an_async_tail_can_end_inside_a_batch(self):
        async def read():
            async with raftd.AsyncLog("http://127.0.0.1:1") as log:
                records = self.tail(respond, log=log)
                await anext(records)
                await records.aclose()
                await asyncio.sleep(0)  # An abandoned generator would now have a task that closes it.
                self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})
                records = self.tail(respond, log=log)
                await anext(records)
            self.assertEqual([record async for record in records], [])

        asyncio.run(read())

    def test_a_parsed_record_has_every_field(self):
        record = next(self.tail(respond))
        self.assertEqual(vars(record), dataclasses.asdict(RECORDS[0]))


if __name__ == "__main__":
    main()
