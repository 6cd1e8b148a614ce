"""The model with which mixed_test.py compares a cluster: a log, its topics and their retention rules.

The cluster chooses the order of concurrent appends and the outcome of an append without a response. The model therefore
learns the order by reading the log, and accepts only what the writers' outcomes allow. It learns how far a
limit has been enforced in the same way, and predicts everything else.

Ages are measured with the test's own clock, which never jumps. The model only uses upper bounds on them, which a pause
of the machine cannot break."""

import collections
import dataclasses
import math
import re
import time

TOMBSTONE_SECONDS = 2
COMPACT = ("--compact", "--tombstone-age", f"{TOMBSTONE_SECONDS}s")

LONG_AGE = ("--age", "6h")  # longer than a run, but shorter than a jump of the clocks
CLEAN_DELAY_S = 600  # the default of snapshot.clean_delay
BATCH_OVERHEAD_MAX, RECORD_OVERHEAD_MAX = 200, 64  # bytes

# A record as a reader receives it. `data` is None in a tombstone, and a Kafka fetch lacks the last two fields.
Row = collections.namedtuple("Row", "topic position key data lsn timestamp_ms", defaults=[None, None])


@dataclasses.dataclass(eq=False)
class Topic:
    """One incarnation of a name."""
    name: str
    exists: bool = False  # If false, the topic may still exist, because a failed append can create it.
    records: list = dataclasses.field(default_factory=list)  # the complete history
    first: int = 1  # the first position that is not trimmed
    reported_first: int = 1  # A read from an earlier position must fail.
    was_compacted: bool = False
    had_age_limit: bool = False  # a limit that its records could reach
    offsets: set = dataclasses.field(default_factory=lambda: {-1})  # the possible offsets of the tenant's group

    def trim(self, before, is_by_position=True):
        """A topic that was ever compacted cannot tell a position that it has lost by its LSN from a gap (P15)."""
        self.first = max(self.first, before)
        if is_by_position or not self.was_compacted:
            self.reported_first = max(self.reported_first, before)

    def loss_end(self):
        """Returns the LSN from which a read of a pattern must not fail because of this topic's trimmed records. Expiry
        and compaction let a member know only that the loss precedes the next record."""
        lost, rest = self.records[:self.first - 1], self.records[self.first - 1:]
        if not (self.had_age_limit or self.was_compacted):
            return lost[-1].row.lsn + 1 if lost else 0
        return next((record.row.lsn for record in rest if not record.is_optional), self.records[-1].row.lsn + 1)


@dataclasses.dataclass(eq=False)
class Batch:
    topic: Topic
    pairs: list  # the key and the data of each record; the first record's data identifies the batch
    offset_s: int  # how far the members' clocks were ahead before the batch was sent
    created_s: float = dataclasses.field(default_factory=time.time)
    position: int = None  # set once the batch is acknowledged


@dataclasses.dataclass
class Record:
    row: Row
    topic: Topic
    batch: Batch
    is_erased: bool = False  # an erasure has succeeded after the record was due
    is_superseded: bool = False  # compaction may have removed the record in favor of a newer one
    is_optional: bool = False  # compaction may have removed the record, which can also be an old tombstone

    def is_trimmed(self):
        return self.row.position < self.topic.first

    def age_max_s(self):
        """The timestamp can precede the batch, because a leader can pause after it has read its clock."""
        return time.time() - min(self.batch.created_s, self.row.timestamp_ms / 1000 - self.batch.offset_s)


class AgeLimit:
    def __init__(self, seconds):
        self.seconds, self.flags = seconds, ("--age", f"{seconds}s")

    def allows_loss(self, record, _later):
        return record.age_max_s() >= self.seconds


class SizeLimit:
    def __init__(self, size):
        self.size, self.flags = size, ("--bytes", size)

    def allows_loss(self, record, later):
        """Only entire batches are lost, and only if the later ones reach the limit."""
        batches = {each.batch for each in later} - {record.batch}
        overhead = sum(BATCH_OVERHEAD_MAX + RECORD_OVERHEAD_MAX * len(batch.pairs) for batch in batches)
        return overhead + data_bytes(each for each in later if each.batch in batches) >= self.size


