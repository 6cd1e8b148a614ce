#!/usr/bin/env python3
"""Checks the rules that a compiler cannot check, such as layering, the use of threads and clocks, and file names.
documents.py contains the rules for documentation and comments, statements.py those for statements and invariants,
sizes.py the size limits, queues.py the rule for the queues that clients share, defaults.py the rule for deletions,
hints.py the rule for hints, and platforms.py those for other versions of Python and Linux.

usage: lint.py [--root DIR]         check the tree, print each finding, and exit with 1 if there are any
       lint.py PATH_PREFIX...       print only the findings in paths that start with one of the prefixes
       lint.py --self-test          verify that each rule detects an example violation
       lint.py --purity LIBRARY     check that libraft.a uses no clocks, threads, files or sockets
       lint.py --list               print the rules and their reasons
"""

import argparse
import fnmatch
import os
import pathlib
import re
import subprocess
import sys
import tempfile

import defaults  # noqa: F401 (registers its rule)
import documents  # noqa: F401 (registers its rules)
import hints  # noqa: F401 (registers its rule)
import platforms  # noqa: F401 (registers its rules)
import queues  # noqa: F401 (registers its rule)
import sizes  # noqa: F401 (registers its rules)
import statements  # noqa: F401 (registers its rules)
from syntax import PAGES, is_script, only_script
from tree import RULES, Tree, rule, word_rule

# The layers that each layer may include, named as in #include lines. Tests may include everything.
LAYERS = {
    "base": [],
    "raft": ["base"],
    "io": ["base"],
    "wal": ["io", "base"],
    "state": ["proto", "base"],
    "snapshot": ["state", "io", "proto", "base"],
    "proto": ["base"], "conf": ["base"],
    "daemon": ["daemon/bootstrap", "raft", "wal", "snapshot", "state", "proto", "conf", "io", "base"],
    "daemon/bootstrap": ["wal", "snapshot", "state", "proto", "conf", "io", "base"],
    "client": ["proto", "io", "base"],
    "io/asio": ["io", "proto", "base"],
    "sim": ["daemon", "daemon/bootstrap", "gateway", "client", "view", "io", "raft", "wal", "snapshot", "state",
            "backup", "proto", "conf", "base"],
    "view": ["client", "conf", "proto", "base"],
    "gateway": ["view", "client", "conf", "proto", "io", "base"],
    "backup": ["view", "client", "snapshot", "state", "wal", "conf", "proto", "io", "base"],
    "cli": ["backup", "daemon/bootstrap", "view", "client", "proto", "io", "io/asio", "conf", "snapshot", "state",
            "wal", "base"],
}
# For each large layer: its subdirectories from lowest to highest, and the top-level headers that they may include.
SUBDIRECTORIES = {
    "cli": ("framework files tls fsck local cluster backup records membership run commands", ""),
    "client": ("session", "batch types"),
    "daemon": ("bootstrap peers log storage keys retention clients tails requests",
               "component config_history context event_log key_report log_clock"),
    "gateway": ("api backend http kafka", ""),
    "sim": ("history world checks actors monitors gateways", ""),
    "snapshot": ("datadir", "*"),
}
# These files choose the real implementation of the I/O interfaces.
ASIO_USERS = ["daemon/main.cpp", "gateway/main.cpp", "gateway/credential_reloader.h", "client/asio_runner*",
              "daemon/bootstrap/member_keys.h"]
# Headers that are private to some files, although their layer is not. Tests may include them too.
PRIVATE = {"state/state_format.h": ["state/*.cpp"]}
# The directories that make up the installed libraries.
INSTALLED = ["include/*", "lib/base/*", "lib/io/*", "lib/proto/*", "client/*", "raft/*"]
PUBLIC_HEADERS_MAX = 12  # client.h, raft.h and ten supporting headers

