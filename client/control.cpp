// Client: control requests to the leader, to one member, or to all of them at once.
#include <algorithm>

#include "client/client_impl.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {
constexpr size_t kConcurrentCallsMax = 64;  // connections
constexpr Duration kCancelPollInterval = milliseconds(50);
}  // namespace

Result<LeaderResponse> Client::Impl::call_leader(std::string request,
                                                 const std::function<bool()>& should_cancel,
                                                 bool accept_any) {
    const auto scope = use_check.enter();
    LeaderCall& call = session.leader_call();
    call.take_lost_attempts();
    call.start(std::move(request), accept_any);
    std::optional<LeaderResponse> response;
    const std::function<bool()>& session_cancel = session.options().should_cancel;
    auto is_canceled = [&] {
        return (should_cancel && should_cancel()) || (session_cancel && session_cancel());
    };
    Instant deadline = now() + session.options().timeout;
    while (!response && !session.pool().fatal_error() && now() < deadline && !is_canceled())
        pump_until(kCancelPollInterval, [&] { return (response = call.take_response()).has_value(); });
    if (response && response->error && !accept_any) return *response->error;
    if (response) return std::move(*response);
    std::shared_ptr<const Error> cause = call.last_error();
    call.cancel();
    if (call.is_in_doubt())
        return error(Errc::unknown, "the change may have taken effect: " +
                                        (cause ? cause->message : std::string("the leader did not respond")));
    if (auto fatal = session.pool().fatal_error()) return *fatal;
    if (!session.pool().has_ready()) return session.pool().make_connect_error(Errc::unreachable);
    return cause ? *cause : error(Errc::unavailable, "no leader answered");
}

Result<pb::Response> Client::call_leader(const pb::Request& request,
                                         const std::function<bool()>& should_cancel) {
    TRY(response, impl_->call_leader(request.SerializeAsString(), should_cancel, true));
    return *response.message;
}

MemberCall& Client::open_call(const std::string& endpoint) {
    const auto scope = impl_->use_check.enter();
    return impl_->session.open_member_call(endpoint);
}

Reply Client::wait(MemberCall& call, const std::function<bool()>& should_cancel) {
    const auto scope = impl_->use_check.enter();
    const Instant deadline = now() + impl_->session.options().timeout;
    while (!call.has_reply() && now() < deadline && !(should_cancel && should_cancel()))
        impl_->pump_until(std::min(kCancelPollInterval, deadline - now()), [&] { return call.has_reply(); });
    return call.take_reply();
}

std::vector<Reply> Client::call_each(const pb::Request& request, const std::function<bool()>& should_cancel) {
    const auto scope = impl_->use_check.enter();
    struct PendingCall {
        MemberCall* call;
        Reply* reply;
        Instant deadline;
    };
    Session& session = impl_->session;
    const ClientOptions& options = session.options();
    std::vector<Reply> replies(options.endpoints.size());
    std::vector<PendingCall> pending;
    for (size_t next = 0; next < replies.size() || !pending.empty();) {
        for (; next < replies.size() && pending.size() < kConcurrentCallsMax; ++next) {
            pending.push_back({&session.open_member_call(options.endpoints[next]), &replies[next],
                               now() + options.timeout});
            pending.back().call->send(request);
        }
        const bool is_canceled = should_cancel && should_cancel();
        const Duration remaining = is_canceled ? Duration{} : pending.front().deadline - now();
        impl_->pump_until(std::min(remaining, kCancelPollInterval), [&] {
            return std::any_of(pending.begin(), pending.end(),
                               [](const PendingCall& entry) { return entry.call->has_reply(); });
        });
        std::erase_if(pending, [&](const PendingCall& entry) {
            if (!is_canceled && !entry.call->has_reply() && now() < entry.deadline) return false;
            *entry.reply = entry.call->take_reply();
            session.close(*entry.call);
            return true;
        });
    }
    return replies;
}

}  // namespace raftd::client
