"""Gives the requests in interfaces.txt to all five interfaces, and expects the same outcomes and effects.

Each interface is a function that makes one request, and returns `ok` with the words of the result, or an error code.
Without this test, a check that is added to one interface could be missing from the others."""

import email.message
import json
import pathlib
import shutil
import subprocess
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request
import warnings
from collections.abc import Callable, Container
from typing import Any

from client.python import raftd
from tests.harness.cluster import BUILD, TIMEOUT, Cluster, main

Arguments = dict[str, str]
Interface = Callable[[str, Arguments], str]

TABLE = pathlib.Path(__file__).with_name("interfaces.txt")
LIMITS = "age", "bytes", "records"  # of the default policy
FOREVER_MS = 2**53 - 1
# raftctl has one exit code for several errors of the HTTP API.
EXIT_CODES = {"bad_input": 2, "not_found": 6, "no_topic": 6, "trimmed": 6, "beyond_end": 6, "conflict": 7, "held": 7,
              "condition_failed": 7, "key_changed": 7, "id_reused": 7, "topic_compacted": 7}
INTERFACES = "raftctl", "http", "python", "cpp", "javascript"
QUERIES = "cursor", "get", "load_checkpoint", "read", "topic", "topics"  # the operations that must have no effect
TRIMMED = "(trimmed)"

# The operations for which a library has no method. Their rows do not apply to it.
CPP_LACKS = ("get",)
JAVASCRIPT_LACKS = ("cursor", "delete_checkpoint", "delete_cursor", "delete_rule", "delete_topic",
                    "erase", "load_checkpoint", "put_checkpoint", "set_cursor", "set_policy", "set_rule", "topic",
                    "topics", "trim")
JAVASCRIPT_METHODS = {"append", "close", "cluster", "constructor", "consume", "createTopic", "get", "resolve", "tail"}


def ok(*words: object) -> str:
    return " ".join(["ok", *map(str, words)])


def rename(arguments: Arguments, **names: str) -> Arguments:
    """Returns those `arguments` that `names` lists, under their new names."""
    return {names[name]: value for name, value in arguments.items() if name in names}


def unit_of(arguments: Arguments) -> str:
    return "lsn" if arguments.get("topic", "*").endswith("*") else "position"


def mark_trim(arguments: Arguments, is_reported: bool) -> list[str]:
    """Returns the mark for a report of trimmed records. Some interfaces also report them for `first` and `last`."""
    return [TRIMMED] if is_reported and arguments.get("at", "").startswith(("@", "-")) else []


def call_raftctl(cluster: Cluster, operation: str, arguments: Arguments) -> str:
    def flags(**names: str) -> list[str]:
        return [f"--{name}={value}" for name, value in rename(arguments, **names).items()]

    name, topic = arguments.get("name"), flags(topic="topic")
    limits = [flag.replace("--age=forever", "--forever").replace("--compact=true", "--compact") for flag in
              flags(age="age", bytes="bytes", records="records", compact="compact", tombstone_age="tombstone-age")]
    hold = {None: [], "true": ["--hold"], "false": ["--no-hold"]}[arguments.get("hold")]
    start = flags(at="from", last="lines") or ["--from=1"]
    command = {
        "append": ["append", arguments.get("data"), *topic, *flags(key="key", expect="expect-key-lsn", id="id"),
                   "-o", "json"],
        "trim": ["trim", *flags(at="before"), *topic, "--yes"],
        "erase": ["trim", "--erase", "--yes", f"--timeout={arguments.get('timeout', TIMEOUT)}s"],
        "set_cursor": ["cursor", "set", name, arguments.get("at"), *topic, *hold,
                       *flags(expect="expect-" + unit_of(arguments)), "--yes"],
        "cursor": ["cursor", "get", name, *topic],
        "delete_cursor": ["cursor", "delete", name, *topic, "--yes"],
        "set_rule": ["retention", "set", *flags(pattern="topic"), *limits, "--yes"],
        "delete_rule": ["retention", "set", *flags(pattern="topic"), "--remove", "--yes"],
        "set_policy": ["retention", "set", *(f"--{limit}={arguments.get(limit, 'off')}" for limit in LIMITS), "--yes"],
        "create_topic": ["topic", "create", arguments.get("topic"), *flags(partitions="partitions"), "--yes"],
        "delete_topic": ["topic", "delete", arguments.get("topic"), "--yes"],
        "topic": ["topic", "describe", arguments.get("topic"), "-o", "json"],
        "topics": ["topic", "list", arguments.get("prefix"), "-o", "json"],
        "put_checkpoint": ["checkpoint", "put", "-", *flags(name="name", upto="upto")],
        "load_checkpoint": ["checkpoint", "get", "-", *flags(name="name")],
        "delete_checkpoint": ["checkpoint", "delete", arguments.get("upto"), *flags(name="name"), "--yes"],
        "get": ["get", arguments.get("at"), *flags(key="key"), *topic],
        "read": ["tail", *start, *flags(to="to", key="key"), *topic],
    }[operation]

    done = cluster.run(*command, stdin=arguments.get("data", ""), check=False)
    if done.returncode != 0:
        return f"exit {done.returncode}"
    if operation in ("append", "topic"):
        return ok(json.loads(done.stdout)["first_lsn" if operation == "append" else "next_position"])
    if operation == "topics":
        return ok(*(topic["name"] for topic in json.loads(done.stdout)["topics"]))
    if operation == "read":
        return ok(*done.stdout.split(), *mark_trim(arguments, "trimmed" in done.stderr))
    return ok(*done.stdout.split()) if operation in QUERIES else ok()


