// Requests erasure and reports its progress. The leader names the last log entry that made records due for erasure, and
// each member reports up to which entry it has erased them (docs/reference/guarantees.md).
#pragma once

#include <string>

#include "cli/cluster/connect.h"

namespace raftd::cli {

/// The progress of erasure in both output formats.
struct ErasureReport {
    std::string text;  // empty if no record has ever been due for erasure
    Json json;
};
/// Asks the leader and all members how far erasure has progressed. Fails if the leader does not respond.
Result<ErasureReport> query_erasure(const Context& context, ClusterConnection& connection);

/// Makes the members erase all records that are due, and waits until every member has done so. Fails with `unavailable`
/// and names the remaining members if there is no progress for `context.timeout`. Erasure then continues by itself.
Result<void> erase_and_wait(const Context& context, ClusterConnection& connection);

}  // namespace raftd::cli