# Headers that take seconds to compile, and the files that may include them.
HEAVY = {
    "boost/beast": ["lib/io/asio/http_parser.cpp"],
    "boost/asio": ["lib/io/asio/*", "client/asio_runner*"],
    "boost/context": ["gateway/backend/fiber.h"],  # the only file that tells the sanitizers about its switches
    "boost/json": ["view/record_json.cpp", "view/key_field.cpp"],
    "CLI/": ["cli/framework/flags.cpp", "conf/argument_parser.cpp", "examples/kv/*main.cpp"],
    "toml++/": ["conf/*", "examples/kv/cluster_file.cpp"],
    "nlohmann/": ["snapshot/*", "view/record_json.cpp", "daemon/*", "backup/*", "cli/*", "examples/kv/*"],
    "openssl/": ["lib/base/sha256.cpp", "lib/io/asio/tls*", "lib/io/asio/health_probe.cpp", "cli/tls/authority.cpp",
                 "backup/s3_protocol.cpp"],
    "curl/": ["backup/s3_bucket.cpp"],
    "leveldb/": ["snapshot/leveldb_store.cpp", "tests/*"],
    "gtest/": ["tests/*"],
}

COLUMNS_MAX = 120

# Symbols that libraft.a must not reference.
IMPURE = (r"^(clock_gettime|gettimeofday|time|nanosleep|usleep|sleep|pthread_\w+|open|open64|openat|read|write"
          r"|pread\w*|pwrite\w*|close|fsync|fdatasync|socket|connect|send|recv\w*|poll|epoll_\w+|getenv|rand"
          r"|random|srand|getpid|syscall|printf|puts|fopen|fwrite|fprintf|_ZNSt6chrono.*|_ZNSt13random_device.*"
          r"|_ZNSt6thread.*|_ZNSt18condition_variable.*|_ZSt4cout|_ZSt4cerr)$")


def matches(path, patterns):
    return any(fnmatch.fnmatch(path, pattern) for pattern in patterns)


def layer_of(path):
    """Returns the layer of a source file or of the path in an #include line."""
    if public := re.match(r"(?:include/)?raftd/(raft|client|)", path):
        return public[1] or "base"  # a public header belongs to the layer that implements it
    path = path.removeprefix("lib/")
    nested = "/".join(path.split("/")[:2])
    return nested if nested in LAYERS else path.split("/")[0]


def includes_upward(path, included):
    """Returns True if a file in a subdirectory includes a header that is higher in the same layer."""
    (layer, *source), (_, *target) = path.split("/"), included.removesuffix(".h").split("/")
    order, shared = (names.split() for names in SUBDIRECTORIES.get(layer, ("", "")))
    if len(source) < 2 or not order:
        return False
    if len(target) < 2:
        return not matches(target[0], shared)
    return not {source[0], target[0]} <= set(order) or order.index(target[0]) > order.index(source[0])


@rule("layers", "dependencies point in one direction, so that each layer can be read and tested alone",
      {"lib/base/a.cpp": '// A.\n#include "io/disk.h"\n'})
def layers(tree):
    for path, lines in tree.code(outside=["tests/*", "examples/*"]):
        layer = layer_of(path)
        if layer not in LAYERS:
            yield path, 1, f"{layer} is not listed in LAYERS"
            continue
        allowed = [layer, *LAYERS[layer], *(["io/asio"] if matches(path, ASIO_USERS) else [])]
        for number, line in enumerate(lines, 1):
            if not (included := re.match(r'#include "([^"]+)"', line)):
                continue
            target = layer_of(included[1])
            if "/" not in included[1] or included[1].startswith(("lib/", "include/")):
                yield path, number, f'include "{included[1]}" by a path that starts with its layer'
            elif target not in allowed:
                yield path, number, f"{layer} may not include {target}"
            elif not matches(path, PRIVATE.get(included[1], ["*"])):
                yield path, number, f"{included[1]} is private to {', '.join(PRIVATE[included[1]])}"
            elif target == layer and includes_upward(path, included[1]):
                yield path, number, f"including {included[1]} violates the order in SUBDIRECTORIES"


@rule("public", "include/ is installed unchanged and must stay small and self-contained (design.md#libraries)",
      {"include/raftd/a.h": '// A.\n#pragma once\n#include "base/check.h"\n'})
