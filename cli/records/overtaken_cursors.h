// Finds the cursors that would lose records to a trim of the log. A cluster can have 110,000 cursors, so the requests
// about their topics are pipelined, and a topic is read only if its description does not decide the question.
//
// Blocks the calling thread. cli/records/trim_preview.h turns the result into a confirmation.
#pragma once

#include <vector>

#include "raftd/client.h"

namespace raftd::cli {

/// Returns those of `cursors` that have not read all of their records that a trim of the log before `before` removes,
/// in the same order. Includes the cursors of topics that have already lost records.
Result<std::vector<Cursor>> find_overtaken_cursors(Client& client, const RetentionInfo& retention,
                                                   std::vector<Cursor> cursors, Lsn before);

}  // namespace raftd::cli
