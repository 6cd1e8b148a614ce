"""Stores topics of records in raftd, PostgreSQL, Valkey and etcd, each through its usual Python client.

Each class does the least work that the operation allows in its system. For example, PostgreSQL has one index, and only
raftd also maintains an order across topics. This module runs in the Python environment of peer_packages.py, in one
process for each system. peer_workloads.py times the operations."""

import http.client
import itertools
import json
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from functools import partial
from typing import Any

import etcd3
import psycopg
import raftd
import redis
import redis.asyncio

PAGE_RECORDS = 5000  # for a replay
TIMEOUT_S = 60

Write = tuple[str, int | None, bytes]  # a topic, the position that the record must get or None for any, and the record
Rows = Sequence[tuple[str, bytes]]  # records with their topics
Page = list[tuple[Any, bytes]]  # records with the keys by which their system finds them


class ConflictError(Exception):
    """A condition of an append was false."""


class Store:
    """A connection to one system. A subclass that has a client for asyncio also defines connect_async() and
    write_async()."""

    def __init__(self, address: str) -> None:
        self.address = address

    def create_schema(self) -> None:
        """Prepares a new cluster."""

    def for_thread(self) -> "Store":
        """Returns the store that an additional thread uses."""
        return self

    def write(self, writes: Sequence[Write]) -> None:
        """Appends one record, or atomically appends to several topics that all have a condition."""
        raise NotImplementedError

    def update_key(self, key: str, record: bytes) -> bytes | None:
        """Reads the newest record of `key`, and appends `record` unless the key has changed. Returns what it read."""
        raise NotImplementedError

    def append_batch(self, topic: str, records: list[bytes]) -> None:
        self.prepare_import([(topic, record) for record in records])()

    def prepare_import(self, rows: Rows) -> Callable[[], object]:
        """Converts `rows`, which are lines of text, to the system's input. Returns the function that appends them."""
        raise NotImplementedError

    def prepare_upload(self, rows: Rows) -> Callable[[], object]:
        """Like prepare_import(), but uses HTTP in the case of raftd."""
        return self.prepare_import(rows)

    def read_page(self, topic: str, after: Any, count: int) -> Page:
        """Returns up to `count` records that follow the key `after`, which is None for the start of the topic."""
        raise NotImplementedError

    def get(self, topic: str, key: Any) -> bytes:
        raise NotImplementedError

    def save_cursor(self, name: str, key: Any) -> None:
        raise NotImplementedError

    def read_pages(self, topic: str, count: int) -> Iterator[Page]:
        after = None
        while page := self.read_page(topic, after, count):
            yield page
            if len(page) < count:
                return
            after = page[-1][0]

    def read(self, topic: str) -> list[bytes]:
        return [record for page in self.read_pages(topic, PAGE_RECORDS) for _, record in page]

    def consume(self, topic: str, cursor: str, handle: Callable[[bytes], None], count: int, interval_s: float) -> None:
        """Handles all records, in pages of `count`. Saves the cursor after a page if `interval_s` has passed since the
        last save, and at the end."""
        saved_at, unsaved = time.monotonic(), None
        for page in self.read_pages(topic, count):
            for _, record in page:
                handle(record)
            unsaved = page[-1][0]
            if time.monotonic() >= saved_at + interval_s:
                self.save_cursor(cursor, unsaved)
                saved_at, unsaved = time.monotonic(), None

        if unsaved is not None:
            self.save_cursor(cursor, unsaved)


