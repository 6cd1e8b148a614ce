// `raftctl destroy` removes this machine's part of a stopped cluster. It deletes only files that raftctl and
// raftd created.
#include <sys/stat.h>

#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/files/directories.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/local/plans.h"
#include "cli/local/systemd.h"
#include "cli/tls/tls_files.h"
#include "conf/address_file.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "snapshot/file_names.h"
#include "snapshot/leveldb_store.h"
#include "wal/segment_file.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

using OptionalLock = std::optional<io::asio::DirectoryLock>;

/// Locks the data directories so that no member can start. Fails if a member is running, because a service
/// manager may have started one during the confirmation prompt.
Result<std::vector<OptionalLock>> lock_members(const std::vector<LocalMember>& members) {
    std::vector<OptionalLock> locks;
    for (const LocalMember& member : members) {
        auto lock = acquire_dir_lock(member.data_dir);
        if (!lock && lock.error().code != Errc::not_found) return lock.error();  // not_found: no directory
        locks.emplace_back();
        if (lock) locks.back().emplace(std::move(*lock));
    }
    return locks;
}

/// Checks that every data directory can be located and removed, to avoid leaving a half-deleted cluster, and that it
/// has the data that cluster.toml describes.
Result<void> check_removable(const LocatedCluster& cluster, const std::vector<LocalMember>& members) {
    TRY_VOID(check_writable_dir(cluster.dir));

    std::error_code ec;
    for (const LocalMember& member : members) {
        // Without valid settings, the location of the data directory is unknown.
        if (fs::exists(member.config_file(), ec))
            if (auto settings = conf::load_node_settings(member.config_file()); !settings) return settings.error();
        TRY_VOID(check_data_owner(cluster, member));
        TRY_VOID(check_writable_dir(member.dir));
        if (fs::exists(member.data_dir, ec)) TRY_VOID(check_writable_dir(fs::path(member.data_dir) / ""));
        for (const char* subdir : layout::kDataSubdirs)
            if (const fs::path dir = fs::path(member.data_dir) / subdir; fs::exists(dir, ec))
                TRY_VOID(check_writable_dir(dir));
    }
    return {};
}

/// Returns true if `path` resolves to a location inside `dir`. Data outside the cluster directory is never
/// deleted. A setting or symlink that points outside may refer to a dedicated disk, but in a copied cluster
/// directory it refers to the original's data, and the two cases are indistinguishable.
bool is_inside_dir(const fs::path& dir, const fs::path& path) {
    std::error_code ec;
    const fs::path relative = fs::weakly_canonical(path, ec).lexically_relative(fs::weakly_canonical(dir, ec));
    return !relative.empty() && *relative.begin() != "..";
}

/// Returns the bytes allocated to the files under `dir`. Holes in sparse files do not count.
uint64_t disk_usage(const std::string& dir) {
    uint64_t bytes = 0;
    std::error_code ec;
    for (fs::recursive_directory_iterator it(dir, ec), end; !ec && it != end; it.increment(ec)) {
        struct stat status {};
        if (::lstat(it->path().c_str(), &status) == 0) bytes += static_cast<uint64_t>(status.st_blocks) * 512;
    }
    return bytes;
}

std::string describe_destroy_loss(const LocatedCluster& cluster, const std::vector<LocalMember>& members,
                                  const std::vector<LocalMember>& former) {
    uint64_t bytes = 0;
    for (const LocalMember& member : members)
        if (is_inside_dir(cluster.dir, member.data_dir)) bytes += disk_usage(member.data_dir);

    std::string text =
        fmt::format("remove all data for {} of cluster {} in {} ({})", format_count(members.size(), "member"),
                    cluster.spec->name, cluster.dir, format_bytes(bytes));
    for (const LocalMember& local : former)
        text += fmt::format("{}{} (the directory of a former member)", &local == &former.front() ? ", but keep " : ", ",
                            escape_unprintable(local.spec.data));
    return text;
}

