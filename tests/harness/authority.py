"""A certificate authority (CA) other than raftctl's. Uses the openssl command to issue certificates as cert-manager
does, and installs them as Kubernetes updates a mounted Secret. Also builds hostile handshakes."""

import contextlib
import itertools
import os
import pathlib
import shutil
import ssl
import struct
import subprocess
import unittest
import unittest.mock

from tests.harness.cluster import BUILD, ENVIRONMENT, TIMEOUT

requires_openssl = unittest.skipUnless(shutil.which("openssl"), "NOT TESTED: another CA (openssl is missing)")
_serials = itertools.count(1)


class Clock:
    """Shifts the wall clock of the processes that are started inside the `with` block, even after they have started."""

    def __init__(self, directory, hours=0):
        self.file = directory / f"clock-{next(_serials)}"
        self.file.touch()
        self.set(hours)
        self.variables = {"LD_PRELOAD": str(BUILD / "libraftd_disk_shim.so"), "RAFTD_SHIM_CLOCK": str(self.file)}
        self.patch = unittest.mock.patch.dict(ENVIRONMENT, self.variables)

    def set(self, hours):
        with self.file.open("r+b") as file:  # the processes have mapped the file, so it must not be truncated
            file.write(struct.pack("=q", int(hours * 3600 * 10**9)))

    def __enter__(self):
        self.patch.start()
        return self

    def __exit__(self, *failure):
        self.patch.stop()


class Authority:
    """A root CA and an intermediate CA that signs everything. `root` is the contents of ca.crt."""

    def __init__(self, directory, days=3650):
        self.dir = directory / f"ca-{next(_serials)}"
        self.dir.mkdir()
        extensions = ["basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign"]
        self.root, _ = self._sign("root", f"/CN=root {self.dir.name}", extensions, days, None)
        self.intermediate, _ = self._sign("issuer", f"/CN=issuer {self.dir.name}", extensions, days, "root")

    def _sign(self, name, subject, extensions, days, issuer, rsa=False):
        key = ["rsa:2048"] if rsa else ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
        words = ["openssl", "req", "-x509", "-config", os.devnull, "-nodes", "-newkey", *key, "-subj", subject,
                 "-days", str(days), "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        words += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else []
        for extension in extensions:
            words += ["-addext", extension]
        subprocess.run(words, cwd=self.dir, env=ENVIRONMENT, capture_output=True, timeout=TIMEOUT, check=True)
        return (self.dir / f"{name}.crt").read_text(), (self.dir / f"{name}.key").read_text()

    def issue(self, *names, days=1, usage="serverAuth,clientAuth", rsa=False):
        """Returns the three files, by name, of a certificate without a subject. A name without a type is a DNS name."""
        listed = ",".join(name if ":" in name else f"DNS:{name}" for name in names)
        certificate, key = self._sign("leaf", "/", [f"subjectAltName=critical,{listed}", f"extendedKeyUsage={usage}"],
                                      days, "issuer", rsa)
        return {"tls.crt": certificate + self.intermediate, "tls.key": key, "ca.crt": self.root}


def install(directory, files):
    """Replaces all files in `directory` at once by switching the symbolic link ..data. Returns `directory`."""
    version = pathlib.Path(directory, f"..{next(_serials)}")
    version.mkdir(parents=True)
    for name, text in files.items():
        (version / name).write_text(text)
        (version / name).chmod(0o600)
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    (directory / "..new").symlink_to(version.name)
    (directory / "..new").replace(directory / "..data")
    return directory


def unfinished_handshake(curve="prime256v1", authorities=0):
    """Returns a ClientHello that lists `authorities` empty CA names, and most of a record of the maximum size."""
    def sized(data, length_bytes=2):
        return len(data).to_bytes(length_bytes, "big") + data

    hello, tls = ssl.MemoryBIO(), ssl.create_default_context()
    if curve:  # some systems prefer P-384, which takes the gateway ten times as long
        tls.set_ecdh_curve(curve)
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="127.0.0.1").do_handshake()
    body = hello.read()[9:]
    end = 34  # of the version and the random bytes
    for length_bytes in (1, 2, 1):  # the session ID, the cipher suites and the compression methods
        end += length_bytes + int.from_bytes(body[end:end + length_bytes], "big")
    extensions = body[end + 2:]
    if authorities:
        extensions += b"\0\x2f" + sized(sized(sized(b"\x30\0") * authorities))
    message = b"\1" + sized(body[:end] + sized(extensions), 3)
    return b"\x16\3\1" + sized(message) + b"\x17\3\3\x40\0" + bytes(16_000)