class Raftd(Store):
    """`address` is a JSON list of a gateway's address, followed by the command that runs raftctl for the cluster."""

    def __init__(self, address: str) -> None:
        gateway, *self.raftctl = json.loads(address)
        super().__init__(gateway)
        self.log = raftd.Log(f"http://{gateway}", timeout=TIMEOUT_S)
        self.async_log = None

    @staticmethod
    def start_write(log: Any, writes: Sequence[Write]) -> Any:
        if len(writes) == 1:
            topic, position, record = writes[0]
            return log.append(record, topic=topic, expect_position=position)
        return log.append([raftd.NewRecord(record, topic=topic) for topic, _, record in writes],
                          expect={topic: position for topic, position, _ in writes})

    def write(self, writes: Sequence[Write]) -> None:
        try:
            self.start_write(self.log, writes)
        except raftd.Refused as refusal:
            if refusal.code == "condition_failed":
                raise ConflictError from refusal
            raise

    def create_schema(self) -> None:
        self.log.create_topic("entities")

    def update_key(self, key: str, record: bytes) -> bytes | None:
        newest = None
        try:
            newest = self.log.get("end", topic="entities", key=key)
        except raftd.Refused as refusal:
            if refusal.code != "not_found":
                raise
        self.log.append(record, topic="entities", key=key, expect_key_lsn=newest.lsn if newest else 0)
        return newest.data if newest else None

    async def connect_async(self) -> Any:
        self.async_log = self.async_log or raftd.AsyncLog(f"http://{self.address}", timeout=TIMEOUT_S)
        return self.async_log

    async def write_async(self, log: Any, write: Write) -> None:
        await self.start_write(log, [write])

    def append_batch(self, topic: str, records: list[bytes]) -> None:
        self.log.append(records, topic=topic)

    @staticmethod
    def encode_lines(rows: Rows) -> bytes:
        return "".join(json.dumps({"topic": topic, "data": record.decode()}) + "\n" for topic, record in rows).encode()

    def prepare_import(self, rows: Rows) -> Callable[[], object]:
        return partial(subprocess.run, [*self.raftctl, "append", "-q", "--format", "jsonl"],
                       input=self.encode_lines(rows), stdout=subprocess.DEVNULL, check=True)

    def prepare_upload(self, rows: Rows) -> Callable[[], object]:
        def upload() -> None:
            with closing(http.client.HTTPConnection(self.address, timeout=10 * TIMEOUT_S)) as connection:
                connection.request("POST", "/v1/records?format=jsonl", body)
                response = connection.getresponse()
                if response.status >= 300:
                    raise RuntimeError(f"the upload failed: {response.read()!r}")

        body = self.encode_lines(rows)
        return upload

    def read_page(self, topic: str, after: int | None, count: int) -> Page:
        first = (after or 0) + 1
        return [(record.position, record.data) for record in self.log.tail(first, to=first + count - 1, topic=topic)]

    def read(self, topic: str) -> list[bytes]:
        return [record.data for record in self.log.tail(topic=topic)]

    def get(self, topic: str, key: int) -> bytes:
        return self.log.get(key, topic=topic).data

    def consume(self, topic: str, cursor: str, handle: Callable[[bytes], None], count: int, interval_s: float) -> None:
        """The library decides when to save the cursor."""
        self.log.consume(cursor, lambda record: handle(record.data), topic=topic, follow=False)


class PostgreSql(Store):
    """A condition is the uniqueness of the primary key. Without a condition, a sequence provides the position."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.cursor = psycopg.connect(address, autocommit=True, prepare_threshold=0).cursor(binary=True)

    def create_schema(self) -> None:
        self.cursor.execute("CREATE TABLE records (topic text, position bigserial, data bytea NOT NULL, "
                            "PRIMARY KEY (topic, position))")
        self.cursor.execute("CREATE TABLE cursors (name text PRIMARY KEY, position bigint NOT NULL)")

    def for_thread(self) -> "PostgreSql":
        return PostgreSql(self.address)

    @staticmethod
    def make_insert(writes: Sequence[Write]) -> tuple[str, Sequence]:
        topic, position, record = writes[0]
        if position is None:
            return "INSERT INTO records (topic, data) VALUES (%s, %b)", (topic, record)
        return "INSERT INTO records VALUES " + ", ".join(["(%s, %s, %b)"] * len(writes)), sum(writes, ())

    def write(self, writes: Sequence[Write]) -> None:
        try:
            self.cursor.execute(*self.make_insert(writes))
        except psycopg.errors.UniqueViolation as violation:
            raise ConflictError from violation

    def update_key(self, key: str, record: bytes) -> bytes | None:
        query = "SELECT position, data FROM records WHERE topic = %s ORDER BY position DESC LIMIT 1"
        position, data = self.cursor.execute(query, (key,)).fetchone() or (0, None)
        self.write([(key, position + 1, record)])
        return data

    async def connect_async(self) -> Any:
        return (await psycopg.AsyncConnection.connect(self.address, autocommit=True, prepare_threshold=0)).cursor()

    async def write_async(self, cursor: Any, write: Write) -> None:
        await cursor.execute(*self.make_insert([write]))

    def append_batch(self, topic: str, records: list[bytes]) -> None:
        with self.cursor.copy("COPY records (topic, data) FROM STDIN (FORMAT binary)") as copy:
            copy.set_types(["text", "bytea"])
            for record in records:
                copy.write_row((topic, record))

    def prepare_import(self, rows: Rows) -> Callable[[], object]:
        def copy_lines() -> None:
            with self.cursor.copy("COPY records (topic, data) FROM STDIN") as copy:
                copy.write(lines)

        lines = b"".join(b"%s\t%s\n" % (topic.encode(), record) for topic, record in rows)  # nothing needs an escape
        return copy_lines

    def read_page(self, topic: str, after: int | None, count: int) -> Page:
        query = "SELECT position, data FROM records WHERE topic = %s AND position > %s ORDER BY position LIMIT %s"
        return self.cursor.execute(query, (topic, after or 0, count)).fetchall()

    def get(self, topic: str, key: int) -> bytes:
        query = "SELECT data FROM records WHERE topic = %s AND position = %s"
        return self.cursor.execute(query, (topic, key)).fetchone()[0]

    def save_cursor(self, name: str, key: int) -> None:
        self.cursor.execute("INSERT INTO cursors VALUES (%s, %s) "
                            "ON CONFLICT (name) DO UPDATE SET position = excluded.position", (name, key))


class Valkey(Store):
    """A topic is a stream. Each write is pipelined with a WAIT for one replica. With `appendfsync always`, a server
    syncs before it responds. WAITAOF would promise that, but can wait a second for the replica's next report."""

    WAIT = ("WAIT", 1, TIMEOUT_S * 1000)
    ATOMIC_APPEND = """
        for i, topic in ipairs(KEYS) do
            if redis.call('XLEN', topic) + 1 ~= tonumber(ARGV[2 * i - 1]) then return redis.error_reply('conflict') end
        end
        for i, topic in ipairs(KEYS) do redis.call('XADD', topic, '0-' .. ARGV[2 * i - 1], 'd', ARGV[2 * i]) end"""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.client = redis.Redis.from_url(f"redis://{address}")
        self.script = self.client.script_load(self.ATOMIC_APPEND)

    def make_command(self, writes: Sequence[Write]) -> tuple:
        if len(writes) > 1:
            arguments = itertools.chain.from_iterable(write[1:] for write in writes)
            return "EVALSHA", self.script, len(writes), *(write[0] for write in writes), *arguments
        topic, position, record = writes[0]
        return "XADD", topic, "*" if position is None else f"0-{position}", "d", record  # an ID must increase

    def fill(self, pipeline: Any, commands: Iterable[tuple]) -> Any:
        for command in *commands, self.WAIT:
            pipeline.execute_command(*command)
        return pipeline

    @staticmethod
    def check_synced(results: list) -> None:
        if results[-1] < 1:
            raise RuntimeError("no replica has acknowledged the write")

    def execute(self, commands: Iterable[tuple]) -> None:
        self.check_synced(self.fill(self.client.pipeline(transaction=False), commands).execute())

    def write(self, writes: Sequence[Write]) -> None:
        try:
            self.execute([self.make_command(writes)])
        except redis.ResponseError as error:
            raise ConflictError from error

    async def connect_async(self) -> Any:
        return redis.asyncio.Redis.from_url(f"redis://{self.address}")

    async def write_async(self, client: Any, write: Write) -> None:
        self.check_synced(await self.fill(client.pipeline(transaction=False), [self.make_command([write])]).execute())

    def prepare_import(self, rows: Rows) -> Callable[[], object]:
        return partial(self.execute, [("XADD", topic, "*", "d", record) for topic, record in rows])

    def read_page(self, topic: str, after: bytes | None, count: int) -> Page:
        entries = self.client.xrange(topic, b"(" + after if after else "-", count=count)
        return [(key, fields[b"d"]) for key, fields in entries]

    def get(self, topic: str, key: bytes) -> bytes:
        return self.client.xrange(topic, key, key)[0][1][b"d"]

    def save_cursor(self, name: str, key: bytes) -> None:
        self.execute([("SET", name, key)])


