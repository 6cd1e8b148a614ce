"""Implements `scripts/bench --what snapshots`. Measures archiving and its effect on appends, catch-up from a snapshot
(also with kills), reads from archives, `snapshot take`, and incremental backups."""

import contextlib
import json
import os
import pathlib
import re
import statistics
import subprocess
import sys
import time

from tests.bench.disk import sequential_mb_per_s, wait_for_idle
from tests.harness import bounded, cluster as clusters

MIB = 1 << 20
TICKS = os.sysconf("SC_CLK_TCK")
WINDOW = 8 * MIB  # the most data that may be resent after a kill
WAL_KEEP = 256 * MIB
ARCHIVE = 64 * MIB


def median(values):
    return statistics.median(values)


def span(values, digits=0):
    return f"{min(values):,.{digits}f}..{max(values):,.{digits}f}"


def row(description, measured, spread, goal, ratio, met):
    return {"what": description, "measured": measured, "range": spread, "goal": goal, "ratio": ratio, "met": bool(met)}


def rows_as_markdown(rows):
    yield "| what | measured | (range) | goal | ratio | |"
    yield "|---|---|---|---|---|---|"
    for each in rows:
        yield (f"| {each['what']} | {each['measured']} | {each['range']} | {each['goal']} | {each['ratio']} "
               f"| {'met' if each['met'] else 'missed'} |")


class Members(clusters.Cluster):
    """A cluster on its own ports, so that several can run at once, with access to its members' statistics."""

    created = 0

    def __init__(self, nodes, **settings):
        Members.created += 1
        super().__init__(nodes, start=False, flags=["--base-port", clusters.BASE_PORT + 20 * Members.created])
        self.settings = settings

    def __enter__(self):
        clusters.raftctl("init", "demo", "--nodes", len(self.names), *self._flags, cwd=self.work)
        for name in self.names:
            for section, values in self.settings.items():
                self.configure(name, section, **values)
        self.run("start")
        self.run("wait", "healthy")
        return self

    def addresses(self):
        text = (self.dir / "cluster.toml").read_text()
        return dict(zip(re.findall(r'^name = "(n\d+)"', text, re.M), re.findall(r'^client = "(.*)"', text, re.M)))

    def counters(self, name):
        text = self.run("debug", "dump", name).stdout
        return {key: int(value) for key, value in re.findall(r"^(\w+)=(\d+)$", text, re.M)}

    def pool_seconds(self, name):
        """Returns the CPU seconds of the member's archiving thread, which also serves files."""
        for task in pathlib.Path(f"/proc/{self.pid(name)}/task").iterdir():
            if (task / "comm").read_text().strip() == "raftd-pool":
                fields = (task / "stat").read_text().rsplit(")", 1)[1].split()
                return (int(fields[11]) + int(fields[12])) / TICKS
        raise AssertionError(f"{name} has no archiving thread")

    def wal_bytes(self, name):
        return bounded.disk_usage(self.dir / name / "data" / "wal")

    def append(self, count_bytes, record=16 << 10):
        writer = bounded.BulkWriter(self, record)
        writer.write(count_bytes)
        writer.end()
        return writer.bytes_sent

    def load(self, seconds, *flags):
        done = self.run("bench", "append", "--yes", "--duration", f"{seconds:g}s", "-o", "json", *flags,
                        timeout=seconds + clusters.TIMEOUT)
        return json.loads(done.stdout)

    def log(self, name, event):
        """Returns the fields of each occurrence of `event` in the member's log."""
        text = (self.dir / name / "raftd.log").read_text(errors="replace")
        return [dict(re.findall(r"(\w+)=(\S+)", line)) for line in re.findall(rf" {event} (.*)", text)]


# ---- Archiving in isolation ----

