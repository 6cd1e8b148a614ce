// Runs the handler of an administrative request on a fiber, so that it can wait for the leader in the middle of a
// function, and can call client/operations.h (design.md#coroutines). Single-threaded.
//
// Each wait is a step of the Exchange, and that step owns the task. An exchange that is dropped therefore unwinds the
// handler, and sends no further request. Read next: admin_requests.cpp.
#pragma once

#include "client/operations.h"
#include "gateway/backend/fiber.h"
#include "gateway/kafka/exchange.h"

namespace raftd::gateway::kafka {

/// The waits of one handler. Before it returns, the handler must finish its exchange or give it another step.
class Task final : public client::Leader, public std::enable_shared_from_this<Task> {
public:
    using Handler = std::function<void(Task&)>;

    /// Calls `handler` once the caller has a stack. If `is_list` is true, waits for Exchange::acquire_list() instead.
    static void start(Exchange& exchange, Handler handler, bool is_list = false);
    explicit Task(Exchange& exchange_in) : exchange(exchange_in), usage_(exchange.backend.quotas, exchange.caller()) {}

    /// Fails if the request has timed out in the queue for a stack. Its handler still runs, in order to respond with an
    /// error code, but every function that would wait fails in the same way.
    Result<void> check_stack() const;
    /// Calls `begin` with a callback, and returns the value that the callback gets, possibly in a later step. Requires
    /// that check_stack() or another wait has succeeded.
    template <class Value, class Begin>
    Value wait_for(Begin begin) {
        std::optional<Value> result;
        begin([this, &result, resume = resumption()](const Value& value) {
            result = value;
            exchange.await(resume);
        });
        fiber_->suspend();
        return std::move(*result);
    }
    /// Returns the result of Exchange::query().
    QueryResult query(const pb::Request& request);
    /// Returns the result of Exchange::look_up().
    Result<TopicListing> look_up(std::set<std::string> names);
    /// Waits for a later turn if the caller has used up its time. A loop over the items of a request must call this.
    void yield();

    Result<client::LeaderResponse> call(std::string message, client::Authority authority) override;
    Result<client::ReadAllowance> reserve_read(uint64_t window_bytes) override;
    /// The wait is a long poll.
    Result<void> wait_until(const std::function<bool()>& is_done) override;
    client::Session& borrow_session() override { return exchange.backend.session; }

    Exchange& exchange;

private:
    Exchange::Step resumption();

    Quotas::Usage usage_;         // holds the stack
    std::optional<Fiber> fiber_;  // declared last, because its frames refer to the other fields
};

}  // namespace raftd::gateway::kafka
