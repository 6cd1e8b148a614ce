"""Members that are configured by host name: names with several addresses, lookups that hang or fail, and addresses that
are not available yet at boot."""

import contextlib
import json
import re
import signal
import subprocess
import sys
import unittest
import unittest.mock
import urllib.request

from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.tiers import long_tier

# Runs a command with a private /etc/hosts, leaving the machine's file unchanged.
PREFIX = ["unshare", "--mount", "--map-root-user", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']
FIRST = "import socket; print(socket.getaddrinfo('member.test', 1)[0][4][0])"

# Commands that connect to members. Later commands depend on earlier ones.
COMMANDS = ["append one two", "tail", "get 1", "status", "wait healthy", "why", "member list", "events", "doctor",
            "retention show", "cursor list", "checkpoint list", "feature show", "verify", "snapshot list",
            "snapshot save saved.tar", "debug metrics", "debug dump n1", "debug bundle report.tar",
            "member set n1 --priority 9", "transfer-leader"]


class Names(unittest.TestCase):
    @long_tier
    def test_every_command_tries_all_addresses_of_a_name(self):
        with Cluster(3) as cluster:
            hosts = cluster.work / "hosts"
            hosts.write_text("::1 member.test\n127.0.0.1 member.test\n")

            def ctl(*words):
                return subprocess.run([*PREFIX, hosts, *words], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                      capture_output=True, timeout=TIMEOUT, check=False)
            first = ctl(sys.executable, "-c", FIRST)
            if first.stdout.strip() != "::1":
                self.skipTest(f"NOT TESTED: a name that resolves to ::1 first ({first.stdout}{first.stderr})")
            toml = cluster.dir / "cluster.toml"
            for command in COMMANDS:
                toml.write_text(toml.read_text().replace('client = "127.0.0.1:', 'client = "member.test:'))
                with self.subTest(command):
                    done = ctl("raftctl", *command.split())
                    self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_unresolvable_name_is_reported(self):
        with Cluster(1) as cluster:
            for command in ("status", "append x", "member list"):
                done = cluster.run("--endpoint", "nobody.invalid:7201", "--timeout", "5s", *command.split(), check=3)
                self.assertIn("name", done.stdout + done.stderr, command)


class NamedCluster(Cluster):
    """A stopped cluster whose member nK has the host name nK.test. The preloaded shim acts as its name server."""

    def __enter__(self):
        self.hosts = self.work / "hosts"
        self.hosts.mkdir()
        self.environment = unittest.mock.patch.dict(ENVIRONMENT, LD_PRELOAD=str(BUILD / "libraftd_disk_shim.so"),
                                                    RAFTD_SHIM_HOSTS=str(self.hosts))
        self.environment.start()
        members = []
        for number, name in enumerate(self.names):
            self.resolve(name, "127.0.0.1")
            members += ["--member", f"{name}={name}.test:{BASE_PORT + number}"]
        raftctl("init", "demo", "--no-http", *members, cwd=self.work)
        for name in self.names:
            self.configure(name, "listen", exposure="unencrypted")
            self.configure(name, "log", segment_bytes="4MiB")
        return self

    def __exit__(self, *failure):
        self.environment.stop()
        super().__exit__(*failure)

    def resolve(self, name, response):
        """Sets the result of lookups of NAME.test: an IP address, "hang", or None for a failure."""
        file = self.hosts / f"{name}.test"
        if response is None:
            file.unlink()
        else:
            file.write_text(response)

    def log(self, name):
        return (self.dir / name / "raftd.log").read_text()

    def causes(self):
        """Returns the findings of `raftctl why` by their cause."""
        return {item["cause"]: item
                for item in json.loads(self.run("why", "-o", "json", check=False).stdout)["findings"]}

    @contextlib.contextmanager
    def spawn(self, *words):
        """Runs a program. Yields its process and a function that returns its output so far."""
        output = self.work / f"{words[0]}.out"
        with output.open("w") as file, subprocess.Popen(words, cwd=self.dir, env=ENVIRONMENT, stdout=file,
                                                        stderr=file, stdin=subprocess.DEVNULL) as process:
            try:
                yield process, output.read_text
            finally:
                process.kill()


class Lookups(unittest.TestCase):
    @long_tier
    def test_a_hanging_name_delays_no_other_member(self):
        with NamedCluster(3) as cluster:
            cluster.run("start")
            cluster.kill("n1", "n3")
            cluster.resolve("n1", "hang")
            cluster.run("start", "n3", "--timeout", "30s")
            cluster.run("append", "one", "--timeout", "30s")
            url = f"127.0.0.1:{BASE_PORT + 200}"
            with cluster.spawn("raftgate", "--cluster", ".", "--listen", url) as (gateway, output):
                until(lambda: " started " in output(), "the gateway's start")
                with urllib.request.urlopen(f"http://{url}/v1/records", b"two", TIMEOUT) as response:
                    self.assertEqual(response.status, 200)
                gateway.terminate()
                self.assertEqual(gateway.wait(TIMEOUT), 0)
            until(lambda: "lookup_failed host=n1.test" in cluster.log("n3"), "the warning")
            self.assertIn("n1.test", cluster.causes()["address_unavailable"]["message"])
            lookups = (cluster.hosts / "lookups").read_text().splitlines()
            self.assertEqual(lookups.count(f"{cluster.pid('n3')} n1.test"), 1)
            cluster.run("stop", "n3")
            self.assertIn(" stopped ", cluster.log("n3"))

    @long_tier
    def test_an_error_names_the_leader_whose_name_does_not_resolve(self):
        def names_the_leader():  # An election during the command makes it succeed.
            leader = cluster.wait_leader()
            cluster.resolve(leader, None)
            done = cluster.run("cursor", "list", "--timeout", "2s", check=False)
            cluster.resolve(leader, "127.0.0.1")
            return done.returncode == 4 and f"leader {leader} is unreachable from this machine" in done.stderr

        with NamedCluster(2) as cluster:
            cluster.run("start")
            until(names_the_leader, "an error that names the leader")

    def test_the_last_known_address_is_used_until_lookups_recover(self):
        with NamedCluster(2) as cluster:
            # n1 listens on numeric addresses, so that it starts while its name does not resolve.
            cluster.configure("n1", "listen", peer=f"127.0.0.1:{BASE_PORT}", client=f"127.0.0.1:{BASE_PORT + 100}")
            cluster.run("start")
            for response in (None, "hang"):
                links = cluster.log("n2").count("peer_connected")
                cluster.resolve("n1", response)
                cluster.kill("n1")
                # Without a name server, n1 cannot connect to n2, so only n2 can restore the link.
                with unittest.mock.patch.dict(ENVIRONMENT, RAFTD_SHIM_HOSTS=str(cluster.work)):
                    cluster.run("start", "n1", "--wait", "none")
                until(lambda links=links: cluster.log("n2").count("peer_connected") > links, f"a link with {response}")
            self.assertRegex(cluster.log("n2"), "lookup_failed host=n1.test .* uses_last_address=true")
            cluster.resolve("n1", "127.0.0.1")
            until(lambda: "lookup_recovered host=n1.test" in cluster.log("n2"), "the recovery")


class Boot(unittest.TestCase):
    def test_a_member_waits_for_its_own_address(self):
        with NamedCluster(1) as cluster:
            cluster.resolve("n1", None)
            with cluster.spawn("raftctl", "run", "n1") as (member, output):
                for response, cause in ((None, "cannot resolve n1.test"),
                                        ("192.0.2.1", "192.0.2.1 is not an address of this machine")):
                    if response:
                        cluster.resolve("n1", response)
                    until(lambda cause=cause: member.poll() is not None
                          or re.search(f"listen_waiting .*{cause}", output()), cause)
                    self.assertIsNone(member.poll(), output())
                    self.assertIn(cause, cluster.causes()["address_unavailable"]["message"])
                cluster.resolve("n1", "127.0.0.1")
                until(lambda: cluster.run("status", check=False).returncode == 0, "the start")
                cluster.run("append", "one")

    @long_tier
    def test_a_waiting_process_can_be_stopped(self):
        with NamedCluster(1) as cluster:
            cluster.resolve("n1", "hang")
            with cluster.spawn("raftd", "--config", "n1/raftd.toml") as (member, output):
                until(lambda: "listen_waiting" in output(), "the warning")
                member.send_signal(signal.SIGTERM)
                self.assertEqual(member.wait(TIMEOUT), 0, output())

    @long_tier
    def test_a_gateway_waits_for_its_own_address(self):
        with NamedCluster(1) as cluster:
            cluster.run("tls", "init")
            cluster.run("tls", "gateway", "n1", "--host", "gate.test")
            with cluster.spawn("raftgate", "--config", "n1/raftd.toml", "--listen",
                               f"gate.test:{BASE_PORT + 200}") as (gateway, output):
                log = cluster.dir / "n1" / "raftgate.log"
                until(lambda: gateway.poll() is not None or (log.exists() and "listen_waiting" in log.read_text()),
                      "the warning")
                self.assertIsNone(gateway.poll(), output())
                cluster.resolve("gate", "127.0.0.1")
                until(lambda: " started " in log.read_text(), "the start")

    @long_tier
    def test_own_name_resolving_to_loopback_is_reported(self):
        with NamedCluster(2) as cluster:
            cluster.resolve("n1", "127.0.1.1")
            # n2 seems to be on another machine. Connections to a multicast address fail without sending a packet.
            cluster.resolve("n2", "224.0.0.1")
            self.assertIn("127.0.1.1", cluster.run("start", "n1", "--wait", "none").stderr)
            until((cluster.dir / "n1" / "data" / "admin.sock").exists, "the start")
            self.assertIn("listen_loopback", cluster.log("n1"))
            self.assertRegex(cluster.run("doctor", check=1).stdout, r"bad +n1: .*loopback address 127\.0\.1\.1")
            # The running member still has the loopback address after the name has been corrected.
            cluster.resolve("n1", "224.0.0.2")
            causes = cluster.causes()
            self.assertIn("127.0.1.1", causes["listens_on_loopback"]["message"])
            self.assertEqual([item for item in causes.values() if item["hint"].startswith("raftctl restart")], [])


if __name__ == "__main__":
    main()
