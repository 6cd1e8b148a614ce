"""Uses the gateway through nginx, HAProxy and Caddy with the configurations in docs/guides/gateway.md, and from a real
EventSource in Chromium."""

import contextlib
import http.client
import json
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import unittest

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import BASE_PORT, IMPATIENT, ROOT, TIMEOUT, Cluster, main, running, until
from tests.harness.tiers import long_tier

GUIDE = (ROOT / "docs/guides/gateway.md").read_text()
GATEWAY_PORT, PROXY_PORT = BASE_PORT + 200, BASE_PORT + 250
EXPORT = "/v1/records?from=first&format=lines"


def documented(language):
    """Returns the guide's code block in that language, with this test's ports."""
    block = re.search(rf"^```{language}\n(.*?)^```", GUIDE, re.M | re.S)[1]
    block = block.replace("listen 8080", "listen 127.0.0.1:8080").replace("bind :8080", "bind 127.0.0.1:8080")
    return re.sub(r":(8080|7301)\b", lambda port: f":{PROXY_PORT if port[1] == '8080' else GATEWAY_PORT}", block)


def stop_gateway(cluster, number):
    pid = int((cluster.dir / "n1/raftgate.pid").read_text())
    os.kill(pid, number)
    until(lambda: not running(pid), "the exit of the gateway")


