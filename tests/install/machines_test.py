"""Runs each command block of docs/guides/three-machines.md on its host, from empty hosts to a cluster of five members.
The test also runs the blocks of the other guides that are marked `on=`, which use the same hosts.

Each host has its own network namespace, file system and systemd. stand_ins.py replaces the programs that the hosts
cannot run. The test also checks that the firewall allows exactly the documented ports.

usage: python3 -m tests.install.machines_test TREE PRESET
"""

import json
import os
import pathlib
import re
import select
import shutil
import socket
import sys
import tempfile

from tests.harness import namespaces
from tests.harness.s3_server import SeaweedFs, find_program
from tests.install.own_system import OwnSystem, Unavailable, until
from tests.install.package_test import package, step

TREE = pathlib.Path(sys.argv[1]).resolve()
GUIDES = [path.read_text(encoding="utf-8") for path in sorted(TREE.glob("docs/guides/*.md"))]
PAGES = "".join(text for text in GUIDES if "```sh on=" in text)
HOME = "/var/lib/raftd/demo"
PORTS = 65536
PROBE_BATCH = 512  # The number of ports that are probed concurrently.


def blocks_of(heading):
    """Returns (host, commands) for each command block in a section."""
    text = re.search(rf"^##+ {heading}\n(.*?)(?=^##+ |\Z)", PAGES, re.M | re.S).group(1)
    return re.findall(r"^```sh on=(\w+)\n(.*?)^```", text, re.M | re.S)


class Machine(OwnSystem):
    """An empty Debian host."""

    path = f"/usr/local/bin:{OwnSystem.path}"

    def __init__(self, hosts, name):
        super().__init__(hosts.namespace(name))

    def prepare(self):
        for program in ("apt", "scp", "sshd"):
            self.run("install", TREE / "tests/install/stand_ins.py", f"/usr/local/bin/{program}")
        # Speed up dpkg by disabling fsync and the man page index.
        self.run("sh", "-c", "echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick; rm -f /var/lib/man-db/auto-update")
        self.run("rm", "-f", "/etc/nftables.conf")
        self.run("mkdir", "-p", "/var/lib/prometheus/node-exporter")
        self.run("sh", "-c", "setsid sshd >/run/sshd.log 2>&1 &")


class Machines:
    def __init__(self, hosts, packages):
        self.hosts, self.packages = hosts, packages
        self.all = {}
        self.followed = set()  # headings
        self.variables = []  # NAME=VALUE, for the operator's shell

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for name in list(self.all):
            self.destroy(name)

    def destroy(self, name):
        self.all.pop(name).__exit__()

    def add(self, *names):
        """Creates empty hosts and prepares them as documented."""
        for name in names:
            self.all[name] = Machine(self.hosts, name).__enter__()
            self.all[name].prepare()
            self.all[name].run("cp", *self.packages, "/root")
        self.follow("Prerequisites", names)
        self.follow("Firewall", names)

    def follow(self, heading, each=(), blocks=slice(None), **put):
        """Runs a section's `blocks`. Blocks marked on=each run on the hosts in `each`. `put` substitutes names."""
        self.followed.add(heading)
        put |= {f"10.0.0.{old[1:]}": f"10.0.0.{new[1:]}" for old, new in put.items()}
        known = re.compile("|".join(map(re.escape, put)) or "$^")
        for host, commands in blocks_of(heading)[blocks]:
            host, commands = (known.sub(lambda found: put[found.group()], text) for text in (host, commands))
            for name in each if host == "each" else [host]:
                step(f"{heading}: {name}")
                self.all[name].run("env", *self.variables, "bash", "-euxc", f"cd\n{commands}")

    def raftctl(self, name, *words, **options):
        return self.all[name].run("raftctl", "--cluster", HOME, *words, **options).stdout


class Appending:
    """A client that appends continuously on one machine. No append may fail."""

    def __init__(self, machines, name):
        self.machine = machines.all[name]
        self.machine.run("sh", "-c", "(while [ ! -e /run/enough ]; do echo more; sleep 0.05; done |"
                         f" raftctl --cluster {HOME} append; echo $? >/run/ended) >/run/appended 2>&1 &")

    def check(self):
        def count():
            return int(self.machine.run("wc", "-l", "/run/appended").stdout.split()[0])
        before = count()
        until(lambda: count() > before + 5, "more records are appended")

    def finish(self):
        self.machine.run("touch", "/run/enough")
        until(lambda: self.machine.run("test", "-s", "/run/ended", check=False).returncode == 0, "the last append")
        output = self.machine.run("cat", "/run/ended", "/run/appended").stdout.split("\n")
        assert output[0] == "0" and all(map(str.isdigit, output[1:-1])), output[:1] + output[-5:]


