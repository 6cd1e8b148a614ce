"""Tests that the dashboard stays responsive and gives the right advice in a real browser: during a long outage, while
members are added and removed, and after its token is revoked."""

import signal
import time

from tests.harness.cluster import BASE_PORT, IMPATIENT, Cluster, main, raftctl
from tests.harness.dashboard import EVENTS, IS_OPEN, RECORDS, STATE, PageTest
from tests.harness.tiers import long_tier

HAS_ALERT = "document.querySelector('#records [role=alert]:not([hidden])') !== null"
OUTAGE_SECONDS = 60
BROWSER_CONNECTIONS_MAX = 6


class Outage(PageTest):
    def setUp(self):
        self.open(Cluster(3, election_timeout=IMPATIENT))
        self.append([{"topic": "orders", "data": "first"}])
        self.wait_for_records(["first"])

    def peak_of_open_requests(self):
        self.browser.run("0")
        requests, peak = set(), 0
        for event in self.browser.events:
            if event["method"] == "Network.requestWillBeSent" and "/v1/" in event["params"]["request"]["url"]:
                requests.add(event["params"]["requestId"])
            elif event["method"] in ("Network.loadingFinished", "Network.loadingFailed"):
                requests.discard(event["params"]["requestId"])
            peak = max(peak, len(requests))
        return peak

    @long_tier
    def test_a_long_outage_leaves_connections_free_and_names_the_members(self):
        browser = self.browser
        self.cluster.kill("n2", "n3")
        browser.wait(f"{STATE} === 'demo is unavailable'", "the outage on the page")
        time.sleep(OUTAGE_SECONDS)  # requests that wait for a leader would pile up meanwhile
        self.assertLess(self.peak_of_open_requests(), BROWSER_CONNECTIONS_MAX)
        self.click("#records .lsn")
        self.wait_for_text("#record pre", "first")
        self.click("#close")

        self.cluster.kill("n1")
        browser.wait(f"{STATE} === 'demo is unknown'", "the loss of all members on the page")
        self.click("#records .lsn")
        self.wait_for_text("#record", "Waiting for the cluster")
        for name in self.cluster.names:
            self.wait_for_text("#members", name)
        self.wait_for_text("#findings", "Start the members")
        self.assertLess(self.peak_of_open_requests(), BROWSER_CONNECTIONS_MAX)
        self.cluster.run("start")
        self.wait_for_text("#record pre", "first")

    @long_tier
    def test_a_link_opens_after_the_recovery(self):
        self.cluster.run("append", "--topic", "mail", "hello")  # the gateway needs the leader to look up this topic
        link = "#topic=mail&record=1"
        self.cluster.kill("n2", "n3")
        self.browser.wait(f"{STATE} === 'demo is unavailable'", "the outage on the page")
        self.open_link(link)
        self.browser.wait(f"{STATE} === 'demo is unavailable'", "the outage on the page")
        self.browser.wait(HAS_ALERT, "the failure of a read")
        self.assertEqual(self.browser.run("location.hash"), link)

        self.cluster.run("start")
        self.wait_for_text("#record pre", "hello")
        self.wait_for_records(["hello"])
        self.assertFalse(self.browser.run(HAS_ALERT))

    def test_the_safe_step_for_a_lost_quorum_stands_alone(self):
        self.cluster.kill("n2", "n3")
        self.wait_for_text("#findings", "raftctl start n2 n3")
        self.assertNotIn("recover", self.text("#findings"))
        self.assertEqual(self.browser.run("document.querySelector('#findings .copy').previousSibling.textContent"),
                         "raftctl start n2 n3")
        self.click("#findings summary")
        self.wait_for_text("#findings", "recover --force-new-cluster n1")

    @long_tier
    def test_the_advice_for_hung_members_is_a_restart(self):
        for name in ("n2", "n3"):
            self.cluster.signal(name, signal.SIGSTOP)
            self.addCleanup(self.cluster.signal, name, signal.SIGCONT)
        self.wait_for_text("#findings", "raftctl restart n2 n3")


