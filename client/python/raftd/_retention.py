"""The methods of Log that decide which records the cluster keeps."""

import datetime
import time
from collections.abc import Callable
from typing import Any

from ._arguments import TopicArgument, check_location, check_number, check_text, choose_topic
from ._deadline import Deadline
from ._responses import settle
from ._topics import is_pattern, parse_rule, topic_query
from ._types import Erased, Error, Refused, Remnant, Retention, Trimmed

_ERASURE_POLL_S = 0.1


def _format_age(age):
    """Returns the parameter for an age. The gateway parses a string."""
    if not isinstance(age, datetime.timedelta | str):
        raise TypeError(f'age must be a timedelta, "forever" or a string such as "7d", got {type(age).__name__}')
    if isinstance(age, str):
        check_text("age", age)
        return age
    if age < datetime.timedelta(milliseconds=1):
        raise ValueError(f"age must be at least 1 ms, got {age}")
    return f"{age // datetime.timedelta(milliseconds=1)}ms"


def _make_erasure_error(erasure):
    """Returns the exception for an erasure that is not done."""
    obstacles = erasure["obstacles"]
    lasting = [each for each in obstacles if each["kind"] not in ("member_down", "member_blocked")]
    reasons = "; ".join(each["message"] for each in obstacles) or "it continues in the background"
    hint = (lasting or obstacles)[0]["hint"] if obstacles else None
    return Error("conflict" if lasting else "unavailable", f"the erasure is not complete: {reasons}", hint, erasure)