def reachable_ports(hosts, sender, address):
    """Returns the ports of `address` that accept or refuse a connection from `sender` instead of dropping it."""
    def query():
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})  # Packets stay in order on a single CPU.
        found = set()
        for first in range(1, PORTS, PROBE_BATCH):
            requested, sockets = select.poll(), {}
            for port in range(first, min(first + PROBE_BATCH, PORTS)):
                one = socket.socket()
                one.setblocking(False)
                one.connect_ex((address, port))
                sockets[one.fileno()] = one, port
                requested.register(one, select.POLLOUT)
            socket.create_connection((address, 22)).close()  # All earlier probes complete before this one.
            found |= {sockets[number][1] for number, _ in requested.poll(0)}
            for one, _ in sockets.values():
                one.close()
        return found
    return hosts.on(sender, query)


def check_firewall(hosts):
    step("ports that are open")
    for sender, expected in (("n2", {22, 7101, 7201, 7301}), ("app", {22, 7201, 7301}),
                             ("monitoring", {22, 7201, 7301, 9100})):
        found = reachable_ports(hosts, sender, "10.0.0.1")
        assert found == expected, f"from {sender}: {sorted(found)}, not {sorted(expected)}"


def check_metrics(machines, name, down=()):
    """Runs the documented cron job and checks that the metrics file reports the members in `down` as down."""
    machine = machines.all[name]
    *settings, job = machine.run("cat", "/etc/cron.d/raftd").stdout.splitlines()
    minute, user, command = re.fullmatch(r"((?:\S+ ){5})(\w+) (.*)", job).groups()
    assert (minute, user) == ("* * * * * ", "root"), job

    def export_metrics():
        machine.run("env", "-i", *settings, "sh", "-c", command)
        return machine.run("cat", "/var/lib/prometheus/node-exporter/raftd.prom").stdout

    for member in down:
        until(lambda member=member: re.search(rf'^raftd_gateway_up{{.*"{member}"}} 0', export_metrics(), re.M),
              f"the lease of the gateway of {member} expires")
    text = export_metrics()
    assert re.findall(r'^raftd_term{.*member="(\w+)"', text, re.M) == [name], text
    for metric in ("raftd_up", "raftd_gateway_up"):
        found = dict(re.findall(rf'^{metric}{{.*member="(\w+)"}} (\d)', text, re.M))
        assert found == {member: "0" if member in down else "1" for member in ("n1", "n2", "n3")}, text


def check_gateways(machines, name, count):
    """Checks that machine `name` finds `count` gateways up, and that its own one runs as a separate user."""
    gateways = json.loads(machines.raftctl(name, "status", "-o", "json"))["gateways"]
    assert [gateway["state"] for gateway in gateways] == ["up"] * count, gateways
    assert machines.all[name].run("ps", "-o", "user=", "-C", "raftgate").stdout.split() == ["raftgate"]


def check_backup(machines):
    machine = machines.all["n1"]
    backup = "/var/backups/raftd/demo"
    before = machine.run("cat", f"{backup}/CURRENT").stdout
    machines.raftctl("n1", "snapshot", "verify", backup)
    step("a backup that fails")
    machine.run("mv", f"{HOME}/tls", f"{HOME}/no-tls")
    assert machine.run("systemctl", "start", "raftd-backup@demo", check=False).returncode != 0
    machine.run("mv", f"{HOME}/no-tls", f"{HOME}/tls")
    assert machine.run("cat", f"{backup}/CURRENT").stdout == before
    machine.run("systemctl", "start", "raftd-backup@demo")
    assert before in machine.run("sh", "-c", f"find {backup} -name CURRENT | xargs cat").stdout


def check_runbook(machines):
    """Runs the runbook's commands for systemd. These machines have no saver, so only its unit's name is checked."""
    runbook = (TREE / "docs/guides/runbook.md").read_text(encoding="utf-8")
    commands = re.findall(r"`((?:cd|systemctl|journalctl) [^`]+)`", runbook)
    assert len(commands) > 5, commands
    machine = machines.all["n2"]
    for command in commands:
        step(f"runbook: {command}")
        for unit in re.findall(r"\S+@\S+", command):
            machine.run("systemctl", "cat", unit)
        if "saver" not in command:
            machines.raftctl("n2", "wait", "healthy", "--timeout", "60s")
            machine.run("bash", "-ec", command)