class Etcd(Store):
    """A key has a topic and a position, which the client chooses. A condition is the absence of the key."""

    TRANSACTION_RECORDS = 1000

    def __init__(self, address: str) -> None:
        super().__init__(address)
        options = [("grpc.max_receive_message_length", 64 << 20), ("grpc.enable_http_proxy", 0)]
        self.client = etcd3.client(*address.split(":"), timeout=TIMEOUT_S, grpc_options=options)
        self.positions = itertools.count(1)

    def make_key(self, topic: str, position: int | None = None) -> str:
        return f"{topic} {position or next(self.positions):012}"

    def write(self, writes: Sequence[Write]) -> None:
        if writes[0][1] is None:
            self.client.put(self.make_key(writes[0][0]), writes[0][2])
            return

        records = {self.make_key(topic, position): record for topic, position, record in writes}
        operations = self.client.transactions
        if not self.client.transaction([operations.version(key) == 0 for key in records],
                                       [operations.put(*pair) for pair in records.items()], [])[0]:
            raise ConflictError

    def prepare_import(self, rows: Rows) -> Callable[[], object]:
        def put_all() -> None:
            for first in range(0, len(puts), self.TRANSACTION_RECORDS):
                self.client.transaction([], puts[first:first + self.TRANSACTION_RECORDS], [])

        puts = [self.client.transactions.put(self.make_key(topic), record) for topic, record in rows]
        return put_all

    def read_page(self, topic: str, after: bytes | None, count: int) -> Page:
        # The client's own functions ignore the limit. The character `!` follows the space.
        request = etcd3.etcdrpc.RangeRequest(key=after + b"\0" if after else f"{topic} ".encode(),
                                             range_end=f"{topic}!".encode(), limit=count)
        return [(pair.key, pair.value) for pair in self.client.kvstub.Range(request, TIMEOUT_S).kvs]

    def get(self, topic: str, key: bytes) -> bytes:
        return self.client.get(key)[0]

    def save_cursor(self, name: str, key: bytes) -> None:
        self.client.put(name, key)


STORES = {"raftd": Raftd, "postgresql": PostgreSql, "valkey": Valkey, "etcd": Etcd}
