// The leader's steps that get dead records off the disks (docs/internals/cleaning.md). None of them writes a file or
// makes a record dead:
//   1. End the open archive if it has had a removable record for a while.
//   2. Raise the gapless points past the archives that have such records and ended a while ago.
//   3. Make a plan, which each member's cleaner (daemon/retention/cleaner.h) then carries out.
// A plan is also a purge if an erasure is requested or due. A request skips the delays. Without a plan, a cluster only
// gets purges.
//
// Every step follows from the applied state and from estimates that all members keep (daemon/retention/waste.h), so a
// new leader simply continues. Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>

#include "daemon/peers/peers.h"
#include "daemon/retention/cleaner.h"
#include "daemon/retention/cleaner_report.h"
#include "daemon/retention/expirer.h"
#include "daemon/retention/waste.h"

namespace raftd::daemon {

/// Compares the members' kept files, round by round.
class RoundComparison {
public:
    /// Remembers the digest with which this member has finished a round.
    void note_own(uint64_t round, uint64_t digest);
    /// Compares the last reports of the other `members` with the rounds that this member remembers.
    void compare(const MemberInfos& members, NodeId self, const Peers& peers);
    /// Returns a round that all members have finished, or passed, with the files of this member. Returns 0 while a
    /// member has other files.
    uint64_t confirmed() const;
    const std::set<NodeId>& diverged() const { return diverged_; }

private:
    std::map<uint64_t, uint64_t> digests_;  // by round
    std::map<NodeId, uint64_t> matched_;    // the last round in which each member had the same digest
    std::set<NodeId> diverged_;
};

/// Proposes one step at a time.
///
/// Invariant: only a leader has found an obstacle or ended an archive.
class Planner final : public Component, public LogListener {
public:
    Planner(Context& context, Replica& replica, const state::State& state, const Peers& peers, const LogReader& reader,
            const AgeClock& ages, const Expirer& expirer, const Cleaner& cleaner);

    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void end_turn() override;
    Instant deadline() const override;
    /// Adds `retention_held` for an obstacle that keeps dead records on disk, and `cleaning_diverged`.
    void add_alarms(std::vector<std::string>& alarms) const override;
    /// Returns true if the member `id` has finished a round with other files than this member.
    bool has_diverged(NodeId id) const { return comparison_.diverged().contains(id); }

private:
    /// What this member has found out in one term of leadership.
    struct Findings {
        Term term{};
        Instant next_check_at{};
        Instant next_probe_at{};         // when the next plan is worth computing again
        Instant purge_at = kNever;       // for the deaths so far, by the monotonic clock
        bool has_deletion = true;        // an operator may have deleted records since the last plan
        bool has_ended_archive = false;  // for the pending request for erasure
        std::string held_alarm{};
    };

    bool deletes_planned_records(const state::TopicRetentionResult& result) const;
    void note_own_round();
    std::optional<pb::Command> decide();
    std::optional<pb::Command> decide_without_plan();
    std::optional<pb::Command> end_purge() const;
    std::optional<pb::Command> advance();
    std::optional<pb::Command> end_dirty_archive();
    std::optional<pb::Command> clean();
    uint64_t confirmed_round() const;
    Lsn find_removable_end() const;
    bool does_pause_delay_erasure() const;
    Index find_boundary_after(Lsn lsn) const;
    Index find_old_boundary() const;
    bool is_older_than(LogTime time, Index index, Duration age) const;
    bool is_purge_due();
    bool can_start_round() const;
    bool is_round_due() const;
    bool can_wait_for_purge();
    bool would_pass(uint64_t bytes, size_t archives) const;
    bool is_any_blocked() const;
    bool is_any_tight() const;
    Duration delay(Duration CleaningDelays::*which) const;
    bool check_invariants() const override;
    const state::ErasureRecord& erasure() const { return state_.cleaning().erasure(); }

    Replica& replica_;
    const state::State& state_;
    const Peers& peers_;
    const LogReader& reader_;
    const AgeClock& ages_;
    const Expirer& expirer_;
    const Cleaner& cleaner_;
    Findings findings_;
    Waste waste_{state_, context_.dir.genesis.at.index};
    RoundComparison comparison_;
    uint64_t finished_round_;
    std::optional<Instant> round_changed_at_;  // when this process last saw a round start or finish
    Index dirty_at_{};                         // no earlier than the entry at CleaningRecord::dirty_ms
    LastProposal proposed_{replica_, state_};
};

}  // namespace raftd::daemon
