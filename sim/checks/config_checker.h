// Which configurations the log has held, and what is in force where: the part of Truth that knows the
// members. Judges each configuration entry when a leader makes it: one uncommitted at a time, after a commit
// of the leader's own term; C_old,new is followed only by C_new, once it is committed; voters change only by
// a joint step; a new voter has nearly all of the log; ids and incarnations never return. Counts majorities
// by voters of both halves, by code of its own.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "daemon/state/config_history.h"
#include "sim/checks/coverage.h"

namespace raftd::sim {

/// One configuration entry that ever stood in a log; the first is the genesis.
struct TrackedConfig {
    uint64_t index = 0, chain = 0;
    uint32_t proposer = 0;  // the member that appended it; 0: the genesis
    daemon::ClusterConfig config;
    NodeId id_max{};  // the highest id named so far, in the log that it stands in
    uint32_t previous = 0;
    std::map<NodeId, uint32_t> promotion_proposers{};  // learners that are to be promoted: who appended that
};

class ConfigChecker {
public:
    using Ref = uint32_t;  // stable: entries are never forgotten
    ConfigChecker(const daemon::ClusterConfig& genesis, uint64_t chain, Coverage& coverage);

    void add_member();
    const TrackedConfig& at(Ref ref) const { return configs_[ref]; }
    /// The newest configuration that is committed.
    Ref committed() const { return committed_.back(); }
    /// The newest at or below this committed index.
    const TrackedConfig& committed_at(uint64_t index) const;
    /// Of this member's log; before: as its present turn, or the one before, began.
    Ref active(uint32_t member) const { return stacks_[member].back(); }
    Ref active_before_turn(uint32_t member) const { return before_turn_[member]; }
    const std::vector<Ref>& stack(uint32_t member) const { return stacks_[member]; }
    void begin_turn(uint32_t member) { before_turn_[member] = stacks_[member].back(); }

    /// This member's log ends at `keep` from here on. Returns how many configurations were cut.
    size_t truncate(uint32_t member, uint64_t keep);
    /// A snapshot of everything up to `base` replaced this member's log.
    void install_snapshot(uint32_t member, uint64_t base);
    /// What a leader knew when it made an entry.
    struct Proposer {
        uint32_t member = 0;
        uint64_t commit = 0;
        bool has_committed_in_term = false;  // what lies at its commit index is of its own term
        /// How many entries a member lacks, by what it has acknowledged.
        std::function<uint64_t(NodeId)> lag;
        uint64_t lag_max = 0;
    };
    /// The entry at `index` of this member's log is a configuration; the first to have it made it. Says what
    /// is wrong with it.
    std::optional<std::string> append(uint32_t member, uint64_t index, uint64_t chain,
                                      const Configuration& membership, const daemon::MemberInfos* infos,
                                      const Proposer& proposer);
    /// This member's log is committed up to there, as none was before.
    void commit_upto(uint32_t member, uint64_t upto);
    std::function<void(const TrackedConfig&)> on_committed;
    std::function<void(const TrackedConfig&)> on_proposed;

    /// Whether one at a higher index, committed or not, makes this member a voter.
    bool is_voter_after(uint64_t index, NodeId id) const;
    /// Whether a majority of the voters of each half says yes.
    static bool has_quorum(const Configuration& membership, const std::function<bool(NodeId)>& agrees);
    static bool is_voter(const Configuration& membership, NodeId id);
    static bool is_member(const Configuration& membership, NodeId id);

private:
    std::optional<std::string> check_proposal(const TrackedConfig& before, const TrackedConfig& proposed,
                                              const Proposer& proposer) const;
    std::optional<std::string> check_transition(const Configuration& before,
                                                const Configuration& after) const;
    std::optional<std::string> check_ids(const TrackedConfig& before, const TrackedConfig& proposed) const;
    std::optional<std::string> check_names(const TrackedConfig& proposed) const;
    void track_promotions(const TrackedConfig& before, TrackedConfig& proposed);
    void record_commit_coverage(uint32_t member, const TrackedConfig& entry);

    Coverage& coverage_;
    std::vector<TrackedConfig> configs_;
    std::map<std::pair<uint64_t, uint64_t>, Ref> by_position_;  // by index and chain
    std::vector<Ref> committed_;                                // in order
    std::vector<std::vector<Ref>> stacks_;                      // by member; [0] unused
    std::vector<Ref> before_turn_;
};

}  // namespace raftd::sim
