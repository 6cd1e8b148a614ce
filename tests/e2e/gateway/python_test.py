"""Tests the Python client: exactly-once, ordered delivery while leaders and gateways are killed, and the three
outcomes of an append on a connection that loses requests or responses."""

import concurrent.futures
import json
import os
import pickle
import re
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import unittest.mock
import urllib.error
import urllib.request

from client.python import raftd
from tests.harness.cluster import BASE_PORT, ROOT, TIMEOUT, Cluster, main, suspend, until
from tests.harness.lossy_proxy import LossyProxy
from tests.harness.tiers import fast_tier, long_tier

WRITERS = 8


def start_with_gateways(cluster):
    """Starts the cluster with a gateway for each of its three members and returns their URLs."""
    first = cluster.url()
    address, port = first.rsplit(":", 1)
    urls = [first] + [f"{address}:{int(port) + i}" for i in (1, 2)]
    file = cluster.dir / "cluster.toml"
    text = file.read_text()
    for name, url in zip(("n2", "n3"), urls[1:]):
        text = text.replace(f'data = "{name}"\n', f'data = "{name}"\nhttp = "{url.removeprefix("http://")}"\n')
    file.write_text(text)
    cluster.run("start")
    return urls


@long_tier
class Lookups(unittest.TestCase):
    def test_a_hanging_name_is_skipped_and_the_last_known_address_is_kept(self):
        real, released, hanging, lookups = socket.getaddrinfo, threading.Event(), {"a.test"}, []

        def look_up(host, *rest, **options):
            lookups.append(host)
            if host in hanging:
                released.wait(TIMEOUT)
                hanging.clear()
            return real("127.0.0.1" if host.endswith(".test") else host, *rest, **options)

        self.addCleanup(released.set)
        with Cluster(1) as cluster, unittest.mock.patch("socket.getaddrinfo", look_up):
            urls = [cluster.url().replace("127.0.0.1", host) for host in ("a.test", "b.test")]
            with raftd.Log(*urls, headers={"Host": "localhost"}) as log:
                log.append("one")
            hanging.add("b.test")
            lookups.clear()
            for _ in range(2):
                with raftd.Log(urls[1], headers={"Host": "localhost"}) as log:
                    log.append("more")
            self.assertEqual(hanging, {"a.test", "b.test"}, "an append waited for a lookup")
            self.assertEqual(lookups.count("b.test"), 1)


@long_tier
class SlowLinks(unittest.TestCase):
    """On a slow link, a health check can time out although the gateway is working."""

    def setUp(self):
        self.listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(TIMEOUT)
        url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.gateways = self.enterContext(raftd.Log(url, url, cluster="0" * 32))._get_producer().gateways

    def test_a_response_that_arrives_during_a_failed_check_is_used(self):
        def send():
            with self.gateways.request("GET", "/", None, raftd._deadline.Attempt(TIMEOUT)) as response:
                return response.status

        with concurrent.futures.ThreadPoolExecutor() as threads, \
             unittest.mock.patch.object(self.gateways, "_get_patience", lambda: TIMEOUT):
            status = threads.submit(send)
            request, check = (self.enterContext(self.listener.accept()[0]) for _ in range(2))
            request.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
            until(lambda: all(map(raftd._transfer.is_ready, self.gateways._reading.copy())), "the response arrives")
            check.close()
            self.assertEqual(status.result(), 204)

    def test_a_failed_check_does_not_end_a_large_upload(self):
        attempt = raftd._deadline.Attempt(TIMEOUT)
        self.listener.close()
        self.gateways._choose_check(0, None, attempt, "POST", bytes(100_000), is_stream=False)(TIMEOUT)
        self.assertFalse(self.gateways._hung)


