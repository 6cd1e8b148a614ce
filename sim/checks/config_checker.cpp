#include "sim/checks/config_checker.h"

#include <algorithm>
#include <set>

#include "base/format.h"

namespace raftd::sim {
namespace {

std::string text_of(const std::vector<Member>& voter_set) {
    std::string text;
    for (const Member& member : voter_set)
        text += (text.empty() ? "" : " ") + std::to_string(raw(member.id)) + (member.learner ? "L" : "");
    return text;
}

std::string text_of(const Configuration& membership) {
    return "{" + text_of(membership.current) +
           (membership.is_joint() ? " -> " + text_of(membership.incoming) : std::string()) + "}";
}

std::vector<NodeId> voter_ids(const std::vector<Member>& voter_set) {
    std::vector<NodeId> ids;
    for (const Member& member : voter_set)
        if (!member.learner) ids.push_back(member.id);
    return ids;
}

const Member* find_in_set(const std::vector<Member>& voter_set, NodeId id) {
    for (const Member& member : voter_set)
        if (member.id == id) return &member;
    return nullptr;
}

}  // namespace

ConfigChecker::ConfigChecker(const daemon::ClusterConfig& genesis, uint64_t chain, Coverage& coverage)
    : coverage_(coverage), committed_{0}, stacks_(1), before_turn_(1) {
    TrackedConfig first{.index = raw(genesis.index), .chain = chain, .config = genesis};
    for (const Member& member : genesis.membership.current) first.id_max = std::max(first.id_max, member.id);
    configs_.push_back(std::move(first));
    by_position_[{raw(genesis.index), chain}] = 0;
}

void ConfigChecker::add_member() {
    stacks_.push_back({0});
    before_turn_.push_back(0);
}

const TrackedConfig& ConfigChecker::committed_at(uint64_t index) const {
    size_t at = committed_.size() - 1;
    while (at > 0 && configs_[committed_[at]].index > index) --at;
    return configs_[committed_[at]];
}

bool ConfigChecker::is_voter(const Configuration& membership, NodeId id) {
    for (const auto* voter_set : {&membership.current, &membership.incoming})
        if (const Member* member = find_in_set(*voter_set, id); member != nullptr && !member->learner) return true;
    return false;
}

bool ConfigChecker::is_voter_after(uint64_t index, NodeId id) const {
    return std::ranges::any_of(configs_, [&](const TrackedConfig& entry) {
        return entry.index > index && is_voter(entry.config.membership, id);
    });
}

bool ConfigChecker::is_member(const Configuration& membership, NodeId id) {
    return find_in_set(membership.current, id) != nullptr || find_in_set(membership.incoming, id) != nullptr;
}

bool ConfigChecker::has_quorum(const Configuration& membership, const std::function<bool(NodeId)>& agrees) {
    for (const auto* voter_set : {&membership.current, &membership.incoming}) {
        // The incoming voters need a majority of their own only during joint consensus.
        if (voter_set == &membership.incoming && !membership.is_joint()) break;
        size_t voter_count = 0, agreeing = 0;
        for (const Member& member : *voter_set) {
            if (member.learner) continue;
            ++voter_count;
            agreeing += agrees(member.id);
        }
        if (agreeing * 2 <= voter_count) return false;
    }
    return true;
}

size_t ConfigChecker::truncate(uint32_t member, uint64_t keep) {
    std::vector<Ref>& stack = stacks_[member];
    const size_t size_before = stack.size();
    while (stack.size() > 1 && configs_[stack.back()].index > keep) stack.pop_back();
    return size_before - stack.size();
}

void ConfigChecker::install_snapshot(uint32_t member, uint64_t base) {
    std::vector<Ref>& stack = stacks_[member];
    stack.clear();
    for (Ref ref : committed_)
        if (configs_[ref].index <= base) stack.push_back(ref);
}

std::optional<std::string> ConfigChecker::append(uint32_t member, uint64_t index, uint64_t chain,
                                                 const Configuration& membership, const daemon::MemberInfos* infos,
                                                 const Proposer& proposer) {
    std::vector<Ref>& stack = stacks_[member];
    if (configs_[stack.back()].index == index && configs_[stack.back()].chain == chain) return std::nullopt;

    // An entry that is already known was validated when its leader created it, so this member only copies it.
    auto [it, is_new] = by_position_.try_emplace({index, chain}, static_cast<Ref>(configs_.size()));
    if (!is_new) {
        stack.push_back(it->second);
        return std::nullopt;
    }

    const Ref before = stack.back();
    TrackedConfig proposed{.index = index,
                           .chain = chain,
                           .proposer = proposer.member,
                           .config = {Index{index}, membership, {}},
                           .id_max = configs_[before].id_max,
                           .previous = before};
    if (infos == nullptr)
        return fmt::format("created configuration {} without the names and addresses of its members", index);
    proposed.config.infos = *infos;
    for (const auto* voter_set : {&membership.current, &membership.incoming})  // includes the learners
        for (const Member& listed : *voter_set) proposed.id_max = std::max(proposed.id_max, listed.id);

    if (auto violation = check_proposal(configs_[before], proposed, proposer))
        return fmt::format("created configuration {} after {}: {}", text_of(membership),
                           text_of(configs_[before].config.membership), *violation);

    track_promotions(configs_[before], proposed);
    configs_.push_back(std::move(proposed));
    stack.push_back(it->second);
    if (on_proposed) on_proposed(configs_[stack.back()]);
    return std::nullopt;
}

std::optional<std::string> ConfigChecker::check_proposal(const TrackedConfig& before, const TrackedConfig& proposed,
                                                         const Proposer& proposer) const {
    // Only one change may be in progress, or two configurations could have disjoint majorities. A new leader knows that
    // the previous change is committed only after it has committed an entry of its own term.
    if (before.index > proposer.commit) return "the previous configuration is not committed";
    if (!proposer.has_committed_in_term) return "the leader has not committed an entry of its own term";

    if (auto violation = check_transition(before.config.membership, proposed.config.membership)) return violation;
    if (auto violation = check_ids(before, proposed)) return violation;
    if (auto violation = check_names(proposed)) return violation;

    // A new voter that is far behind would stall commits while it catches up. The leader itself has the whole log.
    for (NodeId id : voter_ids(proposed.config.membership.incoming)) {
        if (is_voter(before.config.membership, id) || id == NodeId{proposer.member}) continue;
        const uint64_t lag = proposer.lag(id);
        if (lag > proposer.lag_max)
            return fmt::format("member {} becomes a voter while it is {} entries behind", id, lag);
    }
    return std::nullopt;
}

std::optional<std::string> ConfigChecker::check_transition(const Configuration& before,
                                                           const Configuration& after) const {
    for (const auto* voter_set : {&after.current, &after.incoming}) {
        if (voter_set == &after.incoming && !after.is_joint()) break;
        if (voter_ids(*voter_set).empty()) return "there are no voters";
        for (size_t i = 1; i < voter_set->size(); ++i)
            if ((*voter_set)[i - 1].id >= (*voter_set)[i].id) return "member IDs are duplicated or not sorted";
    }

    // The voters change only in the sequence C_old, C_old,new, C_new, so that the majorities of consecutive
    // configurations overlap. Learners do not vote, so they can change in a single step.
    if (before.is_joint()) {
        if (after.is_joint() || after.current != before.incoming) return "C_old,new must be followed by C_new";
        return std::nullopt;
    }
    if (after.is_joint()) {
        if (after.current != before.current) return "C_old differs from the previous configuration";
        return std::nullopt;
    }
    if (voter_ids(before.current) != voter_ids(after.current)) return "the voters changed without joint consensus";
    return std::nullopt;
}

std::optional<std::string> ConfigChecker::check_ids(const TrackedConfig& before, const TrackedConfig& proposed) const {
    for (const auto* voter_set : {&proposed.config.membership.current, &proposed.config.membership.incoming})
        for (const Member& member : *voter_set) {
            const std::string label = fmt::format("member {}", member.id);
            auto info = proposed.config.infos.find(member.id);
            if (info == proposed.config.infos.end()) return label + " has no name or address";

            // An ID stands for one data directory forever. Another directory under the same ID would lack the votes and
            // the acknowledged entries of the first.
            auto known = before.config.infos.find(member.id);
            if (known != before.config.infos.end()) {
                if (known->second.incarnation != info->second.incarnation) return label + " changed its incarnation";
            } else if (member.id <= before.id_max) {
                return label + " reuses an old ID";
            }
        }
    return std::nullopt;
}

/// Checks that no two voters in the same set share a name or an address, which would be ambiguous.
std::optional<std::string> ConfigChecker::check_names(const TrackedConfig& proposed) const {
    for (const auto* voter_set : {&proposed.config.membership.current, &proposed.config.membership.incoming}) {
        std::set<std::string> seen;
        for (NodeId id : voter_ids(*voter_set)) {
            const daemon::MemberInfo& info = proposed.config.infos.at(id);
            for (const std::string& text : {info.name, info.peer, info.client})
                if (!text.empty() && !seen.insert(text).second) return "two voters share the name or address " + text;
        }
    }
    return std::nullopt;
}

/// Remembers which leader marked each learner for promotion, to count promotions by a different leader.
void ConfigChecker::track_promotions(const TrackedConfig& before, TrackedConfig& proposed) {
    const Configuration& after = proposed.config.membership;
    for (const Member& member : after.is_joint() ? after.incoming : after.current) {
        auto intent = before.promotion_proposers.find(member.id);
        if (member.promote)
            proposed.promotion_proposers[member.id] =
                intent != before.promotion_proposers.end() ? intent->second : proposed.proposer;

        const Member* old_member = find_in_set(before.config.membership.current, member.id);
        bool is_promoted = after.is_joint() && !member.learner && old_member != nullptr && old_member->promote;
        if (is_promoted) coverage_.hit(CoveragePoint::promoted_by_itself);
        if (is_promoted && intent != before.promotion_proposers.end() && intent->second != proposed.proposer)
            coverage_.hit(CoveragePoint::promoted_by_another_leader);
    }

    if (before.config.membership.is_joint() && before.proposer != proposed.proposer)
        coverage_.hit(CoveragePoint::joint_left_by_another_leader);
}

void ConfigChecker::commit_upto(uint32_t member, uint64_t upto) {
    for (Ref ref : stacks_[member]) {
        const TrackedConfig& entry = configs_[ref];
        if (entry.index <= configs_[committed_.back()].index || entry.index > upto) continue;
        committed_.push_back(ref);
        record_commit_coverage(member, entry);
        if (on_committed) on_committed(entry);
    }
}

void ConfigChecker::record_commit_coverage(uint32_t member, const TrackedConfig& entry) {
    coverage_.hit(CoveragePoint::config_committed);
    const Configuration& current = entry.config.membership;
    if (current.is_joint()) return coverage_.hit(CoveragePoint::joint_committed);

    const TrackedConfig& before = configs_[entry.previous];
    if (!before.config.membership.is_joint()) return;
    const auto is_kept = [&](NodeId id) { return find_in_set(current.current, id) != nullptr; };
    if (std::ranges::none_of(voter_ids(before.config.membership.current), is_kept))
        coverage_.hit(CoveragePoint::all_replaced);
    if (entry.proposer == member && !is_voter(current, NodeId{member}))
        coverage_.hit(CoveragePoint::leader_removed_itself);
}

}  // namespace raftd::sim
