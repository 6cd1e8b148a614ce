// `raftctl snapshot inspect` and `verify`: print the metadata of archives, backups and data directories, and
// verify the contents of archives and backups. Both commands read the files directly.

#include <algorithm>
#include <filesystem>

#include "backup/altered_backup.h"
#include "backup/backup_dir.h"
#include "backup/backup_reader.h"
#include "backup/bucket_reader.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/backup/backup_dir_lock.h"
#include "cli/backup/open_bucket.h"
#include "cli/cluster/snapshots.h"
#include "cli/files/files.h"
#include "cli/files/staging_dir.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "cli/local/local_member.h"
#include "snapshot/archive_reader.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::cli {
namespace {

struct SnapshotFilesOptions {
    std::vector<std::string> files;  // empty selects the data directories of all local members
};

using snapshot::ArchiveInfo;

struct Inspection {
    std::string path;
    Result<ArchiveInfo> info;
    std::optional<snapshot::SnapshotManifest> backup{};  // set instead of `info` for a backup
};

/// Reads the index of the archive at `path`. If `verify_contents` is true, reads and verifies the entire
/// archive.
Inspection inspect_archive(io::Files& files, const std::string& path, bool verify_contents) {
    if (verify_contents)
        return {path,
                snapshot::verify_archive(files, parent_dir(path), std::filesystem::path(path).filename().string())};

    auto reader = snapshot::ArchiveReader::open(files, path);
    if (!reader) return {path, reader.error()};
    return {path, reader->info()};
}

Result<void> verify_backup_archive(const backup::BackupReader& backup, size_t number) {
    if (is_interrupted()) return error(Errc::failed, "interrupted");
    TRY(reader, backup.open_archive(backup.snapshot().file(number)));
    return reader.verify();
}

/// Returns one result for the backup itself, followed by one for each kept file and archive in the backup. With
/// `verify_contents`, the backup is good only if all of its files are.
std::vector<Inspection> inspect_backup(Result<backup::BackupReader> backup, const std::string& path,
                                       bool verify_contents) {
    if (!backup) return {{path, backup.error()}};

    std::vector<Inspection> inspections{{path, ArchiveInfo{}, backup->snapshot()}};
    for (size_t i = 0; i < backup->snapshot().file_count(); ++i) {
        const ArchiveInfo& listed = backup->snapshot().file(i);
        auto archive = backup->open_archive(listed);
        inspections.push_back({path + "/" + listed.name(), archive ? Result<ArchiveInfo>(listed) : archive.error()});
    }
    if (!verify_contents) return inspections;

    size_t current_archive = 0;
    const Result<void> result = backup->verify([&](size_t archive) {
        current_archive = archive;
        return !is_interrupted();
    });
    if (result) return inspections;

    inspections.front().info = result.error();
    // The verification stops at the first failure, so check that archive and the remaining ones separately.
    for (size_t i = current_archive; i < backup->snapshot().file_count(); ++i) {
        const Result<void> verified = verify_backup_archive(*backup, i);
        if (!verified) inspections[i + 1].info = verified.error();
    }

    // A restore needs only the entries, and can ignore a corrupt index. If nothing else is damaged, say so.
    if (!backup->verify_entries([](size_t) { return !is_interrupted(); })) return inspections;
    for (Inspection& inspection : inspections) {
        if (inspection.info) continue;
        Error failure = inspection.info.error();
        failure.message += "; all entries are intact, so the backup can still be restored";
        inspection.info = std::move(failure);
    }
    return inspections;
}

/// Inspects the files of the snapshot that CURRENT refers to, and checks each file against the manifest.
std::vector<Inspection> inspect_data_dir(io::Files& files, const std::string& data_dir) {
    const std::string snapshot_dir = data_dir + "/snapshot";
    auto current = snapshot::read_current(files, snapshot_dir);
    if (!current) return {{layout::current_file(snapshot_dir), current.error()}};

    std::vector<Inspection> inspections;
    if (!current->snapshot) return inspections;
    for (size_t i = 0; i < current->snapshot->file_count(); ++i) {
        const ArchiveInfo& archive = current->snapshot->file(i);
        inspections.push_back(inspect_archive(files, snapshot_dir + "/" + archive.name(), false));
        Inspection& inspection = inspections.back();
        // An archive that is intact by itself may still be another one than the manifest lists.
        if (inspection.info && *inspection.info != archive)
            inspection.info =
                error(Errc::damaged, inspection.path + " at byte 0: the archive does not match the manifest");
        if (inspection.info) inspection.info->kind = archive.kind;
    }
    return inspections;
}

/// Fails if `file`, which is no tar file, is not an archive either. A corrupt archive is recognized by its name.
Result<void> check_could_be_archive(io::Files& files, const std::string& file) {
    const auto opened = snapshot::ArchiveReader::open(files, file);
    if (opened || opened.error().code != Errc::damaged) return {};
    if (file.ends_with(".zst") && !file.ends_with(".tar.zst")) return {};

    if (const std::optional<Error> altered = backup::explain_altered_start(files, file)) return *altered;
    return error(Errc::bad_input, file + " is not an archive or a backup", "raftctl snapshot verify --help");
}

/// Inspects each file or directory that `options` names, or the data directories of all local members if it names none.
Result<std::vector<Inspection>> inspect_all(const Context& context, const SnapshotFilesOptions& options,
                                            bool verify_contents) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    std::vector<Inspection> inspections;
    auto add = [&inspections](std::vector<Inspection>&& more) {
        std::move(more.begin(), more.end(), std::back_inserter(inspections));
    };