def data_bytes(records):
    return sum(len(record.row.data or "") for record in records)


def marker(data):
    """Returns the unique part of a record's data, without the padding."""
    return data and data.rstrip("x")


def partition_of(name):
    topic, _, index = name.partition(":")
    return topic, int(index or 0)


def name_of(topic, index):
    return f"{topic}:{index}" if index else topic


def brief(rows):
    return [(*row[:3], marker(row.data), row.lsn) for row in rows]


class Model:
    def __init__(self, names):
        self.topics = {name: Topic(name) for name in names}
        self.rules = {}  # the flags of `retention set`, by pattern
        self.log, self.first_lsn = [], 1
        self.erased_before = 1  # No erasure was requested for the LSNs from here on.
        self.unread = {}  # the batches that are neither refused nor in `log`; unknown outcomes can stay forever
        self.seen = collections.Counter()  # what has happened in the run

    def rule(self, name):
        return self.rules.get(partition_of(name)[0]) or self.rules.get(name.split(".")[0] + ".*")

    def delete(self, name):
        self.topics[name] = Topic(name)
        self.apply_retention()

    def trim(self, before):
        self.first_lsn = before
        self.apply_retention()

    def is_deleted(self, topic):
        return topic is not self.topics[topic.name]

    def is_visible_to_kafka(self, name):
        topic, index = partition_of(name)
        return all(self.topics[name_of(topic, each)].exists for each in range(index + 1))

    def select(self, scope):
        """Returns the records of the existing topics that a name or pattern selects, including trimmed records."""
        names = re.compile(re.escape(scope).replace(r"@\*", r"(:\d+)?").replace(r"\*", ".*"))
        return [each for each in self.log if names.fullmatch(each.topic.name) and not self.is_deleted(each.topic)]

    def learn(self, rows, offset_s):
        """Adds the rest of the log, which must consist of entire batches and have every acknowledged one. `offset_s` is
        the sum of the jumps that all clocks have made ahead."""
        while rows:
            self.check_timestamp(rows[0], offset_s)
            batch = self.unread.pop(rows[0].data, None)
            assert batch, f"the log has {brief(rows[:1])}, which was refused, was never sent or is a duplicate"
            self.seen["unknown outcome committed"] += batch.position is None
            topic = self.topics[batch.topic.name]
            if rows[0].topic is None and topic is not batch.topic:  # The batch has preceded the deletion.
                topic = batch.topic
            first = len(topic.records) + 1
            assert batch.position in (None, first), f"position {first} was acknowledged as {batch.position}"
            expected = [Row(topic.name, first + i, *pair, len(self.log) + 1 + i, rows[0].timestamp_ms)
                        for i, pair in enumerate(batch.pairs)]
            found, rows = rows[:len(expected)], rows[len(expected):]
            skip = 2 if self.is_deleted(topic) else 0  # A deleted topic has no name and no positions.
            assert [row[skip:] for row in found] == [row[skip:] for row in expected], (
                f"the log has {brief(found)} instead of {brief(expected)}")
            records = [Record(row, topic, batch) for row in expected]
            self.log += records
            topic.records += records
            topic.exists = True
        lost = [marker(data) for data, batch in self.unread.items() if batch.position]
        assert not lost, f"the log lacks the acknowledged records {lost}"
        self.apply_retention()

    def check_timestamp(self, row, offset_s):
        assert not self.log or self.log[-1].row.timestamp_ms <= row.timestamp_ms, f"log time falls at LSN {row.lsn}"
        lead_s = row.timestamp_ms / 1000 - time.time()
        assert lead_s <= offset_s + 1, f"log time is {lead_s - offset_s} s ahead of the clocks at LSN {row.lsn}"
        self.seen["timestamp after a jump"] += lead_s > offset_s / 2 > 0

    def apply_retention(self):
        """Applies P13 and P15. Call this after each trim and change of a rule."""
        for topic in self.topics.values():
            old = [record for record in topic.records if record.row.lsn < self.first_lsn]
            if not self.rule(topic.name):
                topic.trim(len(old) + 1, is_by_position=False)
            elif self.rule(topic.name) == COMPACT:
                topic.was_compacted = True
                newest = {record.row.key: record for record in topic.records}
                for record in topic.records:
                    if record.row.key is not None:
                        record.is_superseded |= record is not newest[record.row.key]
                        record.is_optional |= record.is_superseded or record.row.data is None

    def expire_topic(self, topic, first, limit):
        """Accepts that a read of `topic` starts at `first`, if `limit` allows that."""
        assert first >= topic.first, f"{topic.name} starts at {first} instead of {topic.first}"
        for position, record in enumerate(topic.records[topic.first - 1:first - 1], topic.first):
            assert record.is_optional or limit.allows_loss(record, topic.records[position:]), (
                f"{brief([record.row])} has expired early with {limit.flags}")
        topic.trim(first, is_by_position=False)

    def expire_log(self, first_lsn, limit):
        """Accepts that the log starts at `first_lsn`, if `limit` allows that."""
        assert first_lsn >= self.first_lsn, f"the log starts at {first_lsn} instead of {self.first_lsn}"
        for record in self.log[self.first_lsn - 1:first_lsn - 1]:
            assert limit.allows_loss(record, self.log[record.row.lsn:]), (
                f"{brief([record.row])} has expired early with {limit.flags}")
        self.trim(first_lsn)

    def is_dead(self, record):
        return self.is_deleted(record.topic) or record.is_trimmed()

    def erase(self):
        """Returns the markers that a successful erasure must have removed from all files (P14)."""
        self.erased_before = len(self.log) + 1
        for record in self.log:
            is_compacted = record.is_superseded and self.rule(record.topic.name) == COMPACT
            record.is_erased |= self.is_dead(record) or is_compacted
        return {marker(record.row.data) for record in self.log if record.is_erased} - {None}

    def check_log(self, start, end, rows, gapless_lsn, omits_deleted=False):
        """Checks a read of the entire log from `start` to before `end` (P2), and returns the LSNs that it lacks."""
        rest, missing = collections.deque(rows), []
        for record in self.log[start - 1:end - 1]:
            lsn, skip = record.row.lsn, 2 if self.is_deleted(record.topic) else 0
            if rest and rest[0][skip:] == record.row[skip:]:
                assert not record.is_erased, f"the log still has the erased record {brief([record.row])}"
                rest.popleft()
                continue
            assert self.is_dead(record) or record.is_optional, f"the log lacks the live record {brief([record.row])}"
            missing.append(lsn)
            if omits_deleted and self.is_dead(record):
                continue
            assert lsn < gapless_lsn, f"the log lacks LSN {lsn}, but is gapless from {gapless_lsn} on"
            assert lsn < self.erased_before or record.age_max_s() >= CLEAN_DELAY_S, f"LSN {lsn} was cleaned early"
        assert not rest, f"the log has the unexpected records {brief(rest)}"
        return missing

    def check_read(self, rows, records, required_lsn=math.inf, seconds=0):
        """Checks that a read has returned `records` in order. The read may lack the records that compaction can remove,
        and may end anywhere after `required_lsn`. `seconds` is its duration."""
        rest, keys = collections.deque(rows), set()
        for record in records:
            if rest and rest[0] in (record.row, Row(*record.row[:4])):
                keys.add((record.topic, rest.popleft().key))
                self.seen["kept record read"] += record.row.lsn < self.first_lsn
            elif rest or record.row.lsn <= required_lsn:
                assert record.is_optional, f"the read lacks {brief([record.row])}; it has {brief(rows)}"
                # P15 does not protect a reader that is slower than the tombstone age.
                assert record.is_superseded or (record.topic, record.row.key) not in keys or (
                    seconds >= TOMBSTONE_SECONDS), f"the read lacks the tombstone {record.row}; it has {brief(rows)}"
                self.seen["compacted record skipped"] += 1
        assert not rest, f"the read has the unexpected records {brief(rest)}"

    def check_offsets(self, offsets, names):
        """Checks the committed offsets, by name, of a group that uses the topics `names`."""
        assert set(offsets) <= set(names), f"the group has foreign offsets: {offsets}"
        for topic in map(self.topics.get, names):
            found = offsets.get(topic.name, -1)
            assert found in topic.offsets, f"the offset in {topic.name} is {found} instead of {topic.offsets}"