def public_headers(tree):
    headers = [(path, lines) for path, lines in tree.code() if path.startswith("include/")]
    if len(headers) > PUBLIC_HEADERS_MAX:
        yield headers[-1][0], 1, f"{len(headers)} public headers, at most {PUBLIC_HEADERS_MAX}"
    allowed = re.compile(r'#pragma once|#include (<\w+>|<boost/system/result\.hpp>|"raftd/\w+\.h")')
    for path, lines in headers:
        for number, line in enumerate(lines, 1):
            if line.startswith("#") and not allowed.match(line):
                yield path, number, f"a public header may not contain {line}"
            if re.match(r" *(static |inline )*Result<.*> \w+\(", line):
                yield path, number, "a function that returns a Result must be [[nodiscard]]"


word_rule("fmt", "the installed libraries do not depend on fmt",
          {"client/a.cpp": '// A.\n#include "base/format.h"\n'},
          r'#include [<"](fmt/|base/format\.h)|\bfmt::', outside=["lib/base/format.h"], inside=INSTALLED)


@rule("sources", "a source file that no CMakeLists.txt lists is silently not compiled",
      {"wal/a.cpp": "// A.\n", "wal/CMakeLists.txt": "raftd_add_library(raftd_wal SOURCES b.cpp)\n"})
def sources(tree):
    listed = {os.path.normpath(os.path.join(os.path.dirname(path), name))
              for path, text in tree.matching("*CMakeLists.txt") for name in re.findall(r"[\w./]+\.cpp", text)}
    for path, _ in tree.matching("*.cpp"):
        # raftd_add_program() and raftd_add_fuzz_test() derive the names of their source files.
        if path not in listed and not matches(path, ["*/main.cpp", "tests/fuzz/*_fuzz.cpp"]):
            yield path, 1, "not listed in a CMakeLists.txt"


@rule("heavy", "these headers are slow to compile, so only a few files may include them, one per file",
      {"daemon/a.cpp": "// A.\n#include <boost/asio/io_context.hpp>\n"})
def heavy(tree):
    for path, lines in tree.code(outside=["tests/*"]):
        seen = set()
        for number, line in enumerate(lines, 1):
            included = re.match(r"#include [<\"]([^>\"]+)", line)
            for prefix, where in HEAVY.items():
                if included and included.group(1).startswith(prefix):
                    seen.add(prefix)
                    seen.discard("openssl/")  # OpenSSL is cheap enough to combine with another.
                    if not any(fnmatch.fnmatch(path, pattern) for pattern in where):
                        yield path, number, f"{included.group(1)} belongs in {' '.join(where)}"
                    if len(seen) > 1:
                        yield path, number, f"a second heavy header: {' and '.join(sorted(seen))}"


word_rule("threads", "one loop thread runs all logic; threads and locks live in lib/io/asio/ only",
          {"daemon/a.cpp": "// A.\n#include <mutex>\nstd::mutex m;\n"},
          r"#include <(mutex|atomic|thread|shared_mutex|condition_variable|future|semaphore|latch)>"
          r"|\bstd::(mutex|recursive_mutex|shared_mutex|atomic\w*|jthread|thread\b|condition_variable"
          r"|async\b|future)|\bpthread_\w+|\bthread_local\b",
          # lib/base/bytes.cpp keeps per-thread statistics, and client/use_check detects the application's threads.
          outside=["lib/io/asio/*", "tests/*", "lib/base/bytes.cpp", "client/use_check.*"])

word_rule("foreign", "raftctl may run as root among another user's symbolic links, so use cli/files/files.h",
          {"cli/a.cpp": "// A.\nvoid f(const char* p) { ::chmod(p, 0600); }\n"},
          r"\bofstream\b|(?<!DirectoryBuilder)(?<!\bio)::"
          r"(l?chown|chmod|unlink|rename|mkdir|link|symlink|remove_all|create_dir\w*|permissions)\("
          r"|\bfs::remove\(|\b(O_CREAT|PosixFiles|DirectoryLock::(take|acquire))\b",
          inside=["cli/*", "backup/*"], outside=["cli/files/files.*", "cli/files/directories.*"])

