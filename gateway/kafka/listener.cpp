#include "gateway/kafka/listener.h"

#include "gateway/kafka/connection.h"

namespace raftd::gateway::kafka {

struct Listener::Impl {
    enum class Phase : uint8_t { serving, handing_over, draining };

    Impl(const Backend& backend, const ListenerOptions& options_in) : options(options_in), services{backend} {}

    /// Makes the connection run in each turn until it can be parked again.
    void activate(io::StreamId id, const Connection& connection) {
        parked.erase({connection.deadline(), id});
        active.insert(id);
    }

    /// Stops accepting connections, and closes each one once its requests are finished.
    void drain() {
        phase = Phase::draining;
        (void)options.streams->stop_accepting();  // fails only to reserve the addresses, which are no longer needed
        for (auto& [id, connection] : connections) {
            connection.drain();
            activate(id, connection);
        }
    }

    const ListenerOptions options;
    Services services;
    RequestCounts request_counts;
    std::map<io::StreamId, Connection> connections;
    // Each connection is in one of the following sets, so that idle connections do not slow down every turn.
    std::set<io::StreamId> active;
    std::set<std::pair<Instant, io::StreamId>> parked;  // by deadline
    Registration::State registration_state = Registration::State::joining;
    Phase phase = Phase::serving;
    Instant deadline = kNever;
};

Listener::Listener(const Backend& backend, const ListenerOptions& options)
    : impl_(std::make_unique<Impl>(backend, options)) {}

Listener::~Listener() = default;

bool Listener::run(Instant now, std::span<const TopicId> woken) {
    Impl& impl = *impl_;
    for (io::StreamEvent event; impl.options.streams->take_event(event);) {
        if (event.kind == io::StreamEvent::Kind::opened)
            impl.connections.try_emplace(event.id, impl.services, *impl.options.streams, event,
                                         impl.services.backend.settings.kafka.at(event.listener).name,
                                         impl.options.http_address, impl.request_counts);

        const auto found = impl.connections.find(event.id);
        if (found == impl.connections.end()) continue;
        found->second.on_event(event);
        if (impl.phase == Impl::Phase::draining) found->second.drain();
        impl.activate(event.id, found->second);
    }

    // A parked connection runs again when a topic that it awaits has new records, or at its deadline.
    if (!woken.empty())
        for (const auto& [id, connection] : impl.connections)
            if (connection.awaits_any(woken)) impl.activate(id, connection);
    for (; !impl.parked.empty() && impl.parked.begin()->first <= now; impl.parked.erase(impl.parked.begin()))
        impl.active.insert(impl.parked.begin()->second);

    bool has_progress = false;
    impl.deadline = impl.parked.empty() ? kNever : impl.parked.begin()->first;
    std::erase_if(impl.active, [&](io::StreamId id) {
        Connection& connection = impl.connections.at(id);
        has_progress |= connection.run(now) || connection.is_finished();
        impl.deadline = std::min(impl.deadline, connection.deadline());
        if (connection.is_finished()) return impl.connections.erase(id) != 0;
        return connection.can_park() && impl.parked.emplace(connection.deadline(), id).second;
    });

    impl.deadline = std::min(has_progress ? now : impl.deadline, impl.services.coordinator.run(now));
    if (impl.phase == Impl::Phase::handing_over && !impl.services.coordinator.is_handing_over()) {
        impl.drain();
        impl.deadline = now;
    }
    return has_progress;
}

Instant Listener::deadline() const { return impl_->deadline; }

Result<void> Listener::update_registration(Instant now) {
    using State = Registration::State;
    Impl& impl = *impl_;
    impl.services.coordinator.update_role(now);

    const State state = impl.services.backend.registration.state();
    const State previous = std::exchange(impl.registration_state, state);
    if (state == State::live && previous != State::live) return impl.options.streams->start_accepting();

    if (state != State::expired || previous != State::live) return {};
    for (auto& [id, connection] : impl.connections) {
        connection.close();
        impl.activate(id, connection);
    }
    // Some clients try another address only if they cannot connect.
    return impl.options.streams->stop_accepting();
}

void Listener::close_revoked(const TokenVerifier& tokens) {
    for (auto& [id, connection] : impl_->connections) connection.close_if_revoked(tokens);
    std::erase_if(impl_->connections, [this](const auto& entry) {
        const auto& [id, connection] = entry;
        if (!connection.is_finished()) return false;
        impl_->parked.erase({connection.deadline(), id});
        impl_->active.erase(id);
        return true;
    });
}

void Listener::stop(Instant now) {
    Impl& impl = *impl_;
    impl.services.coordinator.start_handover(now);
    if (!impl.services.coordinator.is_handing_over()) return impl.drain();

    impl.phase = Impl::Phase::handing_over;
    for (auto& [id, connection] : impl.connections) {
        if (connection.is_idle_group_member()) continue;
        connection.drain();
        impl.activate(id, connection);
    }
}

bool Listener::is_idle() const { return impl_->connections.empty() && impl_->phase != Impl::Phase::handing_over; }

void Listener::add_limits(std::vector<LimitUsage>& limits) const { impl_->services.coordinator.add_limits(limits); }

void Listener::add_alarms(std::vector<std::string>& alarms) const { impl_->services.coordinator.add_alarms(alarms); }

std::vector<view::MetricFamily> Listener::metrics() const {
    view::MetricFamily requests{
        "raftgate_kafka_requests_total", "Kafka requests received since the gateway started.", true, {}};
    for (const auto& [name, count] : impl_->request_counts)
        requests.samples.push_back({{{"request", std::string(name)}}, static_cast<double>(count)});

    view::MetricFamily members{
        "raftgate_kafka_group_members", "Members of each consumer group that this gateway coordinates.", false, {}};
    for (const auto& [name, group] : impl_->services.coordinator.groups())
        members.samples.push_back({{{"group", name}}, static_cast<double>(group.member_count())});

    return {requests,
            members,
            {"raftgate_kafka_takeovers_total",
             "Times that this gateway has become the coordinator of consumer groups.",
             true,
             {{{}, static_cast<double>(impl_->services.coordinator.takeover_count())}}},
            {"raftgate_kafka_compressed_bytes_total",
             "Bytes of records that this gateway has compressed for Kafka consumers, before compression.",
             true,
             {{{}, static_cast<double>(impl_->services.compressor.input_bytes())}}},
            {"raftgate_kafka_connections",
             "Open connections of Kafka clients.",
             false,
             {{{}, static_cast<double>(impl_->connections.size())}}}};
}

}  // namespace raftd::gateway::kafka
