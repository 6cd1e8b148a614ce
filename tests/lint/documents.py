"""Rules for what is written for people: documents and comments name only what exists, and everything that they cite
has an explanation."""

import functools
import re

from tree import rule

FOLDERS = "base|cli|client|cmake|conf|daemon|docs|examples|gate|io|proto|raft|scripts|sim|snapshot|tests|view|wal"
FILE = re.compile(rf"(?<!\]\()(?<![\w/.*-])((?:{FOLDERS})/[\w/.-]*\w|\w+)\.(h|cpp|md|py|txt|proto|cmake)\b(?![*/])")

PLACEHOLDER = re.compile("NAME|TARGET")  # something to be put in: tests/fuzz/TARGET_fuzz.cpp


@rule("files", "a comment or document that names a file which is gone misleads",
      {"docs/tour.md": "See `wal/gone.cpp`.\n", "wal/a.cpp": "// A. Read next: gone.h.\n"})
def files(tree):
    known = {path.rsplit("/", 1)[-1] for path in tree.text} | {"control.pb.h"}  # which is generated
    for path, number, text in tree.prose():
        if "." not in text or path.startswith("tests/lint/"):
            continue
        for found in FILE.finditer(text):
            name = found.group(0)
            example = "/" not in name and found.group(2) in ("txt", "md", "py")
            if example or found.group(2) != "md" and PLACEHOLDER.search(name):
                continue
            if name not in (tree.text if "/" in name else known):
                yield path, number, f"no file {name}"


@functools.lru_cache
def anchors(text):
    """The names that links use for the headings of a document."""
    heads = re.findall(r"^#+ (.*)$", text, re.M)
    return {re.sub(r"[^\w -]", "", head.lower()).replace(" ", "-") for head in heads}


@rule("links", "a link that leads nowhere costs the reader's trust in the others",
      {"README.md": "[more](gone.md), [there](#nowhere)\n"})
def links(tree):
    for path, text in tree.matching("*.md"):
        for number, line in enumerate(text.splitlines(), 1):
            for target, anchor in re.findall(r"\]\((?!https?:|mailto:)([^)#]*)#?([^)]*)\)", line):
                there = ((tree.root / path).parent / target).resolve() if target else tree.root.resolve() / path
                if not there.exists():
                    yield path, number, f"no file {target}"
                elif anchor and anchor not in anchors(there.read_text(encoding="utf-8")):
                    yield path, number, f"no heading #{anchor}"


@rule("functions", "a document that names a function which is gone misleads",
      {"docs/tour.md": "`vanish()` does it\n", "wal/a.cpp": "// A.\n"})
def functions(tree):
    called = set()
    for _, text in tree.matching("*.h", "*.cpp", "*.py", "*.proto"):
        called.update(re.findall(r"\b(\w+)\(", text))
    for path, text in tree.matching("*.md"):
        for number, line in enumerate(text.splitlines(), 1):
            for token in re.findall(r"`(?:[\w:]+::)?(\w+)\(\)`", line):
                if token not in called and not PLACEHOLDER.search(token):
                    yield path, number, f"no function {token}()"


@rule("events", "the names of events are an interface, so docs/reference.md has them all",
      {"docs/reference.md": "- `started` (info): it has\n",
       "wal/a.cpp": '// A.\nvoid f() { log(LogLevel::info, "started"); log(LogLevel::warn, "gone"); }\n'})
def events(tree):
    page = set(re.findall(r"`(\w+)[` ]", tree.text.get("docs/reference.md", "")))
    logged = re.compile(r'LogLevel::(?:info|warn|error),\s*(?:\w+ \? )?"(\w+)"(?: : "(\w+)")?')
    for path, text in tree.matching("daemon/*", "lib/io/*", "wal/*", "snapshot/*"):
        for found in logged.finditer(text):
            for name in filter(None, found.groups()):
                if name not in page:
                    yield path, text.count("\n", 0, found.start()) + 1, f"{name} isn't in docs/reference.md"


@rule("alarms", "`raftctl why` and docs/reference.md explain each alarm: lib/view/alarms.cpp has them all",
      {"lib/view/alarms.cpp": '// A.\n{AlarmKind::known, "is bad"},\n', "docs/reference.md": "| `known` | it is |\n",
       "lib/base/alarm.h": '// A.\ncase AlarmKind::unknown: return "unknown";\n'})
def alarms(tree):
    table = set(re.findall(r"^ *\{AlarmKind::(\w+),", tree.text.get("lib/view/alarms.cpp", ""), re.M))
    page = set(re.findall(r"`(\w+)[` ]", tree.text.get("docs/reference.md", "")))
    for number, line in enumerate(tree.text.get("lib/base/alarm.h", "").splitlines(), 1):
        found = re.search(r'case AlarmKind::(\w+): return "(\w+)"', line)
        if found and (found.group(1) not in table or found.group(2) not in page):
            yield "lib/base/alarm.h", number, f"{found.group(2)} isn't in both"
    for path, text in tree.matching("daemon/*"):
        for found in re.finditer(r'\balarms\.\w+_back\(\s*"', text):
            yield path, text.count("\n", 0, found.start()) + 1, "use format_alarm()"


@rule("marks", "a mark like (H3) that nothing explains stops the reader, and one that nothing cites is dead",
      {"wal/a.cpp": "// A (H3).\n"})
