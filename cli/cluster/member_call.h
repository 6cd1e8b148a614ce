// Several requests to one member, on one connection. Blocking, over client::Client.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "client/client.h"
#include "client/member_call.h"

namespace raftd::cli {

class MemberCall {
public:
    /// Returns once the member answers. `timeout`: without progress, here and below. Errors: unreachable,
    /// conflict (a member of another cluster), denied, failed (interrupted).
    static Result<MemberCall> open(const std::string& endpoint, std::optional<ClusterId> cluster_id,
                                   Duration timeout);

    /// Queues a request; receive() sends it.
    void send(const pb::Request& request) { call_->send(request); }
    /// The next answer, in the order of the requests. Errors: unavailable (the connection ended, or nothing
    /// came in time), failed (interrupted).
    Result<pb::Response> receive();
    Result<pb::Response> query(const pb::Request& request) {
        send(request);
        return receive();
    }

private:
    MemberCall(client::Client client, std::string endpoint, Duration timeout)
        : client_(std::move(client)),
          call_(&client_.open_call(endpoint)),
          endpoint_(std::move(endpoint)),
          timeout_(timeout) {}

    client::Client client_;
    client::MemberCall* call_;
    std::string endpoint_;
    Duration timeout_;
};

/// The first of these endpoints at which a member answers. One that hangs gets the whole time-out only if no
/// other answers. Errors: those of MemberCall::open().
Result<std::string> find_responsive_endpoint(const std::vector<std::string>& endpoints,
                                             std::optional<ClusterId> cluster_id, Duration timeout);

}  // namespace raftd::cli
