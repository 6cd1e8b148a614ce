"""Interprets a gateway's response: its document, its refusal, and the outcome of a change.

A response that a proxy has generated becomes a document like a gateway's, but without `schema`. _http.py decides
whether to repeat the request."""

import http.client
import json
import re
from typing import Any

from ._types import Error, Refused

TEMPORARY_CODES = ("unavailable", "busy", "disk_full", "disk_failed", "indexing", "unknown_outcome")
# The caller chooses neither the names of parameters nor the format, so only an older gateway refuses them.
_is_from_older_gateway = re.compile(r"\S+ \S+ has no parameter |invalid value `\w+` for `format`").match

Document = dict[str, Any]


def error_document(code: str, message: str) -> Document:
    return {"error": {"code": code, "message": message}}


def read_document(response: http.client.HTTPResponse) -> Document:
    """Returns the JSON document of a response."""
    body = response.read()
    try:
        document = json.loads(body.partition(b"\n")[0].decode())
    except ValueError:
        document = None
    if isinstance(document, dict) and "schema" in document and (response.status < 300) != ("error" in document):
        return document

    if response.status == 204 or (not body and response.headers.get_content_type() == "application/x-ndjson"):
        return {}

    message = f"HTTP status {response.status} {response.reason} from a server that is not a raftd gateway"
    if response.status < 300:
        raise http.client.HTTPException(message)
    codes = {401: "denied", 403: "denied", 407: "denied", 413: "too_large", 429: "busy"}
    return error_document(codes.get(response.status, "unavailable" if response.status >= 500 else "proxy"), message)


def read_bytes(response: http.client.HTTPResponse) -> Document:
    """Returns the `data` and `headers` of a successful binary response, or the document of an error response."""
    if response.status != 200:
        return read_document(response)
    if not any(name.lower().startswith("raftd-") for name in response.headers):
        raise http.client.HTTPException("the response is from a server that is not a raftd gateway")
    return {"data": response.read(), "headers": response.headers}


def is_temporary(status: int) -> bool:
    return status >= 500 or status == 429


def is_lost(status: int, document: Document) -> bool:
    """Returns True if the request may have had an effect despite its temporary status. A proxy may respond with 503
    after it has forwarded the request."""
    return status >= 500 and not (status in (503, 507) and "schema" in document)


def refusal_from(document: Document) -> Refused:
    about = dict(document["error"])
    if "gap_lsn" in about:  # The gateway's hint cannot name the argument.
        about["hint"] = "pass allow_gaps=True to tail() or consume() to skip deleted records"
    elif about["code"] == "trimmed" and "from=first" in (about.get("hint") or ""):
        about["hint"] = 'to get the remaining records, start tail() at "first", or pass skip_trimmed=True to consume()'
    if _is_from_older_gateway(about["message"]):
        about["hint"] = "the gateway is older than this library; upgrade the gateways first"

    # `not_found` would mean that a key has no value, or that a cursor or a checkpoint does not exist.
    # lint: allow message-text, because no field tells a wrong path from those.
    if about["code"] == "not_found" and about["message"].startswith("unknown path"):
        about |= {"code": "bad_input", "hint": "check the path in the gateway's URL"}

    return Refused(about.pop("code"), about.pop("message"), about.pop("hint", None), about)


def settle(method: str, status: int, document: Document, lost: int) -> Document:
    """Returns the document of a change that has succeeded, or raises its error. `lost` attempts may have taken effect
    without a response. The rule is that of the C++ client (docs/internals/design.md#lost-attempts)."""
    if status < 300:
        return document
    refusal = refusal_from(document)
    if refusal.code == "unknown_outcome":
        raise Error(refusal.code, str(refusal))
    if not lost:
        raise refusal
    if method == "DELETE" and refusal.code in ("not_found", "no_topic"):
        return {}
    raise Error("unknown_outcome", f"the change may have taken effect: {refusal}")
