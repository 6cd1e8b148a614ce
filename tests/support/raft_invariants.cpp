// Checks the Raft invariants of a cluster of cores against a global model.
#include <algorithm>

#include "raft/quorum.h"
#include "raft/text.h"
#include "tests/support/raft_cluster.h"

namespace raftd::raft::test {

// Checks that the leader may append the configuration `change` after `before`.
void Cluster::check_change(const TestNode& member, const ConfigEntry& before, const Entry& change) const {
    if (before.index > committed())
        throw Violation(to_text(member.id) + " changed a configuration that is not committed");
    const Term term = member.core->term();
    if (std::none_of(committed_log_.rbegin(), committed_log_.rend(),
                     [&](const Entry& entry) { return entry.id.term == term; }))
        throw Violation(to_text(member.id) + " changed the membership before committing in its term");
    const Configuration& after = *change.membership;
    if (!is_well_formed(after) || !is_valid_transition(before.members, after))
        throw Violation(to_text(member.id) + " appended " + to_text(after) + " after " + to_text(before.members));
    for (const auto* voter_set : {&after.current, &after.incoming})
        for (const Member& listed : *voter_set)
            if (!is_member(before.members, listed.id) && ids_committed_.count(listed.id) != 0)
                throw Violation(to_text(member.id) + " reused the ID of " + to_text(listed.id));
}

size_t Cluster::uncommitted_configs(const TestNode& member) const {
    return static_cast<size_t>(std::count_if(member.log.begin(), member.log.end(), [&](const Entry& entry) {
        return entry.membership && entry.id.index > committed();
    }));
}

// The active configuration must be the latest one in the log, or the base configuration if the log has none.
void Cluster::check_config(const TestNode& member) const {
    const ConfigEntry held = member.core->status().membership;
    const Configuration* newest = &member.base_config.members;
    for (const Entry& entry : member.log)
        if (entry.membership) newest = &*entry.membership;
    if (held.members != *newest)
        throw Violation(to_text(member.id) + " uses " + to_text(held.members) + ", but its log has " +
                        to_text(*newest));
    if (uncommitted_configs(member) > 1) throw Violation(to_text(member.id) + " has two uncommitted configurations");
}

void Cluster::check_leader(TestNode& member) {
    if (member.core->role() != Role::leader) return;
    auto [first, is_new] = leaders_.emplace(member.core->term(), member.id);
    if (first->second != member.id) throw Violation("two leaders in term " + std::to_string(raw(member.core->term())));
    if (!is_new) return;
    // Leader Completeness: a new leader has every entry that was committed in an earlier term.
    for (size_t at = 0; at < committed_log_.size(); ++at) {
        const Entry& entry = committed_log_[at];
        if (entry.id.index <= member.log_base.index || commit_terms_[at] >= member.core->term()) continue;
        if (entry.id.index > member.last() || member.at(entry.id.index).id != entry.id)
            throw Violation(to_text(member.id) + " is the leader but lacks committed entry " +
                            std::to_string(raw(entry.id.index)));
    }
}

bool Cluster::is_durable_on(NodeId id, const Entry& entry) const {
    const DiskImage& disk = members_.at(id)->disk;
    if (entry.id.index <= std::max(disk.base.index, disk.snapshot.index)) return true;
    const std::optional<Entry> held = disk.at(entry.id.index);
    return held && held->id == entry.id;
}

void Cluster::check_commit(TestNode& member, Index commit) {
    if (commit < member.commit_seen) throw Violation(to_text(member.id) + " decreased its commit index");
    for (Index at = member.commit_seen + 1; at <= commit; ++at) {
        if (at <= member.log_base.index) continue;
        const Entry& entry = member.at(at);
        if (at > committed()) {
            if (at != committed() + 1) throw Violation(to_text(member.id) + " committed with a gap");
            committed_log_.push_back(entry);
            commit_terms_.push_back(member.core->term());
            if (entry.membership) {
                committed_config_ = {entry.id.index, *entry.membership};
                if (!entry.membership->is_joint()) ++changes_committed;
                for (const Member& listed : entry.membership->current) ids_committed_.insert(listed.id);
                for (const Member& listed : entry.membership->incoming) ids_committed_.insert(listed.id);
            }
        }
        const Entry& agreed = committed_log_.at(raw(at) - committed_base_ - 1);
        if (agreed.id != entry.id || agreed.value != entry.value)
            throw Violation(to_text(member.id) + " committed a different entry at index " + std::to_string(raw(at)));
    }
    if (commit > member.commit_seen && member.core->role() == Role::leader) {
        const Entry& newest = member.at(commit);
        if (newest.id.term != member.core->term())
            throw Violation(to_text(member.id) + " committed an entry of an older term by counting replicas");
        const Configuration members = member.core->status().membership.members;
        if (quorum_value(members, [&](NodeId id) -> uint64_t { return is_durable_on(id, newest) ? 1 : 0; }) != 1)
            throw Violation(to_text(member.id) + " committed without a durable majority");
    }
    member.commit_seen = commit;
}

void Cluster::check_log_matching() const {
    for (const auto& [id, member] : members_)
        for (const Entry& entry : member->log) {
            auto it = values_.find(entry.id);
            if (it == values_.end() || it->second != entry.value)
                throw Violation(to_text(id) + " has an entry that no leader created");
        }
    for (const auto& [a_id, a] : members_)
        for (const auto& [b_id, b] : members_) {
            bool equal = true;  // Log Matching: all entries before a matching entry also match
            Index at = std::min(a->last(), b->last());
            bool matched = false;
            for (; at > std::max(a->log_base.index, b->log_base.index); at = at - 1) {
                equal = a->at(at).id == b->at(at).id;
                if (matched && !equal)
                    throw Violation("logs of " + to_text(a_id) + " and " + to_text(b_id) + " do not match");
                matched = matched || equal;
            }
        }
}

}  // namespace raftd::raft::test
