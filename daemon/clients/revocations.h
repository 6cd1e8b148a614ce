// Keeps clients with a revoked certificate out of this member. Loop thread only.
//
// Each member enforces the revocations that it has applied. The state on disk can be older than the one that the member
// had before a restart, so no revocable certificate is admitted until the member has applied that far again.
// Read next: docs/internals/design.md#revocation.
#pragma once

#include "daemon/clients/clients.h"
#include "state/state.h"

namespace raftd::daemon {

/// Refuses and closes the client connections whose key is revoked in the replicated state.
///
/// Invariant: between turns, no connection has a revoked key. Outside the simulator, only the newest one is checked.
class Revocations final : public Component {
public:
    Revocations(Context& context, const state::State& state, Clients& clients);

    /// Passes a new connection on to Clients, or else sends the reason for the refusal and closes the connection. A
    /// refused connection never counts toward the share of its name, which a new certificate may have too.
    void admit(const io::Opened& opened);

    /// Closes the connections whose key has been revoked by an entry or by an installed snapshot.
    void end_turn() override;
    void on_client_closed(const ClientConn& conn) override { key_ids_.erase(conn.id); }
    bool check_invariants() const override;

private:
    bool is_revoked(uint64_t key_id) const;

    const state::State& state_;
    Clients& clients_;
    const Index applied_before_start_;
    Index enforced_version_{};
    std::map<io::ConnId, uint64_t> key_ids_;  // of the open connections that have a revocable certificate
};

}  // namespace raftd::daemon
