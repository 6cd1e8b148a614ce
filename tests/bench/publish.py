"""Implements `scripts/bench --publish`: saves raw results, and generates tables from them."""

import json
import re

from tests.bench.common import ROOT, fail


def table(header, rows):
    return [f"| {' | '.join(header)} |", "|---" * len(header) + "|", *(f"| {' | '.join(row)} |" for row in rows)]


def number(value):
    """Formats a positive number with three significant digits."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 99.95 else f"{value:#.3g}"


def conditions(found):
    facts, path = found["facts"], f"../results/{found['suite']}.json"
    return [f"- Measured on {facts['date']} at commit `{facts['commit']}` ([raw results]({path}))",
            f"- Processor: {facts['cores']}", f"- Disk: {facts['disk']}; one sync takes {facts['sync alone']}",
            f"- Runs: {facts['each']}"]


def publish(suite, found):
    """Saves `found` in docs/results/, and replaces the text between `<!-- bench: NAME -->` and `<!-- /bench -->` for
    each of the suite's sections."""
    directory = ROOT / "docs/results"
    directory.mkdir(exist_ok=True)
    (directory / f"{found['suite']}.json").write_text(json.dumps(found, indent=1) + "\n")
    for (path, name), lines in suite.sections(found).items():
        text = (ROOT / path).read_text()
        if not (block := re.search(rf"<!-- bench: {name} -->\n(.*?)<!-- /bench -->", text, re.S)):
            fail(f"cannot find the marker `<!-- bench: {name} -->` in {path}; restore it and run again")
        (ROOT / path).write_text(text[:block.start(1)] + "\n".join(["", *lines, "", ""]) + text[block.end(1):])
