// `raftctl tls client`, `gate` and `token`: who else gets in, and with which rights.
#include "cli/cluster/local.h"
#include "cli/files/tls_files.h"
#include "cli/text/flags.h"
#include "conf/http_address.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr const char* kDaysOfUser = "how long the certificate is valid; default 365";

struct TlsUserOptions {
    int days = kCertificateDays;
    std::string user = {};  // a client's name, or the member beside which a gate runs
    Rights rights = {};
    std::string into = {};                // folder to be handed on; empty: ./USER-tls
    std::vector<std::string> hosts = {};  // of a gate
    bool revoke = false;                  // a token
};

Exit tls_client(const Context& context, const TlsUserOptions& options) {
    auto found = find_by_file(context);
    if (!found) return fail(context, found.error());
    const Certified who{found->spec->id, {}, options.rights, options.user};
    auto uri = certifiable(who);
    if (!uri) return fail(context, uri.error());
    auto lock = lock_cluster(context, *found);
    if (!lock) return fail(context, lock.error());
    auto by = signer_of(found->folder, *found->spec, "run this command there");
    if (!by) return fail(context, by.error());
    const std::string into = options.into.empty() ? options.user + "-tls" : options.into;
    if (auto fresh = check_new(into); !fresh) return fail(context, fresh.error());
    FolderMaker maker;
    Written written;
    auto made = certify(maker, *by, {into, who, options.user}, {options.days}, written);
    if (!made) return fail(context, made.error());
    maker.keep();
    if (context.output != Output::text) {
        print_json(Json::object().add("folder", into).add("uri", *uri));
        return finish_output(context, Exit::done);
    }
    note(context, "made " + into + ": anyone with these files can act as " + options.user +
                      ", with the rights: " + text_of(options.rights));
    note_hint(context, "raftctl --credentials " + shell_word(into) +
                           (options.rights.read ? " status" : " append RECORD"));
    return Exit::done;
}

/// The member of that name, if it is on this machine.
std::optional<LocalMember> member_here(const LocatedCluster& found, const std::string& name) {
    auto members = local_members(found, {name});
    if (!members || members->empty()) return std::nullopt;
    return std::move(members->front());
}

Exit tls_gate(const Context& context, const TlsUserOptions& options) {
    auto found = find_by_file(context);
    if (!found) return fail(context, found.error());
    const bool has_rights = options.rights != Rights{};
    const Certified who{found->spec->id, {}, has_rights ? options.rights : kRightsOfGate, options.user};
    if (auto uri = certifiable(who); !uri) return fail(context, uri.error());
    auto lock = lock_cluster(context, *found);
    if (!lock) return fail(context, lock.error());
    auto by = signer_of(found->folder, *found->spec,
                        "run this command there, with --into DIR; move what is in DIR into NODE/tls here");
    if (!by) return fail(context, by.error());
    const auto member = options.into.empty() ? member_here(*found, options.user) : std::nullopt;
    const std::string into = member                 ? member->folder + "/tls"
                             : options.into.empty() ? options.user + "-tls"
                                                    : options.into;
    if (!member)
        if (auto fresh = check_new(into); !fresh) return fail(context, fresh.error());
    const conf::MemberSpec* listed = conf::find_member(*found->spec, options.user);
    Holder gate{into, who, options.user, options.hosts};
    if (listed != nullptr) {
        const Holder current = gate_holder(found->folder, into, *found->spec, *listed);
        if (gate.hosts.empty()) gate.hosts = current.hosts;
        if (!has_rights) gate.who.rights = current.who.rights;
    }
    if (gate.hosts.empty())
        return fail(context,
                    error(Errc::bad_input, "--host is required because " + options.user + " is not a member",
                          "raftctl tls gate " + options.user + " --host HOST"));
    FolderMaker maker;
    Written written;
    auto made = certify(maker, *by, gate, {options.days, true}, written);
    if (made && listed != nullptr && !member) made = save_gateway_certificate(maker, found->folder, gate);
    if (!made) return fail(context, made.error());
    maker.keep();
    if (context.output != Output::text) {
        print_json(Json::object().add("folder", into).add("hosts", Json::list(gate.hosts)));
        return finish_output(context, Exit::done);
    }
    std::string hosts;
    for (const std::string& host : gate.hosts) hosts += (hosts.empty() ? "" : ", ") + host;
    note(context, "made the certificate of a gate at " + hosts + " in " +
                      (member ? options.user + "/tls" : into) +
                      ", with the rights: " + text_of(gate.who.rights));
    if (member && (!conf::has_gateway(member->spec) ||
                   (conf::is_loopback(member->spec.http) && !options.hosts.empty())))
        note_hint(context, "raftctl member set " + options.user + " --http 0.0.0.0:7301");
    else if (member)
        note(context, "a running gateway loads the certificate within a few seconds");
    else if (listed != nullptr)
        note(context, "move its files into tls/ of " + options.user + "'s folder on its machine");
    else
        note_hint(context,
                  "raftgate --credentials " + shell_word(into) + " --cluster PATH --listen 0.0.0.0:7301");
    return Exit::done;
}

