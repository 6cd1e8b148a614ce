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
#include "cli/framework/command.h"
#include "cli/local/discover.h"
#include "client/client.h"
#include "view/cluster.h"

namespace raftd::cli {

using view::MemberResponse;

/// The timeout of the status queries that a command sends while it waits for a change.
inline constexpr Duration kChangeQueryTimeout = seconds(3);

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

/// Asks the leader; waits until there is one, at most the global time-out. Errors: unavailable, unreachable,
/// and what the leader answers.
Result<pb::Response> query_leader(const Context& context, const LocatedCluster& cluster,
                                  const pb::Request& request);
/// The same with any way to ask the leader by these endpoints, and to look at all members.
using LeaderQuery = std::function<Result<pb::Response>(const std::vector<std::string>& endpoints)>;
Result<pb::Response> query_leader(const std::vector<std::string>& endpoints, const LeaderQuery& query,
                                  const std::function<view::ClusterView()>& observe_cluster);

/// Returns the cluster ID from cluster.toml, or std::nullopt if the cluster was located without that file.
std::optional<ClusterId> known_cluster_id(const LocatedCluster& cluster);
/// Returns the error for a command that was interrupted while the leader may be carrying out its request.
Error change_interrupted_error();

/// An open client::MemberCall together with the client that owns and drives the call.
struct MemberConnection {
    client::Client client;
    client::MemberCall* call;
};
/// Connects to one member and waits until it responds. `timeout` limits each later wait without progress as
/// well. Errors: unreachable, conflict (a member of another cluster), denied, failed (interrupted).
Result<MemberConnection> connect_to_member(const std::string& endpoint, std::optional<ClusterId> cluster_id,
                                           Duration timeout);
/// Waits for the next response, in the order of the requests. Errors: unavailable (the connection closed or
/// timed out), failed (interrupted).
Result<pb::Response> receive_response(MemberConnection& connection);
/// Sends `request` and returns the result of receive_response().
Result<pb::Response> query_member(MemberConnection& connection, const pb::Request& request);
/// The first of these endpoints at which a member answers. One that hangs gets the whole time-out only if no
/// other answers. Errors: those of connect_to_member().
Result<std::string> find_responsive_endpoint(const std::vector<std::string>& endpoints,
                                             std::optional<ClusterId> cluster_id, Duration timeout);

}  // namespace raftd::cli
