// Finds the end of a following read whose `to` is a time, by the rule in client/time_bound.h. Once the log's clock has
// passed that time, the current end of the log or the topic bounds the read. Single-threaded.
#pragma once

#include "client/time_bound.h"
#include "gateway/backend/caller_requests.h"
#include "proto/control.pb.h"

namespace raftd::gateway {

/// The queries of one read. It holds a unit of its caller's quota only during a query, because the time may be far off.
class TimeBound {
public:
    TimeBound(client::Session& session, Quotas& quotas, std::string caller)
        : session_(session), quotas_(quotas), caller_(std::move(caller)) {}

    /// Returns true if no record of `scope` from the position `next` on can have a timestamp up to `to_ms`. Call this
    /// in each turn, because it also sends the queries.
    bool is_reached(uint64_t to_ms, const Scope& scope, Position next, Instant now) {
        if (end_) return next >= *end_;
        if (!call_ && now >= query_at_) start_query(scope);
        const std::optional<client::LeaderResponse> response = call_ ? call_->take_response() : std::nullopt;
        if (!response) return false;

        call_.reset();
        usage_.reset();
        query_at_ = now + client::kClockRetryPause;
        if (!response->error) accept(*response->message, to_ms, scope, now);
        return end_ && next >= *end_;
    }

private:
    void start_query(const Scope& scope) {
        pb::Request request;
        if (has_passed_) {
            request.mutable_get_topics()->add_names(scope.name());
        } else {
            request.mutable_retention();
        }

        usage_.emplace(quotas_, caller_);
        call_.emplace(session_, *usage_);
        call_->start(request.SerializeAsString());
    }

    void accept(const pb::Response& response, uint64_t to_ms, const Scope& scope, Instant now) {
        // The reader's tail fails if its topic was deleted.
        if (has_passed_) {
            for (const pb::TopicInfo& topic : response.topics().topics())
                if (TopicId{topic.id()} == scope.id()) end_ = Position{topic.next_position()};
            return;
        }

        const std::optional<Duration> wait = client::find_wait_for_time(to_ms, response.retained().time_ms());
        has_passed_ = !wait;
        query_at_ = now + wait.value_or(Duration{});
        if (has_passed_ && !scope.is_topic()) end_ = Position{response.retained().last_lsn()} + 1;
    }

    client::Session& session_;
    Quotas& quotas_;
    const std::string caller_;
    std::optional<Quotas::Usage> usage_;  // for call_
    std::optional<CallerCall> call_;
    Instant query_at_{};
    bool has_passed_ = false;      // The log's clock has passed the time, but a topic's end needs another query.
    std::optional<Position> end_;  // No record from here on is within the time.
};

}  // namespace raftd::gateway
