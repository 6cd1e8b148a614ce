#include "gateway/kafka/listener.h"

#include "gateway/kafka/connection.h"
#include "view/text.h"

namespace raftd::gateway::kafka {

struct Listener::Impl {
    Impl(const Backend& backend, const ListenerOptions& options_in)
        : options(options_in), services{backend, Brokers(options.brokers)} {}

    const ListenerOptions options;
    Services services;
    RequestCounts request_counts;
    std::map<io::StreamId, Connection> connections;
    bool is_stopping = false;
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
                                         impl.options.http_address, impl.request_counts);
        const auto found = impl.connections.find(event.id);
        if (found == impl.connections.end()) continue;
        found->second.on_event(event);
        if (impl.is_stopping) found->second.drain();
    }
    bool has_progress = false;
    impl.deadline = kNever;
    for (auto entry = impl.connections.begin(); entry != impl.connections.end();) {
        Connection& connection = entry->second;
        has_progress |= connection.run(now, woken) || connection.is_finished();
        impl.deadline = std::min(impl.deadline, connection.deadline());
        entry = connection.is_finished() ? impl.connections.erase(entry) : std::next(entry);
    }
    impl.deadline = std::min(
        {has_progress ? now : impl.deadline, impl.services.brokers.run(now), impl.services.coordinator.run(now)});
    return has_progress;
}

Instant Listener::deadline() const { return impl_->deadline; }

void Listener::close_revoked(const conf::Tokens& tokens) {
    for (auto& [id, connection] : impl_->connections) connection.close_if_revoked(tokens);
    std::erase_if(impl_->connections, [](const auto& entry) { return entry.second.is_finished(); });
}

void Listener::stop() {
    impl_->is_stopping = true;
    for (auto& [id, connection] : impl_->connections) connection.drain();
}

bool Listener::is_idle() const { return impl_->connections.empty(); }

std::vector<view::MetricFamily> Listener::metrics() const {
    view::MetricFamily requests{
        "raftgate_kafka_requests_total", "Kafka requests received since the gateway started.", true, {}};
    for (const auto& [name, count] : impl_->request_counts)
        requests.samples.push_back({{{"request", std::string(name)}}, static_cast<double>(count)});
    view::MetricFamily members{
        "raftgate_kafka_group_members", "Members of each consumer group that this gateway coordinates.", false, {}};
    for (const auto& [name, group] : impl_->services.coordinator.groups())
        members.samples.push_back(
            {{{"group", view::escape_unprintable(name)}}, static_cast<double>(group.member_count())});
    return {requests,
            members,
            {"raftgate_kafka_connections",
             "Open connections of Kafka clients.",
             false,
             {{{}, static_cast<double>(impl_->connections.size())}}}};
}

}  // namespace raftd::gateway::kafka
