"""Tests /metrics with Prometheus's tools, and that the alerts and the Grafana dashboard refer only to existing metrics.
An alert on a missing metric would never fire. alerts_test.py tests when the alerts fire."""

import json
import re
import shutil
import subprocess
import tempfile
import unittest
import urllib.request

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, raftctl
from tests.harness.prometheus import ALERTS, METRIC, RECORDS, RULES_FILE, dashboard_expressions, promtool
from tests.harness.tiers import long_tier


class Metrics(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cluster = cls.enterClassContext(Cluster(1, flags=["--kafka"]))
        with urllib.request.urlopen(cluster.url() + "/metrics", timeout=TIMEOUT) as response:
            cls.type, cls.text = response.headers["Content-Type"], response.read().decode()

    def test_alerts_and_dashboard_use_existing_metrics(self):
        exported = set(re.findall(r"^# TYPE (\S+)", self.text, re.MULTILINE))
        exported |= set(re.findall(r"^(raftd_\w+_bucket)\{", self.text, re.MULTILINE))
        for file, expressions in (("alerts.yml", [*RECORDS, *(alert.expression for alert in ALERTS.values())]),
                                  ("grafana.json", dashboard_expressions())):
            named = {name for item in expressions for name in METRIC.findall(item)}
            self.assertGreater(len(named), 5, file)
            self.assertEqual(named - exported, set(), file)

    @unittest.skipUnless(shutil.which("promtool"), "NOT TESTED: metrics and alerts with promtool (package prometheus)")
    def test_promtool_accepts_metrics_and_rules(self):
        self.assertTrue(self.type.startswith("text/plain; version=0.0.4"), self.type)
        self.assertEqual(promtool("check", "metrics", stdin=self.text), (0, ""))
        code, output = promtool("check", "rules", str(RULES_FILE))
        self.assertEqual(code, 0, output)
        with tempfile.NamedTemporaryFile("w", suffix=".yml") as rules:
            json.dump({"groups": [{"name": "dashboard", "rules": [
                {"record": f"panel:{i}", "expr": item} for i, item in enumerate(dashboard_expressions())]}]}, rules)
            rules.flush()
            code, output = promtool("check", "rules", rules.name)
            self.assertEqual(code, 0, output)

    def test_only_stored_backup_is_reported(self):
        def backup_time():
            return float(re.search(r"^raftd_backup_timestamp_seconds\S+ (.*)", cluster.run("debug", "metrics").stdout,
                                   re.M)[1])

        cluster = self.cluster
        cluster.run("append", "a")
        with open("/dev/full", "wb") as full:
            self.assertNotEqual(subprocess.run(["raftctl", "snapshot", "save", "-"], cwd=cluster.dir, env=ENVIRONMENT,
                                               stdout=full, stderr=subprocess.DEVNULL, check=False).returncode, 0)
        self.assertEqual(backup_time(), 0)
        cluster.run("snapshot", "save", "--into", cluster.work / "backup")
        self.assertGreater(backup_time(), 0)


@long_tier
class Recovery(unittest.TestCase):
    def test_both_clusters_report_the_replacement(self):
        def wrong_members():
            return re.findall(r'^raftd_wrong_cluster.*member="(\w+)"} 1', cluster.run("debug", "metrics").stdout, re.M)

        cluster = self.enterContext(Cluster(3, gateways=0))
        old_id = cluster.status()["cluster_id"]
        cluster.run("stop")
        cluster.run("tls", "init")
        cluster.run("recover", "--force-new-cluster", "n1", "--yes")
        self.assertEqual(wrong_members(), [])

        recovered = cluster.work / "demo-recovered"
        raftctl("tls", "init", cwd=recovered)
        raftctl("start", cwd=recovered)
        self.assertIn(f'raftd_replaced_cluster_info{{cluster="demo",cluster_id="{old_id}"}} 1',
                      raftctl("debug", "metrics", cwd=recovered).stdout)
        shutil.rmtree(cluster.dir / "n1")  # Only the certificate at n1's address is left as evidence.
        self.assertEqual(wrong_members(), ["n1"])

        raftctl("stop", cwd=recovered)
        (cluster.dir / "n2" / "data" / "replaced").touch()
        self.assertEqual(wrong_members(), ["n2"])


if __name__ == "__main__":
    main()
