// Tests that the operator can see which credential writes, is at a limit or has lost records, whichever protocol it
// uses. Without these tests, one team could fill the disks under a gateway's name, or hide another team's loss.
#include "tests/simulated/cluster/grants_fixture.h"
#include "view/metrics.h"
#include "view/notes.h"
#include "view/writers.h"

namespace raftd::gateway::kafka {
namespace {

/// Returns the view that raftctl would have of a cluster in which only the member with `status` responds.
view::ClusterView view_of_member(const pb::Response& status) {
    view::MemberResponse response;
    response.response = status;
    view::ClusterView cluster = view::build_cluster_view({response}, {});
    view::add_gateways(cluster, {});
    return cluster;
}

/// Returns the writers of at least 1 kB, with their sizes in units of 10 kB.
std::string list_writers(const view::ClusterView& cluster) {
    std::string text;
    for (const ClientBytes& writer : view::find_largest_writers(cluster))
        if (writer.bytes >= 1000) text += fmt::format("{}={} ", writer.client, writer.bytes / 10'000);
    return text;
}

struct SimAttribution : testing::Test, GrantsWorld {
    Principal team(const std::string& name) const {
        return identity(name, fmt::format("append:{0}*+read:{0}*+cursor:{0}*", name));
    }
    /// Waits for the gateways' next heartbeats. Disconnects the native client.
    view::ClusterView observe() {
        run_for(seconds(3));
        connect_native(identity("ops", "admin"));
        return view_of_member(call("status { with_metrics: true }"));
    }
};

TEST_F(SimAttribution, AppendsAndCommandsCountForTheirCredentialOnEveryPath) {
    TestClient reader = connect(gate, identity("reader", "read:t+cursor:r*"));
    for (int64_t offset = 1; offset <= 20; ++offset) {
        OffsetCommitRequest request{.sender = {"r"}, .topics = {{"t", {{0, offset}}}}};
        request.topics[0].partitions[0].metadata = std::string(4000, 'm');
        ASSERT_EQ(TestClient::only(reader.call(kOffsetCommit, request)).error, ErrorCode::none);
    }

    const Principal shop = identity("shop", "append:t"), web = identity("web", "append:t");
    for (const int32_t number : {0, 1})
        ASSERT_EQ(connect(number, shop).produce("t", make_batch({std::string(30'000, 's')})).error, ErrorCode::none);
    ASSERT_EQ(http(web, "POST /v1/records?topic=t", std::string(40'000, 'w')).status, 200);
    ASSERT_EQ(http(web, "POST /v1/records?topic=t&expect_position=1", std::string(40'000, 'w')).status, 412);

    connect_native(identity("direct", "append"));
    ASSERT_EQ(append(sim::AppendDraft::of({std::string(20'000, 'd')})).code, proto::AppendCode::committed);

    EXPECT_EQ(list_writers(observe()), "reader=8 shop=6 web=4 direct=2 ");
}

TEST_F(SimAttribution, AppendsOfAGatewayThatDoesNotReportCountAsItsOwn) {
    connect_native({cluster.id(), {}, Permissions::all(), "old", true});
    ASSERT_EQ(append(sim::AppendDraft::of({std::string(20'000, 'd')})).code, proto::AppendCode::committed);
    EXPECT_EQ(list_writers(observe()), "old=2 ");
}

TEST_F(SimAttribution, StoredGroupsCountForTheirCreator) {
    TestClient member = connect(gate, team("shop"));
    join_alone(member, "shop");
    const view::ClusterView cluster_view = observe();
    EXPECT_EQ(std::ranges::count(view::find_largest_writers(cluster_view), "shop", &ClientBytes::client), 1);
}

TEST_F(SimAttribution, TheCallerAtAGatewaysLimitIsNamed) {
    const std::string series = R"(name="limit_reached",limit="caller_streams",client="shop"} 1)";
    for (uint64_t count = 0; count < conf::GatewaySettings().caller_streams_max; ++count)
        begin_http("GET /v1/records?topic=t@0&follow=true", identity("shop", "read:t"), {});

    const std::string metrics = view::format_prometheus(view::collect_metrics(observe(), ""));
    EXPECT_NE(metrics.find(series), std::string::npos) << metrics.substr(metrics.find("raftd_alarm"), 500);
}

TEST_F(SimAttribution, OneTeamsLossesDoNotDisplaceAnothersFromTheNote) {
    for (const auto& [name, records, cursors] : {std::tuple("bank", 1, 1), {"shop", 5, 120}}) {
        connect_native(team(name));
        const TopicId topic{call(fmt::format("create_topics {{ names: '{}' }}", name)).topics().topics().at(0).id()};
        for (int count = 0; count < records; ++count) append(sim::AppendDraft::of({"a"}).with_topic(topic));
        for (int number = 0; number < cursors; ++number)
            call(fmt::format("change_cursor {{ name: '{}{}' topic: {} lsn: 1 }}", name, number, topic));
        administer(parse(fmt::format("trim_topic {{ topic: {} before: 2 }}", topic)));
    }

    const view::ClusterView cluster_view = observe();
    const std::vector<view::Note> notes = view::find_notes(cluster_view);
    const auto note = std::ranges::find(notes, "cursor_trimmed", &view::Note::cause);
    ASSERT_NE(note, notes.end());
    EXPECT_TRUE(note->text().starts_with("121 cursors lost unread records: shop0 (shop), bank0 (bank), shop1 "))
        << note->text();
    EXPECT_EQ(view::to_json(cluster_view).text().find("bank0"), std::string::npos);  // needs no read permission
    const std::string metrics = view::format_prometheus(view::collect_metrics(cluster_view, ""));
    EXPECT_NE(metrics.find(R"(cursor="bank0",topic="bank"} 1)"), std::string::npos);
}

}  // namespace
}  // namespace raftd::gateway::kafka
