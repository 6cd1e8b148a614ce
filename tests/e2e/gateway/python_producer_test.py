"""Tests that a Python Log is told `committed` only for its own batch, and never takes its name back from a newer Log
(P3). tests/e2e/faults/shared_name_test.py has random trials of the same rules."""

import json
import unittest.mock
import urllib.request

from client.python import raftd
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import TIMEOUT, main
from tests.harness.lossy_proxy import LossyProxy
from tests.harness.tiers import long_tier


class Producers(OneMember):
    def setUp(self):
        super().setUp()
        self.lossy = self.enterContext(LossyProxy(self.url))

    def start_older(self, name):
        """Returns a Log behind the proxy that has appended one record."""
        log = self.log(self.lossy.url, producer=name, timeout=TIMEOUT)
        log.append("before")
        return log

    def lose(self, loses, call, *arguments):
        """Returns the Unknown of call(), whose only attempts meet the fault `loses`."""
        call_once = raftd._http.Gateways.call
        self.lossy.loses = loses
        with (unittest.mock.patch.object(raftd._http.Gateways, "call",
                                         lambda *args: call_once(*args, is_repeatable=False)),
              self.assertRaises(raftd.Unknown) as caught):
            call(*arguments)
        self.lossy.loses = ""
        return caught.exception

    def assert_refused(self, code, call, *arguments):
        with self.assertRaises(raftd.Refused) as caught:
            call(*arguments)
        self.assertEqual(caught.exception.code, code)

    def request(self, method, path):
        request = urllib.request.Request(self.url + path, method=method)
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.loads(response.read() or "{}")

    def test_a_fenced_log_learns_who_has_stored_an_equal_record(self):
        for loses in ("request", "answer"):
            older, newer = self.start_older(loses), self.log(producer=loses)
            unknown = self.lose(loses, older.append, "tick")
            self.lose("request", older.resolve, unknown)  # This reopening would explain the next epoch.
            lsn = newer.append("tick").first_lsn

            if loses == "request":
                self.assert_refused("aborted", older.resolve, unknown)
            else:
                self.assertEqual(older.resolve(unknown).first_lsn, lsn - 1)
            self.assert_refused("fenced", older.append, "late")
            newer.append("not fenced")

    @long_tier
    def test_resolve_does_not_take_the_name_back(self):
        older, newer = self.start_older("idle"), self.log(producer="idle")
        unknown = self.lose("request", older.append, "lost")
        self.lose("request", older.resolve, unknown)
        self.assertEqual(newer.take_over(), 1)

        self.assert_refused("aborted", older.resolve, unknown)
        newer.append("not fenced")
        for self.lossy.loses in ("request", ""):
            self.assert_refused("fenced", older.append, "late")
        self.assertEqual(older.take_over(), 2)
        older.append("mine again")

    def test_an_expired_log_stays_refused_until_it_takes_over(self):
        older, newer = self.start_older("closed"), self.log(producer="closed")
        opened = self.request("POST", "/v1/producers?name=closed")
        self.request("DELETE", "/v1/producers/{id}?epoch={epoch}&key={key}".format(**opened))
        newer.append("one")

        for _ in range(2):
            self.assert_refused("expired", older.append, "late")
        newer.append("two")
        self.assertEqual(older.take_over(), 3)
        older.append("mine again")

    @long_tier
    def test_a_lost_response_to_a_reopening_does_not_fence(self):
        for name in ("alone", None):
            log = self.start_older(name)
            for loses in ("answer", "request"):
                unknown = self.lose(loses, log.append, "lost")
                self.lose("answer", log.resolve, unknown)
                log.append("after")
                self.assertEqual(unknown.is_committed, loses == "answer")

    @long_tier
    def test_the_details_identify_a_lost_batch_after_further_appends(self):
        for name in (None, "detailed"):
            log = self.start_older(name)
            details = self.lose("request", log.append, "lost").details
            log.append("something else")
            batch = "{producer}:{sequence}".format(**details) + (f"/{details['epoch']}" if name else "")
            self.assertIn("aborted", self.cluster.run("append", "--resolve", batch, check=6).stdout)


if __name__ == "__main__":
    main()
