// Polls the status and events of every member once per second while callers request them. All HTTP requests
// share the results. An unresponsive member does not block a poll: its last response is used for up to two
// seconds.
//
// Without requests, a background poll every five seconds extends the history. A background poll never counts as
// fresh, so the first request after an idle period starts its own poll.
//
// Read next: view/cluster.h.
#pragma once

#include <deque>
#include <map>

#include "client/session/session.h"
#include "gateway/backend/history.h"
#include "view/cluster.h"
#include "view/diagnosis.h"
#include "view/events.h"

namespace raftd::gateway {

/// Maintains a cached view of the cluster and a merged list of its members' recent events.
class ClusterPoller {
public:
    using ListGateways = std::function<view::ConfiguredGateways()>;

    ClusterPoller(client::Session& session, io::Clock& clock, std::vector<std::string> endpoints,
                  std::optional<conf::ClusterSpec> spec, ListGateways list_gateways, bool has_background_polls);
    ~ClusterPoller();

    /// Starts polling or keeps it active for three more seconds. Returns true if the last poll finished less
    /// than two seconds ago, so that cluster() and events() are fresh.
    bool request_refresh(Instant now);
    /// Returns the view of the cluster from the latest poll.
    const view::ClusterView& cluster() const { return view_; }
    /// Returns the most recent events of all members, oldest first.
    const std::deque<view::EventEntry>& events() const { return events_; }
    /// Returns the samples of the last 15 minutes.
    const History& history() const { return history_; }
    /// Returns the number of completed polls, not counting background polls.
    uint64_t poll_count() const { return poll_count_; }
    /// Returns the total number of events received, including those that events() has dropped.
    uint64_t events_seen() const { return events_seen_; }

    /// Processes the members' responses and starts a poll if one is due. Call this in each turn.
    void run(Instant now);
    /// Returns the time at which run() must be called even if no event arrives, or kNever.
    Instant deadline() const;

private:
    struct Member {
        client::MemberCall* call = nullptr;
        Instant sent_at{};
        uint32_t responses_due = 0;
        std::optional<view::MemberResponse> latest;
        uint64_t boot = 0, last_event = 0;  // identify the last event received
    };
    static Instant timeout_at(const Member& member);
    void send_requests(const std::string& endpoint, Member& member, Instant now);
    void receive_responses(const std::string& endpoint, Member& member, Instant now);
    void merge_events(Member& member, const pb::Events& events);
    bool update_endpoints();
    bool is_idle(Instant now) const;
    Instant next_poll_at(Instant now) const;
    void finish_poll(Instant now);

    client::Session& session_;
    io::Clock& clock_;
    std::optional<conf::ClusterSpec> spec_;  // updated with the last known membership
    const ListGateways list_gateways_;
    std::map<std::string, Member> members_;  // by endpoint
    const bool has_background_polls_;
    History history_;
    view::ClusterView view_;
    std::deque<view::EventEntry> events_;
    std::map<std::string, std::pair<uint64_t, uint64_t>> last_events_;  // by member: boot and number
    uint64_t poll_count_ = 0, events_seen_ = 0;
    Instant requested_at_ = kDistantPast, poll_started_at_ = kDistantPast, poll_finished_at_ = kDistantPast;
    bool is_polling_ = false;
    bool is_background_poll_ = false;  // describes the poll that started last
};

}  // namespace raftd::gateway
