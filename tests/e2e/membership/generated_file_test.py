"""Changes the membership with a cluster.toml that has neither member IDs nor config_index, and that is written again
before every command. Without these tests, the commands could depend on something that only raftctl writes there."""

import json
import re
import shutil
import socket
import unittest
import urllib.request

from tests.harness.cluster import BASE_PORT, TIMEOUT, Cluster, main, raftctl, until
from tests.harness.tiers import long_tier


class Template:
    """Generates the file. `blocks` has the keys of each member, and `homes` the directory of each remote member."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.head = re.sub(r"config_index.*\n", "", (cluster.dir / "cluster.toml").read_text().split("[[member]]")[0])
        self.blocks, self.homes = {}, {}
        for member in json.loads(cluster.run("member", "list", "-o", "json").stdout)["members"]:
            self.blocks[member["name"]] = {"peer": member["peer"], "client": member["client"]}

    def place(self, name, offset, **keys):
        self.blocks[name] = {"peer": f"127.0.0.1:{BASE_PORT + offset}", **keys}

    def text(self, home):
        text = self.head
        for name, keys in self.blocks.items():
            data = {"data": name} if self.homes.get(name, self.cluster.dir) == home else {}
            text += "\n[[member]]\n" + "".join(f'{k} = "{v}"\n' for k, v in {"name": name, **keys, **data}.items())
        return text

    def run(self, *arguments, on=None, **options):
        """Writes the file, and runs raftctl on the machine of the member `on`."""
        home = self.homes.get(on, self.cluster.dir)
        (home / "cluster.toml").write_text(self.text(home))
        return raftctl(*arguments, cwd=home, **options)

    def is_intact(self):
        return (self.cluster.dir / "cluster.toml").read_text() == self.text(self.cluster.dir)


class GeneratedFile(unittest.TestCase):
    def apply_confirmed(self, template, effect):
        self.assertIn(f"this would {effect}", template.run("member", "apply", check=2).stderr)
        template.run("member", "apply", "--yes")
        self.assertTrue(template.is_intact())
        template.run("member", "diff")

    def test_every_change_on_one_machine(self):
        with Cluster(3, gateways=0) as cluster:
            template = Template(cluster)
            template.place("n4", 20, http=f"127.0.0.1:{BASE_PORT + 220}")
            template.run("member", "apply")
            self.assertTrue(template.is_intact())
            template.run("stop")
            template.run("start")
            template.run("restart", "--rolling")

            template.place("n2", 30)
            self.apply_confirmed(template, "change the peer address of n2")
            template.blocks["n4"]["role"] = "learner"
            self.apply_confirmed(template, "demote n4")
            removed = template.blocks.pop("n4")
            self.apply_confirmed(template, "remove n4")

            # The former n4 still occupies the directory that the file names.
            template.blocks["n4"] = removed
            template.run("member", "apply")
            template.run("stop", "n3", "--kill")
            shutil.rmtree(cluster.dir / "n3/data")
            template.run("member", "replace", "n3")
            template.run("restart")
            template.run("wait", "healthy")
            template.run("member", "diff")

    def test_a_restart_does_not_move_a_member(self):
        with Cluster(1, gateways=0) as cluster:
            template = Template(cluster)
            peer, client = f"127.0.0.1:{BASE_PORT + 30}", f"127.0.0.1:{BASE_PORT + 130}"
            moved = template.run("member", "set", "n1", "--peer", peer, "--client", client)

            # The file is outdated, which looks the same as an edit that nobody has confirmed.
            for command in (["restart"], ["restart", "--rolling"]):
                restarted = template.run(*command)
                raftctl("--endpoint", client, "append", "one")
                self.assertIn("raftctl member diff", restarted.stderr)
            self.assertIn(f'+ n1: peer = "{peer}"', moved.stderr)

            # This is the way for members whose addresses no longer exist.
            template.head += "config_index = 999999999999\n"
            template.run("restart")
            raftctl("--endpoint", template.blocks["n1"]["client"], "append", "two")
            template.run("member", "apply")

    @long_tier
    def test_an_outdated_file_does_not_hide_the_addresses_in_use(self):
        with Cluster(1) as cluster:
            template = Template(cluster)
            template.blocks["n1"]["http"] = cluster.url().removeprefix("http://")
            template.run("member", "set", "n1", "--peer", f"127.0.0.1:{BASE_PORT + 30}",
                         "--client", f"127.0.0.1:{BASE_PORT + 130}")
            template.run("append", "one")
            template.run("stop")
            with self.subTest("the port in use"), socket.create_server(("127.0.0.1", BASE_PORT + 30)):
                self.assertIn(f":{BASE_PORT + 30} is in use by", template.run("start", check=7).stderr)
            with self.subTest("the port in the file"), socket.create_server(("127.0.0.1", BASE_PORT)):
                template.run("start")
                template.run("restart")

            template.run("start")
            with self.subTest("the gateway"):
                url = f"http://{template.blocks['n1']['http']}/v1/records/1"
                with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
                    self.assertEqual(response.read(), b"one")
            with self.subTest("a member by name"):
                template.run("debug", "dump", "n1")

    @long_tier
    def test_a_killed_command_moves_nothing_later(self):
        with Cluster(1, gateways=0) as cluster:
            template = Template(cluster)
            template.run("stop")
            left = cluster.dir / "n1/move.toml"
            left.write_text(template.text(cluster.dir).replace("[[member]]", "config_index = 99\n[[member]]")
                            .replace(f":{BASE_PORT + 100}", f":{BASE_PORT + 130}"))
            template.run("start")
            raftctl("--endpoint", template.blocks["n1"]["client"], "append", "one")
            self.assertFalse(left.exists())

    @long_tier
    def test_a_missing_directory_is_reported(self):
        with Cluster(3, gateways=0) as cluster:
            template = Template(cluster)
            template.run("stop", "n3")
            shutil.rmtree(cluster.dir / "n3")
            template.place("n4", 20)
            for command in "start", "config check", "member diff":
                warnings = template.run(*command.split(), check=False).stderr
                self.assertIn("the data directory n3 for member n3 is missing", warnings, command)
            self.assertNotIn("n4 is missing", warnings)  # the leader says that n4 is new

            (cluster.dir / "n3").mkdir()  # the disk is not mounted
            template.blocks["n4"] = {"peer": "192.0.2.1:7101"}
            self.assertEqual(re.findall(r"member (\w+) is missing", template.run("start").stderr), ["n3"])

    def replace_n3(self, cluster, identity=None):
        """Replaces n3, whose data stays, and returns a template that still names the former directory."""
        template = Template(cluster)
        template.run("stop", "n3")
        if identity:
            (cluster.dir / "n3/data/identity.toml").write_text(identity)
        template.run("member", "replace", "n3", "--yes")
        return template

    @long_tier
    def test_only_the_successor_starts(self):
        with Cluster(3, gateways=0) as cluster:
            template = self.replace_n3(cluster)
            template.run("stop", "n3")
            shutil.copytree(cluster.dir / "n3-2", cluster.dir / "backup-n3", ignore=shutil.ignore_patterns("*.sock"))
            template.run("start")
            raftctl("--endpoint", f"unix:{cluster.dir}/n3-2/data/admin.sock", "append", "one")
            template.run("stop", "n3")
            self.assertIn("n3-2", template.run("fsck", "n3").stdout)

    @long_tier
    def test_a_successor_can_lose_its_data(self):
        with Cluster(3, gateways=0) as cluster:
            template = self.replace_n3(cluster)
            template.run("stop", "n3")
            shutil.rmtree(cluster.dir / "n3-2/data")
            self.assertIn("member replace n3", template.run("start", check=False).stderr)
            self.assertIn("member replace n3", template.run("why", check=False).stderr)
            template.run("member", "replace", "n3")
            template.run("restart", "n3")

            template.run("stop", "n3")
            (cluster.dir / "n3-2/superseded").write_text("n3\n")
            self.assertIn("no usable successor", template.run("start", check=2).stderr)

    @long_tier
    def test_a_predecessor_can_be_damaged(self):
        with Cluster(3, gateways=0) as cluster:
            template = self.replace_n3(cluster, identity="junk")
            template.run("start")
            shutil.rmtree(cluster.dir / "n3")
            self.assertIn('data = "n3-2"', template.run("start", check=2).stderr)

    @long_tier
    def test_a_removed_member_is_still_listed(self):
        with Cluster(3, gateways=0) as cluster:
            Template(cluster).run("member", "add", "n4", "--local")
            self.assertNotIn("http", (cluster.dir / "cluster.toml").read_text())
            template = Template(cluster)
            template.run("member", "remove", "n4", "--yes")
            self.assertNotIn("did you mean", template.run("member", "remove", "n4", check=6).stderr)
            self.assertIn("delete its block", template.run("start", check=7).stderr)
            self.assertIn("raftctl stop n4", template.run("member", "apply", check=7).stderr)

    @long_tier
    def test_every_change_on_three_machines(self):
        with Cluster(1, gateways=0, flags=["--tls"]) as cluster:
            template = Template(cluster)
            for name, offset in (("n2", 20), ("n3", 21)):
                template.place(name, offset)
                template.homes[name] = cluster.work / name
                template.run("member", "apply", check=3)
                (cluster.dir / f"for-{name}").rename(template.homes[name])
                template.run("start", "--wait", "ready", on=name)
                template.run("member", "apply")
            template.run("stop", on="n2")
            template.run("start", on="n2")

            # The certificate needs an ID that this machine's file and directories lack.
            template.run("tls", "renew", "n3", "--into", "renewed")
            shutil.copytree(cluster.dir / "renewed", template.homes["n3"] / "n3/tls", dirs_exist_ok=True)
            template.run("wait", "healthy")
            template.run("restart", "--rolling", on="n3")

            template.place("n2", 30)
            self.assertIn("raftctl member apply; then rerun", template.run("member", "apply", "--yes", check=4).stderr)
            template.run("member", "apply", "--yes", on="n2")
            template.run("member", "diff")
            del template.blocks["n3"]
            self.apply_confirmed(template, "remove n3")
            template.run("append", "one", on="n2")

    @long_tier
    def test_a_replacement_on_another_machine(self):
        with Cluster(3, gateways=0) as cluster:
            template, home = Template(cluster), cluster.work / "new"
            template.run("stop", "n3")
            former = (cluster.dir / "n3").rename(cluster.work / "n3")
            template.homes["n3"] = home
            template.place("n3", 20, http=f"127.0.0.1:{BASE_PORT + 220}")

            # A dead member cannot move, so the hint must name the way out.
            hint = template.run("member", "apply", "--yes", check=4).stderr
            self.assertIn("member replace n3", hint)
            replace = re.search(r"raftctl (member replace .*) --prepare-dir DIR", hint)[1].split()
            template.run(*replace, "--yes", "--prepare-dir", home)
            template.run("start", "--wait", "ready", on="n3")
            template.run(*replace, "--yes")
            with self.subTest("the new gateway"):
                log = home / "n3/raftgate.log"
                registered = until(lambda: re.findall(r" registered id=(\d+)", log.read_text()), "a registration")
                self.assertEqual(registered[0], "4")

            # The former machine returns, and has the current file.
            template.run("stop", on="n3")
            template.homes["n3"] = cluster.work
            with self.subTest("the hint"):
                refusal = template.run("start", on="n3", check=7).stderr
                self.assertIn("was removed", refusal)
                self.assertNotIn("delete its block", refusal)
            with self.subTest("the former gateway"):
                log = former / "raftgate.log"
                event = until(lambda: re.search(r"\w*registered", log.read_text()), "the leader's response")
                self.assertEqual(event[0], "not_registered")

    @long_tier
    def test_machines_can_share_the_data_keys(self):
        with Cluster(1, gateways=0) as cluster:
            template = Template(cluster)
            template.blocks["n2"] = {"peer": "192.0.2.1:7101"}
            self.assertIn("n2 at 192.0.2.1:7101 is not on this machine, so it cannot connect to n1",
                          template.run("member", "apply", check=2).stderr)


if __name__ == "__main__":
    main()
