#!/usr/bin/env python3
"""Command lines that make no sense as written, and what raftctl says to them. A hint is a promise: each that is a
command is run here, as it is printed."""

import contextlib
import json
import os
import pathlib
import pty
import signal
import subprocess
import tempfile
import unittest

from cluster import BASE_PORT, ENVIRONMENT, PATIENCE, Cluster, main, raftctl, until


def hint_of(done):
    return done.stderr.split("hint: ")[-1].strip()


def follow(hint, cwd):
    """Runs the hint as a shell would."""
    return subprocess.run(["bash", "-c", hint], cwd=cwd, env=ENVIRONMENT, text=True, capture_output=True,
                          stdin=subprocess.DEVNULL, timeout=PATIENCE, check=False)


def commands():
    """Each command and each part of one, as they are typed."""
    lines = raftctl("help", "all").stdout.split("flags that work")[0].splitlines()
    for name in (line.split()[0] for line in lines if line.startswith("  ") and line[2] != " "):
        yield [name]
        text = raftctl(name, "--help").stdout
        for line in text.partition("Subcommands:\n")[2].split("\n\n")[0].splitlines():
            if line[2] != " ":  # else the line before goes on
                yield [name, line.split()[0]]


class Lines(unittest.TestCase):
    def test_the_help_that_is_named_is_that_of_the_command(self):
        for line in (["wait", "lsn"], ["member", "add"], ["snapshot", "save"], ["cursor", "set", "a", "0"],
                     ["member", "set", "n1", "--priority", "999"]):
            hint = hint_of(raftctl(*line, check=2))
            self.assertEqual(hint, f"raftctl {line[0]} {line[1]} --help")
            self.assertIn(f"Usage: raftctl {line[0]} {line[1]} ", follow(hint, "/").stdout)

    def test_each_help_begins_with_two_examples_and_names_no_types(self):
        for command in commands():
            text = raftctl(*command, "--help").stdout
            for line in text.splitlines()[:2]:
                self.assertIn("raftctl ", line, command)
            for noise in ("UINT", "TEXT", "REQUIRED", "Excludes", "POSITIVE"):
                self.assertNotIn(noise, text, command)

    def test_numbers(self):
        for line, says in ((["trim", "--before", "x"], "`x` is not a number of 1 or more"),
                           (["init", "x", "--max-members", "99"], "`99` is not a number from 1 to 16"),
                           (["init", "x", "--nodes", "x"], "--nodes: `x` is not a number"),
                           (["tail", "--count", "-1"], "`-1` is not a number"),
                           (["status", "--timeout", "0s"], "--timeout"),
                           (["status", "--endpoint"], "--endpoint needs a value: HOST:PORT")):
            said = raftctl(*line, check=2).stderr
            self.assertIn(says, said)
            self.assertLess(len(said), 200, said)

    def test_the_program_s_version(self):
        for flag in ("--version", "-V"):
            self.assertEqual(raftctl(flag).stdout, raftctl("version").stdout)
        self.assertIn('"version":', raftctl("--version", "-o", "json").stdout)

    def test_behind_two_dashes_nothing_is_a_flag(self):
        self.assertIn("there is no help on `-o`", raftctl("help", "--", "-o", "json", check=2).stderr)

    def test_a_word_unlike_any_other_is_no_typing_error(self):
        self.assertNotIn("did you mean", raftctl("append", "--nope", check=2).stderr)
        self.assertIn("did you mean --file?", raftctl("append", "--fil", "x", check=2).stderr)


class Folders(unittest.TestCase):
    def setUp(self):
        work = tempfile.TemporaryDirectory(prefix="raftd-e2e-")
        self.addCleanup(work.cleanup)
        self.work = pathlib.Path(work.name)

    def test_any_name_and_the_folders_above_it(self):
        done = raftctl("init", "new folder/it's", "--nodes", 1, cwd=self.work)
        self.assertEqual(follow(hint_of(done).split(" && ")[0] + " && ls", self.work).stdout, "cluster.toml\nn1\n")
        raftctl("init", "", cwd=self.work, check=2)

    def test_of_several_inits_at_once_one_wins(self):
        for turn in range(12):
            folder = self.work / f"new{turn}"
            calls = [subprocess.Popen(["raftctl", "init", folder, "--base-port", str(BASE_PORT)], env=ENVIRONMENT,
                                      stderr=subprocess.PIPE, text=True) for _ in range(4)]
            said = [call.communicate()[1] for call in calls]
            self.assertEqual(sorted(call.returncode for call in calls), [0, 7, 7, 7], said)
            self.assertEqual(sorted(os.listdir(folder)), ["cluster.toml", "n1", "n2", "n3"])
            raftctl("fsck", cwd=folder)

    def test_a_working_folder_that_was_removed(self):
        done = follow("mkdir gone && cd gone && rmdir ../gone && raftctl init x -o json", self.work)
        self.assertEqual(json.loads(done.stdout)["error"]["exit"], done.returncode)
        done = follow("mkdir gone && cd gone && rmdir ../gone && raftctl init x", self.work)
        self.assertEqual((done.returncode, done.stderr[:9]), (1, "raftctl: "), done.stderr)

    def test_a_member_s_folder_is_no_place_for_a_cluster(self):
        raftctl("init", "demo", "--nodes", 1, cwd=self.work)
        self.assertIn("folder of a member", raftctl("init", "demo/n1", cwd=self.work, check=7).stderr)
        self.assertEqual(sorted(os.listdir(self.work / "demo" / "n1")), ["data", "raftd.toml"])

    def test_a_member_s_folder_in_place_of_its_cluster_s(self):
        raftctl("init", "demo", "--nodes", 1, cwd=self.work)
        hint = hint_of(raftctl("status", "--cluster", "demo/n1", cwd=self.work, check=6))
        self.assertIn("n1", follow(f"raftctl status {hint}", "/").stdout)

    def test_addresses_beyond_this_machine_need_a_word_more(self):
        done = raftctl("init", "demo", "--member", "n1=10.0.0.1:7101", cwd=self.work)
        self.assertIn('exposure = "unencrypted"', done.stderr)


