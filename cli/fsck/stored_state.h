// Decodes a member's replicated state from its key-value store, for `raftctl fsck`.
#pragma once

#include "snapshot/state/state_format.h"
#include "snapshot/state/store.h"
#include "snapshot/state/topic_retention.h"

namespace raftd::cli {

/// The parts of a state store that fsck compares with other data.
struct StoredState {
    snapshot::AppliedMarker mark;  // identifies the last applied entry
    snapshot::TopicTable topics;
    snapshot::TopicRetention keeping;
};

/// Reads and decodes every key in `store`. Errors: not_found if the store is empty; damaged, with the first
/// key that cannot be decoded; io.
Result<StoredState> read_stored_state(const snapshot::Store& store);

}  // namespace raftd::cli
