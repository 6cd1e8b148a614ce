"""Tests `raftctl stop`, `restart` and `destroy`."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import tempfile
import unittest

from tests.harness.cluster import BASE_PORT, Cluster, ENVIRONMENT, Load, TIMEOUT, main, raftctl, running, until, verify
from tests.harness.helpers import edit, follow, hints_of, last_hint
from tests.harness.tiers import fast_tier, long_tier


class Quorum(unittest.TestCase):
    @fast_tier
    def test_stop_warns_about_quorum_loss(self):
        with Cluster(3) as cluster:
            self.assertEqual(cluster.run("stop", "n1").stderr, "")
            done = cluster.run("stop", "n2")
            self.assertIn("1 of 3 voters is running; appends will block until 1 more is started", done.stderr)
            follow(hints_of(done)[0], cluster.dir)
            cluster.run("wait", "healthy")
            self.assertEqual(cluster.run("stop").stderr, "")


class Stop(unittest.TestCase):
    @fast_tier
    def test_stop_signals_only_the_lock_holder(self):
        with Cluster(1) as cluster:
            cluster.run("stop")
            with subprocess.Popen(["sleep", "600"]) as unrelated:
                (cluster.dir / "n1" / "raftd.pid").write_text(f"{unrelated.pid}\n")
                cluster.run("stop")
                cluster.run("stop", "--kill")
                self.assertIsNone(unrelated.poll())
                unrelated.kill()

    def test_a_member_whose_directory_was_removed_stops_and_cannot_be_started(self):
        with Cluster(3) as cluster:
            (cluster.dir / "n3" / "data").rename(cluster.work / "gone")
            until(lambda: not cluster.alive("n3"), "n3 stops")
            cluster.run("append", "x", "--timeout", "30s")  # waits for a successor if n3 was the leader
            done = cluster.run("start", "n3", check=1)
            self.assertIn("check that its disk is mounted and that data_dir in raftd.toml is correct", last_hint(done))
            self.assertIn("raftctl member replace n3 --local", last_hint(done))
            self.assertIn("raftctl member replace", last_hint(cluster.run("why", check=10)))


@long_tier
class OutdatedFile(unittest.TestCase):
    """n2 was removed and added again. Both directories exist, and cluster.toml does not list the new one.
    These cases check what the survey finds. tests/unit/cli/plans_test.cpp has the variations of the decision."""

    def setUp(self):
        self.cluster = self.enterContext(Cluster(2, gateways=0))
        self.file, self.new_dir = self.cluster.dir / "cluster.toml", self.cluster.dir / "n2-2"
        self.old = self.file.read_text()
        self.cluster.run("member", "remove", "n2", "--yes")
        self.without_n2 = self.file.read_text()
        self.cluster.run("member", "add", "n2", "--local")

    def assert_stops_each_member_once(self, *texts):
        current = self.file.read_text()
        for text in texts:
            for names, expected in (["n2"], ["n2"]), ([], ["n1", "n2"]):
                self.file.write_text(current)
                self.cluster.run("start")
                self.file.write_text(text)
                stopped = json.loads(self.cluster.run("stop", *names, "-o", "json").stdout)["stopped"]
                self.assertEqual(sorted(stopped), expected, text)

    def test_the_file_is_invalid(self):
        self.assert_stops_each_member_once(self.old + "bogus = 1\n")

    def test_a_link_and_a_copy_refer_to_the_new_data(self):
        (self.cluster.dir / "link").symlink_to(self.new_dir)
        (self.cluster.dir / "copy").mkdir()
        shutil.copy(self.new_dir / "raftd.toml", self.cluster.dir / "copy")
        (self.cluster.dir / "copy/data").symlink_to(self.new_dir / "data")
        self.assert_stops_each_member_once(self.old)

    def move_new_dir_outside(self):
        self.cluster.run("stop")
        moved = self.new_dir.rename(self.cluster.work / "elsewhere")
        edit(moved / "raftd.toml", '"../cluster.toml"', f'"{self.file}"')
        edit(self.file, '"n2-2"', f'"{moved}"')
        return moved

    def test_the_new_directory_is_outside_the_cluster_directory(self):
        moved = self.move_new_dir_outside()
        current = self.file.read_text()
        self.assert_stops_each_member_once(self.without_n2, self.old + "bogus = 1\n")

        self.file.write_text(current)
        self.cluster.run("start")
        self.file.write_text(self.without_n2)
        self.assertIn("n2, which is running but not listed", self.cluster.run("start").stderr)
        self.cluster.run("stop", "n1")
        self.assertIn("n2 is still running", self.cluster.run("destroy", "--yes", check=7).stderr)

        edit(moved / "raftd.toml", "[raft]", "[raft")  # nothing ties n2 to this directory now
        for command in ["stop"], ["destroy", "--yes"]:
            self.assertIn("n2 is still running", self.cluster.run(*command, check=7).stderr)
        self.cluster.run("stop", "n1")

    def test_the_settings_of_the_outside_member_no_longer_name_its_data(self):
        moved = self.move_new_dir_outside()
        settings = moved / "raftd.toml"
        (moved / "data").rename(moved / "disk")
        edit(settings, 'data_dir = "data"', 'data_dir = "disk"')
        self.cluster.run("start")
        self.file.write_text(self.without_n2)
        pid = (moved / "raftd.pid").read_text().strip()
        valid = settings.read_text()
        (self.cluster.work / "cluster.toml").touch()  # being next to a file proves nothing
        raftctl("init", "other", "--nodes", 1, "--base-port", BASE_PORT + 20, cwd=self.cluster.work)
        other_cluster = valid.replace(str(self.file), "../other/cluster.toml")
        for text in valid.replace('"disk"', '"next"'), valid + "[[[", "", other_cluster:
            settings.write_text(text)
            for command in ["stop"], ["destroy", "--yes"]:
                self.assertIn(f"n2 is still running (raftd, pid {pid})", self.cluster.run(*command, check=7).stderr)

    def test_errors_in_another_directory_of_the_cluster_do_not_obstruct_this_one(self):
        self.cluster.run("stop")
        other = self.cluster.work / "other"
        other.mkdir()
        self.new_dir.rename(other / "n2-2")
        shutil.copy(self.file, other)
        edit(other / "cluster.toml", 'data = "n1"', "")
        edit(self.file, 'data = "n2-2"', "")
        self.cluster.run("start", "--wait", "none")
        raftctl("start", cwd=other)
        for file in other / "cluster.toml", other / "n2-2/raftd.toml":
            valid = file.read_text()
            file.write_text(valid + "[[[")
            self.cluster.run("stop")
            file.write_text(valid)
        self.assertIn('["n2"]', raftctl("stop", "-o", "json", cwd=other).stdout)

    def test_the_outside_member_was_started_by_hand(self):
        moved = self.move_new_dir_outside()
        with subprocess.Popen(["raftd", "--log-file", moved / "own.log", f"--config={moved}/raftd.toml"],
                              env=ENVIRONMENT) as daemon:
            try:
                self.cluster.run("start", "n1")
                self.cluster.wait_leader()  # needs both members
                self.file.write_text(self.without_n2)
                self.cluster.run("stop")
                self.assertFalse(running(daemon.pid))
            finally:
                daemon.kill()

    def test_a_directory_that_shares_the_file_does_not_reach_these_members(self):
        moved = self.move_new_dir_outside()
        self.cluster.run("start")
        pids = self.cluster.pid("n1"), int((moved / "raftd.pid").read_text())
        copy = self.cluster.work / "copy"
        copy.mkdir()
        os.link(self.file, copy / "cluster.toml")
        for text in self.without_n2, self.without_n2 + "bogus = 1\n":
            self.file.write_text(text)
            raftctl("stop", cwd=copy, check=False)
            self.assertTrue(all(map(running, pids)), text)

        self.file.write_text(self.without_n2)
        (copy / "cluster.toml").unlink()
        (copy / "cluster.toml").symlink_to(self.file)
        (self.cluster.dir / "n2").rename(copy / "n2")  # makes the link more than a shortcut
        raftctl("stop", cwd=copy, check=False)
        self.file.unlink()
        (copy / "cluster.toml").unlink()
        (copy / "cluster.toml").write_text(self.old)
        raftctl("stop", cwd=copy, check=False)
        self.assertTrue(all(map(running, pids)))


@long_tier
class UnidentifiedGateway(unittest.TestCase):
    def test_stop_warns_of_it(self):
        # Every `stop` that can see the directory warns, so a mount namespace hides it from the other tests.
        namespace = ["unshare", "--mount"] + ([] if os.getuid() == 0 else ["--map-root-user"])
        if subprocess.run([*namespace, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: a gateway with invalid settings (cannot create a mount namespace)")
        work = self.enterContext(tempfile.TemporaryDirectory(prefix="raftd-e2e-"))
        script = f"""
            mount -t tmpfs none {work}
            cd {work}
            raftctl init demo --nodes 2 --base-port {BASE_PORT} && cd demo
            mv n2 ../outside && mv ../outside/data ../outside/disk
            sed -i 's|"data"|"disk"|; s|\\.\\./cluster|../demo/cluster|' ../outside/raftd.toml
            sed -i 's|data = "n2"|data = "../outside"|' cluster.toml
            trap 'kill -9 $(cat ../*/*.pid */*.pid) || true' EXIT
            raftctl start
            echo gateway $(cat ../outside/raftgate.pid) >&2
            kill -9 $(cat ../outside/raftd.pid) && rm ../outside/raftd.pid
            sed -i '/outside/d' cluster.toml
            echo '[[[' >>../outside/raftd.toml
            raftctl stop -q"""
        done = subprocess.run([*namespace, "sh", "-ec", script], env=ENVIRONMENT, text=True, capture_output=True,
                              timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertRegex(done.stderr, r"(?s)gateway (\d+)\n.*warning: cannot tell .* \1 ")


class RestartPreflight(unittest.TestCase):
    """`restart` must not stop a member that could not be started again."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3, flags=("--tls",)).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def refused(self, says, code):
        before = [self.cluster.pid(name) for name in self.cluster.names]
        for flags in ([], ["--rolling"]):
            done = self.cluster.run("restart", *flags, check=code)
            self.assertIn(says, done.stderr)
            self.assertEqual([self.cluster.pid(name) for name in self.cluster.names], before)
        self.cluster.run("wait", "healthy")

    @contextlib.contextmanager
    def changed(self, name):
        file = self.cluster.dir / name
        text = file.read_text()
        try:
            yield file
        finally:
            file.write_text(text)

    def first_peer_port(self):
        return int((self.cluster.dir / "cluster.toml").read_text().split('peer = "127.0.0.1:')[1].split('"')[0])

    def test_rejects_misspelled_setting(self):
        with self.changed("n3/raftd.toml") as file:
            edit(file, "[raft]\n", '[raft]\nelection_timeot = "1s"\n')
            self.refused("election_timeot", 2)

    def test_rejects_missing_or_wrong_certificate(self):
        with self.changed("n2/tls/member.pem") as file:
            file.unlink()
            self.refused("n2/tls/member.pem", 6)
        with self.changed("n2/tls/member.pem") as file, self.changed("n2/tls/member.key") as key:
            for one in (file, key):
                shutil.copy(self.cluster.dir / "n1" / "tls" / one.name, one)
            self.refused("the certificate belongs to the member with id 1", 2)

    def test_rejects_busy_or_nonlocal_address(self):
        with self.changed("n2/raftd.toml") as file, socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            edit(file, "[listen]\n", f'[listen]\npeer = "127.0.0.1:{taken.getsockname()[1]}"\n')
            self.refused("n2 cannot start: 127.0.0.1:", 7)
        with self.changed("n2/raftd.toml") as file:
            edit(file, "[listen]\n", '[listen]\npeer = "192.0.2.1:7101"\n')
            self.refused("192.0.2.1:7101 is not an address of this machine", 7)

    @long_tier
    def test_rejects_a_busy_address_whose_port_a_member_has_on_another_host(self):
        port = self.first_peer_port()
        with self.changed("n2/raftd.toml") as file, socket.create_server(("127.0.0.2", port)):
            edit(file, "[listen]\n", f'[listen]\npeer = "127.0.0.2:{port}"\n')
            self.refused(f"(pid {os.getpid()})", 7)

    @long_tier
    def test_rejects_a_wildcard_whose_port_the_member_shares_with_another_process(self):
        port = self.first_peer_port()
        with self.changed("n1/raftd.toml") as file, socket.create_server(("127.0.0.2", port)):
            edit(file, "[listen]\n", f'[listen]\npeer = "0.0.0.0:{port}"\nexposure = "unencrypted"\n')
            self.refused(f"(pid {os.getpid()})", 7)

    @long_tier
    def test_rejects_an_address_that_another_member_keeps(self):
        with self.changed("n2/raftd.toml") as file:
            edit(file, "[listen]\n", f'[listen]\npeer = "127.0.0.1:{self.first_peer_port()}"\n')
            self.refused("conflicts with the peer address of n1", 7)

    @long_tier
    def test_rolling_restart_rejects_an_address_that_a_later_member_still_holds(self):
        port = self.first_peer_port()
        before = self.cluster.pid("n1")
        with self.changed("n1/raftd.toml") as first, self.changed("n2/raftd.toml") as second:
            edit(first, "[listen]\n", f'[listen]\npeer = "127.0.0.1:{port + 1}"\n')
            edit(second, "[listen]\n", f'[listen]\npeer = "127.0.0.1:{port}"\n')
            self.assertIn("is in use", self.cluster.run("restart", "--rolling", check=7).stderr)
        self.assertEqual(self.cluster.pid("n1"), before)

    def test_restart_prints_one_json_document(self):
        for flags in ([], ["--rolling"]):
            done = json.loads(self.cluster.run("restart", *flags, "-o", "json").stdout)
            self.assertEqual([member["name"] for member in done["members"]], self.cluster.names)


