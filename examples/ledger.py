"""Transfers money between accounts that each have a topic, with one atomic append (docs/recipes/transfers.md).

Money enters through the account `bank`, which is the only one that may be overdrawn.

usage: python3 ledger.py URL transfer ID FROM TO AMOUNT     AMOUNT is a whole number
       python3 ledger.py URL balances
"""

import collections
import json
import sys

import raftd


def transfer(log, transfer_id, source, target, amount):
    debit = raftd.NewRecord(str(-amount), key=transfer_id, topic=source)
    credit = raftd.NewRecord(str(amount), key=transfer_id, topic=target)
    while True:
        log.create_topic(source)
        ledger = list(log.tail(topic="account/*"))
        if earlier := [(record.topic, int(record.data)) for record in ledger if record.key == transfer_id.encode()]:
            if earlier != [(source, -amount), (target, amount)]:
                sys.exit(f"{transfer_id} is the ID of another transfer")
            return  # An earlier attempt succeeded.
        records = [record for record in ledger if record.topic == source]
        if source != "account/bank" and sum(int(record.data) for record in records) < amount:
            sys.exit(f"{source} has insufficient funds")
        try:
            log.append(debit, credit, expect={source: len(records) + 1})
            return
        except raftd.Refused as refusal:
            if refusal.code != "condition_failed":
                raise


def read_balances(log):
    balances = collections.Counter()
    for record in log.tail(topic="account/*"):  # Separate reads of the topics could see half of a transfer.
        balances[record.topic.removeprefix("account/")] += int(record.data)
    return balances


match sys.argv[1:]:
    case [url, "transfer", transfer_id, source, target, amount] if amount.isdecimal():
        with raftd.Log(url) as log:
            transfer(log, transfer_id, f"account/{source}", f"account/{target}", int(amount))
    case [url, "balances"]:
        with raftd.Log(url) as log:
            print(json.dumps(read_balances(log), sort_keys=True))
    case _:
        sys.exit(__doc__)
