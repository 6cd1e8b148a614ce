"""Checks that examples/auditor.py notices every kind of tampering, and raises no false alarm. Each case has its own
topic. A dishonest gateway changes records, because the members' checksums would reject a changed file."""

import contextlib
import datetime
import http.client
import json
import signal
import subprocess
import sys
import unittest

from client.python import raftd
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, raftctl, stop_processes_in
from tests.harness.helpers import append_with_large_header
from tests.harness.lossy_proxy import Forwarder, LossyProxy
from tests.harness.packed import MEDIA_TYPE, encode_notice, encode_record
from tests.harness.tiers import long_tier

REFUSED, UNREACHABLE, MISMATCH = 2, 3, 8


def to_record(line):
    headers = [(header["name"], header["value"].encode()) for header in line.get("headers", ())]
    return raftd.Record(line["lsn"], line["timestamp_ms"], line["data"].encode(), None, line["position"],
                        line["key"].encode() if "key" in line else None, headers, line.get("tombstone", False))


class Forger(Forwarder):
    """Serves a stream of the records as the server's forge() has changed them. It gets a list of all records."""

    def do_GET(self):
        path, _, query = self.path.partition("?")
        if path != "/v1/records":
            self.forward()
            return

        parameters = dict(pair.split("=") for pair in query.split("&"))
        with contextlib.closing(http.client.HTTPConnection(self.server.gateway, timeout=TIMEOUT)) as connection:
            connection.request("GET", f"/v1/records?from=1&topic={parameters['topic']}")
            records = [json.loads(line) for line in connection.getresponse()]
        self.server.forge(records)

        self.send_response(200)
        self.send_header("Content-Type", MEDIA_TYPE)
        self.end_headers()
        first, last = int(parameters["from"]), int(parameters.get("to", len(records)))
        items = [encode_record(to_record(record)) for record in records if first <= record["position"] <= last]
        items = [encode_notice(next=first, last=last), *items, encode_notice(end=True, complete=True)]
        self.wfile.write(b"".join(items))


