"""Binds a Log to one cluster.

Once the cluster's ID is known, each request states it, so a gateway of another cluster refuses the request before any
effect. A Log that has several URLs and no ID first compares the IDs of its gateways. A response without an ID, such as
that of a proxy, counts as silence. _http.py makes the requests."""

import contextlib
import os
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from ._transfer import LinkError, LinkTimeout
from ._types import Refused

CLUSTER_HEADER = "Raftd-Cluster"
_SILENT_WAIT_S = 1.0  # how long a comparison waits for the other gateways after the first response


class Answer(NamedTuple):
    """A gateway's response to the question for its cluster."""

    status: int
    cluster: str | None


# Asks the gateway with an index for its cluster, and calls the function once it is connected.
Ask = Callable[[int, Callable[[], None]], Answer]


class OtherCluster(LinkError):
    """A gateway serves another cluster, so the request must be sent to the next one."""


def shorten_id(value: str) -> str:
    """Returns the form in which gateways report the cluster ID at the start of `value`."""
    return value[:8].lower()


def _ask_all(ask: Ask, count: int, timeout: float, timeout_max: float) -> dict[int, Answer | Exception]:
    """Asks all gateways at once, and returns the results and errors that arrive in time. A gateway that was slow to
    connect is far away, and gets twice that time for its response, within `timeout_max`."""
    arrivals: queue.SimpleQueue[tuple[int, Answer | Exception | None]] = queue.SimpleQueue()  # None: connected
    start = time.monotonic()

    def run(index: int) -> None:
        try:
            arrivals.put((index, ask(index, lambda: arrivals.put((index, None)))))
        except Exception as error:
            arrivals.put((index, error))

    for index in range(count):
        threading.Thread(target=run, args=(index,), daemon=True).start()

    results: dict[int, Answer | Exception] = {}
    end = start + timeout
    with contextlib.suppress(queue.Empty):
        while len(results) < count:
            index, result = arrivals.get(timeout=max(end - time.monotonic(), 0))
            if result is None:
                end = max(end, start + min(3 * (time.monotonic() - start), timeout_max))
                continue
            results[index] = result
            if isinstance(result, Answer):
                end = min(end, time.monotonic() + _SILENT_WAIT_S)
    return results


class Identity:
    """What one process knows about the cluster of a Log. Thread-safe."""

    def __init__(self, addresses: Sequence[str], shared: dict[Any, Any]) -> None:
        self._addresses = addresses
        self._shared = shared  # Log._shared
        self._foreign: set[int] = set()  # the gateways that have named another cluster since one named the Log's

    def get_headers(self) -> dict[str, str]:
        """Returns the headers that keep a request from having an effect in another cluster."""
        return {CLUSTER_HEADER: self._shared["cluster"]} if "cluster" in self._shared else {}

    def needs_comparison(self) -> bool:
        """Returns True if the gateways must be compared before a request. Raises Refused if they have disagreed."""
        if "disagreement" in self._shared:
            raise Refused("wrong_cluster", f"the URLs belong to different clusters: {self._shared['disagreement']}",
                          "create a new Log without the other cluster's URLs, or pass the right ID as cluster")
        return len(self._addresses) > 1 and "cluster" not in self._shared and "is_compared" not in self._shared

    def get_lock(self) -> contextlib.AbstractContextManager[bool]:
        """Returns the lock under which one thread compares the gateways for all others. A forked child has its own."""
        lock: threading.RLock = self._shared.setdefault(("lock", os.getpid()), threading.RLock())
        return lock

    def compare(self, ask: Ask, preferred: int, timeout: float, timeout_max: float) -> int:
        """Asks all gateways for their cluster, and returns the index of one that has responded.

        Raises Refused if two IDs differ. A majority does not decide, because the right cluster may be the one that is
        mostly down. If no gateway responds in time (see _ask_all), raises the error of the gateway `preferred`."""
        results = _ask_all(ask, len(self._addresses), timeout, timeout_max)
        answers = {index: result for index, result in sorted(results.items()) if isinstance(result, Answer)}
        if not answers:
            failure = results.get(preferred)
            raise failure if isinstance(failure, Exception) else LinkTimeout()

        clusters = {index: answer.cluster for index, answer in answers.items() if answer.cluster}
        if len(set(clusters.values())) > 1:
            self._shared["disagreement"] = ", ".join(
                f"{self._addresses[index]} serves {cluster}" for index, cluster in clusters.items())
        elif clusters:
            self._shared.setdefault("cluster", next(iter(clusters.values())))
        elif any(answer.status < 500 for answer in answers.values()):  # Otherwise, only proxies may have responded.
            self._shared["is_compared"] = True

        self.needs_comparison()  # raises the disagreement
        return min(answers, key=lambda index: (answers[index].status >= 500, index != preferred))

    def check_value(self, value: str) -> None:
        """Raises Refused unless `value`, which starts with a cluster ID, is from the Log's cluster."""
        found = shorten_id(value)
        if (expected := self._shared.setdefault("cluster", found)) != found:
            raise Refused("wrong_cluster", f"the gateway serves cluster {found} instead of {expected}",
                          "if the cluster was restored from a backup, check which records it has and create a new Log")

    def check_response(self, index: int, status: int, cluster: str | None) -> None:
        """Raises OtherCluster if the gateway `index` has named another cluster. If all gateways have, raises Refused
        instead, unless the response is itself a refusal, whose consequences only the caller knows."""
        if not cluster:
            return
        if (expected := self._shared.setdefault("cluster", cluster)) == cluster:
            self._foreign.clear()
            return

        self._foreign.add(index)
        if len(self._foreign) < len(self._addresses):
            raise OtherCluster(f"the gateway serves cluster {cluster} instead of {expected}")
        if status != 409:
            self.check_value(cluster)
