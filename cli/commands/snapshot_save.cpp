// `raftctl snapshot save`: downloads a snapshot of all committed entries from one member into a backup file, or
// updates a backup directory or a bucket with the files that it lacks. With --follow, also uploads the log.
#include <unistd.h>

#include <bit>
#include <cerrno>
#include <filesystem>

#include "backup/backup_dir.h"
#include "backup/backup_file.h"
#include "backup/backup_reader.h"
#include "backup/bucket_saver.h"
#include "backup/s3_protocol.h"
#include "base/format.h"
#include "base/uuid.h"
#include "cli/backup/backup_dir_lock.h"
#include "cli/backup/backup_session.h"
#include "cli/backup/cluster_origin.h"
#include "cli/backup/open_bucket.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/snapshots.h"
#include "cli/files/directory_builder.h"
#include "cli/files/files.h"
#include "cli/files/staging_dir.h"
#include "cli/framework/data_output.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "client/asio_runner.h"
#include "client/session/member_call.h"
#include "conf/units.h"
#include "proto/errors.h"
#include "snapshot/archive.h"

namespace raftd::cli {
namespace {

struct SaveOptions {
    std::string file;  // `-` selects standard output
    std::string dir;   // the backup directory or an S3 location; set instead of `file`
    std::string node;  // member to download from; empty selects any available member
    bool force = false;
    std::optional<Duration> keep{};  // only for `dir`; everything is kept if not set
    // Only for a bucket:
    backup::S3Storage storage{};
    bool follow = false;
    std::string hold{};           // the name of a cursor
    uint64_t hold_bytes_max = 0;  // 0 for no limit
};

uint64_t count_backup_archives(const pb::BackupStarted& info) {
    return std::max(info.files(), 3u) - 3;  // excludes the manifest, genesis and state
}

Json backup_to_json(const std::string& path, const pb::BackupStarted& info, uint64_t bytes) {
    Json json = Json::object();
    json.add("file", path).add("member", info.member());
    json.add("index", info.index()).add("first_lsn", info.first_lsn()).add("lsn", info.lsn());
    json.add("gapless_lsn", info.gapless_lsn());
    return json.add("archives", count_backup_archives(info)).add("bytes", bytes);
}

std::string format_backup(const std::string& path, const pb::BackupStarted& info, uint64_t bytes) {
    std::string archives = format_count(count_backup_archives(info), "archive");
    if (info.kept_files() != 0) archives += " including " + format_count(info.kept_files(), "kept file");
    const std::string range =
        view::format_log_range(info.first_lsn(), info.gapless_lsn(), info.lsn() + 1, info.has_earlier_records());
    return fmt::format("{}: {}, index {}, {}, {}, from {}", path, range, info.index(), archives, format_bytes(bytes),
                       info.member());
}

std::string format_check(uint64_t checked_bytes, uint64_t total_bytes) {
    const std::string total = format_bytes(total_bytes);
    if (checked_bytes == total_bytes) return fmt::format("checked all {} of the backup", total);
    return fmt::format("checked {} of the backup's {}; the next save continues the check", format_bytes(checked_bytes),
                       total);
}

/// Returns the error for the generations `names` of the directory `path`, which --keep should have deleted.
Error overdue_error(const std::string& path, const std::vector<std::string>& names) {
    std::vector<std::string> paths;
    for (const std::string& name : names) paths.push_back((std::filesystem::path(path) / name).string());
    return error(
        Errc::conflict,
        fmt::format("the backup was saved, but --keep did not delete {}, which may contain erased records: the cluster "
                    "may have been created again since",
                    fmt::join(paths, ", ")),
        fmt::format("if the cluster was only restarted, delete each such directory; otherwise move it out of {}",
                    path));
}

Report report_backup_dir(const std::string& path, const pb::BackupStarted& info, const backup::BackupDirWriter& writer,
                         bool has_limit) {
    Json json = backup_to_json(path, info, info.bytes());
    json.add("fetched_archives", writer.fetched_archives()).add("written_bytes", writer.written_bytes());
    json.add("corrupt_archives", uint64_t{writer.corruptions().size()});
    json.add("checked_bytes", writer.checked_bytes()).add("total_bytes", writer.archive_bytes());
    const std::string& generation = writer.new_generation();
    const std::string previous = generation.empty() ? "" : (std::filesystem::path(path) / generation).string();
    json.add("previous", null_if_empty(previous)).add("deleted_backups", writer.deleted_generations());

    std::string text =
        fmt::format("{}\nfetched {}, wrote {}", format_backup(path, info, info.bytes()),
                    format_count(writer.fetched_archives(), "archive"), format_bytes(writer.written_bytes()));
    if (writer.deleted_generations() != 0)
        text += ", deleted " + format_count(writer.deleted_generations(), "earlier backup");
    if (writer.checked_bytes() != writer.archive_bytes())
        text += "\n" + format_check(writer.checked_bytes(), writer.archive_bytes());
    if (!previous.empty()) text += "\nkept the previous backup as " + previous;
    if (previous.ends_with(backup::kUnverifiedSuffix))
        text += "; --keep never deletes it, because the cluster may have been created again since";
    else if (!previous.empty() && !has_limit)
        text += "; only --keep deletes earlier backups";

    Report report(json);
    report.summary(text + "\n");
    if (!writer.overdue_generations().empty())
        report.fail(overdue_error(path, writer.overdue_generations()), Formats::all);
    return report;
}

std::string format_digest(backup::BackupFile& file) {
    return snapshot::to_hex(std::bit_cast<snapshot::ContentHash>(file.sha256()));
}

/// Durably creates the directory `argument` unless it exists, and returns its path without symbolic links.
Result<std::string> create_backup_dir(io::Files& files, const std::string& argument) {
    namespace fs = std::filesystem;
    std::error_code ec;
    const fs::path given = (fs::absolute(argument, ec) / "").parent_path(), dir = fs::weakly_canonical(given, ec);
    if (ec) return file_error("resolve", argument, ec.value());
    // Root must not follow a link from one user's directory into another's.
    if (!can_redirect_to(given.parent_path(), dir))
        return error(Errc::denied,
                     fmt::format("{} resolves to {}, which belongs to a different user", argument, dir.string()),
                     "if you trust the link, specify its target directly");

    if (fs::is_directory(dir, ec)) return dir.string();
    if (fs::exists(dir, ec)) return error(Errc::conflict, argument + " is not a directory", "choose a different name");

    // Another save may create the directory at the same time. Syncing the parent makes it durable in either case.
    TRY_VOID(check_writable_dir(dir.parent_path()));
    int err = files.create_dir(dir.string()).error;
    if (err == 0 || err == EEXIST) err = files.sync_dir(dir.parent_path().string()).error;
    if (err != 0) return file_error("create", argument, err);
    return dir.string();
}

/// Creates or updates the backup directory `options.dir` from a member's snapshot.
Result<Report> save_into_dir(const Context& context, const LocatedCluster& cluster, const SaveOptions& options) {
    TRY_VOID(check_backup_member_reachable(context, cluster, options.node));

    io::asio::FileTable table;
    OwnerFiles files(table);
    TRY(dir, create_backup_dir(files, options.dir));
    TRY_VOID(check_writable_dir(dir));

    // Check before locking, so that LOCK is never created in a directory that is refused.
    TRY_VOID(backup::BackupDirWriter(files, dir, {}).check_ownership(known_cluster_id(cluster)));
    TRY(lock, BackupDirLock::acquire(dir, BackupDirLock::Mode::write));

    backup::Uptime source_uptime;
    const auto was_running_at = [&](LogTime time) {
        if (source_uptime.includes(time)) return true;
        // The other members may be out of reach, for example for a client on the admin socket.
        ClusterOrigin origin(context, cluster, {.node = options.node, .hold = {}}, dir);
        const Result<bool> was_running = origin.was_running_at(time);
        return was_running && *was_running;
    };

    const auto check_space = [&](uint64_t bytes) { return check_writable_dir(dir, bytes); };
    backup::BackupDirWriter writer(files, dir, {check_space, was_running_at});
    TRY_VOID(writer.open(known_cluster_id(cluster), [] { return !is_interrupted(); }));
    for (const std::string& corruption : writer.corruptions())
        print_important_warning(corruption + "; the archive will be fetched again if it is still needed");

    // The member must have finished at least the round of cleaning that the directory already has.
    TRY(session, begin_current_backup(context, cluster, options.node, writer.finished_round()));
    TRY_VOID(record_tls_usage(session.connection, writer));
    TRY(status, query_member(session.connection, make_status_request()));
    TRY(log, query_member(session.connection, backup::make_entries_request(Index{UINT64_MAX})));
    source_uptime = {milliseconds(static_cast<int64_t>(status.status().uptime_ms())),
                     WallTime{log.log_entries().time_ms()}};
    writer.set_history({options.keep, client::make_asio_runner({})->clock().wall(), log.log_entries()});

    client::BackupFetcher fetcher(session.info, writer);
    TRY_VOID(download_backup(context, session.connection, fetcher));
    TRY_VOID(writer.finish());
    report_backup_stored(session);
    return report_backup_dir(options.dir, fetcher.info(), writer, options.keep.has_value());
}

/// Runs until the cluster rejects a setting, or until a signal, after which it uploads the remaining entries. Whatever
/// the bucket responds may change, so no error of the bucket ends the backup.
Result<void> follow_log_into(backup::BucketSaver& saver, ClusterOrigin& origin) {
    while (!is_interrupted()) {
        notify_watchdog();
        const Duration wait = saver.follow();
        TRY_VOID(origin.check_settings());
        if (wait == Duration{}) continue;

        // After a pause, the members and the leader may have changed, so the next read connects again.
        origin.disconnect();
        sleep_interruptibly(wait);
    }

    // Clear the signal, which would also cancel the last upload. A second signal interrupts that upload.
    clear_interrupt();
    origin.disconnect();
    // A cluster that has stopped first is no reason to fail.
    if (const Result<void> flushed = saver.flush(); !flushed)
        origin.warn("the newest entries may be missing from the backup: " + flushed.error().message);
    return {};
}

void warn_of_older_damage(const std::vector<std::string>& damage, const std::string& location) {
    if (damage.empty()) return;
    const std::string others = damage.size() > 1 ? ", and " + format_count(damage.size() - 1, "other problem") : "";
    print_important_warning(fmt::format(
        "older points may be lost: {}{}. The point that was just saved is not affected. Run raftctl snapshot verify {}",
        damage.front(), others, shell_quote(location)));
}

Result<Report> save_into_bucket(const Context& context, const LocatedCluster& cluster, const SaveOptions& options) {
    TRY(bucket, open_bucket(options.dir, context.timeout, options.storage));
    const std::unique_ptr<client::Runner> runner = client::make_asio_runner({});
    ClusterOrigin origin(context, cluster,
                         {options.node, options.hold, options.hold_bytes_max, bucket->full_location()},
                         bucket->location());
    backup::BucketSaver saver(*bucket, origin, runner->clock(), {.keep = options.keep});

    if (options.follow) {
        TRY_VOID(follow_log_into(saver, origin));
        return Report();  // the origin has printed each result as it occurred
    }

    TRY(saved, saver.save());
    origin.report_stored(saved.evidence);

    Json json = backup_to_json(bucket->location(), saved.info, saved.info.bytes());
    json.add("fetched_archives", saver.totals().fetched_archives).add("written_bytes", saver.totals().written_bytes);
    json.add("deleted_objects", saver.totals().deleted_objects);
    json.add("checked_bytes", saved.content.checked_bytes()).add("total_bytes", saved.content.total_bytes());
    json.add("damage", Json::string_array(saved.content.damage()));
    warn_of_older_damage(saved.content.damage(), bucket->location());

    Report report(json);
    report.summary(fmt::format(
        "{}\nfetched {}, wrote {}, deleted {}\n{}\n", format_backup(bucket->location(), saved.info, saved.info.bytes()),
        format_count(saver.totals().fetched_archives, "archive"), format_bytes(saver.totals().written_bytes),
        format_count(saver.totals().deleted_objects, "object"),
        format_check(saved.content.checked_bytes(), saved.content.total_bytes())));
    if (saved.obstacle.message.empty()) return report;
    return report.fail(
        error(Errc::conflict, "the backup was saved, but " + saved.obstacle.message, saved.obstacle.hint),
        Formats::all);
}

/// Downloads the snapshot of `session` into the open `file`, completes the file and tells the member.
Result<void> download_into_file(const Context& context, BackupSession& session, backup::BackupFile& file) {
    TRY_VOID(record_tls_usage(session.connection, file));
    client::BackupFetcher fetcher(session.info, file);
    TRY_VOID(download_backup(context, session.connection, fetcher));
    TRY_VOID(file.finish());
    report_backup_stored(session);
    return {};
}

Result<Report> save_to_stdout(const Context& context, const LocatedCluster& cluster, const SaveOptions& options) {
    if (::isatty(STDOUT_FILENO) != 0)
        return error(Errc::bad_input, "cannot write a backup to a terminal", "raftctl snapshot save FILE");

    TRY_VOID(check_backup_member_reachable(context, cluster, options.node));
    TRY(session, begin_current_backup(context, cluster, options.node));

    const auto write_to_stdout = [](ByteView bytes) -> Result<void> {
        if (write_stdout(as_text(bytes))) return {};
        return error(Errc::closed, output_error_message());
    };
    backup::BackupFile file(write_to_stdout, session.info.time_ms() / 1000);
    TRY_VOID(download_into_file(context, session, file));

    // Standard output carries the backup, so there is no JSON document and no text.
    print_note(context, format_backup(options.file, session.info, file.bytes()));
    print_note(context, "sha256 " + format_digest(file));
    return Report();
}

/// Returns the file to write for the argument FILE, after checking that a backup may be stored there.
Result<std::string> resolve_backup_file(io::Files& files, const SaveOptions& options) {
    if (options.file.ends_with('/') || backup::is_backup_dir(files, options.file))
        return error(Errc::bad_input, options.file + " names a directory",
                     "raftctl snapshot save --into " + shell_quote(options.file));

    const Result<std::filesystem::path> path = resolve_output_file(options.file);
    if (!path && path.error().code == Errc::bad_input)
        return wrap_error(path.error(), Errc::bad_input, path.error().message,
                          "use raftctl snapshot save - to write to standard output");
    if (!path) return path.error();

    // An existing file is replaced only with --force, and only if it is empty or a backup, so that a mistyped name
    // cannot destroy other data.
    std::error_code ec;
    if (!std::filesystem::exists(*path, ec)) return path->string();
    if (!options.force)
        return error(Errc::conflict, options.file + " already exists", "use --force to replace an existing backup");
    if (!std::filesystem::is_empty(*path, ec) && !backup::starts_with_backup_file(files, path->string()))
        return error(Errc::conflict, options.file + " is not a backup, so --force will not replace it",
                     "choose a different file name");
    TRY_VOID(check_not_mounted(*path, options.file));
    return path->string();
}

Result<Report> save_to_file(const Context& context, const LocatedCluster& cluster, const SaveOptions& options) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    // Check the file first, because starting a backup makes all members take a snapshot.
    TRY(path, resolve_backup_file(files, options));
    TRY_VOID(check_backup_member_reachable(context, cluster, options.node));
    TRY(session, begin_current_backup(context, cluster, options.node));

