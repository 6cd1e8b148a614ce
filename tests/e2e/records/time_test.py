"""Tests tailing by time. `--from @TIME` starts at the first record with that timestamp or later, and `--to @TIME` ends
at the last record with that timestamp or earlier: in memory, in open and sealed segments, and on every member."""

import bisect
import datetime
import json
import subprocess
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from client.python import raftd
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main
from tests.harness.tiers import long_tier

RECORD_BYTES = 150_000
ROUNDS = 30


class TimedLog(unittest.TestCase):
    """Gives each subclass its own cluster, whose records have many different timestamps."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3, start=False)
        cls.cluster.__enter__()
        for name in cls.cluster.names:  # so that the records fill several segments
            cls.cluster.configure(name, "log", segment_bytes="1MiB")
        cls.cluster.run("start")
        # The records of a batch share a timestamp. Each batch uses a separate command so that timestamps differ.
        for i in range(ROUNDS):
            cls.cluster.run("append", "-q", f"{i}a", f"{i}b", stdin="")
            cls.cluster.run("append", "-q", "--format", "raw", stdin="x" * RECORD_BYTES)
        cls.records = cls.tail("-n", "all")
        cls.stamps = [record["timestamp_ms"] for record in cls.records]

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    @classmethod
    def tail(cls, *arguments):
        done = cls.cluster.run("tail", "-o", "jsonl", *arguments)
        return [json.loads(line) for line in done.stdout.splitlines()]

    def expected_from(self, ms):
        return self.records[bisect.bisect_left(self.stamps, ms):]

    def expected_to(self, ms):
        return self.records[:bisect.bisect_right(self.stamps, ms)]

    def lsns(self, records):
        return [record["lsn"] for record in records]

    def at(self, ms):
        return f"@{ms // 1000}.{ms % 1000:03}"

    def check_all(self, *more):
        picked = sorted(set(self.stamps))
        picked = picked[:3] + picked[3:-3:7] + picked[-3:]
        for stamp in picked:
            for ms in (stamp - 1, stamp, stamp + 1):
                found = self.tail("--from", self.at(ms), *more)
                self.assertEqual(self.lsns(found), self.lsns(self.expected_from(ms)), f"--from {ms} {more}")
        for stamp in (self.stamps[0], self.stamps[len(self.stamps) // 2], self.stamps[-1]):
            for ms in (stamp - 1, stamp, stamp + 1):
                found = self.tail("--to", self.at(ms), *more)
                self.assertEqual(self.lsns(found), self.lsns(self.expected_to(ms)), f"--to {ms} {more}")


@long_tier
class TailByTimeOnDisk(TimedLog):
    """Needs a new cluster, because an idle member archives and deletes its sealed segments."""

    def test_finds_times_on_disk(self):
        self.assertGreater(len(list((self.cluster.dir / "n1/data/wal").glob("*.wal"))), 2)
        self.cluster.run("stop")
        self.cluster.run("start")
        self.check_all()
        for name in self.cluster.names:
            self.check_all("--stale", "--member", name)


class TailByTime(TimedLog):
    def test_timestamps_are_monotonic_and_shared_within_batch(self):
        self.assertEqual(self.stamps, sorted(self.stamps))
        self.assertEqual(self.stamps[0], self.stamps[1])
        self.assertGreater(len(set(self.stamps)), ROUNDS)

    @long_tier
    def test_finds_times_in_memory(self):
        self.check_all()
        self.check_all("--stale", "--member", "n2")

    def test_time_ranges_are_inclusive_and_clamped_to_log(self):
        low, high = self.stamps[7], self.stamps[-9]
        expected = [record["lsn"] for record in self.records if low <= record["timestamp_ms"] <= high]
        self.assertEqual(self.lsns(self.tail("--from", self.at(low), "--to", self.at(high))), expected)
        self.assertEqual(self.lsns(self.tail("--from", "@0")), self.lsns(self.records))
        self.assertEqual(self.lsns(self.tail("--from", "-7d")), self.lsns(self.records))
        self.assertEqual(self.tail("--from", "@2096-01-01T00:00Z"), [])
        self.assertEqual(self.tail("--to", "-7d"), [])
        self.assertEqual(self.tail("--from", "@2096-01-01T00:00Z", "--count", "3"), [])

    def test_all_time_formats_are_equivalent(self):
        stamp = self.stamps[len(self.stamps) // 2] // 1000
        expected = self.lsns(self.expected_from(stamp * 1000))
        at = datetime.datetime.fromtimestamp(stamp, datetime.timezone.utc)
        east = at.astimezone(datetime.timezone(datetime.timedelta(hours=5, minutes=30)))
        for form in (stamp, at.strftime("%Y-%m-%dT%H:%M:%SZ"), at.strftime("%Y-%m-%d %H:%M:%S.000Z"), east.isoformat()):
            self.assertEqual(self.lsns(self.tail("--from", f"@{form}")), expected, form)
        local = subprocess.run(["raftctl", "tail", "-o", "jsonl", "--from", at.strftime("@%Y-%m-%dT%H:%M:%S")],
                               cwd=self.cluster.dir, env={**ENVIRONMENT, "TZ": "UTC0"}, capture_output=True,
                               check=True).stdout
        self.assertEqual([json.loads(line)["lsn"] for line in local.splitlines()], expected)

    def test_invalid_times_are_rejected(self):
        for form, reason in (("@2026-02-30", "invalid date"), ("@173210000000", "in the future"), ("-2", "-2h"),
                             ("@yesterday", "invalid time"), ("2026-11-20", "not a valid location")):
            done = self.cluster.run("tail", "--from", form, check=2)
            self.assertIn(reason, done.stderr)
            self.assertIn("hint:", done.stderr)
        self.cluster.run("tail", "--from", "-1h", "--to", "-2h", check=2)

    @long_tier
    def test_follow_ends_when_a_quiet_log_has_passed_the_time(self):
        with Cluster(1, gateways=0) as one:
            one.run("append", "--topic", "order/1", "a")
            one.run("append", "--topic", "other", "b")
            stamp = json.loads(one.run("tail", "-n", 1, "-o", "jsonl").stdout)["timestamp_ms"]
            for flags, expected in (((), "a\nb\n"), (("--topic", "order/1"), "a\n"), (("--topic", "order/*"), "a\n"),
                                    (("--from", "end"), ""), (("--from", 9), ""), (("--topic", "missing"), ""),
                                    (("--cursor", "c", "--exec", "cat"), "ab")):
                self.assertEqual(one.run("tail", "-f", "--to", self.at(stamp), *flags).stdout, expected, flags)

            # A later bound ends the command too, and includes what is appended before it.
            bound = int(time.time() * 1000) + 3000
            with ThreadPoolExecutor() as pool:
                shown = pool.submit(one.run, "tail", "-f", "--topic", "order/*", "--to", self.at(bound))
                one.run("append", "--topic", "order/2", "c")
                one.run("append", "--topic", "other", "d")
                expected = one.run("tail", "--topic", "order/*", "--to", self.at(bound)).stdout
                self.assertEqual(shown.result().stdout, expected)

    @long_tier
    def test_gateways_and_consumers_end_when_a_quiet_log_has_passed_the_time(self):
        with Cluster(1) as one, raftd.Log(one.url()) as log, ThreadPoolExecutor() as pool:
            log.append("a", topic="order/1")
            stamp = log.get(log.append("b", topic="other").last_lsn).timestamp_ms
            for topic, start, expected in ((None, 1, [b"a", b"b"]), ("order/1", 1, [b"a"]), ("order/*", 1, [b"a"]),
                                           (None, "end", []), ("order/1", "end", []), ("none/*", 1, []),
                                           (None, 9, []), ("missing", 1, [])):
                records = log.tail(start, follow=True, to=self.at(stamp), topic=topic or ..., timeout=TIMEOUT)
                self.assertEqual([record.data for record in records], expected, (topic, start))

            # A later bound ends them too, and includes what is appended before it.
            bound = self.at(int(time.time() * 1000) + 3000)
            consumed = pool.submit(one.run, "tail", "-f", "--to", bound, "--cursor", "c", "--exec", "cat")
            followed = pool.submit(list, log.tail(follow=True, to=bound, timeout=TIMEOUT))
            log.append("c")
            self.assertEqual(followed.result(), list(log.tail(to=bound)))
            self.assertEqual(consumed.result().stdout.encode(), b"".join(record.data for record in followed.result()))

    def test_follow_from_future_time_skips_earlier_records(self):
        with Cluster(1) as one:
            one.run("append", "before")
            stamp = json.loads(one.run("tail", "-o", "jsonl").stdout)["timestamp_ms"]
            process = subprocess.Popen(["raftctl", "tail", "-f", "--from", self.at(stamp + 1), "--count", "1"],
                                       cwd=one.dir, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True)
            self.addCleanup(process.stdout.close)
            lsn = 0
            while process.poll() is None and lsn < 200:
                lsn = int(one.run("append", f"after {lsn}").stdout)
            shown, _ = process.communicate(timeout=30)
            self.assertRegex(shown, r"^after \d+\n$")


if __name__ == "__main__":
    main()
