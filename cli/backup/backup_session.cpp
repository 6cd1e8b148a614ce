#include "cli/backup/backup_session.h"

#include "backup/backup_dir.h"
#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/snapshots.h"
#include "cli/framework/deadline.h"
#include "client/session/member_call.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

constexpr Duration kBackupPollInterval = milliseconds(100);

/// Returns the client address of `node`, or all endpoints if `node` is empty.
Result<std::vector<std::string>> backup_endpoints(const Context& context, const LocatedCluster& cluster,
                                                  const std::string& node) {
    if (node.empty()) return put_hung_last(cluster.endpoints);
    TRY(address, find_client_address(context, cluster, node));
    return std::vector{address};
}

/// Returns a number that grows while the member writes a snapshot, or 0 if the member does not respond.
uint64_t query_written_bytes(MemberConnection& connection) {
    pb::Request request;
    request.mutable_snapshots()->set_from(UINT64_MAX);  // lists no archives
    const auto response = query_member(connection, request);
    return response ? response->snapshots().written_bytes() : 0;
}

/// Waits for the member to have the requested snapshot, and pins that snapshot for download. Gives up once the member
/// has written nothing for `timeout`.
Result<pb::BackupStarted> begin_backup(const LocatedCluster& cluster, MemberConnection& connection,
                                       const pb::BeginBackup& params, const std::string& node, Duration timeout) {
    pb::Request request;
    *request.mutable_begin_backup() = params;

    Deadline deadline(timeout);
    for (;;) {
        notify_watchdog();
        TRY(response, query_member(connection, request));
        if (response.has_backup_started()) return std::move(*response.mutable_backup_started());

        const bool is_retryable = static_cast<Errc>(response.error().code()) == Errc::unavailable;
        if (is_retryable) deadline.restart_on_progress(query_written_bytes(connection));
        if (!is_retryable || deadline.has_expired()) return decode_error(response.error());

        // Waiting is pointless if the requested member cannot write its snapshot.
        const auto unwritable = node.empty() ? std::map<std::string, std::string>() : find_unwritable_members(cluster);
        if (const auto match = unwritable.find(node); match != unwritable.end())
            return error(Errc::unavailable, response.error().message() + ": " + match->second,
                         "omit --member to save the backup from another member");
        if (!sleep_interruptibly(kBackupPollInterval)) return error(Errc::failed, "interrupted");
    }
}

}  // namespace

Result<BackupSession> begin_backup_on_any(const Context& context, const LocatedCluster& cluster,
                                          const pb::BeginBackup& params, const std::string& node, Duration retry_time) {
    TRY(endpoints, backup_endpoints(context, cluster, node));
    const std::optional<ClusterId> cluster_id = known_cluster_id(cluster);

    Error last_error;
    for (const Duration timeout : {std::min(context.timeout, kFirstBackupTimeout), context.timeout})
        for (const std::string& endpoint : endpoints) {
            auto connection = connect_to_member(endpoint, cluster_id, timeout);
            auto info = connection ? begin_backup(cluster, *connection, params, node, std::min(timeout, retry_time))
                                   : connection.error();
            if (info) {
                connection->timeout = context.timeout;  // the short timeout is only for choosing a member
                return BackupSession{std::move(*connection), std::move(*info)};
            }

            last_error = info.error();
            const bool is_retryable = last_error.code == Errc::unavailable || last_error.code == Errc::unreachable;
            if (!is_retryable || is_interrupted()) return last_error;
        }
    return last_error;
}

Result<void> check_backup_member_reachable(const Context& context, const LocatedCluster& cluster,
                                           const std::string& node) {
    TRY(endpoints, backup_endpoints(context, cluster, node));
    TRY_VOID(find_responsive_endpoint(endpoints, known_cluster_id(cluster), context.timeout));
    return {};
}

Result<BackupSession> begin_current_backup(const Context& context, const LocatedCluster& cluster,
                                           const std::string& node, uint64_t finished_min) {
    TRY(index, begin_snapshot(context, cluster));
    if (index == 0) return backup::empty_log_error();

    pb::BeginBackup params;
    params.set_index_min(index);
    params.set_finished_min(finished_min);
    return begin_backup_on_any(context, cluster, params, node, context.timeout);
}

Result<void> download_backup(const Context& context, MemberConnection& connection, client::BackupFetcher& fetch) {
    TRY_VOID(fetch.start());

    uint64_t reported_bytes = 0;
    while (!fetch.is_done()) {
        notify_watchdog();
        while (auto request = fetch.next_request()) connection.call->send(*request);
        TRY(response, receive_response(connection));
        if (response.has_error() && static_cast<Errc>(response.error().code()) == Errc::conflict)
            return error(Errc::conflict, response.error().message(), response.error().hint());
        TRY_VOID(fetch.on_response(response));

        const uint64_t total_bytes = fetch.bytes_total();
        if (is_progress_enabled(context) && fetch.bytes_received() - reported_bytes > total_bytes / 100) {
            reported_bytes = fetch.bytes_received();
            print_progress(context, fmt::format("{} of {}", format_bytes(reported_bytes), format_bytes(total_bytes)));
        }
    }

    pb::Request end;
    end.mutable_end_backup()->set_id(fetch.info().id());
    (void)query_member(connection, end);  // the download is complete, so a failure is harmless
    return {};
}

Error explain_unresponsive_member(Error failure, const std::string& outcome) {
    if (failure.code != Errc::unavailable && failure.code != Errc::unreachable) return failure;
    if (failure.hint.empty())
        failure.hint =
            "check the members with raftctl status, and save again; --member chooses another member, and --timeout "
            "waits longer";
    return with_prefix(outcome + ": ", std::move(failure));
}

void report_backup_stored(BackupSession& session) {
    pb::Request request;
    request.mutable_end_backup()->set_id(session.info.id());
    request.mutable_end_backup()->set_is_stored(true);
    (void)query_member(session.connection, request);  // a failure does not affect the backup
}

}  // namespace raftd::cli
