"""Tests that "all addresses" means both IP families, and that hosts match however they are spelled. Each case runs in a
network namespace of its own, with its own /etc/hosts."""

import functools
import os
import pathlib
import socket
import subprocess
import sys
import urllib.request

from client.python import raftd
from tests.e2e.cli import run_test
from tests.harness.authority import Authority, install, requires_openssl
from tests.harness.cluster import BASE_PORT, TIMEOUT, Cluster, main
from tests.harness.tiers import long_tier

UNSHARE = ["unshare", "--net", "--mount", "--map-root-user"]


def in_namespace(test):
    """Makes `test` run in a child process that has new namespaces."""
    @functools.wraps(test)
    def run(self):
        if os.environ.get("IN_NAMESPACE"):
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            return test(self)
        if subprocess.run([*UNSHARE, "ip", "address", "add", "fd00::1", "dev", "lo"], check=False).returncode != 0:
            self.skipTest("NOT TESTED: IPv6 (cannot create a network namespace with an IPv6 address)")
        command = [*UNSHARE, sys.executable, "-B", "-m", __spec__.name, f"{type(self).__name__}.{test.__name__}"]
        done = subprocess.run(command, env=os.environ | {"IN_NAMESPACE": "1"}, text=True, capture_output=True,
                              timeout=3 * TIMEOUT, check=False)
        return self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
    return run


def set_sysctl(name):
    pathlib.Path("/proc/sys/net/ipv6", name).write_text("1")


