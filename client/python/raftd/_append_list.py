"""Sends the batches of several lanes in one POST /v1/appends (docs/internals/design.md#lanes).

The request is only the first attempt of each batch. A batch that needs more continues with ordinary requests, under
the same sequence number and with the count of its lost attempts."""

from collections.abc import Callable, Sequence

from ._appends import Append, BatchSender
from ._batch import NOT_EXECUTED
from ._deadline import Deadline
from ._http import Gateways
from ._responses import Document, error_document, is_lost, is_temporary
from ._types import Refused

_BODY_BYTES_MAX = 64 << 10  # the gateway's limit


def send_list(senders: Sequence[BatchSender], wake: Callable[[list[Append]], None]) -> None:
    """Makes one request for all `senders` that can share it. Those that are not done afterward need send_all()."""
    finished: list[Append] = []  # Waking an event loop is expensive, so it is done once.
    locks, sending, items, room = [], [], [], _BODY_BYTES_MAX
    try:
        # The locks make close() wait for the request. A lane that another call is using must not delay the others.
        for sender in senders:
            if sender.producer.lock.acquire(blocking=False):
                locks.append(sender.producer.lock)
                if item := sender.begin_item(room, finished.extend):
                    sending.append(sender)
                    items.append(item)
                    room -= len(item)

        if sending:
            deadline = Deadline(min(sender.get_time_left() for sender in sending))
            responses = _exchange(sending[0].producer.gateways, items, deadline)
            for sender, response in zip(sending, responses, strict=True):
                sender.end_item(response, deadline.clock.transfer_s)
    finally:
        for lock in locks:
            lock.release()
        wake(finished)


def _exchange(gateways: Gateways, items: list[bytes], deadline: Deadline) -> list[tuple[int, Document, int]]:
    """Returns the status, the document and the number of lost attempts for each item."""
    gateway = gateways.get_preferred()
    try:
        status, document, lost = gateways.call("POST", "/v1/appends", None, deadline, b"".join(items),
                                               is_repeatable=False)
        if status == 200:
            responses = [_read_result(number, result) for number, result in enumerate(document["results"], 1)]
            if len(responses) != len(items):
                raise ValueError(f"it has {len(responses)} results for {len(items)} appends")
    except Refused:
        status, document, lost = NOT_EXECUTED, {}, 0
    except Exception as error:
        status, document, lost = 502, error_document("unavailable", f"the response is invalid: {error!r}"), 1

    # A final refusal of the entire request, such as a proxy's limit on its size, need not apply to any one append.
    if status != 200:
        return [(status if is_temporary(status) else NOT_EXECUTED, document, lost)] * len(items)

    if any(response[0] >= 500 for response in responses):
        gateways.prefer_next(gateway)
    return responses


def _read_result(number: int, result: Document) -> tuple[int, Document, int]:
    status = result["status"]
    if result["item"] != number or (status == 200) == ("error" in result):
        raise ValueError(f"result {number} is malformed")
    return status, result, int(is_lost(status, result))
