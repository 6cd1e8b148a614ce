#include "cli/local/plans.h"

#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

bool is_same_dir_key(const DirKey& first, const DirKey& second) { return first && first == second; }

/// Returns true if the remote voters, the running ones and those that `names` selects form a majority.
bool can_form_quorum(const Survey& survey, const std::vector<std::string>& names) {
    size_t voters = 0, possible = 0;
    for (const ListedMember& listed : survey.listed) {
        if (listed.member.spec.learner) continue;
        ++voters;

        const bool is_local = listed.has_dir && !listed.is_draft && !listed.refusal;
        const bool will_run =
            is_member_selected(names, listed.member.spec.name) || has_process(survey.facts(listed.member).daemon);
        if (!is_local || will_run) ++possible;
    }
    return possible * 2 > voters;
}

/// Returns the directories on disk, except for copies that refer to the data of a running original.
std::vector<LocalMember> list_originals(const Survey& survey) {
    std::vector<LocalMember> originals = survey.on_disk;
    std::erase_if(originals, [&](const LocalMember& member) {
        return !check_process_matches(daemon_of(member), survey.facts(member).daemon);
    });
    return originals;
}

/// Adds `member` unless `members` already has its directory, possibly under another path.
void add_directory_once(const Survey& survey, std::vector<LocalMember>& members, const LocalMember& member) {
    const auto is_same = [&](const LocalMember& known) {
        return is_same_dir_key(survey.facts(known).dir, survey.facts(member).dir);
    };
    if (std::ranges::none_of(members, is_same)) members.push_back(member);
}

Result<void> check_stopped(const MemberProgram& program, const ProcessState& state) {
    TRY_VOID(check_process_matches(program, state));
    if (!has_process(state)) return {};
    return error(Errc::conflict, program.subject() + " is still running", "raftctl stop && raftctl destroy");
}

/// Returns `member` with the ID of its directory, which is higher than the listed one if cluster.toml is from before a
/// replacement. Fails if that replacement has moved the member to another directory.
Result<LocalMember> follow_replacement(const Survey& survey, LocalMember member) {
    const auto own = std::ranges::find(survey.on_disk, member.dir, &LocalMember::dir);
    if (own == survey.on_disk.end() || member.spec.id == NodeId{}) return member;
    member.spec.id = std::max(member.spec.id, own->spec.id);

    for (const LocalMember& other : survey.on_disk) {
        const bool is_successor = other.spec.name == member.spec.name && other.spec.id > member.spec.id;
        if (!own->is_superseded || other.is_superseded || !is_successor) continue;
        return error(
            Errc::conflict,
            fmt::format("{} is out of date: {} was replaced, and now has id = {} and data = {}; nothing was changed",
                        survey.cluster.file, member.spec.name, other.spec.id, conf::toml_quote(other.spec.data)),
            "raftctl member apply --rebase");
    }
    return member;
}

}  // namespace

Result<StartPlan> plan_start(const Survey& survey, const std::vector<std::string>& names) {
    // A member that runs elsewhere does not show that cluster.toml has a typing error.
    std::vector<LocalMember> nearby = survey.on_disk;
    std::erase_if(nearby, [&](const LocalMember& member) { return survey.facts(member).is_outside; });
    TRY_VOID(match_member_dirs(survey.cluster, nearby, names));
    TRY(members, select_local_members(survey.cluster, survey.listed, names));

    StartPlan plan;
    for (LocalMember& member : members) {
        TRY(current, follow_replacement(survey, member));
        member = std::move(current);
        const DirFacts& facts = survey.facts(member);
        if (facts.access_error) return *facts.access_error;
        if (has_process(facts.daemon))
            plan.running.push_back(member);
        else
            plan.stopped.push_back(member);
    }

    plan.members = std::move(members);
    plan.can_form_quorum = can_form_quorum(survey, names);
    return plan;
}

Error unlisted_member_error(const LocatedCluster& cluster, const std::vector<LocalMember>& on_disk,
                            const std::string& name, const std::optional<std::string>& client) {
    const std::string& cluster_name = cluster.spec->name;
    const auto local = std::ranges::find(on_disk, name, [](const LocalMember& member) { return member.spec.name; });
    if (client)
        return error(Errc::not_found,
                     fmt::format("{} is a member of {} at {}, but is not listed in {}", name, cluster_name, *client,
                                 cluster.file),
                     local == on_disk.end() ? "on the member's machine, run raftctl start " + name
                                            : "raftctl member apply --rebase && raftctl start " + name);
    if (local != on_disk.end())
        return error(Errc::not_found,
                     fmt::format("{} was removed from {} or was never added; its directory is {}", name, cluster_name,
                                 local->dir),
                     "raftctl member list");

    std::string names;
    for (const conf::MemberSpec& member : cluster.spec->members) names += (names.empty() ? "" : ", ") + member.name;
    return error(Errc::not_found,
                 fmt::format("{} has no member named `{}`; the members are {}", cluster_name, name, names),
                 conf::is_valid_name(name) ? "raftctl member add " + name + " --local" : "raftctl status");
}

