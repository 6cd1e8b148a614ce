// Tests the Prometheus output. A syntax error or a wrong metric type would silently break monitoring.
#include "view/metrics.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <set>

namespace raftd::view {
namespace {

ClusterView one_member_view(const pb::Status& status) {
    MemberResponse response;
    response.endpoint = "127.0.0.1:7201";
    *response.response.emplace().mutable_status() = status;
    return build_cluster_view({response}, {});
}

pb::Status status_of_n1() {
    pb::Status status;
    status.set_cluster_name("demo");
    status.set_node_id(1);
    status.set_name("n1");
    status.set_role("leader");
    return status;
}

/// Returns the sample lines of the metric `name`, without the HELP and TYPE lines.
std::string sample_lines(const std::vector<MetricFamily>& families, const std::string& name) {
    for (const MetricFamily& family : families) {
        if (family.name != name) continue;
        const std::string text = format_prometheus({family});
        return text.substr(text.find('\n', text.find("\n# TYPE") + 1) + 1);
    }
    return "no such metric";
}

TEST(Exposition, EscapesLabelsAndHelpText) {
    const MetricFamily family{"a_b", "back\\slash, \"quote\",\nline", false, {{{{"x", "a\\b\"c\nd"}, {"y", ""}}, 1}}};
    EXPECT_EQ(format_prometheus({family}),
              "# HELP a_b back\\\\slash, \"quote\",\\nline\n"
              "# TYPE a_b gauge\n"
              "a_b{x=\"a\\\\b\\\"c\\\\x0ad\",y=\"\"} 1\n");
}

TEST(Exposition, NumbersAreExactAndHaveNoExponent) {
    const std::pair<double, std::string> cases[] = {
        {0, "0"}, {0.001, "0.001"}, {1e6, "1000000"}, {9007199254740992, "9007199254740992"}, {1e-9, "0.000000001"}};
    for (const auto& [value, text] : cases) {
        const MetricFamily family{"n_total", "N.", true, {{{}, value}}};
        EXPECT_EQ(format_prometheus({family}), "# HELP n_total N.\n# TYPE n_total counter\nn_total " + text + "\n");
    }
}

TEST(Metrics, NamesFollowTheConventions) {
    std::set<std::string> names;
    for (const MetricFamily& family : collect_metrics(one_member_view(status_of_n1()), "")) {
        EXPECT_TRUE(names.insert(family.name).second) << family.name << " appears twice";
        EXPECT_TRUE(family.name.starts_with("raftd_"));
        EXPECT_EQ(family.is_counter, family.name.ends_with("_total")) << family.name;
        EXPECT_EQ(family.name.find("_ms"), std::string::npos) << family.name;
        EXPECT_TRUE(family.help.ends_with(".")) << family.name;
    }
    EXPECT_GT(names.size(), 50u);
}

TEST(Metrics, UsesSecondsAndRatios) {
    pb::Status status = status_of_n1();
    status.set_uptime_ms(1500);
    status.set_sync_p99_ms(2.5);
    (*status.mutable_counters())["scrub_percent"] = 25;
    const auto families = collect_metrics(one_member_view(status), "");
    EXPECT_EQ(sample_lines(families, "raftd_uptime_seconds"),
              "raftd_uptime_seconds{cluster=\"demo\",member=\"n1\"} 1.5\n");
    EXPECT_EQ(sample_lines(families, "raftd_sync_p99_seconds"),
              "raftd_sync_p99_seconds{cluster=\"demo\",member=\"n1\"} 0.0025\n");
    EXPECT_EQ(sample_lines(families, "raftd_scrub_ratio"), "raftd_scrub_ratio{cluster=\"demo\",member=\"n1\"} 0.25\n");
}

TEST(Metrics, AlarmsWithSameNameShareOneSeries) {
    pb::Status status = status_of_n1();
    for (const char* alarm : {"corrupt wal/a", "corrupt wal/b", "disk_full"}) status.add_alarms(alarm);
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status), ""), "raftd_alarm"),
              "raftd_alarm{cluster=\"demo\",member=\"n1\",name=\"corrupt\"} 2\n"
              "raftd_alarm{cluster=\"demo\",member=\"n1\",name=\"disk_full\"} 1\n");
}

// The alert rules select alarms by the name of the limit.
TEST(Metrics, AlarmAboutAShareHasSeparateLabelsForLimitAndClient) {
    pb::Status status = status_of_n1();
    status.add_alarms("limit_near cursors shop");
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status), ""), "raftd_alarm"),
              "raftd_alarm{cluster=\"demo\",member=\"n1\",name=\"limit_near\",limit=\"cursors\",client=\"shop\"} 1\n");
}

// Prometheus would discard duplicate series, and the node exporter would report an error.
TEST(Metrics, MemberAndItsReplacementShareOneSeries) {
    pb::Status status = status_of_n1();
    for (const uint64_t id : {1u, 2u, 3u}) {
        pb::MemberInfo& member = *status.add_members();
        member.set_id(id), member.set_name(id == 1 ? "n1" : "n2");
    }
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status), "n1"), "raftd_up"),
              "raftd_up{cluster=\"demo\",member=\"n1\"} 1\nraftd_up{cluster=\"demo\",member=\"n2\"} 0\n");
}

