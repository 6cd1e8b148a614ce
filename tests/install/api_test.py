"""Checks that the compiler diagnoses misuse of the public headers, such as an ignored result.

The program is compiled with only include/ on its include path. tests/unit/client/client_test.cpp covers the code that
must compile.

usage: api_test.py COMPILER TREE
"""
import pathlib
import re
import subprocess
import sys

COMPILER, TREE = sys.argv[1:3]
IGNORED_RESULTS = [
    'raftd::Client::open({})', 'client.append("x")', 'client.submit("x")', 'client.poll({})',
    'client.resolve({})', 'client.open_producer()', 'client.tail()', 'tail.next()',
    'client.consume("c", [](const raftd::Record&) {})',
    'client.consume("c", [](const raftd::Record&) { return raftd::Result<void>(); })',
    'client.cursor("c")', 'client.cursors()', 'client.set_cursor("c", raftd::Lsn{1})',
    'client.advance_cursor("c", raftd::Lsn{1})', 'client.delete_cursor("c")', 'client.trim(raftd::Lsn{1})',
    'client.retention()', 'client.set_retention({})',
    'client.put_checkpoint("a", {}, 0, {}, {})', 'client.checkpoints()', 'client.get_checkpoint("a", {}, {})',
    'client.delete_checkpoint({})', 'client.store_checkpoint("a", {}, "x")',
    'client.store_checkpoint_file("a", {}, "f")',
    'client.load_checkpoint("a")', 'client.load_checkpoint_file("a", "f")',
    'client.topic("t")', 'client.topics()', 'client.create_topics({"t"})', 'client.delete_topics({"t"})',
    'client.set_cursor("c", raftd::Position{1}, {.topic = "t"})', 'client.locate(raftd::Location::end())',
]
ERRORS = [
    'raftd::ClientOptions().timeout = 5',  # no unit
    '(void)client.append(nullptr)',
    '(void)client.append(42)',
    '(void)client.set_cursor("c", 1)',  # neither an LSN nor a position
    '(void)client.put_checkpoint("a", raftd::Position{1}, 0, {}, {})',  # needs an LSN
    '(void)client.store_checkpoint("a", raftd::Position{1}, "x")',
    'client.trim(raftd::Position{1})', 'client.tail(raftd::Position{1})', 'client.set_cursor("c", raftd::Position{1})',
    '(void)client.consume("c", [](const raftd::Record&) { return false; })',  # would be taken for success
]


def main():
    head = ["#include <raftd/client.h>", "void f(raftd::Client& client, raftd::Tail& tail) {"]
    lines = [*head, *(f"{statement};" for statement in IGNORED_RESULTS + ERRORS), "}"]
    command = [COMPILER, "-std=c++20", "-fsyntax-only", "-isystem", pathlib.Path(TREE, "include"), "-x", "c++", "-"]
    output = subprocess.run(command, input="\n".join(lines), text=True, capture_output=True, check=False,
                            env={"LC_ALL": "C", "PATH": "/usr/bin:/bin"}).stderr
    for pattern, expected in (("warning: ignoring return", IGNORED_RESULTS), ("error: ", ERRORS)):
        found = {lines[int(number) - 1][:-1] for number in re.findall(rf"^<stdin>:(\d+):\d+: {pattern}", output, re.M)}
        assert found == set(expected), f"`{pattern}` is missing or unexpected for {found ^ set(expected)}:\n{output}"


if __name__ == "__main__":
    main()
