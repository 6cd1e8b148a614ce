"""Tests how the dashboard finds records in a real browser: by key, by text, by time and through its URL. Also tests
that the page stops showing a record that is removed, and that an open page costs the gateway little."""

import base64
import json
import time
import urllib.parse

from tests.harness.cluster import Cluster, main, until
from tests.harness.dashboard import IS_OPEN, MARKUP, RECORD_TEXT, RECORDS, PageTest, node
from tests.harness.tiers import long_tier

MARKED = node("#records [aria-current] .lsn") + "?.textContent"
POLL_SECONDS = 5


def numbered(first, last):
    """Returns the previews of the records from `first` to `last` that append_numbered() has appended."""
    return [f"r{number}" for number in range(last, first - 1, -1)]


class RecordsTest(PageTest):
    def setUp(self):
        self.open(Cluster(1))

    def append_numbered(self, last, query=""):
        self.send("POST", "/v1/records?format=lines" + query, "\n".join(reversed(numbered(1, last))).encode())

    def go(self, fragment):
        self.browser.run(f"location.hash = {json.dumps(fragment)}")

    def reads(self):
        return [url for url in self.requested_urls() if "/v1/records" in url]


class Keys(RecordsTest):
    @long_tier
    def test_a_history_uses_the_index_and_is_paged_and_followed(self):
        self.append({"topic": "orders", "key": "17", "data": text} for text in reversed(numbered(1, 60)))
        self.append({"topic": "orders", "key": f"other-{i}", "data": "x"} for i in range(5000))
        self.open_link("#topic=orders&key=17")
        self.wait_for_records(["17" + text for text in numbered(11, 60)])
        self.assertEqual(self.text("#heading"), "History of 17 in orders")
        self.assertIn("last=51", self.reads()[-1])
        self.assertIn("record_key=17", self.reads()[-1])

        self.click("#older")
        self.wait_for_records(["17" + text for text in numbered(1, 10)])
        self.assertEqual(self.browser.run(node("#older") + ".ariaDisabled"), "true")
        self.click("#pause")
        self.append([{"topic": "orders", "key": "17", "tombstone": True}])
        self.browser.wait(f"{RECORDS}[0] === '17(tombstone)'", "the new record of the key")

    @long_tier
    def test_a_key_links_to_its_history_whatever_its_bytes(self):
        keys = [MARKUP.encode(), b"\0\xc8", b" a+b&c=%41#d ", "ü".encode(), b""]
        self.append({"topic": "t", "key_base64": base64.b64encode(key).decode(), "data": data}
                    for data in "ab" for key in keys)
        for i in range(len(keys)):
            self.open_link("")
            self.click(f"#records tr:nth-child({len(keys) - i}) a.key")
            self.wait_for_rows("records", [0], [[str(i + 6)], [str(i + 1)]])
            self.reload()
            self.click("#lookup button")
            self.wait_for_rows("records", [0], [[str(i + 6)], [str(i + 1)]])
            self.assertEqual(self.browser.run("document.images.length"), 0)

    def test_finds_a_key_in_patterns_and_partitions(self):
        self.cluster.run("topic", "create", "clicks", "--partitions", 2)
        self.append({"topic": topic, "key": key, "data": topic}
                    for topic in ("shop/a", "shop/b", "mail", "clicks:1") for key in "kj")
        self.wait_for_text("#topics", "mail")
        for scope, topics in (("shop/*", ["shop/b", "shop/a"]), ("clicks", ["clicks:1"]),
                              ("", ["clicks:1", "mail", "shop/b", "shop/a"])):
            self.submit(scope=scope, key=" k ")
            self.wait_for_records(["k" + topic for topic in topics])
        self.click("#records .lsn")
        self.wait_for_text("#meta", "position 1 in clicks:1")
        self.click("#close")

        self.submit(scope="shop/*", key="")
        self.wait_for_records(["jshop/b", "kshop/b", "jshop/a", "kshop/a"])
        self.append([{"key": "loose", "data": "without a topic"}])
        self.submit(scope="", key="loose")
        self.wait_for_text("#records", "No topic has a record with this key.")
        self.submit(scope="mail", key="absent")
        self.wait_for_text("#records", "No record has this key.")
        self.cluster.run("trim", "--topic", "mail", "--before", 2, "--yes")
        self.submit(scope="mail", key="k")
        self.wait_for_text("#records", "may have been trimmed")
        self.submit(scope="a*b", key="k")
        self.wait_for_text("#records", "Cannot read the records")

    @long_tier
    def test_a_history_includes_a_partition_that_is_added_while_it_is_open(self):
        self.append([{"topic": "t", "key": "k", "data": "before"}])
        self.click("#records a.key")
        self.wait_for_text("#heading", "History of k in t")
        self.wait_for_records(["kbefore"])
        self.cluster.run("topic", "create", "t", "--partitions", 2, "--yes")
        self.append([{"topic": "t:1", "key": "k", "data": "after"}])
        self.wait_for_records(["kafter", "kbefore"])

    @long_tier
    def test_the_lag_of_a_pattern_is_shown_and_ranked_as_an_upper_bound(self):
        self.append({"topic": topic, "data": "a"} for topic in ("shop/a", "mail", "mail", "mail", "shop/a"))
        for name, start, scope in (("few", "first", "shop/*"), ("many", "first", "mail"), ("none", "end", "shop/*")):
            self.cluster.run("cursor", "set", name, start, "--topic", scope)
        self.wait_for_rows("cursors", [0, 2],
                           [["many in mail", "3"], ["few in shop/*", "at most 5"], ["none in shop/*", "0"]])
        self.assertRegex(self.cluster.run("cursor", "list").stdout, r"(?s)few .* 1 +<=5 .*none .* 6 +0 ")

    @long_tier
    def test_lists_the_cursors_of_the_patterns_that_cover_a_topic(self):
        self.cluster.run("topic", "create", "audit", "--partitions", 2)
        self.append({"topic": topic, "data": "a"} for topic in ("audit/login", "audit", "audit:1"))
        for name, scope in (("archive", "audit/*"), ("partitions", "audit@*"), ("other", "mail/*")):
            self.cluster.run("cursor", "set", name, "first", "--topic", scope)
        self.go("#topic=audit/login")
        self.wait_for_rows("cursors", [0], [["archive in audit/*"]])
        self.go("#topic=audit:1")
        self.wait_for_rows("cursors", [0], [["partitions in audit@*"]])


