"""Selects tests in a configured build, installs and builds what they need, runs them, and prints a summary.
scripts/test calls this program, and documents the options.

usage: python3 -m tests.run_tier BUILD_DIR START_TIME LABELS [--no-setup] [--require-all] [PATTERN]

LABELS is a regular expression for the labels of the tests, such as `fast|ci`.
"""

import argparse
import collections
import contextlib
import fcntl
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import time
import tomllib
from xml.etree import ElementTree

from tests import measure
from tests.harness.tiers import TIERS, tiers_of_cases

ROOT = pathlib.Path(__file__).resolve().parents[1]
# End-to-end tests spend most of their time waiting. Each needs one of the 74 port ranges of tests/harness/cluster.py.
JOBS = min(4 * len(os.sched_getaffinity(0)), 32)

# `programs` are CMake targets, and `needs` are groups of packages for scripts/setup.
Test = collections.namedtuple("Test", "name tier programs needs command")
Result = collections.namedtuple("Result", "name seconds cpu_seconds has_passed output")


def run(*command):
    """Runs the command and returns its exit code. Meanwhile, reaps the processes that outlive their tests."""
    process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL)
    process.returncode = os.waitstatus_to_exitcode(measure.wait_for(process.pid))
    return process.returncode


def output_of(*command):
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


def children():
    """Returns the process IDs of this process's children, after reaping those that have exited."""
    measure.reap_exited()
    pids = []
    for status in pathlib.Path("/proc").glob("[0-9]*/status"):
        with contextlib.suppress(OSError):
            if f"\nPPid:\t{os.getpid()}\n" in status.read_text(errors="replace"):
                pids.append(int(status.parent.name))
    return pids


def stop_descendants():
    """Stops what an interrupted run has left. Tests get SIGTERM and five seconds to clean up, and then SIGKILL."""
    deadline, signaled = time.monotonic() + 5, set()
    while pids := children():
        for pid in pids:
            if time.monotonic() > deadline:
                os.kill(pid, signal.SIGKILL)
            elif pid not in signaled:
                os.kill(pid, signal.SIGTERM)
        signaled.update(pids)
        time.sleep(0.05)


def list_tests(build, *selection):
    """Returns the tests that the ctest arguments `selection` select, with the fixtures that those tests require."""
    listing = json.loads(output_of("ctest", "--test-dir", build, "--show-only=json-v1", *selection))
    tests = []
    for test in listing["tests"]:
        [labels] = [each["value"] for each in test["properties"] if each["name"] == "LABELS"]
        [tier] = set(TIERS) & set(labels)
        programs = [label.removeprefix("builds:") for label in labels if label.startswith("builds:")]
        needs = [label.removeprefix("needs:") for label in labels if label.startswith("needs:")]
        tests.append(Test(test["name"], tier, programs, needs, test["command"]))
    return tests


def test_sources(build, programs):
    """Returns the C++ files in tests/ that are compiled for `programs`."""
    sources = set()
    for file in map(build.joinpath, output_of("ninja", "-C", build, "-t", "inputs", *programs).splitlines()):
        if file.parent.name == "Unity" and file.suffix == ".cxx":
            sources.update(map(pathlib.Path, re.findall(r'^#include "(.*)"', file.read_text(), re.M)))
        elif file.suffix == ".cpp":
            sources.add(file)
    return {file.resolve() for file in sources if file.resolve().is_relative_to(ROOT / "tests")}


def check_budgets(build):
    """Prints the estimated cost of each tier in budget.toml, and returns the tiers that exceed their budgets."""
    all_tests = list_tests(build)
    cases = collections.Counter(tier for file in ROOT.glob("tests/e2e/*/*_test.py")
                                for tier in tiers_of_cases(file.read_text(encoding="utf-8")).values())
    compiled, exceeded = set(), []
    print("== budget (tests/budget.toml)")
    for tier, budget in tomllib.loads((ROOT / "tests/budget.toml").read_text()).items():
        tests = [test for test in all_tests if test.tier == tier]
        # A file is charged only to the first tier that compiles it.
        sources = test_sources(build, {program for test in tests for program in test.programs}) - compiled
        compiled |= sources
        counts = {
            "e2e_case": cases[tier],
            "seed": sum(int(test.command[test.command.index("--seeds") + 1])
                        for test in tests if "--seeds" in test.command),
            "line": sum(file.read_bytes().count(b"\n") for file in sources),
            "other_test": sum(test.name.startswith(("lint.", "install.", "script.")) for test in tests),
        }

        cost = round(sum(count * budget["prices"][unit] for unit, count in counts.items()))
        contents = ", ".join(f"{count} {unit}s" for unit, count in counts.items())
        print(f"{tier}: {cost} of {budget['cpu_seconds']} estimated CPU seconds, for {contents}")
        if cost > budget["cpu_seconds"]:
            exceeded.append(tier)
    return exceeded


