#include "cli/cluster/cluster_file.h"

#include <algorithm>

#include "cli/cluster/gates.h"
#include "cli/cluster/local.h"
#include "cli/files/files.h"
#include "cli/files/folders.h"
#include "conf/edit.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr Duration kFileLockPatience = seconds(10);

bool same(const conf::MemberSpec& a, const conf::MemberSpec& b) {
    return a.id == b.id && a.name == b.name && a.peer == b.peer && a.client == b.client &&
           a.learner == b.learner && a.priority == b.priority;
}

/// The cluster's own list, as the file would say it. While a member is being replaced its name stands twice.
/// The file has the old one, which can be started whatever becomes of the change.
std::vector<conf::MemberSpec> specs_of(const pb::MemberList& list) {
    std::vector<conf::MemberSpec> specs;
    for (const pb::MemberInfo& info : list.members()) {
        auto replaced = [&](const pb::MemberInfo& other) {
            return other.name() == info.name() && other.id() < info.id();
        };
        if (std::none_of(list.members().begin(), list.members().end(), replaced))
            specs.push_back(spec_of(info));
    }
    return specs;
}

const conf::MemberSpec* find(const std::vector<conf::MemberSpec>& members, NodeId id) {
    for (const conf::MemberSpec& member : members)
        if (member.id == id) return &member;
    return nullptr;
}

/// Where a member that is new to the file lives on this machine, if it does. Of two folders one is a copy: it
/// counts whose daemon runs.
std::string folder_of(const LocatedCluster& found, const conf::MemberSpec& member,
                      const std::vector<conf::MemberSpec>& made) {
    if (const conf::MemberSpec* here = find(made, member.id)) return here->data;
    std::vector<LocalMember> folders = members_made_here(found);
    std::erase_if(folders, [&](const LocalMember& local) { return local.spec.id != member.id; });
    for (const LocalMember& local : folders)
        if (folders.size() == 1 || running_process(local) > 0) return local.spec.data;
    return {};
}

struct FileText {
    std::string text;
    conf::ClusterSpec spec;
};

Result<FileText> read_file(const std::string& path) {
    TRY(text, conf::read_text(path));
    std::vector<conf::Problem> problems;
    conf::ClusterSpec spec = conf::parse_cluster_spec(text, path, problems);
    if (!problems.empty()) return conf::error_of(problems);
    return FileText{std::move(text), std::move(spec)};
}

/// Copies `http` from the previous file, because the cluster does not store it. A gateway that shared a
/// non-loopback host with its member moves with that member.
void keep_http(const conf::ClusterSpec& before, conf::ClusterSpec& spec) {
    for (conf::MemberSpec& member : spec.members) {
        const conf::MemberSpec* old = conf::find_member(before, member.name);
        if (old == nullptr || !member.http.empty()) continue;
        member.http = old->http;
        const auto http = conf::parse_host_port(old->http), from = conf::parse_host_port(old->client),
                   to = conf::parse_host_port(member.client);
        if (http && from && to && http->host == from->host && !conf::is_loopback(old->http))
            member.http = conf::text_of(conf::HostPort{to->host, http->port});
    }
}

Result<std::string> render_edit(const FileText& before, conf::ClusterSpec spec) {
    keep_http(before.spec, spec);
    return conf::edit_cluster_toml(before.text, spec);
}

Result<void> write_file(const std::string& path, const FileText& before, conf::ClusterSpec spec) {
    TRY(edited, render_edit(before, std::move(spec)));
    return edited == before.text ? Result<void>() : replace_file(path, edited);
}

/// Returns what the file should contain after the membership changed from `before` to `after`.
conf::ClusterSpec merge_change(const LocatedCluster& found, const FileText& file,
                               const pb::MemberList& before, const pb::MemberList& after,
                               const std::vector<conf::MemberSpec>& made) {
    // Of two commands at once, the one whose change came later may write first.
    const uint64_t index =
        std::max<uint64_t>(after.config_index(), 1);  // what init writes stands for the first
    if (index < file.spec.config_index) return file.spec;
    const bool in_step = file.spec.config_index >= before.config_index();
    const std::vector<conf::MemberSpec> was = specs_of(before), is = specs_of(after);
    conf::ClusterSpec spec = file.spec;
    spec.config_index = index;
    spec.members.clear();
    for (conf::MemberSpec member : is) {
        const conf::MemberSpec* old = find(file.spec.members, member.id);
        const conf::MemberSpec* unchanged = find(was, member.id);
        if (in_step && unchanged != nullptr && same(*unchanged, member)) {
            if (old != nullptr) spec.members.push_back(*old);  // else somebody took its block out, for later
            continue;
        }
        if (in_step && unchanged != nullptr && old != nullptr) {  // field by field, too
            if (unchanged->peer == member.peer) member.peer = old->peer;
            if (unchanged->client == member.client) member.client = old->client;
            if (unchanged->learner == member.learner) member.learner = old->learner;
            if (unchanged->priority == member.priority) member.priority = old->priority;
        }
        member.data = old != nullptr && !old->data.empty() ? old->data : folder_of(found, member, made);
        spec.members.push_back(member);
    }
    for (conf::MemberSpec& member : spec.members)
        if (const conf::MemberSpec* edited = find(made, member.id);
            edited != nullptr && !edited->http.empty())
            member.http = edited->http;
    // Blocks of members that are yet to join.
    for (const conf::MemberSpec& member : file.spec.members) {
        auto taken = [&](const conf::MemberSpec& other) { return other.name == member.name; };
        const bool fresh = member.id == NodeId{} || raw(member.id) >= after.next_id();
        if (fresh && std::none_of(spec.members.begin(), spec.members.end(), taken))
            spec.members.push_back(member);
    }
    return spec;
}

