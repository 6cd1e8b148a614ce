// What happened in a run: what members were, held and said to each other, what was done to them, and what
// clients were told. lib/view/timeline/page.h draws it, explain.h says it in words. Cores are looked at after
// each turn, so simulated clusters and the scenarios of tests/ fill it in the same way. It only listens: a
// run goes the same way without it. Of each kind it keeps the newest, up to a limit.
#pragma once

#include <deque>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "raft/core.h"
#include "view/timeline/timeline.h"

namespace raftd::sim {

class History : public view::Timeline {
public:
    // The world that the members run in calls these.

    /// Something done to members is to be told by `add`, except for what these say.
    void add(Event event);
    void on_started(Instant at, uint32_t node, const raft::Core& core);
    void on_stopped(Instant at, uint32_t node, const std::string& cause);
    void on_paused(Instant at, uint32_t node, bool on);
    /// After each turn of a member that is up. True when more of the log is committed than ever before.
    bool on_turn(Instant at, uint32_t node, const raft::Core& core);
    /// How many records the log has up to the newest commit.
    void set_committed_records(uint64_t count) { commits.back().records = count; }
    void on_sent(Instant at, uint32_t from, uint32_t to, const raft::msg::Any& message);
    void on_arrived(Instant at, uint32_t from, uint32_t to, const raft::msg::Any& message);
    void on_link_blocked(Instant at, uint32_t from, uint32_t to, bool on);
    void on_disk_fault(Instant at, uint32_t node, const std::string& fault, Instant until = kNever);
    void on_disk_healed(Instant at, uint32_t node);
    void on_append_submitted(Instant at, uint32_t client, uint32_t count);
    /// The oldest append of this client that has no outcome yet.
    void on_append_outcome(Instant at, uint32_t client, Outcome outcome, uint64_t first);
    void on_command(Instant at, uint32_t line, const std::string& text);
    /// From now on messages aren't kept: nothing is going to happen any more, or the run has failed.
    void stop_recording_messages() { skips_messages_ = true; }

private:
    struct Member {
        bool up = false, paused = false;
        MemberState state;
        LogExtent extent;
        uint64_t last_term = 0, base = 0;
        std::vector<TermRun> runs;
        uint32_t last_leader = 0;         // the last leader that it heard
        Instant last_heard_at{};          // and when
        bool is_transfer_target = false;  // its leader has asked it to take over
        bool is_transferring = false;     // it has asked another one
        std::set<uint32_t> votes;         // for it, in `votes_term`
        uint64_t votes_term = 0;
    };
    template <class Item>
    void push_bounded(std::deque<Item>& items, Item item, size_t limit);
    Member& member_at(uint32_t node);
    void record_role(Instant at, uint32_t node, Role role, const raft::Core* core);
    void track_role(Instant at, uint32_t node, const raft::Core& core);
    void track_log(Instant at, uint32_t node, const raft::Core& core);
    void track_config(Instant at, uint32_t node, const raft::Core& core);
    bool track_commit(Instant at, uint32_t node, const raft::Core& core);
    std::string explain_lost_leader(Instant at, uint32_t node) const;
    bool is_blocked(uint32_t from, uint32_t to) const;

    std::map<uint32_t, Member> members_;
    std::map<std::pair<uint32_t, uint32_t>, bool> blocked_links_;
    std::map<std::pair<uint64_t, std::string>, bool> configs_;  // by index and text; whether it is committed
    uint64_t committed_ = 0;
    bool skips_messages_ = false;
};

/// `n1`; `n1 and n2`; `n1, n2 and n3`
std::string join_member_names(const std::vector<uint32_t>& members);
/// Members as `holders` of a commit has them.
std::vector<uint32_t> members_in_mask(uint64_t holders);

}  // namespace raftd::sim
