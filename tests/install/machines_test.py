#!/usr/bin/env python3
"""Runs docs/three-machines.md: each block on the host that it is for, from empty hosts to five members. Each host has a
network namespace, a file system and processes of its own; what it can't run is in stand_ins.py. Afterwards the firewall
must let through what the page names, and nothing else.

usage: machines_test.py TREE PRESET
"""

import json
import os
import pathlib
import re
import select
import shutil
import socket
import subprocess
import sys
import tempfile

from own_system import NO_MANAGER, OwnSystem, Unavailable, until
from package_test import package, step

TREE = pathlib.Path(sys.argv[1]).resolve()
sys.path.insert(0, str(TREE / "tests" / "e2e" / "lib"))
import namespaces  # noqa: E402

PAGE = (TREE / "docs" / "three-machines.md").read_text(encoding="utf-8")
HOME = "/var/lib/raftd/demo"
PORTS = 65536
AT_ONCE = 512  # ports that are asked before the answers are looked at


def blocks_of(heading):
    """[(host, commands)] of a section."""
    text = re.search(rf"^## {heading}\n(.*?)(?=^## |\Z)", PAGE, re.M | re.S).group(1)
    return re.findall(r"^```sh on=(\w+)\n(.*?)^```", text, re.M | re.S)


class Machine(OwnSystem):
    """An empty Debian host."""

    path = f"/usr/local/bin:{OwnSystem.path}"

    def __init__(self, hosts, name):
        super().__init__(NO_MANAGER, hosts.namespace(name))

    def __enter__(self):
        super().__enter__()
        for program in ("systemctl", "apt", "scp", "sshd"):
            self.run("install", TREE / "tests/install/stand_ins.py", f"/usr/local/bin/{program}")
        # Nothing here has to outlive a power cut, and nobody asks for an index of the man pages.
        self.run("sh", "-c", "echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick; rm -f /var/lib/man-db/auto-update")
        self.run("rm", "-f", "/etc/nftables.conf")
        self.run("mkdir", "-p", "/var/lib/prometheus/node-exporter")
        self.run("sh", "-c", "setsid sshd >/run/sshd.log 2>&1 &")
        return self


class Machines:
    def __init__(self, hosts, packages):
        self.hosts, self.packages = hosts, packages
        self.all = {}
        self.followed = set()  # headings

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for name in list(self.all):
            self.burn(name)

    def burn(self, name):
        self.all.pop(name).__exit__()

    def add(self, *names):
        """Empty hosts, made ready as the page says."""
        for name in names:
            self.all[name] = Machine(self.hosts, name).__enter__()
            self.all[name].run("cp", *self.packages, "/root")
        self.follow("What you need", names)
        self.follow("Firewall", names)

    def follow(self, heading, each=(), **put):
        """The blocks of a section; those for each machine on `each`. `put`: names that the reader replaces."""
        self.followed.add(heading)
        put |= {f"10.0.0.{old[1:]}": f"10.0.0.{new[1:]}" for old, new in put.items()}
        known = re.compile("|".join(map(re.escape, put)) or "$^")
        for host, commands in blocks_of(heading):
            host, commands = (known.sub(lambda found: put[found.group()], text) for text in (host, commands))
            for name in each if host == "each" else [host]:
                step(f"{heading}: {name}")
                self.all[name].run("bash", "-euxc", f"cd\n{commands}")

    def raftctl(self, name, *words, **options):
        return self.all[name].run("raftctl", "--cluster", HOME, *words, **options).stdout


class Appending:
    """An application on one of the machines that appends all the time; none of its appends may fail."""

    def __init__(self, machines, name):
        self.machine = machines.all[name]
        self.machine.run("sh", "-c", "(while [ ! -e /run/enough ]; do echo more; sleep 0.05; done |"
                         f" raftctl --cluster {HOME} append; echo $? >/run/ended) >/run/appended 2>&1 &")

    def check(self):
        def count():
            return int(self.machine.run("wc", "-l", "/run/appended").stdout.split()[0])
        before = count()
        until(lambda: count() > before + 5, "appends go on")

    def finish(self):
        self.machine.run("touch", "/run/enough")
        until(lambda: self.machine.run("test", "-s", "/run/ended", check=False).returncode == 0, "the last append")
        said = self.machine.run("cat", "/run/ended", "/run/appended").stdout.split("\n")
        assert said[0] == "0" and all(map(str.isdigit, said[1:-1])), said[:1] + said[-5:]


def let_through(hosts, sender, address):
    """Ports of that address to which the sender's packets get: something answers, or its kernel refuses."""
    def ask():
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})  # on one processor packets keep their order
        found = set()
        for first in range(1, PORTS, AT_ONCE):
            asked, sockets = select.poll(), {}
            for port in range(first, min(first + AT_ONCE, PORTS)):
                one = socket.socket()
                one.setblocking(False)
                one.connect_ex((address, port))
                sockets[one.fileno()] = one, port
                asked.register(one, select.POLLOUT)
            socket.create_connection((address, 22)).close()  # once this is answered, so are those before it
            found |= {sockets[number][1] for number, _ in asked.poll(0)}
            for one, _ in sockets.values():
                one.close()
        return found
    return hosts.on(sender, ask)


def check_firewall(hosts):
    step("ports that are open")
    for sender, wanted in (("n2", {22, 7101, 7201, 7301}), ("app", {22, 7201, 7301}),
                           ("monitoring", {22, 7201, 7301, 9100})):
        found = let_through(hosts, sender, "10.0.0.1")
        assert found == wanted, f"from {sender}: {sorted(found)}, not {sorted(wanted)}"


