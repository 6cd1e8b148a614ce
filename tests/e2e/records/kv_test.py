"""Tests examples/kv: linearizability while leaders and servers are killed, starting from the newest checkpoint after a
trim, and the responses to invalid input."""

import collections
import copy
import json
import os
import random
import re
import signal
import subprocess
import tempfile
import time
import unittest

from tests.e2e.security.local_users_test import FRIEND, STRANGER, acting_as, requires_root
from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, stop_processes_in, until
from tests.harness.kv_cluster import EXAMPLES, Client, Kvd, Link, kv, merged
from tests.harness.linearizable import NEVER, Op, first_contradiction, linearizable
from tests.harness.tiers import long_tier

FAULT_SECONDS = float(os.environ.get("RAFTD_KV_SECONDS", "12"))


@long_tier
class Checker(unittest.TestCase):
    """Tests the linearizability checker itself."""

    GOOD = {
        "nothing": [],
        "sequential": [Op("set", 0, 1, 5, result=True), Op("get", 2, 3, result=5)],
        "a concurrent read sees either": [Op("set", 0, 9, 5, result=True), Op("get", 1, 2, result=None),
                                          Op("get", 3, 4, result=5)],
        "unknown and seen much later": [Op("set", 0, value=5), Op("get", 8, 9, result=5)],
        "unknown and not applied": [Op("set", 0, value=5), Op("get", 8, 9, result=None)],
        "an unknown cas that matched": [Op("set", 0, 1, 1, result=True), Op("cas", 2, value=2, old=1),
                                        Op("get", 8, 9, result=2)],
        "a cas that fails after another": [Op("set", 0, 1, 1, result=True), Op("cas", 2, 5, 2, old=1, result=True),
                                           Op("cas", 2, 5, 3, old=1, result=False), Op("get", 6, 7, result=2)],
        "deleted": [Op("set", 0, 1, 1, result=True), Op("delete", 2, 3, result=True), Op("get", 4, 5, result=None)],
    }
    BAD = {
        "a stale read": [Op("set", 0, 1, 1, result=True), Op("set", 2, 3, 2, result=True), Op("get", 4, 5, result=1)],
        "a lost write": [Op("set", 0, 1, 5, result=True), Op("get", 2, 3, result=None)],
        "a value from nowhere": [Op("get", 0, 1, result=7)],
        "back in time": [Op("set", 0, 9, 1, result=True), Op("get", 1, 2, result=1), Op("get", 3, 4, result=None)],
        "two cas succeed": [Op("set", 0, 1, 1, result=True), Op("cas", 2, 5, 2, old=1, result=True),
                            Op("cas", 2, 5, 3, old=1, result=True)],
        "a cas that should have matched": [Op("set", 0, 1, 1, result=True), Op("cas", 2, 3, 2, old=1, result=False)],
        "applied twice": [Op("set", 0, 1, 1, result=True), Op("set", 2, 3, 2, result=True),
                          Op("get", 4, 5, result=2), Op("get", 6, 7, result=1)],
        "an unknown write that disappears": [Op("set", 0, value=5), Op("get", 1, 2, result=5),
                                             Op("get", 3, 4, result=None)],
        "seen before it was sent": [Op("get", 0, 1, result=5), Op("set", 2, value=5)],
        "a cas that cannot have matched": [Op("set", 0, 1, 1, result=True), Op("cas", 2, value=2, old=7),
                                           Op("get", 8, 9, result=2)],
    }

    def test_good_histories_are_accepted(self):
        for name, history in self.GOOD.items():
            self.assertTrue(linearizable(history), name)

    def test_bad_histories_are_rejected(self):
        for name, history in self.BAD.items():
            self.assertFalse(linearizable(history), name)
            self.assertTrue(first_contradiction(history), name)

    def test_simulated_history_is_rejected_only_with_stale_read(self):
        for seed in range(40):
            history = simulated(random.Random(seed))
            self.assertTrue(linearizable(history), f"seed {seed}")
            self.assertEqual(linearizable(with_a_stale_read(history, random.Random(seed))), False, f"seed {seed}")


