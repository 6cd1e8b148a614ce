"""The lint rule for retired words, which had two meanings or named something that no longer exists.

"Terms" in docs/internals/tour.md, and docs/internals/cleaning.md, define the words that have replaced them.
"""

import dataclasses
import fnmatch
import re

from tree import rule


@dataclasses.dataclass(frozen=True)
class Retired:
    pattern: str
    replacement: str
    example: tuple[str, str]  # a path and a line that the rule must report
    inside: tuple[str, ...] = ("*",)
    outside: tuple[str, ...] = ()  # where the word has its one remaining meaning


# These files record the past, or are the list itself.
EXEMPT = ("CHANGELOG.md", "tests/support/golden/*", "tests/meta/lint/words.py")
# The code that sweeps tombstones, and its tests and documents.
TOMBSTONE_FILES = ("state/cleaning*", "snapshot/record_filter.*", "snapshot/replacement_check.cpp",
                   "daemon/requests/cursor_lag.*", "daemon/retention/planner.*", "daemon/tails/*", "sim/checks/*",
                   "daemon/retention/erasure_remnants.cpp", "*daemon/requests/key_check*",
                   "daemon/keys/key_index.*", "daemon/requests/status_requests.cpp",
                   "sim/monitors/file_checker.*", "tests/unit/*/cleaning*", "tests/unit/daemon/retention/*",
                   "tests/unit/daemon/tails/*", "tests/e2e/*retention*", "tests/e2e/gateway/recipes_test.py",
                   "tests/meta/mutants/*", "docs/*")

RETIRED = (
    Retired(r"\bKeeper\b|\bKeep(?:Result|Limits|Record)\b|SimKeeping", "a name that contains TopicRetention",
            ("state/a.h", "KeepResult result;")),
    Retired(r"\bkeeping(?:\(\)|_|->)|\w[._]keeping\b", "topic_retention", ("daemon/a.cpp", "state.keeping().rules();")),
    Retired(r"[Ss]we(?:ep|pt)", "garbage collection for files, or expiry or a timeout check for timers",
            ("daemon/storage/a.cpp", "request_sweep();"), outside=TOMBSTONE_FILES),
    Retired(r"(?:cleaning(?:\(\))?\.|CleaningProgress::|kept_)as_of", "readable_at",
            ("daemon/a.cpp", "manifest.cleaning.as_of;")),
    Retired(r'(?<!")\bas_of\b', "readable_at", ("snapshot/a.h", "Index as_of;"),
            inside=("snapshot/*", "backup/*", "daemon/storage/*", "daemon/retention/*", "daemon/log/*")),
    Retired(r"[Rr]ounds? of erasure|[Ee]rasure[ _]rounds?\b", "purge", ("docs/a.md", "A round of erasure starts.")),
    Retired(r"\bround_\b|\bRound\b", "purge", ("daemon/retention/eraser.h", "Round round_;"),
            inside=("daemon/retention/eraser.*",)),
    # The fields of pb::RetentionInfo keep these names, and their accessors are followed by a parenthesis.
    Retired(r"\berase_before\b(?![(`])", "requested_before", ("state/a.h", "Lsn erase_before;"),
            inside=("state/*", "daemon/*")),
)


def matches(path, patterns):
    return any(fnmatch.fnmatch(path, pattern) for pattern in patterns)


@rule("retired-words", "each word has one meaning", *(dict([word.example]) for word in RETIRED))
def retired_words(tree):
    for word in RETIRED:
        pattern = re.compile(word.pattern)
        for path, text in tree.text.items():
            if matches(path, word.inside) and not matches(path, EXEMPT + word.outside):
                for found in pattern.finditer(text):
                    yield path, text.count("\n", 0, found.start()) + 1, f"replace {found[0]} with {word.replacement}"
