// Retention requests. A change is a log entry whose response is sent once the entry is applied. A query is a
// linearizable read. Loop thread only. See also state/retention.h and state/topic_retention.h.
#pragma once

#include "daemon/log/age_clock.h"
#include "daemon/requests/pending_requests.h"

namespace raftd::pb {
class Erasure;
class ErasureTicket;
class RetentionInfo;
class RetentionRequest;
}  // namespace raftd::pb

namespace raftd::daemon {

class ErasureJudge;
class LogReader;
class TrimFinder;
struct TopicCut;

/// Handles the requests for trims, the retention policy and its rules, the topics' settings, and erasure.
class RetentionRequests {
public:
    RetentionRequests(Context& context, const Replica& replica, const state::State& state, Clients& clients,
                      PendingRequests& pending, const LogReader& reader, TrimFinder& trims, const AgeClock& ages,
                      const ErasureJudge& judge)
        : context_(context),
          replica_(replica),
          state_(state),
          clients_(clients),
          pending_(pending),
          reader_(reader),
          trims_(trims),
          ages_(ages),
          judge_(judge) {}

    /// Trims the records before the requested LSN. If a cursor's hold protects some of those records, trims
    /// up to that cursor and still succeeds; the response names the cursor. Responds with Errc::conflict
    /// while a member is known to have diverged, or if the precondition is not valid.
    ///
    /// The response does not wait for files to be deleted. Each member removes the trimmed records later.
    void handle_trim(const Requester& from, const pb::Request& request);
    /// Responds with the retention policy and the size of the retained records. A limited client cannot request the
    /// rules.
    void handle_get_policy(const Requester& from, const pb::Request& request);
    /// Changes the retention policy and responds with the new policy.
    void handle_set_policy(const Requester& from, const pb::Request& request);
    /// Sets or removes a rule, or resumes expiry, and responds with the policy and the rules. Responds with
    /// Reason::rule_limit if there is no room for a new rule.
    void handle_change_rule(const Requester& from, const pb::Request& request);
    /// Trims one topic. Responds with Reason::beyond_end if the position is after the topic's next one.
    void handle_trim_topic(const Requester& from, const pb::Request& request);
    /// Changes the settings of a topic and of its partitions. Responds with Reason::no_topic if the topic is unknown,
    /// and with Reason::policy_violation if the settings contradict a rule.
    void handle_change_settings(const Requester& from, const pb::Request& request);
    /// Requests a purge, and responds with the state of erasure and a ticket without waiting for the purge. A request
    /// with a ticket asks for the state again. Responds with Reason::wrong_cluster to another cluster's ticket.
    void handle_erase(const Requester& from, const pb::Request& request);

private:
    bool check_not_divergent(const Requester& from);
    bool check_located_time(const Requester& from, const pb::Request& request);
    void find_topic_trim(const Requester& from, TopicId id, Position before);
    void propose_topic_trim(const Requester& from, TopicId id, const TopicCut& cut);
    Error explain_invalid_trim(TopicId id, Position before) const;
    bool check_caught_up(const Requester& from);
    void follow_erasure(const Requester& from, const pb::ErasureTicket& ticket);
    void send_erasure(const Requester& to, const pb::ErasureTicket& ticket, pb::Erasure erasure) const;
    pb::Erasure judge_dead_records(Lsn before) const;
    void describe_erasure(Lsn before, pb::RetentionInfo& info) const;
    void describe_topic_retention(pb::RetentionInfo& info) const;
    pb::Response describe_policy(const pb::RetentionRequest& query) const;
    void send_policy(const Requester& to, const pb::RetentionRequest& query) const;

    Context& context_;
    const Replica& replica_;
    const state::State& state_;
    Clients& clients_;
    PendingRequests& pending_;
    const LogReader& reader_;
    TrimFinder& trims_;
    const AgeClock& ages_;
    const ErasureJudge& judge_;
};

}  // namespace raftd::daemon
