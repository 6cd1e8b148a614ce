"""Runs real S3 servers on loopback: SeaweedFS over HTTP, and Garage behind nginx with a private certificate authority.

    @requires(Garage)
    def test_something(self):
        with Garage() as server, server.configured():
            raftctl("snapshot", "save", "--into", server.location("prefix"))

`scripts/setup --long` installs the servers if micromamba is present. The helpers that access objects sign their own
requests, so they share no code with raftctl."""

import contextlib
import hashlib
import hmac
import http.client
import http.server
import json
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import tempfile
import threading
import time
import unittest
import unittest.mock
import urllib.parse
from xml.etree import ElementTree

from tests.harness.authority import Authority
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, until

SEARCH_PATH = f"/opt/raftd-test-tools/s3/bin:{ENVIRONMENT['PATH']}:/usr/sbin"


def find_program(name):
    """Returns the path of a program such as weed, garage or rclone, or None if it is not installed."""
    return shutil.which(name, path=SEARCH_PATH)


def requires(server_class):
    """Returns a decorator that skips a test if a program of `server_class` is missing."""
    missing = [name for name in server_class.programs if not find_program(name)]
    return unittest.skipIf(missing, f"NOT TESTED: {server_class.__name__} (missing: {' '.join(missing)})")


class S3Server:
    """A context manager that runs a server with the empty bucket `bucket`. It listens on up to 9 ports from `port`.

    `environment` contains the variables that make an S3 client use the server."""

    programs = ()
    scheme = "http"
    region = "us-east-1"
    bucket = "backups"
    key_id = "GK" + "0123456789ab" * 2  # Garage requires these formats.
    secret = "5ec2e7" * 10 + "abcd"

    def __init__(self, port, host="127.0.0.1"):
        self.host, self.port = host, port
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="raftd-s3-"))
        self.processes = []
        self.environment = {
            "AWS_ENDPOINT_URL": f"{self.scheme}://{host}:{port}", "AWS_REGION": self.region,
            "AWS_ACCESS_KEY_ID": self.key_id, "AWS_SECRET_ACCESS_KEY": self.secret, "no_proxy": host,
            "AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull}

    def __enter__(self):
        try:
            self._create()
            self._wait_until_writable()
        except BaseException as failure:
            self.__exit__(failure)
            raise
        return self

    def __exit__(self, failure, *_):
        self.kill()
        if failure and (self.dir / "log").exists():
            print(f"log of {type(self).__name__}:\n{(self.dir / 'log').read_text(errors='replace')[-3000:]}")
        shutil.rmtree(self.dir)

    def configured(self, **overrides):
        """Returns a context manager in which the harness starts its programs with this server's variables."""
        others = {name: value for name, value in ENVIRONMENT.items() if not name.startswith("AWS_")}
        return unittest.mock.patch.dict(ENVIRONMENT, others | self.environment | overrides, clear=True)

    def location(self, prefix):
        return f"s3://{self.bucket}/{prefix}"

    def kill(self):
        for process in self.processes:
            process.kill()
            process.wait()
        self.processes = []

    def start(self):
        """Starts the server again on the same data after kill(), and waits until it accepts uploads."""
        self._launch()
        self._wait_until_writable()

    def pause(self):
        for process in self.processes:
            process.send_signal(signal.SIGSTOP)

    def resume(self):
        for process in self.processes:
            process.send_signal(signal.SIGCONT)

    def list(self, prefix=""):
        """Returns the size of each object whose key starts with `prefix`, by key."""
        sizes, query = {}, {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self.request("GET", query=query))
            sizes |= {entry.findtext("{*}Key"): int(entry.findtext("{*}Size")) for entry in page.findall("{*}Contents")}
            if page.findtext("{*}IsTruncated") != "true":
                return sizes
            query["continuation-token"] = page.findtext("{*}NextContinuationToken")

    def get(self, key):
        return self.request("GET", key)

    def put(self, key, content):
        self.request("PUT", key, content)

    def delete(self, key):
        self.request("DELETE", key)

    def corrupt(self, key, offset=None):
        """Flips one bit of an object, by default in its middle byte."""
        content = bytearray(self.get(key))
        content[len(content) // 2 if offset is None else offset] ^= 1
        self.put(key, bytes(content))

    def request(self, method, key="", body=b"", query=None):
        """Sends a signed request for an object, or for the bucket if `key` is empty. Raises OSError if it fails."""
        path = urllib.parse.quote(f"/{self.bucket}/{key}" if key else f"/{self.bucket}")
        query = urllib.parse.urlencode(sorted((query or {}).items()), quote_via=urllib.parse.quote)
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"{self.host}:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/{self.region}/s3/aws4_request"
        canonical = "\n".join([method, path, query, *map(":".join, headers.items()), "", names, digest])
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        mac = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), text]:
            mac = hmac.digest(mac, part.encode(), "sha256")
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={self.key_id}/{scope},SignedHeaders={names},"
                                    f"Signature={mac.hex()}")
        with contextlib.closing(self._connect()) as connection:
            connection.request(method, f"{path}?{query}" if query else path, body, headers)
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300:
            raise OSError(f"{method} {path}: status {response.status}: {content[:500]}")
        return content

    def _connect(self):
        return http.client.HTTPConnection(self.host, self.port, timeout=TIMEOUT)

    def _spawn(self, program, *arguments):
        with (self.dir / "log").open("ab") as log:
            # setpriv ends the server if the test is killed. The thread that starts the server must outlive it.
            self.processes.append(subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", find_program(program), *map(str, arguments)], cwd=self.dir,
                env={"HOME": str(self.dir), "PATH": SEARCH_PATH}, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def _retry(self, action, description):
        def succeeds():
            assert all(process.poll() is None for process in self.processes), "the S3 server has exited"
            with contextlib.suppress(OSError, http.client.HTTPException, subprocess.CalledProcessError):
                action()
                return True
            return False
        until(succeeds, description)

    def _wait_until_writable(self):
        # SeaweedFS stores only a large object in a volume, and volumes become available last.
        self._retry(lambda: (self.put("ready", bytes(100_000)), self.delete("ready")), "the S3 server accepts uploads")


class SeaweedFs(S3Server):
    """SeaweedFS in one process. Its key is an administrator's, for which an upload creates a missing bucket.

    Uploads can stall for about 15 seconds after a start."""

    programs = ("weed",)

    def __init__(self, port=BASE_PORT + 280, host="127.0.0.1"):
        super().__init__(port, host)

    def kill(self):
        super().kill()
        for port in range(self.port, self.port + 8):
            for socket in pathlib.Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):  # The directory cannot be configured.
                socket.unlink()

    def _create(self):
        (self.dir / "s3.json").write_text(json.dumps({"identities": [{
            "name": "test", "credentials": [{"accessKey": self.key_id, "secretKey": self.secret}],
            "actions": ["Admin", "Read", "Write", "List"]}]}))
        self._launch()
        self._retry(lambda: self.request("PUT"), "SeaweedFS creates the bucket")

    def _launch(self):
        names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        self._spawn("weed", "-logtostderr", "server", f"-dir={self.dir}", f"-ip={self.host}", f"-ip.bind={self.host}",
                    "-s3", *(f"-{name}={self.port + i}" for i, name in enumerate(names)), "-s3.port.iceberg=0",
                    "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock",
                    "-master.telemetry=false", "-master.volumeSizeLimitMB=1024", "-volume.max=100",
                    "-volume.minFreeSpace=0", "-master.peers=none")


