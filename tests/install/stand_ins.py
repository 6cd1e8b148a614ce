#!/usr/bin/python3
"""Minimal replacements for apt, scp and sshd on the hosts of machines_test.py, which have no package mirror or user
accounts. They install package files, and transfer files over port 22.

The test installs this script under each of those names, at the front of PATH."""

import os
import pathlib
import socket
import subprocess
import sys
import tarfile

INBOX = "/home/you"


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
                    sent.read()  # Closing with the archive's padding unread would reset the connection.
                    line.sendall(b"ok")
                except (tarfile.TarError, OSError):
                    continue  # The connection was a port scan.


if __name__ == "__main__":
    {"apt": apt, "scp": scp, "sshd": sshd}[pathlib.Path(sys.argv[0]).name](sys.argv[1:])
