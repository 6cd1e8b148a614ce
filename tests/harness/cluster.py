"""Runs clusters of real processes for the end-to-end tests, using raftctl and signals as a user would.

Each cluster lives in a temporary directory and listens on loopback. Test programs run in parallel, so a program may
listen only on the ports from BASE_PORT to BASE_PORT + 299."""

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
import threading
import time
import traceback
import unittest

from tests.harness.tiers import tiers_of_cases

ROOT = pathlib.Path(__file__).resolve().parents[2]
BUILD = pathlib.Path(os.environ.get("RAFTD_BUILD", ROOT / "build-dev"))
TIMEOUT = 60  # seconds to wait for a condition before the test fails
# For a command that is expected to time out. The timeout also limits each of the command's requests, so with a shorter
# one, a member that is only slow would be reported as unreachable.
EXPIRING = ("--timeout", "2s")
# With raftd's default election timeout of 1 s, a pause of half a second can cause an election, which happens on a busy
# machine. A killed leader is still replaced at once, because its connections close.
LONG_ELECTION_TIMEOUT = "5s"
# Keeps raftd's default instead, for a benchmark, or for a test that waits for an election timeout or a gateway's lease.
# Such a test must tolerate an election at any moment.
IMPATIENT = None
# A process writes its coverage counts and checks for leaks only if it exits normally.
STOP_GRACEFULLY = bool(os.environ.get("RAFTD_STOP_GENTLY"))
BUG = re.compile(r"^.*(: check failed: |Sanitizer: |: runtime error: )", re.M)

ENVIRONMENT = {key: value for key, value in os.environ.items() if not key.startswith("RAFTCTL_")}
ENVIRONMENT["PATH"] = f"{BUILD}:{ENVIRONMENT['PATH']}"


def lease_ports():
    """Reserves 300 ports below the ephemeral range, for peers, clients (100 higher) and gateways (200 higher).

    Returns the first port and the socket that holds the lease. The socket has an abstract name, so the lease covers all
    users and checkouts in this network namespace, and the kernel releases it however the process exits."""
    ranges = list(range(10000, 32000, 300))
    first = os.getpid() % len(ranges)  # avoids the range that the previous program has just released
    for port in ranges[first:] + ranges[:first]:
        lease = socket.socket(socket.AF_UNIX)
        try:
            lease.bind(f"\0raftd-test-ports-{port}")
            return port, lease
        except OSError:
            lease.close()
    raise AssertionError(f"all {len(ranges)} port ranges are in use; run fewer tests at once")


BASE_PORT, _PORT_LEASE = lease_ports()


def with_own_ports(words):
    """Adds --base-port to a command that would otherwise create a cluster on the default ports."""
    recovers_elsewhere = words[:1] == ["recover"] and "--nodes" in words  # otherwise the member keeps its addresses
    creates = words[:1] == ["init"] or words[:2] == ["snapshot", "restore"] or recovers_elsewhere
    if creates and not {"--base-port", "--member", "--config", "--help"} & set(words):
        return [*words, "--base-port", str(BASE_PORT + 70)]
    return words


