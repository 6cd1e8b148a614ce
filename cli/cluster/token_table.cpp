#include "cli/cluster/token_table.h"

#include "cli/framework/deadline.h"
#include "cli/local/local_member.h"
#include "proto/errors.h"
#include "proto/requests.h"

namespace raftd::cli {
namespace {

/// Returns a request with a valid precondition and without changes.
Result<pb::Request> start_token_change(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_change_tokens();
    request.mutable_precondition();
    // The leader rejects the empty precondition, and its error has a valid one.
    TRY(response, query_leader(context, cluster, request));
    if (!response.error().has_precondition()) return decode_error(response.error());
    *request.mutable_precondition() = response.error().precondition();
    return request;
}

/// Like change_tokens(), but sets `has_sent` if the table may have been changed.
Result<TokenChange> replicate_change(const Context& context, const LocatedCluster& cluster, const TokenPlanner& plan,
                                     bool& has_sent) {
    for (Deadline deadline(context.timeout);;) {
        TRY(request, start_token_change(context, cluster));
        TRY(table, query_tokens(context, cluster));
        deadline.restart_on_progress(table.version());
        TRY(change, plan(table));

        if (change.ByteSizeLong() == 0) {  // a response may have been lost, so this waits for the gateways
            const Result<pb::Response> waited = query_leader(context, cluster, request);
            return TokenChange{table.version(), waited && waited->has_tokens()};
        }

        has_sent = false;  // the table lacks the change, and the precondition of any earlier attempt has expired
        if (deadline.has_expired())
            return error(Errc::unavailable, "the leader did not accept the change in time", "raftctl why");

        *request.mutable_change_tokens() = std::move(change);
        has_sent = true;
        TRY(response, query_leader(context, cluster, request));
        if (response.has_tokens())
            return TokenChange{.version = response.tokens().version(), .has_reached_live_gateways = true};
        if (!response.error().has_precondition()) return decode_error(response.error());
    }
}

}  // namespace

Result<pb::TokenTable> query_tokens(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_tokens();
    TRY(response, query_leader(context, cluster, request));
    if (!response.has_tokens()) return decode_error(response.error());
    return std::move(*response.mutable_tokens());
}

conf::Tokens tokens_of(const pb::TokenTable& table) {
    const auto permissions_of = [](const auto& token) {
        return parse_permissions(token.permissions()).value_or(Permissions{});
    };
    conf::Tokens tokens;
    for (const pb::TokenInfo& row : table.tokens()) {
        tokens.push_back({row.name(), permissions_of(row), row.hash()});
        if (!row.has_previous()) continue;
        tokens.push_back({row.name(), permissions_of(row.previous()), row.previous().hash(), true});
    }
    return tokens;
}

Json token_to_json(const conf::Token& token) {
    return Json::object()
        .add("name", token.name)
        .add("permissions", text_of(token.permissions))
        .add("previous", token.is_previous);
}

std::string format_tokens(const conf::Tokens& tokens) {
    std::vector<std::vector<std::string>> rows{{"TOKEN", "PERMISSIONS"}};
    for (const conf::Token& token : tokens)
        rows.push_back({token.name + (token.is_previous ? " (previous)" : ""), text_of(token.permissions)});
    return format_table(rows, "ll");
}

std::vector<uint64_t> query_revoked_keys(const LocatedCluster& cluster) {
    std::vector<std::string> endpoints;
    for (const conf::MemberSpec& member : cluster.spec->members)
        if (!member.client.empty()) endpoints.push_back(member.client);
    if (const auto local = local_members(cluster, {}))
        for (const LocalMember& member : *local) endpoints.push_back(member.admin_endpoint());

    pb::Request request;
    request.mutable_status()->set_with_metrics(true);

    pb::Status newest;
    for (const MemberResponse& reply : query_each(endpoints, request, kChangeQueryTimeout, cluster.spec->id))
        if (reply.has_status() && reply.response->status().applied_index() > newest.applied_index())
            newest = reply.response->status();
    return {newest.revoked_keys().begin(), newest.revoked_keys().end()};
}

Result<TokenChange> change_tokens(const Context& context, const LocatedCluster& cluster, const TokenPlanner& plan) {
    bool has_sent = false;
    const Result<TokenChange> result = replicate_change(context, cluster, plan, has_sent);
    if (result || !has_sent) return result;

    const Errc code = result.error().code;
    if (code == Errc::conflict || code == Errc::bad_input || code == Errc::too_new) return result;
    return error(Errc::unknown, proto::unknown_outcome(result.error()).message,
                 "check with raftctl token list or raftctl tls revoked");
}

}  // namespace raftd::cli
