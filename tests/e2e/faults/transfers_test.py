"""Tests atomic appends with real processes (P16). Transfers among 8 accounts (transfers.py) must keep their sum and
overdraw no account through kills, power losses, the replacement of a member, slow links, a restore and a recovery.
A saver, kcat and raftctl of the previous release follow the log meanwhile. The processor of the recipe must write each
output once through kills of itself and of the leader.

RAFTD_TRANSFER_KILLS sets the number of kills. Every tenth one is followed by a power loss of all members."""

import contextlib
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tomllib
import unittest

from client.python import raftd
from tests.e2e.faults.net_test import REQUIRED, SKIP_REASON
from tests.e2e.faults.transfers import ACCOUNTS, BATCHES_MAX, Ledger, Tellers, TornTransfer
from tests.harness import namespaces, release, small_disk
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, raftctl, running, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver
from tests.harness.tiers import long_tier

KILLS = int(os.environ.get("RAFTD_TRANSFER_KILLS", "10"))
IMAGE_MIB = 64 + KILLS // 2
SLOW_BITS_PER_SECOND, LARGEST_APPENDS = 10_000_000, 3
PROCESSOR_BACKLOG = 1000  # unprocessed records at each start, so that the processor is still busy when it is killed


class Bank(KafkaCluster):
    """Three members with gateways. Each member has its own host, and its data on an ext4 image."""

    def __init__(self, hosts, image_mib=IMAGE_MIB):
        super().__init__(3, start=False, election_timeout="1s")
        self.hosts, self.images, self.image_mib = hosts, self.work / "images", image_mib

    def layout(self):
        return [word for name in self.names for word in ("--member", f"{name}={self.hosts.address[name]}:7101")]

    def __exit__(self, *failure):
        for path in (*self.work.glob("disk-*"), self.images):
            subprocess.run(["umount", "-l", path], capture_output=True, check=False)
        super().__exit__(*failure)

    def logs_to_print(self):
        return self.work.glob("*/n*/raft*.log")

    def urls(self):
        return [f"http://{self.hosts.address[name]}:7301" for name in self.names]

    def open(self):
        """Starts the members. Returns False if this machine has no loop mounts."""
        small_disk.mount("tmpfs", self.images, 5 * self.image_mib, self.work)
        text = (self.dir / "cluster.toml").read_text()
        for name in self.names:
            text = text.replace('"127.0.0.1:', f'"{self.hosts.address[name]}:', 2)  # HTTP and Kafka
            if not small_disk.mount("ext4", self.work / f"disk-{name}", self.image_mib, self.images):
                return False
            self.move_to_disk(name)
        (self.dir / "cluster.toml").write_text(text)

        self.start(*self.names)
        return True

    def move_to_disk(self, name):
        data, disk = self.dir / name / "data", self.work / f"disk-{name}"
        shutil.move(data, disk / "data")
        data.symlink_to(disk / "data")
        subprocess.run(["sync", "--file-system", disk], check=True)
        self.configure(name, "listen", exposure="unencrypted")  # The network is private to this test.
        self.configure(name, "log", segment_bytes="1MiB", disk_free_min="4MiB", disk_free_reserve="2MiB")
        self.configure(name, "snapshot", wal_keep_bytes="1MiB")

    def start(self, *names):
        for name in names:
            self.run("start", name, "--wait", "none", prefix=self.hosts.inside(name))
        self.run("wait", "healthy", "--timeout", "50s")

    def kill_gateway(self, name):
        os.kill(pid := self.gateway_pid(name), signal.SIGKILL)
        until(lambda: not running(pid), f"the gateway of {name} exits")

    def cut_power(self):
        """Kills all members at once, and discards what has not reached their disks."""
        self.kill(*self.names)
        for name in self.names:
            self.kill_gateway(name)
            image, disk = self.images / f"disk-{name}.image", self.work / f"disk-{name}"
            small_disk.unmount_without_writeback(image, disk)
            small_disk.mount_image(image, disk)

    def kill_processes(self, tellers, numbers):
        for number in numbers:
            leader = self.wait_leader()
            name = leader if number % 3 else random.choice(self.names)
            tellers.wait_until(lambda: tellers.in_flight, "a transfer is in flight")
            self.kill(name)
            if number % 4 == 0:
                self.kill_gateway(name)
            tellers.progress(3)  # The member then has to catch up.
            self.start(name)

            if number % 10 == 0:
                tellers.wait_until(lambda: tellers.in_flight, "a transfer is in flight")
                self.cut_power()
                self.start(*self.names)
            tellers.progress()

    def replace(self, name):
        """Replaces a member with an empty one, which joins through joint consensus."""
        self.kill(name)
        self.kill_gateway(name)
        shutil.rmtree(self.work / f"disk-{name}" / "data")
        (self.dir / name / "data").unlink()
        self.run("member", "replace", name, "--local", "--yes", "--timeout", "50s", prefix=self.hosts.inside(name))

        self.run("stop", name)
        self.move_to_disk(name)
        self.start(name)

    def term(self):
        return max(member.get("term", 0) for member in self.status()["members"])

    @contextlib.contextmanager
    def started_copy(self, name):
        """Runs the restored or recovered cluster in the directory `name`, and yields the URL of its gateway."""
        raftctl("start", cwd=self.work / name)
        raftctl("cursor", "list", cwd=self.work / name)  # waits until the member has replayed the log
        yield "http://" + tomllib.loads((self.work / name / "cluster.toml").read_text())["member"][0]["http"]
        raftctl("stop", cwd=self.work / name)


