"""Runs benchmarks on this machine, which should otherwise be idle.

Without a subcommand, compares a three-member cluster with a baseline that replicates the same writes and syncs without
Raft, and prints the medians and ranges as Markdown. The targets are a p50 of at most 1.5 x the baseline with one
append in flight; at least 0.8 x its rate and at most 2 x its CPU time with 1,000 in flight; and tailing at 500 MB/s.

`--scaling` measures the tables of docs/guides/scaling.md. `--what snapshots` measures archiving, catch-up from a
snapshot and `snapshot take`, and prints the target in each row.

Exits with code 1 if the results are invalid: a member lacks an acknowledged record, there were too few syncs, or an
append was faster than a sync.

Subcommands, each with its own --help:
  --peers     compare an application's operations with PostgreSQL, Valkey, etcd and NATS JetStream
  bulk        measure imports, exports, memory and the bytes that a small read costs, against an older build
  mixed       measure a small writer next to a bulk writer, sustained rates and the size of an idle WAL
  restart     measure how long a member takes to rebuild its state after a restart
  failover    measure how long appends pause when the leader is killed, hangs or transfers leadership
  state       measure how long applying entries blocks the event loop, with every table at its limit
  scale       compare a member that has a very long log with one that has an empty log, or measure many archives
  large       compare appends, reads, restarts, backups, a replacement and an erasure at two sizes of a large log
  build       measure full and incremental build times, and the installed size
  readers     measure the delivery of new records to many HTTP readers, and a writer next to many native tails
  topics      compare appends and reads with and without topics
  keys        measure reads by key, key conditions and IDs in a long log
  cleaning    measure the cost of expiry, erasure and compaction per topic
  transports  compare HTTP and TLS with the native protocol
  kafka       compare a Kafka client with the native client
  python      measure the Python client's concurrent appends and its reads
  javascript  compare the JavaScript client with the Python client
  s3          measure the loss window, the memory and the rates of backups to S3
"""

import argparse
import json
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.bench import (appends, build_time, bulk, cleaning, failover, javascript_client, kafka_clients, keys, large,
                         mixed, peers, python_client, readers, restart, s3, scale, state, topics, transports)
from tests.bench.common import ROOT, fail
from tests.harness.cluster import ENVIRONMENT

# Each module defines PROGRAMS (the targets to build), STAND_INS (the loads that do not come from a real client),
# add_arguments(), measure() and report(). It defines list_programs() if its options can reduce PROGRAMS.
SUBCOMMANDS = {"restart": restart, "scale": scale, "build": build_time, "readers": readers, "topics": topics,
               "kafka": kafka_clients, "state": state, "cleaning": cleaning, "python": python_client,
               "s3": s3, "transports": transports, "failover": failover, "mixed": mixed, "large": large,
               "bulk": bulk, "keys": keys, "javascript": javascript_client, "--peers": peers}


def find_programs(names, directory):
    """Returns the directory that contains the named programs. If `directory` is None, builds the release preset."""
    if directory is None:
        subprocess.run([ROOT / "scripts/build", "release", *names], check=True, stdout=subprocess.DEVNULL)
        return ROOT / "build-release"
    if missing := [name for name in names if not (directory / name).exists()]:
        fail(f"cannot find {', '.join(missing)} in {directory}; omit --build to build them")
    return directory.resolve()


def main(arguments):
    arguments.sort(key=lambda word: word != "--peers")  # As a flag, this subcommand may follow other flags.
    name = arguments.pop(0) if arguments and arguments[0] in SUBCOMMANDS else ""
    benchmark = SUBCOMMANDS.get(name, appends)
    parser = argparse.ArgumentParser(f"scripts/bench {name}".strip(), None, benchmark.__doc__ if name else __doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    benchmark.add_arguments(add)
    if benchmark.PROGRAMS:
        add("--build", type=Path, help="use the programs in this directory instead of building the release preset")
    add("--dir", type=Path, help="write temporary files here, to measure this directory's disk (default: TMPDIR)")
    add("--json", type=Path, help="also write all results to this file")
    options = parser.parse_args(arguments)
    names = benchmark.list_programs(options) if hasattr(benchmark, "list_programs") else benchmark.PROGRAMS
    programs = find_programs(names, options.build) if names else None
    if programs:  # The clusters of the test harness would otherwise use the development build.
        ENVIRONMENT["PATH"] = f"{programs}:{ENVIRONMENT['PATH']}"
    for number in signal.SIGTERM, signal.SIGHUP:  # Unwinding stops the clusters and removes their files.
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with tempfile.TemporaryDirectory(prefix="raftd-bench.", dir=options.dir, ignore_cleanup_errors=True) as work:
        results = benchmark.measure(options, programs, Path(work).resolve())
    if options.json:
        options.json.write_text(json.dumps(results, indent=1, default=str))
    benchmark.report(results)
    for stand_in in benchmark.STAND_INS:
        print(f"\nStand-in for a client: {stand_in}.")
    if "is_invalid" in results and results["is_invalid"]:
        fail("some results are invalid")
    return 1 if getattr(options, "strict", False) and results["missed"] else 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
