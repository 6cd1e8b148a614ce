"""Stages incidents with real processes, and checks which alerts a real Prometheus raises."""

import http.server
import os
import re
import shutil
import signal
import subprocess
import threading
import time
import unittest

from tests.e2e.cli import run_test
from tests.harness.cluster import BASE_PORT, BUILD, IMPATIENT, Cluster, main, raftctl, running, until
from tests.harness.prometheus import Prometheus
from tests.harness.small_disk import MIB, SmallDisks, enter_own_mounts, mount_skip_reason
from tests.harness.tiers import long_tier

requires_prometheus = unittest.skipUnless(shutil.which("prometheus"), "NOT TESTED: incidents (package prometheus)")
# These alerts depend on the load and the disk of the machine that runs the test.
NOISE = "RaftdRestarts|RaftdSlowDisk|RaftdDiskFilling|RaftdDiskFullSoon"


def gateways_of(cluster):
    return [{"targets": re.findall(r'^http = "(.*)"', (cluster.dir / "cluster.toml").read_text(), re.M)}]


def wait_for_alerts(prometheus, selector, expected, meanwhile=lambda: None):
    """Waits until the firing alerts that match `selector` are `expected`, each written as "JOB ALERT [MEMBER]"."""
    start = time.monotonic()
    firing = None

    def matches():
        nonlocal firing
        meanwhile()
        found = prometheus.query(f'ALERTS{{alertstate="firing",{selector}}}')
        if found is not None:
            firing = {" ".join(filter(None, map(labels.get, ("job", "alertname", "member")))) for labels in found}
        return firing == expected

    try:
        until(matches, "the expected alerts")
    except AssertionError:
        raise AssertionError(f"expected the alerts {expected}, but found {firing}") from None
    print(f"after {time.monotonic() - start:.1f} s (with `for: 1s`): {', '.join(sorted(expected)) or 'no alert'}")


def wait_until_monitored(prometheus):
    until(lambda: prometheus.query("raftd_accepts_appends == 1"), "Prometheus sees a working cluster")


class Exporter(http.server.BaseHTTPRequestHandler):
    """Stands in for the node exporter and the cron job of docs/guides/three-machines.md. The path names the machine."""

    def do_GET(self):
        name = self.path[1:]
        done = None if name in self.server.dead else self.server.cluster.run("debug", "metrics", name, check=False)
        self.send_response(200 if done and done.returncode == 0 else 503)
        self.end_headers()
        self.wfile.write(done.stdout.encode() if done else b"")

    def log_message(self, *_):
        pass


@long_tier
@requires_prometheus
class Machines(unittest.TestCase):
    """Monitors one cluster in both documented ways, with a job for each."""

    def setUp(self):
        self.cluster = cluster = self.enterContext(Cluster(3, gateways=3, election_timeout=IMPATIENT))
        self.exporter = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", BASE_PORT + 291), Exporter))
        self.exporter.cluster, self.exporter.dead = cluster, set()
        threading.Thread(target=self.exporter.serve_forever).start()
        self.addCleanup(self.exporter.shutdown)
        cron = [{"targets": [f"127.0.0.1:{BASE_PORT + 291}"],
                 "labels": {"instance": name, "__metrics_path__": f"/{name}"}} for name in cluster.names]
        self.prometheus = self.enterContext(Prometheus(cluster.work, {"gateways": gateways_of(cluster), "cron": cron}))

    def expect(self, *alerts, gateways=None):
        """Waits until exactly `alerts` are firing for both setups, unless `gateways` lists others for that setup."""
        expected = {f"cron {alert}" for alert in alerts} | {f"gateways {alert}" for alert in gateways or alerts}
        wait_for_alerts(self.prometheus, f'alertname!~"{NOISE}"', expected)

    def kill_gateway(self, name):
        pid = int((self.cluster.dir / name / "raftgate.pid").read_text().split()[0])
        os.kill(pid, signal.SIGKILL)
        until(lambda: not running(pid), f"the gateway of {name} exits")

    def kill_machine(self, name):
        self.exporter.dead.add(name)
        self.kill_gateway(name)
        self.cluster.kill(name)

    def test_alerts_follow_failures(self):
        cluster = self.cluster
        cluster.run("append", "a")
        self.expect("RaftdNoBackup")
        leader = cluster.wait_leader()
        cluster.run("snapshot", "save", cluster.work / "backup.tar", "--member", leader)
        self.expect()

        self.kill_machine(leader)
        self.expect(f"RaftdMemberMissing {leader}", f"RaftdGatewayDown {leader}", "RaftdNoFailureTolerated")
        self.exporter.dead.clear()
        cluster.run("start")
        self.kill_gateway("n2")
        self.expect("RaftdGatewayDown n2")  # The restarted member has forgotten its backup, but the rule has not.

        cluster.run("start")
        cluster.run("member", "remove", "n3", "--yes")
        until(lambda: self.prometheus.query('raftd_up{member="n3"}') == [], "no machine reports the removed member")
        self.expect()

        self.kill_machine("n2")
        self.expect("RaftdNoLeader")
        cluster.run("stop", "n1", "--kill")
        self.expect("RaftdNobodyAnswers", gateways=["RaftdNoMetrics"])


