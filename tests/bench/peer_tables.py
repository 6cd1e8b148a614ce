"""Lists the operations of `scripts/bench --peers` with their goals, and formats the results as Markdown.

peers.py measures the results, and publish.py writes the sections() into the documentation."""

import statistics
from typing import NamedTuple

from tests.bench.appends import LABELS, median
from tests.bench.publish import conditions, number, table

SYSTEMS = ("raftd", "postgresql", "valkey", "etcd")
# The operations in README.md, which also gets the one in which raftd compares worst.
HEADLINES = ("append", "conditional_writers", "text_batches")


class Operation(NamedTuple):
    title: str
    unit: str  # "ms" or "/s"
    variants: list[tuple]  # each is a method of peer_workloads.Workloads with its arguments
    goals: dict[str, float] = {}  # raftd's lowest acceptable speed, relative to a system or to the "best" one
    is_bulk: bool = False
    systems: tuple[str, ...] = SYSTEMS


def with_threads_and_tasks(group: str) -> list[tuple]:
    return [("write_concurrently", group, uses_tasks) for uses_tasks in (False, True)]


READ_GOALS = {"postgresql": 0.25, "etcd": 1}
# The bulk writes come last, because the systems process their data for some time afterward.
OPERATIONS = {
    "entity": Operation("Read a topic of 20 records", "ms", [("read_entity",)], READ_GOALS),
    "get": Operation("Get one record", "ms", [("get",)], READ_GOALS),
    "replay": Operation("Replay", "/s", [("replay",)], {"postgresql": 1.2}),
    "consume": Operation("Consume, saving every 100 ms", "/s", [("consume", 1000, 0.1)]),
    "consume_pages": Operation("Consume, the others saving every 100 records", "/s", [("consume", 100, 0)],
                               {"postgresql": 2}),
    "append": Operation("One append", "ms", [("append_one",)], {"postgresql": 1}),
    "transfer": Operation("Conditional append to two topics", "ms", [("transfer",)], {"postgresql": 1}),
    "shared_writers": Operation("32 writers, one topic", "/s", with_threads_and_tasks("shared"), {"best": 1.6}),
    "writers": Operation("32 writers, 1,000 topics", "/s", with_threads_and_tasks("writer"), {"best": 1.3}),
    "conditional_writers": Operation("32 conditional writers, 1,000 topics", "/s", with_threads_and_tasks("account"),
                                     {"best": 1.3}),
    "key_workers": Operation("32 workers that read a key and append on that condition", "/s", [("update_keys",)],
                             {"postgresql": 1}, systems=SYSTEMS[:2]),
    "upload": Operation("HTTP upload or `COPY`, 1,000 alternating topics", "/s", [("load", False)], {"postgresql": 0.5},
                        True, SYSTEMS[:2]),
    "import": Operation("`raftctl append` or `COPY`, 1,000 new topics", "/s", [("load", True)], {"postgresql": 0.5},
                        True, SYSTEMS[:2]),
    "random_batches": Operation("Batches of 900 random records", "/s", [("append_batches", 900, False)], is_bulk=True),
    "text_batches": Operation("Batches of 1,000 lines", "/s", [("append_batches", 1000, True)], is_bulk=True)}


def list_measured(found: dict) -> dict[str, Operation]:
    """Stored results lack the operations that were added after their run."""
    return {name: operation for name, operation in OPERATIONS.items() if name in found["python"]}


def find_medians(found: dict, name: str) -> dict[str, float]:
    return {system: statistics.median(results) for system, results in found["python"][name].items()}


def find_speedups(found: dict, name: str) -> dict[str, float]:
    """Returns raftd's speed in the operation `name`, relative to each other system."""
    medians = find_medians(found, name)
    ours = medians.pop("raftd")
    return {system: theirs / ours if OPERATIONS[name].unit == "ms" else ours / theirs
            for system, theirs in medians.items()}


def format_result(value: float, unit: str) -> str:
    return number(value) + (" ms" if unit == "ms" else unit)


def format_python(found: dict) -> list[str]:
    rows = []
    for name, operation in list_measured(found).items():
        medians = find_medians(found, name)
        rows.append([operation.title + (" (ms)" if operation.unit == "ms" else ""),
                     *(number(medians[system]) if system in medians else "" for system in SYSTEMS)])
    return table(["From Python", "raftd", *(found["versions"][system] for system in SYSTEMS[1:])], rows)


def format_native(found: dict) -> list[str]:
    rows = []
    for system, label in (LABELS | found["versions"]).items():
        if system in found["many"]:
            single, many, failovers = found["single"][system], found["many"][system], found["failover_ms"].get(system)
            rows.append([label, number(median(single, "p50_us") / 1000), number(median(many, "per_second")),
                         number(median(many, "cpu_s_each") * 1e6),
                         number(statistics.median(failovers)) if failovers else ""])
    return table(["From C++", "p50 (ms)", "Appends/s", "CPU (µs)", "Failover (ms)"], rows)


def format_headlines(found: dict) -> list[str]:
    others = [name for name in list_measured(found) if name not in HEADLINES]
    worst = min(others, key=lambda name: min(find_speedups(found, name).values()))

    rows = []
    for name in *HEADLINES, worst:
        operation, medians, speedups = OPERATIONS[name], find_medians(found, name), find_speedups(found, name)
        best = min(speedups, key=speedups.get)
        rows.append([operation.title, format_result(medians["raftd"], operation.unit),
                     f"{format_result(medians[best], operation.unit)} ({found['versions'][best]})"])
    return table(["From Python", "raftd", "Best of PostgreSQL, Valkey and etcd"], rows)


def format_goals(found: dict) -> list[str]:
    rows = []
    for name, operation in list_measured(found).items():
        speedups, rounds = find_speedups(found, name), found["python"][name]["raftd"]
        for against, goal in (operation.goals or {"best": 0}).items():
            system = min(speedups, key=speedups.get) if against == "best" else against
            verdict = f"at least {goal} x" + (" (missed)" if speedups[system] < goal else "")
            rows.append([operation.title, f"{number(min(rounds))} to {format_result(max(rounds), operation.unit)}",
                         found["versions"][system], f"{speedups[system]:.2f} x", verdict if goal else ""])
    return table(["Operation", "Rounds of raftd", "Against", "Relative speed", "Goal"], rows)


def format_report(found: dict) -> list[str]:
    lines = [f"- {name}: {value}" for name, value in found["facts"].items() if name != "sync_p10_us"]
    if "python" in found:
        lines += ["", *format_python(found), "", "NATS is omitted, because Debian does not package its Python client.",
                  "", *format_goals(found)]
    if "many" in found:
        lines += ["", *format_native(found)]
    return lines


def sections(found: dict) -> dict[tuple[str, str], list[str]]:
    page = "docs/reference/performance.md"
    return {("README.md", "peers"): format_headlines(found),
            (page, "peers"): [*format_python(found), "", *conditions(found)], (page, "native"): format_native(found)}
