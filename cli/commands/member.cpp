// `raftctl member`: the members as they are, and changes of them by name. Each is a short way to what `member
// apply` does with a whole file: cli/membership/change.h.
#include <algorithm>

#include "cli/cluster/gateways.h"
#include "cli/framework/flags.h"
#include "cli/membership/change.h"
#include "cli/membership/cluster_file.h"
#include "conf/http_address.h"
#include "conf/units.h"

namespace raftd::cli {
void add_member_apply(Command& member);  // diff, apply

namespace {

struct MemberListOptions {
    bool toml = false;
};

struct MemberNamesOptions {
    std::vector<std::string> names;
    ConfirmOptions confirm;  // remove
};

struct MemberAddOptions {
    std::string name, peer, client, http;
    bool learner = false;
    int priority = -1;        // -1: as the one that is replaced, else 0
    bool local = false;       // make its folder beside cluster.toml, and start it
    std::string make_folder;  // only make its folder, there, to be moved to its machine
    ConfirmOptions confirm;   // replace
};

struct MemberSetOptions {
    std::string name, peer, client, http;
    int priority = -1;  // -1: as it is
};

ExitCode member_list(const Context& context, const MemberListOptions& options) {
    auto cluster = find_cluster(context);
    if (!cluster) return fail(context, cluster.error());
    pb::Request request;
    request.mutable_list_members();
    auto response = query_leader(context, *cluster, request);
    if (!response) return fail_change(context, response.error());
    if (!response->has_member_list())
        return fail(context, denial_or(error(Errc::failed, "the leader: " + response->error().message())));
    if (!options.toml) {
        print_members(context, response->member_list());
        return finish_output(context, ExitCode::success);
    }
    auto text = render_cluster_file(context, *cluster, response->member_list());
    if (!text) return fail_change(context, text.error());
    write_stdout(*text);
    return finish_output(context, ExitCode::success);
}

/// Edits one member after the other. `edit_one` gets each as it is.
ExitCode change_named_members(const Context& context, const std::vector<std::string>& names,
                              const ConfirmOptions& confirm_options,
                              const std::function<void(MemberEdit&, conf::MemberSpec)>& edit_member) {
    const EditFactory make_edit = [&](const LocatedCluster&,
                                      const pb::MemberList& list) -> Result<MemberEdit> {
        MemberEdit edit;
        for (const std::string& name : names) {
            const pb::MemberInfo* member = find_by_name(list, name);
            if (member == nullptr) return no_such_member_error(list, name);
            edit_member(edit, to_member_spec(*member));
        }
        return edit;
    };
    return run_change(context, make_edit, {.confirm = confirm_options, .make_folder = {}});
}

ExitCode member_remove(const Context& context, const MemberNamesOptions& options) {
    return change_named_members(
        context, options.names, options.confirm,
        [](MemberEdit& edit, const conf::MemberSpec& member) { edit.removals.insert(member.id); });
}

ExitCode change_role(const Context& context, const MemberNamesOptions& options, bool learner) {
    return change_named_members(context, options.names, {}, [&](MemberEdit& edit, conf::MemberSpec member) {
        member.learner = learner;
        edit.upserts.push_back(std::move(member));
    });
}
ExitCode member_promote(const Context& context, const MemberNamesOptions& options) {
    return change_role(context, options, false);
}
ExitCode member_demote(const Context& context, const MemberNamesOptions& options) {
    return change_role(context, options, true);
}

Result<void> check_address_flag(const char* flag, const std::string& address) {
    if (address.empty() || conf::parse_host_port(address)) return {};
    return error(Errc::bad_input, std::string(flag) + " `" + address + "` is not HOST:PORT",
                 "an address is like 10.0.0.4:7101");
}

/// Checks the value of --http for `member`, whose `data` is set if it runs on this machine.
Result<void> check_http_flag(const LocatedCluster& cluster, const conf::MemberSpec& member,
                             const std::string& http) {
    if (http.empty() || http == conf::kHttpOff) return {};
    TRY_VOID(check_address_flag("--http", http));
    return check_gateway_address(cluster, member, http);
}

ExitCode member_set(const Context& context, const MemberSetOptions& options) {
    for (const auto& [flag, address] :
         {std::pair{"--peer", options.peer}, std::pair{"--client", options.client}})
        if (auto checked = check_address_flag(flag, address); !checked) return fail(context, checked.error());
    if (options.peer.empty() && options.client.empty() && options.http.empty() && options.priority < 0)
        return fail(context,
                    error(Errc::bad_input, "nothing to set: give --peer, --client, --http or --priority",
                          "raftctl member set " + options.name + " --priority 5"));
    const EditFactory make_edit = [&](const LocatedCluster& cluster,
                                      const pb::MemberList& list) -> Result<MemberEdit> {
        const pb::MemberInfo* current = find_by_name(list, options.name);
        if (current == nullptr) return no_such_member_error(list, options.name);
        conf::MemberSpec member = to_member_spec(*current);
        if (!options.http.empty()) {
            const conf::MemberSpec* listed =
                cluster.spec ? conf::find_member(*cluster.spec, options.name) : nullptr;
            if (listed == nullptr)
                return error(
                    Errc::bad_input,
                    "--http is stored in cluster.toml, and none was found that lists " + options.name,
                    "run the command in the cluster's directory, after raftctl member apply --rebase");
            TRY_VOID(check_http_flag(cluster, *listed, options.http));
            member.http = options.http;
        }
        if (!options.peer.empty()) member.peer = options.peer;
        if (!options.client.empty()) member.client = options.client;
        if (options.priority >= 0) member.priority = static_cast<uint8_t>(options.priority);
        return MemberEdit{{member}, {}};
    };
    return run_change(context, make_edit, {.confirm = {}, .make_folder = {}});
}

/// The new member as the flags describe it; what they leave out is chosen later.
Result<conf::MemberSpec> member_from_flags(const MemberAddOptions& options) {
    TRY_VOID(check_address_flag("--peer", options.peer));
    TRY_VOID(check_address_flag("--client", options.client));
    conf::MemberSpec member;
    member.name = options.name;
    member.peer = options.peer;
    member.client = options.client;
    member.http = options.http;
    member.learner = options.learner;
    member.priority = static_cast<uint8_t>(std::max(options.priority, 0));
    if (options.local) member.data = options.name;
    if (member.client.empty() && !member.peer.empty()) {
        member.client = conf::default_client_address(*conf::parse_host_port(member.peer));
        if (member.client.empty())
            return error(Errc::bad_input,
                         "there is no port " + std::to_string(conf::kClientPortOffset) +
                             " above that of --peer " + member.peer,
                         "--client HOST:PORT says where clients reach it");
    }
    return member;
}

bool needs_new_dir(const MemberAddOptions& options) { return options.local || !options.make_folder.empty(); }

ExitCode member_add(const Context& context, const MemberAddOptions& options) {
    if (!options.local && options.peer.empty())
        return fail(context, error(Errc::bad_input, "say where " + options.name + " will run",
                                   "--local for this machine, else --peer HOST:PORT"));
    const EditFactory make_edit = [&](const LocatedCluster& cluster,
                                      const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, member_from_flags(options));
        TRY_VOID(check_http_flag(cluster, member, options.http));
        const pb::MemberInfo* existing = find_by_name(list, options.name);
        if (existing == nullptr) return MemberEdit{{member}, {}};
        if (existing->promote()) {  // an earlier call was interrupted
            member = to_member_spec(*existing);
            if (const conf::MemberSpec* listed =
                    cluster.spec ? conf::find_member(*cluster.spec, member.name) : nullptr)
                member.http = listed->http;
            return MemberEdit{{member}, {}};
        }
        const bool promotable = !existing->voter() && !options.learner;
        return error(Errc::conflict, options.name + " is a member already",
                     promotable
                         ? "raftctl member promote " + options.name + " makes it a voter"
                         : "raftctl member replace " + options.name + " puts a new directory in its place");
    };
    return run_change(
        context, make_edit,
        {.confirm = {}, .creates_dir = needs_new_dir(options), .make_folder = options.make_folder});
}

/// The new member takes the place of all that have its name. Without flags it runs where the old one did.
ExitCode member_replace(const Context& context, const MemberAddOptions& options) {
    const EditFactory make_edit = [&](const LocatedCluster& cluster,
                                      const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, member_from_flags(options));
        const pb::MemberInfo* old = find_by_name(list, options.name);
        if (old == nullptr) return no_such_member_error(list, options.name);
        const conf::MemberSpec* listed =
            cluster.spec ? conf::find_member(*cluster.spec, options.name) : nullptr;
        if (!options.local && options.peer.empty()) {
            if (listed != nullptr && !listed->data.empty())
                member.data = member.name;
            else
                member.peer = old->peer(), member.client = old->client();
        }
        TRY_VOID(check_http_flag(cluster, member, options.http));
        if (options.priority < 0) member.priority = static_cast<uint8_t>(old->priority());
        member.learner |= std::none_of(list.members().begin(), list.members().end(), [&](const auto& other) {
            return other.name() == options.name && (other.voter() || other.promote());
        });
        return MemberEdit{{member}, {}};
    };
    return run_change(context, make_edit,
                      {.confirm = options.confirm,
                       .creates_dir = needs_new_dir(options),
                       .make_folder = options.make_folder});
}

