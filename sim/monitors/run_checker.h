// Compares the runs in each member's keys/ with KeyHistory (P17). The labels start the failure messages:
// - K3: a run has a row for each key and each ID of the records in its range that a member must have, and no other row.
// - K4: once a member reports a purge as done, no run has a row for a record that the purge covers, even after a power
//   loss. ErasureWaiter extends this to the superseded records of an erasure that a client has requested.
//
// The checker reads copies of the files, so it does not depend on what a member believes its index to contain.
#pragma once

#include "sim/actors/cluster.h"
#include "sim/checks/key_history.h"
#include "snapshot/key_run.h"

namespace raftd::sim {

/// What a file in keys/ contains.
struct RunContent {
    snapshot::SharedKeyRun run;          // null if the file is unfinished or its footer is corrupt
    std::vector<snapshot::KeyRow> rows;  // those in intact blocks

    /// Decodes `bytes`, which are the content of the file at `path`.
    static RunContent of(const std::string& path, ByteView bytes);
};

/// Describes a row in `storage` whose record `is_due` for erasure, because a row confirms a guess at the record's key.
/// Returns an empty string if there is none.
std::string find_key_row(const SimStorage& storage, const RetentionChecker& model,
                         const std::function<bool(Lsn)>& is_due);

/// Audits the runs of all members at short intervals, and throws Violation if one breaks a rule.
class RunChecker : public SimActor {
public:
    RunChecker(SimContext& context, Cluster& cluster, const KeyHistory& history);

    void fire(uint32_t kind, uint64_t data) override;

private:
    struct Member {
        uint64_t disk_calls = 0;                   // at the last audit
        Index purge{};                             // likewise
        std::map<std::string, RunContent> runs{};  // by path; includes the removed ones
    };

    void audit(uint32_t member);
    void check_rows(uint32_t member, const RunContent& content);
    void check_purged(uint32_t member, const RunContent& content, Index purge) const;

    Cluster& cluster_;
    const KeyHistory& history_;
    const RetentionChecker& model_;
    std::map<uint32_t, Member> members_;
};

}  // namespace raftd::sim
