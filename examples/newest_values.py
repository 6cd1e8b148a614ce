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
        self.refreshed_at, self.safe_s = 0, 10

    def refresh(self, log):
        while True:
            started_at = time.time()  # Unlike monotonic(), this clock runs during a suspend.
            topic = log.topic("prices")
            if topic is None:
                self.__init__()
                return
            if not (topic.policy and topic.policy.compact):
                sys.exit("prices is not compacted; run: raftctl retention set --topic prices --compact")

            self.safe_s = topic.policy.tombstone_age_ms / 1000 / 2
            can_continue = topic.id == self.topic_id and started_at < self.refreshed_at + self.safe_s
            records = log.tail(self.next_position if can_continue else "first", topic=topic)
            newest = {record.key: record for record in records}

            # An outage can also delay the read itself.
            if time.time() < (self.refreshed_at if can_continue else started_at) + self.safe_s:
                break
            print("the read took too long; starting over", file=sys.stderr)

        values = self.values if can_continue else {}
        for key, record in newest.items():
            if record.is_tombstone:
                values.pop(key, None)
            else:
                values[key] = record.data
        self.values, self.topic_id, self.refreshed_at = values, topic.id, started_at
        self.next_position = max([topic.next_position, *(record.position + 1 for record in newest.values())])


def watch(log):
    """Yields the values after each change, and every few seconds."""
    table = Table()
    while True:
        try:
            table.refresh(log)
            yield table.values

            # This tail only ends the wait, because its records do not show how far behind it is.
            wait_s = min(table.safe_s / 2, 5)
            with contextlib.suppress(TimeoutError):
                next(log.tail(table.next_position, follow=True, timeout=wait_s, topic="prices"), None)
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
