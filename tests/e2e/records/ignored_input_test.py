"""Tests that raftctl and HTTP either honor or refuse each part of an append or a read.

An ignored field or parameter would report success for something other than what was requested."""

import json
import unittest
import urllib.error
import urllib.request

from tests.harness.cluster import TIMEOUT, Cluster, main


def lines(*topics):
    """Returns one JSON line for each topic. The data is the number of the line."""
    return "".join(json.dumps({"lsn": 7, "topic": topic, "data": str(n)}) + "\n" for n, topic in enumerate(topics))


class IgnoredInput(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))

    def setUp(self):
        self.next_lsn = self.request("/v1/records", "start")[1]["last_lsn"] + 1

    def request(self, target, body=None, method=None, headers=()):
        request = urllib.request.Request(self.cluster.url() + target, body and body.encode(), dict(headers),
                                         method=method)
        try:
            response = urllib.request.urlopen(request, timeout=TIMEOUT)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            text = response.read()
            return response.status, json.loads(text) if response.headers["Content-Type"] == "application/json" else text

    def post(self, query, *topics):
        return self.request("/v1/records?format=jsonl&" + query, lines(*topics))

    def append(self, flags, *topics, check=0):
        return self.cluster.run("append", "--format", "jsonl", *flags.split(), stdin=lines(*topics), check=check)

    def appended(self):
        """Returns the topics of the records that were appended since the last call."""
        output = self.request(f"/v1/records?from={self.next_lsn}")[1]
        records = [json.loads(line) for line in output.splitlines()]
        self.next_lsn += len(records)
        return [record.get("topic") for record in records]

    def test_http_appends_each_line_to_its_topic(self):
        topics = ["h/a", "h/a", "h/b", None, "h/a"]
        for _ in range(2):  # In the second round, the gateway has the ID of a deleted topic.
            status, result = self.post("", *topics)
            self.assertEqual((status, result["count"], "last_position" in result), (200, 5, False))
            self.assertEqual(self.appended(), topics)
            self.cluster.run("topic", "delete", "h/b", "--yes")
        self.assertEqual(self.post("atomic", "h/c", "h/c")[1]["last_position"], 2)
        self.assertEqual(self.post("topic=h/c", "h/c", None)[1]["last_position"], 4)
        self.post("topic=h/copy&ignore_topics", "h/a", "h/b")
        self.post("ignore_topics", "h/a")
        self.assertEqual(self.appended(), ["h/c"] * 4 + ["h/copy"] * 2 + [None])

    def test_http_refuses_what_it_cannot_honor(self):
        producer = self.request("/v1/producers", method="POST")[1]
        numbered = f"producer={producer['id']}&key={producer['key']}&epoch=1&sequence=1"
        for query in ("atomic&topic=r/a", f"expect_lsn={self.next_lsn}", "topic=r/a"):
            status, result = self.post(query, "r/a", "r/b")
            self.assertEqual((status, result["error"]["record"]), (400, 2), query)
        other = self.request("/v1/topics/r/other", method="PUT")[1]["id"]
        self.assertEqual(self.post(f"{numbered}&topic=r/a&topic_id={other}", None)[0], 404)
        for arguments in (("/v1/records?ignore_topics", "x"), ("/v1/records?format=lines&bytes=1",),
                          ("/v1/records?format=raw&data=base64",), ("/v1/records", "from=1", "GET"),
                          ("/v1/records", None, "GET", {"Last-Event-ID": "0-1"}),
                          ("/v1/cursors/c?lsn=1&hold=false&hold_max=1GiB", None, "PUT")):
            self.assertEqual(self.request(*arguments)[0], 400, arguments)
        self.assertEqual(self.appended(), [])

    def test_raftctl_appends_each_line_to_its_topic_and_resumes(self):
        topics = ["c/a", "c/a", "c/b", None, "c/a"]
        self.append("--producer job", *topics[:3])
        self.append("--producer job --resume", "c/a", "c/b", "c/b", check=2)
        self.append("--producer job --resume", *topics)
        self.assertEqual(self.appended(), topics)
        self.cluster.run("topic", "delete", "c/b", "--yes")
        self.append("--producer job --resume", *topics, check=6)
        self.append("--topic c/copy --ignore-topics", "c/a", "c/b")
        self.assertEqual(self.appended(), ["c/copy"] * 2)

    def test_raftctl_refuses_what_it_cannot_honor(self):
        self.assertIn("--ignore-topics", self.append("--topic d/a", "d/b", check=2).stderr)
        self.append(f"--expect-lsn {self.next_lsn}", "d/a", "d/b", check=2)
        for flags in ("--ignore-topics x", "--format length x", "--resolve 1:1 x", "--resolve 1:1 --topic d/a"):
            self.cluster.run("append", *flags.split(), check=2)
        self.cluster.run("status", "--watch", "--check", check=2)
        self.assertEqual(self.appended(), [])

    def test_raftctl_refuses_flags_without_an_effect(self):
        local = ("init ../new", "start", "stop", "restart", "destroy", "logs", "fsck", "tls init", "tls renew",
                 "tls client u --permissions read", "tls gateway n1", "snapshot inspect", "snapshot verify none",
                 "snapshot restore none ../new", "recover --force-new-cluster n1", "doctor", "config check",
                 "config show", "run", "probe live", "probe ready", "debug wal n1")
        cases = [(line + " --endpoint 127.0.0.1:1", "cannot use --endpoint") for line in local]
        cases += [(f"init ../new --member a=127.0.0.1:7101 {flag}", "cannot be used together")
                  for flag in ("--learners 1", "--host 127.0.0.2", "--base-port 2000")]
        cases += [("snapshot restore none ../new --config cluster.toml --base-port 2000", "cannot be used together"),
                  ("recover --force-new-cluster n1 --base-port 2000", "requires --nodes"),
                  ("bench append --rate 1 --in-flight 2 --duration 1ms", "cannot be used together"),
                  ("member replace n1 --prepare-dir ../new --yes", "--prepare-dir requires"),
                  ("init ../new --cluster .", "cannot use --cluster"),
                  ("init ../new --credentials .", "cannot use --credentials"),
                  ("init ../new --member a=127.0.0.1:65435", "HTTP port of a would be above"),
                  ("init ../new --member a=127.0.0.1:65300 --kafka", "Kafka port of a would be above"),
                  ("checkpoint get --name app --force", "--force requires FILE"),
                  ("debug bundle - -o json", "cannot write both"),
                  ("member list --toml -o json", "--toml cannot be used")]
        for line, message in cases:
            with self.subTest(line):
                done = self.cluster.run(*line.split(), check=2)
                self.assertIn(message, done.stdout + done.stderr)

    def test_body_is_split_above_one_mebibyte_unless_it_is_atomic(self):
        full = ("x" * 1020 + "\n") * 1024  # Each record takes 1,024 bytes in a batch.
        for query, body, batches in (("", full, 1), ("", full + "\n", 2), ("&atomic", full * 2, 1)):
            self.assertEqual(self.request("/v1/records?format=lines" + query, body)[1].get("batches", 1), batches)


if __name__ == "__main__":
    main()
