// `raftctl snapshot restore`: creates a new cluster, on one or more machines, from a backup or from the data
// directory of a stopped member. `raftctl recover --force-new-cluster` runs the same code after a permanent loss of
// quorum. Its result takes the original's place, and stops the original's members.
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>

#include "backup/altered_backup.h"
#include "backup/backup_dir.h"
#include "backup/restored_cluster.h"
#include "base/features.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/backup/backup_dir_lock.h"
#include "cli/backup/open_bucket.h"
#include "cli/backup/original_cluster.h"
#include "cli/backup/suspended_retention.h"
#include "cli/backup/topic_losses.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/observe.h"
#include "cli/files/directories.h"
#include "cli/files/directory_builder.h"
#include "cli/files/disk_probe.h"
#include "cli/files/files.h"
#include "cli/files/staging_dir.h"
#include "cli/local/credentials.h"
#include "cli/local/initial_members.h"
#include "cli/local/local_member.h"
#include "cli/local/supervision.h"
#include "cli/membership/survivor.h"
#include "cli/records/location_argument.h"
#include "cli/tls/tls_files.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct RestoreOptions {
    std::string from{}, dir{};
    uint32_t nodes = 0;          // 0 keeps the original number of voters; unused with `config`
    std::string config{};        // path of the new cluster's cluster.toml
    std::string to{};            // a location; empty restores everything
    std::string unless_saved{};  // an S3 location that must not contain a backup
    uint16_t base_port = 0;      // 0 selects the default
    bool yes = false;
    bool dry_run = false;
    // Set by `recover`, which creates a single-member cluster unless `nodes` or `config` is given.
    bool recover = false, force_new_cluster = false;
    bool is_from_stdin() const { return from == "-"; }
    bool is_single_member() const { return recover && nodes == 0 && config.empty(); }
};

using backup::RestoredCluster;
using backup::RestoreSource;
using backup::RestoreTarget;

/// A restore to a time does not warn of a smaller error, which the members' clocks may have at any time.
constexpr uint64_t kRestoreErrorMsMax = 10'000;

Result<conf::NodeSettings> load_member_settings(const RestoreSource& source) {
    if (source.member_dir.empty()) return error(Errc::not_found, "the source is no member");
    return conf::load_node_settings(layout::settings_file(source.member_dir));
}

/// Returns the block of the member in `source` in its cluster.toml, or an empty block without that member or file.
conf::MemberSpec load_original_member(const RestoreSource& source) {
    if (source.member_dir.empty()) return {};
    const auto spec = conf::load_cluster_spec(original_cluster_file(source));
    if (!spec || spec->id != source.dir.genesis.cluster_id) return {};
    const conf::MemberSpec* listed = conf::find_member(*spec, source.member_name);
    return listed != nullptr ? *listed : conf::MemberSpec();
}

/// Returns the spec of a new cluster whose members all run on this machine.
Result<conf::ClusterSpec> make_local_spec(const RestoreSource& source, const RestoreOptions& options,
                                          const fs::path& directory) {
    conf::ClusterSpec spec;
    spec.name = source.dir.genesis.cluster_name;
    spec.id = {random_number(), random_number()};  // random, so that two recoveries never share an ID
    const std::string former_http = load_original_member(source).http;

    // By default, a recovery creates one member, which takes over the survivor's name and addresses.
    if (options.is_single_member()) {
        const snapshot::MemberInfo* self = source.find_member(source.member_name);
        if (self == nullptr)
            return error(Errc::bad_input,
                         "found no member of the backup's cluster whose place the new cluster can take",
                         "run this command in the old cluster's directory, or pass --nodes N or --config FILE");

        spec.members.push_back(
            {.id = NodeId{1}, .name = self->name, .peer = self->peer, .client = self->client, .data = self->name});
        TRY(http, inherited_http_address(spec.members.back(), former_http));
        spec.members.back().http = std::move(http);
        return spec;
    }

    // Otherwise, the members get free ports as in `init`, and gateways unless the original member had none.
    InitialMembers initial;
    initial.voters = options.nodes;
    initial.host = find_original_loopback_host(source).value_or(initial.host);
    initial.http_host = former_http == conf::kListenerOff ? "" : initial.host;
    initial.base_port = options.base_port;
    initial.parent_directory = directory.parent_path().string();
    // The new cluster may take over the original's ports if the original is lost or the user chose the ports.
    if (options.recover || options.base_port != 0)
        initial.replaced_cluster = source.dir.genesis.cluster_id;
    else
        initial.avoided_ports = list_original_ports(source);
    if (options.recover && options.base_port == 0) initial.base_port = find_original_base_port(source);
    if (initial.voters == 0)
        for (const Member& member : source.config.membership.current) initial.voters += !member.learner;

    TRY_VOID(add_local_members(initial, spec));
    return spec;
}

Error same_cluster_id_error(const RestoreSource& source, const std::string& config) {
    return error(Errc::conflict,
                 fmt::format("{} has the same ID as the original cluster ({}), so the same LSN could refer to "
                             "different records",
                             config, to_hex(source.dir.genesis.cluster_id)),
                 "set id under [cluster] to a new value of 32 hex digits, and use that value on all machines");
}

/// Returns whether the original cluster used TLS, or std::nullopt if that cannot be determined.
std::optional<bool> source_uses_tls(const RestoreSource& source) {
    // The member's settings are the best evidence, and then what the backup has recorded.
    if (const auto settings = load_member_settings(source)) return !settings->tls.dir.empty();
    if (source.backup_has_tls) return source.backup_has_tls;

    // Otherwise, look for certificates, if the command runs in the original cluster's directory.
    const auto enclosing = find_enclosing_cluster();
    if (!enclosing || enclosing->spec->id != source.dir.genesis.cluster_id) return std::nullopt;
    return locate_ca(enclosing->dir, *enclosing->spec) != CaLocation::none;
}

