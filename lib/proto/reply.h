// The result of a request to one member. The client produces it, and the views consume it.
#pragma once

#include <optional>
#include <string>

#include "base/instant.h"
#include "base/result.h"
#include "base/types.h"
#include "proto/control.pb.h"

namespace raftd::proto {

struct Reply {
    std::optional<pb::Response> response;
    std::string failure;  // why there is none: "connection refused", "no response", ...
    /// Of the failure: conflict (the member is of another cluster), denied (one end doesn't take the other's
    /// certificate), else unavailable.
    Errc code = Errc::ok;
    Reason reason = Reason::none;  // of the failure
    bool timed_out = false;        // the failure is that it took too long
    NodeId member{};               // this and the name are of the handshake
    std::string cluster_name;
    Duration rtt{};  // of the request alone
};

}  // namespace raftd::proto
