"""Implements `scripts/soak upgrade`: a rolling upgrade from version 0.1.0 under load. Not part of a test tier, because
it needs a second build."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from client.python import raftd
from tests.harness.cluster import (BASE_PORT, BUILD, ENVIRONMENT, ROOT, TIMEOUT, Cluster, Load, PacedWriter, Writer,
                                   until, verify)

OLD_COMMIT = "cf711557"  # version 0.1.0
PROGRAMS = ["raftd", "raftctl", "raftgate"]
DIVERGENCE = re.compile(r"^.* (?:states_differ|history_differs) .*", re.M)  # the events that accompany the alarms
MIB = 1 << 20


def build_old(directory):
    """Builds the programs of version 0.1.0 below `directory`, without optimization, and returns their directory."""
    build = directory / "build"
    directory.mkdir(exist_ok=True)
    for command in (["git", "-C", ROOT, "archive", "--output", directory / "source.tar", OLD_COMMIT],
                    ["tar", "xf", "source.tar"],
                    ["cmake", "-G", "Ninja", "-B", build, "-DRAFTD_TESTS=OFF", "-DCMAKE_BUILD_TYPE=None",
                     "-DRAFTD_DEBUG_INFO=0"],
                    ["cmake", "--build", build, "--parallel", str(os.cpu_count()), "--target", *PROGRAMS]):
        done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              check=False)
        if done.returncode != 0:
            raise AssertionError(f"cannot build commit {OLD_COMMIT}: {done.stdout[-2000:]}")
    return build


def require(condition, problem):
    if not condition:
        raise AssertionError(problem)


def post(url, body):
    """Sends one request without retrying. Returns the status and the JSON document of the response."""
    try:
        with urllib.request.urlopen(url, body.encode(), TIMEOUT) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as response:
        return response.code, json.load(response)


class CliWriter(PacedWriter):
    """Fails on any refused append or unknown outcome."""

    ALLOWED_EXITS = {0}


class CallWriter(Writer):
    """Appends through `append`, a function that returns the record's LSN or raises an exception."""

    def __init__(self, load, name, append):
        super().__init__(None, name, load.writers[0].newest)
        self.append = append
        load.writers.append(self)
        self.start()

    def _session(self):
        self.sent += 1
        record = f"{self.name_}-{self.sent}"
        self.floor[record] = self.newest[0]
        self._acknowledge(record, self.append(record))
        self.stopping.wait(0.02)


