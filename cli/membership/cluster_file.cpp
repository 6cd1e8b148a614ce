#include "cli/membership/cluster_file.h"

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <sstream>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/gateways.h"
#include "cli/files/directories.h"
#include "cli/files/files.h"
#include "cli/local/local_member.h"
#include "cli/local/ports.h"
#include "cli/local/supervision.h"
#include "conf/config_index.h"
#include "conf/edit.h"
#include "conf/listeners.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr Duration kFileLockTimeout = seconds(10);

bool is_same_spec(const conf::MemberSpec& a, const conf::MemberSpec& b) {
    return a.id == b.id && a.name == b.name && a.peer == b.peer && a.client == b.client && a.learner == b.learner &&
           a.priority == b.priority;
}

/// Converts `list` to cluster.toml entries. During a replacement, two members have the same name. The file
/// keeps the old member, which can be started however the change turns out.
std::vector<conf::MemberSpec> to_member_specs(const pb::MemberList& list) {
    std::vector<conf::MemberSpec> specs;
    for (const pb::MemberInfo& info : list.members()) {
        auto is_predecessor = [&](const pb::MemberInfo& other) {
            return other.name() == info.name() && other.id() < info.id();
        };
        if (std::ranges::none_of(list.members(), is_predecessor)) specs.push_back(to_member_spec(info));
    }
    return specs;
}

const conf::MemberSpec* find_spec(const std::vector<conf::MemberSpec>& members, NodeId id) {
    for (const conf::MemberSpec& member : members)
        if (member.id == id) return &member;
    return nullptr;
}

/// Returns the local directory of a member that is new to the file, or an empty string if there is none. If a
/// directory was copied, the copy with the running daemon is chosen.
std::string find_member_dir(const LocatedCluster& cluster, const conf::MemberSpec& member,
                            const std::vector<conf::MemberSpec>& edited_members) {
    if (const conf::MemberSpec* edited = find_spec(edited_members, member.id)) return edited->data;

    std::vector<LocalMember> candidates = scan_member_dirs(cluster);
    std::erase_if(candidates, [&](const LocalMember& local) { return local.spec.id != member.id; });
    for (const LocalMember& local : candidates)
        if (candidates.size() == 1 || visible_pid(find_process(daemon_of(local)))) return local.spec.data;
    return {};
}

/// Returns true if `block`, of the cluster.toml `file`, names a directory that does not exist.
bool names_missing_dir(const conf::MemberSpec& block, const std::string& file) {
    std::error_code ec;
    return !block.data.empty() && !std::filesystem::exists(conf::resolve_relative_to_file(file, block.data), ec) && !ec;
}

struct ClusterFile {
    std::string path, text;
    conf::ClusterSpec spec;
};

Result<ClusterFile> read_cluster_file(const std::string& path) {
    TRY(text, conf::read_text_file(path));
    std::vector<conf::Problem> problems;
    conf::ClusterSpec spec = conf::parse_cluster_spec(text, path, problems);
    if (!problems.empty()) return conf::problems_to_error(problems);
    return ClusterFile{path, std::move(text), std::move(spec)};
}

/// Copies `http` and `kafka` from the previous file, because the cluster does not store them. A listener that shared a
/// non-loopback host with its member moves with that member. Turning off a gateway also turns off its Kafka listener.
void preserve_listeners(const conf::ClusterSpec& before, conf::ClusterSpec& spec) {
    for (conf::MemberSpec& member : spec.members) {
        const conf::MemberSpec* old = conf::find_member(before, member.name);
        if (old == nullptr) continue;

        const auto from = conf::parse_host_port(old->client), to = conf::parse_host_port(member.client);
        for (const conf::ListenerKey& key : conf::kListenerKeys) {
            std::string& address = member.*key.address;
            if (!address.empty()) continue;
            address = old->*key.address;

            const auto parsed = conf::parse_host_port(address);
            const bool is_on_old_host = parsed && from && parsed->host == from->host;
            if (is_on_old_host && to && !conf::is_loopback(address))
                address = conf::format_host_port(conf::HostPort{to->host, parsed->port});
        }

        if (conf::has_kafka_listener(member) && !conf::has_gateway(member)) member.kafka = conf::kListenerOff;
    }
}

/// Removes from `spec` what the author of `before`, a file without `config_index`, has chosen to omit.
void omit_generated_keys(const ClusterFile& before, conf::ClusterSpec& spec) {
    spec.config_index = conf::kNoConfigIndex;
    for (conf::MemberSpec& member : spec.members) {
        const conf::MemberSpec* block = conf::find_member(before.spec, member.name);
        if (block == nullptr || block->id == NodeId{}) member.id = NodeId{};

        // The directory may be meant for another machine that shares the file.
        if (block != nullptr && member.data.empty() && names_missing_dir(*block, before.path))
            member.data = block->data;
    }
}

Result<std::string> render_edit(const ClusterFile& before, conf::ClusterSpec spec) {
    if (!conf::has_config_index(before.spec)) omit_generated_keys(before, spec);
    preserve_listeners(before.spec, spec);
    return conf::edit_cluster_toml(before.text, spec);
}

