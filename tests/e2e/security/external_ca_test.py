"""Tests clusters whose certificates come from a CA that signs for anyone: who gets which permissions, the errors at
startup, and renewal and CA rotation without a signal."""

import contextlib
import json
import re
import shutil
import signal
import socket
import ssl
import subprocess
import unittest
import unittest.mock
import urllib.error
import urllib.request

from client.python import raftd
from tests.harness.authority import Authority, Clock, install, requires_openssl
from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, run_foreground, until
from tests.harness.tiers import long_tier

CLIENTS = "admin.corp.test=admin, reader.corp.test=read, *.apps.corp.test=append+read"


class ExternalCluster(Cluster):
    """A cluster whose member nK is nK.raftd.test. The gateway of n1 is on localhost, and raftctl is admin.corp.test."""

    def __enter__(self):
        self.stack = contextlib.ExitStack()
        (self.work / "hosts").mkdir()
        self.stack.enter_context(unittest.mock.patch.dict(ENVIRONMENT, RAFTD_SHIM_HOSTS=str(self.work / "hosts")))
        self.clock = self.stack.enter_context(Clock(self.work))
        try:
            self._create()
            if self._start:
                self.run("start")
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(self, *failure):
        self.stack.close()
        super().__exit__(*failure)

    def _create(self):
        for number in range(1, 5):
            (self.work / f"hosts/n{number}.raftd.test").write_text("127.0.0.1")
        members = [word for number, name in enumerate(self.names)
                   for word in ("--member", f"{name}={name}.raftd.test:{BASE_PORT + number}")]
        raftctl("init", "demo", "--no-http", *members, cwd=self.work)
        file = self.dir / "cluster.toml"
        listeners = f'http = "127.0.0.1:{BASE_PORT + 200}"\nkafka = "127.0.0.1:{BASE_PORT + 250}"'
        file.write_text(file.read_text().replace('http = "off"', listeners, 1))
        (self.work / "secret").write_text("s" * 32)
        (self.dir / "n1/gateway.toml").write_text(f'format = 1\nsigning_secret_file = "{self.work}/secret"\n')
        self.ca = Authority(self.work)
        self.renew(self.ca)
        for name in self.names:
            self.configure(name, "log", segment_bytes="4MiB")
            self.configure(name, "tls", dir="tls", members="*.raftd.test", gateways="edge.corp.test", clients=CLIENTS)

    def renew(self, authority, bundle=None):
        """Installs new certificates for the members and for raftctl."""
        trusted = {"ca.crt": bundle or authority.root}
        for name in self.names:
            files = authority.issue(f"{name}.raftd.test", "IP:127.0.0.1", rsa=name == "n2")
            install(self.dir / name / "tls", files | trusted)
        install(self.dir / "tls", authority.issue("admin.corp.test", usage="clientAuth") | trusted)

    def holder(self, *names):
        """Returns a directory with a certificate for `names`."""
        return install(self.work / f"holder-{names[0].replace('*', 'any')}", self.ca.issue(*names))

    def http(self, holder=None, port=BASE_PORT + 200, **options):
        certificate = holder and (holder / "tls.crt", holder / "tls.key")
        return raftd.Log(f"https://127.0.0.1:{port}", ca=self.dir / "tls/ca.crt", certificate=certificate, **options)

    def log(self, name, program="raftd"):
        return (self.dir / name / f"{program}.log").read_text()

    def alarms(self):
        return sorted(alarm for member in self.status()["members"] for alarm in member["alarms"] or []
                      if "certificate" in alarm or "reload" in alarm)

    @contextlib.contextmanager
    def reloading(self):
        """Waits until the members and the gateway have loaded the files that the block installs."""
        def counts():
            logs = [self.log("n1", "raftgate"), *map(self.log, self.names)]
            return [log.count("applied=certificate") for log in logs]
        before = counts()
        yield
        until(lambda: all(now > then for now, then in zip(counts(), before)), "the reloads")

    @contextlib.contextmanager
    def spawn(self, *words):
        with subprocess.Popen(list(map(str, words)), cwd=self.dir, env=ENVIRONMENT, text=True,
                              stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.kill()


@requires_openssl
class Permissions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(ExternalCluster(3))

    def assert_refused_over_http(self, holder, port=BASE_PORT + 200):
        context = ssl.create_default_context(cafile=holder / "ca.crt")
        context.load_cert_chain(holder / "tls.crt", holder / "tls.key")
        with self.assertRaisesRegex(OSError, "alert"):
            urllib.request.urlopen(f"https://127.0.0.1:{port}/healthz", context=context, timeout=TIMEOUT)

    def assert_unavailable_over_http(self, holder, port, method, path):
        def request_status():
            request = urllib.request.Request(f"https://127.0.0.1:{port}{path}", method=method)
            try:
                return urllib.request.urlopen(request, context=context, timeout=TIMEOUT).status
            except urllib.error.HTTPError as refusal:
                return refusal.code
            except urllib.error.URLError:  # the gateway is not listening yet
                return None

        context = ssl.create_default_context(cafile=holder / "ca.crt")
        context.load_cert_chain(holder / "tls.crt", holder / "tls.key")
        self.assertEqual(until(request_status, "a response"), 503)

    def test_lists_determine_permissions(self):
        run, holder = self.cluster.run, self.cluster.holder
        run("--credentials", holder("shop.apps.corp.test"), "append", "listed")
        self.assertIn("listed", run("--credentials", holder("reader.corp.test"), "tail").stdout)
        run("--credentials", holder("reader.corp.test"), "append", "x", check=9)
        run("--credentials", holder("shop.apps.corp.test"), "token", "list", check=9)
        run("--credentials", "n2/tls", "token", "list")

    def test_uri_and_wildcard_grant_nothing(self):
        uri = f"URI:raftd://{self.cluster.status()['cluster_id']}/client/admin/admin"
        for names in (["other.corp.test", uri], ["*.corp.test"], ["a.b.apps.corp.test"]):
            holder = self.cluster.holder(*names)
            self.assertIn("rejected our certificate",
                          self.cluster.run("--credentials", holder, "append", "x", check=9).stderr)
            self.assert_refused_over_http(holder)
        self.cluster.run("--credentials", self.cluster.holder("reader.corp.test", uri), "append", "x", check=9)

    @long_tier
    def test_failed_handshakes_do_not_flood_the_log(self):
        def is_summarized():
            with socket.create_connection(("127.0.0.1", BASE_PORT + 100), TIMEOUT) as connection:
                connection.sendall(b"\x16\x03\x01\x00\x04junk")
                connection.recv(1)
            return re.search("tls_refused .* suppressed=", self.cluster.log("n1"))
        until(is_summarized, "a line that counts the suppressed ones")

    def test_client_verifies_the_dialed_host(self):
        output = self.cluster.run("--endpoint", f"n2.raftd.test:{BASE_PORT + 100}", "--credentials", "tls", "append",
                                  "x", check=9).stderr
        self.assertIn("its certificate is for n1.raftd.test, 127.0.0.1, not for n2.raftd.test", output)

    def test_caller_does_not_inherit_the_gateways_admin_permission(self):
        self.cluster.run("append", "one", "two")
        token = self.cluster.run("token", "create", "backup", "--permissions", "read").stdout
        admin, owner = self.cluster.http(self.cluster.dir / "tls"), self.cluster.http(token=token)
        reader = self.cluster.http(self.cluster.holder("reader.corp.test"))
        with admin, owner, reader:
            admin.set_cursor("backup", 1, hold=True)
            for attempt in (lambda: reader.delete_cursor("backup"), lambda: reader.set_cursor("backup", 2),
                            lambda: reader.set_cursor("backup", 2, advance=True), lambda: owner.delete_cursor("backup"),
                            lambda: reader.set_cursor("new", 1, hold=True), lambda: reader.append("x")):
                with self.assertRaises(raftd.Refused) as refusal:
                    attempt()
                self.assertEqual(refusal.exception.code, "denied")
            reader.set_cursor("plain", 1)
            owner.set_cursor("backup", 2, advance=True)
            admin.delete_cursor("backup")

    def test_gateway_with_a_clients_certificate_does_not_release_holds(self):
        self.cluster.run("append", "one", "two")
        web = self.cluster.holder("web.corp.test")
        for port, name in enumerate(("admin.corp.test", "held.apps.corp.test"), BASE_PORT + 212):
            self.cluster.run("cursor", "set", name, "1", "--hold")
            gateway = self.cluster.spawn("raftgate", "--cluster", ".", "--listen", f"127.0.0.1:{port}", "--credentials",
                                         self.cluster.holder(name, "IP:127.0.0.1"), "--settings", "n1/gateway.toml",
                                         "--clients", "web.corp.test=read")
            with self.subTest(name), gateway:
                # Such a gateway cannot register, so it learns of no revocation and accepts no certificate.
                self.assert_unavailable_over_http(web, port, "DELETE", f"/v1/cursors/{name}")
                self.assertIn(name, self.cluster.run("cursor", "list").stdout)

    @long_tier
    @unittest.skipUnless(shutil.which("kcat"), "NOT TESTED: Kafka with another CA (kcat is missing)")
    def test_kafka_client_with_a_long_name(self):
        def produce(holder):
            settings = {"security.protocol": "ssl", "ssl.ca.location": holder / "ca.crt", "enable.idempotence": "true",
                        "ssl.certificate.location": holder / "tls.crt", "ssl.key.location": holder / "tls.key"}
            return subprocess.run(["kcat", "-b", f"127.0.0.1:{BASE_PORT + 250}", "-P", "-t", "orders",
                                   *(f"-X{key}={value}" for key, value in settings.items())], input="by kcat\n",
                                  text=True, capture_output=True, timeout=TIMEOUT, check=False)
        done = produce(self.cluster.holder("x" * 63 + ".apps.corp.test"))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("by kcat", self.cluster.run("tail", "--topic", "orders").stdout)
        self.assertIn("uthorization failed", produce(self.cluster.holder("reader.corp.test")).stderr)

    def test_only_listed_names_are_standalone_gateways(self):
        def gateway(name, port):
            return self.cluster.spawn("raftgate", "--cluster", ".", "--listen", f"127.0.0.1:{port}", "--credentials",
                                      self.cluster.holder(name, "IP:127.0.0.1"), "--settings", "n1/gateway.toml",
                                      "--clients", "web.corp.test=append")
        def is_registered(port):
            return f"127.0.0.1:{port}" in json.dumps(self.cluster.status())
        with gateway("fake.apps.corp.test", BASE_PORT + 211), gateway("edge.corp.test", BASE_PORT + 210):
            until(lambda: is_registered(BASE_PORT + 210), "the registration")
            web = self.cluster.holder("web.corp.test")
            with self.cluster.http(web, BASE_PORT + 210) as log:
                log.append("through a standalone gateway")
            # No revocation would reach the other gateway, so it accepts no client certificate.
            self.assert_unavailable_over_http(web, BASE_PORT + 211, "GET", "/v1/status")
            self.assertFalse(is_registered(BASE_PORT + 211))
            self.assert_refused_over_http(self.cluster.dir / "tls", BASE_PORT + 210)

    @long_tier
    def test_raftctl_does_not_manage_the_certificates(self):
        for command in ("init", "renew", "client x --permissions read", "gateway n1"):
            self.assertIn("from another CA", self.cluster.run("tls", *command.split(), check=7).stderr)
        self.assertRegex(self.cluster.run("tls", "show").stdout, r"n2/tls/tls.crt .* n2.raftd.test")
        self.assertRegex(self.cluster.run("doctor", check=False).stdout, r"(?m)^good +tls: \d certificates")

    @long_tier
    def test_member_add_copies_the_settings(self):
        add = ["member", "add", "n4", "--peer", f"n4.raftd.test:{BASE_PORT + 3}", "--http", "off"]
        machine = self.cluster.work / "for-n4"
        self.assertIn("n4 needs tls.crt", self.cluster.run(*add, "--prepare-dir", machine).stderr)
        for directory in (machine / "n4/tls", machine / "tls"):
            install(directory, self.cluster.ca.issue("*.raftd.test"))
        raftctl("start", cwd=machine, check=7)  # running, but not a member yet
        self.cluster.run(*add)
        self.cluster.run("wait", "caught-up", "n4")
        self.cluster.run("member", "remove", "n4")


@long_tier
@requires_openssl
class Startup(unittest.TestCase):
    def test_unusable_certificates_are_refused_without_changing_data(self):
        with ExternalCluster(1, start=False) as cluster:
            def check(expected):
                for code, output in (run_foreground(cluster, "n1"),
                                     ((done := cluster.run("start", check=False)).returncode, done.stderr)):
                    self.assertNotEqual(code, 0)
                    self.assertIn(expected, output)
                    self.assertNotIn("raftctl tls", output)
                self.assertEqual([path for path, content in before.items() if path.read_bytes() != content], [])

            before = {path: path.read_bytes() for path in (cluster.dir / "n1/data").rglob("*")
                      if path.is_file()}
            issue, directory = cluster.ca.issue, cluster.dir / "n1/tls"
            good = issue("n1.raftd.test")
            for expected, files in (
                    ("certificate purpose", issue("n1.raftd.test", usage="serverAuth")),
                    ("certificate purpose", issue("n1.raftd.test", usage="clientAuth")),
                    ("ca.crt: No such file", {name: good[name] for name in ("tls.crt", "tls.key")}),
                    ("tls.key: key values mismatch", good | {"tls.key": issue("x")["tls.key"]}),
                    ("tls.key: the key does not match", good | {"tls.key": issue("x", rsa=True)["tls.key"]}),
                    ("would not trust", good | {"tls.crt": good["tls.crt"].removesuffix(cluster.ca.intermediate)}),
                    ("but this member's host is n1.raftd.test", issue("n2.raftd.test")),
                    ("not listed in `members`", issue("n1.corp.test")),
                    ("has both member.pem", good | {"member.pem": good["tls.crt"]})):
                with self.subTest(expected):
                    install(directory, files)
                    check(expected)
            install(directory, issue("n2.raftd.test"))
            self.assertIn("but this member's host is", cluster.run("tls", "show", check=False).stderr)
            with Clock(cluster.work, hours=1):
                install(directory, issue("n1.raftd.test"))
            self.assertIn("not valid yet", cluster.run("tls", "show", check=False).stderr)
            install(directory, good)
            cluster.configure("n1", "tls", members="")
            check("has no `members`")
            cluster.configure("n1", "tls", members="n1.raftd.test", clients="app.corp.test")
            check("expected NAME=PERMISSIONS")
            cluster.configure("n1", "tls", clients=CLIENTS)
            (cluster.dir / "n1/gateway.toml").unlink()
            self.assertIn("needs a signing secret", cluster.run("start", check=False).stderr)


@requires_openssl
class Reloading(unittest.TestCase):
    @long_tier
    def test_bad_files_keep_the_old_keys_and_lists_are_reloaded(self):
        with ExternalCluster(1) as cluster:
            directory, renewed = cluster.dir / "n1/tls", cluster.ca.issue("n1.raftd.test", "IP:127.0.0.1")
            (directory / "tls.crt").write_text(renewed["tls.crt"])
            until(lambda: [alarm.split()[0] for alarm in cluster.alarms()] == ["reload_failed"], "the alarm")
            cluster.run("append", "with the old keys")
            (directory / "tls.key").write_text(renewed["tls.key"])
            until(lambda: not cluster.alarms(), "the alarm to clear")
            with cluster.spawn("raftctl", "--credentials", cluster.holder("reader.corp.test"), "tail", "-f") as tail:
                self.assertIn("with the old keys", tail.stdout.readline())
                cluster.configure("n1", "tls", clients="admin.corp.test=admin, new.corp.test=append")
                cluster.signal("n1", signal.SIGHUP)
                self.assertEqual(tail.wait(TIMEOUT), 9)
            with cluster.http(cluster.holder("new.corp.test")) as log:  # retries until the gateway has the list
                log.append("by a new client")

    @long_tier
    def test_status_watch_uses_the_current_files(self):
        with ExternalCluster(1) as cluster:
            holder = cluster.holder("reader.corp.test")
            with cluster.spawn("raftctl", "--credentials", holder, "status", "--watch") as watch:
                until(lambda: "is healthy" in watch.stdout.readline(), "the first status")
                install(holder, cluster.ca.issue("other.corp.test"))
                until(lambda: "access denied" in watch.stdout.readline(), "the use of the new certificate")

    @long_tier
    def test_connections_outlive_the_certificates_that_opened_them(self):
        with ExternalCluster(3) as cluster, cluster.spawn("raftctl", "tail", "-f", "--from", "first") as tail:
            def check(record):
                cluster.run("append", record)
                self.assertIn(record, tail.stdout.readline())

            def logged(event):
                line = f'{event} alarm="client_certificate_expiring client=admin.corp.test"'
                return [line in cluster.log(name) for name in cluster.names]

            check("first")
            cluster.clock.set(hours=17)
            self.assertEqual(cluster.alarms(), [])
            cluster.clock.set(hours=19)
            self.assertIn("certificate_expiring", cluster.alarms())
            output = cluster.run("doctor", check=False).stdout + cluster.run("why", check=False).stderr
            self.assertIn("tls.crt expires on", output)
            self.assertNotIn("tls renew", output)
            until(lambda: all(logged("alarm_raised")), "the alarms about the client's certificate")
            with cluster.reloading():
                cluster.renew(cluster.ca)
            # Any connection with the new certificate clears the alarm, so no other raftctl may run here.
            until(lambda: any(logged("alarm_cleared")), "the tail to reconnect with its new certificate")
            cluster.clock.set(hours=30)
            check("after the old expiry")
            until(lambda: not cluster.alarms(), "the alarms to clear")
            cluster.kill("n2")
            cluster.run("start", "n2")
            cluster.run("wait", "healthy")

    def test_ca_rotation(self):
        with ExternalCluster(3) as cluster, cluster.http(cluster.dir / "tls") as log:
            with Clock(cluster.work, hours=-72):
                expired = Authority(cluster.work, days=1)
            old, new, stranger = cluster.ca, Authority(cluster.work), cluster.holder("shop.apps.corp.test")
            both = expired.root + old.root + new.root
            for authority, bundle in ((old, both), (new, both), (new, new.intermediate)):
                with cluster.reloading():
                    cluster.renew(authority, bundle)
                cluster.run("append", "during the rotation")
                self.assertEqual(cluster.alarms(), [])
                if authority is new:
                    install(cluster.dir / "tls", new.issue("admin.corp.test") | {"ca.crt": both})
                log.append("over HTTP")
            cluster.run("restart", "n3")
            cluster.run("wait", "healthy")
            (stranger / "ca.crt").write_text(both)
            cluster.run("--credentials", stranger, "append", "x", check=9)


if __name__ == "__main__":
    main()
