"""Tests the dashboard at `GET /` in a real browser: while the leader or the gateway is killed, with records that look
like markup, on a narrow screen, and without a mouse."""

import base64
import json
import os
import signal
import socket
import struct
import subprocess
import time
import urllib.request

from tests.harness.cluster import TIMEOUT, Cluster, main, until
from tests.harness.dashboard import EVENTS, IS_OPEN, MARKUP, RECORD_TEXT, RECORDS, STATE, PageTest, node
from tests.harness.kafka import KafkaCluster, requires_kcat
from tests.harness.lossy_proxy import LossyProxy
from tests.harness.tiers import long_tier

FOUND = "document.getElementById('findings')"


class Dashboard(PageTest):
    def setUp(self):
        self.open(Cluster(3))

    def leader_shown(self):
        return self.browser.run("document.querySelector('#members .leads')?.parentNode.firstChild.textContent")

    def test_shows_failed_member_and_recovery_command(self):
        browser, leader = self.browser, self.cluster.leader()
        self.assertEqual(self.leader_shown(), leader)
        self.assertTrue(browser.run(FOUND + ".hidden"))
        browser.run("window.stays = true")
        self.cluster.kill(leader)
        browser.wait(f"{STATE} === 'demo is degraded'", "a degraded cluster on the page")
        until(lambda: self.leader_shown() not in (None, leader), "another leader on the page")
        self.assertEqual(self.leader_shown(), self.cluster.wait_leader(other_than=leader))
        command = browser.wait(f"{FOUND}.querySelector('code')?.textContent", "a command on the page")
        self.assertEqual(command, f"raftctl start {leader}")
        self.assertEqual(browser.run("document.querySelector('#diagram .absent .name').textContent"), leader)
        browser.wait("document.querySelectorAll('#diagram line.broken').length === 2", "two broken links")
        self.assertLess(browser.run(FOUND + ".getBoundingClientRect().bottom"), 800)

        self.cluster.run(*command.split()[1:])
        browser.wait(f"{STATE} === 'demo is healthy' && {FOUND}.hidden", "a healthy cluster on the page")
        self.assertTrue(browser.run("window.stays"))  # the page was never reloaded

    def test_shows_a_failover_that_happened_while_no_page_was_open(self):
        browser, old = self.browser, self.cluster.leader()
        browser.open("about:blank")

        def sampled_leaders():
            with urllib.request.urlopen(self.url + "/v1/history") as response:
                return [sample["leader"] for sample in json.load(response)["samples"]]

        until(lambda: old in sampled_leaders(), "a sample before the failover")
        self.cluster.kill(old)
        new = self.cluster.wait_leader(other_than=old)
        until(lambda: new in sampled_leaders(), "a sample after the failover")
        browser.open(self.url + "/")
        browser.wait(f"document.querySelector('#rate .election text')?.textContent === '{new} elected'", "a marker")
        self.assertIn("now", browser.run("[...document.querySelectorAll('#lag text')].map((t) => t.textContent)"))
        browser.wait(f"{EVENTS}.some((text) => text.endsWith(' started.'))", "the older events")
        rows = browser.run(EVENTS)
        failover = next(text for text in rows if "elected" in text)
        self.assertRegex(failover, rf"^Leader {old} became unreachable, and {new} was elected leader \(term \d+\)\.$")
        self.assertEqual([text for text in rows if "disconnected" in text], [])

    @long_tier
    def test_a_connection_that_is_replaced_during_startup_is_not_an_incident(self):
        def rows(*steps):
            events = [{"time_ms": time_ms, "member": member, "event": event, "fields": {"peer": peer}}
                      for time_ms, member, event, peer in steps]
            return self.browser.run(f"modules.incidents.summarize({json.dumps(events)}).map((row) => row.text)")

        lost = (0, "n1", "recovered", None), (20, "n1", "peer_lost", "n2")
        linked = (80, "n1", "peer_connected", "n2")
        self.assertEqual(rows(*lost, linked), ["n1 started."])
        self.assertIn("n2 was disconnected from n1.", rows(*lost))
        self.assertIn("n2 was disconnected from n1.", rows(*lost, (50, "n2", "recovered", None), linked))

    @long_tier
    def test_a_leader_that_lost_its_quorum_is_not_called_unreachable(self):
        def last_election(*steps):
            events = [{"time_ms": seconds * 1000, "member": member, "event": event, "fields": fields}
                      for seconds, member, event, fields in sorted(steps, key=lambda step: step[0])]
            return self.browser.run(f"modules.incidents.summarize({json.dumps(events)})"
                                    ".findLast((row) => row.event === 'became_leader').text")

        steps = [(0, "n1", "became_leader", {"term": "1", "leader": "n1"}),
                 (60, "n1", "peer_lost", {"peer": "n2"}), (60, "n2", "peer_lost", {"peer": "n1"}),
                 (62, "n1", "became_leader", {"term": "2", "leader": "n1"})]
        for seconds, cause in ((30, ""), (61, "Leader n1 stepped down, and ")):
            self.assertEqual(last_election(*steps, (seconds, "n1", "following", {"term": "1", "leader": "none"})),
                             cause + "n1 was elected leader (term 2).")
        self.assertIn("n1 became unreachable", last_election(*steps, (61, "n1", "recovered", {})))

    @long_tier
    def test_pages_and_filters_records(self):
        browser = self.browser
        self.cluster.run("append", *(f"Job {number}" for number in range(1, 121)))
        browser.wait(f"{RECORDS}[0] === 'Job 120'", "the records on the page")
        for button, newest, count in (("older", 70, 50), ("older", 20, 20), ("newer", 70, 50)):
            self.click("#" + button)
            browser.wait(f"{RECORDS}[0] === 'Job {newest}'", f"the page that starts with record {newest}")
            self.assertEqual(len(browser.run(RECORDS)), count)
            self.assertEqual(browser.run(node("#older") + ".ariaDisabled"), json.dumps(count < 50))
        self.submit(filter="job 12")
        browser.wait(f"{RECORDS}.join() === 'Job 120,Job 12'", "the matching records")
        self.submit(filter=".*" + MARKUP)
        self.wait_for_text("#heading", "No matching records")
        self.submit(filter="")
        browser.wait(f"{RECORDS}.length === 50 && {RECORDS}[0] === 'Job 120'", "the newest records")

    @long_tier
    def test_links_to_a_record_and_formats_json(self):
        browser = self.browser
        self.cluster.run("append", '{"id":12345678901234567890,"a":[{},"<img src=x>, \\"\u202e"]}')
        browser.open("about:blank")
        browser.open(self.url + "/#record=1")
        browser.wait(f"{IS_OPEN} && {RECORD_TEXT}", "the record dialog")
        self.assertEqual(browser.run(RECORD_TEXT).splitlines(), [
            "{", '  "id": 12345678901234567890,', '  "a": [', "    {},", '    "<img src=x>, \\"\\u202e"', "  ]", "}"])
        self.assertEqual(browser.run("document.images.length"), 0)
        self.click("#close")
        browser.wait("location.hash === ''", "the link to be cleared")
        browser.run("location.hash = '#record=99'")
        self.wait_for_text("#record", "This record does not exist yet.")

    @long_tier
    def test_lists_cursors_with_lag(self):
        self.cluster.run("append", "a", "b", "c")
        self.cluster.run("cursor", "set", "done", "4")
        self.cluster.run("cursor", "set", "slow", "2")
        rows = "[...document.querySelectorAll('#cursors tbody tr')].map((r) => [...r.cells].map((c) => c.textContent))"
        self.browser.wait(f"{rows}.length === 2", "two cursors on the page")
        slow, done = self.browser.run(rows)
        self.assertEqual((slow[:3], done), (["slow", "2", "2"], ["done", "4", "0", "caught up"]))
        self.assertRegex(slow[3], r"^[\d.]+ s$")

    @long_tier
    def test_shows_a_partitioned_topic_as_one(self):
        browser = self.browser
        self.cluster.run("topic", "create", "clicks", "--partitions", 1024)  # more than one page of the list
        self.cluster.run("topic", "create", "clicks-old", "gap")
        self.cluster.create_behind_gap("gap", 2)
        self.cluster.run("append", "--topic", "clicks", "a")
        self.cluster.run("append", "--topic", "clicks:999", "b", "c")
        self.cluster.run("retention", "set", "--topic", "clicks", "--compact", "--yes")
        self.wait_for_rows("topics", [0, 1],
                           [["clicks (1,024\xa0partitions)", "3 in total"], ["clicks-old", "–"], ["gap", "–"]])
        self.assertEqual(browser.run("document.querySelector('#topics h2').textContent"), "Topics (4)")
        self.wait_for_rows("topics", [3], [["forever, compacted"], ["default"], ["default"]])
        self.assertRegex(browser.run("document.querySelector('#topics td:nth-child(3)').textContent"), r"[1-9]\d* B$")
        browser.wait("document.body.textContent.includes('unlimited by default; own policy for 1,024 topics')",
                     "the summary of the rules")
        browser.run("document.querySelector('#topics a').click()")
        menu = node("#partition")
        browser.wait(f"!{menu}.hidden && {menu}.length === 1025", "the menu of partitions")
        self.wait_for_records(["c", "b", "a"])
        self.assertEqual(browser.run(menu + ".selectedOptions[0].text"), "All partitions")
        browser.run(f"{menu}.selectedIndex = 1000; {menu}.dispatchEvent(new Event('change'))")
        browser.wait(f"{RECORDS}.join() === 'c,b' && !{menu}.hidden", "the records of the partition")
        self.assertEqual(browser.run(menu + ".selectedOptions[0].text"), "Partition 999")
        self.wait_for_text("#about-topic", "Kept forever, compacted (rule clicks)")
        browser.run("location.hash = '#topic=gap:2'")
        self.wait_for_text("#heading", "gap:2")
        browser.run("modules.topic_facts.loadTopicFacts(new AbortController().signal)")
        self.assertTrue(browser.run(menu + ".hidden"))

    @long_tier
    def test_shows_keys_headers_and_tombstones(self):
        def fields_of(lsn):
            browser.run(f"location.hash = '#record={lsn}'")
            self.wait_for_text("#title", f"Record {lsn}")
            self.wait_for_text("#meta", "term")
            return browser.run("[...document.querySelectorAll('#fields dd')].map((node) => node.textContent)")

        browser = self.browser
        self.cluster.run("append", "plain")
        browser.wait(f"{RECORDS}[0] === 'plain'", "the record on the page")
        self.wait_for_text("#summary", "Retention")  # the last of the lists to load
        self.assertNotRegex(browser.run("document.body.innerText"), r"(?i)key|header|partition|group|topic|kafka")
        records = [
            {"key": MARKUP, "data": "a", "headers": [{"name": MARKUP, "value": MARKUP}, {"name": "", "value": None},
                                                     {"name_base64": "/w==", "value": "v" * 2000}]},
            {"key_base64": base64.b64encode(b"\0\xc8").decode(), "tombstone": True},
            {"key": "k" * 1_000_000, "data": "b"},
            {"key": "", "data": "c", "headers": [{"name": "large", "value": "v" * 60_000}]},
            {"data": "d", "headers": [{"name": "h", "value": ""}] * 1000}]
        for record in records:
            self.send("POST", "/v1/records?format=jsonl", json.dumps(record).encode())
        browser.wait(f"{RECORDS}.length === 6", "the records on the page")
        self.assertEqual(browser.run(RECORDS), ["d", "(empty)c", "k" * 200 + "… (977 KiB)b", "\\x00\\xc8(tombstone)",
                                                MARKUP + "a", "plain"])
        sizes = [item["encodedDataLength"] for item in browser.events_of("Network.loadingFinished")]
        self.assertLess(max(sizes), 200_000)

        browser.set_viewport(320, 640, "light")
        self.assertEqual(fields_of(2), [MARKUP, f"{MARKUP}: {MARKUP}", "(empty): (null)",
                                        "\\xff: " + "v" * 1024 + "… (2 KiB)"])
        self.assertEqual(browser.run("[document.images.length, document.documentElement.scrollWidth <= 320, "
                                     f"{node('#record')}.scrollWidth <= {node('#record')}.clientWidth]"),
                         [0, True, True])
        self.assertEqual(fields_of(3), ["\\x00\\xc8"])
        self.assertRegex(self.text("#meta"), "tombstone$")
        self.assertEqual(fields_of(4), ["k" * 1024 + "… (977 KiB)"])
        self.assertEqual(fields_of(5), ["(empty)", "large: " + "v" * 1024 + "… (59 KiB)"])
        self.assertEqual(fields_of(6)[49:], ["h: (empty)", "(950 more)"])
        # Only a Kafka client can append headers that the gateway omits.
        browser.run("""void (fetch = ((real) => async (path, options) => !path.includes('from=4&to=4')
            ? real(path, options) : new Response('{"lsn":4,"timestamp_ms":1,"headers_omitted":true}\\n'))(fetch))""")
        self.assertIn("larger than 64 KiB", fields_of(4)[0])
        self.assertEqual((fields_of(1), browser.run(node("#record pre") + ".hidden")), ([], False))
        self.click("#close")
        self.submit(filter="onerror")
        browser.wait(f"{RECORDS}.length === 1 && {RECORDS}[0].endsWith('>a')", "the record whose key matches")

    def test_lists_searches_and_reads_topics(self):
        browser, send, wait_for_rows = self.browser, self.send, self.wait_for_rows
        self.assertTrue(browser.run("document.getElementById('topics').hidden"))
        send("POST", "/v1/records?topic=mail", b"hi")
        send("POST", "/v1/records?topic=shop/orders&format=lines", "".join(f"Job {i}\n" for i in range(1, 61)).encode())
        send("POST", "/v1/records", b"plain")
        send("PUT", "/v1/cursors/billing?topic=shop/orders&position=59")
        send("PUT", "/v1/cursors/billing?lsn=63&expect_lsn=0")
        wait_for_rows("records", [0, 1], [["62", ""], ["61", "shop/orders60"], ["60", "shop/orders59"]])
        wait_for_rows("cursors", [0, 1, 2], [["billing in shop/orders", "59", "2"], ["billing", "63", "0"]])
        wait_for_rows("topics", [0, 1], [["mail", "1"], ["shop/orders", "60"]])
        browser.run("document.getElementById('prefix').focus()")
        browser.call("Input.insertText", text="sh")
        wait_for_rows("topics", [0], [["shop/orders"]])

        browser.run("document.querySelector('#topics a').click()")
        wait_for_rows("records", [0, 1], [["60", "61"], ["59", "60"], ["58", "59"]])
        wait_for_rows("cursors", [1], [["59"]])
        # With more than 10,000 cursors, those of the topic may be missing from the first page.
        browser.run("void (fetch = ((real) => async (path, options) => path === 'v1/cursors' ? "
                    "Response.json({next_page: 'x', cursors: []}) : real(path, options))(fetch))")
        send("PUT", "/v1/cursors/billing?topic=shop/orders&position=60")
        wait_for_rows("cursors", [1], [["60"]])
        send("PUT", "/v1/retention/rules?pattern=shop/*&age=7y")
        browser.wait(r"/^First position 1Next 61Size about .+BLast write .*\d:\d\dKept 7 y \(rule shop.\*\)$/"
                     ".test(document.getElementById('about-topic').textContent)", "the description of the topic")
        self.click("#older")
        wait_for_rows("records", [0, 4], [["10", "Job 10"], ["9", "Job 9"], ["8", "Job 8"]])
        self.submit(filter="job 6")
        wait_for_rows("records", [0], [["60"], ["6"]])
        browser.set_viewport(320, 640, "light")
        self.assertLessEqual(browser.run("document.documentElement.scrollWidth"), 320)

        browser.run("location.hash = '#topic=mail&record=1'")
        browser.wait(f"document.getElementById('record').open && {RECORD_TEXT} === 'hi'", "the record dialog")
        self.click("#close")
        send("DELETE", "/v1/topics/mail")
        browser.wait("document.getElementById('notice').textContent === 'Topic mail was deleted.'", "a notice")
        browser.wait(f"{RECORDS}[0] === 'plain'", "the entire log")
        self.assertTrue(browser.run("document.getElementById('about-topic').hidden"))

        browser.run("location.hash = '#topic=later'")
        self.wait_for_text("#records", "Waiting for topic later")
        send("POST", "/v1/records?topic=later", b"first")
        wait_for_rows("records", [0, 4], [["1", "first"]])

    def test_escapes_records_and_makes_no_third_party_requests(self):
        browser = self.browser
        self.cluster.run("append", MARKUP, "a\u202eb\x1b[31m")
        browser.wait(f"{RECORDS}.length === 2", "two records on the page")
        self.assertEqual(browser.run(RECORDS), ["a\\u202eb\\x1b[31m", MARKUP])
        browser.run("document.querySelector('[aria-label=\"Record 1\"]').click()")
        browser.wait(f"{IS_OPEN} && {RECORD_TEXT}", "the record dialog")
        self.assertEqual(browser.run(RECORD_TEXT), MARKUP)
        browser.run("document.querySelector('#formats [value=hex]').click()")
        self.assertIn("3c 69 6d 67", browser.run(RECORD_TEXT))
        self.assertEqual(browser.run("[document.images.length, document.title]"), [0, "demo is healthy"])

        requested = {item["request"]["url"] for item in browser.events_of("Network.requestWillBeSent")}
        self.assertIn(self.url + "/v1/watch", requested)
        self.assertEqual([url for url in requested if not url.startswith((self.url + "/", "data:"))], [])
        # The page complies with its Content Security Policy, and the browser enforces the policy.
        entries = browser.events_of("Log.entryAdded")
        self.assertEqual([item for item in entries if item["entry"]["source"] == "security"], [])
        blocked = browser.run("""new Promise((done) => {
            addEventListener('securitypolicyviolation', (event) => done(event.effectiveDirective));
            document.body.append(Object.assign(document.createElement('script'), {textContent: 'window.owned = 1'}));
        })""")
        self.assertEqual((blocked, browser.run("window.owned")), ("script-src-elem", None))

    @long_tier
    def test_warns_when_updates_stop(self):
        browser = self.browser
        os.kill(int((self.cluster.dir / "n1" / "raftgate.pid").read_text()), signal.SIGKILL)
        browser.wait(f"{STATE}.startsWith('No updates for ')", "a warning that updates have stopped")
        self.assertIn("is not responding", browser.run("document.getElementById('details').textContent"))
        self.assertEqual(browser.run(f"{FOUND}.querySelector('code').textContent"), "raftctl start")
        self.cluster.run("start")
        browser.wait(f"{STATE} === 'demo is healthy'", "updates to resume")

    @long_tier
    def test_distinguishes_unreachable_cluster_from_unreachable_gateway(self):
        self.cluster.kill(*self.cluster.names)
        self.browser.wait(f"{STATE} === 'demo is unknown'", "an unknown cluster state on the page")
        time.sleep(5)  # the status does not change, so the stream sends no events
        self.assertEqual(self.browser.run(STATE), "demo is unknown")

    @long_tier
    def test_reconnects_when_stream_stalls(self):
        """The gateway still responds on other connections, which must not make a stale status look current."""
        with LossyProxy(self.url) as lossy:
            self.browser.open(lossy.url + "/")
            self.browser.wait(f"{STATE} === 'demo is healthy'", "the state on the page")
            lossy.loses = "stream"
            until(lambda: not lossy.loses, "the stream to stall")
            self.cluster.kill(next(name for name in self.cluster.names if name != self.cluster.leader()))
            self.browser.wait(f"{STATE} === 'demo is degraded'", "an update on a new stream")

    @long_tier
    def test_discards_records_when_cluster_changes(self):
        self.cluster.run("append", "old")
        self.browser.wait(f"{RECORDS}[0] === 'old'", "the record on the page")
        self.cluster.run("stop")
        other = self.enterContext(Cluster(3))  # at the same address, as after a restore
        other.run("append", "new")
        self.browser.wait(f"{RECORDS}.join() === 'new'", "the other record on the page")

    @long_tier
    def test_discards_records_after_a_trim(self):
        self.cluster.run("append", "secret")
        self.browser.wait(f"{RECORDS}.includes('secret')", "the record")
        self.cluster.run("trim", "--before", "end", "--yes")
        self.browser.wait(f"!{RECORDS}.includes('secret')", "the removal of the record")

    @long_tier
    def test_works_on_narrow_screen_and_with_keyboard(self):
        browser = self.browser
        self.cluster.run("append", *range(1, 101))
        browser.wait(f"{RECORDS}[0] === '100'", "the records on the page")
        for scheme in ("light", "dark"):
            browser.set_viewport(320, 640, scheme)
            self.assertLessEqual(browser.run("document.documentElement.scrollWidth"), 320)
        self.assertEqual(browser.run("getComputedStyle(document.body).colorScheme"), "light dark")

        def reach(description):
            for _ in range(20):
                browser.press("Tab", 9)
                if browser.run(f"document.activeElement.matches({json.dumps(description)})"):
                    return
            self.fail(f"the Tab key does not reach {description}")

        reach("#pause")
        browser.press("Enter", 13, "\r")
        self.wait_for_text("#heading", "Records 51 to 100")
        reach("#target")
        browser.call("Input.insertText", text="30")
        browser.press("Enter", 13, "\r")
        browser.wait("document.querySelector('#records [aria-current]')?.lastChild.textContent === '30'", "record 30")
        reach("#records .scroll")
        browser.press("ArrowDown", 40)
        browser.press("Enter", 13, "\r")
        browser.wait("document.getElementById('record').open", "the record dialog")
        browser.press("Escape", 27)
        browser.wait("!document.getElementById('record').open", "the dialog to close")
        self.assertTrue(browser.run("document.activeElement.matches('.lsn')"))


