"""Tests the commands for backups in S3 against a stub server. s3_follow_test.py uses a real one."""

import contextlib
import datetime
import json
import os
import re
import shutil
import struct
import unittest
import unittest.mock

from tests.harness import release, wire
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, Cluster, main, raftctl, until
from tests.harness.corruption import archives, flip, small_log
from tests.harness.s3_server import StubServer
from tests.harness.saver import (LOCATION, Saver, append, cursors, document, erase_all, periods, start_restored,
                                 wait_for_uptime)
from tests.harness.tiers import fast_tier, long_tier

MARKER = "demo/unverified-gap"


def save(cluster, *flags, **options):
    return cluster.run("snapshot", "save", "--into", LOCATION, *flags, **options)


@contextlib.contextmanager
def created_by_previous_release(nodes, **options):
    """Yields a stopped cluster at the feature level of the previous release, whose history has no number."""
    release.PREVIOUS.build()
    with contextlib.ExitStack() as stack:
        with unittest.mock.patch.dict(ENVIRONMENT, PATH=f"{release.PREVIOUS.programs}:{os.environ['PATH']}"):
            cluster = stack.enter_context(Cluster(nodes, start=False, gateways=0, **options))
        yield cluster


def create_again(cluster):
    """Replaces the cluster with an empty one that has the same ID and genesis."""
    cluster.run("stop")
    shutil.rmtree(cluster.dir / "n1/data")
    shutil.copytree(cluster.work / "empty", cluster.dir / "n1/data")
    cluster.run("start")


def wait_for_problem(cluster, text):
    """Waits until the status has a problem of the backup that contains `text`, and returns the backup's status."""
    def find_problem():
        backup = cluster.status().get("backup", {})
        return text in (backup.get("problem") or "") and backup
    return until(find_problem, f"the problem `{text}`")


def wait_until_working(cluster, lsn):
    expected = {"lsn": lsn, "problem": None}
    until(lambda: expected.items() <= cluster.status().get("backup", {}).items(), "the backup works")
    cluster.run("status", "--check")


