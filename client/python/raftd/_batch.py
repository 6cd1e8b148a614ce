"""What a producer sends under one sequence number, and the topic IDs that are added to it.

A batch states the IDs that the Log has seen for its topics. The retry of a committed batch can then not recreate a
topic that was deleted meanwhile. _producer.py numbers and sends the batches."""

from typing import Any

from ._atomic import TopicUse, encode_conditions
from ._responses import Document
from ._topics import TopicIds
from ._types import Refused, Unknown

NOT_EXECUTED = 0  # the status of an item whose shared request was refused as a whole


class Batch:
    """The records of one topic or of none. `body` is from encode_records(), and `options` are the query parameters."""

    # Set each time that the batch gets a number:
    state: Document | None = None  # the producer's state at that time
    sequence = 0
    unknown: Unknown | None = None  # what the callers were given, if the outcome is unknown

    # The status, the document and the number of lost attempts of a shared request, until the producer has seen them.
    response: tuple[int, Document, int] | None = None

    def __init__(self, body: tuple[str, bytes], options: dict[str, Any], topic_ids: TopicIds) -> None:
        self.body, self._given_options = body, options
        self.options: dict[str, Any] = topic_ids.pin(options)

    @property
    def has_id(self) -> bool:
        """Whether the batch has an append ID in place of a number."""
        return "id" in self.options

    def is_by_name(self) -> bool:
        """Returns True if the request writes to a topic whose ID it does not state."""
        return "topic" in self.options and "topic_id" not in self.options

    def unpin(self, refusal: Refused) -> bool:
        """Removes the added ID that has caused `refusal`. Returns True if the batch may now be sent to a new topic."""
        given = self._given_options
        if refusal.code != "no_topic" or self.options == given or given.get("expect_position", 1) > 1:
            return False
        self.options = given
        return True


class AtomicBatch(Batch):
    """The `lines` of records that involve the several topics in `uses`."""

    def __init__(self, lines: bytes, uses: dict[str | None, TopicUse], options: dict[str, Any],
                 topic_ids: TopicIds) -> None:
        self._lines, self._uses, self.options = lines, uses, options
        self._pins = topic_ids.find([name for name, use in uses.items() if not use.id])
        self.body = "jsonl", lines + encode_conditions(uses, self._pins)

    def is_by_name(self) -> bool:
        return any(name and use.is_written and not use.id and name not in self._pins
                   for name, use in self._uses.items())

    def unpin(self, refusal: Refused) -> bool:
        # The other pins must stay, or their conditions could match topics that were recreated too.
        name = refusal.details.get("topic")
        if refusal.code != "no_topic" or name not in self._pins or (self._uses[name].position or 1) > 1:
            return False
        del self._pins[name]
        self.body = "jsonl", self._lines + encode_conditions(self._uses, self._pins)
        return True
