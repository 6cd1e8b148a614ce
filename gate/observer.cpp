#include "gate/observer.h"

#include <algorithm>

#include "client/member_call.h"

namespace raftd::gate {
namespace {

constexpr Duration kInterval = seconds(1), kAnswerTimeout = seconds(2), kPatience = milliseconds(500);
constexpr Duration kInterest = seconds(3);  // after the last question
constexpr Duration kMonitorPollInterval = milliseconds(5);
constexpr size_t kEventsMax = 1000;

template <class Members>
Members members_at(std::vector<std::string>& endpoints) {
    Members members;
    for (std::string& endpoint : endpoints) members[std::move(endpoint)];
    return members;
}

}  // namespace

Observer::Observer(client::Session& session, io::Clock& clock, std::vector<std::string> endpoints,
                   std::optional<conf::ClusterSpec> spec, MonitorOptions monitor)
    : session_(session),
      clock_(clock),
      spec_(std::move(spec)),
      monitor_(std::move(monitor)),
      members_(members_at<decltype(members_)>(endpoints)) {}

Observer::~Observer() {
    for (auto& [endpoint, member] : members_)
        if (member.call != nullptr) session_.close(*member.call);
}

bool Observer::look(Instant now) {
    // After a pause, what members said long ago counts for nothing.
    if (now > wanted_ + kInterest)
        for (auto& [endpoint, member] : members_) member.latest.reset();
    wanted_ = now;
    return looks_ > 0 && now < looked_ + kInterval * 2;
}

Instant Observer::deadline() const {
    if (monitor_.is_busy()) return clock_.now() + kMonitorPollInterval;
    if (clock_.now() > wanted_ + kInterest) return kNever;
    if (!under_way_) return began_ + kInterval;
    if (clock_.now() < began_ + kPatience) return began_ + kPatience;
    Instant at = kNever;
    for (const auto& [endpoint, member] : members_)
        if (member.answers_due > 0) at = std::min(at, member.asked + kAnswerTimeout);
    return at;
}

void Observer::ask(const std::string& endpoint, Member& member, Instant now) {
    if (member.answers_due > 0) return;
    if (member.call == nullptr) member.call = &session_.call(endpoint);
    pb::Request status, events;
    status.mutable_status();
    events.mutable_events()->set_after(member.event);
    events.mutable_events()->set_boot(member.boot);
    member.call->send(status);
    member.call->send(events);
    member.answers_due = 2;
    member.asked = now;
}

void Observer::take(const std::string& endpoint, Member& member, Instant now) {
    while (member.answers_due > 0 && (member.call->ready() || now >= member.asked + kAnswerTimeout)) {
        client::Reply reply = member.call->take();
        if (reply.answer && reply.answer->has_events()) {
            take_events(member, reply.answer->events());
            --member.answers_due;
            continue;
        }
        view::MemberAnswer said;
        said.endpoint = endpoint;
        said.failure = reply.late ? reply.failure + " within 2 s" : reply.failure;
        said.reason = reply.reason;
        said.cluster_name = reply.cluster_name;
        said.node_id = raw(reply.member);
        said.rtt_ms = static_cast<double>(reply.rtt.ns) / 1e6;
        said.other_cluster = reply.code == Errc::conflict;
        said.denied = reply.code == Errc::denied;
        const bool answered = reply.answer.has_value();
        said.answer = std::move(reply.answer);
        if (answered && member.answers_due == 1) {  // events refused: the status stays
            --member.answers_due;
            continue;
        }
        member.latest = std::move(said);
        --member.answers_due;
        if (answered) continue;
        member.answers_due = 0;
        session_.close(*member.call);
        member.call = nullptr;
    }
}

void Observer::take_events(Member& member, const pb::Events& events) {
    auto& [boot, number] = known_events_[events.name()];  // two endpoints may lead to one member
    if (boot != events.boot()) boot = events.boot(), number = 0;
    member.boot = events.boot();
    for (const pb::MemberEvent& event : events.events()) {
        member.event = event.number();
        if (event.number() <= number) continue;
        number = event.number();
        view::EventEntry entry{event.time_ms(), events.name(), event.line()};
        const auto at = std::upper_bound(events_.begin(), events_.end(), entry,
                                         [](const auto& a, const auto& b) { return a.time_ms < b.time_ms; });
        events_.insert(at, std::move(entry));
        ++events_seen_;
    }
    while (events_.size() > kEventsMax) events_.pop_front();
}

/// Makes the endpoints match the membership in view_. Returns true if an endpoint was added.
bool Observer::update_endpoints() {
    bool has_added = false;
    for (const view::MemberView& member : view_.members)
        if (!member.status && !member.client.empty()) has_added |= members_.try_emplace(member.client).second;
    if (view_.leader == nullptr) return has_added;
    for (auto entry = members_.begin(); entry != members_.end();) {
        const auto& [endpoint, member] = *entry;
        const bool is_current =
            std::ranges::find(view_.members, endpoint, &view::MemberView::client) != view_.members.end();
        const bool keeps = is_current || (member.latest && member.latest->has_status());
        if (!keeps && member.call != nullptr) session_.close(*member.call);
        entry = keeps ? std::next(entry) : members_.erase(entry);
    }
    if (!spec_) return has_added;
    spec_->members.clear();
    for (const view::MemberView& member : view_.members)
        spec_->members.push_back(
            {NodeId{member.id}, member.name, member.peer, member.client, !member.voter, 0, {}});
    return has_added;
}

void Observer::finish(Instant now) {
    std::vector<view::MemberAnswer> answers;
    for (const auto& [endpoint, member] : members_)
        if (member.latest) answers.push_back(*member.latest);
    view_ = view::view_of(answers, spec_);
    view::add_gateways(view_, monitor_.gateways());
    const bool more = update_endpoints();
    under_way_ = more;
    if (more) {
        for (auto& [endpoint, member] : members_)
            if (!member.latest) ask(endpoint, member, now);
        return;
    }
    ++looks_;
    looked_ = now;
}

void Observer::run(Instant now) {
    for (auto& [endpoint, member] : members_) take(endpoint, member, now);
    if (!under_way_ && now <= wanted_ + kInterest && now >= began_ + kInterval) {
        under_way_ = true;
        began_ = now;
        // The session stays connected and follows membership changes, even while nobody observes.
        for (const client::Links::Link& link : session_.links().all())
            if (!link.given || link.state == client::Links::State::ready) members_.try_emplace(link.address);
        monitor_.start_checks(now);
        for (auto& [endpoint, member] : members_) ask(endpoint, member, now);
    }
    monitor_.poll(now);
    if (!under_way_) return;
    bool all = !monitor_.is_busy(), each_known = true;
    for (const auto& [endpoint, member] : members_) {
        all &= member.answers_due == 0;
        each_known &= member.latest.has_value();
    }
    if (all || (each_known && now >= began_ + kPatience)) finish(now);
}

}  // namespace raftd::gate
