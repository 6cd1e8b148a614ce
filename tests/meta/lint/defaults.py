"""Lint rules that keep the defaults safe: a warning is no substitute for an error, and deletions need a reason."""

import re
from collections.abc import Iterator

from tree import Tree, rule

# The number of calls of print_warning() and print_important_warning(). Lower it when you remove one; never raise it.
WARNING_CALLS_MAX = 54
WARNING_CALL = re.compile(r"(?<!void )\bprint_(?:important_)?warning\(")

# The requests that delete records, or that set a limit which does.
DELETING_REQUEST = re.compile(
    r"\bmutable_(?:trim|trim_topic|delete_topics|delete_checkpoint|change_retention|change_rule|change_settings"
    r"|keep)\(")
# The files that may build such a request, and why what they delete is the user's choice.
DELETING_FILES = {
    "backup/restored_cluster.cpp": "only removes and pauses limits",
    "client/admin.cpp": "passes on the caller's limits",
    "client/operations.cpp": "passes on the caller's names, positions and limits",
    "daemon/requests/retention_requests.cpp": "completes a client's request",
    "daemon/requests/topic_service.cpp": "completes a client's request",
    "daemon/retention/auto_trimmer.cpp": "enforces the limits of the default policy",
    "daemon/retention/expirer.cpp": "enforces the limits of topics",
    "daemon/retention/planner.cpp": "removes dead records, and superseded ones of compacted topics",
    "gateway/kafka/admin_requests.cpp": "passes on the caller's settings",
    "state/command.cpp": "only removes what the feature level does not support",
}


@rule("warnings", "a request that achieved less than it asked for must fail, so the number of warnings may only fall",
      {"cli/a.cpp": "// A.\n" + 'void f() { print_important_warning("a"); }\n' * (WARNING_CALLS_MAX + 1)})
def warning_calls(tree: Tree) -> Iterator[tuple[str, int, str]]:
    count = sum(len(WARNING_CALL.findall(line)) for _, lines in tree.code(outside=["tests/*"]) for line in lines)
    path = "tests/meta/lint/defaults.py"
    if count > WARNING_CALLS_MAX:
        yield path, 1, f"{count} calls print a warning, at most {WARNING_CALLS_MAX}; return an error instead"
    elif count < WARNING_CALLS_MAX and path in tree.text:
        yield path, 1, f"lower WARNING_CALLS_MAX to {count}"


@rule("deletions", "nothing is deleted unless the user named it or set its limit, so few files may ask for a deletion",
      {"cli/a.cpp": "// A.\nvoid f() { request.mutable_trim()->set_before(end); }\n"})
def deleting_requests(tree: Tree) -> Iterator[tuple[str, int, str]]:
    for path, lines in tree.code(outside=["tests/*", "sim/*", *DELETING_FILES]):
        for number, line in enumerate(lines, 1):
            if DELETING_REQUEST.search(line):
                yield path, number, "call an existing operation, or say in DELETING_FILES what the user has named"
