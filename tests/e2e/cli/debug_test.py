"""Tests `raftctl debug metrics` and `debug bundle`.

Dashboards depend on the metric names. Bundles are sent to third parties, so they must not contain records or keys."""

import json
import re
import tarfile
import unittest

from tests.harness.cluster import ROOT, Cluster, main, until
from tests.harness.tiers import fast_tier

PAGE = ROOT / "docs/reference/operations.md"
SAMPLE = re.compile(r'(raftd_\w+)\{cluster="demo"(?:,member="(n\d)")?(?:,(\w+)="([^"]*)")?\} (\d+(?:\.\d+)?)')


def scrape(cluster, *arguments):
    """Parses the metrics strictly. Returns ({name: (type, help)}, {(name, member, extra label): value})."""
    families, samples, name = {}, {}, None
    for line in cluster.run("debug", "metrics", *arguments).stdout.splitlines():
        if line.startswith("# HELP "):
            _, _, name, text = line.split(" ", 3)
            assert name not in families, f"duplicate metric {name}"
            families[name] = (None, text)
        elif line.startswith("# TYPE "):
            assert line.split()[2] == name, line
            families[name] = (line.split()[3], families[name][1])
        else:
            sample = SAMPLE.fullmatch(line)
            suffixes = ("_bucket", "_sum", "_count") if families[name][0] == "histogram" else ("",)
            assert sample and sample[1] in [name + suffix for suffix in suffixes], f"not a sample of {name}: {line}"
            assert (sample[1], sample[2], sample[4]) not in samples, f"duplicate sample: {line}"
            samples[sample[1], sample[2], sample[4]] = float(sample[5])
    return families, samples


