// Looks at the cluster for all readers together: asks each member once a second, as long as somebody wants to
// know. A member that hangs holds up nobody: its last answer counts for two seconds. Read next:
// view/cluster.h.
#pragma once

#include <deque>
#include <map>

#include "client/session.h"
#include "gate/gateway_monitor.h"
#include "view/cluster.h"
#include "view/diagnosis.h"
#include "view/events.h"

namespace raftd::gate {

class Observer {
public:
    Observer(client::Session& session, io::Clock& clock, std::vector<std::string> endpoints,
             std::optional<conf::ClusterSpec> spec, MonitorOptions monitor);
    ~Observer();

    /// Somebody wants to know. True: what is below is at most a second old, or two while a member hangs.
    bool look(Instant now);
    const view::ClusterView& cluster() const { return view_; }
    /// Oldest first.
    const std::deque<view::EventEntry>& events() const { return events_; }
    uint64_t looks() const { return looks_; }  // rises with each
    uint64_t events_seen() const { return events_seen_; }

    void run(Instant now);
    Instant deadline() const;

private:
    struct Member {
        client::MemberCall* call = nullptr;
        Instant asked{};
        uint32_t answers_due = 0;
        std::optional<view::MemberAnswer> latest;
        uint64_t boot = 0, event = 0;  // how far its events were read
    };
    void ask(const std::string& endpoint, Member& member, Instant now);
    void take(const std::string& endpoint, Member& member, Instant now);
    void take_events(Member& member, const pb::Events& events);
    bool update_endpoints();
    void finish(Instant now);

    client::Session& session_;
    io::Clock& clock_;
    std::optional<conf::ClusterSpec> spec_;  // with the members that were last seen
    GatewayMonitor monitor_;
    std::map<std::string, Member> members_;  // by endpoint
    view::ClusterView view_;
    std::deque<view::EventEntry> events_;
    std::map<std::string, std::pair<uint64_t, uint64_t>> known_events_;  // by member: boot and number
    uint64_t looks_ = 0, events_seen_ = 0;
    Instant wanted_{INT64_MIN}, began_{INT64_MIN}, looked_{INT64_MIN};
    bool under_way_ = false;
};

}  // namespace raftd::gate
