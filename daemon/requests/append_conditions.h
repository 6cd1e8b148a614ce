// Checks an append's topics against the end of the leader's log, including uncommitted entries (H12): the caller's
// grants, that the topics exist, and the expected positions. Loop thread only. See daemon/requests/append_service.h.
#pragma once

#include <optional>
#include <span>

#include "base/atomic_append.h"
#include "daemon/requests/topic_service.h"
#include "proto/client.h"

namespace raftd::daemon {

/// Why the leader does not append a request.
struct AppendRefusal {
    proto::AppendCode code;
    uint64_t value = 0;  // see AppendResponseItem::lsn_first
    uint32_t draft = 0;  // the number of the draft that is at fault, from 1, or 0
    /// Set if the refusal rests on the log. It is then final only once this entry is committed.
    std::optional<Index> depends_on{};
};

/// Replaces the condition of each draft with the position that its first record gets. Returns a refusal instead if a
/// topic is forbidden or missing, or if a condition fails, and then leaves the drafts partly changed. Requires that
/// this member is the leader.
std::optional<AppendRefusal> assign_positions(TopicService& topics, const Permissions& permissions,
                                              std::span<Draft> drafts);

}  // namespace raftd::daemon