Result<std::vector<LocalMember>> plan_stop(const Survey& survey, const std::vector<std::string>& names) {
    const bool stops_all = names.empty();
    const std::vector<LocalMember> originals = list_originals(survey);
    std::vector<std::string> listed_names = names;  // those for which cluster.toml has to supply the directory
    std::vector<LocalMember> members;

    // The directories on disk come first, because cluster.toml may be out of date.
    for (const LocalMember& member : originals) {
        const conf::MemberSpec* listed = conf::find_member(*survey.cluster.spec, member.spec.name);
        const DirFacts& facts = survey.facts(member);
        const bool is_in_use = has_process(facts.daemon) || has_process(facts.gateway);
        if (!is_member_selected(names, member.spec.name)) continue;
        if (stops_all && listed == nullptr && !is_in_use) continue;

        const auto listed_dir = std::ranges::find_if(
            originals, [&](const LocalMember& other) { return listed != nullptr && other.spec.data == listed->data; });
        if (listed_dir == originals.end()) {
            // The file omits the member, or lists a directory without its data.
            std::erase(listed_names, member.spec.name);
            add_directory_once(survey, members, member);
        } else if (listed_dir->dir != member.dir && is_in_use) {
            // The file lists an old copy, or a removed member of the same name.
            add_directory_once(survey, members, member);
        }
    }
    if (!stops_all && listed_names.empty()) return members;

    // Without names, a problem with the listed members must not keep the others running.
    const auto listed = select_local_members(survey.cluster, survey.listed, listed_names);
    if (!listed && stops_all && !members.empty()) return members;
    if (!listed) return listed.error();

    for (const LocalMember& member : *listed) add_directory_once(survey, members, member);
    return members;
}

Result<DestroyPlan> plan_destroy(const Survey& survey) {
    TRY(members, select_local_members(survey.cluster, survey.listed, {}));
    for (const LocalMember& member : members) TRY_VOID(check_stopped(daemon_of(member), survey.facts(member).daemon));

    std::vector<LocalMember> former = survey.on_disk;
    std::erase_if(former, [&](const LocalMember& member) {
        return std::ranges::count(survey.cluster.spec->members, member.spec.data, &conf::MemberSpec::data) != 0;
    });

    // An outdated cluster.toml makes current members look like former ones.
    for (const LocalMember& member : former) TRY_VOID(check_stopped(daemon_of(member), survey.facts(member).daemon));
    for (const LocalMember& member : former) TRY_VOID(check_stopped(gateway_of(member), survey.facts(member).gateway));
    TRY_VOID(check_no_other_members(survey, members, {}));

    return DestroyPlan{std::move(members), std::move(former)};
}

Result<void> check_process_matches(const MemberProgram& program, const ProcessState& state) {
    const auto* process = std::get_if<VisibleProcess>(&state);
    if (process == nullptr || !process->foreign_config) return {};

    const std::filesystem::path config = *process->foreign_config;
    return error(
        Errc::conflict,
        fmt::format("{} is in use by a member that was started with {}, which belongs to another cluster",
                    program.locked_dir(), config.string()),
        fmt::format("raftctl --cluster {} status; a copied cluster directory still refers to the original's data",
                    shell_quote(config.parent_path().parent_path().string())));
}

Result<void> check_no_other_members(const Survey& survey, const std::vector<LocalMember>& known,
                                    const std::vector<std::string>& names) {
    for (const LockHolder& holder : survey.lock_holders) {
        if (holder.is_of_other_cluster_dir || !is_member_selected(names, holder.member)) continue;
        const auto has_same_data = [&](const LocalMember& member) {
            return is_same_dir_key(survey.facts(member).data_dir, holder.data_dir);
        };
        if (std::ranges::any_of(known, has_same_data)) continue;

        const std::string message =
            fmt::format("{} is still running ({}, pid {}), but {} may belong to another cluster directory or user",
                        holder.member, holder.executable, holder.pid, holder.config);
        return error(Errc::conflict, escape_unprintable(message),
                     fmt::format("check that file and {}, or run kill {}", survey.cluster.file, holder.pid));
    }
    return {};
}

std::vector<pid_t> list_unidentified_processes(const Survey& survey, const std::vector<LocalMember>& known) {
    std::vector<pid_t> pids = survey.unidentified;
    for (const LocalMember& member : known) {
        const DirFacts& facts = survey.facts(member);
        std::erase_if(pids,
                      [&](pid_t pid) { return pid == visible_pid(facts.daemon) || pid == visible_pid(facts.gateway); });
    }
    return pids;
}

}  // namespace raftd::cli
