"""Sends Kafka requests in their flexible versions, which the Java client chooses and Debian's clients mostly lack.

A message is a list of fields, and its layout has one character for each field: `?bhiq` as in the module struct, `e` for
an error code, `s` for a string, `y` for bytes, and `I` and `S` for arrays of integers and strings. Brackets enclose the
layout of the structures in an array."""

import io
import socket
import struct

from tests.harness.cluster import TIMEOUT, until

# The API key, the version, and the layouts of the request and of the response after its throttle time.
APIS = {
    "Fetch": (1, 12, "iiiibii[s[iiqiqi]][sI]s", "ei[s[ieqqq[qq]iy]]"),
    "ListOffsets": (2, 6, "ib[s[iiq]]", "[s[ieqqi]]"),
    "Metadata": (3, 9, "[s]???", "[isis]si[es?[eiiiIII]i]i"),
    "OffsetCommit": (8, 8, "siss[s[iqis]]", "[s[ie]]"),
    "OffsetFetch": (9, 6, "s[sI]", "[s[iqise]]e"),
    "FindCoordinator": (10, 3, "sb", "esisi"),
    "JoinGroup": (11, 6, "siisss[sy]", "eisss[ssy]"),
    "Heartbeat": (12, 4, "siss", "e"),
    "LeaveGroup": (13, 4, "s[ss]", "e[sse]"),
    "SyncGroup": (14, 4, "siss[sy]", "ey"),
    "DescribeGroups": (15, 5, "S?", "[essss[ssssyy]i]"),
    "ListGroups": (16, 4, "S", "e[sss]"),
    "CreateTopics": (19, 5, "[sih[iI][ss]]i?", "[sesih[ss?b?]]"),
    "DeleteRecords": (21, 2, "[s[iq]]i", "[s[iqe]]"),
    "DescribeAcls": (29, 2, "bsbssbb", "es[bsb[ssbb]]"),
    "DescribeConfigs": (32, 4, "[bsS]??", "[esbs[ss?b?[ssb]bs]]"),
    "CreatePartitions": (37, 2, "[si[I]]i?", "[ses]"),
    "IncrementalAlterConfigs": (44, 1, "[bs[sbs]]?", "[esbs]"),
    "DescribeCluster": (60, 0, "?", "essi[isis]i"),
}
# These errors report a missing or changed leader or coordinator, or a timeout.
RETRIABLE = {5, 6, 7, 14, 15, 16, 19}


def parse_layout(characters):
    """Consumes an iterator up to a closing bracket, and returns the fields. An array is a tuple of its item's field."""
    fields = []
    while (character := next(characters, "]")) != "]":
        if character == "[":
            fields.append((parse_layout(characters),))
        else:
            fields.append((character.lower(),) if character.isupper() else character)
    return fields


def encode_length(value):
    number, data = 0 if value is None else len(value) + 1, b""
    while number > 127:
        number, data = number >> 7, data + bytes([number & 127 | 128])
    return data + bytes([number])


def encode(field, value):
    if isinstance(field, list):
        return b"".join(encode(*pair) for pair in zip(field, value, strict=True)) + b"\0"  # no tagged fields
    if isinstance(field, tuple):
        return encode_length(value) + b"".join(encode(field[0], item) for item in value or ())
    if field in "sy":
        data = value.encode() if isinstance(value, str) else value
        return encode_length(data) + (data or b"")
    return struct.pack(">" + field, value)


def read_varint(stream):
    (byte,) = stream.read(1)
    return byte if byte < 128 else byte - 128 | read_varint(stream) << 7


def decode(field, stream, errors):
    """Returns the next value in `stream`, and adds its nonzero error codes to the set `errors`."""
    if isinstance(field, list):
        values = [decode(each, stream, errors) for each in field]
        assert read_varint(stream) == 0, "unexpected tagged fields"
        return values
    if field in (*"?bhiqe",):
        code = ">" + field.replace("e", "h")
        (value,) = struct.unpack(code, stream.read(struct.calcsize(code)))
        if field == "e" and value != 0:
            errors.add(value)
        return value
    length = read_varint(stream) - 1
    if length < 0:
        return None
    if isinstance(field, tuple):
        return [decode(field[0], stream, errors) for _ in range(length)]
    return stream.read(length).decode() if field == "s" else stream.read(length)


def exchange(address, api, fields, errors):
    """Sends one request over a new connection and returns the response. Raises ConnectionError if there is none."""
    key, version, request, response = APIS[api]
    data = struct.pack(">hhih4sx", key, version, 1, 4, b"test") + encode(parse_layout(iter(request)), fields)
    with socket.create_connection(address, TIMEOUT) as connection, connection.makefile("rb") as replies:
        connection.sendall(struct.pack(">i", len(data)) + data)
        size = int.from_bytes(replies.read(4), "big")
        data = replies.read(size)
    if not 0 < size == len(data):
        raise ConnectionError
    stream = io.BytesIO(data[9:])  # after the correlation ID, the header's tagged fields and the throttle time
    values = decode(parse_layout(iter(response)), stream, errors)
    assert not stream.read(), f"the response to {api} is too long"
    return values


class Client:
    """Sends a group's requests to its coordinator, and other requests to each of `brokers` in turn."""

    def __init__(self, brokers):
        self.addresses = [(host, int(port)) for host, port in (broker.split(":") for broker in brokers)]
        self.turn = 0

    def call(self, api, *fields, group=None, allowed=()):
        """Returns the first response without a retriable error. Fails if it has an error that is not `allowed`."""
        def attempt():
            errors = set()
            self.turn += 1
            address = self.addresses[self.turn % len(self.addresses)]
            if group:
                address = self.call("FindCoordinator", group, 0)[3:]
            try:
                response = exchange(address, api, fields, errors)
            except ConnectionError:
                return None
            assert errors <= RETRIABLE | set(allowed), f"{api} {fields} has failed: {response}"
            return not errors & RETRIABLE and response

        return until(attempt, f"a response to {api}")
