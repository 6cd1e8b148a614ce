"""Measures the Python client with three members, one gateway and records of 256 bytes.

The part `appends` compares many threads or asyncio tasks that share one client with a single thread. Each caller waits
for its append before it starts the next one. Each ratio is the median of the ratios of interleaved runs. The CPU time
is that of the Python process. The goal for 32 callers is 10 times the rate of one thread.

The part `topics` compares the client with the one of --previous, for 100 tasks that each have a topic, for 100 tasks
on one topic, and for one task. Both clients use the same cluster.

The part `reads` measures how quickly tail() and consume() replay stored random records.

Exits with code 1 unless every append has its own LSN, the log contains nothing else, and every read is complete.
"""

import asyncio
import importlib.util
import itertools
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.appends import Cluster, describe
from tests.bench.common import ROOT, fail, positive, show_progress
from tests.bench.topics import interleave, make_row, ratio_row, report  # scripts/bench calls report()

PROGRAMS = ["raftd", "raftctl", "raftgate"]
STAND_INS = []
RECORD = b"x" * 256
# The title, the number of tasks and of topics, whether each append has a condition, and the goal.
TOPIC_LOADS = [("100 tasks on 100 topics", 100, 100, False, 5),
               ("100 tasks on 100 topics, with conditions", 100, 100, True, 5),
               ("100 tasks on one topic", 100, 1, False, 1),
               ("One task", 1, 1, False, 1)]
READ_BATCH_RECORDS = 1000
READ_BATCHES_PER_SECOND = 30


def add_arguments(add):
    add("--part", action="append", choices=list(PARTS), help="run only this part; may be repeated")
    add("--source", type=Path, default=ROOT, metavar="DIR", help="measure the Python client of this source tree")
    add("--previous", type=Path, metavar="DIR", help="topics: compare with the Python client of this source tree")
    add("--callers", type=positive(int), default=32, help="appends: number of threads or tasks (default: %(default)s)")
    add("--seconds", type=positive(float), default=1,
        help="duration of each run; reads: 30,000 records for each second (default: %(default)s)")
    add("--rounds", type=positive(int), default=5, help="number of rounds (default: %(default)s)")


def run_threads(raftd, url, count, end, lsns):
    def write(log):
        while time.monotonic() < end:
            lsns.append(log.append(RECORD).first_lsn)

    with ThreadPoolExecutor(count) as threads, raftd.Log(url) as log:
        list(threads.map(write, [log] * count))


def run_tasks(raftd, url, count, end, lsns):
    async def write(log):
        while time.monotonic() < end:
            lsns.append((await log.append(RECORD)).first_lsn)

    async def write_all():
        async with raftd.AsyncLog(url) as log:
            await asyncio.gather(*map(write, [log] * count))

    asyncio.run(write_all())


def check_lsns(raftd, url, lsns):
    with raftd.Log(url) as log:
        if sorted(lsns) != list(range(1, log.retention().last_lsn + 1)):
            fail(f"the {len(lsns)} acknowledged LSNs are not exactly those of the log")


def measure_appends(options, raftd, url):
    def load(run, count):
        before, start, cpu_s = len(lsns), time.monotonic(), time.process_time()
        run(raftd, url, count, start + options.seconds, lsns)
        appends = len(lsns) - before or fail("a run ended before its first append; increase --seconds")
        return {"per_second": appends / (time.monotonic() - start),
                "cpu_us": (time.process_time() - cpu_s) * 1e6 / appends}

    lsns = []
    runs = {"one thread": partial(load, run_threads, 1), "one task": partial(load, run_tasks, 1),
            f"{options.callers} threads": partial(load, run_threads, options.callers),
            f"{options.callers} tasks": partial(load, run_tasks, options.callers)}
    runs["one thread"]()
    found = interleave(runs, options.rounds)
    check_lsns(raftd, url, lsns)

    single = found.pop("one thread")
    for name, results in found.items():
        goal = 10 if name.startswith("32 ") else None
        yield ratio_row(f"{name}, against one thread: rate", results, single, "per_second", "appends/s", at_least=goal)
        yield ratio_row(f"{name}, against one thread: CPU time per append", results, single, "cpu_us", "us")


