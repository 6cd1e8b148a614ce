"""Tests keys and IDs with real processes (P17). Transfers among the keys of one topic (keyed_transfers.py) must keep
their sum, overdraw no account and store each ID once. Version 0.5.0 opens the accounts. After the upgrade, the
transfers go through kills, power losses, a full disk, compaction, an erasure, a damaged index, the replacement of a
member and a restore. Without this test, a row that the index lost in one of these could let a false condition pass.

RAFTD_TRANSFER_ACCOUNTS sets the number of accounts, and RAFTD_TRANSFER_KILLS the number of kills. Every tenth kill is
followed by a power loss of all members."""

import os
import shutil
import subprocess
import sys
import unittest
import unittest.mock

from client.python import raftd
from tests.e2e.faults.keyed_transfers import CHANGED, HISTORY, TABLE, KeyTellers, audit, list_openings
from tests.e2e.faults.net_test import REQUIRED, SKIP_REASON
from tests.e2e.faults.transfers_test import IMAGE_MIB, KILLS, Bank
from tests.e2e.storage.erasure_test import read_contents, secret
from tests.harness import namespaces, release, small_disk
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, main, raftctl, until
from tests.harness.corruption import flip
from tests.harness.tiers import long_tier

ACCOUNTS = int(os.environ.get("RAFTD_TRANSFER_ACCOUNTS", "5000"))
ACCOUNTS_PER_MIB = 4000  # for two records and their rows, and for the copies that merges and compaction make
BLOCK_BYTES = 4096


def list_lsns(acknowledged):
    return {transfer_id: lsn for transfer_id, (_, lsn) in acknowledged.items()}


