"""Lint rules that keep the defaults safe: a warning is no substitute for an error, and a hint is safe to paste."""

import re
from collections.abc import Iterator

from tree import Tree, rule

# The number of calls of print_warning() and print_important_warning(). Lower it when you remove one; never raise it.
WARNING_CALLS_MAX = 57
WARNING_CALL = re.compile(r"(?<!void )\bprint_(?:important_)?warning\(")

# A string literal in which a command that takes a path is followed by a placeholder or by concatenation.
PATH_COMMAND = re.compile(
    r'"(?:[^"]*(?:run|with|&&|[:;]) )?'
    r"(?:rm|mv|cp|cd|chmod|chown|mkdir|raftctl (?:--cluster|fsck|config (?:check|show)|snapshot \w+))"
    r'(?: (?:-[-\w]+|\d+|go=))* (?:\{\d?\}|" *\+)')


@rule("warnings", "a request that achieved less than it asked for must fail, so the number of warnings may only fall",
      {"cli/a.cpp": "// A.\n" + 'void f() { print_important_warning("a"); }\n' * (WARNING_CALLS_MAX + 1)})
def warning_calls(tree: Tree) -> Iterator[tuple[str, int, str]]:
    count = sum(len(WARNING_CALL.findall(line)) for _, lines in tree.code(outside=["tests/*"]) for line in lines)
    path = "tests/meta/lint/defaults.py"
    if count > WARNING_CALLS_MAX:
        yield path, 1, f"{count} calls print a warning, at most {WARNING_CALLS_MAX}; return an error instead"
    elif count < WARNING_CALLS_MAX and path in tree.text:
        yield path, 1, f"lower WARNING_CALLS_MAX to {count}"


@rule("hint-quoting", "users paste hints into a shell, so build a command that has a path with shell_join()",
      {"cli/a.cpp": '// A.\nauto hint = "run chmod 600 " + path;\n'})
def hint_quoting(tree: Tree) -> Iterator[tuple[str, int, str]]:
    for path, text in tree.matching("*.h", "*.cpp"):
        if path.startswith("tests/"):
            continue
        for command in PATH_COMMAND.finditer(text):
            rest_of_statement = text[command.end():].partition(";\n")[0]
            if "shell_quote(" not in rest_of_statement:
                yield path, text.count("\n", 0, command.start()) + 1, "the command's argument is not quoted"