/// Names each directory in which data of `member` will remain, with the reason.
std::vector<std::string> describe_kept_data(const LocatedCluster& cluster, const LocalMember& member) {
    std::vector<std::string> kept;
    std::error_code ec;
    const auto keep_outside = [&](const std::string& dir) {
        kept.push_back(fmt::format("{} because it is outside {}", dir, cluster.dir));
    };

    if (!is_inside_dir(cluster.dir, member.dir)) keep_outside(fs::weakly_canonical(member.dir, ec).string());
    if (!is_inside_dir(cluster.dir, member.data_dir)) {
        if (kept.empty() || !is_inside_dir(member.dir, member.data_dir)) keep_outside(member.data_dir);
        return kept;
    }

    // The data directory is inside, but its subdirectories may be links, which are never followed.
    for (const char* name : layout::kDataSubdirs) {
        const fs::path link = fs::path(member.data_dir) / name;
        if (!fs::is_symlink(link, ec)) continue;
        const fs::path target = fs::weakly_canonical(link.parent_path() / fs::read_symlink(link, ec), ec);
        kept.push_back(
            fmt::format("{} because {} only links to it", escape_unprintable(target.string()), link.string()));
    }
    return kept;
}

/// Removes the files of a log, a snapshot or a key index from `dir`, but not those of other programs.
Result<void> remove_log_files(const fs::path& dir) {
    std::error_code ec;
    // A symbolic link is not followed, because its target may be another cluster's data.
    if (!fs::is_directory(fs::symlink_status(dir, ec))) return {};
    for (fs::directory_iterator entry(dir, ec), end; !ec && entry != end; entry.increment(ec)) {
        const std::string name = entry->path().filename().string();
        const bool is_segment = wal::parse_segment_name(name) || wal::is_temp_segment_name(name);
        if (is_segment || snapshot::is_snapshot_file_name(name) || snapshot::is_key_file_name(name))
            TRY_VOID(remove_file(entry->path()));
    }
    if (ec) return os_error(Errc::io, "cannot list " + dir.string(), ec.value());
    return {};
}

/// Removes the log, the snapshot, the key index and the state store.
Result<void> remove_data_subdirs(const fs::path& data_dir) {
    const ScopedImpersonation as_owner(data_dir);
    for (const char* name : {"wal", "snapshot", layout::kKeysDir}) TRY_VOID(remove_log_files(data_dir / name));
    if (std::error_code ec; fs::is_directory(fs::symlink_status(data_dir / "state", ec)))
        TRY_VOID(snapshot::LevelDbFactory((data_dir / "state").string()).remove());
    for (const char* name : layout::kDataSubdirs) TRY_VOID(remove_file(data_dir / name));
    return {};
}

Result<void> remove_data(const std::string& data_dir) {
    TRY_VOID(remove_data_subdirs(data_dir));
    for (const char* name : layout::kDataFiles) TRY_VOID(remove_file(fs::path(data_dir) / name));
    return {};
}

/// Removes those files of `member` that are inside the cluster directory.
Result<void> remove_member(const LocatedCluster& cluster, const LocalMember& member, OptionalLock& lock) {
    const bool with_data = is_inside_dir(cluster.dir, member.data_dir);
    if (with_data) TRY_VOID(remove_data(member.data_dir));
    lock.reset();  // some file systems cannot remove a directory that contains an open file
    if (with_data) TRY_VOID(remove_file(member.data_dir));

    // Of a member's directory outside the cluster directory, only a link to it is removed.
    std::error_code ec;
    if (!is_inside_dir(cluster.dir, member.dir)) {
        const bool is_own_link =
            fs::is_symlink(member.dir, ec) && is_inside_dir(cluster.dir, fs::path(member.dir).parent_path());
        return is_own_link ? remove_file(member.dir) : Result<void>();
    }

    if (const fs::path link = fs::path(member.dir) / "data"; fs::is_symlink(link, ec)) TRY_VOID(remove_file(link));
    for (const char* name : layout::kMemberFiles) TRY_VOID(remove_file(fs::path(member.dir) / name));
    return remove_file(member.dir);
}

