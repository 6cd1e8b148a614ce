#!/usr/bin/env python3
"""Installs client/python with Debian's pip, without network access, and imports the installed package.

usage: pip_test.py VERSION"""

import pathlib
import shutil
import subprocess
import sys
import tempfile

PYTHON = "/usr/bin/python3"
SOURCE = pathlib.Path(__file__).resolve().parents[2] / "client/python"
CHECK = """
import importlib.metadata, importlib.resources, sys
sys.path.insert(0, sys.argv[1])
import raftd.testing
assert raftd.Log and raftd.AsyncLog and raftd.testing.cluster
assert importlib.resources.files(raftd).joinpath("py.typed").is_file(), "py.typed is missing"
assert not importlib.metadata.requires("raftd"), "the package has dependencies"
assert importlib.metadata.version("raftd") == sys.argv[2], f"pyproject.toml must have the version {sys.argv[2]}"
"""


def main():
    if not shutil.which(PYTHON) or subprocess.run([PYTHON, "-c", "import setuptools, wheel"]).returncode != 0:
        print("NOT TESTED: pip install (requires python3-pip, python3-setuptools and python3-wheel)")
        return
    with tempfile.TemporaryDirectory() as work:
        # pip writes into its source directory.
        shutil.copytree(SOURCE, f"{work}/source", ignore=shutil.ignore_patterns("build", "*.egg-info"))
        subprocess.run([PYTHON, "-m", "pip", "install", "--no-index", "--no-build-isolation", "--no-cache-dir",
                        "--target", f"{work}/installed", f"{work}/source"], check=True)
        version = sys.argv[1].replace("-dev", ".dev0")  # PEP 440
        subprocess.run([PYTHON, "-I", "-S", "-c", CHECK, f"{work}/installed", version], check=True)


if __name__ == "__main__":
    main()