async def load_topics(raftd, url, seconds, task_count, topic_count, is_conditional, lsns):
    """Returns the rate and the CPU time of appends, and adds their LSNs to `lsns`."""
    async def append(topic, position=None):
        committed = await log.append(RECORD, topic=topic, expect_position=position if is_conditional else None)
        lsns.append(committed.first_lsn)
        return committed.last_position + 1

    async def write(topic, position):
        while time.monotonic() < start + seconds:
            position = await append(topic, position)

    async with raftd.AsyncLog(url) as log:
        # The first appends create the topics and open the producers, and are not measured.
        topics = [f"bench/{number % topic_count}" for number in range(task_count)]
        positions = await asyncio.gather(*map(append, topics))

        before, start, cpu_s = len(lsns), time.monotonic(), time.process_time()
        await asyncio.gather(*map(write, topics, positions))
        appends = len(lsns) - before or fail("a run ended before its first append; increase --seconds")
        return {"per_second": appends / (time.monotonic() - start),
                "cpu_us": (time.process_time() - cpu_s) * 1e6 / appends}


def measure_topics(options, raftd, url):
    def load(client, shape):
        return asyncio.run(load_topics(client, url, options.seconds, *shape, lsns))

    lsns, clients = [], {"current": raftd}
    if options.previous:
        clients["previous"] = import_client(options.previous, "raftd_previous")

    for title, *shape, goal in TOPIC_LOADS:
        found = interleave({name: partial(load, client, shape) for name, client in clients.items()}, options.rounds)
        if options.previous:
            title, runs = f"{title}, against the previous client", (found["current"], found["previous"])
            yield ratio_row(f"{title}: rate", *runs, "per_second", "appends/s", at_least=goal)
            yield ratio_row(f"{title}: CPU time per append", *runs, "cpu_us", "us")
        else:
            rate = statistics.median(result["per_second"] for result in found["current"])
            yield make_row(title, rate, "a comparison requires --previous", "appends/s")
    check_lsns(raftd, url, lsns)


def measure_reads(options, raftd, url):
    def tail(handle):
        for record in log.tail("first"):
            handle(record)

    def consume(handle):
        log.consume(next(cursors), handle, follow=False)

    def time_read(read):
        lsns, start, cpu_s = [], time.monotonic(), time.process_time()
        read(lambda record: lsns.append(record.lsn))
        seconds, cpu_s = time.monotonic() - start, time.process_time() - cpu_s
        if lsns != list(range(1, count + 1)):
            fail(f"{read.__name__}() did not return exactly the {count} records of the log")
        return count / seconds, cpu_s * 1e6 / count

    cursors = (f"bench{number}" for number in itertools.count())
    batches = max(round(options.seconds * READ_BATCHES_PER_SECOND), 1)
    count = batches * READ_BATCH_RECORDS
    with raftd.Log(url) as log:
        for _ in range(batches):
            log.append([os.urandom(len(RECORD)) for _ in range(READ_BATCH_RECORDS)])
        for read in tail, consume:
            rates, cpu_us = zip(*(time_read(read) for _ in range(options.rounds)))
            details = (f"rounds {min(rates):,.0f} to {max(rates):,.0f}; "
                       f"{statistics.median(cpu_us):.1f} us of CPU time per record")
            yield make_row(f"{read.__name__}() of {count:,} records", statistics.median(rates), details, "records/s")


PARTS = {"appends": measure_appends, "topics": measure_topics, "reads": measure_reads}


def import_client(source, name="raftd"):
    """Imports the Python client of the source tree `source` as the package `name`."""
    path = source.resolve() / "client/python/raftd/__init__.py"
    if not path.exists():
        fail(f"cannot find client/python/raftd in {source}; pass the root of a source tree")
    spec = importlib.util.spec_from_file_location(name, path)
    sys.modules[name] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def measure(options, programs, work):
    raftd, facts, rows = import_client(options.source), describe(options, programs, work), []
    facts["each"] = f"{options.seconds:g} s, {options.rounds} rounds, records of {len(RECORD)} bytes"
    facts["client"] = Path(raftd.__file__).parent
    for part in dict.fromkeys(options.part or PARTS):
        cluster = Cluster(programs, work, part)
        try:
            rows += show_progress(PARTS[part](options, raftd, "http://" + cluster.http_addresses()[0]))
        except raftd.Error as error:
            fail(f"a request failed: {error}{cluster.leader_events()}")
        finally:
            cluster.stop()
    return {"facts": facts, "rows": rows}