/// Returns the settings of the new members. They are based on those of the stopped member, if there is one.
conf::NodeSettings make_restored_settings(const RestoreSource& source, const RestoreOptions& options) {
    conf::NodeSettings settings;
    if (auto old = load_member_settings(source)) settings = std::move(*old);
    // The listen addresses are valid only for the one member that takes over the survivor's addresses.
    if (!options.is_single_member()) {
        settings.listen_peer.clear();
        settings.listen_client.clear();
    }

    if (!source_uses_tls(source).value_or(false)) return settings;
    // Certificates contain the cluster ID, so the new cluster cannot start until it has its own. Reset the
    // exposure setting, which applies only without TLS.
    settings.listen_exposure = conf::NodeSettings().listen_exposure;
    // A certificate from another CA has no cluster ID and remains valid.
    if (settings.tls.members.empty()) settings.tls.dir = "tls";
    return settings;
}

/// Adds a warning to `source` for each file or listener of the stopped member that the new `cluster` does not inherit.
void add_settings_warnings(const RestoredCluster& cluster, RestoreSource& source) {
    if (source.member_dir.empty()) return;

    if (const auto settings = load_member_settings(source); !settings && settings.error().code != Errc::not_found)
        source.warnings.push_back(
            "the new members get the default settings, which may turn off TLS, because raftd.toml is unusable: " +
            settings.error().message);

    const std::string gateway_file = layout::gateway_settings_file(source.member_dir);
    if (std::error_code ec; fs::exists(gateway_file, ec) && !is_generated(gateway_file))
        source.warnings.push_back(gateway_file + " is not copied; provide it again before you start the new cluster");

    const bool has_kafka = std::ranges::any_of(cluster.spec.members, conf::has_kafka_listener);
    const bool had_kafka = conf::has_kafka_listener(load_original_member(source));
    if (had_kafka && !has_kafka && !is_generated(original_cluster_file(source)))
        source.warnings.push_back(
            "the new cluster has no Kafka listener; add one with raftctl member set NAME --kafka HOST:PORT");
}

Result<void> check_restore_target_is_empty(const std::string& dir) {
    std::error_code ec;
    if (!fs::exists(dir, ec) || (fs::is_directory(dir, ec) && fs::is_empty(dir, ec))) return {};

    // Name an entry, because a directory with only hidden files looks empty.
    const fs::directory_iterator entry(dir, ec);
    const std::string content =
        entry == fs::directory_iterator() ? "" : " and contains " + entry->path().filename().string();
    return error(Errc::conflict, dir + " already exists" + content,
                 "choose a new directory; a restore never overwrites or removes existing files");
}

std::string normalize_restore_path(const fs::path& path) {
    return (fs::absolute(path).lexically_normal() / "").parent_path().string();
}

/// Checks the target directory in advance. Otherwise, these problems would appear only after the entire
/// staging directory has been written.
Result<void> check_restore_target(const RestoreSource& source, const RestoredCluster& cluster) {
    const std::string& dir = cluster.dir;
    TRY_VOID(check_restore_target_is_empty(dir));

    // The finished directory is renamed into place, and a rename cannot replace a mount point.
    std::error_code ec;
    const auto mounts = conf::read_text_file("/proc/self/mountinfo");
    const auto mount = mounts ? find_mount(*mounts, fs::weakly_canonical(dir, ec).string()) : std::nullopt;
    if (mount && fs::exists(dir, ec) && fs::equivalent(mount->point, dir, ec))
        return error(Errc::conflict, dir + " is a mount point, which cannot be replaced by a new directory",
                     "choose a subdirectory, such as " + shell_quote(dir + "/new"));

    uint64_t bytes = 0;  // lower bound on the space that each local member needs
    if (source.backup)
        for (size_t i = 0; i < source.backup->snapshot().file_count(); ++i)
            bytes += source.backup->snapshot().file(i).file_bytes;
    const auto local_count =
        std::ranges::count_if(cluster.spec.members, [](const auto& member) { return !member.data.empty(); });
    return check_writable_dir(parent_dir(dir), bytes * static_cast<uint64_t>(local_count));
}