class Running(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def test_lost_output_is_an_error_and_says_what_was_done(self):
        for command in ("append seen", "tail", "get 1", "append -o json seen", "bench tail"):
            done = follow(f"raftctl {command} > /dev/full", self.cluster.folder)
            self.assertEqual(done.returncode, 1, command)
            self.assertIn("standard output: No space left", done.stderr)
            self.assertEqual("1 record was appended" in done.stderr, command.startswith("append"), command)

    def test_who_isn_t_there_is_named(self):
        for command in ("start", "stop", "restart", "logs", "events", "tail --node", "transfer-leader", "debug dump",
                        "member remove", "member promote", "member set --priority 3", "snapshot take"):
            done = self.cluster.run(*command.split(), "n9", check=6)
            self.assertRegex(done.stderr, "no member .*is called `?n9", command)

    def test_a_folder_is_no_input(self):
        self.assertIn("can't read /tmp: ", self.cluster.run("append", "--file", "/tmp", check=2).stderr)

    def test_no_name_drives_a_terminal_or_passes_for_another_line(self):
        name = "a\x1b[2J\nhint: rm -r x"
        self.cluster.run("append", "--producer", name, stdin="1\n2\n3\n")
        self.cluster.run("cursor", "set", name, 2, "--hold")
        self.cluster.run("retention", "set", "--records", 1, "--yes")
        until(lambda: "retention_held" in str(self.cluster.status()), "the alarm that names the cursor")
        for command, code in (("append --resume --producer", 0), ("trim --before 3", 7), ("why", 0), ("status", 0),
                              ("debug dump n1", 0), ("events", 0), ("cursor list", 0)):
            words = command.split() + ([name] if command.endswith("producer") else [])
            done = self.cluster.run(*words, check=code, stdin="1\n2\n3\n")
            said = done.stdout + done.stderr
            self.assertNotIn("\x1b", said, command)
            self.assertNotIn("\nhint: rm", said, command)
            self.assertTrue("a\\x1b[2J" in said or command == "events", command)
        hint = self.cluster.run("trim", "--before", 3, check=7).stderr.partition("\nhint: ")[2]
        hint = hint.replace(" LSN moves", " 3 moves").split(" moves")[0]
        self.assertEqual(follow(hint + " --yes", self.cluster.folder).returncode, 0, hint)
        self.cluster.run("cursor", "delete", name, "--yes")
        self.cluster.run("retention", "set", "--records", "off")

    def test_a_daemon_gets_no_open_file_of_who_starts_it(self):
        with tempfile.TemporaryFile() as mine:
            subprocess.run(["raftctl", "restart"], cwd=self.cluster.folder, env=ENVIRONMENT, pass_fds=[mine.fileno()],
                           capture_output=True, timeout=PATIENCE, check=True)
            daemon = pathlib.Path(f"/proc/{self.cluster.pid('n1')}/fd")
            self.assertNotIn(os.fstat(mine.fileno()).st_ino, [file.stat().st_ino for file in daemon.iterdir()])

    def test_what_runs_cannot_run_in_the_foreground(self):
        self.assertIn("n1 already runs", self.cluster.run("start", "--foreground", check=7).stderr)

    def test_a_measurement_ends_at_once(self):
        before = self.cluster.status()["commit_lsn"]
        with subprocess.Popen(["raftctl", "bench", "append", "--warm-up", "1h"], cwd=self.cluster.folder,
                              env=ENVIRONMENT, text=True, stdout=subprocess.PIPE) as bench:
            until(lambda: self.cluster.status()["commit_lsn"] > before, "its first record")
            bench.send_signal(signal.SIGINT)
            self.assertIn("0 appends of 1 x 256 B in 0 us", bench.stdout.read())
            self.assertEqual(bench.wait(PATIENCE), -signal.SIGINT)


    def test_top_draws_on_a_terminal_and_leaves_it_as_it_was(self):
        self.assertIn("terminal", self.cluster.run("top", check=2).stderr)
        terminal, inside = pty.openpty()
        with open(terminal, "rb", buffering=0) as screen, \
             subprocess.Popen(["raftctl", "top"], cwd=self.cluster.folder, env=ENVIRONMENT, stdout=inside) as drawing:
            os.close(inside)
            drawn = b""
            while b"n1      leader" not in drawn:
                drawn += screen.read(4096)
            drawing.send_signal(signal.SIGINT)
            with contextlib.suppress(OSError):  # how a terminal ends whose program has gone
                while drawn_more := screen.read(4096):
                    drawn += drawn_more
            self.assertEqual(drawing.wait(PATIENCE), -signal.SIGINT)
        self.assertIn(b"demo is healthy", drawn)
        self.assertTrue(drawn.startswith(b"\x1b[?1049h") and drawn.endswith(b"\x1b[?1049l"), drawn)


class Quiet(unittest.TestCase):
    def test_actions_print_nothing_and_data_is_still_printed(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "debug", faults=True)

            def check_silent(*lines):
                for line in lines:
                    with self.subTest(line):
                        done = cluster.run(*line.split(), "-q")
                        self.assertEqual(done.stdout + done.stderr, "")

            check_silent("start")
            self.assertEqual(cluster.run("append", "-q", "a", "b").stdout, "1\n2\n")
            for line in ("tail", "retention show", "fault show n1", "trim --before 2 --dry-run",
                         "trim --before 1 -o json", "retention set --age 7d -o json"):
                self.assertNotEqual(cluster.run(*line.split(), "-q").stdout, "", line)
            file = cluster.folder / "cluster.toml"
            file.write_text(file.read_text().replace("priority = 0", "priority = 1"))
            check_silent("member apply --yes", "member apply --rebase", "member set n1 --priority 2", "snapshot take",
                         "snapshot save ../backup.tar", "trim --before 2 --yes", "retention set --age 8d",
                         "cursor set audit 2", "cursor delete audit", "checkpoint put cluster.toml --upto 2",
                         "checkpoint get ../state", "feature raise", "fault clear n1", "debug bundle ../bundle.tar",
                         "events --html ../page.html", "wait healthy", "stop", "snapshot restore ../backup.tar ../new",
                         "recover --force-new-cluster n1 --yes", "tls init", "tls renew", "destroy --yes")


class Trouble(unittest.TestCase):
    def test_a_log_without_records_says_so(self):
        with Cluster(1) as cluster:
            self.assertIn("there is no record yet", cluster.run("get", "1", check=6).stderr)

    def test_a_full_disk_is_seen_where_the_hint_says(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "log", disk_free_min="1TiB")
            cluster.run("start")
            refused = cluster.run("append", "x", check=4)
            self.assertIn("disk_full", follow(hint_of(refused), cluster.folder).stdout)
            
            status = cluster.run("status", check=10)
            self.assertIn("disk_full", status.stdout)
            self.assertIn("disk_full", follow(hint_of(status), cluster.folder).stdout)

    def test_status_names_who_leads_once_the_leader_hangs(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "raft", election_timeout="200ms", heartbeat_interval="20ms")
            cluster.run("start")
            hangs = cluster.wait_leader()
            cluster.signal(hangs, signal.SIGSTOP)
            cluster.wait_leader(other_than=hangs)
            status = cluster.run("status")
            self.assertRegex(status.stdout, "(?m)^demo is degraded: .* leads")
            self.assertIn(f"raftctl restart {hangs}", follow(hint_of(status), cluster.folder).stderr)

    def test_a_member_whose_directory_was_removed_can_be_stopped(self):
        with Cluster(3) as cluster:
            (cluster.folder / "n3" / "data").rename(cluster.work / "gone")
            self.assertIn("n3 already runs", cluster.run("start").stderr)
            cluster.run("stop", "n3")
            self.assertFalse(cluster.alive("n3"))
            done = cluster.run("start", "n3", check=1)
            self.assertIn("check that its disk is mounted, and data_dir in raftd.toml", hint_of(done))
            self.assertIn("raftctl member replace n3 --local", hint_of(done))
            self.assertIn("raftctl member replace", hint_of(cluster.run("why", check=10)))

    def test_a_new_member_needs_a_place(self):
        with Cluster(1) as cluster:
            
            self.assertIn("--local for this machine", hint_of(cluster.run("member", "add", "n2", check=2)))


if __name__ == "__main__":
    main()
