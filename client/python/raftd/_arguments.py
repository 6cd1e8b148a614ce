"""Checks of the arguments of Log's methods. Each function raises TypeError or ValueError for an invalid argument."""

import urllib.parse
from types import EllipsisType

from ._topics import AnyTopic, is_pattern, key_of, topic_query, with_key
from ._types import Record, Topic

_URL_KEY_BYTES_MAX = 6 << 10  # A gateway accepts 8 KiB for the URL and all headers.

TopicArgument = str | Topic | EllipsisType


def to_bytes(data):
    """Returns a bytes-like object as bytes, a string as UTF-8, and the data of a Record."""
    if type(data) is bytes:
        return data
    if isinstance(data, Record):
        return data.data
    if isinstance(data, str):
        return data.encode()
    try:
        return bytes(memoryview(data))  # memoryview() rejects an integer, which bytes() would turn into zeros.
    except TypeError:
        raise TypeError(f"expected bytes or str, got {type(data).__name__}") from None


def check_number(name, value, minimum=1):
    if isinstance(value, bool) or not isinstance(value, int):
        raise TypeError(f"{name} must be an integer, got {type(value).__name__}")
    if not minimum <= value < 1 << 64:
        raise ValueError(f"{name} must be between {minimum} and 2**64 - 1, got {value}")


def check_location(name, value):
    """Checks the type of a location. The gateway parses a string."""
    if not isinstance(value, (str, int)):
        raise TypeError(f'{name} must be a number, "first", "end", "@TIME" or "-2h", got {type(value).__name__}')
    (check_text if isinstance(value, str) else check_number)(name, value)


def choose_location(at, lsn, topic):
    """Returns the location that was passed as `at` or, for the entire log or a pattern, as `lsn`."""
    if lsn is None:
        check_location("at", at)
        return at

    if at is not None:
        raise TypeError("pass only one of at and lsn")
    if key_of(topic) != "lsn":
        raise ValueError("a topic numbers its records by position; pass at instead of lsn")
    check_number("lsn", lsn)
    return lsn


def check_seconds(name, value):
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number of seconds, got {type(value).__name__}")
    if not value > 0:
        raise ValueError(f"{name} must be positive, got {value}")


def check_text(name, value):
    if not isinstance(value, str):
        raise TypeError(f"{name} must be a string, got {type(value).__name__}")
    if not value:
        raise ValueError(f"{name} must not be empty")


def check_topic_name(name):
    check_text("the topic name", name)
    if is_pattern(name):
        raise ValueError(f"expected the name of one topic, got the pattern {name}")


def choose_topic(topic: TopicArgument) -> str | Topic | None:
    """Returns the optional argument `topic`, or None if it was omitted. Log.topic() returns None for a missing topic,
    so that value must not select the entire log."""
    if topic is None:
        raise TypeError("topic is None, so it may not exist; for the entire log, omit `topic` or pass `...`")
    return None if topic is ... else topic


def select_key(topic: TopicArgument, key: object) -> AnyTopic:
    """Returns what the arguments `topic` and `key` of a read select. A key of None is refused, because a caller whose
    input lacks the key would otherwise get the records of other keys."""
    if key is ...:
        return choose_topic(topic)
    if not isinstance(key, str | bytes | bytearray | memoryview):
        raise TypeError(f"key must be bytes or a string, got {type(key).__name__}")

    data = to_bytes(key)
    if (size := len(urllib.parse.quote(data, safe=""))) > _URL_KEY_BYTES_MAX:
        raise ValueError(f"the key takes {size} bytes in a URL, but a read over HTTP allows {_URL_KEY_BYTES_MAX}; use "
                         "a shorter key, or raftctl or the C++ client, which read keys of up to 64 KiB")
    return with_key(choose_topic(topic), data)


def gap_query(topic, allow_gaps):
    """Returns the query parameters with which a read of `topic` skips gaps or fails at them."""
    if topic is not None and allow_gaps:
        raise ValueError("allow_gaps applies only to the entire log; omit it or topic")
    return {} if topic is not None or allow_gaps else {"allow_gaps": "false"}


def condition_query(topic, expect_lsn, expect_position):
    """Returns the query parameters for a topic and for the kind of condition that is given."""
    query = topic_query(topic)
    if expect_position is not None and key_of(topic) != "position":
        raise ValueError("expect_position requires a topic")
    if expect_position is not None and expect_lsn is not None:
        raise ValueError("expect_lsn and expect_position cannot be combined; pass only one of them")

    for name, value in (("expect_lsn", expect_lsn), ("expect_position", expect_position)):
        if value is not None:
            check_number(name, value, minimum=0)
            query[name] = value
    return query