def check_metrics(machines, name):
    """What cron would do each minute."""
    machine = machines.all[name]
    *settings, job = machine.run("cat", "/etc/cron.d/raftd").stdout.splitlines()
    minute, user, command = re.fullmatch(r"((?:\S+ ){5})(\w+) (.*)", job).groups()
    assert (minute, user) == ("* * * * * ", "root"), job
    machine.run("env", "-i", *settings, "sh", "-c", command)
    text = machine.run("cat", "/var/lib/prometheus/node-exporter/raftd.prom").stdout
    assert set(re.findall(r'member="(\w+)"', text)) == {name} and "raftd_up{" in text, text


def check_gateways(machines, name, count):
    """Checks that machine `name` finds `count` gateways up, and that its own one runs as a separate user."""
    gateways = json.loads(machines.raftctl(name, "status", "-o", "json"))["gateways"]
    assert [gateway["state"] for gateway in gateways] == ["up"] * count, gateways
    assert machines.all[name].run("ps", "-o", "user=", "-C", "raftgate").stdout.split() == ["raftgate"]


def check_backup(machines):
    machine = machines.all["n1"]
    file, = machine.run("sh", "-c", "ls /var/backups/raftd/*").stdout.split()
    assert re.fullmatch(r"/var/backups/raftd/demo-[1-7]\.tar", file), file
    before = machine.run("sha256sum", file).stdout
    machines.raftctl("n1", "snapshot", "verify", file)
    step("a backup that fails")
    machine.run("mv", f"{HOME}/tls", f"{HOME}/no-tls")
    assert machine.run("systemctl", "start", "raftd-backup@demo", check=False).returncode != 0
    machine.run("mv", f"{HOME}/no-tls", f"{HOME}/tls")
    assert machine.run("sha256sum", file).stdout == before
    machine.run("systemctl", "start", "raftd-backup@demo")
    assert machine.run("sh", "-c", "ls /var/backups/raftd/*").stdout.split() == [file]


def follow_page(machines, hosts):
    machines.add("n1", "n2", "n3")
    machines.follow("The first machine")
    machines.raftctl("n1", "append", "first")
    machines.follow("Each further machine", ["n1", "n2"])
    machines.follow("Each further machine", ["n1", "n2", "n3"], n2="n3")
    # The operator takes the keys away.
    keys = pathlib.Path(f"/proc/{machines.all['n1'].manager}/root/root/authority.tar").read_bytes()
    check_firewall(hosts)
    machines.follow("HTTP")
    machines.follow("HTTP", n2="n3", alice="bob")
    check_gateways(machines, "n2", 3)
    for name in ("n1", "n2", "n3"):
        machines.follow("Monitoring", n1=name)
        check_metrics(machines, name)
    machines.follow("Backups")
    check_backup(machines)

    appending = Appending(machines, "n3")
    appending.check()
    files = "sha256sum", f"{HOME}/n2/tls/member.pem", f"{HOME}/n2/tls/member.key", f"{HOME}/tls/client.pem"
    files += (f"{HOME}/n2/tls/gate.pem",)
    before = machines.all["n2"].run(*files).stdout.split()
    machines.follow("New certificates, each year")
    machines.follow("New certificates, each year", n2="n3")
    after = machines.all["n2"].run(*files).stdout.split()
    assert all(old != new for old, new in zip(before[::2], after[::2])), after
    until(lambda: re.search(r" reloaded .*certificate", machines.all["n3"].run("cat", f"{HOME}/n3/raftd.log").stdout),
          "n3 has taken its new certificate")
    machines.follow("Upgrade", ["n1", "n2", "n3"])
    appending.check()
    machines.burn("n1")
    appending.check()
    machines.add("n1")
    pathlib.Path(f"/proc/{machines.all['n2'].manager}/root/root/authority.tar").write_bytes(keys)
    machines.follow("A machine burnt down")
    machines.add("n4", "n5")
    machines.follow("Grow to five", ["n1", "n2", "n3", "n4", "n5"])
    machines.follow("Each further machine", ["n1", "n2", "n3", "n4"], n1="n2", n2="n4")
    machines.follow("Each further machine", ["n1", "n2", "n3", "n4", "n5"], n1="n2", n2="n5")
    appending.finish()
    machines.raftctl("n5", "status", "--check")
    check_gateways(machines, "n5", 5)
    machines.raftctl("n5", "verify")
    assert machines.raftctl("n5", "tail", "-n", "all").startswith("first\n")
    there = {heading for heading in re.findall("^## (.*)", PAGE, re.M) if blocks_of(heading)}
    assert machines.followed == there, machines.followed ^ there


def main():
    missing = [tool for tool in ("dh", "lowdown", "nft", "ip") if shutil.which(tool) is None]
    skip_reason = f"missing: {' '.join(missing)}" if missing else namespaces.skip_reason()
    if skip_reason:
        print(f"NOT TESTED: docs/three-machines.md ({skip_reason})")
        return
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        step("package")
        packages = [f"{folder}/{name}" for name in package(folder) if name.startswith("raftd_")]
        names = ["n1", "n2", "n3", "n4", "n5", "app", "monitoring"]
        try:
            with namespaces.Hosts(names, "10.0.0") as hosts, Machines(hosts, packages) as machines:
                follow_page(machines, hosts)
        except Unavailable as why:
            print(f"NOT TESTED: docs/three-machines.md ({why})")


if __name__ == "__main__":
    main()
