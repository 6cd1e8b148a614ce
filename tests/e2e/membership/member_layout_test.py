"""Runs commands on members whose directories and settings differ from those that `raftctl init` creates. Without these
tests, a replacement could end up on the wrong disk or with the default settings."""

import shutil
import socket
import subprocess
import tomllib
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import long_tier


def replace_all(file, old, new):
    text = file.read_text()
    assert old in text, f"{file} lacks {old}"
    file.write_text(text.replace(old, new))


def settings(directory):
    return tomllib.loads((directory / "raftd.toml").read_text())


def move_data(cluster, name):
    """Moves the member's data out of the cluster's directory, sets data_dir, and returns the new place."""
    (cluster.work / "disk").mkdir()
    data = (cluster.dir / name / "data").rename(cluster.work / "disk" / "raft")
    replace_all(cluster.dir / name / "raftd.toml", 'data_dir = "data"', f'data_dir = "{data}"')
    return data


class MemberLayout(unittest.TestCase):
    def replace(self, cluster):
        cluster.run("member", "replace", "n3", "--yes", "--timeout", "30s")
        cluster.run("wait", "healthy")
        self.assertEqual(cluster.records("n3"), [(1, "one")])

    def start(self, cluster):
        cluster.run("start")
        cluster.run("append", "one")

    def test_a_new_member_inherits_the_timing(self):
        with Cluster(1, start=False, gateways=0) as cluster:
            cluster.configure("n1", "raft", heartbeat_interval="200ms")
            cluster.run("start")
            cluster.run("member", "add", "n2", "--local")
            prepare = ("member", "add", "n3", "--peer", f"127.0.0.1:{BASE_PORT + 20}", "--prepare-dir")
            cluster.run(*prepare, "for-n3")
            for directory in ("n2", "for-n3/n3"):
                self.assertEqual(settings(cluster.dir / directory)["raft"], settings(cluster.dir / "n1")["raft"])
            cluster.run("--endpoint", f"127.0.0.1:{BASE_PORT + 100}", *prepare, "elsewhere")
            self.assertEqual(settings(cluster.dir / "elsewhere/n3")["raft"], {"election_timeout": "5s"})

    def test_replacement_is_checked_with_its_own_exposure(self):
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            if probe.connect_ex(("192.0.2.1", 9)) != 0:  # only selects a route
                self.skipTest("NOT TESTED: a replacement without TLS (this machine has only loopback addresses)")
            host = probe.getsockname()[0]
        with Cluster(3, start=False, gateways=0) as cluster:
            cluster.configure("n3", "listen", exposure="unencrypted")
            self.start(cluster)
            cluster.run("member", "set", "n3", "--client", f"{host}:{BASE_PORT + 120}")
            cluster.kill("n3")
            shutil.rmtree(cluster.dir / "n3/data")
            self.replace(cluster)

    def test_replacement_uses_an_emptied_data_dir_elsewhere(self):
        with Cluster(3, start=False, gateways=0) as cluster:
            data = move_data(cluster, "n3")
            self.start(cluster)
            cluster.kill("n3")
            shutil.rmtree(data)
            (data / "lost+found").mkdir(parents=True)
            self.replace(cluster)
            self.assertTrue((data / "identity.toml").exists())
            self.assertEqual([*cluster.dir.glob("n3-*"), *cluster.dir.glob("n3/data*")], [])

    @long_tier
    def test_successor_of_a_running_member_inherits_its_settings_and_its_disk(self):
        with Cluster(3, start=False, gateways=3, flags=["--tls"]) as cluster:
            data = move_data(cluster, "n3")
            cluster.configure("n3", "snapshot", compression=7)
            cluster.configure("n3", "listen", peer=f"127.0.0.1:{BASE_PORT + 2}")
            (cluster.dir / "n3/secrets").mkdir()
            (cluster.dir / "n3/secrets/signing").write_text("s" * 64)
            (cluster.dir / "n3/gateway.toml").write_text('format = 1\nsigning_secret_file = "secrets/signing"\n')
            self.start(cluster)
            for name in "n3-2", "n3-3":
                self.replace(cluster)
                new = settings(cluster.dir / name)
                self.assertEqual(new["snapshot"]["compression"], 7)
                self.assertTrue(new["data_dir"].startswith(f"{data}-2"), new["data_dir"])
                for file in "gateway.toml", "secrets/signing":
                    self.assertEqual((cluster.dir / name / file).read_text(), (cluster.dir / "n3" / file).read_text())
            self.assertTrue((data / "identity.toml").exists())

    @long_tier
    def test_replacement_follows_cluster_toml_and_dangling_links(self):
        with Cluster(3, start=False, gateways=0) as cluster:
            member = (cluster.dir / "n3").rename(cluster.dir / "third")
            replace_all(cluster.dir / "cluster.toml", 'data = "n3"', 'data = "third"')
            (member / "data").symlink_to((member / "data").rename(cluster.work / "linked"))
            self.start(cluster)
            cluster.run("stop", "n3")
            shutil.rmtree(cluster.work / "linked")
            self.replace(cluster)
            self.assertTrue((cluster.work / "linked/identity.toml").exists())
            self.assertFalse((cluster.dir / "n3").exists())

    @long_tier
    def test_member_with_the_name_of_a_removed_one_listens_on_its_own_port(self):
        with Cluster(3, start=False, gateways=0) as cluster:
            cluster.configure("n3", "listen", peer=f"127.0.0.1:{BASE_PORT + 2}")
            self.start(cluster)
            cluster.run("member", "remove", "n3", "--yes", "--timeout", "30s")
            for name in "n4", "n3":  # n4 takes the ports of the former n3
                cluster.run("member", "add", name, "--local", "--timeout", "30s")
            cluster.run("wait", "healthy")

    @long_tier
    def test_a_new_member_gets_ports_beside_those_of_the_cluster(self):
        # The ports that tests can lease are all above the default ports, so this cluster needs a network of its own.
        namespace = ["unshare", "--net", "--map-root-user", "sh", "-ec"]
        if subprocess.run([*namespace, "ip link set lo up"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: ports below the default (cannot create a network namespace)")
        script = ("ip link set lo up; raftctl init low --nodes 1 --base-port 2101; cd low; raftctl start;"
                  "raftctl member add n2 --local")
        with Cluster(1, start=False) as cluster:  # stops the processes in its directory
            subprocess.run([*namespace, script], cwd=cluster.work, env=ENVIRONMENT, timeout=TIMEOUT, check=True,
                           stdout=subprocess.DEVNULL)
            self.assertIn('peer = "127.0.0.1:2102"', (cluster.work / "low/cluster.toml").read_text())

    def test_offline_commands_and_logs_find_files_elsewhere(self):
        with Cluster(1, start=False, gateways=0) as cluster:
            data = move_data(cluster, "n1")
            cluster.configure("n1", "snapshot", compression=7)
            with subprocess.Popen(["raftd", "--config", "n1/raftd.toml", "--log-file", "../other.log"], cwd=cluster.dir,
                                  env=ENVIRONMENT) as daemon:
                try:
                    until(cluster.leader, "a leader")
                    self.assertIn("became_leader", cluster.run("logs", "n1").stdout)
                finally:
                    daemon.terminate()
                    daemon.wait(TIMEOUT)
            cluster.run("fsck", cluster.dir / "n1")
            for source in data, "n1":
                cluster.run("recover", "--force-new-cluster", source, "--yes")
                self.assertEqual(settings(cluster.work / "demo-recovered/n1")["snapshot"]["compression"], 7)
                shutil.rmtree(cluster.work / "demo-recovered")


if __name__ == "__main__":
    main()
