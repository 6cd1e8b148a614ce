#include "cli/local/local_member.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <deque>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <set>
#include <sstream>

#include "base/format.h"
#include "base/layout.h"
#include "cli/files/files.h"
#include "cli/files/owner.h"
#include "cli/local/ports.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr std::streamsize kIdentityBytesMax = 64 << 10;  // a valid file has a few hundred bytes

/// Opens `path` only if it is a regular file. Another user could substitute a FIFO, which would block
/// forever.
std::ifstream open_regular_file(const std::string& path) {
    std::error_code ec;
    return fs::is_regular_file(path, ec) ? std::ifstream(path, std::ios::binary) : std::ifstream();
}

/// Rejects a path to another user's directory. Following it would let a member's owner trick root into
/// stopping, starting or removing another cluster.
Error foreign_owner_error(const std::string& file, const std::string& dir) {
    return error(
        Errc::denied, fmt::format("{} points to {}, which belongs to another user; nothing was changed", file, dir),
        fmt::format("check who edited {}; if the path is correct, give the file and the directory the same owner",
                    file));
}

std::string missing_dir_message(const conf::MemberSpec& member) {
    return fmt::format("the data directory {} for member {} is missing", member.data, member.name);
}
std::string missing_dir_hint(const conf::MemberSpec& member) {
    return "restore it or mount its disk; if it is lost: raftctl member replace " + member.name;
}

ListedMember locate_listed_member(const LocatedCluster& cluster, const conf::MemberSpec& spec) {
    ListedMember listed{{spec, conf::resolve_relative_to_file(cluster.file, spec.data), {}}};
    LocalMember& member = listed.member;
    std::error_code ec;
    listed.is_draft = spec.id == NodeId{} && !fs::exists(member.config_file(), ec) && !ec;
    listed.has_dir = !spec.data.empty() && fs::is_directory(member.dir, ec);
    if (!listed.has_dir) return listed;

    if (!can_redirect_to(cluster.dir, member.dir)) {
        listed.refusal = foreign_owner_error(cluster.file, member.dir);
        return listed;
    }

    member.data_dir = member_data_dir(member.dir);
    if (fs::exists(member.data_dir, ec) && !can_redirect_to(member.dir, member.data_dir))
        listed.refusal = foreign_owner_error(member.config_file(), member.data_dir);
    return listed;
}

Result<void> check_names_are_listed(const conf::ClusterSpec& spec, const std::vector<std::string>& names) {
    std::vector<std::string_view> known;
    for (const conf::MemberSpec& member : spec.members) known.push_back(member.name);

    for (const std::string& name : names) {
        if (std::ranges::find(known, name) != known.end()) continue;
        const auto closest = conf::closest_match(name, known);
        return error(Errc::not_found, fmt::format("{} has no member named `{}`", spec.name, name),
                     closest ? fmt::format("did you mean {}?", *closest) : "raftctl status lists the members");
    }
    return {};
}

}  // namespace

void warn_of_missing_dirs(const Context& context, const LocatedCluster& cluster,
                          const std::function<bool(const std::string& name)>& is_member) {
    for (const conf::MemberSpec& member : cluster.spec->members) {
        if (member.data.empty() || (is_member && !is_member(member.name))) continue;
        const fs::path dir = conf::resolve_relative_to_file(cluster.file, member.data);
        const std::string if_new = is_member ? "" : fmt::format("; if {} is new: raftctl member apply", member.name);
        const std::string warning =
            fmt::format("{}: {}{}", missing_dir_message(member), missing_dir_hint(member), if_new);
        std::error_code ec;
        if (member.id != NodeId{}) {
            if (!fs::exists(dir, ec)) print_warning(context, warning);
            continue;
        }

        // In a file without a base, only the member's directory has its ID, so a member that has lost it looks like
        // one that has not been added yet. Such a file may also have `data` for the members of other machines.
        if (conf::has_config_index(*cluster.spec) || fs::exists(dir / layout::kSettingsFile, ec) || ec) continue;
        if (probe_listen_errno(member.peer) != EADDRNOTAVAIL) print_warning(context, warning);
    }
}

std::vector<ListedMember> locate_listed_members(const LocatedCluster& cluster) {
    std::vector<ListedMember> listed;
    for (const conf::MemberSpec& spec : cluster.spec->members) listed.push_back(locate_listed_member(cluster, spec));
    return listed;
}

bool is_member_selected(const std::vector<std::string>& names, const std::string& name) {
    return names.empty() || std::ranges::find(names, name) != names.end();
}

