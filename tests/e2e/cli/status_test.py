"""Tests that `status`, `wait`, `start`, `verify` and `why` report the state of the cluster accurately.

In particular, "healthy" and exit code 0 must imply that the cluster accepts appends."""

import contextlib
import fcntl
import json
import os
import pty
import re
import shutil
import signal
import struct
import subprocess
import termios
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, EXPIRING, IMPATIENT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.helpers import last_hint, run_hint
from tests.harness.tiers import fast_tier, long_tier

TERMINAL = dict(ENVIRONMENT, TERM="xterm")


class Terminal:
    """Runs raftctl on its own pseudoterminal."""

    def __init__(self, cluster, *words, columns=80):
        self.master, self.slave = pty.openpty()
        fcntl.ioctl(self.slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
        self.before = termios.tcgetattr(self.slave)
        self.text = ""
        self.process = subprocess.Popen(["raftctl", *words], cwd=cluster.dir, env=TERMINAL, stdin=self.slave,
                                        stdout=self.slave, stderr=self.slave, start_new_session=True,
                                        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0))

    def read(self):
        os.set_blocking(self.master, False)
        with contextlib.suppress(OSError):  # no new output, or the program has exited
            self.text += os.read(self.master, 1 << 16).decode()
        return self.text

    def wait(self):
        until(lambda: (self.read(), self.process.poll() is not None)[1], "raftctl exits")
        self.read()
        return self.process.returncode

    def close(self):
        self.process.kill()
        self.process.wait()
        os.close(self.master)
        os.close(self.slave)


