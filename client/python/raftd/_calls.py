"""A call that may have to wait for other calls, and the rules for its timeout.

The timeout starts with the call. It starts again when a call that it waits for gets a final response, so that a queue
can drain over a slow link, but all of its calls end after about one timeout if the cluster is down
(design.md#timeouts)."""

import concurrent.futures
from collections.abc import Sequence
from typing import Any

from ._responses import TEMPORARY_CODES
from ._types import Error, Refused

ALONE = object()  # the key of the calls that run after all earlier calls, and before all later ones


def attempt(action, *arguments):
    """Returns the result of `action` or its exception."""
    try:
        return action(*arguments)
    except Exception as error:
        return error


def is_progress(outcome):
    """Returns True if `outcome`, which is from attempt(), is a success or a refusal that no outage explains."""
    if isinstance(outcome, Error):
        return outcome.code not in TEMPORARY_CODES
    return not isinstance(outcome, Exception)


def make_timeout_error():
    return Refused("unavailable", "timed out behind other calls, which the cluster did not complete",
                   "the gateways may be down, or the cluster may have no quorum")


class Call:
    """The state that a caller shares with the thread that makes its requests."""

    key: object = ALONE  # Calls with the same key run in order.
    other_keys: Sequence[object] = ()  # The call also keeps its order with the calls that have one of these keys.
    backlogs_reached = 0  # the number of its keys for which all earlier calls have ended
    deadline: Any = None
    waiter: Any = None  # what the caller waits for; its cancelled() is True once the caller has given up
    starts: frozenset[concurrent.futures.Future[Any]] = frozenset()  # the tails that must find their start first
    outcome: Any = None  # the result or an exception

    def wait_for_starts(self):
        if self.starts and concurrent.futures.wait(self.starts, self.deadline.get_left()).not_done:
            raise Refused("unavailable", "the cluster did not report the start of an earlier tail in time")

    def get_result(self):
        if isinstance(self.outcome, Exception):
            raise self.outcome
        return self.outcome


class Action(Call):
    """A call other than an append. function(seconds) makes its requests with the time that is left."""

    def __init__(self, function):
        self._function = function

    def run(self):
        """Returns the result of the call. Raises Refused without a request if the call has waited for too long."""
        self.wait_for_starts()
        if (left := self.deadline.get_left()) <= 0:
            raise make_timeout_error()
        return self._function(left)
