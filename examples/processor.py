"""Copies each record of the topic SOURCE to the topic TARGET in upper case, exactly once (docs/recipes/transfers.md).

The topic TARGET.progress has the next position in SOURCE. The program exits when it has reached the end of SOURCE.

usage: python3 processor.py URL SOURCE TARGET
"""

import sys

import raftd


def process(log, source, target):
    progress = log.create_topic(f"{target}.progress")
    position = progress.next_position
    start = int(log.get(position - 1, topic=progress).data) if position > 1 else 1
    for record in log.tail(start, topic=source):  # A service adds follow=True.
        log.append(raftd.NewRecord(record.data.upper(), topic=target),
                   raftd.NewRecord(str(record.position + 1), key="next", topic=progress),
                   expect={progress: position})
        position += 1


match sys.argv[1:]:
    case [url, source, target]:
        with raftd.Log(url) as log:
            try:
                process(log, source, target)
            except raftd.Refused as refusal:
                if refusal.code != "condition_failed":
                    raise
                sys.exit(f"another processor is writing to {target}")
    case _:
        sys.exit(__doc__)
