"""Simulates hosts with network namespaces, each with its own address on one bridge (the switch).

The test process moves into the switch's namespace, so the programs that it starts can reach every host. A one-way
partition is a blackhole route on the sender, so packets are dropped without a refusal or a reset."""

import atexit
import concurrent.futures
import ctypes
import os
import re
import subprocess

CLONE_NEWNET = 0x40000000
PREFIX = "raftd-test-"


def ip(*words, namespace=None):
    into = ["-n", namespace] if namespace else []
    done = subprocess.run(["ip", *into, *map(str, words)], text=True, capture_output=True, check=False)
    if done.returncode != 0:
        raise OSError(f"ip {' '.join(map(str, words))}: {done.stderr.strip()}")
    return done.stdout


def limit_rate(namespace, device, bits_per_second):
    subprocess.run(["tc", "-n", namespace, "qdisc", "replace", "dev", device, "root", "tbf", "rate",
                    f"{bits_per_second}bit", "burst", "16kb", "latency", "100ms"], check=True)


def skip_reason():
    """Returns the reason why this machine cannot create the namespaces, or None if it can."""
    name = f"{PREFIX}{os.getpid()}-try"
    try:
        ip("netns", "add", name)
        try:
            ip("link", "add", "one", "type", "veth", "peer", "name", "other", namespace=name)
            ip("link", "add", "switch", "type", "bridge", namespace=name)
            ip("route", "add", "blackhole", "10.77.0.1/32", namespace=name)
        finally:
            ip("netns", "del", name)
    except (OSError, FileNotFoundError) as error:
        return str(error)
    return None


def remove_stale():
    """Deletes the namespaces of test processes that exited without cleaning up."""
    for line in ip("netns", "list").splitlines():
        found = re.match(PREFIX + r"(\d+)-", line)
        if found and not os.path.exists(f"/proc/{found[1]}"):
            ip("netns", "del", line.split()[0])


class Hosts:
    """A context manager that creates the hosts and runs its block on the switch. The first host is 10.77.0.1."""

    def __init__(self, names, network="10.77.0"):
        self.names, self.network = names, network
        self.address = {name: f"{network}.{number}" for number, name in enumerate(names, 1)}
        self.switch = f"{PREFIX}{os.getpid()}-switch"
        self.home = None

    def __enter__(self):
        remove_stale()
        atexit.register(self.remove)
        try:
            self._make()
            self.home = os.open("/proc/self/ns/net", os.O_RDONLY)
            self._move(f"/run/netns/{self.switch}")
        except BaseException:
            self.remove()
            raise
        return self

    def __exit__(self, kind, error, trace):
        self.remove()

    def namespace(self, name):
        return f"{PREFIX}{os.getpid()}-{name}"

    def _make(self):
        ip("netns", "add", self.switch)
        ip("link", "set", "lo", "up", namespace=self.switch)
        ip("link", "add", "switch", "type", "bridge", namespace=self.switch)
        ip("addr", "add", f"{self.network}.254/24", "dev", "switch", namespace=self.switch)
        ip("link", "set", "switch", "up", namespace=self.switch)
        for name in self.names:
            namespace = self.namespace(name)
            ip("netns", "add", namespace)
            ip("link", "add", f"to-{name}", "type", "veth", "peer", "name", "net", "netns", namespace,
               namespace=self.switch)
            ip("link", "set", f"to-{name}", "master", "switch", "up", namespace=self.switch)
            ip("addr", "add", f"{self.address[name]}/24", "dev", "net", namespace=namespace)
            ip("link", "set", "lo", "up", namespace=namespace)
            ip("link", "set", "net", "up", namespace=namespace)

    def _move(self, path_or_fd):
        fd = path_or_fd if isinstance(path_or_fd, int) else os.open(path_or_fd, os.O_RDONLY)
        try:
            libc = ctypes.CDLL(None, use_errno=True)
            if libc.setns(fd, CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "setns")
        finally:
            os.close(fd)

    def remove(self):
        atexit.unregister(self.remove)
        if self.home is not None:
            self._move(self.home)
            self.home = None
        known = {line.split()[0] for line in ip("netns", "list").splitlines() if line}
        for name in [self.switch, *map(self.namespace, self.names)]:
            if name in known:
                ip("netns", "del", name)

    def inside(self, name):
        """Returns the command prefix that runs a program on the host."""
        return ["ip", "netns", "exec", self.namespace(name)]

    def on(self, name, work):
        """Calls work() in a thread on the host and returns the result."""
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            thread.submit(self._move, f"/run/netns/{self.namespace(name)}").result()
            return thread.submit(work).result()

    def cut(self, sender, receiver):
        """Drops all packets from `sender` to `receiver`. The opposite direction is unaffected."""
        ip("route", "add", "blackhole", f"{self.address[receiver]}/32", namespace=self.namespace(sender))

    def repair(self, sender, receiver):
        ip("route", "del", "blackhole", f"{self.address[receiver]}/32", namespace=self.namespace(sender))

    def partition(self, one, other):
        self.cut(one, other)
        self.cut(other, one)

    def repair_all(self):
        for name in self.names:
            for line in ip("route", "show", "type", "blackhole", namespace=self.namespace(name)).splitlines():
                ip("route", "del", *line.split(), namespace=self.namespace(name))
            self.plug(name)

    def limit_uplink(self, name, bits_per_second):
        """Limits the rate at which the host sends. Packets that would wait for more than 100 ms are dropped."""
        limit_rate(self.namespace(name), "net", bits_per_second)

    def limit_downlink(self, name, bits_per_second):
        """Like limit_uplink(), for the rate at which the host receives."""
        limit_rate(self.switch, f"to-{name}", bits_per_second)

    def unplug(self, name):
        ip("link", "set", f"to-{name}", "down", namespace=self.switch)

    def plug(self, name):
        ip("link", "set", f"to-{name}", "up", namespace=self.switch)
