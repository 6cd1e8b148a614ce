// An independent model of which records are live (docs/internals/cleaning.md). The model follows the committed commands
// with its own implementation of the policies, and remembers the entry at which each record died. It takes only the
// log's trim point from the daemon's code. The plan and the gapless points are checked, but never decide what is live.
// The readers and FileChecker compare what they observe with this model.
#pragma once

#include <set>

#include "proto/control.pb.h"
#include "sim/checks/compaction_checker.h"
#include "sim/checks/coverage.h"
#include "state/state.h"

namespace raftd::sim {

/// Tracks the rules, the settings of topics and the death of every record. Throws Violation if a committed command
/// deletes more than a limit allows, if a floor or a plan differs from the model (I1), or if the gapless points fall
/// or pass a hold or the newest checkpoint. Ages in settings must be values that members do not round.
class RetentionChecker {
public:
    /// `initial` is the state at the start of the log. `topics` must see each entry before this checker does.
    RetentionChecker(const TopicChecker& topics, state::State initial, Coverage& coverage);

    /// If set, is called when the entry `at` claims that `member` has finished `round`.
    std::function<void(Index at, uint32_t member, uint64_t round)> on_confirmed;
    /// If set, is called after each committed entry has been applied, and for each restored batch.
    std::function<void(const EntryHeader& header, ByteView body)> on_entry;

    /// Remembers an encoded entry that a leader has created. Call on_committed() if the entry is committed.
    void on_created(ByteView entry);
    /// Applies the entry with the chain value `chain`. Entries must be committed in log order.
    void on_committed(uint64_t chain);
    /// Applies the `entries` that precede the initial state of a restored cluster. They must not change the rules
    /// after a trim of the log, and only deletions of topics may have followed them in the backup.
    void restore(ByteView entries);

    const TopicChecker& topics() const { return topics_; }
    const CompactionChecker& compaction() const { return compaction_; }
    CompactionChecker& compaction() { return compaction_; }
    /// Returns the state that the daemon's code derives from the committed log.
    const state::State& replayed() const { return replayed_; }
    /// Returns the index of the last committed entry.
    Index committed() const { return replayed_.applied(); }
    /// Returns the number of committed entries by which leaders have expired, cleaned or ended archives.
    uint64_t upkeep_count() const { return upkeep_count_; }
    bool is_paused() const { return is_paused_; }

    /// The points that divide the log.
    struct Points {
        Lsn trim_point{1};
        Lsn trimmed_archives_end{1};  // the archives before this LSN precede the trim point
        Lsn gapless_lsn{1};
        Index gapless_index{};
        bool has_plan = false;
        Lsn first_hold{UINT64_MAX};  // the lowest hold that is within its limit
        bool operator==(const Points&) const = default;
    };
    /// Returns the points as of the entry `at`.
    const Points& points(Index at) const { return std::prev(points_.upper_bound(at))->second; }
    /// Returns the log's trim point as of the entry `at`.
    Lsn first_lsn(Index at) const { return points(at).trim_point; }
    /// Returns the LSN before which the purge `at` erases dead records, or 0 if that entry is not a purge.
    Lsn purge_end(Index at) const;

    /// Returns the first live position of the topic as of the entry `at`, or as of its deletion if that came earlier.
    Position first_position(TopicId id, Index at) const;
    /// Returns true if the record `lsn`, with or without a topic, has expired or was trimmed or deleted as of `at`.
    bool is_dead(Lsn lsn, Index at) const;
    /// Returns true if the record `lsn` can be read through its topic as of the entry `at`.
    bool is_live(Lsn lsn, Index at) const { return topics_.locate(lsn).topic != kNoTopic && !is_dead(lsn, at); }
    /// Returns true if the record is dead as of the entry `at`, or if compaction may have removed it by then.
    bool may_be_missing(Lsn lsn, Index at) const;
    /// Returns the current policy of the topic `id`.
    Demands demands_of(TopicId id) const;
    /// Returns true if the erasure that the entry `at` has started for `request` must remove the record.
    bool is_covered(Lsn lsn, const pb::EraseRequest& request, Index at) const;
    /// Returns true if every member that lacks the record knows it as dead, because the record died before compaction
    /// could remove it. A reader must not pass such a record without an error.
    bool has_died_first(Lsn lsn) const;
    /// Returns true if a trim of the record's topic has left its position live, but has passed its LSN. The leader does
    /// not know the LSNs of compacted records, and members then do not notice when such a position expires.
    bool is_passed_by_trim(Lsn lsn) const { return records_.at(raw(lsn)).is_passed_by_trim; }
    /// Returns true if a member cannot always tell that the live position `unread` has not expired, because the topic's
    /// marks may lack the runs from its first live position to `unread` (a limit of P13).
    bool may_lack_marks(TopicId id, Position unread) const;
    /// Describes the record and its fate for a failure message.
    std::string describe(Lsn lsn) const;

