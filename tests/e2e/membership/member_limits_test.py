"""Tests `init --min-members`, which delays the first election, and `init --max-members`, which limits growth."""

import json
import re
import unittest

from tests.harness.cluster import IMPATIENT, Cluster, main, raftctl, until


class MemberLimits(unittest.TestCase):
    def test_min_members_delays_only_the_first_election(self):
        with Cluster(3, start=False, flags=("--min-members", "3"), election_timeout=IMPATIENT) as cluster:
            cluster.run("start", "n1", "n2", "--wait", "ready")
            done = cluster.run("wait", "leader", "--timeout", "3s", check=4)
            self.assertIn("waiting for members (2 of the 3 required for the first election are up)", done.stderr)
            status = cluster.status()
            self.assertEqual(status["config"]["min_members"], 3)
            self.assertIsNone(status["config"]["max_members"])
            self.assertEqual({member["term"] for member in status["members"] if member["reachable"]}, {0})
            cluster.run("start", "n3")
            cluster.run("append", "now")
            cluster.run("stop")
            cluster.run("start", "n1", "n2")
            cluster.run("append", "two are enough once it has begun")

    def test_max_members_limits_growth(self):
        with Cluster(3, flags=("--max-members", "3")) as cluster:
            done = cluster.run("member", "add", "n4", "--local", check=7)
            self.assertIn("was created with --max-members 3", done.stderr)
            self.assertIn("hint: remove a member first: raftctl member remove", done.stderr)
            self.assertFalse((cluster.dir / "n4").exists())
            self.assertEqual(cluster.status()["config"]["max_members"], 3)
            self.assertIn("cluster.max_members = 3", cluster.run("config", "show").stdout)

            # The limit also applies to a file that lists a fourth member.
            expected = cluster.dir / "wanted.toml"
            blocks = (cluster.dir / "cluster.toml").read_text().split("\n[[member]]\n")
            fourth = blocks[3].replace('"n3"', '"n4"').replace("id = 3", "id = 4")
            fourth = re.sub(r"127\.0\.0\.1:(\d+)", lambda port: f"127.0.0.1:{int(port[1]) + 50}", fourth)
            expected.write_text("\n[[member]]\n".join(blocks + [fourth]))
            done = cluster.run("member", "apply", "wanted.toml", "--yes", check=7)
            self.assertIn("cannot grow to 4 members: the cluster was created with --max-members 3",
                          done.stderr)

            # A member that is being replaced is briefly listed twice, but counts once. Growing back to the limit is
            # allowed.
            lost = next(name for name in cluster.names if name != cluster.wait_leader())
            cluster.kill(lost)
            cluster.names.append(f"{lost}-2")
            cluster.run("member", "replace", lost, "--local", "--yes")
            cluster.run("member", "remove", lost, "--yes")
            cluster.names.append("n5")
            cluster.run("member", "add", "n5", "--local")
            until(lambda: cluster.status()["state"] == "healthy", "three members again")
            listed = json.loads(cluster.run("member", "list", "-o", "json").stdout)["members"]
            self.assertEqual(len(listed), 3)

    def test_init_rejects_unsatisfiable_limits(self):
        with Cluster(1, start=False) as cluster:
            for flags, words in ((("--min-members", "4"), "it could never elect a leader"),
                                 (("--max-members", "2"), "--max-members is 2, but the cluster starts with 3 members"),
                                 (("--min-members", "0"), "--min-members"), (("--max-members", "17"), "--max-members")):
                done = raftctl("init", "other", *flags, cwd=cluster.work, check=2)
                self.assertIn(words, done.stderr)
                self.assertFalse((cluster.work / "other").exists())


if __name__ == "__main__":
    main()
