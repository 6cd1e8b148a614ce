"""The results and exceptions of the public API."""

import copyreg
import dataclasses
from collections.abc import Mapping, Sequence
from types import EllipsisType
from typing import Any

Data = bytes | bytearray | memoryview | str
Headers = Mapping[str, Data | None] | Sequence[tuple[str, Data | None]]


@dataclasses.dataclass(frozen=True)
class NewRecord:
    """A record to append that has a key, headers or its own topic. Text is encoded as UTF-8.

    Attributes:
        data: The payload, which must be empty in a tombstone.
        key: The key by which a topic is compacted, or None.
        headers: A mapping, or pairs of name and value if names repeat. A value may be None.
        is_tombstone: Whether the record marks its key as deleted.
        topic: The record's topic, or `...` for the topic of the append, if that has one. None raises TypeError, because
            Log.topic() returns it for a missing topic.
    """

    data: Data = b""
    key: Data | None = None
    headers: Headers = ()
    is_tombstone: bool = False
    topic: "str | Topic | EllipsisType" = ...

    def __post_init__(self) -> None:
        if self.topic is None:
            raise TypeError("topic is None, so it may not exist; for the append's topic, omit `topic` or pass `...`")


@dataclasses.dataclass(frozen=True)
class Record:
    """A record read from the log: its log sequence number (LSN), append time and payload.

    A record of a topic also has the topic's name and a position in the topic. A deleted topic's name is None.
    NewRecord describes the other attributes. In the name of a header, a byte that is not UTF-8 is a surrogate.
    `headers` is None if they exceed 64 KiB.

    `is_continued` is True if the next record of the read may belong to the same append, so that a state that is saved
    now could have half of that append. It depends on the read, so comparisons ignore it.
    """

    lsn: int
    timestamp_ms: int  # since the Unix epoch, by the cluster's clock
    data: bytes
    topic: str | None = None
    position: int | None = None
    key: bytes | None = None
    headers: tuple[tuple[str, bytes | None], ...] | None = ()
    is_tombstone: bool = False
    is_continued: bool = dataclasses.field(default=False, compare=False, repr=False)


@dataclasses.dataclass(frozen=True)
class Committed:
    """The records are on the disks of a majority.

    The LSNs and positions are None if the cluster no longer remembers them. Only an append to one topic has positions.
    `is_repeated` is True if an earlier call or attempt with the same `id` has appended them. Comparisons ignore it.
    """

    first_lsn: int | None
    last_lsn: int | None
    count: int
    first_position: int | None = None
    last_position: int | None = None
    is_repeated: bool = dataclasses.field(default=False, compare=False, repr=False)


@dataclasses.dataclass(frozen=True)
class RetentionRule:
    """States the policy of the topics that match a pattern, in place of the default.

    Attributes:
        pattern: A topic's name, which also covers its partitions, or a prefix followed by `*`.
        age_ms: How long the rule keeps a record in milliseconds, or None for forever.
        topics: The number of topics to which the rule applies, or None in the rule of a Topic.
        data_bytes: The approximate size of their available records, or None in the rule of a Topic.
        compact: Whether the rule keeps only the newest record of each key.
        tombstone_age_ms: How long a tombstone stays in milliseconds, 2**53 - 1 for forever, or None without `compact`.
        bytes: The limit on the size of each partition, or None.
    """

    pattern: str
    age_ms: int | None
    topics: int | None = None
    data_bytes: int | None = None
    compact: bool = False
    tombstone_age_ms: int | None = None
    bytes: int | None = None


