#!/usr/bin/env python3
"""Members named by a host name that leads to ::1 first, where nothing listens, and to 127.0.0.1 next: each command
reaches them. A member that can't be reached, or whose name can't be resolved, is reported as such."""

import subprocess
import sys
import unittest

from cluster import ENVIRONMENT, PATIENCE, Cluster, long_tier, main

# A process with a hosts file of its own: this machine's stays as it is.
PREFIX = ["unshare", "--mount", "--map-root-user", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']
FIRST = "import socket; print(socket.getaddrinfo('member.test', 1)[0][4][0])"

# Each asks members; in this order.
COMMANDS = ["append one two", "tail", "get 1", "status", "wait healthy", "why", "member list", "events", "doctor",
            "retention show", "cursor list", "checkpoint list", "feature show", "verify", "snapshot list",
            "snapshot save saved.tar", "debug metrics", "debug dump n1", "debug bundle report.tar",
            "member set n1 --priority 9", "transfer-leader"]


class Names(unittest.TestCase):
    @long_tier
    def test_every_command_tries_all_addresses_of_a_name(self):
        with Cluster(3) as cluster:
            hosts = cluster.work / "hosts"
            hosts.write_text("::1 member.test\n127.0.0.1 member.test\n")

            def ctl(*words):
                return subprocess.run([*PREFIX, hosts, *words], cwd=cluster.folder, env=ENVIRONMENT, text=True,
                                      capture_output=True, timeout=PATIENCE, check=False)
            first = ctl(sys.executable, "-c", FIRST)
            if first.stdout.strip() != "::1":
                self.skipTest(f"NOT TESTED: a name that leads to ::1 first ({first.stdout}{first.stderr})")
            toml = cluster.folder / "cluster.toml"
            for command in COMMANDS:
                toml.write_text(toml.read_text().replace('client = "127.0.0.1:', 'client = "member.test:'))
                with self.subTest(command):
                    done = ctl("raftctl", *command.split())
                    self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_a_name_that_leads_nowhere(self):
        with Cluster(1) as cluster:
            for command in ("status", "append x", "member list"):
                done = cluster.run("--endpoint", "nobody.invalid:7201", "--timeout", "5s", *command.split(), check=3)
                self.assertIn("name", done.stdout + done.stderr, command)


if __name__ == "__main__":
    main()
