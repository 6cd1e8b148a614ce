// Asks all members at the same time: `status` and `wait` need what each of them says, or why it says nothing,
// and not one answer for the whole cluster. Also asks the leader alone. Blocking, over client::Client.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/instant.h"
#include "base/result.h"
#include "base/types.h"
#include "view/cluster.h"

namespace raftd::cli {

using view::MemberResponse;

/// For a command that got no useful answer: the denial, if a member denied this client in this run, else
/// `otherwise`.
Error denial_or(Error fallback);

/// Answers come in the order of the endpoints. With `cluster`, a member of another cluster is a failure. A
/// member that let a whole time-out pass just before gets a quarter of a second.
std::vector<MemberResponse> query_each(const std::vector<std::string>& endpoints, const pb::Request& request,
                                       Duration timeout, std::optional<ClusterId> cluster_id = {});
/// The leader's answer, which may be an error; waits for a leader, until `vain` says that none will come: it
/// is asked once, after a while without an answer. Errors: unavailable, unreachable, denied.
Result<pb::Response> send_to_leader(const std::vector<std::string>& endpoints, const pb::Request& request,
                                    Duration timeout, std::optional<ClusterId> cluster_id,
                                    const std::function<bool()>& should_give_up);

}  // namespace raftd::cli
