"""Implements `scripts/soak kafka`: runs the integration tests of librdkafka against a cluster of three members.

The tests come from Debian's source package and are linked with Debian's build of the library. Both are unpacked in a
build directory, so nothing is installed and root is not required. Not part of a test tier, because it needs the
network."""

import os
import pathlib
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from tests.harness.cluster import IMPATIENT
from tests.harness.kafka import DEBIAN_PYTHON, KafkaCluster, has_debian_module

# The tests for each kind of cluster; see start_cluster(). Test 0045 has functions for two kinds.
SCENARIOS = {
    "default": """0001 0002 0003 0005 0007 0008 0011 0012 0013 0014 0015 0016 0017 0018 0019 0020 0021 0022 0026 0029
        0030 0031 0033 0034 0035 0036 0038 0039 0040 0041 0042 0044 0045 0048 0049 0050 0051 0053 0054 0056 0057 0059
        0060 0061 0063 0064 0065 0067 0068 0069 0070 0073 0075 0076 0081 0082 0083 0084 0085 0086 0088 0089 0090 0091
        0092 0093 0094 0099 0102 0110 0112 0113 0114 0118 0122 0123 0125 0130 0132 0137""".split(),
    "noautocreate": ["0045", "0111"],
    "compaction": ["0077"],
    "sasl": ["0109", "0135"],
}
REQUIRED = sorted({number for numbers in SCENARIOS.values() for number in numbers})
# These tests run once for each text, with only the subtests whose names contain the text.
SUBTESTS = {
    ("default", "0061"): ["without transactions"],  # the other subtest uses transactions
    # Three other subtests manage ACLs. AlterConfigs changes a broker's settings, and CreateTopics and CreatePartitions
    # assign replicas to brokers.
    ("default", "0081"): """unclean_destroy DeleteTopics DescribeConfigs DeleteRecords ListConsumerGroups
        DescribeConsumerGroups DeleteGroups DeleteConsumerGroupOffsets AlterConsumerGroupOffsets
        ListConsumerGroupOffsets""".split(),
    # The subtests h, i, j and n have the same problem as test 0107, and o starts a Java consumer.
    ("default", "0113"): """u_multiple a_assign b_subscribe c_subscribe d_change e_change f_assign g_incremental k_add
        l_unsubscribe m_unsubscribe s_subscribe t_max v_commit x_incremental""".split(),
    ("noautocreate", "0045"): ["non_exist"],  # the other subtest has the same problem as test 0107
}
# All other tests that use a broker, with the reasons for omitting them.
EXCLUDED = {
    "0028": "is skipped by the suite as a known issue",
    "0047": "is skipped by the suite as a known issue",
    "0052": "uses LogAppendTime, and message formats from before Kafka 0.11",
    "0055": "asserts latencies within 10 ms, and uses transactions",
    "0097": "needs the key stores of librdkafka's own test cluster",
    "0098": "uses transactions",
    "0101": "needs broker racks and fetching from followers",
    "0103": "uses transactions",
    "0107": "hangs, because librdkafka before 2.1.0 cannot destroy a consumer whose topic was deleted",
    "0115": "uses ACLs",
    "0119": "uses ACLs",
    "0126": "uses SASL/OAUTHBEARER",
    "0129": "uses transactions",
}
KAFKA_VERSION = "3.4.0"  # the tests choose their requests and expected errors by this version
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
    execute(apt, *apt_get, "download", "librdkafka1", "librdkafka++1", "rapidjson-dev")
    execute(apt, "dpkg-source", "--extract", next(apt.glob("*.dsc")), directory / "source")
    for package in apt.glob("*.deb"):
        execute(apt, "dpkg-deb", "--extract", package, directory / "libraries")
    shutil.rmtree(apt)


def sources(directory):
    """Returns the source files of the required tests."""
    return [file for number in REQUIRED for file in directory.glob(f"source/tests/{number}-*.c*")]


