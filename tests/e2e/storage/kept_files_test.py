"""Tests that the records which only kept files have survive backups, restores, recoveries, corruption and the
replacement of a member."""

import json
import re
import shutil
import signal
import unittest

from tests.e2e.storage.erasure_test import erase_briefly, search
from tests.harness.cluster import Cluster, main, until
from tests.harness.corruption import archives, data_files, flip
from tests.harness.helpers import document
from tests.harness.tiers import long_tier

AUDIT = [f"audit {n}" for n in range(1, 7)]
PATIENT = ("--timeout", "50s")
AGE_LIMIT = ("--age", "7d")


def kept_files(cluster, name):
    """Returns the files that the member lists as kept. Their names have the same form as those of archives."""
    hashes = listed(cluster, name)
    return [path for path in data_files(cluster, name, "snapshot/*.zst") if path.stem.split("-")[2] in hashes]


def listed(cluster, name):
    return [file["hash"][:32] for file in document(cluster, "snapshot", "list", name)["kept_files"]]


def alarms_of(cluster):
    return cluster.status()["members"][0]["alarms"]


def is_blocked(cluster):
    return any(alarm.startswith("cleaning_blocked") for alarm in alarms_of(cluster))


def read_audit(cluster, *flags):
    return cluster.run("tail", "--topic", "audit", "--from", "first", *flags).stdout.splitlines()


def trim_past_audit(cluster, rule=AGE_LIMIT):
    """Leaves only LSN 8 in the log."""
    cluster.run("retention", "set", "--topic", "audit", *rule)
    cluster.run("append", "--topic", "audit", "--batch", 1, *AUDIT[:3])
    cluster.run("append", "--topic", "debug", "noise")
    cluster.run("append", "--topic", "audit", "--batch", 1, *AUDIT[3:])
    cluster.run("snapshot", "take")
    cluster.run("append", "last")
    cluster.run("trim", "--before", 8, "--yes")


def keep_audit(cluster, rule=AGE_LIMIT):
    """Returns when the records of `audit` are only in a kept file."""
    trim_past_audit(cluster, rule)
    cluster.run("trim", "--erase", *PATIENT)
    cluster.run("snapshot", "take")
    for name in cluster.names:
        shown = document(cluster, "snapshot", "list", name)
        assert len(shown["kept_files"]) == 1 and shown["first_lsn"] == 8, shown


def start_restored(cluster, source, name, *flags):
    """Restores `source` in the cluster's parent directory, switches to the new cluster and returns the output."""
    cluster.run("stop")
    created = document(cluster, "snapshot", "restore", source, "../" + name, *flags)
    cluster.dir = cluster.work / name
    cluster.run("start")
    return created