word_rule("paths", "a member changes files only through the directories that it holds open (design.md#directories)",
          {"wal/a.cpp": "// A.\nvoid f(const char* p) { ::unlink(p); }\n"},
          r"\b(ofstream|fopen|AT_FDCWD)\b|(?<!\w)::(unlink|rename|mkdir|rmdir|link|symlink|truncate|opendir)\("
          r"|(?<!\w)::open\(.*O_(CREAT|TRUNC|RDWR)"
          r"|\b(std|fs|filesystem)::(rename|remove_all|create_director\w+|copy_file)\(|\b(fs|filesystem)::remove\(",
          inside=["daemon/*", "wal/*", "snapshot/*", "lib/io/asio/disk*", "lib/io/asio/file*", "lib/io/asio/threads*"])

word_rule("deletion", "only SnapshotFiles deletes a member's snapshot files (daemon/storage/snapshot_files.h)",
          {"daemon/a.cpp": "// A.\nvoid f(io::Files& disk) { (void)disk.remove(path); }\n"},
          r"\b(\w*files_?|disk_?)(\(\))?(\.|->)remove\(|\bremove_leftovers\(",
          inside=["daemon/*"], outside=["daemon/storage/snapshot_files.cpp", "daemon/bootstrap/*"])

word_rule("callers", "a handler charges its caller for what it asks of a member (gateway/backend/caller_requests.h)",
          {"gateway/http/a.cpp": "// A.\nvoid f() { session.open_leader_call(); }\n"},
          r"(\.|->)(open_leader_call|leader_call|open_member_call|open_tail)\(",
          inside=["gateway/http/*", "gateway/kafka/*"])

word_rule("operations", "a route calls client/operations.h, so that each operation is written once for all interfaces",
          {"gateway/http/a.cpp": "// A.\nvoid f() { pb::Request request; }\n"},
          r"\bpb::Request\b", inside=["gateway/http/*"],
          # The first adds the caller and the precondition to a request. A read does not run on a fiber.
          outside=["gateway/http/fiber_handler.cpp", "gateway/http/read_handler.cpp"])

word_rule("attempts", "only LeaderCall decides what a lost attempt means (docs/internals/design.md#lost-attempts)",
          {"gateway/http/a.cpp": "// A.\nbool f() { return call.take_lost_attempts() != 0; }\n"},
          r"\b(take_lost_attempts|is_in_doubt)\(\)",
          # A producer counts the epochs that its own attempts may have raised.
          outside=["client/session/leader_call.*", "client/session/producer.cpp"])

word_rule("clock", "time and randomness are inputs, so that a seed reproduces a simulation",
          {"wal/a.cpp": "// A.\nauto t = std::chrono::steady_clock::now();\n"},
          r"\b(steady_clock|system_clock|high_resolution_clock)::now|\bclock_gettime\s*\("
          r"|\bgettimeofday\s*\(|\bstd::time\s*\(|\brandom_device\b|\bstd::rand\b|\bgetrandom\s*\("
          r"|\bgetentropy\s*\(",
          outside=["lib/io/asio/*", "tests/*", "client/asio_runner*", "sim/*main.cpp", "examples/*"])


@rule("order", "iterating over an unordered container makes simulations nondeterministic",
      {"raft/a.cpp": "// A.\nstd::unordered_map<int, int> peers_;\nvoid f() {\n    for (auto& p : peers_) g(p);\n}\n"})
def order(tree):
    declared = re.compile(r"\bunordered_(?:multi)?(?:map|set)<[^;{}]*>\s+(\w+)\s*[;{=]")
    names = {}
    for path, lines in tree.code():
        if layer_of(path) in ("raft", "daemon", "sim"):
            names.setdefault(layer_of(path), set()).update(declared.findall("\n".join(lines)))
    for path, lines in tree.code():
        for name in names.get(layer_of(path), ()):
            use = re.compile(rf"\bfor\s*\([^;]*:\s*[\w.>-]*\b{name}\)|\b{name}\.(begin|cbegin)\(")
            yield from ((path, n, f"iterates {name}") for n, line in enumerate(lines, 1) if use.search(line))


