"""Tests root running raftctl in a directory of another user, who may plant symbolic links. The service user must not be
able to make root write elsewhere, and root must not lock the service user out of the cluster."""

import os
import pathlib
import pwd
import re
import shutil
import socket
import stat
import subprocess
import tempfile
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, TIMEOUT, main, raftctl, stop_processes_in, until
from tests.harness.tiers import long_tier

OWNER = "nobody"


def as_owner(*arguments, cwd, group=None):
    """Runs raftctl as the owner of the directory."""
    entry = pwd.getpwnam(OWNER)
    return subprocess.run(["raftctl", *map(str, arguments)], cwd=cwd, env=ENVIRONMENT, user=entry.pw_uid,
                          group=group or entry.pw_gid, extra_groups=[], text=True, capture_output=True,
                          timeout=TIMEOUT, check=False)


def access_of(path):
    found = path.lstat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


def contents_of(directory):
    return {str(path.relative_to(directory)): (access_of(path), path.read_bytes() if path.is_file() else b"")
            for path in directory.rglob("*")}


class OtherUsersDirectory(unittest.TestCase):
    def setUp(self):
        if os.geteuid() != 0:
            self.skipTest("NOT TESTED: root in another user's directory (requires root)")
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        self.addCleanup(shutil.rmtree, self.work, ignore_errors=True)
        self.addCleanup(self.kill)
        self.work.chmod(0o755)
        self.dir = self.work / "demo"
        self.own = self.dir / "n1"
        self.victim = self.work / "victim"  # writable only by root; world-readable so that a chmod is detected
        self.victim.mkdir()
        self.victim.chmod(0o755)
        self.user = pwd.getpwnam(OWNER).pw_uid

    def init(self, *flags):
        raftctl("init", "demo", "--nodes", 1, "--base-port", BASE_PORT, *flags, cwd=self.work)
        self.give(self.dir)

    def test_a_search_refuses_another_users_file_in_a_shared_directory(self):
        self.init()
        mine = self.dir / "mine"
        mine.mkdir()
        raftctl("config", "check", cwd=mine)

        self.dir.chmod(0o1777)
        self.assertIn("belongs to another user", raftctl("config", "check", cwd=mine, check=9).stderr)
        raftctl("append", "secret", cwd=mine, check=9)
        raftctl("config", "check", "--cluster", self.dir, cwd=mine)

    def give(self, directory):
        for path in (directory, *directory.rglob("*")):
            os.chown(path, self.user, pwd.getpwnam(OWNER).pw_gid, follow_symlinks=False)

    def run_(self, *arguments, **options):
        return raftctl(*arguments, cwd=self.dir, **options)

    def kill(self):
        stop_processes_in(self.work)

    def plant_symlink(self, name, *files):
        """Replaces `name` with a symbolic link to root's directory, creates `files` there, and returns its contents."""
        for file in files:
            (self.victim / file).parent.mkdir(parents=True, exist_ok=True)
            (self.victim / file).write_text("root's")
            (self.victim / file).chmod(0o600)
        path = self.own / name
        if path.is_dir():
            path.rename(self.work / "aside")
        path.unlink(missing_ok=True)
        path.symlink_to(self.victim)
        return contents_of(self.victim)

    def test_a_marker_does_not_reveal_a_file_of_root(self):
        self.init()
        self.plant_symlink("link", "secret")
        (self.own / "superseded").symlink_to("link/secret")
        file = self.dir / "cluster.toml"
        file.write_text(file.read_text().replace("id = 1\n", ""))
        self.assertNotIn("root's", self.run_("logs", "n1", check=False).stderr)

    def test_renew_does_not_follow_symlink(self):
        self.init("--tls")
        before = self.plant_symlink("tls", "member.pem", "member.key")
        self.run_("tls", "renew", "n1", check=9)
        self.assertEqual(contents_of(self.victim), before)

    def test_renew_fails_if_it_must_skip_the_members(self):
        self.init("--tls")
        settings = self.own / "raftd.toml"
        settings.write_text(settings.read_text().replace('data_dir = "data"', f'data_dir = "{self.victim}"'))
        self.assertIn("belongs to another user", self.run_("tls", "renew", check=9).stderr)

    def test_works_when_owner_cannot_access_parent_directory(self):
        # A container's volume looks like this from the host.
        self.init("--tls")
        self.work.chmod(0o700)
        self.run_("tls", "renew", "n1")
        self.run_("fsck")
        self.assertEqual({path for path in self.own.rglob("*") if path.lstat().st_uid != self.user}, set())
        self.assertIn("nobody cannot access", self.run_("start", check=False).stderr)
        before = self.plant_symlink("tls", "member.pem", "member.key")
        self.run_("tls", "renew", "n1", check=9)
        self.assertEqual(contents_of(self.victim), before)

    def test_an_argument_does_not_lead_to_the_files_of_another_user(self):
        self.init()
        link, secret = self.dir / "latest", self.victim / "secret"
        secret.write_text("root's")
        link.symlink_to(secret)
        (self.work / "own").symlink_to(link)
        for owner in (0, self.user - 1):
            os.chown(self.victim, owner, 0)
            for path in (link, self.work / "own"):
                for command in ("snapshot verify", "debug wal"):
                    self.assertIn("another user created", self.run_(*command.split(), path, check=9).stderr)

    def test_destroy_does_not_follow_symlink(self):
        self.init()
        before = self.plant_symlink("data", "wal/one", "snapshot/two", "identity.toml")
        self.run_("destroy", "--yes", check=False)
        self.assertEqual(contents_of(self.victim), before)

    def test_settings_cannot_redirect_root_to_another_cluster(self):
        self.init()
        raftctl("init", "other", "--nodes", 1, "--base-port", BASE_PORT + 10, cwd=self.work)
        other = self.work / "other"
        other.chmod(0o755)
        before = contents_of(other)
        settings, cluster = self.own / "raftd.toml", self.dir / "cluster.toml"
        for file, old, new in ((settings, 'data_dir = "data"', f'data_dir = "{other}/n1/data"'),
                               (cluster, 'data = "n1"', 'data = "../other/n1"')):
            text = file.read_text()
            self.assertIn(old, text)
            file.write_text(text.replace(old, new))
            self.assertIn("belongs to another user", self.run_("destroy", "--yes", check=9).stderr)
            self.assertEqual(contents_of(other), before)
            file.write_text(text)
        raftctl("start", cwd=other)
        (self.own / "data").rename(self.work / "aside")
        (self.own / "data").symlink_to(other / "n1" / "data")
        self.run_("stop", "--kill", check=9)
        raftctl("status", "--check", cwd=other)
        raftctl("stop", "--kill", cwd=other)

    def test_another_user_cannot_pose_as_an_unlisted_member(self):
        raftctl("init", "demo", "--nodes", 1, "--base-port", BASE_PORT, cwd=self.work)
        fake = self.work / "fake"
        shutil.copytree(self.own, fake)
        settings = fake / "raftd.toml"
        settings.write_text(settings.read_text().replace("../cluster.toml", str(self.dir / "cluster.toml")))
        (fake / "raftd").symlink_to(shutil.which("echo"))  # waits for room in the pipe
        self.give(fake)
        with subprocess.Popen([fake / "raftd", "--config", settings, *["x" * 100000] * 11], user=self.user,
                              stdout=subprocess.PIPE) as process:
            (fake / "raftd.pid").write_text(str(process.pid))
            self.run_("destroy", "--yes")

    def test_stop_accounts_for_an_outside_member_of_another_user(self):
        raftctl("init", "demo", "--nodes", 2, "--base-port", BASE_PORT, "--no-http", cwd=self.work)
        first = self.dir / "n1/raftd.toml"
        first.write_text(first.read_text().replace("[listen]\n", f"[listen]\nusers = [{self.user}]\n"))
        file = self.dir / "cluster.toml"
        outside = (self.dir / "n2").rename(self.work / "outside")
        settings = outside / "raftd.toml"
        settings.write_text(settings.read_text().replace("../cluster.toml", str(file)))
        self.give(outside)
        self.dir.chmod(0o755)
        file.chmod(0o644)
        old = file.read_text()
        current = old.replace('data = "n2"', f'data = "{outside}"')
        file.write_text(current)
        self.run_("start")
        file.write_text(old)
        self.assertIn("n2 is still running", self.run_("stop", check=7).stderr)
        file.write_text(current + "bogus = 1\n")
        self.assertIn('["n2"]', self.run_("stop", "-o", "json").stdout)

    def assert_outcome(self, command, code, text, start=False, group=None):
        """Runs `command` as the owner, after starting n1 if `start` is true. It waits only briefly for the members'
        responses, so a slow machine may need several attempts."""
        def has_outcome():
            if start:
                self.run_("start", "n1")
            done = as_owner(*command, cwd=self.dir, group=group)
            print(command, done.returncode, done.stderr)
            return done.returncode == code and re.search(text, done.stderr)

        until(has_outcome, f"{command} exits with {code} and prints {text}")

    def start_with_outside_member(self, user):
        """Starts n1 as the owner, and n2 outside the cluster's directory as `user`. Returns the process of n2."""
        raftctl("init", "demo", "--nodes", 2, "--base-port", BASE_PORT, "--no-http", cwd=self.work)
        for file in self.dir.glob("n?/raftd.toml"):
            file.write_text(file.read_text().replace("[listen]\n", f"[listen]\nusers = [{user}, {self.user}]\n"))
        outside = (self.dir / "n2").rename(self.work / "outside")
        settings = outside / "raftd.toml"
        settings.write_text(settings.read_text().replace("../cluster.toml", str(self.dir / "cluster.toml")))
        for path in (self.dir, *self.dir.iterdir(), outside, *outside.rglob("*")):
            os.chown(path, user, -1)
        daemon = self.enterContext(subprocess.Popen(["raftd", "--config", settings], env=ENVIRONMENT, user=user,
                                                    stderr=subprocess.DEVNULL))
        self.addCleanup(daemon.kill)
        until((outside / "data/admin.sock").exists, "n2 has read its files")
        self.give(self.dir)
        self.dir.chmod(0o700)
        self.run_("start", "n1")
        self.run_("append", "x")
        return daemon

    def test_a_user_stops_members_that_run_in_another_group(self):
        self.init()
        self.assert_outcome(["stop"], 0, r"\A\Z", start=True, group=1)  # may signal them, but not inspect them
        self.run_("status", check=3)

    @long_tier
    def test_a_user_is_not_told_of_a_private_cluster_if_all_members_are_accounted_for(self):
        (self.work / "private").mkdir(0o700)
        raftctl("init", "private/other", "--nodes", 1, "--base-port", BASE_PORT + 10, "--no-http", cwd=self.work)
        raftctl("start", cwd=self.work / "private/other")
        self.init("--no-http")
        for command in ["stop"], ["stop", "n1"]:
            self.assert_outcome(command, 0, r"\A\Z", start=True)

    @long_tier
    def test_a_user_is_warned_of_an_outside_member_that_an_unrelated_user_runs(self):
        daemon = self.start_with_outside_member(user=1)
        for command in ["stop"], ["stop", "-q"]:
            self.assert_outcome(command, 0, "warning: n2 is still running")
        file = self.dir / "cluster.toml"
        file.write_text(file.read_text().rpartition("[[member]]")[0])
        self.assert_outcome(["stop", "-q"], 0, rf"(?s)warning: cannot tell .*\b{daemon.pid}\b")

    def test_a_user_is_told_of_a_listed_member_that_proc_hides(self):
        hide = 'mount -t proc -o hidepid=2 proc /proc && exec "$@"'
        namespace = ["unshare", "--mount", "sh", "-c", hide, "sh"]
        if subprocess.run([*namespace, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("NOT TESTED: a member that /proc hides (cannot mount /proc)")
        self.init("--no-http")
        for path in (self.dir, *self.dir.rglob("*")):
            path.chmod(0o777)
        daemon = self.enterContext(subprocess.Popen(["raftd", "--config", self.own / "raftd.toml"], env=ENVIRONMENT,
                                                    user=1, stderr=subprocess.DEVNULL))
        self.addCleanup(daemon.kill)
        until((self.own / "data/admin.sock").exists, "n1 has locked its data")
        become_owner = ["setpriv", f"--reuid={self.user}", "--regid=1", "--clear-groups"]
        done = subprocess.run([*namespace, *become_owner, "raftctl", "stop"], cwd=self.dir, env=ENVIRONMENT, text=True,
                              capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, 9, done.stderr)

    @long_tier
    def test_a_user_is_told_of_a_member_whose_port_an_unrelated_user_has_for_ipv6(self):
        if not socket.has_dualstack_ipv6():
            self.skipTest("NOT TESTED: two listeners on one port (requires IPv6)")
        os.seteuid(1)
        listener = self.enterContext(socket.socket(socket.AF_INET6))  # older than the member's socket
        os.seteuid(0)
        self.start_with_outside_member(user=0)
        port = re.findall(r'client = ".*:(\d+)"', (self.dir / "cluster.toml").read_text())[-1]
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind(("::", int(port)))
        listener.listen()
        self.assert_outcome(["stop"], 7, "n2 is still running")

    def test_a_user_is_told_of_an_outside_member_that_root_runs(self):
        self.start_with_outside_member(user=0)
        file = self.dir / "cluster.toml"
        old = file.read_text()
        without_n2 = old[:old.rindex("[[member]]")]
        file.write_text(without_n2)  # only n1 knows the address of n2
        self.assert_outcome(["stop"], 7, "n2 is still running", start=True)
        self.assertFalse((self.own / "raftd.pid").exists())
        file.write_text(old)
        for command in ["stop"], ["destroy"]:
            self.assert_outcome(command, 7, "n2 is still running")
        self.assert_outcome(["stop", "n1"], 0, r"\Afound no running members")

        # A member without `data` belongs to another machine, which may be a directory on this one.
        file.write_text(old.replace('data = "n2"', ""))
        self.assert_outcome(["stop"], 0, "warning: n2 is still running")

        # Another cluster at the same addresses must not obstruct the user.
        raftctl("init", "other", "--nodes", 1, "--base-port", BASE_PORT + 10, "--no-http", cwd=self.work)
        other = self.work / "other"
        text = (other / "cluster.toml").read_text()
        (other / "cluster.toml").write_text(text + old[len(without_n2):].replace('data = "n2"', ""))
        self.give(other)
        done = as_owner("stop", cwd=other)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_start_does_not_follow_symlinks(self):
        self.init()
        secret = self.victim / "secret"
        secret.write_text("root's")
        for name, target in (("raftd.pid", secret), ("raftd.log", self.victim / "new")):
            (self.own / name).unlink(missing_ok=True)
            (self.own / name).symlink_to(target)
            before = contents_of(self.victim)
            self.run_("start", "--wait", "none", check=False)
            self.assertEqual(contents_of(self.victim), before, name)
            self.run_("stop", "--kill", check=False)
            (self.own / name).unlink(missing_ok=True)

    def test_fifo_does_not_block_commands(self):
        self.init()
        for name in ("raftd.pid", "raftd.log"):
            (self.own / name).unlink(missing_ok=True)
            os.mkfifo(self.own / name)
            for command in ("why", "stop", "start --wait none", "logs"):
                self.run_(*command.split(), check=False)
            self.kill()
            (self.own / name).unlink(missing_ok=True)

    def test_root_commands_preserve_ownership(self):
        self.init()
        file = self.dir / "cluster.toml"
        file.rename(self.dir / "real.toml")
        file.symlink_to("real.toml")
        self.give(file)
        (self.dir / "real.toml").chmod(0o640)
        before = access_of(self.dir / "real.toml")
        self.run_("start")
        daemon = int((self.own / "raftd.pid").read_text())
        self.assertEqual(os.stat(f"/proc/{daemon}").st_uid, self.user)
        self.run_("member", "set", "n1", "--priority", 3)
        self.assertIn("priority = 3", file.read_text())
        self.assertTrue(file.is_symlink())
        self.assertEqual(access_of(self.dir / "real.toml"), before)
        self.run_("member", "add", "n2", "--local")
        self.run_("stop")
        self.run_("fsck", "--repair")
        self.assertEqual({path for path in self.dir.rglob("*") if path.lstat().st_uid != self.user}, set())
        for command in (["start"], ["append", "x"], ["destroy", "--yes"]):
            done = as_owner(*command, cwd=self.dir)
            self.assertEqual(done.returncode, 7 if command == ["destroy", "--yes"] else 0, done.stderr)

    def test_user_without_access_gets_permission_error(self):
        raftctl("init", "demo", "--nodes", 1, "--base-port", BASE_PORT, cwd=self.work)
        for path, mode in ((self.dir, 0o755), (self.own, 0o755), (self.dir / "cluster.toml", 0o644)):
            path.chmod(mode)
        self.run_("start")
        for command in (["stop"], ["start"], ["restart"], ["destroy", "--yes"]):
            done = as_owner(*command, cwd=self.dir)
            self.assertEqual(done.returncode, 9, done.stderr)
            self.assertIn("Permission denied\nhint: run the command as", done.stderr)
        self.run_("status", "--check")

    def test_ca_stays_owned_by_root(self):
        self.init()
        self.run_("tls", "init")
        ca_dir = self.dir / "tls" / "authority"
        roots = {path for path in self.dir.rglob("*") if path.lstat().st_uid == 0}
        self.assertEqual(roots, {ca_dir, *ca_dir.iterdir()})
        self.assertEqual(len(roots), 6)
        self.run_("tls", "renew")
        self.assertIn("is not readable", as_owner("tls", "renew", cwd=self.dir).stderr)
        # A link to another cluster's certificate authority must not be used for signing.
        raftctl("init", "other", "--nodes", 1, "--base-port", BASE_PORT, "--tls", cwd=self.work)
        ca_dir.rename(self.dir / "aside")
        ca_dir.symlink_to(self.work / "other" / "tls" / "authority")
        self.run_("tls", "renew", check=9)


if __name__ == "__main__":
    main()
