"""Counts the system calls of running processes with strace."""

import collections
import contextlib
import shutil
import signal
import subprocess


class CannotTrace(Exception):
    """Raised if strace is missing or may not attach to a process."""


@contextlib.contextmanager
def count_system_calls(processes):
    """Traces all threads of `processes`, which maps names to process IDs. Yields a dictionary that maps each name to a
    Counter of the calls by their names. The counters are filled when the `with` block ends."""
    if not shutil.which("strace"):
        raise CannotTrace("strace is not installed")
    counts, tracers = {name: collections.Counter() for name in processes}, {}
    try:
        for name, process in processes.items():
            tracers[name] = subprocess.Popen(["strace", "-f", "-c", "-U", "calls,name", "-p", str(process)],
                                             stderr=subprocess.PIPE, text=True)
            if " attached" not in (line := tracers[name].stderr.readline()):
                raise CannotTrace(line.strip())
        yield counts
    finally:
        for name, tracer in tracers.items():
            tracer.send_signal(signal.SIGINT)
            rows = [line.split() for line in tracer.communicate()[1].splitlines()]
            counts[name].update({row[1]: int(row[0]) for row in rows if row and row[0].isdigit() and row[1] != "total"})
