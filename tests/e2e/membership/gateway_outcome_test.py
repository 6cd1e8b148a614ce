"""Tests that a membership command neither hides a gateway that cannot start, nor turns one off by an oversight."""

import re
import socket
import unittest

from tests.harness.cluster import BASE_PORT, Cluster, main
from tests.harness.helpers import is_listening
from tests.harness.tiers import long_tier


class GatewayOutcome(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.file = self.cluster.dir / "cluster.toml"
        self.address = self.cluster.url().removeprefix("http://")

    def test_a_missing_key_needs_a_confirmation_and_a_failed_start_is_an_error(self):
        original = self.file.read_text()
        self.file.write_text(re.sub(r"(?m)^http = .*\n", "", original))
        self.assertIn("turn off the gateway of n1", self.cluster.run("member", "apply", check=2).stderr)
        self.assertTrue(is_listening(self.address))
        self.cluster.run("member", "apply", "--yes")
        self.assertFalse(is_listening(self.address))
        self.cluster.run("member", "apply")  # nothing is left to turn off

        self.file.write_text(original)
        settings = self.cluster.dir / "n1/gateway.toml"
        settings.write_text("format = 1\nno_such_key = 1\n")
        for words in (["apply"], ["apply", "-q", "-o", "json"], ["set", "n1", "--http", self.address]):
            self.assertIn("its gateway is down", self.cluster.run("member", *words, check=10).stderr)
        self.cluster.run("member", "set", "n1", "--priority", 1)  # does not concern the gateway

        settings.unlink()
        self.cluster.run("member", "apply")
        self.assertTrue(is_listening(self.address))
        self.file.write_text(self.file.read_text().replace(self.address, "off"))
        self.cluster.run("member", "apply")
        self.assertFalse(is_listening(self.address))

    @long_tier
    def test_a_replacement_whose_gateway_cannot_start_is_an_error(self):
        self.cluster.run("member", "add", "n2", "--local", "--learner", "--http", f"127.0.0.1:{BASE_PORT + 290}")
        self.cluster.run("stop", "n2")
        with socket.create_server(("127.0.0.1", BASE_PORT + 290)):
            done = self.cluster.run("member", "replace", "n2", "--yes", check=10)
        self.assertIn("its gateway is down", done.stderr)


if __name__ == "__main__":
    main()
