// One control request to the leader, sent again until it is answered: follows redirects, and goes elsewhere
// when the connection is lost. A change that would be harmful if it arrived late is sent with a precondition
// (proto/control.proto), which the call obtains and renews. Single-threaded, sans-io.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "client/links.h"

namespace raftd::pb {
class Answer;
class Error;
class Retained;
}  // namespace raftd::pb

namespace raftd::client {

/// A leader's answer: an error that no retry changes, or what was asked for.
struct LeaderAnswer {
    ProducerFacts producer;  // id 0: there is none
    std::optional<Error> error;
    std::optional<BatchFacts> sequence;  // of a query, when it is remembered
    std::vector<BatchFacts> before;      // of a query for more than one: those before it, newest first
    bool fenced = false;                 // of an opening: not done, its epoch is another one
    std::shared_ptr<const pb::Retained> retained;  // of requests about what stays of the log
    std::shared_ptr<const pb::Answer> whole;
    NodeId by{};  // the member that gave it
};

/// What the answer to a query means for the batch that it asked for.
Resolution judge(const LeaderAnswer& answer, uint64_t sequence);

/// Serialized requests (proto/control.proto).
std::string open_producer_request(std::string_view name, uint64_t id, uint32_t epoch);
std::string close_producer_request(uint64_t id, uint32_t epoch);
std::string query_producer_request(std::string_view name, uint64_t id, uint64_t sequence,
                                   uint32_t before = 0);
Slice request_frame(uint32_t stream, std::string_view request);

class LeaderCall {
public:
    LeaderCall(io::Network& network, Links& links, const SessionOptions& options, uint32_t& streams)
        : network_(network), links_(links), options_(options), streams_(streams) {}

    /// Asks from the next turn on; what was asked before is dropped. Only an answer about producers or what
    /// stays of the log is taken, unless `any` is: then the caller looks at `whole`. If `request` already has
    /// a precondition, the call does not renew it and reports the leader's refusal.
    void ask(std::string request, bool any = false);
    void drop();
    bool asking() const { return !request_.empty(); }
    bool answered() const { return answer_.has_value(); }
    /// The answer, once it is there; it is then no longer asking.
    std::optional<LeaderAnswer> take();
    /// Attempts since the last call of this that were sent and not answered: each may have been carried out,
    /// or may still be.
    uint32_t take_lost() { return std::exchange(lost_, 0); }
    /// Returns true if an attempt with a precondition that this call obtained may have taken effect.
    bool is_in_doubt() const { return is_in_doubt_; }
    /// Why the last attempt failed; nullptr: it is under way, or the first one.
    const std::shared_ptr<const Error>& why() const { return why_; }

    /// False when the frame isn't its answer.
    bool receive(const io::Frame& frame, Instant now);
    void run(Instant now);
    void add_wants(Wants& wants) const { wants.leader |= asking() && !answer_; }
    Instant deadline() const;

private:
    void read(Links::Link& link, ByteView payload, Instant now);
    void ask_elsewhere(const Links::Link& link, NodeId leader, Error why, Instant now);
    void back_off(Instant now);
    void lose_attempt();
    void renew_precondition(const pb::Error& refusal);

    io::Network& network_;
    Links& links_;
    const SessionOptions& options_;
    uint32_t& streams_;
    std::string request_;
    std::string precondition_;       // a serialized Request with only that field; empty if the call adds none
    bool has_precondition_ = false;  // the leader issued precondition_
    bool is_overwrite_ = false;      // repeating the request could undo another client's change
    bool is_in_doubt_ = false;
    bool any_ = false;
    std::optional<LeaderAnswer> answer_;
    io::ConnId conn_ = io::kNoConn;  // where an attempt is under way
    uint32_t stream_ = 0, lost_ = 0;
    Instant asked_at_{};
    Instant retry_at_{INT64_MIN};
    Duration backoff_{};
    uint32_t redirects_ = 0;
    std::shared_ptr<const Error> why_;
};

}  // namespace raftd::client
