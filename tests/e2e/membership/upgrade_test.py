"""Follows the documented rolling upgrade from the real programs of version 0.6.0, under load. Without this test, a
changed message or format could break the upgrade, since the other tests run only programs from the current sources."""

import collections
import contextlib
import itertools
import json
import os
import pathlib
import subprocess
import sys
import threading
import unittest
import unittest.mock

from client.python import raftd
from tests.e2e.storage.erasure_test import search
from tests.harness import kafka_wire, release
from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, TIMEOUT, Cluster, Load, SteadyWriter, main, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver, document
from tests.harness.tiers import long_tier

OLD, NEW = release.PREVIOUS.programs, BUILD
OLD_LEVEL, NEW_LEVEL = 6, 7
RAFTD_TOO_NEW = 24
STANDALONE = f"127.0.0.1:{BASE_PORT + 280}"
# More than a member keeps in memory and in segments, so that a member that misses it needs a snapshot.
BULK_RECORDS, BULK_RECORD_BYTES = 160, 64 << 10
PYTHON_CLIENT = """
import raftd, sys
with raftd.Log(sys.argv[1], token=sys.argv[2] or None, ca=sys.argv[3] or None) as log:
    print(log.get(log.append("from the old Python client").last_lsn).data.decode())
"""


def setUpModule():
    release.PREVIOUS.build()


def using(programs):
    """Returns a context manager in which the harness runs the programs in the directory `programs`."""
    return unittest.mock.patch.dict(ENVIRONMENT, PATH=f"{programs}:{os.environ['PATH']}")


class OldWriter(SteadyWriter):
    program = OLD / "raftctl"

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        self.stopping.wait(0.01)  # keeps the log small


class NewWriter(OldWriter):
    program = NEW / "raftctl"


class KafkaWriter(threading.Thread):
    """Produces batches to the topic `orders` with kcat until it is stopped. Every batch must be acknowledged."""

    def __init__(self, cluster, flags):
        super().__init__(daemon=True)
        self.cluster, self.flags = cluster, flags
        self.acknowledged, self.failure, self.stopping = [], None, threading.Event()

    def run(self):
        try:
            while not self.stopping.wait(0.1):
                batch = [f"order {len(self.acknowledged) + number}" for number in range(5)]
                self.cluster.kcat(*self.flags, "-E", "-P", "-t", "orders", "-X", "enable.idempotence=true",
                                  stdin="\n".join(batch))
                self.acknowledged += batch
        except (AssertionError, subprocess.SubprocessError) as failure:
            self.failure = failure

    def stop(self):
        self.stopping.set()
        self.join()
        assert self.failure is None, self.failure


