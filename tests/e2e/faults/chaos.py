"""Runs a cluster under random faults and checks its guarantees.

Five members with TLS run on separate hosts (namespaces.py). Members are killed, paused, partitioned, added and removed,
their links and disks fail, and their clocks jump. Meanwhile, eight producers append, five readers follow the log, and
key-value servers handle requests. chaos_test.py runs this for a minute, and `scripts/soak chaos` for any duration."""

import collections
import contextlib
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

from tests.e2e.faults.availability import ELECTION_TIMEOUT, Availability, MachineProbe
from tests.e2e.faults.workload import Job, Producer, Reader, Oracle, check_backup
from tests.harness import namespaces, stopped_thread
from tests.harness.authority import Clock
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, raftctl, until
from tests.harness.kv_cluster import Client, Kvd
from tests.harness.linearizable import first_contradiction, linearizable
from tests.harness.small_disk import MIB, mount

HOSTS = [f"n{number}" for number in range(1, 8)]
SMALL = {"n1": 200, "n2": 200}  # disk sizes in MiB of members on a tmpfs; they are never removed
LONG = 10  # seconds without an acknowledgment after which the logs are kept
FAULT_EXIT_CODES = {0, 3, 4, 5, 7, 8, 10}  # exit codes allowed during a fault; rerunning the command completes it
SHORT_TIMEOUT = ("--timeout", "2s")  # the fault lasts until the command exits, and a majority may be paused