word_rule("milliseconds", "convert a Duration with ms(), or compare it with milliseconds(N)",
          {"daemon/a.cpp": "// A.\nlong f(Duration d) { return d.ns / 1'000'000; }\n"},
          r"\bns\b[^;/]*?[/<>=] (1'?000'?000|1e6)\b(?!')", outside=["tests/*", "include/raftd/instant.h"])


@rule("file-names", "the names of a cluster's files have one home, lib/base/layout.h",
      {"cli/a.cpp": '// A.\nauto f(std::string dir) { return dir + "/raftd.toml"; }\n'},
      {"daemon/a.cpp": '// A.\nvoid f() { write_file(dir, "erased", text); }\n'})
def file_names(tree):
    """Finds string literals that are paths. A literal with a space is a message, which may name a file."""
    names = r"(?:raftd|cluster|gateway|identity)\.toml|raft(?:d|gate)\.(?:log|pid)|admin\.sock|CURRENT"
    words = r"(?:boots|erased|replaced)"  # These are also JSON keys and labels, so they count only in a path's context.
    pattern = re.compile(rf'"(?:[\w./{{}}:]*[/.])?(?:{names})(?:\.\w+)?"|"[\w./{{}}]*/{words}(?:\.tmp)?"'
                         rf'|"{words}\.tmp"|(?:/|dir,|path,|name ==) "{words}"')
    exempt = ["tests/*", "examples/*", "lib/base/layout.h",
              "snapshot/leveldb_store.cpp",  # LevelDB has a CURRENT of its own.
              "sim/actors/fault_injector.cpp"]  # It matches parts of paths.
    for path, text in tree.matching("*.h", "*.cpp"):
        for number, line in enumerate([] if matches(path, exempt) else text.splitlines(), 1):
            if found := pattern.search(line.split("//")[0]):
                yield path, number, found.group(0)


word_rule("coroutines", "GCC 12 destroys temporaries of co_await expressions twice (design.md#coroutines)",
          {"cli/a.cpp": "// A.\nauto f() { co_await g([v] { h(v); }); }\n"},
          r"\bco_(await|return|yield)\b")


@rule("message-text", "messages may be reworded, so compare Error::reason or another field (design.md#errors)",
      {"gateway/a.cpp": '// A.\nbool f(const Error& e) { return e.message.ends_with("limit"); }\n'})
def message_text(tree):
    """Finds searches in messages. The comment `lint: allow message-text` exempts the rest of its paragraph."""
    message = r"\b(?:what|hint|why|failure|summary|message|sentence|refusal)(?:\(\))?"
    search = r"(?:r?find|starts_?[wW]ith|ends_?[wW]ith|contains|compare|includes|indexOf)"
    phrase = r'"(?!model name")[^"\n]*[a-z] [a-z][^"\n]*"'  # "model name" is a key in /proc/cpuinfo
    pattern = re.compile(rf"{message}(?:\.|->)(?:{search}|substr|replace|slice|match)\("
                         rf'|(?:\.|->){search}\({phrase}|[!=]= {phrase}|" in str\(')
    for path, text in tree.matching("*.h", "*.cpp", "*.py", *PAGES, "scripts/*"):
        is_allowed = False
        for number, line in enumerate([] if path.startswith("tests/") else text.splitlines(), 1):
            is_allowed = "lint: allow message-text" in line or (is_allowed and line.strip() != "")
            if not is_allowed and (found := pattern.search(line)):
                yield path, number, found.group(0)


@rule("sockets", "a server's socket calls go through StreamSocket, which keeps a failing call from spinning",
      {"lib/io/asio/a.cpp": "// A.\nint f(int socket) { return ::accept4(socket, nullptr, nullptr, 0); }\n"})
def sockets(tree):
    # The log, the service manager's socket, raftctl's health probe and sock_diag never repeat a call that has failed.
    allowed = ("stream_socket.cpp", "log_file.cpp", "process.cpp", "health_probe.cpp", "socket_owners.cpp")
    for path, text in tree.matching("lib/*.cpp", "daemon/*.cpp", "gateway/*.cpp", "client/*.cpp"):
        for number, line in enumerate([] if path.endswith(allowed) else text.splitlines(), 1):
            if found := re.search(r"(?<![\w>])::(?:recv|send|accept)\w*\(", line):
                yield path, number, found.group(0)