def raftctl(*arguments, cwd=None, stdin="", check=True, timeout=TIMEOUT, prefix=()):
    """Runs raftctl and returns the completed process. `check` is the required exit code: True for 0, False for any.
    `prefix` is a command that runs raftctl, such as `env`."""
    done = subprocess.run([*prefix, "raftctl", *with_own_ports([*map(str, arguments)])], cwd=cwd, input=stdin,
                          env=ENVIRONMENT, text=True, capture_output=True, timeout=timeout, check=False)
    expected = 0 if check is True else check
    if expected is not False and done.returncode != expected:
        raise AssertionError(f"raftctl {' '.join(map(str, arguments))}: exit {done.returncode}, expected {expected}\n"
                             f"{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done


def until(condition, description):
    """Polls until condition() returns a true value, and returns that value."""
    start = time.monotonic()
    while (waited := time.monotonic() - start) < TIMEOUT:
        found = condition()
        if found:
            return found
        time.sleep(min(0.02 + waited / 5, 0.25))  # most conditions start a raftctl, which costs CPU time
    raise AssertionError(f"timed out after {TIMEOUT} s waiting for: {description}")


def suspend(pid):
    """Sends SIGSTOP and waits for its effect. Until one thread has received the signal, all others keep running."""
    def has_received_it():
        try:
            status = pathlib.Path(f"/proc/{pid}/status").read_text()
        except OSError:
            return True
        pending = int(re.search(r"^ShdPnd:\s+(\w+)", status, re.M)[1], 16)
        return not pending & (1 << (signal.SIGSTOP - 1)) or re.search(r"^State:\s+[TZ]", status, re.M)

    os.kill(pid, signal.SIGSTOP)
    until(has_received_it, f"process {pid} is suspended")


def is_running(pid):
    """Returns true if the process `pid` exists and is not a zombie."""
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except (OSError, IndexError):
        return False


def is_sanitized(process):
    """Returns true if the process with the /proc directory `process` has a sanitizer that changes its use of memory."""
    return re.search(rb"__[at]san_init", (process / "exe").read_bytes()) is not None


class Cluster:
    """A context manager that creates and starts a cluster named demo in the directory `dir`.

    To save processes, only the first `gateways` members keep the gateway that `init` gives them."""

    entered = []  # the clusters of this process that have not been removed yet

    def __init__(self, nodes, start=True, flags=(), gateways=1, election_timeout=LONG_ELECTION_TIMEOUT):
        self.names = [f"n{i}" for i in range(1, nodes + 1)]
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        self.dir = self.work / "demo"
        self._start = start
        self._flags = flags  # passed to `raftctl init`
        self._gateways = gateways
        self._election_timeout = election_timeout

    def __enter__(self):
        raftctl("init", "demo", *self.layout(), *self._flags, cwd=self.work)
        Cluster.entered.append(self)
        try:
            text = (self.dir / "cluster.toml").read_text()
            for line in re.findall(r'^http = ".*:\d+"\n', text, re.M)[self._gateways:]:
                text = text.replace(line, "")
            (self.dir / "cluster.toml").write_text(text)
            for file in self.dir.glob("*/raftd.toml"):
                # Segments are filled with zeros, and would grow to 64 MiB by default.
                self.configure(file.parent.name, "log", segment_bytes="4MiB")
                if self._election_timeout is not IMPATIENT:
                    self.configure(file.parent.name, "raft", election_timeout=self._election_timeout)
            if self._start:
                self.run("start")
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, error, trace):
        try:
            if kind not in (None, KeyboardInterrupt):
                traceback.print_exception(error)  # unittest prints it only at the end, which truncated output lacks
                self.print_logs()
        finally:
            Cluster.entered = [other for other in Cluster.entered if other is not self]
            stop_processes_in(self.work, self.dir)
        bugs = list(self.bugs())
        shutil.rmtree(self.work, ignore_errors=True)
        if bugs:
            raise AssertionError("\n".join(bugs))

    def layout(self):
        """Returns the flags of `raftctl init` that give the members their addresses."""
        return ["--nodes", len(self.names), "--base-port", BASE_PORT]

    def print_logs(self):
        for log in sorted(self.logs_to_print()):
            print(f"--- end of {log} ---", *log.read_text(errors="replace").splitlines()[-15:], sep="\n",
                  file=sys.stderr)

    def logs_to_print(self):
        """Returns the logs whose last lines explain a failure."""
        return self.dir.glob("n*/raftd.log")

    def bugs(self):
        """Yields the failed checks and sanitizer reports in the logs. Failover would otherwise hide a crash."""
        for log in sorted(self.work.glob("*/*/raft*.log*")):
            text = log.read_text(errors="replace") if log.is_file() else ""
            if found := BUG.search(text):
                yield f"{log.relative_to(self.work)}: {text[found.start():][:8000]}"

    def run(self, *arguments, **options):
        return raftctl(*arguments, cwd=self.dir, **options)

    def create_behind_gap(self, base, index):
        """Creates a topic that only looks like a partition of `base`, by deleting the partition before it."""
        listed = {topic["name"] for topic in json.loads(self.run("topic", "list", base, "-o", "json").stdout)["topics"]}
        missing = [name for number in range(1, index) if (name := f"{base}:{number}") not in listed]
        self.run("topic", "create", base, "--partitions", index + 1, "--yes")
        self.run("topic", "delete", *missing, "--yes")

    def append_refused(self, record):
        """Checks that the cluster keeps refusing `record`, and returns the completed raftctl. If the timeout expires
        while a retry is in flight, raftctl rightly reports an unknown outcome, and the record is offered again."""
        def refusal():
            done = self.run("append", record, *EXPIRING, check=False)
            if done.returncode not in (4, 5):
                raise AssertionError(f"raftctl append {record}: exit {done.returncode}, expected 4\n{done.stderr}")
            return done if done.returncode == 4 else None
        return until(refusal, f"the refusal of {record}")

    def configure(self, name, section, **settings):
        """Writes settings to a member's raftd.toml. They take effect at the next start or SIGHUP."""
        file = self.dir / name / "raftd.toml"
        lines = [line for line in file.read_text().splitlines() if line.split("=")[0].strip() not in settings]
        at = lines.index(f"[{section}]") + 1
        lines[at:at] = [f"{key} = {json.dumps(value)}" for key, value in settings.items()]
        file.write_text("\n".join(lines) + "\n")

    def pid(self, name):
        return int((self.dir / name / "raftd.pid").read_text().split()[0])

    def alive(self, name):
        try:
            return is_running(self.pid(name))
        except (OSError, ValueError):  # the pid file is briefly empty after its creation
            return False

    def signal(self, name, number):
        if number == signal.SIGSTOP:
            suspend(self.pid(name))
        else:
            os.kill(self.pid(name), number)

    def kill(self, *names):
        """Kills the members with SIGKILL and waits until they have exited."""
        pids = {name: self.pid(name) for name in names}
        for pid in pids.values():
            os.kill(pid, signal.SIGKILL)
        for name, pid in pids.items():
            until(lambda pid=pid: not running(pid), f"{name} exits")

    def status(self):
        done = self.run("status", "-o", "json", check=False)
        try:
            return json.loads(done.stdout)
        except json.JSONDecodeError:
            return {}

    def disk_use(self):
        """Returns the size of the largest data directory."""
        sizes = dict.fromkeys(self.names, 0)
        for name in sizes:
            for file in (self.dir / name / "data").rglob("*"):
                with contextlib.suppress(FileNotFoundError):
                    sizes[name] += file.stat().st_blocks * 512
        return max(sizes.values())

    def url(self):
        """Returns the URL of the first member's gateway."""
        return "http://" + (self.dir / "cluster.toml").read_text().split('http = "')[1].split('"')[0]

    def leader(self):
        """Returns the name of the reachable leader with the highest term, or None."""
        members = self.status().get("members", [])
        leaders = [m for m in members if m.get("role") == "leader" and m.get("reachable")]
        return max(leaders, key=lambda m: m["term"])["name"] if leaders else None

    def wait_leader(self, other_than=None):
        def found():
            name = self.leader()
            return name if name != other_than else None
        return until(found, f"a leader other than {other_than}")

    def records(self, name):
        """Returns all committed records, read from the member `name`, as (LSN, text) pairs."""
        lines = self.run("tail", "-n", "all", "--member", name, "-o", "jsonl").stdout.splitlines()
        return [(record["lsn"], record["data"]) for record in map(json.loads, lines)]


