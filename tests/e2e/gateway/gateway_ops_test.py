"""Operating the gateways: every member gets one, they follow membership changes, and their failures are reported."""

import json
import os
import pathlib
import pwd
import shutil
import signal
import socket
import ssl
import subprocess
import tarfile
import tomllib
import unittest
import urllib.error
import urllib.request

from client.python import raftd
from tests.harness.cluster import (BASE_PORT, BUILD, ENVIRONMENT, TIMEOUT, Cluster, main, raftctl, running, suspend,
                                   until)
from tests.harness.helpers import is_listening
from tests.harness.tiers import long_tier

SPARE_ADDRESS = f"127.0.0.1:{BASE_PORT + 250}"


def addresses(directory, key="http"):
    """Returns the value of `key` for each member in the cluster.toml of `directory`."""
    members = tomllib.loads((directory / "cluster.toml").read_text())["member"]
    return {member["name"]: member.get(key) for member in members}


def call(url, method="GET", token=None, ca=None):
    """Returns the status and the body of the response. The status is 0 if there is no response."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    context = ssl.create_default_context(cafile=ca) if ca else None
    try:
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers, method=method), timeout=TIMEOUT,
                                    context=context) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as response:
        with response:
            return response.code, response.read().decode()
    except OSError as error:
        return 0, str(error)


def states(cluster):
    return {gateway["member"]: gateway["state"] for gateway in cluster.status().get("gateways", [])}


def gateway_pid(cluster, name):
    return int((cluster.dir / name / "raftgate.pid").read_text())


def kill_gateway(cluster, name):
    pid = gateway_pid(cluster, name)
    os.kill(pid, signal.SIGKILL)
    until(lambda: not running(pid), f"the gateway of {name} exits")


def replace_in_file(path, old, new):
    text = path.read_text()
    assert old in text, text
    path.write_text(text.replace(old, new))


class Defaults(unittest.TestCase):
    def test_init_gives_every_member_a_gateway(self):
        remote = ["--member", "a=10.0.0.1:7101", "--member", "b=10.0.0.2:7101"]
        with Cluster(2, start=False, gateways=2) as cluster:
            self.assertEqual(list(addresses(cluster.dir).values()),
                             [f"127.0.0.1:{BASE_PORT + 200}", f"127.0.0.1:{BASE_PORT + 201}"])
            for name, flags, expected in (("plain", remote, ["127.0.0.1:7301", "127.0.0.1:7301"]),
                                          ("tls", [*remote, "--tls"], ["10.0.0.1:7301", "10.0.0.2:7301"]),
                                          ("none", ["--nodes", 2, "--no-http"], ["off", "off"])):
                raftctl("init", name, *flags, cwd=cluster.work)
                self.assertEqual(list(addresses(cluster.work / name).values()), expected)
            self.assertTrue((cluster.work / "tls/b/tls/gate.pem").exists())

    def test_a_cluster_without_gateways_is_healthy_and_stays_without(self):
        with Cluster(1, flags=["--no-http"]) as cluster:
            cluster.run("member", "add", "n2", "--local")
            self.assertEqual(addresses(cluster.dir), {"n1": "off", "n2": "off"})
            replace_in_file(cluster.dir / "cluster.toml", 'http = "off"\n', "")
            cluster.run("wait", "healthy")
            cluster.run("member", "diff")
            cluster.run("member", "apply")
            self.assertEqual(list(cluster.dir.glob("*/raftgate.log")), [])

    @long_tier
    def test_new_members_and_restored_clusters_get_gateways(self):
        with Cluster(1) as cluster:
            cluster.run("member", "add", "n2", "--local", "--http", SPARE_ADDRESS)
            with open(cluster.dir / "cluster.toml", "a") as file:
                file.write(f'[[member]]\nname = "n3"\npeer = "127.0.0.1:{BASE_PORT + 5}"\ndata = "n3"\n')
            cluster.run("member", "apply")
            cluster.run("member", "add", "n4", "--local", "--learner")
            self.assertEqual(addresses(cluster.dir)["n2"], SPARE_ADDRESS)
            self.assertEqual(states(cluster), dict.fromkeys(["n1", "n2", "n3", "n4"], "up"))
            cluster.run("snapshot", "save", "../backup.tar")
            cluster.run("stop")
            cluster.run("snapshot", "restore", "../backup.tar", "../restored")
            cluster.run("recover", "--force-new-cluster", "n1/data", "--yes")
            for name in ("restored", "demo-recovered"):
                self.assertNotIn(None, addresses(cluster.work / name).values())


@long_tier
class Changes(unittest.TestCase):
    def test_member_set_and_diff_handle_http_address(self):
        with Cluster(1) as cluster:
            original = addresses(cluster.dir)["n1"]
            cluster.run("member", "set", "n1", "--http", SPARE_ADDRESS)
            self.assertEqual([call(f"http://{item}/healthz")[0] for item in (original, SPARE_ADDRESS)], [0, 200])
            self.assertIn("without TLS", cluster.run("member", "set", "n1", "--http", "0.0.0.0:1", check=2).stderr)
            with socket.create_server(("127.0.0.1", BASE_PORT + 200)):
                self.assertIn("is in use", cluster.run("member", "set", "n1", "--http", original, check=7).stderr)
            cluster.run("member", "diff")
            shutil.copy(cluster.dir / "cluster.toml", cluster.dir / "other.toml")
            cluster.run("member", "set", "n1", "--http", "off")
            self.assertEqual(call(f"http://{SPARE_ADDRESS}/healthz")[0], 0)
            self.assertEqual(cluster.run("member", "diff", "other.toml", check=8).stdout,
                             f"~ n1: http off -> {SPARE_ADDRESS}\n")
            cluster.run("member", "apply", "other.toml")
            self.assertEqual(states(cluster), {"n1": "up"})
            replace_in_file(cluster.dir / "cluster.toml", SPARE_ADDRESS, original)
            self.assertEqual(cluster.run("member", "diff", check=8).stdout,
                             f"~ n1: http {SPARE_ADDRESS} -> {original}\n")
            cluster.run("member", "apply", "--dry-run")
            self.assertEqual(call(f"http://{SPARE_ADDRESS}/healthz")[0], 200)

    def test_member_commands_manage_kafka_addresses(self):
        first, second, spare = (f"127.0.0.1:{BASE_PORT + offset}" for offset in (250, 251, 260))
        with Cluster(1, start=False, flags=["--kafka"]) as cluster:
            raftctl("init", "remote", "--member", "a=10.0.0.1:7101", "--kafka", "--tls", cwd=cluster.work)
            self.assertEqual(addresses(cluster.work / "remote", "kafka"), {"a": "10.0.0.1:7351"})
            self.assertEqual(json.loads(cluster.run("start", "-o", "json").stdout)["kafka"], [first])
            self.assertIn(f"Kafka brokers on n2: {second}\n", cluster.run("member", "add", "n2", "--local").stderr)
            cluster.run("member", "set", "n2", "--priority", 3)
            self.assertEqual(addresses(cluster.dir, "kafka"), {"n1": first, "n2": second})
            self.assertIn(second, cluster.run("member", "list", "--toml").stdout)

            for address, code, message in ((first, 7, "already assigned"), ("0.0.0.0:1", 2, "without TLS"),
                                           (addresses(cluster.dir)["n2"], 7, "already assigned"),
                                           ("9092", 2, "--kafka")):
                self.assertIn(message, cluster.run("member", "set", "n2", "--kafka", address, check=code).stderr)
            cluster.run("member", "set", "n2", "--kafka", spare)
            self.assertEqual([is_listening(second), is_listening(spare)], [False, True])

            replace_in_file(cluster.dir / "cluster.toml", f'kafka = "{spare}"\n', "")
            self.assertEqual(cluster.run("member", "diff", check=8).stdout, f"~ n2: kafka {spare} -> off\n")
            self.assertIn("turn off the Kafka listener of n2", cluster.run("member", "apply", check=2).stderr)
            cluster.run("member", "apply", "--yes")
            self.assertFalse(is_listening(spare))

            cluster.run("member", "set", "n1", "--http", "off")
            self.assertEqual(addresses(cluster.dir, "kafka"), {"n1": "off", "n2": None})
            self.assertIn("requires a gateway", cluster.run("member", "set", "n1", "--kafka", first, check=2).stderr)

    def test_the_gateway_follows_its_only_member_to_another_address(self):
        with Cluster(1) as cluster:
            cluster.run("member", "set", "n1", "--client", f"127.0.0.1:{BASE_PORT + 150}")
            until(lambda: call(cluster.url() + "/readyz")[0] == 200, "the gateway is ready")

    def test_replaced_members_have_gateways_and_removed_members_do_not(self):
        with Cluster(3, gateways=3) as cluster:
            before = addresses(cluster.dir)
            cluster.run("member", "replace", "n1", "--yes")
            for name, lost in (("n2", "n2/data"), ("n3", "n3")):
                cluster.kill(name)
                shutil.rmtree(cluster.dir / lost)
                cluster.run("member", "replace", name, "--yes")
            cluster.run("wait", "healthy")
            self.assertEqual(addresses(cluster.dir), before)
            self.assertEqual(states(cluster), dict.fromkeys(before, "up"))
            pid = gateway_pid(cluster, "n3")
            cluster.kill("n3")
            cluster.run("member", "remove", "n3", "--yes")
            self.assertFalse(running(pid))

    def test_an_idle_gateway_works_after_all_members_were_replaced(self):
        with Cluster(1) as cluster:
            url = f"http://{SPARE_ADDRESS}"
            gateway = self.enterContext(subprocess.Popen(["raftgate", "--cluster", ".", "--listen", SPARE_ADDRESS],
                                                         cwd=cluster.dir, env=ENVIRONMENT,
                                                         stderr=subprocess.DEVNULL))
            self.addCleanup(gateway.kill)
            until(lambda: call(url + "/healthz")[0] == 200, "the gateway starts")
            cluster.run("member", "add", "n2", "--local")
            cluster.run("member", "remove", "n1", "--yes")
            until(lambda: call(url + "/readyz")[0] == 200, "the gateway is ready")
            self.assertEqual([item["name"] for item in json.loads(call(url + "/v1/status")[1])["members"]], ["n2"])
            with raftd.Log(url, producer="job", timeout=TIMEOUT / 2) as log:
                self.assertEqual(log.append("numbered").last_lsn, 1)

    def test_privileged_port_is_reported(self):
        if os.getuid() != 0 or pathlib.Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").read_text() == "0\n":
            self.skipTest("NOT TESTED: the error for a privileged port (requires root and privileged ports)")

        def run_unprivileged(*words):
            done = subprocess.run(["setpriv", "--bounding-set=-net_bind_service", "raftctl", *words], text=True,
                                  cwd=cluster.dir, env=ENVIRONMENT, capture_output=True, timeout=TIMEOUT,
                                  check=False)
            return done.stdout + done.stderr

        with Cluster(1) as cluster:
            replace_in_file(cluster.dir / "cluster.toml", f":{BASE_PORT}\"", ":81\"")
            self.assertIn("127.0.0.1:81 uses a privileged port", run_unprivileged("member", "apply"))
            cluster.run("stop")
            for command in ("start", "doctor"):
                self.assertIn("127.0.0.1:81 uses a privileged port", run_unprivileged(command))


class Monitoring(unittest.TestCase):
    def test_a_gateway_that_is_down_is_reported_everywhere(self):
        down = 'raftd_gateway_up{cluster="demo",member="n2"} 0\n'
        with Cluster(2, gateways=2) as cluster:
            self.assertIn(f"gateways up: {cluster.url()} http://", cluster.run("status", "--check").stdout)
            for command in (["status"], ["status", "-o", "json"], ["debug", "metrics"]):
                self.assertNotIn("kafka", cluster.run(*command).stdout.lower().replace('limit="kafka', ""))
            kill_gateway(cluster, "n2")
            self.assertIn("hint: raftctl start n2\n", cluster.run("status").stderr)
            self.assertRegex(cluster.run("status", "--check", check=10).stdout,
                             "n2's gateway at http://.*: down, connection refused\ndemo is degraded: ")
            self.assertIn("gateway_down: n2's gateway", cluster.run("why", check=10).stdout)
            self.assertRegex(cluster.run("doctor", check=1).stdout, "bad +n2: the gateway at .* is down")
            waited = cluster.run("wait", "healthy", "--timeout", "200ms", check=False)
            self.assertIn("timed out after", waited.stderr)
            self.assertIn(down, cluster.run("debug", "metrics").stdout)
            until(lambda: down in call(cluster.url() + "/metrics")[1], "the other gateway reports the failure")
            self.assertEqual(call(cluster.url() + "/readyz")[0], 200)
            (cluster.dir / "n2/gateway.toml").write_text("format = 1\n")
            cluster.run("debug", "bundle", "../report.tar")
            with tarfile.open(cluster.work / "report.tar") as report:
                self.assertIn(b" started ", report.extractfile("report/n2.raftgate.log").read())
                self.assertIn("report/n2.gateway.toml", report.getnames())
            (cluster.dir / "n2/gateway.toml").write_text("format = 1\nhosts = 1\n")
            self.assertIn("warning: the gateway for n2: exited", cluster.run("start", "n2", "-q", check=10).stderr)
            (cluster.dir / "n2/gateway.toml").write_text("format = 1\n")
            self.assertIn("started the gateway for n2\n", cluster.run("start", "n2").stderr)
            cluster.run("wait", "healthy")
            self.assertIn("n2/gateway.toml: ok", cluster.run("config", "check").stderr)
            for file in ("n2/gateway.toml", "edge.toml"):
                (cluster.dir / file).write_text("format = 1\nhosts = 1\norigins = 2\n")
            for files in ([], ["n2"], ["n2/gateway.toml"], ["edge.toml"]):
                self.assertEqual(cluster.run("config", "check", *files, check=2).stderr.count("expected a list"), 2)

    @long_tier
    def test_start_replaces_a_gateway_that_hangs(self):
        with Cluster(1) as cluster:
            pid = gateway_pid(cluster, "n1")
            suspend(pid)
            self.assertIn("down, no response", cluster.run("status", "--check", check=10).stdout)
            cluster.run("start")
            self.assertFalse(running(pid))
            self.assertEqual(states(cluster), {"n1": "up"})

    @long_tier
    def test_a_rolling_restart_stops_if_a_gateway_does_not_come_back(self):
        with Cluster(3, gateways=3) as cluster:
            kill_gateway(cluster, "n1")
            cluster.run("restart", "--rolling", "n1")
            untouched = gateway_pid(cluster, "n2")
            replace_in_file(cluster.dir / "cluster.toml", addresses(cluster.dir)["n1"], f"0.0.0.0:{BASE_PORT}")
            self.assertIn("its gateway is down", cluster.run("restart", "--rolling", check=10).stderr)
            self.assertTrue(running(untouched))
            # A gateway that was already down fails the command only after the other members were restarted.
            self.assertIn("its gateway is down", cluster.run("restart", "--rolling", check=10).stderr)
            self.assertFalse(running(untouched))


class Security(unittest.TestCase):
    @long_tier
    def test_a_gateway_that_is_added_later_gets_its_own_certificate(self):
        with Cluster(1, flags=["--tls", "--no-http"]) as cluster:
            replace_in_file(cluster.dir / "cluster.toml", '"off"', f'"{SPARE_ADDRESS}"')
            cluster.run("member", "apply")
            url, ca = f"https://{SPARE_ADDRESS}", cluster.dir / "tls/clients-ca.pem"
            self.assertEqual(call(f"http://{SPARE_ADDRESS}/v1/records")[0], 400)
            self.assertEqual(call(url + "/v1/records", ca=ca)[0], 401)
            self.assertEqual(states(cluster), {"n1": "up"})
            token = cluster.run("token", "create", "root", "--permissions", "admin").stdout.strip()
            hold = url + "/v1/cursors/audit?lsn=1&hold", "PUT", token, ca
            status, body = call(*hold)
            self.assertEqual(status, 403)
            cluster.run(*json.loads(body)["error"]["hint"].split()[1:])
            until(lambda: call(*hold)[0] == 204, "the gateway and the members use the new certificate")
            self.assertIn("permissions: admin", cluster.run("tls", "gateway", "n1", "--host", "127.0.0.1").stderr)

    def test_gateways_share_a_secret_that_signs_producer_keys(self):
        with Cluster(2, gateways=2, flags=["--tls"]) as cluster:
            token = cluster.run("token", "create", "alice", "--permissions", "append").stdout.strip()

            def open_key(name):
                url = f"https://{addresses(cluster.dir)[name]}/v1/producers?name=job"
                return json.loads(call(url, "POST", token, cluster.dir / "tls/clients-ca.pem")[1])["key"]

            key, file = open_key("n1"), cluster.dir / "n2/tls/gate.key"
            self.assertEqual(open_key("n2"), key)
            file.write_text(file.read_text().partition("raftgate signing secret")[0])
            until(lambda: "has no signing secret" in (cluster.dir / "n2/raftgate.log").read_text(), "the reload")
            self.assertEqual(open_key("n2"), key)

            kill_gateway(cluster, "n2")
            self.assertRegex(cluster.run("start", check=False).stderr, "(?s)no signing secret.*tls gateway n2")
            health = f"https://{addresses(cluster.dir)['n2']}/healthz"
            self.assertEqual(call(health, ca=cluster.dir / "tls/clients-ca.pem")[0], 0)
            cluster.run("tls", "gateway", "n2")
            cluster.run("start")
            self.assertEqual(open_key("n2"), key)

    def test_a_gateway_never_runs_without_its_certificate(self):
        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            for file in cluster.dir.glob("n1/tls/gate.*"):
                file.unlink()
            shutil.rmtree(cluster.dir / "tls/authority")
            self.assertIn("raftctl tls gateway n1", cluster.run("start", check=10).stderr)
            self.assertEqual(states(cluster), {"n1": "down"})
            self.assertIn("the gateway has no certificate", cluster.run("doctor", check=1).stdout)
            listen = ["--listen", SPARE_ADDRESS]
            for code, words in ((9, ["--config", "n1/raftd.toml", "--credentials", "tls"]),
                                (9, ["--cluster", ".", "--credentials", "tls", *listen]),
                                (9, ["--cluster", ".", *listen]),
                                (2, ["--endpoint", "unix:n1/data/admin.sock", *listen])):
                done = subprocess.run(["raftgate", *words], cwd=cluster.dir, env=ENVIRONMENT, capture_output=True,
                                      timeout=TIMEOUT, check=False)
                self.assertEqual(done.returncode, code, words)

    @long_tier
    def test_start_replaces_a_gateway_from_before_tls(self):
        with Cluster(1) as cluster:
            cluster.run("tls", "init")
            cluster.kill("n1")
            cluster.run("start")
            self.assertEqual(call(cluster.url() + "/healthz")[0], 400)
            self.assertEqual(states(cluster), {"n1": "up"})

    @long_tier
    def test_a_member_on_another_machine_gets_and_renews_its_gateways_files(self):
        with Cluster(1, flags=["--tls"]) as cluster:
            token = cluster.run("token", "create", "alice", "--permissions", "read").stdout.strip()
            add, other_dir = ["member", "add", "n2", "--peer", f"127.0.0.1:{BASE_PORT + 5}"], cluster.work / "there"
            cluster.run(*add, "--prepare-dir", other_dir)
            raftctl("start", "--wait", "ready", cwd=other_dir)
            cluster.run(*add)
            self.assertEqual(addresses(other_dir), addresses(cluster.dir))
            replace_in_file(other_dir / "cluster.toml", f'http = "{addresses(other_dir)["n1"]}"\n', "")
            raftctl("member", "apply", "--rebase", cwd=other_dir)
            self.assertEqual(addresses(other_dir), addresses(cluster.dir))
            self.assertEqual(states(cluster), {"n1": "up", "n2": "up"})
            self.assertEqual(call(f"https://{addresses(other_dir)['n2']}/v1/status", token=token,
                                     ca=other_dir / "tls/clients-ca.pem")[0], 200)
            cluster.run("tls", "gateway", "n2", "--host", "log.example.org", "--permissions", "admin",
                        "--into", "../issued")
            cluster.run("tls", "renew", "n2", "--into", "../renewed")
            shutil.copytree(cluster.work / "renewed", other_dir / "n2/tls", dirs_exist_ok=True)
            shown = json.loads(raftctl("tls", "show", "-o", "json", cwd=other_dir).stdout)["certificates"]
            renewed = next(item for item in shown if item["file"] == "n2/tls/gate.pem")
            self.assertEqual(renewed["hosts"], ["log.example.org"])
            self.assertIn("admin", renewed["uri"])

    @long_tier
    def test_a_separate_user_can_read_only_the_gateways_files(self):
        """Runs the gateway as its systemd unit does: as another user who is in the member's group."""
        if os.getuid() != 0:
            self.skipTest("NOT TESTED: a gateway with its own user (requires root)")
        owner = pwd.getpwnam("daemon")
        as_owner = {"user": owner.pw_uid, "group": owner.pw_gid, "extra_groups": []}
        as_gateway = {"user": "nobody", "group": pwd.getpwnam("nobody").pw_gid, "extra_groups": [owner.pw_gid]}

        def find(test):
            paths = [cluster.dir, *cluster.dir.rglob("*")]
            done = subprocess.run(["sh", "-c", f'for path; do [ {test} "$path" ] && echo "$path"; done', "sh", *paths],
                                  text=True, capture_output=True, check=False, **as_gateway)
            return {os.path.relpath(path, cluster.dir) for path in done.stdout.splitlines()}

        with Cluster(1, start=False, flags=["--tls"]) as cluster:
            (cluster.dir / "n1/gateway.toml").touch(0o600)
            (cluster.dir / "n1/gateway.toml").write_text("format = 1\n")
            (cluster.dir / "n1/tls/member.key").chmod(0o644)  # protected only by its directory
            for path in (cluster.work, *cluster.work.rglob("*")):
                os.chown(path, owner.pw_uid, owner.pw_gid)
            cluster.work.chmod(0o750)
            cluster.run("start")
            kill_gateway(cluster, "n1")
            command = [BUILD / "raftgate", "--config", cluster.dir / "n1/raftd.toml"]
            subprocess.run([*command, "--share-files"], check=True, timeout=TIMEOUT, **as_owner)
            gateway = self.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL, **as_gateway))
            self.addCleanup(gateway.kill)
            cluster.run("wait", "healthy")
            url, ca = cluster.url().replace("http:", "https:"), cluster.dir / "tls/clients-ca.pem"
            token = cluster.run("token", "create", "alice", "--permissions", "read").stdout.strip()
            self.assertEqual(call(url + "/v1/status", token=token, ca=ca)[0], 200)
            cluster.run("tls", "renew")
            self.assertEqual(find("-r"), {"cluster.toml", "n1/raftd.toml", "n1/gateway.toml", "n1",
                                          "n1/tls/gate.pem", "n1/tls/gate.key", "n1/tls/members-ca.pem",
                                          "n1/tls/clients-ca.pem"})
            self.assertEqual(find("-w"), set())
            self.assertNotIn("is readable by other users", cluster.run("doctor", check=False).stdout)
            # The member's user cannot see the gateway's sockets.
            started = subprocess.run([BUILD / "raftctl", "start"], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                     capture_output=True, check=True, timeout=TIMEOUT, **as_owner)
            self.assertNotIn("warning", started.stderr)
            cluster.run("stop")
            self.assertEqual(gateway.wait(TIMEOUT), 0)


if __name__ == "__main__":
    main()
