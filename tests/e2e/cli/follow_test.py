"""Tests that long-running commands exit on Ctrl-C and when the reader closes their output, be it a pipe or a socket.

A process that failed to exit would poll the cluster forever and waste CPU time."""

import contextlib
import os
import pty
import select
import signal
import socket
import subprocess
import unittest
import unittest.mock

from client.python import raftd
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until

FOLLOWERS = (["tail", "-f"], ["events", "-f"], ["events", "-f", "-o", "jsonl"], ["logs", "-f"], ["status", "--watch"],
             ["append"])


def pipe():
    reader, writer = os.pipe()
    return os.fdopen(reader, "rb", buffering=0), writer


def socket_pair():
    """Node.js connects the standard streams of child processes to socket pairs."""
    own, peer = socket.socketpair()
    return own, peer.detach()


def tcp():
    with socket.create_server(("127.0.0.1", 0)) as server:
        peer = socket.create_connection(server.getsockname())
        return server.accept()[0], peer.detach()


def relay(listener, path):
    """Forwards one connection to the Unix socket at `path`, until either side closes it."""
    with listener.accept()[0] as client, socket.socket(socket.AF_UNIX) as member, contextlib.suppress(ConnectionError):
        member.connect(str(path))
        while True:
            source = select.select([client, member], [], [], TIMEOUT)[0][0]
            data = source.recv(1 << 16)
            if not data:
                return
            (member if source is client else client).sendall(data)


class ClosedOutput(unittest.TestCase):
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

    def test_commands_exit_when_reader_closes_output(self):
        for kind in (pipe, socket_pair, tcp):
            for command in FOLLOWERS:
                with self.subTest(f"{command} {kind.__name__}"):
                    reader, output = kind()
                    process = self.start(command, output)
                    if command == ["append"]:  # standard input stays open
                        process.stdin.write(b"typed\n")
                        process.stdin.flush()
                    read = reader.read if kind is pipe else reader.recv
                    self.assertTrue(read(5))
                    reader.close()
                    if command == ["append"]:  # more input might have followed
                        self.assertEqual(process.wait(TIMEOUT), 1)
                        self.assertIn(b"because standard output was closed", process.stderr.read())
                        continue
                    self.assertEqual(process.wait(TIMEOUT), 0)
                    self.assertEqual(process.stderr.read(), b"")

    def test_wait_fails_when_reader_closes_output(self):
        reader, output = socket_pair()
        process = self.start(["wait", "lsn", "1000000", "--timeout", "1h"], output)
        reader.close()
        self.assertEqual(process.wait(TIMEOUT), 1)

    def test_tail_reports_waiting_for_future_lsn(self):
        reader, output = pipe()
        with reader:
            process = self.start(["tail", "-f", "--from", "1000000"], output)
            until(lambda: select.select([process.stderr], [], [], 0)[0], "tail reports that it is waiting")
            last = self.cluster.status()["commit_lsn"]
            self.assertIn(f"waiting for LSN 1000000; the last record is LSN {last}\n",
                          process.stderr.readline().decode())

    def test_half_closed_socket_does_not_stop_tail(self):
        """systemd shuts down the unused direction of the journal's socket."""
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

    def test_append_finishes_input_after_output_closes(self):
        before = self.cluster.status()["commit_lsn"]
        subprocess.run("seq 100000 | raftctl append | head -1", shell=True, cwd=self.cluster.dir, env=ENVIRONMENT,
                       stdout=subprocess.DEVNULL, timeout=TIMEOUT, check=True)
        until(lambda: self.cluster.status()["commit_lsn"] == before + 100000, "all records")