    std::error_code ec;  // a path that cannot be examined is reported as an unreadable archive
    for (const std::string& argument : options.files) {
        if (argument == "-" || std::filesystem::is_fifo(argument, ec))
            return error(Errc::bad_input, "this command cannot read standard input or a pipe",
                         "to verify a stream, use raftctl snapshot restore - DIR --dry-run");

        TRY(named, resolve_data_path(context, argument));
        TRY(file, std::filesystem::is_directory(named, ec) ? Result<std::string>(named) : follow_argument(named));

        // The argument is a backup directory, a data directory, a backup file or a single archive.
        if (backup::is_backup_dir(files, file)) {
            const std::string dir = resolve_data_dir(file);  // removes trailing slashes
            // The lock keeps a save from changing the directory during the inspection.
            TRY(lock, BackupDirLock::acquire(dir, BackupDirLock::Mode::read));
            add(inspect_backup(backup::open_backup_dir(files, dir), dir, verify_contents));
        } else if (std::filesystem::is_directory(file, ec)) {
            TRY_VOID(backup::check_not_unpacked(files, file));
            if (verify_contents)
                return error(Errc::bad_input, file + " is not a backup directory",
                             "check a stopped member with raftctl fsck " + shell_quote(argument) +
                                 ", and running members with raftctl verify --deep");
            add(inspect_data_dir(files, resolve_data_dir(file)));
        } else if (backup::looks_like_backup(files, file)) {
            add(inspect_backup(backup::BackupReader::open(files, file), named, verify_contents));
        } else {
            TRY_VOID(check_could_be_archive(files, file));
            inspections.push_back(inspect_archive(files, file, verify_contents));
            inspections.back().path = named;
        }
    }
    if (!options.files.empty()) return inspections;

    // Without arguments, inspect the data directories of all local members.
    TRY(cluster, find_local_cluster(context));
    TRY(members, local_members(cluster, {}));
    for (const LocalMember& member : members) add(inspect_data_dir(files, member.data_dir));
    return inspections;
}