@long_tier
@requires_prometheus
class Recovery(unittest.TestCase):
    def test_old_gateways_do_not_end_the_page_about_a_cluster_that_is_not_scraped(self):
        cluster = self.enterContext(Cluster(3, gateways=3, election_timeout=IMPATIENT))
        lost_gateways = [{"targets": gateways_of(cluster)[0]["targets"][1:]}]
        prometheus = self.enterContext(Prometheus(cluster.work, {"raftd": lost_gateways}))
        wait_until_monitored(prometheus)
        pages = f'severity="critical",alertname!~"{NOISE}"'

        cluster.run("stop", "--kill")
        cluster.run("recover", "--force-new-cluster", "n1", "--yes")
        raftctl("start", cwd=cluster.work / "demo-recovered")
        wait_for_alerts(prometheus, pages, {"raftd RaftdNoMetrics"})

        # Under systemd, a gateway starts even if its member has exited.
        for name in ("n2", "n3"):
            gateway = subprocess.Popen([BUILD / "raftgate", "--config", cluster.dir / name / "raftd.toml"])
            self.addCleanup(gateway.wait)
            self.addCleanup(gateway.kill)
        until(lambda: len(prometheus.query("ignored:raftd_up") or []) == 2, "both gateways are ignored")
        self.assertEqual({labels["alertname"] for labels in prometheus.query(f"ALERTS{{{pages}}}")}, {"RaftdNoMetrics"})


@long_tier
@requires_prometheus
class Disks(unittest.TestCase):
    def test_filling_disks_page_before_and_when_appends_are_refused(self):
        if reason := mount_skip_reason():
            self.skipTest(f"NOT TESTED: alerts about full disks ({reason})")
        cluster = self.enterContext(SmallDisks(3, size_mib=80))
        prometheus = self.enterContext(Prometheus(cluster.work, {"raftd": gateways_of(cluster)}))
        wait_until_monitored(prometheus)

        # Appends need 12 MiB, so 2 MiB remain for them. A member can free space at any time, so the filling repeats.
        wait_for_alerts(prometheus, 'severity="critical"', {"raftd RaftdDiskFullSoon"},
                        lambda: cluster.fill("n3", leave=14 * MIB))
        cluster.run("append", "still accepted")

        def fill_all():
            for name in cluster.names:
                cluster.fill(name, leave=8 * MIB)

        wait_for_alerts(prometheus, 'severity="critical"', {"raftd RaftdAppendsRefused"}, fill_all)
        for name in cluster.names:
            cluster.free_space(name)
        wait_for_alerts(prometheus, f'severity="critical",alertname!~"{NOISE}"', set())
        cluster.run("wait", "healthy")
        cluster.run("append", "accepted again")


@long_tier
@requires_prometheus
class Volumes(run_test.RunTest):
    def test_blank_volumes_page_as_a_lost_quorum_and_then_as_a_new_cluster(self):
        members = self.three()
        targets = [run_test.member_address(member.name, 200) for member in members]
        prometheus = self.enterContext(Prometheus(self.work, {"raftd": [{"targets": targets}]}))
        wait_until_monitored(prometheus)
        pages = f'severity="critical",alertname!~"{NOISE}"'

        def lose_volumes(lost):
            for member in lost:
                member.wipe()
            for member in lost:
                member.start()

        lose_volumes(members[1:])
        wait_for_alerts(prometheus, pages, {"raftd RaftdQuorumLost"})
        lose_volumes(members)
        wait_for_alerts(prometheus, pages, {"raftd RaftdIdentityChanged"})


if __name__ == "__main__":
    enter_own_mounts()
    main()
