"""Builds examples/append.cpp against the installed library, and appends to a real cluster with that program. Without
this test, the fast tier would use the C++ client only through raftctl, which does not link the installed library.

usage: client_test.py PREFIX COMPILER [COMPILER_FLAG...]
"""

import os
import pathlib
import subprocess
import sys

from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT, Cluster


def output_of(*command, **options):
    return subprocess.run(command, text=True, stdout=subprocess.PIPE, check=True, **options).stdout


def static_flags(prefix):
    """Returns the compiler flags for the static library that is installed in `prefix`."""
    environment = dict(os.environ, PKG_CONFIG_PATH=str(next(pathlib.Path(prefix).rglob("pkgconfig"))))
    return output_of("pkg-config", "--cflags", "--libs", "raftd", env=environment).split()


def main(prefix, *compiler):
    with Cluster(1, gateways=0) as cluster:
        program = cluster.work / "append"
        output_of(*compiler, "-std=c++20", ROOT / "examples/append.cpp", "-o", program, *static_flags(prefix))
        output_of(program, f"127.0.0.1:{BASE_PORT + 100}", "from C++", timeout=TIMEOUT)
        records = cluster.records("n1")
        assert records == [(1, "from C++")], records


if __name__ == "__main__":
    main(*sys.argv[1:])