class Families(run_test.RunTest):
    def set_hosts(self, text):
        (self.work / "hosts").write_text("127.0.0.1 localhost\n" + text)
        subprocess.run(["mount", "--bind", self.work / "hosts", "/etc/hosts"], check=True)

    def assert_listening(self, host, *ports):
        for port in ports:
            socket.create_connection((host, port), TIMEOUT).close()

    @long_tier
    @in_namespace
    def test_restart_ignores_an_ipv6_only_listener_on_the_same_port(self):
        with Cluster(1) as cluster, socket.create_server(("::", BASE_PORT), family=socket.AF_INET6):
            self.assert_listening("127.0.0.1", BASE_PORT)
            cluster.run("restart")
            cluster.configure("n1", "listen", peer=f"0.0.0.0:{BASE_PORT}", exposure="unencrypted")
            cluster.run("restart")
            self.assert_listening("127.0.0.2", BASE_PORT)

    @long_tier
    @in_namespace
    def test_peer_and_client_cannot_be_two_spellings_of_one_address(self):
        self.set_hosts("")
        with Cluster(1) as cluster:
            done = cluster.run("member", "set", "n1", "--client", f"localhost:{BASE_PORT}", check=7)
            self.assertIn("are the same address", done.stderr)
            cluster.run("wait", "healthy")

    @long_tier
    @in_namespace
    def test_two_members_cannot_move_to_two_spellings_of_one_address(self):
        self.set_hosts("")
        with Cluster(2) as cluster:
            file = cluster.dir / "cluster.toml"
            text = file.read_text().replace(f"127.0.0.1:{BASE_PORT + 100}", f"127.0.0.1:{BASE_PORT + 150}")
            file.write_text(text.replace(f"127.0.0.1:{BASE_PORT + 101}", f"localhost:{BASE_PORT + 150}"))
            self.assertIn("are the same address", cluster.run("member", "apply", check=7).stderr)
            self.assert_listening("127.0.0.1", BASE_PORT + 100, BASE_PORT + 101)

    @long_tier
    @in_namespace
    def test_http_and_kafka_cannot_be_two_spellings_of_one_address(self):
        self.set_hosts("")
        with Cluster(1) as cluster:
            current, new = BASE_PORT + 200, BASE_PORT + 250
            cluster.run("member", "set", "n1", "--kafka", f"localhost:{current}", check=7)
            cluster.run("member", "set", "n1", "--http", f"127.0.0.1:{new}", "--kafka", f"localhost:{new}", check=2)
            self.assert_listening("127.0.0.1", current)

    @in_namespace
    def test_names_with_only_ipv6_addresses_form_a_cluster(self):
        set_sysctl("bindv6only")
        subprocess.run(["ip", "address", "add", "fd00::1", "dev", "lo", "nodad"], check=True)
        self.set_hosts("fd00::1 n1.test n2.test\n")
        addresses = {"n1": "n1.test:7101", "n2": "n2.test:7102", "n3": "[fd00:0::1]:7103"}
        for name, address in addresses.items():
            self.container(name, INITIAL_MEMBERS=",".join(map("=".join, addresses.items())), ADDRESS=address,
                           LISTEN_EXPOSURE="unencrypted", KAFKA=9000 + int(name[1])).start()
        for container in self.containers:
            container.ready()
        for host in ("fd00::1", "::1", "127.0.0.1"):
            self.assert_listening(host, 7101, 7201, 7301, 9001, 7103, 7203, 7303, 9003)
        with raftd.Log("http://[fd00::1]:7303") as log:
            log.append("a")
        self.assertEqual(self.containers[0].run("--endpoint", "[fd00::1]:7201", "tail").stdout, "a\n")

    @long_tier
    @in_namespace
    def test_a_family_that_drops_all_packets_does_not_hide_the_other(self):
        self.set_hosts("fd00::1 both.test\n10.77.0.1 both.test\n")
        for command in ("ip address add fd00::1 dev lo nodad", "ip address add 10.77.0.1 dev lo",
                        # The second class gets the IPv6 packets, and has no room for any.
                        "tc qdisc add dev lo root handle 1: htb", "tc class add dev lo classid 1:2 htb rate 1mbit",
                        "tc qdisc add dev lo parent 1:2 pfifo limit 0",
                        "tc filter add dev lo protocol ipv6 u32 match u32 0 0 flowid 1:2"):
            subprocess.run(command.split(), check=True)
        self.assertEqual(socket.getaddrinfo("both.test", 1)[0][0], socket.AF_INET6)
        with Cluster(3, start=False) as cluster:
            file = cluster.dir / "cluster.toml"
            file.write_text(file.read_text().replace("127.0.0.1", "both.test"))
            for name in cluster.names:
                cluster.configure(name, "listen", exposure="unencrypted")
            cluster.run("start")
            cluster.run("append", "a")
            self.assert_listening("10.77.0.1", BASE_PORT + 200)

    @long_tier
    @in_namespace
    def test_a_machine_without_ipv6_listens_on_ipv4(self):
        set_sysctl("conf/all/disable_ipv6")
        set_sysctl("bindv6only")
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", exposure="unencrypted", client=f"[::]:{BASE_PORT + 100}")
            file = cluster.dir / "cluster.toml"
            file.write_text(file.read_text().replace('http = "127.0.0.1', 'http = "[::]'))
            cluster.run("start")
            cluster.run("append", "a")
            urllib.request.urlopen(f"http://127.0.0.1:{BASE_PORT + 200}/v1/records/1", timeout=TIMEOUT).close()
            self.assertEqual(cluster.run("status").stderr, "")

    @long_tier
    @in_namespace
    def test_the_ipv4_wildcard_opens_no_ipv6_port(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", exposure="unencrypted", client=f"0.0.0.0:{BASE_PORT + 100}")
            cluster.run("start")
            cluster.run("member", "set", "n1", "--http", f"0.0.0.0:{BASE_PORT + 201}")
            for port in (BASE_PORT + 100, BASE_PORT + 201):
                self.assert_listening("127.0.0.1", port)
                self.assertRaises(ConnectionRefusedError, self.assert_listening, "::1", port)

    @long_tier
    @requires_openssl
    @in_namespace
    def test_a_trailing_dot_is_ignored(self):
        self.set_hosts("127.0.0.1 n1.raftd.test n1.raftd.test.\n")
        (self.work / "secret").write_text("s" * 32)
        tls = install(self.work / "tls", Authority(self.work).issue("n1.raftd.test"))
        n1 = self.container("n1", ADDRESS="", DOMAIN="raftd.test.", TLS_DIR=tls,
                            GATEWAY_SIGNING_SECRET_FILE=self.work / "secret").start().ready()
        token = n1.run("token", "create", "app", "--permissions", "append").stdout.strip()
        with raftd.Log("https://n1.raftd.test.:7301", ca=tls / "ca.crt", token=token) as log:
            log.append("a")
        n1.stop()
        n1.start(DOMAIN="raftd.test").ready()
        self.assertEqual(n1.run("tail").stdout, "a\n")

    @long_tier
    @requires_openssl
    def test_certificates_have_no_trailing_dot(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            cluster.run("tls", "gateway", "n1", "--host", "log.example.org.")
            names = subprocess.check_output(["openssl", "x509", "-noout", "-ext", "subjectAltName", "-in",
                                             cluster.dir / "n1/tls/gate.pem"], text=True)
            self.assertRegex(names, r"DNS:log\.example\.org[,\n]")


if __name__ == "__main__":
    main()