class Failover(unittest.TestCase):
    @long_tier
    def test_records_commit_once_and_in_order(self):
        """Runs eight writers and a reader through three gateways while gateways and leaders are killed."""
        with Cluster(3, start=False) as cluster:
            urls = start_with_gateways(cluster)
            written = [[] for _ in range(WRITERS)]
            finished = threading.Event()

            def write(number):
                own = urls[number % 3:] + urls[:number % 3]
                with raftd.Log(*own, producer=f"job{number}", timeout=TIMEOUT) as log:
                    while not finished.is_set():
                        batch = [f"{number}: {len(written[number]) + i}" for i in range(3)]
                        log.append(*batch)
                        written[number] += batch

            def read():
                texts = []
                with raftd.Log(*reversed(urls)) as log:
                    for record in log.tail(follow=True):
                        self.assertEqual(record.lsn, len(texts) + 1)
                        texts.append(record.data.decode())
                        if texts[-1] == "end":
                            return texts

            def kill_gateway(name):
                os.kill(int((cluster.dir / name / "raftgate.pid").read_text()), signal.SIGKILL)

            with concurrent.futures.ThreadPoolExecutor(WRITERS + 1) as threads:
                reader = threads.submit(read)
                writers = [threads.submit(write, number) for number in range(WRITERS)]
                try:
                    for name in cluster.names:
                        for kill in (lambda: kill_gateway(name), lambda: cluster.kill(cluster.wait_leader())):
                            before = [len(texts) for texts in written]
                            until(lambda: all(len(texts) > old for texts, old in zip(written, before)),
                                  "a batch of each writer")
                            kill()
                            cluster.run("start")
                finally:
                    finished.set()
                    concurrent.futures.wait(writers, TIMEOUT)
                    cluster.run("append", "end")  # stops the reader, even after a failure
                for writer in writers:
                    writer.result(TIMEOUT)
                texts = reader.result(TIMEOUT)
            for number in range(WRITERS):
                self.assertEqual([text for text in texts if text.startswith(f"{number}: ")], written[number])
            for name in cluster.names:
                self.assertEqual([text for _, text in cluster.records(name)], texts)
            print(f"{len(texts)} records")

    def test_a_paused_gateway_is_left_before_any_timeout_expires(self):
        with Cluster(3, start=False) as cluster, concurrent.futures.ThreadPoolExecutor() as threads:
            urls = start_with_gateways(cluster)
            tail_log, consumer, reader, writer = (raftd.Log(*urls, timeout=1000) for _ in range(4))
            self.enterContext(unittest.mock.patch.object(raftd._http, "_ATTEMPT_S", 1000))
            self.enterContext(unittest.mock.patch.object(raftd._stream, "_STREAM_IDLE_S", 1000))
            writer.append("one")
            records, consumed = tail_log.tail(follow=True), []
            self.assertEqual([next(records).data, reader.get(1).data], [b"one", b"one"])
            pid = int((cluster.dir / "n1/raftgate.pid").read_text())
            try:
                threads.submit(consumer.consume, "c", consumed.append)
                until(lambda: reader.cursor("c") == 2, "the consumer has caught up")
                suspend(pid)
                calls = [threads.submit(next, records), threads.submit(reader.get, 1),
                         threads.submit(writer.append, "two")]
                until(lambda: len(consumed) == 2 and all(call.done() for call in calls), "all calls have failed over")
                self.assertEqual([call.result().data for call in calls[:2]], [b"two", b"one"])
            finally:
                os.kill(pid, signal.SIGCONT)
                for log in (tail_log, consumer, reader, writer):
                    log.close()
            self.assertEqual(cluster.records("n1"), [(1, "one"), (2, "two")])

    @long_tier
    def test_only_a_stream_leaves_a_gateway_that_is_cut_off(self):
        with Cluster(1) as cluster, raftd.Log(cluster.url(), cluster.url()) as log:
            def is_isolated():
                with urllib.request.urlopen(cluster.url() + "/healthz", timeout=TIMEOUT) as response:
                    return "Raftd-Isolated" in response.headers

            self.enterContext(unittest.mock.patch.object(raftd._http, "_SILENCE_S", TIMEOUT))
            gateways = log._get_producer().gateways
            until(lambda: not is_isolated(), "the gateway has connected")
            gateways._check_alive(0, None, TIMEOUT, is_stream=True, change=None)
            cluster.kill("n1")
            until(is_isolated, "the gateway reports that it is cut off")
            gateways._check_alive(0, None, TIMEOUT, is_stream=False, change=None)
            with self.assertRaisesRegex(raftd._transfer.LinkError, "cut off"):
                gateways._check_alive(0, None, TIMEOUT, is_stream=True, change=None)

    @long_tier
    def test_single_records_are_read_from_the_leader(self):
        """A follower would first ask the leader. The gateway still avoids a leader whose ping is unanswered."""
        with Cluster(3) as cluster:
            cluster.run("append", "one")
            for _ in range(30):
                with urllib.request.urlopen(cluster.url() + "/v1/records/1", timeout=TIMEOUT) as response:
                    self.assertEqual(response.read(), b"one")
            frames = {name: int(re.search(r"\btail_frames=(\d+)", cluster.run("debug", "dump", name).stdout)[1])
                      for name in cluster.names}
            self.assertGreater(frames.pop(cluster.wait_leader()), 2 * sum(frames.values()))

    @long_tier
    def test_a_new_reader_starts_at_the_gateway_that_responded_last(self):
        with Cluster(1) as cluster, raftd.Log(f"http://127.0.0.1:{BASE_PORT + 299}", cluster.url()) as log:
            log.append("one")
            with log._create_reader() as reader:
                self.assertEqual(reader._get_producer().gateways._current, 1)

    @long_tier
    def test_an_unused_async_tail_lets_the_program_exit_during_an_outage(self):
        program = f"import raftd; tail = raftd.AsyncLog('http://127.0.0.1:{BASE_PORT + 299}').tail('end', follow=True)"
        subprocess.run([sys.executable, "-B", "-c", program], cwd=ROOT / "client/python", timeout=TIMEOUT, check=True)

    @long_tier
    def test_another_cluster_at_the_address_is_refused(self):
        """After a restore from a backup, resuming by LSN alone would skip records or mix two logs."""
        with Cluster(1) as cluster:
            log = self.enterContext(raftd.Log(cluster.url()))
            log.append("one", "two")
            records = log.tail(follow=True)
            self.assertEqual([next(records).data, next(records).data], [b"one", b"two"])
        with Cluster(1) as cluster:
            cluster.run("append", 1, 2, 3)
            with self.assertRaises(raftd.Refused) as caught:
                next(records)
            self.assertEqual(caught.exception.code, "wrong_cluster")


