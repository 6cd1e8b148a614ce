#include "cli/cluster/latency_breakdown.h"

#include <algorithm>

#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "view/text.h"

namespace raftd::cli {
namespace {

constexpr Duration kLatencyQueryTimeout = seconds(1);
constexpr const char* kStepNames[] = {"turn", "queue", "sync", "follower", "network", "commit"};

using BucketCounts = google::protobuf::RepeatedField<uint64_t>;

void add_difference(Histogram<3>& histogram, const BucketCounts& before, const BucketCounts& now) {
    for (int i = 0; i < now.size(); ++i) {
        const uint64_t old = i < before.size() ? before[i] : 0;
        // A member's counts start from zero again if it restarts.
        histogram.add_bucket(static_cast<size_t>(i), now[i] - std::min(now[i], old));
    }
}

const pb::Times::Follower& find_follower_times(const pb::Times& times, uint64_t id) {
    const auto match = std::ranges::find(times.followers(), id, &pb::Times::Follower::id);
    return match != times.followers().end() ? *match : pb::Times::Follower::default_instance();
}

void add_quantiles(Json& json, const std::string& step, const Histogram<3>& times) {
    for (const auto& [suffix, fraction] : {std::pair{"_p50_ms", 0.5}, std::pair{"_p99_ms", 0.99}}) {
        const double ms = times.quantile(fraction).fractional_ms();
        json.add(step + suffix, times.count() == 0 ? std::nullopt : std::optional(ms));
    }
}

std::string format_quantile(const Histogram<3>& times, double fraction) {
    return times.count() == 0 ? "-" : format_duration(times.quantile(fraction));
}

}  // namespace

LatencyBreakdown::LatencyBreakdown(const LocatedCluster& cluster) {
    for (const MemberView& member : observe(cluster, kLatencyQueryTimeout).members)
        if (member.status) members_.push_back({member.id, member.name, member.client});

    const auto readings = query_members();
    for (size_t i = 0; i < members_.size(); ++i) members_[i].baseline = readings[i];
}

std::vector<std::optional<pb::Times>> LatencyBreakdown::query_members() const {
    std::vector<std::string> addresses;
    for (const MemberLatencies& member : members_) addresses.push_back(member.address);

    pb::Request request;
    request.mutable_times();

    std::vector<std::optional<pb::Times>> readings;
    for (const MemberResponse& reply : query_each(addresses, request, kLatencyQueryTimeout, std::nullopt)) {
        readings.emplace_back();
        if (reply.response && reply.response->has_times()) readings.back() = reply.response->times();
    }
    return readings;
}

void LatencyBreakdown::finish(const Histogram<3>& client) {
    client_ = client;
    const auto readings = query_members();
    for (size_t i = 0; i < members_.size(); ++i)
        if (members_[i].baseline && readings[i]) add_reading(members_[i], *readings[i]);
}

void LatencyBreakdown::add_reading(MemberLatencies& member, const pb::Times& now) {
    const pb::Times& before = *member.baseline;
    add_difference(member.steps[turn], before.turns(), now.turns());
    add_difference(member.steps[queue], before.log_waits(), now.log_waits());
    add_difference(member.steps[sync], before.log_syncs(), now.log_syncs());
    add_difference(member.steps[commit], before.commits(), now.commits());

    // A follower's latencies are measured by whichever member was its leader.
    for (MemberLatencies& other : members_) {
        const pb::Times::Follower &old = find_follower_times(before, other.id),
                                  &current = find_follower_times(now, other.id);
        add_difference(other.steps[follower], old.ack_latencies(), current.ack_latencies());
        add_difference(other.steps[network], old.round_trips(), current.round_trips());
    }
}

std::string LatencyBreakdown::to_text() const {
    std::vector<std::vector<std::string>> rows{{"STEP"}};
    for (const char* name : kStepNames) rows.push_back({name});
    for (const MemberLatencies& member : members_) {
        rows[0].insert(rows[0].end(), {member.name + " P50", "P99"});
        for (size_t step = 0; step < kSteps; ++step)
            for (const double fraction : {0.5, 0.99})
                rows[step + 1].push_back(format_quantile(member.steps[step], fraction));
    }

    return fmt::format("client   p50 {}  p99 {}\n{}", format_quantile(client_, 0.5), format_quantile(client_, 0.99),
                       format_table(rows, "l" + std::string(2 * members_.size(), 'r')));
}

void LatencyBreakdown::add_to_json(Json& json) const {
    add_quantiles(json, "client", client_);

    Json list = Json::array();
    for (const MemberLatencies& member : members_) {
        Json entry = Json::object().add("name", member.name);
        for (size_t step = 0; step < kSteps; ++step) add_quantiles(entry, kStepNames[step], member.steps[step]);
        list.add(entry);
    }
    json.add("members", list);
}

}  // namespace raftd::cli
