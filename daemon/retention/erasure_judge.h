// The leader's answer to whether an erasure is done (P14), which every client uses. An erasure is done once all members
// have completed a purge that follows the request, reaches its LSN, and whose own plan has compacted the covered topics
// that far. A later plan proves nothing, because only a purge removes the copies in the write-ahead log.
//
// Nothing here is replicated. A new leader knows less about the last purge, which can only cost another one.
// Loop thread only. Read next: daemon/retention/eraser.h, which is each member's part.
#pragma once

#include "daemon/retention/erasure_obstacles.h"
#include "daemon/retention/planner.h"

namespace raftd::daemon {

/// Follows the purges and the members' reports while this member leads.
///
/// Invariant: there are at most three purges, in log order.
class ErasureJudge final : public Component, public LogListener {
public:
    ErasureJudge(Context& context, const Replica& replica, const state::State& state, const Peers& peers,
                 const Expirer& expirer, const Cleaner& cleaner, const Planner& planner);

    /// The result of judge().
    struct Verdict {
        pb::Erasure erasure;
        bool needs_request = false;  // the purges have fallen short, but one that is requested now would not
    };
    /// Which obstacles judge() looks for. Only `all` visits the topics, which is too slow for each applied entry.
    enum class Detail : uint8_t { dead_records, all };
    /// Returns the state of the erasure of the records that `ticket` covers.
    Verdict judge(const pb::ErasureTicket& ticket, Detail detail) const;

    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void end_turn() override;
    bool check_invariants() const override;

private:
    /// What a purge removes.
    struct Purge {
        Index at{};
        Lsn before{};
        /// The topics in which it leaves superseded records, or std::nullopt if this member did not see its plan.
        std::optional<std::vector<UncompactedTopic>> uncompacted{};
        Index policies_changed{};

        bool covers(const pb::ErasureTicket& ticket) const;
    };
    /// What is known about one member.
    struct Report {
        Index erased{};
        uint64_t progress = 0;
        std::optional<ObstacleText> obstacle{};
        bool is_known = true;  // the member responds, and its version reports erasures
    };
    /// All members had reported the purge `erased` by the time of the leader's `round` of heartbeats.
    struct Candidate {
        Index erased{};
        Term term{};
        uint64_t round = 0;
    };

    void remember(Purge purge);
    Index find_lowest_erased() const;
    Index erased_index_of(NodeId id) const;
    bool has_diverged(NodeId id) const;
    Report report_of(NodeId id, const raft::Status& status) const;
    bool add_members(const pb::ErasureTicket& ticket, const Purge* purge, pb::Erasure& erasure) const;
    bool is_leader() const { return replica_.core().role() == raft::Role::leader; }

    const Replica& replica_;
    const state::State& state_;
    const Peers& peers_;
    const Expirer& expirer_;
    const Cleaner& cleaner_;
    const Planner& planner_;
    /// The last confirmed purge, the one after it, and the newest one. Later purges thus cannot starve an erasure.
    std::vector<Purge> purges_;
    Candidate candidate_;
    Index confirmed_{};  // all members have reported this purge twice
};

}  // namespace raftd::daemon
