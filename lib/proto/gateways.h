// The limits on the state that gateways share through the log, and the rules that members, gateways and tools apply to
// that state alike. Changing a limit requires a feature level. All functions are pure.
#pragma once

#include <algorithm>
#include <climits>

#include "base/gateway_limits.h"
#include "base/result.h"
#include "proto/control.pb.h"

namespace raftd::proto {

inline constexpr uint64_t kStandaloneGatewaysMax = 128;
/// The feature level from which on a name can have a previous token next to its newest one.
inline constexpr uint32_t kTokenRotationLevel = 7;
inline constexpr uint64_t kTokensMax = 10'000;                  // including previous tokens
inline constexpr uint64_t kTokenPermissionBytesMax = 1u << 20;  // for the permissions of all tokens together, as text
inline constexpr uint64_t kRevokedKeysMax = 2000;
/// The most groups, and the most members in all groups together, that a coordinator serves.
inline constexpr uint64_t kGroupsMax = 1000, kGroupMembersMax = 10'000;
inline constexpr size_t kGroupNameBytesMax = 122;  // a cursor's name has at most 128 bytes
inline constexpr size_t kCallerNameBytesMax = 64;

/// Returns the gateway with this ID, or nullptr if there is none.
inline const pb::GatewayInfo* find_gateway(const pb::GatewayTable& table, uint64_t id) {
    const auto found = std::ranges::find(table.gateways(), id, &pb::GatewayInfo::id);
    return found == table.gateways().end() ? nullptr : &*found;
}

/// Returns the gateway's listener with this name, or nullptr if there is none.
inline const pb::KafkaListener* find_listener(const pb::GatewayInfo& gateway, std::string_view name) {
    const auto found = std::ranges::find(gateway.listeners(), name, &pb::KafkaListener::name);
    return found == gateway.listeners().end() ? nullptr : &*found;
}

/// Returns the number of tokens, including the previous ones.
inline uint64_t count_tokens(const pb::TokenTable& table) {
    const auto previous = std::ranges::count_if(table.tokens(), &pb::TokenInfo::has_previous);
    return static_cast<uint64_t>(table.tokens_size() + previous);
}

/// Returns the error for a rotation of a token below kTokenRotationLevel.
inline Error token_rotation_level_error() {
    return error(Errc::conflict, "a name can have two tokens only from feature level 7 on", "raftctl feature raise");
}

/// Returns true if `table` lists the key with this Principal::key_id as revoked.
inline bool is_key_revoked(const pb::TokenTable& table, uint64_t key_id) {
    return std::ranges::binary_search(table.revoked_keys(), key_id, {}, &pb::RevokedKey::id);
}

/// Makes `change` revoke the key `key_id` of the client or gateway `name`, unless `table` lists the key already.
inline void add_revocation(pb::ChangeTokens& change, const pb::TokenTable& table, uint64_t key_id,
                           const std::string& name, uint64_t time_ms) {
    if (is_key_revoked(table, key_id)) return;
    pb::RevokedKey& key = *change.add_revoke_keys();
    key.set_id(key_id);
    key.set_name(name);
    key.set_time_ms(time_ms);
}

inline uint64_t count_standalone(const pb::GatewayTable& table) {
    return static_cast<uint64_t>(std::ranges::count_if(table.gateways(), &pb::GatewayInfo::is_standalone));
}

/// Returns true if `gateway` has a Kafka listener and a broker ID.
inline bool is_broker(const pb::GatewayInfo& gateway) {
    return !gateway.listeners().empty() && gateway.id() <= INT32_MAX;
}

/// Returns true if Kafka clients should be sent to `gateway`.
inline bool is_live_broker(const pb::GatewayInfo& gateway) {
    return gateway.state() == pb::GatewayInfo::LIVE && is_broker(gateway);
}

}  // namespace raftd::proto
