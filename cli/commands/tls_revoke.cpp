// `raftctl tls revoke`, `revoked` and `unrevoke` manage the revoked keys of client certificates.
//
// A name stands for the keys that the CA has recorded for it, so no clock decides which certificates are revoked.
// Read next: cli/cluster/token_table.h and docs/internals/design.md#revocation.
#include <set>

#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/token_table.h"
#include "cli/tls/tls_files.h"
#include "client/asio_runner.h"
#include "conf/load.h"
#include "io/asio/tls.h"
#include "proto/gateways.h"
#include "view/gateways.h"
#include "view/location.h"

namespace raftd::cli {
namespace {

constexpr Duration kConfirmationPollInterval = milliseconds(50);

struct RevokeOptions {
    std::string target = {};
};

/// The certificates that a command revokes.
struct ClientKeys {
    std::string name;
    std::vector<uint64_t> ids;
    std::vector<std::string> hosts = {};  // of a certificate from another CA
    std::optional<Error> doubt = {};      // set if the name may have further keys
};

Error unknown_keys_error(const LocatedCluster& cluster, const std::string& name, const IssuedKeys& issued) {
    const std::string dir = cluster.dir + "/tls/authority";
    return error(Errc::conflict,
                 fmt::format("{} may have valid keys that were not revoked: {} is a copy, and lacks any key that was "
                             "issued after the copy was made",
                             escape_unprintable(name), dir),
                 fmt::format("revoke each newer certificate by its file, or replace the client CA, as described under "
                             "\"Replace a compromised key\" in certificates.md. If the copy is current, for example "
                             "because it was only moved to another disk, run: echo {} >> {}",
                             shell_quote(issued.stamp), shell_quote(dir + "/issued-keys")));
}

Error not_a_client_error(const std::string& target) {
    return error(Errc::bad_input,
                 target + " is not a client; the certificates of members and gateways cannot be revoked",
                 "replace the CA, as described under \"Replace a compromised key\" in certificates.md");
}

/// Reads the certificate in the file or the credentials directory `path`. Fails if there are several.
Result<CertificateInfo> read_certificate(const std::string& path) {
    std::string file = path;
    std::error_code ec;
    for (const char* name : {"/member.pem", "/gate.pem", "/tls.crt", "/client.pem"})
        if (std::filesystem::exists(path + name, ec)) file = path + name;

    TRY(text, conf::read_text_file(file));
    if (const size_t count = count_leaf_certificates(text); count > 1)
        return error(Errc::bad_input, fmt::format("{} has {} certificates besides those of CAs", file, count),
                     "put each certificate into a file of its own, and revoke one at a time");
    return parse_certificate_info(text);
}

Result<ClientKeys> read_client_key(const LocatedCluster& cluster, const std::string& path) {
    TRY(info, read_certificate(path));
    const std::optional<Principal> principal = parse_principal(info.uri);

    // A certificate from another CA has no client name, so its first host serves as the name. The leader refuses the
    // revocation if the hosts identify a member or a gateway.
    const bool is_external = !principal || io::asio::has_external_certificate(cluster.tls_dir);
    if (is_external && !info.hosts.empty())
        return ClientKeys{info.hosts.front().substr(0, proto::kCallerNameBytesMax), {info.key_id}, info.hosts};

    // Of the cluster's own certificates, those of members have a member ID, and those of gateways have hosts.
    if (!principal || principal->member != NodeId{} || !info.hosts.empty()) return not_a_client_error(path);
    const std::optional<ClusterId> id = cluster.spec ? cluster.spec->id : observe(cluster, kChangeQueryTimeout).id;
    if (id && *id != principal->cluster) return error(Errc::bad_input, path + " belongs to another cluster");
    return ClientKeys{principal->name, {info.key_id}};
}

/// Interprets `target` as the name of a client, or else as a path.
Result<ClientKeys> find_client_keys(const LocatedCluster& cluster, const std::string& target) {
    const CaLocation ca = cluster.spec ? locate_ca(cluster.dir, *cluster.spec) : CaLocation::remote;
    if (ca == CaLocation::none)
        return error(Errc::not_found, cluster.spec->name + " has no certificates", "raftctl tls init");

    const bool may_be_name = target.find('/') == std::string::npos;
    const bool has_list = ca == CaLocation::local && may_be_name;
    IssuedKeys issued;
    if (has_list) {
        TRY(found, find_issued_keys(cluster.dir, target));
        issued = std::move(found);
    }

    // The keys of a name take precedence over a file with that name. If the CA's list may be incomplete, the known keys
    // are still revoked.
    std::optional<Error> doubt;
    if (has_list && !issued.is_complete) doubt = unknown_keys_error(cluster, target, issued);
    if (!issued.ids.empty()) return ClientKeys{.name = target, .ids = issued.ids, .doubt = doubt};
    if (cluster.spec && conf::find_member(*cluster.spec, target) != nullptr) return not_a_client_error(target);
    if (std::error_code ec; !may_be_name || std::filesystem::exists(target, ec))
        return read_client_key(cluster, target);

    // The target is neither a known name nor a file.
    if (doubt) return *doubt;
    if (has_list)
        return error(Errc::not_found, "no client certificate was issued to " + target,
                     "tls/authority/issued-keys has the names; for a token, use raftctl token revoke; a gateway's "
                     "certificate cannot be revoked");
    return error(Errc::not_found, fmt::format("there is no file {}, and only the CA knows the keys of a name", target),
                 "run this command where tls/authority is, or pass the certificate's file; with another CA, you can "
                 "also remove the name from `clients` under [tls]");
}

pb::ChangeTokens plan_key_revocation(const ClientKeys& keys, WallTime now, const pb::TokenTable& table) {
    pb::ChangeTokens change;
    for (const uint64_t id : keys.ids) proto::add_revocation(change, table, id, keys.name, raw(now));
    if (!change.revoke_keys().empty()) change.mutable_certificate_hosts()->Add(keys.hosts.begin(), keys.hosts.end());
    return change;
}

bool includes_own_key(const LocatedCluster& cluster, const ClientKeys& keys) {
    if (cluster.tls_dir.empty()) return false;
    const Result<CertificateInfo> own = read_certificate(cluster.tls_dir);
    return own && std::ranges::count(keys.ids, own->key_id) != 0;
}

/// Revokes `keys`. If raftctl's own key is among them, the leader closes the connection instead of responding, and its
/// refusal of the next connection proves the revocation.
Result<TokenChange> revoke_keys(const Context& context, const LocatedCluster& cluster, const ClientKeys& keys) {
    const WallTime now = client::make_asio_runner({})->clock().wall();
    const Result<TokenChange> change = change_tokens(context, cluster, std::bind_front(plan_key_revocation, keys, now));
    if (change || change.error().code != Errc::unknown || !includes_own_key(cluster, keys)) return change;

    const Result<pb::TokenTable> table = query_tokens(context, cluster);
    if (table || table.error().code != Errc::denied) return change;
    return TokenChange{.version = UINT64_MAX};
}

/// Returns the gateways that may still lack `change`.
std::vector<std::string> find_unconfirmed_gateways(const ClusterView& view, const TokenChange& change) {
    const pb::GatewayTable* table = view::find_gateway_table(view);
    if (table == nullptr || !change.has_reached_live_gateways) return {"the gateways"};
    std::vector<std::string> names;
    for (const pb::GatewayInfo& row : table->gateways())
        if (row.state() == pb::GatewayInfo::DISCONNECTED || row.state() == pb::GatewayInfo::SILENT)
            names.push_back("the gateway of " + escape_unprintable(row.name()));
    return names;
}

bool has_applied(const MemberView& member, const TokenChange& change) {
    return member.status && member.status->applied_index() >= change.version;
}

/// Waits up to `context.timeout` for the running members to apply `change`, and returns the members and gateways that
/// may still lack it.
std::vector<std::string> find_unconfirmed(const Context& context, const LocatedCluster& cluster,
                                          const TokenChange& change, bool is_own_key) {
    std::set<std::string> confirmed;  // a member stays confirmed if it misses a later query
    for (const Deadline deadline(context.timeout);;) {
        const ClusterView view = observe_while_waiting(cluster, deadline);

        std::vector<std::string> names;
        bool is_waiting = view.leader == nullptr && !is_own_key;  // the leader knows the state of the gateways
        for (const MemberView& member : view.members) {
            // If raftctl's own key was revoked, a member confirms the change by denying the query.
            if (has_applied(member, change) || (is_own_key && member.is_denied)) confirmed.insert(member.name);
            if (confirmed.contains(member.name)) continue;
            names.push_back(member.name);
            is_waiting |= !is_stopped(member);
        }
        if (is_waiting && deadline.wait_to_poll(kConfirmationPollInterval)) continue;

        // A removed member receives no more entries, so waiting would not help, but it serves reads until it stops.
        for (const MemberView& other : view.non_members)
            if (!has_applied(other, change)) names.push_back(other.name + " (not a member)");
        if (view.members.empty()) names.emplace_back("the members");
        std::ranges::move(find_unconfirmed_gateways(view, change), std::back_inserter(names));
        return names;
    }
}

Result<Report> tls_revoke(const Context& context, const RevokeOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY_VOID(check_unambiguous_target(context, cluster));
    TRY(keys, find_client_keys(cluster, options.target));
    TRY(change, revoke_keys(context, cluster, keys));

    const bool is_own_key = includes_own_key(cluster, keys);
    const std::vector<std::string> unconfirmed = find_unconfirmed(context, cluster, change, is_own_key);
    if (!unconfirmed.empty())
        print_important_warning(
            fmt::format("not confirmed by {}, which may still accept the client for requests "
                        "that need no leader, such as stale reads",
                        fmt::join(unconfirmed, ", ")));

    std::vector<std::string> ids;
    for (const uint64_t id : keys.ids) ids.push_back(to_hex(id));
    Json json = Json::object().add("name", keys.name).add("keys", Json::string_array(ids));
    Report report(json.add("unconfirmed", Json::string_array(unconfirmed)).add("complete", !keys.doubt));
    report.note(fmt::format("revoked {} of {}: {}", format_count(ids.size(), "key"), escape_unprintable(keys.name),
                            fmt::join(ids, " ")),
                Formats::all);
    // The known keys are revoked, but the command fails if the client may have others.
    if (keys.doubt) report.fail(*keys.doubt, Formats::all);
    if (!is_own_key) return report;

    report.note(
        "raftctl's own certificate is revoked now; --endpoint unix:DATA_DIR/admin.sock needs none if "
        "DATA_DIR is the leader's",
        Formats::all);
    const bool can_reissue = keys.name == "admin" && cluster.spec && can_sign(cluster.dir, *cluster.spec);
    const std::string hint = can_reissue
                                 ? fmt::format("rm {}/client.* && raftctl tls init", shell_quote(cluster.dir + "/tls"))
                                 : "get a certificate with a new key from the CA; see raftctl tls revoke --help";
    return report.hint(hint, Formats::all);
}

Result<Report> tls_revoked(const Context& context) {
    TRY(cluster, find_cluster(context));
    TRY(table, query_tokens(context, cluster));

    std::vector<std::vector<std::string>> rows{{"KEY", "CLIENT", "REVOKED"}};
    Json list = Json::array();
    for (const pb::RevokedKey& key : table.revoked_keys()) {
        const std::string time = view::format_time_ms(static_cast<int64_t>(key.time_ms()));
        rows.push_back({to_hex(key.id()), escape_unprintable(key.name()), time});
        list.add(Json::object().add("key", to_hex(key.id())).add("name", key.name()).add("time", time));
    }

    Report report(Json::object().add("revoked", list));
    if (table.revoked_keys().empty()) return report.note("no certificate is revoked");
    return report.data(format_table(rows, "lll"));
}

pb::ChangeTokens plan_unrevocation(const std::string& id, const pb::TokenTable& table) {
    pb::ChangeTokens change;
    for (const pb::RevokedKey& key : table.revoked_keys())
        if (to_hex(key.id()) == id) change.add_unrevoke_keys(key.id());
    return change;
}

Result<Report> tls_unrevoke(const Context& context, const RevokeOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY_VOID(check_unambiguous_target(context, cluster));
    TRY(table, query_tokens(context, cluster));
    if (plan_unrevocation(options.target, table).unrevoke_keys().empty())
        return error(Errc::not_found, options.target + " is not a revoked key", "raftctl tls revoked");
    TRY_VOID(change_tokens(context, cluster, std::bind_front(plan_unrevocation, options.target)));

    return Report(Json::object().add("key", options.target))
        .note(fmt::format("certificates with the key {} work again, unless they have expired", options.target),
              Formats::all);
}

}  // namespace

void add_tls_revoke(Command& tls) {
    Command& revoke = tls.add_subcommand({.name = "revoke",
                                          .summary = "revoke a client's certificates and close their connections",
                                          .examples = "raftctl tls revoke ingest\n"
                                                      "raftctl tls revoke ingest-tls/client.pem"});
    revoke
        .add_string("CLIENT", revoke.set_handler(tls_revoke).target,
                    "a name, for all of its current certificates, or a certificate's file or directory. To replace "
                    "a revoked certificate, run raftctl tls client; for raftctl's own, delete tls/client.* and run "
                    "raftctl tls init")
        .required();

    tls.add_subcommand({.name = "revoked",
                        .summary = "list the revoked keys",
                        .examples = "raftctl tls revoked\nraftctl tls revoked -o json"})
        .set_handler(tls_revoked);

    Command& unrevoke = tls.add_subcommand({.name = "unrevoke",
                                            .summary = "remove a key from the list of revoked keys",
                                            .examples = "raftctl tls unrevoke 9c41d07be2a35f68\n"
                                                        "raftctl tls unrevoke 9c41d07be2a35f68 -o json"});
    unrevoke.add_string("KEY", unrevoke.set_handler(tls_unrevoke).target, "a key that raftctl tls revoked lists")
        .required();
}

}  // namespace raftd::cli
