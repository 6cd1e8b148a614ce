"""Kills the saver, the leader and the S3 server under load and a retention policy, and then destroys the cluster. Every
record up to the LSN that the saver last reported must be restorable."""

import unittest

from tests.harness.cluster import Cluster, Load, Writer, main, until
from tests.harness.s3_server import Garage, SeaweedFs, requires
from tests.harness.saver import LOCATION, Saver, cursors, document, periods, start_restored
from tests.harness.tiers import long_tier


class SlowWriter(Writer):
    """Appends about 100 records per second."""

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        if len(self.acknowledged) % self.in_flight == 0:
            self.stopping.wait(0.15)


@long_tier
class Kill(unittest.TestCase):
    def run_faults(self, server, cluster, load):
        """Returns the LSN that the saver has reported last."""
        def catch_up():
            load.progress()
            saver.wait_for(load.writers[0].newest[0])

        def snapshot_and_trim():
            """Prunes the snapshot that the next saver will upload."""
            cluster.run("snapshot", "take")
            lsn = load.writers[0].newest[0]
            until(lambda: document(cluster, "retention", "show")["first_lsn"] > lsn, "the trim")

        with Saver(cluster, "--hold", "backup") as saver:
            until(lambda: "backup" in cursors(cluster), "the hold")
            cluster.run("retention", "set", "--records", 50, "--yes")
            snapshot_and_trim()
        load.progress()
        with Saver(cluster, "--hold", "backup") as saver:  # The previous one was killed.
            saver.wait_for(1)
            cluster.kill(leader := cluster.wait_leader())
            catch_up()
            cluster.run("start", leader)
            server.kill()
            until(lambda: "cannot access" in saver.errors(), "the saver gives up a request")
            cluster.run("snapshot", "take")
            server.start()
            cluster.run("cursor", "set", "reader", "end")
            self.reader = cursors(cluster)["reader"]
            catch_up()
        return saver.lsn

    def check(self, server):
        with server, server.configured(), Cluster(3, gateways=0) as cluster:
            with Load(cluster, writers=1, writer_type=SlowWriter) as load:
                load.progress()
                reported = self.run_faults(server, cluster, load)
                load.finish()
            cluster.run("snapshot", "verify", LOCATION)
            [period] = periods(cluster)
            self.assertEqual(period["first_lsn"], 1)
            records = start_restored(cluster)
            self.assertEqual(cursors(cluster)["reader"], self.reader)
            self.assertGreater(min(records), 1)
            # Earlier points have the records that the policy had trimmed. --to rounds down to the end of a batch.
            while (first := min(records)) > 1:
                records |= start_restored(cluster, "--to", first + load.writers[0].in_flight)
                self.assertLess(min(records), first)
            self.assertGreaterEqual(max(records), reported)
            self.assertEqual(sorted(records), list(range(1, max(records) + 1)))
            for record, lsn in load.writers[0].acknowledged.items():
                self.assertEqual(records.get(lsn, record), record)

    @requires(Garage)
    def test_garage(self):
        self.check(Garage())

    @requires(SeaweedFs)
    def test_seaweedfs(self):
        self.check(SeaweedFs())


if __name__ == "__main__":
    main()
