"""Operating Kafka: listeners and advertised addresses, standalone gateways, replaced members, and how raftctl reports
gateways that cannot serve."""

import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import unittest
import urllib.error
import urllib.request

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import (BASE_PORT, ENVIRONMENT, IMPATIENT, TIMEOUT, Cluster, main, raftctl, running, suspend,
                                   until)
from tests.harness.helpers import is_listening
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.tiers import long_tier

FIRST, SECOND, THIRD = (f"127.0.0.1:{BASE_PORT + offset}" for offset in (270, 271, 272))
# raftd takes this spelling of 127.0.0.1 for a remote host, so the tests need no port that other machines can reach.
REMOTE_HOST = "2130706433"
IN_GROUP = ["-G", "g", "-o", "beginning", "-e", "-q", "-X", "fetch.wait.max.ms=10"]


def kcat(address, *arguments):
    return subprocess.run(["kcat", "-b", address, *arguments], text=True, capture_output=True, timeout=TIMEOUT,
                          check=True).stdout


def brokers(address):
    return {broker["id"]: broker["name"] for broker in json.loads(kcat(address, "-L", "-J"))["brokers"]}


def get(url, **headers):
    """Returns the status and the body of the response. The status is 0 if there is no response."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=TIMEOUT) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as response:
        with response:
            return response.code, response.read().decode()
    except OSError as error:
        return 0, str(error)


def write_settings(cluster, name, text):
    (cluster.dir / name / "gateway.toml").write_text("format = 1\n" + text)


def start_standalone(test, cluster, *flags):
    """Starts a standalone gateway. Returns the process and a function that returns its log."""
    log = test.enterContext(tempfile.NamedTemporaryFile())
    process = test.enterContext(subprocess.Popen(["raftgate", "--cluster", cluster.dir, *flags], env=ENVIRONMENT,
                                                 stderr=log))
    test.addCleanup(process.kill)
    return process, pathlib.Path(log.name).read_text


@requires_kcat
class Listeners(unittest.TestCase):
    def test_clients_get_the_address_of_the_listener_that_they_use(self):
        with KafkaCluster(1, start=False) as cluster:
            write_settings(cluster, "n1", f'[kafka.outside]\nlisten = "{FIRST}"\nadvertise = "log.example.org:9092"\n')
            cluster.run("start")
            self.assertTrue(is_listening(FIRST))
            self.assertEqual(brokers(cluster.bootstrap()), {1: cluster.bootstrap()})
            self.assertEqual(brokers(FIRST), {1: "log.example.org:9092"})
            self.assertIn(f"Kafka brokers: {cluster.bootstrap()}\nKafka brokers (outside): log.example.org:9092\n"
                          "Kafka coordinator: n1's gateway\n", cluster.run("status", "--check").stdout)
            cluster.run("member", "set", "n1", "--kafka", "off")
            cluster.run("member", "diff")  # does not take the remaining listener for the default one
            self.assertEqual(cluster.status()["gateways"][0]["kafka"],
                             {"broker_id": 1, "coordinator": True,
                              "listeners": [{"name": "outside", "address": "log.example.org:9092"}]})

    @long_tier
    def test_certificates_include_the_advertised_hosts(self):
        def hosts():
            shown = json.loads(cluster.run("tls", "show", "-o", "json").stdout)["certificates"]
            return next(item["hosts"] for item in shown if item["file"] == "n1/tls/gate.pem")

        with KafkaCluster(1, start=False, flags=["--tls"]) as cluster:
            write_settings(cluster, "n1", '[kafka.default]\nadvertise = "kafka.example.org:9092"\n')
            self.assertIn("Kafka brokers: kafka.example.org:9092\n", cluster.run("start").stderr)
            self.assertIn("kafka.example.org", hosts())
            cluster.run("tls", "gateway", "n1", "--host", "log.example.org", "--permissions", "read")
            self.assertLessEqual({"log.example.org", "kafka.example.org"}, set(hosts()))
            cluster.run("restart")
            self.assertIn("no_coordinator: Kafka consumer groups have no coordinator: no broker has the append",
                          cluster.run("why", check=10).stdout)

    def test_a_standalone_gateway_is_a_broker_only_with_an_id(self):
        with KafkaCluster(1) as cluster:
            _, log = start_standalone(self, cluster, "--listen", "127.0.0.1:0", "--kafka", FIRST)
            until(lambda: is_listening(FIRST), "the Kafka port opens")
            self.assertIn("not_a_broker", log())
            self.assertEqual(brokers(FIRST), {1: cluster.bootstrap()})
            flags = ["--kafka", "127.0.0.1:0", "--advertise", "edge:9092", "--broker-id", "1000000"]
            broker, log = start_standalone(self, cluster, "--listen", SECOND, *flags)
            until(lambda: brokers(FIRST) == {1: cluster.bootstrap(), 1000000: "edge:9092"}, "the second broker")
            self.assertNotIn("not_a_broker", log())
            self.assertEqual([gateway["standalone"] for gateway in cluster.status()["gateways"]], [False, True, True])

            _, log = start_standalone(self, cluster, "--listen", THIRD, *flags)
            until(lambda: "is registered with ID 1000000" in log(), "the duplicate ID is refused")
            status, body = get(f"http://{THIRD}/readyz")
            self.assertEqual(status, 503)
            self.assertIn("not registered", body)
            self.assertIn("\nraftgate_lease_missing 1\n", get(f"http://{THIRD}/metrics")[1])
            broker.terminate()
            until(lambda: get(f"http://{THIRD}/readyz")[0] == 200, "the ID is free again")


class Settings(unittest.TestCase):
    def test_invalid_settings_are_explained(self):
        with KafkaCluster(1, start=False) as cluster:
            for text, message in (
                    ('kafka = "127.0.0.1:9092"', "expected a table like [kafka.external]"),
                    ("[kafka.a]", "kafka.a.listen: missing"),
                    (f'[kafka.A]\nlisten = "{FIRST}"', "lowercase letters"),
                    (f'[kafka.a]\nlisten = "{FIRST}"\nadvertize = "a:1"', "did you mean kafka.a.advertise"),
                    (f'[kafka.a]\nlisten = "{FIRST}"\nadvertise = "0.0.0.0:1"', "clients cannot connect to 0.0.0.0:1"),
                    (f'[kafka.default]\nlisten = "{FIRST}"', "from `kafka` in cluster.toml"),
                    (f'[kafka.a]\nlisten = "{cluster.bootstrap()}"', "another listener also uses"),
                    ('[kafka.a]\nlisten = "0.0.0.0:9092"', 'exposure = "unencrypted"'),
                    ("".join(f'[kafka.a{i}]\nlisten = "localhost:{i + 1}"\n' for i in range(8)), "can have 8"),
                    ("broker_id = 5", "from 1000000"),
                    ("broker_id = 1000000", "only for standalone gateways")):
                write_settings(cluster, "n1", text + "\n")
                self.assertIn(message, cluster.run("config", "check", check=2).stderr)
            for flags, message in ((["--advertise", "a:1"], "there is no Kafka listener `default`"),
                                   (["--kafka", "a=9092"], "not a valid HOST:PORT"),
                                   (["--kafka", f"{REMOTE_HOST}:1"], "--exposure unencrypted"),
                                   (["--kafka", "0.0.0.0:1"], "add --advertise default=HOST:PORT"),
                                   (["--broker-id", "7"], "from 1000000 to 2147483647"),
                                   (["--exposure", "yes"], "--exposure")):
                process, log = start_standalone(self, cluster, "--listen", FIRST, *flags)
                self.assertIn(process.wait(TIMEOUT), (2, 9))
                self.assertIn(message, log())

    @long_tier
    def test_the_unencrypted_exposure_covers_the_gateway(self):
        with Cluster(1) as cluster:
            command = ["member", "set", "n1", "--http", FIRST.replace("127.0.0.1", REMOTE_HOST),
                       "--kafka", SECOND.replace("127.0.0.1", REMOTE_HOST)]
            self.assertIn('exposure = "unencrypted"', cluster.run(*command, check=2).stderr)
            self.assertEqual(get(cluster.url() + "/v1/status", Host="10.1.2.3")[0], 421)
            cluster.configure("n1", "listen", exposure="unencrypted")
            write_settings(cluster, "n1", '[kafka.default]\nadvertise = "log.example.org:9092"\n')
            cluster.run(*command)
            self.assertTrue(is_listening(SECOND))
            for host, status in (("10.1.2.3:80", 200), ("[fd00::1]", 200), ("raftd", 200), ("log.example.org", 200),
                                 ("rebound.example.org", 421), ("10.1.2.3.example.org", 421)):
                self.assertEqual(get(f"http://{FIRST}/v1/status", Host=host)[0], status, host)


@long_tier
@requires_kcat
class Operations(unittest.TestCase):
    def test_consumer_groups_work_after_a_member_was_replaced_on_another_machine(self):
        with KafkaCluster(3) as cluster:
            addresses, other = cluster.brokers(), cluster.work / "new"
            cluster.kcat("-P", "-t", "t", stdin="one\n")
            cluster.run("stop", "n1")
            shutil.rmtree(cluster.dir / "n1")
            replace = ["member", "replace", "n1", "--peer", f"127.0.0.1:{BASE_PORT}", "--yes"]
            cluster.run(*replace, "--prepare-dir", other)
            raftctl("start", "--wait", "ready", cwd=other)
            cluster.run(*replace)
            for address in addresses.values():
                self.assertEqual(kcat(address, *IN_GROUP, "t"), "one\n")
            self.assertEqual(brokers(addresses["n1"]), {4: addresses["n1"], 2: addresses["n2"], 3: addresses["n3"]})
            for directory in (cluster.dir, other):
                raftctl("status", "--check", cwd=directory)

    def test_the_kafka_ports_are_open_when_a_command_returns(self):
        with KafkaCluster(3, start=False, election_timeout=IMPATIENT) as cluster:
            self.assertNotIn("warning", cluster.run("start", "n1").stderr)  # has no quorum to wait for
            for command in (["start"], ["restart"], ["restart", "--rolling"], ["member", "add", "n4", "--local"],
                            ["member", "replace", "n2", "--yes"]):
                cluster.run(*command)
                addresses = re.findall(r'^kafka = "(.*)"$', (cluster.dir / "cluster.toml").read_text(), re.M)
                self.assertTrue(all(map(is_listening, addresses)), command)
                self.assertEqual(sorted(brokers(addresses[0]).values()), sorted(addresses), command)
            cluster.run("stop", "--kill")
            cluster.run("start")
            self.assertTrue(all(map(is_listening, addresses)))
            cluster.run("status", "--check")

    def test_a_paused_gateway_is_reported_from_the_table(self):
        with KafkaCluster(3, election_timeout=IMPATIENT) as cluster:
            endpoint = ["--endpoint", f"127.0.0.1:{BASE_PORT + 100}"]
            pid = cluster.gateway_pid("n2")
            suspend(pid)
            try:
                until(lambda: "it sends no heartbeats" in raftctl(*endpoint, "why", check=False).stdout, "the report")
                self.assertNotIn(cluster.brokers()["n2"], raftctl(*endpoint, "status", "--check", check=10).stdout)
                metrics = get(cluster.url() + "/metrics")[1]
                self.assertIn('raftd_gateway_up{cluster="demo",member="n2"} 0\n', metrics)
                self.assertIn('raftd_kafka_brokers{cluster="demo"} 2\n', metrics)
            finally:
                os.kill(pid, signal.SIGCONT)
            cluster.run("wait", "healthy")
            cluster.kill("n2", "n3")
            until(lambda: cluster.status().get("gateways_stale"), "the table is marked as stale")
            self.assertIn("may be stale", cluster.run("status", check=False).stdout)

    def test_the_last_broker_is_reported_even_if_it_is_standalone(self):
        with Cluster(1) as cluster:
            flags = ["--listen", FIRST, "--kafka", SECOND, "--broker-id", "1000000"]
            broker, _ = start_standalone(self, cluster, *flags)
            until(lambda: is_listening(SECOND), "the Kafka port opens")
            broker.kill()
            until(lambda: SECOND not in cluster.run("status", check=False).stdout, "the lease ends")
            self.assertIn("down, it lost its connection", cluster.run("status", "--check", check=10).stdout)
            self.assertIn("gateway_down: the standalone gateway", cluster.run("why", check=10).stdout)
            self.assertIn('raftd_kafka_coordinator_up{cluster="demo"} 0\n', cluster.run("debug", "metrics").stdout)
            broker, _ = start_standalone(self, cluster, *flags)
            until(lambda: is_listening(SECOND), "the Kafka port opens again")
            broker.terminate()
            until(lambda: len(cluster.status()["gateways"]) == 1, "the stopped broker is forgotten")
            cluster.run("status", "--check")

    def test_a_killed_standalone_gateway_is_reported_until_it_is_back(self):
        def states():
            return [gateway["state"] for gateway in cluster.status()["gateways"] if gateway["standalone"]]

        with KafkaCluster(1) as cluster:
            flags = [["--listen", FIRST], ["--listen", SECOND, "--kafka", THIRD, "--broker-id", "1000000"]]
            processes = [start_standalone(self, cluster, *item)[0] for item in flags]
            until(lambda: states() == ["up", "up"], "the gateways register")
            for process in processes:
                process.kill()
            until(lambda: "up" not in states(), "the leases end")
            self.assertEqual(states(), ["down", "down"])
            why, metrics = cluster.run("why", check=10).stdout, cluster.run("debug", "metrics").stdout
            for address in (FIRST, SECOND):
                self.assertIn(f"gateway_down: the standalone gateway {address}", why)
                self.assertIn(f'raftd_gateway_up{{cluster="demo",member="{address}"}} 0\n', metrics)
            until(lambda: brokers(cluster.bootstrap()) == {1: cluster.bootstrap()}, "the gateway has the new table")
            cluster.run("restart", "--rolling")
            cluster.run("wait", "healthy")
            for item in flags:
                start_standalone(self, cluster, *item)
            until(lambda: states() == ["up", "up"], "the new processes replace the failed ones")
            cluster.run("status", "--check")

    def test_a_coordinator_that_lacks_a_listener_is_reported(self):
        with KafkaCluster(2) as cluster:
            other = next(gateway["member"] for gateway in cluster.status()["gateways"]
                         if not gateway["kafka"]["coordinator"])
            write_settings(cluster, other, f'[kafka.outside]\nlisten = "{FIRST}"\n')
            spec = cluster.dir / "cluster.toml"  # without the default listener, the role cannot move to `other`
            spec.write_text(spec.read_text().replace(cluster.brokers()[other], "off"))
            pid = cluster.gateway_pid(other)
            os.kill(pid, signal.SIGTERM)  # restarting the member would cost the quorum, and could move the coordinator
            until(lambda: not running(pid), "the gateway exits")
            self.assertIn("warning: consumer groups do not work", cluster.run("start", other).stderr)
            self.assertIn("coordinator_lacks_listener: ", cluster.run("why", check=10).stdout)
            self.assertRegex(cluster.run("doctor", check=1).stdout, "bad +kafka: consumer groups do not work")
            self.assertIn('raftd_kafka_coordinator_up{cluster="demo"} 0\n', cluster.run("debug", "metrics").stdout)
            if not PROGRAM:
                self.skipTest("NOT TESTED: gateways in the dashboard (chromium-headless-shell is not installed)")
            with Browser() as browser:
                browser.open(cluster.url() + "/")
                browser.wait("document.querySelector('#findings').textContent.includes('listener outside')",
                             "the problem")
                browser.wait(f"document.querySelector('#gateways').innerText.includes('outside={FIRST}')", "the row")


if __name__ == "__main__":
    main()
