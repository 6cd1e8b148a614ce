// The handler of the routes that call an operation of client/operations.h. Such a route is a plain function, which
// runs on a fiber and waits for the leader as Client does (design.md#coroutines). The handler charges the function's
// requests, reads and stack to the caller, and names the caller to the leader. Single-threaded.
// Read next: control_handler.cpp and checkpoint_handler.cpp, which have most of these routes.
#pragma once

#include "base/check.h"
#include "client/operations.h"
#include "gateway/backend/append_queue.h"
#include "gateway/backend/caller_requests.h"
#include "gateway/backend/fiber.h"
#include "gateway/http/request_handler.h"
#include "gateway/http/topic_selector.h"

namespace raftd::gateway {

/// An HttpError to which an Error converts, so that a route can use TRY.
struct HttpFailure : HttpError {
    HttpFailure() = default;
    HttpFailure(HttpError http_error) : HttpError(std::move(http_error)) {}  // NOLINT(google-explicit-constructor)
    /// Uses the default status. A position beyond the end gets the same status as a read of that position.
    HttpFailure(const Error& cause);  // NOLINT(google-explicit-constructor)
};
/// Newer versions of Boost need this function to compile `*` on a result. TRY never applies `*` to a failure.
[[noreturn]] inline void throw_exception_from_error(const HttpFailure&, const boost::source_location&) {
    UNREACHABLE();
}
/// The result of a route: either it has responded, or the handler responds with the failure.
using Served = boost::system::result<void, HttpFailure>;

/// Returns the decimal number `text`, or 0 if it is not a number with at most 18 digits.
uint64_t parse_id(const std::string& text);
/// Returns the error for a request whose path does not name a checkpoint.
HttpError invalid_checkpoint_error(const ParsedRequest& request);

/// Resolves the request's topic, waits for a stack, and calls the route. If the route fails because its topic was
/// deleted, the handler starts over. The route may be unwound at any wait, so it must hold everything in objects that
/// have destructors.
///
/// Invariant: a fiber exists only while its stack is charged, as Resource::stacks or as a part of a transfer.
class FiberHandler final : public RequestHandler, public client::Leader {
public:
    FiberHandler(Context& context, io::HttpId id, const ParsedRequest& parsed, const std::string& caller,
                 std::function<Served(FiberHandler&)> serve);

    bool run(Instant now) override;
    Instant deadline() const override;
    /// Keeps the caller's query in use until the leader has responded to the attempt in flight. No attempt follows,
    /// because a repeated change could overwrite the client's next change.
    bool detach() override;
    bool check_invariants() const override;

    // For the route

    /// A change gets the caller's precondition. If the caller has passed none, the LeaderCall obtains one itself.
    Result<client::LeaderResponse> call(std::string message,
                                        client::Authority authority = client::Authority::caller) override;
    Result<client::ReadAllowance> reserve_read(uint64_t window_bytes) override;
    Result<void> wait_until(const std::function<bool()>& is_done) override;
    client::Session& borrow_session() override { return context_.session; }
    /// Like reserve_read(), but for a long read whose parts are sent to the client. The request then no longer delays
    /// its caller's queries, and must not call the leader again. If the result is false, the route must fail at
    /// once. The handler then calls the route again when it has the memory, or sends that failure after the timeout.
    bool reserve_transfer();

    Served respond(const view::Json& document, int status = 200);
    Served respond_no_content();
    Context& context() const { return context_; }
    io::HttpId id() const { return id_; }
    const Signer& signer() const { return *context_.append_queue.signer(); }

    const ParsedRequest request;
    TopicSelector topic;  // the cursor's topic, or the topic to describe, trim or delete

private:
    Served prepare();
    Served parse_precondition();
    bool acquire_stack();
    bool wait_in_time(const std::function<bool()>& is_done);
    bool reserve_download(uint64_t bytes);
    bool fail(const HttpError& failure);

    const std::function<Served(FiberHandler&)> serve_;
    Quotas::Usage usage_;
    CallerCall leader_call_;
    client::LeaderTimeout timeout_;  // starts again whenever the route has made progress
    Instant now_{};
    std::optional<pb::Precondition> precondition_;
    std::optional<client::LeaderResponse> refusal_;  // set if the leader has refused the latest call()
    Served served_;
    bool is_reading_ = false;  // the route is in wait_until(), to which `timeout_` does not apply
    bool is_detached_ = false;
    std::optional<Fiber> fiber_;  // declared last, because its frames refer to the other fields
};

// The routes that control_handler.cpp does not implement itself.

/// Serves POST /v1/erase.
Served serve_erase(FiberHandler& handler);
/// Serves the routes under /v1/producers.
Served serve_producer(FiberHandler& handler);

}  // namespace raftd::gateway
