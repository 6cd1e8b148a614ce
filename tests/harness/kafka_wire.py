"""Sends Kafka requests in their flexible versions, which the Java client chooses and Debian's clients mostly lack.

A message is a list of fields, and its layout has one character for each field: `?bhiq` as in the module struct, `e` for
an error code, `s` for a string, `y` for bytes, and `I` and `S` for arrays of integers and strings. Brackets enclose the
layout of the structures in an array."""

import contextlib
import io
import socket
import struct

from tests.harness.cluster import TIMEOUT, until
from tests.harness.wire import varint

# The API key, the version, and the layouts of the request and of the response after a leading throttle time.
APIS = {
    "Produce": (0, 9, "shi[s[iy]]", "[s[ieqqq[is]s]]i"),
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
    "SaslAuthenticate": (36, 2, "y", "esyq"),
    "CreatePartitions": (37, 2, "[si[I]]i?", "[ses]"),
    "IncrementalAlterConfigs": (44, 1, "[bs[sbs]]?", "[esbs]"),
    "DescribeCluster": (60, 0, "?", "essi[isis]i"),
    "DescribeCluster v1": (60, 1, "?b", "esbsi[isis]i"),
}
NO_LEADING_THROTTLE_TIME = {"Produce", "SaslAuthenticate"}
# These errors report a missing or changed leader or coordinator, or a timeout.
RETRIABLE = {5, 6, 7, 14, 15, 16, 19}
CRC_TABLE = list(range(256))
for _ in range(8):
    CRC_TABLE = [entry >> 1 ^ (entry & 1) * 0x82F63B78 for entry in CRC_TABLE]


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
    return varint(0 if value is None else len(value) + 1)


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


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def encode_batch(records, producer=(-1, -1, -1)):
    """Returns an uncompressed batch. Each record is a key and a value, which are text or None. `producer` has the ID,
    the epoch and the first sequence number."""
    def with_length(data):
        return b"\1" if data is None else varint(2 * len(data)) + data  # zigzag encoding

    covered = struct.pack(">hiqqqhii", 0, len(records) - 1, 0, 0, *producer, len(records))
    for index, record in enumerate(records):
        fields = b"".join(with_length(None if text is None else text.encode()) for text in record)
        covered += with_length(b"\0\0" + varint(2 * index) + fields + b"\0")
    return struct.pack(">qiibI", 0, 9 + len(covered), -1, 2, crc32c(covered)) + covered


def decode_batches(data):
    """Returns the offset, key and value of each record, and the offset after the last batch or None without a batch."""
    def read_field(stream):
        length = read_varint(stream)
        return None if length == 1 else stream.read(length // 2)

    records, end = [], None
    while data:
        base, size, crc, last_delta, count = struct.unpack_from(">qi5xI2xi30xi", data)
        assert crc == crc32c(data[21:12 + size]), f"the batch at offset {base} has a wrong checksum"
        batch, data, end = io.BytesIO(data[61:12 + size]), data[12 + size:], base + last_delta + 1
        for _ in range(count):
            record = io.BytesIO(read_field(batch)[1:])  # after the attributes
            _, delta, *fields = read_varint(record), read_varint(record), read_field(record), read_field(record)
            records.append((base + delta // 2, *(None if field is None else field.decode() for field in fields)))
    return records, end


class Connection:
    """A connection to a broker, with TLS if `context` is an SSLContext. Its methods raise OSError if it fails."""

    def __init__(self, address, context=None, timeout=TIMEOUT):
        self.sock = socket.create_connection(address, timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context:
            self.sock = context.wrap_socket(self.sock)

    def close(self):
        self.sock.close()

    def authenticate(self, token, errors):
        self._transfer(struct.pack(">hhihh5s", 17, 1, 1, -1, 5, b"PLAIN"))  # SaslHandshake has no flexible version
        self.call("SaslAuthenticate", [f"\0user\0{token}"], errors)

    def call(self, api, fields, errors):
        """Returns the fields of the response, and adds its nonzero error codes to the set `errors`."""
        key, version, request, response = APIS[api]
        header = struct.pack(">hhih4sx", key, version, 1, 4, b"test")
        data = self._transfer(header + encode(parse_layout(iter(request)), fields))
        # Skip the correlation ID, the header's tagged fields and the throttle time.
        stream = io.BytesIO(data[5 if api in NO_LEADING_THROTTLE_TIME else 9:])
        values = decode(parse_layout(iter(response)), stream, errors)
        assert not stream.read(), f"the response to {api} is too long"
        return values

    def _transfer(self, request):
        self.sock.sendall(struct.pack(">i", len(request)) + request)
        with self.sock.makefile("rb") as replies:
            size = int.from_bytes(replies.read(4), "big")
            response = replies.read(size)
        if not 0 < size == len(response):
            raise ConnectionError("the broker has closed the connection")
        return response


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
                with contextlib.closing(Connection(address)) as connection:
                    response = connection.call(api, fields, errors)
            except ConnectionError:
                return None
            assert errors <= RETRIABLE | set(allowed), f"{api} {fields} has failed: {response}"
            return not errors & RETRIABLE and response

        return until(attempt, f"a response to {api}")
