"""Tests the output conventions that all commands share: JSON, --quiet, terminals and write errors."""

import contextlib
import ctypes
import errno
import json
import os
import pathlib
import pty
import shlex
import signal
import struct
import subprocess
import tempfile
import unittest

from tests.harness.cluster import Cluster, ENVIRONMENT, TIMEOUT, main, raftctl, until
from tests.harness.helpers import commands, run_hint, shell
from tests.harness.tiers import fast_tier


class Inspection(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3).__enter__()
        cls.cluster.run("append", "a", "b")

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    @fast_tier
    def test_status_as_json(self):
        status = self.cluster.status()
        self.assertEqual(status["state"], "healthy")
        self.assertEqual((status["first_lsn"], status["commit_lsn"]), (1, 2))
        self.assertEqual(set(status), {"schema", "cluster", "cluster_id", "state", "summary", "details", "leader",
                                       "term", "first_lsn", "commit_lsn", "last_lsn", "commit_index", "config",
                                       "members", "gateways", "data_bytes",
                                       "records_max"})
        retention = json.loads(self.cluster.run("retention", "show", "-o", "json").stdout)
        self.assertEqual(status["data_bytes"], retention["data_bytes"])
        self.assertEqual(status["config"]["voters"], ["n1", "n2", "n3"])
        self.assertEqual(set(status["members"][0]), {
            "id", "name", "peer", "client", "role", "state", "reachable", "term", "commit_index", "commit_lsn",
            "match_index", "lag_records", "wal_bytes", "archive_bytes", "kept_file_bytes", "snapshot_lsn", "rtt_ms",
            "sync_p99_ms", "uptime_s", "version", "alarms", "error", "applied_index", "producers", "install",
            "sync_max_ms", "unsynced_ms", "disk_free_bytes", "scrub", "certificates_expiry_s", "data_bytes",
            "connected_to", "lag_ms"})

    def test_global_flags_work_in_any_position(self):
        for arguments in (["-o", "json", "status"], ["status", "-ojson"], ["status", "--output=json"]):
            self.assertEqual(json.loads(self.cluster.run(*arguments).stdout)["schema"], 1)
        self.assertEqual(self.cluster.run("wait", "leader", "-q").stderr, "")

    @fast_tier
    def test_errors_as_json_are_one_document(self):
        for code, arguments in ((2, ["stauts"]), (2, ["status", "--chek"]), (6, ["stop", "n9"]), (2, ["wait"]),
                                (3, ["status", "--endpoint", "127.0.0.1:1"]), (6, ["get", "99"])):
            done = self.cluster.run(*arguments, "-o", "json", check=code)
            error = json.loads(done.stdout)["error"]
            self.assertEqual(error["exit"], code)
            self.assertTrue(error["message"])

    def test_one_endpoint_yields_status_of_all_members(self):
        toml = (self.cluster.dir / "cluster.toml").read_text()
        endpoint = toml.split('client = "')[1].split('"')[0]
        status = json.loads(raftctl("status", "-o", "json", "--endpoint", endpoint, cwd="/").stdout)
        self.assertEqual([member["state"] for member in status["members"]], ["up"] * 3)

    @fast_tier
    def test_output_that_cannot_be_written_is_an_error(self):
        for target in (">&-", ">/dev/full"):
            # In a coverage build, the profile file would otherwise be opened as descriptor 1.
            code, _, output = shell(f"LLVM_PROFILE_FILE=/dev/null raftctl status {target}", self.cluster.dir)
            self.assertEqual(code, 1)
            self.assertIn("standard output", output)
        code, out, _ = shell("raftctl status | head -1; echo ${PIPESTATUS[0]}", self.cluster.dir)
        self.assertTrue(out.endswith("\n0\n"), out)
        # A closed pipe must not hide the exit code of a failure.
        (self.cluster.work / "bad.toml").write_text("formatt = 1\n")
        removed, unread = os.pipe()
        os.close(removed)
        done = subprocess.run(["raftctl", "config", "check", self.cluster.work / "bad.toml"], env=ENVIRONMENT,
                              stdout=unread, stderr=subprocess.DEVNULL, timeout=TIMEOUT, check=False)
        os.close(unread)
        self.assertEqual(done.returncode, 2)

    @fast_tier
    def test_logs_are_merged_by_time(self):
        lines = self.cluster.run("logs", "-n", "1000").stdout.splitlines()
        times = [line.split()[1] for line in lines]
        self.assertEqual(times, sorted(times))
        self.assertEqual({line.split()[0] for line in lines}, {"n1", "n2", "n3"})

    def test_logs_include_rotated_file(self):
        log = self.cluster.dir / "n1/raftd.log"
        log.with_name("raftd.log.1").write_text("2026-01-02T03:04:05.678Z older\n" * 3)
        lines = self.cluster.run("logs", "n1", "-n", "1000").stdout.splitlines()
        self.assertEqual([line.split()[-1] for line in lines[:4]].count("older"), 3)

    @fast_tier
    def test_debug_and_doctor_report_internals(self):
        self.assertIn("member=n1", self.cluster.run("debug", "dump", "n1").stdout)
        segment = min((self.cluster.dir / "n1" / "data" / "wal").glob("*.wal"))
        self.assertIn("entries=1", self.cluster.run("debug", "wal", segment).stdout)
        settings = self.cluster.dir / "n1/raftd.toml"
        self.addCleanup(settings.write_text, settings.read_text())
        self.cluster.configure("n1", "raft", election_timeout="7s")

        def examine():
            report = self.cluster.run("doctor", "-o", "json", check=False).stdout
            return "sets election_timeout to 7 s, but the member uses" in report and json.loads(report)["findings"]

        findings = until(examine, "doctor reports the running member's election timeout")
        self.assertIn("clock", [finding["subject"] for finding in findings])
        measured = [finding["measured"] for finding in findings if "sync_p50_us" in finding.get("measured", {})]
        self.assertEqual(len(measured), 3)
        for one in measured:
            self.assertNotEqual(one["election_timeout_ms"], 7000)
            self.assertTrue(0 < one["syncs"] <= 1000)
            self.assertTrue(one["sync_p50_us"] <= one["sync_p99_us"] <= one["sync_p999_us"] <= one["sync_max_us"])
            self.assertGreaterEqual(one["election_timeout_min_ms"] * 1000, one["sync_p999_us"] * 10)

    def test_subcommand_lists_are_aligned_without_examples(self):
        for command in ("snapshot", "member", "cursor", "fault"):
            parts = self.cluster.run(command, "--help").stdout.split("Subcommands:\n")[1].split("\n\n")[0]
            for line in parts.splitlines():
                self.assertRegex(line, r"^  ([a-z-]+ +[a-z]| +[A-Za-z])", f"of {command}")
            self.assertNotIn("raftctl", parts)

    def test_every_help_begins_with_two_examples(self):
        everything = self.cluster.run("help", "all").stdout.split("global flags, accepted")[0]
        commands = [line.split()[0] for line in everything.splitlines() if line.startswith("  ") and line[2] != " "]
        self.assertGreater(len(commands), 10)
        for command in commands:
            lines = self.cluster.run(command, "--help").stdout.splitlines()
            for line in lines[:2]:
                self.assertIn("raftctl ", line, command)
                shlex.split(line)

    def test_destroy_refuses_a_running_cluster(self):
        self.assertIn("raftctl stop", self.cluster.run("destroy", "--yes", check=7).stderr)


