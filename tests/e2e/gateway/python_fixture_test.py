"""Checks that raftd.testing.cluster() and the FAQ's script start a cluster, and leave no process or directory behind
however they end. A shell script in place of raftctl injects the faults."""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
import unittest.mock

from client.python import raftd
from client.python.raftd import testing
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, main, stop_processes, suspend, until
from tests.harness.tiers import long_tier

PROGRAM = """
import sys, raftd.testing
with raftd.testing.cluster(raftctl=sys.argv[1]) as url:
    print(url, flush=True)
    sys.stdin.read()
"""


def find_pytest():
    """Returns an interpreter that has pytest. Debian's package serves only Debian's interpreter."""
    for python in filter(shutil.which, (sys.executable, "/usr/bin/python3")):
        if subprocess.run([python, "-c", "import pytest"], capture_output=True, check=False).returncode == 0:
            return python
    return None


class Fixture(unittest.TestCase):
    def setUp(self):
        self.work = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftd-e2e-")))
        self.temporary = self.work / "tmp"
        self.temporary.mkdir()
        self.addCleanup(lambda: stop_processes(self.find_processes()))

        # The variables of a user's real cluster must have no effect.
        self.enterContext(unittest.mock.patch.object(tempfile, "tempdir", str(self.temporary)))
        self.enterContext(unittest.mock.patch.dict(
            os.environ, PATH=ENVIRONMENT["PATH"], TMPDIR=str(self.temporary), PYTHONPATH=str(ROOT / "client/python"),
            PYTHONDONTWRITEBYTECODE="1", RAFTCTL_CREDENTIALS=str(self.work / "missing")))

    def find_processes(self):
        """Returns the processes that have inherited the test's TMPDIR."""
        found = []
        for file in pathlib.Path("/proc").glob("[0-9]*/environ"):
            with contextlib.suppress(OSError):
                if b"TMPDIR=%b\0" % bytes(self.temporary) in file.read_bytes():
                    found.append(int(file.parent.name))
        return found

    def find_leftovers(self):
        return self.find_processes() + os.listdir(self.temporary)

    def wrap_raftctl(self, start):
        """Returns a program that acts like raftctl, but first runs the shell commands `start` for `raftctl start`."""
        file = self.work / "wrapper"
        file.write_text(f'#!/bin/sh\nif [ "$1" = start ]; then\n{start}\nfi\nexec raftctl "$@"\n')
        file.chmod(0o755)
        return file

    def start_program(self, raftctl):
        process = self.enterContext(subprocess.Popen(
            [sys.executable, "-c", PROGRAM, raftctl], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL, text=True, start_new_session=True))
        self.addCleanup(process.kill)
        return process

    def test_two_clusters_are_separate_and_are_removed_after_an_exception(self):
        with self.assertRaisesRegex(KeyError, "from the test"):
            with testing.cluster() as first, testing.cluster(members=3) as second:
                for url, members in ((first, 1), (second, 3)):
                    with raftd.Log(url, timeout=TIMEOUT) as log:
                        self.assertEqual(log.append("hello").last_lsn, 1)
                        self.assertEqual(len(log.status()["members"]), members)
                self.assertEqual(len(self.find_processes()), 2 + 4 * 2)  # supervisors, members and gateways

                # A running member would exit by itself when its directory is removed.
                for pid in self.find_processes():
                    self.assertNotIn(b"RAFTCTL_", pathlib.Path(f"/proc/{pid}/environ").read_bytes())
                    if pathlib.Path(f"/proc/{pid}/comm").read_text().startswith("raft"):
                        suspend(pid)
                raise KeyError("from the test")
        self.assertEqual(self.find_leftovers(), [])

    def test_a_lost_race_for_a_port_is_repeated(self):
        def use_cluster():
            with testing.cluster(raftctl=wrapper) as url, raftd.Log(url, timeout=TIMEOUT) as log:
                return log.append("hello").last_lsn

        # Each start shows its cluster.toml, and waits until the test has removed the copy.
        copy = self.work / "cluster.toml"
        wrapper = self.wrap_raftctl(f'cp "$3/cluster.toml" {copy}.new; mv {copy}.new {copy}\n'
                                    f'while [ -e {copy} ]; do sleep 0.02; done')
        pool = concurrent.futures.ThreadPoolExecutor()
        result = pool.submit(use_cluster)

        for listener in ("peer", "http"):
            until(lambda: copy.exists() or result.done(), "the next attempt")
            self.assertFalse(result.done(), result.done() and result.exception())
            port = int(re.search(rf'^{listener} = ".*:(\d+)"', copy.read_text(), re.M)[1])
            self.enterContext(socket.create_server(("127.0.0.1", port)))
            copy.unlink()

        until(lambda: copy.unlink(missing_ok=True) or result.done(), "the start succeeds")
        self.assertEqual(result.result(), 1)
        self.assertEqual(self.find_leftovers(), [])

    def test_a_failed_start_says_why_and_leaves_nothing(self):
        def assert_fails(kind, message, **options):
            with self.assertRaisesRegex(kind, message), testing.cluster(**options):
                self.fail("the cluster has started")
            self.assertEqual(self.find_leftovers(), [])

        with unittest.mock.patch.dict(os.environ, PATH=str(self.work)):
            assert_fails(FileNotFoundError, "raftctl was not found; on Linux, install the package raftd")
        assert_fails(RuntimeError, "raftctl init exited with code 2: .* must have 1 to 9 voters", members=10)
        assert_fails(RuntimeError, "(?s)raftctl start exited with code 1: .*injected",
                     raftctl=self.wrap_raftctl('raftctl "$@" >/dev/null; echo injected >&2; exit 1'))
        assert_fails(RuntimeError, "did not finish within 1 s", timeout=1, raftctl=self.wrap_raftctl("sleep 600"))

    def test_ctrl_c_removes_the_cluster_before_the_program_exits(self):
        process = self.start_program("raftctl")
        self.assertIn("http://", process.stdout.readline())
        os.killpg(process.pid, signal.SIGINT)
        self.assertEqual(process.wait(TIMEOUT), -signal.SIGINT)
        self.assertEqual(self.find_leftovers(), [])

        # This start hangs after the members have detached from it.
        process = self.start_program(self.wrap_raftctl(f'raftctl "$@"; touch {self.work}/started; sleep 600'))
        until((self.work / "started").exists, "the members run")
        os.killpg(process.pid, signal.SIGINT)
        self.assertEqual(process.wait(TIMEOUT / 2), -signal.SIGINT)  # before the fixture's own timeout
        self.assertEqual(self.find_leftovers(), [])

    def test_a_killed_program_or_a_terminated_supervisor_leaves_nothing(self):
        process = self.start_program("raftctl")
        self.assertIn("http://", process.stdout.readline())
        os.killpg(process.pid, signal.SIGKILL)
        until(lambda: not self.find_leftovers(), "the supervisor removes the cluster")

        # A service manager sends SIGTERM to every process.
        with testing.cluster():
            for pid in self.find_processes():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
        self.assertEqual(self.find_leftovers(), [])

    def test_a_forked_child_neither_removes_nor_keeps_the_cluster(self):
        program = """if True:
            import os, sys, raftd.testing
            reading, writing = os.pipe()
            with raftd.testing.cluster() as url:
                if os.fork() == 0:
                    sys.exit()
                os.wait()
                if os.fork() == 0:  # This child lives until its parent exits.
                    os.close(writing)
                    os.read(reading, 1)
                    os._exit(0)
                raftd.Log(url).append("hello")
            """
        subprocess.run([sys.executable, "-c", program], timeout=TIMEOUT, check=True)
        self.assertEqual(os.listdir(self.temporary), [])

    def test_the_script_of_the_faq_cleans_up_after_a_failure(self):
        [script] = re.findall(r"^```sh file=with-cluster\n(.*?)^```", (ROOT / "docs/guides/faq.md").read_text(),
                              re.M | re.S)
        del os.environ["RAFTCTL_CREDENTIALS"]
        for ending, code in (("exit 42", 42), ("kill -INT 0", -signal.SIGINT)):
            test = f"curl -sf --noproxy '*' -d hello $TEST_URL/v1/records && {ending}"
            done = subprocess.run(["bash", "-c", script, "with-cluster", "sh", "-c", test], capture_output=True,
                                  timeout=TIMEOUT, start_new_session=True, check=False)
            self.assertEqual(done.returncode, code, done.stderr)
            self.assertEqual(self.find_leftovers(), [])

    def test_the_fixture_of_the_guide(self):
        python = find_pytest()
        if python is None:
            self.skipTest("NOT TESTED: the pytest fixture in docs/guides/python.md (requires python3-pytest)")
        guide = (ROOT / "docs/guides/python.md").read_text()
        (self.work / "test_guide.py").write_text(re.search(r"^import pytest\n.*?(?=^```)", guide, re.M | re.S)[0])
        done = subprocess.run([python, "-m", "pytest"], cwd=self.work, text=True, capture_output=True, timeout=TIMEOUT,
                              check=False)
        self.assertIn("1 passed", done.stdout)
        self.assertEqual(self.find_leftovers(), [])

    @long_tier
    def test_clusters_that_start_together_on_the_same_ports(self):
        def use_cluster(number):
            with testing.cluster(raftctl=wrapper) as url, raftd.Log(url, timeout=TIMEOUT) as log:
                log.append(str(number))
                return [int(record.data) for record in log.tail()]

        # The first attempt of each cluster gets the same base port.
        wrapper = self.work / "wrapper"
        wrapper.write_text('#!/bin/sh\ncase $1$2 in\n'
                           'init*/0/test) exec raftctl init "$2" --nodes 1 --base-port 9400 -o json;;\n'
                           '*) exec raftctl "$@";;\nesac\n')
        wrapper.chmod(0o755)
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            self.assertEqual(list(pool.map(use_cluster, range(4))), [[0], [1], [2], [3]])
        self.assertEqual(self.find_leftovers(), [])


if __name__ == "__main__":
    main()
