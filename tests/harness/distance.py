"""Gives the TCP connections between real processes a round trip, as if the processes ran in different regions.

The calling thread moves into a new network namespace, so the programs and threads that it starts use the addresses
that they would use anyway. There, packets for 127.0.0.1 are routed through a TUN device instead of the loopback
device. A small process holds each packet for half of the round trip, and writes it back. Unlike with a proxy, the TCP
handshake, refusals and resets are delayed too. `tc netem` would do the same, but many kernels lack it."""

import collections
import ctypes
import fcntl
import os
import pathlib
import select
import struct
import subprocess
import sys
import time

from tests.harness.namespaces import CLONE_NEWNET, ip

DEVICE = "distance"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000  # from <linux/if_tun.h>
PACKET_BYTES_MAX = 1500  # the device's MTU
ALL_PORTS = range(1, 65535)


def call_libc(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


class Distance:
    """A context manager whose block runs in a network with the given round trip.

    Only connections to `ports` are delayed. For a `Cluster`, the 100 ports from BASE_PORT are those between members,
    the next 100 are those for clients, and the last 100 are those of the gateways."""

    def __init__(self, round_trip_ms: float, ports: range = ALL_PORTS) -> None:
        self.round_trip_ms, self.ports = round_trip_ms, ports
        self.relay: subprocess.Popen | None = None
        self.home = -1

    def __enter__(self) -> "Distance":
        self.home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        try:
            call_libc("unshare", CLONE_NEWNET)
        except OSError:
            os.close(self.home)
            raise
        try:
            self._start_relay()
            self._route()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        if self.relay:
            self.relay.communicate()  # The relay exits at the end of its input.
        call_libc("setns", self.home, CLONE_NEWNET)
        os.close(self.home)

    def set_round_trip(self, round_trip_ms: float) -> None:
        """Changes the round trip, also for open connections. With 0, a test can set up its cluster quickly."""
        self.round_trip_ms = round_trip_ms
        self.relay.stdin.write(struct.pack("d", round_trip_ms / 2000))
        self.relay.stdout.read(1)

    def _start_relay(self) -> None:
        with open("/dev/net/tun", "r+b", buffering=0) as device:
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
            # A thread would have to wait for the test's interpreter lock.
            self.relay = subprocess.Popen([sys.executable, "-Bm", "tests.harness.distance", str(device.fileno())],
                                          cwd=pathlib.Path(__file__).resolve().parents[2], pass_fds=[device.fileno()],
                                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0,
                                          start_new_session=True)
        self.set_round_trip(self.round_trip_ms)

    def _route(self) -> None:
        # Normally, the kernel drops a packet with a loopback address that arrives on another device.
        for setting in (f"{DEVICE}/route_localnet=1", f"{DEVICE}/accept_local=1", f"{DEVICE}/rp_filter=0",
                        "all/rp_filter=0"):
            name, value = setting.split("=")
            pathlib.Path("/proc/sys/net/ipv4/conf", name).write_text(value)
        ip("link", "set", "lo", "up")
        # With only an IPv6 address, the host would resolve no IPv4 address for programs that use AI_ADDRCONFIG.
        ip("link", "set", DEVICE, "addrgenmode", "none")
        ip("link", "set", DEVICE, "up", "mtu", PACKET_BYTES_MAX, "txqueuelen", 10000)

        # `iif lo` selects the packets that programs send, so a packet from the relay goes on to the table `local`.
        ip("route", "add", "127.0.0.0/8", "dev", DEVICE, "src", "127.0.0.1", "table", 100)
        for end in ("sport", "dport"):
            ip("rule", "add", "pref", 1, "iif", "lo", "ipproto", "tcp", end, f"{self.ports[0]}-{self.ports[-1]}",
               "lookup", 100)
        ip("rule", "add", "pref", 2, "lookup", "local")
        ip("rule", "del", "pref", 0)


def skip_reason() -> str | None:
    """Returns the reason why this machine cannot delay packets, or None if it can."""
    try:
        with Distance(0):
            return None
    except OSError as error:
        return str(error)


def relay(device: int) -> None:
    """Writes each packet back to `device` after the delay in seconds that was last read from standard input."""
    held: collections.deque[tuple[float, bytes]] = collections.deque()
    delay = 0.0
    while True:
        wait = max(held[0][0] - time.monotonic(), 0) if held else None
        readable = select.select([0, device], [], [], wait)[0]
        if 0 in readable:
            if not (message := os.read(0, 8)):
                return
            delay = struct.unpack("d", message)[0]
            os.write(1, b".")
        if device in readable:
            held.append((time.monotonic() + delay, os.read(device, PACKET_BYTES_MAX)))
        while held and held[0][0] <= time.monotonic():
            os.write(device, held.popleft()[1])


if __name__ == "__main__":
    relay(int(sys.argv[1]))
