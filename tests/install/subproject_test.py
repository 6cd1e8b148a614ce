"""Builds examples/append.cpp in a project that gets raftd with FetchContent from a git URL, and appends with it. To
save CPU time, only the client is built, without optimization or debug information.

usage: python3 -m tests.install.subproject_test CMAKE COMPILER"""

import pathlib
import subprocess
import sys
import tempfile

from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT, Cluster
from tests.install.source import find_git_source


def main(cmake, compiler):
    if source := find_git_source("FetchContent"):
        origin = [f"-DURL={source[0]}", f"-DREVISION={source[1]}"]
    else:
        origin = ["-DURL=unused", "-DREVISION=unused", f"-DFETCHCONTENT_SOURCE_DIR_RAFTD={ROOT}"]

    with tempfile.TemporaryDirectory() as build:
        subprocess.run([cmake, "-S", ROOT / "tests/install/subproject", "-B", build, "-G", "Ninja", *origin,
                        f"-DCMAKE_CXX_COMPILER={compiler}", "-DCMAKE_CXX_FLAGS=-O0", "-DRAFTD_DEBUG_INFO=0"],
                       check=True)
        subprocess.run(["nice", cmake, "--build", build, "--target", "append"], check=True)

        with Cluster(1, gateways=0) as cluster:
            subprocess.run([pathlib.Path(build, "append"), f"127.0.0.1:{BASE_PORT + 100}", "from C++"], check=True,
                           timeout=TIMEOUT)
            records = cluster.records("n1")
            assert records == [(1, "from C++")], records


if __name__ == "__main__":
    main(*sys.argv[1:])
