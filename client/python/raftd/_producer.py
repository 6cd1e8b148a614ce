"""The idempotent producer that makes appends exactly-once.

A named producer opens its name once, and appends only in an epoch that a successful opening has returned to it. Its ID,
epoch and sequence number therefore identify one batch forever, whose outcome follows from what the cluster states.

A batch with an append ID takes its turn in a lane, but uses no number, because its ID makes it safe to send again."""

import binascii
import contextlib
import json
import threading
from collections.abc import Mapping

from ._arguments import to_bytes
from ._atomic import has_own_topic
from ._batch import NOT_EXECUTED
from ._deadline import Clock, Deadline
from ._http import PAUSE_MIN_S, encode_query
from ._responses import is_temporary, refusal_from
from ._threads import is_held
from ._topics import topic_query
from ._types import Committed, NewRecord, Record, Refused, Unknown

_CLOSE_S = 1  # the time that close() waits for the cluster
PLAIN_TYPES = frozenset((bytes, str))
_RECORD_TYPES = Record, NewRecord


def _to_base64(data):
    return binascii.b2a_base64(to_bytes(data), newline=False).decode()


def _encode_header(name, value):
    if not isinstance(name, str):
        raise TypeError(f"the name of a header must be a string, got {type(name).__name__}")
    return {"name_base64": _to_base64(name.encode(errors="surrogateescape")),
            **({"value": None} if value is None else {"value_base64": _to_base64(value)})}


def _encode_line(record, has_topics):
    """Returns a Record or a NewRecord as a line of the format `jsonl`."""
    data = _to_base64(record.data)
    if record.is_tombstone and (data or (record.key is None and not isinstance(record, Record))):
        raise ValueError("a tombstone must have a key and no data")

    # Base64 needs no escapes, and json.dumps() of the entire line would take several times as long.
    line = '{"tombstone":true' if record.is_tombstone else f'{{"data_base64":"{data}"'
    if has_topics and has_own_topic(record):
        line += f',"topic":{json.dumps(topic_query(record.topic)["topic"])}'
    if record.key is not None:
        line += f',"key_base64":"{_to_base64(record.key)}"'
    if record.headers:
        pairs = record.headers.items() if isinstance(record.headers, Mapping) else record.headers
        line += f',"headers":{json.dumps([_encode_header(*pair) for pair in pairs], separators=(",", ":"))}'
    return f"{line}}}\n".encode()


def encode_records(records, has_topics=False):
    """Returns the format and the body of an append. With `has_topics`, each line names the topic of its NewRecord."""
    # Creating a NewRecord would take most of the time.
    if not has_topics and PLAIN_TYPES.issuperset(map(type, records)):
        parts = [record if type(record) is bytes else record.encode() for record in records]
        return "length", b"".join([len(data).to_bytes(4, "big") + data for data in parts])

    records = [record if isinstance(record, _RECORD_TYPES) else NewRecord(record) for record in records]
    if any(record.headers is None and isinstance(record, Record) for record in records):
        raise ValueError("cannot append a Record whose headers were omitted when it was read")

    if has_topics or any(record.key is not None or record.headers or record.is_tombstone for record in records):
        return "jsonl", b"".join([_encode_line(record, has_topics) for record in records])
    return "length", b"".join(len(data).to_bytes(4, "big") + data for data in (to_bytes(r.data) for r in records))


def _committed(document, is_repeated=False):
    """Converts the response to an append, or to a query for the outcome of a batch."""
    lsn, position, count = document.get("first_lsn"), document.get("first_position"), document.get("count") or 0
    return Committed(lsn, lsn + count - 1 if lsn else None, count, position, position + count - 1 if position else None,
                     is_repeated)


def select_records(batch, offset, count):
    """Returns the part of the Committed `batch` that has `count` records and starts after `offset` records."""
    if count == batch.count:
        return batch
    lsn, position = batch.first_lsn, batch.first_position
    return Committed(lsn and lsn + offset, lsn and lsn + offset + count - 1, count,
                     position and position + offset, position and position + offset + count - 1)


def _append_query(state, sequence, body, options):
    if "id" in options:
        return {"format": body[0], **options}
    return {"format": body[0], "producer": state["id"], "key": state["key"], "epoch": state["epoch"],
            "sequence": sequence, **options}