class Outage(unittest.TestCase):
    READERS = ("--cursor c", "--from 1", "--from -1h", "--topic t", "--topic t*", "--member n2 --from 1")
    CONSUMERS = ("new", "other --topic t")  # a cursor and its scope

    def follow(self, cluster, command):
        process = subprocess.Popen(["raftctl", "--timeout", "300ms", *command.split()], cwd=cluster.dir, text=True,
                                   env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def check_consumed(self, cluster, cursor, consumer):
        """Checks that `consumer` processes the only record once, saves its cursor, and keeps running."""
        def has_saved():
            return cluster.run("cursor", "get", *cursor.split(), check=False).stdout == "2\n"

        until(lambda: consumer.poll() is not None or has_saved(), f"the consumer saves the cursor {cursor}")
        consumer.kill()
        output, errors = consumer.communicate(timeout=TIMEOUT)
        self.assertEqual((consumer.returncode, output.strip()), (-signal.SIGKILL, "a"), f"{cursor}: {errors}")

    def test_readers_wait_for_a_member_and_then_for_a_leader(self):
        with Cluster(2, gateways=0) as cluster:
            cluster.run("topic", "create", "t")
            cluster.run("append", "--topic", "t", "a")
            cluster.run("cursor", "set", "c", "1")
            cluster.run("stop")
            readers = [self.follow(cluster, f"tail -f --count 1 {flags}") for flags in self.READERS]
            # With --count, a consumer would fail if the last save of its cursor took longer than the short timeout.
            consumers = [self.follow(cluster, f"tail -f --exec cat --cursor {cursor}") for cursor in self.CONSUMERS]
            events, failing = self.follow(cluster, "events -f"), self.follow(cluster, "tail -f --cursor missing")
            for reader in (*readers, *consumers, events, failing):
                self.assertIn("waiting", reader.stderr.readline())
            cluster.run("wait", "leader", "--timeout", "1s", check=3)  # outlasts the readers' timeout
            cluster.run("start", "n1", "--wait", "none")
            self.assertIn("waiting for a leader", readers[0].stderr.readline())
            cluster.run("start")
            for flags, reader in zip(self.READERS, readers):
                output, errors = reader.communicate(timeout=TIMEOUT)
                self.assertEqual((reader.returncode, output.strip()), (0, "a"), f"{flags}: {errors}")
            for cursor, consumer in zip(self.CONSUMERS, consumers):
                self.check_consumed(cluster, cursor, consumer)
            self.assertTrue(events.stdout.readline())
            self.assertEqual(failing.wait(TIMEOUT), 6)

    def test_an_endpoint_gets_the_id_and_the_certificate_of_the_named_cluster(self):
        with Cluster(1, gateways=0, flags=["--tls"]) as cluster:
            other = cluster.work / "other"
            raftctl("init", other, "--nodes", 1, "--no-http")
            socket_path = f"unix:{cluster.dir}/n1/data/admin.sock"
            for words, code in ((["append", "wrong"], 7), (["status"], 3),
                                (["wait", "members-stable", "--timeout", "2s"], 3)):
                raftctl("--cluster", other, "--endpoint", socket_path, *words, cwd="/", check=code)
            endpoint = cluster.status()["members"][0]["client"]
            done = raftctl("--cluster", cluster.dir, "--endpoint", endpoint, "append", "one", cwd="/")
            self.assertEqual(done.stdout, "1\n")

    def test_wait_ends_when_another_cluster_takes_the_endpoint(self):
        with Cluster(1, gateways=0) as cluster, socket.create_server(("127.0.0.1", 0)) as listener:
            other = cluster.work / "other"
            raftctl("init", other, "--nodes", 1, "--no-http")
            raftctl("start", cwd=other)
            raftctl("append", "one", cwd=other)
            endpoint = f"127.0.0.1:{listener.getsockname()[1]}"
            waiter = self.enterContext(subprocess.Popen(
                ["raftctl", "--endpoint", endpoint, "wait", "lsn", "1", "--timeout", f"{TIMEOUT}s"], env=ENVIRONMENT,
                stderr=subprocess.DEVNULL))
            self.addCleanup(waiter.kill)
            connections = 0
            while waiter.poll() is None:
                if select.select([listener], [], [], 0.1)[0]:
                    connections += 1
                    relay(listener, (cluster.dir if connections <= 5 else other) / "n1/data/admin.sock")
            raftctl("stop", cwd=other)
            self.assertEqual(waiter.returncode, 7)

    def test_a_wait_for_members_is_not_satisfied_by_another_cluster(self):
        with Cluster(1, gateways=0) as cluster, socket.create_server(("127.0.0.1", 0)) as listener:
            other = cluster.work / "other"
            raftctl("init", other, "--nodes", 1, "--no-http")
            raftctl("start", cwd=other)
            endpoint = f"127.0.0.1:{listener.getsockname()[1]}"
            waiter = self.enterContext(subprocess.Popen(
                ["raftctl", "--endpoint", endpoint, "wait", "caught-up", "n1", "--timeout", "2s"], env=ENVIRONMENT,
                stderr=subprocess.DEVNULL))
            self.addCleanup(waiter.kill)
            directory = cluster.dir
            while waiter.poll() is None:
                if select.select([listener], [], [], 0.1)[0]:
                    relay(listener, directory / "n1/data/admin.sock")
                    directory = other
            raftctl("stop", cwd=other)
            self.assertEqual(waiter.returncode, 3)

    def test_python_consumer_repeats_the_creation_of_its_cursor(self):
        with Cluster(1) as cluster, raftd.Log(cluster.url()) as log:
            log.append("a")
            for code, expected in (("unavailable", "handled"), ("cursor_limit", "refused")):
                failures, change = [raftd.Refused(code, "refused")], log._change_cursor

                def fail_once(*arguments, failures=failures, change=change):
                    if failures:
                        raise failures.pop()
                    change(*arguments)

                with unittest.mock.patch.object(log, "_change_cursor", fail_once):
                    with self.assertRaisesRegex(Exception, expected):
                        log.consume(code, unittest.mock.Mock(side_effect=LookupError("handled")))


class Interrupted(unittest.TestCase):
    def test_ctrl_c_aborts_enclosing_shell_loop(self):
        with Cluster(1) as cluster:
            cluster.run("append", "first")
            for command in ("tail -f", "events -f", "logs -f", "status --watch", "append"):
                own, peer = pty.openpty()
                shell = subprocess.Popen(["bash", "-c", f"for i in 1 2 3; do echo round $i; raftctl {command}; done"],
                                         cwd=cluster.dir, env=ENVIRONMENT, stdin=peer, stdout=peer,
                                         stderr=peer, start_new_session=True,
                                         preexec_fn=lambda: os.close(os.open(os.ttyname(0), os.O_RDWR)))
                os.close(peer)
                seen = b""
                awaited = {"append": b"round 1"}.get(command, b"\n")
                while seen.count(b"\n") < 2 and not (command == "append" and awaited in seen):
                    seen += os.read(own, 4096)
                if command == "append":  # wait until append reads its input
                    os.write(own, b"typed\n")
                    while b"\n2\r" not in seen:  # the LSN of the typed record
                        seen += os.read(own, 4096)
                os.write(own, b"\x03")
                self.assertEqual(shell.wait(TIMEOUT), -signal.SIGINT, command)
                os.close(own)
                self.assertNotIn(b"round 2", seen)

    def test_shell_sees_exit_code_130(self):
        with Cluster(1) as cluster:
            cluster.run("append", "first")
            shell = subprocess.Popen(["bash", "-c", "trap : INT; raftctl tail -f; echo $?"], cwd=cluster.dir,
                                     env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, start_new_session=True)
            self.assertEqual(shell.stdout.readline(), "first\n")
            os.killpg(shell.pid, signal.SIGINT)
            self.assertEqual(shell.communicate(timeout=TIMEOUT)[0], "130\n")


if __name__ == "__main__":
    main()
