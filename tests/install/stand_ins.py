#!/usr/bin/python3
"""Minimal replacements for systemctl, apt, scp and sshd on the hosts of machines_test.py, which have no service
manager, package mirror or user accounts. They run the units' commands as the units' users, install package files, and
transfer files over port 22.

The test installs this script under each of those names, at the front of PATH."""

import os
import pathlib
import pwd
import re
import shlex
import signal
import socket
import subprocess
import sys
import tarfile
import time

UNITS, RUNNING = pathlib.Path("/lib/systemd/system"), pathlib.Path("/run/stand-in")
INBOX = "/home/you"
VERBS = "enable", "disable", "start", "stop", "restart", "reload", "try-reload-or-restart", "is-active"


class Unit:
    def __init__(self, name):
        self.name = name if "." in name else name + ".service"
        head, at, rest = self.name.partition("@")
        instance, _, kind = rest.rpartition(".")
        file = UNITS / (f"{head}@.{kind}" if at else self.name)
        if not file.exists():
            sys.exit(f"Unit {self.name} could not be found.")
        self.text = file.read_text().replace("%I", instance.replace("-", "/")).replace("%i", instance)
        self.text = self.text.replace("%%", "%").replace("$$", "$")
        self.pid_file = RUNNING / self.name

    def all(self, key):
        return re.findall(rf"^{key}=(.*)$", self.text, re.M)

    def one(self, key, default=""):
        return (self.all(key) or [default])[-1]

    def process(self):
        """Returns the PID of the unit's main process, or None if it is not running."""
        try:
            pid = int(self.pid_file.read_text())
            state = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
            return pid if state != "Z" else None
        except (OSError, ValueError):
            return None

    def spawn(self, line, **options):
        user, permissions = self.one("User"), {}
        prefix, line = re.fullmatch(r"([-+]*)(.*)", line).groups()
        if user and "+" not in prefix:
            identity = pwd.getpwnam(user)
            permissions = {"user": identity.pw_uid, "group": identity.pw_gid,
                           "extra_groups": self.one("SupplementaryGroups").split()}
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8", **options.pop("environment", {})}
        return subprocess.Popen(shlex.split(line), env=environment, umask=int(self.one("UMask", "0022"), 8), cwd="/",
                                stdin=subprocess.DEVNULL, start_new_session=True, **permissions, **options)

    def start(self):
        if self.name.endswith(".timer"):
            Unit(self.one("Unit", self.name.replace(".timer", ".service")))  # Exits if the service is missing.
            self.pid_file.write_text("waiting")
        elif self.one("Type") == "oneshot":
            for line in self.all("ExecStart"):
                if self.spawn(line).wait() != 0:
                    sys.exit(f"Job for {self.name} failed.")
        elif not self.process():
            for line in self.all("ExecStartPre"):
                self.spawn(line).wait()
            self.start_daemon()
            for unit in self.wanted_services():
                unit.start()

    def wanted_services(self):
        return [Unit(name) for name in self.one("Wants").split() if name.endswith(".service")]

    def start_daemon(self):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ready:
            path = f"{self.pid_file}.notify"
            pathlib.Path(path).unlink(missing_ok=True)
            ready.bind(path)
            os.chmod(path, 0o666)
            with open(f"{self.pid_file}.output", "ab") as output:
                process = self.spawn(self.one("ExecStart"), environment={"NOTIFY_SOCKET": path}, stdout=output,
                                     stderr=output)
            self.pid_file.write_text(str(process.pid))
            ready.settimeout(0.1)
            while process.poll() is None:
                try:
                    if b"READY=1" in ready.recv(4096).split(b"\n"):
                        return
                except TimeoutError:
                    pass
        sys.exit(f"Job for {self.name} failed: exit code {process.returncode}\n"
                 + pathlib.Path(f"{self.pid_file}.output").read_text()[-2000:])

    def stop(self):
        for unit in self.wanted_services():
            if unit.one("PartOf") == self.name:
                unit.stop()
        if pid := self.process():
            os.kill(pid, signal.SIGTERM)
            while self.process():
                time.sleep(0.02)
        self.pid_file.unlink(missing_ok=True)


def systemctl(words):
    """Supports the commands in VERBS. A pattern matches running units."""
    RUNNING.mkdir(exist_ok=True)
    flags, (verb, *names) = {word for word in words if word[0] == "-"}, [word for word in words if word[0] != "-"]
    units = []
    for name in names:
        found = [note.name for note in RUNNING.glob(f"{name}.service")] if "*" in name else [name]
        units += map(Unit, found)
    for unit in units:
        if verb in ("stop", "restart") or (verb == "disable" and "--now" in flags):
            unit.stop()
        if verb in ("start", "restart") or (verb == "enable" and "--now" in flags):
            unit.start()
        if verb == "reload" or (verb == "try-reload-or-restart" and unit.process()):
            os.kill(unit.process(), signal.SIGHUP)  # Matches ExecReload in raftd@.service.
        if verb == "enable" and "[Install]" not in unit.text:
            sys.exit(f"The unit files have no installation config: {unit.name}")
    if verb == "is-active" and not all(unit.process() for unit in units):
        sys.exit(3)
    if verb not in VERBS:
        sys.exit(f"stand-in for systemctl: no {verb}")


def apt(words):
    """Supports `install FILE.deb NAME...`. Each named package must already be installed."""
    if words[0] != "install":
        sys.exit(f"stand-in for apt: no {words[0]}")
    for word in words[1:]:
        files = word.endswith(".deb")
        subprocess.run(["dpkg", "-i", word] if files else ["dpkg", "-s", word], check=True,
                       stdout=None if files else subprocess.DEVNULL)


def scp(words):
    """Supports `-r DIRECTORY USER@HOST:`. Sends the directory as a tar stream to port 22."""
    flag, directory, target = words
    if flag != "-r" or not target.endswith(":"):
        sys.exit("stand-in for scp: only -r DIRECTORY USER@HOST:")
    with socket.create_connection((target[:-1].split("@")[1], 22)) as line:
        with line.makefile("wb") as into, tarfile.open(fileobj=into, mode="w|") as tar:
            tar.add(directory, os.path.basename(os.path.normpath(directory)))
        line.shutdown(socket.SHUT_WR)
        if line.recv(2) != b"ok":
            sys.exit("scp: lost connection")


def sshd(_):
    """Receives tar streams from scp() and extracts them into INBOX."""
    os.makedirs(INBOX, exist_ok=True)
    with socket.create_server(("", 22)) as server:
        while True:
            line, _ = server.accept()
            with line, line.makefile("rb") as sent:
                try:
                    with tarfile.open(fileobj=sent, mode="r|") as tar:
                        tar.extractall(INBOX, numeric_owner=True)
                    line.sendall(b"ok")
                except (tarfile.TarError, OSError):
                    continue  # The connection was a port scan.


if __name__ == "__main__":
    {"systemctl": systemctl, "apt": apt, "scp": scp, "sshd": sshd}[pathlib.Path(sys.argv[0]).name](sys.argv[1:])
