"""Transfers money between accounts that each have a key, with one atomic append (docs/recipes/transfers.md).

Money enters through the account `bank`, which is the only one that may be overdrawn.

usage: python3 ledger.py URL transfer ID FROM TO AMOUNT     AMOUNT is a whole number
       python3 ledger.py URL balances
"""

import collections
import json
import sys

import raftd

NEVER = 10**15  # a version that no key has


def transfer(log, transfer_id, source, target, amount):
    debit, credit = raftd.NewRecord(str(-amount), key=source), raftd.NewRecord(str(amount), key=target)
    while True:
        history = list(log.tail(topic="accounts", key=source))
        is_covered = source == "bank" or sum(int(record.data) for record in history) >= amount
        version = history[-1].lsn if history else 0
        try:
            return log.append(debit, credit, topic="accounts", id=transfer_id,
                              expect={("accounts", source): version if is_covered else NEVER})
        except raftd.Unknown:
            continue
        except raftd.Refused as refusal:
            if refusal.code != "key_changed":
                raise
            if not is_covered:
                sys.exit(f"{source} has insufficient funds")


def read_balances(log):
    balances = collections.Counter()
    for record in log.tail(topic="accounts"):  # Separate reads of the keys could see half of a transfer.
        balances[record.key.decode()] += int(record.data)
    return balances


match sys.argv[1:]:
    case [url, "transfer", transfer_id, source, target, amount] if amount.isdecimal():
        with raftd.Log(url) as log:
            transfer(log, transfer_id, source, target, int(amount))
    case [url, "balances"]:
        with raftd.Log(url) as log:
            print(json.dumps(read_balances(log), sort_keys=True))
    case _:
        sys.exit(__doc__)
