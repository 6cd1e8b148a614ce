"""Tests the Kafka listener with kcat: the first steps of a new user, records that cross between Kafka, raftctl and
HTTP, the lag of groups, and authentication over TLS."""

import base64
import json
import pathlib
import subprocess
import tempfile
import unittest
import urllib.request

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.tiers import fast_tier, long_tier

FROM_START = ["-X", "auto.offset.reset=earliest"]
# A consumer learns that it has reached the end from a fetch that stays empty for this long.
TO_END = ["-e", "-X", "fetch.wait.max.ms=10"]
CURSOR_ROWS = "[...document.querySelectorAll('#cursors tbody tr')].map((r) => [...r.cells].map((c) => c.textContent))"


def list_cursors(cluster, topic):
    """Returns (name, position, lag) for each cursor of the topic."""
    cursors = json.loads(cluster.run("cursor", "list", "--topic", topic, "-o", "json").stdout)["cursors"]
    return [(cursor["name"], cursor["position"], cursor["lag_records"]) for cursor in cursors]


@requires_kcat
class FirstSteps(unittest.TestCase):
    @fast_tier
    def test_produce_consume_and_join_a_group(self):
        with KafkaCluster(1) as cluster:
            cluster.kcat("-P", "-t", "orders", stdin="one\ntwo\nthree\n")
            self.assertEqual(cluster.kcat("-C", "-t", "orders", "-c", 3).stdout, "one\ntwo\nthree\n")
            self.assertEqual(cluster.kcat("-G", "billing", *FROM_START, "-c", 2, "orders").stdout, "one\ntwo\n")
            self.assertEqual(list_cursors(cluster, "orders"), [("kafka/billing", 3, 1)])
            self.assertEqual(cluster.kcat("-G", "billing", "-c", 1, "orders").stdout, "three\n")


