"""Tests backups against stub servers that behave as S3, its variants and proxies may, and against buckets that have
lost or gained objects. A mistake would use another identity, fail on a working server, or report a false status."""

import re
import shutil
import time
import unittest
import urllib.parse

from tests.harness.cluster import BASE_PORT, Cluster, main, until
from tests.harness.s3_server import StubServer
from tests.harness.saver import LOCATION, Saver, append, document, start_restored
from tests.harness.tiers import long_tier


def error_of(status, code):
    return status, f"<Error><Code>{code}</Code></Error>".encode()


class ListingServer(StubServer):
    """Like a bucket with versioning, keeps a marker for each deleted key. `skipped` has those that listings passed."""

    def __init__(self):
        super().__init__()
        self.markers, self.skipped, self.on_listing = set(), set(), lambda prefix: None
        self.loses_responses = False  # of uploads that have succeeded

    def _respond(self, method, url, body):
        if query := dict(urllib.parse.parse_qsl(url.query)):
            self.on_listing(query["prefix"])
            self.skipped |= {key for key in self.markers
                             if key.startswith(query["prefix"]) and key > query.get("start-after", "")}
        if method == "DELETE":
            self.markers.add(urllib.parse.unquote(url.path).removeprefix(f"/{self.bucket}/"))
        response = super()._respond(method, url, body)
        is_lost = self.loses_responses and method == "PUT" and response[0] == 200
        return error_of(500, "InternalError") if is_lost else response


