// Confirmation of destructive operations. Every command that permanently removes something calls confirm()
// first.
#pragma once

#include <optional>
#include <string>

#include "cli/framework/flags.h"
#include "cli/local/discover.h"

namespace raftd::cli {

struct ClusterConnection;

/// Selects how check_unambiguous_target() compares two clusters.
enum class Target : uint8_t {
    cluster,    // the cluster IDs must match
    directory,  // the cluster.toml must be the same file; for commands that manage local processes and files
};
/// Returns a `bad_input` error if an environment variable selects a different cluster than the working
/// directory does, because the user has probably forgotten one of the two. With Target::directory, also fails
/// if $RAFTCTL_ENDPOINTS names members of a cluster other than `cluster`. An explicit --cluster
/// is never ambiguous.
Result<void> check_unambiguous_target(const Context& context, const LocatedCluster& cluster,
                                      Target kind = Target::cluster);

/// Asks the user to confirm a destructive operation. On a terminal, the user must type `expected`; without a
/// terminal, --yes is required. With --dry-run, only prints the effect of the operation.
///
/// `loss` completes the sentence "This would ...", as in "remove about 193 MiB, LSN 1 to 2013". If `loss` is
/// empty, no confirmation is needed. `details` holds additional fields for the JSON output of --dry-run.
///
/// Returns std::nullopt if the command may proceed. Otherwise returns what the command must return: the
/// report of a dry run, or an error.
std::optional<Result<Report>> confirm(const Context& context, const LocatedCluster& cluster,
                                      const ConfirmOptions& confirm_options, const std::string& loss,
                                      const std::string& expected = "y", Json details = Json::object());
/// Like the function above, for a `loss` that a query of the cluster has predicted. If that query failed, returns its
/// error, except that a `denied` error outside a dry run is left for the operation itself to report.
std::optional<Result<Report>> confirm(const Context& context, const ClusterConnection& connection,
                                      const ConfirmOptions& confirm_options, const Result<std::string>& loss,
                                      Json details = Json::object());

}  // namespace raftd::cli
