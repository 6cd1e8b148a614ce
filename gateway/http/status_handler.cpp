// Serves the ClusterPoller's results as JSON documents, as Prometheus metrics, and as the event stream that
// drives the dashboard.
#include "base/checksum.h"
#include "gateway/backend/cluster_poller.h"
#include "gateway/backend/quotas.h"
#include "gateway/backend/registration.h"
#include "gateway/backend/rejection_log.h"
#include "gateway/http/request_handler.h"
#include "view/metrics.h"

namespace raftd::gateway {
namespace {

constexpr uint64_t kDefaultEventCount = 20;
constexpr Duration kWatchHeartbeat = seconds(15);

view::Json events_json(const ClusterPoller& poller, uint64_t count) {
    view::Json list = view::Json::array();
    const auto& events = poller.events();
    for (size_t i = events.size() - std::min<uint64_t>(events.size(), count); i < events.size(); ++i)
        list.add(view::to_json(events[i]));
    return view::Json::object().add("events", list);
}

view::Json diagnosis_json(const view::ClusterView& cluster, uint64_t lsn) {
    return view::to_json(cluster, view::diagnose(cluster, {}, lsn));
}

/// Returns true if the gateway needs a lease and has none.
bool lacks_lease(const Context& context) {
    return context.registration != nullptr && context.registration->state() != Registration::State::live;
}

/// Returns true if a member that has responded has applied the revocation of the key with this Principal::key_id.
bool is_revoked_on_any_member(const view::ClusterView& cluster, uint64_t key_id) {
    return std::ranges::any_of(cluster.members, [key_id](const view::MemberView& member) {
        return member.status && std::ranges::binary_search(member.status->revoked_keys(), key_id);
    });
}

/// Returns the gateway's own metrics, which /metrics reports after those of the members.
std::vector<view::MetricFamily> gateway_metrics(const Context& context) {
    view::MetricFamily requests{
        .name = "raftgate_requests_total", .help = "Requests received since the gateway started.", .is_counter = true};
    for (const auto& [route, count] : context.request_counts)
        requests.samples.push_back(
            {{{"method", std::string(route->method)}, {"path", std::string(route->path)}}, static_cast<double>(count)});

    view::MetricFamily rejected{.name = "raftgate_rejections_total",
                                .help = "Error responses by status, and dropped connections by cause.",
                                .is_counter = true};
    for (const auto& [reason, counter] : context.rejections.by_reason())
        rejected.samples.push_back({{{"reason", reason}}, static_cast<double>(counter.total)});

    view::MetricFamily buffered{.name = "raftgate_buffered_bytes",
                                .help = "Memory in use or reserved for request and response bodies."};
    for (const auto& [direction, resource] :
         {std::pair{"upload", Resource::upload_bytes}, {"download", Resource::download_bytes}})
        buffered.samples.push_back({{{"direction", direction}}, static_cast<double>(context.quotas.used(resource))});

    view::MetricFamily used{.name = "raftgate_limit_used", .help = "Current use of the limit."};
    view::MetricFamily max{.name = "raftgate_limit_max", .help = "Use of the limit at which requests fail."};
    for (const LimitUsage& limit : context.limits()) {
        used.samples.push_back({{{"limit", std::string(limit.name)}}, static_cast<double>(limit.used)});
        max.samples.push_back({{{"limit", std::string(limit.name)}}, static_cast<double>(limit.max)});
    }

    return {requests,
            rejected,
            buffered,
            used,
            max,
            {"raftgate_lease_missing",
             "1 if the gateway cannot register with the leader, otherwise 0.",
             false,
             {{{}, lacks_lease(context) ? 1.0 : 0.0}}},
            {"raftgate_requests_open",
             "Requests in progress, including streams.",
             false,
             {{{}, static_cast<double>(context.open_requests)}}}};
}

/// Removes the labels that can name a cursor, a topic, a group or a client, which is every label that is not listed
/// here. Samples that become equal yield their maximum, so that alerts still fire.
void remove_names(view::MetricFamily& family) {
    constexpr std::string_view kPublicLabels[] = {"cluster", "cluster_id", "member", "version", "name",      "limit",
                                                  "le",      "method",     "path",   "reason",  "direction", "request"};
    std::vector<view::MetricSample> merged;
    for (view::MetricSample& sample : family.samples) {
        const size_t removed = std::erase_if(
            sample.labels, [&](const auto& label) { return std::ranges::count(kPublicLabels, label.first) == 0; });
        const auto equal =
            removed == 0 ? merged.end() : std::ranges::find(merged, sample.labels, &view::MetricSample::labels);
        if (equal == merged.end())
            merged.push_back(std::move(sample));
        else
            equal->value = std::max(equal->value, sample.value);
    }
    family.samples = std::move(merged);
}

/// Waits for a fresh poll of the cluster and sends one response.
class StatusHandler final : public RequestHandler {
public:
    StatusHandler(Context& context, io::HttpId id, const ParsedRequest& parsed)
        : RequestHandler(context, id),
          request_(parsed),
          deadline_(context.clock.now() + context.session.options().timeout) {}

