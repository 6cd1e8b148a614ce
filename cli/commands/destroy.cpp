// `raftctl destroy`: removes this machine's part of a stopped cluster; only what raftctl and raftd make.
#include <sys/stat.h>

#include <algorithm>
#include <filesystem>

#include "cli/cluster/consent.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/services.h"
#include "cli/files/files.h"
#include "cli/files/folders.h"
#include "cli/files/tls_files.h"
#include "cli/text/flags.h"
#include "conf/load.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

Result<void> check_stopped(const std::vector<LocalMember>& members) {
    for (const LocalMember& member : members) {
        const pid_t process = running_process(member);
        TRY_VOID(check_own(member, process));
        if (process != 0)
            return error(Errc::conflict, member.spec.name + " runs", "raftctl stop && raftctl destroy");
    }
    return {};
}

using Lock = std::optional<io::asio::DirectoryLock>;

/// While the user was asked, a service or a boot may have started a member. From here on none can start.
Result<std::vector<Lock>> lock_all(const std::vector<LocalMember>& members) {
    std::vector<Lock> locks;
    for (const LocalMember& member : members) {
        auto lock = take_lock(member.data_dir);
        if (!lock && lock.error().code != Errc::not_found) return lock.error();  // that: nothing is there
        locks.emplace_back();
        if (lock) locks.back().emplace(std::move(*lock));
    }
    return locks;
}

/// Where the data lies is known, and all of it can be removed: nothing is worse than half of it.
Result<void> check_removable(const LocatedCluster& found, const std::vector<LocalMember>& members) {
    TRY_VOID(check_place(found.folder));
    std::error_code fault;
    for (const LocalMember& member : members) {
        if (fs::exists(member.config_file(), fault))
            if (auto settings = conf::load_node_settings(member.config_file()); !settings)
                return settings.error();
        TRY_VOID(check_place(member.folder));
        for (const char* part : {"", "wal", "snapshot", "state"})
            if (const fs::path folder = fs::path(member.data_dir) / part; fs::exists(folder, fault))
                TRY_VOID(check_place(folder));
    }
    return {};
}

/// Members that were removed from the cluster, whose folders are still here.
std::vector<LocalMember> former_members(const LocatedCluster& found) {
    std::vector<LocalMember> former = members_made_here(found);
    std::erase_if(former, [&](const LocalMember& one) {
        return std::ranges::any_of(found.spec->members,
                                   [&](const auto& member) { return member.data == one.spec.data; });
    });
    return former;
}

/// Settings and links may lead out of the cluster's folder, to a disk of its own; in a copy of that folder
/// they lead to the original's data. We can't tell the two apart, so what lies outside stays.
bool lies_inside(const fs::path& folder, const fs::path& path) {
    std::error_code fault;
    const fs::path way =
        fs::weakly_canonical(path, fault).lexically_relative(fs::weakly_canonical(folder, fault));
    return !way.empty() && *way.begin() != "..";
}

/// Of its files, holes not counted.
uint64_t bytes_in(const std::string& folder) {
    uint64_t bytes = 0;
    std::error_code fault;
    for (fs::recursive_directory_iterator at(folder, fault), end; !fault && at != end; at.increment(fault)) {
        struct stat status {};
        if (::lstat(at->path().c_str(), &status) == 0) bytes += static_cast<uint64_t>(status.st_blocks) * 512;
    }
    return bytes;
}

std::string loss_of(const LocatedCluster& found, const std::vector<LocalMember>& members,
                    const std::vector<LocalMember>& former) {
    uint64_t bytes = 0;
    for (const LocalMember& member : members)
        if (lies_inside(found.folder, member.data_dir)) bytes += bytes_in(member.data_dir);
    std::string text = "remove all data of " + counted(members.size(), "member") + " of " + found.spec->name +
                       " in " + found.folder + ", " + text_of_bytes(bytes);
    for (const LocalMember& one : former)
        text += (&one == &former.front() ? "; what stays: " : ", ") + printable(one.spec.data) +
                ", the folder of a former member";
    return text;
}

void remove_data(const std::string& data_dir) {
    for (const char* name : {"wal", "snapshot", "state"}) remove_tree(fs::path(data_dir) / name);
    for (const char* name : {"boots", "boots.tmp", "admin.sock", "identity.toml", "LOCK"})
        remove_file(fs::path(data_dir) / name);
}

