#include "cli/cluster/confirm.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <iostream>

#include "cli/cluster/connect.h"

namespace raftd::cli {
namespace {

/// Asks the cluster itself if only addresses of members were given. Nothing if it can't be asked: then the
/// command fails anyway.
std::optional<ClusterId> query_cluster_id(const Context& context, const LocatedCluster& cluster) {
    if (cluster.spec) return cluster.spec->id;
    OutputCapture capture;
    auto connection = connect(context);
    return connection ? connection->client.cluster().id : std::nullopt;
}

bool read_confirmation(const std::string& expected) {
    std::string line;
    if (!std::getline(std::cin, line)) return false;
    return line == expected || (expected == "y" && (line == "Y" || line == "yes"));
}

Error ambiguous_target_error(const Context& context, const std::string& subject,
                             const LocatedCluster& local) {
    return error(Errc::bad_input, subject + " than " + local.file + ", and nothing says which is meant",
                 context.command_line + " --cluster " + shell_quote(local.dir));
}

/// Commands for processes and files find them by folder. A flag or a variable may name other members, to
/// which all other commands would go.
Result<void> check_endpoints_match(const Context& context, const LocatedCluster& local) {
    auto target = find_cluster(context);
    if (!target || target->spec) return {};
    for (const std::string& endpoint : target->endpoints)
        if (std::find(local.endpoints.begin(), local.endpoints.end(), endpoint) != local.endpoints.end())
            return {};
    if (query_cluster_id(context, *target) == local.spec->id) return {};
    return ambiguous_target_error(context, target->origin + " names members of another cluster", local);
}

}  // namespace

Result<void> check_unambiguous_target(const Context& context, const LocatedCluster& cluster, Scope scope) {
    if (scope == Scope::directory && context.cluster.empty())
        TRY_VOID(check_endpoints_match(context, cluster));
    if (!cluster.origin.starts_with('$')) return {};
    const auto local = find_enclosing_cluster();
    if (!local) return {};
    std::error_code ec;
    const bool is_same =
        scope == Scope::directory
            ? std::filesystem::equivalent(local->file, cluster.file, ec)
            : query_cluster_id(context, cluster).value_or(local->spec->id) == local->spec->id;
    if (is_same) return {};
    return ambiguous_target_error(context, cluster.origin + " names another cluster", *local);
}

std::optional<ExitCode> confirm(const Context& context, const LocatedCluster& cluster,
                                const ConfirmOptions& confirm_options, const std::string& loss,
                                const std::string& expected) {
    if (auto checked = check_unambiguous_target(context, cluster); !checked)
        return fail(context, checked.error());
    if (confirm_options.dry_run) {
        const Json json = Json::object().add("dry_run", true).add("would", null_if_empty(loss));
        write_stdout(context.output != Output::text ? json.to_line()
                     : loss.empty()                 ? "nothing would be lost\n"
                                                    : "this would " + loss + "\n");
        return finish_output(context, ExitCode::success);
    }
    if (loss.empty() || confirm_options.yes) return std::nullopt;
    if (::isatty(STDIN_FILENO) != 1 || ::isatty(STDERR_FILENO) != 1)
        return fail(context, error(Errc::bad_input, "this would " + loss + "; nothing was done",
                                   command_line_with_flag(context, "--yes")));
    // Also with -q: the user must see the question.
    std::cerr << "This would " << loss << ". "
              << (expected == "y" ? "Go on? [y/N] " : "Type " + expected + " to go on: ") << std::flush;
    if (read_confirmation(expected)) return std::nullopt;
    if (is_interrupted()) return ExitCode::interrupted;
    return fail(context, error(Errc::failed, "nothing was done"));
}

}  // namespace raftd::cli
