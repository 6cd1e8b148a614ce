"""Long runs of real clusters: implements the subcommands of `scripts/soak`."""

import argparse
import collections
import inspect
import os
import random
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
MIB = 1 << 20
RESTART_SECONDS_MAX = 2
PART = 256 * MIB  # bytes written between two checks of the clock
RESTART_EVERY = 8  # parts


def parse_bytes(text):
    for unit, factor in (("KiB", 1 << 10), ("MiB", MIB), ("GiB", 1 << 30), ("TiB", 1 << 40)):
        if text.endswith(unit):
            return int(float(text[:-len(unit)]) * factor)
    return int(text)


def soak_chaos(options):
    """Runs five real members under random faults. The CI tier runs the same test for one minute.

    The test kills, pauses and partitions members; drops, duplicates and delays messages; blocks and fills disks; and
    steps clocks. It also changes the membership, renews certificates, and saves and restores backups. Meanwhile, eight
    producers append, five readers follow the log, and the history of a key-value server is checked. Requires root for
    network namespaces, and affects nothing outside them. Ctrl-C ends the run early and checks the results so far.

    Exits with code 1 if a guarantee was violated, if the cluster did not heal, or if a producer waited for more than
    five election timeouts while a healthy majority was connected. After a failure or a long silence, the members' logs
    and a timeline of the faults are kept in the build directory.

    In the summary, checked_s and checked_percent are the time during which that limit applied, and stall_s is the
    longest wait of a producer in that time. no_majority_s is the time without a healthy majority, machine_stalled_s the
    time deducted as delays of the host, and silence_s the longest time without any acknowledgment.
    """
    from tests.e2e.faults import chaos
    from tests.harness import small_disk
    small_disk.enter_own_mounts()
    if reason := chaos.skip_reason() or small_disk.mount_skip_reason():
        sys.exit(f"chaos: cannot run on this machine: {reason}")
    revision = subprocess.run(["git", "-C", ROOT, "rev-parse", "--short", "HEAD"], capture_output=True, text=True,
                              check=False).stdout.strip() or "?"
    started = time.monotonic()

    def log(line):
        print(f"{time.monotonic() - started:7.0f} s  {line}", flush=True)

    print(f"seed {options.seed}", flush=True)
    kept = options.build / f"chaos-{options.seed}"
    enough = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: enough.set())
    try:
        summary = chaos.run(60 * (options.minutes or 10), options.seed, log, kept, enough)
        reason = None
    except AssertionError as error:
        summary, reason = "failed=1", error
    with open(options.ledger, "a") as file:
        file.write(f"{time.strftime('%FT%TZ', time.gmtime())} revision={revision} seed={options.seed} "
                   f"minutes={(time.monotonic() - started) / 60:.1f} {summary}\n")
    if reason:
        sys.exit(f"chaos: {reason}\nseed {options.seed}; the members' logs are in {kept}")
    print(summary)
    totals = collections.Counter()
    for line in options.ledger.read_text().splitlines():
        for name, value in (pair.split("=") for pair in line.split()[1:]):
            if name in ("silence_s", "stall_s"):
                totals[name] = max(totals[name], float(value))
            elif name not in ("revision", "seed", "checked_percent"):
                totals[name] += float(value)
    print("all runs so far: " + " ".join(f"{name}={value:g}" for name, value in totals.items()))


def soak_kv(options):
    os.environ["RAFTD_KV_SECONDS"] = str(60 * (options.minutes or 10))
    from tests.e2e.records import kv_test
    kv_test.unittest.main(module=kv_test, argv=[sys.argv[0], "Checker", "Linearizable"], verbosity=2)


def show(watch, given, started, restarts):
    print(f"{given / (1 << 30):6.2f} GiB  {given / MIB / (time.monotonic() - started):4.0f} MiB/s  "
          f"peak per member: disk {watch.largest('disk') / MIB:.0f} MiB, log {watch.largest('wal') / MIB:.0f} MiB, "
          f"RSS {watch.largest('rss') / MIB:.0f} MiB, {watch.largest('descriptors')} descriptors; "
          f"slowest of {len(restarts)} restarts: {max((item.seconds for item in restarts), default=0):.2f} s",
          flush=True)


