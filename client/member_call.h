// Requests to one member, leader or not, over a connection of its own: what it answers, or why it doesn't.
// Nothing is tried again. Single-threaded, sans-io. Read next: client/ask.cpp, which asks many at once.
#pragma once

#include <deque>
#include <optional>
#include <string>

#include "client/links.h"
#include "proto/control.pb.h"

namespace raftd::client {

struct Reply {
    std::optional<pb::Answer> answer;
    std::string failure;  // why there is none: "connection refused", "no answer", ...
    /// Of the failure: conflict (the member is of another cluster), denied (one end doesn't take the other's
    /// certificate), else unavailable.
    Errc code = Errc::ok;
    Reason reason = Reason::none;  // of the failure
    bool late = false;             // the failure is that it took too long
    NodeId member{};               // this and the name are of the handshake
    std::string cluster_name;
    Duration rtt{};  // of the request alone
};

class MemberCall {
public:
    MemberCall(io::Network& network, const SessionOptions& options, const std::string& endpoint);

    /// Sent once the handshake is done, after those before it.
    void send(const pb::Request& request);
    /// The next answer, or why no more will come; neither is there: what it waits for, and `late`. Answers
    /// come in the order of the requests.
    Reply take();
    /// take() has an answer or a failure.
    bool ready() const { return !answers_.empty() || ended(); }
    bool shaken() const { return link().state == Links::State::ready; }
    bool ended() const;

    void handle(io::Event& event);
    /// Once a turn; returns when it needs the next one.
    Instant run(Instant now);

private:
    const Links::Link& link() const { return links_.all().front(); }

    io::Network& network_;
    SessionOptions options_;
    Links links_;
    uint32_t streams_ = 0;
    std::deque<Slice> requests_;  // not sent yet
    std::deque<pb::Answer> answers_;
    Instant asked_at_{};
    Duration rtt_{};
};

}  // namespace raftd::client
