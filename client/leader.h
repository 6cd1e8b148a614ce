// What an operation needs from the program that runs it (design.md#coroutines). Client implements this interface by
// running its own event loop, and the gateway by suspending a fiber. Single-threaded. Read next: client/operations.h.
#pragma once

#include <functional>
#include <string>

#include "client/session/session.h"

namespace raftd::client {

/// Selects whose permissions the leader applies to a request. The two differ only in a gateway.
enum class Authority : uint8_t {
    caller,
    program,  // for a lookup that an operation needs, although its caller may not be allowed to see the result
};

/// The terms on which an operation may open a tail.
struct ReadAllowance {
    uint64_t window_bytes = 0;
    std::string charged_to = {};  // see TailRequest
};

/// Blocking access to a cluster.
class Leader {
public:
    virtual ~Leader() = default;

    /// Sends the serialized `request` with the retries of a LeaderCall, and returns the response. Fails with the
    /// leader's refusal, or after the session's timeout.
    virtual Result<LeaderResponse> call(std::string request, Authority authority) = 0;
    /// Waits for the memory of one tail with a window of at most `window_bytes`. The tail must be closed before the
    /// next call().
    virtual Result<ReadAllowance> reserve_read(uint64_t window_bytes) = 0;
    /// Lets the session run until `is_done` returns true. Has no timeout, because a tail has its own. Fails only if the
    /// operation is canceled.
    virtual Result<void> wait_until(const std::function<bool()>& is_done) = 0;
    /// Returns the session, for its tails, its limits and its cache of topics.
    virtual Session& borrow_session() = 0;
};

}  // namespace raftd::client
