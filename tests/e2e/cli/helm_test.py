"""Renders the chart with each `helm` command of the Kubernetes guide. A chart that refused one of them would otherwise
be noticed only by the long test that runs Kubernetes."""

import pathlib
import re
import shlex
import shutil
import subprocess
import unittest

from tests.harness.cluster import ROOT, TIMEOUT, main

HELM = shutil.which("helm", path="/opt/raftd-test-tools/helm/bin") or shutil.which("helm")  # see scripts/setup
GUIDE = pathlib.Path(ROOT, "docs/guides/kubernetes.md").read_text(encoding="utf-8")
# The guide's commands substitute cluster IDs.
IDS = {"$id": "a" * 32, "$(openssl rand -hex 16)": "b" * 32}
WITH_TLS = ["--set", "image.repository=registry.example.org/raftd,tls.secretName=a"]


def read_commands():
    """Returns the words of each command that installs or upgrades the chart, in the guide's order."""
    text = GUIDE.replace("\\\n", "")
    for variable, value in IDS.items():
        text = text.replace(variable, value)
    return [shlex.split(line) for line in re.findall(r"^helm .*", text, re.M)]


@unittest.skipUnless(HELM, "NOT TESTED: the chart (Helm is not installed)")
class Chart(unittest.TestCase):
    def render(self, flags):
        done = subprocess.run([HELM, "template", "raftd", "deploy/chart", *flags], cwd=ROOT, text=True,
                              capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, 0, f"{shlex.join(flags)}: {done.stderr}")
        return done.stdout

    def test_every_command_of_the_guide(self):
        commands = read_commands()
        self.assertGreater(len(commands), 10)
        values = []  # the flags of the earlier commands that the release still has
        for _, verb, release, chart, *flags in commands:
            self.assertIn((verb, release, chart), [(each, "raftd", "deploy/chart") for each in ("install", "upgrade")])
            # The guide's values.yaml is a copy of the release's values.
            own = [flag for flag in flags if flag not in ("--reuse-values", "--values", "values.yaml")]
            combined = own if own == flags else values + own
            # Helm applies every --set before the first --set-string, so an earlier ID would take precedence.
            self.render(["--set" if flag == "--set-string" else flag for flag in combined])
            # External access needs an address for each replica, and the later sections do not assume it.
            values = values if "kafka.external" in "".join(own) else combined

    def test_values_reach_the_pods_that_validate_them(self):
        output = self.render([*WITH_TLS, "--set", "retention.age=30min,retention.records=33554432",
                              "--set", "tls.clients.a=read+append,tls.clients.b=monitor"])
        self.assertIn('"age=30min,records=33554432"', output)
        self.assertIn('"a=read+append,b=monitor"', output)


if __name__ == "__main__":
    main()
