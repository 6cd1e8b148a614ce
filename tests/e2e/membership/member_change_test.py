"""Tests interrupted membership changes and `raftctl events -f`."""

import signal
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, Load, main, until, verify
from tests.harness.helpers import voters
from tests.harness.tiers import fast_tier


class Changes(unittest.TestCase):
    @fast_tier
    def test_apply_completes_when_the_leader_is_killed(self):
        with Cluster(5) as cluster, Load(cluster) as load:
            load.progress()
            leader = cluster.wait_leader()
            others = [name for name in cluster.names if name != leader]
            text = (cluster.dir / "cluster.toml").read_text()
            head, *blocks = text.split("\n[[member]]\n")
            removed = [f'name = "{name}"' for name in others[:2]]
            kept = [block for block in blocks if not any(name in block for name in removed)]
            (cluster.dir / "wanted.toml").write_text("\n[[member]]\n".join([head, *kept]))
            apply = subprocess.Popen(["raftctl", "member", "apply", "wanted.toml", "--yes"], cwd=cluster.dir,
                                     env=ENVIRONMENT, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                     stderr=subprocess.STDOUT)
            cluster.kill(leader)
            output, _ = apply.communicate(timeout=TIMEOUT)
            self.assertEqual(apply.returncode, 0, output)
            self.assertEqual(voters(cluster), sorted([leader, *others[2:]]))
            cluster.run("start", leader)
            cluster.names = sorted([leader, *others[2:]])
            load.progress()
            load.finish()
            cluster.run("wait", "healthy")
            for name in cluster.names:
                cluster.run("wait", "caught-up", name)
            verify(cluster, load.writers)
            cluster.names += others[:2]  # so that the cleanup stops them too

    def test_replacement_completes_if_interrupted_after_it_is_logged(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "debug", faults=True)
            cluster.run("start")
            leader = cluster.wait_leader()
            lost, late = (name for name in cluster.names if name != leader)
            cluster.names.append(f"{lost}-2")
            cluster.kill(lost)
            cluster.run("fault", "delay", late, "400ms", "--to", leader, "--for", "10m")  # delays each commit
            replace = subprocess.Popen(["raftctl", "member", "replace", lost, "--local", "--yes"], cwd=cluster.dir,
                                       env=ENVIRONMENT, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                       stderr=subprocess.STDOUT)
            until(lambda: f'"{lost}-2"' in (cluster.dir / "cluster.toml").read_text(), "the change is in the log")
            replace.send_signal(signal.SIGINT)
            output, _ = replace.communicate(timeout=TIMEOUT)
            self.assertEqual(replace.returncode, -signal.SIGINT, output)
            cluster.run("fault", "clear", late)
            cluster.run("wait", "members-stable")
            cluster.run("restart", lost)
            cluster.run("wait", "healthy")

    @fast_tier
    def test_events_follow_prints_new_events(self):
        with Cluster(3) as cluster:
            leader = cluster.wait_leader()
            other = next(name for name in cluster.names if name != leader)
            news = cluster.work / "news"
            with news.open("w") as out:
                follow = subprocess.Popen(["raftctl", "events", "-f", "-n", "0"], cwd=cluster.dir, env=ENVIRONMENT,
                                          stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.STDOUT)
            try:
                # The command prints only events that occur after it has started, so transfer until one appears.
                def try_transfer():
                    to = other if cluster.leader() != other else leader
                    cluster.run("transfer-leader", to, check=False)
                    return "became_leader" in news.read_text()
                until(try_transfer, "a became_leader event")
                self.assertIsNone(follow.poll())
            finally:
                follow.send_signal(signal.SIGINT)
                follow.wait(TIMEOUT)


if __name__ == "__main__":
    main()
