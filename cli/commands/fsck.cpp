// `raftctl fsck` checks and repairs the files of stopped members, using only local data.
#include <filesystem>

#include "backup/restore_source.h"
#include "base/format.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/fsck/check.h"
#include "cli/local/discover.h"
#include "cli/local/survey.h"
#include "snapshot/datadir/data_dir.h"
#include "snapshot/leveldb_store.h"
#include "view/alarms.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct FsckOptions {
    std::vector<std::string> dirs;  // data or member directories; empty means all local members
    bool repair = false;
};

Result<std::vector<std::string>> select_data_dirs(const Context& context, const FsckOptions& options) {
    std::vector<std::string> dirs;
    for (const std::string& argument : options.dirs) {
        TRY(path, resolve_data_path(context, argument));
        dirs.push_back(resolve_data_dir(path));
    }
    if (!options.dirs.empty()) return dirs;

    // Without arguments, check all local members.
    TRY(cluster, find_local_cluster(context));
    TRY(members, local_members(cluster, {}));
    warn_of_skipped_members(context, cluster);
    for (const LocalMember& member : members) dirs.push_back(member.data_dir);
    return dirs;
}

/// Locks all directories before any is read, because a running member would change its files during the
/// check.
Result<std::vector<io::asio::DirectoryLock>> lock_data_dirs(const std::vector<std::string>& dirs) {
    std::vector<io::asio::DirectoryLock> locks;
    for (const std::string& dir : dirs) {
        TRY(lock,
            lock_data_dir(dir, "stop the member first, or use raftctl verify --deep to check it while it is running"));
        locks.push_back(std::move(lock));
    }
    return locks;
}

std::string finding_location(const FsckFinding& finding) {
    std::string location = finding.file.empty() ? finding.part : finding.file;
    if (finding.offset) location += " at byte " + std::to_string(*finding.offset);
    return location;
}

std::string format_fsck_report(const FsckReport& report) {
    std::string text = report.dir + "\n";
    auto add_line = [&text](std::string label, const std::string& rest) {
        label.resize(std::max<size_t>(label.size() + 1, 10), ' ');
        text += "  " + label + rest + "\n";
    };

    for (const auto& [part, summary] : report.facts) add_line(part, summary);
    for (const FsckFinding& finding : report.findings)
        add_line(severity_name(finding.severity),
                 finding_location(finding) + ": " + finding.what +
                     (finding.repair_action.empty() ? "" : " [" + finding.repair_action + "]"));

    const uint64_t unrepaired = report.count_corruptions(), repaired = report.repaired();
    add_line("result", (unrepaired == 0 ? std::string("good") : format_count(unrepaired, "problem")) +
                           (repaired == 0 ? "" : ", " + std::to_string(repaired) + " repaired"));
    return text;
}

Json fsck_to_json(const FsckFinding& finding) {
    Json json = Json::object();
    json.add("severity", severity_name(finding.severity)).add("part", finding.part).add("file", finding.file);
    return json.add("offset", finding.offset)
        .add("message", finding.what)
        .add("repaired", null_if_empty(finding.repair_action));
}

Json fsck_to_json(const FsckReport& report, bool with_findings) {
    Json facts = Json::object(), findings = Json::array();
    for (const auto& [part, summary] : report.facts) facts.add(part, summary);
    for (const FsckFinding& finding : report.findings) findings.add(fsck_to_json(finding));

    Json json = Json::object();
    json.add("dir", report.dir)
        .add("name", report.name)
        .add("cluster", report.cluster)
        .add("ok", report.count_corruptions() == 0)
        .add("corruptions", report.count_corruptions())
        .add("repaired", report.repaired())
        .add("facts", facts);
    if (with_findings) json.add("findings", findings);
    return json;
}

/// Returns the lines for -o jsonl: one for each finding, followed by one for its directory.
std::vector<Json> fsck_to_json_lines(const std::vector<FsckReport>& reports) {
    std::vector<Json> lines;
    for (const FsckReport& report : reports) {
        for (const FsckFinding& finding : report.findings)
            lines.push_back(
                Json::object().add("kind", "finding").add("dir", report.dir).add("finding", fsck_to_json(finding)));
        lines.push_back(Json::object().add("kind", "directory").add("directory", fsck_to_json(report, false)));
    }
    return lines;
}

