"""Compares the JavaScript client with the Python client, with three members, one gateway and records of 256 bytes.

Each client runs in one process, which makes one unmeasured run of each load first. Each caller waits for its append
before it starts the next one. Each ratio is the median of the ratios of interleaved runs. The CPU time is that of the
client's process.

Exits with code 1 unless every counted append is in its topic, and every replay is complete.
"""

import asyncio
import json
import os
import subprocess
import time
from functools import partial
from pathlib import Path

from client.python import raftd
from tests.bench.appends import Cluster, describe
from tests.bench.common import fail, positive, show_progress
from tests.bench.topics import interleave, ratio_row, report  # noqa: F401 - scripts/bench calls report()

PROGRAMS = ["raftd", "raftctl", "raftgate"]
STAND_INS = []
RECORD = b"x" * 256
CALLERS = 1000
REPLAYED_BATCHES, BATCH_RECORDS = 100, 1000
# The title of each load, and the goal for the ratio of the rates.
LOADS = {"append": ("One append", 1), "get": ("One get of a key", 1),
         "concurrent": (f"{CALLERS:,} concurrent appends", 2), "replay": ("Replay", 2)}


def add_arguments(add):
    add("--seconds", type=positive(float), default=1, help="duration of each run (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")


def run_python(log, url, load, seconds):
    """Runs `load` like javascript_load.mjs, and returns the same fields."""
    async def write(shared):
        count = 0
        while time.monotonic() < end:
            await shared.append(RECORD, topic="written")
            count += 1
        return count

    async def write_all():
        async with raftd.AsyncLog(url) as shared:
            return sum(await asyncio.gather(*map(write, [shared] * CALLERS)))

    steps = {"append": lambda: log.append(RECORD, topic="written").count,
             "get": lambda: int(log.get("end", topic="values", key="k").data == RECORD),
             "concurrent": lambda: asyncio.run(write_all()),
             "replay": lambda: sum(len(record.data) == len(RECORD) for record in log.tail(topic="stored"))}
    count, start, cpu_s = 0, time.monotonic(), time.process_time()
    end = start + seconds
    while time.monotonic() < end:
        count += steps[load]()
    return {"count": count, "seconds": time.monotonic() - start, "cpu_s": time.process_time() - cpu_s}


def run_javascript(node, load, seconds):
    print(load, seconds, file=node.stdin, flush=True)
    return json.loads(node.stdout.readline() or fail("the JavaScript client has failed"))


def compare(options, log, clients):
    def run(client, load):
        before = log.topic("written").next_position
        result = client(load, options.seconds)
        count, appended = result["count"], log.topic("written").next_position - before
        if appended != (count if load in ("append", "concurrent") else 0):
            fail(f"the load {load} has counted {count} calls, but appended {appended} records")
        if count == 0 or (load == "replay" and count % (REPLAYED_BATCHES * BATCH_RECORDS)):
            fail(f"the load {load} has received {count} correct records")
        return {"per_second": count / result["seconds"], "cpu_us": result["cpu_s"] * 1e6 / count}

    log.create_topic("written")
    log.append(RECORD, topic="values", key="k")
    for _ in range(REPLAYED_BATCHES):
        log.append([os.urandom(len(RECORD)) for _ in range(BATCH_RECORDS)], topic="stored")

    for load, (title, goal) in LOADS.items():
        runs = {name: partial(run, client, load) for name, client in clients.items()}
        interleave(runs, 1)
        found = interleave(runs, options.rounds).values()
        yield ratio_row(f"{title}, against Python: rate", *found, "per_second", "records/s", at_least=goal)
        yield ratio_row(f"{title}, against Python: CPU time per record", *found, "cpu_us", "us")


def measure(options, programs, work):
    facts = describe(options, programs, work)
    facts["each"] = f"{options.seconds:g} s, {options.rounds} rounds, records of {len(RECORD)} bytes"
    facts["node"] = subprocess.check_output(["node", "--version"], text=True).strip()

    cluster = Cluster(programs, work, "javascript")
    try:
        url = "http://" + cluster.http_addresses()[0]
        command = ["node", Path(__file__).with_name("javascript_load.mjs"), url, str(CALLERS), RECORD.decode()]
        with (subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node,
              raftd.Log(url) as log):
            clients = {"javascript": partial(run_javascript, node), "python": partial(run_python, log, url)}
            return {"facts": facts, "rows": list(show_progress(compare(options, log, clients)))}
    except raftd.Error as error:
        fail(f"a request failed: {error}{cluster.leader_events()}")
    finally:
        cluster.stop()
