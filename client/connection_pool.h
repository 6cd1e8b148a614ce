// Connections to the members of one cluster: dials the endpoints (staggered, with back-off), shakes hands,
// learns members, limits and who is believed to lead, and notices when a connection in use has gone silent.
// Promises: never talks to another cluster than the one asked for or first found; each attempt ends within
// dial_timeout. Single-threaded, sans-io. Read next: client/appender.h, client/tail_stream.h.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/random.h"
#include "client/types.h"
#include "io/world.h"

namespace raftd::pb {
class HelloAccept;
}

namespace raftd::client {

/// What the parts of a session need at the moment.
struct ConnectionDemand {
    bool any = false;  // some member
    bool leader = false;
    bool all = false;                  // all that can be reached
    std::string_view member;           // this one
    io::ConnId exclude = io::kNoConn;  // some member other than the one on this connection
};

class ConnectionPool {
public:
    enum class State : uint8_t {
        idle,         // may be dialed from `until` on
        dialing,      // must be up by `until`
        handshaking,  // Hello sent; must be answered by `until`
        ready,
        rejected,  // another cluster or version: never dialed again; or not let in: once in a while
    };
    static constexpr Duration kNoTimeout{INT64_MAX};
    struct Link {
        std::string address;
        NodeId id{};  // 0: not known yet
        std::string name;
        State state = State::idle;
        io::ConnId conn = io::kNoConn;
        Instant deadline = kDistantPast;
        Instant last_active_at{};      // ready: when the last frame came, or bytes were seen to go over
        uint64_t unacked_bytes = 0;    // silent: bytes on their way at the end of the last turn
        bool watch_requested = false;  // needed this turn: a part waits for an answer
        bool watched = false;          // and the turn before
        bool pinged = false;
        Duration requested_timeout = kNoTimeout,
                 silence_timeout = kNoTimeout;  // silence that it is allowed, this turn and before
        uint32_t leaderless_pongs = 0;          // answers to pings in a row that knew of no leader
        bool is_seed = false;                   // by the user; others come from the members' list
        uint32_t refused_connects = 0;          // connects in a row that were refused
        Duration backoff{};
        Errc error = Errc::unreachable;
        Reason reason = Reason::none;  // why the last attempt failed
        std::string last_attempt;      // what became of the last attempt
    };

    ConnectionPool(io::Network& network, const ClientOptions& options);
    ~ConnectionPool();
    ConnectionPool(const ConnectionPool&) = delete;
    ConnectionPool& operator=(const ConnectionPool&) = delete;

    /// Takes the events of connections and handshakes; true for a frame that another part has to take.
    bool handle(io::Event& event);
    /// Ends attempts that took too long and watched connections that went silent.
    void expire(Instant now);
    /// Silence after which a member that is asked something is given up, where that does no harm: two
    /// election timeouts of the cluster, and a quarter of the time-out at most.
    Duration silence_timeout() const;
    /// Called each turn by the part that waits for frames of this connection: it is pinged when silent, and
    /// ended when it stays so for `patience` (at most the time-out). It isn't silent while bytes that were
    /// sent still go over: a large batch may take longer than that. If the bytes after it stand still, the
    /// connection ends all the same.
    void watch(Link& link, Duration timeout = kNoTimeout) {
        link.watch_requested = true;
        link.requested_timeout = std::min(link.requested_timeout, std::min(timeout, options_.timeout));
    }
    /// Once a turn, at its end: dials what is wanted and may be dialed now.
    void dial(Instant now, const ConnectionDemand& demand);
    Instant deadline() const { return deadline_; }  // as of dial()

    /// The link of a connection that is up, else nullptr. A ConnId is never reused, so an old one is safe to
    /// ask for.
    Link* find_ready(io::ConnId conn);
    Link* ready_leader();
    Link* find_ready_by_name(std::string_view name);
    /// The next one that is up, in turn; nullptr when there is none.
    Link* next_ready();
    bool has_ready(io::ConnId exclude = io::kNoConn) const;
    bool has_member(std::string_view name) const;

    NodeId leader() const { return leader_; }
    /// The newest term that a member named a leader of; 0: none did.
    uint64_t leader_term() const { return leader_term_; }
    /// A leader is known by name, and its link isn't up, but may be soon.
    bool is_leader_pending();
    /// From an answer; 0: not known.
    void suggest_leader(NodeId id) { leader_ = id; }
    /// The other end broke the protocol, or is of no use: ends the connection and backs off.
    void fail(Link& link, Instant now, Errc code, std::string_view description, Reason reason = Reason::none);

    const Limits& limits() const { return limits_; }
    bool has_connected() const { return has_connected_; }  // some member has shaken hands
    const std::optional<ClusterId>& cluster() const { return cluster_; }
    /// Returns the cluster's genesis hash, which is the same on all members. Valid once met() is true.
    uint64_t genesis() const { return genesis_; }
    const std::string& cluster_name() const { return cluster_name_; }
    const std::vector<Link>& links() const { return links_; }
    /// All endpoints are barred, or (fail_fast) no member is there: no waiting helps.
    std::optional<Error> fatal_error() const;
    /// What became of each endpoint, as one clause.
    std::string summary() const;
    /// Returns an error with `code` and the message summary(). If the endpoints failed for different reasons,
    /// the error has the reason that the user can most likely correct.
    Error make_connect_error(Errc code) const;

private:
    Link* find(io::ConnId conn);
    Link* find_by_id(NodeId id);
    Link* next_idle(Instant now);
    void connect(Link& link, Instant now);
    void send_hello(Link& link);
    void on_hello_accept(Link& link, Instant now, ByteView payload);
    void on_pong(Link& link, ByteView payload);
    void on_hello_reject(Link& link, Instant now, ByteView payload);
    void mark_rejected(Link& link, Errc code, std::string description);
    void send_ping(Link& link);
    void on_frame(Link& link, io::Frame& frame, Instant now, bool& should_forward);
    void update_members(NodeId self, const pb::HelloAccept& accept);
    void drop_removed(const pb::HelloAccept& accept);
    Instant update_deadline(Link& link, Instant now, bool is_satisfied);
    bool is_silent(const Link& link, Instant now) const {
        return now >= link.last_active_at + link.silence_timeout / 4;
    }

    io::Network& network_;
    const ClientOptions& options_;
    Random random_;
    std::vector<Link> links_;
    std::optional<ClusterId> cluster_;
    std::string cluster_name_;
    uint64_t genesis_ = 0;
    Limits limits_;
    uint64_t config_index_ = 0;  // of the newest list of members seen
    NodeId leader_{};
    uint64_t leader_term_ = 0;
    Duration election_timeout_{};  // as told; 0: not told
    bool has_connected_ = false;
    size_t next_ready_index_ = 0, next_idle_index_ = 0;
    Instant next_dial_at_ = kDistantPast;
    Instant deadline_ = kNever;
};

}  // namespace raftd::client
