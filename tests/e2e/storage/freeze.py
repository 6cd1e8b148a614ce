"""Creates the fixtures of a release in tests/support/golden/, with the programs in RAFTD_BUILD.

usage: python3 -m tests.e2e.storage.freeze VERSION

definitions-VERSION.txt is the output of definitions.py. cluster-VERSION.tar.zst is the directory of a cluster with one
member and without TLS, which also contains:

    bucket/, backup.tar, backup/    the cluster's backups; since level 6, backup/ has a generation
    with-tls/                       the files that turn TLS on
    reader-tls/, thief-tls/         the certificates of two clients, of which the second is revoked
    gateway-tls/                    since level 6, the certificate of a removed member's gateway
    replaced/                       the cluster from which this one was recovered, and the Hello of its member n2
    n1/complete.toml                a raftd.toml that uses all settings with a default
    volume/                         the volume of a `raftctl run` that has not joined a cluster yet
    issued.json                     values that clients hold, and the times of the cluster's history"""

import contextlib
import json
import os
import re
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import time
import unittest.mock

from client.python import raftd
from tests.e2e.storage.definitions import describe_definitions
from tests.harness import clocks, kafka_wire, wire
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, IMPATIENT, ROOT, TIMEOUT, Cluster, stop_processes_in, until
from tests.harness.kafka import KafkaCluster
from tests.harness.s3_server import StubServer
from tests.harness.saver import Saver

FROZEN = ROOT / "tests/support/golden"
EARLY = [f"early {number}" for number in range(1, 41)]
LATE = [f"late {number}" for number in range(1, 11)]
JOB = [f"job {number}" for number in range(1, 21)]
STATE = "what 30 records came to\n" * 50_000  # fills a segment, which is then sealed
ARCHIVED_ORDERS, RECENT_ORDERS = ["order 1", "order 2"], ["order 3"]
LEDGER = ["ledger/a", "ledger/b", "ledger/a"]  # Since level 5, EARLY and LATE end with atomic appends to these topics.
KEYED_COUNT = 7  # Since level 6, EARLY and LATE start with this many records that have IDs or a key condition.
TRIMMED_COUNT = 13  # the records that precede EARLY
# Nothing may expire while later versions use the fixture.
CENTURY, CENTURY_MS = "100y", 100 * 365 * 86_400_000
PROFILE_SETTINGS = {"cleanup.policy": "compact,delete", "retention.ms": str(CENTURY_MS), "retention.bytes": "5000000",
                    "delete.retention.ms": str(CENTURY_MS + 1), "min.compaction.lag.ms": "1",
                    "compression.type": "zstd"}
SHOP_SETTINGS = {"max.message.bytes": "50000"}
NO_CLEANUP_SETTINGS = {"cleanup.policy": ""}
# The queries whose first event IDs are frozen.
STREAMS = ("from=14&count=2", "topic=plans&from=3&count=2", "topic=audit/*&from=2&count=2")
KEY_STREAM = "topic=users&record_key=ann&from=first&count=2"
CLAIM_PATH = "/v1/cursors/claimed?topic=audit/shop&position=2&advance"
HOUR_MS, DAY_S = 3_600_000, 86_400
MEMBER_ID_REQUIRED = 79


def set_clock(cluster, time_s):
    """Sets the clock of own_clock(), also for the processes that already use it."""
    clocks.set_clock(cluster.work / "clock", round(time_s - time.time()))


def own_clock(cluster, time_s):
    """Returns a context manager in which new processes have a clock that starts at the Unix time `time_s`.

    `raftctl tail` and `run` cannot use a clock that is ahead, for which libfaketime breaks their absolute timers."""
    set_clock(cluster, time_s)
    return unittest.mock.patch.dict(ENVIRONMENT, clocks.clock_variables(cluster.work / "clock"))


def curl(*arguments):
    """Returns the body of the response. Unlike Python, curl checks certificates against own_clock()."""
    return subprocess.run(["curl", "-sS", "--retry", "20", "--retry-delay", "1", *map(str, arguments)], env=ENVIRONMENT,
                          text=True, stdout=subprocess.PIPE, timeout=TIMEOUT, check=True).stdout