/// Flags of a member that is to be made or found.
void add_new_member_flags(Command& command, MemberAddOptions& options) {
    command.add_string("NAME", options.name, "name of the member").required();
    Flag local =
        command.add_flag("--local", options.local, "create its folder here, pick ports and start it");
    command.add_string("--peer HOST:PORT", options.peer, "where the other members reach it").excludes(local);
    command.add_string("--client HOST:PORT", options.client,
                       "where clients reach it; default: 100 above the peer port");
    command.add_string("--http HOST:PORT", options.http,
                       "address of its gateway, or `off`; default: 100 above the client port");
    command.add_flag("--learner", options.learner, "it receives the log but never votes");
    command.add_number("--priority N", options.priority, "members with a higher one are preferred as leader",
                       {0, 255});
    command
        .add_string("--make-folder DIR", options.make_folder,
                    "only create its folder in DIR, to be moved to its machine")
        .excludes(local);
}

}  // namespace

void add_member(Command& raftctl) {
    Command& member =
        raftctl.add_subcommand({.name = "member",
                                .arguments = "list|add|remove|...",
                                .group = "members",
                                .summary = "list and change the cluster's members",
                                .examples = "raftctl member list\nraftctl member add n4 --local"});
    Command& list = member.add_subcommand(
        {.name = "list",
         .summary = "list the members, as the leader knows them",
         .examples = "raftctl member list\n"
                     "raftctl --endpoint 10.0.0.1:7201 member list --toml >cluster.toml"});
    list.add_flag("--toml", list.set_handler(member_list).toml,
                  "as a cluster.toml, for a machine that has none");
    Command& add = member.add_subcommand({.name = "add",
                                          .summary = "add a member; it votes once it has caught up",
                                          .examples = "raftctl member add n4 --local\n"
                                                      "raftctl member add n4 --peer 10.0.0.4:7101"});
    add_new_member_flags(add, add.set_handler(member_add));
    Command& replace =
        member.add_subcommand({.name = "replace",
                               .summary = "replace a member whose disk was lost; the new one gets a new id",
                               .examples = "raftctl member replace n2\n"
                                           "raftctl member replace n2 --peer 10.0.0.4:7101"});
    MemberAddOptions& replace_options = replace.set_handler(member_replace);
    add_new_member_flags(replace, replace_options);
    replace.add_confirm_flags(replace_options.confirm);
    Command& remove =
        member.add_subcommand({.name = "remove",
                               .summary = "remove members; their folders stay",
                               .examples = "raftctl member remove n3\nraftctl member remove n4 n5"});
    MemberNamesOptions& remove_options = remove.set_handler(member_remove);
    remove.add_string("NAME", remove_options.names, "members").required();
    remove.add_confirm_flags(remove_options.confirm);
    Command& promote =
        member.add_subcommand({.name = "promote",
                               .summary = "make learners voters, once they have caught up",
                               .examples = "raftctl member promote n4\nraftctl member promote n4 n5"});
    promote.add_string("NAME", promote.set_handler(member_promote).names, "members").required();
    Command& demote =
        member.add_subcommand({.name = "demote",
                               .summary = "make voters learners",
                               .examples = "raftctl member demote n3\nraftctl member demote n2 n3"});
    demote.add_string("NAME", demote.set_handler(member_demote).names, "members").required();
    Command& set = member.add_subcommand({.name = "set",
                                          .summary = "change a member's address or priority",
                                          .examples = "raftctl member set n2 --priority 5\n"
                                                      "raftctl member set n2 --peer 10.0.0.7:7101"});
    MemberSetOptions& options = set.set_handler(member_set);
    set.add_string("NAME", options.name, "member").required();
    set.add_string("--peer HOST:PORT", options.peer, "where the other members reach it");
    set.add_string("--client HOST:PORT", options.client, "where clients reach it");
    set.add_string("--http HOST:PORT", options.http, "address of its gateway, or `off`");
    set.add_number("--priority N", options.priority, "members with a higher one are preferred as leader",
                   {0, 255});
    add_member_apply(member);
}

}  // namespace raftd::cli
