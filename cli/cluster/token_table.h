// Reads and changes the replicated table of tokens and revoked keys. Every change is a compare-and-set, so a request
// that is delayed or repeated cannot undo a later change. All calls block.
//
// Read next: daemon/requests/gateway_service.h.
#pragma once

#include "cli/cluster/query.h"
#include "conf/tokens.h"

namespace raftd::cli {

/// Returns the table, with a linearizable read. Errors: any error of query_leader() or of the leader.
Result<pb::TokenTable> query_tokens(const Context& context, const LocatedCluster& cluster);

/// Returns the tokens of `table` in order of name. A previous token follows the newest one of its name.
conf::Tokens tokens_of(const pb::TokenTable& table);
Json token_to_json(const conf::Token& token);
/// Returns a table with one row for each token.
std::string format_tokens(const conf::Tokens& tokens);

/// Returns the revoked keys that the most advanced responding member knows, or none if no member responds. Needs no
/// leader. Also asks the local admin sockets, because raftctl's own certificate may be revoked. Requires
/// `cluster.spec`.
std::vector<uint64_t> query_revoked_keys(const LocatedCluster& cluster);

/// Returns the changes that `table` still lacks, which are empty if it has all of them.
using TokenPlanner = std::function<Result<pb::ChangeTokens>(const pb::TokenTable& table)>;
/// A committed change of the table.
struct TokenChange {
    uint64_t version = 0;  // a member that has applied this entry has the change
    bool has_reached_live_gateways = false;
};
/// Commits the changes that `plan` returns, and waits for the live gateways. Fails with `unknown` if a failed change
/// may have taken effect.
Result<TokenChange> change_tokens(const Context& context, const LocatedCluster& cluster, const TokenPlanner& plan);

}  // namespace raftd::cli
