// Records a run: the roles, logs and messages of the members, the injected faults, and the outcomes of
// appends. view/timeline/page.h renders the history as HTML, and explain.h formats it as text.
#pragma once

#include <deque>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "raftd/raft.h"
#include "view/timeline/timeline.h"

namespace raftd::sim {

/// Builds a timeline by inspecting each member's Raft core after every turn, so simulated clusters and the
/// scenario tests record in the same way. Recording never affects the run. Each list has a size limit, beyond
/// which the oldest items are dropped.
class History : public view::Timeline {
public:
    /// Appends an event to the timeline. Use this for events that none of the on_*() functions records.
    void add(Event event);
    /// Records that member `node` started or restarted with the state in `core`.
    void on_started(Instant at, uint32_t node, const raft::Core& core);
    /// Records that member `node` went down. `cause` follows the member's name in the event text ("is
    /// killed").
    void on_stopped(Instant at, uint32_t node, const std::string& cause);
    /// Records that the process of member `node` was paused (`on` is true) or resumed.
    void on_paused(Instant at, uint32_t node, bool on);
    /// Records changes to the role, log, configuration and commit index of a running member. Call after each
    /// turn. Returns true if the member is a leader and has advanced the highest commit index of the cluster.
    bool on_turn(Instant at, uint32_t node, const raft::Core& core);
    /// Sets the total number of records committed as of the latest commit. Call after on_turn() returned
    /// true.
    void set_committed_records(uint64_t count) { commits.back().records = count; }
    /// Records that member `from` sent a Raft message to member `to`.
    void on_sent(Instant at, uint32_t from, uint32_t to, const raft::msg::Any& message);
    /// Records the arrival of a message that was reported to on_sent().
    void on_arrived(Instant at, uint32_t from, uint32_t to, const raft::msg::Any& message);
    /// Records that the one-way link from `from` to `to` was blocked (`on` is true) or restored.
    void on_link_blocked(Instant at, uint32_t from, uint32_t to, bool on);
    /// Records a disk fault that lasts until `until` or on_disk_healed(). `fault` is a label such as "is
    /// full".
    void on_disk_fault(Instant at, uint32_t node, const std::string& fault, Instant until = kNever);
    void on_disk_healed(Instant at, uint32_t node);
    /// Records that `client` submitted an append of `count` records.
    void on_append_submitted(Instant at, uint32_t client, uint32_t count);
    /// Sets the outcome of the client's oldest pending append. `first` is its first LSN if it was committed.
    void on_append_outcome(Instant at, uint32_t client, Outcome outcome, uint64_t first);
    /// Records that the command `text` on line `line` of a scenario was executed.
    void on_command(Instant at, uint32_t line, const std::string& text);
    /// Stops recording messages, so that an idle period at the end of a run does not displace earlier
    /// messages.
    void stop_recording_messages() { skips_messages_ = true; }

private:
    struct Member {
        bool up = false, paused = false;
        MemberState state;
        LogExtent extent;
        uint64_t base = 0;
        std::vector<TermRun> runs;
        uint32_t last_leader = 0;         // the last leader that this member heard from
        Instant last_heard_at{};          // when it last heard from that leader
        bool is_transfer_target = false;  // received TimeoutNow
        bool is_transferring = false;     // sent TimeoutNow
        std::set<uint32_t> votes;         // the members that voted for it in `votes_term`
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
    std::set<std::pair<uint32_t, uint32_t>> blocked_links_;
    std::map<std::pair<uint64_t, std::string>, bool> configs_;  // (index, text) -> is committed
    uint64_t committed_ = 0;
    bool skips_messages_ = false;
};

/// Returns member names as an English list, such as "n1, n2 and n3", or "no member" if the list is empty.
std::string join_member_names(const std::vector<uint32_t>& members);
/// Returns the numbers of the members whose bits are set in `holders` (a Commit::replica_mask), in order.
std::vector<uint32_t> members_in_mask(uint64_t holders);

}  // namespace raftd::sim