class Metrics(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(3).__enter__()
        cls.cluster.run("append", "a", "b")

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def test_every_metric_is_documented(self):
        families, _ = scrape(self.cluster)
        section = PAGE.read_text().split("## Metrics\n")[1]
        self.assertEqual(re.search(r"```text\n(.*?)```", section, re.S)[1].split(), list(families))
        for name, (kind, text) in families.items():
            self.assertIn(kind, ("gauge", "counter", "histogram"), name)
            self.assertTrue(text, name)

    def test_values_match_cluster_state(self):
        def all_have_both():
            samples = scrape(self.cluster)[1]
            return samples if all(samples["raftd_last_lsn", name, None] == 2 for name in self.cluster.names) else None
        samples = until(all_have_both, "two records on each member")
        version = self.cluster.run("version").stdout.split()[1]
        for name in self.cluster.names:
            self.assertEqual(samples["raftd_up", name, None], 1)
            self.assertGreaterEqual(samples["raftd_clients", name, None], 1)
            self.assertGreater(samples["raftd_disk_free_bytes", name, None], 0)
            self.assertEqual(samples["raftd_build_info", name, version], 1)
        for once in ("raftd_leader", "raftd_appends_total", "raftd_append_latency_seconds_count"):
            self.assertEqual(sum(samples[once, name, None] for name in self.cluster.names), 1, once)

    def test_counters_never_decrease(self):
        families, before = scrape(self.cluster)
        _, after = scrape(self.cluster)
        counters = [key for key in before if key[0] in families and families[key[0]][0] == "counter"]
        self.assertGreater(len(counters), 60)
        for key in counters:
            self.assertGreaterEqual(after[key], before[key], key)

    def test_member_argument_selects_one_member(self):
        _, samples = scrape(self.cluster, "n2")
        # The survivors must report a member whose machine has failed.
        self.assertEqual({name for name, member, _ in samples if member != "n2"},
                         {"raftd_up", "raftd_connected", "raftd_gateway_up", "raftd_cluster_info",
                          "raftd_accepts_appends", "raftd_voters", "raftd_failures_tolerated",
                          "raftd_client_written_bytes", "raftd_wrong_cluster"})
        self.assertIn(("raftd_term", "n2", None), samples)
        self.assertIn("did you mean", self.cluster.run("debug", "metrics", "m2", check=6).stderr)
        self.cluster.run("debug", "metrics", "-o", "json", check=2)


class MetricsOfStoppedMembers(unittest.TestCase):
    def test_stopped_member_is_reported_as_down(self):
        with Cluster(3) as cluster:
            cluster.run("stop", "n3")
            _, samples = scrape(cluster)
            self.assertEqual([samples["raftd_up", name, None] for name in cluster.names], [1, 1, 0])
            cluster.run("stop")
            _, samples = scrape(cluster)
            self.assertEqual([samples["raftd_up", name, None] for name in cluster.names], [0, 0, 0])


class Bundle(unittest.TestCase):
    SECRET = "my-own-record-7316"

    def bundle(self, cluster, name):
        """Creates a bundle and returns its contents as {file name: bytes}."""
        output = json.loads(cluster.run("debug", "bundle", name, "-o", "json").stdout)
        path = cluster.dir / name
        self.assertNotIn(self.SECRET.encode(), path.read_bytes())
        self.assertEqual(path.stat().st_mode & 0o777, 0o600)
        with tarfile.open(path) as tar:
            files = {item.name: tar.extractfile(item).read() for item in tar.getmembers()}
        self.assertEqual({item["name"]: item["bytes"] for item in output["files"]},
                         {name: len(data) for name, data in files.items()})
        return {name.removeprefix(path.stem + "/"): data for name, data in files.items()}

    @fast_tier
    def test_contains_diagnostics_but_no_records_or_keys(self):
        with Cluster(3) as cluster:
            cluster.run("append", "--producer", "job", self.SECRET, self.SECRET * 100)
            cluster.run("snapshot", "take")
            for location in (cluster.dir / "n1" / "tls", cluster.dir / "n1" / "data" / "tls"):
                location.mkdir()
                (location / "n1.pem").write_text(self.SECRET)
            (cluster.dir / "n1" / "n1.key").write_text(self.SECRET)
            (cluster.dir / "n1" / "blackbox-1700000000.bin").write_bytes(b"\0box")
            cluster.run("stop", "n3")
            cluster.wait_leader()  # n3 may have been the leader
            files = self.bundle(cluster, "one.tar")
            self.assertLessEqual({"versions.txt", "metrics.txt", "status.txt", "status.json", "why.txt", "events.txt",
                                  "config.txt", "doctor.txt", "cluster.toml", "n1.dump.txt",
                                  "n2.dump.txt", "n3.raftd.toml", "n3.raftd.log", "n3.files.txt",
                                  "n1.blackbox-1700000000.bin"}, set(files))
            self.assertNotIn("n3.dump.txt", files)
            self.assertEqual(files["cluster.toml"], (cluster.dir / "cluster.toml").read_bytes())
            self.assertEqual(json.loads(files["status.json"])["state"], "degraded")
            self.assertIn(b"hint: raftctl start n3", files["why.txt"] + files["status.txt"])
            self.assertIn(b"identity.toml  ", files["n1.files.txt"])
            self.assertNotIn(b"tls", files["n1.files.txt"])

    def test_works_on_stopped_cluster_and_never_overwrites(self):
        with Cluster(2) as cluster:
            cluster.run("append", self.SECRET)
            cluster.run("stop")
            files = self.bundle(cluster, "one.tar")
            self.assertIn(b"exit code 3", files["status.txt"])
            self.assertIn(b"stopped", files["n1.raftd.log"])
            before = (cluster.dir / "one.tar").read_bytes()
            self.assertIn("already exists", cluster.run("debug", "bundle", "one.tar", check=7).stderr)
            self.assertEqual((cluster.dir / "one.tar").read_bytes(), before)
            self.assertIn("raftd-bundle.tar: ", cluster.run("debug", "bundle").stdout)
            cluster.run("debug", "bundle", "no/such/directory.tar", check=1)
            self.assertTrue(cluster.run("debug", "bundle", "-").stdout.startswith("versions.txt\0"))
            self.assertFalse((cluster.dir / "-").exists())


if __name__ == "__main__":
    main()
