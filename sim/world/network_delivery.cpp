// Frames on their way through the simulated network: when they arrive, and what may go wrong with them.
#include <algorithm>

#include "proto/client.h"
#include "sim/world/endpoint.h"

namespace raftd::sim {

using io::CloseReason;
using io::ConnId;

namespace {

Duration random_up_to(Random& random, Duration max) {
    return {static_cast<int64_t>(random.below(static_cast<uint64_t>(max.ns) + 1))};
}

}  // namespace

Duration SimNetwork::random_delay(uint32_t from, uint32_t to) {
    Duration latency = model.delay_min + random_up_to(random_, model.delay_spread);
    if (random_.chance(model.tail_chance)) latency = latency + random_up_to(random_, model.tail_max);
    if (model.loss > 0 && random_.chance(model.loss)) {
        latency = latency + model.retransmit * (1 + static_cast<int64_t>(random_.below(3)));
        ++stats.delayed;
    }
    if (!slow_links_.empty())
        if (auto extra = slow_links_.find({from, to}); extra != slow_links_.end())
            latency = latency + random_up_to(random_, extra->second * 2);
    return latency;
}

/// All that one turn sent on one connection leaves together and arrives together.
void SimNetwork::enqueue(Conn& conn, size_t end, std::span<const Slice> frames) {
    Socket& local = conn.ends[end];
    if (frames.empty()) return;
    uint64_t bytes = 0;
    for (const Slice& frame : frames) bytes += frame.size();
    stats.frames += frames.size();
    stats.bytes += bytes;
    Duration transmit_time{static_cast<int64_t>(bytes * 1'000'000'000 / model.bytes_per_second)};
    Instant at =
        std::max(local.last_arrival, kernel_.now() + random_delay(local.host, conn.ends[1 - end].host)) +
        transmit_time;
    local.last_arrival = at;
    for (const Slice& frame : frames) {
        if (observer != nullptr) {
            proto::FrameHeader header;
            std::memcpy(&header, frame.data(), sizeof header);
            observer->on_sent(local.host, conn.ends[1 - end].host, local.kind, header,
                              frame.view().subspan(sizeof header));
        }
        if (inject_datagram_fault(conn, end, frame)) continue;
        for (int copies = model.append_duplicate > 0 && should_duplicate_append(frame) ? 2 : 1; copies > 0;
             --copies) {
            local.in_flight.push_back({at, frame, {}});
            local.in_flight_bytes += frame.size();
        }
    }
    if (local.unacked_since == kNever) local.unacked_since = kernel_.now();
    if (local.in_flight_bytes > model.kernel_bytes + io::Network::kHighWaterBytes)
        local.above_high_water = true;
    if (!local.in_flight.empty()) schedule_arrival(conn, end, local.in_flight.front().at);
    if (model.reset > 0 && random_.chance(model.reset)) {
        local.in_flight.clear();
        local.in_flight_bytes = 0;
        enqueue_close(conn, end, CloseReason::reset);
        close_end(conn, end, CloseReason::reset);
    }
}

/// The datagram fault. True: the frame doesn't go the usual way.
bool SimNetwork::inject_datagram_fault(Conn& conn, size_t end, const Slice& frame) {
    if (model.datagram_drop + model.datagram_duplicate + model.datagram_reorder == 0) return false;
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    if (header.type < static_cast<uint16_t>(proto::FrameType::append_entries) ||
        header.type > static_cast<uint16_t>(proto::FrameType::timeout_now))
        return false;
    if (random_.chance(model.datagram_drop)) {
        ++stats.dropped;
        return true;
    }
    bool duplicated = random_.chance(model.datagram_duplicate);
    bool reordered = !duplicated && random_.chance(model.datagram_reorder);
    if (!duplicated && !reordered) return false;
    ++(duplicated ? stats.duplicated : stats.reordered);
    uint32_t slot = static_cast<uint32_t>(delayed_frames_.size());
    if (free_delayed_slots_.empty()) {
        delayed_frames_.emplace_back();
    } else {
        slot = free_delayed_slots_.back();
        free_delayed_slots_.pop_back();
    }
    delayed_frames_[slot] = {id_of(conn, 1 - end), frame};
    Duration late = random_.chance(0.5) ? random_up_to(random_, milliseconds(5))
                                        : random_up_to(random_, model.reorder_delay_max);
    kernel_.schedule_in(random_delay(conn.ends[end].host, conn.ends[1 - end].host) + late, actor_,
                        delayed_frame, slot);
    return reordered;
}

/// As if a proxy on the way had sent it twice: a client that numbers its appends doesn't mind.
bool SimNetwork::should_duplicate_append(const Slice& frame) {
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    proto::AppendRequest append;
    if (header.type != static_cast<uint16_t>(proto::FrameType::append) ||
        !proto::read_fixed(frame.view().subspan(sizeof header), append) || append.draft.producer == 0 ||
        !random_.chance(model.append_duplicate))
        return false;
    ++stats.appends_duplicated;
    return true;
}

/// After all that was sent, the connection's end follows.
void SimNetwork::enqueue_close(Conn& conn, size_t end, CloseReason reason) {
    Socket& local = conn.ends[end];
    Instant at =
        std::max(local.last_arrival, kernel_.now() + random_delay(local.host, conn.ends[1 - end].host));
    local.last_arrival = at;
    local.in_flight.push_back({at, {}, reason});
    schedule_arrival(conn, end, local.in_flight.front().at);
}

void SimNetwork::schedule_arrival(Conn& conn, size_t end, Instant at) {
    if (conn.ends[end].arrival_scheduled) return;
    conn.ends[end].arrival_scheduled = true;
    kernel_.schedule(at, actor_, arrive, id_of(conn, end));
}

/// What was held up continues.
void SimNetwork::resume_delivery(Conn& conn, size_t end, Duration wait) {
    if (!conn.in_use || conn.ends[end].in_flight.empty() || conn.ends[end].arrival_scheduled) return;
    schedule_arrival(conn, end, std::max(conn.ends[end].in_flight.front().at, kernel_.now() + wait));
}

/// `end` sent it; the other end takes what has arrived. Anything that stops the flow calls this again when it
/// is over.
void SimNetwork::deliver_arrived(Conn& conn, size_t end) {
    Socket &local = conn.ends[end], &remote = conn.ends[1 - end];
    local.arrival_scheduled = false;
    bool is_acked = is_host_up(remote.host) && !is_blocked(remote.host, local.host);
    while (!local.in_flight.empty() && local.in_flight.front().at <= kernel_.now()) {
        if (is_blocked(local.host, remote.host) || !is_host_up(remote.host)) {
            schedule_timeout_check();
            return;
        }
        if (remote.endpoint == nullptr) {  // no process takes it: reset, if the answer gets through
            local.in_flight.clear();
            local.in_flight_bytes = 0;
            if (local.endpoint != nullptr && is_acked) close_end(conn, end, CloseReason::reset);
            return;
        }
        bool is_dialing = !remote.is_open;
        const bool full = remote.above_high_water && end == 0 && remote.kind == io::ConnClass::client;
        if (is_dialing || full || remote.reading_paused || remote.endpoint->machine().is_paused()) {
            if (is_acked) local.unacked_since = kNever;
            return;
        }
        Packet parcel = std::move(local.in_flight.front());
        local.in_flight.pop_front();
        if (parcel.frame.empty()) {
            close_end(conn, 1 - end, parcel.close_reason);
            return;
        }
        local.in_flight_bytes -= parcel.frame.size();
        deliver(conn, 1 - end, parcel.frame);
        if (!conn.in_use) return;  // it was damaged on its way, and the reader gave the connection up
    }
    if (is_acked)
        local.unacked_since = local.in_flight.empty() ? kNever : kernel_.now();
    else
        schedule_timeout_check();
    if (local.above_high_water && local.in_flight_bytes < model.kernel_bytes + io::Network::kHighWaterBytes) {
        local.above_high_water = false;
        resume_delivery(conn, 1 - end, microseconds(1));  // a client that didn't read wasn't read from
        if (local.endpoint != nullptr)
            local.endpoint->post({kernel_.now(), io::Writable{ConnId{id_of(conn, end)}}}, local.kind);
    }
    if (!local.in_flight.empty()) schedule_arrival(conn, end, local.in_flight.front().at);
}

/// Flips a bit. True when the reader notices: its end of the connection is over, as over a real socket.
bool SimNetwork::corrupt_frame(Conn& conn, size_t to_end, Slice& frame) {
    ++stats.corrupted;
    frame = Slice::copy_of(frame.view());
    uint64_t sent_bytes = frame.size();
    uint64_t at =
        random_.chance(0.5) ? random_.below(std::min<uint64_t>(sent_bytes, 160)) : random_.below(sent_bytes);
    frame.data()[at] ^= std::byte{1} << static_cast<int>(random_.below(8));
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    ByteView payload = frame.view().subspan(sizeof header);
    // With a wrong length the reader takes other bytes for the frame's, and no checksum fits.
    if (header.length == sent_bytes && proto::check_payload(header, payload) == proto::FrameError::none)
        return false;
    enqueue_close(conn, to_end, CloseReason::reset);
    close_end(conn, to_end, CloseReason::protocol);
    return true;
}

void SimNetwork::deliver(Conn& conn, size_t to_end, const Slice& sent) {
    Slice frame = sent;
    if (model.corrupt > 0 && random_.chance(model.corrupt) && corrupt_frame(conn, to_end, frame)) return;
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    kernel_.add_to_hash(uint64_t{header.checksum} << 32 | uint64_t{header.type} << 16 |
                        conn.ends[to_end].host);
    Socket& end = conn.ends[to_end];
    if (observer != nullptr)
        observer->on_arrived(conn.ends[1 - to_end].host, end.host, header,
                             frame.view().subspan(sizeof header));
    io::Frame arrived{ConnId{id_of(conn, to_end)}, header.type, header.flags, header.stream,
                      frame.suffix(sizeof header)};
    end.endpoint->post({kernel_.now(), std::move(arrived)}, end.kind);
}

}  // namespace raftd::sim