/// Chooses the directory, the members and the settings of the new cluster, and checks that it can be created there.
Result<RestoredCluster> plan_restore(const RestoreSource& source, const RestoreOptions& options) {
    if (options.dir.empty() && source.cluster_dir.empty())
        return error(Errc::bad_input, "the directory of the backup's cluster is unknown",
                     "run this command in that directory, or pass --into DIR");

    RestoredCluster cluster;
    const fs::path dir = options.dir.empty() ? source.cluster_dir + "-recovered" : options.dir;
    cluster.dir = normalize_restore_path(dir);

    if (options.config.empty()) {
        TRY(spec, make_local_spec(source, options, cluster.dir));
        cluster.spec = std::move(spec);
        backup::renumber_members(cluster.spec, source.next_id);
    } else {
        // With --config, every machine must arrive at the same cluster, so the file has to supply all IDs.
        TRY(spec, conf::load_complete_cluster_spec(options.config));
        TRY(text, conf::read_text_file(options.config));
        cluster.spec = std::move(spec);

        if (cluster.spec.id == source.dir.genesis.cluster_id) return same_cluster_id_error(source, options.config);
        for (const conf::MemberSpec& member : cluster.spec.members)
            if (member.id == NodeId{})
                return error(Errc::bad_input,
                             fmt::format("{}: member {} has no id setting", options.config, member.name),
                             "number the members starting at 1, and use the same IDs on all machines");
        TRY_VOID(check_member_addresses(cluster.spec.members));
        TRY_VOID(check_cluster_id_unused(options.config, cluster.spec));

        // Keep the user's text, with its comments, unless the members have to be renumbered.
        if (!backup::renumber_members(cluster.spec, source.next_id)) cluster.cluster_toml = text;
    }

    // A recovery stops the members of the original and of every cluster that the original has replaced, so the new
    // cluster must not have one of their IDs.
    if (source.dir.genesis.replaces(cluster.spec.id))
        return error(Errc::conflict, options.config + " has the ID of a cluster that an earlier recovery replaced",
                     "choose a new random ID");
    if (options.recover) {
        cluster.replaced_clusters = source.dir.genesis.replaced_clusters;
        cluster.replaced_clusters.push_back(source.dir.genesis.cluster_id);
    }

    cluster.settings = make_restored_settings(source, options);

    // With --config, all machines must choose the same addresses, regardless of which ports are free there.
    for (conf::MemberSpec& member : cluster.spec.members) {
        if (!member.http.empty()) continue;
        TRY(http, default_http_address(member, cluster.spec.members, !cluster.settings.tls.dir.empty(),
                                       options.config.empty()));
        member.http = std::move(http);
    }

    cluster.salt_seed = random_number();
    cluster.should_continue = [] { return !is_interrupted(); };
    TRY_VOID(check_restore_target(source, cluster));
    return cluster;
}

Result<std::optional<RestoreTarget>> parse_restore_limit(const RestoreOptions& options) {
    if (options.to.empty()) return std::optional<RestoreTarget>();

    constexpr const char* kUsageHint = "raftctl snapshot restore FILE DIR --to 5000, or --to @2026-11-20T10:00";
    TRY(position, parse_location_argument(options.to));
    if (position == Location::end()) return std::optional<RestoreTarget>();
    if (position.number()) return std::optional(RestoreTarget{RestoreTarget::By::lsn, raw(*position.number())});
    if (!position.time_ms())
        return error(Errc::bad_input,
                     fmt::format("invalid value `{}` for --to: expected an LSN, `end` or a time", options.to),
                     kUsageHint);

    // With --config, the restore also runs on other machines, and all of them must stop at the same record.
    if (position.is_relative && !options.config.empty())
        return error(
            Errc::bad_input,
            fmt::format("--to {} is a relative time, so other machines would stop at other records", options.to),
            fmt::format("use --to @{} on all machines", format_time_ms(static_cast<int64_t>(*position.time_ms()))));
    if (position.is_local_time && !options.config.empty())
        return error(
            Errc::bad_input,
            fmt::format("--to {} has no time zone, so other machines may interpret it differently", options.to),
            fmt::format("use --to @{} to use this machine's time zone, or add a time zone, as in "
                        "@2026-11-20T10:00Z",
                        *position.time_ms() / 1000));
    return std::optional(RestoreTarget{RestoreTarget::By::time_ms, *position.time_ms()});
}

std::string format_names_with_ids(const conf::ClusterSpec& spec) {
    std::string names;
    for (const conf::MemberSpec& member : spec.members)
        names += fmt::format("{}{} (id {})", names.empty() ? "" : ", ", member.name, member.id);
    return names;
}

/// A copy of standard input, which open() returns for every path. A restore reads its source several times,
/// which is impossible with a pipe. The copy has no name, so its space is freed however the process exits.
class StdinCopy final : public OwnerFiles {
public:
    static constexpr const char* kName = backup::kStdinPath;
    using OwnerFiles::OwnerFiles;
    io::FileId open(std::string_view, io::OpenMode, int& error) override {
        error = 0;
        return file_;
    }
    void close(io::FileId) override {}  // the file table closes the file

    /// Copies standard input to a temporary file next to `dir`. Stops early if the input is not a tar file.
    /// Errors: failed if interrupted; io.
    Result<void> fill(const std::string& dir) {
        // The file is unlinked at once, and remains usable through `file_`.
        const std::string path = io::temporary_path(dir, fmt::format(".{}.unfinished", to_hex(random_number())));
        int err = 0;
        file_ = OwnerFiles::open(path, io::OpenMode::create_new, err);
        if (file_ == io::kNoFile) return file_error("create", path, err);
        remove(path);

        // Once enough bytes have arrived to recognize a backup, continue only if they are the start of one.
        std::vector<std::byte> buffer(1u << 20);
        for (uint64_t offset = 0; offset < backup::kExaminedBytes || backup::looks_like_backup(*this, kName);) {
            pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {interrupt_fd(), POLLIN, 0}};
            const int ready = ::poll(fds, 2, -1);
            if (is_interrupted()) return error(Errc::failed, "interrupted; nothing was created");

            const ssize_t count = ready < 0 ? -1 : ::read(STDIN_FILENO, buffer.data(), buffer.size());
            if (count == 0) break;
            if (count < 0 && (errno == EINTR || errno == EAGAIN)) continue;
            if (count < 0) return file_error("read", kName, errno);

            const io::FileResult result = write(file_, offset, ByteView(buffer).first(static_cast<size_t>(count)));
            if (result.error != 0) return file_error("copy standard input to", parent_dir(dir), result.error);
            offset += result.bytes;
        }
        return {};
    }

private:
    io::FileId file_ = io::kNoFile;
};

