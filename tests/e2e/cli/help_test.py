"""Tests help texts, usage errors and hints. A hint that contains a command is run as printed."""

import functools
import re
import subprocess
import unittest

from tests.harness.cluster import ENVIRONMENT, ROOT, TIMEOUT, Cluster, main, raftctl
from tests.harness.helpers import commands, last_hint, run_hint, shell
from tests.harness.tiers import fast_tier, long_tier


def hint_of(done):
    """Returns the text of the first hint."""
    return next(line[len("hint: "):] for line in done.stderr.splitlines() if line.startswith("hint: "))


class Usage(unittest.TestCase):
    def test_usage_error_points_to_subcommand_help(self):
        for line in (["wait", "lsn"], ["member", "add"], ["snapshot", "save"], ["cursor", "set", "a", "0"],
                     ["member", "set", "n1", "--priority", "999"]):
            hint = last_hint(raftctl(*line, check=2))
            self.assertEqual(hint, f"raftctl {line[0]} {line[1]} --help")
            self.assertIn(f"Usage: raftctl {line[0]} {line[1]} ", run_hint(hint, "/").stdout)

    def test_help_begins_with_two_examples_and_omits_parser_types(self):
        for command in commands():
            text = raftctl(*command, "--help").stdout
            for line in text.splitlines()[:2]:
                self.assertIn("raftctl ", line, command)
            for noise in ("UINT", "TEXT", "REQUIRED", "Excludes", "POSITIVE"):
                self.assertNotIn(noise, text, command)

    def test_invalid_values_give_short_errors(self):
        for line, message in ((["trim", "--before", "x"], '"x" is not a valid location; use a number'),
                              (["init", "x", "--max-members", "99"], "`99` is not a number between 1 and 16"),
                              (["init", "x", "--nodes", "x"], "--nodes: `x` is not a number"),
                              (["init", "x", "--nodes", "4294967297"], "is not a number between 0 and 4294967295"),
                              (["tail", "--count", "-1"], "`-1` is not a number"),
                              (["status", "--timeout", "0s"], "--timeout"),
                              (["status", "--endpoint"], "--endpoint requires a value: HOST:PORT")):
            output = raftctl(*line, check=2).stderr
            self.assertIn(message, output)
            self.assertLess(len(output), 200, output)

    def test_version_flags_match_version_command(self):
        for flag in ("--version", "-V"):
            self.assertEqual(raftctl(flag).stdout, raftctl("version").stdout)
        self.assertIn('"version":', raftctl("--version", "-o", "json").stdout)

    def test_double_dash_ends_flag_parsing(self):
        self.assertIn("unknown help topic `-o`", raftctl("help", "--", "-o", "json", check=2).stderr)

    def test_only_similar_flags_are_suggested(self):
        self.assertNotIn("did you mean", raftctl("append", "--nope", check=2).stderr)
        self.assertIn("did you mean --file?", raftctl("append", "--fil", "x", check=2).stderr)


