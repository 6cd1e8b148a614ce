"""Tests the installed library's checkpoint calls, and the replica in docs/guides/cpp.md, against a real cluster.

Without this test, an application could load corrupt state, find a partial file, or stop when another replica trims.

usage: checkpoint_test.py PREFIX COMPILER [COMPILER_FLAG...]
"""

import hashlib
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import unittest

from tests.harness import wire
from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT, Cluster, main, suspend, until
from tests.install.client_test import output_of, static_flags

PREFIX, *COMPILER = sys.argv[1:]
HOST, PORT = "127.0.0.1", BASE_PORT + 100


class ProgramTest(unittest.TestCase):
    """Builds the program that source() returns, and gives each case a cluster and an empty directory."""

    @classmethod
    def setUpClass(cls):
        cls.program = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()), "program")
        output_of(*COMPILER, "-std=c++20", "-o", cls.program, "-x", "c++", "-", *static_flags(PREFIX),
                  input=cls.source())

    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, gateways=0))
        self.files = self.cluster.work / "files"
        self.files.mkdir()

    def start(self, *arguments, **options):
        process = self.enterContext(subprocess.Popen([self.program, *arguments], cwd=self.files, **options))
        self.addCleanup(process.kill)
        return process

    def disconnect(self, process):
        """Suspends `process` and closes its connections, so that it is sent nothing until it continues."""
        suspend(process.pid)
        self.cluster.run("restart", "n1")


class Calls(ProgramTest):
    @staticmethod
    def source():
        return (ROOT / "tests/install/checkpoint_calls.cpp").read_text()

    def setUp(self):
        super().setUp()
        self.cluster.run("append", "a", "b", "c")

    def call(self, *arguments, data=b"", fails=None, prefix=()):
        """Returns the output of a call, or its error, which must have the code `fails`."""
        done = subprocess.run([*prefix, self.program, f"{HOST}:{PORT}", *map(str, arguments)], cwd=self.files,
                              input=data, capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual((done.returncode, done.stderr.decode().split(":")[0]), (1, fails) if fails else (0, ""),
                         done.stderr)
        return done.stderr.decode() if fails else done.stdout

    def assert_files(self, **expected):
        self.assertEqual(sorted(os.listdir(self.files)), sorted(expected))
        for name, data in expected.items():
            self.assertTrue((self.files / name).read_bytes() == data, f"{name} has other content")

    def upload_raw(self, upto, data, sent, offset=0):
        """Uploads the bytes `sent` under the size and the hash of `data`."""
        with wire.handshake((HOST, PORT)) as connection:
            connection.sendall(wire.put_checkpoint(1, upto, len(data), hashlib.sha256(data).digest(), sent, offset))
            wire.receive(connection)

    def test_the_newest_checkpoint_is_loaded_from_either_source(self):
        first, second = os.urandom(700_001), os.urandom(1_300_001)  # several parts, and several blocks of a file
        self.call("store", 1, data=first)
        self.call("store", 1, data=first)
        self.assertEqual(self.call("load_file", "state"), b"1")
        self.assert_files(state=first)

        (self.files / "state").write_bytes(second)
        self.call("store_file", 2, "state")
        self.upload_raw(3, b"incomplete", b"inc")
        self.assertTrue(self.call("load") == b"2 " + second)
        self.call("store", 1, data=b"outdated", fails="conflict")

        self.call("store", 3, data=b"")
        self.assertEqual(self.call("load"), b"3 ")
        self.assertEqual(self.call("load_file", self.files / "state"), b"3")
        self.assert_files(state=b"")

    def test_a_missing_checkpoint_is_an_error_only_after_a_trim(self):
        self.assertEqual((self.call("load"), self.call("load_file", "state")), (b"", b""))
        self.cluster.run("trim", "--before", 2, "--yes")
        self.assertIn("before LSN 2 were trimmed", self.call("load", fails="not_found"))
        self.call("load_file", "state", fails="not_found")
        self.assert_files()

    def test_the_hint_for_trimmed_records_leads_to_the_checkpoint(self):
        self.cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 2, "--trim", "--yes", stdin="state")
        self.assertIn("load_checkpoint()", self.call("tail", fails="not_found"))

    def test_corrupt_data_is_not_loaded(self):
        self.upload_raw(1, b"right", b"wrong")
        (self.files / "old").write_bytes(b"old")
        self.call("load", fails="damaged")
        self.call("load_file", "old", fails="damaged")
        self.call("load_file", "new", fails="damaged")
        self.assert_files(old=b"old")

    def test_a_store_fails_if_another_upload_supplies_a_wrong_part(self):
        def received():
            listed = json.loads(self.cluster.run("checkpoint", "list", "-o", "json").stdout)["checkpoints"]
            return sum(upload["received"] for upload in listed)

        data = bytes(64 << 20)
        (self.files / "state").write_bytes(data)
        writer = self.start(f"{HOST}:{PORT}", "store_file", "1", "state", stderr=subprocess.PIPE, text=True)
        until(received, "an upload in progress")
        self.disconnect(writer)
        self.upload_raw(1, data, b"wrong", offset=received())

        writer.send_signal(signal.SIGCONT)
        self.assertRegex(writer.communicate(timeout=TIMEOUT)[1], "^damaged: .* could not be verified")

    def test_file_errors_leave_the_files_unchanged(self):
        self.call("store_file", 1, "missing", fails="io")
        self.call("store_file", 1, ".", fails="io")
        self.call("store", 1, data=bytes(700_000))
        self.call("load_file", "missing/state", fails="io")

        (self.files / "old").write_bytes(b"old")
        (self.files / "link").symlink_to("old")
        self.call("load_file", "link", fails="bad_input")
        full_disk = ("sh", "-c", "trap '' XFSZ; ulimit -f 100; exec \"$@\"", "sh")
        self.call("load_file", "old", fails="io", prefix=full_disk)
        self.assert_files(old=b"old", link=b"old")

    def test_a_load_starts_over_if_its_checkpoint_is_dropped(self):
        self.call("store", 1, data=bytes(64 << 20))  # far more than the sockets hold
        loader = self.start(f"{HOST}:{PORT}", "load_file", "state", stdout=subprocess.PIPE)

        # The download is short, so this loop does not sleep as until() does.
        while not any(file.stat().st_size for file in self.files.iterdir()):
            self.assertIsNone(loader.poll())
        self.disconnect(loader)
        self.assertFalse((self.files / "state").exists())

        self.cluster.run("snapshot", "take")  # closes the archive, so that the trim removes the first checkpoint
        self.call("store", 3, data=b"newer")
        self.cluster.run("trim", "--before", 4, "--yes")
        loader.send_signal(signal.SIGCONT)
        self.assertEqual(loader.communicate(timeout=TIMEOUT)[0], b"3")
        self.assert_files(state=b"newer")


