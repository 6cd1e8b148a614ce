// The private state of a Client. Only client/*.cpp may include this file.
#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <string>

#include "client/client.h"
#include "client/runner.h"
#include "client/session.h"
#include "client/use_check.h"

namespace raftd::client {

struct Client::Impl {
    Impl(std::unique_ptr<Runner> the_runner, SessionOptions options)
        : runner(std::move(the_runner)), session(runner->network(), runner->clock(), std::move(options)) {}

    Instant now() { return runner->clock().now(); }
    /// Sends queued data and handles pending events without blocking. After a long pause, handles the events
    /// before it checks any timeout.
    void pump();
    /// Runs the event loop until `done` returns true or `wait` has elapsed.
    template <class Done>
    void pump_until(Duration wait, Done done) {
        pump();
        Instant deadline = now() + wait;
        while (!done() && now() < deadline) runner->turn(session, deadline);
    }
    /// Sends a serialized request to the leader and waits for the response, for at most the session's
    /// timeout. See LeaderCall::start() for `accept_any`. Enters `use_check`, so the caller must not have
    /// entered it.
    Result<LeaderResponse> call_leader(std::string request, const std::function<bool()>& should_cancel,
                                       bool accept_any = false);
    /// Sends a retention or cursor request with call_leader(). Fails with `failed` if the response has
    /// another type.
    Result<std::shared_ptr<const pb::RetentionInfo>> call_retention(std::string request);

    UseCheck use_check;
    std::unique_ptr<Runner> runner;  // declared first because the session uses its network
    Session session;
    Instant pumped_at{};
    std::deque<AppendReceipt> finished_appends;  // collected by append() and kept for poll()
};

}  // namespace raftd::client
