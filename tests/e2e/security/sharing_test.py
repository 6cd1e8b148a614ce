"""Tests credentials that are limited to patterns with raftctl, the Python client and Kafka clients.

A client may send more requests than its user expects, for example to preview a change. If one of them concerned the
entire log, a team could not use its own topics, or would get a misleading result."""

import json
import re
import ssl
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.harness.authority import Clock
from tests.harness.cluster import TIMEOUT, main, raftctl
from tests.harness.kafka import KafkaCluster, import_confluent_kafka, requires_kcat
from tests.harness.tiers import fast_tier, long_tier

confluent = import_confluent_kafka()
DENIED = 9


def allow(*grants):
    return [f"--allow={grant}" for grant in grants]


def grants_of(team):
    return allow(f"append:{team}.*", f"read:{team}.*", f"admin:{team}.*", f"cursor:{team}-*")


class Sharing(unittest.TestCase):
    """Each test has its own team. The topic, the cursor and the group whose names have `secret` belong to none."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(KafkaCluster(1, start=False, flags=["--tls"]))
        cls.cluster.run("tls", "gateway", "n1", "--permissions", "admin")
        cls.cluster.run("start")
        cls.endpoint = re.search(r'client = "(.*?)"', (cls.cluster.dir / "cluster.toml").read_text())[1]
        cls.ca = cls.cluster.dir / "tls/clients-ca.pem"
        cls.cluster.run("append", "--topic", "secret", "classified")
        cls.cluster.run("cursor", "set", "kafka/secret", 1, "--topic", "secret")
        cls.cluster.run("retention", "set", "--topic", "secret", "--forever")

    def certificate(self, name, flags):
        """Returns a function that runs a command line of raftctl with a new certificate, outside the cluster's
        directory unless `cwd` is given."""
        self.cluster.run("tls", "client", name, *flags)

        def run(line, cwd=None, **options):
            target = [] if cwd else ["--endpoint", self.endpoint]
            done = raftctl("--credentials", self.cluster.dir / f"{name}-tls", *target, *line.split(),
                           cwd=cwd or self.cluster.work, **options)
            if "secret" not in line:
                self.assertNotRegex(done.stdout + done.stderr, "secret|classified", line)
            return done
        return run

    def token(self, name, flags):
        return self.cluster.run("token", "create", name, *flags).stdout.strip()

    def log(self, token, **options):
        return self.enterContext(raftd.Log(self.cluster.url().replace("http:", "https:"), token=token, ca=self.ca,
                                           timeout=TIMEOUT, **options))

    def kafka_settings(self, team, flags=None):
        return {"security.protocol": "sasl_ssl", "ssl.ca.location": str(self.ca), "sasl.mechanism": "PLAIN",
                "sasl.username": team, "sasl.password": self.token(team, flags or grants_of(team))}

    @fast_tier
    def test_raftctl_works_on_a_teams_own_topics(self):
        run = self.certificate("shop", grants_of("shop"))
        self.cluster.run("retention", "set", "--topic", "shop.*", "--age", "30d", "--yes")
        for line, expected in [
                ("append --topic shop.a one two", "^1\n2\n$"),
                ("append --topic shop.b --producer job three", "^1\n$"),
                ("append --topic shop.b --producer job --resume three four", "^2\n$"),
                ("append --resolve job:1", "committed"),
                ("get 2 --topic shop.a", "^two$"),
                ("tail --topic shop.a --from @2020-01-01T00:00:00Z", "^one\ntwo\n$"),
                ("tail --topic shop.* --from -1h", "^one\ntwo\nthree\nfour\n$"),
                ("tail --topic shop.a --cursor shop-one --exec cat", "^onetwo$"),
                ("tail --topic shop.* --cursor shop-all --exec cat", "^onetwothreefour$"),
                ("cursor set shop-one first --topic shop.a", "^$"),
                ("cursor set shop-all -1h --topic shop.*", "^$"),
                ("cursor get shop-one --topic shop.a", "^1\n$"),
                ("cursor list", r"^NAME.*\nshop-all .*\nshop-one .*\n$"),
                ("cursor delete shop-all", "^$"),
                ("topic list", r"^NAME.*\nshop.a +3 +30 d +rule shop.\*\nshop.b +3 +30 d +rule shop.\*\n$"),
                ("topic describe shop.a", r"retention +30 d \(rule shop.\*\)\n"),
                ("trim --topic shop.a --before 2 --dry-run -o json", r'"overtaken_cursors":\[{"name":"shop-one"'),
                ("trim --topic shop.a --before 2 --yes", "trimmed before position 2"),
                ("topic delete shop.a --yes", "deleted topic shop.a")]:
            self.assertRegex(run(line).stdout, expected, line)
        for line in ("append x", "tail", "tail --topic s*", "tail --topic secret", "tail --topic missing -f",
                     "append --topic secret x", "cursor set other 1 --topic shop.b", "topic delete secret --yes"):
            self.assertIn("hint: ", run(line, check=DENIED).stderr, line)

    def test_a_read_by_key_needs_a_read_grant(self):
        for topic in "keyed.a", "keyed.b":
            self.cluster.run("append", "--topic", topic, "--key", "k", topic)
        grants = allow("read:keyed.a", "append:keyed.b")
        run, log = self.certificate("keyed", grants), self.log(self.token("keyed", grants))
        self.assertEqual(run("get end --topic keyed.a --key k").stdout, "keyed.a")
        self.assertEqual([record.data for record in log.tail(topic="keyed.a@*", key="k")], [b"keyed.a"])
        for topic in "keyed.b", "keyed.*", "secret", "missing":
            run(f"get end --topic {topic} --key k", check=DENIED)
            with self.assertRaises(raftd.Refused) as caught:
                log.get("end", topic=topic, key="k")
            self.assertEqual(caught.exception.code, "denied")

    @long_tier
    def test_a_writer_cannot_add_partitions(self):
        run = self.certificate("writer", allow("append:written"))
        run("topic create written --partitions 2")
        run("append --topic written:1 a")
        refused = run("topic create written --partitions 3 --yes", check=DENIED)
        self.assertIn("needs the admin permission", refused.stderr)
        self.cluster.run("topic", "create", "written", "--partitions", 3, "--yes")
        run("append --topic written:2 a")

    @long_tier
    def test_a_grant_for_a_name_covers_exactly_its_partitions(self):
        run = self.certificate("clicks", allow("append:clicks", "read:clicks", "admin:clicks", "cursor:clicks"))
        run("topic create clicks --partitions 2")
        for topic in ("clicks", "clicks2", "clicks:1", "clicks:7:x"):
            self.cluster.run("append", "--topic", topic, topic)
        self.assertRegex(run("topic list").stdout, r"^NAME.*\nclicks +2 +2\n$")
        self.assertEqual(run("tail --topic clicks --all-partitions").stdout, "clicks\nclicks:1\n")
        self.assertEqual(run("tail --topic clicks --all-partitions --cursor clicks --exec cat").stdout,
                         "clicksclicks:1")
        for line in ("tail --topic clicks*", "tail --topic clicks2@*", "cursor set clicks 1 --topic secret@*"):
            run(line, check=DENIED)
        run("tail --topic clicks:1@*", check=2)
        self.assertIn("deleted 2 topics", run("topic delete clicks --all-partitions --yes").stdout)

    @long_tier
    def test_an_admin_grant_alone_still_asks_for_confirmation(self):
        self.cluster.run("append", "--topic", "old", "a", "b")
        run = self.certificate("janitor", allow("admin:old"))
        self.assertIsNone(json.loads(run("topic describe old -o json").stdout)["first_position"])
        for line in ("trim --topic old --before 2", "topic delete old"):
            self.assertIn("--yes", run(line, check=2).stderr)
        self.assertIn("cannot erase", run("trim --topic old --before end --erase --yes", check=DENIED).stderr)
        self.assertIsNone(json.loads(run("trim --topic old --before 2 --yes -o json").stdout)["overtaken_cursors"])
        self.assertEqual(self.cluster.run("tail", "--topic", "old").stdout, "b\n")
        run("topic delete old --yes")

    @long_tier
    def test_commands_for_the_cluster_report_the_denial(self):
        run = self.certificate("all", allow("read:*", "append:*", "admin:*", "cursor:*"))
        commands = ["status", "status --watch", "why", "wait leader --timeout 1h", "events", "verify", "member list",
                    "debug metrics", "debug dump n1", "retention show", "retention set --age 1d --yes", "token list",
                    "trim --before 2 --yes", "snapshot save backup.tar", "snapshot take", "checkpoint list"]
        for directory, lines in ((None, commands), (self.cluster.dir, [*commands, "doctor", "debug bundle"])):
            for line in lines:
                done = run(line, cwd=directory, check=DENIED)
                self.assertEqual(done.stdout, "", line)
                self.assertRegex(done.stderr, "^raftctl: .*client all is limited to patterns.*\nhint: .*--permissions")

    def test_invalid_grants_create_no_credential(self):
        for flags in (allow("read:"), allow("read"), allow("read:a*b"), allow("read:a", "write:a"), allow("read:a+b"),
                      allow(*(f"read:t{number}" for number in range(17))), [*allow("read:a"), "--permissions=read"],
                      [*allow("read:a"), "--topics-max=1"], ["--permissions=read:a"], []):
            for command in (["token", "create"], ["tls", "client"]):
                self.assertEqual(self.cluster.run(*command, "invalid", *flags, check=2).stdout, "")
        self.assertNotIn("invalid", self.cluster.run("token", "list").stdout)
        self.assertFalse((self.cluster.dir / "invalid-tls").exists())

    @long_tier
    def test_the_renewal_hint_keeps_the_grants(self):
        self.cluster.run("tls", "client", "brief", *allow("append:a/*", "cursor:b"), "--topics-max=3", "--days=1")
        with Clock(self.cluster.work, hours=23):
            shown = self.cluster.run("tls", "show", check=False)
        self.assertIn("tls client brief --allow 'append:a/*' --allow cursor:b --topics-max 3", shown.stderr)

    @long_tier
    def test_the_largest_credentials_work(self):
        names = [letter * 255 for letter in "abcdefghijklmnop"]
        grants, user = [f"append:{name}" for name in names], "u" * 64
        flags, text = [*allow(*grants), "--topics-max=2"], "+".join([*grants, "topics:2"])
        run, log = self.certificate(user, flags), self.log(self.token(user, flags))
        run(f"append --topic {names[15]} x")
        self.assertEqual(log.append("y", topic=names[14]).first_position, 1)
        self.assertEqual([topic.name for topic in log.topics()], names[14:])
        self.assertIn(f"topics of client {user} is 2", run(f"topic create {names[0]}", check=7).stderr)
        self.assertIn(text, self.cluster.run("token", "list").stdout)
        self.assertIn(text, self.cluster.run("tls", "show", "-o", "json").stdout)

    @long_tier
    def test_python_works_on_a_teams_own_topics(self):
        token = self.token("web", grants_of("web"))
        log, job, seen = self.log(token), self.log(token, producer="job"), []
        log.append("one", "two", topic="web.a")
        job.append("three", topic="web.b")
        self.assertEqual(list(self.log(token, producer="job").resume(["three", "four"], topic="web.b")), ["four"])
        self.assertEqual(self.log(self.token("rival", grants_of("rival")), producer="job").take_over(), 0)
        self.assertEqual(log.get(2, topic="web.a").data, b"two")
        self.assertEqual([record.data for record in log.tail("-1h", topic="web.*")], [b"one", b"two", b"three"])
        log.consume("web-one", seen.append, follow=False, topic="web.a")
        log.consume("web-all", seen.append, follow=False, topic="web.*")
        self.assertEqual([record.data for record in seen], [b"one", b"two", b"one", b"two", b"three"])
        log.set_cursor("web-one", "first", topic="web.a")
        self.assertEqual(log.cursors(topic="web.a"), {"web-one": 1})
        log.delete_cursor("web-all", topic="web.*")
        log.trim(2, topic="web.a")
        self.assertEqual(log.describe_topic("web.a").first_position, 2)
        log.delete_topic("web.a")
        self.assertEqual([topic.name for topic in log.topics()], ["web.b"])
        for call in (log.status, log.retention, log.checkpoints, lambda: log.append("x"), lambda: list(log.tail()),
                     lambda: log.append("x", topic="secret"), lambda: log.consume("web-x", print, topic="missing"),
                     lambda: log.consume("web-x", print), lambda: log.consume("other", print, topic="web.b")):
            with self.assertRaises(raftd.Refused) as raised:
                call()
            self.assertEqual(raised.exception.code, "denied")

    @requires_kcat
    def test_kcat_gets_the_standard_errors(self):
        flags = [f"-X{key}={value}" for key, value in self.kafka_settings("cat").items()]
        self.cluster.kcat(*flags, "-P", "-t", "cat.a", "-Xenable.idempotence=true", stdin="one\n")
        self.assertEqual(re.findall(r'topic "(.*?)"', self.cluster.kcat(*flags, "-L").stdout), ["cat.a"])
        for words in ("-P -t secret", "-C -e -t secret", "-C -e -t missing", "-C -e -t __all"):
            done = self.cluster.kcat(*flags, *words.split(), stdin="x\n", check=1)
            self.assertIn("Topic authorization failed", done.stderr, words)
        self.assertIn("cursor grant", self.cluster.kcat(*flags, "-G", "secret", "-e", "cat.a", check=1).stderr)

    @unittest.skipUnless(confluent, "NOT TESTED: rules with python3-confluent-kafka (it is not installed)")
    def test_only_an_admin_creates_a_topic_that_overrides_a_rule(self):
        self.cluster.run("retention", "set", "--topic", "ledger.*", "--age", "7y")

        def create(name, permissions, config):
            settings = self.kafka_settings(name, ["--permissions", permissions])
            admin = confluent.admin.AdminClient({"bootstrap.servers": self.cluster.bootstrap(), **settings})
            topic = confluent.admin.NewTopic(f"ledger.{name}", 1, 1, config=config)
            error = admin.create_topics([topic])[topic.topic].exception(TIMEOUT)
            return error and error.args[0].name()

        self.assertEqual(create("short", "append", {"retention.ms": "1"}), "POLICY_VIOLATION")
        self.assertEqual(create("compacted", "append+read", {"cleanup.policy": "compact"}), "POLICY_VIOLATION")
        self.assertIsNone(create("harmless", "append", {"cleanup.policy": "delete"}))
        self.assertIsNone(create("operator", "admin", {"retention.ms": "1"}))

    @long_tier
    @unittest.skipUnless(confluent, "NOT TESTED: grants with python3-confluent-kafka (it is not installed)")
    def test_a_kafka_admin_client_sees_only_its_own_topics_and_groups(self):
        settings = {"bootstrap.servers": self.cluster.bootstrap(), "log_level": 2, **self.kafka_settings("app")}
        admin, partition = confluent.admin.AdminClient(settings), confluent.TopicPartition

        def assert_denied(action, *arguments):
            with self.assertRaises(confluent.KafkaException) as raised:
                action(*arguments)
            self.assertEqual(raised.exception.args[0].name(), "TOPIC_AUTHORIZATION_FAILED")

        def consumer(group):
            opened = confluent.Consumer({**settings, "group.id": group, "enable.auto.commit": False})
            self.addCleanup(opened.close)
            return opened

        def commit(topic):
            consumer("app-group").commit(offsets=[partition(topic, 0, 0)], asynchronous=False)

        created = admin.create_topics([confluent.admin.NewTopic(name, 2, 1) for name in ("app.a", "secret")])
        created["app.a"].result(TIMEOUT)
        assert_denied(created["secret"].result, TIMEOUT)
        commit("app.a")
        assert_denied(commit, "secret")
        intruder = consumer("secret")
        intruder.subscribe(["app.a"])
        self.assertEqual(intruder.poll(TIMEOUT).error().name(), "GROUP_AUTHORIZATION_FAILED")
        self.assertEqual(list(admin.list_topics(timeout=TIMEOUT).topics), ["app.a"])
        self.assertEqual([group.id for group in admin.list_groups(timeout=TIMEOUT)], ["app-group"])
        deleted = admin.delete_topics(["app.a", "secret", "missing"])
        deleted["app.a"].result(TIMEOUT)
        for name in ("secret", "missing"):
            assert_denied(deleted[name].result, TIMEOUT)

    @long_tier
    def test_each_json_line_and_each_cursor_in_a_prompt_is_authorized(self):
        run = self.certificate("mail", grants_of("mail"))
        token = self.cluster.run("token", "create", "mail", *grants_of("mail")).stdout.strip()

        def post(*topics):
            body = "".join(json.dumps({"topic": topic, "data": "x"}) + "\n" for topic in topics).encode()
            request = urllib.request.Request(self.cluster.url().replace("http:", "https:") + "/v1/records?format=jsonl",
                                             body, {"Authorization": "Bearer " + token})
            try:
                return urllib.request.urlopen(request, context=ssl.create_default_context(cafile=self.ca)).status
            except urllib.error.HTTPError as refusal:
                return refusal.code

        self.assertEqual([post("mail.a", "mail.b"), post("mail.a", "secret"), post("mail.a", None)], [200, 403, 403])
        self.assertEqual(run("tail --topic mail.a").stdout, "x\n")
        self.cluster.run("cursor", "set", "secret", 1, "--topic", "mail.*")
        run("cursor set mail-c 1 --topic mail.*")
        preview = json.loads(run("topic delete mail.a --dry-run -o json").stdout)
        self.assertEqual([cursor["name"] for cursor in preview["overtaken_cursors"]], ["mail-c"])
        self.cluster.run("cursor", "delete", "secret")


if __name__ == "__main__":
    main()