@long_tier
class Layout(PageTest):
    def setUp(self):
        self.open(Cluster(1))
        self.names = [f"warehouse/shipments{i:02}" for i in range(32)]
        self.append({"topic": name, "key": "order-17", "data": "packed"} for name in self.names * 2)
        self.cluster.run("retention", "set", "--topic", "warehouse/*", "--age", "7d", "--bytes", "10GiB", "--yes")
        self.wait_for_text("#topics", "up to 10 GiB")
        self.wait_for_rows("records", [0], [["64"], ["63"], ["62"]])

    def test_names_stay_whole_and_a_desktop_shows_many_topics(self):
        browser = self.browser
        heights = f"{node('#topics .scroll')}.clientHeight / {node('#topics tbody tr')}.offsetHeight"
        self.assertGreater(browser.run(heights), 10)
        link = node("#records .topic")
        browser.run(f"var range = new Range(); range.selectNodeContents({link})")
        self.assertTrue(browser.run(f"{link}.scrollWidth > {link}.clientWidth"))
        self.assertLess(browser.run(f"range.getBoundingClientRect().right - {link}.getBoundingClientRect().right"), 1)

        browser.set_viewport(360, 740, "dark")
        self.assertEqual(browser.run(node("#topics a") + ".getClientRects().length"), 1)
        for selector in ("#records .topic", "#records .key"):
            self.assertTrue(browser.run(f"{node(selector)}.scrollWidth <= {node(selector)}.clientWidth"), selector)
        self.assertRegex(self.text("#records tbody tr"), r"(?s)\d\d:\d\d.*packed")
        self.assertLessEqual(browser.run("document.documentElement.scrollWidth"), 360)

    def test_the_keyboard_reaches_a_topic_and_keeps_its_place(self):
        browser = self.browser
        for _ in range(15):
            browser.press("Tab", 9)
            if browser.run("document.activeElement.matches('#topics .scroll')"):
                break
        for key, code in (("ArrowDown", 40), ("End", 35), ("ArrowUp", 38)):
            browser.press(key, code)
        self.assertEqual(browser.run("document.activeElement.textContent"), self.names[30])
        browser.press("Enter", 13, "\r")
        self.wait_for_rows("records", [0, 1], [["2", "63"], ["1", "31"]])

        # New records push the focused row out of the list.
        browser.run(node("#records .lsn") + ".focus()")
        self.append([{"topic": self.names[30], "data": "new"}] * 50)
        self.wait_for_records(["new"] * 50)
        self.assertTrue(browser.run("document.activeElement.matches('#records .scroll')"))

        # The button hides itself.
        browser.run(node("#all-records") + ".focus()")
        browser.press("Enter", 13, "\r")
        browser.wait("location.hash === '' && document.activeElement.matches('#records')", "the focus in the records")


