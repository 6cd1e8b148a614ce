// The part of the replicated state that decides how long each topic's records are kept: the rules, each topic's
// policy, and the floors. Performs no I/O. Not thread-safe.
//
// A topic's records are *live* from its floor on, and *dead* before it. Only a command raises a floor, and no floor
// ever falls. Read next: state/cleaning.h, which plans the removal of dead records from the files.
#pragma once

#include <functional>
#include <map>
#include <vector>

#include "base/pattern.h"
#include "state/command.h"
#include "state/position_marks.h"
#include "state/size_marks.h"
#include "state/topic_floor.h"
#include "state/topic_table.h"

namespace raftd::pb {
class ChangeSettings;
class RuleChange;
class TopicSettings;
class TrimTopic;
}  // namespace raftd::pb

namespace raftd::state {

/// The limits of retention per topic. Only `rules_max` must be identical on all members.
struct TopicRetentionLimits {
    uint64_t rules_max = 1024;
    uint64_t compacted_keys_max = 1'500'000;  // in one pass of compaction by key, which then takes about 50 MiB
    bool operator==(const TopicRetentionLimits&) const = default;
};

/// The LSNs in [begin, end).
struct LsnRange {
    Lsn begin{}, end{};
    bool empty() const { return begin >= end; }
    /// Grows to the smallest range that also contains `other`.
    void extend(const LsnRange& other);
};

inline constexpr uint64_t kForeverMs = UINT64_MAX;
/// The lowest feature level with position marks, and the only level at which plans spare a topic's last record.
inline constexpr uint32_t kPositionMarksLevel = 5, kLastRecordLevel = 5;

/// What a retention rule demands. A rule states the complete policy of its topics.
struct Rule {
    uint64_t age_ms = 0;        // 0 keeps records forever
    uint64_t tombstone_ms = 0;  // if nonzero, the topics are compacted by key, and tombstones stay for this long
    uint64_t bytes_max = 0;     // per partition; 0 for no limit
    TopicPolicy policy() const { return {age_ms != 0 ? age_ms : kForeverMs, bytes_max, tombstone_ms}; }
    bool operator==(const Rule&) const = default;
};
using NamedRule = std::pair<const Pattern, Rule>;

/// Where a topic's policy comes from, from the least to the most specific. The values match pb::TopicPolicy::Source.
enum class PolicySource : uint8_t { by_default, prefix_rule, settings, exact_rule };

/// Returns `policy` with the values that `settings` state, as Kafka interprets them.
TopicPolicy override_policy(TopicPolicy policy, const TopicSettings& settings);
/// The feature level from which TopicSettings::Cleanup::none is applied.
inline constexpr uint32_t kNoCleanupLevel = 6;
/// Fails with `bad_input` if the cleanup policy in `change` is unknown or needs a higher level than `feature_level`.
Result<void> check_cleanup(const pb::TopicSettings& change, uint32_t feature_level);
/// Returns `settings` with the fields that are present in `change`.
TopicSettings decode_settings(const pb::TopicSettings& change, TopicSettings settings = {});
/// Sets all fields of `out`.
void encode_settings(const TopicSettings& settings, pb::TopicSettings& out);

/// Returns true if the rule with `pattern`, which must exist, is the most specific one that covers `topic`.
bool is_governed_by(const NamedTopic& topic, const Pattern& pattern);
/// Returns the floor of a topic in a log with the given trim point.
TopicFloor floor_of(const NamedTopic& topic, Lsn trim_point);
/// Returns a range that contains the live records of a topic. The range is empty if the floor proves that it has none.
LsnRange live_range_of(const TopicDetails& details, Lsn trim_point);
/// Returns true if the topic certainly starts at the position of floor_of(). An expiry by age and a trim of the log
/// raise only the LSN of the floor.
bool is_position_floor_exact(const TopicDetails& details, Lsn trim_point);
/// Returns an LSN such that `topic` has lost no record at or after it. Returns 0 if the topic has lost nothing. Readers
/// need the lower value of TopicRetention::find_start().
Lsn loss_end_of(const NamedTopic& topic, Lsn trim_point);
/// Returns true if a topic may have live records before `trim_point`. Takes time for each topic.
bool has_earlier_records(const TopicTable& topics, Lsn trim_point);
/// Records in `details` that `batch` was appended to their topic.
void add_to_details(TopicDetails& details, const EntryHeader& batch, Lsn trim_point);

/// A topic whose floor has risen, and the lowest LSN that its live records could have until then.
struct RaisedFloor {
    TopicId topic = kNoTopic;
    Lsn previous{};
};

/// The effect of a command on the topics' policies and floors.
struct TopicRetentionResult {
    bool is_rejected = false;    // the command had no effect, because it is invalid or outdated
    bool changed_rules = false;  // or the policy of a topic
    bool needs_plan = false;     // a topic has got a policy of its own, or was trimmed or deleted
    bool is_expiry = false;      // the command enforces an age or size limit
    LsnRange died{};             // contains the records that died
    Lsn compacted_end{};         // the topics that have become compacted have no record from this LSN on
    uint64_t work = 0;           // see ApplyResult::work

