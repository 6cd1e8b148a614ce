"""Tests the commands for backups in S3 against a stub server. s3_follow_test.py uses a real one."""

import os
import re
import struct
import unittest

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, Cluster, long_tier, main, raftctl, until
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver, append, cursors, document, start_restored


class Commands(unittest.TestCase):
    def setUp(self):
        self.server = self.enterContext(StubServer())
        self.enterContext(self.server.configured())

    def test_save_uploads_only_new_archives_and_restore_has_all_records(self):
        with Cluster(1, gateways=0) as cluster:
            self.assertIn("the log is empty", cluster.run("snapshot", "save", "--into", LOCATION, check=6).stderr)
            self.assertIn("does not contain", cluster.run("snapshot", "inspect", LOCATION, check=6).stderr)
            for archives, record in enumerate("ab", 1):
                append(cluster, record)
                saved = document(cluster, "snapshot", "save", "--into", LOCATION)
                self.assertEqual((saved["archives"], saved["fetched_archives"]), (archives, 1))
            self.assertRegex(cluster.run("snapshot", "verify", LOCATION).stdout,
                             r"(?s)demo  good\n.*2 snapshots.*restorable  2 records \(LSN 1 to 2\)")
            self.assertEqual(start_restored(cluster), {1: "a", 2: "b"})

            before = dict(self.server.objects)
            refused = cluster.run("snapshot", "save", "--into", LOCATION, "--follow", "--keep", "1s", check=7)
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

    def test_saver_waits_for_the_cluster_but_exits_if_retrying_cannot_help(self):
        with Cluster(1, start=False, gateways=0) as cluster, Saver(cluster) as saver:
            until(lambda: "retrying" in saver.errors(), "the warning")
            self.server.refusal = 403, "AccessDenied"
            cluster.run("start")
            self.assertEqual(saver.wait(), 9)
            self.assertIn("status 403 AccessDenied", saver.errors())
            self.assertNotIn(self.server.secret, saver.errors())
            follow = "snapshot", "save", "--into", LOCATION, "--follow"
            self.assertIn("no member is named", cluster.run(*follow, "--member", "n9", check=6).stderr)
            self.server.refusal = 404, "NoSuchBucket"
            self.assertIn("create the bucket", cluster.run(*follow, check=2).stderr)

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

    def test_keep_frees_space_in_a_full_bucket(self):
        with Cluster(1, gateways=0) as cluster:
            for record in "ab":
                append(cluster, record)
                cluster.run("snapshot", "save", "--into", LOCATION)
            first = min(self.server.list("demo/snapshots/"))
            append(cluster, "c")
            self.server.is_full = True
            follow = "snapshot", "save", "--into", LOCATION, "--follow", "--keep", "1s"
            until(lambda: cluster.run(*follow, check=2) and first not in self.server.objects, "the expiry")
            cluster.run("snapshot", "verify", LOCATION)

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

    @long_tier
    def test_saver_that_has_worked_outlasts_a_proxy_without_a_route(self):
        with Cluster(1, gateways=0) as cluster:
            append(cluster, "a")
            with Saver(cluster) as saver:
                saver.wait_for(1)
                self.server.refusal = 404, ""
                append(cluster, "b")
                until(lambda: "status 404" in saver.errors() or saver.process.poll(), "the failure")
                self.server.refusal = None
                saver.wait_for(2)

    def test_usage_errors(self):
        for command, message in [(f"save {LOCATION}", "needs --into"), ("save --into dir --follow", "need an S3"),
                                 ("save file --keep 1d", "need an S3"), ("save --into https://host/b", "s3://BUCKET"),
                                 (f"save --into {LOCATION} --hold h", "requires --follow"),
                                 (f"save --into {LOCATION} --follow --hold h --hold-max 0", "expected a size"),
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


if __name__ == "__main__":
    main()
