// The gateways of a run, and the connections of their clients.
//
// Each member of the committed configuration has one gateway with the member's number. A connection behaves like TCP:
// it has the delays, resets and blocked links of the SimNetwork, and it keeps delivering the data that a client sent
// before closing it. The kernel of a paused gateway still accepts connections and data.
//
// Read next: client.h (the users of connections) and workload.h (the faults).
#pragma once

#include "sim/actors/cluster.h"
#include "sim/gateways/process.h"

namespace raftd::sim {

/// A Kafka connection, or an HTTP connection that carries one request.
struct GatewayConnection {
    /// Something that is on its way to the other end.
    struct Segment {
        Instant at;
        std::string bytes;
        bool is_last;  // closes the connection
    };

    uint32_t client_host = 0, gateway = 0;
    uint64_t process = 0;                    // identifies the start of the gateway; 0 if the connection is refused
    std::optional<io::HttpRequest> request;  // set for HTTP, where the client's only data is the body
    std::deque<Segment> to_gateway, to_client;

    // The client's end
    std::function<void()> on_event;  // is called after a delivery; empty once the client has closed the connection
    std::string received;
    uint64_t sent_bytes = 0;
    bool has_client_closed = false;  // or the connection was reset; later data is not transmitted
    bool is_closed_by_gateway = false;
    fakes::FakeResponse response;  // without the body; valid once there is data or the connection is closed

    // The gateway's end
    std::shared_ptr<fakes::FakeSocket> socket;
    io::HttpId http_id{};
    bool has_gateway_closed = false;
    std::map<uint64_t, Instant> read_at;  // when the gateway had read the bytes before an offset
};

/// Starts, stops, kills and pauses gateways, and carries the data of their clients. Throws Violation if a gateway fails
/// a check.
class GatewayFleet : public SimActor {
public:
    GatewayFleet(SimContext& context, Cluster& cluster, double rate_spread);

    static uint32_t host_of(uint32_t gateway) { return 200 + gateway; }
    /// Returns the host name that the gateway advertises.
    static std::string name_of(uint32_t gateway) { return "g" + std::to_string(gateway); }
    /// Returns the gateways of the current members, including those that are down.
    std::vector<uint32_t> numbers() const;
    /// Returns null if the gateway is down.
    GatewayProcess* process(uint32_t gateway) const;

    /// Kills the gateway, like SIGKILL, and starts it again after `downtime`.
    void kill(uint32_t gateway, Duration downtime);
    /// Begins a graceful shutdown, like SIGTERM, and starts the gateway `downtime` after its exit.
    void stop(uint32_t gateway, Duration downtime);
    /// Suspends the gateway for `duration`, like SIGSTOP.
    void pause(uint32_t gateway, Duration duration);
    /// Resets the gateway's connections to its clients.
    void reset_connections(uint32_t gateway);
    /// Makes all gateways run from now on, with accurate clocks. Does not unblock any links.
    void heal();

    /// Opens a connection to the gateway with the host name `name`, which need not exist.
    std::shared_ptr<GatewayConnection> connect(uint32_t client_host, const std::string& name,
                                               std::function<void()> on_event);
    void send(GatewayConnection& connection, std::string bytes);
    /// Closes the client's end. The gateway learns of that after it has received the earlier data.
    void close(GatewayConnection& connection);
    /// Returns true if no connection is open or has data in flight.
    bool is_idle() const { return connections_.empty(); }

    void fire(uint32_t kind, uint64_t data) override;

private:
    enum Kind : uint32_t { supervise, deliver };
    struct Slot {
        std::unique_ptr<GatewayProcess> process;
        uint64_t start = 0;
        Instant resume_at{};  // when the gateway starts or continues
        Duration downtime{};  // after a graceful shutdown
    };
    void supervise_gateways();
    void start(uint32_t gateway, Slot& slot);
    void after_turn(uint32_t gateway, Slot& slot);
    void end_process(uint32_t gateway, Slot& slot, std::string_view cause);
    void collect_output(GatewayConnection& connection, GatewayProcess& process);
    void transmit(GatewayConnection& connection, bool is_from_client, std::string bytes, bool is_last);
    void reset(GatewayConnection& connection);
    void deliver_segments(GatewayConnection& connection);
    void deliver_to_gateway(GatewayConnection& connection, const GatewayConnection::Segment& segment);

    SimContext& context_;
    Cluster& cluster_;
    double rate_spread_;
    Random random_;
    std::map<uint32_t, Slot> slots_;
    std::vector<std::shared_ptr<GatewayConnection>> connections_;
    uint64_t starts_ = 0;
};

}  // namespace raftd::sim
