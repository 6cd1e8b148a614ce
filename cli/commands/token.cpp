// `raftctl token` creates, lists, revokes and imports the tokens with which callers authenticate to gateways.
//
// The tokens are in the file tls/tokens until the cluster has applied its first token command, and in the replicated
// state from then on. That command includes this machine's file, so that its tokens remain valid. Every change is a
// compare-and-set, so a request that is delayed or repeated cannot undo a later change.
// Read next: daemon/clients/gateway_service.h and gateway/backend/auth_config.h.
#include <algorithm>
#include <map>

#include "base/features.h"
#include "base/format.h"
#include "cli/backup/restore_source.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/local/local_member.h"
#include "cli/tls/permission_flags.h"
#include "cli/tls/tls_files.h"
#include "client/asio_runner.h"
#include "conf/load.h"
#include "proto/errors.h"
#include "proto/gateways.h"

namespace raftd::cli {

namespace {

constexpr const char* kTokenUserHelp = "user name (letters, digits, `-`, `_` and `.`)";

struct TokenOptions {
    std::string user = {}, file = {};
    PermissionFlags permissions = {};
};

enum class TokenAction : uint8_t { list, create, revoke, import };

using TokensByName = std::map<std::string, conf::Token>;

/// The valid tokens, and where they are.
struct TokenStore {
    LocatedCluster cluster;
    std::string dir;  // the cluster's directory on this machine; empty if there is none
    std::optional<ClusterDirLock> lock;
    TokensByName tokens;
    bool is_replicated = false;
    std::optional<Error> offline_cause;  // why the cluster cannot take over the tokens from the file yet
};

struct TokenEdit {
    TokensByName add = {};
    std::optional<conf::Token> revoke = {};
};

TokensByName index_by_name(const pb::TokenTable& table) {
    TokensByName tokens;
    for (const pb::TokenInfo& token : table.tokens())
        tokens[token.name()] = {token.name(), parse_permissions(token.permissions()).value_or(Permissions{}),
                                token.hash()};
    return tokens;
}

Result<TokensByName> index_by_name(const conf::Tokens& tokens, const std::string& file) {
    TokensByName by_name;
    for (const conf::Token& token : tokens)
        if (by_name.try_emplace(token.name, token).first->second != token)
            return error(Errc::bad_input, fmt::format("{} has two tokens for {}", file, token.name),
                         "rename or remove one of them");
    return by_name;
}

conf::Tokens values_of(const TokensByName& by_name) {
    conf::Tokens tokens;
    for (const auto& [name, token] : by_name) tokens.push_back(token);
    return tokens;
}

std::string format_token_names(const TokensByName& tokens) {
    constexpr size_t kNamesMax = 10;
    std::vector<std::string> names;
    for (const auto& [name, token] : tokens)
        if (names.size() < kNamesMax) names.push_back(name);
    return fmt::format("{} ({}{})", format_count(tokens.size(), "token"), fmt::join(names, ", "),
                       tokens.size() > kNamesMax ? ", ..." : "");
}

Error duplicate_token_error(const std::string& name) {
    return error(Errc::conflict, name + " already has a token", "revoke it first with raftctl token revoke " + name);
}

Result<pb::TokenTable> query_tokens(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_tokens();
    TRY(response, query_leader(context, cluster, request));
    if (response.has_tokens()) return std::move(*response.mutable_tokens());
    const Error refusal = decode_error(response.error());
    // A leader of version 0.2.0 or older rejects the request as unknown.
    if (refusal.reason != Reason::feature_level && refusal.code != Errc::bad_input) return refusal;
    return error(Errc::conflict, Reason::feature_level,
                 fmt::format("the cluster is below feature level {}", kGatewayFeatureLevel),
                 "upgrade all members, then run raftctl feature raise");
}

/// Returns the directory of `cluster` on this machine, even if the cluster was named by its endpoints.
std::string find_token_dir(const Context& context, const LocatedCluster& cluster) {
    if (cluster.spec) return cluster.dir;
    const auto local = load_cluster_file(context);
    if (!local) return {};
    pb::Request request;
    request.mutable_status();
    for (const MemberResponse& reply : query_each(cluster.endpoints, request, kChangeQueryTimeout, local->spec->id))
        if (reply.response) return local->dir;
    return {};
}

/// Returns true if this machine has stopped members and none of them has logged a token command. That proves that the
/// file applies only if they are a majority, which a revocation therefore requires.
bool can_use_file_while_stopped(const LocatedCluster& cluster, TokenAction action) {
    if (!cluster.spec) return false;
    const auto members = local_members(cluster, {});
    if (!members) return false;
    io::asio::FileTable table;
    OwnerFiles files(table);
    for (const LocalMember& member : *members) {
        if (running_pid(member) != 0) return false;
        const auto source = open_member_source(files, member.data_dir);
        if (!source) return false;
        const auto state = read_source_retention(files, *source);
        if (!state || state->has_token_command) return false;
    }
    const auto local_voters = std::ranges::count(*members, false, [](const auto& local) { return local.spec.learner; });
    return action != TokenAction::revoke ||
           local_voters * 2 > std::ranges::count(cluster.spec->members, false, &conf::MemberSpec::learner);
}

Result<TokenStore> open_token_store(const Context& context, TokenAction action) {
    TokenStore store;
    TRY(cluster, find_cluster(context));
    store.cluster = cluster;
    if (action != TokenAction::list) TRY_VOID(check_unambiguous_target(context, cluster));
    if (action == TokenAction::create && cluster.spec && cluster.tls_dir.empty() &&
        locate_ca(cluster.dir, *cluster.spec) == CaLocation::none)
        return error(Errc::not_found, fmt::format("tokens require TLS, but {} has no certificates", cluster.spec->name),
                     "raftctl tls init");
    auto table = query_tokens(context, cluster);
    if (!table) {
        const bool is_stopped = table.error().code == Errc::unreachable && can_use_file_while_stopped(cluster, action);
        if (!is_stopped && table.error().reason != Reason::feature_level) return table.error();
        store.offline_cause = table.error();
        if (is_stopped) store.offline_cause = error(Errc::unreachable, "the cluster is not running", "raftctl start");
    }
    store.dir = find_token_dir(context, cluster);
    if (store.offline_cause && store.dir.empty())
        return wrap_error(*store.offline_cause, Errc::conflict,
                          store.offline_cause->message + ", so the tokens are in a file on each gateway's machine",
                          "run this command in the cluster's directory there, or run raftctl feature raise");
    if (action != TokenAction::list && !store.dir.empty() && (!table || table->version() == 0)) {
        TRY(lock, ClusterDirLock::acquire(store.dir, context.timeout));
        store.lock.emplace(std::move(lock));
        if (table) table = query_tokens(context, cluster);  // the lock's previous holder may have imported the file
        if (!table && !store.offline_cause) return table.error();
    }
    store.is_replicated = table && table->version() != 0;
    if (store.is_replicated) store.tokens = index_by_name(*table);
    if (store.is_replicated || store.dir.empty()) return store;
    TRY(listed, load_tokens(store.dir));
    TRY(tokens, index_by_name(listed, store.dir + "/tls/tokens"));
    store.tokens = std::move(tokens);
    return store;
}

/// Returns a request with a valid precondition and without changes.
Result<pb::Request> start_token_change(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_change_tokens();
    request.mutable_precondition();
    TRY(response, query_leader(context, cluster, request));
    if (!response.error().has_precondition()) return decode_error(response.error());
    *request.mutable_precondition() = response.error().precondition();
    return request;
}

/// Adds as many of `tokens` to `change` as fit in one command.
Result<void> add_token_puts(const Context& context, const LocatedCluster& cluster, const TokensByName& tokens,
                            pb::ChangeTokens& change) {
    // Upper bounds on the encoding of a token without its permissions and of the rest of the command, and the lowest
    // raft.batch_bytes_max.
    constexpr uint64_t kTokenBytes = 150, kOverheadBytes = 256, kBatchBytesMin = 4096;
    const auto bytes_of = [](const conf::Token& token) { return kTokenBytes + text_of(token.permissions).size(); };
    uint64_t bytes_max = kBatchBytesMin, bytes = kOverheadBytes, all_bytes = kOverheadBytes;
    for (const auto& [name, token] : tokens) all_bytes += bytes_of(token);
    if (all_bytes > bytes_max) {
        TRY(opened, client::open_client({.endpoints = cluster.endpoints, .tls_dir = cluster.tls_dir}));
        client::Admin admin(opened);
        TRY_VOID(admin.connect(context.timeout));
        bytes_max = admin.cluster().limits.combined_bytes_max();
    }
    for (const auto& [name, token] : tokens) {
        // The leader explains the limit if even one token exceeds it.
        if ((bytes += bytes_of(token)) > bytes_max && change.put_size() != 0) break;
        pb::TokenInfo& put = *change.add_put();
        put.set_name(name);
        put.set_permissions(text_of(token.permissions));
        put.set_hash(token.hash);
    }
    return {};
}

/// Removes the parts of `edit` that `tokens` already reflects. Fails if the rest cannot be applied.
Result<void> drop_applied(const TokensByName& tokens, TokenEdit& edit) {
    for (const auto& [name, token] : tokens) {
        const auto added = edit.add.find(name);
        if (added == edit.add.end()) continue;
        if (added->second != token) return duplicate_token_error(name);
        edit.add.erase(added);
    }
    if (edit.revoke && (!tokens.contains(edit.revoke->name) || tokens.at(edit.revoke->name) != *edit.revoke))
        edit.revoke.reset();
    if (edit.add.empty() || tokens.size() + edit.add.size() <= proto::kTokensMax) return {};
    return error(Errc::conflict,
                 fmt::format("cannot add {}: the cluster has {}, and the limit is {}",
                             format_count(edit.add.size(), "token"), tokens.size(), proto::kTokensMax),
                 "raftctl token revoke USER");
}

/// Applies `edit` to the replicated tokens, and returns once every live gateway has the result. Sets `has_sent` if the
/// tokens may have been changed.
Result<void> replicate_edit(const Context& context, const LocatedCluster& cluster, TokenAction action, TokenEdit edit,
                            bool& has_sent) {
    for (Deadline deadline(context.timeout);;) {
        TRY(request, start_token_change(context, cluster));
        TRY(table, query_tokens(context, cluster));
        deadline.restart_on_progress(table.version());
        TRY_VOID(drop_applied(index_by_name(table), edit));
        if (table.version() != 0 && edit.add.empty() && !edit.revoke) {
            (void)query_leader(context, cluster, request);  // the response was lost; this waits for the gateways
            return {};
        }
        if (deadline.has_expired()) return error(Errc::unavailable, "the leader did not accept the change in time");
        pb::ChangeTokens& change = *request.mutable_change_tokens();
        if (edit.revoke) change.add_revoke(edit.revoke->name);
        TRY_VOID(add_token_puts(context, cluster, edit.add, change));
        const bool is_last = change.put_size() == std::ssize(edit.add);
        if (!is_last && action != TokenAction::import)
            return error(Errc::conflict, "tls/tokens is too large to be imported together with this change",
                         "raftctl token import");
        has_sent = true;
        TRY(response, query_leader(context, cluster, request));
        if (response.has_tokens() && is_last) return {};
        if (!response.has_tokens() && !response.error().has_precondition()) return decode_error(response.error());
    }
}

/// Removes the tokens of `edit` from this machine's file, so that a later import cannot bring them back.
void prune_token_file(const Context& context, const std::string& dir, const TokenEdit& edit) {
    auto tokens = dir.empty() ? conf::Tokens() : load_tokens(dir);
    const auto is_edited = [&](const conf::Token& token) {
        return token == edit.revoke || (edit.add.contains(token.name) && edit.add.at(token.name) == token);
    };
    if (!tokens || std::erase_if(*tokens, is_edited) == 0) return;
    if (const auto saved = save_tokens(dir, *tokens); !saved)
        print_note(context,
                   fmt::format("warning: {}; gateways no longer use the file, so delete it", saved.error().message));
}

/// Applies `edit` wherever the tokens are, and tells the user about the consequences.
Result<void> edit_tokens(const Context& context, TokenStore& store, TokenAction action, TokenEdit edit) {
    if (edit.revoke) store.tokens.erase(edit.revoke->name);
    if (!store.is_replicated) {
        TokenEdit addition{edit.add};
        TRY_VOID(drop_applied(store.tokens, addition));
        edit.add.insert(store.tokens.begin(), store.tokens.end());
    }
    if (store.offline_cause) {
        TRY_VOID(save_tokens(store.dir, values_of(edit.add)));
        print_note(context, store.offline_cause->message +
                                ", so this command changed only the file tls/tokens. Gateways on other machines need a "
                                "copy of the file until you run raftctl token import");
        return {};
    }
    bool has_sent = false;
    if (const auto result = replicate_edit(context, store.cluster, action, edit, has_sent); !result) {
        const Errc code = result.error().code;
        if (!has_sent || code == Errc::conflict || code == Errc::bad_input) return result;
        return error(Errc::unknown, "the change may have taken effect: " + result.error().message,
                     action == TokenAction::import ? context.command_line : "raftctl token list");
    }
    prune_token_file(context, store.dir, edit);
    if (store.is_replicated) return {};
    if (action != TokenAction::import && !store.tokens.empty())
        print_note(context, fmt::format("moved {} from tls/tokens to the cluster", format_token_names(store.tokens)));
    const auto& spec = store.cluster.spec;
    if (!spec || std::ranges::any_of(spec->members, [](const auto& member) { return member.data.empty(); }))
        print_note(context,
                   "warning: from now on, all gateways ignore their token files. If another machine has tokens that "
                   "raftctl token list lacks, run raftctl token import there");
    return {};
}

Result<ExitCode> token_create(const Context& context, const TokenOptions& options) {
    TRY(permissions, options.permissions.resolve());
    TRY_VOID(make_principal_uri({{}, {}, permissions, options.user}));
    TRY(store, open_token_store(context, TokenAction::create));
    if (store.tokens.contains(options.user)) return duplicate_token_error(options.user);
    // A gateway of version 0.2.0 would reject the entire token file.
    if (permissions.is_limited() && store.offline_cause && store.offline_cause->reason == Reason::feature_level)
        return wrap_error(*store.offline_cause, Errc::conflict,
                          "cannot create a limited token: " + store.offline_cause->message, store.offline_cause->hint);
    std::string token = "raftd_";
    for (int i = 0; i < 4; ++i) token += to_hex(random_number());
    TRY_VOID(edit_tokens(context, store, TokenAction::create,
                         {.add = {{options.user, {options.user, permissions, conf::hash_token(token)}}}}));
    if (context.output != Output::text)
        print_json(
            Json::object().add("name", options.user).add("permissions", text_of(permissions)).add("token", token));
    else
        write_stdout(token + "\n");
    print_note(context,
               fmt::format("this token will not be shown again; anyone who has it can act as {} (permissions: {})",
                           options.user, text_of(permissions)));
    return finish_output(ExitCode::success);
}

Result<ExitCode> token_revoke(const Context& context, const TokenOptions& options) {
    TRY(store, open_token_store(context, TokenAction::revoke));
    const auto found = store.tokens.find(options.user);
    if (found == store.tokens.end() && store.is_replicated)
        return error(Errc::not_found, options.user + " has no token", "raftctl token list");
    if (found == store.tokens.end())
        return error(Errc::not_found, options.user + " has no token on this machine",
                     "gateways still use their token files; run this command on a machine whose file has the token");
    TRY_VOID(edit_tokens(context, store, TokenAction::revoke, {.revoke = found->second}));
    if (context.output != Output::text) print_json(Json::object().add("name", options.user).add("revoked", true));
    print_note(context, fmt::format("revoked the token for {}; the gateways{} close its open streams", options.user,
                                    store.offline_cause ? " on this machine will" : ""));
    return finish_output(ExitCode::success);
}

Result<ExitCode> token_import(const Context& context, const TokenOptions& options) {
    TRY(store, open_token_store(context, TokenAction::import));
    if (store.offline_cause)
        return wrap_error(*store.offline_cause, store.offline_cause->code,
                          "cannot import tokens: " + store.offline_cause->message, store.offline_cause->hint);
    if (options.file.empty() && store.dir.empty())
        return error(Errc::bad_input, "the cluster has no directory on this machine", "raftctl token import FILE");
    const std::string file = options.file.empty() ? store.dir + "/tls/tokens" : options.file;
    TRY(text, conf::read_text_file(file));
    const auto parsed = conf::parse_tokens(text);
    if (!parsed) return wrap_error(parsed.error(), Errc::bad_input, file + ": " + parsed.error().message);
    TRY(tokens, index_by_name(*parsed, file));
    TokenEdit missing{tokens};
    if (store.is_replicated) TRY_VOID(drop_applied(store.tokens, missing));
    if (!tokens.empty()) TRY_VOID(edit_tokens(context, store, TokenAction::import, {tokens}));
    if (context.output != Output::text)
        print_json(Json::object().add("file", file).add("imported", uint64_t{missing.add.size()}));
    else if (missing.add.empty())
        write_summary(context, file + " has no new tokens\n");
    else
        write_summary(context, fmt::format("imported {}\n", format_token_names(missing.add)));
    if (store.is_replicated && !missing.add.empty())
        print_note(context, fmt::format("warning: a token that was revoked after {} was written is valid again", file));
    return finish_output(ExitCode::success);
}

Result<ExitCode> token_list(const Context& context) {
    TRY(store, open_token_store(context, TokenAction::list));
    std::vector<std::vector<std::string>> rows{{"TOKEN", "PERMISSIONS"}};
    Json list = Json::array();
    for (const auto& [name, token] : store.tokens) {
        rows.push_back({name, text_of(token.permissions)});
        list.add(Json::object().add("name", name).add("permissions", text_of(token.permissions)));
    }
    if (context.output != Output::text)
        print_json(Json::object().add("replicated", store.is_replicated).add("tokens", list));
    else if (store.tokens.empty())
        print_note(context, "there are no tokens");
    else
        write_stdout(format_table(rows, "ll"));
    if (!store.is_replicated && store.dir.empty())
        print_note(context, "gateways still use their token files, which this command cannot read from here");
    else if (!store.is_replicated && !store.tokens.empty())
        print_note(context, "these tokens are only in this machine's tls/tokens until you run raftctl token import");
    return finish_output(ExitCode::success);
}

}  // namespace

/// Returns the tokens for `raftctl tls show`, which must also work while the cluster is down or its certificates are
/// invalid. Falls back to the token file in `dir` in that case.
Result<conf::Tokens> load_shown_tokens(Context context, const std::string& dir) {
    context.timeout = std::min(context.timeout, kChangeQueryTimeout);
    const auto cluster = find_cluster(context);
    if (!cluster || !cluster->spec || is_election_impossible(*cluster)) return load_tokens(dir);
    const auto table = query_tokens(context, *cluster);
    if (table && table->version() != 0) return values_of(index_by_name(*table));
    if (!table && table.error().reason != Reason::feature_level)
        print_note(context, "warning: cannot list the cluster's tokens: " + table.error().message);
    return load_tokens(dir);
}

void add_token(Command& raftctl) {
    Command& token =
        raftctl.add_subcommand({.name = "token",
                                .arguments = "create|list|revoke|import",
                                .group = "security",
                                .summary = "manage the tokens of HTTP and Kafka clients",
                                .examples = "raftctl token create alice --permissions read\nraftctl token list"});
    Command& create =
        token.add_subcommand({.name = "create",
                              .summary = "create a token and print it once",
                              .examples = "raftctl token create alice --permissions read\n"
                                          "raftctl token create shop --allow 'append:order/*' --allow 'read:order/*'"});
    TokenOptions& options = create.set_handler(token_create);
    create.add_string("USER", options.user, kTokenUserHelp).required();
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
    Command& import_file =
        token.add_subcommand({.name = "import",
                              .summary = "add the tokens of a token file to the cluster",
                              .examples = "raftctl token import\nraftctl token import edge-tls/tokens"});
    import_file.add_string("FILE", import_file.set_handler(token_import).file,
                           "the token file; default: tls/tokens in the cluster's directory");
}

}  // namespace raftd::cli