class RetentionMethods:
    """A base class of Log. Each change needs the admin permission and asks for no confirmation. A change raises Refused
    if it had no effect, and Error with the code `unknown_outcome` if it may have taken effect."""

    _timeout: float
    _get: Callable[..., Any]
    _get_producer: Callable[..., Any]
    _create_locator: Callable[..., Any]

    def retention(self) -> Retention:
        """Returns the default policy, the extent of the log and the rules."""
        policy, found = self._get("/v1/retention"), self._get("/v1/retention/rules")
        return Retention(policy["bytes"], policy["age_ms"], policy["records"], policy["first_lsn"], policy["last_lsn"],
                         policy["data_bytes"], tuple(map(parse_rule, found["rules"])), found["expiry_paused"],
                         policy["gapless_lsn"])

    def set_retention(self, *, bytes: int | None = None, age: datetime.timedelta | str | None = None,
                      records: int | None = None) -> None:
        """Replaces the default policy. A limit that is omitted is removed. `age` may be a string such as "7d"."""
        query = {name: value for name, value in (("bytes", bytes), ("records", records)) if value is not None}
        for name, value in query.items():
            check_number(name, value)
        self._change_retention("PUT", "/v1/retention", query if age is None else {**query, "age": _format_age(age)})

    def set_retention_rule(self, pattern: str, age: datetime.timedelta | str | None = None, *,
                           bytes: int | None = None, compact: bool = False,
                           tombstone_age: datetime.timedelta | str | None = None) -> None:
        """Creates or replaces the rule for the topics that match `pattern`. They lose the records beyond its limits.

        Args:
            pattern: A topic's name, which also covers its partitions, or a prefix followed by `*`.
            age: How long to keep a record: a timedelta, a string such as "7y", or "forever". Required without
                `bytes` or `compact`; otherwise the default is "forever".
            bytes: The limit on the size of each partition.
            compact: Whether to keep only the newest record of each key.
            tombstone_age: With `compact`, how long to keep a tombstone. The default is "forever".

        Raises:
            Refused: With the code `rule_limit` if the cluster has 1,024 other rules.
        """
        check_text("pattern", pattern)
        if age is None and (compact or bytes is not None):
            age = "forever"

        query: dict[str, int | str] = {"pattern": pattern, "age": _format_age(age)}
        if bytes is not None:
            check_number("bytes", bytes)
            query["bytes"] = bytes
        if compact:
            query["compact"] = "true"
        if tombstone_age is not None:
            if not compact:
                raise ValueError("tombstone_age requires compact=True")
            query["tombstone_age"] = _format_age(tombstone_age)

        self._change_retention("PUT", "/v1/retention/rules", query)

    def delete_retention_rule(self, pattern: str) -> None:
        """Removes the rule for `pattern`, if there is one.

        Its topics then follow their settings, another rule or the default, and lose the records that these do not keep.
        """
        check_text("pattern", pattern)
        self._change_retention("DELETE", "/v1/retention/rules", {"pattern": pattern})

    def resume_retention_rules(self) -> None:
        """Lets the rules delete records again after the cluster was restored from a backup."""
        self._change_retention("POST", "/v1/retention/resume", {})

    def trim(self, before: int | str, *, topic: TopicArgument = ...) -> Trimmed:
        """Deletes the records that precede the location `before`.

        A trim of the entire log spares the topics that have an age of their own. A trim of `topic` ignores rules and
        holds. Its records leave gaps in the entire log.

        Raises:
            Refused: With the code `beyond_end` if `before` is after the next LSN or position. If `before` is a time,
                with the code `bad_input` if it is more than a minute ahead, and with the code `conflict` if the
                members' clocks have made the timestamps around it unreliable.
            Error: With the code `held` if the hold of the cursor `details["held_by"]` has stopped the trim. Only the
                records before `details["first_lsn"]` are deleted.
        """
        return self._trim(before, choose_topic(topic))

    def _trim(self, before, topic):
        check_location("before", before)
        topic_query(topic)  # checks the argument
        if is_pattern(topic):
            raise ValueError("a trim applies to one topic, not to a pattern")

        # All attempts must trim the same records of the same topic.
        topic, number, newest = self._create_locator().locate(before, topic, warns=False)
        query = {"before": number or newest + 1, **topic_query(topic)}
        if isinstance(before, str):
            query["located_from"] = before

        try:
            found = self._change_retention("POST", "/v1/trim", query, has_precondition=topic is None)
        except Refused as refusal:
            if refusal.code == "held":  # The trim may have had an effect, which Refused would deny.
                raise Error(refusal.code, str(refusal), details=refusal.details) from None
            if "location" not in refusal.details:
                raise
            return self._trim(refusal.details["location"], topic)  # The gateway's clock is ahead of log time.

        if cursor := found["held_by"]:  # A trim that a hold has stopped is a failure, whatever the status.
            raise Error("held", f"the hold of cursor {cursor} has stopped the trim", details=found)
        return Trimmed(found["first_lsn"], found["erasable_before_lsn"], tuple(map(parse_rule, found["rules"])))

    def erase(self, *, wait: bool = False, superseded: bool = True, timeout: float | None = None) -> Erased:
        """Makes all members erase the deleted and superseded records from their disks now, not within a day.

        Args:
            wait: Whether to return only when no member has the records any longer.
            superseded: With `wait`, whether to wait for the superseded records of compacted topics too.
            timeout: With `wait`, how many seconds to wait without progress. The default is the log's timeout.

        Returns:
            With `wait`, what the topics' policies keep nevertheless, such as the deleted keys in tombstones.

        Raises:
            Error: With the code `conflict` if something keeps the records, or `unavailable` if a member has not
                finished. `details["obstacles"]` has the `kind`, `subject`, `message` and `hint` of each obstacle.
        """
        return self._await_erasure(self._start_erasure(wait, superseded, timeout), timeout)

    def _start_erasure(self, wait, superseded, timeout):
        """Returns the state of the new erasure, or None without `wait`."""
        if not wait and (not superseded or timeout is not None):
            raise ValueError("superseded and timeout require wait=True")
        if timeout is not None and not timeout > 0:
            raise ValueError(f"timeout must be positive, got {timeout}")

        query = {"ticket": "new", "superseded": "true" if superseded else "false"} if wait else {}
        erasure = self._change_retention("POST", "/v1/erase", query, has_precondition=False)
        return erasure if wait else None

    def _await_erasure(self, erasure, timeout):
        deadline = Deadline(timeout or self._timeout)
        while erasure and erasure["state"] != "done":
            is_futile = erasure["wait_ms"] is None or erasure["wait_ms"] > deadline.timeout * 1000
            if is_futile or deadline.get_left() <= 0:
                raise _make_erasure_error(erasure)

            time.sleep(_ERASURE_POLL_S)
            progress = erasure["progress"]
            erasure = self._change_retention("POST", "/v1/erase", {"ticket": erasure["ticket"]}, has_precondition=False)
            if erasure["progress"] != progress:
                deadline.restart()

        remnants = erasure.get("remnants", ()) if erasure else ()
        return Erased(tuple(Remnant(each["kind"], each["subject"], each["message"], each["hint"]) for each in remnants))

    def _change_retention(self, method, path, query, has_precondition=True):
        gateways, deadline = self._get_producer().gateways, Deadline(self._timeout)
        if not has_precondition:
            return gateways.change(method, path, query, deadline)
        return settle(method, *gateways.call_with_precondition(method, path, query, deadline, "before" not in query))
