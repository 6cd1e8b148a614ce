"""Runs a command for each record of a topic, and sets the records aside that keep failing
(docs/recipes/dead-letters.md).

usage: python3 dead_letters.py URL TOPIC COMMAND...     COMMAND gets the record on standard input
"""

import subprocess
import sys
import time

import raftd

PAUSES_S = (0, 0.5, 2)  # before each attempt


def process(log, record, command):
    for pause_s in PAUSES_S:
        time.sleep(pause_s)
        try:
            subprocess.run(command, input=record.data, check=True, timeout=60)
            return
        except subprocess.SubprocessError as error:  # Other errors are not the record's fault.
            reason = str(error)[-200:]

    set_aside(log, record, [("failed-position", str(record.position)), ("failed-reason", reason)])


def set_aside(log, record, notes):
    topic = f"{record.topic}.failed"
    try:
        if record.headers is not None:  # The gateway omits very large headers.
            copy = raftd.NewRecord(record.data, record.key, [*record.headers, *notes], record.is_tombstone)
            log.append(copy, topic=topic)
            return
    except raftd.Refused as refusal:
        if refusal.code != "too_large":
            raise

    # A record that cannot be copied must not block the consumer either.
    log.append("", headers=[*notes, ("failed-copy", "omitted")], topic=topic)


match sys.argv[1:]:
    case [_, topic, *_] if topic.endswith("*"):  # A pattern could match the dead letters too.
        sys.exit("TOPIC must be one topic, not a pattern")
    case [url, topic, *command] if command:
        with raftd.Log(url) as log:
            # A service omits follow=False.
            log.consume("worker", lambda record: process(log, record, command), topic=topic, follow=False)
    case _:
        sys.exit(__doc__)
