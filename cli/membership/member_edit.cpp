#include "cli/membership/member_edit.h"

#include <algorithm>

#include "base/format.h"
#include "conf/config_index.h"
#include "view/text.h"

namespace raftd::cli {
namespace {

const char* role_name(bool learner) { return learner ? "learner" : "voter"; }

/// Returns true if the edit adds exactly one voter and removes no member. The leader then promotes the
/// learner automatically, even if raftctl exits.
bool is_auto_promoted(const pb::MemberList& list, const MemberEdit& edit) {
    const auto joining_voters = std::ranges::count_if(edit.upserts, [&](const conf::MemberSpec& member) {
        const pb::MemberInfo* current = find_by_id(list, member.id);
        return !member.learner && (current == nullptr || !current->voter());
    });
    return edit.removals.empty() && joining_voters == 1;
}

void copy_member_fields(pb::MemberInfo& info, const conf::MemberSpec& member) {
    info.set_id(raw(member.id));
    info.set_name(member.name);
    info.set_peer(member.peer);
    info.set_client(member.client);
    info.set_priority(member.priority);
}

}  // namespace

conf::MemberSpec to_member_spec(const pb::MemberInfo& member) {
    return {NodeId{member.id()},
            member.name(),
            member.peer(),
            member.client(),
            !member.voter() && !member.promote(),
            static_cast<uint8_t>(member.priority()),
            {}};
}

const pb::MemberInfo* find_by_id(const pb::MemberList& list, NodeId id) {
    for (const pb::MemberInfo& member : list.members())
        if (member.id() == raw(id)) return &member;
    return nullptr;
}

bool shows_removal(const std::vector<pb::MemberList>& lists, NodeId id) {
    // An older list can have a higher next ID, if its sender once had an admission that was never committed.
    const pb::MemberList* newest = nullptr;
    for (const pb::MemberList& list : lists)
        if (list.settled() && (newest == nullptr || list.config_index() > newest->config_index())) newest = &list;

    // A list whose next ID is not higher is from before the member's admission.
    return newest != nullptr && raw(id) < newest->next_id() && find_by_id(*newest, id) == nullptr;
}

const pb::MemberInfo* find_by_name(const pb::MemberList& list, const std::string& name) {
    for (const pb::MemberInfo& member : list.members())
        if (member.name() == name) return &member;
    return nullptr;
}

Result<MemberEdit> diff_members(const pb::MemberList& list, const conf::ClusterSpec& file) {
    MemberEdit edit;
    edit.has_base = conf::has_config_index(file);

    // Every current member counts as removed until the file turns out to list it.
    for (const pb::MemberInfo& member : list.members()) edit.removals.insert(NodeId{member.id()});
    for (conf::MemberSpec member : file.members) {
        const pb::MemberInfo* current =
            member.id == NodeId{} ? find_by_name(list, member.name) : find_by_id(list, member.id);
        const pb::MemberInfo* same_name = find_by_name(list, member.name);
        if (current == nullptr && member.id != NodeId{} && same_name != nullptr)
            return error(
                Errc::bad_input,
                fmt::format("{} has id {}, not {}; nothing was changed", member.name, same_name->id(), member.id),
                fmt::format("correct the id in cluster.toml; after a disk loss, raftctl member "
                            "replace {} assigns a new id automatically",
                            member.name));

        if (current == nullptr) {
            edit.upserts.push_back(member);
            continue;
        }
        if (current->name() != member.name)
            return error(Errc::bad_input,
                         fmt::format("member {} is named {}, not {}: members cannot be renamed", current->id(),
                                     current->name(), member.name),
                         fmt::format("omit the id for {} if it is a new member", member.name));

        member.id = NodeId{current->id()};
        edit.removals.erase(member.id);
        const conf::MemberSpec current_spec = to_member_spec(*current);
        const bool has_moved = current_spec.peer != member.peer || current_spec.client != member.client;
        if (has_moved || current_spec.learner != member.learner || current_spec.priority != member.priority)
            edit.upserts.push_back(member);
    }
    return edit;
}

std::vector<std::string> find_reverted_changes(const TargetMembers& before, const pb::MemberList& current_list,
                                               const conf::ClusterSpec& file) {
    std::vector<std::string> reverted;
    auto find_in_file = [&](const pb::MemberInfo& member) -> const conf::MemberSpec* {
        for (const conf::MemberSpec& listed : file.members)
            if (listed.id == NodeId{} ? listed.name == member.name() : raw(listed.id) == member.id()) return &listed;
        return nullptr;
    };

    for (const pb::MemberInfo& member : current_list.members()) {
        const conf::MemberSpec* desired = find_in_file(member);
        const auto previous = std::ranges::find(before, member.id(), &pb::MemberInfo::id);
        if (previous == before.end() && desired == nullptr) reverted.push_back(member.name() + " joined");
        if (previous == before.end() || desired == nullptr) continue;

        const conf::MemberSpec current_spec = to_member_spec(member), old = to_member_spec(*previous);
        // The file undoes a change only if it asks for something other than the new value.
        auto changed = [&](const auto& from, const auto& to, const auto& requested) {
            return from != to && requested != to;
        };
        if (changed(old.peer, current_spec.peer, desired->peer) ||
            changed(old.client, current_spec.client, desired->client))
            reverted.push_back(fmt::format("{} moved to {}", current_spec.name, current_spec.peer));
        if (changed(old.learner, current_spec.learner, desired->learner))
            reverted.push_back(fmt::format("{} became a {}", current_spec.name, role_name(current_spec.learner)));
        if (changed(old.priority, current_spec.priority, desired->priority))
            reverted.push_back(
                fmt::format("{}'s priority changed to {}", current_spec.name, unsigned{current_spec.priority}));
    }

    for (const pb::MemberInfo& previous : before)
        if (find_by_id(current_list, NodeId{previous.id()}) == nullptr && find_in_file(previous) != nullptr)
            reverted.push_back(previous.name() + " left");
    return reverted;
}

std::vector<std::string> describe_edit(const pb::MemberList& list, const MemberEdit& edit) {
    std::vector<std::string> lines;
    for (const conf::MemberSpec& member : edit.upserts) {
        const pb::MemberInfo* current = find_by_id(list, member.id);
        if (current == nullptr) {
            lines.push_back(fmt::format("+ {} ({}, peer {})", member.name, role_name(member.learner), member.peer));
            continue;
        }

        const conf::MemberSpec current_spec = to_member_spec(*current);
        auto compare = [&](const char* field, const std::string& from, const std::string& to) {
            if (from != to) lines.push_back(fmt::format("~ {}: {} {} -> {}", current_spec.name, field, from, to));
        };
        compare("peer", current_spec.peer, member.peer);
        compare("client", current_spec.client, member.client);
        compare("role", role_name(current_spec.learner), role_name(member.learner));
        compare("priority", std::to_string(current_spec.priority), std::to_string(member.priority));
    }

    for (const pb::MemberInfo& member : list.members())
        if (edit.removals.contains(NodeId{member.id()}))
            lines.push_back(fmt::format("- {} (id {}, {})", member.name(), member.id(), role_name(!member.voter())));
    lines.insert(lines.end(), edit.gateway_changes.begin(), edit.gateway_changes.end());
    return lines;
}

std::string describe_disruptions(const pb::MemberList& list, const MemberEdit& edit) {
    std::vector<std::string> parts;
    for (const pb::MemberInfo& info : list.members()) {
        const conf::MemberSpec current = to_member_spec(info);
        if (edit.removals.contains(current.id)) parts.push_back("remove " + current.name);

        const auto desired = std::ranges::find(edit.upserts, current.id, &conf::MemberSpec::id);
        if (desired == edit.upserts.end()) continue;
        if (desired->learner && !current.learner) parts.push_back("demote " + current.name);
        if (desired->peer != current.peer)
            parts.push_back(fmt::format("change the peer address of {} to {}", current.name, desired->peer));
        if (desired->client != current.client)
            parts.push_back(fmt::format("change the client address of {} to {}", current.name, desired->client));
    }
    return fmt::to_string(fmt::join(parts, ", "));
}

std::string tolerance_warning(const pb::MemberList& list, const TargetMembers& after, const Impairments& impaired) {
    constexpr size_t kVotersToSurviveOne = 3;
    size_t voters_before = 0, able_before = 0, voters = 0, able = 0;
    for (const pb::MemberInfo& member : list.members()) {
        voters_before += member.voter();
        able_before += member.voter() && !impaired.contains(NodeId{member.id()});
    }

    std::string causes;
    for (const pb::MemberInfo& member : after) {
        if (!member.voter()) continue;
        ++voters;
        if (const auto cause = impaired.find(NodeId{member.id()}); cause != impaired.end())
            causes += (causes.empty() ? " (" : "; ") + cause->second;
        else
            ++able;
    }

    const bool is_too_small = voters < kVotersToSurviveOne;
    // The second case leaves only a bare majority of voters that can commit, or fewer.
    const bool loses_spare = able < able_before && able <= voters / 2 + 1;
    if (voters_before < kVotersToSurviveOne || !(is_too_small || loses_spare)) return {};

    if (!causes.empty()) causes = fmt::format(", of which {} can accept appends{})", able, causes);
    return fmt::format("{}{}: the cluster can no longer tolerate a voter failure", view::format_count(voters, "voter"),
                       causes);
}

std::string describe_tolerance_loss(const pb::MemberList& list, const MemberEdit& edit, const Impairments& impaired) {
    TargetMembers after = members_after_edit(list, edit);
    // Demotions are reversible, so the demoted members still count as voters.
    for (pb::MemberInfo& member : after)
        if (const pb::MemberInfo* current = find_by_id(list, NodeId{member.id()});
            current != nullptr && current->voter())
            member.set_voter(true);

    const std::string warning = tolerance_warning(list, after, impaired);
    return warning.empty() ? warning : "leave " + warning;
}

Result<MemberEdit> rebase_edit(const pb::MemberList& base, const pb::MemberList& current_list, const MemberEdit& edit) {
    MemberEdit rebased = edit;
    for (conf::MemberSpec& member : rebased.upserts) {
        const pb::MemberInfo *before = find_by_id(base, member.id), *current = find_by_id(current_list, member.id);
        if (current == nullptr) continue;
        if (current->name() != member.name)
            return error(Errc::conflict,
                         fmt::format("member ID {}, chosen for {}, was assigned to {} in the meantime", member.id,
                                     member.name, current->name()),
                         fmt::format("raftctl stop {}, then run the same command again", member.name));

        // A field that the edit leaves as it was in `base` takes the current value, which preserves a concurrent
        // change.
        if (before == nullptr) continue;
        const conf::MemberSpec previous = to_member_spec(*before), current_spec = to_member_spec(*current);
        if (member.peer == previous.peer) member.peer = current_spec.peer;
        if (member.client == previous.client) member.client = current_spec.client;
        if (member.learner == previous.learner) member.learner = current_spec.learner;
        if (member.priority == previous.priority) member.priority = current_spec.priority;
    }
    return rebased;
}

TargetMembers members_after_joins(const pb::MemberList& list, const MemberEdit& edit) {
    TargetMembers target = copy_members(list);
    const bool by_leader = is_auto_promoted(list, edit);
    for (const conf::MemberSpec& member : edit.upserts) {
        auto existing = std::ranges::find(target, raw(member.id), &pb::MemberInfo::id);
        if (existing == target.end()) {
            // Remove learners with the same name. Such a learner is either being replaced or was left over by
            // an earlier run.
            std::erase_if(target,
                          [&](const pb::MemberInfo& other) { return other.name() == member.name && !other.voter(); });
            existing = target.insert(target.end(), pb::MemberInfo());
        }

        copy_member_fields(*existing, member);
        if (!existing->voter()) existing->set_promote(by_leader && !member.learner);
    }
    return target;
}

TargetMembers members_after_edit(const pb::MemberList& list, const MemberEdit& edit) {
    TargetMembers target = members_after_joins(list, edit);
    std::erase_if(target, [&](const pb::MemberInfo& member) { return edit.removals.contains(NodeId{member.id()}); });
    for (pb::MemberInfo& member : target)
        for (const conf::MemberSpec& desired : edit.upserts)
            if (member.id() == raw(desired.id) && !member.promote()) member.set_voter(!desired.learner);
    return target;
}

bool is_unfinished_join(const pb::MemberList& list, const conf::MemberSpec& on_disk, NodeId listed_id) {
    if (raw(on_disk.id) >= list.next_id()) return true;
    const pb::MemberInfo* current = find_by_id(list, on_disk.id);
    if (current == nullptr || current->name() != on_disk.name) return false;

    // Only a replacement gives two members the same name, and the newer member is the one that is joining.
    for (const pb::MemberInfo& other : list.members())
        if (other.name() == on_disk.name && other.id() != current->id()) return other.id() < current->id();
    return on_disk.id != listed_id;
}

}  // namespace raftd::cli
