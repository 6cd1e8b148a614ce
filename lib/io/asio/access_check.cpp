#include "io/asio/access_check.h"

#include <unistd.h>

#include <algorithm>

#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::io::asio {

AccessCheck::AccessCheck(AccessRules rules) : rules_(std::move(rules)) {
    rules_.users.insert(rules_.users.end(), {0, ::geteuid()});
}

Admission AccessCheck::admit(AcceptQueue& queue, int socket, const SocketAddress& remote, bool uses_tls) {
    // The mode of a Unix socket's file has already kept other users out.
    if (remote.storage.ss_family == AF_UNIX) return {.is_granted = true};
    if (uses_tls) return {};
    if (rules_.is_exposed && !is_loopback(local_address(queue.listener))) return {.is_granted = true};
    if (rules_.admits_all_users && is_loopback(local_address(queue.listener))) return {.is_granted = true};

    const std::optional<uid_t> user = owners_.find_caller(queue, socket, remote);
    if (!user)
        return {.refusal =
                    "cannot identify the caller's user, so it serves the caller only with \"*\" in " + rules_.setting,
                .hint =
                    "connect from the same system, and not from another container or from the host of a virtual "
                    "machine such as WSL 2; or enable TLS with raftctl tls init; or admit every local user with "
                    "\"*\", and " +
                    rules_.restart};
    if (is_admitted(*user)) return {.is_granted = true};
    return {.refusal = "does not serve " + describe_unlisted(*user),
            .hint = "connect as the cluster's owner; or add the user to " + rules_.setting + ", and " + rules_.restart};
}

Admission AccessCheck::admit_callee(int socket) {
    // A connection that was reset has no address, but what it has received can still be read.
    const SocketAddress remote = remote_address(socket);
    if (remote.bytes == 0) return {};
    if (rules_.admits_all_users || !is_loopback(remote)) return {.is_granted = true};

    const SocketOwners::Callee callee = owners_.find_callee(socket, remote);
    if (callee.user && !is_admitted(*callee.user))
        return {.refusal = "its port belongs to " + describe_unlisted(*callee.user)};
    if (callee.is_closed) return {};
    if (callee.user) return {.is_granted = true};
    return {.refusal =
                "its port belongs to a user who cannot be identified, which requires \"*\" in " + rules_.setting};
}

bool AccessCheck::is_admitted(uid_t user) const { return std::ranges::count(rules_.users, user) != 0; }

std::string AccessCheck::describe_unlisted(uid_t user) const {
    return "user " + std::to_string(user) + ", who is not listed in " + rules_.setting;
}

Slice encode_refusal(const Admission& admission) {
    pb::HelloReject reject;
    reject.set_code(pb::HelloReject::USER_DENIED);
    reject.set_message(admission.refusal);
    reject.set_hint(admission.hint);
    return proto::make_message_frame(proto::FrameType::hello_reject, 0, as_bytes(reject.SerializeAsString()));
}

}  // namespace raftd::io::asio
