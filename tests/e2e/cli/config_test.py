"""Tests how `raftctl config`, raftctl's flags and the daemon handle invalid settings."""

import json
import resource
import socket
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, IMPATIENT, TIMEOUT, Cluster, main, until
from tests.harness.helpers import address
from tests.harness.tiers import fast_tier


class Settings(unittest.TestCase):
    def refused(self, change, says, code=2):
        """Applies `change` to n1's raftd.toml and checks that startup fails with the file, line and column."""
        with Cluster(1, start=False, election_timeout=IMPATIENT) as cluster:
            file = cluster.dir / "n1" / "raftd.toml"
            file.write_text(change(file.read_text()))
            done = subprocess.run(["raftd", "--config", file], env=ENVIRONMENT, text=True, capture_output=True,
                                  timeout=TIMEOUT, check=False)
            self.assertEqual(done.returncode, code, done.stderr)
            self.assertRegex(done.stderr, r"raftd\.toml:\d+:\d+")
            self.assertIn(says, done.stderr)
            done = cluster.run("start", check=False)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(says, done.stderr + done.stdout)

    def test_invalid_address_flags_are_rejected(self):
        with Cluster(1, start=False) as cluster:
            file = cluster.dir / "n1" / "raftd.toml"
            for given, message in ((["--peer", "foo", "--client", "h:1"], "invalid address foo: expected HOST:PORT"),
                                   (["--peer", "h:1", "--client", "h:0"], "invalid address h:0: expected HOST:PORT"),
                                   (["--peer", "h:1"], "--peer and --client must be used together")):
                done = subprocess.run(["raftd", "--config", file, *given], env=ENVIRONMENT, text=True,
                                      capture_output=True, timeout=5, check=False)
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertIn(message, done.stderr)

    def daemon(self, cluster, *given, limit=None):
        """Runs the daemon of n1 with at most `limit` open files and waits until it exits."""
        files = limit and (lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit)))
        return subprocess.run(["raftd", "--config", cluster.dir / "n1" / "raftd.toml", *given], env=ENVIRONMENT,
                              text=True, capture_output=True, timeout=TIMEOUT, check=False, preexec_fn=files)

    def test_daemon_reports_startup_errors(self):
        with Cluster(1, start=False) as cluster:
            self.assertIn("usage: raftd", self.daemon(cluster, "-h", "--unknown").stdout)
            refusals = [(self.daemon(cluster, "--log-file", cluster.work / "none" / "log"), "cannot open the log file"),
                        (self.daemon(cluster, limit=40), "ulimit -n")]
            (cluster.dir / "cluster.toml").write_text("[[")
            refusals.append((self.daemon(cluster), "cluster.toml:1:"))
            for done, message in refusals:
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertIn(message, done.stderr)

    def test_unusable_file_gives_specific_exit_code_and_hint(self):
        def use_client_ca(file):
            file.write_bytes(file.with_name("clients-ca.pem").read_bytes())
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            cluster.run("start")
            cluster.run("stop")
            for name, corrupt, code, message in (
                    ("data/boots", lambda file: file.write_text("x"), 21, "raftctl member replace n1 --local"),
                    ("data/boots", lambda file: file.symlink_to(file), 20, "raftctl doctor"),
                    ("tls/member.pem", lambda file: file.symlink_to(file), 23, "member.pem"),
                    ("tls/members-ca.pem", use_client_ca, 2, "member.pem")):
                with self.subTest(name=name, code=code):
                    file = cluster.dir / "n1" / name
                    kept = file.read_bytes()
                    file.unlink()
                    corrupt(file)
                    done = self.daemon(cluster)
                    file.unlink()
                    file.write_bytes(kept)
                    self.assertEqual(done.returncode, code, done.stderr)
                    self.assertIn(message, done.stderr)

    def test_daemon_honors_log_file_and_format_flags(self):
        """Runs without a cluster.toml, as in a container. A risky but valid setting causes only a warning."""
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "log", disk_free_reserve="1MiB")
            (cluster.dir / "cluster.toml").unlink()
            for form, begins in (("json", "{"), ("text", "2")):
                log = cluster.work / form
                line = ["raftd", "--config", "n1/raftd.toml", f"--log-file={log}", "--log-format", form]
                with subprocess.Popen(line, cwd=cluster.dir, env=ENVIRONMENT) as member:
                    try:
                        until(lambda log=log: log.exists() and "became_leader" in log.read_text(), "n1 is the leader")
                    finally:
                        member.terminate()
                self.assertEqual(member.returncode, 0)
                self.assertEqual({line[0] for line in log.read_text().splitlines()}, {begins})
                self.assertIn("settings_warning", log.read_text())

    @fast_tier
    def test_unknown_key_suggests_closest_match(self):
        self.refused(lambda text: text + "\n[raft]\nelection_timout = \"2s\"\n"
                     if "\n[raft]\n" not in text
                     else text.replace("\n[raft]\n", "\n[raft]\nelection_timout = \"2s\"\n"), "election_timeout")

    def test_duration_without_unit_shows_correct_form(self):
        self.refused(lambda text: text + "\n[raft]\nelection_timeout = 2\n"
                     if "\n[raft]\n" not in text
                     else text.replace("\n[raft]\n", "\n[raft]\nelection_timeout = 2\n"),
                     'write election_timeout = "2s"')

    def test_heartbeat_close_to_election_timeout_is_rejected(self):
        self.refused(lambda text: text + "\n[raft]\nheartbeat_interval = \"900ms\"\n"
                     if "\n[raft]\n" not in text
                     else text.replace("\n[raft]\n", "\n[raft]\nheartbeat_interval = \"900ms\"\n"), "heartbeat")

    @fast_tier
    def test_port_in_use_is_reported(self):
        with Cluster(1, start=False) as cluster, socket.socket() as taken:
            host, port = address(cluster, "client")
            taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            taken.bind((host, port))
            taken.listen()
            done = cluster.run("start", check=False)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(str(port), done.stderr)
            self.assertIn("hint: ", done.stderr)


