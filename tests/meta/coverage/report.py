"""Measures test coverage. Prints a table by directory, and lists the uncovered branches.

usage: scripts/coverage [--again] [PATTERN]
       scripts/coverage --report
  PATTERN    run only the tests whose names match this regular expression (default: all tests)
  --again    add to the counts of the previous run
  --report   report the existing counts, including those of programs that you ran by hand, without building or testing

Builds the coverage preset and runs its tests. build-coverage/untaken.txt lists the uncovered branches, and
build-coverage/pages/index.html shows them in the source code. Requires `scripts/setup --dev`.
Exits with code 1 if a test fails.
"""

import argparse
import collections
import json
import os
import shutil
import subprocess
import sys

import branches
from branches import ROOT

BUILD = ROOT / "build-coverage"
COUNTS = BUILD / "counts"  # must match cmake/compiler.cmake
TOTAL = BUILD / "total.profdata"
SERVERS = ("raftd", "raftctl", "raftgate")


def run_tests(pattern):
    """Runs the tests that match `pattern`. Returns True if all of them passed."""
    def ctest(*which, **more):
        command = ["ctest", "--preset", "coverage", "--no-tests=ignore", "--parallel", str(os.cpu_count())]
        return subprocess.run([*command, "-R", pattern, *which], env=os.environ | more, check=False,
                              stdout=sys.stderr).returncode == 0

    # Each process gets its own counter file, because parallel simulations would contend for shared counters.
    passed = ctest("-E", "^e2e", LLVM_PROFILE_FILE=str(COUNTS / "%c%p.profraw"))
    for program in SERVERS:
        subprocess.run([BUILD / program, "--version"], check=True, stdout=subprocess.DEVNULL)
    for counts in COUNTS.iterdir():
        counts.chmod(0o666)  # Some tests run these programs as another user.
    return ctest("-L", "e2e") and passed


def merge_counts():
    """Merges the raw profiles into TOTAL and deletes them, because a rebuilt program cannot reuse its old profile."""
    fresh = list(COUNTS.glob("*.profraw"))
    before = [TOTAL] if TOTAL.exists() else []
    if not fresh and not before:
        sys.exit("coverage: no coverage data found; hint: scripts/coverage")
    # A test that fills the disk can leave an incomplete profile. Treat that as a warning and merge the other profiles.
    if subprocess.run(["llvm-profdata", "merge", "-failure-mode=all", "-o", TOTAL, *before, *fresh],
                      check=False).returncode != 0:
        sys.exit(f"coverage: cannot merge the profiles in {COUNTS}")
    for counts in fresh:
        counts.unlink()


def llvm_cov(*arguments):
    programs = [BUILD / name for name in (*SERVERS, "raftsim")]
    programs += [path for path in BUILD.glob("test_*") if path.is_file()]
    return subprocess.run(["llvm-cov", *arguments, f"-instr-profile={TOTAL}", programs[0],
                           *(f"-object={program}" for program in programs[1:])],
                          check=True, stdout=subprocess.PIPE).stdout


def print_table(files, found):
    directories = collections.defaultdict(collections.Counter)
    for file in files:
        if name := branches.of_product(file["filename"]):
            lines = file["summary"]["lines"]
            directories[branches.directory_of(name)].update(lines=lines["count"], run=lines["covered"])
    for (name, *_), taken in found.outcomes.items():
        directories[branches.directory_of(name)].update(ways=1, taken=taken)
    print(f"{'directory':<10}{'lines':>8}{'run':>8}{'branches':>10}{'taken':>8}")
    for name, of in sorted(directories.items()):
        print(f"{name:<10}{of['lines']:>8}{of['run'] / of['lines']:>8.1%}"
              f"{of['ways']:>10}{of['taken'] / max(1, of['ways']):>8.1%}")


def report():
    """Prints the report."""
    merge_counts()
    counted = json.loads(llvm_cov("export", "-skip-expansions"))["data"][0]
    found = branches.Findings(counted["functions"])
    (BUILD / "untaken.txt").write_text("".join(f"{location}\n" for location in found.untaken))
    print_table(counted["files"], found)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     usage=argparse.SUPPRESS)
    parser.add_argument("--again", action="store_true")
    parser.add_argument("--report", action="store_true")
    parser.add_argument("pattern", nargs="?", default="")
    requested = parser.parse_args()
    if shutil.which("llvm-cov") is None:
        sys.exit("coverage: llvm-cov is missing; hint: scripts/setup --dev")
    os.chdir(ROOT)
    if requested.report:
        report()
        return 0
    subprocess.run(["scripts/build", "coverage"], check=True, stdout=sys.stderr)
    if not requested.again:
        shutil.rmtree(COUNTS, ignore_errors=True)
        TOTAL.unlink(missing_ok=True)
    passed = run_tests(requested.pattern or ".")
    report()
    llvm_cov("show", "-format=html", "-show-branches=count", "-show-instantiations=false",
             f"-output-dir={BUILD / 'pages'}")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
