// `raftctl why [LSN]`: explains why appends, or one specific record, are not being committed, and suggests a
// fix.
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <set>

#include "base/layout.h"
#include "base/os_error.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/retention_rules.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/local/address_check.h"
#include "cli/local/exit_reason.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"
#include "conf/load.h"
#include "view/backup.h"
#include "view/diagnosis.h"
#include "view/writers.h"

namespace raftd::cli {
namespace {

struct WhyOptions {
    uint64_t lsn = 0;  // 0 diagnoses the cluster as a whole
};

constexpr Duration kWhyQueryTimeout = seconds(2);
constexpr size_t kWhyLogLines = 50;

/// Queries a local member for its client address over the admin socket, which works even if the configured
/// address is wrong. Returns an empty string if the member does not respond.
std::string query_own_address(const LocalMember& member, const LocatedCluster& cluster) {
    const MemberResponse reply = query_status(member.admin_endpoint(), kWhyQueryTimeout, cluster.spec->id);
    if (reply.has_status())
        for (const pb::MemberInfo& info : reply.response->status().members())
            if (info.id() == reply.response->status().node_id()) return info.client();
    return {};
}

/// Returns false only if `path` definitely does not exist. A path that this user cannot access may still
/// exist.
bool is_possibly_present(const std::string& path) {
    std::error_code ec;
    return std::filesystem::exists(path, ec) || ec;
}

/// Returns what this machine knows about each local member, by name: whether it runs, has its data, and why it exited.
std::map<std::string, LocalProcessInfo> collect_local_state(const LocatedCluster& cluster, const ClusterView& view) {
    std::map<std::string, LocalProcessInfo> states;
    if (!cluster.spec) return states;

    for (const conf::MemberSpec& member : cluster.spec->members)
        if (!member.data.empty() && member.id != NodeId{}) {  // the member's directory may be missing
            LocalProcessInfo& state = states[member.name];
            state.is_local = true;
            state.data_dir = conf::resolve_relative_to_file(cluster.file, member.data);
            state.has_data = is_possibly_present(state.data_dir);
        }

    // For the members whose directories exist, add what their processes, logs and disks show.
    auto local = local_members(cluster, {});
    for (const LocalMember& member : local ? *local : std::vector<LocalMember>{}) {
        LocalProcessInfo& state = states[member.spec.name];
        state.is_local = true;
        state.is_running = is_member_running(member);
        state.is_container = is_generated(cluster.file);
        state.data_dir = member.data_dir;
        state.has_data = is_possibly_present(layout::identity_file(member.data_dir));
        if (!state.is_running) state.exit_reason = find_exit_reason(read_log_tail(daemon_of(member), kWhyLogLines));

        // A member cannot log why it exited if its log file is on the disk that failed.
        const int write_errno = state.is_running ? 0 : probe_write_errno(member.data_dir);
        if (is_disk_failure(write_errno)) state.disk_errno = write_errno;

        if (const auto replacement = find_replacement(member))
            state.replacement = {replacement->message, replacement->hint};

        // A member that runs but does not respond may be listening at another address.
        const MemberView* observed = view.find(member.spec.name);
        if (state.is_running && (observed == nullptr || !observed->status))
            state.client_address = query_own_address(member, cluster);
    }
    return states;
}

/// Puts problems with the listen addresses of local members first, in place of the findings and hints that
/// would blame a slow startup or suggest a restart.
void add_address_findings(const LocatedCluster& cluster, const ClusterView& view, std::vector<Finding>& findings) {
    if (!cluster.spec || view.state == ClusterState::healthy) return;
    const auto local = local_members(cluster, {});
    if (!local) return;

    std::vector<Finding> causes;
    for (const AddressProblem& problem : find_address_problems(cluster, *local)) {
        const bool is_loopback = problem.kind == AddressProblem::Kind::loopback;
        const MemberView* observed = view.find(problem.member);
        const bool has_responded = observed != nullptr && observed->status;
        // A member that responds has its address, so only listening on loopback can still be a problem for it.
        if (problem.is_harmless || (!is_loopback && has_responded)) continue;

        // This cause explains the member's silence, and a restart would not cure it.
        std::erase_if(findings, [&](const Finding& finding) {
            return finding.member == problem.member && finding.cause == "member_silent";
        });
        for (Finding& finding : findings) {
            const bool is_about_member = std::ranges::count(finding.members_to_restart, problem.member) != 0;
            if (!finding.members_to_restart.empty() && (is_loopback || is_about_member)) {
                finding.members_to_restart.clear();
                finding.hint = problem.hint;
            }
        }

        causes.push_back({is_loopback ? "listens_on_loopback" : "address_unavailable", problem.member, problem.message,
                          problem.hint});
    }
    findings.insert(findings.begin(), causes.begin(), causes.end());
}

/// Names the retention rules if they fill a disk, because the usual advice to trim the log would not help.
void add_kept_space_hint(const LocatedCluster& cluster, std::vector<Finding>& findings) {
    const auto is_full = [](const Finding& finding) { return finding.cause == alarm_name(AlarmKind::disk_full); };
    const std::string hint = std::ranges::any_of(findings, is_full) ? find_kept_space_hint(cluster) : "";
    for (Finding& finding : findings)
        if (!hint.empty() && is_full(finding)) finding.hint = hint;
}

/// Names what keeps deleted records on disk at once, because the alarm waits until the records are due for cleaning.
void add_erasure_findings(const LocatedCluster& cluster, const ClusterView& view, std::vector<Finding>& findings) {
    const bool has_leader = view.state == ClusterState::healthy || view.state == ClusterState::degraded;
    const bool has_alarm = std::ranges::count(findings, alarm_name(AlarmKind::retention_held), &Finding::cause) != 0;
    if (!has_leader || has_alarm) return;
    for (const Error& obstacle : query_erasure_obstacles(cluster))
        findings.push_back({"erasure_blocked", {}, obstacle.message, obstacle.hint});
}

Errc diagnosis_outcome(const ClusterView& view, const std::vector<Finding>& findings) {
    if (view.state == ClusterState::unknown) return cluster_error_code(view);
    if (std::ranges::any_of(findings, &Finding::blocks_commits)) return Errc::unavailable;

    const auto is_absent = [](const Finding& finding) {
        return finding.cause == "lsn_trimmed" || finding.cause == "lsn_beyond_end";
    };
    if (std::ranges::any_of(findings, is_absent)) return Errc::not_found;

    if (const auto backup = view::find_backup_progress(view); backup && backup->needs_attention())
        return Errc::degraded;
    return view.state == ClusterState::healthy ? Errc::ok : Errc::degraded;
}

/// Adds each hint once, and omits a hint that only starts members that an earlier hint starts.
void add_finding_hints(Report& report, const std::vector<Finding>& findings) {
    std::set<std::string> hints, started;
    const auto is_started = [&](const std::string& name) { return started.contains(name); };
    for (const Finding& finding : findings) {
        const std::vector<std::string>& names = finding.members_to_start;
        if (!names.empty() && std::ranges::all_of(names, is_started)) continue;
        started.insert(names.begin(), names.end());
        if (hints.insert(finding.hint).second) report.hint(finding.hint);
    }
}

Result<Report> run_why(const Context& context, const WhyOptions& options) {
    TRY(cluster, find_cluster(context));
    const ClusterView view = observe_with_gateways(cluster, std::min(context.timeout, kWhyQueryTimeout));
    if (is_interrupted()) return interrupted_error();
    TRY_VOID(check_status_allowed());
    // Endpoints that deny access do not appear in the view, so the diagnosis would report a stopped cluster.
    if (Error denial = denial_or({}); view.members.empty() && denial.code == Errc::denied) return denial;

    std::vector<Finding> findings = diagnose(view, collect_local_state(cluster, view), options.lsn);
    // If a recovery has replaced the cluster, its addresses do not matter anymore.
    if (std::ranges::count(findings, view::kClusterReplacedCause, &Finding::cause) == 0)
        add_address_findings(cluster, view, findings);
    add_kept_space_hint(cluster, findings);
    if (options.lsn == 0) add_erasure_findings(cluster, view, findings);

    Report report(to_json(view, findings));
    const bool color = is_color_enabled(context, STDOUT_FILENO);
    for (const Finding& finding : findings) {
        const Highlight tone = finding.blocks_commits ? Highlight::error : Highlight::warning;
        const std::string cause = colorize(escape_unprintable(finding.cause), color ? tone : Highlight::none);
        report.colored(cause + ": " + escape_unprintable(finding.message) + "\n");
    }
    report.colored(format_colored_summary(view, color) + "\n");

    add_cluster_notes(report, context, view);
    if (const std::string writers = view::describe_largest_writers(view); !writers.empty())
        report.note("note: " + writers);
    add_finding_hints(report, findings);
    return report.set_outcome(diagnosis_outcome(view, findings));
}

}  // namespace

void add_why(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "why",
                                               .arguments = "[LSN]",
                                               .group = "diagnostics",
                                               .summary = "explain why appends are not committing and suggest a fix",
                                               .examples = "raftctl why\nraftctl why 1042"});
    command.add_number("LSN", command.set_handler(run_why).lsn, "diagnose this specific record", {1});
}

}  // namespace raftd::cli
