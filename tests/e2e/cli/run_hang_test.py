"""Tests that `raftctl run` kills the children that hang, and no others. Otherwise a container would stay live but
never become ready again, or a member would be killed for a pause or an outage that is not its own."""

import os
import signal
import time

from tests.e2e.cli.run_test import RunTest
from tests.harness.cluster import TIMEOUT, main, running, suspend, until
from tests.harness.tiers import long_tier


class Hangs(RunTest):
    @long_tier
    def test_only_the_hung_gateway_is_restarted(self):
        """For as long as the gateway of n4 hangs, n2 has no leader and n3 is paused as a whole."""
        n1, n2, n3 = self.three()
        paused = [n3.process.pid, *n3.children()]
        for pid in paused:
            suspend(pid)
        n1.stop()
        alone = self.container("n4").start().ready()
        before = [member.children() for member in (n2, n3)]
        daemon, gateway = alone.pid("raftd"), alone.pid("raftgate")
        suspend(gateway)
        until(lambda: "child_hung program=raftctl child=raftgate" in alone.log(), "the hang is noticed")
        alone.ready()
        self.assertFalse(running(gateway))
        self.assertEqual(alone.pid("raftd"), daemon)
        self.assertNotIn("child_hung", n2.log())
        os.kill(paused[0], signal.SIGCONT)
        time.sleep(3)  # The supervisor makes some checks before its children continue.
        for pid in paused[1:]:
            os.kill(pid, signal.SIGCONT)
        n2.ready(), n3.ready()
        self.assertEqual([member.children() for member in (n2, n3)], before)

    def test_a_hung_member_ends_the_container(self):
        one = self.container("n1").start().ready()
        suspend(one.pid("raftd"))
        self.assertEqual(one.process.wait(2 * TIMEOUT), 128 + signal.SIGKILL)
        self.assertIn("child_hung program=raftctl child=raftd", one.log())
        one.start().ready()


if __name__ == "__main__":
    main()
