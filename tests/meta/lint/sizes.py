"""Lint rules for the sizes of files and functions (docs/internals/style.md).

The limits count only lines of code, so that a comment or a blank line never pushes anything over its limit.
"""

import ast
import re

from syntax import PAGES, script_of
from tree import rule

FILE_LINES_MAX = 800
FUNCTION_LINES_MAX = 60

# Outside a function, a line that ends like this begins the body of one.
CPP_HEAD_END = re.compile(r"[)}](?: const)?(?: &&?)?(?: noexcept)?(?: override| final)?(?: -> [\w:<>*&, ]+)? \{$")
SCRIPT_HEAD_END = re.compile(r"(?:\)|=>) \{$")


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
