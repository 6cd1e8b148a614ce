// Connections between members: one per pair, dialed by the member with the higher id, and by the other one
// too when that doesn't come about (its configuration may be too old to know where I am). A member I don't
// know of is let in: it may be my configuration that is old (H7). Knows the handshake, the newest start seen
// of each peer (on disk before it is answered: H6), redialing, and the answers' trailers. Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <vector>

#include "base/random.h"
#include "daemon/peers/fault_injector.h"
#include "daemon/peers/handshake.h"
#include "daemon/peers/peer_codec.h"

namespace raftd::daemon {

/// A change of the link to a peer that the core must hear of.
struct LinkChange {
    NodeId peer;
    bool up;
};

class Peers final : public Component {
public:
    explicit Peers(Context& context);

    void start();  // dials whom it must
    bool owns(io::ConnId conn) const { return conns_.contains(conn); }
    /// Takes over a connection that was accepted on the peer listener, or that this class dialed.
    void on_opened(const io::Opened& opened);
    void on_closed(const io::Closed& closed);
    /// A frame of one of its connections; a message for the core comes out once the handshake is done.
    struct Incoming {
        NodeId from;
        PeerMessage message;
    };
    std::optional<Incoming> on_frame(const io::Frame& frame);
    /// A message that a fault has held back and whose time has come.
    std::optional<Incoming> take_delayed();
    void on_boots_written(uint64_t version, int error);

    /// Another configuration is in force: dials new members, and drops removed ones once they leave.
    void update_members();
    /// Those of the newest configuration that is committed.
    void set_committed_members(const MemberInfos& members);
    /// Shakes hands with the process that answers at `address`, to learn whether it is member `id`, and hangs
    /// up. Returns the probe's number, never reused: an id may be probed at two addresses at a time.
    uint64_t probe(NodeId id, const std::string& address);
    struct Failure {
        std::string message, hint;
    };
    struct ProbeResult {
        uint64_t number;
        NodeId id;
        std::optional<Incarnation> incarnation;  // nothing: `failure` says why
        Failure failure;
    };
    std::optional<ProbeResult> take_probe_result();

    /// A connection for files of snapshots, beside the one for messages, so that neither waits for the other.
    struct BulkEvent {
        io::ConnId conn;
        NodeId peer;
        bool accepted;
        bool up;  // false: it ended, or never came up
    };
    /// Dials one; its Bulk follows. Requires: the peer's address is known.
    io::ConnId dial_bulk(NodeId peer);
    std::optional<BulkEvent> take_bulk_event();
    /// Whose files travel on this connection; nothing when it is none of these, or isn't up.
    std::optional<NodeId> bulk_peer(io::ConnId conn) const;
    void close_bulk(io::ConnId conn) { drop(conn); }

    /// Sends to a peer; dropped when there is no link (Raft sends again).
    void send(NodeId to, const Slice& head, std::span<const Slice> entries = {});
    bool is_connected(NodeId peer) const;
    /// All that are linked, members or let in, and whose address is known.
    std::vector<NodeId> reachable_peers() const;
    const std::optional<proto::Trailer>& trailer(NodeId peer) const;
    /// The newest feature level that the peer supports; nothing while it isn't linked.
    std::optional<uint32_t> feature_level(NodeId peer) const;
    std::optional<LinkChange> take_link_change();

    Instant deadline() const override;
    void tick(Instant now);
    void close_all();

    /// Of the links, on purpose; only `raftctl fault` sets any.
    FaultInjector& faults() { return faults_; }
    /// After a change of faults: peers that couldn't be greeted are dialed again.
    void on_faults_changed();
    /// `fault disconnect to n2`, one per kind and direction.
    std::vector<std::string> fault_lines() const;
    void add_alarms(std::vector<std::string>& alarms) const override;
    /// Why there is no link to a peer, when the last attempt said so, and what helps, when it was refused.
    Failure link_failure(NodeId peer) const;

private:
    static constexpr Duration kHandshakeTimeout = seconds(5), kBackoffMax = seconds(1);
    static constexpr const char* kInvalidHello = "answers with something that isn't a greeting";
    struct Conn {
        io::ConnId id;
        NodeId peer{};  // 0: not known yet
        bool accepted, ready = false;
        Instant handshake_deadline;
        uint64_t boots_needed = 0;  // version of the boots file that must be on disk first
        uint64_t probe = 0;         // its number; 0: none
        bool bulk = false;
        bool used_advertised = false;          // dialed where the peer said that it is
        std::optional<Principal> principal{};  // whose certificate the other end showed
    };
    struct Peer {
        NodeId id;
        std::string name, address;
        std::string advertised{};                // where it said that it is reached, when it dialed
        bool advertised_failed = false;          // nobody answered there the last time
        bool is_member = true;                   // of the configuration in force; else only let in
        io::ConnId conn = io::kNoConn;           // being dialed, shaking hands, or linked
        uint32_t feature_level = 1;              // as it greeted
        Incarnation incarnation{};               // as well
        std::optional<snapshot::BootId> boot{};  // as well; to be noted once its addition is committed
        bool connected = false;
        Instant dial_at = kNever;
        Duration backoff{};
        std::optional<proto::Trailer> trailer{};
        bool rejects_us = false;     // refused this member's directory, and has said nothing else since
        std::string last_refusal{};  // by either of the two, as long; logged once
        Failure last_failure{};      // of an attempt to link
    };

    Peer* find(NodeId id);
    const Peer* find(NodeId id) const;
    Peer& find_or_add(NodeId id);
    bool dials_first(NodeId id) const { return id < context_.dir.identity.id; }
    std::optional<Incoming> decode_incoming(const io::Frame& frame, NodeId from);
    static void send_slices(io::Network& network, io::ConnId conn, const Slice& head,
                            std::span<const Slice> entries);
    void tick_faults(Instant now);
    void dial(Peer& peer);
    void redial_later(Peer& peer);
    bool is_dial_promising(io::ConnId dialed) const;
    bool must_exit(const Peer& peer, const HandshakeError& refusal) const;
    void on_hello(Conn& conn, const io::Frame& frame);
    void on_hello_accept(Conn& conn, const io::Frame& frame);
    void on_hello_reject(Conn& conn, const io::Frame& frame);
    void finish_probe(Conn& conn, std::optional<Incarnation> incarnation, Failure failure);
    void on_bulk_validated(Conn& conn, const HelloInfo& remote);
    void on_validated(Conn& conn, const HelloInfo& remote);
    void finish_handshake(Conn& conn);
    void refuse(Conn& conn, const HandshakeError& refusal, NodeId claimed_id = {});
    void drop(io::ConnId conn);
    void remove_conn(io::ConnId conn);
    void write_boots();

    Context& context_;
    Random random_;
    std::vector<Peer> peers_;           // by id
    std::map<io::ConnId, Conn> conns_;  // ordered: it is walked
    std::vector<LinkChange> link_changes_;
    std::vector<BulkEvent> bulk_events_;
    std::vector<ProbeResult> probe_results_;
    uint64_t last_probe_ = 0;
    FaultInjector faults_;
    std::vector<io::Frame> delayed_;
    std::set<NodeId> committed_members_;
    uint64_t boots_version_ = 0, boots_on_disk_ = 0;
    bool boots_in_flight_ = false;
};

}  // namespace raftd::daemon
