"""Lint rules for the sizes of files, functions, paragraphs and classes (docs/internals/style.md).

The limits count only lines of code, so that a comment or a blank line never pushes anything over its limit.
"""

import ast
import functools
import re

from statements import CLASS_HEAD, is_function, members
from syntax import PAGES, is_script, script_of, texts
from tree import rule

FILE_LINES_MAX = 800
FUNCTION_LINES_MAX = 60
PARAGRAPH_LINES_MAX = 20
CLASS_FUNCTIONS_MAX = 40

# The classes that are still above the limit, with their numbers of functions. Add no entry, and raise no number.
LARGE_CLASSES = {
    ("client/session/appender.h", "Appender"): 55,
    ("client/session/connection_pool.h", "ConnectionPool"): 58,
    ("client/session/tail_stream.h", "TailStream"): 83,
    ("daemon/peers/peers.h", "Peers"): 65,
    ("daemon/storage/snapshot_installer.h", "SnapshotInstaller"): 49,
    ("daemon/storage/snapshotter.h", "Snapshotter"): 63,
    ("daemon/tails/tail.h", "Tail"): 45,
    ("gateway/http/read_handler.cpp", "ReadHandler"): 57,
    ("gateway/kafka/exchange.h", "Exchange"): 56,
    ("gateway/kafka/group.h", "Group"): 42,
    ("lib/io/asio/network.h", "RealNetwork"): 89,
    ("lib/io/asio/stream_server.h", "StreamServer"): 49,
    ("raft/state.h", "Core::State"): 115,
    ("sim/actors/cluster.h", "Cluster"): 81,
    ("sim/checks/invariant_checker.h", "InvariantChecker"): 50,
    ("sim/checks/retention_checker.h", "RetentionChecker"): 51,
    ("sim/world/network.h", "SimNetwork"): 48,
    ("sim/world/storage.h", "SimStorage"): 53,
    ("state/state.h", "State"): 63,
    ("wal/wal.h", "Wal"): 91,
}

# Outside a function, a line that ends like this begins the body of one.
CPP_HEAD_END = re.compile(r"[)}](?: const)?(?: &&?)?(?: noexcept)?(?: override| final)?(?: -> [\w:<>*&, ]+)? \{$")
SCRIPT_HEAD_END = re.compile(r"(?:\)|=>) \{$")
# The rows of a table are the elements of a braced list, and the cases of a switch that fit on one line.
LIST_START = re.compile(r"(?:[\w>\]({]|[=,]\s|\breturn\s|^\s*)\{$|\[$")
ONE_LINE_CASE = re.compile(r"\s*(?:case .*|default):(?: .*;)?$")


def indentation(line):
    return len(line) - len(line.lstrip())


def braced_bodies(lines, head_end):
    """Yields the range of line indexes of each outermost function body. `lines` has no comments or literals.

    In formatted code, a body ends at the first "}" that is indented less than the body's first line.
    """
    code = [(index, line.rstrip()) for index, line in enumerate(lines) if line.strip() and line[0] != "#"]
    start = None
    for (index, line), (_, next_line) in zip(code, [*code[1:], (0, "")]):
        if start is None:
            if head_end.search(line):
                start = index + 1
                is_empty = next_line.lstrip().startswith("}")
                body_indentation = indentation(next_line) + (1 if is_empty else 0)
        elif indentation(line) < body_indentation and line.lstrip().startswith("}"):
            yield range(start, index)
            start = None


def braced_paragraphs(lines, body):
    """Yields the line indexes of each paragraph of a body. A table counts as one line."""
    paragraph = []
    list_indentation = None
    for index in body:
        line = lines[index].rstrip()
        if list_indentation is not None and (not line or indentation(line) > list_indentation):
            continue
        list_indentation = indentation(line) if LIST_START.search(line) else None

        if not line:
            yield paragraph
            paragraph = []
        elif not ONE_LINE_CASE.match(line):
            paragraph.append(index)
    yield paragraph


def python_code(text):
    """Returns the lines of a Python program, with comments and docstrings emptied, and its outermost functions."""
    lines = ["" if line.lstrip().startswith("#") else line for line in text.splitlines()]
    module = ast.parse(text)
    for node in ast.walk(module):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            lines[node.lineno - 1:node.end_lineno] = [""] * (node.end_lineno - node.lineno + 1)

    scopes = [module, *(node for node in module.body if isinstance(node, ast.ClassDef))]
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
    found = [node for scope in scopes for node in scope.body if isinstance(node, kinds)]
    return lines, [range(node.body[0].lineno - 1, node.end_lineno) for node in found]