def first_event(cluster, query, *arguments):
    """Returns the ID and the record of a stream's first event."""
    text = curl(f"{cluster.url()}/v1/records?{query}", "-H", "Accept: text/event-stream", *arguments)
    event = re.search(r"^id: (.*)\ndata: (.*)$", text, re.M)
    assert event, text
    return event[1], json.loads(event[2])


def request_with_token(cluster, token, method, path, body=""):
    """Sends a request over TLS with `token`, and returns the response's JSON, if any."""
    text = curl(cluster.url().replace("http:", "https:") + path, "-X", method, "--data-binary", body,
                "--cacert", cluster.dir / "tls/clients-ca.pem", "-H", f"Authorization: Bearer {token}")
    return text and json.loads(text)


def sale_path(producer):
    """Returns the path that appends the first batch of `producer`."""
    return "/v1/records?topic=audit/shop&producer={id}&key={key}&epoch={epoch}&sequence=1".format(**producer)


def address_of(cluster, key):
    """Returns the address `key` of the first member."""
    return "127.0.0.1", int(re.search(rf'^{key} = ".*:(\d+)"', (cluster.dir / "cluster.toml").read_text(), re.M)[1])


def produce_orders(cluster, values):
    cluster.kcat("-P", "-t", "orders", "-k", "key", "-H", "name=value", "-X", "enable.idempotence=true",
                 stdin="\n".join(values))


def connect_kafka(cluster):
    return kafka_wire.Client(cluster.brokers().values())


def produce_profile(cluster):
    """Sends the first batch of an idempotent Kafka producer, and returns its offset."""
    batch = kafka_wire.encode_batch([("alice", "admin")], producer=(42, 0, 0))
    return connect_kafka(cluster).call("Produce", None, -1, HOUR_MS, [("profiles", [(1, batch)])])[0][0][1][0][2]


def run_volume(volume, *members):
    """Starts `raftctl run` as the first of the initial `members`, and returns the process."""
    addresses = [f"127.0.0.1:{BASE_PORT + 20 + number}" for number in range(len(members))]
    settings = {"RAFTCTL_CLUSTER": str(volume / "cluster"), "RAFTD_NAME": members[0], "RAFTD_ADDRESS": addresses[0],
                "RAFTD_INITIAL_MEMBERS": ",".join(map("{}={}".format, members, addresses))}
    return subprocess.Popen(["raftctl", "run"], cwd=volume, env=ENVIRONMENT | settings, stdin=subprocess.DEVNULL,
                            stdout=subprocess.DEVNULL)


def add_volume(cluster):
    volume = cluster.dir / "volume"
    volume.mkdir()
    with run_volume(volume, "v1", "v2") as process:
        try:
            until((volume / "cluster/v1/joining").exists, "the volume has an incarnation")
        finally:
            process.terminate()


def recover(cluster):
    """Replaces the cluster of two members with one that is recovered from n1, and lets the old n2 notice that."""
    cluster.run("start")
    cluster.run("stop")
    old, new = cluster.dir, cluster.work / "recovered"
    cluster.run("recover", "--force-new-cluster", "n1", "--into", new, "--yes")
    with socket.create_server(address_of(cluster, "peer")) as listener:
        cluster.run("start", "n2", "--wait", "none")
        listener.settimeout(TIMEOUT)
        with listener.accept()[0] as connection:
            length = wire.read_exactly(connection, 4)
            (old / "hello").write_bytes(length + wire.read_exactly(connection, struct.unpack("<I", length)[0] - 4))
    cluster.dir, cluster.names = new, ["n1"]
    cluster.configure("n1", "log", segment_bytes="1MiB")
    cluster.run("start")
    cluster.run("member", "set", "n1", "--kafka", f"127.0.0.1:{BASE_PORT + 250}")
    until((old / "n2/data/replaced").exists, "the old member stops")
    stop_processes_in(cluster.work)
    shutil.rmtree(old / "n1")
    old.rename(new / "replaced")


def add_plain_clients(cluster: Cluster) -> dict[str, str]:
    """Stores tokens with plain permissions, and a cursor that one of them has claimed. Returns the tokens by name."""
    tokens = {name: cluster.run("token", "create", name, "--permissions", permission).stdout.strip()
              for name, permission in (("scraper", "monitor"), ("owner", "read"), ("rival", "read"))}
    request_with_token(cluster, tokens["owner"], "PUT", CLAIM_PATH)
    cluster.run("token", "create", "scraper", "--rotate")  # The returned token becomes the previous one.
    return tokens


