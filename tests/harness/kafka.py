"""Runs clusters whose gateways accept Kafka clients, and runs kcat against them.

Debian installs its Python clients only for DEBIAN_PYTHON."""

import importlib.util
import os
import re
import shutil
import subprocess
import sys
import unittest

from tests.harness.cluster import TIMEOUT, Cluster

DEBIAN_PYTHON = "/usr/bin/python3"
KAFKAJS = "kafkajs@2.2.4"

requires_kcat = unittest.skipUnless(shutil.which("kcat"), "NOT TESTED: Kafka with kcat (it is not installed)")


def has_debian_module(name):
    """Returns True if DEBIAN_PYTHON can find the module `name`."""
    program = f"import importlib.util, sys; sys.exit(importlib.util.find_spec({name!r}) is None)"
    return (os.path.exists(DEBIAN_PYTHON)
            and subprocess.run([DEBIAN_PYTHON, "-I", "-c", program], timeout=TIMEOUT, check=False).returncode == 0)


def install_kafkajs(directory):
    """Installs kafkajs below `directory` and returns the value for NODE_PATH. Skips the test if that fails."""
    if not shutil.which("npm"):
        raise unittest.SkipTest("NOT TESTED: Kafka with kafkajs (npm is not installed)")
    done = subprocess.run(["npm", "install", "--prefix", directory, "--prefer-offline", "--ignore-scripts",
                           "--no-audit", "--no-fund", "--no-update-notifier", "--fetch-retries=0",
                           f"--fetch-timeout={TIMEOUT * 1000}", KAFKAJS],
                          text=True, capture_output=True, timeout=3 * TIMEOUT, check=False)
    if done.returncode != 0:
        print(done.stderr)
        raise unittest.SkipTest(f"NOT TESTED: Kafka with kafkajs (npm cannot install {KAFKAJS})")
    return directory / "node_modules"


def import_confluent_kafka():
    """Returns the module confluent_kafka, or None if it is not installed.

    If only DEBIAN_PYTHON has the module, restarts the test program with that interpreter. Call this function before
    starting any process."""
    if importlib.util.find_spec("confluent_kafka"):
        importlib.import_module("confluent_kafka.admin")
        return importlib.import_module("confluent_kafka")
    if sys.executable != DEBIAN_PYTHON and has_debian_module("confluent_kafka"):
        os.execv(DEBIAN_PYTHON, [DEBIAN_PYTHON, *sys.orig_argv[1:]])
    return None


class KafkaCluster(Cluster):
    """A Cluster in which every member has a gateway with a Kafka listener. The ports start at BASE_PORT + 250."""

    def __init__(self, nodes, start=True, flags=(), **options):
        super().__init__(nodes, start, ["--kafka", *flags], gateways=nodes, **options)

    def start_with_quick_cleaning(self):
        """Starts the cluster with delays that let a test see compaction within seconds."""
        for name in self.names:
            self.configure(name, "snapshot", clean_delay="100ms")
        self.run("start")

    def brokers(self):
        """Returns the address of each member's Kafka listener, by member name."""
        addresses = re.findall(r'^kafka = "(.*)"$', (self.dir / "cluster.toml").read_text(), re.M)
        return dict(zip(self.names, addresses))

    def bootstrap(self):
        """Returns all addresses in the format of the setting bootstrap.servers."""
        return ",".join(self.brokers().values())

    def gateway_pid(self, name):
        return int((self.dir / name / "raftgate.pid").read_text().split()[0])

    def gateway_log(self, name):
        return (self.dir / name / "raftgate.log").read_text(errors="replace")

    def kcat(self, *arguments, stdin="", check=True):
        """Runs kcat and returns the completed process, whose output is bytes if `stdin` is bytes. `check` is the
        required exit code: True for 0, False for any."""
        words = ["kcat", "-b", self.bootstrap(), *map(str, arguments)]
        expected = 0 if check is True else check
        for _ in range(3):
            done = subprocess.run(words, input=stdin, text=isinstance(stdin, str), capture_output=True, timeout=TIMEOUT,
                                  check=False)
            # After a fatal error, kcat exits without stopping its threads, and crashes if one is in a TLS handshake.
            crashed_after_error = done.returncode < 0 and "% ERROR: " in str(done.stderr)
            if expected != 1 or not crashed_after_error:
                break
        if expected is not False and done.returncode != expected:
            raise AssertionError(f"{' '.join(words)}: exit {done.returncode}, expected {expected}\n"
                                 f"{done.stdout[-2000:]}\n{done.stderr[-2000:]}")
        return done