class Auditor(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(3))
        cls.log = cls.enterClassContext(raftd.Log(cls.cluster.url(), timeout=TIMEOUT))

    def setUp(self):
        """Covers the positions 1 to 6 with three lines."""
        self.topic = self._testMethodName
        self.file = self.cluster.work / f"{self.topic}.audit"
        for first in (1, 3, 5):
            self.append_pair()
            self.assertIn(f"added positions {first} to {first + 1}", self.audit("extend"))

    def append_pair(self):
        self.log.append(raftd.NewRecord("ann 100", "key", {"by": "ann"}), topic=self.topic)
        self.log.append("bob 30", topic=self.topic)

    def audit(self, command, *flags, code=0, url=None, prelude=""):
        """Returns the program's output and errors. `prelude` is Python code that runs before the program."""
        launcher = f"import runpy, sys\n{prelude}\ndel sys.argv[0]\nrunpy.run_path(sys.argv[0])"
        done = subprocess.run(
            [sys.executable, "-B", "-c", launcher, ROOT / "examples/auditor.py", url or self.cluster.url(), command,
             self.topic, self.file, "--timeout", str(TIMEOUT), *flags], text=True, stdout=subprocess.PIPE,
            env={**ENVIRONMENT, "PYTHONPATH": str(ROOT / "client/python")}, stderr=subprocess.STDOUT, timeout=TIMEOUT,
            check=False)
        self.assertEqual(done.returncode, code, done.stdout)
        return done.stdout

    def assert_passes(self, count, **options):
        self.assertIn(f"{count} records up to position {count} are unchanged", self.audit("check", **options))

    def assert_fails(self, message, *flags, **options):
        self.assertIn(message, self.audit("check", *flags, code=MISMATCH, **options))

    def test_changed_swapped_and_hidden_records_fail(self):
        def change(**fields):
            return lambda records: records[2].update(fields)

        def swap(records):
            records[2:4] = {**records[3], "position": 3}, {**records[2], "position": 4}

        def hide(records):
            del records[2]

        proxy = self.enterContext(LossyProxy(self.cluster.url()))
        proxy.RequestHandlerClass, proxy.forge = Forger, change()
        self.assert_passes(6, url=proxy.url)

        moved_byte = [{"name": "bya", "value": "nn"}]
        for proxy.forge in (change(data="ann 101"), change(key="kez"), change(lsn=1), change(timestamp_ms=1),
                            change(tombstone=True), change(headers=moved_byte), swap, hide,
                            lambda records: records[3].update(key="")):
            self.assert_fails("positions 3 to 4 differ", url=proxy.url)

        # A record that is hidden from the start must not become part of the accepted history.
        self.file.unlink()
        proxy.forge = hide
        self.assertIn("4 is in the place of 3", self.audit("extend", code=MISMATCH, url=proxy.url))

    def test_a_trim_fails_unless_the_records_are_no_longer_kept(self):
        times = [datetime.datetime.fromisoformat(line.split()[2]) for line in self.file.read_text().splitlines()]
        after = [(time + datetime.timedelta(microseconds=1)).isoformat() for time in times]
        self.assertIn("6 records", self.audit("check", "--kept-since", after[2]))

        self.log.trim(4, topic=self.topic)
        self.assert_fails("positions 1 to 2 are missing")
        self.assert_fails("positions 3 to 4 are missing", "--kept-since", after[0])
        self.assertEqual(self.audit("check", "--kept-since", after[1]).splitlines(), [
            "skipped positions 1 to 2", "skipped positions 3 to 4", "2 records up to position 6 are unchanged"])

        # A record that is trimmed before the auditor has seen it is also a removal.
        self.append_pair()
        self.log.trim(8, topic=self.topic)
        self.assertIn("positions 7 to 8 are missing", self.audit("extend", code=MISMATCH))

    @long_tier
    def test_a_deleted_or_recreated_topic_fails(self):
        self.log.delete_topic(self.topic)
        self.assert_fails("positions 1 to 6 are missing")

        self.append_pair()
        self.assertIn("positions 3 to 6 are missing", self.audit("extend", code=MISMATCH))
        self.append_pair()
        self.append_pair()
        self.assert_fails("positions 1 to 2 differ")

    @long_tier
    def test_what_cannot_be_checked_has_other_exit_codes(self):
        for command in ("extend", "check"):
            self.audit(command, "--timeout", "0.2", code=UNREACHABLE, url=f"http://127.0.0.1:{BASE_PORT + 299}")

        append_with_large_header(self.cluster, self.topic, b"large")
        self.assertIn("position 7 exceed 64 KiB and are not covered", self.audit("extend"))

        self.log.set_retention_rule(self.topic, compact=True)
        self.addCleanup(self.log.delete_retention_rule, self.topic)
        for command in ("extend", "check"):
            self.assertIn("compaction removes records", self.audit(command, code=REFUSED))

        self.file.write_text("")
        self.assertIn("has no lines", self.audit("check", code=REFUSED))

    @long_tier
    def test_the_file_survives_a_crash_in_the_middle_of_a_line(self):
        complete = self.file.read_bytes()
        self.append_pair()

        # The kernel kills the program when it has written 40 bytes of the line.
        crash = ("import resource, signal; signal.signal(signal.SIGXFSZ, signal.SIG_DFL)\n"
                 "resource.setrlimit(resource.RLIMIT_CORE, (0, 0))\n"
                 f"resource.setrlimit(resource.RLIMIT_FSIZE, ({len(complete) + 40},) * 2)")
        self.audit("extend", code=-signal.SIGXFSZ, prelude=crash)
        self.assertEqual(self.file.stat().st_size, len(complete) + 40)
        self.assert_passes(6)

        # The line is reported only after the file and its directory were synced.
        trace = ("import os; os.fsync = lambda descriptor: print(os.path.realpath(f'/proc/self/fd/{descriptor}'), "
                 "os.fstat(descriptor).st_size)")
        file_sync, directory_sync, report = self.audit("extend", prelude=trace).splitlines()[1:]
        self.assertEqual(file_sync, f"{self.file.resolve()} {self.file.stat().st_size}")
        self.assertEqual(directory_sync.split()[0], str(self.file.resolve().parent))
        self.assertEqual(report, "added positions 7 to 8")
        self.assert_passes(8)

        # A power loss can keep the end of a line without its beginning.
        self.file.write_bytes(complete + b"\0" * 40 + self.file.read_bytes()[len(complete) + 40:])
        self.audit("extend")
        self.assert_passes(8)

        # Damage to an earlier line is not the result of a crash, and each line depends on the previous one.
        lines = self.file.read_bytes().splitlines(keepends=True)
        self.file.write_bytes(b"".join([lines[0], lines[1][:40], *lines[2:]]))
        self.assertIn("line 2 of", self.audit("extend", code=REFUSED))
        self.file.write_bytes(b"".join([lines[0], *lines[2:]]))
        self.assert_fails("positions 5 to 6 differ")

    @long_tier
    def test_a_token_that_may_only_read_the_topic_is_enough(self):
        self.file.unlink()
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.run("append", "--topic", self.topic, "one")
            token = cluster.run("token", "create", "auditor", "-q", "--allow", f"read:{self.topic}").stdout
            access = {"url": cluster.url().replace("http:", "https:"),
                      "prelude": f"import os; os.environ['AUDITOR_TOKEN'] = {token!r}"}
            for command in ("extend", "check"):
                self.audit(command, "--ca", cluster.dir / "tls/clients-ca.pem", **access)

    @long_tier
    def test_a_leader_kill_passes(self):
        leader = self.cluster.wait_leader()
        self.cluster.kill(leader)
        self.addCleanup(self.cluster.run, "start", leader)
        self.assert_passes(6)
        self.append_pair()
        self.audit("extend")
        self.assert_passes(8)

    @long_tier
    def test_a_full_restore_passes_and_an_earlier_point_fails(self):
        def restore(name, *flags):
            directory = self.cluster.work / name
            self.addCleanup(stop_processes_in, directory)
            raftctl("snapshot", "restore", backup, directory, "--nodes", 1, "--yes", *flags)
            return json.loads(raftctl("start", "-o", "json", cwd=directory).stdout)["http"][0]

        backup = self.cluster.work / "backup.tar"
        self.cluster.run("snapshot", "save", backup)
        self.assert_passes(6, url=restore("full"))

        url = restore("earlier", "--to", self.log.get(5, topic=self.topic).lsn)
        self.assert_fails("positions 5 to 6 are missing", url=url)

        # Appending the lost record again does not hide the rollback.
        with raftd.Log(url, timeout=TIMEOUT) as log:
            log.append("bob 30", topic=self.topic)
        self.assert_fails("positions 5 to 6 differ", url=url)


if __name__ == "__main__":
    main()