    backup::BackupFile file(files, path, to_hex(random_number()), session.info.time_ms() / 1000);
    Result<void> saved = file.open(options.force);
    if (saved) saved = check_writable_dir(parent_dir(path), session.info.bytes());
    if (saved) saved = download_into_file(context, session, file);
    if (!saved) {
        file.discard();
        return saved.error();
    }

    const std::string digest = format_digest(file);
    Report report(backup_to_json(options.file, session.info, file.bytes()).add("sha256", digest));
    return report.summary(
        fmt::format("{}\nsha256 {}\n", format_backup(options.file, session.info, file.bytes()), digest));
}

/// Checks the combinations of flags that depend on the kind of destination.
Result<void> check_save_options(const SaveOptions& options) {
    if (backup::is_bucket_location(options.file))
        return error(Errc::bad_input, "an S3 location needs --into", "raftctl snapshot save --into s3://BUCKET/PREFIX");

    const bool is_bucket = backup::is_bucket_location(options.dir);
    if (!is_bucket && options.dir.find("://") != std::string::npos)
        return error(Errc::bad_input, "--into needs a directory or a location of the form s3://BUCKET/PREFIX",
                     "set AWS_ENDPOINT_URL to the address of an S3 server other than Amazon's");
    if (!is_bucket && options.follow)
        return error(Errc::bad_input, "--follow needs an S3 location",
                     "raftctl snapshot save --into s3://BUCKET/PREFIX --follow --keep 7d");
    if (options.keep && options.dir.empty())
        return error(Errc::bad_input, "--keep needs --into", "raftctl snapshot save --into DIR --keep 7d");
    if (is_bucket && options.keep && *options.keep < seconds(1))
        return error(Errc::bad_input, "the value of --keep is too short: the minimum for an S3 location is 1 s",
                     "omit --keep to keep everything");
    if (!is_bucket && options.storage != backup::S3Storage{})
        return error(Errc::bad_input, "--sse and --storage-class need an S3 location");
    if (options.dir == "-")
        return error(Errc::bad_input, "--into requires a directory",
                     "use raftctl snapshot save - to write to standard output");
    return {};
}

Result<Report> save_backup(const Context& context, const LocatedCluster& cluster, const SaveOptions& options) {
    if (backup::is_bucket_location(options.dir)) return save_into_bucket(context, cluster, options);
    if (!options.dir.empty()) return save_into_dir(context, cluster, options);
    return options.file == "-" ? save_to_stdout(context, cluster, options) : save_to_file(context, cluster, options);
}

Result<Report> snapshot_save(const Context& context, const SaveOptions& options) {
    TRY_VOID(check_save_options(options));
    const DataOutputGuard guard(options.file == "-");
    TRY(cluster, find_cluster(context));

    const Result<Report> report = save_backup(context, cluster, options);
    if (report) return report;

    // A bucket can be unavailable too, even after the backup has been stored, so blame a member only if it has timed
    // out.
    if (backup::is_bucket_location(options.dir) && report.error().reason != Reason::response_timeout) return report;

    // Only a stream keeps the bytes that were written before the failure.
    return explain_unresponsive_member(
        report.error(), options.file == "-" ? "no complete backup was written" : "no backup was written");
}

std::string parse_sse_flag(backup::S3Storage& storage, const std::string& text) {
    const size_t equals = text.find('=');
    storage.encryption = text.substr(0, equals);
    storage.kms_key = equals == text.npos ? "" : text.substr(equals + 1);
    const bool is_kms = storage.encryption == "aws:kms" || storage.encryption == "aws:kms:dsse";
    const bool is_key_valid = !text.ends_with('=') && backup::encode_uri(storage.kms_key, ":/") == storage.kms_key;
    return text == "AES256" || (is_kms && is_key_valid) ? "" : "expected AES256, aws:kms[=KEY] or aws:kms:dsse[=KEY]";
}

}  // namespace