class Restart(unittest.TestCase):
    @long_tier
    def test_rolling_restart_under_load(self):
        with Cluster(3) as cluster, Load(cluster) as load:
            load.progress()
            before = [cluster.pid(name) for name in cluster.names]
            cluster.run("restart", "--rolling")
            self.assertEqual(len(set(before) & {cluster.pid(name) for name in cluster.names}), 0)
            load.progress()
            load.finish()
            cluster.run("wait", "healthy")
            verify(cluster, load.writers)


class Destroy(unittest.TestCase):
    def test_keeps_and_reports_former_member_directory(self):
        with Cluster(2) as cluster:
            cluster.run("member", "remove", "n2", "--yes")
            cluster.run("stop")
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                os.kill(cluster.pid("n2"), 9)
            done = cluster.run("destroy", check=2)
            self.assertIn("but keep n2 (the directory of a former member)", done.stderr)
            done = cluster.run("destroy", "--yes")
            self.assertTrue((cluster.dir / "n2" / "data" / "wal").is_dir())
            follow(hints_of(done)[0], cluster.dir)
            self.assertEqual(os.listdir(cluster.dir), [])

    def test_removes_nothing_if_any_settings_file_is_invalid(self):
        with Cluster(2, start=False) as cluster:
            edit(cluster.dir / "n2" / "raftd.toml", "[raft]\n", '[raft]\nelection_timeot = "1s"\n')
            self.assertIn("election_timeot", cluster.run("destroy", "--yes", check=2).stderr)
            self.assertTrue((cluster.dir / "n1" / "data" / "wal").is_dir())

    @fast_tier
    def test_keeps_unknown_files(self):
        with Cluster(1) as cluster:
            cluster.run("stop")
            (cluster.dir / "n1" / "mine.txt").write_text("keep")
            cluster.run("destroy", check=2)
            self.assertIn(f"{cluster.dir}: n1", cluster.run("destroy", "--yes").stderr)
            self.assertEqual([str(p.relative_to(cluster.dir)) for p in cluster.dir.rglob("*")],
                             ["n1", "n1/mine.txt"])
            raftctl("status", cwd=cluster.dir, check=6)


@long_tier
class Addresses(unittest.TestCase):
    def test_an_incomplete_list_names_its_members(self):
        with Cluster(2, flags=["--kafka"], gateways=2) as cluster:
            self.assertRegex(cluster.run("restart", "n1").stderr, r"HTTP on n1: \S+\nKafka brokers on n1: [^,]+\n")
            self.assertRegex(cluster.run("start").stderr, r"HTTP: \S+ \S+\nKafka brokers: \S+,\S+\n")


@long_tier
class GatewaySettings(unittest.TestCase):
    def test_a_misspelled_setting_stops_nothing(self):
        with Cluster(1) as cluster:
            (cluster.dir / "n1/gateway.toml").write_text("format = 1\nconections_max = 100\n")
            self.assertIn("conections_max", cluster.run("restart", check=2).stderr)
            cluster.run("wait", "healthy")

    def test_a_restart_fails_if_the_gateway_does_not_come_back(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            (cluster.dir / "n1/gateway.toml").write_text('format = 1\ncertificate = "none.pem"\nkey = "none.key"\n')
            self.assertIn("its gateway is down", cluster.run("restart", "-q", check=10).stderr)


if __name__ == "__main__":
    main()