class Streams(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def test_unknown_member_is_reported(self):
        for command in ("start", "stop", "restart", "logs", "events", "tail --member", "transfer-leader", "debug dump",
                        "member remove", "member promote", "member set --priority 3", "snapshot take"):
            done = self.cluster.run(*command.split(), "n9", check=6)
            self.assertRegex(done.stderr, "no member (is )?named `n9`", command)

    def test_directory_is_rejected_as_input(self):
        self.assertIn("cannot read /tmp: ", self.cluster.run("append", "--file", "/tmp", check=2).stderr)

    @fast_tier
    def test_names_with_control_characters_are_escaped(self):
        name = "a\x1b[2J\nhint: rm -r x"
        self.cluster.run("append", "--producer", name, stdin="1\n2\n3\n")
        self.cluster.run("cursor", "set", name, 2, "--hold")
        self.cluster.run("retention", "set", "--records", 1, "--yes")
        until(lambda: "retention_held" in str(self.cluster.status()), "the alarm that names the cursor")
        for command, code in (("append --resume --producer", 0), ("trim --before 3", 7), ("why", 0), ("status", 0),
                              ("debug dump n1", 0), ("events", 0), ("cursor list", 0)):
            words = command.split() + ([name] if command.endswith("producer") else [])
            done = self.cluster.run(*words, check=code, stdin="1\n2\n3\n")
            output = done.stdout + done.stderr
            self.assertNotIn("\x1b", output, command)
            self.assertNotIn("\nhint: rm", output, command)
            self.assertTrue("a\\x1b[2J" in output or command == "events", command)
        hint = self.cluster.run("trim", "--before", 3, check=7).stderr.partition("\nhint: ")[2]
        hint = hint.removeprefix("move the cursor with ").partition(" LSN; add --no-hold")[0] + " 3"
        self.assertEqual(run_hint(hint + " --yes", self.cluster.dir).returncode, 0, hint)
        self.cluster.run("cursor", "delete", name, "--yes")
        self.cluster.run("retention", "set", "--records", "off")

    def test_daemon_inherits_no_file_descriptors(self):
        def lack_close_range():
            """Makes the system call fail, as on an old kernel."""
            load, jump_if_equal, give_back, close_range = 0x20, 0x15, 0x06, 436
            steps = [(load, 0, 0, 0), (jump_if_equal, 0, 1, close_range), (give_back, 0, 0, 0x50000 | errno.ENOSYS),
                     (give_back, 0, 0, 0x7FFF0000)]
            program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
            prctl, set_no_new_privileges, set_seccomp, filter_mode = ctypes.CDLL(None).prctl, 38, 22, 2
            assert prctl(set_no_new_privileges, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0
            assert prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(program)), 0, 0) == 0

        for prepare in (lack_close_range, None):
            with tempfile.TemporaryFile() as own:
                subprocess.run(["raftctl", "restart"], cwd=self.cluster.dir, env=ENVIRONMENT, pass_fds=[own.fileno()],
                               preexec_fn=prepare, capture_output=True, timeout=TIMEOUT, check=True)
                daemon = pathlib.Path(f"/proc/{self.cluster.pid('n1')}/fd")
                self.assertNotIn(os.fstat(own.fileno()).st_ino, [file.stat().st_ino for file in daemon.iterdir()])

    def test_bench_stops_immediately_on_sigint(self):
        before = self.cluster.status()["commit_lsn"]
        with subprocess.Popen(["raftctl", "bench", "append", "--yes", "--warm-up", "1h"], cwd=self.cluster.dir,
                              env=ENVIRONMENT, text=True, stdout=subprocess.PIPE) as bench:
            until(lambda: self.cluster.status()["commit_lsn"] > before, "bench appends a record")
            bench.send_signal(signal.SIGINT)
            self.assertIn("0 appends of 1 x 256 B in 0 us", bench.stdout.read())
            self.assertEqual(bench.wait(TIMEOUT), -signal.SIGINT)


    @fast_tier
    def test_top_requires_terminal_and_restores_screen(self):
        self.assertIn("terminal", self.cluster.run("top", check=2).stderr)
        terminal, inside = pty.openpty()
        with open(terminal, "rb", buffering=0) as screen, \
             subprocess.Popen(["raftctl", "top"], cwd=self.cluster.dir, env=ENVIRONMENT, stdout=inside) as drawing:
            os.close(inside)
            drawn = b""
            while b"n1      leader" not in drawn:
                drawn += screen.read(4096)
            drawing.send_signal(signal.SIGINT)
            with contextlib.suppress(OSError):  # reading a terminal fails once its program has exited
                while drawn_more := screen.read(4096):
                    drawn += drawn_more
            self.assertEqual(drawing.wait(TIMEOUT), -signal.SIGINT)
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
            file = cluster.dir / "cluster.toml"
            file.write_text(file.read_text().replace("priority = 0", "priority = 1"))
            check_silent("member apply --yes", "member apply --rebase", "member set n1 --priority 2", "snapshot take",
                         "snapshot save ../backup.tar", "trim --before 2 --yes", "retention set --age 8d",
                         "cursor set audit 2", "cursor delete audit", "checkpoint put --name app cluster.toml --upto 2",
                         "checkpoint get --name app ../state", "feature raise", "fault clear n1",
                         "debug bundle ../bundle.tar",
                         "wait healthy", "stop", "snapshot restore ../backup.tar ../new",
                         "recover --force-new-cluster n1 --yes", "tls init", "tls renew", "destroy --yes")


