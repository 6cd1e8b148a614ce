#include "sim/gateways/fleet.h"

namespace raftd::sim {
namespace {

/// How often gateways are started and blocked segments are retransmitted.
constexpr Duration kSuperviseInterval = milliseconds(100);

}  // namespace

GatewayFleet::GatewayFleet(SimContext& context, Cluster& cluster, double rate_spread)
    : SimActor(context),
      context_(context),
      cluster_(cluster),
      rate_spread_(rate_spread),
      random_(context.kernel.random.next()) {
    supervise_gateways();
    kernel_.schedule_in(kSuperviseInterval, actor_, supervise, 0);
}

std::vector<uint32_t> GatewayFleet::numbers() const {
    std::vector<uint32_t> all;
    for (const auto& [number, slot] : slots_) all.push_back(number);
    return all;
}

GatewayProcess* GatewayFleet::process(uint32_t gateway) const {
    const auto found = slots_.find(gateway);
    return found == slots_.end() ? nullptr : found->second.process.get();
}

void GatewayFleet::fire(uint32_t kind, uint64_t) {
    if (kind == supervise) {
        supervise_gateways();
        kernel_.schedule_in(kSuperviseInterval, actor_, supervise, 0);
    }
    // A client may open a connection when it is notified, so iterators would become invalid.
    for (size_t i = 0; i < connections_.size(); ++i) deliver_segments(*connections_[i]);
    std::erase_if(connections_,
                  [](const auto& connection) { return !connection->on_event && connection->to_gateway.empty(); });
}

/// Does the work of an operator and of a service manager.
void GatewayFleet::supervise_gateways() {
    const daemon::MemberInfos& members = cluster_.checker().configs.committed_config().infos;
    for (auto next = slots_.begin(); next != slots_.end();) {
        const auto entry = next++;
        if (members.contains(NodeId{entry->first})) continue;
        end_process(entry->first, entry->second, "killed, because its member was removed");
        coverage_.hit(CoveragePoint::gateway_removed);
        slots_.erase(entry);
    }

    for (const auto& [id, info] : members) {
        const auto number = static_cast<uint32_t>(raw(id));
        Slot& slot = slots_[number];
        if (const auto& status = slot.process ? slot.process->machine.exit_status() : std::nullopt) {
            if (status->kind == ProcessExit::check_failed || status->code != ExitCode::ok)
                throw Violation(FailureKind::check_failed, name_of(number) + ": " + status->message);
            end_process(number, slot, "stopped");
            slot.resume_at = kernel_.now() + slot.downtime;
        }

        if (kernel_.now() < slot.resume_at) continue;
        if (slot.process)
            slot.process->machine.set_paused(false);
        else
            start(number, slot);
    }
}

/// Starts a new process in `slot` for the gateway of the member with the number `gateway`.
void GatewayFleet::start(uint32_t gateway, Slot& slot) {
    gateway::GatewayOptions options{.session = {}, .settings = {.kafka_partitions = 2, .kafka = {{"default"}}}};
    options.session.endpoints = {cluster_.client_address(gateway)};
    for (const std::string& address : cluster_.committed_addresses())
        if (address != options.session.endpoints.front()) options.session.endpoints.push_back(address);
    options.session.seed = random_.next();

    if (const auto member = network_.certificates.find(gateway); member != network_.certificates.end())
        options.principal = network_.certificates[host_of(gateway)] = {.cluster = member->second.cluster,
                                                                       .permissions = Permissions::all(),
                                                                       .name = cluster_.member_name(gateway),
                                                                       .is_gateway = true,
                                                                       .key_id = ~uint64_t{gateway}};

    options.kafka.emplace();
    pb::GatewayInfo& self = options.self.emplace();
    self.set_id(gateway);
    self.set_name(cluster_.member_name(gateway));
    pb::KafkaListener& listener = *self.add_listeners();
    listener.set_name(options.settings.kafka.front().name);
    listener.set_host(name_of(gateway));
    listener.set_port(9092);

    network_.set_host_up(host_of(gateway), true);
    slot.start = ++starts_;
    slot.process = std::make_unique<GatewayProcess>(context_, host_of(gateway), options);
    slot.process->process->set_signing_secret("secret");
    slot.process->clock.set_rate(kernel_.now(), 1 + rate_spread_ * (static_cast<double>(random_.below(201)) / 100 - 1));
    slot.process->after_turn = [this, gateway, &slot] { after_turn(gateway, slot); };
    trace_.print(kernel_.now(), name_of(gateway), "started");
}

void GatewayFleet::after_turn(uint32_t gateway, Slot& slot) {
    GatewayProcess& running = *slot.process;
    if (!running.log.empty()) {
        running.log.pop_back();
        trace_.print(kernel_.now(), name_of(gateway), std::exchange(running.log, {}));
    }

    for (const auto& connection : connections_)
        if (connection->process == slot.start) collect_output(*connection, running);

    // A graceful shutdown sends its last frames before the process exits.
    if (!running.process->is_stopped(running.machine.local_now())) return;
    running.process->close_producers();
    running.process->end_turn(running.machine.local_now());
    running.machine.network().flush();
    throw ProcessExit(ProcessExit::fatal, ExitCode::ok, "stopped");
}

void GatewayFleet::end_process(uint32_t gateway, Slot& slot, std::string_view cause) {
    if (!slot.process) return;
    trace_.print(kernel_.now(), name_of(gateway), cause);
    for (const auto& connection : connections_)
        if (connection->process == slot.start) transmit(*connection, false, {}, true);
    slot.process.reset();
}

void GatewayFleet::kill(uint32_t gateway, Duration downtime) {
    Slot& slot = slots_.at(gateway);
    if (slot.process && slot.process->machine.exit_status()) return;  // supervise_gateways() must see the status
    end_process(gateway, slot, "killed");
    slot.resume_at = kernel_.now() + downtime;
}

void GatewayFleet::stop(uint32_t gateway, Duration downtime) {
    Slot& slot = slots_.at(gateway);
    if (!slot.process) return;
    slot.downtime = downtime;
    slot.process->machine.post({slot.process->machine.local_now(), io::Stop{}}, Inbox::kCompletions);
    slot.process->machine.process_inbox();
}

void GatewayFleet::pause(uint32_t gateway, Duration duration) {
    Slot& slot = slots_.at(gateway);
    if (!slot.process) return;
    slot.process->machine.set_paused(true);
    slot.resume_at = kernel_.now() + duration;
}

void GatewayFleet::reset_connections(uint32_t gateway) {
    for (const auto& connection : connections_)
        if (connection->gateway == gateway) reset(*connection);
}

void GatewayFleet::heal() {
    rate_spread_ = 0;
    for (auto& [number, slot] : slots_) {
        slot.resume_at = kernel_.now();
        slot.downtime = {};
        if (slot.process) slot.process->clock.set_rate(kernel_.now(), 1);
    }
}

// Connections

std::shared_ptr<GatewayConnection> GatewayFleet::connect(uint32_t client_host, const std::string& name,
                                                         std::function<void()> on_event) {
    const auto connection = connections_.emplace_back(std::make_shared<GatewayConnection>());
    connection->client_host = client_host;
    connection->gateway = static_cast<uint32_t>(std::stoul(name.substr(1)));
    if (process(connection->gateway) != nullptr) connection->process = slots_.at(connection->gateway).start;
    connection->on_event = std::move(on_event);
    return connection;
}

void GatewayFleet::send(GatewayConnection& connection, std::string bytes) {
    connection.sent_bytes += bytes.size();
    transmit(connection, true, std::move(bytes), false);
    if (random_.chance(network_.model.reset)) reset(connection);
}

void GatewayFleet::close(GatewayConnection& connection) {
    if (!connection.on_event) return;
    connection.on_event = nullptr;
    transmit(connection, true, {}, true);
}

/// Discards the data in flight and closes both ends.
void GatewayFleet::reset(GatewayConnection& connection) {
    connection.to_gateway.clear();
    connection.to_client.clear();
    connection.has_client_closed = connection.has_gateway_closed = false;
    connection.response.ended = false;
    transmit(connection, true, {}, true);
    transmit(connection, false, {}, true);
}

void GatewayFleet::transmit(GatewayConnection& connection, bool is_from_client, std::string bytes, bool is_last) {
    bool& has_closed = is_from_client ? connection.has_client_closed : connection.has_gateway_closed;
    if (has_closed || (!is_from_client && !connection.on_event)) return;
    has_closed = is_last;

    auto& queue = is_from_client ? connection.to_gateway : connection.to_client;
    Instant at = kernel_.now() + network_.random_delay(connection.client_host, host_of(connection.gateway));
    // Like TCP, a connection never reorders its data.
    if (!queue.empty()) at = std::max(at, queue.back().at);
    queue.push_back({at, std::move(bytes), is_last});
    kernel_.schedule(at, actor_, deliver, 0);
}

void GatewayFleet::collect_output(GatewayConnection& connection, GatewayProcess& running) {
    if (fakes::FakeSocket* socket = connection.socket.get()) {
        connection.read_at.try_emplace(socket->total_read_bytes, kernel_.now());
        if (!socket->to_client.empty() || !socket->wake)
            transmit(connection, false, std::exchange(socket->to_client, {}), !socket->wake);
    } else if (connection.http_id != io::HttpId{} && !connection.has_gateway_closed) {
        fakes::FakeResponse& response = running.http().responses.at(connection.http_id);
        if (response.body.empty() && !response.is_finished()) return;
        std::string body = std::exchange(response.body, {});
        connection.response = response;
        transmit(connection, false, std::move(body), response.is_finished());
    }
}

void GatewayFleet::deliver_segments(GatewayConnection& connection) {
    const auto is_due = [this](const auto& queue, uint32_t from, uint32_t to) {
        return !queue.empty() && queue.front().at <= kernel_.now() && !network_.is_blocked(from, to);
    };
    const uint32_t host = host_of(connection.gateway);
    for (auto& queue = connection.to_gateway; is_due(queue, connection.client_host, host); queue.pop_front())
        deliver_to_gateway(connection, queue.front());

    if (!is_due(connection.to_client, host, connection.client_host)) return;
    for (auto& queue = connection.to_client; is_due(queue, host, connection.client_host); queue.pop_front()) {
        kernel_.add_to_hash(queue.front().bytes.size());
        connection.received += queue.front().bytes;
        connection.is_closed_by_gateway |= queue.front().is_last;
    }
    // The callback is copied, because it may close the connection and thereby clear `on_event`.
    if (const auto notify = connection.on_event) notify();
}

/// Passes a client's `segment` to the gateway, which accepts the connection at the first one. Closes the connection if
/// the gateway refuses it or has restarted.
void GatewayFleet::deliver_to_gateway(GatewayConnection& connection, const GatewayConnection::Segment& segment) {
    GatewayProcess* running = process(connection.gateway);
    const bool is_accepted = connection.socket || connection.http_id != io::HttpId{};
    const bool is_listening =
        running != nullptr && !running->process->is_stopping() && (connection.request || running->streams.is_accepting);
    const bool is_refused = !is_accepted && (segment.is_last || !is_listening);

    if (running == nullptr || slots_.at(connection.gateway).start != connection.process || is_refused) {
        connection.process = 0;  // the later segments of a refused connection must not open it
        return transmit(connection, false, {}, true);
    }

    coverage_.hit(CoveragePoint::request_after_close, !segment.is_last && !connection.on_event);
    const std::string peer = fmt::format("10.0.0.{}", connection.client_host % 100);
    // An HTTP connection carries one request, so any later segment is the client's close.
    if (connection.request && is_accepted) {
        if (!running->http().responses.at(connection.http_id).is_finished())
            running->http().disconnect(connection.http_id);
    } else if (connection.request) {
        connection.request->peer = peer;
        connection.http_id = running->http().send_request(*connection.request, segment.bytes);
    } else {
        if (!is_accepted) connection.socket = running->streams.accept(peer);
        connection.socket->to_gateway += segment.bytes;
        connection.socket->is_closed_by_client |= segment.is_last;
    }

    running->wake();
}

}  // namespace raftd::sim
