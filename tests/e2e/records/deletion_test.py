"""Tests that a cluster deletes only what the user has named, and that a deletion which falls short says so."""

import json
import re
import shlex
import subprocess
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.e2e.storage.disk_format_test import start_fixture, unpacked
from tests.e2e.storage.erasure_test import search
from tests.e2e.storage.freeze import FROZEN
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.kafka import KafkaCluster
from tests.harness.kafka_wire import Client
from tests.harness.tiers import long_tier

FOREVER_MS = 2**53 - 1


class Deletion(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(KafkaCluster(1))
        self.log = self.enterContext(raftd.Log(self.cluster.url(), timeout=TIMEOUT))
        self.kafka = Client(self.cluster.brokers().values())

    def http(self, method, path):
        try:
            response = urllib.request.urlopen(urllib.request.Request(self.cluster.url() + path, method=method),
                                              timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response)

    def erase(self):
        return self.cluster.run("trim", "--erase", "--yes", "--timeout", f"{TIMEOUT}s")

    def test_trim_to_a_future_time_or_a_compact_date_is_refused(self):
        self.log.append("a", topic="t")
        for time, reason in ("@2100-01-01", "in the future"), ("@20270106", "could be a date"), ("@270106", "a date"):
            for flags, query, options in ([], "", {}), (["--topic", "t"], "&topic=t", {"topic": "t"}):
                self.assertIn(reason, self.cluster.run("trim", "--before", time, "--yes", *flags, check=2).stderr)
                self.assertEqual(self.http("POST", f"/v1/trim?before={time}{query}")[0], 400)
                self.assertRaisesRegex(raftd.Refused, reason, self.log.trim, time, **options)

        # A client's clock may be slightly ahead.
        written_s = self.log.get(1, topic="t").timestamp_ms // 1000
        self.assertEqual(self.log.trim(f"@{written_s + 30}").first_lsn, 2)

    def test_trim_that_a_hold_stops_fails(self):
        self.log.append("a", "b", "c")
        self.cluster.run("cursor", "set", "slow reader", 2, "--hold")
        status, body = self.http("POST", "/v1/trim?before=end")
        self.assertEqual(status, 409)
        self.assertEqual([body["error"][name] for name in ("code", "held_by", "first_lsn")], ["held", "slow reader", 2])

        with self.assertRaises(raftd.Error) as caught:
            self.log.trim(3)
        self.assertEqual((type(caught.exception), caught.exception.code), (raftd.Error, "held"))
        self.assertIn("cursor set 'slow reader' LSN", self.cluster.run("trim", "--before", 3, "--yes", check=7).stderr)
        self.assertEqual(self.log.trim(2).first_lsn, 2)

    def test_new_rule_keeps_tombstones_and_an_erasure_says_so(self):
        self.cluster.run("retention", "set", "--topic", "cli*", "--compact", "--age", "7y", "--bytes", "1GiB")
        self.http("PUT", "/v1/retention/rules?pattern=http&compact")
        self.log.set_retention_rule("python", compact=True)
        self.assertEqual([rule.tombstone_age_ms for rule in self.log.retention().rules], [FOREVER_MS] * 3)

        self.log.append(topic="cli", key="ann", is_tombstone=True)
        (*_, (setting,)), = self.kafka.call("DescribeConfigs", [(2, "cli", ["delete.retention.ms"])], False, False)[0]
        self.assertEqual(setting[1], str(2**63 - 1))
        remnant, _ = self.log.erase(wait=True).remnants
        self.assertEqual((remnant.kind, remnant.topic), ("tombstones_kept", "cli"))

        # The hint changes only the tombstone age.
        hint = re.search(r"deleted keys remain in topic cli.*: raftctl (.*)", self.erase().stderr)[1]
        self.cluster.run(*shlex.split(hint), "--yes")
        rule = self.log.retention().rules[0]
        self.assertEqual((rule.age_ms, rule.bytes, rule.tombstone_age_ms), (7 * 365 * 86_400_000, 2**30, 86_400_000))

    @long_tier
    def test_last_tombstone_is_erased_and_a_kafka_group_has_no_lag(self):
        def is_key_gone():
            return "deleted keys remain" not in self.erase().stderr and not search(self.cluster, "n1", "SECRET")

        def committed():
            return self.kafka.call("OffsetFetch", "g", [("t", [0])], group="g")[0][0][1][0][1]

        def commit(offset):
            self.kafka.call("OffsetCommit", "g", -1, "", None, [("t", [(0, offset, -1, "")])], group="g")

        self.log.set_retention_rule("t", compact=True, tombstone_age="1ms")
        self.log.append(raftd.NewRecord("stays", "k"), raftd.NewRecord("value", "SECRET"), topic="t")
        self.log.append(topic="t", key="SECRET", is_tombstone=True)
        commit(1)
        self.assertEqual(committed(), 1)
        self.assertEqual(self.log.cursor_info("kafka/g", topic="t").lag_records, 2)  # the leader remembers this lookup
        until(is_key_gone, "the erasure of the key")
        self.assertEqual([record.data for record in self.log.tail(topic="t")], [b"stays"])
        until(lambda: committed() == 3, "the group is at the end")

        # A group never skips a record.
        self.log.append("new", topic="t", key="n")
        self.assertEqual(committed(), 1)
        commit(0)
        self.assertEqual([committed(), committed()], [0, 0])


@long_tier
class Upgrade(unittest.TestCase):
    def test_last_tombstone_waits_for_the_feature_level(self):
        def erase():
            notes = cluster.run("trim", "--topic", "t", "--before", 1, "--erase", "--yes", "--timeout", f"{TIMEOUT}s")
            return notes.stderr

        with unpacked(FROZEN / "cluster-0.5.0.tar.zst") as (cluster, _):
            start_fixture(cluster)
            for cursor in json.loads(cluster.run("cursor", "list", "-o", "json").stdout)["cursors"]:
                if cursor["hold"]:
                    cluster.run("cursor", "delete", cursor["name"], "--yes")
            for checkpoint in json.loads(cluster.run("checkpoint", "list", "-o", "json").stdout)["checkpoints"]:
                cluster.run("checkpoint", "delete", checkpoint["upto"], "--yes")
            cluster.run("retention", "set", "--topic", "t", "--compact", "--tombstone-age", "1ms")
            cluster.run("append", "--topic", "t", "--key", "SECRET", "--tombstone")
            for _ in range(4):
                self.assertIn("until you run raftctl feature raise", erase())
            self.assertTrue(search(cluster, "n1", "SECRET"))

            cluster.run("feature", "raise")
            until(lambda: "deleted keys" not in erase() and not search(cluster, "n1", "SECRET"), "the key's erasure")


@long_tier
class Hints(unittest.TestCase):
    def test_hint_for_an_ambiguous_target_repeats_the_users_words(self):
        with Cluster(1, gateways=0) as named, Cluster(1, start=False) as local:
            named.run("append", "one", "two")
            endpoint = json.loads(named.run("member", "list", "-o", "json").stdout)["members"][0]["client"]
            for command in ["trim", "--before", "-0s", "--yes"], ["cursor", "set", "c", "end", "--yes"]:
                done = subprocess.run(["raftctl", *command], cwd=local.dir, text=True, capture_output=True, check=False,
                                      env=dict(ENVIRONMENT, RAFTCTL_ENDPOINTS=endpoint), timeout=TIMEOUT)
                self.assertEqual(shlex.split(done.stderr.partition("hint: ")[2]),
                                 ["raftctl", *command, "--cluster", str(local.dir)])

    def test_doctor_quotes_paths(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            cluster.dir = cluster.dir.rename(cluster.work / "my cluster; true")
            key = cluster.dir / "n1/tls/member.key"
            key.chmod(0o644)
            command = re.search(r"run (chmod .*)", cluster.run("doctor", check=False).stdout)[1]
            self.assertEqual(shlex.split(command), ["chmod", "600", str(key)])


if __name__ == "__main__":
    main()
