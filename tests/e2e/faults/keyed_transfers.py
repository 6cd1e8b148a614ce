"""The workload of keyed_transfers_test.py: tellers that move money among the keys of one topic, and the checks of the
resulting log.

A transfer appends a debit and a credit to the topic HISTORY, and copies of both to the compacted topic TABLE. Each
record has the account's new balance, so a condition that passes although it is false breaks the sequence of balances.
A teller repeats a transfer with the same ID until the outcome is definite."""

import collections
import dataclasses
import itertools
import json
import random
import subprocess

from client.python import raftd
from tests.e2e.faults.transfers import IMPATIENT_TELLER, IMPATIENT_TIMEOUT_S, OPENING_BALANCE, PAUSE_S, Tellers
from tests.harness.cluster import TIMEOUT, until

HISTORY, TABLE = "accounts", "balances"
BUSY_ACCOUNTS = 3  # These take part in half of the transfers, so that tellers conflict.
CURL_TELLER = 0
REPEATED_SHARE = 0.2  # of the attempts, which send an earlier transfer again
TRANSIENT = {"unavailable", "busy", "indexing", "disk_full"}
CHANGED = "key_changed"


@dataclasses.dataclass
class Transfer:
    id: str
    values: dict[str, str]  # the record for each account, with the debit first
    versions: dict[tuple[str, str], int]  # by topic and account

    def list_records(self):
        return [(topic, account, value) for topic in (HISTORY, TABLE) for account, value in self.values.items()]


def encode_value(transfer_id, amount, balance):
    return f"{transfer_id} {amount} {balance}"


def decode_value(record):
    transfer_id, amount, balance = record.data.decode().split()
    return transfer_id, int(amount), int(balance)


def list_openings(accounts):
    """Returns the input with which `raftctl append --key-separator =` opens the accounts."""
    return "".join(f"{number}={encode_value('-', 0, OPENING_BALANCE)}\n" for number in range(accounts))


def send_with_library(log, transfer):
    """Returns the first LSN and whether the append was a repetition, or CHANGED, or None if it must be sent again."""
    records = [raftd.NewRecord(value, account, topic=topic) for topic, account, value in transfer.list_records()]
    try:
        committed = log.append(records, expect=transfer.versions, id=transfer.id)
    except raftd.Unknown:
        return None
    except raftd.Refused as refusal:
        if refusal.code not in TRANSIENT | {CHANGED}:
            raise
        return CHANGED if refusal.code == CHANGED else None
    return committed.first_lsn, committed.is_repeated


