// Runs many independent requests at once, for the commands that handle each partition or each cursor. One request at a
// time would take a round trip for each item, which adds up to minutes between regions.
//
// This interface is not part of libraftd. The thread rules of Client apply, and each function blocks for at most the
// client's timeout without progress. client/lookups.h has the functions for one item.
#pragma once

#include <functional>
#include <span>
#include <vector>

#include "client/lookups.h"

namespace raftd::pb {
class Request;
class Response;
}  // namespace raftd::pb

namespace raftd::client {

/// Sends `requests` to the leader, and calls `on_response` with the index and the response of each, in any order.
/// `on_response` must not use `client`.
///
/// Returns the first failure. Whatever its code, other requests may have taken effect, or may still do so.
Result<void> call_leader_for_each(Client& client, std::span<const pb::Request> requests,
                                  const std::function<void(size_t, const pb::Response&)>& on_response);

/// A position in a topic whose Scope has an ID.
struct TopicPosition {
    Scope topic;
    Position position{};
};

/// Returns the result of Client::locate() for `location` in each topic. `ends` has the next position of each topic, as
/// the leader has reported it. A topic that the client may not read has the result std::nullopt if `skips_denied` is
/// true. Any other failure fails the call.
Result<std::vector<std::optional<Position>>> locate_in_each(Client& client, const Location& location,
                                                            std::span<const TopicPosition> ends, bool skips_denied);

/// Returns the result of find_record() for each of `positions`. A topic that has been deleted has the result
/// std::nullopt. Any other failure fails the call.
Result<std::vector<std::optional<FoundRecord>>> find_each_record(Client& client,
                                                                 std::span<const TopicPosition> positions);

}  // namespace raftd::client
