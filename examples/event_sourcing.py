"""Stores the events of each order in a topic, and keeps a report over all orders in SQLite (docs/recipes/orders.md).

usage: python3 event_sourcing.py URL change ORDER EVENT     EVENT is placed, paid, shipped or canceled
       python3 event_sourcing.py URL report DATABASE        updates and prints the number of events of each kind
"""

import sqlite3
import sys

import raftd

ALLOWED_EVENTS = {"new": {"placed"}, "placed": {"paid", "canceled"}, "paid": {"shipped", "canceled"}}
SCHEMA = """
    CREATE TABLE IF NOT EXISTS totals (event TEXT PRIMARY KEY, count INTEGER);
    CREATE TABLE IF NOT EXISTS progress AS SELECT 0 AS lsn, NULL AS cluster;
"""


def change_order(log, order, event):
    topic = log.create_topic(f"order/{order}")
    while True:
        events = [record.data.decode() for record in log.tail(topic=topic)]
        if event in events:  # An earlier attempt succeeded.
            return events
        state = events[-1] if events else "new"
        if event not in ALLOWED_EVENTS.get(state, ()):
            sys.exit(f"order {order} is {state}, so it cannot be {event}")
        try:
            log.append(event, topic=topic, expect_position=len(events) + 1)
            return [*events, event]
        except raftd.Refused as refusal:
            if refusal.code != "condition_failed":
                raise


def update_report(url, database):
    with raftd.Log(url) as log, database:
        database.execute("UPDATE progress SET cluster = ? WHERE cluster IS NULL", [log.status()["cluster_id"]])
    applied, cluster = database.execute("SELECT lsn, cluster FROM progress").fetchone()

    with raftd.Log(url, cluster=cluster) as log:
        for record in log.tail(applied + 1, topic="order/*"):
            with database:  # one transaction
                if database.execute("UPDATE progress SET lsn = ? WHERE lsn < ?", [record.lsn, record.lsn]).rowcount:
                    database.execute("INSERT INTO totals VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1",
                                     [record.data.decode()])


match sys.argv[1:]:
    case [url, "change", order, event]:
        with raftd.Log(url) as log:
            print(" -> ".join(change_order(log, order, event)))
    case [url, "report", path]:
        database = sqlite3.connect(path, timeout=60)
        database.executescript(SCHEMA)
        update_report(url, database)
        for event, count in database.execute("SELECT event, count FROM totals ORDER BY event"):
            print(event, count)
    case _:
        sys.exit(__doc__)
