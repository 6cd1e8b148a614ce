"""Tests producer names after the cluster has dropped some, with the real limits. A job that uses a name for each file
would otherwise fail for good, or append a file again."""

import concurrent.futures
import contextlib
import http.client
import json
import ssl
import unittest

from tests.harness.cluster import TIMEOUT, Cluster, main
from tests.harness.tiers import long_tier

GRANTS = ("--allow", "append:t", "--allow", "read:t")
SHARE = 12_500  # of the table of names, for a limited client
WORKERS = 16


class Caller:
    """One connection to the gateway."""

    def __init__(self, cluster, token):
        context = ssl.create_default_context(cafile=cluster.dir / "tls/clients-ca.pem")
        self.connection = http.client.HTTPSConnection(cluster.url().removeprefix("http://"), context=context,
                                                      timeout=TIMEOUT)
        self.headers = {"Authorization": f"Bearer {token}"}

    def close(self):
        self.connection.close()

    def send(self, method, path, body=None):
        self.connection.request(method, path, body, self.headers)
        response = self.connection.getresponse()
        text = response.read()
        assert response.status < 300, text
        return text and json.loads(text)

    def run_job(self, name):
        producer = self.send("POST", f"/v1/producers?name={name}")
        proof = "key={key}&epoch={epoch}".format(**producer)
        self.send("POST", f"/v1/records?topic=t&producer={producer['id']}&{proof}&sequence=1", "x")
        self.send("DELETE", f"/v1/producers/{producer['id']}?{proof}")


@long_tier
class DroppedNames(unittest.TestCase):
    def test_a_new_name_appends_a_file_and_a_dropped_name_does_not(self):
        def run_jobs(names):
            with contextlib.closing(Caller(cluster, token)) as caller:
                for name in names:
                    caller.run_job(name)

        def append_file(name, code):
            return cluster.run("--credentials", "ship-tls", "append", "--topic", "t", "--producer", name, "--file",
                               cluster.work / "input", check=code)

        with Cluster(1, flags=["--tls"]) as cluster:
            (cluster.work / "input").write_text("x\n")
            cluster.run("tls", "client", "ship", *GRANTS)
            token = cluster.run("token", "create", "ship", *GRANTS).stdout.strip()
            run_jobs(["dropped"])
            with concurrent.futures.ThreadPoolExecutor(WORKERS) as pool:
                list(pool.map(run_jobs, (range(first, SHARE, WORKERS) for first in range(WORKERS))))

            for name in "before", "after":
                append_file(name, 0)
                self.assertIn("no longer knows", append_file("dropped", 7).stderr)
                cluster.run("snapshot", "take")
                cluster.run("restart", "n1")


if __name__ == "__main__":
    main()