class Proxies(unittest.TestCase):
    def start(self, program, configuration, *arguments, tls=False):
        path = shutil.which(program, path=os.environ["PATH"] + ":/usr/sbin")
        if not path:
            self.skipTest(f"NOT TESTED: the gateway behind {program} (it is not installed)")
        self.cluster = self.enterContext(Cluster(1, start=False, flags=["--tls"] if tls else []))
        (self.cluster.dir / "n1/gateway.toml").write_text(documented("toml"))
        # A proxy that is installed as a service has a user of its own.
        user = pwd.getpwnam("nobody") if os.geteuid() == 0 else None
        identity = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []} if user else {}
        if user and not tls:
            self.cluster.configure("n1", "listen", users=[user.pw_name])
        self.cluster.run("start")
        self.headers = {"Host": "log.example.org"}
        if tls:
            token = self.cluster.run("token", "create", "alice", "--permissions", "append+read").stdout.strip()
            self.headers["Authorization"] = f"Bearer {token}"
        work = self.cluster.work
        if user:
            os.chown(work, user.pw_uid, user.pw_gid)
        (work / "proxy.conf").write_text(configuration)
        home = dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"), str(work))
        proxy = subprocess.Popen([path, *arguments], cwd=work, env=os.environ | home, stdin=subprocess.DEVNULL,
                                 **identity)
        self.addCleanup(proxy.wait)
        self.addCleanup(proxy.kill)
        until(lambda: self.is_ready() or self.assertIsNone(proxy.poll()), f"a response through {program}")

    def start_nginx(self, server, tls=False):
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        self.start("nginx", "daemon off; master_process off; pid nginx.pid; events {}\n"
                   f"http {{ access_log off; {paths}\n{server}}}", "-p", ".", "-e", "stderr", "-c", "proxy.conf",
                   tls=tls)

    def is_ready(self):
        with contextlib.suppress(ConnectionError):
            return self.request("GET", "/readyz").status == 200

    def request(self, method, path, body=None, **headers):
        connection = http.client.HTTPConnection("127.0.0.1", PROXY_PORT, timeout=TIMEOUT)
        self.addCleanup(connection.close)
        connection.request(method, path, body, self.headers | headers)
        return self.enterContext(connection.getresponse())

    def check_proxy(self, lines_per_append, hides_aborts=False):
        events = self.request("GET", "/v1/records?from=end", Accept="text/event-stream")
        self.assertRegex(events.readline(), rb"^id: \w+-0\n")
        follow = self.request("GET", "/v1/records?from=end&follow&format=lines")
        appended = self.request("POST", "/v1/records", "first", Origin="https://app.example.org")
        self.assertEqual(appended.status, 200)
        self.assertEqual(appended.headers["Access-Control-Allow-Origin"], "https://app.example.org")
        self.assertEqual(json.loads(next(line for line in events if line.startswith(b"data:"))[5:])["data"], "first")
        self.assertEqual(follow.readline(), b"first\n")
        events.close()
        follow.close()

        # The export must be larger than all socket buffers, so that it is unfinished when the gateway dies.
        line, count = b"x" * 9999 + b"\n", 3000
        for _ in range(count // lines_per_append):
            appended = self.request("POST", "/v1/records?format=lines", line * lines_per_append)
            self.assertEqual(json.load(appended)["count"], lines_per_append)
        self.assertTrue(self.request("GET", EXPORT).read() == b"first\n" + line * count)

        export = self.request("GET", EXPORT)
        stop_gateway(self.cluster, signal.SIGKILL)
        self.assertEqual(export.headers["Raftd-Count"], str(count + 1))
        try:
            received = export.read().count(b"\n")
        except (http.client.IncompleteRead, ConnectionError):
            return
        self.assertLess(received, count + 1, "the export finished before the gateway was killed")
        self.assertTrue(hides_aborts, f"an export of only {received} records ended normally")

    def test_nginx(self):
        self.start_nginx(documented("nginx").replace("location / {", "location / { proxy_max_temp_file_size 0;"))
        self.check_proxy(lines_per_append=300)

    @long_tier
    def test_nginx_with_a_bare_proxy_pass(self):
        """Without temporary files, nginx cannot download the whole export before the gateway is killed."""
        self.start_nginx(f"server {{ listen 127.0.0.1:{PROXY_PORT}; proxy_max_temp_file_size 0;"
                         f"location / {{ proxy_pass http://127.0.0.1:{GATEWAY_PORT}; }} }}")
        self.check_proxy(lines_per_append=100)

    @long_tier
    def test_nginx_to_a_gateway_with_tls(self):
        self.start_nginx(documented("nginx").replace(
            "proxy_pass http:", "proxy_max_temp_file_size 0; proxy_ssl_protocols TLSv1.3; proxy_pass https:"), tls=True)
        self.check_proxy(lines_per_append=300)

    def test_haproxy(self):
        state = "global\n    stats socket unix@stats\n"
        self.start("haproxy", state + documented("haproxy"), "-db", "-f", "proxy.conf")

        def statistics():
            with socket.socket(socket.AF_UNIX) as control:
                control.connect(str(self.cluster.work / "stats"))
                control.sendall(b"show stat\n")
                return control.recv(65536, socket.MSG_WAITALL)

        until(lambda: b"L7OK" in statistics(), "a successful health check")
        self.check_proxy(lines_per_append=300)

    def test_caddy(self):
        options = "{\n    admin off\n    default_bind 127.0.0.1\n}\n"
        self.start("caddy", options + documented("caddy"), "run", "--adapter", "caddyfile", "--config", "proxy.conf")
        self.check_proxy(lines_per_append=300, hides_aborts=True)


@long_tier
@unittest.skipUnless(PROGRAM, "NOT TESTED: EventSource in a browser (chromium-headless-shell is not installed)")
class EventSource(unittest.TestCase):
    def test_no_record_is_missed_through_a_restart_and_a_quorum_outage(self):
        with Cluster(3, start=False, election_timeout=IMPATIENT) as cluster, Browser() as browser:
            # The page and the stream have different origins, so the browser also checks the CORS headers.
            page = f"http://localhost:{GATEWAY_PORT}"
            (cluster.dir / "n1/gateway.toml").write_text(f'format = 1\norigins = ["{page}"]\n')
            cluster.run("start")
            browser.open(page + "/healthz")
            browser.run(f"""
                function listen(query) {{
                    const source = new EventSource("{cluster.url()}/v1/records?" + query);
                    Object.assign(source, {{records: [], opens: 0}});
                    source.onmessage = (event) => source.records.push(JSON.parse(event.data).data);
                    source.onopen = () => ++source.opens;
                    return source;
                }}
                var all = listen("from=end"), two = listen("from=end&count=2");""")
            browser.wait("all.opens && two.opens", "two open streams")

            stop_gateway(cluster, signal.SIGTERM)
            cluster.run("append", "a")
            cluster.run("start")
            browser.wait("all.records.length && two.records.length", "the record that was appended during the restart")

            # The gateway aborts the streams without a quorum, and cannot even open them without any member.
            for victims in (["n2", "n3"], ["n1"]):
                opens = browser.run("all.opens")
                cluster.kill(*victims)
                browser.wait(f"all.opens > {opens}", f"a reconnect without {victims}")
            cluster.run("start")
            cluster.run("append", "b", "c")
            browser.wait("all.records.length >= 3 && two.readyState === EventSource.CLOSED", "the remaining records")
            self.assertEqual(browser.run("[all.records, two.records]"), [["a", "b", "c"], ["a", "b"]])


if __name__ == "__main__":
    main()
