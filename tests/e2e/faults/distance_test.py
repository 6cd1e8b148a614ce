"""Tests real processes that are far apart, with the default timeouts. A fixed timer that is shorter than the round
trips of a TLS connection makes a healthy member look unresponsive."""

import pathlib
import re
import subprocess
import tempfile
import unittest

from client.python import raftd
from tests.e2e.cli.transcript_test import read_transcript
from tests.harness import distance
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, stop_processes_in, until
from tests.harness.distance import Distance
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.tiers import long_tier

ROUND_TRIP_MS = 300
SKIP_REASON = distance.skip_reason()
COMPLAINT = re.compile(r"not responding|no response|no connection|timed out|warning:")


class OtherCluster(Cluster):
    def layout(self):
        return ["--nodes", 1, "--base-port", BASE_PORT + 10]


@long_tier
@unittest.skipIf(SKIP_REASON, f"NOT TESTED: distant members ({SKIP_REASON})")
class Distant(unittest.TestCase):
    def shell(self, command: str, directory: pathlib.Path) -> tuple[str, pathlib.Path]:
        """Runs a command that must succeed without a complaint. Returns its output and its last directory."""
        done = subprocess.run(["bash", "-c", f"{command} && pwd"], cwd=directory, env=ENVIRONMENT, text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=3 * TIMEOUT, check=False)
        print(f"$ {command}\n{done.stdout}", end="", flush=True)
        self.assertEqual(done.returncode, 0, command)
        self.assertNotRegex(done.stdout, COMPLAINT, command)
        *lines, last = done.stdout.splitlines()
        return "\n".join(lines), pathlib.Path(last)

    def test_the_tour_works_with_tls(self):
        self.enterContext(Distance(ROUND_TRIP_MS))
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftd-e2e-")))
        self.addCleanup(stop_processes_in, directory)
        leader, outputs = "", {}
        for command, _ in read_transcript("README.md"):
            if command.startswith("leader="):
                find = command + ' && echo "$leader"'
                leader = until(lambda find=find, directory=directory: self.shell(find, directory)[0], "a leader")
            elif "raftctl" in command or "cluster.toml" in command:
                with_tls = re.sub(r"raftctl init \S+", r"\g<0> --tls", command)
                with_tls = with_tls.replace("cd ../restored", "cd ../restored && raftctl tls init -q")
                outputs[command], directory = self.shell(with_tls.replace("$leader", leader), directory)

        self.assertIn("identical on all members", outputs["raftctl snapshot take"])
        self.assertEqual(outputs["raftctl tail | xargs"], "hello replicated world")

    def test_other_commands_work_with_tls(self):
        with Distance(0) as network, Cluster(3, flags=["--tls"]) as cluster:
            network.set_round_trip(ROUND_TRIP_MS)
            for command in ("append one", "snapshot take --timeout 1m", "status --check", "why", "verify",
                            "transfer-leader", "restart --rolling n2", "wait healthy", "stop n3"):
                self.shell(f"raftctl {command}", cluster.dir)

    def test_a_gateway_appends_and_reads_with_tls(self):
        with Distance(ROUND_TRIP_MS), Cluster(3, flags=["--tls"], gateways=3) as cluster:
            token = cluster.run("token", "create", "app", "--permissions", "append+read").stdout.strip()
            urls = [f"https://127.0.0.1:{BASE_PORT + 200 + number}" for number in range(3)]
            with raftd.Log(*urls, token=token, ca=cluster.dir / "tls/clients-ca.pem") as log:
                log.append("before")
                follower = log.tail(follow=True)
                self.assertEqual(next(follower).data, b"before")
                cluster.kill(cluster.wait_leader())
                log.append("after")
                self.assertEqual(next(follower).data, b"after")
                self.assertEqual([record.data for record in log.tail()], [b"before", b"after"])

    @requires_kcat
    def test_a_kafka_group_reads_what_was_produced(self):
        with Distance(ROUND_TRIP_MS), KafkaCluster(3) as cluster:
            cluster.run("topic", "create", "orders")
            cluster.kcat("-P", "-t", "orders", "-X", "enable.idempotence=true", stdin="one\ntwo\n")
            consumed = cluster.kcat("-G", "billing", "-X", "auto.offset.reset=earliest", "-c", 2, "orders")
            self.assertEqual(consumed.stdout, "one\ntwo\n")

    def test_raftctl_compares_a_distant_address_with_a_near_one(self):
        # Without TLS, which two clusters cannot share, this round trip delays a handshake by more than a second.
        with Distance(0, range(BASE_PORT + 110, BASE_PORT + 111)) as network, Cluster(1) as near, OtherCluster(1):
            network.set_round_trip(550)
            endpoints = f"127.0.0.1:{BASE_PORT + 100},127.0.0.1:{BASE_PORT + 110}"
            refused = raftctl("append", "x", "--endpoint", endpoints, cwd=near.work, check=False)
            self.assertIn("belong to different clusters", refused.stderr)

    def test_python_compares_a_distant_gateway_with_a_near_one(self):
        with Distance(0, range(BASE_PORT + 210, BASE_PORT + 211)) as network, Cluster(1) as near, \
                OtherCluster(1) as far:
            network.set_round_trip(550)
            with raftd.Log(near.url(), far.url()) as log, self.assertRaisesRegex(raftd.Refused, "different clusters"):
                log.append("x")


if __name__ == "__main__":
    main()
