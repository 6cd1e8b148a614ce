// `raftctl member`: lists the members and changes individual members by name. Each change is a shortcut for
// editing cluster.toml and running `member apply`. See cli/membership/change.h.
#include <algorithm>
#include <set>

#include "base/format.h"
#include "cli/cluster/gateways.h"
#include "cli/framework/flags.h"
#include "cli/local/ports.h"
#include "cli/local/supervision.h"
#include "cli/membership/change.h"
#include "cli/membership/cluster_file.h"
#include "conf/listeners.h"
#include "conf/units.h"

namespace raftd::cli {
void add_member_apply(Command& member);  // diff, apply

namespace {

struct MemberListOptions {
    bool toml = false;
};

struct MemberNamesOptions {
    std::vector<std::string> names;
    ConfirmOptions confirm;  // used only by `remove`
};

struct MemberAddOptions {
    std::string name, peer, client, http, kafka;
    bool learner = false;
    int priority = -1;        // -1 selects the replaced member's priority, or 0 for `add`
    bool local = false;       // create the member's directory next to cluster.toml and start the member
    std::string prepare_dir;  // only create the member's directory, at this path, for another machine
    ConfirmOptions confirm;   // used only by `replace`
};

struct MemberSetOptions {
    std::string name, peer, client, http, kafka;
    int priority = -1;  // -1 leaves the priority unchanged
};

Result<Report> member_list(const Context& context, const MemberListOptions& options) {
    if (options.toml && context.is_json())
        return error(Errc::bad_input, "--toml cannot be used with JSON output", "omit --toml or -o");

    TRY(cluster, find_cluster(context, load_strictly));
    pb::Request request;
    request.mutable_list_members();
    TRY(response, query_leader(context, cluster, request));
    if (!response.has_member_list())
        return denial_or(error(Errc::failed, "cannot list the members: " + response.error().message()));

    const pb::MemberList& list = response.member_list();
    if (!options.toml) return Report(members_to_json(list)).text(format_members(list));
    TRY(text, render_cluster_file(context, cluster, list));
    return Report().data(text);
}

/// Returns the member called `name`. Fails during a replacement, when two members have that name.
Result<conf::MemberSpec> find_only_member(const pb::MemberList& list, const std::string& name) {
    const pb::MemberInfo* member = find_by_name(list, name);
    if (member == nullptr) return no_such_member_error(list, name);
    if (std::ranges::count(list.members(), name, &pb::MemberInfo::name) == 1) return to_member_spec(*member);
    return error(Errc::conflict, fmt::format("the replacement of {} is unfinished; nothing was changed", name),
                 "to finish it, repeat the raftctl member replace command; to cancel it, run raftctl member apply");
}

/// Removes the named members, including the successor in an unfinished replacement.
Result<Report> member_remove(const Context& context, const MemberNamesOptions& options) {
    const EditFactory make_edit = [&](const LocatedCluster&, const pb::MemberList& list) -> Result<MemberEdit> {
        MemberEdit edit;
        for (const std::string& name : options.names) {
            if (find_by_name(list, name) == nullptr) return no_such_member_error(list, name);
            for (const pb::MemberInfo& member : list.members())
                if (member.name() == name) edit.removals.insert(NodeId{member.id()});
        }
        return edit;
    };
    return run_change(context, make_edit, {.confirm = options.confirm});
}

Result<Report> change_role(const Context& context, const MemberNamesOptions& options, bool learner) {
    const EditFactory make_edit = [&](const LocatedCluster&, const pb::MemberList& list) -> Result<MemberEdit> {
        MemberEdit edit;
        // The set removes names that were given twice.
        for (const std::string& name : std::set(options.names.begin(), options.names.end())) {
            TRY(member, find_only_member(list, name));
            member.learner = learner;
            edit.upserts.push_back(std::move(member));
        }
        return edit;
    };
    return run_change(context, make_edit, {});
}
Result<Report> member_promote(const Context& context, const MemberNamesOptions& options) {
    return change_role(context, options, false);
}
Result<Report> member_demote(const Context& context, const MemberNamesOptions& options) {
    return change_role(context, options, true);
}

Result<void> check_address_flag(const char* flag, const std::string& address) {
    if (address.empty() || conf::parse_host_port(address)) return {};
    return error(Errc::bad_input, fmt::format("invalid value `{}` for {}: expected HOST:PORT", address, flag),
                 "specify both parts, as in the addresses of cluster.toml");
}

/// Checks the values of --http and --kafka, which are in `flags`. `member.data` is set if the member runs on this
/// machine. `has_gateway` is true if the member will have a gateway when --http is not given.
Result<void> check_listener_flags(const LocatedCluster& cluster, const conf::MemberSpec& member,
                                  const conf::MemberSpec& flags, bool has_gateway = true) {
    if (conf::has_kafka_listener(flags) && !(flags.http.empty() ? has_gateway : conf::has_gateway(flags)))
        return error(Errc::bad_input, fmt::format("--kafka requires a gateway, but {} would have none", member.name),
                     "add --http HOST:PORT");

    // Each listener needs an address that differs from the member's other addresses.
    std::vector<std::pair<std::string_view, std::string>> taken{{"peer", flags.peer}, {"client", flags.client}};
    for (const conf::ListenerKey& key : conf::kListenerKeys) {
        if (key.value_or_off(flags) == conf::kListenerOff) continue;
        const std::string& address = flags.*key.address;
        TRY_VOID(check_address_flag(fmt::format("--{}", key.name).c_str(), address));
        TRY_VOID(check_gateway_address(cluster, member, key, address));
        for (const auto& [name, other] : taken)
            if (address == other || addresses_conflict(address, other))
                return error(Errc::bad_input, fmt::format("--{} and --{} must be different addresses", name, key.name));
        taken.emplace_back(key.name, address);
    }
    return {};
}

Result<Report> member_set(const Context& context, const MemberSetOptions& options) {
    for (const auto& [flag, address] : {std::pair{"--peer", options.peer}, std::pair{"--client", options.client}})
        TRY_VOID(check_address_flag(flag, address));

    const bool sets_listener = !options.http.empty() || !options.kafka.empty();
    const bool sets_address = !options.peer.empty() || !options.client.empty();
    if (!sets_address && !sets_listener && options.priority < 0)
        return error(Errc::bad_input, "nothing to set: specify --peer, --client, --http, --kafka or --priority",
                     fmt::format("raftctl member set {} --priority 5", options.name));

    bool is_remote_gateway = false;
    const EditFactory make_edit = [&](const LocatedCluster& cluster, const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, find_only_member(list, options.name));
        if (!options.peer.empty()) member.peer = options.peer;
        if (!options.client.empty()) member.client = options.client;

        // The cluster does not store gateway addresses, so they can change only in a cluster.toml that lists the member
        // and that `raftctl run` does not generate.
        if (sets_listener) {
            if (is_generated(cluster.file)) return environment_decides_error("change the gateway of " + options.name);
            const conf::MemberSpec* listed = find_listed_member(cluster, options.name);
            if (listed == nullptr)
                return error(Errc::bad_input,
                             "gateway addresses are stored in cluster.toml, but no cluster.toml was found that lists " +
                                 options.name,
                             "run the command in the cluster's directory after running raftctl member apply "
                             "--rebase cluster.toml");

            is_remote_gateway = listed->data.empty();
            member.http = options.http;
            member.kafka = options.kafka;
            TRY_VOID(check_listener_flags(cluster, *listed, member, conf::has_gateway(*listed)));
            if (std::optional<LocalMember> local = find_local_member(cluster, options.name)) {
                conf::copy_listeners(member, local->spec);
                TRY_VOID(check_gateway_can_restart(*local));
            }
        }

        if (options.priority >= 0) member.priority = static_cast<uint8_t>(options.priority);
        return MemberEdit{{member}, {}};
    };

