// Checks the appends that have key conditions or an ID against KeyHistory (P17). The labels start the failure messages:
// - K1: the key conditions of a committed append are true at its entry, with the floors of some moment during the
//   request. The version in a refusal was true at such a moment.
// - K2: no append commits while its topic has a live record with its ID, or after the topic was compacted. A repeated
//   ID names a committed append with the same records, and a reused ID is that of a live append with other records.
// - K5: no append that was reported as refused is in the log.
// - K6: no answer depends on a topic that is hidden from the caller.
//
// The native and the HTTP writers report to one checker, because they race for the same keys and IDs.
#pragma once

#include <deque>

#include "client/types.h"
#include "sim/checks/invariant_checker.h"
#include "sim/checks/key_history.h"

namespace raftd::sim {

/// The start of every record of a KeyedAppend, except for tombstones, which have no bytes.
inline constexpr std::string_view kKeyedRecordPrefix = "key-";
/// The header of the first record of a KeyedAppend. Its value is KeyedAppend::serial.
inline constexpr std::string_view kSerialHeader = "serial";

/// The content of a request. Only an append with an ID may be sent more than once.
struct KeyedAppend {
    struct Record {
        std::string topic;  // empty for none
        std::string key;
        bool is_tombstone = false;
    };
    struct Condition {
        std::string topic, key;
        Lsn version{};
    };

    uint64_t serial = 0;
    std::vector<Record> records{};
    std::vector<Condition> conditions{};
    std::string id{};  // empty for none

    bool is_checked() const { return !conditions.empty() || !id.empty(); }
    /// Returns the bytes of each record that is not a tombstone.
    std::string value() const { return fmt::format("{}{}", kKeyedRecordPrefix, serial); }
};

/// What a writer has learned about one attempt.
struct KeyedAnswer {
    Outcome outcome = Outcome::unknown;
    // Of a committed append. A number is 0 if the answer lacks it.
    bool is_repeated = false;
    Lsn first_lsn{};
    Position first_position{};
    Term term{};
    uint64_t timestamp_ms = 0;
    // Of a refused append.
    Error error{};
    bool needs_feature = false;
    Lsn version{};                      // with Reason::key_changed
    std::optional<size_t> condition{};  // the condition to which `version` refers, if the answer names it
};

/// What the permissions of a caller allow for one KeyedAppend.
struct KeyedAccess {
    bool may_use_id = true;     // the caller may append to the topic of the first record
    bool may_read_keys = true;  // and read the topics of all conditions
    bool may_write = true;      // and append all records

    bool is_full() const { return may_read_keys && may_write; }
};

/// Tracks every attempt of every KeyedAppend. Its functions throw Violation if the log or an answer breaks a rule.
class KeyChecker {
public:
    /// One request for an append, including any retries by a library.
    struct Attempt {
        const KeyedAppend& append;
        CommitMark sent_at;
        KeyedAccess access;
        bool is_refused = false;
    };

    /// Requires that `log` has a RetentionChecker that has seen no entry.
    KeyChecker(InvariantChecker& log, Coverage& coverage);
    KeyChecker(const KeyChecker&) = delete;
    KeyChecker& operator=(const KeyChecker&) = delete;
    ~KeyChecker() { log_.retention->on_entry = nullptr; }

    /// Gives `append` its serial number. The result is valid as long as the checker.
    const KeyedAppend& add(KeyedAppend append);
    /// Records that a writer is about to send `append`. The result is valid as long as the checker.
    Attempt& on_sent(const KeyedAppend& append, const KeyedAccess& access = {});
    /// Checks the answer to `attempt`. An attempt without an answer may commit at any time.
    void on_answer(Attempt& attempt, const KeyedAnswer& answer);

    const KeyHistory& history() const { return history_; }
    /// If true, the network corrupts frames, so a member may refuse a valid append as malformed.
    bool expects_corruption = false;

private:
    struct Commit {
        uint64_t serial;
        EntryHeader batch;  // the first one, with the LSN and the position of the append's first record
    };
    struct Tracked {
        KeyedAppend append;
        std::deque<Attempt> attempts{};
        std::vector<Commit> commits{};
    };

    void on_entry(const EntryHeader& header, ByteView body);
    void on_commit(const Commit& commit);
    const Attempt& find_sender(const Tracked& tracked, const Commit& commit) const;
    void check_condition(const Attempt& attempt, const KeyedAppend::Condition& condition, const EntryHeader& batch);
    void check_new_id(const Attempt& attempt, const Commit& commit);
    void check_success(const Attempt& attempt, const KeyedAnswer& answer);
    void check_refusal(const Attempt& attempt, const KeyedAnswer& answer);
    bool could_refuse(const Attempt& attempt, const KeyedAppend::Condition& condition, Lsn version) const;
    bool is_id_taken(const Attempt& attempt) const;
    std::vector<TopicId> find_topics(const std::string& name, const Attempt& attempt) const;

    InvariantChecker& log_;
    const RetentionChecker& retention_;
    Coverage& coverage_;
    KeyHistory history_;
    std::deque<Tracked> appends_;                                         // by serial number, from 1
    std::map<std::pair<TopicId, std::string>, std::vector<Commit>> ids_;  // in log order
};

}  // namespace raftd::sim
