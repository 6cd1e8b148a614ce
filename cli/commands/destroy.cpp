// `raftctl destroy`: removes this machine's part of a stopped cluster; only what raftctl and raftd make.
#include <sys/stat.h>

#include <algorithm>
#include <filesystem>

#include "cli/cluster/confirm.h"
#include "cli/cluster/gateways.h"
#include "cli/files/directories.h"
#include "cli/files/files.h"
#include "cli/files/tls_files.h"
#include "cli/framework/flags.h"
#include "cli/local/systemd.h"
#include "conf/load.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

Result<void> check_stopped(const std::vector<LocalMember>& members) {
    for (const LocalMember& member : members) {
        const pid_t pid = running_pid(member);
        TRY_VOID(check_process_matches(member, pid));
        if (pid != 0)
            return error(Errc::conflict, member.spec.name + " runs", "raftctl stop && raftctl destroy");
    }
    return {};
}

using OptionalLock = std::optional<io::asio::DirectoryLock>;

/// While the user was asked, a service or a boot may have started a member. From here on none can start.
Result<std::vector<OptionalLock>> lock_members(const std::vector<LocalMember>& members) {
    std::vector<OptionalLock> locks;
    for (const LocalMember& member : members) {
        auto lock = acquire_dir_lock(member.data_dir);
        if (!lock && lock.error().code != Errc::not_found) return lock.error();  // that: nothing is there
        locks.emplace_back();
        if (lock) locks.back().emplace(std::move(*lock));
    }
    return locks;
}

/// Where the data lies is known, and all of it can be removed: nothing is worse than half of it.
Result<void> check_removable(const LocatedCluster& cluster, const std::vector<LocalMember>& members) {
    TRY_VOID(check_writable_dir(cluster.dir));
    std::error_code ec;
    for (const LocalMember& member : members) {
        if (fs::exists(member.config_file(), ec))
            if (auto settings = conf::load_node_settings(member.config_file()); !settings)
                return settings.error();
        TRY_VOID(check_writable_dir(member.dir));
        for (const char* subdir : {"", "wal", "snapshot", "state"})
            if (const fs::path dir = fs::path(member.data_dir) / subdir; fs::exists(dir, ec))
                TRY_VOID(check_writable_dir(dir));
    }
    return {};
}

/// Members that were removed from the cluster, whose folders are still here.
std::vector<LocalMember> find_former_members(const LocatedCluster& cluster) {
    std::vector<LocalMember> former = scan_member_dirs(cluster);
    std::erase_if(former, [&](const LocalMember& local) {
        return std::ranges::any_of(cluster.spec->members,
                                   [&](const auto& member) { return member.data == local.spec.data; });
    });
    return former;
}

/// Settings and links may lead out of the cluster's folder, to a disk of its own; in a copy of that folder
/// they lead to the original's data. We can't tell the two apart, so what lies outside stays.
bool is_inside_dir(const fs::path& dir, const fs::path& path) {
    std::error_code ec;
    const fs::path relative =
        fs::weakly_canonical(path, ec).lexically_relative(fs::weakly_canonical(dir, ec));
    return !relative.empty() && *relative.begin() != "..";
}

/// Of its files, holes not counted.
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
    std::string text = "remove all data of " + format_count(members.size(), "member") + " of " +
                       cluster.spec->name + " in " + cluster.dir + ", " + format_bytes(bytes);
    for (const LocalMember& local : former)
        text += (&local == &former.front() ? "; what stays: " : ", ") + escape_unprintable(local.spec.data) +
                ", the folder of a former member";
    return text;
}

void remove_data(const std::string& data_dir) {
    for (const char* name : {"wal", "snapshot", "state"}) remove_tree(fs::path(data_dir) / name);
    for (const char* name : {"boots", "boots.tmp", "admin.sock", "identity.toml", "LOCK"})
        remove_file(fs::path(data_dir) / name);
}

void remove_member(const LocalMember& member, bool with_data, OptionalLock& lock) {
    if (with_data) remove_data(member.data_dir);
    lock.reset();  // an open file keeps its folder on some file systems
    if (with_data) remove_file(member.data_dir);
    std::error_code ec;
    if (const fs::path link = fs::path(member.dir) / "data"; fs::is_symlink(link, ec)) remove_file(link);
    for (const char* name : {"raftd.toml", "raftd.log", "raftd.log.1", "raftd.pid", "raftgate.log",
                             "raftgate.log.1", "raftgate.pid", "gateway.toml", "LOCK"})
        remove_file(fs::path(member.dir) / name);
    remove_file(member.dir);
}

