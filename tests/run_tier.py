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

from tests import measure
from tests.harness.tiers import TIERS
from tests.results import print_most_expensive, read_report

ROOT = pathlib.Path(__file__).resolve().parents[1]
# End-to-end tests spend most of their time waiting. Each needs one of the 74 port ranges of tests/harness/cluster.py.
JOBS = min(4 * len(os.sched_getaffinity(0)), 32)

# `programs` are CMake targets, and `needs` are groups of packages for scripts/setup.
Test = collections.namedtuple("Test", "name tier programs needs")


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
        tests.append(Test(test["name"], tier, programs, needs))
    return tests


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


def run_ctest(report, selection):
    """Returns ctest's exit code and one Result for each test. `report` is the file for ctest's report."""
    print("== tests", flush=True)
    report.unlink(missing_ok=True)
    code = run("ctest", "--preset", "dev", "--parallel", str(JOBS), *selection,
               "--output-junit", report, "--test-output-size-passed", "10000000")
    return code, read_report(report)


def count_cases(result):
    """Returns the number of cases that GoogleTest or unittest ran, or 1 for any other kind of test."""
    counts = re.findall(r"^(?:\[=+\]|Ran) (\d+) tests? (?:from .* ran\.|in )", result.output, re.M)
    return int(counts[-1]) if counts else 1


def print_summary(results, skipped):
    print_most_expensive(results, "most expensive tests")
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
    report = options.build / "Testing" / f"results-{options.labels.replace('|', '-')}.xml"
    code, results = run_ctest(report, selection)
    skipped = sorted({line.rstrip("'\"") for result in results for line in re.findall("NOT TESTED: .*", result.output)})
    print_summary(results, skipped)

    has_passed = code == 0 and len(results) == len(tests) and all(result.has_passed for result in results)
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
