// Describes what a restore suspends or drops so that the new cluster deletes no restored record, and how an operator
// resumes it. All functions are pure.
#pragma once

#include <string>
#include <vector>

#include "backup/restore_source.h"
#include "state/later_entries.h"
#include "state/state.h"
#include "view/json.h"

namespace raftd::cli {

/// What the operator must do before the new cluster can safely delete records again, or serve Kafka clients.
struct SuspendedRetention {
    uint32_t feature_level = 0;
    bool had_tokens = false, had_kafka_groups = false;
    std::string resume_command;  // empty if there was no policy
    state::CursorMap dropped_holds;
    std::vector<backup::SourceCursor> dropped_cursors;
    bool has_paused_rules = false;
    bool is_time_unreliable = false;  // the timestamps may not tell which entries precede the time in --to
    bool ends_early = false;          // the LSN in --to is inside an append, which the restore omits
    state::TopicLosses topic_losses;
};

/// Returns the command that sets `policy`, or an empty string if the policy has no limit.
std::string format_retention_command(const state::RetentionPolicy& policy);
/// Returns the object `json` with the keys that describe `retention`.
view::Json add_retention_json(view::Json json, const SuspendedRetention& retention);
/// Returns a warning for each thing that the operator must set again. Omits the losses of topics.
std::vector<std::string> describe_suspended_retention(const SuspendedRetention& retention);
/// Returns lines that list the dropped cursors with their positions, or an empty string if there are none.
std::string format_dropped_cursors(const SuspendedRetention& retention);
/// Returns what a restore loses beyond the records after its end, as the `loss` for confirm(). The result is empty if
/// nothing is lost. It refers to what the restore has printed before.
std::string describe_restore_loss(const SuspendedRetention& retention);

}  // namespace raftd::cli
