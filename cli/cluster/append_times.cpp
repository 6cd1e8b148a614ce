#include "cli/cluster/append_times.h"

#include <algorithm>

#include "cli/cluster/ask.h"
#include "cli/cluster/view.h"
#include "view/text.h"

namespace raftd::cli {
namespace {

constexpr Duration kTimesTimeout = seconds(1);
constexpr const char* kStepNames[] = {"turn", "queue", "sync", "follower", "network", "commit"};

using Counts = google::protobuf::RepeatedField<uint64_t>;

void add_difference(Histogram<3>& to, const Counts& before, const Counts& now) {
    for (int i = 0; i < now.size(); ++i) {
        const uint64_t old = i < before.size() ? before[i] : 0;
        to.add_bucket(static_cast<size_t>(i), now[i] - std::min(now[i], old));  // less after a restart
    }
}

const pb::Times::Follower& follower_in(const pb::Times& times, uint64_t id) {
    const auto found = std::ranges::find(times.followers(), id, &pb::Times::Follower::id);
    return found != times.followers().end() ? *found : pb::Times::Follower::default_instance();
}

void add_quantiles(Json& json, const std::string& step, const Histogram<3>& times) {
    for (const auto& [suffix, part] : {std::pair{"_p50_ms", 0.5}, std::pair{"_p99_ms", 0.99}}) {
        const double ms = static_cast<double>(times.quantile(part).ns) / 1e6;
        json.add(step + suffix, times.count() == 0 ? std::nullopt : std::optional(ms));
    }
}

std::string quantile_text(const Histogram<3>& times, double part) {
    return times.count() == 0 ? "-" : text_of_duration(times.quantile(part));
}

}  // namespace

AppendTimes::AppendTimes(const LocatedCluster& found) {
    for (const MemberView& member : observe(found, kTimesTimeout).members)
        if (member.status) members_.push_back({member.id, member.name, member.client});
    const auto readings = ask();
    for (size_t i = 0; i < members_.size(); ++i) members_[i].before = readings[i];
}

std::vector<std::optional<pb::Times>> AppendTimes::ask() const {
    std::vector<std::string> addresses;
    for (const Member& member : members_) addresses.push_back(member.address);
    pb::Request request;
    request.mutable_times();
    std::vector<std::optional<pb::Times>> readings;
    for (const MemberAnswer& said : ask_each(addresses, request, kTimesTimeout)) {
        readings.emplace_back();
        if (said.answer && said.answer->has_times()) readings.back() = said.answer->times();
    }
    return readings;
}

void AppendTimes::take(const Histogram<3>& client) {
    client_ = client;
    const auto readings = ask();
    for (size_t i = 0; i < members_.size(); ++i)
        if (members_[i].before && readings[i]) add(members_[i], *readings[i]);
}

void AppendTimes::add(Member& member, const pb::Times& now) {
    const pb::Times& before = *member.before;
    add_difference(member.steps[turn], before.turns(), now.turns());
    add_difference(member.steps[queue], before.log_waits(), now.log_waits());
    add_difference(member.steps[sync], before.log_syncs(), now.log_syncs());
    add_difference(member.steps[commit], before.commits(), now.commits());
    // A follower is timed by the members that led it.
    for (Member& other : members_) {
        const pb::Times::Follower &old = follower_in(before, other.id), &seen = follower_in(now, other.id);
        add_difference(other.steps[follower], old.answers(), seen.answers());
        add_difference(other.steps[network], old.trips(), seen.trips());
    }
}

std::string AppendTimes::text() const {
    std::vector<std::vector<std::string>> rows{{"STEP"}};
    for (const char* name : kStepNames) rows.push_back({name});
    for (const Member& member : members_) {
        rows[0].insert(rows[0].end(), {member.name + " P50", "P99"});
        for (size_t step = 0; step < kSteps; ++step)
            for (const double part : {0.5, 0.99})
                rows[step + 1].push_back(quantile_text(member.steps[step], part));
    }
    return "client   p50 " + quantile_text(client_, 0.5) + "  p99 " + quantile_text(client_, 0.99) + "\n" +
           table_text(rows, "l" + std::string(2 * members_.size(), 'r'));
}

void AppendTimes::add_to(Json& json) const {
    add_quantiles(json, "client", client_);
    Json list = Json::array();
    for (const Member& member : members_) {
        Json one = Json::object().add("name", member.name);
        for (size_t step = 0; step < kSteps; ++step) add_quantiles(one, kStepNames[step], member.steps[step]);
        list.add(one);
    }
    json.add("members", list);
}

}  // namespace raftd::cli
