"""Keeps a table of prices in a compacted topic (docs/recipes/newest-values.md).

usage: python3 newest_values.py URL set KEY VALUE
       python3 newest_values.py URL delete KEY
       python3 newest_values.py URL look-up          prints the current value of each key on standard input
"""

import sys
import time

import raftd


def write(url, key, value):
    """Sets the value of `key`, or deletes the key if `value` is None."""
    with raftd.Log(url, producer="price-writer") as log:
        if value is None:
            log.append(topic="prices", key=key, is_tombstone=True)
        else:
            log.append(value, topic="prices", key=key)


class Table:
    def __init__(self):
        self.values, self.position, self.topic_id, self.refreshed_at = {}, 0, None, 0

    def refresh(self, log):
        started_at = time.time()
        topic = log.describe_topic("prices")
        if not (topic.policy and topic.policy.compact):
            sys.exit("prices is not compacted; run: raftctl retention set --topic prices --compact")
        idle_ms = (started_at - self.refreshed_at) * 1000
        if topic.id != self.topic_id or idle_ms > topic.policy.tombstone_age_ms / 2:
            self.values, self.position, self.topic_id = {}, 0, topic.id
        for record in log.tail(self.position + 1 if self.position else "first", topic=topic):
            if record.is_tombstone:
                self.values.pop(record.key, None)
            else:
                self.values[record.key] = record.data
            self.position = record.position
        self.refreshed_at = started_at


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
    case _:
        sys.exit(__doc__)
