#include "cli/cluster/confirm.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <iostream>

#include "base/format.h"
#include "cli/cluster/connect.h"

namespace raftd::cli {
namespace {

/// Returns the cluster ID from cluster.toml, or from a member if only endpoints were given. Returns
/// std::nullopt if no member can be reached, in which case the command fails later anyway.
std::optional<ClusterId> query_cluster_id(const Context& context, const LocatedCluster& cluster) {
    if (cluster.spec) return cluster.spec->id;
    OutputCapture capture;  // the command has already printed the warnings about its cluster
    auto connection = open_connection(context, {}, Requirement::leader);
    return connection ? connection->admin.cluster().id : std::nullopt;
}

bool read_confirmation(const std::string& expected) {
    std::string line;
    if (!std::getline(std::cin, line)) return false;
    return line == expected || (expected == "y" && (line == "Y" || line == "yes"));
}

std::string format_confirmed_command(Context context) {
    if (!context.resolved_arguments.empty()) context.arguments = context.resolved_arguments;
    return command_line_with_flag(context, {"--yes"});
}

Error ambiguous_target_error(const Context& context, const std::string& subject, const LocatedCluster& local) {
    return error(Errc::bad_input, fmt::format("ambiguous target: {} than {}", subject, local.file),
                 command_line_with_flag(context, {"--cluster", local.dir}));
}

/// Fails if a flag or an environment variable names the endpoints of a cluster other than `local`. Commands
/// that manage processes and files would then act on a different cluster than all other commands.
Result<void> check_endpoints_match(const Context& context, const LocatedCluster& local) {
    auto target = find_cluster(context);
    if (!target || target->spec) return {};

    for (const std::string& endpoint : target->endpoints)
        if (std::ranges::find(local.endpoints, endpoint) != local.endpoints.end()) return {};
    if (query_cluster_id(context, *target) == local.spec->id) return {};
    return ambiguous_target_error(context, target->origin + " names members of a different cluster", local);
}

}  // namespace

Result<void> check_unambiguous_target(const Context& context, const LocatedCluster& cluster, Target kind) {
    if (kind == Target::directory && context.cluster.empty()) TRY_VOID(check_endpoints_match(context, cluster));

    // Only an environment variable can be forgotten. A flag is the user's explicit choice.
    if (!cluster.origin.starts_with('$')) return {};
    const auto local = find_enclosing_cluster();
    if (!local) return {};

    std::error_code ec;
    const bool is_same = kind == Target::directory
                             ? std::filesystem::equivalent(local->file, cluster.file, ec)
                             : query_cluster_id(context, cluster).value_or(local->spec->id) == local->spec->id;
    if (is_same) return {};
    return ambiguous_target_error(context, cluster.origin + " names a different cluster", *local);
}

std::optional<Result<Report>> confirm(const Context& context, const LocatedCluster& cluster,
                                      const ConfirmOptions& confirm_options, const std::string& loss,
                                      const std::string& expected, Json details) {
    if (auto checked = check_unambiguous_target(context, cluster); !checked) return checked.error();

    if (confirm_options.dry_run) {
        const Json json = details.add("dry_run", true).add("loss", null_if_empty(loss));
        return Report(json).data(loss.empty() ? "nothing would be lost\n"
                                              : "this would " + escape_unprintable(loss) + "\n");
    }

    if (loss.empty() || confirm_options.yes) return std::nullopt;
    if (::isatty(STDIN_FILENO) != 1 || ::isatty(STDERR_FILENO) != 1)
        return error(Errc::bad_input, fmt::format("this would {}; nothing was done", loss),
                     format_confirmed_command(context));

    const std::string question = expected == "y" ? "Continue? [y/N] " : fmt::format("Type {} to continue: ", expected);
    print_prompt(fmt::format("This would {}. {}", loss, question));

    if (read_confirmation(expected)) return std::nullopt;
    if (is_interrupted()) return interrupted_error();
    return error(Errc::failed, "canceled; nothing was done");
}

std::optional<Result<Report>> confirm(const Context& context, const ClusterConnection& connection,
                                      const ConfirmOptions& confirm_options, const Result<std::string>& loss,
                                      Json details) {
    if (loss) return confirm(context, connection.cluster, confirm_options, *loss, "y", std::move(details));

    // A client without read permission cannot make the change either. Proceed, because the error from the
    // change itself names the required permission.
    if (loss.error().code == Errc::denied && !confirm_options.dry_run) return std::nullopt;
    return loss.error();
}

}  // namespace raftd::cli
