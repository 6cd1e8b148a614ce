"""Encodes the items of `format=packed` (gateway/backend/packed_records.h), for the tests that imitate a gateway."""

import json
import struct

MEDIA_TYPE = "application/x-raftd-packed"
HEADER = struct.Struct("<HHIIIQQQ")


def encode_notice(**fields):
    text = json.dumps(fields).encode()
    return HEADER.pack(1, 0, 0, 0, len(text), 0, 0, 0) + text


def encode_bytes(value):
    """Encodes the name or the value of a header."""
    number, length = 1 if value is None else 2 * len(value), b""
    while number >= 0x80:
        number, length = number >> 7, length + bytes([number & 0x7F | 0x80])
    return length + bytes([number]) + (value or b"")


def encode_record(record, flags=0):
    """Encodes a raftd.Record, with further `flags`."""
    flags |= 2 * (record.key is not None) | 4 * record.is_tombstone | 8 * record.is_continued
    headers = b"".join(encode_bytes(name.encode()) + encode_bytes(value) for name, value in record.headers)
    parts = (record.topic or "").encode(), record.key or b"", headers, record.data
    return HEADER.pack(flags, *map(len, parts), record.lsn, record.position or 0, record.timestamp_ms) + b"".join(parts)