class Garage(S3Server):
    """Garage with one node. nginx terminates TLS, because Garage does not support it."""

    programs = ("garage", "nginx", "openssl")
    scheme = "https"
    region = "garage"

    def __init__(self, port=BASE_PORT + 290, host="127.0.0.1"):
        super().__init__(port, host)
        self.environment["AWS_CA_BUNDLE"] = str(self.dir / "ca.crt")

    def _connect(self):
        context = ssl.create_default_context(cafile=self.dir / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return http.client.HTTPSConnection(self.host, self.port, timeout=TIMEOUT, context=context)

    def _create(self):
        for name, text in Authority(self.dir).issue(f"IP:{self.host}").items():
            (self.dir / name).write_text(text)
        (self.dir / "garage.toml").write_text(f"""
            metadata_dir = "{self.dir}/meta"
            data_dir = "{self.dir}/data"
            replication_factor = 1
            compression_level = "none"
            rpc_bind_addr = "127.0.0.1:{self.port + 2}"
            rpc_public_addr = "127.0.0.1:{self.port + 2}"
            rpc_secret = "{os.urandom(32).hex()}"
            [s3_api]
            s3_region = "{self.region}"
            api_bind_addr = "127.0.0.1:{self.port + 1}"
            """)
        temporary = "".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.dir / "nginx.conf").write_text(f"""
            daemon off; master_process off; pid nginx.pid; error_log stderr;
            events {{}}
            http {{
                access_log off; client_max_body_size 0; {temporary}
                server {{
                    listen {self.host}:{self.port} ssl; ssl_certificate tls.crt; ssl_certificate_key tls.key;
                    location / {{
                        proxy_pass http://127.0.0.1:{self.port + 1}; proxy_set_header Host $http_host;
                        proxy_http_version 1.1; proxy_request_buffering off; proxy_buffering off;
                        proxy_buffer_size 256k; proxy_buffers 4 256k; client_body_buffer_size 256k;
                    }}
                }}
            }}""")
        self._launch()
        self._retry(lambda: self._garage("status"), "Garage responds")
        self._garage("layout", "assign", "-z", "test", "-c", "100G", self._garage("node", "id", "-q").split("@")[0])
        self._garage("layout", "apply", "--version", "1")
        self._garage("key", "import", "--yes", self.key_id, self.secret)
        self._garage("bucket", "create", self.bucket)
        self._garage("bucket", "allow", "--read", "--write", self.bucket, "--key", self.key_id)

    def _garage(self, *words):
        return subprocess.run([find_program("garage"), "-c", self.dir / "garage.toml", *words], text=True,
                              capture_output=True, timeout=TIMEOUT, check=True).stdout

    def _launch(self):
        self._spawn("garage", "-c", "garage.toml", "server")
        self._spawn("nginx", "-p", self.dir, "-c", "nginx.conf", "-e", "stderr")