void add_snapshot_save(Command& snapshot) {
    Command& info =
        snapshot.add_subcommand({.name = "save",
                                 .summary = "back up a running cluster to a tar file, a directory or S3",
                                 .examples = "raftctl snapshot save backup.tar\n"
                                             "raftctl snapshot save --into s3://backups/demo --follow --keep 7d"});
    SaveOptions& options = info.set_handler(snapshot_save);

    const Flag file = info.add_string("FILE", options.file, "file to create, or `-` for standard output");
    const Flag into = info.add_string(
        "--into DIR", options.dir,
        "create or update the backup in this directory or in s3://BUCKET/PREFIX, fetching only missing archives");
    info.require_one_of(file.excludes(into), into);
    info.add_string("--member MEMBER", options.node, "member to download from; default: any up-to-date member");
    info.add_flag("--force", options.force, "replace an existing FILE after the new backup is complete").excludes(into);

    const Flag follow = info.add_flag("--follow", options.follow, "keep uploading new records to S3, every 5 seconds");
    info.add_custom("--keep DURATION",
                    "with --into, delete what no restore within this period needs; 0 leaves a directory with only the "
                    "new backup; default: keep everything",
                    [&options](const std::string& text) -> std::string {
                        if (const Result<void> clear = conf::check_age_unit(text); !clear) return clear.error().message;
                        options.keep = conf::parse_duration(text);
                        return options.keep ? "" : "expected a duration, such as 7d";
                    });
    const Flag hold = info.add_string("--hold CURSOR", options.hold,
                                      "protect unsaved records from trims and cleaning with this cursor")
                          .needs(follow);
    info.add_custom("--hold-max SIZE", "let the hold expire when it retains more than this",
                    [&options](const std::string& text) {
                        options.hold_bytes_max = conf::parse_bytes(text).value_or(0);
                        return options.hold_bytes_max != 0 ? "" : "expected a size, such as 10GiB";
                    })
        .needs(hold);

    info.add_custom("--sse MODE", "have S3 encrypt new objects: AES256, aws:kms[=KEY] or aws:kms:dsse[=KEY]",
                    std::bind_front(parse_sse_flag, std::ref(options.storage)));
    std::vector<std::pair<std::string, std::string>> classes;
    for (const char* name : {"STANDARD", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"})
        classes.emplace_back(name, name);
    info.add_choice("--storage-class", options.storage.storage_class, classes, "S3 storage class of new objects");
}

}  // namespace raftd::cli
