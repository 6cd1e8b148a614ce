"""Mixes random operations of two tenants and an administrator with kills, pauses, replaced members, partitions and
jumps of the clocks, and compares the responses with mixed_model.py. Ends by restoring the continuous backup. Finds bugs
in combinations of features.

The steps run one at a time while another thread injects a fault and repairs it. An append is sent only once, so its
outcome can stay unknown. Other requests are repeated until they get a definite response.
RAFTD_MIXED_SEED selects the steps, although their timing differs between runs, and RAFTD_MIXED_STEPS sets how many."""

import collections
import concurrent.futures
import contextlib
import functools
import itertools
import json
import math
import os
import random
import sys
import threading
import time
import unittest
import unittest.mock

from tests.e2e.faults.mixed_cluster import (GROUP_DENIED, JUMP_S, KAFKA_PORT, OUT_OF_RANGE, TOPIC_DENIED,
                                            UNKNOWN_TOPIC, MixedCluster, Unavailable, Unknown, call, fetch_once,
                                            parse_rows, produce_request, retry)
from tests.e2e.faults.mixed_model import (COMPACT, LONG_AGE, AgeLimit, Batch, Model, SizeLimit, data_bytes, marker,
                                          name_of, partition_of)
from tests.harness import namespaces
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, start_restored
from tests.harness.tiers import long_tier

TOPICS = {"shop": ["shop.orders", "shop.orders:1", "shop.orders:2", "shop.users"],
          "bank": ["bank.accounts", "bank.accounts:1", "bank.audit"]}
RULES = {"shop.*": COMPACT, "shop.users": LONG_AGE, "bank.accounts": COMPACT, "bank.*": None}  # at the start
EXPIRIES = ["expire_topic_by_age", "expire_topic_by_size", "expire_log_by_age", "expire_log_by_size"]
OPERATIONS = {"append": 11, "read_topic": 7, "read_pattern": 5, "read_log": 3, "fetch": 8, "commit": 3,
              "create_topics": 2, "delete_topic": 2, "set_rule": 3, "trim_log": 2, "trim_topic": 2, "erase": 1,
              "make_gaps": 1, "snapshot": 1, "replace_token": 1, "trespass": 2, **dict.fromkeys(EXPIRIES, 1)}
NO_NAMESPACES = namespaces.skip_reason()
NETWORK_FAULTS = [] if NO_NAMESPACES else ["cut_outgoing", "cut_incoming", "cut_both_ways"]
CLOCK_FAULTS = ["one_clock_ahead", "one_clock_back", "all_clocks_ahead", "all_clocks_back"]
FAULTS = ["kill_member", "kill_gateway", "kill_all", "kill_saver", "pause_member", "pause_gateway", "restart_member",
          "replace_member", *NETWORK_FAULTS, *CLOCK_FAULTS]
ROUND = [*FAULTS, *collections.Counter(OPERATIONS).elements()]  # Each round has these steps in a random order.
REQUIRED = [*OPERATIONS, *FAULTS, "native append", "http append", "kafka append", "unknown outcome",
            "kept record read", "compacted record skipped", "record erased", "gap reported", "timestamp after a jump"]
PADDINGS, LARGE = [0] * 20 + [300] * 10 + [20_000], [20_000]  # bytes
NOT_A_MEMBER = {22, 25, 27, 82}  # an old generation, an unknown member, a rebalance or a fenced member


def grants(tenant):
    return [f"--allow={action}:{tenant}.*" for action in ("append", "read", "cursor")]


