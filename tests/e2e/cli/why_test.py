"""Tests that `raftctl why` diagnoses each kind of failure, and that running the suggested command repairs it."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import fast_tier, long_tier


class Why(unittest.TestCase):
    def cluster(self, nodes=3, **raft):
        """Starts a cluster with fault injection enabled."""
        cluster = Cluster(nodes, start=False).__enter__()
        self.addCleanup(cluster.__exit__, None, None, None)
        for name in cluster.names:
            cluster.configure(name, "debug", faults=True)
            if raft:
                cluster.configure(name, "raft", **raft)
        cluster.run("start", "--timeout", "30s")
        cluster.run("wait", "healthy", "--timeout", "30s")
        return cluster

    def followers(self, cluster):
        leader = cluster.wait_leader()
        return leader, [name for name in cluster.names if name != leader]

    def why(self, cluster, *words):
        done = cluster.run("why", *words, "-o", "json", check=False)
        return done.returncode, json.loads(done.stdout)["findings"]

    def finding(self, cluster, cause, *words, member=None):
        """Waits until `why` reports `cause`, and returns the exit code and that finding."""
        def found():
            code, findings = self.why(cluster, *words)
            for one in findings:
                self.assertTrue(one["message"] and one["hint"], one)
                if one["cause"] == cause and member in (None, one["member"]):
                    return code, one
            return None
        return until(found, f"why reports {cause}")

    def follow(self, cluster, hint, *flags):
        """Runs the command at the start of `hint`."""
        command = re.match(r"raftctl ([a-z0-9 -]+)", hint)
        self.assertIsNotNone(command, hint)
        cluster.run(*command[1].split(), "--timeout", "30s", *flags)

    def wait_healthy(self, cluster):
        until(lambda: self.why(cluster) == (0, []), "why reports no findings")
        cluster.run("append", "works")

    @fast_tier
    def test_healthy_cluster_has_no_findings(self):
        cluster = self.cluster()
        self.assertEqual(self.why(cluster), (0, []))
        self.assertIn("is healthy", cluster.run("why").stdout)

    def test_diagnoses_stopped_cluster(self):
        cluster = self.cluster()
        cluster.run("stop")
        code, one = self.finding(cluster, "no_response")
        self.assertEqual((code, one["blocks"], one["hint"]), (3, True, "raftctl start"))
        self.follow(cluster, one["hint"])
        self.wait_healthy(cluster)

    def test_diagnoses_lost_quorum(self):
        cluster = self.cluster()
        _, others = self.followers(cluster)
        cluster.kill(*others)
        code, one = self.finding(cluster, "no_quorum")
        self.assertEqual((code, one["blocks"]), (4, True))
        self.assertEqual(one["message"], "only 1 of 3 voters are responding; a quorum needs 2")
        self.follow(cluster, one["hint"])
        self.wait_healthy(cluster)

    @fast_tier
    def test_diagnoses_killed_member(self):
        cluster = self.cluster()
        _, others = self.followers(cluster)
        cluster.kill(others[0])
        code, one = self.finding(cluster, "member_down", member=others[0])
        self.assertEqual((code, one["blocks"], one["hint"]), (10, False, f"raftctl start {others[0]}"))
        self.follow(cluster, one["hint"])
        self.wait_healthy(cluster)

    def test_diagnoses_suspended_member(self):
        cluster = self.cluster()
        _, others = self.followers(cluster)
        cluster.signal(others[0], signal.SIGSTOP)
        code, one = self.finding(cluster, "member_silent", member=others[0])
        self.assertEqual((code, one["hint"]), (10, f"raftctl restart {others[0]}"))
        self.follow(cluster, one["hint"])
        self.wait_healthy(cluster)

    def test_diagnoses_corrupt_member_files(self):
        """For each file that startup requires, both `start` and `why` must suggest replacing the member."""
        cluster = self.cluster()
        _, others = self.followers(cluster)
        name = others[0]
        method = f"raftctl member replace {name} --local"
        cluster.kill(name)
        data = cluster.dir / name / "data"
        for file in (data / "boots", data / "snapshot/CURRENT", *data.glob("snapshot/manifest-*"),
                     data / "identity.toml"):
            with self.subTest(file.name):
                kept = file.read_bytes()
                file.write_bytes(b"nonsense\n")
                self.assertIn(f"hint: {method}; ", cluster.run("start", name, check=1).stderr)
                code, one = self.finding(cluster, "member_exited", member=name)
                self.assertEqual(code, 10)
                self.assertIn(file.name, one["message"])
                self.assertTrue(one["hint"].startswith(method), one["hint"])
                if file.name != "identity.toml":
                    file.write_bytes(kept)
        self.addCleanup(cluster.run, "stop", check=False)  # also stops the replacement, which has a new directory
        self.follow(cluster, one["hint"], "--yes")
        self.wait_healthy(cluster)

    def test_diagnoses_one_way_partition_from_leader(self):
        cluster = self.cluster()
        leader, others = self.followers(cluster)
        cluster.run("fault", "disconnect", others[0], "--from", leader, "--for", "10m")
        code, one = self.finding(cluster, "link_down", member=others[0])
        self.assertEqual((code, one["blocks"]), (10, False))
        self.assertIn(f"messages from leader {leader} are not reaching {others[0]},", one["message"])
        _, injected = self.finding(cluster, "fault", member=others[0])
        self.follow(cluster, injected["hint"])
        self.wait_healthy(cluster)

    @long_tier
    def test_diagnoses_one_way_partition_to_leader(self):
        cluster = self.cluster()
        leader, others = self.followers(cluster)
        cluster.run("fault", "disconnect", others[0], "--to", leader, "--for", "10m")
        _, one = self.finding(cluster, "link_down", member=others[0])
        self.assertIn(f"messages from {others[0]} are not reaching leader {leader},", one["message"])
        cluster.run("fault", "clear", others[0])
        self.wait_healthy(cluster)

    def test_diagnoses_no_leader_in_full_partition(self):
        cluster = self.cluster()
        for name in cluster.names:
            cluster.run("fault", "disconnect", name, "--for", "10m")
        code, one = self.finding(cluster, "no_leader")
        self.assertEqual((code, one["blocks"]), (4, True))
        for name in cluster.names:
            _, injected = self.finding(cluster, "fault", member=name)
            self.follow(cluster, injected["hint"])
        self.follow(cluster, one["hint"])
        self.wait_healthy(cluster)

    @long_tier
    def test_diagnoses_joint_consensus_without_new_majority(self):
        cluster = self.cluster(5, election_timeout="6s")
        leader, others = self.followers(cluster)
        removed, remaining, lost = others[:1], others[1:2], others[2:]
        # The voters change from {leader, goes, stays, lost} to {leader, lost}. The lost members pass the write check
        # late, and are killed while they still hold back their acknowledgments of the joint configuration.
        for name in lost:
            cluster.run("fault", "delay", name, "3s", "--to", leader, "--for", "10m")
        change = subprocess.Popen(["raftctl", "member", "remove", *removed, *remaining, "--timeout", "60s"],
                                  cwd=cluster.dir, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.addCleanup(change.communicate)
        until(lambda: cluster.status().get("config", {}).get("phase") == "joint", "the change has begun")
        cluster.kill(*lost)
        code, one = self.finding(cluster, "joint_half")
        self.assertEqual((code, one["blocks"]), (4, True))
        self.assertIn("new voters; missing: " + ", ".join(lost), one["message"])
        self.follow(cluster, one["hint"])
        self.assertEqual(change.wait(TIMEOUT), 0)
        cluster.run("wait", "members-stable", "--timeout", "30s")
        self.wait_healthy(cluster)

    def test_diagnoses_lagging_learner(self):
        cluster = self.cluster(1, election_timeout="2s")
        cluster.names.append("n2")
        cluster.run("member", "add", "n2", "--local", "--learner")
        cluster.configure("n2", "debug", faults=True)
        cluster.run("restart", "n2")
        cluster.run("wait", "healthy")
        cluster.run("fault", "delay", "n2", "3s", "--to", "n1", "--for", "10m")
        load = subprocess.Popen(["raftctl", "bench", "append", "--yes", "--in-flight", "256", "--no-batching",
                                 "--duration", "60s", "-q"],
                                cwd=cluster.dir, env=ENVIRONMENT, stdout=subprocess.DEVNULL)
        try:
            code, one = self.finding(cluster, "learner_behind", member="n2")
            self.assertFalse(one["blocks"])
            self.assertIn(code, (0, 10))
        finally:
            load.send_signal(signal.SIGINT)
            load.wait(TIMEOUT)
        cluster.run("fault", "clear", "n2")
        self.follow(cluster, one["hint"])
        self.wait_healthy(cluster)

    def test_diagnoses_leadership_transfer(self):
        cluster = self.cluster(election_timeout="4s", heartbeat_interval="100ms")

        def watch_transfer():
            """Returns False if the transfer has ended before `why` could see it, as happens on a busy machine."""
            leader, (target, _) = self.followers(cluster)
            cluster.run("fault", "delay", target, "1500ms", "--from", leader, "--for", "10m")
            cluster.run("append", "so that it is behind", "--timeout", "30s")
            with subprocess.Popen(["raftctl", "transfer-leader", target, "--timeout", "30s"], cwd=cluster.dir,
                                  env=ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as transfer:
                one = None
                while one is None and transfer.poll() is None:
                    code, findings = self.why(cluster)
                    one = next((each for each in findings if each["cause"] == "transfer"), None)
                if one:
                    self.assertEqual((code, one["blocks"], one["member"]), (4, True, target))
                    self.follow(cluster, one["hint"])
            cluster.run("fault", "clear", target)
            return one is not None

        until(watch_transfer, "why reports transfer")
        self.wait_healthy(cluster)

    def test_diagnoses_full_disk(self):
        cluster = self.cluster()
        for name in cluster.names:  # require more space than the disk has free
            cluster.configure(name, "log", disk_free_min="1TiB")
            cluster.signal(name, signal.SIGHUP)
        # An election comes first if the leader does not know yet that the others are full too.
        until(lambda: cluster.status().get("appends_refused") == "disk_full", "a leader that refuses appends")
        code, one = self.finding(cluster, "disk_full", member=cluster.wait_leader())
        self.assertEqual((code, one["blocks"]), (4, True))
        cluster.append_refused("no room")
        for name in cluster.names:  # simulate freeing disk space
            cluster.configure(name, "log", disk_free_min="1MiB", disk_free_reserve="1MiB")
            cluster.signal(name, signal.SIGHUP)
        self.wait_healthy(cluster)

    def test_diagnoses_stalled_disk(self):
        cluster = self.cluster()
        _, others = self.followers(cluster)
        with contextlib.ExitStack() as stack:
            frozen = self.disk_that_freezes(cluster, others[0], stack)
            cluster.run("start", others[0])
            cluster.run("wait", "healthy")
            subprocess.run(["fsfreeze", "-f", frozen], check=True)
            try:
                cluster.run("append", "the others go on")
                code, one = self.finding(cluster, "disk_stalled", member=others[0])
                self.assertEqual((code, one["blocks"]), (10, False))
            finally:
                subprocess.run(["fsfreeze", "-u", frozen], check=True)
            self.wait_healthy(cluster)
            cluster.kill(others[0])

    def disk_that_freezes(self, cluster, name, stack):
        """Moves the member's data to a loop-mounted file system that fsfreeze can freeze. Returns the mount point."""
        cluster.run("stop", "--kill", name)  # also stops the gateway, which exits if the directory is replaced
        image, data = cluster.work / "disk", cluster.dir / name / "data"
        subprocess.run(["truncate", "-s", "400M", image], check=True)
        other_dir = cluster.work / "mounted"
        other_dir.mkdir()
        try:
            subprocess.run(["mkfs.ext4", "-q", image], check=True, capture_output=True)
            subprocess.run(["mount", "-o", "loop", image, other_dir], check=True, capture_output=True)
        except (OSError, subprocess.CalledProcessError) as error:
            reason = getattr(error, "stderr", None) or str(error)
            self.skipTest(f"NOT TESTED: a disk that hangs ({str(reason).strip()[:80]})")
        stack.callback(subprocess.run, ["umount", "-l", other_dir], check=True)
        shutil.copytree(data, other_dir / "data", ignore=shutil.ignore_patterns("admin.sock"))
        os.chmod(other_dir / "data", 0o700)
        shutil.rmtree(data)
        data.symlink_to(other_dir / "data")
        cluster.configure(name, "log", disk_free_min="1MiB", disk_free_reserve="1MiB")
        return other_dir

    @long_tier
    def test_diagnoses_address_used_by_another_cluster(self):
        cluster = self.cluster()
        _, others = self.followers(cluster)
        lost = others[0]
        block = (cluster.dir / "cluster.toml").read_text().split(f'name = "{lost}"')[1]
        peer, client = (re.search(rf'{key} = "([^"]+)"', block)[1] for key in ("peer", "client"))
        cluster.kill(lost)
        other = Cluster(1, start=False).__enter__()
        self.addCleanup(other.__exit__, None, None, None)
        other.configure("n1", "listen", peer=peer, client=client)
        toml = (other.dir / "cluster.toml").read_text()
        toml = re.sub(r'peer = "[^"]+"', f'peer = "{peer}"', toml)
        (other.dir / "cluster.toml").write_text(re.sub(r'client = "[^"]+"', f'client = "{client}"', toml))
        other.run("start")
        code, one = self.finding(cluster, "other_cluster", member=lost)
        self.assertEqual((code, one["blocks"]), (10, False))
        other.run("stop")  # the first of the two remedies in the hint
        cluster.run("start", lost)
        self.wait_healthy(cluster)

    def test_explains_committed_and_nonexistent_lsn(self):
        cluster = self.cluster(1)
        cluster.run("append", "only")
        code, one = self.finding(cluster, "lsn_committed", "1")
        self.assertEqual((code, one["hint"]), (0, "raftctl get 1"))
        self.follow(cluster, one["hint"])
        _, one = self.finding(cluster, "lsn_beyond_end", "2")
        self.assertEqual(one["message"], "record 2 does not exist; the last LSN is 1")
        self.follow(cluster, one["hint"])
        cluster.run("why", "0", check=2)
        cluster.run("why", "nonsense", check=2)

    def test_explains_record_waiting_for_majority(self):
        cluster = self.cluster()
        # The client connects first, because a leader without followers soon steps down.
        append = self.enterContext(subprocess.Popen(
            ["raftctl", "append", "--timeout", "60s", "--no-producer"], cwd=cluster.dir, env=ENVIRONMENT, bufsize=0,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        append.stdin.write(b"commits\n")
        self.assertEqual(append.stdout.readline(), b"1\n")
        leader, others = self.followers(cluster)
        for name in others:
            cluster.signal(name, signal.SIGSTOP)
        try:
            append.stdin.write(b"waits\n")
            append.stdin.close()
            code, one = self.finding(cluster, "lsn_waits", "2")
            self.assertEqual((code, one["blocks"]), (4, True))
            self.assertIn(f"is in {leader}'s log", one["message"])
            self.finding(cluster, "member_silent", "2", member=others[0])
        finally:
            for name in others:
                cluster.signal(name, signal.SIGCONT)
        self.follow(cluster, one["hint"])
        append.wait(TIMEOUT)
        self.wait_healthy(cluster)


if __name__ == "__main__":
    main()
