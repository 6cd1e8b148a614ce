// The simulated network: connections of whole frames between hosts. Inside one living connection frames are
// never lost nor reordered, as with TCP; what goes wrong is delay (loss costs a retransmission), cuts of one
// direction, resets, half-open connections, a peer that stops reading. A flipped bit costs the connection
// when it hits what the frame's checksum covers, else it arrives (bodies have their own checksums). Besides
// that a *datagram* fault drops, doubles and reorders frames between members, which TCP never does, since the
// core has to stand it. A killed process resets its connections; a host without power says nothing, and its
// peers time out.
#pragma once

#include <deque>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "io/lookups.h"
#include "proto/frame.h"
#include "sim/world/machine.h"

namespace raftd::sim {

/// How the network behaves; may change while it runs.
struct NetModel {
    Duration delay_min = microseconds(50), delay_spread = microseconds(150);
    double tail_chance = 0.001;  // chance of a slow way
    Duration tail_max = milliseconds(20);
    double loss = 0;  // chance that a frame waits for a retransmission
    Duration retransmit = milliseconds(200);
    double reset = 0;    // chance, a frame, that its connection breaks
    double corrupt = 0;  // chance, a frame, that one of its bits arrives flipped
    double datagram_drop = 0, datagram_duplicate = 0, datagram_reorder = 0;
    double append_duplicate = 0;              // of a client's numbered append: only those bear it
    Duration reorder_delay_max = seconds(2);  // how late a doubled or reordered frame comes, at most
    Duration user_timeout = seconds(3);       // unacknowledged for longer: the connection is given up
    uint64_t bytes_per_second = 100u << 20;
    uint64_t kernel_bytes = 256u << 10;  // buffers of both kernels together, a direction
};

struct NetStats {
    uint64_t frames = 0, bytes = 0, dropped = 0, duplicated = 0, reordered = 0, delayed = 0, resets = 0,
             timed_out = 0, connections = 0, corrupted = 0, appends_duplicated = 0, unresolved = 0;
};

/// Sees each frame when it leaves and when it arrives, and each link that is cut or healed. For checkers and
/// traces.
class FrameObserver {
public:
    virtual ~FrameObserver() = default;
    virtual void on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                         ByteView payload) = 0;
    virtual void on_arrived(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload) {
        static_cast<void>(from), static_cast<void>(to), static_cast<void>(header), static_cast<void>(payload);
    }
    virtual void on_link_blocked(uint32_t from, uint32_t to, bool blocked) {
        static_cast<void>(from), static_cast<void>(to), static_cast<void>(blocked);
    }
};

class SimNetwork : public NetworkFabric, public Actor {
public:
    SimNetwork(Kernel& kernel, uint64_t seed)
        : kernel_(kernel), actor_(kernel.add_actor(this)), random_(seed) {}
    ~SimNetwork() override { kernel_.remove_actor(actor_); }

    std::unique_ptr<NetworkInterface> attach(Machine& machine) override;
    void fire(uint32_t kind, uint64_t data) override;

    NetModel model;
    NetStats stats;
    FrameObserver* observer = nullptr;
    /// The certificate that each host shows to its peers, as with TLS. A host without one here shows nothing.
    std::map<uint32_t, Principal> certificates;

