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

namespace raftd::cli {

namespace {

struct TokenOptions {
    std::string user = {};
    PermissionFlags permissions = {};
};

conf::Tokens tokens_of(const pb::TokenTable& table) {
    conf::Tokens tokens;
    for (const pb::TokenInfo& token : table.tokens())
        tokens.push_back({token.name(), parse_permissions(token.permissions()).value_or(Permissions{}), token.hash()});
    return tokens;
}

std::optional<conf::Token> find_token(const pb::TokenTable& table, const std::string& name) {
    for (const conf::Token& token : tokens_of(table))
        if (token.name == name) return token;
    return std::nullopt;
}

Result<pb::ChangeTokens> plan_creation(const conf::Token& token, const pb::TokenTable& table) {
    pb::ChangeTokens change;
    const std::optional<conf::Token> existing = find_token(table, token.name);
    // The same token is already there if an earlier attempt was committed.
    if (existing == token) return change;
    if (existing)
        return error(Errc::conflict, token.name + " already has a token",
                     "revoke it first with raftctl token revoke " + token.name);

    pb::TokenInfo& put = *change.add_put();
    put.set_name(token.name);
    put.set_permissions(text_of(token.permissions));
    put.set_hash(token.hash);
    return change;
}

pb::ChangeTokens plan_token_revocation(const conf::Token& token, const pb::TokenTable& table) {
    pb::ChangeTokens change;
    // Compare the whole token, so that a newer one with the same name is not revoked.
    if (find_token(table, token.name) == token) change.add_revoke(token.name);
    return change;
}

Result<Report> token_create(const Context& context, const TokenOptions& options) {
    TRY(permissions, options.permissions.resolve());
    // This only validates the name.
    TRY_VOID(make_principal_uri({.cluster = {}, .permissions = permissions, .name = options.user}));

    TRY(cluster, find_cluster(context));
    TRY_VOID(check_unambiguous_target(context, cluster));
    if (cluster.spec && cluster.tls_dir.empty() && locate_ca(cluster.dir, *cluster.spec) == CaLocation::none)
        return error(Errc::not_found, fmt::format("tokens require TLS, but {} has no certificates", cluster.spec->name),
                     "raftctl tls init");

    // The token has 256 random bits. The cluster stores only its hash.
    std::string token = "raftd_";
    for (int i = 0; i < 4; ++i) token += to_hex(random_number());
    const conf::Token row{options.user, permissions, conf::hash_token(token)};
    TRY_VOID(change_tokens(context, cluster, std::bind_front(plan_creation, row)));

    Report report(
        Json::object().add("name", options.user).add("permissions", text_of(permissions)).add("token", token));
    report.data(token + "\n");
    report.note(fmt::format("this token will not be shown again; anyone who has it can act as {} (permissions: {})",
                            options.user, text_of(permissions)),
                Formats::all);

    return report.fail_if_unwritten(
        error(Errc::failed, fmt::format("created a token for {}, but it is lost", options.user),
              fmt::format("raftctl token revoke {}; then repeat the command", options.user)));
}

Result<Report> token_revoke(const Context& context, const TokenOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY_VOID(check_unambiguous_target(context, cluster));
    TRY(table, query_tokens(context, cluster));
    const std::optional<conf::Token> token = find_token(table, options.user);
    if (!token) return error(Errc::not_found, options.user + " has no token", "raftctl token list");
    TRY_VOID(change_tokens(context, cluster, std::bind_front(plan_token_revocation, *token)));

    return Report(Json::object().add("name", options.user).add("revoked", true))
        .note(fmt::format("revoked the token for {}; the gateways close its open streams", options.user), Formats::all);
}

Result<Report> token_list(const Context& context) {
    TRY(cluster, find_cluster(context));
    TRY(table, query_tokens(context, cluster));

    std::vector<std::vector<std::string>> rows{{"TOKEN", "PERMISSIONS"}};
    Json list = Json::array();
    for (const conf::Token& token : tokens_of(table)) {
        rows.push_back({token.name, text_of(token.permissions)});
        list.add(Json::object().add("name", token.name).add("permissions", text_of(token.permissions)));
    }

    Report report(Json::object().add("tokens", list));
    return table.tokens().empty() ? report.note("there are no tokens") : report.data(format_table(rows, "ll"));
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

    token
        .add_subcommand({.name = "list",
                         .summary = "list the tokens and their permissions",
                         .examples = "raftctl token list\nraftctl token list -o json"})
        .set_handler(token_list);

    Command& revoke =
        token.add_subcommand({.name = "revoke",
                              .summary = "revoke a token and close its connections",
                              .examples = "raftctl token revoke alice\nraftctl token revoke alice -o json"});
    revoke.add_string("USER", revoke.set_handler(token_revoke).user, "the token's user name").required();
}

}  // namespace raftd::cli
