"""Mutation testing: applies a small change to a copy of the code and checks that a test fails. See scripts/mutants.

The *.txt files in this directory list the mutants, separated by blank lines:

    * name: description                a leading star makes the long tier always run the mutant
    directory/file.cpp
      context line                     needed if the original code occurs more than once
    - original code
    + mutated code                     both may span several lines
    > test_raft --gtest_filter=...     a program in the build directory, or: e2e NAME [CLASS.TEST]

Matching ignores whitespace and comments. The test lint.mutants fails if a mutant no longer matches the code.
"""

import argparse
import concurrent.futures
import functools
import json
import os
import pathlib
import re
import shlex
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time

ROOT = pathlib.Path(__file__).resolve().parents[3]
CHANGED_MAX = 10  # Limits the mutants that --changed runs.
TIMEOUT_SECONDS = 240  # Each mutant should name a fast test.
# The simulator batch that --shrink runs, unless the mutant's test is itself a simulator batch.
BATCH = "raftsim --profile swarm --seeds 40"
SIMULATED = ("raft/", "wal/", "state/", "snapshot/", "daemon/", "client/")


class MutantError(Exception):
    """A mutant is malformed or does not match the code."""


class Mutant:
    """A change to one source file, and the test that must detect the change."""

    def __init__(self, block):
        lines = block.splitlines()
        head, self.file, body, test = lines[0], lines[1], lines[2:-1], lines[-1]
        self.always = head.startswith("*")
        self.name, _, self.why = head.lstrip("* ").partition(": ")
        good = all((line + " ")[:2] in ("- ", "+ ", "  ") for line in body)
        if not self.why or not test.startswith("> ") or not good:
            raise MutantError(f"cannot parse the mutant that starts with: {head}")
        if not self.file.endswith(".cpp"):
            raise MutantError(f"{self.name}: {self.file} is not a .cpp file, so it cannot be mutated")
        self.test = test[2:]
        self.before = [line[2:].strip() for line in body if line[0] != "+"]
        self.after = [line[2:] for line in body if line[0] != "-"]

    def mutated_source(self):
        """Returns the text of the source file with the mutation applied."""
        text = (ROOT / self.file).read_text()
        tokens = code_tokens(text)
        words = [token[0] for token in tokens]
        expected = [token[0] for token in code_tokens("\n".join(self.before))]
        spans = [(tokens[at].start(), tokens[at + len(expected) - 1].end())
                 for at, word in enumerate(words) if word == expected[0] and words[at:at + len(expected)] == expected]
        if len(spans) > 1:  # Prefer a match that consists of complete lines.
            spans = [(begin, end) for begin, end in spans
                     if not text[:begin].rpartition("\n")[2].strip() and re.match(r" *(//|\n)", text[end:])]
        if len(spans) != 1:
            raise MutantError(f"{self.name}: its original code occurs {len(spans)} times in {self.file}")
        return text[:spans[0][0]] + "\n".join(["", *self.after, ""]) + text[spans[0][1]:]


@functools.cache
def code_tokens(text):
    """Returns the C++ tokens of `text` as match objects, without comments."""
    return [token for token in re.finditer(r"""//.*|'\\?"'|"(?:\\.|[^"\\\n])*"|\w+|\S""", text)
            if not token[0].startswith("//")]


def e2e_module(name):
    """Returns the module name of the end-to-end test program e2e.`name`."""
    scripts = list((ROOT / "tests/e2e").rglob(f"{name}_test.py"))
    if len(scripts) != 1:
        raise MutantError(f"expected one file named {name}_test.py, found {len(scripts)}")
    return f"tests.e2e.{scripts[0].parent.name}.{scripts[0].stem}"


def table():
    """Returns all mutants in file order."""
    mutants = []
    for path in sorted(ROOT.glob("tests/meta/mutants/*.txt")):
        text = re.sub(r"^#.*\n", "", path.read_text(), flags=re.M)
        mutants += [Mutant(block) for block in re.split(r"\n\n+", text.strip())]
    names = [mutant.name for mutant in mutants]
    if twice := {name for name in names if names.count(name) > 1}:
        raise MutantError(f"two mutants have the name {', '.join(twice)}")
    return mutants


