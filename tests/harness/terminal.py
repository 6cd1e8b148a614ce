"""Runs raftctl interactively on a pseudoterminal."""

import contextlib
import os
import pty
import subprocess

from tests.harness.cluster import ENVIRONMENT, TIMEOUT


def run_on_tty(directory, response, *arguments):
    """Types `response` (or its result, if it is callable) at the confirmation prompt. Returns (exit code, output)."""
    own, peer = pty.openpty()
    # The terminal is closed first, so that the program does not wait at its prompt forever if `response` raises.
    with subprocess.Popen(["raftctl", *map(str, arguments)], cwd=directory, env=ENVIRONMENT, stdin=peer, stdout=peer,
                          stderr=peer) as command, open(own, "r+b", buffering=0) as screen:
        os.close(peer)
        seen = b""
        with contextlib.suppress(OSError):  # reading a terminal fails once its program has exited
            while more := screen.read(4096):
                seen += more
                if response is not None and (b"to continue: " in seen or b"[y/N] " in seen):
                    screen.write((response() if callable(response) else response).encode() + b"\n")
                    response = None
        return command.wait(TIMEOUT), seen.decode()