class OneMember(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.url = cls.cluster.url()

    def setUp(self):
        def give_up(*_):
            raise AssertionError(f"timed out after {TIMEOUT} s")

        signal.signal(signal.SIGALRM, give_up)  # a tail would wait forever for a gateway
        signal.alarm(TIMEOUT)
        self.addCleanup(signal.alarm, 0)

    def log(self, *urls, **options):
        return self.enterContext(raftd.Log(*(urls or [self.url]), **options))

    def texts(self, prefix):
        """Returns the records that start with `prefix`."""
        return [item.data.decode() for item in self.log().tail("first", follow=False)
                if item.data.startswith(prefix.encode())]


class Outcomes(OneMember):
    @fast_tier
    def test_committed_append_returns_lsns(self):
        log = self.log()
        records = [b"", "Gr\u00fc\u00dfe", b"\xff\x00\n"]
        first = log.append(*records)
        self.assertEqual((first.count, first.last_lsn), (3, first.first_lsn + 2))
        self.assertEqual(log.append("one").first_lsn, first.last_lsn + 1)
        found = [item.data for item in log.tail(first.first_lsn, follow=False)]
        self.assertEqual(found, [b"", "Gr\u00fc\u00dfe".encode(), b"\xff\x00\n", b"one"])

    def test_cursor_names_that_are_not_utf8_stay_distinct(self):
        log, names = self.log(), {"caf\udce8", "caf\udce9"}
        for name in names:
            log.set_cursor(name, 1)
        self.assertLessEqual(names, set(log.cursors()))
        for name in names:
            self.assertEqual(log.cursor(name), 1)
            log.delete_cursor(name)

    @fast_tier
    def test_refused_append_raises_with_code(self):
        log = self.log()
        for code, records, options in (("condition_failed", ["x"], {"expect_lsn": 1 << 40}),
                                       ("too_large", [b"x" * ((1 << 20) + 1)], {})):
            with self.assertRaises(raftd.Refused) as caught:
                log.append(*records, **options)
            self.assertEqual(caught.exception.code, code)
        with self.assertRaises(TypeError):  # bytes(17) would be 17 zero bytes
            log.append(17)
        log.append("its number was still free")
        with self.assertRaises(raftd.Refused) as caught:
            raftd.Log("http://127.0.0.1:1", timeout=0.2).append("x")
        self.assertEqual(caught.exception.code, "unavailable")

    def test_unknown_outcome_can_be_resolved(self):
        with LossyProxy(self.url) as lossy:
            log = self.log(lossy.url, producer="settled", timeout=2)
            log.append("before")
            for loses in ("answer", "request"):
                lossy.loses = loses
                with self.assertRaises(raftd.Unknown) as caught:
                    log.append("lost " + loses)
                with self.assertRaises(raftd.Unknown):  # the batch can still be committed
                    log.resolve(caught.exception)
                lossy.loses = ""
                if loses == "answer":
                    lsn = log.resolve(caught.exception).first_lsn
                    self.assertEqual(self.cluster.run("get", lsn).stdout, "lost answer")
                else:
                    log.append("after")  # also resolves the lost batch
                    with self.assertRaises(raftd.Refused):
                        log.resolve(caught.exception)
            self.assertEqual(log.take_over(), 3)
        texts = [item.data for item in self.log().tail("first", follow=False)]
        self.assertEqual([texts.count(b"lost answer"), texts.count(b"lost request")], [1, 0])

    @fast_tier
    def test_opening_producer_fences_previous_owner(self):
        old, new = self.log(producer="taken"), self.log(producer="taken")
        old.append("one", "two")
        self.assertEqual(new.take_over(), 2)
        for _ in range(2):
            with self.assertRaises(raftd.Refused) as caught:
                old.append("three")
            self.assertEqual(caught.exception.code, "fenced")
        new.append("three")

    def test_delayed_open_does_not_fence_producer(self):
        """A paused gateway executes an open request that another gateway has already completed."""
        for name in (None, "late"):
            with LossyProxy(self.url) as lossy, unittest.mock.patch.object(raftd._http, "_ATTEMPT_S", 0.5):
                lossy.loses = "time"
                log = self.log(lossy.url, self.url, producer=name)
                lsn = log.append("one").last_lsn
                lossy.resume.set()
                until(lambda: lossy.late, "the delayed open request")
                self.assertEqual(log.append("two").last_lsn, lsn + 1)

    @fast_tier
    def test_fails_over_to_another_gateway(self):
        self.log().append("x")
        with LossyProxy(self.url) as lossy:
            lossy.loses = "patience"
            for bad in ("http://127.0.0.1:1", lossy.url):
                self.assertEqual(next(self.log(bad, self.url).tail(1, follow=True)).lsn, 1)
                self.log(bad, self.url, timeout=5).append("x")

    def test_cursor_change_with_lost_response_is_not_refused(self):
        with LossyProxy(self.url) as lossy:
            log = self.log(lossy.url)
            log.set_cursor("lossy", 1)
            lossy.loses = "one answer"
            log.delete_cursor("lossy")
            with self.assertRaises(raftd.Refused):
                log.delete_cursor("lossy")
            lossy.loses = "answer"
            with self.assertRaises(raftd.Error) as caught:
                self.log(lossy.url, timeout=2).set_cursor("lossy", 1)
            self.assertEqual((type(caught.exception), caught.exception.code), (raftd.Error, "unknown_outcome"))
            self.assertEqual(self.log().cursor("lossy"), 1)

    @fast_tier
    def test_cursors_and_positions_select_start_of_tail(self):
        log = self.log()
        lsn = log.append("a", "b", "c").first_lsn
        self.assertIsNone(log.cursor("reader"))
        log.set_cursor("reader", lsn + 1, hold=True)
        log.set_cursor("reader", lsn, advance=True)
        self.assertEqual(log.cursors()["reader"], lsn + 1)
        self.assertEqual(next(log.tail(log.cursor("reader"))).data, b"b")
        log.delete_cursor("reader")
        self.assertIsNone(log.cursor("reader"))
        self.assertEqual(next(log.tail("first")).lsn, 1)
        self.assertEqual(next(log.tail("-1h")).lsn, 1)
        self.assertEqual(list(log.tail("end", follow=False)), [])
        with self.assertRaises(raftd.Refused):
            next(log.tail("nowhere"))

    def test_a_tail_from_a_future_time_skips_earlier_records(self):
        log, real, seen = self.log(), raftd._stream.stream, []

        def stream_until_first_item(*arguments):
            log.append("too early")
            items = real(*arguments)
            seen.append(next(items).get("next"))
            items.close()
            log.close()
            yield from ()

        tomorrow = f"@{int(time.time()) + 86400}"
        self.assertEqual(list(log.tail(tomorrow, follow=False)), [])
        with unittest.mock.patch.object(raftd._reader, "stream", stream_until_first_item):
            list(log.tail(tomorrow, follow=True))
        self.assertEqual(seen, [None])

    @fast_tier
    def test_a_list_is_a_batch(self):
        self.assertEqual(self.log().append(["listed a", b"listed b"]).count, 2)
        self.assertEqual(self.texts("listed"), ["listed a", "listed b"])

    def test_exceptions_can_be_pickled(self):
        for error in (raftd.Refused("code", "message", "hint", {"next_lsn": 2}), raftd.Unknown("why", 1, 2)):
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))

    def test_a_lost_attempt_does_not_hide_a_failed_condition(self):
        with LossyProxy(self.url) as lossy:
            log = self.log(lossy.url)
            log.append("x")
            lossy.loses = "one answer"
            with self.assertRaises(raftd.Refused) as caught:
                log.append("y", expect_lsn=1 << 40)
            self.assertEqual(caught.exception.code, "condition_failed")

    def test_an_ambiguous_response_is_unknown(self):
        for loses in ("timeout", 503):
            with self.subTest(loses), LossyProxy(self.url) as lossy:
                log = self.log(lossy.url, timeout=2)
                log.append("x")
                lossy.loses = loses
                with self.assertRaisesRegex(raftd.Unknown, "resolve"):
                    log.append(f"ambiguous {loses}")
                lossy.loses = ""
                log.append(f"ambiguous {loses} was followed")
                self.assertEqual(len(self.texts(f"ambiguous {loses}")), 2)

    def test_a_request_that_a_proxy_repeats_is_committed_once(self):
        with LossyProxy(self.url) as lossy:
            log = self.log(lossy.url)
            log.append("x")
            lossy.loses = "duplicate"
            self.assertEqual(log.append("sent twice").count, 1)
            lossy.loses = ""
            self.assertEqual(len(self.texts("sent twice")), 1)

    def test_a_proxy_gets_credentials_and_its_refusal_is_reported(self):
        with LossyProxy(self.url) as lossy:
            lossy.loses = 401
            log = self.log(lossy.url.replace("//", "//me:p%40ss@"), timeout=TIMEOUT * 2)
            for call in (lambda: log.append("x"), log.cursors, lambda: next(log.tail(1, follow=True))):
                with self.assertRaisesRegex(raftd.Refused, "401") as caught:
                    call()
                self.assertEqual(caught.exception.code, "denied")
            self.assertEqual(lossy.authorization, "Basic bWU6cEBzcw==")
        with self.assertRaisesRegex(ValueError, "unencrypted"):
            raftd.Log("http://me:secret@log.example.org")

    def test_resume_checks_the_input(self):
        log = self.log(producer="resumed input")
        self.assertEqual(list(log.resume("abc")), ["a", "b", "c"])
        log.append("a")
        log.append("b", "c")
        for different in ("xyzw", "xbcd", "abxd", "ab"):
            with self.assertRaises(raftd.Refused) as caught:
                self.log(producer="resumed input").resume(different)
            self.assertEqual(caught.exception.code, "different_input")
        self.assertEqual(list(log.resume("abcd")), ["d"])
        self.assertEqual(log.take_over(), 3)

    def test_an_anonymous_producer_has_no_name_and_is_closed(self):
        with LossyProxy(self.url) as lossy, raftd.Log(lossy.url, timeout=2) as log:
            log.append("x")
            lossy.loses = "answer"
            with self.assertRaises(raftd.Unknown) as caught:
                log.append("x")
            lossy.loses = ""
            log.resolve(caught.exception)
            url = f"{self.url}/v1/producers/{caught.exception.details['producer']}"
            with urllib.request.urlopen(url) as response:
                self.assertIsNone(json.load(response)["name"])
        with self.assertRaisesRegex(urllib.error.HTTPError, "404"):
            urllib.request.urlopen(url)

    def test_a_delayed_request_does_not_overwrite_a_newer_one(self):
        direct = self.log()
        lsn = direct.append("a", "b").last_lsn
        direct.set_cursor("deleted late", 1)
        successor = self.log(producer="opened late")
        for delayed, newer, check in (
                (lambda log: log.set_cursor("set late", 1), lambda: direct.set_cursor("set late", lsn),
                 lambda: direct.cursor("set late") == lsn),
                (lambda log: log.delete_cursor("deleted late"), lambda: direct.set_cursor("deleted late", lsn),
                 lambda: direct.cursor("deleted late") == lsn),
                (lambda log: log.take_over(), successor.take_over, lambda: successor.append("not fenced"))):
            with LossyProxy(self.url) as lossy, unittest.mock.patch.object(raftd._http, "_ATTEMPT_S", 0.5):
                lossy.loses = "time"
                delayed(self.log(lossy.url, self.url, producer="opened late"))
                newer()
                lossy.resume.set()
                until(lambda: lossy.late, "the delayed request")
            self.assertTrue(check())

    def test_a_retry_does_not_overwrite_a_newer_change(self):
        direct = self.log()
        lsn = direct.append("a", "b").last_lsn
        with LossyProxy(self.url) as lossy, concurrent.futures.ThreadPoolExecutor(1) as threads:
            lossy.loses = "delay"
            older = threads.submit(self.log(lossy.url).set_cursor, "retried", 1)
            until(lambda: direct.cursor("retried"), "the first attempt")
            direct.set_cursor("retried", lsn)
            lossy.resume.set()
            self.assertEqual(getattr(older.exception(), "code", None), "unknown_outcome")
        self.assertEqual(direct.cursor("retried"), lsn)


