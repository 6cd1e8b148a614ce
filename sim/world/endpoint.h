// The per-process part of SimNetwork. Only the network implementation includes this header.
#pragma once

#include "sim/world/network.h"

namespace raftd::sim {

/// Implements io::Network for one simulated process. Destroying the endpoint ends the process's connections.
class SimNetwork::Endpoint : public NetworkInterface {
public:
    Endpoint(SimNetwork& network, Machine& machine) : network_(network), machine_(machine) {}
    ~Endpoint() override { network_.detach(*this); }

    io::ConnId connect(io::ConnClass kind, std::string_view address) override;
    int listen(io::ConnClass kind, std::string_view address) override;
    void send(io::ConnId conn, std::span<const Slice> parts) override;
    uint64_t queued_bytes(io::ConnId conn) override;
    uint64_t unacknowledged_bytes(io::ConnId conn) override;
    std::optional<Duration> round_trip(io::ConnId conn) override;
    void pause_reading(io::ConnId conn, bool paused) override;
    void close(io::ConnId conn) override;
    void abort(io::ConnId conn) override;
    void flush() override;
    void on_resumed() override;

    Machine& machine() { return machine_; }
    /// Returns the connection class of the listener on `address`. Requires: this endpoint listens there.
    io::ConnClass kind_of(std::string_view address) const { return listening_.find(address)->second; }
    /// Queues `event` for the process, with the priority of `kind`, and marks the process as needing a turn.
    void post(io::Event&& event, io::ConnClass kind);

    io::Lookups lookups;

private:
    /// Returns the connection `id` and stores this endpoint's side in `end`. Returns null if that side is
    /// closed.
    Conn* find_conn(io::ConnId id, size_t& end);
    void flush_conn(Conn& conn, size_t end);

    SimNetwork& network_;
    Machine& machine_;
    std::map<std::string, io::ConnClass, std::less<>> listening_;
    std::vector<uint64_t> dirty_;  // connections with frames to flush at the end of the turn
    std::vector<std::byte> scratch_;
};

}  // namespace raftd::sim
