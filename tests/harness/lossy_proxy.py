"""An HTTP proxy that simulates a bad connection or a paused gateway."""

import contextlib
import http.client
import http.server
import threading

from tests.harness.cluster import TIMEOUT


class LossyProxy(http.server.ThreadingHTTPServer):
    """Forwards requests to a gateway. `loses` selects the fault to inject:
    request, answer  the request or the response is dropped, and the connection is closed
    one answer       like `answer`, but only once
    time             the request is forwarded once `resume` is set, and the response is dropped
    patience         status 503, without forwarding the request
    delay            the response is dropped once, and the connection is closed when `resume` is set
    duplicate        the request is forwarded twice
    a number         that status with an HTML page; for a 5xx status, the request is forwarded first
    timeout          the gateway's own 504, after forwarding the request
    stream           a watch stream stalls at its next bytes, once"""

    def __init__(self, gateway):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.gateway, self.loses = gateway.removeprefix("http://"), ""
        self.authorization = None  # the header of the last request
        self.resume, self.late = threading.Event(), 0
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.resume.set()
        self.shutdown()
        self.server_close()


class Forwarder(http.server.BaseHTTPRequestHandler):
    forwarded_headers = ("Content-Type", "Content-Length")  # the prefixes of their names

    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        loses = self.server.loses
        self.server.authorization = self.headers["Authorization"]
        headers = {name: value for name, value in self.headers.items() if name == "Idempotency-Key"}
        if loses == "request":
            return
        if "precondition=new" in self.path and loses in ("answer", "one answer", "time", "delay"):
            loses = ""  # The request changes nothing.
        if loses in ("one answer", "delay"):
            self.server.loses = ""
        if loses in ("duplicate", "timeout") or (isinstance(loses, int) and loses >= 500):
            with contextlib.closing(http.client.HTTPConnection(self.server.gateway, timeout=TIMEOUT)) as connection:
                connection.request(self.command, self.path, body, headers)
                connection.getresponse().read()
        if isinstance(loses, int):
            self.send_error(loses)
            return
        if loses in ("patience", "timeout"):
            self.send_response(503 if loses == "patience" else 504)
            self.end_headers()
            self.wfile.write(b'{"schema":1,"error":{"code":"unavailable","message":"injected"}}')
            return
        if loses == "time":
            self.server.resume.wait(TIMEOUT)
        with contextlib.closing(http.client.HTTPConnection(self.server.gateway, timeout=TIMEOUT)) as connection:
            accept = self.headers["Accept"] if self.path.startswith("/v1/records") else None
            connection.request(self.command, self.path, body, headers | ({"Accept": accept} if accept else {}))
            response = connection.getresponse()
            if loses in ("answer", "one answer", "time", "delay"):
                response.read()
                if loses == "delay":
                    self.server.resume.wait(TIMEOUT)
                self.server.late += loses == "time"
                return
            self.send_response(response.status)
            for name, value in response.headers.items():
                if name.startswith(self.forwarded_headers):
                    self.send_header(name, value)
            self.end_headers()
            with contextlib.suppress(ConnectionError, http.client.HTTPException):  # either side may have disconnected
                while chunk := response.read1():
                    if self.server.loses == "stream" and self.path.endswith("/watch"):
                        self.server.loses = ""
                        self.server.resume.wait()
                    self.wfile.write(chunk)

    do_GET = do_POST = do_PUT = do_DELETE = forward

    def log_message(self, *_):
        pass
