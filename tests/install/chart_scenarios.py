"""The scenarios of containers_test.py for the Helm chart."""

import contextlib
import http.client
import json
import pathlib
import re
import socket
import ssl
import time

from tests.harness.s3_server import Garage, find_program
from tests.install.checked_load import CheckedLoad
from tests.install.container_host import ADDRESS, CLONE, TREE
from tests.install.kubernetes import Kubernetes, has_condition
from tests.install.prometheus import Prometheus
from tests.install.scenarios import GUIDES, Scenarios, step, wait

IMAGE = "registry.example.org/raftd"
SERVICE = "raftd.default.svc.cluster.local"
ONE_NODE = {"helm install raftd deploy/chart": "helm install raftd deploy/chart --set antiAffinity=preferred"}
PLAIN = f"--set image.repository={IMAGE},unencrypted=true"
ID = "a" * 32
WITH_S3 = f"{PLAIN},s3.secretName=key"
WITH_TLS = f"--set image.repository={IMAGE},tls.secretName=a"
MONITORED = "podMonitor.enabled=true,prometheusRule.enabled=true"
EXTERNAL = "kafka.external.addresses={a:1,b:1,c:1}"
SHOP_ONLY = "networkPolicy.clients[0].podSelector.matchLabels.app=shop"
UPGRADE = "helm upgrade raftd deploy/chart --reuse-values"
# The values that a release of an older chart lacks after `helm upgrade --reuse-values`.
NEWER_VALUES = ("retention", "serviceAccount", "service", "podMonitor", "prometheusRule", "networkPolicy", "affinity",
                "extraVolumes", "extraVolumeMounts")
# The methods of Chart that start and end with three healthy members with TLS, in the order in which they run.
SCENARIOS = ("delete_pod", "wipe_one_volume", "refuse_shrink", "roll_out", "evict", "freeze", "freeze_gateway",
             "renew_certificate", "scale", "roll_back", "reinstall", "pin", "wipe_two_volumes", "restore",
             "initial_retention", "monitor", "restore_from_s3")
SHORT_SCENARIOS = ("delete_pod", "wipe_one_volume", "refuse_shrink", "restore_from_s3")
# Arguments that the chart must refuse, with a part of the error message.
INVALID_VALUES = {
    "--set unencrypted=true": "image.repository is not set",
    f"--set image.repository={IMAGE}": "set tls.secretName, or",
    f"{PLAIN},tls.secretName=a": "contradict",
    f"{PLAIN},tls.clients.shop=read": "tls.clients has no effect",
    f"{PLAIN},replicas=2": "less than initialMembers",
    f"{PLAIN},replicas=7": "set clusterId",
    f"{PLAIN},initialMembers=1,replicas=2": "set clusterId",
    f"{PLAIN},replica=5": "replica",
    f"{PLAIN},clusterId=demo": "clusterId",
    f"{PLAIN},recover=n1:{ID}": "the name of a pod",
    f"{PLAIN},recover=raftd-0:{ID},clusterId={ID}": "set clusterId to a new ID",
    f"{PLAIN} --set 'kafka.external.addresses={{a:1,b:1}}'": "each of the 3 replicas",
    f"{PLAIN},backup.into=s3://a/b": "require s3.secretName",
    f"{PLAIN},restore.from=s3://a/b": "require s3.secretName",
    f"{WITH_S3},s3.serviceAccountName=role": "clear one of them",
    f"{WITH_S3},backup.into=/backup": "into",
    f"{WITH_S3},backup.holdMax=1GiB": "requires backup.hold",
    f"{WITH_S3},backup.tlsSecretName=a": "backup.tlsSecretName has no effect",
    f"{WITH_S3},restore.to=5": "requires restore.from",
    f"{WITH_S3},restore.from=s3://a/b,clusterId={ID}": "clear clusterId",
    f"{WITH_S3},restore.from=s3://a/b,backup.into=s3://a/b/": "needs a new prefix",
    f"{PLAIN},serviceAccount.annotations.a=b": "requires serviceAccount.create",
    f"{PLAIN},{MONITORED},podMonitor.interval=10m": "pattern",
    f"{PLAIN},prometheusRule.enabled=true": "requires podMonitor.enabled",
    f"{PLAIN},{MONITORED},podMonitor.tlsSecretName=a": "podMonitor.tlsSecretName has no effect",
    f"{WITH_TLS},{MONITORED},tls.clients.a=read": "set podMonitor.tlsSecretName",
    f"{WITH_TLS},{MONITORED},podMonitor.tlsSecretName=a,tls.clients.a=read:b": "tls.clients.NAME=monitor",
    f"{PLAIN},{MONITORED},networkPolicy.enabled=true,networkPolicy.clients[0].ipBlock.cidr=::/0": "lock out",
    f"{PLAIN},{SHOP_ONLY}": "no effect without networkPolicy.enabled",
    f"{PLAIN},networkPolicy.enabled=true,{SHOP_ONLY} --set '{EXTERNAL}'": "add an ipBlock",
    f"{WITH_TLS},hosts[0]=a.test": "hosts has no effect without unencrypted=true",
    f"{PLAIN},tls.signingSecretName=a": "no effect without tls.secretName",
    f"{PLAIN},kafka.external.serviceType=NodePort": "no effect without kafka.external.addresses",
    f"{PLAIN},podMonitor.interval=30s": "no effect without podMonitor.enabled",
    f"{PLAIN},podMonitor.labels.a=b": "no effect without podMonitor.enabled",
    f"{WITH_TLS},podMonitor.tlsSecretName=a": "no effect without podMonitor.enabled",
    f"{PLAIN},prometheusRule.labels.a=b": "no effect without prometheusRule.enabled",
    f"{PLAIN},networkPolicy.prometheus[0].ipBlock.cidr=::/0": "no effect without networkPolicy.enabled",
    f"{WITH_S3},backup.keep=7d": "no effect without backup.into",
}