class Commands(unittest.TestCase):
    def setUp(self):
        self.server = self.enterContext(StubServer())
        self.enterContext(self.server.configured())

    @fast_tier
    def test_save_uploads_only_new_archives_and_restore_has_all_records(self):
        with Cluster(1, gateways=0) as cluster:
            self.assertIn("the log is empty", cluster.run("snapshot", "save", "--into", LOCATION, check=6).stderr)
            self.assertIn("does not contain", cluster.run("snapshot", "inspect", LOCATION, check=6).stderr)
            for archives, record in enumerate("ab", 1):
                append(cluster, record)
                saved = document(cluster, "snapshot", "save", "--into", LOCATION)
                self.assertEqual((saved["archives"], saved["fetched_archives"]), (archives, 1))
                self.assertEqual((saved["checked_bytes"], saved["damage"]), (saved["total_bytes"], []))
            self.assertRegex(cluster.run("snapshot", "verify", LOCATION).stdout,
                             r"(?s)demo  good\n.*2 snapshots.*restorable  LSN 1 to 2, ")
            planned = cluster.run("snapshot", "restore", LOCATION, "../new", "--dry-run")
            self.assertIn("would end at LSN 2,", planned.stdout)
            self.assertEqual(start_restored(cluster), {1: "a", 2: "b"})

            before = dict(self.server.objects)
            refused = save(cluster, "--keep", "1s", check=7)
            self.assertRegex(refused.stderr, "another cluster.*\nhint: .*prefix")
            self.assertEqual(self.server.objects, before)

    def test_sigterm_uploads_the_rest_and_corruption_names_the_newest_point(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            for record in "bc":
                with Saver(cluster) as saver:
                    saver.wait_for(1)
                    cluster.run("cursor", "set", record, 1)
                    lsn = append(cluster, record)
                    self.assertEqual(saver.stop(), lsn)
            self.assertEqual(document(cluster, "snapshot", "verify", LOCATION)["files"][0]["lsn"], 3)

            self.server.corrupt(newest := max(self.server.list("demo/log/")))
            [found] = document(cluster, "snapshot", "verify", LOCATION, check=8)["files"]
            self.assertEqual((found["ok"], found["periods"][-1]["last_lsn"]), (False, 2))
            refused = cluster.run("snapshot", "restore", LOCATION, "../new", check=8).stderr
            for message in found["error"], refused:
                self.assertIn(f"{newest} is missing or corrupt; the newest restorable point is LSN 2", message)
            self.assertEqual(os.listdir(cluster.work), ["demo"])
            self.assertEqual(start_restored(cluster, *re.search(r"(--to) (\S+),", refused).groups()), {1: "a", 2: "b"})
            self.assertEqual(cursors(cluster)["b"], 1)

    @long_tier
    def test_saver_outlasts_errors_from_its_start_and_exits_only_for_a_wrong_setting(self):
        with Cluster(1, start=False, gateways=0) as cluster, Saver(cluster, "--keep", "1s") as saver:
            until(lambda: "retrying" in saver.errors(), "the warning")
            self.server.refusal = 404, ""
            cluster.run("start")
            append(cluster, "a")
            for status, code in (404, ""), (307, self.server.secret), (403, "RequestTimeTooSkewed"):
                self.server.refusal = status, code
                wait_for_problem(cluster, f"status {status} {code.replace(self.server.secret, '***')}".strip())
            self.assertNotIn(self.server.secret, saver.errors() + cluster.run("status").stdout)
            self.server.refusal = 404, "NoSuchBucket"
            self.assertIn("create the bucket", save(cluster, check=2).stderr)
            self.assertIn("no member is named", save(cluster, "--follow", "--member", "n9", check=6).stderr)
            self.server.refusal = None
            wait_until_working(cluster, 1)

    @long_tier
    def test_refused_snapshots_and_deletions_are_reported_while_the_log_continues(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            save(cluster)
            with Saver(cluster, "--keep", "1s") as saver:
                saver.wait_for(1)
                self.server.on_request = lambda method, key: method == "PUT" and "/files/" in key and (413, b"")
                append(cluster, "b")
                cluster.run("snapshot", "take")
                wait_for_problem(cluster, "status 413")
                self.assertRegex(cluster.run("status", "--check", check=10).stdout, "backup: FAILING.*status 413")
                self.assertIn("status 413", cluster.run("status", "--check", "-q", check=10).stderr)
                self.assertIn("status 413", cluster.run("why", check=10).stdout)
                self.assertIn('raftd_backup_failing{cluster="demo"} 1', cluster.run("debug", "metrics").stdout)
                self.server.on_request = lambda method, _key: method == "DELETE" and (403, b"")
                saver.wait_for(append(cluster, "c"))
                wait_for_problem(cluster, "DELETE")
                self.server.on_request = lambda *_: None
                wait_until_working(cluster, 3)

    @long_tier
    def test_ignored_deletions_are_not_counted(self):
        def save_until_deletion():
            done = save(cluster, "--keep", "1s", "-o", "json", check=False)
            return any(method == "DELETE" for method, _ in self.server.requests) and done

        with Cluster(1, gateways=0) as cluster:
            for record in "ab":
                append(cluster, record)
                save(cluster)
            self.server.on_request = lambda method, _key: method == "DELETE" and (200, b"")
            self.server.requests.clear()
            done = until(save_until_deletion, "a deletion")
            self.assertEqual(json.loads(done.stdout)["deleted_objects"], 0)
            self.assertEqual(done.returncode, 7)
            self.assertIn("still has expired objects", done.stderr)

    @long_tier
    def test_proxy_that_accepts_everything_is_no_backup(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster) as saver:
                saver.wait_for(1)
                self.server.on_request = lambda *_: (200, b"<html>Welcome</html>")
                append(cluster, "b")
                self.assertEqual(wait_for_problem(cluster, "returns other content")["lsn"], 1)
                cluster.run("status", "--check", check=10)
                self.server.on_request = lambda *_: None
                wait_until_working(cluster, 2)

    @long_tier
    def test_clusters_that_start_on_one_prefix_together_report_no_backup(self):
        def add_other_backup(method, _key):
            if method == "PUT":
                self.server.objects |= other

        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            save(cluster)
            start_restored(cluster)
            other, self.server.objects, self.server.on_request = self.server.objects, {}, add_other_backup
            with Saver(cluster, "--keep", "1s") as saver:
                self.assertIsNone(wait_for_problem(cluster, "another cluster")["lsn"])
                methods = []
                self.server.on_request = lambda method, _key: methods.append(method)
                append(cluster, "b")
                until(lambda: methods, "the next attempt")
                self.assertNotIn("restorable", cluster.run("status", "--check", check=10).stdout)
                self.assertEqual((saver.stop(), set(methods)), (0, {"GET"}))

    def test_keep_spares_the_only_good_backup(self):
        with Cluster(1, gateways=0) as cluster:
            for record in "ab":
                append(cluster, record)
                before = set(self.server.objects)
                save(cluster)
            [state] = [key for key in self.server.objects.keys() - before if "/state-" in key]
            self.server.corrupt(state)
            self.server.is_full = True  # The saver cannot repair the object.
            with Saver(cluster, "--keep", "1s") as saver:
                self.assertIsNone(wait_for_problem(cluster, "QuotaExceeded")["lsn"])
                self.assertIn(f"{state} is missing or corrupt", saver.errors())
                self.assertLessEqual(before, self.server.objects.keys())
                self.server.is_full = False
                until(lambda: not before <= self.server.objects.keys(), "the expiry after the repair")
                saver.stop()
            self.assertEqual(start_restored(cluster), {1: "a", 2: "b"})

    @long_tier
    def test_single_saves_find_and_repair_corruption_anywhere_in_a_large_backup(self):
        with Cluster(1, gateways=0) as cluster:
            for _ in range(5):
                cluster.run("append", stdin="".join(os.urandom(100_000).hex() + "\n" for _ in range(200)))
                save(cluster)
            self.assertRegex(save(cluster).stdout, "checked .* of the backup's .*; the next save continues the check")
            parts = sorted(key for key, size in self.server.list("demo/files/").items() if size > 2**20)
            for key in parts[0], parts[len(parts) // 2], parts[-1]:
                self.server.corrupt(key)
                self.assertIn(f"{key} is missing or corrupt", save(cluster).stderr + save(cluster).stderr)
            cluster.run("snapshot", "verify", LOCATION)

    @long_tier
    def test_single_save_warns_of_an_older_point_that_it_cannot_repair(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            save(cluster)
            [key] = self.server.list("demo/files/state-")
            append(cluster, "b")
            save(cluster)
            self.server.corrupt(key)
            self.assertRegex(save(cluster).stderr, f"older points may be lost: .*{key} is missing or corrupt")
            saved = document(cluster, "snapshot", "save", "--into", LOCATION)
            self.assertEqual(len(saved["damage"]), 1)
            self.assertEqual(saved["checked_bytes"], sum(self.server.list("demo/").values()))

    @long_tier
    def test_single_save_warns_of_a_deleted_object_that_it_uploads_again(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            save(cluster)
            [key] = self.server.list("demo/files/1-")
            self.server.delete(key)
            self.assertIn(f"{key} is missing or corrupt; saving again", save(cluster).stderr)
            cluster.run("snapshot", "verify", LOCATION)

    @long_tier
    def test_cold_archive_is_not_restorable_until_a_save_replaces_it(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            self.assertIn("checked all ", save(cluster).stdout)
            [key] = self.server.list("demo/files/1-")
            self.server.paginate = lambda listed: [[
                entry.replace("<Size>", "<StorageClass>GLACIER</StorageClass><Size>") if key in entry else entry
                for entry in listed]]
            cause = f"{key} is in the storage class GLACIER"
            for words in ("verify", LOCATION), ("inspect", LOCATION), ("restore", LOCATION, "../new", "--dry-run"):
                self.assertIn(cause, cluster.run("snapshot", *words, check=8).stderr)
            self.assertIn(cause, save(cluster, check=8).stderr)  # The listing does not change with the upload.
            with Saver(cluster):
                self.assertIsNone(wait_for_problem(cluster, cause)["lsn"])
                self.server.paginate = lambda listed: [listed]
                wait_until_working(cluster, 1)

    @long_tier
    def test_unsorted_pages_hide_no_object(self):
        self.server.paginate = lambda listed: [[each] for each in reversed(listed)] or [[]]
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            for record in "bcd":
                with Saver(cluster) as saver:
                    saver.wait_for(1)
                    append(cluster, record)
                    saver.stop()
            cluster.run("snapshot", "verify", LOCATION)
            self.assertEqual(start_restored(cluster), dict(enumerate("abcd", 1)))

    @long_tier
    def test_verify_only_warns_of_a_log_object_that_the_saver_has_replaced(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            save(cluster)
            for record in "bc":
                with Saver(cluster) as saver:
                    saver.wait_for(append(cluster, record))
            self.server.corrupt(corrupt := min(self.server.list("demo/log/")))
            self.assertIn(corrupt, cluster.run("snapshot", "verify", LOCATION, check=8).stderr)
            with Saver(cluster) as saver:
                saver.wait_for(3)
            self.assertIn(corrupt, cluster.run("snapshot", "verify", LOCATION).stderr)
            self.assertEqual(start_restored(cluster), dict(enumerate("abc", 1)))

    @long_tier
    def test_restore_after_an_erasure_suggests_only_a_point_that_exists(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a", "b")
            erase_all(cluster)
            save(cluster)
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            for source in LOCATION, "../backup.tar", "n1/data":
                refused = cluster.run("snapshot", "restore", source, "../new", "--to", 1, "--dry-run", check=6).stderr
                self.assertIn("omit --to for the newest point", refused, source)
                cluster.run("snapshot", "restore", source, "../new", "--dry-run")

    @long_tier
    def test_running_saver_deletes_what_expires_after_its_start(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            cluster.run("snapshot", "save", "--into", LOCATION)
            [first] = self.server.list("demo/snapshots/")
            with Saver(cluster, "--keep", "1s") as saver:
                saver.wait_for(1)
                append(cluster, "b")
                cluster.run("snapshot", "take")
                until(lambda: first not in self.server.objects, "the expiry")

    @long_tier
    def test_keep_frees_space_in_a_full_bucket(self):
        with Cluster(1, gateways=0) as cluster:
            for record in "ab":
                append(cluster, record)
                cluster.run("snapshot", "save", "--into", LOCATION)
            first = min(self.server.list("demo/snapshots/"))
            append(cluster, "c")
            self.server.is_full = True
            with Saver(cluster, "--keep", "1s"):
                until(lambda: first not in self.server.objects, "the expiry")
            cluster.run("snapshot", "verify", LOCATION)

    @long_tier
    def test_verify_skips_a_snapshot_that_expires_after_the_listing(self):
        class ListedEarlier(dict):
            def items(self):
                return listed.items()

        with Cluster(1, gateways=0) as cluster:
            for record in "ab":
                append(cluster, record)
                cluster.run("snapshot", "save", "--into", LOCATION)
            listed = dict(self.server.objects)
            until(lambda: document(cluster, "snapshot", "save", "--into", LOCATION, "--keep", "1s")["deleted_objects"],
                  "the expiry")
            self.server.objects = ListedEarlier(self.server.objects)
            cluster.run("snapshot", "verify", LOCATION)

    @long_tier
    def test_restore_tells_expiry_from_corruption(self):
        def expire(method, key):
            if method == "GET" and key.startswith("demo/snapshots/"):
                self.server.objects = expired

        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            save(cluster)
            listed = dict(self.server.objects)
            append(cluster, "b")
            until(lambda: save(cluster, "--keep", "1s") and not listed.keys() <= self.server.objects.keys(), "expiry")
            expired, self.server.objects, self.server.on_request = self.server.objects, listed, expire
            refused = cluster.run("snapshot", "restore", LOCATION, "../new", check=4).stderr
            self.assertIn("has expired since this command started", refused)
            self.assertEqual(start_restored(cluster), {1: "a", 2: "b"})

    @long_tier
    def test_keep_spares_the_backup_of_a_cluster_that_was_created_again(self):
        with created_by_previous_release(1) as cluster:
            shutil.copytree(cluster.dir / "n1/data", cluster.work / "empty")
            cluster.run("start")
            append(cluster, "old")
            save(cluster)
            old = set(self.server.objects)
            create_again(cluster)
            append(cluster, *"abcdefgh")
            erase_all(cluster)
            append(cluster, "new")
            with Saver(cluster, "--keep", "1s") as saver:
                saver.wait_for(9)
                self.assertIn(MARKER, saver.errors())
                wait_for_problem(cluster, MARKER)
                cluster.run("status", "--check", check=10)
            # These saves see no gap, so they fail only once there is something to delete.
            until(lambda: MARKER in save(cluster, "--keep", "1s", check=False).stderr, "the expiry is due")
            self.assertIn("the backup was saved, but", save(cluster, "--keep", "1s", check=7).stderr)
            self.assertLessEqual(old, self.server.objects.keys())
            for command in ("inspect", LOCATION), ("restore", LOCATION, "../new", "--dry-run"):
                self.assertIn(MARKER, cluster.run("snapshot", *command).stderr)
            self.assertEqual([period["last_lsn"] for period in periods(cluster)], [1, 9])

            self.server.delete(MARKER)
            self.assertEqual(save(cluster, "--keep", "1s").stderr, "")
            self.assertEqual([period["last_lsn"] for period in periods(cluster)], [9])

    @long_tier
    def test_single_save_marks_only_a_gap_during_which_all_members_restarted(self):
        with created_by_previous_release(2) as cluster:
            cluster.run("start")
            wait_for_uptime(cluster)
            append(cluster, "a")
            save(cluster)
            for restarted in ["n1"], ["n1", "n2"]:
                cluster.run("stop", *restarted)
                cluster.run("start")
                append(cluster, "b")
                erase_all(cluster)
                save(cluster)
                self.assertEqual(MARKER in self.server.objects, len(restarted) == 2)

    @long_tier
    def test_directory_keeps_the_backup_of_a_cluster_that_was_created_again(self):
        into_directory = "snapshot", "save", "--into", "../backup", "--keep", 0
        with created_by_previous_release(1) as cluster:
            shutil.copytree(cluster.dir / "n1/data", cluster.work / "empty")
            cluster.run("start")
            append(cluster, "old")
            cluster.run(*into_directory)
            create_again(cluster)
            wait_for_uptime(cluster)
            cluster.run("retention", "set", "--topic", "kept", "--forever")
            cluster.run("append", "--topic", "kept", "newer than the backup")
            append(cluster, *"abcdefgh")
            erase_all(cluster)
            kept = json.loads(cluster.run(*into_directory, "-o", "json", check=7).stdout)["previous"]
            self.assertRegex(kept, r"/before-\w+-unverified$")
            # That backup has erased records, so every save fails whose limit it exceeds.
            self.assertIn(kept, cluster.run(*into_directory, "-q", check=7).stderr)
            cluster.run(*into_directory[:-1], "1d")

            # A member that has kept running is evidence of the same history.
            cluster.run("topic", "delete", "kept", "--yes")
            append(cluster, "i")
            erase_all(cluster)
            cluster.run("append", "--topic", "kept", "as old as the backup")
            cluster.run(*into_directory, check=7)
            # So is an old record.
            cluster.run("stop")
            cluster.run("start")
            append(cluster, "j")
            erase_all(cluster)
            cluster.run(*into_directory, check=7)

            self.assertEqual([path.name for path in cluster.work.glob("backup/before-*")], [os.path.basename(kept)])
            self.assertEqual(document(cluster, "snapshot", "verify", kept)["files"][0]["lsn"], 1)
            cluster.run("snapshot", "restore", kept, "../old", "--nodes", 1)
            self.assertIn("is an earlier backup", cluster.run("snapshot", "save", "--into", kept, check=7).stderr)
            (cluster.dir / kept).rename(cluster.work / "moved")
            cluster.run(*into_directory)

    @long_tier
    def test_directory_gets_its_evidence_through_the_admin_socket(self):
        with created_by_previous_release(1, flags=["--tls"]) as cluster:
            cluster.run("start")
            wait_for_uptime(cluster)
            for _ in range(2):
                append(cluster, "a")
                erase_all(cluster)
                raftctl("snapshot", "save", "--into", "backup", "--endpoint", f"unix:{cluster.dir}/n1/data/admin.sock",
                        cwd=cluster.work)
            self.assertEqual(list(cluster.work.glob("backup/*-unverified")), [])

    @long_tier
    def test_history_with_fewer_records_is_refused_after_a_trim(self):
        with created_by_previous_release(1) as cluster:
            shutil.copytree(cluster.dir / "n1/data", cluster.work / "empty")
            cluster.run("start")
            cluster.run("append", stdin="old\n" * 100)
            for location in LOCATION, "../backup":
                cluster.run("snapshot", "save", "--into", location)
            create_again(cluster)
            append(cluster, *"abcdefghijklmnop")
            erase_all(cluster)
            for location in LOCATION, "../backup":
                self.assertIn("different history", cluster.run("snapshot", "save", "--into", location, check=7).stderr)

    @long_tier
    def test_sigterm_warns_if_a_trim_has_overtaken_the_saver(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster) as saver:
                saver.wait_for(1)
                saver.pause()
                append(cluster, "b")
                erase_all(cluster)
                append(cluster, "c")
                saver.process.terminate()
                saver.resume()
                self.assertEqual((saver.wait(), saver.lsn), (0, 1))
                self.assertIn("the newest entries may be missing from the backup", saver.errors())

    @long_tier
    def test_saver_retries_a_snapshot_that_a_repair_has_aborted(self):
        def repair_once(method, _key):
            if method == "PUT":
                self.server.on_request = lambda *_: None
                flip(archive := archives(cluster, "n1")[0], archive.stat().st_size // 3)
                cluster.run("verify", "--deep", check=False)
                until(lambda: "repaired" in (cluster.dir / "n1/raftd.log").read_text(), "the repair")

        with Cluster(2, start=False, gateways=0) as cluster:
            small_log(cluster)
            cluster.run("start")
            for record in range(24):  # The first upload then starts before the saver has requested all files.
                append(cluster, record)
                cluster.run("snapshot", "take")
            self.server.on_request = repair_once
            with Saver(cluster, "--member", "n1") as saver:
                saver.wait_for(24)
                self.assertIn("an archive was repaired during the backup; retrying", saver.errors())
            cluster.run("snapshot", "verify", LOCATION)

    @long_tier
    def test_saver_uploads_the_log_while_other_backups_occupy_the_member(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster, "--keep", "1s", "--timeout", "1h") as saver:
                saver.wait_for(1)
                begin_backup = wire.frame(40, 1, struct.pack("<I", 7) + bytes.fromhex("e20800"))
                for _ in range(4):
                    connection = self.enterContext(wire.handshake(("127.0.0.1", BASE_PORT + 100)))
                    connection.sendall(begin_backup)
                    wire.receive(connection)
                append(cluster, "b")
                cluster.run("snapshot", "take")
                until(lambda: "too many backups" in saver.errors(), "the saver postpones the snapshot")
                saver.wait_for(append(cluster, "c"))

    def test_commands_use_a_role_and_uploads_have_the_storage_options(self):
        def key_document(name):
            expiry = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(hours=1)
            return json.dumps({"Version": 1, "AccessKeyId": name, "SecretAccessKey": "hunter2", "Token": "hunter2",
                               "Expiration": expiry.isoformat()}).encode()

        def signers():
            return {re.search(r"Credential=(\w+)/", headers["authorization"])[1] for _, headers in self.server.requests}

        keyless = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}
        with Cluster(1, gateways=0) as cluster, StubServer(BASE_PORT + 291) as agent:
            append(cluster, "a")
            agent.requests.clear()
            self.server.requests.clear()
            agent.objects["role"] = key_document("CONTAINER")
            # The proxy does not exist. The bucket bypasses it because of no_proxy, which does not cover localhost.
            proxy, uri = f"http://127.0.0.1:{BASE_PORT + 292}", f"http://localhost:{agent.port}/backups/role"
            with self.server.configured(**keyless, http_proxy=proxy, AWS_CONTAINER_CREDENTIALS_FULL_URI=uri):
                save(cluster, "--sse", "aws:kms=alias/k", "--storage-class", "STANDARD_IA")
            self.assertEqual((signers(), len(agent.requests)), ({"CONTAINER"}, 1))
            self.assertEqual({(headers["x-amz-server-side-encryption"], headers["x-amz-storage-class"],
                               headers["x-amz-server-side-encryption-aws-kms-key-id"])
                              for method, headers in self.server.requests if method == "PUT"},
                             {("aws:kms", "STANDARD_IA", "alias/k")})

            self.server.requests.clear()
            key, config = self.server.dir / "key", self.server.dir / "config"
            key.write_bytes(key_document("PROCESS"))
            config.write_text(f"[default]\ncredential_process = cat {key} >&2; cat {key}")
            with self.server.configured(**keyless, AWS_CONFIG_FILE=str(config)):
                for arguments in ["verify", LOCATION], ["restore", LOCATION, "../new", "--dry-run"]:
                    done = cluster.run("snapshot", *arguments)
                    self.assertNotIn("hunter2", done.stdout + done.stderr)
            self.assertEqual(signers(), {"PROCESS"})

    def test_usage_errors(self):
        for command, message in [(f"save {LOCATION}", "needs --into"), ("save --into dir --follow", "needs an S3"),
                                 ("save file --keep 1d", "needs --into"), ("save --into https://host/b", "s3://BUCKET"),
                                 (f"save --into {LOCATION} --hold h", "requires --follow"),
                                 (f"save --into {LOCATION} --follow --hold h --hold-max 0", "expected a size"),
                                 ("save file --sse AES256", "need an S3"),
                                 ("save --into dir --storage-class STANDARD", "need an S3"),
                                 (f"save --into {LOCATION} --sse AES256=key", "expected AES256"),
                                 (f"save --into {LOCATION} --sse aws:kms=", "aws:kms[=KEY]"),
                                 (f"save --into {LOCATION} --storage-class GLACIER", "is not one of"),
                                 (f"restore file {LOCATION}", "local directory"),
                                 (f"verify file {LOCATION}", "only argument")]:
            self.assertIn(message, raftctl("snapshot", *command.split(), check=2).stderr, command)

    def test_credentials_in_a_location_are_never_printed(self):
        for command in ("snapshot save --into {}", "snapshot save file {}", "snapshot save --int={}", "snapshot {}",
                        "-o json snapshot restore file {}", "recover --force-new-cluster {}"):
            for location in "s3://key:sec/ret@bucket/prefix", "https://key:secret@host":
                done = raftctl(*command.format(location).split(), check=2)
                self.assertIn("must not contain credentials", done.stdout + done.stderr)
                self.assertNotIn("key:", done.stdout + done.stderr)
        self.assertIn("does not contain", raftctl("snapshot", "inspect", "s3://backups/a:b@c", check=6).stderr)


class Holds(unittest.TestCase):
    def setUp(self):
        self.server = self.enterContext(StubServer())
        self.enterContext(self.server.configured())
        self.cluster = self.enterContext(Cluster(1, gateways=0))
        append(self.cluster, "a", "b", "c")

    def test_saver_leaves_the_cursor_of_a_consumer_alone(self):
        self.cluster.run("cursor", "set", "reader", 1)
        with Saver(self.cluster, "--hold", "reader") as saver:
            saver.wait_for(3)
            self.assertEqual(cursors(self.cluster), {"reader": 1})
            wait_for_problem(self.cluster, "cursor reader exists without a hold")
            self.cluster.run("cursor", "delete", "reader", "--yes")
            until(lambda: cursors(self.cluster).get("reader", 0) >= 3, "the hold")

    @long_tier
    def test_saver_warns_only_if_it_takes_over_the_hold_of_another(self):
        self.cluster.run("cursor", "set", "backup", 1, "--hold")
        with Saver(self.cluster, "--hold", "backup") as saver:
            until(lambda: cursors(self.cluster)["backup"] >= 3, "the hold moves")
            self.assertIn("taking over cursor backup, which was at LSN 1", saver.errors())
            saver.wait_for(3)
        append(self.cluster, "d")
        with Saver(self.cluster, "--hold", "backup") as saver:
            saver.wait_for(4)
            self.assertEqual(saver.stop(), 4)
            self.assertNotIn("taking over", saver.errors())

    @long_tier
    def test_failing_saver_warns_if_its_hold_has_passed_it_or_is_gone(self):
        for change in (["set", "backup", "end", "--hold"], ["delete", "backup"]):
            self.server.is_full = False
            with Saver(self.cluster, "--hold", "backup") as saver:
                saved = append(self.cluster, "saved")
                saver.wait_for(saved)
                until(lambda: cursors(self.cluster).get("backup", 0) >= saved, "the hold")
                self.server.is_full = True
                append(self.cluster, "unsaved")

                def has_warned():
                    self.cluster.run("cursor", *change, "--yes", check=False)  # the saver may move its hold once more
                    return "no longer holds the records" in saver.errors()
                until(has_warned, "the warning")


@long_tier
class ReadOnlySaver(unittest.TestCase):
    def test_the_last_backup_ages_while_uploads_fail(self):
        with StubServer() as server, server.configured(), Cluster(1, flags=["--tls"], gateways=0) as cluster:
            def last_backup():
                return re.search(r"(?m)^raftd_backup_timestamp_seconds.*", cluster.run("debug", "metrics").stdout)[0]

            append(cluster, "saved")
            cluster.run("tls", "client", "saver", "--permissions", "read", "--into", cluster.work / "saver")
            remote = "--credentials", "saver", "--endpoint", document(cluster, "member", "list")["members"][0]["client"]
            with Saver(cluster, *remote, cwd=cluster.work) as saver:
                saver.wait_for(1)
                server.is_full = True
                append(cluster, "unsaved")
                until(lambda: "retrying" in saver.errors(), "the failure")
                before, requests = last_backup(), len(server.requests)
                until(lambda: len(server.requests) >= requests + 4, "further attempts")
                self.assertEqual(last_backup(), before)


if __name__ == "__main__":
    main()