@long_tier
class KeyedTransfers(unittest.TestCase):
    def open_old_bank(self):
        """Opens the accounts in a cluster at feature level 5, which has no index of keys."""
        if reason := small_disk.mount_skip_reason() or (not REQUIRED and SKIP_REASON):
            self.skipTest(f"NOT TESTED: keys and IDs under faults ({reason})")
        release.LEVEL_5.build()
        hosts = self.enterContext(namespaces.Hosts(["n1", "n2", "n3"]))

        with unittest.mock.patch.dict(ENVIRONMENT, PATH=f"{release.LEVEL_5.programs}:{os.environ['PATH']}"):
            self.bank = bank = self.enterContext(Bank(hosts, IMAGE_MIB + ACCOUNTS // ACCOUNTS_PER_MIB))
            if not bank.open():
                self.skipTest("NOT TESTED: keys and IDs under faults (cannot mount an ext4 image)")
            bank.run("retention", "set", "--topic", TABLE, "--compact", "--yes")
            for topic in HISTORY, TABLE:
                bank.run("append", "--topic", topic, "--key-separator", "=", stdin=list_openings(ACCOUNTS))

    def upgrade(self):
        self.bank.run("stop")
        self.bank.start(*self.bank.names)
        early = self.bank.run("append", "--topic", HISTORY, "--id", "early", "x", check=False)
        self.assertIn("raftctl feature raise", early.stderr)
        until(lambda: self.bank.run("feature", "raise", check=False).returncode == 0, "the raise")

    def data_of(self, name):
        return self.bank.work / f"disk-{name}" / "data"

    def lead(self, name):
        until(lambda: self.bank.run("transfer-leader", name, check=False).returncode == 0, f"{name} leads")

    def fill_leaders_disk(self, tellers):
        name = self.bank.wait_leader()
        filler = self.data_of(name).with_name("filler")
        done = subprocess.run(["dd", "if=/dev/zero", f"of={filler}", "bs=64K", "conv=fsync"], capture_output=True,
                              text=True, env={**ENVIRONMENT, "LC_ALL": "C"}, check=False)
        self.assertIn("No space left", done.stderr)
        self.bank.wait_leader(other_than=name)
        tellers.progress()

        filler.unlink()
        self.bank.start(name)
        self.lead(name)
        tellers.progress()

    def compact_and_erase(self, tellers):
        def find_secret():
            files = (file for name in bank.names for file in self.data_of(name).rglob("*") if file.is_file())
            return any(text.encode() in read_contents(file) for file in files)

        bank, text = self.bank, secret("customer")
        until(lambda: bank.run("append", "--topic", "customer", "--key", text, "--id", "1", text,
                               check=False).returncode == 0, "the append of the customer")
        self.assertTrue(find_secret())
        bank.run("topic", "delete", "customer", "--erase", "--yes", "--timeout", "50s")
        bank.run("trim", "--erase", "--yes", "--timeout", "50s")
        self.assertFalse(find_secret())

        # The first record belongs to a busy account, so compaction must have removed it.
        with raftd.Log(*bank.urls(), timeout=TIMEOUT) as log:
            self.assertGreater(next(log.tail("first", topic=TABLE)).position, 1)
        tellers.progress()

    def damage_indexes(self, tellers):
        """One member gets corrupt blocks behind intact headers, and another loses its index. Each then leads."""
        def corrupt(directory):
            files = [file for file in directory.iterdir() if file.stat().st_size > 3 * BLOCK_BYTES]
            self.assertTrue(files, "the index has no run")
            for file in files:
                for at in range(BLOCK_BYTES + 100, file.stat().st_size - BLOCK_BYTES, BLOCK_BYTES):
                    flip(file, at)

        for name, damage in zip(self.bank.names, (corrupt, shutil.rmtree), strict=False):
            self.bank.run("stop", name)
            damage(self.data_of(name) / "keys")
            self.bank.start(name)
            self.lead(name)
            tellers.progress(30)

    def check_restore(self, saved, acknowledged):
        """The backup must have the transfers in `saved`, and the copy must recognize their IDs and accept more."""
        raftctl("snapshot", "restore", "backup.tar", "restored", "--nodes", 1, "--yes", cwd=self.bank.work)
        with self.bank.started_copy("restored") as url, raftd.Log(url, timeout=TIMEOUT) as log:
            restored = audit(log, ACCOUNTS)
            self.assertTrue(list_lsns(saved).items() <= restored.items() <= list_lsns(acknowledged).items())

            with KeyTellers([url] * 2, "later", ACCOUNTS, {key: acknowledged[key] for key in restored}) as tellers:
                tellers.progress()
                tellers.wait_until(lambda: tellers.counts["repeated"] >= 5, "repeated transfers")
            self.assertEqual(audit(log, ACCOUNTS), list_lsns(tellers.acknowledged))

    def test_transfers_stay_valid_and_unique_through_faults(self):
        self.open_old_bank()
        self.upgrade()

        bank = self.bank
        with KeyTellers(bank.urls(), "first", ACCOUNTS) as tellers:
            bank.kill_processes(tellers, range(1, KILLS // 2 + 1))
            self.fill_leaders_disk(tellers)
            self.compact_and_erase(tellers)
            self.damage_indexes(tellers)

            bank.replace(replaced := bank.wait_leader())
            self.lead(replaced)
            tellers.progress()
            saved = tellers.acknowledged.copy()
            bank.run("snapshot", "save", bank.work / "backup.tar", "--timeout", "50s")
            bank.kill_processes(tellers, range(KILLS // 2 + 1, KILLS + 1))

        # Every outcome is known, so the log has exactly the acknowledged transfers.
        with raftd.Log(*bank.urls(), timeout=TIMEOUT) as log:
            self.assertEqual(audit(log, ACCOUNTS), list_lsns(tellers.acknowledged))
        for outcome in CHANGED, "repeated", "by curl":
            self.assertTrue(tellers.counts[outcome], f"no transfer was counted as `{outcome}`")
        bank.run("verify", "--deep", "--timeout", "50s")
        bank.run("stop")

        self.check_restore(saved, tellers.acknowledged)
        print(f"{ACCOUNTS} accounts, {KILLS} kills, {KILLS // 10} power losses, {len(tellers.acknowledged)} transfers, "
              f"{dict(tellers.counts)}", file=sys.stderr)


if __name__ == "__main__":
    small_disk.enter_own_mounts()
    main()
