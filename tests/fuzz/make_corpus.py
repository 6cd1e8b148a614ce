#!/usr/bin/env python3
"""Writes the seed inputs of the fuzz targets to tests/fuzz/corpus/. Run this script after a format change.

The inputs are encoded independently of the code under test. Most checksums are left at 0."""

import gzip
import json
import pathlib
import struct

CORPUS = pathlib.Path(__file__).resolve().parent / "corpus"


def entry(kind, body, records, index):
    """Returns a 96-byte entry header followed by the body (docs/internals/formats.md)."""
    head = struct.pack("<IBBHII", len(body), kind, 0, 0, records, 0)
    head += struct.pack("<QQQQQQQ", 1, index, index, 1700000000000, 0, 0, 0)
    return head + bytes(24) + body


def numbered(entry_bytes, producer, epoch, sequence):
    """Returns a copy of an entry with the producer fields set."""
    head = bytearray(entry_bytes)
    struct.pack_into("<I", head, 12, epoch)
    struct.pack_into("<QQ", head, 48, producer, sequence)
    return bytes(head)


def with_topic(entry_bytes, topic, position):
    """Returns a copy of an entry with the topic fields set."""
    head = bytearray(entry_bytes)
    struct.pack_into("<QQ", head, 72, topic, position)
    return bytes(head)


def compacted():
    """Returns a compacted batch that has the second and the fourth of five records."""
    runs = bytes([1, 1, 1, 1])
    head = bytearray(with_topic(numbered(entry(1, runs + batch(b"a", b"b")[0], 5, 1), len(runs), 2, 0), 1024, 7))
    struct.pack_into("<H", head, 6, 2)
    return bytes(head)


def with_metadata():
    """Returns a batch of one record with a metadata block. The body checksum is valid, so that the block is read."""
    head = bytearray(entry(1, batch(b"hi")[0] + batch(message(f1=b"key"))[0], 1, 1))
    struct.pack_into("<H", head, 6, 1)
    struct.pack_into("<Q", head, 64, 0xb8348b797599c36)
    return with_topic(head, 1024, 1)


def varint(number):
    low = bytes([number & 0x7f | (0x80 if number > 0x7f else 0)])
    return low + (varint(number >> 7) if number > 0x7f else b"")


def message(**fields):
    """Encodes a protobuf message. The arguments f1, f2, ... are its fields, each an integer or bytes."""
    return b"".join(varint(int(name[1:]) << 3 | (0 if isinstance(value, int) else 2))
                    + (varint(value) if isinstance(value, int) else varint(len(value)) + value)
                    for name, value in fields.items())


def command(number, request, index, **decided):
    """Returns a command entry with the control request `number` and the fields that the leader decided."""
    return entry(4, message(f1=message(**{f"f{number}": request}), **decided), 0, index)


def configuration():
    """Returns the body of a membership entry with one voter."""
    info = struct.pack("<QQQ", 1, 2, 3) + b"".join(struct.pack("<I", len(t)) + t for t in (b"n1", b"h:1", b"h:2"))
    return struct.pack("<IIIQIIII", 1, 0, 1, 1, 0, 0, 0, 1) + info


def state_key(kind, number):
    return kind + b"/" + struct.pack(">Q", number)


def store(applied, keys):
    """Encodes the contents of a store for tests/fuzz/state_fuzz.cpp."""
    pairs = b"".join(struct.pack("<B", len(k)) + k + struct.pack("<H", len(v)) + v for k, v in keys)
    return struct.pack("<BI", 0, applied) + pairs


