"""Runs clusters without TLS where sock_diag is unavailable, as under gVisor, qemu-user or a seccomp filter. Without
another way to identify local users, nothing would start there, and with a careless one, strangers would be served."""

import os
import pathlib
import re
import signal
import subprocess
import sys
import unittest
import urllib.parse

from tests.e2e.security.local_users_test import (APPEND, CLIENT, FRIEND, HELLO_REJECT, HTTP, PEER, READ, STRANGER,
                                                 connect_as, greet, request, requires_root, reset)
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, suspend, until
from tests.harness.no_netlink import NO_NETLINK

GET = f"GET {READ} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
APPLICATION_TEST = """
import sys, raftd, raftd.testing
with raftd.testing.cluster() as url, raftd.Log(url) as log:
    log.append("secret")
    print(url, flush=True)
    sys.stdin.read()
"""


def status_of(connection):
    with connection.makefile("rb") as response:
        return int(response.readline().split()[1])


def bytes_read_by(pid):
    return int(re.search(r"rchar: (\d+)", pathlib.Path(f"/proc/{pid}/io").read_text())[1])


def bytes_of_socket_table():
    return sum(len(file.read_bytes()) for file in pathlib.Path("/proc/self/net").glob("tcp*"))


class WithoutNetlink(unittest.TestCase):
    def test_the_tour_of_the_readme(self):
        variables = {name: value for name, value in os.environ.items() if name != "RAFTD_TIER"}
        done = subprocess.run([*NO_NETLINK, sys.executable, "-Bm", "tests.e2e.cli.transcript_test",
                               "Examples.test_readme"], cwd=ROOT, env=variables, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stdout)
        if skipped := re.search(r"NOT TESTED: (.*\))", done.stdout):
            self.skipTest(f"NOT TESTED: {skipped[1]}")
        self.assertIn("5 from Python", done.stdout)

    def test_the_cluster_for_an_applications_tests(self):
        with subprocess.Popen([*NO_NETLINK, sys.executable, "-Bc", APPLICATION_TEST], text=True, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE,
                              env={**ENVIRONMENT, "PYTHONPATH": str(ROOT / "client/python")}) as application:
            port = urllib.parse.urlsplit(application.stdout.readline().strip()).port
            self.assertTrue(port, "the cluster did not start")
            self.assertEqual(request(os.geteuid(), READ, port=port), (200, "secret\n"))
            if os.geteuid() == 0:
                self.assertEqual(request(STRANGER, READ, port=port)[0], 403)
            application.stdin.close()
            self.assertEqual(application.wait(TIMEOUT), 0)

    @requires_root
    def test_a_stranger_is_refused(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", users=[FRIEND])
            cluster.run("start", prefix=NO_NETLINK)
            cluster.run("append", "secret")
            self.assertEqual(request(FRIEND, READ), (200, "secret\n"))
            for port in PEER, CLIENT:
                kind, payload = greet(STRANGER, port)
                self.assertEqual(kind, HELLO_REJECT)
                self.assertIn(f"user {STRANGER}".encode(), payload)

            gateway = int((cluster.dir / "n1/raftgate.pid").read_text())
            self.check_successor_on_a_friends_port()
            self.check_waiting_callers(gateway)
            self.check_vanished_callers(gateway)

    def check_successor_on_a_friends_port(self):
        """The list that has identified the friend is outdated for the next connection from the same port."""
        source = ("127.0.0.1", HTTP + 80)
        for user, status in (FRIEND, 200), (STRANGER, 403):
            connection = connect_as(user, HTTP, source=source)
            connection.sendall(GET)
            self.assertEqual(status_of(connection), status)
            reset(connection)

    def check_waiting_callers(self, gateway):
        """One read of the list serves all the connections that wait, and each gets its own decision."""
        users = [FRIEND, STRANGER] * 100
        suspend(gateway)
        connections = [self.enterContext(connect_as(user, HTTP)) for user in users]
        for connection in connections:
            connection.sendall(GET)
        before, table_bytes = bytes_read_by(gateway), bytes_of_socket_table()
        os.kill(gateway, signal.SIGCONT)

        for user, connection in zip(users, connections, strict=True):
            self.assertEqual(status_of(connection), 200 if user == FRIEND else 403)
        self.assertLess(bytes_read_by(gateway) - before, len(users) // 5 * table_bytes)

    def check_vanished_callers(self, gateway):
        """The kernel lists a closed socket as root's, and another connection may take a reset socket's port."""
        def refusals():
            return sum(map(int, re.findall(r'reason="403"[^ ]* (\d+)', request(0, "/metrics")[1])))

        before = refusals()
        suspend(gateway)
        with connect_as(STRANGER, HTTP) as closed:
            closed.sendall(APPEND)
        source = ("127.0.0.1", HTTP + 81)
        replaced = connect_as(STRANGER, HTTP, source=source)
        replaced.sendall(APPEND)
        reset(replaced)
        self.addCleanup(reset, connect_as(0, HTTP, source=source))
        os.kill(gateway, signal.SIGCONT)

        until(lambda: refusals() == before + 2 or "forged" in request(0, READ)[1], "the outcome of both requests")
        self.assertEqual(request(0, READ), (200, "secret\n"))


if __name__ == "__main__":
    main()