Result<RestoreSource> open_stdin_source(const RestoreOptions& options, StdinCopy& copy) {
    if (::isatty(STDIN_FILENO) != 0)
        return error(Errc::bad_input, "cannot read a backup from a terminal", "raftctl snapshot restore FILE DIR");
    if (options.dir.empty())
        return error(Errc::bad_input, "a backup on standard input needs a directory for its copy", "pass --into DIR");

    const std::string dir = normalize_restore_path(options.dir);
    TRY_VOID(check_restore_target_is_empty(dir));  // fail before the input is consumed
    TRY_VOID(check_writable_dir(parent_dir(dir)));
    TRY_VOID(copy.fill(dir));
    return backup::open_backup_source(copy, StdinCopy::kName);
}

/// Opens a backup or a member's data directory. For a data directory, also acquires `lock`, which prevents
/// the member from starting. For a backup directory, acquires `backup_lock`, which prevents a save.
Result<RestoreSource> open_restore_source(const Context& context, const RestoreOptions& options, io::Files& files,
                                          std::optional<io::asio::DirectoryLock>& lock,
                                          std::optional<BackupDirLock>& backup_lock) {
    if (options.from.empty() || (options.dir.empty() && !options.recover))
        return error(Errc::bad_input, "a file or directory name is empty", "raftctl snapshot restore backup.tar fresh");
    std::error_code ec;
    if (fs::is_fifo(options.from, ec))
        return error(Errc::bad_input, options.from + " is a pipe, which a restore can read only as standard input",
                     "pipe the backup into raftctl snapshot restore - DIR");

    const fs::path path = resolve_data_dir(normalize_restore_path(options.from));
    const fs::path real = fs::canonical(path, ec);  // symbolic links are allowed
    const std::string command = options.recover ? "raftctl recover --force-new-cluster " : "raftctl snapshot restore ";
    const std::string dir_argument = options.recover ? "" : " DIR";

    // The restored files will belong to the directory's owner, so a symbolic link must not expose another
    // user's data.
    if (!ec && !can_redirect_to(path.parent_path(), real))
        return error(Errc::denied,
                     fmt::format("{} resolves to {}, which belongs to a different user", options.from, real.string()),
                     fmt::format("if you intended to use that path, run {}{}{}", command, shell_quote(real.string()),
                                 dir_argument));

    // A backup directory is locked, so that no save changes it during the restore.
    if (backup::is_backup_dir(files, real.string())) {
        TRY(acquired, BackupDirLock::acquire(real.string(), BackupDirLock::Mode::read));
        backup_lock.emplace(std::move(acquired));
    }
    // A user may expect the cluster's own snapshots here, under a name such as `latest`.
    if (!options.recover && !fs::exists(path, ec) && !ec)
        return os_error(Errc::not_found, "cannot open " + options.from, ENOENT,
                        "a restore reads a backup; check its path, or create one with raftctl snapshot save FILE");

    // Any other path that is not a directory is opened as a backup file. The exception is a missing path for `recover`,
    // whose error below explains what a data directory is.
    const bool is_file = !fs::is_directory(path, ec) && (!options.recover || !real.empty());
    if (backup_lock || is_file) return backup::open_backup_source(files, real.empty() ? options.from : real.string());

    // What remains must be a member's data directory.
    TRY_VOID(backup::check_not_unpacked(files, path.string()));
    TRY(acquired,
        lock_data_dir(path.string(),
                      "the member is running, so the cluster may not need recovery; check with raftctl status"));
    lock.emplace(std::move(acquired));
    TRY(source, backup::open_member_source(files, path.string()));
    locate_member(context, normalize_restore_path(options.from), source);
    return source;
}

/// Warns if the member's log has a trim or a topic deletion that the original cluster may never have executed. The
/// entry is kept, because a member does not record every commit, and an acknowledged deletion must not be undone.
void warn_about_deletion(const RestoreSource& member, const EntryHeader& deletion) {
    if (deletion.index <= known_commit_index(member).value_or(0)) return;

    std::string warning = fmt::format(
        "entry {} trims records or deletes topics. The new cluster applies the entry, even if it was "
        "never committed",
        deletion.index);
    // Suggest --to only if a restore can end before the entry.
    if (deletion.lsn_first > raw(member.gapless_lsn) && !(member.backup && member.backup->needs_later_log()))
        warning += fmt::format("; to end the log before that entry, use --to {}", deletion.lsn_first - 1);
    print_important_warning(warning);
}

/// Warns and returns true if the timestamps may not tell which entries were written before `time`.
bool warn_about_clocks(const state::ClockHistory& history, WallTime time) {
    if (history.error_ms_at(time) <= kRestoreErrorMsMax) return false;
    print_important_warning(
        "the members' clocks jumped or disagreed, so the timestamps around the time in --to are "
        "unreliable, and the restore may end too early or too late; check the result, or give an LSN");
    return true;
}

/// Fails if `source` ends before the time `upto`, because the original may have had more records by then. A bucket has
/// already chosen a period that contains the time.
Result<void> check_reaches_time(const RestoreSource& source, const RestoreTarget& upto) {
    const uint64_t end_ms = raw(source.last.timestamp_ms);
    if (upto.by != RestoreTarget::By::time_ms || source.bucket != nullptr || upto.value <= end_ms) return {};
    return error(
        Errc::not_found,
        fmt::format("{} is beyond the end of the {}; the last entry is from {}",
                    format_time_ms(static_cast<int64_t>(upto.value)), source.is_member() ? "member's log" : "backup",
                    format_time_ms(static_cast<int64_t>(end_ms))),
        "restore a later backup, or omit --to");
}