class World:
    """A cluster, its model and the steps. A step acts for `tenant`, and returns False if it has achieved nothing."""

    def __init__(self, stack, nodes=3):
        names = [f"n{number}" for number in range(1, nodes + 1)]
        hosts = None if NO_NAMESPACES else stack.enter_context(namespaces.Hosts(names))
        stack.enter_context(stack.enter_context(StubServer()).configured())
        self.pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(8))
        self.cluster = stack.enter_context(MixedCluster(nodes, hosts))
        self.model = Model(itertools.chain(*TOPICS.values()))
        self.random, self.serials, self.journal = random.Random(0), itertools.count(1), []
        self.fault, self.must_heal = None, threading.Event()
        self.tokens, self.revoked, self.group_members = self.cluster.tokens, [], {}
        self.subscribed = []  # the Topics in which a group has tried to commit
        self.consumers = {}  # by tenant: a Kafka connection, and the Topic and next offset of each name it has fetched
        stack.callback(self.heal)
        self.cluster.repair()
        self.cluster.auditor_token = self.admin("token", "create", "auditor", "--permissions", "read").stdout.strip()
        self.admin("retention", "set", *LONG_AGE, "--yes")
        for self.tenant in TOPICS:
            self.cluster.run("tls", "client", self.tenant, *grants(self.tenant))
            self.replace_token()
        for pattern, rule in RULES.items():
            self.change_rule(pattern, rule)

    def step(self, kind, seed):
        self.random = random.Random(seed)  # The outcomes of earlier steps do not shift the random numbers.
        self.tenant = self.random.choice(list(TOPICS))
        self.note(f"--- step {seed}: {kind} for {self.tenant}")
        if kind in FAULTS:
            self.begin_fault(kind)
        elif getattr(self, kind)() is not False:
            self.model.seen[kind] += 1

    def note(self, *words):
        self.journal.append(" ".join([time.strftime("%T", time.gmtime()), *map(str, words)]))

    def admin(self, *words, allowed=()):
        self.note("raftctl", *words)
        return retry(self.cluster.raftctl, *words, allowed=allowed)

    def pick_topic(self):
        return self.model.topics[self.random.choice(TOPICS[self.tenant])]

    def learn(self):
        done = retry(self.cluster.raftctl, "tail", "--from", len(self.model.log) + 1, "--strict", "-o", "jsonl",
                     allowed=[6])  # no new record
        assert "has a gap" not in done.stdout + done.stderr, done.stdout + done.stderr
        self.model.learn([] if done.returncode else parse_rows(done.stdout), self.cluster.offset_s)

    # Faults

    def begin_fault(self, kind):
        """Starts a fault, which strikes during this step or a later one, and lasts for up to three seconds."""
        def inject(delay, seconds):
            time.sleep(delay)
            self.note("***", kind, self.cluster.victim)
            has_begun.set()
            getattr(self.cluster, kind)(self.cluster.victim, lambda: self.must_heal.wait(seconds))
            self.cluster.repair()
            self.note("*** repaired")
            self.model.seen[kind] += 1

        self.heal()
        self.cluster.set_victim(self.random.choice([*self.cluster.names, self.cluster.wait_leader()]))
        has_begun = threading.Event()
        self.fault = self.pool.submit(inject, self.random.choice([0, 0.01, 0.03, 0.1, 0.3]), self.random.uniform(1, 3))
        if self.random.random() < 0.6:  # The fault finds appends in flight, and is followed by more.
            while not has_begun.is_set():
                self.append()
            self.append()

    def heal(self):
        self.must_heal.set()
        if fault := self.fault:
            self.fault = None
            fault.result()
        self.must_heal.clear()

    # Writes

    def append(self, topic=None, paddings=PADDINGS):
        """Sends up to four batches at once, each through a random interface and gateway."""
        sends = []
        for via in self.random.choices(["native", "http", "kafka"], k=self.random.randint(1, 4)):
            keys = ["a", "b", "c"] + [None] * (via != "kafka")  # Kafka needs keys in compacted topics.
            # Without its random part, a marker could appear by chance in the literals of a compressed file.
            pairs = [(self.random.choice(keys), f"mark{next(self.serials)}.{random.getrandbits(32):08x}" + "x" * size)
                     for size in self.random.choices(paddings, k=self.random.randint(1, 6))]
            pairs += [(self.random.choice("abc"), None)] * (self.random.random() < 0.4)  # a tombstone
            batch = self.model.unread[pairs[0][1]] = Batch(topic or self.pick_topic(), pairs, self.cluster.offset_s)
            self.complete_partitions(partition_of(batch.topic.name)[0])  # No append creates a partition.
            host = self.random.choice([*self.cluster.names, self.cluster.victim, self.cluster.victim]) or "n1"
            sending = self.pool.submit(self.cluster.append, via, host, self.tenant, batch.topic.name, pairs,
                                       not self.model.is_visible_to_kafka(batch.topic.name))
            sends.append((batch, via, sending))
        for batch, via, sending in sends:
            try:
                batch.position = outcome = sending.result()
                self.model.seen[f"{via} append"] += 1
            except Unknown as error:
                self.model.seen["unknown outcome"] += 1
                outcome = error
            except Unavailable as error:
                del self.model.unread[batch.pairs[0][1]]
                outcome = error
            self.note(via, batch.topic.name, [(key, marker(data)) for key, data in batch.pairs], repr(outcome))
        self.learn()

    def extend(self, topic, count, paddings=PADDINGS):
        """Appends at least `count` records."""
        length = len(topic.records) + count
        until(lambda: self.append(topic, paddings) or len(topic.records) >= length,
              f"{topic.name} has {length} records")

    def complete_partitions(self, name):
        """Creates the missing partitions of `name`, if that is a topic with several."""
        partitions = [topic for topic in self.model.topics.values() if partition_of(topic.name)[0] == name]
        if len(partitions) > 1 and not all(topic.exists for topic in partitions):
            self.admin("topic", "create", name, "--partitions", len(partitions), "--yes")
            for topic in partitions:
                topic.exists = True

    def create_topics(self):
        for name in TOPICS[self.tenant]:
            self.complete_partitions(name)
        self.admin("topic", "create", *TOPICS[self.tenant])
        for name in TOPICS[self.tenant]:
            self.model.topics[name].exists = True

    def delete_topic(self):
        name = self.pick_topic().name
        was_found = self.admin("topic", "delete", name + "@0", "--yes", allowed=[6]).returncode == 0
        self.model.delete(name)
        if self.random.random() < 0.5:  # Otherwise, an append creates the topic later.
            self.create_topics()
        return was_found

    def set_rule(self):
        pattern = self.random.choice(list(RULES))
        self.change_rule(pattern, self.random.choice([COMPACT, COMPACT, LONG_AGE, ("--forever",), None]))

    def change_rule(self, pattern, rule):
        self.complete_partitions(pattern)  # A new rule is refused while a partition is behind a gap.
        self.admin("retention", "set", "--topic", pattern, *rule or ["--remove"], "--yes", allowed=[] if rule else [6])
        self.model.rules[pattern] = rule
        self.model.apply_retention()

    def trim_log(self):
        before = self.random.randint(self.model.first_lsn, len(self.model.log) + 1)
        result = json.loads(self.admin("trim", "--before", before, "--yes", "-o", "json").stdout)
        assert result["first_lsn"] == before, result
        self.model.trim(before)

    def trim_topic(self):
        if (topic := self.pick_topic()).exists:
            self.trim_topic_before(topic, self.random.randint(topic.first, len(topic.records) + 1))
        return topic.exists

    def trim_topic_before(self, topic, before):
        self.admin("trim", "--topic", topic.name + "@0", "--before", before, "--yes")
        topic.trim(before)

    @contextlib.contextmanager
    def hold(self):
        """Keeps the records that the model has not learned yet in the log. Yields the first LSN that is held."""
        self.learn()
        self.admin("cursor", "set", "model", len(self.model.log) + 1, "--hold")
        yield len(self.model.log) + 1
        self.admin("cursor", "delete", "model", "--yes", allowed=[6])

    def erase(self, should_trim=True):
        """Erases the trimmed, deleted and superseded records, by default after a trim to the end of the log."""
        def attempt():
            with self.hold() as end:
                done = self.admin("trim", *["--before", end, "--yes"] * should_trim, "--erase", "-o", "json",
                                  allowed=[7])
                if done.returncode:  # The hold keeps an append with an unknown outcome that has just arrived.
                    self.learn()
                    return False
            assert json.loads(done.stdout)["erased"], done.stdout
            if should_trim:
                self.model.trim(end)
            return True

        before = self.cluster.markers_on_disk()
        until(attempt, "an erasure")
        due = self.model.erase()
        left = {found: file for found, file in self.cluster.markers_on_disk().items() if found in due}
        assert not left, f"erased records are still in a file: {left}"
        self.model.seen["record erased"] += len(due & before.keys())

    def make_gaps(self):
        topic = self.pick_topic()
        self.append()
        self.extend(topic, 2)
        self.trim_topic_before(topic, self.random.randint(topic.first + 1, len(topic.records)))
        self.erase(should_trim=False)
        for via, is_strict in itertools.product(["native", "http"], [False, True]):
            self.check_log(via, self.model.first_lsn, is_strict)

    def snapshot(self):
        self.admin("snapshot", "take", allowed=[10])  # a member is down

    # Expiry. A limit that records can reach applies only during one step, so the other steps know where topics start.

    def learn_first_position(self, topic, limit):
        end = len(topic.records) + 1
        rows = retry(self.cluster.read, self.random.choice(["native", "http"]), self.tenant, topic.name, "first", None)
        self.learn()
        if rows is not None:  # The expiry can overtake the read.
            self.model.expire_topic(topic, rows[0].position if rows else end, limit)
        return topic.first

    def learn_first_lsn(self, limit):
        first_lsn = self.cluster.retention()["first_lsn"]
        self.learn()
        self.model.expire_log(first_lsn, limit)
        return first_lsn

    def expire_topic(self, topic, before, limit):
        """Sets a rule with `limit` until the positions before `before` are unreadable."""
        name = partition_of(topic.name)[0]
        previous = self.model.rules.get(name)
        self.change_rule(name, limit.flags)
        until(lambda: self.learn_first_position(topic, limit) >= before, f"{topic.name} expires before {before}")
        self.change_rule(name, previous)
        self.learn()
        for each in self.model.topics.values():
            if partition_of(each.name)[0] == name and each.records:
                each.had_age_limit |= isinstance(limit, AgeLimit)
                first = self.learn_first_position(each, limit)
                if each.was_compacted:  # A read cannot tell expiry from compaction.
                    self.trim_topic_before(each, first)

    def expire_log(self, before, limit, *restoring_flags):
        """Adds `limit` to the default policy until the LSNs before `before` are unreadable."""
        with self.hold() as held_lsn:
            self.admin("retention", "set", *limit.flags, "--yes")
            until(lambda: self.learn_first_lsn(limit) >= before, f"the log expires before {before}")
            self.admin("retention", "set", *restoring_flags, "--yes")
            assert self.learn_first_lsn(limit) <= held_lsn, f"the log was trimmed past the hold at {held_lsn}"
        done = retry(self.cluster.raftctl, "tail", "--from", before - 1, "--strict", allowed=[6])
        assert "were trimmed" in done.stderr, f"LSN {before - 1} is still readable"
        assert self.check_scope(self.random.choice(["native", "http"]), f"{self.tenant}.*")

    def end_archive(self, topic):
        """Appends to `topic`, and returns the next LSN, up to which the default policy can then trim."""
        self.extend(topic, 1)
        self.admin("snapshot", "take")
        return len(self.model.log) + 1

    def disturb_clocks(self):
        if self.random.random() < 0.5:
            self.begin_fault(self.random.choice(CLOCK_FAULTS))

    def expire_topic_by_age(self):
        self.extend(topic := self.pick_topic(), 1)
        self.disturb_clocks()
        self.expire_topic(topic, len(topic.records) + 1, AgeLimit(2))

    def expire_topic_by_size(self):
        self.extend(topic := self.pick_topic(), 1, LARGE)
        before = len(topic.records) + 1
        self.extend(topic, 3, LARGE)
        size = data_bytes(topic.records[before - 1:]) * 8 // 9  # A topic may exceed its limit by an eighth.
        self.expire_topic(topic, before, SizeLimit(size))

    def expire_log_by_age(self):
        before = self.end_archive(self.pick_topic())
        self.disturb_clocks()
        self.append()
        self.expire_log(before, AgeLimit(2), *LONG_AGE)

    def expire_log_by_size(self):
        self.tenant, topic = "bank", self.model.topics["bank.audit"]
        self.change_rule("bank.*", None)  # The limit counts only the records that follow the default's age.
        before, length = self.end_archive(topic), len(topic.records)
        self.extend(topic, 3, LARGE)  # The other entries of the open archive stay far below this size.
        self.expire_log(before, SizeLimit(data_bytes(topic.records[length:])), "--bytes", "off")

    # Reads

    def check_log(self, via, start, is_strict=False):
        """Reads the entire log, and checks that the reported gaps are the missing LSNs."""
        self.note("read the log through", via, "from", start, "strictly" * is_strict)
        known_end = len(self.model.log) + 1
        rows, gaps = retry(self.cluster.read_log, via, start, is_strict)
        gapless_lsn = self.cluster.retention()["gapless_lsn"]
        self.learn()
        end = gaps[0] + 1 if is_strict and gaps else max([known_end, *(row.lsn + 1 for row in rows)])
        missing = self.model.check_log(start, end, rows, gapless_lsn, omits_deleted=not is_strict)
        expected = missing if is_strict or via == "http" else missing[:1]
        assert gaps == expected, f"the log lacks the LSNs {missing}, but the read has reported {gaps}"
        self.model.seen["gap reported"] += len(gaps)

    def read_log(self):
        if has_records := self.model.first_lsn <= len(self.model.log):
            start = self.random.randint(self.model.first_lsn, len(self.model.log))
            self.check_log(self.random.choice(["native", "http"]), start, self.random.random() < 0.5)
        return has_records

    def check_scope(self, via, scope, start="first", growing=None):
        """Reads a topic or a pattern, and returns True if it was found and has the right records. If `growing` is a
        Topic in the scope, follows the scope while that topic gets three records."""
        field = "lsn" if scope.endswith("*") else "position"
        to = growing and len(self.model.log if field == "lsn" else growing.records) + 3
        self.note("read", scope, "through", via, "from", start, "to", to)
        required_lsn, began = math.inf if to else len(self.model.log), time.monotonic()
        reading = self.pool.submit(retry, self.cluster.read, via, self.tenant, scope, start, to)
        if growing:
            self.extend(growing, 3)
        rows, seconds = reading.result(), time.monotonic() - began
        if rows and rows[-1].lsn > len(self.model.log):
            self.learn()
        if rows is not None:
            records = [record for record in self.model.select(scope) if not record.is_trimmed()
                       and (1 if start == "first" else start) <= getattr(record.row, field) <= (to or math.inf)]
            self.model.check_read(rows, records, required_lsn, seconds)
        return rows is not None

    def read_randomly(self, scope, topic, first, last):
        """Returns the start, which is often between `first` and `last`, and the result of check_scope()."""
        growing = self.random.choice([topic, None, None])
        last += bool(growing)  # Only a following reader can start at the end.
        start = self.random.choice(["first", *(self.random.randint(low, last) for low in (1, first) if low <= last)])
        return start, self.check_scope(self.random.choice(["native", "http"]), scope, start, growing)

    def read_topic(self):
        topic = self.pick_topic()
        existed = topic.exists
        start, is_found = self.read_randomly(topic.name, topic, topic.first, len(topic.records))
        if start == "first" or start >= topic.first:
            assert is_found or not existed, "the read has failed"
        else:
            assert not is_found or start >= topic.reported_first, "the read has not reported the trimmed records"
        return is_found

    def read_pattern(self):
        topic = self.pick_topic()
        pattern = self.random.choice([f"{self.tenant}.*", topic.name[:6] + "*", partition_of(topic.name)[0] + "@*"])
        start, is_found = self.read_randomly(pattern, topic, self.model.first_lsn, len(self.model.log))
        if start != "first" and any(each.is_trimmed() and each.row.lsn >= start for each in self.model.select(pattern)):
            assert not is_found, "the read has not reported the trimmed records"
        else:  # Before the start of the log, a member knows only a bound on the lost records.
            ends = [each.loss_end() for each in {record.topic for record in self.model.select(pattern)}]
            assert is_found or (start != "first" and start < max([self.model.first_lsn, *ends])), "the read has failed"
        return is_found

    # Kafka consumers

    def with_consumer(self, action, *arguments):
        """Calls action(connection, positions, ...) with the tenant's connection, which is replaced after a failure."""
        if self.tenant not in self.consumers:
            connection = self.cluster.connect(KAFKA_PORT + self.cluster.gateway(), self.tokens[self.tenant])
            self.consumers[self.tenant] = connection, {}
        try:
            return action(*self.consumers[self.tenant], *arguments)
        except Unavailable:
            self.consumers.pop(self.tenant)[0].close()
            raise

    def pick_offsets(self, connection, positions):
        """Returns a start for each partition: a random offset, or the one at which the connection has left it."""
        starts = {}
        for name, topic in ((name, self.model.topics[name]) for name in TOPICS[self.tenant]):
            offset = self.random.randint(self.random.choice([0, topic.first - 1, topic.first - 1]), len(topic.records))
            last_topic, last = positions.get(name, (topic, offset))
            if name in positions and (last_topic is not topic or last + 1 < topic.first):
                # An overtaken read may get what the gateway had fetched, but never continues in a new topic (P11).
                [(_, _, rows, _)] = fetch_once(connection, {name: last})
                new = {record.row.data for record in topic.records if last_topic is not topic and last} - {None}
                assert not new & {row.data for row in rows}, f"offset {last} has continued in a new topic {name}"
                if next(fetch_once(connection, {name: 1 << 40}))[1] != OUT_OF_RANGE:  # This jump ends that read.
                    assert not self.model.is_visible_to_kafka(name), f"{name} has no end"
                    continue
                del positions[name]
                last = offset
            starts[name] = self.random.choice([offset, last])
        return dict(self.random.sample(list(starts.items()), min(len(starts), self.random.randint(2, 4))))

    def consume(self, connection, positions, offsets, ends, rows, errors, bytes_max):
        """Advances `offsets` until each partition has reached its end or has an error."""
        deadline = time.monotonic() + TIMEOUT
        while pending := {name: at for name, at in offsets.items()
                          if name not in errors or (not errors[name] and at < ends[name])}:
            assert time.monotonic() < deadline, f"the fetches from {pending} do not reach {ends}"
            wait_ms = 2000 * any(at < ends[name] for name, at in pending.items())
            for name, errors[name], new_rows, offsets[name] in fetch_once(connection, pending, wait_ms, bytes_max):
                rows[name] += new_rows
                if errors[name] != UNKNOWN_TOPIC:
                    positions[name] = self.model.topics[name], offsets[name]

    def fetch(self):
        """Reads several partitions at once. Some are left with a backlog, and one may grow meanwhile."""
        starts = retry(self.with_consumer, self.pick_offsets)
        ends = {name: min(len(self.model.topics[name].records), start + self.random.choice([1, math.inf, math.inf]))
                for name, start in starts.items()}
        visible = list(filter(self.model.is_visible_to_kafka, starts))
        if growing := visible and self.random.random() < 0.5 and self.model.topics[visible[0]]:
            ends[growing.name] = len(growing.records) + 3
        self.note("fetch from", starts, "to", ends)
        offsets, rows, errors, began = dict(starts), collections.defaultdict(list), {}, time.monotonic()
        reading = self.pool.submit(retry, self.with_consumer, self.consume, offsets, ends, rows, errors,
                                   self.random.choice([200, 3000, 1 << 20]))
        if growing:
            self.extend(growing, 3)
        reading.result()
        seconds = time.monotonic() - began
        self.learn()
        for name, error in errors.items():
            topic = self.model.topics[name]
            expected = {OUT_OF_RANGE if starts[name] + 1 < at else 0 for at in (topic.first, topic.reported_first)}
            assert error in expected or (error == UNKNOWN_TOPIC and name not in visible), f"{name} has error {error}"
            assert offsets[name] <= len(topic.records), f"{name} has no offset {offsets[name]}"
            records = topic.records[max(starts[name], topic.first - 1):offsets[name]]
            self.model.check_read(rows[name], records, seconds=seconds)
        return sum(map(bool, rows.values())) > 1

    def commit(self):
        topic = self.pick_topic()
        if is_visible := self.model.is_visible_to_kafka(topic.name):
            retry(self.commit_once, topic, self.random.randint(0, len(topic.records)))
        return is_visible

    def commit_once(self, topic, offset):
        """Replaces the only member of the tenant's group, compares the group's offsets, and commits one."""
        def send(api, *fields, **options):
            self.note(api, *fields)
            return self.cluster.kafka(coordinator, token, api, group, *fields, retriable=NOT_A_MEMBER, **options)

        def commit(member, value, **options):
            return send("OffsetCommit", *member, "static", [(name, [(index, value, -1, "")])], **options)[0][0][1][0][1]

        group, token, (name, index) = f"{self.tenant}.group", self.tokens[self.tenant], partition_of(topic.name)
        coordinator = self.cluster.kafka(self.cluster.gateway(), token, "FindCoordinator", group, 0)[4] - KAFKA_PORT
        if not any(each is topic for each in self.subscribed):  # a new topic needs a new generation
            self.subscribed.append(topic)
        protocols = [("test", b"%d" % len(self.subscribed))]
        _, generation, _, _, member_id, _ = send("JoinGroup", 600_000, 600_000, "", "static", "test", protocols)
        send("SyncGroup", generation, member_id, "static", [(member_id, b"")])
        if previous := self.group_members.get(group):
            assert commit(previous, 1 << 40, allowed=NOT_A_MEMBER), "a replaced member has committed an offset (P12)"
        self.group_members[group] = generation, member_id
        self.model.check_offsets({name_of(each, number): at for each, partitions in send("OffsetFetch", None)[0]
                                  for number, at, *_ in partitions}, TOPICS[self.tenant])
        topic.offsets.add(offset)
        commit((generation, member_id), offset)
        topic.offsets = {offset}

    # Permissions

    def replace_token(self):
        def replace():
            self.cluster.raftctl("token", "revoke", self.tenant, allowed=[6])
            done = self.cluster.raftctl("token", "create", self.tenant, *grants(self.tenant), allowed=[7])
            return done.stdout.strip()  # empty if an earlier attempt has just taken effect

        old, new = self.tokens.get(self.tenant, "raftd_none"), until(lambda: retry(replace), "a new token")
        self.tokens[self.tenant] = new
        self.revoked.append(old)
        self.heal()
        for gateway, (token, status) in itertools.product(range(len(self.cluster.names)), [(old, 401), (new, 200)]):
            # A gateway may use the old tokens until its lease ends.
            until(lambda: retry(self.cluster.http, gateway, token, "/v1/topics")[0] == status, f"status {status}")
        if self.tenant in self.consumers:
            with contextlib.suppress(ConnectionError):
                assert not self.consumers.pop(self.tenant)[0].sock.recv(1), "a revoked token's connection is open"

    def trespass(self):
        """Uses a revoked token and the other tenant's credentials. If an append succeeded, learn() would fail."""
        def attempt(gateway):
            for scope, body in (name, None), (name, "forbidden"), (f"{self.tenant}.*", None), ("*", None):
                found = [cluster.http(gateway, each, "/v1/records", body, topic=scope)[0] for each in (token, revoked)]
                assert found == [403, 401], f"a forbidden request for {scope} has the statuses {found}"
            assert not cluster.connect(KAFKA_PORT + gateway, revoked), "Kafka accepts a revoked token"
            done = cluster.raftctl("tail", "--topic", name, *cluster.endpoints(), tenant=other, allowed=[9])
            assert done.returncode == 9, f"{other} can read {name}: {done.stdout[:500]}"
            with cluster.connection(KAFKA_PORT + gateway, token) as kafka:
                assert next(fetch_once(kafka, {name: 0}, allowed=[TOPIC_DENIED]))[1:3] == (TOPIC_DENIED, [])
                call(kafka, *produce_request(name, [("key", "forbidden")]), allowed=[TOPIC_DENIED])
                assert call(kafka, "OffsetFetch", f"{self.tenant}.group", None, allowed=[GROUP_DENIED])[1]
                lists = [call(kafka, "Metadata", None, False, False, False), call(kafka, "ListGroups", [])]
            lists += [cluster.http(gateway, token, f"/v1/{path}") for path in ("topics", "cursors", "groups")]
            assert f"{self.tenant}." not in str(lists), f"{other} can see {lists}"

        [other], name, revoked = TOPICS.keys() - {self.tenant}, self.pick_topic().name, self.random.choice(self.revoked)
        cluster, token = self.cluster, self.tokens[other]
        retry(lambda: attempt(self.cluster.gateway()))
        self.learn()

    # The end of a run

    def check_everything(self):
        for self.tenant, member in itertools.product(TOPICS, self.cluster.names):
            for scope in f"{self.tenant}.*", *(name for name in TOPICS[self.tenant] if self.model.topics[name].exists):
                assert self.check_scope(member, scope), f"{member} lacks {scope}"
        for member in self.cluster.names if self.model.first_lsn <= len(self.model.log) else []:
            self.check_log(member, self.model.first_lsn)
        cursors = json.loads(self.admin("cursor", "list", "-o", "json").stdout)["cursors"]
        self.model.check_offsets({cursor["topic"]: cursor["position"] - 1 for cursor in cursors}, self.model.topics)

    def finish(self):
        """Compares all members with the model, and then a cluster that is restored from the bucket."""
        self.heal()
        self.extend(self.pick_topic(), 1)  # The saver reports LSNs, so a record has to follow the last command.
        self.check_everything()
        self.admin("verify", "--deep")
        self.cluster.repair()
        self.cluster.saver.wait_for(len(self.model.log))
        self.cluster.saver.stop()
        self.admin("snapshot", "verify", LOCATION)
        start_restored(self.cluster)  # with the real time, so all clocks have gone back
        first_lsn = self.cluster.retention()["first_lsn"]
        assert first_lsn == self.model.first_lsn, f"the restored log starts at {first_lsn}"
        for record in self.model.log:
            record.is_erased = False  # The backup may still have it.
        assert not json.loads(self.admin("token", "list", "-o", "json").stdout)["tokens"], "tokens were restored"
        for tenant in TOPICS:
            self.cluster.run("tls", "client", tenant, *grants(tenant))
        self.check_everything()
        self.admin("retention", "set", "--resume", "--yes")
        self.erase()
        self.check_everything()


