"""Finds untested branches in llvm-cov's export.

Only the outermost untested branch is listed, and a failing CHECK does not count as a branch.
"""

import collections
import dataclasses
import functools
import pathlib
import re
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[3]
PRODUCT = ("raft", "wal", "snapshot", "lib/proto", "daemon", "lib/base", "lib/io",
           "client", "gateway", "conf", "view", "backup", "cli")
QUOTED_MAX = 56  # Conditions are truncated to this length, so that a branch fits on one line.
# For a branch, `count` and `false` are the number of times that the condition was true and false.
Region = collections.namedtuple("Region", "begin end count false file expands kind")
CODE, EXPANSION = 0, 1


@dataclasses.dataclass(frozen=True, order=True)
class Location:
    file: str
    line: int
    what: str

    def __str__(self):
        return f"{self.file}:{self.line}: {self.what}"


def directory_of(file):
    """Returns the source directory of `file`, such as "daemon" or "lib/io"."""
    return "/".join(file.split("/")[:2 if file.startswith("lib/") else 1])


@functools.cache
def of_product(path):
    """Returns `path` relative to the source tree, or None for test, third-party and generated code."""
    name = path.removeprefix(f"{ROOT}/")
    return name if directory_of(name) in PRODUCT else None


@functools.cache
def lines_of(file):
    return (ROOT / file).read_bytes().split(b"\n")  # columns count bytes


def text_between(file, begin, end):
    lines = lines_of(file)[begin[0] - 1:end[0]]
    lines[-1] = lines[-1][:end[1] - 1]
    lines[0] = lines[0][begin[1] - 1:]
    return " ".join(b" ".join(lines).decode().split())


def quoted(text):
    return f"`{text}`" if len(text) <= QUOTED_MAX else f"`{text[:QUOTED_MAX - 1].rstrip()}…`"


def region_of(row):
    false = row[5] if len(row) == 9 else None
    return Region((row[0], row[1]), (row[2], row[3]), row[4], false, *row[-3:])


def plain_names(symbols):
    """Demangles each symbol to Class::function. llvm-cov prefixes local symbols with their file name."""
    names = subprocess.run(["c++filt", "--no-params"], input="\n".join(each.split(":")[-1] for each in symbols),
                           capture_output=True, text=True, check=True).stdout.splitlines()
    for name in names:
        name, operator, sign = re.sub(r"\[abi:\w+\]", "", name).partition("::operator")
        while (shorter := re.sub(r"<[^<>]*>|\(anonymous namespace\)::", "", name)) != name:
            name = shorter
        parts = (name + operator + sign).split("::")
        yield "::".join(parts[-2:] if len(parts) > 1 and parts[-2][:1].isupper() else parts[-1:])


class Findings:
    """Branch coverage. `outcomes` tells whether each outcome was taken, and `untaken` lists the outermost gaps."""

    def __init__(self, functions):
        # Templates and inline functions appear many times, so counts are summed by source location.
        self.bodies = collections.defaultdict(dict)  # file: {(begin, end): name}
        self.runs = collections.defaultdict(collections.Counter)  # file: {(begin, end): how often that code ran}
        self.branches = collections.defaultdict(lambda: [0, 0])  # (file, begin, end, is it in a macro): true, false
        functions = [each for each in functions if of_product(each["filenames"][0])]
        for function, name in zip(functions, plain_names(each["name"] for each in functions)):
            self.add(function, name)
        self.outcomes, untaken = {}, set()
        for location, counts in self.branches.items():
            untaken.update(self.classify(*location, counts))
        untaken.update(self.never_called())
        self.untaken = sorted(untaken)

    def add(self, function, name):
        file = of_product(function["filenames"][0])
        regions = [region_of(row) for row in function["regions"]]
        self.bodies[file].setdefault((regions[0].begin, regions[0].end), name)
        for region in regions:
            if region.file == 0 and region.kind == CODE:
                self.runs[file][region.begin, region.end] += region.count
        macros = {region.expands: region for region in regions if region.kind == EXPANSION}
        for branch in map(region_of, function["branches"]):
            at = branch
            while at.file != 0:
                at = macros[at.file]
            counts = self.branches[file, at.begin, at.end, branch.begin if at is not branch else None]
            counts[0] += branch.count
            counts[1] += branch.false

    def was_run(self, file, at, excluded=None):
        around = [span for span in self.runs[file] if span[0] <= at < span[1] and span != excluded]
        return not around or self.runs[file][max(around, key=lambda span: (span[0], -span[1][0], -span[1][1]))] > 0

    def locate(self, file, at, subject):
        outermost = min(span for span in self.bodies[file] if span[0] <= at < span[1])
        return Location(file, at[0], f"{self.bodies[file][outermost]}: {subject}")

    def classify(self, file, begin, end, in_macro, counts):
        text = text_between(file, begin, end)
        before = text_between(file, (begin[0], 1), begin)
        if in_macro and re.match(r"D?CHECK", text) or before.endswith("switch ("):
            return  # The compiler checks that a switch without a default is exhaustive.
        if counts == [0, 0] and self.was_run(file, begin):
            return  # a constant, as in `while (true)`
        outcomes = {"is never true": counts[0], "is never false": counts[1]}
        if re.match(r"case\b|default\b", text):
            outcomes = {"is never taken": counts[0]}
        elif in_macro and text.startswith("TRY"):
            text = text_between(file, begin, (begin[0], len(lines_of(file)[begin[0] - 1]) + 1)).partition(";")[0]
            outcomes = {"never fails": counts[0], "always fails": counts[1]}
        elif text == ":":
            text = before.rpartition("for (")[2]
            text = f"for ({text} :"
            outcomes = {"is always empty": counts[0], "never runs to its end": counts[1]}
        for outcome, count in outcomes.items():
            self.outcomes[file, begin, end, in_macro, outcome] = count > 0
            if count == 0 and counts != [0, 0]:
                yield self.locate(file, begin, f"{quoted(text)} {outcome}")

    def never_called(self):
        for file, bodies in self.bodies.items():
            for span in bodies:
                if self.runs[file][span] > 0 or not self.was_run(file, span[0], excluded=span):
                    continue
                inner = any(other[0] < span[0] < other[1] for other in bodies)
                subject = f"{quoted(text_between(file, *span))} is never called" if inner else "is never called"
                yield self.locate(file, span[0], subject)