/// Ends `source` at `upto`, if that is given, and prints the effect on the records.
Result<SuspendedRetention> select_restored_log(const Context& context, io::Files& files, RestoreSource& source,
                                               const std::optional<RestoreTarget>& upto) {
    TRY(retention, backup::read_source_retention(files, source));
    SuspendedRetention suspended;
    if (upto && upto->by == RestoreTarget::By::time_ms)
        suspended.is_time_unreliable = warn_about_clocks(retention.clock_history, WallTime{upto->value});

    if (upto) {
        TRY_VOID(check_reaches_time(source, *upto));
        // The restore may end early, but certificates that were revoked later must stay revoked.
        if (!source.newest_tokens) source.newest_tokens = retention.tokens;
        TRY_VOID(backup::truncate_source(files, source, *upto));
        // The retention state at the new end replaces that at the old one. Holds that exist only at the old end are
        // reported as dropped.
        TRY(truncated, backup::read_source_retention(files, source, [] { return !is_interrupted(); }));
        for (const auto& [name, hold] : retention.holds)
            if (!truncated.holds.contains(name)) suspended.dropped_holds.emplace(name, hold);
        if (source.truncation) suspended.dropped_cursors = std::move(retention.cursors);
        retention = std::move(truncated);
    }

    const uint64_t last = raw(source.last.lsn_next) - 1;
    suspended.ends_early = upto && upto->by == RestoreTarget::By::lsn && last < upto->value;
    if (suspended.ends_early)
        print_warning(context, fmt::format("LSN {} is not the end of its batch or atomic append, which a restore "
                                           "never splits; the last restored record is LSN {}",
                                           upto->value, last));
    else if (upto)
        print_note(context, fmt::format("the last restored record is LSN {}", last));
    if (retention.last_deletion && source.bucket == nullptr) warn_about_deletion(source, *retention.last_deletion);

    source.first_lsn = std::max(source.first_lsn, retention.first_lsn);
    source.gapless_lsn = std::max(source.gapless_lsn, retention.gapless_lsn);
    source.has_earlier_records = retention.has_earlier_records;

    suspended.feature_level = retention.feature_level;
    suspended.had_tokens = retention.has_token_command;
    suspended.had_kafka_groups = retention.has_kafka_groups;
    suspended.resume_command = format_retention_command(retention.policy);
    suspended.has_paused_rules = retention.needs_pause;
    suspended.topic_losses = std::move(retention.topic_losses);
    for (const std::string& warning : describe_topic_losses(suspended.topic_losses)) print_important_warning(warning);
    return suspended;
}

/// Returns the context for text on which the user bases a confirmation. Without --yes, -q must not hide that text.
Context prompting_context(Context context, const RestoreOptions& options) {
    context.quiet = context.quiet && options.yes;
    return context;
}

/// Prints the extent of the source's log and asks for confirmation, because the source may lack committed
/// records. Returns the same as confirm().
std::optional<Result<Report>> confirm_recovery(const Context& context, const RestoreSource& source,
                                               const RestoreOptions& options, const std::string& dir,
                                               const SuspendedRetention& retention) {
    const std::string comparison =
        "compare your backup and each survivor by running raftctl recover --force-new-cluster BACKUP_OR_DATA_DIR "
        "--dry-run, and choose the highest term; if the terms are equal, choose the highest last entry";

    if (options.dry_run) {
        Report report(add_retention_json(survivor_to_json(source).add_null("dir"), retention));
        report.text(format_survivor(source));
        if (!options.recover) return report;
        return report
            .note(
                "the result of a recovery stops the original's members; for a rehearsal, use raftctl snapshot restore")
            .hint(comparison);
    }

    const Context prompting = prompting_context(context, options);
    print_step(prompting, format_survivor(source));
    if (options.recover) print_hint(prompting, comparison);

    return confirm(context, LocatedCluster{}, {options.yes},
                   fmt::format("create a new cluster in {} from this {}, losing any records that exist only elsewhere",
                               dir, source.is_member() ? "member" : "backup"));
}

Json restore_result_to_json(const RestoreSource& source, const RestoredCluster& cluster, bool is_recovery) {
    if (is_recovery)  // for `recover`, `cluster_id` identifies the original cluster
        return survivor_to_json(source)
            .add("new_cluster_id", to_hex(cluster.spec.id))
            .add("new_id", raw(cluster.spec.members.front().id));
    return Json::object()
        .add("cluster", cluster.spec.name)
        .add("cluster_id", to_hex(cluster.spec.id))
        .add("former_cluster_id", to_hex(source.dir.genesis.cluster_id))
        .add("index", raw(source.last.index))
        .add("first_lsn", raw(source.first_lsn))
        .add("gapless_lsn", raw(source.gapless_lsn))
        .add("lsn", raw(source.last.lsn_next) - 1);
}

void warn_about_tls(Report& report, const RestoreSource& source, const conf::TlsSettings& tls) {
    if (!tls.members.empty()) {
        report.note("the new members use the certificate in " + tls.dir + ", which must be valid for their hosts",
                    Formats::all);
        return;
    }

    const std::optional<bool> had_tls = source_uses_tls(source);
    if (!had_tls)
        report.warning(
            "cannot determine whether the original cluster used TLS. TLS is disabled in the "
            "new cluster; to enable it, run raftctl tls init in its directory before you start it",
            Formats::all);
    else if (*had_tls)
        report.warning(
            "the original cluster used TLS, so the new cluster will not start until raftctl tls "
            "init has created its certificates. Clients need new certificates and tokens too",
            Formats::all);
}

