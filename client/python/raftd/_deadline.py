"""Timeouts that measure the time without progress instead of the duration of a transfer.

A call has a Deadline, and each of its requests has an Attempt. Transferred bytes extend the Attempt, and the Deadline
by the same amount. Only the thread that makes the request changes them. _transfer.py reports the bytes."""

import math
import time

_BYTES_PER_S_MIN = 8 << 10  # A slower transfer counts as stopped, so that a trickle cannot defeat a timeout.
# The progress of a commit may be another client's, so it must not keep a lost request waiting forever. The limit is two
# copies of a full batch.
_COMMIT_BYTES_MAX = 8 << 20


class Clock:
    """A monotonic clock that omits the time during which a transfer was advancing."""

    transfer_s = 0.0

    def get_time(self):
        return time.monotonic() - self.transfer_s


class Deadline:
    """The time `end` on `clock` at which a call gives up. Calls that wait for each other's transfers share a clock."""

    def __init__(self, timeout, clock=None, ends_on_close=False):
        self.timeout, self.clock = timeout, clock or Clock()
        self.ends_on_close = ends_on_close  # Log.close() interrupts the call even if that is a change.
        self.restart()

    def restart(self):
        self.end = time.monotonic() - self.clock.transfer_s + self.timeout

    def get_left(self):
        return self.end - time.monotonic() + self.clock.transfer_s

    def move_to(self, clock):
        """Continues on `clock` with the time that is left."""
        self.end += self.clock.transfer_s - clock.transfer_s
        self.clock = clock


class Attempt:
    """Expires after `timeout` seconds without progress or with `deadline`, but lasts for at least `duration_min`.
    Whoever waits for it also gives up once is_stopped() returns True."""

    def __init__(self, timeout, deadline=None, duration_min=0.001, is_stopped=lambda: False):
        self.timeout, self.deadline = max(timeout, duration_min), deadline or Deadline(math.inf)
        self.is_stopped, self._duration_min = is_stopped, duration_min
        self._commit_bytes_left = _COMMIT_BYTES_MAX
        self.restart()

    def restart(self):
        """Starts the timeout again after a sign of life that is not progress, and so does not extend the deadline."""
        self._left_max = max(min(self.timeout, self.deadline.get_left()), self._duration_min)
        self._end = time.monotonic() + self._left_max

    def get_left(self):
        return self._end - time.monotonic()

    def extend(self, byte_count):
        """Adds the time that `byte_count` bytes take at the minimum rate, but no more than has been used. A burst, such
        as the one that fills the buffers of a paused gateway, therefore does not delay the timeout. Returns the added
        seconds."""
        seconds = min(byte_count / _BYTES_PER_S_MIN, self._left_max - self._end + time.monotonic())
        self._end += seconds
        self.deadline.clock.transfer_s += seconds
        return seconds

    def extend_for_commit(self):
        """Gives back the time that has been used, because the cluster reports that a slow commit advances."""
        self._commit_bytes_left -= self.extend(self._commit_bytes_left) * _BYTES_PER_S_MIN
