// Values that describe a cluster's state, as returned by the functions in raftd/client.h. They are plain copies that
// can be used on any thread.
#pragma once

#include <array>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "raftd/types.h"

namespace raftd {

/// The final outcome of an append.
enum class Outcome : uint8_t {
    committed,  // the batch is durable on a majority of the members
    refused,    // the batch was not committed and never will be
    unknown,    // the batch may be committed, at most once; Client::resolve() finds out
};

/// What the cluster knows about a batch whose outcome was unknown.
enum class ResolutionStatus : uint8_t {
    committed,  // the batch is in the log
    aborted,    // the batch is not in the log and never will be
    pending,    // the batch is not in the log, but its sender may still commit it
    forgotten,  // the cluster no longer knows whether the batch was committed; it cannot be committed later
};

/// The result of Client::resolve().
struct Resolution {
    ResolutionStatus status = ResolutionStatus::pending;  // whether the batch is in the log
    std::optional<Lsn> first_lsn = {};            // LSN of the append's own first record, if committed and still known
    std::optional<Position> first_position = {};  // like `first_lsn`, for the position in the append's topic
};

/// The cluster's state of an idempotent producer.
struct ProducerInfo {
    uint64_t id = 0;             // assigned by the cluster
    uint32_t epoch = 0;          // increases each time the producer is opened
    uint64_t last_sequence = 0;  // sequence number of the last committed batch
    uint64_t records = 0;        // total committed records; the offset at which to resume an input
    std::string name;            // empty for an anonymous producer
    /// True if the cluster may have discarded the history of this name, for example in a restore to an earlier point.
    /// `records` may then be too low.
    bool is_uncertain = false;
};

/// States the policy of the topics that match a pattern. Only the most specific matching rule applies to a topic.
struct RetentionRule {
    std::string pattern;  // a topic name, which also covers its partitions, or a prefix followed by `*`
    std::optional<std::chrono::milliseconds> age = {};            // how long to keep a record; forever if not set
    uint64_t topics = 0;                                          // the number of topics to which the rule applies
    uint64_t data_bytes = 0;                                      // approximate encoded size of their available records
    bool compact = false;                                         // see RuleOptions
    std::optional<std::chrono::milliseconds> tombstone_age = {};  // only with `compact`; max() for forever
    std::optional<uint64_t> bytes = {};                           // see RuleOptions
};

/// Where a topic's policy comes from, from the least to the most specific source.
enum class PolicySource : uint8_t { prefix_rule, settings, exact_rule };

/// The result of Client::trim().
struct TrimResult {
    Lsn first_lsn{};  // the oldest available record after the trim
    /// Until a topic gets a policy, or is trimmed or deleted, a cluster erases records one archive at a time. If this
    /// is set, some of the trimmed records stay on disk until the entire log is trimmed before this LSN.
    std::optional<Lsn> erasable_before = {};
    std::vector<RetentionRule> rules = {};  // after a trim of the entire log, the rules, whose topics it leaves alone
    Lsn end_lsn{};                          // the trimmed records have lower LSNs than this
};

/// The result of Client::erase().
struct EraseResult {
    /// What remains despite the erasure, such as the deleted keys in a topic's tombstones.
    struct Remnant {
        /// `tombstones_kept`, `tombstone_age`, `compaction_off`, `not_compacted`, `backups`, or a later version's
        /// value.
        std::string kind;
        std::string topic;          // empty for `backups`
        std::string message, hint;  // what remains and how to remove it, for people
    };
    std::vector<Remnant> remnants = {};  // empty unless the call has waited
};

/// A named stream of records within the log. Its records have the positions 1, 2, 3 and so on.
struct TopicInfo {
    /// The topic's own settings, which Kafka clients set. They override the values of a prefix rule or of the
    /// default, but not those of a rule for the exact name.
    struct Settings {
        std::optional<std::string> cleanup_policy = {};           // `delete`, `compact` or `compact,delete`
        std::optional<std::chrono::milliseconds> retention = {};  // milliseconds::max() keeps records forever
        std::optional<std::chrono::milliseconds> tombstone_age = {};
        std::optional<std::chrono::milliseconds> compaction_lag = {};
        std::optional<uint64_t> retention_bytes = {};  // per partition; UINT64_MAX for no limit
        bool operator==(const Settings&) const = default;
    };
    /// The policy that is in force for the topic.
    struct Policy {
        std::optional<std::chrono::milliseconds> age = {};             // how long to keep a record; forever if not set
        bool compact = false;                                          // only the newest record of each key is kept
        std::optional<std::chrono::milliseconds> tombstone_age = {};   // only with `compact`; max() for forever
        std::optional<std::chrono::milliseconds> compaction_lag = {};  // if set, newer records are not compacted
        std::optional<uint64_t> bytes = {};                            // approximate size to keep of each partition
        PolicySource source = PolicySource::exact_rule;                // the most specific source that has an effect
        /// True if the settings state no age. `age` is then not set, and the default and trims of the log also apply.
        bool follows_default = false;
        bool operator==(const Policy&) const = default;
    };

