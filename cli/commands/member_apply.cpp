// `raftctl member diff` and `member apply`: from the members as they are to those of a cluster.toml.
#include <algorithm>
#include <filesystem>

#include "base/uuid.h"
#include "cli/cluster/cluster_file.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/local.h"
#include "cli/cluster/member_moves.h"
#include "cli/cluster/member_plan.h"
#include "cli/cluster/member_steps.h"
#include "cli/cluster/new_member.h"
#include "cli/text/flags.h"
#include "conf/http_address.h"

namespace raftd::cli {
namespace {

struct MemberFileOptions {
    std::string file;  // empty: the cluster's own
    Consent consent;
    bool rebase = false;
};

/// A file and the cluster that it is of.
struct Wish {
    LocatedCluster found;
    std::string path;
    conf::ClusterSpec spec;
    pb::MemberList list;
    MemberEdit edit;
};

/// Compares the `http` of each current member in the file with the cluster's own cluster.toml and, if those
/// agree, with the gateway that runs on this machine.
void add_gateway_changes(Wish& wish) {
    const auto http_of = [](const conf::MemberSpec& one) {
        return one.http.empty() ? conf::kHttpOff : one.http;
    };
    for (const conf::MemberSpec& member : wish.spec.members) {
        const pb::MemberInfo* current = find_name(wish.list, member.name);
        const conf::MemberSpec* listed = conf::find_member(*wish.found.spec, member.name);
        if (current == nullptr || listed == nullptr) continue;
        const std::string target = http_of(member);
        std::string actual = http_of(*listed);
        if (actual != target) {
            auto edited = std::ranges::find(wish.edit.put, member.name, &conf::MemberSpec::name);
            if (edited == wish.edit.put.end()) edited = wish.edit.put.insert(edited, spec_of(*current));
            edited->http = target;
        } else if (const auto local = local_member(wish.found, member.name);
                   local && running_process(*local) != 0) {
            actual = actual_http(*local);
        }
        if (actual != target)
            wish.edit.gateway_changes.push_back("~ " + member.name + ": http " + actual + " -> " + target);
    }
}

Result<Wish> load(const Context& context, LocatedCluster located, const std::string& file,
                  bool rebase = false) {
    Wish wish;
    wish.found = std::move(located);
    LocatedCluster& found = wish.found;
    wish.path = file.empty() ? found.file : file;
    if (wish.path.empty())
        return error(Errc::bad_input, "which file? " + found.origin + " names members, not a cluster.toml",
                     context.typed + " cluster.toml");
    TRY(spec, conf::load_cluster_spec(wish.path));
    wish.spec = std::move(spec);
    if (found.spec && found.spec->id != wish.spec.id)
        return error(Errc::conflict, wish.path + " is of cluster " + to_hex(wish.spec.id) + ", this is " +
                                         to_hex(found.spec->id));
    if (!found.spec) {  // asked by address alone: then this is the file
        found.file = wish.path;
        found.folder = std::filesystem::absolute(wish.path).parent_path().lexically_normal().string();
        found.spec = wish.spec;
    }
    TRY_VOID(check_folders(found, {}));
    TRY(list, settled_members(context, found));
    wish.list = std::move(list);
    say_missing_folders(context, found);
    if (rebase) return wish;  // whatever the file says of the members is replaced
    auto edit = edit_to(wish.list, wish.spec);
    if (!edit && wish.spec.config_index < wish.list.config_index())
        return wrap_error(edit.error(), edit.error().code,
                          wish.path + " is behind the cluster: " + edit.error().what,
                          "raftctl member apply --rebase takes the cluster's members into the file");
    TRY(wanted, std::move(edit));
    wish.edit = std::move(wanted);
    add_gateway_changes(wish);
    return wish;
}

/// Nothing unless others changed the members since the file was in step, and it would undo that.
Result<void> check_in_step(const Context& context, const Wish& wish) {
    if (wish.edit.empty() || wish.spec.config_index >= wish.list.config_index()) return {};
    pb::Request request;
    request.mutable_list_members()->set_since(wish.spec.config_index);
    TRY(answer, ask_leader(context, wish.found, request));
    const auto& before = answer.member_list().before();
    std::vector<std::string> undone{"the cluster doesn't remember what was changed since"};
    if (!before.empty()) undone = would_undo({before.begin(), before.end()}, wish.list, wish.spec);
    if (undone.empty()) return {};
    std::string what = wish.path + " is behind the cluster: ", would;
    for (const std::string& one : undone) what += (one == undone.front() ? "" : ", ") + one;
    for (const std::string& line : describe(wish.list, wish.edit)) would += "\n    " + line;
    return error(
        Errc::conflict, what + "; nothing was changed. Applied, it would mean:" + would,
        "raftctl member apply --rebase takes the cluster's members into the file; then edit it again");
}

/// Prints the contents that --rebase would give the file.
Exit preview_rebase(const Context& context, const Wish& wish) {
    const auto text = render_rebased_file(wish.found, wish.list);
    if (!text) return fail(context, text.error());
    if (context.output == Output::text)
        write_out(*text);
    else
        print_json(Json::object().add("dry_run", true).add("file", wish.path).add("contents", *text));
    note(context, "dry run: " + wish.path + " was not changed");
    return finish_output(context, Exit::done);
}

Exit rebase(const Context& context, Wish& wish, bool is_dry_run) {
    wish.found.file = wish.path;
    if (is_dry_run) return preview_rebase(context, wish);
    if (auto written = rebase_file(wish.found, wish.list); !written) return fail(context, written.error());
    note(context, wish.path + " has the cluster's members now");
    if (context.output != Output::text) print_members(context, wish.list);
    return finish_output(context, Exit::done);
}

Exit member_diff(const Context& context, const MemberFileOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    auto wish = load(context, std::move(*found), options.file);
    if (!wish) return fail_change(context, wish.error());
    if (auto numbered = complete(wish->found, wish->list, wish->edit); !numbered)
        return fail(context, numbered.error());
    auto plan = plan_for(context, wish->found, wish->list, wish->edit);
    if (!plan) {  // the members can't become those of the file at all; what differs is still worth knowing
        const std::string why = plan.error().what;
        plan = MemberPlan{describe(wish->list, wish->edit), {}};
        plan->steps.set_refused(why);
    }
    print_plan(context, *plan);
    if (!plan->steps.refused().empty())
        note(context, "warning: it can't be applied: " + plan->steps.refused());
    if (auto in_step = check_in_step(context, *wish); !in_step) note_hint(context, in_step.error().hint);
    const Exit exit = finish_output(context, Exit::done);
    return exit == Exit::done && !(wish->edit.empty() && wish->edit.gateway_changes.empty()) ? Exit::damaged
                                                                                             : exit;
}

Exit member_apply(const Context& context, const MemberFileOptions& options) {
    auto begun = begin_change(context);
    if (!begun) return fail_change(context, begun.error());
    auto wish = load(context, std::move(begun->found), options.file, options.rebase);
    if (!wish) return fail_change(context, wish.error());
    if (options.rebase) return rebase(context, *wish, options.consent.dry_run);
    if (auto in_step = check_in_step(context, *wish); !in_step) return fail_change(context, in_step.error());
    const bool own_file = wish->path == wish->found.file;
    begun->found = std::move(wish->found);
    return change_by(context, *begun, wish->list, std::move(wish->edit),
                     {.consent = options.consent, .plans = true, .own_file = own_file, .make_folder = {}});
}

}  // namespace

void add_member_apply(Command& member) {
    Command& diff = member.add({.name = "diff",
                                .arguments = "[FILE]",
                                .summary = "show how the members differ from cluster.toml; exit 8 if they do",
                                .examples = "raftctl member diff\nraftctl member diff wanted.toml -o json"});
    diff.text("FILE", diff.runs(member_diff).file, "another file of that form");
    Command& apply =
        member.add({.name = "apply",
                    .arguments = "[FILE]",
                    .summary = "make the members those of cluster.toml: new ones are made and started",
                    .examples = "raftctl member apply --dry-run\nraftctl member apply"});
    MemberFileOptions& options = apply.runs(member_apply);
    apply.text("FILE", options.file, "another file of that form");
    apply.flag("--dry-run", options.consent.dry_run,
               "change nothing; show the steps or, with --rebase, the resulting file");
    apply.flag("--yes", options.consent.yes, "don't ask for confirmation; needed where there is no terminal");
    apply.flag("--rebase", options.rebase, "change only the file: take the cluster's members into it");
}

}  // namespace raftd::cli
