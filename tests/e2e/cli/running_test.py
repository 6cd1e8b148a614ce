"""Runs each code block of the guides and the reference that is marked `run=` on a fresh cluster. Every line must
succeed. Also checks raftctl commands that the guides give in their text."""

import re
import subprocess
import unittest

from tests.harness.cluster import BASE_PORT, ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, raftctl
from tests.harness.tiers import long_tier

PAGES = "".join(path.read_text() for path in sorted(ROOT.glob("docs/*/*.md")))
RUNBOOK = (ROOT / "docs/guides/runbook.md").read_text()
NAMED_BLOCKS = re.findall(r"^```sh run=(\w+)\n(.*?)^```", PAGES, re.M | re.S)
BLOCKS = dict(NAMED_BLOCKS)


class Running(unittest.TestCase):
    def run_block(self, name, then="", **options):
        """Runs a block, followed by the script `then` in the same shell."""
        self.run_script(BLOCKS[name] + then, **options)

    def run_script(self, script, ends_in="demo", prepare=(), flags=()):
        with Cluster(3, flags=list(flags)) as cluster:
            for command in prepare:
                cluster.run(*command.split())
            environment = dict(ENVIRONMENT, PORT=str(BASE_PORT + 20), LSN="2")
            done = subprocess.run(["bash", "-euxc", script], cwd=cluster.dir, env=environment,
                                  text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                  stdin=subprocess.DEVNULL, timeout=2 * TIMEOUT, check=False)
            self.assertEqual(done.returncode, 0, done.stdout)
            raftctl("append", "still works", cwd=cluster.work / ends_in)

    def test_every_block_has_a_test(self):
        tests = [name[len("test_block_"):] for name in dir(self) if name.startswith("test_block_")]
        self.assertCountEqual(tests, [name for name, _ in NAMED_BLOCKS])

    @long_tier
    def test_block_grow(self):
        self.run_block("grow")

    @long_tier
    def test_block_lost_quorum(self):
        self.run_block("lost_quorum", ends_in="demo-recovered")

    @long_tier
    def test_block_port(self):
        self.run_block("port")

    @long_tier
    def test_block_certificates(self):
        self.run_block("certificates")

    @long_tier
    def test_block_client(self):
        self.run_block("client", flags=["--tls"])

    @long_tier
    def test_block_revoke(self):
        self.run_block("revoke", flags=["--tls"], prepare=["tls client ingest --permissions append"],
                       then="raftctl --credentials ingest-tls append hello")

    @long_tier
    def test_block_prometheus(self):
        self.run_block("prometheus", flags=["--tls"], then="""
            url=https://$(sed -n 's/^http = "\\([^"]*\\)".*/\\1/p' cluster.toml | head -n 1)/metrics
            cd prometheus-tls
            curl -fsS --noproxy '*' --retry 9 --retry-all-errors -o metrics "$url" \\
                --cacert clients-ca.pem --cert client.pem --key client.key
            grep -q ^raftd_up metrics""")

    @long_tier
    def test_block_backup(self):
        self.run_block("backup", ends_in="demo-restored", then="""
            test "$(raftctl tail -n all | wc -l)" = 3""")

    @long_tier
    def test_restored_member_resumes_a_producer_and_grows(self):
        self.run_script("""
            raftctl append --producer job one two three
            raftctl snapshot save ../backup.tar --member n2
            raftctl append "this record is not in the backup"
            raftctl stop --kill
            raftctl snapshot restore ../backup.tar ../demo-restored --nodes 1
            cd ../demo-restored
            raftctl start
            test "$(raftctl tail -n all | wc -l)" = 3
            raftctl append --producer job --resume < <(printf '%s\\n' one two three four)
            raftctl member add n2 --local
            raftctl snapshot take
            raftctl status --check""", ends_in="demo-restored")

    @long_tier
    def test_block_undo(self):
        prepare = ["append --topic orders a b", "snapshot save ../last-night.tar", "topic delete orders --yes"]
        block = BLOCKS["undo"].replace("--nodes 1", "--nodes 1 --base-port $PORT")
        self.run_script(block + 'test "$(raftctl tail --topic orders -n all | xargs)" = "a b"', prepare=prepare)

    @long_tier
    def test_block_trim(self):
        self.run_block("trim", prepare=["append a", "append b"])

    @long_tier
    def test_block_diverged(self):
        self.run_block("diverged", prepare=["append a"])

    def test_commands_in_the_text_of_the_guides(self):
        self.run_script("""
            raftctl member set n2 --http 127.0.0.1:$PORT
            raftctl member set n2 --http off
            raftctl member apply --rebase
            raftctl member list --toml > elsewhere.toml
            raftctl transfer-leader n2
            raftctl restart --rolling
            raftctl feature raise
            raftctl snapshot save --into ../backup
            raftctl append one
            raftctl snapshot save --into ../backup --keep 7d
            raftctl snapshot verify ../backup
            raftctl snapshot restore ../backup ../demo-restored --dry-run
            raftctl stop n3 --kill
            raftctl fsck n3
            rm -r n3/data
            raftctl member replace n3
            raftctl status --check""")

    def test_commands_in_the_text_of_the_runbook(self):
        commands = set(re.findall(r"`raftctl ([^`]+)`", RUNBOOK))
        self.assertGreater(len(commands), 10)
        commands.remove("member replace")  # The runbook only names this command; the previous test runs it.
        with Cluster(3, start=False, flags=["--tls"]) as cluster:
            cluster.configure("n2", "debug", faults=True)
            cluster.run("start")
            cluster.run("append", "a")
            cluster.run("cursor", "set", "NAME", 1)
            for command in sorted(commands):
                with self.subTest(command):
                    cluster.run("wait", "healthy")
                    done = cluster.run(*command.replace("MEMBER", "n2").split(), check=False)
                    # `doctor` judges the machine that runs the test.
                    self.assertIn(done.returncode, (0, 1) if command == "doctor" else (0,), done.stdout + done.stderr)
                    if command.startswith("stop"):
                        cluster.run("start")


if __name__ == "__main__":
    main()
