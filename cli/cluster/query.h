// Blocking requests to all members in parallel, to one member or to the leader, built on client::Admin.
// Commands such as `status` and `wait` need each member's own response or failure. Every timeout here is the time that
// a member has to respond. The client adds the round trips to that member (lib/base/transfer.h).
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "cli/framework/command.h"
#include "cli/local/discover.h"
#include "client/admin.h"
#include "raftd/instant.h"
#include "raftd/types.h"
#include "view/cluster.h"

namespace raftd::cli {

using view::MemberResponse;

/// The timeout of the status queries that a command sends while it waits for a change.
inline constexpr Duration kChangeQueryTimeout = seconds(3);

/// Returns the most recent `denied` error that this process received from a member, or `fallback` if there
/// was none.
Error denial_or(Error fallback);
/// Fails with `denied` if a member has refused this process a status request, as it does if the certificate is limited
/// to patterns. A ClusterView then shows running members as unreachable, and must not be reported.
Result<void> check_status_allowed();

/// Sends `request` to all `endpoints` in parallel and returns the responses or failures in the same order. If
/// `cluster_id` is set, a member of another cluster counts as a failure. Endpoints that timed out within the
/// last 10 seconds are queried after the others and are given at most 250 ms.
std::vector<MemberResponse> query_each(const std::vector<std::string>& endpoints, const pb::Request& request,
                                       Duration timeout, std::optional<ClusterId> cluster_id);
/// Makes query_each() give the full timeout again to the endpoints that have timed out.
void forget_timeouts();
/// Sends `request` to the member called `name` and returns the response, which may contain an error. Errors: those of
/// find_client_address(); unreachable, denied, failed (interrupted).
Result<pb::Response> query_named_member(const Context& context, const LocatedCluster& cluster, const std::string& name,
                                        const pb::Request& request);
/// Returns a request for a member's status.
pb::Request make_status_request();
/// Requests the status of the member at `endpoint` through query_each(), and returns the response or failure.
MemberResponse query_status(const std::string& endpoint, Duration timeout, std::optional<ClusterId> cluster_id = {});
/// Sends `request` to the leader and returns the response, which may contain an error. Waits up to `timeout`
/// for a leader. After 500 ms without a response, calls `should_give_up` once, and stops waiting if that
/// returns true. Errors: unavailable, unreachable, denied.
Result<pb::Response> send_to_leader(const std::vector<std::string>& endpoints, const pb::Request& request,
                                    Duration timeout, std::optional<ClusterId> cluster_id,
                                    const std::function<bool()>& should_give_up);

/// Sends `request` to the leader and returns the response, which may contain an error. Waits up to
/// `context.timeout` for a leader. On failure, observes the cluster to explain the cause, or retries once if
/// a leader is found. Errors: unavailable, unreachable, denied, conflict (wrong cluster), failed
/// (interrupted).
Result<pb::Response> query_leader(const Context& context, const LocatedCluster& cluster, const pb::Request& request);
/// Sends a request to the leader, starting the search at `endpoints`, and returns the response.
using LeaderQuery = std::function<Result<pb::Response>(const std::vector<std::string>& endpoints)>;
/// Returns the leader's response from `query`. If `query` fails, calls `observe_cluster` and either retries
/// at the leader that was found or returns an error that describes the cluster's state.
Result<pb::Response> query_leader(const std::vector<std::string>& endpoints, const LeaderQuery& query,
                                  const std::function<view::ClusterView()>& observe_cluster);

/// Returns the ID that the members must have, or std::nullopt if any cluster may respond at the endpoints.
std::optional<ClusterId> known_cluster_id(const LocatedCluster& cluster);
/// Returns the error for a command that was interrupted while the leader may be carrying out its request.
Error change_interrupted_error();

/// An open client::MemberCall together with the client that owns and drives the call.
struct MemberConnection {
    client::Admin admin;
    client::MemberCall* call;
    Duration timeout;  // how long a wait for a response may make no progress
};
/// Connects to one member and waits until it responds. `timeout` limits each later wait without progress as
/// well. Errors: unreachable, conflict (a member of another cluster), denied, failed (interrupted).
Result<MemberConnection> connect_to_member(const std::string& endpoint, std::optional<ClusterId> cluster_id,
                                           Duration timeout);
/// Waits for the next response, in the order of the requests. Errors: unavailable (the connection closed or
/// timed out), failed (interrupted).
Result<pb::Response> receive_response(MemberConnection& connection);
/// Sends `request` on `connection` and waits for the next response. Returns the errors of receive_response().
Result<pb::Response> query_member(MemberConnection& connection, const pb::Request& request);
/// Moves the endpoints at which a request of this command has timed out to the end.
std::vector<std::string> put_hung_last(std::vector<std::string> endpoints);
/// Returns the first of `endpoints` at which a member responds. Each endpoint first gets at most one second,
/// and the full `timeout` only if none responds. If all attempts fail, returns the first error from
/// connect_to_member().
Result<std::string> find_responsive_endpoint(const std::vector<std::string>& endpoints,
                                             std::optional<ClusterId> cluster_id, Duration timeout);

}  // namespace raftd::cli
