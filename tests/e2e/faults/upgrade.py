"""Implements `scripts/soak upgrade`: a rolling upgrade from version 0.2.0 under load, with the steps in CHANGELOG.md
and docs/guides/running.md. Not part of a test tier, because it needs a second build."""

import contextlib
import importlib.util
import json
import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from client.python import raftd
from tests.e2e.faults.upgrade_clients import (PARTITIONS, CliWriter, HttpWriter, KafkaGroupLoad, confluent_kafka,
                                              require)
from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, ROOT, TIMEOUT, Load, until, verify
from tests.harness.kafka import KafkaCluster

OLD_COMMIT = "5de76ffd"  # version 0.2.0
PROGRAMS = ["raftd", "raftctl", "raftgate"]
DIVERGENCE = re.compile(r"^.* (?:states_differ|history_differs) .*", re.M)  # the events that accompany the alarms
TOPIC = "orders"  # also the name of the group that keeps consuming
PARTITION_NAMES = [TOPIC, *(f"{TOPIC}:{index}" for index in range(1, PARTITIONS))]
POLICY_RECORDS = 100


def run_all(directory, *commands):
    for command in commands:
        done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              check=False)
        require(done.returncode == 0, f"cannot use commit {OLD_COMMIT}: {done.stdout[-2000:]}")


def extract_old(directory, *paths):
    run_all(directory, ["git", "-C", ROOT, "archive", "--output", directory / "source.tar", OLD_COMMIT, *paths],
            ["tar", "xf", "source.tar"])


def build_old(directory):
    """Builds the programs of version 0.2.0 below `directory`, without optimization, and returns their directory."""
    build = directory / "build"
    directory.mkdir(exist_ok=True)
    extract_old(directory)
    run_all(directory, ["cmake", "-G", "Ninja", "-B", build, "-DRAFTD_TESTS=OFF", "-DCMAKE_BUILD_TYPE=None",
                        "-DRAFTD_DEBUG_INFO=0"],
            ["cmake", "--build", build, "--parallel", str(os.cpu_count()), "--target", *PROGRAMS])
    return build


def import_old_client(directory):
    """Extracts the Python client of version 0.2.0 into `directory`, and returns it as a module."""
    extract_old(directory, "client/python")
    spec = importlib.util.spec_from_file_location("old_raftd", directory / "client/python/raftd/__init__.py")
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules[spec.name])
    return sys.modules[spec.name]


class MixedCluster(KafkaCluster):
    """A cluster that version 0.2.0 has created, with TLS, Kafka listeners and otherwise default settings."""

    def __init__(self, old):
        super().__init__(3)
        self.programs = {"old": old, "new": BUILD}
        self.urls = [f"https://127.0.0.1:{BASE_PORT + 200 + i}" for i in range(len(self.names))]
        self.ca = str(self.dir / "tls" / "clients-ca.pem")
        self.tokens = {}

    def __enter__(self):
        self.call("old", "init", "demo", "--tls", "--kafka", "--base-port", BASE_PORT, cwd=self.work)
        return self

    def call(self, version, *arguments, cwd=None, fails_with=None):
        """Runs a version of raftctl, which starts daemons of the same version, and returns the completed process. If
        `fails_with` is set, the command must fail and print that text."""
        done = subprocess.run([self.programs[version] / "raftctl", *map(str, arguments)], cwd=cwd or self.dir,
                              env=ENVIRONMENT, input="", text=True, capture_output=True, timeout=TIMEOUT, check=False)
        require(done.returncode != 0 and fails_with in done.stderr if fails_with else done.returncode == 0,
                f"{version} raftctl {' '.join(map(str, arguments))}: exit {done.returncode}\n"
                f"{done.stdout[-2000:]}{done.stderr[-2000:]}")
        return done

    def show(self, version, *arguments, **options):
        """Calls call() and adds the command and its output to the transcript."""
        print(f"{version}$ raftctl", *arguments)
        done = self.call(version, *arguments, **options)
        for line in (done.stdout + done.stderr).splitlines():
            print("    " + line)

    def document(self, *arguments):
        return json.loads(self.run(*arguments, "-o", "json").stdout)

    def connect(self, client, user="app"):
        """Returns a Log of `client`, which is a version of the Python module, with the token of `user`."""
        return client.Log(*self.urls, token=self.tokens[user], ca=self.ca, timeout=TIMEOUT)

    def accepts_token(self, user):
        with self.connect(raftd, user) as log:
            try:
                return bool(log.topics())
            except raftd.Refused as refusal:
                require(refusal.code == "denied", f"the token of {user}: {refusal.code}: {refusal}")
                return False

    def kafka_settings(self):
        return {"bootstrap.servers": self.bootstrap(), "security.protocol": "sasl_ssl", "ssl.ca.location": self.ca,
                "sasl.mechanism": "PLAIN", "sasl.username": "app", "sasl.password": self.tokens["app"]}

    def records(self, name):
        """Prefixes the records of topics with the topic's name, because all partitions have the same values."""
        lines = self.run("tail", "-n", "all", "--member", name, "-o", "jsonl").stdout.splitlines()
        return [(record["lsn"], f"{record.get('topic') or ''} {record['data']}".lstrip())
                for record in map(json.loads, lines)]

    def cursors(self):
        """Returns the position of each cursor by its name and topic."""
        return {(cursor["name"], cursor.get("topic")): cursor.get("position") or cursor["lsn"]
                for cursor in self.document("cursor", "list")["cursors"]}

    def switch(self, name, version):
        """Restarts a member and its gateway with `version`."""
        for command in ["stop", name], ["start", name], ["wait", "healthy"]:
            self.show(version, *command)
        for program in "raftd", "raftgate":
            pid = int((self.dir / name / f"{program}.pid").read_text().split()[0])
            require(os.path.samefile(f"/proc/{pid}/exe", self.programs[version] / program),
                    f"{name} does not run the {version} {program}")

    def compare(self, loads, *leaders):
        """Ends an archive under each of `leaders` while `loads` make progress, so that the members compare states."""
        for leader in leaders:
            if self.wait_leader() != leader:
                self.run("transfer-leader", leader)
            for load in loads:
                load.progress()
            self.run("snapshot", "take")
        self.run("verify", "--deep")
        for log in self.dir.glob("*/raftd.log*"):
            require(not (found := DIVERGENCE.findall(log.read_text())), f"{log.parent.name}: {found}")
        print(f"the states are equal after snapshots under the leadership of {' and '.join(leaders)}")