    TRY(report, run_change(context, make_edit, {}));
    // The gateway of a remote member follows the cluster.toml on its own machine.
    if (report.outcome() == Errc::ok && is_remote_gateway)
        report.warning(fmt::format("only this machine's cluster.toml was updated; the gateway of {} changes "
                                   "when you run the same command on its machine",
                                   options.name),
                       Formats::all);
    return report;
}

/// Builds the new member's spec from the flags. Fields that the flags omit are filled in later.
Result<conf::MemberSpec> member_from_flags(const MemberAddOptions& options) {
    TRY_VOID(check_address_flag("--peer", options.peer));
    TRY_VOID(check_address_flag("--client", options.client));

    conf::MemberSpec member;
    member.name = options.name;
    member.peer = options.peer;
    member.client = options.client;
    member.http = options.http;
    member.kafka = options.kafka;
    member.learner = options.learner;
    member.priority = static_cast<uint8_t>(std::max(options.priority, 0));
    if (options.local) member.data = options.name;

    if (member.client.empty() && !member.peer.empty()) {
        member.client = conf::default_client_address(*conf::parse_host_port(member.peer));
        if (member.client.empty())
            return error(Errc::bad_input,
                         fmt::format("cannot derive a client port from --peer {}: adding {} to the port exceeds 65535",
                                     member.peer, conf::kClientPortOffset),
                         "specify the client address with --client HOST:PORT");
    }
    return member;
}

bool needs_new_dir(const MemberAddOptions& options) { return options.local || !options.prepare_dir.empty(); }

/// Fails if the flags contradict those with which the addition of `pending` began, or ask for another directory.
Result<void> check_same_addition(const MemberAddOptions& options, const pb::MemberInfo& pending) {
    if (!options.prepare_dir.empty())
        return error(
            Errc::conflict, options.name + " is already being added, so no directory was created",
            "repeat the command without --prepare-dir, or start over with raftctl member remove " + options.name);

    // A flag that is omitted agrees with any value. The pending member is to become a voter, so --learner contradicts
    // it.
    const auto differs = [](const std::string& flag, const std::string& value) {
        return !flag.empty() && flag != value;
    };
    const bool has_other_address = differs(options.peer, pending.peer()) || differs(options.client, pending.client());
    const bool has_other_priority = options.priority >= 0 && options.priority != static_cast<int>(pending.priority());
    if (!has_other_address && !has_other_priority && !options.learner) return {};
    return error(
        Errc::conflict,
        fmt::format("{} is already being added as a voter with --peer {} --client {} --priority {}", options.name,
                    pending.peer(), pending.client(), pending.priority()),
        fmt::format("repeat the command with those values, or start over with raftctl member remove {}", options.name));
}

Result<Report> member_add(const Context& context, const MemberAddOptions& options) {
    if (!options.local && options.peer.empty())
        return error(Errc::bad_input, "no address was specified for " + options.name,
                     "use --local to run the member on this machine, or --peer HOST:PORT for another machine");

    const EditFactory make_edit = [&](const LocatedCluster& cluster, const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, member_from_flags(options));
        TRY_VOID(check_listener_flags(cluster, member, member));

        const pb::MemberInfo* existing = find_by_name(list, options.name);
        if (existing == nullptr) return MemberEdit{{member}, {}};

        // A learner that awaits promotion is left over from an interrupted `member add`, so repeating the command
        // resumes it. Its gateway addresses are only in cluster.toml.
        if (existing->promote()) {
            TRY_VOID(check_same_addition(options, *existing));
            member = to_member_spec(*existing);
            if (const conf::MemberSpec* listed = find_listed_member(cluster, member.name))
                conf::copy_listeners(*listed, member);
            return MemberEdit{{member}, {}};
        }

        const bool promotable = !existing->voter() && !options.learner;
        return error(Errc::conflict, options.name + " is already a member",
                     promotable ? "to make it a voter, run raftctl member promote " + options.name
                                : "to replace it with a new member, run raftctl member replace " + options.name);
    };
    return run_change(context, make_edit, {.creates_dir = needs_new_dir(options), .prepare_dir = options.prepare_dir});
}

