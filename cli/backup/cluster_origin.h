// The BackupOrigin of `raftctl snapshot save --into`: reads snapshots and log entries from a running cluster,
// reports the saver's progress to the members and the user, and moves the saver's hold. Every function blocks. See
// backup/bucket_saver.h for the caller.
#pragma once

#include <optional>
#include <string>

#include "backup/bucket_saver.h"
#include "cli/backup/backup_session.h"
#include "cli/files/directory_builder.h"
#include "cli/framework/deadline.h"

namespace raftd::cli {

/// Gives a saver access to a running cluster, and publishes its progress.
class ClusterOrigin final : public backup::BackupOrigin {
public:
    struct Options {
        std::string node;             // the member to read from; empty selects any available member
        std::string hold;             // the name of a cursor that holds the unsaved records; empty for none
        uint64_t hold_bytes_max = 0;  // 0 for no limit
        std::string full_location{};  // identifies the backup in the reports
    };

    ClusterOrigin(const Context& context, LocatedCluster cluster, Options options, std::string location)
        : context_(context),
          cluster_(std::move(cluster)),
          options_(std::move(options)),
          location_(std::move(location)) {}

    Result<pb::LogEntries> read_entries(Index after) override;

    Result<Index> take_snapshot() override;

    Result<pb::BackupStarted> begin_backup(Index index_min, uint64_t finished_min) override;

    Result<void> download(client::BackupFetcher& fetcher) override;

    void record_tls(bool has_tls) { has_tls_ = has_tls; }
    bool has_tls() const override { return has_tls_; }

    Result<Duration> find_longest_uptime() override;

    Result<void> report(const backup::SaverProgress& progress) override;

    /// Tells the members only that a backup was stored, which needs no admin permission.
    /// A failure does not affect the backup.
    void report_stored(const backup::PointEvidence& evidence);

    /// Prints a warning even with -q, unless it repeats the previous one and nothing has been saved since.
    void warn(const std::string& warning) override;

    /// Fails if the cluster has rejected something that this process cannot change: its certificate, its protocol
    /// version, the member's name or the hold.
    Result<void> check_settings() const { return settings_; }

    /// Makes the next read find the current members and their leader.
    void disconnect() { reader_.reset(); }

private:
    static constexpr Duration kLastRecordHoldTime = seconds(30);

    Result<pb::LogEntries> query_entries(Index after);
    /// Returns true if the command is about to end, for a reason that is no problem of the backup.
    bool is_ending() const;
    /// Sends a saver's report. After a denial, warns and clears `may_report_`, because members log every denial.
    void send_report(const pb::EndBackup& report);
    std::vector<MemberResponse> tell_members(const pb::EndBackup& report);

    /// Chooses the leader, or else the member that has committed the most.
    Result<void> connect();

    /// Moves the hold, and checks that nobody else uses its cursor. Requires `progress.saved_lsn_next`.
    Result<void> keep_hold(const backup::SaverProgress& progress);
    /// Fails if the cursor exists without a hold. Warns if it has one that cannot belong to a backup in this location.
    Result<void> check_existing_cursor(const backup::SaverProgress& progress);
    /// Warns if the cursor no longer holds the records from `saved_lsn_next` on.
    void warn_of_lost_hold(Lsn saved_lsn_next);
    /// Returns the cursor of the hold, or std::nullopt if it does not exist.
    Result<std::optional<pb::CursorInfo>> query_hold();
    /// Returns the leader's response, or the error that it contains.
    Result<pb::Response> call_leader(const pb::Request& request);

    /// Holds the last saved record, because the entries that follow it need not have records. Releases that record if
    /// no other follows, because an idle cluster could otherwise never delete it.
    Result<void> move_hold(Lsn saved_lsn_next);

    void print_restorable(const pb::BackupPoint& point);

    const Context& context_;
    LocatedCluster cluster_;  // the member that is read comes first
    const Options options_;
    const std::string location_;
    const uint64_t saver_id_ = random_number() | 1;  // never 0
    Result<void> settings_;
    std::optional<MemberConnection> reader_;
    std::optional<BackupSession> session_;
    bool has_tls_ = false, had_gap_ = false, may_report_ = true;
    Index requested_snapshot_{};
    Lsn gapless_lsn_{}, held_lsn_{};
    Duration longest_uptime_{};
    Deadline last_record_held_{kLastRecordHoldTime};
    std::optional<uint64_t> printed_lsn_;
    std::string warning_;
};

}  // namespace raftd::cli