def send_query(cluster: Cluster, method: str, path: str, query: Arguments,
               body: str = "") -> tuple[int, str, email.message.Message]:
    url = f"{cluster.url()}/v1/{urllib.parse.quote(path)}?{urllib.parse.urlencode(query)}"
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body.encode() or None, method=method),
                                          timeout=TIMEOUT)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode(), response.headers


def call_http(cluster: Cluster, operation: str, arguments: Arguments) -> str:
    unit, topic, name = unit_of(arguments), rename(arguments, topic="topic"), rename(arguments, name="name")
    cursor, checkpoint = f"cursors/{arguments.get('name')}", f"checkpoints/{arguments.get('upto', 'latest')}"
    method, path, query = {
        "append": ("POST", "records", topic | rename(arguments, key="record_key", expect="expect_key_lsn", id="id")),
        "trim": ("POST", "trim", topic | rename(arguments, at="before")),
        "erase": ("POST", "erase", {"ticket": "new"}),
        "set_cursor": ("PUT", cursor, topic | rename(arguments, at=unit, expect="expect_" + unit, hold="hold")),
        "cursor": ("GET", cursor, topic),
        "delete_cursor": ("DELETE", cursor, topic),
        "set_rule": ("PUT", "retention/rules", arguments),
        "delete_rule": ("DELETE", "retention/rules", arguments),
        "set_policy": ("PUT", "retention", arguments),
        "create_topic": ("PUT", f"topics/{arguments.get('topic')}", rename(arguments, partitions="partitions")),
        "delete_topic": ("DELETE", f"topics/{arguments.get('topic')}", {}),
        "topic": ("GET", f"topics/{arguments.get('topic')}", {}),
        "topics": ("GET", "topics", arguments),
        "put_checkpoint": ("PUT", checkpoint, name),
        "load_checkpoint": ("GET", checkpoint, name),
        "delete_checkpoint": ("DELETE", checkpoint, name),
        "get": ("GET", f"records/{arguments.get('at')}", topic | rename(arguments, key="record_key")),
        "read": ("GET", "records",
                 topic | rename(arguments, at="from", to="to", last="last", key="record_key") | {"format": "lines"}),
    }[operation]

    status, body, headers = send_query(cluster, method, path, query, arguments.get("data", ""))
    while operation == "erase" and json.loads(body).get("state") == "running":
        time.sleep(0.1)
        status, body, _ = send_query(cluster, method, path, {"ticket": json.loads(body)["ticket"]})

    if status >= 300:
        return json.loads(body)["error"]["code"]
    if operation == "append":
        return ok(json.loads(body)["first_lsn"])
    if operation == "erase":
        return {"done": ok(), "blocked": "conflict"}[json.loads(body)["state"]]
    if operation in ("cursor", "topic"):
        return ok(json.loads(body)[unit if operation == "cursor" else "next_position"])
    if operation == "topics":
        return ok(*(topic["name"] for topic in json.loads(body)["topics"]))
    if operation == "read":
        return ok(*body.split(), *mark_trim(arguments, "Raftd-Trimmed-Before" in headers))
    return ok(*body.split()) if operation in QUERIES else ok()


