#!/usr/bin/env python3
"""Members move: another address in cluster.toml counts at the next start, and `member apply` tells the cluster."""

import contextlib
import json
import pathlib
import socket
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import Cluster, main


def take(address):
    """Somebody else's listener at a member's address."""
    host, port = address.rsplit(":", 1)
    taken = socket.socket()
    taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    taken.bind((host, int(port)))
    taken.listen()
    return taken


def listens(address):
    host, port = address.rsplit(":", 1)
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout=5):
        return True
    return False


def shifted(address, by):
    host, port = address.rsplit(":", 1)
    return f"{host}:{int(port) + by}"


def members(cluster):
    return {m["name"]: m for m in json.loads(cluster.run("member", "list", "-o", "json").stdout)["members"]}


def move(cluster, before, **to):
    """Edits addresses in cluster.toml, as a person would."""
    file = cluster.dir / "cluster.toml"
    text = file.read_text()
    for name, address in to.items():
        text = text.replace(f'"{before[name]["peer"]}"', f'"{address}"')
    file.write_text(text)


class Readdress(unittest.TestCase):
    def test_one_of_three_moves_and_the_others_hear_of_it(self):
        with Cluster(3) as cluster:
            cluster.run("append", "before")
            before = members(cluster)
            cluster.run("stop")
            with take(before["n2"]["peer"]):
                done = cluster.run("start", check=7)
                self.assertIn("set another peer for n2", done.stderr)
                fresh = shifted(before["n2"]["peer"], 30)
                move(cluster, before, n2=fresh)
                cluster.run("start")
                cluster.run("wait", "healthy")
                self.assertEqual(members(cluster)["n2"]["peer"], before["n2"]["peer"])  # the cluster's own word
                pid = cluster.pid("n2")
                cluster.run("member", "apply")
                after = members(cluster)
                self.assertEqual(after["n2"]["peer"], fresh)
                self.assertEqual(after["n2"]["id"], before["n2"]["id"])
                self.assertEqual(cluster.pid("n2"), pid, "it listens there already")
                cluster.run("restart", "--rolling")
                self.assertEqual([lsn for lsn, _ in cluster.records("n2")], [1])

    def test_all_move_and_find_each_other(self):
        with Cluster(3) as cluster:
            before = members(cluster)
            cluster.run("stop")
            with take(before["n1"]["peer"]), take(before["n2"]["peer"]), take(before["n3"]["peer"]):
                move(cluster, before, **{name: shifted(before[name]["peer"], 30) for name in before})
                cluster.run("start")
                cluster.run("append", "all are there")
                cluster.run("member", "apply")
                cluster.run("wait", "healthy")

    def test_a_file_that_is_behind_moves_nobody(self):
        with Cluster(3) as cluster:
            old = (cluster.dir / "cluster.toml").read_text()
            fresh = shifted(members(cluster)["n2"]["peer"], 30)
            cluster.run("member", "set", "n2", "--peer", fresh)
            cluster.run("wait", "caught-up", "n2")  # else it can't know where it is to be
            (cluster.dir / "cluster.toml").write_text(old)
            cluster.run("stop")
            cluster.run("start")
            cluster.run("wait", "healthy")
            self.assertTrue(listens(fresh))

    def test_an_address_where_it_couldnt_start_is_refused(self):
        with Cluster(3) as cluster:
            before = members(cluster)
            with take(shifted(before["n2"]["peer"], 30)):
                done = cluster.run("member", "set", "n2", "--peer", shifted(before["n2"]["peer"], 30), check=7)
                self.assertIn("in use", done.stderr)
            done = cluster.run("member", "set", "n2", "--peer", "192.0.2.1:7101", check=2)
            self.assertIn("isn't loopback", done.stderr)
            cluster.run("member", "set", "n2", "--peer", "nowhere", check=2)
            self.assertEqual(members(cluster), before)


if __name__ == "__main__":
    main()