def populate(cluster):
    """Starts version 0.2.0, and creates tokens, topics, cursors, the offsets of an idle group and a policy."""
    cluster.call("old", "start")
    for user in "app", "leaves-early", "leaves-late":
        cluster.tokens[user] = cluster.call("old", "tls", "token", user, "--rights", "append+read").stdout.strip()
    cluster.call("old", "tls", "token", "leaves-early", "--revoke")
    cluster.call("old", "topic", "create", *PARTITION_NAMES)
    cluster.call("old", "append", "--topic", "audit", "first", "second", "third")
    cluster.call("old", "cursor", "set", "auditor", 2, "--topic", "audit")
    cluster.call("old", "cursor", "set", "verifier", 1, "--hold")  # keeps all records until they have been checked
    cluster.call("old", "retention", "set", "--records", POLICY_RECORDS, "--bytes", "1GiB", "--yes")
    with contextlib.closing(confluent_kafka.Consumer({**cluster.kafka_settings(), "group.id": "idle"})) as consumer:
        consumer.commit(offsets=[confluent_kafka.TopicPartition("audit", 0, 2)], asynchronous=False)


def start_writers(cluster, clients, stack):
    """Starts a raftctl and a Python writer of each version. `clients` has the Python modules by version."""
    load, newest = Load(cluster, writers=0), [0]
    for version, client in clients.items():
        load.writers += [CliWriter(cluster, f"{version}_raftctl", newest, cluster.programs[version] / "raftctl"),
                         HttpWriter(f"{version}_python", newest, stack.enter_context(cluster.connect(client)))]
    return stack.enter_context(load)


def start_reader(cluster, client, version, stack):
    """Starts a Python consumer of the entire log. Returns a function that stops it and compares its records."""
    lsns, log = [], cluster.connect(client)
    pool = stack.enter_context(ThreadPoolExecutor())
    stack.callback(log.close)
    consuming = pool.submit(log.consume, f"{version}-reader", lambda record: lsns.append(record.lsn))

    def finish(count):
        until(lambda: len(lsns) >= count or consuming.done(), f"the {version} Python consumer reaches the end")
        log.close()
        consuming.result()
        require(lsns == list(range(1, count + 1)), f"the {version} Python consumer skipped or repeated a record")

    return finish


def upgrade_members(cluster, load, kafka):
    """Upgrades all members, after rolling one back. Returns the time at which the last old gateway was stopped."""
    cluster.switch("n2", "new")
    cluster.compare([load, kafka], "n1", "n2")
    cluster.switch("n2", "old")
    cluster.compare([load, kafka], "n2")
    cluster.switch("n1", "new")
    cluster.switch("n2", "new")
    cluster.compare([load, kafka], "n1", "n3")
    cluster.show("new", "feature", "raise", fails_with="n3")
    stopped_at = time.monotonic()
    cluster.switch("n3", "new")
    return stopped_at


def check_offsets(cluster, kafka):
    committed, cursors = list(kafka.committed), cluster.cursors()
    stored = [cursors.get((f"kafka/{TOPIC}", topic), 1) - 1 for topic in PARTITION_NAMES]
    require(all(map(int.__ge__, stored, committed)), f"the offsets {committed} were committed, but are now {stored}")