/// Returns the steps that start the restored `cluster`, whose genesis has the hash `genesis`.
std::string format_start_hint(const RestoreSource& source, const RestoredCluster& cluster,
                              const RestoreOptions& options, const std::string& genesis) {
    const auto enclosing = find_enclosing_cluster();
    const bool had_tls =
        !cluster.settings.tls.dir.empty() || (enclosing && enclosing->spec->id == source.dir.genesis.cluster_id &&
                                              locate_ca(enclosing->dir, *enclosing->spec) != CaLocation::none);
    const bool needs_tls = had_tls && cluster.settings.tls.members.empty();

    std::string hint =
        "cd " + shell_quote(cluster.dir) + (needs_tls ? " && raftctl tls init && raftctl start" : " && raftctl start");
    if (options.is_single_member()) hint += "; then run raftctl member add for each additional member";
    const auto& members = cluster.spec.members;

    // If some members are on other machines, a leader cannot be expected until they are restored too, and their
    // certificates must come from the same CA.
    if (std::ranges::any_of(members, [](const auto& member) { return member.data.empty(); }))
        hint = (needs_tls ? "run raftctl tls init on only one machine, and install its certificates on the others as "
                            "described under \"Certificates for a restored cluster\" in certificates.md"
                          : hint + " --wait ready") +
               "; repeat the restore on the other machines, and check that each prints genesis " + genesis;
    return hint;
}

/// Describes the cluster that a restore has created, and what the operator still has to do.
Report report_restore(const RestoreSource& source, const RestoredCluster& cluster, const snapshot::Genesis& manifest,
                      const RestoreOptions& options, const SuspendedRetention& retention) {
    const std::string genesis = to_hex(snapshot::genesis_hash(manifest));
    Json members = Json::array();
    for (const conf::MemberSpec& member : cluster.spec.members) {
        Json entry = Json::object();
        entry.add("id", raw(member.id)).add("name", member.name).add("peer", member.peer);
        entry.add("client", member.client).add("role", member.learner ? "learner" : "voter");
        members.add(entry.add("dir", null_if_empty(member.data)));
    }

    Json json = add_retention_json(restore_result_to_json(source, cluster, options.recover), retention);
    json.add("feature_level", uint64_t{retention.feature_level});
    json.add("dir", cluster.dir).add("genesis", genesis).add("members", members);

    Report report(json);
    if (!options.config.empty() && cluster.cluster_toml.empty())
        report.note(fmt::format("renumbered the members in {}/cluster.toml to avoid previously used IDs: {}",
                                cluster.dir, format_names_with_ids(cluster.spec)),
                    Formats::all);
    const std::string range = format_log_range(raw(source.first_lsn), raw(source.gapless_lsn),
                                               raw(source.last.lsn_next), source.has_earlier_records);
    report.note(fmt::format("created {}: new cluster {} with members {} and {} from {} ({})", cluster.dir,
                            to_hex(cluster.spec.id), format_names_with_ids(cluster.spec), range,
                            source.dir.genesis.cluster_name, to_hex(source.dir.genesis.cluster_id)));

    if (options.config.empty() && fs::path(cluster.dir).filename() != cluster.spec.name)
        report.note(
            fmt::format("the new cluster keeps the name {}, which labels its metrics; --config can choose another",
                        cluster.spec.name));

    // The operator must act on these, so they also accompany the JSON document.
    if (!options.recover && options.config.empty() && options.base_port == 0)
        report.note(fmt::format("the ports have changed, so that the original's clients do not reach the new cluster: "
                                "its first peer address is {}; to choose the ports, restore with --base-port",
                                cluster.spec.members.front().peer),
                    Formats::all);
    if (source.truncation)
        report.note(
            "this point is inside a snapshot, so the new cluster has no cursors, and named producers may be unable to "
            "resume",
            Formats::all);
    if (retention.had_tokens)
        report.note("the new cluster has no tokens; create them again with raftctl token create", Formats::all);
    if (retention.had_kafka_groups)
        report.note("the members of Kafka consumer groups must join the new cluster again", Formats::all);
    for (const std::string& warning : describe_suspended_retention(retention)) report.warning(warning, Formats::all);
    warn_about_tls(report, source, cluster.settings.tls);
    return report.hint(format_start_hint(source, cluster, options, genesis));
}

Result<void> verify_with_progress(const Context& context, io::Files& files, RestoreSource& source) {
    return backup::verify_source(files, source, [&](size_t archive) {
        if (is_progress_enabled(context))
            print_note(context, fmt::format("archive {} of {}", archive + 1, source.backup->snapshot().file_count()));
        return !is_interrupted();
    });
}

/// Like open_bucket_source(), but also reads the end of the backup if certificates may have been revoked after `upto`.
Result<RestoreSource> open_bucket_with_revocations(io::Files& files, backup::BucketReader& bucket,
                                                   const std::optional<RestoreTarget>& upto) {
    TRY(first_choice, backup::open_bucket_source(bucket, upto));
    if (!upto || first_choice.backup_has_tls != true) return first_choice;

    // Revocations matter only with TLS. If the end is unreadable, the restore continues with a warning.
    const Result<RestoreSource> whole = backup::open_bucket_source(bucket, std::nullopt);
    const Result<backup::SourceRetention> end = whole ? backup::read_source_retention(files, *whole) : whole.error();
    TRY(source, backup::open_bucket_source(bucket, upto));  // a reader serves only its latest selection
    if (end)
        source.newest_tokens = end->tokens;
    else
        source.warnings.push_back(
            "repeat any later revocations of certificates, because the end of the backup is unreadable: " +
            end.error().message);
    return source;
}

