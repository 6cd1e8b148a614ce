"""Tests that a restored or recovered cluster deletes nothing until the operator resumes retention, and that neither
corrupt derived data nor the files of other programs prevent a backup or a restore."""

import json
import os
import re
import shlex
import socket
import struct
import tomllib
import unittest

from tests.harness.cluster import BASE_PORT, Cluster, main, raftctl, until
from tests.harness.corruption import archives, flip
from tests.harness.helpers import document
from tests.harness.tiers import long_tier

RECOVER = ("recover", "--force-new-cluster", "n1/data")


def append_singly(cluster, count):
    cluster.run("append", "--batch", 1, stdin="record\n" * count)


def first_lsn(cluster):
    return document(cluster, "retention", "show")["first_lsn"]


def flip_in_topic_rows(archive):
    content = archive.read_bytes()
    # The topic rows end at the 8-byte header of the frame whose size is in the footer.
    flip(archive, len(content) - struct.unpack("<Q", content[-16:-8])[0] - 8 - 20)


class Retention(unittest.TestCase):
    def start_without_policy(self, cluster, directory, first, last):
        cluster.dir = directory
        cluster.run("start")
        shown = document(cluster, "retention", "show")
        self.assertEqual([shown[key] for key in ("bytes", "age_ms", "records", "first_lsn", "last_lsn")],
                         [None, None, None, first, last])

    def test_a_restore_that_drops_cursors_lists_them_and_asks(self):
        with Cluster(1, gateways=0) as cluster:
            for record in "abc":
                cluster.run("append", "--topic", "order/1", record)
            cluster.run("snapshot", "save", "../without.tar")
            cluster.run("snapshot", "restore", "../without.tar", "../without", "--to", 2)
            for words in (("all", 4), ("one", 2, "--topic", "order/1"), ("any", 3, "--topic", "order/*")):
                cluster.run("cursor", "set", *words)
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("snapshot", "restore", "../backup.tar", "../complete")

            restore = ("snapshot", "restore", "../backup.tar", "../earlier", "--to", 2)
            refusal = cluster.run(*restore, "-q", check=2)
            self.assertRegex(refusal.stderr, "drop 3 cursors.*\n.*--yes")
            for line in ("all at 4\n", "one at 2 in order/1\n", "any at 3 in order/*\n"):
                self.assertIn(line, refusal.stdout)
            self.assertFalse((cluster.work / "earlier").exists())
            dropped = json.loads(cluster.run(*restore, "--yes", "-o", "json").stdout)["dropped_cursors"]
            self.assertCountEqual([tuple(cursor.values()) for cursor in dropped],
                                  [("all", None, 4), ("one", "order/1", 2), ("any", "order/*", 3)])

    def test_restore_prints_the_dropped_holds_and_the_command_that_resumes_retention(self):
        with Cluster(1) as cluster:
            cluster.run("cursor", "set", "billing", 1, "--hold")
            cluster.run("retention", "set", "--records", 10, "--age", "36h", "--bytes", "10GB", "--yes")
            policy = document(cluster, "retention", "show")
            append_singly(cluster, 100)
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            command = ("snapshot", "restore", "../backup.tar", "../new", "--to", 90)
            planned = document(cluster, *command, "--dry-run")
            notes = cluster.run(*command, "--yes").stderr
            self.start_without_policy(cluster, cluster.work / "new", 1, 90)
            self.assertEqual(planned["dropped_holds"], [{"name": "billing", "lsn": 1, "hold_max_bytes": None}])
            self.assertIn("billing (LSN 1)", notes)
            self.assertIn(planned["resume_retention"] + "\n", notes)
            resumed = document(cluster, *shlex.split(planned["resume_retention"])[1:], "--yes")
            for key in ("bytes", "age_ms", "records"):
                self.assertEqual(resumed[key], policy[key])

    def test_recover_turns_off_a_policy_in_the_log_and_reports_its_trims(self):
        with Cluster(1) as cluster:
            append_singly(cluster, 20)
            cluster.run("cursor", "set", "billing", 5, "--hold")
            cluster.run("retention", "set", "--records", 10, "--yes")
            until(lambda: first_lsn(cluster) == 5, "the trim")
            append_singly(cluster, 10)
            cluster.run("cursor", "set", "late", 25, "--hold")
            cluster.kill("n1")
            old = cluster.dir
            cases = (([], 5, 30, True, []), (["--to", 25], 5, 25, True, ["late"]),
                     (["--to", 20], 1, 20, False, ["billing", "late"]))
            for number, (flags, first, last, has_policy, dropped) in enumerate(cases):
                with self.subTest(flags=flags):
                    cluster.dir, new = old, cluster.work / f"new{number}"
                    planned = cluster.run(*RECOVER, *flags, "--dry-run", "-o", "json")
                    created = document(cluster, *RECOVER, *flags, "--into", new, "--yes")
                    self.start_without_policy(cluster, new, first, last)
                    cluster.run("stop")
                    self.assertEqual("before that entry, use --to 20" in planned.stderr, has_policy)
                    for output in (json.loads(planned.stdout), created):
                        self.assertEqual(output["first_lsn"], first)
                        self.assertEqual(output["resume_retention"],
                                         "raftctl retention set --records 10" if has_policy else None)
                        self.assertEqual([hold["name"] for hold in output["dropped_holds"]], dropped)


