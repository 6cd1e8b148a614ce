"""Tests address changes. A new address in cluster.toml takes effect at the next start, and `member apply` stores it in
the cluster's configuration."""

import contextlib
import http.client
import itertools
import socket
import subprocess
import tomllib
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.helpers import is_listening, members
from tests.harness.tiers import long_tier


def occupy(address):
    """Returns a listening socket that occupies `address`."""
    host, port = address.rsplit(":", 1)
    taken = socket.socket()
    taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    taken.bind((host, int(port)))
    taken.listen()
    return taken


def shifted(address, by):
    host, port = address.rsplit(":", 1)
    return f"{host}:{int(port) + by}"


def move(cluster, before, **to):
    """Changes peer addresses in cluster.toml, as an operator would."""
    file = cluster.dir / "cluster.toml"
    text = file.read_text()
    for name, address in to.items():
        text = text.replace(f'"{before[name]["peer"]}"', f'"{address}"')
    file.write_text(text)


class Readdress(unittest.TestCase):
    def test_moved_member_rejoins_and_apply_stores_its_address(self):
        with Cluster(3) as cluster:
            cluster.run("append", "before")
            before = members(cluster)
            cluster.run("stop")
            with occupy(before["n2"]["peer"]):
                done = cluster.run("start", check=7)
                self.assertIn("set a different peer address for n2", done.stderr)
                fresh = shifted(before["n2"]["peer"], 30)
                move(cluster, before, n2=fresh)
                cluster.run("start")
                cluster.run("wait", "healthy")
                self.assertEqual(members(cluster)["n2"]["peer"], before["n2"]["peer"])  # not applied yet
                pid = cluster.pid("n2")
                cluster.run("member", "apply")
                after = members(cluster)
                self.assertEqual(after["n2"]["peer"], fresh)
                self.assertEqual(after["n2"]["id"], before["n2"]["id"])
                self.assertEqual(cluster.pid("n2"), pid, "n2 already listens there, so it needs no restart")
                cluster.run("restart", "--rolling")
                self.assertEqual([lsn for lsn, _ in cluster.records("n2")], [1])

    def test_all_members_can_move_at_once(self):
        with Cluster(3) as cluster:
            before = members(cluster)
            cluster.run("stop")
            with occupy(before["n1"]["peer"]), occupy(before["n2"]["peer"]), occupy(before["n3"]["peer"]):
                move(cluster, before, **{name: shifted(before[name]["peer"], 30) for name in before})
                cluster.run("start")
                cluster.run("append", "all are there")
                cluster.run("member", "apply")
                cluster.run("wait", "healthy")

    def test_outdated_file_does_not_revert_an_address(self):
        with Cluster(3) as cluster:
            old = (cluster.dir / "cluster.toml").read_text()
            fresh = shifted(members(cluster)["n2"]["peer"], 30)
            cluster.run("member", "set", "n2", "--peer", fresh)
            cluster.run("wait", "caught-up", "n2")  # n2 must learn its new address
            (cluster.dir / "cluster.toml").write_text(old)
            cluster.run("stop")
            cluster.run("start")
            cluster.run("wait", "healthy")
            self.assertTrue(is_listening(fresh))

    def test_unusable_address_is_rejected(self):
        with Cluster(3) as cluster:
            before = members(cluster)
            with occupy(shifted(before["n2"]["peer"], 30)):
                done = cluster.run("member", "set", "n2", "--peer", shifted(before["n2"]["peer"], 30), check=7)
                self.assertIn("in use", done.stderr)
            done = cluster.run("member", "set", "n2", "--peer", "192.0.2.1:7101", check=2)
            self.assertIn("is not a loopback address", done.stderr)
            cluster.run("member", "set", "n2", "--peer", "nowhere", check=2)
            self.assertEqual(members(cluster), before)

    def test_running_gateways_find_a_leader_that_has_moved(self):
        with Cluster(3, gateways=3) as cluster:
            cluster.run("member", "set", "n1", "--client", shifted(members(cluster)["n1"]["client"], 30))
            cluster.run("transfer-leader", "n1")
            for member in tomllib.loads((cluster.dir / "cluster.toml").read_text())["member"]:
                with contextlib.closing(http.client.HTTPConnection(member["http"], timeout=TIMEOUT)) as gateway:
                    gateway.request("POST", "/v1/records", b"moved")
                    response = gateway.getresponse()
                    self.assertEqual(response.status, 200, response.read())

    @long_tier
    def test_moved_member_leads_clients_to_a_leader_that_has_not_moved_yet(self):
        with Cluster(3, gateways=0) as cluster:
            file = cluster.dir / "cluster.toml"
            new = members(cluster)["n1"]["client"].replace("127.0.0.1", "127.0.0.2")
            cluster.run("transfer-leader", "n2")
            file.write_text(file.read_text().replace('client = "127.0.0.1:', 'client = "127.0.0.2:'))
            cluster.run("restart", "n1")
            cluster.run("--endpoint", new, "append", "through n1")

    def test_running_command_finds_the_new_addresses_in_the_cluster_file(self):
        with Cluster(1, gateways=0) as cluster:
            with subprocess.Popen(["raftctl", "append"], cwd=cluster.dir, env=ENVIRONMENT,
                                  stdin=subprocess.PIPE) as writer:
                writer.stdin.write(b"before\n")
                writer.stdin.flush()
                until(lambda: cluster.records("n1"), "the writer has connected")
                cluster.run("member", "set", "n1", "--client", shifted(members(cluster)["n1"]["client"], 30))
                writer.communicate(b"after\n", TIMEOUT)
            self.assertEqual(writer.returncode, 0)
            self.assertEqual(len(cluster.records("n1")), 2)

    @long_tier
    def test_member_and_gateway_cannot_move_to_the_same_address(self):
        with Cluster(1) as cluster:
            before = (cluster.dir / "cluster.toml").read_text()
            new = shifted(members(cluster)["n1"]["client"], 30)
            alias = new.replace("127.0.0.1", "localhost")
            for own, gateway in itertools.product(("--peer", "--client"), ("--http", "--kafka")):
                done = cluster.run("member", "set", "n1", own, new, gateway, alias, check=2)
                self.assertIn(f"{own} and {gateway} must be different addresses", done.stderr)
            self.assertEqual((cluster.dir / "cluster.toml").read_text(), before)

    @long_tier
    def test_member_stays_reachable_after_an_edit_of_only_its_host(self):
        with Cluster(1) as cluster:
            file = cluster.dir / "cluster.toml"
            file.write_text(file.read_text().replace('client = "127.0.0.1:', 'client = "127.0.0.2:'))
            cluster.run("append", "before the edit is applied")
            cluster.run("member", "apply")
            self.assertTrue(members(cluster)["n1"]["client"].startswith("127.0.0.2:"))
            cluster.run("wait", "healthy")

    @long_tier
    def test_unchanged_host_name_does_not_fall_back_to_the_admin_socket(self):
        with Cluster(1, flags=["--tls", "--host", "localhost"]) as cluster:
            (cluster.dir / "cluster.toml").touch()
            (cluster.dir / "tls").rename(cluster.dir / "hidden")
            cluster.run("append", "without a certificate", check=9)

    @long_tier
    def test_gateway_cannot_move_to_a_host_where_its_port_is_busy(self):
        with Cluster(1) as cluster:
            old = (cluster.dir / "cluster.toml").read_text().split('\nhttp = "')[1].split('"')[0]
            new = old.replace("127.0.0.1", "127.0.0.2")
            with occupy(new):
                done = cluster.run("member", "set", "n1", "--http", new, check=7)
            self.assertIn(f"the gateway cannot listen: {new} is in use", done.stderr)
            self.assertTrue(is_listening(old))

    @long_tier
    def test_member_moves_although_its_gateway_cannot_start(self):
        with Cluster(1, start=False) as cluster:
            with occupy(tomllib.loads((cluster.dir / "cluster.toml").read_text())["member"][0]["http"]):
                cluster.run("start", check=10)
                new = shifted(members(cluster)["n1"]["peer"], 30)
                done = cluster.run("member", "set", "n1", "--peer", new, check=10)
            self.assertIn("its gateway is down", done.stderr)
            self.assertEqual(members(cluster)["n1"]["peer"], new)

    @long_tier
    def test_member_does_not_move_if_that_would_end_its_gateway(self):
        with Cluster(1) as cluster:
            before, pid = members(cluster), cluster.pid("n1")
            (cluster.dir / "n1/gateway.toml").write_text("format = 1\nno_such_key = 1\n")
            for flag in "--peer", "--http":
                done = cluster.run("member", "set", "n1", flag, shifted(before["n1"]["peer"], 30), check=2)
                self.assertIn("no_such_key", done.stderr)
            self.assertEqual((members(cluster), cluster.pid("n1")), (before, pid))
            cluster.run("status", "--check")


if __name__ == "__main__":
    main()
