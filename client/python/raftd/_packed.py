"""Decodes `format=packed`, in which a gateway sends records and notices about the state of a read.

gateway/backend/packed_records.h specifies the format. The loop over the records determines the speed of a replay,
so it avoids calls of Python functions. _stream.py makes the requests."""

import collections
import itertools
import json
import struct
from collections.abc import Callable
from typing import Any

from ._responses import Document
from ._types import Record

MEDIA_TYPE = "application/x-raftd-packed"

Item = list[Record] | Document  # consecutive records, or a notice

_HEADER = struct.Struct("<HHIIIQQQ")
_NOTICE, _HAS_KEY, _TOMBSTONE, _CONTINUED = 1, 2, 4, 8
_HEADERS_BYTES_MAX = 64 << 10  # Only a Kafka client can append more, which would take much more memory as tuples.

_create_empty: Callable[[type[Record]], Record] = object.__new__
_set_fields = Record.__dict__["__dict__"].__set__


class Decoder:
    """Decodes one response. `topic` is the name of the only topic that the response has, if there is one."""

    def __init__(self, topic: str | None) -> None:
        self._defaults = {"lsn": 0, "timestamp_ms": 0, "data": b"", "topic": topic, "position": None, "key": None,
                          "headers": (), "is_tombstone": False, "is_continued": False}
        self._blocks: list[bytes] = []  # the start of an incomplete item
        self._missing_bytes = 0  # That item needs at least this many more bytes.

    def feed(self, block: bytes) -> list[Item]:
        """Returns the items that `block` completes."""
        self._blocks.append(block)
        self._missing_bytes -= len(block)
        if self._missing_bytes > 0:  # A large record must not be copied again for each of its blocks.
            return []

        text = b"".join(self._blocks)
        items, rest_at, needed_bytes = self._decode(text)
        self._blocks = [text[rest_at:]] if rest_at < len(text) else []
        self._missing_bytes = needed_bytes - len(text)
        return items

    def _decode(self, text: bytes) -> tuple[list[Item], int, int]:
        """Returns the complete items, the offset after them, and how long `text` must be to have another one."""
        items: list[Item] = []
        rows: list[dict[str, Any]] = []  # the fields of the records since the last notice
        unpack, copy_defaults, header_bytes = _HEADER.unpack_from, self._defaults.copy, _HEADER.size
        at, size = 0, len(text)

        while (start := at + header_bytes) <= size:
            flags, topic_bytes, key_bytes, headers_bytes, data_bytes, lsn, position, timestamp_ms = unpack(text, at)
            data_at = start + topic_bytes + key_bytes + headers_bytes
            if (end := data_at + data_bytes) > size:
                break
            at = end

            if flags and flags & _NOTICE:
                if rows:
                    items.append(_create_records(rows))
                    rows = []
                items.append(json.loads(text[data_at:end].decode()))
                continue

            fields: dict[str, Any] = copy_defaults()
            fields["lsn"], fields["timestamp_ms"], fields["data"] = lsn, timestamp_ms, text[data_at:end]
            rows.append(fields)
            if position:
                fields["position"] = position
            if topic_bytes:
                fields["topic"] = text[start:start + topic_bytes].decode()

            if flags & _HAS_KEY:
                fields["key"] = text[start + topic_bytes:data_at - headers_bytes]
            if flags & _TOMBSTONE:
                fields["is_tombstone"] = True
            if flags & _CONTINUED:
                fields["is_continued"] = True
            if headers_bytes:
                fields["headers"] = _decode_headers(text, data_at - headers_bytes, data_at)
        else:
            end = start

        if rows:
            items.append(_create_records(rows))
        return items, at, end


def _create_records(rows: list[dict[str, Any]]) -> list[Record]:
    """The constructor of a frozen dataclass makes a call for each field, which would take most of a replay's time."""
    records = list(map(_create_empty, itertools.repeat(Record, len(rows))))
    collections.deque(map(_set_fields, records, rows), maxlen=0)
    return records


def _decode_headers(text: bytes, at: int, end: int) -> tuple[tuple[str, bytes | None], ...] | None:
    if end - at > _HEADERS_BYTES_MAX:
        return None

    headers = []
    while at < end:
        name, at = _decode_bytes(text, at)
        value, at = _decode_bytes(text, at)
        headers.append(((name or b"").decode(errors="surrogateescape"), value))
    return tuple(headers)


def _decode_bytes(text: bytes, at: int) -> tuple[bytes | None, int]:
    """Returns the bytes that follow the zigzag varint at `at`, or None if it is -1, and the offset after them."""
    number, shift = 0, 0
    while (byte := text[at]) & 0x80:
        number, shift, at = number | (byte & 0x7F) << shift, shift + 7, at + 1
    number, at = number | byte << shift, at + 1

    if number & 1:
        return None, at
    end = at + (number >> 1)
    return text[at:end], end
