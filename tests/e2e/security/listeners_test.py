"""Tests whom members and their gateways connect to without TLS. If they did not check who listens, any local user could
take the port of a stopped member and receive the log. A check that is too strict would split a cluster."""

import contextlib
import itertools
import os
import pathlib
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import unittest

from tests.e2e.cli import run_test
from tests.e2e.security.local_users_test import (CLIENT, FRIEND, OWNER, PEER, READ, SETTING, SPARE, STRANGER,
                                                 LocalUsersTest, acting_as, is_listening, request, run_as)
from tests.harness.cluster import TIMEOUT, Cluster, main, raftctl, suspend, until
from tests.harness.no_netlink import NO_NETLINK
from tests.harness.tiers import long_tier

REFUSAL = f"user {STRANGER}, who is not listed in {SETTING}"
ESTABLISHED, SYN_SENT, CLOSE_WAIT = "01", "02", "08"  # as in /proc/net/tcp


def has_ipv6():
    with contextlib.suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


def listen_as(user, host, port, **options):
    with acting_as(user):
        listener = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET,
                                        dualstack_ipv6=host == "::", **options)
    listener.settimeout(TIMEOUT)
    return listener


def accept_as_stranger(*listeners):
    ready = select.select(listeners, [], [], TIMEOUT)[0]
    assert ready, "nobody has connected"
    with acting_as(STRANGER):
        connection = ready[0].accept()[0]
    connection.settimeout(TIMEOUT)
    return connection


def overhear(*listeners):
    """Returns the first bytes that the next caller sends before it closes the connection."""
    with accept_as_stranger(*listeners) as connection:
        return connection.recv(100)


def hand_over(directory, user):
    for path in (directory, *directory.rglob("*")):
        os.chown(path, user, user)


def why(cluster, **options):
    done = cluster.run("why", check=False, **options)
    return done.stdout + done.stderr


class Listeners(LocalUsersTest):
    def test_a_copy_of_a_member_gets_no_records(self):
        with Cluster(3) as cluster, tempfile.TemporaryDirectory(prefix="raftd-e2e-") as directory:
            cluster.run("stop", "n3")
            copy = pathlib.Path(directory)
            shutil.copytree(cluster.dir / "n3", copy / "n3")
            shutil.copy(cluster.dir / "cluster.toml", copy)
            hand_over(copy, STRANGER)
            impostor = self.spawn(*run_as(STRANGER), "raftd", "--config", copy / "n3/raftd.toml",
                                  stderr=subprocess.DEVNULL)

            def has_leaked():
                return any(b"top secret" in file.read_bytes() for file in copy.glob("n3/data/wal/*"))

            cluster.run("append", "top secret")
            until(lambda: has_leaked() or REFUSAL in why(cluster), "why names the user")
            self.assertFalse(has_leaked())
            self.assertIn("stop the process that listens there", why(cluster))

            impostor.kill()
            impostor.wait()
            cluster.run("start", "n3")
            self.assertEqual(cluster.records("n3"), [(1, "top secret")])

    def test_a_stranger_hears_nothing_on_any_kind_of_listener(self):
        # The gateway and n2 use the list of sockets, and n3 uses sock_diag.
        with Cluster(3, start=False) as cluster:
            cluster.run("start", "n3", "--wait", "none")
            cluster.run("start", prefix=NO_NETLINK)
            cluster.kill("n1")
            cluster.wait_leader("n1")

            for host, count in [("127.0.0.1", 1), ("127.0.0.1", 2), ("0.0.0.0", 1)] + [("::", 1)] * has_ipv6():
                with self.subTest(host=host, count=count):
                    self.check_members_refuse(cluster, host, count)

            with listen_as(STRANGER, "127.0.0.1", CLIENT) as listener:
                self.assertEqual(request(0, "/v1/records", "POST")[0], 200)
                self.assertEqual(request(0, READ + "&stale")[0], 200)
                self.assertEqual(overhear(listener), b"", "the gateway")

            with listen_as(STRANGER, "127.0.0.1", PEER):
                until(lambda: REFUSAL in why(cluster), "why names the user")
            cluster.run("start", "n1")
            cluster.run("wait", "healthy")
            self.check_probe(cluster)

    def check_members_refuse(self, cluster, host, count):
        def refusals(name):
            return (cluster.dir / name / "raftd.log").read_text().count(REFUSAL)

        before = {name: refusals(name) for name in ("n2", "n3")}
        with contextlib.ExitStack() as stack:
            listeners = [stack.enter_context(listen_as(STRANGER, host, PEER, reuse_port=count > 1))
                         for _ in range(count)]
            self.assertEqual(overhear(*listeners), b"")
            # The further connections are not accepted, so only the listener identifies the user.
            until(lambda: all(refusals(name) > before[name] for name in before), "both members refuse the listener")
            while select.select(listeners, [], [], 0)[0]:
                self.assertEqual(overhear(*listeners), b"")

    def check_probe(self, cluster):
        """A new member responds on its client port, but a stranger has its peer address."""
        elsewhere = cluster.work / "elsewhere"
        add = ["member", "add", "n4", "--peer", f"127.0.0.1:{PEER + 3}", "--http", "off"]
        cluster.run(*add, "--prepare-dir", elsewhere)
        settings = elsewhere / "n4/raftd.toml"
        settings.write_text(settings.read_text().replace("[listen]", f'[listen]\npeer = "127.0.0.1:{SPARE}"', 1))
        raftctl("--cluster", elsewhere, "start", "--wait", "none")
        until(lambda: is_listening(CLIENT + 3), "n4 listens")

        with listen_as(STRANGER, "127.0.0.1", PEER + 3) as listener:
            until(lambda: REFUSAL in cluster.run(*add, check=False).stderr, "the leader refuses to probe n4")
            self.assertEqual(overhear(listener), b"")

    @unittest.skipUnless(has_ipv6(), "NOT TESTED: listeners on IPv6 (the machine has no ::1)")
    def test_only_the_user_decides_on_ipv6_and_wildcard_listeners(self):
        def dialed_cluster(host):
            cluster = Cluster(2, start=False, gateways=0)
            cluster.layout = lambda: ["--member", f"n1={host}:{PEER}", "--member", f"n2={host}:{PEER + 1}"]
            return cluster

        for host, listeners in ("[::1]", ["::1", "::"]), ("127.0.0.1", ["::", "0.0.0.0"]):
            with dialed_cluster(host) as cluster:
                for prefix, bound, user in itertools.product(([], NO_NETLINK), listeners, (0, STRANGER)):
                    with self.subTest(host=host, prefix=prefix, bound=bound, user=user):
                        self.check_dial(cluster, prefix, listen_as(user, bound, PEER), user)

    def check_dial(self, cluster, prefix, listener, user):
        """Accepts a connection of n2 only after n2 has decided, so that the listener is all that n2 can have seen."""
        def has_decided():
            rows = [row.split() for file in pathlib.Path("/proc/net").glob("tcp*")
                    for row in file.read_text().splitlines()[1:]]
            return any(row[1].endswith(f":{PEER:04X}") and row[3] in (ESTABLISHED, CLOSE_WAIT)
                       and not row[4].endswith(":00000000") for row in rows)

        with listener:
            cluster.run("start", "n2", "--wait", "none", prefix=prefix)
            until(has_decided, "n2 sends its hello or closes the connection")
            self.assertEqual(overhear(listener) != b"", user == 0)
            cluster.kill("n2")

    @long_tier
    def test_a_stranger_cannot_accept_and_then_make_way_for_an_admitted_listener(self):
        def is_dialing():
            rows = map(str.split, pathlib.Path("/proc/net/tcp").read_text().splitlines())
            return any(row[2].endswith(f":{PEER:04X}") and row[3] == SYN_SENT for row in rows)

        for prefix in [], NO_NETLINK:
            with self.subTest(prefix=prefix), Cluster(2, start=False) as cluster:
                # A full queue delays the connection until the member is suspended.
                with listen_as(STRANGER, "127.0.0.1", PEER, backlog=0) as listener:
                    with socket.create_connection(("127.0.0.1", PEER)):
                        cluster.run("start", "n2", "--wait", "none", prefix=prefix)
                        until(is_dialing, "n2 dials")
                        suspend(cluster.pid("n2"))
                        while not is_dialing():
                            cluster.signal("n2", signal.SIGCONT)
                            until(is_dialing, "n2 dials again")
                            suspend(cluster.pid("n2"))
                        accept_as_stranger(listener).close()
                    connection = self.enterContext(accept_as_stranger(listener))
                with listen_as(0, "127.0.0.1", PEER):
                    cluster.signal("n2", signal.SIGCONT)
                    self.assertEqual(connection.recv(100), b"")


