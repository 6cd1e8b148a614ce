// Checks the sessions that share one producer name (P3). They send equal bytes, so ClientOracle could not tell their
// records apart. This checker attributes each entry by the producer and the epoch in its header instead:
// - No epoch is returned to two sessions, and every entry has an epoch that was returned to a session.
// - A session is told `committed` only for an entry of its own, so no LSN is acknowledged to two sessions. A refused or
//   aborted append never gets an entry, and a final answer may change only to `forgotten`.
// - After an open by name, no older session appends. If all sessions resume, the log has the input exactly once.
// - At feature level 6, a session is fenced only by another process, and `forgotten` requires an eviction or more
//   than 64 later epochs.
// Read next: sim/actors/name_rivals.h, which runs the sessions.
#pragma once

#include <map>
#include <set>
#include <string>
#include <vector>

#include "client/types.h"
#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

/// Consecutive lines of the input that all sessions share. A session sends each line at most once.
struct InputLines {
    uint64_t first = 0;  // counts from 0, like ProducerInfo::records
    uint32_t count = 0;
    uint64_t end() const { return first + count; }
};

/// Follows the committed log, and throws Violation if it contradicts what a session was told.
class NameChecker {
public:
    static constexpr std::string_view kName = "contested";
    static constexpr std::string_view kRecordPrefix = "line ";
    enum class SessionId : uint64_t {};
    /// Identifies an epoch by the ID of its producer and its number.
    using EpochId = std::pair<uint64_t, uint32_t>;

    /// An append whose outcome was unknown.
    struct Doubt {
        SessionId session{};
        InputLines lines;
        client::AppendReceipt receipt;
        bool is_settled = false;  // a lookup has had a final answer
    };

    /// The properties of a run that determine what is required.
    struct Options {
        uint32_t feature_level = 0;     // of the genesis
        bool resumes = false;           // each session continues the input, and stops at its first failure
        bool may_forget_names = false;  // an eviction may drop the count of records
    };

    /// Requires that no member has started, and that nobody else uses InvariantChecker::on_created.
    NameChecker(InvariantChecker& log, Coverage& coverage, const Options& options);
    ~NameChecker() { log_.on_created = nullptr; }
    NameChecker(const NameChecker&) = delete;
    NameChecker& operator=(const NameChecker&) = delete;

    /// Returns the record for a line of the input.
    static std::string record_of(uint64_t line);

    SessionId add_session();
    /// Records that a successful open has returned `epoch` to the session.
    void on_opened(SessionId id, EpochId epoch);
    /// Checks the outcome of the append of `lines`.
    void on_outcome(SessionId id, InputLines lines, const client::AppendReceipt& receipt);
    /// Checks that the session had a reason to consider itself fenced.
    void on_fenced(SessionId id);
    /// Records that another process is about to reopen the producer with an epoch of the session, which fences it.
    void on_fencing(SessionId id) { session_of(id).may_be_fenced = true; }
    /// Checks the answer to the lookup of `doubt`.
    void on_resolved(Doubt& doubt, const Resolution& resolution);
    /// Checks the entries that were committed since the last call. The other functions do so too.
    void catch_up();
    uint32_t feature_level() const { return options_.feature_level; }

private:
    struct LoggedLine {
        Lsn lsn{};
        EpochId epoch{};
        uint64_t sequence = 0;
    };
    struct Session {
        Index opened_at{};           // the entry that began the session's first epoch
        bool may_be_fenced = false;  // even if nobody opens the name
        std::map<uint64_t, LoggedLine> logged{};
        std::set<uint64_t> rejected{};  // the lines that were refused or aborted
    };
    struct Epoch {
        Index opened_at{};
        bool has_facts = false;  // the cluster has stored its holder, and the end of the previous epoch
        std::optional<SessionId> session{};
    };
    struct Entry {
        EntryHeader header;
        std::string body;
    };

    Session& session_of(SessionId id) { return sessions_[raw(id)]; }
    void on_created(ByteView entry);
    void apply_command(Index index, const pb::Command& command);
    void apply_batch(const EntryHeader& header, ByteView body);
    void check_append(const EntryHeader& last);
    void check_committed(SessionId id, InputLines lines, const LoggedLine& claimed);
    bool is_remembered(EpochId epoch) const;
    void reject(SessionId id, InputLines lines);

    InvariantChecker& log_;
    Coverage& coverage_;
    Options options_;
    uint64_t applied_;
    std::map<uint64_t, Entry> uncommitted_;  // by chain value
    std::vector<Session> sessions_;
    std::map<EpochId, Epoch> epochs_;
    EpochId current_{};                                  // the producer is 0 while the name has none
    Index opened_by_name_at_{};                          // the latest such entry
    bool is_new_producer_ = false;                       // the current producer has no batch yet
    uint64_t next_line_ = 0;                             // follows the last line in the log
    std::vector<std::pair<uint64_t, Lsn>> open_append_;  // the lines of an append whose last batch is still to come
};

}  // namespace raftd::sim
