// Starts a backup on a member of a running cluster and downloads its files. The member pins the snapshot from the
// start of the session until its end. Every function blocks. See cli/backup/cluster_origin.h for continuous backups.
#pragma once

#include <string>

#include "backup/bucket_saver.h"
#include "cli/cluster/query.h"
#include "cli/local/discover.h"

namespace raftd::cli {

/// The timeout for a request that a healthy member answers almost immediately.
constexpr Duration kFirstBackupTimeout = seconds(2);

/// A connection to the member that has pinned a snapshot, and the description of that snapshot.
struct BackupSession {
    MemberConnection connection;
    pb::BackupStarted info;
};

/// Starts a backup on the first member that is ready. A healthy member has the snapshot almost immediately,
/// so the first pass uses a short timeout to skip unhealthy members. A member that refuses is asked again for at most
/// `retry_time`.
Result<BackupSession> begin_backup_on_any(const Context& context, const LocatedCluster& cluster,
                                          const pb::BeginBackup& params, const std::string& node, Duration retry_time);

/// Checks that a member is reachable, which gives a clearer error than a failed backup request. Does not keep
/// the connection, because the member may close it as idle during the wait for the snapshot.
Result<void> check_backup_member_reachable(const Context& context, const LocatedCluster& cluster,
                                           const std::string& node);

/// Takes a snapshot of all committed entries and starts a backup on a member that has the snapshot, and has
/// finished the round of cleaning `finished_min`.
Result<BackupSession> begin_current_backup(const Context& context, const LocatedCluster& cluster,
                                           const std::string& node, uint64_t finished_min = 0);

/// Records whether the cluster uses TLS. Queries the member, because a client on the admin socket needs no
/// certificate even with TLS.
template <class Destination>
Result<void> record_tls_usage(MemberConnection& connection, Destination& destination) {
    TRY(response, query_member(connection, make_status_request()));
    if (response.has_status()) destination.record_tls(response.status().certificates_expiry_s() != 0);
    return {};
}

/// Fetches the files of a backup. Fails with conflict if the member aborts the backup because it has repaired a file.
Result<void> download_backup(const Context& context, MemberConnection& connection, client::BackupFetcher& fetch);

/// Returns `failure`, which has ended a save, with `outcome` and a hint if its code is unavailable or unreachable.
/// The error for a member that has stopped responding otherwise names only an address.
Error explain_unresponsive_member(Error failure, const std::string& outcome);

/// Tells the member that the backup is verified and stored, which the member reports to the monitoring system.
void report_backup_stored(BackupSession& session);

}  // namespace raftd::cli
