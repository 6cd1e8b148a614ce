"""Updates a compacted table through 20 kills. Both e2e.keys and `scripts/soak compaction` run this workload."""

import base64
import concurrent.futures
import json
import random
import subprocess

from tests.harness.cluster import ENVIRONMENT, IMPATIENT, TIMEOUT, Cluster, until

MIB = 1 << 20
KILLS = 20


def replay(cluster, *flags):
    """Returns the table that results from reading the topic `table`, and the number of records that were read."""
    lines = cluster.run("tail", "--topic", "table", "--from", 1, "--strict", "-o", "jsonl", "--timeout", "60s",
                        *flags).stdout.splitlines()
    table = {}
    for record in map(json.loads, lines):
        if record.get("tombstone"):
            table.pop(record["key"], None)
        else:
            table[record["key"]] = record["data"]
    return table, len(lines)


class Updater:
    """Writes random updates, of which one in 20 is a deletion, and maintains the expected table."""

    def __init__(self, pipe, keys, value_bytes):
        self.pipe, self.keys, self.value_bytes = pipe, keys, value_bytes
        self.random = random.Random(65)
        self.table, self.sent = {}, 0

    def write(self, count):
        # Values that compress well would keep the disk use low even without compaction.
        values = base64.b64encode(self.random.randbytes(count * self.value_bytes * 3 // 4 + 3)).decode()
        for n in range(count):
            key = f"key{self.random.randrange(self.keys)}"
            if n % 20 == 0:
                self.table.pop(key, None)
                self.pipe.write(f'{{"key":"{key}","tombstone":true}}\n')
            else:
                self.table[key] = values[n * self.value_bytes:(n + 1) * self.value_bytes]
                self.pipe.write(f'{{"key":"{key}","data":"{self.table[key]}"}}\n')
        self.pipe.flush()
        self.sent += count


def check_table(cluster, updater, *flags):
    """Compares a replay with the updates so far, and returns the number of records that remain."""
    def next_position():
        done = cluster.run("topic", "describe", "table", "-o", "json", check=False)
        return json.loads(done.stdout).get("next_position")

    until(lambda: next_position() == updater.sent + 1, f"exactly {updater.sent} updates")
    table, records = replay(cluster, *flags)
    wrong = sorted(key for key in table.keys() | updater.table.keys() if table.get(key) != updater.table.get(key))
    assert not wrong, f"after {updater.sent} updates, {len(wrong)} keys are wrong, such as {wrong[:5]}"
    return records


def kill_during_round(cluster, updater, count, kills_leader):
    """Kills and restarts a member while `count` updates are written. Returns the highest disk use that it saw."""
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writing = pool.submit(updater.write, count)
        # The end of an archive causes a round of cleaning, which the kill hits.
        cluster.run("snapshot", "take", check=False)
        leader = cluster.wait_leader()
        victim = leader if kills_leader else random.choice([name for name in cluster.names if name != leader])
        peak = cluster.disk_use()
        cluster.kill(victim)
        cluster.run("start", victim, "--timeout", "60s")
        while concurrent.futures.wait([writing], 0.25).not_done:
            peak = max(peak, cluster.disk_use())
        writing.result()
    return max(peak, cluster.disk_use())


def run(updates, keys, value_bytes):
    """Prints the disk use after each kill. Raises AssertionError if it stays too high or a replay is wrong."""
    disk_max = 24 * MIB + 3 * keys * (value_bytes + 24)
    with Cluster(3, start=False, election_timeout=IMPATIENT, gateways=0) as cluster:
        for name in cluster.names:
            cluster.configure(name, "log", segment_bytes="2MiB")
            cluster.configure(name, "snapshot", wal_keep_bytes="2MiB", clean_delay="100ms")
        cluster.run("start")
        cluster.run("retention", "set", "--topic", "table", "--compact", "--tombstone-age", "30s")
        # The cluster's exit stops the writer after a failure.
        writer = subprocess.Popen(["raftctl", "append", "-q", "--topic", "table", "--format", "jsonl", "-o", "json",
                                   "--timeout", "60s"], text=True, cwd=cluster.dir, env=ENVIRONMENT,
                                  stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        updater = Updater(writer.stdin, keys, value_bytes)
        for kill in range(1, KILLS + 1):
            peak = kill_during_round(cluster, updater, updates // KILLS, kills_leader=kill % 2)
            line = f"kill {kill:2}: {updater.sent:8} updates, disk use up to {peak / MIB:5.1f} MiB"
            if kill % 5 == 0:
                check_table(cluster, updater)
                until(lambda: cluster.run("snapshot", "take", check=False) and cluster.disk_use() < disk_max,
                      f"less than {disk_max / MIB:.0f} MiB of disk use after {kill} kills")
                line += f", then {cluster.disk_use() / MIB:.1f} MiB and {check_table(cluster, updater)} records"
            print(line, flush=True)
        writer.stdin.close()
        assert writer.wait(TIMEOUT) == 0, "the writer failed"
        cluster.run("wait", "healthy", "--timeout", "60s")
        for name in cluster.names:
            check_table(cluster, updater, "--member", name)
        cluster.run("verify", "--deep")
