"""Sends handwritten Kafka requests with names that are not UTF-8, and for topics whose cached IDs are stale. A real
client would hide some of these errors by retrying."""

import concurrent.futures
import json
import os
import re
import struct
import time
import unittest

from tests.e2e.kafka.kafka_limits_test import FETCH, PRODUCE, GatewayCase, kafka_request, with_length
from tests.harness import wire
from tests.harness.cluster import ROOT, main, until
from tests.harness.kafka import KafkaCluster
from tests.harness.kafka_wire import Client, crc32c

LIST_OFFSETS, OFFSET_COMMIT, JOIN_GROUP, HEARTBEAT, LIST_GROUPS, DELETE_TOPICS = 2, 8, 11, 12, 16, 20
OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC, COORDINATOR_ERRORS = 1, 3, (14, 15, 16)
ILLEGAL_GENERATION, INVALID_GROUP_ID, REBALANCE_IN_PROGRESS, FENCED_INSTANCE_ID = 22, 24, 27, 82


def string(data):
    return with_length(">h", data)


def produce(topic, value, producer=-1, sequence=-1, times=(0,)):
    """Returns a Produce request for partition 0, with a record for each of `times`, which must be below 64."""
    covered = struct.pack(">hiqqqhii", 0, len(times) - 1, 0, max(times), producer, 0, sequence, len(times))
    for index, time_ms in enumerate(times):
        record = bytes([0, 2 * time_ms, 2 * index, 1, 2 * len(value)]) + value.encode() + b"\0"
        covered += bytes([2 * len(record)]) + record
    batch = bytes(8) + with_length(">i", struct.pack(">ibI", -1, 2, crc32c(covered)) + covered)
    return kafka_request(PRODUCE, 7, struct.pack(">hhii", -1, -1, 30000, 1) + string(topic.encode())
                   + struct.pack(">ii", 1, 0) + with_length(">i", batch))


def with_same_hash(data):
    """Returns 32 bytes that have the same XXH3-64 as `data`, which must have 17 to 32 bytes."""
    secret = struct.unpack("<4Q", bytes.fromhex("b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671f"))
    words = [word ^ key for word, key in zip(struct.unpack("<4Q", data[:16] + data[-16:]), secret)]
    total = (len(data) - 32) * 0x9E3779B185EBCA87 + sum(p ^ p >> 64 for p in (words[0] * words[1], words[2] * words[3]))
    return struct.pack("<4Q", *(word ^ key for word, key in zip((0, 0, 1, total % 2**64), secret)))


class IgnoredFields(unittest.TestCase):
    def test_the_reference_lists_exactly_the_fields_that_requests_discard(self):
        source = "".join(path.read_text() for path in (ROOT / "gateway/kafka").glob("*messages.h"))
        discarded = {(name, comment.partition("//")[2].partition(";")[0].strip())
                     for name, body in re.findall(r"^struct (\w+)Request \{(.*?)^\};", source, re.M | re.S)
                     for comment in re.findall(r"codec\.constant.*", body)}
        table = (ROOT / "docs/guides/kafka.md").read_text().split("| Ignored fields |")[1].split("\n\n")[0]
        listed = {(name, field) for name, fields in re.findall(r"^\| (\w+) \| (.*) \|$", table, re.M)
                  for field in fields.split(", ")}
        self.assertEqual(discarded, listed)