Result<std::vector<LocalMember>> select_local_members(const LocatedCluster& cluster,
                                                      const std::vector<ListedMember>& listed,
                                                      const std::vector<std::string>& names) {
    TRY_VOID(check_names_are_listed(*cluster.spec, names));

    std::vector<LocalMember> members;
    for (const ListedMember& entry : listed) {
        const conf::MemberSpec& spec = entry.member.spec;
        if (!is_member_selected(names, spec.name)) continue;

        // A member that cannot run here is an error only if the user has asked for it by name.
        if (names.empty() && (entry.is_draft || !entry.has_dir)) continue;
        if (spec.data.empty())
            return error(Errc::not_found, spec.name + " is not on this machine",
                         "run this command on the machine that hosts " + spec.peer);
        if (!entry.has_dir) return error(Errc::not_found, missing_dir_message(spec), missing_dir_hint(spec));
        if (entry.refusal) return *entry.refusal;
        members.push_back(entry.member);
    }

    if (members.empty())
        return error(Errc::not_found, fmt::format("no member of {} is on this machine", cluster.spec->name),
                     "see `data` in " + cluster.file);
    return members;
}

Result<std::vector<LocalMember>> local_members(const LocatedCluster& cluster, const std::vector<std::string>& names) {
    // The disks of the other members are left alone, because one of them may hang.
    std::vector<ListedMember> listed;
    for (const conf::MemberSpec& spec : cluster.spec->members)
        if (is_member_selected(names, spec.name)) listed.push_back(locate_listed_member(cluster, spec));
    return select_local_members(cluster, listed, names);
}

Result<std::string> resolve_data_path(const Context& context, const std::string& argument) {
    const auto exists = [](const fs::path& path) {
        std::error_code ec;  // a path that cannot be examined may exist
        return fs::exists(path, ec) || ec;
    };

    const fs::path path = argument;
    const bool has_data = exists(path / layout::kIdentityFile) || exists(member_data_dir(path));
    const bool is_found_here = has_data && context.cluster.empty() && !exists(path / layout::kSupersededFile);
    if (argument.empty() || path.is_absolute() || is_found_here) return argument;

    const auto cluster = load_cluster_file(context);
    if (!cluster && !context.cluster.empty() && !exists(path)) return cluster.error();
    if (!cluster) return argument;

    // A member's name stands for its data directory, unless a regular file has that name.
    std::error_code ec;
    if (conf::find_member(*cluster->spec, argument) != nullptr && !fs::is_regular_file(path, ec)) {
        TRY(members, local_members(*cluster, {argument}));
        return members.front().data_dir;
    }

    const fs::path in_cluster = cluster->dir / path;
    return !exists(path) && exists(in_cluster) ? in_cluster.string() : argument;
}

std::set<std::string> list_candidate_dirs(const LocatedCluster& cluster) {
    std::set<std::string> dirs;
    for (const conf::MemberSpec& spec : cluster.spec->members)
        if (!spec.data.empty()) dirs.insert(spec.data);

    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(cluster.dir, ec))
        if (entry.is_directory(ec)) dirs.insert(entry.path().filename().string());
    return dirs;
}

std::vector<LocalMember> read_member_dirs(const LocatedCluster& cluster, const std::set<std::string>& dirs) {
    std::vector<LocalMember> members;
    for (const std::string& dir : dirs) {
        LocalMember member{{}, conf::resolve_relative_to_file(cluster.file, dir), {}};
        if (!can_redirect_to(cluster.dir, member.dir)) continue;
        member.data_dir = member_data_dir(member.dir);
        if (!can_redirect_to(member.dir, member.data_dir)) continue;

        std::ifstream file = open_regular_file(layout::identity_file(member.data_dir));
        std::string text(size_t{kIdentityBytesMax}, '\0');
        text.resize(static_cast<size_t>(file.read(text.data(), kIdentityBytesMax).gcount()));
        const auto identity = snapshot::parse_identity(text);
        if (!identity || identity->cluster_id != cluster.spec->id) continue;

        member.spec.id = identity->id;
        member.spec.name = identity->name;
        member.spec.data = dir;
        std::error_code ec;
        member.is_superseded = fs::exists(fs::path(member.dir) / layout::kSupersededFile, ec);
        members.push_back(std::move(member));
    }
    return members;
}

std::vector<LocalMember> scan_member_dirs(const LocatedCluster& cluster) {
    return read_member_dirs(cluster, list_candidate_dirs(cluster));
}

Result<void> check_member_dirs(const LocatedCluster& cluster, const std::vector<std::string>& names) {
    if (!cluster.spec) return {};
    return match_member_dirs(cluster, scan_member_dirs(cluster), names);
}

