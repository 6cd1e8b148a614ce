"""Tests mistakes in cluster.toml. Without these tests, a half-written block for a new member could disable the commands
of a healthy cluster, or keep a restarted member down. tests/unit/cli/discover_test.cpp has the variations."""

import json
import socket
import subprocess
import unittest
import urllib.request

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, running, until

PEER = f'peer = "127.0.0.1:{BASE_PORT + 9}"\n'
MISSPELLED = f'[[member]]\nname = "n9"\n{PEER}rolle = "voter"\n'


class Drafts(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.file = self.cluster.dir / "cluster.toml"
        self.good = self.file.read_text()

    def test_a_mistake_in_a_draft_is_a_warning(self):
        self.file.write_text(self.good + MISSPELLED)
        done = self.cluster.run("status", "-o", "json")
        self.assertEqual([member["name"] for member in json.loads(done.stdout)["members"]], ["n1"])
        self.assertRegex(done.stderr, r"^warning: \S*cluster.toml:\d+:\d+: .* block at line \d+\)\n$")
        for command in ("why", "append a", "tail", "get 1", "cursor list", "logs", "restart", "snapshot save ../b.tar"):
            self.assertEqual(self.cluster.run(*command.split()).stderr.count("did you mean member.role?"), 1, command)
        self.assertRegex((self.cluster.dir / "n1/raftd.log").read_text(), "settings_warning .*member.rolle")
        with urllib.request.urlopen(self.cluster.url() + "/v1/records/1", timeout=TIMEOUT) as response:
            self.assertEqual(response.read(), b"a")
        for command in ("member list", "member apply", "member set n1 --priority 1", "destroy --yes", "config check"):
            self.assertIn("member.rolle", self.cluster.run(*command.split(), check=2).stderr)
        self.assertEqual(self.file.read_text(), self.good + MISSPELLED)
        (self.cluster.dir / "n9").mkdir()  # the new member's disk is already mounted
        self.file.write_text(self.good + f'[[member]]\nname = "n9"\n{PEER}data = "n9"\n')
        self.cluster.run("start")

    def test_other_mistakes_are_errors_but_stop_works(self):
        pids = [self.cluster.pid("n1"), int((self.cluster.dir / "n1/raftgate.pid").read_text().split()[0])]
        self.file.write_text(self.good.replace("config_index", "config_indx"))
        for command in ("status", "restart", "stop"):
            self.assertIn("cluster.config_indx", self.cluster.run(command, check=2).stderr)
        for key in ("role", "id = 1", 'name = "n1"', "data"):
            self.file.write_text(self.good.replace(f"\n{key}", f"\nx{key}") + f'[[member]]\nname = "n9"\n{PEER}')
            self.cluster.run("restart", check=2)
        self.file.write_text(self.good + "[[member]\n")
        self.assertRegex(self.cluster.run("restart", check=2).stderr, r"\nhint: correct the TOML syntax in line \d+")
        self.assertTrue(all(map(running, pids)))
        done = self.cluster.run("stop", "-o", "json")
        self.assertEqual(json.loads(done.stdout)["stopped"], ["n1"])
        self.assertIn("no member can start", done.stderr)
        self.assertFalse(any(map(running, pids)))

    def test_stop_finds_a_directory_elsewhere_after_a_syntax_error(self):
        self.cluster.run("stop")
        settings = (self.cluster.dir / "n1").rename(self.cluster.work / "n1") / "raftd.toml"
        settings.write_text(settings.read_text().replace("../cluster.toml", "../demo/cluster.toml"))
        self.file.write_text(self.good.replace('data = "n1"', 'data = "../n1"') + MISSPELLED)
        with subprocess.Popen(["raftd", "--config", settings], env=ENVIRONMENT, stderr=subprocess.DEVNULL) as daemon:
            self.addCleanup(daemon.kill)
            until(self.cluster.leader, "the member leads")
            self.file.write_text("[[")
            raftctl("--cluster", self.file, "stop", "n1")
            self.assertEqual(daemon.wait(TIMEOUT), 0)

    def test_only_addresses_apply_at_a_start(self):
        text = self.good.replace("priority = 0", "priority = 7")
        for offset in (0, 100, 200):
            text = text.replace(f':{BASE_PORT + offset}"', f':{BASE_PORT + offset + 5}"')
        self.file.write_text(text)
        self.cluster.run("restart")
        raftctl("--endpoint", f"127.0.0.1:{BASE_PORT + 105}", "append", "a")
        socket.create_connection(("127.0.0.1", BASE_PORT + 5), TIMEOUT).close()
        urllib.request.urlopen(f"http://127.0.0.1:{BASE_PORT + 205}/v1/records/1", timeout=TIMEOUT).close()
        members = json.loads(self.cluster.run("member", "list", "-o", "json").stdout)["members"]
        self.assertEqual(members[0]["priority"], 0)


if __name__ == "__main__":
    main()
