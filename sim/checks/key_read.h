// Checks one read against KeyHistory (P17). The labels start the failure messages:
// - K3: a read by key returns what a scan of the log would, apart from superseded records, and reports its losses.
// - K5: in any other read, a record without `continued` is the last one of its append that the read returns.
// - K6: the last record of a read does not announce records that the reader cannot see.
//
// The checks are the same for native and HTTP readers, and whether or not the member has used its index.
#pragma once

#include "sim/checks/key_history.h"

namespace raftd::sim {

/// What a reader has asked for.
struct KeyReadRequest {
    std::string scope;                 // a topic, a prefix followed by `*`, or empty for the entire log
    std::optional<std::string> key{};  // if absent, only the ends of appends are checked
    Location from = Location::first();
    Lsn to{UINT64_MAX};
    bool is_linearizable = true;
};

/// Follows one read. Its functions throw Violation if the read breaks a rule.
class KeyRead {
public:
    /// Starts a read that the network host `host` sends now.
    KeyRead(const KeyHistory& history, Coverage& coverage, KeyReadRequest request, uint32_t host);

    /// Checks the next record. The reader has been told that it may have lost records before `accepted_loss`.
    void on_record(Lsn lsn, bool is_continued, Lsn accepted_loss);
    /// Checks that the read may end here without an error.
    void on_complete(Lsn accepted_loss);

    const KeyReadRequest& request() const { return request_; }

private:
    [[noreturn]] void fail(std::string_view label, const std::string& problem) const;
    bool matches(const std::string& topic) const;
    bool is_required(Lsn lsn) const;
    bool is_whole(Lsn lsn) const;
    std::vector<Lsn> select(Lsn from, Lsn end) const;
    void check_start(Lsn first);
    void pass(Lsn end, Lsn accepted_loss);

    const KeyHistory& history_;
    const RetentionChecker& model_;
    Coverage& coverage_;
    KeyReadRequest request_;
    Index opened_at_;
    Lsn opened_end_;
    uint64_t opened_ms_;
    ReplayedTable table_;
    Lsn next_, last_{};  // `last_` is 0 before the first record
    bool is_continued_ = false;
};

}  // namespace raftd::sim