def state_store():
    responses = b"".join(struct.pack("<QQQQQII", 3 + n, 1 + n, 1, 1000, 77, 1, 1 + n) for n in range(3))
    return store(9, [
        (b"f", struct.pack("<II19Q", 2, 4, 4, 8, 70, 10, 1000, 5, 4, 2, 2, 2, 500, 300, 2, 2, 200, 3, 2, 1, 0)),
        (b"l", struct.pack("<4Q88x7Q", 1, 3, 1000, 7, 1, 7, 1, 1, 0, 0, 0)),
        (state_key(b"m", 1), struct.pack("<QQQQ16xQ", 1, 0, 0, 0, 0)),
        (state_key(b"m", 8), struct.pack("<QQQQ16xQ", 7, 1000, 900, 600, 1)),
        (b"t", struct.pack("<QQQQ56x", 3, 1 << 20, 0, 9)),
        (b"n/audit", struct.pack("<QQQII24x", 4, 4096, 1000, 1, 0)),
        (state_key(b"k", 3), struct.pack("<QQQQQQ", 5, 10, 10, 6, 900, 1000) + bytes(32)),
        (state_key(b"k", 7), struct.pack("<QQQQQQ", 6, 10, 4, 0, 950, 1000) + bytes(32)),
        (state_key(b"p", 2), struct.pack("<QQQQII", 3, 3, 2, 1000, 1, 0) + b"jobs"),
        (state_key(b"g", 2), struct.pack("<QQQ", 99, 4, 7) + bytes(48)),
        (state_key(b"a", 2) + bytes(8), responses),
        (state_key(b"b", 2) + bytes(8), struct.pack("<QQQ", 1, 0, 2)),
        (state_key(b"o", 1024), struct.pack("<QQQIcQQQIc", 1024, 3, 5, 1, b"a", 1025, 1, 0, 1, b"b")),
        (state_key(b"q", 1024) + b"audit", struct.pack("<QQQII24x", 2, 0, 1000, 0, 0)),
        (state_key(b"u", 1), b""),
        (state_key(b"c", 1), configuration()),
    ])


def batch(*records):
    return b"".join(struct.pack("<I", len(r)) for r in records) + b"".join(records), len(records)


def frame(kind, payload):
    return struct.pack("<IHHII", 16 + len(payload), kind, 0, 1, 0) + payload


def golden(name):
    """Returns the bytes of a golden file, which consists of hex digits and `#` comments."""
    text = (CORPUS.parent.parent / "support" / "golden" / name).read_text()
    return bytes.fromhex("".join(line.split("#")[0] for line in text.splitlines()))


def point(index, term):
    return {"index": index, "term": term, "chain": "%016x" % index, "lsn_next": index + 1, "timestamp_ms": index}


def snapshot_manifest(has_kept=False):
    member = {"id": 1, "name": "n1", "peer": "h:1", "client": "h:2", "incarnation": "%032x" % 5, "role": "voter",
              "priority": 0}
    archive = {"before": point(0, 0), "end": point(20, 2), "content_bytes": 900, "file_bytes": 700, "sha256": "ab" * 32,
               "has_checkpoint": False, "has_internal_entries": True, "weight": 800}
    manifest = {"format": 3, "cluster_id": "%032x" % 7, "cluster_name": "demo", "genesis": "manifest-0.json",
                "genesis_hash": "%016x" % 9, "at": point(20, 2), "revision": 0, "feature_level": 4,
                "configurations": [{"index": 0, "now": [{"id": 1, "learner": False, "promote": False, "priority": 0}],
                                    "next": [], "leave_joint": False, "members": [member]}],
                "used_ids": [1], "state": {"bytes": 99, "sha256": "cd" * 32}, "archives": [archive],
                "total_archives": 5}
    if has_kept:
        kept = archive | {"end": point(7, 1), "block": {"first": 2, "level": 1}, "has_internal_entries": False}
        manifest |= {"archives": [archive | {"before": point(9, 1)}], "archives_kept": [kept], "is_pruned": True,
                     "cleaning": {"as_of": 25, "digest": "%016x" % 3, "finished": 1, "started": 2}}
    return json.dumps(manifest, sort_keys=True, separators=(",", ":")).encode() + b"\n"


def genesis(restored):
    member = {"id": 1, "name": "n1", "peer": "h:1", "client": "h:2", "incarnation": "%032x" % 5, "role": "voter",
              "priority": 0}
    manifest = {"format": 2, "cluster_id": "%032x" % 7, "cluster_name": "demo", "members": [member], "term": 0,
                "index": 0, "lsn_next": 1, "chain": "%016x" % 0, "feature_level": 4}
    if restored:
        manifest |= {"term": 2, "index": 20, "lsn_next": 12, "chain": "%016x" % 9, "timestamp_ms": 1000,
                     "content": "ab" * 32}
    return json.dumps(manifest, sort_keys=True, separators=(",", ":")).encode() + b"\n"


def boots_copies():
    """Returns both copies of the boot state, length-prefixed. The fuzz target adds the headers and checksums."""
    content = struct.pack("<QQQQQQQQ", 7, 70, 1, 2, 5, 50, 1, 60)
    return b"".join(struct.pack("<HQ", 8 + len(content), version) + content for version in (4, 3))


def trailer():
    return struct.pack("<QQQQQIIQQQQ", 1000, 7, 20, 5, 1 << 30, 0, 0, 0, 0, 0, 0)


