"""Compares many threads or asyncio tasks that share one Python client with a single thread.

Starts three members, and appends records of 256 bytes through one gateway. Each caller waits for its append before it
starts the next one. Each ratio is the median of the ratios of interleaved runs. The CPU time is that of the Python
process. The goal for 32 callers is 10 times the rate of one thread.

Exits with code 1 unless every append has its own LSN and the log contains nothing else.
"""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from client.python import raftd
from tests.bench.appends import Cluster, describe
from tests.bench.common import fail
from tests.bench.readers import positive
from tests.bench.topics import interleave, ratio_row, report  # scripts/bench calls report()

PROGRAMS = ["raftd", "raftctl", "raftgate"]
RECORD = b"x" * 256


def add_arguments(add):
    add("--callers", type=positive(int), default=32, help="number of threads or tasks (default: %(default)s)")
    add("--seconds", type=positive(float), default=1, help="duration of each run (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")


def run_threads(url, count, end, lsns):
    def write(log):
        while time.monotonic() < end:
            lsns.append(log.append(RECORD).first_lsn)

    with ThreadPoolExecutor(count) as threads, raftd.Log(url) as log:
        list(threads.map(write, [log] * count))


def run_tasks(url, count, end, lsns):
    async def write(log):
        while time.monotonic() < end:
            lsns.append((await log.append(RECORD)).first_lsn)

    async def write_all():
        async with raftd.AsyncLog(url) as log:
            await asyncio.gather(*map(write, [log] * count))

    asyncio.run(write_all())


def measure(options, programs, work):
    def load(run, count):
        before, start, cpu_s = len(lsns), time.monotonic(), time.process_time()
        run(url, count, start + options.seconds, lsns)
        appends = len(lsns) - before or fail("a run ended before its first append; increase --seconds")
        return {"per_second": appends / (time.monotonic() - start),
                "cpu_us": (time.process_time() - cpu_s) * 1e6 / appends}

    facts, lsns, cluster = describe(options, programs, work), [], Cluster(programs, work)
    facts["each"] = f"{options.seconds:g} s, {options.rounds} rounds after a warm-up, records of {len(RECORD)} bytes"
    try:
        url = "http://" + cluster.http_addresses()[0]
        runs = {"one thread": partial(load, run_threads, 1), "one task": partial(load, run_tasks, 1),
                f"{options.callers} threads": partial(load, run_threads, options.callers),
                f"{options.callers} tasks": partial(load, run_tasks, options.callers)}
        runs["one thread"]()
        found = interleave(runs, options.rounds)
        with raftd.Log(url) as log:
            if sorted(lsns) != list(range(1, log.retention().last_lsn + 1)):
                fail(f"the {len(lsns)} acknowledged LSNs are not exactly those of the log")
    except raftd.Error as error:
        fail(f"a request failed: {error}{cluster.leader_events()}")
    finally:
        cluster.stop()
    single, rows = found.pop("one thread"), []
    for name, results in found.items():
        goal = 10 if name.startswith("32 ") else None
        rows += [ratio_row(f"{name}, against one thread: rate", results, single, "per_second", "appends/s",
                           at_least=goal),
                 ratio_row(f"{name}, against one thread: CPU time per append", results, single, "cpu_us", "us")]
    return {"facts": facts, "rows": rows}
