"""Installs the JavaScript client with npm, from the tarball and from a git URL, outside the checkout and without
network access. A TypeScript program must then pass tsc, and must append and read when it runs.

usage: python3 -m tests.install.npm_test VERSION"""

import json
import pathlib
import shutil
import subprocess
import sys

from tests.harness.cluster import ROOT, TIMEOUT, Cluster
from tests.install.source import find_git_source

TSC = pathlib.Path("/opt/raftd-test-tools/node/node_modules/.bin/tsc")
PROGRAM = """
import { Log, Refused } from "raftd";

const log = new Log("URL"), topic = "TOPIC";
await log.append("hello", { topic, key: "k", expectKeyLsn: 0 });
// @ts-expect-error A record is not a number.
await log.append(5).catch(() => {});
const stale = await log.append("x", { topic, expectPosition: 1 }).catch((error) => error);
for await (const record of log.tail({ topic })) console.log(record.text(), stale instanceof Refused);
"""


def run(*words, cwd):
    return subprocess.check_output(words, cwd=cwd, text=True, timeout=5 * TIMEOUT)


def check_source(cluster, name, source, version):
    """Installs `source` in a new project, uses the package, and returns the names of its files."""
    project = cluster.work / name
    project.mkdir()
    (project / "package.json").write_text('{"type": "module"}')
    run("npm", "install", "--offline", "--no-audit", "--cache", cluster.work / "cache", source, cwd=project)

    package = project / "node_modules/raftd"
    found = json.loads((package / "package.json").read_text())["version"]
    assert found == version, f"package.json must have the version {version}, not {found}"
    assert [path.name for path in package.parent.glob("[!.]*")] == ["raftd"], "the package has dependencies"

    # The program is valid in both languages.
    for suffix in "ts", "js":
        (project / f"main.{suffix}").write_text(PROGRAM.replace("URL", cluster.url()).replace("TOPIC", name))
    assert run("node", "main.js", cwd=project) == "hello true\n"
    if TSC.exists():
        subprocess.run([TSC, "--noEmit", "--strict", "--module", "nodenext", "main.ts"], cwd=project, check=True)
    else:
        print("NOT TESTED: the installed TypeScript declarations (requires scripts/setup linters)")
    return sorted(str(path.relative_to(package)) for path in package.rglob("*"))


def main():
    if not shutil.which("npm"):
        print("NOT TESTED: npm install (requires npm)")
        return

    with Cluster(1) as cluster:
        tarball = run(ROOT / "scripts/package", "--npm", "--into", cluster.work, cwd=ROOT).strip()
        files = check_source(cluster, "tarball", tarball, sys.argv[1])
        assert "LICENSE" in files, files

        if source := find_git_source("npm install"):
            from_git = check_source(cluster, "git", f"git+{source[0]}#{source[1]}", sys.argv[1])
            assert from_git == files, f"the last commit installs {from_git}, but the tarball {files}"


if __name__ == "__main__":
    main()
