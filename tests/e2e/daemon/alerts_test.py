"""Tests the alerting rules on synthetic samples, and checks the form of the rules, the dashboard and the runbook.
A healthy installation must never hide a sick one, and an incident must page once. incidents_test.py uses real members.
"""

import json
import re
import shutil
import tempfile
import unittest

from tests.harness.cluster import ROOT, main
from tests.harness.prometheus import ALERTS, DASHBOARD, METRIC, RECORDS, RULES_FILE, dashboard_expressions, promtool
from tests.harness.tiers import long_tier

GIB = 1 << 30
PAGES = {"RaftdNoMetrics", "RaftdNobodyAnswers", "RaftdQuorumLost", "RaftdNoLeader", "RaftdAppendsRefused",
         "RaftdDiskFullSoon", "RaftdDiverged", "RaftdIdentityChanged", "RaftdOldMember", "RaftdBackupNotRestorable",
         "RaftdKafkaUnavailable", "RaftdConsumerTrimmed"}


class Form(unittest.TestCase):
    def test_rules_keep_installations_apart(self):
        rules = {name: alert.expression for name, alert in ALERTS.items()} | {text: text for text in RECORDS}
        for name, text in rules.items():
            with self.subTest(name):
                expression = " ".join(text.split())
                self.assertNotRegex(expression, r"\b(sum|min|max|avg|group|count|topk|bottomk|quantile) ?\(")
                self.assertNotRegex(expression, r"\b(without|ignoring|scalar|vector)\b")
                # Only a job that has never been scraped has no cluster. An instance belongs to one cluster.
                rest = "" if name == "RaftdNeverScraped" else r", (cluster|instance)\b"
                for labels in re.findall(r"\b(?:by|on) ?\((.*?)\)", expression):
                    self.assertRegex(labels, "^namespace, job" + rest)

    def test_alerts_read_only_the_current_cluster(self):
        # These alerts are about the targets themselves.
        exceptions = {"RaftdNoMetrics", "RaftdNeverScraped", "RaftdOldMember"}
        recorded = re.findall(r"- record: (\S+)", RULES_FILE.read_text())
        self.assertEqual(len(recorded), len(RECORDS))
        for name in ALERTS.keys() - exceptions:
            for metric in re.findall(r"(?:\w+:)?" + METRIC.pattern, ALERTS[name].expression):
                self.assertRegex(metric, "^current:", name)
                self.assertIn(metric, recorded, name)

    def test_dashboard_keeps_installations_apart(self):
        job = 'job="$job",namespace="$namespace"'
        installation = f'{{{job},cluster="$cluster"}}'
        for expression in dashboard_expressions():
            with self.subTest(expression):
                self.assertRegex(expression, METRIC)
                for metric in METRIC.finditer(expression):
                    rest = expression[metric.end():]
                    if metric[0].startswith("raftgate_"):  # A gateway's own metrics have no label `cluster`.
                        self.assertTrue(rest.startswith(f"{{{job}}}"))
                        self.assertIn(f"and on (namespace, job, instance) raftd_up{installation}", rest)
                    else:
                        self.assertTrue(rest.startswith(installation))
        queries = {item["name"]: item["query"]["query"] for item in DASHBOARD["templating"]["list"][1:]}
        self.assertEqual(queries, {"job": "label_values(raftd_up, job)",
                                   "namespace": 'label_values(raftd_up{job="$job"}, namespace)',
                                   "cluster": f"label_values(raftd_up{{{job}}}, cluster)"})

    def test_severities(self):
        self.assertEqual({name: alert.severity for name, alert in ALERTS.items()},
                         dict.fromkeys(ALERTS, "warning") | dict.fromkeys(PAGES, "critical"))

    def test_each_alert_links_to_the_entry_that_explains_it(self):
        runbook = (ROOT / "docs/guides/runbook.md").read_text()
        entries = {heading.lower().replace("'", "").replace(" ", "-"): text
                   for heading, text in re.findall(r"^## (.*?)\n(.*?)(?=^## |\Z)", runbook, re.M | re.S)}
        for name, alert in ALERTS.items():
            with self.subTest(name):
                anchor = re.search(r"runbook_url: runbook\.md#(\S+)", alert.annotations)[1]
                self.assertIn(f"`{name}`", entries[anchor])

    def test_documents_name_only_existing_alerts(self):
        for page in (*ROOT.glob("docs/guides/*.md"), *ROOT.glob("docs/reference/*.md")):
            self.assertLessEqual(set(re.findall(r"`(Raftd[A-Z]\w+)`", page.read_text())), set(ALERTS), page)

    def test_advice_works_on_every_platform(self):
        for name, alert in ALERTS.items():
            self.assertNotRegex(alert.annotations, r"systemctl|journalctl|cron|kubectl|raftctl (start|logs)", name)


