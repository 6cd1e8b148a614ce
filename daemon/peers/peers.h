// Connections between members. Each pair of members shares one link, which the member with the higher ID
// dials. The other member dials at its start and as a fallback, because the first member's configuration may be too
// old to have its address. Unknown members are accepted, because the local configuration may be the outdated one
// (H7). A peer's latest boot is made durable before its handshake completes (H6). A member stops for good if it dials
// a peer and finds a cluster that has replaced its own (docs/internals/design.md#replaced-clusters). Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <vector>

#include "base/backoff.h"
#include "base/random.h"
#include "daemon/peers/fault_injector.h"
#include "daemon/peers/handshake.h"
#include "daemon/peers/old_members.h"
#include "daemon/peers/peer_codec.h"

namespace raftd::state {
class State;
}

namespace raftd::daemon {

/// Reports that the link to a peer came up or went down. Must be passed to the Raft core.
struct LinkChange {
    NodeId peer;
    bool up;
};

/// Manages the connections to other members: dialing, handshakes, reconnection and message transport. Refuses a peer
/// that does not support the feature level of this member's state, and disconnects one when that level rises.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The peers are sorted by ID.
/// - A peer's connection exists, names that peer, and is neither a probe nor a bulk connection.
/// - A peer is connected exactly if its connection has finished the handshake.
/// - The `boots` file is written only while it is behind the boots in memory, and is never ahead of them.
class Peers final : public Component {
public:
    Peers(Context& context, const state::State& state);

    /// Dials all peers, so that a member of a replaced cluster learns of that before its first election timeout.
    void start();
    /// Returns true if `conn` is a peer connection managed by this object.
    bool owns(io::ConnId conn) const { return conns_.contains(conn); }
    /// Starts the handshake on a connection that the peer listener accepted or that this object dialed.
    void on_opened(const io::Opened& opened);
    /// Removes a closed connection, and schedules a reconnect if it was the link to a member.
    void on_closed(const io::Closed& closed);
    /// Raises an alarm if the callers that refuse this member's certificate may be members of a replaced cluster.
    void on_distrusted(const io::Distrusted& caller) { old_members_.on_distrusted(caller); }
    /// A Raft message and the peer that sent it.
    struct Incoming {
        NodeId from;
        PeerMessage message;
    };
    /// Handles a frame from a peer connection. Returns the decoded Raft message, or std::nullopt if the frame
    /// was part of the handshake, was malformed, or was intercepted by an injected fault.
    std::optional<Incoming> on_frame(const io::Frame& frame);
    /// Returns the identity in the remote certificate of `conn`, or std::nullopt without TLS. Requires: owns(conn).
    const std::optional<Principal>& principal_of(io::ConnId conn) const { return conns_.at(conn).principal; }
    /// Sends `frame` on `conn` and closes the connection. Requires: owns(conn).
    void respond_and_close(io::ConnId conn, const Slice& frame);
    /// Returns the next incoming message whose injected delay has elapsed, or std::nullopt if there is none.
    std::optional<Incoming> take_delayed();
    /// Finishes the handshakes that were waiting for `version` of the `boots` file to be written. Closes
    /// their connections instead if `error` is nonzero.
    void on_boots_written(uint64_t version, const Result<void>& result);

    /// Adopts the active configuration from the Context. Dials new members, and forgets removed members once
    /// they disconnect.
    void update_members();
    /// Sets the members of the latest committed configuration. Starts writing to the `boots` file the boot
    /// IDs of members that connected before their addition was committed.
    void set_committed_members(const MemberInfos& members);
    /// Starts a handshake with `address` to check that member `id` is running there, and disconnects
    /// afterward. Returns a unique probe number that identifies the result in take_probe_result(). The same
    /// ID may be probed at several addresses concurrently.
    uint64_t probe(NodeId id, const std::string& address);
    /// The reason why a connection attempt failed, and an optional hint for the operator.
    struct Failure {
        std::string message, hint;
    };
    /// The outcome of probe().
    struct ProbeResult {
        uint64_t number;
        NodeId id;
        std::optional<HelloInfo> remote;  // unset if the probe failed; see `failure`
        Failure failure;
    };
    /// Removes and returns the result of the next finished probe, or std::nullopt if there is none.
    std::optional<ProbeResult> take_probe_result() { return take_first(probe_results_); }