    std::vector<RaisedFloor> raised{};  // State takes these, to stamp the losses
    /// Records that the floor of `topic` has risen over `range`, unless that is empty.
    void add_deaths(TopicId topic, const LsnRange& range);
};

/// The stored counters of TopicRetention.
struct TopicRetentionRecord {
    ChangeId rules_changed_by{};
    uint64_t is_expiry_paused = 0;  // 1 after a restore, until an operator resumes retention
    uint64_t settings_wait_ms = 0;  // at least the longest finite time in the policies that come from settings
    Index policies_changed{};       // no later entry has changed the policy or the texts of an existing topic
    bool operator==(const TopicRetentionRecord&) const = default;
};
static_assert(sizeof(TopicRetentionRecord) == 40);

/// Holds the rules and the position marks, and maintains the policies and the floors in the topic table. Updates are
/// deterministic.
///
/// Invariant: there are at most TopicRetentionLimits::rules_max rules.
class TopicRetention {
public:
    explicit TopicRetention(const TopicRetentionLimits& limits = {}) : limits_(limits) {}

    const std::map<Pattern, Rule>& rules() const { return rules_; }
    const TopicRetentionRecord& record() const { return record_; }
    const PositionMarks& marks() const { return marks_; }
    PositionMarks& marks() { return marks_; }
    const SizeMarks& sizes() const { return sizes_; }
    SizeMarks& sizes() { return sizes_; }
    /// Returns true while nothing expires and nothing is compacted.
    bool is_paused() const { return record_.is_expiry_paused != 0; }
    /// Returns the most specific rule that covers the topic `name`, which need not exist, or nullptr if there is none.
    const NamedRule* find_rule(std::string_view name) const;
    /// Like find_rule(), but takes logarithmic time.
    const NamedRule* rule_of(const NamedTopic& topic) const;
    /// Returns the policy of `topic` as it was stated. TopicDetails::policy has the same values, but rounded up.
    TopicPolicy policy_of(const NamedTopic& topic) const;
    PolicySource source_of(const NamedTopic& topic) const;
    /// Returns at least the longest finite time after which a rule or a setting lets records be removed.
    uint64_t longest_wait_ms() const;
    /// Returns true if a rule or a topic's policy expires or compacts records, unless that is paused.
    bool can_remove_records(const TopicTable& topics) const;
    /// Returns where `topic` starts in a log with the given trim point. Takes logarithmic time.
    StartBounds find_start(const NamedTopic& topic, Lsn trim_point) const;
    /// Estimates the encoded size of the topic's live records, as if none had been compacted. This is the size that
    /// every interface shows. Takes logarithmic time.
    uint64_t estimate_live_bytes(const NamedTopic& topic, Lsn trim_point) const;

    /// Updates the marks for `batch`. Call this before add_to_details() changes the `details` of its topic.
    void mark_batch(const TopicDetails& details, const EntryHeader& batch, Lsn trim_point);
    /// Updates the size marks for `batch`. Call this before mark_batch().
    void mark_size(const TopicDetails& details, const EntryHeader& batch, Lsn trim_point);
    /// Updates the marks for `trim`. Call this before trim_topic().
    void mark_trim(const pb::TrimTopic& trim, const TopicTable& topics);

    // The commands. A new policy never revives the records before `trim_point`.

    /// Sets or removes a rule, or pauses or resumes expiry.
    TopicRetentionResult change_rule(ChangeId id, const pb::RuleChange& change, Lsn trim_point, TopicTable& topics);
    /// Changes the settings of a topic and of its partitions. Rejects an unknown topic.
    TopicRetentionResult change_settings(const pb::ChangeSettings& change, Lsn trim_point, TopicTable& topics);
    /// Makes the records of a topic before a position dead. Rejects a position beyond the topic's next one, an
    /// impossible LSN, and a trim for a size limit that is no longer in force.
    TopicRetentionResult trim_topic(const pb::TrimTopic& trim, Lsn trim_point, TopicTable& topics) const;
    /// Makes the records before `before` dead in every topic whose own age limit is at most `age_ms`. Requires that
    /// `before` does not exceed the end of the log.
    TopicRetentionResult expire(uint64_t age_ms, Lsn before, TopicTable& topics) const;
    /// Chooses the rule and the policy of a topic that is about to be created.
    void on_creation(NamedTopic& topic);
    /// Records that the entry `at` may have changed the policy or the texts of an existing topic.
    void note_policy_change(Index at) { record_.policies_changed = at; }
    /// Lowers longest_wait_ms() to what the existing topics need. Returns the cost, as TopicTable::visit() does.
    uint64_t recount_waits(const TopicTable& topics);
    /// Stops expiry and compaction until change_rule() resumes them. Has no effect if nothing would be removed.
    void pause_expiry(const TopicTable& topics) { record_.is_expiry_paused = can_remove_records(topics); }
    /// Prepares for a log that ends at an earlier entry. The rules stay.
    void cut_off() {
        record_.rules_changed_by = {};  // may have a later term than the new log
        record_.policies_changed = {};
    }

    bool check_invariants() const;
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() under `limits`.
    static uint64_t memory_bytes_max(const TopicRetentionLimits& limits);

    /// Returns the stored form, without the marks. It is empty if there has never been a rule or a setting.
    std::string encode() const;
    /// Loads the result of encode(). Returns false if `value` is invalid.
    bool decode(std::string_view value);
    /// Returns true if the loaded values respect the limits and agree with `topics`.
    bool is_consistent(const TopicTable& topics) const;

private:
    void mark_first_run(TopicId topic, const TopicDetails& details);
    void assign_policy(TopicDetails& details, const NamedRule* rule);
    void change_policy(NamedTopic& topic, const NamedRule* rule, Lsn trim_point, TopicRetentionResult& result);
    TopicRetentionResult reassign_topics(const Pattern& changed, Lsn trim_point, TopicTable& topics);

    TopicRetentionLimits limits_;
    std::map<Pattern, Rule> rules_;
    TopicRetentionRecord record_;
    PositionMarks marks_;
    SizeMarks sizes_;
};

}  // namespace raftd::state
