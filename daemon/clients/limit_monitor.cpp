#include "daemon/clients/limit_monitor.h"

#include "base/topic.h"
#include "proto/gateways.h"

namespace raftd::daemon {
namespace {

constexpr Duration kCursorRefusalMemory = seconds(60), kProducerCountInterval = seconds(1);

}  // namespace

std::vector<LimitUsage> LimitMonitor::limits() const {
    const StateLimits& tables = state_.limits();
    const auto& slots = context_.options.settings.limits;
    const uint64_t cursors = state_.retention().cursor_count(), name_bytes = state_.topics().name_bytes();
    const bool is_refusing_cursors =
        context_.now < cursors_refused_at_ + kCursorRefusalMemory && cursors >= cursors_at_refusal_;
    const ClientUsage largest = clients_.largest_usage();
    const Quota connections{largest.connections, clients_.count(), slots.connections_max};
    const Quota tails{largest.tails, clients_.tail_count(), slots.tails_max};
    const pb::GatewayState& shared = state_.gateways().contents(context_.dir.identity.cluster_id);
    const auto standalone = std::ranges::count_if(shared.table().gateways(), [](const pb::GatewayInfo& row) {
        return row.is_standalone() && row.state() == pb::GatewayInfo::LIVE;  // the other rows make way for new ones
    });
    std::vector<LimitUsage> all{
        {"cursors", cursors, tables.retention.consumer_cursors_max(), is_refusing_cursors},
        {"topics", state_.topics().size(), tables.topics.topics_max},
        {"topic_name_bytes", name_bytes, tables.topics.name_bytes_max,
         name_bytes + kTopicNameBytesMax > tables.topics.name_bytes_max},
        {"retention_rules", state_.keeping().rules().size(), tables.keep.rules_max},
        {"kept_files", state_.keeping().files().size(), tables.keep.files_max},
        {"producer_names", state_.evicted_producers().size(), tables.evicted_max},
        {"standalone_gateways", static_cast<uint64_t>(standalone), proto::kStandaloneGatewaysMax},
        {"tokens", static_cast<uint64_t>(shared.tokens().tokens_size()), proto::kTokensMax},
        {"connections", connections.total_used, connections.limit},
        {"client_connections", connections.own_used, own_limit(connections)},
        {"tails", tails.total_used, tails.limit},
        {"client_tails", tails.own_used, own_limit(tails)}};
    // Idleness is measured in log time, which only the leader advances.
    if (replica_.core().role() == raft::Role::leader) {
        const uint64_t now_ms = raw(context_.log_time(replica_.buffer().end().timestamp_ms));
        all.push_back({"producers", count_active_producers(), tables.producers_max});
        all.push_back({"kafka_producers", state_.count_active_proxied(now_ms), tables.proxied_max});
    }
    return all;
}

/// Returns the number of producers that are not idle yet. A table that is full of idle producers refuses nothing,
/// because a new producer evicts one of them. The count visits every producer, so it is cached.
uint64_t LimitMonitor::count_active_producers() const {
    if (context_.now < producers_counted_at_ + kProducerCountInterval) return active_producers_;
    producers_counted_at_ = context_.now;
    const uint64_t now_ms = raw(context_.log_time(replica_.buffer().end().timestamp_ms));
    active_producers_ = 0;
    for (const auto& [id, producer] : state_.all_producers())
        active_producers_ += producer.last_used_ms + state_.limits().producer_idle_ms > now_ms;
    return active_producers_;
}

/// A consumer group creates the cursors of all its partitions at once, so it can be refused long before the last slot
/// is in use.
void LimitMonitor::on_applied(const EntryHeader& header, const ApplyResult& effects) {
    if (!effects.retention || effects.retention->rejection != RetentionResult::Rejection::full) return;
    // A member that restarts or catches up also applies refusals from long ago.
    const int64_t age_ms = context_.world.clock.wall_ms() - static_cast<int64_t>(header.timestamp_ms);
    if (age_ms > kCursorRefusalMemory.ns / 1'000'000) return;
    cursors_refused_at_ = context_.now;
    cursors_at_refusal_ = state_.retention().cursor_count();
}

}  // namespace raftd::daemon
