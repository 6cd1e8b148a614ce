"""Builds the programs of earlier releases from this repository's history, for the upgrade tests.

A build takes a few minutes, and is kept in build-VERSION/ until that directory is deleted.

usage: python3 -m tests.harness.release    build the previous release if necessary, and print its programs' directory
"""

import fcntl
import os
import shutil
import subprocess
import sys

from tests.harness.cluster import ROOT

NAMES = ("raftd", "raftctl", "raftgate")


class Release:
    def __init__(self, version, commit):
        self.version, self.commit = version, commit  # A clone may lack tags.
        self.directory = ROOT / f"build-{version}"
        self.source, self.programs = self.directory / "source", self.directory / "bin"

    def export_source(self):
        """Replaces `source` with the files of the release. Exits if this clone does not have its commit."""
        if not shutil.which("git"):
            sys.exit(f"cannot build version {self.version}, because git is missing; hint: scripts/setup git")
        exported = subprocess.run(["git", "-C", ROOT, "archive", self.commit], capture_output=True, check=False)
        if exported.returncode != 0:
            sys.exit(f"cannot build version {self.version}, because git cannot read the commit {self.commit} in "
                     f"{ROOT}: {exported.stderr.decode().strip()}\n"
                     "hint: use a clone with the entire history; git fetch --unshallow completes a shallow clone")
        shutil.rmtree(self.source, ignore_errors=True)
        self.source.mkdir()
        subprocess.run(["tar", "-x", "-C", self.source], input=exported.stdout, check=True)

    def build(self):
        """Creates `programs` unless it exists. An interrupted build starts again."""
        self.directory.mkdir(exist_ok=True)
        with (self.directory / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # Tests of several presets share the build.
            if self.programs.exists():
                return
            self.export_source()

            build, finished = self.source / "build-dev", self.source / "finished"
            subprocess.run(["cmake", "--preset", "dev", "-DRAFTD_TESTS=OFF", "-DRAFTD_CCACHE=OFF"], cwd=self.source,
                           check=True)
            # At normal priority, the compilers would starve the simulations that run next to them.
            subprocess.run(["nice", "ninja", "-C", build, f"-j{len(os.sched_getaffinity(0))}", *NAMES], check=True)

            finished.mkdir()
            for name in NAMES:
                (build / name).rename(finished / name)
            shutil.rmtree(build)
            finished.rename(self.programs)


LEVEL_4 = Release("0.4.0", "c1f1863c8521054770931b24239cdd237ad57fe9")
LEVEL_5 = Release("0.5.0", "d0758cbc5c1bd8184b27680824f9b9cf19569467")
PREVIOUS = Release("0.6.0", "8ba1175f5a7b24b0e9d64d9a6aa590d6e2763132")

if __name__ == "__main__":
    PREVIOUS.build()
    print(PREVIOUS.programs)
