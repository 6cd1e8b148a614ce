// Tests POST /v1/appends: its framing, and that each item has the outcome that it would have as a request of its own.
#include "gateway/api/append_list.h"

#include <random>

#include "base/format.h"
#include "tests/unit/gateway/gateway_fixture.h"

namespace raftd::gateway {
namespace {

using Strings = std::vector<std::string>;

std::string item(std::string_view query, std::string_view body) {
    return fmt::format("{} {}\n{}", body.size(), query, body);
}

std::string repeat(const std::string& text, size_t count) {
    std::string all;
    for (size_t index = 0; index < count; ++index) all += text;
    return all;
}

/// Returns the statuses of the items, separated by spaces.
std::string statuses_of(const fakes::FakeResponse& reply) {
    std::string statuses;
    for (size_t number = 1;; ++number) {
        const std::string start = fmt::format("{{\"item\":{},\"status\":", number);
        const size_t at = reply.body.find(start);
        if (at == std::string::npos) return statuses;
        statuses.append(number == 1 ? "" : " ").append(reply.body, at + start.size(), 3);
    }
}

// A body that looks like framing must not become an item, and a truncated item must not become a shorter record.
TEST(AppendList, ReturnsTheEncodedItemsAndRejectsEachTruncatedOne) {
    const std::string_view queries[] = {"", "topic=a", "format=lines&topic=%20"};
    const std::string_view bodies[] = {"", "\n", "0\n", "2 topic=b\nhi", " ", "7", {"\0\xff", 2}};
    std::mt19937 random(1);
    for (int round = 0; round < 200; ++round) {
        std::vector<AppendListItem> items;
        std::map<size_t, size_t> counts{{0, 0}};  // the number of items, by the offset at which the last one ends
        std::string text;
        for (auto count = random() % 6; count > 0; --count) {
            items.push_back({queries[random() % std::size(queries)], bodies[random() % std::size(bodies)]});
            text += item(items.back().query, items.back().body);
            counts[text.size()] = items.size();
        }

        for (size_t size = 0; size <= text.size(); ++size) {
            const auto parsed = parse_append_list(std::string_view(text).substr(0, size));
            ASSERT_EQ(static_cast<bool>(parsed), counts.contains(size)) << "round " << round << ", size " << size;
            if (!parsed) continue;
            ASSERT_TRUE(std::ranges::equal(*parsed, std::span(items).first(counts[size]))) << "round " << round;
        }
    }
}

// A client sends all items again after such a status, so not even the valid first item may be stored.
TEST_F(GatewayTest, InvalidListAppendsNothing) {
    const std::tuple<std::string, int, const char*> cases[] = {
        {"1 topic=a", 400, "item 2 of the body has no complete first line"},
        {"\n", 400, "item 2 of the body does not start with a length"},
        {"-1\n", 400, "does not start with a length"},
        {"1x\nb", 400, "does not start with a length"},
        {"18446744073709551617\nb", 400, "does not start with a length"},
        {"1 record_key=a\r\nb", 400, "not percent-encoded"},
        {"2\nb", 400, "has only 1 of its 2 bytes"},
        {repeat("0\n", kAppendListItemsMax), 413, "more than 64 items"},
        {item("", std::string(kAppendListBytesMax, 'x')), 413, "exceeds 65536 bytes"}};
    for (const auto& [rest, status, message] : cases)
        for (const io::HttpHeaders& headers : {io::HttpHeaders(), io::HttpHeaders{{"transfer-encoding", "chunked"}}}) {
            const auto& reply =
                wait_for_response(http.send_request("POST", "/v1/appends", "1\na" + rest, headers, 999));
            EXPECT_EQ(reply.status, status) << message;
            EXPECT_TRUE(body_has(reply, message)) << reply.body;
        }

    EXPECT_EQ(statuses_of(post("/v1/appends", "1\nz")), "200");
    EXPECT_EQ(cluster.log().records(), Strings{"z"});
}

TEST_F(GatewayTest, EachItemOfAListHasItsOwnOutcome) {
    const std::string sequenced = "producer=1&epoch=1&sequence=1" + open_producer();
    const std::string list = item("fromat=lines", "a") + item(sequenced, "b") + item("expect_lsn=9", "c") +
                             item("format=length", "d") + item("format=lines", "e\nf");
    const auto& reply = wait_for_response(http.send_request("POST", "/v1/appends", list, {}, 7));
    EXPECT_EQ(statuses_of(reply), "400 200 412 400 200") << reply.body;
    EXPECT_TRUE(body_has(reply, "has no parameter `fromat`")) << reply.body;
    EXPECT_TRUE(std::ranges::is_permutation(cluster.log().records(), Strings{"b", "e", "f"}));
    EXPECT_TRUE(body_has(get("/metrics"), "reason=\"412\"} 1")) << "a refused item is a rejection";

    // An ordinary request is a valid retry of an item.
    EXPECT_EQ(post("/v1/records?" + sequenced, "b").value("repeated"), "true");
    EXPECT_EQ(cluster.log().records().size(), 3u);
}

// A list must not multiply the number of appends that one caller can have in progress.
TEST_F(GatewayTest, EachItemOfAListCountsAsARequest) {
    settings.caller_connections_max = 3;
    start();
    for (int round = 0; round < 2; ++round) {
        const auto& reply = post("/v1/appends", repeat(item("", "a"), 4));
        EXPECT_EQ(statuses_of(reply), "200 200 200 429") << reply.body;
        EXPECT_EQ(reply.value("retry_after_s"), "1");
    }
    EXPECT_EQ(cluster.log().records().size(), 6u);
}

}  // namespace
}  // namespace raftd::gateway
