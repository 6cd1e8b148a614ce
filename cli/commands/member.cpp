// `raftctl member`: the members as they are, and changes of them by name. Each is a short way to what `member
// apply` does with a whole file: cli/cluster/member_steps.h.
#include <algorithm>

#include "cli/cluster/cluster_file.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/member_steps.h"
#include "cli/text/flags.h"
#include "conf/http_address.h"
#include "conf/units.h"

namespace raftd::cli {
void add_member_apply(Command& member);  // diff, apply

namespace {

struct MemberListOptions {
    bool toml = false;
};

struct MemberNames {
    std::vector<std::string> names;
    Consent consent;  // remove
};

struct MemberAddOptions {
    std::string name, peer, client, http;
    bool learner = false;
    int priority = -1;        // -1: as the one that is replaced, else 0
    bool local = false;       // make its folder beside cluster.toml, and start it
    std::string make_folder;  // only make its folder, there, to be moved to its machine
    Consent consent;          // replace
};

struct MemberSetOptions {
    std::string name, peer, client, http;
    int priority = -1;  // -1: as it is
};

Exit member_list(const Context& context, const MemberListOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    pb::Request request;
    request.mutable_list_members();
    auto answer = ask_leader(context, *found, request);
    if (!answer) return fail_change(context, answer.error());
    if (!answer->has_member_list())
        return fail(context, or_denial(error(Errc::failed, "the leader: " + answer->error().what())));
    if (!options.toml) {
        print_members(context, answer->member_list());
        return finish_output(context, Exit::done);
    }
    auto text = render_file(context, *found, answer->member_list());
    if (!text) return fail_change(context, text.error());
    write_out(*text);
    return finish_output(context, Exit::done);
}

/// Edits one member after the other. `edit_one` gets each as it is.
Exit change_named(const Context& context, const std::vector<std::string>& names, const Consent& consent,
                  const std::function<void(MemberEdit&, conf::MemberSpec)>& edit_one) {
    const EditOf edit_of = [&](const LocatedCluster&, const pb::MemberList& list) -> Result<MemberEdit> {
        MemberEdit edit;
        for (const std::string& name : names) {
            const pb::MemberInfo* member = find_name(list, name);
            if (member == nullptr) return no_such_member(list, name);
            edit_one(edit, spec_of(*member));
        }
        return edit;
    };
    return change_by(context, edit_of, {.consent = consent, .make_folder = {}});
}

Exit member_remove(const Context& context, const MemberNames& options) {
    return change_named(
        context, options.names, options.consent,
        [](MemberEdit& edit, const conf::MemberSpec& member) { edit.gone.insert(member.id); });
}

Exit change_role(const Context& context, const MemberNames& options, bool learner) {
    return change_named(context, options.names, {}, [&](MemberEdit& edit, conf::MemberSpec member) {
        member.learner = learner;
        edit.put.push_back(std::move(member));
    });
}
Exit member_promote(const Context& context, const MemberNames& options) {
    return change_role(context, options, false);
}
Exit member_demote(const Context& context, const MemberNames& options) {
    return change_role(context, options, true);
}

Result<void> check_address(const char* flag, const std::string& address) {
    if (address.empty() || conf::parse_host_port(address)) return {};
    return error(Errc::bad_input, std::string(flag) + " `" + address + "` is not HOST:PORT",
                 "an address is like 10.0.0.4:7101");
}

/// Checks the value of --http for `member`, whose `data` is set if it runs on this machine.
Result<void> check_http(const LocatedCluster& found, const conf::MemberSpec& member,
                        const std::string& http) {
    if (http.empty() || http == conf::kHttpOff) return {};
    TRY_VOID(check_address("--http", http));
    return check_gate_address(found, member, http);
}

Exit member_set(const Context& context, const MemberSetOptions& options) {
    for (const auto& [flag, address] :
         {std::pair{"--peer", options.peer}, std::pair{"--client", options.client}})
        if (auto checked = check_address(flag, address); !checked) return fail(context, checked.error());
    if (options.peer.empty() && options.client.empty() && options.http.empty() && options.priority < 0)
        return fail(context,
                    error(Errc::bad_input, "nothing to set: give --peer, --client, --http or --priority",
                          "raftctl member set " + options.name + " --priority 5"));
    const EditOf edit_of = [&](const LocatedCluster& found,
                               const pb::MemberList& list) -> Result<MemberEdit> {
        const pb::MemberInfo* current = find_name(list, options.name);
        if (current == nullptr) return no_such_member(list, options.name);
        conf::MemberSpec member = spec_of(*current);
        if (!options.http.empty()) {
            const conf::MemberSpec* listed =
                found.spec ? conf::find_member(*found.spec, options.name) : nullptr;
            if (listed == nullptr)
                return error(
                    Errc::bad_input,
                    "--http is stored in cluster.toml, and none was found that lists " + options.name,
                    "run the command in the cluster's directory, after raftctl member apply --rebase");
            TRY_VOID(check_http(found, *listed, options.http));
            member.http = options.http;
        }
        if (!options.peer.empty()) member.peer = options.peer;
        if (!options.client.empty()) member.client = options.client;
        if (options.priority >= 0) member.priority = static_cast<uint8_t>(options.priority);
        return MemberEdit{{member}, {}};
    };
    return change_by(context, edit_of, {.consent = {}, .make_folder = {}});
}

/// The new member as the flags describe it; what they leave out is chosen later.
Result<conf::MemberSpec> described(const MemberAddOptions& options) {
    TRY_VOID(check_address("--peer", options.peer));
    TRY_VOID(check_address("--client", options.client));
    conf::MemberSpec member;
    member.name = options.name;
    member.peer = options.peer;
    member.client = options.client;
    member.http = options.http;
    member.learner = options.learner;
    member.priority = static_cast<uint8_t>(std::max(options.priority, 0));
    if (options.local) member.data = options.name;
    if (member.client.empty() && !member.peer.empty()) {
        member.client = conf::clients_beside(*conf::parse_host_port(member.peer));
        if (member.client.empty())
            return error(Errc::bad_input,
                         "there is no port " + std::to_string(conf::kClientsAbovePeers) +
                             " above that of --peer " + member.peer,
                         "--client HOST:PORT says where clients reach it");
    }
    return member;
}

bool makes(const MemberAddOptions& options) { return options.local || !options.make_folder.empty(); }

Exit member_add(const Context& context, const MemberAddOptions& options) {
    if (!options.local && options.peer.empty())
        return fail(context, error(Errc::bad_input, "say where " + options.name + " will run",
                                   "--local for this machine, else --peer HOST:PORT"));
    const EditOf edit_of = [&](const LocatedCluster& found,
                               const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, described(options));
        TRY_VOID(check_http(found, member, options.http));
        const pb::MemberInfo* there = find_name(list, options.name);
        if (there == nullptr) return MemberEdit{{member}, {}};
        if (there->promote()) {  // an earlier call was interrupted
            member = spec_of(*there);
            if (const conf::MemberSpec* listed =
                    found.spec ? conf::find_member(*found.spec, member.name) : nullptr)
                member.http = listed->http;
            return MemberEdit{{member}, {}};
        }
        const bool promotable = !there->voter() && !options.learner;
        return error(Errc::conflict, options.name + " is a member already",
                     promotable
                         ? "raftctl member promote " + options.name + " makes it a voter"
                         : "raftctl member replace " + options.name + " puts a new directory in its place");
    };
    return change_by(context, edit_of,
                     {.consent = {}, .makes = makes(options), .make_folder = options.make_folder});
}

/// The new member takes the place of all that have its name. Without flags it runs where the old one did.
Exit member_replace(const Context& context, const MemberAddOptions& options) {
    const EditOf edit_of = [&](const LocatedCluster& found,
                               const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, described(options));
        const pb::MemberInfo* old = find_name(list, options.name);
        if (old == nullptr) return no_such_member(list, options.name);
        const conf::MemberSpec* known = found.spec ? conf::find_member(*found.spec, options.name) : nullptr;
        if (!options.local && options.peer.empty()) {
            if (known != nullptr && !known->data.empty())
                member.data = member.name;
            else
                member.peer = old->peer(), member.client = old->client();
        }
        TRY_VOID(check_http(found, member, options.http));
        if (options.priority < 0) member.priority = static_cast<uint8_t>(old->priority());
        member.learner |= std::none_of(list.members().begin(), list.members().end(), [&](const auto& other) {
            return other.name() == options.name && (other.voter() || other.promote());
        });
        return MemberEdit{{member}, {}};
    };
    return change_by(
        context, edit_of,
        {.consent = options.consent, .makes = makes(options), .make_folder = options.make_folder});
}