@rule("survey", "only the survey inspects other processes, so that all commands agree on what is running",
      {"cli/commands/a.cpp": '// A.\nstd::ifstream f("/proc/1/comm");\n'})
def survey(tree):
    for path, text in tree.matching("cli/*.cpp", "cli/*.h"):
        if path.startswith(("cli/local/survey.", "cli/local/processes.", "cli/local/ports.")):
            continue
        for number, line in enumerate(text.splitlines(), 1):
            if found := re.search(r'"/proc(?:"|/[\d{"])|\blist_processes\(', line):
                yield path, number, found.group(0)


@rule("terminal", "raftctl prints only through cli/framework/command.h, which escapes what a terminal receives",
      {"cli/commands/a.cpp": "// A.\nvoid f() { std::cerr << name; }\n"})
def terminal(tree):
    pattern = re.compile(r"std::(?:cout|cerr|clog)\b|\b(?:fmt::print|f?printf|f?puts)\(|\(STD(?:OUT|ERR)_FILENO, ")
    for path, text in tree.matching("cli/*.cpp", "cli/*.h", "view/*.cpp"):
        for number, line in enumerate([] if path.startswith("cli/framework/") else text.splitlines(), 1):
            if (found := pattern.search(line)) and "dup2(" not in line:
                yield path, number, found.group(0)


# These print for as long as they run, or run other commands.
STREAMING_COMMANDS = ("append", "debug_bundle", "debug_wal", "events", "logs", "run", "status", "tail", "top")


@rule("reports", "a command returns a Report, for which the framework chooses the output and the exit code",
      {"cli/commands/a.cpp": "// A.\nint f() { return fail(context, error); }\n"})
def reports(tree):
    pattern = re.compile(r"\bExitCode\b|\bOutput::|(?<![.\w:])(?:fail|fail_as_text|finish_output|print_report)\(")
    for path, text in tree.matching("cli/commands/*.cpp"):
        if path.removeprefix("cli/commands/").removesuffix(".cpp") in STREAMING_COMMANDS:
            continue
        for number, line in enumerate(text.splitlines(), 1):
            if found := pattern.search(line):
                yield path, number, found.group(0)


@rule("helpers", "two test programs must not define the same helper; share it in tests/harness/, or rename one",
      {"tests/e2e/a/a_test.py": '"""A."""\ndef f():\n    pass\n',
       "tests/e2e/a/b_test.py": '"""B."""\ndef f():\n    pass\n'})
def helpers(tree):
    first_paths = {}
    for path, text in tree.matching("tests/e2e/*_test.py"):
        for number, line in enumerate(text.splitlines(), 1):
            found = re.match(r"def (?!setUpModule|tearDownModule)(\w+)", line)
            if found and first_paths.setdefault(found[1], path) != path:
                yield path, number, f"{found[1]} is also in {first_paths[found[1]]}"


@rule("columns", "two files should fit side by side",
      {"scripts/a": "#!/usr/bin/env bash\n# A. --help\nset -euo pipefail\n# " + "x" * COLUMNS_MAX + "\n"},
      {PAGES[0]: "<script>\n// " + "x" * COLUMNS_MAX + "\n</script>\n"})
def columns(tree):
    for path, text in tree.matching("*.h", "*.cpp", "*.py", "*.cmake", "*CMakeLists.txt", "scripts/*", "*.proto",
                                    "*.md", *PAGES):
        if is_script(path):
            text = only_script(text)
        for number, line in enumerate(text.splitlines(), 1):
            if len(line) > COLUMNS_MAX:
                yield path, number, f"{len(line)} columns, at most {COLUMNS_MAX}"


@rule("opening", "a file or its header starts with a comment that states its purpose",
      {"wal/a.h": "#pragma once\n"})
def opening(tree):
    for path, text in tree.matching("*.h", "*.cpp"):
        header = path[:-len(".cpp")] + ".h"
        is_exempt = path.endswith(".cpp") and (header in tree.text or path.startswith("tests/"))
        if not text.startswith("//") and not is_exempt:
            yield path, 1, "no opening comment"
        if path.endswith(".h") and "#pragma once" not in text:
            yield path, 1, "no #pragma once"