/// Returns a membership that is newer than any file, so that merge_change() discards unapplied edits.
pb::MemberList make_newest_list() {
    pb::MemberList list;
    list.set_config_index(UINT64_MAX);
    return list;
}

}  // namespace

Result<void> write_new_members(LocatedCluster& found, const pb::MemberList& list, const MemberEdit& edit) {
    if (!found.spec) return {};
    TRY(lock, FolderLock::take(found.folder, kFileLockPatience));
    TRY(file, read_file(found.file));
    conf::ClusterSpec spec = file.spec;
    for (const conf::MemberSpec& member : edit.put) {
        if (find_name(list, member.name) != nullptr) continue;
        std::erase_if(spec.members, [&](const conf::MemberSpec& other) { return other.name == member.name; });
        spec.members.push_back(member);
    }
    TRY_VOID(write_file(found.file, file, spec));
    found.spec = std::move(spec);
    return {};
}

Result<void> update_cluster_file(const LocatedCluster& found, const pb::MemberList& before,
                                 const pb::MemberList& after, const std::vector<conf::MemberSpec>& made) {
    if (!found.spec) return {};
    TRY(lock, FolderLock::take(found.folder, kFileLockPatience));
    TRY(file, read_file(found.file));
    return write_file(found.file, file, merge_change(found, file, before, after, made));
}

Result<void> check_editable(const LocatedCluster& found, const pb::MemberList& list, const MemberEdit& edit) {
    if (!found.spec || edit.empty()) return {};
    TRY(file, read_file(found.file));
    conf::ClusterSpec spec = file.spec;
    spec.config_index = list.config_index() + 1;
    for (const conf::MemberSpec& member : edit.put) {
        std::erase_if(spec.members, [&](const conf::MemberSpec& other) { return other.name == member.name; });
        spec.members.push_back(member);
    }
    keep_http(file.spec, spec);
    auto edited = conf::edit_cluster_toml(file.text, spec);
    return edited ? Result<void>() : edited.error();
}

Result<void> confirm_file(const LocatedCluster& found, const pb::MemberList& list) {
    if (!found.spec) return {};
    TRY(file, read_file(found.file));
    conf::ClusterSpec spec = file.spec;
    spec.config_index = std::max<uint64_t>(spec.config_index, list.config_index());
    return write_file(found.file, file, spec);
}

Result<void> rebase_file(const LocatedCluster& found, const pb::MemberList& list) {
    return update_cluster_file(found, make_newest_list(), list, discover_gateways(found, specs_of(list)));
}

Result<std::string> render_rebased_file(const LocatedCluster& found, const pb::MemberList& list) {
    TRY(file, read_file(found.file));
    return render_edit(
        file, merge_change(found, file, make_newest_list(), list, discover_gateways(found, specs_of(list))));
}

std::string file_hint(const LocatedCluster& found, const ClusterView& view) {
    if (!found.spec || view.leader == nullptr || view.leader->status->config_joint()) return {};
    pb::MemberList now;
    *now.mutable_members() = view.leader->status->members();
    const auto edit = edit_to(now, *found.spec);
    if (edit && edit->empty()) return {};
    const bool behind = found.spec->config_index < view.leader->status->config_index();
    return behind
               ? found.file + " is behind the cluster: raftctl member apply --rebase brings it up to date"
               : found.file + " has changes that aren't applied: raftctl member apply --dry-run shows them";
}

Result<std::string> render_file(const Context& context, const LocatedCluster& found,
                                const pb::MemberList& list) {
    conf::ClusterSpec spec;
    const ClusterView view = found.spec ? ClusterView() : observe(found, context.timeout);
    if (!found.spec && !view.id) return error(Errc::unavailable, error_reason(view), closing_sentence(view));
    spec.name = found.spec ? found.spec->name : view.name;
    spec.id = found.spec ? found.spec->id : *view.id;
    spec.config_index = list.config_index();
    spec.members = specs_of(list);
    for (conf::MemberSpec& member : spec.members)
        member.data = found.spec ? folder_of(found, member, found.spec->members) : "";
    if (found.spec) keep_http(*found.spec, spec);
    return conf::render_cluster_toml(spec);
}

}  // namespace raftd::cli