/// Removes the certificates and the members, which `locks` has locked. cluster.toml is removed last, so that the
/// command can be repeated after a failure.
Result<void> remove_cluster(const Context& context, const LocatedCluster& cluster,
                            const std::vector<LocalMember>& members, std::vector<OptionalLock>& locks) {
    // If members remain on other machines, keep the certificate authority, which signs their certificates.
    const bool is_whole_cluster = members.size() == cluster.spec->members.size();
    for (const fs::path& dir :
         is_whole_cluster ? all_tls_dirs(cluster.dir, *cluster.spec) : member_tls_dirs(cluster.dir, *cluster.spec))
        if (is_inside_dir(cluster.dir, dir.parent_path())) TRY_VOID(remove_certificates(dir));

    for (size_t i = 0; i < members.size(); ++i) {
        for (const std::string& kept : describe_kept_data(cluster, members[i]))
            print_note(context, "kept " + kept + "; remove it manually if no other cluster uses it");
        TRY_VOID(remove_member(cluster, members[i], locks.at(i)));
    }

    TRY_VOID(remove_file(cluster.file));
    return remove_file(cluster.dir);
}

/// Returns the sorted names in `dir`, each preceded by a space.
std::string format_dir_entries(const std::string& dir) {
    std::error_code ec;
    std::vector<std::string> names;
    for (const auto& entry : fs::directory_iterator(dir, ec)) names.push_back(entry.path().filename());
    std::ranges::sort(names);
    std::string text;
    for (const std::string& name : names) text += " " + escape_unprintable(name);
    return text;
}

/// Fails if the cluster was found only by searching parent directories. Otherwise, running the command twice
/// could also destroy the next cluster up the tree.
Result<void> check_explicit_target(const Context& context, const LocatedCluster& cluster) {
    std::error_code ec;
    if (!context.cluster.empty() || cluster.origin.starts_with('$') ||
        fs::equivalent(cluster.dir, fs::current_path(ec), ec))
        return {};
    return error(Errc::bad_input,
                 "there is no cluster in this directory; the nearest cluster is in the parent directory " + cluster.dir,
                 command_line_with_flag(context, {"--cluster", cluster.dir}));
}

Report report_destroyed(const LocatedCluster& cluster, const std::vector<LocalMember>& former) {
    Report report(Json::object().add("destroyed", cluster.spec->name));
    const std::string leftovers = format_dir_entries(cluster.dir);
    report.note(
        fmt::format("destroyed {}{}", cluster.spec->name,
                    leftovers.empty() ? "" : fmt::format("; other files remain in {}:{}", cluster.dir, leftovers)));
    if (former.empty()) return report;

    std::string remove_command = "rm -r";
    for (const LocalMember& local : former) remove_command += " " + shell_quote(local.dir);
    return report.note("the directories of former members were kept", Formats::all).hint(remove_command, Formats::all);
}

Result<Report> run_destroy(const Context& context, const ConfirmOptions& confirm_options) {
    TRY(cluster, find_local_cluster(context, load_strictly));
    TRY(lock, ClusterDirLock::acquire(cluster.dir, context.timeout));
    TRY_VOID(check_explicit_target(context, cluster));
    TRY_VOID(check_unambiguous_target(context, cluster, Target::directory));

    const Survey survey = survey_machine(cluster, SurveyScope::all_users);
    TRY(plan, plan_destroy(survey));
    const auto& [members, former] = plan;
    TRY_VOID(check_removable(cluster, members));
    TRY_VOID(check_no_hidden_members(survey, members, {}));

    const std::string loss = describe_destroy_loss(cluster, members, former);
    if (auto end = confirm(context, cluster, confirm_options, loss, cluster.spec->name)) return *end;

    TRY_VOID(check_held_directories(cluster.dir));  // the prompt may have been open for a long time
    for (const LocalMember& member : members) print_disable_unit_hint(context, member);
    TRY(locks, lock_members(members));
    TRY_VOID(stop_gateways(context, members));

    if (const auto removed = remove_cluster(context, cluster, members, locks); !removed)
        return wrap_error(removed.error(), removed.error().code,
                          fmt::format("{} was only partly destroyed: {}", cluster.spec->name, removed.error().message),
                          "correct the cause, then run " + command_line(context));
    return report_destroyed(cluster, former);
}

}  // namespace

void add_destroy(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "destroy",
                                               .group = "running",
                                               .summary = "remove a stopped cluster and all its data",
                                               .examples = "raftctl destroy\nraftctl stop && raftctl destroy --yes",
                                               .is_local = true});
    command.add_confirm_flags(command.set_handler(run_destroy));
}

}  // namespace raftd::cli