class Servers(unittest.TestCase):
    def setUp(self):
        self.server = self.enterContext(ListingServer())
        self.enterContext(self.server.configured())
        self.cluster = self.enterContext(Cluster(1, start=False, gateways=0))
        shutil.copytree(self.cluster.dir / "n1/data", self.cluster.work / "empty")
        self.cluster.run("start")
        append(self.cluster, "a")

    def save(self, *flags, **options):
        return self.cluster.run("snapshot", "save", "--into", LOCATION, *flags, **options)

    def upload_log_object(self):
        """Appends a record while a saver follows the log, and returns the key of the log object."""
        with Saver(self.cluster) as saver:
            saver.wait_for(1)
            append(self.cluster, "b")
            saver.stop()
        return max(self.server.list("demo/log/"))

    def test_profiles_are_read_as_by_botocore(self):
        self.save()
        home = self.server.dir
        key = "aws_access_key_id = {}\naws_secret_access_key = s\n".format
        (home / "credentials").write_text(f"[default]\n{key('DEFAULT')}[backup]\n{key('BACKUP')}[my prod]\n{key('P')}")
        base = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": "", "AWS_REGION": "", "HOME": str(home),
                "AWS_SHARED_CREDENTIALS_FILE": str(home / "credentials"), "AWS_CONFIG_FILE": str(home / "config")}
        for config, variables, expected in [
                ("[profile backup]\nregion = r", {"AWS_DEFAULT_PROFILE": "backup"}, "BACKUP r"),
                ("[default]\nREGION = r", {}, "DEFAULT r"),
                ("[default]\nregion: r", {}, "DEFAULT r"),
                ('[profile "my prod"]\nregion = r', {"AWS_PROFILE": "my prod"}, "P r"),
                ("[default]\nregion = r", {"AWS_CONFIG_FILE": "~/config"}, "DEFAULT r"),
                ("\ufeff[default]\nregion = r", {}, "DEFAULT r"),
                ("[default]\nregion = r", {"AWS_CONFIG_FILE": str(home / "mistyped")}, None),
                ("[default]\nregion r", {}, None)]:
            with self.subTest(config=config, variables=variables), self.server.configured(**base | variables):
                (home / "config").write_text(config, encoding="utf-8")
                self.server.requests.clear()
                self.cluster.run("snapshot", "inspect", LOCATION, check=True if expected else 2)
                scopes = {" ".join(re.search(r"Credential=(\w+)/\d+/([^/]+)/", headers["authorization"]).groups())
                          for _, headers in self.server.requests}
                self.assertEqual(scopes, {expected} - {None})

    @long_tier
    def test_timeout_covers_a_slow_listing(self):
        self.save()
        self.server.on_listing = lambda prefix: time.sleep(12 if prefix.endswith("snapshots/") else 0)
        self.cluster.run("snapshot", "inspect", LOCATION, "--timeout", "5m")

    @long_tier
    def test_expiry_does_not_list_the_log_that_it_has_deleted(self):
        keys = []
        for _ in range(3):
            keys.append(self.upload_log_object())
            append(self.cluster, "c")
            self.server.skipped.clear()
            until(lambda: self.save("--keep", "1s") and keys[-1] not in self.server.objects, "the log has expired")
        self.assertEqual(self.server.skipped & set(keys[:-1]), set())
        self.assertEqual(self.server.list("demo/log/"), {})

    @long_tier
    def test_single_saves_delete_a_log_object_that_arrives_late(self):
        def expire(key):
            until(lambda: self.save("--keep", "1s") and key not in self.server.objects, f"{key} has expired")

        key = self.upload_log_object()
        late = self.server.objects[key]
        append(self.cluster, "c")
        expire(key)
        self.server.objects[key] = late
        append(self.cluster, *"d" * 600)  # enough entries for a rescan
        expire(key)

    @long_tier
    def test_only_temporary_errors_are_retried(self):
        for status, code, exit_code in [(400, "ThrottlingException", 0), (200, "InternalError", 0),
                                        (501, "NotImplemented", 2)]:
            with self.subTest(code):
                append(self.cluster, code)
                responses = [error_of(status, code)]
                self.server.on_request = lambda method, _, left=responses: method == "PUT" and left and left.pop()
                self.save(check=exit_code or True)

    @long_tier
    def test_bucket_may_forbid_overwriting(self):
        self.server.on_request = lambda method, key: (method == "PUT" and key in self.server.objects
                                                      and error_of(403, "AccessDenied"))
        for _ in range(2):
            self.save("--sse", "AES256")

        # The retry of an upload whose response was lost is refused too.
        append(self.cluster, "b")
        self.server.loses_responses = True
        self.save()
        self.assertEqual(start_restored(self.cluster), {1: "a", 2: "b"})

    @long_tier
    def test_refusal_by_a_proxy_is_not_blamed_on_the_key(self):
        self.server.on_request = lambda *_: (403, b"<html>Access denied</html>")
        with self.server.configured(http_proxy=self.server.environment["AWS_ENDPOINT_URL"], no_proxy="",
                                    AWS_ENDPOINT_URL=f"http://127.0.0.1:{BASE_PORT + 292}"):
            self.assertRegex(self.save(check=9).stderr, "status 403.*\nhint: check the proxy in http_proxy")

    @long_tier
    def test_log_object_of_an_earlier_cluster_is_refused(self):
        append(self.cluster, *"bcdefgh")
        key = self.upload_log_object()
        self.server.objects = {key: self.server.objects[key]}
        self.cluster.run("stop")
        shutil.rmtree(self.cluster.dir / "n1/data")
        shutil.copytree(self.cluster.work / "empty", self.cluster.dir / "n1/data")
        self.cluster.run("start")
        append(self.cluster, "new")

        self.assertRegex(self.save(check=7).stderr, f"different history.*{key.removeprefix('demo/')}")
        with Saver(self.cluster) as saver:
            until(lambda: "different history" in (self.cluster.status().get("backup", {}).get("problem") or ""),
                  "the status shows the problem")
            self.assertEqual((saver.lsn, list(self.server.objects)), (0, [key]))
            self.server.delete(key)
            saver.wait_for(1)
        self.assertEqual(start_restored(self.cluster), {1: "new"})

    @long_tier
    def test_status_shows_the_location_that_is_behind(self):
        with StubServer(BASE_PORT + 291) as other, Saver(self.cluster) as saver:
            with other.configured(), Saver(self.cluster) as dying:
                dying.wait_for(1)
                until(lambda: self.cluster.status().get("backup", {}).get("lsn") == 1, "the status has the backups")
                dying.wait_for(append(self.cluster, "b"))
            saver.wait_for(append(self.cluster, "c"))
            saver.wait_for(append(self.cluster, "d"))
            self.assertRegex(self.cluster.run("status").stdout, rf"backup: .*\({LOCATION} at 127.0.0.1:{other.port}\)")
            self.assertIn(document(self.cluster, "status")["backup"]["lsn"], (1, 2, None))

    def check_loss_is_reported(self, lose):
        """With this --keep, maintenance runs every 5 seconds, and finds the loss before the next check does."""
        self.save()
        append(self.cluster, "b")
        self.save()
        with Saver(self.cluster, "--keep", "20s") as saver:
            saver.wait_for(append(self.cluster, "c"))
            key = max(key for key in list(self.server.objects) if key.startswith(lose))
            self.server.objects.pop(key)
            # On a slow machine, the other snapshot has expired by now.
            until(lambda: re.search(f"{key} is missing|lost all of its snapshots", saver.errors()), "the warning")

    @long_tier
    def test_maintenance_reports_a_lost_manifest(self):
        self.check_loss_is_reported("demo/snapshots/")

    @long_tier
    def test_maintenance_reports_a_lost_log_object(self):
        self.check_loss_is_reported("demo/log/")

    @long_tier
    def test_new_saver_reports_a_gap_in_the_log(self):
        lost = self.upload_log_object()
        self.upload_log_object()
        self.server.delete(lost)
        with Saver(self.cluster) as saver:
            saver.wait_for(3)
            self.assertIn("lacks the log entries", saver.errors())


if __name__ == "__main__":
    main()
