"""Event sourcing with one topic per order. The state of an order is computed from its events.

Any number of processes can run concurrently. An order is never both shipped and canceled, and changes to different
orders never conflict. A projection reads the events of all orders in the order in which they happened.

A cluster has at most 100,000 topics, so store several orders in each topic, or delete the topics of finished orders.
Delete a topic only after every consumer of order/* has read it: `raftctl topic delete --dry-run` names the cursors that
have not, and their consumers would fail with `trimmed`. A projection that is built later lacks the deleted orders. If
the log has a retention policy, keep the events with: raftctl retention set --topic 'order/*' --forever

usage: python3 event_sourcing.py URL ORDER EVENT     EVENT is placed, paid, shipped or canceled
       python3 event_sourcing.py URL                 lists the orders to ship, in the order in which they were paid
"""

import sys

import raftd

ALLOWED_EVENTS = {"new": {"placed"}, "placed": {"paid", "canceled"}, "paid": {"shipped", "canceled"}}


def read_events(log, topic):
    if log.topic(topic) is None:
        return []
    return [record.data.decode() for record in log.tail(topic=topic)]  # raises Refused if events were trimmed


def append_event(log, topic, event, position):
    try:
        log.append(event, topic=topic, expect_position=position)
    except raftd.Unknown as unknown:  # The response was lost. resolve() raises Refused if the append failed.
        log.resolve(unknown)


def change_order(log, order, event):
    """Appends `event` if the order's state allows it, and returns the order's events."""
    topic = f"order/{order}"
    while True:
        events = read_events(log, topic)
        state = events[-1] if events else "new"
        if event not in ALLOWED_EVENTS.get(state, ()):
            sys.exit(f"order {order} is {state}, so it cannot be {event}")
        try:
            # The append fails if another process has changed this order since the read. Then decide again.
            append_event(log, topic, event, len(events) + 1)
            return [*events, event]
        except raftd.Refused as refusal:
            if refusal.code not in ("condition_failed", "aborted"):
                raise


def list_orders_to_ship(log):
    """Builds a projection from the events of all orders."""
    waiting = {}  # by topic, in order of insertion
    for record in log.tail(topic="order/*"):  # raises Refused if events were trimmed, or are deleted before they arrive
        if record.data == b"paid":
            waiting[record.topic] = record.topic.removeprefix("order/")
        else:
            waiting.pop(record.topic, None)
    return waiting.values()


if len(sys.argv) not in (2, 4):
    sys.exit(__doc__)
with raftd.Log(sys.argv[1]) as log:
    if len(sys.argv) == 2:
        print("to ship:", *list_orders_to_ship(log))
    else:
        print(" -> ".join(change_order(log, sys.argv[2], sys.argv[3])))
