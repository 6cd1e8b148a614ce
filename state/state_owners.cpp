// The members of State that the leader uses to divide the tables among their owners: how much each owner holds and may
// hold. They perform no I/O and are not thread-safe. Read next: state/owners.h and daemon/requests/table_shares.h.
#include "base/principal.h"
#include "proto/control.pb.h"
#include "state/state.h"

namespace raftd::state {

Holding State::holding_of(SharedTable table, uint64_t owner, uint32_t topics_max) const {
    const auto default_holding = [owner](const Tally& tally, uint64_t limit) {
        return Holding{tally.of(owner), table_share(limit)};
    };
    const RetentionLimits& cursors = limits_.retention;
    const TopicLimits& topics = limits_.topics;

    switch (table) {
        case SharedTable::cursors:
            return default_holding(retention_.cursors().tallies().cursors, cursors.consumer_cursors_max());
        case SharedTable::kafka_offsets:
            return default_holding(retention_.cursors().tallies().offsets, cursors.offsets_max);
        case SharedTable::kafka_offset_metadata_bytes:
            return default_holding(retention_.cursors().tallies().metadata_bytes, cursors.metadata_bytes_max);
        case SharedTable::topics:
            return {topics_.count_tally().of(owner), topics_max != 0 ? topics_max : table_share(topics.topics_max)};
        case SharedTable::topic_name_bytes: {
            // A credential that may have a larger part of the topics may have the same part of their names.
            const uint64_t in_proportion =
                topics.name_bytes_max * topics_max / std::max<uint64_t>(topics.topics_max, 1);
            return {topics_.name_tally().of(owner), std::max(in_proportion, table_share(topics.name_bytes_max))};
        }
        case SharedTable::setting_sets: return default_holding(texts_.count_tally(), SettingTexts::kSetsMax);
        case SharedTable::setting_bytes: return default_holding(texts_.byte_tally(), SettingTexts::kBytesMax);
        case SharedTable::producers: return default_holding(producers_.tally(false), limits_.producers_max);
        case SharedTable::kafka_producers: return default_holding(producers_.tally(true), limits_.proxied_max);
        case SharedTable::producer_names: break;
    }
    return default_holding(producers_.evicted().tally(), limits_.evicted_max);
}

bool State::holds_half_a_share(uint64_t owner, const OwnerInfo& info) const {
    for (size_t table = 0; table < kSharedTables; ++table) {
        const Holding holding = holding_of(static_cast<SharedTable>(table), owner, info.topics_max);
        if (2 * holding.used >= holding.share) return true;
    }
    return false;
}

/// Records the name of the command's owner. If too many owners are close to a share, the owner remains anonymous.
void State::describe_owner(const pb::Command& command, ApplyResult& effects) {
    if (command.owner() == 0 || command.owner_name().size() > kOwnerNameBytesMax) return;

    // If the table is full, forget the owners that are no longer close to a share.
    if (owner_infos_.size() == kOwnerInfosMax) {
        effects.work += kOwnerInfosMax * kSharedTables;
        std::erase_if(owner_infos_,
                      [this](const auto& entry) { return !holds_half_a_share(entry.first, entry.second); });
    }

    if (owner_infos_.size() < kOwnerInfosMax || owner_infos_.contains(command.owner()))
        owner_infos_[command.owner()] = {command.owner_name(), command.owner_topics_max()};
}

}  // namespace raftd::state
