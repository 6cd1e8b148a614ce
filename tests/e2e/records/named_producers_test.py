"""Tests that `raftctl append` reports only what the cluster states about a producer: after a takeover, after a restore,
and for a range of batches. Also tests the files that a named producer appends while they grow."""

import json
import pathlib
import signal
import subprocess
import unittest
import urllib.error
import urllib.request
from typing import Any

from tests.e2e.records.exactly_once_test import popen
from tests.e2e.storage.backup_test import PORTS, Restored
from tests.harness.cluster import TIMEOUT, Cluster, main, suspend, until
from tests.harness.helpers import address, follow, last_hint
from tests.harness.tiers import long_tier


def data_of(cluster: Cluster) -> list[str]:
    return [record for _, record in cluster.records("n1")]


def unread_bytes(port: int) -> int:
    """Returns the number of bytes that the process which listens on `port` has yet to read."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(int(row[4].partition(":")[2], 16) for row in rows if row[1].endswith(f":{port:04X}"))


def call_api(cluster: Cluster, method: str, path: str, body: bytes = b"") -> tuple[int, dict[str, Any]]:
    """Returns the status, and the response or its error."""
    try:
        with urllib.request.urlopen(urllib.request.Request(cluster.url() + path, body, method=method),
                                    timeout=TIMEOUT) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as failure:
        with failure:
            return failure.code, json.load(failure)["error"]


def applied_index(cluster: Cluster) -> int:
    return int(cluster.status()["members"][0]["applied_index"])


class Outcomes(unittest.TestCase):
    def test_two_runs_are_not_acknowledged_for_one_record(self) -> None:
        tick = "tick" * 1000
        with Cluster(1, gateways=0) as cluster, popen(cluster, "append", "--producer", "job", "--timeout", "1h") as old:
            try:
                print("first", file=old.stdin, flush=True)
                self.assertEqual(old.stdout.readline(), "1\n")

                # The member dies before it reads the record, and the sender cannot resend it yet.
                cluster.signal("n1", signal.SIGSTOP)
                print(tick, file=old.stdin, flush=True)
                port = address(cluster, "client")[1]
                until(lambda: unread_bytes(port) > len(tick), "the record is sent")
                suspend(old.pid)
                cluster.kill("n1")
                cluster.run("start")

                self.assertEqual(cluster.run("append", "--producer", "job", tick).stdout, "2\n")
                old.send_signal(signal.SIGCONT)
                output, errors = old.communicate(timeout=TIMEOUT)
            finally:
                old.kill()
            self.assertEqual((old.returncode, output), (7, ""), errors)
            self.assertEqual(data_of(cluster), ["first", tick])

    @long_tier
    def test_http_states_the_holder_and_the_end_of_an_epoch(self) -> None:
        with Cluster(1) as cluster:
            append = "/v1/records?producer={id}&key={key}&epoch={epoch}&sequence={0}".format
            reopen = "/v1/producers?id={id}&key={key}&epoch={epoch}&holder={holder}".format
            _, first = call_api(cluster, "POST", "/v1/producers?name=job")
            call_api(cluster, "POST", append(1, **first), b"tick")
            status, reopened = call_api(cluster, "POST", reopen(**first))
            self.assertEqual((status, reopened["epoch"], reopened["epoch_end"]), (200, 2, 1))
            self.assertEqual(call_api(cluster, "POST", reopen(**first)), (200, reopened))

            _, rival = call_api(cluster, "POST", "/v1/producers?name=job")
            call_api(cluster, "POST", append(2, **rival), b"tick")
            status, refusal = call_api(cluster, "POST", reopen(**reopened))
            self.assertEqual((status, refusal["last_sequence"], refusal["epoch_end"]), (409, 2, 1))
            for epoch, expected in (2, ("aborted", None)), (3, ("committed", 2)):
                _, found = call_api(cluster, "GET", f"/v1/producers/{first['id']}?sequence=2&epoch={epoch}")
                self.assertEqual((found["outcome"], found["first_lsn"]), expected)
            self.assertEqual(call_api(cluster, "GET", "/v1/producers/job?sequence=2&epoch=2")[0], 400)
            self.assertEqual(call_api(cluster, "POST", "/v1/producers?name=job&holder=1")[0], 400)

    @long_tier
    def test_a_range_is_resolved_with_one_entry(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            with popen(cluster, "append", "-o", "jsonl") as sender:
                print("one", file=sender.stdin, flush=True)
                producer = json.loads(sender.stdout.readline())["producer"]
                sender.kill()

            before = applied_index(cluster)
            lines = cluster.run("append", "--resolve", f"{producer}:1-1025", check=6).stdout.splitlines()
            self.assertEqual([line.split()[1] for line in lines], ["committed"] + ["aborted:"] * 1024)
            self.assertEqual(applied_index(cluster), before + 1)
            cluster.run("append", "--resolve", f"{producer}:10-99999999999", check=2)
            self.assertEqual(applied_index(cluster), before + 1)


class Resuming(unittest.TestCase):
    @long_tier
    def test_the_input_is_compared_after_others_have_appended_much(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            command = ("append", "--producer", "job", "--resume", "--batch", 1)
            cluster.run(*command, *range(10))
            cluster.run("append", "--batch", 1, "-o", "json", stdin="\n" * 530_000, timeout=10 * TIMEOUT)
            self.assertIn("record 1 of the input differs", cluster.run(*command, *"abcdefghi9", check=2).stderr)

    def test_a_restore_to_an_earlier_point_keeps_the_names(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            def append_file(target: Cluster, name: str, check: int = 0) -> subprocess.CompletedProcess[str]:
                return target.run("append", "--producer", name, "--file", cluster.work / name, "--batch", 1,
                                  check=check)

            for name in "early", "cut", "new":
                (cluster.work / name).write_text(f"{name} 1\n{name} 2\n")
            append_file(cluster, "early")
            append_file(cluster, "cut")
            cluster.run("snapshot", "save", "../saved.tar")
            cluster.run("snapshot", "restore", "../saved.tar", "../restored", "--to", 3, "--base-port", PORTS)

            with Restored(cluster.work, cluster.work / "restored", ["n1"]) as restored:
                self.assertIn("only the last 1 of the 2 skipped records", append_file(restored, "early").stderr)
                for _ in range(2):
                    self.assertIn("no longer knows how many records cut", append_file(restored, "cut", 7).stderr)
                restored.run("append", "--producer", "new", "--resume", "--file", cluster.work / "new")
                self.assertEqual(data_of(restored), ["early 1", "early 2", "cut 1", "new 1", "new 2"])

    @long_tier
    def test_a_raw_or_atomic_file_is_refused_while_it_is_written(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            for name, flag in ("raw", "--format=raw"), ("atomic", "--atomic"):
                command = "append", "--producer", name, flag, "--file", cluster.work / name
                with (cluster.work / name).open("w") as writer:
                    print("debit", file=writer, flush=True)
                    self.assertIn("still being written", cluster.run(*command, check=2).stderr)
                    print("credit", file=writer)
                for _ in range(2):
                    cluster.run(*command)
            self.assertEqual(cluster.run("tail", "-n", "all").stdout.split(), ["debit", "credit"] * 2)

    def test_a_first_run_holds_back_the_last_line_only_while_it_is_written(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            file = cluster.work / "input"
            with file.open("w") as writer:
                print("one\ntw", end="", file=writer, flush=True)
                self.assertEqual(cluster.run("append", "--producer", "growing", "--file", file, check=2).stdout, "1\n")
                print("o", file=writer)
            cluster.run("append", "--producer", "growing", "--file", file)

            file.write_text("three\nfour")
            for _ in range(2):
                cluster.run("append", "--producer", "complete", "--file", file)

            # Nothing showed that this line would be continued, but the hint must not append the file again.
            file.write_text("three\nfourteen\n")
            hint = last_hint(cluster.run("append", "--producer", "complete", "--file", file, check=2))
            self.assertEqual(json.loads(follow(hint, cluster.dir).stdout)["data"], "four")
            self.assertEqual(data_of(cluster), ["one", "two", "three", "four"])

    @long_tier
    def test_an_unfinished_json_line_does_not_stop_the_lines_before_it(self) -> None:
        with Cluster(1, gateways=0) as cluster, (cluster.work / "input").open("w") as writer:
            command = ("append", "--producer", "job", "--format", "jsonl", "--file", writer.name)
            for text, lsns in ('{"data":"a"}\n{"da', "1\n"), ('ta":"b"}\n{"data":"', "2\n"):
                print(text, end="", file=writer, flush=True)
                done = cluster.run(*command, check=2)
                self.assertEqual((done.stdout, "may be unfinished" in done.stderr), (lsns, True), done.stderr)
            print('c"}', file=writer, flush=True)
            cluster.run(*command)
            self.assertEqual(data_of(cluster), ["a", "b", "c"])

    def test_a_name_that_a_restore_has_cut_off_never_resumes(self) -> None:
        with Cluster(1, gateways=0) as cluster:
            (cluster.work / "input").write_text("same\n" * 4)
            command = ("append", "--producer", "job", "--file", cluster.work / "input", "--batch", 1)
            cluster.run(*command)
            cluster.run("snapshot", "save", "../saved.tar")
            cluster.run("snapshot", "restore", "../saved.tar", "../restored", "--to", 3, "--base-port", PORTS)

            with Restored(cluster.work, cluster.work / "restored", ["n1"]) as restored:
                self.assertIn("to a new producer on standard input", restored.run(*command, check=7).stderr)
                # A user may ignore that advice. The name would then count one record of the four.
                restored.run("append", "--producer", "job", stdin="same\n")
                restored.run(*command, check=7)
                self.assertEqual(data_of(restored), ["same"] * 4)


if __name__ == "__main__":
    main()