Result<void> match_member_dirs(const LocatedCluster& cluster, const std::vector<LocalMember>& on_disk,
                               const std::vector<std::string>& names) {
    const auto make_error = [&](std::string message) {
        return error(Errc::bad_input, std::move(message) + "; nothing was changed", "correct it in " + cluster.file);
    };

    for (const conf::MemberSpec& member : cluster.spec->members) {
        if (member.data.empty() || !is_member_selected(names, member.name)) continue;
        const std::string data = fmt::format("data = \"{}\" for {}", member.data, member.name);

        // IDs only increase. A higher ID on disk comes from an interrupted replacement, which repeating the
        // command completes.
        const auto is_same_member = [&](const LocalMember& local) {
            if (local.spec.name != member.name) return false;
            return member.id == NodeId{} ? !local.is_superseded : local.spec.id >= member.id;
        };

        const auto in_dir =
            std::ranges::find(on_disk, member.data, [](const LocalMember& local) { return local.spec.data; });
        if (in_dir == on_disk.end()) {
            // Missing data may be lost or not created yet. It is an error only if another directory has it.
            const auto other = std::ranges::find_if(on_disk, is_same_member);
            if (other == on_disk.end()) continue;
            Error wrong = make_error(
                fmt::format("{} is wrong: the data directory for {} is {}", data, member.name, other->spec.data));
            wrong.hint += ": data = " + conf::toml_quote(other->spec.data);
            return wrong;
        } else if (in_dir->spec.name != member.name) {
            return make_error(
                fmt::format("{} is the data directory for {}, and members cannot be renamed", data, in_dir->spec.name));
        } else if (member.id == NodeId{} && in_dir->is_superseded) {
            return make_error(
                fmt::format("{} is the directory of a former member, and its file `{}` names no usable "
                            "successor",
                            data, layout::kSupersededFile));
        } else if (!is_same_member(*in_dir)) {
            // The name matches, so the directory has the lower ID of an earlier member.
            Error mismatch = make_error(fmt::format("{} has ID {}, not {}", member.name, in_dir->spec.id, member.id));
            mismatch.hint = fmt::format(
                "if {0} was replaced, {1} has its former data: mount the current disk there, or move that data away "
                "and run raftctl member replace {0}; if the ID is a typing error, {2}",
                member.name, in_dir->data_dir, mismatch.hint);
            return mismatch;
        }
    }
    return {};
}

std::optional<snapshot::Identity> read_identity(const std::string& data_dir) {
    const auto text = conf::read_text_file(layout::identity_file(data_dir));
    const auto identity = text ? snapshot::parse_identity(*text) : text.error();
    return identity ? std::optional(*identity) : std::nullopt;
}

Result<void> check_data_owner(const LocatedCluster& cluster, const LocalMember& member) {
    const auto identity = read_identity(member.data_dir);
    if (!identity) return {};
    return snapshot::check_owner(*identity, member.data_dir, cluster.spec->id, member.spec.name);
}

Result<void> check_cluster_name(const conf::ClusterSpec& spec, const std::string& file, const std::string& name) {
    if (spec.name == name) return {};
    return error(Errc::bad_input,
                 fmt::format("the cluster's name is {}, not {}, and cannot be changed", name, spec.name),
                 "correct [cluster] name in " + file);
}

Result<std::string> find_program(const std::string& name) {
    std::error_code ec;
    fs::path sibling = fs::read_symlink("/proc/self/exe", ec).parent_path() / name;
    if (!ec && ::access(sibling.c_str(), X_OK) == 0) return sibling.string();

    const char* path = std::getenv("PATH");
    std::istringstream dirs(path == nullptr ? "" : path);
    for (std::string dir; std::getline(dirs, dir, ':');)
        if (!dir.empty() && ::access((dir + "/" + name).c_str(), X_OK) == 0) return dir + "/" + name;
    return error(Errc::not_found,
                 fmt::format("cannot find the program {}: it is neither next to raftctl nor in PATH", name));
}

std::vector<std::string> list_black_boxes(const LocalMember& member) {
    std::vector<std::string> paths;  // `blackbox-SECONDS.bin` sorts chronologically
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(member.dir, ec)) {
        std::error_code entry_ec;
        const std::string name = entry.path().filename().string();
        const bool is_black_box = name.starts_with("blackbox-") && name.ends_with(".bin");
        if (is_black_box && entry.is_regular_file(entry_ec) && !entry.is_symlink(entry_ec))
            paths.push_back(entry.path().string());
    }

    std::sort(paths.rbegin(), paths.rend());
    return paths;
}

std::vector<std::string> read_last_lines(const std::string& path, size_t count) {
    std::ifstream file = open_regular_file(path);
    std::deque<std::string> lines;
    for (std::string line; std::getline(file, line);) {
        lines.push_back(std::move(line));
        if (lines.size() > count) lines.pop_front();
    }
    return {lines.begin(), lines.end()};
}

std::optional<LocalMember> find_local_member(const LocatedCluster& cluster, const std::string& name) {
    if (find_listed_member(cluster, name) == nullptr) return std::nullopt;
    auto local = local_members(cluster, {name});
    return local ? std::optional(std::move(local->front())) : std::nullopt;
}

}  // namespace raftd::cli