class StubServer(S3Server):
    """Keeps the objects in this process, for the fast tier. Checks no signatures, and cannot be paused or restarted.

    While `refusal` is a status and an error code, every request fails with them. While `is_full` is true,
    uploads fail. The server calls `on_request` with the method and the key before it handles a request. If that returns
    a status and a body, they are the response. `paginate` splits the sorted objects of a listing into pages.
    `requests` has the method and the headers of each request."""

    def __init__(self, port=BASE_PORT + 290):
        super().__init__(port)
        self.objects, self.refusal, self.is_full, self.server = {}, None, False, None
        self.on_request = lambda method, key: None
        self.requests = []
        self.paginate = lambda listed: [listed]

    def kill(self):
        if self.server:
            self.server.shutdown()
            self.server.server_close()

    def _create(self):
        respond, requests = self._respond, self.requests

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                length = int(self.headers["content-length"] or 0)
                if len(upload := self.rfile.read(length)) < length:
                    return  # The client was killed.
                requests.append((self.command, self.headers))
                status, body = respond(self.command, urllib.parse.urlsplit(self.path), upload)
                self.send_response_only(status)
                self.send_header("content-length", len(body))
                if encryption := self.headers["x-amz-server-side-encryption"]:
                    self.send_header("x-amz-server-side-encryption", encryption)
                self.end_headers()
                self.wfile.write(body)

            def handle(self):
                with contextlib.suppress(ConnectionError):
                    super().handle()

            do_PUT = do_DELETE = do_GET

        self.server = http.server.HTTPServer(("127.0.0.1", self.port), Handler)
        self.server.socket.listen(64)  # raftctl opens 16 connections at once
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()

    def _respond(self, method, url, body):
        key = urllib.parse.unquote(url.path).removeprefix(f"/{self.bucket}/")
        if response := self.on_request(method, key):
            return response
        if self.refusal or (method == "GET" and not url.query and key not in self.objects):
            status, code = self.refusal or (404, "NoSuchKey")
            return status, f"<Error><Code>{code}</Code></Error>".encode()
        if query := dict(urllib.parse.parse_qsl(url.query)):
            pages = self.paginate([f"<Contents><Key>{key}</Key><Size>{len(content)}</Size></Contents>"
                                   for key, content in sorted(self.objects.items())
                                   if key.startswith(query.get("prefix", "")) and key > query.get("start-after", "")])
            number = int(query.get("continuation-token", 0))
            end = "<IsTruncated>false</IsTruncated>"
            if number + 1 < len(pages):
                end = f"<IsTruncated>true</IsTruncated><NextContinuationToken>{number + 1}</NextContinuationToken>"
            return 200, f"<ListBucketResult>{end}{''.join(pages[number])}</ListBucketResult>".encode()
        if method == "PUT" and self.is_full:
            return 400, b"<Error><Code>QuotaExceeded</Code></Error>"
        if method == "PUT":
            self.objects[key] = body
        elif method == "DELETE":
            self.objects.pop(key, None)
        return 200, self.objects[key] if method == "GET" else b""
