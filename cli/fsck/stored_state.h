// Decodes a member's replicated state from its key-value store, for `raftctl debug state` and `raftctl fsck`.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "proto/control.pb.h"
#include "snapshot/state/state_format.h"
#include "snapshot/state/store.h"
#include "snapshot/state/topic_retention.h"

namespace raftd::cli {

/// A producer's record as read from the state store.
struct StoredProducer {
    uint64_t id;
    snapshot::ProducerRecord record;
    std::string name;
};

/// The decoded contents of a state store.
struct StoredState {
    snapshot::AppliedMarker mark;  // identifies the last applied entry
    snapshot::StateHeader header{};
    std::vector<StoredProducer> producers;
    std::vector<uint64_t> used_ids, configs;  // member IDs ever used; log indexes of configurations
    std::vector<std::pair<uint64_t, snapshot::ArchiveMarkRecord>> marks;
    snapshot::TopicTable topics;
    snapshot::TopicRetention keeping;
    std::vector<std::pair<TopicId, std::string>> cursors;  // topics and names
    std::vector<uint64_t> checkpoints;                     // checkpoint IDs
    pb::GatewayState gateways;                             // may belong to the cluster from which this one was restored
};

/// Reads and decodes every key in `store`. Errors: not_found if the store is empty; damaged, with the first
/// key that cannot be decoded; io.
Result<StoredState> read_stored_state(const snapshot::Store& store);

}  // namespace raftd::cli