@long_tier
@requires_kcat
class RollingUpgrade(unittest.TestCase):
    def test_without_tls(self):
        self.check_upgrade(flags=[])

    def test_with_tls(self):
        self.check_upgrade(flags=["--tls"])

    def test_a_leader_of_either_version_confirms_an_erasure(self):
        with using(OLD):
            self.cluster = cluster = self.enterContext(Cluster(2))
        self.upgrade("n1")
        for leader, version in itertools.product(cluster.names, (self.old, self.new)):
            self.new("transfer-leader", leader)
            self.new("append", "--topic", "customer", "SECRET")
            version("topic", "delete", "customer", "--erase", "--yes", "--timeout", f"{TIMEOUT}s")
            self.assertFalse(any(search(cluster, name, "SECRET") for name in cluster.names))

    def test_both_versions_expire_and_compact_alike(self):
        self.start_old_cluster(flags=[])
        self.old("retention", "set", "--topic", "short", "--compact", "--age", "1s", "--yes")
        self.upgrade("n1")
        for leader in "n1", "n2":
            self.new("transfer-leader", leader)
            self.expire_and_compact(f"table-{leader}")
            until(self.have_same_files, "the members have finished a round with the same files")
            self.new("verify", "--deep")
            self.assertNotIn("state_mismatch", "".join(map(self.log_of, self.cluster.names)))

    def test_a_job_that_the_old_version_interrupted_resumes(self):
        with using(OLD):
            self.cluster = cluster = self.enterContext(Cluster(1))
        lines = [f"line {number}" for number in range(1, 30_001)]
        (cluster.dir / "input").write_text("\n".join(lines) + "\n")
        job = ["append", "--producer", "job", "--resume", "--file", "input", "--batch", "1", "--in-flight", "64"]

        def interrupt(programs):
            """The job cannot finish, because its LSNs would not fit into the pipe."""
            with subprocess.Popen([programs / "raftctl", *job], cwd=cluster.dir, env=ENVIRONMENT, pipesize=4096,
                                  stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
                self.assertTrue(process.stdout.readline())
                process.kill()

        interrupt(OLD)
        self.upgrade("n1")
        interrupt(NEW)
        interrupt(OLD)
        until(lambda: self.new("feature", "raise", check=False).returncode == 0, "the raise")
        interrupt(OLD)
        self.assertEqual(self.new(*job).stdout.split()[-1], str(len(lines)))
        self.assertEqual([record for _, record in cluster.records("n1")], lines)
        self.new("verify", "--deep")

    def upgrade(self, name):
        self.old("stop", name)
        self.new("start", name)
        self.new("wait", "healthy", "--timeout", f"{TIMEOUT}s")

    def expire_and_compact(self, table):
        """A trim of the log removes the positions 1 and 2 of the new `table`. Position 4 supersedes 3, and 5 and 6 are
        tombstones. The records in between expire."""
        def append(*arguments):
            self.old("append", "--topic", table, "--key", *arguments)
            self.old("append", "--topic", "short", "--key", table, "expires")

        def positions(topic, name):
            done = self.old("tail", "--topic", topic, "-n", "all", "--member", name, "-o", "jsonl", check=False)
            return [json.loads(line)["position"] for line in done.stdout.splitlines()] if done.returncode == 0 else None

        append("a", "trimmed")
        append("b", "trimmed")
        between = self.old("append", "between").stdout.strip()
        append("c", "old")
        self.old("trim", "--before", between, "--yes")
        self.old("retention", "set", "--topic", table, "--compact", "--tombstone-age", "1ms", "--yes")
        append("c", "new")
        append("d", "--tombstone")
        append("e", "--tombstone")
        for name in self.cluster.names:
            until(lambda name=name: positions("short", name) == [], f"the expiry on {name}")
            until(lambda name=name: positions(table, name) == [4], f"the compaction on {name}")

    def have_same_files(self):
        def read_files(name):
            manifest = self.read_manifest(name)
            return manifest and (manifest["cleaning"]["finished"], manifest["archives_kept"])

        first, *others = map(read_files, self.cluster.names)
        return first and all(other == first for other in others)

    def read_manifest(self, name):
        """Returns None if the cleaner is replacing the manifest."""
        directory = self.cluster.dir / name / "data/snapshot"
        with contextlib.suppress(FileNotFoundError):
            return json.loads((directory / (directory / "CURRENT").read_text().split()[0]).read_text())
        return None

    def check_upgrade(self, flags):
        self.start_old_cluster(flags)
        self.start_load()
        self.upgrade_members()
        self.check_old_gateway_prevents_the_raise()
        self.raise_level()
        self.check_old_saver_fails()
        self.check_old_gateway_is_refused()
        self.check_old_clients_work()
        self.check_old_member_is_refused()
        with Saver(self.cluster) as saver:  # continues the backup of the old saver
            self.progress()
            self.stop_load()
            saver.wait_for(max(self.acknowledged().values()))
            saver.stop()
        self.check_old_restore_is_refused()
        self.check_cluster()
        self.check_backups()

    # The cluster and its load

    def old(self, *arguments, **options):
        return self.cluster.run(*arguments, prefix=("env", f"PATH={OLD}:{os.environ['PATH']}"), **options)

    def new(self, *arguments, **options):
        return self.cluster.run(*arguments, **options)

    def spawn(self, name, *command):
        """Starts a process that runs until the test ends. Returns it, and functions that read its output and errors."""
        output, errors = self.cluster.work / f"{name}.out", self.cluster.work / f"{name}.err"
        with output.open("w") as stdout, errors.open("w") as stderr:
            process = self.enterContext(subprocess.Popen(command, cwd=self.cluster.dir, env=ENVIRONMENT,
                                                         stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr))
        self.addCleanup(process.kill)
        return process, output.read_text, errors.read_text

    def start_old_cluster(self, flags):
        self.server = self.enterContext(StubServer())
        self.enterContext(self.server.configured())
        with using(OLD):
            self.cluster = cluster = self.enterContext(KafkaCluster(3, start=False, flags=flags))
        for name in cluster.names:
            cluster.configure(name, "log", segment_bytes="1MiB", buffer_bytes="4MiB")
            cluster.configure(name, "snapshot", wal_keep_bytes="0", clean_delay="100ms")
        self.old("start")
        self.old("topic", "create", "orders")
        self.old("retention", "set", "--topic", "bulk", "--bytes", "1MiB", "--yes")
        self.old("retention", "set", "--topic", "prices", "--compact", "--yes")

        self.token, self.ca, self.kafka_flags = "", "", []
        if flags:
            self.token = self.old("token", "create", "app", "--permissions", "append+read").stdout.strip()
            self.old("tls", "gateway", "edge", "--host", "127.0.0.1")
            self.ca = str(cluster.dir / "tls/clients-ca.pem")
            settings = {"security.protocol": "sasl_ssl", "ssl.ca.location": self.ca, "sasl.mechanism": "PLAIN",
                        "sasl.username": "app", "sasl.password": self.token}
            self.kafka_flags = [word for name, value in settings.items() for word in ("-X", f"{name}={value}")]

    def start_load(self):
        self.load = Load(self.cluster, writers=1, writer_type=OldWriter)
        self.load.writers.append(NewWriter(self.cluster, "w2", self.load.writers[0].newest))
        self.enterContext(self.load)
        self.kafka_writer = KafkaWriter(self.cluster, self.kafka_flags)
        self.kafka_writer.start()
        self.addCleanup(self.kafka_writer.stopping.set)
        self.prices = itertools.count()

        _, self.consumed, _ = self.spawn(
            "group", "kcat", "-b", self.cluster.bootstrap(), *self.kafka_flags, "-E", "-u", "-G", "billing", "-X",
            "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=100", "orders")
        _, self.followed, _ = self.spawn("reader", OLD / "raftctl", "tail", "-f", "-n", "all", "--topic", "orders")
        with using(OLD):
            self.old_saver = self.enterContext(Saver(self.cluster))
        self.progress()

    def progress(self):
        """Waits until every client has made progress, and changes a key of the compacted topic."""
        self.price = f"price {next(self.prices)}"
        self.old("append", "--topic", "prices", "--key", "tea", self.price)
        self.load.progress()

        mark = len(self.kafka_writer.acknowledged)
        until(lambda: self.kafka_writer.failure or len(self.kafka_writer.acknowledged) > mark, "a batch for Kafka")
        self.assertIsNone(self.kafka_writer.failure)
        until(lambda: f"order {mark}\n" in self.consumed(), "the group receives that batch")
        until(lambda: f"order {mark}\n" in self.followed(), "the old reader receives that batch")

    def stop_load(self):
        self.load.finish()
        self.kafka_writer.stop()
        self.assertEqual(self.load.unknown(), 0)

    def acknowledged(self):
        """Returns the LSN of each record that a writer has seen acknowledged."""
        return {record: lsn for writer in self.load.writers for record, lsn in list(writer.acknowledged.items())}

    # The upgrade

    def log_of(self, name):
        return (self.cluster.dir / name / "raftd.log").read_text()

    def restart(self, name, version, misses_a_snapshot=False):
        """Restarts a member and its gateway with the raftctl `version`, as docs/guides/running.md describes."""
        version("stop", name)
        installed = self.log_of(name).count(" snapshot_installed ")
        if misses_a_snapshot:
            self.outrun_stopped_member()
        version("start", name)
        version("wait", "healthy", "--timeout", f"{TIMEOUT}s")
        if misses_a_snapshot:
            until(lambda: self.log_of(name).count(" snapshot_installed ") > installed, f"{name} installs a snapshot")

        running = pathlib.Path(f"/proc/{self.cluster.pid(name)}/exe").resolve().parent
        self.assertEqual(running, (OLD if version == self.old else NEW).resolve())
        self.progress()

    def outrun_stopped_member(self):
        """Makes the running members archive and drop the entries that a stopped member needs next."""
        def segments():
            return {file for name in filter(self.cluster.alive, self.cluster.names)
                    for file in (self.cluster.dir / name / "data/wal").glob("*.wal")}

        before = segments()
        self.old("append", "--topic", "bulk", "-q", stdin=("x" * BULK_RECORD_BYTES + "\n") * BULK_RECORDS)
        self.old("snapshot", "take", check=False)  # reports the stopped member
        until(lambda: not before & segments(), "the running members drop their earlier segments")

    def lead(self, name):
        """Runs the load with `name` as the leader, and checks that all members then take the same snapshot."""
        self.new("transfer-leader", name)
        self.assertEqual(self.cluster.wait_leader(), name)
        self.progress()
        self.new("snapshot", "take")

    def assert_raise_is_refused(self, culprit):
        self.assertIn(f"{culprit} (older version, level {OLD_LEVEL})", self.new("feature", "raise", check=7).stderr)

    def upgrade_members(self):
        self.restart("n1", self.new, misses_a_snapshot=True)  # from the old n2 or n3
        self.lead("n1")
        self.assert_raise_is_refused("n3")
        self.lead("n2")

        self.restart("n2", self.new)
        self.restart("n3", self.old, misses_a_snapshot=True)  # from the new n1 or n2
        self.lead("n3")
        self.restart("n3", self.new)

        # A member that the new version has run as the leader can still be downgraded.
        self.lead("n1")
        self.restart("n1", self.old)
        self.lead("n1")
        self.restart("n1", self.new)
        self.new("verify", "--deep")

    def start_old_gateway(self):
        flags = ["--cluster", self.cluster.dir, "--listen", STANDALONE]
        if self.token:
            flags += ["--credentials", self.cluster.dir / "edge-tls"]
        return self.spawn("gateway", OLD / "raftgate", *flags)

    def gateway_levels(self):
        return {each["name"]: each["level_max"] for each in document(self.cluster, "feature", "show")["gateways"]}

    def check_old_gateway_prevents_the_raise(self):
        gateway, _, _ = self.start_old_gateway()
        expected = {STANDALONE: OLD_LEVEL} | dict.fromkeys(self.cluster.names, NEW_LEVEL)
        until(lambda: self.gateway_levels() == expected, "the leader knows the level of each gateway")
        self.assertEqual(document(self.cluster, "feature", "show")["raisable_to"], OLD_LEVEL)
        self.assert_raise_is_refused(f"gateway {STANDALONE}")
        gateway.terminate()
        gateway.wait(TIMEOUT)

    def raise_level(self):
        self.before_raise = self.acknowledged()
        self.old("snapshot", "save", "../old.tar")
        self.old_saver.wait_for(max(self.before_raise.values()))
        self.assertEqual(self.new("feature", "raise").stdout, f"feature level {NEW_LEVEL}\n")
        self.progress()

    # After the raise

    def check_old_saver_fails(self):
        self.assertEqual(self.old_saver.wait(), 1)
        self.assertIn("saver is too old", self.old_saver.errors())
        self.old_objects = dict(self.server.objects)
        self.assertIn("feature level", self.old("snapshot", "save", "--into", LOCATION, check=1).stderr)
        self.assertEqual(self.server.objects, self.old_objects)
        self.old("snapshot", "verify", LOCATION)

    def check_old_gateway_is_refused(self):
        gateway, _, log = self.start_old_gateway()
        until(lambda: "gateway is too old" in log(), "the old gateway logs its refusal")
        self.assertNotIn(STANDALONE, self.gateway_levels())
        gateway.kill()

    def check_old_clients_work(self):
        """Checks new processes. The old writer and reader of the load keep running, too."""
        lsn = self.old("append", "from the old raftctl").stdout.strip()
        self.assertEqual(self.old("get", lsn).stdout, "from the old raftctl")
        url = self.cluster.url().replace("http:", "https:" if self.token else "http:")
        done = subprocess.run([sys.executable, "-B", "-c", PYTHON_CLIENT, url, self.token, self.ca], text=True,
                              cwd=release.PREVIOUS.source / "client/python", stdout=subprocess.PIPE, timeout=TIMEOUT,
                              check=True)
        self.assertEqual(done.stdout, "from the old Python client\n")

    def check_old_member_is_refused(self):
        """The raise ends the open archive, so a manifest stops the old programs without a requested snapshot."""
        def has_manifest_of_new_level():
            return (self.read_manifest("n3") or {}).get("feature_level") == NEW_LEVEL

        until(has_manifest_of_new_level, "n3 has a manifest of the new level")
        self.new("stop", "n3")
        done = subprocess.run([OLD / "raftd", "--config", self.cluster.dir / "n3/raftd.toml"], capture_output=True,
                              text=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, RAFTD_TOO_NEW, done.stderr)
        refused = self.old("recover", "--force-new-cluster", "n3", "--into", "../recovered", "--yes", check=1)
        self.assertIn(f"feature level {NEW_LEVEL}", refused.stderr)
        self.assertFalse((self.cluster.work / "recovered").exists())
        self.new("start", "n3")

    def check_old_restore_is_refused(self):
        refused = self.old("snapshot", "restore", LOCATION, "../refused", check=1)
        self.assertIn(f"feature level {NEW_LEVEL}", refused.stderr)
        self.assertFalse((self.cluster.work / "refused").exists())

    # The results

    def assert_has_once(self, records, expected):
        """Checks that the (LSN, text) pairs have each expected record at its LSN, and no writer's record twice."""
        written = [(lsn, text) for lsn, text in records if text and text.startswith(("w1-", "w2-"))]
        counts = collections.Counter(text for _, text in written)
        self.assertEqual([text for text, count in counts.items() if count > 1], [])
        stored = {text: lsn for lsn, text in written}
        self.assertEqual([text for text, lsn in expected.items() if stored.get(text) != lsn], [])

    def check_cluster(self):
        self.new("wait", "healthy", "--timeout", f"{TIMEOUT}s")
        self.new("verify", "--deep")
        for name in self.cluster.names:
            self.assert_has_once(self.cluster.records(name), self.acknowledged())

        orders = self.kafka_writer.acknowledged
        self.assertEqual(self.new("tail", "--topic", "orders", "-n", "all").stdout.splitlines(), orders)
        until(lambda: self.followed().splitlines() == orders, "the old reader has each order once")
        # A group may receive records again after a rebalance.
        until(lambda: set(self.consumed().splitlines()) == set(orders), "the group has each order")
        until(lambda: [group["lag_records"] for group in document(self.cluster, "group", "list")["groups"]] == [0],
              "the group has committed its offset")

        # The old version's rules are still enforced.
        until(lambda: self.new("tail", "--topic", "prices", "-n", "all").stdout == self.price + "\n", "compaction")
        self.assertLess(len(self.new("tail", "--topic", "bulk", "-n", "all").stdout.splitlines()), 2 * BULK_RECORDS)

    def restore(self, version, backup):
        """Restores `backup` with the raftctl `version`, and returns the records of the resulting cluster."""
        directory = self.cluster.work / "restored"
        version("snapshot", "restore", backup, directory, "--nodes", 1)
        if self.token:
            version("--cluster", directory, "tls", "init")
        version("--cluster", directory, "start")
        lines = version("--cluster", directory, "tail", "-n", "all", "-o", "jsonl").stdout.splitlines()
        version("--cluster", directory, "stop")
        version("--cluster", directory, "destroy", "--yes")
        return [(record["lsn"], record.get("data")) for record in map(json.loads, lines)]

    def check_backups(self):
        self.assert_has_once(self.restore(self.new, LOCATION), self.acknowledged())
        self.assert_has_once(self.restore(self.new, "../old.tar"), self.before_raise)

        self.server.objects = self.old_objects
        reported = {record: lsn for record, lsn in self.acknowledged().items() if lsn <= self.old_saver.lsn}
        for version in self.old, self.new:
            self.assert_has_once(self.restore(version, LOCATION), reported)


@long_tier
class StoppedUpgrade(unittest.TestCase):
    """Upgrades from the releases whose programs cannot run next to the current ones."""

    def test_from_level_4(self):
        self.check_upgrade(release.LEVEL_4, raftd.NewRecord("1", topic="a"), raftd.NewRecord("2", topic="b"))

    def test_from_level_5(self):
        self.check_upgrade(release.LEVEL_5, "1", topic="a", id="once")

    def test_a_kafka_setting_that_needs_the_raise_is_refused_for_good(self):
        release.LEVEL_5.build()
        with using(release.LEVEL_5.programs):
            cluster = self.enterContext(KafkaCluster(1))
            cluster.run("stop")
        cluster.run("start")
        (address,) = kafka_wire.Client(cluster.brokers().values()).addresses

        def create():
            with contextlib.suppress(ConnectionError), contextlib.closing(kafka_wire.Connection(address)) as connection:
                topics = [["kept", 1, 1, [], [["cleanup.policy", ""]]]]
                (result,) = connection.call("CreateTopics", [topics, TIMEOUT * 1000, False], set())[0]
                return result if "feature raise" in (result[2] or "") else None

        self.assertNotIn(until(create, "the refusal")[1], kafka_wire.RETRIABLE | {0})

    def check_upgrade(self, old, *unsupported_records, **unsupported_options):
        """The remaining arguments are those of an append that needs the raise."""
        old.build()
        with using(old.programs):
            cluster = self.enterContext(Cluster(3, gateways=3))
            cluster.run("append", "--producer", "job", stdin="archived\n")
            cluster.run("snapshot", "take")
            cluster.run("append", "--topic", "orders", "recent")
            cluster.run("cursor", "set", "reader", 2)
            cluster.run("stop")

        # Programs that were overlooked are refused, and do not keep the others from running.
        cluster.run("start", "n1", "n2")
        with using(old.programs):
            cluster.run("start", "n3", "--timeout", "1s", check=False)
            self.assertIn("saver is too old", self.save(cluster).stderr)
        until(lambda: "upgrade n3 to the version" in cluster.run("why", check=False).stderr, "why names n3")
        until(lambda: "gateway is too old" in (cluster.dir / "n3/raftgate.log").read_text(), "the gateway is refused")
        cluster.run("stop", "n3")
        cluster.run("start")

        with raftd.Log(cluster.url()) as log, self.assertRaisesRegex(raftd.Refused, "raftctl feature raise"):
            log.append(*unsupported_records, **unsupported_options)
        self.assertEqual(cluster.run("feature", "raise").stdout, f"feature level {NEW_LEVEL}\n")
        cluster.run("append", "--producer", "job", "--resume", stdin="archived\nresumed\n")
        cluster.run("verify", "--deep")
        for name in cluster.names:
            self.assertEqual(cluster.run("tail", "--member", name).stdout.split(), ["archived", "recent", "resumed"])
        self.assertEqual([cursor["name"] for cursor in document(cluster, "cursor", "list")["cursors"]], ["reader"])

    @staticmethod
    def save(cluster):
        with StubServer() as server, server.configured():
            return cluster.run("snapshot", "save", "--into", LOCATION, check=1)


if __name__ == "__main__":
    main()
