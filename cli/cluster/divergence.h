// Finds the first difference in what the members say of their logs, archives and states. Pure, except for the
// questions that it asks.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "proto/control.pb.h"

namespace raftd::cli {

/// What one member says.
struct MemberReport {
    std::string name, client;
    std::string failure;                          // why it says nothing
    std::optional<pb::Chain> chain;               // how far it is
    std::optional<pb::Snapshots> snapshots;       // which archives it has
    std::optional<pb::VerifyProgress> read_back;  // what it could read back
};
struct Difference {
    const char* kind;    // "chain", "archive", "state": two members differ; "damage": one can't read its own
    std::string member;  // it differs from most of the others, or from `other`
    std::string other;   // empty: damage
    uint64_t index = 0, lsn = 0;  // of the first entry and record concerned; 0: not known
    std::string file;             // of the member, in its data directory
    std::string what;
};
struct NotCompared {
    std::string member;
    std::string what;  // "log", "files", "state"
    std::string why;
    bool is_required = true;  // the result is incomplete without it
};
struct Comparison {
    uint64_t target_index = 0;    // set before: what each member should know to be committed
    size_t member_count = 0;      // whose logs were compared
    uint64_t index = 0, lsn = 0;  // all of them have the log up to here
    /// There are entries, and none was compared.
    bool compared_nothing() const;
    std::vector<Difference> differences;
    std::vector<NotCompared> not_compared;
};
/// Asks a member for the chain after an entry.
using ChainQuery = std::function<Result<pb::Chain>(const MemberReport&, const pb::ChainRequest&)>;

/// Compares the logs of those that have `chain`, and bisects to the first entry in which two differ.
void compare_chains(const std::vector<MemberReport>& members, uint64_t from_lsn, const ChainQuery& query,
                    Comparison& result);
/// Archives that begin at one entry and aren't the same on all (H13).
void compare_archives(const std::vector<MemberReport>& members, uint64_t from_lsn, Comparison& result);
/// What members found in their own files, and their states at the same entries.
void compare_read_back(const std::vector<MemberReport>& members, Comparison& result);

}  // namespace raftd::cli