def call_python(log: raftd.Log, operation: str, arguments: Arguments) -> str:
    def options(*names: str) -> dict[str, Any]:
        return {name: values[name] for name in names if name in values}

    values: dict[str, Any] = {name: int(text) if text.isdigit() else {"true": True, "false": False}.get(text, text)
                              for name, text in arguments.items()}
    values["start"] = values.get("at", ...)
    name, topic = values.get("name"), options("topic")
    expect = {"expect_" + unit_of(arguments): values.get("expect")}
    key_condition = {"expect_key_lsn": values["expect"]} if "expect" in values else {}
    call = {
        "append": lambda: log.append(values["data"], **options("topic", "key", "id"), **key_condition).first_lsn,
        "trim": lambda: log.trim(values["at"], **topic),
        "erase": lambda: log.erase(wait=True, **options("timeout")),
        "set_cursor": lambda: log.set_cursor(name, values["at"], **options("topic", "hold"), **expect),
        "cursor": lambda: log.cursor(name, **topic),
        "delete_cursor": lambda: log.delete_cursor(name, **topic),
        "set_rule": lambda: log.set_retention_rule(**options("pattern", "age", "bytes", "compact", "tombstone_age")),
        "delete_rule": lambda: log.delete_retention_rule(values["pattern"]),
        "set_policy": lambda: log.set_retention(**options(*LIMITS)),
        "create_topic": lambda: log.create_topic(values["topic"], **options("partitions")),
        "delete_topic": lambda: log.delete_topic(values["topic"]),
        "topic": lambda: log.describe_topic(values["topic"]).next_position,
        "topics": lambda: [topic.name for topic in log.topics(values["prefix"])],
        "put_checkpoint": lambda: log.put_checkpoint(values["upto"], values["data"], name=name),
        "load_checkpoint": lambda: log.load_checkpoint(name=name),
        "delete_checkpoint": lambda: log.delete_checkpoint(values["upto"], name=name),
        "get": lambda: log.get(values["at"], **options("topic", "key")).data.decode(),
        "read": lambda: [record.data.decode() for record in
                         log.tail(**options("start", "to", "last", "topic", "key"), allow_gaps=not topic)],
    }[operation]

    try:
        with warnings.catch_warnings(record=True, action="always", category=RuntimeWarning) as caught:
            result = call()
    except ValueError:
        return "bad_input"
    except raftd.Error as error:
        return error.code

    if operation in ("append", "cursor", "get", "topic"):
        return "not_found" if result is None else ok(result)
    if operation == "load_checkpoint":
        return ok(result.data.decode()) if result else "not_found"
    if operation == "read":
        return ok(*result, *(TRIMMED for warning in caught if "trimmed" in str(warning.message)))
    return ok(*result) if operation == "topics" else ok()


def call_driver(driver: subprocess.Popen[str], operation: str, arguments: Arguments) -> str:
    print(operation, *map("=".join, arguments.items()), file=driver.stdin, flush=True)
    return driver.stdout.readline().strip()


def describe_limits(limits: dict[str, Any]) -> str:
    def age(key: str) -> str | None:
        return limits.get(key) and ("forever" if limits[key] == FOREVER_MS else f"{limits[key] // 1000}s")

    words = (age("age_ms"), limits["bytes"], limits.get("records"), limits.get("compact") and "compact",
             age("tombstone_age_ms"))
    return ",".join(str(word) for word in words if word)


def read_state(cluster: Cluster) -> dict[str, str]:
    """Returns everything that a request can change, as the effects in the table name it."""
    def get(path: str, **query: str) -> Any:
        return json.loads(send_query(cluster, "GET", path, query)[1])

    log = get("retention")
    state = {"log": log["first_lsn"], "policy": describe_limits(log)}
    if log["gapless_lsn"] > log["first_lsn"]:
        state["gapless"] = log["gapless_lsn"]

    for rule in get("retention/rules")["rules"]:
        state["rule:" + rule["pattern"]] = describe_limits(rule)
    for topic in get("topics")["topics"]:
        name, is_empty = topic["name"], topic["next_position"] == 1
        state["topic:" + name] = 1 if is_empty else get("topics/" + name, first="true")["first_position"]
    for cursor in get("cursors")["cursors"]:
        name = ":".join(filter(None, ("cursor", cursor["name"], cursor.get("topic"))))
        state[name] = str(cursor.get("position") or cursor["lsn"]) + (",hold" if cursor.get("hold") else "")
    for checkpoint in get("checkpoints")["checkpoints"]:
        state[f"checkpoint:{checkpoint['upto']}"] = checkpoint["name"]
    return {name: str(value) for name, value in state.items()}


