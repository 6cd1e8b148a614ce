"""Small functions that several end-to-end tests use: for hints, for raftctl's output, and for a cluster's files."""

import contextlib
import json
import socket
import ssl
import struct
import subprocess

from tests.harness import wire
from tests.harness.cluster import ENVIRONMENT, TIMEOUT, raftctl


def hints_of(done):
    return [line[len("hint: "):] for line in done.stderr.splitlines() if line.startswith("hint: ")]


def last_hint(done):
    return done.stderr.split("hint: ")[-1].strip()


def run_hint(hint, cwd):
    """Runs the hint in a shell."""
    return subprocess.run(["bash", "-c", hint], cwd=cwd, env=ENVIRONMENT, text=True, capture_output=True,
                          stdin=subprocess.DEVNULL, timeout=TIMEOUT, check=False)


def follow(hint, cwd):
    """Runs the hint in a shell, where it must succeed."""
    done = run_hint(hint, cwd)
    if done.returncode != 0:
        raise AssertionError(f"{hint}: exit {done.returncode}\n{done.stderr}")
    return done


def shell(command, cwd):
    done = run_hint(command, cwd)
    return done.returncode, done.stdout, done.stderr


def commands():
    """Yields each command and subcommand as a list of words."""
    lines = raftctl("help", "all").stdout.split("global flags, accepted")[0].splitlines()
    for name in (line.split()[0] for line in lines if line.startswith("  ") and line[2] != " "):
        yield [name]
        text = raftctl(name, "--help").stdout
        for line in text.partition("Subcommands:\n")[2].split("\n\n")[0].splitlines():
            if line[2] != " ":  # skip continuation lines
                yield [name, line.split()[0]]


def document(cluster, *arguments):
    return json.loads(cluster.run(*arguments, "-o", "json").stdout)


def members(cluster):
    listed = json.loads(cluster.run("member", "list", "-o", "json").stdout)["members"]
    return {member["name"]: member for member in listed}


def voters(cluster):
    return sorted(name for name, member in members(cluster).items() if member["role"] == "voter")


def address(cluster, key, name="n1"):
    """Returns the host and port of a member's `key` address in cluster.toml."""
    block = (cluster.dir / "cluster.toml").read_text().split(f'name = "{name}"')[1]
    host, port = block.split(f'{key} = "')[1].split('"')[0].split(":")
    return host, int(port)


def append_with_large_header(cluster, topic, data):
    """Appends a record whose headers JSON output omits. Only native and Kafka clients can do that."""
    topic_id = next(found["id"] for found in document(cluster, "topic", "list")["topics"] if found["name"] == topic)
    item = b"\0\0\2h" + wire.varint(2 * 70_000) + b"x" * 70_000  # see lib/base/record_metadata.cpp
    body = struct.pack("<I", len(data)) + data + struct.pack("<q", -1) + wire.varint(len(item)) + item
    with wire.handshake(address(cluster, "client", cluster.leader())) as member:
        member.sendall(wire.append(1, 1, body, topic=topic_id, flags=1))
        assert wire.append_done(member)[0][1] == wire.COMMITTED


def edit(file, old, new):
    text = file.read_text()
    if old not in text:
        raise AssertionError(f"{file} does not contain {old}")
    file.write_text(text.replace(old, new, 1))


def numbers(first, last):
    return "".join(f"{n}\n" for n in range(first, last + 1))


def is_listening(endpoint):
    host, port = endpoint.rsplit(":", 1)
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout=5):
        return True
    return False


def unverified_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
