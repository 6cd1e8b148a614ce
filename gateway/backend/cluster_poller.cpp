#include "gateway/backend/cluster_poller.h"

#include <algorithm>
#include <utility>

#include "client/session/member_call.h"

namespace raftd::gateway {
namespace {

constexpr Duration kPollInterval = seconds(1), kResponseTimeout = seconds(2), kStragglerTimeout = milliseconds(500);
constexpr Duration kPollIdleTimeout = seconds(3);  // since the last request_refresh()
constexpr size_t kEventsMax = 1000;

template <class Members>
Members make_member_map(std::vector<std::string>& endpoints) {
    Members members;
    for (std::string& endpoint : endpoints) members[std::move(endpoint)];
    return members;
}

}  // namespace

ClusterPoller::ClusterPoller(client::Session& session, io::Clock& clock, std::vector<std::string> endpoints,
                             std::optional<conf::ClusterSpec> spec, ListGateways list_gateways,
                             bool has_background_polls)
    : session_(session),
      clock_(clock),
      spec_(std::move(spec)),
      list_gateways_(std::move(list_gateways)),
      members_(make_member_map<decltype(members_)>(endpoints)),
      has_background_polls_(has_background_polls),
      history_(clock.now()) {}

ClusterPoller::~ClusterPoller() {
    for (auto& [endpoint, member] : members_)
        if (member.call != nullptr) session_.close(*member.call);
}

bool ClusterPoller::request_refresh(Instant now) {
    // Discard the stale responses after an idle period.
    if (is_idle(now))
        for (auto& [endpoint, member] : members_) member.latest.reset();
    if (is_background_poll_) {  // start a regular poll immediately
        is_background_poll_ = is_polling_ = false;
        poll_started_at_ = kDistantPast;
    }

    requested_at_ = now;
    return poll_count_ > 0 && now < poll_finished_at_ + kPollInterval * 2;
}

bool ClusterPoller::is_idle(Instant now) const { return now > requested_at_ + kPollIdleTimeout; }

Instant ClusterPoller::next_poll_at(Instant now) const {
    if (!is_idle(now)) return poll_started_at_ + kPollInterval;
    return has_background_polls_ ? history_.due_at() : kNever;
}

Instant ClusterPoller::timeout_at(const Member& member) {
    return member.call->timeout_at(member.sent_at, kResponseTimeout);
}

Instant ClusterPoller::deadline() const {
    if (!is_polling_) return next_poll_at(clock_.now());
    if (clock_.now() < poll_started_at_ + kStragglerTimeout) return poll_started_at_ + kStragglerTimeout;

    Instant earliest = kNever;
    for (const auto& [endpoint, member] : members_)
        if (member.responses_due > 0) earliest = std::min(earliest, timeout_at(member));
    return earliest;
}

void ClusterPoller::send_requests(const std::string& endpoint, Member& member, Instant now) {
    if (member.responses_due > 0) return;
    // The member may have restarted since the last poll, so a closed connection does not mean that it is down.
    if (member.call != nullptr && member.call->has_ended()) session_.close(*std::exchange(member.call, nullptr));
    if (member.call == nullptr) member.call = &session_.open_member_call(endpoint);

    pb::Request status, events;
    status.mutable_status()->set_with_metrics(true);
    events.mutable_events()->set_after(member.last_event);
    events.mutable_events()->set_boot(member.boot);
    member.call->send(status);
    member.call->send(events);

    member.responses_due = 2;
    member.sent_at = now;
}

/// Takes the member's replies to the two requests of a poll, for its status and its events, or records their timeout.
void ClusterPoller::receive_responses(const std::string& endpoint, Member& member, Instant now) {
    while (member.responses_due > 0 && (member.call->has_reply() || now >= timeout_at(member))) {
        client::Reply reply = member.call->take_reply();
        if (reply.response && reply.response->has_events()) {
            merge_events(member, reply.response->events());
            --member.responses_due;
            continue;
        }

        // Any other reply is the status or a failure. The events request was sent second, so it is the one with
        // `responses_due` at 1.
        if (reply.timed_out) reply.failure += " within 2 s";
        view::MemberResponse result = view::to_member_response(endpoint, std::move(reply));
        const bool has_response = result.response.has_value();
        if (has_response && member.responses_due == 1) {  // the events request failed; keep the status
            --member.responses_due;
            continue;
        }

        member.latest = std::move(result);
        --member.responses_due;
        if (has_response) continue;

        // The member did not respond, so the next poll starts with a new connection.
        member.responses_due = 0;
        session_.close(*member.call);
        member.call = nullptr;
    }
}

void ClusterPoller::merge_events(Member& member, const pb::Events& events) {
    auto& [boot, number] = last_events_[events.name()];  // two endpoints may lead to one member
    // Event numbers start over when a member restarts.
    if (boot != events.boot()) {
        boot = events.boot();
        number = 0;
    }

    member.boot = events.boot();
    for (const pb::MemberEvent& event : events.events()) {
        member.last_event = event.number();
        if (event.number() <= number) continue;
        number = event.number();
        view::EventEntry entry{event.time_ms(), events.name(), event.line()};
        const auto position = std::upper_bound(events_.begin(), events_.end(), entry,
                                               [](const auto& a, const auto& b) { return a.time_ms < b.time_ms; });
        events_.insert(position, std::move(entry));
        ++events_seen_;
    }

    while (events_.size() > kEventsMax) events_.pop_front();
}

/// Makes the endpoints match the membership in view_. Returns true if an endpoint was added.
bool ClusterPoller::update_endpoints() {
    bool has_added = false;
    for (const view::MemberView& member : view_.members)
        if (!member.status && !member.client.empty()) has_added |= members_.try_emplace(member.client).second;

    // Only a leader's view of the membership is reliable enough to forget an endpoint.
    if (view_.leader == nullptr) return has_added;
    for (auto entry = members_.begin(); entry != members_.end();) {
        const auto& [endpoint, member] = *entry;
        const bool is_current =
            std::ranges::find(view_.members, endpoint, &view::MemberView::client) != view_.members.end();
        const bool should_keep = is_current || (member.latest && member.latest->has_status());
        if (!should_keep && member.call != nullptr) session_.close(*member.call);
        entry = should_keep ? std::next(entry) : members_.erase(entry);
    }

    if (!spec_) return has_added;
    spec_->members.clear();
    for (const view::MemberView& member : view_.members)
        spec_->members.push_back({NodeId{member.id}, member.name, member.peer, member.client, !member.is_voter, 0, {}});
    return has_added;
}

void ClusterPoller::finish_poll(Instant now) {
    std::vector<view::MemberResponse> results;
    for (const auto& [endpoint, member] : members_)
        if (member.latest) results.push_back(*member.latest);
    view_ = view::build_cluster_view(results, spec_);
    if (!is_background_poll_) view::add_gateways(view_, list_gateways_());

    // If the responses reveal more members, the poll continues until those have been asked too.
    const bool has_new_endpoints = update_endpoints();
    is_polling_ = has_new_endpoints;
    if (has_new_endpoints) {
        for (auto& [endpoint, member] : members_)
            if (!member.latest) send_requests(endpoint, member, now);
        return;
    }

    history_.record(view_, poll_started_at_, unix_ms(clock_.wall()));
    if (is_background_poll_) return;
    ++poll_count_;
    poll_finished_at_ = now;
}

void ClusterPoller::run(Instant now) {
    for (auto& [endpoint, member] : members_) receive_responses(endpoint, member, now);

    if (!is_polling_ && now >= next_poll_at(now)) {
        is_polling_ = true;
        is_background_poll_ = is_idle(now);
        poll_started_at_ = now;
        // The session stays connected and tracks membership changes even while the poller is idle.
        for (const client::ConnectionPool::Link& link : session_.pool().links())
            if (!link.is_seed || link.state == client::ConnectionPool::State::ready) members_.try_emplace(link.address);
        for (auto& [endpoint, member] : members_) send_requests(endpoint, member, now);
    }

    // Once every member has an earlier result to show, a slow member delays the poll by at most kStragglerTimeout.
    if (!is_polling_) return;
    bool all_responded = true, all_known = true;
    for (const auto& [endpoint, member] : members_) {
        all_responded &= member.responses_due == 0;
        all_known &= member.latest.has_value();
    }
    if (all_responded || (all_known && now >= poll_started_at_ + kStragglerTimeout)) finish_poll(now);
}

}  // namespace raftd::gateway