def append_entries(entries, count, prev):
    """Encodes an AppendEntries message for tests/fuzz/peer_fuzz.cpp."""
    head = struct.pack("<BIIQQQQQQ", 16, 56, count, 1, 1 if prev else 0, prev, prev + count, prev, 9)
    return head + entries


def identity():
    """Returns an identity file. The fuzz target adds the checksum."""
    return (b'format = 2\ncluster_id = "%032x"\ncluster_name = "demo"\nid = 1\nname = "n1"\nincarnation = "%032x"\n'
            % (7, 5))


def change(file, block, within, mode, value):
    """Encodes a mutation for tests/fuzz/wal_fuzz.cpp. `mode` is 0 to zero a block, 1 to copy one, 2 to flip bits."""
    return struct.pack("<BBHBB", file, block, within, mode, value)


def group(entries, count):
    """Returns a group (docs/internals/formats.md). The fuzz target fixes the header's magic, position and checksum."""
    head = struct.pack("<QQQQQ", 0, 1, 2, 0, 1) + struct.pack("<QQQ", 5, 1, 1)
    head += struct.pack("<QQQQQ", 0, 0, 0, 1, 0) + struct.pack("<QIIQ", 0, count, 0, 0)
    return head + entries


def footer():
    head = struct.pack("<QQ", 0x0178_6469_6c61_7772, 1) + struct.pack("<QQQQQ", 9, 1, 77, 10, 1000)
    head += struct.pack("<IIII", 1, 1, 1, 0)
    mark = struct.pack("<QQQQQQQ", 0, 0, 0, 1, 0, 8320, 8192)
    return head + mark + struct.pack("<QQ", 1, 1) + struct.pack("<QQQ", 4, 9000, 6)


def state_file():
    head = struct.pack("<Q", 0x0165746174737372) + struct.pack("<QQQQQ", 20, 2, 3, 21, 4) + bytes(8)
    return head + b"".join(struct.pack("<II", len(k), len(v)) + k + v for k, v in ((b"f", b"x"), (b"u/7", b"")))


def saved_state():
    """Returns state keys and values that match the backup in tests/fuzz/restore_fuzz.cpp (4 entries, 4 records)."""
    keys = [
        (b"f", struct.pack("<II19Q", 2, 4, 4, 8, 70, 10, 1000, 5, 4, 2, 2, 2, 500, 0, 0, 0, 0, 9, 0, 0, 0)),
        (b"l", bytes(120)),
        (state_key(b"m", 1), struct.pack("<QQQQ16xQ", 1, 0, 0, 0, 0)),
        (state_key(b"m", 5), struct.pack("<QQQQ16xQ", 5, 1030, 1000, 900, 1)),
        (b"n/audit", struct.pack("<QQQII24x", 4, 4096, 1000, 1, 0)),
        (b"t", struct.pack("<QQQQ56x", 1, 1 << 20, 0, 9)),
        (state_key(b"u", 1), b""),
    ]
    return b"".join(struct.pack("<II", len(key), len(value)) + key + value for key, value in keys)


def kafka(layout, *values):
    """Encodes Kafka fields. In `layout`, S is a string, Y is a byte string, and other letters are those of struct."""
    return b"".join(struct.pack(">h" if kind == "S" else ">i", len(value)) + value if kind in "SY"
                    else struct.pack(">" + kind, value) for kind, value in zip(layout, values, strict=True))


def kafka_request(key, version, layout, *values, client=b"a", delay_ms=0):
    return kafka("Y", kafka("hhiS", key, version, delay_ms, client) + kafka(layout, *values))


