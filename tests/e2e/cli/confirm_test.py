"""Tests the safeguards of destructive commands.

A command that would lose data asks for confirmation on a terminal and requires --yes otherwise. A forgotten
environment variable must not redirect such a command to another cluster."""

import hashlib
import json
import re
import shutil
import subprocess
import unittest

from tests.harness import wire
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.terminal import run_on_tty
from tests.harness.tiers import fast_tier, long_tier


class Records(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()
        cls.cluster.run("append", stdin="".join(f"{n}\n" for n in range(1, 1001)))

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def first(self):
        return json.loads(self.cluster.run("retention", "show", "-o", "json").stdout)["first_lsn"]

    def check_confirmation(self, message, *command):
        """Checks that the command is refused without --yes, and that --dry-run reports the loss without causing it."""
        policy = self.cluster.run("retention", "show", "-o", "json").stdout
        refused = self.cluster.run(*command, check=2)
        self.assertRegex(refused.stderr, message)
        self.assertIn("--yes", refused.stderr.split("hint: ")[1])
        self.assertRegex(self.cluster.run(*command, "--dry-run").stdout, message)
        self.assertEqual(self.cluster.run("retention", "show", "-o", "json").stdout, policy)

    @fast_tier
    def test_trim_and_retention_confirm_only_if_records_are_lost(self):
        directory = self.cluster.dir
        (directory / "state.bin").write_text("state")
        self.check_confirmation(r"about [\d.]+ KiB, LSN 1 to 899\b", "trim", "--before", 900)
        self.check_confirmation(r"LSN 1 to 990\b", "retention", "set", "--records", 10)
        self.check_confirmation(r"about [\d.]+ KiB, LSN 1 to 9\d\d\b", "retention", "set", "--bytes",
                                10)  # a typo for 10GiB
        self.cluster.run("append", "young")
        self.check_confirmation(r"LSN 1 to 100[01]\b", "retention", "set", "--age", "1ms")
        self.check_confirmation(r"LSN 1 to 500\b", "checkpoint", "put", "--name", "app", "state.bin", "--upto", 500,
                                "--trim")
        self.assertEqual(self.cluster.run("checkpoint", "list").stdout, "")
        # Records that a cursor holds are kept, so they are not counted.
        self.cluster.run("cursor", "set", "audit", 301, "--hold")
        self.check_confirmation(r"LSN 1 to 300\b", "trim", "--before", 900)
        self.cluster.run("cursor", "delete", "audit")
        # Trimming past a checkpoint also deletes the checkpoint.
        self.cluster.run("checkpoint", "put", "--name", "app", "state.bin", "--upto", 5)
        self.check_confirmation("the newest checkpoint, for LSN 5", "trim", "--before", 900)

        code, seen = run_on_tty(directory, "n", "trim", "--before", 11)
        self.assertEqual((code, self.first()), (1, 1), seen)
        code, seen = run_on_tty(directory, "y", "-q", "trim", "--before", 11)
        self.assertEqual((code, self.first()), (0, 11), seen)
        self.assertIn("LSN 1 to 10", seen)

        # These commands delete nothing, so they need no confirmation.
        self.cluster.run("trim", "--before", 11)
        self.cluster.run("retention", "set", "--bytes", "10GiB", "--records", 5000, "--age", "7d")
        self.cluster.run("retention", "set", "--bytes", "20GiB", "--records", "off")
        # A shorter policy deletes records later, even if none is old enough yet.
        self.check_confirmation(r"age from 7 d.* to 1 d", "retention", "set", "--age", "1d")
        self.check_confirmation(r"bytes from 20 GiB to 1 GiB, records from off to 5000", "retention", "set", "--bytes",
                                "1GiB", "--records", 5000, "--age", "8d")
        self.cluster.run("checkpoint", "put", "--name", "app", "state.bin", "--upto", 10, "--trim")
        self.cluster.run("retention", "set", "--records", 500, "--yes")
        until(lambda: self.first() == 502, "the retention policy is applied")
        self.cluster.run("retention", "set", "--records", 500)
        self.assertIn("nothing would be lost", self.cluster.run("trim", "--before", 400, "--dry-run").stdout)

    @long_tier
    def test_trim_reports_what_it_has_deleted_although_a_hold_stops_it(self):
        with Cluster(1) as cluster:
            cluster.run("append", *"abcde")
            cluster.run("checkpoint", "put", "-", "--name", "app", "--upto", 1, stdin="state")
            cluster.run("cursor", "set", "audit", 1, "--hold")
            self.assertNotRegex(cluster.run("trim", "--before", 5, "--yes", check=7).stderr, "is trimmed|checkpoint")
            cluster.run("cursor", "set", "audit", 4)
            errors = cluster.run("trim", "--before", 5, "--yes", check=7).stderr
            self.assertIn("the log is trimmed before LSN 4", errors)
            self.assertIn("deletes the newest checkpoint, for LSN 1", errors)

    def test_cursor_set_reports_skipped_records(self):
        with Cluster(1) as cluster:
            cluster.run("append", "--topic", "t", *range(9))
            for unit, flags in (("LSN", []), ("position", ["--topic", "t"])):
                def move(to, *more):
                    return cluster.run("cursor", "set", "c", to, *flags, *more).stderr

                self.assertEqual(move(3), "")
                preview = cluster.run("cursor", "set", "c", 8, *flags, "--dry-run")
                self.assertEqual(preview.stdout + preview.stderr,
                                 f"this would make cursor c skip 5 unread records ({unit} 3 to 7)\n")
                self.assertEqual(move(8), f"cursor c skipped 5 unread records ({unit} 3 to 7)\n")
                self.assertEqual(move(8) + move(2), "")

    def test_releasing_a_hold_needs_confirmation_although_nothing_is_deleted_yet(self):
        with Cluster(1) as cluster:
            def has_hold():
                return json.loads(cluster.run("cursor", "get", "audit", "-o", "json").stdout)["hold"]

            cluster.run("append", "a", "b")
            cluster.run("cursor", "set", "audit", 2, "--hold")
            cluster.run("cursor", "set", "audit", 3)
            release = ["cursor", "set", "audit", 1, "--no-hold"]
            self.assertIn("release the hold of cursor audit", cluster.run(*release, check=2).stderr)
            cluster.run(*release, "--hold", "--yes", check=2)
            for elsewhere in 0, 1:  # A condition that fails releases nothing.
                cluster.run(*release, "--expect-lsn", elsewhere, check=7)
            self.assertTrue(has_hold())
            cluster.run(*release, "--yes")
            self.assertFalse(has_hold())

    def test_trim_stops_where_its_preview_did_although_the_hold_moves_during_the_prompt(self):
        with Cluster(1) as cluster:
            def move_hold_and_confirm():
                cluster.run("cursor", "set", "audit", held + 1, "--hold")
                return "y"

            cluster.run("append", "a", "b", "c", "d", "e")
            cluster.run("cursor", "set", "audit", 2, "--hold")
            for held, line, expected in ((2, "trim --before 5", 7),
                                         (3, "checkpoint put --name app cluster.toml --upto 5 --trim", 0)):
                code, seen = run_on_tty(cluster.dir, move_hold_and_confirm, *line.split())
                self.assertEqual((code, "cursor audit" in seen), (expected, True), seen)
                self.assertEqual(json.loads(cluster.run("retention", "show", "-o", "json").stdout)["first_lsn"], held)

    def test_topic_delete_spares_a_topic_that_is_created_again_during_the_prompt(self):
        with Cluster(1) as cluster:
            def replace_and_confirm():
                cluster.run("topic", "delete", "t", "--yes")
                cluster.run("append", "--topic", "t", "new")
                return "y"

            cluster.run("append", "--topic", "t", "old")
            code, seen = run_on_tty(cluster.dir, replace_and_confirm, "topic", "delete", "t")
            self.assertEqual(code, 7, seen)
            self.assertEqual(cluster.run("tail", "--topic", "t").stdout, "new\n")

    def test_hold_limit_that_releases_records_needs_confirmation(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin=("x" * 1000 + "\n") * 3000)
            cluster.run("cursor", "set", "audit", 1, "--hold")
            cluster.run("retention", "set", "--records", 20)  # the cursor holds all records
            limited = ["cursor", "set", "audit", 1, "--hold-max", "1MiB"]
            self.assertRegex(cluster.run(*limited, check=2).stderr, r"LSN 1 to 2980\b")
            self.assertRegex(cluster.run(*limited, "--dry-run").stdout, r"LSN 1 to 2980\b")
            cluster.run("cursor", "set", "audit", 1, "--hold-max", "1GiB")


class CheckpointChangesDuringThePrompt(unittest.TestCase):
    STATE = bytes(1000)

    def setUp(self):
        self.cluster = self.enterContext(Cluster(3))
        self.cluster.run("append", "a", "b")
        (self.cluster.dir / "state.bin").write_bytes(self.STATE)

    def start_upload(self, upto, state):
        leader = self.cluster.wait_leader()
        members = {member["name"]: member for member in self.cluster.status()["members"]}
        host, port = members[leader]["client"].split(":")
        with wire.handshake((host, int(port))) as upload:
            upload.sendall(wire.put_checkpoint(1, upto, len(state), hashlib.sha256(state).digest(), state[:400]))
            wire.receive(upload)

    def put(self):
        self.cluster.run("checkpoint", "put", "--name", "app", "state.bin", "--upto", 1)

    def replace(self):
        self.cluster.run("checkpoint", "delete", 1, "--name", "app", "--yes")
        self.put()

    def list_completeness(self):
        """Returns whether each item for LSN 1 is complete."""
        items = map(json.loads, self.cluster.run("checkpoint", "list", "-o", "jsonl").stdout.splitlines())
        return [item["complete"] for item in items if item["upto"] == 1]

    def check_deletion(self, change, code, remaining):
        def change_and_confirm():
            change()
            return "y"

        actual_code, seen = run_on_tty(self.cluster.dir, change_and_confirm, "checkpoint", "delete", 1,
                                       "--name", "app", "--timeout", f"{TIMEOUT}s")
        self.assertEqual((actual_code, self.list_completeness()), (code, remaining), seen)

    def test_an_upload_that_is_completed_is_kept(self):
        self.start_upload(1, self.STATE)
        self.check_deletion(self.put, 7, [True])

    def test_a_replacement_is_kept_and_reported(self):
        self.put()
        self.check_deletion(self.replace, 7, [True])

    @long_tier
    def test_a_replacement_is_reported_after_a_lost_request(self):
        def replace_and_kill_leader():
            self.replace()
            self.cluster.kill(self.cluster.wait_leader())

        self.put()
        self.check_deletion(replace_and_kill_leader, 7, [True])

    @long_tier
    def test_an_evicted_upload_does_not_stop_the_deletion(self):
        def evict():
            for size in range(1000, 1020):
                self.start_upload(2, bytes(size))
            self.assertEqual(self.list_completeness(), [True])

        self.start_upload(1, b"other" * 200)
        self.put()
        self.assertEqual(self.list_completeness(), [False, True])
        self.check_deletion(evict, 0, [])


class DryRun(unittest.TestCase):
    def read_files(self, cluster):
        return {file: hashlib.sha256(file.read_bytes()).digest() for file in cluster.work.rglob("*") if file.is_file()}

    def read_last_index(self, cluster):
        return re.search(r"^raftd_last_index.*", cluster.run("debug", "metrics").stdout, re.M)[0]

    @fast_tier
    def test_no_dry_run_changes_the_log_or_cluster_toml(self):
        with Cluster(1) as cluster:
            file = cluster.dir / "cluster.toml"
            stale = file.read_text()
            cluster.run("append", "--no-producer", "one", "two")
            cluster.run("cursor", "set", "audit", 1, "--hold")
            cluster.run("member", "set", "n1", "--priority", 4)
            last_index = self.read_last_index(cluster)
            names = sorted(cluster.dir.iterdir())
            file.write_text(stale)
            preview = cluster.run("member", "apply", "--rebase", "--dry-run").stdout
            document = json.loads(cluster.run("member", "apply", "--rebase", "--dry-run", "-o", "json").stdout)
            self.assertEqual(file.read_text(), stale)
            cluster.run("member", "apply", "--rebase")
            self.assertEqual((preview, document["contents"]), (file.read_text(),) * 2)
            edited = file.read_text().replace("priority = 4", "priority = 5")
            file.write_text(edited)
            for line in ("member apply", "member replace n1 --local", "member remove n1", "trim --before 2",
                         "retention set --records 1", "cursor set audit 2", "cursor delete audit",
                         "checkpoint put --name app cluster.toml --upto 1 --trim"):
                cluster.run(*line.split(), "--dry-run", "--yes", check=False if "remove" in line else 0)
                self.assertEqual(self.read_last_index(cluster), last_index, line)
                self.assertEqual((file.read_text(), sorted(cluster.dir.iterdir())), (edited, names), line)

    def test_no_dry_run_changes_the_files_of_a_stopped_member(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            before = self.read_files(cluster)
            for line in ("destroy", "snapshot restore ../backup.tar ../new", "snapshot restore n1 ../new",
                         "recover --force-new-cluster n1"):
                cluster.run(*line.split(), "--dry-run", "--yes")
                self.assertEqual(self.read_files(cluster), before, line)


class Clusters(unittest.TestCase):
    @fast_tier
    def test_repeated_destroy_spares_cluster_in_parent_directory(self):
        with Cluster(1, start=False) as cluster:
            cluster.run("init", "inner", "--nodes", 1)
            inner = cluster.dir / "inner"
            (inner / "notes.txt").write_text("mine")
            raftctl("destroy", "--yes", cwd=inner)
            again = raftctl("destroy", "--yes", cwd=inner, check=2).stderr
            self.assertIn("--cluster", again.split("hint: ")[1])
            self.assertTrue((cluster.dir / "n1" / "data" / "identity.toml").exists())

    def test_hints_repeat_the_flags_that_select_the_cluster(self):
        """tests/unit/cli/command_test.cpp has the variations."""
        with Cluster(1) as cluster:
            def run(*words, **options):
                return raftctl("--cluster", cluster.dir, *words, cwd=cluster.work, **options).stderr

            run("append", "one")
            self.assertIn(f"&& raftctl --cluster {cluster.dir} destroy", run("destroy", check=7))
            run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="state")
            self.assertIn(f"raftctl --cluster {cluster.dir} tail --from 2", run("checkpoint", "get", "--name", "app"))

            endpoint = cluster.status()["members"][0]["client"]
            done = raftctl("append", "--endpoint", endpoint, "--expect-lsn", 1, "two", cwd=cluster.work, check=7)
            program, *words = done.stderr.split("hint: ")[1].split()
            self.assertEqual((program, raftctl(*words, cwd=cluster.work).stdout), ("raftctl", "one\n"))

    def test_local_commands_reject_ambiguous_cluster(self):
        with Cluster(1, start=False) as cluster:
            raftctl("init", "prod", "--nodes", 1, cwd=cluster.work)
            prod = cluster.work / "prod"
            intended = dict(ENVIRONMENT, RAFTCTL_CLUSTER=str(prod))
            for command in (["destroy", "--yes"], ["stop"], ["restart"], ["tls", "init"]):
                done = subprocess.run(["raftctl", *command], cwd=cluster.dir, env=intended, text=True,
                                      capture_output=True, timeout=TIMEOUT, check=False)
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertIn("names a different cluster", done.stderr)
            self.assertTrue((prod / "n1" / "data" / "identity.toml").exists())
            # The target is unambiguous if the variable is unset or names the cluster in the working directory.
            code, seen = run_on_tty(cluster.dir, "demo", "destroy")
            self.assertEqual(code, 0, seen)
            subprocess.run(["raftctl", "destroy", "--yes"], cwd=prod, env=intended, check=True, timeout=TIMEOUT,
                           capture_output=True)
            self.assertFalse(prod.exists())

    def test_commands_in_copied_directory_spare_the_original(self):
        """The settings or symbolic links in the copy still point to the original's data."""
        for mode in ("link", "settings"):
            with self.subTest(mode), Cluster(1) as cluster:
                data = cluster.dir / "n1" / "data"
                cluster.run("append", "one")
                cluster.run("stop")
                elsewhere = cluster.work / "disk"
                data.rename(elsewhere)
                if mode == "link":
                    data.symlink_to(elsewhere)
                else:
                    settings = data.parent / "raftd.toml"
                    settings.write_text(settings.read_text().replace('data_dir = "data"', f'data_dir = "{elsewhere}"'))
                cluster.run("start")
                copy = cluster.work / "copy"
                shutil.copytree(cluster.dir, copy, symlinks=True, ignore=shutil.ignore_patterns("admin.sock"))
                for command in (["stop"], ["destroy", "--yes"]):
                    self.assertIn("belongs to another cluster", raftctl(*command, cwd=copy, check=7).stderr)
                cluster.run("stop")
                self.assertIn("because it is outside", raftctl("destroy", "--yes", cwd=copy).stderr)
                cluster.run("start")
                self.assertEqual(cluster.records("n1"), [(1, "one")])

    def test_destroy_refuses_data_that_belongs_to_another_cluster(self):
        with Cluster(1, start=False) as cluster:
            raftctl("init", "scratch", "--nodes", 1, cwd=cluster.work)
            shutil.copy(cluster.work / "scratch" / "cluster.toml", cluster.dir)
            self.assertIn("belongs to member n1 of cluster demo", cluster.run("destroy", "--yes", check=7).stderr)
            self.assertTrue((cluster.dir / "n1" / "data" / "identity.toml").exists())

    @long_tier
    def test_destroy_removes_the_key_index_but_no_other_file_in_it(self):
        with Cluster(1, start=False) as cluster:
            keys = cluster.dir / "n1" / "data" / "keys"
            keys.mkdir()
            for name in ("1-9-00000000000000ab.run", "10-12-00000000000000cd.run.tmp", "notes.txt"):
                (keys / name).write_text("x")
            cluster.run("destroy", "--yes")
            self.assertEqual([file.name for file in keys.iterdir()], ["notes.txt"])

    @long_tier
    def test_destroy_in_a_copy_spares_a_member_directory_elsewhere(self):
        for mode in ("link", "path"):
            with self.subTest(mode), Cluster(1, start=False, flags=("--tls",)) as cluster:
                member, file = cluster.dir / "n1", cluster.dir / "cluster.toml"
                if mode == "link":
                    member.symlink_to(member.rename(cluster.work / "disk"))
                else:
                    file.write_text(file.read_text().replace('data = "n1"', f'data = "{member}"'))
                copy = shutil.copytree(cluster.dir, cluster.work / "copy", symlinks=True)
                before = sorted(member.resolve().rglob("*"))
                done = raftctl("destroy", "--yes", cwd=copy)
                self.assertEqual(sorted(member.resolve().rglob("*")), before)
                self.assertIn(f"kept {member.resolve()} because it is outside", done.stderr)

    def test_environment_variable_cannot_redirect_destructive_commands(self):
        with Cluster(1) as prod, Cluster(1, start=False) as other:
            prod.run("append", "one", "two")
            endpoint = json.loads(prod.run("member", "list", "-o", "json").stdout)["members"][0]["client"]
            for variable, value in (("RAFTCTL_CLUSTER", str(prod.dir)), ("RAFTCTL_ENDPOINTS", endpoint)):
                for command in (["trim", "--before", "2", "--yes"], ["retention", "set", "--records", "1", "--yes"],
                                ["member", "remove", "n1"]):
                    done = subprocess.run(["raftctl", *command], cwd=other.dir, text=True, capture_output=True,
                                          env=dict(ENVIRONMENT, **{variable: value}), timeout=TIMEOUT, check=False)
                    self.assertEqual(done.returncode, 2, (variable, command, done.stderr))
                    self.assertIn("names a different cluster", done.stderr)
            self.assertEqual(prod.run("tail", "-n", "all").stdout, "one\ntwo\n")
            # These commands act on the cluster in the working directory, which differs from the variable's cluster.
            other.run("start")
            named = dict(ENVIRONMENT, RAFTCTL_ENDPOINTS=endpoint)
            for command in (["stop"], ["restart"], ["destroy", "--yes"]):
                done = subprocess.run(["raftctl", *command], cwd=other.dir, text=True, capture_output=True,
                                      env=named, timeout=TIMEOUT, check=False)
                self.assertEqual(done.returncode, 2, (command, done.stderr))
                self.assertIn("names members of a different cluster", done.stderr)
            subprocess.run(["raftctl", "stop"], cwd=prod.dir, env=named, check=True, timeout=TIMEOUT)


if __name__ == "__main__":
    main()
