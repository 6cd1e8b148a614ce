"""Tests consumers in raftctl: `tail --exec`, cursors whose records were trimmed, and `tail --with-time`."""

import datetime
import json
import os
import signal
import subprocess
import time
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.helpers import numbers
from tests.harness.tiers import fast_tier

PRINT = "cat; echo"
# Prints the record. For LSN 3, then waits until the test writes a line to the named pipe `resume`.
PAUSE_AT_3 = PRINT + "; if [ $RAFTD_LSN = 3 ]; then read line <resume; fi"


class Usage(unittest.TestCase):
    def test_conflicting_flags_are_rejected_before_connecting(self):
        lines = [f"--cursor c --exec true {flags}" for flags in (
            "--with-lsn", "--with-time", "--format nul", "--data base64", "-o json", "-o jsonl", "--stale",
            "--member n1", "--from 1", "-n 1")]
        for line in (*lines, "--exec true", "--cursor c --exec=", "--skip-trimmed",
                     "--cursor c --skip-trimmed --strict", "--with-time --format length"):
            raftctl("--endpoint", "127.0.0.1:1", "tail", *line.split(), check=2)
        raftctl("--endpoint", "127.0.0.1:1", "tail", "--cursor", "c", "--exec", " ", check=2)

    def test_commit_names_its_replacement(self):
        done = raftctl("--endpoint", "127.0.0.1:1", "tail", "--cursor", "c", "--commit", check=2)
        self.assertRegex(done.stderr, "hint: .*tail --cursor c --exec COMMAND")