// The alert rules use these two metrics to ignore the machines of a cluster that a recovery has replaced.
TEST(Metrics, ListsReplacedClusters) {
    pb::Status status = status_of_n1();
    status.add_replaced_clusters()->set_low(7);
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status), "n2"), "raftd_replaced_cluster_info"),
              "raftd_replaced_cluster_info{cluster=\"demo\",cluster_id=\"" + std::string(31, '0') + "7\"} 1\n");
}

TEST(Metrics, OnlyAnotherIdOrCaIsAWrongCluster) {
    ClusterView view;
    view.name = "demo";
    view.members.resize(3);
    for (size_t i = 0; i < 3; ++i) view.members[i].name = "n" + std::to_string(i + 1);
    view.members[0].is_wrong_cluster = true;
    view.members[1].reason = Reason::peer_certificate_untrusted;
    view.members[2].reason = Reason::peer_certificate_expired;
    EXPECT_EQ(sample_lines(collect_metrics(view, "n3"), "raftd_wrong_cluster"),
              "raftd_wrong_cluster{cluster=\"demo\",member=\"n1\"} 1\n"
              "raftd_wrong_cluster{cluster=\"demo\",member=\"n2\"} 1\n"
              "raftd_wrong_cluster{cluster=\"demo\",member=\"n3\"} 0\n");
}

// The alert for backups would fire for a member that cannot report them.
TEST(Metrics, OlderMemberHasNoBackupTime) {
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status_of_n1()), ""), "raftd_backup_timestamp_seconds"), "");
}

TEST(Metrics, ExportsAppendLatencyAsHistogram) {
    pb::Status status = status_of_n1();
    pb::LatencyHistogram& histogram = *status.mutable_append_latency();
    pb::LatencyHistogram::Bucket& bucket = *histogram.add_buckets();
    bucket.set_seconds(0.0001), bucket.set_count(2);
    histogram.set_count(3), histogram.set_sum_seconds(0.5);
    const auto families = collect_metrics(one_member_view(status), "");
    EXPECT_NE(format_prometheus(families).find("# TYPE raftd_append_latency_seconds histogram\n"), std::string::npos);
    EXPECT_EQ(sample_lines(families, "raftd_append_latency_seconds"),
              "raftd_append_latency_seconds_bucket{cluster=\"demo\",member=\"n1\",le=\"0.0001\"} 2\n"
              "raftd_append_latency_seconds_bucket{cluster=\"demo\",member=\"n1\",le=\"+Inf\"} 3\n"
              "raftd_append_latency_seconds_sum{cluster=\"demo\",member=\"n1\"} 0.5\n"
              "raftd_append_latency_seconds_count{cluster=\"demo\",member=\"n1\"} 3\n");
}

TEST(Metrics, OmitsUnknownCursorLag) {
    pb::Status status = status_of_n1();
    status.add_slowest_cursors()->set_name("unknown");
    pb::CursorInfo& known = *status.add_slowest_cursors();
    known.set_name("audit"), known.set_lag_ms(1500);
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status), ""), "raftd_cursor_lag_seconds"),
              "raftd_cursor_lag_seconds{cluster=\"demo\",member=\"n1\",cursor=\"audit\"} 1.5\n");
}

TEST(Metrics, WritersHaveFewSeriesWithSafeNames) {
    pb::Status status = status_of_n1();
    const auto set = [](pb::Writer& writer, const std::string& client, uint64_t bytes) {
        writer.set_client(client);
        writer.set_bytes(bytes);
    };
    set(*status.add_writers(), "a\"} 1\n\xff", 600);
    pb::GatewayReport& report = *status.mutable_gateways()->add_gateways()->mutable_report();
    set(*report.add_writers(), "a\"} 1\n\xff", 400);
    for (uint64_t number = 0; number < 50; ++number) set(*report.add_writers(), std::to_string(number), number);

    const std::string lines = sample_lines(collect_metrics(one_member_view(status), ""), "raftd_client_written_bytes");
    EXPECT_TRUE(lines.starts_with(R"(raftd_client_written_bytes{cluster="demo",client="a\"} 1\\x0a\\xff"} 1000)"))
        << lines;
    EXPECT_EQ(std::ranges::count(lines, '\n'), 10);
}

TEST(Metrics, ExportsUnknownCounters) {
    pb::Status status = status_of_n1();
    (*status.mutable_counters())["brand_new"] = 7;
    EXPECT_EQ(sample_lines(collect_metrics(one_member_view(status), ""), "raftd_brand_new_total"),
              "raftd_brand_new_total{cluster=\"demo\",member=\"n1\"} 7\n");
}

TEST(Metrics, DownMemberHasOnlyAvailabilityMetrics) {
    conf::ClusterSpec spec;
    spec.name = "demo";
    spec.members.push_back({});
    spec.members.back().id = NodeId{1};
    spec.members.back().name = "n1";
    spec.members.back().client = "127.0.0.1:7201";
    std::vector<std::string> names;
    const auto families = collect_metrics(build_cluster_view({}, spec), "n1");
    for (const MetricFamily& family : families) names.insert(names.end(), family.samples.size(), family.name);
    EXPECT_EQ(sample_lines(families, "raftd_up"), "raftd_up{cluster=\"demo\",member=\"n1\"} 0\n");
    EXPECT_EQ(names, (std::vector<std::string>{"raftd_up", "raftd_connected", "raftd_wrong_cluster",
                                               "raftd_accepts_appends", "raftd_voters"}));
}

}  // namespace
}  // namespace raftd::view
