"""Builds the programs with the newest libraries from conda-forge, and runs some tests with them and the newest Python.
Without this test, the source could depend on something that only Debian's versions have.

usage: newest_test.py BUILD_DIR [PREFIX]    PREFIX has the libraries; the default is where scripts/setup puts them
"""

import os
import pathlib
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
PROGRAMS = ["raftd", "raftctl", "raftgate", "raftd_disk_shim"]
UNIT_TESTS = ["test_conf", "test_proto"]  # for toml++, protobuf and GoogleTest
# These cover CLI11, the programs together, and the parts of the standard library on which the Python client relies.
END_TO_END_TESTS = ["cli.arguments", "gateway.python_api", "gateway.python_interrupts", "gateway.python_sharing",
                    "gateway.python_stream", "gateway.python_trust"]


def build(directory, prefix):
    libraries = prefix / "lib"
    subprocess.run(["cmake", "-S", ROOT, "-B", directory, "-G", "Ninja", f"-DCMAKE_PREFIX_PATH={prefix}",
                    f"-DCMAKE_EXE_LINKER_FLAGS=-L{libraries} -Wl,-rpath,{libraries}", "-DRAFTD_INSTALL=OFF",
                    "-DBoost_USE_STATIC_LIBS=OFF",  # conda-forge has no static libraries
                    "-DCMAKE_CXX_FLAGS_RELWITHDEBINFO=-O0", "-DRAFTD_DEBUG_INFO=0"], check=True)

    # CMake would silently take Debian's version of a library that the prefix lacks.
    cache = (directory / "CMakeCache.txt").read_text()
    for name in ("Boost_DIR", "CLI11_DIR", "fmt_DIR", "GTest_DIR", "leveldb_DIR", "nlohmann_json_DIR", "Snappy_DIR",
                 "tomlplusplus_DIR", "OPENSSL_INCLUDE_DIR"):
        assert f"\n{name}:PATH={prefix}/" in cache, f"{name} is not in {prefix}"
    assert f"\nRAFTD_PROTOC_PROGRAM:FILEPATH={prefix}/" in cache, f"protoc is not in {prefix}"

    subprocess.run(["nice", "cmake", "--build", directory, "--target", *PROGRAMS, *UNIT_TESTS], check=True)


def main(directory, prefix="/opt/raftd-test-tools/newest"):
    directory, prefix = pathlib.Path(directory).resolve(), pathlib.Path(prefix)
    python = prefix / "bin/python3"
    if not python.exists():
        print("NOT TESTED: the newest libraries and Python (needs micromamba for scripts/setup --long)")
        return 0

    print(*sorted(path.stem for path in (prefix / "conda-meta").glob("*.json")), flush=True)
    build(directory, prefix)

    commands = [[directory / name] for name in UNIT_TESTS]
    commands += [[python, "-B", "-m", f"tests.e2e.{name}_test"] for name in END_TO_END_TESTS]
    environment = {**os.environ, "RAFTD_BUILD": str(directory)}
    failed = [command[-1] for command in commands if subprocess.run(command, cwd=ROOT, env=environment).returncode]
    print("failed:", *failed or ["nothing"])
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
