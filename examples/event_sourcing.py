"""Stores the events of each order under its key, and keeps a report in SQLite (docs/recipes/orders.md).

usage: python3 event_sourcing.py URL change ORDER EVENT     EVENT is placed, paid, shipped or canceled
       python3 event_sourcing.py URL report DATABASE        updates and prints the number of events of each kind
"""

import sqlite3
import sys

import raftd

ALLOWED_EVENTS = {"new": {"placed"}, "placed": {"paid", "canceled"}, "paid": {"shipped", "canceled"}}
SCHEMA = """
    CREATE TABLE IF NOT EXISTS totals (event TEXT PRIMARY KEY, count INTEGER);
    CREATE TABLE IF NOT EXISTS progress AS SELECT 0 AS done, NULL AS cluster;
"""


def change_order(log, order, event):
    history = [("new", 0), *((record.data.decode(), record.lsn) for record in log.tail(topic="orders", key=order))]
    versions = [lsn for state, lsn in history if event in ALLOWED_EVENTS.get(state, ())]
    if not versions:
        sys.exit(f"order {order} is {history[-1][0]}, so it cannot be {event}")
    log.append(event, topic="orders", key=order, expect_key_lsn=versions[-1], id=f"{order}/{event}")


def update_report(url, database):
    with raftd.Log(url) as log, database:
        database.execute("UPDATE progress SET cluster = ? WHERE cluster IS NULL", [log.status()["cluster_id"]])
    applied, cluster = database.execute("SELECT done, cluster FROM progress").fetchone()

    with raftd.Log(url, cluster=cluster) as log:
        for record in log.tail(applied + 1, topic="orders"):
            with database:  # one transaction
                if database.execute("UPDATE progress SET done = ? WHERE done < ?", [record.position] * 2).rowcount:
                    database.execute("INSERT INTO totals VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1",
                                     [record.data.decode()])


match sys.argv[1:]:
    case [url, "change", order, event]:
        with raftd.Log(url) as log:
            change_order(log, order, event)
    case [url, "report", path]:
        database = sqlite3.connect(path, timeout=60)
        database.executescript(SCHEMA)
        update_report(url, database)
        for event, count in database.execute("SELECT event, count FROM totals ORDER BY event"):
            print(event, count)
    case _:
        sys.exit(__doc__)
