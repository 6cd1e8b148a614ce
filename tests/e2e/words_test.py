#!/usr/bin/env python3
"""What people type: any text as a record or a name, the words and flags of other tools, and each combination of the
flags of `tail`. What isn't meant so is refused before anybody is asked."""

import json
import os
import pathlib
import signal
import subprocess
import tarfile
import unittest

from cluster import ENVIRONMENT, PATIENCE, Cluster, long_tier, main, raftctl, until
from terminal import at_a_terminal

AWKWARD = ["[1,2]", "[INFO] port 80, ok [x]", "[]", "{}", "a,b", "a=b", "=", "x y", " ", "", "'", '"q"', "\\n", "a\nb",
           "\n", "%%", "@x", "++", "~", "$HOME", "status", "stop", "ä", b"\xff\xfe", "\t", "/etc", "-1", "x" * 100_000]
DASHED = ["-", "--", "-x", "--file", "--file=x", "-o", "--help", "-V", "- item", "--=", "-n3", "-[1,2]"]


def as_bytes(text):
    return text if isinstance(text, bytes) else text.encode()


class Texts(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def ctl(self, *arguments, wanted=0, stdin=b""):
        done = subprocess.run(["raftctl", *arguments], cwd=self.cluster.folder, env=ENVIRONMENT, input=stdin,
                              capture_output=True, timeout=PATIENCE, check=False)
        self.assertEqual(done.returncode, wanted, f"{arguments}: {done.stderr[-500:]}")
        return done

    def back(self, count):
        """The last records, byte for byte."""
        data, records = self.ctl("tail", "-n", str(count), "--format", "length").stdout, []
        while data:
            size = int.from_bytes(data[:4], "big")
            records.append(data[4:4 + size])
            data = data[4 + size:]
        return records

    def test_a_record_is_what_was_typed(self):
        for text in AWKWARD:
            self.ctl("append", text)
            self.assertEqual(self.back(1), [as_bytes(text)])
        for text in AWKWARD + DASHED:
            self.ctl("append", "--", text)
            self.assertEqual(self.back(1), [as_bytes(text)])
        self.ctl("append", "--", *AWKWARD, *DASHED)
        self.assertEqual(self.back(len(AWKWARD + DASHED)), [as_bytes(text) for text in AWKWARD + DASHED])

    @long_tier
    def test_so_is_a_name(self):
        for text in AWKWARD + DASHED:
            if text == "" or len(text) > 100:
                continue
            option = b"=" + as_bytes(text)
            self.ctl("cursor", "set", "--", text, "1")
            self.assertEqual(self.ctl("cursor", "get", "--", text).stdout, b"1\n")
            self.ctl("append", b"--producer" + option, "x")
            self.assertIn(b"has appended 1 records before", self.ctl("append", b"--producer" + option, "x").stderr)
            self.ctl("tail", "--count", "0", b"--cursor" + option)
            self.assertIn(b"no member is called", self.ctl("tail", b"--node" + option, wanted=6).stderr)
            self.ctl("cursor", "delete", "--yes", "--", text)
        for line in (["tail", "--node", ""], ["tail", "--cursor="], ["cursor", "get", ""],
                     ["append", "--producer", "", "x"],
                     ["status", "--cluster", ""]):
            self.assertIn(b"empty", self.ctl(*line, wanted=2).stderr)

    def test_a_dash_is_standard_input(self):
        self.ctl("append", "-", stdin=b"one\ntwo\n")
        self.assertEqual(self.back(2), [b"one", b"two"])
        for line in (["append", "a", "-"], ["append", "-", "--file", "/dev/null"]):
            self.assertEqual(self.ctl(*line, stdin=b"lost?\n", wanted=2).stdout, b"")
        hint = self.ctl("append", "-.5 x", wanted=2).stderr.split(b"hint: ")[1]
        subprocess.run(["bash", "-c", hint], cwd=self.cluster.folder, env=ENVIRONMENT, check=True,
                       stdout=subprocess.DEVNULL)
        self.assertEqual(self.back(1), [b"-.5 x"])

    def test_the_name_of_a_file_is_a_text_and_a_hint_says_so(self):
        (self.cluster.folder / "a file").write_text("what is in it\n")
        done = self.ctl("append", "a file")
        self.assertEqual(self.back(1), [b"a file"])
        hint = done.stderr.split(b"hint: ")[1].strip()
        self.assertEqual(hint, b"raftctl append --file 'a file'")
        subprocess.run(["bash", "-c", hint], cwd=self.cluster.folder, env=ENVIRONMENT, check=True,
                       stdout=subprocess.DEVNULL)
        self.assertEqual(self.back(1), [b"what is in it"])
        self.assertEqual(self.ctl("append", "no file").stderr, b"")


class Meanings(unittest.TestCase):
    """Each hint is a line that can be run: it is, as it stands, and isn't wrong usage again."""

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
        "compact": "snapshot take", "up": "start", "run": "start", "launch": "start", "down n9": "stop n9",
        "kill n9": "stop n9", "shutdown n9": "stop n9", "leader": "status", "elect": "transfer-leader",
        "settings": "config show", "upgrade": "feature raise", "log": "logs", "stats": "top", "monitor": "top",
        "help backup": "help snapshot save", "help member rm": "help member remove",
        "member join n9 --peer 127.0.0.1:1": "member add n9 --peer 127.0.0.1:1", "member ls": "member list",
        "cursor rm x": "cursor delete x",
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

    def test_words_of_other_tools(self):
        with Cluster(1) as cluster:
            cluster.run("append", *range(10))
            for line, meant in self.LINES.items():
                with self.subTest(line):
                    done = cluster.run(*line.split(), check=2)
                    self.assertIn("did you mean ", done.stderr)
                    hint = done.stderr.split("hint: ")[1].strip()
                    self.assertEqual(hint.partition(" --base-port")[0], f"raftctl {meant}")
                    if "--watch" in hint:
                        hint = f"{hint} | head -1"
                    again = subprocess.run(["bash", "-c", hint], cwd=cluster.folder, env=ENVIRONMENT, text=True,
                                           stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE, check=False)
                    self.assertNotIn("unknown", again.stderr)
                    self.assertNotIn("--help", again.stderr)

    def test_a_hint_is_about_the_same_cluster(self):
        for line in (["--cluster", "demo", "ls"], ["ls", "--cluster=demo"], ["--cluster", "demo", "status", "--json"]):
            self.assertIn("demo", raftctl(*line, check=2).stderr.split("hint: ")[1])


class Programs(unittest.TestCase):
    def test_each_says_its_version_and_helps(self):
        for program in ("raftctl", "raftd", "raftgate", "raftsim"):
            for flag in ("--version", "-V", "--help"):
                done = subprocess.run([program, flag], env=ENVIRONMENT, text=True, capture_output=True, check=True)
                self.assertIn(program, done.stdout)
        version = raftctl("version").stdout
        for line in (["tail", "--version"], ["-q", "-V"], ["append", "x", "-V"]):
            self.assertEqual(raftctl(*line).stdout, version)

    def test_the_daemon_and_the_simulator_say_what_is_wrong_with_their_arguments(self):
        for line, code, words in (
                ("raftd", 2, "--config FILE is missing"),
                ("raftd --conf=x", 2, "unknown argument --conf\n"),
                ("raftd --config", 2, "--config needs a value"),
                ("raftd --config=x --log-format=xml", 2, "text or json, not xml"),
                ("raftsim --scenario /dev/null", 64, "is empty"),
                ("raftsim --scenario x --seed 3", 64, "has its own seed"),
                ("raftsim --shrink --trace", 64, "--scenario FILE"),
                ("raftsim --shrink --profile quiet --time 5", 0, "nothing to shrink")):
            done = subprocess.run(line.split(), env=ENVIRONMENT, text=True, capture_output=True, check=False)
            self.assertEqual((done.returncode, done.stdout), (code, ""), line)
            self.assertIn(words, done.stderr)

    def test_help_all_has_the_parts_of_commands(self):
        text = raftctl("help", "all").stdout
        for group in ("member", "fault", "debug", "snapshot", "cursor", "checkpoint", "tls", "config"):
            parts = raftctl(group, "--help").stdout.partition("Subcommands:\n")[2].split("\n\n")[0]
            for part in (line.split()[0] for line in parts.splitlines() if line[2] != " "):
                self.assertRegex(text, rf"(?m)^    {part} ", group)

    def test_help_fits_on_a_terminal(self):
        text, command = raftctl("help", "all").stdout, None
        shown = text + raftctl().stdout + raftctl("help", "exit-codes").stdout
        for line in text.split("flags that work")[0].splitlines():
            if line.startswith("  ") and not line.startswith(" " * 5):
                command = ([command[0]] if line.startswith("    ") else []) + [line.split()[0]]
                shown += raftctl(*command, "--help").stdout
        self.assertEqual([line for line in shown.splitlines() if len(line) > 80 and "  raftctl " not in line], [])


class Tails(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()
        cls.cluster.run("append", stdin="".join(f"{n}\n" for n in range(1, 69)))

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def test_flags_together(self):
        for line, wanted in {
                "-n 3 --to 55": [53, 54, 55], "-n 3 --to 68": [66, 67, 68], "-n 3 --to 900": [66, 67, 68],
                "-n 3 --to 2": [1, 2], "-n 0 --to 5": [], "-n all --to 3": [1, 2, 3], "--to 3": [1, 2, 3],
                "-n 3 --to end": [66, 67, 68], "-n 3 --to -0s": [66, 67, 68], "-n 3 --to -7d": [],
                "-n 5 --to 55 --count 2": [51, 52],
                "-n 5 --count 2": [64, 65], "--from 60 --count 2": [60, 61], "--from 67 -n all": [67, 68],
                "--from 3 --to 5 -f": [3, 4, 5], "-n 2 --to 55 -f": [54, 55], "-f --to -1h": [], "--count 0": [],
                "--count 0 -f": [], "-n 3 --to 55 --local": [53, 54, 55], "-n 0": [], "--from end": [],
                "-n 2 --to 55 --strict": [54, 55]}.items():
            with self.subTest(line):
                self.assertEqual([int(text) for text in self.cluster.run("tail", *line.split()).stdout.split()], wanted)

    def test_what_makes_no_sense_is_refused_before_anybody_is_asked(self):
        for line in ("tail -n many", "tail -n -1", "tail --from @nonsense", "tail --to nonsense", "tail -n 3 --from 5",
                     "tail --from 5 --to 3", "tail --from -1h --to -2h", "tail -f -o json", "tail -f --to end",
                     "tail --cursor x -n 3", "tail --max-lag 1s", "tail --data base64", "tail -o json --format nul",
                     "tail --with-lsn --format length", "tail --commit", "get 0", "get x", "get 1 --max-lag 1s",
                     "append --file /no/such/file", "append --file /tmp", "append x --resume", "append --resolve x",
                     "append x --no-producer --producer y", "events -f -o json", "logs -o json", "cursor set x 0",
                     "cursor set x 1 --hold-max no", "retention set", "retention set --age x",
                     "retention set --bytes 0",
                     "trim --before 0", "trim", "checkpoint put /no/such/file --upto 1", "checkpoint get -o json",
                     "bench append --batch 0", "debug bundle no/such/folder.tar"):
            with self.subTest(line):
                code = {"checkpoint put": 6, "debug bundle": 1}.get(" ".join(line.split()[:2]), 2)
                done = self.cluster.run(*line.split(), "--endpoint", "127.0.0.1:1", check=code)
                self.assertNotIn("127.0.0.1", done.stderr)

    def test_a_name_that_nobody_knows(self):
        for command in ("append x", "tail", "get 1", "status"):
            done = self.cluster.run(*command.split(), "--endpoint", "no-such-host.invalid:1", check=3)
            self.assertIn("can't be resolved", done.stderr)

    def test_a_bundle_replaces_nothing(self):
        folder = self.cluster.folder
        before = (folder / "cluster.toml").read_bytes()
        for name, inside in (("raftd-bundle.tar", "raftd-bundle"), ("x/report.tar", "report"), ("plain", "plain-files"),
                             ("..tar", "raftd-bundle")):
            (folder / "x").mkdir(exist_ok=True)
            said = json.loads(self.cluster.run("debug", "bundle", name, "-o", "json").stdout)
            with tarfile.open(folder / name) as tar:
                self.assertEqual({path.split("/")[0] for path in tar.getnames()}, {inside})
                self.assertEqual([one["name"] for one in said["files"]], tar.getnames())
        (folder / "cluster.toml").write_text("mine")
        subprocess.run(["tar", "xf", "raftd-bundle.tar"], cwd=folder, check=True)
        self.assertEqual((folder / "cluster.toml").read_text(), "mine")
        (folder / "cluster.toml").write_bytes(before)


class Said(unittest.TestCase):
    def test_each_hint_is_a_line_that_helps(self):
        with Cluster(1) as cluster:
            cluster.run("append", *range(1, 69))
            cluster.run("cursor", "set", "--hold", "--", "-a b", 1)
            (cluster.folder / "state").write_text("of the application")
            cluster.run("checkpoint", "put", "state", "--upto", 5)
            cluster.run("debug", "bundle", "there.tar")
            for line, code in (("get 900", 6), ("get 0", 2), ("tail --cursor 'a c'", 6),
                               ("tail --cursor 'a c' -n 3", 2), ("cursor get nope", 6), ("checkpoint get state", 7),
                               ("cursor delete -- '-a b'", 2), ("debug bundle there.tar", 7), ("events nope", 6),
                               ("tail --data base64", 2), ("help backup", 2), ("help nonsense", 2),
                               ("append --producer job --resume -- other", 2), ("append --expect-lsn 9 'x y'", 7),
                               ("get 66 --data text", 2), ("verify --from 900", 6), ("tail --since 1h", 2),
                               ("cursor set far 900", 6), ("snapshot verify cluster.toml", 2)):
                if "--resume" in line:
                    cluster.run("append", "--producer", "job", "one", "two")
                elif line.startswith("cursor delete"):  # it holds what the bound would remove
                    cluster.run("retention", "set", "--records", 60)
                done = subprocess.run(["bash", "-c", f"raftctl {line}"], cwd=cluster.folder, env=ENVIRONMENT, text=True,
                                      stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE, check=False)
                self.assertEqual(done.returncode, code, f"{line}: {done.stderr}")
                hint = done.stderr.split("hint: ")[1]
                again = subprocess.run(["bash", "-c", hint], cwd=cluster.folder, env=ENVIRONMENT, text=True,
                                       stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE, check=False)
                self.assertEqual(again.returncode, 0, f"{hint}: {again.stderr}")

    def test_a_log_without_a_record_left(self):
        with Cluster(1) as cluster:
            cluster.run("append", *range(3))
            cluster.run("trim", "--before", 4, "--yes")
            for lsn in (3, 4):
                said = cluster.run("get", lsn, check=6).stderr
                self.assertIn("no record is left; the next one gets LSN 4\nhint: raftctl retention show\n", said)
            self.assertIn("save.tar: 0 records, ", cluster.run("snapshot", "save", "save.tar").stdout)
            self.assertIn("with 0 records of demo", cluster.run("snapshot", "restore", "save.tar", "../new").stderr)

    def test_bounds_say_what_stays_and_not_what_is_still_there(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(1, 1001)))
            said = cluster.run("retention", "set", "--records", 10, "--age", "100h", "--yes")
            self.assertIn("age      4 d 4 h\n", said.stdout)
            self.assertRegex(said.stderr, r"^this will remove about .* LSN 1 to 990\n$")
            until(lambda: '"kept_records":10,' in cluster.run("retention", "show", "-o", "json").stdout, "a trim")
            said = cluster.run("retention", "set", "--records", 20).stderr
            self.assertRegex(said, "^kept: 10 records from LSN 991, ")

    def test_a_measurement_says_that_its_records_stay(self):
        with Cluster(1) as cluster:
            bench = ("bench", "append", "--duration", "1s", "--warm-up", "0s")
            self.assertEqual(cluster.run(*bench).stderr, "")
            self.assertIn("append random records for good, after the ", cluster.run(*bench).stderr)
            done = cluster.run(*bench, "--yes")
            self.assertEqual(done.stderr, "")
            self.assertRegex(done.stdout, r"(?m)^client   p50 \d.*\nSTEP +n1 P50 +P99\nturn( +[\d.]+ .?s){2}$")
            self.assertRegex(done.stdout, r"(?m)^network +- +-\ncommit( +[\d.]+ .?s){2}$")
            before = cluster.status()["commit_lsn"]
            code, seen = at_a_terminal(cluster.folder, "n", *bench)
            self.assertEqual((code, cluster.status()["commit_lsn"]), (1, before), seen)

    def test_a_long_append_shows_how_far_it_is(self):
        with Cluster(1) as cluster:
            (cluster.work / "big").write_text(("x" * 999 + "\n") * 1000)
            os.mkfifo(cluster.work / "slow")
            command = ["raftctl", "append", "--progress", "always", "--file", cluster.work / "big",
                       "--file", cluster.work / "slow"]
            with subprocess.Popen(command, cwd=cluster.folder, env=ENVIRONMENT, text=True, stdout=subprocess.DEVNULL,
                                  stderr=subprocess.PIPE) as append, open(cluster.work / "slow", "w") as slow:
                self.assertEqual(append.stderr.readline(), "1000 records appended\n")
                slow.close()
                self.assertEqual(append.wait(PATIENCE), 0)


    def test_inputs_are_not_mixed_once_nobody_reads_the_answers(self):
        with Cluster(1) as cluster:
            (cluster.work / "second").write_text("three\n")
            command = ["raftctl", "append", "--file", "-", "--file", cluster.work / "second"]
            with subprocess.Popen(command, cwd=cluster.folder, env=ENVIRONMENT, stdin=subprocess.PIPE,
                                  stdout=subprocess.PIPE) as append:
                append.stdin.write(b"one\ntwo-ha")
                append.stdin.flush()
                self.assertEqual(append.stdout.readline(), b"1\n")
                append.stdout.close()
                self.assertEqual(append.wait(PATIENCE), 0)
            self.assertEqual(cluster.records("n1"), [(1, "one")])


class Documents(unittest.TestCase):
    @long_tier
    def test_a_document_is_written_as_it_grows_and_ends_with_what_failed(self):
        with Cluster(1) as cluster:
            cluster.run("append", "-q", stdin=("x" * 999 + "\n") * 40_000)
            command = ["raftctl", "tail", "-n", "all", "-o", "json", "--timeout", "1s"]
            whole = subprocess.run(command, cwd=cluster.folder, env=ENVIRONMENT, capture_output=True, check=True)
            self.assertEqual(len(json.loads(whole.stdout)["records"]), 40_000)
            with subprocess.Popen(command, cwd=cluster.folder, env=ENVIRONMENT, stdout=subprocess.PIPE) as tail:
                begun = os.read(tail.stdout.fileno(), 10_000)
                cluster.kill("n1")
                document = json.loads(begun + tail.stdout.read())
                self.assertEqual(tail.wait(PATIENCE), document["error"]["exit"])
            self.assertLess(len(document["records"]), 40_000)
            failed = subprocess.run(command, cwd=cluster.folder, env=ENVIRONMENT, capture_output=True, check=False)
            self.assertNotIn("records", json.loads(failed.stdout))

    def test_a_signal_leaves_a_document_too(self):
        with Cluster(1) as cluster:
            for line, has in (("wait lsn 9", {"error"}), ("append", {"records", "interrupted"})):
                with subprocess.Popen(["raftctl", *line.split(), "-o", "json"], cwd=cluster.folder, env=ENVIRONMENT,
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
                    about = pathlib.Path(f"/proc/{process.pid}/status")
                    until(lambda about=about: int(about.read_text().split("SigCgt:")[1].split()[0], 16) & 2,
                          "its handler of SIGINT")
                    process.send_signal(signal.SIGINT)
                    self.assertLessEqual(has, set(json.loads(process.stdout.read())))
                    self.assertEqual(process.wait(PATIENCE), -signal.SIGINT)

    def test_too_few_open_files_are_an_error(self):
        done = subprocess.run(["bash", "-c", "ulimit -n 8; raftctl status"], env=ENVIRONMENT, text=True,
                              capture_output=True, timeout=PATIENCE, check=False)
        self.assertEqual((done.returncode, done.stderr.split("hint: ")[1]), (1, "raise the limit: ulimit -n 1024\n"))


if __name__ == "__main__":
    main()