class MixedCluster(Cluster):
    """A cluster that version 0.1.0 has created, with default settings and a gateway for each member."""

    def __init__(self, old):
        super().__init__(3)
        self.programs = {"old": old, "new": BUILD}
        self.urls = {name: f"http://127.0.0.1:{BASE_PORT + 200 + i}" for i, name in enumerate(self.names)}

    def __enter__(self):
        self.call("old", "init", "demo", "--base-port", BASE_PORT, cwd=self.work)
        file = self.dir / "cluster.toml"
        text = re.sub(r"^http = .*\n", "", file.read_text(), flags=re.M)
        for name, url in self.urls.items():
            text = text.replace(f'name = "{name}"\n', f'name = "{name}"\nhttp = "{url.removeprefix("http://")}"\n')
        file.write_text(text)
        return self

    def call(self, version, *arguments, stdin="", cwd=None, fails_with=None):
        """Runs a version of raftctl, which starts daemons of the same version, and returns its output. If `fails_with`
        is set, the command must fail and print that text."""
        done = subprocess.run([self.programs[version] / "raftctl", *map(str, arguments)], cwd=cwd or self.dir,
                              env=ENVIRONMENT, input=stdin, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=TIMEOUT, check=False)
        require(done.returncode != 0 and fails_with in done.stdout if fails_with else done.returncode == 0,
                f"{version} raftctl {' '.join(map(str, arguments))}: exit {done.returncode}\n{done.stdout[-2000:]}")
        return done.stdout

    def show(self, version, *arguments, **options):
        """Calls call() and adds the command and its output to the transcript."""
        print(f"{version}$ raftctl", *arguments)
        for line in self.call(version, *arguments, **options).splitlines():
            print("    " + line)

    def switch(self, name, version):
        """Restarts a member and its gateway with `version`."""
        self.call("new", "stop", name)
        self.call(version, "start", name)
        self.call("new", "wait", "healthy", "--timeout", "30s")
        for program in "raftd", "raftgate":
            pid = int((self.dir / name / f"{program}.pid").read_text().split()[0])
            require(os.path.samefile(f"/proc/{pid}/exe", self.programs[version] / program),
                    f"{name} does not run the {version} {program}")
        print(f"{name} and its gateway run the {version} version")

    def compare(self, load, *leaders):
        """Changes the state and ends an archive under each of `leaders`, so that the members compare their states."""
        for leader in leaders:
            if self.wait_leader() != leader:
                self.call("new", "transfer-leader", leader)
            self.call("new", "append", "--producer", "job", f"job {time.time_ns()}")
            self.call("new", "cursor", "set", f"reader-{time.time_ns()}", 1, "--hold")
            load.progress()
            self.call("new", "snapshot", "take")
            load.progress()
        self.call("new", "verify", "--deep")
        for log in self.dir.glob("*/raftd.log*"):
            require(not (found := DIVERGENCE.findall(log.read_text())), f"{log.parent.name}: {found}")
        print(f"    the states are equal after snapshots under the leadership of {' and '.join(leaders)}")

    def list_segments_mib(self, name):
        return [file.stat().st_size // MIB for file in sorted((self.dir / name / "data" / "wal").glob("*.wal"))]

    def append_mib(self, count):
        self.call("new", "append", "-q", stdin="".join(f"{os.urandom(MIB // 8).hex()}\n" for _ in range(4 * count)))


def show_old_gateway_limits(url):
    """Shows which calls of the current Python client a gateway of version 0.1.0 refuses."""
    with raftd.Log(url) as log, raftd.Log(url, producer="python") as named:
        for title, call in [("append()", lambda: log.append("refused")),
                            ("append() with a named producer", lambda: named.append("refused")),
                            ("set_cursor()", lambda: log.set_cursor("python", 1)), ("checkpoints()", log.checkpoints)]:
            try:
                call()
            except raftd.Refused as refusal:
                print(f"current Python client, old gateway: {title} is refused: {refusal.code}: {refusal}")
            else:
                raise AssertionError(f"{title} works through an old gateway; update docs/internals/testing.md")


def roll_back(cluster, load):
    """Rolls back an upgraded member, and then a member whose data directory the new version has created."""
    cluster.switch("n2", "new")
    cluster.compare(load, "n1", "n2")
    cluster.switch("n2", "old")
    cluster.compare(load, "n2")
    cluster.call("new", "stop", "n2")
    shutil.rmtree(cluster.dir / "n2" / "data")
    cluster.call("new", "member", "replace", "n2", "--local", "--yes")
    cluster.append_mib(3)
    cluster.call("new", "wait", "caught-up", "n2")
    before = cluster.list_segments_mib("n2")
    require(before and max(before) < 64, f"expected small segments on n2, but found {before} MiB")
    print(f"n2 was replaced with the new version and has WAL segments of {before} MiB")
    cluster.switch("n2", "old")
    cluster.append_mib(sum(before))
    cluster.compare(load, "n2")
    print(f"    n2 has filled the small segments and now has segments of {cluster.list_segments_mib('n2')} MiB")


def upgrade_members(cluster, load, stack):
    def append_plain(record):
        status, document = post(cluster.urls["n3"] + "/v1/records", record)
        require(status == 200, document)
        return document["first_lsn"]

    plain = CallWriter(load, "http", append_plain)
    cluster.switch("n1", "new")
    python = stack.enter_context(raftd.Log(cluster.urls["n1"]))
    CallWriter(load, "python", lambda record: python.append(record).first_lsn)
    print("the Python client appends through the new gateway of n1, and plain HTTP through the old gateway of n3")
    cluster.switch("n2", "new")
    cluster.compare(load, "n3", "n1")
    cluster.show("new", "feature", "raise", fails_with="n3")
    plain.stop()  # A request without a sequence number cannot be retried safely while its gateway restarts.
    load.writers.remove(plain)
    cluster.switch("n3", "new")
    cluster.compare(load, "n3")
    return plain


def raise_level(cluster, load, stack):
    topic_url = cluster.urls["n3"] + "/v1/records?topic=orders"
    cluster.show("new", "append", "--topic", "orders", "early", fails_with="raftctl feature raise")
    status, document = post(topic_url, "early")
    print(f"POST /v1/records?topic=orders\n    {status} {json.dumps(document)}")
    require(status == 409 and "feature raise" in document["error"]["hint"], "the gateway did not refuse the topic")
    output = cluster.work / "old-tail.txt"
    tail = subprocess.Popen([cluster.programs["old"] / "raftctl", "tail", "-f"], cwd=cluster.dir, env=ENVIRONMENT,
                            stdout=stack.enter_context(output.open("w")), stderr=subprocess.PIPE, text=True)
    stack.callback(tail.kill)
    until(output.read_text, "records from the old client")
    cluster.show("new", "feature", "raise")
    cluster.show("new", "append", "--topic", "orders", "order 1")
    status, document = post(topic_url, "order 2")
    print(f"POST /v1/records?topic=orders\n    {status} {json.dumps(document)}")
    require(cluster.call("new", "tail", "--topic", "orders") == "order 1\norder 2\n", "the topic has the wrong records")
    errors = tail.communicate(timeout=TIMEOUT)[1]
    print(f"old$ raftctl tail -f    # started before the raise; exit code {tail.returncode}",
          *errors.splitlines(), sep="\n    ")
    require(tail.returncode != 0 and "upgrade the client" in errors, "the old reader was not told to upgrade")
    cluster.show("old", "append", "late", fails_with="upgrade the client")
    cluster.compare(load, "n1")


def restore(cluster, records, saved_count):
    cluster.call("new", "stop")
    cluster.show("new", "snapshot", "restore", "../old.tar", "../restored", "--base-port", BASE_PORT + 70)
    cluster.dir = cluster.work / "restored"
    cluster.call("new", "start")
    restored = cluster.records("n1")
    require(len(restored) >= saved_count and restored == records[:len(restored)], "the restored records differ")
    print(f"the {len(restored):,} restored records equal the start of the original log")
    cluster.show("new", "feature", "raise")
    cluster.show("new", "append", "--topic", "orders", "order 1")


def run(old):
    for path in (directory / name for directory in (old, BUILD) for name in PROGRAMS):
        require(path.exists(), f"cannot find {path}; build it first")
    print(f"old: version 0.1.0; new: {os.path.relpath(BUILD)}")
    with MixedCluster(old) as cluster, contextlib.ExitStack() as stack:
        cluster.call("old", "start")
        load = stack.enter_context(Load(cluster, writer_type=CliWriter))
        load.progress()
        followed, reader = [], raftd.Log(*cluster.urls.values())
        following = stack.enter_context(ThreadPoolExecutor()).submit(followed.extend, reader.tail(follow=True))
        stack.callback(reader.close)
        print("three old members and gateways run; two new raftctl processes append, and Python follows the log")
        show_old_gateway_limits(cluster.urls["n1"])
        saved_count = load.writers[0].newest[0]
        cluster.show("old", "snapshot", "save", "../old.tar")
        print("\n== Rollback")
        roll_back(cluster, load)
        print("\n== Rolling upgrade")
        plain = upgrade_members(cluster, load, stack)
        print("\n== Feature level 2")
        raise_level(cluster, load, stack)
        load.finish()
        writers = [*load.writers, plain]
        require(all(writer.sent == len(writer.acknowledged) for writer in writers), "an append was not acknowledged")
        count, records = verify(cluster, writers), cluster.records("n1")
        until(lambda: len(followed) >= count or following.done(), "the Python reader to reach the end")
        reader.close()
        following.result()
        require([(record.lsn, record.data.decode()) for record in followed] == records, "the reader's records differ")
        print("no append failed:", ", ".join(f"{writer.name_} {writer.sent:,}" for writer in writers))
        print(f"all members and the Python reader have the same {count:,} records; no state_mismatch was raised")
        print("\n== Backup of version 0.1.0")
        restore(cluster, records, saved_count)
