"""Tests recovery from a permanent loss of quorum: creating a new cluster from one member's data."""

import json
import re
import shutil
import subprocess
import tomllib
import unittest
import urllib.error
import urllib.request

from tests.harness.cluster import (BASE_PORT, BUILD, IMPATIENT, TIMEOUT, Cluster, Load, PacedWriter, main, raftctl,
                                   until, verify)
from tests.harness.tiers import fast_tier, long_tier


class Recover(unittest.TestCase):
    def facts(self, cluster, name):
        return json.loads(cluster.run("recover", "--force-new-cluster", f"{name}/data", "--dry-run", "-o",
                                      "json").stdout)

    @fast_tier
    def test_new_cluster_keeps_all_records_of_the_survivor(self):
        with Cluster(3) as cluster:
            with Load(cluster, writer_type=PacedWriter) as load:
                load.progress(200)
                cluster.run("member", "set", "n1", "--priority", "3")  # adds a configuration entry to the log
                load.progress()
                load.finish()
            cluster.run("append", "--producer", "job", stdin="one\ntwo\n")
            cluster.kill(*cluster.names)
            # Choose the survivor with the most recent log, as an operator would.
            survivor = max(cluster.names, key=lambda name: (self.facts(cluster, name)["term"],
                                                            self.facts(cluster, name)["last_index"]))
            acknowledged = {}
            for writer in load.writers:
                acknowledged.update(writer.acknowledged)
            data = f"{survivor}/data"
            facts = self.facts(cluster, survivor)
            self.assertIsNone(facts["dir"])
            done = cluster.run("recover", "--force-new-cluster", data, check=2)
            self.assertIn("nothing was done", done.stderr)
            self.assertIn(f"{survivor} of demo: term ", done.stdout)
            created = json.loads(cluster.run("recover", "--force-new-cluster", data, "--nodes", 3, "--base-port",
                                             BASE_PORT, "--yes", "-o", "json").stdout)
            self.assertEqual(created["new_id"], 4)
            self.assertNotEqual(created["new_cluster_id"], facts["cluster_id"])
            cluster.run("recover", "--force-new-cluster", data, "--yes", check=7)  # the target already exists

            old_dir, cluster.dir = cluster.dir, cluster.work / "demo-recovered"
            cluster.run("start")
            records = cluster.records(survivor)
            self.assertEqual(len(records), facts["last_lsn"])
            at = {record: lsn for lsn, record in records}
            for record, lsn in acknowledged.items():
                self.assertEqual(at.get(record), lsn, record)
            self.assertEqual(int(cluster.run("append", "behind").stdout), facts["last_lsn"] + 1)
            # The producer's position is preserved, and a client that uses the old cluster ID is rejected.
            done = cluster.run("append", "--producer", "job", "--resume", stdin="one\ntwo\nthree\n")
            self.assertEqual(int(done.stdout), facts["last_lsn"] + 2)
            done = raftctl("append", "stray", cwd=old_dir, check=False)
            self.assertEqual(done.returncode, 7, done.stderr)
            self.assertIn("is in another cluster", done.stderr)

            load = Load(cluster, writer_type=PacedWriter)
            for writer in load.writers:
                writer.name_ = "new-" + writer.name_
            with load:
                load.progress(50)
                cluster.kill(cluster.wait_leader())
                load.progress(50)
                load.finish()
            cluster.run("start")
            until(lambda: cluster.status()["state"] == "healthy", "three members")
            for name in cluster.names:
                cluster.run("wait", "caught-up", name)
            self.assertGreater(verify(cluster, load.writers), facts["last_lsn"] + 2)

    @long_tier
    def test_report_follows_a_trim_past_an_expired_hold(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin="old\n" * 100)
            cluster.run("cursor", "set", "audit", 1, "--hold-max", "1MiB")
            cluster.run("snapshot", "take")
            cluster.run("append", stdin=("x" * 10_000 + "\n") * 200)
            cluster.run("trim", "--yes", "--before", 150)
            self.assertEqual(cluster.records("n1")[0][0], 150)
            cluster.kill("n1")
            facts = self.facts(cluster, "n1")
            self.assertEqual((facts["first_lsn"], facts["last_lsn"]), (150, 300))

    def recovered(self, cluster, directory, into):
        """Recovers the stopped member n1 of the cluster in `directory` into `into`, and starts the new cluster."""
        cluster.run("recover", "--force-new-cluster", directory / "n1" / "data", "--into", into, "--yes")
        cluster.dir = into
        cluster.run("start")

    @long_tier
    def test_archives_survive_repeated_recovery_and_restore(self):
        with Cluster(3) as cluster:
            for begin in (0, 100):
                cluster.run("append", "--producer", "job", *(["--resume"] if begin else []),
                            stdin="".join(f"{n}\n" for n in range(begin + 100)))
                cluster.run("snapshot", "take")
            cluster.run("cursor", "set", "audit", "40")
            cluster.run("trim", "--yes", "--before", 101)
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(200, 230)))
            expected = cluster.records("n1")
            self.assertEqual(expected, [(n + 1, str(n)) for n in range(100, 230)])
            cluster.run("wait", "caught-up", "n1")
            cluster.kill(*cluster.names)
            facts = self.facts(cluster, "n1")
            self.assertEqual((facts["first_lsn"], facts["last_lsn"]), (101, 230))
            done = cluster.run("recover", "--force-new-cluster", "n1/data", "--to", 220, "--dry-run", check=7)
            self.assertIn("archives have been trimmed since the last snapshot", done.stderr)
            archives = sorted((cluster.dir / "n1" / "data" / "snapshot").glob("*.zst"))
            self.recovered(cluster, cluster.dir, cluster.work / "second")
            self.assertEqual(cluster.records("n1"), expected)
            taken = sorted((cluster.dir / "n1" / "data" / "snapshot").glob("*.zst"))
            self.assertEqual([path.name for path in taken], [path.name for path in archives])
            # Producers and cursors are preserved, whether they are in the snapshot or in the log after it.
            done = cluster.run("append", "--producer", "job", "--resume", stdin="".join(f"{n}\n" for n in range(201)))
            self.assertEqual(done.stdout.split()[-1], "231")
            self.assertIn("audit", cluster.run("cursor", "list").stdout)
            for name in ("n2", "n3"):
                cluster.run("member", "add", name, "--local")
            until(lambda: cluster.status()["state"] == "healthy", "three members")
            cluster.run("verify", "--deep")
            expected = cluster.records("n2")
            file = cluster.work / "save.tar"
            cluster.run("snapshot", "save", file)
            cluster.run("stop")

            # Recover a cluster that was restored from a backup and has accepted appends since.
            cluster.run("snapshot", "restore", file, cluster.work / "third", "--nodes", 1)
            cluster.dir = cluster.work / "third"
            cluster.run("start")
            cluster.run("append", "behind the restore")
            cluster.run("stop")
            self.recovered(cluster, cluster.dir, cluster.work / "fourth")
            self.assertEqual(cluster.records("n1"), [*expected, (232, "behind the restore")])
            cluster.run("snapshot", "take")
            cluster.run("stop")
            cluster.run("fsck")
            archive = sorted((cluster.dir / "n1" / "data" / "snapshot").glob("*.zst"))[0]
            content = bytearray(archive.read_bytes())
            content[40] ^= 1
            archive.write_bytes(content)
            done = cluster.run("recover", "--force-new-cluster", cluster.dir / "n1" / "data", "--into",
                               cluster.work / "fifth", "--yes", check=8)
            self.assertIn(f"{archive.name} at byte", done.stderr)
            self.assertFalse((cluster.work / "fifth").exists())

    def test_rejects_running_corrupt_or_invalid_source(self):
        with Cluster(3) as cluster:
            cluster.run("append", "a record to be hurt")
            cluster.run("append", "and one behind it")
            done = cluster.run("recover", "--force-new-cluster", "n1/data", "--yes", check=7)
            self.assertIn("is in use by process", done.stderr)
            done = cluster.run("recover", "n1/data", check=2)
            self.assertIn("--force-new-cluster", done.stderr)
            done = cluster.run("recover", "--force-new-cluster", "n1", check=7)
            self.assertIn("is in use by process", done.stderr)
            cluster.run("recover", "--force-new-cluster", "n9/data", check=6)
            for command in (("recover", "--force-new-cluster", ".", "--dry-run"), ("snapshot", "restore", ".", "../y")):
                done = cluster.run(*command, check=6)  # no hint may suggest removing the cluster directory
                self.assertIn("is not a data directory", done.stderr)
            cluster.kill(*cluster.names)
            segment = min((cluster.dir / "n1" / "data" / "wal").glob("*01.wal"))
            content = bytearray(segment.read_bytes())
            content[content.index(b"a record to be hurt")] ^= 1
            segment.write_bytes(content)
            done = cluster.run("recover", "--force-new-cluster", "n1/data", "--yes", check=8)
            self.assertIn(f"{segment.name} at byte", done.stderr)
            (cluster.dir / "n2" / "data" / "identity.toml").unlink()
            done = cluster.run("recover", "--force-new-cluster", "n2/data", "--yes", check=7)
            self.assertIn("incomplete or was emptied", done.stderr)
            self.assertFalse((cluster.work / "demo-recovered").exists())

    def test_refuses_while_the_original_cluster_is_available(self):
        with Cluster(3) as cluster:
            cluster.run("append", "one")
            cluster.run("stop", "n1")
            cluster.run("wait", "leader")
            for command in (("recover", "--force-new-cluster", "n1/data"), ("snapshot", "restore", "n1", "../new")):
                for flag in ("--dry-run", "--yes"):
                    done = cluster.run(*command, flag, check=7)
                    self.assertIn("the original cluster is still available: demo is degraded: ", done.stderr)
                    self.assertIn("hint: restart this member with raftctl start n1,", done.stderr)
            cluster.kill("n2")  # n3 alone has no quorum, even if it still reports a leader
            cluster.run("snapshot", "restore", "n1", "../new", "--nodes", 0, "--yes", check=2)
            self.assertIn("n1 of demo: term ", cluster.run("snapshot", "restore", "n1", "../new", "--dry-run").stdout)
            self.assertEqual([path.name for path in cluster.work.iterdir()], ["demo"])
            cluster.run("recover", "--force-new-cluster", "n1", "--yes")

    def test_each_recovery_gets_a_new_cluster_id(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("stop")
            ids = set()
            for into in ("first", "second"):  # --cluster must not determine the new cluster ID
                created = json.loads(cluster.run("--cluster", cluster.dir, "recover", "--force-new-cluster", "n1/data",
                                                 "--yes", "--into", cluster.work / into, "-o", "json").stdout)
                ids |= {created["new_cluster_id"], created["cluster_id"]}
            self.assertEqual(len(ids), 3)

    def test_a_restored_tls_cluster_does_not_start_without_tls(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.run("append", "secret")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            # Repacking loses the TLS marker.
            subprocess.run("mkdir files && tar xf backup.tar -C files && cd files && tar cf ../repacked.tar *",
                           shell=True, cwd=cluster.work, check=True)
            done = raftctl("snapshot", "restore", "repacked.tar", "unknown", cwd=cluster.work)
            self.assertIn("cannot determine whether the original cluster used TLS", done.stderr)
            done = raftctl("snapshot", "restore", "backup.tar", "new", "--base-port", BASE_PORT, "-o", "json",
                           cwd=cluster.work)
            self.assertIn("the original cluster used TLS, so", done.stderr)
            cluster.dir = cluster.work / "new"
            self.assertIn("tls init", cluster.run("start", check=False).stderr)
            self.assertFalse(cluster.alive("n1"))
            cluster.run("tls", "init")
            cluster.run("start")
            self.assertEqual(cluster.records("n1"), [(1, "secret")])

    def test_recovered_tls_cluster_does_not_start_without_tls(self):
        """An old `exposure = "unencrypted"` is irrelevant once the member has certificates, and must not be copied."""
        with Cluster(1, start=False) as cluster:
            cluster.configure("n1", "listen", exposure="unencrypted")
            cluster.run("tls", "init")
            self.assertIn('exposure = "loopback"', (cluster.dir / "n1" / "raftd.toml").read_text())
            cluster.configure("n1", "listen", exposure="unencrypted")
            cluster.run("recover", "--force-new-cluster", "n1/data", "--yes")
            created = (cluster.work / "demo-recovered" / "n1" / "raftd.toml").read_text()
            self.assertNotIn('exposure = "unencrypted"', created)
            # Without certificates, the member must not start even on loopback, which other local users can reach.
            cluster.dir = cluster.work / "demo-recovered"
            self.assertIn("tls init", cluster.run("start", check=False).stderr)
            cluster.run("tls", "init")
            cluster.run("start")


class OldMembers(unittest.TestCase):
    def test_lost_members_return_after_two_recoveries(self):
        self.check_return_after_two_recoveries()

    @long_tier
    def test_lost_members_with_the_clusters_own_ca_return_after_two_recoveries(self):
        self.check_return_after_two_recoveries("--tls")

    def check_return_after_two_recoveries(self, *flags):
        with Cluster(3, gateways=3, flags=flags) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "take")
            cluster.run("stop")
            second, third = cluster.work / "second", cluster.work / "third"
            cluster.run("recover", "--force-new-cluster", "n3", "--into", second, "--yes")
            if flags:
                raftctl("tls", "init", cwd=second)
            raftctl("recover", "--force-new-cluster", "n3", "--into", third, "--yes", cwd=second)
            if flags:
                shutil.copytree(cluster.dir / "tls/authority", third / "tls/authority")
                self.assertIn("a lost machine may have its keys", raftctl("tls", "init", cwd=third, check=7).stderr)
                shutil.rmtree(third / "tls/authority")
                raftctl("tls", "init", cwd=third)
            raftctl("start", cwd=third)
            self.assertIn("a recovery has replaced", cluster.run("start", check=7).stderr)  # n3's address is taken.
            cluster.run("start", "n1", "n2", check=False)
            until(lambda: all((cluster.dir / name / "data" / "replaced").exists() and not cluster.alive(name)
                              for name in ("n1", "n2")), "the old members stop")
            self.assertIn("old_member: n3 has found a member", raftctl("why", cwd=third, check=10).stdout)
            for command in ("start", "status", "why", "append fork", "recover --force-new-cluster n1 --yes"):
                done = cluster.run(*command.split(), check=False)
                self.assertIn(done.returncode, (3, 7, 9), command)  # The new n3 has another ID, and maybe another CA.
                self.assertRegex(done.stdout + done.stderr, "(?s)a recovery has replaced.*Undo a recovery")
            daemon = subprocess.run([BUILD / "raftd", "--config", cluster.dir / "n1" / "raftd.toml"],
                                    capture_output=True, timeout=TIMEOUT, check=False)
            self.assertEqual(daemon.returncode, 23, daemon)
            self.assertNotIn("replaced", cluster.run("fsck", "n1").stdout)

            raftctl("stop", cwd=third)
            for name in ("n1", "n2"):
                (cluster.dir / name / "data" / "replaced").unlink()
            cluster.run("start")
            self.assertEqual(cluster.run("append", "two").stdout, "2\n")
            raftctl("destroy", "--yes", cwd=third)
            self.assertFalse(third.exists())  # An old key is valid again, and must not stay behind.

    def test_the_gateway_of_an_old_member_stops_serving(self):
        with Cluster(3, election_timeout=IMPATIENT) as cluster:
            url = cluster.url()
            cluster.kill(*cluster.names)
            cluster.run("recover", "--force-new-cluster", "n3", "--yes")
            cluster.run("start", "n1", "n2")
            cluster.run("append", "accepted by the old majority")
            raftctl("start", cwd=cluster.work / "demo-recovered")
            until(lambda: not cluster.alive("n1") and not cluster.alive("n2"), "the old members stop")
            for request in (urllib.request.Request(f"{url}/v1/records", b"fork"), f"{url}/readyz"):
                # The gateway may exit after it has accepted the connection.
                with self.assertRaises((urllib.error.URLError, ConnectionError)) as raised:
                    urllib.request.urlopen(request, timeout=TIMEOUT)
                self.assertGreaterEqual(getattr(raised.exception, "code", 503), 500)
            cluster.run("snapshot", "restore", "n1", "../rescued", "--nodes", 1, "--base-port", BASE_PORT + 20, "--yes")
            cluster.dir = cluster.work / "rescued"
            cluster.run("start")
            self.assertEqual(cluster.records("n1"), [(1, "accepted by the old majority")])

    def test_copies_never_disturb_the_original(self):
        with Cluster(3, gateways=0) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "take")
            cluster.run("stop")
            shutil.copytree(cluster.dir / "n3", cluster.work / "copy" / "n3")
            one = ("--nodes", 1, "--yes", "--base-port")
            raftctl("recover", "--force-new-cluster", "copy/n3", "--into", "drill", *one, BASE_PORT + 20,
                    cwd=cluster.work)
            raftctl("snapshot", "restore", "copy/n3", "restored", *one, BASE_PORT + 30, cwd=cluster.work)
            raftctl("snapshot", "restore", "drill/n1", "restored-drill", *one, BASE_PORT + 40, cwd=cluster.work)
            peer = tomllib.loads((cluster.dir / "cluster.toml").read_text())["member"][2]["peer"]
            cluster.run("start", "n1", "n2")
            original = cluster.dir
            for name in ("drill", "restored", "restored-drill"):
                # As after a change in DNS, the address of n3 leads to the copy.
                cluster.dir = cluster.work / name
                cluster.configure("n1", "listen", peer=peer)
                cluster.run("start")
                new_id = cluster.status()["cluster_id"]
                until(lambda: all(new_id in (original / old / "raftd.log").read_text() for old in ("n1", "n2")),
                      "the original has dialed the copy")
                self.assertIn("old_member", cluster.run("status").stdout)
                cluster.run("stop")
                cluster.dir = original
                cluster.run("append", name)

    @long_tier
    def test_recover_says_whether_it_stops_the_old_members(self):
        with Cluster(3, gateways=0) as cluster:
            def recover(name, *words):
                return cluster.run("recover", "--force-new-cluster", "n1", "--yes", "-q", "--into", cluster.work / name,
                                   *words).stderr

            stops = "permanently stops the original's members.*For a rehearsal, use raftctl snapshot restore"
            cluster.run("stop")
            self.assertRegex(recover("same"), stops)
            self.assertRegex(recover("rehearsal", "--nodes", 1, "--base-port", BASE_PORT), stops)
            self.assertRegex(recover("moved", "--nodes", 1, "--base-port", BASE_PORT + 20),
                             "cannot stop the old members.*none of their peer addresses")
            cluster.run("tls", "init")
            self.assertRegex(recover("encrypted"), stops)
            (cluster.dir / "n1/tls/member.key").unlink()
            self.assertRegex(recover("keyless"), "cannot stop the old members.*a new CA")

            restored = cluster.run("snapshot", "restore", "n2", "../restored", "--yes")
            self.assertIn("the new cluster keeps the name demo", restored.stderr)
            self.assertEqual(list((cluster.work / "restored").glob("*/tls")), [])

    @long_tier
    def test_members_that_return_after_a_restore_raise_the_alarm(self):
        for flags in [], ["--tls"]:
            with self.subTest(flags), Cluster(3, gateways=0, flags=flags) as cluster:
                cluster.run("append", "one")
                cluster.run("snapshot", "save", "../backup.tar")
                cluster.run("stop")
                restored = cluster.work / "restored"
                cluster.run("snapshot", "restore", "../backup.tar", restored, "--nodes", 1, "--base-port", BASE_PORT)
                if flags:
                    raftctl("tls", "init", cwd=restored)
                raftctl("start", cwd=restored)
                try:
                    raftctl("status", "--check", cwd=restored)
                    cluster.run("start", "n2", "n3", check=False)  # The new n1 may deny its query.
                    until(lambda cwd=restored: "old_member" in raftctl("status", cwd=cwd).stdout, "the alarm")
                    raftctl("status", "--check", cwd=restored, check=10)
                    self.assertTrue(cluster.alive("n2") and cluster.alive("n3"))
                finally:
                    raftctl("stop", cwd=restored)

    @long_tier
    def test_members_that_cannot_be_stopped_raise_the_alarm(self):
        with Cluster(3, gateways=0, flags=["--tls"]) as cluster:
            cluster.run("stop")
            recovered = cluster.work / "demo-recovered"
            cluster.run("recover", "--force-new-cluster", "n1", "--yes")
            (key,) = recovered.glob("n1/tls/replaced/*/member.key")
            key.write_text("corrupt")
            raftctl("tls", "init", cwd=recovered)
            raftctl("start", cwd=recovered)
            try:
                cluster.run("start", "n2", "n3", check=False)  # The new n1 may deny its query.
                until(lambda: "old_member peer=127.0.0.1 verified=false" in raftctl("status", cwd=recovered).stdout,
                      "the new cluster raises the alarm")
            finally:
                raftctl("stop", cwd=recovered)

    @long_tier
    def test_a_copy_with_the_same_port_on_another_host_replaces_nothing(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("stop")
            config, drill = cluster.work / "drill.toml", cluster.work / "drill"
            spec = (cluster.dir / "cluster.toml").read_text().replace("127.0.0.1", "127.0.0.2")
            config.write_text(spec.replace(tomllib.loads(spec)["cluster"]["id"], "0123456789abcdef" * 2))
            cluster.run("recover", "--force-new-cluster", "n1", "--config", config, "--into", drill, "--yes")
            raftctl("start", cwd=drill)
            cluster.run("start")
            cluster.run("why")


class Survivor(unittest.TestCase):
    def test_why_recommends_the_most_recent_log(self):
        with Cluster(5, gateways=0) as cluster:
            cluster.run("append", "a")
            cluster.run("stop", "n1")
            cluster.run("append", "b", "c")
            cluster.run("wait", "caught-up", "n2")
            cluster.run("stop")
            for name in ("n3", "n4", "n5"):
                shutil.rmtree(cluster.dir / name / "data")
            done = cluster.run("recover", "--force-new-cluster", "n1", "--dry-run")
            self.assertIn("warning: n2 has a more recent log", done.stderr)
            cluster.run("start", "n1", "--wait", "ready")
            hints = cluster.run("why", check=4).stderr
            self.assertIn("hint: raftctl start n2\n", hints)
            self.assertNotIn("recover", hints)
            cluster.run("start", "n2", "--wait", "ready")
            [command] = re.findall(r"To recover from n2, run: (.*)", cluster.run("why", check=4).stderr)
            for part in command.split(" && "):
                cluster.run(*part.split()[1:], *(["--yes"] if "recover" in part else []))
            cluster.dir = cluster.work / "demo-recovered"
            cluster.run("start")
            self.assertEqual(cluster.records("n2"), [(1, "a"), (2, "b"), (3, "c")])

    def test_a_more_recent_backup_is_the_source(self):
        with Cluster(3, gateways=0, flags=["--tls"]) as cluster:
            cluster.run("append", "a")
            cluster.run("snapshot", "save", "../older.tar")
            cluster.run("append", "b")
            cluster.run("wait", "caught-up", "n2")
            cluster.run("stop", "n2")
            cluster.run("append", "only in the backup")
            cluster.run("snapshot", "save", "../newer.tar")
            recover = ("recover", "--force-new-cluster")
            self.assertIn("is still available", cluster.run(*recover, "../newer.tar", "--yes", check=7).stderr)
            cluster.kill("n1", "n3")
            for name in ("n1", "n3"):
                (cluster.dir / name).rename(cluster.work / name)

            self.assertIn("recover --force-new-cluster BACKUP", cluster.run(*recover, "n2", "--dry-run").stderr)
            self.assertIn("n2 has a more recent log", cluster.run(*recover, "../older.tar", "--dry-run").stderr)
            done = cluster.run(*recover, "../newer.tar", check=2)
            self.assertRegex(done.stdout, "the backup of demo: term .*LSN 1 to 3")
            self.assertNotIn("more recent log", done.stderr)
            for flags, remedy in (((), "--into DIR"), (("--into", "new"), "--nodes N")):
                done = raftctl(*recover, "newer.tar", "--yes", *flags, cwd=cluster.work, check=2)
                self.assertIn(remedy, done.stderr)

            cluster.run(*recover, "../newer.tar", "--yes")
            old, cluster.dir = cluster.dir, cluster.work / "demo-recovered"
            cluster.run("tls", "init")
            cluster.run("start")
            self.assertEqual(cluster.records("n2"), [(1, "a"), (2, "b"), (3, "only in the backup")])
            for name in ("n1", "n3"):
                (cluster.work / name).rename(old / name)
            raftctl("start", "n1", "n3", cwd=old, check=False)
            until(lambda: all((old / name / "data/replaced").exists() for name in ("n1", "n3")), "the old members stop")

    @long_tier
    def test_a_backup_from_before_a_move_takes_the_new_address(self):
        with Cluster(3, gateways=0, flags=["--tls"]) as cluster:
            cluster.run("append", "a")
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("member", "set", "n1", "--peer", f"127.0.0.1:{BASE_PORT + 49}")
            cluster.run("stop")
            recover = ("recover", "--force-new-cluster", "../backup.tar", "--yes")

            # A file without a base is no evidence of a move.
            file = cluster.dir / "cluster.toml"
            original = file.read_text()
            edited = original.replace(f':{BASE_PORT + 49}"', f':{BASE_PORT + 48}"')
            file.write_text(re.sub(r"config_index = .*", "", edited))
            cluster.run(*recover, "--into", "../unmoved")
            self.assertNotIn(f':{BASE_PORT + 48}"', (cluster.work / "unmoved/cluster.toml").read_text())
            file.write_text(original)

            self.assertIn("assumes that n1 has moved", cluster.run(*recover).stderr)
            old, cluster.dir = cluster.dir, cluster.work / "demo-recovered"
            cluster.run("tls", "init")
            cluster.run("start")
            raftctl("start", "n2", "n3", cwd=old, check=False)
            until(lambda: all((old / name / "data/replaced").exists() for name in ("n2", "n3")), "the old members stop")

            rescue = raftctl("snapshot", "restore", "n2", "../rescued", "--nodes", 1, "--yes", cwd=old)
            self.assertNotIn("recover", rescue.stderr)


class Settings(unittest.TestCase):
    def recover(self, cluster, into, *flags):
        """Recovers n1 quietly. Returns the warnings and each new member's `http`."""
        done = cluster.run("recover", "--force-new-cluster", "n1", "--yes", "-q", "--into", f"../{into}", *flags)
        members = tomllib.loads((cluster.work / into / "cluster.toml").read_text())["member"]
        return done.stderr, [member["http"] for member in members]

    @long_tier
    def test_a_gateway_that_was_off_stays_off(self):
        with Cluster(1, start=False, flags=["--no-http"]) as cluster:
            self.assertEqual(self.recover(cluster, "one"), ("", ["off"]))
            self.assertEqual(self.recover(cluster, "two", "--nodes", 2), ("", ["off", "off"]))

    @long_tier
    def test_the_gateway_keeps_its_address(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            file, address = cluster.dir / "cluster.toml", f"127.0.0.2:{BASE_PORT + 9}"
            file.write_text(re.sub(r'http = ".*"', f'http = "{address}"', file.read_text()))
            self.assertEqual(self.recover(cluster, "new")[1], [address])

    @long_tier
    def test_lost_settings_are_reported(self):
        with Cluster(1, start=False, flags=["--tls", "--kafka"]) as cluster:
            (cluster.dir / "n1/gateway.toml").write_text("format = 1\nkafka_auto_create_topics = false\n")
            cluster.configure("n1", "raft", election_timeot="1s")
            warnings, _ = self.recover(cluster, "new")
            for text in ("may turn off TLS", "n1/gateway.toml is not copied", "no Kafka listener"):
                self.assertIn(text, warnings)


if __name__ == "__main__":
    main()