class DifferentUsers(LocalUsersTest):
    """The correct uses that the check could refuse. Root owns the settings, so only `users` admits anybody."""

    def run_members(self, cluster, prefix=()):
        for path in (cluster.work, *cluster.work.rglob("*")):
            path.chmod(0o777 if path.is_dir() else 0o644)
        for name, user in ("n1", OWNER), ("n2", FRIEND):
            hand_over(cluster.dir / name / "data", user)
            self.spawn(*prefix, *run_as(user), "raftd", "--config", cluster.dir / name / "raftd.toml",
                       stderr=subprocess.DEVNULL)
        until(lambda: is_listening(CLIENT) and is_listening(CLIENT + 1), "the members listen")
        cluster.run("append", "shared", "--timeout", f"{TIMEOUT}s")

    def test_members_that_list_each_other_and_a_gateway_of_a_third_user(self):
        with Cluster(2, start=False) as cluster:
            cluster.configure("n1", "listen", users=[FRIEND, STRANGER])
            cluster.configure("n2", "listen", users=[OWNER, STRANGER])
            self.run_members(cluster)
            self.spawn(*run_as(STRANGER), "raftgate", "--config", cluster.dir / "n1/raftd.toml",
                       stderr=subprocess.DEVNULL)
            until(lambda: is_listening(PEER + 200), "the gateway listens")
            cluster.run("transfer-leader", "n1")
            self.assertEqual(request(0, "/v1/records", "POST")[0], 200)

    @long_tier
    def test_members_that_admit_everybody(self):
        for exposes in False, True:
            with self.subTest(exposes=exposes), Cluster(2, start=False) as cluster:
                for index, name in enumerate(cluster.names):
                    exposed = {"exposure": "unencrypted", "peer": f"0.0.0.0:{PEER + index}"}
                    cluster.configure(name, "listen", **(exposed if exposes else {"users": ["*"]}))
                self.run_members(cluster)


class Run(LocalUsersTest, run_test.RunTest):
    def test_a_blank_volume_does_not_ask_a_stranger(self):
        with listen_as(STRANGER, "127.0.0.1", PEER + 2) as listener:
            first = self.member("n1").start()
            self.assertEqual(overhear(listener), b"")
            first.wait_for("ready", f"user {STRANGER}")


if __name__ == "__main__":
    main()
