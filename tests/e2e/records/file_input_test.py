"""Tests the files that `raftctl append` imports. Without these tests, it could commit half a line, import half a file
that it could have refused, or refuse a file that is complete."""

import json
import os
import subprocess
import time
import unittest

from tests.e2e.records.input_test import BOM, fetch_url
from tests.e2e.records.many_topics_test import topic_lines
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main
from tests.harness.helpers import document, follow, last_hint
from tests.harness.tiers import long_tier

requires_root = unittest.skipUnless(os.geteuid() == 0, "NOT TESTED: files of other users (requires root)")
OTHER_USER = 54321


class FileInput(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))

    def setUp(self):
        self.file = self.cluster.work / f"{self._testMethodName} input"
        self.next_lsn = int(self.cluster.run("append", "start").stdout) + 1

    def append(self, *flags, check=0):
        return self.cluster.run("append", "--file", self.file, *flags, check=check)

    def append_foreign_file(self, *flags, check=0):
        """Appends the file with the rights of a user who may only read it."""
        os.chown(self.file, OTHER_USER, OTHER_USER)
        self.file.chmod(0o644)
        done = subprocess.run(["setpriv", "--bounding-set=-lease,-dac_override", "--inh-caps=-all", "raftctl", "append",
                               "--file", self.file, *flags], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                              capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, check, done.stderr)
        return done

    def records(self):
        """Returns the records that were appended since the last call."""
        lines = fetch_url(f"{self.cluster.url()}/v1/records?from={self.next_lsn}")[1].splitlines()
        self.next_lsn += len(lines)
        return [json.loads(line) for line in lines]

    def data(self):
        return [record["data"] for record in self.records()]

    def topics(self, prefix):
        return [topic["name"] for topic in document(self.cluster, "topic", "list", prefix)["topics"]]

    @requires_root
    def test_half_a_line_of_another_user_is_held_back(self):
        with self.file.open("w") as writer:
            print("pay ann 10\npay bob 25", end="", file=writer, flush=True)
            self.assertIn("cannot see its writers", self.append_foreign_file("--producer", "ship", check=2).stderr)
            print("00", file=writer, flush=True)
            self.append_foreign_file("--producer", "ship")
            print("pay eve 1", end="", file=writer)

        # The hint finishes a complete file without changing it.
        hint = last_hint(self.append_foreign_file("--producer", "ship", check=2))
        follow(hint.rpartition(": ")[2], self.cluster.dir)
        self.append_foreign_file("--producer", "ship")
        self.assertEqual(self.data(), ["pay ann 10", "pay bob 2500", "pay eve 1"])

        os.utime(self.file, (time.time() - 3700,) * 2)
        self.append_foreign_file("--producer", "an hour later")
        self.assertEqual(len(self.data()), 3)

    def test_half_a_line_on_standard_input_is_held_back(self):
        def append(stdin, *flags):
            return subprocess.run(["raftctl", "append", *flags], cwd=self.cluster.dir, env=ENVIRONMENT, stdin=stdin,
                                  capture_output=True, timeout=TIMEOUT, check=False).returncode

        with self.file.open("w+") as writer:
            print("pay ann 10\npay bob 25", end="", file=writer, flush=True)
            with self.file.open() as reader:
                self.assertEqual(append(reader, "--producer", "redirected"), 2)
            self.assertEqual(self.data(), ["pay ann 10"])

            # A program that passes its own temporary file has finished it.
            writer.seek(0)
            self.assertEqual(append(writer, "--producer", "inherited"), 0)
            self.assertEqual(self.data(), ["pay ann 10", "pay bob 25"])

    def test_a_closed_file_that_was_cut_off_is_refused_as_a_whole(self):
        self.file.write_text('{"id":1}\n{"id":2}\n{"id":')
        refused = self.append("--topic", "cut", "--key-field", "id", "--producer", "cut", check=2)
        self.assertIn("nothing was appended", refused.stderr)
        self.assertEqual(self.data(), [])

    @requires_root
    def test_a_raw_or_atomic_file_of_another_user_is_held_back(self):
        for flag, text, expected in (("--format=raw", "a\nb", ["a\nb"]), ("--atomic", "a\nb\n", ["a", "b"]),
                                     ("--atomic", "a\nb", ["a", "b"])):
            self.file.write_text(text)
            flags = "--producer", f"unit-{self.next_lsn}", flag
            hint = last_hint(self.append_foreign_file(*flags, check=2))
            self.assertEqual(self.data(), [])
            follow(hint.rpartition(": ")[2], self.cluster.dir)
            self.append_foreign_file(*flags)
            self.assertEqual(self.data(), expected)

    def test_a_complete_file_without_a_final_newline_is_resumed(self):
        for flags, first, last in (((), "a", "b"), (("--format", "jsonl"), '{"data":"a"}', '{"data":"b"}')):
            producer = "--producer", f"resumed-{self.next_lsn}"
            for text in first + "\n", first + "\n" + last:
                self.file.write_text(text)
                self.append(*producer, *flags)
            self.assertEqual(self.data(), ["a", "b"])

        # A complete object needs no newline, even if its writer is still there, or with --resume.
        with self.file.open("w") as writer:
            print('{"data":"a"}', end="", file=writer, flush=True)
            self.append("--producer", "open", "--format", "jsonl")
            print('\n{"data":"b"}', end="", file=writer, flush=True)
            self.append("--producer", "open", "--format", "jsonl", "--resume")
        self.assertEqual(self.data(), ["a", "b"])

    def test_a_corrected_file_without_a_final_newline_is_appended_once(self):
        self.file.write_text("a=1\nb")
        flags = "--producer", "corrected", "--key-separator", "="
        self.append(*flags, check=2)
        self.assertEqual(self.data(), [])
        self.file.write_text("a=1\nb=2")
        self.append(*flags)
        self.append(*flags)
        self.assertEqual(self.data(), ["1", "2"])

    def test_a_topic_that_cannot_be_created_refuses_the_whole_input(self):
        # The names need several requests, and the invalid one is in the last.
        names = [f"whole/{number:050}" for number in range(150)]
        lines = topic_lines([*names, "whole/z/../b"])
        for text, flags in (lines, ()), (lines.strip(), ("--producer", "whole")):
            self.file.write_text(text)
            self.assertIn("nothing was appended: cannot create topic whole/z/../b",
                          self.append("--format", "jsonl", *flags, check=2).stderr)
        for flags in (), ("--atomic",):
            self.cluster.run("append", "--format", "jsonl", *flags, *lines.splitlines()[-2:], check=2)
        self.assertEqual((self.data(), self.topics("whole/")), ([], []))

        self.file.write_text(topic_lines(names))
        self.append("--format", "jsonl")
        self.assertEqual([record["topic"] for record in self.records()], names)

    @long_tier
    def test_topics_without_room_refuse_the_whole_file(self):
        self.cluster.run("topic", "create", "x" * 200)
        bytes_max = 8 << 20
        for names in ([f"room{number}" for number in range(100_000)],
                      [f"room{number:0251}" for number in range(bytes_max // 255)]):
            self.file.write_text(topic_lines(names))
            self.assertIn(f"nothing was appended: cannot create {len(names)} topics",
                          self.append("--format", "jsonl", check=7).stderr)
        self.assertEqual(self.topics("room"), [])

    def test_a_document_with_a_topic_id_is_data_unless_the_append_is_atomic(self):
        body = '{"topic":"cars","topic_id":7}'
        self.cluster.run("append", "--id", "car 1", body)
        fetch_url(self.cluster.url() + "/v1/records", body.encode(), headers={"Idempotency-Key": "car-2"})
        self.cluster.run("append", "--atomic", body, check=2)
        self.assertEqual(self.data(), [body, body])

    def test_a_header_is_not_split_inside_the_value_of_the_form_of_http(self):
        self.assertIn("as in Authorization=Basic YQ==",
                      self.cluster.run("append", "--header", "Authorization:Basic YQ==", "x", check=2).stderr)
        status, text = fetch_url(self.cluster.url() + "/v1/records?header=Type:text/plain%3Bcharset=utf-8", b"x")
        self.assertEqual((status, "as in Type=text/plain;charset=utf-8" in text), (400, True), text)

        # A JSON line can give a header any name.
        headers = [{"name": "a:b c", "value": "d"}]
        self.cluster.run("append", "--format", "jsonl", json.dumps({"data": "x", "headers": headers}))
        self.assertEqual([record["headers"] for record in self.records()], [headers])

    def test_a_key_field_leaves_the_line_unchanged(self):
        lines = [' {"id": 9007199254740993, "n": 1.10}\r', '{"key":"k","data":"d","id":"\\u00e9"}']
        self.file.write_bytes(BOM + "\n\r\n".join(lines).encode())
        header = {"name": "h", "value": "1"}
        for flags in (), ("--producer", "field"), ("--id", "field"):
            self.append("--key-field", "id", "--header", "h=1", *flags)
            self.assertEqual([(found["key"], found["data"], header in found["headers"]) for found in self.records()],
                             [("9007199254740993", lines[0], True), ("é", lines[1], True)])

        # An object that resembles a record is data, but a condition is never stored.
        self.cluster.run("append", "--key-field", "key", "--atomic", '{"key":"k","data":"d"}')
        self.cluster.run("append", "--key-field", "id", "--format", "raw", stdin='{\n"id":"raw"}\n')
        self.cluster.run("append", "--key-field", "key", "--atomic", '{"topic":"t","key":"k","expect_key_lsn":0}',
                         check=2)
        self.assertEqual([record["key"] for record in self.records()], ["k", "raw"])

    def test_a_line_without_its_key_field_is_refused_by_its_number(self):
        bad, good = '{"id":1}\n\n{"ID":2}\n', '{"id":1}\n\n{"id":2}\n'
        self.file.write_text(bad)
        self.assertRegex(self.append("--key-field", "id", check=2).stderr, 'nothing was appended: .*line 3: .*"id"')
        hint = last_hint(self.cluster.run("append", "--key-field", "id", stdin=bad, check=2))
        follow(f"printf '{good}' | {hint}", self.cluster.dir)

        self.file.write_text(good)
        for flags in ("--key", "k"), ("--key-separator", ":"), ("--format", "jsonl"), ("--tombstone",):
            self.append("--key-field", "id", *flags, check=2)
        self.append("--key-field", "", check=2)
        self.assertEqual([record["key"] for record in self.records()], ["1", "2"])


class Credentials(unittest.TestCase):
    def test_an_import_needs_only_the_permission_to_append(self):
        with Cluster(1, flags=["--tls"], gateways=0) as cluster:
            def append_as(user, topics, check):
                (cluster.work / "input").write_text(topic_lines(topics))
                return cluster.run("append", "--format", "jsonl", "--file", cluster.work / "input", "--credentials",
                                   cluster.work / user, check=check)

            for user, flags in (("plain", ["--permissions=append"]), ("shop", ["--allow=append:shop/*"]),
                                ("few", ["--allow=append:few/*", "--allow=read:old", "--topics-max=50"])):
                cluster.run("tls", "client", user, *flags, "--into", cluster.work / user)
            cluster.run("topic", "create", "old")

            # Each request about these names fits into the credential's room, but all of them do not.
            many = [f"few/{number:0100}" for number in range(51)]
            for topics in ["few/a", "old"], ["few/a", "other"], many:
                done = append_as("few", topics, False)
                self.assertEqual((done.stdout, "nothing was appended" in done.stderr), ("", True), done.stderr)
            for user in "plain", "shop":
                names = [f"{user}/{number:0100}" for number in range(100)]
                self.assertEqual(len(append_as(user, names, 0).stdout.split()), len(names))
            self.assertEqual(document(cluster, "topic", "list", "few/")["topics"], [])
            for _ in range(2):
                self.assertEqual(len(append_as("few", many[:50], 0).stdout.split()), 50)


if __name__ == "__main__":
    main()