/// Returns the advice for a member whose corruption cannot be repaired from local data.
std::string corruption_hint(const FsckReport& report) {
    const std::string name = report.name.empty() ? "MEMBER" : report.name;
    if (!report.is_only_member.has_value())
        return fmt::format(
            "if the cluster has other members, run raftctl member replace {}; otherwise create a new "
            "cluster from a backup with raftctl snapshot restore FILE DIR",
            name);
    if (*report.is_only_member)
        return fmt::format(
            "{}; if only the end of the log is lost, run raftctl recover --force-new-cluster {} "
            "to keep the remaining records",
            view::format_alarm_hint(view::describe_alarm(AlarmKind::corrupt), name, true), name);
    return fmt::format(
        "only the other members have intact copies: run raftctl start {0} to fetch them; if that fails "
        "with exit code 21, run raftctl member replace {0}",
        name);
}

/// Adds hints on how to fix the problems that remain.
void add_fsck_hints(Report& result, const std::vector<FsckReport>& reports, bool repair) {
    bool is_repairable = false;
    const FsckReport* corrupt = nullptr;
    for (const FsckReport& report : reports)
        for (const FsckFinding& finding : report.findings) {
            if (!finding.repair_action.empty()) continue;
            is_repairable |= finding.severity == Severity::repairable;
            if (finding.severity == Severity::corrupt) corrupt = &report;
        }

    if (corrupt != nullptr) result.hint(corruption_hint(*corrupt), Formats::all);
    if (is_repairable && !repair)
        result.hint("run raftctl fsck --repair to fix the problems that can be repaired from local data", Formats::all);
}

Report report_checked_dirs(const std::vector<FsckReport>& reports, bool repair) {
    Report result;
    Json dirs = Json::array();
    for (const FsckReport& report : reports) {
        dirs.add(fsck_to_json(report, true));
        result.text(format_fsck_report(report));
        if (report.count_corruptions() != 0) result.set_outcome(Errc::damaged);
    }

    add_fsck_hints(result, reports, repair);
    return result.set_json(Json::object().add("directories", dirs)).set_json_lines(fsck_to_json_lines(reports));
}

/// Fails if the log in `dir` has raised the feature level too far, which no manifest may show yet. Other errors are
/// left to the check itself.
Result<void> check_log_is_supported(io::Files& files, const std::string& dir) {
    const Result<backup::RestoreSource> member = backup::open_member_source(files, dir);
    if (!member) return {};
    const Result<void> read = backup::for_each_log_chunk(files, *member, [](ByteView) { return Result<void>(); });
    return read || read.error().code == Errc::too_new ? read : Result<void>();
}

Result<Report> run_fsck(const Context& context, const FsckOptions& options) {
    TRY(dirs, select_data_dirs(context, options));
    io::asio::FileTable table;
    OwnerFiles files(table);

    // Files of another version would look corrupt, and a repair could destroy them.
    for (const std::string& dir : dirs)
        if (const auto data = snapshot::inspect_data_dir(files, dir); !data && data.error().code == Errc::too_new)
            return data.error();
    TRY(locks, lock_data_dirs(dirs));
    for (const std::string& dir : dirs) TRY_VOID(check_log_is_supported(files, dir));

    std::vector<FsckReport> reports;
    for (const std::string& dir : dirs) {
        // The state store opens its own files, bypassing OwnerFiles.
        const ScopedImpersonation as_owner{fs::path(dir)};
        std::error_code ec;
        snapshot::LevelDbFactory store(dir + "/state");
        FsckContext fsck_context{files, fs::is_directory(dir + "/state", ec) ? &store : nullptr, options.repair,
                                 [&](const std::string& path) {
                                     if (is_progress_enabled(context)) print_note(context, "reading " + path);
                                     return !is_interrupted();
                                 }};
        reports.push_back(fsck_directory(fsck_context, dir));
        if (is_interrupted()) return interrupted_error();
    }
    return report_checked_dirs(reports, options.repair);
}

}  // namespace

void add_fsck(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "fsck",
                                               .arguments = "[DIR...] [--repair]",
                                               .group = "diagnostics",
                                               .summary = "check the files of stopped members",
                                               .examples = "raftctl fsck\nraftctl fsck n1/data --repair",
                                               .is_local = true});
    FsckOptions& options = command.set_handler(run_fsck);
    command.add_string("DIR", options.dirs,
                       "member names or data directories, such as n1 or n1/data; default: all members on this machine");
    command.add_flag("--repair", options.repair,
                     "rebuild footers, seals and the state store from local data, and remove files left by "
                     "crashes; all other repairs require data from other members");
}

}  // namespace raftd::cli
