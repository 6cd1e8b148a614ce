"""Tests which local users a cluster without TLS serves. If the check failed, every user of the machine could read and
delete the log, and if it were too strict, the owner or the gateways would be locked out."""

import contextlib
import http.client
import json
import os
import pathlib
import pwd
import re
import signal
import socket
import struct
import subprocess
import unittest

from client.python import raftd
from tests.e2e.cli import run_test
from tests.harness import kafka_wire, wire
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, suspend, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.no_netlink import forbid_netlink
from tests.harness.tiers import long_tier

STRANGER, FRIEND, OWNER, NOBODY = 54301, 54302, 54303, 65534
PEER, CLIENT, HTTP, KAFKA, SPARE = (BASE_PORT + offset for offset in (0, 100, 200, 250, 290))
SETTING = "`users` under [listen]"
READ = "/v1/records?from=first&format=lines"
APPEND = b"POST /v1/records HTTP/1.1\r\nHost: localhost\r\nContent-Length: 6\r\n\r\nforged"
HELLO_REJECT, TOPIC_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED = 3, 29, 58
FOREVER = "1h"  # a client that retried until this timeout would exceed that of the test

requires_root = unittest.skipUnless(os.geteuid() == 0, "NOT TESTED: connections of other users (requires root)")


@contextlib.contextmanager
def acting_as(user):
    """Makes `user` the owner of the sockets that this process creates."""
    "".encode("idna")  # Connecting loads this codec, whose file the user may be unable to read.
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)


def run_as(user):
    """Returns the prefix for a command that runs as `user`."""
    return ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]


def connect_as(user, port, host="127.0.0.1", source=None):
    with acting_as(user):
        return socket.create_connection((host, port), TIMEOUT, source)


def request(user, path, method="GET", port=HTTP, host="127.0.0.1"):
    """Returns the status and the body of the response."""
    with contextlib.closing(http.client.HTTPConnection("localhost", port)) as connection:
        connection.sock = connect_as(user, port, host)
        connection.request(method, path, "" if method == "GET" else "data")
        response = connection.getresponse()
        return response.status, response.read().decode()


def greet(user, port, host="127.0.0.1"):
    """Returns the type and the payload of a member's response to a Hello."""
    with connect_as(user, port, host) as connection:
        connection.sendall(wire.hello())
        return wire.receive(connection)


def is_listening(port):
    with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port), TIMEOUT):
        return True
    return False


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def give(cluster, user):
    for path in (cluster.work, *cluster.work.rglob("*")):
        os.chown(path, user, user)


@requires_root
class LocalUsersTest(unittest.TestCase):
    def assert_refuses(self, user, port, host="127.0.0.1", text=SETTING):
        kind, payload = greet(user, port, host)
        self.assertEqual(kind, HELLO_REJECT)
        self.assertIn(text.encode(), payload)

    def spawn(self, *words, **options):
        process = self.enterContext(subprocess.Popen([*map(str, words)], env=ENVIRONMENT, **options))
        self.addCleanup(process.kill)
        return process