def simulated(rng, clients=5, count=120):
    """Returns a register history that is linearizable by construction: each command takes effect within its interval.
    One write in twelve has an unknown outcome and takes effect later or never."""
    moments, at = [], [0.0] * clients
    for number in range(count):
        client_id = rng.randrange(clients)
        started = at[client_id] + rng.random()
        effect, ended = started + rng.random(), started + 1 + rng.random()
        at[client_id] = ended
        kind = rng.choice(["get", "get", "set", "set", "cas", "delete"])
        op = Op(kind, started, ended, value=number, client=client_id)
        if kind != "get" and rng.random() < 1 / 12:
            op.ended = NEVER
            effect = rng.choice([started + 20 * rng.random(), None])
        moments.append((NEVER if effect is None else effect, op))
    value = None
    for effect, op in sorted(moments, key=lambda moment: moment[0]):
        op.old = value if rng.random() < 0.7 else "other"  # "other" never matches
        matches = op.kind != "cas" or op.old == value
        if op.ended != NEVER:
            op.result = value if op.kind == "get" else matches
        if op.kind != "get" and matches and effect != NEVER:
            value = None if op.kind == "delete" else op.value
    return [op for _, op in moments]


def with_a_stale_read(history, rng):
    """Returns a copy of `history` with an added stale read: it returns the unique value of a set after a later set was
    acknowledged."""
    history = copy.deepcopy(history)
    sets = [op for op in history if op.kind == "set" and op.ended != NEVER]
    pairs = [(a, b) for a in sets for b in sets if a.ended < b.began]
    first, second = rng.choice(pairs)
    return history + [Op("get", second.ended + 0.0001, second.ended + 0.0002, result=first.value)]


@long_tier
class Linearizable(unittest.TestCase):
    def test_history_is_linearizable_despite_kills(self):
        with Cluster(5) as cluster:
            servers = [Kvd(cluster, n, "--checkpoint-every", 700).start() for n in range(3)]

            def generation():  # gives each key about 300 commands, however slow the machine is
                return sum(client.counts["done"] for client in clients) // 900

            clients = [Client(n, servers, generation) for n in range(6)]
            try:
                for client in clients:
                    client.start()
                faults = self.inject_faults(cluster, servers, clients)
                for client in clients:
                    client.stopping.set()
                for client in clients:
                    client.join(60)
                self.check_results(cluster, servers, clients, faults)
            finally:
                for server in servers:
                    server.process.kill()
                    server.process.wait()
                    server.process.stdout.close()

    def inject_faults(self, cluster, servers, clients):
        """Kills a leader, a kvd, or both, in rotation. Waits for client progress before and after each restart."""
        faults, end = collections.Counter(), time.monotonic() + FAULT_SECONDS
        while time.monotonic() < end or faults["leader"] < 3 or faults["kvd"] < 2:
            self.progress(clients)
            number = sum(faults.values())
            leader = cluster.wait_leader() if number % 3 != 1 else None
            server = servers[number % len(servers)] if number % 3 != 0 else None
            if leader:
                cluster.kill(leader)
                faults["leader"] += 1
            if server:
                server.kill()
                faults["kvd"] += 1
            self.progress(clients)
            if leader:
                cluster.run("start", leader)
            if server:
                server.start()
        self.progress(clients)
        return faults

    def progress(self, clients, count=40):
        marks = [client.counts["done"] + count for client in clients]
        until(lambda: any(client.failure for client in clients) or
              all(client.counts["done"] >= mark for client, mark in zip(clients, marks)), "progress of all clients")

    def check_results(self, cluster, servers, clients, faults):
        histories = merged(clients)
        counts = sum((collections.Counter(client.counts) for client in clients), collections.Counter())
        # Read every key from every server and add the reads to the history, to check that the servers agree.
        for server in servers:
            link = Link(server.address)
            for key, history in histories.items():
                started = time.monotonic()
                history.append(Op("get", started, result=link.request(op="get", key=key)["value"],
                                  client=server.address))
                history[-1].ended = time.monotonic()
            link.close()
        for key, history in histories.items():
            if not linearizable(history):
                self.fail(f"key {key} is not linearizable:\n{first_contradiction(history)}")
        long = [history for history in histories.values() if len(history) > 100]
        self.assertTrue(long)
        for history in long:
            self.assertFalse(linearizable(with_a_stale_read(history, random.Random(1))), "a stale read was missed")
        records = [json.loads(line)["id"] for _, line in cluster.records(cluster.wait_leader())]
        self.assertEqual(len(records), len(set(records)), "a command is in the log twice")
        checkpoints = json.loads(cluster.run("checkpoint", "list", "-o", "json").stdout)["checkpoints"]
        print(f"\n{dict(faults)} killed; {dict(counts)}; {len(histories)} keys, "
              f"{max(map(len, histories.values()))} commands on the busiest key; "
              f"stale reads planted in {len(long)}, all found; "
              f"checkpoint at LSN {checkpoints[-1]['upto'] if checkpoints else 0}")
        self.assertTrue(any(item["complete"] for item in checkpoints))
        self.assertGreater(max(server.start_lsn for server in servers), 1, "no kvd started from a checkpoint")