class Consumer(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(1, gateways=0).__enter__()
        self.addCleanup(self.cluster.__exit__, None, None, None)
        self.ctl = self.cluster.run

    def consume(self, command, *flags, **options):
        return self.ctl("tail", "--cursor", "jobs", "--exec", command, *flags, **options)

    def position(self):
        return int(self.ctl("cursor", "get", "jobs").stdout)

    def start(self, command, *flags):
        process = subprocess.Popen(["raftctl", "tail", "--cursor", "jobs", "--exec", command, *flags], text=True,
                                   cwd=self.cluster.dir, env=ENVIRONMENT, stdout=subprocess.PIPE,
                                   stderr=subprocess.PIPE, start_new_session=True)

        def stop():
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            with process:
                pass
        self.addCleanup(stop)
        return process

    def start_paused(self):
        """Starts a consumer at LSN 1, and returns it once the command for LSN 3 is running."""
        if not (self.cluster.dir / "resume").exists():
            os.mkfifo(self.cluster.dir / "resume")
        self.ctl("cursor", "set", "jobs", 1)
        process = self.start(PAUSE_AT_3)
        self.assertEqual("".join(process.stdout.readline() for _ in range(3)), numbers(1, 3))
        return process

    def resume(self):
        (self.cluster.dir / "resume").write_text("\n")

    @fast_tier
    def test_no_job_is_skipped_if_the_worker_crashes(self):
        self.ctl("append", stdin=numbers(1, 100))
        crashed = self.consume("if [ $RAFTD_LSN = 5 ]; then kill -KILL $$; fi; " + PRINT, "-f", check=1)
        self.assertEqual((crashed.stdout, self.position()), (numbers(1, 4), 5))
        self.assertIn("LSN 5 was killed by signal 9", crashed.stderr)
        self.ctl("cursor", "set", "jobs", 5, "--hold")
        failed = self.consume("exit 3", check=1)
        self.assertIn("LSN 5 failed with exit code 3", failed.stderr)
        self.assertIn("raftctl cursor set jobs 6\n", failed.stderr)
        self.assertEqual(self.consume(PRINT, "--count", 2).stdout, numbers(5, 6))
        self.assertEqual(self.consume(PRINT, "--to", 9, "-f").stdout, numbers(7, 9))
        self.assertEqual(self.consume(PRINT, "--to", 8).stdout, "")
        self.assertEqual(self.consume(PRINT, "--to", "-1h").stdout, "")
        self.assertEqual(self.consume(PRINT).stdout, numbers(10, 100))
        self.assertEqual((self.consume(PRINT).stdout, self.position()), ("", 101))

    @fast_tier
    def test_command_receives_the_record_and_its_metadata(self):
        self.assertEqual((self.consume("false").stdout, self.position()), ("", 1))  # the log is empty
        records = ["a\0b", "", "x" * 1_000_000]  # the last one is larger than a pipe buffer
        self.ctl("append", stdin="".join(record + "\n" for record in records))
        times = [json.loads(line)["timestamp_ms"] for line in self.ctl("tail", "-o", "jsonl").stdout.splitlines()]
        self.assertEqual(self.consume("cat; echo .").stdout, "".join(record + ".\n" for record in records))
        self.ctl("cursor", "set", "jobs", 1)
        unread = self.consume("echo $RAFTD_LSN $RAFTD_TIMESTAMP_MS")
        self.assertEqual(unread.stdout, "".join(f"{lsn} {time}\n" for lsn, time in enumerate(times, 1)))
        self.ctl("cursor", "set", "jobs", 3)
        self.assertNotIn("socket:", self.consume("ls -l /proc/$$/fd", "--count", 1).stdout)
        self.ctl("cursor", "set", "jobs", 3)
        self.assertIn("killed by signal 13", self.consume("kill -PIPE $$", check=1).stderr)

        time = datetime.datetime.fromtimestamp(times[0] // 1000, datetime.timezone.utc)
        line = f"{time:%Y-%m-%dT%H:%M:%S}.{times[0] % 1000:03}Z\ta\\x00b\n"
        self.assertEqual(self.ctl("tail", "--to", 1, "--with-time").stdout, line)
        self.assertEqual(self.ctl("tail", "--to", 1, "--with-time", "--with-lsn").stdout, "1\t" + line)

    def test_signals_leave_the_cursor_at_the_first_unprocessed_record(self):
        self.ctl("append", stdin=numbers(1, 5))
        # Ctrl-C also reaches the command, so its record remains unprocessed.
        process = self.start_paused()
        os.killpg(process.pid, signal.SIGINT)
        self.assertEqual((process.wait(TIMEOUT), self.position()), (-signal.SIGINT, 3))
        # A signal for raftctl alone lets the command finish.
        process = self.start_paused()
        process.terminate()
        self.assertIn("waiting for the command for LSN 3", process.stderr.readline())
        self.resume()
        self.assertEqual((process.wait(TIMEOUT), process.stdout.read(), self.position()), (-signal.SIGTERM, "", 4))
        # A consumer that follows the log commits whenever it has caught up.
        process = self.start(PRINT, "-f")
        until(lambda: self.position() == 6, "the consumer to catch up")
        self.ctl("append", 6)
        until(lambda: self.position() == 7, "the new record to be processed")
        process.terminate()
        self.assertEqual((process.wait(TIMEOUT), process.stdout.read()), (-signal.SIGTERM, numbers(4, 6)))

    def test_a_hangup_interrupts_the_consumer_unless_it_is_ignored(self):
        self.ctl("append", stdin=numbers(1, 5))
        words = ["raftctl", "tail", "--cursor", "jobs", "--exec", "kill -HUP $PPID"]
        for flag, expected in (("--default-signal=HUP", (-signal.SIGHUP, 4)), ("--ignore-signal=HUP", (0, 6))):
            self.ctl("cursor", "set", "jobs", 3)
            done = subprocess.run(["env", flag, *words], cwd=self.cluster.dir, env=ENVIRONMENT, capture_output=True,
                                  timeout=TIMEOUT, check=False)
            self.assertEqual((done.returncode, self.position()), expected)

    def test_consumer_stops_if_another_process_moves_the_cursor(self):
        self.ctl("append", stdin=numbers(1, 5))
        process = self.start_paused()
        self.ctl("cursor", "set", "jobs", 5)
        self.resume()
        self.assertEqual((process.wait(TIMEOUT), self.position()), (7, 5))
        self.assertIn("another process changed the cursor", process.stderr.read())

    def test_trimmed_records_are_an_error_unless_skipped(self):
        self.ctl("append", stdin=numbers(1, 12))
        modes = {"exec": ["--exec", PRINT], "read": []}
        for name in modes:
            self.ctl("cursor", "set", name, 3)
        self.ctl("trim", "--before", 10, "--yes")
        for name, flags in modes.items():
            refused = self.ctl("tail", "--cursor", name, *flags, check=6)
            self.assertRegex(refused.stderr, r"oldest available LSN is 10\nhint: .* --skip-trimmed")
            self.assertEqual((refused.stdout, self.ctl("cursor", "get", name).stdout), ("", "3\n"))
            skipped = self.ctl("tail", "--cursor", name, *flags, "--skip-trimmed")
            self.assertIn("warning", skipped.stderr)
            self.assertEqual((skipped.stdout, self.ctl("cursor", "get", name).stdout),
                             (numbers(10, 12), "13\n" if flags else "3\n"))
        self.assertEqual(self.consume(PRINT).stdout, numbers(10, 12))  # a new cursor has lost nothing
        # The cursor moves past the gap even if no record follows the gap.
        self.ctl("append", 13)
        self.ctl("trim", "--before", 14, "--yes")
        self.assertEqual(self.ctl("tail", "--cursor", "exec", *modes["exec"], "--skip-trimmed").stdout, "")
        self.assertEqual(self.ctl("cursor", "get", "exec").stdout, "14\n")

    def test_trim_past_the_final_position_is_an_error(self):
        self.ctl("append", "a")
        trim = "raftctl append b c >&2 && raftctl trim --before 3 --yes >&2"
        self.assertIn("oldest available LSN is 3", self.ctl("tail", "--cursor", "c", "--exec", trim, check=6).stderr)

    def test_skip_trimmed_also_covers_the_final_position(self):
        trim = "raftctl trim --before end --yes"
        self.ctl("append", "a", "b")
        self.assertIn("skipping", self.consume(f'{trim}; test "$(cat)" = a', "--skip-trimmed", check=1).stderr)
        self.ctl("append", "c")
        ms = json.loads(self.ctl("get", "end", "-o", "json").stdout)["timestamp_ms"]
        until(lambda: time.time() * 1000 > ms + 2, "a later timestamp")
        self.ctl("append", "d")
        done = self.consume(f"cat; {trim} >&2", "--skip-trimmed", "--to", f"@{ms // 1000}.{ms % 1000:03}")
        self.assertEqual(done.stdout, "c")

    def test_trim_and_retention_name_the_cursors_that_they_overtake(self):
        self.ctl("append", stdin=numbers(1, 20))
        for name, lsn in (("a\x1b", 2), ("b", 10), ("safe", 11)):
            self.ctl("cursor", "set", name, lsn)
        text = "2 cursors: a\\x1b (LSN 2), b (LSN 10)"
        overtaken = [{"name": "a\x1b", "lsn": 2}, {"name": "b", "lsn": 10}]

        def listed(*command):
            return json.loads(self.ctl(*command, "-o", "json").stdout)["overtaken_cursors"]
        for command in (["trim", "--before", 11], ["retention", "set", "--records", 10]):
            self.assertIn(f"overtake {text}; nothing was done", self.ctl(*command, check=2).stderr)
            self.assertIn(f"overtake {text}\n", self.ctl(*command, "--dry-run").stdout)
            self.assertEqual(listed(*command, "--dry-run"), overtaken)
        self.assertEqual(listed("trim", "--before", 2, "--yes"), [])
        self.assertIn("1 cursor: a\\x1b (LSN 2)\n", self.ctl("trim", "--before", 4, "--yes").stderr)
        self.assertEqual(listed("trim", "--before", 5, "--yes"), overtaken[:1])
        self.ctl("cursor", "set", "b", 10, "--hold")
        self.assertEqual(listed("retention", "set", "--records", 1, "--yes"), overtaken[:1])


if __name__ == "__main__":
    main()
