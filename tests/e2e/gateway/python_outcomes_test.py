"""Tests what the Python client reports after a lost attempt, with the cases that the C++ client also passes."""

import contextlib
import json
import pathlib
import types
import unittest.mock

from client.python import raftd
from tests.harness.cluster import TIMEOUT, main

CASES = pathlib.Path(__file__).parents[2] / "support" / "lost_attempts.txt"
PRODUCER_CASES = CASES.with_name("producer_outcomes.txt")
TOPIC = raftd.Topic("t", 1, 2)
CHANGES = {
    "set_cursor": lambda log: log.set_cursor("c", 1),
    "advance_cursor": lambda log: log.set_cursor("c", 1, advance=True),
    "swap_cursor": lambda log: log.set_cursor("c", 2, advance=True, expect_lsn=1),
    "delete_cursor": lambda log: log.delete_cursor("c"),
    "set_retention": lambda log: log.set_retention(records=1),
    "create_topic": lambda log: log.create_topic("t"),
    "delete_topic": lambda log: log.delete_topic(TOPIC),
    "delete_checkpoint": lambda log: log.delete_checkpoint(1, name="a"),
    "trim": lambda log: log.trim(1),
    "trim_topic": lambda log: log.trim(1, topic=TOPIC),
}
STATUSES = {"precondition": 412, "superseded": 412, "not_found": 404, "no_topic": 409, "conflict": 409, "denied": 403,
            "unavailable": 503}
# This document satisfies every lookup and every change.
SUCCESS = {"name": "t", "id": 1, "next_position": 2, "bytes": 0, "first_lsn": 1, "last_lsn": 1, "held_by": None,
           "rules": [], "erasable_before_lsn": None, "checkpoints": [{"id": 7, "upto": 1, "complete": False}]}


class ScriptedGateway:
    """Responds to the changes of `log` with `answers`. Then it closes the Log, which ends a call like a timeout."""

    def __init__(self, log, answers):
        self.log, self.answers, self.paths = log, answers, []

    @contextlib.contextmanager
    def request(self, method, path, *_):
        answer = "success" if method == "GET" else self.answers.pop(0)
        self.paths.append(path)
        if not self.answers:
            self.log.close()
        if answer == "lost":
            raise raftd._http._NoResponse(TimeoutError(), "gateway", was_sent=True)
        error = {"code": answer, "message": answer, "precondition": STATUSES.get(answer) == 412 and "12345678-1.1"}
        body = json.dumps({"schema": 1, **(SUCCESS if answer == "success" else {"error": error})}).encode()
        yield types.SimpleNamespace(status=STATUSES.get(answer, 200), headers={}, read=lambda: body)


class Outcomes(unittest.TestCase):
    def run_change(self, change, answers):
        """Returns the outcome of `change`, and the paths of its requests."""
        log = raftd.Log("http://127.0.0.1:1", timeout=TIMEOUT)
        gateway = ScriptedGateway(log, answers)
        with unittest.mock.patch.multiple(raftd._http.Gateways, request=gateway.request, sleep=lambda *_: None):
            try:
                CHANGES[change](log)
            except raftd.Error as error:
                self.assertEqual(isinstance(error, raftd.Refused), error.code != "unknown_outcome")
                return error.code.removesuffix("_outcome"), gateway.paths
        return "success", gateway.paths

    def test_lost_attempts_have_the_shared_outcomes(self):
        for line in CASES.read_text().splitlines():
            if line and not line.startswith("#"):
                change, *answers, _, expected = line.split()
                with self.subTest(line):
                    self.assertEqual((self.run_change(change, answers)[0], answers), (expected, []))

        # Every attempt names the upload that the first lookup has found.
        _, paths = self.run_change("delete_checkpoint", ["lost", "success"])
        self.assertEqual(paths, ["/v1/checkpoints?name=a"] + ["/v1/checkpoints/1?name=a&id=7&incomplete=true"] * 2)

    def test_batches_of_named_producers_have_the_shared_outcomes(self):
        lines = [line for line in PRODUCER_CASES.read_text().splitlines() if line and not line.startswith("#")]
        self.assertTrue(lines)
        for line in lines:
            epoch, sequence, *stated, expected = line.split()
            fields = zip(("epoch", "last_sequence", "epoch_end"), stated, strict=True)
            producer = {name: int(value) for name, value in fields if value != "-"} or None
            with self.subTest(line):
                self.assertEqual(raftd._producer.decide_outcome(int(epoch), int(sequence), producer), expected)


if __name__ == "__main__":
    main()
