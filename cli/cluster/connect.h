// Connects a command to its cluster and reports errors from the cluster.
#pragma once

#include <string_view>

#include "cli/framework/report.h"
#include "cli/local/discover.h"
#include "client/admin.h"

namespace raftd::cli {

/// What a command needs from the cluster.
enum class Requirement : uint8_t {
    member,
    leader,
    eventual_member,  // any member; waits through an outage of any length
};
/// A connected client and the cluster that it is connected to.
struct ClusterConnection {
    LocatedCluster cluster;
    Client client;
    Requirement requirement = Requirement::leader;
    client::Admin admin{client};
};
/// Returns true if `failure` may end without any change to the request, so that a reader with -f waits.
bool is_outage(const Error& failure);
/// Locates the cluster and completes the handshake with a member. The endpoints, TLS directory, cluster ID
/// and timeout in `options` are filled in from `context`. If a leader is required but too many voters are
/// down to elect one, fails without waiting for the timeout.
///
/// With Requirement::eventual_member, fails with an outage only after an interrupt or once standard output is closed.
Result<ClusterConnection> open_connection(const Context& context, client::SessionOptions options,
                                          Requirement requirement);
/// Like open_connection(), and makes the framework explain the command's failure with the state of this cluster. If the
/// command needs a leader and there is none, a summary of the cluster replaces an `unavailable` error. After an
/// interrupt, only the unknown outcome of an append is still reported.
Result<ClusterConnection> connect(const Context& context, client::SessionOptions options = {},
                                  Requirement requirement = Requirement::leader);

/// Checks that the member named `node` is running, before a read that must be served by that member. Returns
/// an `unreachable` error if the member is down and does not come back within two seconds. An unknown name or
/// an interrupt counts as success.
Result<void> check_member_running(const ClusterConnection& connection, const std::string& node);

/// Waits up to `timeout` for activity on the client, for input on `input_fd` (-1 for none) or for an interrupt.
/// Sets `input_ready` to whether `input_fd` is ready. Sets `output_closed` once the reader of standard output
/// has gone; standard output is not polled while that flag is set. The default `timeout` is the interval that
/// Client::wait_fd() asks for.
void wait_for_activity(Client& client, int input_fd, bool& input_ready, bool& output_closed,
                       Duration timeout = milliseconds(100));

}  // namespace raftd::cli