/// Flags of a member that is to be made or found.
void add_place(Command& command, MemberAddOptions& options) {
    command.text("NAME", options.name, "name of the member").required();
    Flag local = command.flag("--local", options.local, "create its folder here, pick ports and start it");
    command.text("--peer HOST:PORT", options.peer, "where the other members reach it").excludes(local);
    command.text("--client HOST:PORT", options.client,
                 "where clients reach it; default: 100 above the peer port");
    command.text("--http HOST:PORT", options.http,
                 "address of its gateway, or `off`; default: 100 above the client port");
    command.flag("--learner", options.learner, "it receives the log but never votes");
    command.number("--priority N", options.priority, "members with a higher one are preferred as leader",
                   {0, 255});
    command
        .text("--make-folder DIR", options.make_folder,
              "only create its folder in DIR, to be moved to its machine")
        .excludes(local);
}

}  // namespace

void add_member(Command& raftctl) {
    Command& member = raftctl.add({.name = "member",
                                   .arguments = "list|add|remove|...",
                                   .group = "members",
                                   .summary = "list and change the cluster's members",
                                   .examples = "raftctl member list\nraftctl member add n4 --local"});
    Command& list =
        member.add({.name = "list",
                    .summary = "list the members, as the leader knows them",
                    .examples = "raftctl member list\n"
                                "raftctl --endpoint 10.0.0.1:7201 member list --toml >cluster.toml"});
    list.flag("--toml", list.runs(member_list).toml, "as a cluster.toml, for a machine that has none");
    Command& add = member.add({.name = "add",
                               .summary = "add a member; it votes once it has caught up",
                               .examples = "raftctl member add n4 --local\n"
                                           "raftctl member add n4 --peer 10.0.0.4:7101"});
    add_place(add, add.runs(member_add));
    Command& replace =
        member.add({.name = "replace",
                    .summary = "replace a member whose disk was lost; the new one gets a new id",
                    .examples = "raftctl member replace n2\n"
                                "raftctl member replace n2 --peer 10.0.0.4:7101"});
    MemberAddOptions& replaced = replace.runs(member_replace);
    add_place(replace, replaced);
    replace.consent(replaced.consent);
    Command& remove = member.add({.name = "remove",
                                  .summary = "remove members; their folders stay",
                                  .examples = "raftctl member remove n3\nraftctl member remove n4 n5"});
    MemberNames& removed = remove.runs(member_remove);
    remove.text("NAME", removed.names, "members").required();
    remove.consent(removed.consent);
    Command& promote = member.add({.name = "promote",
                                   .summary = "make learners voters, once they have caught up",
                                   .examples = "raftctl member promote n4\nraftctl member promote n4 n5"});
    promote.text("NAME", promote.runs(member_promote).names, "members").required();
    Command& demote = member.add({.name = "demote",
                                  .summary = "make voters learners",
                                  .examples = "raftctl member demote n3\nraftctl member demote n2 n3"});
    demote.text("NAME", demote.runs(member_demote).names, "members").required();
    Command& set = member.add({.name = "set",
                               .summary = "change a member's address or priority",
                               .examples = "raftctl member set n2 --priority 5\n"
                                           "raftctl member set n2 --peer 10.0.0.7:7101"});
    MemberSetOptions& options = set.runs(member_set);
    set.text("NAME", options.name, "member").required();
    set.text("--peer HOST:PORT", options.peer, "where the other members reach it");
    set.text("--client HOST:PORT", options.client, "where clients reach it");
    set.text("--http HOST:PORT", options.http, "address of its gateway, or `off`");
    set.number("--priority N", options.priority, "members with a higher one are preferred as leader",
               {0, 255});
    add_member_apply(member);
}

}  // namespace raftd::cli
