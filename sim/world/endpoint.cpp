#include "sim/world/endpoint.h"

#include <algorithm>
#include <cerrno>

namespace raftd::sim {

using io::CloseReason;
using io::ConnClass;
using io::ConnId;

void SimNetwork::Endpoint::post(io::Event&& event, ConnClass kind) {
    bool peer = kind == ConnClass::peer_control || kind == ConnClass::peer_bulk;
    machine_.post(std::move(event), peer ? Inbox::kPeers : Inbox::kClients);
    if (std::ranges::find(network_.notified_, this) == network_.notified_.end()) network_.notified_.push_back(this);
}

SimNetwork::Conn* SimNetwork::Endpoint::find_conn(ConnId id, size_t& end) {
    Conn* conn = network_.find(static_cast<uint64_t>(id));
    end = static_cast<uint64_t>(id) & 1;
    return conn != nullptr && conn->ends[end].endpoint == this ? conn : nullptr;
}

ConnId SimNetwork::Endpoint::connect(ConnClass kind, std::string_view address) {
    return ConnId{network_.dial(*this, kind, address)};
}

int SimNetwork::Endpoint::listen(ConnClass kind, std::string_view address) {
    // A process cannot bind to its own name while that name does not resolve.
    if (network_.has_slow_name(machine_.host()) &&
        lookups.find(host_of(address), network_.kernel_.now()).addresses.empty())
        return EADDRNOTAVAIL;

    auto [it, is_new] = network_.listeners_.try_emplace(network_.listener_key(address, machine_.host()), this);
    if (!is_new) return EADDRINUSE;
    listening_[std::string(address)] = kind;
    network_.address_hosts_[std::string(address)] = machine_.host();
    return 0;
}

/// Splits the data into frames and copies them, so that later changes to the sender's memory have no effect.
/// One frame may span several calls in the same turn.
void SimNetwork::Endpoint::send(ConnId id, std::span<const Slice> parts) {
    size_t end = 0;
    Conn* conn = find_conn(id, end);
    if (conn == nullptr) return;

    Socket& from = conn->ends[end];
    if (from.unflushed.empty() && from.partial_frame.empty()) dirty_.push_back(static_cast<uint64_t>(id));
    scratch_.swap(from.partial_frame);
    for (const Slice& part : parts) scratch_.insert(scratch_.end(), part.view().begin(), part.view().end());

    ByteView rest(scratch_);
    while (rest.size() >= proto::kFrameHeaderBytes) {
        proto::FrameHeader header;
        std::memcpy(&header, rest.data(), sizeof header);
        if (header.length > rest.size()) break;
        ByteView payload = rest.subspan(sizeof header, header.length - sizeof header);
        CHECK(proto::check_payload(header, payload) == proto::FrameError::none);
        from.unflushed.push_back(Slice::copy_of(rest.first(header.length)));
        rest = rest.subspan(header.length);
    }

    from.partial_frame.assign(rest.begin(), rest.end());
    scratch_.clear();
}

uint64_t SimNetwork::Endpoint::queued_bytes(ConnId id) {
    const uint64_t bytes = unacknowledged_bytes(id);
    return bytes > network_.model.kernel_bytes ? bytes - network_.model.kernel_bytes : 0;
}

uint64_t SimNetwork::Endpoint::unacknowledged_bytes(ConnId id) {
    size_t end = 0;
    Conn* conn = find_conn(id, end);
    if (conn == nullptr) return 0;
    uint64_t bytes = conn->ends[end].in_flight_bytes;
    for (const Slice& frame : conn->ends[end].unflushed) bytes += frame.size();
    return bytes;
}

std::optional<Duration> SimNetwork::Endpoint::round_trip(ConnId id) {
    size_t end = 0;
    const Conn* conn = find_conn(id, end);
    if (conn == nullptr || !conn->ends[end].is_open) return std::nullopt;
    return conn->round_trip;
}

void SimNetwork::Endpoint::pause_reading(ConnId id, bool paused) {
    size_t end = 0;
    Conn* conn = find_conn(id, end);
    if (conn == nullptr || conn->ends[end].reading_paused == paused) return;
    conn->ends[end].reading_paused = paused;
    if (!paused) network_.resume_delivery(*conn, 1 - end, microseconds(5));
}

void SimNetwork::Endpoint::close(ConnId id) {
    size_t end = 0;
    Conn* conn = find_conn(id, end);
    if (conn == nullptr) return;
    flush_conn(*conn, end);
    if (find_conn(id, end) == nullptr) return;  // the flush triggered a reset
    network_.enqueue_close(*conn, end, CloseReason::remote);
    network_.release_end(*conn, end);
}

void SimNetwork::Endpoint::abort(ConnId id) {
    size_t end = 0;
    Conn* conn = find_conn(id, end);
    if (conn == nullptr) return;

    conn->ends[end].drop_in_flight();
    conn->ends[end].last_arrival = network_.kernel_.now();  // the reset does not wait for the discarded frames
    conn->ends[end].arrival_scheduled = false;

    network_.enqueue_close(*conn, end, CloseReason::reset);
    network_.release_end(*conn, end);
}

void SimNetwork::Endpoint::flush_conn(Conn& conn, size_t end) {
    CHECK(conn.ends[end].partial_frame.empty());  // a turn must not end in the middle of a frame
    std::vector<Slice> frames;
    frames.swap(conn.ends[end].unflushed);
    network_.enqueue(conn, end, frames);
}

void SimNetwork::Endpoint::flush() {
    std::vector<uint64_t> dirty;
    dirty.swap(dirty_);
    for (uint64_t id : dirty) {
        size_t end = 0;
        if (Conn* conn = find_conn(ConnId{id}, end)) flush_conn(*conn, end);
    }
}

void SimNetwork::Endpoint::on_resumed() {
    for (Conn& conn : network_.conns_)
        for (size_t end = 0; end < 2; ++end)
            if (conn.in_use && conn.ends[end].endpoint == this)
                network_.resume_delivery(conn, 1 - end, microseconds(5));
}

}  // namespace raftd::sim
