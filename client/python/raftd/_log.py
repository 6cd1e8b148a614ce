"""The blocking client."""

import base64
import copy
import inspect
import itertools
import os
import urllib.parse
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Self, TypeVar

from ._appends import NO_KEY_CONDITION, Append, encode_comparison
from ._arguments import (
    TopicArgument,
    check_number,
    check_seconds,
    check_text,
    check_topic_name,
    choose_location,
    choose_topic,
    condition_query,
)
from ._blocking_queue import BlockingCallQueue
from ._calls import make_timeout_error
from ._checkpoints import CheckpointMethods
from ._consumer import Consumer
from ._deadline import Deadline
from ._dial import Path, TlsContext, parse_url
from ._http import Gateways
from ._identity import shorten_id
from ._producer import Producer, close_producers, keep_unknown
from ._reads import ReadMethods
from ._responses import refusal_from, settle
from ._retention import RetentionMethods
from ._threads import is_held
from ._topics import (
    AnyTopic,
    Pattern,
    TopicIds,
    is_name,
    is_pattern,
    key_of,
    name_of,
    position_of,
    topic_path,
    topic_query,
)
from ._types import Committed, Cursor, Data, Headers, NewRecord, Record, Refused, Topic, Unknown

_COMPARED_BATCHES = 1024  # The cluster remembers at most this many batches of a producer.
_RESUME_HINT = "for several topics, give each NewRecord its topic, or skip as many records as take_over() returns"

_DataT = TypeVar("_DataT", bound=Data | Record | NewRecord)


def _cursor_path(name):
    return "/v1/cursors/" + urllib.parse.quote(name, safe="", errors="surrogateescape")


def _cursor_name(document):
    encoded = document.get("name_base64")
    return base64.b64decode(encoded).decode(errors="surrogateescape") if encoded else document["name"]


