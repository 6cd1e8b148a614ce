"""Tests `raftctl run` and `raftctl probe`. Each process stands for a container, and its directory for a volume."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
import unittest.mock
import urllib.request

from tests.harness.authority import Authority, install, requires_openssl, unfinished_handshake
from tests.harness.cluster import (BASE_PORT, BUG, BUILD, ENVIRONMENT, LONG_ELECTION_TIMEOUT, TIMEOUT, Cluster, Load,
                                   main, raftctl, running, stop_processes_in, suspend, until, verify)
from tests.harness.tiers import fast_tier, long_tier

OTHER_ID = "0123456789abcdef0123456789abcdef"
BASE_ENVIRONMENT = {key: value for key, value in ENVIRONMENT.items() if not key.startswith("RAFTD_")}


def member_address(name, offset=0):
    return f"127.0.0.1:{BASE_PORT + int(name[1:]) + offset}"


def files_in(directory):
    """Returns the content of each regular file below `directory`."""
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


class Container:
    """One `raftctl run` with its volume. Offers what Load and verify() need from a Cluster."""

    def __init__(self, work, name, settings):
        self.name, self.volume, self.output = name, work / name, work / f"{name}.out"
        self.dir = self.volume / "cluster"
        self.settings = {"NAME": name, "ADDRESS": member_address(name), "LOG_SEGMENT_BYTES": "4MiB",
                         "RAFT_ELECTION_TIMEOUT": LONG_ELECTION_TIMEOUT, **settings}
        self.process = None
        self.volume.mkdir()

    def environment(self, **settings):
        return {**BASE_ENVIRONMENT, "RAFTCTL_CLUSTER": str(self.dir),
                **{f"RAFTD_{key}": str(value) for key, value in {**self.settings, **settings}.items()}}

    def start(self, *prefix, **settings):
        self.log_start = self.output.stat().st_size if self.output.exists() else 0
        with self.output.open("a") as output:
            self.process = subprocess.Popen([*prefix, "raftctl", "run"], cwd=self.volume, stdin=subprocess.DEVNULL,
                                            env=self.environment(**settings), stdout=output)
        return self

    def refusal(self, code, *prefix, **settings):
        """Runs the command until it fails with `code`, and returns its error message."""
        done = subprocess.run([*prefix, "raftctl", "run"], env=self.environment(**settings), cwd=self.volume,
                              text=True, capture_output=True, timeout=TIMEOUT, check=False)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0, self.log()

    def kill(self):
        children = self.children()
        self.process.kill()
        self.process.wait(TIMEOUT)
        until(lambda: not any(map(running, children)), "the children die with their parent")

    def wipe(self):
        self.kill()
        shutil.rmtree(self.dir)

    def children(self):
        pid = self.process.pid
        return [int(word) for word in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]

    def pid(self, program):
        """Returns the ID of the child that runs `program`, or None."""
        for pid in self.children():
            with contextlib.suppress(OSError):
                if f"--config\0{self.dir}" in pathlib.Path(f"/proc/{pid}/cmdline").read_text() and pathlib.Path(
                        f"/proc/{pid}/comm").read_text() == program + "\n":
                    return pid
        return None

    def log(self):
        """Returns the output since the last start."""
        return self.output.read_bytes()[self.log_start:].decode()

    def run(self, *words, **options):
        return raftctl("--cluster", self.dir, *words, **options)

    def probe(self, kind):
        done = self.run("probe", kind, check=False)
        assert done.returncode == done.stdout.startswith("not ") and done.stdout.count("\n") == 1, done
        return done.stdout

    def wait_for(self, kind, pattern):
        def matches():
            assert self.process.poll() is None, self.log()
            return re.search(pattern, self.probe(kind))
        until(matches, f"probe {kind} of {self.name} prints {pattern}")

    def ready(self):
        self.wait_for("ready", "^ready: ")
        return self

    def status(self):
        return json.loads(self.run("status", "-o", "json", check=False).stdout)

    def ids(self):
        return {member["name"]: member["id"] for member in self.status()["members"]}

    @property
    def names(self):
        return list(self.ids())

    records = Cluster.records


class RunTest(unittest.TestCase):
    def setUp(self):
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        self.containers = []
        self.addCleanup(self.clean_up)

    def clean_up(self):
        stop_processes_in(self.work)
        for container in self.containers:
            if container.process:
                container.process.wait(TIMEOUT)
        logs = {path.name: path.read_text(errors="replace") for path in sorted(self.work.glob("*.out"))}
        shutil.rmtree(self.work)
        for name, text in logs.items():
            if not self._outcome.success or any(test is self for test, _ in (*self._outcome.result.errors,
                                                                             *self._outcome.result.failures)):
                print(f"--- end of {name} ---", *text.splitlines()[-15:], sep="\n", file=sys.stderr)
            self.assertNotRegex(text, BUG)

    def container(self, name, **settings):
        self.containers.append(Container(self.work, name, settings))
        return self.containers[-1]

    def member(self, name, **settings):
        """Returns a container whose initial members are n1, n2 and n3."""
        initial = ",".join(f"{each}={member_address(each)}" for each in ("n1", "n2", "n3"))
        return self.container(name, INITIAL_MEMBERS=initial, **settings)

    def three(self, **settings):
        members = [self.member(name, **settings).start() for name in ("n1", "n2", "n3")]
        return [member.ready() for member in members]

    def assert_healthy(self, *members):
        for member in members:  # The cluster is also healthy before a member has joined it.
            member.ready()
        for member in members:
            member.run("wait", "healthy", "--timeout", f"{TIMEOUT}s")
            lines = member.run("status", "--check").stderr.splitlines()
            self.assertEqual([line for line in lines if not line.startswith("note: a cluster of two voters")], [])


class OneMember(RunTest):
    def test_a_new_disk_at_the_data_directory_is_explained(self):
        one = self.container("n1")
        (one.dir / "n1" / "data" / "lost+found").mkdir(parents=True)
        self.assertIn(f"mount it at {one.volume} instead", one.refusal(2))

    @fast_tier
    def test_runs_logs_and_keeps_its_records(self):
        one = self.container("n1", KAFKA=BASE_PORT + 251, LOGGING_FORMAT="json", LOGING_LEVEL="x", PORT="tcp://a:1")
        (one.volume / "lost+found").mkdir(mode=0)
        self.addCleanup((one.volume / "lost+found").rmdir)
        self.assertIn("not live", one.probe("live"))
        one.start().ready().run("append", "one")
        self.assertEqual(one.status()["gateways"][0]["kafka"]["listeners"][0]["address"],
                         f"localhost:{BASE_PORT + 251}")
        for command in ("stop", "restart", "member set n1 --kafka off", "member add n2 --local", "tls init"):
            self.assertIn("raftctl run manages", one.run(*command.split(), check=7).stderr)
        self.assertIn("another raftctl run", one.refusal(7))
        outside = subprocess.run(["raftctl", "status"], cwd=one.volume, env=BASE_ENVIRONMENT, text=True,
                                 capture_output=True, timeout=TIMEOUT, check=False)
        self.assertIn("hint: cd cluster", outside.stderr)
        gateway = one.pid("raftgate")
        os.kill(gateway, signal.SIGKILL)
        until(lambda: one.pid("raftgate") not in (None, gateway), "the gateway is restarted")
        one.ready().process.send_signal(signal.SIGHUP)
        until(lambda: '"event":"reloaded","program":"raftd"' in one.log(), "the member gets the signal")
        one.stop()

        lines = [json.loads(line) for line in one.log().splitlines()]
        self.assertEqual([line["program"] for line in lines if line["event"] == "stopped"][:2], ["raftgate", "raftd"])
        first, second = (line["message"] for line in lines if line["event"] == "settings_warning")
        self.assertIn("RAFTD_LISTEN_EXPOSURE", first)
        self.assertEqual(second, "RAFTD_LOGING_LEVEL is not a setting")
        self.assertEqual(list(one.dir.rglob("raft*.log")), [])
        self.assertIn("raftctl run manages", one.run("start", check=7).stderr)

        self.assertEqual(one.start(HTTP="off", KAFKA="").ready().records("n1"), [(1, "one")])
        self.assertIsNone(one.pid("raftgate"))
        os.kill(one.pid("raftd"), signal.SIGKILL)
        self.assertEqual(one.process.wait(TIMEOUT), 128 + signal.SIGKILL)

    @long_tier
    def test_doctor_names_the_id_to_pin(self):
        one = self.container("n1").start().ready()
        cluster_id = one.status()["cluster_id"]
        self.assertRegex(one.run("doctor").stdout, f"note +cluster: the ID is not .* RAFTD_CLUSTER_ID={cluster_id} ")
        one.stop()
        one.start(CLUSTER_ID=cluster_id).ready()
        pinned = subprocess.run(["raftctl", "doctor"], env=one.environment(CLUSTER_ID=cluster_id), text=True,
                                capture_output=True, timeout=TIMEOUT, check=True)
        self.assertNotIn("RAFTD_CLUSTER_ID", pinned.stdout)

    @long_tier
    def test_refusals_change_nothing(self):
        one = self.container("n1")
        for code, settings, text in ((2, {"RAFT_ELECTION_TIMEOUT": "soon"}, "RAFTD_RAFT_ELECTION_TIMEOUT"),
                                     (2, {"TLS_DIR": self.work, "TLS_MEMBERS": "a"}, "RAFTD_TLS_DIR"),
                                     (2, {"GATEWAY_SIGNING_SECRET_FILE": "none"}, "RAFTD_GATEWAY_SIGNING_SECRET_FILE"),
                                     (2, {"INITIAL_RETENTION": "age=soon"}, "`age=soon` has an invalid value"),
                                     (2, {"INITIAL_RETENTION": "age=1d,bytes="}, "`bytes=` has an invalid value"),
                                     (2, {"INITIAL_RETENTION": "age=1d,age=2d"}, "`age=2d` is an unknown or repeated"),
                                     (2, {"INITIAL_RETENTION": "7d"}, "RAFTD_INITIAL_RETENTION: `7d` is an unknown"),
                                     (7, {"CLUSTER_ID": OTHER_ID}, "has no data of cluster"),
                                     (7, {"RECOVER": f"n1:{OTHER_ID}"}, "no data to recover")):
            self.assertIn(text, one.refusal(code, **settings))
            self.assertEqual(list(one.volume.iterdir()), [])
        one.start().ready().stop()
        before = files_in(one.volume)
        for settings, text in (({"CLUSTER_ID": OTHER_ID}, f"but RAFTD_CLUSTER_ID is {OTHER_ID}"),
                               ({"NAME": "n2"}, "belongs to member n1, not n2"),
                               ({"ADDRESS": member_address("n2")}, f"is a member at {member_address('n1')}")):
            self.assertIn(text, one.refusal(7, LOGGING_LEVEL="debug", **settings))
            self.assertEqual(files_in(one.volume), before)
        # Unchanged settings need no disk space.
        inodes = {path: path.stat().st_ino for path in one.dir.rglob("*.toml")}
        one.start().ready().stop()
        self.assertEqual({path: path.stat().st_ino for path in inodes}, inodes)
        shutil.rmtree(one.dir / "n1/data")
        self.assertIn("has no data of cluster", one.refusal(7))

    def test_probes_and_signals_with_paused_processes(self):
        one = self.container("n1").start().ready()
        gateway, daemon = one.pid("raftgate"), one.pid("raftd")
        suspend(gateway)
        self.assertIn("not ready: the gateway is not serving", one.probe("ready"))
        self.assertEqual(one.probe("live"), "live: n1 is responding\n")
        os.kill(gateway, signal.SIGCONT)
        suspend(daemon)
        self.assertIn("not live: n1 is not responding", one.probe("live"))
        self.assertIn("not ready: n1 is not responding", one.probe("ready"))
        one.stop()
        self.assertIn("not live: n1 is not running", one.probe("live"))

        suspend(one.start().ready().pid("raftd"))
        for number in (signal.SIGSTOP, signal.SIGINT, signal.SIGTERM, signal.SIGCONT):  # delivers both at once
            one.process.send_signal(number)
        self.assertEqual(one.process.wait(TIMEOUT), 0)
        self.assertNotIn("stopped program=raftd", one.log())

    @long_tier
    def test_process_one_reaps_orphans_as_an_unknown_user(self):
        prefix = ["unshare", "--map-user=54321", "--map-group=54321", "--pid", "--fork", "--mount-proc"]
        if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: raftctl run as process 1 (cannot create namespaces)")
        one = self.container("n1")
        one.volume.chmod(0o555)
        self.assertIn(f"mount a volume at {one.volume} to which user 54321", one.refusal(9, *prefix))
        one.volume.chmod(0o755)
        # The shell leaves a child behind, which raftctl inherits without knowing it.
        one.start(*prefix, "sh", "-c", 'tail -f /dev/null & exec "$@"', "sh").ready()
        first, = one.children()
        orphan = pathlib.Path(f"/proc/{first}/task/{first}/children").read_text().split()[0]
        self.assertEqual(pathlib.Path(f"/proc/{orphan}/comm").read_text(), "tail\n")
        os.kill(int(orphan), signal.SIGKILL)
        until(lambda: not os.path.exists(f"/proc/{orphan}"), "the orphan is reaped")
        os.kill(first, signal.SIGTERM)
        self.assertEqual(one.process.wait(TIMEOUT), 0)


class SeveralMembers(RunTest):
    def test_form_a_cluster_and_replace_a_wiped_volume(self):
        n1, n2, n3 = map(self.member, ("n1", "n2", "n3"))
        n1.start(), n2.start()
        n1.wait_for("ready", f"^not ready: n1 has not joined a cluster yet: waiting for {member_address('n3')}")
        self.assertRegex(n1.probe("live"), "^live: ")
        self.assertIn("n1 has not joined a cluster yet", n1.run("status", check=4).stderr)
        n2.wait_for("live", "^live: n2 has not joined")
        n2.stop()
        n2.start(), n3.start()
        n1.run("wait", "healthy", "--timeout", f"{TIMEOUT}s")
        n2.ready().run("append", "one")
        n3.ready()  # The cluster is also healthy before n3 has joined it.
        n1.wipe()
        until(lambda: "n1's container" in n2.run("why", check=False).stderr, "why has a hint for a container")
        (n1.dir / "n1/data.unfinished/wal").mkdir(parents=True)  # from a kill or a full disk during the join
        n1.start().ready().run("append", "two")
        self.assert_healthy(n1, n2, n3)
        self.assertEqual(n3.ids(), {"n1": 4, "n2": 2, "n3": 3})
        self.assertEqual(n1.records("n1"), [(1, "one"), (2, "two")])
        until(lambda: "\nid = 4\n" in (n2.dir / "cluster.toml").read_text(), "cluster.toml follows the cluster")
        for member in (n1, n2, n3):
            self.assertNotRegex(member.log(), 'error +refused_by_peer.*previous incarnation|join_waiting.*hint=""')

    @long_tier
    def test_readiness_under_load_and_without_the_others(self):
        members = self.three()
        with Load(members[0]) as load:
            for _ in range(5):
                load.progress()
                for member in members:
                    self.assertRegex(member.probe("ready"), "^ready: ")
            load.finish()
        members[0].run("transfer-leader")
        for member in members:
            self.assertRegex(member.probe("ready"), "^ready: ")
        name = until(lambda: members[0].status()["leader"], "a leader")
        leader = next(member for member in members if member.name == name)
        first, second = (member for member in members if member is not leader)
        suspend(first.pid("raftd"))
        self.assertRegex(first.probe("live"), "^not live: ")
        for member in (leader, second):
            self.assertRegex(member.probe("ready"), "^ready: ")
        second.kill()
        leader.wait_for("ready", "^not ready: .*no (leader|quorum)")
        self.assertRegex(leader.probe("live"), "^live: ")
        os.kill(first.pid("raftd"), signal.SIGCONT)
        self.assert_healthy(second.start(), first, leader)
        verify(leader, load.writers)
        for command in ("member list", "why", "doctor", "tail", f"snapshot save {self.work}/backup.tar"):
            second.run(*command.split())

    @long_tier
    def test_followers_stay_ready_if_the_leader_has_too_many_clients(self):
        members = self.three(LIMITS_CONNECTIONS_MAX=16)
        name = until(lambda: members[0].status()["leader"], "a leader")
        follower = next(member for member in members if member.name != name)
        for _ in range(20):
            tail = self.enterContext(subprocess.Popen(
                ["raftctl", "--endpoint", member_address(name, 100), "tail", "-f", "--member", name],
                env=BASE_ENVIRONMENT,
                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            self.addCleanup(tail.kill)
        until(lambda: "too many connections" in follower.run("status", check=False).stdout, "the leader is full")
        for _ in range(3):
            self.assertRegex(follower.probe("ready"), "^ready: ")

    def test_grow_shrink_and_grow_again(self):
        n1, n2, n3 = self.three()
        n4, n5 = (self.member(name).start().ready() for name in ("n4", "n5"))
        with Load(n1) as load:
            load.progress()
            n5.stop()  # removed while it is down
            n4.run("member", "remove", "n4", "n5", "--yes")
            n5.start()
            for member in (n4, n5, n4):
                member.wait_for("ready", "^not ready: .* was removed from the cluster.* volume must be deleted")
                self.assertRegex(member.probe("live"), "^live: ")
                self.assertRegex(member.log(), "volume_removed .* must be deleted")
                self.assertEqual(member.children(), [])
                member.stop()
                member.start()
            self.assertEqual(n2.names, ["n1", "n2", "n3"])
            for member in (n4, n5):
                member.wipe()
                member.start().ready()
            load.progress()
            load.finish()
        self.assert_healthy(n1, n2, n3, n4, n5)
        self.assertEqual(n5.ids(), {"n1": 1, "n2": 2, "n3": 3, "n4": 6, "n5": 7})
        verify(n5, load.writers)

    @long_tier
    def test_the_only_initial_member_loses_its_volume(self):
        n1, n2, n3 = members = [self.container(name, INITIAL_MEMBERS=f"n1={member_address('n1')}")
                                for name in ("n1", "n2", "n3")]
        n1.start().ready().run("append", "one")
        cluster_id = n1.status()["cluster_id"]
        n2.start().wait_for("ready", f"^ready|RAFTD_CLUSTER_ID={cluster_id}")
        self.assertEqual(n1.names, ["n1"])
        n1.stop(), n2.stop()
        for member in members:
            member.start(CLUSTER_ID=cluster_id).ready()
        n1.wipe()
        self.assert_healthy(n1.start(CLUSTER_ID=cluster_id), n2, n3)
        self.assertEqual(n1.records("n1"), [(1, "one")])

    @long_tier
    def test_a_blank_volume_ignores_another_cluster_that_dials_it(self):
        n1, n2, n3 = (self.container(name, INITIAL_MEMBERS=f"n1={member_address('n1')},n2={member_address('n2')}",
                                     HTTP="off")
                      for name in ("n1", "n2", "n3"))
        self.assert_healthy(n1.start(), n2.start(), n3.start())
        n3.wipe()
        n3.start(INITIAL_MEMBERS=f"n3={member_address('n3')}").ready()
        self.assertEqual(n3.names, ["n3"])

    @long_tier
    def test_an_old_copy_of_a_volume_is_not_restarted(self):
        n1, n2, n3 = self.three(HTTP="off")
        n1.wipe()
        self.assert_healthy(n1.start(), n2, n3)
        n3.stop()
        shutil.copytree(n3.dir, self.work / "copy")
        self.assert_healthy(n3.start())
        n3.wipe()
        (self.work / "copy").rename(n3.dir)
        n3.start().wait_for("ready", "cannot run with this volume")
        self.assertRegex(n3.probe("live"), "^live: ")
        self.assertEqual(n3.children(), [])
        n3.wipe()
        self.assert_healthy(n3.start())
        self.assertNotRegex(n3.log(), "error +refused_by_peer")  # The genesis has the previous ID of n1.

    @long_tier
    def test_a_paused_bootstrap_is_not_live(self):
        n1 = self.member("n1").start()
        n1.wait_for("live", "^live: n1 has not joined")
        n1.process.send_signal(signal.SIGSTOP)
        self.assertIn("not live: raftctl run is not responding", n1.probe("live"))

    @long_tier
    def test_a_replaced_volume_does_not_return(self):
        n1, _, n3 = self.three()
        n3.stop()
        n3.dir.rename(self.work / "old")
        n3.start().ready().stop()
        shutil.rmtree(n3.dir)
        (self.work / "old").rename(n3.dir)
        n3.start().wait_for("ready", "volume must be deleted")
        self.assertEqual(n1.ids()["n3"], 4)


@requires_openssl
class AnotherCa(RunTest):
    @long_tier
    def test_an_unreadable_key_names_the_user(self):
        prefix = ["unshare", "--map-user=54321", "--map-group=54321"]
        if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: raftctl run with an unreadable key (cannot create namespaces)")
        tls = install(self.work / "tls", Authority(self.work).issue("n1.test"))
        (tls / "tls.key").chmod(0)
        self.assertRegex(self.container("n1", TLS_DIR=tls, ADDRESS="n1.test:7101").refusal(9, *prefix),
                         "tls.key: Permission denied\n.*readable for user 54321")

    def test_members_form_a_cluster_and_a_wiped_one_rejoins(self):
        hosts, authority = self.work / "hosts", Authority(self.work)
        hosts.mkdir()
        for environment in (ENVIRONMENT, BASE_ENVIRONMENT):
            self.enterContext(unittest.mock.patch.dict(environment, RAFTD_SHIM_HOSTS=str(hosts),
                                                       LD_PRELOAD=str(BUILD / "libraftd_disk_shim.so")))
        (self.work / "secret").write_text("s" * 32)
        addresses = {name: member_address(name).replace("127.0.0.1", f"{name}.test") for name in ("n1", "n2", "n3")}
        for name in addresses:
            (hosts / f"{name}.test").write_text("127.0.0.1")
            self.container(name, INITIAL_MEMBERS=",".join(map("=".join, addresses.items())), ADDRESS=addresses[name],
                           TLS_DIR=install(self.work / f"{name}-tls", authority.issue(f"{name}.test")),
                           GATEWAY_SIGNING_SECRET_FILE=self.work / "secret")
        n1, n2, n3 = self.containers
        self.assertIn("this member's host is n1.test", n1.refusal(2, TLS_DIR=self.work / "n2-tls"))
        self.assertIn("SIGNING_SECRET_FILE is required", n1.refusal(2, GATEWAY_SIGNING_SECRET_FILE=""))
        self.assertEqual(files_in(n1.volume), {})
        self.assert_healthy(n1.start(), n2.start(), n3.start())
        n1.run("append", "before")
        n1.run("token", "create", "app", "--permissions", "read")
        n3.wipe()
        n3.start().ready()
        self.assert_healthy(n1, n2, n3)
        self.assertEqual((n1.ids()["n3"], n3.records("n3")), (4, [(1, "before")]))

    @long_tier
    def test_a_waiting_volume_refuses_a_hello_that_needs_too_much_memory(self):
        directory = install(self.work / "tls", Authority(self.work).issue("IP:127.0.0.1"))
        members = ",".join(f"{name}={member_address(name)}" for name in ("n1", "n2"))
        n1 = self.container("n1", INITIAL_MEMBERS=members, TLS_DIR=directory, HTTP="off").start()
        n1.wait_for("ready", "has not joined a cluster yet")
        with socket.create_connection(("127.0.0.1", BASE_PORT + 1), TIMEOUT) as connection:
            connection.sendall(unfinished_handshake(authorities=1800))
            until(lambda: "need more than 192 KiB" in n1.log(), "the refusal")

    @long_tier
    def test_invalid_files_do_not_make_the_check_for_removal_unencrypted(self):
        authority = Authority(self.work)
        files = authority.issue("IP:127.0.0.1")
        directory = install(self.work / "tls", files)
        members = ",".join(f"{name}={member_address(name)}" for name in ("n1", "n2"))
        n1, n2 = (self.container(name, INITIAL_MEMBERS=members, TLS_DIR=directory, HTTP="off") for name in ("n1", "n2"))
        self.assert_healthy(n1.start(), n2.start())
        n2.kill()
        with socket.create_server(("127.0.0.1", BASE_PORT + 102)) as impostor:
            def accept_tls():
                connection = impostor.accept()[0]
                with connection:
                    self.assertIn(connection.recv(1), (b"\x16", b""))

            impostor.settimeout(TIMEOUT)
            accept_tls()
            install(directory, files | {"tls.key": authority.issue("other")["tls.key"]})
            while "reload_failed" not in n1.log():
                accept_tls()
            accept_tls()


class Recovery(RunTest):
    @long_tier
    def test_two_lost_volumes(self):
        n1, n2, n3 = self.three()
        n1.run("append", "one")
        n1.run("retention", "set", "--records", "1000", "--yes")
        old_id = n1.status()["cluster_id"]
        setting = f"n2:{old_id}"
        n1.stop()
        self.assertIn("which RAFTD_RECOVER replaces with the data of n2", n1.refusal(7, RECOVER=setting))
        n1.start().ready()
        n2.stop()
        n1.ready(), n3.ready()
        self.assertIn("the original cluster is still available", n2.refusal(7, RECOVER=setting))
        n2.start().ready()
        n1.wipe(), n3.wipe()
        n1.start(RECOVER=f"n1:{old_id}").wait_for("ready", "no data to recover")
        n1.stop()
        n1.start(RECOVER=setting), n3.start(RECOVER=setting)
        until(lambda: f"RAFTD_RECOVER={setting}\n" in n2.run("status", check=False).stderr, "status has the value")
        self.assertIn("a majority of the voters have lost their volumes", n2.run("status", check=4).stdout)
        self.assertNotIn("CLUSTER_ID", n2.run("why", check=4).stderr)
        n1.wait_for("ready", f"lost its quorum.*RAFTD_RECOVER={setting}")
        n2.stop()
        self.assertIn("RAFTD_CLUSTER_ID forbids", n2.refusal(2, RECOVER=setting, CLUSTER_ID=old_id))
        self.assert_healthy(n2.start(RECOVER=setting), n1, n3)
        self.assertRegex(n2.log(), f"(?s)retention policy is off.*cluster_recovered .*data.before-recovery-{old_id}")
        new_id = n1.status()["cluster_id"]
        self.assertNotEqual(new_id, old_id)
        n2.stop()
        self.assert_healthy(n2.start(RECOVER=setting, CLUSTER_ID=new_id))
        self.assertEqual(n3.records("n3"), [(1, "one")])
        n2.wipe()
        self.assert_healthy(n2.start(RECOVER=setting))
        self.assertEqual(n2.records("n2"), [(1, "one")])

    def return_old_volumes(self, **settings):
        """Recovers from n3, which the others dial last, and then starts them with their old volumes and settings."""
        n1, n2, n3 = self.three(**settings)
        n1.run("append", "one")
        old_id = n3.ready().status()["cluster_id"]
        n3.stop()
        n1.ready().run("append", "only on the old majority")
        n1.stop(), n2.stop()
        n3.start(RECOVER=f"n3:{old_id}").ready().stop()
        n3.start().ready()
        for old in (n1.start(), n2.start()):
            old.wait_for("ready", "a recovery has replaced its cluster")
            self.assertEqual(old.children(), [])
        self.assertIn(f"old_member peer={member_address('n1')}", n3.run("status", "--check", check=10).stdout)
        return n1, n2, n3, old_id

    def test_old_volumes_come_back(self):
        n1, n2, n3, _ = self.return_old_volumes()
        n3.stop(), n1.stop()
        before = files_in(n1.dir / "n1" / "data")
        n1.start().wait_for("live", "^live: .*a recovery has replaced")
        self.assertRegex(n1.log(), "volume_rejected .*Undo a recovery")
        for command in ("status", "why"):
            self.assertIn("a recovery has replaced", n1.run(command, check=4).stderr)
        self.assertEqual(files_in(n1.dir / "n1" / "data"), before)
        n3.start().ready()
        n1.wipe()
        n1.start().ready()
        n2.stop()
        (n2.dir / "n2" / "data" / "replaced").unlink()
        n3.stop()  # Only n1, which has joined later, can tell n2.
        n2.start().wait_for("ready", "a recovery has replaced its cluster")
        n2.wipe()
        self.assert_healthy(n3.start(), n2.start(), n1)

    def test_undo_keeps_the_old_cluster(self):
        n1, n2, n3, old_id = self.return_old_volumes(HTTP="off")
        n1.stop(), n2.stop(), n3.stop()
        (n3.dir / "n3" / "data").rename(n3.dir / "n3" / "data.recovered")
        (n3.dir / "n3" / f"data.before-recovery-{old_id}").rename(n3.dir / "n3" / "data")
        for old in (n1, n2):
            (old.dir / old.name / "data" / "replaced").unlink()
        self.assert_healthy(*[member.start(CLUSTER_ID=old_id) for member in (n1, n2, n3)])
        self.assertEqual(n3.records("n3"), [(1, "one"), (2, "only on the old majority")])

    @long_tier
    @requires_openssl
    def test_only_a_trusted_replacement_stops_old_members(self):
        trusted = install(self.work / "tls", Authority(self.work).issue("IP:127.0.0.1"))
        n1, _, n3, _ = self.return_old_volumes(TLS_DIR=trusted, HTTP="off")
        n1.stop(), n3.stop()
        (n1.dir / "n1" / "data" / "replaced").unlink()
        n3.start(TLS_DIR=install(self.work / "other", Authority(self.work).issue("IP:127.0.0.1"))).ready()
        n1.start()
        until(lambda: "tls_refused" in n1.log() and "tls_refused" in n3.log(), "the members distrust each other")
        n1.wait_for("live", "^live: n1 is responding")
        n3.run("status", "--check")

    @long_tier
    def test_the_pin_chooses_the_new_id(self):
        n1, n2, n3 = self.three(HTTP="off")
        setting = f"n1:{n1.status()['cluster_id']}"
        n1.stop(), n2.stop(), n3.wipe()
        n1.start(RECOVER=setting, CLUSTER_ID=OTHER_ID).ready()
        self.assertEqual(n1.status()["cluster_id"], OTHER_ID)
        self.assertIn("keep a copy of this volume", n2.refusal(7, CLUSTER_ID=OTHER_ID))
        n3.start(CLUSTER_ID=OTHER_ID).ready()
        # A second recovery would start another history under the same ID.
        n3.stop()
        daemon = n1.pid("raftd")
        suspend(daemon)
        n2.start(RECOVER=setting.replace("n1:", "n2:"), CLUSTER_ID=OTHER_ID)
        until(lambda: "recovery_waiting" in n2.log() or "cluster_recovered" in n2.log(), "n2 has asked n1")
        self.assertNotIn("cluster_recovered", n2.log())
        os.kill(daemon, signal.SIGCONT)
        until(lambda: n2.process.poll() is not None or "cluster_recovered" in n2.log(), "n2 has decided")
        self.assertRegex(n2.log(), f"start_failed .*cluster {OTHER_ID} already exists.* exit=7")

    @long_tier
    def test_a_cluster_is_recovered_only_once_without_a_pin(self):
        n1, n2, n3 = self.three(HTTP="off")
        old_id = n1.status()["cluster_id"]
        n1.stop(), n2.stop(), n3.stop()
        n1.start(RECOVER=f"n1:{old_id}").ready()
        n2.start(RECOVER=f"n2:{old_id}")
        until(lambda: n2.process.poll() is not None or "cluster_recovered" in n2.log(), "n2 has decided")
        self.assertRegex(n2.log(), f"start_failed .*cluster {n1.status()['cluster_id']} already exists.* exit=7")

    @long_tier
    def test_a_silent_process_delays_a_recovery_until_it_exits(self):
        n1, n2, n3 = self.three(HTTP="off")
        setting = f"n1:{n1.status()['cluster_id']}"
        n1.stop(), n2.wipe(), n3.wipe()
        with socket.create_server(("127.0.0.1", BASE_PORT + 102)):
            n1.start(RECOVER=setting, CLUSTER_ID=OTHER_ID)
            until(lambda: "recovery_waiting" in n1.log(), "n1 waits")
            n1.wait_for("live", f"^live: .*{member_address('n2', 100)} accepts connections but does not respond")
        self.assertEqual(n1.ready().status()["cluster_id"], OTHER_ID)

    @long_tier
    def test_blank_volumes_create_no_cluster_during_a_recovery(self):
        n1, _, n3 = (self.member(name, RECOVER=f"n3:{OTHER_ID}").start() for name in ("n1", "n2", "n3"))
        n3.wait_for("ready", "no data to recover")
        n1.wait_for("ready", "waiting until n3 has recovered")
        n1.stop()
        n1.start(RECOVER="").wait_for("ready", "waiting until n2 has found this member")

    @long_tier
    def test_a_blank_volume_without_a_list_creates_no_cluster_during_a_recovery(self):
        one = self.container("n1", HTTP="off").start(RECOVER=f"n2:{OTHER_ID}")
        until(lambda: one.process.poll() is not None or (one.dir / "n1/data").exists(), "n1 has decided")
        self.assertEqual(one.process.poll(), 7)

    @long_tier
    def test_a_kill_at_any_rename_loses_nothing(self):
        if not shutil.which("strace") or subprocess.run(["strace", "true"], capture_output=True).returncode != 0:
            self.skipTest("NOT TESTED: a crash during a recovery (needs strace)")
        one = self.container("n1").start().ready()
        one.run("append", "one")
        old_id = one.status()["cluster_id"]
        one.stop()
        shutil.copytree(one.dir, self.work / "seed")
        (self.work / "seed/n1/recovery.unfinished/n1").mkdir(parents=True)  # from a kill during the copy
        # The renames move the old data aside, install the new data, and discard the rest. cluster.toml comes last.
        for count in (1, 2, 3):
            for setting in (f"n1:{old_id}", ""):
                shutil.rmtree(one.dir)
                shutil.copytree(self.work / "seed", one.dir)
                calls = "rename,renameat,renameat2"
                one.start("strace", "-o", "/dev/null", "-e", f"inject={calls}:signal=KILL:when={count}",
                          RECOVER=f"n1:{old_id}")
                self.assertEqual(one.process.wait(TIMEOUT), -signal.SIGKILL)
                self.assertEqual(one.start(RECOVER=setting).ready().records("n1"), [(1, "one")])
                is_recovered = count > 1 or setting != ""
                self.assertEqual(one.status()["cluster_id"] != old_id, is_recovered)
                self.assertEqual(sorted(path.name for path in (one.dir / "n1").iterdir() if path.is_dir()),
                                 ["data", f"data.before-recovery-{old_id}"][:1 + is_recovered])
                one.stop()

    def test_a_restored_cluster_accepts_the_others(self):
        with Cluster(1) as cluster:
            cluster.run("append", "one")
            cluster.run("snapshot", "save", self.work / "backup.tar")
        config = self.work / "restored.toml"
        config.write_text(f'format = 1\n[cluster]\nname = "demo"\nid = "{OTHER_ID}"\n'
                          f'[[member]]\nid = 1\nname = "n1"\npeer = "{member_address("n1")}"\ndata = "n1"\n')
        n1, n2, n3 = (self.member(name, KAFKA=member_address(name, 250)) for name in ("n1", "n2", "n3"))
        raftctl("snapshot", "restore", self.work / "backup.tar", n1.dir, "--config", config)
        originals = {path: path.read_text() for path in (n1.dir / "cluster.toml", n1.dir / "n1/raftd.toml")}
        self.assert_healthy(n1.start(), n2.start(), n3.start())
        self.assertEqual((n3.status()["cluster_id"], n3.records("n3")), (OTHER_ID, [(1, "one")]))
        self.assertIn("kafka", n3.status()["gateways"][0])
        for path, text in originals.items():
            self.assertEqual(pathlib.Path(f"{path}.original").read_text(), text)

    def test_status_reports_two_histories(self):
        with Cluster(3, start=False, gateways=0) as cluster:
            shutil.copytree(cluster.dir, self.work / "seed")
            cluster.run("start")
            cluster.run("append", "one")
            cluster.run("stop", "n2", "n3")
            for name in ("n2", "n3"):
                shutil.rmtree(cluster.dir / name)
                shutil.copytree(self.work / "seed" / name, cluster.dir / name)
            cluster.run("start", "n2", "n3", check=False)
            until(lambda: cluster.status().get("diverged_members") == ["n1"], "status finds the second history")
            done = cluster.run("status", check=8)
            self.assertIn("demo has two histories: n1 and the leader", done.stdout)
            self.assertIn("delete nothing", done.stderr)


class OwnFiles(RunTest):
    def test_follows_the_files_of_init(self):
        def serves(url):
            with contextlib.suppress(OSError), urllib.request.urlopen(url + "/healthz", timeout=TIMEOUT):
                return True

        one = self.container("n1", KAFKA=9092)
        raftctl("init", one.dir, "--nodes", 1)
        before = {path: path.read_text() for path in one.dir.rglob("*.toml")}
        one.start().ready()
        self.assertIn("RAFTD_KAFKA is ignored", one.log())
        self.assertEqual({path: path.read_text() for path in one.dir.rglob("*.toml")}, before)
        self.assertIn("n1 is already running", one.refusal(7))
        self.assertIn("raftctl run supervises n1", one.run("restart", check=7).stderr)
        one.run("member", "set", "n1", "--http", member_address("n1", 200))
        until(lambda: serves("http://" + member_address("n1", 200)), "the gateway moves")
        self.assertIsNotNone(one.pid("raftgate"))
        one.kill()

        shutil.rmtree(one.dir / "n1/data")
        self.assertIn("does not exist", one.refusal(23))
        self.assertIn("is empty", one.refusal(7, INITIAL_MEMBERS=f"n1={member_address('n1')}"))
        self.assertFalse((one.dir / "n1/data").exists())

    @long_tier
    def test_start_fails_while_the_supervised_gateway_cannot_listen(self):
        one = self.container("n1")
        raftctl("init", one.dir, "--nodes", 1)
        port = int(re.search(r'^http = ".*:(\d+)"', (one.dir / "cluster.toml").read_text(), re.M)[1])
        with socket.create_server(("127.0.0.1", port)):
            one.start().wait_for("live", "^live")
            done = one.run("start", "-o", "json", "--timeout", "5s", check=10)
        self.assertEqual(json.loads(done.stdout)["http"], [])
        self.assertEqual(json.loads(one.run("start", "-o", "json").stdout)["http"], [f"http://127.0.0.1:{port}"])

    @long_tier
    def test_a_supervised_member_moves_only_when_its_supervisor_is_restarted(self):
        one, new = self.container("n1"), member_address("n1", 30)
        raftctl("init", one.dir, "--nodes", 1)
        file = one.dir / "cluster.toml"
        one.start().ready()
        before, daemon = file.read_text(), one.pid("raftd")
        self.assertIn("raftctl run supervises", one.run("member", "set", "n1", "--peer", new, check=7).stderr)
        self.assertEqual((file.read_text(), one.pid("raftd")), (before, daemon))

        file.write_text(re.sub(r"(?m)^peer = .*", f'peer = "{new}"', before))
        one.stop()
        one.start().ready()
        one.run("member", "apply")
        self.assertIn(new, one.run("member", "list").stdout)
        self.assertIsNone(one.process.poll())

    @long_tier
    def test_a_supervised_gateway_without_its_kafka_port_is_not_advertised(self):
        one = self.container("n1")
        raftctl("init", one.dir, "--nodes", 1, "--kafka")
        port = int(re.search(r'^kafka = ".*:(\d+)"', (one.dir / "cluster.toml").read_text(), re.M)[1])
        with socket.create_server(("127.0.0.1", port)):
            one.start().wait_for("live", "^live")
            # The failing gateway holds its HTTP port only for a moment, so one attempt could miss it.
            for _ in range(6):
                done = one.run("start", "--wait", "ready", "--timeout", "5s", check=10)
                self.assertNotIn("Kafka brokers", done.stderr)


if __name__ == "__main__":
    main()
