// Monitoring and debugging requests. Loop thread only.
#pragma once

#include "daemon/clients/limit_monitor.h"
#include "daemon/keys/key_index.h"
#include "daemon/log/applier.h"
#include "daemon/log/disk_forecast.h"
#include "daemon/log/disk_monitor.h"
#include "daemon/peers/follower_latencies.h"
#include "daemon/peers/peers.h"
#include "daemon/requests/append_service.h"
#include "daemon/requests/backup_requests.h"
#include "daemon/requests/cursor_lag.h"
#include "daemon/requests/gateway_service.h"
#include "daemon/requests/record_sizes.h"
#include "daemon/requests/responses.h"
#include "daemon/storage/snapshot_installer.h"
#include "daemon/tails/tail_service.h"

namespace raftd::pb {
class Request;
class Status;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Handles pings, and the requests for this member's status, latencies, events and debug dump.
class StatusRequests final : public Component {
public:
    StatusRequests(Context& context, Replica& replica, const wal::Wal& wal, const Peers& peers, Clients& clients,
                   const LogReader& reader, const Applier& applier, const SnapshotFiles& files,
                   const SnapshotInstaller& installer, const DiskMonitor& disk, const AppendService& appends,
                   const FollowerLatencies& followers, CursorLag& cursor_lag, const LimitMonitor& limits,
                   const BackupRequests& backups, const GatewayService& gateways, const TailService& tails,
                   const KeyIndex& keys);
    /// Responds with the leader and this member's progress, in constant time.
    void handle_ping(const Requester& from, const pb::Request& request);
    /// Responds with this member's role, log positions, disk usage, alarms, counters and view of its peers.
    void handle_status(const Requester& from, const pb::Request& request);
    /// Responds with the latency histograms for log writes, commits and followers.
    void handle_latencies(const Requester& from, const pb::Request& request);
    /// Responds with a page of the events after the requested event number. Starts from the oldest retained
    /// event if the request's boot nonce is not the current one, for example after a restart.
    void handle_events(const Requester& from, const pb::Request& request);
    /// Responds with dump_text().
    void handle_dump(const Requester& from, const pb::Request& request);
    /// Returns this member's internal state as `key=value` lines, for `raftctl debug dump`.
    std::string dump_text() const;

    /// Samples the disk for the forecast in the status, at most once per second.
    void end_turn() override;

private:
    void fill_status(pb::Status& status) const;
    void fill_records(pb::Status& status);
    void fill_disk(pb::Status& status) const;
    void fill_files(pb::Status& status) const;
    void fill_install(pb::Status& status) const;
    void fill_indexing(pb::Status& status) const;
    void fill_members(pb::Status& status, const raft::Status& view) const;

    Replica& replica_;
    const wal::Wal& wal_;
    const Peers& peers_;
    Clients& clients_;
    const LogReader& reader_;
    const Applier& applier_;
    const SnapshotFiles& files_;
    const SnapshotInstaller& installer_;
    const DiskMonitor& disk_;
    const AppendService& appends_;
    const FollowerLatencies& follower_latencies_;
    CursorLag& cursor_lag_;
    const LimitMonitor& limits_;
    const BackupRequests& backups_;
    const GatewayService& gateways_;
    const TailService& tails_;
    const KeyIndex& keys_;
    DiskForecast forecast_;
    EarlierRecords earlier_records_;
    Instant earlier_records_expire_at_{};
    Instant next_sample_at_ = kDistantPast;
};

}  // namespace raftd::daemon
