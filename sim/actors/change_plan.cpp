#include "sim/actors/change_plan.h"

#include <algorithm>
#include <charconv>

#include "base/format.h"

namespace raftd::sim {
namespace {

constexpr std::string_view kChangeNames[] = {"add_learner",
                                             "add_voter",
                                             "promote",
                                             "demote",
                                             "remove",
                                             "remove_leader",
                                             "replace",
                                             "replace_all",
                                             "address",
                                             "priority",
                                             "shrink_to_dead",
                                             "healed",
                                             "dead_address",
                                             "wrong_address",
                                             "used_id",
                                             "transfer",
                                             "transfer_to_learner"};
static_assert(std::size(kChangeNames) == kChangeKinds);

constexpr int kPlanMembersMax = 11;
constexpr int kPlanVotersMax = 7;

pb::MemberInfo* find_in_target(TargetMembers& target, uint64_t id) {
    for (pb::MemberInfo& member : target)
        if (member.id() == id) return &member;
    return nullptr;
}

int count_voters(const pb::MemberList& list) {
    return static_cast<int>(std::ranges::count_if(list.members(), &pb::MemberInfo::voter));
}

/// Returns a random member that satisfies `matches`, or null if there is none.
template <class Fits>
const pb::MemberInfo* pick_member(const pb::MemberList& list, Random& random, Fits&& matches) {
    std::vector<const pb::MemberInfo*> candidates;
    for (const pb::MemberInfo& member : list.members())
        if (matches(member)) candidates.push_back(&member);
    return candidates.empty() ? nullptr : candidates[random.below(candidates.size())];
}

/// Returns a builder that applies `edit` to member `id`. The builder fails if the member has been removed.
TargetBuilder target_with_edit(uint64_t id, std::function<void(pb::MemberInfo&)> edit) {
    return [id, edit = std::move(edit)](const pb::MemberList& list) -> std::optional<TargetMembers> {
        TargetMembers target = client::copy_members(list);
        pb::MemberInfo* member = find_in_target(target, id);
        if (member == nullptr) return std::nullopt;
        edit(*member);
        return target;
    };
}

TargetBuilder target_without(uint64_t id) {
    return [id](const pb::MemberList& list) -> std::optional<TargetMembers> {
        TargetMembers target = client::copy_members(list);
        std::erase_if(target, [id](const pb::MemberInfo& member) { return member.id() == id; });
        bool has_voter = std::ranges::any_of(target, &pb::MemberInfo::voter);
        return has_voter ? std::optional(target) : std::nullopt;
    };
}

TargetBuilder target_with(TargetMembers added) {
    return [added = std::move(added)](const pb::MemberList& list) -> std::optional<TargetMembers> {
        TargetMembers target = client::copy_members(list);
        for (const pb::MemberInfo& member : added)
            if (find_in_target(target, member.id()) == nullptr) target.push_back(member);
        return target;
    };
}

std::optional<ChangePlan> plan_join(ChangeKind kind, const pb::MemberList& list, PlanContext& context) {
    if (list.members_size() >= kPlanMembersMax || count_voters(list) >= kPlanVotersMax) return std::nullopt;
    auto info = context.provision(list, 0, {});
    if (!info) return std::nullopt;
    info->set_promote(kind == ChangeKind::add_voter);
    return ChangePlan{kind, {{target_with({*info})}}};
}

/// Plans the steps of `raftctl member replace`: add a learner, then swap it for the old member in one change.
std::optional<ChangePlan> plan_replace(const pb::MemberList& list, PlanContext& context) {
    // A name that occurs twice belongs to a replacement that is still in progress.
    const pb::MemberInfo* old = pick_member(list, context.random, [&](const pb::MemberInfo& member) {
        return std::ranges::count(list.members(), member.name(), &pb::MemberInfo::name) == 1;
    });
    if (old == nullptr || list.members_size() >= kPlanMembersMax) return std::nullopt;

    auto info = context.provision(list, 0, old->name());
    if (!info || info->name() != old->name()) return std::nullopt;

    const uint64_t old_id = old->id(), new_id = info->id();
    const bool voter = old->voter();
    auto swap_in = [old_id, new_id, voter](const pb::MemberList& current) -> std::optional<TargetMembers> {
        TargetMembers target = client::copy_members(current);
        std::erase_if(target, [old_id](const pb::MemberInfo& member) { return member.id() == old_id; });
        pb::MemberInfo* member = find_in_target(target, new_id);
        if (member == nullptr) return std::nullopt;
        if (voter) member->set_voter(true);
        return target;
    };
    return ChangePlan{ChangeKind::replace, {{target_with({*info})}, {swap_in, {new_id}}}};
}

std::optional<ChangePlan> plan_replace_all(const pb::MemberList& list, PlanContext& context) {
    const size_t count = 1 + context.random.below(3);
    if (static_cast<size_t>(list.members_size()) + count > kPlanMembersMax + 2) return std::nullopt;

    TargetMembers new_members;
    std::vector<uint64_t> ids;
    for (size_t i = 0; i < count; ++i) {
        auto info = context.provision(list, i, {});
        if (!info) return std::nullopt;
        ids.push_back(info->id());
        new_members.push_back(std::move(*info));
    }

    // The new members first join as learners. Once they have caught up, one change makes them the only voters.
    auto only_new = [ids](const pb::MemberList& current) -> std::optional<TargetMembers> {
        TargetMembers target;
        for (pb::MemberInfo member : current.members()) {
            if (std::ranges::find(ids, member.id()) == ids.end()) continue;
            member.set_voter(true);
            target.push_back(std::move(member));
        }
        return target.size() == ids.size() ? std::optional(target) : std::nullopt;
    };
    return ChangePlan{ChangeKind::replace_all, {{target_with(new_members)}, {only_new, ids}}};
}

std::optional<ChangePlan> plan_address(const pb::MemberList& list, PlanContext& context) {
    const pb::MemberInfo* member = pick_member(list, context.random, [](const auto&) { return true; });
    const std::string host = "n" + std::to_string(member->id());
    std::string peer = host + ":" + std::to_string(7001 + 1000 * context.random.below(4));
    if (peer == member->peer()) peer = host + ":6001";
    return ChangePlan{ChangeKind::address,
                      {{target_with_edit(member->id(), [peer](pb::MemberInfo& it) { it.set_peer(peer); })}},
                      0,
                      {static_cast<uint32_t>(member->id())}};
}

/// Plans a change that keeps only the voters that are down.
std::optional<ChangePlan> plan_shrink_to_dead(const pb::MemberList& list, PlanContext& context) {
    TargetMembers target;
    for (const pb::MemberInfo& member : list.members())
        if (member.voter() && context.is_down(member.id())) target.push_back(member);
    if (target.empty() || target.size() == static_cast<size_t>(list.members_size())) return std::nullopt;
    return ChangePlan{ChangeKind::shrink_to_dead, {{[target](const pb::MemberList&) { return target; }}}};
}

/// Plans the addition of an invalid member: its address is dead or belongs to another member, or its ID was
/// used before.
std::optional<ChangePlan> plan_invalid_member(ChangeKind kind, const pb::MemberList& list, PlanContext& context) {
    uint64_t id = list.next_id();
    std::string peer = "nowhere:7001";
    if (kind == ChangeKind::wrong_address) {
        const pb::MemberInfo* other = pick_member(list, context.random, [&](const pb::MemberInfo& member) {
            return member.voter() && !context.is_down(member.id());
        });
        if (other == nullptr) return std::nullopt;
        peer = other->peer();
    }

    if (kind == ChangeKind::used_id) {
        // The ID must have been issued and no longer be in use.
        id = 1 + context.random.below(list.next_id());
        bool present = id >= list.next_id();
        for (const pb::MemberInfo& member : list.members()) present |= member.id() == id;
        for (uint64_t leaving : list.leaving()) present |= leaving == id;
        if (present) return std::nullopt;
    }

    auto build_target = [id, peer, kind](const pb::MemberList& current) -> std::optional<TargetMembers> {
        TargetMembers target = client::copy_members(current);
        if (find_in_target(target, id) != nullptr) return std::nullopt;
        pb::MemberInfo invalid;
        invalid.set_id(kind == ChangeKind::used_id ? id : current.next_id());
        invalid.set_name("stranger");
        invalid.set_peer(peer);
        invalid.set_client("nowhere:7002");
        target.push_back(invalid);
        return target;
    };
    return ChangePlan{kind, {{build_target}}};
}

std::optional<ChangePlan> plan_transfer(ChangeKind kind, const pb::MemberList& list, PlanContext& context) {
    const pb::MemberInfo* to = pick_member(list, context.random, [&](const pb::MemberInfo& member) {
        return member.voter() == (kind == ChangeKind::transfer);
    });
    if (to == nullptr) return std::nullopt;
    return ChangePlan{kind, {}, to->id()};
}

/// Plans a change that promotes, demotes, reprioritizes or removes one member.
std::optional<ChangePlan> plan_single_member(ChangeKind kind, const pb::MemberList& list, PlanContext& context) {
    Random& random = context.random;
    const bool is_sole_voter = count_voters(list) == 1;
    auto choose = [&](auto&& matches) { return pick_member(list, random, matches); };
    const pb::MemberInfo* selected = nullptr;

    switch (kind) {
        case ChangeKind::promote: {
            selected = choose([](const pb::MemberInfo& member) { return !member.voter(); });
            if (selected == nullptr || count_voters(list) >= kPlanVotersMax) return std::nullopt;
            const bool is_automatic = random.chance(0.5);
            return ChangePlan{kind, {{target_with_edit(selected->id(), [is_automatic](pb::MemberInfo& member) {
                                  if (member.voter()) return;
                                  member.set_voter(!is_automatic);
                                  member.set_promote(is_automatic);
                              })}}};
        }

        case ChangeKind::demote:
            selected = choose([&](const pb::MemberInfo& member) { return member.voter() && !is_sole_voter; });
            if (selected == nullptr) return std::nullopt;
            return ChangePlan{kind,
                              {{target_with_edit(selected->id(), [](pb::MemberInfo& it) { it.set_voter(false); })}}};

        case ChangeKind::priority: {
            selected = choose([](const auto&) { return true; });
            const auto priority = static_cast<uint32_t>(random.below(4));
            return ChangePlan{
                kind,
                {{target_with_edit(selected->id(), [priority](pb::MemberInfo& it) { it.set_priority(priority); })}}};
        }

        case ChangeKind::remove:
            selected = choose([&](const pb::MemberInfo& member) { return !member.voter() || !is_sole_voter; });
            break;
        default:
            selected =
                choose([&](const pb::MemberInfo& member) { return member.id() == list.leader() && !is_sole_voter; });
    }

    if (selected == nullptr) return std::nullopt;
    return ChangePlan{kind, {{target_without(selected->id())}}};
}

}  // namespace

std::string_view text_of(ChangeKind kind) { return kChangeNames[static_cast<size_t>(kind)]; }

void ChangeStats::add(const ChangeStats& other) {
    for (size_t kind = 0; kind < kChangeKinds; ++kind)
        for (size_t outcome = 0; outcome < counts[kind].size(); ++outcome)
            counts[kind][outcome] += other.counts[kind][outcome];
}

uint64_t ChangeStats::completed() const {
    uint64_t sum = 0;
    for (size_t kind = 0; kind < kChangeKinds; ++kind)
        if (changes_members(static_cast<ChangeKind>(kind))) sum += counts[kind][0];
    return sum;
}

std::string ChangeStats::text() const {
    std::string line;
    for (size_t kind = 0; kind < kChangeKinds; ++kind)
        line += fmt::format("{}{}={}", kind == 0 ? "" : " ", kChangeNames[kind], fmt::join(counts[kind], "/"));
    return line;
}

void ChangeStats::parse(std::string_view line) {
    for (size_t kind = 0; kind < kChangeKinds; ++kind) {
        const std::string key = " " + std::string(kChangeNames[kind]) + "=";
        const std::string text = " " + std::string(line);
        size_t at = text.find(key);
        if (at == std::string::npos) continue;
        const char* from = text.data() + at + key.size();
        for (uint64_t& count : counts[kind]) {
            uint64_t value = 0;
            auto parsed = std::from_chars(from, text.data() + text.size(), value);
            count += value;
            from = parsed.ptr + 1;
            if (parsed.ptr == text.data() + text.size() || *parsed.ptr != '/') break;
        }
    }
}

std::optional<ChangePlan> plan_change(ChangeKind kind, const pb::MemberList& list, PlanContext& context) {
    switch (kind) {
        case ChangeKind::add_learner:
        case ChangeKind::add_voter: return plan_join(kind, list, context);
        case ChangeKind::replace: return plan_replace(list, context);
        case ChangeKind::replace_all: return plan_replace_all(list, context);
        case ChangeKind::address: return plan_address(list, context);
        case ChangeKind::shrink_to_dead: return plan_shrink_to_dead(list, context);
        case ChangeKind::dead_address:
        case ChangeKind::wrong_address:
        case ChangeKind::used_id: return plan_invalid_member(kind, list, context);
        case ChangeKind::transfer:
        case ChangeKind::transfer_to_learner: return plan_transfer(kind, list, context);
        default: return plan_single_member(kind, list, context);
    }
}

ChangeKind random_change_kind(const pb::MemberList& list, Random& random) {
    const int voters = count_voters(list);
    auto weight = [&](ChangeKind kind) -> uint64_t {
        switch (kind) {
            case ChangeKind::add_learner: return 2;
            case ChangeKind::add_voter:
                if (voters <= 2) return 12;
                return voters <= 4 ? 5 : 1;
            case ChangeKind::promote: return 4;
            case ChangeKind::demote: return voters >= 4 ? 3 : 1;
            case ChangeKind::remove: return voters >= 5 ? 6 : 2;
            case ChangeKind::remove_leader: return voters >= 3 ? 3 : 1;
            case ChangeKind::replace: return 4;
            case ChangeKind::replace_all: return 3;
            case ChangeKind::transfer: return 3;
            case ChangeKind::shrink_to_dead: return 2;
            case ChangeKind::healed: return 0;
            default: return 1;
        }
    };

    uint64_t sum = 0;
    for (size_t kind = 0; kind < kChangeKinds; ++kind) sum += weight(static_cast<ChangeKind>(kind));
    uint64_t roll = random.below(sum);
    size_t kind = 0;
    for (; roll >= weight(static_cast<ChangeKind>(kind)); ++kind) roll -= weight(static_cast<ChangeKind>(kind));
    return static_cast<ChangeKind>(kind);
}

}  // namespace raftd::sim