# Samples are written as {series: values}, in the notation of promtool. FOREVER samples outlast every test.
FOREVER = 400
HEALTHY = {
    "up": 1, 'raftd_up{member="n1"}': 1, 'raftd_connected{member="n1"}': 1, 'raftd_gateway_up{member="n1"}': 1,
    'raftd_cluster_info{cluster_id="a"}': 1, "raftd_accepts_appends": 1, "raftd_failures_tolerated": 1,
    "raftd_voters": 3, "raftd_disk_size_bytes": 10 * GIB, "raftd_disk_available_bytes": 5 * GIB,
    "raftd_disk_full_seconds": 10**7, "raftd_kafka_coordinator_up": 1, "raftgate_lease_missing": 0,
    "raftd_commit_lsn": 5, "raftd_backup_timestamp_seconds": f"0+3600x{FOREVER}", "raftd_backup_lsn": 5,
    "raftd_backup_failing": 0, "raftd_backup_lag_seconds": 3, "raftd_lag_seconds": 0, "raftd_starts_total": 1,
    "raftd_sync_p99_seconds": 0.01, 'raftd_cursor_lag_seconds{cursor="c"}': 0,
    'raftd_cursor_lag_records{cursor="c"}': 0, 'raftd_cursor_trimmed{cursor="c"}': 0}
ENDS = "1 1 stale"
SILENT = dict.fromkeys(HEALTHY, None) | {"up": 0}
NO_LEADER = {'raftd_connected{member="n1"}': 0, 'raftd_gateway_up{member="n1"}': 0, "raftd_accepts_appends": 0,
             "raftd_failures_tolerated": None, "raftd_kafka_coordinator_up": 0, "raftgate_lease_missing": 1,
             "raftd_backup_lsn": None, "raftd_backup_failing": 1}


def alarm(name):
    return {f'raftd_alarm{{name="{name}",member="{member}"}}': 1 for member in ("n1", "n2")}


def on_machine(instance, samples):
    """Returns `samples` as the reports of another target."""
    return {f'{series}{{instance="{instance}"}}': values for series, values in samples.items()}


def between(first, last, samples):
    """Limits the constant series in `samples` to the steps from `first` to `last`."""
    return {series: "_ " * first + f"{value}+0x{last - first} stale" if isinstance(value, (int, float)) else value
            for series, value in samples.items()}


STALE = {'node_textfile_mtime_seconds{file="/var/lib/x/raftd.prom"}': 0}
# The cluster `a` is a recovery from n1, and has replaced the cluster `old`, in which n2 is left.
RECOVERED = {'raftd_replaced_cluster_info{cluster_id="old"}': 1}
OLD = HEALTHY | {'raftd_cluster_info{cluster_id="a"}': None, 'raftd_cluster_info{cluster_id="old"}': 1,
                 'raftd_up{member="n1"}': 0, 'raftd_connected{member="n1"}': 0, 'raftd_gateway_up{member="n1"}': 0,
                 'raftd_up{member="n2"}': 1, 'raftd_connected{member="n2"}': 1}
FINDS_NEW_CLUSTER = {'raftd_wrong_cluster{member="n1"}': 1}
STOPPED_OLD = {"up": 1, 'raftd_up{member="n1"}': 0, 'raftd_up{member="n2"}': 0, 'raftd_connected{member="n1"}': 0,
               'raftd_connected{member="n2"}': 0, "raftd_accepts_appends": 0, "raftgate_lease_missing": 1}
# The machine m1 reports until the second step, and Prometheus cannot scrape it afterward.
VANISHES = SILENT | between(0, 1, {series: value for series, value in HEALTHY.items()
                                   if series != "up" and not isinstance(value, str)})

