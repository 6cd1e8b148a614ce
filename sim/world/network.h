// The simulated network, which carries whole frames over connections between hosts.
//
// As with TCP, an open connection does not lose or reorder frames. The faults are delays (packet loss costs a
// retransmission), one-way partitions, resets, half-open connections and peers that stop reading. A flipped
// bit closes the connection if the frame checksum covers that bit. Otherwise the frame is delivered, because
// entry bodies have their own checksums.
//
// In addition, datagram faults drop, duplicate and reorder Raft messages. TCP never does this, but the Raft
// core must tolerate it.
//
// The connections of a killed process are reset. A host that loses power sends no reset, so its peers time
// out.
#pragma once

#include <deque>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/transfer.h"
#include "io/lookups.h"
#include "proto/frame.h"
#include "sim/world/machine.h"

namespace raftd::sim {

/// The latency, bandwidth and fault probabilities of the network. May be changed during a run.
struct NetModel {
    Duration delay_min = microseconds(50), delay_spread = microseconds(150);
    double tail_chance = 0.001;  // probability of an extra delay of up to tail_max
    Duration tail_max = milliseconds(20);
    double loss = 0;  // probability that a frame is delayed by a retransmission
    Duration retransmit = milliseconds(200);
    double reset = 0;    // probability that a send resets its connection
    double corrupt = 0;  // probability that a frame arrives with a flipped bit
    double datagram_drop = 0, datagram_duplicate = 0, datagram_reorder = 0;
    double append_duplicate = 0;              // probability of duplicating an idempotent append
    Duration reorder_delay_max = seconds(2);  // maximum delay of a duplicated or reordered frame
    Duration user_timeout = seconds(3);       // like TCP_USER_TIMEOUT
    uint64_t bytes_per_second = 100u << 20;   // of each direction of each connection
    uint64_t kernel_bytes = 256u << 10;       // send and receive buffers combined, per direction
};

/// Counters of the traffic and the injected faults in a SimNetwork.
struct NetStats {
    uint64_t frames = 0, bytes = 0, dropped = 0, duplicated = 0, reordered = 0, delayed = 0, resets = 0, timed_out = 0,
             connections = 0, corrupted = 0, appends_duplicated = 0, unresolved = 0;
};

/// Receives a callback when a frame is sent or delivered and when a link is blocked or restored. Used by
/// checkers and traces.
class FrameObserver {
public:
    virtual ~FrameObserver() = default;
    virtual void on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                         ByteView payload) = 0;
    virtual void on_arrived(uint32_t /*from*/, uint32_t /*to*/, const proto::FrameHeader& /*header*/,
                            ByteView /*payload*/) {}
    virtual void on_link_blocked(uint32_t /*from*/, uint32_t /*to*/, bool /*blocked*/) {}
};

/// Simulates TCP connections and name lookups between numbered hosts, with injectable faults.
class SimNetwork : public NetworkFabric, public Actor {
public:
    SimNetwork(Kernel& kernel, uint64_t seed) : kernel_(kernel), actor_(kernel.add_actor(this)), random_(seed) {}
    ~SimNetwork() override { kernel_.remove_actor(actor_); }

    std::unique_ptr<NetworkInterface> attach(Machine& machine) override;
    void fire(uint32_t kind, uint64_t data) override;

    NetModel model;
    NetStats stats;
    FrameObserver* observer = nullptr;
    /// The certificate that each host presents to its peers, as with TLS. Hosts without an entry present
    /// none.
    std::map<uint32_t, Principal> certificates;
    /// If set, returns the host to which a name leads for the host `dialer`, and several hosts may listen on one
    /// address. Otherwise an address leads to the host that last listened on it.
    std::function<uint32_t(uint32_t dialer, const std::string& name)> name_server;

