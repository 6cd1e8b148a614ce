// `raftctl member diff` and `member apply`: from the members as they are to those of a cluster.toml.
#include <algorithm>
#include <filesystem>

#include "base/uuid.h"
#include "cli/cluster/gateways.h"
#include "cli/framework/flags.h"
#include "cli/local/local_member.h"
#include "cli/membership/change.h"
#include "cli/membership/cluster_file.h"
#include "cli/membership/member_plan.h"
#include "cli/membership/new_member.h"
#include "cli/membership/readdress.h"
#include "conf/http_address.h"

namespace raftd::cli {
namespace {

struct MemberFileOptions {
    std::string file;  // empty: the cluster's own
    ConfirmOptions confirm;
    bool rebase = false;
};

/// A file and the cluster that it is of.
struct DesiredState {
    LocatedCluster cluster;
    std::string path;
    conf::ClusterSpec spec;
    pb::MemberList list;
    MemberEdit edit;
};

/// Compares the `http` of each current member in the file with the cluster's own cluster.toml and, if those
/// agree, with the gateway that runs on this machine.
void add_gateway_changes(DesiredState& desired) {
    const auto http_of = [](const conf::MemberSpec& spec) {
        return spec.http.empty() ? conf::kHttpOff : spec.http;
    };
    for (const conf::MemberSpec& member : desired.spec.members) {
        const pb::MemberInfo* current = find_by_name(desired.list, member.name);
        const conf::MemberSpec* listed = conf::find_member(*desired.cluster.spec, member.name);
        if (current == nullptr || listed == nullptr) continue;
        const std::string target = http_of(member);
        std::string actual = http_of(*listed);
        if (actual != target) {
            auto edited = std::ranges::find(desired.edit.upserts, member.name, &conf::MemberSpec::name);
            if (edited == desired.edit.upserts.end())
                edited = desired.edit.upserts.insert(edited, to_member_spec(*current));
            edited->http = target;
        } else if (const auto local = find_local_member(desired.cluster, member.name);
                   local && running_pid(*local) != 0) {
            actual = actual_http_address(*local);
        }
        if (actual != target)
            desired.edit.gateway_changes.push_back("~ " + member.name + ": http " + actual + " -> " + target);
    }
}

Result<DesiredState> load_desired_state(const Context& context, LocatedCluster located,
                                        const std::string& file, bool rebase = false) {
    DesiredState desired;
    desired.cluster = std::move(located);
    LocatedCluster& cluster = desired.cluster;
    desired.path = file.empty() ? cluster.file : file;
    if (desired.path.empty())
        return error(Errc::bad_input, "which file? " + cluster.origin + " names members, not a cluster.toml",
                     context.command_line + " cluster.toml");
    TRY(spec, conf::load_cluster_spec(desired.path));
    desired.spec = std::move(spec);
    if (cluster.spec && cluster.spec->id != desired.spec.id)
        return error(Errc::conflict, desired.path + " is of cluster " + to_hex(desired.spec.id) +
                                         ", this is " + to_hex(cluster.spec->id));
    if (!cluster.spec) {  // asked by address alone: then this is the file
        cluster.file = desired.path;
        cluster.dir = std::filesystem::absolute(desired.path).parent_path().lexically_normal().string();
        cluster.spec = desired.spec;
    }
    TRY_VOID(check_member_dirs(cluster, {}));
    TRY(list, wait_for_stable_members(context, cluster));
    desired.list = std::move(list);
    warn_of_missing_dirs(context, cluster);
    if (rebase) return desired;  // whatever the file says of the members is replaced
    auto edit = diff_members(desired.list, desired.spec);
    if (!edit && desired.spec.config_index < desired.list.config_index())
        return wrap_error(edit.error(), edit.error().code,
                          desired.path + " is behind the cluster: " + edit.error().message,
                          "raftctl member apply --rebase takes the cluster's members into the file");
    TRY(diff, std::move(edit));
    desired.edit = std::move(diff);
    add_gateway_changes(desired);
    return desired;
}

/// Nothing unless others changed the members since the file was in step, and it would undo that.
Result<void> check_file_not_stale(const Context& context, const DesiredState& desired) {
    if (desired.edit.empty() || desired.spec.config_index >= desired.list.config_index()) return {};
    pb::Request request;
    request.mutable_list_members()->set_since(desired.spec.config_index);
    TRY(response, query_leader(context, desired.cluster, request));
    const auto& before = response.member_list().before();
    std::vector<std::string> reverted{"the cluster doesn't remember what was changed since"};
    if (!before.empty())
        reverted = find_reverted_changes({before.begin(), before.end()}, desired.list, desired.spec);
    if (reverted.empty()) return {};
    std::string message = desired.path + " is behind the cluster: ", effects;
    for (const std::string& change : reverted) message += (change == reverted.front() ? "" : ", ") + change;
    for (const std::string& line : describe_edit(desired.list, desired.edit)) effects += "\n    " + line;
    return error(
        Errc::conflict, message + "; nothing was changed. Applied, it would mean:" + effects,
        "raftctl member apply --rebase takes the cluster's members into the file; then edit it again");
}

/// Prints the contents that --rebase would give the file.
ExitCode preview_rebase(const Context& context, const DesiredState& desired) {
    const auto text = render_rebased_file(desired.cluster, desired.list);
    if (!text) return fail(context, text.error());
    if (context.output == Output::text)
        write_stdout(*text);
    else
        print_json(Json::object().add("dry_run", true).add("file", desired.path).add("contents", *text));
    print_note(context, "dry run: " + desired.path + " was not changed");
    return finish_output(context, ExitCode::success);
}

ExitCode run_rebase(const Context& context, DesiredState& desired, bool is_dry_run) {
    desired.cluster.file = desired.path;
    if (is_dry_run) return preview_rebase(context, desired);
    if (auto written = rebase_cluster_file(desired.cluster, desired.list); !written)
        return fail(context, written.error());
    print_note(context, desired.path + " has the cluster's members now");
    if (context.output != Output::text) print_members(context, desired.list);
    return finish_output(context, ExitCode::success);
}

ExitCode member_diff(const Context& context, const MemberFileOptions& options) {
    auto cluster = find_cluster(context);
    if (!cluster) return fail(context, cluster.error());
    auto desired = load_desired_state(context, std::move(*cluster), options.file);
    if (!desired) return fail_change(context, desired.error());
    if (auto filled = fill_member_defaults(desired->cluster, desired->list, desired->edit); !filled)
        return fail(context, filled.error());
    auto plan = request_plan(context, desired->cluster, desired->list, desired->edit);
    if (!plan) {  // the members can't become those of the file at all; what differs is still worth knowing
        const std::string reason = plan.error().message;
        plan = MemberPlan{describe_edit(desired->list, desired->edit), {}};
        plan->steps.set_refused(reason);
    }
    print_plan(context, *plan);
    if (!plan->steps.refused().empty())
        print_note(context, "warning: it can't be applied: " + plan->steps.refused());
    if (auto checked = check_file_not_stale(context, *desired); !checked)
        print_hint(context, checked.error().hint);
    const ExitCode exit = finish_output(context, ExitCode::success);
    return exit == ExitCode::success && !(desired->edit.empty() && desired->edit.gateway_changes.empty())
               ? ExitCode::damaged
               : exit;
}

ExitCode member_apply(const Context& context, const MemberFileOptions& options) {
    auto locked = begin_change(context);
    if (!locked) return fail_change(context, locked.error());
    auto desired = load_desired_state(context, std::move(locked->cluster), options.file, options.rebase);
    if (!desired) return fail_change(context, desired.error());
    if (options.rebase) return run_rebase(context, *desired, options.confirm.dry_run);
    if (auto checked = check_file_not_stale(context, *desired); !checked)
        return fail_change(context, checked.error());
    const bool is_own_file = desired->path == desired->cluster.file;
    locked->cluster = std::move(desired->cluster);
    return run_change(
        context, *locked, desired->list, std::move(desired->edit),
        {.confirm = options.confirm, .show_plan = true, .is_own_file = is_own_file, .make_folder = {}});
}

}  // namespace

void add_member_apply(Command& member) {
    Command& diff =
        member.add_subcommand({.name = "diff",
                               .arguments = "[FILE]",
                               .summary = "show how the members differ from cluster.toml; exit 8 if they do",
                               .examples = "raftctl member diff\nraftctl member diff wanted.toml -o json"});
    diff.add_string("FILE", diff.set_handler(member_diff).file, "another file of that form");
    Command& apply = member.add_subcommand(
        {.name = "apply",
         .arguments = "[FILE]",
         .summary = "make the members those of cluster.toml: new ones are made and started",
         .examples = "raftctl member apply --dry-run\nraftctl member apply"});
    MemberFileOptions& options = apply.set_handler(member_apply);
    apply.add_string("FILE", options.file, "another file of that form");
    apply.add_flag("--dry-run", options.confirm.dry_run,
                   "change nothing; show the steps or, with --rebase, the resulting file");
    apply.add_flag("--yes", options.confirm.yes,
                   "don't ask for confirmation; needed where there is no terminal");
    apply.add_flag("--rebase", options.rebase, "change only the file: take the cluster's members into it");
}

}  // namespace raftd::cli
