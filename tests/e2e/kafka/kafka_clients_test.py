"""Tests the Kafka listener with python3-kafka and kafkajs, which implement the protocol independently of librdkafka,
and with the log shipper rsyslog."""

import glob
import os
import pathlib
import shutil
import socket
import subprocess
import unittest

from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.kafka import DEBIAN_PYTHON, KafkaCluster, has_debian_module, install_kafkajs
from tests.harness.tiers import long_tier

HERE = pathlib.Path(__file__).resolve().parent
RSYSLOGD = shutil.which("rsyslogd", path="/usr/sbin") if glob.glob("/usr/lib/*/rsyslog/omkafka.so") else None
# Sends the messages from a socket to the topic syslog, and copies that topic to a file as a member of a group.
RSYSLOG_CONFIGURATION = """
module(load="imuxsock" SysSock.Use="off")
module(load="imkafka")
module(load="omkafka")
template(name="text" type="string" string="%msg:2:$%")
template(name="line" type="string" string="%rawmsg%\\n")
ruleset(name="send") {{ action(type="omkafka" broker={brokers} topic="syslog" template="text") }}
ruleset(name="receive") {{ action(type="omfile" file="{directory}/received" template="line") }}
input(type="imuxsock" Socket="{directory}/socket" ruleset="send")
input(type="imkafka" broker={brokers} topic="syslog" consumergroup="rsyslog" ruleset="receive"
      confParam=["auto.offset.reset=earliest", "auto.commit.interval.ms=100"])
"""


class Clients(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(3))

    def run_client(self, *command, **variables):
        done = subprocess.run([*command, self.cluster.bootstrap()], env={**os.environ, **variables}, text=True,
                              capture_output=True, timeout=3 * TIMEOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    @unittest.skipUnless(has_debian_module("kafka"), "NOT TESTED: Kafka with python3-kafka (it is not installed)")
    def test_kafka_python(self):
        print(self.run_client(DEBIAN_PYTHON, "-I", "-B", HERE / "kafka_python_client.py"), end="")

    @long_tier
    def test_kafkajs(self):
        modules = install_kafkajs(self.cluster.work / "npm")
        self.assertEqual(self.run_client("node", HERE / "kafkajs_client.cjs", NODE_PATH=modules), "passed\n")
        self.cluster.run("topic", "create", "js-reuse")
        followers = {"n1", "n2", "n3"} - {self.cluster.wait_leader()}
        acknowledged = self.run_client("node", HERE / "kafkajs_client.cjs", NODE_PATH=modules,
                                       FOLLOWERS=" ".join(str(self.cluster.pid(name)) for name in followers))
        stored = self.cluster.run("tail", "--topic", "js-reuse", "-n", "all").stdout
        self.assertEqual(stored.replace("failed\n", ""), acknowledged)

    @unittest.skipUnless(RSYSLOGD, "NOT TESTED: Kafka with rsyslog (rsyslog-kafka is not installed)")
    def test_rsyslog(self):
        directory = self.cluster.work / "rsyslog"
        directory.mkdir()
        brokers = str(list(self.cluster.brokers().values())).replace("'", '"')
        (directory / "rsyslog.conf").write_text(RSYSLOG_CONFIGURATION.format(brokers=brokers, directory=directory))
        received = directory / "received"
        received.touch()
        self.cluster.run("topic", "create", "syslog")
        rsyslog = self.enterContext(subprocess.Popen([RSYSLOGD, "-n", "-iNONE", "-f", directory / "rsyslog.conf"]))
        self.addCleanup(rsyslog.kill)
        until((directory / "socket").exists, "rsyslog listens")
        lines = [f"event {i}" for i in range(200)]
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(TIMEOUT)
            for line in lines:
                sender.sendto(f"<14>app: {line}".encode(), str(directory / "socket"))
        until(lambda: received.read_text().count("\n") >= len(lines), "rsyslog receives its own messages")
        self.assertCountEqual(self.cluster.run("tail", "--topic", "syslog", "-n", "all").stdout.splitlines(), lines)
        self.assertCountEqual(received.read_text().splitlines(), lines)
        until(lambda: '"position":201' in self.cluster.run("cursor", "list", "--topic", "syslog", "-o", "json").stdout,
              "rsyslog commits its offset")


if __name__ == "__main__":
    main()