def stop_processes_in(*directories):
    """Stops every raftd, raftgate and raftctl that runs in or was given a path in one of the directories."""
    prefixes = [os.fsencode(os.path.realpath(directory)) + b"/" for directory in directories]

    def is_inside(process):
        try:
            if (process / "comm").read_text().strip() not in ("raftd", "raftgate", "raftctl"):
                return False
            paths = os.readlink(bytes(process / "cwd")) + b"/" + (process / "cmdline").read_bytes()
        except OSError:
            return False
        return any(prefix in paths for prefix in prefixes)

    # A raftctl can start a daemon between the scan and the signal, so scan until no process is left.
    while pids := [int(process.name) for process in pathlib.Path("/proc").glob("[0-9]*") if is_inside(process)]:
        stop_processes(pids)
        until(lambda: not any(map(running, pids)), f"processes {pids} exit")


def stop_processes(pids):
    """Kills the processes. If STOP_GRACEFULLY is set, first gives them 10 seconds to handle SIGTERM."""
    def send(number):
        for pid in pids:
            with contextlib.suppress(OSError):
                os.kill(pid, number)

    if STOP_GRACEFULLY:
        send(signal.SIGTERM)
        send(signal.SIGCONT)
        end = time.monotonic() + 10  # a member with a stalled disk never exits
        while any(map(running, pids)) and time.monotonic() < end:
            time.sleep(0.02)
    send(signal.SIGKILL)


