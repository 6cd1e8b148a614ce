"""A replicated state machine: account balances that can never become negative.

Each run is a replica. It loads the latest checkpoint and applies the later records, so the records that a checkpoint
covers can be trimmed. Any number of replicas can run concurrently. The log must contain only this program's records,
and no other program may store checkpoints, because a cluster has only one series of them.

usage: python3 state_machine.py URL [ACCOUNT AMOUNT]     adds AMOUNT to ACCOUNT, and prints all balances
"""

import json
import sys

import raftd

CHECKPOINT_INTERVAL = 5  # records; a real application would use thousands


class Bank:
    def __init__(self, log):
        self.log = log
        checkpoint = log.get_checkpoint()
        self.balances = json.loads(checkpoint.data) if checkpoint else {}
        self.applied = checkpoint.upto if checkpoint else 0

    def catch_up(self):
        """Applies the new records. This must be deterministic, so that all replicas reach the same state."""
        for record in self.log.tail(self.applied + 1):
            account, amount = json.loads(record.data)
            self.balances[account] = self.balances.get(account, 0) + amount
            self.applied = record.lsn

    def add(self, account, amount):
        while True:
            self.catch_up()
            if self.balances.get(account, 0) + amount < 0:
                sys.exit(f"{account} has insufficient funds")
            try:
                # The append fails if another replica has changed the state since the check above.
                lsn = self.log.append(json.dumps([account, amount]), expect_lsn=self.applied + 1).last_lsn
                break
            except raftd.Refused as refusal:
                if refusal.code != "condition_failed":
                    raise
        if lsn % CHECKPOINT_INTERVAL == 0:
            self.save_checkpoint()

    def save_checkpoint(self):
        self.catch_up()
        try:
            self.log.put_checkpoint(self.applied, json.dumps(self.balances, sort_keys=True))
        except raftd.Refused as refusal:
            if refusal.code != "conflict":  # A conflict means that another replica has saved a newer checkpoint.
                raise


if len(sys.argv) not in (2, 4):
    sys.exit(__doc__)
with raftd.Log(sys.argv[1]) as log:
    bank = Bank(log)
    if len(sys.argv) == 4:
        bank.add(sys.argv[2], int(sys.argv[3]))
    bank.catch_up()
    print(json.dumps(bank.balances, sort_keys=True))
