// The part of the replicated state that gateways share: which gateways are live, which one coordinates consumer groups,
// the members of those groups, the tokens, and the revoked keys of certificates. Not thread-safe.
//
// The contents belong to the cluster whose ID is in their commands. A restored or recovered cluster has a new ID, so
// it sees none of them, and its first command discards them. A restore revokes the keys again with such a command.
// Read next: daemon/requests/gateway_service.h.
#pragma once

#include <memory>
#include <string_view>

#include "state/cluster_config.h"
#include "state/store.h"

namespace raftd::pb {
class Command;
class GatewayState;
class TokenTable;
}  // namespace raftd::pb

namespace raftd::state {

/// Returns the command that revokes the revoked keys of `table` in `cluster`.
pb::Command make_revocation_command(const pb::TokenTable& table, ClusterId cluster);

/// Applies the commands change_gateway, store_groups and change_tokens. A command that would exceed a limit in
/// lib/proto/gateways.h has no effect.
class GatewayRegistry {
public:
    GatewayRegistry();
    GatewayRegistry(GatewayRegistry&&) noexcept;
    GatewayRegistry& operator=(GatewayRegistry&&) noexcept;
    ~GatewayRegistry();

    /// Applies the command at `index`, and returns its cost in the unit of ApplyResult::work.
    uint64_t apply(Index index, const pb::Command& command);
    /// Removes the gateways of members that are not in the configuration at `index`, and revokes their keys as of
    /// `time`.
    void remove_former_members(Index index, LogTime time, const MemberInfos& members);

    /// Returns the contents that are valid in `cluster`. The reference is valid until the next entry is applied.
    const pb::GatewayState& contents(ClusterId cluster) const;
    /// Returns true if there is a coordinator and `epoch` is its epoch.
    bool is_current_epoch(uint64_t epoch) const;

    /// Adds the registry to `content`. Adds nothing until the first command has been applied.
    void encode_into(StoreBatch& content) const;
    /// Loads the value that encode_into() has stored. Returns false if the value is invalid.
    bool decode(std::string_view value);
    /// Returns the estimated memory usage in bytes, which never exceeds memory_bytes_max().
    uint64_t memory_bytes() const;
    static uint64_t memory_bytes_max();

private:
    /// Invariant: all lists are sorted and within their limits, and the coordinator, if any, is a live broker.
    std::unique_ptr<pb::GatewayState> state_;
};

}  // namespace raftd::state
