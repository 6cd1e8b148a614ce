// Enforces the age and size limits of topics on the leader. An expiry only raises floors, which makes records
// unreadable through their topics at once. daemon/retention/planner.h then gets them off the disks, and
// daemon/retention/auto_trimmer.h enforces the default. Loop thread only.
#pragma once

#include <map>
#include <set>

#include "daemon/log/age_clock.h"
#include "daemon/log/last_proposal.h"
#include "daemon/retention/trim_finder.h"

namespace raftd::daemon {

/// Returns true if this member leads, has applied all entries of earlier leaders, and may propose a deletion. Deletions
/// wait during a divergence, because an operator may need the records to find the cause.
bool can_decide_retention(const Context& context, const Replica& replica, const state::State& state);

/// Proposes one Expire step or one trim of a topic at a time.
///
/// Timestamps never decrease along the log, so an age corresponds to one LSN for all topics. Similar ages share their
/// searches and steps. A size limit is checked when its topic has grown by an eighth of the limit, when the limit
/// changes, and after an election.
class Expirer final : public Component, public LogListener {
public:
    Expirer(Context& context, Replica& replica, const state::State& state, LogReader& reader, const AgeClock& ages,
            TrimFinder& trims);

    /// Adds to `step` how far the records are older than each compaction lag, as far as that is known.
    void add_lags(pb::Clean& step) const;

    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void end_turn() override;
    Instant deadline() const override;

private:
    /// Where the records reach one age limit or compaction lag.
    struct Cutoff {
        Lsn found{};             // the earlier records are older than the age
        Lsn oldest{UINT64_MAX};  // no topic with this age limit has an earlier live record
        bool is_limit = false, is_lag = false;
        uint64_t spread_ms = 0;  // the cutoff also serves the age limits that are shorter by at most this much
        Instant searched_at{}, next_search_at{};
    };
    /// The last check of a topic's size limit.
    struct SizeCheck {
        uint64_t limit = 0;
        uint64_t appended = 0;  // TopicDetails::bytes at the time
    };
    /// What this member has found out in one term of leadership.
    struct Findings {
        Term term{};
        std::map<uint64_t, Cutoff, std::greater<>> cutoffs{};  // by age; a step for a long age covers shorter ones
        std::map<TopicId, SizeCheck> sizes{};                  // the topics with size limits
        std::set<TopicId> unchecked{};                         // those whose check is due
        TopicId last_checked = kNoTopic;
        Instant next_survey_at{};
        Instant next_search_at = kNever;  // the earliest of the cutoffs, unless there is work
        bool has_work = false;
        bool is_turn_of_sizes = false;
    };

    bool is_enabled() const;
    void survey();
    void merge_similar_ages();
    bool start_step();
    bool propose_expiry();
    bool search_age();
    Lsn find_older_than(LogTime time) const;
    void search_by_time(uint64_t age_ms, LogTime time);
    bool check_size();
    void on_size_found(TopicId topic, uint64_t limit, const Result<TopicCut>& cut);

    Replica& replica_;
    const state::State& state_;
    LogReader& reader_;
    const AgeClock& ages_;
    TrimFinder& trims_;
    Findings findings_;
    bool is_waiting_ = false;  // for a search
    LastProposal proposed_{replica_, state_};
};

}  // namespace raftd::daemon