Json inspection_to_json(const Inspection& inspection) {
    Json json = Json::object();
    json.add("file", inspection.path).add("ok", inspection.info.has_value());
    if (!inspection.info) return json.add("error", inspection.info.error().message);

    if (inspection.backup)
        return json.add("cluster", inspection.backup->cluster_name)
            .add("cluster_id", to_hex(inspection.backup->cluster_id))
            .add("index", raw(inspection.backup->at.index))
            .add("lsn", raw(inspection.backup->at.lsn_next) - 1)
            .add("feature_level", uint64_t{inspection.backup->feature_level})
            .add("archives", uint64_t{inspection.backup->archives.size()})
            .add("kept_files", uint64_t{inspection.backup->kept.size()})
            .add("finished_round", inspection.backup->cleaning.finished);

    const ArchiveInfo& info = *inspection.info;
    const bool is_kept = info.kind == snapshot::ArchiveKind::kept;
    return json.add("first", raw(info.first()))
        .add("last", raw(info.last()))
        .add("lsn_first", raw(info.before.lsn_next))
        .add("kept", is_kept)
        .add("records", is_kept ? std::nullopt : std::optional(info.record_count()))
        .add("bytes", info.content_bytes)
        .add("file_bytes", info.file_bytes)
        .add("hash", snapshot::to_hex(info.hash));
}

std::string format_inspection(const Inspection& inspection) {
    if (inspection.backup)
        return fmt::format("{}\n  cluster  {} ({})\n  up to    entry {}, LSN {}\n  archives {}{}\n", inspection.path,
                           inspection.backup->cluster_name, to_hex(inspection.backup->cluster_id),
                           inspection.backup->at.index, raw(inspection.backup->at.lsn_next) - 1,
                           inspection.backup->archives.size(), format_kept_count(inspection.backup->kept.size()));

    const ArchiveInfo& info = *inspection.info;
    const bool is_kept = info.kind == snapshot::ArchiveKind::kept;
    std::string text =
        fmt::format("{}\n  entries  {}{}-{}\n  records  {}", inspection.path, is_kept ? "some of " : "", info.first(),
                    info.last(), is_kept ? "only those that cleaning has kept" : std::to_string(info.record_count()));
    if (info.record_count() != 0) text += fmt::format(" (LSN {}-{})", info.before.lsn_next, raw(info.end.lsn_next) - 1);
    return text + fmt::format("\n  bytes    {}, {} on disk\n  sha256   {}\n", format_bytes(info.content_bytes),
                              format_bytes(info.file_bytes), snapshot::to_hex(info.hash));
}

Report report_inspections(const std::vector<Inspection>& inspections, bool verify_contents) {
    const auto first_bad = std::ranges::find_if(inspections, [](const Inspection& each) { return !each.info; });
    const bool is_ok = first_bad == inspections.end();
    Report report(Json::object().add("ok", is_ok).add("files", Json::array_of(inspections, inspection_to_json)));
    for (const Inspection& inspection : inspections)
        if (inspection.info)
            report.text(verify_contents ? inspection.path + "  good\n" : format_inspection(inspection));
    if (!is_ok) return report.fail(backup::with_upgrade_hint(first_bad->info.error()));

    const auto archives = std::ranges::count_if(inspections, [](const Inspection& each) { return !each.backup; });
    if (inspections.empty()) report.note("no snapshot has been taken yet");
    if (verify_contents) report.note(format_count(static_cast<uint64_t>(archives), "archive") + " verified");
    return report;
}

Json period_to_json(const backup::RestorablePeriod& period) {
    return Json::object()
        .add("first_lsn", period.first_lsn)
        .add("last_lsn", period.last_lsn)
        .add("first_time_ms", period.first_time_ms)
        .add("last_time_ms", period.last_time_ms);
}

Result<void> verify_bucket(const Context& context, backup::BucketReader& reader) {
    TRY(warnings, reader.verify());
    for (const std::string& warning : warnings) print_warning(context, warning);
    return {};
}