def running(pid):
    """Returns True while any thread is alive. A disk thread can outlive the main thread and keep the lock held."""
    try:
        # The listing can omit threads while others exit, so each of the threads counted before it must be found dead.
        count = int(re.search(rb"^Threads:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_bytes(), re.M)[1])
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return False
    for thread in threads:
        with contextlib.suppress(OSError):
            stat = pathlib.Path(f"/proc/{pid}/task/{thread}/stat").read_text()
            if stat.rsplit(")", 1)[1].split()[0] not in "ZX":
                return True
    return 0 < len(threads) < count


def run_foreground(cluster, name):
    """Runs raftd in the foreground until it exits, and returns its exit code and output."""
    done = subprocess.run(["raftd", "--config", "raftd.toml"], cwd=cluster.dir / name, env=ENVIRONMENT, text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          timeout=TIMEOUT, check=False)
    return done.returncode, done.stdout


class Writer(threading.Thread):
    """Appends the records `NAME-1`, `NAME-2`, ... until stopped, and tracks which were acknowledged.

    If raftctl exits because an outcome is unknown or there is no leader, a new raftctl continues with the next record.
    No record is sent twice."""

    ALLOWED_EXITS = {0, 3, 4, 5}
    program = "raftctl"

    def __init__(self, cluster, name, newest, in_flight=16):
        super().__init__(daemon=True)
        self.cluster, self.name_, self.in_flight = cluster, name, in_flight
        self.newest = newest  # [the highest LSN that any writer has seen acknowledged]
        self.floor = {}  # record -> value of `newest` when it was sent; its LSN must be higher
        self.acknowledged = {}  # record -> lsn
        self.sent = 0
        self.unknown = 0
        self.sessions = 0  # number of raftctl processes started; 1 if none exited early
        self.failure = None
        self.stopping = threading.Event()

    def run(self):
        try:
            while not self.stopping.is_set() and self.failure is None:
                self._session()
        except Exception as error:  # stop() reports the error in the test's thread
            self.failure = repr(error)

    def _session(self):
        self.sessions += 1
        process = subprocess.Popen([self.program, "append", "-q"], cwd=self.cluster.dir, env=ENVIRONMENT, text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        open_records = []
        try:
            while not self.stopping.is_set():
                while len(open_records) < self.in_flight:
                    self.sent += 1
                    open_records.append(f"{self.name_}-{self.sent}")
                    self.floor[open_records[-1]] = self.newest[0]
                    process.stdin.write(open_records[-1] + "\n")
                process.stdin.flush()
                line = process.stdout.readline()
                if not line:
                    break
                self._acknowledge(open_records.pop(0), int(line))
        except BrokenPipeError:
            pass
        with contextlib.suppress(BrokenPipeError):
            process.stdin.close()
        for line in process.stdout:  # acknowledgments of the records still in flight
            self._acknowledge(open_records.pop(0), int(line))
        errors = process.stderr.read()
        process.stdout.close()
        process.stderr.close()
        if process.wait(TIMEOUT) not in self.ALLOWED_EXITS:
            self.failure = f"append exited with code {process.returncode}: {errors[-500:]}"
        self.unknown += len(open_records)

    def _acknowledge(self, record, lsn):
        self.acknowledged[record] = lsn
        self.newest[0] = max(self.newest[0], lsn)

    def stop(self):
        self.stopping.set()
        self.join(TIMEOUT)
        if self.is_alive():
            raise AssertionError(f"writer {self.name_} did not stop")
        if self.failure:
            raise AssertionError(f"writer {self.name_}: {self.failure}")


class PacedWriter(Writer):
    """Pauses after each window of records to save CPU time. Use Writer if a fault must find appends in flight."""

    def _acknowledge(self, record, lsn):
        super()._acknowledge(record, lsn)
        if len(self.acknowledged) % self.in_flight == 0:
            self.stopping.wait(0.02)


class SteadyWriter(Writer):
    """Fails on any refused append or unknown outcome. Use it for operations that must be invisible to clients."""

    ALLOWED_EXITS = {0}


class Load:
    """A context manager that runs writers. progress() waits until more records of each writer are acknowledged."""

    def __init__(self, cluster, writers=2, writer_type=Writer):
        newest = [0]
        self.writers = [writer_type(cluster, f"w{i}", newest) for i in range(1, writers + 1)]

    def __enter__(self):
        for writer in self.writers:
            writer.start()
        return self

    def __exit__(self, kind, error, trace):
        for writer in self.writers:
            writer.stopping.set()

    def progress(self, count=20):
        marks = [len(writer.acknowledged) + count for writer in self.writers]

        def has_progressed():
            for writer in self.writers:
                if writer.failure:
                    raise AssertionError(f"writer {writer.name_}: {writer.failure}")
            return all(len(w.acknowledged) >= mark for w, mark in zip(self.writers, marks))

        until(has_progressed,
              f"{count} more appends of each writer; {[len(w.acknowledged) for w in self.writers]} so far")

    def finish(self):
        for writer in self.writers:
            writer.stop()

    def unknown(self):
        return sum(writer.unknown for writer in self.writers)


def verify(cluster, writers):
    """Checks the members' logs against the writers' histories and returns the number of records.

    All members must have the same records without gaps. Each acknowledged record must appear once, at its LSN. Each
    writer's records must be in send order, and must follow every record that was acknowledged before they were sent."""
    streams = {name: cluster.records(name) for name in cluster.names}
    first = cluster.names[0]
    for name, stream in streams.items():
        if [lsn for lsn, _ in stream] != list(range(1, len(stream) + 1)):
            raise AssertionError(f"{name} has a missing or duplicate LSN")
        if stream != streams[first]:
            raise AssertionError(f"{name} and {first} differ: {len(stream)} and {len(streams[first])} records")
    at = {}
    for lsn, record in streams[first]:
        if record in at:
            raise AssertionError(f"{record} appears twice, at {at[record]} and {lsn}")
        at[record] = lsn
    for writer in writers:
        for record, lsn in writer.acknowledged.items():
            if at.get(record) != lsn:
                raise AssertionError(f"{record} was acknowledged at {lsn} and is at {at.get(record)}")
        for record, floor in writer.floor.items():
            if at.get(record, floor + 1) <= floor:
                raise AssertionError(f"{record} is at {at[record]}, but {floor} was acknowledged before it was sent")
        own = [lsn for _, lsn in sorted((int(record.rsplit("-", 1)[1]), lsn) for record, lsn in at.items()
                                        if record.startswith(writer.name_ + "-"))]
        if own != sorted(own):
            raise AssertionError(f"the records of {writer.name_} are out of order")
    return len(at)


class TierLoader(unittest.TestLoader):
    """Loads the cases of the tier that RAFTD_TIER names, or all cases if the variable is unset."""

    def getTestCaseNames(self, case):
        names = super().getTestCaseNames(case)
        if "RAFTD_TIER" not in os.environ:
            return names
        tiers = tiers_of_cases(pathlib.Path(sys.argv[0]).read_text(encoding="utf-8"))
        return [name for name in names if tiers[f"{case.__name__}.{name}"] == os.environ["RAFTD_TIER"]]


def print_logs_of_fixtures():
    """Explains a failure with the clusters that unittest will clean up, whose __exit__() never sees the exception."""
    for cluster in Cluster.entered:
        with contextlib.suppress(OSError):  # The test may have broken the cluster's disk.
            cluster.print_logs()


class TimedResult(unittest.TextTestResult):
    """Prints the duration of each test, which shows what to shorten or move to the next tier."""

    def startTest(self, test):
        self.started = time.monotonic()
        super().startTest(test)

    def stopTest(self, test):
        super().stopTest(test)
        self.stream.writeln(f"    {time.monotonic() - self.started:.1f} s: {test.id().partition('.')[2]}")

    def addFailure(self, test, error):
        super().addFailure(test, error)
        print_logs_of_fixtures()

    def addError(self, test, error):
        super().addError(test, error)
        print_logs_of_fixtures()


def main():
    signals = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

    def interrupt(*_):
        """Unwinds the running test, which stops its clusters. A second signal must not interrupt that cleanup."""
        for number in signals:
            signal.signal(number, lambda *_: None)
        raise KeyboardInterrupt

    for number in signals:
        signal.signal(number, interrupt)
    try:
        unittest.main(testLoader=TierLoader(), testRunner=unittest.TextTestRunner(verbosity=2, resultclass=TimedResult))
    except KeyboardInterrupt:
        for cluster in Cluster.entered:  # unittest skips its cleanups
            stop_processes_in(cluster.work, cluster.dir)
        raise