@long_tier
class ConsumerOutage(unittest.TestCase):
    """Stops the cluster while a consumer processes the last record. tests/simulated/cluster/consumer_test.cpp has the
    same cases for C++."""

    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
        self.log = self.enterContext(raftd.Log(self.cluster.url(), timeout=2))
        self.cluster.run("append", "last")
        self.failed_saves = 0

    def consume(self, after_second_failure, **options):
        def change_cursor(*arguments, real=self.log._change_cursor):
            try:
                return real(*arguments)
            except raftd.Error:
                self.failed_saves += 1
                if self.failed_saves == 2:
                    after_second_failure()
                raise

        def handle(record):
            if record.data == b"last":
                self.log._change_cursor = change_cursor
                self.cluster.run("stop")
            else:
                self.log.close()

        self.log.consume("c", handle, **options)

    def test_following_consumer_waits_to_save(self):
        def end_outage():
            self.cluster.run("start")
            self.cluster.run("append", "late")

        self.consume(end_outage)
        self.assertEqual(self.cluster.run("cursor", "get", "c").stdout, "3\n")

    def test_waiting_consumer_can_be_stopped(self):
        self.assertRaises(raftd.Error, self.consume, self.log.close)
        self.assertEqual(self.failed_saves, 3)  # including the final attempt

    def test_consumer_that_does_not_follow_fails(self):
        self.assertRaises(raftd.Error, self.consume, self.log.close, follow=False)
        self.assertEqual(self.failed_saves, 2)  # including the final attempt


