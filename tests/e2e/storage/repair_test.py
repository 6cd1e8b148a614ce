"""Tests repair of on-disk corruption. A member with corrupt files starts and repairs them from the other members while
the cluster keeps working. If no member has an intact copy, the member exits with code 21 and reports what is lost."""
import random
import signal
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, PacedWriter, main, until
from tests.harness.corruption import archives, data_files, fill, flip, flip_in_record, small_log
from tests.harness.tiers import fast_tier


def events(cluster):
    return cluster.run("events", "-n", "500").stdout


class Repair(unittest.TestCase):
    def test_repairs_a_segment_and_an_archive_under_load(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster, keep="64MiB")
            cluster.run("start")
            fill(cluster, records=1000, record_bytes=2000)
            cluster.run("append", stdin="".join(f"tail-{n}-{'z' * 2000}\n" for n in range(200)))
            leader = next(m["name"] for m in cluster.status()["members"] if m["role"] == "leader")
            victim = next(name for name in cluster.names if name != leader)
            cluster.run("stop", victim)
            active = [path for path in data_files(cluster, victim, "wal/*.wal") if b"tail-" in path.read_bytes()][-1]
            flip_in_record(active, b"tail-")
            archive = archives(cluster, victim)[0]
            flip(archive, 100)
            with Load(cluster, writer_type=PacedWriter) as load:
                load.progress(1)
                cluster.run("start", victim)
                until(lambda: f"repaired file=wal/{active.name}" in events(cluster), "the repair of the segment")
                cluster.run("verify", "--deep", check=8)  # reads the archive and finds the corruption
                until(lambda: f"repaired file=snapshot/{archive.name}" in events(cluster), "the archive's repair")
                load.progress()
            self.assertIn("identical on 3 of 3 members", cluster.run("verify", "--deep").stdout)
            self.assertEqual([alarm for m in cluster.status()["members"] for alarm in m["alarms"]], [])
            cluster.run("stop", victim)
            cluster.run("start", victim)
            self.assertIn("identical on 3 of 3 members", cluster.run("verify", "--deep").stdout)

    def test_repairs_an_archive_from_a_differently_compressed_copy(self):
        """The repaired file's size then differs from the manifest, which must not be reported as corruption."""
        with Cluster(3, start=False) as cluster:
            small_log(cluster)
            for name in cluster.names:
                cluster.configure(name, "snapshot", compression=1 if name == "n1" else 19)
            cluster.run("start")
            rng = random.Random(1)
            words = [f"{rng.getrandbits(40):x}" for _ in range(3000)]
            cluster.run("append", stdin="".join(" ".join(rng.choices(words, k=40)) + "\n" for _ in range(1500)))
            cluster.run("snapshot", "take")
            archive = archives(cluster, "n1")[0]
            before = archive.stat().st_size
            flip(archive, 100)
            cluster.run("verify", "--deep", check=8)
            until(lambda: f"repaired file=snapshot/{archive.name}" in events(cluster), "the repair of the archive")
            self.assertNotEqual(archive.stat().st_size, before)
            save = cluster.work / "save.tar"
            for start_again in (False, True):
                if start_again:
                    cluster.run("restart", "n1")
                    cluster.run("wait", "healthy")
                cluster.run("snapshot", "save", save, "--force", "--member", "n1")
                cluster.run("snapshot", "verify", save)
            cluster.run("stop")
            cluster.run("fsck", "n1/data")
            cluster.run("recover", "--force-new-cluster", "n1/data", "--dry-run")

    @fast_tier
    def test_reader_gets_correct_records_despite_corruption(self):
        with Cluster(3, start=False) as cluster:
            small_log(cluster, keep="64MiB")
            cluster.run("start")
            # More data than the members cache in memory, but none of it is archived yet.
            cluster.run("append", stdin="".join(f"0-{n}-{'z' * 3000}\n" for n in range(2000)))
            complete = cluster.run("tail", "-n", "all").stdout
            for name, record in (("n1", 100), ("n2", 100), ("n3", 300)):
                cluster.run("wait", "caught-up", name)
                start = b"0-%d-" % record
                segment = next(path for path in data_files(cluster, name, "wal/*.wal") if start in path.read_bytes())
                flip_in_record(segment, start)
            for name in ("n2", "n3"):
                cluster.signal(name, signal.SIGSTOP)  # so that n1 cannot be repaired yet
            with open(cluster.work / "seen", "w+") as seen, \
                 subprocess.Popen(["raftctl", "tail", "-n", "all", "--stale", "--member", "n1"], cwd=cluster.dir,
                                  env=ENVIRONMENT, stdout=seen) as tail:
                log = cluster.dir / "n1" / "raftd.log"
                until(lambda: tail.poll() is not None or log.read_text().count("log_read_failed") > 5, "read retries")
                for name in ("n2", "n3"):
                    cluster.signal(name, signal.SIGCONT)
                self.assertEqual(tail.wait(TIMEOUT), 0)
                self.assertEqual((cluster.work / "seen").read_text(), complete)
            cluster.wait_leader()
            self.assertEqual(cluster.run("tail", "-n", "all").stdout, complete)

    def test_reports_entries_that_no_member_has(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin="".join(f"first-{n}-{'y' * 200}\n" for n in range(50)))
            cluster.run("append", stdin="".join(f"second-{n}\n" for n in range(50)))
            cluster.run("stop")
            segment = data_files(cluster, "n1", "wal/*.wal")[0]
            flip_in_record(segment, b"first-25-")
            started = cluster.run("start", check=False)
            output = started.stdout + started.stderr + cluster.run("logs", "n1", check=False).stdout
            self.assertIn("are missing from this member, and no other member has a copy", output)
            self.assertIn(segment.name, output)


if __name__ == "__main__":
    main()