class KeptFiles(unittest.TestCase):
    def test_restore_has_the_kept_records_and_pauses_the_rules(self):
        with Cluster(1) as cluster:
            keep_audit(cluster)
            self.assertRegex(cluster.run("status", check=False).stdout, r"up, up to \d+ records")
            self.assertIn("including 1 kept file", cluster.run("snapshot", "save", "../backup.tar").stdout)
            files = document(cluster, "snapshot", "verify", "../backup.tar")["files"]
            self.assertEqual((files[0]["kept_files"], files[1]["kept"], files[1]["records"]), (1, True, None))
            created = start_restored(cluster, "../backup.tar", "new")
            self.assertEqual(read_audit(cluster), AUDIT)
            self.assertTrue(document(cluster, "retention", "show")["expiry_paused"])
            self.assertIn("the rules delete nothing", cluster.run("trim", "--erase").stderr)
            cluster.run(*created["resume_rules"].split()[1:], "--yes")
            self.assertFalse(document(cluster, "retention", "show")["expiry_paused"])

    def test_paused_rules_are_noted_while_they_have_a_limit(self):
        def is_noted(*command):
            done = cluster.run(*command, check=False)
            return "retention set --resume" in done.stdout + done.stderr

        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "audit", *AGE_LIMIT)
            cluster.run("append", "--topic", "audit", "a")
            cluster.run("snapshot", "save", "../backup.tar")
            self.assertFalse(is_noted("status"))
            start_restored(cluster, "../backup.tar", "new")
            for command in ["status"], ["why"], ["doctor"], ["topic", "describe", "audit"]:
                until(lambda: is_noted(*command), f"the note of {command}")
            cluster.run("retention", "set", "--topic", "audit", "--forever", "--yes")
            self.assertFalse(is_noted("status"))
            cluster.run("retention", "set", "--topic", "audit", *AGE_LIMIT, "--yes")
            self.assertTrue(is_noted("status"))
            cluster.run("retention", "set", "--resume", "--yes")
            self.assertFalse(is_noted("status") or is_noted("topic", "describe", "audit"))

    @long_tier
    def test_erasure_fails_while_paused_rules_keep_a_value(self):
        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "users", "--compact")
            cluster.run("append", "--topic", "users", "--key", "17", "SECRET")
            cluster.run("append", "--topic", "gone", "x")
            cluster.run("snapshot", "save", "../backup.tar")
            start_restored(cluster, "../backup.tar", "new")
            cluster.run("append", "--topic", "users", "--key", "17", "--tombstone")
            refused = cluster.run("trim", "--erase", "-q", "-o", "json", *PATIENT, check=7)
            self.assertIn('"erased":false,"obstacles":[{"kind":"paused_rules","subject":"users"', refused.stdout)
            cluster.run("topic", "delete", "gone", "--erase", "--yes", *PATIENT)
            self.assertNotEqual(search(cluster, "n1", "SECRET"), [])
            cluster.run("retention", "set", "--resume", "--yes")
            cluster.run("trim", "--erase", *PATIENT)
            self.assertEqual(search(cluster, "n1", "SECRET"), [])

    def test_deletion_names_its_deadline_and_its_cost_while_the_rules_are_paused(self):
        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "audit", *AGE_LIMIT)
            cluster.run("append", "--topic", "gone", "noise")
            cluster.run("snapshot", "save", "../backup.tar")
            start_restored(cluster, "../backup.tar", "new")
            for line in "trim --topic gone --before 2 --dry-run", "topic delete gone --yes":
                done = cluster.run(*line.split())
                self.assertIn("later backups may be unable to restore a point", done.stderr)
            self.assertIn("leave the disks within a day", done.stdout)
            self.assertNotEqual(search(cluster, "n1", "noise"), [])
            cluster.run("trim", "--erase", *PATIENT)
            self.assertEqual(search(cluster, "n1", "noise"), [])

    @long_tier
    def test_pause_spares_the_place_of_a_dropped_hold_until_a_deletion(self):
        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "audit", *AGE_LIMIT)
            cluster.run("cursor", "set", "reader", 1, "--hold")
            for topic in "earlier", "later", "audit":
                cluster.run("append", "--topic", topic, f"value of {topic}")
            cluster.run("topic", "delete", "earlier", "--yes")
            cluster.run("snapshot", "save", "../backup.tar")
            start_restored(cluster, "../backup.tar", "new", "--to", 3, "--yes")
            cluster.configure("n1", "snapshot", clean_delay="100ms")
            cluster.signal("n1", signal.SIGHUP)

            until(lambda: "retention_held rules=paused" in alarms_of(cluster), "the alarm")
            why = cluster.run("why", check=False)
            self.assertIn("may be keeping deleted records on disk because the rules", why.stdout + why.stderr)
            cluster.run("cursor", "set", "reader", 1, "--hold")
            cluster.run("cursor", "delete", "reader", "--yes")

            cluster.run("topic", "delete", "later", "--yes")
            until(lambda: not search(cluster, "n1", "value of later"), "the erasure")
            self.assertEqual(alarms_of(cluster), [])
            self.assertEqual(read_audit(cluster), ["value of audit"])

    def test_restore_to_a_point_before_a_rule_has_the_kept_records_and_names_the_losses(self):
        with Cluster(1) as cluster:
            records = [str(n) for n in range(101)]
            cluster.run("append", "--topic", "debug", "noise")
            cluster.run("append", "--topic", "gone", "noise")
            cluster.run("append", "--topic", "audit", *records[:100])
            cluster.run("snapshot", "take")
            point = document(cluster, "append", "--topic", "audit", records[100])["last_lsn"]
            cluster.run("retention", "set", "--topic", "audit", "--forever")
            cluster.run("topic", "delete", "gone", "--yes")
            cluster.run("trim", "--before", point, "--yes")
            cluster.run("snapshot", "save", "../backup.tar")
            refused = cluster.run("snapshot", "restore", "../backup.tar", "../new", "--to", point - 1, check=6)
            self.assertIn("restore an earlier backup", refused.stderr)
            created = start_restored(cluster, "../backup.tar", "new", "--to", point, "--yes")
            self.assertEqual(read_audit(cluster), records)
            self.assertEqual(created["incomplete_topics"], [{"name": "debug"}])
            self.assertEqual(created["deleted_topics"], [{"name": "gone"}])

    def test_restore_names_a_topic_that_was_trimmed_after_the_point(self):
        with Cluster(1) as cluster:
            keep_audit(cluster)
            cluster.run("snapshot", "save", "../before.tar")
            cluster.run("trim", "--topic", "audit", "--before", 3, "--erase", "--yes", *PATIENT)
            cluster.run("snapshot", "save", "--into", "../backup")
            old = listed(cluster, "n1")
            cluster.run("trim", "--topic", "audit", "--before", 5, "--erase", "--yes", *PATIENT)
            self.assertNotEqual(listed(cluster, "n1"), old)
            cluster.run("snapshot", "save", "--into", "../backup")
            saved = {path.stem.split("-")[2] for path in (cluster.work / "backup").glob("*.zst")}
            self.assertEqual(saved & {*old, *listed(cluster, "n1")}, set(listed(cluster, "n1")))
            refused = cluster.run("snapshot", "restore", "../backup", "../partial", "--to", 8, check=False)
            self.assertIn("2 topics may lack old records that were removed after the restore point: audit, debug",
                          refused.stderr)
            self.assertFalse(refused.returncode == 0 or (cluster.work / "partial").exists())
            created = start_restored(cluster, "../backup", "partial", "--to", 8, "--yes")
            self.assertEqual(created["incomplete_topics"], [{"name": "audit"}, {"name": "debug"}])
            self.assertEqual(read_audit(cluster), AUDIT[4:])
            created = start_restored(cluster, "../before.tar", "complete", "--to", 8, "--yes")
            self.assertEqual((created["incomplete_topics"], read_audit(cluster)), ([{"name": "debug"}], AUDIT))

    def test_recovered_member_finishes_the_round_that_its_log_commits(self):
        with Cluster(1) as cluster:
            obstacle = cluster.dir / "n1/data/snapshot/kept.tmp"
            (obstacle / "file").mkdir(parents=True)  # makes cleaning fail
            trim_past_audit(cluster)
            self.assertEqual(erase_briefly(cluster).returncode, 4)
            until(lambda: is_blocked(cluster), "the alarm")
            self.assertEqual(listed(cluster, "n1"), [])
            cluster.kill("n1")
            created = document(cluster, "recover", "--force-new-cluster", "n1/data", "--into", "../new", "--yes")
            self.assertEqual(created["resume_rules"], "raftctl retention set --resume")
            cluster.dir = cluster.work / "new"
            cluster.run("start")
            until(lambda: len(listed(cluster, "n1")) == 1, "the kept file")
            self.assertEqual(read_audit(cluster), AUDIT)
            self.assertTrue(document(cluster, "retention", "show")["expiry_paused"])
            cluster.run("stop")
            self.assertIn("1 kept file", cluster.run("fsck", "n1").stdout)

    def test_member_that_missed_the_snapshot_of_a_plan_can_erase(self):
        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "audit", "--forever")
            obstacle = cluster.dir / "n1/data/snapshot/archive.tmp"
            (obstacle / "file").mkdir(parents=True)  # makes snapshots fail

            def append_and_end_archive(record):
                cluster.run("append", "--topic", "audit", record)
                self.assertNotEqual(cluster.run("snapshot", "take", "--timeout", "1s", check=False).returncode, 0)

            append_and_end_archive(AUDIT[0])
            cluster.run("trim", "--before", 2, "--yes")
            self.assertEqual(erase_briefly(cluster).returncode, 4)
            for record in AUDIT[1:5]:  # more archives than a member would otherwise replay at startup
                append_and_end_archive(record)
            cluster.run("append", "--topic", "audit", AUDIT[5])
            cluster.run("stop")
            shutil.rmtree(obstacle)
            cluster.run("start")
            cluster.run("trim", "--erase", "--timeout", "30s")
            self.assertEqual((len(listed(cluster, "n1")), read_audit(cluster)), (1, AUDIT))

    def test_hint_for_a_lost_file_unblocks_cleaning(self):
        def count_attempts():
            return (cluster.dir / "n1/raftd.log").read_text().count(" cleaning_blocked round=")

        def read_hint():
            return re.findall(r"cleaning_blocked .*hint=(.*)", (cluster.dir / "n1/raftd.log").read_text())[-1]

        with Cluster(1) as cluster:
            cluster.configure("n1", "snapshot", clean_delay="100ms")
            cluster.signal("n1", signal.SIGHUP)
            cluster.run("append", "--topic", "around", "before")
            cluster.run("snapshot", "take")
            cluster.run("append", "--topic", "audit", *AUDIT[:2])
            cluster.run("append", "--topic", "debug", "noise")
            cluster.run("append", "without a topic")
            cluster.run("snapshot", "take")
            cluster.run("append", "--topic", "audit", *AUDIT[2:])
            cluster.run("append", "--topic", "around", "first after", "second after")
            cluster.run("append", "last")
            cluster.run("snapshot", "take")
            lost = archives(cluster, "n1")[1]
            lost.unlink()
            for topic in "audit", "around":
                cluster.run("retention", "set", "--topic", topic, "--forever")
            cluster.run("topic", "delete", "debug", "--yes")
            until(lambda: is_blocked(cluster), "the alarm")
            self.assertIn("raftctl logs n1", cluster.run("why", check=False).stderr)

            hint = read_hint()
            self.assertIn(lost.name, hint)
            cluster.run(*re.search(r"raftctl (trim --before \d+)", hint)[1].split(), "--yes")
            topics, command = re.search(r"TOPIC in \((.*)\), run raftctl (.* @\S+Z)", hint).groups()
            self.assertEqual(topics, "around, audit")
            for topic in topics.split(", "):
                cluster.run(*command.replace("TOPIC", topic).split(), "--yes")

            first = {topic: document(cluster, "topic", "describe", topic)["first_position"]
                     for topic in ("around", "audit")}
            self.assertEqual(first, {"around": 2, "audit": 3})

            # A floor lies just after the last trimmed record, which can be before the end of the file.
            attempts = count_attempts()
            until(lambda: count_attempts() > attempts, "the next attempt")
            self.assertIn("trim one more record", read_hint())
            for topic in re.search(r"TOPIC in \((.*)\)", read_hint())[1].split(", "):
                first[topic] += 1
                cluster.run("trim", "--topic", topic, "--before", first[topic], "--yes")
            remaining = AUDIT[first["audit"] - 1:]
            until(lambda: not cluster.status()["members"][0]["alarms"], "the end of the alarms")
            cluster.run("trim", "--erase", *PATIENT)
            self.assertEqual(read_audit(cluster), remaining)
            self.assertEqual(cluster.run("tail", "--from", "first").stdout.splitlines(),
                             [*remaining, "second after", "last"])
            cluster.run("verify", "--deep")

    def test_copy_of_a_lost_file_from_a_backup_unblocks_cleaning(self):
        with Cluster(1) as cluster:
            trim_past_audit(cluster)
            [lost] = until(lambda: kept_files(cluster, "n1"), "the round of cleaning that the trim causes")
            cluster.run("snapshot", "save", "--into", "../backup")
            lost.unlink()
            self.assertEqual(erase_briefly(cluster).returncode, 4)
            until(lambda: is_blocked(cluster), "the alarm")
            shutil.copy(cluster.work / "backup" / lost.name, lost)
            cluster.run("trim", "--erase", *PATIENT)
            self.assertEqual(read_audit(cluster), AUDIT)
            until(lambda: not cluster.status()["members"][0]["alarms"], "the end of the alarms")

    def test_members_repair_and_fetch_kept_files(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "log", scrub_rate="0")
            cluster.run("start")
            # With an age limit, the leader would search its kept file for expired records and find the damage first.
            keep_audit(cluster, rule=["--forever"])
            [corrupt], [deleted] = kept_files(cluster, "n2"), kept_files(cluster, "n3")
            intact = corrupt.read_bytes()
            flip(corrupt, 20)
            deleted.unlink()
            found = json.loads(cluster.run("verify", "--deep", "-o", "json", check=False).stdout)["differences"]
            self.assertEqual([(each["member"], each["file"]) for each in found],
                             [(name, "snapshot/" + corrupt.name) for name in ("n2", "n3")])
            until(lambda: deleted.exists() and corrupt.read_bytes() == deleted.read_bytes() == intact, "the repairs")
            cluster.run("stop", "n3")
            flip(deleted, 20)
            checked = cluster.run("fsck", "n3", check=False)
            self.assertEqual((checked.returncode, deleted.name in checked.stdout), (8, True))
            cluster.run("member", "replace", "n3", "--local", "--yes")
            until(lambda: listed(cluster, "n3"), "the snapshot of the new member")
            self.assertEqual(read_audit(cluster, "--member", "n3"), AUDIT)
            self.assertIn("1 kept file", cluster.run("verify", "--deep").stdout)


if __name__ == "__main__":
    main()
