"""The workload of transfers_test.py: tellers that move money among accounts with atomic appends, and the checks of what
they read.

Each account is a topic. A transfer has one debit and one or more credits, each in its own batch, so the balances sum to
0 after every complete append and nowhere inside one. The accounts are the partitions of one Kafka topic."""

import base64
import collections
import concurrent.futures
import functools
import itertools
import json
import random
import threading

from client.python import raftd
from tests.harness.cluster import TIMEOUT, until

ACCOUNTS = ["account", *(f"account:{number}" for number in range(1, 8))]
PATTERN = "account*"
OPENING_BALANCE = 1000
BATCHES_MAX = 64
LARGEST_PADDING = 988_000  # With 64 batches and their headers, an append is then within 1% of its limit.
PAUSE_S = 0.03  # between the transfers of a teller, to save CPU time
IMPATIENT_TELLER, IMPATIENT_TIMEOUT_S = 2, 0.2  # Power losses and slow links then cause unknown outcomes.
NOT_APPENDED = {"condition_failed", "aborted", "unavailable", "busy"}


class TornTransfer(AssertionError):
    """A log or a read has only some records of a transfer."""


class Ledger:
    """The records that one reader has seen, starting at LSN 1."""

    def __init__(self):
        self.records = []
        self.balances = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
        self.next_positions = dict.fromkeys(ACCOUNTS, 1)
        self.lsns = {}  # transfer ID -> the range of its LSNs

    def refresh(self, log):
        """Reads the new records with one read of the pattern, and checks them. A read that fails has no effect."""
        records = list(log.tail(len(self.records) + 1, topic=PATTERN))
        for transfer_id, group in itertools.groupby(records, lambda record: json.loads(record.data)["id"]):
            self._add_transfer(transfer_id, list(group))
        return self

    def _add_transfer(self, transfer_id, records):
        entries, first = [json.loads(record.data) for record in records], records[0]
        if len(entries) != entries[0]["records"] or sum(entry["amount"] for entry in entries) != 0:
            raise TornTransfer(f"{transfer_id} has {len(entries)} of {entries[0]['records']} records at {first.lsn}")
        assert transfer_id not in self.lsns, f"{transfer_id} is at {self.lsns[transfer_id]} and at LSN {first.lsn}"
        self.lsns[transfer_id] = range(first.lsn, first.lsn + len(records))

        for record, entry in zip(records, entries):
            expected = len(self.records) + 1, self.next_positions[record.topic]
            assert (record.lsn, record.position) == expected, f"LSN {record.lsn}: not {expected}"
            self.records.append(record)
            self.next_positions[record.topic] += 1
            self.balances[record.topic] += entry["amount"]
            assert self.balances[record.topic] >= 0, f"{transfer_id} overdraws {record.topic} at LSN {record.lsn}"

    def check_contains(self, acknowledged):
        wrong = {name: (lsns, self.lsns.get(name)) for name, lsns in acknowledged.items()
                 if self.lsns.get(name) != lsns}
        assert not wrong, f"transfers are not where they were acknowledged: {wrong}"


def make_transfer(transfer_id, source, amount, count, padding):
    """Returns `count` records with about `padding` random bytes in total. Adjacent records have different topics."""
    topics = [source]
    while len(topics) < count:
        topics.append(random.choice([account for account in ACCOUNTS if account != topics[-1]]))
    cuts = sorted(random.randint(0, amount) for _ in range(count - 2))
    amounts = [-amount, *(end - start for start, end in itertools.pairwise([0, *cuts, amount]))]

    def encode(part):
        noise = base64.b64encode(random.randbytes(padding // count * 3 // 4)).decode()
        return json.dumps({"id": transfer_id, "records": count, "amount": part, "padding": noise})

    return [raftd.NewRecord(encode(part), topic=topic) for topic, part in zip(topics, amounts)]


def try_resolve(log, unknown):
    """Like log.resolve(), but returns None if the outcome is still unknown."""
    try:
        return log.resolve(unknown)
    except raftd.Unknown:
        return None


class Tellers:
    """A context manager that runs a teller for each of the `urls`. Each one reads the pattern before every transfer.

    The IDs of the transfers start with `name`. While `largest_left` is above 0, the first teller sends the largest
    appends, and counts down."""

    def __init__(self, urls, name):
        self.urls, self.name = urls, name
        self.acknowledged = {}  # transfer ID -> the range of its LSNs
        self.counts = collections.Counter()
        self.in_flight = set()
        self.largest_left = 0
        self._stopping, self._runs = threading.Event(), []
        self._threads = concurrent.futures.ThreadPoolExecutor(len(urls))

    def __enter__(self):
        self._runs = [self._threads.submit(self._run, number) for number in range(len(self.urls))]
        return self

    def __exit__(self, failure, *_):
        self._stopping.set()
        self._threads.shutdown(wait=not failure)
        if not failure:
            self._raise_failures()

    def _raise_failures(self):
        for run in filter(concurrent.futures.Future.done, self._runs):
            run.result()

    def wait_until(self, condition, description):
        until(lambda: self._raise_failures() or condition(), description)

    def progress(self, count=10):
        target = len(self.acknowledged) + count
        self.wait_until(lambda: len(self.acknowledged) >= target, f"{count} more transfers")

    def _run(self, number):
        ledger, urls = Ledger(), self.urls[number:] + self.urls[:number]
        timeout = IMPATIENT_TIMEOUT_S if number == IMPATIENT_TELLER else TIMEOUT
        with raftd.Log(*urls, timeout=TIMEOUT) as reader, raftd.Log(*urls, timeout=timeout) as log:
            for attempt in itertools.count():
                if self._stopping.wait(PAUSE_S):
                    return
                acknowledged = self.acknowledged.copy()
                ledger.refresh(reader).check_contains(acknowledged)
                self.counts["reads"] += 1
                self._transfer(log, ledger, f"{self.name}-{number}-{attempt}", number == 0 and self.largest_left > 0)

    def _transfer(self, log, ledger, transfer_id, is_largest):
        # The richest account is drained, so tellers conflict, and an ignored condition overdraws the account.
        source = max(ACCOUNTS, key=ledger.balances.get)
        amount = random.randint(ledger.balances[source] // 2, ledger.balances[source])
        expect = {source: ledger.next_positions[source]}
        count, padding = random.choices([(2, 0), (5, 2000), (BATCHES_MAX, 100_000)], [30, 10, 1])[0]
        if is_largest:
            # Such a slow append would lose every conflict, so it moves no money and needs no condition.
            amount, expect, count, padding = 0, None, BATCHES_MAX, LARGEST_PADDING

        self.in_flight.add(transfer_id)
        try:
            committed = self.append(log, make_transfer(transfer_id, source, amount, count, padding), expect)
        except raftd.Refused as refusal:
            if refusal.code not in NOT_APPENDED:
                raise
            self.counts[refusal.code] += 1
            return
        finally:
            self.in_flight.remove(transfer_id)

        self.acknowledged[transfer_id] = range(committed.first_lsn, committed.last_lsn + 1)
        if is_largest:
            self.largest_left -= 1

    def append(self, log, records, expect):
        try:
            return log.append(records, expect=expect)
        except raftd.Unknown as unknown:
            self.counts["unknown"] += 1
            committed = until(functools.partial(try_resolve, log, unknown), "the outcome of a transfer")
            self.counts["unknown but committed"] += 1
            return committed
