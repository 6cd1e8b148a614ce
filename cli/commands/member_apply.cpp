// `raftctl member diff` and `member apply`: compare the current membership with a cluster.toml, and change
// the membership to match the file.
#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "base/uuid.h"
#include "cli/cluster/gateways.h"
#include "cli/framework/flags.h"
#include "cli/local/local_member.h"
#include "cli/membership/change.h"
#include "cli/membership/cluster_file.h"
#include "cli/membership/member_plan.h"
#include "cli/membership/new_member.h"
#include "conf/listeners.h"

namespace raftd::cli {
namespace {

struct MemberFileOptions {
    std::string file;  // if empty, the cluster's own cluster.toml is used
    ConfirmOptions confirm;
    bool rebase = false;
};

/// A cluster.toml (`spec`), the current membership (`list`), and the change that would make them match
/// (`edit`).
struct DesiredState {
    LocatedCluster cluster;
    std::string path;
    bool is_named = false;  // the command line gives `path`
    conf::ClusterSpec spec;
    pb::MemberList list;
    MemberEdit edit;
};

/// Compares one listener address of each current member in the file with the cluster's own cluster.toml and, if those
/// agree, with the gateway that runs on this machine.
void add_gateway_changes(DesiredState& desired, const conf::ListenerKey& key) {
    for (const conf::MemberSpec& member : desired.spec.members) {
        const pb::MemberInfo* current = find_by_name(desired.list, member.name);
        const conf::MemberSpec* listed = conf::find_member(*desired.cluster.spec, member.name);
        // A new member's gateway is part of its addition, not a change.
        if (current == nullptr || listed == nullptr) continue;

        const std::string target = key.value_or_off(member);
        std::string actual = key.value_or_off(*listed);
        if (actual != target) {
            // The address changes, so the edit must include the member even if its membership stays the same.
            auto edited = std::ranges::find(desired.edit.upserts, member.name, &conf::MemberSpec::name);
            if (edited == desired.edit.upserts.end())
                edited = desired.edit.upserts.insert(edited, to_member_spec(*current));
            (*edited).*key.address = target;
        } else if (const auto local = find_local_member(desired.cluster, member.name);
                   local && is_member_running(*local)) {
            // The files agree, but the gateway may have been started before they were edited.
            actual = actual_listener_address(*local, key);
        }

        if (actual == target) continue;
        desired.edit.gateway_changes.push_back(fmt::format("~ {}: {} {} -> {}", member.name, key.name, actual, target));

        // "off" is a decision, whereas a missing key may be an oversight. The Kafka listener is part of the gateway.
        const bool is_http = key.address == conf::kHttpKey.address;
        if ((member.*key.address).empty() && (is_http || conf::has_gateway(member)))
            desired.edit.implied_losses.push_back(fmt::format("turn off the {} of {}, whose block has no `{}`",
                                                              is_http ? "gateway" : "Kafka listener", member.name,
                                                              key.name));
    }
}

/// Returns the advice for a file that is out of date.
std::string rebase_hint(const DesiredState& desired) {
    return fmt::format("run raftctl member apply --rebase{} to update the file with the current members",
                       desired.is_named ? " " + shell_quote(desired.path) : "");
}

Result<std::string> query_cluster_name(const Context& context, const LocatedCluster& cluster) {
    TRY(response, query_leader(context, cluster, make_status_request()));
    if (!response.has_status()) return error(Errc::unavailable, "the leader did not report its status", "raftctl why");
    return response.status().cluster_name();
}

/// Loads the membership that `file` describes, or the cluster's own cluster.toml if `file` is empty, and computes the
/// edit that leads there from the current membership. With `rebase`, computes no edit.
Result<DesiredState> load_desired_state(const Context& context, LocatedCluster located, const std::string& file,
                                        bool rebase = false) {
    DesiredState desired;
    desired.cluster = std::move(located);
    LocatedCluster& cluster = desired.cluster;

    desired.path = file.empty() ? cluster.file : file;
    desired.is_named = !file.empty();
    if (desired.path.empty())
        return error(
            Errc::bad_input,
            fmt::format("FILE is required because {} specifies endpoints instead of a cluster.toml", cluster.origin),
            command_line(context) + " cluster.toml");

    TRY(spec, conf::load_complete_cluster_spec(desired.path));
    desired.spec = std::move(spec);
    if (const auto id = known_cluster_id(cluster); id && *id != desired.spec.id)
        return error(Errc::conflict, fmt::format("{} belongs to cluster {}, but this is cluster {}", desired.path,
                                                 to_hex(desired.spec.id), to_hex(*id)));

    if (!cluster.spec) {  // only endpoints were given, so treat FILE as the cluster's own file
        cluster.file = desired.path;
        cluster.dir = std::filesystem::absolute(desired.path).parent_path().lexically_normal().string();
        cluster.spec = desired.spec;
        identify_members(cluster);
    }

    TRY_VOID(check_member_dirs(cluster, {}));
    clear_remote_dirs(desired.spec, cluster.file);

    // A comparison with a membership that is still changing would be out of date at once.
    TRY(list, wait_for_stable_members(context, cluster));
    desired.list = std::move(list);
    warn_of_missing_dirs(context, cluster,
                         [&](const std::string& name) { return find_by_name(desired.list, name) != nullptr; });
    if (rebase) return desired;  // the file's members will be overwritten, so skip the diff

    TRY(name, query_cluster_name(context, cluster));
    TRY_VOID(check_cluster_name(desired.spec, desired.path, name));

    // If the file is older than the membership, its age is the likely cause of a failure, and a rebase is the remedy.
    auto edit = diff_members(desired.list, desired.spec);
    if (!edit && desired.spec.config_index < desired.list.config_index())
        return wrap_error(edit.error(), edit.error().code,
                          fmt::format("{} is out of date: {}", desired.path, edit.error().message),
                          rebase_hint(desired));

    TRY(diff, std::move(edit));
    desired.edit = std::move(diff);
    for (const conf::ListenerKey& key : conf::kListenerKeys) add_gateway_changes(desired, key);
    return desired;
}

/// Fails if applying the file would undo a membership change made after the file was last updated.
Result<void> check_file_not_stale(const Context& context, const DesiredState& desired) {
    if (desired.edit.empty() || desired.spec.config_index >= desired.list.config_index()) return {};

    // The file is older than the membership, which is harmless unless it contradicts the changes since then. If those
    // changes are no longer known, assume that it does.
    pb::Request request;
    request.mutable_list_members()->set_since(desired.spec.config_index);
    TRY(response, query_leader(context, desired.cluster, request));
    const auto& before = response.member_list().before();
    std::vector<std::string> reverted{
        "the cluster no longer has a record of the changes made since the file was last updated"};
    if (!before.empty()) reverted = find_reverted_changes({before.begin(), before.end()}, desired.list, desired.spec);
    if (reverted.empty()) return {};

    std::string effects;
    for (const std::string& line : describe_edit(desired.list, desired.edit)) effects += "\n    " + line;
    return error(
        Errc::conflict,
        fmt::format("{} is out of date: {}; nothing was changed. Applying the file would make these changes:{}",
                    desired.path, fmt::join(reverted, ", "), effects),
        rebase_hint(desired) + ", then repeat your edit");
}

Result<Report> run_rebase(DesiredState& desired, bool is_dry_run) {
    // Rewrite the file that the user has named, which need not be the cluster's own.
    desired.cluster.file = desired.path;
    if (is_dry_run) {
        TRY(text, render_rebased_file(desired.cluster, desired.list));
        Report report(Json::object().add("dry_run", true).add("file", desired.path).add("contents", text));
        return report.data(text).note(fmt::format("dry run: {} was not changed", desired.path), Formats::all);
    }

    TRY_VOID(rebase_cluster_file(desired.cluster, desired.list));
    return Report(members_to_json(desired.list))
        .note(fmt::format("updated {} with the current members", desired.path), Formats::all);
}

Result<Report> member_diff(const Context& context, const MemberFileOptions& options) {
    TRY(cluster, find_cluster(context, load_strictly));
    TRY(desired, load_desired_state(context, std::move(cluster), options.file));
    TRY_VOID(fill_member_defaults(desired.cluster, desired.list, desired.edit));

    auto plan = request_plan(context, desired.cluster, desired.list, desired.edit);
    if (!plan) {  // the file cannot be applied, but the differences are still useful
        const std::string reason = plan.error().message;
        plan = MemberPlan{describe_edit(desired.list, desired.edit), {}};
        plan->steps.set_refused(reason);
    }

    Report report(plan_to_json(*plan));
    report.text(format_plan(*plan));
    if (!plan->steps.refused().empty())
        report.warning("the file cannot be applied: " + plan->steps.refused(), Formats::all);
    if (auto checked = check_file_not_stale(context, desired); !checked)
        report.hint(checked.error().hint, Formats::all);

    // Like `verify`, the command reports a difference with exit code 8.
    const bool is_equal = desired.edit.empty() && desired.edit.gateway_changes.empty();
    return report.set_outcome(is_equal ? Errc::ok : Errc::damaged);
}

Result<Report> member_apply(const Context& context, const MemberFileOptions& options) {
    TRY(locked, begin_change(context));
    TRY(desired, load_desired_state(context, std::move(locked.cluster), options.file, options.rebase));
    if (options.rebase) return run_rebase(desired, options.confirm.dry_run);
    TRY_VOID(check_file_not_stale(context, desired));

    std::error_code ec;
    ChangeOptions change{.confirm = options.confirm, .show_plan = true};
    change.is_own_file =
        desired.path == desired.cluster.file || std::filesystem::equivalent(desired.path, desired.cluster.file, ec);
    // Another file is kept up to date too, unless it has no `config_index` or is a stream such as /dev/stdin.
    const bool can_update = desired.edit.has_base && !conf::is_own_descriptor(desired.path);
    if (!change.is_own_file && can_update) change.other_file = desired.path;

    locked.cluster = std::move(desired.cluster);
    return run_change(context, locked, desired.list, std::move(desired.edit), change);
}

}  // namespace

void add_member_apply(Command& member) {
    Command& diff =
        member.add_subcommand({.name = "diff",
                               .arguments = "[FILE]",
                               .summary = "compare the members with cluster.toml; exit code 8 if they differ",
                               .examples = "raftctl member diff\nraftctl member diff wanted.toml -o json"});
    diff.add_string("FILE", diff.set_handler(member_diff).file, "file to use instead of cluster.toml");

    Command& apply =
        member.add_subcommand({.name = "apply",
                               .arguments = "[FILE]",
                               .summary = "change the membership to match cluster.toml, starting new members",
                               .examples = "raftctl member apply --dry-run\nraftctl member apply"});
    MemberFileOptions& options = apply.set_handler(member_apply);
    apply.add_string("FILE", options.file, "file to use instead of cluster.toml");
    apply.add_flag("--dry-run", options.confirm.dry_run, "only show the steps or, with --rebase, the resulting file");
    apply.add_flag("--yes", options.confirm.yes, "do not ask for confirmation; required without a terminal");
    apply.add_flag("--rebase", options.rebase, "update the file to match the cluster instead");
}

}  // namespace raftd::cli
