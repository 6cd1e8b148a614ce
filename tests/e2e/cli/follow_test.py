"""Tests that commands which wait or follow outlast an outage, and are not satisfied by another cluster."""

import contextlib
import select
import signal
import socket
import subprocess
import threading
import unittest
import unittest.mock

from client.python import raftd
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until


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


class Outage(unittest.TestCase):
    READERS = ("--cursor c", "--from 1", "--from -1h", "--topic t", "--topic t*", "--member n2 --from 1")
    CONSUMERS = ("new", "other --topic t")  # a cursor and its scope

    def follow(self, cluster, command):
        process = subprocess.Popen(["raftctl", "--timeout", "300ms", *command.split()], cwd=cluster.dir, text=True,
                                   env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.enterContext(process)
        self.addCleanup(process.kill)

        # A case that reads the output up to a certain line would otherwise wait forever if that line is missing.
        watchdog = threading.Timer(3 * TIMEOUT, process.kill)
        watchdog.start()
        self.addCleanup(watchdog.cancel)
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

    def test_tail_reports_waiting_for_future_lsn(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "first")
            notes = self.follow(cluster, "tail -f --from 1000000").stderr
            self.assertIn("waiting for LSN 1000000; the last record is LSN 1\n", notes)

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


if __name__ == "__main__":
    main()
