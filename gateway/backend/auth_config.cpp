#include "gateway/backend/auth_config.h"

#include <algorithm>

#include "proto/control.pb.h"

namespace raftd::gateway {

void TokenVerifier::set_file(Result<conf::Tokens> tokens) {
    file_ = std::move(tokens);
    // A file that is partly written does not show that any token was revoked.
    if (version_ == 0 && file_) set_valid(*file_);
}

bool TokenVerifier::set_table(const pb::TokenTable& table) {
    if (table.version() <= version_) return false;
    version_ = table.version();
    conf::Tokens tokens;
    for (const pb::TokenInfo& token : table.tokens())
        if (const auto permissions = parse_permissions(token.permissions()))
            tokens.push_back({token.name(), *permissions, token.hash()});
    set_valid(tokens);
    return true;
}

void TokenVerifier::set_valid(const conf::Tokens& tokens) {
    by_hash_.clear();
    for (const conf::Token& token : tokens)
        by_hash_[token.hash] = {token.id(),
                                std::make_shared<Principal>(Principal{{}, {}, token.permissions, token.name})};
    ids_.emplace();
    for (const auto& [hash, token] : by_hash_) ids_->insert(token.id);
}

Result<VerifiedToken> TokenVerifier::verify(std::string_view secret, Instant arrived_at, bool allows_stale) const {
    const auto found = by_hash_.find(conf::hash_token(secret));
    const bool is_listed = found != by_hash_.end();
    const bool is_certain = is_listed ? freshness_.is_current || allows_stale : freshness_.complete_at >= arrived_at;
    if (!freshness_.is_known || !is_certain)
        return error(Errc::unavailable, "the gateway cannot verify the token until it reaches the cluster's leader",
                     "try again, or use another gateway");
    if (version_ == 0 && !file_)
        return error(Errc::unavailable, "the gateway cannot read its token file",
                     "see raftgate.log for the cause; client certificates still work");
    if (!is_listed) return error(Errc::denied, "the token is unknown or was revoked");
    return found->second;
}

size_t TokenVerifier::count_ignored() const {
    if (version_ == 0 || !file_) return 0;
    return static_cast<size_t>(
        std::ranges::count_if(*file_, [this](const auto& token) { return is_revoked(token.id()); }));
}

}  // namespace raftd::gateway
