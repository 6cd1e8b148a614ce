"""Measures backups to a local S3 server, and prints a Markdown table with the goals.

A saver follows one member while a client appends 50 records per second. The loss window is the greatest age of an
acknowledged record that the saver has not reported as restorable. It is measured again while a second client appends
incompressible records and the saver uploads the snapshots that result. Those records are then saved and restored,
interleaved with rclone copying the same files. Unlike rclone, a restore also checks every entry and syncs its files.

A run takes about four minutes per server and needs eight times --mib of disk space. `scripts/setup --long` installs
the servers and rclone. Exits with code 1 if a restore lacks a record.
"""

import bisect
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from tests.bench.appends import describe
from tests.bench.common import fail, positive
from tests.bench.topics import interleave, make_row, ratio_row, report  # main calls report()
from tests.harness.bounded import MIB, BulkWriter
from tests.harness.cluster import ENVIRONMENT, Cluster, Writer, until, with_own_ports
from tests.harness.s3_server import Garage, SeaweedFs, find_program
from tests.harness.saver import Saver, document

PROGRAMS = ["raftd", "raftctl"]
STAND_INS = []
SERVERS = {"garage": Garage, "seaweedfs": SeaweedFs}
BULK_MIB_PER_S = 20


def add_arguments(add):
    add("--mib", type=positive(int), default=1024, help="size of the log in MiB (default: %(default)s)")
    add("--seconds", type=positive(float), default=30, help="duration of the light load (default: %(default)s)")
    add("--rounds", type=positive(int), default=3, help="number of rounds (default: %(default)s)")
    add("--server", action="append", choices=list(SERVERS), help="use only this server; may be repeated")


class TimedWriter(Writer):
    """Appends about 50 records per second. `times` has the LSN and the monotonic time of each acknowledgment."""

    def __init__(self, cluster):
        super().__init__(cluster, "w", [0], in_flight=1)
        self.times = []

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        self.times.append((lsn, time.monotonic()))
        self.stopping.wait(0.02)


def loss_row(title, writer, reports):
    """The window is widest just before a report, and starts at the first record that the previous report lacked."""
    windows = []
    for (_, saved), (now, _) in zip(reports, reports[1:]):
        if (oldest := bisect.bisect(writer.times, (saved + 1,))) < len(writer.times):
            windows.append(now - writer.times[oldest][1])
    return make_row(title, max(windows), f"median {statistics.median(windows):.2f} s before {len(windows)} reports",
                    "s", at_most=20)


def measure_following(options, server, cluster):
    def catch_up():
        lsn = writer.newest[0]
        while saver.lsn <= lsn:  # times out only without progress
            saver.wait_for(saver.lsn + 1)
        return len(saver.reports)

    def saved_lsn():
        return max(int(key.split("-")[2]) - 1 for key in server.list("demo/snapshots/"))

    writer = TimedWriter(cluster)
    writer.start()
    # The saver looks for a new snapshot four times per --keep, and after each 256 MiB of log.
    with Saver(cluster, "--keep", "1min") as saver:
        saver.wait_for(1)
        time.sleep(options.seconds)
        light = catch_up()
        yield loss_row("Loss window under light load", writer, saver.reports[:light])
        bulk, start = BulkWriter(cluster, 16 << 10), time.monotonic()
        for mib in range(options.mib):
            time.sleep(max(0, start + mib / BULK_MIB_PER_S - time.monotonic()))
            bulk.write(MIB)
        bulk.end()
        lsn = writer.newest[0]
        cluster.run("snapshot", "take")
        catch_up()
        until(lambda: saved_lsn() >= lsn, "the saver uploads the snapshot")
        heavy = catch_up()
        writer.stop()
        yield loss_row(f"Loss window at {BULK_MIB_PER_S} MiB/s, with snapshots", writer, saver.reports[light - 1:heavy])
        peak = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{saver.process.pid}/status").read_text())[1]
        yield make_row("Peak memory with --follow", int(peak) / 1024, "", "MiB", at_most=128)


def run_measured(cluster, size, *command):
    """Runs a command that transfers `size` bytes. Returns its rate, its resource usage and its output."""
    os.sync()
    start = time.monotonic()
    with subprocess.Popen(command, cwd=cluster.dir, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE) as process:
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        fail(f"{' '.join(map(str, command))} failed: {output}")
    return {"rate": size / MIB / (time.monotonic() - start), "cpu": usage.ru_utime + usage.ru_stime,
            "rss": usage.ru_maxrss / 1024, "output": output}


def measure_transfers(options, server, cluster):
    def clear(prefix):
        for key in server.list(prefix + "/"):
            server.delete(key)

    def rclone(source, target):
        ca = ["--ca-cert", ENVIRONMENT["AWS_CA_BUNDLE"]] if server.scheme == "https" else []
        # rclone cannot combine its own certificate settings with AWS_CA_BUNDLE.
        return run("env", "-u", "AWS_CA_BUNDLE", find_program("rclone"), "copy", "-q", "--config=", *ca,
                   "--s3-provider=Other", "--s3-env-auth", "--s3-no-check-bucket", f"--s3-region={server.region}",
                   f"--s3-endpoint={ENVIRONMENT['AWS_ENDPOINT_URL']}", source, target)

    def save():
        clear("demo")
        return run("raftctl", "snapshot", "save", "--into", server.location("demo"))

    def upload():
        clear("rclone")
        return rclone(files, f":s3:{server.bucket}/rclone")

    def restore():
        found = run("raftctl", *with_own_ports(["snapshot", "restore", server.location("demo"), copy, "-qo", "json"]))
        if json.loads(found["output"])["lsn"] != saved["lsn"]:
            fail(f"the backup ends at LSN {saved['lsn']}, but the restore printed {found['output']}")
        shutil.rmtree(copy)
        return found

    def download():
        found = rclone(f":s3:{server.bucket}/rclone", copy)
        shutil.rmtree(copy)
        return found

    files, copy = str(cluster.work / "files"), str(cluster.work / "copy")
    saved = document(cluster, "snapshot", "save", "--into", files, timeout=None)
    run = partial(run_measured, cluster, saved["bytes"])
    for title, ours, theirs, goal in ("Saving", save, upload, 128), ("Restoring", restore, download, None):
        found = interleave({"raftctl": ours, "rclone": theirs}, options.rounds).values()
        yield ratio_row(f"{title} {options.mib} MiB, against rclone", *found, "rate", "MiB/s", at_least=0.5)
        yield ratio_row(f"{title}: CPU time of the client, against rclone", *found, "cpu", "s")
        yield make_row(f"{title}: peak memory", max(each["rss"] for each in next(iter(found))), "", "MiB", at_most=goal)


def measure(options, programs, work):
    tempfile.tempdir = str(work)
    facts, rows = describe(options, programs, work), []
    facts["each"] = f"{options.rounds} rounds, random records of 16 KiB"
    for name in dict.fromkeys(options.server or SERVERS):
        if missing := [program for program in (*SERVERS[name].programs, "rclone") if not find_program(program)]:
            fail(f"cannot find {', '.join(missing)}; run scripts/setup --long with micromamba installed")
        with SERVERS[name]() as server, server.configured(), Cluster(1, gateways=0) as cluster:
            for part in measure_following, measure_transfers:
                for title, *row in part(options, server, cluster):
                    rows.append([f"{name}: {title}", *row])
                    print("bench:", *rows[-1], sep="  ", file=sys.stderr)
    return {"facts": facts, "rows": rows}
