"""Tests librdkafka and kafkajs against members that each have their own directory and network namespace. Producers and
consumer groups must continue during each fault, store every record once and skip none."""

import contextlib
import os
import pathlib
import signal
import socket
import tempfile
import threading
import unittest

from tests.harness import namespaces
from tests.harness.cluster import main, until
from tests.harness.kafka import has_debian_module, install_kafkajs
from tests.harness.kafka_machines import KafkaLoad, KafkaMachines
from tests.harness.tiers import long_tier

HERE = pathlib.Path(__file__).resolve().parent
SKIP_REASON = namespaces.skip_reason()
REQUIRED = os.environ.get("RAFTD_REQUIRE_NET") == "1"


@contextlib.contextmanager
def map_port(address, target):
    """Forwards the connections to `address` to `target`, as the published port of a container does."""
    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def forward(client):
        with client, contextlib.suppress(OSError), socket.create_connection(target) as server:
            threading.Thread(target=copy, args=(client, server), daemon=True).start()
            copy(server, client)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=(listener.accept()[0],), daemon=True).start()

    with socket.create_server(address) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield


class Faults:
    """The tests, for the client that `command` starts."""

    command, commits_before_joining, waits_for_coordinator = None, True, False

    def start(self, cluster, **options):
        load = self.enterContext(KafkaLoad(cluster, "orders", self.command, **options))
        load.progress()
        return load

    def check_failure(self, cluster, load, fail, repair, blocks_clients=False):
        """Makes the coordinator's gateway fail. The clients must make progress before and after the repair."""
        name = cluster.coordinator()
        fail(name)
        until(lambda: name not in cluster.live_gateways(), f"status reports the gateway of {name}")
        self.assertIn(f"{name}'s gateway", cluster.run("why", check=False).stdout)
        if not blocks_clients:
            load.progress()
        successor = cluster.coordinator()
        repair(name)
        until(lambda: cluster.live_gateways() == cluster.names, f"the gateway of {name} returns")
        load.progress()
        self.assertEqual(cluster.coordinator(), successor)

    def test_restarts_and_failures(self):
        with KafkaMachines() as cluster:
            load = self.start(cluster)
            repeated = load.count_repeated()
            for name in sorted(cluster.names, key=cluster.coordinator().__ne__):
                cluster.on(name, "restart", name)
                load.progress()
            if self.commits_before_joining:
                self.assertEqual(load.count_repeated(), repeated, "records were delivered twice in a rolling restart")
            self.check_failure(cluster, load, cluster.cut_off_gateway,
                               lambda name: cluster.cut_off_gateway(name, False))
            self.check_failure(cluster, load, lambda name: cluster.signal_gateway(name, signal.SIGSTOP),
                               lambda name: cluster.signal_gateway(name, signal.SIGCONT), self.waits_for_coordinator)
            cluster.replace(cluster.coordinator())
            until(lambda: cluster.live_gateways() == cluster.names, "the new member's gateway registers")
            load.progress()
            print(f"{load.finish()} records, of which {load.count_repeated()} were delivered again")

    def test_port_mapping(self):
        switch, ports = "10.77.0.254", {"n1": 9001, "n2": 9002, "n3": 9003}
        settings = {name: f'[kafka.external]\nlisten = "0.0.0.0:9092"\nadvertise = "{switch}:{port}"\n'
                    for name, port in ports.items()}
        with KafkaMachines(settings) as cluster:
            for name, port in ports.items():
                cluster.hosts.partition("app", name)
                self.enterContext(map_port((switch, port), (cluster.hosts.address[name], 9092)))
            load = self.start(cluster, bootstrap=f"{switch}:9001,{switch}:9002")
            cluster.signal_gateway(cluster.coordinator(), signal.SIGKILL)
            load.progress()
            load.finish()


@long_tier
@unittest.skipIf(SKIP_REASON and not REQUIRED, f"NOT TESTED: Kafka in network namespaces ({SKIP_REASON})")
@unittest.skipUnless(has_debian_module("confluent_kafka"), "NOT TESTED: librdkafka (no python3-confluent-kafka)")
class Librdkafka(Faults, unittest.TestCase):
    command = KafkaLoad.LIBRDKAFKA


@long_tier
@unittest.skipIf(SKIP_REASON and not REQUIRED, f"NOT TESTED: Kafka in network namespaces ({SKIP_REASON})")
class Kafkajs(Faults, unittest.TestCase):
    commits_before_joining = False  # the client joins again at once if a commit or a heartbeat fails
    waits_for_coordinator = True  # a timeout does not make the client look for another coordinator

    @classmethod
    def setUpClass(cls):
        modules = install_kafkajs(pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory())))
        cls.command = ("env", f"NODE_PATH={modules}", "node", HERE / "kafka_worker.cjs")


if __name__ == "__main__":
    main()
