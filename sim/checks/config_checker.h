// Validates each configuration entry when a leader creates it:
// - At most one configuration is uncommitted, and the leader has committed an entry of its own term.
// - C_old,new is followed only by C_new, and only after C_old,new is committed.
// - The set of voters changes only through joint consensus.
// - A new voter has nearly all of the log.
// - Member IDs are never reused, and a member's incarnation never changes.
//
// The quorum calculation here is deliberately independent of the one in raft/.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "daemon/config_history.h"
#include "sim/checks/coverage.h"

namespace raftd::sim {

/// A configuration entry that appeared in some member's log during the run, or the genesis configuration.
struct TrackedConfig {
    uint64_t index = 0, chain = 0;
    uint32_t proposer = 0;  // the member that created the entry; 0 for the genesis
    daemon::ClusterConfig config;
    NodeId id_max{};                                   // the highest member ID used in the log up to this entry
    uint32_t previous = 0;                             // ConfigChecker::Ref of the preceding configuration
    std::map<NodeId, uint32_t> promotion_proposers{};  // learner -> leader that marked it for promotion
};

/// Tracks the configurations in every member's log and validates new ones. Part of InvariantChecker.
class ConfigChecker {
public:
    /// Identifies a TrackedConfig. A Ref stays valid for the whole run.
    using Ref = uint32_t;
    ConfigChecker(const daemon::ClusterConfig& genesis, uint64_t chain, Coverage& coverage);

    /// Starts tracking the next member, whose log has only the genesis configuration.
    void add_member();
    const TrackedConfig& at(Ref ref) const { return configs_[ref]; }
    /// Returns the latest committed configuration.
    Ref committed() const { return committed_.back(); }
    const daemon::ClusterConfig& committed_config() const { return at(committed()).config; }
    /// Returns the latest committed configuration whose index is at most `index`.
    const TrackedConfig& committed_at(uint64_t index) const;
    /// Returns the latest configuration in the member's log, whether or not it is committed.
    Ref active(uint32_t member) const { return stacks_[member].back(); }
    /// Returns the configuration that was active on the member before its most recent turn.
    Ref active_before_turn(uint32_t member) const { return before_turn_[member]; }
    /// Returns the configurations in the member's log, oldest first.
    const std::vector<Ref>& stack(uint32_t member) const { return stacks_[member]; }
    /// Saves the member's active configuration for active_before_turn().
    void begin_turn(uint32_t member) { before_turn_[member] = stacks_[member].back(); }

    /// Records that the member's log was truncated after index `keep`. Returns the number of configurations
    /// that were removed.
    size_t truncate(uint32_t member, uint64_t keep);
    /// Records that a snapshot up to index `base` replaced the member's log.
    void install_snapshot(uint32_t member, uint64_t base);
    /// The state of a leader at the time it created a configuration entry.
    struct Proposer {
        uint32_t member = 0;
        uint64_t commit = 0;
        bool has_committed_in_term = false;  // the entry at `commit` is from the leader's term
        /// Returns the number of the leader's entries that a member has not acknowledged.
        std::function<uint64_t(NodeId)> lag;
        uint64_t lag_max = 0;  // the largest lag allowed for a new voter
    };
    /// Records a configuration entry at `index` of the member's log. The first member to have an entry is its
    /// proposer, and the entry is validated at that point. Returns a description of the violated rule, or
    /// std::nullopt if the entry is valid. `chain` identifies the log up to the entry. `infos` is null unless the entry
    /// is the member's newest configuration, as a new entry must be.
    std::optional<std::string> append(uint32_t member, uint64_t index, uint64_t chain, const Configuration& membership,
                                      const daemon::MemberInfos* infos, const Proposer& proposer);
    /// Marks the configurations in the member's log up to index `upto` as committed. Call when the cluster's
    /// highest commit index advances.
    void commit_upto(uint32_t member, uint64_t upto);
    /// Called once for each configuration when it is committed.
    std::function<void(const TrackedConfig&)> on_committed;
    /// Called once for each valid configuration when a leader creates it.
    std::function<void(const TrackedConfig&)> on_proposed;

    /// Returns true if `id` is a voter in any configuration after `index`, committed or not.
    bool is_voter_after(uint64_t index, NodeId id) const;
    /// Returns true if `agrees` holds for a majority of the voters. A joint configuration needs a majority of
    /// both the old and the new voters.
    static bool has_quorum(const Configuration& membership, const std::function<bool(NodeId)>& agrees);
    /// Returns true if `id` is a voter in the current or the incoming set of `membership`.
    static bool is_voter(const Configuration& membership, NodeId id);
    /// Returns true if `id` is a voter or a learner in the current or the incoming set of `membership`.
    static bool is_member(const Configuration& membership, NodeId id);

private:
    std::optional<std::string> check_proposal(const TrackedConfig& before, const TrackedConfig& proposed,
                                              const Proposer& proposer) const;
    std::optional<std::string> check_transition(const Configuration& before, const Configuration& after) const;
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