@long_tier
class Readme(unittest.TestCase):
    def test_commands_work_as_written(self):
        [script] = re.findall(r"^```sh\n(.*?)^```", (ROOT / "examples/kv/README.md").read_text(), re.M | re.S)
        work = self.enterContext(tempfile.TemporaryDirectory(prefix="raftd-e2e-"))
        self.addCleanup(stop_processes_in, work)
        # The commands could succeed although one server has failed to start, so also read from each server.
        script += "".join(f"kv --server {address} get colour\n" for address in re.findall(r"--listen (\S+)", script))
        script = "trap 'kill -KILL $(jobs -p) || true' EXIT\n" + script
        done = subprocess.run(["bash", "-ec", script], cwd=work, text=True, capture_output=True, timeout=TIMEOUT,
                              env=dict(ENVIRONMENT, PATH=f"{EXAMPLES}:{ENVIRONMENT['PATH']}"), check=False)
        self.assertEqual((done.returncode, done.stdout.splitlines().count("green")), (0, 4), done.stdout + done.stderr)


@long_tier
class Server(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(3)
        self.cluster.__enter__()
        self.addCleanup(self.cluster.__exit__, None, None, None)
        self.servers = []
        self.addCleanup(self.end_servers)

    def end_servers(self):
        for server in self.servers:
            if server.process.poll() is None:
                server.process.send_signal(signal.SIGCONT)
                server.kill()

    def start(self, *flags):
        self.servers.append(Kvd(self.cluster, len(self.servers), *flags).start())
        return self.servers[-1]

    def first_lsn(self):
        return json.loads(self.cluster.run("retention", "show", "-o", "json").stdout)["first_lsn"]

    def test_command_line_client_runs_each_operation(self):
        one, two = self.start().address, self.start().address
        self.assertEqual(kv(one, "set", "colour", "green").stdout, "green\n")
        self.assertEqual(kv(two, "get", "colour").stdout, "green\n")
        self.assertEqual(kv(two, "cas", "colour", "green", "blue").stdout, "blue\n")
        self.assertIn("another value", kv(one, "cas", "colour", "green", "red", check=1).stderr)
        self.assertEqual(kv(one, "--json", "set", "shape", '{"sides": [3, 4]}').stdout, '{"sides":[3,4]}\n')
        self.assertEqual(kv(one, "--json", "cas", "new", "null", "1").stdout, "1\n")
        kv(one, "delete", "colour")
        self.assertIn("no such key", kv(f"127.0.0.1:1,{two}", "get", "colour", check=1).stderr)
        kv("127.0.0.1:1", "--timeout", "0.2", "get", "colour", check=4)
        many = "".join(json.dumps({"op": "set", "key": f"k{n % 7}", "value": n}) + "\n" for n in range(500))
        responses = kv(one, stdin=many + '{"op":"get","key":"k6"}').stdout.splitlines()
        self.assertEqual([json.loads(line)["value"] for line in responses], [*range(500), 496])
        for server in self.servers:
            self.assertEqual(server.kill(signal.SIGTERM), 0)
        for program in ("kvd", "kv"):
            reported = subprocess.run([EXAMPLES / program, "--help"], capture_output=True, text=True, check=True)
            self.assertIn(f"{program} --", reported.stdout)

    @requires_root
    def test_another_user_is_served_only_if_listed(self):
        def request(server, **command):
            with acting_as(STRANGER):
                link = Link(server.address)
            self.addCleanup(link.close)
            return link.request(key="a", **command)

        private = self.start()
        kv(private.address, "set", "a", "secret")
        for server in private, self.start("--users", FRIEND):
            for command in {"op": "get"}, {"op": "delete"}:
                self.assertIn(f"only with --users {STRANGER}", request(server, **command).get("error", ""))
        for users in f"{FRIEND},{STRANGER}", "*":
            self.assertEqual(request(self.start("--users", users), op="get"), {"ok": True, "value": "secret"})

    def test_invalid_input_gets_descriptive_error(self):
        link = Link(self.start().address)
        for line, words in ((b"rubbish", "not valid UTF-8 JSON"), (b"[]", "JSON object"), (b'{"op":"get"}', '"key"'),
                            (b'{"op":"sit","key":"a"}', '"op"'), (b'{"op":"set","key":"a"}', '"value"'),
                            (b'{"op":"set","key":"a","value":null}', "delete"), (b'{"op":"get","key":"\xff"}', "UTF-8"),
                            (b'{"op":"cas","key":"a","new":1}', '"old"'), (b"[" * 60000, "deeper"),
                            (b'{"op":"set","key":"a","value":1e999}', "not valid UTF-8 JSON")):
            link.socket.sendall(line + b"\n")
            self.assertIn(words, link.read_response()["error"], line[:60])
        self.assertEqual(link.request(op="set", key="a", value=1), {"ok": True, "value": 1})
        self.assertEqual(link.request(op="cas", key="a", old=2, new=3), {"ok": False})
        link.socket.sendall(b'{"op":"set","key":"a","value":"' + b"x" * 200000)
        self.assertIn("65536 bytes", link.read_response()["error"])
        with self.assertRaises(ConnectionError):
            link.read_response()
        link.close()

    def test_reads_and_writes_fail_without_quorum(self):
        server = self.start("--timeout", "0.5")
        link = Link(server.address)
        link.request(op="set", key="a", value=1)
        leader = self.cluster.wait_leader()
        self.cluster.kill(*(name for name in self.cluster.names if name != leader))
        self.assertEqual(link.request(op="get", key="a"), {"error": "unavailable"})
        self.assertIn(link.request(op="set", key="a", value=2), ({"error": "unknown"}, {"error": "unavailable"}))
        self.cluster.run("start")
        until(lambda: "ok" in link.request(op="set", key="a", value=3), "a quorum again")
        self.assertEqual(link.request(op="get", key="a")["value"], 3)
        link.close()

    def test_records_of_topics_are_skipped_even_if_they_are_gone(self):
        first = self.start("--checkpoint-every", 0)
        self.cluster.run("append", "--topic", "other", "x")
        kv(first.address, "set", "a", "1")
        command = self.cluster.run("get", "2").stdout.strip()
        self.cluster.run("append", "--topic", "other", command.replace('"a"', '"b"'))
        self.cluster.run("topic", "delete", "other", "--erase", "--yes", "--timeout", "30s")
        for server in (self.start("--checkpoint-every", 0), first):
            link = Link(server.address)
            self.addCleanup(link.close)
            self.assertEqual([link.request(op="get", key=key).get("value") for key in "ab"], ["1", None])

    def test_lagging_server_loads_newest_checkpoint_after_trim(self):
        writer, sleeper = self.start("--checkpoint-every", 50), self.start("--checkpoint-every", 0)
        link = Link(writer.address)
        link.request(op="set", key="a", value="old")
        self.assertEqual(kv(sleeper.address, "get", "a").stdout, "old\n")
        sleeper.process.send_signal(signal.SIGSTOP)
        for number in range(300):  # more data than the stopped server's socket buffers hold
            link.request(op="set", key="b", value="x" * 60000)
            link.request(op="set", key="a", value=number)
            if number % 100 == 50:
                self.cluster.run("snapshot", "take")  # closes the archive so that it can be trimmed
        until(lambda: self.first_lsn() > 400, "a checkpoint and a trim")
        # Close the stopped server's connections, so that it must request its trimmed position again.
        for name in self.cluster.names:
            self.cluster.run("restart", name)
        sleeper.process.send_signal(signal.SIGCONT)
        until(lambda: kv(sleeper.address, "get", "a", check=None).stdout == "299\n", "the lagging server to catch up")
        self.assertIn("starting from the newest checkpoint", sleeper.log.read_text())
        # A new server does not need the trimmed records either.
        new = self.start()
        self.assertGreater(new.start_lsn, 400)
        self.assertEqual(kv(new.address, "get", "a").stdout, "299\n")
        link.close()


if __name__ == "__main__":
    main()
