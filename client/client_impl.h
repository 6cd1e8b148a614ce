// What a Client is made of; for client/*.cpp only.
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
    Impl(std::unique_ptr<Runner> the_runner, ClientOptions options)
        : runner(std::move(the_runner)), session(runner->network(), runner->clock(), std::move(options)) {}

    Instant now() { return runner->clock().now(); }
    /// Sends what is queued and handles what has arrived. After a long pause, that comes before any time-out
    /// is checked.
    void pump();
    /// Turns until `done`, but not beyond `wait`.
    template <class Done>
    void pump_until(Duration wait, Done done) {
        pump();
        Instant deadline = now() + wait;
        while (!done() && now() < deadline) runner->turn(session, deadline);
    }
    /// Asks the leader, for at most the session's time-out. `any`: see LeaderCall::start(). Enters `use`.
    Result<LeaderResponse> call_leader(std::string request, const std::function<bool()>& should_cancel,
                                       bool accept_any = false);
    /// The same of requests about what stays of the log. Errors besides: failed (another answer).
    Result<std::shared_ptr<const pb::RetentionInfo>> call_retention(std::string request);

    UseCheck use_check;
    std::unique_ptr<Runner> runner;  // before the session: its network outlives it
    Session session;
    Instant pumped_at{};
    std::deque<AppendResult> finished_appends;  // taken from the session by append(), for poll()
};

}  // namespace raftd::client
