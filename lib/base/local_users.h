// What members and raftctl both need to know about the check of local users. A member attaches this hint to a link that
// it has refused to use, and `raftctl why` looks for such a link when a member does not respond.
//
// Read next: lib/io/asio/access_check.h, which takes the decisions.
#pragma once

#include <string_view>

namespace raftd {

/// The hint for a member that does not use its connection to a port, because a user whom it refuses listens there.
inline constexpr std::string_view kForeignListenerHint =
    "stop the process that listens there; if it is the real member, add its user to `users` under [listen] in each "
    "member's raftd.toml, and run raftctl restart";

}  // namespace raftd
