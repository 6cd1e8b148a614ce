"""Tests that raftctl, HTTP and Python give a location the same meaning, in the entire log and in a topic. A location
that resolved too far would make a trim delete records, or a consumer skip them."""

import json
import re
import time
import unittest
import urllib.error
import urllib.request
import warnings

from client.python import raftd
from tests.harness.cluster import Cluster, main

FUTURE = "@2200-01-01T00:00Z"


def at(ms):
    return f"@{ms // 1000}.{ms % 1000:03}"


class Locations(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.url = self.cluster.url()
        self.log = self.enterContext(raftd.Log(self.url))
        self.log.create_topic("t")

    def fill(self):
        """Appends the LSNs 1 to 6 with distinct times, and returns the times by LSN. Every second record is in t."""
        times = {}
        for lsn in range(1, 7):
            self.log.append(f"r{lsn}", topic=... if lsn % 2 else "t")
            times[lsn] = self.log.get(lsn).timestamp_ms
            while time.time() * 1000 < times[lsn] + 3:
                time.sleep(0.001)
        return times

    def http(self, method, path):
        try:
            with urllib.request.urlopen(urllib.request.Request(self.url + path, method=method)) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)["error"]["code"]

    def check(self, location, position, record, topic=None):
        """Checks the position of a cursor at `location`, and the record that a read of `location` returns."""
        flags, query = (["--topic", topic], f"topic={topic}&position") if topic else ([], "lsn")
        with self.subTest(location=location, topic=topic):
            self.cluster.run("cursor", "set", "cli", location, *flags)
            self.assertEqual(self.http("PUT", f"/v1/cursors/http?{query}={location}"), (204, ""))
            with warnings.catch_warnings(action="ignore"):
                self.log.set_cursor("python", location, topic=topic or ...)
            self.assertEqual(self.log.cursors(topic=topic or ...),
                             dict.fromkeys(("cli", "http", "python"), position))
            for name in ("cli", "http", "python"):
                self.log.delete_cursor(name, topic=topic or ...)
            self.assertEqual(self.cluster.run("get", location, *flags, check=0 if record else 6).stdout, record or "")
            found = self.http("GET", f"/v1/records/{location}" + (f"?topic={topic}" if topic else ""))
            self.assertEqual(found, (200, record) if record else (404, "not_found"))
            if record:
                self.assertEqual(self.log.get(location, topic=topic or ...).data.decode(), record)

    def trim(self, location, *flags):
        return json.loads(self.cluster.run("trim", "--before", location, "-o", "json", *flags).stdout)

    def test_empty_log(self):
        for location in ("first", "end", "-2h", FUTURE):
            self.check(location, 1, None)
            self.check(location, 1, None, "t")
            if location != FUTURE:
                self.assertEqual(self.trim(location)["first_lsn"], 1)
        self.assertIn("in the future", self.cluster.run("trim", "--before", FUTURE, check=2).stderr)

    def test_each_form_before_and_after_trims(self):
        times = self.fill()
        for location, lsn, record, position, in_topic in (
                ("first", 1, "r1", 1, "r2"), ("-2h", 1, "r1", 1, "r2"), ("end", 7, "r6", 4, "r6"),
                (at(times[4]), 4, "r4", 2, "r4"), (at(times[4] + 1), 5, "r5", 3, "r6"), (FUTURE, 7, None, 4, None)):
            self.check(location, lsn, record)
            self.check(location, position, in_topic, "t")
        self.assertEqual(self.trim(at(times[3]), "--yes")["first_lsn"], 3)
        for location in ("first", "-2h"):
            self.check(location, 3, "r3")
            self.check(location, 2, "r4", "t")
        self.assertEqual(self.trim("end", "--yes")["first_lsn"], 7)
        for location in ("first", "end", "-2h"):
            self.check(location, 7, None)
            self.check(location, 4, None, "t")

    def test_hint_repeats_the_trim_that_was_shown(self):
        self.fill()
        for flag in (["--before", "end"], ["--before=end"]):
            hint = self.cluster.run("trim", *flag, check=2).stderr.split("hint: ")[1]
            self.assertRegex(hint, r" --before[ =]7 .*--yes\n")

    def test_dry_run_and_confirmation_show_the_lsn_and_change_nothing(self):
        times = self.fill()
        for location, lsn in (("first", 1), ("-2h", 1), (at(times[5]), 5), ("end", 7), (at(times[6] + 1), 7)):
            self.assertEqual(self.trim(location, "--dry-run")["before_lsn"], lsn)
            done = self.cluster.run("trim", "--before", location, "--dry-run")
            shown = "" if location in ("first", "end") else r" \(\d{4}-\S+Z\)"
            self.assertRegex(done.stderr, f"{re.escape(location)}{shown} is LSN {lsn}\n")
        self.assertIn("@86400 (1970-01-02T00:00:00.000Z) is LSN 1\n",
                      self.cluster.run("trim", "--before", "@86400", "--dry-run").stderr)
        self.assertIn("LSN 1 to 4", self.cluster.run("trim", "--before", at(times[5]), check=2).stderr)
        done = self.cluster.run("cursor", "set", "c", "end", "--topic", "t", "--dry-run", "-o", "json")
        self.assertEqual(json.loads(done.stdout)["position"], 4)
        done = self.cluster.run("cursor", "set", "c", "end", "--topic", "t", "--dry-run")
        self.assertIn("end is position 4\n", done.stderr)
        self.assertEqual((self.log.get("first").lsn, self.log.cursors(topic="t")), (1, {}))

    def test_a_cursor_at_a_trimmed_time_causes_a_warning(self):
        times = self.fill()
        self.trim(3, "--yes")
        for topic, first in ((None, "LSN 3"), ("t", "position 2")):
            flags = ["--topic", topic] if topic else []
            with self.assertWarnsRegex(RuntimeWarning, f"before {first} were trimmed"):
                self.log.set_cursor("c", "-2h", topic=topic or ...)
            self.assertIn(f"before {first} were trimmed", self.cluster.run("cursor", "set", "c", "-2h", *flags).stderr)
            for location in ("first", at(times[5])):
                self.assertNotIn("warning", self.cluster.run("cursor", "set", "c", location, *flags).stderr)

    def test_python_tail_ends_at_a_location(self):
        times = self.fill()
        for follow in (False, True):
            self.assertEqual([record.lsn for record in self.log.tail(2, follow, to=at(times[4]))], [2, 3, 4])
            self.assertEqual([record.lsn for record in self.log.tail(1, follow, to=at(times[4]), topic="t")], [2, 4])
            self.assertEqual(list(self.log.tail(1, follow, to="-2h")), [])
        for to in ("end", FUTURE):
            self.assertEqual(len(list(self.log.tail(to=to))), 6)
        self.assertRaises(ValueError, self.log.tail, follow=True, to="end")
        self.assertRaises(ValueError, self.log.tail, to="first")

    def test_python_accepts_the_keyword_lsn_only_for_the_entire_log(self):
        self.fill()
        self.log.set_cursor("c", lsn=2)
        self.assertEqual((self.log.cursor("c"), self.log.get(lsn=2).data), (2, b"r2"))
        self.assertRaises(ValueError, self.log.set_cursor, "c", lsn=2, topic="t")
        self.assertRaises(ValueError, self.log.get, lsn=2, topic="t")
        self.assertRaises(TypeError, self.log.get, 2, lsn=2)
        self.assertRaises(TypeError, self.log.set_cursor, "c")

    def test_http_location_refers_to_the_current_topic(self):
        self.fill()
        self.cluster.run("topic", "delete", "t", "--yes")  # The gateway still has the old ID in its cache.
        self.cluster.run("append", "--topic", "t", "new")
        self.assertEqual(self.http("PUT", "/v1/cursors/c?topic=t&position=end"), (204, ""))
        self.assertEqual(self.log.cursor("c", topic="t"), 2)

    def test_invalid_locations_change_nothing(self):
        self.fill()
        for location in ("0", "last", "-2", "@x", "2026-11-20"):
            for command in (("cursor", "set", "c"), ("get",), ("trim", "--yes", "--before")):
                self.assertIn("is not a valid location", self.cluster.run(*command, location, check=2).stderr)
            self.assertEqual(self.http("PUT", f"/v1/cursors/c?lsn={location}"), (400, "bad_input"))
            self.assertEqual(self.http("GET", f"/v1/records/{location}"), (400, "bad_input"))
            self.assertRaises(raftd.Refused, self.log.set_cursor, "c", location)
        for location in ("first", "end", "-2h"):
            done = self.cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", location, stdin="state",
                                    check=2)
            self.assertIn("only the application knows", done.stderr)
        self.assertEqual((self.log.get("first").lsn, self.log.cursors(), self.log.checkpoints()), (1, {}, []))


if __name__ == "__main__":
    main()
