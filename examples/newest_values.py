"""Keeps a table of prices in a compacted topic (docs/recipes/newest-values.md).

usage: python3 newest_values.py URL set KEY VALUE
       python3 newest_values.py URL delete KEY
       python3 newest_values.py URL look-up          prints the current value of each key on standard input
       python3 newest_values.py URL watch            prints the table whenever it has changed
"""

import contextlib
import sys
import time

import raftd

FOREVER_MS = 2**53 - 1


def write(url, key, value):
    """Sets the value of `key`, or deletes the key if `value` is None."""
    with raftd.Log(url, producer="price-writer") as log:
        if value is None:
            log.append(topic="prices", key=key, is_tombstone=True)
        else:
            log.append(value, topic="prices", key=key)


class Table:
    def __init__(self):
        self.values, self.topic_id, self.next_position = {}, None, 1

    def refresh(self, log):
        topic = log.topic("prices")
        if topic is None or topic.id != self.topic_id:
            self.__init__()
        if topic is None:
            return
        if not topic.policy or topic.policy.tombstone_age_ms != FOREVER_MS:
            sys.exit("prices must keep its tombstones; run: raftctl retention set --topic prices --compact")

        start = self.next_position if self.topic_id else "first"
        for record in log.tail(start, topic=topic):
            if record.is_tombstone:
                self.values.pop(record.key, None)
            else:
                self.values[record.key] = record.data
            self.next_position = record.position + 1
        self.topic_id, self.next_position = topic.id, max(self.next_position, topic.next_position)


def watch(log):
    """Yields the values after each change, and every few seconds."""
    table = Table()
    while True:
        try:
            table.refresh(log)
            yield table.values

            with contextlib.suppress(TimeoutError):
                next(log.tail(table.next_position, follow=True, timeout=5, topic="prices"), None)
        except raftd.Refused as refusal:
            if refusal.code in ("no_topic", "trimmed"):
                table = Table()
            elif refusal.code not in ("unavailable", "busy"):
                raise
            print(f"retrying: {refusal}", file=sys.stderr)
            time.sleep(1)


match sys.argv[1:]:
    case [url, "set", key, value]:
        write(url, key, value)
    case [url, "delete", key]:
        write(url, key, None)
    case [url, "look-up"]:
        with raftd.Log(url) as log:
            table = Table()
            for line in sys.stdin:
                table.refresh(log)
                print(table.values.get(line.rstrip("\n").encode(), b"(none)").decode(), flush=True)
    case [url, "watch"]:
        with raftd.Log(url) as log:
            printed = None
            for values in watch(log):
                if values != printed:
                    print(values, flush=True)
                    printed = dict(values)
    case _:
        sys.exit(__doc__)