    /// Reports that a bulk connection opened or closed. Bulk connections carry file transfers, so that large
    /// files do not delay Raft messages.
    struct BulkEvent {
        io::ConnId conn;
        NodeId peer;
        bool accepted;  // true if the peer dialed
        bool up;        // false if the connection closed or could not be established
    };
    /// Starts opening a bulk connection to `peer` and returns its ID. take_bulk_event() reports the outcome.
    /// The peer's address must be known.
    io::ConnId dial_bulk(NodeId peer);
    /// Removes and returns the next event of a bulk connection, or std::nullopt if there is none.
    std::optional<BulkEvent> take_bulk_event() { return take_first(bulk_events_); }
    /// Returns the peer at the other end of `conn`, or std::nullopt if `conn` is not an established bulk
    /// connection.
    std::optional<NodeId> bulk_peer(io::ConnId conn) const;
    /// Returns the peer whose frames arrive on `conn`. Returns std::nullopt if `conn` is not established or if an
    /// injected fault has partitioned that peer.
    std::optional<NodeId> sender_of(io::ConnId conn) const;
    /// Requests up to `bytes_max` bytes at `offset` of the file `name` over the bulk connection `conn`. A
    /// nonzero `tag` identifies the expected content.
    void request_file(io::ConnId conn, uint64_t request_id, std::string_view name, uint32_t bytes_max,
                      uint64_t offset = 0, uint64_t tag = 0);
    void close_bulk(io::ConnId conn) { drop(conn); }

    /// Sends the frame that consists of `head` and `entries` to a peer. Drops the frame if the peer is not
    /// connected, because Raft retransmits.
    void send(NodeId to, const Slice& head, std::span<const Slice> entries = {});
    bool is_connected(NodeId peer) const;
    /// Returns the number of bytes that wait for the socket of the link to `peer`.
    uint64_t queued_bytes(NodeId peer) const;
    /// Resets the links on which much data has not arrived yet. Call this after stepping down, because a follower takes
    /// the bytes of old entries for heartbeats, and votes would wait behind them. A vote that is lost in
    /// the reset costs one more round of the election.
    void abort_backlogged_links();
    /// Returns the connected peers whose address is known, including peers outside the active configuration.
    std::vector<NodeId> reachable_peers() const;
    /// Returns the last trailer (health and clock report) received from `peer`, or std::nullopt if there is
    /// none.
    const std::optional<proto::Trailer>& trailer(NodeId peer) const;
    /// Returns the highest feature level that `peer` supports, or std::nullopt if the peer is not connected.
    std::optional<uint32_t> feature_level(NodeId peer) const;
    /// Removes and returns the oldest unreported link change, or std::nullopt if there is none.
    std::optional<LinkChange> take_link_change() { return take_first(link_changes_); }

    Instant deadline() const override;
    /// Runs the timers that are due: fault expiry, handshake timeouts and reconnects. Closes outdated connections.
    void tick(Instant now);
    void close_all();

    /// Returns the fault injector for the peer links, which `raftctl fault` controls.
    FaultInjector& faults() { return faults_; }
    /// Closes the connections that are still in their handshake, except probes, and resets the reconnect
    /// backoff. Call this after changing the faults.
    void on_faults_changed();
    /// Returns one line per active fault kind and direction, such as `fault disconnect to n2`.
    std::vector<std::string> fault_lines() const;
    void add_alarms(std::vector<std::string>& alarms) const override;
    /// Returns why the last connection to `peer` failed. The result is empty if the peer is connected or the
    /// reason is unknown.
    Failure link_failure(NodeId peer) const;