/// Replaces all members named `options.name` with one new member. By default, the new member runs in the same
/// place as the old member.
Result<Report> member_replace(const Context& context, const MemberAddOptions& options) {
    const EditFactory make_edit = [&](const LocatedCluster& cluster, const pb::MemberList& list) -> Result<MemberEdit> {
        TRY(member, member_from_flags(options));
        const pb::MemberInfo* old = find_by_name(list, options.name);
        if (old == nullptr) return no_such_member_error(list, options.name);

        // Unless --peer moves the member, a local member is replaced on this machine, and a remote one at its old
        // addresses.
        const conf::MemberSpec* listed = find_listed_member(cluster, options.name);
        if (options.peer.empty() && listed != nullptr && !listed->data.empty()) {
            if (!options.prepare_dir.empty())
                return error(
                    Errc::bad_input,
                    fmt::format("{} is on this machine, so --prepare-dir requires its address on the other machine",
                                options.name),
                    "add --peer HOST:PORT, or omit --prepare-dir to replace the member on this machine");
            member.data = listed->data;
        } else if (options.peer.empty() && !options.local) {
            member.peer = old->peer();
            if (options.client.empty()) member.client = old->client();
        }
        TRY_VOID(check_listener_flags(cluster, member, member));

        // The new member inherits the priority and the role. An unfinished replacement leaves two members with the
        // name, and the new member is a voter if either of them is one or awaits promotion.
        if (options.priority < 0) member.priority = static_cast<uint8_t>(old->priority());
        member.learner |= std::ranges::none_of(list.members(), [&](const auto& other) {
            return other.name() == options.name && (other.voter() || other.promote());
        });

        // The edit needs no removal, because run_change() removes the members whose name a new member takes over.
        return MemberEdit{{member}, {}};
    };

    return run_change(
        context, make_edit,
        {.confirm = options.confirm, .creates_dir = needs_new_dir(options), .prepare_dir = options.prepare_dir});
}

