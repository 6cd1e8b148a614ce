"""Implements `scripts/soak kafka`: runs the integration tests of librdkafka against a cluster of three members.

The tests come from Debian's source package and are linked with Debian's build of the library. Both are unpacked in a
build directory, so nothing is installed and root is not required. Not part of a test tier, because it needs the
network."""

import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from tests.harness.kafka import KafkaCluster

# The other tests need no broker, or need Kafka's own tools or features that raftd does not have.
REQUIRED = """0001 0002 0003 0005 0007 0008 0012 0013 0014 0015 0017 0018 0019 0020 0021 0022 0026 0029 0030 0031 0033
    0034 0035 0036 0039 0040 0041 0042 0050 0051 0056 0057 0060 0061 0063 0065 0067 0070 0073 0083 0085 0090 0114 0120
    0122 0132 0137""".split()
SUBTESTS = {"0061": "without transactions"}  # runs only the parts of the test whose names contain this text
REFERENCE_VERSION = "2.0.2"  # the version for which REQUIRED was chosen
PARTITIONS = 4  # the tests expect this many in an automatically created topic
TEST_TIMEOUT = 600  # seconds; the runner has shorter timeouts of its own
DEBIAN_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
RUNNER_SOURCES = ["tests/test.c", "tests/testcpp.cpp", "tests/rusage.c", "tests/sockem.c", "tests/sockem_ctrl.c",
                  "src/tinycthread.c", "src/tinycthread_extra.c", "src/rdlist.c"]


def execute(directory, *command):
    """Runs a command in `directory` and returns its standard output. Raises AssertionError if the command fails."""
    try:
        done = subprocess.run(command, cwd=directory, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              check=False)
    except FileNotFoundError:
        raise AssertionError(f"{command[0]} is missing; use Debian and run scripts/setup --long") from None
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(map(str, command))} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def download(directory):
    """Unpacks the source package to `directory`/source and the libraries to `directory`/libraries.

    apt runs with private lists, for the Debian repositories that the machine is configured to use."""
    apt = directory / "apt"
    (apt / "lists/partial").mkdir(parents=True)
    repositories = execute(apt, "apt-get", "indextargets", "--format", "$(REPO_URI) $(RELEASE)", "Origin: Debian",
                           "Component: main").splitlines()
    if not repositories:
        raise AssertionError("apt has no package list of a Debian repository; run apt-get update")
    (apt / "sources.list").write_text("".join(f"{kind} [signed-by={DEBIAN_KEYRING}] {repository} main\n"
                                              for repository in sorted(set(repositories))
                                              for kind in ("deb", "deb-src")))
    apt_get = ["apt-get", f"-oDir::Etc::SourceList={apt}/sources.list", "-oDir::Etc::SourceParts=-",
               f"-oDir::State::Lists={apt}/lists", f"-oDir::Cache={apt}", "-oAcquire::Languages=none",
               "-oAcquire::Retries=3"]
    execute(apt, *apt_get, "update", "--error-on=any")
    execute(apt, *apt_get, "source", "--download-only", "librdkafka")
    execute(apt, *apt_get, "download", "librdkafka1", "librdkafka++1")
    execute(apt, "dpkg-source", "--extract", next(apt.glob("*.dsc")), directory / "source")
    for package in apt.glob("*.deb"):
        execute(apt, "dpkg-deb", "--extract", package, directory / "libraries")
    shutil.rmtree(apt)


