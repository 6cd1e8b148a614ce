// What the observer sees: documents, metrics, and the stream of both that the page lives on.
#include "gate/exchange.h"
#include "gate/observer.h"
#include "gate/quotas.h"
#include "gate/rejections.h"
#include "view/metrics.h"

namespace raftd::gate {
namespace {

constexpr uint64_t kUsualEvents = 20;
constexpr Duration kWatchHeartbeat = seconds(15);

view::Json events_json(const Observer& observer, uint64_t count) {
    view::Json list = view::Json::array();
    const auto& events = observer.events();
    for (size_t i = events.size() - std::min<uint64_t>(events.size(), count); i < events.size(); ++i)
        list.add(view::json_of(events[i]));
    return view::Json::object().add("events", list);
}

view::Json why_json(const view::ClusterView& cluster, uint64_t lsn) {
    return view::json_of(cluster, view::diagnose(cluster, {}, lsn));
}

/// The gate's own numbers, beside the members'.
std::vector<view::MetricFamily> own_metrics(const Context& context) {
    view::MetricFamily asked{"raftgate_requests_total", "Requests since the gate was started.", true, {}};
    for (const auto& [route, count] : context.requests)
        asked.samples.push_back({{{"method", std::string(route->method)}, {"path", std::string(route->path)}},
                                 static_cast<double>(count)});
    view::MetricFamily rejected{"raftgate_rejections_total",
                                "Error responses by status, and dropped connections by cause.",
                                true,
                                {}};
    for (const auto& [reason, counter] : context.rejections.by_reason())
        rejected.samples.push_back({{{"reason", reason}}, static_cast<double>(counter.total)});
    view::MetricFamily buffered{
        "raftgate_buffered_bytes", "Memory in use or reserved for request and response bodies.", false, {}};
    for (const auto& [direction, resource] :
         {std::pair{"upload", Resource::upload_bytes}, {"download", Resource::download_bytes}})
        buffered.samples.push_back(
            {{{"direction", direction}}, static_cast<double>(context.quotas.used(resource))});
    return {asked,
            rejected,
            buffered,
            {"raftgate_requests_open",
             "Requests under way, streams among them.",
             false,
             {{{}, static_cast<double>(context.open)}}}};
}

/// Waits for a look that is recent enough, and shows it once.
class Look final : public Exchange {
public:
    Look(Context& context, io::HttpId id, const Call& call)
        : Exchange(context, id), call_(call), until_(context.clock.now() + context.timeout) {}

    bool run(Instant now) override {
        const Observer& observer = context_.observer;
        if (!context_.observer.look(now) && now < until_) return false;
        const view::ClusterView& cluster = observer.cluster();
        switch (call_.route->does) {
            case Does::status: return answer(view::json_of(cluster));
            case Does::why: return answer(why_json(cluster, call_.number("lsn")));
            case Does::events:
                return answer(
                    events_json(observer, call_.has("count") ? call_.number("count") : kUsualEvents));
            case Does::metrics: return show_metrics(cluster);
            default: return show_ready(cluster);
        }
    }
    Instant deadline() const override { return until_; }

private:
    bool show_metrics(const view::ClusterView& cluster) {
        auto families = view::metrics_of(cluster, "");
        for (view::MetricFamily& family : own_metrics(context_)) families.push_back(std::move(family));
        context_.http.answer(id_, {200, {{"Content-Type", "text/plain; version=0.0.4; charset=utf-8"}}},
                             view::exposition_of(families));
        return true;
    }

    bool show_ready(const view::ClusterView& cluster) {
        if (cluster.refused.empty())
            return answer(view::Json::object().add("ready", true).add("state", view::text_of(cluster.state)));
        // With TLS anybody may ask this, and who leads isn't for everybody.
        const std::string why = call_.rights.read ? view::closing_sentence(cluster) : "appends aren't taken";
        return refuse(gate::problem_of(error(Errc::unavailable, cluster.refusal(), why, "GET /v1/why")));
    }

    const Call call_;
    const Instant until_;
};

class Watch final : public Exchange {
public:
    Watch(Context& context, io::HttpId id) : Exchange(context, id) {
        context.http.begin(id, {200,
                                {{"Content-Type", "text/event-stream"},
                                 {"Cache-Control", "no-store"},
                                 {"X-Accel-Buffering", "no"}}});
    }

    bool run(Instant now) override {
        Observer& observer = context_.observer;
        const bool recent = observer.look(now);
        // A reader that is behind gets the newest look once it has taken the others.
        if (context_.http.queued_bytes(id_) == 0 && recent && observer.looks() != shown_) {
            shown_ = observer.looks();
            const view::ClusterView& cluster = observer.cluster();
            tell("status", view::json_of(cluster).line(), status_, now);
            tell("why", why_json(cluster, 0).line(), why_, now);
            if (events_ != observer.events_seen() || !begun_) {
                const uint64_t fresh = begun_ ? observer.events_seen() - events_ : kUsualEvents;
                events_ = observer.events_seen();
                std::string none;
                tell("events", events_json(observer, fresh).line(), none, now);
            }
            begun_ = true;
        }
        if (now >= sent_at_ + kWatchHeartbeat) send(":\n\n", now);
        return false;
    }
    bool endless() const override { return true; }
    Instant deadline() const override { return sent_at_ + kWatchHeartbeat; }

private:
    void send(std::string_view bytes, Instant now) {
        context_.http.send(id_, bytes);
        sent_at_ = now;
    }
    /// Unless it is what was told before. A document is one line, and ends it.
    void tell(const char* event, std::string document, std::string& before, Instant now) {
        if (document == before) return;
        send(std::string("event: ") + event + "\ndata: " + document + "\n", now);
        before = std::move(document);
    }

    uint64_t shown_ = 0, events_ = 0;
    bool begun_ = false;
    std::string status_, why_;
    Instant sent_at_ = context_.clock.now();
};

}  // namespace

ExchangePtr make_look(Context& context, io::HttpId id, const Call& call) {
    if (call.route->does == Does::watch) return std::make_unique<Watch>(context, id);
    return std::make_unique<Look>(context, id, call);
}

}  // namespace raftd::gate
