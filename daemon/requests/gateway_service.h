// The leader's side of gateway registration, and the requests for stored groups and tokens. Loop thread only.
//
// Heartbeats are not logged. The leader keeps the row that each gateway should have, and proposes a command only while
// that row differs from the replicated table. A lease only decides when a row changes; safety depends on the
// coordinator's epoch (state/gateway_registry.h). Read next: gateway/backend/registration.h.
#pragma once

#include <map>
#include <memory>

#include "daemon/peers/peers.h"
#include "daemon/requests/pending_requests.h"

namespace raftd::pb {
class Features;
class GatewayInfo;
class Status;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Grants leases to gateways and keeps the replicated table of gateways up to date.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - Leases, failures, waiting token changes and timers exist only while this member leads and is up to date.
/// - A check of the leases is scheduled while there are any.
/// - A lease has a holder exactly while it has a connection. A waiting heartbeat is from that connection, and is not
///   being answered yet.
class GatewayService final : public Component, public LogListener {
public:
    GatewayService(Context& context, Replica& replica, const state::State& state, const Peers& peers, Clients& clients,
                   PendingRequests& pending);
    ~GatewayService() override;

    /// Renews a gateway's lease, and responds once the table has the gateway's row and there is news or the request's
    /// wait has ended. Responds with Errc::conflict if another process holds the lease for the same ID, with
    /// Errc::not_found if the gateway's member is not in the cluster, and with Errc::too_new if the gateway does not
    /// support the cluster's feature level.
    void handle_heartbeat(const Requester& from, const pb::Request& request);
    /// Stores consumer groups. Responds with Reason::fenced if the coordinator has been replaced.
    void handle_store_groups(const Requester& from, const pb::Request& request);
    /// Responds with the names, permissions and hashes of all tokens, and with the revoked keys.
    void handle_list_tokens(const Requester& from, const pb::Request& request);
    /// Changes tokens and revoked keys, and responds once every live gateway has the change. A precondition is not
    /// issued while a change is in flight, so a list that a client requests afterward is current as long as the
    /// precondition is valid.
    void handle_change_tokens(const Requester& from, const pb::Request& request);
    /// Adds the table of gateways and the revoked keys to `status`.
    void add_gateways(pb::Status& status) const;
    /// Returns true if this member leads and has applied the entries of earlier terms. Otherwise sends an error.
    bool check_ready(const Requester& from);
    /// Adds the gateways that have a lease to `features`, with the level 0 if theirs is unknown. That lasts from an
    /// election or a lost connection until the next heartbeat, or until the table shows the end of the lease.
    void add_gateways(pb::Features& features) const;
    /// Refuses gateways below `level` from now on. Call this when a raise is proposed, because such a gateway could
    /// otherwise register before the raise is applied.
    void require_feature_level(uint32_t level) { proposed_level_ = std::max(proposed_level_, level); }

    /// Expires leases, proposes the rows that have changed, and starts the responses that are due.
    void begin_turn() override;
    Instant deadline() const override { return deadline_; }
    void on_client_closed(const ClientConn& conn) override;
    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void on_read_failed(ReadId) override { extend_leases(); }

    bool check_invariants() const override;

private:
    struct Lease;
    struct Waiter;

    const pb::GatewayState& contents() const;
    bool update_term();
    uint64_t key_to_revoke(const ClientConn& conn, const MemberInfo& member, bool has_stated_id) const;
    Result<pb::GatewayInfo> make_row(const ClientConn& conn, pb::GatewayInfo row) const;
    Result<void> check_available(const pb::GatewayInfo& row) const;
    pb::Command make_command(const pb::Request& request) const;
    Duration lease_period() const;
    void extend_leases();
    void retire_failed_gateways();
    bool advance(Lease& lease);
    void propose_row(Lease& lease);
    void respond(uint64_t id, const Waiter& waiter);
    void refuse_waiter(Lease& lease, const Error& cause);
    void confirm_token_changes();

    Replica& replica_;
    const state::State& state_;
    const Peers& peers_;
    Clients& clients_;
    PendingRequests& pending_;
    Term term_{};  // the term in which this member leads and has applied all earlier entries, or 0
    std::map<uint64_t, std::unique_ptr<Lease>> leases_;  // by gateway ID; empty if `term_` is 0
    std::map<uint64_t, Instant> failed_since_;     // by ID, for the standalone gateways that have a row but no lease
    Index tokens_proposed_{};                      // the latest token command of `term_`
    uint32_t proposed_level_ = 0;                  // the highest feature level that was proposed in `term_`
    std::map<uint64_t, Requester> token_waiters_;  // by the version of the tokens that every live gateway must have
    Instant checked_at_{}, deadline_ = kNever;
};

}  // namespace raftd::daemon
