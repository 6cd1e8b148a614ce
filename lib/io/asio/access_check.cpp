#include "io/asio/access_check.h"

#include <unistd.h>

#include <algorithm>

#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::io::asio {

AccessCheck::AccessCheck(AccessRules rules) : rules_(std::move(rules)) {
    rules_.users.insert(rules_.users.end(), {0, ::geteuid()});
}

Admission AccessCheck::admit(int listener, int socket, const SocketAddress& remote, bool uses_tls) {
    // The mode of a Unix socket's file has already kept other users out.
    if (remote.storage.ss_family == AF_UNIX) return {.is_granted = true};
    if (uses_tls) return {};
    if (rules_.is_exposed && !is_loopback(local_address(listener))) return {.is_granted = true};
    if (rules_.admits_all_users && is_loopback(local_address(listener))) return {.is_granted = true};

    const std::optional<uid_t> user = owners_.find_caller(socket, remote);
    if (!user)
        return {.refusal =
                    "cannot identify the caller's user, so it serves the caller only with \"*\" in " + rules_.setting};
    if (std::ranges::count(rules_.users, *user) != 0) return {.is_granted = true};
    return {.refusal = "does not serve user " + std::to_string(*user) + ", who is not listed in " + rules_.setting};
}

Slice encode_refusal(const Admission& admission) {
    pb::HelloReject reject;
    reject.set_code(pb::HelloReject::USER_DENIED);
    reject.set_message(admission.refusal);
    reject.set_hint("add the user to that list on every member, and restart the members");
    return proto::make_message_frame(proto::FrameType::hello_reject, 0, as_bytes(reject.SerializeAsString()));
}

}  // namespace raftd::io::asio
