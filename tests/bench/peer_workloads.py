"""Times an application's operations on one system, for `scripts/bench --peers`.

peers.py starts this program once for each system, and alternates between the processes. Each line of the standard input
is a JSON list: first the arguments of main(), and then a method of Workloads with its arguments. Each result is one
line of JSON. Every read is compared with what was written, and check() reads back every write."""

import asyncio
import collections
import itertools
import json
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from tests.bench.peer_clients import STORES, ConflictError, Store, Write
from tests.bench.uneven_text import make_lines

TOPICS, ENTITY_RECORDS, WRITERS = 1000, 20, 32
SAMPLED_ENTITIES = 200  # the topics whose records get() reads
# The sizes that are proportional to the duration of a run, in records for each second.
HISTORY_RECORDS, IMPORTED_RECORDS = 80_000, 40_000


def name_topics(group: str) -> list[str]:
    return [f"{group}/{number}" for number in range(TOPICS)]


def require(condition: bool, problem: str) -> None:
    if not condition:
        sys.exit(f"bench: invalid result: {problem}")


class Workloads:
    """Each workload runs for about `seconds`, and returns a rate per second or a median in milliseconds."""

    def __init__(self, store: Store, seconds: float) -> None:
        self.store, self.seconds = store, seconds
        self.random = random.Random(0)
        self.lines = itertools.cycle(make_lines(20_000))
        self.written: dict[str, list[bytes]] = collections.defaultdict(list)
        self.newest: dict[str, bytes] = {}  # the record that update_keys() has written last to each key
        self.serials = itertools.count()
        self.keys: list[tuple[str, Any, bytes]] = []
        self.runner = asyncio.Runner()
        self.thread_stores: list[Store] = []
        self.async_connections: list[Any] = []

    def make_write(self, topic: str, is_conditional: bool) -> Write:
        record = next(self.lines)
        self.written[topic].append(record)
        return topic, len(self.written[topic]) if is_conditional else None, record

    def make_rows(self, topics: list[str], count: int) -> list[tuple[str, bytes]]:
        """Returns `count` records that alternate between `topics`."""
        return [self.make_write(topic, False)[::2] for topic in itertools.islice(itertools.cycle(topics), count)]

    def count_written(self) -> int:
        return sum(map(len, self.written.values()))

    def repeat(self, operation: Callable[[], object]) -> list[float]:
        """Calls `operation` at least once, and returns the seconds of each call."""
        times = [time.perf_counter()]
        while times[-1] < times[0] + self.seconds:
            operation()
            times.append(time.perf_counter())
        return [end - start for start, end in itertools.pairwise(times)]

    def median_ms(self, operation: Callable[[], object]) -> float:
        return 1000 * statistics.median(self.repeat(operation))

    def rate(self, operation: Callable[[], object], records: int) -> float:
        return records / statistics.fmean(self.repeat(operation))

    def prepare(self) -> None:
        """Stores the data for the reads, creates the writers' topics, and checks that conditions are enforced."""
        store = self.store
        store.create_schema()
        store.prepare_import(self.make_rows(name_topics("entity"), TOPICS * ENTITY_RECORDS))()
        existing = [*name_topics("writer"), *name_topics("upload"), "shared"]
        store.prepare_import(self.make_rows(existing, len(existing)))()
        for _ in range(max(round(HISTORY_RECORDS * self.seconds / 1000), 1)):
            store.append_batch("history", [record for _, record in self.make_rows(["history"], 1000)])

        for topic in name_topics("entity")[::TOPICS // SAMPLED_ENTITIES]:
            page = store.read_page(topic, None, ENTITY_RECORDS)
            self.keys += [(topic, key, record) for (key, _), record in zip(page, self.written[topic], strict=True)]

        def create_topics(topics: list[str]) -> None:
            own = store.for_thread()
            self.thread_stores.append(own)
            for topic in topics:
                own.write([self.make_write(topic, True)])

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(create_topics, [name_topics("account")[first::WRITERS] for first in range(WRITERS)]))
        for writes in [("account/0", 1, b"stale")], [("account/0", 2, b"atomic"), ("account/1", 1, b"stale")]:
            with suppress(ConflictError):
                store.write(writes)
                require(False, "an append with a false condition was accepted")

    def warm_up(self, name: str, *arguments: object) -> None:
        """Runs a workload for a quarter of the time, so that its connections are open and its statements prepared."""
        self.seconds /= 4
        getattr(self, name)(*arguments)
        self.seconds *= 4

    def check(self) -> int:
        """Checks that each topic has exactly the acknowledged records, and returns their number."""
        for topic, records in self.written.items():
            found = self.store.read(topic)
            # Concurrent writers to one topic have no defined order.
            require(sorted(found) == sorted(records) if topic == "shared" else found == records,
                    f"the {len(found)} records of {topic} are not the {len(records)} acknowledged ones")
        return self.count_written()

    def read_entity(self) -> float:
        def read() -> None:
            topic = self.random.choice(topics)
            require(self.store.read(topic) == self.written[topic], "a read of a topic returned other records")

        topics = name_topics("entity")
        return self.median_ms(read)

    def get(self) -> float:
        def get_one() -> None:
            topic, key, record = self.random.choice(self.keys)
            require(self.store.get(topic, key) == record, "a get returned another record")

        return self.median_ms(get_one)

    def replay(self) -> float:
        history = self.written["history"]
        return self.rate(lambda: require(self.store.read("history") == history, "a replay returned other records"),
                         len(history))

    def consume(self, page_records: int, interval_s: float) -> float:
        def consume_all() -> None:
            handled: list[bytes] = []
            self.store.consume("history", f"consumer-{next(self.serials)}", handled.append, page_records, interval_s)
            require(handled == self.written["history"], "a consumer got other records")

        return self.rate(consume_all, len(self.written["history"]))

    def append_one(self) -> float:
        return self.median_ms(lambda: self.store.write([self.make_write("single", False)]))

    def transfer(self) -> float:
        topics = name_topics("account")
        return self.median_ms(
            lambda: self.store.write([self.make_write(topic, True) for topic in self.random.sample(topics, 2)]))

    def generate_writes(self, topics: list[str], is_conditional: bool, end: float) -> Iterator[Write]:
        """Yields appends to random ones of `topics` until the time `end`."""
        while True:
            yield self.make_write(self.random.choice(topics), is_conditional)
            if time.perf_counter() >= end:
                return

    def write_concurrently(self, group: str, uses_tasks: bool) -> float | None:
        """Runs WRITERS threads or asyncio tasks. Returns None if the client has no interface for asyncio."""
        def run_thread(store: Store, writes: Iterator[Write]) -> None:
            for write in writes:
                store.write([write])

        async def run_task(connection: Any, writes: Iterator[Write]) -> None:
            for write in writes:
                await self.store.write_async(connection, write)

        async def run_tasks() -> None:
            await asyncio.gather(*map(run_task, self.async_connections, writers))

        if uses_tasks and not hasattr(self.store, "connect_async"):
            return None
        while uses_tasks and len(self.async_connections) < WRITERS:
            self.async_connections.append(self.runner.run(self.store.connect_async()))

        # Each of the many topics has only one writer, so every condition is true.
        topics = ["shared"] * WRITERS if group == "shared" else name_topics(group)
        before, start = self.count_written(), time.perf_counter()
        writers = [self.generate_writes(topics[first::WRITERS], group == "account", start + self.seconds)
                   for first in range(WRITERS)]
        if uses_tasks:
            self.runner.run(run_tasks())
        else:
            with ThreadPoolExecutor(WRITERS) as pool:
                list(pool.map(run_thread, self.thread_stores, writers))
        seconds = time.perf_counter() - start
        return (self.count_written() - before) / seconds

    def update_keys(self) -> float:
        """Runs WRITERS threads, each with its own keys, so that every condition is true."""
        def run_thread(store: Store, keys: list[str]) -> int:
            count = 0
            while count == 0 or time.perf_counter() < start + self.seconds:
                key, record = self.random.choice(keys), next(self.lines)
                require(store.update_key(key, record) == self.newest.get(key), "a key has another newest record")
                self.newest[key] = record
                count += 1
            return count

        shares, start = [name_topics("key")[first::WRITERS] for first in range(WRITERS)], time.perf_counter()
        with ThreadPoolExecutor(WRITERS) as pool:
            updates = sum(pool.map(run_thread, self.thread_stores, shares))
        return updates / (time.perf_counter() - start)

    def append_batches(self, count: int, is_text: bool) -> float:
        def append() -> None:
            records = next(batches)
            self.store.append_batch(topic, records)
            self.written[topic] += records

        def make_record() -> bytes:
            return next(self.lines) if is_text else self.random.randbytes(256)

        # A batch recurs only after megabytes, which is too far back for compression to gain from it.
        batches = itertools.cycle([[make_record() for _ in range(count)] for _ in range(20)])
        topic = f"batches/{next(self.serials)}"
        return self.rate(append, count)

    def load(self, is_import: bool) -> float:
        """Imports records into new topics, or uploads them to existing ones."""
        topics = name_topics(f"import{next(self.serials)}" if is_import else "upload")
        rows = self.make_rows(topics, max(round(IMPORTED_RECORDS * self.seconds), TOPICS))
        append = self.store.prepare_import(rows) if is_import else self.store.prepare_upload(rows)
        start = time.perf_counter()
        append()
        return len(rows) / (time.perf_counter() - start)


def main(system: str, address: str, seconds: float) -> None:
    workloads = Workloads(STORES[system](address), seconds)
    for name, *arguments in map(json.loads, sys.stdin):
        print(json.dumps(getattr(workloads, name)(*arguments)), flush=True)


if __name__ == "__main__":
    main(*json.loads(sys.stdin.readline()))