class Status(unittest.TestCase):
    def cluster(self, nodes=3, **options):
        cluster = Cluster(nodes, **options).__enter__()
        self.addCleanup(cluster.__exit__, None, None, None)
        return cluster

    def terminal(self, *words, **options):
        terminal = Terminal(*words, **options)
        self.addCleanup(terminal.close)
        return terminal

    def set_min_free(self, cluster, minimum):
        for name in cluster.names:
            cluster.configure(name, "log", disk_free_min=minimum, disk_free_reserve="1MiB")
            if cluster.alive(name):
                cluster.signal(name, signal.SIGHUP)

    def test_healthy_implies_appends_are_accepted(self):
        cluster = self.cluster()
        cluster.run("append", "taken")
        cluster.run("wait", "healthy")
        self.set_min_free(cluster, "1TiB")  # more than the disk has free
        reason = "appends are refused: not enough disk space on n1, n2, n3"
        # An election comes first if the leader does not know yet that the others are full too.
        until(lambda: reason in cluster.run("status", check=False).stdout, "all three have the alarm")
        cluster.run("status", check=10)
        self.assertIn("is degraded", cluster.run("status", "--check", check=10).stdout)
        self.assertIn(reason, cluster.run("wait", "healthy", *EXPIRING, check=10).stderr)
        self.assertEqual(cluster.status()["appends_refused"], "disk_full")
        cluster.append_refused("refused")
        cluster.run("stop")
        self.assertIn(reason, cluster.run("start", check=False).stderr)
        self.set_min_free(cluster, "1MiB")
        cluster.run("wait", "healthy", "--timeout", "30s")
        cluster.run("append", "taken again")

    @long_tier
    def test_quiet_check_prints_only_problems(self):
        cluster = self.cluster()
        cluster.run("wait", "healthy")
        done = cluster.run("status", "--check", "-q")
        self.assertEqual((done.stdout, done.stderr), ("", ""))
        follower = next(name for name in cluster.names if name != cluster.wait_leader())
        cluster.kill(follower)
        done = cluster.run("status", "--check", "-q", check=10)
        self.assertEqual(done.stdout, "")
        self.assertIn("demo is degraded", done.stderr)
        self.assertIn(f"hint: raftctl start {follower}", done.stderr)

    def test_restart_reports_all_records(self):
        cluster = self.cluster()
        cluster.run("append", "-q", stdin="x\n" * 1000)
        for _ in range(3):
            self.assertIn("3 of 3 members up, 1000 records", cluster.run("restart").stderr)
            self.assertRegex(cluster.run("verify").stdout, r"identical on 3 of 3 members up to entry \d+, LSN 1000\n")

    @long_tier
    def test_verify_with_one_member_up_compares_nothing(self):
        cluster = self.cluster()
        cluster.run("append", "x")
        cluster.run("stop", "n2", "n3")
        done = cluster.run("verify", check=10)
        self.assertIn("nothing was compared", done.stdout)
        self.assertFalse(json.loads(cluster.run("verify", "-o", "json", check=10).stdout)["identical"])

    def test_removed_running_member_is_not_counted(self):
        cluster = self.cluster()
        cluster.names.append("n4")
        cluster.run("member", "add", "n4", "--local")
        client = cluster.status()["members"][0]["client"]
        cluster.run("--endpoint", client, "member", "remove", "n4", "--yes")  # remotely, so n4 keeps running
        self.assertTrue(cluster.alive("n4"))
        done = cluster.run("status")
        self.assertIn("3 of 3 members up", done.stdout)
        self.assertIn("n4 was removed but is still running: raftctl stop n4", done.stdout)
        self.assertEqual(cluster.status()["config"]["voters"], ["n1", "n2", "n3"])

    @long_tier
    def test_unapplied_address_changes_are_reported(self):
        cluster = self.cluster()
        file = cluster.dir / "cluster.toml"
        kept = file.read_text()
        file.write_text(re.sub(r'client = "127.0.0.1:\d+(\d)"', r'client = "127.0.0.1:100\1"', kept))
        done = cluster.run("status", "--check")  # local members are queried at the addresses they listen on
        self.assertIn("3 of 3 members up", done.stdout)
        self.assertIn("cluster.toml has unapplied changes; to see them, run raftctl member apply", done.stderr)

    def test_client_without_certificate_gets_access_denied(self):
        cluster = self.cluster(flags=("--tls",))
        cluster.run("wait", "healthy")
        bare = cluster.work / "bare"
        bare.mkdir()
        shutil.copy(cluster.dir / "cluster.toml", bare)
        done = raftctl("status", cwd=bare, check=9)
        self.assertIn("the status of demo is unknown: access denied", done.stdout)
        first = json.loads(raftctl("why", "-o", "json", cwd=bare, check=9).stdout)["findings"][0]
        self.assertEqual(first["cause"], "denied")
        self.assertIn("--credentials", first["hint"])  # a restart would not help

    def test_hung_member_does_not_block_commands(self):
        cluster = self.cluster()
        cluster.run("append", "one")
        hangs = next(name for name in cluster.names if name != cluster.leader())
        cluster.signal(hangs, signal.SIGSTOP)
        long_timeout = ("--timeout", f"{TIMEOUT}s")  # the test fails if a command waits this long
        cluster.run("verify", *long_timeout, check=10)
        cluster.run("snapshot", "take", *long_timeout, check=10)
        cluster.run("snapshot", "save", cluster.work / "save.tar", *long_timeout)

    def test_state_is_unknown_if_leader_denies_access(self):
        cluster = self.cluster(flags=("--tls",))
        follower = next(name for name in cluster.names if name != cluster.leader())
        socket = cluster.dir / follower / "data" / "admin.sock"
        done = raftctl("--endpoint", f"unix:{socket}", "status", cwd=cluster.work, check=9)
        self.assertIn("the status of demo is unknown: access denied by n", done.stdout)

    @long_tier
    def test_credentials_for_cluster_without_tls_give_a_hint(self):
        cluster = self.cluster(1)
        raftctl("init", "other", "--nodes", 1, "--base-port", BASE_PORT + 50, "--tls", cwd=cluster.work)
        raftctl("tls", "client", "me", "--permissions", "append+read", cwd=cluster.work / "other")
        for line, code in ((("append", "x"), 9), (("status",), 9), (("why",), 9)):
            output = cluster.run("--credentials", "../other/me-tls", *line, check=code, timeout=TIMEOUT).stderr
            self.assertIn("hint: the members are running without TLS, so omit --credentials", output)
        self.assertIn("the peer uses TLS", (cluster.dir / "n1/raftd.log").read_text())

    @long_tier
    def test_commands_fail_fast_without_quorum(self):
        cluster = self.cluster(election_timeout=IMPATIENT)
        cluster.run("append", "x")
        until(lambda: cluster.run("get", "1", "--stale", "--member", "n1", check=False).returncode == 0, "n1 has LSN 1")
        cluster.kill("n2", "n3")
        until(lambda: cluster.status()["leader"] is None, "n1 reports no leader")
        for line in ("append y", "cursor list", "trim --before 1", "retention show", "checkpoint list", "get 1",
                     "tail", "transfer-leader", "snapshot take", "feature show", "member list"):
            output = cluster.run(*line.split(), "--timeout", "1h", check=4).stderr
            self.assertIn("demo is unavailable: no leader, 1 of 3 members up", output, line)
        self.assertEqual(cluster.run("get", "1", "--stale").stdout, "x")
        for line in ("get 1 --stale --member n3", "tail --stale --member n3"):
            output = cluster.run(*line.split(), "--timeout", "1h", check=3).stderr
            self.assertIn("n3 is not running", output)
        cluster.run("stop")
        for line in ("transfer-leader", "snapshot take", "feature show"):
            output = cluster.run(*line.split(), "--timeout", "1h", check=3).stderr
            self.assertIn("no member of the cluster responded", output)

    def test_json_errors_have_a_specific_code_and_list_the_endpoints(self):
        cluster = self.cluster(start=False, election_timeout=IMPATIENT)
        endpoints = re.findall(r'^client = "(.*?)"', (cluster.dir / "cluster.toml").read_text(), re.M)

        def check(lines, exit_code, code):
            for line in lines:
                with self.subTest(line, code=code):
                    error = json.loads(cluster.run(*line.split(), "-o", "json", check=exit_code).stdout)["error"]
                    self.assertEqual(error["code"], code)
                    results = {item["endpoint"]: item["result"] for item in error["endpoints"]}
                    self.assertLessEqual(set(endpoints), set(results))
                    self.assertIn("refused", results[endpoints[2]])

        check(["append x", "member list", "events", "verify", "snapshot save x.tar"], 3, "unreachable")
        cluster.run("start", "n1", "--wait", "ready")
        check(["append x", "member list", "wait leader --timeout 2s"], 4, "no_leader")

    def test_problems_are_shown_in_color(self):
        cluster = self.cluster()
        follower = next(name for name in cluster.names if name != cluster.wait_leader())
        cluster.kill(follower)
        red, yellow = "\x1b[31mdown\x1b[0m", "\x1b[33mdegraded\x1b[0m"
        for words in (["--color", "always"], []):
            output = cluster.run("status", *words).stdout
            self.assertEqual((red in output, yellow in output), (bool(words), bool(words)), output)
        self.assertIn("\x1b[33mmember_down\x1b[0m: ", cluster.run("why", "--color", "always", check=10).stdout)
        for columns in (80, 120):
            terminal = self.terminal(cluster, "status", columns=columns)
            self.assertEqual(terminal.wait(), 0)
            self.assertIn(red, terminal.text)
            self.assertIn("connection refused", terminal.text)
            table = re.sub(r"\x1b\[\d*m", "", terminal.text).splitlines()[:4]
            self.assertLessEqual(max(map(len, table)), columns, table)

    @long_tier
    def test_top_restores_terminal_settings(self):
        cluster = self.cluster()
        for key, codes in (("q", (0,)), ("\x03", (130, -signal.SIGINT))):
            terminal = self.terminal(cluster, "top")
            until(lambda terminal=terminal: "demo is" in terminal.read(), "top draws its screen")
            os.write(terminal.master, key.encode())
            self.assertIn(terminal.wait(), codes)
            self.assertTrue(terminal.text.rstrip().endswith("\x1b[?25h\x1b[?1049l"), terminal.text[-80:])
            self.assertEqual(termios.tcgetattr(terminal.slave), terminal.before)