def soak_bounded(options):
    from tests.harness import bounded
    from tests.harness.cluster import IMPATIENT, Cluster, until
    settings = bounded.Settings(retention=options.retention)
    bound = settings.disk_max()
    print(f"limits per member: {bound / MIB:.0f} MiB of disk, {bounded.RSS_MAX / MIB:.0f} MiB of memory, "
          f"{bounded.DESCRIPTORS_MAX} descriptors, {RESTART_SECONDS_MAX} s for a restart")
    restarts, started = [], time.monotonic()
    end = started + 60 * (options.minutes or 30)
    with Cluster(3, start=False, election_timeout=IMPATIENT) as cluster:
        bounded.set_up(cluster, settings)
        watch, writer = bounded.ResourceMonitor(cluster, every_s=0.5), bounded.BulkWriter(cluster, options.record)
        reader = bounded.SleepingReader(cluster)
        watch.start()
        part = 0
        while writer.bytes_sent < options.write and time.monotonic() < end:
            part += 1
            writer.write(min(PART, options.write - writer.bytes_sent), end)
            if part % RESTART_EVERY == 0:
                leader = cluster.wait_leader()
                member = next(name for name in cluster.names if (name == leader) == (part % (4 * RESTART_EVERY) == 0))
                restarts.append(bounded.restart(cluster, member))
                print("  ", restarts[-1])
                show(watch, writer.bytes_sent, started, restarts)
        writer.end()
        reader.end()
        watch.stop()
        show(watch, writer.bytes_sent, started, restarts)
        until(lambda: bounded.retained(cluster)["data_bytes"] <= settings.kept_max(), "the retention trim")
        kept = bounded.retained(cluster)
    print(f"retained at the end: {kept['data_bytes'] / MIB:.0f} MiB from LSN {kept['first_lsn']} on")
    over = [description for description, is_over in (
        ("disk", watch.largest("disk") > bound), ("memory", watch.largest("rss") > bounded.RSS_MAX),
        ("descriptors", watch.largest("descriptors") > bounded.DESCRIPTORS_MAX),
        ("restart", any(item.seconds > RESTART_SECONDS_MAX for item in restarts))) if is_over]
    if writer.bytes_sent < options.write:
        print(f"reached the time limit after {writer.bytes_sent / (1 << 30):.1f} GiB "
              f"of {options.write / (1 << 30):.1f} GiB")
    sys.exit(f"soak: limits exceeded: {', '.join(over)}" if over else 0)


def soak_cluster(options):
    """Runs a real cluster under sustained load, with one of two workloads.

    bounded  Writes incompressible records to three members with default settings, and periodically kills a member.
             Exits with code 1 if disk usage, memory, file descriptors or restart time exceed the limits in
             docs/reference/operations.md. TMPDIR needs three times the disk space that one member may use.
    kv       Runs examples/kv on five members, kills leaders and servers, and checks that the history is linearizable.
    """
    {"bounded": soak_bounded, "kv": soak_kv}[options.workload](options)