@requires_kcat
class Interfaces(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(3))

    def http(self, path, body=None):
        with urllib.request.urlopen(self.cluster.url() + path, body, timeout=TIMEOUT) as response:
            return response.read()

    def consume(self, topic, fields, *flags):
        return self.cluster.kcat("-C", "-t", topic, *TO_END, "-f", fields, *flags, stdin=b"").stdout

    def tail(self, *flags):
        lines = self.cluster.run("tail", "-n", "all", "-o", "jsonl", "--data", "base64", *flags).stdout.splitlines()
        return [json.loads(line) for line in lines]

    def test_records_are_identical_through_every_interface(self):
        file = self.cluster.work / "record"
        values = [b"text", bytes(range(256)), "Größe\r\n".encode(), bytes(range(251)) * 3000]
        for value in values:
            file.write_bytes(value)
            self.cluster.kcat("-P", "-t", "mixed", "-k", "key", "-H", "name=value", file)
            self.cluster.run("append", "--topic", "mixed", "--format", "raw", "--file", file)
            self.http("/v1/records?topic=mixed", value)
        expected = [value for value in values for _ in range(3)]
        records = self.tail("--topic", "mixed")
        # assertEqual would take very long to describe a difference between large values.
        self.assertTrue([base64.b64decode(record["data_base64"]) for record in records] == expected)
        self.assertTrue([self.http(f"/v1/records/{i}?topic=mixed") for i in range(1, 13)] == expected)
        self.assertTrue(self.consume("mixed", "%o %S %s") ==
                        b"".join(b"%d %d %s" % (offset, len(value), value) for offset, value in enumerate(expected)))

        # Records from other interfaces have a null key, no headers, and the log's timestamp.
        self.assertEqual(self.consume("mixed", "%K %k %h;"), b"3 key name=value;-1  ;-1  ;" * 4)
        times = [int(time) for time in self.consume("mixed", "%T ").split()]
        for start in (1, 2):
            self.assertEqual(times[start::3], [record["timestamp_ms"] for record in records[start::3]])

    def test_partitions_are_topics_and_offsets_start_at_zero(self):
        self.cluster.run("topic", "create", "split", "--partitions", 3)
        self.cluster.run("topic", "create", "other/name")
        self.cluster.create_behind_gap("split", 4)
        topics = json.loads(self.cluster.kcat("-L", "-J").stdout)["topics"]
        self.assertEqual({topic["topic"]: len(topic["partitions"]) for topic in topics
                          if topic["topic"].startswith(("split", "other"))}, {"split": 3})
        self.cluster.kcat("-P", "-t", "split", "-p", 2, stdin="a\nb\nc\n")
        self.assertEqual(self.cluster.run("get", "--topic", "split:2", 2).stdout, "b")
        for start, expected in ((0, b"0a1b2c"), (2, b"2c"), (-2, b"1b2c"), (-5, b"0a1b2c"), ("end", b"")):
            self.assertEqual(self.consume("split", "%o%s", "-p", 2, "-o", start), expected, start)
        self.assertIn("add --topic", self.cluster.run("cursor", "delete", "kafka/none", check=6).stderr)

    def test_http_clients_cannot_open_the_producers_of_kafka_clients(self):
        with self.assertRaises(urllib.error.HTTPError) as raised:
            self.http("/v1/producers?name=__kafka/shop/1/0/1024", b"")
        self.assertIn(b"reserved for Kafka clients", raised.exception.read())
        self.assertIn("reserved for Kafka clients",
                      self.cluster.run("append", "--producer", "__kafka/shop/1/0/1024", "x", check=2).stderr)

    def test_the_topic_named_all_is_the_entire_log(self):
        self.assertNotIn("__all", self.cluster.kcat("-L").stdout)  # a subscription to ^.* would match it
        self.cluster.run("append", "--topic", "some", "in a topic")
        self.cluster.kcat("-P", "-t", "__all", stdin="without a topic\n")
        last = json.loads(self.cluster.run("tail", "-n", 1, "-o", "jsonl").stdout)
        self.assertEqual((last["data"], last.get("topic")), ("without a topic", None))
        self.assertEqual(self.consume("__all", "%o %s;", "-o", -2),
                         b"%d in a topic;%d without a topic;" % (last["lsn"] - 2, last["lsn"] - 1))

    @long_tier
    def test_lag_appears_in_cursor_list_metrics_and_dashboard(self):
        self.cluster.kcat("-P", "-t", "mail", stdin="".join(f"{i}\n" for i in range(10)))
        self.cluster.kcat("-G", "sender", *FROM_START, "-c", 3, "mail")
        self.assertEqual(list_cursors(self.cluster, "mail"), [("kafka/sender", 4, 7)])
        self.assertRegex(self.cluster.run("cursor", "list").stdout, r"\nkafka/sender +mail +4 +7 ")
        until(lambda: any(line.startswith(b"raftd_cursor_lag_records{")
                          and line.endswith(b'cursor="kafka/sender",topic="mail"} 7')
                          for line in self.http("/metrics").splitlines()), "the group's lag in /metrics")
        with subprocess.Popen(["kcat", "-b", self.cluster.bootstrap(), "-q", "-G", "idle", "mail"]) as member:
            try:
                until(lambda: b'\nraftgate_kafka_group_members{group="idle"} 1\n' in self.http("/metrics"),
                      "the group's member in /metrics")
            finally:
                member.kill()
        if not PROGRAM:
            self.skipTest("NOT TESTED: Kafka groups in the dashboard (chromium-headless-shell is not installed)")
        with Browser() as browser:
            browser.open(self.cluster.url() + "/")
            # Once the groups have loaded, the page lists a group's cursors only while that group is selected.
            button = "[...document.querySelectorAll('#groups button')].find((b) => b.textContent === 'sender')"
            browser.wait(f"Boolean({button})", "the group on the page")
            browser.run(f"{button}.click()")
            row = browser.wait(f"{CURSOR_ROWS}.find((cells) => cells[0].includes('sender'))", "the group's cursor")
        self.assertEqual(row[:3], ["kafka/sender in mail", "4", "7"])