def add_removed_gateway(cluster: Cluster) -> None:
    """Revokes the key of a gateway by removing its member, and keeps a copy of the key as a client's credentials."""
    cluster.run("member", "add", "n4", "--local", "--learner", "--kafka", "off")
    copy = shutil.copytree(cluster.dir / "n4/tls", cluster.dir / "gateway-tls",
                           ignore=shutil.ignore_patterns("member.*"))
    for suffix in "pem", "key":
        (copy / f"gate.{suffix}").rename(copy / f"client.{suffix}").chmod(0o600)
    cluster.run("member", "remove", "n4", "--yes")


def add_limited_client(cluster):
    """Stores a token with grants, entries that have an owner, and a revoked key. Returns what the clients hold."""
    plain_settings = (cluster.dir / "n1/raftd.toml").read_text()
    cluster.run("tls", "init")
    cluster.run("start")
    cluster.run("tls", "client", "reader", "--allow", "read:audit/*")
    cluster.run("tls", "client", "thief", "--permissions", "admin")
    cluster.run("tls", "revoke", "thief")
    grants = [f"--allow={action}:audit*" for action in ("append", "read", "admin", "cursor")]
    token = cluster.run("token", "create", "shop", *grants, "--topics-max", 3).stdout.strip()
    context = ssl.create_default_context(cafile=cluster.dir / "tls/clients-ca.pem")
    context.check_hostname = False

    def create_topic():
        errors = set()
        with contextlib.closing(kafka_wire.Connection(address_of(cluster, "kafka"), context)) as connection:
            connection.authenticate(token, errors)
            connection.call("CreateTopics", [[("auditors", 1, 1, [], SHOP_SETTINGS.items())], HOUR_MS, False], errors)
        assert not errors, errors

    till = request_with_token(cluster, token, "POST", "/v1/producers?name=till")
    closed = request_with_token(cluster, token, "POST", "/v1/producers?name=closed")
    create_topic()
    assert request_with_token(cluster, token, "POST", sale_path(closed), "trimmed")["first_lsn"] == 1
    assert request_with_token(cluster, token, "POST", sale_path(till), "sale")["first_lsn"] == 2
    closing = "/v1/producers/{id}?key={key}&epoch={epoch}".format(**closed)
    assert not request_with_token(cluster, token, "DELETE", closing)
    reopening = "/v1/producers?id={id}&key={key}&epoch={epoch}&holder={holder}".format(**till)
    till = request_with_token(cluster, token, "POST", reopening)
    with raftd.Log(cluster.url().replace("http:", "https:"), token=token, ca=cluster.dir / "tls/clients-ca.pem") as log:
        log.set_cursor("audit/own", 2, topic="audit/shop")
    tokens = add_plain_clients(cluster)
    add_removed_gateway(cluster)
    cluster.run("stop")
    for name in "tls", "n1/tls", "n1/raftd.toml":
        os.renames(cluster.dir / name, cluster.dir / "with-tls" / name)
    (cluster.dir / "n1/raftd.toml").write_text(plain_settings)
    return {"token": token, "producer": till, "reopening": reopening, "plain_tokens": tokens}


def add_deleted_topic(cluster):
    """Deletes a topic whose records the cursor of a pattern has not read."""
    cluster.run("cursor", "set", "overtaken", "end", "--topic", "drafts/*")
    cluster.run("append", "--topic", "drafts/1", "deleted")
    cluster.run("topic", "delete", "drafts/1", "--yes")


def add_tombstones(cluster: Cluster) -> None:
    """Ends one topic with a tombstone that is kept forever, and another with one that expires at once."""
    for topic, flags in ("seats", []), ("visits", ["--tombstone-age", "1ms"]):
        cluster.run("retention", "set", "--topic", topic, "--compact", *flags, "--yes")
        cluster.run("append", "--topic", topic, "--key", "1A", "--tombstone")


