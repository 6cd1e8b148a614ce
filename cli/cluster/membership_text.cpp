// How lists and changes of members are shown.
#include "cli/cluster/membership.h"

#include <algorithm>

#include "cli/cluster/gates.h"
#include "cli/cluster/services.h"
#include "cli/cluster/stop_members.h"
#include "cli/cluster/view.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

std::string role_of(const pb::MemberInfo& member) {
    return member.voter() ? "voter" : member.promote() ? "learner, to vote" : "learner";
}

std::string names_of(const pb::MemberList& list) {
    size_t voters = 0;
    std::string text;
    for (const pb::MemberInfo& member : list.members()) {
        voters += member.voter();
        text += (text.empty() ? "" : ", ") + member.name() + (member.voter() ? "" : " (learner)");
    }
    return counted(static_cast<uint64_t>(list.members_size()), "member") + ", " + counted(voters, "voter") +
           ": " + text;
}

}  // namespace

void print_members(const Context& context, const pb::MemberList& list) {
    if (context.output == Output::text) {
        for (const pb::MemberInfo& member : list.members())
            write_text(std::to_string(member.id()) + "  " + member.name() + "  " + role_of(member) +
                       "  peer " + member.peer() + "  client " + member.client() + "  priority " +
                       std::to_string(member.priority()) + (member.id() == list.leader() ? "  leads" : "") +
                       "\n");
        return;
    }
    Json members = Json::array();
    for (const pb::MemberInfo& member : list.members())
        members.add(Json::object()
                        .add("id", member.id())
                        .add("name", member.name())
                        .add("role", member.voter() ? "voter" : "learner")
                        .add("promote", member.promote())
                        .add("priority", uint64_t{member.priority()})
                        .add("peer", member.peer())
                        .add("client", member.client())
                        .add("leader", member.id() == list.leader()));
    print_json(Json::object()
                   .add("config_index", list.config_index())
                   .add("phase", list.joint() ? "joint" : "simple")
                   .add("settled", list.settled())
                   .add("members", members));
}

Exit fail_change(const Context& context, const Error& why) {
    Exit exit = fail(context, why);
    return interrupted() ? Exit::interrupted : exit;
}

Error no_such_member(const pb::MemberList& list, const std::string& name) {
    std::vector<std::string_view> known;
    for (const pb::MemberInfo& member : list.members()) known.push_back(member.name());
    auto near = conf::nearest(name, known);
    return error(Errc::not_found, Reason::unknown_member, "no member is called `" + name + "`",
                 near ? "did you mean " + std::string(*near) + "?" : "raftctl member list shows the members");
}

namespace {

/// Daemons here that are no members any more have nothing left to do, and cluster.toml doesn't lead to them.
/// An id that no member had yet is of one that is about to join.
Result<void> stop_former(const Context& context, const LocatedCluster& found, const pb::MemberList& list) {
    if (!found.spec) return {};
    for (const LocalMember& member : members_made_here(found)) {
        const uint64_t id = raw(member.spec.id);
        auto is_it = [&](const pb::MemberInfo& other) { return other.id() == id; };
        if (id >= list.next_id() || std::any_of(list.members().begin(), list.members().end(), is_it))
            continue;
        TRY(stopped, stop_members(context, {member}));
        TRY_VOID(stop_gates(context, {member}));
        if (!stopped.empty())
            note(context, "the former " + member.spec.name + " is stopped; its folder " + member.folder +
                              " is left as it is");
        say_enabled(context, member);
    }
    return stop_former_gates(context, found, list);
}

}  // namespace

Exit finish_change(const Context& context, const LocatedCluster& found, const pb::MemberList& list,
                   bool prints) {
    note(context, names_of(list));
    if (prints && context.output != Output::text) print_members(context, list);
    if (auto stopped = stop_former(context, found, list); !stopped)
        return fail_change(context, stopped.error());
    return finish_output(context, Exit::done);
}

}  // namespace raftd::cli