class Log(ReadMethods, CheckpointMethods, RetentionMethods):
    """A client for one cluster.

    Threads can share a Log, which combines the appends that are waiting into one request. A forked child gets its own
    connections and its own anonymous producer. Appending raises RuntimeError in a child whose parent has used the named
    producer, and in a signal handler that interrupted an append. An append that is interrupted, for example by
    KeyboardInterrupt, is committed before the next append or not at all.

    Concurrent appends to different topics share requests, and use up to 32 anonymous producers. A named one sends one
    request at a time. Only appends to one topic that are consecutive and have no condition are combined, up to 64 KiB.
    Appends with keys or headers are not combined with appends that have neither. Each call remains atomic and has its
    own result. Combined appends are one batch in the log, so a restore to an earlier point keeps or drops all of them.

    Args:
        *urls: One or more gateways of the cluster, which are tried in order. A gateway that hangs is left after about
            two seconds. `user:password@` in a URL is sent as Basic auth, for a proxy.
        producer: A name under which a program can resume after a crash. The Log that opened the name last owns it,
            and an older Log gets Refused with the code `fenced`, or `expired` if the cluster has dropped the producer.
            Only take_over() and resume() open the name again.
        timeout: How many seconds a call may spend without progress, including retries. The time does not count while
            the call transfers at least 8 KiB/s, or while a change waits for a slow commit that is advancing. It does
            count while the call waits for other calls, but starts again whenever the cluster completes one of those.
        headers: Extra headers for every request.
        token: An access token from `raftctl token create`.
        ca: The path of the certificate authority file that is used to verify the gateways.
        certificate: The paths of a client certificate and its key, as an alternative to a token. New connections
            use the current contents of these files and of `ca`.
        cluster: The expected cluster ID. URLs of other clusters are skipped. Without it, the Log first compares its
            URLs, and raises Refused with the code `wrong_cluster` from then on if their clusters differ.

    Every method raises TypeError or ValueError for an invalid argument before it sends a request, and Refused with the
    code `unavailable` if the cluster does not respond within `timeout`.

    A location is a record's number, `first` (the oldest available record), `end`, `@TIME` or a relative time such as
    `-2h`. A time selects the oldest available record that was appended at or after that time.

    A `topic` argument is a name or a Topic. With a topic, records are addressed by their positions in the topic instead
    of by LSN. If the topic does not exist or was deleted, a method raises Refused with the code `no_topic` unless it is
    documented to create the topic or to wait for it. `...` is the same as no argument. None is refused, because topic()
    returns it for a missing topic.

    tail(), consume() and the cursor methods also accept a pattern such as `order/*` as `topic`. A pattern selects the
    records of all existing topics whose names start with that prefix. They are in log order and are addressed by LSN.
    """

    def __init__(self, *urls: str, producer: str | None = None, timeout: float = 10,
                 headers: dict[str, str] | None = None, token: str | None = None, ca: Path | None = None,
                 certificate: tuple[Path, Path] | None = None, cluster: str | None = None) -> None:
        if not urls:
            raise ValueError("expected the URL of a gateway, like http://127.0.0.1:7301")
        for url in urls:
            check_text("a URL", url)
        for name, value in (("producer", producer), ("token", token), ("cluster", cluster)):
            if value is not None:
                check_text(name, value)
        check_seconds("timeout", timeout)

        if isinstance(certificate, str | os.PathLike):
            raise TypeError('certificate must be a pair of paths, like ("app-tls/client.pem", "app-tls/client.key")')
        if (ca is not None or certificate is not None) and any(not url.startswith("https:") for url in urls):
            raise ValueError("ca and certificate apply only to encrypted connections; use https://")

        headers = dict(headers or {})
        if token:
            if any(not url.startswith("https:") for url in urls):
                raise ValueError("refusing to send a token unencrypted; use https://")
            if any(name.lower() == "authorization" for name in headers):
                raise ValueError("a token cannot be combined with an Authorization header")
            # A token from a file ends with a newline, and may start with a byte order mark.
            headers["Authorization"] = "Bearer " + token.lstrip("\ufeff").strip()

        self._targets = [parse_url(url, headers) for url in urls]
        self._tls = TlsContext(ca, certificate)
        self._name = producer
        self._timeout = timeout
        # Values that are set once and that a forked child inherits: "producer_pid", and those of Identity.
        self._shared = {"cluster": shorten_id(cluster)} if cluster else {}
        self._state = set()  # contains "closed" after close()
        self._producers = {}  # by process ID
        self._queues = {}  # by process ID
        self._topic_ids = TopicIds()
        self._lender = None  # the Log whose idle connections this one uses

    def close(self) -> None:
        """Ends all tails and consumers and closes the connections.

        Waits for the appends that other threads have in progress. Can be called from any thread or a signal handler.
        Later calls raise ValueError, except that tail() and consume() with `follow=True` end without a record.
        """
        self._state.add("closed")
        if producer := self._producers.get(os.getpid()):
            producer.gateways.interrupt_reads()
            close_producers(self._list_producers())
            producer.gateways.close_idle()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _create_reader(self):
        """Returns a Log for the same cluster that has no producer name and can be closed separately. It borrows the
        idle connections of this Log."""
        reader = copy.copy(self)
        reader._lender = self._lender or self
        reader._name, reader._state, reader._producers, reader._queues = None, set(self._state), {}, {}
        return reader

    def _copy_with_timeout(self, timeout):
        """Returns a Log that shares everything with this one, except for its timeout."""
        other = copy.copy(self)
        other._timeout = timeout
        return other

    def _get_producer(self, allow_closed=False):
        """Returns this process's first producer, which also holds its connections."""
        if "closed" in self._state and not allow_closed:
            raise ValueError("the Log is closed")
        pid = os.getpid()
        if producer := self._producers.get(pid):
            return producer

        lender = self._lender and self._lender._get_producer(allow_closed=True).gateways
        gateways = Gateways(self._targets, self._tls, self._shared, self._state, lender)
        return self._producers.setdefault(pid, Producer(gateways, self._name, self._topic_ids))

    def _list_producers(self):
        """Returns the producers of all lanes of this process."""
        queue = self._queues.get(os.getpid())
        return queue.producers.copy() if queue else [self._get_producer(allow_closed=True)]

    def _get_queue(self, producer, create):
        """Returns this process's CallQueue, which is create(producer, timeout) at first."""
        pid = os.getpid()
        return self._queues.get(pid) or self._queues.setdefault(pid, create(producer, self._timeout))

    def _get_own_producer(self):
        """Like _get_producer(), but raises RuntimeError if this thread must not use the producer."""
        producer = self._get_producer()
        if self._name and self._shared.setdefault("producer_pid", os.getpid()) != os.getpid():
            raise RuntimeError(f"producer {self._name} belongs to the parent process; create a Log with another name")

        queue = self._queues.get(os.getpid())
        if queue.has_current_thread() if queue else is_held(producer.lock):
            raise RuntimeError("the Log was called while this thread was appending, for example by a signal handler")
        return producer

    def _with_producer(self, action, unknown=None):
        """Returns action(producer, deadline), which runs under the producer's lock. The producer is the one that has
        yet to resolve `unknown`, or else the first one."""
        first = self._get_own_producer()
        producer = next((each for each in self._list_producers() if unknown and each.is_waiting_for(unknown)), first)
        deadline = Deadline(self._timeout, producer.clock)

        first.locking_calls.add(deadline)  # An interrupt may leave it there, which only costs a check of the locks.
        try:
            with producer.lock:
                if producer.gateways.is_closed:
                    raise ValueError("the Log is closed")
                if deadline.get_left() < 0:
                    raise make_timeout_error()
                return action(producer, deadline)
        finally:
            first.locking_calls.discard(deadline)

    # Appending

    def append(self, *records: Data | Record | NewRecord | Sequence[Data | Record | NewRecord],
               expect_lsn: int | None = None, topic: TopicArgument = ..., expect_position: int | None = None,
               expect: Mapping[str, int] | Mapping[Topic, int] | Mapping[str | Topic, int]
               | Mapping[tuple[Any, Any], int] | Mapping[str | Topic | tuple[Any, Any], int] | None = None,
               key: Data | None = None, headers: Headers = (), is_tombstone: bool = False,
               expect_key_lsn: int = NO_KEY_CONDITION, id: str | None = None) -> Committed:
        """Appends records atomically and exactly once, and returns their position in the log.

        Each NewRecord can name its own topic. An append that involves several topics needs feature level 5. It can
        change the topic 63 times, have 64 conditions and take 1,000,000 bytes.

        Args:
            *records: The records, or a single list or tuple of records. Text is encoded as UTF-8. A NewRecord or a
                Record also has a key and headers. A Record that belongs to a topic requires `topic`.
            key, headers: The key and headers of a single record.
            is_tombstone: If True, appends a tombstone for `key`. `records` must be empty.
            expect_lsn: If set, the append succeeds only if the first record gets this LSN.
            topic: The topic of the records. A name that does not exist is created, unless `expect_position` is above 1.
            expect_position: If set, the append succeeds only if the first record gets this position in the topic. If
                the value is above 1, the append also fails with `no_topic` if the topic was deleted after this Log last
                appended to it, read it or returned its Topic, even if the name was reused.
            expect: Like `expect_position` for any topics: the next position of each one before the append. A topic
                that gets no record must exist, and is not locked, so two appends can pass the same condition on it.
                A pair `(topic, key)` instead maps to the key's version, as for `expect_key_lsn`.
            expect_key_lsn: If set, the append succeeds only if this is the LSN of the newest record with the key of
                `records` in their topic, or 0 and the key has no value. Appends with key conditions keep their order
                only with those that have a condition on the same key. None is refused.
            id: Makes the call safe to repeat. While the topic of the first record has a record with this ID, nothing
                is appended, and the call returns the first result. Cannot be used with a named producer.

        Raises:
            Refused: Nothing was appended. The code is `condition_failed` if a condition did not match. `details` then
                has `next_lsn`, or `topic` and `next_position`. For a key, the code is `key_changed`, with `topic`,
                `key` and `key_lsn`. The code is `id_reused` if the first append with `id` had other records.
            Unknown: The records may have been committed. Repeat a call that has an `id`, and otherwise call resolve().
        """
        append = Append(*records, expect_lsn=expect_lsn, topic=topic, expect_position=expect_position, expect=expect,
                        key=key, headers=headers, is_tombstone=is_tombstone, expect_key_lsn=expect_key_lsn, id=id)
        return self._get_queue(self._get_own_producer(), BlockingCallQueue).run(append)

    def resolve(self, unknown: Unknown) -> Committed:
        """Returns Committed if the append that raised `unknown` was committed.

        Can be called before or after further appends. For an append with an ID, this method always raises `unknown`
        again, so repeat the append with the same ID instead.

        Raises:
            Refused: The append was not committed and never will be.
            Unknown: No gateway responds, or the cluster has dropped the producer. The outcome also stays unknown if
                other processes have appended under the name, and have either opened it more than 64 times or done so
                below feature level 6. An `unknown` that reports a repeated request is always raised again; read the
                log to find out whether that append was committed.
        """
        if not isinstance(unknown, Unknown):
            raise TypeError(f"expected the Unknown that append() raised, got {type(unknown).__name__}")
        with keep_unknown(unknown):
            return self._with_producer(lambda producer, deadline: producer.resolve(unknown, deadline), unknown)

    def take_over(self) -> int:
        """Fences all other writers that use the producer's name, and returns the number of records committed under it.

        To continue an input, use resume() instead.

        Raises:
            Refused: With the code `uncertain` if the cluster no longer knows the number.
        """
        self._check_named()
        return self._with_producer(Producer.take_over)["records"]

    def _check_named(self):
        if not self._name:
            raise ValueError("this method requires a named producer; create the Log with producer=NAME")

    def resume(self, records: Iterable[_DataT], *, topic: TopicArgument = ...) -> Iterator[_DataT]:
        """Skips the records that were committed under the producer's name, and returns an iterator over the rest.

        Like take_over(), this method fences all other writers that use the name. It compares the latest batches with
        the input, so pass the records with the keys and headers that append() receives, and pass their topic. If they
        go to several topics, each must be a NewRecord that names its topic.

        Raises:
            Refused: With the code `different_input` if `records` is too short or differs from the latest committed
                batches, or `uncertain` if the cluster no longer knows how many records were committed.
        """
        def take_over(producer, deadline):
            state = producer.take_over(deadline)
            found = producer.gateways.get(f"/v1/producers/{state['id']}", {"batches": _COMPARED_BATCHES}, deadline)
            return producer, state, [batch for batch in found["batches"] if batch["sequence"] <= state["last_sequence"]]

        chosen = choose_topic(topic)
        self._check_named()
        if is_pattern(chosen):
            raise ValueError(f"resume() does not accept a pattern; {_RESUME_HINT}")

        # The cluster ignores the condition of a repeated batch. The expected position 2 only keeps the gateway from
        # recreating a deleted topic. With a topic's ID, the comparison would succeed even after the topic's deletion.
        options = condition_query(chosen, None, None if chosen is None else 2)
        topic_id = options.pop("topic_id", None)

        # The cluster remembers only the latest batches, so the records before them are skipped without a comparison.
        rest = iter(records)
        producer, state, batches = self._with_producer(take_over)
        count = sum(1 for _ in itertools.islice(rest, state["records"] - sum(batch["count"] for batch in batches)))
        for batch in batches:
            part = list(itertools.islice(rest, batch["count"]))
            count += len(part)
            if len(part) < batch["count"]:
                break

            status, document = producer.compare(state, batch["sequence"], *encode_comparison(part, chosen, options),
                                                Deadline(self._timeout))

            if status == 200 and topic_id not in (None, document.get("topic_id")):
                raise Refused("no_topic", f"topic {options['topic']} was deleted and its name was reused")
            if status == 200:
                continue
            if document["error"]["code"] not in ("sequence_reused", "too_large"):
                raise refusal_from(document)
            raise Refused("different_input", f"the input differs at record {count - len(part) + 1} from the batch that "
                          f"was committed at LSN {batch['first_lsn']}",
                          f"the topic, keys and headers must also match; {_RESUME_HINT}")

        if count < state["records"]:
            raise Refused("different_input", f"the input has {count} records, but {state['records']} were committed")
        return rest

    def status(self) -> dict[str, Any]:
        """Returns the status of the cluster and its members, with the same keys as `raftctl status -o json`.

        The gateway polls the members, so the status may not include the latest appends.
        """
        return self._get("/v1/status")

    def _get(self, path, query=None, timeout=None, **options):
        deadline = Deadline(self._timeout if timeout is None else timeout)
        return self._get_producer().gateways.get(path, query, deadline, **options)

    # Topics

    def topics(self, prefix: str = "") -> list[Topic]:
        """Returns the topics whose names start with `prefix`, sorted by name. A final `*` in `prefix` is ignored.

        A long list takes several requests, and may then omit topics that were created during the call.
        """
        if prefix != "":
            check_text("prefix", prefix)
        return self._create_locator().list_topics(prefix)

    def topic(self, name: str) -> Topic | None:
        """Returns the topic `name`, or None if there is no such topic."""
        check_topic_name(name)
        return self._create_locator().find_topic(name)

    def describe_topic(self, name: str) -> Topic:
        """Returns the topic `name` with its `first_position`, for which the gateway has to read a record."""
        check_topic_name(name)
        return self._topic_ids.parse(self._get(topic_path(name), {"first": "true"}), name)

    def create_topic(self, name: str, *, partitions: int | None = None) -> Topic:
        """Creates the topic `name` unless it exists, and returns the topic.

        With `partitions`, also creates the missing ones among that many partitions, and returns partition 0. No other
        call creates a name that ends in `:NUMBER`. Adding partitions to an existing topic requires the admin
        permission, makes Kafka producers move keys, and makes the name alone ambiguous.

        Raises:
            Refused: With the code `bad_input` if the name is invalid, `topic_limit` if there are too many topics, or
                `conflict` if the topic has more partitions.
            Error: With the code `unknown_outcome` if the topic may have been created.
        """
        check_topic_name(name)
        query = None
        if partitions is not None:
            check_number("partitions", partitions)
            query = {"partitions": partitions}
        document = self._get_producer().gateways.change("PUT", topic_path(name), query, Deadline(self._timeout))
        return self._topic_ids.parse(document, name if partitions is None else None)

    def delete_topic(self, topic: str | Topic) -> None:
        """Deletes a topic and its cursors, and ends its readers. The records leave gaps in the log.

        A topic with several partitions requires `NAME@*`, which deletes all of them, or `NAME@0`.

        The tails and consumers of patterns that have not read all of the records fail with the code `trimmed`.

        Raises:
            Refused: The topic was not deleted. The code is `no_topic` if the topic does not exist.
            Error: With the code `unknown_outcome` if the deletion may have taken effect.
        """
        if isinstance(topic, str) and topic.endswith("@*"):
            # The request has no IDs, so a retry could delete a newer topic of the same name.
            settle("DELETE", *self._get_producer().gateways.call("DELETE", topic_path(topic), None,
                                                                 Deadline(self._timeout), is_repeatable=False))
            return
        if not isinstance(topic, Topic):  # With the ID, a retry cannot delete a newer topic of the same name.
            check_topic_name(topic)
            topic = self._create_locator().find_last(topic)[0]
        self._get_producer().gateways.change(
            "DELETE", topic_path(topic_query(topic)["topic"]), {"topic_id": topic.id}, Deadline(self._timeout))

    # Consumers and their cursors

    def consume(self, cursor: str, handler: Callable[[Record], object], *, follow: bool = True,
                skip_trimmed: bool = False, topic: TopicArgument = ..., allow_gaps: bool = False,
                whole_appends: bool = False) -> None:
        """Calls `handler` for each record in order, at least once, and stores the progress in a cursor.

        The cursor moves only past records for which `handler` has returned. It is updated about every 100 ms (or every
        second on a slow link), on catching up, and when this method ends for any reason.
        After a crash, the records since the last update are delivered again. An exception from `handler` is propagated.
        If a topic has a tombstone age, a consumer that falls behind by more than that can miss deletions without an
        error.

        Args:
            cursor: The cursor's name. If the cursor does not exist, it is created at 1 if `topic` is set, or else at
                the first available record.
            handler: The function that processes a record. It must raise an exception to report a failure.
                Returning False, a generator or a Future causes a TypeError. Any other return value is ignored.
            follow: Whether to wait for new records, for a topic that does not exist yet, and through outages, until
                close() is called. If False, the consumer returns after the record that was last when it started.
            skip_trimmed: Whether to continue at the oldest available record if the next record was trimmed. The
                consumer of a pattern skips only the lost records.
            topic: If set, the consumer processes only this topic's records, and the cursor belongs to the topic. The
                cursors of patterns and of the entire log share one set of names.
            allow_gaps: Without `topic`, whether to skip the LSNs whose records were deleted from their topics.
            whole_appends: Whether the cursor is saved only at the end of an append, so that the next run repeats an
                unfinished one. Set it if `handler` collects records until one lacks `is_continued`.

        Raises:
            Refused: With the code `condition_failed` if another process moved the cursor, or `trimmed` if the next
                record was trimmed. In the latter case, `details["first_lsn"]` is the oldest available LSN, or
                `details["first_position"]` is the topic's oldest available position. At a gap, the code is also
                `trimmed`, and `details["gap_lsn"]` is the missing LSN. With the code `conflict` if
                `topic` is not set and the cursor does not exist, although a topic has a cursor with that name, or if
                the cursor belongs to another pattern.
            Error: With the code `unknown_outcome` if the final update of the cursor got no response.
            TimeoutError: `follow` is False, and the next record did not arrive within the Log's timeout. The
                exception is also a Refused with the code `unavailable`.
        """
        consumer = self._create_consumer(cursor, handler, follow, skip_trimmed, topic, allow_gaps, whole_appends)

        try:
            for record in itertools.chain.from_iterable(consumer.batches):
                result = handler(record)
                if result is not None and inspect.isawaitable(result):
                    if inspect.iscoroutine(result):
                        result.close()
                    raise TypeError("the handler is asynchronous; use AsyncLog.consume()")
                consumer.mark_processed(record, result)
        except BaseException as error:
            consumer.finish(error)
            raise
        consumer.finish(None)

    def _create_consumer(self, cursor, handler, follow, skip_trimmed, topic, allow_gaps, whole_appends):
        check_text("the cursor name", cursor)
        topic = choose_topic(topic)
        topic_query(topic)  # checks the argument
        if not callable(handler):
            raise TypeError(f"handler must be callable, got {type(handler).__name__}")
        return Consumer(self, cursor, follow, skip_trimmed, topic, allow_gaps, whole_appends)

    def cursors(self, *, topic: TopicArgument = ...) -> dict[str, int]:
        """Returns the LSN of each cursor that has no topic, or the position of each cursor of `topic`, by name.

        In the name of a cursor, a byte that is not UTF-8 is a surrogate, as with the error handler `surrogateescape`.
        """
        chosen = choose_topic(topic)
        query = topic_query(chosen)
        return {_cursor_name(cursor): cursor[key_of(chosen)] for cursor in self._list_cursors(query)
                if cursor.get("topic") == name_of(query.get("topic"))}

    def _list_cursors(self, query):
        """Returns the cursors of all pages."""
        page = self._get("/v1/cursors", query)
        cursors = page["cursors"]
        while "next_page" in page:
            page = self._get("/v1/cursors", {**query, "page": page["next_page"]})
            cursors += page["cursors"]
        return cursors

    def cursor(self, name: str, *, topic: TopicArgument = ...) -> int | None:
        """Returns the LSN or position of the consumer's next record, or None if there is no such cursor."""
        info = self.cursor_info(name, topic=topic)
        return position_of(info, choose_topic(topic)) if info else None

    def cursor_info(self, name: str, *, topic: TopicArgument = ...) -> Cursor | None:
        """Returns the position and lag of a cursor, or None if there is no such cursor."""
        check_text("the cursor name", name)
        try:
            found = self._get(_cursor_path(name), topic_query(choose_topic(topic)))
        except Refused as refusal:
            if refusal.code == "not_found":
                return None
            raise
        return Cursor(name, *map(found.get, ("lsn", "hold", "lag_records", "lag_seconds", "trimmed", "topic",
                                             "position", "accepted_loss", "as_of")))

    def set_cursor(self, name: str, at: int | str | None = None, advance: bool = False, hold: bool | None = None, *,
                   expect_lsn: int | None = None, topic: TopicArgument = ...,
                   expect_position: int | None = None, lsn: int | None = None) -> None:
        """Creates the cursor `name` or moves it to the location `at`, the next record to read.

        With `end`, or with a time that no record has reached, the consumer reads only the records appended later. A
        RuntimeWarning reports that a time reaches back to records that were trimmed.

        Args:
            advance: If True, the cursor never moves back and keeps its current hold.
            hold: If True, the cluster keeps all records from `at` on, and `first` is the LSN from which the log has no
                gaps. False releases a hold. By default, a hold moves with the cursor and keeps its limit.
            expect_lsn: If set, the change succeeds only if the cursor is at this LSN (compare-and-set). With 0, the
                change succeeds only if the cursor does not exist.
            topic: If set, the cursor belongs to this topic, and cannot have a hold. A trimmed position is accepted,
                and reading from it then fails.
            expect_position: Replaces `expect_lsn` for the cursor of a topic, but not of a pattern.
            lsn: Can replace `at` if there is no topic.

        Raises:
            Refused: The cursor was not changed. The code is `condition_failed` if the cursor was not where expected.
            Error: With the code `unknown_outcome` if the change may have taken effect.
        """
        chosen: AnyTopic = choose_topic(topic)
        at = choose_location(at, lsn, chosen)
        if advance and hold is not None:
            raise ValueError(f"advance=True leaves the hold unchanged, so it cannot be combined with hold={hold}")
        if chosen is not None and hold:
            raise ValueError("only a cursor of the entire log can have a hold; omit topic")
        if key_of(chosen) != "lsn" and expect_lsn is not None:
            raise ValueError("the cursor of a topic stores a position; pass expect_position instead of expect_lsn")

        query = condition_query(chosen, expect_lsn, expect_position) | ({"advance": "true"} if advance else {})
        if hold is not None:
            query["hold"] = "true" if hold else "false"

        # All attempts must set the same position in the same topic. Only the gateway can check a hold at `first`.
        if isinstance(at, str) and not (hold and at == "first"):
            chosen, number, newest = self._create_locator().locate(at, chosen)
            at = number or newest + 1
            if advance and isinstance(chosen, Pattern):  # The lookup must not let an advance pass a deletion.
                chosen = Pattern(chosen.name, chosen.accepted_loss)
        elif is_name(chosen):
            chosen = self._create_locator().find_last(chosen)[0]

        self._change_cursor(self._get_producer().gateways, "PUT", name,
                            {key_of(chosen): at, **query, **topic_query(chosen)})

    def delete_cursor(self, name: str, *, topic: TopicArgument = ...) -> None:
        """Deletes a cursor.

        Raises:
            Refused: The cursor was not deleted. The code is `not_found` if the cursor does not exist.
            Error: With the code `unknown_outcome` if the deletion may have taken effect.
        """
        chosen = choose_topic(topic)
        if is_name(chosen):  # With the ID, a retry cannot delete the cursor of a newer topic.
            chosen = self._create_locator().find_last(chosen)[0]
        self._change_cursor(self._get_producer().gateways, "DELETE", name, topic_query(chosen))

    def _change_cursor(self, gateways, method, name, query, deadline=None):
        check_text("the cursor name", name)
        is_overwrite = "advance" not in query or "expect_lsn" in query or "expect_position" in query
        deadline = deadline or Deadline(self._timeout)
        settle(method, *gateways.call_with_precondition(method, _cursor_path(name), query, deadline, is_overwrite))