def add_kept_topics(cluster):
    """Moves records to a kept file, and stores rules, topic settings, a pattern cursor and an offset with metadata."""
    cluster.run("retention", "set", "--topic", "audit/*", "--age", CENTURY, "--bytes", "3GiB", "--yes")
    cluster.run("retention", "set", "--topic", "plans", "--compact", "--tombstone-age", CENTURY)
    kafka = connect_kafka(cluster)
    kafka.call("CreateTopics", [("profiles", 2, 1, [], PROFILE_SETTINGS.items()),
                                ("history", 1, 1, [], NO_CLEANUP_SETTINGS.items())], HOUR_MS, False)
    produce_profile(cluster)
    cluster.run("append", "--topic", "plans", "--key", "alice", "trial" * 15_000)  # causes a size mark
    cluster.run("append", "--topic", "plans", "--key-separator", "=", "bob=free", "carol=free", "alice=free")
    cluster.run("append", "--topic", "audit/login", "--id", "login", "alice")
    cluster.run("append", "--topic", "plans", "--key", "bob", "--tombstone")
    cluster.run("append", "--topic", "plans", "--key", "alice", "paid")
    cluster.run("cursor", "set", "auditor", 2, "--topic", "audit/*")
    kafka.call("OffsetCommit", "mailer", -1, "", None, [("plans", [(0, 2, -1, "a note")])], group="mailer")
    add_tombstones(cluster)
    add_deleted_topic(cluster)
    cluster.run("trim", "--topic", "audit/shop", "--before", 2, "--yes")
    until(lambda: cluster.run("trim", "--before", "end", "--erase", "--yes")
          and not cluster.run("tail", "--topic", "visits").stdout, "a purge removes the expired tombstone")


def await_known_jump(cluster, time_s):
    """Waits until the leader refuses a trim because the clocks have jumped over the Unix time `time_s`."""
    location = time.strftime("@%FT%TZ", time.gmtime(time_s))
    until(lambda: "the clocks have jumped" in cluster.run("trim", "--before", location, "--yes", check=False).stderr,
          "the leader knows the jump")


def add_group_member(cluster):
    kafka, member = connect_kafka(cluster), ""
    for _ in range(2):
        _, generation, _, _, member, _ = kafka.call("JoinGroup", "mailer", HOUR_MS, HOUR_MS, member, None, "consumer",
                                                    [("range", b"")], group="mailer", allowed=[MEMBER_ID_REQUIRED])
    kafka.call("SyncGroup", "mailer", generation, member, None, [(member, b"")], group="mailer")


def append_to_ledger(cluster, records, *flags):
    """Appends the last of the `records` atomically, one to each topic in LEDGER."""
    lines = [json.dumps({"topic": topic, "data": data}) + "\n" for topic, data in zip(LEDGER, records[-len(LEDGER):])]
    cluster.run("append", "--atomic", "--format", "jsonl", *flags, stdin="".join(lines))


def appends_with_ids(records: list[str]) -> dict[str, list[raftd.NewRecord]]:
    """Divides the first six `records` into appends of one or two records, with or without topics, by their IDs."""
    first, second, third, fourth, fifth, sixth = records[:KEYED_COUNT - 1]
    appends = ([raftd.NewRecord(first)], [raftd.NewRecord(second), raftd.NewRecord(third)],
               [raftd.NewRecord(fourth, key=fourth, headers={"name": "value"}, topic="users")],
               [raftd.NewRecord(fifth, topic="users"), raftd.NewRecord(sixth, key=sixth, topic="teams")])
    return {f"ID of {append[0].data}": append for append in appends}


def append_keyed(cluster: Cluster, records: list[str], version: int) -> int:
    """Appends the first KEYED_COUNT `records`. The last replaces `version` of the key `ann`; returns its LSN."""
    with raftd.Log(cluster.url(), timeout=TIMEOUT) as log:
        for append_id, append in appends_with_ids(records).items():
            log.append(append, id=append_id)
        return log.append(records[KEYED_COUNT - 1], topic="users", key="ann", expect_key_lsn=version).first_lsn


