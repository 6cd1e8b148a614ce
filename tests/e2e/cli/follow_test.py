#!/usr/bin/env python3
"""How commands that follow something end: when nobody reads their output any more, whatever that output is, and by
Ctrl-C. A process that lives on unseen would poll the cluster for good, and take a core with it."""

import os
import pathlib
import pty
import select
import signal
import socket
import subprocess
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until

FOLLOWERS = (["tail", "-f"], ["events", "-f"], ["events", "-f", "-o", "jsonl"], ["logs", "-f"], ["status", "--watch"],
             ["append"])


def pipe():
    reader, writer = os.pipe()
    return os.fdopen(reader, "rb", buffering=0), writer


def socket_pair():
    """What Node.js gives its children."""
    mine, theirs = socket.socketpair()
    return mine, theirs.detach()


def tcp():
    with socket.create_server(("127.0.0.1", 0)) as server:
        theirs = socket.create_connection(server.getsockname())
        return server.accept()[0], theirs.detach()


class Unread(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()
        cls.cluster.run("append", "first")

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def start(self, command, output, **options):
        process = subprocess.Popen(["raftctl", *command], cwd=self.cluster.dir, env=ENVIRONMENT, stdout=output,
                                   stdin=subprocess.PIPE, stderr=subprocess.PIPE, **options)
        os.close(output)
        self.addCleanup(process.stdin.close)
        self.addCleanup(process.stderr.close)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def test_each_follower_ends_with_its_reader(self):
        for kind in (pipe, socket_pair, tcp):
            for command in FOLLOWERS:
                with self.subTest(f"{command} {kind.__name__}"):
                    reader, output = kind()
                    process = self.start(command, output)
                    if command == ["append"]:  # its input stays open
                        process.stdin.write(b"typed\n")
                        process.stdin.flush()
                    read = reader.read if kind is pipe else reader.recv
                    self.assertTrue(read(5))
                    reader.close()
                    self.assertEqual(process.wait(TIMEOUT), 0)
                    self.assertEqual(process.stderr.read(), b"")

    def test_wait_ends_too_but_not_as_if_it_had_come_true(self):
        reader, output = socket_pair()
        process = self.start(["wait", "lsn", "1000000", "--timeout", "1h"], output)
        reader.close()
        self.assertEqual(process.wait(TIMEOUT), 1)

    def test_who_waits_for_a_record_that_is_far_away_is_told(self):
        reader, output = pipe()
        with reader:
            process = self.start(["tail", "-f", "--from", "1000000"], output)
            until(lambda: select.select([process.stderr], [], [], 0)[0], "a word about what it waits for")
            last = self.cluster.status()["commit_lsn"]
            self.assertIn(f"waiting for record 1000000: the last one is {last}\n", process.stderr.readline().decode())

    def test_half_of_a_socket_is_no_reader_gone(self):
        """systemd shuts down the half of the journal's socket that nobody needs."""
        reader, output = socket_pair()
        with reader:
            reader.settimeout(TIMEOUT)
            reader.shutdown(socket.SHUT_WR)
            process = self.start(["tail", "-f", "-n", "1"], output)
            self.assertTrue(reader.recv(1000))
            for text in (b"one", b"two"):
                until(lambda text=text: self.cluster.run("append", text.decode()), "an append")
                self.assertEqual(reader.recv(100), text + b"\n")
            self.assertIsNone(process.poll())

    def test_what_is_under_way_is_appended_though_nobody_reads(self):
        before = self.cluster.status()["commit_lsn"]
        subprocess.run("seq 100000 | raftctl append | head -1", shell=True, cwd=self.cluster.dir, env=ENVIRONMENT,
                       stdout=subprocess.DEVNULL, timeout=TIMEOUT, check=True)
        until(lambda: self.cluster.status()["commit_lsn"] == before + 100000, "all records")


class Interrupted(unittest.TestCase):
    def test_a_shell_ends_its_loop(self):
        with Cluster(1) as cluster:
            cluster.run("append", "first")
            for command in ("tail -f", "events -f", "logs -f", "status --watch", "append"):
                mine, theirs = pty.openpty()
                shell = subprocess.Popen(["bash", "-c", f"for i in 1 2 3; do echo round $i; raftctl {command}; done"],
                                         cwd=cluster.dir, env=ENVIRONMENT, stdin=theirs, stdout=theirs,
                                         stderr=theirs, start_new_session=True,
                                         preexec_fn=lambda: os.close(os.open(os.ttyname(0), os.O_RDWR)))
                os.close(theirs)
                seen = b""
                awaited = {"append": b"round 1"}.get(command, b"\n")
                while seen.count(b"\n") < 2 and not (command == "append" and awaited in seen):
                    seen += os.read(mine, 4096)
                if command == "append":  # once it reads
                    os.write(mine, b"typed\n")
                    while b"\n2\r" not in seen:  # its LSN
                        seen += os.read(mine, 4096)
                os.write(mine, b"\x03")
                self.assertEqual(shell.wait(TIMEOUT), -signal.SIGINT, command)
                os.close(mine)
                self.assertNotIn(b"round 2", seen)

    def test_the_shell_sees_130(self):
        with Cluster(1) as cluster:
            cluster.run("append", "first")
            shell = subprocess.Popen(["bash", "-c", "trap : INT; raftctl tail -f; echo $?"], cwd=cluster.dir,
                                     env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, start_new_session=True)
            self.assertEqual(shell.stdout.readline(), "first\n")
            os.killpg(shell.pid, signal.SIGINT)
            self.assertEqual(shell.communicate(timeout=TIMEOUT)[0], "130\n")


if __name__ == "__main__":
    main()
