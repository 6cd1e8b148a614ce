#include "cli/fsck/check.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/framework/command.h"
#include "cli/fsck/run.h"
#include "snapshot/datadir/boots.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kSmallFileBytesMax = 16u << 20;

/// Reads and parses a required file. On failure, adds a finding and returns std::nullopt.
template <class T>
std::optional<T> parse_small_file(FsckRun& run, const char* part, const std::string& name,
                                  Result<T> (*parse)(std::string_view)) {
    std::string content;
    // A member needs only one readable copy of `boots`.
    const int err = name == layout::kBootsFile
                        ? snapshot::read_boots(run.context.files, run.path(name), content)
                        : io::read_file(run.context.files, run.path(name), kSmallFileBytesMax, content).error;
    if (err != 0) {
        run.add_finding(Severity::corrupt, part, name, err == ENOENT ? "is missing" : std::strerror(err));
        return std::nullopt;
    }

    Result<T> parsed = parse(content);
    if (parsed) return std::move(*parsed);
    run.add_finding(Severity::corrupt, part, name, parsed.error().message, 0);
    return std::nullopt;
}

Result<snapshot::BootsFile> parse_boots_text(std::string_view text) { return snapshot::parse_boots(as_bytes(text)); }

void fsck_unknown_files(FsckRun& run) {
    int err = 0;
    const size_t first = run.report.findings.size();
    for (const std::string& name : run.context.files.list(run.report.dir, err)) {
        const auto is_in = [&](const auto& names) { return std::ranges::find(names, name) != std::end(names); };
        if (is_in(layout::kDataTempFiles))
            run.add_removable("files", name, "temporary file left by an interrupted write");
        else if (!is_in(layout::kDataFiles) && !is_in(layout::kDataSubdirs))
            run.add_finding(Severity::leftover, "files", name, "does not belong in a data directory; ignored");
    }

    run.remove_leftovers(first, run.report.dir);
}

}  // namespace

const char* severity_name(Severity severity) {
    switch (severity) {
        case Severity::leftover: return "leftover";
        case Severity::harmless: return "harmless";
        case Severity::repairable: return "repairable";
        case Severity::corrupt: return "corrupt";
    }
    return "corrupt";
}

uint64_t FsckReport::count_corruptions() const {
    return static_cast<uint64_t>(std::ranges::count_if(findings, [](const FsckFinding& finding) {
        return finding.severity != Severity::leftover && finding.repair_action.empty();
    }));
}

uint64_t FsckReport::repaired() const {
    return static_cast<uint64_t>(
        std::ranges::count_if(findings, [](const FsckFinding& finding) { return !finding.repair_action.empty(); }));
}

FsckFinding& FsckRun::add_finding(Severity severity, const char* part, std::string file, std::string message,
                                  std::optional<uint64_t> offset) {
    return report.findings.emplace_back(FsckFinding{severity, part, std::move(file), offset, std::move(message), {}});
}

FsckFinding& FsckRun::add_finding(Severity severity, const char* part, const Error& error) {
    if (!error.file) return add_finding(severity, part, std::string(), error.message);
    std::string file = error.file->path;
    if (file.starts_with(report.dir + "/")) file.erase(0, report.dir.size() + 1);
    return add_finding(severity, part, std::move(file), error.file->description, error.file->offset);
}

void FsckRun::add_removable(const char* part, std::string file, std::string message) {
    add_finding(Severity::leftover, part, std::move(file), std::move(message)).is_removable = true;
}

void FsckRun::remove_leftovers(size_t first_finding, const std::string& dir) {
    if (!can_repair()) return;

    // A killed daemon may have left an unsynced rename. Sync it first: if a power loss undid the rename, the
    // leftover files would be needed again.
    if (first_finding < report.findings.size() && context.files.sync_dir(dir).error != 0) return;

    bool removed = false;
    for (size_t i = first_finding; i < report.findings.size(); ++i) {
        FsckFinding& finding = report.findings[i];
        if (!finding.is_removable) continue;
        const int err = context.files.remove(path(finding.file)).error;
        if (err != 0) {
            finding.what += std::string("; cannot be removed: ") + std::strerror(err);
            continue;
        }
        finding.repair_action = "removed";
        removed = true;
    }

    if (removed) context.files.sync_dir(dir);
}

void fsck_identity(FsckRun& run) {
    FsckReport& report = run.report;
    run.identity =
        parse_small_file<snapshot::Identity>(run, "identity", layout::kIdentityFile, snapshot::parse_identity);
    if (run.identity) {
        report.name = run.identity->name;
        report.cluster = run.identity->cluster_name;
        report.facts.emplace_back("identity", fmt::format("{} of {}, id {}, cluster {}", report.name, report.cluster,
                                                          run.identity->id, to_hex(run.identity->cluster_id)));
    }

    if (auto boots = parse_small_file<snapshot::BootsFile>(run, "boots", layout::kBootsFile, parse_boots_text)) {
        report.facts.emplace_back("boots", format_count(boots->boots.own.number, "start"));
        run.durable_end = boots->boots.durable_end;
        if (boots->version != 0 && boots->is_copy_corrupt)
            run.add_finding(Severity::repairable, "boots", layout::kBootsFile, "one of its two copies is corrupt");
    }
}

FsckReport fsck_directory(const FsckContext& context, const std::string& dir) {
    FsckReport report;
    report.dir = dir;
    FsckRun run{.context = context, .report = report};

    fsck_identity(run);

    auto current = snapshot::read_and_correct_current(context.files, dir + "/snapshot");
    if (current)
        run.current = std::move(*current);
    else
        run.add_finding(Severity::corrupt, "snapshot", current.error());
    if (current && !run.current->corrected_line.empty())
        run.add_finding(Severity::repairable, "snapshot", layout::kSnapshotCurrentFile,
                        "one byte is corrupt but can be recovered from the manifest");

    // The checks across files make sense only if each file is readable. Every repair requires that they pass (see
    // can_repair()).
    const bool is_corrupt = std::ranges::count(report.findings, Severity::corrupt, &FsckFinding::severity) != 0;
    if (!is_corrupt) {
        auto inspected = snapshot::inspect_data_dir(context.files, dir);
        run.is_metadata_valid = inspected.has_value();
        if (!inspected) run.add_finding(Severity::corrupt, "identity", inspected.error());

        // A finding whose repair fails is reported as not repaired.
        for (FsckFinding& finding : report.findings) {
            if (!run.can_repair()) break;
            if (finding.part == "boots" && snapshot::write_boots(context.files, dir, inspected->boots))
                finding.repair_action = "rewritten from the intact copy";
            if (finding.file == layout::kSnapshotCurrentFile &&
                snapshot::repair_current(context.files, dir + "/snapshot", *run.current))
                finding.repair_action = "rewritten from the manifest";
        }
    }

    fsck_log(run);
    fsck_snapshot(run);
    fsck_state(run);
    fsck_keys(run);
    fsck_unknown_files(run);
    return report;
}

}  // namespace raftd::cli
