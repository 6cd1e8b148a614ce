#include "gateway/kafka/task.h"

namespace raftd::gateway::kafka {

void Task::start(Exchange& exchange, Handler handler, bool is_list) {
    const auto task = std::make_shared<Task>(exchange);
    const client::LeaderTimeout timeout(exchange.backend.session.pool(), exchange.backend.clock.now());
    exchange.await([&exchange, task, handler = std::move(handler), is_list, timeout](Instant now) mutable {
        // Other callers wait for a list, so a list must not wait in its caller's queue.
        if (is_list ? exchange.acquire_list() : task->usage_.acquire(Resource::stacks, 1)) {
            task->usage_.set(Resource::stacks, 1);
            task->fiber_.emplace(std::bind_front(std::move(handler), std::ref(*task))).resume();
            return true;
        }

        if (!is_list && timeout.has_expired(now)) {
            handler(*task);  // without a fiber; see check_stack()
            return true;
        }

        if (is_list)
            exchange.mark_long_poll();
        else
            exchange.wake_at(timeout.deadline());
        return false;
    });
}

Result<void> Task::check_stack() const {
    return fiber_ ? Result<void>() : error(Errc::unavailable, "the request timed out in the gateway's queue");
}

/// Returns a step that continues the handler. The handler must not keep a copy, or the task would own itself.
Exchange::Step Task::resumption() {
    return [self = shared_from_this()](Instant) {
        self->fiber_->resume();
        return true;
    };
}

QueryResult Task::query(const pb::Request& request) {
    TRY_VOID(check_stack());
    return wait_for<QueryResult>([&](auto then) { exchange.query(request, then); });
}

Result<TopicListing> Task::look_up(std::set<std::string> names) {
    TRY_VOID(check_stack());
    return wait_for<Result<TopicListing>>([&](auto then) { exchange.look_up(std::move(names), then); });
}

void Task::yield() {
    if (!fiber_) return;
    exchange.await(resumption());
    fiber_->suspend();
}

Result<client::LeaderResponse> Task::call(std::string message, client::Authority authority) {
    pb::Request request;
    request.ParseFromString(message);
    TRY(found, query(authority == client::Authority::caller ? exchange.on_behalf(std::move(request)) : request));

    client::LeaderResponse response;
    response.message = found;
    if (found->has_retained()) response.retention = {found, &found->retained()};
    return response;
}

Result<client::ReadAllowance> Task::reserve_read(uint64_t window_bytes) {
    TRY_VOID(wait_until([this] { return exchange.client.reserve_download(); }));
    return client::ReadAllowance{std::min(window_bytes, exchange.client.window_bytes), exchange.caller()};
}

Result<void> Task::wait_until(const std::function<bool()>& is_done) {
    TRY_VOID(check_stack());
    exchange.await([this, &is_done, resume = resumption()](Instant now) {
        exchange.mark_long_poll();
        return is_done() && resume(now);
    });
    fiber_->suspend();
    return {};
}

}  // namespace raftd::gateway::kafka
