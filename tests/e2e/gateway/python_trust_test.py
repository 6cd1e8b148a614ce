"""Tests which certificates the Python client trusts. Without this test, the result would depend on the defaults of the
Python version, and differ from that of raftctl. install.newest runs it with the newest Python."""

import contextlib
import http.server
import pathlib
import ssl
import tempfile
import threading
import unittest

from client.python import raftd
from tests.harness.authority import Authority, requires_openssl
from tests.harness.cluster import TIMEOUT, main


class PlainAuthority(Authority):
    """Its certificates have no key usage, like those of a plain `openssl req -x509`."""

    def _sign(self, name, subject, extensions, *rest):
        return super()._sign(name, subject, [each for each in extensions if not each.startswith("keyUsage")], *rest)


class Status(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"schema": 1}')

    def log_message(self, *_):
        pass


@requires_openssl
class Trust(unittest.TestCase):
    def ask(self, files, trusted):
        """Returns `trusted` or the code of the refusal, for a server that has the certificate `files` or no TLS."""
        with http.server.HTTPServer(("127.0.0.1", 0), Status) as server, contextlib.ExitStack() as cleanup:
            if files:
                (self.dir / "server.pem").write_text(files["tls.crt"] + files["tls.key"])
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(self.dir / "server.pem")
                server.socket = context.wrap_socket(server.socket, server_side=True)
            else:
                server.finish_request = lambda sock, _: (sock.recv(1 << 16), sock.send(b"HTTP/1.1 400 Bad\r\n\r\n"))
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            cleanup.callback(server.shutdown)

            (self.dir / "ca.crt").write_text(trusted)
            with raftd.Log(f"https://127.0.0.1:{server.server_port}", ca=self.dir / "ca.crt", timeout=TIMEOUT) as log:
                try:
                    log.status()
                except raftd.Refused as refusal:
                    return refusal.code
        return "trusted"

    def test_the_trust_does_not_depend_on_the_version(self):
        self.dir = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        usual, plain = Authority(self.dir), PlainAuthority(self.dir)
        files = usual.issue("IP:127.0.0.1")
        for case, served, trusted, expected in (
                ("the root", files, usual.root, "trusted"),
                ("only the intermediate", files, usual.intermediate, "trusted"),
                ("a root without a key usage", plain.issue("IP:127.0.0.1"), plain.root, "trusted"),
                ("another root", files, plain.root, "untrusted"),
                ("another intermediate", files, plain.intermediate, "untrusted"),
                ("another name", usual.issue("other.test"), usual.root, "untrusted"),
                ("a client's certificate", usual.issue("IP:127.0.0.1", usage="clientAuth"), usual.root, "untrusted"),
                ("no TLS", None, usual.root, "bad_input")):
            with self.subTest(case):
                self.assertEqual(self.ask(served, trusted), expected)


if __name__ == "__main__":
    main()
