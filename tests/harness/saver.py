"""Runs `raftctl snapshot save --follow`, and restores the backups that it writes. The callers run inside
S3Server.configured()."""

import json
import os
import signal
import subprocess
import tempfile
import threading
import time

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, until

LOCATION = "s3://backups/demo"


class Saver:
    """A context manager that runs a saver. `reports` has the monotonic time and the LSN of each line of its output."""

    def __init__(self, cluster, *flags, cwd=None):
        self.reports = []
        self._errors = tempfile.TemporaryFile()
        self.process = subprocess.Popen(
            ["raftctl", "snapshot", "save", "--into", LOCATION, "--follow", "-o", "jsonl", *map(str, flags)],
            cwd=cwd or cluster.dir, env=ENVIRONMENT, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=self._errors)
        self._failure = ""
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        self.kill()
        if failure:
            print(f"--- saver, at LSN {self.lsn} ---\n{self.errors()[-3000:]}")
        self._errors.close()

    def _read(self):
        with self.process.stdout:
            for line in map(json.loads, self.process.stdout):
                if "lsn" in line:
                    self.reports.append((time.monotonic(), line["lsn"]))
                else:
                    self._failure = json.dumps(line)

    @property
    def lsn(self):
        """The LSN that the saver last reported as restorable, or 0."""
        return self.reports[-1][1] if self.reports else 0

    def errors(self):
        """Returns the warnings so far, and the error with which the saver has exited."""
        return os.pread(self._errors.fileno(), 1 << 20, 0).decode() + self._failure

    def wait_for(self, lsn):
        def has_reported():
            assert self.process.poll() is None, f"the saver has exited with code {self.process.returncode}"
            return self.lsn >= lsn
        until(has_reported, f"the saver reports LSN {lsn}")

    def wait(self):
        """Returns the exit code, after all output has been read."""
        self.process.wait(TIMEOUT)
        self._reader.join(TIMEOUT)
        return self.process.returncode

    def stop(self):
        """Has the saver upload the remaining entries, and returns the restorable LSN."""
        self.process.terminate()
        assert self.wait() == 0, f"the saver has exited with code {self.process.returncode}"
        return self.lsn

    def kill(self):
        self.process.kill()
        self.wait()

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)


def document(cluster, *arguments, **options):
    return json.loads(cluster.run(*arguments, "-o", "json", **options).stdout)


def append(cluster, *arguments):
    """Appends each record as its own batch, and returns the last LSN."""
    return int(cluster.run("append", "-q", "--batch", 1, *arguments).stdout.split()[-1])


def wait_for_uptime(cluster):
    """Waits until a saver can verify a gap after the next append, even if its requests are delayed by seconds."""
    until(lambda: min(member["uptime_s"] for member in cluster.status()["members"]) >= 5, "an uptime of 5 s")


def erase_all(cluster, **options):
    return cluster.run("trim", "--before", "end", "--erase", "--yes", "--timeout", "60s", **options)


def cursors(cluster):
    return {cursor["name"]: cursor["lsn"] for cursor in document(cluster, "cursor", "list")["cursors"]}


def periods(cluster):
    return document(cluster, "snapshot", "inspect", LOCATION)["files"][0]["periods"]


def start_restored(cluster, *flags):
    """Destroys the cluster, and replaces it with one member that is restored from LOCATION. Returns its records."""
    cluster.run("stop")
    assert not list(cluster.bugs()), list(cluster.bugs())
    had_tls = (cluster.dir / "tls").exists()
    cluster.run("destroy", "--yes")
    cluster.dir, cluster.names = cluster.work, ["n1"]
    cluster.run("snapshot", "restore", LOCATION, "demo", "--nodes", 1, "--yes", *flags)
    cluster.dir = cluster.work / "demo"
    cluster.configure("n1", "log", segment_bytes="4MiB")
    if had_tls:
        cluster.run("tls", "init")
    cluster.run("start")
    cluster.run("cursor", "list")  # waits until the member has replayed the log
    return dict(cluster.records("n1"))
