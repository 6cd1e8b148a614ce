// The requests and tails that the gateway sends to the members for one caller. Each names its caller, so that the
// member charges that caller's share and not the gateway's (docs/internals/shares.md). The lint keeps the handlers from
// using the session for this directly. Single-threaded.
#pragma once

#include "client/session/session.h"
#include "gateway/backend/quotas.h"

namespace raftd::gateway {

/// A client::LeaderCall that sends nothing until its Usage holds one unit of a resource. All callers share one
/// connection to the leader, which stops reading if that connection has too many open requests.
class CallerCall {
public:
    /// `usage` must outlive the call, and keeps the unit. Calls that share a Usage must not run at the same time.
    CallerCall(client::Session& session, Quotas::Usage& usage, Resource resource = Resource::queries)
        : session_(session), usage_(usage), resource_(resource) {}
    ~CallerCall() {
        if (call_ != nullptr) session_.close(*call_);
    }
    CallerCall(const CallerCall&) = delete;
    CallerCall& operator=(const CallerCall&) = delete;

    /// Cancels the current request, and sends the serialized `request` as soon as the caller's quota allows it.
    void start(std::string request) {
        cancel();
        unsent_ = std::move(request);
        try_send();
    }
    /// Returns the response, or std::nullopt if none has arrived. Call this in each turn, because it also sends a
    /// request that has waited for the quota.
    std::optional<client::LeaderResponse> take_response() {
        try_send();
        return call_ != nullptr ? call_->take_response() : std::nullopt;
    }

    // These functions work as in client::LeaderCall.
    void cancel() {
        unsent_.reset();
        if (call_ != nullptr) call_->cancel();
    }
    Error give_up() {
        const bool was_sent = call_ != nullptr && !unsent_;
        cancel();
        return was_sent ? call_->give_up() : error(Errc::unavailable, "the request timed out in the gateway's queue");
    }
    void stop_retrying() {
        unsent_.reset();
        if (call_ != nullptr) call_->stop_retrying();
    }
    bool is_in_flight() const { return call_ != nullptr && call_->is_in_flight(); }
    std::shared_ptr<const Error> last_error() const { return call_ != nullptr ? call_->last_error() : nullptr; }

private:
    void try_send() {
        if (!unsent_) return;
        if (usage_.held(resource_) == 0 && !usage_.acquire(resource_, 1)) return;
        if (call_ == nullptr) call_ = &session_.open_leader_call(usage_.caller());
        call_->start(*std::exchange(unsent_, std::nullopt));
    }

    client::Session& session_;
    Quotas::Usage& usage_;
    const Resource resource_;
    std::optional<std::string> unsent_;
    client::LeaderCall* call_ = nullptr;  // null until the first request is sent, because the session visits all calls
};

/// Opens a tail that the member charges to the caller of `usage`.
inline client::TailId open_caller_tail(client::Session& session, const Quotas::Usage& usage,
                                       client::TailRequest request) {
    request.charged_to = usage.caller();
    return session.open_tail(std::move(request));
}

}  // namespace raftd::gateway