@long_tier
class Membership(PageTest):
    def test_events_name_their_members(self):
        self.open(Cluster(3))
        self.cluster.run("member", "add", "n4", "--local")
        self.wait_for_text("#members", "n4")
        self.cluster.run("member", "remove", "n4", "--yes")
        self.browser.wait(f"{EVENTS}.some((text) => text.includes('disconnected'))", "the loss of the connections")
        rows = self.browser.run(EVENTS)
        for text in rows:
            self.assertRegex(text, r"^(Leader )?n\d")
            self.assertNotRegex(text, r"(to|from) ?(,| and|\.)|member \d")
        self.assertTrue(any("n4" in text and "disconnected" in text for text in rows), rows)

    def test_the_page_of_a_removed_member_links_to_the_other_gateways(self):
        self.open(Cluster(3, gateways=2))
        self.wait_for_text("#gateways", "n2")
        # From outside the cluster's directory, the removal stops nothing, so the page sees the shorter list.
        raftctl("--endpoint", f"127.0.0.1:{BASE_PORT + 101}", "member", "remove", "n1", "--yes",
                cwd=self.cluster.dir.parent)
        self.wait_for_rows("gateways", [0], [["n2"]])
        self.cluster.run("stop", "n1")
        self.follow_link_to_n2()

    def test_the_page_links_to_the_other_gateways_if_its_own_stops_before_the_removal(self):
        self.open(Cluster(3, gateways=2))
        self.wait_for_text("#gateways", "n2")
        self.cluster.run("stop", "n1")
        self.cluster.run("member", "remove", "n1", "--yes")
        self.follow_link_to_n2()

    def test_the_page_does_not_link_to_its_own_gateway_under_another_name(self):
        self.open(Cluster(3, gateways=2))
        self.url = self.url.replace("127.0.0.1", "localhost")
        self.reload()
        self.wait_for_text("#gateways", "n2")
        self.cluster.run("member", "remove", "n2", "--yes")
        self.wait_for_rows("gateways", [0], [["n1"]])
        self.cluster.run("stop", "n1")
        self.wait_for_text("#findings", "stale")
        self.assertNotIn("Another gateway", self.text("#findings"))

    def follow_link_to_n2(self):
        self.wait_for_text("#findings", "stale")
        self.assertNotIn("raftctl start", self.text("#findings"))
        self.click("#findings a")
        self.browser.wait(f"location.port === '{BASE_PORT + 201}' && document.getElementById('details')?.textContent"
                          ".includes('2 of 2 members up')", "the page of the other gateway")


@long_tier
class Revocation(PageTest):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, flags=["--tls"]))
        self.url = self.cluster.url().replace("http:", "https:")
        self.start_browser()
        self.browser.call("Security.setIgnoreCertificateErrors", ignore=True)

    def create_token(self, *arguments):
        return self.cluster.run("token", "create", *arguments).stdout.strip()

    def sign_in(self, token):
        self.wait_for_text("#login", "Sign in")
        self.submit(token=token)

    def test_a_revoked_token_hides_the_open_record_until_the_next_sign_in(self):
        self.cluster.run("append", "secret")
        first, second = (self.create_token(name, "--permissions", "read") for name in ("first", "second"))
        self.open_link("#record=1")
        self.sign_in(first)
        self.wait_for_text("#record pre", "secret")

        self.cluster.run("token", "revoke", "first")
        self.wait_for_text("#login", "Access denied")
        self.assertEqual(self.browser.run(f"[{IS_OPEN}, {RECORDS}, document.querySelector('pre').textContent]"),
                         [False, [], ""])
        self.sign_in(second)
        self.wait_for_text("#record pre", "secret")
        self.wait_for_records(["secret"])

    def test_a_weaker_token_sees_nothing_that_the_previous_one_has_read(self):
        self.cluster.run("append", "--topic", "payroll", "secret")
        self.cluster.run("cursor", "set", "auditor", 1, "--topic", "payroll")
        self.open_link("#topic=payroll")
        self.sign_in(self.create_token("reader", "--permissions", "read"))
        self.wait_for_text("#cursors", "auditor")
        self.wait_for_text("#summary", "Retention")

        self.cluster.run("token", "revoke", "reader")
        self.sign_in(self.create_token("limited", "--allow", "read:payroll"))
        self.wait_for_text("#login", "limited")
        self.sign_in(self.create_token("monitor", "--permissions", "monitor"))
        self.wait_for_text("#failure", "lacks the read permission")
        self.assertNotRegex(self.browser.run("document.getElementById('page').textContent"),
                            "secret|auditor|First position|Retention")
        self.assertEqual(self.text("#topics"), "")


if __name__ == "__main__":
    main()