def soak_compaction(options):
    """Updates the keys of a compacted topic under a log policy of 1 MiB, and kills a member or the leader 20 times.

    Prints the disk use of the largest member after each kill. Exits with code 1 if replaying the topic gives a wrong
    table, or if the disk use does not return to a bound that depends only on the size of the table.
    """
    from tests.e2e.faults import key_updates
    if options.updates < key_updates.KILLS or options.keys < 1:
        options.usage_error(f"--updates must be at least {key_updates.KILLS}, and --keys at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        key_updates.run(options.updates, options.keys, options.value)
    except AssertionError as error:
        sys.exit(f"compaction: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


def soak_kafka(options):
    """Runs the integration tests of librdkafka against three members, and prints the result of each test.

    The first run downloads Debian's source package and libraries, and builds the tests in build-librdkafka. It installs
    nothing and does not change the configuration of apt. The version is that of the Debian release: 2.0.2 on Debian 12.
    The logs of the tests and of the cluster are kept in build-librdkafka/logs.

    A complete run takes about 15 minutes, and ends with the tests that are excluded and the reasons. Exits with code 1
    if any other test fails or is skipped.
    """
    from tests.e2e.faults import librdkafka_suite
    numbers = list(dict.fromkeys(number.zfill(4) for number in options.tests)) or librdkafka_suite.REQUIRED
    if unknown := [number for number in numbers if number not in librdkafka_suite.REQUIRED]:
        options.usage_error(f"unknown test {unknown[0]}; the tests are {' '.join(librdkafka_suite.REQUIRED)}")
    if options.jobs < 1:
        options.usage_error("--jobs must be at least 1")
    if not (options.build / "raftgate").exists():
        sys.exit(f"kafka: {options.build} has no raftgate; run scripts/build, or pass --build")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        librdkafka_suite.run(ROOT / "build-librdkafka", numbers, options.jobs)
    except AssertionError as error:
        sys.exit(f"kafka: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


def soak_containers(options):
    """Builds the container image from source, and runs every scenario of the container guides under load.

    The parts are `run` (one container), `compose` and `kubernetes`. On Kubernetes, the test deletes, evicts and freezes
    pods, wipes one and two volumes, rolls out, renews the certificate, scales, rolls back, restores a backup, and waits
    for alerts. Requires root and `scripts/setup --long` with micromamba. The containers run in a separate system, and
    affect nothing outside it.

    Exits with code 1 if a scenario fails or cannot run, or if an acknowledged record is lost.
    """
    from tests.install import chart_scenarios, containers_test
    if unknown := set(options.scenario) - set(chart_scenarios.SCENARIOS):
        options.usage_error(f"unknown scenario {min(unknown)}; the scenarios are {' '.join(chart_scenarios.SCENARIOS)}")
    if options.scenario and options.parts != ["kubernetes"]:
        options.usage_error("--scenario requires the part kubernetes, and no other part")
    if unknown := set(options.parts) - set(containers_test.PARTS):
        options.usage_error(f"unknown part {min(unknown)}; the parts are {' '.join(containers_test.PARTS)}")
    if options.no_compile and not (options.build / "raftgate").exists():
        sys.exit(f"containers: {options.build} has no raftgate; run scripts/build, or pass --build")
    parts = [part for part in containers_test.PARTS if part in options.parts or not options.parts]
    build = options.build.resolve() if options.no_compile else None
    try:
        sys.exit(0 if containers_test.run(build, parts, is_full=True, only=options.scenario) else 1)
    except KeyboardInterrupt:
        sys.exit(130)


def main():
    parser = argparse.ArgumentParser(prog="scripts/soak")
    subcommands = parser.add_subparsers(required=True)

    def add_subcommand(name, run, default_minutes=None):
        command = subcommands.add_parser(name, description=inspect.getdoc(run),
                                         formatter_class=argparse.RawDescriptionHelpFormatter)
        command.set_defaults(run=run, usage_error=command.error)
        if default_minutes:
            command.add_argument("--minutes", type=float, help=f"time limit (default: {default_minutes})")
        command.add_argument("--build", type=Path, default=ROOT / "build-dev",
                             help="an existing build directory with raftd, raftctl and examples/ (default: build-dev)")
        return command.add_argument

    add = add_subcommand("chaos", soak_chaos, "10")
    add("--seed", type=int, default=random.getrandbits(32),
        help="selects the faults; timing still differs between runs (default: random)")
    add("--ledger", type=Path, default=ROOT / "tests/e2e/faults/chaos.ledger",
        help="append the summary to this file (default: tests/e2e/faults/chaos.ledger, which is tracked in git)")
    add = add_subcommand("cluster", soak_cluster, "30 for bounded, 10 for kv")
    add("workload", choices=["bounded", "kv"])
    add("--retention", type=parse_bytes, default="1GiB", help="bounded: bytes to retain (default: %(default)s)")
    add("--write", type=parse_bytes, default="50GiB", help="bounded: bytes to write (default: %(default)s)")
    add("--record", type=parse_bytes, default="16KiB", help="bounded: record size (default: %(default)s)")
    add = add_subcommand("compaction", soak_compaction)
    add("--updates", type=int, default=10_000_000, help="the number of updates (default: %(default)s)")
    add("--keys", type=int, default=100_000, help="the number of keys (default: %(default)s)")
    add("--value", type=parse_bytes, default="32", help="the size of a value (default: %(default)s)")
    add = add_subcommand("kafka", soak_kafka)
    add("tests", nargs="*", metavar="TEST", help="the number of a test, such as 0030 (default: all that apply)")
    add("--jobs", type=int, default=6, help="tests to run at the same time (default: %(default)s)")
    add = add_subcommand("containers", soak_containers)
    add("parts", nargs="*", metavar="PART", help="run, compose or kubernetes (default: all three)")
    add("--no-compile", action="store_true", help="put the programs from --build into the image")
    add("--scenario", action="append", default=[], metavar="NAME",
        help="run only this scenario of the part kubernetes, such as roll_back; can be repeated")
    options = parser.parse_args()
    os.environ["RAFTD_BUILD"] = str(options.build.resolve())  # The test libraries read this variable on import.
    options.run(options)


if __name__ == "__main__":
    main()
