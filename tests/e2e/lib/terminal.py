"""Runs raftctl interactively on a pseudoterminal."""

import contextlib
import os
import pty
import subprocess

from cluster import ENVIRONMENT, TIMEOUT


def run_on_tty(folder, answer, *arguments):
    """Types `answer` (or its result, if it is callable) at the confirmation prompt. Returns (exit code, output)."""
    mine, theirs = pty.openpty()
    with open(mine, "r+b", buffering=0) as screen, \
         subprocess.Popen(["raftctl", *map(str, arguments)], cwd=folder, env=ENVIRONMENT, stdin=theirs, stdout=theirs,
                          stderr=theirs) as command:
        os.close(theirs)
        seen = b""
        with contextlib.suppress(OSError):  # reading a terminal fails once its program has exited
            while more := screen.read(4096):
                seen += more
                if answer is not None and (b"to continue: " in seen or b"[y/N] " in seen):
                    screen.write((answer() if callable(answer) else answer).encode() + b"\n")
                    answer = None
        return command.wait(TIMEOUT), seen.decode()
