"""The lint rule that keeps the defaults safe: every deletion needs a reason."""

import re
from collections.abc import Iterator

from tree import Tree, rule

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


@rule("deletions", "nothing is deleted unless the user named it or set its limit, so few files may ask for a deletion",
      {"cli/a.cpp": "// A.\nvoid f() { request.mutable_trim()->set_before(end); }\n"})
def deleting_requests(tree: Tree) -> Iterator[tuple[str, int, str]]:
    for path, lines in tree.code(outside=["tests/*", "sim/*", *DELETING_FILES]):
        for number, line in enumerate(lines, 1):
            if DELETING_REQUEST.search(line):
                yield path, number, "call an existing operation, or say in DELETING_FILES what the user has named"
