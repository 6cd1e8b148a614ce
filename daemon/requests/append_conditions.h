// Checks an append's topics against the end of the leader's log, including uncommitted entries (H12): the caller's
// grants, that the topics exist, and the expected positions. Loop thread only. See daemon/requests/append_service.h.
#pragma once

#include <optional>
#include <span>

#include "base/atomic_append.h"
#include "daemon/requests/topic_service.h"
#include "proto/client.h"

namespace raftd::daemon {

/// The result of the append that has stored an ID, apart from its LSN.
struct OriginalAppend {
    Position position{};
    uint64_t term = 0, timestamp_ms = 0;
};

/// Why the leader does not append a request.
struct AppendRefusal {
    proto::AppendCode code;
    uint64_t value = 0;  // see AppendResponseItem::lsn_first
    uint32_t draft = 0;  // the number of the draft or key condition that is at fault; see AppendResponseItem::term
    /// Set if the refusal rests on the log. It is then final only once this entry is committed.
    std::optional<Index> depends_on{};
    std::optional<OriginalAppend> original{};  // for `repeated_id`
};

/// Replaces the condition of each draft with the position that its first record gets. Returns a refusal instead if a
/// topic is forbidden or missing, or if a condition fails, and then leaves the drafts partly changed. Requires that
/// this member is the leader.
std::optional<AppendRefusal> assign_positions(TopicService& topics, const Permissions& permissions,
                                              std::span<Draft> drafts);

}  // namespace raftd::daemon
