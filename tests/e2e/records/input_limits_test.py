"""Tests the limits on input in docs/reference/settings.md. Input past a limit must be refused as a usage error, with
little memory and CPU time, and without any effect. raftctl and HTTP must agree on the limits."""

import json
import pathlib
import subprocess
import unittest

from tests.e2e.records.input_test import fetch_url
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, is_sanitized, main
from tests.harness.tiers import long_tier

MIB = 1 << 20
USAGE = 2


def line(**fields):
    return (json.dumps(fields) + "\n").encode()


class InputLimits(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.file = cls.cluster.work / "input"

    def effects(self):
        return [self.cluster.run(*words).stdout for words in (("topic", "list"), ("tail", "-n", 1, "--with-lsn"))]

    def assert_refused(self, command, words):
        """Runs `command` with 256 MiB of address space, and with enough CPU time for a build without optimization."""
        member = pathlib.Path("/proc", str(self.cluster.pid("n1")))
        limits = "" if is_sanitized(member) else "ulimit -v 262144 -t 10; "
        before = self.effects()
        done = subprocess.run(["bash", "-c", limits + command], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                              errors="replace", capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual((done.returncode, words in done.stderr + done.stdout), (USAGE, True), done.stderr[:500])
        self.assertEqual(self.effects(), before)

    @long_tier
    def test_endless_input(self):
        atomic = "| raftctl append --atomic --format jsonl"
        for command, words in (
                (f"""seq inf | sed 's/.*/{{"topic":"t&","data":""}}/' {atomic}""", "only 64 batches"),
                (f"""seq inf | sed 's/.*/{{"topic":"t&","topic_id":1}}/' {atomic}""", "64 conditions"),
                (f"""yes '{{"topic":"a","data":""}}\n{{"topic":"b","data":""}}' {atomic}""", "only 64 batches"),
                (f"yes '' | raftctl append --atomic --topic {'t' * 255}", "too large"),
                ("yes '{' | tr -d '\\n' | raftctl append --atomic", "too large"),
                ("raftctl append --format raw </dev/zero", "too large"),
                ("raftctl append --format jsonl </dev/zero", "too large"),
                ("raftctl append --key-separator : </dev/zero", "too large"),
                ("tr '\\0' '\\377' </dev/zero | raftctl append --format length", "too large"),
                ("raftctl config check /dev/stdin </dev/zero", "larger than")):
            with self.subTest(command[:70]):
                self.assert_refused(command, words)

    def test_both_interfaces_refuse_the_same_lines(self):
        for body, words in ((line(key="k" * 20 * MIB, data=""), "too large"),
                            (line(key="k" * 5 * MIB, data=""), "with its key"),
                            (line(data="x" * (MIB + 1)), "too large"),
                            (line(data="", headers=[{"name": "h", "value": "v" * 100_000}]), "headers of a record"),
                            (line(data="", headers=[{"name": ""}] * 400_000), "headers of a record"),
                            (b'{"data":' + b"[" * MIB, "must be a string"),
                            (b'{"' + b"k" * MIB + b'":1}', "unknown")):
            with self.subTest(body[:30]):
                self.file.write_bytes(body)
                self.assert_refused(f"raftctl append --topic new --format jsonl --file {self.file}", words)
                if len(body) < 7 * MIB:  # The gateway does not read the rest of a longer line.
                    status, text = fetch_url(self.cluster.url() + "/v1/records?format=jsonl", body)
                    self.assertEqual((status in (400, 413), words in text), (True, True), text)
        self.assert_refused(f"raftctl append --header h={'v' * 100_000} x", "headers of a record")

    @long_tier
    def test_both_interfaces_accept_the_largest_record_with_any_escapes(self):
        record = {"key": "k" * 1000, "headers": [{"name": "", "value": None}] * 32_768, "data": "\0" * MIB}
        self.file.write_bytes(line(**record))
        self.cluster.run("append", "--topic", "large", "--format", "jsonl", "--file", self.file)
        status, text = fetch_url(self.cluster.url() + "/v1/records?format=jsonl&topic=large", line(**record))
        self.assertEqual(status, 200, text)

        copies = self.cluster.run("tail", "--topic", "large", "-o", "jsonl").stdout.splitlines()
        self.assertEqual([record.items() <= json.loads(copy).items() for copy in copies], [True, True])

    @long_tier
    def test_a_file_with_too_many_topics(self):
        self.file.write_bytes(b"".join(line(topic=f"t{number}", key="", data="") for number in range(100_001)))
        self.assert_refused(f"raftctl append --format jsonl --file {self.file}", "more than 100000 topics")

    @long_tier
    def test_settings_files(self):
        file = self.cluster.work / "cluster.toml"
        for text, words in (("k" * 15 * MIB + " = 1", "larger than 256KiB"),
                            ("k" * 250_000 + " = 1", "unknown setting"),
                            ("".join(f"k{number} = 1\n" for number in range(20_000)), "unknown setting"),
                            ("".join(f"[[k{number}]]\n" for number in range(20_000)), "unknown"),
                            ("[[member]]\n" * 20_000, "more than 256"),
                            ("k = " + "[" * 200_000, "nested"),
                            ("k." * 100_000 + "k = 1", "dots")):
            with self.subTest(text[:20]):
                file.write_text(f"format = 1\n{text}\n")
                self.assert_refused(f"raftctl config check {file}", words)
                self.assert_refused(f"raftctl status --cluster {file}", "")


if __name__ == "__main__":
    main()
