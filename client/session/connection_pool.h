// Manages the connections to the members of one cluster. The pool dials the endpoints (staggered, with
// backoff), performs the handshake, learns the members, limits and presumed leader, and detects unresponsive
// connections.
//
// The pool only uses members of the configured cluster, or else of the cluster on which the endpoints agree
// (client/session/endpoint_comparison.h). Each connection attempt ends within SessionOptions::dial_timeout.
#pragma once

#include <algorithm>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "base/backoff.h"
#include "base/random.h"
#include "base/transfer.h"
#include "client/session/cluster_pin.h"
#include "client/types.h"
#include "io/world.h"

namespace raftd::pb {
class HelloAccept;
}

namespace raftd::client {

/// The connections that the components of a session currently need.
struct ConnectionDemand {
    bool any = false;  // a connection to any member
    bool leader = false;
    bool all = false;                  // connections to all reachable members
    std::string_view member;           // a connection to the member with this name
    io::ConnId exclude = io::kNoConn;  // this connection does not satisfy `any`
};

/// Opens and monitors connections to members on demand. Single-threaded and sans-I/O.
class ConnectionPool {
public:
    enum class State : uint8_t {
        idle,         // may be dialed once `deadline` has passed
        dialing,      // must be connected by `deadline`
        handshaking,  // Hello was sent; the response is due by `deadline`
        ready,
        rejected,  // wrong version (never retried), or wrong cluster or access denied (retried occasionally)
    };
    static constexpr Duration kNoTimeout{INT64_MAX};
    /// What a member reported in its response to a ping.
    struct Pong {
        Instant at = kDistantPast;
        uint64_t commit_index = 0, commit_lsn = 0;
        bool is_follower = false;
        /// The follower lacks a record that the pool already knew of at the previous response or the handshake. Newer
        /// records do not count, because under load every follower is slightly behind.
        bool is_behind = false;
        bool is_applying = false;  // the follower has not applied all entries that were committed at its last response
    };
    /// The state of the connection to one address.
    struct Link {
        std::string address;
        /// The address that the member announced for itself in the last handshake. It differs from `address` if that
        /// is, for example, a tunnel or the admin socket.
        std::string alias_of;
        NodeId id{};  // 0 if not known yet, or if the member has moved away
        std::string name;
        State state = State::idle;
        io::ConnId conn = io::kNoConn;
        Instant deadline = kDistantPast;
        Instant last_active_at{};            // when the member last sent or acknowledged bytes
        std::optional<Duration> round_trip;  // of the latest attempt, once the member's host has accepted it
        /// When a long frame was last seen arriving, or the member last reported that a slow operation advances.
        Instant progress_at = kDistantPast;
        uint64_t unacked_bytes = 0;     // while silent, the unacknowledged bytes after the last turn
        uint64_t bytes_until_ping = 0;  // while `pinged`, the unacknowledged bytes that precede the ping
        bool watch_requested = false;   // watch() was called in this turn
        bool watched = false;           // watch() was called in the previous turn
        bool pinged = false;            // no frame has arrived since the last ping
        Instant pinged_at = kDistantPast;
        Pong pong;                                // the latest on this connection
        uint64_t due_lsn = 0;                     // the commit LSN that the next pong must report
        Duration requested_timeout = kNoTimeout;  // shortest timeout passed to watch() in this turn
        Duration silence_timeout = kNoTimeout;    // the same value from the previous turn
        uint32_t stale_pongs = 0;                 // consecutive ping responses of a member that receives no entries
        bool is_seed = false;                     // configured by the user rather than discovered
        uint32_t refused_connects = 0;            // consecutive refused connection attempts
        Backoff backoff{};
        Errc error = Errc::unreachable;
        Reason reason = Reason::none;  // why the last attempt failed
        std::string last_attempt;      // result of the last attempt, as text
        std::string denial_hint = {};  // the member's own hint if `reason` is user_denied
        /// While the endpoints are being compared, the cluster in the response to the handshake, and that response.
        std::optional<ClusterId> reported_cluster;
        std::string held_accept;
    };

    ConnectionPool(io::Network& network, const SessionOptions& options);
    ~ConnectionPool();
    ConnectionPool(const ConnectionPool&) = delete;
    ConnectionPool& operator=(const ConnectionPool&) = delete;