    /// From now on nothing gets from `from` to `to` (one way).
    void block_link(uint32_t from, uint32_t to, bool blocked);
    bool is_blocked(uint32_t from, uint32_t to) const { return blocked_links_.contains({from, to}); }
    size_t blocked_link_count() const { return blocked_links_.size(); }
    /// Makes lookups of this host's name take `duration`, or fail after that time, until heal_all().
    void delay_lookups(uint32_t host, Duration duration, bool is_failing) {
        slow_names_[host] = {duration, is_failing};
    }
    /// Makes all lookups by processes on this host fail after `duration`, until heal_all().
    void fail_name_server(uint32_t host, Duration duration) { failed_name_servers_[host] = {duration, true}; }
    /// Starts a lookup of `name`, the name of `host`, for the process `machine`, and returns the process's
    /// record of the name. Unless a fault applies, the lookup completes immediately.
    io::HostRecord look_up(Machine& machine, const std::string& name, uint32_t host);
    bool has_slow_name(uint32_t host) const { return slow_names_.contains(host); }
    bool has_slow_names() const { return !slow_names_.empty(); }
    void heal_all();
    /// Heals all and behaves well from now on; what is under way arrives soon.
    void stop_faults(const NetModel& healthy);
    /// More delay on one way.
    void slow_link(uint32_t from, uint32_t to, Duration extra);
    /// Without power a host neither answers nor resets anything.
    void set_host_up(uint32_t host, bool up);
    /// Breaks each connection of `a` and `b` (or all of `a`, when equal).
    void reset_between(uint32_t a, uint32_t b);

private:
    class Endpoint;
    struct Packet {
        Instant at;
        Slice frame;  // header included; empty: the connection's end
        io::CloseReason close_reason{};
    };
    struct Socket {
        Endpoint* endpoint = nullptr;  // null: closed, or its process is gone
        uint32_t host = 0;
        io::ConnClass kind{};
        bool is_open = false;  // Opened was given
        bool reading_paused = false, above_high_water = false,
             arrival_scheduled = false;        // armed: an arrival is scheduled
        std::vector<Slice> unflushed;          // sent in this turn
        std::vector<std::byte> partial_frame;  // of a frame whose rest is still to come in this turn
        std::deque<Packet> in_flight;          // sent by this end, not yet taken by the other
        uint64_t in_flight_bytes = 0;
        Instant last_arrival{};
        Instant unacked_since = kNever;  // something of mine is unacknowledged since
    };
    struct Conn {
        uint64_t serial = 0;
        uint32_t slot = 0;
        bool in_use = false, dialing = false, is_resolving = false;
        std::string address;
        Socket ends[2];  // 0 dialed, 1 accepted
    };
    enum Kind : uint32_t {
        arrive,
        syn,
        syn_ack,
        dial_timeout,
        delayed_frame,
        timeout_check,
        query_done,
        lookup_timeout
    };
    struct LookupFault {
        Duration duration;
        bool is_failing;
    };
    /// A request to the name server that is in flight.
    struct DnsQuery {
        Endpoint* endpoint;
        std::string name;
        bool is_failing;
    };
    struct DelayedFrame {
        uint64_t conn;
        Slice frame;
    };

    static uint64_t id_of(const Conn& conn, size_t end) { return conn.serial << 17 | conn.slot << 1 | end; }
    static std::string host_of(std::string_view address) {
        return std::string(address.substr(0, address.rfind(':')));
    }
    Conn* find(uint64_t id);
    // Connections begin and end
    uint64_t dial(Endpoint& dialer, io::ConnClass kind, std::string_view address);
    void finish_query(uint64_t id);
    void connect_resolved(Conn& conn);
    void on_syn(Conn& conn);
    void finish_dial(Conn& conn);
    void close_end(Conn& conn, size_t end, io::CloseReason reason);
    void release_end(Conn& conn, size_t end);
    void detach(Endpoint& endpoint);
    void check_timeouts(Conn& conn);
    void check_timeout(Conn& conn, size_t end);
    void schedule_timeout_check();
    void run_notified_machines();
    bool is_host_up(uint32_t host) const { return !down_hosts_.contains(host); }
    std::optional<Principal> principal_of(uint32_t host) const;
    // Frames on their way
    Duration random_delay(uint32_t from, uint32_t to);
    void enqueue(Conn& conn, size_t end, std::span<const Slice> frames);
    void enqueue_close(Conn& conn, size_t end, io::CloseReason reason);
    bool inject_datagram_fault(Conn& conn, size_t end, const Slice& frame);
    bool should_duplicate_append(const Slice& frame);
    void schedule_arrival(Conn& conn, size_t end, Instant at);
    void resume_delivery(Conn& conn, size_t end, Duration wait);
    void deliver_arrived(Conn& conn, size_t end);
    void deliver(Conn& conn, size_t to_end, const Slice& sent);
    bool corrupt_frame(Conn& conn, size_t to_end, Slice& frame);

    Kernel& kernel_;
    uint32_t actor_;
    Random random_;
    std::deque<Conn> conns_;  // stable places
    std::vector<uint32_t> free_slots_;
    uint64_t serial_ = 0;
    std::map<std::string, Endpoint*, std::less<>> listeners_;
    std::map<std::string, uint32_t, std::less<>> address_hosts_;  // the last host that listened there
    std::set<std::pair<uint32_t, uint32_t>> blocked_links_;
    std::map<std::pair<uint32_t, uint32_t>, Duration> slow_links_;
    std::map<uint32_t, LookupFault> slow_names_, failed_name_servers_;
    std::map<uint64_t, DnsQuery> queries_;
    uint64_t query_serial_ = 0;
    std::set<uint32_t> down_hosts_;
    std::vector<DelayedFrame> delayed_frames_;
    Instant drop_delayed_after_ = kNever;
    std::vector<uint32_t> free_delayed_slots_;
    std::vector<Endpoint*> notified_;  // got events in this fire: their turn comes at its end
    bool timeout_check_scheduled_ = false;
};

}  // namespace raftd::sim
