"""Runs one test, and prints its CPU time after its output. cmake/testing.cmake starts every test with this program.

usage: measure.py COMMAND...
"""

import ctypes
import os
import signal
import sys

PR_SET_CHILD_SUBREAPER = 36
PREFIX = "CPU seconds of this test: "


def adopt_orphans():
    """Makes this process the parent of the daemons that detach from its descendants.

    Reaping the daemons adds their CPU time to that of this process's children, and leaves no zombies in a container
    whose first process does not reap."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def wait_for(child):
    """Reaps all children that exit until the process `child` has exited, and returns its wait status."""
    while True:
        pid, status = os.wait()
        if pid == child:
            return status


def reap_exited():
    """Reaps the children that have already exited."""
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        pass  # No child is left.


def main(command):
    adopt_orphans()
    # Ctrl-C also reaches the test, which cleans up while this process waits. SIG_IGN would be inherited.
    signal.signal(signal.SIGINT, lambda *_: None)
    # Python ignores these two signals, and the test must not inherit that.
    child = os.posix_spawnp(command[0], command, os.environ, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    code = os.waitstatus_to_exitcode(wait_for(child))
    reap_exited()

    if code < 0:
        print(f"\nthe test was ended by a signal: {signal.strsignal(-code)}")
    print(f"\n{PREFIX}{sum(os.times()[2:4]):.1f}")
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
