"""A minimal implementation of docs/reference/protocol.md, for sending frames that raftctl never sends."""

import ctypes
import socket
import struct

HELLO_ACCEPT = 2
# Field numbers in the message Request.
EVENTS, PUT_CHECKPOINT, CREATE_TOPICS, CHANGE_SETTINGS, CHAIN = 14, 86, 90, 97, 150
DELETE, COMPACT = 1, 2  # values of TopicSettings.cleanup
COMMITTED, BAD_BATCH = 0, 5

_xxhash = ctypes.CDLL("libxxhash.so.0")
_xxhash.XXH3_64bits_withSeed.restype = ctypes.c_uint64
_xxhash.XXH3_64bits_withSeed.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def checksum(data, seed=0):
    return _xxhash.XXH3_64bits_withSeed(data, len(data), seed)


def frame(kind, stream, fixed, rest=b""):
    length = 16 + len(fixed) + len(rest)
    seed = checksum(struct.pack("<IHHII", length, kind, 0, stream, 0))
    return struct.pack("<IHHII", length, kind, 0, stream, checksum(fixed, seed) & 0xFFFFFFFF) + fixed + rest


def hello(version=3):
    """Returns a Hello frame with the magic 0x52414654 and one protocol version, encoded as protobuf."""
    message = bytes.fromhex("08d48c859205") + bytes([0x10, version, 0x18, version])
    return frame(1, 0, struct.pack("<I", 4 + len(message)) + message)


def handshake(where):
    """Connects to `where`, completes the handshake, and returns the socket."""
    connection = socket.create_connection(where, timeout=60)
    connection.sendall(hello())
    assert receive(connection)[0] == HELLO_ACCEPT
    return connection


def status(stream):
    """Returns a status request, the shortest request. Its response has a few KiB."""
    return frame(40, stream, struct.pack("<I", 6) + bytes.fromhex("0a00"))


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, value):
    """Encodes a protobuf field whose value is a number or bytes."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def control_request(stream, message):
    return frame(40, stream, struct.pack("<I", 4 + len(message)) + message)


def kafka_string(text):
    data = text.encode() if isinstance(text, str) else text
    return struct.pack(">h", len(data)) + data


def put_checkpoint(stream, upto, size, sha256, data, offset=0):
    """Returns a request that uploads the part of a checkpoint that starts at `offset`."""
    part = b"\x08" + varint(upto) + b"\x10" + varint(size) + b"\x1a\x20" + sha256 + b"\x2a" + varint(len(data)) + data
    part += b"\x20" + varint(offset) if offset else b""
    part += b"\x32\x03app"  # the name
    message = varint(PUT_CHECKPOINT << 3 | 2) + varint(len(part)) + part
    return frame(40, stream, struct.pack("<I", 4 + len(message)) + message)


def create_topic(stream, name, cleanup=0, retention_ms=0, texts=(), compaction_lag_ms=0):
    """Returns a request that creates a topic with its own settings. `texts` has pairs of a name and a value."""
    settings = b"\x08" + varint(cleanup) + b"\x10" + varint(retention_ms) + b"\x20" + varint(compaction_lag_ms)
    for key, value in texts:
        text = b"\x0a" + varint(len(key)) + key.encode() + b"\x12" + varint(len(value)) + value.encode()
        settings += b"\x32" + varint(len(text)) + text
    part = b"\x0a" + varint(len(name)) + name.encode() + b"\x1a" + varint(len(settings)) + settings
    message = varint(CREATE_TOPICS << 3 | 2) + varint(len(part)) + part
    return frame(40, stream, struct.pack("<I", 4 + len(message)) + message)


def change_retention(stream, topic_id, retention_ms):
    """Returns a request that changes a topic's own retention time."""
    settings = b"\x10" + varint(retention_ms)
    part = b"\x08" + varint(topic_id) + b"\x12" + varint(len(settings)) + settings
    message = varint(CHANGE_SETTINGS << 3 | 2) + varint(len(part)) + part
    return frame(40, stream, struct.pack("<I", 4 + len(message)) + message)


def follow(stream):
    """Returns a request that opens a following tail with no flow-control credit."""
    return frame(34, stream, struct.pack("<IIIIQQQ", 40, 1, 1, 0, 0, 0, 0))


def append(stream, count, body, body_bytes=None, body_checksum=None, topic=0, producer=(0, 0, 0), flags=0):
    """Returns a frame that appends a batch of `count` records as a separate run. `producer`: ID, epoch, sequence."""
    id_, epoch, sequence = producer
    draft = struct.pack("<IBBHII6QQ2QQ", len(body) if body_bytes is None else body_bytes, 1, 0, flags, count, epoch,
                        0, 0, 0, 0, id_, sequence, checksum(body) if body_checksum is None else body_checksum, topic, 0,
                        0)
    return frame(32, stream, struct.pack("<IIQ", 112, 1, 0) + draft, body)


def read_exactly(connection, count):
    data = b""
    while len(data) < count:
        more = connection.recv(count - len(data))
        if not more:
            raise AssertionError("the member closed the connection")
        data += more
    return data


def receive(connection):
    """Reads the next frame and returns (type, payload)."""
    length, kind = struct.unpack("<IH10x", read_exactly(connection, 16))
    return kind, read_exactly(connection, length - 16)


def append_done(connection):
    """Reads the next append response and returns [(stream, code, first LSN)]."""
    kind, payload = receive(connection)
    assert kind == 33, kind
    size, count = struct.unpack_from("<II", payload)
    items = size - 32 * count
    return [struct.unpack_from("<IIQ", payload, items + 32 * i) for i in range(count)]