def _is_key_invalid(refusal):
    """Returns True if the gateway rejects a producer's key, as it does once its signing secret has changed."""
    return refusal.code == "denied" and refusal.details.get("parameter") == "key"


def decide_outcome(epoch, sequence, producer):
    """Returns the outcome of the batch that was sent with `epoch` and `sequence`. `producer` is what the cluster states
    about the producer, or None if that no longer exists (docs/reference/protocol.md#outcomes)."""
    if producer is None:
        return "forgotten"
    if producer["epoch"] == epoch:
        return "committed" if sequence <= producer["last_sequence"] else "pending"
    if sequence > producer["last_sequence"]:
        return "aborted"
    if "epoch_end" in producer:
        return "committed" if sequence <= producer["epoch_end"] else "aborted"
    return "forgotten"


@contextlib.contextmanager
def keep_unknown(unknown):
    """Raises `unknown` in place of a refusal of resolve() itself, which would claim that the append has failed."""
    try:
        yield
    except Refused as refusal:
        if refusal.code == "aborted":
            raise
        raise unknown from refusal


def close_producers(producers):
    """Waits for the requests in progress, and then frees the slots of anonymous producers in the cluster."""
    # A signal handler must not wait for the call that it has interrupted, or for a worker that waits for that call.
    if any(is_held(producer.lock) for producer in producers):
        return
    for producer in producers:
        with producer.lock:
            pass

    deadline = Deadline(_CLOSE_S)
    for producer in producers:
        with producer.lock:
            producer.close(deadline)