def build_runner(directory):
    """Builds `directory`/test-runner with only the required tests, unless the program exists."""
    if (directory / "test-runner").exists():
        return
    print(f"downloading and building the tests in {directory}", flush=True)
    shutil.rmtree(directory, ignore_errors=True)  # may hold an interrupted build
    download(directory)
    source = directory / "source"
    # Without the headers of zlib and zstd, the tests would silently leave out these codecs.
    execute(source, "./configure", "--no-download", "--enable-zlib", "--enable-zstd")
    files = [source / name for name in RUNNER_SOURCES]
    files += [file for number in REQUIRED for file in source.glob(f"tests/{number}-*.c*")]

    def compile_file(file):
        # Some tests derive a topic name from __FILE__, which therefore must not contain a slash.
        execute(file.parent, "gcc", "-c", "-O0", "-w", "-I../src", "-I../src-cpp", file.name)
        return file.with_suffix(".o")

    objects = list(map_in_threads(compile_file, files, os.cpu_count()))
    libraries = sorted(directory.glob("libraries/usr/lib/*/librdkafka*.so.1"))
    # The runner's table refers to every test, including those that were not compiled.
    symbols = execute(source, "nm", *objects)
    omitted = set(re.findall(r" U (main_\w+)", symbols)) - set(re.findall(r" T (main_\w+)", symbols))
    execute(source, "g++", "-rdynamic", *objects, *libraries, "-pthread", "-o", "test-runner",
            f"-Wl,--disable-new-dtags,-rpath,$ORIGIN/{libraries[0].parent.relative_to(directory)}",
            *(f"-Wl,--defsym={name}=0" for name in omitted))
    (source / "test-runner").rename(directory / "test-runner")


def map_in_threads(function, items, threads):
    """Yields the results in order. After an error or an interrupt, starts no more calls and does not wait."""
    pool = ThreadPoolExecutor(threads)
    try:
        yield from pool.map(function, items)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def run_test(directory, number, processes):
    """Runs one test in its own process, which it adds to `processes`. Returns the result, duration and log file."""
    log = directory / "logs" / f"{number}.log"
    selection = {"TESTS": number} | ({"SUBTESTS": SUBTESTS[number]} if number in SUBTESTS else {})
    started = time.monotonic()
    with log.open("w") as output:
        # -p1 runs the parts of a test in sequence, and -E omits the parts that emulate a network. Do not add -Q: in
        # that quick mode, several tests pass without sending a request.
        process = subprocess.Popen([directory / "test-runner", "-p1", "-E"], cwd=log.parent,
                                   env=selection, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    processes.append(process)
    try:
        process.wait(TEST_TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
    # The runner also exits with code 0 if it has skipped the test.
    has_passed = re.search(rf"= Test {number}_\w+(?<!_local) PASSED =", log.read_text(errors="replace"))
    result = "FAILED" if process.returncode != 0 else "passed" if has_passed else "SKIPPED"
    return result, time.monotonic() - started, log


def run(directory, numbers, jobs):
    """Runs the tests with the given numbers, `jobs` at a time, and prints a table. Fails unless all of them pass."""
    build_runner(directory)
    version = execute(directory / "source", "dpkg-parsechangelog", "--show-field", "Version").strip()
    print(f"librdkafka {version}")
    if not version.startswith(REFERENCE_VERSION + "-"):
        print(f"note: this is the version that this Debian release has; the tests were chosen for {REFERENCE_VERSION}")
    (directory / "logs").mkdir(exist_ok=True)
    processes, failed = [], []
    with KafkaCluster(3, start=False) as cluster:
        for name in cluster.names:
            (cluster.dir / name / "gateway.toml").write_text(f"format = 1\nkafka_partitions = {PARTITIONS}\n")
        cluster.run("start")
        (directory / "logs/test.conf").write_text(f"bootstrap.servers={cluster.bootstrap()}\n")
        results = map_in_threads(lambda number: run_test(directory, number, processes), numbers, jobs)
        try:
            for number, (result, seconds, log) in zip(numbers, results):
                name = next(directory.glob(f"source/tests/{number}-*.c*")).stem
                name += f" ({SUBTESTS[number]})" if number in SUBTESTS else ""
                print(f"{name:42} {result:7} {seconds:5.1f} s" + ("" if result == "passed" else f"  {log}"), flush=True)
                if result != "passed":
                    failed.append(number)
        finally:
            results.close()
            for process in processes:
                process.kill()
            for log in cluster.dir.glob("*/raft*.log"):
                shutil.copy(log, directory / "logs" / f"{log.parent.name}-{log.name}")
    print(f"{len(numbers) - len(failed)} of {len(numbers)} tests passed", flush=True)
    if failed:
        raise AssertionError(f"to repeat the other tests: scripts/soak kafka {' '.join(failed)}")