/// Creates the new cluster's directory, and removes the unfinished directory after a failure.
Result<snapshot::Genesis> write_restored_cluster(io::Files& files, const RestoreSource& source,
                                                 RestoredCluster cluster) {
    std::optional<Result<HeldDirectory>> staging;  // another restore may create the directory again if it is deleted
    cluster.on_staging_created = [&] { staging.emplace(hold_directory(staging_dir_path(cluster.dir))); };
    const Result<snapshot::Genesis> genesis = backup::create_restored_cluster(files, source, cluster);
    if (!genesis && staging) (void)remove_tree(staging_dir_path(cluster.dir));
    return genesis;
}

/// Fails if the cluster of `source` still works, or if it has been recovered before.
Result<void> examine_lost_cluster(const Context& context, const RestoreOptions& options, io::Files& files,
                                  RestoreSource& source) {
    if (!source.is_member()) locate_survivor(context, source);

    // A second recovery would not replace the first one, so both could accept appends.
    if (options.recover && !options.dry_run && !source.member_dir.empty())
        TRY_VOID(snapshot::check_not_replaced(
            files, source.is_member() ? source.dir.path : member_data_dir(source.member_dir)));
    return check_cluster_is_lost(context, files, source);
}

/// Restores from `bucket` if that is set, and otherwise from `options.from`.
Result<Report> execute_restore(const Context& context, const RestoreOptions& options, backup::BucketReader* bucket) {
    TRY(upto, parse_restore_limit(options));

    io::asio::FileTable table;
    OwnerFiles files(table);
    StdinCopy stdin_copy(table);
    std::optional<io::asio::DirectoryLock> lock;
    std::optional<BackupDirLock> backup_lock;
    const auto open_source = [&] {
        if (bucket != nullptr) return open_bucket_with_revocations(files, *bucket, upto);
        if (options.is_from_stdin()) return open_stdin_source(options, stdin_copy);
        return open_restore_source(context, options, files, lock, backup_lock);
    };
    TRY(source, open_source());

    // A recovery, and a restore from a member, continue a cluster that must not be running anymore.
    const bool continues_lost_cluster = options.recover || source.is_member();
    if (continues_lost_cluster) TRY_VOID(examine_lost_cluster(context, options, files, source));
    if (backup_lock && !options.dir.empty() &&
        normalize_restore_path(options.dir).starts_with(normalize_restore_path(options.from) + "/"))
        return error(Errc::bad_input, fmt::format("cannot restore to {}: it is inside the backup", options.dir),
                     "choose a directory outside " + options.from);

    // Plan the new cluster before the slow verification, so that a mistake fails early. A dry run of `recover` only
    // compares sources, and needs no plan.
    RestoredCluster cluster;
    if (!options.dry_run || !options.recover) {
        TRY(planned, plan_restore(source, options));
        cluster = std::move(planned);
        if (options.recover) prepare_for_old_members(source, cluster);
        add_settings_warnings(cluster, source);
    }

    // Corruption in a member's log does not matter if it comes after --to.
    if (lock && upto && upto->by == RestoreTarget::By::lsn) backup::ignore_log_after(files, source, Lsn{upto->value});
    // Verify the source before anything is written. A bucket instead verifies each object as the restore copies it,
    // which saves a second download, unless a dry run copies nothing.
    if (bucket == nullptr || options.dry_run) TRY_VOID(verify_with_progress(context, files, source));
    for (const std::string& warning : source.warnings) print_important_warning(warning);

    // Remember where the source ends before --to shortens it.
    const Lsn source_end = bucket != nullptr ? bucket->end_lsn_next() : source.last.lsn_next;
    TRY(retention, select_restored_log(context, files, source, upto));

    if (options.dry_run)
        for (const std::string& warning : describe_suspended_retention(retention)) print_warning(context, warning);
    if (!retention.dropped_cursors.empty())
        print_step(prompting_context(context, options), format_dropped_cursors(retention));

    // Continuing a lost cluster always needs confirmation. Its dry run ends here too.
    if (continues_lost_cluster)
        if (auto end = confirm_recovery(context, source, options, cluster.dir, retention)) return *end;

    if (options.dry_run) {
        std::string loss = upto ? "omit " + format_count(source_end - source.last.lsn_next, "record") : "";
        if (upto && (bucket == nullptr || source.truncation)) loss += " and all of the backup's producers and cursors";
        const Json json = add_retention_json(Json::object().add("lsn", raw(source.last.lsn_next) - 1), retention);
        TRY(report, *confirm(context, LocatedCluster{}, {.dry_run = true}, loss, "y", json));
        return report.line("the new cluster would end at LSN {}, and lack any later records of the original",
                           raw(source.last.lsn_next) - 1);
    }

    // A plain restore needs confirmation only if it may lose more than the user has asked for.
    if (!continues_lost_cluster)
        if (auto end = confirm(context, LocatedCluster{}, {options.yes}, describe_restore_loss(retention))) return *end;

    TRY(genesis, write_restored_cluster(files, source, cluster));
    return report_restore(source, cluster, genesis, options, retention);
}

/// Starts over after an object has turned out to be missing or corrupt. The next attempt then either uses other objects
/// or names the newest restorable point.
Result<Report> restore_from_bucket(const Context& context, const RestoreOptions& options) {
    if (options.dir.empty() && !options.recover) return error(Errc::bad_input, "the directory name is empty");

    TRY(bucket, open_bucket(options.from, context.timeout));
    TRY(reader, backup::BucketReader::open(*bucket));
    reader->on_progress = [&](uint64_t bytes) { print_progress(context, "downloaded " + format_bytes(bytes)); };

    for (;;) {
        const size_t lost = reader->lost_objects();
        const Result<Report> result = execute_restore(context, options, reader.get());
        if (result) return result;

        // A refused confirmation has nothing to do with the objects that were lost.
        const Errc code = result.error().code;
        if (code == Errc::bad_input || (code == Errc::failed && !is_interrupted())) return result;
        // Another attempt can end differently only if this one has found more objects to be lost.
        if (reader->lost_objects() == lost || is_interrupted()) return reader->explain(result.error());
    }
}