class ServiceConnection(http.client.HTTPConnection):
    """A connection to the client Service, whose name only the cluster's DNS server knows."""

    def __init__(self, kubernetes, tls):
        super().__init__(SERVICE, 7301, timeout=30)
        self.kubernetes, self.tls = kubernetes, tls

    def connect(self):
        if not (address := self.kubernetes.resolve(SERVICE)):
            raise ConnectionError("the Service does not exist")
        self.sock = socket.create_connection((address, self.port), 2)  # The chosen pod may just have been deleted.
        self.sock.settimeout(self.timeout)
        if self.tls:
            self.sock = self.tls.wrap_socket(self.sock, server_hostname=SERVICE)


class Chart(Scenarios):
    diagnosis = """kubectl get pods,pvc -o wide; kubectl get events | tail -n 30
        for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail 40 $pod; done
        kubectl exec raftd-0 -- raftctl status; systemctl --failed; journalctl --lines 10 --unit k8s-kubelet"""

    def __init__(self, host, is_full, only=()):
        """If `only` has names from SCENARIOS, run() omits the other scenarios."""
        super().__init__(host, is_full)
        self.only = only

    def run(self):
        self.check_templates()
        self.check_optional_objects()
        step("start Kubernetes")
        version = re.search(rf"{IMAGE}:(\S+)", GUIDES)[1]
        self.kubernetes = Kubernetes(self.host, f"{IMAGE}:{version}")
        self.shell(f"ctr --namespace k8s.io images tag {IMAGE}:{version} {IMAGE}:next")
        if self.is_full and not self.only:
            self.run_unencrypted()
        self.create_authority()
        self.issue("shop", "DNS:shop")
        self.store_certificate()
        self.client_tls = ssl.create_default_context(cafile=self.host.file(f"{CLONE}/ca.crt"))
        self.client_tls.load_cert_chain(*(self.host.file(f"{CLONE}/shop/tls.{kind}") for kind in ("crt", "key")))
        with CheckedLoad([lambda: ServiceConnection(self.kubernetes, self.client_tls)]) as self.load:
            self.install("install-tls")
            assert "first_lsn" in self.follow("use-tls")
            for name in self.only or (SCENARIOS if self.is_full else SHORT_SCENARIOS):
                step(name.replace("_", " "))
                getattr(self, name)()
                self.verify()

    def check_templates(self):
        step("helm lint, and invalid values")
        self.shell(f"helm lint --strict deploy/chart && helm lint --strict deploy/chart {PLAIN}")
        for arguments, message in INVALID_VALUES.items():
            assert message in self.shell(f"! helm template raftd deploy/chart {arguments}"), arguments
        self.shell(f"helm template raftd deploy/chart {PLAIN},replicas=7,clusterId={ID}")
        output = self.shell(f"helm template raftd deploy/chart {PLAIN},env.RAFTD_KAFKA=off,env.RAFTD_A=33554432")
        assert '{name: RAFTD_KAFKA, value: "off"}' in output and '{name: RAFTD_A, value: "33554432"}' in output, output
        assert "requiredDuringScheduling" in output
        output = self.shell(f"helm template raftd deploy/chart {PLAIN} --set 'hosts={{a.test,b.test}}'")
        assert f'{SERVICE},a.test,b.test"' in output, output
        values = f"--set 'image.repository={IMAGE},tls.secretName=a,tls.clients.*\\.b=admin,tls.clients.a\\.b=read'"
        output = self.shell(f"helm template raftd deploy/chart {values}")
        assert '"a.b=read,*.b=admin"' in output, output  # The first matching entry applies.
        values = f"{WITH_S3},backup.into=s3://a/new,restore.from=s3://a/old,restore.to=33554432"
        output = self.shell(f"helm lint --strict deploy/chart {values} && helm template raftd deploy/chart {values}")
        assert '{name: RAFTD_RESTORE_TO, value: "33554432"}' in output and '"--into=s3://a/new"' in output, output
        assert '{name: RAFTD_RESTORE_UNLESS_SAVED, value: "s3://a/new"}' in output, output
        values = f"{PLAIN},s3.serviceAccountName=role,backup.into=s3://a/new,backup.sse=aws:kms=k"
        for more, accounts in ("", 1), (",restore.from=s3://a/old", 2):  # Only a restore gives the members the role.
            output = self.render(f"{values}{more} --no-hooks")
            assert output.count('serviceAccountName: "role"') == accounts, output
            assert ("RAFTD_RESTORE_UNLESS_SAVED" in output) == bool(more), output
            assert output.count('serviceAccountName: "default"') == 2 - accounts, output
            assert '"--sse=aws:kms=k"' in output and "envFrom" not in output, output

    def check_optional_objects(self):
        step("optional objects and notes")
        output = self.render(PLAIN)
        assert set(re.findall(r"^kind: (.*)", output, re.M)) == {
            "StatefulSet", "Service", "PodDisruptionBudget", "ConfigMap", "Job"}, output
        older = f"{PLAIN},{','.join(f'{name}=null' for name in NEWER_VALUES)}"
        assert self.render(older) == output
        values = f"{WITH_S3},{MONITORED},backup.into=s3://a/b"
        cleared = "podLabels=null,tls.clients=null,kafka.external.addresses=null,networkPolicy.clients=null"
        assert self.render(f"{values},{cleared}") == self.render(values)

        output = self.render(f"""{PLAIN},retention.age=7d,retention.records=33554432,service.annotations.a=service \\
            --set serviceAccount.create=true,serviceAccount.annotations.a=role,backup.into=s3://a/b \\
            --set extraVolumes[0].name=more,extraVolumeMounts[0].name=more,affinity.nodeAffinity.a=node \\
            --set affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=zone""")
        for text in ('RETENTION, value: "age=7d,records=33554432"', "a: service", "a: role", "topologyKey: zone",
                     "topologyKey: kubernetes.io/hostname"):
            assert text in output, f"{text} is not in {output}"
        assert output.count('serviceAccountName: "raftd"') == output.count("- name: more") == 2, output
        assert output.count("a: node") == 3 and output.count("podAntiAffinity:") == 1, output

        output = self.render(f"{PLAIN},networkPolicy.enabled=true,{SHOP_ONLY} --set '{EXTERNAL}' "
                             "--set networkPolicy.clients[1].ipBlock.cidr=10.0.0.0/24")
        assert "app: shop" in output and "cidr: 10.0.0.0/24" in output, output

        output = self.render(f"{PLAIN},{MONITORED},prometheusRule.runbookBaseUrl=https://a.test/ --namespace shop "
                             "--show-only templates/monitoring.yaml")
        without_names = re.sub(r"record: \S+", "", output)
        selectors = re.findall(r'\braft(?:d|gate)_\w+(\{namespace="shop",job="raftd"[,}])?', without_names)
        assert selectors and all(selectors) and "node_" not in output, output
        assert output.count("alert: ") == output.count("runbook_url: https://a.test/runbook.md#"), output

        limited = ",retention.bytes=5GiB"
        for values, expected in ("", (1, 1)), (limited, (1, 0)), (f"{limited},clusterId={ID}", (0, 1)):
            notes = self.shell(f"helm install raftd deploy/chart --dry-run=client {PLAIN}{values}")
            assert (notes.count("ID is not pinned"), notes.count("has not limited")) == expected, notes

    # --- helpers

    def render(self, arguments):
        return self.shell(f"helm template raftd deploy/chart {arguments}")

    def revision(self):
        """Returns the number and the status of the release's newest revision."""
        [newest] = json.loads(self.shell("helm history raftd --max 1 -o json"))
        return newest["revision"], newest["status"]

    def refused(self, command, reason):
        """Runs a Helm command that must fail for `reason` and leave the StatefulSet unchanged. Returns the output."""
        def spec():
            return self.kubernetes.list("statefulsets", "apis/apps/v1")["raftd"]["spec"]

        before = spec()
        output = self.shell(f"! {command}")
        assert f"REFUSED, and nothing was changed: {reason}" in output, output
        assert spec() == before
        return output

    def follow_hint(self, output, words):
        """Runs the one kubectl command in `output` that contains `words`."""
        [command] = re.findall(rf"`(kubectl [^`]*{words}[^`]*)`", output)
        return self.shell(command)

    def refuse_rollback(self, revision, reason):
        """Checks that the rollback is refused, and that its hint restores the history. Returns the output."""
        before = self.revision()
        output = self.refused(f"helm rollback raftd {revision}", reason)
        self.follow_hint(output, "delete secret")
        assert self.revision() == before
        return output

    def raftctl(self, words, pod="raftd-0", check=True):
        return self.shell(f"kubectl exec {pod} -- raftctl {words}", check)

    def pods(self):
        """Returns the members' pods."""
        return {name: pod for name, pod in self.kubernetes.list("pods").items()
                if pod["metadata"]["labels"]["app.kubernetes.io/name"] == "raftd"}

    def ready_pods(self):
        return {name for name, pod in self.pods().items()
                if has_condition(pod, "Ready") and "deletionTimestamp" not in pod["metadata"]}

    def containers(self):
        """Returns the ID of each pod's container, which changes whenever the container restarts."""
        return {name: pod["status"]["containerStatuses"][0]["containerID"] for name, pod in self.pods().items()}

    @contextlib.contextmanager
    def replacing(self, *names):
        """Waits until the pods that the block deletes have successors. kubectl could wait forever instead, because it
        may mistake a successor for the deleted pod."""
        def uids():
            return {pod["metadata"]["uid"] for name, pod in self.pods().items() if name in names}

        before = uids()
        yield
        wait(lambda: len(uids() - before) == len(names), f"there are new pods for {names}")

    def status(self):
        return json.loads(self.raftctl("status -o json 2>/dev/null || true"))

    def member_ids(self):
        return {member["name"]: member["id"] for member in self.status()["members"]}

    def verify(self, count=3):
        """Checks that `count` members are healthy voters with identical logs and all acknowledged records."""
        names = {f"raftd-{number}" for number in range(count)}
        wait(lambda: self.ready_pods() == self.pods().keys() == names, f"{count} pods are ready")
        self.raftctl("wait members-stable --timeout 5m")
        self.raftctl("wait healthy --timeout 5m")
        assert self.member_ids().keys() == names
        wait(lambda: set(self.status()["config"]["voters"]) == names, "all members are voters")
        self.raftctl("verify")
        step(f"  {self.load.verify()}; {self.load.failures} failed requests so far")

    def install(self, block):
        step(f"helm {block}")
        started = time.monotonic()
        self.follow(block, ONE_NODE)
        self.report_start(self.load, started)
        self.verify()

    def uninstall(self):
        self.shell("helm uninstall raftd && kubectl delete pvc --all")

    def store_certificate(self):
        """Issues the guide's Certificate, and creates or updates its Secret."""
        names = re.findall(r'^    - "?([^"\n]+)', GUIDES[GUIDES.index("  dnsNames:"):].partition("```")[0], re.M)
        self.issue("member", ",".join(f"DNS:{name}" for name in names))
        self.shell("kubectl create secret generic raftd-tls --from-file member --dry-run=client -o json |"
                   "kubectl apply -f -")

    def try_eviction(self, pod):
        """Returns True if the pod is evicted, and False if the disruption budget forbids it."""
        status, response = self.kubernetes.request("POST", f"/api/v1/namespaces/default/pods/{pod}/eviction", {
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        assert status in (201, 429), response
        return status == 201

    def allowed_disruptions(self):
        return self.kubernetes.list("poddisruptionbudgets", "apis/policy/v1")["raftd"]["status"]["disruptionsAllowed"]

    # --- scenarios

    def run_unencrypted(self):
        with CheckedLoad([lambda: ServiceConnection(self.kubernetes, None)]) as self.load:
            self.install("install")
            step("Kafka inside and outside Kubernetes")
            self.follow("external")
            self.verify()
            for broker, advertised in ((f"{SERVICE}:9092", "raftd-2.raftd-members."), (f"{ADDRESS}:30090", ":30092")):
                wait(lambda: advertised in self.shell(f"kcat -b {broker} -L", check=False), f"{advertised} is listed")
                self.shell(f"echo {broker} | kcat -b {broker} -P -t orders")
                assert broker in self.shell(f"kcat -b {broker} -C -t orders -e -q")
            output = self.shell("! helm upgrade raftd deploy/chart --reuse-values --set initialMembers=2")
            assert "initialMembers must remain 3" in output, output
        self.uninstall()

    def delete_pod(self):
        before = self.member_ids()
        leader = wait(lambda: self.status()["leader"], "there is a leader")
        with self.replacing(leader):
            self.shell(f"kubectl delete pod {leader} --wait=false")
        wait(lambda: len(self.ready_pods()) == 3, "the pod is ready again")
        assert self.member_ids() == before

    def wipe_one_volume(self):
        before = self.member_ids()
        with self.replacing("raftd-1"):
            self.follow("wipe")
        wait(lambda: len(self.ready_pods()) == 3, "the pod is ready again")
        assert self.member_ids() == {**before, "raftd-1": max(before.values()) + 1}

    def refuse_shrink(self):
        self.shell(f"{UPGRADE} --set replicas=4")
        wait(lambda: "raftd-3" in self.ready_pods(), "the new pod is ready")
        output = self.refused(f"{UPGRADE} --set replicas=3", "replicas=3 would stop raftd-3,")
        self.raftctl("wait members-stable --timeout 5m")
        self.follow_hint(output, "member remove")
        # This saves time in the long tier. scale() and roll_back() cover the changes that the check allows.
        self.shell(f"{UPGRADE} --set replicas=3 --no-hooks && kubectl delete pvc data-raftd-3 --wait=false")

    def roll_out(self):
        before, secret = self.containers(), self.kubernetes.list("secrets")["raftd-signing"]["data"]
        self.follow("upgrade")
        wait(lambda: len(self.ready_pods()) == 3, "the last pod is ready")
        assert not set(before.values()) & set(self.containers().values())
        assert self.kubernetes.list("secrets")["raftd-signing"]["data"] == secret

    def evict(self):
        self.shell("kubectl cordon node")  # The evicted pod stays down.
        wait(lambda: self.try_eviction("raftd-0"), "the budget allows an eviction")
        assert not self.try_eviction("raftd-1")
        wait(lambda: self.pods().get("raftd-0", {}).get("status", {}).get("phase") == "Pending", "raftd-0 has stopped")
        assert not self.try_eviction("raftd-1")
        self.load.verify()
        self.shell("kubectl uncordon node")

    def freeze(self):
        before = self.containers()
        wait(self.allowed_disruptions, "the budget allows an eviction")
        self.shell("kubectl exec raftd-2 -- sh -c 'kill -STOP $(pidof raftd)'")
        wait(lambda: "raftd-2" not in self.ready_pods() and not self.allowed_disruptions(), "raftd-2 is not ready")
        assert not self.try_eviction("raftd-1")
        self.load.verify()
        wait(lambda: self.containers()["raftd-2"] != before["raftd-2"], "the liveness probe restarts raftd-2")

    def freeze_gateway(self):
        def pids(program):
            return self.shell(f"kubectl exec raftd-2 -- pidof {program}", check=False).strip()

        member, gateway = pids("raftd"), pids("raftgate")
        self.shell(f"kubectl exec raftd-2 -- sh -c 'kill -STOP {gateway}'")
        wait(lambda: (pid := pids("raftgate")).isdigit() and pid != gateway, "the gateway is restarted")
        self.raftctl("wait healthy --timeout 5m")
        assert pids("raftd") == member

    def renew_certificate(self):
        def processes():
            return self.containers(), [self.shell(f"kubectl exec {pod} -- pidof raftd raftgate") for pod in self.pods()]

        def presents_new_certificate(pod, port):
            host = f"{pod}.raftd-members.default.svc.cluster.local"
            with socket.create_connection((self.kubernetes.resolve(host), port), 60) as plain:
                with tls.wrap_socket(plain, server_hostname=host) as connection:
                    return ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True)) in certificate

        before = processes()
        self.store_certificate()
        certificate = self.shell("cat member/tls.crt")
        tls = ssl.create_default_context(cafile=self.host.file(f"{CLONE}/ca.crt"))
        tls.load_cert_chain(*(self.host.file(f"{CLONE}/member/tls.{kind}") for kind in ("crt", "key")))
        for pod in self.pods():
            for port in (7101, 7201, 7301, 9092):
                wait(lambda: presents_new_certificate(pod, port), f"{pod}:{port} presents the new certificate")
        assert processes() == before

    def scale(self):
        before = self.containers()
        for block, count in (("grow", 5), ("shrink", 3), ("grow", 5), ("shrink", 3)):
            step(f"  to {count} members")
            self.follow(block)
            self.verify(count)
        assert self.containers() == before, "scaling restarted a pod"

    def roll_back(self):
        before, (small, _) = self.containers(), self.revision()
        self.shell(f"{UPGRADE} --set replicas=5 --wait --timeout 10m")
        self.verify(5)
        reason = "replicas=3 would stop raftd-3 raftd-4,"
        self.shell(f"helm rollback raftd {small} --dry-run && {UPGRADE} --set replicas=3 --dry-run=server")
        self.refused(f"{UPGRADE} --set replicas=3 --rollback-on-failure", reason)
        assert self.revision()[1] == "deployed"
        output = self.refuse_rollback(small, reason)
        self.verify(5)
        self.follow_hint(output, "member remove")
        self.shell(f"helm rollback raftd {small} --wait --timeout 10m && kubectl delete pvc data-raftd-3 data-raftd-4")
        assert self.containers() == before, "a rollback restarted a pod"

    def reinstall(self):
        self.follow("grow")
        self.verify(5)
        self.shell("helm get values raftd -o yaml >values.yaml && helm uninstall raftd --wait --timeout 10m")
        wait(lambda: not self.pods(), "the pods are gone")
        install = "helm install raftd deploy/chart --values values.yaml"
        assert "set replicas=5" in self.shell(f"! {install} --set replicas=3")
        self.shell(install)
        self.verify(5)
        self.follow("shrink")

    def pin(self):
        unpinned, _ = self.revision()
        self.follow("pin")
        self.refuse_rollback(unpinned, "clusterId would be cleared")

    def wipe_two_volumes(self):
        old_id = self.status()["cluster_id"]
        self.load.pause()  # A recovery keeps only the records that have reached the survivor.
        self.raftctl("wait caught-up raftd-0 --timeout 5m")
        # The node accepts no pod until both old pods are gone. Otherwise the first could be replaced in time.
        self.shell("kubectl cordon node")
        with self.replacing("raftd-1", "raftd-2"):
            self.follow("wipe", {"pvc ": "pvc data-raftd-2 ", "pod ": "pod raftd-2 "})
        count = self.load.count()
        self.shell("kubectl uncordon node")
        wait(lambda: "quorum_lost" in self.raftctl("status", check=False), "status reports the loss")
        for pod in ("raftd-1", "raftd-2"):
            wait(lambda: f"RAFTD_RECOVER=raftd-0:{old_id}" in self.shell(f"kubectl logs {pod}", check=False),
                 f"{pod} logs the remedy")
            self.raftctl("probe live", pod)
        wait(lambda: not self.ready_pods(), "no pod is ready")
        self.load.resume()
        for pod in self.pods():
            assert not self.succeeds(f"kubectl exec {pod} -- raftctl append --timeout 3s 'without a quorum'")
        assert self.load.count() == count, "an append was acknowledged without a quorum"
        old_revision, _ = self.revision()
        assert "applied without a check" in self.shell(f"helm rollback raftd {old_revision}")
        self.follow("recover")
        wait(lambda: len(self.ready_pods()) == 3, "the last pod is ready")
        assert self.status()["cluster_id"] != old_id
        self.refuse_rollback(old_revision, "clusterId would be")

    def restore(self):
        self.load.pause()
        self.follow("backup")
        self.shell("helm get values raftd -o yaml >values.yaml")
        self.uninstall()
        self.follow("restore")
        self.load.resume()

    @contextlib.contextmanager
    def other_release(self, values):
        """Installs an unencrypted release that is also named raftd, in the namespace `other`."""
        self.shell(f"helm install raftd deploy/chart --namespace other --create-namespace --wait --timeout 10m "
                   f"{PLAIN},antiAffinity=preferred,{values}")
        yield
        self.shell("helm uninstall raftd --namespace other && kubectl delete namespace other")

    def wipe_other(self, *pods):
        """Wipes the volumes of these pods of the other release at once, and returns the time."""
        started = time.monotonic()
        claims = " ".join(f"data-{pod}" for pod in pods)
        self.shell(f"""kubectl cordon node
            kubectl -n other delete pvc {claims} --wait=false
            kubectl -n other delete pod {' '.join(pods)} --wait=false""")

        def are_stopped():
            current = self.kubernetes.list("pods", namespace="other")
            return all(pod in current and "nodeName" not in current[pod]["spec"] for pod in pods)

        wait(are_stopped, "the old pods are gone")
        self.shell("kubectl uncordon node")
        return started

    def initial_retention(self):
        with self.other_release("retention.age=7d,retention.bytes=5GiB"):
            output = self.shell("kubectl -n other exec raftd-0 -- raftctl retention show")
            assert re.search(r"bytes +5 GiB\nage +7 d\nrecords +off", output), output
            output = self.shell(f"! {UPGRADE} --namespace other --set retention.age=1d")
            assert "applies only to a new cluster" in output, output

    def monitor(self):
        def wait_for_targets(namespace):
            def pods(expression):
                return sorted(labels["pod"] for labels in prometheus.query(expression) or [])

            up = f'up{{namespace="{namespace}",job="raftd"}}'
            wait(lambda: pods(up) == pods(f"{up} == 1") == ["raftd-0", "raftd-1", "raftd-2"], f"{namespace} is scraped")

        def wait_for_page(alert, incident, started):
            wait(lambda: alert in prometheus.pages("other"), f"{alert} fires")
            step(f"  {incident}: {alert} fired after {time.monotonic() - started:.0f} s; "
                 f"all pages so far: {sorted(prometheus.pages('other'))}")

        prometheus = Prometheus(self.host, self.kubernetes)
        self.issue("prometheus", "DNS:prometheus")
        self.shell("kubectl create secret generic raftd-prometheus --from-file prometheus")
        self.follow("monitor")
        self.verify()
        values = f"{MONITORED},networkPolicy.enabled=true,serviceAccount.create=true"
        with self.other_release(values), prometheus.running():
            wait_for_targets("default")
            wait_for_targets("other")
            assert not prometheus.pages("other")
            wait_for_page("RaftdQuorumLost", "two wiped volumes", self.wipe_other("raftd-1", "raftd-2"))
            assert "RaftdIdentityChanged" not in prometheus.pages("other")
            wait_for_page("RaftdIdentityChanged", "all volumes wiped", self.wipe_other("raftd-0", "raftd-1", "raftd-2"))
            assert not prometheus.pages("default")

            step("  a restore does not lock out Prometheus")
            self.restore()
            restored = f'count by (pod) (raftd_cluster_info{{cluster_id="{self.status()["cluster_id"]}"}})'
            wait(lambda: len(prometheus.query(restored)) == 3, "each pod reports the restored cluster")
            wait_for_targets("default")

    def restore_from_s3(self):
        if not all(map(find_program, Garage.programs)):
            print("NOT TESTED: the chart's backup and restore (needs Garage and nginx)")
            return

        def is_saved():
            status = self.status()
            expected = {"lsn": status["commit_lsn"], "lag_ms": 0, "problem": None}
            return expected.items() <= status.get("backup", {}).items()

        with Garage(host=ADDRESS) as server:
            settings = server.environment
            self.host.write(f"{CLONE}/s3.env", f"AWS_ACCESS_KEY_ID={server.key_id}\n"
                                               f"AWS_SECRET_ACCESS_KEY={server.secret}\n")
            self.host.write(f"{CLONE}/s3.crt", pathlib.Path(settings["AWS_CA_BUNDLE"]).read_text())
            self.shell("kubectl create secret generic s3-ca --from-file ca.crt=s3.crt")
            before, old_id = self.containers(), self.status()["cluster_id"]
            self.follow("s3-backup", {"s3.region=eu-west-1": f"s3.region={server.region},s3.caSecretName=s3-ca,"
                                                             f"s3.endpoint={settings['AWS_ENDPOINT_URL']}"})
            wait(lambda: self.status().get("backup", {}).get("lsn"), "the saver has saved a snapshot")
            self.load.verify()
            self.load.pause()
            wait(is_saved, "the saver has saved all records")
            assert self.containers() == before, "enabling the backup restarted a member"
            self.shell("helm get values raftd -o yaml >values.yaml")
            self.uninstall()
            self.follow("s3-restore")
            wait(is_saved, "the restored cluster has its own backup")
            new_id = self.status()["cluster_id"]
            assert new_id != old_id
            self.load.resume()
            if self.is_full:
                self.verify()
                with self.replacing("raftd-0"):
                    self.follow("wipe", {"raftd-1": "raftd-0"})
                self.verify()
                assert self.status()["cluster_id"] == new_id
                restoring, _ = self.revision()
                self.follow("s3-restored")
                self.refuse_rollback(restoring, "clusterId would be cleared")
                self.run_runbook_commands()

    def run_runbook_commands(self):
        """Runs each kubectl command of the runbook. Some of them need a saver."""
        runbook = (TREE / "docs/guides/runbook.md").read_text(encoding="utf-8")
        commands = re.findall(r"`(kubectl [^`]+)`", runbook)
        assert len(commands) > 5, commands
        for command in commands:
            self.verify()
            step(f"  runbook: {command}")
            self.shell(f"KUBE_EDITOR=true {command}")
