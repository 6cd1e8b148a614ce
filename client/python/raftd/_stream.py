"""Reads records from a gateway's stream of server-sent events.

One stream uses one connection, and ends when that fails. Log._read() then continues with another stream."""

import binascii
import http.client
import itertools
import json
import math
import re
import urllib.parse
from collections.abc import Generator, Iterator
from typing import Any

from ._deadline import Attempt, Deadline
from ._http import Gateways, _NoResponse
from ._responses import Document, is_temporary, read_document, refusal_from
from ._transfer import BLOCK_BYTES
from ._types import Record, Refused

_STREAM_IDLE_S = 40  # A stream has a heartbeat every 15 s.
_RECORD_EVENT = re.compile(rb"id: (?!any-).*\ndata: ")  # the start of a record's event, as a gateway writes it

_Event = tuple[str | None, list[Record] | int | None]


def stream(gateways: Gateways, start: int | str, last_event_id: str | None, deadline: Deadline | None = None,
           query: dict[str, Any] | None = None) -> Generator[_Event, None, None]:
    """Yields pairs of event ID and batch from one connection. A batch is a nonempty list of records that arrived
    together, and has the ID of its last record. An event that only has an ID yields None as its batch, and a gap or a
    report of progress yields the next number. Both are None if the stream has reached a bound in `query`. Returns when
    the caller should reconnect, or at `deadline`, which only the bytes of an incomplete event extend."""
    deadline = deadline or Deadline(math.inf)
    attempt = Attempt(min(gateways.get_share(deadline.timeout), _STREAM_IDLE_S), deadline)
    transfer_s = deadline.clock.transfer_s
    headers = {"Accept": "text/event-stream", **({"Last-Event-ID": last_event_id} if last_event_id else {})}
    path = "/v1/records?" + urllib.parse.urlencode({"from": start, **(query or {})}, quote_via=urllib.parse.quote)

    try:
        with gateways.request("GET", path, None, attempt, headers) as response:
            if response.status != 200:
                document = read_document(response)
                if not is_temporary(response.status):
                    raise refusal_from(document)
                return
            if response.headers.get_content_type() != "text/event-stream":
                raise Refused("proxy", "the response is from a server that is not a raftd gateway")

            for events in _split_events(response):
                deadline.clock.transfer_s = transfer_s  # A heartbeat must not extend the wait for a record.
                for event_id, item in _parse_events(events):
                    if event_id:
                        gateways.identity.check_value(event_id)
                    yield event_id, item
                attempt.restart()
            raise http.client.HTTPException("the gateway ended the stream")
    except _NoResponse as reason:
        reason.raise_if_permanent()


def _split_events(response: http.client.HTTPResponse) -> Iterator[list[bytes]]:
    """Yields the complete events of an event stream in lists, as soon as they have arrived."""
    pending = bytearray()
    while block := response.read1(BLOCK_BYTES):
        pending += block
        if b"\n" not in block:  # A large record must not be searched again for each of its blocks.
            continue

        text = pending.replace(b"\r\n", b"\n") if b"\r" in pending else pending
        *events, rest = bytes(text).split(b"\n\n")
        pending = bytearray(rest)
        if events:
            yield events


def _parse_fields(event: bytes) -> dict[bytes, bytes]:
    return {name: value.strip() for name, _, value in (line.partition(b":") for line in event.split(b"\n"))}


def _parse_events(events: list[bytes]) -> Iterator[_Event]:
    """Yields the pairs that stream() describes. Consecutive records are decoded as one JSON array, which is faster."""
    for is_record, group in itertools.groupby(events, lambda event: bool(_RECORD_EVENT.match(event))):
        run = list(group)
        if is_record:
            documents = json.loads(b"[%b]" % b",".join([event.partition(b"\ndata: ")[2] for event in run]))
            yield _parse_fields(run[-1])[b"id"].decode(), list(map(parse_record, documents))
            continue

        for event in map(_parse_fields, run):
            if event.get(b"") == b"end":
                yield None, None
            if event.get(b"event") == b"progress":
                progress = json.loads(event[b"data"])
                yield event[b"id"].decode(), progress.get("next_lsn") or progress["next_position"]
            if event.get(b"event") == b"gap":
                yield event[b"id"].decode(), json.loads(event[b"data"])["gap"]["last_lsn"] + 1
            # An ID that starts with "any-" belongs to no cluster and only repeats `start`.
            if b"id" in event and b"event" not in event and not event[b"id"].startswith(b"any-"):
                yield event[b"id"].decode(), [parse_record(json.loads(event[b"data"]))] if b"data" in event else None


def _get_bytes(document: Document, name: str, base64_name: str) -> bytes | None:
    """Returns the field `name` or its Base64 variant as bytes, or None if it is null or absent."""
    text: str | None = document.get(name)
    if text is not None:
        return text.encode()
    encoded = document.get(base64_name)
    return None if encoded is None else binascii.a2b_base64(encoded)


def _parse_header(header: Document) -> tuple[str, bytes | None]:
    name = _get_bytes(header, "name", "name_base64") or b""
    return name.decode(errors="surrogateescape"), _get_bytes(header, "value", "value_base64")


def parse_record(document: Document) -> Record:
    headers = tuple(map(_parse_header, document["headers"])) if "headers" in document else ()
    # The constructor of a frozen dataclass makes a call for each field, which would slow a tail down by a fifth.
    record = object.__new__(Record)
    object.__setattr__(record, "__dict__", {
        "lsn": document["lsn"], "timestamp_ms": document["timestamp_ms"],
        "data": _get_bytes(document, "data", "data_base64") or b"", "topic": document.get("topic"),
        "position": document.get("position"), "key": _get_bytes(document, "key", "key_base64"),
        "headers": None if document.get("headers_omitted") else headers,
        "is_tombstone": document.get("tombstone", False)})
    return record
