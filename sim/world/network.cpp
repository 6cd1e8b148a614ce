#include "sim/world/network.h"

#include <algorithm>
#include <utility>

#include "proto/client.h"
#include "sim/world/endpoint.h"

namespace raftd::sim {

using io::CloseReason;
using io::ConnId;

std::unique_ptr<NetworkInterface> SimNetwork::attach(Machine& machine) {
    return std::make_unique<Endpoint>(*this, machine);
}

SimNetwork::Conn* SimNetwork::find(uint64_t id) {
    // An ID has the end in bit 0, the slot in the next 16 bits, and then the serial number, which exposes a reused
    // slot.
    uint64_t slot = id >> 1 & 0xffff;
    if (slot >= conns_.size() || !conns_[slot].in_use || conns_[slot].serial != id >> 17) return nullptr;
    return &conns_[slot];
}

uint64_t SimNetwork::dial(Endpoint& dialer, io::ConnClass kind, std::string_view address) {
    if (free_slots_.empty()) {
        CHECK_LT(conns_.size(), 0xffffu);
        free_slots_.push_back(static_cast<uint32_t>(conns_.size()));
        conns_.emplace_back();
    }
    Conn& conn = conns_[free_slots_.back()];
    conn = Conn{};
    conn.slot = free_slots_.back();
    free_slots_.pop_back();

    conn.serial = ++serial_;
    conn.in_use = conn.dialing = true;
    conn.address = address;
    conn.ends[0].endpoint = &dialer;
    conn.ends[0].host = dialer.machine().host();
    conn.ends[0].kind = kind;

    auto host = address_hosts_.find(address);
    conn.ends[1].host = host == address_hosts_.end() ? conn.ends[0].host : host->second;
    uint64_t id = id_of(conn, 0);
    const std::string name = host_of(address);
    if (name_server) conn.ends[1].host = name_server(conn.ends[0].host, name);

    // Connect at once if the lookup has completed immediately. Otherwise wait for it, but only for a limited time.
    const io::HostRecord before = dialer.lookups.find(name, kernel_.now());
    conn.is_resolving = true;
    if (look_up(dialer.machine(), name, conn.ends[1].host).completed_lookups != before.completed_lookups)
        connect_resolved(conn);
    else
        kernel_.schedule_in(io::lookup_wait(!before.addresses.empty(), model.user_timeout * 2 / 3), actor_,
                            lookup_timeout, id);

    kernel_.schedule_in(model.user_timeout, actor_, dial_timeout, id);
    return id;
}

io::HostRecord SimNetwork::look_up(Machine& machine, const std::string& name, uint32_t host) {
    auto& endpoint = static_cast<Endpoint&>(machine.network());
    if (endpoint.lookups.start(name, kernel_.now())) {
        const bool has_failed_server = failed_name_servers_.contains(machine.host());
        if (has_failed_server || has_slow_name(host)) {
            const LookupFault fault =
                has_failed_server ? failed_name_servers_.at(machine.host()) : slow_names_.at(host);
            queries_[++query_serial_] = {&endpoint, name, fault.is_failing};
            kernel_.schedule_in(fault.duration, actor_, query_done, query_serial_);
        } else {
            endpoint.lookups.complete(name, {name}, "");
        }
    }
    return endpoint.lookups.find(name, kernel_.now());
}

/// Completes the query, if it is still in flight, and resumes the connections that wait for it.
void SimNetwork::finish_query(uint64_t id) {
    const auto entry = queries_.extract(id);
    if (entry.empty()) return;
    const DnsQuery& query = entry.mapped();
    if (query.is_failing)
        query.endpoint->lookups.complete(query.name, {}, "the name server failed");
    else
        query.endpoint->lookups.complete(query.name, {query.name}, "");

    for (Conn& conn : conns_)
        if (conn.in_use && conn.ends[0].endpoint == query.endpoint && host_of(conn.address) == query.name)
            connect_resolved(conn);
}

/// Ends a connection's wait for a lookup. Connects if the dialer has an address, and fails otherwise.
void SimNetwork::connect_resolved(Conn& conn) {
    if (!conn.is_resolving) return;
    conn.is_resolving = false;
    if (conn.ends[0].endpoint->lookups.find(host_of(conn.address), kernel_.now()).addresses.empty()) {
        ++stats.unresolved;
        return close_end(conn, 0, CloseReason::unresolved);
    }
    conn.round_trip = random_delay(conn.ends[0].host, conn.ends[1].host);  // on_syn() adds the way back
    kernel_.schedule_in(conn.round_trip, actor_, syn, id_of(conn, 0));
}

std::optional<Principal> SimNetwork::principal_of(uint32_t host) const {
    auto found = certificates.find(host);
    return found == certificates.end() ? std::nullopt : std::optional(found->second);
}

/// Handles a connection request at the time it would reach the remote host.
void SimNetwork::on_syn(Conn& conn) {
    uint32_t from = conn.ends[0].host, to = conn.ends[1].host;
    if (is_blocked(from, to) || !is_host_up(to) || conn.ends[0].endpoint == nullptr)
        return;  // dial_timeout closes the connection

    auto listener = listeners_.find(listener_key(conn.address, to));
    Duration return_delay = random_delay(to, from);
    conn.round_trip = conn.round_trip + return_delay;
    if (listener != listeners_.end()) {
        Socket& end = conn.ends[1];
        end.endpoint = listener->second;
        end.host = listener->second->machine().host();
        end.kind = listener->second->kind_of(conn.address);
        end.is_open = true;
        end.last_arrival = kernel_.now() + return_delay;
        ++stats.connections;
        io::Opened opened{ConnId{id_of(conn, 1)}, end.kind, true, "host" + std::to_string(from) + ":1",
                          principal_of(from)};
        opened.admission.is_granted = !opened.principal;
        end.endpoint->post({kernel_.now(), std::move(opened)}, end.kind);
    }

    // The reply is sent even without a listener. finish_dial() then reports the refusal.
    kernel_.schedule_in(return_delay, actor_, syn_ack, id_of(conn, 0));
}

void SimNetwork::finish_dial(Conn& conn) {
    if (is_blocked(conn.ends[1].host, conn.ends[0].host) || conn.ends[0].endpoint == nullptr || conn.ends[0].is_open)
        return;

    conn.dialing = false;
    if (conn.ends[1].endpoint == nullptr && conn.ends[1].in_flight.empty())
        return close_end(conn, 0, conn.ends[1].is_open ? CloseReason::reset : CloseReason::refused);

    conn.ends[0].is_open = true;
    io::Opened opened{ConnId{id_of(conn, 0)}, conn.ends[0].kind, false, conn.address, principal_of(conn.ends[1].host)};
    conn.ends[0].endpoint->post({kernel_.now(), std::move(opened)}, conn.ends[0].kind);
    resume_delivery(conn, 1, microseconds(1));
}

/// Posts io::Closed to one end of the connection and releases that end.
void SimNetwork::close_end(Conn& conn, size_t end, CloseReason reason) {
    if (conn.ends[end].endpoint == nullptr) return;
    conn.ends[end].endpoint->post({kernel_.now(), io::Closed{ConnId{id_of(conn, end)}, reason}}, conn.ends[end].kind);
    if (reason == CloseReason::timed_out) ++stats.timed_out;
    if (reason == CloseReason::reset) ++stats.resets;
    release_end(conn, end);
}

/// Discards the frames that one end has in flight, sends a reset to the other end, and closes this end.
void SimNetwork::abort_end(Conn& conn, size_t end, CloseReason reason) {
    conn.ends[end].drop_in_flight();
    enqueue_close(conn, end, CloseReason::reset);
    close_end(conn, end, reason);
}

/// Detaches one end from the connection. The slot is freed when both ends are detached.
void SimNetwork::release_end(Conn& conn, size_t end) {
    conn.ends[end].endpoint = nullptr;
    conn.ends[end].unflushed.clear();
    if (conn.ends[1 - end].endpoint != nullptr) return schedule_timeout_check();

    conn.in_use = false;
    conn.ends[0].in_flight.clear();
    conn.ends[1].in_flight.clear();
    free_slots_.push_back(conn.slot);
}

/// Removes the endpoint of a process that has exited. If the host still has power, a prefix of the frames in
/// flight is delivered, followed by a reset.
void SimNetwork::detach(Endpoint& endpoint) {
    std::erase_if(listeners_, [&](const auto& item) { return item.second == &endpoint; });
    std::erase(notified_, &endpoint);
    std::erase_if(queries_, [&](const auto& item) { return item.second.endpoint == &endpoint; });

    for (Conn& conn : conns_) {
        for (size_t end = 0; end < 2 && conn.in_use; ++end) {
            Socket& local = conn.ends[end];
            if (local.endpoint != &endpoint) continue;
            if (is_host_up(local.host)) {
                size_t kept = random_.below(local.in_flight.size() + 1);
                while (local.in_flight.size() > kept) {
                    local.in_flight_bytes -= local.in_flight.back().frame.size();
                    local.in_flight.pop_back();
                }
                enqueue_close(conn, end, CloseReason::reset);
            } else {
                local.drop_in_flight();
            }
            release_end(conn, end);
        }
    }
}

void SimNetwork::check_timeouts(Conn& conn) {
    for (size_t end = 0; end < 2 && conn.in_use; ++end)
        if (conn.ends[end].endpoint != nullptr && conn.ends[end].is_open) check_timeout(conn, end);
}

/// Times out this end if the peer has been unreachable for too long, or resets it if the peer process is
/// gone.
void SimNetwork::check_timeout(Conn& conn, size_t end) {
    Socket &local = conn.ends[end], &remote = conn.ends[1 - end];
    bool is_reachable =
        !is_blocked(local.host, remote.host) && !is_blocked(remote.host, local.host) && is_host_up(remote.host);

    if (is_reachable && remote.endpoint == nullptr && remote.in_flight.empty())
        return close_end(conn, end, CloseReason::reset);
    if (is_reachable) {
        if (local.in_flight.empty()) local.unacked_since = kNever;
        return;
    }

    if (local.unacked_since == kNever) local.unacked_since = kernel_.now();
    if (kernel_.now() - local.unacked_since <= model.user_timeout) return;
    abort_end(conn, end, CloseReason::timed_out);
}

void SimNetwork::schedule_timeout_check() {
    if (timeout_check_scheduled_) return;
    timeout_check_scheduled_ = true;
    kernel_.schedule_in(milliseconds(250), actor_, timeout_check, 0);
}

void SimNetwork::fire(uint32_t kind, uint64_t data) {
    if (kind == timeout_check) {
        timeout_check_scheduled_ = false;

        // The check repeats as long as a blocked link, a host without power or a half-open connection exists.
        bool needs_recheck = !blocked_links_.empty() || !down_hosts_.empty();
        for (Conn& conn : conns_) {
            if (!conn.in_use) continue;
            check_timeouts(conn);
            needs_recheck |=
                conn.in_use && !conn.dialing && (conn.ends[0].endpoint == nullptr || conn.ends[1].endpoint == nullptr);
        }
        if (needs_recheck) schedule_timeout_check();
    } else if (kind == delayed_frame) {
        DelayedFrame late = std::move(delayed_frames_[data]);
        free_delayed_slots_.push_back(static_cast<uint32_t>(data));
        if (kernel_.now() > drop_delayed_after_) return;  // see stop_faults()

        Conn* conn = find(late.conn);
        size_t end = late.conn & 1;
        const bool is_open = conn != nullptr && conn->ends[end].endpoint != nullptr && conn->ends[end].is_open;
        if (is_open && !is_blocked(conn->ends[1 - end].host, conn->ends[end].host)) deliver(*conn, end, late.frame);
    } else if (kind == query_done) {
        finish_query(data);
    } else if (Conn* conn = find(data)) {
        switch (kind) {
            case arrive: deliver_arrived(*conn, data & 1); break;
            case syn: on_syn(*conn); break;
            case syn_ack: finish_dial(*conn); break;
            case lookup_timeout: connect_resolved(*conn); break;
            case dial_timeout:
                if (conn->ends[0].is_open || conn->ends[0].endpoint == nullptr) break;
                enqueue_close(*conn, 0, CloseReason::reset);
                close_end(*conn, 0, CloseReason::timed_out);
                break;
            default: UNREACHABLE();
        }
    }

    run_notified_machines();
}

/// Runs the turns of the notified processes. Must be called last, because a turn may open, close and send on
/// connections, which invalidates references.
void SimNetwork::run_notified_machines() {
    while (!notified_.empty()) {
        Endpoint* next = notified_.front();
        notified_.erase(notified_.begin());
        next->machine().process_inbox();
    }
}

void SimNetwork::block_link(uint32_t from, uint32_t to, bool blocked) {
    if (observer != nullptr) observer->on_link_blocked(from, to, blocked);
    if (blocked) {
        blocked_links_.insert({from, to});
        schedule_timeout_check();
        return;
    }

    if (blocked_links_.erase({from, to}) == 0) return;
    for (Conn& conn : conns_)
        for (size_t end = 0; end < 2 && conn.in_use; ++end)
            if (conn.ends[end].host == from && conn.ends[1 - end].host == to)
                resume_delivery(conn, end, random_below(random_, milliseconds(400)));
}

void SimNetwork::heal_all() {
    slow_names_.clear();
    failed_name_servers_.clear();

    for (auto& [id, query] : queries_) {
        query.is_failing = false;
        kernel_.schedule_in(milliseconds(1), actor_, query_done, id);
    }

    auto links = blocked_links_;
    for (auto [from, to] : links) block_link(from, to, false);
    slow_links_.clear();
    uplink_rates_.clear();
}

void SimNetwork::stop_faults(const NetModel& healthy) {
    model = healthy;
    heal_all();

    // Drop long-delayed frames, because minute-old heartbeats would make a dead leader appear alive.
    drop_delayed_after_ = kernel_.now() + healthy.reorder_delay_max;

    for (Conn& conn : conns_) {
        for (size_t end = 0; end < 2 && conn.in_use; ++end) {
            Socket& local = conn.ends[end];
            if (local.in_flight.empty()) continue;
            Instant at = kernel_.now() + random_delay(local.host, conn.ends[1 - end].host);
            for (Packet& parcel : local.in_flight) parcel.at = std::min(parcel.at, at);
            local.last_arrival = local.in_flight.back().at;
            local.arrival_scheduled = false;  // a duplicate arrival event is harmless
            schedule_arrival(conn, end);
        }
    }
}

void SimNetwork::slow_link(uint32_t from, uint32_t to, Duration extra) { slow_links_[{from, to}] = extra; }

void SimNetwork::set_host_up(uint32_t host, bool up) {
    if (up)
        down_hosts_.erase(host);
    else
        down_hosts_.insert(host);
    schedule_timeout_check();
}

void SimNetwork::reset_between(uint32_t a, uint32_t b) {
    for (Conn& conn : conns_) {
        if (!conn.in_use || conn.dialing) continue;
        uint32_t first = conn.ends[0].host, second = conn.ends[1].host;
        bool matches = a == b ? first == a || second == a : (first == a && second == b) || (first == b && second == a);
        if (!matches) continue;

        size_t end = random_.below(2);
        if (conn.ends[end].endpoint == nullptr) continue;
        abort_end(conn, end, CloseReason::reset);
    }
    run_notified_machines();
}

// Frame delivery: arrival times and the faults that affect frames in flight.

namespace {

constexpr Duration kPartInterval = milliseconds(40);  // between the parts in which a slow frame arrives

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

/// Transmits the frames that one turn sent on a connection. The frames arrive together.
void SimNetwork::enqueue(Conn& conn, size_t end, std::span<const Slice> frames) {
    Socket& local = conn.ends[end];
    if (frames.empty()) return;

    uint64_t bytes = 0;
    for (const Slice& frame : frames) bytes += frame.size();
    stats.frames += frames.size();
    stats.bytes += bytes;

    const auto uplink = uplink_rates_.find(local.host);
    const uint64_t rate = uplink != uplink_rates_.end() ? uplink->second : model.bytes_per_second;
    Duration transmit_time{static_cast<int64_t>(bytes * 1'000'000'000 / rate)};
    Instant at =
        std::max(local.last_arrival, kernel_.now() + random_delay(local.host, conn.ends[1 - end].host)) + transmit_time;
    local.last_arrival = at;

    for (const Slice& frame : frames) {
        if (observer != nullptr) {
            proto::FrameHeader header;
            std::memcpy(&header, frame.data(), sizeof header);
            observer->on_sent(local.host, conn.ends[1 - end].host, local.kind, header,
                              frame.view().subspan(sizeof header));
        }
        if (inject_datagram_fault(conn, end, frame)) continue;
        for (int copies = model.append_duplicate > 0 && should_duplicate_append(frame) ? 2 : 1; copies > 0; --copies) {
            local.in_flight.push_back({at, frame, {}, at - transmit_time, rate});
            local.in_flight_bytes += frame.size();
        }
    }

    if (local.unacked_since == kNever) local.unacked_since = kernel_.now();
    if (local.in_flight_bytes > model.kernel_bytes + io::Network::kHighWaterBytes) local.above_high_water = true;
    if (!local.in_flight.empty()) schedule_arrival(conn, end);

    if (model.reset > 0 && random_.chance(model.reset)) abort_end(conn, end, CloseReason::reset);
}

/// May drop, duplicate or reorder a Raft message. Returns true if the normal delivery must be skipped.
bool SimNetwork::inject_datagram_fault(Conn& conn, size_t end, const Slice& frame) {
    if (model.datagram_drop + model.datagram_duplicate + model.datagram_reorder == 0) return false;

    // Only Raft messages are affected, because the other protocols rely on the guarantees of TCP.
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
    if (duplicated)
        ++stats.duplicated;
    else
        ++stats.reordered;

    // Deliver a copy later. A reordered frame arrives only as that copy.
    uint32_t slot = static_cast<uint32_t>(delayed_frames_.size());
    if (free_delayed_slots_.empty()) {
        delayed_frames_.emplace_back();
    } else {
        slot = free_delayed_slots_.back();
        free_delayed_slots_.pop_back();
    }
    delayed_frames_[slot] = {id_of(conn, 1 - end), frame};
    Duration late =
        random_.chance(0.5) ? random_up_to(random_, milliseconds(5)) : random_up_to(random_, model.reorder_delay_max);
    kernel_.schedule_in(random_delay(conn.ends[end].host, conn.ends[1 - end].host) + late, actor_, delayed_frame, slot);
    return reordered;
}

/// Decides whether to duplicate an append, as a proxy might. Only appends of idempotent producers qualify.
bool SimNetwork::should_duplicate_append(const Slice& frame) {
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    proto::AppendRequest append;
    const bool is_idempotent_append = header.type == static_cast<uint16_t>(proto::FrameType::append) &&
                                      proto::read_fixed(frame.view().subspan(sizeof header), append) &&
                                      append.draft.producer != 0;
    if (!is_idempotent_append || !random_.chance(model.append_duplicate)) return false;
    ++stats.appends_duplicated;
    return true;
}

/// Queues the close of the connection after the frames in flight.
void SimNetwork::enqueue_close(Conn& conn, size_t end, CloseReason reason) {
    Socket& local = conn.ends[end];
    Instant at = std::max(local.last_arrival, kernel_.now() + random_delay(local.host, conn.ends[1 - end].host));
    local.last_arrival = at;
    local.in_flight.push_back({at, {}, reason});
    schedule_arrival(conn, end);
}

/// Schedules a delivery for when the first frame in flight has arrived, or a further part of it, but no sooner than
/// `wait` from now.
void SimNetwork::schedule_arrival(Conn& conn, size_t end, Duration wait) {
    Socket& local = conn.ends[end];
    if (local.arrival_scheduled) return;
    local.arrival_scheduled = true;

    // A frame that takes long to transmit is reported in parts, so that the receiver sees the connection make progress.
    const Packet& first = local.in_flight.front();
    const bool is_slow = first.first_byte_at < first.at - kPartInterval;
    const Instant at =
        is_slow ? std::min(first.at, std::max(first.first_byte_at, kernel_.now()) + kPartInterval) : first.at;
    kernel_.schedule(std::max(at, kernel_.now() + wait), actor_, arrive, id_of(conn, end));
}

/// Schedules the delivery of stalled frames, no sooner than `wait` from now.
void SimNetwork::resume_delivery(Conn& conn, size_t end, Duration wait) {
    if (conn.in_use && !conn.ends[end].in_flight.empty()) schedule_arrival(conn, end, wait);
}

/// Posts io::Receiving if enough of the first frame in flight has arrived since the last call.
void SimNetwork::meter_arrival(Conn& conn, size_t end) {
    Socket &local = conn.ends[end], &remote = conn.ends[1 - end];
    const Packet& first = local.in_flight.front();
    const Instant since = std::max(first.first_byte_at, std::exchange(local.metered_at, kernel_.now()));
    const bool is_reading = remote.endpoint != nullptr && remote.is_open && !remote.reading_paused;
    if (!is_reading || remote.endpoint->machine().is_paused()) return;
    if (since >= kernel_.now() || is_blocked(local.host, remote.host) || !is_host_up(remote.host)) return;

    const uint64_t bytes =
        static_cast<uint64_t>((kernel_.now() - since).ns) / 1000 * first.bytes_per_second / 1'000'000;
    if (local.arrival.add(bytes, kernel_.now()))
        remote.endpoint->post({kernel_.now(), io::Receiving{ConnId{id_of(conn, 1 - end)}}}, remote.kind);
}

/// Delivers the frames from `end` that have arrived. If a condition stalls delivery, the code that clears the
/// condition must call resume_delivery().
void SimNetwork::deliver_arrived(Conn& conn, size_t end) {
    Socket &local = conn.ends[end], &remote = conn.ends[1 - end];
    local.arrival_scheduled = false;
    bool is_acked = is_host_up(remote.host) && !is_blocked(remote.host, local.host);

    while (!local.in_flight.empty() && local.in_flight.front().at <= kernel_.now()) {
        if (is_blocked(local.host, remote.host) || !is_host_up(remote.host)) return schedule_timeout_check();
        if (remote.endpoint == nullptr) {  // the peer is closed: reset, if the reverse link works
            local.drop_in_flight();
            if (local.endpoint != nullptr && is_acked) close_end(conn, end, CloseReason::reset);
            return;
        }

        // The frames wait while the receiver does not read. A server also stops reading from a client that does not
        // take its responses. The receiver's kernel still acknowledges, so the connection does not time out.
        bool is_dialing = !remote.is_open;
        const bool full = remote.above_high_water && end == 0 && remote.kind == io::ConnClass::client;
        const bool is_reading = !is_dialing && !remote.reading_paused && !remote.endpoint->machine().is_paused();
        if (full || !is_reading) {
            if (is_acked) local.unacked_since = kNever;
            return;
        }

        Packet parcel = std::move(local.in_flight.front());
        local.in_flight.pop_front();
        local.arrival.reset();
        if (parcel.frame.empty()) return close_end(conn, 1 - end, parcel.close_reason);
        local.in_flight_bytes -= parcel.frame.size();
        deliver(conn, 1 - end, parcel.frame);
        if (!conn.in_use) return;  // a corrupt frame closed the connection
    }

    if (is_acked)
        local.unacked_since = local.in_flight.empty() ? kNever : kernel_.now();
    else
        schedule_timeout_check();

    if (local.above_high_water && local.in_flight_bytes < model.kernel_bytes + io::Network::kHighWaterBytes) {
        local.above_high_water = false;
        resume_delivery(conn, 1 - end, microseconds(1));  // backpressure had paused reads from this client
        if (local.endpoint != nullptr)
            local.endpoint->post({kernel_.now(), io::Writable{ConnId{id_of(conn, end)}}}, local.kind);
    }

    if (local.in_flight.empty()) return;
    meter_arrival(conn, end);
    schedule_arrival(conn, end);
}

/// Flips a bit in `frame`. If the receiver would detect the corruption, closes the connection as the real
/// transport does and returns true.
bool SimNetwork::corrupt_frame(Conn& conn, size_t to_end, Slice& frame) {
    ++stats.corrupted;
    frame = Slice::copy_of(frame.view());
    uint64_t sent_bytes = frame.size();

    // Half of the flips hit the start of the frame, so that the headers of large frames are also tested.
    uint64_t at = random_.chance(0.5) ? random_.below(std::min<uint64_t>(sent_bytes, 160)) : random_.below(sent_bytes);
    frame.data()[at] ^= std::byte{1} << static_cast<int>(random_.below(8));

    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    ByteView payload = frame.view().subspan(sizeof header);
    // A corrupt length makes the receiver checksum the wrong bytes, so it is always detected.
    if (header.length == sent_bytes && proto::check_payload(header, payload) == proto::FrameError::none) return false;
    enqueue_close(conn, to_end, CloseReason::reset);
    close_end(conn, to_end, CloseReason::protocol);
    return true;
}

void SimNetwork::deliver(Conn& conn, size_t to_end, const Slice& sent) {
    Slice frame = sent;
    if (model.corrupt > 0 && random_.chance(model.corrupt) && corrupt_frame(conn, to_end, frame)) return;

    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    kernel_.add_to_hash(uint64_t{header.checksum} << 32 | uint64_t{header.type} << 16 | conn.ends[to_end].host);

    Socket& end = conn.ends[to_end];
    if (observer != nullptr)
        observer->on_arrived(conn.ends[1 - to_end].host, end.host, header, frame.view().subspan(sizeof header));
    io::Frame arrived{ConnId{id_of(conn, to_end)}, header.type, header.flags, header.stream,
                      frame.suffix(sizeof header)};
    end.endpoint->post({kernel_.now(), std::move(arrived)}, end.kind);
}

}  // namespace raftd::sim
