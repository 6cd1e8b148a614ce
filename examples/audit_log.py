"""Keeps personal data apart from the audit log, so that a customer can be erased (docs/recipes/retention.md).

usage: python3 audit_log.py URL register CUSTOMER         CUSTOMER is a number, because it is never erased
       python3 audit_log.py URL store CUSTOMER DATA
       python3 audit_log.py URL erase CUSTOMER
"""

import sys

import raftd


def register(log, customer):
    log.append(f"register {customer}", topic="audit")
    log.create_topic(f"customer/{customer}")


def store(log, customer, data):
    topic = log.topic(f"customer/{customer}")
    if topic is None:
        sys.exit(f"there is no customer {customer}")
    log.append(f"store {customer}", topic="audit")
    log.append(data, topic=topic)  # Unlike a name, a Topic never recreates a deleted topic.
    log.append(f"stored {len(data)} characters", topic="debug")


def erase(log, customer):
    log.append(f"erase {customer}", topic="audit")
    try:
        log.delete_topic(f"customer/{customer}")
    except raftd.Refused as refusal:
        if refusal.code != "no_topic":  # An earlier attempt may have deleted the topic.
            raise
    log.erase(wait=True, superseded=False)


match sys.argv[1:]:
    case [url, "register", customer] if customer.isdecimal():
        with raftd.Log(url) as log:
            register(log, customer)
    case [url, "store", customer, data] if customer.isdecimal():
        with raftd.Log(url) as log:
            store(log, customer, data)
    case [url, "erase", customer] if customer.isdecimal():
        with raftd.Log(url) as log:
            erase(log, customer)
    case _:
        sys.exit(__doc__)
