"""Tests key conditions and append IDs through raftctl, curl and Python (P17). Without these tests, a retry could store
an append twice, two writers could both replace one version, or a committed append could be reported as refused."""

import asyncio
import concurrent.futures
import json
import subprocess

from client.python import raftd
from tests.e2e.gateway import python_append_list_test as lists
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import TIMEOUT, main, until
from tests.harness.helpers import last_hint
from tests.harness.lossy_proxy import LossyProxy
from tests.harness.tiers import fast_tier, long_tier


class CheckedAppends(OneMember):
    start_proxy, append_together, read = (lists.SharedRequests.start_proxy, lists.SharedRequests.append_together,
                                          lists.SharedRequests.read)

    def curl(self, url: str, value: str, data: str, header: str = "Idempotency-Key") -> dict:
        command = ["curl", "-s", "--noproxy", "*", "--retry", "2", "--retry-delay", "1", "--retry-all-errors",
                   "-H", f"{header}: {value}", "--data-binary", data, url]
        return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=TIMEOUT).stdout)

    def refusal(self, log: raftd.Log, *records: str, **options: object) -> raftd.Refused:
        with self.assertRaises(raftd.Refused) as caught:
            log.append(*records, **options)
        return caught.exception

    @fast_tier
    def test_one_id_is_stored_once_through_every_interface(self) -> None:
        proxy, path, name = self.enterContext(LossyProxy(self.url)), "/v1/records?topic=once", 'a "b"+c'
        proxy.loses = "one answer"
        first = self.curl(proxy.url + path, name, "paid")
        self.assertEqual((first["repeated"], first["first_position"]), (True, 1))

        self.assertEqual(self.curl(self.url + path, json.dumps(name), "paid"), first)
        again = self.log().append("paid", topic="once", id=name)
        self.assertEqual((again.first_lsn, again.is_repeated), (first["first_lsn"], True))
        summary = json.loads(self.cluster.run("append", "--topic", "once", "--id", name, "paid", "-o", "json").stdout)
        self.assertEqual((summary["first_lsn"], summary["repeated"]), (first["first_lsn"], True))

        self.assertEqual(self.curl(self.url + path, name, "other")["error"]["code"], "id_reused")
        self.assertEqual(self.refusal(self.log(), "other", topic="once", id=name).code, "id_reused")
        reused = self.cluster.run("append", "--topic", "once", "--id", name, "other", check=7)
        self.assertIn("different records", reused.stderr)

        for query, header, words in (("&record_key=k", "If-Match", "`expect_key_lsn`"),
                                     ("&record_key=k", "If-None-Match", "`expect_key_lsn`"),
                                     ("", "If-Match", "`expect_lsn`"),
                                     ("&key=k&expect_key_lsn=0", "Idempotency-Key", "write `record_key`")):
            self.assertIn(words, self.curl(self.url + path + query, "1", "x", header)["error"]["hint"])
        self.assertEqual(self.read("once"), ["paid"])

    def test_an_id_survives_an_import_and_names_its_first_record(self) -> None:
        log = self.log()
        for name in "abc":
            log.append(name, name, topic="moved", id=name)
        exported = self.cluster.run("tail", "--topic", "moved", "-o", "jsonl").stdout
        log.delete_topic("moved")
        self.cluster.run("append", "--format", "jsonl", stdin=exported)
        records = list(self.log().tail(topic="moved"))

        # A writer that keeps the headers of the record that it changes also copies the ID.
        log.append("changed", topic="moved", headers=records[2].headers)
        for name, record in zip("abc", records[::2], strict=True):
            self.assertEqual(log.append(name, name, topic="moved", id=name),
                             raftd.Committed(record.lsn, record.lsn + 1, 2, record.position, record.position + 1))
        log.trim(7, topic="moved")
        self.assertEqual(self.refusal(log, "b", "b", topic="moved", id="b").code, "id_reused")

    def test_the_gateway_logs_no_part_of_a_refused_record(self) -> None:
        self.log().append("x", topic="private", key="SECRET")

        def refuse() -> str | None:  # The gateway logs only a few refusals in each interval.
            for query in "record_key=SECRET&expect_key_lsn=0", "header=SECRET:%20x":
                refusal = self.curl(f"{self.url}/v1/records?topic=private&{query}", "1", "x")
                self.assertIn("SECRET", refusal["error"]["message"])
            logged = (self.cluster.dir / "n1" / "raftgate.log").read_text()
            return logged if "reason=412" in logged and "reason=400" in logged else None

        self.assertNotIn("SECRET", until(refuse, "the log lines"))

    def test_raftctl_prints_the_version_for_the_next_condition(self) -> None:
        def append(*words: str, **options: object) -> subprocess.CompletedProcess:
            return self.cluster.run("append", *words, **options)

        self.log().append("makes LSNs differ from positions")
        flags = "--topic", "cli", "--key", "ann", "--expect-key-lsn"
        append(*flags, "1", "x", check=6)
        version = append(*flags, "0", stdin="a\nb\n").stdout.split()[-1]
        self.assertEqual(int(version), list(self.log().tail(topic="cli"))[-1].lsn)

        stale = append(*flags, "0", "c", check=7)
        self.assertIn(f'nothing was appended: the version of key "ann" in topic cli is LSN {version}', stale.stderr)
        self.assertRegex(last_hint(stale), "an LSN, not a position: .*tail --topic cli --key=ann --with-lsn$")
        self.assertRegex(last_hint(self.cluster.run("get", "ann", "--topic", "cli", check=2)),
                         "get end --topic cli --key=ann$")
        self.assertRegex(self.cluster.run("get", "--topic", "cli", "--key", "ann", check=2).stderr,
                         "LOCATION is required: .* end for the last record")

        # A condition must not be stored as data, or be dropped, because a flag was forgotten.
        lines = f'{{"topic":"cli","key":"ann","expect_key_lsn":{version}}}\n{{"topic":"cli2","data":"d"}}\n'
        self.assertIn("add --format jsonl", append("--id", "1", stdin=lines, check=2).stderr)
        self.assertIn("requires --atomic", append("--format", "jsonl", stdin=lines, check=2).stderr)
        for words in (["--id", ""], ["--id", "1", "--producer", "p"], ["--id", "1", "--batch", "1"],
                      ["--topic", "cli", "--expect-key-lsn", "0"], ["--key", "ann", "--expect-key-lsn", "0"]):
            append(*words, "x", check=2)
        append("--atomic", "--format", "jsonl", stdin=lines)
        self.assertEqual(self.read("cli*"), ["a", "b", "d"])

    @long_tier
    def test_python_checks_its_arguments(self) -> None:
        log, pair = self.log(), [raftd.NewRecord("x", "a"), raftd.NewRecord("x", "b")]
        for records, options, words in (
                ("x", {"topic": "bad", "expect_key_lsn": 0}, "requires a topic and a key"),
                ("x", {"key": "k", "expect_key_lsn": 0}, "requires a topic and a key"),
                (pair, {"topic": "bad", "expect_key_lsn": 0}, "several keys"),
                ("x", {"expect": {("bad", "k"): 0, ("bad", b"k"): 1}}, "two conditions"),
                ("x", {"expect": {("bad", "k"): None}}, "LSN of key b'k' in topic bad must be an integer.*pass 0"),
                ("x", {"topic": "bad", "key": "k", "expect_key_lsn": None}, "pass 0 for a key that has no value"),
                ("x", {"expect": {("bad", 7): 0}}, "needs a topic and a key"),
                ("x", {"topic": "bad", "id": ""}, "id must not be empty")):
            self.assertRaisesRegex((TypeError, ValueError), words, log.append, records, **options)
        self.assertRaisesRegex(ValueError, "named producer", self.log(producer="job").append, "x", topic="bad", id="1")
        self.assertEqual(self.read("bad*"), [])

    def test_python_writers_of_one_key_lose_no_update(self) -> None:
        log = self.log()

        def increment(number: int) -> None:
            version = 0
            while True:
                try:
                    log.append(str(version), topic="race", key=str(number % 2), expect_key_lsn=version,
                               id=str(number) if number % 3 else None)
                    return
                except raftd.Refused as refusal:
                    self.assertEqual((refusal.code, refusal.details["key"]), ("key_changed", str(number % 2)))
                    self.assertIn("in topic race is", str(refusal))
                    version = refusal.details["key_lsn"]

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(increment, range(40)))
        records, versions = list(log.tail(topic="race")), {}
        self.assertEqual(len(records), 40)
        for record in records:
            self.assertEqual(int(record.data), versions.get(record.key, 0))
            versions[record.key] = record.lsn

    @long_tier
    def test_python_shares_a_request_among_the_keys_of_a_topic(self) -> None:
        for fault in ("", "request", "answer", "duplicate", "timeout"):
            topic, proxy = f"shared/{fault}x", self.start_proxy(fault)
            taken = self.log().append("old", topic=topic, key="taken").first_lsn
            results = self.append_together([proxy], *(
                lambda log, key=key, topic=topic: log.append(key, topic=topic, key=key, expect_key_lsn=0,
                                                             id=key if key == "c" else None)
                for key in ("a", "b", "c", "taken")))

            self.assertEqual([type(result) for result in results], [raftd.Committed] * 3 + [raftd.Refused], fault)
            self.assertEqual(results[3].details["key_lsn"], taken)
            self.assertEqual(sorted(self.read(topic)), ["a", "b", "c", "old"])
            if not fault:
                self.assertEqual(proxy.paths, ["/v1/appends"])

    @long_tier
    def test_a_named_producer_combines_no_append_with_a_key_condition(self) -> None:
        async def run() -> list:
            async with raftd.AsyncLog(self.url, producer="keys") as log:
                with log._log._get_queue(log._log._get_producer(), log._create_queue)._lock:
                    tasks = [asyncio.create_task(log.append("x", topic="named", key="k", **condition))
                             for condition in ({}, {"expect_key_lsn": 0})]
                    await asyncio.sleep(0)
                return await asyncio.gather(*tasks, return_exceptions=True)

        plain, conditional = asyncio.run(run())
        self.assertEqual(conditional.details["key_lsn"], plain.first_lsn)

    @long_tier
    def test_python_reports_only_a_reused_id_as_refused_after_a_lost_attempt(self) -> None:
        proxy = self.enterContext(LossyProxy(self.url))
        log = self.log(proxy.url)
        log.append("first", topic="lost", key="k", id="1")

        proxy.loses = "one answer"
        with self.assertRaises(raftd.Unknown) as caught:
            log.append("second", topic="lost", key="k", expect_key_lsn=0, id="2")
        self.assertEqual(caught.exception.details, {"id": "2"})
        self.assertRaisesRegex(raftd.Unknown, "cannot find out; repeat the append with the same ID", log.resolve,
                               caught.exception)

        proxy.loses = "one answer"
        self.assertEqual(self.refusal(log, "other", topic="lost", id="1").code, "id_reused")
        self.assertFalse(log.append("second", topic="lost", id="2").is_repeated)
        self.assertEqual(self.read("lost"), ["first", "second"])


if __name__ == "__main__":
    main()
