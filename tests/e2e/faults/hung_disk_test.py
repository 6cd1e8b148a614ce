"""Tests hung disks (H20) on the leader, a follower and a majority, by stopping the disk thread of real members.
Leadership moves, appends continue while a majority can write, and memory use stays bounded. The log, `events`, `status`
and `why` report the stall and its duration."""

import contextlib
import json
import pathlib
import re
import subprocess
import time
import unittest
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait

from tests.harness import kafka_wire, stopped_thread, wire
from tests.harness.cluster import ENVIRONMENT, EXPIRING, TIMEOUT, Cluster, Load, main, until, verify
from tests.harness.kafka import KafkaCluster
from tests.harness.tiers import long_tier

MIB = 1 << 20
DISK = "raftd-disk"
STALL_MS = 4000  # the election timeout, after which a write counts as stalled; longer than a pause of a busy machine


class HungDisk(unittest.TestCase):
    def setUp(self):
        if reason := stopped_thread.skip_reason():
            self.skipTest(f"NOT TESTED: hung disks (cannot stop a thread: {reason})")
        self.cluster = Cluster(3, start=False, election_timeout=f"{STALL_MS}ms").__enter__()
        self.addCleanup(lambda: self.cluster.__exit__(None, None, None))
        for name in self.cluster.names:
            self.cluster.configure(name, "log", buffer_bytes="4MiB")
        self.cluster.run("start")
        self.leader = self.cluster.wait_leader()
        self.others = [name for name in self.cluster.names if name != self.leader]

    def hang(self, name):
        return stopped_thread.held(self.cluster.pid(name), DISK)

    def member(self, name):
        return next((item for item in self.cluster.status().get("members", []) if item["name"] == name), {})

    def stalled(self, name):
        return "disk_stalled" in self.member(name).get("alarms", [])

    def memory(self, name):
        """Returns the member's peak resident memory in MiB."""
        status = pathlib.Path(f"/proc/{self.cluster.pid(name)}/status").read_text()
        return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) // 1024

    def stall_events(self, name):
        lines = self.cluster.run("events", name, "-n", 200, "-o", "jsonl").stdout.splitlines()
        kinds = [json.loads(line)["event"] for line in lines]
        return [kind for kind in kinds if kind in ("disk_stalled", "disk_recovered")]

    def test_a_membership_change_finds_a_hung_disk_in_an_idle_cluster(self):
        """No alarm is raised before the first write, so only the leader's write check can find the problem."""
        cluster, (hung, healthy) = self.cluster, self.others
        cluster.run("wait", "caught-up", hung)
        before = (cluster.dir / "cluster.toml").read_text()
        with self.hang(hung):
            refusal = cluster.run("member", "remove", healthy, "--yes", "--timeout", "30s", check=7)
            self.assertIn(f"repair {hung}", refusal.stderr)
            self.assertEqual((cluster.dir / "cluster.toml").read_text(), before)
            cluster.run("append", "still works")

    @long_tier
    def test_a_read_up_to_a_time_waits_for_a_record_that_commits_late(self):
        cluster = self.cluster
        cluster.run("wait", "healthy")
        url = cluster.url() + "/v1/records"
        urllib.request.urlopen(url, b"early", TIMEOUT).close()  # opens the gateway's producer
        with ThreadPoolExecutor() as pool:
            with self.hang(self.others[0]), self.hang(self.others[1]):
                request = pool.submit(urllib.request.urlopen, url, b"late", TIMEOUT)
                until(lambda: cluster.status().get("last_lsn") == 2, "the record is proposed")
                read = pool.submit(cluster.run, "tail", "-f", "--from", 1, "--to", f"@{time.time():.3f}")
                wait([read], timeout=2.5)  # The log's clock passes the bound meanwhile.
            request.result().close()
            self.assertEqual(read.result().stdout, "early\nlate\n")

    def test_requests_do_not_wait_for_the_disk_of_a_former_leader(self):
        """The followers commit the new producer, which the leader cannot apply. The query has to wait for it too."""
        cluster = self.cluster
        patient = "--timeout", f"{10 * TIMEOUT}s"  # the client does not give up on a member by itself
        cluster.run("wait", "healthy")
        commit = self.member(self.leader)["commit_index"]
        with self.hang(self.leader), ThreadPoolExecutor() as pool:
            append = pool.submit(cluster.run, "append", "x", *patient)
            until(lambda: self.member(self.others[0]).get("commit_index", 0) > commit, "the producer is committed")
            cluster.run("cursor", "list", *patient)
            append.result()

    def test_a_deletion_that_the_former_leader_committed_is_finished_and_reported(self):
        cluster = self.cluster
        cluster.run("append", "x")
        (cluster.dir / "state.bin").write_text("state")
        gateway = re.search(r'http = "(.*?)"', (cluster.dir / "cluster.toml").read_text())[1]
        request = urllib.request.Request(f"http://{gateway}/v1/checkpoints/1?name=app", method="DELETE")

        def is_answered():
            try:
                return urllib.request.urlopen(request, timeout=TIMEOUT).status == 204
            except urllib.error.HTTPError as refusal:  # a slow election can exceed the gateway's timeout
                return refusal.code not in (503, 504)

        for delete in (lambda: cluster.run("checkpoint", "delete", 1, "--name=app", "--yes", f"--timeout={TIMEOUT}s"),
                       lambda: until(is_answered, "the gateway deletes the checkpoint")):
            cluster.run("wait", "healthy", "--timeout", f"{TIMEOUT}s")
            leader = cluster.wait_leader()
            host, port = self.member(leader)["client"].split(":")
            with wire.handshake((host, int(port))) as upload:  # remains incomplete, for the same LSN
                upload.sendall(wire.put_checkpoint(1, 1, 1000, bytes(32), bytes(400)))
                wire.receive(upload)
            cluster.run("checkpoint", "put", "--name", "app", "state.bin", "--upto", 1)
            with self.hang(leader):
                delete()
                self.assertEqual(cluster.run("checkpoint", "list").stdout, "")

    def test_a_topic_that_the_former_leader_created_is_not_reported_as_an_old_one(self):
        cluster = self.cluster
        gateway = re.search(r'http = "(.*?)"', (cluster.dir / "cluster.toml").read_text())[1]

        def create(*arguments):
            result = cluster.run("topic", "create", *arguments, "-o", "json", "--timeout", f"{TIMEOUT}s")
            return json.loads(result.stdout)["topics"][0]

        def create_through_gateway():
            request = urllib.request.Request(f"http://{gateway}/v1/topics/c", method="PUT")
            try:
                return json.load(urllib.request.urlopen(request, timeout=TIMEOUT))
            except urllib.error.HTTPError as refusal:  # a slow election can exceed the gateway's timeout
                self.assertIn(refusal.code, (503, 504))
                return {"created": None}

        cluster.run("wait", "healthy")
        with self.hang(self.leader), ThreadPoolExecutor() as pool:
            results = [pool.submit(create, "a"), pool.submit(create, "b", "--partitions", 2),
                       pool.submit(create_through_gateway)]
            self.assertNotIn(False, [result.result()["created"] for result in results])

    def test_leader_with_a_hung_disk_steps_down(self):
        cluster, old = self.cluster, self.leader
        with Load(cluster) as load:
            load.progress()
            with self.hang(old):
                cluster.wait_leader(other_than=old)
                load.progress(50)
                until(lambda: self.stalled(old), "the alarm")
                self.assertGreaterEqual(self.member(old)["unsynced_ms"], STALL_MS)
                reason = json.loads(cluster.run("why", "-o", "json", check=False).stdout)["findings"]
                own = next(finding for finding in reason if finding["cause"] == "disk_stalled")
                self.assertEqual((own["member"], own["blocks"]), (old, False))
                self.assertRegex(own["message"], r"a write has been waiting [\d.]+ s for fsync")
            until(lambda: not self.stalled(old), "the alarm is cleared")
            load.progress(50)
            load.finish()
        cluster.run("wait", "healthy")
        cluster.run("wait", "caught-up", old)
        verify(cluster, load.writers)
        self.assertGreaterEqual(self.member(old)["sync_max_ms"], STALL_MS)
        log = (cluster.dir / old / "raftd.log").read_text()
        self.assertGreaterEqual(int(re.search(r" disk_recovered ms=(\d+)", log)[1]), STALL_MS)
        self.assertEqual(self.stall_events(old), ["disk_stalled", "disk_recovered"])

    @long_tier
    def test_hung_follower_under_heavy_load_keeps_memory_bounded(self):
        cluster, hung = self.cluster, self.others[0]
        term = cluster.status()["term"]
        with self.hang(hung):
            cluster.run("bench", "append", "--size", 65536, "--in-flight", 256, "--duration", "4s", "-q", "--yes")
            until(lambda: self.stalled(hung), "the alarm")
            self.assertEqual((cluster.leader(), cluster.status()["term"]), (self.leader, term))
            for name in cluster.names:
                self.assertLess(self.memory(name), 256, name)
        cluster.run("wait", "caught-up", hung, "--timeout", "60s")
        cluster.run("verify")

    def test_hung_majority_blocks_appends_and_keeps_memory_bounded(self):
        cluster = self.cluster
        with contextlib.ExitStack() as stack:
            for name in self.others:
                stack.enter_context(self.hang(name))
            flood = subprocess.Popen(["raftctl", "bench", "append", "--size", "65536", "--in-flight", "256",
                                      "--duration", "3s", "-q", "--yes"], cwd=cluster.dir, env=ENVIRONMENT,
                                     stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.addCleanup(flood.communicate)
            until(lambda: all(self.stalled(name) or not self.member(name) for name in self.others), "the alarms")
            self.assertIn(cluster.run("append", "now", "--timeout", "2s", check=False).returncode, (4, 5))
            flood.wait(TIMEOUT)
            for name in cluster.names:
                self.assertLess(self.memory(name), 256, name)
        cluster.run("wait", "healthy", "--timeout", "60s")
        cluster.run("append", "again", "--timeout", "30s")
        cluster.run("verify")

    def test_member_with_a_hung_disk_can_be_killed(self):
        cluster = self.cluster
        with Load(cluster) as load:
            load.progress()
            with self.hang(self.leader):
                until(lambda: self.member(self.leader).get("unsynced_ms", 0) > 100, "a stalled write")
                cluster.kill(self.leader)
            cluster.run("start", self.leader)
            load.progress(50)
            load.finish()
        cluster.run("wait", "healthy")
        for name in cluster.names:
            cluster.run("wait", "caught-up", name)
        verify(cluster, load.writers)


class HungReads(unittest.TestCase):
    def setUp(self):
        if reason := stopped_thread.skip_reason():
            self.skipTest(f"NOT TESTED: hung reads (cannot stop a thread: {reason})")

    def test_a_hung_read_of_a_kept_file_degrades_the_cluster(self):
        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "t", "--forever")
            cluster.run("append", "--topic", "t", "old")
            cluster.run("trim", "--before", "end", "--erase", "--yes")
            cluster.run("tail", "--topic", "t")  # starts the thread
            with stopped_thread.held(cluster.pid("n1"), "raftd-read"):
                def is_degraded():
                    cluster.run("tail", "--topic", "t", "--timeout", "1s", check=False)
                    return cluster.status()["state"] == "degraded"
                until(is_degraded, "the alarm")
                self.assertIn("n1 cannot serve older records", cluster.run("why", check=10).stdout)
            cluster.run("wait", "healthy")

    def test_a_gateway_fetches_from_another_member_if_the_reads_of_its_own_member_hang(self):
        with KafkaCluster(2) as cluster:
            cluster.run("retention", "set", "--topic", "t", "--forever")
            cluster.run("append", "--topic", "t", "old")
            cluster.run("trim", "--before", "end", "--erase", "--yes")  # leaves the record only in a kept file
            cluster.run("tail", "--topic", "t", "--member", "n1")  # starts the thread
            connection = kafka_wire.Connection(cluster.brokers()["n1"].split(":"))
            self.addCleanup(connection.close)
            errors, partitions = set(), [["t", [[0, -1, 0, -1, -1, MIB]]]]
            with stopped_thread.held(cluster.pid("n1"), "raftd-read"):
                response = connection.call("Fetch", [-1, 0, 1, MIB, 0, 0, -1, partitions, [], ""], errors)
            self.assertEqual(errors, set())
            self.assertEqual(kafka_wire.decode_batches(response[2][0][1][0][-1])[0], [(0, None, "old")])


@long_tier
class UnnoticedHungDisk(unittest.TestCase):
    def test_wait_healthy_names_a_voter_that_does_not_catch_up(self):
        """The election timeout is so long that no alarm is raised, so only the voter's lag reveals the problem."""
        if reason := stopped_thread.skip_reason():
            self.skipTest(f"NOT TESTED: hung disks (cannot stop a thread: {reason})")
        with Cluster(3, election_timeout="60s") as cluster:
            hung = next(name for name in cluster.names if name != cluster.wait_leader())
            cluster.run("wait", "healthy")
            with stopped_thread.held(cluster.pid(hung), DISK):
                cluster.run("append", "one")
                done = cluster.run("wait", "healthy", *EXPIRING, check=10)
                self.assertIn(f"{hung} is not catching up", done.stderr)
            cluster.run("wait", "healthy")


if __name__ == "__main__":
    main()
