"""Follows text that a user has typed or stored into the parser of times, into hints, and onto a terminal."""

import datetime
import json
import shlex
import subprocess
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request

from client.python import raftd
from tests.harness.cluster import BASE_PORT, TIMEOUT, Cluster, main, raftctl
from tests.harness.terminal import run_on_tty

HOSTILE = "\x1b[31m\x1b]0;title\x07\x9b\u202e\u2067"
SHOWN = r"\x1b[31m\x1b]0;title\x07\xc2\x9b\u202e\u2067"
ORDINARY = "\u0645\u06cc\u200c\u0631\u0648\u0645 \U0001f469\u200d\U0001f4bb \u05d0\u200f!"


class UserText(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.log = cls.enterClassContext(raftd.Log(cls.cluster.url(), timeout=TIMEOUT))
        cls.cluster.run("append", "one", "two")
        cls.backup = cls.cluster.work / "backup.tar"
        cls.cluster.run("snapshot", "save", cls.backup)

    def http(self, method, path):
        try:
            response = urllib.request.urlopen(urllib.request.Request(self.cluster.url() + path, method=method),
                                              timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

    def hint(self, *words, check):
        """Returns the words of the hint of a command that runs outside of the cluster's directory."""
        done = raftctl("--cluster", "demo", *words, cwd=self.cluster.work, check=check)
        return shlex.split(done.stderr.split("\nhint: ")[1])

    def test_digits_that_could_be_a_date_are_refused_everywhere(self):
        self.cluster.run("cursor", "set", "mailer", 1)
        for text in ("@2027", "@0110114127", f"@{int(time.time()) + 7 * 365 * 86400}"):
            for command in (["cursor", "set", "mailer", "--yes"], ["tail", "--from"], ["tail", "--to"], ["get"],
                            ["trim", "--yes", "--before"], ["group", "reset", "billing", "--yes"],
                            ["snapshot", "restore", self.backup, self.cluster.work / "new", "--dry-run", "--to"]):
                self.assertIn("could be a date", self.cluster.run(*command, text, check=2).stderr)
            for method, path in (("PUT", "cursors/mailer?lsn="), ("GET", "records?from="), ("GET", "records?to="),
                                 ("GET", "records/"), ("POST", "trim?before=")):
                status, body = self.http(method, f"/v1/{path}{text}")
                self.assertEqual((status, "with separators" in body), (400, True), path)
            self.assertRaisesRegex(raftd.Refused, "could be a date", self.log.set_cursor, "mailer", text)
        self.assertEqual(self.log.cursor_info("mailer").lsn, 1)

    def test_times_are_accepted_as_programs_print_them(self):
        written_ms = self.log.get(1).timestamp_ms
        written = datetime.datetime.fromtimestamp(written_ms // 1000, datetime.UTC)
        for text in ("@2020-01-01 10:00:00+00", f"@{written_ms // 1000}", f"@{written_ms}",
                     written.strftime("@%a %b %e %T UTC %Y"), written.strftime("@%F %T +0000 UTC m=+0.1"),
                     written.strftime("@%a %b %d %Y %T GMT+0000 (Coordinated Universal Time)")):
            self.assertEqual(self.cluster.run("tail", "--from", text, "--count", 1).stdout, "one\n", text)
            self.assertEqual(self.log.get(text).lsn, 1, text)
            for query in (urllib.parse.quote(text), text.replace(" ", "+")):
                status, body = self.http("GET", f"/v1/records?count=1&from={query}")
                self.assertEqual((status, json.loads(body).get("lsn")), (200, 1), query)

    def test_a_name_does_not_change_the_cluster_of_a_hint(self):
        for topic in ("web--cluster", "raftctl"):
            self.cluster.run("append", "--topic", topic, "x")
            self.assertEqual(self.hint("get", "--topic", topic, 5, check=6),
                             ["raftctl", "--cluster", "demo", "get", "--topic", topic, "1"])
        key = "run raftctl stop --endpoint x"
        self.assertEqual(self.hint("get", "--topic", "raftctl", key, check=2)[-1], "--key=" + key)
        self.assertIn("--cluster", self.hint("cursor", "set", "far", 1000, check=6))

    def test_a_hint_replaces_only_the_location(self):
        (self.cluster.work / "end").symlink_to("demo")
        hint = raftctl("trim", "--before", "end", "--cluster", "end", cwd=self.cluster.work, check=2).stderr
        self.assertRegex(hint, r"hint: raftctl trim --before \d+ --cluster end --yes\n")

    def test_a_terminal_gets_no_controls_and_a_pipe_gets_every_byte(self):
        text = HOSTILE + ORDINARY
        lsn = self.cluster.run("append", "--key", text, "--header", f"h={text}", text).stdout.strip()
        self.cluster.run("checkpoint", "put", "-", "--name", "app", "--upto", lsn, stdin=text)
        self.cluster.run("cursor", "set", text, 1)

        data = ["checkpoint", "get", "-", "--name", "app"], ["get", lsn], ["tail", "--from", lsn, "--format", "raw"]
        for words in data:
            self.assertEqual(self.cluster.run(*words).stdout, text)
        for words in (*data, ["tail", "--from", lsn, "--with-key", "--with-headers"], ["cursor", "list"],
                      ["tail", "--from", lsn, "--format", "length"], ["cursor", "set", text, "end"], ["get", text]):
            _, screen = run_on_tty(self.cluster.dir, "n", "--color", "never", *words)
            self.assertNotRegex(screen, "[\0\a\x1b\x9b\u202e\u2067]", words)
            self.assertIn(SHOWN + ORDINARY, screen, words)

        _, screen = run_on_tty(self.cluster.dir, None, "get", lsn, "-o", "json")
        self.assertNotRegex(screen, "[\x1b\x9b\u202e\u2067]")
        self.assertEqual(json.loads(screen)["data"], text)
        self.assertIn("\u202e", self.cluster.run("get", lsn, "-o", "json").stdout)

    def test_a_repacked_backup_is_not_to_be_cut(self):
        files = self.cluster.work / "files"
        files.mkdir()
        subprocess.run(["tar", "-xf", self.backup], cwd=files, check=True)
        subprocess.run("tar --format=pax -cf ../pax.tar *", shell=True, cwd=files, check=True)
        done = self.cluster.run("snapshot", "verify", "../pax.tar", check=8)
        self.assertIn("tar --format=ustar", done.stdout + done.stderr)

        # The order of the files does not matter.
        subprocess.run("tar --format=ustar -cf ../ustar.tar $(LC_ALL=C ls -r)", shell=True, cwd=files, check=True)
        self.cluster.run("snapshot", "verify", "../ustar.tar")

    def test_an_address_in_use_is_named(self):
        done = self.cluster.run("member", "add", "n2", "--peer", f"127.0.0.1:{BASE_PORT}", check=2)
        self.assertIn("is already the peer address of n1", done.stderr)


if __name__ == "__main__":
    main()