def send_with_curl(url, transfer):
    """Like send_with_library(). curl does not retry after a broken connection, so the caller does."""
    lines = [{"topic": topic, "key": key, "expect_key_lsn": lsn} for (topic, key), lsn in transfer.versions.items()]
    lines += [{"topic": topic, "key": account, "data": value} for topic, account, value in transfer.list_records()]
    done = subprocess.run(
        ["curl", "-sS", "--noproxy", "*", "--retry", "3", "--max-time", "10", "-H", f"Idempotency-Key: {transfer.id}",
         "--data-binary", "\n".join(map(json.dumps, lines)), f"{url}/v1/records?format=jsonl&atomic"],
        capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if done.returncode != 0:
        return None

    response = json.loads(done.stdout.splitlines()[-1])  # Each attempt prints a line.
    if "error" not in response:
        return response["first_lsn"], response.get("repeated", False)
    assert response["error"]["code"] in TRANSIENT | {CHANGED, "unknown_outcome"}, response
    return CHANGED if response["error"]["code"] == CHANGED else None


class KeyTellers(Tellers):
    """Runs a teller for each of the `urls`. `acknowledged` has the Transfer and the first LSN for each ID. Tellers
    also repeat the transfers in `earlier`, which has the same form."""

    def __init__(self, urls, name, accounts, earlier=None):
        super().__init__(urls, name)
        self.accounts = accounts
        self.acknowledged = dict(earlier or {})

    def _run(self, number):
        urls = self.urls[number:] + self.urls[:number]
        timeout = IMPATIENT_TIMEOUT_S if number == IMPATIENT_TELLER else TIMEOUT
        with raftd.Log(*urls, timeout=TIMEOUT) as reader, raftd.Log(*urls, timeout=timeout) as log:
            def send(transfer):
                if number == CURL_TELLER:
                    return send_with_curl(random.choice(urls), transfer)
                return send_with_library(log, transfer)

            for attempt in itertools.count():
                if self._stopping.wait(PAUSE_S):
                    return
                if self.acknowledged and random.random() < REPEATED_SHARE:
                    self._repeat(send)
                else:
                    self._commit(send, self._plan(reader, f"{self.name}-{number}-{attempt}"), number)

    def _choose_accounts(self):
        count = BUSY_ACCOUNTS if random.random() < 0.5 else self.accounts
        return map(str, random.sample(range(count), 2))

    def _plan(self, reader, transfer_id):
        """Reads two accounts from either topic, and returns a transfer on the condition that neither has changed."""
        def read(account):
            try:
                return reader.get("end", topic=topic, key=account)
            except raftd.Refused as refusal:
                if refusal.code not in TRANSIENT:
                    raise
                return None

        topic, accounts = random.choice([HISTORY, TABLE]), list(self._choose_accounts())
        newest = [until(lambda account=account: read(account), f"a read of account {account}") for account in accounts]
        balances = [decode_value(record)[2] for record in newest]
        amount = random.randint(balances[0] // 2, balances[0])  # An ignored condition would overdraw the account.
        values = [encode_value(transfer_id, change, balance + change)
                  for change, balance in zip((-amount, amount), balances, strict=True)]
        return Transfer(transfer_id, dict(zip(accounts, values, strict=True)),
                        {(topic, account): record.lsn for account, record in zip(accounts, newest, strict=True)})

    def _commit(self, send, transfer, number):
        self.in_flight.add(transfer.id)
        outcome = until(lambda: send(transfer), f"the outcome of {transfer.id}")
        self.in_flight.remove(transfer.id)
        if outcome == CHANGED:  # The version never returns, so an attempt that is still under way fails too.
            self.counts[CHANGED] += 1
            return

        lsn, is_repeated = outcome
        self.acknowledged[transfer.id] = transfer, lsn
        self.counts["by curl"] += number == CURL_TELLER
        self.counts["unknown but committed"] += is_repeated

    def _repeat(self, send):
        transfer, lsn = random.choice(list(self.acknowledged.copy().values()))
        outcome = until(lambda: send(transfer), f"the outcome of repeating {transfer.id}")
        assert outcome == (lsn, True), f"repeating {transfer.id} of LSN {lsn} has returned {outcome}"
        self.counts["repeated"] += 1


def audit(log, accounts):
    """Checks both topics, which must not change meanwhile. Returns the first LSN of each transfer by its ID."""
    records, lsns = log.tail(topic=HISTORY), {}
    balances = {record.key: decode_value(record)[2] for record in itertools.islice(records, accounts)}
    histories = collections.defaultdict(list)

    for debit, credit in zip(records, records, strict=True):
        (transfer_id, taken, _), (credit_id, given, _) = decode_value(debit), decode_value(credit)
        assert (credit_id, given, credit.lsn) == (transfer_id, -taken, debit.lsn + 1), f"{debit} lacks its credit"
        assert (debit.is_continued, credit.is_continued) == (True, False), f"{transfer_id} has the wrong end"
        assert transfer_id not in lsns, f"{transfer_id} is at LSN {lsns[transfer_id]} and at LSN {debit.lsn}"
        lsns[transfer_id] = debit.lsn

        for record in debit, credit:
            _, amount, balance = decode_value(record)
            balances[record.key] += amount
            histories[record.key].append(record.lsn)
            assert balances[record.key] == balance, f"{record} is based on a stale balance"
            assert balance >= 0, f"{record} overdraws its account"

    assert (len(balances), sum(balances.values())) == (accounts, accounts * OPENING_BALANCE)
    table = {record.key: decode_value(record)[2] for record in log.tail(topic=TABLE)}
    assert table == balances, "the compacted topic has other balances"
    for key in itertools.islice(histories, 50):
        by_key = [record.lsn for record in log.tail(topic=HISTORY, key=key)]
        assert by_key[1:] == histories[key], f"a read of account {key} differs from the scan"
    return lsns