class ConfigCheck(unittest.TestCase):
    def test_a_public_address_needs_tls_or_the_exposure(self):
        with Cluster(1, start=False) as cluster:
            spec, settings = cluster.dir / "cluster.toml", cluster.dir / "n1" / "raftd.toml"
            spec.write_text(spec.read_text().replace('client = "127.0.0.1', 'client = "192.0.2.1'))
            self.assertRegex(cluster.run("config", "check", check=2).stderr,
                             r"raftd\.toml: 192\.0\.2\.1:\d+ is not a loopback address.*\nhint: .*exposure")
            original = settings.read_text()
            for line in ('exposure = "unencrypted"', 'client = "127.0.0.1:7201"'):
                settings.write_text(original.replace("[listen]\n", f"[listen]\n{line}\n"))
                cluster.run("config", "check")
            (cluster.dir / "n1/gateway.toml").write_text('format = 1\nkey = "a"\ncertificate = "b"\n')
            self.assertIn("requires a cluster with TLS", cluster.run("config", "check", check=2).stderr)

    @fast_tier
    def test_reports_every_error_with_its_location(self):
        with Cluster(2, start=False, election_timeout=IMPATIENT) as cluster:
            toml = cluster.dir / "cluster.toml"
            good = toml.read_text()
            toml.write_text(good.replace("id = 2", "id = 1").replace('role = "voter"', 'rolle = "voter"', 1))
            done = cluster.run("config", "check", check=2)
            self.assertRegex(done.stderr, r"cluster\.toml:\d+:\d+: member\.id: .* already")
            self.assertRegex(done.stderr, r"cluster\.toml:\d+:\d+: member\.rolle: .*did you mean member\.role\?")
            self.assertRegex(cluster.run("start", check=2).stderr, r"cluster\.toml:\d+:\d+: ")
            toml.write_text(good)
            cluster.run("config", "check")
            shown = json.loads(cluster.run("config", "show", "n1/raftd.toml", "-o", "json").stdout)
            self.assertIn({"setting": "raft.election_timeout", "value": '"1s"', "default": '"1s"', "origin": "default"},
                          shown["settings"])


if __name__ == "__main__":
    main()
