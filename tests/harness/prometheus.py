"""Reads the alerting rules and the Grafana dashboard, and runs the rules in promtool or in a real Prometheus."""

import collections
import json
import re
import subprocess
import urllib.parse
import urllib.request

from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT

RULES_FILE = ROOT / "deploy/chart/alerts.yml"
DASHBOARD = json.loads((ROOT / "docs/reference/grafana.json").read_text())
METRIC = re.compile(r"\braft(?:d|gate)_[a-z0-9_]+")

Alert = collections.namedtuple("Alert", "expression severity annotations")


def read_alerts():
    """Returns the rules by the names of their alerts."""
    alerts = {}
    for text in RULES_FILE.read_text().split("- alert: ")[1:]:
        fields = re.search(r"expr: (.*?)\n +(?:for: \w+\s+)?labels: \{severity: (\w+)\}\s+annotations:(.*)", text, re.S)
        alerts[text.split()[0]] = Alert(*fields.groups())
    return alerts


ALERTS = read_alerts()
# The expressions of the recording rules, which precede the alerts.
RECORDS = re.findall(r"expr: (.*?)\n(?= +(?:- |#)|\s*\Z|\n)", RULES_FILE.read_text().split("- alert: ")[0], re.S)


def dashboard_expressions():
    """Returns the queries of the dashboard's panels, with a value for Grafana's $__rate_interval."""
    found = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]
    return [item.replace("$__rate_interval", "1m") for item in found]


def promtool(*arguments, stdin=""):
    # Evaluating a day of samples takes seconds of CPU time, and much longer next to other tests.
    done = subprocess.run(["promtool", *arguments], input=stdin, text=True, capture_output=True, timeout=10 * TIMEOUT,
                          check=False)
    return done.returncode, done.stdout + done.stderr


class Prometheus:
    """A context manager that runs Prometheus in the directory `work`. `jobs` maps a job's name to its static_configs.

    Each rule's `for` is shortened to a second."""

    ADDRESS = f"127.0.0.1:{BASE_PORT + 290}"

    def __init__(self, work, jobs):
        self.work, self.jobs = work, jobs

    def __enter__(self):
        (self.work / "rules.yml").write_text(re.sub(r"for: \w+", "for: 1s", RULES_FILE.read_text()))
        (self.work / "prometheus.yml").write_text(json.dumps({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"}, "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": name, "static_configs": targets} for name, targets in self.jobs.items()]}))
        self.process = subprocess.Popen(["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
                                         f"--web.listen-address={self.ADDRESS}", "--log.level=error"], cwd=self.work)
        return self

    def __exit__(self, kind, error, trace):
        self.process.kill()
        self.process.wait()

    def query(self, expression):
        """Returns the labels of each resulting series, or None while Prometheus is starting."""
        url = f"http://{self.ADDRESS}/api/v1/query?" + urllib.parse.urlencode({"query": expression})
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
                return [sample["metric"] for sample in json.load(response)["data"]["result"]]
        except OSError:
            return None
