"""Tests that a topic's policy frees the disks of a cluster without a default policy, and costs no other record (P13 to
P15). The only setting that the cases shorten is `snapshot.clean_delay`, and those about `--erase` keep its default."""

import base64
import json
import random
import shutil
import signal
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

from tests.e2e.storage.erasure_test import search, secret
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, Writer, main, until
from tests.harness.corruption import data_files
from tests.harness.small_disk import MIB, SmallDisks, enter_own_mounts, mount_skip_reason
from tests.harness.tiers import fast_tier, long_tier

KIB = 1 << 10
SHORT_DELAY = "100ms"
PATIENT = ("--timeout", "50s")  # outlasts elections and rounds of cleaning on a busy machine


class SparseWriter(Writer):
    """Appends so few records that they do not matter for the use of the disks."""

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        self.stopping.wait(0.02)


def build_table(records):
    """Returns the newest value of each key, without the keys that end with a tombstone."""
    table = {}
    for record in records:
        if record.get("tombstone"):
            table.pop(record["key"], None)
        else:
            table[record["key"]] = record["data"]
    return table


def parse_lines(text):
    return [json.loads(line) for line in text.splitlines()]


class CleaningCase(unittest.TestCase):
    """Runs a cluster with *bystanders*, which no policy covers: the topic `audit` and the records without a topic."""

    def setUp(self):
        self.random = random.Random(1)
        self.audit = []  # the records of the topic `audit`
        self.plain = {}  # the acknowledged records without a topic, by LSN
        self.load = None

    def start(self, nodes, clean_delay=None):
        self.cluster = self.enterContext(Cluster(nodes, start=False, gateways=0))
        for name in self.cluster.names if clean_delay else ():
            self.cluster.configure(name, "snapshot", clean_delay=clean_delay)
        self.run_("start")

    def start_load(self):
        """Appends records without a topic until check_bystanders() is called."""
        self.load = self.enterContext(Load(self.cluster, writers=1, writer_type=SparseWriter))
        self.load.progress(1)

    def run_(self, *arguments, **options):
        return self.cluster.run(*arguments, **options)

    def document(self, *arguments, **options):
        return json.loads(self.run_(*arguments, "-o", "json", **options).stdout)

    def set_rule(self, topic, *flags):
        self.run_("retention", "set", "--topic", topic, *flags, "--yes", *PATIENT)

    def make_noise(self, length):
        """Returns a text that an archive can shrink only by a quarter."""
        return base64.b64encode(self.random.randbytes(length * 3 // 4)).decode()

    def append(self, topic, values, *flags):
        self.run_("append", "-q", "--topic", topic, *flags, *PATIENT, stdin="".join(f"{value}\n" for value in values))

    def append_objects(self, topic, records):
        """Appends records in the form that read() returns."""
        self.append(topic, map(json.dumps, records), "--format", "jsonl")

    def append_bystanders(self):
        self.audit.append(f"audit {len(self.audit) + 1}")
        self.append("audit", self.audit[-1:])
        record = f"plain {len(self.audit)}"
        self.plain[self.document("append", record, *PATIENT)["first_lsn"]] = record

    def read(self, *flags):
        return parse_lines(self.run_("tail", "--from", "first", "-o", "jsonl", *flags, *PATIENT).stdout)

    def read_values(self, topic, *flags):
        return [record["data"] for record in self.read("--topic", topic, *flags)]

    def open_reader(self, *flags, stdout):
        reader = subprocess.Popen(["raftctl", "tail", "--from", "first", *flags, *PATIENT], cwd=self.cluster.dir,
                                  env=ENVIRONMENT, text=True, stdin=subprocess.DEVNULL, stdout=stdout)
        self.enterContext(reader)
        self.addCleanup(reader.kill)
        return reader

    def kill_leader(self):
        """Kills the leader, and starts it again when it has a successor."""
        leader = self.cluster.wait_leader()
        self.cluster.kill(leader)
        self.cluster.wait_leader(other_than=leader)
        self.run_("start", leader, "--wait", "none")
        self.run_("wait", "caught-up", leader, *PATIENT)

    def snapshot_bytes(self):
        """Returns the size of the largest snapshot directory, which includes any file that a member fails to delete."""
        def size(file):
            try:
                return file.stat().st_size
            except FileNotFoundError:
                return 0

        return max(sum(map(size, data_files(self.cluster, name, "snapshot/**/*"))) for name in self.cluster.names)

    def kept_files(self, name):
        """Returns the paths of the kept files in a member's manifest, in log order."""
        return [self.cluster.dir / name / f"data/snapshot/{file['first']}-{file['last']}-{file['hash'][:32]}.zst"
                for file in self.document("snapshot", "list", name)["kept_files"]]

    def find(self, text, names=None):
        """Returns the members' files that contain `text`, also after decompression."""
        return [f"{name}/{file}" for name in names or self.cluster.names for file in search(self.cluster, name, text)]

    def expect_in_kept_files(self, text):
        for name in self.cluster.names:
            kept = {str(file.relative_to(self.cluster.dir)) for file in self.kept_files(name)}
            self.assertTrue(kept.intersection(self.find(text, [name])), f"no kept file of {name} has {text}")

    def move_to_kept_files(self):
        """Makes the members clean all records so far, by erasing a later one."""
        self.append("scratch", ["scratch"])
        self.run_("topic", "delete", "scratch", "--erase", "--yes", *PATIENT)

    def check_bystanders(self):
        """Checks that every member has each acknowledged bystander exactly once, and in its place."""
        if self.load:
            self.load.progress(1)
            self.load.finish()
            self.plain |= {lsn: record for record, lsn in self.load.writers[0].acknowledged.items()}
        for name in self.cluster.names:
            self.assertEqual(self.read_values("audit", "--member", name), self.audit, name)
            log = self.read("--member", name)
            lsns = [record["lsn"] for record in log]
            self.assertEqual(lsns, sorted(set(lsns)), name)
            self.assertEqual([record["data"] for record in log if record.get("topic") == "audit"], self.audit, name)
            plain = {record["lsn"]: record["data"] for record in log if not record.get("topic")}
            self.assertEqual({lsn: plain.get(lsn) for lsn in self.plain}, self.plain, name)
            self.assertEqual(len(set(plain.values())), len(plain), name)

    def check_end(self):
        """Checks the bystanders, and that all members have computed the same kept files."""
        def have_same_files():
            first, *others = ([file.name for file in self.kept_files(name)] for name in self.cluster.names)
            return first and all(other == first for other in others)

        self.check_bystanders()
        until(have_same_files, "the same kept files on all members")
        self.run_("verify", "--deep", *PATIENT)
        self.run_("wait", "healthy", *PATIENT)
        for name in self.cluster.names:
            self.assertNotIn("cleaning_diverged", (self.cluster.dir / name / "raftd.log").read_text(), name)


@long_tier
class Expiry(CleaningCase):
    @fast_tier
    def test_expired_records_become_a_gap_and_leave_the_disk(self):
        def is_archived():
            return any("/snapshot/" in file for file in self.find("SECRET"))

        self.start(1, SHORT_DELAY)
        self.append_bystanders()
        self.append("debug", [secret("debug")])  # LSN 3
        self.append_bystanders()
        self.run_("snapshot", "take")
        self.assertTrue(is_archived())
        self.set_rule("debug", "--age", "1s")
        until(lambda: self.document("topic", "describe", "debug")["first_position"] == 2, "the expiry")
        self.assertEqual(self.read_values("debug"), [])
        until(lambda: not is_archived(), "the rewrite of the archive")
        self.run_("trim", "--erase")  # The segments would otherwise stay for 72 times the delay.
        self.assertEqual(self.find("SECRET"), [])

        log = self.run_("tail", "--from", "first", "-o", "jsonl")
        self.assertEqual([record["lsn"] for record in parse_lines(log.stdout)], [1, 2, 4, 5])
        self.assertRegex(log.stderr, r"warning: .*LSN 3\b")
        self.run_("get", 3, check=6)
        self.check_bystanders()

    def test_short_lived_topic_has_flat_disk_use_next_to_one_that_keeps_everything(self):
        def is_small_under_load():
            self.append("debug", [self.make_noise(16 * KIB)])
            return self.snapshot_bytes() < 4 * MIB and self.cluster.disk_use() < 32 * MIB

        self.start(3, SHORT_DELAY)
        self.start_load()
        self.set_rule("debug", "--age", "1s")
        for burst in range(1, 4):  # Each burst adds 16 MiB to the segments and 12 MiB to the archives.
            for _ in range(4):
                self.append("debug", [self.make_noise(64 * KIB) for _ in range(64)])
                self.append_bystanders()
            self.run_("snapshot", "take", *PATIENT)
            self.kill_leader()
            until(is_small_under_load, f"the release of the space of burst {burst}")
        until(lambda: (topic := self.document("topic", "describe", "debug"))["first_position"]
              == topic["next_position"], "the expiry of the last record")
        self.assertEqual(self.read_values("debug"), [])
        self.check_end()

    def test_size_limit_applies_to_each_partition(self):
        record_bytes = 16 * KIB
        limit_records = MIB // record_bytes
        appended = {"events": [], "events:1": [], "events:2": []}

        def append(partition, count):
            values = [self.make_noise(record_bytes) for _ in range(count)]
            self.append(partition, values, "--batch", 1)
            appended[partition] += values

        def count_live(partition):
            topic = self.document("topic", "describe", partition)
            return topic["next_position"] - topic["first_position"]

        self.start(3, SHORT_DELAY)
        self.start_load()
        self.run_("topic", "create", "events", "--partitions", 3)
        self.set_rule("events", "--bytes", "1MiB")
        append("events:2", limit_records // 2)  # has the oldest records, but stays below the limit
        for _ in range(3):
            append("events", 3 * limit_records)
            self.append_bystanders()
            append("events:1", 2 * limit_records)
            self.kill_leader()
        # A new leader checks every size. The limit counts the batches' headers too, and no trim goes below it.
        for partition in "events", "events:1":
            until(lambda partition=partition: count_live(partition) <= limit_records + 1, f"the trim of {partition}")
        self.run_("snapshot", "take", *PATIENT)
        until(lambda: self.snapshot_bytes() < 4 * MIB, "the release of the space")
        for partition, values in appended.items():
            live = self.read_values(partition + "@0")
            self.assertGreaterEqual(len(live), min(len(values), limit_records - 1), partition)
            self.assertTrue(live == values[-len(live):], f"{partition} does not have its newest records")
        self.check_end()


@long_tier
class Compaction(CleaningCase):
    def test_table_of_1000_keys_stays_small_and_correct(self):
        def make_update():
            key = f"key {self.random.randrange(1000)}"
            is_deletion = self.random.random() < 0.1
            return {"key": key, "tombstone": True} if is_deletion else {"key": key, "data": self.make_noise(400)}

        def count_records(name):
            return len(self.read("--topic", "table", "--member", name))

        self.start(3, SHORT_DELAY)
        self.start_load()
        self.set_rule("table", "--compact", "--tombstone-age", "5s")
        updates = [{"key": f"key {number}", "data": "initial"} for number in range(1000)]
        updates.append({"key": "never updated", "data": "stays"})
        self.append_objects("table", updates)
        for burst in range(1, 4):  # Each burst adds 2.7 MB to the archives, and the table takes 0.3 MB.
            added = [make_update() for _ in range(10_000)] + [{"key": "burst", "data": str(burst)}]
            self.append_objects("table", added)
            updates += added
            self.append_bystanders()
            self.run_("snapshot", "take", *PATIENT)
            self.kill_leader()
            self.assertEqual(build_table(self.read("--topic", "table")), build_table(updates))
            until(lambda: self.snapshot_bytes() < 1.5 * MIB, f"the compaction of burst {burst}")
        table = build_table(updates)
        for name in self.cluster.names:
            until(lambda name=name: count_records(name) <= len(table), f"the removal of the tombstones on {name}")
            self.assertEqual(build_table(self.read("--topic", "table", "--member", name)), table, name)
        self.check_end()

    def test_read_of_a_table_has_every_key_although_compaction_overtakes_it(self):
        def update_all(version):
            """The 24 MB exceed what a reader and its connection can buffer."""
            self.append_objects("table", [{"key": str(key), "data": version * 60_000} for key in range(400)])
            self.append_bystanders()

        self.start(3)
        self.set_rule("table", "--compact")
        update_all("a")
        reader = self.open_reader("--topic", "table", "-o", "jsonl", stdout=subprocess.PIPE)
        first = reader.stdout.readline()  # The reader has chosen its end, and now blocks on the pipe.
        update_all("b")
        self.run_("trim", "--erase", *PATIENT)
        self.assertEqual(len(self.read("--topic", "table")), 400)
        self.kill_leader()
        records = parse_lines(first + reader.stdout.read())
        self.assertEqual(reader.wait(TIMEOUT), 0)
        self.assertLess(len(records), 800, "compaction has not overtaken the reader")
        self.assertEqual({key: value[0] for key, value in build_table(records).items()},
                         {str(key): "b" for key in range(400)})
        self.check_end()


@long_tier
class Erasure(CleaningCase):
    def test_deleted_topic_leaves_no_trace_and_disturbs_nobody(self):
        def append_customer(place):
            """Returns the key, the value and the header of the new record."""
            key, value, name, header = (secret(f"{place}-{part}")[:200] for part in ("key", "value", "name", "header"))
            self.append_bystanders()
            self.append("customer", [value], "--key", key, "--header", f"{name}={header}")
            self.append_bystanders()
            return key, value, name, header

        self.start(3)
        self.start_load()
        cluster = self.cluster
        kept = append_customer("kept")
        followed = cluster.work / "followed"
        reader = self.open_reader("--topic", "audit", "--follow", stdout=self.enterContext(followed.open("w")))
        self.move_to_kept_files()
        archived = append_customer("archived")
        self.run_("snapshot", "take", *PATIENT)
        recent = append_customer("recent")
        for text in kept:
            self.expect_in_kept_files(text)
        for name in cluster.names:
            for text in *archived, *recent:
                until(lambda name=name, text=text: self.find(text, [name]), f"{text} on {name}")

        # The command waits for a stopped member, and meanwhile loses its leader.
        away = cluster.wait_leader()
        cluster.kill(away)
        leader = cluster.wait_leader(other_than=away)
        others = [name for name in cluster.names if name != away]
        with ThreadPoolExecutor() as pool:
            deletion = pool.submit(self.run_, "topic", "delete", "customer", "--erase", "--yes", *PATIENT)
            until(lambda: deletion.done() or not self.find("SECRET", others), "the erasure on the running members")
            if deletion.done():
                self.fail(f"the command did not wait for {away}: {deletion.result()}")
            cluster.kill(leader)
            self.run_("start", away, leader, "--wait", "none")
            deletion.result()
        self.assertEqual(self.find("SECRET"), [])

        self.append_bystanders()
        until(lambda: reader.poll() is not None or self.audit[-1] in followed.read_text(), "the following reader")
        self.assertEqual((reader.poll(), followed.read_text().splitlines()), (None, self.audit))
        self.check_end()

    def test_trim_erases_part_of_a_batch_whether_or_not_the_rest_is_superseded(self):
        self.start(3)
        for topic in "superseded", "live":
            self.set_rule(topic, "--compact")
            batch = f"a {secret(topic + '-1')}\nb {secret(topic + '-2')}\n"
            appended = self.document("append", "--topic", topic, "--key-separator", " ", stdin=batch)
            self.assertEqual((appended["records"], appended["batches"]), (2, 1))
            self.append_bystanders()
        self.move_to_kept_files()
        for text in "superseded-1", "superseded-2", "live-1":
            self.expect_in_kept_files(secret(text))

        self.run_("trim", "--topic", "superseded", "--before", 2, "--yes")
        self.append("superseded", ["new"], "--key", "b")
        self.kill_leader()
        self.run_("trim", "--topic", "superseded", "--before", 2, "--erase", "--yes", *PATIENT)
        self.assertEqual(self.find("SECRET-superseded"), [])
        self.run_("trim", "--topic", "live", "--before", 2, "--erase", "--yes", *PATIENT)
        self.assertEqual(self.find(secret("live-1")), [])
        for name in self.cluster.names:
            self.assertEqual(self.read_values("superseded", "--member", name), ["new"], name)
            self.assertEqual(self.read_values("live", "--member", name), [secret("live-2")], name)
        self.check_end()


class FullDisks(CleaningCase):
    def check_appends_resume_after(self, *command):
        """Fills the disks with the topic `big`, in many small archives that also have bystanders."""
        def fill_last_disk():
            """Returns True if all disks are full. Two full ones stop the appends, and the members' segments can differ
            in size, so the third disk may need help."""
            with_space = [name for name in cluster.names if "disk_full" not in cluster.alarms(name)]
            if len(with_space) == 1:
                cluster.fill(with_space[0], leave=11 * MIB)
            return not with_space

        def append_until_full():
            noise = "".join(self.make_noise(256 * KIB) + "\n" for _ in range(8))
            if self.run_("append", "-q", "--topic", "big", "--timeout", "2s", stdin=noise, check=False).returncode != 0:
                return fill_last_disk()
            record = f"plain between {len(self.plain)}"
            done = self.run_("append", record, "--timeout", "2s", check=False)
            if done.returncode == 0:
                self.plain[int(done.stdout)] = record
            self.run_("snapshot", "take", "--timeout", "2s", check=False)
            return False

        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: cleaning of full disks ({mount_skip_reason()})")
        self.cluster = cluster = self.enterContext(SmallDisks(3, size_mib=44))
        for name in cluster.names:
            cluster.configure(name, "snapshot", clean_delay=SHORT_DELAY)
            cluster.signal(name, signal.SIGHUP)
        self.append_bystanders()
        until(append_until_full, "full disks")
        self.assertGreater(self.snapshot_bytes(), 16 * MIB)
        self.kill_leader()
        self.run_(*command, "--yes", *PATIENT)
        self.kill_leader()
        self.append_bystanders()
        until(lambda: self.snapshot_bytes() < 2 * MIB, "the release of the space")
        self.append("next", [self.make_noise(256 * KIB) for _ in range(32)])
        self.check_end()

    def test_appends_resume_after_a_deletion(self):
        self.check_appends_resume_after("topic", "delete", "big")

    @long_tier
    def test_appends_resume_after_a_trim(self):
        self.check_appends_resume_after("trim", "--topic", "big", "--before", "end")

    @long_tier
    def test_paused_installation_does_not_keep_deleted_files_on_its_source(self):
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: cleaning of full disks ({mount_skip_reason()})")
        self.cluster = cluster = self.enterContext(SmallDisks(3, size_mib=64))
        for name in cluster.names:  # The purge, which also ends such a transfer, comes after 72 times the delay.
            cluster.configure(name, "snapshot", clean_delay="2s", transfer_rate="1MiB")
            cluster.signal(name, signal.SIGHUP)
        self.set_rule("big", "--forever")
        self.run_("stop", "n3")
        self.append_bystanders()  # The later ones may get an archive of their own, which never becomes a kept file.
        self.append("big", [self.make_noise(MIB // 2) for _ in range(32)])
        self.append_bystanders()
        self.run_("snapshot", "take", "n1", "n2", *PATIENT)
        self.run_("start", "n3", "--wait", "none")
        until(lambda: data_files(cluster, "n3", "snapshot/*.zst.*.part"), "the start of the transfer")
        cluster.signal("n3", signal.SIGSTOP)
        self.run_("topic", "delete", "big", "--yes", *PATIENT)
        until(lambda: all(file.stat().st_size < MIB for name in ("n1", "n2")
                          for file in data_files(cluster, name, "snapshot/*.zst")), "the release of the space")
        cluster.signal("n3", signal.SIGCONT)
        self.check_end()

    @long_tier
    def test_rewrite_needs_only_the_room_for_its_result(self):
        if mount_skip_reason():
            self.skipTest(f"NOT TESTED: cleaning of full disks ({mount_skip_reason()})")
        self.cluster = cluster = self.enterContext(SmallDisks(1, size_mib=112))
        cluster.configure("n1", "snapshot", clean_delay=SHORT_DELAY)
        cluster.configure("n1", "log", disk_free_min="48MiB", disk_free_reserve="48MiB")  # far more than the segments
        self.run_("restart")
        live = ["x" * (MIB // 2)] * 16  # takes several steps to rewrite, but almost no space
        for value in live:  # No archive may be dead as a whole.
            self.append("live", [value])
            self.append("big", [self.make_noise(MIB // 2)])
        self.run_("snapshot", "take", *PATIENT)
        cluster.fill("n1", leave=MIB)
        until(lambda: "disk_full" in cluster.alarms("n1"), "a full disk")
        self.run_("topic", "delete", "big", "--yes", *PATIENT)
        until(lambda: self.snapshot_bytes() < MIB, "the release of the space")
        self.assertTrue(self.read_values("live") == live)


@long_tier
class LostFile(CleaningCase):
    def test_only_member_works_again_after_a_trim_past_a_lost_kept_file(self):
        def check_records():
            self.assertEqual(self.read_values("orders"), ["kept", "archived"])
            self.check_bystanders()

        def check_new_cluster(name):
            self.cluster.dir = self.cluster.work / name
            self.run_("start")
            check_records()
            self.run_("verify", "--deep", *PATIENT)
            self.run_("stop")

        self.start(1, SHORT_DELAY)
        self.append("orders", ["lost 1", "lost 2"])
        self.run_("snapshot", "take")
        self.append("orders", ["kept"])
        self.append("customer", [secret("customer")])
        self.append_bystanders()
        self.append("ballast", ["x" * (MIB // 2)] * 66)  # Files are not merged beyond 32 MiB.
        self.move_to_kept_files()
        self.append("orders", ["archived"])
        self.append_bystanders()
        self.run_("snapshot", "take")
        lost = self.kept_files("n1")[0]
        self.assertEqual(self.find("lost 1"), [str(lost.relative_to(self.cluster.dir))])
        self.expect_in_kept_files(secret("customer"))
        lost.unlink()
        self.assertNotEqual(self.run_("verify", "--deep", check=False).returncode, 0)

        self.run_("trim", "--topic", "orders", "--before", 3, "--yes", *PATIENT)
        self.assertEqual(self.read_values("orders"), ["kept", "archived"])
        self.run_("trim", "--before", 3, "--yes", *PATIENT)  # The file might also have had records without a topic.
        until(lambda: lost not in self.kept_files("n1"), "a manifest without the lost file")
        self.run_("snapshot", "save", "../backup.tar", *PATIENT)
        self.run_("topic", "delete", "customer", "ballast", "--erase", "--yes", *PATIENT)
        self.assertEqual(self.find("SECRET"), [])
        check_records()
        until(lambda: not self.cluster.status()["members"][0]["alarms"], "the end of the alarms")

        self.cluster.kill("n1")
        self.run_("recover", "--force-new-cluster", "n1/data", "--into", "../recovered", "--yes")
        check_new_cluster("recovered")
        self.run_("snapshot", "restore", "../backup.tar", "../restored")
        check_new_cluster("restored")


@long_tier
class LostEntries(CleaningCase):
    def test_idle_cluster_takes_the_snapshot_that_replaces_a_cleaned_hole(self):
        self.start(3, "1s")  # The segments stay for 72 times the delay.
        self.set_rule("table", "--compact")
        self.append("table", ["superseded value"], "--key", "key")
        self.append("table", ["live value"], "--key", "key")
        self.run_("snapshot", "take", *PATIENT)
        until(lambda: all(self.kept_files(name) for name in self.cluster.names), "a round of cleaning")
        for name in "n2", "n3":  # New members get the kept files instead of the entries.
            self.cluster.kill(name)
            shutil.rmtree(self.cluster.dir / name / "data")
            self.run_("member", "replace", name, "--local", "--yes", *PATIENT)
        self.append_bystanders()
        self.run_("wait", "caught-up", "n1", *PATIENT)
        self.run_("stop", "n1")
        [segment] = [file for file in data_files(self.cluster, "n1", "wal/*.wal") if b"superseded" in file.read_bytes()]
        segment.write_bytes(segment.read_bytes().replace(b"superseded", b"overwrote!"))
        self.run_("start", "n1", "--wait", "none")
        until(lambda: "snapshot_installed" in (self.cluster.dir / "n1/raftd.log").read_text(), "the rescue")
        self.run_("wait", "healthy", *PATIENT)
        self.assertEqual(self.read_values("table", "--member", "n1"), ["live value"])
        self.check_bystanders()


if __name__ == "__main__":
    enter_own_mounts()
    main()