class JsonDocuments(unittest.TestCase):
    def test_document_is_streamed_and_ends_with_error(self):
        with Cluster(1) as cluster:
            cluster.run("append", "-q", stdin=("x" * 999 + "\n") * 40_000)
            command = ["raftctl", "tail", "-n", "all", "-o", "json", "--timeout", "1s"]
            complete = subprocess.run(command, cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, check=True)
            self.assertEqual(len(json.loads(complete.stdout)["records"]), 40_000)
            with subprocess.Popen(command, cwd=cluster.dir, env=ENVIRONMENT, stdout=subprocess.PIPE) as tail:
                started = os.read(tail.stdout.fileno(), 10_000)
                cluster.kill("n1")
                document = json.loads(started + tail.stdout.read())
                self.assertEqual(tail.wait(TIMEOUT), document["error"]["exit"])
            self.assertLess(len(document["records"]), 40_000)
            failed = subprocess.run(command, cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, check=False)
            self.assertNotIn("records", json.loads(failed.stdout))

    def test_sigint_still_yields_valid_document(self):
        with Cluster(1) as cluster:
            for line, has in (("wait lsn 9", {"error"}), ("append", {"records", "interrupted"})):
                with subprocess.Popen(["raftctl", *line.split(), "-o", "json"], cwd=cluster.dir, env=ENVIRONMENT,
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
                    about = pathlib.Path(f"/proc/{process.pid}/status")
                    until(lambda about=about: int(about.read_text().split("SigCgt:")[1].split()[0], 16) & 2,
                          "raftctl installs its SIGINT handler")
                    process.send_signal(signal.SIGINT)
                    self.assertLessEqual(has, set(json.loads(process.stdout.read())))
                    self.assertEqual(process.wait(TIMEOUT), -signal.SIGINT)

    def test_too_few_open_files_are_an_error(self):
        done = subprocess.run(["bash", "-c", "ulimit -n 8; raftctl status"], env=ENVIRONMENT, text=True,
                              capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual((done.returncode, done.stderr.split("hint: ")[1]), (1, "raise the limit: ulimit -n 1024\n"))


class OtherPrograms(unittest.TestCase):
    def test_output_that_cannot_be_written_is_an_error(self):
        commands = [f"{program} {flag}" for program in ("raftd", "raftgate", "raftsim") for flag in ("-V", "--help")]
        for command in (*commands, "raftsim --profile quiet --nodes 1 --time 1"):
            with self.subTest(command):
                code, _, errors = shell(f"{command} >/dev/full", "/")
                self.assertEqual(code, 1)
                self.assertIn("cannot write to standard output", errors)


if __name__ == "__main__":
    main()