void remove_member(const LocalMember& member, bool with_data, Lock& lock) {
    if (with_data) remove_data(member.data_dir);
    lock.reset();  // an open file keeps its folder on some file systems
    if (with_data) remove_file(member.data_dir);
    std::error_code fault;
    if (const fs::path link = fs::path(member.folder) / "data"; fs::is_symlink(link, fault))
        remove_file(link);
    for (const char* name : {"raftd.toml", "raftd.log", "raftd.log.1", "raftd.pid", "raftgate.log",
                             "raftgate.log.1", "raftgate.pid", "gateway.toml", "LOCK"})
        remove_file(fs::path(member.folder) / name);
    remove_file(member.folder);
}

/// " a b".
std::string names_in(const std::string& folder) {
    std::error_code none;
    std::vector<std::string> names;
    for (const auto& entry : fs::directory_iterator(folder, none)) names.push_back(entry.path().filename());
    std::sort(names.begin(), names.end());
    std::string text;
    for (const std::string& name : names) text += " " + printable(name);
    return text;
}

/// A cluster in a folder above is found, as git does it. That isn't enough to remove it: run twice, the
/// command would remove the next one up.
Result<void> check_named(const Context& context, const LocatedCluster& found) {
    std::error_code fault;
    if (!context.cluster.empty() || found.origin.starts_with('$') ||
        fs::equivalent(found.folder, fs::current_path(fault), fault))
        return {};
    return error(Errc::bad_input, "there is no cluster in this folder, but one above it, in " + found.folder,
                 context.typed + " --cluster " + shell_word(found.folder));
}

Exit destroy(const Context& context, const Consent& consent) {
    auto found = find_local_cluster(context);
    if (!found) return fail(context, found.error());
    auto lock = FolderLock::take(found->folder, context.timeout);
    if (!lock) return fail(context, lock.error());
    auto members = local_members(*found, {});
    if (!members) return fail(context, members.error());
    Result<void> allowed = check_named(context, *found);
    if (allowed) allowed = check_meant(context, *found, Meant::folder);
    if (allowed) allowed = check_stopped(*members);
    if (allowed) allowed = check_removable(*found, *members);
    if (!allowed) return fail(context, allowed.error());
    const std::vector<LocalMember> former = former_members(*found);
    if (auto ended = refused(context, *found, consent, loss_of(*found, *members, former), found->spec->name))
        return *ended;
    for (const LocalMember& member : *members) say_enabled(context, member);
    auto locks = lock_all(*members);
    if (!locks) return fail(context, locks.error());
    if (auto gates = stop_gates(context, *members); !gates) return fail(context, gates.error());
    std::error_code fault;
    // Members on other machines go on, and only the authority here can sign for them.
    const bool last = members->size() == found->spec->members.size();
    for (const fs::path& folder :
         last ? tls_folders(found->folder, *found->spec) : member_tls_folders(found->folder, *found->spec))
        remove_certificates(folder);
    for (const LocalMember& member : *members) {
        const bool inside = lies_inside(found->folder, member.data_dir);
        if (!inside)
            note(context, member.data_dir + " lies outside of " + found->folder +
                              ", and was kept: remove it by hand if no other cluster uses it");
        remove_member(member, inside, locks->at(static_cast<size_t>(&member - members->data())));
    }
    remove_file(found->file);
    if (fs::exists(fs::symlink_status(found->file, fault)))
        return fail(context, error(Errc::io, "can't remove " + found->file));
    remove_file(found->folder);  // only when nothing else is in it
    std::string left = names_in(found->folder);
    if (context.output != Output::text)
        print_json(Json::object().add("destroyed", found->spec->name));
    else
        note(context,
             found->spec->name + " is gone" +
                 (left.empty() ? "" : "; what no member needed is left in " + found->folder + ":" + left));
    if (!former.empty()) {
        std::string remove = "rm -r";
        for (const LocalMember& one : former) remove += " " + shell_word(one.folder);
        note(context, "what former members had is still there");
        note_hint(context, remove);
    }
    return finish_output(context, Exit::done);
}

}  // namespace

void add_destroy(Command& raftctl) {
    Command& command = raftctl.add({.name = "destroy",
                                    .group = "running",
                                    .summary = "remove a stopped cluster and all its data",
                                    .examples = "raftctl destroy\nraftctl stop && raftctl destroy --yes"});
    command.consent(command.runs(destroy));
}

}  // namespace raftd::cli
