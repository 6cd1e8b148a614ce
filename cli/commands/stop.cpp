// `raftctl stop`: stops the daemons and gateways of the local members.
#include <filesystem>
#include <set>

#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/files/owner.h"
#include "cli/framework/flags.h"
#include "conf/load.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kStopQueryTimeout = milliseconds(500);

struct StopOptions {
    std::vector<std::string> nodes;
    bool kill = false;
};

/// Warns if some voters are still running, but too few to commit appends.
void warn_if_quorum_lost(Report& report, const LocatedCluster& cluster) {
    const ClusterView view = observe(cluster, kStopQueryTimeout);
    const VoterCount up = view.count_voters_up();
    if (up.matching == 0) return;  // the whole cluster was stopped

    if (up.has_quorum()) {
        const auto can_write = [](const MemberView& member) { return member.status && !find_write_alarm(member); };
        if (view.count_voters(can_write).has_quorum()) return;
        report.warning("too few of the running voters can accept appends: " + describe_write_failures(view));
        report.hint("raftctl why");
        return;
    }

    const size_t needed = up.quorum() - up.matching;
    report.note(fmt::format("{} of {} voters {} running; appends will block until {} more {} started", up.matching,
                            up.total, up.matching == 1 ? "is" : "are", needed, needed == 1 ? "is" : "are"));
    report.hint(next_step_hint(view, cluster));
}

bool has_process(const LocalMember& member) {
    return running_pid(member) != 0 || running_pid(gateway_process_of(member)) != 0;
}

void add_directory_once(std::vector<LocalMember>& members, const LocalMember& member) {
    std::error_code ec;
    const auto is_same = [&](const LocalMember& known) { return fs::equivalent(known.dir, member.dir, ec); };
    if (std::ranges::none_of(members, is_same)) members.push_back(member);
}

/// Returns the local members selected by `names`. Also searches the member directories on disk, because a
/// running member may be missing from cluster.toml, or the file may list the wrong directory.
Result<std::vector<LocalMember>> members_to_stop(const LocatedCluster& cluster, const std::vector<std::string>& names) {
    std::vector<LocalMember> on_disk = scan_member_dirs_and_processes(cluster);
    // A copy of a member's directory can refer to the data of the original.
    std::erase_if(on_disk, [](const auto& member) { return !check_process_matches(member, running_pid(member)); });
    const bool stop_all = names.empty();
    std::vector<std::string> listed_names = names;
    std::vector<LocalMember> members;
    for (const LocalMember& member : on_disk) {
        const conf::MemberSpec* listed = conf::find_member(*cluster.spec, member.spec.name);
        const bool is_named = std::ranges::find(names, member.spec.name) != names.end();
        const bool is_selected = stop_all ? listed != nullptr || has_process(member) : is_named;
        if (!is_selected) continue;
        const auto listed_dir = std::ranges::find_if(
            on_disk, [&](const LocalMember& other) { return listed != nullptr && other.spec.data == listed->data; });
        if (listed_dir == on_disk.end()) {
            std::erase(listed_names, member.spec.name);
            add_directory_once(members, member);
        } else if (listed_dir->dir != member.dir && has_process(member)) {
            add_directory_once(members, member);  // the file lists an old copy, or a removed member of the same name
        }
    }
    if (!stop_all && listed_names.empty()) return members;
    const auto listed = local_members(cluster, listed_names);
    if (!listed && (!stop_all || members.empty())) return listed.error();
    if (!listed) return members;
    for (const LocalMember& member : *listed) add_directory_once(members, member);
    return members;
}

/// Returns the members whose raftd.toml refers to the cluster.toml at `file`, without reading that file. Examines the
/// directories beside the file and those of the running processes.
conf::ClusterSpec find_members_on_disk(const std::string& file) {
    const fs::path cluster_dir = conf::resolve_relative_to_file(file, ".");
    std::set<std::string> dirs;
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(cluster_dir, ec))
        if (entry.is_directory(ec)) dirs.insert(entry.path().string());
    add_dirs_of_processes(file, dirs, [](pid_t) { return true; });  // only the file would name the owners
    conf::ClusterSpec spec;
    spec.name = cluster_dir.filename().string();
    for (const fs::path dir : dirs) {
        if (!can_redirect_to(cluster_dir, dir)) continue;
        const std::string config = (dir / "raftd.toml").string();
        const auto settings = conf::load_node_settings(config);
        if (settings && !fs::equivalent(conf::resolve_relative_to_file(config, settings->cluster), file, ec)) continue;
        const LocalMember local{{}, dir.string(), settings ? settings->data_dir : (dir / "data").string()};
        const auto identity = read_identity(local.data_dir);
        if (!identity || (!settings && dir.parent_path() != cluster_dir)) continue;
        spec.id = identity->cluster_id;
        spec.name = identity->cluster_name;
        spec.members.push_back({.id = identity->id,
                                .name = identity->name,
                                .peer = {},
                                .client = local.admin_endpoint(),
                                .data = dir.lexically_proximate(cluster_dir).string()});
    }
    return spec;
}

/// Like load_with_warnings(), but falls back to the members' directories if the list of members is unusable.
Result<conf::ClusterSpec> load_to_stop(const Context& context, const std::string& file) {
    const Result<conf::ClusterSpec> spec = load_with_warnings(context, file);
    if (spec || spec.error().code != Errc::bad_input) return spec;
    TRY_VOID(conf::check_cluster_section(file));
    const conf::ClusterSpec on_disk = find_members_on_disk(file);
    if (on_disk.members.empty()) return spec;
    print_warning(context, spec.error().message + "; no member can start until this is corrected");
    return on_disk;
}

Result<Report> run_stop(const Context& context, const StopOptions& options) {
    TRY(cluster, find_local_cluster(context, load_to_stop));
    TRY_VOID(check_unambiguous_target(context, cluster, Target::directory));
    TRY(members, members_to_stop(cluster, options.nodes));

    // The members that were found are stopped even if others cannot be.
    const Result<void> no_hidden_members = check_no_hidden_members(cluster, members, options.nodes);
    std::vector<std::string> stopped_gateways;
    TRY(stopped, stop_with_gateways(context, members, stopped_gateways, options.kill));
    TRY_VOID(no_hidden_members);
    TRY_VOID(check_no_other_members(cluster, members, options.nodes));

    Report report(Json::object().add("stopped", Json::string_array(stopped)));
    for (const auto* names : {&stopped, &stopped_gateways})
        for (const std::string& name : *names) report.detail(name + " stopped");
    if (stopped.empty() && stopped_gateways.empty()) report.note("found no running members to stop");
    if (!stopped.empty()) warn_if_quorum_lost(report, cluster);
    return report;
}

}  // namespace

void add_stop(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "stop",
                                               .arguments = "[MEMBER...]",
                                               .group = "everyday",
                                               .summary = "stop this machine's members",
                                               .examples = "raftctl stop\nraftctl stop n2 --kill",
                                               .is_local = true});
    StopOptions& options = command.set_handler(run_stop);
    command.add_string("MEMBER", options.nodes, "members to stop; default: all on this machine");
    command.add_flag("--kill", options.kill, "stop immediately, as in a crash; acknowledged records are safe");
}

}  // namespace raftd::cli
