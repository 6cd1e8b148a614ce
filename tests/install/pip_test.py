"""Installs client/python with Debian's pip, from a directory and from a git URL, and uses the installed package.

usage: python3 -m tests.install.pip_test VERSION"""

import shutil
import subprocess
import sys

from tests.harness.cluster import ROOT, Cluster
from tests.install.source import find_git_source

PYTHON = "/usr/bin/python3"
CHECK = """
import importlib.metadata, importlib.resources, sys
sys.path.insert(0, sys.argv[1])
import raftd.testing
assert raftd.Log and raftd.AsyncLog and raftd.testing.cluster
assert importlib.resources.files(raftd).joinpath("py.typed").is_file(), "py.typed is missing"
assert not importlib.metadata.requires("raftd"), "the package has dependencies"
package = importlib.metadata.distribution("raftd")
assert package.version == raftd.__version__ == sys.argv[2], f"raftd.__version__ must be {sys.argv[2]}"
[license] = [file for file in package.files if file.name == "LICENSE"]
assert license.read_text() == open(sys.argv[3]).read(), "client/python/LICENSE must be a copy of LICENSE"
assert "raftd.Log(" in package.metadata["Description"], "the description is missing"
with raftd.Log(sys.argv[4], timeout=60) as log:
    assert log.get(log.append("hello").last_lsn).data == b"hello"
"""


def main():
    if not shutil.which(PYTHON) or subprocess.run([PYTHON, "-c", "import setuptools, wheel"]).returncode != 0:
        print("NOT TESTED: pip install (requires python3-pip, python3-setuptools and python3-wheel)")
        return
    with Cluster(1) as cluster:
        # pip writes into its source directory.
        copy = shutil.copytree(ROOT / "client/python", cluster.work / "source",
                               ignore=shutil.ignore_patterns("build", "*.egg-info"))
        sources = {"directory": copy}
        if source := find_git_source("pip install"):
            sources["git"] = f"git+{source[0]}@{source[1]}#subdirectory=client/python"

        version = sys.argv[1].replace("-dev", ".dev0")  # PEP 440
        for name, source in sources.items():
            target = cluster.work / name
            subprocess.run([PYTHON, "-m", "pip", "install", "--no-index", "--no-build-isolation", "--no-cache-dir",
                            "--target", target, source], check=True)
            subprocess.run([PYTHON, "-I", "-S", "-c", CHECK, target, version, ROOT / "LICENSE", cluster.url()],
                           check=True)


if __name__ == "__main__":
    main()
