"""Tests how the Python client parses an event stream and hands out its batches. Without these tests, a record could be
lost, repeated or delayed if a read or a connection ends at an unusual byte. No process is started."""

import asyncio
import dataclasses
import http.client
import io
import json
import types
import unittest
import unittest.mock

from client.python import raftd
from tests.harness.cluster import main

RECORDS = [raftd.Record(1, 7, b"plain"), raftd.Record(2, 7, "\n\nid: é\r\n".encode()),
           raftd.Record(3, 7, b"\xff", "t", 1, b"k", (("h", None),)), raftd.Record(5, 7, b""),
           raftd.Record(6, 7, b"", "t", 2, b"k", None, True)]
FIELDS = [{"data": "plain"}, {"data": "\n\nid: é\r\n"},
          {"data_base64": "/w==", "topic": "t", "position": 1, "key": "k", "headers": [{"name": "h", "value": None}]},
          {"data": ""}, {"topic": "t", "position": 2, "key": "k", "headers_omitted": True, "tombstone": True}]


def encode(lsn, fields, prefix=""):
    document = json.dumps({"lsn": lsn, "timestamp_ms": 7, **fields}, ensure_ascii=False)
    return f"{prefix}id: 0123abcd-{lsn}\ndata: {document}\n\n".encode()


# The event with which each LSN ends. LSN 4 is a gap, and a comment precedes LSN 5.
EVENTS = {record.lsn: encode(record.lsn, fields, ": comment\n" if record.lsn == 5 else "")
          for record, fields in zip(RECORDS, FIELDS)}
EVENTS[4] = b':\n\nevent: gap\nid: 0123abcd-4\ndata: {"gap":{"last_lsn":4}}\n\n'


def encode_response(first, newline=b"\n"):
    """Returns a response with the events from LSN `first` on. Its chunks end in the middle of events."""
    body = b"".join(EVENTS[lsn] for lsn in range(first, 7)).replace(b"\n", newline)
    chunks = [body[at:at + 200] for at in range(0, len(body), 200)]
    return (b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
            + b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks))


class Connection(io.RawIOBase):
    """Stands in for an HTTPConnection and its socket. A read never goes past the end of one of the `parts`."""

    def __init__(self, respond):
        self.sock, self.parts, self._respond = self, [], respond

    def request(self, method, path, body, headers):
        self.parts = self._respond(int(headers.get("Last-Event-ID", "0123abcd-0").partition("-")[2]) + 1)

    def getresponse(self):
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
        self.responses = []  # for each connection, a function from the first LSN to the parts of the response
        self.enterContext(unittest.mock.patch.multiple(
            raftd._http.Gateways, _connect=lambda *_: Connection(self.responses.pop(0)), sleep=lambda *_: None,
            interrupt_reads=lambda _: None))
        self.log = self.enterContext(raftd.Log("http://127.0.0.1:1"))

    def tail(self, *responses, log=None, to=6):
        self.responses[:] = responses
        return (log or self.log).tail(1, follow=True, to=to, allow_gaps=True)

    def test_a_read_may_end_at_any_byte(self):
        for newline in (b"\n", b"\r\n"):
            whole = encode_response(1, newline)
            for at in range(1, len(whole)):
                self.assertEqual(list(self.tail(lambda _: [whole[:at], whole[at:]])), RECORDS, at)
            self.assertEqual(list(self.tail(lambda _: [bytes([byte]) for byte in whole])), RECORDS)

    def test_a_connection_may_end_at_any_byte(self):
        whole = encode_response(1)
        for at in range(whole.index(b"\r\n\r\n"), len(whole)):
            self.assertEqual(list(self.tail(lambda _: [whole[:at]], lambda first: [encode_response(first)])), RECORDS)

    def test_a_record_is_delivered_without_a_further_read(self):
        whole = encode_response(1)
        end = whole.index(EVENTS[1]) + len(EVENTS[1])
        parts = [whole[:end], whole[end:]]
        self.assertEqual(next(self.tail(lambda _: parts)), RECORDS[0])
        self.assertEqual(parts, [whole[end:]])

    def test_a_tail_can_end_inside_a_batch(self):
        self.assertEqual(list(self.tail(lambda first: [encode_response(first)], to=1)), RECORDS[:1])
        records = self.tail(lambda first: [encode_response(first)])
        next(records)
        self.log.close()
        self.assertEqual(list(records), [])

    def test_other_tasks_run_inside_a_batch(self):
        async def read():
            async with raftd.AsyncLog("http://127.0.0.1:1") as log:
                async for record in self.tail(lambda first: [encode_response(first)], log=log, to=2):
                    order.append(record.lsn)
                    asyncio.get_running_loop().call_soon(order.append, "other")

        order = []
        with unittest.mock.patch.object(raftd._tails, "TURN_S", 0):
            asyncio.run(read())
        self.assertEqual(order, [1, "other", 2, "other"])

    def test_an_async_tail_can_end_inside_a_batch(self):
        async def read():
            async with raftd.AsyncLog("http://127.0.0.1:1") as log:
                records = self.tail(lambda first: [encode_response(first)], log=log)
                await anext(records)
                await records.aclose()
                await asyncio.sleep(0)  # An abandoned generator would now have a task that closes it.
                self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})
                records = self.tail(lambda first: [encode_response(first)], log=log)
                await anext(records)
            self.assertEqual([record async for record in records], [])

        asyncio.run(read())

    def test_a_parsed_record_has_every_field(self):
        record = next(self.tail(lambda first: [encode_response(first)]))
        self.assertEqual(vars(record), dataclasses.asdict(RECORDS[0]))


if __name__ == "__main__":
    main()