class World(Cluster):
    """A context manager that runs the cluster and its workload. `names` lists the current members. After a failure, or
    if no append was acknowledged for LONG seconds, the members' logs and a timeline are saved in directory `keep`."""

    def __init__(self, seed, keep=None):
        super().__init__(5, start=False)
        self.keep = keep
        self.random = random.Random(seed)
        self.hosts = namespaces.Hosts(HOSTS)
        self.oracle, self.jobs = Oracle(), {}
        self.availability = Availability()
        self.probe = MachineProbe(self.availability, self.work / "probe", self.measured_pids)
        self.workers, self.servers, self.clients = [], [], []
        self.counts = collections.Counter()
        self.clocks = {name: Clock(self.work) for name in HOSTS}
        self.judged = 0

    def __enter__(self):
        self.hosts.__enter__()
        try:
            members = [part for name in self.names
                       for part in ("--member", f"{name}={self.hosts.address[name]}:7101")]
            raftctl("init", "demo", "--tls", "--no-http", *members, cwd=self.work)
            for name in self.names:
                self.prepare_member(name)
                self.start(name)
            self.run("wait", "healthy", "--timeout", "60s")
            self.start_workers()
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, error, trace):
        self.probe.stopping.set()
        for worker in self.workers + self.clients:
            worker.stopping.set()
        for worker in self.workers:
            worker.kill_process()
        for server in self.servers:
            with contextlib.suppress(OSError):
                server.process.kill()
        self.names = HOSTS
        if self.keep and (kind is not None or self.oracle.longest_gap > LONG or any(self.bugs())):
            self.keep.mkdir(parents=True, exist_ok=True)
            (self.keep / "timeline").write_text("\n".join(self.availability.timeline) + "\n")
            for log in self.dir.glob("n*/raftd.log*"):
                (self.keep / log.parent.name).mkdir(exist_ok=True)
                shutil.copy(log, self.keep / log.parent.name)
        try:
            super().__exit__(kind, error, trace)
        finally:
            for name in SMALL:
                subprocess.run(["umount", "-l", self.dir / name / "data"], capture_output=True, check=False)
            shutil.rmtree(self.work, ignore_errors=True)
            self.hosts.__exit__(kind, error, trace)

    def prepare_member(self, name):
        """Configures a new member for its next start, and mounts its disk if the member is in SMALL."""
        self.configure(name, "debug", faults=True)
        self.configure(name, "log", segment_bytes="4MiB", disk_free_min="12MiB", disk_free_reserve="6MiB")
        self.configure(name, "snapshot", wal_keep_bytes="4MiB")
        self.configure(name, "raft", election_timeout=f"{ELECTION_TIMEOUT * 1000:.0f}ms", heartbeat_interval="50ms")
        if name in SMALL:
            data, kept = self.dir / name / "data", self.work / f"kept-{name}"
            data.rename(kept)
            mount("tmpfs", data, SMALL[name], self.work)
            shutil.copytree(kept, data, dirs_exist_ok=True)
            os.chmod(data, 0o700)

    def on(self, name, *words, timeout=2 * TIMEOUT):
        """Runs raftctl on the host `name`, with that host's clock offset."""
        environment = ENVIRONMENT | self.clocks[name].variables
        return subprocess.run([*self.hosts.inside(name), "raftctl", *map(str, words)], cwd=self.dir, text=True,
                              env=environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout,
                              check=False)

    def start(self, name):
        done = self.on(name, "start", name, "--wait", "none")
        if done.returncode != 0:
            raise AssertionError(f"start {name}: exit {done.returncode}\n{done.stdout}{done.stderr}")
        self.availability.end_faults("killed", member=name)

    def restart_if_killed(self, name):
        if self.alive(name):
            return
        if not self.availability.has_fault("killed", name):
            raise AssertionError(f"{name} exited although the test did not kill it\n{self.diagnostics()}")
        self.start(name)

    def measured_pids(self):
        """Returns the PIDs of the processes that an append depends on: the members and the producers."""
        pids = [worker.process.pid for worker in self.workers if isinstance(worker, Producer) and worker.process]
        for name in self.names:
            with contextlib.suppress(OSError, ValueError, IndexError):  # the member is starting
                pids.append(self.pid(name))
        return pids

    def voters_in_file(self):
        blocks = (self.dir / "cluster.toml").read_text().split("[[member]]")[1:]
        return {re.search(r'name = "(.*?)"', block)[1] for block in blocks if '"learner"' not in block}

    def start_workers(self):
        self.availability.set_voters(self.voters_in_file())
        self.probe.start()
        self.oracle.last_ack_at = time.monotonic()
        self.servers = [Kvd(self, number, "--checkpoint-every", 2000).start() for number in range(2)]
        self.clients = [Client(number, self.servers, lambda: int(time.monotonic())) for number in range(3)]
        self.workers = [*(Reader(self, f"r{number}") for number in range(5)),
                        *(Producer(self, f"p{number}") for number in range(6)),
                        *(Job(self, str(number)) for number in range(2))]
        for worker in self.workers + self.clients:
            worker.start()

    def diagnostics(self):
        """Returns the output of `status`, `member list` and `why`, for a failure message."""
        output = [self.run(*words, check=False) for words in (("status",), ("member", "list"), ("why",))]
        return "\n".join(done.stdout + done.stderr for done in output)

    def command(self, *words, on=None, expected=FAULT_EXIT_CODES):
        """Runs raftctl and returns True if it succeeded. Raises if the exit code is not in `expected`."""
        done = self.on(on, *words) if on else self.run(*words, check=False, timeout=2 * TIMEOUT)
        if done.returncode not in expected:
            raise AssertionError(f"{' '.join(map(str, words))}: exit {done.returncode}\n{done.stdout}{done.stderr}")
        return done.returncode == 0

    # Faults. Each begins when its `with` block is entered; heal() repairs those that outlast the block.

    def some(self, limit=2):
        return self.random.sample(self.names, self.random.randint(1, limit))

    @contextlib.contextmanager
    def killed(self):
        names = self.some() if self.random.random() < 0.85 else list(self.names)
        for name in names:
            self.kill_quietly(name)
        yield

    @contextlib.contextmanager
    def paused(self):
        for name in self.some():
            self.availability.add_fault("paused", name)
            with contextlib.suppress(OSError, ValueError):
                self.signal(name, signal.SIGSTOP)
        yield

    @contextlib.contextmanager
    def cut(self):
        links = [(one, other) for one in self.names for other in self.names if one != other]
        for one, other in self.random.sample(links, self.random.randint(1, 6)):
            self.availability.add_fault("cut", one, other)
            self.hosts.cut(one, other)
        yield

    @contextlib.contextmanager
    def unplugged(self):
        for name in self.some(1):
            self.availability.add_fault("unplugged", name)
            self.hosts.unplug(name)
        yield

    @contextlib.contextmanager
    def bad_links(self):
        for name in self.some(3):
            for words in (("drop", name, self.random.randint(1, 20)), ("duplicate", name, 20),
                          ("delay", name, f"{self.random.randint(1, 60)}ms")):
                self.availability.note(" ".join(map(str, words)))
                # Exit code 9 means that the member is not up yet. Waiting for more timeouts of an unresponsive member
                # would prolong the other faults of this step.
                if not self.command("fault", *words, "--for", "10s", *SHORT_TIMEOUT, expected=FAULT_EXIT_CODES | {9}):
                    break
        yield

    @contextlib.contextmanager
    def full_disk(self):
        name = self.random.choice(sorted(SMALL))
        self.availability.add_fault("full_disk", name)
        with open(self.dir / name / "data/filler", "wb", buffering=0) as filler:
            with contextlib.suppress(OSError):
                while filler.write(bytes(MIB)):
                    pass
        yield

    @contextlib.contextmanager
    def hung_disk(self):
        with contextlib.ExitStack() as stack:
            for name in self.some():
                self.availability.add_fault("hung_disk", name)
                with contextlib.suppress(OSError, ValueError, AssertionError):  # the member has exited
                    stack.enter_context(stopped_thread.held(self.pid(name), "raftd-disk"))
            yield
        self.availability.end_faults("hung_disk")

    @contextlib.contextmanager
    def clock(self):
        """Shifts the clocks of some hosts by less than an hour. The offsets remain after the step."""
        for name in self.some():
            ahead_s = self.random.randint(-50 * 60, 50 * 60)
            self.availability.note(f"clock of {name} is off by {ahead_s} s")
            self.clocks[name].set(hours=ahead_s / 3600)
        yield

    @contextlib.contextmanager
    def clients_killed(self):
        for worker in self.random.sample(self.workers, 4):
            worker.kill_process()
        server = self.random.choice(self.servers)
        server.kill()
        yield
        self.restart_later.append(server)

    # Operator actions, which are combined with the faults.

    @contextlib.contextmanager
    def transfer(self):
        name = self.random.choice(self.names)
        self.command("transfer-leader", name, *SHORT_TIMEOUT,
                     expected=FAULT_EXIT_CODES | {2})  # 2: the member is not a voter
        yield

    @contextlib.contextmanager
    def certificates(self):
        self.command("tls", "renew")
        for name in self.names:
            with contextlib.suppress(OSError, ValueError):
                self.signal(name, signal.SIGHUP)
        yield

    @contextlib.contextmanager
    def backup(self):
        yield
        self.restore_later = True

    @contextlib.contextmanager
    def change(self):
        """Schedules a membership change for after the other faults have healed. The change injects its own fault."""
        yield
        self.change_later = True

    KINDS = ("killed", "paused", "cut", "unplugged", "bad_links", "full_disk", "hung_disk", "clock", "clients_killed",
             "transfer", "certificates", "backup", "change")

    def step(self, kinds):
        """Injects the faults `kinds` together for a short time, heals them, and waits for every worker to progress."""
        self.restart_later, self.restore_later, self.change_later = [], False, False
        self.availability.note("step: " + ", ".join(kinds))
        with contextlib.ExitStack() as stack:
            for kind in kinds:
                self.counts[kind] += 1
                stack.enter_context(getattr(self, kind)())
            time.sleep(self.random.random() * 3)
            # Most faults are shorter than the stall limit, so healing them now would hide a failover that never ends.
            if self.availability.has_healthy_majority():
                self.wait_for_producers()
        self.heal()
        if self.change_later:
            self.change_members()
        if self.restore_later:
            check_backup(self)
        self.progress()
        self.check_run(older_than=60)

    def wait_for_producers(self):
        """Waits until each producer has an acknowledgment for a record that it sent after this call began."""
        marks = [(worker, worker.sent) for worker in self.workers if isinstance(worker, Producer)]
        until(lambda: self.failure() or all(producer.newest_acknowledged > mark for producer, mark in marks),
              "a new acknowledgment for each producer")
        self.check()

    def heal(self):
        self.hosts.repair_all()
        self.availability.end_faults("cut", "unplugged")
        for name in SMALL:
            with contextlib.suppress(FileNotFoundError):
                (self.dir / name / "data/filler").unlink()
        self.availability.end_faults("full_disk")
        for name in self.names:
            with contextlib.suppress(OSError, ValueError):
                self.signal(name, signal.SIGCONT)
            self.restart_if_killed(name)
            self.availability.end_faults("paused", "killed", member=name)
        while self.restart_later:
            self.restart_later.pop().start()
        if not self.command("wait", "healthy", "--timeout", f"{TIMEOUT}s"):
            raise AssertionError(f"the cluster did not become healthy\n{self.diagnostics()}")

    def progress(self):
        marks = [(worker, worker.done) for worker in self.workers if not isinstance(worker, Job)]
        responses = [(client, client.counts["done"]) for client in self.clients]

        def all_progressed():
            return self.failure() or (all(worker.done > mark for worker, mark in marks)
                                      and all(client.counts["done"] > mark for client, mark in responses))

        try:
            until(all_progressed, "progress of every worker")
        except AssertionError as error:
            stuck = [worker.name_ for worker, mark in marks if worker.done <= mark]
            stuck += [f"client {client.number}" for client, mark in responses if client.counts["done"] <= mark]
            raise AssertionError(f"{error}: no progress by {', '.join(stuck)}\n{self.diagnostics()}") from None
        self.check()

    def failure(self):
        return next((source.failure for source in (self.oracle, *self.clients, self.availability) if source.failure),
                    None)

    def check(self):
        if failure := self.failure():
            raise AssertionError(f"{failure}\n{self.diagnostics()}")

    def change_members(self):
        """Adds, removes or swaps a member, promotes or demotes a member, or replaces a member's disk."""
        movable, spare = ([name for name in names if name not in SMALL] for names in (
            self.names, [name for name in HOSTS if name not in self.names]))
        one, other = self.random.choice(movable), self.random.choice(spare) if spare else None
        kinds = ["vote"] + ["comes"] * (2 if spare else 0) + ["goes", "lost"] * (len(self.names) > 4)
        kind = self.random.choice(kinds + ["both"] * bool(spare))
        self.counts[kind] += 1
        self.availability.note(f"membership change: {kind}")
        if kind == "lost":
            self.lose_disk(one)
        elif kind == "vote":
            roles = {'"learner"': '"voter"', '"voter"': '"learner"'}
            self.edit(lambda block: block if f'name = "{one}"' not in block else
                      re.sub("|".join(roles), lambda role: roles[role[0]], block))
            self.apply(self.names[0])
        else:
            removed, added = one if kind != "comes" else None, other if kind != "goes" else None
            self.edit(lambda block: "" if f'name = "{removed}"' in block else block, added)
            self.apply(added or self.names[0], removed)
            self.names = sorted((set(self.names) - {removed}) | ({added} - {None}))
            if added:
                self.prepare_member(added)
        self.availability.set_voters(self.voters_in_file())
        self.availability.end_faults("joining")
        self.heal()

    def edit(self, change, added=None):
        """Applies `change` to each [[member]] block of cluster.toml, and adds a block for `added` if it is given."""
        file, old_voters = self.dir / "cluster.toml", self.voters_in_file()
        head, *blocks = file.read_text().split("[[member]]")
        blocks = [block for block in map(change, blocks) if block]
        if added:
            self.availability.add_fault("joining", added)
            shutil.rmtree(self.dir / added, ignore_errors=True)  # left over from an earlier membership
            blocks.append(f'\nname = "{added}"\npeer = "{self.hosts.address[added]}:7101"\n'
                          f'client = "{self.hosts.address[added]}:7201"\ndata = "{added}"\n')
        new = file.with_suffix(".new")
        new.write_text("[[member]]".join([head, *blocks]))
        new.replace(file)
        self.availability.set_voters(old_voters, self.voters_in_file())

    def apply(self, on, leaves=None):
        """Runs `member apply` on the host `on` until it succeeds, and kills a random member in the meantime."""
        victim = threading.Timer(self.random.random(), self.kill_quietly, [self.random.choice(self.names)])
        victim.start()
        self.repeat(on, "member", "apply", "--yes", removed=leaves)
        victim.join()

    def lose_disk(self, name):
        self.availability.add_fault("joining", name)
        self.kill(name)
        shutil.rmtree(self.dir / name / "data")
        self.repeat(name, "member", "replace", name, "--local", "--yes", removed=name)

    def repeat(self, on, *words, removed):
        """Reruns a command until it succeeds, and restarts every killed member except `removed`."""
        output = [""]

        def done():
            ended = self.on(on, *words)
            output[0] = f"exit {ended.returncode}: {ended.stdout}{ended.stderr}"
            if ended.returncode not in FAULT_EXIT_CODES:
                raise AssertionError(f"{' '.join(words)}: {output[0]}")
            for name in self.names:
                if name != removed:
                    self.restart_if_killed(name)
            return ended.returncode == 0

        try:
            until(done, " ".join(words))
        except AssertionError as error:
            raise AssertionError(f"{error}\n{output[0]}\n{self.diagnostics()}") from None

    def kill_quietly(self, name):
        self.availability.add_fault("killed", name)
        with contextlib.suppress(OSError, ValueError):  # the member is already dead
            os.kill(self.pid(name), signal.SIGKILL)

    def check_run(self, older_than):
        """Checks the histories of keys older than `older_than` seconds for linearizability, and discards them."""
        now, histories = time.monotonic(), {}
        for client in self.clients:
            for key in [key for key in list(client.history) if now - float(key.split(".")[1]) > older_than]:
                histories.setdefault(key, []).extend(client.history.pop(key))
        for key, history in histories.items():
            if not linearizable(history):
                raise AssertionError(f"key {key} is not linearizable:\n{first_contradiction(history)}")
            self.judged += len(history)

    def finish(self):
        """Stops the workload, and checks that every reader and every member has all acknowledged records."""
        for worker in self.workers:
            if not isinstance(worker, Reader):
                worker.finish()
        for client in self.clients:
            client.stopping.set()
            client.join(TIMEOUT)
        self.check()
        self.check_run(older_than=0)
        readers = [worker for worker in self.workers if isinstance(worker, Reader)]
        until(lambda: self.oracle.failure or (
            not self.oracle.unread_acks and all(reader.next > self.oracle.highest_acked for reader in readers)),
            "all acknowledged records at each reader")
        for reader in readers:
            reader.stopping.set()
            reader.process.send_signal(signal.SIGINT)
            reader.finish()
        self.check()
        for name, count in self.jobs.items():
            if self.oracle.last[name] != count:
                raise AssertionError(
                    f"{name} has finished, but the log has {self.oracle.last[name]} of {count} records")
        self.run("wait", "healthy")
        for name in self.names:
            self.run("wait", "caught-up", name)
            stream = self.records(name)
            if [lsn for lsn, _ in stream] != list(range(stream[0][0], stream[-1][0] + 1)):
                raise AssertionError(f"{name} has a missing or duplicate LSN")
            for lsn, text in stream:
                if self.oracle.records.get(lsn, text) != text:
                    raise AssertionError(f"{name} has {text} at LSN {lsn}, but readers got {self.oracle.records[lsn]}")
            if stream[-1][0] < self.oracle.highest_acked:
                raise AssertionError(
                    f"{name} ends at {stream[-1][0]}, but {self.oracle.highest_acked} was acknowledged")

    def summary(self):
        """Returns the results as one line of name=number pairs, for the ledger."""
        numbers = {"appends": self.oracle.acknowledged, "commands": self.judged, "jobs": len(self.jobs), **self.counts}
        counts = " ".join(f"{name}={count}" for name, count in numbers.items())
        return f"{counts} silence_s={self.oracle.longest_gap:.1f} {self.availability.summary()}"


def skip_reason():
    """Returns the reason why this machine cannot run the test, or None if it can."""
    return namespaces.skip_reason() or stopped_thread.skip_reason() or None


def run(seconds, seed, say, keep=None, enough=None):
    """Injects faults for `seconds`, or until the event `enough` is set, and returns the summary. The kinds of fault
    are drawn in shuffled rounds, so they occur equally often."""
    with World(seed, keep) as world:
        end = time.monotonic() + seconds
        deck = []
        while time.monotonic() < end and not (enough and enough.is_set()):
            if len(deck) < 2:
                deck += world.random.sample(World.KINDS, len(World.KINDS))
            kinds = [deck.pop() for _ in range(world.random.randint(1, 2))]
            world.step(dict.fromkeys(kinds))
            say(f"{', '.join(dict.fromkeys(kinds))}: {world.oracle.acknowledged} appends, members "
                f"{' '.join(world.names)}, longest silence {world.oracle.longest_gap:.1f} s, "
                f"longest stall {world.availability.longest_stall:.2f} s")
        world.finish()
        return world.summary()
