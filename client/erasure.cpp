#include "client/erasure.h"

#include <algorithm>

#include "client/client_impl.h"
#include "client/operations.h"
#include "proto/erasure.h"

namespace raftd {
namespace {

constexpr Duration kErasurePollInterval = milliseconds(100);

bool only_delays(const pb::Erasure::Obstacle& obstacle) {
    return obstacle.kind() == proto::kObstacleMemberDown || obstacle.kind() == proto::kObstacleMemberBlocked;
}

/// Returns a suffix such as " (down)" if the member `name` has an obstacle.
std::string describe_member_state(const pb::Erasure& erasure, const std::string& name) {
    for (const pb::Erasure::Obstacle& obstacle : erasure.obstacles())
        if (proto::is_member_obstacle(obstacle.kind()) && obstacle.subject() == name) {
            std::string state = obstacle.kind().substr(obstacle.kind().find('_') + 1);
            std::ranges::replace(state, '_', ' ');
            return " (" + state + ")";
        }
    return {};
}

}  // namespace

Result<pb::RetentionInfo> client::await_erasure(Client& client, pb::EraseRequest request, Duration timeout,
                                                const std::function<void(const pb::Erasure&)>& on_waiting) {
    Client::Impl& impl = *Internals::of(client);
    std::optional<uint64_t> progress;
    Instant deadline{};
    while (true) {
        TRY(response, request_erasure(impl, request));
        const pb::Erasure& erasure = response->erasure();

        // The timeout starts again whenever the erasure makes progress.
        if (progress != erasure.progress()) deadline = impl.now() + timeout;
        progress = erasure.progress();
        const bool is_futile = erasure.wait_ms() > static_cast<uint64_t>(timeout.ms());
        const bool must_stop = is_futile || impl.now() >= deadline || impl.is_canceled();
        if (erasure.state() == pb::Erasure::DONE || must_stop) return *response;

        *request.mutable_ticket() = erasure.ticket();
        if (on_waiting) on_waiting(erasure);
        const auto scope = impl.use_check.enter();
        impl.pump_until(kErasurePollInterval, [] { return false; });
    }
}

std::string client::list_unerased_members(const pb::Erasure& erasure) {
    std::string names;
    for (const pb::Erasure::Member& member : erasure.members())
        if (!member.is_erased())
            names += (names.empty() ? "" : ", ") + member.name() + describe_member_state(erasure, member.name());
    return names.empty() ? "the members" : names;
}

Error client::unfinished_erasure_error(const pb::Erasure& erasure) {
    const auto& obstacles = erasure.obstacles();
    const auto first = std::ranges::find_if_not(obstacles, only_delays);
    if (first == obstacles.end())
        return error(Errc::unavailable,
                     "erasure is not complete on " + list_unerased_members(erasure) +
                         "; it continues in the background, and a stopped member erases when it starts",
                     obstacles.empty() ? "raftctl retention show" : obstacles[0].hint());

    std::string message;
    for (const pb::Erasure::Obstacle& obstacle : obstacles)
        message += (message.empty() ? "" : "; ") + obstacle.message();
    return error(Errc::conflict, message, first->hint());
}

Result<EraseResult> Client::erase(const EraseOptions& options) {
    if (!options.wait && (!options.superseded || options.timeout))
        return error(Errc::bad_input, "the options `superseded` and `timeout` of an erasure require `wait`");

    pb::EraseRequest request;
    request.set_omits_superseded(!options.superseded);
    if (!options.wait) {
        TRY_VOID(client::request_erasure(*impl_, request));
        return EraseResult{};
    }

    const Duration timeout = options.timeout ? client::to_bounded_duration(*options.timeout) : impl_->timeout();
    TRY(info, client::await_erasure(*this, request, timeout));
    if (info.erasure().state() != pb::Erasure::DONE) return client::unfinished_erasure_error(info.erasure());

    EraseResult result;
    for (const pb::Erasure::Obstacle& remnant : info.erasure().remnants())
        result.remnants.push_back({remnant.kind(), remnant.subject(), remnant.message(), remnant.hint()});
    return result;
}

}  // namespace raftd