class KafkaDashboard(PageTest):
    def setUp(self):
        self.open(KafkaCluster(1))

    @requires_kcat
    def test_shows_each_group_once_with_its_total_lag(self):
        run, browser = self.cluster.run, self.browser
        self.wait_for_text("#summary", "Retention")  # the last of the lists to load
        self.assertTrue(browser.run(node("#groups") + ".hidden"))
        run("topic", "create", "orders", "idle", "--partitions", 2)
        run("append", "--topic", "orders", "a")
        run("append", "--topic", "orders:1", "b", "c")
        for partition in ("orders@0", "orders:1"):
            run("cursor", "set", "kafka/billing", 1, "--topic", partition)
        run("cursor", "set", "mailer", 4)
        consumer = self.enterContext(subprocess.Popen(["kcat", "-b", self.cluster.bootstrap(), "-G", MARKUP, "-q",
                                                       "idle"], stdout=subprocess.DEVNULL))
        self.addCleanup(consumer.kill)
        self.wait_for_rows("groups", [0, 1, 2, 3], [["billing", "empty", "0", "3"], [MARKUP, "active", "1", "0"]])
        self.wait_for_rows("cursors", [0], [["mailer"]])
        self.click("#groups button")
        self.reload()
        self.wait_for_rows("cursors", [0, 2], [["kafka/billing in orders:1", "2"], ["kafka/billing in orders", "1"]])
        browser.run("document.querySelector('#groups button').click()")
        self.wait_for_rows("cursors", [0], [["mailer"]])
        browser.set_viewport(320, 640, "light")
        self.assertEqual(browser.run("[document.images.length, document.documentElement.scrollWidth <= 320]"),
                         [0, True])

    @long_tier
    def test_shows_the_settings_that_a_kafka_client_gave_a_topic(self):
        def text(value):
            return struct.pack(">h", len(value)) + value

        # CreateTopics version 2, for one topic with one partition and two settings.
        request = (struct.pack(">hhi", 19, 2, 1) + text(b"test") + struct.pack(">i", 1) + text(b"users")
                   + struct.pack(">ihii", 1, 1, 0, 2) + text(b"cleanup.policy") + text(b"compact,delete")
                   + text(b"retention.ms") + text(b"172800000") + struct.pack(">i?", TIMEOUT * 1000, False))
        self.cluster.run("wait", "healthy")
        host, port = self.cluster.bootstrap().split(":")
        with socket.create_connection((host, int(port)), TIMEOUT) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            self.assertEqual(connection.makefile("rb").read(25)[16:], text(b"users") + b"\0\0")
        self.browser.run("location.hash = '#topic=users'")
        kept = node("#about-topic") + ".lastChild?.textContent"
        self.browser.wait(f"{kept} === 'Kept 2 d, compacted (settings)'", "the settings")
        self.cluster.run("retention", "set", "--topic", "users", "--age", "7d", "--yes")
        self.browser.wait(f"{kept} === 'Kept 7 d (rule users)'", "the rule that overrides the settings")


if __name__ == "__main__":
    main()
