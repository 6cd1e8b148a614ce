#!/usr/bin/env python3
"""Data directories that are not what they seem: wiped, copied, put back from an image, foreign, in use. Each is refused
with its own message, and the cluster isn't harmed."""

import os
import pathlib
import shutil
import socket
import subprocess
import sys
import unittest
import unittest.mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
from cluster import (BASE_PORT, BUILD, ENVIRONMENT, Cluster, Load, PacedWriter, main, raftctl, run_foreground, until,
                     verify)


def copy(source, target):
    """A data directory as it lies there, but for its socket."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("admin.sock"))


def content(folder):
    """All that lies there."""
    return {str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None
            for path in folder.rglob("*") if path.name != "admin.sock"}


class Directories(unittest.TestCase):
    def refused(self, cluster, name, *codes, but="-"):
        """A start that is refused leaves the directory as it was, `but` for one folder. What it said."""
        data = cluster.dir / name / "data"
        before = content(data)
        code, said = run_foreground(cluster, name)
        self.assertIn(code, codes, said)
        after = content(data)
        self.assertEqual([path for path in sorted({*before, *after})
                          if before.get(path, "") != after.get(path, "") and not path.startswith(but)], [])
        return said

    def settle(self, cluster, load):
        load.progress()
        follower = next(name for name in cluster.names if name != cluster.wait_leader())
        return follower, cluster.dir / follower / "data"

    def test_wiped(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            shutil.rmtree(data)
            code, said = run_foreground(cluster, follower)
            self.assertEqual(code, 23, said)
            self.assertIn("data", said)
            load.progress()
            load.finish()

    def test_the_end_of_the_log_is_corrupt(self):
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

    def test_only_the_log_is_put_back(self):
        with Cluster(1) as cluster:
            data = cluster.dir / "n1" / "data"
            cluster.run("append", "a", "b", "c")
            copy(data, cluster.work / "old")
            cluster.run("append", "d", "e", "f")
            cluster.run("stop")
            shutil.rmtree(data / "wal")
            copy(cluster.work / "old" / "wal", data / "wal")
            self.assertIn("(LSN 6)", self.refused(cluster, "n1", 21))
            shutil.copy(cluster.work / "old" / "boots", data)
            self.assertIn("state/ has applied", cluster.run("fsck", "n1", "--repair", check=8).stdout)
            self.assertIn("state/ has applied", self.refused(cluster, "n1", 21, but="state"))

    def recovered_records(self, cluster, *flags):
        cluster.run("recover", "--force-new-cluster", "n1", "--yes", *flags)
        recovered = cluster.work / "demo-recovered"
        raftctl("start", cwd=recovered)
        return raftctl("tail", "-n", "all", "-o", "jsonl", cwd=recovered).stdout.count("\n")

    def test_the_snapshot_is_recovered_if_the_log_is_older(self):
        with Cluster(1) as cluster:
            data = cluster.dir / "n1" / "data"
            copy(data, cluster.work / "old")
            cluster.run("append", "a", "b", "c")
            cluster.run("snapshot", "take")
            cluster.run("stop")
            shutil.rmtree(data / "wal")
            copy(cluster.work / "old" / "wal", data / "wal")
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

    def test_log_removed(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            shutil.rmtree(data / "wal")
            self.refused(cluster, follower, 21, 23)
            load.progress()
            load.finish()

    def test_removed_under_a_running_leader(self):
        """What it would write goes with the process: it acknowledges nothing, and another one leads."""
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            load.progress()
            leader = cluster.wait_leader()
            gone = cluster.dir / "gone"
            (cluster.dir / leader / "data").rename(gone)
            shutil.rmtree(gone)
            self.assertNotEqual(cluster.wait_leader(other_than=leader), leader)
            load.progress()
            alarms = {member["name"]: member["alarms"] for member in cluster.status()["members"]}
            self.assertIn("log_removed", alarms[leader])
            cluster.kill(leader)
            self.end_without(cluster, load, leader)

    def test_of_another_member(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            other = next(n for n in cluster.names if n not in (follower, cluster.wait_leader()))
            cluster.kill(follower, other)
            shutil.rmtree(data)
            copy(cluster.dir / other / "data", data)
            self.assertIn(other, self.refused(cluster, follower, 23))
            cluster.run("start", other)
            load.progress()
            load.finish()

    def test_of_another_cluster(self):
        with Cluster(3) as cluster, Cluster(3, start=False) as foreign:
            cluster.kill("n1")
            shutil.rmtree(cluster.dir / "n1" / "data")
            copy(foreign.dir / "n1" / "data", cluster.dir / "n1" / "data")
            self.assertIn("cluster", self.refused(cluster, "n1", 23))

    def test_files_that_no_guarantee_needs_are_unusable(self):
        with Cluster(1, start=False) as cluster:
            folder = cluster.dir / "n1"
            (folder / "data" / "state").write_text("not a directory")
            for path in ("data/admin.sock", "data/wal/old.unfinished/file", "raftd.pid", "unusable.log"):
                (folder / path).mkdir(parents=True)
            output = cluster.work / "stderr"
            with output.open("w") as file, subprocess.Popen(
                    ["raftd", "--config", "raftd.toml", "--log-file", "unusable.log"], cwd=folder, env=ENVIRONMENT,
                    stderr=file) as member:
                try:
                    until(lambda: member.poll() is not None or cluster.leader(), "the start")
                    for event in ("log_file_failed", "admin_socket_failed", "wal_damage_survived"):
                        self.assertIn(event, output.read_text())
                    cluster.run("append", "one")
                    cluster.run("snapshot", "save", cluster.work / "saved.tar")
                finally:
                    member.kill()

    def test_startup_syncs_what_it_reads_and_the_path_to_it(self):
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

    def test_refused_for_other_reasons(self):
        """A port that somebody has, a directory that is half-made or empty, a damaged log."""
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("stop")
            data, kept = cluster.dir / "n1" / "data", cluster.work / "kept"
            copy(data, kept)
            with socket.create_server(("127.0.0.1", BASE_PORT + 100)):
                said = self.refused(cluster, "n1", 2, but="state/")  # a cache, opened by then
                self.assertIn("can't listen", said)
            (data / "identity.toml").unlink()
            self.refused(cluster, "n1", 23)
            shutil.rmtree(data)
            data.mkdir()
            self.refused(cluster, "n1", 23)  # as where a disk isn't mounted
            data.rmdir()
            copy(kept, data)
            segment = min((data / "wal").iterdir())
            os.truncate(segment, 8192)
            self.refused(cluster, "n1", 21)

    def test_in_use(self):
        with Cluster(1) as cluster:
            code, said = run_foreground(cluster, "n1")
            self.assertEqual(code, 23, said)
            self.assertIn("use", said)
            self.assertTrue(cluster.alive("n1"))

    def end_without(self, cluster, load, member):
        """The others go on, and hold every acknowledged record."""
        load.progress()
        load.finish()
        cluster.names.remove(member)
        verify(cluster, load.writers)

    def test_put_back_from_an_image(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            image = cluster.work / "image"
            copy(data, image)
            for _ in range(2):  # two starts that the others see
                cluster.run("start", follower)
                cluster.run("wait", "healthy")
                load.progress()
                cluster.kill(follower)
            shutil.rmtree(data)
            copy(image, data)
            code, said = run_foreground(cluster, follower)
            self.assertEqual(code, 23, said)
            self.assertIn("rolled back", said)
            self.end_without(cluster, load, follower)

    def test_copied_and_started_twice(self):
        with Cluster(3) as cluster, Load(cluster, writer_type=PacedWriter) as load:
            follower, data = self.settle(cluster, load)
            cluster.kill(follower)
            twin = cluster.work / "twin"
            copy(data, twin)
            cluster.run("start", follower)
            cluster.run("wait", "healthy")
            load.progress()
            cluster.kill(follower)
            shutil.rmtree(data)
            copy(twin, data)
            code, said = run_foreground(cluster, follower)
            self.assertEqual(code, 23, said)
            self.assertIn("copied", said)
            self.end_without(cluster, load, follower)

    def test_a_copy_of_a_running_cluster_gets_no_place_in_it(self):
        with Cluster(3) as cluster:
            cluster.run("append", "one")
            original, cluster.dir = cluster.dir, cluster.work / "twin"
            copy(original, cluster.dir)
            for number, name in enumerate(cluster.names):  # as it is said where their ports are in use
                cluster.configure(name, "listen", peer=f"127.0.0.1:{BASE_PORT + 50 + number}",
                                  client=f"127.0.0.1:{BASE_PORT + 60 + number}")
            processes = []
            try:
                self.assertIn("is a copy", cluster.run("start", check=7).stderr)
                logs = [cluster.dir / name / "raftd.log" for name in cluster.names]
                for log in logs:  # as a service manager does it, which compares nothing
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
            cluster.run("restart")  # and nobody has taken note of the copies
            cluster.run("append", "three")
            cluster.run("wait", "healthy")

    def test_init_refuses_a_used_folder(self):
        with Cluster(1) as cluster:
            done = raftctl("init", "demo", cwd=cluster.work, check=7)
            self.assertIn("hint:", done.stderr)


if __name__ == "__main__":
    main()