@rule("leftovers", "unfinished work belongs in the documentation or the issue tracker",
      {"wal/a.cpp": "// A.\n// TO" + "DO: sync\n"})
def leftovers(tree):
    word = re.compile(r"\b(TO" r"DO|FIX" r"ME|XX" r"X)\b")
    for path, text in tree.matching("*.h", "*.cpp", "*.py", "*.md", "*.cmake", "scripts/*", "*.proto", "*.txt"):
        yield from ((path, n, m.group(0)) for n, line in enumerate(text.splitlines(), 1) if (m := word.search(line)))


word_rule("sleeps", "a test waits for a condition, never for a time",
          {"tests/unit/a_test.cpp": "// A.\nvoid f() { std::this_thread::sleep_for(1s); }\n"},
          r"\bsleep_(for|until)\b|\b(u|nano)?sleep\s*\(",
          outside=["tests/bench/*"])


@rule("skips", "a skipped test prints `NOT TESTED: subject (reason)` for the summary of scripts/test",
      {"tests/unit/a_test.cpp": "// A.\nvoid f() { GTEST_SKIP() << \"not here\"; }\n"})
def skips(tree):
    word = re.compile(r"\bGTEST_SKIP\b|\bskipTest\(|\bunittest\.skip|\bSkipTest\b|SKIP_RETURN_CODE|\bDISABLED\b")
    for path, text in tree.matching("tests/*", "cmake/*"):
        if path.startswith("tests/meta/lint/"):
            continue
        for number, line in enumerate(text.splitlines(), 1):
            if word.search(line) and "NOT TESTED: " not in line:
                yield path, number, "skipped without NOT TESTED"


@rule("imports", "Python programs import by package name, as in `from tests.harness import cluster`",
      {"tests/e2e/a_test.py": "import sys\nsys" ".path.insert(0, '..')\n"})
def imports(tree):
    for path, text in tree.matching("*.py", "scripts/*"):
        if path == "tests/install/pip_test.py":  # This test imports the client from the directory of an installation.
            continue
        for number, line in enumerate(text.splitlines(), 1):
            if re.search(r"\bsys\.path\b", line):
                yield path, number, "changes the module search path"


@rule("scripts", "each script stops at the first error and supports --help",
      {"scripts/a": "#!/usr/bin/env bash\necho hello\n"})
def scripts(tree):
    for path, text in tree.matching("scripts/*"):
        if path.endswith(".sh") or "/" in path[len("scripts/"):] or not text.startswith("#!/usr/bin/env bash"):
            continue
        if not re.search(r"^set -euo pipefail$", text, re.M):
            yield path, 1, "no set -euo pipefail"
        if "--help" not in text:
            yield path, 1, "no --help"


def target_of(path):
    """Returns the directory whose CMakeLists.txt compiles `path`."""
    return "/".join(path.split("/")[:3 if path.startswith(("tests/unit/", "tests/simulated/")) else 2]) \
        if path.startswith("tests/") else layer_of(path)


@rule("names", "a unity build compiles a target's files together, so file-scope names must differ",
      {"wal/a.cpp": "// A.\nnamespace {\nconstexpr int kBytes = 1;\n}  // namespace\n",
       "wal/sub/b.cpp": "// B.\nnamespace {\nconstexpr int kBytes = 2;\n}  // namespace\n"})
def names(tree):
    declared = re.compile(r"(?:struct|class|enum class|enum|union) (\w+)\b(?! *;|::)|using (\w+) =|"
                          r"(?:static )?constexpr [^=({]*?(\w+)(?: = |\{|\[)")
    known = {}
    headers_first = sorted(tree.code(outside=["tests/support/*", "tests/fuzz/*", "tests/bench/*",
                                              "tests/simulated/model/*", "examples/*", "*main.cpp"]),
                           key=lambda file: not file[0].endswith(".h"))
    for path, lines in headers_first:
        target = target_of(path)
        inside = False
        for number, line in enumerate(lines, 1):
            if line.startswith("namespace {"):
                inside = True
            elif line.startswith("}") and "namespace" in tree.text[path].splitlines()[number - 1]:
                inside = False
            found = declared.match(line) if inside or path.endswith(".h") else None
            name = found and next(group for group in found.groups() if group)
            # An identical alias may be repeated.
            first, same = known.setdefault((target, name), (path, line)) if name else (path, line)
            if inside and first != path and not (line.startswith("using") and same == line):
                yield path, number, f"{name} is also a name in {first}"