class RestorePoints(unittest.TestCase):
    def test_time_includes_the_commands_after_the_last_batch(self):
        with Cluster(1) as cluster:
            cluster.run("append", "--topic", "deleted", "one")
            cluster.run("topic", "delete", "deleted", "--yes")
            cluster.run("topic", "create", "created")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("topic", "create", "in-the-log")
            cluster.run("stop")
            old = cluster.dir
            for source, expected in (("../backup.tar", ["created"]), ("n1/data", ["created", "in-the-log"])):
                cluster.dir = cluster.work / f"new{len(expected)}"
                restore = ("snapshot", "restore", source, cluster.dir, "--yes", "--to")
                refused = raftctl(*restore, "@2200-01-01", cwd=old, check=6).stderr
                raftctl(*restore, "@" + re.search(r"last entry is from (\S+)", refused)[1], cwd=old)
                cluster.run("start")
                lines = cluster.run("topic", "list", "-o", "jsonl").stdout.splitlines()
                self.assertEqual([json.loads(line)["name"] for line in lines], expected)
                cluster.run("stop")

    def test_recover_ends_before_the_first_batch_after_a_snapshot(self):
        with Cluster(1) as cluster:
            cluster.run("append", "a", "b")
            cluster.run("snapshot", "take")
            cluster.run("append", "c", "d", "e")
            cluster.run("stop")
            self.assertEqual(document(cluster, *RECOVER, "--to", 4, "--dry-run")["last_lsn"], 2)
            self.assertIn("the last record is 5", cluster.run(*RECOVER, "--to", 6, "--dry-run", check=6).stderr)

    def test_recover_within_the_archives_reports_that_tls_stays_on(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            append_singly(cluster, 2)
            cluster.run("snapshot", "take")
            cluster.run("stop")
            done = raftctl("recover", "--force-new-cluster", "demo/n1/data", "--to", 1, "--yes", cwd=cluster.work)
            self.assertIn("the original cluster used TLS, so", done.stderr)


class DerivedData(unittest.TestCase):
    def test_recover_restore_and_fsck_rebuild_the_topic_rows(self):
        with Cluster(1) as cluster:
            cluster.run("append", "--topic", "t", "one", "two")
            cluster.run("snapshot", "save", "--into", "../backup")
            cluster.run("stop")
            archive = archives(cluster, "n1")[0]
            intact = archive.read_bytes()
            for path in (archive, cluster.work / "backup" / archive.name):
                flip_in_topic_rows(path)
            for command, name in (((*RECOVER, "--into"), "recovered"), (("snapshot", "restore", "../backup"), "new")):
                done = cluster.run(*command, cluster.work / name, "--yes", "-q")
                self.assertIn("the index will be rebuilt", done.stderr)
                self.assertEqual((cluster.work / name / "n1/data/snapshot" / archive.name).read_bytes(), intact)
            self.assertIn("can still be restored", cluster.run("snapshot", "verify", "../backup", check=8).stderr)
            self.assertIn("fsck --repair", cluster.run("fsck", check=8).stderr)
            cluster.run("fsck", "--repair")
            self.assertEqual(archive.read_bytes(), intact)

    def test_only_member_rebuilds_an_index_while_it_runs(self):
        with Cluster(1) as cluster:
            cluster.run("append", "--topic", "t", "one", "two")
            cluster.run("snapshot", "take")
            archive = archives(cluster, "n1")[0]
            intact = archive.read_bytes()
            for corrupt in (flip_in_topic_rows, lambda path: flip(path, len(intact) - 40)):
                corrupt(archive)
                until(lambda: cluster.run("snapshot", "save", "../backup.tar", "--force", check=False).returncode == 0,
                      "a backup")
                self.assertEqual(archive.read_bytes(), intact)
            cluster.run("verify", "--deep")


class ForeignFiles(unittest.TestCase):
    NAMES = (".DS_Store", ".nfs0001", ".snapshot/hourly.0", "@eaDir/index", "CURRENT~", "manifest-0.json~", "notes.tmp",
             "video.part", "notes.repair", "notes.unfinished")

    def add_files(self, directory):
        paths = [directory / name for name in self.NAMES]
        for path in paths:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text("not a file of raftd")
        os.symlink("user@host.1234", directory / ".#CURRENT")  # the lock of an editor
        return paths

    def assert_kept(self, paths):
        self.assertEqual([path for path in paths if not path.exists()], [])

    def test_backup_directory(self):
        with Cluster(1) as cluster:
            paths = self.add_files(cluster.work / "backup")
            for record in ("one", "two"):
                cluster.run("append", record)
                cluster.run("snapshot", "save", "--into", "../backup")
            cluster.run("snapshot", "verify", "../backup")
            self.assertEqual(document(cluster, "snapshot", "restore", "../backup", "../new")["lsn"], 2)
            (cluster.work / "target" / ".snapshot").mkdir(parents=True)
            done = cluster.run("snapshot", "restore", "../backup", "../target", check=7)
            self.assertIn("contains .snapshot", done.stderr)
            self.assert_kept(paths)

    def test_directories_of_a_member(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.run("stop")
            paths = []
            for name in (".", "tls", "n1", "n1/tls", "n1/data", "n1/data/wal", "n1/data/snapshot", "n1/data/state"):
                paths += self.add_files(cluster.dir / name)
            cluster.run("start")
            cluster.run("append", "one")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            self.assert_kept(paths)
            cluster.run("fsck", "--repair")
            self.assertEqual(document(cluster, *RECOVER, "--dry-run")["last_lsn"], 1)
            cluster.run("destroy", "--yes")
            self.assert_kept(paths)
            self.assertEqual({path for path in (cluster.dir / "n1/data").rglob("*") if path.is_file()} - set(paths),
                             set())

    def test_new_data_directory_may_be_a_mount_point(self):
        with Cluster(1) as cluster:
            for name in ("lost+found", ".snapshot"):
                (cluster.work / "other/n2/data" / name).mkdir(parents=True)
            cluster.run("member", "add", "n2", "--peer", f"127.0.0.1:{BASE_PORT + 5}", "--prepare-dir", "../other")
            self.assertTrue((cluster.work / "other/n2/data/identity.toml").exists())


@long_tier
class Destinations(unittest.TestCase):
    def test_longest_names_work(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "one")
            file, directory, restored, piped = (cluster.work / (letter + "é" * 127) for letter in "fdrp")
            cluster.run("snapshot", "save", file)
            cluster.run("snapshot", "save", "--into", directory)
            cluster.run("snapshot", "restore", directory, restored)
            cluster.run("snapshot", "restore", "-", piped, prefix=["sh", "-c", 'exec "$@" <"$0"', file])
            self.assertEqual(set(cluster.work.iterdir()), {cluster.dir, file, directory, restored, piped})

    def test_directory_need_not_be_readable(self):
        # Without these capabilities, root has only the permissions of the owner.
        prefix = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "one")
            box = cluster.work / "box"
            box.mkdir(0o1333)
            for words in (["save", box / "file"], ["save", box / "file", "--force"], ["save", "--into", box / "dir"],
                          ["restore", box / "file", box / "restored"]):
                cluster.run("snapshot", *words, prefix=prefix)
            box.chmod(0o700)
            self.assertEqual(sorted(os.listdir(box)), ["dir", "file", "restored"])

    def test_restore_keeps_a_loopback_host(self):
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            self.skipTest("NOT TESTED: a restore on ::1 (requires IPv6)")
        with Cluster(1, flags=["--host", "::1"]) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            cluster.run("snapshot", "restore", "../backup.tar", "../restored", "--base-port", BASE_PORT + 20)
            cluster.dir = cluster.work / "restored"
            [member] = tomllib.loads((cluster.dir / "cluster.toml").read_text())["member"]
            self.assertEqual({member[key].rpartition(":")[0] for key in ("peer", "client", "http")}, {"[::1]"})
            cluster.run("start")
            self.assertEqual(cluster.records("n1"), [(1, "one")])


if __name__ == "__main__":
    main()
