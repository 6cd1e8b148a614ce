"""Builds the programs of the previous release from this repository's history, for the upgrade test.

The build takes a few minutes, and is kept in build-0.5.0/ until that directory is deleted.

usage: python3 -m tests.harness.release    build the programs if necessary, and print their directory
"""

import fcntl
import os
import shutil
import subprocess
import sys

from tests.harness.cluster import ROOT

VERSION = "0.5.0"
COMMIT = "d0758cbc5c1bd8184b27680824f9b9cf19569467"  # A clone may lack tags.
DIRECTORY = ROOT / f"build-{VERSION}"
SOURCE, PROGRAMS = DIRECTORY / "source", DIRECTORY / "bin"
NAMES = ("raftd", "raftctl", "raftgate")


def export_source():
    """Replaces SOURCE with the files of COMMIT. Exits if this clone does not have that commit."""
    if not shutil.which("git"):
        sys.exit(f"cannot build version {VERSION}, because git is missing; hint: scripts/setup git")
    exported = subprocess.run(["git", "-C", ROOT, "archive", COMMIT], capture_output=True, check=False)
    if exported.returncode != 0:
        sys.exit(f"cannot build version {VERSION}, because git cannot read the commit {COMMIT} in {ROOT}: "
                 f"{exported.stderr.decode().strip()}\n"
                 "hint: use a clone with the entire history; git fetch --unshallow completes a shallow clone")
    shutil.rmtree(SOURCE, ignore_errors=True)
    SOURCE.mkdir()
    subprocess.run(["tar", "-x", "-C", SOURCE], input=exported.stdout, check=True)


def build_release():
    """Creates PROGRAMS unless it exists. An interrupted build starts again."""
    DIRECTORY.mkdir(exist_ok=True)
    with (DIRECTORY / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Tests of several presets share the build.
        if PROGRAMS.exists():
            return
        export_source()

        build, finished = SOURCE / "build-dev", SOURCE / "finished"
        subprocess.run(["cmake", "--preset", "dev", "-DRAFTD_TESTS=OFF", "-DRAFTD_CCACHE=OFF"], cwd=SOURCE, check=True)
        subprocess.run(["ninja", "-C", build, f"-j{len(os.sched_getaffinity(0))}", *NAMES], check=True)

        finished.mkdir()
        for name in NAMES:
            (build / name).rename(finished / name)
        shutil.rmtree(build)
        finished.rename(PROGRAMS)


if __name__ == "__main__":
    build_release()
    print(PROGRAMS)