def build_runner(directory):
    """Builds `directory`/test-runner with only the required tests, unless the program has all of them."""
    if (directory / "test-runner").exists() and all(file.with_suffix(".o").exists() for file in sources(directory)):
        return
    print(f"downloading and building the tests in {directory}", flush=True)
    shutil.rmtree(directory, ignore_errors=True)  # may hold an interrupted build
    download(directory)
    source = directory / "source"
    # Without the headers of zlib and zstd, the tests would silently leave out these codecs.
    execute(source, "./configure", "--no-download", "--enable-zlib", "--enable-zstd")
    files = [source / name for name in RUNNER_SOURCES] + sources(directory)

    def compile_file(file):
        # Some tests derive a topic name from __FILE__, which therefore must not contain a slash.
        execute(file.parent, "gcc", "-c", "-O0", "-w", "-I../src", "-I../src-cpp", "-DWITH_RAPIDJSON=1",
                f"-I{directory}/libraries/usr/include", file.name)
        return file.with_suffix(".o")

    objects = list(map_in_threads(compile_file, files, os.cpu_count()))
    libraries = sorted(directory.glob("libraries/usr/lib/*/librdkafka*.so.1"))
    # The runner's table refers to every test, including those that were not compiled.
    symbols = execute(source, "nm", *objects)
    omitted = set(re.findall(r" U (main_\w+)", symbols)) - set(re.findall(r" T (main_\w+)", symbols))
    execute(source, "g++", "-rdynamic", *objects, *libraries, "-pthread", "-o", "test-runner",
            f"-Wl,--disable-new-dtags,-rpath,$ORIGIN/{libraries[0].parent.relative_to(directory)}",
            *(f"-Wl,--defsym={name}=0" for name in omitted))
    (directory / "src").symlink_to("source/src")  # test 0053 reads a schema from ../src
    (source / "test-runner").rename(directory / "test-runner")


def map_in_threads(function, items, threads):
    """Yields the results in order. After an error or an interrupt, starts no more calls and does not wait."""
    pool = ThreadPoolExecutor(threads)
    try:
        yield from pool.map(function, items)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def start_cluster(cluster, scenario):
    """Starts `cluster` as the tests of `scenario` need it. Returns the settings for their clients."""
    creates_topics = "false" if scenario == "noautocreate" else "true"
    for name in cluster.names:
        (cluster.dir / name / "gateway.toml").write_text(
            f"format = 1\nkafka_partitions = {PARTITIONS}\nkafka_auto_create_topics = {creates_topics}\n")
    if scenario == "compaction":
        for name in cluster.names:
            cluster.configure(name, "snapshot", clean_delay="100ms")
    cluster.run("start")
    settings = {"bootstrap.servers": cluster.bootstrap()}
    if scenario == "sasl":  # with authentication, test 0109 omits its part about ACLs
        token = cluster.run("token", "create", "suite", "--permissions", "append+read").stdout.strip()
        settings |= {"security.protocol": "sasl_ssl", "ssl.ca.location": cluster.dir / "tls/clients-ca.pem",
                     "sasl.mechanism": "PLAIN", "sasl.username": "suite", "sasl.password": token}
    return settings


