"""Counts the round trips of the commands that handle many partitions, topics or cursors, and checks their results.
Without these tests, a command could wait for the response to each item, which takes minutes between regions."""

import json
import unittest

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, Cluster, main
from tests.harness.round_trips import RoundTripCounter
from tests.harness.tiers import long_tier

COUNT = 200  # more than three times the requests that raftctl has in flight
ROUND_TRIPS_MAX = COUNT // 4
PARTITIONS = ["t", *(f"t:{number}" for number in range(1, COUNT))]
RETENTION, CHANGE_CURSOR = 81, 84  # field numbers in the message Request
WITH_RULES = 3  # the field number in RetentionRequest


class RoundTrips(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(1, gateways=0))
        created = self.query("topic", "create", "t", "--partitions", COUNT)
        self.ids = {topic["name"]: topic["id"] for topic in created["topics"]}

    def query(self, *arguments: object) -> dict:
        return json.loads(self.cluster.run(*arguments, "-o", "json").stdout)

    def count(self, *arguments: object, stdin: str = "", round_trips_max: int = ROUND_TRIPS_MAX) -> dict:
        """Runs raftctl, checks the number of its round trips, and returns its output."""
        with RoundTripCounter(BASE_PORT + 100) as self.counter:
            done = self.cluster.run(*arguments, "-o", "json", "--endpoint", self.counter.address, stdin=stdin)
        self.assertIn(self.counter.round_trips, range(1, round_trips_max + 1), arguments)
        return json.loads(done.stdout)

    def append_to_each(self, topics: list[str]) -> None:
        lines = "".join(json.dumps({"topic": topic, "data": "x"}) + "\n" for topic in topics)
        self.cluster.run("append", "--format", "jsonl", stdin=lines)

    def set_cursors(self, cursors: list[tuple[str, str, int]]) -> None:
        """Creates a cursor for each name, topic or pattern, and position."""
        with wire.handshake(("127.0.0.1", BASE_PORT + 100)) as connection:
            for stream, (name, topic, position) in enumerate(cursors, 1):
                scope = wire.field(7, self.ids[topic]) if topic in self.ids else wire.field(8, topic.encode())
                change = wire.field(2, name.encode()) + wire.field(3, position) + scope
                connection.sendall(wire.control_request(stream, wire.field(CHANGE_CURSOR, change)))
                while wire.receive(connection)[0] == wire.HELLO_ACCEPT:
                    pass
        self.assertEqual(len(self.query("cursor", "list")["cursors"]), len(cursors))

    def test_the_preview_of_a_trim_finds_exactly_the_overtaken_cursors(self) -> None:
        # The first 20 topics of the pattern `kept/*` have a rule, so only a later one shows that the trim affects it.
        kept = [f"kept/a{number}" for number in range(20)]
        self.append_to_each([*kept, "kept/z", *PARTITIONS, *PARTITIONS[1:]])
        for pattern in "kept/a*", "t:7":
            self.cluster.run("retention", "set", "--topic", pattern, "--forever")

        # Each partition has its first record before the trim, and all but `t` have their second one after it.
        before = len(kept) + 1 + COUNT + 1
        cursors = [("reader", topic, 1 if number % 3 or number == 0 else 2) for number, topic in enumerate(PARTITIONS)]
        cursors += [("all-kept", "kept/a*", 1), ("partly-kept", "kept/*", 1), ("ahead", "t*", before)]
        cursors += [(f"none{number}", f"none/{number}/*", 1) for number in range(COUNT)]
        self.set_cursors(cursors)

        overtaken = self.count("trim", "--before", before, "--dry-run")["overtaken_cursors"]
        expected = [(name, topic) for name, topic, position in cursors[:COUNT] if position == 1 and topic != "t:7"]
        self.assertCountEqual([(cursor["name"], cursor["topic"]) for cursor in overtaken],
                              [*expected, ("partly-kept", "kept/*")])

    @long_tier
    def test_describe_finds_the_first_position_of_each_partition(self) -> None:
        self.append_to_each(["t:150"] * 3 + PARTITIONS[::2])
        self.cluster.run("trim", "--topic", "t:150", "--before", 3, "--yes")

        partitions = self.count("topic", "describe", "t")["partitions"]
        self.assertEqual([(each["name"], each["first_position"]) for each in partitions],
                         [(name, 3 if name == "t:150" else 1) for name in PARTITIONS])

    @long_tier
    def test_a_group_is_reset_and_deleted_in_each_partition(self) -> None:
        self.append_to_each(PARTITIONS[::2])
        for location, offsets in ("end", [1, 0] * (COUNT // 2)), ("first", [0] * COUNT):
            self.count("group", "reset", "g", location, "--topic", "t", "--yes")
            self.assertEqual([each["offset"] for each in self.query("group", "describe", "g")["offsets"]], offsets)

        self.count("group", "delete", "g", "--yes")
        self.assertEqual(self.query("cursor", "list")["cursors"], [])

    @long_tier
    def test_an_atomic_append_looks_up_and_creates_its_topics_together(self) -> None:
        created = [f"new/{number:0250}" for number in range(60)]
        lines = [{"topic": topic, "expect_position": 1} for topic in PARTITIONS[1:61]]
        lines += [{"topic": topic, "data": topic} for topic in created]
        self.count("append", "--atomic", "--format", "jsonl", stdin="\n".join(map(json.dumps, lines)),
                   round_trips_max=20)

        records = self.query("tail", "-n", "all")["records"]
        self.assertEqual([(record["topic"], record["data"]) for record in records], list(zip(created, created)))

    @long_tier
    def test_tail_does_not_make_the_leader_visit_every_topic(self) -> None:
        def has_asked_for_rules() -> bool:
            return any(frame.endswith(wire.field(RETENTION, wire.field(WITH_RULES, 1)))
                       for frame in self.counter.requests)

        self.append_to_each(PARTITIONS[:20])
        self.count("trim", "--before", 2, "--dry-run")
        self.assertTrue(has_asked_for_rules())
        self.assertEqual([record["lsn"] for record in self.count("tail", "-n", 2)["records"]], [19, 20])
        self.assertFalse(has_asked_for_rules())


if __name__ == "__main__":
    main()