def kafka_inputs():
    """Returns a Produce request for each compression type, two rebalances, and the remaining requests."""
    def sized(data):
        return varint(2 * len(data)) + data

    def produce(compression, data):
        record_batch = kafka("qiibIhiqqqhii", 0, 0, -1, 2, 0, compression, 1, 1700000000000, 0, 7, 0, 0, 2) + data
        return kafka_request(0, 8, "hhiiSiiY", -1, -1, 1000, 1, b"t", 1, 0, record_batch)

    def join(client, member=b""):
        return kafka_request(11, 5, "SiiShSiSY", b"g", 900, 500, member, -1, b"c", 1, b"r", b"m", client=client)

    headers = b"\4" + sized(b"h") + sized(b"1") + sized(b"null") + b"\1"
    records = sized(b"\0\0\0" + sized(b"key") + sized(b"value") + headers) + sized(b"\0\x0a\2\1\1\0")
    size = len(records)
    snappy = bytes([size, size - 1 << 2]) + records  # The snappy, LZ4 and zstd inputs consist of one literal.
    lz4 = bytes.fromhex("04224d18604082") + struct.pack("<I", 1 << 31 | size) + records + bytes(4)
    static_join = kafka_request(11, 5, "SiiSSSiSYSY", b"g", 900, 500, b"", b"i", b"c", 2, b"s", b"", b"r", b"",
                                client=b"b")
    return {
        "kafka/uncompressed": produce(0, records),
        "kafka/gzip": produce(1, gzip.compress(records, mtime=0)),
        "kafka/snappy": produce(2, snappy) + produce(2, b"\x82SNAPPY\0" + kafka("iiY", 1, 1, snappy)),
        "kafka/lz4": produce(3, lz4),
        "kafka/zstd": produce(4, bytes.fromhex("28b52ffd20") + struct.pack("<BHB", size, size << 3 | 1, 0) + records),
        "kafka/group": join(b"a") + join(b"a", b"a") + static_join
                       + kafka_request(14, 3, "SiShiSY", b"g", 1, b"a", -1, 1, b"b", b"0", delay_ms=300) + static_join
                       + kafka_request(8, 7, "SiShiSiiqiS", b"g", 1, b"a", -1, 1, b"t", 1, 0, 5, -1, b"")
                       + kafka_request(13, 3, "SiSh", b"g", 1, b"a", -1)
                       + kafka_request(12, 3, "SiSS", b"g", 1, b"b", b"i", delay_ms=600),
        "kafka/requests": kafka_request(1, 11, "iiiibiiiSiiiqqiiS", -1, 50, 1, 99, 0, 0, -1, 1, b"t", 1, 0, -1, 5, 0, 9,
                                        0, b"")
                          + kafka_request(2, 5, "ibiSiiiq", -1, 0, 1, b"t", 1, 0, -1, -2)
                          + kafka_request(3, 8, "iSbbb", 1, b"t", 1, 0, 0)
                          + kafka_request(9, 5, "SiSii", b"g", 1, b"t", 1, 0)
                          + kafka_request(10, 2, "Sb", b"g", 0) + kafka_request(15, 4, "iSb", 1, b"g", 0)
                          + kafka_request(17, 1, "S", b"PLAIN") + kafka_request(36, 1, "Y", b"\0user\0token")
                          + kafka_request(19, 4, "iSihiiiiiSSib", 1, b"t", -1, -1, 1, 0, 1, 1, 1, b"k", b"v", 1000, 0)
                          + kafka_request(20, 3, "iSi", 1, b"t", 1000) + kafka_request(22, 1, "hi", -1, 0)
                          + kafka_request(32, 2, "ibSiSb", 1, 2, b"t", 1, b"k", 0),
        "kafka/admin": kafka_request(21, 1, "iSiiqi", 1, b"t", 1, 0, -1, 1000)
                       + kafka_request(29, 1, "bhbhhbb", 1, -1, 1, -1, -1, 1, 1)
                       + kafka_request(33, 1, "ibSiSSb", 1, 2, b"t", 1, b"retention.ms", b"-1", 0)
                       + kafka_request(35, 1, "iSii", 1, b"t", 1, 0)
                       + kafka_request(37, 1, "iSiiiiib", 1, b"t", 3, 1, 1, 1, 1000, 0)
                       + kafka_request(44, 0, "ibSiSbSSbSb", 1, 2, b"t", 2, b"cleanup.policy", 2, b"compact",
                                       b"delete.retention.ms", 0, b"10", 0)
                       + kafka_request(47, 0, "SiSii", b"g", 1, b"t", 1, 0),
        # Each body starts with the tagged fields of the header. Metadata and DescribeCluster have unknown tags.
        "kafka/flexible": kafka_request(3, 9, ["17s"], b"\0\2\2t\1\7\2xy\1\0\0\1\x80\1\1z")
                          + kafka_request(60, 0, ["6s"], b"\1\5\1x\1\0")
                          + kafka_request(16, 4, ["9s"], b"\0\2\6Empty\0"),
    }