def run_test(directory, environment, number, subtest, processes):
    """Runs one test in its own process, which it adds to `processes`. Returns the result, duration and log file."""
    log = directory / "logs" / ("-".join([number, *subtest.split()]) + ".log")
    started = time.monotonic()
    with log.open("w") as output:
        # -p1 runs the functions of a test in sequence, and -L omits those that use no broker. Do not add -Q: in that
        # quick mode, several tests pass without sending a request.
        process = subprocess.Popen([directory / "test-runner", "-p1", "-L"], cwd=log.parent,
                                   env=environment | {"TESTS": number, "SUBTESTS": subtest},
                                   stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    processes.append(process)
    try:
        process.wait(TEST_TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
    # The runner also exits with code 0 if it has skipped the test or a subtest, or if no subtest matches.
    text = log.read_text(errors="replace")
    has_passed = re.search(rf"{subtest}.*: PASS \(" if subtest else rf"= Test {number}_\w+ PASSED =", text)
    result = "FAILED" if process.returncode != 0 else "passed" if has_passed and ": SKIP: " not in text else "SKIPPED"
    return result, time.monotonic() - started, log


def run_scenario(directory, scenario, numbers, jobs):
    """Runs tests on a new cluster, and prints a line for each process. Returns pairs of a number and a result."""
    runs = [(number, subtest) for number in numbers for subtest in SUBTESTS.get((scenario, number), [""])]
    logs, processes, outcomes = directory / "logs", [], []
    flags = ["--tls"] if scenario == "sasl" else []
    with KafkaCluster(3, start=False, flags=flags, election_timeout=IMPATIENT) as cluster:
        settings = start_cluster(cluster, scenario)
        (logs / "test.conf").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        environment = {"TEST_SCENARIO": scenario if scenario == "noautocreate" else "default",
                       "TEST_KAFKA_VERSION": KAFKA_VERSION, "KAFKA_PATH": directory, "BROKERS": cluster.bootstrap()}
        results = map_in_threads(lambda run: run_test(directory, environment, *run, processes), runs, jobs)
        try:
            for (number, subtest), (result, seconds, log) in zip(runs, results):
                name = next(directory.glob(f"source/tests/{number}-*.c*")).stem + (f" ({subtest})" if subtest else "")
                print(f"{name:46} {result:7} {seconds:5.1f} s" + ("" if result == "passed" else f"  {log}"), flush=True)
                outcomes.append((number, result))
        finally:
            results.close()
            for process in processes:
                process.kill()
            for log in cluster.dir.glob("*/raft*.log"):
                shutil.copy(log, logs / f"{scenario}-{log.parent.name}-{log.name}")
    return outcomes


def find_unlisted(directory):
    """Returns the numbers of the suite's tests that use a broker, but are neither required nor excluded."""
    table = re.findall(r"_TEST\((\d{4})_\w+,\s*([^,)]*)", (directory / "source/tests/test.c").read_text())
    with_broker = {number for number, flags in table if not re.search("TEST_F_(LOCAL|MANUAL)", flags)}
    return sorted(with_broker - set(REQUIRED) - set(EXCLUDED))


def run(directory, numbers, jobs):
    """Runs the tests with the given numbers, `jobs` at a time, and prints a table. Fails unless all of them pass."""
    if not has_debian_module("confluent_kafka"):
        raise AssertionError("python3-confluent-kafka is missing; use Debian and run scripts/setup --long")
    build_runner(directory)
    version = execute(directory / "source", "dpkg-parsechangelog", "--show-field", "Version").strip()
    print(f"librdkafka {version}")
    if not version.startswith(REFERENCE_VERSION + "-"):
        print(f"note: this is the version that this Debian release has; the tests were chosen for {REFERENCE_VERSION}")
    for name in ("logs", "bin"):
        (directory / name).mkdir(exist_ok=True)
    tool = directory / "bin/kafka-topics.sh"
    tool.write_text(f"#!{DEBIAN_PYTHON}\n" + pathlib.Path(__file__).with_name("kafka_topics.py").read_text())
    tool.chmod(0o755)
    outcomes = []
    for scenario, available in SCENARIOS.items():
        if chosen := [number for number in numbers if number in available]:
            print(f"cluster: {scenario}", flush=True)
            outcomes += run_scenario(directory, scenario, chosen, jobs)
    if numbers == REQUIRED:
        for number, reason in (EXCLUDED | dict.fromkeys(find_unlisted(directory), "is new in this version")).items():
            print(f"excluded: {number} {reason}")
    failed = sorted({number for number, result in outcomes if result != "passed"})
    print(f"{len(numbers) - len(failed)} of {len(numbers)} tests passed", flush=True)
    if failed:
        raise AssertionError(f"to repeat the other tests: scripts/soak kafka {' '.join(failed)}")