def marks(tree):
    explained = {}
    for path in ("docs/hazards.md", "docs/guarantees.md"):
        for number, line in enumerate(tree.text.get(path, "").splitlines(), 1):
            if head := re.match(r"## ([HP]\d+)\b", line):
                explained[head.group(1)] = (path, number)
    cited = set()
    for path, number, text in tree.prose():
        for mark in re.findall(r"(?<![\w.-])([A-Z]\d+)\b(?! = )", text):
            if path not in ("docs/hazards.md", "docs/test-map.md"):
                cited.add(mark)
            if mark not in explained and mark[0] in "BDHIPS":
                yield path, number, f"{mark} is explained nowhere"
    for mark, (path, number) in explained.items():
        if mark not in cited:
            yield path, number, f"nothing cites {mark}"


@rule("torn", "the formatter breaks a long comment and leaves a word alone on its line: fill the lines again",
      {"wal/a.cpp": "// " + "a" * 100 + "\n// lonely\n// and so on\n"})
def torn(tree):
    alone = re.compile(r"^( *///?) [^\n]{85,}\n\1 {1,4}\S{1,12}\n\1 +[a-z`(]", re.M)
    for path, text in tree.matching("*.h", "*.cpp", "*.proto"):
        yield from ((path, text.count("\n", 0, found.start()) + 2, "one word alone") for found in alone.finditer(text))


def sections(tree, path):
    """{mark: (line of its heading, [(line, test)])} of the guarantees, the hazards or the test map."""
    held, mark, listing = {}, None, False
    for number, text in enumerate(tree.text.get(path, "").splitlines(), 1):
        if text.startswith("## "):
            mark, listing = (re.match(r"## ([HP]\d+)?", text).group(1)), False
            if mark:
                held[mark] = (number, [])
        elif mark:
            listing = text.startswith("**Tested by**") or (listing and bool(text.strip()))
            if listing:
                held[mark][1].extend((number, name) for name in re.findall(r"`([^`]+)`", text))
    return held


@rule("promises", "each promise and each hazard names its tests",
      {"docs/guarantees.md": "## P1 A\n## P2 B\n", "docs/test-map.md": "## P1 A\n**Tested by** `e2e.kill`.\n"})
def promise_without_test(tree):
    tested = {mark for mark, (_, tests) in sections(tree, "docs/test-map.md").items() if tests}
    for path in ("docs/guarantees.md", "docs/hazards.md"):
        for mark, (number, _) in sections(tree, path).items():
            if mark not in tested:
                yield path, number, f"{mark} has no test in docs/test-map.md"


@rule("fast-tier", "scripts/test checks every guarantee against real processes",
      {"docs/test-map.md": "## P1 A\n**Tested by** `e2e.chaos`, `e2e.kill.test_slow`.\n",
       "cmake/e2e.cmake": "set(long_programs chaos)\n",
       "tests/e2e/kill_test.py": "    @long_tier\n    def test_slow(self):\n"})
def guarantee_without_fast_test(tree):
    listed = re.search(r"set\(long_programs ([^)]*)\)", tree.text.get("cmake/e2e.cmake", ""))
    long_programs = listed[1].split() if listed else []

    def is_fast_end_to_end(name):
        kind, program, case, *_ = *name.split("."), "", ""
        source = tree.text.get(f"tests/e2e/{program}_test.py", "")
        # The decorator is on the case itself or on the case's class.
        marked = rf"^(    @long_tier\n(    @.*\n)*|@long_tier\n(@.*\n)*class .*\n(( .*)?\n)*)    def {case}\("
        return kind == "e2e" and program not in long_programs and not re.search(marked, source, re.M)

    for mark, (number, tests) in sections(tree, "docs/test-map.md").items():
        if mark.startswith("P") and not any(is_fast_end_to_end(name) for _, name in tests):
            yield "docs/test-map.md", number, f"{mark} names no end-to-end test of the fast tier"


class Tests:
    """The tests of the tree, by the names that docs/test-map.md explains."""

    def __init__(self, tree):
        self.tree = tree
        self.cases = set()
        for _, text in tree.matching("tests/*.cpp"):
            self.cases.update(".".join(case) for case in re.findall(r"^TEST(?:_F|_P)?\((\w+),\s*(\w+)\)", text, re.M))
        self.cases |= {case.split(".")[0] + ".*" for case in self.cases}
        declared = "\n".join(text for _, text in tree.matching("cmake/*.cmake"))
        self.cases |= {".".join(found) for found in re.findall(r"^raftd_(sim|fuzz)(?:_test)?\((\w+)", declared, re.M)}
        for _, text in tree.matching("tests/mutants/*.txt"):
            self.cases |= {f"mutant.{name}" for name in re.findall(r"^(?:\* )?(\w+): ", text, re.M)}

    def has(self, name):
        first, _, rest = name.partition(".")
        if first == "scenario":
            return rest == "raft" or f"tests/scenarios/{rest.replace('.', '/', 1)}.txt" in self.tree.text
        if first == "e2e":
            program, _, case = rest.partition(".")
            text = self.tree.text.get(f"tests/e2e/{program}_test.py")
            return text is not None and (not case or f"\n    def {case}(self" in text)
        return name in self.cases


@rule("tests", "a promise that rests on a test that is gone rests on nothing",
      {"docs/test-map.md": "## P1 A\n**Tested by** `WalCrash.Append`,\n`WalCrash.Gone`.\n",
       "tests/unit/a_test.cpp": "TEST(WalCrash, Append) {}\n"})
def tests_that_are_gone(tree):
    tests = Tests(tree)
    name = re.compile(r"`((?:scenario|e2e|sim|fuzz|mutant)\.[\w.]+|[A-Z]\w*\.(?:[A-Z]\w*|\*))`")
    for path, text in tree.matching("*.md"):
        for number, line in enumerate(text.splitlines(), 1):
            yield from ((path, number, f"no test {found}") for found in name.findall(line) if not tests.has(found))