/// " a b".
std::string format_dir_entries(const std::string& dir) {
    std::error_code ec;
    std::vector<std::string> names;
    for (const auto& entry : fs::directory_iterator(dir, ec)) names.push_back(entry.path().filename());
    std::sort(names.begin(), names.end());
    std::string text;
    for (const std::string& name : names) text += " " + escape_unprintable(name);
    return text;
}

/// A cluster in a folder above is found, as git does it. That isn't enough to remove it: run twice, the
/// command would remove the next one up.
Result<void> check_explicit_target(const Context& context, const LocatedCluster& cluster) {
    std::error_code ec;
    if (!context.cluster.empty() || cluster.origin.starts_with('$') ||
        fs::equivalent(cluster.dir, fs::current_path(ec), ec))
        return {};
    return error(Errc::bad_input, "there is no cluster in this folder, but one above it, in " + cluster.dir,
                 context.command_line + " --cluster " + shell_quote(cluster.dir));
}

ExitCode run_destroy(const Context& context, const ConfirmOptions& confirm_options) {
    auto cluster = find_local_cluster(context);
    if (!cluster) return fail(context, cluster.error());
    auto lock = ClusterDirLock::acquire(cluster->dir, context.timeout);
    if (!lock) return fail(context, lock.error());
    auto members = local_members(*cluster, {});
    if (!members) return fail(context, members.error());
    Result<void> allowed = check_explicit_target(context, *cluster);
    if (allowed) allowed = check_unambiguous_target(context, *cluster, Scope::directory);
    if (allowed) allowed = check_stopped(*members);
    if (allowed) allowed = check_removable(*cluster, *members);
    if (!allowed) return fail(context, allowed.error());
    const std::vector<LocalMember> former = find_former_members(*cluster);
    if (auto exit = confirm(context, *cluster, confirm_options,
                            describe_destroy_loss(*cluster, *members, former), cluster->spec->name))
        return *exit;
    for (const LocalMember& member : *members) print_disable_unit_hint(context, member);
    auto locks = lock_members(*members);
    if (!locks) return fail(context, locks.error());
    if (auto stopped = stop_gateways(context, *members); !stopped) return fail(context, stopped.error());
    std::error_code ec;
    // Members on other machines go on, and only the authority here can sign for them.
    const bool is_whole_cluster = members->size() == cluster->spec->members.size();
    for (const fs::path& dir : is_whole_cluster ? all_tls_dirs(cluster->dir, *cluster->spec)
                                                : member_tls_dirs(cluster->dir, *cluster->spec))
        remove_certificates(dir);
    for (const LocalMember& member : *members) {
        const bool is_inside = is_inside_dir(cluster->dir, member.data_dir);
        if (!is_inside)
            print_note(context, member.data_dir + " lies outside of " + cluster->dir +
                                    ", and was kept: remove it by hand if no other cluster uses it");
        remove_member(member, is_inside, locks->at(static_cast<size_t>(&member - members->data())));
    }
    remove_file(cluster->file);
    if (fs::exists(fs::symlink_status(cluster->file, ec)))
        return fail(context, error(Errc::io, "can't remove " + cluster->file));
    remove_file(cluster->dir);  // only when nothing else is in it
    std::string leftovers = format_dir_entries(cluster->dir);
    if (context.output != Output::text)
        print_json(Json::object().add("destroyed", cluster->spec->name));
    else
        print_note(context, cluster->spec->name + " is gone" +
                                (leftovers.empty() ? ""
                                                   : "; what no member needed is left in " + cluster->dir +
                                                         ":" + leftovers));
    if (!former.empty()) {
        std::string remove_command = "rm -r";
        for (const LocalMember& local : former) remove_command += " " + shell_quote(local.dir);
        print_note(context, "what former members had is still there");
        print_hint(context, remove_command);
    }
    return finish_output(context, ExitCode::success);
}

}  // namespace

void add_destroy(Command& raftctl) {
    Command& command =
        raftctl.add_subcommand({.name = "destroy",
                                .group = "running",
                                .summary = "remove a stopped cluster and all its data",
                                .examples = "raftctl destroy\nraftctl stop && raftctl destroy --yes"});
    command.add_confirm_flags(command.set_handler(run_destroy));
}

}  // namespace raftd::cli
