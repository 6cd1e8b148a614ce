"""Runs a command under a seccomp filter that denies AF_NETLINK sockets, as some sandboxes do. The filter applies to the
command and its descendants.

usage: no_netlink.py COMMAND...
"""

import ctypes
import errno
import os
import platform
import socket
import struct
import sys

NO_NETLINK = [sys.executable, "-IS", __file__]  # the prefix for a command


def forbid_netlink():
    """Has the effect of a systemd unit whose RestrictAddressFamilies lacks AF_NETLINK."""
    load, jump_if_equal, give_back = 0x20, 0x15, 0x06
    socket_call = {"x86_64": 41, "aarch64": 198}[platform.machine()]
    steps = [(load, 0, 0, 0), (jump_if_equal, 0, 3, socket_call), (load, 0, 0, 16),
             (jump_if_equal, 0, 1, socket.AF_NETLINK), (give_back, 0, 0, 0x50000 | errno.EAFNOSUPPORT),
             (give_back, 0, 0, 0x7FFF0000)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    set_no_new_privileges, set_seccomp, filter_mode = 38, 22, 2
    prctl = ctypes.CDLL(None).prctl
    assert prctl(set_no_new_privileges, 1, 0, 0, 0) == 0
    assert prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(program)), 0, 0) == 0

    try:
        socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM).close()
    except OSError:
        return
    raise AssertionError("the filter has no effect")


if __name__ == "__main__":
    forbid_netlink()
    os.execvp(sys.argv[1], sys.argv[1:])