def run(seed, steps):
    """Runs at least `steps` steps, and more until everything in REQUIRED has happened. Returns a summary."""
    kinds, shuffler = [], random.Random(seed)
    with contextlib.ExitStack() as stack:
        world = World(stack)
        try:
            for number in itertools.count():
                missing = [event for event in REQUIRED if not world.model.seen[event]]
                if number >= steps and not missing:
                    break
                assert number < steps + 1000, f"the run has not had {missing}"
                if not kinds:
                    kinds = shuffler.sample(ROUND, len(ROUND))
                kind = kinds.pop()
                if number < steps or kind in missing or kind not in EXPIRIES:  # An expiry takes seconds.
                    world.step(kind, f"{seed}/{number}")
            world.finish()
        except Exception:
            print(*world.journal, f"repeat: RAFTD_MIXED_SEED={seed} RAFTD_MIXED_STEPS={steps} python3 -m "
                  "tests.e2e.faults.mixed_test Mixed.test_cluster_matches_the_model", sep="\n", file=sys.stderr)
            raise
    return f"{number} steps: " + ", ".join(f"{count} {event}" for event, count in sorted(world.model.seen.items()))


class Mixed(unittest.TestCase):
    def test_cluster_matches_the_model(self):
        seed = int(os.environ.get("RAFTD_MIXED_SEED", random.getrandbits(32)))
        print(f"seed {seed}", file=sys.stderr)
        if NO_NAMESPACES:
            print(f"NOT TESTED: partitions in combination with other features ({NO_NAMESPACES})")
        print(run(seed, int(os.environ.get("RAFTD_MIXED_STEPS", len(ROUND)))), file=sys.stderr)

    def bypass_gaps(self, world):
        expect, raftctl = functools.partial(self.assertRaisesRegex, AssertionError), world.cluster.run
        world.tenant = "shop"
        world.extend(topic := world.model.topics["shop.users"], 3)
        raftctl("trim", "--topic", topic.name, "--before", 2, "--yes")
        raftctl("trim", "--erase")
        expect("lacks the live record", world.check_log, "native", 1)
        topic.trim(2)
        with unittest.mock.patch("tests.e2e.faults.mixed_model.CLEAN_DELAY_S", math.inf):
            expect("cleaned early", world.check_log, "http", 1, is_strict=True)
        world.model.erase()
        rows, gaps = retry(world.cluster.read_log, "http", 1, False)
        expect("is gapless from", world.model.check_log, 1, rows[-1].lsn + 1, rows, 1)
        for wrong_gaps in [], [*gaps, 2]:
            with unittest.mock.patch.object(world.cluster, "read_log", return_value=(rows, wrong_gaps)):
                expect("the read has reported", world.check_log, "http", 1)
        topic.trim(3)
        world.model.erase()
        expect("still has the erased record", world.check_log, "http", 1)
        raftctl("trim", "--topic", topic.name, "--before", 3, "--yes")
        raftctl("trim", "--erase")

    def bypass_limits(self, world):
        def check_once(condition, description):
            assert condition(), description

        expect, raftctl = functools.partial(self.assertRaisesRegex, AssertionError), world.cluster.run
        topic, limits = world.model.topics["shop.users"], [AgeLimit(3600), SizeLimit(1 << 30)]
        with unittest.mock.patch(f"{__name__}.until", check_once):  # The records are not due, so waiting is useless.
            expect("shop.users expires before", world.expire_topic, topic, topic.first + 1, limits[0])
            expect("the log expires before", world.expire_log, 2, limits[1])
        raftctl("cursor", "delete", "model", "--yes")
        raftctl("trim", "--topic", topic.name, "--before", "end", "--yes")
        raftctl("trim", "--before", 2, "--yes")
        for limit in limits:
            expect("expired early", world.learn_first_position, topic, limit)
            expect("expired early", world.learn_first_lsn, limit)
        topic.trim(len(topic.records) + 1)
        world.model.trim(2)
        world.cluster.set_clocks(["n1"], JUMP_S)
        expect("ahead of the clocks", until, world.append, "a timestamp after the jump")
        world.cluster.offset_s = JUMP_S

    @long_tier
    def test_changes_that_bypass_the_model_are_detected(self):
        with contextlib.ExitStack() as stack:
            world, expect = World(stack, nodes=1), functools.partial(self.assertRaisesRegex, AssertionError)
            raftctl, topics = world.cluster.run, world.model.topics
            self.bypass_gaps(world)
            self.bypass_limits(world)
            world.tenant = "bank"
            for name in TOPICS["bank"]:
                world.extend(topics[name], 10)
            world.check_everything()
            raftctl("cursor", "set", "kafka/bank.group", 2, "--topic", "bank.accounts@0")
            expect("offset in bank.accounts is 1 instead of", retry, world.commit_once, topics["bank.accounts"], 0)
            # The topic is compacted, so the model would allow the loss of an old record alone.
            raftctl("trim", "--topic", "bank.accounts@0", "--before", "end", "--yes")
            expect("the read lacks", world.check_scope, "http", "bank.*")
            raftctl("retention", "set", "--topic", "bank.audit", "--forever")
            expect("still in a file", world.erase)
            expect("unexpected records", world.check_scope, "native", "bank.audit")
            world.tokens["shop"] = raftctl("token", "create", "wide", "--permissions", "read").stdout.strip()
            expect("forbidden request", world.trespass)
            raftctl("append", "--topic", "bank.audit", "stray")
            expect("never sent", world.learn)


if __name__ == "__main__":
    main()