class Search(RecordsTest):
    @long_tier
    def test_finds_text_anywhere_in_the_range_and_in_the_record(self):
        self.append([{"data": "order A-17"}, {"data": "x" * 70_000 + "far"}, {"data": r'{"name":"M\u00fcller","n":5}'},
                     {"data": "h", "headers": [{"name": "trace", "value": "beef"}]},
                     {"data_base64": base64.b64encode(b"\xffbinary").decode()}])
        self.append_numbered(50_000)
        self.wait_for_rows("records", [0], [["50005"], ["50004"], ["50003"]])
        self.submit(filter="a-17")
        self.wait_for_records(["order A-17"])
        self.wait_for_text("#heading", "1 matching record")
        self.assertEqual(self.text("#scanned"), "Searched LSNs 1 to 50,005.")

        for text, lsn in (("far", 2), ("müller", 3), ('  "n": 5 ', 3), ("BEEF", 4), ("binary", 5),
                          ("trace: beef", 4), ("trace=beef", 4)):
            self.go("#to=9&find=" + urllib.parse.quote(text))
            self.browser.wait(f"{node('#filter')}.value === {json.dumps(text)}", "the next search")
            self.wait_for_rows("records", [0], [[str(lsn)]])

    def test_find_and_jump_use_the_topic_and_the_key_that_were_typed(self):
        self.append({"topic": topic, "key": key, "data": topic + " hit"} for topic in "ab" for key in "jk")
        self.submit(scope="a", key="k", filter="hit")
        self.wait_for_records(["ka hit"])
        self.submit(scope="b", key="", target="1")
        self.wait_for_records(["kb hit", "jb hit"])

    @long_tier
    def test_covers_all_partitions_unless_the_view_has_a_position(self):
        self.cluster.run("topic", "create", "clicks", "--partitions", 2)
        self.append([{"topic": "clicks:1", "data": "needle"}, {"topic": "clicks", "data": "hay"}])
        self.go("#topic=clicks&find=needle")
        self.wait_for_text("#heading", "1 matching record in clicks@*")
        self.go("#topic=clicks&record=1")
        self.wait_for_text("#record pre", "hay")
        self.wait_for_text("#heading", "Newest records in clicks@0")

    @long_tier
    def test_pages_through_the_matches_in_both_directions(self):
        self.append_numbered(12_000, "&topic=t")
        matches = [text for text in numbered(1, 12_000) if "00" in text]
        for scope in ("t", "t*"):
            self.open_link(f"#topic={scope}&find=00")
            self.wait_for_records(matches[:50])
            for button, start in (("#older", 50), ("#older", 100), ("#newer", 50), ("#newer", 0)):
                self.click(button)
                self.wait_for_records(matches[start:start + 50])

    @long_tier
    def test_shows_its_progress_and_can_be_stopped(self):
        self.append_numbered(5000)
        self.wait_for_rows("records", [0], [["5000"], ["4999"], ["4998"]])
        # The third request of the search never gets a response.
        self.browser.run("""window.left = 2; void (fetch = ((real) => (path, options) =>
            path.includes('from=') && left-- === 0 ? new Promise(() => {}) : real(path, options))(fetch))""")
        self.submit(filter="absent")
        self.browser.wait("left < 0", "the third request")
        self.assertEqual(self.text("#heading"), "Searching…")
        self.assertGreater(self.browser.run(node("#progress") + ".value"), 0)

        self.click("#stop")
        stopped = self.text("#scanned")
        self.assertRegex(stopped, r"^Searched LSNs 4,\d+ to 5,000\. Older continues")
        self.reload()
        self.wait_for_text("#scanned", stopped)
        self.assertEqual(self.text("#heading"), "No match in this range")
        self.click("#older")
        self.wait_for_text("#scanned", "Searched LSNs 1 to 4,")