def step(name, *command):
    """Like `step` in scripts/lib.sh. Exits if the command fails."""
    print(f"== {name}", flush=True)
    start = time.monotonic()
    if run(*command) != 0:
        sys.exit(f"test: the {name} failed")
    print(f"   {name}: {time.monotonic() - start:.1f} s", flush=True)


def prepare(tests, options):
    """Installs the packages and builds the programs that the tests need."""
    needs = sorted({group for test in tests for group in test.needs})
    if needs and not options.no_setup:
        step("setup of the tests' tools", "scripts/setup", *needs)
    programs = sorted({program for test in tests for program in test.programs})
    if programs:
        step("build", "scripts/build", "dev", *programs)


def read_result(case):
    """Converts a test case of ctest's JUnit report. A test that ctest has killed reports no CPU time."""
    output = case.findtext("system-out", "")
    cpu_seconds = re.findall(rf"^{measure.PREFIX}(\S+)$", output, re.M) or [0]
    has_passed = case.get("status") == "run"
    return Result(case.get("name"), float(case.get("time")), float(cpu_seconds[-1]), has_passed, output)


def run_ctest(build, selection):
    """Returns ctest's exit code and one Result for each test."""
    print("== tests", flush=True)
    report = build / "Testing" / "results.xml"
    report.unlink(missing_ok=True)
    code = run("ctest", "--preset", "dev", "--parallel", str(JOBS), *selection,
               "--output-junit", report, "--test-output-size-passed", "10000000")
    cases = ElementTree.parse(report).iter("testcase") if report.exists() else []
    return code, [read_result(case) for case in cases]


def count_cases(result):
    """Returns the number of cases that GoogleTest or unittest ran, or 1 for any other kind of test."""
    counts = re.findall(r"^(?:\[=+\]|Ran) (\d+) tests? (?:from .* ran\.|in )", result.output, re.M)
    return int(counts[-1]) if counts else 1


def print_summary(results, skipped):
    print("== most expensive tests")
    for result in sorted(results, key=lambda result: -result.cpu_seconds)[:10]:
        print(f"{result.cpu_seconds:8.1f} CPU s {result.seconds:8.1f} s  {result.name}")
    if skipped:
        print("== skipped on this machine", *skipped, sep="\n")
    kinds = collections.Counter(result.name.split(".")[0] for result in results)
    failed = [result.name for result in results if not result.has_passed]
    print("== summary")
    print(f"{len(results)} tests ({', '.join(f'{count} {kind}' for kind, count in sorted(kinds.items()))}) "
          f"with {sum(map(count_cases, results))} cases")
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed{': ' if failed else ''}{' '.join(failed)}")
    print(f"CPU time of the tests: {sum(result.cpu_seconds for result in results):.0f} s")


def run_tier(options):
    """Runs the selected tests and prints the summary. Returns True if all tests passed."""
    selection = ["-L", f"^({options.labels})$", "-R", options.pattern]
    tests = list_tests(options.build, *selection)
    if not tests:
        elsewhere = [test.name for test in list_tests(options.build, "-R", options.pattern)]
        hint = f"; with --long, it matches {' '.join(elsewhere)}" if elsewhere else ""
        sys.exit(f"test: the pattern {options.pattern} matches none of the selected tests{hint}")

    prepare(tests, options)
    code, results = run_ctest(options.build, selection)
    exceeded = check_budgets(options.build)
    skipped = sorted({line.rstrip("'\"") for result in results for line in re.findall("NOT TESTED: .*", result.output)})
    print_summary(results, skipped)

    has_passed = code == 0 and len(results) == len(tests) and all(result.has_passed for result in results)
    for tier in exceeded:
        print(f"the {tier} tier exceeds its budget; move tests to the next tier (docs/internals/testing.md)")
        has_passed = False
    if skipped and options.require_all:
        print("some checks were skipped, and --require-all was given")
        has_passed = False
    return has_passed


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("build", type=pathlib.Path)
    parser.add_argument("start_time", type=float)
    parser.add_argument("labels")
    parser.add_argument("--no-setup", action="store_true")
    parser.add_argument("--require-all", action="store_true")
    parser.add_argument("pattern", nargs="?", default=".")
    options = parser.parse_intermixed_args()
    measure.adopt_orphans()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        # Two runs in one build directory would share result files and raftctl's default ports, so the second waits.
        fcntl.flock(os.open(options.build, os.O_RDONLY), fcntl.LOCK_EX)
        has_passed = run_tier(options)
    except KeyboardInterrupt:
        return 130
    finally:
        stop_descendants()
    print(f"{'passed in' if has_passed else 'FAILED after'} {time.time() - options.start_time:.0f} s")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
