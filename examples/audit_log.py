"""An audit log that records who did what, and lists the entries. The log must contain only this program's records.

usage: python3 audit_log.py URL add USER ACTION
       python3 audit_log.py URL show [SINCE]        SINCE is an LSN or a time such as -2h
"""

import datetime
import json
import sys

import raftd


def add(log, user, action):
    entry = json.dumps({"user": user, "action": action})
    try:
        committed = log.append(entry)
    except raftd.Unknown as unknown:  # The response was lost, so appending again could duplicate the entry.
        committed = log.resolve(unknown)
    print(f"recorded as entry {committed.last_lsn}")


def show(log, since):
    for record in log.tail(since):
        entry = json.loads(record.data)
        time = datetime.datetime.fromtimestamp(record.timestamp_ms / 1000, datetime.UTC)
        print(record.lsn, time.isoformat(timespec="seconds"), entry["user"], entry["action"])


match sys.argv[1:]:
    case [url, "add", user, action]:
        with raftd.Log(url) as log:
            add(log, user, action)
    case [url, "show", *since] if len(since) <= 1:
        with raftd.Log(url) as log:
            show(log, since[0] if since else 1)  # Unlike "first", LSN 1 raises an error if entries were trimmed.
    case _:
        sys.exit(__doc__)
