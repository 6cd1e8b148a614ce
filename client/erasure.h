// Waits for an erasure on behalf of Client::erase() and raftctl. Only the leader decides whether an erasure is done
// (daemon/retention/erasure_judge.h), so a client merely repeats its request with the leader's ticket.
// client/python/raftd/_retention.py does the same over HTTP.
#pragma once

#include <functional>

#include "proto/control.pb.h"
#include "raftd/client.h"
#include "raftd/instant.h"

namespace raftd::client {

/// Sends `request`, and waits until the erasure is done, has made no progress for `timeout`, or is not expected to make
/// any within that time. Calls `on_waiting`, if set, before each pause. Returns the last response, or fails
/// if a request fails.
Result<pb::RetentionInfo> await_erasure(Client& client, pb::EraseRequest request, Duration timeout,
                                        const std::function<void(const pb::Erasure&)>& on_waiting = {});

/// Lists the members that have not confirmed `erasure`, as in "n2, n3 (down)", or else returns "the members".
std::string list_unerased_members(const pb::Erasure& erasure);
/// Returns the error for an `erasure` that is not done: `unavailable` if it only waits for members, and otherwise
/// `conflict` with the obstacles and the hint of the first one.
Error unfinished_erasure_error(const pb::Erasure& erasure);

}  // namespace raftd::client