Result<void> write_cluster_file(const ClusterFile& before, conf::ClusterSpec spec) {
    TRY(edited, render_edit(before, std::move(spec)));
    return edited == before.text ? Result<void>() : replace_file(before.path, edited);
}

/// Gives each block without an ID the ID of the member of `current` that has its name.
std::vector<conf::MemberSpec> identify_by_name(std::vector<conf::MemberSpec> blocks,
                                               const std::vector<conf::MemberSpec>& current) {
    for (conf::MemberSpec& block : blocks) {
        const auto member = std::ranges::find(current, block.name, &conf::MemberSpec::name);
        if (block.id == NodeId{} && member != current.end()) block.id = member->id;
    }
    return blocks;
}

/// Returns what the file should contain after the membership changed from `before` to `after`.
conf::ClusterSpec merge_change(const LocatedCluster& cluster, const ClusterFile& file, const pb::MemberList& before,
                               const pb::MemberList& after, const std::vector<conf::MemberSpec>& edited_members) {
    // Concurrent commands may write in a different order than their changes were committed. The index is at
    // least 1, because the file that `init` writes describes the first configuration.
    const uint64_t index = std::max<uint64_t>(after.config_index(), 1);
    if (conf::has_config_index(file.spec) && index < file.spec.config_index) return file.spec;

    // Unapplied edits are kept only if the file was up to date before the change. In an outdated file, they cannot be
    // told from what it has missed.
    const bool is_in_sync = file.spec.config_index >= before.config_index();
    const std::vector<conf::MemberSpec> old_specs = to_member_specs(before), new_specs = to_member_specs(after);
    const std::vector<conf::MemberSpec> blocks = identify_by_name(file.spec.members, old_specs);
    conf::ClusterSpec spec = file.spec;
    spec.config_index = index;
    spec.members.clear();

    for (conf::MemberSpec member : new_specs) {
        const conf::MemberSpec* old = find_spec(blocks, member.id);
        const conf::MemberSpec* unchanged = find_spec(old_specs, member.id);
        if (is_in_sync && unchanged != nullptr && is_same_spec(*unchanged, member)) {
            if (old != nullptr) spec.members.push_back(*old);  // a missing block is an unapplied removal
            continue;
        }

        if (is_in_sync && unchanged != nullptr && old != nullptr) {  // keep unapplied edits of fields
            if (unchanged->peer == member.peer) member.peer = old->peer;
            if (unchanged->client == member.client) member.client = old->client;
            if (unchanged->learner == member.learner) member.learner = old->learner;
            if (unchanged->priority == member.priority) member.priority = old->priority;
        }

        member.data =
            old != nullptr && !old->data.empty() ? old->data : find_member_dir(cluster, member, edited_members);
        spec.members.push_back(member);
    }

    for (conf::MemberSpec& member : spec.members)
        if (const conf::MemberSpec* edited = find_spec(edited_members, member.id))
            conf::copy_listeners(*edited, member);

    // Keep the blocks of members that have not joined yet.
    for (const conf::MemberSpec& member : blocks) {
        auto has_same_name = [&](const conf::MemberSpec& other) { return other.name == member.name; };
        const bool is_joining = member.id == NodeId{} || raw(member.id) >= after.next_id();
        if (is_joining && std::ranges::none_of(spec.members, has_same_name)) spec.members.push_back(member);
    }
    return spec;
}

/// Returns the text of `file` with the members of `list`, and without its unapplied edits.
Result<std::string> render_rebased(const LocatedCluster& cluster, ClusterFile file, const pb::MemberList& list) {
    if (!conf::has_config_index(file.spec)) file.spec.config_index = 0;

    // merge_change() discards the edits of a file that is older than the base of the change.
    pb::MemberList newest;
    newest.set_config_index(UINT64_MAX);
    return render_edit(file,
                       merge_change(cluster, file, newest, list, discover_gateways(cluster, to_member_specs(list))));
}

/// Returns the settings in the cluster.toml `text`, each preceded by the name of its member.
std::vector<std::string> list_member_lines(const std::string& text) {
    std::vector<conf::Problem> ignored;
    const std::vector<conf::MemberSpec> members = conf::parse_cluster_spec(text, layout::kClusterFile, ignored).members;

    std::vector<std::string> lines;
    size_t blocks = 0;
    std::istringstream input(text);
    for (std::string line; std::getline(input, line);) {
        line.erase(0, line.find_first_not_of(" \t"));
        if (line.starts_with("[["))
            ++blocks;
        else if (blocks != 0 && blocks <= members.size() && !line.empty())
            lines.push_back(members[blocks - 1].name + ": " + line);
    }
    return lines;
}

}  // namespace

void clear_remote_dirs(conf::ClusterSpec& spec, const std::string& file) {
    if (conf::has_config_index(spec)) return;
    for (conf::MemberSpec& member : spec.members)
        if (names_missing_dir(member, file) && probe_listen_errno(member.peer) == EADDRNOTAVAIL) member.data.clear();
}

