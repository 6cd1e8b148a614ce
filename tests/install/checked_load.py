"""Appends records over HTTP without interruption, and checks that the log contains every acknowledged record."""

import http.client
import itertools
import json
import threading
import time

from tests.install.own_system import until

TIMEOUT_SECONDS = 300
WRITERS = 2
PAUSE_SECONDS = 0.05  # between the appends of one writer, to leave CPU time for the cluster
FAILURES = (OSError, http.client.HTTPException)


class CheckedLoad:
    """`with CheckedLoad(connectors) as load: ...; load.verify()`. Each connector returns a new HTTPConnection.

    A writer sends each record once, and moves to the next connector after a failure. A record that was not acknowledged
    may therefore be in the log, but only once."""

    def __init__(self, connectors):
        self.connectors = connectors
        self.sent = set()
        self.acknowledged = [[] for _ in range(WRITERS)]  # (LSN, record) in the order of each writer
        self.first_acknowledged_at = None  # time.monotonic()
        self.failures = 0
        self.is_paused = threading.Event()
        self.threads = []

    def __enter__(self):
        self.resume()
        return self

    def __exit__(self, *_):
        self.pause()

    def resume(self):
        self.is_paused.clear()
        self.threads = [threading.Thread(target=self.write, args=[writer], daemon=True) for writer in range(WRITERS)]
        for thread in self.threads:
            thread.start()

    def pause(self):
        """Returns when no append is in progress."""
        self.is_paused.set()
        for thread in self.threads:
            thread.join()

    def count(self):
        return sum(map(len, self.acknowledged))

    def write(self, writer):
        for connect in itertools.islice(itertools.cycle(self.connectors), writer, None):
            connection = connect()
            try:
                while not self.is_paused.wait(PAUSE_SECONDS):
                    record = f"load {writer} {time.monotonic_ns()}"
                    self.sent.add(record)
                    connection.request("POST", "/v1/records", record)
                    response = connection.getresponse()
                    if response.status != 200:
                        raise http.client.HTTPException(response.status)
                    self.acknowledged[writer].append((json.load(response)["first_lsn"], record))
                    self.first_acknowledged_at = self.first_acknowledged_at or time.monotonic()
                return
            except FAILURES:
                self.failures += 1
            finally:
                connection.close()

    def read_log(self, connect):
        """Returns all records as JSON objects, or None if the request fails."""
        connection = connect()
        try:
            connection.request("GET", "/v1/records?from=first")
            response = connection.getresponse()
            return list(map(json.loads, response.read().splitlines())) if response.status == 200 else None
        except FAILURES:
            return None
        finally:
            connection.close()

    def verify(self):
        """Waits until every writer makes progress, and then checks the log through each connector."""
        before = list(map(len, self.acknowledged))
        until(lambda: all(len(records) >= count + 5 for records, count in zip(self.acknowledged, before)),
              "appends are acknowledged", TIMEOUT_SECONDS)
        acknowledged = list(map(list, self.acknowledged))
        for records in acknowledged:
            assert records == sorted(records), "the LSNs of a writer went backward"
        by_lsn = dict(itertools.chain(*acknowledged))
        assert len(by_lsn) == sum(map(len, acknowledged)), "an LSN was issued twice"
        for connect in self.connectors:
            log = until(lambda: self.read_log(connect), "the log can be read", TIMEOUT_SECONDS)
            assert [record["lsn"] for record in log] == list(range(1, len(log) + 1)), "the log has a gap"
            lost = [lsn for lsn, record in by_lsn.items() if lsn > len(log) or log[lsn - 1]["data"] != record]
            assert not lost, f"{len(lost)} acknowledged records are lost or changed, from LSN {min(lost)} on"
            ours = [record["data"] for record in log if record["data"].startswith("load ")]
            assert len(ours) == len(set(ours)) and self.sent.issuperset(ours), "the log has extra records"
        return f"{len(by_lsn)} acknowledged records verified"
