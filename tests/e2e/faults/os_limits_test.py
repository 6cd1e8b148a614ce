"""Runs the programs under limits of the operating system. Each limit must be reported with its cause and its remedy,
instead of killing the program or being taken for a full disk."""

import json
import os
import resource
import shutil
import subprocess
import unittest
import urllib.error
import urllib.request

from tests.harness.cluster import BUILD, ENVIRONMENT, EXPIRING, IMPATIENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import long_tier

UNUSED_USER = 2_000_000 + os.getpid()  # root is exempt from the limit on threads


def run_limited(cluster, words, limit, value, **options):
    environment = ENVIRONMENT | {"LSAN_OPTIONS": "detect_leaks=0"}  # the search for leaks needs a thread
    return subprocess.run(words, cwd=cluster.dir, env=environment, text=True, capture_output=True, timeout=TIMEOUT,
                          preexec_fn=lambda: resource.setrlimit(limit, (value, value)), check=False, **options)


class OsLimits(unittest.TestCase):
    def test_programs_report_that_they_cannot_start_a_thread_or_process(self):
        with Cluster(1, start=False, gateways=0) as cluster:
            for program in "raftd", "raftctl":  # the build directory may be private
                shutil.copy(BUILD / program, cluster.work)
            user = {}
            if os.geteuid() == 0:
                user = {"user": UNUSED_USER}
                subprocess.run(["chown", "-R", str(UNUSED_USER), cluster.work], check=True)
            for program, *words in ("raftd", "--config", "n1/raftd.toml"), ("raftctl", "start"):
                done = run_limited(cluster, [cluster.work / program, *words], resource.RLIMIT_NPROC, 1, **user)
                self.assertEqual(done.returncode, 1, done.stderr)
                self.assertRegex(done.stderr, r"(?s)Resource temporarily unavailable.*hint.*ulimit -u")

    def test_raftctl_reports_the_limit_on_file_size(self):
        with Cluster(1, start=False) as cluster:
            done = run_limited(cluster, ["raftctl", "init", "../other"], resource.RLIMIT_FSIZE, 16384)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertRegex(done.stderr, "File too large\nhint: .*ulimit -f")
            self.assertFalse((cluster.work / "other").exists())

    @long_tier
    def test_limit_on_file_size_reaches_the_alarm_and_the_clients(self):
        with Cluster(1, election_timeout=IMPATIENT) as cluster:
            # The segments of 2 MiB still fit, but their successors are larger.
            resource.prlimit(cluster.pid("n1"), resource.RLIMIT_FSIZE, (3 << 20, 3 << 20))
            acknowledged = []

            def refusal():
                done = cluster.run("append", "-q", "--timeout", "3s", stdin="x" * 200_000, check=False)
                acknowledged.extend(done.stdout.split())
                return done if done.returncode != 0 else None
            refused = until(refusal, "an append is refused")
            self.assertEqual(refused.returncode, 4, refused.stderr)
            why = cluster.run("why", check=4)
            with self.assertRaises(urllib.error.HTTPError) as caught:
                urllib.request.urlopen(cluster.url() + "/v1/records", b"x", timeout=TIMEOUT)
            answer = caught.exception.read().decode()
            self.assertEqual((caught.exception.code, json.loads(answer)["error"]["code"]), (503, "disk_failed"))
            for text in (refused.stderr, why.stdout + why.stderr, answer, cluster.run("status", check=False).stdout,
                         cluster.run("topic", "create", "t", *EXPIRING, check=4).stderr,
                         cluster.run("logs", "n1").stdout):
                self.assertIn("File too large", text)
                self.assertNotRegex(text, "disk space|raftctl trim|disk_full")
            self.assertRegex(why.stderr, r"ulimit -f.*then run raftctl restart n1\n")
            cluster.run("restart", "n1")
            cluster.run("wait", "healthy")
            self.assertEqual(len(cluster.records("n1")), len(acknowledged))


if __name__ == "__main__":
    main()