    // What must be true once a healthy cluster is idle.

    /// Returns true if erasure must remove the record because it is dead as of the entry `at`. Without a plan, only
    /// whole archives are erased.
    bool is_erasable(Lsn lsn, Index at) const;
    /// Returns true if a purge that is requested after the last committed entry must remove the record,
    /// because it is superseded. If `trusts_time` is true, also considers topics with a lag.
    bool is_overwritten(Lsn lsn, bool trusts_time) const;
    /// Returns true if the record is a tombstone that must be removed once a tombstone time of at most `tombstone_ms`
    /// has passed, provided that all members run.
    bool is_expiring(Lsn lsn, uint64_t tombstone_ms) const;
    /// Returns a live record whose topic has an age limit of at most `age_ms`, or 0 if there is none.
    Lsn find_unexpired(uint64_t age_ms) const;
    /// Describes a topic that was never compacted and exceeds its size limit by more than an eighth and `slack_bytes`.
    /// Returns an empty string if there is none.
    std::string find_oversized(uint64_t slack_bytes) const;
    /// Returns the weight (snapshot::ArchiveInfo::weight) of the records that are neither dead nor overwritten.
    uint64_t live_weight() const;

    /// Throws Violation unless the first position of each topic in `state` matches the model. `holder` names the state.
    void check_state(std::string_view holder, const state::State& state) const;

private:
    struct Record {
        Index died_at{};
        uint32_t weight = 0;
        bool is_passed_by_trim = false;
    };
    struct Topic {
        pb::TopicSettings settings;
        std::map<Position, uint64_t> batch_bytes{};   // the encoded size, by the position after the batch
        std::map<Index, Position> first_positions{};  // by the entry that changed the value
        bool was_compacted = false;
        bool is_of_first_level = true;  // the topic was restored, or created at the first feature level
        Position next_position() const { return batch_bytes.empty() ? Position{1} : batch_bytes.rbegin()->first; }
        uint64_t bytes_from(Position first) const;
    };

    const pb::RuleChange* rule_of(const std::string& name) const;
    bool has_limits() const;
    Lsn lsn_of(TopicId id, Position position) const { return topics_.at(id).lsns.at(position - Position{1}); }
    Lsn find_required(TopicId id, Position from, Position end, Index at) const;
    void apply_batch(const EntryHeader& header, ByteView body);
    void apply_command(const EntryHeader& header, const pb::Request& request);
    void apply_rule(const pb::RuleChange& change);
    void apply_creation(Index at, const pb::TopicSettings& settings);
    void apply_settings(const pb::ChangeSettings& change);
    void apply_trim(Index at, const pb::TrimTopic& trim);
    void check_trim_lsn(Index at, const pb::TrimTopic& trim) const;
    void apply_expiry(const EntryHeader& header, const pb::KeepStep::Expire& expire);
    void allow_compaction(const EntryHeader& header);
    bool raise_floor(TopicId id, Position first, Index at);
    void follow_deletions(Index at);
    void follow_trim_point();
    void follow_points(const EntryHeader& header, const pb::Command& command);
    void check_advance(const std::optional<std::pair<Index, Lsn>>& checkpoint) const;
    void check_plan() const;
    void follow_plan();

    const TopicChecker& topics_;
    Coverage& coverage_;
    state::State replayed_;
    std::map<uint64_t, std::pair<EntryHeader, std::string>> uncommitted_;  // by chain value, with the body
    std::map<std::string, pb::RuleChange> rules_;                          // by pattern
    std::map<TopicId, Topic> tracked_;                                     // includes the deleted topics
    std::set<TopicId> existing_;
    std::vector<Record> records_;  // by LSN
    Lsn followed_trim_point_{1};   // the earlier records without a topic are marked as dead
    CompactionChecker compaction_;
    bool is_paused_ = false;
    std::map<Index, Points> points_;  // by the entry that changed them
    std::map<Index, Lsn> purges_;
    std::map<Index, std::set<TopicId>> compacted_at_erasure_;  // by the entry of each request
    uint64_t confirmed_ = 0, upkeep_count_ = 0;
    std::set<NodeId> planned_members_;  // the members as of the last plan
};

}  // namespace raftd::sim
