"""Tests the arguments, messages and errors of the commands that write and read records."""

import json
import os
import socket
import subprocess
import tarfile
import unittest

from tests.harness.cluster import Cluster, ENVIRONMENT, TIMEOUT, main, raftctl, until
from tests.harness.terminal import run_on_tty
from tests.harness.tiers import fast_tier

SPECIAL_VALUES = ["[1,2]", "[INFO] port 80, ok [x]", "[]", "{}", "a,b", "a=b", "=", "x y", " ", "", "'", '"q"', "\\n",
                  "a\nb",
                  "\n", "%%", "@x", "++", "~", "$HOME", "status", "stop", "ä", b"\xff\xfe", "\t", "/etc", "-1",
                  "x" * 100_000]
DASHED = ["-", "--", "-x", "--file", "--file=x", "-o", "--help", "-V", "- item", "--=", "-n3", "-[1,2]"]


def as_bytes(text):
    return text if isinstance(text, bytes) else text.encode()


class Arguments(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def ctl(self, *arguments, wanted=0, stdin=b""):
        done = subprocess.run(["raftctl", *arguments], cwd=self.cluster.dir, env=ENVIRONMENT, input=stdin,
                              capture_output=True, timeout=TIMEOUT, check=False)
        self.assertEqual(done.returncode, wanted, f"{arguments}: {done.stderr[-500:]}")
        return done

    def read_last(self, count):
        """Returns the last `count` records as bytes."""
        data, records = self.ctl("tail", "-n", str(count), "--format", "length").stdout, []
        while data:
            size = int.from_bytes(data[:4], "big")
            records.append(data[4:4 + size])
            data = data[4 + size:]
        return records

    def test_record_arguments_are_stored_verbatim(self):
        for text in SPECIAL_VALUES:
            self.ctl("append", text)
            self.assertEqual(self.read_last(1), [as_bytes(text)])
        for text in SPECIAL_VALUES + DASHED:
            self.ctl("append", "--", text)
            self.assertEqual(self.read_last(1), [as_bytes(text)])
        self.ctl("append", "--", *SPECIAL_VALUES, *DASHED)
        self.assertEqual(self.read_last(len(SPECIAL_VALUES + DASHED)),
                         [as_bytes(text) for text in SPECIAL_VALUES + DASHED])

    def test_names_are_used_verbatim_and_must_not_be_empty(self):
        for text in SPECIAL_VALUES + DASHED:
            if text == "" or len(text) > 100:
                continue
            option = b"=" + as_bytes(text)
            self.ctl("cursor", "set", "--", text, "1")
            self.assertEqual(self.ctl("cursor", "get", "--", text).stdout, b"1\n")
            self.ctl("append", b"--producer" + option, "x")
            self.assertIn(b"has already appended 1 record;", self.ctl("append", b"--producer" + option, "x").stderr)
            self.ctl("tail", "--count", "0", b"--cursor" + option)
            self.assertIn(b"no member is named", self.ctl("tail", b"--member" + option, wanted=6).stderr)
            self.ctl("cursor", "delete", "--yes", "--", text)
        for line in (["tail", "--member", ""], ["tail", "--cursor="], ["cursor", "get", ""],
                     ["append", "--producer", "", "x"],
                     ["status", "--cluster", ""]):
            self.assertIn(b"empty", self.ctl(*line, wanted=2).stderr)

    @fast_tier
    def test_dash_reads_standard_input(self):
        self.ctl("append", "-", stdin=b"one\ntwo\n")
        self.assertEqual(self.read_last(2), [b"one", b"two"])
        for line in (["append", "a", "-"], ["append", "-", "--file", "/dev/null"]):
            self.assertEqual(self.ctl(*line, stdin=b"lost?\n", wanted=2).stdout, b"")
        hint = self.ctl("append", "-.5 x", wanted=2).stderr.split(b"hint: ")[1]
        subprocess.run(["bash", "-c", hint], cwd=self.cluster.dir, env=ENVIRONMENT, check=True,
                       stdout=subprocess.DEVNULL)
        self.assertEqual(self.read_last(1), [b"-.5 x"])

    def test_file_name_is_appended_literally_with_a_hint(self):
        (self.cluster.dir / "a file").write_text("what is in it\n")
        done = self.ctl("append", "a file")
        self.assertEqual(self.read_last(1), [b"a file"])
        hint = done.stderr.split(b"hint: ")[1].strip()
        self.assertEqual(hint, b"raftctl append --file 'a file'")
        subprocess.run(["bash", "-c", hint], cwd=self.cluster.dir, env=ENVIRONMENT, check=True,
                       stdout=subprocess.DEVNULL)
        self.assertEqual(self.read_last(1), [b"what is in it"])
        self.assertEqual(self.ctl("append", "no file").stderr, b"")


class TailFlags(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()
        cls.cluster.run("append", stdin="".join(f"{n}\n" for n in range(1, 69)))

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    @fast_tier
    def test_flag_combinations_select_the_right_range(self):
        for line, expected in {
                "-n 3 --to 55": [53, 54, 55], "-n 3 --to 68": [66, 67, 68], "-n 3 --to 900": [66, 67, 68],
                "-n 3 --to 2": [1, 2], "-n 0 --to 5": [], "-n all --to 3": [1, 2, 3], "--to 3": [1, 2, 3],
                "-n 3 --to end": [66, 67, 68], "-n 3 --to -0s": [66, 67, 68], "-n 3 --to -7d": [],
                "-n 5 --to 55 --count 2": [51, 52],
                "-n 5 --count 2": [64, 65], "--from 60 --count 2": [60, 61], "--from 67 -n all": [67, 68],
                "--from 3 --to 5 -f": [3, 4, 5], "-n 2 --to 55 -f": [54, 55], "-f --to -1h": [], "--count 0": [],
                "--count 0 -f": [], "-n 3 --to 55 --stale": [53, 54, 55], "-n 0": [], "--from end": [],
                "-n 2 --to 55 --strict": [54, 55], "--from 5 --to 3": [], "--from 5 --to 3 -f": []}.items():
            with self.subTest(line):
                self.assertEqual([int(text) for text in self.cluster.run("tail", *line.split()).stdout.split()],
                                 expected)

    def test_invalid_arguments_are_rejected_before_connecting(self):
        for line in ("tail -n many", "tail -n -1", "tail --from @nonsense", "tail --to nonsense", "tail -n 3 --from 5",
                     "tail --from -1h --to -2h", "tail -f -o json", "tail -f --to end",
                     "tail --cursor x -n 3", "tail --max-lag 1s", "tail --data base64", "tail -o json --format nul",
                     "tail --with-lsn --format length", "tail --commit", "get 0", "get x", "get 1 --max-lag 1s",
                     "append --file /no/such/file", "append --file /tmp", "append x --resume", "append --resolve x",
                     "append x --no-producer --producer y", "events -f -o json", "logs -o json", "cursor set x 0",
                     "cursor set x 1 --hold-max no", "retention set", "retention set --age x",
                     "retention set --bytes 0",
                     "trim --before 0", "trim", "checkpoint put --name app /no/such/file --upto 1",
                     "checkpoint get --name app -o json",
                     "bench append --batch 0", "debug bundle no/such/directory.tar"):
            with self.subTest(line):
                code = {"checkpoint put": 6, "debug bundle": 1}.get(" ".join(line.split()[:2]), 2)
                done = self.cluster.run(*line.split(), "--endpoint", "127.0.0.1:1", check=code)
                self.assertNotIn("127.0.0.1", done.stderr.split("hint: ")[0])

    def test_unresolvable_host_is_reported(self):
        for command in ("append x", "tail", "get 1", "status"):
            done = self.cluster.run(*command.split(), "--endpoint", "no-such-host.invalid:1", check=3)
            self.assertIn("cannot resolve the host name", done.stderr)

    def test_bundle_unpacks_into_its_own_directory(self):
        directory = self.cluster.dir
        before = (directory / "cluster.toml").read_bytes()
        for name, inside in (("raftd-bundle.tar", "raftd-bundle"), ("x/report.tar", "report"), ("plain", "plain-files"),
                             ("..tar", "raftd-bundle")):
            (directory / "x").mkdir(exist_ok=True)
            output = json.loads(self.cluster.run("debug", "bundle", name, "-o", "json").stdout)
            with tarfile.open(directory / name) as tar:
                self.assertEqual({path.split("/")[0] for path in tar.getnames()}, {inside})
                self.assertEqual([item["name"] for item in output["files"]], tar.getnames())
        (directory / "cluster.toml").write_text("mine")
        subprocess.run(["tar", "xf", "raftd-bundle.tar"], cwd=directory, check=True)
        self.assertEqual((directory / "cluster.toml").read_text(), "mine")
        (directory / "cluster.toml").write_bytes(before)


class Errors(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(1).__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.cluster.__exit__(None, None, None)

    def refused(self, *arguments, code, message, stdin=""):
        done = self.cluster.run(*arguments, check=code, stdin=stdin)
        self.assertTrue(done.stderr.startswith("raftctl: "), done.stderr)
        for text in (message, "hint: "):
            self.assertIn(text, done.stderr)
        self.assertEqual(done.stdout, "")

    def test_unknown_command_suggests_closest_match(self):
        self.refused("stauts", code=2, message="status")

    def test_unknown_flag_suggests_closest_match(self):
        self.refused("tail", "--folow", code=2, message="--follow")

    def test_lsn_0_is_rejected(self):
        done = self.cluster.run("get", "0", check=2)
        self.assertRegex(done.stderr, "^raftctl: .*is not a valid location")

    def test_lsn_past_the_end_is_not_found(self):
        self.refused("get", "999999", code=6, message="999999")

    def test_oversized_record_reports_limit_and_line(self):
        done = self.cluster.run("append", stdin="fits\n" + "x" * ((1 << 20) + 1) + "\n", check=2)
        self.assertIn("1048576", done.stderr)
        self.assertIn("line 2", done.stderr)

    @fast_tier
    def test_missing_cluster_gives_a_hint(self):
        done = raftctl("status", cwd=self.cluster.work, check=False)
        self.assertIn(done.returncode, (2, 6), done.stderr)
        self.assertIn("hint: ", done.stderr)

    def test_unreachable_endpoint_is_reported(self):
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            port = unused.getsockname()[1]
            done = self.cluster.run("append", "x", "--endpoint", f"127.0.0.1:{port}", check=3)
            self.assertIn(str(port), done.stderr)

    @fast_tier
    def test_binary_record_round_trips(self):
        data = bytes(range(256)) * 100
        done = subprocess.run(["raftctl", "append", "--format", "raw"], cwd=self.cluster.dir, env=ENVIRONMENT,
                              input=data, capture_output=True, timeout=TIMEOUT, check=True)
        result = subprocess.run(["raftctl", "get", done.stdout.strip().decode()], cwd=self.cluster.dir,
                                env=ENVIRONMENT, capture_output=True, timeout=TIMEOUT, check=True)
        self.assertEqual(result.stdout, data)


class Messages(unittest.TestCase):
    def test_fully_trimmed_log_is_reported(self):
        with Cluster(1) as cluster:
            cluster.run("append", *range(3))
            cluster.run("trim", "--before", 4, "--yes")
            for lsn in (3, 4):
                output = cluster.run("get", lsn, check=6).stderr
                self.assertIn("all records were trimmed; the next record will get LSN 4\n"
                              "hint: raftctl retention show\n", output)
            self.assertIn("save.tar: 0 records, ", cluster.run("snapshot", "save", "save.tar").stdout)
            self.assertIn("and 0 records from demo", cluster.run("snapshot", "restore", "save.tar", "../new").stderr)

    def test_retention_set_reports_removed_or_retained_records(self):
        with Cluster(1) as cluster:
            cluster.run("append", stdin="".join(f"{n}\n" for n in range(1, 1001)))
            output = cluster.run("retention", "set", "--records", 10, "--age", "100h", "--yes")
            self.assertIn("age      4 d 4 h\n", output.stdout)
            self.assertRegex(output.stderr, r"^this will remove about .* LSN 1 to 990\n$")
            until(lambda: '"kept_records":10,' in cluster.run("retention", "show", "-o", "json").stdout, "a trim")
            output = cluster.run("retention", "set", "--records", 20).stderr
            self.assertRegex(output, "^retained: 10 records from LSN 991, ")

    def test_bench_needs_confirmation_in_a_log_with_records(self):
        with Cluster(1) as cluster:
            bench = ("bench", "append", "--duration", "1s", "--warm-up", "0s")
            self.assertEqual(cluster.run(*bench).stderr, "")
            self.assertIn("permanently append random records to a log that", cluster.run(*bench, check=2).stderr)
            done = cluster.run(*bench, "--yes")
            self.assertEqual(done.stderr, "")
            self.assertRegex(done.stdout, r"(?m)^client   p50 \d.*\nSTEP +n1 P50 +P99\nturn( +[\d.]+ .?s){2}$")
            self.assertRegex(done.stdout, r"(?m)^network +- +-\ncommit( +[\d.]+ .?s){2}$")
            before = cluster.status()["commit_lsn"]
            code, seen = run_on_tty(cluster.dir, "n", *bench)
            self.assertEqual((code, cluster.status()["commit_lsn"]), (1, before), seen)

    def test_bench_counts_the_silence_after_the_last_acknowledgment(self):
        with Cluster(1) as cluster:
            # The only append divides the run into at most two silences.
            done = cluster.run("bench", "append", "--rate", 1, "--duration", "900ms", "--warm-up", "0s", "-o", "json",
                               check=False)
            result = json.loads(done.stdout)
            self.assertGreater(result["longest_silence_ms"] / 1000, result["seconds"] / 3, result)

    def test_long_append_shows_progress(self):
        with Cluster(1) as cluster:
            (cluster.work / "big").write_text(("x" * 999 + "\n") * 1000)
            os.mkfifo(cluster.work / "slow")
            command = ["raftctl", "append", "--progress", "always", "--file", cluster.work / "big",
                       "--file", cluster.work / "slow"]
            with subprocess.Popen(command, cwd=cluster.dir, env=ENVIRONMENT, text=True, stdout=subprocess.DEVNULL,
                                  stderr=subprocess.PIPE) as append, open(cluster.work / "slow", "w") as slow:
                self.assertEqual(append.stderr.readline(), "1000 records appended\n")
                slow.close()
                self.assertEqual(append.wait(TIMEOUT), 0)

    def test_closed_output_does_not_join_partial_line_with_next_input(self):
        with Cluster(1) as cluster:
            (cluster.work / "second").write_text("three\n")
            command = ["raftctl", "append", "--file", "-", "--file", cluster.work / "second"]
            with subprocess.Popen(command, cwd=cluster.dir, env=ENVIRONMENT, stdin=subprocess.PIPE,
                                  stdout=subprocess.PIPE, stderr=subprocess.PIPE) as append:
                append.stdin.write(b"one\ntwo-ha")
                append.stdin.flush()
                self.assertEqual(append.stdout.readline(), b"1\n")
                append.stdout.close()
                self.assertEqual(append.wait(TIMEOUT), 1, "a part of the input was not appended")
                self.assertIn(b"1 record was appended, ending at LSN 1", append.stderr.read())
            self.assertEqual(cluster.records("n1"), [(1, "one")])

    @fast_tier
    def test_empty_log_is_reported(self):
        with Cluster(1) as cluster:
            self.assertIn("the log has no records yet", cluster.run("get", "1", check=6).stderr)


if __name__ == "__main__":
    main()