    TopicId id = kNoTopic;  // differs from the ID of an earlier topic with the same name
    std::string name;
    Position next_position{1};  // the position that the next appended record will get
    bool is_new = false;        // the call that returned this value created the topic; see also `may_be_new`
    /// The retention rule that applies to the topic, without its counts. Is empty if no rule matches.
    std::optional<RetentionRule> rule = {};
    /// The approximate encoded size of the available records, and of all records that were ever appended. Both
    /// include records that compaction has removed.
    uint64_t bytes = 0, appended_bytes = 0;
    std::optional<uint64_t> last_write_ms = {};  // by the log's clock, in Unix milliseconds; empty if unknown
    Settings settings = {};
    std::optional<Policy> policy = {};  // empty if only the default applies
    bool has_gaps = false;              // the topic is or was compacted, so some positions may have no record
    Lsn end_lsn{};                      // all records of the topic have lower LSNs; 0 if it has never had a record
    /// The Kafka settings that the members store as text without interpreting them, by name. A list of topics omits
    /// them.
    std::map<std::string, std::string> setting_texts = {};
    /// True instead of `is_new` if it is unknown whether the call created the topic, because a response was lost.
    bool may_be_new = false;
    bool has_partitions = false;  // the topic is partition 0 of several, and this value describes only that partition
    bool is_partition = false;    // scope() is `NAME@0`, because the topic was looked up in that form or was listed

    /// Returns a scope that selects this topic, and never a newer one with the same name.
    [[nodiscard]] Scope scope() const { return is_partition ? Scope(name, id).as_partition() : Scope(name, id); }
};

/// A named position in the log or in a topic, stored by the cluster for a consumer.
struct Cursor {
    std::string name;     // unique within the topic, or among the cursors without a topic
    Position position{};  // the next record to read; for a cursor of the entire log, as_lsn() returns its LSN
    bool hold = false;    // if true, records at or above `position` are not trimmed
    /// If set, the hold expires once it retains more than this many bytes.
    std::optional<uint64_t> hold_bytes_max = {};
    uint64_t updated_ms = 0;    // time of the last update by the log's clock, in Unix milliseconds
    bool hold_expired = false;  // the hold expired because of `hold_bytes_max`
    uint64_t lag_records = 0;   // number of records at or after the cursor, including trimmed and compacted ones
    /// The age of the oldest unprocessed record in milliseconds. Is 0 without lag, and empty if
    /// the age is unknown.
    std::optional<uint64_t> lag_ms = {};
    /// True if the next record to read was trimmed. For the cursor of a topic, the leader finds this out in the
    /// background, so the first request after the cursor has moved may report false.
    bool is_trimmed = false;
    std::string topic = {};  // a topic name or a pattern; empty for a cursor of the entire log
    /// For the cursor of a pattern, the number with which its consumer has accepted earlier losses.
    Lsn accepted_loss{};
    Index as_of{};  // for the cursor of a pattern, the TailOptions::as_of for a tail that starts at `position`

    /// Returns the scope in which `position` counts.
    [[nodiscard]] Scope scope() const { return topic.empty() ? Scope() : Scope(topic).as_partition(); }
};

/// Describes a snapshot of application state that the cluster stores. It covers all records through `upto`.
struct Checkpoint {
    Lsn upto{};                          // the last record that the state reflects
    uint64_t size = 0;                   // bytes
    std::array<std::byte, 32> sha256{};  // supplied by the uploader; the cluster does not verify it
    uint64_t id = 0;                     // assigned by the cluster
    uint64_t received_bytes = 0;         // less than `size` while the upload is incomplete
    bool is_complete = false;            // all bytes were received, so the checkpoint can be downloaded
    uint64_t time_ms = 0;                // by the log's clock, in Unix milliseconds
    std::string name = {};               // of the series; empty if the series predates feature level 6
};

}  // namespace raftd