    /// Blocks or unblocks all traffic from host `from` to host `to`. The opposite direction is not affected.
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
    /// Unblocks all links and ends all link delays, limits and lookup faults. Does not change `model`.
    void heal_all();
    /// Calls heal_all(), replaces `model` with `healthy`, and makes the frames in flight arrive promptly.
    void stop_faults(const NetModel& healthy);
    /// Adds a random delay with a mean of `extra` to the traffic from `from` to `to`, until heal_all().
    void slow_link(uint32_t from, uint32_t to, Duration extra);
    /// Replaces NetModel::bytes_per_second for the frames that `host` sends from now on, until heal_all().
    void limit_uplink(uint32_t host, uint64_t bytes_per_second) { uplink_rates_[host] = bytes_per_second; }
    /// Sets whether a host has power. A host without power neither responds nor resets connections.
    void set_host_up(uint32_t host, bool up);
    /// Resets the established connections between hosts `a` and `b`. If `a` equals `b`, resets all
    /// established connections of that host.
    void reset_between(uint32_t a, uint32_t b);
    /// Returns the latency of one transmission according to `model`.
    Duration random_delay(uint32_t from, uint32_t to);

private:
    class Endpoint;
    struct Packet {
        Instant at;
        Slice frame;  // includes the header; empty if the packet closes the connection
        io::CloseReason close_reason{};
        Instant first_byte_at = kNever;  // the frame arrives between this time and `at`
        uint64_t bytes_per_second = 0;
    };
    struct Socket {
        Endpoint* endpoint = nullptr;  // null if this end is closed or its process has exited
        uint32_t host = 0;
        io::ConnClass kind{};
        bool is_open = false;  // io::Opened was posted
        bool reading_paused = false, above_high_water = false, arrival_scheduled = false;
        std::vector<Slice> unflushed;          // sent in this turn
        std::vector<std::byte> partial_frame;  // the start of a frame that this turn will complete
        std::deque<Packet> in_flight;          // sent by this end and not yet delivered
        uint64_t in_flight_bytes = 0;
        Instant last_arrival{};
        ArrivalMeter arrival;  // of the first frame in flight
        Instant metered_at{};
        Instant unacked_since = kNever;  // when this end began to wait for an acknowledgment

        void drop_in_flight() {
            in_flight.clear();
            in_flight_bytes = 0;
        }
    };
    struct Conn {
        uint64_t serial = 0;
        uint32_t slot = 0;
        bool in_use = false, dialing = false, is_resolving = false;
        std::string address;
        Duration round_trip{};  // of the handshake
        Socket ends[2];         // 0 is the dialing end, 1 the accepting end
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
    static std::string host_of(std::string_view address) { return std::string(address.substr(0, address.rfind(':'))); }
    std::string listener_key(std::string_view address, uint32_t host) const {
        return std::string(address) + (name_server ? "@" + std::to_string(host) : "");
    }
    Conn* find(uint64_t id);
    // Connection setup and teardown.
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
    // Frame delivery.
    void enqueue(Conn& conn, size_t end, std::span<const Slice> frames);
    void enqueue_close(Conn& conn, size_t end, io::CloseReason reason);
    void abort_end(Conn& conn, size_t end, io::CloseReason reason);
    bool inject_datagram_fault(Conn& conn, size_t end, const Slice& frame);
    bool should_duplicate_append(const Slice& frame);
    void schedule_arrival(Conn& conn, size_t end, Duration wait = {});
    void resume_delivery(Conn& conn, size_t end, Duration wait);
    void deliver_arrived(Conn& conn, size_t end);
    void meter_arrival(Conn& conn, size_t end);
    void deliver(Conn& conn, size_t to_end, const Slice& sent);
    bool corrupt_frame(Conn& conn, size_t to_end, Slice& frame);

    Kernel& kernel_;
    uint32_t actor_;
    Random random_;
    std::deque<Conn> conns_;  // a deque keeps references valid
    std::vector<uint32_t> free_slots_;
    uint64_t serial_ = 0;
    std::map<std::string, Endpoint*, std::less<>> listeners_;
    std::map<std::string, uint32_t, std::less<>> address_hosts_;  // the last host that listened there
    std::set<std::pair<uint32_t, uint32_t>> blocked_links_;
    std::map<std::pair<uint32_t, uint32_t>, Duration> slow_links_;
    std::map<uint32_t, uint64_t> uplink_rates_;
    std::map<uint32_t, LookupFault> slow_names_, failed_name_servers_;
    std::map<uint64_t, DnsQuery> queries_;
    uint64_t query_serial_ = 0;
    std::set<uint32_t> down_hosts_;
    std::vector<DelayedFrame> delayed_frames_;
    Instant drop_delayed_after_ = kNever;
    std::vector<uint32_t> free_delayed_slots_;
    std::vector<Endpoint*> notified_;  // endpoints that get a turn at the end of this fire()
    bool timeout_check_scheduled_ = false;
};

}  // namespace raftd::sim
