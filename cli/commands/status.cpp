// `raftctl status`: shows the leader and each member's state and replication progress.
#include <unistd.h>

#include <algorithm>

#include "base/format.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/framework/terminal.h"
#include "cli/membership/cluster_file.h"
#include "view/backup.h"
#include "view/diagnosis.h"
#include "view/notes.h"
#include "view/top.h"

namespace raftd::cli {
namespace {

struct StatusOptions {
    bool watch = false;
    bool check = false;  // also exit with code 10 if the cluster or its continuous backup is degraded
};

constexpr Duration kStatusQueryTimeout = seconds(2), kWatchInterval = seconds(1);

using StatusRow = std::vector<Cell>;

size_t longest_line_length(std::string_view text) {
    size_t longest = 0;
    while (!text.empty()) {
        const size_t end = std::min(text.find('\n'), text.size());
        longest = std::max(longest, end);
        text.remove_prefix(std::min(end + 1, text.size()));
    }
    return longest;
}

StatusRow member_status_row(const MemberView& member) {
    const Highlight tone = member.status ? Highlight::warning : Highlight::error;
    std::string notes = member.failure;
    auto add = [&notes](const std::string& note) { notes += (notes.empty() ? "" : "  ") + note; };
    if (!member.status)
        return {member.name, "-", {member_state_name(member), tone}, "-", "-", "-", "-", member.client, {notes, tone}};

    const pb::Status& status = *member.status;
    if (status.has_install()) add("snapshot: " + view::to_string(status.install()));
    if (status.has_indexing()) add("key index: " + view::to_string(status.indexing()));
    for (const std::string& alarm : status.alarms()) add(alarm);
    return {member.name,
            status.role(),
            "up",
            std::to_string(status.term()),
            has_known_commit(status) ? std::to_string(status.commit_lsn()) : "-",
            format_lag(member),
            status.has_data_bytes() && has_known_commit(status) ? format_bytes(status.data_bytes()) : "-",
            member.client,
            {notes, tone}};
}

/// Formats the status as a table. If the table is wider than `width`, moves the notes below the table.
std::string format_status(const ClusterView& view, bool color, size_t width) {
    std::vector<StatusRow> rows = {{"MEMBER", "ROLE", "STATE", "TERM", "COMMIT", "LAG", "DATA", "ADDRESS"}};
    for (const MemberView& member : view.members) rows.push_back(member_status_row(member));
    std::string text = format_table(rows, "lllrrrll", false), footnotes;
    if (longest_line_length(text) > width)
        for (StatusRow& row : rows) {
            // The header has no cell for notes.
            if (row.size() < 9) continue;
            const auto& [notes, tone] = row.back();
            if (!notes.empty())
                footnotes += row.front().text + ": " +
                             colorize(escape_unprintable(notes), color ? tone : Highlight::none) + "\n";
            row.pop_back();
        }

    return format_table(rows, "lllrrrll", color) + footnotes + format_other_processes(view, color) +
           format_colored_summary(view, color) + "\n";
}

/// Returns the error `degraded` if the continuous backup is failing or far behind.
Result<void> check_continuous_backup(const ClusterView& view) {
    const std::optional<view::BackupProgress> backup = view::find_backup_progress(view);
    if (!backup || !backup->needs_attention()) return {};
    return error(Errc::degraded, "the continuous backup is " + view::format_backup_progress(*backup), backup->hint);
}

/// Returns the outcome for `view`. Without --check, the command fails only if the cluster cannot accept appends or has
/// two histories.
Errc status_outcome(const ClusterView& view, bool check) {
    const Errc code = cluster_error_code(view);
    if (check) return code == Errc::ok && !check_continuous_backup(view) ? Errc::degraded : code;
    return !view.refusal_name.empty() || !view.diverged_members.empty() ? code : Errc::ok;
}

/// Prints the alarms and notes that leave the cluster healthy, such as a limit that is near, even with -q.
void print_alarm_warnings(Context context, const ClusterView& view) {
    context.quiet = false;
    for (const Finding& finding : diagnose(view, {}, 0))
        if (find_alarm(finding.cause) != nullptr) print_warning(context, finding.message + "; " + finding.hint);
    print_kafka_warnings(context, view);
    // A note about a healthy cluster as a whole may describe a choice, which a cron job should not report forever.
    for (const view::Note& note : view::find_notes(view))
        if (!note.member.empty()) print_note(context, "note: " + note.text());
}

/// Implements `status --check -q`, which is for cron jobs and therefore prints only problems.
Result<Report> check_quietly(const Context& context, const LocatedCluster& cluster, const ClusterView& view) {
    if (const Errc code = cluster_error_code(view); code != Errc::ok)
        return error(code, error_reason(view), format_summary(view), next_step_hint(view, cluster));
    print_alarm_warnings(context, view);
    TRY_VOID(check_continuous_backup(view));
    return Report();
}

Result<Report> report_status(const Context& context, const LocatedCluster& cluster, const StatusOptions& options) {
    const ClusterView view = observe_with_gateways(cluster, std::min(context.timeout, kStatusQueryTimeout));
    if (is_interrupted()) return interrupted_error();
    TRY_VOID(check_status_allowed());

    if (view.members.empty()) {
        record_member_attempts(view.failed_endpoints);
        const EndpointAttempt& first = view.failed_endpoints.front();
        return denial_or(error(Errc::unreachable,
                               fmt::format("no endpoint responded: {}: {}", first.endpoint, first.result),
                               "use raftctl --cluster PATH status to query all members in a cluster.toml"));
    }
    if (options.check && context.quiet && context.output == Output::text) return check_quietly(context, cluster, view);

    Report report(to_json(view));
    report.set_outcome(status_outcome(view, options.check));
    const size_t width = terminal_columns();
    report.colored(format_status(view, is_color_enabled(context, STDOUT_FILENO), width == 0 ? SIZE_MAX : width));
    add_cluster_notes(report, context, view);
    if (options.watch) return report;

    report.hint(next_step_hint(view, cluster));
    if (const Result<void> backup = check_continuous_backup(view); !backup) report.hint(backup.error().hint);
    return report.hint(cluster_file_hint(cluster, view));
}

Result<ExitCode> run_status(const Context& context, const StatusOptions& options) {
    // On a terminal, --watch is the same as `top`.
    if (options.watch && context.output == Output::text && terminal_columns() != 0)
        return context.raftctl->run(context, {"top"});
    TRY(cluster, find_cluster(context));

    for (;;) {
        const ExitCode exit = print_report(context, report_status(context, cluster, options));
        // Stop repeating after an interrupt, a denial or a failed write. The empty write reports an earlier failure.
        const bool can_repeat = exit != ExitCode::interrupted && check_status_allowed() && write_stdout("");
        if (!options.watch || !can_repeat) return exit;
        if (!sleep_while_following(kWatchInterval)) return is_interrupted() ? ExitCode::interrupted : ExitCode::success;
    }
}

}  // namespace

void add_status(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "status",
                                               .group = "everyday",
                                               .summary = "show the leader and each member's state and progress",
                                               .examples = "raftctl status\n"
                                                           "raftctl status --check && echo all members are up"});
    StatusOptions& options = command.set_handler(run_status);
    const Flag watch =
        command.add_flag("--watch", options.watch, "repeat every second; on a terminal, show the live view of `top`");
    command
        .add_flag("--check", options.check,
                  "exit with code 10 if the cluster or its backup is degraded; with -q, print only problems")
        .excludes(watch);
}

}  // namespace raftd::cli
