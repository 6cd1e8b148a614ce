// The result of a request to one member. The client produces it, and the views consume it.
#pragma once

#include <optional>
#include <string>

#include "base/result.h"
#include "proto/control.pb.h"
#include "raftd/instant.h"
#include "raftd/types.h"

namespace raftd::proto {

/// A member's response to one request, or the reason why there is no response.
struct Reply {
    std::optional<pb::Response> response;
    std::string failure;  // set if there is no response, for example "connection refused"
    /// The error code of `failure`: Errc::conflict if the member belongs to another cluster, Errc::denied if
    /// either side rejects the other's certificate, and Errc::unavailable otherwise.
    Errc code = Errc::ok;
    Reason reason = Reason::none;  // the specific cause of `failure`
    bool timed_out = false;        // true if the failure was a timeout
    NodeId member{};               // the member's ID; like `cluster_name`, from the handshake
    std::string cluster_name;
    Duration rtt{};                // round-trip time of the request, excluding the handshake
    std::string denial_hint = {};  // the member's own hint if `reason` is user_denied
};

}  // namespace raftd::proto