class Programs(unittest.TestCase):
    @fast_tier
    def test_every_program_supports_version_and_help(self):
        for program in ("raftctl", "raftd", "raftgate", "raftsim"):
            for flag in ("--version", "-V", "--help"):
                done = subprocess.run([program, flag], env=ENVIRONMENT, text=True, capture_output=True, check=True)
                self.assertIn(program, done.stdout)
        version = raftctl("version").stdout
        for line in (["tail", "--version"], ["-q", "-V"], ["append", "x", "-V"]):
            self.assertEqual(raftctl(*line).stdout, version)

    def test_raftd_and_raftsim_report_invalid_arguments(self):
        for line, code, words in (
                ("raftd", 2, "--config FILE is required"),
                ("raftd --conf=x", 2, "unknown argument --conf\n"),
                ("raftd --config", 2, "--config needs a value"),
                ("raftd --config=x --log-format=xml", 2, "invalid --log-format xml: expected text or json"),
                ("raftd --log-file= --config", 2, "--config needs a value"),
                ("raftsim --scenario x --seed=1", 64, "--scenario cannot be combined with --seed"),
                ("raftsim --nodes 10", 64, "--nodes: invalid value `10`"),
                ("raftsim --scenario /dev/null", 64, "is empty"),
                ("raftsim --scenario x --seed 3", 64, "--scenario cannot be combined with --seed"),
                ("raftsim --shrink --trace", 64, "--scenario FILE"),
                ("raftsim --shrink --profile quiet --time 5", 0, "nothing to shrink")):
            done = subprocess.run(line.split(), env=ENVIRONMENT, text=True, capture_output=True, check=False)
            self.assertEqual((done.returncode, done.stdout), (code, ""), line)
            self.assertIn(words, done.stderr)

    def test_help_all_lists_subcommands(self):
        text = raftctl("help", "all").stdout
        for group in ("member", "fault", "debug", "snapshot", "cursor", "checkpoint", "tls", "config"):
            parts = raftctl(group, "--help").stdout.partition("Subcommands:\n")[2].split("\n\n")[0]
            for part in (line.split()[0] for line in parts.splitlines() if line[2] != " "):
                self.assertRegex(text, rf"(?m)^    {part} ", group)

    def test_help_fits_in_80_columns(self):
        text, command = raftctl("help", "all").stdout, None
        shown = text + raftctl().stdout + raftctl("help", "exit-codes").stdout
        for line in text.split("global flags, accepted")[0].splitlines():
            if line.startswith("  ") and not line.startswith(" " * 5):
                command = ([command[0]] if line.startswith("    ") else []) + [line.split()[0]]
                shown += raftctl(*command, "--help").stdout
        self.assertEqual([line for line in shown.splitlines() if len(line) > 80 and "  raftctl " not in line], [])