def archiving(options, programs, work):
    done = subprocess.run([programs / "bench_archive", work, "--rounds", str(4 * options.rounds)], check=True,
                          stdout=subprocess.PIPE, text=True)
    found = json.loads(done.stdout)
    rate, hashing = found["archive_mb_per_cpu_s"], found["sha256_mb_per_cpu_s"]
    yield row("archiving on one core, incompressible", f"{rate:,.0f} MB per CPU second", "", "300",
              f"{rate / hashing:.2f} x SHA-256 alone ({hashing:,.0f})", rate >= 300)
    read = found["read_mb_per_cpu_s"]
    yield row("reading and verifying an archive", f"{read:,.0f} MB per CPU second", "", "300",
              f"{read / hashing:.2f} x SHA-256 alone", read >= 300)


# ---- Archiving during appends ----

class Comparison:
    """Runs the same load alternately on a cluster that archives and on a cluster that cannot archive."""

    def __init__(self, options, archiving_one, other):
        self.options, self.pair = options, (archiving_one, other)
        for name in other.names:  # A directory in place of the temporary archive file prevents archiving.
            (other.dir / name / "data" / "snapshot" / "archive.tmp" / "obstacle").mkdir(parents=True)

    def rounds(self, *flags):
        """Returns one (with archiving, without archiving) pair of results per round. The order of runs alternates."""
        found = []
        for number in range(self.options.rounds):
            results = {}
            for which in ((0, 1) if number % 2 == 0 else (1, 0)):
                results[which] = self.one(self.pair[which], *flags)
            found.append((results[0], results[1]))
        return found

    def one(self, cluster, *flags):
        names = cluster.names
        before = {name: (cluster.counters(name)["archived_bytes"], cluster.pool_seconds(name)) for name in names}
        process = subprocess.Popen(
            ["raftctl", "bench", "append", "--yes", "--duration", f"{self.options.seconds:g}s", "-o", "json", *flags],
            cwd=cluster.dir, env=clusters.ENVIRONMENT, stdout=subprocess.PIPE)
        begin, low = time.monotonic(), {}  # low: each member's last sample with the log below twice its target size
        while process.poll() is None:
            time.sleep(0.1)
            for name in names:
                if cluster.wal_bytes(name) < 2 * WAL_KEEP and (name not in low or low[name][2]):
                    low[name] = (cluster.pool_seconds(name), time.monotonic(), True)
                elif name in low:
                    low[name] = (*low[name][:2], False)
        result = json.loads(process.stdout.read())
        result["archived"] = min(cluster.counters(name)["archived_bytes"] - before[name][0] for name in names)
        shares = [(low[name][0] - before[name][1]) / (low[name][1] - begin) for name in names if name in low]
        result["pool_share"] = median(shares) if shares else None
        result["wal_bytes"] = max(map(cluster.wal_bytes, names))
        self.wait_for_archiving(cluster)
        return result

    def wait_for_archiving(self, cluster):
        """Waits until archiving stops, so that each round starts in the same state."""
        def is_idle():
            before = [cluster.counters(name)["archived_bytes"] for name in cluster.names]
            time.sleep(0.5)
            return before == [cluster.counters(name)["archived_bytes"] for name in cluster.names]
        clusters.until(is_idle, "the end of archiving")