    bool check_invariants() const override;

private:
    static constexpr Duration kHandshakeTimeout = seconds(5);
    static constexpr const char* kInvalidHello = "sent an invalid handshake response";
    struct Conn {
        io::ConnId id;
        NodeId peer{};  // 0 until the peer is identified
        bool accepted, ready = false;
        Instant handshake_deadline;
        uint64_t boots_needed = 0;  // the version of the `boots` file that must be durable first
        uint64_t probe = 0;         // the probe number, or 0 if this is not a probe
        bool bulk = false;
        bool used_advertised = false;          // dialed at the peer's advertised address
        std::optional<Principal> principal{};  // the identity in the remote certificate
        std::string source{};                  // the address from which an accepted connection came
        uint32_t feature_level = UINT32_MAX;   // the peer's highest level, once its handshake is validated
    };
    struct Peer {
        NodeId id;
        std::string name, address;
        std::string advertised{};                // the address in the peer's Hello
        bool advertised_failed = false;          // the last bulk dial to that address failed
        bool is_member = true;                   // is in the active configuration
        io::ConnId conn = io::kNoConn;           // connecting, in the handshake, or established
        Incarnation incarnation{};               // from the handshake
        std::optional<snapshot::BootId> boot{};  // to be recorded once the peer's addition commits
        bool connected = false;
        Instant dial_at = kNever;
        Backoff backoff{};
        std::optional<proto::Trailer> trailer{};
        bool rejects_us = false;     // rejected our data directory and has sent no message since
        std::string last_refusal{};  // the last rejection by either side, to avoid repeated logging
        Failure last_failure{};      // why the last connection attempt failed
    };

    Peer* find(NodeId id);
    const Peer* find(NodeId id) const;
    Peer& find_or_add(NodeId id);
    bool dials_first(NodeId id) const { return id < context_.dir.identity.id; }
    std::optional<Incoming> decode_incoming(const io::Frame& frame, NodeId from);
    void send_frame(io::ConnId conn, const Slice& head, std::span<const Slice> entries = {});
    void tick_faults(Instant now);
    void dial(Peer& peer);
    void redial_later(Peer& peer);
    bool is_dial_promising(io::ConnId dialed) const;
    bool must_exit(const Peer& peer, const HandshakeError& refusal) const;
    void refuse_old_member(Conn& conn, const HelloInfo& remote);
    void refuse_foreign_key(const io::Opened& opened);
    HandshakeError describe_replaced(ClusterId cluster) const;
    bool proves_replacement(const Conn& conn, const HandshakeError& refusal) const;
    [[noreturn]] void stop_as_replaced(ClusterId successor);
    void on_hello(Conn& conn, const io::Frame& frame);
    void on_hello_accept(Conn& conn, const io::Frame& frame);
    void on_hello_reject(Conn& conn, const io::Frame& frame);
    void finish_probe(Conn& conn, std::optional<HelloInfo> remote, Failure failure);
    void on_bulk_validated(Conn& conn, const HelloInfo& remote);
    void on_validated(Conn& conn, const HelloInfo& remote);
    void finish_handshake(Conn& conn);
    void refuse(Conn& conn, const HandshakeError& refusal, NodeId claimed_id = {});
    void drop(io::ConnId conn);
    void remove_conn(io::ConnId conn);
    void write_boots();

    const state::State& state_;
    Random random_;
    std::vector<Peer> peers_;           // sorted by ID
    std::map<io::ConnId, Conn> conns_;  // ordered for deterministic iteration
    std::vector<LinkChange> link_changes_;
    std::vector<BulkEvent> bulk_events_;
    std::vector<ProbeResult> probe_results_;
    uint64_t last_probe_ = 0;
    FaultInjector faults_;
    std::vector<io::Frame> delayed_;
    std::set<NodeId> committed_members_;
    OldMembers old_members_;
    uint64_t boots_version_ = 0, boots_on_disk_ = 0;
    bool boots_in_flight_ = false;
};

}  // namespace raftd::daemon
