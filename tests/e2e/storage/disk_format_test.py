#!/usr/bin/env python3
"""Tests that the current version reads the on-disk format of every release since 0.1.0. Each golden file is a cluster
directory with archives, log segments, a cursor, a checkpoint and a producer.

If RAFTD_FREEZE=VERSION is set in the environment, the script creates the golden file for that version instead."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import BASE_PORT, ROOT, Cluster, main

FROZEN = ROOT / "tests/support/golden"
EARLY = [f"early {number}" for number in range(1, 41)]
LATE = [f"late {number}" for number in range(1, 11)]
JOB = [f"job {number}" for number in range(1, 21)]
STATE = "what 30 records came to"


def freeze(version):
    """Creates the golden file for `version`, with some records in archives and later ones in log segments."""
    with Cluster(1, start=False) as cluster:
        cluster.configure("n1", "log", segment_bytes="1MiB")
        cluster.run("start")
        cluster.run("append", stdin="\n".join(EARLY))
        cluster.run("cursor", "set", "audit", 5, "--hold-max", "1GiB")
        cluster.run("checkpoint", "put", "-", "--upto", 30, stdin=STATE)
        cluster.run("retention", "set", "--records", 1000)
        cluster.run("snapshot", "take")
        cluster.run("append", "--producer", "job", "--batch", 7, stdin="\n".join(JOB))
        cluster.run("append", stdin="\n".join(LATE))
        cluster.run("stop")
        for log in cluster.dir.glob("n1/*.log*"):
            log.unlink()
        subprocess.run(["tar", "-C", cluster.dir, "--zstd", "--sort=name", "--owner=0", "--group=0", "-cf",
                        FROZEN / f"cluster-{version}.tar.zst", "."], check=True)


class DiskFormat(unittest.TestCase):
    def test_reads_the_data_of_every_released_version(self):
        directories = sorted(FROZEN.glob("cluster-*.tar.zst"))
        self.assertTrue(directories)
        for directory in directories:
            with self.subTest(directory.name), Cluster(1, start=False) as cluster:
                self.check_fixture(directory, cluster)

    def check_fixture(self, directory, cluster):
        shutil.rmtree(cluster.dir)
        cluster.dir.mkdir()
        subprocess.run(["tar", "-C", cluster.dir, "--zstd", "-xf", directory], check=True)
        self.assertEqual(cluster.run("fsck", "n1", "-o", "json", check=False).returncode, 0)
        toml = cluster.dir / "cluster.toml"
        ports = iter(range(BASE_PORT, BASE_PORT + 9))  # move the member to free ports (see running.md)
        toml.write_text(re.sub(r"(?<=127.0.0.1:)\d+", lambda _: str(next(ports)), toml.read_text()))
        cluster.run("start")
        cluster.run("member", "apply")
        self.assertEqual(cluster.records("n1"), list(enumerate(EARLY + JOB + LATE, 1)))
        self.assertEqual(cluster.run("cursor", "get", "audit").stdout, "5\n")
        self.assertEqual(cluster.run("checkpoint", "get", "-").stdout, STATE)
        kept = json.loads(cluster.run("retention", "show", "-o", "json").stdout)
        self.assertEqual(kept["records"], 1000, kept)
        cluster.run("append", "--producer", "job", "--resume", stdin="\n".join([*JOB, "job 21"]))
        self.assertEqual(cluster.records("n1")[-2:], [(70, LATE[-1]), (71, "job 21")])


if __name__ == "__main__":
    if version := os.environ.get("RAFTD_FREEZE"):
        freeze(version)
    else:
        main()