class Degraded(unittest.TestCase):
    @fast_tier
    def test_check_and_wait_distinguish_degraded_from_down(self):
        with Cluster(3) as cluster:
            cluster.wait_leader()
            dead = next(name for name in cluster.names if name != cluster.leader())
            cluster.kill(dead)
            self.assertEqual(cluster.run("status", "--check", check=10).returncode, 10)
            cluster.run("wait", "healthy", *EXPIRING, check=10)
            cluster.run("append", "one", "two")
            cluster.run("wait", "lsn", "2")
            cluster.run("wait", "lsn", "3", *EXPIRING, check=4)
            cluster.kill(*[name for name in cluster.names if name != dead])
            cluster.run("status", "--check", check=3)
            cluster.run("append", "x", "--timeout", "1s", check=3)

    def test_hints_lead_to_disk_full_diagnosis(self):
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "log", disk_free_min="1TiB")
            cluster.run("start")
            refused = cluster.append_refused("x")
            self.assertIn("disk_full", run_hint(last_hint(refused), cluster.dir).stdout)
            status = cluster.run("status", check=10)
            self.assertIn("disk_full", status.stdout)
            self.assertIn("disk_full", run_hint(last_hint(status), cluster.dir).stdout)

    def test_status_reports_new_leader_when_old_leader_hangs(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "raft", election_timeout="200ms", heartbeat_interval="20ms")
            cluster.run("start")
            hangs = cluster.wait_leader()
            cluster.signal(hangs, signal.SIGSTOP)
            cluster.wait_leader(other_than=hangs)
            status = cluster.run("status")
            self.assertRegex(status.stdout, r"(?m)^demo is degraded: leader n\d \(term \d+\)")
            self.assertIn(f"raftctl restart {hangs}", run_hint(last_hint(status), cluster.dir).stderr)


if __name__ == "__main__":
    main()