def archiving_with_appends(options):
    settings = {"log": {"scrub_rate": "0"}}
    with Members(3, **settings) as one, Members(3, **settings) as other:
        beside = Comparison(options, one, other)
        steady = beside.rounds("--size", "4096", "--rate", str(25_000_000 // 4096))
        ratios = [on["bytes_per_s"] / off["bytes_per_s"] for on, off in steady]
        archived = sum(on["archived"] for on, _ in steady)
        if archived < ARCHIVE:
            raise AssertionError(f"only {archived} bytes were archived during the run")
        p50, p99 = ([median(each[key] for each in side) for side in zip(*steady)] for key in ("p50_ms", "p99_ms"))
        yield row("appends at 25 MB/s during archiving",
                  f"{median(on['bytes_per_s'] for on, _ in steady) / 1e6:.1f} MB/s, p50 {p50[0]:.2f}, "
                  f"p99 {p99[0]:.0f} ms, without {p50[1]:.2f}, {p99[1]:.0f} ms",
                  span([on["bytes_per_s"] / 1e6 for on, _ in steady], 1), "at most 10% slower",
                  f"{median(ratios):.3f} ({span(ratios, 3)})", median(ratios) >= 0.9)
        full = beside.rounds("--size", "4096", "--in-flight", "256")
        ratios = [on["bytes_per_s"] / off["bytes_per_s"] for on, off in full]
        yield row("appends, saturated, during archiving",
                  f"{median(on['bytes_per_s'] for on, _ in full) / 1e6:,.0f} MB/s, without "
                  f"{median(off['bytes_per_s'] for _, off in full) / 1e6:,.0f} MB/s",
                  span([on["bytes_per_s"] / 1e6 for on, _ in full]), "(no goal)",
                  f"{median(ratios):.2f} ({span(ratios, 2)})", True)
        shares = [on["pool_share"] for on, _ in full if on["pool_share"] is not None]
        if not shares:
            raise AssertionError("cannot measure archiving: the log was already twice its target size")
        yield row("the archiving thread, saturated, until the log is twice its target",
                  f"{median(shares):.2f} of a core", span(shares, 2), "at most 0.25 of a core",
                  f"archived {median(on['archived'] for on, _ in full) / options.seconds / 1e6:.0f} MB/s",
                  median(shares) <= 0.25)


# ---- Catch-up after downtime ----

def make_follower_lag(cluster, count_bytes):
    """Kills a follower, and then appends and archives `count_bytes`. Returns the follower's name."""
    leader = cluster.wait_leader()
    name = [each for each in cluster.names if each != leader][-1]
    cluster.kill(name)
    cluster.append(count_bytes)
    cluster.run("snapshot", "take", *[each for each in cluster.names if each != name])
    return name


def sent(cluster, exclude):
    return sum(cluster.counters(name)["files_sent_bytes"] for name in cluster.names if name != exclude)


def catch_up(options, cluster, work):
    rates, floors, ratios = [], [], []
    for _ in range(options.rounds):
        name = make_follower_lag(cluster, options.away)
        floors.append(sequential_mb_per_s(work, options.away))
        before = len(cluster.log(name, "snapshot_installed"))
        cluster.run("start", name, "--wait", "none")
        done = clusters.until(lambda: cluster.log(name, "snapshot_installed")[before:], f"{name} caught up")[0]
        rates.append(int(done["bytes"]) / 1e3 / int(done["ms"]))
        floors.append(sequential_mb_per_s(work, options.away))
        ratios.append(rates[-1] / median(floors[-2:]))  # Disk throughput varies over time.
        cluster.run("wait", "healthy")
    yield row(f"catch-up from a snapshot, {options.away // MIB} MiB each", f"{median(rates):,.0f} MB/s", span(rates),
              f"half of the sequential write rate, {span(floors)} MB/s just before and after",
              f"{median(ratios):.2f} ({span(ratios, 2)})", median(ratios) >= 0.5)


def catch_up_with_appends(options, programs, cluster, work):
    """Measures appends during a catch-up. The load must not outlast the transfer, which would dilute its p99."""
    def p99_ms(seconds):
        address = cluster.addresses()[cluster.wait_leader()]
        flags = ["--address", address, "--bytes", 4096, "--rate", 25_000_000 // 4096, "--in-flight", 4096,
                 "--protocol", "unbatched", "--seconds", seconds, "--warm-up", 0]
        done = subprocess.run([programs / "bench_load", "append", *map(str, flags)], check=True, stdout=subprocess.PIPE)
        return json.loads(done.stdout)["p99_us"] / 1000

    usual, beside, rates, shares = [], [], [], []
    for _ in range(options.rounds):
        disk = sequential_mb_per_s(work, options.away)
        seconds = options.away / 1e6 / disk
        usual.append(median(p99_ms(seconds) for _ in range(3)))
        name = make_follower_lag(cluster, options.away)
        wait_for_idle(work)
        fetching, installed = (len(cluster.log(name, event)) for event in ("snapshot_fetching", "snapshot_installed"))
        cluster.run("start", name, "--wait", "none")
        clusters.until(lambda: cluster.log(name, "snapshot_fetching")[fetching:], f"{name} fetches")
        before, begin = sent(cluster, name), time.monotonic()
        beside.append(p99_ms(seconds))
        rates.append((sent(cluster, name) - before) / 1e6 / (time.monotonic() - begin))
        shares.append(rates[-1] / disk)
        clusters.until(lambda: cluster.log(name, "snapshot_installed")[installed:], f"{name} caught up")
        cluster.run("wait", "healthy")
    ratios = [on / off for on, off in zip(beside, usual)]
    yield row("catch-up during appends at 25 MB/s", f"{median(rates):,.0f} MB/s", span(rates),
              "half of the sequential write rate", f"{median(shares):.2f} ({span(shares, 2)})",
              median(shares) >= 0.5)
    yield row("p99 of those appends", f"{median(beside):.1f} ms, normally {median(usual):.1f} ms", span(beside, 1),
              "at most twice the normal p99", f"{median(ratios):.2f} ({span(ratios, 2)})", median(ratios) <= 2)


def interrupted_catch_up(options, cluster):
    """Kills a member three times during catch-up, and measures how much snapshot data is sent more than once."""
    name = make_follower_lag(cluster, options.away)
    directory = cluster.dir / name / "data" / "snapshot"
    here = {file.name for file in directory.iterdir()}
    before = sent(cluster, name)

    def fetched():
        total = 0
        for file in directory.iterdir():
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_size if file.name not in here and file.suffix in (".zst", ".part") else 0
        return total

    installed = len(cluster.log(name, "snapshot_installed"))
    cluster.run("start", name, "--wait", "none")
    for kill in range(1, 4):
        # Kill the member in the middle of an archive, because no data is in flight between archives.
        clusters.until(lambda kill=kill: fetched() >= (2 * kill - 1) * options.away // 8, "the next kill point")
        cluster.kill(name)
        cluster.run("start", name, "--wait", "none")
    if len(cluster.log(name, "snapshot_installed")) != installed:
        raise AssertionError("the snapshot was installed before the last kill")
    clusters.until(lambda: len(cluster.log(name, "snapshot_installed")) > installed, f"{name} caught up")
    missing_size = sum(file.stat().st_size for file in directory.iterdir()
                       if file.name not in here and (file.suffix == ".zst" or file.name.startswith("state-")))
    again = (sent(cluster, name) - before - missing_size) / 3
    cluster.run("wait", "healthy")
    yield row(f"resent per kill (3 kills during a {missing_size / MIB:,.0f} MiB transfer)", f"{again / MIB:.2f} MiB",
              "",
              "at most 8 MiB", f"{again / WINDOW:.2f} of the window", again <= WINDOW)


def tails(options, programs, cluster, expected):
    rates = []
    for _ in range(options.rounds):
        for name, address in cluster.addresses().items():
            done = subprocess.run([programs / "bench_load", "tail", "--address", address], check=True,
                                  stdout=subprocess.PIPE, text=True)
            found = json.loads(done.stdout)
            if found["bytes"] < expected:
                raise AssertionError(f"{name} returned {found['bytes']} bytes, expected at least {expected}")
            rates.append(found["megabytes_per_second"])
    yield row("tail of a log in archives", f"{median(rates):,.0f} MB/s", span(rates), "300",
              f"{median(rates) / 300:.2f}", median(rates) >= 300)


# ---- snapshot take ----

def measure_snapshot(options):
    """Measures `snapshot take` with all retained data in archives. Uses one member, to model one member per machine."""
    found = {}
    with Members(1, snapshot={"wal_keep_bytes": "0"}) as cluster:
        retained = 0
        for goal in (ARCHIVE, options.retained):
            retained += cluster.append(goal - retained)
            cluster.run("snapshot", "take")
            times = []
            for _ in range(options.rounds):
                retained += cluster.append(ARCHIVE - MIB)
                begin = time.monotonic()
                cluster.run("snapshot", "take")
                times.append(time.monotonic() - begin)
            found[goal] = times
    small, large = found[ARCHIVE], found[options.retained]
    yield row(f"`snapshot take`, {options.retained / (1 << 30):g} GiB retained, 63 MiB new", f"{median(large):.2f} s",
              span(large, 2), "1 s", f"{median(large) / median(small):.2f} x with 64 MiB retained", median(large) < 1)


# ---- Incremental backups ----

def incremental_backup(options):
    """Measures how much `snapshot save --into` writes after the log has grown by 1%. Compares the directory before and
    after each save, as rsync would, instead of trusting the command's report."""
    with Members(1, snapshot={"wal_keep_bytes": "0"}) as cluster:
        directory = cluster.work / "backup"

        def files():
            return {(file.name, file.stat().st_mtime_ns, file.stat().st_size)
                    for file in directory.glob("*") if file.is_file()}

        def save():
            before, begin = files(), time.monotonic()
            cluster.run("snapshot", "save", "--into", directory, "--timeout", "60s", timeout=600)
            seconds = time.monotonic() - begin
            return sum(size for _, _, size in files() - before), sum(size for _, _, size in files()), seconds

        cluster.append(options.backed_up)
        cluster.run("snapshot", "take", "--timeout", "60s", timeout=600)
        _, _, full_seconds = save()
        saves = []
        for _ in range(options.rounds):
            cluster.append(options.backed_up // 100)
            saves.append(save())
        cluster.run("snapshot", "verify", directory, timeout=600)
    shares = [100 * written / total for written, total, _ in saves]
    written, _, seconds = map(median, zip(*saves))
    yield row(f"backup after adding 1% to a {options.backed_up / MIB:,.0f} MiB log",
              f"{written / MIB:.1f} MiB written in {seconds:.2f} s (first backup: {full_seconds:.2f} s)",
              span(shares, 2) + "%", "at most 10% of the backup", f"{median(shares):.2f}%", median(shares) <= 10)


def measure(options, programs, work):
    rows = []

    def show(more):
        for each in more:
            rows.append(each)
            print(f"  {each['what']}: {each['measured']}, {each['ratio']}", file=sys.stderr, flush=True)

    parts = options.part or ["archiving", "beside", "away", "take", "backup"]
    if "archiving" in parts:
        show(archiving(options, programs, work))
    if "beside" in parts:
        show(archiving_with_appends(options))
    if "away" in parts:
        # Keep no log, so that every catch-up requires a snapshot.
        settings = {"log": {"segment_bytes": "16MiB", "scrub_rate": "0"},
                    "snapshot": {"wal_keep_bytes": "0", "transfer_keep_bytes": "0"}}
        with Members(3, **settings) as cluster:
            show(catch_up(options, cluster, work))
            show(interrupted_catch_up(options, cluster))
            show(tails(options, programs, cluster, options.away * (options.rounds + 1)))
        # Keep the default amount of log. Otherwise, archiving never pauses, which inflates the normal p99.
        with Members(3, log={"scrub_rate": "0"}, snapshot={"transfer_keep_bytes": "0"}) as cluster:
            show(catch_up_with_appends(options, programs, cluster, work))
    if "take" in parts:
        show(measure_snapshot(options))
    if "backup" in parts:
        show(incremental_backup(options))
    return rows