/// Reports what the backup in the bucket at `location` contains, and the periods that it can restore.
Result<Report> inspect_bucket(const Context& context, const std::string& location, bool verify_contents) {
    TRY(bucket, open_bucket(location, context.timeout));
    TRY(reader, backup::BucketReader::open(*bucket));
    reader->on_progress = [&](uint64_t bytes) { print_progress(context, "downloaded " + format_bytes(bytes)); };

    // Damage is a result, which is reported together with the restorable periods. Any other error ends the command.
    Result<void> checked = verify_contents ? verify_bucket(context, *reader) : Result<void>();
    if (!checked && checked.error().code != Errc::damaged) return checked.error();
    TRY(periods, reader->periods());
    if (const auto warning = reader->find_gap_warning()) print_warning(context, *warning);
    // A backup without a restorable period is not good either. Selecting its newest point yields the reason.
    if (checked && periods.empty()) checked = reader->select(std::nullopt).error();

    Json file = Json::object();
    file.add("file", bucket->location())
        .add("ok", checked.has_value())
        .add("periods", Json::array_of(periods, period_to_json));
    if (!checked) {
        file.add("error", checked.error().message);
        return Report(Json::object().add("ok", false).add("files", Json::array().add(file))).fail(checked.error());
    }

    TRY(newest, reader->newest_snapshot());
    const snapshot::SnapshotManifest& manifest = *newest.current.snapshot;
    const uint64_t snapshots = reader->catalog().manifests().size();
    uint64_t objects = 0, bytes = 0;
    for (const auto* kind : {&reader->catalog().manifests(), &reader->catalog().parts(), &reader->log()}) {
        objects += kind->size();
        for (const backup::BackupObject& object : *kind) bytes += object.info.bytes;
    }

    file.add("cluster", manifest.cluster_name).add("cluster_id", to_hex(manifest.cluster_id));
    file.add("lsn", periods.back().last_lsn).add("snapshots", snapshots).add("objects", objects).add("bytes", bytes);

    Report report(Json::object().add("ok", true).add("files", Json::array().add(file)));
    report.line("{}{}", bucket->location(), verify_contents ? "  good" : "");
    report.line("  cluster     {} ({})", escape_unprintable(manifest.cluster_name), to_hex(manifest.cluster_id));
    report.line("  content     {}, {}, {}", format_count(snapshots, "snapshot"), format_count(objects, "object"),
                format_bytes(bytes));
    for (const backup::RestorablePeriod& period : periods)
        report.line("  restorable  {}", backup::format_period(period));
    return report;
}

Result<Report> run_inspection(const Context& context, const SnapshotFilesOptions& options, bool verify_contents) {
    if (std::ranges::any_of(options.files, backup::is_bucket_location)) {
        if (options.files.size() > 1) return error(Errc::bad_input, "an S3 location must be the only argument");
        const Result<Report> report = inspect_bucket(context, options.files.front(), verify_contents);
        if (!report) return backup::with_upgrade_hint(report.error());
        return report;
    }

    TRY(inspections, inspect_all(context, options, verify_contents));
    return report_inspections(inspections, verify_contents);
}

Result<Report> snapshot_inspect(const Context& context, const SnapshotFilesOptions& options) {
    return run_inspection(context, options, false);
}

Result<Report> snapshot_verify(const Context& context, const SnapshotFilesOptions& options) {
    return run_inspection(context, options, true);
}

}  // namespace

void add_snapshot_files(Command& snapshot) {
    Command& inspect =
        snapshot.add_subcommand({.name = "inspect",
                                 .summary = "show the metadata of archives and backups",
                                 .examples = "raftctl snapshot inspect\nraftctl snapshot inspect s3://backups/demo",
                                 .is_local = true});
    inspect.add_string("FILE", inspect.set_handler(snapshot_inspect).files,
                       "archives, backup files, directories or s3:// locations, data directories or member names; "
                       "default: all members on this machine");

    Command& verify = snapshot.add_subcommand(
        {.name = "verify",
         .summary = "verify every entry, chain and hash of backups and archives",
         .examples = "raftctl snapshot verify backup.tar\nraftctl snapshot verify n1/data/snapshot/*.zst",
         .is_local = true});
    verify
        .add_string("FILE", verify.set_handler(snapshot_verify).files,
                    "backup files, backup directories, archives or an s3:// location; for a data directory, use fsck")
        .required();
}

}  // namespace raftd::cli