def purity(library):
    """Returns the undefined symbols of the archive that match IMPURE."""
    listed = subprocess.run(["nm", "--undefined-only", "--format=just-symbols", library],
                            check=True, capture_output=True, text=True).stdout
    names = {line.split("@")[0] for line in listed.splitlines() if line and not line.endswith(":")}
    return sorted(name for name in names if re.match(IMPURE, name))


def check(root, prefixes):
    tree = Tree(root)
    count = 0
    for name, reason, _, function in RULES:
        for path, number, description in function(tree):
            if prefixes and not path.startswith(tuple(prefixes)):
                continue
            print(f"{path}:{number}: {name}: {description} ({reason})")
            count += 1
    print(f"lint: {len(tree.text)} files, {len(RULES)} rules, {count} findings")
    return 1 if count else 0


def self_test():
    """Checks that each rule reports its example violations and accepts a clean tree."""
    bad = []
    for name, _, examples, function in RULES:
        for number, example in enumerate(examples, 1):
            with tempfile.TemporaryDirectory() as root:
                for path, text in example.items():
                    file = pathlib.Path(root) / path
                    file.parent.mkdir(parents=True, exist_ok=True)
                    file.write_text(text, encoding="utf-8")
                if not list(function(Tree(root))):
                    bad.append(f"{name}: missed example violation {number}")
        with tempfile.TemporaryDirectory() as root:
            clean = pathlib.Path(root) / "wal" / "a.h"
            clean.parent.mkdir()
            clean.write_text('// A.\n#pragma once\n#include "io/disk.h"\n// std::mutex appears only in a comment\n'
                             'void f() { if (a ? b : c) g(d ? "?" : e, (h ? 1 : 2) + (i ? 3 : 4)); }\n'
                             'A g() { if (const B* p = h([a = 1](int b = 2) { c = b; })) return {.a = 1}; }\n')
            page = pathlib.Path(root) / PAGES[0]
            page.parent.mkdir(parents=True)
            page.write_text("<script>\nif (/a=b?/.test(`c = ${d?.e ?? 1}`)) f = g === 1 ? '?' : 2;\n</script>\n")
            found = [description for _, _, description in function(Tree(root))]
            if found:
                bad.append(f"{name}: false positive: {found}")
    with tempfile.TemporaryDirectory() as root:
        source = pathlib.Path(root) / "a.cpp"
        source.write_text("#include <ctime>\nlong f() { return std::time(nullptr); }\n")
        subprocess.run(["g++", "-c", source, "-o", f"{root}/a.o"], check=True)
        subprocess.run(["ar", "rc", f"{root}/a.a", f"{root}/a.o"], check=True)
        if purity(f"{root}/a.a") != ["time"]:
            bad.append("purity: missed a call to time()")
    for line in bad:
        print(line)
    print(f"lint: {len(RULES) + 1} rules tested on example violations, {len(bad)} failed")
    return 1 if bad else 0


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--root", default=pathlib.Path(__file__).resolve().parents[3])
    parser.add_argument("--self-test", action="store_true")
    parser.add_argument("--purity", metavar="LIBRARY")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("prefixes", nargs="*", metavar="PATH_PREFIX")
    options = parser.parse_args()
    if options.self_test:
        return self_test()
    if options.purity:
        impure = purity(options.purity)
        for name in impure:
            print(f"{options.purity}: {name} (the Raft core must not use clocks, threads, files or sockets)")
        print(f"purity: {len(impure)} findings")
        return 1 if impure else 0
    if options.list:
        for name, reason, _, _ in RULES:
            print(f"{name}: {reason}")
        return 0
    return check(options.root, options.prefixes)


if __name__ == "__main__":
    sys.exit(main())