Result<void> write_new_members(LocatedCluster& cluster, const pb::MemberList& list, const MemberEdit& edit) {
    if (!cluster.spec) return {};

    TRY(lock, ClusterDirLock::acquire(cluster.dir, kFileLockTimeout));
    TRY(file, read_cluster_file(cluster.file));

    conf::ClusterSpec spec = file.spec;
    for (const conf::MemberSpec& member : edit.upserts) {
        if (find_by_name(list, member.name) != nullptr) continue;
        std::erase_if(spec.members, [&](const conf::MemberSpec& other) { return other.name == member.name; });
        spec.members.push_back(member);
    }

    TRY_VOID(write_cluster_file(file, spec));
    cluster.spec = std::move(spec);
    identify_members(cluster);
    return {};
}

Result<void> update_cluster_file(const LocatedCluster& cluster, const pb::MemberList& before,
                                 const pb::MemberList& after, const std::vector<conf::MemberSpec>& edited_members) {
    if (!cluster.spec || is_generated(cluster.file)) return {};  // `raftctl run` updates its own file
    TRY(lock, ClusterDirLock::acquire(cluster.dir, kFileLockTimeout));
    TRY(file, read_cluster_file(cluster.file));
    return write_cluster_file(file, merge_change(cluster, file, before, after, edited_members));
}

Result<void> check_editable(const LocatedCluster& cluster, const pb::MemberList& list, const MemberEdit& edit) {
    if (!cluster.spec || edit.empty()) return {};
    TRY(file, read_cluster_file(cluster.file));

    conf::ClusterSpec spec = file.spec;
    spec.config_index = list.config_index() + 1;
    for (const conf::MemberSpec& member : edit.upserts) {
        std::erase_if(spec.members, [&](const conf::MemberSpec& other) { return other.name == member.name; });
        spec.members.push_back(member);
    }

    TRY_VOID(render_edit(file, std::move(spec)));
    return {};
}

Result<void> mark_cluster_file_current(const LocatedCluster& cluster, const pb::MemberList& list) {
    if (!cluster.spec) return {};
    TRY(file, read_cluster_file(cluster.file));
    conf::ClusterSpec spec = file.spec;
    spec.config_index = std::max<uint64_t>(spec.config_index, list.config_index());
    return write_cluster_file(file, spec);
}

Result<void> rebase_cluster_file(const LocatedCluster& cluster, const pb::MemberList& list) {
    if (!cluster.spec || is_generated(cluster.file)) return {};
    TRY(lock, ClusterDirLock::acquire(cluster.dir, kFileLockTimeout));
    TRY(file, read_cluster_file(cluster.file));
    TRY(text, render_rebased(cluster, file, list));
    return text == file.text ? Result<void>() : replace_file(file.path, text);
}

Result<std::string> render_rebased_file(const LocatedCluster& cluster, const pb::MemberList& list) {
    TRY(file, read_cluster_file(cluster.file));
    return render_rebased(cluster, file, list);
}

std::string cluster_file_hint(const LocatedCluster& cluster, const ClusterView& view) {
    if (!cluster.spec || view.leader == nullptr || view.leader->status->config_joint()) return {};
    if (is_generated(cluster.file)) return {};

    pb::MemberList current;
    *current.mutable_members() = view.leader->status->members();
    const auto edit = diff_members(current, *cluster.spec);
    if (edit && edit->empty()) return {};

    if (!conf::has_config_index(*cluster.spec))
        return cluster.file + " differs from the membership; to see how, run raftctl member diff";
    const bool is_stale = cluster.spec->config_index < view.leader->status->config_index();
    return is_stale ? cluster.file + " is out of date; to update it, run raftctl member apply --rebase"
                    : cluster.file + " has unapplied changes; to see them, run raftctl member apply --dry-run";
}

std::string describe_file_edit(const std::string& file, const std::string& before, const std::string& after) {
    if (before == after) return {};
    const std::vector<std::string> old_lines = list_member_lines(before), new_lines = list_member_lines(after);

    std::string note = fmt::format("{} was edited; copy these changes to its source:", file);
    for (const std::string& line : old_lines)
        if (std::ranges::count(new_lines, line) == 0) note += "\n    - " + line;
    for (const std::string& line : new_lines)
        if (std::ranges::count(old_lines, line) == 0) note += "\n    + " + line;
    return note;
}

Result<std::string> render_cluster_file(const Context& context, const LocatedCluster& cluster,
                                        const pb::MemberList& list) {
    conf::ClusterSpec spec;
    const ClusterView view = cluster.spec ? ClusterView() : observe(cluster, context.timeout);
    if (!cluster.spec && !view.id) return error(Errc::unavailable, error_reason(view), format_summary(view));

    spec.name = cluster.spec ? cluster.spec->name : view.name;
    spec.id = cluster.spec ? cluster.spec->id : *view.id;
    spec.config_index = list.config_index();
    spec.members = to_member_specs(list);
    for (conf::MemberSpec& member : spec.members)
        member.data = cluster.spec ? find_member_dir(cluster, member, cluster.spec->members) : "";
    if (cluster.spec) preserve_listeners(*cluster.spec, spec);
    return conf::render_cluster_toml(spec);
}

}  // namespace raftd::cli
