// Requests erasure and presents the leader's answer about it (docs/reference/guarantees.md). Nothing here decides
// whether an erasure is done; see daemon/retention/erasure_judge.h.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "cli/cluster/connect.h"
#include "proto/control.pb.h"

namespace raftd::cli {

/// The progress of erasure in both output formats.
struct ErasureReport {
    std::string text;  // empty if no record has ever been due for erasure
    Json json;
};
/// Asks the leader how far the erasure of all dead records has progressed.
Result<ErasureReport> query_erasure(ClusterConnection& connection);

/// Returns a `conflict` error for each hold, checkpoint and upload that keeps dead records on disk according to `info`,
/// with the command that removes it.
std::vector<Error> find_erasure_obstacles(const pb::RetentionInfo& info);

/// Says when the deleted records before the LSN `before` leave the disks without a request, or what keeps them there.
std::string describe_erasure_outlook(ClusterConnection& connection, Lsn before);

/// Returns an LSN that follows all dead and superseded records whose erasure would make a gap in the entire log, or 0
/// if there are none.
Result<Lsn> find_unerased_end(ClusterConnection& connection);

/// The records that a command erases.
struct ErasureScope {
    Lsn before{};  // 0 for no limit
    bool omits_superseded = false;
    TopicId topic = kNoTopic;  // if set, only this topic's superseded records are covered
};
/// The result of erase_and_wait().
struct ErasureOutcome {
    Json obstacles = Json::array();
    std::optional<Error> failure{};  // set unless the erasure is done
    /// Set only in a cluster that erases whole archives: some records stay until the log is trimmed before this LSN.
    std::optional<Lsn> trim_needed_before{};
    pb::Erasure done{};  // the leader's answer if the erasure is done, and otherwise empty
};
/// Makes the members erase the records in `scope`, and waits as client::await_erasure() does. Fails only if a request
/// fails.
Result<ErasureOutcome> erase_and_wait(const Context& context, ClusterConnection& connection, const ErasureScope& scope);
/// Adds to `report` what remains despite the finished `erasure`.
void note_remnants(const Context& context, Report& report, const pb::Erasure& erasure);

/// Returns the refusal to erase a topic whose further `partitions` would keep their records.
Error remaining_partitions_error(const std::vector<std::string>& partitions, const std::string& hint);

/// Fails if the credential is limited to patterns. Such a credential may trim or delete its topics, but cannot erase.
Result<void> check_may_erase(Client& client);

}  // namespace raftd::cli