class GuideReplica(ProgramTest):
    @staticmethod
    def source():
        section = (ROOT / "docs/guides/cpp.md").read_text(encoding="utf-8").split("\n## Checkpoints\n")[1]
        return re.search(r"```cpp\n(.*?)```", section, re.S)[1].replace(":7201", f":{PORT}")

    def start_replica(self, name):
        with open(self.files / f"{name}.out", "wb") as output, open(self.files / f"{name}.err", "wb") as errors:
            return self.start(stdout=output, stderr=errors)

    def assert_applies(self, name, lsns):
        """Checks that the replica prints exactly `lsns`, each with the state that records of three bytes yield."""
        output = self.files / f"{name}.out"
        until(lambda: re.search(rf"^{lsns[-1]} \d+\n", output.read_text(), re.M), f"{name} at LSN {lsns[-1]}")
        lines = output.read_text().splitlines()
        for line, lsn in zip(lines, lsns):
            self.assertEqual(line, f"{lsn} {3 * lsn}")
        self.assertEqual(len(lines), len(lsns))

    def append_unseen(self, replica, count):
        """Suspends `replica` and appends records. Closes their archive, because a running tail can otherwise still
        read them after a trim."""
        self.disconnect(replica)
        self.cluster.run("append", stdin="abc\n" * count)
        self.cluster.run("snapshot", "take")

    def test_an_overtaken_replica_reloads(self):
        slow = self.start_replica("slow")
        self.cluster.run("append", stdin="abc\n" * 1500)
        self.assert_applies("slow", range(1, 1501))

        # A second replica starts from the first one's checkpoint, and trims records that the first one lacks.
        self.append_unseen(slow, 1000)
        fast = self.start_replica("fast")
        self.cluster.run("append", stdin="abc\n" * 1000)
        self.assert_applies("fast", range(1001, 3501))
        fast.kill()

        slow.send_signal(signal.SIGCONT)
        self.assert_applies("slow", [*range(1, 1501), *range(3001, 3501)])
        self.assertIn("were trimmed; the oldest available LSN is 3001", (self.files / "slow.err").read_text())

        # If no checkpoint covers a trim, the replica must neither continue with a wrong state nor reload forever.
        self.append_unseen(slow, 10)
        self.cluster.run("trim", "--before", "end", "--yes")
        slow.send_signal(signal.SIGCONT)
        self.assertEqual(slow.wait(TIMEOUT), 1)
        self.assertIn("there is no checkpoint", (self.files / "slow.err").read_text())


if __name__ == "__main__":
    del sys.argv[1:]  # unittest would take the arguments for the names of cases
    main()
