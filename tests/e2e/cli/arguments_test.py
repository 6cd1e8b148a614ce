"""Tests arguments that are symbolic links or ambiguous times, and the hints for common mistakes."""

import unittest
import unittest.mock

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, Cluster, main
from tests.harness.tiers import fast_tier


class Arguments(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1, gateways=0))
        cls.cluster.run("append", "a")
        cls.backup = cls.cluster.work / "backup.tar"
        cls.cluster.run("snapshot", "save", cls.backup)

    def link(self, name, target):
        (self.cluster.work / name).symlink_to(target)
        return self.cluster.work / name

    def test_symbolic_links_are_followed(self):
        latest = self.link("latest.tar", self.link("daily.tar", "backup.tar"))
        self.assertIn(f"{latest}  good", self.cluster.run("snapshot", "verify", latest).stdout)
        self.cluster.run("snapshot", "inspect", latest)
        self.cluster.run("snapshot", "verify", self.link("archive", next(self.cluster.dir.rglob("*.zst"))))
        self.cluster.run("debug", "wal", self.link("segment", min(self.cluster.dir.glob("n1/data/wal/*"))))
        self.cluster.run("--cluster", self.link("demo.toml", "demo/cluster.toml"), "logs", "n1")
        (self.cluster.work / "empty").mkdir()
        self.cluster.run("snapshot", "restore", latest, self.link("new", "empty"), "--base-port", BASE_PORT + 10)
        self.assertTrue((self.cluster.work / "empty/cluster.toml").exists())
        self.assertIn("hint: ls -l", self.cluster.run("snapshot", "verify", self.link("broken", "x"), check=6).stderr)

    def test_a_repeated_local_time_is_refused(self):
        self.enterContext(unittest.mock.patch.dict(ENVIRONMENT, TZ="CET-1CEST,M3.5.0,M10.5.0/3"))
        restore = ["snapshot", "restore", self.backup, self.cluster.work / "old", "--dry-run", "--to"]
        for command in (restore, ["tail", "--to"], ["trim", "--before"], ["cursor", "set", "c"], ["get"]):
            self.assertRegex(self.cluster.run(*command, "@2037-10-25T02:30", check=2).stderr,
                             r"twice.*\nhint: .*@2037-10-25T02:30\+02:00 .*@2037-10-25T02:30\+01:00 ")
        for time in ("02:30+02:00", "02:30+01:00", "01:59:59", "03:00"):
            self.assertEqual(self.cluster.run("tail", "--to", f"@2037-10-25T{time}").stdout, "a\n")

    def test_an_unusable_output_path_is_reported_with_its_cause(self):
        for path, cause in (("x" * 300, "File name too long"), (self.backup / "x", "Not a directory")):
            self.assertIn(cause, self.cluster.run("snapshot", "save", path, check=False).stderr)

    @fast_tier
    def test_common_mistakes_have_hints(self):
        (self.cluster.dir / "short.tar").write_bytes(self.backup.read_bytes()[:2000])
        (self.cluster.dir / "bad.toml").write_text("[[")
        for command in ("snapshot verify short.tar", "snapshot restore short.tar ../x", "snapshot verify missing",
                        "snapshot restore missing ../x", "member apply bad.toml", "member apply missing",
                        "config check bad.toml", "config check missing", "append --file missing", "tail -n x",
                        "checkpoint put --name app missing --upto 1", "tail --from -1h --to -2h", "trim --before 99",
                        "debug wal bad.toml"):
            with self.subTest(command):
                done = self.cluster.run(*command.split(), check=False)
                self.assertNotEqual(done.returncode, 0)
                self.assertRegex(done.stderr, r"(?m)^hint: \S")


if __name__ == "__main__":
    main()