@dataclasses.dataclass(frozen=True)
class TopicPolicy:
    """The policy that is in force for a topic.

    Attributes:
        age_ms: How long a record is kept in milliseconds, or None for forever or with `follows_default`.
        compact: Whether only the newest record of each key is kept.
        tombstone_age_ms: How long a tombstone stays in milliseconds, 2**53 - 1 for forever, or None without `compact`.
        compaction_lag_ms: The age in milliseconds below which a record is not compacted, or None.
        bytes: The limit on the size of each partition, or None.
        follows_default: Whether the topic has no age of its own, so that the default also applies.
        source: What decides the policy: "exact_rule", "settings" for a Kafka client's settings, or "prefix_rule".
    """

    age_ms: int | None
    compact: bool
    tombstone_age_ms: int | None
    compaction_lag_ms: int | None
    bytes: int | None
    follows_default: bool
    source: str


@dataclasses.dataclass(frozen=True)
class Retention:
    """The default retention policy, the extent of the log and the rules.

    Attributes:
        bytes: The limit on the size of the log, or None.
        age_ms: The limit on the age of records in milliseconds, or None.
        records: The limit on the number of records, or None.
        first_lsn: The oldest available LSN of the entire log.
        last_lsn: The newest LSN.
        data_bytes: The approximate size of the records from `first_lsn` on.
        rules: The rules in order of pattern.
        is_expiry_paused: Whether the cluster was restored from a backup, and its rules delete nothing yet.
        gapless_lsn: The LSN from which the log has no gaps.
    """

    bytes: int | None
    age_ms: int | None
    records: int | None
    first_lsn: int
    last_lsn: int
    data_bytes: int
    rules: tuple[RetentionRule, ...]
    is_expiry_paused: bool
    gapless_lsn: int


@dataclasses.dataclass(frozen=True)
class Remnant:
    """What remains despite an erasure, such as the deleted keys in a topic's tombstones.

    Attributes:
        kind: "tombstones_kept", "tombstone_age", "compaction_off", "not_compacted", "backups" or a value of a later
            version.
        topic: The topic's name, or "" for "backups".
        message: What remains, for people.
        hint: How to remove it, for people.
    """

    kind: str
    topic: str
    message: str
    hint: str


@dataclasses.dataclass(frozen=True)
class Erased:
    """The result of an erasure.

    Attributes:
        remnants: What topics and backups keep. Empty unless the call has waited.
    """

    remnants: tuple[Remnant, ...] = ()


@dataclasses.dataclass(frozen=True)
class Trimmed:
    """The result of a trim.

    Attributes:
        first_lsn: The oldest available LSN of the entire log.
        erasable_before: If not None, some of the records stay on disk until the log is trimmed before this LSN.
        rules: After a trim of the entire log, the rules that still keep their topics.
    """

    first_lsn: int
    erasable_before: int | None
    rules: tuple[RetentionRule, ...]


@dataclasses.dataclass(frozen=True)
class Topic:
    """Describes a topic. As the `topic` argument of a method, a Topic never selects a newer topic with the same name.

    Attributes:
        name: The topic's name.
        id: A number that is never reused, even if the topic is deleted and its name is reused.
        next_position: The position that the topic's next record would have received when this object was created.
        rule: The retention rule that applies to the topic, or None if no rule matches.
        bytes: The approximate size of the available records.
        last_write_ms: The time of the last append in milliseconds since the Unix epoch, or None if it is unknown.
        first_position: The oldest available position, or `next_position` if there is none. Only describe_topic() sets
            this attribute.
        policy: What the cluster keeps of the topic, or None if only the default applies.
        has_gaps: Whether the topic is or was compacted, so that some positions may have no record.
        is_partition: Whether the Topic stands for `NAME@0`, because it was looked up in that form, or was listed and
            has further partitions.

    Comparisons use only `name`, `id` and `next_position`.
    """

    name: str
    id: int
    next_position: int
    rule: RetentionRule | None = dataclasses.field(default=None, compare=False)
    bytes: int = dataclasses.field(default=0, compare=False)
    last_write_ms: int | None = dataclasses.field(default=None, compare=False)
    first_position: int | None = dataclasses.field(default=None, compare=False)
    policy: TopicPolicy | None = dataclasses.field(default=None, compare=False)
    has_gaps: bool = dataclasses.field(default=False, compare=False)
    is_partition: bool = dataclasses.field(default=False, compare=False)


