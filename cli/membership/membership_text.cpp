// Formats member lists, and stops the processes of removed members.
#include "cli/membership/membership.h"

#include <filesystem>

#include "base/format.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/files/owner.h"
#include "cli/local/stop_members.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

std::string member_role_text(const pb::MemberInfo& member) {
    if (member.voter()) return "voter";
    return member.promote() ? "learner, to be promoted" : "learner";
}

}  // namespace

std::string format_member_summary(const pb::MemberList& list) {
    size_t voters = 0;
    std::string text;
    for (const pb::MemberInfo& member : list.members()) {
        voters += member.voter();
        text += (text.empty() ? "" : ", ") + member.name() + (member.voter() ? "" : " (learner)");
    }
    return fmt::format("{}, {}: {}", format_count(static_cast<uint64_t>(list.members_size()), "member"),
                       format_count(voters, "voter"), text);
}

Json members_to_json(const pb::MemberList& list) {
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

    return Json::object()
        .add("config_index", list.config_index())
        .add("phase", list.joint() ? "joint" : "simple")
        .add("settled", list.settled())
        .add("members", members);
}

std::string format_members(const pb::MemberList& list) {
    std::string text;
    for (const pb::MemberInfo& member : list.members())
        text += fmt::format("{}  {}  {}  peer {}  client {}  priority {}{}\n", member.id(), member.name(),
                            member_role_text(member), member.peer(), member.client(), member.priority(),
                            member.id() == list.leader() ? "  leader" : "");
    return text;
}

Error no_such_member_error(const pb::MemberList& list, const std::string& name) {
    std::vector<std::string_view> known;
    for (const pb::MemberInfo& member : list.members()) known.push_back(member.name());
    auto closest = conf::closest_match(name, known);
    return error(Errc::not_found, Reason::unknown_member, fmt::format("no member is named `{}`", name),
                 closest ? fmt::format("did you mean {}?", *closest) : "raftctl member list shows the members");
}

namespace {

/// Stops the gateways in the directories of members that were removed or replaced, even if their data is
/// lost.
Result<void> stop_former_gateways(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list) {
    const auto spec = reload_cluster_spec(cluster);  // the change has updated the file
    std::error_code ignored;
    for (const auto& entry : std::filesystem::directory_iterator(cluster.dir, ignored)) {
        LocalMember member{{}, entry.path().string(), {}};
        const auto settings = conf::load_node_settings(member.config_file());
        if (!spec || !settings || !can_redirect_to(cluster.dir, member.dir)) continue;

        const auto cluster_file = conf::resolve_relative_to_file(member.config_file(), settings->cluster);
        if (!std::filesystem::equivalent(cluster_file, cluster.file, ignored)) continue;

        member.spec.name = settings->name;
        const conf::MemberSpec* listed = conf::find_member(*spec, settings->name);
        const bool is_current =
            listed == nullptr ? find_by_name(list, settings->name) != nullptr
                              : std::filesystem::equivalent(conf::resolve_relative_to_file(cluster.file, listed->data),
                                                            member.dir, ignored);
        if (!is_current && visible_pid(find_process(gateway_of(member)))) TRY_VOID(stop_gateways(context, {member}));
    }
    return {};
}

}  // namespace

Result<void> stop_former_members(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list) {
    if (!cluster.spec || is_generated(cluster.file)) return {};  // `raftctl run` stops its own member

    for (const LocalMember& member : scan_member_dirs(cluster)) {
        if (raw(member.spec.id) >= list.next_id() || find_by_id(list, member.spec.id) != nullptr) continue;
        TRY(stopped, stop_members(context, {member}));
        TRY_VOID(stop_gateways(context, {member}));
        if (!stopped.empty())
            print_note(context,
                       fmt::format("stopped the former {}; its directory {} was kept", member.spec.name, member.dir));
        print_disable_unit_hint(context, member);
    }

    return stop_former_gateways(context, cluster, list);
}

}  // namespace raftd::cli
