// Looks at the cluster for all readers together: asks each member once a second, as long as somebody wants to
// know. A member that hangs holds up nobody: its last answer counts for two seconds. Read next:
// lib/view/cluster.h.
#pragma once

#include <deque>
#include <map>

#include "client/session.h"
#include "gateway/backend/gateway_monitor.h"
#include "view/cluster.h"
#include "view/diagnosis.h"
#include "view/events.h"

namespace raftd::gateway {

class ClusterPoller {
public:
    ClusterPoller(client::Session& session, io::Clock& clock, std::vector<std::string> endpoints,
                  std::optional<conf::ClusterSpec> spec, MonitorOptions monitor);
    ~ClusterPoller();

    /// Somebody wants to know. True: what is below is at most a second old, or two while a member hangs.
    bool request_refresh(Instant now);
    const view::ClusterView& cluster() const { return view_; }
    /// Oldest first.
    const std::deque<view::EventEntry>& events() const { return events_; }
    uint64_t poll_count() const { return poll_count_; }  // rises with each
    uint64_t events_seen() const { return events_seen_; }

    void run(Instant now);
    Instant deadline() const;

private:
    struct Member {
        client::MemberCall* call = nullptr;
        Instant sent_at{};
        uint32_t responses_due = 0;
        std::optional<view::MemberResponse> latest;
        uint64_t boot = 0, last_event = 0;  // how far its events were read
    };
    void send_requests(const std::string& endpoint, Member& member, Instant now);
    void receive_responses(const std::string& endpoint, Member& member, Instant now);
    void merge_events(Member& member, const pb::Events& events);
    bool update_endpoints();
    void finish_poll(Instant now);

    client::Session& session_;
    io::Clock& clock_;
    std::optional<conf::ClusterSpec> spec_;  // with the members that were last seen
    GatewayMonitor monitor_;
    std::map<std::string, Member> members_;  // by endpoint
    view::ClusterView view_;
    std::deque<view::EventEntry> events_;
    std::map<std::string, std::pair<uint64_t, uint64_t>> last_events_;  // by member: boot and number
    uint64_t poll_count_ = 0, events_seen_ = 0;
    Instant requested_at_ = kDistantPast, poll_started_at_ = kDistantPast, poll_finished_at_ = kDistantPast;
    bool is_polling_ = false;
};

}  // namespace raftd::gateway
