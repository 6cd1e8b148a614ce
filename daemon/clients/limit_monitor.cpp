#include "daemon/clients/limit_monitor.h"

#include "base/topic.h"
#include "proto/gateways.h"

namespace raftd::daemon {
namespace {

using Rejection = state::RetentionResult::Rejection;

constexpr Duration kCursorRefusalMemory = seconds(60), kProducerCountInterval = seconds(1);

}  // namespace

std::vector<LimitUsage> LimitMonitor::limits() const {
    const state::StateLimits& tables = state_.limits();
    const uint64_t name_bytes = state_.topics().name_bytes();
    const uint64_t setting_bytes = state_.setting_texts().bytes();
    const Shares& connections = clients_.connections();
    const Shares& tails = clients_.tails();
    const pb::GatewayState& shared = state_.gateways().contents(context_.dir.identity.cluster_id);
    const auto standalone = std::ranges::count_if(shared.table().gateways(), [](const pb::GatewayInfo& row) {
        return row.is_standalone() && row.state() == pb::GatewayInfo::LIVE;  // the other rows make way for new ones
    });

    std::vector<LimitUsage> all{
        describe("cursors", Rejection::full, tables.retention.consumer_cursors_max()),
        describe("kafka_offsets", Rejection::offsets_full, tables.retention.offsets_max),
        describe("kafka_offset_metadata_bytes", Rejection::metadata_full, tables.retention.metadata_bytes_max),
        {"topics", state_.topics().size(), tables.topics.topics_max},
        {"topic_name_bytes", name_bytes, tables.topics.name_bytes_max,
         name_bytes + kTopicNameBytesMax > tables.topics.name_bytes_max},
        {"setting_sets", state_.setting_texts().size(), state::SettingTexts::kSetsMax},
        {"setting_bytes", setting_bytes, state::SettingTexts::kBytesMax,
         setting_bytes + state::SettingTexts::kSetBytesMax > state::SettingTexts::kBytesMax},
        {"retention_rules", state_.topic_retention().rules().size(), tables.topic_retention.rules_max},
        {"producer_names", state_.producers().evicted().size(), tables.evicted_max},
        {"standalone_gateways", static_cast<uint64_t>(standalone), proto::kStandaloneGatewaysMax},
        {"tokens", proto::count_tokens(shared.tokens()), proto::kTokensMax},
        {"revoked_keys", static_cast<uint64_t>(shared.tokens().revoked_keys_size()), proto::kRevokedKeysMax},
        {"connections", connections.used(), connections.limit()},
        connections.largest("client_connections"),
        {"tails", tails.used(), tails.limit()},
        tails.largest("client_tails")};

    // Only the leader measures idleness.
    if (replica_.core().role() == raft::Role::leader) {
        all.push_back({"producers", count_active_producers(), tables.producers_max});
        all.push_back({"kafka_producers", count_active_proxied(), tables.proxied_max});
    }
    return all;
}

/// Returns the number of producers that are not idle yet. A table that is full of idle producers refuses nothing,
/// because a new producer evicts one of them. The count visits every producer, so it is cached.
uint64_t LimitMonitor::count_active_producers() const {
    if (context_.now < producers_counted_at_ + kProducerCountInterval) return active_producers_;

    producers_counted_at_ = context_.now;
    const state::IdleLimit idle = ages_.idle_limit(state_.limits().producer_idle_ms);
    active_producers_ = 0;
    for (const auto& [id, producer] : state_.producers().all()) active_producers_ += !idle.covers(producer);
    return active_producers_;
}

/// Like count_active_producers(). This count visits every producer only while log time stands still.
uint64_t LimitMonitor::count_active_proxied() const {
    const state::IdleLimit idle = ages_.idle_limit(state_.limits().proxied_idle_ms);
    if (idle.upto != Index{} && context_.now < proxied_counted_at_ + kProducerCountInterval) return active_proxied_;
    proxied_counted_at_ = context_.now;
    active_proxied_ = state_.producers().count_active_proxied(idle);
    return active_proxied_;
}

/// Returns the use of the limit that causes the rejection `limit`, or std::nullopt if no limit causes it.
std::optional<uint64_t> LimitMonitor::usage_of(Rejection limit) const {
    const state::CursorTable& cursors = state_.retention().cursors();
    switch (limit) {
        case Rejection::full: return cursors.count() - cursors.offset_count();
        case Rejection::offsets_full: return cursors.offset_count();
        case Rejection::metadata_full: return cursors.metadata_bytes();
        default: return std::nullopt;
    }
}

LimitUsage LimitMonitor::describe(std::string_view name, Rejection limit, uint64_t max) const {
    const uint64_t used = usage_of(limit).value();
    // A limit also counts as reached if it has recently refused a command and its use has not fallen since.
    const auto last = refusals_.find(limit);
    return {
        name, used, max,
        last != refusals_.end() && context_.now < last->second.at + kCursorRefusalMemory && used >= last->second.used};
}

/// A consumer group creates the cursors of all its partitions at once, so it can be refused long before the last slot
/// is in use.
void LimitMonitor::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    const std::optional<uint64_t> used = effects.retention ? usage_of(effects.retention->rejection) : std::nullopt;
    if (!used) return;

    // A member that restarts or catches up also applies refusals from long ago.
    const LogTime forgotten_at = LogTime{header.timestamp_ms} + uint64_t{kCursorRefusalMemory.ms()};
    if (log_time_if_in_sync(context_.wall_time()) > forgotten_at) return;
    refusals_[effects.retention->rejection] = {context_.now, *used};
}

}  // namespace raftd::daemon