/// Adds the flags that `member add` and `member replace` share.
void add_new_member_flags(Command& command, MemberAddOptions& options) {
    command.add_string("NAME", options.name, "name of the member").required();
    Flag local = command.add_flag("--local", options.local, "create and start the member on this machine");
    command.add_string("--peer HOST:PORT", options.peer, "address for connections from other members").excludes(local);
    command.add_string("--client HOST:PORT", options.client,
                       "address for client connections; default: peer port + 100");
    command.add_string("--http HOST:PORT", options.http, "gateway address, or `off`; default: client port + 100");
    command.add_string("--kafka HOST:PORT", options.kafka,
                       "Kafka address, or `off`; default: HTTP port + 50 if other members have one");
    command.add_flag("--learner", options.learner, "replicate the log to the member, but do not let it vote");
    command.add_number("--priority N", options.priority, "leadership priority; higher values are preferred", {0, 255});
    command
        .add_string("--prepare-dir DIR", options.prepare_dir,
                    "only create the member's directory in DIR, for use on another machine")
        .excludes(local);
}

}  // namespace

void add_member(Command& raftctl) {
    Command& member = raftctl.add_subcommand({.name = "member",
                                              .arguments = "list|add|remove|...",
                                              .group = "members",
                                              .summary = "list and change the cluster's members",
                                              .examples = "raftctl member list\nraftctl member add n4 --local"});

    Command& list =
        member.add_subcommand({.name = "list",
                               .summary = "list the members as reported by the leader",
                               .examples = "raftctl member list\n"
                                           "raftctl --endpoint 10.0.0.1:7201 member list --toml >cluster.toml"});
    list.add_flag("--toml", list.set_handler(member_list).toml, "print the members in cluster.toml format");

    Command& add = member.add_subcommand({.name = "add",
                                          .summary = "add a member, which becomes a voter after catching up",
                                          .examples = "raftctl member add n4 --local\n"
                                                      "raftctl member add n4 --peer 10.0.0.4:7101"});
    add_new_member_flags(add, add.set_handler(member_add));

    Command& replace = member.add_subcommand({.name = "replace",
                                              .summary = "replace a member that lost its disk, assigning a new ID",
                                              .examples = "raftctl member replace n2\n"
                                                          "raftctl member replace n2 --peer 10.0.0.4:7101"});
    MemberAddOptions& replace_options = replace.set_handler(member_replace);
    add_new_member_flags(replace, replace_options);
    replace.add_confirm_flags(replace_options.confirm);

    Command& remove = member.add_subcommand({.name = "remove",
                                             .summary = "remove members, but keep their directories",
                                             .examples = "raftctl member remove n3\nraftctl member remove n4 n5"});
    MemberNamesOptions& remove_options = remove.set_handler(member_remove);
    remove.add_string("MEMBER", remove_options.names, "members to remove").required();
    remove.add_confirm_flags(remove_options.confirm);

    Command& promote = member.add_subcommand({.name = "promote",
                                              .summary = "promote learners to voters after they catch up",
                                              .examples = "raftctl member promote n4\nraftctl member promote n4 n5"});
    promote.add_string("MEMBER", promote.set_handler(member_promote).names, "learners to promote").required();

    Command& demote = member.add_subcommand({.name = "demote",
                                             .summary = "demote voters to learners",
                                             .examples = "raftctl member demote n3\nraftctl member demote n2 n3"});
    demote.add_string("MEMBER", demote.set_handler(member_demote).names, "voters to demote").required();

    Command& set = member.add_subcommand({.name = "set",
                                          .summary = "change a member's address or priority",
                                          .examples = "raftctl member set n2 --priority 5\n"
                                                      "raftctl member set n2 --peer 10.0.0.7:7101"});
    MemberSetOptions& options = set.set_handler(member_set);
    set.add_string("MEMBER", options.name, "member to change").required();
    set.add_string("--peer HOST:PORT", options.peer, "address for connections from other members");
    set.add_string("--client HOST:PORT", options.client, "address for client connections");
    set.add_string("--http HOST:PORT", options.http, "gateway address, or `off`");
    set.add_string("--kafka HOST:PORT", options.kafka, "address at which the gateway accepts Kafka clients, or `off`");
    set.add_number("--priority N", options.priority, "leadership priority; higher values are preferred", {0, 255});

    add_member_apply(member);
}

}  // namespace raftd::cli