def renew_certificates(machines):
    machines.follow("Renew certificates on several machines")
    machines.follow("Renew certificates on several machines", n2="n3")


def check_cluster(machines):
    """Checks that raftctl and the gateway work on each of the first three machines."""
    for name in ("n1", "n2", "n3"):
        machines.raftctl(name, "wait", "healthy", "--timeout", "60s")
        check_gateways(machines, name, 3)
        curl = ("curl", "-fsS", "--cacert", f"{HOME}/tls/clients-ca.pem", "--cert", f"{HOME}/tls/client.pem", "--key",
                f"{HOME}/tls/client.key", f"https://10.0.0.{name[1:]}:7301/v1/records/1")
        until(lambda: "first" in machines.all[name].run(*curl, check=False).stdout, f"the gateway of {name} works")


def check_restore(machines):
    """Restores a backup onto two machines of the running cluster and one new machine."""
    machines.raftctl("n1", "snapshot", "save", "/root/backup.tar")
    records = machines.raftctl("n1", "tail", "-n", "all")
    for name in ("n3", "n4", "n5"):
        machines.destroy(name)
    machines.add("n3")
    heading, names = "Restore on several machines", ["n1", "n2", "n3"]
    machines.follow(heading, names, blocks=slice(0, 3))
    machines.follow(heading, blocks=slice(3, 5))
    machines.follow(heading, blocks=slice(3, 5), n2="n3")
    machines.follow("Certificates for a restored cluster")
    renew_certificates(machines)
    for name in names:
        machines.follow(heading, blocks=slice(5, None), n1=name)
    check_cluster(machines)
    assert machines.raftctl("n3", "tail", "-n", "all") == records


def lose_majority(machines, hosts):
    """Lets the backup get a record that n1 lacks, and then cuts the power of the other machines."""
    step("n1 lags behind the backup, and n2 and n3 are lost")
    saver = machines.all["n2"]
    settings = "\n".join(["LOCATION=s3://backups/demo", *machines.variables])
    saver.run("sh", "-c", 'mkdir -p /etc/raftd && echo "$0" >/etc/raftd/saver-demo.env', settings)
    saver.run("systemctl", "enable", "--now", "raftd-saver@demo")

    machines.raftctl("n2", "transfer-leader", "n2")
    for rule in ("dport", "sport"):
        machines.all["n1"].run("nft", f"insert rule inet filter input tcp {rule} 7101 drop")
    lsn = machines.raftctl("n2", "append", "only in the backup").strip()
    until(lambda: f"restorable up to LSN {lsn}," in machines.raftctl("n1", "status", check=False), "the saver's report")

    for name in ("n2", "n3"):
        hosts.unplug(name)
        machines.all[name].run("systemctl", "kill", "--signal", "KILL", "raft*", check=False)
        machines.all[name].run("systemctl", "stop", "raft*")
    machines.all["n1"].run("nft", "-f", "/etc/nftables.conf")


def check_recovery(machines, hosts):
    """Follows the runbook after the loss of two machines, which then return. Finally undoes the recovery."""
    lose_majority(machines, hosts)
    until(lambda: "To recover from the backup" in machines.raftctl("n1", "why", check=False), "why names the backup")
    machines.follow("Recover on several machines")
    assert machines.raftctl("n1", "tail", "-n", "1") == "only in the backup\n"
    machines.raftctl("n1", "append", "only in the new cluster")
    machines.raftctl("n1", "status", "--check")

    step("the lost machines are powered on")
    for name in ("n2", "n3"):
        hosts.plug(name)
        machines.all[name].run("systemctl", "start", "--no-block", f"raftd@demo-{name}")
    machines.all["n2"].run("systemctl", "start", "raftd-saver@demo")
    for name in ("n2", "n3"):
        status = ("systemctl", "show", "-P", "ExecMainStatus", f"raftd@demo-{name}")
        until(lambda: machines.all[name].run(*status).stdout == "23\n", f"{name} has stopped")
        assert "a recovery has replaced" in machines.raftctl(name, "append", "fork", "--timeout", "2s", check=False)
        assert f"old_member peer={hosts.address[name]}" in machines.raftctl("n1", "status")

    machines.all["n2"].run("systemctl", "disable", "--now", "raftd-saver@demo")
    machines.follow("Undo a recovery", blocks=slice(0, 1))
    for name in ("n1", "n2", "n3"):
        machines.follow("Undo a recovery", blocks=slice(1, None), n1=name)
        machines.all[name].run("systemctl", "is-active", f"raftd@demo-{name}")
    check_cluster(machines)
    assert machines.raftctl("n1", "tail", "-n", "1") == "only in the backup\n"