class Build:
    """Compiles and links mutants with the commands of an existing build directory."""

    def __init__(self, directory):
        self.directory = pathlib.Path(directory).resolve()
        self.compile, self.linked = {}, {}
        for entry in json.loads((self.directory / "compile_commands.json").read_text()):
            source = pathlib.Path(entry["file"])
            is_unity = "/Unity/" in entry["file"]
            for file in re.findall(r'^#include "(.*)"', source.read_text(), re.M) if is_unity else [str(source)]:
                self.compile.setdefault(file, shlex.split(entry["command"]))

    def ninja(self, *arguments):
        return subprocess.run(["ninja", "-C", self.directory, "-t", *arguments], check=True, capture_output=True,
                              text=True).stdout

    def compiled(self, mutant, into):
        """Compiles the mutated file. Returns the new object file and the object file that it overrides."""
        command = list(self.compile[str(ROOT / mutant.file)])
        copy, object_file = into / pathlib.Path(mutant.file).name, into / "mutant.o"
        copy.write_text(mutant.mutated_source())
        output, source = command.index("-o") + 1, command.index("-c") + 1
        replaced, command[output], command[source] = command[output], str(object_file), str(copy)
        command = [word for word in command if word != "-Werror"] + ["-w"]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise MutantError(f"{mutant.name} doesn't compile:\n{done.stderr[:2000]}")
        return object_file, replaced

    def link(self, program, object_file, replaced, into):
        """Links `program` with the mutated object first. Returns False if the program does not use the file."""
        if program not in self.linked:
            self.linked[program] = (self.ninja("inputs", program).splitlines(),
                                    self.ninja("commands", program).splitlines()[-1])
        inputs, command = self.linked[program]
        if replaced not in inputs:
            return False
        words = shlex.split(command.split("&& ")[1])
        first = next(at for at, word in enumerate(words) if word.endswith(".o"))
        words[words.index("-o") + 1] = str(into / program)
        words[first:first] = [str(object_file), "-Wl,--allow-multiple-definition"]
        done = subprocess.run(words, cwd=self.directory, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise MutantError(f"{program} doesn't link:\n{done.stderr[:2000]}")
        return True


class Runs:
    """Runs tests against mutants, and runs each test once against the unmodified code."""

    def __init__(self, build):
        self.build = build
        self.baseline, self.baseline_locks = {}, {}
        self.default_ports = threading.Lock()  # held by the tests that run commands from the documentation

    def run(self, test, directory):
        """Returns the test's exit code and the end of its output, or None if the test timed out."""
        words = shlex.split(test)
        environment = dict(os.environ, RAFTD_BUILD=str(directory), PYTHONPATH=str(ROOT), PYTHONDONTWRITEBYTECODE="1",
                           GTEST_FAIL_FAST="1")
        if words[0] == "e2e":
            words = [sys.executable, "-m", e2e_module(words[1]), *words[2:]]
        else:
            words[0] = str(directory / words[0])
        with self.default_ports if test.startswith(("e2e running", "e2e transcript")) else threading.Lock():
            try:
                done = subprocess.run(words, cwd=self.build.directory, env=environment, capture_output=True, text=True,
                                      errors="replace", timeout=TIMEOUT_SECONDS, stdin=subprocess.DEVNULL, check=False)
            except subprocess.TimeoutExpired:
                return None
        return done.returncode, done.stdout[-600:] + done.stderr[-600:]

    def passes(self, test):
        """Returns the cached result of run() for the unmodified code. A test that always fails detects nothing."""
        with self.baseline_locks.setdefault(test, threading.Lock()):
            if test not in self.baseline:
                self.baseline[test] = self.run(test, self.build.directory)
            return self.baseline[test]

    def detects(self, mutant):
        """Returns (is_detected, details). is_detected is None if this machine cannot run the test."""
        with tempfile.TemporaryDirectory(prefix="raftd-mutant-") as temporary:
            directory = pathlib.Path(temporary)
            object_file, replaced = self.build.compiled(mutant, directory)
            programs = programs_of([mutant])
            if not [program for program in programs if self.build.link(program, object_file, replaced, directory)]:
                raise MutantError(f"{mutant.name}: {mutant.file} is not linked into {' or '.join(programs)}")
            for program in programs:  # raftctl resolves symbolic links to find raftd, so copy the programs.
                if not (directory / program).exists():
                    shutil.copy2(self.build.directory / program, directory)
            for other in self.build.directory.iterdir():
                if not (directory / other.name).exists():
                    (directory / other.name).symlink_to(other)
            ended = self.run(mutant.test, directory)
        if ended is None:
            return False, f"timed out after {TIMEOUT_SECONDS} s"
        code, output = ended
        if code == 0:
            return None if "NOT TESTED: " in output else False, ""
        # A batch of simulations ends at its first failure, so only that seed has to pass without the mutant.
        failed_seed = re.search(r"raftsim --seed .*(?= --trace$)", output, re.M)
        baseline = self.passes(failed_seed[0] if failed_seed and mutant.test.startswith("raftsim ") else mutant.test)
        if baseline is None or baseline[0] != 0:
            return False, f"the test also fails on the unmodified code: {baseline}"
        return True, ""


def smallest(build, mutant, into):
    """Writes the smallest scenario in which the simulator detects the mutant.

    Returns the number of events (None if there is no scenario) and a message."""
    scenario = into / f"{mutant.name}.txt"
    with tempfile.TemporaryDirectory(prefix="raftd-mutant-") as temporary:
        directory = pathlib.Path(temporary)
        if not build.link("raftsim", *build.compiled(mutant, directory), directory):
            return None, "the file is not linked into the simulator"

        def raftsim(location, *arguments):
            return subprocess.run([location / "raftsim", *arguments], capture_output=True, text=True, errors="replace",
                                  timeout=3 * TIMEOUT_SECONDS, check=False)

        batch = mutant.test if mutant.test.startswith("raftsim ") else BATCH
        try:
            done = raftsim(directory, "--shrink", *batch.split()[1:])
        except subprocess.TimeoutExpired:
            return None, "the simulator timed out"
        if not done.stdout:
            return None, "no run fails" if done.returncode == 0 else "the simulator crashes"
        scenario.write_text(done.stdout)
        if raftsim(directory, "--scenario", scenario).returncode != done.returncode:
            raise MutantError(f"{scenario} does not reproduce the failure")
        if raftsim(build.directory, "--scenario", scenario).returncode != 0:
            raise MutantError(f"{scenario} fails without the mutant, too")
    return done.stdout.count("\nat "), done.stderr.splitlines()[-1]


def shrink(build, mutants):
    into = build.directory / "shrunk"
    into.mkdir(exist_ok=True)
    sizes, errors = [], []

    def try_mutant(mutant):
        try:
            return smallest(build, mutant, into)
        except MutantError as error:
            errors.append(error)
            return None, f"WRONG: {error}"

    mutants = [mutant for mutant in mutants if mutant.file.startswith(SIMULATED)]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for mutant, (events, message) in zip(mutants, pool.map(try_mutant, mutants)):
            print(f"{mutant.file}  {mutant.name}: {message}", flush=True)
            sizes += [] if events is None else [events]
    if sizes:
        print(f"{len(sizes)} scenarios in {into}: the median has {statistics.median(sizes):g} events, "
              f"the largest {max(sizes)}")
    return 1 if errors or not sizes else 0


def programs_of(mutants):
    found = set()
    for mutant in mutants:
        first = mutant.test.split()[0]
        found |= {"raftd", "raftctl", "raftgate"} if first == "e2e" else {first}
    return sorted(found)


def changed():
    """Returns the files that changed in the last commit or in the working tree."""
    found = set()
    for command in (["diff", "--name-only", "HEAD"], ["show", "--name-only", "--format=", "HEAD"]):
        done = subprocess.run(["git", *command], cwd=ROOT, capture_output=True, text=True, check=False)
        found |= set(done.stdout.split("\n"))
    return found


def chosen(options):
    mutants = table()
    stale = []
    for mutant in mutants:
        try:
            mutant.mutated_source()
            if mutant.test.startswith("e2e "):
                e2e_module(mutant.test.split()[1])
        except MutantError as error:
            stale.append(str(error))
    if stale:
        raise MutantError("\n".join(stale))
    if options.always:
        mutants = [mutant for mutant in mutants if mutant.always]
    if options.changed:
        files = changed()
        mutants = [mutant for mutant in mutants if mutant.file in files][:CHANGED_MAX]
    return [mutant for mutant in mutants if re.search(options.pattern, f"{mutant.file} {mutant.name}")]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--build")
    parser.add_argument("--always", action="store_true")
    parser.add_argument("--changed", action="store_true")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--shrink", action="store_true")
    parser.add_argument("--programs", action="store_true")
    parser.add_argument("pattern", nargs="?", default="")
    options = parser.parse_args()
    mutants = chosen(options)
    if options.programs:
        print(*(["raftsim"] if options.shrink else programs_of(mutants)))
    if options.list:
        for mutant in mutants:
            print(f"{mutant.file}: {mutant.name}: {mutant.why}\n    {mutant.test}")
    if not options.build:
        return 0
    if options.shrink:
        return shrink(Build(options.build), mutants)
    runs, started, missed, skipped = Runs(Build(options.build)), time.monotonic(), 0, 0

    def try_mutant(mutant):
        since = time.monotonic()
        try:
            is_detected, cause = runs.detects(mutant)
        except MutantError as error:
            is_detected, cause = False, str(error)
        return mutant, is_detected, cause, time.monotonic() - since

    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for mutant, is_detected, reason, elapsed in pool.map(try_mutant, mutants):
            if is_detected is None:
                skipped += 1
                print(f"NOT TESTED: the mutant {mutant.name} (its test can't run here: {mutant.test})", flush=True)
                continue
            missed += not is_detected
            print(f"{'detected' if is_detected else 'SURVIVED'} {elapsed:6.1f} s  {mutant.file}  {mutant.name}"
                  + ("" if is_detected else f"\n    {mutant.why}; {mutant.test}\n    {reason}"), flush=True)
    tried = len(mutants) - skipped
    print(f"{tried - missed} of {tried} mutants were detected in {time.monotonic() - started:.0f} s")
    if not mutants and not options.changed:  # A commit may change no file that has mutants.
        return 1
    return 1 if missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except MutantError as fault:
        sys.exit(f"mutants: {fault}")
