#include "cli/cluster/member_edit.h"

#include <algorithm>

#include "view/text.h"

namespace raftd::cli {
namespace {

const char* role_of(bool learner) { return learner ? "learner" : "voter"; }

/// The leader's own promotion of a learner: the change goes on without raftctl.
bool promotes_itself(const pb::MemberList& list, const MemberEdit& edit) {
    const auto joins = std::count_if(edit.put.begin(), edit.put.end(), [&](const conf::MemberSpec& member) {
        const pb::MemberInfo* now = find_id(list, member.id);
        return !member.learner && (now == nullptr || !now->voter());
    });
    return edit.gone.empty() && joins == 1;
}

void take(pb::MemberInfo& info, const conf::MemberSpec& member) {
    info.set_id(raw(member.id));
    info.set_name(member.name);
    info.set_peer(member.peer);
    info.set_client(member.client);
    info.set_priority(member.priority);
}

}  // namespace

conf::MemberSpec spec_of(const pb::MemberInfo& member) {
    return {NodeId{member.id()},
            member.name(),
            member.peer(),
            member.client(),
            !member.voter() && !member.promote(),
            static_cast<uint8_t>(member.priority()),
            {}};
}

const pb::MemberInfo* find_id(const pb::MemberList& list, NodeId id) {
    for (const pb::MemberInfo& member : list.members())
        if (member.id() == raw(id)) return &member;
    return nullptr;
}

const pb::MemberInfo* find_name(const pb::MemberList& list, const std::string& name) {
    for (const pb::MemberInfo& member : list.members())
        if (member.name() == name) return &member;
    return nullptr;
}

Result<MemberEdit> edit_to(const pb::MemberList& list, const conf::ClusterSpec& file) {
    MemberEdit edit;
    for (const pb::MemberInfo& member : list.members()) edit.gone.insert(NodeId{member.id()});
    for (conf::MemberSpec member : file.members) {
        const pb::MemberInfo* now =
            member.id == NodeId{} ? find_name(list, member.name) : find_id(list, member.id);
        const pb::MemberInfo* same = find_name(list, member.name);
        if (now == nullptr && member.id != NodeId{} && same != nullptr)
            return error(Errc::bad_input,
                         member.name + " has the id " + std::to_string(same->id()) + ", not " +
                             std::to_string(raw(member.id)) + "; nothing was changed",
                         "correct it in cluster.toml; raftctl member replace " + member.name +
                             " is for a lost disk, and chooses the id itself");
        if (now == nullptr) {
            edit.put.push_back(member);
            continue;
        }
        if (now->name() != member.name)
            return error(Errc::bad_input,
                         "member " + std::to_string(now->id()) + " is called " + now->name() + ", not " +
                             member.name + ": a member keeps its name",
                         "leave out the id of " + member.name + " if it is a new member");
        member.id = NodeId{now->id()};
        edit.gone.erase(member.id);
        const conf::MemberSpec is = spec_of(*now);
        if (is.peer != member.peer || is.client != member.client || is.learner != member.learner ||
            is.priority != member.priority)
            edit.put.push_back(member);
    }
    return edit;
}

std::vector<std::string> would_undo(const Wanted& before, const pb::MemberList& now,
                                    const conf::ClusterSpec& file) {
    std::vector<std::string> undone;
    auto in_file = [&](const pb::MemberInfo& member) -> const conf::MemberSpec* {
        for (const conf::MemberSpec& one : file.members)
            if (one.id == NodeId{} ? one.name == member.name() : raw(one.id) == member.id()) return &one;
        return nullptr;
    };
    for (const pb::MemberInfo& member : now.members()) {
        const conf::MemberSpec* wanted = in_file(member);
        const auto was = std::ranges::find(before, member.id(), &pb::MemberInfo::id);
        if (was == before.end() && wanted == nullptr) undone.push_back(member.name() + " joined");
        if (was == before.end() || wanted == nullptr) continue;
        const conf::MemberSpec is = spec_of(member), old = spec_of(*was);
        auto changed = [&](const auto& from, const auto& to, const auto& asked) {
            return from != to && asked != to;
        };
        if (changed(old.peer, is.peer, wanted->peer) || changed(old.client, is.client, wanted->client))
            undone.push_back(is.name + " moved to " + is.peer);
        if (changed(old.learner, is.learner, wanted->learner))
            undone.push_back(is.name + " became a " + role_of(is.learner));
        if (changed(old.priority, is.priority, wanted->priority))
            undone.push_back(is.name + " got priority " + std::to_string(is.priority));
    }
    for (const pb::MemberInfo& was : before)
        if (find_id(now, NodeId{was.id()}) == nullptr && in_file(was) != nullptr)
            undone.push_back(was.name() + " left");
    return undone;
}

std::vector<std::string> describe(const pb::MemberList& list, const MemberEdit& edit) {
    std::vector<std::string> lines;
    for (const conf::MemberSpec& member : edit.put) {
        const pb::MemberInfo* now = find_id(list, member.id);
        if (now == nullptr) {
            lines.push_back("+ " + member.name + " (" + role_of(member.learner) + ", peer " + member.peer +
                            ")");
            continue;
        }
        const conf::MemberSpec is = spec_of(*now);
        auto compare = [&](const char* what, const std::string& from, const std::string& to) {
            if (from != to) lines.push_back("~ " + is.name + ": " + what + " " + from + " -> " + to);
        };
        compare("peer", is.peer, member.peer);
        compare("client", is.client, member.client);
        compare("role", role_of(is.learner), role_of(member.learner));
        compare("priority", std::to_string(is.priority), std::to_string(member.priority));
    }
    for (const pb::MemberInfo& member : list.members())
        if (edit.gone.contains(NodeId{member.id()}))
            lines.push_back("- " + member.name() + " (id " + std::to_string(member.id()) + ", " +
                            role_of(!member.voter()) + ")");
    lines.insert(lines.end(), edit.gateway_changes.begin(), edit.gateway_changes.end());
    return lines;
}

std::string tolerance_warning(const pb::MemberList& list, const Wanted& after, const Impairments& impaired) {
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
    const bool loses_spare = able < able_before && able <= voters / 2 + 1;
    if (voters_before < kVotersToSurviveOne || !(is_too_small || loses_spare)) return {};
    if (!causes.empty()) causes = ", of which " + std::to_string(able) + " can accept appends" + causes + ")";
    return view::counted(voters, "voter") + causes + ": the cluster no longer survives the loss of one";
}

std::string loss_by(const pb::MemberList& list, const MemberEdit& edit, const Impairments& impaired) {
    Wanted after = as_wanted(list, edit);
    for (pb::MemberInfo& member : after)
        if (const pb::MemberInfo* now = find_id(list, NodeId{member.id()}); now != nullptr && now->voter())
            member.set_voter(true);
    const std::string warning = tolerance_warning(list, after, impaired);
    return warning.empty() ? warning : "leave " + warning;
}

Result<MemberEdit> onto(const pb::MemberList& base, const pb::MemberList& now, const MemberEdit& edit) {
    MemberEdit fresh = edit;
    for (conf::MemberSpec& member : fresh.put) {
        const pb::MemberInfo *before = find_id(base, member.id), *present = find_id(now, member.id);
        if (present == nullptr) continue;
        if (present->name() != member.name)
            return error(Errc::conflict,
                         present->name() + " got the id " + std::to_string(raw(member.id)) + " of " +
                             member.name + " meanwhile",
                         "give the same command again, after: raftctl stop " + member.name);
        if (before == nullptr) continue;
        const conf::MemberSpec was = spec_of(*before), is = spec_of(*present);
        if (member.peer == was.peer) member.peer = is.peer;
        if (member.client == was.client) member.client = is.client;
        if (member.learner == was.learner) member.learner = is.learner;
        if (member.priority == was.priority) member.priority = is.priority;
    }
    return fresh;
}

Wanted with_new(const pb::MemberList& list, const MemberEdit& edit) {
    Wanted target = members_of(list);
    const bool by_leader = promotes_itself(list, edit);
    for (const conf::MemberSpec& member : edit.put) {
        auto known = std::find_if(target.begin(), target.end(),
                                  [&](const pb::MemberInfo& other) { return other.id() == raw(member.id); });
        if (known == target.end()) {
            // Learners of its name go: one that is to be replaced, or that an earlier call made and that is
            // lost.
            std::erase_if(target, [&](const pb::MemberInfo& other) {
                return other.name() == member.name && !other.voter();
            });
            known = target.insert(target.end(), pb::MemberInfo());
        }
        take(*known, member);
        if (!known->voter()) known->set_promote(by_leader && !member.learner);
    }
    return target;
}

Wanted as_wanted(const pb::MemberList& list, const MemberEdit& edit) {
    Wanted target = with_new(list, edit);
    std::erase_if(target,
                  [&](const pb::MemberInfo& member) { return edit.gone.contains(NodeId{member.id()}); });
    for (pb::MemberInfo& member : target)
        for (const conf::MemberSpec& wanted : edit.put)
            if (member.id() == raw(wanted.id) && !member.promote()) member.set_voter(!wanted.learner);
    return target;
}

bool made_before(const pb::MemberList& list, const conf::MemberSpec& made, NodeId listed) {
    if (raw(made.id) >= list.next_id()) return true;
    const pb::MemberInfo* now = find_id(list, made.id);
    return made.id != listed && now != nullptr && now->name() == made.name;
}

}  // namespace raftd::cli