def check_recovery_with_s3(machines, hosts):
    """Runs check_recovery() with an S3 server on the host `app`."""
    if not all(map(find_program, SeaweedFs.programs)):
        print("NOT TESTED: docs/guides/recovery.md on several machines (needs SeaweedFS)")
        machines.followed |= {"Recover on several machines", "Undo a recovery"}
        return

    def run():
        with SeaweedFs(host=hosts.address["app"]) as server:
            machines.variables = [f"{name}={value}" for name, value in server.environment.items() if "FILE" not in name]
            check_recovery(machines, hosts)
    hosts.on("app", run)


def follow_page(machines, hosts):
    machines.add("n1", "n2", "n3")
    machines.follow("Create the cluster")
    machines.raftctl("n1", "append", "first")
    machines.follow("Add a machine", ["n1", "n2"])
    machines.follow("Add a machine", ["n1", "n2", "n3"], n2="n3")
    check_firewall(hosts)
    machines.follow("HTTP")
    check_gateways(machines, "n2", 3)
    for name in ("n1", "n2", "n3"):
        machines.follow("Monitoring", n1=name)
        check_metrics(machines, name)
    machines.follow("Schedule nightly backups")
    check_backup(machines)
    check_runbook(machines)
    check_cluster(machines)
    check_recovery_with_s3(machines, hosts)
    machines.follow("Replace a compromised key")
    renew_certificates(machines)
    check_cluster(machines)
    # The operator stores the CA keys offline.
    machines.follow("Create the cluster", blocks=slice(1, None))
    keys = pathlib.Path(f"/proc/{machines.all['n1'].manager}/root/root/authority.tar").read_bytes()

    appending = Appending(machines, "n3")
    appending.check()
    files = "sha256sum", f"{HOME}/n2/tls/member.pem", f"{HOME}/n2/tls/member.key", f"{HOME}/tls/client.pem"
    files += (f"{HOME}/n2/tls/gate.pem",)
    before = machines.all["n2"].run(*files).stdout.split()
    renew_certificates(machines)
    after = machines.all["n2"].run(*files).stdout.split()
    assert all(old != new for old, new in zip(before[::2], after[::2])), after
    until(lambda: re.search(r" reloaded .*certificate", machines.all["n3"].run("cat", f"{HOME}/n3/raftd.log").stdout),
          "n3 has loaded its new certificate")
    machines.follow("Upgrade the members", ["n1", "n2", "n3"])
    appending.check()
    machines.destroy("n1")
    appending.check()
    check_metrics(machines, "n2", down=["n1"])
    machines.add("n1")
    pathlib.Path(f"/proc/{machines.all['n2'].manager}/root/root/authority.tar").write_bytes(keys)
    machines.follow("Replace a failed machine")
    machines.add("n4", "n5")
    machines.follow("Grow to five members", ["n1", "n2", "n3", "n4", "n5"])
    machines.follow("Add a machine", ["n1", "n2", "n3", "n4"], n1="n2", n2="n4")
    machines.follow("Add a machine", ["n1", "n2", "n3", "n4", "n5"], n1="n2", n2="n5")
    appending.finish()
    machines.raftctl("n5", "status", "--check")
    check_gateways(machines, "n5", 5)
    machines.raftctl("n5", "verify")
    assert machines.raftctl("n5", "tail", "-n", "all").startswith("first\n")
    check_restore(machines)
    headings = {heading for heading in re.findall("^##+ (.*)", PAGES, re.M) if blocks_of(heading)}
    assert machines.followed == headings, machines.followed ^ headings


def main():
    missing = [tool for tool in ("dh", "lowdown", "nft", "ip") if shutil.which(tool) is None]
    skip_reason = f"missing: {' '.join(missing)}" if missing else namespaces.skip_reason()
    if skip_reason:
        print(f"NOT TESTED: docs/guides/three-machines.md ({skip_reason})")
        return
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        step("package")
        packages = [f"{directory}/{name}" for name in package(directory) if name.startswith("raftd_")]
        names = ["n1", "n2", "n3", "n4", "n5", "app", "monitoring"]
        try:
            with namespaces.Hosts(names, "10.0.0") as hosts, Machines(hosts, packages) as machines:
                follow_page(machines, hosts)
        except Unavailable as reason:
            print(f"NOT TESTED: docs/guides/three-machines.md ({reason})")


if __name__ == "__main__":
    main()