class Ports(LocalUsersTest):
    def test_the_metrics_of_a_stranger_have_no_names_but_show_the_largest_lag(self):
        with KafkaCluster(1) as cluster:
            cluster.run("append", "--topic", "secret-topic", "a", "b", "c")
            for name, position in ("secret-a", 3), ("secret-b", 1), ("secret-c", 2):
                cluster.run("cursor", "set", name, position, "--topic", "secret-topic")
            kafka_wire.Client([cluster.bootstrap()]).call("JoinGroup", "secret-group", 3_600_000, 1000, "", "instance",
                                                          "consumer", [["range", b""]], group="secret-group")

            lag = 'raftd_cursor_lag_records{cluster="demo",member="n1"'
            until(lambda: lag + ',cursor="secret-b",topic="secret-topic"} 3\n' in request(0, "/metrics")[1], "the lag")
            self.assertIn('group="secret-group"', request(0, "/metrics")[1])
            metrics = request(STRANGER, "/metrics")[1]
            self.assertEqual(re.findall(r'.*(?:secret|client=").*', metrics), [])
            self.assertIn(lag + "} 3\n", metrics)

    def test_every_port_refuses_a_stranger(self):
        with KafkaCluster(1) as cluster:
            cluster.run("append", "secret")
            for method, path in ("GET", READ), ("POST", "/v1/trim?before=end"), ("POST", "/v1/records"), ("GET", "/"):
                status, body = request(STRANGER, path, method)
                self.assertEqual(status, 403, body)
                self.assertIn(f"user {STRANGER}, who is not listed in {SETTING}", body)
            for path in "/healthz", "/readyz", "/metrics":
                self.assertEqual(request(STRANGER, path)[0], 200, path)

            for port in PEER, CLIENT:
                self.assert_refuses(STRANGER, port)
            self.assertIn("user_refused", (cluster.dir / "n1/raftd.log").read_text())
            for words in ["tail"], ["append", "forged"], ["status"]:
                done = raftctl(*words, "--endpoint", f"127.0.0.1:{CLIENT}", "--timeout", FOREVER, cwd="/",
                               prefix=run_as(STRANGER), check=9)
                self.assertIn(SETTING, done.stdout + done.stderr)
                self.assertNotIn("certificate", done.stdout + done.stderr)

            with acting_as(STRANGER), self.assertRaisesRegex(raftd.Error, re.escape(SETTING)):
                raftd.Log(f"http://127.0.0.1:{HTTP}", timeout=3600).append("forged")
            self.check_kafka(cluster)
            self.assertEqual(request(0, READ), (200, "secret\n"))

    def check_kafka(self, cluster):
        def connect_to_broker():
            with acting_as(STRANGER):
                return self.enterContext(contextlib.closing(kafka_wire.Connection(("127.0.0.1", KAFKA))))

        errors = set()
        connect_to_broker().call("Metadata", [[["new"]], True, False, False], errors)
        connect_to_broker().authenticate("any", errors)
        self.assertEqual(errors, {TOPIC_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED})
        with self.assertRaises(ConnectionError):
            connect_to_broker().call("ListGroups", [[]], errors)
        self.assertIn(SETTING, cluster.gateway_log("n1"))
        self.assertNotIn("new", cluster.run("topic", "list").stdout.split())

    def test_serves_its_own_user_root_and_the_listed_users(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", users=[FRIEND, pwd.getpwuid(NOBODY).pw_name])
            give(cluster, OWNER)
            cluster.run("start")
            cluster.run("append", "secret")
            self.assertEqual(os.stat(f"/proc/{cluster.pid('n1')}").st_uid, OWNER)
            for user in 0, OWNER, FRIEND, NOBODY:
                self.assertEqual(request(user, READ), (200, "secret\n"))
                self.assertEqual(greet(user, CLIENT)[0], wire.HELLO_ACCEPT)
            self.assertEqual(request(STRANGER, READ)[0], 403)

    @long_tier
    def test_serves_the_owner_of_the_settings(self):
        with Cluster(1, start=False) as cluster:
            os.chown(cluster.dir / "n1/raftd.toml", OWNER, OWNER)
            for program in "raftd", "raftgate":
                self.spawn(program, "--config", cluster.dir / "n1/raftd.toml", stderr=subprocess.DEVNULL)
            cluster.run("wait", "healthy")
            self.assertEqual([request(user, READ)[0] for user in (OWNER, STRANGER)], [200, 403])
            self.assertEqual([greet(user, CLIENT)[0] for user in (OWNER, STRANGER)], [wire.HELLO_ACCEPT, HELLO_REJECT])

    @long_tier
    def test_a_new_member_inherits_the_users(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", users=["*"])
            cluster.run("start")
            cluster.run("member", "add", "n2", "--local")
            self.assertEqual([greet(STRANGER, port)[0] for port in (CLIENT, CLIENT + 1)], [wire.HELLO_ACCEPT] * 2)
            self.assertEqual(request(STRANGER, READ)[0], 200)

    @long_tier
    def test_invalid_users_are_reported(self):
        with Cluster(1) as cluster:
            for users in "alice", [""], [True]:
                cluster.configure("n1", "listen", users=users)
                done = cluster.run("config", "check", check=2)
                self.assertIn("listen.users", done.stdout + done.stderr)

    @long_tier
    def test_the_exposure_opens_only_other_addresses_than_loopback(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", exposure="unencrypted", client=f"0.0.0.0:{CLIENT}")
            cluster.run("start")
            self.assertEqual(greet(STRANGER, CLIENT)[0], wire.HELLO_ACCEPT)
            self.assert_refuses(STRANGER, PEER)
            self.assertEqual(request(STRANGER, READ)[0], 403)

    def test_a_standalone_gateway_does_not_lend_its_access(self):
        with Cluster(1) as cluster:
            cluster.run("append", "secret")
            for port, host, callers in ((SPARE, "127.0.0.1", ["127.0.0.1", "::ffff:127.0.0.1"]),
                                        (SPARE + 1, "[::1]", ["::1"])):
                gateway = self.spawn("raftgate", "--endpoint", f"127.0.0.1:{CLIENT}", "--listen", f"{host}:{port}",
                                     "--users", f"{FRIEND},{OWNER}", stderr=subprocess.PIPE, text=True)
                self.assertIn("started", gateway.stderr.readline())
                for caller in callers:
                    for user in 0, FRIEND, OWNER:
                        self.assertEqual(request(user, READ, port=port, host=caller), (200, "secret\n"))
                    status, body = request(STRANGER, READ, port=port, host=caller)
                    self.assertEqual(status, 403)
                    self.assertIn(f"user {STRANGER}, who is not listed in the gateway's --users", body)

    @long_tier
    def test_a_strangers_gateway_is_refused(self):
        with Cluster(1):
            # Nothing listens at the second endpoint, as if that member were stopped.
            self.spawn(*run_as(STRANGER), "raftgate", "--endpoint", f"127.0.0.1:{CLIENT},127.0.0.1:{CLIENT + 1}",
                       "--listen", f"127.0.0.1:{SPARE}", stderr=subprocess.DEVNULL)
            until(lambda: is_listening(SPARE), "the gateway listens")
            status, body = request(STRANGER, READ, port=SPARE)
            self.assertEqual(status, 403, body)
            self.assertIn(SETTING, body)

    @long_tier
    def test_a_stranger_does_not_wait_for_a_stopped_member(self):
        with Cluster(3) as cluster:
            cluster.run("stop", "n3")
            endpoints = ",".join(f"127.0.0.1:{CLIENT + index}" for index in (2, 1, 0))
            done = raftctl("append", "forged", "--endpoint", endpoints, "--timeout", FOREVER, cwd="/",
                           prefix=run_as(STRANGER), check=9)
            self.assertIn(SETTING, done.stderr)
            urls = [f"http://127.0.0.1:{HTTP + index}" for index in (2, 0)]
            with acting_as(STRANGER), self.assertRaisesRegex(raftd.Error, re.escape(SETTING)):
                raftd.Log(*urls, timeout=3600).append("forged")

    @long_tier
    @requires_kcat
    def test_kcat_reports_the_refusal(self):
        with KafkaCluster(1) as cluster:
            cluster.kcat("-P", "-t", "orders", stdin="secret\n")
            for mode in "-C", "-P":
                done = subprocess.run([*run_as(STRANGER), "kcat", "-b", cluster.bootstrap(), mode, "-t", "orders"],
                                      input="forged\n", text=True, capture_output=True, timeout=TIMEOUT, check=False)
                self.assertEqual((done.returncode, done.stdout), (1, ""))
                self.assertIn("Topic authorization failed", done.stderr)


@long_tier
class VanishedCallers(LocalUsersTest):
    """A stranger sends a request and leaves before the gateway accepts the connection."""

    def check_refused_after(self, leave):
        with Cluster(1) as cluster:
            gateway = int((cluster.dir / "n1/raftgate.pid").read_text())
            suspend(gateway)
            connection = connect_as(STRANGER, HTTP, source=("127.0.0.1", 0))
            connection.sendall(APPEND)
            leave(connection, connection.getsockname())
            os.kill(gateway, signal.SIGCONT)
            until(lambda: 'reason="403"' in request(0, "/metrics")[1] or request(0, READ)[1], "the request's outcome")
            self.assertEqual(request(0, READ), (200, ""))

    def test_a_closed_socket_is_not_roots(self):
        def is_shown_as_roots(port):
            rows = map(str.split, pathlib.Path("/proc/net/tcp").read_text().splitlines())
            return any(row[1].endswith(f":{port:04X}") and row[7] == "0" for row in rows)

        def leave(connection, address):
            connection.close()
            until(lambda: is_shown_as_roots(address[1]), "the kernel forgets the socket's user")
        self.check_refused_after(leave)

    def test_a_listener_on_the_callers_port_is_not_the_caller(self):
        def leave(connection, address):
            reset(connection)
            self.enterContext(socket.create_server(address))
        self.check_refused_after(leave)

    def test_a_later_connection_from_the_callers_port_is_not_the_caller(self):
        def leave(connection, address):
            reset(connection)
            self.enterContext(connect_as(0, HTTP, source=address))
        self.check_refused_after(leave)


@long_tier
class Sandboxes(LocalUsersTest):
    def test_unmapped_users_are_unknown(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", users=[NOBODY])
            cluster.run("start", prefix=["unshare", "--map-root-user"])
            self.assertEqual(greet(0, CLIENT)[0], wire.HELLO_ACCEPT)
            self.assert_refuses(STRANGER, CLIENT, text="cannot identify")

    def test_exits_if_it_cannot_identify_users(self):
        as_overflow_user = ["unshare", f"--map-user={NOBODY}", f"--map-group={NOBODY}"]
        without_table = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none /proc/$$/net && exec "$@"', "sh"]
        with Cluster(1, start=False) as cluster:
            for program in "raftd", "raftgate":
                for prefix, restrict, cause in ((without_table, forbid_netlink, "AF_NETLINK"),
                                                (as_overflow_user, None, "unmapped")):
                    done = subprocess.run([*prefix, program, "--config", cluster.dir / "n1/raftd.toml"], text=True,
                                          env=ENVIRONMENT, preexec_fn=restrict, capture_output=True, timeout=TIMEOUT,
                                          check=False)
                    self.assertEqual(done.returncode, 2, done.stderr)
                    self.assertRegex(done.stderr, rf"(?s){cause}.*TLS.*users = \[\W+\*\W+\]")

            cluster.configure("n1", "listen", users=["*"])
            subprocess.run(["raftctl", "start"], cwd=cluster.dir, env=ENVIRONMENT, preexec_fn=forbid_netlink,
                           capture_output=True, timeout=TIMEOUT, check=True)
            self.assertEqual(request(STRANGER, READ)[0], 200)

    def test_the_packages_member_serves_the_packages_gateway_without_a_setting(self):
        with Cluster(1, start=False) as cluster:
            users = cluster.work / "passwd"
            users.write_text("".join(f"{name}:x:{user}:{user}::/:/bin/false\n"
                                     for name, user in (("root", 0), ("raftd", OWNER), ("raftgate", FRIEND))))
            with_users = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/passwd && exec "$@"', users]
            for owner, expected in (OWNER, wire.HELLO_ACCEPT), (NOBODY, HELLO_REJECT):
                give(cluster, owner)
                cluster.run("start", prefix=with_users)
                self.assertEqual(greet(FRIEND, CLIENT)[0], expected)
                self.assert_refuses(STRANGER, CLIENT)
                cluster.run("stop")


@long_tier
class Run(LocalUsersTest, run_test.RunTest):
    def test_a_blank_volume_and_its_member_refuse_a_stranger(self):
        first = self.member("n1", LISTEN_USERS=FRIEND).start()
        first.wait_for("ready", "has not joined")
        self.assert_refuses(STRANGER, PEER + 1)

        for name in "n2", "n3":
            self.member(name).start()
        first.ready()
        self.assert_refuses(STRANGER, CLIENT + 1)
        self.assertEqual(json.loads(request(FRIEND, "/v1/records", "POST", port=HTTP + 1)[1])["count"], 1)


if __name__ == "__main__":
    main()
