#include "gateway/backend/auth_config.h"

#include "proto/control.pb.h"

namespace raftd::gateway {

bool TokenVerifier::set_table(const pb::TokenTable& table) {
    if (table.version() <= version_) return false;
    version_ = table.version();

    by_hash_.clear();
    ids_.emplace();
    const auto add = [this](const std::string& name, const auto& stored) {
        const auto permissions = parse_permissions(stored.permissions());
        if (!permissions) return;
        const conf::Token token{name, *permissions, stored.hash()};
        by_hash_[token.hash] = {token.id(), std::make_shared<Principal>(Principal{
                                                .cluster = {}, .permissions = token.permissions, .name = token.name})};
    };
    for (const pb::TokenInfo& row : table.tokens()) {
        add(row.name(), row);
        if (row.has_previous()) add(row.name(), row.previous());
    }
    for (const auto& [hash, token] : by_hash_) ids_->insert(token.id);

    revoked_keys_.clear();
    for (const pb::RevokedKey& key : table.revoked_keys()) revoked_keys_.insert(key.id());
    return true;
}

Result<VerifiedToken> TokenVerifier::verify(std::string_view secret, Instant arrived_at, bool allows_stale) const {
    const auto found = by_hash_.find(conf::hash_token(secret));
    const bool is_listed = found != by_hash_.end();

    // A listed token may have been revoked since the table was confirmed, and a missing one may have been created
    // since. The gateway accepts or denies a token only if it can rule that out.
    const bool is_certain = is_listed ? freshness_.is_current || allows_stale : freshness_.complete_at >= arrived_at;
    if (!freshness_.is_known || !is_certain)
        return error(Errc::unavailable, "the gateway cannot verify the token until it reaches the cluster's leader",
                     "try again, or use another gateway");

    if (!is_listed) return error(Errc::denied, "the token is unknown or was revoked");
    return found->second;
}

Result<void> TokenVerifier::verify_key(uint64_t key_id, bool allows_stale) const {
    if (is_revoked(key_id)) return error(Errc::denied, "the client certificate was revoked");
    const bool is_certain = freshness_.is_known && (freshness_.is_current || allows_stale);
    if (key_id == 0 || is_certain) return {};
    return error(Errc::unavailable, "the gateway cannot check the certificate until it reaches the cluster's leader",
                 "try again, or use another gateway");
}

bool TokenVerifier::is_revoked(uint64_t credential_id) const {
    if ((credential_id & kKeyIdFlag) != 0) return revoked_keys_.contains(credential_id);
    // A token counts as revoked when the table no longer lists it. Keys have an explicit list of revocations.
    return credential_id != 0 && ids_ && !ids_->contains(credential_id);
}

}  // namespace raftd::gateway
