"""Reads the reports that tests/run_tier.py leaves in a build directory, and lists the most expensive tests.

usage: python3 -m tests.results REPORT...    list the most expensive tests of all reports together
"""

import pathlib
import re
import sys
from typing import NamedTuple
from xml.etree import ElementTree

from tests import measure


class Result(NamedTuple):
    name: str
    seconds: float
    cpu_seconds: float
    has_passed: bool
    output: str


def read_result(case: ElementTree.Element) -> Result:
    """Converts a test case of ctest's JUnit report. A test that ctest has killed reports no CPU time."""
    output = case.findtext("system-out", "")
    cpu_seconds = re.findall(rf"^{measure.PREFIX}(\S+)$", output, re.MULTILINE) or [0]
    has_passed = case.get("status") == "run"
    return Result(case.attrib["name"], float(case.attrib["time"]), float(cpu_seconds[-1]), has_passed, output)


def read_report(report: pathlib.Path) -> list[Result]:
    """Returns one Result for each test. A run that ended before its tests has no report, and so no results."""
    return [read_result(case) for case in ElementTree.parse(report).iter("testcase")] if report.exists() else []


def print_most_expensive(results: list[Result], heading: str) -> None:
    print(f"== {heading}")
    for result in sorted(results, key=lambda result: -result.cpu_seconds)[:10]:
        print(f"{result.cpu_seconds:8.1f} CPU s {result.seconds:8.1f} s  {result.name}")


if __name__ == "__main__":
    if all_results := [result for name in sys.argv[1:] for result in read_report(pathlib.Path(name))]:
        print_most_expensive(all_results, "most expensive tests of the whole run")