def bucket_inputs():
    """Returns the names and the content of objects in a bucket. The log object is a zstd frame with one raw block."""
    suffix = "-" + "0" * 16 + "-" + "a" * 32
    manifest = f"snapshots/{9:020}-{12:020}-5-1700000000000{suffix}"
    noop = bytearray(entry(2, b"", 0, 1))
    struct.pack_into("<Q", noop, 64, 0x2D06800538D394C2)  # the checksum of an empty body
    parts = [f"files/{name}/{9:020}{suffix}" for name in ("manifest-9.json", "1-9-" + "b" * 32 + ".zst")]
    lines = ["raftd bucket manifest 2", "predecessor " + manifest, "tls on"] + [part + " 100" for part in parts]
    return {
        "bucket/part_name": parts[1].encode(),
        "bucket/manifest_name": manifest.encode(),
        "bucket/log_name": f"log/{12:020}-9-5-1700000000000-1{suffix}".encode(),
        "bucket/manifest": "".join(line + "\n" for line in lines).encode(),
        "bucket/entries": noop,
        "bucket/log": struct.pack("<IBBHB", 0xFD2FB528, 0x20, len(noop), len(noop) << 3 | 1, 0) + noop,
    }


def key_run(repeats):
    """A run for LSNs 1 to 9 with three rows of two keys. With 128 repeats, the second row spans two blocks."""
    info = struct.pack("<20Q", 1, 2, 3, 4, 11, 12, 0, 0, 0, 1, 0, 2, 1, 0, 10, 0, 0, 0, 7, 9)
    first, second, third = (struct.pack("<QQ", high, offset << 1) for high, offset in ((5, 0), (5, 8), (6, 3)))
    return bytes([repeats]) + info + first + first + second + first + second + third


