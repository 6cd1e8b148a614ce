"""Tests atomic appends with the Python client and a real gateway. Without these tests, a retry could report a committed
transfer as refused, or a condition could match a topic that was recreated."""

import concurrent.futures
import itertools
import json

from client.python import raftd
from client.python.raftd import NewRecord
from tests.e2e.gateway.python_test import OneMember
from tests.harness.cluster import main, until
from tests.harness.lossy_proxy import LossyProxy


def records(*topics):
    return [NewRecord(str(number), topic=topic) for number, topic in enumerate(topics)]


class Atomic(OneMember):
    def refuse(self, call, *arguments, **options):
        """Returns the code, the topic and the next position of the refusal that `call` must raise."""
        with self.assertRaises(raftd.Refused) as caught:
            call(*arguments, **options)
        return caught.exception.code, *map(caught.exception.details.get, ("topic", "next_position"))

    def recreate(self, name):
        other = self.log()
        other.delete_topic(name)
        other.append("new", topic=name)

    def test_all_records_are_committed_or_none(self):
        log = self.log()
        first = log.append(*records("s/a", "s/b", ..., "s/a"), NewRecord("x", key="k", topic="s/b"), expect={"s/a": 1})
        lsn = first.first_lsn
        self.assertEqual(first, raftd.Committed(lsn, lsn + 4, 5))
        self.assertEqual([(record.topic, record.position, record.key) for record in log.tail(lsn)],
                         [("s/a", 1, None), ("s/b", 1, None), (None, None, None), ("s/a", 2, None), ("s/b", 2, b"k")])

        for topics in ("s/a", "s/b"), ("s/a",), ("s/b",):
            self.assertEqual(self.refuse(log.append, records(*topics), expect={"s/b": 2}),
                             ("condition_failed", "s/b", 3))
        self.assertEqual(self.refuse(log.append, records("s/a"), expect={"s/c": 1}), ("no_topic", "s/c", None))
        self.assertEqual(self.refuse(log.append, records("s/a", "s/b"), expect_lsn=lsn)[0], "condition_failed")
        self.assertRaisesRegex(TypeError, "may not exist", records, "s/a", log.topic("s/c"))
        self.assertRaisesRegex(raftd.Refused, "line 65: ", log.append, records(*["s/a", "s/b"] * 33))
        self.assertRaisesRegex(raftd.Refused, "line 2: ", log.append, records("s/a", "no spaces"), expect={"s/a": 3})

        self.assertEqual(log.append(b"y", topic="s/a", expect_position=3, expect={log.topic("s/b"): 3}),
                         raftd.Committed(lsn + 5, lsn + 5, 1, 3, 3))
        self.assertEqual(log.append(records("s/a", "s/b"), expect_lsn=lsn + 6).count, 2)

    def test_every_read_tells_where_an_append_ends_for_it(self):
        def flags(read):
            return "".join("+" if record.is_continued else "." for record in read)

        def append_all():
            for topics in "aab", "aba", "bz", "za", "a":
                log.append(records(*(f"e/{topic}" if topic != "z" else "outside" for topic in topics)))

        log, expected = self.log(), {None: "++.++.+.+..", "e/*": "++.++....", "e/a": "+.+...", "e/b": "..."}
        log.create_topic("e/a")
        log.create_topic("e/b")
        first = log.append("before").last_lsn + 1

        # The second round finds the followers on the gateway's shared tail.
        followers = {topic: log.tail("end", topic=topic or ..., follow=True) for topic in expected}
        for _ in range(2):
            append_all()
            for topic, text in expected.items():
                self.assertEqual(flags(itertools.islice(followers[topic], len(text))), text, topic)

        for topic, text in expected.items():
            self.assertEqual(flags(log.tail(1 if topic else first, topic=topic or ...)), 2 * text, topic)
        lines = self.cluster.run("tail", "--topic", "e/*", "-o", "jsonl").stdout
        self.assertEqual([json.loads(line).get("continued") for line in lines.splitlines()[:3]], [True, True, None])
        self.cluster.run("append", "--format", "jsonl", "--topic", "copy", "--ignore-topics", stdin=lines)
        self.assertEqual(self.cluster.run("tail", "--topic", "e/*", "--count", 3, "--with-topic").stdout,
                         "e/a\t0\ne/a\t1\ne/b\t2\n")

    def test_invalid_arguments_send_nothing(self):
        log, topic = self.log("http://127.0.0.1:1"), raftd.Topic("a", 7, 1)
        for error, topics, options in ((ValueError, "ab", {"topic": "a"}), (ValueError, ["a", "b*"], {}),
                                       (ValueError, [topic, raftd.Topic("a", 8, 1)], {}), (TypeError, ["a", 1], {}),
                                       (ValueError, "ab", {"expect": {"a": 0}}), (TypeError, "a", {"expect": 7}),
                                       (ValueError, "ab", {"expect": {"a": 1, topic: 1}}),
                                       (ValueError, "ab", {"expect": {"a": 1}, "expect_lsn": 1}),
                                       (ValueError, "ab", {"expect_position": 1}),
                                       (TypeError, "a", {"expect": {None: 1}})):
            with self.subTest(topics=topics, options=options):
                self.assertRaises(error, log.append, records(*topics), **options)

    def test_only_the_pin_of_the_missing_topic_is_dropped(self):
        log = self.log()
        log.append(records("p/a", "p/b"))
        self.recreate("p/a")
        self.recreate("p/b")
        self.assertEqual(self.refuse(log.append, records("p/a", "p/b"), expect={"p/b": 2}), ("no_topic", "p/b", None))
        self.assertEqual(self.refuse(log.append, records("p/a"), expect={"p/b": 2}), ("no_topic", "p/b", None))
        log.append(records("p/a", "p/b"))
        self.assertEqual([topic.next_position for topic in log.topics("p/")], [3, 3])

    def test_a_retry_succeeds_after_a_topic_was_recreated(self):
        direct = self.log()
        for has_seen_topics, recreated in (True, "r/b"), (False, "r/b"), (True, "r/c"), (False, "r/c"):
            direct.append(records("r/a", "r/b", "r/c"))
            lsn = direct.append("mark").last_lsn
            with LossyProxy(self.url) as lossy, concurrent.futures.ThreadPoolExecutor(1) as threads:
                log = self.log(lossy.url)
                log.append("opens the producer")
                if has_seen_topics:
                    log.topics("r/")

                lossy.loses = "delay"
                append = threads.submit(log.append, records("r/a", "r/b"),
                                        expect={"r/c": direct.topic("r/c").next_position})
                until(lambda: direct.get("end").lsn == lsn + 3, "the first attempt")
                self.recreate(recreated)
                lossy.resume.set()
                self.assertEqual(append.result(), raftd.Committed(lsn + 2, lsn + 3, 2))
            self.assertEqual(direct.get("end").lsn, lsn + 4)

    def test_resume_compares_an_atomic_append_as_a_whole(self):
        log, source = self.log(producer="transfers"), records("i/a", "i/b", "i/a", "i/c")
        log.append(source[:2], expect={"i/a": 1})
        log.append(source[2])
        self.assertEqual(list(log.resume(source)), source[3:])
        self.assertEqual(self.refuse(log.resume, records("i/b", "i/a", "i/a"))[0], "different_input")
        self.assertEqual(self.refuse(log.resume, records("i/a", "i/new", "i/a"))[0], "no_topic")
        self.assertEqual([topic.name for topic in log.topics("i/")], ["i/a", "i/b"])


if __name__ == "__main__":
    main()