@long_tier
class Navigation(RecordsTest):
    def test_back_and_reload_restore_each_view(self):
        browser = self.browser
        self.append_numbered(200, "&topic=t")
        steps = [(lambda: self.click("#topics a"), numbered(151, 200), ""),
                 (lambda: self.click("#older"), numbered(101, 150), ""),
                 (lambda: self.submit(target="60"), numbered(35, 84), ""),
                 (lambda: self.submit(filter="r20"), ["r200", "r20"], ""),
                 (lambda: self.click("#records .lsn"), ["r200", "r20"], "r200")]

        def check(records, opened):
            self.wait_for_records(records)
            browser.wait(f"({IS_OPEN} ? {RECORD_TEXT} : '') === '{opened}'", f"the dialog with {opened!r}")
            self.assertEqual(browser.run(node("#filter") + ".value"), "r20" if len(records) == 2 else "")

        for step, *expected in steps:
            step()
            check(*expected)
            browser.run("window.isOld = true")
            browser.call("Page.reload")
            browser.wait("!window.isOld && document.readyState === 'complete'", "the reload")
            check(*expected)
        for _, *expected in reversed(steps[:-1]):
            browser.run("history.back()")
            check(*expected)

    def test_a_jump_brings_its_record_onto_the_screen(self):
        self.append_numbered(200, "&topic=t")
        is_on_screen = """((row) => row?.cells[0].textContent === '100' && row.contains(document.elementFromPoint(
            row.getBoundingClientRect().x + 5, row.getBoundingClientRect().bottom - 2)))"""
        for width, height in ((1366, 700), (360, 640)):
            self.browser.set_viewport(width, height, "light")
            self.open_link("#topic=t")
            self.wait_for_records(numbered(151, 200))
            self.browser.run("scrollTo(0, 0)")
            self.submit(target="100")
            self.browser.wait(f"{is_on_screen}({node('#records tr[aria-current]')})", "the record on the screen")

    def test_a_hostile_link_stays_text_and_leaves_the_page_working(self):
        self.append_numbered(1)
        self.open_link("#topic=" + urllib.parse.quote("\u202e" + MARKUP))
        self.wait_for_text("#failure", "\\u202e" + MARKUP)
        self.assertEqual(self.text("#heading"), "Newest records in \\u202e" + MARKUP)
        self.open_link("#find=" + "a," * 1000)
        self.wait_for_text("#heading", "No matching records")
        for fragment in ("#find=" + "a," * 20_000, "#at=0&record=0"):
            self.open_link(fragment)
            self.wait_for_records(["r1"])
            self.assertEqual((self.text("#heading"), self.browser.run(IS_OPEN)), ("Newest records", False))

    def test_jumps_to_the_times_that_it_prints_and_refuses_invalid_ones(self):
        browser = self.browser
        browser.call("Emulation.setTimezoneOverride", timezoneId="Europe/Berlin")
        self.append_numbered(3)
        self.reload()
        self.wait_for_records(numbered(1, 3))
        for section in ("#records", "#events"):
            self.assertIn("Times in Europe/Berlin", self.text(section))
        printed = self.text("#records td:nth-child(3)")
        for text in ("12:99", "24:00", "2027-02-30", "13-01 10:00", "2027-03-28 02:30", "2026-10-25 02:30", "0", "x"):
            self.submit(target=text)
            self.assertRegex(self.text("#notice"), f"^({text} is not a valid|This time|Cannot jump to {text})")
            self.assertEqual(browser.run("location.hash"), "")

        year = browser.run("new Date().getFullYear()")
        for text, moment in (("2020-01-08", "2020-01-07T23:00:00.000Z"), ("01-01 01:30", f"{year}-01-01T00:30:00.000Z"),
                           ("2020-07-08 14:30", "2020-07-08T12:30:00.000Z"),
                           ("2020-07-08 14:30:05.25Z", "2020-07-08T14:30:05.250Z"),
                           ("2020-07-08T14:30-0130", "2020-07-08T16:00:00.000Z")):
            self.submit(target=text)
            self.assertEqual(browser.run("location.hash"), "#at=" + moment)
        for text, lsn in (("2020-01-08", 1), ("2", 2), (printed, 1), ("3", 3), ("-2h", 1), ("2", 2), ("@86400", 1),
                          ("3", 3), ("2020-01-08 10:00:00+00", 1), ("2", 2), ("Wed, 08 Jan 2020 10:00:00 GMT", 1)):
            self.submit(target=text)
            browser.wait(f"{MARKED} === '{lsn}'", f"the jump to {text}")
        self.submit(target=f"@{year + 10}011006")
        browser.wait("document.querySelector('#records').textContent.includes('could be a date')", "the refusal")
        self.submit(target="4,000")
        self.wait_for_text("#notice", "No records at or after LSN 4,000.")


