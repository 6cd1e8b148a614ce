// Connects a command to its cluster, and reports the cluster's errors.
#pragma once

#include <string_view>

#include "cli/framework/command.h"
#include "cli/local/discover.h"
#include "client/client.h"

namespace raftd::cli {

/// What a command can't do without.
enum class Requirement : uint8_t { member, leader };
struct ClusterConnection {
    LocatedCluster cluster;
    client::Client client;
    Requirement requirement = Requirement::leader;
};
/// Finds the cluster and shakes hands with a member. `options`: what differs from the defaults; endpoints,
/// cluster and timeout are filled in. Ends early where waiting for what it needs is vain. On failure the
/// error has been printed, and the exit code is returned.
boost::system::result<ClusterConnection, ExitCode> connect(const Context& context,
                                                           client::ClientOptions options = {},
                                                           Requirement requirement = Requirement::leader);

/// fail() with a hint for the cluster's errors, and with what each endpoint said. If nobody leads and that is
/// needed, it is the reason, whatever the last member that was asked said. `before` stands before it.
ExitCode fail_with_cluster(const Context& context, const ClusterConnection& connection, Error error,
                           const std::string& prefix = {});

/// For a read from one member alone: that it runs. Errors: unreachable.
Result<void> check_member_running(const ClusterConnection& connection, const std::string& node);

enum class WaitResult : uint8_t { ready, interrupted };
/// Waits, at most 100 ms, until the client, `input` (-1: none) or an interrupt has something. `input_ready`
/// says whether it was the input. `unread` becomes true once nobody reads standard output any more, which is
/// then no longer looked at.
WaitResult wait_for_activity(client::Client& client, int input_fd, bool& input_ready, bool& output_closed);

}  // namespace raftd::cli
