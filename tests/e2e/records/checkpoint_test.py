"""Tests uploading and downloading checkpoints, including during leader failures and concurrent appends."""

import hashlib
import json
import os
import signal
import subprocess
import unittest
import urllib.request

from tests.harness import wire
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, PacedWriter, main, suspend, until
from tests.harness.tiers import fast_tier, long_tier


class Checkpoints(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3)
        self.cluster.__enter__()
        self.addCleanup(self.cluster.__exit__, None, None, None)
        self.run_ = self.cluster.run

    def create(self, name, size):
        data = os.urandom(size)
        (self.cluster.dir / name).write_bytes(data)
        return data

    def fetched(self):
        self.run_("checkpoint", "get", "--name", "app", "back.bin", "--force")
        return (self.cluster.dir / "back.bin").read_bytes()

    def listed(self):
        return json.loads(self.run_("checkpoint", "list", "-o", "json").stdout)["checkpoints"]

    @fast_tier
    def test_a_checkpoint_is_deleted_after_confirmation(self):
        self.run_("append", "a", "b")
        first = self.create("state.bin", 10)
        self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", 1)
        self.run_("checkpoint", "put", "--name", "app", "-", "--upto", 2, stdin="later")
        self.run_("checkpoint", "delete", "end", "--yes", check=2)
        self.run_("checkpoint", "delete", 3, "--yes", check=6)
        delete = ("checkpoint", "delete", 2, "--name", "app")
        self.assertIn("delete the checkpoint for LSN 2", self.run_(*delete, check=2).stderr)
        self.run_(*delete, "--dry-run")
        self.assertEqual(len(self.listed()), 2)
        self.assertIn("its data can stay on disk", self.run_(*delete, "--yes").stderr)
        self.assertEqual(self.fetched(), first)

    def test_a_trim_reports_the_hold_that_stopped_it(self):
        self.run_("append", "a", "b", "c")
        self.run_("cursor", "set", "slow", 2, "--hold")
        put = ("checkpoint", "put", "--name", "app", "-", "--upto", 3, "--trim", "--yes")
        self.assertIn("cursor slow still holds the records starting at LSN 2", self.run_(*put, "-q", stdin="x").stderr)
        result = json.loads(self.run_(*put, "-o", "json", stdin="x").stdout)
        self.assertEqual((result["first_lsn"], result["held_by"]), (2, "slow"))

    def test_reader_continues_from_downloaded_checkpoint(self):
        self.run_("append", stdin="".join(f"{n}\n" for n in range(1, 31)))
        self.run_("checkpoint", "get", "--name", "app", check=6)
        data = self.create("state.bin", 3_000_001)
        self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", 31, check=6)
        self.run_("checkpoint", "put", "--name", "app", "nothing.bin", "--upto", 20, check=6)
        done = self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", 20, "--trim", "--yes", "-o",
                         "json")
        put = json.loads(done.stdout)
        self.assertEqual((put["upto"], put["size"], put["complete"]), (20, len(data), True))
        self.assertEqual((put["first_lsn"], put["held_by"]), (21, None))
        self.assertEqual(put["sha256"], hashlib.sha256(data).hexdigest())
        self.assertEqual(self.fetched(), data)
        out = subprocess.run(["raftctl", "checkpoint", "get", "--name", "app"], cwd=self.cluster.dir, env=ENVIRONMENT,
                             capture_output=True, timeout=60, check=True)
        self.assertEqual(out.stdout, data)
        self.assertIn("--from 21", out.stderr.decode())
        self.run_("checkpoint", "get", "--name", "app", "back.bin", check=7)  # an existing file is not overwritten
        result = json.loads(self.run_("checkpoint", "get", "--name", "app", "new.bin", "-o", "json").stdout)
        self.assertEqual(self.run_("tail", "--from", result["upto"] + 1, "--strict").stdout,
                         "".join(f"{n}\n" for n in range(21, 31)))
        self.assertEqual(self.run_("tail", "-n", "all").stdout.split()[0], "21")
        # Only a checkpoint at a later LSN can supersede it.
        self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", 20)  # repeating an upload is idempotent
        other = self.create("other.bin", 0)
        self.run_("checkpoint", "put", "--name", "app", "other.bin", "--upto", 20, check=7)
        self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", 15, check=6)
        self.run_("checkpoint", "put", "--name", "app", "other.bin", "--upto", 30)
        self.assertEqual(self.fetched(), other)
        self.assertEqual([c["upto"] for c in self.listed()], [20, 30])
        self.run_("trim", "--yes", "--before", 31)
        self.assertEqual([c["upto"] for c in self.listed()], [30])
        events = self.run_("events", "-n", 100).stdout
        self.assertIn("checkpoint_dropped", events)
        self.assertIn("trimmed", events)
        for name in self.cluster.names:
            self.run_("restart", name)
        self.run_("wait", "healthy")
        self.assertEqual(self.fetched(), other)
        self.assertEqual([c["upto"] for c in self.listed()], [30])

    def test_a_wrong_upload_with_the_same_hash_is_not_resumed_and_nothing_is_trimmed(self):
        self.run_("append", "one", "two")
        data = self.create("state.bin", 1000)
        for upto, stored in ((1, 400), (2, 1000)):  # an unfinished upload, and a complete one
            def upload_zeros(upto=upto, stored=stored):
                members = json.loads(self.run_("member", "list", "-o", "json").stdout)["members"]
                host, port = next(item["client"] for item in members if item["leader"]).split(":")
                with wire.handshake((host, int(port))) as connection:
                    connection.sendall(wire.put_checkpoint(1, upto, 1000, hashlib.sha256(data).digest(), bytes(stored)))
                    wire.receive(connection)
                return any(item["upto"] == upto for item in self.listed())
            until(upload_zeros, "the wrong upload")
            done = self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", upto, "--trim", "--yes",
                             check=8)
            self.assertIn("different bytes", done.stderr)
            self.assertEqual(self.listed()[-1]["received"], stored)
            self.assertEqual(self.run_("tail", "-n", "all").stdout, "one\ntwo\n")

    def test_dash_means_stdin_or_stdout(self):
        self.run_("append", stdin="one\ntwo\nthree\n")
        (self.cluster.dir / "-").write_text("an old file")
        self.run_("checkpoint", "put", "--name", "app", "-", "--upto", 3, "--trim", "--yes", stdin="state2\n")
        self.assertEqual(self.run_("checkpoint", "get", "--name", "app", "-").stdout, "state2\n")
        self.run_("checkpoint", "get", "--name", "app", "-", "-o", "json", check=2)
        self.assertEqual((self.cluster.dir / "-").read_text(), "an old file")
        self.run_("append", "four")
        full = "trap '' XFSZ; ulimit -f 100; exec raftctl checkpoint put --name app - --upto 4"  # simulates a full disk
        done = subprocess.run(["sh", "-c", full], cwd=self.cluster.dir, env=ENVIRONMENT, input=bytes(3_000_001),
                              capture_output=True, timeout=60, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(b"hint: set TMPDIR to another directory", done.stderr)
        self.assertEqual([c["upto"] for c in self.listed()], [3])

    @fast_tier
    def test_interrupted_upload_is_not_served(self):
        self.run_("append", "one")
        self.create("state.bin", 64 << 20)
        upload = subprocess.Popen(["raftctl", "checkpoint", "put", "--name", "app", "state.bin", "--upto", "1"],
                                  cwd=self.cluster.dir, env=ENVIRONMENT, stdout=subprocess.DEVNULL,
                                  stderr=subprocess.DEVNULL)
        until(lambda: any(c["received"] > 0 for c in self.listed()), "an upload in progress")
        upload.kill()
        upload.wait(60)
        self.run_("checkpoint", "get", "--name", "app", check=6)
        left = self.listed()
        self.assertEqual([c["complete"] for c in left], [False])
        data = self.create("small.bin", 70_000)
        self.run_("checkpoint", "put", "--name", "app", "small.bin", "--upto", 1)
        self.assertEqual(self.fetched(), data)
        self.run_("append", "two")
        self.run_("trim", "--yes", "--before", 3)
        self.assertEqual(self.listed(), [])

    def test_file_modified_during_upload_stores_no_wrong_chunks(self):
        """A later upload of the original file resumes after the stored chunks, so those must be correct."""
        self.run_("append", "one")
        data = self.create("state.bin", 64 << 20)
        with subprocess.Popen(["raftctl", "checkpoint", "put", "--name", "app", "state.bin", "--upto", "1"],
                              cwd=self.cluster.dir,
                              env=ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as upload:
            until(lambda: any(c["received"] > 0 for c in self.listed()), "an upload in progress")
            with open(self.cluster.dir / "state.bin", "r+b") as file:
                file.write(bytes(len(data)))
            self.assertIn("changed while it was being read", upload.communicate(timeout=60)[1])
        (self.cluster.dir / "state.bin").write_bytes(data)
        self.run_("checkpoint", "put", "--name", "app", "state.bin", "--upto", 1)
        self.assertEqual(self.fetched(), data)

    def test_upload_survives_leader_failure_under_load(self):
        data = self.create("state.bin", 16 << 20)
        with Load(self.cluster, writer_type=PacedWriter) as load:
            load.progress(20)
            upload = subprocess.Popen(["raftctl", "checkpoint", "put", "--name", "app", "state.bin", "--upto", "10"],
                                      cwd=self.cluster.dir, env=ENVIRONMENT, stdout=subprocess.PIPE,
                                      stderr=subprocess.PIPE, text=True)
            until(lambda: any(c["received"] > 1 << 20 for c in self.listed()) or upload.poll() is not None,
                  "an upload in progress")
            self.cluster.kill(self.cluster.wait_leader())
            load.progress(20)
            _, reported = upload.communicate(timeout=60)
            self.assertEqual(upload.returncode, 0, reported)
            self.run_("start")
            load.progress(20)
            load.finish()
        self.assertEqual(self.fetched(), data)
        self.assertEqual([c["complete"] for c in self.listed() if c["received"] == c["size"]], [True])


class LargeCheckpoint(unittest.TestCase):
    @long_tier
    def test_eight_megabytes_take_eight_round_trips(self):
        cluster = self.enterContext(Cluster(1))
        cluster.run("append", "a", "b")
        data = os.urandom(4_000_000).hex()

        def put_over_http():
            url = f"{cluster.url()}/v1/checkpoints/2?name=app"
            urllib.request.urlopen(urllib.request.Request(url, data.encode(), method="PUT"), timeout=TIMEOUT).close()

        def commit_index():
            return json.loads(cluster.run("status", "-o", "json").stdout)["commit_index"]

        for put in (lambda: cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin=data),
                    put_over_http):
            before = commit_index()
            put()
            self.assertLess(commit_index() - before, 12)  # each part is an entry, and the leader may add a few
            self.assertEqual(cluster.run("checkpoint", "get", "--name", "app", "-").stdout, data)


class DroppedCheckpoint(unittest.TestCase):
    @long_tier
    def test_a_download_starts_over_unless_it_has_printed_a_part(self):
        cluster = self.enterContext(Cluster(1, gateways=0))
        cluster.run("append", "a", "b")
        cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="x" * (64 << 20))
        files = cluster.work / "files"
        files.mkdir()

        def start(target):
            process = self.enterContext(subprocess.Popen(
                ["raftctl", "checkpoint", "get", "--name", "app", target, "--timeout", f"{TIMEOUT}s"], cwd=cluster.dir,
                env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
            self.addCleanup(process.kill)
            return process

        # The full pipe stops one download. The other one is short, so this loop does not sleep as until() does.
        to_pipe = start("-")
        self.assertEqual(os.read(to_pipe.stdout.fileno(), 1), b"x")
        to_file = start(files / "state")
        while not any(file.stat().st_size for file in files.iterdir()):
            self.assertIsNone(to_file.poll())
        suspend(to_file.pid)

        cluster.run("restart", "n1")  # ends both reads, which would otherwise survive the trim
        cluster.run("snapshot", "take")  # closes the archive, so that the trim removes the first checkpoint
        cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 2, "--trim", "--yes", stdin="newer")
        to_file.send_signal(signal.SIGCONT)
        self.assertIn(b"checkpoint for LSN 2", to_file.communicate(timeout=TIMEOUT)[1])
        self.assertEqual((files / "state").read_text(), "newer")
        output, errors = to_pipe.communicate(timeout=TIMEOUT)
        self.assertIn(b"dropped while it was being read", errors)
        self.assertEqual(set(output), set(b"x"))


if __name__ == "__main__":
    main()