def parse_pairs(words: list[str]) -> dict[str, str]:
    return dict(word.split("=") for word in words)


def parse_row(line: str, interface: str) -> tuple[str, Arguments, list[str], dict[str, str]]:
    """Returns the operation and the arguments of a row, and the outcome and the effect that `interface` must have."""
    (operation, *arguments), outcome, effect, *exceptions = (column.split() for column in line.split("|"))
    for label, *other_outcome in exceptions:
        if label.removesuffix(":") not in INTERFACES or other_outcome == outcome:
            raise ValueError(f"`{label}` is not an interface, or has no difference: {line}")
        if label == interface + ":":
            outcome, effect = other_outcome, []
            break

    if interface == "raftctl" and outcome[0] != "ok":
        outcome = ["exit", str(EXIT_CODES[outcome[0]])]
    return operation, parse_pairs(arguments), outcome, parse_pairs(effect)


class Interfaces(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster(1))

    def start_driver(self, *command: object) -> subprocess.Popen[str]:
        return self.enterContext(subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE))

    def check_table(self, interface: str, call: Interface, lacks: Container[str] = ()) -> None:
        """Runs all rows, and then fails with each row whose outcome or effect was not the expected one. A row whose
        operation is in `lacks` goes through HTTP instead if it has an effect, because the later rows depend on that."""
        differences, state = [], read_state(self.cluster)
        for line in TABLE.read_text().replace("@tomorrow", f"@{int(time.time()) + 86400}").splitlines():
            if not line or line[0] == "#":
                continue
            if line[0] == "$":
                self.assertEqual(read_state(self.cluster), state, f"a query before `{line}` had an effect")
                self.cluster.run(*line.split()[1:])
                state = read_state(self.cluster)
                continue

            operation, arguments, outcome, effect = parse_row(line, interface)
            if operation in lacks and not effect:
                continue
            if operation in lacks:
                outcome = parse_row(line, "http")[2]
            actual = call_http(self.cluster, operation, arguments) if operation in lacks else call(operation, arguments)

            # Reading the state takes most of the time, so the effect of a query shows only in the next other row.
            before, state = state, state if operation in QUERIES else read_state(self.cluster)
            changes = {name: state.get(name, "-") for name in before | state if before.get(name) != state.get(name)}
            if (actual.split(), changes) != (outcome, effect):
                differences.append(f"{' '.join(line.split())}, but got: {actual} {changes}")

        if differences:
            self.fail("\n" + "\n".join(differences))
        self.assertEqual(read_state(self.cluster), state, "one of the last queries had an effect")

    def test_raftctl(self) -> None:
        self.check_table("raftctl", lambda *row: call_raftctl(self.cluster, *row))

    def test_http(self) -> None:
        self.check_table("http", lambda *row: call_http(self.cluster, *row))

    def test_python(self) -> None:
        log = self.enterContext(raftd.Log(self.cluster.url(), timeout=TIMEOUT))
        self.check_table("python", lambda *row: call_python(log, *row))

    def test_cpp(self) -> None:
        driver = self.start_driver(BUILD / "client_driver", self.cluster.status()["members"][0]["client"])
        self.check_table("cpp", lambda *row: call_driver(driver, *row), CPP_LACKS)

    @unittest.skipUnless(shutil.which("node"), "NOT TESTED: the JavaScript client (requires nodejs)")
    def test_javascript(self) -> None:
        driver = self.start_driver("node", TABLE.with_name("interfaces_driver.mjs"), self.cluster.url())
        self.assertEqual(set(driver.stdout.readline().split()), JAVASCRIPT_METHODS,
                         "add the new method to the driver, and remove its operation from JAVASCRIPT_LACKS")
        self.check_table("javascript", lambda *row: call_driver(driver, *row), JAVASCRIPT_LACKS)


if __name__ == "__main__":
    main()