@long_tier
class Removal(RecordsTest):
    def wait_until_gone(self, text):
        self.browser.wait(f"![...document.querySelectorAll('#page, #record')].some((part) => "
                          f"part.textContent.includes('{text}'))", f"the removal of {text}")

    def test_a_trim_of_the_log_reaches_a_jump_and_the_dialog(self):
        self.append_numbered(2000)
        self.submit(target="1000")
        self.click("#records [aria-current] .lsn")
        self.wait_for_text("#record pre", "r1000")
        self.cluster.run("trim", "--before", 1010, "--yes")
        self.wait_until_gone("r1000")
        self.wait_for_records(numbered(1010, 1024))
        self.wait_for_text("#record", "This record was trimmed")
        self.assertIn("35 records", self.text("#notice"))

    def test_a_link_into_a_trimmed_topic_opens_without_a_failure(self):
        self.append_numbered(20, "&topic=t")
        self.cluster.run("trim", "--topic", "t", "--before", 18, "--yes")
        # The page learns the first position from the topic's description, while a read is being refused.
        self.browser.call("Page.addScriptToEvaluateOnNewDocument", source="""{
            const real = fetch, refusal = Promise.withResolvers();
            window.fetch = async (path, options) => {
                if (path.includes('first=true')) await refusal.promise;
                const response = await real(path, options);
                if (response.status === 410) refusal.resolve();
                while (response.status === 410 && document.getElementById('about-topic').hidden)
                    await new Promise((done) => setTimeout(done, 10));
                return response;
            };
        }""")
        for view in ("find=r", "at=19"):
            self.open_link("#topic=t&" + view)
            self.browser.wait(f"{RECORDS}.length > 0 || {node('#failure')}?.textContent", "the end of the read")
            self.assertEqual((self.text("#failure"), self.browser.run(RECORDS)), ("", numbered(18, 20)))

    def test_a_search_and_a_jump_say_that_records_were_trimmed(self):
        self.append({"topic": "t", "key": "k", "data": text} for text in ("old", "old", "new", "new"))
        self.cluster.run("trim", "--topic", "t", "--before", 3, "--yes")
        for scope in ("", "topic=t&", "topic=t*&", "topic=t&key=k&"):
            with self.subTest(scope):
                self.open_link(f"#{scope}find=old")
                self.wait_for_text("#heading", "No matching records")
                self.assertRegex(self.text("#scanned"), "Records before (LSN|position) 3 may have been trimmed")
            for target, notice in (("2020-01-01T00:00:00Z", "that time may have been trimmed"), ("2", "trimmed"),
                                   ("3", "^$")):
                with self.subTest(scope + target):
                    self.open_link(f"#{scope}at={target}")
                    self.browser.wait(f"{MARKED} === '3'", "the first record that remains")
                    self.assertRegex(self.text("#notice"), notice)

    def test_a_trim_of_a_topic_reaches_each_kind_of_list(self):
        for number, (view, shown) in enumerate((("to=1", 1), ("topic=t1&to=1", 1), ("topic=t*", 1), ("find=secret", 2),
                                                ("topic=t4&key=k&to=999", 2), ("topic=t5", 2))):
            topic = f"t{number}"
            self.append([{"topic": topic, "key": "k", "data": "secret"}] * shown)
            self.go("#" + view)
            self.wait_for_records(["ksecret"] * shown)
            self.cluster.run("trim", "--topic", topic, "--before", "end", "--yes")
            self.wait_for_records([])
            self.wait_for_text("#notice", "Trimmed, deleted or compacted")
        self.wait_for_text("#records", "All records were trimmed")
        self.assertNotIn("No records yet", self.text("#records"))

    def test_a_deleted_topic_leaves_the_results_of_a_search_and_the_dialog(self):
        for topic in ("kept", "gone", "kept", "gone"):
            self.append([{"topic": topic, "data": f"hit in {topic}"}] + [{"data": "filler"}] * 100)
        self.go("#find=hit&record=304")
        self.wait_for_text("#record pre", "hit in gone")
        self.browser.wait(f"{RECORDS}.length === 4", "the matches")
        self.cluster.run("topic", "delete", "gone", "--yes")
        self.wait_until_gone("hit in gone")
        self.wait_for_records(["hit in kept"] * 2)

    def test_a_compacted_record_leaves_a_history(self):
        self.append({"topic": "users", "key": "ann", "data": plan} for plan in ("free", "paid"))
        self.go("#topic=users&key=ann")
        self.wait_for_text("#heading", " in users")
        self.wait_for_records(["annpaid", "annfree"])
        self.click("#pause")
        self.cluster.run("retention", "set", "--topic", "users", "--compact", "--yes")
        self.send("POST", "/v1/erase?ticket=new")
        self.wait_for_records(["annpaid"])

    def test_a_list_that_cannot_be_updated_says_so(self):
        self.append_numbered(1)
        self.wait_for_records(["r1"])
        self.browser.run("""window.real = fetch; void (fetch = async (path, options) => !path.includes('v1/records')
            ? real(path, options) : Response.json({error: {code: 'damaged', message: 'corrupt'}}, {status: 502}))""")
        self.append([{"data": "r2"}])
        self.wait_for_text("#failure", "Cannot update the records: corrupt.")
        self.browser.run("void (fetch = real)")
        self.wait_for_records(["r2", "r1"])
        self.browser.wait(node("#failure") + ".hidden", "the end of the failure")

    def test_the_newest_records_are_found_behind_a_deleted_topic(self):
        self.append_numbered(60)
        self.append([{"topic": "gone", "data": "secret"}] * 3000)
        self.wait_for_records(["secret"] * 50)
        self.cluster.run("topic", "delete", "gone", "--yes")
        self.wait_for_records(numbered(11, 60))


@long_tier
class Cost(RecordsTest):
    def test_a_page_reads_no_records_while_nothing_changes(self):
        def polls():
            return sum(url.endswith("/v1/groups") for url in self.requested_urls())

        self.append_numbered(100, "&topic=t")
        self.go("#topic=t")
        self.wait_for_text("#heading", " in t")
        self.wait_for_records(numbered(51, 100))

        def is_quiet_for_a_poll():
            start = polls()
            until(lambda: polls() > start, "a poll")
            before = len(self.reads())
            until(lambda: polls() > start + 1, "another poll")
            return len(self.reads()) == before

        until(is_quiet_for_a_poll, "a poll without a read")

    def test_the_results_of_a_search_cost_one_read_for_each_poll_while_records_arrive(self):
        self.append_numbered(300)
        self.go("#find=00")
        self.wait_for_records(["r300", "r200", "r100"])
        reads, start = len(self.reads()), time.monotonic()
        while time.monotonic() < start + 10:
            self.append([{"data": "x"}])
            time.sleep(0.3)
        # A search starts with a saved check for each of its rows.
        self.assertLessEqual(len(self.reads()) - reads, 3 + 1 + (time.monotonic() - start) / POLL_SECONDS)


if __name__ == "__main__":
    main()
