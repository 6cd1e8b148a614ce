"""Tests that a read, a cursor or a deletion never succeeds with a part of what it names, or with a deleted record."""

import json
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.helpers import follow, last_hint, numbers
from tests.harness.tiers import long_tier


class CompleteReads(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.log = self.enterContext(raftd.Log(self.cluster.url()))

    def run_line(self, line, **options):
        return self.cluster.run(*line.split(), **options)

    def request(self, method, path, body=None):
        """Returns the status and the lines of the response."""
        try:
            response = urllib.request.urlopen(urllib.request.Request(f"{self.cluster.url()}/v1/{path}", body,
                                                                     method=method), timeout=TIMEOUT)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            return response.status, [json.loads(line) for line in response.read().splitlines()]

    def read(self, query):
        status, lines = self.request("GET", "records?" + query)
        self.assertEqual(status, 200, lines)
        return [line["data"] for line in lines if "gap" not in line]

    def names(self):
        return [topic.name for topic in self.log.topics()]

    def test_a_topic_is_read_from_its_start_or_not_at_all(self):
        self.run_line("append --topic s", stdin=numbers(1, 25))
        self.assertEqual(self.read("topic=s"), numbers(1, 25).split())
        self.assertEqual(self.read("topic=s&last=2"), ["24", "25"])
        self.run_line("trim --topic s --before 21 --yes")

        status, (refusal,) = self.request("GET", "records?topic=s")
        self.assertEqual((status, refusal["error"]["first_position"]), (410, 21))
        self.assertIn("from=first", refusal["error"]["hint"])
        done = self.run_line("tail --topic s --from 1", check=6)
        self.assertEqual((done.stdout, last_hint(done)), ("", "raftctl tail --topic s --from first"))
        for flags in "--from 1 -q -f", "--to 5", "--to 22":
            self.assertEqual(self.run_line("tail --topic s " + flags, check=6).stdout, "", flags)
        self.assertEqual(self.run_line("tail --topic s --from first").stdout, numbers(21, 25))

        consume = "tail --topic s --cursor c --exec cat"
        for _ in range(2):
            done = self.run_line(consume, check=6)
            self.assertEqual((done.stdout, last_hint(done)), ("", "raftctl cursor set c first --topic s"))
        follow(last_hint(done), self.cluster.dir)
        self.assertEqual(self.run_line(consume).stdout, "2122232425")
        self.assertEqual(self.run_line("tail --topic s --cursor d --exec cat --skip-trimmed").stdout, "2122232425")

        self.run_line("trim --before 23 --yes")
        for flags in "--from 22 -q", "--to 22":
            self.assertEqual(self.run_line("tail " + flags, check=6).stdout, "", flags)
        self.assertEqual(self.run_line("tail --to 23").stdout, "23\n")

    def test_the_bare_name_of_a_partitioned_topic_is_refused(self):
        self.assertEqual(self.request("POST", "records?topic=t", b"zero")[0], 200)  # The gateway caches the ID.
        self.run_line("topic create t --partitions 2 --yes")
        self.run_line("append --topic t:1 one")
        keyed = '{"topic":"t","key":"k","data":"x"}\n'
        atomic = '{"topic":"u","data":"x"}\n' + keyed

        for line, stdin in (("tail --topic t", ""), ("get 1 --topic t", ""), ("cursor set c 1 --topic t", ""),
                            ("tail --topic t --cursor c --exec cat", ""), ("trim --topic t --before end --yes", ""),
                            ("topic delete t --yes", ""), ("append --topic t --key k x", ""),
                            ("append --format jsonl", keyed), ("append --format jsonl --atomic", atomic)):
            self.assertIn("t@0", self.run_line(line, stdin=stdin, check=2).stderr, line)
        for method, path, body in (("GET", "records?topic=t", None), ("GET", "records/1?topic=t", None),
                                   ("GET", "records?topic=t&follow=true", None), ("DELETE", "topics/t", None),
                                   ("PUT", "cursors/c?topic=t&position=1", None),
                                   ("POST", "trim?topic=t&before=end", None),
                                   ("POST", "records?topic=t&record_key=k", b"x"),
                                   ("POST", "records?format=jsonl", keyed.encode()),
                                   ("POST", "records?format=jsonl&atomic=true", atomic.encode())):
            status, (refusal,) = self.request(method, path, body)
            self.assertEqual(status, 400, path)
            self.assertIn("t@0", refusal["error"]["hint"], path)
        log = self.log
        for call in (lambda: list(log.tail(topic="t")), lambda: list(log.tail("end", topic=log.topic("t"))),
                     lambda: log.consume("c", print, topic="t"), lambda: log.trim("end", topic="t"),
                     lambda: log.delete_topic("t"), lambda: log.append("x", key="k", topic="t")):
            self.assertRaisesRegex(raftd.Refused, "t@0", call)
        self.assertEqual((self.read("topic=*"), self.read("topic=t@0")), (["zero", "one"], ["zero"]))

    def test_a_partition_or_all_partitions_can_be_named(self):
        self.run_line("topic create t u v w --partitions 3")
        self.run_line("append --topic t plain")
        self.run_line("append --topic t@0 --key k cli")
        self.run_line("append --topic t@0 --format jsonl", stdin='{"topic":"t","key":"k","data":"copy"}\n')
        self.run_line("append --atomic --format jsonl --expect t=4",
                      stdin='{"topic":"t@0","key":"k","data":"atomic"}\n{"topic":"t:1","data":"other"}\n')
        self.assertEqual(self.request("POST", "records?topic=t@0&record_key=k", b"http")[1][0]["topic"], "t")
        self.log.append("python", key="k", topic="t@0")
        self.log.append(raftd.NewRecord("both", key="k", topic="t@0"), expect={"t": 7})
        expected = ["plain", "cli", "copy", "atomic", "http", "python", "both"]

        self.assertEqual(self.run_line("tail --topic t@0").stdout.split(), expected)
        for topic in ("t@0", self.log.topic("t@0"), self.log.topics()[0], self.log.describe_topic("t@0")):
            self.assertEqual([record.data.decode() for record in self.log.tail(topic=topic)], expected)
        self.assertEqual((self.log.get(1, topic="t@0").topic, self.log.describe_topic("t").first_position), ("t", 1))
        self.log.consume("p", lambda record: None, topic="t@0", follow=False)
        self.run_line("tail --topic t@0 --cursor c --exec cat --count 2")
        self.assertEqual(self.log.cursors(topic="t@0"), {"c": 3, "p": 8})
        self.assertIn("1 cursor: c", self.run_line("trim --before end --dry-run").stdout)
        self.run_line("trim --topic t@0 --before 2 --yes")
        self.log.trim(3, topic="t@0")
        self.assertEqual(self.read("topic=t@0&from=first"), expected[2:])
        self.assertIn("NAME:2", self.run_line("tail --topic t@2", check=2).stderr)

        self.run_line("topic delete t@* --yes")
        self.assertEqual([self.request("DELETE", "topics/u@*")[0] for _ in range(2)], [204, 404])
        self.log.delete_topic("v@*")
        self.log.delete_topic("w@0")
        self.assertEqual(self.names(), ["w:1", "w:2"])
        self.assertRaisesRegex(raftd.Refused, "does not exist", self.log.delete_topic, "w@*")

    @long_tier
    def test_the_output_of_a_read_names_partition_0_exactly(self):
        self.run_line("topic create t --partitions 2")
        for name in "t@0", "t:1":
            self.run_line(f"append --topic {name} --key k {name}")
        lines = self.run_line("tail --topic t@* -o jsonl").stdout
        self.run_line("append --format jsonl", stdin=lines)
        self.run_line("append --format jsonl --atomic", stdin=lines)
        self.assertEqual(self.request("POST", "records?format=jsonl", lines.encode())[0], 200)
        self.assertEqual((self.read("topic=t@0"), self.read("topic=t:1")), (["t@0"] * 4, ["t:1"] * 4))

    @long_tier
    def test_a_writer_with_keys_notices_a_new_partition(self):
        self.log.append("x", key="k", topic="t")
        self.run_line("topic create t --partitions 2 --yes")
        until(lambda: self.request("POST", "records?topic=t&record_key=k", b"x")[0] == 400, "the name is refused")

    def test_deleted_records_are_omitted_at_once_except_from_a_hold_onward(self):
        for topic, data in (("a", "a1 a2"), ("customer/17", "secret"), ("a", "a3"), ("customer/17", "last")):
            self.run_line(f"append --topic {topic} {data}")
        self.run_line("topic delete customer/17 --yes")

        def check(expected):
            self.assertEqual(self.run_line("tail").stdout.split(), expected)
            self.assertEqual(self.run_line("tail --from -1h").stdout.split(), expected)
            self.assertEqual(self.run_line("tail -n 2").stdout.split(), expected[-2:])
            self.assertEqual(self.read("from=first"), expected)
            self.assertEqual([record.data.decode() for record in self.log.tail(allow_gaps=True)], expected)

        check(["a1", "a2", "a3"])
        self.assertIn("gap at LSN 3", self.run_line("get 3", check=6).stderr)
        self.assertEqual(self.request("GET", "records/3")[0], 410)

        # Consumers, followers and readers that need every record still get the records.
        everything = ["a1", "a2", "secret", "a3", "last"]
        self.assertEqual(self.run_line("tail --cursor c --exec cat --allow-gaps").stdout, "".join(everything))
        self.assertEqual(self.run_line("tail -f --count 5").stdout.split(), everything)
        self.assertEqual(self.read("allow_gaps=false"), everything)
        consumed = []
        self.log.consume("p", consumed.append, follow=False, allow_gaps=True)
        self.assertEqual(len(consumed), 5)

        self.run_line("trim --topic a --before 2 --yes")
        self.run_line("cursor set h 4 --hold")
        check(["a2", "a3", "last"])

    def test_a_record_cannot_forge_a_row_of_a_table(self):
        data = "a\n99\tforged"
        self.log.append(data, key="k", topic="t")
        for flag in ("--with-lsn", "--with-position", "--with-time", "--with-key", "--with-headers"):
            self.assertRegex(self.run_line("tail --topic t " + flag).stdout, r"\A[^\t\n]+\ta\\x0a99\\x09forged\n\Z")
        self.assertEqual(self.run_line("get 1 --with-key").stdout, "k\ta\\x0a99\\x09forged")
        self.assertEqual((self.run_line("tail").stdout, self.run_line("get 1").stdout), (data + "\n", data))


if __name__ == "__main__":
    main()
