// The parts of the gateway that the Kafka listener shares with HTTP, and Query, which sends a request to the leader.
#pragma once

#include "gateway/backend/append_queue.h"
#include "gateway/backend/auth_config.h"
#include "gateway/backend/caller_requests.h"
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
        : resource_(resource),
          usage_(backend.quotas, caller),
          call_(backend.session, usage_, resource),
          request_(request.SerializeAsString()),
          timeout_(backend.session.pool(), backend.clock.now()) {}

    /// Sends the request as soon as the caller's quota allows it. The first poll() also does this.
    void try_send() {
        if (request_) call_.start(*std::exchange(request_, std::nullopt));
    }
    /// Advances the request. Returns std::nullopt until the leader has responded or deadline() has passed. Do not call
    /// this again after it has returned a result. If the request has its own precondition, and has had no effect
    /// because that is not valid, the result is the leader's refusal, which contains a new one.
    std::optional<QueryResult> poll(Instant now) {
        try_send();
        if (const auto response = call_.take_response()) {
            if (!response->error) return QueryResult(response->message);
            const bool has_expired = response->error->code == Errc::conflict && response->message &&
                                     response->message->error().has_precondition();
            return has_expired ? QueryResult(response->message) : QueryResult(*response->error);
        }

        const std::shared_ptr<const Error> cause = call_.last_error();
        // A full or failed disk lasts long, and retries would occupy the quota that the caller's consumers need.
        const bool is_hopeless = cause && is_disk_refusal(cause->reason);
        if (is_hopeless || timeout_.has_expired(now)) return call_.give_up();
        return std::nullopt;
    }
    /// Makes the first poll() send the request without waiting for the caller's other queries.
    void skip_queue() { usage_.set(resource_, 1); }
    Instant deadline() const { return timeout_.deadline(); }

private:
    const Resource resource_;
    Quotas::Usage usage_;
    CallerCall call_;
    std::optional<std::string> request_;  // until try_send() passes it to `call_`
    const client::LeaderTimeout timeout_;
};

}  // namespace raftd::gateway::kafka