class Producer:
    """Numbers the batches of one lane. Callers hold `lock`, except for send().

    An exception such as KeyboardInterrupt can arrive between any two statements. Therefore `is_open` is cleared before
    a batch is sent and is set last, and an interrupted call makes the next one reopen the producer."""

    def __init__(self, gateways, name, topic_ids):
        self.lock = threading.RLock()
        # Only in the first lane: an object for each call other than an append that may hold the `lock` of any lane.
        self.locking_calls = set()
        self.clock = Clock()  # for the deadlines of the calls that hold `lock` or wait for it
        self.gateways = gateways
        self._name = name
        self.topic_ids = topic_ids
        self._state = None  # the response to the last opening, with `last_sequence` kept current
        self.is_open = False  # The next sequence number is known.
        self._ended = None  # the refusal, once a named producer is fenced or has expired
        self._unresolved = None  # the last Batch, unless its outcome is known

    @property
    def is_named(self):
        return bool(self._name)

    @property
    def is_unresolved(self):
        """Whether the last batch has no outcome, and may still be committed."""
        return self._unresolved is not None

    def is_waiting_for(self, unknown):
        """Returns True if `unknown` belongs to this producer's unresolved batch. Does not require `lock`."""
        batch = self._unresolved
        own = batch and batch.unknown
        return own is not None and unknown._batch is own._batch

    def create_sibling(self):
        """Returns an anonymous producer with the same connections. Its first append opens it."""
        return Producer(self.gateways, None, self.topic_ids)

    def send(self, state, sequence, body, options, deadline):
        """Sends a `body` from encode_records(). `options` are the query parameters for its topic and condition."""
        query = _append_query(state, sequence, body, options)
        return self.gateways.call("POST", "/v1/records", query, deadline, body[1])

    def compare(self, state, sequence, body, options, deadline):
        """Sends a committed sequence number again, which only compares the bytes. Returns the status and document."""
        while True:
            status, document, _ = self.send(state, sequence, body, options, deadline)
            # A gateway that has lost an attempt takes the batch for its own, and does not check its cached topic ID.
            if status != 200 or document.get("repeated"):
                return status, document
            if deadline.get_left() <= 0:
                raise Refused("unavailable", "the input could not be compared with the committed batches", "try again")

    def encode_item(self, batch):
        """Returns `batch` as an item of POST /v1/appends, with the number that begin() will give it."""
        query = _append_query(self._state, self._state["last_sequence"] + 1, batch.body, batch.options)
        return f"{len(batch.body[1])} {encode_query(query)}\n".encode() + batch.body[1]

    def begin(self, batch):
        """Gives `batch` the next sequence number. The producer must be open."""
        if batch.has_id:
            return
        batch.state, batch.sequence, batch.unknown = self._state, self._state["last_sequence"] + 1, None
        self.is_open = False
        self._unresolved = batch

    def commit(self, batch, document):
        """Returns the Committed for the successful response to `batch`."""
        if not batch.has_id:
            self._state, self._unresolved, self.is_open = {**batch.state, "last_sequence": batch.sequence}, None, True
        if "topic" in batch.options:
            self.topic_ids.remember(batch.options["topic"], document["topic_id"])
        for topic in document.get("topics", ()):
            self.topic_ids.remember(topic["name"], topic["id"])
        return _committed(document, batch.has_id and "repeated" in document)

    def append(self, batch, deadline):
        """Returns the Committed for `batch`, or raises Refused or Unknown. Continues a batch that has a `response`."""
        if batch.has_id:
            return self._append_with_id(batch, deadline)

        may_replace_key = True  # Gateways with different secrets can reject every new key too.
        while True:
            if batch.response:  # Another number could store the batch twice.
                status, document, lost = self._continue_item(batch, deadline)
            else:
                if not self.is_open:
                    self.open(deadline)
                self.begin(batch)
                status, document, lost = self.send(batch.state, batch.sequence, batch.body, batch.options, deadline)
            if status == 200:
                return self.commit(batch, document)

            refusal = refusal_from(document)
            # If the topic was recreated after a lost attempt, a retry by name counts as a different batch.
            if lost and (refusal.code != "sequence_reused" or batch.is_by_name()):
                unknown = batch.unknown = Unknown(str(refusal), batch.state["id"], batch.sequence,
                                                  epoch=batch.state["epoch"] if self._name else None)
                if is_temporary(status):
                    raise unknown
                with contextlib.suppress(Refused):  # The lost attempts failed too, so the refusal stands.
                    return self.resolve(unknown, deadline)
            else:
                self._unresolved = None
                self.is_open = status != 409  # A conflict means that `_state` is out of date.

            # Reopening ends a named producer in these cases, and lets an anonymous one continue.
            if refusal.code in ("fenced", "expired"):
                self.is_open = False
            elif may_replace_key and _is_key_invalid(refusal):
                self.is_open = may_replace_key = False
            elif not batch.unpin(refusal):
                raise refusal

    def _append_with_id(self, batch, deadline):
        if self._name:  # resume() counts the records of the name, which would not include these.
            raise ValueError("an append with an ID cannot use a named producer; create the Log without producer=")

        while True:
            status, document, lost = (self._continue_item(batch, deadline) if batch.response
                                      else self.send(None, 0, batch.body, batch.options, deadline))
            if status == 200:
                return self.commit(batch, document)

            # Nothing can stop a lost attempt, unless the ID belongs to other records.
            refusal = refusal_from(document)
            if lost and refusal.code != "id_reused":
                unknown = Unknown(str(refusal), 0, 0, "resolve() cannot find out; repeat the append with the same ID")
                unknown.details = {"id": batch.options["id"]}
                raise unknown
            if not batch.unpin(refusal):
                raise refusal

    def _continue_item(self, batch, deadline):
        """Like send(), for a batch whose first attempt was an item of a shared request."""
        first, batch.response = batch.response, None
        status, document, lost = first
        if status != NOT_EXECUTED:
            pause = max(PAUSE_MIN_S, document.get("retry_after_s", 0))
            if not is_temporary(status) or deadline.get_left() <= pause:
                return first
            self.gateways.sleep(pause)
            if self.gateways.is_closed:
                return first

        try:
            status, document, lost_again = self.send(batch.state, batch.sequence, batch.body, batch.options, deadline)
        except Refused:  # This refusal, such as that of an untrusted gateway, says nothing about a lost attempt.
            if lost:
                return first
            raise
        return status, document, lost + lost_again

    def resolve(self, unknown, deadline):
        reason = None
        try:
            if unknown.is_committed is None and self.is_waiting_for(unknown):
                self._reopen(deadline)
            found = unknown.is_committed and self.gateways.get(f"/v1/producers/{unknown.details['producer']}",
                                                         {"sequence": unknown.details["sequence"]}, deadline)
        except Refused as refusal:  # This refusal says nothing about the append.
            reason = refusal

        if unknown.is_committed is False:
            raise Refused("aborted", "the append was not committed and never will be")
        if unknown.is_committed is None or reason:
            raise unknown from reason
        return select_records(_committed(found), *unknown._records) if unknown._records else _committed(found)

    def fence_unresolved(self, deadline):
        """Ensures that no batch can be committed any longer, or raises Refused."""
        if self._unresolved:
            self._reopen(deadline)

    def take_over(self, deadline):
        """Opens the producer, even if another Log has its name, and returns its state."""
        self._reopen(deadline)
        if not self.is_open:
            self._register(deadline)

        if self._state["uncertain"]:
            raise Refused("uncertain", f"the cluster no longer knows how many records {self._name} has appended: it "
                          "dropped the producer, or was restored with --to",
                          "read the log to find where to continue, and use a new producer name")
        return self._state

    def close(self, deadline):
        """Frees an anonymous producer's slot in the cluster, if a gateway responds before `deadline`."""
        state, self.is_open = self._state, False
        if state and not self._name and not self._unresolved and deadline.get_left() > 0:
            self._state = None
            with contextlib.suppress(Refused):
                self.gateways.call("DELETE", f"/v1/producers/{state['id']}",
                                   {"epoch": state["epoch"], "key": state["key"]}, deadline)

    def open(self, deadline):
        """Makes the next sequence number known. Raises Refused if a named producer is fenced or has expired."""
        self._reopen(deadline)
        if self._ended:
            raise self._ended
        if not self.is_open:
            self._register(deadline)

    def _register(self, deadline):
        """Opens the name, which fences its previous owner, or creates an anonymous producer."""
        if self._name:
            status, document, _ = self.gateways.call_with_precondition(
                "POST", "/v1/producers", {"name": self._name}, deadline, is_overwrite=False)
        else:
            status, document, _ = self.gateways.call("POST", "/v1/producers", {}, deadline)
        if status != 200:
            raise refusal_from(document)

        self.gateways.identity.check_value(document["key"])
        self._state, self._ended, self.is_open = document, None, True

    def _reopen(self, deadline):
        """Ends the current epoch, if there is one, and thereby settles the unresolved batch. Afterward the producer is
        open, unless a named one has ended or an anonymous one must be replaced."""
        self.is_open, state, unresolved = False, self._state, self._unresolved
        if self._ended or not state:
            self._unresolved = None
            return

        current, refusal = self._request_next_epoch(state, deadline)
        outcome = unresolved and decide_outcome(state["epoch"], unresolved.sequence, current)
        if outcome in ("committed", "aborted") and unresolved.unknown:
            unresolved.unknown.is_committed = outcome == "committed"

        if self._name and refusal:
            self._ended, self._unresolved = refusal, None
        elif not self._name and (refusal or outcome == "aborted"):
            # The lookup of an anonymous batch states no epoch, so no other batch may get its number.
            self._state = self._unresolved = None
        else:
            self._state, self._unresolved, self.is_open = current, None, True

    def _request_next_epoch(self, state, deadline):
        """Returns the cluster's statement for decide_outcome(), and the refusal if the producer cannot continue."""
        # With `holder`, the cluster repeats its response if a lost attempt has already begun the next epoch.
        query = {name: state[name] for name in ("id", "key", "epoch", "holder") if name in state}
        status, document, _ = self.gateways.call("POST", "/v1/producers", query, deadline)

        if status != 200:
            refusal = refusal_from(document)
            if refusal.code == "not_found":
                return None, Refused("expired", f"producer {self._name or state['id']} was closed, or was evicted "
                                     "while idle", "call resume() or take_over() to continue")
            if _is_key_invalid(refusal):
                return None, Refused("expired", f"the key of producer {self._name or state['id']} was signed with "
                                     "another secret than the gateway's", "call resume() or take_over() to continue")
            if refusal.code != "fenced":
                raise refusal
            if self._name:
                return refusal.details, refusal
            document = refusal.details  # Nobody else appends as an anonymous producer, so any new epoch will do.

        # Only this Log may append in the new epoch, and has not done so yet.
        return {**state, **document, "epoch_end": document["last_sequence"]}, None
