"""Tests replacing a token while it is in use. A rotation that closed the old token's connections would be an outage,
and a revocation that missed them would leave a leaked token in use."""

import http.client
import json
import subprocess
import unittest

from tests.e2e.gateway.tokens_test import create, send, status
from tests.e2e.storage.s3_test import created_by_previous_release
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.tiers import long_tier


class Rotation(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1, flags=["--tls"]))
        cls.cluster.run("append", "--topic", "t", "first")

    def rotate(self, name, *flags):
        return self.cluster.run("token", "create", name, "--rotate", *flags).stdout.strip()

    def statuses(self, *tokens):
        return [status(self.cluster.dir, token) for token in tokens]

    def listed(self, name):
        tokens = json.loads(self.cluster.run("token", "list", "-o", "json").stdout)["tokens"]
        return [(token["permissions"], token["previous"]) for token in tokens if token["name"] == name]

    def test_revoking_the_previous_token_closes_only_its_streams(self):
        def follow(token):
            return self.enterContext(send(self.cluster.dir, token, "/v1/records?topic=t&from=end&follow"))

        def claim(token):
            return status(self.cluster.dir, token, "/v1/cursors/job?lsn=1&advance", method="PUT")

        def expect_record(record, *streams):
            self.cluster.run("append", "--topic", "t", record)
            for stream in streams:
                until(lambda stream=stream: record.encode() in stream.readline(), f"the record {record}")

        old = create(self.cluster.dir, "web")
        self.assertEqual(claim(old), 204)
        old_stream = follow(old)
        new = self.rotate("web")
        new_stream = follow(new)
        expect_record("for both", old_stream, new_stream)
        self.assertEqual(self.listed("web"), [("read", False), ("read", True)])
        for command in ("token", "list"), ("tls", "show"):
            self.assertRegex(self.cluster.run(*command).stdout, r"\nweb +read\nweb \(previous\) +read\n")

        self.cluster.run("token", "revoke", "web", "--previous")
        self.assertEqual(self.statuses(old, new), [401, 200])
        self.assertRaises((http.client.IncompleteRead, OSError), old_stream.read)
        expect_record("for one", new_stream)
        self.assertEqual([claim(create(self.cluster.dir, "rival")), claim(new)], [403, 204])

    def test_no_command_guesses_which_token_is_in_use(self):
        self.assertIn("omit --rotate", self.cluster.run("token", "create", "job", "--rotate", check=6).stderr)
        old = create(self.cluster.dir, "job")
        lost = self.rotate("job", "--permissions", "append")
        self.assertEqual(self.statuses(old, lost), [200, 403])
        self.assertIn("job --newest", self.cluster.run("token", "create", "job", "--rotate", check=7).stderr)

        self.cluster.run("token", "revoke", "job", "--newest")
        for flag in "--newest", "--previous":
            self.cluster.run("token", "revoke", "job", flag, check=6)
        self.assertEqual(self.statuses(old, lost), [200, 401])

        new = self.rotate("job")
        self.cluster.run("token", "revoke", "job")
        self.assertEqual(self.statuses(old, new), [401, 401])

    @requires_kcat
    def test_revoking_the_previous_token_closes_only_its_kafka_connections(self):
        def consume(token):
            settings = {"security.protocol": "sasl_ssl", "ssl.ca.location": self.cluster.dir / "tls/clients-ca.pem",
                        "sasl.mechanism": "PLAIN", "sasl.username": "cat", "sasl.password": token}
            process = self.enterContext(subprocess.Popen(
                ["kcat", "-b", self.cluster.bootstrap(), "-C", "-u", "-q", "-t", "k",
                 *(f"-X{key}={value}" for key, value in settings.items())], stdout=subprocess.PIPE, text=True))
            self.addCleanup(process.kill)
            self.assertEqual(process.stdout.readline(), "first\n")
            return process

        def closed_connections():
            return self.cluster.gateway_log("n1").count("the token or certificate was revoked")

        self.cluster.run("append", "--topic", "k", "first")
        old = consume(create(self.cluster.dir, "cat"))
        new = consume(self.rotate("cat"))
        self.cluster.run("append", "--topic", "k", "second")
        self.assertEqual([old.stdout.readline(), new.stdout.readline()], ["second\n"] * 2)
        self.assertEqual(closed_connections(), 0)

        self.cluster.run("token", "revoke", "cat", "--previous")
        self.cluster.run("append", "--topic", "k", "third")
        self.assertEqual(new.stdout.readline(), "third\n")
        self.assertEqual(old.communicate(timeout=TIMEOUT)[0], "")
        self.assertGreater(closed_connections(), 0)


@long_tier
class Upgrade(unittest.TestCase):
    def test_rotation_waits_for_the_feature_level(self):
        with created_by_previous_release(1, flags=["--tls"]) as cluster:
            cluster.run("start")
            create(cluster.dir, "web")
            self.assertIn("raftctl feature raise", cluster.run("token", "create", "web", "--rotate", check=7).stderr)
            cluster.run("feature", "raise")
            cluster.run("token", "create", "web", "--rotate")


if __name__ == "__main__":
    main()