class Requests(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1))

    def produce_errors(self, connection, *requests):
        """Pipelines the requests and returns their error codes."""
        connection.sendall(b"".join(requests))
        responses = [self.receive(connection) for _ in requests]
        return [struct.unpack_from(">h", response, 14 + response[5])[0] for response in responses]

    def call_coordinator(self, connection, data, error_offset):
        def attempt():
            response = self.call(connection, data)
            return struct.unpack_from(">h", response, error_offset)[0] not in COORDINATOR_ERRORS and response

        return until(attempt, "a response from the coordinator")

    def recreate(self, topic):
        self.cluster.run("topic", "delete", topic, "--yes")
        self.cluster.run("topic", "create", topic)

    def read(self, topic):
        return self.cluster.run("tail", "--topic", topic, "-n", "all").stdout.split()

    def test_pipelined_batches_reach_a_recreated_topic_in_order(self):
        self.cluster.run("topic", "create", "a", "b", "gone")
        connection = self.connect()
        first = [produce(topic, "old") for topic in ("a", "b", "gone")]
        self.assertEqual(self.produce_errors(connection, *first), [0] * 3)
        self.recreate("a")
        self.cluster.run("topic", "delete", "gone", "--yes")
        values = [str(number) for number in range(100)]
        requests = [produce(topic, value) for value in values for topic in "ab"]
        requests.insert(3, produce("gone", "lost"))
        self.assertEqual(self.produce_errors(connection, *requests), [0] * 3 + [UNKNOWN_TOPIC] + [0] * 197)
        self.assertEqual((self.read("a"), self.read("b")), (values, ["old", *values]))

    def test_sequence_numbers_are_not_compared_with_a_deleted_topic(self):
        self.cluster.run("topic", "create", "numbered")
        self.assertEqual(self.produce_errors(self.connect(), produce("numbered", "old", 1, 0)), [0])
        for producer in (1, 2):  # the first would get a false duplicate, and the second an error
            self.recreate("numbered")
            requests = [produce("numbered", str(sequence), producer, sequence) for sequence in range(3)]
            self.assertEqual(self.produce_errors(self.connect(), *requests), [0] * 3)
            self.assertEqual(self.read("numbered"), ["0", "1", "2"])

    def test_a_backlog_that_ends_with_a_deletion_does_not_continue_in_a_recreated_topic(self):
        def fetch(offset, bytes_max):
            """Returns the error code and the next offset."""
            body = struct.pack(">iiiibih1siiqi", -1, 0, 1, bytes_max, 0, 1, 1, b"f", 1, 0, offset, bytes_max)
            response = self.call(connection, kafka_request(FETCH, 4, body))
            error, size = struct.unpack_from(">h20xi", response, 19)
            return error, offset + (struct.unpack_from(">i", response, 45 + 57)[0] if size > 0 else 0)

        self.cluster.run("append", "-q", "--topic", "f", stdin=("x" * 100 + "\n") * 40_000)
        connection = self.connect()
        error, offset = fetch(0, 1000)
        self.call(connection, kafka_request(DELETE_TOPICS, 1, struct.pack(">ih1si", 1, 1, b"f", 30000)))
        while error == 0:
            error, offset = fetch(offset, 1 << 20)
        self.cluster.run("append", "-q", "--topic", "f", stdin="new\n" * 40_000)
        self.assertEqual(fetch(offset, 1000), (OFFSET_OUT_OF_RANGE, offset))

    def test_a_search_by_time_does_not_distrust_the_topic_index(self):
        """The index omits the rows with earlier times, which a tail needs again once it has found its start."""
        def search_natively(time):
            """Returns the code with which a tail from the record time `time` ends."""
            member = json.loads(self.cluster.run("member", "list", "-o", "json").stdout)["members"][0]
            topic = json.loads(self.cluster.run("topic", "describe", "timed", "-o", "json").stdout)["id"]
            host, port = member["client"].split(":")
            with wire.handshake((host, int(port))) as native:
                native.sendall(wire.frame(34, 1, struct.pack("<4I5Q", 56, 4, 5, 0, time, 0, 1 << 20, 8, topic)))
                while (frame := wire.receive(native))[0] != 37:
                    continue
            return struct.unpack_from("<4xI", frame[1])[0]

        self.cluster.run("topic", "create", "timed", "filler")
        connection = self.connect()
        for times in (50, 10), (20,), (60,):  # each in its own frame of the archive
            requests = [produce("timed", "v", times=times), *[produce("filler", "v")] * 100]
            self.assertEqual(self.produce_errors(connection, *requests), [0] * 101)
            self.cluster.run("append", "-q", stdin=("x" * 100_000 + "\n") * 6)
            self.produce_errors(connection, *requests[1:])
        self.cluster.run("snapshot", "take")
        self.cluster.run("restart")  # discards the rows in memory, which have no times
        self.assertEqual(search_natively(40), 0)
        self.cluster.run("trim", "--topic", "timed", "--before", 2, "--yes")
        search = kafka_request(LIST_OFFSETS, 1,
                               struct.pack(">ii", -1, 1) + string(b"timed") + struct.pack(">iiq", 1, 0, 40))
        self.assertEqual(struct.unpack(">hqq", self.call(self.connect(), search)[-18:]), (0, 60, 3))
        self.assertNotIn("topic_index_wrong", (self.cluster.dir / "n1" / "raftd.log").read_text())

    def test_a_truncated_client_id_gives_a_usable_member_id(self):
        connection, client_id = self.connect(), ("x" + "é" * 60).encode()
        body = (string(b"g") + struct.pack(">ii", 60_000, 60_000) + string(b"") + string(b"consumer")
                + struct.pack(">i", 1) + string(b"range") + bytes(4))
        join = with_length(">i", struct.pack(">hhi", JOIN_GROUP, 2, 1) + string(client_id) + body)
        response = self.call_coordinator(connection, join, 4)
        leader = response[10 + len(string(b"range")):]
        member_id = leader[2:2 + int.from_bytes(leader[:2], "big")].decode()
        heartbeat = kafka_request(HEARTBEAT, 1, string(b"g") + response[6:10] + string(member_id.encode()))
        self.assertEqual(self.call(connection, heartbeat)[4:], bytes(2))

    def test_an_id_with_the_same_hash_does_not_rename_a_member(self):
        def join(member_id, subscription):
            return kafka_request(JOIN_GROUP, 0, string(b"twins") + struct.pack(">i", 60_000) + string(member_id)
                           + string(b"consumer") + struct.pack(">i", 1) + string(b"p")
                           + with_length(">i", subscription))

        connection = self.connect()
        leader = self.call_coordinator(connection, join(b"", b"old"), 0)[6 + len(string(b"p")):]
        member_id = leader[2:2 + int.from_bytes(leader[:2], "big")]
        response = self.call(connection, join(with_same_hash(member_id), b"new"))
        self.assertEqual(int.from_bytes(response[:2], "big"), FENCED_INSTANCE_ID)

    def test_a_member_cannot_commit_in_a_recreated_topic(self):
        def call(api, *fields, **options):
            return Client(self.cluster.brokers().values()).call(api, "reborn", *fields, group="reborn", **options)

        def join(member_id):
            _, generation, _, _, member_id, _ = call("JoinGroup", 60_000, 60_000, member_id, "only", "consumer",
                                                     [("range", b"")])
            call("SyncGroup", generation, member_id, "only", [])
            return generation, member_id, "only"

        def commit(member):
            topics, = call("OffsetCommit", *member, [("u", [(0, 5, -1, "")])], allowed=[ILLEGAL_GENERATION])
            return topics[0][1][0][1]

        self.cluster.run("topic", "create", "u")
        member = join("")
        self.assertEqual(commit(member), 0)
        self.recreate("u")
        self.assertEqual(commit(member), ILLEGAL_GENERATION)
        self.assertEqual(call("Heartbeat", *member, allowed=[REBALANCE_IN_PROGRESS]), [REBALANCE_IN_PROGRESS])
        self.assertEqual(commit(join(member[1])), 0)

    def test_concurrent_edits_of_a_list_both_take_effect(self):
        """Each edit reads the list and then replaces it. The delay lets one read while the other is uncommitted."""
        append, subtract, names = 2, 3, [f"edited{number}" for number in range(40)]
        self.cluster.run("topic", "create", *names)
        first, second = (Client(self.cluster.brokers().values()) for _ in range(2))

        def edit(client, name, operation, item):
            client.call("IncrementalAlterConfigs", [(2, name, [("cleanup.policy", operation, item)])], False)

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            for number, name in enumerate(names):
                appending = pool.submit(edit, first, name, append, "compact")
                time.sleep(number / 10_000)
                edit(second, name, subtract, "delete")
                appending.result()

        results = first.call("DescribeConfigs", [(2, name, ["cleanup.policy"]) for name in names], False, False)[0]
        self.assertEqual([result[4][0][1] for result in results], ["compact"] * len(names))

    def test_listed_groups_are_utf8(self):
        self.cluster.run("cursor", "set", os.fsdecode(b"kafka/caf\xe9"), 1)
        self.assertIn(string(b"caf?"), self.call_coordinator(self.connect(), kafka_request(LIST_GROUPS, 0), 0))

    def test_a_group_cannot_create_a_cursor_with_a_dot_segment(self):
        self.cluster.run("topic", "create", "c")
        body = (string(b"../billing") + struct.pack(">i", -1) + string(b"") + struct.pack(">qi", -1, 1) + string(b"c")
                + struct.pack(">iiq", 1, 0, 0) + string(b""))
        response = self.call_coordinator(self.connect(), kafka_request(OFFSET_COMMIT, 2, body), -2)
        self.assertEqual(int.from_bytes(response[-2:], "big"), INVALID_GROUP_ID)


if __name__ == "__main__":
    main()
