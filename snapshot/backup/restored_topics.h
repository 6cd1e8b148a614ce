// Reconstructs the topics, retention rules and floors of a backup as of a restore point. The input is the backup's
// final state and the entries after the point, whose commands record the values that they replace.
//
// The result never has a record that was dead at the point, and every live record is in one of the backup's files. If
// that leaves out records that may have been live at the point, the result names their topics. File I/O blocks. Read
// next: snapshot/backup/restored_state.h.
#pragma once

#include "snapshot/backup/restore.h"
#include "snapshot/state/topic_retention.h"

namespace raftd::snapshot {

/// The topics and their retention in a restored cluster.
struct RestoredTopics {
    TopicTable table;
    TopicRetention keeping;
    /// The names of the topics that may lack records which their rules still kept at the restore point, in order.
    std::vector<std::string> incomplete;
};
/// Returns the topics of `backup` as of `point`, or as of the end of the backup if there is no point. Calls
/// `should_continue` for each file. Errors: failed if the callback returns false; damaged; too_new; io.
Result<RestoredTopics> restore_topics(const BackupReader& backup, const std::optional<RestorePoint>& point,
                                      const std::function<bool()>& should_continue);

}  // namespace raftd::snapshot