@functools.lru_cache(maxsize=1)
def functions(tree):
    """Returns (path, lines without comments, range of the body) for each function of the product."""
    found = []
    for path, lines in tree.code(outside=["tests/*"]):
        found += [(path, lines, body) for body in braced_bodies(lines, CPP_HEAD_END)]
    for path, page in tree.matching(*PAGES):
        lines = script_of(page).splitlines()
        found += [(path, lines, body) for body in braced_bodies(lines, SCRIPT_HEAD_END)]
    for path, text in tree.matching("client/python/*.py"):
        lines, bodies = python_code(text)
        found += [(path, lines, body) for body in bodies]
    return found


def count_code(lines):
    return sum(1 for line in lines if line.strip())


@rule("file-length", f"a file with more than {FILE_LINES_MAX} lines of code should be split by topic",
      {"conf/a.cpp": "// A.\n" + "int a;\n" * (FILE_LINES_MAX + 1)}, {"tests/a.py": "a = 1\n" * (FILE_LINES_MAX + 1)})
def file_length(tree):
    long_programs = [(path, text) for path, text in tree.matching("*.py") if text.count("\n") > FILE_LINES_MAX]
    for path, lines in (*tree.code(), *((path, python_code(text)[0]) for path, text in long_programs)):
        if count_code(lines) > FILE_LINES_MAX:
            yield path, len(lines), f"{count_code(lines)} lines of code"


@rule("function-length", f"a function with {FUNCTION_LINES_MAX} lines of code does too much",
      {"conf/a.cpp": "// A.\nvoid f() {\n" + "    g();\n" * FUNCTION_LINES_MAX + "}\n"},
      {"conf/a.cpp": "// A.\nvoid f(int a,\n       int b) {\n" + "    g();\n\n" * FUNCTION_LINES_MAX + "}\n"},
      {PAGES[0]: "<script>\nconst f = () => {\n" + "  g();\n" * FUNCTION_LINES_MAX + "};\n</script>\n"})
def function_length(tree):
    for path, lines, body in functions(tree):
        length = count_code(lines[body.start:body.stop])
        if length >= FUNCTION_LINES_MAX:
            yield path, body.start, f"{length} lines of code"


@rule("paragraphs", f"give each step of at most {PARAGRAPH_LINES_MAX} lines a paragraph, and say why it is needed",
      {"conf/a.cpp": "// A.\nvoid f() {\n" + "    g();\n" * (PARAGRAPH_LINES_MAX + 1) + "}\n"},
      {"conf/a.h": "// A.\nclass A {\npublic:\n    A()\n        : a_(1) {\n" + "        g();\n" * 21 + "    }\n};\n"},
      {"client/python/a.py": "def f():\n" + "    g()\n" * (PARAGRAPH_LINES_MAX + 1)},
      {PAGES[0]: "<script>\nfunction f() {\n" + "  g();\n" * (PARAGRAPH_LINES_MAX + 1) + "}\n</script>\n"})
def paragraphs(tree):
    for path, lines, body in functions(tree):
        for paragraph in braced_paragraphs(lines, body):
            if len(paragraph) > PARAGRAPH_LINES_MAX:
                yield path, paragraph[0] + 1, f"{len(paragraph)} lines without a blank line or a comment"


@rule("class-size", f"a class with more than {CLASS_FUNCTIONS_MAX} functions has more than one responsibility",
      {"wal/a.h": "// A.\nclass A {\n" + "    void f();\n" * (CLASS_FUNCTIONS_MAX + 1) + "};\n"})
def class_size(tree):
    """Counts the functions that a class declares, in whichever files they are defined."""
    for path, text in texts(tree):
        for head in [] if path.startswith("tests/") or is_script(path) else CLASS_HEAD.finditer(text):
            declared = members(text, head.end())
            count = sum(1 for member in declared if is_function(member) and not member.endswith(("delete", "default")))
            number = text.count("\n", 0, head.start()) + 1

            listed = LARGE_CLASSES.get((path, head[1]))
            if count > (listed or CLASS_FUNCTIONS_MAX):
                yield path, number, f"{head[1]} has {count} functions"
            elif listed and count < listed:
                yield path, number, f"{head[1]} has shrunk to {count} functions, so update LARGE_CLASSES"
