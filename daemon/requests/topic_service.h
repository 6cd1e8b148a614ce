// The leader's side of topics: creating, deleting and listing them, and assigning positions to batches.
//
// A position depends on the leader's entire log, including entries that are not applied yet. The service therefore
// projects the unapplied batches and deletions over the applied table. A client learns a topic's ID only after the
// creation is committed, so a creation matters only if it adds partitions to a topic that is then deleted. Loop thread
// only. See also state/topic_table.h.
#pragma once

#include <deque>
#include <unordered_map>

#include "daemon/requests/pending_requests.h"

namespace raftd::pb {
class GetTopics;
}

namespace raftd::daemon {

/// Handles topic requests and tracks the state of each topic at the end of the leader's log.
class TopicService final : public LogListener {
public:
    TopicService(Context& context, const Replica& replica, const state::State& state, Clients& clients,
                 PendingRequests& pending)
        : LogListener(context),
          context_(context),
          replica_(replica),
          state_(state),
          clients_(clients),
          pending_(pending) {}

    /// The state of a topic at the end of the leader's log.
    struct TopicEnd {
        Position next_position{};  // 0 if the topic does not exist
        Index depends_on{};        // this state is final once the entry is committed
        bool is_denied = false;    // the client may know of the topic, but lacks the permission
    };
    /// Returns the state of `topic` at the end of the log, for a client that has `permissions` and needs `action` on
    /// the topic. A topic that is hidden from the client does not exist. Returns std::nullopt if the leader has to
    /// apply more entries first. Requires that this member is the leader.
    std::optional<TopicEnd> find_end(TopicId topic, const Permissions& permissions, Permission action);

    /// Creates the requested topics that do not exist, and responds with all requested topics. If they all exist,
    /// writes nothing to the log. Responds with an error of State::plan_creation() if the request is not acceptable,
    /// with Reason::topic_limit if it would exceed the client's Permissions::topics_max, and with
    /// Reason::policy_violation if its settings contradict a rule. Adding a partition to an existing topic requires the
    /// admin permission.
    void handle_create(const Requester& from, const pb::Request& request);
    /// Deletes the requested topics and responds with those that existed. A request has a topic's name, besides its ID,
    /// if the user has given the bare name. It is then refused with bare_name_error() if the topic has partitions.
    void handle_delete(const Requester& from, const pb::Request& request);
    /// Responds with the requested topics, after a linearizable read. A lookup by name requires the read or the append
    /// permission, and a list requires the read permission. A limited client gets only the topics of its grants.
    void handle_get(const Requester& from, const pb::Request& request);

    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;

private:
    bool catch_up();
    void project(const EntryHeader& header);
    void forget_if_applied(TopicId topic);
    Result<void> check_unpartitioned(std::string_view name) const;
    uint64_t count_creatable(const Permissions& permissions) const;
    Result<std::vector<std::string_view>> plan_creation(const Principal& caller, const pb::CreateTopics& params) const;
    void send_validated(const Requester& to, const pb::CreateTopics& params);
    void send_created(const Requester& to, const pb::CreateTopics& params, Index created_at);
    void send_named(const Requester& to, const pb::GetTopics& query, bool can_read);
    void send_list(const Requester& to, const pb::GetTopics& query);
    pb::Response make_response(const Requester& to) const;
    void refuse(const Requester& to, const Error& cause);

    Context& context_;
    const Replica& replica_;
    const state::State& state_;
    Clients& clients_;
    PendingRequests& pending_;
    Instant next_suggestion_at_ = kDistantPast;
    Term term_{};                                      // the term in which projected_ was built
    Index projected_upto_{};                           // the last entry that projected_ reflects
    std::unordered_map<TopicId, TopicEnd> projected_;  // the topics that unapplied entries change
    /// The unapplied entries that may create partition 1 of a topic, in order, each with the name of that topic.
    std::deque<std::pair<Index, std::string>> partitioning_;
    /// The number of topics that unapplied entries of `term_` may create, for each client with a limit on its topics.
    std::map<std::string, uint64_t> creating_;
    /// The number of topics within the `append` grants as of `counted_at_`, by the text of the permissions. A count can
    /// take milliseconds, so pipelined requests share it.
    mutable std::map<std::string, uint64_t> topic_counts_;
    mutable Index counted_at_{};
};

}  // namespace raftd::daemon
