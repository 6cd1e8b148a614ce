"""Runs the examples in README.md and the introductory pages of docs/ verbatim, on raftctl's default ports.

The output of each README command is compared with the quoted output. Values that vary between runs, such as process
IDs, terms, hashes and the choice of leader, are masked first.
"""

import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import unittest

from tests.harness.cluster import BUILD, ENVIRONMENT, ROOT, TIMEOUT, main, raftctl, stop_processes_in, until
from tests.harness.kafka import requires_kcat
from tests.harness.tiers import fast_tier

DEFAULT_PORTS = [*range(7101, 7105), *range(7201, 7205), *range(7301, 7305), *range(7351, 7354)]
MASKS = [
    (r"^n\d(?= +(leader|follower|-) )|(?<=leader )n\d(?= \(term )|(?<=from )n\d$", "nX"),
    (r"(leader|follower) +up +\d+", r"\1 up TERM"),
    (r"(follower up TERM) +\d+", r"\1 COMMIT"),  # A follower learns of a commit from the leader's next message.
    (r"127\.0\.0\.1:720\d", "ADDRESS"),
    (r'\b(pid |term |index |term":|timestamp_ms":|topic_id":)\d+', r"\1N"),
    (r"^(id|last write) +\d\S*$", r"\1 N"),
    (r"\b[\d.]+ [KM]?i?B\b", "SIZE"),
    (r"\b[0-9a-f]{32,}\b", "HASH"),
    (r"/.*(?=/demo/)", "DIRECTORY"),
    (r" +", " "),
]
# On a busy machine, these commands can observe an election or a slow member. They are safe to repeat.
REPEATABLE = ("raftctl status", "raftctl snapshot take")
SUMMARY = "demo is "


def code_blocks(document, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / document).read_text(encoding="utf-8"), re.M | re.S)


def read_transcript(document):
    """Returns a (command, quoted output lines) pair for each command in the document's console blocks."""
    return parse_transcript("".join(code_blocks(document, "console")))


def parse_transcript(text):
    steps = []
    # A long command, line of JSON or error continues on an indented line.
    for line in text.replace("\\\n", "").replace(',\n "', ',"').replace("\n (", " (").splitlines():
        if line.startswith("$ "):
            steps.append((line[2:], []))
        else:
            steps[-1][1].append(line)
    return steps


def mask(lines):
    """Masks the values that vary between runs, and sorts the rows of a status table by role."""
    for pattern, replacement in MASKS:
        lines = [re.sub(pattern, replacement, line) for line in lines]
    rows = iter(sorted(line for line in lines if line.startswith("nX ")))
    return [next(rows) if line.startswith("nX ") else line for line in lines]


