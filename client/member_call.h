// Requests to one member, leader or not, over a connection of its own: what it answers, or why it doesn't.
// Nothing is tried again. Single-threaded, sans-io. Read next: Client::call_each(), which asks many at once.
#pragma once

#include <deque>
#include <string>

#include "client/connection_pool.h"
#include "proto/reply.h"

namespace raftd::client {

using proto::Reply;

class MemberCall {
public:
    MemberCall(io::Network& network, const ClientOptions& options, const std::string& endpoint);

    /// Sent once the handshake is done, after those before it.
    void send(const pb::Request& request);
    /// The next answer, or why no more will come; neither is there: what it waits for, and `late`. Answers
    /// come in the order of the requests.
    Reply take_reply();
    /// take() has an answer or a failure.
    bool has_reply() const { return !responses_.empty() || has_ended(); }
    bool is_connected() const { return link().state == ConnectionPool::State::ready; }
    bool has_ended() const;
    const std::string& endpoint() const { return options_.endpoints.front(); }
    Duration timeout() const { return options_.timeout; }

    void handle(io::Event& event);
    /// Once a turn; returns when it needs the next one.
    Instant run(Instant now);

private:
    const ConnectionPool::Link& link() const { return pool_.links().front(); }

    io::Network& network_;
    ClientOptions options_;
    ConnectionPool pool_;
    uint32_t last_stream_ = 0;
    std::deque<Slice> requests_;  // not sent yet
    std::deque<pb::Response> responses_;
    Instant sent_at_{};
    Duration rtt_{};
};

}  // namespace raftd::client