@dataclasses.dataclass(frozen=True)
class Cursor:
    """A consumer's position, which is stored in the cluster.

    Attributes:
        name: The cursor's name.
        lsn: The LSN of the next record to process, or None if the cursor belongs to a topic.
        has_hold: Whether the cursor keeps its unprocessed records from being trimmed.
        lag_records: The number of records at or after the cursor. For a pattern, this is an upper bound.
        lag_seconds: The age of the oldest unprocessed record, 0 if there is none, or None if the age is unknown.
        is_trimmed: Whether unread records were trimmed or deleted.
        topic: The name of the cursor's topic, or its pattern, or None if the cursor belongs to the entire log.
        position: The position of the next record to process, or None unless the cursor belongs to a topic.
        accepted_loss: For the cursor of a pattern, the number with which its consumer has accepted earlier losses.
        as_of: For the cursor of a pattern, the value with which a read detects deletions that have overtaken it.
    """

    name: str
    lsn: int | None
    has_hold: bool
    lag_records: int
    lag_seconds: float | None
    is_trimmed: bool
    topic: str | None = None
    position: int | None = None
    accepted_loss: int | None = None
    as_of: int | None = dataclasses.field(default=None, compare=False)


@dataclasses.dataclass(frozen=True)
class Checkpoint:
    """Describes a copy of an application's state that is stored in the cluster.

    Attributes:
        upto: The LSN of the last record that the state includes.
        size: The size of the data in bytes.
        sha256: The SHA-256 hash of the data, in hexadecimal.
        is_complete: Whether the upload has finished.
        time_ms: The time of the upload in milliseconds since the Unix epoch.
        name: The name of the series of checkpoints, which is empty if the series predates feature level 6.
    """

    upto: int
    size: int
    sha256: str
    is_complete: bool
    time_ms: int
    name: str = ""


@dataclasses.dataclass(frozen=True)
class CheckpointData:
    """An application's state after the record with the LSN `upto` was applied."""

    upto: int
    data: bytes


class Error(Exception):
    """Base class for the errors that this module reports.

    Attributes:
        code: A stable name for the error (docs/reference/http.md).
        details: The other fields of the error response, such as `next_lsn`.
    """

    def __init__(self, code: str, message: str, hint: str | None = None, details: dict[str, Any] | None = None):
        super().__init__(message + (f" ({hint})" if hint else ""))
        self.code = code
        self.details = details or {}

    def __reduce__(self):
        return copyreg.__newobj__, (type(self),), {**self.__dict__, "args": self.args}


class Refused(Error):
    """The request had no effect and never will."""


class ReadTimeout(Refused, TimeoutError):
    """A read did not receive a record that exists. Programs catch this as one of its base classes."""


class Unknown(Error):
    """The append may have been committed, or may be committed later. Log.resolve() finds out.

    `details` identifies the batch by its `producer` and `sequence`, and for a named producer also by its `epoch`.
    If it has an `id` instead, repeat the append, because resolve() cannot find out."""

    def __init__(self, why: str, producer: int, sequence: int, hint: str = "call Log.resolve()",
                 epoch: int | None = None):
        super().__init__("unknown_outcome", f"the outcome of the append is unknown: {why}", hint,
                         {"producer": producer, "sequence": sequence} | ({"epoch": epoch} if epoch else {}))
        self._batch: dict[str, bool] = {}  # shared by the copies for all appends that were combined into the batch
        self._records: tuple[int, int] | None = None  # the offset and the number of this append's records in the batch

    @property
    def is_committed(self) -> bool | None:
        """Whether the append was committed, or None until that is known."""
        return self._batch.get("is_committed")

    @is_committed.setter
    def is_committed(self, value: bool) -> None:
        self._batch["is_committed"] = value