class Aliases(unittest.TestCase):
    """For commands and flags borrowed from other tools, the hint gives a valid raftctl command line."""

    LINES = {
        "backup": "snapshot save --help", "backup b.tar": "snapshot save b.tar", "dump": "snapshot save --help",
        "restore b.tar new": "snapshot restore b.tar new", "put x": "append x", "publish x": "append x",
        "produce x": "append x", "write x": "append x", "send x": "append x", "push x": "append x",
        "consume": "tail", "subscribe": "tail", "read": "tail", "cat": "tail", "watch": "tail",
        "ls": "status", "ps": "status", "list": "status", "info": "status", "nodes": "status", "health": "status",
        "members": "member list", "join n9 --peer 127.0.0.1:1": "member add n9 --peer 127.0.0.1:1",
        "rm n9": "member remove n9",
        "leave n9": "member remove n9", "remove n9": "member remove n9",
        "apply cluster.toml": "member apply cluster.toml",
        "delete": "trim --help", "truncate --before 1": "trim --before 1", "prune": "trim --help",
        "compact": "snapshot take", "up": "start", "launch": "start", "down n9": "stop n9",
        "kill n9": "stop n9", "shutdown n9": "stop n9", "leader": "status", "elect": "transfer-leader",
        "settings": "config show", "log": "logs", "stats": "top", "monitor": "top",
        "help backup": "help snapshot save", "help member rm": "help member remove",
        "member join n9 --peer 127.0.0.1:1": "member add n9 --peer 127.0.0.1:1", "member ls": "member list",
        "cursor rm x": "cursor delete x", "topics": "topic list", "topic add x": "topic create x",
        "snapshot create": "snapshot take", "retention get": "retention show", "statsu": "status",
        "tail -3": "tail -n 3", "tail --since -2h": "tail --from -2h",
        "tail --since=@2026-01-01": "tail --from @2026-01-01",
        "tail --until 5": "tail --to 5", "tail --json": "tail -o json", "status --json": "status -o json",
        "tail --tail 5": "tail -n 5", "tail --limit=5": "tail -n 5",
        "status --follow --timeout 1s": "status --watch --timeout 1s",
        "status --host 127.0.0.1:1": "status --endpoint 127.0.0.1:1",
        "status --port 1": "status --endpoint 127.0.0.1:1",
        "append -f x": "append --file x", "init new --replicas 1": "init new --nodes 1",
        "trim --before 1 --force": "trim --before 1 --yes",
        "tail --group x": "tail --cursor x", "status --no-color": "status --color never",
        "append --fil x": "append --file x",
    }

    def test_terms_of_other_tools_suggest_valid_commands(self):
        with Cluster(1) as cluster:
            cluster.run("append", *range(10))
            for line, intended in self.LINES.items():
                with self.subTest(line):
                    done = cluster.run(*line.split(), check=2)
                    self.assertIn("did you mean ", done.stderr)
                    hint = done.stderr.split("hint: ")[1].strip()
                    self.assertEqual(hint.partition(" --base-port")[0], f"raftctl {intended}")
                    if "--watch" in hint:
                        hint = f"{hint} | head -1"
                    again = subprocess.run(["bash", "-c", hint], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                           stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
                    self.assertNotIn("unknown", again.stderr)
                    self.assertNotIn("--help", again.stderr)

    @long_tier
    def test_a_suggestion_does_the_job_that_was_asked(self):
        for line, hint in (("upgrade", "restart --rolling"), ("search foo", "| grep"), ("grep foo", "| grep"),
                           ("deploy", "help all"), ("snapshot restore latest new", "raftctl snapshot save")):
            with self.subTest(line):
                self.assertIn(hint, raftctl(*line.split(), check=False).stderr.split("hint: ")[1])

    def test_suggestion_keeps_cluster_flag(self):
        for line in (["--cluster", "demo", "ls"], ["ls", "--cluster=demo"], ["--cluster", "demo", "status", "--json"]):
            self.assertIn("demo", raftctl(*line, check=2).stderr.split("hint: ")[1])


class QuotedCommands(unittest.TestCase):
    """Every command that a message or example quotes must exist and must include its required flags."""

    # Words that follow `raftctl` in ordinary sentences, where it does not begin a command.
    PROSE = {"COMMAND", "acts", "creates", "fault to", "itself", "nor", "process", "raftctl"}

    @functools.cache
    def help_of(self, *command):
        return raftctl(*command, "--help").stdout

    def phrases(self):
        for file in sorted(path for directory in ("cli", "conf", "daemon", "snapshot", "view")
                           for path in (ROOT / directory).rglob("*.cpp")):
            text = re.sub(r"//[^\n]*", "", file.read_text())
            text = re.sub(r'"\s*\n\s*"', "", text)  # join adjacent literals
            text = re.sub(r'"\s*\+\s*[^";{}]+?\s*\+\s*"', "VALUE", text)
            for literal in re.findall(r'"((?:[^"\\\n]|\\.)*)"', text):
                literal = re.sub(r" ?\{\d*\}", " VALUE", literal)  # fmt placeholders
                for phrase in re.findall(r"(?<!_)raftctl ([^;:,&|`()\\]+)", literal):
                    yield file.name, phrase

    @fast_tier
    def test_each_command_exists_with_its_flags(self):
        everything = self.help_of("help") + raftctl("help", "all").stdout
        known = set(re.findall(r"(?m)^  ([a-z-]+) ", everything))
        seen = 0
        for file, phrase in self.phrases():
            words = re.sub(r"^(--\w+ \S+ )+", "", phrase).split()
            if not words or {words[0], " ".join(words[:2])} & self.PROSE or words[0].startswith("-"):
                continue
            with self.subTest(f"{file}: raftctl {phrase}"):
                self.assertIn(words[0].rstrip("."), known)
                text = self.help_of(words[0].rstrip("."))
                if "Subcommands:" in text and len(words) > 1 and words[1].islower():
                    self.assertRegex(text, rf"(?m)^  {re.escape(words[1].rstrip('.'))} ")
                    text = self.help_of(words[0], words[1].rstrip("."))
                for flag in re.findall(r" (--[a-z][a-z-]+)", phrase):
                    self.assertIn(flag, text + everything)
                if re.search(r" [A-Z]{4,}", phrase):  # a phrase with arguments is meant to be typed as is
                    for flag in re.findall(r"(--[a-z-]+) \S* ?\(required\)", text):
                        self.assertIn(flag, phrase)
            seen += 1
        self.assertGreater(seen, 200)


class Hints(unittest.TestCase):
    def test_error_hints_run_successfully(self):
        with Cluster(1) as cluster:
            cluster.run("append", *range(1, 69))
            cluster.run("cursor", "set", "--hold", "--", "-a b", 1)
            (cluster.dir / "state").write_text("of the application")
            cluster.run("checkpoint", "put", "--name", "app", "state", "--upto", 5)
            cluster.run("debug", "bundle", "there.tar")
            for line, code in (("get 900", 6), ("get 0", 2), ("tail --cursor 'a c'", 6),
                               ("tail --cursor 'a c' -n 3", 2), ("cursor get nope", 6),
                               ("checkpoint get --name app state", 7),
                               ("cursor delete -- '-a b'", 2), ("debug bundle there.tar", 7), ("events nope", 6),
                               ("tail --data base64", 2), ("help backup", 2), ("help nonsense", 2),
                               ("append --producer job --resume -- other", 2), ("append --expect-lsn 66 'x y'", 7),
                               ("get 66 --data text", 2), ("verify --from 900", 6), ("tail --since 1h", 2),
                               ("cursor set far 900", 6), ("snapshot verify cluster.toml", 2),
                               ("cursor set -x 68", 2), ("cursor get -x", 2), ("cursor set --hold -- -x 900", 6)):
                if "--resume" in line:
                    cluster.run("append", "--producer", "job", "one", "two")
                elif line.startswith("cursor delete"):  # the cursor holds records that this limit would remove
                    cluster.run("retention", "set", "--records", 60)
                done = subprocess.run(["bash", "-c", f"raftctl {line}"], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                      stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
                self.assertEqual(done.returncode, code, f"{line}: {done.stderr}")
                hint = done.stderr.split("hint: ")[1]
                again = subprocess.run(["bash", "-c", hint], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                                       stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
                self.assertEqual(again.returncode, 0, f"{hint}: {again.stderr}")

    def test_hints_leave_arguments_alone_that_contain_flags(self):
        with Cluster(1, gateways=0) as cluster:
            cluster.run("append", "one", "two")
            cluster.run("append", "--topic", "end", "one")
            done = cluster.run("trim", "--before", "end", "--topic", "end", check=2)
            self.assertIn("hint: raftctl trim --before 2 --topic end --yes\n", done.stderr)
            cluster.run("cursor", "set", "a -- b", 1, "--hold")
            cluster.run("retention", "set", "--records", 1, "--yes")
            self.assertIn("cursor delete 'a -- b' --yes", cluster.run("cursor", "delete", "a -- b", check=2).stderr)

    @fast_tier
    def test_status_hints_restore_health(self):
        with Cluster(3) as cluster:
            cluster.kill("n2")
            cluster.wait_leader()  # if n2 was the leader, status exits with code 4 until the election ends
            done = cluster.run("status")
            self.assertIn("n2", hint_of(done))
            code, _, _ = shell(hint_of(done), cluster.dir)
            self.assertEqual(code, 0)
            cluster.run("wait", "healthy")
            cluster.run("status", "--check")
            cluster.run("stop")
            shell(hint_of(cluster.run("status", check=3)), cluster.dir)
            cluster.run("status", "--check")


if __name__ == "__main__":
    main()
