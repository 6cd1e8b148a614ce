// Registers the gateway with the leader, and keeps the gateway's copy of the facts that all gateways share: the table
// of gateways, the coordinator of consumer groups and the tokens. Single-threaded.
//
// One heartbeat is always in flight. The leader responds after about a second, or as soon as a table changes, and each
// response renews the gateway's lease. Without a lease, the copy may be arbitrarily old. The heartbeats have
// their own connection, so that they never wait behind the requests and records of the gateway's callers.
// Read next: daemon/requests/gateway_service.h and docs/internals/design.md#agreement.
#pragma once

#include <functional>

#include "base/log.h"
#include "client/session/session.h"
#include "gateway/backend/auth_config.h"
#include "proto/gateways.h"

namespace raftd::gateway {

/// Sends the gateway's heartbeats and holds their results.
class Registration {
public:
    enum class State : uint8_t {
        joining,  // no leader has accepted a heartbeat yet
        live,     // the gateway holds a lease
        expired,  // the lease has ended; a heartbeat can renew it
        leaving,  // leave() was called, and the leader has not confirmed it yet
        stopped,  // no more heartbeats are sent
    };

    /// Registers `self`, which needs no incarnation, state or alarms. Does nothing if `self` is empty. `describe`
    /// adds the alarms and the report to each heartbeat. `log` may be null.
    ///
    /// `callers` is the session for the callers' requests. The first heartbeat waits until that session has reached a
    /// member, so a gateway with a lease knows its cluster. Each response tells that session where the leader is.
    Registration(io::Network& network, io::Clock& clock, client::Session& callers, std::optional<pb::GatewayInfo> self,
                 LogSink* log, std::function<void(pb::GatewayHeartbeat&)> describe);

    void handle(io::Event& event) { session_.handle(event); }
    /// Sends the heartbeat that run() or leave() has started. Call this at the end of each turn.
    void end_turn(Instant now) { session_.end_turn(now); }
    /// Handles the leader's response, expires the lease and starts the next heartbeat. Call this at the start of each
    /// turn. Returns true if the state or a table has changed.
    bool run(Instant now);
    /// Returns the time at which run() must be called even if no event arrives, or kNever.
    Instant deadline() const;
    /// Sets a function that returns the gateway's current ID, or 0 if that is unknown. It is called when the leader
    /// does not know the gateway's member, which may have been replaced in the same directory.
    void set_id_source(std::function<uint64_t()> load_id) { load_id_ = std::move(load_id); }
    /// Gives up the lease, which also hands over the role of coordinator.
    void leave(Instant now);

    /// Returns the connections that the heartbeats use. Their liveness is checked even while no caller is active.
    const client::ConnectionPool& pool() const { return session_.pool(); }
    State state() const { return state_; }
    /// Returns the gateway's ID in table(), or 0 if the gateway has never held a lease.
    uint64_t id() const { return lease_.id(); }
    const pb::GatewayTable& table() const { return table_; }
    /// Returns the tokens. Their version is 0 until the cluster has applied its first token command.
    const pb::TokenTable& tokens() const { return tokens_; }
    /// Returns how far tokens() can be trusted at `now`.
    TokenFreshness token_freshness(Instant now) const;
    /// Returns the latest lease, without its tables and groups.
    const pb::GatewayLease& lease() const { return lease_; }
    /// Returns the epoch in which table() names this gateway as the coordinator, or 0. The lease may have expired.
    uint64_t coordinator_epoch() const { return table_.coordinator() == id() ? table_.epoch() : 0; }
    /// Returns the groups that were stored when coordinator_epoch() began. Only the first call in an epoch has them.
    google::protobuf::RepeatedPtrField<pb::StoredGroup> take_groups() { return std::exchange(groups_, {}); }

private:
    bool needs_heartbeat() const;
    void send_heartbeat(Instant now);
    void on_lease(const pb::GatewayLease& lease, Instant now);
    void on_refusal(const Error& cause, Instant now);

    client::Session& callers_;
    client::Session session_;
    client::LeaderCall& call_;
    pb::GatewayInfo self_;
    LogSink* const log_;
    const std::function<void(pb::GatewayHeartbeat&)> describe_;
    std::function<uint64_t()> load_id_;
    State state_;
    Instant expires_at_ = kNever;  // when State::live or State::leaving ends; kNever in the other states
    Instant retry_at_ = kDistantPast;
    Instant confirmed_at_;      // when the last heartbeat that confirmed `tokens_` was sent; kNever if none is needed
    std::string last_refusal_;  // has been logged
    pb::GatewayLease lease_;
    pb::GatewayTable table_;
    pb::TokenTable tokens_;
    google::protobuf::RepeatedPtrField<pb::StoredGroup> groups_;
};

}  // namespace raftd::gateway