@long_tier
class Restores(unittest.TestCase):
    def test_clients_refuse_to_continue_after_restore(self):
        with Cluster(1) as cluster:
            running = self.enterContext(raftd.Log(cluster.url(), producer="job"))
            for text in "abc":
                running.append(text)
            listing, waiting = (self.enterContext(raftd.Log(cluster.url())) for _ in range(2))
            listing.cursors()
            self.assertEqual(list(waiting.tail("end", follow=False)), [])
            streaming = self.enterContext(raftd.Log(cluster.url()))
            self.assertEqual(next(streaming.tail(3, follow=True)).lsn, 3)
            backup, restored = cluster.work / "backup.tar", cluster.work / "restored"
            cluster.run("snapshot", "save", backup)
            cluster.run("stop")
            cluster.run("snapshot", "restore", backup, restored, "--to", 2, "--base-port", BASE_PORT)
            cluster.dir = restored
            cluster.configure("n1", "log", segment_bytes="4MiB")
            cluster.run("start")
            restarted = self.enterContext(raftd.Log(cluster.url(), producer="job"))
            for code, call in (("wrong_cluster", lambda: running.append("d")),
                               ("wrong_cluster", lambda: running.set_cursor("reader", 1)),
                               ("wrong_cluster", lambda: next(running.tail(1, follow=True))),
                               *(("wrong_cluster", lambda log=log: next(log.tail(1, follow=True)))
                                 for log in (listing, waiting, streaming)),
                               ("uncertain", restarted.take_over), ("uncertain", lambda: restarted.resume("abc"))):
                with self.assertRaises(raftd.Refused) as caught:
                    call()
                self.assertEqual(caught.exception.code, code)
            self.assertIn("use a new producer name", str(caught.exception))
            self.assertEqual(cluster.records("n1"), [(1, "a"), (2, "b")])


if __name__ == "__main__":
    main()
