"""Tests erasure (P14) by searching every file of every member for the erased records, also after decompressing it.
Each case first finds the records, so that a search in the wrong place cannot pass."""

import json
import shutil
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

from tests.harness.cluster import Cluster, long_tier, main, until


def read_contents(file):
    """Returns the bytes of `file`, followed by whatever zstd can decompress. A running member may remove the file."""
    try:
        raw = file.read_bytes()
    except FileNotFoundError:
        return b""
    if b"\x28\xb5\x2f\xfd" not in raw:  # the magic number of a zstd frame
        return raw
    return raw + subprocess.run(["zstd", "-dcq"], input=raw, capture_output=True, check=False).stdout


def search(cluster, name, text):
    """Returns the files in the directory of the member `name` that contain `text`, relative to that directory."""
    root = cluster.dir / name
    return sorted(str(file.relative_to(root)) for file in root.rglob("*")
                  if file.is_file() and text.encode() in read_contents(file))


def secret(label):
    """Returns a record that compresses so well that an archive does not contain it literally."""
    return f"SECRET-{label}-" * 20


class Erasure(unittest.TestCase):
    def expect_found(self, cluster, text, part, names=None):
        """Waits until each member has `text` in a file whose path contains `part`."""
        for name in names or cluster.names:
            until(lambda name=name: any(part in file for file in search(cluster, name, text)), f"{part} on {name}")

    def expect_erased(self, cluster, text, names=None):
        for name in names or cluster.names:
            self.assertEqual(search(cluster, name, text), [], name)

    def test_trim_erases_complete_archives(self):
        first, second, third = secret("first"), secret("second"), secret("third")
        with Cluster(3) as cluster:
            cluster.run("append", first)
            cluster.run("snapshot", "take")
            cluster.run("append", second)
            cluster.run("append", "b")
            cluster.run("snapshot", "take")
            cluster.run("trim", "--before", 2, "--yes")
            self.expect_found(cluster, first, "wal/")
            cluster.run("trim", "--erase", "--yes")
            self.expect_erased(cluster, first)

            # A trim that ends inside an archive erases nothing from that archive.
            refused = cluster.run("trim", "--before", 3, "--erase", "--yes", "-q", check=7)
            self.assertIn("hint: raftctl trim --before 4 --erase", refused.stderr)
            self.assertIn("until the log is trimmed before LSN 4", cluster.run("trim", "--erase").stderr)
            self.expect_found(cluster, second, ".zst")
            self.assertEqual(cluster.records("n1"), [(3, "b")])
            cluster.run("trim", "--before", 2, "--erase", "--yes")

            # A trim to the end of an idle log also erases the records that have not been archived.
            cluster.run("append", third)
            self.expect_found(cluster, third, "wal/")
            cluster.run("trim", "--before", 5, "--erase", "--yes")
            self.expect_erased(cluster, "SECRET")

            cluster.run("stop")
            self.assertNotIn("erased", cluster.run("fsck", "n1").stdout)
            cluster.run("start")
            cluster.run("append", "c")
            self.assertEqual(cluster.records("n2"), [(5, "c")])

    def test_kept_records_are_erased_by_topic(self):
        trimmed, deleted, kept = secret("trimmed"), secret("deleted"), secret("kept")
        with Cluster(3) as cluster:
            cluster.run("retention", "set", "--topic", "user/*", "--forever", "--yes")
            for topic, record in ("user/a", trimmed), ("user/b", deleted), ("user/a", kept), ("debug", secret("debug")):
                cluster.run("append", "--topic", topic, record)
            self.expect_found(cluster, secret("debug"), "wal/")
            cluster.run("trim", "--before", 5, "--erase", "--yes")
            self.expect_erased(cluster, secret("debug"))

            self.expect_found(cluster, trimmed, "kept")
            cluster.run("trim", "--topic", "user/a", "--before", 2, "--erase", "--yes")
            self.expect_erased(cluster, trimmed)

            self.expect_found(cluster, deleted, "kept")
            cluster.run("topic", "delete", "user/b", "--yes")
            cluster.run("trim", "--erase", "--yes")
            self.expect_erased(cluster, deleted)
            for name in cluster.names:
                self.assertEqual(cluster.run("get", "--topic", "user/a", 2, "--member", name).stdout.strip(), kept)

    @long_tier
    def test_trim_of_a_topic_succeeds_only_if_its_records_are_erased(self):
        def erase_before(position, exit_code):
            return cluster.run("trim", "--topic", "t", "--before", position, "--erase", "--yes", check=exit_code).stderr

        with Cluster(1) as cluster:
            cluster.run("retention", "set", "--topic", "t", "--forever")
            cluster.run("append", "--topic", "t", secret("first"), "in the same batch")
            cluster.run("trim", "--before", "end", "--erase", "--yes")
            for _ in range(2):  # A repeated command must not report success either.
                self.assertIn("hint: raftctl trim --topic t --before 3 --erase", erase_before(2, 7))
            self.expect_found(cluster, secret("first"), "kept")

            # With these records, the leader cannot tell that position 2 precedes the log.
            for topic, record in ("t", secret("recent")), ("other", "x"), ("t", "last"):
                cluster.run("append", "--topic", topic, record)
            self.assertNotIn("stay on disk", erase_before(3, 0))
            self.expect_erased(cluster, secret("first"))

            self.assertIn("hint: raftctl trim --before 6 --erase", erase_before(4, 7))
            self.expect_found(cluster, secret("recent"), ".zst")
            cluster.run("trim", "--before", 6, "--erase", "--yes")
            self.expect_erased(cluster, "SECRET")

    @long_tier
    def test_trim_reports_the_records_that_a_later_append_keeps(self):
        with Cluster(1) as cluster, ThreadPoolExecutor() as pool:
            # The erasure must wait for an earlier round, which cannot write its kept file.
            obstacle = cluster.dir / "n1/data/snapshot/kept.tmp"
            (obstacle / "file").mkdir(parents=True)
            cluster.run("retention", "set", "--topic", "audit", "--forever")
            cluster.run("append", "--topic", "audit", "kept")
            cluster.run("snapshot", "take")
            cluster.run("trim", "--before", 2, "--yes")
            cluster.run("trim", "--erase", "--timeout", "1s", check=4)
            cluster.run("append", secret("old"))
            trim = pool.submit(cluster.run, "trim", "--before", 3, "--erase", "--yes", "--timeout", "60s", "-o", "json",
                               check=7)
            until(lambda: cluster.run("get", 2, check=False).returncode == 6, "the trim")
            cluster.run("append", "new")
            shutil.rmtree(obstacle)
            result = json.loads(trim.result().stdout)
            self.assertEqual((result["erased"], result["erasable_before_lsn"]), (False, 4))
            self.expect_found(cluster, secret("old"), ".zst")

    @long_tier
    def test_trim_erases_the_batch_that_another_trim_completes_meanwhile(self):
        with Cluster(3) as cluster, ThreadPoolExecutor() as pool:
            cluster.run("retention", "set", "--topic", "t", "--forever")
            for batch in [secret("alone")], [secret("shared"), "b"], ["c" * 500] * 100:  # Little of the file is dead.
                cluster.run("append", "--topic", "t", *batch)
            cluster.run("trim", "--before", "end", "--erase", "--yes")
            away, other = sorted(set(cluster.names) - {cluster.wait_leader()})
            cluster.kill(away)  # The command waits for this member.
            trim = pool.submit(cluster.run, "trim", "--topic", "t", "--before", 3, "--erase", "--yes",
                               "--timeout", "60s")
            until(lambda: not search(cluster, other, secret("alone")), "the first erasure")
            until(lambda: f"pending on {away} (down)\n" in cluster.run("retention", "show").stdout, "the other members")
            self.expect_found(cluster, secret("shared"), "kept", [other])
            cluster.run("trim", "--topic", "t", "--before", 4, "--yes")
            cluster.run("start", away)
            trim.result()
            self.expect_erased(cluster, "SECRET")

    @long_tier
    def test_recycled_segment_and_stopped_member(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "log", segment_bytes="1MiB")
                cluster.configure(name, "snapshot", wal_keep_bytes="0")
            cluster.run("start")

            def append_and_archive(record, count):
                cluster.run("append", "-q", "--batch", 16, stdin=(record + "\n") * count)
                cluster.run("snapshot", "take")

            def segments_with_secret(name):
                return {file for file in search(cluster, name, "SECRET") if "wal/" in file}

            append_and_archive("SECRET" * 1000, 800)
            self.expect_found(cluster, "SECRET", "wal/")
            written = {name: {f"data/wal/{file.name}" for file in (cluster.dir / name / "data/wal").iterdir()}
                       for name in cluster.names}
            append_and_archive("public" * 1000, 300)
            for name in cluster.names:
                until(lambda name=name: segments_with_secret(name) - written[name], f"a recycled segment on {name}")

            away, *others = cluster.names
            cluster.kill(away)
            cluster.run("trim", "--before", 801, "--erase", "--yes", "--timeout", "2s", check=False)
            for name in others:
                until(lambda name=name: (cluster.dir / name / "data/erased").exists(), f"{name} has erased")
            self.expect_erased(cluster, "SECRET", others)
            self.expect_found(cluster, "SECRET", ".zst", [away])
            cluster.run("start", away)
            until(lambda: (cluster.dir / away / "data/erased").exists(), f"{away} has erased")
            self.expect_erased(cluster, "SECRET")
            self.assertEqual(len(cluster.records(away)), 300)


if __name__ == "__main__":
    main()
