// Serves the files of this member's latest snapshot to `raftctl snapshot save`. The client pulls the files
// chunk by chunk. The files are pinned (daemon/storage/snapshot_files.h) during a backup, so the number and
// duration of backups are limited. A continuous backup also reads the log, and reports how far it has come.
// Loop thread only; chunks are read on WorkQueue::transfer.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "daemon/log/age_clock.h"
#include "daemon/requests/responses.h"
#include "daemon/storage/snapshotter.h"
#include "proto/control.pb.h"
#include "snapshot/chunk_verifier.h"

namespace raftd::pb {
class BeginBackup;
class EndBackup;
class Request;
class Status;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Tracks the backups in progress and handles their requests.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - Backups and reads of the log have distinct IDs.
/// - A backup without a manifest has a job in flight, and a job in flight owns the verifier.
/// - A backup counts toward its connection, which keeps that connection from being evicted.
class BackupRequests final : public Component {
public:
    static constexpr uint32_t kChunkBytesMax = 512u << 10;
    static constexpr size_t kBackupsMax = 4;             // further backups get `unavailable`
    static constexpr size_t kQueuedReadsMax = 16;        // per backup; exceeding this aborts the backup
    static constexpr uint32_t kFilesPerResponse = 1024;  // page size of the file list; about 2 ms of work
    static constexpr Duration kIdleTimeout = seconds(60);
    /// A backup is aborted once it has fallen this far behind a transfer at kTransferRateMin.
    static constexpr Duration kLagMax = seconds(600);

    static constexpr Duration kGapAlarmTime = seconds(600);  // after the last report of a gap
    /// A saver's point is withdrawn when its evidence has this age, and its problem when its report has.
    static constexpr Duration kReportLifetime = seconds(120);
    static constexpr size_t kSaversMax = 8, kProblemBytesMax = 1000;

    BackupRequests(Context& context, const Replica& replica, Clients& clients, const state::State& state,
                   const AgeClock& ages, const Snapshotter& snapshotter, SnapshotFiles& files, LogReader& reader)
        : Component(context),
          replica_(replica),
          clients_(clients),
          state_(state),
          ages_(ages),
          snapshotter_(snapshotter),
          files_(files),
          reader_(reader),
          backup_slots_({.name = "backups", .limit = kBackupsMax, .urgent_reserve = kUrgentReserve}, context.delays()),
          entry_read_slots_({.name = "entry_reads", .limit = kBackupsMax, .urgent_reserve = kUrgentReserve},
                            context.delays()) {}

    /// Handles a request to begin a backup, list its files, read a chunk or end the backup.
    void handle_request(const Requester& from, const pb::Request& request);
    /// Responds with the committed entries after an index. At most kBackupsMax such reads are in progress.
    void handle_read_entries(const Requester& from, const pb::Request& request);
    /// Aborts backups that timed out or lost their connection, and starts the next read of the others. Forgets the
    /// savers that were removed.
    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    /// Adds the progress of the continuous backup to `status`, if there has been a report.
    void fill_status(pb::Status& status) const;
    /// Returns the Unix time at which a client last reported that it has stored a backup, or 0 if no client has done
    /// so since startup.
    uint64_t last_stored_ms() const { return last_stored_ms_; }

    bool check_invariants() const override;

private:
    static constexpr uint32_t kMetadataFiles = 3;  // manifest, genesis and state precede the archives
    struct Job;
    void submit(std::unique_ptr<Job> job);
    void on_job_done(Job& job);
    struct FileRead {
        uint32_t stream = 0, file = 0, bytes_max = 0;
        uint64_t offset = 0;
        bool is_listing = false;  // list the files from `file` on instead of reading
    };
    struct File {
        std::string name;
        uint64_t bytes = 0;
    };
    struct Backup {
        io::ConnId conn;
        std::optional<Shares::Claim> slot;
        SnapshotFiles::Pin pin;
        SharedManifest snapshot;              // has the current file sizes
        std::string manifest;                 // encoded; served as file 0
        std::optional<LogPoint> complete_at;  // set if the snapshot is usable only with the log up to here
        std::deque<FileRead> reads;
        bool reading = false;
        std::unique_ptr<snapshot::ChunkVerifier> checker{};  // carried over from the previous chunk
        uint64_t repair_count = 0;                           // at the start; a later repair may change a file size
        Instant idle_deadline{}, deadline{};                 // the earlier one aborts the backup
    };
    struct EntryRead {
        Requester from;
        Shares::Claim slot;
    };
    struct Followed {
        uint64_t index = 0, time_ms = 0, lsn = 0;
        Instant checked_at{};
    };
    /// The last report of a continuous backup.
    struct Saver {
        uint64_t id = 0;
        Instant reported_at{};
        std::string problem, hint;
        std::string hold;  // the name of its cursor, or empty
        std::string location;
        Instant location_since{};     // when the first saver with this location reported
        bool was_restorable = false;  // a saver with this location has reported a point
        std::optional<Followed> followed{};
    };
    void begin(const Requester& from, const pb::BeginBackup& params);
    std::optional<Error> find_obstacle(const pb::BeginBackup& params) const;
    void on_report(const pb::EndBackup& report);
    bool is_recent(Instant time) const { return context_.now - time < kReportLifetime; }
    bool has_current_commit() const;
    bool was_removed(const Saver& saver) const;
    bool is_superseded(const Saver& earlier, const Saver& reporting) const;
    pb::Status::ContinuousBackup describe_savers(const std::optional<std::string>& location) const;
    void on_manifest_encoded(Backup& backup, Job& job);
    void enqueue(uint64_t id, const ClientConn& conn, const FileRead& read);
    void read_next(uint64_t id, Backup& backup);
    static uint32_t file_count(const Backup& backup) {
        return kMetadataFiles + static_cast<uint32_t>(backup.snapshot->file_count());
    }
    File file_of(const Backup& backup, uint32_t number) const;
    void send_file_list(const Backup& backup, const FileRead& read);
    void send_chunk(Backup& backup, uint32_t stream, ByteView bytes);
    void end(uint64_t id, std::string_view reason);
    Backup* find(uint64_t id, io::ConnId conn);

    const Replica& replica_;
    Clients& clients_;
    const state::State& state_;
    const AgeClock& ages_;
    const Snapshotter& snapshotter_;
    SnapshotFiles& files_;
    LogReader& reader_;
    Shares backup_slots_, entry_read_slots_;
    std::map<uint64_t, Backup> backups_;
    std::map<uint64_t, EntryRead> entry_reads_;
    uint64_t last_id_ = 0;
    std::deque<Saver> savers_;        // ordered by Saver::reported_at
    pb::BackupPoint furthest_point_;  // outlasts its saver, which may be lost together with the majority
    Instant gap_alarm_until_{};
    uint64_t last_stored_ms_ = 0;
};

}  // namespace raftd::daemon