    bool run(Instant now) override {
        const ClusterPoller& poller = context_.poller;
        if (!context_.poller.request_refresh(now) && now < deadline_) return false;

        const view::ClusterView& cluster = poller.cluster();
        switch (request_.route->operation) {
            case Operation::status: return respond_json(view::to_json(cluster));
            case Operation::why: return respond_json(diagnosis_json(cluster, request_.number("lsn")));
            case Operation::events:
                return respond_json(
                    events_json(poller, request_.has("count") ? request_.number("count") : kDefaultEventCount));
            case Operation::history: return respond_json(poller.history().to_json(unix_ms(context_.clock.wall())));
            case Operation::metrics: return respond_metrics(cluster);
            default: return respond_readiness(cluster);
        }
    }
    Instant deadline() const override { return deadline_; }

private:
    bool respond_metrics(const view::ClusterView& cluster) {
        // Without a lease, the gateway's own list of revoked keys is old or missing.
        if (lacks_lease(context_) && is_revoked_on_any_member(cluster, request_.credential_id))
            return respond_error(HttpError{401, error(Errc::denied, "the client certificate was revoked")});

        auto families = view::collect_metrics(cluster, "");
        for (view::MetricFamily& family : gateway_metrics(context_)) families.push_back(std::move(family));
        if (context_.kafka_metrics) std::ranges::move(context_.kafka_metrics(), std::back_inserter(families));

        // Without TLS, the users who are not admitted get the metrics too.
        if (!has_permission(request_.permissions(), Permission::monitor)) std::ranges::for_each(families, remove_names);
        context_.http.respond(id_, {200, {{"Content-Type", "text/plain; version=0.0.4; charset=utf-8"}}},
                              view::format_prometheus(families));
        return true;
    }

    bool respond_readiness(const view::ClusterView& cluster) {
        if (cluster.refusal_name.empty() && lacks_lease(context_))
            return respond_error(error(Errc::unavailable, "the gateway is not registered with the leader",
                                       "look for not_registered or lease_expired in the gateway's log"));
        if (cluster.refusal_name.empty())
            return respond_json(view::Json::object().add("ready", true).add("state", view::to_string(cluster.state)));

        // Anyone can request /readyz, so the details are limited to callers with read permission.
        const std::string message =
            request_.permissions().read ? view::format_summary(cluster) : "the cluster is not accepting appends";
        return respond_error(error(Errc::unavailable, cluster.refusal(), message, "GET /v1/why"));
    }

    const ParsedRequest request_;
    const Instant deadline_;
};

/// Streams changes to the status, the diagnosis and the events as server-sent events.
class WatchHandler final : public RequestHandler {
public:
    WatchHandler(Context& context, io::HttpId id, const std::string& caller)
        : RequestHandler(context, id), usage_(context.quotas, caller) {
        context.http.begin_response(id, {200, {{"Content-Type", "text/event-stream"}, {"X-Accel-Buffering", "no"}}});
    }

    bool run(Instant now) override {
        ClusterPoller& poller = context_.poller;
        const bool is_fresh = poller.request_refresh(now);
        const bool has_new_poll = is_fresh && poller.poll_count() != sent_poll_;

        // A slow client skips polls, and gets the latest poll once its send buffer has drained.
        if (has_new_poll && context_.http.queued_bytes(id_) == 0 && !usage_.is_exceeding(Resource::download_bytes)) {
            sent_poll_ = poller.poll_count();
            const view::ClusterView& cluster = poller.cluster();
            send_if_changed("status", view::to_json(cluster).to_line(), last_status_, now);
            send_if_changed("why", diagnosis_json(cluster, 0).to_line(), last_diagnosis_, now);

            if (sent_events_ != poller.events_seen() || !has_begun_) {
                const uint64_t new_events = has_begun_ ? poller.events_seen() - sent_events_ : kDefaultEventCount;
                sent_events_ = poller.events_seen();
                uint64_t no_previous = 0;
                send_if_changed("events", events_json(poller, new_events).to_line(), no_previous, now);
            }
            has_begun_ = true;
        }

        if (now >= sent_at_ + kWatchHeartbeat) send(":\n\n", now);
        usage_.set(Resource::download_bytes, context_.http.queued_bytes(id_));
        return false;
    }
    bool is_unbounded_stream() const override { return true; }
    Instant deadline() const override { return sent_at_ + kWatchHeartbeat; }

private:
    void send(std::string_view bytes, Instant now) {
        context_.http.send_body(id_, bytes);
        sent_at_ = now;
    }
    /// Sends `document` as an event unless `previous` is its hash. `document` is one line that ends with a newline.
    void send_if_changed(const char* event, const std::string& document, uint64_t& previous, Instant now) {
        const uint64_t hash = checksum(as_bytes(document));
        if (hash == previous) return;
        previous = hash;
        send(std::string("event: ") + event + "\ndata: " + document + "\n", now);
    }

    Quotas::Usage usage_;
    uint64_t sent_poll_ = 0, sent_events_ = 0;
    bool has_begun_ = false;
    uint64_t last_status_ = 0, last_diagnosis_ = 0;
    Instant sent_at_ = context_.clock.now();
};

}  // namespace

HandlerPtr make_status_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                               const std::string& caller) {
    if (parsed.route->operation == Operation::watch) return std::make_unique<WatchHandler>(context, id, caller);
    return std::make_unique<StatusHandler>(context, id, parsed);
}

}  // namespace raftd::gateway
