// `raftctl snapshot save`: downloads a snapshot of all committed entries from one member into a backup file, or
// updates a backup directory with the files that the directory lacks.
#include <unistd.h>

#include <bit>
#include <cerrno>
#include <filesystem>

#include "base/format.h"
#include "base/uuid.h"
#include "cli/backup/backup_dir.h"
#include "cli/backup/backup_file.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/snapshots.h"
#include "cli/files/directory_builder.h"
#include "cli/files/files.h"
#include "cli/files/staging_dir.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "client/member_call.h"
#include "proto/errors.h"
#include "snapshot/archive.h"
#include "snapshot/backup/backup_reader.h"

namespace raftd::cli {
namespace {

struct SaveOptions {
    std::string file;  // `-` selects standard output
    std::string dir;   // the backup directory; set instead of `file`
    std::string node;  // member to download from; empty selects any available member
    bool force = false;
};

constexpr Duration kBackupPollInterval = milliseconds(100), kFirstBackupTimeout = seconds(2);

/// Returns the client address of `node`, or all endpoints if `node` is empty.
Result<std::vector<std::string>> backup_endpoints(const Context& context, const LocatedCluster& cluster,
                                                  const std::string& node) {
    if (node.empty()) return put_hung_last(cluster.endpoints);
    TRY(address, find_client_address(context, cluster, node));
    return std::vector{address};
}

/// Waits up to `timeout` for the member to have a snapshot at `index` or later, and pins that snapshot for
/// download.
Result<pb::BackupStarted> begin_backup(const LocatedCluster& cluster, MemberConnection& connection, uint64_t index,
                                       const std::string& node, Duration timeout) {
    pb::Request request;
    request.mutable_begin_backup()->set_index_min(index);
    const Deadline deadline(timeout);
    for (;;) {
        TRY(response, query_member(connection, request));
        if (response.has_backup_started()) return std::move(*response.mutable_backup_started());
        if (!response.has_error()) return error(Errc::too_new, "the member does not support backups");
        const bool is_retryable = static_cast<Errc>(response.error().code()) == Errc::unavailable;
        if (!is_retryable || deadline.has_expired()) return decode_error(response.error());
        const auto unwritable = node.empty() ? std::map<std::string, std::string>() : find_unwritable_members(cluster);
        if (const auto match = unwritable.find(node); match != unwritable.end())
            return error(Errc::unavailable, response.error().message() + ": " + match->second,
                         "omit --member to save the backup from another member");
        if (!sleep_interruptibly(kBackupPollInterval)) return error(Errc::failed, "interrupted");
    }
}

struct BackupSession {
    MemberConnection connection;
    pb::BackupStarted info;
};

/// Starts a backup on the first member that is ready. A healthy member has the snapshot almost immediately,
/// so the first pass uses a short timeout to skip unhealthy members.
Result<BackupSession> begin_backup_on_any(const Context& context, const LocatedCluster& cluster, uint64_t index,
                                          const std::string& node) {
    TRY(endpoints, backup_endpoints(context, cluster, node));
    const std::optional<ClusterId> cluster_id = known_cluster_id(cluster);
    Error last_error;
    for (const Duration timeout : {std::min(context.timeout, kFirstBackupTimeout), context.timeout})
        for (const std::string& endpoint : endpoints) {
            auto connection = connect_to_member(endpoint, cluster_id, timeout);
            auto info = connection ? begin_backup(cluster, *connection, index, node, timeout) : connection.error();
            if (info) return BackupSession{std::move(*connection), std::move(*info)};
            last_error = info.error();
            const bool is_retryable = last_error.code == Errc::unavailable || last_error.code == Errc::unreachable;
            if (!is_retryable || is_interrupted()) return last_error;
        }
    return last_error;
}

/// Checks that a member is reachable, which gives a clearer error than a failed backup request. Does not keep
/// the connection, because the member may close it as idle during the wait for the snapshot.
Result<void> check_backup_member_reachable(const Context& context, const LocatedCluster& cluster,
                                           const std::string& node) {
    TRY(endpoints, backup_endpoints(context, cluster, node));
    TRY_VOID(find_responsive_endpoint(endpoints, known_cluster_id(cluster), context.timeout));
    return {};
}

/// Takes a snapshot of all committed entries and starts a backup on a member that has the snapshot.
Result<BackupSession> begin_current_backup(const Context& context, const LocatedCluster& cluster,
                                           const std::string& node) {
    TRY(index, begin_snapshot(context, cluster));
    if (index == 0) return error(Errc::not_found, "cannot save a backup because the log is empty", "raftctl append");
    return begin_backup_on_any(context, cluster, index, node);
}

/// Records whether the cluster uses TLS. Queries the member, because a client on the admin socket needs no
/// certificate even with TLS.
template <class Destination>
Result<void> record_tls_usage(MemberConnection& connection, Destination& destination) {
    pb::Request request;
    request.mutable_status();
    TRY(response, query_member(connection, request));
    if (response.has_status()) destination.record_tls(response.status().certificates_expiry_s() != 0);
    return {};
}

Result<void> download_backup(const Context& context, MemberConnection& connection, client::BackupFetcher& fetch) {
    TRY_VOID(fetch.start());
    uint64_t reported_bytes = 0;
    while (!fetch.is_done()) {
        while (auto request = fetch.next_request()) connection.call->send(*request);
        TRY(response, receive_response(connection));
        TRY_VOID(fetch.on_response(response));
        const uint64_t total_bytes = fetch.bytes_total();
        if (is_progress_enabled(context) && fetch.bytes_received() - reported_bytes > total_bytes / 100) {
            reported_bytes = fetch.bytes_received();
            print_note(context, fmt::format("{} of {}", format_bytes(reported_bytes), format_bytes(total_bytes)));
        }
    }
    pb::Request end;
    end.mutable_end_backup()->set_id(fetch.info().id());
    (void)query_member(connection, end);  // the download is complete, so a failure is harmless
    return {};
}

/// Tells the member that the backup is verified and stored, which the member reports to the monitoring system.
void report_backup_stored(BackupSession& session) {
    pb::Request request;
    request.mutable_end_backup()->set_id(session.info.id());
    request.mutable_end_backup()->set_is_stored(true);
    (void)query_member(session.connection, request);  // a failure does not affect the backup
}

uint64_t count_backup_archives(const pb::BackupStarted& info) {
    return std::max(info.files(), 3u) - 3;  // excludes the manifest, genesis and state
}

Json backup_to_json(const std::string& path, const pb::BackupStarted& info, uint64_t bytes) {
    Json json = Json::object();
    json.add("file", path).add("member", info.member());
    json.add("index", info.index()).add("first_lsn", info.first_lsn()).add("lsn", info.lsn());
    return json.add("archives", count_backup_archives(info)).add("bytes", bytes);
}

std::string format_backup(const std::string& path, const client::BackupFetcher& fetcher, uint64_t bytes) {
    const pb::BackupStarted& info = fetcher.info();
    std::string archives = format_count(count_backup_archives(info), "archive");
    if (fetcher.kept_files() != 0) archives += " including " + format_count(fetcher.kept_files(), "kept file");
    return fmt::format("{}: {}, index {}, {}, {}, from {}", path, format_record_range(info.first_lsn(), info.lsn() + 1),
                       info.index(), archives, format_bytes(bytes), info.member());
}

void print_backup_result(const Context& context, const std::string& path, const client::BackupFetcher& fetcher,
                         BackupFile& file) {
    const std::string digest = snapshot::to_hex(std::bit_cast<snapshot::ContentHash>(file.sha256()));
    if (context.output != Output::text && path != "-") {
        print_json(backup_to_json(path, fetcher.info(), file.bytes()).add("sha256", digest));
        return;
    }
    for (const std::string& line : {format_backup(path, fetcher, file.bytes()), "sha256 " + digest})
        if (path == "-")
            print_note(context, line);
        else
            write_summary(context, line + "\n");
}

void print_backup_dir_result(const Context& context, const std::string& path, const client::BackupFetcher& fetcher,
                             const BackupDirWriter& writer) {
    const pb::BackupStarted& info = fetcher.info();
    if (context.output != Output::text) {
        Json json = backup_to_json(path, info, info.bytes());
        json.add("fetched_archives", writer.fetched_archives()).add("written_bytes", writer.written_bytes());
        print_json(json.add("corrupt_archives", uint64_t{writer.corruptions().size()}));
        return;
    }
    write_summary(
        context, fmt::format("{}\nfetched {}, wrote {}\n", format_backup(path, fetcher, info.bytes()),
                             format_count(writer.fetched_archives(), "archive"), format_bytes(writer.written_bytes())));
}

/// Durably creates the directory `argument` unless it exists, and returns its path without symbolic links.
Result<std::string> create_backup_dir(io::Files& files, const std::string& argument) {
    namespace fs = std::filesystem;
    std::error_code ec;
    const fs::path given = (fs::absolute(argument, ec) / "").parent_path(), dir = fs::weakly_canonical(given, ec);
    if (ec) return file_error("resolve", argument, ec.value());
    if (!can_redirect_to(given.parent_path(), dir))
        return error(Errc::denied,
                     fmt::format("{} resolves to {}, which belongs to a different user", argument, dir.string()),
                     "if you trust the link, specify its target directly");
    if (fs::is_directory(dir, ec)) return dir.string();
    if (fs::exists(dir, ec)) return error(Errc::conflict, argument + " is not a directory", "choose a different name");
    TRY_VOID(check_writable_dir(dir.parent_path()));
    int err = files.create_dir(dir.string()).error;
    if (err == 0 || err == EEXIST) err = files.sync_dir(dir.parent_path().string()).error;
    if (err != 0) return file_error("create", argument, err);
    return dir.string();
}

Result<void> save_into_dir(const Context& context, const LocatedCluster& cluster, const SaveOptions& options) {
    TRY_VOID(check_backup_member_reachable(context, cluster, options.node));
    io::asio::FileTable table;
    OwnerFiles files(table);
    TRY(dir, create_backup_dir(files, options.dir));
    TRY_VOID(check_writable_dir(dir));
    // Check before locking, so that LOCK is never created in a directory that is refused.
    TRY_VOID(BackupDirWriter(files, dir, {}).check_ownership(known_cluster_id(cluster)));
    TRY(lock, BackupDirLock::acquire(dir, BackupDirLock::Mode::write));
    BackupDirWriter writer(files, dir, [&](uint64_t bytes) { return check_writable_dir(dir, bytes); });
    TRY_VOID(writer.open(known_cluster_id(cluster), [] { return !is_interrupted(); }));
    Context unquiet = context;  // -q must not hide a failing disk
    unquiet.quiet = false;
    for (const std::string& corruption : writer.corruptions())
        print_note(unquiet, "warning: " + corruption + "; the archive will be fetched again if it is still needed");
    TRY(session, begin_current_backup(context, cluster, options.node));
    TRY_VOID(record_tls_usage(session.connection, writer));
    client::BackupFetcher fetcher(session.info, writer);
    TRY_VOID(download_backup(context, session.connection, fetcher));
    TRY_VOID(writer.finish());
    report_backup_stored(session);
    print_backup_dir_result(context, options.dir, fetcher, writer);
    return {};
}

Result<ExitCode> snapshot_save(const Context& context, const SaveOptions& options) {
    TRY(cluster, find_cluster(context));
    if (options.dir == "-")
        return error(Errc::bad_input, "--into requires a directory",
                     "use raftctl snapshot save - to write to standard output");
    if (!options.dir.empty()) {
        const Result<void> saved = save_into_dir(context, cluster, options);
        return saved ? finish_output(ExitCode::success) : fail_interruptible(context, saved.error());
    }
    const bool to_stdout = options.file == "-";
    if (to_stdout && ::isatty(STDOUT_FILENO) != 0)
        return error(Errc::bad_input, "cannot write a backup to a terminal", "raftctl snapshot save FILE");
    io::asio::FileTable table;
    OwnerFiles files(table);
    if (!to_stdout && (options.file.ends_with('/') || is_backup_dir(files, options.file)))
        return error(Errc::bad_input, options.file + " names a directory",
                     "raftctl snapshot save --into " + shell_quote(options.file));
    auto path = to_stdout ? Result<std::filesystem::path>(options.file) : resolve_output_file(options.file);
    if (!path)
        return wrap_error(path.error(), path.error().code, path.error().message,
                          path.error().code == Errc::bad_input
                              ? "use raftctl snapshot save - to write to standard output"
                              : path.error().hint);
    std::error_code ec;
    if (!to_stdout && std::filesystem::exists(*path, ec)) {
        if (!options.force)
            return error(Errc::conflict, options.file + " already exists", "use --force to replace an existing backup");
        if (!std::filesystem::is_empty(*path, ec) && !snapshot::looks_like_backup(files, path->string()))
            return error(Errc::conflict, options.file + " is not a backup, so --force will not replace it",
                         "choose a different file name");
    }
    if (auto reachable = check_backup_member_reachable(context, cluster, options.node); !reachable)
        return fail_interruptible(context, reachable.error());
    auto session = begin_current_backup(context, cluster, options.node);
    if (!session) return fail_interruptible(context, session.error());
    const pb::BackupStarted& info = session->info;
    const uint64_t mtime_s = info.time_ms() / 1000;
    auto write_to_stdout = [](ByteView bytes) -> Result<void> {
        if (write_stdout(as_text(bytes))) return {};
        return error(Errc::closed, output_error_message());
    };
    auto file = to_stdout ? std::make_unique<BackupFile>(write_to_stdout, mtime_s)
                          : std::make_unique<BackupFile>(files, path->string(), to_hex(random_number()), mtime_s);
    client::BackupFetcher fetcher(info, *file);
    auto result = file->open(options.force);
    if (result && !to_stdout) result = check_writable_dir(parent_dir(path->string()), info.bytes());
    if (result) result = record_tls_usage(session->connection, *file);
    if (result) result = download_backup(context, session->connection, fetcher);
    if (result) result = file->finish();
    if (!result) {
        file->discard();
        return fail_interruptible(context, result.error());
    }
    report_backup_stored(*session);
    print_backup_result(context, options.file, fetcher, *file);
    return finish_output(ExitCode::success);
}

}  // namespace

void add_snapshot_save(Command& snapshot) {
    Command& info =
        snapshot.add_subcommand({.name = "save",
                                 .summary = "back up a running cluster to a tar file or a directory",
                                 .examples = "raftctl snapshot save backup.tar\n"
                                             "raftctl snapshot save - --member n2 | ssh vault 'cat > backup.tar'"});
    SaveOptions& options = info.set_handler(snapshot_save);
    const Flag file = info.add_string("FILE", options.file, "file to create, or `-` for standard output");
    const Flag into = info.add_string("--into DIR", options.dir,
                                      "create or update the backup in this directory, fetching only missing archives");
    info.require_one_of(file.excludes(into), into);
    info.add_string("--member MEMBER", options.node, "member to download from; default: any up-to-date member");
    info.add_flag("--force", options.force, "replace an existing FILE after the new backup is complete").excludes(into);
}

}  // namespace raftd::cli
