"""Tests data directories that are wiped, copied, rolled back, in use, or from another member or cluster. Each is
rejected with a specific message, and the cluster is unaffected."""

import os
import shutil
import socket
import subprocess
import unittest
import unittest.mock

from tests.harness.cluster import (BASE_PORT, BUILD, ENVIRONMENT, Cluster, Load, PacedWriter, main, raftctl,
                                   run_foreground, until, verify)
from tests.harness.directories import copy_directory, remove_directory_in_use
from tests.harness.tiers import fast_tier


def content(directory):
    """Returns the contents of all files under `directory` by relative path. Directories map to None."""
    return {str(path.relative_to(directory)): path.read_bytes() if path.is_file() else None
            for path in directory.rglob("*") if path.name != "admin.sock"}


class Directories(unittest.TestCase):
    def refused(self, cluster, name, *codes, exclude="-"):
        """Checks that the member fails to start and modifies no path except those that begin with `exclude`. Returns
        its output."""
        data = cluster.dir / name / "data"
        before = content(data)
        code, output = run_foreground(cluster, name)
        self.assertIn(code, codes, output)
        after = content(data)
        self.assertEqual([path for path in sorted({*before, *after})
                          if before.get(path, "") != after.get(path, "") and not path.startswith(exclude)], [])
        return output

    def settle(self, cluster, load):
        load.progress()
        follower = next(name for name in cluster.names if name != cluster.wait_leader())
        return follower, cluster.dir / follower / "data"

    def test_old_copy_over_the_only_member_is_rejected(self):
        with Cluster(1, gateways=0) as cluster:
            data, old = cluster.dir / "n1" / "data", cluster.work / "old"
            cluster.run("append", "old")
            cluster.run("stop")
            shutil.copytree(data, old)
            cluster.run("start")
            cluster.run("append", "new")
            cluster.run("snapshot", "take")
            cluster.run("stop")
            newer = set((data / "snapshot").iterdir())
            shutil.copytree(old, data, dirs_exist_ok=True)
            self.assertIn("an old copy has overwritten", cluster.run("start", check=1).stderr)
            self.assertIn("an old copy has overwritten", cluster.run("fsck", "--repair", check=8).stdout)
            self.assertLessEqual(newer, set((data / "snapshot").iterdir()))
            hint = self.refused(cluster, "n1", 23, exclude="wal").split("lose the later records, remove ")[1]
            os.remove(cluster.dir / hint[:hint.index(".json") + len(".json")])
            cluster.run("start")
            self.assertEqual(cluster.run("tail", "--from", "first").stdout, "old\n")

    @fast_tier
    def test_wiped_directory_is_rejected(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            shutil.rmtree(data)
            code, output = run_foreground(cluster, follower)
            self.assertEqual(code, 23, output)
            self.assertIn("data", output)
            load.progress()
            load.finish()

    def test_corrupt_end_of_log_is_detected(self):
        with Cluster(3) as cluster:
            cluster.run("stop", "n3")
            cluster.run("append", "--no-producer", "paid")
            cluster.run("stop")
            data = cluster.dir / "n2" / "data"
            segment = data / "wal" / "0000000000000001.wal"
            with open(segment, "r+b") as file:
                file.seek(file.read().index(b"paid") // 4096 * 4096)
                file.write(os.urandom(16 * 4096))
            self.assertIn("member replace", self.refused(cluster, "n2", 21))
            self.assertIn("it was synced up to", cluster.run("fsck", "n2", check=8).stdout)
            recovered = cluster.run("recover", "--force-new-cluster", "n2", "--dry-run", "-q")
            self.assertIn("the new cluster will lack any later records", recovered.stderr)
            cluster.run("start", "n1", "n3")
            cluster.run("append", "other")
            self.assertEqual([text for _, text in cluster.records("n3")], ["paid", "other"])

    def test_rolled_back_log_is_detected(self):
        with Cluster(1) as cluster:
            data = cluster.dir / "n1" / "data"
            cluster.run("append", "a", "b", "c")
            copy_directory(data, cluster.work / "old")
            cluster.run("append", "d", "e", "f")
            cluster.run("stop")
            shutil.rmtree(data / "wal")
            copy_directory(cluster.work / "old" / "wal", data / "wal")
            self.assertIn("(LSN 6)", self.refused(cluster, "n1", 21))
            shutil.copy(cluster.work / "old" / "boots", data)
            self.assertIn("state/ has applied", cluster.run("fsck", "n1", "--repair", check=8).stdout)
            self.assertIn("state/ has applied", self.refused(cluster, "n1", 21, exclude="state"))

    def recovered_records(self, cluster, *flags):
        cluster.run("recover", "--force-new-cluster", "n1", "--yes", *flags)
        recovered = cluster.work / "demo-recovered"
        raftctl("start", cwd=recovered)
        return raftctl("tail", "-n", "all", "-o", "jsonl", cwd=recovered).stdout.count("\n")

    def test_the_snapshot_is_recovered_if_the_log_is_older(self):
        with Cluster(1) as cluster:
            data = cluster.dir / "n1" / "data"
            copy_directory(data, cluster.work / "old")
            cluster.run("append", "a", "b", "c")
            cluster.run("snapshot", "take")
            cluster.run("stop")
            shutil.rmtree(data / "wal")
            copy_directory(cluster.work / "old" / "wal", data / "wal")
            self.refused(cluster, "n1", 21)
            self.assertEqual(self.recovered_records(cluster), 3)

    def test_the_records_before_a_corrupt_one_are_recovered(self):
        with Cluster(1) as cluster:
            for record in ("first", "second", "spoiled", "last"):
                cluster.run("append", record)
            cluster.run("stop")
            segment = cluster.dir / "n1" / "data" / "wal" / "0000000000000001.wal"
            segment.write_bytes(segment.read_bytes().replace(b"spoiled", b"spoilt!"))
            self.assertIn("--to 2 ", cluster.run("recover", "--force-new-cluster", "n1", "--yes", check=8).stderr)
            self.assertEqual(self.recovered_records(cluster, "--to", 2), 2)

    def test_missing_log_is_rejected(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            shutil.rmtree(data / "wal")
            self.refused(cluster, follower, 21, 23)
            load.progress()
            load.finish()

    def test_leader_stops_if_its_directory_is_removed(self):
        """Further writes would be lost when the process exits, so the leader must not acknowledge them."""
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            load.progress()
            leader = cluster.wait_leader()
            removed = cluster.dir / "gone"
            (cluster.dir / leader / "data").rename(removed)
            remove_directory_in_use(removed)
            self.assertNotEqual(cluster.wait_leader(other_than=leader), leader)
            until(lambda: not cluster.alive(leader), "the leader stops")
            self.check_without(cluster, load, leader)

    def test_directory_of_another_member_is_rejected(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            other = next(n for n in cluster.names if n not in (follower, cluster.wait_leader()))
            cluster.kill(follower, other)
            shutil.rmtree(data)
            copy_directory(cluster.dir / other / "data", data)
            self.assertIn(other, self.refused(cluster, follower, 23))
            cluster.run("start", other)
            load.progress()
            load.finish()

    def test_directory_of_another_cluster_is_rejected(self):
        with Cluster(3) as cluster, Cluster(3, start=False) as foreign:
            cluster.kill("n1")
            shutil.rmtree(cluster.dir / "n1" / "data")
            copy_directory(foreign.dir / "n1" / "data", cluster.dir / "n1" / "data")
            self.assertIn("cluster", self.refused(cluster, "n1", 23))

    def test_starts_although_nonessential_files_are_unusable(self):
        with Cluster(1, start=False) as cluster:
            directory = cluster.dir / "n1"
            (directory / "data" / "state").write_text("not a directory")
            for path in ("data/admin.sock", f"data/wal/{9:016}.wal.unfinished/file", "raftd.pid", "unusable.log"):
                (directory / path).mkdir(parents=True)
            output = cluster.work / "stderr"
            with output.open("w") as file, subprocess.Popen(
                    ["raftd", "--config", "raftd.toml", "--log-file", "unusable.log"], cwd=directory, env=ENVIRONMENT,
                    stderr=file) as member:
                try:
                    until(lambda: member.poll() is not None or cluster.leader(), "the start")
                    for event in ("log_file_failed", "admin_socket_failed", "wal_corruption_tolerated"):
                        self.assertIn(event, output.read_text())
                    cluster.run("append", "one")
                    cluster.run("snapshot", "save", cluster.work / "saved.tar")
                finally:
                    member.kill()

    def test_startup_syncs_files_and_parent_directories_before_reading(self):
        with Cluster(1, start=False) as cluster:
            trace, work = cluster.work / "calls", cluster.work.resolve()
            shim = {"LD_PRELOAD": str(BUILD / "libraftd_disk_shim.so"), "RAFTD_SHIM_DIR": str(work),
                    "RAFTD_SHIM_TRACE": str(trace)}
            with unittest.mock.patch.dict(ENVIRONMENT, shim):
                cluster.run("start")
            calls = [line.split("|")[:2] for line in trace.read_text().splitlines()]
            data = work / "demo" / "n1" / "data"
            before = calls[:calls.index(["read", f"{data}/snapshot/CURRENT"])]
            self.assertIn(["sync", f"{data}/boots"], before)
            for directory in (data / "snapshot", data, data.parent, work / "demo", work):
                self.assertIn(["sync_dir", str(directory)], before)

    def test_failed_start_leaves_the_directory_unchanged(self):
        """Covers a port that is in use, an incomplete or empty data directory, and a corrupt log."""
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("stop")
            data, kept = cluster.dir / "n1" / "data", cluster.work / "kept"
            copy_directory(data, kept)
            with socket.create_server(("127.0.0.1", BASE_PORT + 100)):
                output = self.refused(cluster, "n1", 2,
                                      exclude="state/")  # the state store is a cache and is already open
                self.assertIn("cannot listen", output)
            (data / "identity.toml").unlink()
            self.refused(cluster, "n1", 23)
            shutil.rmtree(data)
            data.mkdir()
            self.refused(cluster, "n1", 23)  # as if the disk were not mounted
            data.rmdir()
            copy_directory(kept, data)
            segment = min((data / "wal").iterdir())
            os.truncate(segment, 8192)
            self.refused(cluster, "n1", 21)

    @fast_tier
    def test_directory_in_use_is_rejected(self):
        with Cluster(1) as cluster:
            code, output = run_foreground(cluster, "n1")
            self.assertEqual(code, 23, output)
            self.assertIn("use", output)
            self.assertTrue(cluster.alive("n1"))

    def check_without(self, cluster, load, member):
        """Checks that the other members accept appends and have every acknowledged record."""
        load.progress()
        load.finish()
        cluster.names.remove(member)
        verify(cluster, load.writers)

    @fast_tier
    def test_rolled_back_directory_is_rejected(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            image = cluster.work / "image"
            copy_directory(data, image)
            for _ in range(2):  # two boots that the other members record
                cluster.run("start", follower)
                cluster.run("wait", "healthy")
                load.progress()
                cluster.kill(follower)
            shutil.rmtree(data)
            copy_directory(image, data)
            code, output = run_foreground(cluster, follower)
            self.assertEqual(code, 23, output)
            self.assertIn("rolled back", output)
            self.check_without(cluster, load, follower)

    @fast_tier
    def test_copy_is_rejected_after_the_original_has_restarted(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            twin = cluster.work / "twin"
            copy_directory(data, twin)
            cluster.run("start", follower)
            cluster.run("wait", "healthy")
            load.progress()
            cluster.kill(follower)
            shutil.rmtree(data)
            copy_directory(twin, data)
            code, output = run_foreground(cluster, follower)
            self.assertEqual(code, 23, output)
            self.assertIn("copied", output)
            self.check_without(cluster, load, follower)

    def test_copy_of_a_running_cluster_cannot_join_it(self):
        with Cluster(3) as cluster:
            cluster.run("append", "one")
            original, cluster.dir = cluster.dir, cluster.work / "twin"
            copy_directory(original, cluster.dir)
            for number, name in enumerate(cluster.names):  # as the hint for ports in use suggests
                cluster.configure(name, "listen", peer=f"127.0.0.1:{BASE_PORT + 50 + number}",
                                  client=f"127.0.0.1:{BASE_PORT + 60 + number}")
            processes = []
            try:
                self.assertIn("is a copy", cluster.run("start", check=7).stderr)
                logs = [cluster.dir / name / "raftd.log" for name in cluster.names]
                for log in logs:  # like a service manager, bypass raftctl's checks
                    with log.open("ab") as output:
                        processes.append(subprocess.Popen(["raftd", "--config", log.with_name("raftd.toml")],
                                                          env=ENVIRONMENT, stderr=output))
                until(lambda: all("a copy of its data directory" in log.read_text() for log in logs), "refusals")
            finally:
                for process in processes:
                    process.kill()
                    process.wait()
                cluster.dir = original
            cluster.run("append", "two")
            self.assertEqual(cluster.status()["state"], "healthy")
            cluster.run("restart")  # no member may have recorded the copies' boots
            cluster.run("append", "three")
            cluster.run("wait", "healthy")

    def test_init_rejects_an_existing_cluster_directory(self):
        with Cluster(1) as cluster:
            done = raftctl("init", "demo", cwd=cluster.work, check=7)
            self.assertIn("hint:", done.stderr)


if __name__ == "__main__":
    main()