/// The token is shown this once.
Result<std::string> add_token(const LocatedCluster& found, conf::Tokens& tokens,
                              const TlsUserOptions& options) {
    if (options.rights == Rights{})
        return error(Errc::bad_input, "--rights is missing",
                     "raftctl tls token " + options.user + " --rights read");
    TRY_VOID(certifiable({found.spec->id, {}, options.rights, options.user}));
    if (signing_of(found.folder, *found.spec) == Signing::nowhere)
        return error(Errc::not_found, found.spec->name + " has no certificates, and without them no tokens",
                     "raftctl tls init");
    std::string token = "raftd_";
    for (int i = 0; i < 4; ++i) token += to_hex(random_number());
    tokens.push_back({options.user, options.rights, conf::hash_of_token(token)});
    return token;
}

Exit tls_token(const Context& context, const TlsUserOptions& options) {
    auto found = find_by_file(context);
    if (!found) return fail(context, found.error());
    auto lock = FolderLock::take(found->folder, context.timeout);
    if (!lock) return fail(context, lock.error());
    auto tokens = load_tokens(found->folder);
    if (!tokens) return fail(context, tokens.error());
    const bool known =
        std::erase_if(*tokens, [&](const conf::Token& one) { return one.name == options.user; });
    if (known && !options.revoke)
        return fail(context, error(Errc::conflict, options.user + " has a token already",
                                   "raftctl tls token " + options.user + " --revoke ends it"));
    if (!known && options.revoke)
        return fail(context, error(Errc::not_found, "there is no token of " + options.user,
                                   "raftctl tls show lists them"));
    auto token = options.revoke ? std::string() : add_token(*found, *tokens, options);
    if (!token) return fail(context, token.error());
    if (auto saved = save_tokens(found->folder, *tokens); !saved) return fail(context, saved.error());
    if (options.revoke) {
        note(context,
             "revoked the token of " + options.user + ": the gates of this machine end what it began");
        return Exit::done;
    }
    if (context.output != Output::text)
        print_json(Json::object()
                       .add("name", options.user)
                       .add("rights", text_of(options.rights))
                       .add("token", *token));
    else
        write_out(*token + "\n");
    note(context, "shown only this once: anyone with it can act as " + options.user +
                      ", with the rights: " + text_of(options.rights));
    return finish_output(context, Exit::done);
}

Flag add_rights(Command& command, TlsUserOptions& options) {
    return command.value("--rights read|append|append+read|admin",
                         "admin includes the others, and may change the cluster",
                         [&options](const std::string& text) {
                             const auto rights = parse_rights(text);
                             if (!rights)
                                 return "`" + text + "` is not one of: read, append, append+read, admin";
                             options.rights = *rights;
                             return std::string();
                         });
}

}  // namespace

void add_tls_users(Command& tls) {
    Command& client = tls.add({.name = "client",
                               .summary = "create a certificate for a user, with these rights",
                               .examples = "raftctl tls client ingest --rights append\n"
                                           "raftctl tls client alice --rights append+read --days 90"});
    TlsUserOptions& options = client.runs(tls_client);
    client.text("USER", options.user, "name: letters, digits, - _ .").required();
    add_rights(client, options).required();
    client.text("--into DIR", options.into, "folder to create; default: USER-tls");
    client.number("--days N", options.days, kDaysOfUser, {1, kAuthorityDays});
    Command& gate =
        tls.add({.name = "gate",
                 .summary = "create the certificate with which a gate serves HTTPS to other machines",
                 .examples = "raftctl tls gate n1 --host log.example.org --host 10.0.0.1\n"
                             "raftctl tls gate n1 --rights admin\n"
                             "raftctl tls gate n2 --host log2.example.org --into for-n2"});
    TlsUserOptions& served = gate.runs(tls_gate);
    gate.text("NAME", served.user, "the member beside which it runs, or any name").required();
    gate.text("--host HOST", served.hosts,
              "host name or address; may be repeated; replaces the current hosts (default for a member: keep "
              "them)");
    add_rights(gate, served);
    gate.text("--into DIR", served.into, "folder to create; default: tls/ of the member, or NAME-tls");
    gate.number("--days N", served.days, kDaysOfUser, {1, kAuthorityDays});
    Command& token = tls.add({.name = "token",
                              .summary = "let a user of the gates in by a token, or end it",
                              .examples = "raftctl tls token alice --rights read\n"
                                          "raftctl tls token alice --revoke"});
    TlsUserOptions& allowed = token.runs(tls_token);
    token.text("USER", allowed.user, "name: letters, digits, - _ .").required();
    add_rights(token, allowed);
    token.flag("--revoke", allowed.revoke, "it is let in no more, and what it reads now ends");
}

}  // namespace raftd::cli
