// The parts of the gateway that the Kafka listener shares with HTTP, and Query, which sends a request to the leader.
#pragma once

#include "gateway/backend/append_queue.h"
#include "gateway/backend/auth_config.h"
#include "gateway/backend/quotas.h"
#include "gateway/backend/registration.h"
#include "gateway/backend/rejection_log.h"
#include "gateway/backend/tail_fanout.h"
#include "proto/control.pb.h"

namespace raftd::gateway::kafka {

/// Returns true if a request was refused because a disk is full or has failed.
constexpr bool is_disk_refusal(Reason reason) { return reason == Reason::disk_full || reason == Reason::disk_failed; }

/// References to components that outlive the listener.
struct Backend {
    io::Clock& clock;
    client::Session& session;  // for all requests except appends
    Registration& registration;
    AppendQueue& append_queue;
    TailFanout& fanout;
    Quotas& quotas;
    RejectionLog& rejections;
    const std::optional<AuthConfig>& auth;  // set only with TLS
    const conf::GatewaySettings& settings;
};

/// The leader's response, or the reason why there is none.
using QueryResult = Result<std::shared_ptr<const pb::Response>>;

/// One request to the leader, which counts against a caller's quota of `resource`. The destructor stops its retries.
class Query {
public:
    Query(const Backend& backend, const std::string& caller, const pb::Request& request,
          Resource resource = Resource::queries)
        : backend_(backend),
          resource_(resource),
          usage_(backend.quotas, caller),
          request_(request.SerializeAsString()),
          deadline_(backend.clock.now() + backend.session.options().timeout) {}
    ~Query() {
        if (call_ != nullptr) backend_.session.close(*call_);
    }
    Query(const Query&) = delete;
    Query& operator=(const Query&) = delete;

    /// Sends the request if the caller's quota allows it, and otherwise queues for the quota. poll() also does this.
    void try_send() {
        if (call_ != nullptr || (usage_.held(resource_) == 0 && !usage_.acquire(resource_, 1))) return;
        call_ = &backend_.session.open_leader_call();
        call_->start(std::move(request_));
    }
    /// Advances the request. Returns std::nullopt until the leader has responded or deadline() has passed. Do not call
    /// this again after it has returned a result.
    std::optional<QueryResult> poll(Instant now) {
        try_send();
        if (const auto response = call_ != nullptr ? call_->take_response() : std::nullopt)
            return response->error ? QueryResult(*response->error) : QueryResult(response->message);
        const bool has_cause = call_ != nullptr && call_->last_error();
        // A full or failed disk lasts long, and retries would occupy the quota that the caller's consumers need.
        if (has_cause && is_disk_refusal(call_->last_error()->reason)) return *call_->last_error();
        if (now < deadline_) return std::nullopt;
        return error(Errc::unavailable, has_cause ? call_->last_error()->message : "no leader responded in time");
    }
    /// Returns true if the leader may have executed an attempt whose response was lost. Call this once, after poll().
    bool take_lost_attempt() { return call_ != nullptr && call_->take_lost_attempts() != 0; }
    /// Makes the first poll() send the request without waiting for the caller's other queries.
    void skip_queue() { usage_.set(resource_, 1); }
    Instant deadline() const { return deadline_; }

private:
    const Backend& backend_;
    const Resource resource_;
    Quotas::Usage usage_;
    std::string request_;
    const Instant deadline_;
    client::LeaderCall* call_ = nullptr;
};

}  // namespace raftd::gateway::kafka