def add_log(cluster):
    """Appends the records that remain in the log, some in archives and later ones in log segments."""
    version = append_keyed(cluster, EARLY, 0)
    cluster.run("append", stdin="\n".join(EARLY[KEYED_COUNT:-len(LEDGER)]))
    append_to_ledger(cluster, EARLY, "--producer", "ledger")
    cluster.run("cursor", "set", "audit", TRIMMED_COUNT + 5, "--hold-max", "1GiB")
    cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", TRIMMED_COUNT + 30, stdin=STATE)
    cluster.run("retention", "set", "--records", 1000, "--yes")
    produce_orders(cluster, ARCHIVED_ORDERS)
    cluster.kcat("-G", "billing", "-X", "auto.offset.reset=earliest", "-e", "orders")
    cluster.run("snapshot", "take")
    cluster.run("snapshot", "save", "--into", "backup")  # becomes a generation in add_backups()
    with Saver(cluster) as saver:
        saver.wait_for(TRIMMED_COUNT + len(EARLY))
        cluster.run("append", "--producer", "job", "--batch", 7, stdin="\n".join(JOB))
        produce_orders(cluster, RECENT_ORDERS)
        cluster.run("member", "add", "n3", "--local", "--http", "off", "--kafka", "off")
        cluster.run("member", "remove", "n3", "--yes")
        add_group_member(cluster)
        lsn = append_keyed(cluster, LATE, version)
        append_to_ledger(cluster, LATE)
        assert saver.stop() == lsn + len(LEDGER)


def add_settings(cluster):
    """Writes files of settings: one in which each of a member's settings has a value, and one for the gateway."""
    text = (cluster.dir / "n1/raftd.toml").read_text().replace('segment_bytes = "1MiB"\n', "")
    (cluster.dir / "n1/complete.toml").write_text(re.sub(r'^# (\w+ = (?!""))', r"\1", text, flags=re.M))
    (cluster.dir / "n1/gateway.toml").write_text(
        'format = 1\nhosts = ["log.example.org"]\norigins = ["https://app.example.org"]\nmemory_bytes_max = "512MiB"\n')


def add_backups(cluster, bucket):
    """Stores the backups. The member is put back as it was, because a save would archive the end of its log."""
    for key, content in bucket.items():
        (cluster.dir / "bucket" / key).parent.mkdir(parents=True, exist_ok=True)
        (cluster.dir / "bucket" / key).write_bytes(content)
    shutil.copytree(cluster.dir / "n1", cluster.work / "saved")
    cluster.run("start")
    cluster.run("snapshot", "save", "backup.tar")
    cluster.run("snapshot", "save", "--into", "backup")
    stop_processes_in(cluster.dir)
    shutil.rmtree(cluster.dir / "n1")
    (cluster.work / "saved").rename(cluster.dir / "n1")


def freeze_cluster(file):
    """Creates the archive `file`."""
    began_s = round(time.time()) - 2 * DAY_S
    with (KafkaCluster(2, start=False, election_timeout=IMPATIENT) as cluster,
          StubServer() as server, server.configured(),
          own_clock(cluster, began_s)):
        recover(cluster)
        issued = add_limited_client(cluster)
        cluster.run("start")
        add_kept_topics(cluster)
        set_clock(cluster, time.time())
        await_known_jump(cluster, began_s + DAY_S)
        add_log(cluster)
        issued["event_ids"] = [first_event(cluster, query)[0] for query in STREAMS]
        issued["key_event_id"] = first_event(cluster, KEY_STREAM)[0]
        cluster.run("stop")
        add_backups(cluster, server.objects)
        add_settings(cluster)
        add_volume(cluster)
        issued |= {"hello": wire.hello().hex(), "inside_jump_s": began_s + DAY_S, "frozen_s": round(time.time()),
                   "has_atomic_appends": True, "has_level_6": True}
        (cluster.dir / "issued.json").write_text(json.dumps(issued, indent=1) + "\n")
        excluded = [f"--exclude={pattern}" for pattern in ("raft*.log*", "*.pid", "*.sock", "./n[34]*")]
        subprocess.run(["tar", "-C", cluster.dir, "--zstd", "--sort=name", "--owner=0", "--group=0", *excluded,
                        "-cf", file, "."], check=True)


def released_versions():
    """Returns the versions that have a date in the changelog."""
    return re.findall(r"^## (\S+) \(\d", (ROOT / "CHANGELOG.md").read_text(), re.M)


def fixtures_of(version):
    return FROZEN / f"cluster-{version}.tar.zst", FROZEN / f"definitions-{version}.txt"


def freeze(version):
    cluster, definitions = fixtures_of(version)
    if f"\n## {version} (unreleased)\n" not in (ROOT / "CHANGELOG.md").read_text():
        sys.exit(f"CHANGELOG.md does not list {version} as unreleased, and the fixtures of a release never change")
    freeze_cluster(cluster)
    definitions.write_text("".join(line + "\n" for line in describe_definitions()))


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    freeze(sys.argv[1])