@requires_kcat
class Authentication(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(3, flags=["--tls"]))
        cls.trust = ["-X", f"ssl.ca.location={cls.cluster.dir}/n1/tls/clients-ca.pem"]
        cls.cluster.run("append", "--topic", "secrets", "first")

    def with_password(self, password):
        return [*self.trust, "-X", "security.protocol=SASL_SSL", "-X", "sasl.mechanism=PLAIN",
                "-X", "sasl.username=ignored", "-X", f"sasl.password={password}"]

    def with_token(self, name, permissions):
        created = self.cluster.run("token", "create", name, "--permissions", permissions)
        return self.with_password(created.stdout.strip())

    def assert_fails(self, message, *arguments):
        self.assertIn(message, self.cluster.kcat(*arguments, stdin="forbidden\n", check=1).stderr)
        self.assertNotIn("forbidden", self.cluster.run("tail", "-n", "all").stdout)

    def start_consumer(self, flags):
        """Starts a kcat that consumes the topic secrets despite errors. Returns a function that returns its output."""
        output = self.enterContext(tempfile.NamedTemporaryFile())
        words = ["kcat", "-b", self.cluster.bootstrap(), *flags, "-m", str(TIMEOUT), "-u", "-E", "-C", "-t", "secrets"]
        self.addCleanup(self.enterContext(subprocess.Popen(words, stdout=output, stderr=output)).kill)
        return pathlib.Path(output.name).read_text

    def test_a_token_can_produce_and_consume(self):
        flags = self.with_token("app", "append+read")
        self.cluster.kcat(*flags, "-P", "-t", "app", "-X", "enable.idempotence=true", stdin="one\ntwo\n")
        self.assertEqual(self.cluster.kcat(*flags, "-G", "app", *FROM_START, "-c", 2, "app").stdout, "one\ntwo\n")
        self.assertEqual(list_cursors(self.cluster, "app"), [("kafka/app", 3, 0)])

    def test_a_read_token_cannot_produce_or_create_topics(self):
        flags = self.with_token("reader", "read")
        self.assertEqual(self.cluster.kcat(*flags, "-G", "reader", *FROM_START, "-c", 1, "secrets").stdout, "first\n")
        self.assertEqual(list_cursors(self.cluster, "secrets"), [("kafka/reader", 2, 0)])
        self.assert_fails("Topic authorization failed", *flags, "-P", "-t", "secrets")
        self.assertIn("Unknown topic", self.cluster.kcat(*flags, "-L", "-t", "unwanted").stdout)
        self.assertNotIn("unwanted", self.cluster.run("topic", "list").stdout)

    def test_an_append_token_cannot_consume(self):
        flags = self.with_token("writer", "append")
        self.cluster.kcat(*flags, "-P", "-t", "inbox", stdin="hello\n")
        self.assertEqual(self.cluster.run("get", "--topic", "inbox", 1).stdout, "hello")
        self.assert_fails("Topic authorization failed", *flags, "-C", "-t", "secrets", "-o", 0, "-c", 1)
        self.assert_fails("the read permission is required", *flags, "-G", "writer", "-c", 1, "secrets")
        self.assertNotIn("secrets", self.cluster.kcat(*flags, "-L").stdout)

    def test_a_client_certificate_determines_permissions(self):
        self.cluster.run("tls", "client", "auditor", "--permissions", "read")
        directory = self.cluster.dir / "auditor-tls"
        flags = [*self.trust, "-X", "security.protocol=SSL", "-X", f"ssl.certificate.location={directory}/client.pem",
                 "-X", f"ssl.key.location={directory}/client.key"]
        self.assertEqual(self.cluster.kcat(*flags, "-C", "-t", "secrets", "-c", 1).stdout, "first\n")
        self.assert_fails("Topic authorization failed", *flags, "-P", "-t", "secrets")

    def test_a_wrong_token_is_rejected(self):
        output = self.start_consumer(self.with_password("raftd_wrong"))
        until(lambda: "SASL authentication error: the token is unknown or was revoked" in output(), "the error")
        self.assertNotIn("first", output())

    def test_revoking_a_token_disconnects_its_consumer(self):
        output = self.start_consumer(self.with_token("former", "read"))
        until(lambda: "first\n" in output(), "the record")
        self.cluster.run("token", "revoke", "former")
        until(lambda: "SASL authentication error" in output(), "the consumer fails to reconnect")


@requires_kcat
class TrailingGap(unittest.TestCase):
    def test_consumer_reaches_the_end_after_tombstones(self):
        """The topic ends with tombstones, and the log with the records of a deleted topic."""
        with KafkaCluster(1, start=False) as cluster:
            cluster.start_with_quick_cleaning()
            cluster.run("retention", "set", "--topic", "t", "--compact", "--tombstone-age", "1s")
            cluster.kcat("-P", "-t", "t", "-K", "=", "-Z", stdin="a=1\nb=2\nb=\nc=\n")
            cluster.run("append", "--topic", "gone", "x")
            cluster.run("topic", "delete", "gone", "--erase", "--yes", "--timeout", f"{TIMEOUT}s")

            def offsets(start, topic="t"):
                return cluster.kcat("-C", "-t", topic, "-o", start, *TO_END, "-f", "%o;").stdout

            until(lambda: offsets(0) == "0;", "all tombstones are removed")
            self.assertEqual([offsets(start, "__all") for start in (0, 1, 4)], ["0;", "", ""])
            self.assertIn("offset 4", cluster.kcat("-Q", "-t", "t:0:-1").stdout)
            cluster.kcat("-G", "g", *FROM_START, *TO_END, "t")
            until(lambda: [(name, lag) for name, _, lag in list_cursors(cluster, "t")] == [("kafka/g", 0)],
                  "the group has no lag")


if __name__ == "__main__":
    main()
