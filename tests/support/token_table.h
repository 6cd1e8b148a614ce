// Builds the table of tokens that a leader would send to a gateway.
#pragma once

#include "conf/tokens.h"
#include "proto/control.pb.h"

namespace raftd::gateway {

/// Returns a table with `tokens`. A gateway ignores a table unless `version` is higher than that of its current one.
inline pb::TokenTable make_token_table(uint64_t version, const conf::Tokens& tokens) {
    pb::TokenTable table;
    table.set_version(version);
    for (const conf::Token& token : tokens) {
        pb::TokenInfo& row = *table.add_tokens();
        row.set_name(token.name);
        row.set_permissions(text_of(token.permissions));
        row.set_hash(token.hash);
    }
    return table;
}

}  // namespace raftd::gateway
