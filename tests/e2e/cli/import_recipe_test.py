"""Runs the commands of docs/recipes/import-export.md on a million rows, and on files as a spreadsheet saves them.
transcript_test.py runs the page with its own samples."""

import contextlib
import json
import os
import pty
import shutil
import subprocess
import unittest

from tests.e2e.cli.transcript_test import read_transcript
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import long_tier

ROWS = 1_000_000


def find_command(text):
    [command] = [command for command, _ in read_transcript("docs/recipes/import-export.md") if text in command]
    return command


@unittest.skipUnless(shutil.which("jq") and shutil.which("sqlite3"), "NOT TESTED: imports (requires jq and sqlite3)")
class Imports(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, gateways=0))

    def run_command(self, text, check=True):
        return subprocess.run(find_command(text), shell=True, cwd=self.cluster.dir, env=ENVIRONMENT, check=check,
                              timeout=5 * TIMEOUT).returncode

    @long_tier
    def test_a_million_rows_show_progress_and_resume_after_a_kill(self):
        lines = "".join(f'{{"customer":{number % 1000},"page":"/{number}"}}\n' for number in range(ROWS))
        (self.cluster.dir / "visits.jsonl").write_text(lines.removesuffix("\n"))

        # The positions go to a pipe that is read slowly, so the import is still running when its progress is due.
        own, peer = pty.openpty()
        self.addCleanup(os.close, own)
        self.addCleanup(os.close, peer)
        os.set_blocking(own, False)
        words = find_command("--file visits.jsonl").removesuffix("> /dev/null").split()
        with subprocess.Popen(words, cwd=self.cluster.dir, env=ENVIRONMENT, stdout=subprocess.PIPE,
                              stderr=peer) as importer:
            def has_shown_progress():
                importer.stdout.read(32 << 10)
                with contextlib.suppress(BlockingIOError):
                    return b"% of the input read" in os.read(own, 4096)

            try:
                until(has_shown_progress, "a line of progress")
            finally:
                importer.kill()
        self.assertLess(json.loads(self.cluster.run("get", "end", "-o", "jsonl").stdout)["position"], ROWS)

        self.run_command("--file visits.jsonl")
        self.assertTrue(self.cluster.run("tail", "--topic", "visits", "--from", 1).stdout == lines)
        self.assertEqual(self.cluster.run("get", "end", "--topic", "visits", "--key", 7).stdout.strip(),
                         '{"customer":7,"page":"/999007"}')

    def test_quotes_line_ends_and_missing_keys(self):
        csv = '\ufeffid,name\r\n007,"a ""b""\r\nc"\r\n,\r\n9007199254740993,é\\\r\n\r\n'
        (self.cluster.dir / "customers.csv").write_bytes(csv.encode())
        self.run_command("> customers.records")
        self.run_command("--file customers.records")
        exported = self.cluster.run("tail", "--topic", "customers", "-o", "jsonl").stdout.splitlines()
        self.assertEqual([(record["key"], json.loads(record["data"])["name"]) for record in map(json.loads, exported)],
                         [("007", 'a "b"\r\nc'), ("9007199254740993", "é\\")])

        for key in "", '"customer":null', f'"customer":{2 ** 64}':
            (self.cluster.dir / "visits.jsonl").write_text(f'{{"customer":1}}\n{{{key}}}\n')
            self.assertEqual(self.run_command("--file visits.jsonl", check=False), 2)
        self.assertNotIn("visits", self.cluster.run("topic", "list").stdout)

    @long_tier
    def test_json_lines_are_stored_exactly(self):
        # A double cannot tell these keys apart.
        records = [(str(key), f'{{"customer":{key},\t"page":"{"€" * 5000}"}}\r') for key in (2 ** 60, 2 ** 60 + 1)]
        text = "\ufeff" + "".join(line + "\n\r\n\n" for _, line in records)
        (self.cluster.dir / "visits.jsonl").write_bytes(text.encode())
        self.run_command("--file visits.jsonl")
        exported = self.cluster.run("tail", "--topic", "visits", "-o", "jsonl").stdout.splitlines()
        self.assertTrue([(record["key"], record["data"]) for record in map(json.loads, exported)] == records)


if __name__ == "__main__":
    main()
