"""Tests input as people and standard encoders write it, through raftctl and HTTP alike. Without these tests, an append
could store something other than what its input meant, or succeed without its effect."""

import base64
import codecs
import csv
import io
import json
import random
import ssl
import struct
import subprocess
import unittest
import urllib.error
import urllib.parse
import urllib.request

from client.python import raftd
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main
from tests.harness.helpers import last_hint
from tests.harness.tiers import long_tier

BOM = codecs.BOM_UTF8
TRANSFER = '{"topic":"ann","expect_position":99}\n{"topic":"ann","data":"-5"}\n'


def fetch_url(url, body=None, method=None, headers=(), context=None):
    """Returns the status and the body of the response."""
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body, dict(headers), method=method),
                                          timeout=TIMEOUT, context=context)
    except urllib.error.HTTPError as refusal:
        response = refusal
    with response:
        return response.status, response.read().decode()


def field(record, name):
    """Returns the bytes of a field of a record in JSON, or None."""
    if name + "_base64" in record:
        return base64.b64decode(record[name + "_base64"])
    return record[name].encode() if name in record else None


def json_lines(*data):
    return "".join(json.dumps({"data": item}) + "\n" for item in data)


class Input(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.file = cls.cluster.work / "input"

    def setUp(self):
        self.next_lsn = int(self.cluster.run("append", "start").stdout) + 1

    def request(self, target, body=None, method=None):
        return fetch_url(self.cluster.url() + target, body, method)

    def append_file(self, content, *flags, check=0):
        self.file.write_bytes(content.encode() if isinstance(content, str) else content)
        return self.cluster.run("append", "--file", self.file, *flags, check=check)

    def shell(self, command, stdin=""):
        return subprocess.run(["bash", "-c", command], cwd=self.cluster.dir, env=ENVIRONMENT, input=stdin, text=True,
                              capture_output=True, timeout=TIMEOUT, check=False)

    def records(self):
        """Returns the records that were appended since the last call."""
        records = [json.loads(line) for line in self.request(f"/v1/records?from={self.next_lsn}")[1].split("\n")[:-1]]
        self.next_lsn += len(records)
        return records

    def pairs(self):
        return [(field(record, "key"), field(record, "data")) for record in self.records()]

    def data(self):
        return [data.decode() for _, data in self.pairs()]

    def assert_refused(self, body, name, words):
        """Checks that both interfaces refuse `body` in the format `name`."""
        self.assertIn(words, self.append_file(body, "--format", name, check=2).stderr)
        status, text = self.request(f"/v1/records?format={name}", body)
        self.assertEqual((status, words in text, self.records()), (400, True, []), text)

    def test_a_condition_is_never_ignored(self):
        self.assertIn("add --format jsonl", self.cluster.run("append", "--atomic", stdin=TRANSFER, check=2).stderr)
        for encoding, words in (("utf-8", "add format=jsonl"), ("utf-8-sig", "add format=jsonl"), ("utf-16", "UTF-16")):
            status, text = self.request("/v1/records?atomic", TRANSFER.encode(encoding))
            self.assertEqual((status, words in text), (400, True), text)

        # An encoder may spread an object over several lines, or put the objects into an array.
        objects = [{"topic": "ann", "data": '}"\\', "headers": [{"name": "{"}]}]
        for body in (json.dumps(objects), json.dumps(objects, indent=2), json.dumps(objects[0], indent=2),
                     "{ plain\n" + TRANSFER):
            self.assertIn("no format is named", self.append_file(body, "--atomic", check=2).stderr)
            self.assertIn("no format is named", self.request("/v1/records?atomic", body.encode())[1])
        self.assertEqual(self.records(), [])

        self.cluster.run("append", "--atomic", stdin='plain\n{"amount":5000}\n')
        self.cluster.run("append", "--atomic", "--format", "lines", stdin=TRANSFER)
        self.request("/v1/records", TRANSFER.encode())
        self.assertEqual(self.data(), ["plain", '{"amount":5000}', *TRANSFER.split(), TRANSFER])

    @long_tier
    def test_a_sequence_stores_a_json_document_but_no_condition(self):
        producer = json.loads(self.request("/v1/producers", method="POST")[1])
        target = "/v1/records?producer={id}&key={key}&epoch={epoch}&sequence=1".format(**producer)
        for body in TRANSFER, json.dumps([{"topic": "ann", "expect_position": 1}], indent=2):
            status, text = self.request(target, body.encode())
            self.assertEqual((status, "add format=jsonl" in text), (400, True), text)

        document = '{"data":"a"}\n{"topic_id":1}'
        self.assertEqual((self.request(target, document.encode())[0], self.data()), (200, [document]))

    def test_the_condition_of_an_empty_input_is_checked(self):
        self.cluster.run("append", "--topic", "one", "x")
        for flags, code in (("--topic one --expect-position 99", 7), ("--topic one --expect-position 2", 0),
                            ("--topic none --expect-position 1", 0), ("--expect-lsn 1", 7),
                            (f"--expect-lsn {self.next_lsn + 1}", 0)):
            self.cluster.run("append", *flags.split(), check=code)

    def test_a_corrected_or_repeated_input_is_appended_once(self):
        bad, good = json_lines("a", "b") + "{\n", json_lines("a", "b", "c")
        self.assertIn("input: line 3: ", self.append_file(bad, "--format", "jsonl", check=2).stderr)
        self.assertEqual(self.shell(f"raftctl append --format jsonl < {self.file}").returncode, 2)
        self.cluster.run("append", "--key-separator", "=", "k=1", "2", check=2)
        self.assertEqual(self.records(), [])

        for _ in range(2):
            self.append_file(good.strip(), "--format", "jsonl", "--producer", "job")
        self.assertEqual(self.data(), ["a", "b", "c"])
        self.assertIn("needs a new producer", self.append_file("other\n", "--producer", "job", check=2).stderr)
        self.cluster.run("append", "--producer", "job", "--file", "-", stdin="piped\n")
        self.assertEqual(self.data(), ["piped"])

    @long_tier
    def test_the_hint_continues_a_pipe(self):
        for flags, bad, good in (
                (["--format", "jsonl"], "\n" + json_lines("a", "b") + "{\n", "\n" + json_lines("a", "b", "c")),
                (["--key-separator", "' ", "--header", "h=1"], "k' a\nk' b\nc\n", "k' a\nk' b\nk' c\n"),
                (["--key-separator", "=", "--format", "nul"], "k=a\0k=b\0c\0", "k=a\0k=b\0k=c\0"),
                (["--key-separator", "=", "--producer", "pipe"], "k=a\nk=b\nc\n", "k=a\nk=b\nk=c\n")):
            hint = last_hint(self.cluster.run("append", "--topic", "piped", *flags, stdin=bad, check=2))
            self.assertEqual(self.shell(hint, good).returncode, 0, hint)
            records = self.records()
            self.assertEqual([record["data"] for record in records], ["a", "b", "c"], hint)
            self.assertEqual(len({(r["topic"], r.get("key"), str(r.get("headers"))) for r in records}), 1, records)

    @long_tier
    def test_a_file_with_a_key_for_an_ambiguous_topic_is_refused_as_a_whole(self):
        self.cluster.run("topic", "create", "parted", "--partitions", 2)
        body = '{"topic":"new","key":"k","data":"a"}\n{"topic":"parted","key":"k","data":"b"}\n'
        self.assertIn("partitions", self.append_file(body, "--format", "jsonl", check=2).stderr)
        self.append_file(body.replace("parted", "parted@0"), "--format", "jsonl")
        self.assertEqual(self.data(), ["a", "b"])

    @long_tier
    def test_a_file_with_one_long_record_is_refused_as_a_whole(self):
        limit = 1 << 20
        for name, end in (("lines", b"\n"), ("nul", b"\0")):
            for before, after in ((0, end), (1, b""), (1500, end), (2100, end + b"last")):
                start = (b"x" * 999 + end) * before
                done = self.append_file(start + b"y" * (limit + 1) + after, "--format", name, check=2)
                self.assertIn(f" {before + 1} is too large", done.stderr)
        self.append_file(b"\0\0\0\1a\0\0\0\2b", "--format", "length", check=2)
        (self.cluster.work / "second").write_bytes("b\n".encode("utf-16"))
        self.append_file("a\n", "--file", self.cluster.work / "second", check=2)
        self.assertEqual(self.records(), [])

        self.append_file(b"a\n" + b"y" * limit + b"\nb")
        self.assertEqual([len(data) for data in self.data()], [1, limit, 1])

    def test_files_from_windows_and_spreadsheets(self):
        body = BOM + b'\r\n{"data":"a"}\r\n \r\n{"data":"b"}\r\n\r\n'
        self.append_file(body, "--format", "jsonl")
        self.request("/v1/records?format=jsonl", body)
        self.assertEqual(self.data(), ["a", "b"] * 2)
        self.append_file(BOM + b"ann:1\r\n\n" + BOM + b"bob:2\n\n", "--key-separator", ":")
        self.assertEqual(self.pairs(), [(b"ann", b"1\r"), (b"bob", b"2")])
        self.assertIn("carriage return", self.append_file("ann:1\rbob:2\r", "--key-separator", ":", check=2).stderr)

        for encoding in ("utf-16-le", "utf-16-be"):
            for name in ("lines", "jsonl", "nul"):
                self.assert_refused(("\ufeff" + json_lines("a", "b")).encode(encoding), name, "UTF-16")
        self.assert_refused(b'{"data":"a"}\r{"data":"b"}\r', "jsonl", "carriage return")
        self.assert_refused('{"data":"é"}\n'.encode("cp1252"), "jsonl", "not UTF-8")
        self.assert_refused(b'{"name":"ann"}\n', "jsonl", "stores each line as it is")

        # The data of a record stays as it is.
        self.append_file(BOM + b"a\r\n\n")
        self.append_file(b"\xff\xfea\0", "--format", "raw")
        self.request("/v1/records", b"\xff\xfea\0")
        self.assertEqual([data for _, data in self.pairs()], [BOM + b"a\r", b"", b"\xff\xfea\0", b"\xff\xfea\0"])

    @long_tier
    def test_each_format_agrees_with_a_standard_encoder(self):
        generator = random.Random(1)
        alphabet = " +%&=#?/\\\"'{}\t\r\x01\x7f\x9b\xa0é\u2028\ufeff😀ab"
        texts = ["x" + "".join(generator.choices(alphabet, k=generator.randrange(8))) for _ in range(60)]
        pairs = list(zip(texts[::2], texts[1::2]))
        keyed = [(key.encode(), data.encode()) for key, data in pairs]
        plain = [(None, text.encode()) for text in texts]

        bodies = [("lines", "".join(text + "\n" for text in texts).encode(), plain),
                  ("nul", "".join(text + "\0" for text in texts).encode(), plain),
                  ("length", b"".join(struct.pack(">I", len(data)) + data for _, data in plain), plain)]
        for is_ascii, encoding in ((True, "utf-8"), (False, "utf-8-sig")):
            lines = (json.dumps({"key": key, "data": data}, ensure_ascii=is_ascii) + "\r\n" for key, data in pairs)
            bodies.append(("jsonl", "".join(lines).encode(encoding), keyed))
        for name, body, expected in bodies:
            self.append_file(body, "--format", name)
            self.request(f"/v1/records?format={name}", body)
            self.assertEqual(self.pairs(), expected * 2, name)

        table = io.StringIO()
        csv.writer(table, lineterminator="\n").writerows([("Zoë Lee", "1"), ("名", "2", "3")])
        self.append_file(table.getvalue().encode("utf-8-sig"), "--key-separator", ",")
        self.assertEqual(self.pairs(), [("Zoë Lee".encode(), b"1"), ("名".encode(), b"2,3")])

        for quote in (urllib.parse.quote_plus, urllib.parse.quote):
            for key, data in pairs:
                query = urllib.parse.urlencode({"record_key": key}, quote_via=quote)
                self.request("/v1/records?" + query, data.encode())
            self.assertEqual(self.pairs(), keyed)

    def test_a_plus_in_a_query_is_a_space_except_in_a_zone(self):
        self.request("/v1/records?record_key=Ann+Lee%2B&header=a+b=c+d", b"x")
        self.assertEqual([(r["key"], r["headers"]) for r in self.records()],
                         [("Ann Lee+", [{"name": "a b", "value": "c d"}])])
        for time in ("@2020-01-01T10:00+01:00", "@2020-01-01+10:00+01:00", "%402020-01-01+10%3A00%2B01%3A00"):
            status, text = self.request(f"/v1/records?from={time}&count=1&stale=True")
            self.assertEqual((status, json.loads(text).get("lsn")), (200, 1), text)

    @long_tier
    def test_a_header_in_the_form_of_http_is_refused(self):
        for header, right in (("source: web", "source=web"), ("source:web", "source=web"), ("t: a; b=c", "t=a; b=c")):
            self.assertIn(right, self.cluster.run("append", "--header", header, "x", check=2).stderr)
            status, text = self.request("/v1/records?" + urllib.parse.urlencode({"header": header}), b"x")
            self.assertEqual((status, right in text), (400, True), text)
        self.cluster.run("append", "--header", "app:url=http://a", "x")
        self.assertEqual([r["headers"] for r in self.records()], [[{"name": "app:url", "value": "http://a"}]])

    def test_an_age_that_deletes_cannot_be_read_as_months(self):
        for line in ("retention set --age 6m --yes", "retention set --topic t --age 1y6m --yes",
                     "retention set --topic t --compact --tombstone-age 6m --yes", "trim --before -6m --yes",
                     "trim --before 6m --yes", "snapshot save --into ../backup --keep 6m"):
            self.assertIn("6min for minutes", self.cluster.run(*line.split(), check=2).stderr)
        with raftd.Log(self.cluster.url()) as log:
            for call in (lambda: log.set_retention(age="6m"), lambda: log.set_retention_rule("t", "6m"),
                         lambda: log.set_retention_rule("t", compact=True, tombstone_age="6m"),
                         lambda: log.trim("-6m")):
                self.assertRaisesRegex(raftd.Refused, "6min for minutes", call)
        self.assertIn("6min for minutes", self.request("/v1/trim?before=-6m", method="POST")[1])

        self.cluster.run("tail", "--from", "-6m")
        self.cluster.run("trim", "--before", "-6min", "--dry-run")
        for age, size, expected in (("6min", "10G", (360_000, 10**10)), ("1h30m", "10Gi", (5_400_000, 10 << 30))):
            self.cluster.run("retention", "set", "--topic", "t", "--age", age, "--bytes", size, "--yes")
            rule, = json.loads(self.request("/v1/retention/rules")[1])["rules"]
            self.assertEqual((rule["age_ms"], rule["bytes"]), expected)

    @long_tier
    def test_no_control_character_reaches_the_terminal(self):
        name = "a\x9b2J\x1b[2J"
        self.cluster.run("append", "--key", name, "--header", f"{name}={name}", "--producer", name, name)
        self.cluster.run("cursor", "set", name, "end", "--hold")
        cursor, = json.loads(self.cluster.run("cursor", "list", "-o", "json").stdout)["cursors"]
        self.assertEqual(cursor["name"], name)
        for words in (["cursor", "list"], ["cursor", "get", name], ["status"], ["why"], ["events"], ["logs"],
                      ["retention", "show"], ["debug", "metrics"], ["append", "--producer", name],
                      ["append", "--file", name], ["cursor", "delete", name, "--dry-run"]):
            for output in ("text", "json"):
                done = self.cluster.run(*words, "-o", output, check=False)
                self.assertNotRegex(done.stdout + done.stderr, "[\x1b\x9b]", words)
        self.assertNotRegex(self.cluster.run("tail", "-o", "jsonl").stdout, "[\x1b\x9b]")
        self.cluster.run("cursor", "delete", name, "--yes")


class Files(unittest.TestCase):
    @long_tier
    def test_tls_init_keeps_bundles_and_secrets_from_windows(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            tls, authority = cluster.dir / "n1/tls", cluster.dir / "tls/authority"
            bundle = tls / "members-ca.pem"
            text = (bundle.read_text() + (authority / "clients-ca.pem").read_text()).replace("\n", "\r\n")
            gateway_key = (tls / "gate.key").read_text()
            (authority / "clients-ca.key").write_text((authority / "clients-ca.key").read_text(), newline="\r\n")

            for encoding, code in ("utf-8", 0), ("utf-16", 2):
                bundle.write_bytes(text.encode(encoding))
                cluster.run("tls", "init", check=code)
                self.assertEqual(bundle.read_bytes(), text.encode(encoding))
            self.assertEqual((tls / "gate.key").read_text(), gateway_key)

    @long_tier
    def test_settings_certificates_and_tokens_from_windows(self):
        with Cluster(1, start=False) as cluster:
            def check_file(name, *command):
                """The command must accept the file with a byte order mark and CRLF, and name UTF-16 as the cause."""
                file = cluster.dir / name
                text = file.read_text().replace("\n", "\r\n")
                file.write_bytes(text.encode("utf-16"))
                done = cluster.run(*command, check=False)
                self.assertEqual((done.returncode != 0, "UTF-16" in done.stdout + done.stderr), (True, True), done)
                file.write_bytes(text.encode("utf-8-sig"))
                cluster.run(*command)

            gateway = cluster.dir / "n1/gateway.toml"
            gateway.write_text("format =\xa01\n")
            self.assertIn("no-break space", cluster.run("config", "check", check=2).stderr)
            gateway.write_text('format = 1\nsigning_secret_file = "secret"\n')
            (cluster.dir / "n1/secret").write_text("0123456789abcdef" * 4 + "\n")
            for name in ("cluster.toml", "n1/raftd.toml", "n1/gateway.toml"):
                check_file(name, "config", "check")

            cluster.run("tls", "init")
            cluster.run("start")
            for name in ("client.pem", "client.key", "members-ca.pem"):
                check_file("tls/" + name, "topic", "list")
                file = cluster.dir / "tls" / name
                content = file.read_bytes()
                file.write_bytes(content.replace(b"\n", b""))
                self.assertIn("carriage return", cluster.run("topic", "list", check=2).stderr)
                file.write_bytes(content)
            for user, suffix in (("ann", "pem"), ("bob", "key")):
                check_file("tls/authority/clients-ca." + suffix, "tls", "client", user, "--permissions", "read")

            token = cluster.run("token", "create", "u", "--permissions", "read").stdout.strip()
            url, ca = cluster.url().replace("http:", "https:"), cluster.dir / "tls/clients-ca.pem"
            with raftd.Log(url, token=f"\ufeff{token}\r\n", ca=ca) as log:
                self.assertEqual(list(log.topics()), [])
            for mark, status, words in ((BOM, 200, "topics"), (codecs.BOM_UTF16_LE, 401, "UTF-16")):
                found = fetch_url(url + "/v1/topics", headers={"Authorization": b"Bearer  " + mark + token.encode()},
                                  context=ssl.create_default_context(cafile=ca))
                self.assertEqual((found[0], words in found[1]), (status, True), found)


if __name__ == "__main__":
    main()