    /// Handles connection events and handshakes. Returns true if `event` is a frame that the caller must
    /// dispatch.
    bool handle(io::Event& event);
    /// Fails overdue connection attempts, and pings or closes watched connections that are silent.
    void expire(Instant now);
    /// Returns how long to wait for a silent member before retrying elsewhere, for requests that are safe to
    /// retry. This is two election timeouts (at least 250 ms), but at most a quarter of
    /// SessionOptions::timeout. It is never too short for the round trip.
    Duration silence_timeout() const;
    /// Monitors `link` while the caller awaits frames on it. Call in every turn of the wait. A silent
    /// connection is pinged, and is closed after `timeout` (at most SessionOptions::timeout). A connection
    /// does not count as silent while the member keeps acknowledging or sending bytes, because a large frame may
    /// take longer than the timeout.
    void watch(Link& link, Duration timeout) {
        link.watch_requested = true;
        link.requested_timeout = std::min(link.requested_timeout, std::min(timeout, this->timeout()));
    }
    /// Monitors `link` with silence_timeout(), which suits every request that can be repeated on another member.
    void watch(Link& link) { watch(link, silence_timeout()); }
    /// Pings the member on `link`, unless `heard_at` or the last ping is more recent than a quarter of
    /// silence_timeout(). Does nothing if the link is not ready or still awaits a response to a ping.
    void ping_if_due(Link& link, Instant heard_at, Instant now);
    /// Pings all connections that have been idle. Such a connection stays open even if its member is paused.
    void ping_idle(Instant now) {
        for (Link& link : links_) ping_if_due(link, link.last_active_at, now);
    }
    /// Calls watch() for all connections that await a response to a ping. Returns true if there are any.
    bool watch_pinged();
    /// Starts the connection attempts that `demand` requires and the backoff allows. Call at the end of each
    /// turn. Invalidates all pointers and references to links.
    void dial(Instant now, const ConnectionDemand& demand);
    /// Returns the time at which the pool needs its next turn, as computed by the last call to dial().
    Instant deadline() const { return deadline_; }

    /// Returns the link of `conn` if it is ready, and otherwise nullptr. A stale `conn` is safe because IDs
    /// are never reused.
    Link* find_ready(io::ConnId conn);
    /// Returns the link to the presumed leader if it is ready, and otherwise nullptr.
    Link* ready_leader();
    Link* find_ready_by_name(std::string_view name);
    /// Returns the next ready link in round-robin order, or nullptr if there is none. If `is_suitable` is set, skips
    /// the links for which it returns false.
    Link* next_ready(const std::function<bool(const Link&)>& is_suitable = {});
    /// Returns true if any connection other than `exclude` is ready.
    bool has_ready(io::ConnId exclude = io::kNoConn) const;
    bool has_member(std::string_view name) const;

    NodeId leader() const { return leader_; }
    /// Returns the latest Link::progress_at of a member that was the presumed leader at that time.
    Instant leader_progress_at() const { return leader_progress_at_; }
    /// Returns SessionOptions::timeout, and the time that SessionOptions::allows_for_distance adds.
    Duration timeout() const;
    /// Returns the longest round trip of the current connections, or 0 if none is known.
    Duration round_trip() const;
    /// Returns the latest term for which a member has reported a leader, or 0 if there is none.
    uint64_t leader_term() const { return leader_term_; }
    /// Returns true if the leader is known and its link is not ready yet but may become ready.
    bool is_leader_pending();
    /// Sets the presumed leader from a hint in a response. An `id` of 0 means that the leader is unknown.
    void suggest_leader(NodeId id) { leader_ = id; }
    /// Records that `lsn` is committed, which lets the pool recognize the members that are behind.
    void record_commit(uint64_t lsn) { commit_lsn_ = std::max(commit_lsn_, lsn); }
    /// Closes the connection of `link`, records the error and schedules the next attempt with backoff.
    void fail(Link& link, Instant now, Errc code, std::string_view description, Reason reason = Reason::none);

