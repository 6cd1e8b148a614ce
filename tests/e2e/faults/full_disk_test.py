"""Tests full disks (H19): which requests are refused, leadership transfer, automatic recovery, kill -9 at any stage,
and startup with no free space."""

import base64
import contextlib
import http.client
import json
import random
import re
import select
import signal
import subprocess
import time
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, EXPIRING, TIMEOUT, Load, Writer, main, until, verify
from tests.harness.kafka_wire import Client, Connection
from tests.harness.small_disk import MIB, SmallDisks, enter_own_mounts, mount_skip_reason
from tests.harness.tiers import long_tier


class SlowWriter(Writer):
    """Writes slowly, because each group takes at least 4 KiB of a small disk."""

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        time.sleep(0.01)


class FullDisk(unittest.TestCase):
    def cluster(self, nodes=3, **options):
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: full disks ({mount_skip_reason()})")
        cluster = SmallDisks(nodes, **options).__enter__()
        self.addCleanup(lambda: cluster.__exit__(None, None, None))
        if not cluster.possible:
            self.skipTest(f"NOT TESTED: full disks on {cluster.kind} (cannot mount this file system)")
        return cluster

    def wait_recovered(self, cluster):
        for name in cluster.names:
            cluster.free_space(name)
        output = {}

        def quiet():
            output.update({name: (cluster.alarms(name), cluster.free(name)) for name in cluster.names})
            return not any(alarms for alarms, _ in output.values())

        try:
            until(quiet, "all alarms are cleared")
        except AssertionError as error:
            raise AssertionError(f"{error}: {output}") from None
        cluster.run("wait", "healthy", "--timeout", "60s")

    def let_member_catch_up(self, cluster, name):
        """Appends wait only for a majority, so a follower can fall behind while the disks fill up. It then needs more
        room than the others, for a snapshot or for its backlog, and gets that room until it has caught up."""
        def has_caught_up():
            return cluster.run("wait", "caught-up", name, *EXPIRING, check=False).returncode == 0

        def lacks_room():
            diagnosis = cluster.run("why", check=False).stdout
            is_waiting = re.search(f"{name} is fetching a snapshot.*waiting.*space", diagnosis)
            return is_waiting or cluster.free(name) < 3 * MIB  # a follower stops at half of its reserve

        until(lambda: has_caught_up() or lacks_room(), f"{name} has caught up or lacks room")
        if not has_caught_up():
            cluster.free_space(name)
            until(has_caught_up, f"{name} has caught up")
            cluster.fill(name, leave=8 * MIB)  # about as much as the others have

    def demote_and_promote(self, cluster, member):
        """The members free space at different times, and a change is refused if it would stop the appends that some of
        them accept again. So a higher limit keeps all of them refusing appends meanwhile."""
        def set_free_min(size):
            for name in cluster.names:
                cluster.configure(name, "log", disk_free_min=size)
                cluster.signal(name, signal.SIGHUP)

        set_free_min("1TiB")
        until(lambda: all("disk_full" in cluster.alarms(name) for name in cluster.names), "the alarms")
        cluster.run("member", "demote", member, "--timeout", "30s")
        cluster.run("member", "promote", member, "--timeout", "30s")
        set_free_min("12MiB")

    def test_leader_with_a_full_disk_steps_down_and_appends_continue(self):
        cluster = self.cluster()
        full = cluster.wait_leader()
        with Load(cluster, writer_type=SlowWriter) as load:
            load.progress()
            cluster.fill(full)
            until(lambda: "disk_full" in cluster.alarms(full), "the alarm")
            leader = cluster.wait_leader(other_than=full)
            load.progress(100)
            reason = json.loads(cluster.run("why", "-o", "json", check=False).stdout)["findings"]
            own = [finding for finding in reason if finding["cause"] == "disk_full"]
            self.assertEqual([finding["member"] for finding in own], [full])
            self.assertFalse(own[0]["blocks"])
            self.assertNotEqual(cluster.run("transfer-leader", full, "--timeout", "2s", check=False).returncode, 0)
            self.assertEqual(cluster.leader(), leader)
            for _ in range(6):  # must work whichever member is contacted first
                cluster.run("tail", "-n", 1)
            self.wait_recovered(cluster)
            load.progress(100)
            load.finish()
        cluster.run("wait", "caught-up", full)
        verify(cluster, load.writers)
        events = cluster.run("events", full, "-n", 200).stdout
        for word in ("alarm_raised alarm=disk_full", "alarm_cleared alarm=disk_full"):
            self.assertIn(word, events)

    def test_single_small_appends_do_not_fill_the_disk(self):
        """Each append takes a 4 KiB block, so these 3 MB of records pass through 117 MiB of log files."""
        cluster = self.cluster(nodes=1)
        cluster.run("append", "--batch", 1, "--in-flight", 1, "-q", stdin=("x" * 100 + "\n") * 30_000,
                    timeout=10 * TIMEOUT)  # 30,000 round trips, one after the other
        self.assertEqual(cluster.alarms("n1"), [])

    @long_tier
    def test_doctor_reports_tmpfs_and_low_disk_space(self):
        cluster = self.cluster()
        done = cluster.run("doctor", check=False)
        self.assertIn("is on tmpfs, which is in memory", done.stdout)
        cluster.fill("n1", leave=1 << 20)
        done = cluster.run("doctor", check=1)
        self.assertRegex(done.stdout,
                         r"bad +n1: [\d.]+ \w+ of disk space free, less than log.disk_free_min \(12 MiB\)")
        cluster.fill("n1")
        done = cluster.run("doctor", check=1)
        self.assertRegex(done.stdout, r"bad +n1: cannot write and sync a file in \S+: No space left on device")

    def test_backup_uses_a_member_with_free_space(self):
        cluster = self.cluster()
        cluster.run("append", "one")
        cluster.fill("n1")
        until(lambda: "disk_full" in cluster.alarms("n1"), "the alarm")
        cluster.run("append", "two")
        saved = json.loads(cluster.run("snapshot", "save", cluster.work / "backup.tar", "-o", "json").stdout)
        self.assertNotEqual(saved["member"], "n1")

    def test_only_appends_are_refused_if_all_disks_are_full(self):
        cluster = self.cluster()
        lines = "".join(f"record {i}\n" for i in range(1, 201))
        cluster.run("append", "-q", stdin=lines)
        for name in cluster.names:
            cluster.fill(name)
        until(lambda: all("disk_full" in cluster.alarms(name) for name in cluster.names), "the alarms")
        done = cluster.append_refused("refused")
        self.assertIn("disk space", done.stderr)
        # Reads, elections and restarts after kill -9 all work with no free space.
        for name in cluster.names:
            self.assertEqual(cluster.run("get", 200, "--timeout", "30s").stdout, "record 200")
            cluster.kill(name)
            cluster.wait_leader(other_than=name)
            self.assertEqual(cluster.free(name), 0)
            cluster.run("start", name)
            cluster.run("wait", "caught-up", name, "--timeout", "60s")
            cluster.run("status", check=10)
        self.assertEqual(len(cluster.records(cluster.names[0])), 200)
        cluster.append_refused("still refused")
        # So do membership changes and trimming, which frees space.
        cluster.run("trim", "--yes", "--before", 101)
        first = cluster.run("tail", "--from", "first", "--count", 1, "-o", "jsonl").stdout
        self.assertEqual(json.loads(first)["lsn"], 101)
        follower = next(name for name in cluster.names if name != cluster.wait_leader())
        cluster.run("member", "demote", follower, "--timeout", "30s")
        cluster.run("member", "promote", follower, "--timeout", "30s")
        # A waiting append succeeds automatically once there is free space.
        waits = subprocess.Popen(["raftctl", "append", "waited", "--timeout", "60s"], cwd=cluster.dir,
                                 env=ENVIRONMENT, stdout=subprocess.PIPE, text=True)
        self.addCleanup(waits.communicate)
        self.wait_recovered(cluster)
        self.assertEqual(waits.wait(TIMEOUT), 0)
        self.assertEqual(waits.stdout.read(), "201\n")

    @long_tier
    def test_a_refused_creation_does_not_block_the_lookups_of_another_caller(self):
        cluster = self.cluster(nodes=1)
        cluster.fill("n1", leave=8 * MIB)
        until(lambda: "disk_full" in cluster.alarms("n1"), "the alarm")

        def send_from(source, *request):
            connection = http.client.HTTPConnection(cluster.url().removeprefix("http://"), timeout=TIMEOUT,
                                                    source_address=(source, 0))
            self.addCleanup(connection.close)
            connection.request(*request)
            return connection

        creator = send_from("127.0.0.2", "POST", "/v1/records?topic=new", b"x")
        for _ in range(5):
            self.assertEqual(send_from("127.0.0.3", "GET", "/v1/records?topic=missing").getresponse().status, 404)
        self.assertFalse(select.select([creator.sock], [], [], 0)[0], "the lookups waited until the creation failed")

    def test_commits_leave_room_for_a_trim(self):
        """Offset commits continue after appends have stopped, and each can have 4 KiB of metadata."""
        cluster = self.cluster(nodes=1, size_mib=60, flags=["--kafka"])
        address, coordinator_not_available = ("127.0.0.1", BASE_PORT + 250), 15
        records = "".join(base64.b64encode(random.randbytes(375_000)).decode() + "\n" for _ in range(8))
        fill = ("append", "--topic", "t", "-q", "--timeout", "2s")
        until(lambda: cluster.run(*fill, stdin=records, check=False).returncode == 4, "the disk is full")

        def random_commit():
            return ["g", -1, "", None, [("t", [(0, 1, -1, base64.b64encode(random.randbytes(3000)).decode())])]]

        client = Client(["{}:{}".format(*address)])
        client.call("OffsetCommit", *random_commit(), group="g")
        connection = self.enterContext(contextlib.closing(Connection(address)))
        errors = set()
        for _ in range(20_000):  # more than the disk holds
            connection.call("OffsetCommit", random_commit(), errors)
            if errors:
                break
        self.assertEqual(errors, {coordinator_not_available})
        self.assertGreater(cluster.free("n1"), 0)
        self.assertEqual(cluster.run("get", 1).stdout, records.split()[0])
        end = json.loads(cluster.run("tail", "-n", 1, "-o", "jsonl").stdout)["lsn"] + 1
        cluster.run("trim", "--yes", "--before", end)
        cluster.run("append", "resumed", "--timeout", "60s")
        client.call("OffsetCommit", *random_commit(), group="g")

    def test_recovers_after_appends_fill_the_disks(self):
        """More than a segment of data is in flight when the disks fill up, and a majority must have room for it."""
        for reserve in ("6MiB", "1MiB"):
            with self.subTest(reserve=reserve):
                cluster = self.cluster(size_mib=100, reserve=reserve)
                for number, name in enumerate(cluster.names):
                    cluster.fill(name, leave=(30 + 4 * number) * MIB)
                # Archiving would free the space of records that compress well.
                records = "".join(base64.b64encode(random.randbytes(375_000)).decode() + "\n" for _ in range(32))

                def is_refused(cluster=cluster, records=records):
                    done = cluster.run("append", "-q", "--timeout", "2s", stdin=records, check=False)
                    return done.returncode == 4 and "disk space" in done.stderr

                until(is_refused, "the disks are full")
                # The trim follows the admitted appends, so it is committed only if a majority had room for them.
                cluster.run("trim", "--before", 5, "--yes", "--timeout", "30s")
                for name in cluster.names:
                    cluster.run("get", 10, "--timeout", "10s")
                    for member in cluster.names:  # without `name`, both others are needed
                        self.let_member_catch_up(cluster, member)
                    if name == cluster.names[1]:
                        cluster.run("trim", "--before", 9, "--yes")
                        self.demote_and_promote(cluster, name)
                    cluster.kill(name)
                    cluster.wait_leader(other_than=name)
                    cluster.run("start", name)
                self.wait_recovered(cluster)
                cluster.run("append", "-q", "--timeout", "30s", stdin=records)

    @long_tier
    def test_each_way_to_keep_less_frees_a_full_disk(self):
        cluster = self.cluster(size_mib=60)
        cluster.run("retention", "set", "--topic", "audit/*", "--forever")
        for _ in range(2):
            for topic in "audit/a", "debug", "audit/b", "audit/c":
                record = base64.b64encode(random.randbytes(MIB // 2)).decode() + "\n"
                cluster.run("append", "--topic", topic, stdin=record * 2)
            cluster.run("snapshot", "take")
        cluster.run("append", "ends the last archive")
        cluster.run("snapshot", "take")

        def stored_bytes(name):
            total = 0
            for file in (cluster.dir / name / "data/snapshot").glob("*.zst"):
                with contextlib.suppress(FileNotFoundError):
                    total += file.stat().st_size
            return total

        def is_refusal_explained():
            """Fills the disks. The previous step can still free space, and a slow member causes another error or a
            missing hint, so this can take several attempts."""
            for name in cluster.names:
                cluster.fill(name, leave=10 * MIB)
            if not all("disk_full" in cluster.alarms(name) for name in cluster.names):
                return False
            append, why = (cluster.run(*words, check=False) for words in (["append", "x", "--timeout", "1s"], ["why"]))
            has_hints = "audit/" in append.stderr and "raftctl trim --topic" in why.stderr
            return append.returncode == why.returncode == 4 and has_hints

        def check_frees(*command, leaves_mib):
            """Each topic takes 2 MiB."""
            until(is_refusal_explained, "append and why exit with 4 and name the topics to trim")
            cluster.run(*command, "--yes")
            # A member deletes files only after its status has stopped counting them, so look at the disks.
            until(lambda: all(stored_bytes(name) < (leaves_mib + 0.5) * MIB for name in cluster.names),
                  f"free space after {command}")

        check_frees("trim", "--before", "end", leaves_mib=6)
        check_frees("trim", "--topic", "audit/a", "--before", "end", leaves_mib=4)
        check_frees("topic", "delete", "audit/b", leaves_mib=2)
        self.assertEqual(cluster.run("tail", "--topic", "audit/c", "--from", 1, "--strict").stdout.count("\n"), 4)
        check_frees("retention", "set", "--topic", "audit/*", "--age", "1s", leaves_mib=0)
        until(lambda: all(cluster.free(name) > 11 * MIB for name in cluster.names), "the files to be deleted")
        self.wait_recovered(cluster)

    @long_tier
    def test_compaction_resumes_after_a_pass_has_filled_the_disk(self):
        def kept_mib():
            return [member["kept_file_bytes"] // MIB for member in cluster.status()["members"] if member["reachable"]]

        def read(name):
            return cluster.run("tail", "--topic", "table", "--from", 1, "--strict", "--member", name).stdout.split()

        cluster = self.cluster(size_mib=60)
        cluster.run("retention", "set", "--topic", "table", "--forever")
        values = [base64.b64encode(random.randbytes(48_000)).decode() for _ in range(100)]
        cluster.run("append", "--topic", "table", "--key-separator", " ",
                    stdin="".join(f"{n % 50} {value}\n" for n, value in enumerate(values)))
        cluster.run("trim", "--before", "end", "--erase", "--yes", "--timeout", "60s")
        until(lambda: kept_mib() == [4] * 3, "the kept files")
        for name in cluster.names:
            cluster.fill(name, leave=MIB // 2)  # the compacted file needs 2.3 MiB
        cluster.run("retention", "set", "--topic", "table", "--compact", "--yes")
        alarm = "cleaning_blocked ENOSPC: No space left on device"
        for is_last in False, True:  # the next leader repeats the pass
            leader = until(lambda: next((member["name"] for member in cluster.status()["members"]
                                         if alarm in member.get("alarms", [])), None), "the alarm")
            self.assertRegex(cluster.run("logs", leader).stdout, "cleaning_blocked.*(No space left|not enough disk)")
            until(lambda leader=leader: cluster.free(leader) > MIB // 4, "the partial file is deleted")
            if not is_last:
                cluster.kill(leader)
                cluster.run("start", leader, "--wait", "none")
                cluster.run("wait", "caught-up", leader, "--timeout", "60s")
        self.assertTrue(all(read(name) == values for name in cluster.names))
        self.wait_recovered(cluster)
        until(lambda: kept_mib() == [2] * 3, "the compacted files")
        self.assertTrue(all(read(name) == values[50:] for name in cluster.names))
        cluster.run("verify", "--deep")

    def test_kills_with_full_disks_lose_no_records(self):
        cluster = self.cluster()
        rng = random.Random(5)
        with Load(cluster, writer_type=SlowWriter) as load:
            for _ in range(3):
                load.progress(10)
                hit = rng.sample(cluster.names, rng.choice((1, 1, 2, 3)))
                for name in hit:
                    cluster.fill(name, leave=rng.choice((0, 0, 1 << 16, 5 << 20)))
                dead = rng.sample(cluster.names, rng.choice((1, 2)))
                cluster.kill(*dead)
                cluster.run("start", *dead, "--wait", "none")
                until(lambda dead=dead: all(cluster.alive(name) for name in dead), "the restarted members run")
                cluster.wait_leader()
                for name in hit:
                    cluster.free_space(name)
            self.wait_recovered(cluster)
            load.progress(50)
            load.finish()
        for name in cluster.names:
            cluster.run("wait", "caught-up", name)
        verify(cluster, load.writers)

    def test_members_start_on_a_full_ext4(self):
        cluster = self.cluster(kind="ext4", size_mib=64)
        cluster.run("append", "-q", stdin="before\n" * 100)
        for name in cluster.names:
            cluster.fill(name)
        until(lambda: all("disk_full" in cluster.alarms(name) for name in cluster.names), "the alarms")
        cluster.kill(*cluster.names)
        cluster.run("start", "--timeout", "60s")
        for name in cluster.names:
            cluster.run("wait", "caught-up", name, "--timeout", "60s")
        self.assertEqual(len(cluster.records(cluster.names[0])), 100)
        cluster.append_refused("refused")
        self.wait_recovered(cluster)
        self.assertEqual(cluster.run("append", "again", "--timeout", "60s").stdout, "101\n")


if __name__ == "__main__":
    enter_own_mounts()
    main()
