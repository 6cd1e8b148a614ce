"""Runs one tier of tests in an existing build, and prints a summary. scripts/test calls this program.

usage: run_tier.py BUILD_DIR START_TIME [--long] [--require-all] [PATTERN]
"""

import argparse
import collections
import contextlib
import ctypes
import fcntl
import os
import pathlib
import re
import signal
import subprocess
import sys
import time
from xml.etree import ElementTree

ROOT = pathlib.Path(__file__).resolve().parents[1]
PR_SET_CHILD_SUBREAPER = 36
# End-to-end tests spend most of their time waiting. Each needs one of the 74 port ranges of tests/harness/cluster.py.
JOBS = min(4 * len(os.sched_getaffinity(0)), 32)
CPU_SECONDS_OF_BUILD = sum(os.times()[2:4])  # scripts/test replaces itself with this program after the build

Result = collections.namedtuple("Result", "name seconds has_passed output")


def run(command, **options):
    """Runs the command and returns its exit code.

    Daemons detach from the test that starts them and become children of this process. Reaping them here adds their CPU
    time to the summary, and leaves no zombies in a container whose first process does not reap."""
    process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL, **options)
    while True:
        pid, status = os.wait()
        if pid == process.pid:
            process.returncode = os.waitstatus_to_exitcode(status)
            return process.returncode


def children():
    """Returns the process IDs of this process's children, after reaping those that have exited."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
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


def run_ctest(options):
    """Returns ctest's exit code and one Result for each test."""
    report = options.build / "Testing" / "results.xml"
    report.unlink(missing_ok=True)
    code = run(["ctest", "--preset", "dev", "--parallel", str(JOBS), "--no-label-summary",
                "-L" if options.long else "-LE", "long", "-R", options.pattern or ".", "--output-junit", report,
                "--test-output-size-passed", "10000000"])
    cases = ElementTree.parse(report).iter("testcase") if report.exists() else []
    return code, [Result(case.get("name"), float(case.get("time")), case.get("status") == "run",
                         case.findtext("system-out", "")) for case in cases]


def run_script(build, name, *arguments):
    """Runs scripts/NAME as one test, and shows its output while it runs."""
    print(f"== {name}", flush=True)
    log, start = build / "Testing" / f"{name}.log", time.monotonic()
    code = run(["bash", "-o", "pipefail", "-c", '"$@" | tee "$0"', log, f"scripts/{name}", *arguments])
    return Result(name, time.monotonic() - start, code == 0, log.read_text(errors="replace"))


def count_cases(result):
    """Returns the number of cases that GoogleTest or unittest ran, or 1 for any other kind of test."""
    counts = re.findall(r"^(?:\[=+\]|Ran) (\d+) tests? (?:from .* ran\.|in )", result.output, re.M)
    return int(counts[-1]) if counts else 1


def print_summary(results, skipped):
    print("== ten slowest tests")
    for result in sorted(results, key=lambda result: -result.seconds)[:10]:
        print(f"{result.seconds:8.1f} s  {result.name}")
    if skipped:
        print("== skipped on this machine", *skipped, sep="\n")
    kinds = collections.Counter(result.name.split(".")[0] for result in results)
    failed = [result.name for result in results if not result.has_passed]
    print("== summary")
    print(f"{len(results)} tests ({', '.join(f'{count} {kind}' for kind, count in sorted(kinds.items()))}) "
          f"with {sum(map(count_cases, results))} cases")
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed{': ' if failed else ''}{' '.join(failed)}")
    print(f"CPU time of the tests: {sum(os.times()[2:4]) - CPU_SECONDS_OF_BUILD:.0f} s")


def run_tier(options):
    """Runs the tests and prints the summary. Returns True if all tests passed."""
    code, results = run_ctest(options)
    if not results:
        other = "without" if options.long else "with"
        sys.exit(f"test: no test ran (ctest exited with {code}); if the pattern did not match, try {other} --long")
    if options.long and not options.pattern:
        results.append(run_script(options.build, "mutants", "--always"))
        # A fixed seed makes the result depend on the change alone. scripts/soak uses random seeds.
        results.append(run_script(options.build, "fuzz", "--seed", "1"))
    skipped = sorted({line.rstrip("'\"") for result in results for line in re.findall("NOT TESTED: .*", result.output)})
    print_summary(results, skipped)
    if skipped and options.require_all:
        print("some checks were skipped, and --require-all was given")
        return False
    return code == 0 and all(result.has_passed for result in results)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("build", type=pathlib.Path)
    parser.add_argument("start_time", type=float)
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--require-all", action="store_true")
    parser.add_argument("pattern", nargs="?")
    options = parser.parse_intermixed_args()
    os.environ.pop("RAFTD_TIER", None)  # CMake sets the variable for the tests that need it
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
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