def is_port_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Examples(unittest.TestCase):
    def setUp(self):
        # The examples must not append to a cluster that the user has left running after the tour.
        if busy := list(filter(is_port_open, DEFAULT_PORTS)):
            self.skipTest(f"NOT TESTED: the examples in README.md (another program listens on port {busy[0]})")
        self.work = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftd-e2e-")))
        self.addCleanup(stop_processes_in, self.work)
        # The work directory stands in for a clone in which scripts/demo has run.
        (self.work / "build-dev").symlink_to(BUILD.resolve())
        (self.work / "client").symlink_to(ROOT / "client")
        self.variables = {**ENVIRONMENT, "PATH": os.environ["PATH"], "PWD": str(self.work), "TMPDIR": str(self.work),
                          "PYTHONDONTWRITEBYTECODE": "1", "no_proxy": "127.0.0.1"}

    def shell(self, command, stdin=""):
        """Runs `command` in bash and returns its exit code and output lines. Variables and the working directory carry
        over to the next call, as in an interactive shell."""
        saved = self.work / "variables"
        done = subprocess.run(["bash", "-a", "-c", f"trap 'env -0 >\"$0\"' EXIT\n{command}", saved], input=stdin,
                              cwd=self.variables["PWD"], env=self.variables, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=TIMEOUT, check=False)
        self.variables = dict(entry.split("=", 1) for entry in os.fsdecode(saved.read_bytes()).split("\0") if entry)
        print(f"$ {command}\n{done.stdout}", end="", flush=True)
        return done.returncode, done.stdout.splitlines()

    def status(self, *flags):
        directory = self.variables.get("RAFTCTL_CLUSTER", self.variables["PWD"])
        return raftctl("status", *flags, cwd=directory, check=False).stdout

    def finds_leader(self, command):
        """Runs `command` and returns True if it has set $leader to the name of the current leader."""
        self.shell(command)
        members = json.loads(self.status("-o", "json") or "{}").get("members", [])
        return [member["name"] for member in members if member["role"] == "leader"] == [self.variables.get("leader")]

    def check_step(self, command, quoted):
        if command.startswith("leader="):
            until(lambda: self.finds_leader(command), "$leader names the leader")
            return
        if command.startswith("raftctl member"):
            until(lambda: "is healthy" in self.status(), "a healthy cluster before a membership change")
        deadline = time.monotonic() + TIMEOUT
        while True:
            code, lines = self.shell(command)
            # `raftctl start` prints this notice only if the members are slow to respond.
            output = mask([line for line in lines if not line.startswith("waiting for a leader")])
            if (code, output) == (0, mask(quoted)) or not command.startswith(REPEATABLE) or time.monotonic() > deadline:
                break
            time.sleep(0.2)
        self.assertEqual(code, 0, command)
        self.assertEqual(len(output), len(quoted), command)
        for line, expected in zip(output, mask(quoted)):
            if line != expected and line.startswith(SUMMARY):  # The summary describes one moment, so poll for it.
                until(lambda expected=expected: expected in mask(self.status().splitlines()), expected)
            else:
                self.assertEqual(line, expected, command)

    def start_cluster(self, *documents):
        """Runs the command with which all of the documents start their cluster."""
        self.variables["PATH"] = ENVIRONMENT["PATH"]
        [start] = {re.search(r"Start a cluster with `(.*?)`", (ROOT / document).read_text(encoding="utf-8"))[1]
                   for document in documents}
        self.assertEqual(self.shell(start)[0], 0)

    def check_blocks(self, document):
        """Runs the console blocks in order. A block that is marked `file=NAME` is appended to that file."""
        page = (ROOT / document).read_text(encoding="utf-8")
        for name, text in re.findall(r"^```(?:console|\w+ file=(\S+))\n(.*?)^```", page, re.M | re.S):
            if name:
                with pathlib.Path(self.variables["PWD"], name).open("a", encoding="utf-8") as file:
                    file.write(text)
            else:
                for command, quoted in parse_transcript(text):
                    self.check_step(command, quoted)

    def check_guide(self, document):
        self.start_cluster(document)
        self.check_blocks(document)

    @fast_tier
    def test_readme(self):
        *tour, cleanup = read_transcript("README.md")
        for command, quoted in tour:
            self.check_step(command, quoted)
        [program] = code_blocks("README.md", "python")
        self.assertEqual(self.shell(f"'{sys.executable}' -", stdin=program),
                         (0, ["5", "1 hello", "2 replicated", "3 world", "4 from curl", "5 from Python"]))
        self.check_step(*cleanup)
        self.assertEqual(os.listdir(self.variables["PWD"]), [])
        self.assertEqual(list(filter(is_port_open, DEFAULT_PORTS)), [])

    def test_tutorial(self):
        self.variables["HOME"] = str(self.work)
        self.check_blocks("docs/guides/tutorial.md")
        self.assertFalse(os.path.exists(self.variables["work"]))
        self.assertEqual(list(filter(is_port_open, DEFAULT_PORTS)), [])

    def test_recipes(self):
        recipes = [page for page in sorted(ROOT.glob("docs/recipes/*.md")) if code_blocks(page, "console")]
        self.start_cluster(*recipes)
        self.variables["PYTHONPATH"] = str(ROOT / "client/python")
        shutil.copytree(ROOT / "examples", self.variables["PWD"], dirs_exist_ok=True)
        for recipe in recipes:
            self.check_blocks(recipe)

    @fast_tier
    def test_recipes_quote_their_programs(self):
        """Each excerpt must be in the program that the page has linked to last."""
        for recipe in ROOT.glob("docs/recipes/*.md"):
            _, *parts = re.split(r"\]\(\.\./\.\./(examples/\S+)\)", recipe.read_text(encoding="utf-8"))
            excerpts = [(program, excerpt) for program, text in zip(parts[::2], parts[1::2])
                        for excerpt in re.findall(r"^```(?:python|sh)\n(.*?)^```", text, re.M | re.S)]
            self.assertEqual(len(excerpts), len(code_blocks(recipe, "(?:python|sh)")), recipe)
            for program, excerpt in excerpts:
                self.assertIn(excerpt, (ROOT / program).read_text(encoding="utf-8"), recipe)

    def test_topics(self):
        self.check_guide("docs/guides/topics.md")

    def test_retention(self):
        self.check_guide("docs/guides/retention.md")
        self.check_step("raftctl trim --topic audit/login --before 2 --yes -q", [])
        self.check_step("raftctl append --topic audit/login bob -q", ["2"])
        self.check_step("raftctl tail --topic audit/login --from first",
                        ["warning: the records before position 2 were trimmed", "bob"])

    @requires_kcat
    def test_sharing(self):
        self.check_guide("docs/guides/sharing.md")
        # The guide says that its token is also a Kafka client's password.
        kcat = ("kcat -b 127.0.0.1:7351 -X security.protocol=sasl_ssl -X ssl.ca.location=tls/clients-ca.pem "
                "-X sasl.mechanism=PLAIN -X sasl.username=shop -X sasl.password=$token")
        self.check_step(f"echo paid | {kcat} -P -t shop.orders", [])
        self.check_step(f"{kcat} -G shop-billing -X auto.offset.reset=earliest -e -q shop.orders", ["placed", "paid"])
        self.check_step(f"{kcat} -L | grep 'topic \"'", ['  topic "shop.orders" with 1 partitions:'])
        self.check_step(f"{kcat} -L -t audit.logins | grep 'topic \"'",
                        ['  topic "audit.logins" with 0 partitions: Broker: Topic authorization failed'])

    @requires_kcat
    def test_kafka(self):
        self.variables["PATH"] = ENVIRONMENT["PATH"]
        for command, quoted in read_transcript("docs/guides/kafka.md"):
            self.check_step(command, quoted)
        *_, listener = code_blocks("docs/guides/kafka.md", "sh")
        self.assertEqual(self.shell("set -e\n" + listener)[0], 0)

    @requires_kcat
    def test_kafka_with_tls(self):
        self.variables["PATH"] = ENVIRONMENT["PATH"]
        self.assertEqual(self.shell("raftctl init demo --kafka --tls -q && cd demo && raftctl start")[0], 0)
        for script in code_blocks("docs/guides/kafka.md", "sh")[:-1]:  # test_kafka runs the last.
            self.assertEqual(self.shell("set -e\n" + script)[0], 0, script)
        for guide in ("docs/guides/kafka.md", "docs/guides/gateway.md"):
            [settings] = code_blocks(guide, "toml")
            (self.work / "demo/n1/gateway.toml").write_text(settings, encoding="utf-8")
            self.assertEqual(self.shell("raftctl config check n1/gateway.toml")[0], 0)

    def test_faq(self):
        self.check_guide("docs/guides/faq.md")

    def test_concepts(self):
        self.variables["PATH"] = ENVIRONMENT["PATH"]
        [script] = code_blocks("docs/guides/concepts.md", "sh")
        code, lines = self.shell("set -e\n" + script)
        self.assertEqual(code, 0)
        # Each LSN and each record appears once, although the script appends twice and reads twice.
        self.assertEqual([line for line in lines if " " not in line], ["1", "2", "3", "created", "paid", "shipped"])


if __name__ == "__main__":
    main()