# Each incident lists how it differs from HEALTHY, and the only alert that must fire.
INCIDENTS = [
    ("RaftdNoMetrics", SILENT | {'raftd_up{member="n1"}': ENDS, 'raftd_connected{member="n1"}': ENDS}),
    ("RaftdNeverScraped", SILENT),
    ("RaftdNobodyAnswers", NO_LEADER | {'raftd_up{member="n1"}': 0}),
    ("RaftdNoLeader", NO_LEADER),
    ("RaftdQuorumLost", NO_LEADER | alarm("quorum_lost")),
    ("RaftdAppendsRefused", {"raftd_accepts_appends": 0, "raftd_disk_available_bytes": 0, "raftd_disk_full_seconds": 0,
                             "raftd_failures_tolerated": 0, "raftd_kafka_coordinator_up": 0}),
    ("RaftdDiskFullSoon", {"raftd_disk_full_seconds": 5 * 3600}),
    ("RaftdDiskFullSoon", {"raftd_disk_full_seconds": None, "raftd_disk_available_bytes": GIB // 4}),
    ("RaftdDiskFilling", {"raftd_disk_full_seconds": 6 * 86400}),
    ("RaftdDiverged", alarm("state_mismatch")),
    ("RaftdDiverged", alarm("chain_mismatch")),
    ("RaftdIdentityChanged", {'raftd_cluster_info{cluster_id="b",instance="twin"}': 1}),
    ("RaftdOldMember", alarm("old_member")),
    ("RaftdBackupNotRestorable", {"raftd_backup_lsn": None, "raftd_backup_failing": 1}),
    ("RaftdKafkaUnavailable", {"raftd_kafka_coordinator_up": 0}),
    ("RaftdConsumerTrimmed", {f'raftd_cursor_trimmed{{cursor="{name}"}}': 1 for name in "abc"}),
    ("RaftdMemberMissing", {'raftd_up{member="n2"}': 0, 'raftd_connected{member="n2"}': 0}),
    ("RaftdNoFailureTolerated", {"raftd_failures_tolerated": 0}),
    ("RaftdRestarts", {"raftd_starts_total": f"1+1x{FOREVER}"}),
    ("RaftdGatewayDown", {'raftd_gateway_up{member="n1"}': 0}),
    ("RaftdGatewayDown", {"raftgate_lease_missing": 1}),
    ("RaftdAlarm", alarm("disk_full")),
    ("RaftdAlarm", {'raftd_alarm{name="limit_near",limit="cursors"}': 1}),
    ("RaftdAlarm", alarm("disk_failed") | {'raftd_disk_available_bytes{member="n1"}': 0,
                                           'raftd_disk_size_bytes{member="n1"}': 10 * GIB}),
    ("RaftdAlarm", alarm("backup_gap")),
    ("RaftdNoBackup", {"raftd_backup_timestamp_seconds": -27 * 3600}),
    ("RaftdBackupFailing", {"raftd_backup_failing": 1}),
    ("RaftdBackupFailing", {"raftd_backup_lag_seconds": 90}),
    ("RaftdMemberBehind", {"raftd_lag_seconds": 20}),
    ("RaftdSlowDisk", {"raftd_sync_p99_seconds": 0.2}),
    ("RaftdConsumerLag", {'raftd_cursor_lag_seconds{cursor="c"}': 400}),
    ("RaftdConsumerLag", {'raftd_cursor_lag_records{cursor="c"}': 2000000}),
    ("RaftdMetricsStale", on_machine("m2", HEALTHY | STALE)),
    ("RaftdUnitFailed", {'node_systemd_unit_state{name="raftd@a-n1.service",state="failed"}': 1})]


def format_labels(labels):
    return "{" + ",".join(f'{key}="{value}"' for key, value in labels.items() if value) + "}"


def installation(changes, **target):
    """Returns the input series of an installation. A number is a constant series, and None omits a series."""
    inputs = []
    for series, values in (HEALTHY | changes).items():
        if values is None:
            continue
        metric = series.partition("{")[0]
        labels = {"cluster": "demo"} if metric.startswith("raftd_") else {}
        labels |= {"instance": "m1", **target, **dict(re.findall(r'(\w+)="(.*?)"', series))}
        inputs.append({"series": metric + format_labels(labels),
                       "values": values if isinstance(values, str) else f"{values}+0x{FOREVER}"})
    return inputs


@unittest.skipUnless(shutil.which("promtool"), "NOT TESTED: alerts with promtool (package prometheus)")
class Rules(unittest.TestCase):
    def evaluate(self, inputs, checks, interval):
        with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
            json.dump({"rule_files": [str(RULES_FILE)], "evaluation_interval": interval,
                       "tests": [{"interval": interval, "input_series": inputs, "promql_expr_test": checks}]}, file)
            file.flush()
            code, output = promtool("test", "rules", file.name)
        self.assertEqual(code, 0, output)

    def check(self, changes, expected, interval="5m", namespace="shop"):
        """Evaluates an installation next to healthy ones of the same name in another namespace and in another job.

        `expected` maps a time to the alerts that must be firing, each of them once and only for that installation."""
        sick = {"namespace": namespace, "job": "raftd"}
        inputs = [*installation(changes, **sick), *installation({}, namespace="other", job="raftd"),
                  *installation({}, namespace=namespace, job="other-raftd")]
        checks = [{"expr": 'count by (alertname, namespace, job) (ALERTS{alertstate="firing"})', "eval_time": at,
                   "exp_samples": [{"labels": format_labels({"alertname": name, **sick}), "value": 1}
                                   for name in names]}
                  for at, names in expected.items()]
        self.evaluate(inputs, checks, interval)

    def test_each_incident_raises_one_alert(self):
        self.assertEqual({name for name, _ in INCIDENTS}, set(ALERTS))
        for name, changes in INCIDENTS:
            for namespace in ("shop", None):
                with self.subTest(name, namespace=namespace):
                    self.check(changes, {"70m": [name]}, namespace=namespace)

    @long_tier
    def test_old_cluster_hides_no_incident(self):
        for name, changes in INCIDENTS:
            # A cluster in which no member responds cannot say what it has replaced.
            if name in ("RaftdNoMetrics", "RaftdNeverScraped", "RaftdNobodyAnswers"):
                continue
            with self.subTest(name):
                self.check(RECOVERED | changes | on_machine("old", OLD), {"70m": {name, "RaftdOldMember"}})

    @long_tier
    def test_old_cluster_causes_no_other_alert(self):
        for name, changes in INCIDENTS:
            if name not in ("RaftdNoMetrics", "RaftdNeverScraped", "RaftdMetricsStale", "RaftdUnitFailed",
                            "RaftdIdentityChanged"):
                with self.subTest(name):
                    self.check(RECOVERED | on_machine("old", OLD | changes), {"70m": ["RaftdOldMember"]})
        self.check(RECOVERED | on_machine("old", STOPPED_OLD), {"70m": []})

    @long_tier
    def test_old_machine_does_not_replace_missing_metrics(self):
        # Prometheus has never seen the new cluster. The old machine returns after 10 minutes.
        returns = {"stopped": STOPPED_OLD | FINDS_NEW_CLUSTER, "running": OLD | FINDS_NEW_CLUSTER}
        for state, old in returns.items():
            with self.subTest(state):
                old = between(10, FOREVER, old | {"raftd_backup_timestamp_seconds": None})
                self.check(VANISHES | on_machine("old", old),
                           {f"{minute}m": ["RaftdNoMetrics"] for minute in range(5, 30)}, "1m")
        self.check(VANISHES | on_machine("old", between(2, FOREVER, HEALTHY | STALE)),
                   {"70m": ["RaftdNoMetrics", "RaftdMetricsStale"]})

    @long_tier
    def test_old_cluster_pages_for_a_day_after_the_new_one_has_vanished(self):
        # An undone recovery looks the same, so the page must end. The old cluster has all its members again.
        old = OLD | dict.fromkeys(('raftd_up{member="n1"}', 'raftd_connected{member="n1"}',
                                   'raftd_gateway_up{member="n1"}'), 1)
        new = VANISHES | between(0, 1, RECOVERED) | {'raftd_cluster_info{cluster_id="a"}': None}
        self.check(new | on_machine("old", between(6, FOREVER, old)),
                   {"25m": ["RaftdNoMetrics"], "30m": ["RaftdOldMember"], "23h": ["RaftdOldMember"], "25h": []})

    @long_tier
    def test_backups_of_the_old_cluster_do_not_count(self):
        # The old cluster took a backup before Prometheus could scrape the new one.
        old = between(0, 2, {'raftd_cluster_info{cluster_id="old"}': 1, "raftd_backup_timestamp_seconds": 20 * 3600})
        self.check({"raftd_backup_timestamp_seconds": -27 * 3600} | between(3, FOREVER, RECOVERED)
                   | on_machine("old", old), {"2h": ["RaftdIdentityChanged", "RaftdNoBackup"]})

    @long_tier
    def test_outage_of_a_cluster_that_was_never_recovered_ends(self):
        self.check(VANISHES | on_machine("m2", between(10, FOREVER, HEALTHY)),
                   {"9m": ["RaftdNoMetrics"], "10m": []}, "1m")

    @long_tier
    def test_one_wrong_address_hides_no_metrics(self):
        self.check({'raftd_wrong_cluster{member="n2"}': 1, "raftd_disk_full_seconds": 3600},
                   {"70m": ["RaftdDiskFullSoon"]})

    @long_tier
    def test_outage_pages_once_from_its_start(self):
        for name, changes in INCIDENTS:
            if changes.get("raftd_accepts_appends") == 0:
                with self.subTest(name):
                    self.check(changes, {"0s": []} | {f"{seconds}s": [name] for seconds in range(30, 400, 15)}, "15s")

    @long_tier
    def test_leader_that_comes_and_goes_pages(self):
        self.check({"raftd_accepts_appends": 0, 'raftd_connected{member="n1"}': "0 1 " * 20},
                   {"60s": ["RaftdAppendsRefused"], "75s": ["RaftdAppendsRefused"]}, "15s")

    @long_tier
    def test_lost_records_page_once_across_an_election(self):
        self.check({'raftd_cursor_trimmed{cursor="c",member="n1"}': "1 1 stale",
                    'raftd_cursor_trimmed{cursor="c",member="n2"}': "_x4 1 1 1 0x20"},
                   {f"{minute}m": ["RaftdConsumerTrimmed"] for minute in range(8)} | {"18m": []}, "1m")

    @long_tier
    def test_only_installation_that_was_never_scraped_pages(self):
        check = {"expr": 'count by (alertname) (ALERTS{alertstate="firing",severity="critical"})', "eval_time": "5m",
                 "exp_samples": [{"labels": '{alertname="RaftdNoMetrics"}', "value": 1}]}
        self.evaluate(installation(SILENT, job="any"), [check], "1m")

    @long_tier
    def test_harmless_states_raise_no_alert(self):
        self.check({"raftd_voters": 1, "raftd_failures_tolerated": 0}, {"70m": []})
        self.check({"raftd_disk_size_bytes": 1000 * GIB, "raftd_disk_available_bytes": 20 * GIB}, {"70m": []})
        self.check({"raftd_backup_lsn": None, "raftd_backup_failing": None}, {"70m": []})

    @long_tier
    def test_new_identity_is_noticed_after_a_gap_and_ends_by_itself(self):
        self.check({'raftd_cluster_info{cluster_id="a"}': "1x12 stale",
                    'raftd_cluster_info{cluster_id="b",instance="new"}': f"_x108 1x{FOREVER}"},
                   {"8h": [], "9h": ["RaftdIdentityChanged"], "24h": ["RaftdIdentityChanged"], "26h": []})

    @long_tier
    def test_backup_is_remembered_after_restart_until_it_is_too_old(self):
        self.check({"raftd_backup_timestamp_seconds": f"0x11 3600 0x{FOREVER}"}, {"26h": [], "29h": ["RaftdNoBackup"]})

    @long_tier
    def test_dead_saver_is_reported_after_the_members_have_forgotten_it(self):
        forgotten = dict.fromkeys(("raftd_backup_lsn", "raftd_backup_failing", "raftd_backup_lag_seconds"),
                                  "0x12 stale")
        self.check(forgotten | {"raftd_backup_timestamp_seconds": f"0+300x12 0x{FOREVER}"},
                   {"1h": [], "80m": ["RaftdBackupNotRestorable"], "26h": ["RaftdBackupNotRestorable"],
                    "1710m": ["RaftdBackupNotRestorable", "RaftdNoBackup"], "30h": ["RaftdNoBackup"]})

    @long_tier
    def test_machine_that_the_saver_cannot_reach_causes_no_alert(self):
        self.check({'raftd_backup_lag_seconds{instance="m2"}': 900, 'raftd_backup_failing{instance="m2"}': 1},
                   {"20m": []})

    @long_tier
    def test_isolated_machine_does_not_blame_the_others(self):
        def reports(*values):
            return {f'{metric}{{member="n2",instance="m{number}"}}': value
                    for metric in ("raftd_up", "raftd_connected", "raftd_gateway_up")
                    for number, value in enumerate(values)}

        self.check(reports(1, 1, 0) | {'raftd_accepts_appends{instance="m2"}': 0}, {"20m": []})
        self.check(reports(0, 0, 1), {"20m": ["RaftdGatewayDown", "RaftdMemberMissing"]})


if __name__ == "__main__":
    main()
