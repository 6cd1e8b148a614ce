// `raftctl token` creates, lists and revokes the tokens with which callers authenticate to gateways.
//
// The tokens are in the replicated state. Read next: cli/cluster/token_table.h and gateway/backend/auth_config.h.
#include <algorithm>

#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/token_table.h"
#include "cli/files/files.h"
#include "cli/local/local_member.h"
#include "cli/tls/permission_flags.h"
#include "cli/tls/tls_files.h"
#include "conf/tokens.h"
#include "proto/errors.h"
#include "proto/gateways.h"

namespace raftd::cli {

namespace {

struct TokenOptions {
    std::string user = {};
    PermissionFlags permissions = {};
    bool rotates = false;
    bool only_previous = false, only_newest = false;
};

/// Returns the newest token of `name` and then its previous one, as far as they exist.
conf::Tokens find_tokens(const pb::TokenTable& table, const std::string& name) {
    conf::Tokens tokens = tokens_of(table);
    std::erase_if(tokens, [&](const conf::Token& token) { return token.name != name; });
    return tokens;
}

bool has_token(const conf::Tokens& tokens, const conf::Token& token) {
    return std::ranges::count(tokens, token.id(), &conf::Token::id) != 0;
}

/// Fails unless the cluster can keep two tokens for a name. A leader of the previous release would not refuse them.
Result<void> check_can_rotate(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_features();
    TRY(response, query_leader(context, cluster, request));
    if (!response.has_features()) return decode_error(response.error());
    if (response.features().level() < proto::kTokenRotationLevel) return proto::token_rotation_level_error();
    return {};
}

/// Returns the token of `name` that a rotation keeps valid.
Result<conf::Token> find_token_to_keep(const Context& context, const LocatedCluster& cluster, const std::string& name) {
    TRY_VOID(check_can_rotate(context, cluster));
    TRY(table, query_tokens(context, cluster));
    const conf::Tokens tokens = find_tokens(table, name);
    if (tokens.empty()) return error(Errc::not_found, name + " has no token to rotate", "omit --rotate");
    if (tokens.size() == 1) return tokens.front();

    // Either of the two tokens may be the one that is in use.
    return error(Errc::conflict, name + " already has two tokens",
                 fmt::format("finish the last rotation with raftctl token revoke {0} --previous, or undo it with "
                             "raftctl token revoke {0} --newest",
                             shell_quote(name)));
}

/// Adds `token` if its name has exactly the tokens `kept`, which are none or one.
Result<pb::ChangeTokens> plan_creation(const conf::Token& token, const conf::Tokens& kept,
                                       const pb::TokenTable& table) {
    pb::ChangeTokens change;
    const conf::Tokens existing = find_tokens(table, token.name);
    // The same token is already there if an earlier attempt was committed.
    if (has_token(existing, token)) return change;
    if (existing != kept && kept.empty())
        return error(
            Errc::conflict, token.name + " already has a token",
            "add --rotate to keep it valid for now, or revoke it first with raftctl token revoke " + token.name);
    if (existing != kept)
        return error(Errc::conflict, "another command has just changed the tokens of " + token.name,
                     "raftctl token list");

    pb::TokenInfo& put = *change.add_put();
    put.set_name(token.name);
    put.set_permissions(text_of(token.permissions));
    put.set_hash(token.hash);
    for (const conf::Token& previous : kept) {
        put.mutable_previous()->set_permissions(text_of(previous.permissions));
        put.mutable_previous()->set_hash(previous.hash);
    }
    return change;
}

/// Revokes `tokens`, which have one name. A token that was created after they were revoked stays.
pb::ChangeTokens plan_token_revocation(const conf::Tokens& tokens, bool spares_other, const pb::TokenTable& table) {
    pb::ChangeTokens change;
    const conf::Tokens existing = find_tokens(table, tokens.front().name);
    if (std::ranges::none_of(tokens, std::bind_front(has_token, existing))) return change;
    if (spares_other)
        change.add_revoke_hashes(tokens.front().hash);
    else
        change.add_revoke(tokens.front().name);
    return change;
}

Result<Report> token_create(const Context& context, const TokenOptions& options) {
    const PermissionFlags& flags = options.permissions;
    const bool keeps_permissions = options.rotates && flags.plain == Permissions{} && flags.grants.empty();
    TRY(permissions, keeps_permissions ? Result<Permissions>(Permissions::all()) : flags.resolve());
    // This only validates the name.
    TRY_VOID(make_principal_uri({.cluster = {}, .permissions = permissions, .name = options.user}));

    TRY(cluster, find_cluster(context));
    TRY_VOID(check_unambiguous_target(context, cluster));
    if (cluster.spec && cluster.tls_dir.empty() && locate_ca(cluster.dir, *cluster.spec) == CaLocation::none)
        return error(Errc::not_found, fmt::format("tokens require TLS, but {} has no certificates", cluster.spec->name),
                     "raftctl tls init");

    conf::Tokens kept;
    if (options.rotates) {
        TRY(previous, find_token_to_keep(context, cluster, options.user));
        kept.push_back(std::move(previous));
    }

    // The token has 256 random bits. The cluster stores only its hash.
    std::string token = "raftd_";
    for (int i = 0; i < 4; ++i) token += to_hex(random_number());
    const conf::Token row{options.user, keeps_permissions ? kept.front().permissions : permissions,
                          conf::hash_token(token)};
    TRY_VOID(change_tokens(context, cluster, std::bind_front(plan_creation, row, kept)));

    const std::string granted = text_of(row.permissions);
    Report report(Json::object().add("name", options.user).add("permissions", granted).add("token", token));
    report.data(token + "\n");
    report.note(fmt::format("this token will not be shown again; anyone who has it can act as {} (permissions: {})",
                            options.user, granted),
                Formats::all);
    if (options.rotates)
        report.note(fmt::format("the previous token stays valid until raftctl token revoke {} --previous", row.name),
                    Formats::all);

    return report.fail_if_unwritten(error(Errc::failed,
                                          fmt::format("created a token for {}, but it is lost", options.user),
                                          fmt::format("raftctl token revoke {}{}; then repeat the command",
                                                      options.user, options.rotates ? " --newest" : "")));
}

Result<Report> token_revoke(const Context& context, const TokenOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY_VOID(check_unambiguous_target(context, cluster));
    TRY(table, query_tokens(context, cluster));
    conf::Tokens tokens = find_tokens(table, options.user);
    if (tokens.empty()) return error(Errc::not_found, options.user + " has no token", "raftctl token list");

    // A repeated command must not take the name's last token.
    const bool spares_other = options.only_previous || options.only_newest;
    if (spares_other && tokens.size() == 1)
        return error(Errc::not_found, options.user + " has only one token, which stays valid", "raftctl token list");
    if (spares_other) tokens.erase(tokens.begin() + (options.only_previous ? 0 : 1));
    TRY_VOID(change_tokens(context, cluster, std::bind_front(plan_token_revocation, tokens, spares_other)));

    std::string subject = tokens.size() == 1 ? "the token" : "both tokens";
    if (spares_other) subject = options.only_previous ? "the previous token" : "the newest token";
    return Report(Json::object().add("name", options.user).add("revoked", true))
        .note(fmt::format("revoked {} for {}; the gateways close {} open streams", subject, options.user,
                          tokens.size() == 1 ? "its" : "their"),
              Formats::all);
}

Result<Report> token_list(const Context& context) {
    TRY(cluster, find_cluster(context));
    TRY(table, query_tokens(context, cluster));

    const conf::Tokens tokens = tokens_of(table);
    Report report(Json::object().add("tokens", Json::array_of(tokens, token_to_json)));
    return tokens.empty() ? report.note("there are no tokens") : report.data(format_tokens(tokens));
}

}  // namespace

/// Returns the tokens for `raftctl tls show`, which must also work while the cluster is down or its certificates are
/// invalid. Prints a note and returns std::nullopt in that case.
std::optional<conf::Tokens> load_shown_tokens(Context context) {
    context.timeout = std::min(context.timeout, kChangeQueryTimeout);
    const auto cluster = find_cluster(context);
    if (!cluster || !cluster->spec || is_election_impossible(*cluster)) {
        print_note(context, "tokens and revocations are shown only while the cluster is running");
        return std::nullopt;
    }

    const auto table = query_tokens(context, *cluster);
    if (table) return tokens_of(*table);
    print_warning(context, "cannot list the cluster's tokens: " + table.error().message);
    return std::nullopt;
}

void add_token(Command& raftctl) {
    Command& token =
        raftctl.add_subcommand({.name = "token",
                                .arguments = "create|list|revoke",
                                .group = "security",
                                .summary = "manage the tokens of HTTP and Kafka clients",
                                .examples = "raftctl token create alice --permissions read\nraftctl token list"});

    Command& create =
        token.add_subcommand({.name = "create",
                              .summary = "create a token and print it once",
                              .examples = "raftctl token create alice --permissions read\n"
                                          "raftctl token create shop --allow 'append:order/*' --allow 'read:order/*'"});
    TokenOptions& options = create.set_handler(token_create);
    create.add_string("USER", options.user, "user name (letters, digits, `-`, `_` and `.`)").required();
    options.permissions.add_to(create);
    create.add_flag("--rotate", options.rotates,
                    "keep the user's present token valid until `token revoke USER --previous`; the new one has the "
                    "same permissions by default");

    token
        .add_subcommand({.name = "list",
                         .summary = "list the tokens and their permissions",
                         .examples = "raftctl token list\nraftctl token list -o json"})
        .set_handler(token_list);

    Command& revoke =
        token.add_subcommand({.name = "revoke",
                              .summary = "revoke a user's tokens and close their connections",
                              .examples = "raftctl token revoke alice\nraftctl token revoke alice --previous"});
    TokenOptions& revocation = revoke.set_handler(token_revoke);
    revoke.add_string("USER", revocation.user, "the token's user name").required();
    const Flag previous = revoke.add_flag("--previous", revocation.only_previous,
                                          "revoke only the older of two tokens, which finishes a rotation");
    revoke.add_flag("--newest", revocation.only_newest, "revoke only the newer of two tokens, which undoes a rotation")
        .excludes(previous);
}

}  // namespace raftd::cli