class Follower:
    """A context manager that runs a program which prints one line for each record."""

    def __init__(self, cluster, name, *command):
        self.name, self.output = name, cluster.work / f"{name}.out"
        self.errors = self.output.with_suffix(".err")
        with self.output.open("w") as output, self.errors.open("w") as errors:
            self.process = subprocess.Popen(command, cwd=cluster.dir, env=ENVIRONMENT, stdin=subprocess.DEVNULL,
                                            stdout=output, stderr=errors)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def wait_for_lines(self, count):
        def has_lines():
            assert self.process.poll() is None, f"{self.name} has exited: {self.errors.read_text()[-2000:]}"
            return self.output.read_bytes().count(b"\n") >= count

        until(has_lines, f"{self.name} prints {count} records")
        return self.output.read_bytes().splitlines()


class SplittingTellers(Tellers):
    """Sends the debit and the credits as separate appends."""

    def append(self, log, records, expect):
        debit = log.append(records[0], expect=expect)
        return raftd.Committed(**vars(debit) | {"last_lsn": log.append(records[1:]).last_lsn})


def read_ledger(*urls):
    with raftd.Log(*urls, timeout=TIMEOUT) as log:
        return Ledger().refresh(log)


@long_tier
class Transfers(unittest.TestCase):
    def open_bank(self):
        if reason := small_disk.mount_skip_reason() or (not REQUIRED and SKIP_REASON):
            self.skipTest(f"NOT TESTED: atomic appends under faults ({reason})")
        release.PREVIOUS.build()
        hosts = self.enterContext(namespaces.Hosts(["n1", "n2", "n3"]))
        self.enterContext(self.enterContext(StubServer()).configured())
        bank = self.enterContext(Bank(hosts))
        if not bank.open():
            self.skipTest("NOT TESTED: atomic appends under faults (cannot mount an ext4 image)")
        bank.run("topic", "create", ACCOUNTS[0], "--partitions", len(ACCOUNTS))
        return bank

    def send_largest_appends_over_slow_links(self, bank, tellers):
        for name in bank.names:
            bank.hosts.limit_uplink(name, SLOW_BITS_PER_SECOND)
        term, tellers.largest_left = bank.term(), LARGEST_APPENDS
        for left in reversed(range(LARGEST_APPENDS)):
            tellers.wait_until(lambda left=left: tellers.largest_left <= left, "one of the largest appends")
        tellers.progress()
        tellers.counts["elections on slow links"] = bank.term() - term
        for name in bank.names:
            bank.hosts.limit_uplink(name, 1000 * SLOW_BITS_PER_SECOND)

    def check_followers(self, ledger, old_reader, kcat):
        lines = map(json.loads, old_reader.wait_for_lines(len(ledger.records)))
        self.assertTrue([(line["lsn"], line["topic"], line["position"], line["data"].encode()) for line in lines]
                        == [(record.lsn, record.topic, record.position, record.data) for record in ledger.records],
                        "the old reader has other records")

        # Kafka orders only the records of each partition.
        expected = [b"%d %d %s" % (ACCOUNTS.index(record.topic), record.position - 1, record.data)
                    for record in ledger.records]
        lines = kcat.wait_for_lines(len(expected))
        self.assertTrue(sorted(lines, key=lambda line: line[0]) == sorted(expected, key=lambda line: line[0]),
                        "kcat has other records")

    def check_restores(self, bank, ledger):
        """Restores to points inside long appends, which must be left out. A member has the first one in an archive, and
        the last one in its write-ahead log."""
        long_appends = [lsns for lsns in ledger.lsns.values() if len(lsns) == BATCHES_MAX and lsns.start > 1]
        cases = itertools.product([LOCATION, bank.dir / "n1/data"], [long_appends[0], long_appends[-1]])
        for number, (source, lsns) in enumerate(cases):
            name, point = f"restored-{number}", random.choice(lsns[:-1])
            raftctl("snapshot", "restore", source, name, "--nodes", 1, "--to", point, "--yes", cwd=bank.work)
            with bank.started_copy(name) as url:
                records = read_ledger(url).records
            self.assertEqual(len(records), lsns.start - 1, f"{source} --to {point}")
            self.assertTrue(records == ledger.records[:len(records)], f"--to {point} has restored other records")

    def check_recovery(self, bank, replicated):
        """Checks that the recovered cluster has the transfers in `replicated`, and accepts more."""
        with bank.started_copy("recovered") as url:
            with Tellers([url], "later") as tellers:
                tellers.progress()
            read_ledger(url).check_contains(replicated | tellers.acknowledged)

    @requires_kcat
    def test_transfers_stay_whole_through_faults(self):
        bank = self.open_bank()
        saver = self.enterContext(Saver(bank))
        old_reader = self.enterContext(Follower(bank, "old-reader", release.PREVIOUS.programs / "raftctl", "tail",
                                                "-f", "--from", "1", "-o", "jsonl"))
        kcat = self.enterContext(Follower(bank, "kcat", "kcat", "-b", bank.bootstrap(), "-CEuq", "-t", ACCOUNTS[0],
                                          "-o", "beginning", "-X", "isolation.level=read_committed",
                                          "-f", r"%p %o %s\n"))

        with Tellers(bank.urls(), "first") as tellers:
            bank.kill_processes(tellers, range(1, KILLS // 2 + 1))
            bank.run("snapshot", "take", "--timeout", "50s")
            bank.replace(bank.wait_leader())
            bank.kill_processes(tellers, range(KILLS // 2 + 1, KILLS + 1))

            # A snapshot waits for every member. Later transfers may be missing on the member that is recovered.
            replicated = tellers.acknowledged.copy()
            bank.run("snapshot", "take", "--timeout", "50s")
            self.send_largest_appends_over_slow_links(bank, tellers)
            bank.cut_power()
            bank.run("recover", "--force-new-cluster", f"{random.choice(bank.names)}/data", "--nodes", 1, "--into",
                     bank.work / "recovered", "--yes")
            bank.start(*bank.names)
            tellers.progress()

        # Every outcome is known, so the log has exactly the acknowledged transfers.
        ledger = read_ledger(*bank.urls())
        self.assertEqual(ledger.lsns, tellers.acknowledged)
        for lsns in ledger.lsns.values():
            self.assertEqual(len({ledger.records[lsn - 1].timestamp_ms for lsn in lsns}), 1, lsns)
        self.assertTrue(tellers.counts["condition_failed"], "the tellers never had a conflict")
        bank.run("verify", "--deep")
        self.check_followers(ledger, old_reader, kcat)
        saver.wait_for(len(ledger.records))
        saver.stop()
        bank.run("stop")

        self.check_restores(bank, ledger)
        self.check_recovery(bank, replicated)
        for log in bank.work.glob("*/n*/raftd.log*"):
            self.assertNotRegex(log.read_text(errors="replace"), "append_split|append_torn", log)
        print(f"{KILLS} kills, {KILLS // 10 + 1} power losses, {len(ledger.lsns)} transfers, "
              f"{len(ledger.records)} records, {dict(tellers.counts)}", file=sys.stderr)

    def test_separate_appends_are_detected(self):
        with Cluster(1) as cluster, self.assertRaises(TornTransfer):
            cluster.run("topic", "create", ACCOUNTS[0], "--partitions", len(ACCOUNTS))
            with SplittingTellers([cluster.url()] * 2, "split") as tellers:
                tellers.progress(500)


@long_tier
class Processor(unittest.TestCase):
    def start(self):
        """Starts examples/processor.py from the topic `quiet` to the topic `loud`."""
        command = [sys.executable, "-B", ROOT / "examples/processor.py", self.cluster.url(), "quiet", "loud"]
        process = subprocess.Popen(command, env=ENVIRONMENT | {"PYTHONPATH": str(ROOT / "client/python")})
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def count(self, topic):
        return self.log.create_topic(topic).next_position - 1

    def wait_for_output(self, process):
        """A processor may exit instead, because the last append of its predecessor can arrive late."""
        target = self.count("loud") + 3
        until(lambda: process.poll() is not None or self.count("loud") >= target, "more output")

    def test_each_output_is_stored_once_through_kills(self):
        self.cluster = cluster = self.enterContext(Cluster(3))
        self.log = log = self.enterContext(raftd.Log(cluster.url(), timeout=TIMEOUT))
        kills = 0
        for _ in range(KILLS):
            numbers = range(self.count("quiet"), self.count("loud") + PROCESSOR_BACKLOG + 1)
            if numbers:
                log.append([f"word{number}" for number in numbers], topic="quiet")
            leader, process = cluster.wait_leader(), self.start()
            self.wait_for_output(process)

            # The processor dies either during the election, or after it has retried its append with the next leader.
            cluster.kill(leader)
            if random.random() < 0.5:
                self.wait_for_output(process)
            process.kill()
            kills += process.wait() == -signal.SIGKILL
            cluster.run("start", leader)

        until(lambda: self.start().wait(TIMEOUT) == 0, "the processor finishes")
        outputs = [record.data for record in log.tail(topic="loud")]
        self.assertTrue(outputs == [b"WORD%d" % number for number in range(self.count("quiet"))],
                        f"{len(outputs)} outputs differ from the {self.count('quiet')} inputs")
        self.assertTrue(kills, "the processor was never killed")
        print(f"{KILLS} kills of the leader, {kills} of the processor, {len(outputs)} outputs", file=sys.stderr)


if __name__ == "__main__":
    small_disk.enter_own_mounts()
    main()