def main():
    body, count = batch(b"hello", b"", b"world")
    draft = entry(1, body, count, 0)
    files = {
        "entries/one_batch": entry(1, body, count, 1),
        "entries/noop_and_batch": entry(2, b"", 0, 1) + entry(1, body, count, 2),
        "entries/metadata": with_metadata(),
        "entries/compacted": compacted(),
        "entries/drafts": with_topic(draft, 1024, 7) + with_topic(entry(1, b"", 0, 0), 2048, 1) + draft,
        "keys/one_block": key_run(1),
        "keys/two_blocks": key_run(128),
        "keys/footer": b"\x00rkeyrun\x01" + key_run(1)[1:161] + bytes(24),
        "archive/topics": b"\x01" + golden("archive_times.hex"),
        "archive/kept": b"\x01" + golden("archive_kept.hex"),
        "archive/as_it_is": b"\x00" + golden("archive.hex"),
        "archive/checksums_put_right": b"\x01" + golden("archive.hex"),
        "snapshot/manifest": b"\x00" + snapshot_manifest(),
        "snapshot/manifest_kept": b"\x00" + snapshot_manifest(has_kept=True),
        "snapshot/state": b"\x01" + state_file(),
        "snapshot/genesis": b"\x02" + genesis(False),
        "snapshot/genesis_restored": b"\x02" + genesis(True),
        "snapshot/identity": b"\x04" + identity(),
        "snapshot/boots_copies": b"\x05" + boots_copies(),
        "peer/append": append_entries(entry(2, b"", 0, 1) + entry(1, body, count, 2), 2, 0),
        "peer/append_configuration": append_entries(entry(3, configuration(), 0, 5), 1, 4),
        "peer/append_ok": struct.pack("<BIIQQQ", 17, 112, 1, 1, 20, 9) + trailer(),
        "peer/append_no": struct.pack("<BIIQQQQQ", 18, 128, 1, 2, 1, 19, 20, 9) + trailer(),
        "peer/vote": struct.pack("<BIIQQQ", 19, 32, 1, 3, 2, 20),
        "peer/vote_ok": struct.pack("<BIIQQ", 20, 104, 2, 3, 0) + trailer(),
        "peer/snapshot_offer": struct.pack("<BIIQQQ", 24, 32, 0, 3, 2, 20),
        "wal/lost_groups": b"\x00" + change(0, 4, 60, 2, 8) + change(1, 5, 0, 0, 0) + change(0, 1, 40, 2, 1),
        "wal/misplaced_block": b"\x00" + change(2, 3, 0, 1, 4),
        "wal/headers": b"\x01" + change(0, 0, 32, 2, 1) + change(1, 1, 16, 2, 1) + change(1, 2, 100, 2, 3),
        "wal/group": b"\x02" + group(entry(2, b"", 0, 1) + entry(1, body, count, 2), 2),
        "wal/footer": b"\x03" + footer(),
        "save/as_it_is": b"\x00" + golden("save.hex"),
        "save/sums_put_right": b"\x01" + golden("save.hex"),
        "restore/all": b"\x00" + saved_state(),
        "restore/up_to_record_3": b"\x03" + saved_state(),
        "frame/append": frame(32, struct.pack("<IIQ", 112, 0, 0) + draft),
        "frame/key_conditions": frame(32, struct.pack("<IIQ", 137, 4, 0) + draft[:96]
                                      + struct.pack("<IQQI", 1, 1024, 7, 1) + b"k" + draft[96:]),
        "frame/request": frame(40, struct.pack("<I", 6) + b"\x0a\x00"),
        "state/store": state_store(),
        "state/entries": b"\x01" + command(20, message(f1=b"jobs"), 1)
                         + numbered(entry(1, body, count, 2), 1, 1, 1)
                         + command(20, message(f2=1), 3, f2=varint(5))
                         + command(31, message(f1=3), 4)
                         + entry(3, configuration(), 0, 5)
                         + command(21, message(f1=1, f2=2), 6),
        "state/retained": b"\x01" + entry(1, body, count, 1)
                          + command(84, message(f2=b"audit", f3=2, f4=1, f5=900), 2)
                          + command(82, message(f1=400, f3=9), 3)
                          + command(86, message(f1=2, f2=8, f3=bytes(32), f5=b"data"), 4)
                          + command(86, message(f1=2, f2=8, f3=bytes(32), f4=4, f5=b"more"), 5)
                          + command(80, message(f1=3), 6) + command(70, b"", 7)
                          + command(84, message(f1=2, f2=b"audit"), 8),
        "state/topics": b"\x01" + command(90, message(f1=b"b") + message(f1=b"a"), 1)
                        + with_topic(entry(1, body, count, 2), 1024, 1)
                        + command(84, message(f2=b"audit", f3=2, f7=1024), 3)
                        + command(91, message(f1=message(f1=1025)), 4),
        "state/kept": b"\x01" + command(90, message(f1=b"a"), 1)
                      + command(93, message(f2=b"a", f5=1, f6=100), 2)
                      + with_topic(entry(1, body, count, 3), 1024, 1)
                      + command(94, message(f1=1024, f2=2, f3=2), 4) + command(95, b"", 5)
                      + command(96, message(f5=message(f1=6)), 6)
                      + command(96, message(f6=message(f1=9000, f4=1)), 7)
                      + command(96, message(f6=message(f1=9000, f2=1)), 8)
                      + command(96, message(f7=message(f1=7)), 9)
                      + command(96, message(f1=message(f1=5, f2=3)), 10),
        "settings/node": b'cluster = "../cluster.toml"\nname = "n1"\ndata_dir = "data"\n'
                         b'[raft]\nelection_timeout = "1s"\n[log]\nsegment_bytes = "64MiB"\n',
        "settings/cluster": b'format = 1\n[cluster]\nname = "demo"\nid = "6f1c00000000000000000000000000aa"\n'
                            b'config_index = 1\n[[member]]\nid = 1\nname = "n1"\npeer = "127.0.0.1:7101"\n'
                            b'client = "127.0.0.1:7201"\nrole = "voter"\npriority = 0\ndata = "n1"\n',
        "append_list/items": b"2 topic=a&expect_position=1\nhi0\n4 format=lines&topic=%62\n1\nb\n",
        "http/append": b"POST /v1/records?format=lines&expect_lsn=5 HTTP/1.1\r\nHost: localhost:7301\r\n"
                       b"Origin: http://localhost:7301\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\na\nb\n"
                       b"GET /v1/records/1 HTTP/1.1\r\nHost: [::1]\r\n\r\n",
        "http/chunks": b"POST http://127.0.0.1/v1/records?producer=1&epoch=1&sequence=2 HTTP/1.1\r\nHost: a\r\n"
                       b"Transfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\nA\r\n0123456789\r\n0\r\nT: x\r\n\r\n",
        "http/keys": b"POST /v1/records?record_key=%FF&header=a=b&header=c&tombstone HTTP/1.1\r\nHost: a\r\n\r\n",
        "http/jsonl": b'{"lsn":1,"key":"k\\u00fc","headers":[{"name_base64":"/w==","value":null}],"data":"v"}\n'
                      b'{"key_base64":"AA==","tombstone":true}\n',
        "http/query": b"GET /v1/records?from=@2026-11-20T10:00%2B01:00&to=-2h&follow&data=base64 HTTP/1.0\r\n"
                      b"Host: x\r\nConnection: keep-alive\r\nLast-Event-ID: 6f1c0000-17\r\n\r\n",
    }
    for name, data in (files | kafka_inputs() | bucket_inputs()).items():
        file = CORPUS / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(data)


if __name__ == "__main__":
    main()
