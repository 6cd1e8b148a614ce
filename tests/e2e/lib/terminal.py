"""Commands as somebody at a terminal runs them."""

import contextlib
import os
import pty
import subprocess

from cluster import ENVIRONMENT, TIMEOUT


def run_on_tty(folder, answer, *arguments):
    """(exit code, what was seen) of somebody who types `answer` at the question, or what it returns then."""
    mine, theirs = pty.openpty()
    with open(mine, "r+b", buffering=0) as screen, \
         subprocess.Popen(["raftctl", *map(str, arguments)], cwd=folder, env=ENVIRONMENT, stdin=theirs, stdout=theirs,
                          stderr=theirs) as command:
        os.close(theirs)
        seen = b""
        with contextlib.suppress(OSError):  # how a terminal ends whose program has gone
            while more := screen.read(4096):
                seen += more
                if answer is not None and (b"to go on: " in seen or b"[y/N] " in seen):
                    screen.write((answer() if callable(answer) else answer).encode() + b"\n")
                    answer = None
        return command.wait(TIMEOUT), seen.decode()