def raise_level(cluster, kafka):
    """Raises the level and imports the tokens. Returns the time at which the level had been raised."""
    cluster.show("new", "retention", "set", "--topic", "audit", "--forever", fails_with="raftctl feature raise")
    cluster.show("new", "feature", "raise")
    raised_at = time.monotonic()
    check_offsets(cluster, kafka)
    kafka.progress()
    print(f"the Kafka clients have produced and committed {time.monotonic() - raised_at:.1f} s after the raise")
    cluster.show("new", "token", "import")
    require(cluster.accepts_token("leaves-late"), "an imported token is refused")
    cluster.show("new", "token", "revoke", "leaves-late")
    require([user for user in cluster.tokens if cluster.accepts_token(user)] == ["app"], "a revoked token is accepted")
    return raised_at


def check_kafka(cluster, kafka):
    kafka.finish()
    check_offsets(cluster, kafka)
    for topic, count in zip(PARTITION_NAMES, kafka.acknowledged):
        require(cluster.run("tail", "-n", "all", "--topic", topic).stdout.split() == list(map(str, range(count))),
                f"{topic} does not have exactly the {count} acknowledged records")
    with contextlib.closing(confluent_kafka.Consumer({**cluster.kafka_settings(), "group.id": "idle"})) as consumer:
        [idle] = consumer.committed([confluent_kafka.TopicPartition("audit", 0)], TIMEOUT)
    require(idle.offset == 2, f"the idle group has the offset {idle.offset} instead of 2")
    print(f"Kafka producer: {sum(kafka.acknowledged):,} records, each stored once; longest pause "
          f"{kafka.produce_pauses.longest:.1f} s")
    print(f"Kafka group: {kafka.commit_count:,} commits, none lost; longest pause {kafka.commit_pauses.longest:.1f} s; "
          f"{kafka.deliveries.total() - len(kafka.deliveries):,} uncommitted records were delivered again")


def check_policy(cluster, count):
    """Checks that the old policy trims the log once the old hold is gone, and that a new rule keeps an old topic."""
    require(cluster.cursors()["auditor", "audit"] == 2, "the cursor auditor has moved")
    cluster.show("new", "retention", "set", "--topic", "audit", "--forever")
    cluster.show("new", "cursor", "delete", "verifier", "--yes")
    until(lambda: cluster.document("retention", "show")["first_lsn"] > count - 2 * POLICY_RECORDS, "the trim")
    cluster.show("new", "trim", "--erase", "--timeout", f"{TIMEOUT}s")
    require(cluster.run("tail", "--topic", "audit").stdout.split() == ["first", "second", "third"],
            "the rule has not kept the topic audit")


def restore(cluster, records, saved_count):
    cluster.run("stop")
    cluster.show("new", "snapshot", "restore", "../old.tar", "../restored", "--base-port", BASE_PORT + 70)
    cluster.dir = cluster.work / "restored"
    cluster.run("tls", "init")
    cluster.run("start")
    restored = cluster.records("n1")
    require(len(restored) >= saved_count and restored == records[:len(restored)], "the restored records differ")
    print(f"the {len(restored):,} restored records equal the start of the original log")
    cluster.show("new", "feature", "raise")
    require(cluster.cursors()["kafka/idle", "audit"] == 3, "the restored cluster lacks the idle group's offset")


def run(old):
    require(confluent_kafka, "install python3-confluent-kafka first")
    for path in (directory / name for directory in (old, BUILD) for name in PROGRAMS):
        require(path.exists(), f"cannot find {path}; build it first")
    print(f"old: version 0.2.0 in {old}; new: {BUILD}")
    with MixedCluster(old) as cluster, contextlib.ExitStack() as stack:
        populate(cluster)
        clients = {"old": import_old_client(cluster.work), "new": raftd}
        load = start_writers(cluster, clients, stack)
        readers = [start_reader(cluster, client, version, stack) for version, client in clients.items()]
        kafka = stack.enter_context(KafkaGroupLoad(TOPIC, cluster.kafka_settings()))
        load.progress()
        kafka.progress()
        saved_count = load.writers[0].newest[0]
        cluster.show("old", "snapshot", "save", "../old.tar")
        print("\n== Rolling upgrade")
        stopped_at = upgrade_members(cluster, load, kafka)
        print("\n== Feature level 3")
        raised_at = raise_level(cluster, kafka)
        cluster.compare([load, kafka], "n1")
        print(f"\n== Results\nthe level was raised {raised_at - stopped_at:.1f} s after the last old gateway stopped")
        check_kafka(cluster, kafka)
        load.finish()
        for writer in load.writers:
            require(writer.sent == len(writer.acknowledged), f"an append of {writer.name_} was not acknowledged")
            print(f"{writer.name_}: {writer.sent:,} records, no failure; longest pause {writer.pauses.longest:.1f} s")
        count, records = verify(cluster, load.writers), cluster.records("n1")
        for finish in readers:
            finish(count)
        print(f"all members have the same {count:,} records, and both Python consumers have received each one once")
        print("\n== Retention")
        check_policy(cluster, count)
        print("\n== Backup of version 0.2.0")
        restore(cluster, records, saved_count)
