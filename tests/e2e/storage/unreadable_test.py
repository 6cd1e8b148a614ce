"""Makes one page of each kind of file unreadable, as a bad sector or a checksum error of btrfs does. The member must
repair the file, or exit with code 21 and a hint that works, and `raftctl fsck` must predict which."""

import json
import pathlib
import unittest
from collections.abc import Callable

from tests.harness.cluster import Cluster, main, until
from tests.harness.corruption import BadPage, archives, data_files, fill, small_log
from tests.harness.tiers import long_tier

BLOCK = 4096
Place = tuple[pathlib.Path, int]


class Unreadable(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster(3, start=False, gateways=0).__enter__()
        self.addCleanup(self.cluster.__exit__, None, None, None)
        self.directory = "n3"  # a replacement gets another one
        self.page = BadPage(self.cluster.work)
        self.addCleanup(self.page.heal)
        small_log(self.cluster, keep="64MiB")
        self.cluster.run("start", prefix=self.page.prefix)
        fill(self.cluster, parts=1, records=400)
        self.cluster.run("append", "-q", stdin=f"tail-{'z' * 3000}\n" * 400)
        self.cluster.run("wait", "healthy")

    def raftctl(self, *words: str, check: int | bool = True):
        return self.cluster.run(*words, check=check, prefix=self.page.prefix)

    def file(self, pattern: str) -> pathlib.Path:
        return max(data_files(self.cluster, self.directory, pattern), key=lambda path: path.stat().st_size)

    def part(self, segment: int, kind: str, field: str = "at", blocks: int = 0) -> Place:
        """Returns the place of the last `kind` in the segment that is `segment` files from the end of n3's log."""
        path = data_files(self.cluster, self.directory, "wal/*.wal")[segment]
        lines = map(json.loads, self.cluster.run("debug", "wal", path, "-o", "jsonl").stdout.splitlines())
        return path, [line for line in lines if line["kind"] == kind][-1][field] + blocks * BLOCK

    def record(self) -> Place:
        segments = data_files(self.cluster, self.directory, "wal/*.wal")
        path = next(path for path in segments if b"tail-" in path.read_bytes())
        return path, path.read_bytes().index(b"tail-")

    def damage(self, find: Callable[[], Place]) -> set[str]:
        """Stops n3, makes the page at find() unreadable, and returns the severities of the findings of fsck."""
        self.page.heal()
        self.cluster.run("wait", "caught-up", "n3")
        self.cluster.run("stop", "n3")
        self.page.put(*find())
        report = json.loads(self.raftctl("fsck", "n3", "-o", "json", check=False).stdout)["directories"][0]
        self.assertTrue(self.page.was_met())
        return {finding["severity"] for finding in report["findings"]}

    def check_healed(self) -> None:
        until(self.page.is_gone, "the bad page is overwritten or its file is removed")
        self.cluster.run("append", "goes on")
        until(lambda: "identical on 3 of 3" in self.raftctl("verify", "--deep", check=False).stdout, "equal members")

    def test_a_start_repairs_what_is_redundant(self) -> None:
        places = {"state table": lambda: (self.file("state/*.ldb"), 0),
                  "unused block": lambda: self.part(-2, "end", blocks=1),
                  "boots": lambda: (self.file("boots"), 0)}
        self.check_repaired_at_start(places)

    @long_tier
    def test_a_start_repairs_the_other_redundant_parts(self) -> None:
        places = {"state manifest": lambda: (self.file("state/MANIFEST-*"), 0),
                  "state log": lambda: (self.file("state/*.log"), 0),
                  "state CURRENT": lambda: (self.file("state/CURRENT"), 0),
                  "padding of boots": lambda: (self.file("boots"), 7 * BLOCK),
                  "seal": lambda: self.part(-3, "seal"),
                  "blank seal": lambda: self.part(-2, "segment", blocks=1),
                  "spare": lambda: self.part(-1, "unused", blocks=9)}
        self.check_repaired_at_start(places)

    def check_repaired_at_start(self, places: dict[str, Callable[[], Place]]) -> None:
        for name, find in places.items():
            with self.subTest(name):
                severities = self.damage(find)
                try:
                    self.raftctl("start", "n3")
                    self.check_healed()
                finally:
                    self.page.heal()
                    self.raftctl("start", "n3")
                self.assertEqual(severities, {"repairable"})

    @long_tier
    def test_fsck_repairs_what_is_redundant(self) -> None:
        places = {"state table": lambda: (self.file("state/*.ldb"), 0),
                  "unused block": lambda: self.part(-2, "end", blocks=5),
                  "boots": lambda: (self.file("boots"), 4 * BLOCK),
                  "footer": lambda: self.part(-3, "footer"),
                  "seal": lambda: self.part(-3, "seal"),
                  "spare": lambda: self.part(-1, "unused")}
        for name, find in places.items():
            self.assertEqual(self.damage(find), {"repairable"}, name)
            self.raftctl("fsck", "n3", "--repair")
            self.assertTrue(self.page.is_gone(), name)
            self.assertIn("result    good", self.raftctl("fsck", "n3").stdout)
            self.raftctl("start", "n3")
        self.check_healed()

    @long_tier
    def test_data_is_fetched_from_the_other_members(self) -> None:
        places = {"record": self.record,
                  "archive": lambda: (archives(self.cluster, self.directory)[0], 0),
                  "state file": lambda: (self.file("snapshot/state-*"), 0)}
        for name, find in places.items():
            self.assertEqual(self.damage(find), {"corrupt"}, name)
            self.raftctl("start", "n3")
            self.raftctl("verify", "--deep", check=False)
            self.check_healed()

    @long_tier
    def test_a_backup_starts_the_repair_without_a_scrub(self) -> None:
        for number, pattern in enumerate(["snapshot/*.zst", "snapshot/state-*"]):
            self.cluster.run("snapshot", "take")
            self.page.put(data_files(self.cluster, self.directory, pattern)[0], 0)
            self.cluster.run("snapshot", "save", f"{number}.tar", "--member", "n3", check=False)
            self.assertTrue(self.page.was_met())
            self.check_healed()

    @long_tier
    def test_a_member_that_cannot_know_its_data_exits_and_can_be_replaced(self) -> None:
        def manifest() -> Place:
            current = self.file("snapshot/CURRENT")
            return current.parent / current.read_text().split()[0], 0

        places = {"end of the log": lambda: self.part(-2, "end"),
                  "segment header": lambda: self.part(-2, "segment"),
                  "CURRENT": lambda: (self.file("snapshot/CURRENT"), 0),
                  "manifest": manifest,
                  "identity": lambda: (self.file("identity.toml"), 0)}
        for number, (name, find) in enumerate(places.items(), 2):
            self.assertIn("corrupt", self.damage(find), name)
            refusal = self.raftctl("start", "n3", check=1).stderr
            self.assertIn("exit code 21", refusal)
            self.assertIn("raftctl member replace n3 --local", refusal)
            self.raftctl("member", "replace", "n3", "--local", "--yes")
            self.directory = f"n3-{number}"
            self.cluster.run("wait", "healthy")
        self.assertEqual(len(self.cluster.records("n3")), 800)


@long_tier
class OnlyMember(unittest.TestCase):
    def test_an_unreadable_archive_raises_one_alarm(self) -> None:
        with Cluster(1, start=False, gateways=0) as cluster:
            page = BadPage(cluster.work)
            self.addCleanup(page.heal)
            cluster.run("start", prefix=page.prefix)
            fill(cluster, parts=1, records=10)
            page.put(archives(cluster, "n1")[0], 0)
            cluster.run("verify", "--deep", check=8)
            self.assertEqual(cluster.run("status").stdout.count("corrupt snapshot/"), 1)


if __name__ == "__main__":
    main()
