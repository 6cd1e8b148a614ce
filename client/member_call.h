// Requests to one member, leader or not, over a connection of its own: what it answers, or why it doesn't.
// Nothing is tried again. Single-threaded, sans-io. Read next: client/control.cpp, which asks many at once.
#pragma once

#include <deque>
#include <optional>
#include <string>

#include "client/connection_pool.h"
#include "proto/control.pb.h"

namespace raftd::client {

struct Reply {
    std::optional<pb::Response> response;
    std::string failure;  // why there is none: "connection refused", "no answer", ...
    /// Of the failure: conflict (the member is of another cluster), denied (one end doesn't take the other's
    /// certificate), else unavailable.
    Errc code = Errc::ok;
    Reason reason = Reason::none;  // of the failure
    bool timed_out = false;        // the failure is that it took too long
    NodeId member{};               // this and the name are of the handshake
    std::string cluster_name;
    Duration rtt{};  // of the request alone
};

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
