"""Suspends one thread of a process with ptrace. Suspending a member's disk thread simulates a stalled disk on any
machine that lets a process trace its descendants."""

import contextlib
import ctypes
import os
import pathlib
import signal

LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]
LIBC.ptrace.restype = ctypes.c_long
SEIZE, INTERRUPT, DETACH = 0x4206, 0x4207, 17
SUBREAPER = 36
WAIT_ALL = 0x40000000


def adopt_daemons():
    """Makes this process a subreaper, so daemons remain its descendants. Some systems require that for ptrace."""
    LIBC.prctl(SUBREAPER, 1, 0, 0, 0)


def ptrace(request, thread):
    if LIBC.ptrace(request, thread, None, None) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def thread_of(pid, name):
    for comm in pathlib.Path(f"/proc/{pid}/task").glob("*/comm"):
        if comm.read_text().strip() == name:
            return int(comm.parent.name)
    raise AssertionError(f"process {pid} has no thread {name}")


@contextlib.contextmanager
def held(pid, name):
    """Suspends the named thread for the duration of the block. Raises OSError if ptrace is not permitted."""
    thread = thread_of(pid, name)
    ptrace(SEIZE, thread)
    try:
        ptrace(INTERRUPT, thread)
        os.waitpid(thread, WAIT_ALL)
        yield
    finally:
        with contextlib.suppress(OSError):  # the process may have been killed meanwhile
            ptrace(DETACH, thread)


def skip_reason():
    """Returns the reason why ptrace is unavailable, or an empty string if it works."""
    adopt_daemons()
    child = os.fork()
    if child == 0:
        while True:
            signal.pause()
    try:
        with held(child, pathlib.Path(f"/proc/{child}/comm").read_text().strip()):
            return ""
    except OSError as error:
        return str(error)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