/// Names the generations in `from`, or returns an empty string if it is not a backup directory that has any.
std::string describe_generations(const std::string& from) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    if (!backup::is_backup_dir(files, from)) return {};
    const auto names = backup::Generations(files, from).list();
    if (!names || names->empty()) return {};
    return fmt::format("the directory also has {}, of which the newest is {}",
                       format_count(names->size(), "earlier backup"),
                       shell_quote((fs::path(from) / names->back()).string()));
}

Result<Report> snapshot_restore(const Context& context, const RestoreOptions& given) {
    if (backup::is_bucket_location(given.dir))
        return error(Errc::bad_input, "the new cluster needs a local directory, not an S3 location",
                     "raftctl snapshot restore s3://BUCKET/PREFIX DIR");

    if (!given.unless_saved.empty()) TRY_VOID(check_no_later_backup(given.unless_saved, context.timeout));

    // The source may be given as a member's name, and the target as a symbolic link.
    RestoreOptions options = given;
    const bool is_bucket = backup::is_bucket_location(given.from);
    if (!given.is_from_stdin() && !is_bucket) {
        TRY(from, resolve_data_path(context, given.from));
        options.from = from;
    }
    if (std::error_code ec; !given.dir.empty() && fs::is_symlink(normalize_restore_path(given.dir), ec)) {
        TRY(dir, follow_argument(normalize_restore_path(given.dir)));
        options.dir = dir;
    }

    Result<Report> report =
        is_bucket ? restore_from_bucket(context, options) : execute_restore(context, options, nullptr);

    // After a mistake, the user needs an earlier backup, and may never have seen the output of the save that kept it.
    const std::string earlier = is_bucket || given.is_from_stdin() ? "" : describe_generations(options.from);
    if (report) return report->note(earlier);

    Error failure = backup::with_upgrade_hint(report.error());
    const bool is_backup_lacking = failure.code == Errc::not_found || failure.code == Errc::damaged;
    if (is_backup_lacking && !earlier.empty()) failure.hint += (failure.hint.empty() ? "" : "; ") + earlier;
    return failure;
}

void add_restore_flags(Command& command, RestoreOptions& options, const std::string& voters) {
    Flag nodes = command.add_number("--nodes N", options.nodes,
                                    "create this many voters on this machine; default: " + voters, {1});
    Flag file = command.add_string("--config FILE", options.config,
                                   "cluster.toml for the new cluster; only its data keys may differ between machines");
    command.add_string(
        "--to LOCATION", options.to,
        "restore only complete batches up to an LSN, @TIME or -2h; a point inside a snapshot drops producers and "
        "cursors; end restores everything");
    Flag port = command.add_number("--base-port N", options.base_port,
                                   "first peer port to try, which may be one of the original's", {1024, 32000});
    file.excludes(nodes).excludes(port);
    if (options.recover) port.needs(nodes);  // a single member keeps its addresses
    command.add_flag("--yes", options.yes, "do not ask for confirmation");
}

}  // namespace

void add_snapshot_restore(Command& snapshot) {
    Command& restore =
        snapshot.add_subcommand({.name = "restore",
                                 .summary = "create a new cluster from a backup or a stopped member",
                                 .examples = "raftctl snapshot restore backup.tar fresh\n"
                                             "raftctl snapshot restore s3://backups/demo fresh --config cluster.toml "
                                             "--to @2026-11-20T10:00Z",
                                 .is_local = true});
    RestoreOptions& options = restore.set_handler(snapshot_restore);

    restore
        .add_string(
            "FILE", options.from,
            "a backup file, directory or s3:// location, `-` for standard input, or a stopped member's data directory")
        .required();
    restore.add_string("DIR", options.dir, "new or empty directory for the cluster").required();
    restore.add_flag("--dry-run", options.dry_run, "only verify FILE; for a stopped member, also summarize its log");
    restore.add_string("--unless-saved URL", options.unless_saved,
                       "fail if this s3:// location, meant for the new cluster's backup, already contains one");
    add_restore_flags(restore, options, "the original number");
}

void add_recover(Command& raftctl) {
    Command& recover =
        raftctl.add_subcommand({.name = "recover",
                                .arguments = "SOURCE",
                                .group = "running",
                                .summary = "replace a cluster that has permanently lost its quorum",
                                .examples = "raftctl recover --force-new-cluster n1/data --dry-run\n"
                                            "raftctl recover --force-new-cluster s3://backups/demo --yes",
                                .is_local = true});
    RestoreOptions& options = recover.set_handler(snapshot_restore, {.recover = true});

    recover
        .add_string(
            "SOURCE", options.from,
            "data directory of a stopped member, such as n1/data, or a backup file, directory or s3:// location")
        .required();
    recover
        .add_flag("--force-new-cluster", options.force_new_cluster,
                  "acknowledge that records may be lost, and that the result stops the original's members for good; "
                  "to rehearse, use snapshot restore")
        .required();
    recover.add_string("--into DIR", options.dir,
                       "directory for the new cluster; default: the old directory name with -recovered appended");
    recover.add_flag("--dry-run", options.dry_run,
                     "only show the term, last entry and commit index, to compare survivors and backups");
    add_restore_flags(recover, options, "only the surviving member, at its old addresses");
}

}  // namespace raftd::cli
