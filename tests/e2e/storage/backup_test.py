"""Tests backups of a running cluster and restores: with a different number of members, on several machines, up to a
record or a time, and from invalid files. Also tests incremental backups."""

import contextlib
import fcntl
import hashlib
import io
import json
import os
import pathlib
import re
import shutil
import signal
import stat
import subprocess
import tarfile
import unittest
import unittest.mock
from concurrent.futures import ThreadPoolExecutor

from tests.harness.cluster import BASE_PORT, BUILD, ENVIRONMENT, Cluster, Load, main, raftctl, run_foreground, until
from tests.harness.tiers import fast_tier, long_tier

PORTS = BASE_PORT + 40  # base port of restored clusters


class Restored(Cluster):
    """A cluster in a directory that was created by a restore. Its processes are stopped on exit."""

    def __init__(self, work, directory, names, first=()):
        super().__init__(0)
        self.names, self.dir, self.first = names, directory, first  # members to start; empty means all

    def __enter__(self):
        self.run("start", *self.first)
        return self


def restore(cluster, *arguments, check=True):
    return cluster.run("snapshot", "restore", *arguments, check=check)


def files_of(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in sorted(directory.rglob("*"))
            if path.is_file()}


class Backup(unittest.TestCase):
    def save(self, cluster, name="save.tar", *flags):
        file = cluster.work / name
        output = json.loads(cluster.run("snapshot", "save", file, "-o", "json", *flags).stdout)
        self.assertEqual(output["sha256"], hashlib.sha256(file.read_bytes()).hexdigest())
        self.assertEqual(output["bytes"], file.stat().st_size)
        return file, output

    def records(self, cluster, name, upto=None):
        records = cluster.records(name)
        self.assertEqual([lsn for lsn, _ in records], list(range(1, len(records) + 1)))
        return records if upto is None else records[:upto]

    def test_save_leaves_no_file_if_sync_fails_with_enospc(self):
        shim = BUILD / "libraftd_disk_shim.so"
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            other_dir = cluster.work / "backups"
            other_dir.mkdir()
            full = {"LD_PRELOAD": str(shim), "RAFTD_SHIM_DIR": str(other_dir), "RAFTD_SHIM_FAULT": "sync:1:ENOSPC:once"}
            with unittest.mock.patch.dict(ENVIRONMENT, full):
                done = cluster.run("snapshot", "save", other_dir / "a.tar", "-o", "json", check=1)
            self.assertIn("No space left", json.loads(done.stdout)["error"]["message"])
            self.assertEqual(list(other_dir.iterdir()), [])

    @fast_tier
    def test_save_outlasts_a_pause_of_the_member_that_is_shorter_than_the_timeout(self):
        with Cluster(1) as cluster:
            # The backup must be larger than the chunks that are requested ahead.
            cluster.run("append", "-q", stdin="".join(os.urandom(500_000).hex() + "\n" for _ in range(20)))
            with subprocess.Popen(["raftctl", "snapshot", "save", "-", "--timeout", "5m"], cwd=cluster.dir,
                                  env=ENVIRONMENT, stdout=subprocess.PIPE) as save, ThreadPoolExecutor(1) as pool:
                save.stdout.read(1)
                cluster.signal("n1", signal.SIGSTOP)
                rest = pool.submit(save.stdout.read)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    save.wait(3)  # longer than the timeout with which the command chooses a member
                cluster.signal("n1", signal.SIGCONT)
                self.assertGreater(len(rest.result()), 10_000_000)
            self.assertEqual(save.returncode, 0)

    def test_save_says_that_there_is_no_backup_if_the_member_fails(self):
        with Cluster(1) as cluster:
            cluster.run("append", "-q", stdin="".join(os.urandom(500_000).hex() + "\n" for _ in range(20)))
            for failure, timeout in ((signal.SIGSTOP, "2s"), (signal.SIGKILL, "5m")):
                with subprocess.Popen(["raftctl", "snapshot", "save", "-", "--timeout", timeout], cwd=cluster.dir,
                                      env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as save:
                    save.stdout.read(1)
                    cluster.signal("n1", failure)
                    stderr = save.communicate()[1].decode()
                if failure == signal.SIGSTOP:
                    cluster.signal("n1", signal.SIGCONT)
                self.assertRegex(stderr, "no complete backup was written: .*\nhint: .*--member")

    def test_messages_stay_out_of_data_on_standard_output(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("checkpoint", "put", "--name", "app", "-", "--upto", 1, stdin="state")
            file = cluster.work / "mixed"

            def run_mixed(*arguments, check=True):  # as nohup does on a terminal
                with open(file, "wb") as output:
                    subprocess.run(["raftctl", *arguments, "-v", "--progress", "always"], cwd=cluster.dir,
                                   env=ENVIRONMENT, stdout=output, stderr=output, check=check)

            for command, data in (("checkpoint get --name app", "state"), ("get 1", "one"),
                                  ("tail --format nul", "one\0"),
                                  ("tail --format length", "\0\0\0\3one")):
                with self.subTest(command):
                    run_mixed(*command.split())
                    self.assertEqual(file.read_text(), data)
            run_mixed("tail", "--format", "length", "--from", "9", check=False)
            self.assertTrue(file.read_text().startswith("raftctl: "))
            run_mixed("snapshot", "save", "-")
            cluster.run("snapshot", "verify", file)

    def test_backup_includes_checkpoint_and_cursor_after_the_last_record(self):
        with Cluster(1) as cluster:
            for begin in (0, 100, 200):
                cluster.run("append", stdin="".join(f"{n}\n" for n in range(begin, begin + 100)))
                cluster.run("snapshot", "take")
            (cluster.work / "state.bin").write_bytes(b"the application's state" * 1000)
            cluster.run("checkpoint", "put", "--name", "app", cluster.work / "state.bin", "--upto", 300, "--trim",
                        "--yes")
            cluster.run("cursor", "set", "audit", "301")
            file, output = self.save(cluster)
            self.assertEqual((output["first_lsn"], output["lsn"]), (301, 300))
            cluster.run("stop")
            restore(cluster, file, cluster.work / "new", "--nodes", 1, "--base-port", PORTS)
            with Restored(cluster.work, cluster.work / "new", ["n1"]) as new:
                result = cluster.work / "got.bin"
                new.run("checkpoint", "get", "--name", "app", result)
                self.assertEqual(result.read_bytes(), (cluster.work / "state.bin").read_bytes())
                self.assertIn("audit", new.run("cursor", "list").stdout)
                self.assertEqual(new.run("append", "next").stdout.split()[-1], "301")

    def test_follower_backup_under_load_restores_to_one_and_three_members(self):
        with Cluster(3, start=False) as cluster:
            for name in cluster.names:
                cluster.configure(name, "log", segment_bytes="1MiB", buffer_bytes="2MiB")
                cluster.configure(name, "snapshot", wal_keep_bytes="4MiB")
            cluster.run("start")
            cluster.run("append", "--producer", "job", stdin="".join(f"job-{n}\n" for n in range(3)))
            cluster.run("append", stdin="".join(f"large-{n}-{'x' * 20000}\n" for n in range(200)))
            cluster.run("cursor", "set", "audit", "2")
            follower = next(name for name in cluster.names if name != cluster.wait_leader())
            with Load(cluster) as load:
                load.progress(100)
                before = [dict(writer.acknowledged) for writer in load.writers]
                file, output = self.save(cluster, "save.tar", "--member", follower)
                load.progress(100)
                load.finish()
            self.assertEqual(output["member"], follower)
            cluster.run("snapshot", "save", file, check=7)  # the file exists
            cluster.run("snapshot", "save", file, "--force")
            self.assertEqual([], list(cluster.work.glob("*.unfinished")))
            self.inspect(cluster, file)
            saved = self.records(cluster, follower)
            old_endpoint = next(m["client"] for m in self.members(cluster) if m["name"] == follower)
            cluster.run("stop")

            directory = cluster.work / "alone"
            created = json.loads(restore(cluster, file, directory, "--nodes", 1, "--base-port", PORTS,
                                         "-o", "json").stdout)
            self.assertEqual([m["id"] for m in created["members"]], [4])
            self.assertGreaterEqual(created["lsn"], output["lsn"])
            restore(cluster, file, directory, check=7)  # a restore never overwrites
            with Restored(cluster.work, directory, ["n1"]) as alone:
                records = self.records(alone, "n1")
                self.assertEqual(records, saved[:len(records)])
                at = {record: lsn for lsn, record in records}
                for acknowledged in before:
                    for record, lsn in acknowledged.items():
                        self.assertEqual(at.get(record), lsn)
                end = len(records)
                self.assertEqual(int(alone.run("append", "behind").stdout), end + 1)
                # P3 holds for the restored data: the producer resumes, and the cursor keeps its position.
                self.assertEqual(alone.run("append", "--producer", "job", "--resume",
                                           stdin="".join(f"job-{n}\n" for n in range(4))).stdout, f"{end + 2}\n")
                self.assertEqual(json.loads(alone.run("cursor", "get", "audit", "-o", "json").stdout)["lsn"], 2)
                self.check_old_clients(cluster, alone)
                # Members that are added later receive the restored records.
                alone.run("member", "add", "n2", "--local")
                alone.run("member", "add", "n3", "--local")
                alone.names += ["n2", "n3"]
                alone.run("append", "with three")
                alone.run("snapshot", "take")
                alone.run("wait", "caught-up", "n3")
                self.assertEqual(self.records(alone, "n3"), self.records(alone, "n1"))
                self.assertEqual(alone.run("verify").returncode, 0)
                self.assertTrue(old_endpoint)
                alone.run("verify", "--deep")
                # Back up the restored cluster from one of the added members, and restore that backup too.
                second, _ = self.save(alone, cluster.work / "second.tar", "--member", "n3")
                complete = self.records(alone, "n1")
            restore(cluster, second, cluster.work / "again", "--nodes", 3, "--base-port", PORTS)
            with Restored(cluster.work, cluster.work / "again", ["n1", "n2", "n3"]) as again:
                self.assertEqual(self.records(again, "n2"), complete)
                self.assertEqual(int(again.run("append", "on").stdout), len(complete) + 1)

    def members(self, cluster):
        text = (cluster.dir / "cluster.toml").read_text()
        return [dict(re.findall(r'^(\w+) = "([^"]*)"', block, re.M)) for block in text.split("[[member]]")[1:]]

    def inspect(self, cluster, file):
        """Checks the backup with tar and zstd, and with `snapshot inspect` and `snapshot verify`."""
        names = subprocess.run(["tar", "tf", file], capture_output=True, text=True, check=True).stdout.split()
        self.assertEqual(names[0], "CURRENT")
        unpacked = cluster.work / "unpacked"
        unpacked.mkdir()
        subprocess.run(["tar", "xf", file, "-C", unpacked], check=True)
        archives = list(unpacked.glob("*.zst"))
        self.assertGreaterEqual(len(archives), 1)
        for archive in archives:
            content = subprocess.run(["zstd", "-dcq", archive], capture_output=True, check=True).stdout
            self.assertTrue(archive.stem.endswith(hashlib.sha256(content).hexdigest()[:32]), archive)
        for command in ("inspect", "verify"):
            inspected = json.loads(cluster.run("snapshot", command, file, "-o", "json").stdout)
            self.assertTrue(inspected["ok"])
            self.assertEqual(len(inspected["files"]), 1 + len(archives))
        out = subprocess.run(["raftctl", "snapshot", "save", "-", "-q"], cwd=cluster.dir, env=ENVIRONMENT,
                             capture_output=True, check=True).stdout
        with tarfile.open(fileobj=io.BytesIO(out)) as tar:
            self.assertEqual(tar.getnames()[0], "CURRENT")

    def check_old_clients(self, cluster, restored):
        """Checks that the new cluster rejects every request from a client that uses the old cluster ID (H24)."""
        text = (cluster.dir / "cluster.toml").read_text()
        address = next(m["client"] for m in self.members(restored))
        stale = cluster.work / "stale"
        stale.mkdir()
        (stale / "cluster.toml").write_text(re.sub(r'client = "[^"]*"', f'client = "{address}"', text, count=1))
        for command in (["append", "stray"], ["append", "--producer", "job", "--resume", "stray"],
                        ["tail", "-n", "1"], ["tail", "--cursor", "audit", "--count", "1"], ["cursor", "get", "audit"],
                        ["snapshot", "save", "stray.tar"]):
            done = raftctl(*command, cwd=stale, check=False)
            self.assertNotEqual(done.returncode, 0, command)
            self.assertIn("another cluster", done.stderr, command)

    def restore_apart(self, cluster, saves, joined):
        """Restores each backup of `saves` (member number -> file) separately, as if on its own machine, and moves the
        members into `joined`. Returns the JSON output and the snapshot files of each restore."""
        joined.mkdir(exist_ok=True)
        seen = []
        for i, file in saves.items():
            text = ('format = 1\n[cluster]\nname = "fresh"\nid = "0123456789abcdef0123456789abcdef"\n'
                    'config_index = 1\n')
            for n in range(1, 4):
                text += (f'[[member]]\nid = {n}\nname = "m{n}"\npeer = "127.0.0.1:{PORTS + n}"\n'
                         f'client = "127.0.0.1:{PORTS + 10 + n}"\nrole = "voter"\npriority = 0\ndata = "m{n}"\n')
            complete = cluster.work / "cluster.toml"
            complete.write_text(re.sub(r'data = "m(?!%d)\d"\n' % i, "", text))
            directory = cluster.work / f"machine{i}"
            created = json.loads(restore(cluster, file, directory, "--config", complete, "-o", "json").stdout)
            seen.append((created, files_of(directory / f"m{i}" / "data" / "snapshot")))
            (directory / f"m{i}").rename(joined / f"m{i}")
            shutil.rmtree(directory)
            for member in reversed(created["members"]):
                number = int(member["name"][1:])
                text = text.replace(f"[[member]]\nid = {number}\n", f"[[member]]\nid = {member['id']}\n")
            (joined / "cluster.toml").write_text(text)
        return seen

    def test_restores_on_several_machines_are_identical(self):
        with Cluster(3) as cluster:
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(100)))
            file, _ = self.save(cluster)
            cluster.run("stop")
            joined = cluster.work / "joined"
            seen = self.restore_apart(cluster, {1: file, 2: file, 3: file}, joined)
            for created, files in seen:
                self.assertEqual([m["id"] for m in created["members"]], [4, 5, 6])
                self.assertEqual((created["genesis"], files), (seen[0][0]["genesis"], seen[0][1]))
            with Restored(cluster.work, joined, ["m1", "m2", "m3"]) as fresh:
                self.assertEqual(fresh.records("m3"), [(n + 1, str(n)) for n in range(100)])
                self.assertEqual(fresh.run("append", "on").stdout, "101\n")
                until(lambda: fresh.status()["state"] == "healthy", "three members")
            # The old cluster.toml is rejected, because one cluster ID would then have two histories.
            done = restore(cluster, file, cluster.work / "same", "--config", cluster.dir / "cluster.toml", check=7)
            self.assertIn("has the same ID as the original cluster", done.stderr)

    @long_tier
    def test_restored_cluster_file_can_be_applied(self):
        """The new cluster.toml must have the current config_index, or `member apply` rejects it as out of date."""
        with Cluster(1) as cluster:
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(100)))
            file, _ = self.save(cluster)
            cluster.run("append", "behind the snapshot")
            cluster.run("stop")
            self.assertIn("nothing would be lost", restore(cluster, file, cluster.work / "unasked", "--dry-run").stdout)
            done = restore(cluster, "n1/data", cluster.work / "unasked", check=2)
            self.assertIn("losing any records that exist only elsewhere; nothing was done", done.stderr)
            self.assertFalse((cluster.work / "unasked").exists())
            for source, last in ((file, 100), (cluster.dir / "n1" / "data", 101)):
                directory = cluster.work / f"of-{source.name}"
                restore(cluster, source, directory, "--nodes", 1, "--base-port", PORTS, "--yes")
                with Restored(cluster.work, directory, ["n1"]) as new:
                    self.assertEqual(len(self.records(new, "n1")), last)
                    expected = directory / "cluster.toml"
                    expected.write_text(expected.read_text().replace("priority = 0", "priority = 3"))
                    new.run("member", "apply", "cluster.toml", "--yes")

    def two_saves(self, cluster):
        cluster.run("append", stdin="".join(f"{n}\n" for n in range(10)))
        older, _ = self.save(cluster, "older.tar")
        cluster.run("append", "--batch", 1, stdin="".join(f"{n}\n" for n in range(10, 100)))
        newer, _ = self.save(cluster, "newer.tar")
        cluster.run("stop")
        return older, newer

    def test_member_restored_from_a_different_backup_is_rejected(self):
        """Otherwise the member would acknowledge records that it lacks, and a single disk failure could lose them."""
        with Cluster(1) as cluster:
            older, newer = self.two_saves(cluster)
            joined = cluster.work / "joined"
            self.restore_apart(cluster, {1: older, 2: newer, 3: older}, joined)
            with Restored(cluster.work, joined, ["m1", "m2", "m3"], ["m1", "m3"]) as fresh:
                code, output = run_foreground(fresh, "m2")
                self.assertEqual(code, 23, output)
                self.assertIn("have the same cluster ID", output)
                self.assertIn("with the same backup", output)
                self.assertEqual(fresh.run("append", "on").stdout, "11\n")
                # If only two members are up and they differ, neither is known to be wrong. Both keep running, but they
                # do not form a quorum.
                fresh.kill("m3")
                fresh.run("start", "m2", "--wait", "none")
                until(lambda: "refused_by_peer" in (joined / "m2" / "raftd.log").read_text(), "a refusal")
                done = fresh.run("--timeout", "2s", "append", "on one disk", check=False)
                self.assertNotEqual(done.returncode, 0, done.stdout)
                self.assertTrue(fresh.alive("m1") and fresh.alive("m2"))

    def test_member_from_an_earlier_restore_does_not_stop_the_others(self):
        with Cluster(1) as cluster:
            older, newer = self.two_saves(cluster)
            joined = cluster.work / "joined"
            self.restore_apart(cluster, {1: older, 2: older, 3: older}, joined)
            with Restored(cluster.work, joined, ["m1", "m2", "m3"]) as fresh:
                fresh.run("append", "of the first restore")
                for save in (older, newer):  # first the same backup again, then a different one
                    fresh.kill("m1", "m2")
                    for name in ("m1", "m2"):
                        shutil.rmtree(joined / name)
                    self.restore_apart(cluster, {1: save, 2: save}, joined)
                    fresh.run("start", "m1", "m2")
                    lsn = int(fresh.run("append", "of the next one").stdout)
                    self.assertEqual(lsn, 11 if save == older else 101)
                    for name in ("m1", "m2"):
                        self.assertTrue(fresh.alive(name))
                        self.assertEqual(fresh.records(name)[-1], (lsn, "of the next one"))
                    if save == older:
                        until(lambda: "recreate it on every machine" in
                              fresh.run("why", "-o", "json", check=False).stdout, "a hint about m3")

    @long_tier
    def test_restore_with_config_requires_a_time_zone(self):
        with Cluster(1) as cluster:
            older, _ = self.two_saves(cluster)
            done = restore(cluster, older, cluster.work / "new", "--config", cluster.work / "cluster.toml",
                           "--to", "@2026-12-20T10:57", check=2)
            self.assertIn("has no time zone", done.stderr)

    @fast_tier
    def test_restores_up_to_an_lsn_or_a_time(self):
        with Cluster(1) as cluster:
            for n in range(30):
                cluster.run("append", f"record {n + 1}", "--producer", "job")
            stamps = [json.loads(line)["timestamp_ms"] for line in
                      cluster.run("tail", "-n", "all", "-o", "jsonl").stdout.splitlines()]
            file, _ = self.save(cluster)
            cluster.run("stop")
            restore(cluster, file, cluster.work / "beyond", "--to", 31, check=6)
            restore(cluster, file, cluster.work / "early", "--to", "@2001-01-01", check=6)
            restore(cluster, file, cluster.work / "what", "--to", "first", check=2)
            restore(cluster, file, cluster.work / "early", "--to", "-1h", check=6)
            # Records may have been appended between the backup and this time.
            later = restore(cluster, file, cluster.work / "later", "--to", "-0s", "--yes", check=6)
            for number, location in enumerate(("end", "@" + re.search(r"last entry is from (\S+)", later.stderr)[1])):
                whole = cluster.work / f"whole{number}"
                restore(cluster, file, whole, "--to", location, "--base-port", PORTS)
                with Restored(cluster.work, whole, ["n1"]) as restored:
                    self.assertEqual(len(restored.records("n1")), 30)
            cut = cluster.work / "cut"
            restore(cluster, file, cut, "--to", 17, "--base-port", PORTS)
            with Restored(cluster.work, cut, ["n1"]) as short:
                self.assertEqual(short.records("n1"), [(n, f"record {n}") for n in range(1, 18)])
                self.assertEqual(short.run("append", "another 18").stdout, "18\n")
                self.assertEqual(short.run("get", "18").stdout, "another 18")
                # The restore has cut off records of the producer, so its count stays unknown, also after an append.
                refused = short.run("append", "--producer", "job", "--resume", stdin="first\n", check=7)
                self.assertIn("no longer knows how many records job", refused.stderr)
                self.assertEqual(short.run("append", "--producer", "job", stdin="first\n").stdout, "19\n")
                short.run("append", "--producer", "job", "--resume", stdin="first\nsecond\n", check=7)
                self.assertEqual(short.run("append", "--producer", "new", "--resume", stdin="first\n").stdout, "20\n")
                short.run("snapshot", "take")
                short.run("verify", "--deep")
            timed = cluster.work / "timed"
            restore(cluster, file, timed, "--to", f"@{stamps[11] / 1000:.3f}", "--base-port", PORTS)
            with Restored(cluster.work, timed, ["n1"]) as short:
                expected = sum(stamp <= stamps[11] for stamp in stamps)
                self.assertEqual(len(short.records("n1")), expected)

    def test_only_one_concurrent_restore_succeeds(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(50)))
            file, _ = self.save(cluster)
            cluster.run("stop")
            for turn in range(12):
                directory = cluster.work / f"new{turn}"
                command = [BUILD / "raftctl", "snapshot", "restore", file, directory, "--base-port", str(PORTS)]
                calls = [subprocess.Popen(command, stderr=subprocess.PIPE, text=True) for _ in range(4)]
                output = [call.communicate()[1] for call in calls]
                self.assertEqual(sorted(call.returncode for call in calls), [0, 7, 7, 7], output)
                self.assertEqual(sorted(path.name for path in directory.iterdir()), ["cluster.toml", "n1"])
                self.assertEqual([], list(cluster.work.glob("*.unfinished")))
            with Restored(cluster.work, directory, ["n1"]) as new:
                self.assertEqual(len(self.records(new, "n1")), 50)

    @fast_tier
    def test_force_replaces_only_a_regular_backup_file(self):
        with Cluster(1) as cluster:
            cluster.run("append", "x")
            device, pipe, link = (cluster.work / name for name in ("null", "pipe", "link"))
            os.mkfifo(pipe)
            if os.geteuid() == 0:
                os.mknod(device, 0o666 | stat.S_IFCHR, os.makedev(1, 3))
            else:
                device = pathlib.Path("/dev/null")
            for file in (device, pipe, cluster.work, pathlib.Path("/dev/stdout")):
                before = file.lstat()
                self.assertIn("snapshot save -", cluster.run("snapshot", "save", file, "--force", check=2).stderr)
                self.assertEqual((file.lstat().st_ino, file.lstat().st_mode), (before.st_ino, before.st_mode))
            link.symlink_to("real.tar")
            for _ in range(2):
                cluster.run("snapshot", "save", link, "--force")
                self.assertTrue(link.is_symlink())
                cluster.run("snapshot", "verify", cluster.work / "real.tar")
            settings = cluster.dir / "cluster.toml"
            other_tar = cluster.work / "other.tar"
            with tarfile.open(other_tar, "w", format=tarfile.USTAR_FORMAT) as tar:
                tar.add(settings, settings.name)
            for file in (settings, other_tar):
                before = file.read_bytes()
                self.assertIn("is not a backup", cluster.run("snapshot", "save", file, "--force", check=7).stderr)
                self.assertEqual(file.read_bytes(), before)
            os.truncate(link, tarfile.BLOCKSIZE)
            cluster.run("snapshot", "save", link, "--force")  # a truncated backup is still a backup
            state = cluster.work / "state"
            state.write_text("state")
            cluster.run("checkpoint", "put", "--name", "app", state, "--upto", 1)
            self.assertIn("not a regular file", cluster.run("checkpoint", "get", "--name", "app", device,
                                                            check=2).stderr)

    def test_invalid_backup_files_are_rejected(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(50)))
            file, _ = self.save(cluster)
            cluster.run("stop")
            with tarfile.open(file) as tar:
                good = [(member, tar.extractfile(member).read()) for member in tar.getmembers()]
            self.expect_refused(cluster, good, None, 0)  # a backup that another tool repacked is still valid
            for description, change, code in self.hostile(good):
                with self.subTest(description):
                    self.expect_refused(cluster, good, change, code)
            pipe = cluster.work / "pipe"
            os.mkfifo(pipe)
            self.assertIn("restore - DIR", restore(cluster, pipe, cluster.work / "bad", check=2).stderr)
            self.assertIn("restore - DIR", cluster.run("snapshot", "verify", pipe, check=2).stderr)
            notes = cluster.work / "notes.txt"
            notes.write_text("nothing\n" * 100)
            restore(cluster, notes, cluster.work / "bad", check=2)
            restore(cluster, cluster.work / "missing.tar", cluster.work / "bad", check=6)
            self.assertFalse((cluster.work / "bad").exists())

    @long_tier
    def test_hints_make_an_altered_backup_usable(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            self.save(cluster)

            def shell(command, directory=cluster.work):
                subprocess.run(command, shell=True, cwd=directory, check=True)

            def refuse(name):
                self.assertIn("hint: ", cluster.run("snapshot", "verify", cluster.work / name, check=False).stderr)
                done = restore(cluster, cluster.work / name, cluster.work / "new", "-o", "json", check=False)
                return json.loads(done.stdout)["error"]["hint"]

            shell("zstd -q save.tar; echo done | cat save.tar - >trailing; echo start | cat - save.tar >leading")
            for name in ("save.tar.zst", "trailing", "leading"):
                with self.subTest(name):
                    shell(refuse(name))
                    cluster.run("snapshot", "verify", cluster.work / f"{name}.fixed.tar")
            shell("mkdir unpacked && tar -C unpacked -xf save.tar")
            shell(refuse("unpacked").rpartition(": ")[2], cluster.work / "unpacked")
            cluster.run("snapshot", "verify", cluster.work / "repacked.tar")

    def expect_refused(self, cluster, good, change, code):
        entries = [(tarfile.TarInfo(member.name), content) for member, content in good]
        for info, content in entries:
            info.size = len(content)
        if change:
            change(entries)
        packed = cluster.work / "packed.tar"
        with tarfile.open(packed, "w", format=tarfile.USTAR_FORMAT) as tar:
            for info, content in entries:
                tar.addfile(info, io.BytesIO(content))
        before = set(cluster.work.rglob("*"))
        done = restore(cluster, packed, cluster.work / "target", "--nodes", 1, "--base-port", PORTS, check=code)
        if code == 0:
            subprocess.run(["rm", "-r", cluster.work / "target"], check=True)
        else:
            self.assertIn("packed.tar", done.stderr)
            cluster.run("snapshot", "verify", packed, check=8 if entries else 2)
        self.assertEqual(before, set(cluster.work.rglob("*")))
        self.assertFalse(pathlib.Path("/tmp/raftd-escaped").exists())

    @staticmethod
    def hostile(good):
        def named(name, kind=tarfile.REGTYPE, link=""):
            def change(entries):
                info = tarfile.TarInfo(name)
                info.type, info.linkname, info.size = kind, link, 4 if kind == tarfile.REGTYPE else 0
                entries.insert(1, (info, b"evil"))
            return change

        def flipped(entries):
            info, content = entries[-1]
            entries[-1] = (info, bytes([content[0]]) + bytes([content[40] ^ 1]).join((content[1:40], content[41:])))

        def bomb(entries):
            packed = subprocess.run(["zstd", "-q", "-c"], input=bytes(300 << 20), capture_output=True,
                                    check=True).stdout
            info, content = entries[-1]
            info.size = len(packed) + len(content)
            entries[-1] = (info, packed + content)

        yield "a path with ..", named("../escaped"), 8
        yield "an absolute path", named("/tmp/raftd-escaped"), 8
        yield "a file in a subdirectory", named("wal/0000000000000001.wal"), 8
        yield "a member file that is not part of a backup", named("identity.toml"), 8
        yield "a symbolic link", named("state-1", tarfile.SYMTYPE, "/etc/passwd"), 8
        yield "a hard link", named("state-1", tarfile.LNKTYPE, "CURRENT"), 8
        yield "a device", named("state-1", tarfile.CHRTYPE), 8
        yield "a pipe", named("state-1", tarfile.FIFOTYPE), 8
        yield "a directory", named("state-1", tarfile.DIRTYPE), 8
        yield "a file that is not in the manifest", named("state-1"), 8
        yield "a duplicate file", lambda entries: entries.append(entries[0]), 8
        yield "a missing file", lambda entries: entries.pop(), 8
        yield "a flipped bit in an archive", flipped, 8
        yield "a decompression bomb before an archive", bomb, 8
        yield "no files", lambda entries: entries.clear(), 2


def save_into(cluster, directory, *flags):
    return json.loads(cluster.run("snapshot", "save", "--into", directory, "-o", "json", *flags).stdout)


def verified_lsn(cluster, directory):
    return json.loads(cluster.run("snapshot", "verify", directory, "-o", "json").stdout)["files"][0]["lsn"]


def versions_of(directory):
    """Returns the attributes from which rsync and rclone detect a changed file."""
    return {(path.name, path.stat().st_mtime_ns, path.stat().st_size) for path in directory.iterdir() if path.is_file()}


def restore_from_stdin(cluster, content, directory, *flags):
    command = ["raftctl", "snapshot", "restore", "-", directory, "--base-port", str(PORTS), *flags]
    return subprocess.run(command, input=content, cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, check=False)


class Incremental(unittest.TestCase):
    def assert_no_leftovers(self, directory):
        name = (directory / "CURRENT").read_text().split()[0]
        manifest = json.loads((directory / name).read_text())
        self.assertEqual({path.name for path in directory.iterdir()
                          if path.suffix != ".zst" and not re.fullmatch(r"before-\w+", path.name)},
                         {"BACKUP", "LOCK", "CURRENT", name, manifest["genesis"], f"state-{manifest['at']['index']}"})
        self.assertEqual(sorted(path.stat().st_size for path in directory.glob("*.zst")),
                         sorted(archive["file_bytes"] for archive in manifest["archives"]))

    def assert_refused(self, cluster, directory, message, *flags, code=7):
        before = versions_of(directory)
        self.assertIn(message, cluster.run("snapshot", "save", "--into", directory, *flags, check=code).stderr)
        self.assertEqual(versions_of(directory), before)

    @fast_tier
    def test_second_save_fetches_only_the_new_archive(self):
        with Cluster(1) as cluster:
            directory = cluster.work / "backup"
            cluster.run("append", "one")
            save_into(cluster, directory)
            before = versions_of(directory)
            cluster.run("append", "two")
            output = save_into(cluster, directory)
            self.assertEqual((output["archives"], output["fetched_archives"]), (2, 1))
            self.assertEqual(output["written_bytes"], sum(size for _, _, size in versions_of(directory) - before))
            self.assert_no_leftovers(directory)
            self.assertEqual(json.loads(restore(cluster, directory, "new", "--dry-run", "-o", "json").stdout)["lsn"], 2)
            self.assertIn("inside the backup", restore(cluster, directory, directory / "new", check=2).stderr)
            self.assertIn("snapshot save --into", cluster.run("snapshot", "save", directory, check=2).stderr)
            for line in ("save --into -", "verify -"):
                cluster.run("snapshot", *line.split(), check=2)

    def test_members_that_compress_differently_share_a_directory(self):
        with Cluster(3, start=False) as cluster:
            cluster.configure("n2", "snapshot", compression=15)
            cluster.run("start")
            directory = cluster.work / "backup"
            records = [f"record {n * n}" for n in range(3000)]
            cluster.run("append", stdin="\n".join(records) + "\n")
            first = save_into(cluster, directory, "--member", "n1")
            second = save_into(cluster, directory, "--member", "n2")
            self.assertNotEqual(first["bytes"], second["bytes"])
            self.assertEqual(second["fetched_archives"], 0)
            self.assert_no_leftovers(directory)
            # Fetching the archive again changes its size, so the manifest of the same snapshot needs a new name.
            current = (directory / "CURRENT").read_text().split()[0]
            next(directory.glob("*.zst")).unlink()
            self.assertEqual(save_into(cluster, directory, "--member", "n2")["fetched_archives"], 1)
            self.assertNotEqual((directory / "CURRENT").read_text().split()[0], current)
            self.assert_no_leftovers(directory)
            cluster.run("append", "last")
            save_into(cluster, directory, "--member", "n3")
            cluster.run("snapshot", "inspect", directory)
            cluster.run("stop")
            self.assertNotIn("TLS", restore(cluster, directory, cluster.work / "new", "--nodes", 1).stderr)
            with Restored(cluster.work, cluster.work / "new", ["n1"]) as new:
                self.assertEqual(new.records("n1"), list(enumerate([*records, "last"], 1)))
                self.assert_refused(new, directory, "backup of another cluster")
                save_into(new, cluster.work / "second")
                new.run("append", "after the restore")
                self.assertEqual(save_into(new, cluster.work / "second")["fetched_archives"], 1)

    def test_corrupt_archives_are_fetched_again_and_trimmed_archives_are_removed(self):
        with Cluster(1) as cluster:
            directory = cluster.work / "backup"
            for n in range(3):
                cluster.run("append", f"record {n}")
                save_into(cluster, directory)
            archive = next(directory.glob("1-*.zst"))
            good = archive.read_bytes()
            for content in (good[:20] + bytes([good[20] ^ 1]) + good[21:], good[:-1], b"", None):
                archive.unlink()
                if content is not None:
                    archive.write_bytes(content)
                self.assertNotIn(f"{directory}  good", cluster.run("snapshot", "verify", directory, check=8).stdout)
                has_entries = content == good[:-1]  # only the index is truncated
                restore(cluster, directory, cluster.work / "new", "--dry-run", check=0 if has_entries else 8)
                done = cluster.run("snapshot", "save", "--into", directory, "-q")
                self.assertEqual(archive.name in done.stderr, content is not None)
                self.assertEqual(archive.read_bytes(), good)
            (directory / "CURRENT").write_text("corrupt\n")
            self.assert_refused(cluster, directory, "and save again", code=8)
            (directory / "CURRENT").unlink()
            cluster.run("snapshot", "verify", directory, check=6)
            self.assertEqual(save_into(cluster, directory)["fetched_archives"], 0)
            cluster.run("trim", "--before", 3, "--yes")
            until(lambda: not (cluster.dir / "n1/data/snapshot" / archive.name).exists(), "the trim")
            self.assertEqual(save_into(cluster, directory)["first_lsn"], 3)
            self.assertFalse(archive.exists())
            self.assert_no_leftovers(directory)
            self.assertEqual(verified_lsn(cluster, directory), 3)

    def test_verify_calls_only_intact_files_good(self):
        with Cluster(1) as cluster:
            original, directory = cluster.work / "original", cluster.work / "backup"
            for n in range(3):
                cluster.run("append", f"record {n}")
                save_into(cluster, original)
            archives = sorted((path.name for path in original.glob("*.zst")), key=lambda name: int(name.split("-")[0]))
            state = next(original.glob("state-*")).name
            for corrupt in ({archives[0], archives[-1]}, {state}):
                with self.subTest(corrupt=corrupt):
                    shutil.copytree(original, directory, dirs_exist_ok=True)
                    for name in corrupt:
                        content = bytearray((directory / name).read_bytes())
                        content[40] ^= 1
                        (directory / name).write_bytes(content)
                    intact = [str(directory / name) for name in archives if name not in corrupt]
                    text = cluster.run("snapshot", "verify", directory, check=8).stdout
                    self.assertEqual(text.splitlines(), [f"{file}  good" for file in intact])
                    report = json.loads(cluster.run("snapshot", "verify", directory, "-o", "json", check=8).stdout)
                    self.assertEqual([item["file"] for item in report["files"] if item["ok"]], intact)

    def test_interrupted_save_leaves_a_usable_backup(self):
        with Cluster(1) as cluster:
            original, directory = cluster.work / "original", cluster.work / "backup"
            cluster.run("append", "one")
            save_into(cluster, original)
            for record in ("two", "three"):
                cluster.run("append", record)
                cluster.run("snapshot", "take")
            outcomes = set()
            for fault in ("write:%d:ENOSPC", "sync:%d:EIO", "rename:%d:KILL", "remove:%d:KILL"):
                for call in range(1, 40):
                    shutil.rmtree(directory, ignore_errors=True)
                    shutil.copytree(original, directory)
                    shim = {"LD_PRELOAD": str(BUILD / "libraftd_disk_shim.so"), "RAFTD_SHIM_DIR": str(directory),
                            "RAFTD_SHIM_FAULT": fault % call + ":once"}
                    with unittest.mock.patch.dict(ENVIRONMENT, shim):
                        if cluster.run("snapshot", "save", "--into", directory, check=False).returncode == 0:
                            break
                    outcomes.add((verified_lsn(cluster, directory), save_into(cluster, directory)["fetched_archives"]))
                    self.assert_no_leftovers(directory)
                    self.assertEqual({verified_lsn(cluster, path) for path in directory.glob("before-*")}, {1})
                self.assertTrue(1 < call < 39, fault)
            self.assertEqual(outcomes, {(1, 2), (1, 1), (1, 0), (3, 0)})

    def test_foreign_and_newer_directories_are_refused(self):
        with Cluster(1) as cluster:
            directory, other = cluster.work / "backup", cluster.work / "other"
            cluster.run("append", "one")
            cluster.run("stop")
            shutil.copytree(cluster.dir / "n1/data", cluster.work / "early")
            cluster.run("start")
            cluster.run("append", "--batch", 1, *"abcdefgh")
            save_into(cluster, directory)
            for name in (".", "n1", "n1/data", "n1/data/snapshot", "n1/data/wal", "n1/data/state"):
                done = cluster.run("snapshot", "save", "--into", cluster.dir / name, check=7)
                self.assertIn("is not a backup directory", done.stderr)
                self.assertFalse((cluster.dir / name / "BACKUP").exists())
            self.assertFalse((cluster.dir / "n1/data/snapshot/LOCK").exists())
            other.mkdir()
            for flags in (["--force"], ["file.tar"]):
                self.assert_refused(cluster, directory, "cannot be used together", *flags, code=2)
            cluster.run("snapshot", "save", "--into", "cluster.toml", check=7)
            cluster.run("snapshot", "save", "--into", "missing/backup", check=6)
            # With --endpoint, the cluster ID is unknown until the manifest arrives.
            label = (directory / "BACKUP").read_text()
            (directory / "BACKUP").write_text(re.sub(r"cluster \w+", "cluster " + "0" * 32, label))
            endpoint = re.search(r'^client = "(.*)"', (cluster.dir / "cluster.toml").read_text(), re.M)[1]
            before = versions_of(directory)
            done = raftctl("snapshot", "save", "--into", directory, "--endpoint", endpoint, cwd=other, check=7)
            self.assertIn("backup of another cluster", done.stderr)
            self.assertEqual(versions_of(directory), before)
            (directory / "BACKUP").write_text(label)
            # Roll the member back, as restoring a virtual machine would.
            cluster.run("stop")
            shutil.copytree(cluster.work / "early", other / "data")
            shutil.rmtree(cluster.dir / "n1/data")
            (other / "data").rename(cluster.dir / "n1/data")
            cluster.run("start")
            self.assert_refused(cluster, directory, "contains a newer backup")
            cluster.run("append", "--batch", 1, *"ABCDEFGHIJKLMNOP")
            self.assert_refused(cluster, directory, "different history")

    def test_directory_records_tls(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            cluster.run("append", "one")
            save_into(cluster, "../backup/")
            self.assertIn("the original cluster used TLS, so", restore(cluster, "../backup/", "../new").stderr)

    def test_concurrent_saves_exclude_each_other(self):
        with Cluster(1) as cluster:
            directory = cluster.work / "backup"
            for lsn in range(1, 4):
                cluster.run("append", "record")
                calls = [subprocess.Popen(["raftctl", "snapshot", "save", "--into", directory, "-q"], cwd=cluster.dir,
                                          env=ENVIRONMENT, stderr=subprocess.DEVNULL) for _ in range(4)]
                self.assertIn({call.wait() for call in calls}, ({0}, {0, 7}))
                self.assertEqual(verified_lsn(cluster, directory), lsn)
                self.assert_no_leftovers(directory)
            with open(directory / "LOCK") as lock:
                fcntl.flock(lock, fcntl.LOCK_SH)
                self.assert_refused(cluster, directory, "is in use")
                cluster.run("snapshot", "verify", directory)
                fcntl.flock(lock, fcntl.LOCK_EX)
                cluster.run("snapshot", "verify", directory, check=7)
                restore(cluster, directory, cluster.work / "new", check=7)

    def test_restore_reads_stdin_and_prints_the_actual_last_lsn(self):
        with Cluster(1) as cluster:
            for batch in ("ab", "cde"):
                last_ms = json.loads(cluster.run("append", *batch, "-o", "jsonl").stdout)["timestamp_ms"]
            cluster.run("snapshot", "save", "../save.tar")
            cluster.run("stop")
            content, directory = (cluster.work / "save.tar").read_bytes(), cluster.work / "new"
            before = set(cluster.work.iterdir())
            for invalid, code in ((b"", 2), (b"text\n" * 1000, 2), (content[:len(content) // 2], 8)):
                done = restore_from_stdin(cluster, invalid, directory)
                self.assertEqual((done.returncode, b"standard input" in done.stderr), (code, True), done.stderr)
            for to, last in (("4", 2), ("5", 5), (f"@{last_ms // 1000}.{last_ms % 1000:03}", 5)):
                done = restore_from_stdin(cluster, content, directory, "--to", to, "--dry-run")
                self.assertIn(f"the last restored record is LSN {last}\n", done.stderr.decode())
                self.assertIn(f"omit {5 - last} records and all", done.stdout.decode())
            self.assertEqual(set(cluster.work.iterdir()), before)
            done = restore_from_stdin(cluster, content, directory, "--to", "4", "--yes", "-o", "json")
            self.assertEqual(json.loads(done.stdout)["lsn"], 2)
            self.assertEqual(restore_from_stdin(cluster, content, directory).returncode, 7)
            with Restored(cluster.work, directory, ["n1"]) as new:
                self.assertEqual(new.records("n1"), [(1, "a"), (2, "b")])


if __name__ == "__main__":
    main()
