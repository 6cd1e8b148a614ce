"""Temporary clusters for an application's tests.

    import raftd.testing

    with raftd.testing.cluster() as url, raftd.Log(url) as log:
        log.append("hello")

A test process can end without running its `finally` blocks, and the members would outlive it. Each cluster therefore
belongs to a supervisor, which is this file run as a program. The supervisor creates the cluster, reports the URL over
a socket, and removes everything as soon as the test closes that socket or dies.
"""

import contextlib
import ctypes
import json
import os
import pathlib
import random
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

__all__ = ["cluster"]

# raftctl adds up to 200 and skips busy ports. The result is far from its default ports and below the ephemeral range.
_BASE_PORTS = range(9400, 9750)
_START_ATTEMPTS = 5
_POLL_S = 0.01
_PR_SET_CHILD_SUBREAPER = 36  # from <linux/prctl.h>


@contextlib.contextmanager
def cluster(*, members: int = 1, raftctl: str | os.PathLike[str] = "raftctl", timeout: float = 60) -> Iterator[str]:
    """Starts an empty cluster on free loopback ports, and yields the URL of a gateway.

    The cluster's processes and its temporary directory are removed when the block ends, even if the calling process is
    killed. Any number of threads and processes can have their own clusters at the same time.

    Args:
        members: The number of members, from 1 to 9.
        raftctl: The name or the path of the program that creates the cluster.
        timeout: How many seconds the start may take.

    Raises:
        FileNotFoundError: `raftctl` is not installed.
        RuntimeError: The cluster did not start. The message includes the output of `raftctl`.
    """
    program = shutil.which(raftctl)
    if program is None:
        raise FileNotFoundError(f"cannot start a test cluster: {os.fspath(raftctl)} was not found; on Linux, install "
                                "the package raftd with apt, add bin/ of the archive or a build directory to PATH, "
                                "or pass raftctl=PATH")

    # RAFTCTL_CLUSTER and similar variables would direct the commands to a real cluster.
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTCTL_", "RAFTD_"))}
    arguments = json.dumps([os.path.abspath(program), members, timeout, tempfile.gettempdir()])
    owner = os.getpid()
    connection, other_end = socket.socketpair()

    with connection:
        # In its own session, the supervisor survives Ctrl-C and any other signal to the test's process group.
        with other_end:
            supervisor = subprocess.Popen([sys.executable, "-I", __file__, arguments], stdin=other_end,
                                          stdout=subprocess.DEVNULL, env=variables, start_new_session=True)
        try:
            yield _receive_url(connection)
        finally:
            # A forked child leaves the cluster to its parent. It also shares the socket, so close() is not enough.
            if os.getpid() == owner:
                connection.shutdown(socket.SHUT_WR)
                supervisor.wait()


def _receive_url(connection):
    connection.settimeout(None)  # The application may have set a default, but the supervisor enforces the timeout.
    with connection.makefile() as lines:
        report = json.loads(lines.readline() or '{"error": "its supervisor has exited"}')
    if "error" in report:
        raise RuntimeError(f"cannot start a test cluster: {report['error']}")
    return report["url"]


class _CommandFailed(Exception):
    pass


class _Supervisor:
    """Owns the processes and the directory `work` of one cluster. `connection` becomes readable when they must go."""

    def __init__(self, connection, program, work, timeout):
        self._connection, self._program, self._work, self._timeout = connection, program, work, timeout
        self._deadline = time.monotonic() + timeout

    def start(self, members):
        """Returns the URL of a running cluster."""
        # Another program can bind a port between `init`, which chooses the ports, and `start`. The symptom depends on
        # the port and the moment, so every failed start is repeated with other ports.
        for attempt in range(_START_ATTEMPTS):
            directory = self._work / str(attempt) / "test"
            directory.parent.mkdir()
            self._run("init", directory, "--nodes", members, "--base-port", random.choice(_BASE_PORTS))

            try:
                return self._run("start", "--cluster", directory, "--wait", "ready")["http"][0]
            except _CommandFailed as error:
                failure = str(error)
            _kill_descendants()
        raise _CommandFailed(failure)

    def _run(self, *arguments):
        """Runs raftctl, and returns its JSON document."""
        command = [self._program, *map(str, arguments), "-o", "json", "--timeout", f"{round(self._timeout * 1000)}ms"]
        output_file, errors_file = self._work / "output", self._work / "errors"
        with output_file.open("w") as output, errors_file.open("w") as errors:
            process = subprocess.Popen(command, cwd=self._work, stdin=subprocess.DEVNULL, stdout=output, stderr=errors)

        # The test must not have to wait for a command that hangs.
        while process.poll() is None:
            if select.select([self._connection], [], [], _POLL_S)[0]:
                raise InterruptedError("the start was interrupted")
            if time.monotonic() > self._deadline:
                raise TimeoutError(f"raftctl {arguments[0]} did not finish within {self._timeout} s")

        output, errors = (file.read_text(errors="replace").strip() for file in (output_file, errors_file))
        if process.returncode != 0:
            raise _CommandFailed(f"raftctl {arguments[0]} exited with code {process.returncode}: "
                                 f"{_describe_error(output)}\n{errors}".strip())
        return json.loads(output)


def _describe_error(output):
    """Returns the message and the hint of raftctl's error document, or else `output` itself."""
    try:
        error = json.loads(output)["error"]
    except (ValueError, KeyError):
        return output
    return error["message"] + (f" ({error['hint']})" if error.get("hint") else "")


def _list_children():
    for file in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError, IndexError):  # The process has exited.
            if int(file.read_bytes().rpartition(b")")[2].split()[1]) == os.getpid():
                yield int(file.parent.name)


def _kill_descendants():
    """Kills and reaps all descendants. Unlike `raftctl stop`, this also works for a cluster that has half started."""
    # The children of a killed process become children of this one, so each round reaches one more generation.
    while children := list(_list_children()):
        for pid in children:
            os.kill(pid, signal.SIGKILL)
        for pid in children:
            os.waitpid(pid, 0)


def _supervise(program, members, timeout, parent_directory):
    # A signal acts like the end of the test. An exception from the handler could interrupt the cleanup instead.
    connection = socket.socket(fileno=sys.stdin.fileno())
    connection.setblocking(True)
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: connection.shutdown(socket.SHUT_RD))

    # The members detach from raftctl. A subreaper inherits them, and must not ignore SIGCHLD if it wants exit codes.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0))) != 0:
        raise OSError(ctypes.get_errno(), "cannot become a subreaper")

    with tempfile.TemporaryDirectory(prefix="raftd-test-", dir=parent_directory) as work:
        try:
            report = {"url": _Supervisor(connection, program, pathlib.Path(work), timeout).start(members)}
        except Exception as error:
            report = {"error": str(error)}

        try:
            with contextlib.suppress(ConnectionError):  # The test has died.
                connection.sendall(json.dumps(report).encode() + b"\n")
                connection.recv(1)
        finally:
            _kill_descendants()


if __name__ == "__main__":
    _supervise(*json.loads(sys.argv[1]))