    /// Returns the leader's limits while the leader is connected, and otherwise those from the latest handshake.
    const Limits& limits() const { return limits_; }
    /// Returns the lowest limits from all handshakes, in case the members have different settings.
    const Limits& lowest_limits() const { return lowest_limits_; }
    bool has_connected() const { return has_connected_; }  // true once any handshake has succeeded
    const std::optional<ClusterId>& cluster() const { return pin_->id; }
    /// Returns the cluster's genesis hash, which is the same on all members. Valid once has_connected() is
    /// true.
    uint64_t genesis() const { return genesis_; }
    const std::string& cluster_name() const { return cluster_name_; }
    const std::vector<Link>& links() const { return links_; }
    /// Returns an error if retrying cannot help: all endpoints have rejected the handshake or, with
    /// fail_fast, keep refusing connections.
    std::optional<Error> fatal_error() const;
    /// Returns the result of the last connection attempt for each endpoint, on one line.
    std::string summary() const;
    /// Returns an error with `code` and the message summary(). If the endpoints failed for different reasons,
    /// the error has the reason that the user can most likely correct.
    Error make_connect_error(Errc code) const;

private:
    Link* find(io::ConnId conn);
    Link* find_by_id(NodeId id);
    bool is_displaced(const Link& link) const;
    bool is_unused_address(const Link& link) const;
    Link* next_idle(Instant now);
    void find_more_endpoints(Instant now);
    void connect(Link& link, Instant now);
    void send_hello(Link& link, Instant now);
    void on_hello_accept(Link& link, Instant now, ByteView payload);
    void on_pong(Link& link, Instant now, ByteView payload);
    void on_hello_reject(Link& link, Instant now, ByteView payload);
    void mark_rejected(Link& link, Errc code, std::string description);
    void send_ping(Link& link, Instant now);
    void on_progress(Link& link, Instant now);
    void record_transfer_progress(Link& link, Instant now);
    void on_frame(Link& link, io::Frame& frame, Instant now, bool& should_forward);
    void forget_old_addresses(const pb::HelloAccept& accept);
    void update_members(const pb::HelloAccept& accept);
    void drop_removed(const pb::HelloAccept& accept);
    Instant update_deadline(Link& link, Instant now, bool is_satisfied);
    /// Returns when a pinged link is closed. The member gets time to respond even if the ping was late, because the
    /// application did not call the client for a while.
    static Instant close_at(const Link& link) {
        return std::max(link.last_active_at, link.pinged_at - link.silence_timeout / 4) + link.silence_timeout;
    }

    io::Network& network_;
    const SessionOptions& options_;
    Random random_;
    std::vector<Link> links_;
    const std::shared_ptr<ClusterPin> pin_;
    std::string cluster_name_;
    uint64_t genesis_ = 0;
    Limits limits_, lowest_limits_;
    uint64_t config_index_ = 0;  // Raft index of the newest membership seen
    uint64_t commit_lsn_ = 0;    // the highest LSN that is known to be committed
    NodeId leader_{};
    uint64_t leader_term_ = 0;
    Instant leader_progress_at_ = kDistantPast;
    Duration election_timeout_{};  // from the handshake; 0 if not reported
    bool has_connected_ = false;
    size_t next_ready_index_ = 0, next_idle_index_ = 0;
    Instant next_dial_at_ = kDistantPast;
    Instant next_search_at_ = kDistantPast;
    Instant deadline_ = kNever;
};

/// The number of attempts of a batch whose slow transfers restart its timeout. A batch that is always rejected must
/// time out even if each of its uploads makes progress.
inline constexpr uint32_t kSlowAttemptsMax = 3;

/// Expires once a wait for the leader has made no progress for SessionOptions::timeout. The pool must outlive it.
class LeaderTimeout {
public:
    LeaderTimeout(const ConnectionPool& pool, Instant now) : pool_(&pool), progress_at_(now) {}

    /// Records other progress, which was made at `at`.
    void restart(Instant at) { progress_at_ = std::max(progress_at_, at); }
    Instant deadline() const { return std::max(progress_at_, pool_->leader_progress_at()) + pool_->timeout(); }
    bool has_expired(Instant now) const { return now >= deadline(); }

private:
    const ConnectionPool* pool_;
    Instant progress_at_;
};

/// Returns the name or else the address of the link's member, for messages. `link` may be null.
inline std::string display_name(const ConnectionPool::Link* link) {
    if (link == nullptr) return "a member";
    return link->name.empty() ? link->address : link->name;
}

}  // namespace raftd::client
