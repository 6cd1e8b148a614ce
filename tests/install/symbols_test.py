"""Checks that the installed raftd has line numbers for core dumps, and that the other binaries have only symbols.

usage: symbols_test.py PREFIX
"""

import pathlib
import re
import subprocess
import sys


def run(*command):
    return subprocess.check_output(command, text=True)


def main(prefix):
    address = re.search(r"^(\w+) [Tt] main$", run("nm", prefix / "bin/raftd"), re.M)[1]
    location = run("addr2line", "-e", prefix / "bin/raftd", address)
    assert re.search(r"main\.cpp:[1-9]", location), f"main() of raftd is at {location}"
    libraries = [next(prefix.glob(f"lib*/**/{name}")) for name in ("libraftd.a", "libraftd.so")]
    for binary in (prefix / "bin/raftctl", prefix / "bin/raftgate", prefix / "bin/raftsim", *libraries):
        sections = run("readelf", "-SW", binary)
        assert ".symtab" in sections, f"{binary} has no symbols"
        assert ".debug_info" not in sections, f"{binary} has debug information"
    assert "NODELETE" in run("readelf", "-d", libraries[1]), "dlclose() could unmap the code of a running lookup"


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
