"""Makes one request for records, and returns what arrives.

One stream uses one connection, and ends when that fails. _reader.py then continues with another stream."""

import http.client
from collections.abc import Generator
from typing import Any

from ._deadline import Attempt, Deadline
from ._http import Gateways, _NoResponse, encode_query
from ._packed import MEDIA_TYPE, Decoder, Item
from ._responses import Document, is_temporary, read_document, refusal_from
from ._topics import is_name, name_of
from ._transfer import BLOCK_BYTES
from ._types import Refused

_STREAM_IDLE_S = 40  # A stream has a heartbeat every 15 s.


def stream(gateways: Gateways, query: dict[str, Any], deadline: Deadline) -> Generator[Item, None, None]:
    """Yields the records that arrive together, and the notices, of the read that `query` describes. The last notice has
    the field `end`. Raises _NoResponse if the caller should try again, and at `deadline`, which only the bytes of an
    incomplete item extend."""
    attempt = Attempt(min(gateways.get_share(deadline.timeout), _STREAM_IDLE_S), deadline)
    transfer_s, decoder = deadline.clock.transfer_s, _create_decoder(query)

    try:
        with gateways.request("GET", "/v1/records?format=packed&" + encode_query(query), None, attempt,
                              is_stream=True) as response:
            refusal = _read_refusal(response)
            while not refusal:
                if not (block := response.read1(BLOCK_BYTES)):
                    raise http.client.HTTPException("the gateway ended the stream")
                if not (items := decoder.feed(block)):
                    continue

                deadline.clock.transfer_s = transfer_s  # A heartbeat must not extend the wait for a record.
                _check_cluster(gateways, items)
                if _has_end(items):
                    response.read()
                    break
                yield from items
                attempt.restart()
    except _NoResponse as reason:
        reason.raise_if_permanent()
        raise

    # The connection is free again before the caller handles the last records, or abandons them.
    if refusal:
        raise refusal
    yield from items


def read_items(gateways: Gateways, query: dict[str, Any], response: http.client.HTTPResponse) -> Document:
    """Returns the `items` of a complete response to `query`, or the document of an error response."""
    if response.status != 200:
        return read_document(response)
    if not _is_packed(response):
        raise http.client.HTTPException("the response is from a server that is not a raftd gateway")

    items = _create_decoder(query).feed(response.read())
    if not _has_end(items):
        raise http.client.HTTPException("the response is incomplete")
    _check_cluster(gateways, items)
    return {"items": items}


def _create_decoder(query: dict[str, Any]) -> Decoder:
    return Decoder(name_of(query["topic"]) if is_name(query.get("topic")) else None)


def _is_packed(response: http.client.HTTPResponse) -> bool:
    return response.headers.get("Content-Type", "").startswith(MEDIA_TYPE)


def _read_refusal(response: http.client.HTTPResponse) -> Refused | None:
    """Returns None if `response` has records. A temporary error is raised, so that the next gateway is tried."""
    if response.status == 200 and _is_packed(response):
        return None
    if response.status < 300:
        return Refused("proxy", "the response is from a server that is not a raftd gateway")

    refusal = refusal_from(read_document(response))
    if is_temporary(response.status):
        raise http.client.HTTPException(str(refusal)) from refusal
    return refusal


def _has_end(items: list[Item]) -> bool:
    return bool(items) and isinstance(items[-1], dict) and "end" in items[-1]


def _check_cluster(gateways: Gateways, items: list[Item]) -> None:
    """A proxy may have removed the header that names the cluster."""
    for item in items:
        if isinstance(item, dict) and "cluster" in item:
            gateways.identity.check_value(item["cluster"])
