"""Tests erasure (P14) by searching every file of every member for the erased records, also after decompressing it.
Each case first finds the records, so that a search in the wrong place cannot pass."""

import fcntl
import json
import os
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.corruption import FILLER, active_log
from tests.harness.tiers import fast_tier, long_tier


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


def erase_briefly(cluster):
    """Runs `trim --erase` with a short timeout, for an erasure that cannot complete, and returns the process.

    On a busy machine, one of the command's requests can time out first. Only then is the command repeated."""
    def attempt():
        done = cluster.run("trim", "--erase", "--timeout", "1s", check=False)
        has_request_timed_out = done.returncode in (3, 4, 5) and "erasure is not complete" not in done.stderr
        return None if has_request_timed_out else done

    return until(attempt, "the leader's responses to trim --erase")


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
            refused = cluster.run("trim", "--erase", "-o", "json", check=7)
            self.assertIn("until the log is trimmed before LSN 4", refused.stderr)
            self.assertIn('"erased":false', refused.stdout)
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

    @fast_tier
    def test_kept_records_are_erased_by_topic(self):
        trimmed, deleted, kept = secret("trimmed"), secret("deleted"), secret("kept")
        with Cluster(3) as cluster:
            cluster.run("retention", "set", "--topic", "user/*", "--forever", "--yes")
            for topic, record in ("user/a", trimmed), ("user/b", deleted), ("user/a", kept), ("debug", secret("debug")):
                cluster.run("append", "--topic", topic, record)
            self.expect_found(cluster, secret("debug"), "wal/")
            cluster.run("trim", "--before", 5, "--erase", "--yes")
            self.expect_erased(cluster, secret("debug"))

            self.expect_found(cluster, trimmed, ".zst")
            cluster.run("trim", "--topic", "user/a", "--before", 2, "--erase", "--yes")
            self.expect_erased(cluster, trimmed)

            self.expect_found(cluster, deleted, ".zst")
            cluster.run("topic", "delete", "user/b", "--yes")
            cluster.run("trim", "--erase", "--yes")
            self.expect_erased(cluster, deleted)
            for name in cluster.names:
                self.assertEqual(cluster.run("get", "--topic", "user/a", 2, "--member", name).stdout.strip(), kept)

    def test_topics_are_erased_without_a_trim_of_the_log(self):
        with Cluster(3) as cluster:
            cluster.run("retention", "set", "--topic", "table", "--compact")
            cluster.run("append", "without a topic")
            cluster.run("append", "--topic", "t", secret("trimmed"), "in the same batch")
            cluster.run("append", "--topic", "gone", "--key", secret("key"), "--header", "h=" + secret("header"),
                        secret("value"))
            self.expect_found(cluster, secret("trimmed"), "wal/")
            cluster.run("trim", "--topic", "t", "--before", 2, "--erase", "--yes", "--timeout", "60s")
            self.expect_erased(cluster, secret("trimmed"))

            self.expect_found(cluster, secret("value"), ".zst")
            done = cluster.run("topic", "delete", "gone", "--erase", "--yes", "--timeout", "60s", "-o", "json")
            self.assertTrue(json.loads(done.stdout)["topics"][0]["erased"])
            self.expect_erased(cluster, "SECRET")

            # The superseded record follows the trimmed one.
            for value in "trimmed", secret("superseded"), "newest":
                cluster.run("append", "--topic", "table", "--key", "k", value)
                cluster.run("snapshot", "take")
            self.expect_found(cluster, secret("superseded"), ".zst")
            cluster.run("trim", "--topic", "table", "--before", 2, "--erase", "--yes", "--timeout", "60s")
            self.expect_erased(cluster, "SECRET")
            self.assertEqual(cluster.run("tail", "--from", "first").stdout,
                             "without a topic\nin the same batch\nnewest\n")

    def test_erasure_names_a_checkpoint_and_waits_for_a_hold(self):
        with Cluster(1) as cluster, ThreadPoolExecutor() as pool:
            cluster.run("append", "first")
            cluster.run("cursor", "set", "reader", 1, "--hold")
            cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="state")
            cluster.run("append", "--topic", "t", secret("held"))
            refused = cluster.run("topic", "delete", "t", "--erase", "--yes", "--timeout", "1h", check=7).stderr
            self.assertRegex(refused, "deleted topic t, but the checkpoint .*\n"
                                      "hint: store a checkpoint .* or run raftctl checkpoint delete 1 --name app; then")
            cluster.run("checkpoint", "delete", 1, "--name", "app", "--yes")
            held = erase_briefly(cluster)
            self.assertEqual(held.returncode, 7, held.stderr)
            self.assertIn("cursor reader", held.stderr)
            self.assertIn("erasure  the hold of cursor reader", cluster.run("retention", "show").stdout)
            self.assertTrue(search(cluster, "n1", secret("held")))

            erasure = pool.submit(cluster.run, "trim", "--erase", "--timeout", "60s")
            cluster.run("cursor", "set", "reader", "end", "--hold")
            erasure.result()
            self.expect_erased(cluster, "SECRET")

    @long_tier
    def test_hints_lead_past_a_checkpoint_at_the_end_of_the_log(self):
        deletion = "topic", "delete", "t", "--erase", "--yes", "--timeout", "60s"
        with Cluster(1) as cluster:
            cluster.run("append", "--topic", "t", secret("deleted"))
            cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="state")
            self.assertIn("hint: append any record and then store a checkpoint", cluster.run(*deletion, check=7).stderr)
            self.assertTrue(search(cluster, "n1", "SECRET"))

            cluster.run("append", "any")
            cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 2, stdin="state")
            self.assertIn("run raftctl trim --erase", cluster.run(*deletion, check=6).stderr)
            cluster.run("trim", "--erase", "--timeout", "60s")
            self.expect_erased(cluster, "SECRET")

    @long_tier
    def test_trim_refuses_to_erase_a_topic_without_its_partitions(self):
        with Cluster(1) as cluster:
            cluster.run("topic", "create", "p", "--partitions", 2)
            for topic in "p", "p:1":
                cluster.run("append", "--topic", topic, secret(topic))
            for location in "end", "-1ms", "first":
                refused = cluster.run("trim", "--topic", "p", "--before", location, "--erase", "--yes", check=2)
                self.assertIn("p@0", refused.stderr)
            cluster.run("trim", "--topic", "p@0", "--before", 1, "--erase", "--yes", "--timeout", "60s")
            self.assertEqual(cluster.run("get", "--topic", "p@0", 1).stdout, secret("p"))

            for topic in "p@0", "p:1":
                cluster.run("trim", "--topic", topic, "--before", "end", "--yes")
            cluster.run("trim", "--erase", "--timeout", "60s")
            self.expect_erased(cluster, "SECRET")

    def test_trim_without_topics_reports_the_records_that_a_racing_append_keeps(self):
        with Cluster(1) as cluster:
            cluster.run("append", secret("old"))
            # The command reports the trim before it requests the erasure, so a full pipe stops it between the two.
            read_end, write_end = os.pipe()
            output = self.enterContext(open(read_end, encoding="utf-8"))
            os.write(write_end, b"\n" * fcntl.fcntl(write_end, fcntl.F_GETPIPE_SZ))
            trim = self.enterContext(subprocess.Popen(
                ["raftctl", "trim", "--before", "2", "--erase", "--yes", "--timeout", "60s"], cwd=cluster.dir,
                env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=write_end, stderr=write_end))
            self.addCleanup(trim.kill)
            os.close(write_end)
            until(lambda: cluster.run("get", 1, check=False).returncode == 6, "the trim")
            cluster.run("append", "new")
            printed = output.read().strip()
            self.assertEqual(trim.wait(TIMEOUT), 7, printed)
            self.assertIn("hint: raftctl trim --before 3 --erase", printed)
            self.assertNotIn("have erased", printed)
            self.expect_found(cluster, secret("old"), ".zst")
            cluster.run("trim", "--before", 3, "--erase", "--yes")
            self.expect_erased(cluster, "SECRET")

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
            with active_log(cluster):
                self.expect_found(cluster, "SECRET", "wal/")
            written = {name: {f"data/wal/{file.name}" for file in (cluster.dir / name / "data/wal").iterdir()}
                       for name in cluster.names}
            append_and_archive("public" * 1000, 300)
            with active_log(cluster):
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
            self.assertEqual(sum(text != FILLER for _, text in cluster.records(away)), 300)


if __name__ == "__main__":
    main()
