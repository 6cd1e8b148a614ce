"""Tests that the state store is only a cache. If the store is missing, outdated, corrupt or another member's, the
member still starts, rebuilds the state from the log, and ends up with the same state as the others."""

import os
import random
import shutil
import unittest

from tests.harness.cluster import Cluster, Load, main, until


def dumped(cluster, name):
    """Returns the output of `debug dump` as a dictionary."""
    lines = cluster.run("debug", "dump", name).stdout.splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line and " " not in line.split("=", 1)[0])


def logged(cluster, name, event):
    """Returns the member's log lines for `event` since its last start."""
    lines = (cluster.dir / name / "raftd.log").read_text().splitlines()
    starts = [i for i, line in enumerate(lines) if " wal_recovered " in line]
    return [line for line in lines[starts[-1] if starts else 0:] if f" {event} " in line]


def corrupt(state, seed):
    """Corrupts random bytes in each of LevelDB's files."""
    chosen = random.Random(seed)
    for file in sorted(state.iterdir()):
        content = bytearray(file.read_bytes())
        for _ in range(4):
            if content:
                content[chosen.randrange(len(content))] ^= 0xFF
        file.write_bytes(bytes(content))


class State(unittest.TestCase):
    def expect_equal(self, cluster):
        """Waits until all members have applied every committed entry, and checks that their states are equal."""
        def equal():
            dumps = [dumped(cluster, name) for name in cluster.names]
            applied = {d["state_applied"] for d in dumps}
            if len(applied) != 1 or any(d["state_applied"] != d["commit"] for d in dumps):
                return None
            return dumps
        dumps = until(equal, "all members have applied all entries")
        self.assertEqual(len({d["state_digest"] for d in dumps}), 1, dumps)
        self.assertGreater(int(dumps[0]["state_applied"]), 20)

    def write(self, cluster):
        with Load(cluster) as load:
            load.progress(200)
            load.finish()

    def test_recovers_from_a_missing_outdated_foreign_or_corrupt_store(self):
        with Cluster(3) as cluster:
            states = {name: cluster.dir / name / "data" / "state" for name in cluster.names}
            self.write(cluster)
            cluster.run("stop")
            old = {name: shutil.copytree(state, cluster.work / f"old-{name}") for name, state in states.items()}
            cluster.run("start")
            self.assertTrue(all(logged(cluster, name, "state_loaded") for name in cluster.names))
            self.write(cluster)
            cluster.run("stop")

            # Delete the store of n1, roll back the store of n2, and corrupt the store of n3.
            shutil.rmtree(states["n1"])
            shutil.rmtree(states["n2"])
            shutil.copytree(old["n2"], states["n2"])
            corrupt(states["n3"], 1)
            cluster.run("start")
            self.expect_equal(cluster)
            self.assertTrue(logged(cluster, "n1", "state_rebuilt"))
            self.assertTrue(logged(cluster, "n2", "state_loaded"))
            self.assertTrue(logged(cluster, "n3", "state_rebuilt"))

            # Swap the stores of n1 and n2.
            self.write(cluster)
            cluster.run("stop")
            shutil.move(states["n1"], cluster.work / "moved")
            shutil.move(states["n2"], states["n1"])
            shutil.move(cluster.work / "moved", states["n2"])
            cluster.run("start")
            self.expect_equal(cluster)
            for name in ("n1", "n2"):
                self.assertIn("another member", logged(cluster, name, "state_rebuilt")[-1])
            self.write(cluster)
            self.expect_equal(cluster)

    def test_states_are_equal_after_members_are_killed(self):
        with Cluster(3) as cluster, Load(cluster) as load:
            for _ in range(3):
                load.progress(100)
                victim = next(name for name in cluster.names if name != cluster.wait_leader())
                cluster.kill(victim)
                load.progress(50)
                cluster.run("start", victim)
            load.progress(50)
            load.finish()
            self.expect_equal(cluster)

    def test_a_hard_link_in_the_store_is_not_overwritten(self):
        """A file system check can leave such a link after a power loss."""
        with Cluster(1, start=False) as cluster:
            state, other = cluster.dir / "n1" / "data" / "state", cluster.work / "other"
            other.write_text("another file")
            state.mkdir()
            for name in ("MANIFEST-000001", "MANIFEST-000002", "000003.log"):
                os.link(other, state / name)
            cluster.run("start")
            self.assertEqual(other.read_bytes(), b"another file")


if __name__ == "__main__":
    main()
