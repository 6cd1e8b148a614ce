"""Tests the shell completion scripts, and that every command and flag in the help is offered as a completion.

The zsh and fish cases are skipped if those shells are not installed."""

import os
import pathlib
import pty
import re
import select
import shutil
import subprocess
import tempfile
import time
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, main, raftctl
from tests.harness.tiers import fast_tier

CLUSTER = """format = 1
[cluster]
name = "demo"
id = "0123456789abcdef0123456789abcdef"
[[member]]
id = 1
name = "north"
peer = "127.0.0.1:7101"
client = "127.0.0.1:7201"
[[member]]
id = 2
name = "south"
peer = "127.0.0.1:7102"
client = "127.0.0.1:7202"
"""


def script(shell):
    return raftctl("completion", shell).stdout


class Bash(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.dir = pathlib.Path(tempfile.mkdtemp(prefix="raftd-e2e-"))
        (cls.dir / "cluster.toml").write_text(CLUSTER)
        (cls.dir / "records one").write_text("")
        (cls.dir / "below").mkdir()
        (cls.dir / "completion").write_text(script("bash"))

    @classmethod
    def tearDownClass(cls):
        shutil.rmtree(cls.dir)

    def complete(self, line, where="."):
        """Returns the completions for the last word of `line`. As in readline, `=` is a separate word."""
        words = re.sub("=", " = ", line).split(" ")
        words = [word for i, word in enumerate(words) if word or i == len(words) - 1]
        query = ('source "$1"; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _raftctl; '
                 'printf "%s\\n" "${COMPREPLY[@]}"')
        done = subprocess.run(["bash", "--norc", "-c", query, "bash", str(self.dir / "completion"), *words],
                              cwd=self.dir / where, env=ENVIRONMENT, capture_output=True, text=True, check=True,
                              timeout=TIMEOUT)
        self.assertEqual(done.stderr, "")
        return sorted(filter(None, done.stdout.splitlines()))

    @fast_tier
    def test_completes_commands_and_subcommands(self):
        self.assertEqual(self.complete("raftctl sta"), ["start", "status"])
        self.assertIn("append", self.complete("raftctl "))
        self.assertEqual(self.complete("raftctl config "), ["check", "show"])
        self.assertEqual(self.complete("raftctl completion "), ["bash", "fish", "zsh"])
        self.assertEqual(self.complete("raftctl help sta"), ["start", "status"])
        self.assertEqual(self.complete("raftctl help ex"), ["exit-codes"])
        self.assertEqual(self.complete("raftctl --timeout 3s sta"), ["start", "status"])
        self.assertEqual(self.complete("raftctl --cluster status sta"), ["start", "status"])

    def test_completes_flags(self):
        self.assertEqual(self.complete("raftctl tail --fo"), ["--follow", "--format"])
        self.assertEqual(self.complete("raftctl -q config check --ver"), ["--verbose"])
        self.assertNotIn("--follow", self.complete("raftctl append --f"))

    def test_completes_flag_values(self):
        self.assertEqual(self.complete("raftctl tail --format "), ["length", "lines", "nul", "raw"])
        self.assertEqual(self.complete("raftctl status -o js"), ["json", "jsonl"])
        self.assertEqual(self.complete("raftctl status --output=js"), ["json", "jsonl"])
        self.assertEqual(self.complete("raftctl tail --from "), [])
        self.assertEqual(self.complete("raftctl start --wait no"), ["none"])

    def test_completes_members_and_files(self):
        self.assertEqual(self.complete("raftctl stop "), ["north", "south"])
        self.assertEqual(self.complete("raftctl stop so", "below"), ["south"])
        self.assertEqual(self.complete("raftctl tail --member n"), ["north"])
        self.assertEqual(self.complete("raftctl append --file rec"), ["records one"])
        self.assertEqual(self.complete("raftctl config check clu"), ["cluster.toml"])

    def test_tab_completes_in_interactive_shell(self):
        process, terminal = pty.fork()
        if process == 0:
            os.chdir(self.dir)
            environment = {**ENVIRONMENT, "PS1": "ready> ", "TERM": "dumb"}
            os.execvpe("bash", ["bash", "--norc", "--noprofile", "-i"], environment)
        shown = b""

        def until(expected):
            nonlocal shown
            end = time.monotonic() + TIMEOUT
            while expected not in shown:
                self.assertLess(time.monotonic(), end, f"{expected} in {shown}")
                if select.select([terminal], [], [], 1)[0]:
                    shown += os.read(terminal, 4096)

        try:
            until(b"ready> ")
            os.write(terminal, b"source completion; echo sourced $((40 + 2))\n")
            until(b"sourced 42")
            shown = b""
            os.write(terminal, b"raftctl tail --with-l\t")
            until(b"--with-lsn")
        finally:
            os.close(terminal)
            os.waitpid(process, 0)


class EveryShell(unittest.TestCase):
    def names(self):
        """Returns the commands that `help all` lists, and the flags of each command."""
        listed = re.findall(r"^  ([a-z][a-z-]*)\b", raftctl("help", "all").stdout, re.M)
        commands = sorted(set(listed))
        self.assertGreater(len(commands), 12)
        flags = {command: set(re.findall(r"(--[a-z-]+)", raftctl(command, "--help").stdout.split("Options:")[-1]))
                 for command in commands}
        return commands, flags

    def test_every_command_and_flag_is_offered(self):
        commands, flags = self.names()

        def offered(*words):
            done = subprocess.run(["raftctl", "__complete", *words], env=ENVIRONMENT, text=True, check=True,
                                  capture_output=True, timeout=TIMEOUT)
            return {line.split("\t")[0] for line in done.stdout.splitlines()}

        self.assertLessEqual(set(commands), offered(""))
        for command in commands:
            # The help of a command also mentions flags of its subcommands and of other commands.
            declared = re.findall(r"^  (?:-\w,)?(--[a-z-]+)", raftctl(command, "--help").stdout, re.M)
            self.assertLessEqual(set(declared), offered(command, "-"), command)
        everywhere = set().union(*(offered(command, word, "-") for command in commands
                                   for word in offered(command, "") | {"x"}))
        self.assertLessEqual(set().union(*flags.values()), everywhere)

    def test_fish_completes(self):
        if shutil.which("fish") is None:
            self.skipTest("NOT TESTED: completion in fish (fish is not installed)")
        for line, expected in (("tail --with-l", "--with-lsn"), ("status --output=t", "--output=text")):
            done = subprocess.run(["fish", "--no-config", "-c", f"{script('fish')}complete -C 'raftctl {line}'"],
                                  env=ENVIRONMENT, text=True, check=True, capture_output=True, timeout=TIMEOUT)
            self.assertEqual([offer.split("\t")[0] for offer in done.stdout.splitlines()], [expected])

    def test_zsh_autoloads_script_from_fpath(self):
        """When zsh autoloads the script from fpath, the very first completion must already work."""
        if shutil.which("zsh") is None:
            self.skipTest("NOT TESTED: completion in zsh (zsh is not installed)")
        with tempfile.TemporaryDirectory() as directory:
            (pathlib.Path(directory) / "_raftctl").write_text(script("zsh"))
            begin = f"PS1=; fpath=({directory} $fpath); autoload -U compinit; compinit -D -u; echo ready$((40+2))"
            lines = ["zmodload zsh/zpty", f"zpty z 'cd {directory}; zsh -f -i'", f"zpty -w z '{begin}'",
                     "zpty -r z said '*ready42*'", "zpty -w -n z $'raftctl tail --with-l\\t'",
                     "zpty -r z said '*--with-lsn*'", "print found", "zpty -d z"]
            done = subprocess.run(["zsh", "-f", "-c", "\n".join(lines)], env=ENVIRONMENT, text=True, check=True,
                                  stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT)
        self.assertIn("found", done.stdout)

    def test_scripts_have_valid_syntax(self):
        for shell, flag in (("bash", "-n"), ("zsh", "-n"), ("fish", "--no-execute")):
            with self.subTest(shell), tempfile.NamedTemporaryFile("w", suffix=f".{shell}") as file:
                if shutil.which(shell) is None:
                    self.skipTest(f"NOT TESTED: the syntax of the completion script ({shell} is not installed)")
                file.write(script(shell))
                file.flush()
                subprocess.run([shell, flag, file.name], check=True, timeout=TIMEOUT)

    def test_unsupported_shell_is_rejected(self):
        done = raftctl("completion", "tcsh", check=2)
        self.assertIn("tcsh", done.stderr)


if __name__ == "__main__":
    main()
